//! One watcher: its subscription and its progress.

use std::rc::Rc;
use std::sync::Arc;

use crate::common::limits::{
    WATCH_BUFFER_BYTES_MAX, WATCH_COMMENT_GRID_MS, WATCH_COMMENT_MS, WATCH_HEARTBEAT_MS,
};
use crate::common::util::fair_queue::ClientId;
use crate::common::util::time::Millis;
use crate::node::raft::types::Index;
use crate::node::replica::io::{Change, ChangeKind, Consistency, KeyRange, RecentChanges, Store};
use crate::node::watch::event::{Format, Resume, WriterVisibility, prepend_id};

/// What a long poll waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitFor {
    /// Any change.
    Change,
    /// A write that gives the key a value.
    Presence,
    /// The deletion or expiry of the key.
    Absence,
    /// Any change, or a write that only renews the key because its value is the same.
    Write,
}

/// Why a long poll ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WaitOutcome {
    /// The awaited change happened.
    News(Change),
    /// The awaited write was a renewal.
    Renewed,
    /// The change may have happened, but the change buffer no longer covers it. The caller must read the store
    /// again.
    Unknown,
    /// The wait timed out.
    TimeUp {
        /// No awaited change happened up to this revision. `None`: not all changes were checked.
        seen: Option<Index>,
    },
    /// This node may be out of date, so it cannot tell whether anything changed. This also ends a stream.
    Unsure,
}

impl WaitOutcome {
    /// The approximate size of the response, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            WaitOutcome::News(Change { kind: ChangeKind::Put(item), .. }) => item.value.len(),
            // The value is read again, so its size is not known yet.
            WaitOutcome::Unknown | WaitOutcome::Renewed => WATCH_BUFFER_BYTES_MAX,
            _ => 0,
        }
    }
}

/// The two ways to watch keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WatchKind {
    /// An endless stream of events.
    Stream(Format),
    /// A long poll with one response.
    Wait(WaitFor),
}

/// The changes that a client wants to receive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subscription {
    /// The watched keys. The changes of one entry are sorted by key, so those in a range are consecutive.
    pub range: Rc<KeyRange>,
    /// A stream or a long poll.
    pub kind: WatchKind,
    /// Report the changes after this revision. `None`: from the start of the subscription.
    pub since: Option<Index>,
    /// The deadline of a long poll.
    pub until: Millis,
    /// Whether the watcher accepts that this node may be out of date.
    pub consistency: Consistency,
    /// The prefixes of the keys for which a stream's events say who made the change.
    pub writer_prefixes: Vec<String>,
}

impl Subscription {
    /// A subscription without a deadline.
    #[must_use]
    pub fn new(
        range: KeyRange,
        kind: WatchKind,
        since: Option<Index>,
        consistency: Consistency,
    ) -> Subscription {
        Subscription {
            range: Rc::new(range),
            kind,
            since,
            until: Millis::NEVER,
            consistency,
            writer_prefixes: Vec::new(),
        }
    }

    /// Whether the events of this key name its writer.
    pub(super) fn writer_visibility(&self, key: &str) -> WriterVisibility {
        let is_shown = self.writer_prefixes.iter().any(|prefix| key.starts_with(prefix));
        if is_shown { WriterVisibility::Shown } else { WriterVisibility::Hidden }
    }
}

/// The client of a watcher.
#[derive(Clone, Copy, Debug, Default)]
pub struct Subscriber {
    pub(crate) client: ClientId,
    /// The revision since which the client is known to have had the right to read. An earlier change is not replayed
    /// if its key was since overwritten or deleted: the client gets all current keys instead.
    pub(crate) readable_since: Index,
    /// Whether the client needs frequent bookmarks (progress events), to notice soon that this node has failed.
    pub(crate) wants_heartbeats: bool,
    /// Whether the client is a browser's `EventSource`. It reconnects with the last `id` that it has seen, even if
    /// events without an `id` came later.
    pub(crate) is_event_source: bool,
}

/// The progress of a dump: all keys, sent to a watcher whose changes are not in the change buffer.
///
/// Keys are sent in order, a few at a time, always from the store at the dispatched revision. A change to a
/// key that was already sent becomes an event. A change to a later key does not, because that key is sent
/// with its current value. So the client's state is exact at the end of the dump, however long the dump
/// takes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Dump {
    /// The event `reset` is next.
    Reset,
    /// Keys are being sent. Holds the last key sent.
    Keys(Option<Box<str>>),
    /// All keys were sent. The event `sync` is next.
    Sync,
}

