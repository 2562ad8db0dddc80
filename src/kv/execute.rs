//! Executes commands on the state.

use std::sync::Arc;

use crate::kv::command::{Command, Condition, Write, ensure};
use crate::kv::history::{Change, ChangeKind};
use crate::kv::idempotency::{Record, StoredOutcome, decode_outcome, fingerprint};
use crate::kv::items::Item;
use crate::kv::outcome::{Applied, Refusal};
use crate::kv::store::Store;
use crate::kv::transaction::{Overlay, Writes};
use crate::kv::writer::Writer;
use crate::raft::types::Index;

impl Store {
    /// Executes the write of the entry at `index`, unless its idempotency key was used before. Returns `None`
    /// if a prefix deletion has deleted `removals_max` keys in this call; repeat the call to continue.
    pub(super) fn execute(&mut self, index: Index, write: Write, removals_max: usize) -> Option<Applied> {
        let Write { mut command, idempotency_key } = write;
        let request = idempotency_key.map(|key| (key, fingerprint(&mut command)));
        if let Some((key, fingerprint)) = &request
            && let Some(known) = self.idempotency.get(key)
        {
            return Some(repeated(known, *fingerprint));
        }

        let outcome = match command {
            Command::DeletePrefix { prefix } => self.remove_prefix(index, &prefix, removals_max)?,
            _ => {
                let is_stored = request.is_some();
                match self.run_command(index, command, is_stored) {
                    Ok(outcome) => outcome,
                    Err(refusal) => Applied::Refused(refusal),
                }
            }
        };

        if let Some((key, fingerprint)) = request {
            let time = self.logical_time;
            let stored = StoredOutcome::of(&outcome);
            let record = Record { key: key.into(), fingerprint, time, revision: index, outcome: stored };
            let is_new = self.idempotency.push(record);
            assert!(is_new, "a key that is remembered is not executed again");
            self.idempotency.evict(time);
        }
        Some(outcome)
    }

    /// `is_stored` means that the outcome will be stored under an idempotency key.
    fn run_command(&mut self, index: Index, command: Command, is_stored: bool) -> Result<Applied, Refusal> {
        // An unconditional put does not need the current item, and the lookup would be its largest cost.
        let is_unconditional_put =
            matches!(&command, Command::Put { condition, .. } if *condition == Condition::default());
        let current = match command.key() {
            Some(key) if !is_unconditional_put => self.items.get(key),
            _ => None,
        };
        let revision = current.map(|item| item.revision);
        let holds = command.condition().is_none_or(|condition| condition.holds(revision));
        if !holds {
            return Ok(Applied::ConditionFailed { current: revision });
        }

        let writer = Writer { revision: index, now: self.logical_time };
        match command {
            Command::Put { key, value, content_type, ttl_ms, .. } => {
                let item = writer.item(value, content_type.map(Arc::from), ttl_ms);
                self.put(key, item);
            }
            Command::Delete { key, .. } => self.remove(index, &key, ChangeKind::Delete),
            Command::Append { key, value, content_type, ttl_ms, bytes_max, .. } => {
                let value = appended(current, &value, bytes_max)?;
                let content_type = match content_type {
                    Some(content_type) => Some(Arc::from(content_type)),
                    None => current.and_then(|item| item.content_type.clone()),
                };
                self.put(key, writer.item(value, content_type, ttl_ms));
            }
            Command::Add { key, by, ttl_ms, .. } => {
                let (number, item) = writer.add(&key, current, by, ttl_ms)?;
                self.put(key, item);
                return Ok(Applied::Counted(number));
            }
            Command::Transaction(transaction) => {
                let overlay = Overlay::new(&self.items, writer, is_stored);
                let (outcome, writes) = overlay.run(transaction)?;
                self.apply_writes(index, writes);
                return Ok(outcome);
            }
            Command::Expire { keys } => self.expire(index, keys),
            Command::Tick => {}
            Command::Token(change) => self.tokens.apply(index, *change)?,
            Command::DeletePrefix { .. } => unreachable!("a prefix deletion is executed in steps"),
        }
        Ok(Applied::Written)
    }

    /// Applies what a transaction has written.
    fn apply_writes(&mut self, index: Index, writes: Writes) {
        for (key, item) in writes {
            match item {
                Some(item) => self.put(key, item),
                None => self.remove(index, &key, ChangeKind::Delete),
            }
        }
    }

    fn put(&mut self, key: String, item: Item) {
        let revision = item.revision;
        let shared_key = Arc::from(key.as_str());
        let kind = ChangeKind::Put(item.clone());
        let old = self.items.put(key, item);
        self.on_change(revision, shared_key, kind, old.as_ref());
    }

    /// Deleting a missing key is not recorded as a change.
    fn remove(&mut self, revision: Index, key: &str, kind: ChangeKind) {
        if let Some(old) = self.items.remove(key) {
            self.on_change(revision, key.into(), kind, Some(&old));
        }
    }

    /// Deletes up to `max` keys with the prefix. Returns `None` if there may be more.
    fn remove_prefix(&mut self, revision: Index, prefix: &str, max: usize) -> Option<Applied> {
        let removed = self.items.remove_prefix(prefix, max);
        let is_complete = removed.len() < max;
        let count = self.deleted_so_far.unwrap_or(0) + removed.len() as u64;
        for (key, old) in removed {
            self.on_change(revision, key.into(), ChangeKind::Delete, Some(&old));
        }

        if is_complete {
            self.deleted_so_far = None;
            return Some(Applied::Deleted(count));
        }
        self.deleted_so_far = Some(count);
        None
    }

    /// Deletes those of `keys` that have expired and still have the revision that the leader saw.
    fn expire(&mut self, index: Index, mut keys: Vec<(String, Index)>) {
        // Changes must be reported in key order.
        keys.sort_unstable();
        for (key, revision) in keys {
            let Some(item) = self.items.get(&key) else { continue };
            let has_expired = item.expires_at.is_some_and(|end| end <= self.logical_time);
            if item.revision == revision && has_expired {
                self.remove(index, &key, ChangeKind::Expire);
            }
        }
    }

    /// Records a change for watches, and passes the old item to the snapshot, backup and count in progress.
    fn on_change(&mut self, revision: Index, key: Arc<str>, kind: ChangeKind, old: Option<&Item>) {
        let exists = matches!(kind, ChangeKind::Put(_));
        self.views.on_change(&key, old, exists);
        self.changes.push(Change { revision, key, kind, is_last: false });
    }
}

/// The current value followed by `tail`. A missing key counts as empty.
fn appended(current: Option<&Item>, tail: &[u8], bytes_max: u64) -> Result<Vec<u8>, Refusal> {
    let head: &[u8] = match current {
        Some(item) => &item.value,
        None => &[],
    };
    let bytes = head.len() as u64 + tail.len() as u64;
    ensure(bytes <= bytes_max, Refusal::ValueTooLong { bytes, bytes_max })?;
    Ok([head, tail].concat())
}

/// The outcome of a write with an idempotency key that was used before.
fn repeated(known: &Record, fingerprint: u64) -> Applied {
    if known.fingerprint != fingerprint {
        return Applied::KeyReused;
    }
    let first = decode_outcome(&known.outcome.encoded()).expect("stored outcomes were validated");
    Applied::Repeated { revision: known.revision, first: Box::new(first) }
}
