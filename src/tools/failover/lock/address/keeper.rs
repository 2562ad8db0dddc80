//! The thread that looks after the floating addresses. Netlink can block, which must delay neither a renewal nor the
//! stop of the command.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::client::lock::Deadlines;
use crate::client::system::System;
use crate::common::os::interfaces::Network;
use crate::common::os::network::open_network;
use crate::tools::failover::lock::renewer::Renewer;
use crate::tools::failover::rules::{AddressEvent, FloatingAddresses, Obstacle};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::{IdleWorker, Shared, Worker};
use crate::tools::terminal::output::warn;

/// How often the main thread must poll `AddressKeeper::obstacle`. The address thread wakes it for every problem, except
/// when that thread hangs.
pub(in crate::tools::failover::lock) const OBSTACLE_INTERVAL: Duration = Duration::from_millis(500);

/// The handle to the thread that adds, refreshes and removes the floating addresses.
pub(in crate::tools::failover::lock) struct AddressKeeper {
    worker: Worker<KeeperState>,
    ttl: Duration,
}

/// The state that the address thread shares with the main thread and the renewal thread.
#[derive(Debug, Default)]
struct KeeperState {
    /// The sequence number of the last order to add or remove the addresses. With it, a late renewal or step of an
    /// earlier order is ignored.
    order: u64,
    /// Whether the last order was to add the addresses, and not to remove them.
    are_wanted: bool,
    /// The lock's deadlines. Set while the addresses are wanted, and the lock's key exists.
    deadlines: Option<Deadlines>,
    /// Whether the last addition or removal of the addresses is complete.
    is_settled: bool,
    obstacle: Option<Obstacle>,
    /// When the thread began its current calls to the kernel. `None` while it is idle.
    busy_since: Option<BootTime>,
}

impl KeeperState {
    fn begin_order(&mut self, are_wanted: bool) {
        self.order += 1;
        self.are_wanted = are_wanted;
        self.deadlines = None;
        self.is_settled = false;
    }
}

impl AddressKeeper {
    /// Starts the thread, after removing the addresses that an earlier process has left. Fails if this host cannot have
    /// the addresses at all.
    pub(super) fn start(
        addresses: FloatingAddresses,
        ttl: Duration,
        signals: &Signals,
    ) -> Result<AddressKeeper, Failure> {
        let network = open_network().map_err(|error| Failure::failed(error.to_string()))?;
        let mut thread = KeeperThread { addresses, network, host: System::default(), obstacle: None };
        thread.advance(None);
        if let Some(Obstacle::Permanent(reason)) = thread.obstacle {
            return Err(Failure::failed(reason));
        }

        let state = KeeperState { obstacle: thread.obstacle.clone(), ..KeeperState::default() };
        let worker = IdleWorker::start(signals.waker())?.run(state, move |shared| {
            loop {
                shared.pause(thread.addresses.due_at().time_left());
                if shared.is_dismissed() {
                    return;
                }
                thread.step(shared);
            }
        });
        Ok(AddressKeeper { worker, ttl })
    }

    /// Begins to add the addresses. Each renewal of the lock then extends their lifetime, without the main thread.
    pub(in crate::tools::failover::lock) fn add(&self, renewer: &Renewer) {
        let shared = Arc::clone(&self.worker.shared);
        shared.lock().begin_order(true);
        let order = shared.lock().order;
        renewer.subscribe(move |deadlines| {
            shared.tell_worker(|state| {
                if state.order == order {
                    state.deadlines = deadlines;
                }
            });
        });
    }

    /// Begins to remove the addresses.
    pub(in crate::tools::failover::lock) fn remove(&self) {
        self.worker.shared.tell_worker(|state| state.begin_order(false));
    }

    /// Whether the last addition or removal of the floating IP addresses is complete.
    pub(in crate::tools::failover::lock) fn is_settled(&self) -> bool {
        self.worker.shared.lock().is_settled
    }

    /// Why this host cannot take the floating IP addresses now.
    pub(in crate::tools::failover::lock) fn obstacle(&self) -> Option<Obstacle> {
        let state = self.worker.shared.lock();
        // The lifetime of an address is at most half the TTL.
        if state.busy_since.is_some_and(|since| since.elapsed() > self.ttl / 2) {
            return Some(Obstacle::Temporary(String::from("the kernel does not answer")));
        }
        state.obstacle.clone()
    }

    /// Fails if this host cannot have the addresses until the operator fixes a problem.
    pub(in crate::tools::failover::lock) fn check_permanent(&self) -> Result<(), Failure> {
        match self.obstacle() {
            Some(Obstacle::Permanent(reason)) => Err(Failure::failed(reason)),
            _ => Ok(()),
        }
    }
}

/// The private state of the address thread.
struct KeeperThread {
    addresses: FloatingAddresses,
    network: Box<dyn Network + Send>,
    host: System,
    obstacle: Option<Obstacle>,
}

impl KeeperThread {
    fn step(&mut self, shared: &Shared<KeeperState>) {
        let mut state = shared.lock();
        state.busy_since = Some(BootTime::now());
        let order = state.order;
        let deadlines = state.deadlines;
        drop(state);

        self.advance(deadlines);
        shared.tell_main(|state| {
            state.busy_since = None;
            state.obstacle.clone_from(&self.obstacle);
            if state.order == order {
                state.is_settled =
                    if state.are_wanted { self.addresses.are_present() } else { self.addresses.are_absent() };
            }
        });
    }

    fn advance(&mut self, deadlines: Option<Deadlines>) {
        let obstacle =
            self.addresses.advance(&self.host, self.network.as_mut(), deadlines, &mut log_event).err();
        if obstacle != self.obstacle {
            log_obstacle(obstacle.as_ref());
        }
        self.obstacle = obstacle;
    }
}

fn log_event(address: IpAddr, event: AddressEvent) {
    warn(&match event {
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
        None => warn("the network is ready for the addresses"),
        Some(Obstacle::Temporary(reason)) => {
            warn(&format!("{reason}; waiting for the network"));
        }
        // The process exits with this error, and prints it then.
        Some(Obstacle::Permanent(_)) => {}
    }
}
