//! The part of the model that keeps waiters in line. It has one list of all waiters, and looks at each of them after
//! every command.

use std::collections::BTreeSet;
use std::rc::Rc;

use keva::node::kv::attribution::{Attribution, TIME_S_MAX};
use keva::node::kv::command::{Acquisition, Command, Condition, Matcher, Write};
use keva::node::kv::session::WriteId;
use keva::node::raft::types::{Incarnation, NodeId};

use super::model::{Decision, Kind, Model, Staged};
use super::record::value_number;
use crate::runner::marks::Mark;

/// A request in a line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Waiter {
    pub(crate) owner: WriteId,
    /// The entry that gave it its place.
    pub(crate) joined: u64,
    pub(crate) request: Rc<Acquisition>,
    idempotency_key: Option<String>,
    /// That of the entry that gave it its place, and the logical time of that entry.
    pub(crate) attribution: Option<Rc<Attribution>>,
    joined_ms: u64,
}

/// How a request has ended without a grant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum End {
    Failed,
    OtherSlots,
    TakenOver,
    Dropped,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    /// In the order of joining.
    pub(crate) waiters: Vec<Waiter>,
    /// The waiters after each entry that has changed them.
    history: Vec<(u64, Vec<Waiter>)>,
    /// The grants that a leave can still take back, with their revisions.
    grants: Vec<(Waiter, u64)>,
    /// By tag.
    pub(crate) ends: BTreeSet<(u64, End)>,
    /// The tag and the revision of each grant that was taken back.
    pub(crate) taken_back: BTreeSet<(u64, u64)>,
}

/// The same request, without a wait and without slots.
pub(crate) fn as_put(request: &Acquisition) -> Command {
    let Acquisition { key, value, content_type, ttl_ms, if_absent, .. } = request.clone();
    let if_none_match = if if_absent { Some(Matcher::Any) } else { None };
    Command::Put {
        key,
        value: value.into(),
        content_type,
        condition: Condition { if_match: None, if_none_match },
        ttl: ttl_ms.into(),
    }
}

/// What must be the same when a request is repeated under its idempotency key.
pub(super) fn fingerprint(command: &Command) -> Command {
    match command {
        Command::Acquire(request) if request.slots.is_none() => as_put(request),
        Command::Acquire(request) => {
            Command::Acquire(Box::new(Acquisition { wait_ms: None, ..*request.clone() }))
        }
        _ => command.clone(),
    }
}

/// The key of a lock, or the prefix of slots.
fn line_of(request: &Acquisition) -> &str {
    match request.key.rfind('/') {
        Some(slash) if request.slots.is_some() => &request.key[..=slash],
        _ => &request.key,
    }
}

impl Waiter {
    fn tag(&self) -> u64 {
        value_number(&self.request.value).expect("holders write their tags")
    }

    /// The attribution of a grant at this logical time.
    fn attribution_at(&self, time_ms: u64) -> Option<Attribution> {
        let Attribution { writer, time_s } = self.attribution.as_deref()?.clone();
        let waited_s = (time_ms - self.joined_ms) / 1000;
        Some(Attribution { writer, time_s: TIME_S_MAX.min(time_s + waited_s) })
    }

    fn command(&self) -> Command {
        Command::Acquire(Box::new((*self.request).clone()))
    }
}

impl Lines {
    /// The waiters of a lock or of a prefix, when entry `revision` was the last one.
    pub(crate) fn at(&self, line: &str, revision: u64) -> Vec<&Waiter> {
        let count = self.history.partition_point(|(since, _)| *since <= revision);
        let Some((_, waiters)) = self.history[..count].last() else { return Vec::new() };
        waiters.iter().filter(|waiter| line_of(&waiter.request) == line).collect()
    }

    /// Keeps the waiters as they are after this entry.
    pub(super) fn record(&mut self, revision: u64) {
        let before = self.history.last().map_or(&[][..], |(_, waiters)| waiters);
        if before != self.waiters {
            self.history.push((revision, self.waiters.clone()));
        }
    }

