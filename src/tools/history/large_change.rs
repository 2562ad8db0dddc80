//! The [marks](crate::common::mark) of large changes in the history.
//!
//! The write of a mark is never undone alone: readers would then get a folder that is half changed. The way back is an undo
//! of the whole folder, to the revision before its mark.

use crate::client::Client;
use crate::client::history::{Event, HistoryChange, Previous, Query, Scope};
use crate::common::mark::is_mark;
use crate::tools::failure::Failure;
use crate::tools::next_command;

/// How many of a folder's newest changes show whether it still changes. The first ones may be those of its marks.
const NEWEST_CHANGES: usize = 1_000;

impl HistoryChange {
    /// Whether the key was a mark before this change.
    pub(super) fn has_replaced_mark(&self) -> bool {
        matches!(&self.previous, Previous::Kept(old) if is_mark(&self.key, old.content_type.as_deref()))
    }
}

/// Whether a change has replaced a mark, or has written one that still exists.
pub(super) fn is_of_mark(client: &mut Client, change: &HistoryChange) -> Result<bool, Failure> {
    if change.has_replaced_mark() {
        return Ok(true);
    }
    if !change.key.ends_with('/') || !change.latest || change.event != Event::Put || change.size != Some(0) {
        return Ok(false);
    }
    Ok(client.call().get(&change.key)?.is_some_and(|item| is_mark(&change.key, item.content_type.as_deref())))
}

/// The command that takes a folder back to the state before the mark that `change` has written or deleted. `None` if the
/// history lacks the creation of that mark.
pub(super) fn way_back(client: &mut Client, change: &HistoryChange) -> Result<Option<String>, Failure> {
    let query = Query { scope: Scope::Key(&change.key), revision: None, limit: None, with_values: false };
    let mut revision = change.revision;
    for earlier in client.call().history(&query)?.changes {
        if earlier.revision != revision {
            continue;
        }
        match earlier.previous {
            Previous::Absent => {
                return Ok(Some(next_command::undo_to(revision - 1, Scope::Prefix(&change.key))));
            }
            Previous::Kept(old) => revision = old.revision,
            Previous::NotKept { .. } | Previous::Unknown => break,
        }
    }
    Ok(None)
}

/// Whether a key with this prefix, other than a mark, was changed after `revision`.
pub(super) fn has_continued(client: &mut Client, prefix: &str, revision: u64) -> Result<bool, Failure> {
    let query = Query {
        scope: Scope::Prefix(prefix),
        revision: None,
        limit: Some(NEWEST_CHANGES),
        with_values: false,
    };
    let changes = client.call().history(&query)?.changes;
    Ok(changes.iter().any(|change| change.revision > revision && !change.key.ends_with('/')))
}
