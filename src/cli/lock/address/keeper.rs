//! The thread that looks after the floating addresses. Netlink can block, which must delay neither a renewal nor the
//! stop of the command.

use std::io::{Read as _, Write as _};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use crate::cli::failure::Failure;
use crate::cli::lock::renewer::{Renewer, socket_pair};
use crate::cli::process::boot_time::{BootTime, wait_readable};
use crate::cli::process::signals::Signals;
use crate::cli::terminal::output::warn_unless_blocked;
use crate::client::lock::{AddressEvent, Deadlines, FloatingAddresses, Obstacle};
use crate::client::system::System;
use crate::os::interfaces::Network;
use crate::os::network::open_network;

/// How often the main thread must ask for an obstacle. Only a thread that hangs does not report its own.
pub(in crate::cli::lock) const OBSTACLE_INTERVAL: Duration = Duration::from_millis(500);

/// The handle to the thread.
#[derive(Clone, Debug)]
pub(in crate::cli::lock) struct AddressKeeper {
    state: Arc<Mutex<KeeperState>>,
    waker: Arc<UnixStream>,
    ttl: Duration,
}

#[derive(Debug, Default)]
struct KeeperState {
    /// Counts the removals, so that neither a late renewal nor an old step is taken for a new one.
    tenure: u64,
    /// Set while the addresses are wanted.
    deadlines: Option<Deadlines>,
    /// These two are the result of a step of this tenure.
    are_present: bool,
    are_absent: bool,
    obstacle: Option<Obstacle>,
    /// When the step in progress has begun.
    busy_since: Option<BootTime>,
}

impl AddressKeeper {
    /// Removes what an earlier process has left, and fails if this host cannot have the addresses at all.
    pub(super) fn start(
        addresses: FloatingAddresses,
        ttl: Duration,
        signals: &Signals,
    ) -> Result<AddressKeeper, Failure> {
        let (waker, wakes) = socket_pair()?;
        let nonblocking = waker.set_nonblocking(true).and_then(|()| wakes.set_nonblocking(true));
        nonblocking.map_err(|error| Failure::failed(format!("cannot set a socket up: {error}")))?;

        let keeper = AddressKeeper { state: Arc::default(), waker: Arc::new(waker), ttl };
        let mut worker = KeeperThread {
            keeper: keeper.clone(),
            addresses,
            network: open_network().map_err(|error| Failure::failed(error.to_string()))?,
            host: System::default(),
            main_waker: signals.waker()?,
        };
        worker.step();
        keeper.check_permanent()?;

        let spawned = thread::Builder::new().spawn(move || {
            loop {
                wait_readable(&wakes, worker.addresses.due_at().time_left());
                // There is nothing to read after a timeout.
                let _ = (&wakes).read(&mut [0; 64]);
                worker.step();
            }
        });
        spawned.map_err(|error| Failure::no_thread(&error))?;
        Ok(keeper)
    }

    /// Adds the addresses, and keeps them while the lock lasts. Returns early if a signal is pending, or the
    /// lock is no longer safe.
    pub(in crate::cli::lock) fn add(&self, renewer: &Renewer, signals: &Signals) -> Result<(), Obstacle> {
        let keeper = self.clone();
        let tenure = self.lock().tenure;
        renewer.subscribe(move |deadlines| {
            let mut state = keeper.lock();
            if state.tenure == tenure {
                state.deadlines = deadlines;
                keeper.wake();
            }
        });

        while let Some(time_left) = renewer.time_left() {
            if let Some(obstacle) = self.obstacle() {
                return Err(obstacle);
            }
            if signals.is_pending() || self.lock().are_present {
                break;
            }
            signals.pause(time_left.min(OBSTACLE_INTERVAL));
        }
        Ok(())
    }

    /// Removes the addresses. After a failure, the lock must not be released.
    pub(in crate::cli::lock) fn remove(&self, signals: &Signals) -> Result<(), Failure> {
        let mut state = self.lock();
        state.tenure += 1;
        state.deadlines = None;
        state.are_present = false;
        state.are_absent = false;
        drop(state);
        self.wake();

        // By then their lifetime is over too.
        let deadline = BootTime::now() + self.ttl;
        while !self.lock().are_absent {
            if deadline.has_passed() {
                let cause = self.obstacle().map(|obstacle| format!(" ({obstacle})")).unwrap_or_default();
                return Err(Failure::failed(format!(
                    "cannot remove the addresses{cause}; they will expire, and so will the lock"
                )));
            }
            signals.pause(deadline.time_left());
        }
        Ok(())
    }

    /// Why this host cannot have the addresses now.
    pub(in crate::cli::lock) fn obstacle(&self) -> Option<Obstacle> {
        let state = self.lock();
        // A lifetime is at most that long.
        if state.busy_since.is_some_and(|since| since.elapsed() > self.ttl / 2) {
            return Some(Obstacle::Temporary(String::from("the kernel does not answer")));
        }
        state.obstacle.clone()
    }

    /// Fails if the operator must act.
    pub(in crate::cli::lock) fn check_permanent(&self) -> Result<(), Failure> {
        match self.obstacle() {
            Some(Obstacle::Permanent(reason)) => Err(Failure::failed(reason)),
            _ => Ok(()),
        }
    }

    fn wake(&self) {
        // A full socket wakes the thread too.
        let _ = (&*self.waker).write(&[0]);
    }

    fn lock(&self) -> MutexGuard<'_, KeeperState> {
        self.state.lock().expect("no thread panics while it holds this mutex")
    }
}

struct KeeperThread {
    keeper: AddressKeeper,
    addresses: FloatingAddresses,
    network: Box<dyn Network + Send>,
    host: System,
    main_waker: UnixStream,
}

impl KeeperThread {
    fn step(&mut self) {
        let mut state = self.keeper.lock();
        state.busy_since = Some(BootTime::now());
        let tenure = state.tenure;
        let deadlines = state.deadlines;
        let old_obstacle = state.obstacle.clone();
        drop(state);

        let obstacle =
            self.addresses.advance(&self.host, self.network.as_mut(), deadlines, &mut log_event).err();
        if obstacle != old_obstacle {
            log_obstacle(obstacle.as_ref());
        }

        let mut state = self.keeper.lock();
        state.busy_since = None;
        state.obstacle = obstacle;
        if state.tenure == tenure {
            state.are_present = self.addresses.are_present();
            state.are_absent = self.addresses.are_absent();
        }
        // The main thread may be busy with the line, and the socket full.
        let _ = self.main_waker.write(&[0]);
    }
}

fn log_event(address: IpAddr, event: AddressEvent) {
    warn_unless_blocked(&match event {
        AddressEvent::Added { interface } => format!("added {address} to {interface}"),
        AddressEvent::Restored { interface } => {
            format!("{address} was gone from {interface}; added it again")
        }
        AddressEvent::Removed => format!("removed {address}"),
        AddressEvent::Vanished => format!("{address} is gone already"),
        AddressEvent::RemovedLeftover => format!("removed {address}, which an earlier keva had left"),
    });
}

fn log_obstacle(obstacle: Option<&Obstacle>) {
    match obstacle {
        None => warn_unless_blocked("the network is ready for the addresses"),
        Some(Obstacle::Temporary(reason)) => {
            warn_unless_blocked(&format!("{reason}; waiting for the network"));
        }
        // It is the final message.
        Some(Obstacle::Permanent(_)) => {}
    }
}
