//! The encoding of [`Command::ExpireOutcomes`]. It is logged as a [`Command::Expire`] whose revisions have an offset,
//! and only this file knows that offset.

use serde::Serializer;

use crate::kv::command::Command;
use crate::raft::types::Index;

/// The number that is added to the revision of each stored outcome. No real revision is this high.
const OUTCOME_OFFSET: u64 = 1 << 62;

/// Encodes the list of a [`Command::ExpireOutcomes`].
pub(super) fn serialize_outcomes<S: Serializer>(
    outcomes: &[(String, Index)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let logged = outcomes.iter().map(|(key, revision)| (key, Index(revision.0 + OUTCOME_OFFSET)));
    serializer.collect_seq(logged)
}

/// The command that a logged `Expire` with this list stands for. A list with both keys and outcomes gives a command
/// that fails [`Command::check`]: no leader writes one.
pub(in crate::kv) fn decode_expiry(mut list: Vec<(String, Index)>) -> Command {
    if list.is_empty() || list.iter().any(|(_, revision)| is_key_revision(*revision)) {
        return Command::Expire { keys: list };
    }
    for (_, revision) in &mut list {
        revision.0 -= OUTCOME_OFFSET;
    }
    Command::ExpireOutcomes { outcomes: list }
}

/// Whether the encoding has room for this revision of a key.
pub(super) fn is_key_revision(revision: Index) -> bool {
    revision.0 < OUTCOME_OFFSET
}

/// Whether the encoding has room for this revision of a stored outcome.
pub(super) fn is_outcome_revision(revision: Index) -> bool {
    revision.0.checked_add(OUTCOME_OFFSET).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::command::CommandError;
    use crate::util::pack::pack;

    fn element(revision: u64) -> (String, Index) {
        ("k".into(), Index(revision))
    }

    #[test]
    fn the_expiry_of_an_outcome_keeps_its_bytes() {
        let command = Command::ExpireOutcomes { outcomes: vec![element(7)] };
        assert_eq!(pack(&command), b"\x81\xa6Expire\x91\x91\x92\xa1k\xcf\x40\0\0\0\0\0\0\x07");
        assert_eq!(decode_expiry(vec![element(OUTCOME_OFFSET + 7)]), command);
    }

    #[test]
    fn a_list_of_both_keys_and_outcomes_is_invalid() {
        let mixed = decode_expiry(vec![element(7), element(OUTCOME_OFFSET + 7)]);
        assert_eq!(mixed.check(), Err(CommandError::Expiries));
    }
}
