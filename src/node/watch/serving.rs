//! Dispatches new changes, and serves watchers that lag, receive a dump, or are due a bookmark.

use std::sync::Arc;

use crate::common::limits::{WATCH_BUFFER_BYTES_MAX, WATCH_CHANGE_BYTES, WATCH_CHANGES_PER_SLICE_MAX};
use crate::node::raft::types::Index;
use crate::node::replica::io::{Change, KeyRange, Ticket};
use crate::node::watch::event::{Resume, prepend_id};
use crate::node::watch::hub::{Hub, Turn};
use crate::node::watch::watcher::{Dump, WaitOutcome, WatchKind, Watcher};

/// The cost of ending a wait or waking an idle stream, in bytes of a turn's budget. It takes 1 to 2
/// microseconds.
pub(crate) const WATCH_WAKE_BYTES: usize = 1 << 10;

/// The result of one slice of work for a watcher.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Slice {
    /// This kind of work is finished.
    Done,
    /// More work remains. It continues after the other watchers were served.
    More,
    /// The watcher's buffer is full, or the watcher was removed.
    Stuck,
}

impl Turn<'_> {
    /// Charges the budget. Every step has a minimum cost, even if it sends nothing.
    pub(super) fn spend(&mut self, bytes: usize) {
        self.budget = self.budget.saturating_sub(bytes.max(WATCH_CHANGE_BYTES));
    }

    /// Sends an event. Returns `false` if the watcher's buffer is full.
    fn send(&mut self, id: Ticket, watcher: &mut Watcher, event: &Arc<[u8]>) -> bool {
        let Some(unsent) = self.outlets.unsent_bytes(id) else { return false };
        self.send_after(unsent, id, watcher, event)
    }

    /// Like [`Turn::send`], for a buffer that holds `unsent` bytes.
    fn send_after(&mut self, unsent: usize, id: Ticket, watcher: &mut Watcher, event: &Arc<[u8]>) -> bool {
        let is_idle = unsent == 0;
        if !is_idle && unsent + event.len() > WATCH_BUFFER_BYTES_MAX {
            return false;
        }

        self.outlets.send(self.now, id, event);
        watcher.last_sent = self.now;
        let cost = if is_idle { event.len().max(WATCH_WAKE_BYTES) } else { event.len() };
        self.spend(cost);
        true
    }
}

impl Hub {
    /// Dispatches each new change to the watchers of its key. With many watchers, this takes several turns.
    pub(super) fn dispatch_changes(&mut self, turn: &mut Turn<'_>) {
        let recent_changes = turn.recent_changes;
        if self.watchers.is_empty() {
            self.skip_to_end(recent_changes);
        }

        while turn.budget > 0 && self.next < recent_changes.next_number() {
            let change = recent_changes.get(self.next).expect("notice_gap has handled any gap");
            if self.recipients.is_empty() {
                turn.spend(0);
                self.finder.find(&change.key, &mut self.recipients);
                self.recipients.reverse();
            }
            while turn.budget > 0
                && let Some(id) = self.recipients.pop()
            {
                let Some(watcher) = self.watchers.get(&id) else { continue };
                if watcher.behind.is_none() {
                    self.offer(turn, id, self.next, change);
                }
            }
            if self.recipients.is_empty() {
                self.next += 1;
            }
        }

        self.revision = match recent_changes.get(self.next) {
            Some(change) => Index(change.revision.0 - 1),
            None => turn.store.applied_index(),
        };
    }

    /// Sends a change to a watcher that subscribes to it. If its buffer is full, the watcher falls behind.
    fn offer(&mut self, turn: &mut Turn<'_>, id: Ticket, number: u64, change: &Change) -> Slice {
        let watcher = self.watchers.get_mut(&id).expect("an indexed watcher exists");
        if !watcher.wants(change) {
            return Slice::Done;
        }
        if turn.recent_changes.is_withheld(change) || watcher.predates_right(change, turn.store) {
            self.restart(id);
            return Slice::Stuck;
        }

        match watcher.subscription.kind {
            WatchKind::Wait(_) => {
                turn.spend(WATCH_WAKE_BYTES);
                self.finish(id, WaitOutcome::News(change.clone()));
                Slice::Stuck
            }
            WatchKind::Stream(format) => {
                let Some(unsent) = turn.outlets.unsent_bytes(id) else {
                    watcher.behind = Some(number);
                    return Slice::Stuck;
                };
                // A stream that has had its quota of the turn is served round robin with the others that lag.
                // So many watchers of busy keys do not delay the changes of other keys.
                if watcher.behind.is_none() && unsent + change.value_len() > turn.stream_quota {
                    turn.spend(0);
                    watcher.behind = Some(number);
                    self.make_ready(id);
                    return Slice::Stuck;
                }

                let resume = watcher.resume(number, change, turn.recent_changes);
                let visibility = watcher.subscription.writer_visibility(&change.key);
                let event = self.shared.get(number, change, format, visibility, resume);
                if !turn.send_after(unsent, id, watcher, &event) {
                    watcher.behind = Some(number);
                    return Slice::Stuck;
                }
                Slice::Done
            }
        }
    }