    /// A repetition has got the stored outcome, so a client may know of the grant.
    pub(super) fn on_fetched(&mut self, idempotency_key: &str) {
        self.grants.retain(|(waiter, _)| waiter.idempotency_key.as_deref() != Some(idempotency_key));
    }

    /// Notes a request that was decided on arrival.
    pub(super) fn note_decision(&mut self, command: &Command, decision: &Decision) {
        let tag = match command {
            Command::Put { value, .. } => value_number(value),
            Command::Acquire(request) => value_number(&request.value),
            _ => None,
        };
        match (tag, decision) {
            (Some(tag), Decision::Failed(_)) => self.ends.insert((tag, End::Failed)),
            (Some(tag), Decision::Refused("other-slots")) => self.ends.insert((tag, End::OtherSlots)),
            _ => return,
        };
    }
}

impl Model {
    /// The decision about a write with the idempotency key of a waiter. `None`: the write must be executed.
    pub(super) fn take_over(&mut self, id: WriteId, write: &Write) -> Option<Decision> {
        let waiters = &mut self.lines.waiters;
        let place = waiters.iter().position(|waiter| waiter.idempotency_key == write.idempotency_key)?;
        if fingerprint(&waiters[place].command()) != fingerprint(&write.command) {
            return Some(Decision::KeyReused);
        }

        self.lines.ends.insert((waiters[place].tag(), End::TakenOver));
        if matches!(&write.command, Command::Acquire(request) if request.wait_ms.is_some()) {
            waiters[place].owner = id;
            self.marks.push(Mark::PlaceTakenOver);
            return Some(Decision::Waiting);
        }
        waiters.remove(place);
        self.marks.push(Mark::PlaceGivenUp);
        None
    }

    pub(super) fn acquire(
        &mut self,
        staged: &mut Staged,
        revision: u64,
        owner: WriteId,
        request: &Acquisition,
        idempotency_key: Option<String>,
    ) -> Decision {
        let mut others = self.lines.waiters.iter().map(|waiter| &waiter.request);
        if others.any(|other| line_of(other) == line_of(request) && other.slots != request.slots) {
            return Decision::Refused("other-slots");
        }

        let waiter = Waiter {
            owner,
            joined: revision,
            request: Rc::new(request.clone()),
            idempotency_key,
            attribution: self.attribution.clone(),
            joined_ms: self.time,
        };
        if self.may_have(staged, revision, request) {
            self.write_grant(staged, revision, waiter);
            return Decision::Written;
        }
        if request.wait_ms.is_none() {
            return Decision::Failed(self.current(staged, &request.key).map(|content| content.revision));
        }
        self.lines.waiters.push(waiter);
        Decision::Waiting
    }

    /// Whether the condition of a request holds. One entry gives a key to one client at most.
    fn may_have(&self, staged: &Staged, revision: u64, request: &Acquisition) -> bool {
        if let Some(content) = self.current(staged, &request.key) {
            return !request.if_absent && content.revision < revision;
        }
        let Some(slots) = request.slots else { return true };

        let prefix = line_of(request);
        let old = self.range(prefix, u64::MAX).filter(|(key, _)| !staged.contains_key(&***key));
        let new = staged.iter().filter(|(key, (content, _))| key.starts_with(prefix) && content.is_some());
        old.count() + new.count() < slots as usize
    }

    fn write_grant(&mut self, staged: &mut Staged, revision: u64, waiter: Waiter) {
        let Acquisition { key, value, content_type, ttl_ms, .. } = &*waiter.request;
        // A slot that is taken again was in use before.
        let can_be_taken_back = waiter.request.wait_ms.is_some() && self.current(staged, key).is_none();
        let content_type = content_type.as_deref().map(Rc::from);
        self.put(staged, revision, key, value.as_slice().into(), content_type, (*ttl_ms).into());
        if let Some((Some(content), _)) = staged.get_mut(key) {
            content.is_granted = true;
            content.attribution = waiter.attribution_at(self.time).map(Rc::new);
        }
        if can_be_taken_back {
            self.lines.grants.push((waiter, revision));
        }
    }

