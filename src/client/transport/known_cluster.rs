//! The cluster that a client belongs to. Each request names it, so that a node of another cluster refuses before it
//! acts, even if it has the same secret.
//!
//! The client knows the ID from the cache of members, or from its first reply. An access file has none, because it
//! must outlive a restore. As a last resort, a request names no cluster, and the client switches to the one that answers.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::client::host::BootTime;
use crate::client::transport::connection::ReplyHead;
use crate::client::transport::endpoint::Endpoint;

/// The header `Keva-Cluster` of a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct NamedCluster {
    id: u64,
    recovered_from: Option<u64>,
}

impl NamedCluster {
    /// `None` from an older release, and from a node without a cluster.
    fn of(head: &ReplyHead) -> Option<NamedCluster> {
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
    /// The user has been told that there is a second cluster.
    has_warned: bool,
    /// A possible successor has refused one of the clients.
    has_met_successor: bool,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct KnownCluster {
    /// The clients of one command switch together, and warn once.
    shared: Arc<Mutex<Choice>>,
    /// The choice at this client's last request. The holder of a lock stays with it.
    own: Choice,
    /// This client asks only one of the nodes, so it cannot tell whether its cluster is gone.
    is_follower: bool,
    /// The address that has last served this client, and when.
    last_served: Option<(SocketAddr, BootTime)>,
    /// From the first to the latest attempt that has failed since. It spans calls, because many have a short limit.
    outage: Option<Range<BootTime>>,
    /// An endpoint that has refused since as another cluster, and that the last resort would take.
    successor: Option<String>,
    /// The own cluster has replied since, although it has served nothing.
    was_heard: bool,
}

impl KnownCluster {
    pub(super) fn new(id: Option<u64>) -> KnownCluster {
        let choice = Choice { id, ..Choice::default() };
        KnownCluster { shared: Arc::new(Mutex::new(choice)), own: choice, ..KnownCluster::default() }
    }

    /// For another client of the same command.
    pub(super) fn sibling(&self) -> KnownCluster {
        let shared = Arc::clone(&self.shared);
        KnownCluster { shared, own: self.own, is_follower: self.is_follower, ..KnownCluster::default() }
    }

    pub(super) fn follower(&self) -> KnownCluster {
        KnownCluster { is_follower: true, ..self.sibling() }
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

    /// Whether the own cluster fails, and another one could take its place.
    pub(super) fn has_successor(&self) -> bool {
        self.successor.is_some()
    }

    /// Like [`KnownCluster::has_successor`], for any client of the command at any time.
    pub(super) fn has_met_successor(&self) -> bool {
        self.lock().has_met_successor
    }

    /// Returns whether the reply is from the own cluster.
    pub(super) fn on_reply(&mut self, head: &ReplyHead) -> bool {
        let is_own = NamedCluster::of(head).is_some_and(|named| Some(named.id) == self.own.id);
        if is_own {
            self.was_heard = true;
        }
        is_own
    }

    pub(super) fn has_outage(&self) -> bool {
        self.outage.is_some()
    }

    /// Whether no node of the own cluster has replied in this outage.
    pub(super) fn is_silent(&self) -> bool {
        !self.was_heard
    }

    /// Takes the choice that another client of the command may have made.
    pub(super) fn catch_up(&mut self) {
        let shared = *self.lock();
        self.own = shared;
    }

    /// The cluster may have worked while this client asked nothing for `patience`.
    pub(super) fn forget_old_outage(&mut self, now: BootTime, patience: Duration) {
        self.outage.take_if(|outage| now.since(outage.end) > patience);
    }

    /// An attempt has failed, or is slow. Returns how long the cluster has not served this client.
    pub(super) fn on_failure(&mut self, now: BootTime) -> Duration {
        let outage = self.outage.get_or_insert(now..now);
        outage.end = now;
        now.since(outage.start)
    }

    /// This address has refused as another cluster. Returns whether that has replaced the client's own, as other
    /// clients will conclude: it is where the own one has served last, or that was `patience` ago.
    pub(super) fn on_other_cluster(
        &mut self,
        endpoint: &Endpoint,
        address_index: usize,
        now: BootTime,
        patience: Duration,
    ) -> bool {
        if endpoint.may_be_successor() {
            self.successor = Some(endpoint.to_string());
            self.lock().has_met_successor = true;
        }
        let Some((address, served_at)) = self.last_served else { return false };
        let is_same_address = endpoint.address(address_index) == Some(address);
        is_same_address || (endpoint.may_be_successor() && now.since(served_at) >= patience)
    }

    /// The current address of this endpoint has served a request. Returns a warning if there are two clusters.
    pub(super) fn on_served(
        &mut self,
        endpoint: &Endpoint,
        head: &ReplyHead,
        now: BootTime,
    ) -> Option<String> {
        self.last_served = endpoint.address(endpoint.address_index).map(|address| (address, now));
        self.outage = None;
        self.was_heard = false;
        let passed_over = self.successor.take();

        let named = NamedCluster::of(head)?;
        if self.is_follower {
            return None;
        }
        let id = named.id;
        if let Some(left) = self.adopt(named) {
            return Some(format!(
                "the cluster {left:016x} does not answer, so keva now uses the cluster {id:016x} at {endpoint}; \
                 that is right after a restore; if it is only a copy, stop it"
            ));
        }

        // After a switch to a copy, nothing else would show that the real cluster is back.
        let passed_over = passed_over?;
        if !self.may_warn() {
            return None;
        }
        Some(format!(
            "{passed_over} is in another cluster than {endpoint}, which keva uses; stop the one that you \
             do not need, or update the nodes in the access file"
        ))
    }

    /// True only once for all clients of a command.
    pub(super) fn may_warn(&self) -> bool {
        !std::mem::replace(&mut self.lock().has_warned, true)
    }

    /// Returns the cluster that the command leaves for this one.
    fn adopt(&mut self, named: NamedCluster) -> Option<u64> {
        if self.own.id == Some(named.id) {
            return None;
        }

        let mut shared = self.lock();
        let left = shared.id.filter(|id| *id != named.id && Some(*id) != named.recovered_from);
        shared.id = Some(named.id);
        if left.is_some() {
            shared.switches = shared.switches.wrapping_add(1);
            shared.has_warned = true;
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
