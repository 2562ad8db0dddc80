//! What `keva history` and `keva undo` both say about changes.

use crate::client::history::{Event, HistoryChange, Previous, Query, Scope};
use crate::tools::bulk::in_use::lock_reason;
use crate::tools::failure::Failure;
use crate::tools::mistakes::spelling::pattern_advice;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// The keys that a command line selects: one key, a prefix, or all.
pub(super) fn scope_of<'a>(key: Option<&'a str>, prefix: Option<&'a str>) -> Scope<'a> {
    match (key, prefix) {
        (Some(key), _) => Scope::Key(key),
        (None, None | Some("")) => Scope::All,
        (None, Some(prefix)) => Scope::Prefix(prefix),
    }
}

/// Names a write, with as much as is known of it: `revision 12 (by web at 2026-12-26T08:00:00Z)`.
pub(super) fn describe_write(revision: u64, writer: Option<&str>, written: Option<&str>) -> String {
    match (writer, written) {
        (Some(writer), Some(time)) => {
            format!("revision {revision} (by {} at {})", quoted(writer), quoted(time))
        }
        _ => format!("revision {revision}"),
    }
}

impl HistoryChange {
    pub(super) fn describe_write(&self) -> String {
        describe_write(self.revision, self.writer.as_deref(), self.written.as_deref())
    }

    /// Whether the history has a record of this change. Without one, only the value that the change wrote is known.
    pub(super) fn is_recorded(&self) -> bool {
        !matches!(self.previous, Previous::Unknown)
    }

    /// What the change did, as one word.
    pub(super) fn verb(&self) -> &'static str {
        match (self.event, &self.previous) {
            (Event::Delete, _) => "delete",
            (Event::Put, Previous::Absent) => "create",
            (Event::Put, _) => "put",
        }
    }

    /// Whether an undo is worth suggesting, as far as the change itself shows.
    pub(super) fn can_be_undone(&self) -> bool {
        let has_previous = matches!(self.previous, Previous::Absent | Previous::Kept(_));
        self.latest && has_previous && !self.has_replaced_mark() && lock_reason(&self.key).is_none()
    }
}

/// Describes the keys and the revision of a query, as in ` of "db" at revision 12`. The text follows "no change" in a
/// message.
pub(super) fn describe_query(query: &Query<'_>) -> String {
    let keys = match query.scope {
        Scope::Key(key) => format!(" of {key:?}"),
        Scope::Prefix(prefix) => format!(" of a key that begins with {prefix:?}"),
        Scope::All => String::new(),
    };
    match query.revision {
        Some(revision) => format!("{keys} at revision {revision}"),
        None => keys,
    }
}

pub(super) const TTL_NOTE: &str = "locks and most other keys with a time to live leave no history: see the logs of their holders, or keva services";

/// The error for a query that has found nothing.
pub(super) fn nothing_found(query: &Query<'_>) -> Failure {
    let mut subject = describe_query(query);
    if let Scope::Prefix(prefix) = query.scope {
        subject += &pattern_advice(prefix);
    }
    let hint = match query.scope {
        Scope::Key(_) => "for the keys below a prefix use keva history --prefix, and for a revision --rev; ",
        Scope::Prefix(_) | Scope::All => "",
    };
    let omitted = match query.revision {
        Some(_) => {
            String::from(". A write that changed nothing is listed only until the next write of its key")
        }
        None => format!("; {TTL_NOTE}"),
    };
    Failure::no(format!(
        "the history has no change{subject}; {hint}keva status shows whether it is on, and how far back it reaches{omitted}"
    ))
}

/// Warns that the history has dropped some of the changes that the write at `revision` made.
pub(super) fn warn_of_dropped(revision: u64, dropped: u64) {
    warn(&format!(
        "the history has only a part of revision {revision}: it has dropped {dropped} of the changes, and \
         does not know their keys. Unless an earlier undo has restored them, only a backup has those \
         values: see keva restore --help"
    ));
}
