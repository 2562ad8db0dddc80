//! Writes a snapshot of the state at one index incrementally, while later entries are applied.
//!
//! Idempotency records and versions come first, in log order. They are bounded, and the snapshot shares
//! their bytes with the state. The items come from a [`FrozenView`].

use std::collections::VecDeque;
use std::sync::Arc;

use crate::common::limits::SNAPSHOT_SLICE_BYTES;
use crate::node::kv::idempotency::Record;
use crate::node::kv::items::Items;
use crate::node::kv::range::KeyRange;
use crate::node::kv::session::Sessions;
use crate::node::kv::snapshot::format::{Header, encode_record, hash_record};
use crate::node::kv::snapshot::item_format::{encode_item_head, hash_item};
use crate::node::kv::snapshot::sections::Sections;
use crate::node::kv::snapshot::state_hash::StateHash;
use crate::node::kv::versions::list::FrozenVersions;
use crate::node::kv::views::frozen_view::FrozenView;

/// A snapshot in progress.
#[derive(Clone, Debug)]
pub(in crate::node::kv) struct Capture {
    /// The final length of the snapshot, in bytes.
    bytes: u64,
    written: u64,
    /// The encoded header, sessions and sections. Empty once they are written.
    frame: Vec<u8>,
    /// The records that are not written yet.
    records: VecDeque<Arc<Record>>,
    /// The versions that are not written yet.
    versions: FrozenVersions,
    pub(in crate::node::kv) view: FrozenView,
    /// The last item's value, if it is written in slices, and how much of it is written.
    long_value: Option<(Arc<[u8]>, usize)>,
    /// The hash of everything written so far.
    pub(in crate::node::kv) hash: StateHash,
}

impl Capture {
    pub(in crate::node::kv) fn new(
        header: &Header,
        sessions: &Sessions,
        sections: Sections<'_>,
        records: VecDeque<Arc<Record>>,
    ) -> Capture {
        Capture {
            bytes: header.bytes,
            written: 0,
            frame: header.encode(sessions, sections),
            records,
            versions: sections.versions.freeze(),
            view: FrozenView::new(header.applied_index, KeyRange::default()),
            long_value: None,
            hash: header.hash(sessions, sections),
        }
    }

    /// Appends about `budget` bytes to `out`, and at most one item, record, version or slice of a long value
    /// more. `items` is the current state. Returns whether the snapshot is complete.
    pub(in crate::node::kv) fn write(&mut self, items: &Items, out: &mut Vec<u8>, budget: usize) -> bool {
        if self.long_value.is_some() {
            self.write_long_value(out, budget);
            return false;
        }

        let Capture { records, versions, view, long_value, hash, .. } = self;
        let start = out.len();
        let budget = budget.max(1);
        let full_len = start.saturating_add(budget);

        out.append(&mut self.frame);
        while out.len() < full_len {
            let Some(record) = records.pop_front() else { break };
            encode_record(&record, out);
            hash_record(hash, &record);
        }
        while out.len() < full_len {
            let Some(version) = versions.take_next() else { break };
            version.encode(out);
            version.hash(hash);
        }

        let budget_left = full_len.saturating_sub(out.len());
        let is_complete = view.scan(items, budget_left, |key, item| {
            let item_start = out.len();
            encode_item_head(key, item, out);
            hash_item(hash, key, item);
            if item.value.len() > budget.max(SNAPSHOT_SLICE_BYTES) {
                // This uses up the budget, so no other item follows.
                *long_value = Some((Arc::clone(&item.value), 0));
                return item.value.len();
            }
            out.extend_from_slice(&item.value);
            out.len() - item_start
        });
        if is_complete {
            out.extend_from_slice(&hash.get().to_le_bytes());
        }

        self.written += (out.len() - start) as u64;
        if is_complete {
            assert!(self.written == self.bytes, "the snapshot must have the announced length");
        }
        is_complete
    }

    /// Appends the next slice of a value that is written in several steps. Appending it whole would put a second copy
    /// of it in memory.
    fn write_long_value(&mut self, out: &mut Vec<u8>, budget: usize) {
        let Some((value, offset)) = self.long_value.take() else { return };
        let end = value.len().min(offset.saturating_add(budget.max(SNAPSHOT_SLICE_BYTES)));
        out.extend_from_slice(&value[offset..end]);
        self.written += (end - offset) as u64;
        if end < value.len() {
            self.long_value = Some((value, end));
        }
    }
}
