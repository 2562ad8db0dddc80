//! A second, much simpler state machine. It computes the result of every committed entry, and the state at every revision.
//!
//! It shares only the command types with the product. It keeps all history, so that every response, listing and watch
//! can be compared with the state at its revision.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use keva::common::limits::IDEMPOTENCY_MS_MIN;
use keva::node::kv::attribution::Attribution;
use keva::node::kv::command::{Command, Condition, Matcher, Requirement, Ttl, Write};
use keva::node::kv::session::WriteId;
use keva::node::kv::token_limits::Setting;
use keva::node::kv::tokens::TokenChange;
use serde_json::Value;

use super::dropped_outcomes::DroppedOutcomes;
use super::queues::{Lines, fingerprint};
use super::versions::Versions;
use crate::runner::marks::Mark;

/// What an entry did.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Decision {
    /// No command.
    NoOp,
    /// A leader's own command.
    Internal,
    /// A duplicate, or a command that a newer one has overtaken.
    Skipped,
    Written,
    Counted(i64),
    Deleted(u64),
    /// Whether the conditions held, and the results as the API writes them.
    Transaction(bool, Vec<Value>),
    /// The condition failed; the key had this revision.
    Failed(Option<u64>),
    /// The first condition that did not hold.
    RequirementFailed(usize),
    /// Refused with this error code of the API.
    Refused(&'static str),
    /// The index of the entry that ran the same command with the same idempotency key.
    Repeated(u64),
    KeyReused,
    Renewed,
    /// The request has a place in a line.
    Waiting,
}

/// What is in a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Content {
    pub(crate) value: Rc<[u8]>,
    /// As the writer gave it.
    pub(crate) content_type: Option<Rc<str>>,
    pub(crate) revision: u64,
    pub(crate) ttl_ms: Option<u64>,
    /// In logical time.
    pub(crate) ends_at: Option<u64>,
    /// If this write has kept the TTL: the earlier content whose write has set it.
    pub(crate) ttl_origin: Option<Rc<Content>>,
    /// The entry that has last renewed it. `ends_at` is then the horizon.
    pub(crate) lease: Option<u64>,
    /// It is the value of a waiter, not of the entry's own command.
    pub(crate) is_granted: bool,
    pub(crate) attribution: Option<Rc<Attribution>>,
}

impl Content {
    /// Whether writing this over `old` changes nothing.
    pub(super) fn repeats(&self, old: &Content) -> bool {
        let are_permanent = self.ttl_ms.is_none() && old.ttl_ms.is_none();
        are_permanent && self.value == old.value && self.content_type == old.content_type
    }
}

/// How a key changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Put,
    Delete,
    Expire,
}

/// What a watcher must see.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) revision: u64,
    pub(crate) key: Rc<str>,
    pub(crate) kind: Kind,
    pub(crate) value: Option<Rc<[u8]>>,
    pub(crate) attribution: Option<Rc<Attribution>>,
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let len = self.value.as_ref().map(|value| value.len());
        write!(f, "{:?} of {} at {} to {len:?} bytes", self.kind, self.key, self.revision)
    }
}

pub(super) type Staged = BTreeMap<String, (Option<Content>, Kind)>;

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Model {
    /// All versions of every key, each with its revision.
    keys: BTreeMap<Rc<str>, Vec<(u64, Option<Content>)>>,
    /// All changes, in order.
    pub(crate) changes: Vec<Change>,
    /// The newest logical time of an entry.
    pub(crate) time: u64,
    /// The logical time at which each token ends, if it has an end.
    pub(crate) token_ends: BTreeMap<String, u64>,
    /// The keys that have a TTL, with that TTL in milliseconds.
    expiring: BTreeMap<Rc<str>, u64>,
    /// By idempotency key: the command's fingerprint, the index of its outcome, and the time of that entry.
    pub(super) remembered: BTreeMap<String, (Command, u64, u64)>,
    pub(crate) dropped: DroppedOutcomes,
    pub(crate) lines: Lines,
    pub(crate) versions: Versions,
    /// That of the entry that is being applied.
    pub(super) attribution: Option<Rc<Attribution>>,
    /// Every expiry, by revision and key. A watcher sees none if the same entry hands the key over.
    pub(crate) expiries: BTreeSet<(u64, String)>,
    /// What each logged renewal has made of a key, by revision and key. A waiter that takes the same slot again can
    /// overwrite that in the same entry.
    pub(super) renewed: BTreeMap<(u64, String), Content>,
    /// The rare things that the last entry did.
    pub(crate) marks: Vec<Mark>,
    /// The contents that the last entry has expired.
    pub(crate) expired: Vec<Content>,
    /// How many keys were due to expire, but were written or deleted first.
    pub(crate) overtaken: u64,
}

