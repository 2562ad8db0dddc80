//! Recognizes situations of the corpus, and sets their marks. It only observes, so it changes no run.
//!
//! A mark stands for the circumstances in which a bug showed, because the wrong behaviour itself is gone. Where a
//! check or a fault already knows those circumstances, it sets the mark itself.
//!
//! | file | what it looks at |
//! |---|---|
//! | `input` | the message or greeting that a node takes next |
//! | `state` | a node after its start and after each turn, and its replies |

mod input;
mod state;

use std::collections::BTreeSet;

use keva::node::raft::types::{Index, NodeId};

/// What was seen of a process earlier.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    configuration_index: Index,
    /// `None` before the end of its first turn.
    is_member: Option<bool>,
    /// The peers that are connected at another address than expected.
    moved_peers: BTreeSet<NodeId>,
    peers_with_memory_limit: BTreeSet<NodeId>,
}
