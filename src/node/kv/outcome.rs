//! The outcomes of commands. They are the same on every node, and are stored for writes with an idempotency
//! key.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::{ByteBuf, Bytes};

use crate::node::raft::types::Index;

/// The revision that marks a forgotten value in a stored outcome. No key has this revision.
const FORGOTTEN_REVISION: Index = Index(0);

/// The outcome of applying a write.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Applied {
    /// The command took effect.
    Written,
    /// [`Command::Add`](crate::node::kv::command::Command::Add) took effect: the key's value is this number.
    Counted(i64),
    /// [`Command::DeletePrefix`](crate::node::kv::command::Command::DeletePrefix) took effect and deleted this many
    /// keys.
    Deleted(u64),
    /// The transaction took effect.
    Transaction(TransactionResult),
    /// The command's condition did not hold; nothing changed.
    ConditionFailed {
        /// The key's revision when the condition was checked, or `None` if the key did not exist.
        current: Option<Index>,
    },
    /// The transaction's conditions did not hold, and it has no `otherwise`; nothing changed.
    RequirementFailed {
        /// The position of the first condition that did not hold, from 0.
        position: u32,
        /// The revision that the key of the failed condition had. `None` for a missing key, and for a prefix.
        current: Option<Index>,
    },
    /// The command could not be executed; nothing changed.
    Refused(Refusal),
    /// The idempotency key was used before for the same write, which was not executed again.
    Retry {
        /// The index of the original write.
        revision: Index,
        /// The outcome of the original write.
        first: Box<Applied>,
    },
    /// The idempotency key was used before for a different write; nothing changed.
    KeyReused,
    /// The log already holds this write, or a later write from the same origin. The entry is not executed,
    /// now or later.
    Skipped,
    /// The key was renewed, and keeps this revision.
    Renewed(Index),
    /// This many keys with the prefix were renewed.
    RenewedPrefix(u64),
    /// The write waits in the queue for a lock or a slot. A later entry decides its outcome.
    Waiting,
    /// All slots are taken; nothing changed.
    NoFreeSlot,
}

impl Applied {
    /// Whether at least one key was renewed.
    #[must_use]
    pub fn has_renewed(&self) -> bool {
        matches!(self, Applied::Renewed(_) | Applied::RenewedPrefix(1..))
    }

    /// The size of the values that a transaction has read, in bytes.
    #[must_use]
    pub(crate) fn read_bytes(&self) -> usize {
        self.read_values().map(<[u8]>::len).sum()
    }

    /// Whether the command has written or deleted. Otherwise it was refused, or has only read.
    pub(super) fn has_written(&self) -> bool {
        match self {
            Applied::Written
            | Applied::Counted(_)
            | Applied::Deleted(_)
            | Applied::Renewed(_)
            | Applied::RenewedPrefix(_) => true,
            Applied::Transaction(transaction) => {
                transaction.results.iter().any(|result| !matches!(result, OperationResult::Got { .. }))
            }
            Applied::ConditionFailed { .. }
            | Applied::RequirementFailed { .. }
            | Applied::Refused(_)
            | Applied::Retry { .. }
            | Applied::KeyReused
            | Applied::Skipped
            | Applied::Waiting
            | Applied::NoFreeSlot => false,
        }
    }

    /// Whether a transaction has read a value that is not forgotten.
    pub(super) fn has_values(&self) -> bool {
        self.read_values().next().is_some()
    }

    fn read_values(&self) -> impl Iterator<Item = &[u8]> {
        let results = match self {
            Applied::Transaction(transaction) => transaction.results.as_slice(),
            _ => &[],
        };
        results.iter().filter_map(OperationResult::read_value).map(|(_, value)| value)
    }
}

/// How a wait for a lock or a slot ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WaitEnd {
    /// The write that waited has this outcome.
    Applied(Applied),
    /// The write waited for a lock or a slot, and the leader has dropped from the queues all writes that came through
    /// the same incarnation (run) of its node. The write had no effect.
    Dropped,
}

