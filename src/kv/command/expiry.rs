//! Encodes the targets of a [`Command::Expire`]. The command has one list for both keys and stored outcomes,
//! and only this file knows how to tell them apart.

use crate::kv::command::Command;
use crate::raft::types::Index;

/// The number that is added to a revision in an `Expire` command to say that the element is a stored outcome, and not a
/// key. No real revision is this high.
const OUTCOME_OFFSET: u64 = 1 << 62;

/// What one element of an `Expire` command removes, with its revision.
#[derive(Clone, Copy, Debug)]
pub(in crate::kv) enum Expiry {
    Key(Index),
    /// A stored outcome. The element's name is its idempotency key.
    Outcome(Index),
}

impl Expiry {
    pub(in crate::kv) fn decode(logged: Index) -> Expiry {
        match logged.0.checked_sub(OUTCOME_OFFSET) {
            Some(revision) => Expiry::Outcome(Index(revision)),
            None => Expiry::Key(logged),
        }
    }
}

pub(super) fn names_outcome(list: &[(String, Index)]) -> bool {
    list.iter().any(|(_, logged)| matches!(Expiry::decode(*logged), Expiry::Outcome(_)))
}

impl Command {
    /// The command that removes the stored outcomes with these idempotency keys and revisions.
    pub(crate) fn expire_outcomes(outcomes: &[(&str, Index)]) -> Command {
        let keys =
            outcomes.iter().map(|&(key, revision)| (key.to_owned(), Index(OUTCOME_OFFSET + revision.0)));
        Command::Expire { keys: keys.collect() }
    }
}
