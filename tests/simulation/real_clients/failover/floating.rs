//! The job of `keva lock --address --check --prefer`, without a command.
//!
//! Unlike the command, it does not renew the lock while it reads the line. That only makes renewals later.

use std::time::Duration;

use keva::client::Client;
use keva::client::lock::{
    AddressEvent, CLAIM_LOOK_INTERVAL, Candidate, Deadlines, FloatingAddresses, Holder, LockKey, Obstacle,
    Preference, RELEASE_TIMEOUT, Standby, StandbyEvent, Turn,
};

use super::kernel::{FLOATING, Kernel, SimNetwork};
use super::{Background, FailoverReport, Flapping, KEY, PREFERRED_NAME, Site};
use crate::marks::Mark;
use crate::real_clients::host::{Shared, SimHost, micros};
use crate::real_clients::jobs::{Job, effect_of};
use crate::real_clients::report::{KeyClaim, Report};

const CLAIM_LOOK_TIMEOUT: Duration = Duration::from_secs(1);

/// Looks after the addresses, and gives them up when the host is sick or gets its signal.
#[derive(Debug)]
pub(in crate::real_clients) struct Keeper {
    addresses: FloatingAddresses,
    kernel: Shared<Kernel>,
    check: Flapping,
    /// Set while the addresses are wanted.
    deadlines: Option<Deadlines>,
    has_changed: bool,
    obstacle: Option<Obstacle>,
}

impl Keeper {
    pub(super) fn advance(&mut self, host: &SimHost) -> u64 {
        loop {
            if self.deadlines.is_some() && (host.has_signal() || !self.is_well(host)) {
                if matches!(self.obstacle, Some(Obstacle::Temporary(_))) {
                    host.mark(Mark::HolderLostCarrier);
                }
                self.set_deadlines(None);
            }
            let due_at = micros(self.addresses.due_at().0);
            if !self.has_changed && host.true_time() < due_at {
                return due_at;
            }

            self.has_changed = false;
            let mut network = SimNetwork { host, kernel: &self.kernel };
            let mut report = |_, event| host.mark(mark_of(&event));
            self.obstacle = self.addresses.advance(host, &mut network, self.deadlines, &mut report).err();
        }
    }

    fn set_deadlines(&mut self, deadlines: Option<Deadlines>) {
        self.deadlines = deadlines;
        self.has_changed = true;
        self.kernel.lock().is_serving = deadlines.is_some();
    }

    fn is_well(&mut self, host: &SimHost) -> bool {
        self.obstacle.is_none() && self.check.is_up_at(host.true_time())
    }
}

fn mark_of(event: &AddressEvent) -> Mark {
    match event {
        AddressEvent::Added { .. } => Mark::AddressAdded,
        AddressEvent::Restored { .. } => Mark::AddressRestored,
        AddressEvent::Removed => Mark::AddressRemoved,
        AddressEvent::Vanished => Mark::AddressVanished,
        AddressEvent::RemovedLeftover => Mark::LeftoverRemoved,
    }
}

impl Job {
    pub(in crate::real_clients) fn float(&mut self, host: &SimHost, client: &mut Client, site: &Site) {
        host.set_signal_fatal(site.keeps_crashing() || self.rng.bool());
        host.report(Report::Failover(FailoverReport::Started));
        let interface_name = if self.rng.bool() { Some(String::from("eth2")) } else { None };
        let keeper = Shared::new(Keeper {
            addresses: FloatingAddresses::new(&FLOATING, interface_name, self.ttl),
            kernel: site.kernel.clone(),
            check: Flapping::new(host.true_time(), micros(self.ttl), self.rng.fork()),
            deadlines: None,
            has_changed: true,
            obstacle: None,
        });
        host.start_background(Background::Keeper(keeper.clone()));

        let own_name = (PREFERRED_NAME + site.number as u64).to_string();
        let prefer = |delay| Preference::new(&own_name, &PREFERRED_NAME.to_string(), delay);
        let preference = site.scenario.prefer_after.map(prefer);
        let standby = Standby { key: KEY, ttl: self.ttl, wait: None, preference: preference.as_ref() };
        let mut process =
            FloatingHost { host, site, standby, keeper, line_reader: self.new_client(host), look_at: 0 };
        loop {
            match standby.take(client, &process) {
                Ok(Turn::Granted(lock)) => process.hold(client, *lock),
                Ok(Turn::Exiting) => return,
                Ok(Turn::TimedOut) => panic!("a wait without a limit has run out"),
                Err(error) => {
                    effect_of(host, &error);
                    return;
                }
            }
        }
    }
}