    /// Gives every waiter whose condition holds its key, in the order of joining.
    pub(super) fn grant(&mut self, staged: &mut Staged, revision: u64) {
        let mut granted = 0;
        for waiter in std::mem::take(&mut self.lines.waiters) {
            if !self.may_have(staged, revision, &waiter.request) {
                self.lines.waiters.push(waiter);
                continue;
            }

            granted += 1;
            self.note_grant(staged, &waiter.request);
            self.remember(revision, waiter.idempotency_key.as_ref(), &waiter.command());
            let key = waiter.request.key.clone();
            let old = self.current(staged, &key);
            self.write_grant(staged, revision, waiter);
            self.record_version(&key, revision, old, staged[&key].0.as_ref());
        }
        if granted > 1 {
            self.marks.push(Mark::GrantedSeveral);
        }
    }

    fn note_grant(&mut self, staged: &Staged, request: &Acquisition) {
        let is_passing = self.lines.waiters.iter().any(|other| line_of(&other.request) == line_of(request));
        if request.slots.is_none() {
            self.marks.push(Mark::LockHandedOver);
        } else if self.current(staged, &request.key).is_some() {
            self.marks.push(Mark::SlotRetaken);
        } else if is_passing {
            self.marks.push(Mark::BlockedByOwnKey);
        } else {
            self.marks.push(Mark::SlotGranted);
        }
        if !self.expired.is_empty() {
            self.marks.push(Mark::HandedOverByExpiry);
        }
    }

    pub(super) fn leave(
        &mut self,
        staged: &mut Staged,
        revision: u64,
        owner: WriteId,
        is_client_gone: bool,
    ) -> Decision {
        if let Some(place) = self.lines.waiters.iter().position(|waiter| waiter.owner == owner) {
            let waiter = self.lines.waiters.remove(place);
            if is_client_gone {
                self.marks.push(Mark::WaiterGone);
            } else {
                self.remember(revision, waiter.idempotency_key.as_ref(), &waiter.command());
                self.lines.ends.insert((waiter.tag(), End::Failed));
                self.marks.push(Mark::WaitTimedOut);
            }
        } else if let Some(place) = self.lines.grants.iter().position(|(waiter, _)| waiter.owner == owner) {
            if is_client_gone {
                let (waiter, granted_at) = self.lines.grants.remove(place);
                self.take_back(staged, &waiter, granted_at);
            } else {
                self.marks.push(Mark::LeaveFoundGrant);
            }
        }
        Decision::Written
    }

    /// Deletes the key of a grant that no client has learned of.
    fn take_back(&mut self, staged: &mut Staged, waiter: &Waiter, granted_at: u64) {
        let key = &waiter.request.key;
        let content = self.current(staged, key);
        if !content.is_some_and(|content| content.revision == granted_at && content.lease.is_none()) {
            return self.marks.push(Mark::GrantKept);
        }

        staged.insert(key.clone(), (None, Kind::Delete));
        if let Some(idempotency_key) = &waiter.idempotency_key {
            self.remembered.remove(idempotency_key);
        }
        self.lines.taken_back.insert((waiter.tag(), granted_at));
        self.marks.push(Mark::GrantTakenBack);
    }

    pub(super) fn drop_waiters(&mut self, origin: NodeId, incarnation: Incarnation) -> Decision {
        let is_dropped =
            |waiter: &mut Waiter| waiter.owner.origin == origin && waiter.owner.incarnation == incarnation;
        for waiter in self.lines.waiters.extract_if(.., is_dropped) {
            self.lines.ends.insert((waiter.tag(), End::Dropped));
            self.marks.push(Mark::WaitersDropped);
        }
        Decision::Internal
    }
}
