//! The cluster that a client belongs to. Each request names it, so that a node of another cluster refuses before it
//! acts, even if it has the same secret.
//!
//! The client knows the ID from the cache of members, or from its first reply. An access file has none, because it
//! must outlive a restore. As a last resort, a request names no cluster, and the client switches to the one that answers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::client::transport::connection::ReplyHead;

/// The header `Keva-Cluster` of a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct NamedCluster {
    pub(super) id: u64,
    recovered_from: Option<u64>,
}

impl NamedCluster {
    /// `None` from an older release, and from a node without a cluster.
    pub(super) fn of(head: &ReplyHead) -> Option<NamedCluster> {
        let words = head.header("keva-cluster")?.split_ascii_whitespace();
        let mut ids = words.map_while(|word| u64::from_str_radix(word, 16).ok());
        Some(NamedCluster { id: ids.next()?, recovered_from: ids.next() })
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Choice {
    id: Option<u64>,
    /// How often another cluster was taken. A recovery is no switch, because its revisions go on.
    switches: u32,
}

/// A clone shares the choice, so that the clients of one command switch together, and warn once.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownCluster {
    shared: Arc<Mutex<Choice>>,
    /// The choice at this client's last request. The holder of a lock stays with it.
    own: Choice,
    /// This client asks only one of the nodes, so it cannot tell whether its cluster is gone.
    is_follower: bool,
}

impl KnownCluster {
    pub(super) fn new(id: Option<u64>) -> KnownCluster {
        let choice = Choice { id, switches: 0 };
        KnownCluster { shared: Arc::new(Mutex::new(choice)), own: choice, is_follower: false }
    }

    pub(super) fn follower(&self) -> KnownCluster {
        KnownCluster { is_follower: true, ..self.clone() }
    }

    pub(super) fn id(&self) -> Option<u64> {
        self.own.id
    }

    pub(super) fn switches(&self) -> u32 {
        self.own.switches
    }

    pub(super) fn may_switch(&self) -> bool {
        !self.is_follower
    }

    /// Takes the choice that another client of the command may have made.
    pub(super) fn catch_up(&mut self) {
        let shared = *self.lock();
        self.own = shared;
    }

    /// A node of this cluster has served a request. Returns the cluster that the command leaves for it.
    pub(super) fn on_served(&mut self, named: NamedCluster) -> Option<u64> {
        if self.own.id == Some(named.id) || self.is_follower {
            return None;
        }

        let mut shared = self.lock();
        let left = shared.id.filter(|id| *id != named.id && Some(*id) != named.recovered_from);
        shared.id = Some(named.id);
        if left.is_some() {
            shared.switches = shared.switches.wrapping_add(1);
        }
        let choice = *shared;
        drop(shared);

        self.own = choice;
        left
    }

    fn lock(&self) -> MutexGuard<'_, Choice> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
