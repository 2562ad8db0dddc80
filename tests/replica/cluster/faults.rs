//! What can go wrong in a [`Cluster`]: power cuts, full disks, lossy or slow links, paused processes.

use keva::node::raft::message::Envelope;
use keva::node::raft::types::NodeId;

use super::Cluster;
use support::memory_storage::{Faults, Space, memory_use};

impl Cluster {
    /// The switches that make the disk of a running node fail.
    pub(crate) fn faults(&self, id: NodeId) -> Faults {
        self.replica(id).raft().storage().faults.clone()
    }

    /// Ends a process with a power cut: only what was synced is left. The others see its links break.
    pub(crate) fn crash(&mut self, id: NodeId) {
        self.end(id);
        for other in self.others(id) {
            let now = self.clock(other);
            if self.nodes[&other].replica.is_some() && !self.cut.contains(&(other, id)) {
                self.replica_mut(other).handle_peer_lost(now, id);
            }
        }
    }

    /// Like [`Cluster::crash`], but the other nodes do not notice.
    pub(crate) fn end(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("a known node");
        node.storage = node.replica.take().expect("the node is up").into_storage().crash();
        self.links.retain(|(from, to), _| *from != id && *to != id);
    }

    /// Begins a clean stop.
    pub(crate) fn start_shutdown(&mut self, id: NodeId) {
        let now = self.clock(id);
        self.replica_mut(id).start_shutdown(now);
    }

    pub(crate) fn isolate(&mut self, id: NodeId) {
        for other in self.others(id) {
            for link in [(id, other), (other, id)] {
                self.cut.insert(link);
                self.links.remove(&link);
            }
        }
    }

    /// Isolates the node and tells the others that its process has ended. They soon elect another leader, while the
    /// node itself still believes that it leads.
    pub(crate) fn isolate_as_lost(&mut self, id: NodeId) {
        self.isolate(id);
        for other in self.up().into_iter().filter(|other| *other != id) {
            let now = self.clock(other);
            self.replica_mut(other).handle_peer_lost(now, id);
        }
    }

    /// Pauses the process between two turns, until [`Cluster::heal`]. The other nodes are not told.
    pub(crate) fn pause(&mut self, id: NodeId) {
        self.paused.insert(id);
    }

    /// Resumes all processes.
    pub(crate) fn unpause(&mut self) {
        self.paused.clear();
    }

    /// Ends all cuts, losses and pauses. Links that were cut are connected again.
    pub(crate) fn heal(&mut self) {
        self.lose = None;
        self.paused.clear();
        for (from, to) in std::mem::take(&mut self.cut) {
            self.connect(from, to);
        }
    }

    /// Loses the messages that the test chooses, until [`Cluster::heal`].
    pub(crate) fn lose(&mut self, filter: impl FnMut(&Envelope) -> bool + 'static) {
        self.lose = Some(Box::new(filter));
    }

    /// Limits the disk of a stopped node to this many more bytes.
    pub(crate) fn leave_space(&mut self, id: NodeId, bytes: u64) {
        let storage = &mut self.nodes.get_mut(&id).expect("a known node").storage;
        storage.space = Some(Space { bytes: storage.used() + bytes, reserve: 0 });
    }

    /// Leaves a running node this much memory for keys.
    pub(crate) fn limit_memory(&mut self, id: NodeId, bytes: u64) {
        self.replica_mut(id).set_memory_use(memory_use(0, bytes));
    }

    /// Limits the link to `rate` bytes per millisecond.
    pub(crate) fn narrow(&mut self, from: NodeId, to: NodeId, rate: u64) {
        self.narrow.insert((from, to), (rate, self.now));
    }

    /// Puts a message from the test on a link.
    pub(crate) fn inject(&mut self, envelope: Envelope) {
        self.links.entry((envelope.from, envelope.to)).or_default().push_back((self.now, envelope));
    }
}
