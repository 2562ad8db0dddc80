//! Executes commands on the state.

use std::sync::Arc;

use crate::common::limits::levels::{FAIR_HISTORY_LEVEL, KEPT_TTL_LEVEL};
use crate::common::util::fair_queue::ClientId;
use crate::common::util::time::LogicalTime;
use crate::node::kv::apply::item_builder::ItemBuilder;
use crate::node::kv::apply::key_changes::OldValue;
use crate::node::kv::apply::transaction::{Overlay, Writes};
use crate::node::kv::attribution::client_of;
use crate::node::kv::command::{Command, Condition, Ttl, Write, ensure};
use crate::node::kv::idempotency::{Record, RetryId, StoredOutcome, fingerprint};
use crate::node::kv::item::Item;
use crate::node::kv::outcome::{Applied, Refusal};
use crate::node::kv::queues::Waiter;
use crate::node::kv::recent_changes::ChangeKind;
use crate::node::kv::session::WriteId;
use crate::node::kv::store::Store;
use crate::node::raft::types::Index;

impl Store {
    /// Executes the write of the entry at `index`, unless its idempotency key was used before. A large removal runs in
    /// steps: after `removals_max` keys or versions, this returns `None` and must be called again.
    pub(in crate::node::kv) fn execute(
        &mut self,
        index: Index,
        id: WriteId,
        write: Write,
        removals_max: usize,
    ) -> Option<Applied> {
        let Write { mut command, idempotency_key, attribution, is_recorded } = write;
        let retry_id = idempotency_key.map(|key| RetryId { key, fingerprint: fingerprint(&mut command) });
        if let Some(retry_id) = &retry_id
            && let Some(outcome) = self.handle_retry(id, retry_id, &command)
        {
            return Some(outcome);
        }

        self.forget_stored_values(&command, removals_max)?;
        self.attribution = attribution.map(|attribution| self.shared_writers.share(attribution));
        self.records_expiring =
            self.level >= FAIR_HISTORY_LEVEL && (is_recorded || command.is_always_recorded());
        let result = match command {
            Command::DeletePrefix { prefix } => {
                Ok(self.remove_prefix(index, &prefix, OldValue::Keep, removals_max)?)
            }
            Command::ForgetPrefix { prefix } => Ok(self.forget_prefix(index, &prefix, removals_max)?),
            Command::KeepVersions { bytes } => {
                self.versions.keep_bytes = bytes;
                Ok(self.fit_versions(index, removals_max)?)
            }
            Command::LimitVersions(limits) => {
                self.versions.set_limits(limits);
                Ok(self.fit_versions(index, removals_max)?)
            }
            Command::Acquire(acquisition) => self.acquire(Waiter {
                joined: index,
                owner: id,
                retry_id: retry_id.clone(),
                acquisition: *acquisition,
                attribution: self.attribution.clone(),
                joined_time: self.logical_time,
            }),
            _ => self.run_command(index, id, command, retry_id.is_some()),
        };
        let outcome = result.unwrap_or_else(Applied::Refused);
        if retry_id.is_some() && outcome != Applied::Waiting {
            self.remember(index, retry_id, client_of(self.attribution.as_ref()), &outcome);
        }
        Some(outcome)
    }

    /// The outcome of a write whose idempotency key is known. `None`: the write is to be executed.
    fn handle_retry(&mut self, id: WriteId, retry_id: &RetryId, command: &Command) -> Option<Applied> {
        let Some(known) = self.idempotency.get(&retry_id.key) else {
            return self.take_over(id, retry_id, command.wait_ms().is_some());
        };
        if known.fingerprint != retry_id.fingerprint {
            return Some(Applied::KeyReused);
        }

        let revision = known.revision;
        let first = known.outcome.decoded();
        self.confirm_grant(&retry_id.key);
        Some(Applied::Retry { revision, first: Box::new(first) })
    }

    /// Stores the outcome of a write for its retries, if it has an idempotency key.
    pub(in crate::node::kv) fn remember(
        &mut self,
        revision: Index,
        retry_id: Option<RetryId>,
        client: ClientId,
        outcome: &Applied,
    ) {
        let Some(RetryId { key, fingerprint }) = retry_id else { return };
        let time = self.logical_time;
        let stored = StoredOutcome::of(outcome);
        let has_written = outcome.has_written();
        let record = Record {
            key: key.into(),
            fingerprint,
            time,
            revision,
            outcome: stored,
            client,
            has_written,
            offset: 0,
        };
        let is_new = self.idempotency.push(record, outcome.has_values());
        assert!(is_new, "a key that is remembered is not executed again");
        self.idempotency.evict(time);
    }

