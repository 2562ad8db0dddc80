//! The thread that looks after the floating addresses.

use keva::client::lock::Deadlines;
use keva::tools::failover::rules::{AddressEvent, FloatingAddresses, Obstacle};

use super::Site;
use super::kernel::{FLOATING, Kernel, SimNetwork};
use crate::runner::marks::Mark;
use crate::workloads::real_clients::host::{Shared, SimHost, micros};

#[derive(Debug)]
pub(super) struct Keeper {
    pub(super) addresses: FloatingAddresses,
    kernel: Shared<Kernel>,
    /// Set while the addresses are wanted.
    deadlines: Option<Deadlines>,
    pub(super) obstacle: Option<Obstacle>,
}

impl Keeper {
    pub(super) fn new(site: &Site, interface_name: Option<String>) -> Keeper {
        let addresses = FloatingAddresses::new(&FLOATING, interface_name, site.scenario.ttl);
        Keeper { addresses, kernel: site.kernel.clone(), deadlines: None, obstacle: None }
    }

    pub(super) fn due_at(&self) -> u64 {
        micros(self.addresses.due_at().0)
    }

    /// Returns whether a step was due.
    pub(super) fn advance(&mut self, host: &SimHost, deadlines: Option<Deadlines>) -> bool {
        if deadlines == self.deadlines && host.true_time() < self.due_at() {
            return false;
        }

        self.deadlines = deadlines;
        let mut network = SimNetwork { host, kernel: &self.kernel };
        let mut report = |_, event| host.mark(mark_of(&event));
        self.obstacle = self.addresses.advance(host, &mut network, deadlines, &mut report).err();
        self.kernel.lock().is_serving = deadlines.is_some() && self.obstacle.is_none();
        true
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
