//! A crash must not take back a promise: what a vote or an acknowledgement says is durable before it is sent.

use keva::node::raft::message::{AppendOutcome, Envelope, Message, SnapshotOutcome};
use keva::node::raft::types::{Index, NodeId, Term};

use super::harm::Harm;
use super::safety::Checks;
use support::sim_disk::SimDisk;

impl Checks {
    /// A node sends a message.
    pub(crate) fn on_send(&mut self, node: usize, envelope: &Envelope, is_member: bool, disk: &SimDisk) {
        let Envelope { from, to, term, message } = envelope;
        let campaigns = matches!(message, Message::PreVote { .. } | Message::RequestVote { .. });
        assert!(is_member || !campaigns, "{from} wants to lead a cluster that it does not belong to");
        let is_promise = match message {
            Message::RequestVote { .. }
            | Message::RequestVoteResponse { .. }
            | Message::AppendEntriesResponse { .. }
            | Message::InstallSnapshotResponse { .. } => true,
            Message::PreVote { .. }
            | Message::PreVoteResponse { .. }
            | Message::AppendEntries { .. }
            | Message::AppendAbridged { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatResponse { .. }
            | Message::InstallSnapshot { .. }
            | Message::Join { .. }
            | Message::JoinResponse { .. }
            | Message::RolledBack
            | Message::StartKnown { .. }
            | Message::Replaced
            | Message::Removed
            | Message::Remove { .. }
            | Message::RemoveResponse { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexResponse { .. }
            | Message::TimeoutNow
            | Message::Forward { .. }
            | Message::Renew { .. }
            | Message::RenewResponse { .. }
            | Message::Renewed { .. }
            | Message::Reports { .. }
            | Message::TransferLeader { .. }
            | Message::TransferLeaderResponse { .. } => false,
        };
        if !is_promise {
            return;
        }
        let view = &mut self.durable[node];
        view.refresh(disk);
        assert!(view.term >= *term, "{from} sends a message in term {term}, which is not durable");
        match message {
            Message::RequestVote { last, .. } => {
                let has = last.index == Index(0) || view.has(*last);
                assert!(has, "{from} campaigns with {last}, which is not durable");
                self.check_vote(node, *term, *from);
            }
            Message::RequestVoteResponse { granted: true } => self.check_vote(node, *term, *to),
            Message::AppendEntriesResponse { outcome: AppendOutcome::Accepted { match_index } } => {
                self.check_acknowledgement(node, *term, *match_index);
                self.harms.on_acknowledged(node, &self.durable[node]);
            }
            Message::InstallSnapshotResponse {
                outcome: SnapshotOutcome::Installed { match_index }, ..
            } => {
                self.check_acknowledgement(node, *term, *match_index);
                self.harms.on_acknowledged(node, &self.durable[node]);
            }
            _ => {}
        }
    }

    /// A candidate sends its own vote by asking for the others.
    pub(crate) fn has_sent_vote(&self, voter: NodeId, term: Term) -> bool {
        self.votes.contains_key(&(voter, term))
    }

    fn check_vote(&mut self, node: usize, term: Term, candidate: NodeId) {
        let view = &self.durable[node];
        let voter = view.owner.expect("a directory with a vote has a node ID");
        let is_kept = view.term == term && view.vote == Some(candidate);
        assert!(is_kept, "node {node} votes for {candidate} in term {term}, and that is not durable");
        // Votes from a rolled-back disk are never counted.
        if !matches!(self.harms.harm(node), Some(Harm::RolledBack)) {
            let first = *self.votes.entry((voter, term)).or_insert(candidate);
            assert_eq!(first, candidate, "node {node} voted twice in term {term}");
        }
    }

    fn check_acknowledgement(&self, node: usize, term: Term, index: Index) {
        if index == Index(0) {
            return;
        }
        let view = &self.durable[node];
        // What a snapshot covers is committed.
        let covered = view.snapshot.index >= index && index.0 <= self.record.len();
        let mine = view.entry(index).or_else(|| {
            let known = covered.then(|| self.record.get(index.0))?;
            Some((known.term, known.crc))
        });
        assert!(
            mine.is_some() && view.last_index() >= index,
            "node {node} acknowledges entry {index}, which is not durable"
        );
        let leader = self.leaders.get(&term).map(|leader| &self.seen[*leader]);
        if let Some(leader) = leader.filter(|leader| leader.is_leader && leader.term == term) {
            let theirs = leader.log.get(usize::try_from(index.0 - 1).expect("short logs")).copied();
            assert_eq!(
                mine, theirs,
                "node {node} acknowledges entry {index}, but the leader has a different one"
            );
        }
    }
}
