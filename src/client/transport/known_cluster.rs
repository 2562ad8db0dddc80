//! The cluster that a client belongs to. Each request names it, so that a node of another cluster refuses before it
//! acts, even if it has the same secret.
//!
//! The client knows the cluster's ID from its cache of members, or from its first reply. The access file has no ID,
//! because it must still work after a restore, which creates a new cluster. As a last resort, the client switches
//! to a cluster that has refused it, but only if that one was restored or recovered, or is the client's first. Any other
//! cluster lacks the keys and the locks, so the client treats its answer as an outage.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::client::host::BootTime;
use crate::client::transport::connection::ReplyHead;
use crate::client::transport::endpoint::Endpoint;
use crate::common::limits::revisions::RECOVERY_LEAP;

/// The header `Keva-Cluster` of a reply: the cluster's ID and, after a recovery, its previous ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct NamedCluster {
    id: u64,
    recovered_from: Option<u64>,
}

impl NamedCluster {
    /// Parses the header. `None` if it is missing, as from a node without a cluster.
    fn of(head: &ReplyHead) -> Option<NamedCluster> {
        let words = head.header("keva-cluster")?.split_ascii_whitespace();
        let mut ids = words.map_while(|word| u64::from_str_radix(word, 16).ok());
        Some(NamedCluster { id: ids.next()?, recovered_from: ids.next() })
    }
}

/// The cluster that all `Client`s of one `keva` command use, and what they have seen of other clusters.
#[derive(Clone, Copy, Debug, Default)]
struct Choice {
    id: Option<u64>,
    /// The first cluster that the command or its cache has known. The client may return to it from a restored copy.
    first: Option<u64>,
    /// Whether the command may switch to any cluster, because its job is to examine or to fill one.
    accepts_any: bool,
    /// The last [unrelated](KnownCluster::is_unrelated) cluster that has refused a request.
    unrelated: Option<u64>,
    /// How many times the command has switched to another cluster. A recovered cluster has a new ID but does not count,
    /// because its revisions continue.
    switches: u32,
    /// The user has been told that there is a second cluster.
    has_warned: bool,
    /// Whether one of the clients was refused by another cluster that may have replaced the chosen one.
    has_met_successor: bool,
}

/// Tracks which cluster a client belongs to, how long that cluster has been unavailable, and whether another cluster
/// may have replaced it.
#[derive(Debug, Default)]
pub(crate) struct KnownCluster {
    /// The choice of cluster that all clients of one command share, so that they switch together and warn only once.
    shared: Arc<Mutex<Choice>>,
    /// This client's copy of `shared`, as of its last request. A lock holder keeps this cluster even if other clients
    /// switch.
    own: Choice,
    /// Whether this client only follows the other clients' choice of cluster. It asks a single node, so it cannot tell
    /// whether its cluster is gone.
    is_follower: bool,
    /// The address that has last served this client, and when.
    last_served: Option<(SocketAddr, BootTime)>,
    /// The time from the first to the latest failed attempt since a request was last served. It spans several requests,
    /// because many requests have a short timeout.
    outage: Option<Range<BootTime>>,
    /// An endpoint where another cluster has answered since a request was last served. The client would switch to that
    /// cluster as a last resort.
    successor: Option<String>,
    /// Whether the client's cluster has sent any reply, even an error, since it last served a request.
    was_heard: bool,
}

impl KnownCluster {
    pub(super) fn new(id: Option<u64>, first: Option<u64>) -> KnownCluster {
        let choice = Choice { id, first, ..Choice::default() };
        KnownCluster { shared: Arc::new(Mutex::new(choice)), own: choice, ..KnownCluster::default() }
    }

    /// Creates the state for another client of the same command, which shares the choice of cluster.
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

    pub(crate) fn accept_any(&mut self) {
        self.lock().accepts_any = true;
    }

