//! Tracks how much of a watch was delivered, so that it can resume on another node.
//!
//! A watch can resume only after a complete revision. If the stream breaks inside a revision, the next stream
//! repeats that revision, and the lines that were already delivered are skipped. This works because the changes
//! of one revision have the same order on every node. A full listing (`reset` to `sync`) has no such order,
//! so it starts again.

use serde::Deserialize;

/// The type of an event in a watch stream.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    Put,
    Delete,
    Expire,
    /// Starts a full listing: all current keys follow.
    Reset,
    /// Ends the full listing that `Reset` has started.
    Sync,
    /// Advances the revision from which the watch would resume. It is not delivered to the caller.
    Bookmark,
    /// Carries a new list of the cluster's members. It is not delivered to the caller.
    Members,
    /// An event type from a later release.
    #[serde(other)]
    Unknown,
}

impl EventKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            EventKind::Put => "put",
            EventKind::Delete => "delete",
            EventKind::Expire => "expire",
            EventKind::Reset => "reset",
            EventKind::Sync => "sync",
            EventKind::Bookmark => "bookmark",
            EventKind::Members => "members",
            EventKind::Unknown => "unknown",
        }
    }
}

/// The fields of a watch event that determine where the watch would resume.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EventJson {
    pub(super) event: EventKind,
    /// The event's revision. Zero for a `members` event, which has none.
    #[serde(default)]
    revision: u64,
    /// More events of the same revision follow.
    #[serde(default)]
    more: bool,
}

/// How much of a watch was delivered, and so where its next stream must resume.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct WatchProgress {
    /// The next stream must start after this revision. `None`: it starts with the next change.
    pub(crate) since: Option<u64>,
    /// The watch ends when it has delivered all changes up to this revision.
    until: Option<u64>,
    /// A full listing is in progress.
    pub(super) is_listing: bool,
    /// The last revision of which any events were delivered to the caller, perhaps not all. `delivered` counts them.
    revision: u64,
    delivered: usize,
    /// The number of lines of `revision` that have arrived on the current stream.
    seen: usize,
}

impl WatchProgress {
    /// Creates the progress of a watch that starts after the revision `since`, and has delivered nothing yet.
    pub(crate) fn new(since: Option<u64>) -> WatchProgress {
        WatchProgress { since, ..WatchProgress::default() }
    }

    /// Like [`WatchProgress::new`], for a watch that ends at the revision `until`, or soon after it.
    pub(super) fn between(since: u64, until: u64) -> WatchProgress {
        WatchProgress { until: Some(until), ..WatchProgress::new(Some(since)) }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.until.is_some() && self.since >= self.until
    }

    /// Records that a stream started at this revision.
    pub(crate) fn begin(&mut self, revision: u64) {
        if self.since.is_none() {
            self.since = Some(revision);
        }
        self.seen = 0;
    }

    /// Records the next event. Returns whether to deliver it.
    pub(crate) fn take(&mut self, event: &EventJson) -> bool {
        match event.event {
            EventKind::Bookmark => {
                self.since = Some(event.revision);
                false
            }
            EventKind::Reset => {
                // If this stream breaks, force a new listing. Another node might resume from the old revision
                // and skip the remaining keys.
                // The counts are dropped, because a cluster that was created again repeats revisions.
                *self = WatchProgress { is_listing: true, ..WatchProgress::new(Some(0)) };
                true
            }
            EventKind::Sync => {
                self.since = Some(event.revision);
                self.is_listing = false;
                true
            }
            _ if self.is_listing => true,
            _ => self.take_change(event),
        }
    }

    fn take_change(&mut self, event: &EventJson) -> bool {
        if event.revision != self.revision {
            self.revision = event.revision;
            self.delivered = 0;
            self.seen = 0;
        }

        self.seen += 1;
        let is_new = self.seen > self.delivered;
        if is_new {
            self.delivered = self.seen;
        }

        if !event.more {
            self.since = Some(event.revision);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes lines like `put 7 more` and gives those that are delivered.
    fn take<'a>(progress: &mut WatchProgress, lines: &[&'a str]) -> Vec<&'a str> {
        let mut delivered = Vec::new();
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            let revision = words[1].parse().expect("a number");
            let kind = serde_json::from_value(words[0].into()).expect("an event");
            let event = EventJson { event: kind, revision, more: words.len() > 2 };
            let is_new = progress.take(&event);
            if is_new {
                delivered.push(*line);
            }
        }
        delivered
    }

    #[test]
    fn the_position_is_the_last_complete_revision() {
        let mut progress = WatchProgress::new(None);
        assert_eq!(progress.since, None);
        progress.begin(5);
        assert_eq!(progress.since, Some(5), "a stream that breaks at once has missed nothing");
        assert_eq!(take(&mut progress, &["bookmark 6", "put 8"]), ["put 8"]);
        assert_eq!(progress.since, Some(8));
        assert!(take(&mut progress, &["bookmark 20"]).is_empty());

        progress.begin(99);
        assert_eq!(progress.since, Some(20), "only the first stream says where it begins");
    }

    #[test]
    fn a_revision_that_was_cut_is_not_delivered_twice() {
        let mut progress = WatchProgress::new(Some(3));
        progress.begin(9);
        let whole = ["put 5", "put 7 more", "delete 7 more", "delete 7", "put 8"];
        assert_eq!(take(&mut progress, &whole[..3]), whole[..3]);
        assert_eq!(progress.since, Some(5));
        // The next stream is cut even earlier.
        progress.begin(9);
        assert!(take(&mut progress, &whole[1..2]).is_empty());
        assert_eq!(progress.since, Some(5));
        progress.begin(9);
        assert_eq!(take(&mut progress, &whole[1..]), whole[3..]);
        assert_eq!(progress.since, Some(8));
    }

    #[test]
    fn a_new_cluster_may_repeat_the_last_revision() {
        let mut progress = WatchProgress::new(Some(3));
        let lines = ["put 4", "reset 1 more", "sync 1", "put 4"];
        assert_eq!(take(&mut progress, &lines), lines);
    }

    #[test]
    fn an_interrupted_listing_starts_again() {
        let mut progress = WatchProgress::new(Some(3));
        progress.begin(50);
        let lines = ["reset 50 more", "put 12 more", "put 51 more"];
        assert_eq!(take(&mut progress, &lines), lines);
        assert_eq!(progress.since, Some(0));

        progress.begin(52);
        let lines = ["reset 52 more", "put 12 more", "put 51 more", "put 51 more", "sync 52", "put 53"];
        assert_eq!(take(&mut progress, &lines), lines);
        assert_eq!(progress.since, Some(53));
    }
}
