//! Whether a write needs more space. With a full disk or memory, only writes that do not grow the data are
//! accepted, and small locks.

use std::collections::BTreeMap;

use crate::common::util::holder_name::mount_folder;
use crate::common::util::status_keys::is_status_key;
use crate::node::kv::command::{
    Acquisition, Command, Condition, Operation, RenewalTarget, Requirement, Transaction, Ttl,
};
use crate::node::kv::item::memory_bytes;
use crate::node::kv::queues::waiter_memory_bytes;
use crate::node::kv::store::Store;

/// Bytes assumed for a new counter: the length of the longest number.
const NUMBER_BYTES: usize = 20;
/// The maximum number of bytes of key, value and content type of a lock that may use reserved space when the disk or
/// the memory is full.
const SMALL_LOCK_BYTES_MAX: usize = 1 << 10;
/// The maximum memory of the reports that one write may add beyond its token's quota, in bytes.
const SMALL_REPORT_BYTES_MAX: u64 = 8 << 10;
/// The longest TTL with which a put-if-absent counts as a lock. Clients also use put-if-absent to mark a job as
/// finished, and only the marker's much longer TTL tells the two apart.
const PUT_LOCK_TTL_MS_MAX: u64 = 60_000;

/// Whether the command takes a lock or a slot that is small and expires, or writes the mount key of such a lock. Such a
/// write may use reserved space when the disk or the memory is full.
pub(super) fn is_small_lock(command: &Command) -> bool {
    let bytes = match command {
        Command::Acquire(acquisition) if acquisition.ttl_ms.is_some() => {
            put_bytes(&acquisition.key, &acquisition.value, acquisition.content_type.as_deref())
        }
        Command::Put { key, value, content_type, condition, ttl: Ttl::Ms(..=PUT_LOCK_TTL_MS_MAX) }
            if *condition == Condition::if_absent() =>
        {
            put_bytes(key, value, content_type.as_deref())
        }
        Command::Transaction(transaction) if let Some(bytes) = mount_key_bytes(transaction) => bytes,
        _ => return false,
    };
    bytes <= SMALL_LOCK_BYTES_MAX
}

/// Whether the command is small, and only says that something runs: a report of a service, a rollout or a job, a lock of
/// Terraform, or a key that its client renews often, as Patroni and `keva hold` do.
pub(super) fn is_small_report(command: &Command) -> bool {
    let is_renewed = matches!(command, Command::Renew(renewal) if renewal.ttl_ms.is_some_and(|ms| ms <= PUT_LOCK_TTL_MS_MAX));
    let mut has_other_key = false;
    for_each_written_key(command, |key, value, _| has_other_key |= !is_status_key(key, value));
    (is_renewed || !has_other_key) && written_bytes_max(command) <= SMALL_REPORT_BYTES_MAX
}

/// The most memory that the command can add, whatever the keys are when it is applied.
pub(super) fn written_bytes_max(command: &Command) -> u64 {
    let mut bytes = 0;
    for_each_written_key(command, |key, value, content_type| {
        bytes += memory_bytes(key, value.len().max(NUMBER_BYTES), content_type, true);
    });
    match command {
        Command::Acquire(acquisition) => bytes.max(waiter_memory_bytes(acquisition)),
        _ => bytes,
    }
}

/// Calls `visit` with each key that the command may write, and with the bytes and the content type that it brings.
pub(super) fn for_each_written_key(command: &Command, mut visit: impl FnMut(&str, &[u8], Option<&str>)) {
    match command {
        Command::Put { key, value, content_type, .. } => visit(key, value, content_type.as_deref()),
        Command::Append { key, value, content_type, .. } => visit(key, value, content_type.as_deref()),
        Command::Add { key, .. } => visit(key, &[], None),
        Command::Acquire(lock) => visit(&lock.key, &lock.value, lock.content_type.as_deref()),
        Command::Renew(renewal) if let RenewalTarget::Value { key, value, .. } = &renewal.target => {
            visit(key, value, None);
        }
        Command::Transaction(transaction) => {
            for operation in transaction.operations() {
                match operation {
                    Operation::Put { key, value, content_type, .. } => {
                        visit(key, value, content_type.as_deref());
                    }
                    Operation::Add { key, .. } => visit(key, &[], None),
                    Operation::Delete { .. } | Operation::DeletePrefix { .. } | Operation::Get { .. } => {}
                }
            }
        }
        _ => {}
    }
}