/// The main thread of the command.
struct FloatingHost<'a> {
    host: &'a SimHost,
    site: &'a Site,
    standby: Standby<'a>,
    keeper: Shared<Keeper>,
    line_reader: Client,
    /// When the holder reads the line next.
    look_at: u64,
}

impl FloatingHost<'_> {
    fn hold(&mut self, client: &mut Client, mut lock: LockKey) {
        lock.stops_at_once = true;
        self.rely_on(lock.deadlines());
        self.host.report(Report::Failover(FailoverReport::Granted));
        if self.must_yield() {
            self.host.mark(Mark::YieldedAtGrant);
        } else {
            self.keeper.lock().set_deadlines(Some(lock.deadlines()));
        }

        let result = lock.keep(client, self);
        self.remove_addresses();
        if result.is_err()
            && let Err(error) = lock.release(&mut client.call().within(RELEASE_TIMEOUT))
        {
            effect_of(self.host, &error);
        }
    }

    fn rely_on(&self, deadlines: Deadlines) {
        let kill_at = micros(deadlines.kill_at.0);
        self.site.kernel.lock().kill_at = kill_at;
        self.host.claim(KEY, KeyClaim::Held { slots: 1, kill_at });
    }

    fn remove_addresses(&self) {
        self.keeper.lock().set_deadlines(None);
        self.host.advance_background();
        assert!(self.keeper.lock().addresses.are_absent(), "the addresses stay although the kernel works");
        self.site.kernel.lock().forget_lock();
        self.host.claim(KEY, KeyClaim::Unused);
    }

    fn must_yield(&mut self) -> bool {
        self.look_at = self.host.true_time() + micros(CLAIM_LOOK_INTERVAL);
        let Some(preference) = self.standby.preference else { return false };
        self.host.report(Report::Failover(FailoverReport::ReadsLine));
        let mut call = self.line_reader.call().within(CLAIM_LOOK_TIMEOUT);
        let must_yield = preference.must_yield(&mut call, KEY) == Ok(true);
        if must_yield {
            self.host.report(Report::Failover(FailoverReport::Yields));
        }
        must_yield
    }
}

impl Holder for FloatingHost<'_> {
    fn pause(&mut self, time: Duration) -> Option<Duration> {
        let until = self.host.true_time() + micros(time);
        loop {
            let due_at = self.host.advance_background();
            if self.keeper.lock().deadlines.is_none() {
                break;
            }

            let now = self.host.true_time();
            if until <= now {
                return None;
            }
            if now < self.look_at {
                self.host.pause_until(until.min(due_at).min(self.look_at));
            } else if self.must_yield() {
                self.host.mark(Mark::HolderYielded);
                break;
            }
        }
        self.remove_addresses();
        Some(RELEASE_TIMEOUT)
    }

    fn on_renewed(&mut self, deadlines: Deadlines) {
        self.rely_on(deadlines);
        let mut keeper = self.keeper.lock();
        if keeper.deadlines.is_some() {
            keeper.set_deadlines(Some(deadlines));
        }
    }
}

impl Candidate for FloatingHost<'_> {
    fn is_well(&self) -> bool {
        let is_well = self.keeper.lock().is_well(self.host);
        if !is_well {
            self.host.report(Report::Failover(FailoverReport::Sick));
        }
        is_well
    }

    fn must_exit(&self) -> bool {
        let has_foreign_address = matches!(self.keeper.lock().obstacle, Some(Obstacle::Permanent(_)));
        if has_foreign_address {
            self.host.mark(Mark::ForeignAddressFound);
        }
        has_foreign_address || self.host.has_signal()
    }

    fn pause(&self, time: Duration) {
        self.host.pause(time);
    }

    fn on_event(&self, event: StandbyEvent) {
        match event {
            StandbyEvent::Joins { has_claim } => {
                self.host.next_tag();
                self.host.report(Report::Failover(FailoverReport::Joins { has_claim }));
            }
            StandbyEvent::Left => self.host.mark(Mark::SickStandbyLeft),
            StandbyEvent::Phase(_) => {}
        }
    }
}
