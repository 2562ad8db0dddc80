//! Random commands against a simple model. Snapshots begin at random points, and are written while the state keeps
//! changing. Replaying the changes must give the same state.

mod checks;
mod coordination;
mod history;
mod run;
mod versions;

use std::collections::{BTreeMap, BTreeSet};

use keva::common::limits::IDEMPOTENCY_MS_MIN;
use keva::node::kv::attribution::Attribution;
use keva::node::kv::command::{Command, Operation, Requirement, Transaction, Ttl, Write};
use keva::node::kv::item::Item;
use keva::node::kv::outcome::{Applied, OperationResult, ReadResult, WaitEnd};
use keva::node::kv::session::WriteId;
use keva::node::kv::tokens::{StoredToken, TokenChange};
use keva::node::raft::types::Index;

use self::coordination::{Attempt, Grant, Waiter, without_wait};
use self::versions::Versions;

#[derive(Clone, PartialEq, Debug)]
struct Key {
    value: Vec<u8>,
    content_type: Option<String>,
    revision: u64,
    end: Option<u64>,
    /// The TTL and the index of the last renewal.
    lease: Option<(u64, u64)>,
    attribution: Option<Attribution>,
}

type Keys = BTreeMap<String, Key>;

/// The state, in its simplest form.
#[derive(Default)]
struct Model {
    keys: Keys,
    time: u64,
    tokens: BTreeMap<String, (Index, StoredToken)>,
    /// For each token: its prefixes to write, each with the revision since which it has that right.
    write_rights: BTreeMap<String, Vec<(String, Index)>>,
    /// By idempotency key: the time, the command, its revision and its outcome.
    names: BTreeMap<String, (u64, Command, u64, Applied)>,
    /// The waiters of all lines, in the order of joining.
    waiters: Vec<Waiter>,
    grants: Vec<Grant>,
    /// The waits that the last entry has ended.
    ended_waits: Vec<(WriteId, WaitEnd)>,
    /// Of the write that is being executed.
    attribution: Option<Attribution>,
    versions: Versions,
}

impl Model {
    fn apply(&mut self, revision: u64, time: u64, id: WriteId, write: &Write) -> Applied {
        self.time = self.time.max(time);
        self.ended_waits.clear();
        self.attribution = write.attribution.clone();

        let outcome = match self.retry(id, write) {
            Some(outcome) => outcome,
            None => {
                let outcome = self.execute(revision, id, write);
                if outcome != Applied::Waiting {
                    self.remember(
                        revision,
                        write.idempotency_key.as_deref(),
                        &write.command,
                        outcome.clone(),
                    );
                }
                outcome
            }
        };
        self.versions.records_expiring = false;
        self.advance_queues(revision);
        self.versions.expire(self.time);
        self.trim_versions();
        outcome
    }

    /// `None`: the write is to be executed.
    fn retry(&mut self, id: WriteId, write: &Write) -> Option<Applied> {
        let name = write.idempotency_key.as_ref()?;
        let known = self.names.get(name).filter(|(then, ..)| self.time - then <= IDEMPOTENCY_MS_MIN);
        let Some((_, command, revision, outcome)) = known.cloned() else { return self.take_over(id, write) };
        if command != without_wait(&write.command) {
            return Some(Applied::KeyReused);
        }
        self.confirm_grant(name);
        Some(Applied::Retry { revision: Index(revision), first: Box::new(outcome) })
    }

    fn remember(&mut self, revision: u64, name: Option<&str>, command: &Command, outcome: Applied) {
        if let Some(name) = name {
            self.names.insert(name.into(), (self.time, without_wait(command), revision, outcome));
        }
    }

    fn forget_stored_values(&mut self, is_forgotten: impl Fn(&str) -> bool) {
        for (.., outcome) in self.names.values_mut() {
            let Applied::Transaction(transaction) = outcome else { continue };
            for result in &mut transaction.results {
                if let OperationResult::Got { key, found } = result
                    && *found != ReadResult::Missing
                    && is_forgotten(key)
                {
                    *found = ReadResult::Forgotten;
                }
            }
        }
    }

