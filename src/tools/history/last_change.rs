//! `keva undo --last-change`: looks past the writes that have only repeated a key's value.

use crate::client::Client;
use crate::client::history::{HistoryChange, Previous, Query, Scope};
use crate::tools::failure::Failure;
use crate::tools::history::changes::nothing_found;
use crate::tools::history::undo_plan::{Merged, Selection, is_same_value};
use crate::tools::next_command;
use crate::tools::terminal::table::quoted;

/// Selects the last write that has changed the key's value. Later writes of the same value are merged with it into one
/// change.
pub(super) fn select(client: &mut Client, key: &str) -> Result<Selection, Failure> {
    let query = Query { scope: Scope::Key(key), revision: None, limit: None, with_values: true };
    let mut changes = client.call().history(&query)?.changes.into_iter();
    let Some(last) = changes.next() else { return Err(nothing_found(&query)) };
    let mut whole = Merged::of(last);
    let merged = &mut whole.change;
    let mut subject = merged.describe_write();
    let mut revision = merged.revision;

    // If the key has changed again, the plan says so.
    let item = client.call().get(key)?.filter(|item| item.revision == merged.revision);
    let mut versions = changes.filter(HistoryChange::is_recorded).peekable();
    if !merged.is_recorded() {
        return Err(gap_before(key, merged.revision, versions.next()));
    }
    while let (Some(item), Previous::Kept(old)) = (&item, &merged.previous)
        && is_same_value(item, old)
    {
        let Some(earlier) = versions.next_if(|earlier| earlier.revision == old.revision) else {
            return Err(gap_before(key, old.revision, versions.next()));
        };
        subject = earlier.describe_write();
        revision = earlier.revision;
        merged.previous = earlier.previous;
    }

    if matches!(merged.previous, Previous::Absent) {
        return Err(Failure::no(format!(
            "{} has had no other value since it was created; to delete it, use keva rm",
            quoted(key)
        )));
    }

    let command = next_command::undo_to(revision - 1, query.scope);
    Ok(Selection { changes: [(key.to_owned(), whole)].into(), subject, command, gap: None, read_at: None })
}

/// The error if the history does not say what `revision` has replaced. `older` is the newest change before it.
fn gap_before(key: &str, revision: u64, older: Option<HistoryChange>) -> Failure {
    let advice = match older {
        Some(_) => format!("it has older changes: see {}, and keva get --at", next_command::history(key)),
        None => String::from("only a backup may have it: see keva restore --help"),
    };
    Failure::no(format!(
        "{} has had its value at least since revision {revision}, and the history no longer has the one before; \
         {advice}",
        quoted(key)
    ))
}
