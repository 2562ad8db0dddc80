//! `keva history --diff`: what each change has done to its value.
//!
//! The history gives the value that a change has replaced. The value that it wrote is either the key's present value,
//! or the one that a newer change has replaced. Both can be read for many keys at once.

use std::collections::BTreeMap;

use crate::client::history::{Event, HistoryChange, OldValue, Previous, Query, Scope};
use crate::client::values::KeyValue;
use crate::client::{Call, Error, Refusal};
use crate::common::util::columns::{BOLD, painted};
use crate::tools::failure::Failure;
use crate::tools::terminal::diff::compare;
use crate::tools::terminal::table::quoted;

/// The most replaced values that are read one by one. For more, the newer history of the keys is read.
const SINGLE_READS_MAX: usize = 8;
/// The size of present values after which their diffs are printed, and their memory is freed.
const BATCH_BYTES_MAX: u64 = 8 << 20;

/// Describes the changes of a query, newest first.
pub(super) struct Differ<'a> {
    scope: Scope<'a>,
    has_colours: bool,
    /// The values that changes have written, by key and revision. The size of the history bounds the replaced ones.
    written: BTreeMap<(String, u64), Vec<u8>>,
    has_read_history: bool,
}

impl<'a> Differ<'a> {
    pub(super) fn new(scope: Scope<'a>, has_colours: bool) -> Differ<'a> {
        Differ { scope, has_colours, written: BTreeMap::new(), has_read_history: false }
    }

    /// Calls `take` with the descriptions of the changes, several at a time.
    pub(super) fn describe_page(
        &mut self,
        call: &mut Call<'_>,
        changes: &[HistoryChange],
        mut take: impl FnMut(Vec<String>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.note_replaced(changes);
        let missing = self.missing(changes).filter(|change| !change.latest).count();
        if missing > SINGLE_READS_MAX && !self.has_read_history {
            self.read_history(call)?;
        }

        for batch in batches(changes) {
            self.read_present(call, batch)?;
            let mut texts = Vec::new();
            for change in batch {
                texts.push(self.describe(call, change)?);
            }
            take(texts)?;
        }
        Ok(())
    }

    fn note_replaced(&mut self, changes: &[HistoryChange]) {
        for change in changes {
            if let Previous::Kept(OldValue { revision, bytes: Some(bytes), .. }) = &change.previous {
                self.written.insert((change.key.clone(), *revision), bytes.clone());
            }
        }
    }

    /// The changes whose diff needs a value that has not been read yet.
    fn missing<'c>(&self, changes: &'c [HistoryChange]) -> impl Iterator<Item = &'c HistoryChange> {
        changes.iter().filter(|change| {
            let has_diff = change.event == Event::Put && change.kept && value_before(change).is_some();
            has_diff && !self.written.contains_key(&(change.key.clone(), change.revision))
        })
    }

    /// Reads the changes that a revision or a filter has left out.
    fn read_history(&mut self, call: &mut Call<'_>) -> Result<(), Error> {
        self.has_read_history = true;
        let query = Query { scope: self.scope, revision: None, limit: None, with_values: true };
        call.each_history_page(&query, |_, changes: Vec<HistoryChange>| {
            self.note_replaced(&changes);
            Ok::<(), Error>(())
        })?;
        Ok(())
    }

    fn read_present(&mut self, call: &mut Call<'_>, changes: &[HistoryChange]) -> Result<(), Error> {
        let latest = self.missing(changes).filter(|change| change.latest);
        let mut keys: Vec<&str> = latest.map(|change| change.key.as_str()).collect();
        // One request for its value is cheaper than two listings.
        if keys.len() == 1 {
            return Ok(());
        }
        keys.sort_unstable();

        for group in call.listable_groups(&keys)? {
            call.read_values(group, |KeyValue { key, revision, value, .. }| {
                if group.keys.binary_search(&key.as_str()).is_ok() {
                    self.written.insert((key, revision), value);
                }
            })?;
        }
        Ok(())
    }

    /// A heading for the change, and its diff or the reason why there is none.
    fn describe(&mut self, call: &mut Call<'_>, change: &HistoryChange) -> Result<String, Error> {
        let heading = format!("{}: {} {}", change.describe_write(), change.verb(), quoted(&change.key));
        let heading = painted(&heading, BOLD, self.has_colours);

        let Some(old) = value_before(change) else {
            return Ok(format!("{heading}\n(the value before this change is not kept)\n"));
        };
        let Some(new) = self.value_after(call, change)? else {
            return Ok(format!("{heading}\n(the value that this change wrote is not kept)\n"));
        };
        Ok(format!("{heading}\n{}", compare(old, &new, self.has_colours)))
    }

    /// The value after a change, if it is kept. A deleted key counts as empty.
    fn value_after(&mut self, call: &mut Call<'_>, change: &HistoryChange) -> Result<Option<Vec<u8>>, Error> {
        if change.event == Event::Delete {
            return Ok(Some(Vec::new()));
        }
        if !change.kept {
            return Ok(None);
        }
        if let Some(value) = self.written.remove(&(change.key.clone(), change.revision)) {
            return Ok(Some(value));
        }

        match call.get_at(&change.key, change.revision, false) {
            Ok(item) => Ok(Some(item.value)),
            Err(error) if error.is_refused(Refusal::VersionGone) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The value before a change, if it is kept. A new key counts as empty.
fn value_before(change: &HistoryChange) -> Option<&[u8]> {
    match &change.previous {
        Previous::Absent => Some(b""),
        Previous::Kept(old) => old.bytes.as_deref(),
        Previous::Unknown | Previous::NotKept { .. } => None,
    }
}

/// Splits the changes, so that each part ends when its values have reached [`BATCH_BYTES_MAX`].
fn batches(changes: &[HistoryChange]) -> impl Iterator<Item = &[HistoryChange]> {
    let mut bytes = 0;
    changes.chunk_by(move |change, _| {
        bytes += change.size.unwrap_or(0);
        let has_room = bytes < BATCH_BYTES_MAX;
        if !has_room {
            bytes = 0;
        }
        has_room
    })
}