    /// Checks a command's condition, and executes the command if it holds. `is_stored` means that the outcome
    /// will be stored under an idempotency key.
    fn run_command(
        &mut self,
        index: Index,
        id: WriteId,
        command: Command,
        is_stored: bool,
    ) -> Result<Applied, Refusal> {
        // A plain put does not need the current item, and the lookup would be its largest cost.
        let is_plain_put = match &command {
            Command::Put { condition, ttl, .. } => *condition == Condition::default() && *ttl != Ttl::Keep,
            _ => false,
        };
        let current = match command.key() {
            Some(key) if !is_plain_put => self.items.get(key),
            _ => None,
        };
        let current = current.as_ref();
        let revision = current.map(|item| item.revision);
        let holds = command.condition().is_none_or(|condition| condition.holds(revision));
        if !holds {
            return Ok(Applied::ConditionFailed { current: revision });
        }

        let builder = self.item_builder(index);
        match command {
            Command::Put { key, value, content_type, ttl, .. } => {
                let item = builder.item(value, content_type.map(Arc::from), ttl, current);
                self.put(&key, item);
            }
            Command::Delete { key, .. } => self.remove(index, &key, ChangeKind::Delete),
            Command::Forget { key, .. } => self.forget(index, &key),
            Command::Append { key, value, content_type, ttl, bytes_max, .. } => {
                let value = appended(current, &value, bytes_max)?;
                self.put(&key, builder.updated(value, content_type, ttl, current));
            }
            Command::Add { key, by, ttl, .. } => {
                let (number, item) = builder.add(&key, current, by, ttl)?;
                self.put(&key, item);
                return Ok(Applied::Counted(number));
            }
            Command::Transaction(transaction) => {
                self.scanned += transaction.expected_prefix_keys();
                let overlay = Overlay::new(&self.items, builder, is_stored);
                let (outcome, writes) = overlay.run(transaction)?;
                self.apply_writes(index, writes);
                return Ok(outcome);
            }
            Command::Expire { keys, due_by } => self.expire(index, keys, due_by),
            Command::ExpireOutcomes { outcomes } => self.expire_outcomes(outcomes),
            Command::Tick | Command::Upgrade | Command::Reject(_) => {}
            Command::Token(change) => {
                self.tokens.apply(index, self.logical_time, *change, self.level)?;
                self.scanned += self.quotas.follow(&self.tokens);
            }
            Command::Renew(renewal) => return Ok(self.renew(index, *renewal)),
            Command::ExpireLeases { keys } => self.expire_leases(index, keys),
            Command::Leave { seq, is_client_gone: true } => self.abandon(index, WriteId { seq, ..id }),
            Command::Leave { seq, is_client_gone: false } => self.time_out(index, WriteId { seq, ..id }),
            Command::DropWaiters { origin, incarnation } => self.drop_waiters(origin, incarnation),
            Command::DeletePrefix { .. }
            | Command::ForgetPrefix { .. }
            | Command::KeepVersions { .. }
            | Command::LimitVersions(_)
            | Command::Acquire(_) => unreachable!("`execute` handles these"),
        }
        Ok(Applied::Written)
    }

    /// A builder for the items that the entry at `index` writes.
    pub(in crate::node::kv) fn item_builder(&self, index: Index) -> ItemBuilder {
        let update_ttl = if self.level >= KEPT_TTL_LEVEL { Ttl::Keep } else { Ttl::Unset };
        ItemBuilder {
            revision: index,
            now: self.logical_time,
            attribution: self.attribution.clone(),
            update_ttl,
        }
    }

    /// Applies what a transaction has written.
    fn apply_writes(&mut self, index: Index, writes: Writes) {
        for (key, item) in writes {
            match item {
                Some(item) => self.put(&key, item),
                None => self.remove(index, &key, ChangeKind::Delete),
            }
        }
    }

    /// Deletes those of `keys` that have expired, and still have the revision that the leader saw or were due by
    /// `due_by`.
    fn expire(&mut self, index: Index, keys: Vec<(String, Index)>, due_by: Option<LogicalTime>) {
        for (key, revision) in keys {
            let Some(item) = self.items.get(&key) else { continue };
            let Some(end) = item.expires_at else { continue };
            let is_decided = item.revision == revision || due_by.is_some_and(|due_by| end <= due_by);
            if is_decided && end <= self.logical_time {
                self.remove(index, &key, ChangeKind::Expire);
            }
        }
    }

    /// Removes the tokens whose end has passed.
    pub(in crate::node::kv) fn remove_ended_tokens(&mut self) {
        if self.tokens.has_ended_by(self.logical_time) {
            self.tokens.remove_ended(self.logical_time);
            self.scanned += self.quotas.follow(&self.tokens);
        }
    }

    fn expire_outcomes(&mut self, outcomes: Vec<(String, Index)>) {
        for (key, revision) in outcomes {
            self.idempotency.expire(&key, revision);
        }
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
