//! The registry of all watchers and their progress.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::common::limits::{WATCH_BYTES_PER_TURN_MAX, WATCHERS_MAX, WATCHERS_PER_TURN_MAX};
use crate::common::util::fair_queue::FairQueue;
use crate::common::util::time::Millis;
use crate::node::raft::types::Index;
use crate::node::replica::io::{Consistency, RecentChanges, Store, Ticket};
use crate::node::watch::event::SharedEvents;
use crate::node::watch::finder::Finder;
use crate::node::watch::serving::WATCH_WAKE_BYTES;
use crate::node::watch::watcher::{Dump, Subscriber, Subscription, WaitFor, WaitOutcome, WatchKind, Watcher};

/// The bytes of events that one turn of the poll loop may send, however little memory the connections have left.
const TURN_BYTES_MIN: usize = 1 << 20;

/// The connections to which events and other streams are written. Calls with an unknown ticket are ignored.
pub trait Outlets {
    /// The number of bytes queued for a watcher. `None`: it accepts nothing now; [`Hub::drained`] is called
    /// when it does.
    fn unsent_bytes(&self, id: Ticket) -> Option<usize>;
    /// Queues a complete event. The bytes may be shared with other watchers.
    fn send(&mut self, now: Millis, id: Ticket, event: &Arc<[u8]>);
    /// Aborts the stream of a watcher that was too slow and has been removed.
    fn close(&mut self, id: Ticket);
    /// Ends a stream normally, after everything was sent.
    fn end(&mut self, now: Millis, id: Ticket);
    /// How many more bytes the connections may buffer within their memory limit.
    fn spare_bytes(&self) -> usize;
}

/// All watchers, by the tickets of their requests. The hub uses no sockets and is deterministic.
///
/// In each turn, call [`Hub::follow`], [`Hub::remove`], [`Hub::drained`], [`Hub::take_barrier_request`] and
/// [`Hub::finish_barrier`] as needed. After the committed entries are applied, call [`Hub::pump`] once, then
/// [`Hub::take_wait_outcomes`]. The change buffer and the store that are passed in must be at the same revision.
#[derive(Debug)]
pub struct Hub {
    pub(super) watchers: FxHashMap<Ticket, Watcher>,
    pub(super) finder: Finder,
    /// Watchers with pending work.
    pub(super) ready: FairQueue<Ticket>,
    timers: BTreeSet<(Millis, Ticket)>,
    /// Watchers that are due to be told that nothing has changed. That needs a read barrier first.
    needs_barrier: Vec<Ticket>,
    /// The read barrier in progress. There is at most one, for all watchers that were due when it started.
    barrier: Option<IdleBarrier>,
    /// The number of the first change that is not dispatched yet. Lagging watchers have their own position.
    pub(super) next: u64,
    /// The watchers that have yet to get the change `next`, if it is partly dispatched, in reverse order.
    /// They are served before any other work.
    pub(super) recipients: Vec<Ticket>,
    /// All changes up to this revision are dispatched.
    pub revision: Index,
    /// The last gap in the change buffer that was handled.
    last_gap: Index,
    pub(super) shared: SharedEvents,
    outcomes: Vec<(Ticket, WaitOutcome)>,
}

/// The context of one call of [`Hub::pump`].
pub(super) struct Turn<'a> {
    pub(super) now: Millis,
    pub(super) recent_changes: &'a RecentChanges,
    pub(super) store: &'a Store,
    pub(super) outlets: &'a mut dyn Outlets,
    /// The remaining budget of this turn, in bytes of events.
    pub(super) budget: usize,
    /// A stream's quota of this turn: a new change is sent at once only if the stream then has at most this
    /// many unsent bytes.
    pub(super) stream_quota: usize,
}

/// A read barrier that confirms that this node is up to date.
#[derive(Debug)]
struct IdleBarrier {
    started_at: Millis,
    /// The watchers that wait for this read barrier.
    ids: Vec<Ticket>,
    /// The barrier has passed, but the watchers have not been told yet.
    has_passed: bool,
}

