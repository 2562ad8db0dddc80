//! The encoding of the command `ExpireOutcomes`. It is logged as an `Expire` whose revisions have an offset,
//! and only this file knows that offset.

use serde::Serializer;

use crate::node::raft::types::Index;

/// The number that is added to the revision of each stored outcome. No real revision is this high.
const OUTCOME_OFFSET: u64 = 1 << 62;

/// Encodes the list of an `ExpireOutcomes`.
pub(super) fn serialize_outcomes<S: Serializer>(
    outcomes: &[(String, Index)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let logged = outcomes.iter().map(|(key, revision)| (key, Index(revision.0 + OUTCOME_OFFSET)));
    serializer.collect_seq(logged)
}

/// The outcomes that a logged `Expire` names, or `None` if it names a key. A list with both fails the check of the
/// command: no leader writes one.
pub(in crate::node::kv) fn decode_outcomes(logged: &[(String, Index)]) -> Option<Vec<(String, Index)>> {
    if logged.is_empty() {
        return None;
    }
    let mut outcomes = Vec::new();
    for (key, revision) in logged {
        let revision = revision.0.checked_sub(OUTCOME_OFFSET)?;
        outcomes.push((key.clone(), Index(revision)));
    }
    Some(outcomes)
}

/// Whether the encoding has room for this revision of a key or a stored outcome.
pub(super) fn is_encodable(revision: Index) -> bool {
    revision.0 < OUTCOME_OFFSET
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::pack::pack;
    use crate::node::kv::command::{Command, CommandError};

    fn element(revision: u64) -> (String, Index) {
        ("k".into(), Index(revision))
    }

    #[test]
    fn the_expiry_of_an_outcome_keeps_its_bytes() {
        let command = Command::ExpireOutcomes { outcomes: vec![element(7)] };
        assert_eq!(pack(&command), b"\x81\xa6Expire\x91\x91\x92\xa1k\xcf\x40\0\0\0\0\0\0\x07");
        assert_eq!(decode_outcomes(&[element(OUTCOME_OFFSET + 7)]), Some(vec![element(7)]));
    }

    #[test]
    fn a_list_of_both_keys_and_outcomes_is_invalid() {
        let keys = vec![element(OUTCOME_OFFSET + 7), element(7)];
        assert_eq!(decode_outcomes(&keys), None);
        assert_eq!(Command::Expire { keys, due_by: None }.check(), Err(CommandError::Expiries));
    }
}