/// Why a valid command could not be executed on the current state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// The value to add to is not a decimal 64-bit integer.
    NotANumber {
        /// The key.
        key: String,
    },
    /// The sum does not fit in 64 bits.
    Overflow {
        /// The key.
        key: String,
    },
    /// The value would be longer than allowed.
    ValueTooLong {
        /// The resulting length, in bytes.
        bytes: u64,
        /// The limit, in bytes.
        bytes_max: u64,
    },
    /// The values that a transaction reads exceed `TRANSACTION_READ_BYTES_MAX`. With an idempotency key, the
    /// limit on stored outcomes applies too.
    ResultTooLong,
    /// A token with this name exists, and has another hash.
    TokenNameInUse {
        /// The name.
        name: String,
    },
    /// Another token has this hash.
    TokenHashInUse {
        /// The name of the token that already has the hash.
        name: String,
    },
    /// No stored token has this name.
    NoSuchToken {
        /// The name.
        name: String,
    },
    /// `TOKENS_MAX` tokens are stored already.
    TooManyTokens,
    /// The key to renew has no time to live.
    NoTtl {
        /// The key.
        key: String,
    },
    /// The prefix to renew exceeds `RENEWED_KEYS_MAX` or `RENEWED_PREFIX_KEYS_MAX`.
    TooManyToRenew,
    /// The writes in the queue have specified a different number of slots.
    OtherSlots {
        /// The number of slots that the queued writes have specified.
        slots: u32,
    },
    /// The waiter would exceed `QUEUE_WAITERS_MAX` or `QUEUES_BYTES_MAX`.
    #[serde(rename = "LineFull")]
    QueueFull,
    /// A later write with the same idempotency key has taken the waiter's place.
    TakenOver,
    /// The prefixes that a transaction deletes have more than `TRANSACTION_PREFIX_KEYS_MAX` keys.
    TooManyToDelete,
    /// The token does not have the rights that the change expects.
    OtherRights {
        /// The token's name.
        name: String,
    },
}

/// The result of a transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TransactionResult {
    /// Whether the conditions were true, so that `then` was executed.
    pub succeeded: bool,
    /// One result for each operation of the executed branch, in order.
    pub results: Vec<OperationResult>,
}

/// The result of one operation of a transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum OperationResult {
    /// A key has a new value; its revision is the transaction's.
    Put {
        /// The key.
        key: String,
    },
    /// A number was added.
    Added {
        /// The key.
        key: String,
        /// The new value.
        value: i64,
    },
    /// A key was deleted.
    Deleted {
        /// The key.
        key: String,
        /// Whether it existed.
        existed: bool,
    },
    /// The keys with a prefix were deleted.
    DeletedPrefix {
        /// The prefix.
        prefix: String,
        /// The number of keys.
        count: u64,
    },
    /// A key was read.
    Got {
        /// The key.
        key: String,
        /// What the key had.
        found: ReadResult,
    },
}

impl OperationResult {
    /// The key and the value that were read, unless the key was missing or the value is forgotten.
    pub(crate) fn read_value(&self) -> Option<(&str, &[u8])> {
        match self {
            OperationResult::Got { key, found: ReadResult::Found { value, .. } } => Some((key, value)),
            _ => None,
        }
    }
}

/// What a transaction has found under a key.
///
/// It is stored as an optional pair of revision and value. A forgotten value is empty, and has the revision 0.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadResult {
    /// The key did not exist.
    Missing,
    /// The value was erased after the first answer. A retry with the same idempotency key gets this in its
    /// place, and the transaction is not executed again.
    Forgotten,
    /// The key had a value.
    Found {
        /// The key's revision. If the transaction wrote the key earlier, this is the transaction's revision.
        revision: Index,
        /// The value, which is shared with the store.
        value: Arc<[u8]>,
    },
}

impl Serialize for ReadResult {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let pair = match self {
            ReadResult::Missing => None,
            ReadResult::Forgotten => Some((FORGOTTEN_REVISION, Bytes::new(&[]))),
            ReadResult::Found { revision, value } => Some((*revision, Bytes::new(value))),
        };
        pair.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ReadResult {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ReadResult, D::Error> {
        match Option::<(Index, ByteBuf)>::deserialize(deserializer)? {
            None => Ok(ReadResult::Missing),
            Some((FORGOTTEN_REVISION, _)) => Ok(ReadResult::Forgotten),
            Some((revision, value)) => Ok(ReadResult::Found { revision, value: value.into_vec().into() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::pack::{pack, unpack_compact};

    #[test]
    fn read_results_keep_their_bytes() {
        let found = ReadResult::Found { revision: Index(7), value: Arc::from(&b"v"[..]) };
        let samples: [(ReadResult, &[u8]); 3] = [
            (ReadResult::Missing, b"\xc0"),
            (ReadResult::Forgotten, b"\x92\x00\xc4\x00"),
            (found, b"\x92\x07\xc4\x01v"),
        ];
        for (result, bytes) in samples {
            assert_eq!(pack(&result), bytes, "{result:?}");
            assert_eq!(unpack_compact(bytes).unwrap(), Some(result));
        }
    }
}