    /// Serves the watchers with pending work, round robin.
    pub(super) fn serve_ready(&mut self, turn: &mut Turn<'_>) {
        while turn.budget > 0
            && let Some(id) = self.ready.pop()
        {
            turn.spend(0);
            let Some(watcher) = self.watchers.get_mut(&id) else { continue };
            watcher.is_ready = false;
            if watcher.owes_first_id
                && let Some(since) = watcher.subscription.since
            {
                if !turn.send(id, watcher, &prepend_id(since, b"\n")) {
                    continue;
                }
                watcher.owes_first_id = false;
            }

            let mut result = self.catch_up(turn, id);
            if result == Slice::Done {
                result = self.send_dump(turn, id);
            }
            if result == Slice::More {
                self.make_ready(id);
            }
        }
    }

    /// Sends the next changes from the change buffer to a lagging watcher.
    fn catch_up(&mut self, turn: &mut Turn<'_>, id: Ticket) -> Slice {
        let Some(first) = self.watchers[&id].behind else { return Slice::Done };
        if first < turn.recent_changes.first_number() {
            self.give_up(turn, id);
            return Slice::Stuck;
        }

        let slice_end = first.saturating_add(WATCH_CHANGES_PER_SLICE_MAX as u64);
        let end = slice_end.min(self.next);
        for number in first..end {
            let change =
                turn.recent_changes.get(number).expect("the change buffer does not shrink during a turn");
            turn.spend(0);
            let offered = self.offer(turn, id, number, change);
            if offered != Slice::Done {
                return offered;
            }
            if turn.budget == 0 {
                let watcher = self.watchers.get_mut(&id).expect("it was just served");
                watcher.behind = Some(number + 1);
                return Slice::More;
            }
        }

        let watcher = self.watchers.get_mut(&id).expect("it was just served");
        if end < self.next {
            watcher.behind = Some(end);
            Slice::More
        } else {
            watcher.behind = None;
            Slice::Done
        }
    }

    /// Ends a watcher that lags so far that its next change is no longer in the change buffer.
    fn give_up(&mut self, turn: &mut Turn<'_>, id: Ticket) {
        match self.watchers[&id].subscription.kind {
            WatchKind::Wait(_) => self.finish(id, WaitOutcome::Unknown),
            WatchKind::Stream(_) => {
                self.remove(id);
                turn.outlets.close(id);
            }
        }
    }

    /// Continues a watcher's dump, then sends its bookmark if one is due. All changes must be dispatched and
    /// the watcher must not lag, so that the store matches the changes that it has received.
    fn send_dump(&mut self, turn: &mut Turn<'_>, id: Ticket) -> Slice {
        let revision = self.revision;
        assert_eq!(revision, turn.store.applied_index(), "a dump starts from the dispatched revision");
        let watcher = self.watchers.get_mut(&id).expect("the watcher exists");
        let WatchKind::Stream(format) = watcher.subscription.kind else { return Slice::Done };

        if watcher.dump == Some(Dump::Reset) {
            // The client discards its keys, so its earlier ID is no longer a place to resume.
            let reset = watcher.with_id(Index(0), format.reset(revision));
            if !turn.send(id, watcher, &reset) {
                return Slice::Stuck;
            }
            watcher.dump = Some(Dump::Keys(None));
        }

        if let Some(Dump::Keys(last)) = &watcher.dump {
            let after = match last.as_deref() {
                Some(key) => Some(key.to_owned()),
                None => watcher.subscription.range.after.clone(),
            };
            let range = KeyRange { after, ..(*watcher.subscription.range).clone() };
            let store = turn.store;
            for (count, (key, item)) in store.range(&range).enumerate() {
                if turn.budget == 0 || count == WATCH_CHANGES_PER_SLICE_MAX {
                    return Slice::More;
                }
                let put = format.item(key, &item, watcher.subscription.writer_visibility(key), Resume::Later);
                if !turn.send(id, watcher, &put) {
                    return Slice::Stuck;
                }
                watcher.dump = Some(Dump::Keys(Some(key.into())));
            }
            watcher.dump = Some(Dump::Sync);
        }

        if watcher.dump == Some(Dump::Sync) {
            if !turn.send(id, watcher, &format.sync(revision)) {
                return Slice::Stuck;
            }
            watcher.dump = None;
            watcher.owes_bookmark = false;
        }

        if watcher.owes_bookmark {
            let bookmark = watcher.with_id(revision, format.bookmark(revision));
            if !turn.send(id, watcher, &bookmark) {
                return Slice::Stuck;
            }
            watcher.owes_bookmark = false;
        }
        Slice::Done
    }
}
