//! The model's rules for renewals and lines. It looks at every waiter after every entry, and has no indexes.

use keva::common::limits::LEASE_HORIZON_MS;
use keva::node::kv::attribution::Attribution;
use keva::node::kv::command::{Acquisition, Command, Condition, Matcher, Renewal, RenewalTarget, Write};
use keva::node::kv::outcome::{Applied, Refusal, WaitEnd};
use keva::node::kv::session::WriteId;
use keva::node::kv::store::Store;
use keva::node::raft::types::{Incarnation, Index, NodeId};

use super::{Keys, Model, refused};
use support::commands::acquire;

/// An acquisition with its sender and its idempotency key.
#[derive(Clone)]
pub(super) struct Attempt {
    pub(super) owner: WriteId,
    pub(super) name: Option<String>,
    pub(super) acquisition: Acquisition,
}

#[derive(Clone)]
pub(super) struct Waiter {
    joined: u64,
    /// The logical time at which it joined.
    since: u64,
    attribution: Option<Attribution>,
    pub(super) attempt: Attempt,
}

/// A grant that can still be undone.
pub(super) struct Grant {
    revision: u64,
    attempt: Attempt,
}

/// What all attempts of a write have in common.
pub(super) fn without_wait(command: &Command) -> Command {
    let Command::Acquire(acquisition) = command else { return command.clone() };
    let acquisition = Acquisition { wait_ms: None, ..(**acquisition).clone() };
    if acquisition.slots.is_some() {
        return acquire(acquisition);
    }
    let Acquisition { key, value, content_type, ttl_ms, .. } = acquisition;
    let condition = Condition { if_match: None, if_none_match: Some(Matcher::Any) };
    Command::Put { key, value: value.into(), content_type, condition, ttl: ttl_ms.into() }
}

/// Whether the line has slots, and its prefix or key.
fn line_of(acquisition: &Acquisition) -> (bool, &str) {
    match acquisition.slots {
        Some(_) => (true, acquisition.key.trim_end_matches(|last: char| last != '/')),
        None => (false, &acquisition.key),
    }
}

impl Model {
    pub(super) fn renew(&self, keys: &mut Keys, revision: u64, renewal: &Renewal) -> Applied {
        let (names, outcome) = match &renewal.target {
            RenewalTarget::Key { key: name, condition } => {
                let Some(key) = keys.get(name) else { return Applied::ConditionFailed { current: None } };
                let current = Some(Index(key.revision));
                if !condition.holds(current) {
                    return Applied::ConditionFailed { current };
                }
                if key.end.is_none() {
                    return refused();
                }
                (vec![name.clone()], Applied::Renewed(Index(key.revision)))
            }
            RenewalTarget::Prefix { prefix } => {
                let renewed = keys.iter().filter(|(name, key)| name.starts_with(prefix) && key.end.is_some());
                let names: Vec<String> = renewed.map(|(name, _)| name.clone()).collect();
                let outcome = Applied::RenewedPrefix(names.len() as u64);
                (names, outcome)
            }
            RenewalTarget::Value { key: name, value, requirements } => {
                let current = keys.get(name).map(|key| Index(key.revision));
                if let Some(at) = requirements.iter().position(|requirement| !self.holds(name, requirement)) {
                    return Applied::RequirementFailed { position: at as u32, current };
                }
                let is_same = keys.get(name).is_some_and(|key| {
                    key.value == *value
                        && key.content_type.is_none()
                        && key.end.is_some() == renewal.ttl_ms.is_some()
                });
                if !is_same {
                    self.set(keys, revision, name, value.clone(), None, renewal.ttl_ms.into());
                    return Applied::Written;
                }
                (vec![name.clone()], Applied::Renewed(Index(keys[name].revision)))
            }
        };

        let Some(ttl_ms) = renewal.ttl_ms else { return outcome };
        for name in names {
            let key = keys.get_mut(&name).expect("it was just found");
            key.end = Some(self.time + ttl_ms + LEASE_HORIZON_MS);
            key.lease = Some((ttl_ms, revision));
        }
        outcome
    }

    fn line(&self, acquisition: &Acquisition) -> Vec<Waiter> {
        let is_queued = |waiter: &&Waiter| line_of(&waiter.attempt.acquisition) == line_of(acquisition);
        self.waiters.iter().filter(is_queued).cloned().collect()
    }

    fn may_take(&self, revision: u64, acquisition: &Acquisition) -> bool {
        if let Some(key) = self.keys.get(&acquisition.key) {
            return !acquisition.if_absent && key.revision < revision;
        }
        let (_, prefix) = line_of(acquisition);
        let holders = self.keys.keys().filter(|key| key.starts_with(prefix)).count();
        acquisition.slots.is_none_or(|slots| holders < slots as usize)
    }

    fn failure(&self, acquisition: &Acquisition) -> Applied {
        match self.keys.get(&acquisition.key) {
            Some(key) => Applied::ConditionFailed { current: Some(Index(key.revision)) },
            None => Applied::NoFreeSlot,
        }
    }

    fn take(&mut self, revision: u64, attempt: Attempt) {
        let Acquisition { key, value, content_type, ttl_ms, wait_ms, .. } = attempt.acquisition.clone();
        if wait_ms.is_some() && !self.keys.contains_key(&key) {
            self.grants.push(Grant { revision, attempt });
        }
        let mut written = Keys::new();
        self.set(&mut written, revision, &key, value, content_type, ttl_ms.into());
        self.change(revision, &key, written.remove(&key));
    }