impl Hub {
    /// A hub without watchers.
    #[must_use]
    pub fn new(recent_changes: &RecentChanges, store: &Store) -> Hub {
        Hub {
            watchers: FxHashMap::default(),
            finder: Finder::default(),
            ready: FairQueue::default(),
            timers: BTreeSet::new(),
            needs_barrier: Vec::new(),
            barrier: None,
            next: recent_changes.next_number(),
            recipients: Vec::new(),
            revision: store.applied_index(),
            last_gap: recent_changes.last_gap(),
            shared: SharedEvents::default(),
            outcomes: Vec::new(),
        }
    }

    /// The number of watchers, including long polls.
    #[must_use]
    pub fn count(&self) -> usize {
        self.watchers.len()
    }

    /// Whether another watcher can be added.
    #[must_use]
    pub(crate) fn has_capacity(&self) -> bool {
        self.count() < WATCHERS_MAX
    }

    /// Adds a watcher.
    ///
    /// A stream sends all changes after the given revision. If those are not in the change buffer, or the revision
    /// is 0, it sends a dump of all keys first. A stream with stale consistency continues even if this node
    /// may be out of date.
    ///
    /// A long poll waits for one change. An applied change after the given revision counts too. The outcome
    /// is returned by [`Hub::take_wait_outcomes`], and the watcher is removed.
    ///
    /// # Panics
    /// If the ticket is in use, the hub is full, or the revision is not applied yet.
    pub fn follow(
        &mut self,
        subscriber: Subscriber,
        now: Millis,
        id: Ticket,
        subscription: Subscription,
        recent_changes: &RecentChanges,
        store: &Store,
    ) {
        assert!(self.has_capacity(), "the caller checked the capacity");
        self.notice_gap(recent_changes, store);
        assert!(subscription.since <= Some(store.applied_index()), "a watcher starts at an applied revision");

        // `None`: the change buffer no longer has all the changes that the watcher needs.
        let number = match subscription.since {
            Some(since) if recent_changes.has_gap(since, &subscription.range) => None,
            Some(since) => recent_changes.number_after(since),
            None => Some(recent_changes.next_number()),
        };
        let is_stream = matches!(subscription.kind, WatchKind::Stream(_));
        let wants_all_keys = subscription.since == Some(Index(0));
        let can_resume = number.is_some() && !wants_all_keys;
        let needs_dump = is_stream && !can_resume;
        // For a long poll, `catch_up` detects that change 0 is no longer in the change buffer.
        let behind = if needs_dump { recent_changes.next_number() } else { number.unwrap_or(0) };
        let since = subscription.since.or(Some(store.applied_index()));

        let watcher = Watcher {
            subscription: Subscription { since, ..subscription },
            behind: Some(behind),
            dump: if needs_dump { Some(Dump::Reset) } else { None },
            subscriber,
            owes_first_id: subscriber.is_event_source && !needs_dump,
            owes_bookmark: is_stream,
            is_ready: false,
            last_sent: now,
            timer: Millis::NEVER,
        };

        self.finder.add(&watcher.subscription.range, id);
        let due_at = watcher.due_at();
        let before = self.watchers.insert(id, watcher);
        assert!(before.is_none(), "each watcher has its own ticket");
        self.set_timer(id, due_at);
        self.make_ready(id);
    }

    /// Removes a watcher, if it exists.
    pub fn remove(&mut self, id: Ticket) {
        let Some(watcher) = self.watchers.remove(&id) else { return };
        self.timers.remove(&(watcher.timer, id));
        self.finder.remove(&watcher.subscription.range, id);
    }

    /// Reports that a watcher's stream was opened, or that about half of its queue was sent.
    pub fn drained(&mut self, id: Ticket) {
        let Some(watcher) = self.watchers.get(&id) else { return };
        if watcher.has_pending_work() {
            self.make_ready(id);
        }
    }

    pub(super) fn make_ready(&mut self, id: Ticket) {
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        if !watcher.is_ready {
            watcher.is_ready = true;
            self.ready.push(watcher.subscriber.client, id);
        }
    }

    fn set_timer(&mut self, id: Ticket, at: Millis) {
        let watcher = self.watchers.get_mut(&id).expect("the watcher exists");
        self.timers.remove(&(watcher.timer, id));
        watcher.timer = at;
        self.timers.insert((at, id));
    }

