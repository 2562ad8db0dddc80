//! What can go wrong in a [`Cluster`]: power cuts, other disks, links that lose or are slow, processes that stand
//! still.

use keva::raft::message::Envelope;
use keva::raft::types::NodeId;

use super::Cluster;
use support::memory_storage::Space;

impl Cluster {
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

    /// The same, and nobody notices that it was gone.
    pub(crate) fn end(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("a known node");
        node.storage = node.replica.take().expect("the node is up").into_storage().crash();
        self.links.retain(|(from, to), _| *from != id && *to != id);
    }

    /// Messages from one node to the other vanish, and nobody notices.
    pub(crate) fn cut_one_way(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
        self.links.remove(&(from, to));
    }

    pub(crate) fn cut(&mut self, one: NodeId, other: NodeId) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    pub(crate) fn isolate(&mut self, id: NodeId) {
        for other in self.others(id) {
            self.cut(id, other);
        }
    }

    /// Nothing passes to or from the node, and the others take it for ended. So there may soon be another leader, while
    /// the node itself leads on for as long as it believes that it hears from the others.
    pub(crate) fn isolate_as_lost(&mut self, id: NodeId) {
        self.isolate(id);
        for other in self.up().into_iter().filter(|other| *other != id) {
            let now = self.clock(other);
            self.replica_mut(other).handle_peer_lost(now, id);
        }
    }

    /// The process stands still until [`Cluster::heal`], at any point between two turns, and nobody notices.
    pub(crate) fn pause(&mut self, id: NodeId) {
        self.paused.insert(id);
    }

    /// All processes go on.
    pub(crate) fn unpause(&mut self) {
        self.paused.clear();
    }

    /// Nothing is cut, lost or paused from here on; links that were cut are new ones.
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

    /// The disk of a node that is down has room for so many bytes more.
    pub(crate) fn leave_room(&mut self, id: NodeId, bytes: u64) {
        let storage = &mut self.nodes.get_mut(&id).expect("a known node").storage;
        storage.space = Some(Space { bytes: storage.used() + bytes, reserve: 0 });
    }

    /// From here on what is sent on this link takes its time: so many bytes in a millisecond.
    pub(crate) fn narrow(&mut self, from: NodeId, to: NodeId, rate: u64) {
        self.narrow.insert((from, to), (rate, self.now));
    }

    /// Puts a message on a link that no node has sent now.
    pub(crate) fn inject(&mut self, envelope: Envelope) {
        self.links.entry((envelope.from, envelope.to)).or_default().push_back((self.now, envelope));
    }
}