/// A stream or long poll. It is up to date if `behind` and `dump` are `None`: it then has all dispatched
/// changes, and changes to other keys do not touch it.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) subscription: Subscription,
    /// If the watcher lags: the number of the first change that it has not seen.
    pub(super) behind: Option<u64>,
    /// The dump in progress.
    pub(super) dump: Option<Dump>,
    pub(super) subscriber: Subscriber,
    /// The stream must still send its starting revision as an event `id`, before any event.
    pub(super) owes_first_id: bool,
    /// A bookmark is to be sent as soon as the watcher is up to date.
    pub(super) owes_bookmark: bool,
    /// The watcher is in `Hub::ready`, the queue of watchers with pending work.
    pub(super) is_ready: bool,
    /// When an event was last sent, or the watcher was last confirmed idle.
    pub(super) last_sent: Millis,
    /// The time under which `Hub::timers` lists this watcher for its next progress event or its timeout. It may be
    /// earlier than `due_at`.
    pub(super) timer: Millis,
}

impl Watcher {
    pub(super) fn is_stream(&self) -> bool {
        matches!(self.subscription.kind, WatchKind::Stream(_))
    }

    /// Adds an `id` to an event that has none, if the client is an `EventSource`.
    pub(super) fn with_id(&self, revision: Index, event: Arc<[u8]>) -> Arc<[u8]> {
        if self.subscriber.is_event_source { prepend_id(revision, &event) } else { event }
    }

    /// Whether something is still to be sent: changes from the change buffer, a dump or a bookmark.
    pub(super) fn has_pending_work(&self) -> bool {
        self.behind.is_some() || self.dump.is_some() || self.owes_bookmark
    }

    /// When the next bookmark (progress event) or the timeout is due. Bookmark times are rounded to a common interval,
    /// so that many watchers share one read barrier.
    pub(super) fn due_at(&self) -> Millis {
        let pause_ms = if self.subscriber.wants_heartbeats { WATCH_HEARTBEAT_MS } else { WATCH_COMMENT_MS };
        let earliest = self.last_sent.after(pause_ms);
        let bookmark_at = Millis(earliest.0.next_multiple_of(WATCH_COMMENT_GRID_MS));
        self.subscription.until.min(bookmark_at)
    }

    /// Whether the watcher is to receive this change. While it is being sent all current keys (a dump), it gets
    /// changes only for the keys that the dump has passed.
    pub(super) fn wants(&self, change: &Change) -> bool {
        let is_put = matches!(change.kind, ChangeKind::Put(_));
        let is_awaited = match self.subscription.kind {
            WatchKind::Stream(_) | WatchKind::Wait(WaitFor::Change | WaitFor::Write) => true,
            WatchKind::Wait(WaitFor::Presence) => is_put,
            WatchKind::Wait(WaitFor::Absence) => !is_put,
        };
        let is_dumped = match &self.dump {
            None | Some(Dump::Sync) => true,
            Some(Dump::Reset | Dump::Keys(None)) => false,
            Some(Dump::Keys(Some(last))) => *change.key <= **last,
        };
        is_awaited && is_dumped && self.follows(change)
    }

    /// Whether the change is in the watched range. An erased change never matches. No watcher misses it, because the
    /// change buffer then records a gap, which restarts the affected watchers.
    fn follows(&self, change: &Change) -> bool {
        change.kind != ChangeKind::Erased && self.subscription.range.contains(&change.key)
    }

    /// Whether the change shows a value or a key that may have been gone before the client got the right to read it.
    pub(super) fn predates_right(&self, change: &Change, store: &Store) -> bool {
        change.revision <= self.subscriber.readable_since
            && store.get(&change.key).is_none_or(|item| item.revision != change.revision)
    }

    /// Whether this change is the watcher's last one of its revision, so that the client can resume from it.
    /// During a dump it never is: a client that resumed there would miss the remaining keys.
    pub(super) fn resume(&self, number: u64, change: &Change, recent_changes: &RecentChanges) -> Resume {
        if self.dump.is_some() {
            return Resume::Later;
        }

        if change.is_last {
            return Resume::Here;
        }

        let Some(next) = recent_changes.get(number + 1) else { return Resume::Here };
        if self.follows(next) { Resume::Later } else { Resume::Here }
    }
}
