//! Who has made a change, and when.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::limits::IDENTITY_BYTES_MAX;
use crate::util::bytes::u64_at;

/// The format level from which writes have an attribution, and keys have versions.
pub const HISTORY_LEVEL: u16 = 3;
/// The latest time that can be written as a date with four digits for the year, in every time zone.
pub const TIME_S_MAX: u64 = 253_402_207_200;
/// The encoded size of an attribution without its writer: the writer's length, and the time.
pub(super) const ATTRIBUTION_HEADER_BYTES: usize = 9;
/// How many attributions [`SharedAttributions`] remembers.
const SHARED_MAX: usize = 1_024;

const _: () = assert!(IDENTITY_BYTES_MAX <= u8::MAX as usize, "the writer's length has one byte");

/// The writer and the time of a change. They are for people: nothing is decided by them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Attribution {
    /// The leader's wall clock, in seconds since 1970. At most [`TIME_S_MAX`].
    pub time_s: u64,
    /// The name of the client's token, or else its address: 1 to `IDENTITY_BYTES_MAX` bytes.
    pub writer: String,
}

impl Attribution {
    pub(super) fn is_valid(&self) -> bool {
        (1..=IDENTITY_BYTES_MAX).contains(&self.writer.len()) && self.time_s <= TIME_S_MAX
    }

    /// The same writer, this many milliseconds later.
    pub(super) fn after(self, millis: u64) -> Attribution {
        let time_s = (self.time_s + millis / 1_000).min(TIME_S_MAX);
        Attribution { time_s, ..self }
    }

    pub(super) fn encoded_len(&self) -> usize {
        ATTRIBUTION_HEADER_BYTES + self.writer.len()
    }

    /// Appends the length of the writer, the time, and the writer.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let writer_len = u8::try_from(self.writer.len()).expect("a writer is short");
        out.push(writer_len);
        out.extend_from_slice(&self.time_s.to_le_bytes());
        out.extend_from_slice(self.writer.as_bytes());
    }

    /// Decodes what [`Attribution::encode`] has written after the length. `None` if it is invalid.
    pub(super) fn decode(time_and_writer: &[u8]) -> Option<Attribution> {
        let (time, writer) = time_and_writer.split_at_checked(size_of::<u64>())?;
        let writer = std::str::from_utf8(writer).ok()?.to_owned();
        let attribution = Attribution { time_s: u64_at(time, 0), writer };
        if attribution.is_valid() { Some(attribution) } else { None }
    }
}

/// Recent attributions. The keys that a client writes within one second share one, and its memory.
#[derive(Clone, Default, Debug)]
pub(super) struct SharedAttributions(BTreeSet<Arc<Attribution>>);

impl SharedAttributions {
    pub(super) fn share(&mut self, attribution: Attribution) -> Arc<Attribution> {
        if let Some(shared) = self.0.get(&attribution) {
            return Arc::clone(shared);
        }

        if self.0.len() == SHARED_MAX {
            self.0.clear();
        }
        let shared = Arc::new(attribution);
        self.0.insert(Arc::clone(&shared));
        shared
    }
}