    fn execute(&mut self, revision: u64, id: WriteId, write: &Write) -> Applied {
        let command = &write.command;
        self.versions.records_expiring =
            self.versions.level >= 6 && (write.is_recorded || deletes_in_bulk(command));
        let current = command.key().and_then(|key| self.keys.get(key)).map(|key| Index(key.revision));
        if command.condition().is_some_and(|condition| !condition.holds(current)) {
            return Applied::ConditionFailed { current };
        }
        let mut keys = self.keys.clone();
        let outcome = match command {
            Command::Put { key, value, content_type, ttl, .. } => {
                self.set(&mut keys, revision, key, value.to_vec(), content_type.clone(), *ttl);
                Applied::Written
            }
            Command::Delete { key, .. } => {
                keys.remove(key);
                Applied::Written
            }
            Command::Forget { key, .. } => {
                self.forget(revision, |name| name == key);
                return Applied::Written;
            }
            Command::ForgetPrefix { prefix } => {
                return Applied::Deleted(self.forget(revision, |name| name.starts_with(prefix)));
            }
            Command::KeepVersions { bytes } => {
                self.versions.keep_bytes = *bytes;
                self.trim_versions();
                Applied::Written
            }
            Command::LimitVersions(limits) => {
                self.versions.limits = *limits;
                self.trim_versions();
                Applied::Written
            }
            Command::Append { key, value, content_type, ttl, .. } => {
                let old = keys.get(key).cloned();
                let whole = [old.as_ref().map_or(&[][..], |old| &old.value), value].concat();
                let content_type = content_type.clone().or(old.and_then(|old| old.content_type));
                self.set(&mut keys, revision, key, whole, content_type, self.update_ttl(*ttl));
                Applied::Written
            }
            Command::Add { key, by, ttl, .. } => {
                self.add(&mut keys, revision, key, *by, *ttl).map_or_else(refused, Applied::Counted)
            }
            Command::DeletePrefix { prefix } => {
                keys.retain(|key, _| !key.starts_with(prefix));
                Applied::Deleted((self.keys.len() - keys.len()) as u64)
            }
            Command::Transaction(transaction) => self.transaction(&mut keys, revision, transaction),
            Command::Expire { keys: named, due_by } => {
                for (name, revision) in named {
                    let Some(Key { revision: current, end: Some(end), .. }) = keys.get(name) else {
                        continue;
                    };
                    let was_due = due_by.is_some_and(|due_by| *end <= due_by.0);
                    if (*current == revision.0 || was_due) && *end <= self.time {
                        keys.remove(name);
                    }
                }
                Applied::Written
            }
            Command::ExpireOutcomes { .. } => unreachable!("no strategy expires outcomes"),
            Command::Tick | Command::Upgrade | Command::Reject(_) => Applied::Written,
            Command::Renew(renewal) => self.renew(&mut keys, revision, renewal),
            Command::ExpireLeases { keys: named } => {
                keys.retain(|name, key| {
                    key.lease.is_none_or(|(_, entry)| !named.contains(&(name.clone(), Index(entry))))
                });
                Applied::Written
            }
            Command::Acquire(acquisition) => {
                let name = write.idempotency_key.clone();
                let attempt = Attempt { owner: id, name, acquisition: (**acquisition).clone() };
                return self.acquire(revision, attempt);
            }
            Command::Leave { seq, is_client_gone } => {
                self.leave(revision, WriteId { seq: *seq, ..id }, *is_client_gone);
                return Applied::Written;
            }
            Command::DropWaiters { origin, incarnation } => {
                self.drop_waiters(*origin, *incarnation);
                Applied::Written
            }
            Command::Token(change) => {
                self.change_token(Index(revision), change).map_or_else(refused, |()| Applied::Written)
            }
        };
        if !matches!(outcome, Applied::Refused(_)) {
            self.change_to(revision, keys);
        }
        outcome
    }