impl Model {
    /// The key's content when entry `revision` was the last one.
    pub(crate) fn at(&self, key: &str, revision: u64) -> Option<&Content> {
        let versions = self.keys.get(key)?;
        let count = versions.partition_point(|(since, _)| *since <= revision);
        versions[..count].last()?.1.as_ref()
    }

    /// What entry `written` has put into the key, if all later writes up to `revision` have only repeated it.
    pub(crate) fn held_since(&self, key: &str, written: u64, revision: u64) -> Option<&Content> {
        let current = self.at(key, revision)?;
        if current.revision == written {
            return Some(current);
        }

        let first = self.at(key, written).filter(|first| first.revision == written && written < revision)?;
        let mut later = self.versions_from(key, written).iter().take_while(|(since, _)| *since <= revision);
        let is_held =
            later.all(|(_, content)| content.as_ref().is_some_and(|content| content.repeats(first)));
        if is_held && self.versions.level >= 4 { Some(first) } else { None }
    }

    /// The content of all keys with a prefix at a revision, in order.
    pub(crate) fn range<'a>(
        &'a self,
        prefix: &'a str,
        revision: u64,
    ) -> impl Iterator<Item = (&'a Rc<str>, &'a Content)> + 'a {
        let from = self.keys.range::<str, _>((std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded));
        from.take_while(move |(key, _)| key.starts_with(prefix))
            .filter_map(move |(key, _)| Some((key, self.at(key, revision)?)))
    }

    /// The position of the first change above a revision.
    pub(crate) fn change_after(&self, revision: u64) -> usize {
        self.changes.partition_point(|change| change.revision <= revision)
    }

    /// What entry `revision` has done to a key.
    pub(crate) fn change_of(&self, key: &str, revision: u64) -> Option<&Change> {
        let from = &self.changes[self.change_after(revision.checked_sub(1)?)..];
        from.iter().take_while(|change| change.revision == revision).find(|change| *change.key == *key)
    }

    /// Any key that has a TTL of at most `ttl_ms_max`, with that TTL.
    pub(crate) fn expiring(&self, ttl_ms_max: u64) -> Option<(&Rc<str>, u64)> {
        self.expiring.iter().map(|(key, ttl_ms)| (key, *ttl_ms)).find(|(_, ttl_ms)| *ttl_ms <= ttl_ms_max)
    }

    /// The versions of a key, from the one at `revision` on.
    pub(crate) fn versions_from(&self, key: &str, revision: u64) -> &[(u64, Option<Content>)] {
        let versions = self.keys.get(key).map_or(&[][..], Vec::as_slice);
        let count = versions.partition_point(|(since, _)| *since <= revision);
        &versions[count.saturating_sub(1)..]
    }

    pub(super) fn current(&self, staged: &Staged, key: &str) -> Option<Content> {
        match staged.get(key) {
            Some((content, _)) => content.clone(),
            None => self.keys.get(key)?.last()?.1.clone(),
        }
    }

    /// Applies a write that is not skipped.
    pub(crate) fn apply(&mut self, revision: u64, id: WriteId, write: &Write) -> Decision {
        if self.time > IDEMPOTENCY_MS_MIN {
            let now = self.time;
            self.remembered.retain(|_, (_, _, time)| now - *time <= IDEMPOTENCY_MS_MIN);
        }

        self.attribution = write.attribution.clone().map(Rc::new);
        let mut staged = Staged::new();
        let decision = match self.repeat(id, write) {
            Some(decision) => decision,
            None => {
                let decision = self.execute(&mut staged, revision, id, write);
                if decision != Decision::Waiting {
                    self.remember(revision, write.idempotency_key.as_ref(), &write.command);
                    self.lines.note_decision(&write.command, &decision);
                }
                decision
            }
        };

        self.versions.begin(Some(write));
        for (key, (content, _)) in &staged {
            self.record_version(key, revision, self.current(&Staged::new(), key), content.as_ref());
        }
        self.versions.begin(None);
        self.grant(&mut staged, revision);
        self.commit(revision, staged);
        self.lines.record(revision);
        self.versions.finish(revision, self.time, &mut self.marks);
        decision
    }

    /// Passes a change on to the versions, if it has an attribution. A renewal is no change.
    pub(super) fn record_version(
        &mut self,
        key: &str,
        revision: u64,
        old: Option<Content>,
        new: Option<&Content>,
    ) {
        let attribution = match new {
            Some(new) => new.attribution.as_ref().filter(|_| new.revision == revision),
            None => self.attribution.as_ref().filter(|_| old.is_some()),
        };
        if let Some(attribution) = attribution {
            let write = (revision, self.time, &*attribution.writer);
            self.versions.record(&key.into(), write, (old.as_ref(), new), &mut self.marks);
        } else if old.is_some() && new.is_none_or(|new| new.revision == revision) {
            self.versions.take_repeat(key);
        }
    }

    /// The decision about a write whose idempotency key is known. `None`: the write must be executed.
    fn repeat(&mut self, id: WriteId, write: &Write) -> Option<Decision> {
        let key = write.idempotency_key.as_ref()?;
        let Some((command, first, _)) = self.remembered.get(key) else { return self.take_over(id, write) };
        if *command != fingerprint(&write.command) {
            return Some(Decision::KeyReused);
        }
        self.lines.on_fetched(key);
        Some(Decision::Repeated(*first))
    }

    pub(super) fn remember(&mut self, revision: u64, idempotency_key: Option<&String>, command: &Command) {
        if let Some(key) = idempotency_key {
            self.remembered.insert(key.clone(), (fingerprint(command), revision, self.time));
            self.evict_outcome(revision);
        }
    }

    fn execute(&mut self, staged: &mut Staged, revision: u64, id: WriteId, write: &Write) -> Decision {
        let command = &write.command;
        let current = command.key().and_then(|key| self.current(staged, key));
        if let Some(condition) = condition_of(command)
            && !holds(condition, current.as_ref().map(|content| content.revision))
        {
            return Decision::Failed(current.map(|content| content.revision));
        }
        match command {
            Command::Put { key, value, content_type, ttl, .. } => {
                let content_type = content_type.as_deref().map(Rc::from);
                self.put(staged, revision, key, value[..].into(), content_type, *ttl);
                Decision::Written
            }
            Command::Delete { key, .. } => {
                staged.insert(key.clone(), (None, Kind::Delete));
                Decision::Written
            }
            Command::Forget { key, .. } => {
                self.versions.forget(&key.as_str().into(), revision, &mut self.marks);
                staged.insert(key.clone(), (None, Kind::Delete));
                Decision::Written
            }
            Command::Append { key, value, content_type, ttl, bytes_max, .. } => {
                let old_type = current.as_ref().and_then(|content| content.content_type.clone());
                let content_type = content_type.as_deref().map(Rc::from).or(old_type);
                let mut whole = current.map_or_else(Vec::new, |content| content.value.to_vec());
                whole.extend_from_slice(value);
                if whole.len() as u64 > *bytes_max {
                    return Decision::Refused("value-too-large");
                }
                self.put(staged, revision, key, whole.into(), content_type, self.update_ttl(*ttl));
                Decision::Written
            }
            Command::Add { key, by, ttl, .. } => match self.add(staged, revision, key, *by, *ttl) {
                Ok(sum) => Decision::Counted(sum),
                Err(code) => Decision::Refused(code),
            },
            Command::DeletePrefix { prefix } => Decision::Deleted(self.delete_prefix(staged, prefix)),
            Command::ForgetPrefix { prefix } => {
                for key in self.keys.keys().filter(|key| key.starts_with(prefix.as_str())) {
                    self.versions.forget(key, revision, &mut self.marks);
                }
                Decision::Deleted(self.delete_prefix(staged, prefix))
            }
            Command::KeepVersions { .. } => {
                self.versions.configure(command, &mut self.marks);
                Decision::Written
            }
            Command::LimitVersions(_) => {
                self.versions.configure(command, &mut self.marks);
                Decision::Internal
            }
            Command::Transaction(transaction) => match self.transact(staged, revision, transaction) {
                Ok(decision) => decision,
                Err(decision) => {
                    staged.clear();
                    decision
                }
            },
            Command::Expire { keys, due_by } => {
                for (key, named) in keys {
                    self.expire_if_due(staged, revision, key, (named.0, due_by.map(|time| time.0)));
                }
                Decision::Internal
            }
            Command::ExpireOutcomes { outcomes } => {
                for (key, first) in outcomes {
                    self.drop_outcome(revision, key, first.0, Mark::OutcomeExpired);
                }
                Decision::Internal
            }
            Command::Tick => Decision::Internal,
            Command::Token(change) if let TokenChange::PutWithLimits { token, limits, .. } = &**change => {
                if let Setting::Set(ttl_ms) = limits.ttl_ms {
                    self.token_ends.insert(token.name.clone(), self.time + ttl_ms);
                }
                Decision::Written
            }
            // The script checks what tokens do.
            Command::Token(_) | Command::Upgrade | Command::Reject(_) => Decision::Written,
            Command::Renew(renewal) => self.renew(staged, revision, renewal),
            Command::ExpireLeases { keys } => self.expire_leases(staged, revision, keys),
            Command::Acquire(request) => {
                self.acquire(staged, revision, id, request, write.idempotency_key.clone())
            }
            Command::Leave { seq, is_client_gone } => {
                self.leave(staged, revision, WriteId { seq: *seq, ..id }, *is_client_gone)
            }
            Command::DropWaiters { origin, incarnation } => self.drop_waiters(*origin, *incarnation),
        }
    }

    /// Returns the number of keys that it has deleted.
    pub(super) fn delete_prefix(&self, staged: &mut Staged, prefix: &str) -> u64 {
        let mut keys: BTreeSet<String> =
            self.range(prefix, u64::MAX).map(|(key, _)| key.to_string()).collect();
        keys.extend(staged.keys().filter(|key| key.starts_with(prefix)).cloned());
        keys.retain(|key| self.current(staged, key).is_some());
        staged.extend(keys.iter().map(|key| (key.clone(), (None, Kind::Delete))));
        keys.len() as u64
    }

    /// The leader has seen the key expire at the revision `named`, and all keys up to the time `due_by`.
    fn expire_if_due(
        &mut self,
        staged: &mut Staged,
        revision: u64,
        key: &str,
        (named, due_by): (u64, Option<u64>),
    ) {
        let current =
            self.current(staged, key).and_then(|content| Some((content.revision, content.ends_at?)));
        match current {
            Some((written, end)) if end <= self.time && written == named => {
                self.expire(staged, revision, key);
            }
            Some((_, end)) if end <= self.time && Some(end) <= due_by => {
                self.marks.push(Mark::KeptTtlExpired);
                self.expire(staged, revision, key);
            }
            _ => self.overtaken += 1,
        }
    }

    /// The TTL of an add or an append.
    fn update_ttl(&self, ttl: Ttl) -> Ttl {
        if ttl == Ttl::Unset && self.versions.level >= 5 { Ttl::Keep } else { ttl }
    }

    pub(super) fn expire(&mut self, staged: &mut Staged, revision: u64, key: &str) {
        self.expired.extend(self.current(staged, key));
        self.expiries.insert((revision, key.to_owned()));
        staged.insert(key.to_owned(), (None, Kind::Expire));
    }

    pub(super) fn put(
        &self,
        staged: &mut Staged,
        revision: u64,
        key: &str,
        value: Rc<[u8]>,
        content_type: Option<Rc<str>>,
        ttl: Ttl,
    ) {
        let ttl_ms = ttl.ms();
        let ends_at = ttl_ms.map(|ttl_ms| self.time + ttl_ms);
        let mut content = Content {
            value,
            content_type,
            revision,
            ttl_ms,
            ends_at,
            ttl_origin: None,
            lease: None,
            is_granted: false,
            attribution: self.attribution.clone(),
        };
        if ttl == Ttl::Keep
            && let Some(old @ Content { ttl_ms: Some(_), .. }) = self.current(staged, key)
        {
            content.ttl_ms = old.ttl_ms;
            content.ends_at = old.ends_at;
            content.lease = old.lease;
            content.ttl_origin = Some(old.ttl_origin.clone().unwrap_or_else(|| Rc::new(old)));
        }
        staged.insert(key.to_owned(), (Some(content), Kind::Put));
    }

    pub(super) fn add(
        &self,
        staged: &mut Staged,
        revision: u64,
        key: &str,
        by: i64,
        ttl: Ttl,
    ) -> Result<i64, &'static str> {
        let current = self.current(staged, key);
        let content_type = current.as_ref().and_then(|content| content.content_type.clone());
        let before = match current {
            None => 0,
            Some(content) => {
                let text = std::str::from_utf8(&content.value).map_err(|_| "not-a-number")?;
                text.trim_ascii().parse::<i64>().map_err(|_| "not-a-number")?
            }
        };
        let sum = before.checked_add(by).ok_or("overflow")?;
        self.put(
            staged,
            revision,
            key,
            sum.to_string().into_bytes().into(),
            content_type,
            self.update_ttl(ttl),
        );
        Ok(sum)
    }

    /// Applies the staged changes.
    fn commit(&mut self, revision: u64, staged: Staged) {
        for (key, (content, kind)) in staged {
            let key: Rc<str> = key.into();
            let versions = self.keys.entry(Rc::clone(&key)).or_default();
            let before = versions.last().and_then(|(_, content)| content.clone());
            if before.is_none() && content.is_none() {
                continue;
            }
            match content.as_ref().and_then(|content| content.ttl_ms) {
                Some(ttl_ms) => drop(self.expiring.insert(Rc::clone(&key), ttl_ms)),
                None => drop(self.expiring.remove(&key)),
            }
            // A renewal keeps the revision, and watchers do not see it.
            if content.as_ref().is_none_or(|content| content.revision == revision) {
                let value = content.as_ref().map(|content| Rc::clone(&content.value));
                let attribution = match &content {
                    Some(content) => content.attribution.clone(),
                    None => self.attribution.clone(),
                };
                self.changes.push(Change { revision, key, kind, value, attribution });
            }
            versions.push((revision, content));
        }
    }
}

fn condition_of(command: &Command) -> Option<&Condition> {
    match command {
        Command::Put { condition, .. }
        | Command::Delete { condition, .. }
        | Command::Forget { condition, .. }
        | Command::Append { condition, .. }
        | Command::Add { condition, .. } => Some(condition),
        _ => None,
    }
}

pub(super) fn meets(requirement: &Requirement, current: Option<&Content>) -> bool {
    match requirement {
        Requirement::Absent => current.is_none(),
        Requirement::Exists => current.is_some(),
        Requirement::Revision(wanted) => current.is_some_and(|content| content.revision == wanted.0),
        Requirement::Value(wanted) => current.is_some_and(|content| *content.value == **wanted),
        Requirement::PrefixUnchanged { .. } => unreachable!("it is not for one key"),
    }
}

pub(super) fn holds(condition: &Condition, current: Option<u64>) -> bool {
    let matches = |matcher: &Matcher| match (matcher, current) {
        (_, None) => false,
        (Matcher::Any, Some(_)) => true,
        (Matcher::Revisions(list), Some(current)) => list.iter().any(|revision| revision.0 == current),
    };
    condition.if_match.as_ref().is_none_or(matches) && !condition.if_none_match.as_ref().is_some_and(matches)
}
