//! Who follows what, and how far everybody is.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::limits::{WATCH_BYTES_PER_TURN_MAX, WATCHERS_MAX, WATCHERS_PER_TURN_MAX};
use crate::raft::types::Index;
use crate::replica::io::{Consistency, History, Store, Ticket};
use crate::util::time::Millis;
use crate::watch::event::SharedEvents;
use crate::watch::finder::Finder;
use crate::watch::watcher::{Dump, Kind, Subscription, WaitOutcome, Watcher};

/// Where events go, and other streams. What is said here about a watcher that is not there (any more) is ignored.
pub trait Outlets {
    /// Bytes that wait to be sent to a watcher. `None`: it takes nothing at this moment; [`Hub::drained`] will tell
    /// when it does.
    fn unsent_bytes(&self, id: Ticket) -> Option<usize>;
    /// Sends an event. It is whole, and may be shared with other watchers.
    fn send(&mut self, now: Millis, id: Ticket, event: &Arc<[u8]>);
    /// The watcher was too slow and is no watcher any more: its stream breaks off.
    fn close(&mut self, id: Ticket);
    /// Everything was sent: the stream is complete.
    fn end(&mut self, now: Millis, id: Ticket);
}

/// All watchers, by the tickets of their requests. It knows of no sockets, and iterates in no random order.
///
/// In a turn: [`Hub::follow`], [`Hub::remove`] and [`Hub::drained`] as things happen, and
/// [`Hub::take_question`] with its answer; then [`Hub::pump`] once, after what was committed has been applied, then
/// [`Hub::take_wait_outcomes`]. The history and the state that are passed in must belong together.
#[derive(Debug)]
pub struct Hub {
    pub(super) watchers: FxHashMap<Ticket, Watcher>,
    pub(super) finder: Finder,
    /// Watchers that have something to do.
    pub(super) ready: VecDeque<Ticket>,
    timers: BTreeSet<(Millis, Ticket)>,
    /// Watchers that are to hear that there is nothing new. Only a node that knows everything may say that.
    doubtful: Vec<Ticket>,
    /// There is one question at a time, for all who were due when it was put.
    question: Option<Question>,
    /// The number of the first change that was not handed out. Watchers that are behind have an own one.
    pub(super) next: u64,
    /// If that change was handed out in part: the watchers that still have to get it, the next one last. Nothing else is done
    /// until they have.
    pub(super) recipients: Vec<Ticket>,
    /// Everything up to this revision was handed out.
    pub revision: Index,
    pub(super) shared: SharedEvents,
    fired: Vec<(Ticket, WaitOutcome)>,
}

/// What [`Hub::pump`] works with.
pub(super) struct Turn<'a> {
    pub(super) now: Millis,
    pub(super) history: &'a History,
    pub(super) store: &'a Store,
    pub(super) outlets: &'a mut dyn Outlets,
    /// Bytes of events that may still be handed out.
    pub(super) budget: usize,
}

/// Whether this node knows everything that has happened.
#[derive(Debug)]
struct Question {
    asked_at: Millis,
    /// Those whom it is for.
    ids: Vec<Ticket>,
    /// It does. They are not told yet.
    is_answered: bool,
}

impl Hub {
    /// Nobody follows anything.
    #[must_use]
    pub fn new(history: &History, store: &Store) -> Hub {
        Hub {
            watchers: FxHashMap::default(),
            finder: Finder::default(),
            ready: VecDeque::new(),
            timers: BTreeSet::new(),
            doubtful: Vec::new(),
            question: None,
            next: history.next_number(),
            recipients: Vec::new(),
            revision: store.applied_index(),
            shared: SharedEvents::default(),
            fired: Vec::new(),
        }
    }

    /// How many follow keys, waiting requests included.
    #[must_use]
    pub fn count(&self) -> usize {
        self.watchers.len()
    }