/// The size of the key and the value, if the transaction only writes a mount key on condition of its lock.
fn mount_key_bytes(transaction: &Transaction) -> Option<usize> {
    let [(lock, Requirement::Value(_))] = &transaction.conditions[..] else { return None };
    let [Operation::Put { key, value, content_type, .. }] = &transaction.then[..] else { return None };
    if transaction.otherwise.is_some() || !key.starts_with(&mount_folder(lock)) {
        return None;
    }
    Some(put_bytes(key, value, content_type.as_deref()))
}

/// Whether the command would grow the data, as far as that is known before it is applied.
pub(super) fn command_grows(store: &Store, command: &Command) -> bool {
    match command {
        Command::Put { key, value, content_type, .. } => {
            put_bytes(key, value, content_type.as_deref()) > present_bytes(store, key)
        }
        Command::Append { key, value, .. } => !value.is_empty() || store.get(key).is_none(),
        // A counter that gains a digit is not worth a refusal.
        Command::Add { key, .. } => store.get(key).is_none(),
        Command::Transaction(Transaction { then, otherwise, .. }) => {
            let otherwise = otherwise.as_deref().unwrap_or_default();
            branch_grows(store, then) || branch_grows(store, otherwise)
        }
        // The tokens are bounded, and a leaked one must be replaceable on a full disk.
        Command::Token(_) => false,
        Command::Renew(renewal) => match &renewal.target {
            RenewalTarget::Value { key, value, .. } => {
                put_bytes(key, value, None) > present_bytes(store, key)
            }
            // A holder must be able to keep its key.
            RenewalTarget::Key { .. } | RenewalTarget::Prefix { .. } => false,
        },
        Command::Acquire(acquisition) => {
            let Acquisition { key, value, content_type, .. } = &**acquisition;
            may_join(store, acquisition)
                || put_bytes(key, value, content_type.as_deref()) > present_bytes(store, key)
        }
        Command::Delete { .. }
        | Command::DeletePrefix { .. }
        | Command::Expire { .. }
        | Command::Tick
        | Command::Upgrade
        | Command::Reject(_)
        | Command::ExpireLeases { .. }
        | Command::Leave { .. }
        | Command::DropWaiters { .. }
        | Command::Forget { .. }
        | Command::ForgetPrefix { .. }
        | Command::KeepVersions { .. }
        | Command::LimitVersions(_)
        | Command::ExpireOutcomes { .. } => false,
    }
}

/// Whether the request for a lock or a slot may have to wait in a queue. A client that acquires a slot which it
/// already holds never waits.
fn may_join(store: &Store, acquisition: &Acquisition) -> bool {
    let has_slot = !acquisition.if_absent && store.get(&acquisition.key).is_some();
    acquisition.wait_ms.is_some() && !has_slot
}

/// The most memory that the command adds. What it deletes is not subtracted.
pub(super) fn memory_growth(store: &Store, command: &Command) -> u64 {
    match command {
        Command::Put { key, value, content_type, ttl, .. } => {
            item_growth(store, key, value.len(), content_type.as_deref(), *ttl)
        }
        Command::Append { key, value, content_type, ttl, .. } => {
            let current = store.get(key);
            let current = current.as_ref();
            let value_len = current.map_or(0, |item| item.value.len()) + value.len();
            let current_type = current.and_then(|item| item.content_type.as_deref());
            let content_type = content_type.as_deref().or(current_type);
            item_growth(store, key, value_len, content_type, update_ttl(*ttl))
        }
        Command::Add { key, ttl, .. } => {
            item_growth(store, key, counter_len(store, key), None, update_ttl(*ttl))
        }
        Command::Transaction(Transaction { then, otherwise, .. }) => {
            let otherwise = otherwise.as_deref().unwrap_or_default();
            branch_growth(store, then).max(branch_growth(store, otherwise))
        }
        Command::Renew(renewal) => match &renewal.target {
            RenewalTarget::Value { key, value, .. } => {
                item_growth(store, key, value.len(), None, renewal.ttl_ms.into())
            }
            RenewalTarget::Key { .. } | RenewalTarget::Prefix { .. } => 0,
        },
        Command::Acquire(acquisition) if may_join(store, acquisition) => waiter_memory_bytes(acquisition),
        Command::Acquire(acquisition) => {
            let Acquisition { key, value, content_type, ttl_ms, .. } = &**acquisition;
            item_growth(store, key, value.len(), content_type.as_deref(), Ttl::from(*ttl_ms))
        }
        Command::Token(_)
        | Command::Delete { .. }
        | Command::DeletePrefix { .. }
        | Command::Expire { .. }
        | Command::Tick
        | Command::Upgrade
        | Command::Reject(_)
        | Command::ExpireLeases { .. }
        | Command::Leave { .. }
        | Command::DropWaiters { .. }
        | Command::Forget { .. }
        | Command::ForgetPrefix { .. }
        | Command::KeepVersions { .. }
        | Command::LimitVersions(_)
        | Command::ExpireOutcomes { .. } => 0,
    }
}