    /// Changes one key after the other, in their order.
    fn change_to(&mut self, revision: u64, keys: Keys) {
        let names: BTreeSet<String> = self.keys.keys().chain(keys.keys()).cloned().collect();
        for name in names {
            let new = keys.get(&name);
            if new.is_none_or(|new| new.revision == revision) {
                self.change(revision, &name, new.cloned());
            }
        }
        // A renewal is no change.
        self.keys = keys;
    }

    /// `None`: refused.
    fn change_token(&mut self, revision: Index, change: &TokenChange) -> Option<()> {
        let (new, replace) = match change {
            TokenChange::Put { token, replace } => (token.clone(), *replace),
            TokenChange::SwapRights { name, expected, new } => {
                let (_, old) = self.tokens.get(name)?;
                if (&old.read, &old.write) != (&expected.read, &expected.write) {
                    return None;
                }
                (StoredToken { read: new.read.clone(), write: new.write.clone(), ..old.clone() }, false)
            }
            TokenChange::SetRights { .. }
            | TokenChange::PutWithLimits { .. }
            | TokenChange::SetLimits { .. } => {
                unreachable!("no strategy has this change")
            }
            TokenChange::Remove { name } => {
                self.write_rights.remove(name);
                return self.tokens.remove(name).map(drop);
            }
        };
        let is_in_the_way = |(_, old): &(Index, StoredToken)| match old.name == new.name {
            true => old.sha256 != new.sha256 && !replace,
            false => old.sha256 == new.sha256,
        };
        if self.tokens.values().any(is_in_the_way) {
            return None;
        }
        self.tokens.entry(new.name.clone()).or_insert((revision, new.clone())).1 = new.clone();

        let given_at = if self.versions.level >= 5 { revision } else { self.tokens[&new.name].0 };
        let old_rights = self.write_rights.remove(&new.name).unwrap_or_default();
        let since = |prefix: &str| {
            let wider = old_rights.iter().filter(|(old, _)| prefix.starts_with(old));
            wider.map(|(_, since)| *since).fold(given_at, Index::min)
        };
        let rights = new.write.iter().map(|prefix| (prefix.clone(), since(prefix))).collect();
        self.write_rights.insert(new.name.clone(), rights);
        Some(())
    }

    /// The time to live of an add or an append.
    fn update_ttl(&self, ttl: Ttl) -> Ttl {
        if ttl == Ttl::Unset && self.versions.level >= 5 { Ttl::Keep } else { ttl }
    }

    fn set(
        &self,
        keys: &mut Keys,
        revision: u64,
        key: &str,
        value: Vec<u8>,
        content_type: Option<String>,
        ttl: Ttl,
    ) {
        let (end, lease) = match keys.get(key) {
            Some(old) if ttl == Ttl::Keep => (old.end, old.lease),
            _ => (ttl.ms().map(|ms| self.time + ms), None),
        };
        let attribution = self.attribution.clone();
        keys.insert(key.into(), Key { value, content_type, revision, end, lease, attribution });
    }

    /// `None`: refused.
    fn add(&self, keys: &mut Keys, revision: u64, key: &str, by: i64, ttl: Ttl) -> Option<i64> {
        let old = keys.get(key).cloned();
        let number = match &old {
            None => 0,
            Some(old) => String::from_utf8(old.value.clone()).ok()?.trim_ascii().parse::<i64>().ok()?,
        };
        let sum = number.checked_add(by)?;
        let content_type = old.and_then(|old| old.content_type);
        self.set(keys, revision, key, sum.to_string().into_bytes(), content_type, self.update_ttl(ttl));
        Some(sum)
    }

