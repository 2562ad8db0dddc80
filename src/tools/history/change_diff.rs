//! `keva history --diff`: what one change has done to its value.

use crate::client::history::{Event, HistoryChange, OldValue, Previous};
use crate::client::{Call, Refusal};
use crate::common::util::columns::{BOLD, painted};
use crate::tools::failure::Failure;
use crate::tools::terminal::diff::compare;
use crate::tools::terminal::table::quoted;

/// A heading for the change, and its diff or the reason why there is none.
pub(super) fn describe(
    call: &mut Call<'_>,
    change: &HistoryChange,
    has_colours: bool,
) -> Result<String, Failure> {
    let heading = format!("{}: {} {}", change.describe_write(), change.verb(), quoted(&change.key));
    let heading = painted(&heading, BOLD, has_colours);

    let old: &[u8] = match &change.previous {
        Previous::Absent => b"",
        Previous::Kept(OldValue { bytes: Some(bytes), .. }) => bytes,
        _ => return Ok(format!("{heading}\n(the value before this change is not kept)\n")),
    };
    let Some(new) = value_after(call, change)? else {
        return Ok(format!("{heading}\n(the value that this change wrote is not kept)\n"));
    };
    Ok(format!("{heading}\n{}", compare(old, &new, has_colours)))
}

/// The value after a change, if it is kept. A deleted key counts as empty.
fn value_after(call: &mut Call<'_>, change: &HistoryChange) -> Result<Option<Vec<u8>>, Failure> {
    if change.event == Event::Delete {
        return Ok(Some(Vec::new()));
    }
    if !change.kept {
        return Ok(None);
    }

    match call.get_at(&change.key, change.revision, false) {
        Ok(item) => Ok(Some(item.value)),
        Err(error) if error.is_refused(Refusal::VersionGone) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
