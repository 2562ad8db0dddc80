//! The network of a [`Cluster`], controlled by the test: messages wait until the test delivers, loses or holds them.

use std::collections::BTreeMap;

use keva::node::raft::entry::EntryKind;
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::storage::StorageError;
use keva::node::raft::types::NodeId;

use super::super::raft_text::{envelope_text, kind, parse_envelope};
use super::Cluster;

/// Milliseconds that a message travels while [`Cluster::run`] works the network.
const LATENCY_MS: u64 = 1;

/// Which messages a command means. What is `None` does not matter.
#[derive(Clone, Default)]
pub struct Filter {
    /// Receivers; none named means all.
    pub to: Vec<NodeId>,
    /// The sender.
    pub from: Option<NodeId>,
    /// The name of the message.
    pub kind: Option<String>,
    /// Only the oldest so many.
    pub first: Option<usize>,
}

impl Filter {
    fn matches(&self, envelope: &Envelope) -> bool {
        (self.to.is_empty() || self.to.contains(&envelope.to))
            && self.from.is_none_or(|from| from == envelope.from)
            && self.kind.as_ref().is_none_or(|name| *name == kind(&envelope.message))
    }
}

impl Cluster {
    pub(super) fn send(&mut self, envelope: Envelope) {
        let text = envelope_text(&envelope);
        let lists_members = matches!(&envelope.message, Message::AppendEntries { entries, .. }
            if entries.iter().any(|entry| entry.kind() == EntryKind::Configuration));
        if !lists_members
            && !text.ends_with(" bytes>")
            && !text.contains(" bytes>,")
            && !text.contains(" bytes>]")
        {
            assert_eq!(parse_envelope(&text).as_ref(), Ok(&envelope), "text and message say the same");
        }
        *self.traffic.entry(kind(&envelope.message)).or_default() += 1;
        let is_lost = self.cut.contains(&(envelope.from, envelope.to));
        self.note(if is_lost { format!("{text} (lost)") } else { text });
        if !is_lost {
            self.wire.push_back((self.now.after(LATENCY_MS), envelope));
        }
    }

    fn take(&mut self, filter: &Filter) -> Vec<Envelope> {
        let mut taken = Vec::new();
        let limit = filter.first.unwrap_or(usize::MAX);
        self.wire.retain(|(_, envelope)| {
            let is_taken = taken.len() < limit && filter.matches(envelope);
            if is_taken {
                taken.push(envelope.clone());
            }
            !is_taken
        });
        taken
    }

    pub(super) fn take_arrived(&mut self, id: NodeId) -> Vec<Envelope> {
        let now = self.now;
        let mut arrived = Vec::new();
        self.wire.retain(|(due, envelope)| {
            let is_here = envelope.to == id && *due <= now;
            if is_here {
                arrived.push(envelope.clone());
            }
            !is_here
        });
        arrived
    }

    /// Gives the messages to their receivers; those for nodes that are down are lost. Returns how many arrived.
    pub fn deliver(&mut self, filter: &Filter) -> Result<usize, StorageError> {
        let mut count = 0;
        for envelope in self.take(filter) {
            if self.is_running(envelope.to) {
                self.step(envelope)?;
                count += 1;
            }
        }
        Ok(count)
    }

    /// Loses the messages. Returns how many.
    pub fn drop_messages(&mut self, filter: &Filter) -> usize {
        self.take(filter).len()
    }

    /// Sets the messages aside. Returns how many.
    pub fn hold(&mut self, filter: &Filter) -> usize {
        let taken = self.take(filter);
        self.held.extend(taken.iter().cloned());
        taken.len()
    }

    /// Sets copies of the messages aside. Returns how many.
    pub fn duplicate(&mut self, filter: &Filter) -> usize {
        let limit = filter.first.unwrap_or(usize::MAX);
        let copies = self.wire.iter().map(|(_, envelope)| envelope).filter(|e| filter.matches(e)).take(limit);
        let before = self.held.len();
        self.held.extend(copies.cloned());
        self.held.len() - before
    }

    /// Queues the held messages after all others.
    pub fn release(&mut self) {
        for envelope in std::mem::take(&mut self.held) {
            self.note(format!("{} (released)", envelope_text(&envelope)));
            self.wire.push_back((self.now.after(LATENCY_MS), envelope));
        }
    }

    /// One direction of a link loses everything from here on.
    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
    }

    /// Nothing passes between these nodes and all others from here on.
    pub fn partition(&mut self, side: &[NodeId]) {
        let (inside, outside): (Vec<NodeId>, Vec<NodeId>) =
            self.nodes.keys().partition(|id| side.contains(id));
        for (left, right) in inside.iter().flat_map(|left| outside.iter().map(|right| (*left, *right))) {
            self.cut.extend([(left, right), (right, left)]);
        }
    }

    /// Every link works again. What was lost stays lost.
    pub fn heal(&mut self) {
        self.cut.clear();
    }

    /// How many messages of each kind were sent since the last call.
    pub fn take_traffic(&mut self) -> BTreeMap<String, u64> {
        std::mem::take(&mut self.traffic)
    }
}