    /// Whether one more may.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.count() < WATCHERS_MAX
    }

    /// Somebody follows keys from now on.
    ///
    /// A stream tells all changes since the given revision; where these are not known, and from the beginning (0), all
    /// keys that there are and then changes. One that is content with stale answers goes on although nobody knows
    /// whether this node is up to date.
    ///
    /// A waiting request waits for a change. One that has a higher revision than the given one counts, too, although it
    /// is in the present state. Whatever it waits for is told by [`Hub::take_wait_outcomes`], and it is no watcher any more.
    ///
    /// # Panics
    /// When there is one with this name, no room, or the revision is not applied.
    pub fn follow(
        &mut self,
        now: Millis,
        id: Ticket,
        subscription: Subscription,
        history: &History,
        store: &Store,
    ) {
        assert!(self.has_room(), "the caller has looked");
        self.notice_gap(history, store);
        assert!(
            subscription.since <= Some(store.applied_index()),
            "a watcher begins at a revision that is there"
        );
        // `None`: some of the changes that it wants are not kept.
        let number =
            subscription.since.map_or(Some(history.next_number()), |since| history.number_after(since));
        let is_stream = matches!(subscription.kind, Kind::Stream(_));
        let shows_all = is_stream && (number.is_none() || subscription.since == Some(Index(0)));
        // A waiting request notices that a number is not kept when it is looked at.
        let behind = if shows_all { history.next_number() } else { number.unwrap_or(0) };
        let watcher = Watcher {
            subscription,
            behind: Some(behind),
            dump: shows_all.then_some(Dump::Reset),
            owes_bookmark: is_stream,
            is_ready: false,
            last_sent: now,
            timer: Millis::NEVER,
        };
        self.finder.add(&watcher.subscription.range, id);
        let due_at = watcher.due_at();
        let before = self.watchers.insert(id, watcher);
        assert!(before.is_none(), "a watcher has a name of its own");
        self.set_timer(id, due_at);
        self.make_ready(id);
    }

    /// Forgets a watcher, if there is one with this name.
    pub fn remove(&mut self, id: Ticket) {
        let Some(watcher) = self.watchers.remove(&id) else { return };
        self.timers.remove(&(watcher.timer, id));
        self.finder.remove(&watcher.subscription.range, id);
    }

    /// A watcher's stream was opened, or about half of what waited to be sent is gone.
    pub fn drained(&mut self, id: Ticket) {
        let waits =
            |watcher: &Watcher| watcher.behind.is_some() || watcher.dump.is_some() || watcher.owes_bookmark;
        if self.watchers.get(&id).is_some_and(waits) {
            self.make_ready(id);
        }
    }

    pub(super) fn make_ready(&mut self, id: Ticket) {
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        if !std::mem::replace(&mut watcher.is_ready, true) {
            self.ready.push_back(id);
        }
    }

    fn set_timer(&mut self, id: Ticket, at: Millis) {
        let watcher = self.watchers.get_mut(&id).expect("the caller has looked");
        self.timers.remove(&(std::mem::replace(&mut watcher.timer, at), id));
        self.timers.insert((at, id));
    }

    /// Hands out what has changed, and what is due, as far as a turn's budget goes.
    pub fn pump(&mut self, now: Millis, history: &History, store: &Store, outlets: &mut dyn Outlets) {
        // What a removal has left over of the keys so far is shown to nobody.
        if !store.is_settled() {
            return;
        }
        self.notice_gap(history, store);
        let mut turn = Turn { now, history, store, outlets, budget: WATCH_BYTES_PER_TURN_MAX };
        self.pass_changes(&mut turn);
        self.confirm_idle(&mut turn);
        self.find_due(&mut turn);
        self.serve_ready(&mut turn);
        if self.ready.is_empty() {
            self.shared.clear();
        }
    }

    /// Whether [`Hub::take_question`], [`Hub::pump`] or [`Hub::take_wait_outcomes`] has something to do without anything that happens.
    #[must_use]
    pub fn has_work(&self, history: &History) -> bool {
        let has_changes = self.next != history.next_number() && !self.watchers.is_empty();
        let has_doubts = match &self.question {
            Some(question) => question.is_answered,
            None => !self.doubtful.is_empty(),
        };
        has_changes || !self.ready.is_empty() || !self.fired.is_empty() || has_doubts
    }

    /// When [`Hub::pump`] is to be called although nothing happens.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        self.timers.first().map(|(timer, _)| *timer)
    }

    /// The waiting requests that wait no more, as many as may be answered in a turn: all may have waited for the same value.
    pub fn take_wait_outcomes(&mut self) -> Vec<(Ticket, WaitOutcome)> {
        let mut left = WATCH_BYTES_PER_TURN_MAX;
        let is_too_much = |(_, fired): &(Ticket, WaitOutcome)| {
            let is_over = left == 0;
            left = left.saturating_sub(fired.bytes().max(WATCH_BYTES_PER_TURN_MAX / WATCHERS_PER_TURN_MAX));
            is_over
        };
        let count = self.fired.iter().position(is_too_much).unwrap_or(self.fired.len());
        self.fired.drain(..count).collect()
    }

    /// The node stops, and will not hear what the waiting requests wait for.
    pub fn end_waits(&mut self) {
        let waits =
            self.watchers.iter().filter(|(_, watcher)| matches!(watcher.subscription.kind, Kind::Wait(_)));
        let mut ids: Vec<Ticket> = waits.map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids.into_iter().for_each(|id| self.fire(id, WaitOutcome::Unsure));
    }

    pub(super) fn fire(&mut self, id: Ticket, fired: WaitOutcome) {
        self.remove(id);
        self.fired.push((id, fired));
    }

    /// Hands out nothing more of what the history has now.
    pub(super) fn skip_to_end(&mut self, history: &History) {
        self.next = history.next_number();
        self.recipients.clear();
    }

    /// Changes that were not handed out may be lost: a snapshot was installed, or the history is too short for what was
    /// applied at once. Whoever follows keys is told that it does not know them.
    fn notice_gap(&mut self, history: &History, store: &Store) {
        if history.floor() <= self.revision {
            self.next = self.next.max(history.first_number());
            return;
        }
        self.skip_to_end(history);
        self.revision = store.applied_index();
        let mut ids: Vec<Ticket> = self.watchers.keys().copied().collect();
        ids.sort_unstable();
        for id in ids {
            let watcher = self.watchers.get_mut(&id).expect("just listed");
            match watcher.subscription.kind {
                Kind::Wait(_) => self.fire(id, WaitOutcome::Unknown),
                Kind::Stream(_) => {
                    watcher.behind = None;
                    watcher.dump = Some(Dump::Reset);
                    self.make_ready(id);
                }
            }
        }
    }

    /// Watchers whose time has come: a request that waits no longer, a stream that says how far it is. Both say that
    /// there is nothing new, so that they have to wait until this node knows.
    fn find_due(&mut self, turn: &mut Turn<'_>) {
        while turn.budget > 0
            && let Some(&(timer, id)) = self.timers.first()
            && timer <= turn.now
        {
            turn.spend(0);
            let watcher = self.watchers.get_mut(&id).expect("filed watchers exist");
            let (due_at, is_stale) =
                (watcher.due_at(), watcher.subscription.consistency == Consistency::Stale);
            if due_at > turn.now {
                self.set_timer(id, due_at);
                continue;
            }
            self.timers.pop_first();
            if is_stale {
                self.say_nothing_new(turn.now, id);
            } else {
                self.doubtful.push(id);
            }
        }
    }

    /// This node knows everything that had happened when it asked.
    fn confirm_idle(&mut self, turn: &mut Turn<'_>) {
        if turn.budget == 0 {
            // Not everything was handed out.
            return;
        }
        let Some(question) = self.question.take_if(|question| question.is_answered) else { return };
        for id in question.ids {
            turn.spend(0);
            self.say_nothing_new(question.asked_at, id);
        }
    }

    /// Up to `at`, whatever has happened was handed out.
    fn say_nothing_new(&mut self, at: Millis, id: Ticket) {
        // It may be gone meanwhile.
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        if watcher.subscription.until <= at {
            // Who is behind has not looked at everything that was handed out.
            let has_seen = watcher.behind.is_none_or(|number| number >= self.next);
            return self.fire(id, WaitOutcome::TimeUp { seen: has_seen.then_some(self.revision) });
        }
        watcher.last_sent = at;
        let (due_at, is_stream) = (watcher.due_at(), matches!(watcher.subscription.kind, Kind::Stream(_)));
        watcher.owes_bookmark |= is_stream;
        self.set_timer(id, due_at);
        if is_stream {
            self.make_ready(id);
        }
    }

    /// Whether somebody is to be told that there is nothing new, and this node has to ask first whether it knows
    /// everything that has happened: with a read barrier that begins at `now`. [`Hub::answer_question`] is told what
    /// came of it; until then there is no other question.
    pub fn take_question(&mut self, now: Millis) -> bool {
        let is_needed = self.question.is_none() && !self.doubtful.is_empty();
        if is_needed {
            let ids = std::mem::take(&mut self.doubtful);
            self.question = Some(Question { asked_at: now, ids, is_answered: false });
        }
        is_needed
    }

    /// The answer to the question. When nobody knows, all those end who would have to be told something: nobody was
    /// reached until now, so that those who came later need not ask again.
    pub fn answer_question(&mut self, is_up_to_date: bool) {
        if is_up_to_date {
            self.question.iter_mut().for_each(|question| question.is_answered = true);
            return;
        }
        let asked = self.question.take().map_or_else(Vec::new, |question| question.ids);
        for id in asked.into_iter().chain(std::mem::take(&mut self.doubtful)) {
            if self.watchers.contains_key(&id) {
                self.fire(id, WaitOutcome::Unsure);
            }
        }
    }
}