    /// Dispatches changes and handles due timers, within the budget of one turn.
    pub fn pump(
        &mut self,
        now: Millis,
        recent_changes: &RecentChanges,
        store: &Store,
        outlets: &mut dyn Outlets,
    ) {
        self.notice_gap(recent_changes, store);
        let budget = outlets.spare_bytes().clamp(TURN_BYTES_MIN, WATCH_BYTES_PER_TURN_MAX);
        let stream_quota = (budget / 2 / self.watchers.len().max(1)).max(WATCH_WAKE_BYTES);
        let mut turn = Turn { now, recent_changes, store, outlets, budget, stream_quota };
        self.dispatch_changes(&mut turn);
        // Watchers must not see the store while a removal is only partly applied, or its keys are discarded.
        if !store.is_settled() {
            return;
        }

        self.confirm_idle(&mut turn);
        self.find_due(&mut turn);
        self.serve_ready(&mut turn);

        if self.ready.is_empty() {
            self.shared.clear();
        }
    }

    /// Whether [`Hub::take_barrier_request`], [`Hub::pump`] or [`Hub::take_wait_outcomes`] has work left, so
    /// the loop must not sleep.
    #[must_use]
    pub fn has_work(&self, recent_changes: &RecentChanges) -> bool {
        let has_changes = self.next != recent_changes.next_number() && !self.watchers.is_empty();
        let has_barrier_work = match &self.barrier {
            Some(barrier) => barrier.has_passed,
            None => !self.needs_barrier.is_empty(),
        };
        has_changes || !self.ready.is_empty() || !self.outcomes.is_empty() || has_barrier_work
    }