/// Like [`memory_growth`], but what a transaction frees is subtracted.
pub(super) fn net_memory_growth(store: &Store, command: &Command) -> u64 {
    let Command::Transaction(Transaction { then, otherwise, .. }) = command else {
        return memory_growth(store, command);
    };
    net_branch_growth(store, then).max(net_branch_growth(store, otherwise.as_deref().unwrap_or_default()))
}

fn net_branch_growth(store: &Store, operations: &[Operation]) -> u64 {
    let mut after: BTreeMap<&str, u64> =
        store.keys_below_deleted_prefixes(operations).map(|key| (key, 0)).collect();
    for operation in operations {
        let bytes = match operation {
            Operation::Put { key, value, content_type, ttl } => {
                new_memory_bytes(store, key, value.len(), content_type.as_deref(), *ttl)
            }
            Operation::Add { key, ttl, .. } => {
                new_memory_bytes(store, key, counter_len(store, key), None, update_ttl(*ttl))
            }
            Operation::Delete { .. } => 0,
            Operation::DeletePrefix { .. } | Operation::Get { .. } => continue,
        };
        after.insert(operation.name(), bytes);
    }
    let before: u64 = after.keys().filter_map(|key| Some(store.get(key)?.written_bytes(key))).sum();
    after.values().sum::<u64>().saturating_sub(before)
}

/// The length assumed for a counter's value after an increment. An existing counter counts with its current length: it
/// may gain a digit, but that is too little to refuse the write for.
fn counter_len(store: &Store, key: &str) -> usize {
    store.get(key).map_or(NUMBER_BYTES, |item| item.value.len())
}

fn branch_growth(store: &Store, operations: &[Operation]) -> u64 {
    operations.iter().map(|operation| operation_growth(store, operation)).sum()
}

fn operation_growth(store: &Store, operation: &Operation) -> u64 {
    match operation {
        Operation::Put { key, value, content_type, ttl } => {
            item_growth(store, key, value.len(), content_type.as_deref(), *ttl)
        }
        Operation::Add { key, ttl, .. } => {
            item_growth(store, key, counter_len(store, key), None, update_ttl(*ttl))
        }
        Operation::Delete { .. } | Operation::DeletePrefix { .. } | Operation::Get { .. } => 0,
    }
}

/// The time to live with which an add or an append takes the most memory at any format level.
fn update_ttl(ttl: Ttl) -> Ttl {
    if ttl == Ttl::Unset { Ttl::Keep } else { ttl }
}

fn item_growth(store: &Store, key: &str, value_len: usize, content_type: Option<&str>, ttl: Ttl) -> u64 {
    let before = store.get(key).map_or(0, |item| item.written_bytes(key));
    new_memory_bytes(store, key, value_len, content_type, ttl).saturating_sub(before)
}

/// The memory of a key after a write.
fn new_memory_bytes(store: &Store, key: &str, value_len: usize, content_type: Option<&str>, ttl: Ttl) -> u64 {
    let keeps_ttl = ttl == Ttl::Keep && store.get(key).is_some_and(|item| item.expires_at.is_some());
    memory_bytes(key, value_len, content_type, keeps_ttl || ttl.ms().is_some())
}

/// The size of a key with this value and content type. Never 0.
fn put_bytes(key: &str, value: &[u8], content_type: Option<&str>) -> usize {
    key.len() + value.len() + content_type.map_or(0, str::len)
}

/// The current size of a key. 0 when it is absent.
fn present_bytes(store: &Store, key: &str) -> usize {
    store.get(key).map_or(0, |item| put_bytes(key, &item.value, item.content_type.as_deref()))
}

