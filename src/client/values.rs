//! Reads the values of many chosen keys in a few requests.
//!
//! A listing without values shows the sizes first. So a range of values never includes many needless bytes.

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::folder::StoredKey;
use crate::client::listing::{ListedKey, Listing};
use crate::client::listing_stream::ListingSink;
use crate::client::scan::{KeyGroup, Targets, key_range};

/// The maximum number of bytes of needless keys and values that are read to save a round trip.
const GAP_BYTES_MAX: u64 = 1 << 20;
/// The maximum number of bytes of values that are read in pages. More are read as a stream, which takes one round
/// trip, but also a new connection.
const PAGED_BYTES_MAX: u64 = 512 << 10;

/// A key with its present value.
pub(crate) struct KeyValue {
    pub(crate) key: String,
    pub(crate) revision: u64,
    pub(crate) value: Vec<u8>,
}

/// A range of keys whose values are read with one listing.
struct ValueRange {
    first: String,
    last: String,
    /// The size of all keys and values in the range.
    bytes: u64,
}

/// Joins the keys whose values are wanted into ranges. It gets the keys of a listing, in their order.
#[derive(Default)]
pub(crate) struct ValueRanges {
    ranges: Vec<ValueRange>,
    /// The size of the keys and values since the end of the last range. `None` if it is unknown.
    gap_bytes: Option<u64>,
}

impl ValueRanges {
    /// Adds a wanted key to the last range, or begins a new range. Any other key widens the gap.
    pub(crate) fn add(&mut self, listed: &ListedKey, is_wanted: bool) {
        let bytes = listed.key.len() as u64 + listed.size;
        if !is_wanted {
            self.gap_bytes = self.gap_bytes.map(|gap_bytes| gap_bytes + bytes);
            return;
        }

        if let Some(range) = self.ranges.last_mut()
            && let Some(gap_bytes) = self.gap_bytes
            && gap_bytes <= GAP_BYTES_MAX
        {
            range.last.clone_from(&listed.key);
            range.bytes += gap_bytes + bytes;
        } else {
            self.ranges.push(ValueRange { first: listed.key.clone(), last: listed.key.clone(), bytes });
        }
        self.gap_bytes = Some(0);
    }

    /// Ends the last range, because the listing jumps over keys of an unknown size.
    pub(crate) fn note_jump(&mut self) {
        self.gap_bytes = None;
    }
}

impl Call<'_> {
    /// Calls `take` with the existing keys of the group, and with some other keys between them.
    pub(crate) fn read_values(
        &mut self,
        group: KeyGroup<'_>,
        take: impl FnMut(KeyValue),
    ) -> Result<(), Error> {
        let mut ranges = ValueRanges::default();
        self.scan_keys(group.prefix, Targets::Keys(group.keys), |page| {
            ranges.note_jump();
            for listed in &page {
                ranges.add(listed, group.keys.binary_search(&listed.key.as_str()).is_ok());
            }
        })?;
        self.read_ranges(group.prefix, &ranges, take)
    }

    /// Calls `take` with each key in the ranges.
    pub(crate) fn read_ranges(
        &mut self,
        prefix: &str,
        ranges: &ValueRanges,
        mut take: impl FnMut(KeyValue),
    ) -> Result<(), Error> {
        let mut sink = ValueSink { take: &mut take };
        for range in &ranges.ranges {
            let listing = key_range(prefix, &range.first, &range.last);
            if range.bytes > PAGED_BYTES_MAX {
                self.stream_or_page_keys(Listing { with_values: true, ..listing }, &mut sink)?;
            } else {
                self.each_valued_key(listing, |valued| {
                    sink.add(StoredKey::try_from(valued).map_err(Error::bad_reply)?);
                    Ok::<(), Error>(())
                })?;
            }
        }
        Ok(())
    }
}

/// Decodes the values of a listing.
struct ValueSink<'a> {
    take: &'a mut dyn FnMut(KeyValue),
}

impl ValueSink<'_> {
    fn add(&mut self, stored: StoredKey) {
        let StoredKey { key, revision, value, .. } = stored;
        (self.take)(KeyValue { key, revision, value });
    }
}

impl ListingSink for ValueSink<'_> {
    type Line = StoredKey;
    type Error = Error;

    fn begin(&mut self, _: u64) {}

    fn key(&mut self, stored: StoredKey, _: &str) {
        self.add(stored);
    }

    fn flush(&mut self) -> Result<(), Error> {
        Ok(())
    }
}