    /// The waiter's write has this outcome.
    fn end_wait(&mut self, revision: u64, attempt: &Attempt, outcome: Applied) {
        self.waiters.retain(|waiter| waiter.attempt.owner != attempt.owner);
        let command = acquire(attempt.acquisition.clone());
        self.remember(revision, attempt.name.as_deref(), &command, outcome.clone());
        self.ended_waits.push((attempt.owner, WaitEnd::Applied(outcome)));
    }

    pub(super) fn acquire(&mut self, revision: u64, attempt: Attempt) -> Applied {
        let acquisition = &attempt.acquisition;
        if self.line(acquisition).iter().any(|waiter| waiter.attempt.acquisition.slots != acquisition.slots) {
            return refused();
        }
        if self.may_take(revision, acquisition) {
            self.take(revision, attempt);
            return Applied::Written;
        }
        if acquisition.wait_ms.is_none() {
            return self.failure(acquisition);
        }
        let attribution = self.attribution.clone();
        self.waiters.push(Waiter { joined: revision, since: self.time, attribution, attempt });
        Applied::Waiting
    }

    /// `None`: the write is to be executed.
    pub(super) fn take_over(&mut self, id: WriteId, write: &Write) -> Option<Applied> {
        let position = self.waiters.iter().position(|waiter| waiter.attempt.name == write.idempotency_key)?;
        let earlier = self.waiters[position].attempt.clone();
        if without_wait(&acquire(earlier.acquisition)) != without_wait(&write.command) {
            return Some(Applied::KeyReused);
        }

        self.ended_waits.push((earlier.owner, WaitEnd::Applied(Applied::Refused(Refusal::TakenOver))));
        if write.command.wait_ms().is_none() {
            self.waiters.remove(position);
            return None;
        }
        self.waiters[position].attempt.owner = id;
        Some(Applied::Waiting)
    }

    pub(super) fn confirm_grant(&mut self, name: &str) {
        if let Some(position) =
            self.grants.iter().rposition(|grant| grant.attempt.name.as_deref() == Some(name))
        {
            self.grants.remove(position);
        }
    }

    pub(super) fn leave(&mut self, revision: u64, owner: WriteId, is_client_gone: bool) {
        let position = self.waiters.iter().position(|waiter| waiter.attempt.owner == owner);
        match (position, is_client_gone) {
            (Some(position), true) => {
                self.waiters.remove(position);
            }
            (Some(position), false) => {
                let attempt = self.waiters[position].attempt.clone();
                let outcome = self.failure(&attempt.acquisition);
                self.end_wait(revision, &attempt, outcome);
            }
            (None, true) => self.undo_grant(revision, owner),
            (None, false) => {}
        }
    }

    fn undo_grant(&mut self, entry: u64, owner: WriteId) {
        let Some(position) = self.grants.iter().position(|grant| grant.attempt.owner == owner) else {
            return;
        };
        let Grant { revision, attempt } = self.grants.remove(position);
        let key = self.keys.get(&attempt.acquisition.key);
        if key.is_some_and(|key| key.revision == revision && key.lease.is_none()) {
            self.change(entry, &attempt.acquisition.key, None);
            self.names.retain(|name, record| attempt.name.as_ref() != Some(name) || record.2 != revision);
        }
    }

    pub(super) fn drop_waiters(&mut self, origin: NodeId, incarnation: Incarnation) {
        let is_dropped = |waiter: &mut Waiter| {
            waiter.attempt.owner.origin == origin && waiter.attempt.owner.incarnation == incarnation
        };
        let mut owners: Vec<WriteId> =
            self.waiters.extract_if(.., is_dropped).map(|waiter| waiter.attempt.owner).collect();
        owners.sort_by_key(|owner| owner.seq);
        self.ended_waits.extend(owners.into_iter().map(|owner| (owner, WaitEnd::Dropped)));
    }

    /// Grants line by line, in the order of their first waiters.
    pub(super) fn advance_queues(&mut self, revision: u64) {
        let mut rest = self.waiters.clone();
        while let Some(first) = rest.first() {
            let line = self.line(&first.attempt.acquisition);
            rest.retain(|waiter| line.iter().all(|other| other.joined != waiter.joined));
            for Waiter { since, attribution, attempt, .. } in line {
                if self.may_take(revision, &attempt.acquisition) {
                    let waited_s = (self.time - since) / 1000;
                    self.attribution =
                        attribution.map(|joined| Attribution { time_s: joined.time_s + waited_s, ..joined });
                    self.end_wait(revision, &attempt, Applied::Written);
                    self.take(revision, attempt);
                }
            }
        }
    }

    /// A key that is in the way of one of the waiters.
    pub(super) fn holder(&self, pick: usize) -> Option<String> {
        let waiter = self.waiters.iter().cycle().nth(pick)?;
        let (_, name) = line_of(&waiter.attempt.acquisition);
        self.keys.keys().find(|key| key.starts_with(name)).cloned()
    }

    pub(super) fn check_lines(&self, store: &Store) {
        assert_eq!(store.ended_waits(), self.ended_waits);
        assert_eq!(store.queues().waiter_count(), self.waiters.len());
        for (position, Waiter { joined, attempt, .. }) in self.waiters.iter().enumerate() {
            let Acquisition { key, value, .. } = &attempt.acquisition;
            let is_ahead =
                |other: &&Waiter| line_of(&other.attempt.acquisition) == line_of(&attempt.acquisition);
            let place = 1 + self.waiters[..position].iter().filter(is_ahead).count();
            let listed = store.waiters(key).into_iter().find(|listed| listed.joined.0 == *joined);
            let listed = listed.expect("every waiter is listed for its key");
            assert_eq!(
                (listed.place, listed.owner, &*listed.value),
                (place, attempt.owner, value.as_slice())
            );
        }
    }
}