/// Whether the keys that the operations change are larger in total afterwards. Prefixes count as deleted first.
fn branch_grows(store: &Store, operations: &[Operation]) -> bool {
    let mut after: BTreeMap<&str, usize> =
        store.keys_below_deleted_prefixes(operations).map(|key| (key, 0)).collect();
    for operation in operations {
        let key = operation.name();
        let old_bytes = match after.get(key) {
            Some(bytes) => *bytes,
            None => present_bytes(store, key),
        };
        let new_bytes = match operation {
            Operation::Put { value, content_type, .. } => put_bytes(key, value, content_type.as_deref()),
            Operation::Add { .. } if old_bytes == 0 => key.len() + NUMBER_BYTES,
            Operation::Delete { .. } => 0,
            Operation::DeletePrefix { .. } => continue,
            Operation::Add { .. } | Operation::Get { .. } => old_bytes,
        };
        after.insert(key, new_bytes);
    }

    let before: usize = after.keys().map(|key| present_bytes(store, key)).sum();
    after.values().sum::<usize>() > before
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::time::LogicalTime;
    use crate::node::kv::command::Condition;
    use crate::node::kv::payload::Payload;
    use crate::node::kv::session::WriteId;
    use crate::node::raft::types::{Incarnation, Index, NodeId};

    fn put(key: &str, value: &str) -> Operation {
        Operation::Put { key: key.into(), value: value.into(), content_type: None, ttl: Ttl::Unset }
    }

    fn delete(key: &str) -> Operation {
        Operation::Delete { key: key.into() }
    }

    fn add(key: &str) -> Operation {
        Operation::Add { key: key.into(), by: 1, ttl: Ttl::Unset }
    }

    fn single(operation: Operation) -> Command {
        let condition = Condition::default();
        match operation {
            Operation::Put { key, value, content_type, ttl } => {
                Command::Put { key, value: value.into(), content_type, condition, ttl }
            }
            Operation::Add { key, by, ttl } => Command::Add { key, by, condition, ttl },
            Operation::Delete { key } => Command::Delete { key, condition },
            Operation::DeletePrefix { prefix } => Command::DeletePrefix { prefix },
            Operation::Get { .. } => panic!("a get exists only in transactions"),
        }
    }

    fn append(key: &str, value: &str) -> Command {
        Command::Append {
            key: key.into(),
            value: value.into(),
            content_type: None,
            condition: Condition::default(),
            ttl: Ttl::Unset,
            bytes_max: 100,
        }
    }

    fn transaction(then: Vec<Operation>, otherwise: Option<Vec<Operation>>) -> Command {
        Command::Transaction(Transaction { conditions: Vec::new(), then, otherwise })
    }

    /// A full disk accepts writes that shrink the data or keep its size.
    #[test]
    fn only_writes_that_add_bytes_grow() {
        let mut store = Store::default();
        for (seq, key, value) in [(1, "five", "12345"), (2, "n", "9")] {
            let id = WriteId { origin: NodeId(1), incarnation: Incarnation(1), seq };
            let write = single(put(key, value)).into();
            store.apply(Index(seq), Payload { id, time: LogicalTime(seq), write });
        }

        let get = Operation::Get { key: "five".into() };
        for command in [
            single(put("new", "")),
            single(put("five", "123456")),
            single(add("new")),
            append("five", "6"),
            append("new", ""),
            transaction(vec![put("five", "123456")], None),
            transaction(vec![put("five", ""), put("long name", "")], None),
            transaction(vec![delete("five"), put("five", "123456")], None),
            transaction(vec![add("new")], None),
            transaction(vec![Operation::DeletePrefix { prefix: "n".into() }, put("new", "1")], None),
            transaction(vec![delete("five")], Some(vec![put("new", "1")])),
        ] {
            assert!(command_grows(&store, &command), "{command:?}");
        }

        for command in [
            single(put("five", "54321")),
            single(add("n")),
            append("five", ""),
            single(delete("five")),
            single(delete("absent")),
            Command::DeletePrefix { prefix: "f".into() },
            Command::Expire { keys: vec![("five".into(), Index(1))], due_by: None },
            Command::Tick,
            transaction(vec![], None),
            transaction(vec![Operation::DeletePrefix { prefix: "f".into() }, put("new", "123456")], None),
            transaction(vec![get, add("n"), delete("absent")], None),
            transaction(vec![put("five", "1234567"), put("five", "")], None),
            transaction(vec![delete("five"), put("new", "123456")], None),
            transaction(vec![put("new", "1"), delete("new")], Some(vec![put("five", "")])),
        ] {
            assert!(!command_grows(&store, &command), "{command:?}");
        }
    }
}
