//! What a [`Command::Expire`] names. It has one list for keys and for stored outcomes, and only this file knows
//! how they differ there.

use crate::kv::command::Command;
use crate::raft::types::Index;

/// Added to the revision of a stored outcome. No key has such a revision.
const OUTCOME_OFFSET: u64 = 1 << 62;

/// What one element of the list stands for, with its revision.
#[derive(Clone, Copy, Debug)]
pub(in crate::kv) enum Expiry {
    Key(Index),
    /// The name is an idempotency key.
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