    fn holds(&self, key: &str, requirement: &Requirement) -> bool {
        match (requirement, self.keys.get(key)) {
            (Requirement::Absent, key) => key.is_none(),
            (Requirement::Exists, key) => key.is_some(),
            (Requirement::Revision(revision), key) => key.is_some_and(|key| key.revision == revision.0),
            (Requirement::Value(value), key) => key.is_some_and(|key| key.value == *value),
            (Requirement::PrefixUnchanged { revision, count }, _) => {
                let below: Vec<_> = self.keys.iter().filter(|(name, _)| name.starts_with(key)).collect();
                below.len() as u64 == *count && below.iter().all(|(_, key)| key.revision <= revision.0)
            }
        }
    }

    fn transaction(&self, keys: &mut Keys, revision: u64, transaction: &Transaction) -> Applied {
        use keva::node::kv::outcome::TransactionResult;
        let failed =
            transaction.conditions.iter().position(|(key, requirement)| !self.holds(key, requirement));
        let operations = match (failed, &transaction.otherwise) {
            (None, _) => &transaction.then,
            (Some(_), Some(otherwise)) => otherwise,
            (Some(at), None) => {
                let current = match &transaction.conditions[at] {
                    (_, Requirement::PrefixUnchanged { .. }) => None,
                    (name, _) => self.keys.get(name).map(|key| Index(key.revision)),
                };
                return Applied::RequirementFailed { position: at as u32, current };
            }
        };
        let mut results = Vec::new();
        for operation in operations {
            let key = operation.name().to_owned();
            results.push(match operation {
                Operation::Put { value, content_type, ttl, .. } => {
                    self.set(keys, revision, &key, value.clone(), content_type.clone(), *ttl);
                    OperationResult::Put { key }
                }
                Operation::Add { by, ttl, .. } => match self.add(keys, revision, &key, *by, *ttl) {
                    Some(value) => OperationResult::Added { key, value },
                    None => return refused(),
                },
                Operation::Delete { .. } => {
                    let existed = keys.remove(&key).is_some();
                    OperationResult::Deleted { key, existed }
                }
                Operation::DeletePrefix { .. } => {
                    let count = keys.extract_if(.., |name, _| name.starts_with(&key)).count() as u64;
                    OperationResult::DeletedPrefix { prefix: key, count }
                }
                Operation::Get { .. } => {
                    let found = match keys.get(&key) {
                        Some(found) => ReadResult::Found {
                            revision: Index(found.revision),
                            value: found.value.clone().into(),
                        },
                        None => ReadResult::Missing,
                    };
                    OperationResult::Got { key, found }
                }
            });
        }
        Applied::Transaction(TransactionResult { succeeded: failed.is_none(), results })
    }
}

fn deletes_in_bulk(command: &Command) -> bool {
    match command {
        Command::Transaction(transaction) => {
            transaction.operations().any(|operation| matches!(operation, Operation::DeletePrefix { .. }))
        }
        _ => matches!(
            command,
            Command::DeletePrefix { .. } | Command::ForgetPrefix { .. } | Command::Forget { .. }
        ),
    }
}

/// The model does not distinguish reasons for a refusal. Other tests check them.
fn refused() -> Applied {
    Applied::Refused(keva::node::kv::outcome::Refusal::ResultTooLong)
}

fn without_reason(outcome: Applied) -> Applied {
    match outcome {
        Applied::Refused(_) => refused(),
        Applied::Retry { revision, first } => {
            Applied::Retry { revision, first: Box::new(without_reason(*first)) }
        }
        other => other,
    }
}

fn key_of(item: &Item) -> Key {
    Key {
        value: item.value.to_vec(),
        content_type: item.content_type.as_deref().map(str::to_owned),
        revision: item.revision.0,
        end: item.expires_at.map(|end| end.0),
        lease: item.lease.as_ref().map(|lease| (lease.ttl_ms, lease.entry.0)),
        attribution: item.attribution.clone(),
    }
}

fn keys_of(items: impl IntoIterator<Item = (String, Item)>) -> Keys {
    items.into_iter().map(|(name, item)| (name, key_of(&item))).collect()
}
