//! One node of a model: Keva's Raft, and the parts of a turn.

use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::OnceLock;

use keva::common::util::time::Millis;
use keva::node::raft::members::{Configuration, Member, configuration_entry};
use keva::node::raft::message::{Envelope, Message, ReadContext, ReadRound};
use keva::node::raft::raft::{Config, Raft};
use keva::node::raft::storage::Storage;
use keva::node::raft::types::{Index, NodeId};

use crate::disk::Disk;
use crate::wire::HASHER;

/// So long that heartbeats never add up to it: time passes only when the model says so.
const ELECTION_TIMEOUT_MS: u64 = 1 << 32;
/// The heartbeat interval is derived from this.
pub(crate) const WAIT_TIME_MS: u64 = 50;
/// The rounds of pre-votes after which a suspicion is confirmed.
const SUSPICION_ROUNDS: u8 = 4;

/// A running node. Only the model's actions move its clock, and the clock's value does not affect later states.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) raft: Raft<Disk>,
    clock: Millis,
    /// The cluster that it may found.
    founders: Option<Configuration>,
    is_founding_unanimous: bool,
    /// Hash of everything that decides its behaviour. It is computed on demand, and cleared by each turn.
    hash: OnceLock<u64>,
}

/// The output of a turn.
#[derive(Default)]
pub(crate) struct Turn {
    pub(crate) sent: Vec<Envelope>,
    pub(crate) reads: Vec<(ReadContext, Index)>,
}

/// How a turn continues after its input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    /// Drain, sync, drain.
    Whole,
    /// Messages that need no sync are sent; then the node loses power and restarts.
    CrashBeforeSync,
}

impl Node {
    pub(crate) fn start(
        id: NodeId,
        founders: Option<Configuration>,
        is_founding_unanimous: bool,
        may_suspect: bool,
        disk: Disk,
        clock: Millis,
    ) -> Node {
        let config = Config {
            id,
            election_timeout_ms: ELECTION_TIMEOUT_MS,
            commit_delay_ms: 0,
            seed: id.0,
            founders: founders.clone(),
            is_founding_unanimous,
            may_suspect,
        };
        let raft = Raft::new(config, disk, clock).expect("the disk is sound");
        Node { raft, clock, founders, is_founding_unanimous, hash: OnceLock::new() }
    }

    pub(crate) fn hash(&self) -> u64 {
        *self.hash.get_or_init(|| {
            let mut hasher = HASHER.build_hasher();
            self.raft.hash_state(&mut hasher);
            self.raft.storage().hash(&mut hasher);
            hasher.finish()
        })
    }

    /// A message arrives. Before a request for a vote, the clock passes the election timeout, so that safety does not
    /// depend on time.
    pub(crate) fn step(&mut self, envelope: Envelope) {
        if matches!(envelope.message, Message::RequestVote { .. } | Message::PreVote { .. })
            && !self.raft.is_leader()
        {
            self.clock = self.clock.after(ELECTION_TIMEOUT_MS);
        }
        self.raft.step(self.clock, envelope).expect("memory does not fail");
    }

    /// A message arrives, and no time passes. So a follower grants a vote only if it suspects its leader.
    pub(crate) fn step_early(&mut self, envelope: Envelope) {
        self.raft.step(self.clock, envelope).expect("memory does not fail");
    }

    /// A request waits at a follower, and the leader is silent until the suspicion is confirmed. Returns the
    /// messages of that time.
    pub(crate) fn suspect(&mut self) -> Vec<Envelope> {
        self.raft.set_demand(true);
        let mut sent = Vec::new();
        let mut rounds = 0;
        while rounds < SUSPICION_ROUNDS && self.raft.leader().is_some() {
            self.at_deadline();
            let turn = self.finish(Ending::Whole);
            if !turn.sent.is_empty() {
                rounds += 1;
                // Each round has the same pre-votes, and the wire repeats messages anyway.
                sent = turn.sent;
            }
        }
        sent
    }

    /// The election timer fires, or heartbeats are due on a leader.
    pub(crate) fn at_deadline(&mut self) {
        self.clock = self.clock.max(self.raft.next_deadline());
        self.raft.handle_deadline(self.clock).expect("memory does not fail");
    }

    /// The election timer fires, and all voters grant their pre-votes.
    pub(crate) fn campaign(&mut self) {
        self.at_deadline();
        let (to, term) = (self.raft.id(), self.raft.term());
        let message = Message::PreVoteResponse { campaign_term: term.next(), granted: true };
        let voters: Vec<NodeId> = self.raft.configuration().voters().filter(|voter| *voter != to).collect();
        for from in voters {
            let promise = Envelope { from, to, term, message: message.clone() };
            self.raft.step(self.clock, promise).expect("memory does not fail");
        }
    }