    /// Records the refusal of another cluster. Returns the ID of that cluster if the client may switch to it.
    pub(super) fn on_refusal(&mut self, refusal: &ReplyHead) -> Option<u64> {
        let id = NamedCluster::of(refusal)?.id;
        if !self.is_unrelated(refusal) {
            return Some(id);
        }
        let mut shared = self.lock();
        shared.unrelated = Some(id);
        if shared.accepts_any { Some(id) } else { None }
    }

    /// Whether the client will never switch to the cluster of this refusal.
    pub(super) fn rejects(&self, refusal: &ReplyHead) -> bool {
        self.is_unrelated(refusal) && !self.lock().accepts_any
    }

    /// Whether this refusal shows a cluster that cannot have the keys of the client's cluster.
    fn is_unrelated(&self, refusal: &ReplyHead) -> bool {
        let is_first = NamedCluster::of(refusal).is_some_and(|named| Some(named.id) == self.lock().first);
        let began_empty = refusal.number("keva-revision").is_some_and(|revision| revision < RECOVERY_LEAP);
        began_empty && !is_first
    }

    /// Whether the client's cluster is failing, and another cluster has answered that could replace it.
    pub(super) fn has_successor(&self) -> bool {
        self.successor.is_some()
    }

    /// Whether any `Client` of this `keva` command has ever been refused by another cluster that may have replaced its
    /// own.
    pub(super) fn has_met_successor(&self) -> bool {
        self.lock().has_met_successor
    }

    /// Returns whether a reply is from the client's cluster, and if so records that the cluster was heard.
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

    /// Whether no node of the client's cluster has replied in this outage.
    pub(super) fn is_silent(&self) -> bool {
        !self.was_heard
    }

    /// Adopts the cluster that another `Client` of this `keva` command may have switched to.
    pub(super) fn catch_up(&mut self) {
        let shared = *self.lock();
        self.own = shared;
    }

    /// Forgets an outage whose last failure is more than `patience` ago. The cluster may have worked while this client
    /// was idle.
    pub(super) fn forget_old_outage(&mut self, now: BootTime, patience: Duration) {
        self.outage.take_if(|outage| now.since(outage.end) > patience);
    }

    /// Records a failed or slow attempt. Returns how long the cluster has not served this client.
    pub(super) fn on_failure(&mut self, now: BootTime) -> Duration {
        let outage = self.outage.get_or_insert(now..now);
        outage.end = now;
        now.since(outage.start)
    }

    /// Records that the node at this address belongs to another cluster. Returns whether that cluster has replaced the
    /// client's, as other clients will conclude too. That is so in two cases. Either the address is the one that last
    /// served this client. Or the endpoint passes `may_be_successor`, and the client has not been served for
    /// `patience`.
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

    /// Records that the endpoint's current address has served a request, which ends any outage. Returns a warning for
    /// the user if the client has switched clusters, or has seen a second one.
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
            let advice = if self.own.unrelated == Some(id) {
                "it began empty, so other commands refuse it; if you have started from scratch, delete ~/.cache/keva"
            } else {
                "that is right after a restore; if it is only a copy, stop it"
            };
            return Some(format!(
                "the cluster {left:016x} does not answer, so keva now uses the cluster {id:016x} at {endpoint}; {advice}"
            ));
        }

        // After a switch to a restored copy, nothing else would show that the real cluster is back.
        let passed_over = passed_over?;
        if !self.may_warn() {
            return None;
        }
        Some(format!(
            "{passed_over} is in another cluster than {endpoint}, which keva uses; stop the one that you \
             do not need, or update the nodes in the access file"
        ))
    }

    /// Claims the right to warn of a second cluster. Returns true at most once across all clients of a command.
    pub(super) fn may_warn(&self) -> bool {
        !std::mem::replace(&mut self.lock().has_warned, true)
    }

    /// Makes `named` the cluster of this command. If that is a switch, returns the ID of the previous cluster.
    fn adopt(&mut self, named: NamedCluster) -> Option<u64> {
        if self.own.id == Some(named.id) {
            return None;
        }

        let mut shared = self.lock();
        let left = shared.id.filter(|id| *id != named.id && Some(*id) != named.recovered_from);
        shared.id = Some(named.id);
        shared.first.get_or_insert(named.id);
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
