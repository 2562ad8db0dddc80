//! What outlasts the worker's command on its host: floating addresses, and a service that only a stop command ends.
//!
//! Each change takes time, and a stop can fail. `Failover` has the hard cases; here they meet ranks and moves.

use super::mounts::Mounting;
use super::wrapper::Wrapper;
use super::{SECOND_US, WorkerSetup};
use crate::workloads::real_clients::host::Shared;

/// The time for which one tenure has had an address or a running service, in true microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Occupation {
    pub(super) began_at: u64,
    pub(super) ended_at: u64,
    /// The time up to which its lock protects it.
    pub(super) kill_at: u64,
}

/// The addresses and the service of one tenure.
pub(super) struct Leftovers<'a> {
    wrapper: &'a Shared<Wrapper>,
    setup: WorkerSetup,
    delay_us: u64,
    kill_at: u64,
    has_addresses: bool,
    /// When the addresses will have been added or removed, and which of the two.
    address_change: Option<(u64, bool)>,
    is_service_running: bool,
    stop_ends_at: Option<u64>,
    failing_stops: u64,
    is_occupied: bool,
}

impl<'a> Leftovers<'a> {
    /// The revision of the lock stands in for a random number.
    pub(super) fn new(wrapper: &'a Shared<Wrapper>, setup: WorkerSetup, revision: u64) -> Leftovers<'a> {
        Leftovers {
            wrapper,
            setup,
            delay_us: revision % 4 * SECOND_US / 4,
            kill_at: 0,
            has_addresses: false,
            address_change: None,
            is_service_running: false,
            stop_ends_at: None,
            failing_stops: revision % 3,
            is_occupied: false,
        }
    }

    pub(super) fn are_addresses_settled(&self) -> bool {
        self.address_change.is_none()
    }

    pub(super) fn change_addresses(&mut self, now: u64, are_wanted: bool) {
        if self.setup.has_addresses {
            self.has_addresses |= are_wanted;
            self.address_change = Some((now + self.delay_us, are_wanted));
            self.record(now);
        }
    }

    pub(super) fn start_service(&mut self, now: u64) {
        self.is_service_running = self.setup.has_stop_command;
        if self.setup.has_mount {
            self.wrapper.lock().mounting = Some(Mounting { began_at: now, ended_at: None });
        }
        self.record(now);
    }

    pub(super) fn start_stop(&mut self, now: u64) {
        self.stop_ends_at = Some(now + self.delay_us);
    }

    pub(super) fn kill_stop(&mut self) {
        self.stop_ends_at = None;
    }

    /// Completes the changes that are due. If a run of the stop command has ended, returns whether it has succeeded.
    pub(super) fn advance(&mut self, now: u64) -> Option<bool> {
        if let Some((_, are_wanted)) = self.address_change.take_if(|(at, _)| *at <= now) {
            self.has_addresses = are_wanted;
        }
        let result = self.stop_ends_at.take_if(|at| *at <= now).map(|_| self.failing_stops == 0);
        match result {
            Some(true) => {
                self.is_service_running = false;
                self.wrapper.lock().unmount(now);
            }
            Some(false) => self.failing_stops -= 1,
            None => {}
        }
        self.record(now);
        result
    }

    pub(super) fn on_renewed(&mut self, now: u64, kill_at: u64) {
        self.kill_at = kill_at;
        self.record(now);
    }

    fn record(&mut self, now: u64) {
        let is_occupied = self.has_addresses || self.is_service_running;
        let occupations = &mut self.wrapper.lock().occupations;
        if self.is_occupied {
            let current = occupations.last_mut().expect("it has begun");
            current.kill_at = self.kill_at;
            if !is_occupied {
                current.ended_at = now;
            }
        } else if is_occupied {
            occupations.push(Occupation { began_at: now, ended_at: u64::MAX, kill_at: self.kill_at });
        }
        self.is_occupied = is_occupied;
    }
}