    /// Runs the rest of the turn, and more turns while there is work left.
    pub(crate) fn finish(&mut self, ending: Ending) -> Turn {
        self.hash = OnceLock::new();
        let mut turn = Turn::default();
        loop {
            self.raft.drain_immediate(self.clock, &mut turn.sent).expect("memory does not fail");
            if ending == Ending::CrashBeforeSync {
                self.restart();
                return turn;
            }
            let synced = self.raft.sync(self.clock).expect("memory does not fail");
            turn.sent.extend(synced.messages);
            turn.reads.extend(synced.reads);
            self.raft.drain_immediate(self.clock, &mut turn.sent).expect("memory does not fail");
            if self.raft.next_deadline() != Millis(0) {
                break;
            }
        }
        turn
    }

    /// Power off and on.
    pub(crate) fn restart(&mut self) {
        let disk = self.raft.storage().clone().crash();
        *self = Node::start(
            self.raft.id(),
            self.founders.clone(),
            self.is_founding_unanimous,
            false,
            disk,
            self.clock,
        );
    }

    /// The disk is lost. Nothing of the node remains, so that states do not differ by what it held.
    pub(crate) fn erase(&mut self) {
        *self =
            Node::start(self.raft.id(), None, self.is_founding_unanimous, false, Disk::default(), self.clock);
    }

    /// These founders last until the next restart.
    pub(crate) fn set_founders(&mut self, founders: Option<Configuration>) {
        self.hash = OnceLock::new();
        self.raft.set_founders(self.clock, founders).expect("memory does not fail");
    }

    // ---- members ----------------------------------------------------------------------------------------

    /// The node gets new connections. All messages in transit to and from it are lost.
    pub(crate) fn reconnect(&mut self, ending: Ending) -> Vec<Envelope> {
        let peers: Vec<NodeId> = self.raft.peers().map(|(peer, _)| peer).collect();
        peers.into_iter().for_each(|peer| self.raft.handle_peer_connected(peer));
        self.finish(ending).sent
    }

    /// Disconnects from all peers. A node that does not lead is also restarted: what it forgets must not matter, and it
    /// must use the same configuration as before.
    pub(crate) fn part(&mut self) {
        self.founders = None;
        // A node that learns of a committed configuration stores the commit index, to know its cluster after a restart.
        let raft = &mut self.raft;
        let settled = configuration_entry(raft.storage(), raft.commit_index()).expect("memory does not fail");
        if settled.is_some_and(|entry| entry.index() > raft.storage().hard_state().commit_index) {
            raft.checkpoint().expect("memory does not fail");
        }
        if self.raft.is_leader() {
            self.reconnect(Ending::Whole);
            return;
        }
        let durable = self.raft.storage().clone().crash();
        let new = Node::start(self.raft.id(), None, self.is_founding_unanimous, false, durable, self.clock);
        let members = |raft: &Raft<Disk>| (raft.configuration_index(), raft.configuration().clone());
        assert_eq!(members(&self.raft), members(&new.raft), "the storage has other members");
        *self = new;
    }

    /// Whether the node is in no configuration that it knows to be committed. It then asks to join.
    pub(crate) fn is_new(&self) -> bool {
        let settled = self.raft.settled_configuration().expect("memory does not fail");
        settled.is_none_or(|(_, _, list)| list.get(self.raft.id()).is_none())
    }

    /// On a leader: new nodes ask to join, an operator may remove a node, and all peers that are not `silent` answer
    /// heartbeats. Then enough time passes for a review of the membership. Returns whether the configuration changes.
    pub(crate) fn reconsider(
        &mut self,
        silent: &[NodeId],
        applicants: impl Iterator<Item = Member>,
        leaving: Option<NodeId>,
    ) -> bool {
        let index = self.raft.configuration_index();
        // Now all peers count as silent, and earlier requests have expired.
        self.clock = self.clock.after(2 * ELECTION_TIMEOUT_MS);
        // The leader may refuse.
        if let Some(member) = leaving.and_then(|id| self.raft.configuration().get(id).cloned()) {
            let _ = self.raft.remove(self.clock, &member.name);
        }
        self.clock = self.clock.after(1);
        self.answer_heartbeats(silent);
        for applicant in applicants {
            let _ = self.raft.apply_for_membership(self.clock, applicant);
        }
        // The leader reviews the membership with each heartbeat. A change of votes needs answers to the first one.
        for _ in 0..2 {
            self.clock = self.clock.after(WAIT_TIME_MS);
            self.raft.handle_deadline(self.clock).expect("memory does not fail");
            self.answer_heartbeats(silent);
        }
        self.raft.configuration_index() > index
    }

    /// All peers that are not `silent` answer the leader's latest heartbeat.
    fn answer_heartbeats(&mut self, silent: &[NodeId]) {
        let (to, term) = (self.raft.id(), self.raft.term());
        let peers: Vec<NodeId> = self.raft.peers().map(|(peer, _)| peer).collect();
        for from in peers.into_iter().filter(|peer| !silent.contains(peer)) {
            // The leader lowers this to the latest round that it has sent.
            let round = ReadRound(u64::MAX);
            let message =
                Message::HeartbeatResponse { round, is_full: false, moved: Vec::new(), state_max: None };
            self.raft.step(self.clock, Envelope { from, to, term, message }).expect("memory does not fail");
        }
    }
}
