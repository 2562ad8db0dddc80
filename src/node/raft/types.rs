//! The protocol's IDs and counters. Each has its own type, so that they cannot be mixed up.

use std::fmt;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::common::limits::COUNTER_MAX;

/// Deserializes a counter. Values above [`COUNTER_MAX`] are rejected, so the receiver can increment it
/// without overflow.
pub(crate) fn counter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let number = u64::deserialize(deserializer)?;
    if number > COUNTER_MAX {
        return Err(D::Error::custom("a term, index, round or time is out of range"));
    }
    Ok(number)
}

/// Identifies a node, or more exactly its working directory. It is chosen at random when the directory is
/// created, is never reused, and is never 0. A node that loses data returns with a new ID, so that the
/// cluster does not rely on its earlier votes and acknowledgements. Tests use small IDs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

/// An election term (paper, section 5.1). 0 before the first election.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Term(#[serde(deserialize_with = "counter")] pub u64);

/// A position in the log, from 1. 0 means "before the first entry".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Index(#[serde(deserialize_with = "counter")] pub u64);

/// Counts the starts of a node on its working directory, from 1. A higher value in a peer's handshake means
/// that the peer has restarted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Incarnation(pub u64);

/// Identifies one run of a node's process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct ProcessId {
    /// The number of starts on the node's directory, including this one.
    pub incarnation: Incarnation,
    /// A random number. It distinguishes two processes with the same incarnation, which occur when a
    /// directory is rolled back.
    pub process: u64,
}

impl ProcessId {
    /// Whether this process is `known` or can have started after it. If not, the directory was replaced by an
    /// older copy.
    #[must_use]
    pub fn can_follow(self, known: ProcessId) -> bool {
        self == known || self.incarnation > known.incarnation
    }
}

/// The term and index of an entry. Two entries with equal IDs are identical (Log Matching Property).
///
/// IDs are ordered as the election restriction requires (paper, section 5.4.1): by term, then by index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct EntryId {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The entry's position.
    pub index: Index,
}

/// Identifies a cluster. The founding node chooses it at random, so even clusters that were created from the
/// same keva.toml differ. 0 if there is no cluster yet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

/// The state that must survive a restart, besides the log (paper, figure 2).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub struct HardState {
    /// The latest term this node has seen.
    pub term: Term,
    /// The candidate that this node voted for in `term`.
    pub vote: Option<NodeId>,
    /// An index that was committed and locally durable when this record was written. It may lag the real
    /// commit index.
    pub commit_index: Index,
}

/// A node's role (paper, figure 4).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum RoleName {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether it could win an election.
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Orders and replicates the writes.
    Leader,
}

impl RoleName {
    /// The lower-case name that users see.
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
    /// The ID of the entry of `term` at `index`.
    #[must_use]
    pub fn new(term: Term, index: Index) -> EntryId {
        EntryId { term, index }
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Small IDs belong to tests. Random IDs are easier to read in hexadecimal.
        let text = if self.0 < 1000 { format!("n{}", self.0) } else { format!("n{:016x}", self.0) };
        // In one piece, so that the log can write the node's name in its place.
        f.write_str(&text)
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
    /// Formats the ID as `index@term`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

/// How long a follower waits for a silent leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    /// The silence after which the follower suspects the leader, if a request waits.
    pub(crate) wait_ms: u64,
    /// Whether the wait is longer because a recent heartbeat was very late: late enough to cause a suspicion on a link
    /// without earlier delays. Mere jitter does not count.
    pub(crate) is_raised: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An ID reaches the formatter as one string. Otherwise log messages would show IDs instead of node names.
    #[test]
    fn an_id_is_written_in_one_piece() {
        struct Pieces(Vec<String>);
        impl fmt::Write for Pieces {
            fn write_str(&mut self, piece: &str) -> fmt::Result {
                self.0.push(piece.to_owned());
                Ok(())
            }
        }

        let mut pieces = Pieces(Vec::new());
        fmt::write(&mut pieces, format_args!("{}", NodeId(0xabcd))).unwrap();
        assert_eq!(pieces.0, ["n000000000000abcd"]);
    }

    /// A lower incarnation, or the same incarnation with another process number, reveals a rollback.
    #[test]
    fn a_rollback_is_detected() {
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
