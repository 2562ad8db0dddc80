//! The protocol's numbers, each with a type of its own so that none is taken for another.

use std::fmt;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::limits::COUNTER_MAX;

/// Reads a number that its receiver may add one to.
pub(super) fn counter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let number = u64::deserialize(deserializer)?;
    let is_possible = number <= COUNTER_MAX;
    let refusal = "a term, an index, a round or a time is larger than any node gets to";
    is_possible.then_some(number).ok_or_else(|| D::Error::custom(refusal))
}

/// A node, more exactly its working directory: drawn when that is made, and never used again. A node that loses its disk,
/// or a part of it, comes back under another number, so that nobody takes what it promised before for its word. Tests
/// use small numbers. Never 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

/// A term of office (Raft paper, section 5.1). 0 before the first election.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Term(#[serde(deserialize_with = "counter")] pub u64);

/// A position in the log, from 1. 0 means "before the first entry".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Index(#[serde(deserialize_with = "counter")] pub u64);

/// How often a node's process has been started on its working directory, from 1. A larger one in a peer's greeting
/// says that the peer's process ended and came back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Incarnation(pub u64);

/// One process of a node: what tells it from the node's earlier and later ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct ProcessId {
    /// How often a process was started on the node's directory, this start included.
    pub incarnation: Incarnation,
    /// A number that the process has drawn for itself: a start number that comes again on an older copy of the directory
    /// is told from the first one by it.
    pub process: u64,
}

impl ProcessId {
    /// Whether a process that comes after `known`, or is it, can be this one. If not, an older copy of the directory was
    /// put in its place.
    #[must_use]
    pub fn can_follow(self, known: ProcessId) -> bool {
        self == known || self.incarnation > known.incarnation
    }
}

/// An entry's place and the term it was created in. Two entries with equal ids are the same entry (Log Matching).
///
/// The order is the one of the election restriction (paper, section 5.4.1): term first, then index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct EntryId {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The entry's position.
    pub index: Index,
}

/// A cluster. Drawn by the node that founds it, so that no two have the same one, not even two that were made from the
/// same configuration file. 0 where there is none yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

/// What a node must remember over restarts besides the log (paper, figure 2).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub struct HardState {
    /// The latest term this node has seen.
    pub term: Term,
    /// The candidate that got this node's vote in `term`.
    pub vote: Option<NodeId>,
    /// Known to be committed, and durable here, when this was written. May lag; never ahead of the truth.
    pub commit_index: Index,
}

/// A node's part in the cluster (paper, figure 4).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RoleName {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether an election could be won.
    PreCandidate,
    /// Stands for election.
    Candidate,
    /// Orders the writes.
    Leader,
}

impl RoleName {
    /// In lower case, as users see it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            RoleName::Follower => "follower",
            RoleName::PreCandidate => "pre-candidate",
            RoleName::Candidate => "candidate",
            RoleName::Leader => "leader",
        }
    }
}

impl Term {
    /// The term after this one.
    #[must_use]
    pub fn next(self) -> Term {
        Term(self.0 + 1)
    }
}

impl Index {
    /// The position after this one.
    #[must_use]
    pub fn next(self) -> Index {
        Index(self.0 + 1)
    }

    /// The position before this one.
    ///
    /// # Panics
    /// On index 0: there is nothing before the start of the log.
    #[must_use]
    pub fn prev(self) -> Index {
        Index(self.0.checked_sub(1).expect("index 0 has no predecessor"))
    }
}

impl EntryId {
    /// The id of the entry of `term` at `index`.
    #[must_use]
    pub fn new(term: Term, index: Index) -> EntryId {
        EntryId { term, index }
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Small numbers are test nodes; drawn ones read better in hexadecimal.
        if self.0 < 1000 { write!(f, "n{}", self.0) } else { write!(f, "n{:016x}", self.0) }
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for EntryId {
    /// `index@term`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An earlier start, or the same start of another process, is an older copy of the disk.
    #[test]
    fn lives_are_told_apart() {
        let process_id = |incarnation, process| ProcessId { incarnation: Incarnation(incarnation), process };
        let steps = [(3, 1, true), (5, 2, true), (4, 3, false), (4, 3, true), (4, 4, false), (5, 5, true)];
        let mut known = process_id(3, 1);
        for (incarnation, process, can_follow) in steps {
            let process_id = process_id(incarnation, process);
            assert_eq!(process_id.can_follow(known), can_follow, "{process_id:?}");
            known = process_id;
        }
    }
}
