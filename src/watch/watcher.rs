//! One who follows keys, and how far it is.

use std::rc::Rc;

use crate::limits::{WATCH_BUFFER_BYTES_MAX, WATCH_COMMENT_GRID_MS, WATCH_COMMENT_MS};
use crate::raft::types::Index;
use crate::replica::io::{Change, ChangeKind, Consistency, History, KeyRange};
use crate::util::time::Millis;
use crate::watch::event::{Format, Resume};

/// What a waiting request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitFor {
    /// Any change.
    Change,
    /// A key that has a value.
    PeerHealth,
    /// A key that has none.
    Absence,
}

/// Why a waiting request waits no more.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WaitOutcome {
    /// What it waited for has happened.
    News(Change),
    /// It may have happened: what has changed is not known any more.
    Unknown,
    /// Its time is over.
    TimeUp {
        /// Nothing that it waits for has happened up to here. `None`: it may have, not everything was looked at.
        seen: Option<Index>,
    },
    /// This node cannot tell whether anything has happened: it does not hear of it. A stream ends, too.
    Unsure,
}

impl WaitOutcome {
    /// About how many bytes the answer has.
    pub(super) fn bytes(&self) -> usize {
        match self {
            WaitOutcome::News(Change { kind: ChangeKind::Put(item), .. }) => item.value.len(),
            // It is looked up again.
            WaitOutcome::Unknown => WATCH_BUFFER_BYTES_MAX,
            _ => 0,
        }
    }
}

/// What somebody gets who follows keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Events, without end.
    Stream(Format),
    /// One answer.
    Wait(WaitFor),
}

/// What somebody wants to be told.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subscription {
    /// Of these keys. Of the changes of one entry, which come in the order of their keys, those of a range follow one
    /// another without a gap.
    pub range: Rc<KeyRange>,
    /// In this form.
    pub kind: Kind,
    /// Changes above this revision. `None`: from the beginning on.
    pub since: Option<Index>,
    /// A waiting request waits until then.
    pub until: Millis,
    /// Whether it matters that this node may be behind.
    pub consistency: Consistency,
}

impl Subscription {
    /// One without an end.
    #[must_use]
    pub fn new(range: KeyRange, kind: Kind, since: Option<Index>, consistency: Consistency) -> Subscription {
        Subscription { range: Rc::new(range), kind, since, until: Millis::NEVER, consistency }
    }
}

/// How far the showing of all keys is that a watcher gets who cannot be told what has changed.
///
/// Keys are shown in their order, a few at a time, always from the state up to which changes were handed out. A change
/// of a key that was shown is an event, one of a key that was not is none: the key is shown as it is when its turn
/// comes. That makes the whole exact at its end, however long it takes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Dump {
    /// Nothing was sent.
    Reset,
    /// Keys are shown; this is the last one that was.
    Keys(Option<Box<str>>),
    /// All were shown, but that was not said.
    Sync,
}

/// One who follows keys. Up to date: `behind` and `dump` are `None`. It then has everything that the hub has passed,
/// and nothing here changes while nothing happens to its keys.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) subscription: Subscription,
    /// The number of the first change that it has not looked at.
    pub(super) behind: Option<u64>,
    /// All keys are being shown.
    pub(super) dump: Option<Dump>,
    /// Say the revision as soon as it is up to date.
    pub(super) owes_bookmark: bool,
    /// In the list of those that have something to do.
    pub(super) is_ready: bool,
    /// When something was last sent, or it was last certain that there was nothing to be sent.
    pub(super) last_sent: Millis,
    /// When its time comes, or earlier.
    pub(super) timer: Millis,
}

impl Watcher {
    /// When it is to hear that there is nothing new. Many have the same time, so that few questions are asked for them.
    pub(super) fn due_at(&self) -> Millis {
        let comment_at = self.last_sent.after(WATCH_COMMENT_MS).0.next_multiple_of(WATCH_COMMENT_GRID_MS);
        self.subscription.until.min(Millis(comment_at))
    }

    /// Whether a change of a key of its own is one for it: while all keys are being shown, only if the key was shown,
    /// or passed by because it was not there.
    pub(super) fn wants(&self, change: &Change) -> bool {
        let is_put = matches!(change.kind, ChangeKind::Put(_));
        let is_meant = match self.subscription.kind {
            Kind::Stream(_) | Kind::Wait(WaitFor::Change) => true,
            Kind::Wait(WaitFor::PeerHealth) => is_put,
            Kind::Wait(WaitFor::Absence) => !is_put,
        };
        let is_shown = match &self.dump {
            None | Some(Dump::Sync) => true,
            Some(Dump::Reset | Dump::Keys(None)) => false,
            Some(Dump::Keys(Some(last))) => *change.key <= **last,
        };
        is_meant && is_shown && self.subscription.range.contains(&change.key)
    }

    /// Whether the event of a change is the last one of its revision for this watcher. While all keys are being shown,
    /// none is: who goes on from there would not see the rest.
    pub(super) fn resume(&self, number: u64, change: &Change, history: &History) -> Resume {
        if self.dump.is_some() {
            return Resume::Later;
        }
        let has_more = |next: &Change| self.subscription.range.contains(&next.key);
        let is_last = change.is_last || !history.get(number + 1).is_some_and(has_more);
        if is_last { Resume::Here } else { Resume::Later }
    }
}
