//! Writes a snapshot of the state at one index incrementally, while later entries are applied.
//!
//! Idempotency records and versions come first, in log order. They are bounded and immutable, so the snapshot
//! shares them with the state. The items come from a [`FrozenView`].

use std::collections::VecDeque;
use std::sync::Arc;

use crate::kv::frozen_view::FrozenView;
use crate::kv::idempotency::Record;
use crate::kv::item_format::{encode_item, hash_item};
use crate::kv::items::Items;
use crate::kv::sections::Sections;
use crate::kv::session::Sessions;
use crate::kv::snapshot::{Header, encode_record, hash_record};
use crate::kv::state_hash::StateHash;
use crate::kv::version::Version;
use crate::kv::version_format::{encode_version, hash_version};

/// A snapshot in progress.
#[derive(Clone, Debug)]
pub(super) struct Capture {
    /// The final length of the snapshot, in bytes.
    bytes: u64,
    written: u64,
    /// The encoded header, sessions and sections. Empty once they are written.
    frame: Vec<u8>,
    /// The records that are not written yet.
    records: VecDeque<Arc<Record>>,
    /// The versions that are not written yet.
    versions: VecDeque<Arc<Version>>,
    pub(super) view: FrozenView,
    /// The hash of everything written so far.
    pub(super) hash: StateHash,
}

impl Capture {
    pub(super) fn new(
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
            versions: sections.versions.shared().into(),
            view: FrozenView::new(header.applied_index),
            hash: header.hash(sessions, sections),
        }
    }

    /// Appends about `budget` bytes to `out`, and at most one item, record or version more. `items` is the current
    /// state. Returns whether the snapshot is complete.
    pub(super) fn write(&mut self, items: &Items, out: &mut Vec<u8>, budget: usize) -> bool {
        let Capture { records, versions, view, hash, .. } = self;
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
            let Some(version) = versions.pop_front() else { break };
            encode_version(&version, out);
            hash_version(hash, &version);
        }

        let budget_left = full_len.saturating_sub(out.len());
        let is_complete = view.scan(items, budget_left, |key, item| {
            let item_start = out.len();
            encode_item(key, item, out);
            hash_item(hash, key, item);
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
}