    /// When [`Hub::pump`] must be called next, even if nothing happens.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        self.timers.first().map(|(timer, _)| *timer)
    }

    /// Returns finished long polls, limited to the budget of one turn: many may have waited for the same large value.
    /// Returns none while the store cannot be read, for example during a partly applied entry, because the responses
    /// may need it.
    pub fn take_wait_outcomes(&mut self, store: &Store) -> Vec<(Ticket, WaitOutcome)> {
        if !store.is_settled() {
            return Vec::new();
        }

        let cost_min = WATCH_BYTES_PER_TURN_MAX / WATCHERS_PER_TURN_MAX;
        let mut budget = WATCH_BYTES_PER_TURN_MAX;
        let mut count = 0;
        while budget > 0
            && let Some((_, outcome)) = self.outcomes.get(count)
        {
            let cost = outcome.bytes().max(cost_min);
            budget = budget.saturating_sub(cost);
            count += 1;
        }

        self.outcomes.drain(..count).collect()
    }

    /// Ends the long polls that wait for any write of this key.
    pub fn on_renewed(&mut self, key: &str) {
        let mut ids = Vec::new();
        self.finder.find(key, &mut ids);
        for id in ids {
            let subscription = &self.watchers[&id].subscription;
            if subscription.kind == WatchKind::Wait(WaitFor::Write) && subscription.range.contains(key) {
                self.finish(id, WaitOutcome::Renewed);
            }
        }
    }

    /// Ends all long polls because the node is stopping.
    pub fn end_waits(&mut self) {
        let waits = self.watchers.iter().filter(|(_, watcher)| !watcher.is_stream());
        let mut ids: Vec<Ticket> = waits.map(|(id, _)| *id).collect();
        ids.sort_unstable();
        for id in ids {
            self.finish(id, WaitOutcome::Unsure);
        }
    }

    pub(super) fn finish(&mut self, id: Ticket, outcome: WaitOutcome) {
        self.remove(id);
        self.outcomes.push((id, outcome));
    }

    /// Skips all changes that are in the change buffer now.
    pub(super) fn skip_to_end(&mut self, recent_changes: &RecentChanges) {
        self.next = recent_changes.next_number();
        self.recipients.clear();
    }

    /// Detects changes that are missing from the change buffer and were never sent to watchers, and restarts the watchers
    /// that may be affected. All watchers are restarted if a snapshot was installed, or if more changes were applied
    /// at once than the change buffer holds.
    fn notice_gap(&mut self, recent_changes: &RecentChanges, store: &Store) {
        let misses_all = recent_changes.floor() > self.revision;
        if misses_all {
            self.skip_to_end(recent_changes);
            self.revision = store.applied_index();
        } else {
            self.next = self.next.max(recent_changes.first_number());
        }
        if !misses_all && recent_changes.last_gap() <= self.last_gap {
            return;
        }

        let affected = self.watchers.iter().filter(|(_, watcher)| {
            misses_all || recent_changes.has_gap(self.last_gap, &watcher.subscription.range)
        });
        let mut ids: Vec<Ticket> = affected.map(|(id, _)| *id).collect();
        ids.sort_unstable();
        for id in ids {
            self.restart(id);
        }
        self.last_gap = recent_changes.last_gap();
    }

    /// Restarts a watcher that may have missed changes: a stream is sent all current keys, and a long poll reads the
    /// store again.
    pub(super) fn restart(&mut self, id: Ticket) {
        let watcher = self.watchers.get_mut(&id).expect("the watcher exists");
        match watcher.subscription.kind {
            WatchKind::Wait(_) => self.finish(id, WaitOutcome::Unknown),
            WatchKind::Stream(_) => {
                watcher.behind = None;
                watcher.dump = Some(Dump::Reset);
                self.make_ready(id);
            }
        }
    }

    /// Handles due timers: the timeout of a long poll, or the next bookmark of a stream. Both tell the client
    /// that nothing has changed, so they wait for a read barrier unless stale reads are allowed.
    fn find_due(&mut self, turn: &mut Turn<'_>) {
        while turn.budget > 0
            && let Some(&(timer, id)) = self.timers.first()
            && timer <= turn.now
        {
            turn.spend(0);
            let watcher = self.watchers.get_mut(&id).expect("a timer has a watcher");
            let due_at = watcher.due_at();
            let is_stale = watcher.subscription.consistency == Consistency::Stale;
            if due_at > turn.now {
                self.set_timer(id, due_at);
                continue;
            }

            self.timers.pop_first();
            if is_stale {
                self.notify_idle(turn.now, id);
            } else {
                self.needs_barrier.push(id);
            }
        }
    }

    /// Notifies the watchers whose read barrier has passed.
    fn confirm_idle(&mut self, turn: &mut Turn<'_>) {
        if turn.budget == 0 {
            // Some changes may not be dispatched yet.
            return;
        }

        let passed = self.barrier.take_if(|barrier| barrier.has_passed);
        let Some(barrier) = passed else { return };
        for id in barrier.ids {
            turn.spend(0);
            self.notify_idle(barrier.started_at, id);
        }
    }

    /// Tells a watcher that all changes up to the time `at` were dispatched.
    fn notify_idle(&mut self, at: Millis, id: Ticket) {
        // The watcher may have been removed in the meantime.
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        if watcher.subscription.until <= at {
            // A lagging watcher has not seen all dispatched changes.
            let has_seen = watcher.behind.is_none_or(|number| number >= self.next);
            let seen = if has_seen { Some(self.revision) } else { None };
            self.finish(id, WaitOutcome::TimeUp { seen });
            return;
        }

        watcher.last_sent = at;
        let due_at = watcher.due_at();
        if watcher.is_stream() {
            watcher.owes_bookmark = true;
            self.make_ready(id);
        }
        self.set_timer(id, due_at);
    }

    /// Whether the caller must start a read barrier at `now`, because watchers are due to be told that
    /// nothing has changed. Report its result with [`Hub::finish_barrier`]. No other barrier is requested
    /// until then.
    pub fn take_barrier_request(&mut self, now: Millis) -> bool {
        let is_needed = self.barrier.is_none() && !self.needs_barrier.is_empty();
        if is_needed {
            let ids = std::mem::take(&mut self.needs_barrier);
            self.barrier = Some(IdleBarrier { started_at: now, ids, has_passed: false });
        }
        is_needed
    }

    /// Reports the result of the read barrier. A failure ends the watchers that waited for it, and also those
    /// that became due later: the leader was unreachable until now, so another barrier would only delay them.
    pub fn finish_barrier(&mut self, is_up_to_date: bool) {
        if is_up_to_date {
            if let Some(barrier) = &mut self.barrier {
                barrier.has_passed = true;
            }
            return;
        }

        if let Some(barrier) = self.barrier.take() {
            self.finish_unsure(barrier.ids);
        }
        let due_later = std::mem::take(&mut self.needs_barrier);
        self.finish_unsure(due_later);
    }

    /// Ends these watchers because this node may be out of date. Watchers that are already removed are skipped.
    fn finish_unsure(&mut self, ids: Vec<Ticket>) {
        for id in ids {
            if self.watchers.contains_key(&id) {
                self.finish(id, WaitOutcome::Unsure);
            }
        }
    }
}
