//! Who has made a change, and when.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::common::limits::IDENTITY_BYTES_MAX;
use crate::common::util::bytes::u64_at;
use crate::common::util::fair_queue::ClientId;

/// The latest time that can be written as a date with four digits for the year, in every time zone.
pub const TIME_S_MAX: u64 = 253_402_207_200;
/// The encoded size of an attribution without its writer: the writer's length, and the time.
pub(super) const ATTRIBUTION_HEADER_BYTES: usize = 9;
/// How many writers [`SharedWriters`] remembers: several times as many as a cluster has tokens.
const SHARED_WRITERS_MAX: usize = 4_096;

const _: () = assert!(IDENTITY_BYTES_MAX <= u8::MAX as usize, "the writer's length has one byte");

/// The writer and the time of a change. The writer also selects a quota, and a share of the history.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Attribution {
    /// The leader's wall clock, in seconds since 1970. At most [`TIME_S_MAX`].
    pub time_s: u64,
    /// The name of the client's token, or else its address: 1 to `IDENTITY_BYTES_MAX` bytes.
    pub writer: Writer,
}

/// The name of the client that made a change. It is a single pointer to save memory, because each version and
/// each change holds two names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Writer(Arc<WriterName>);

/// A writer's name, and what each of its changes must know about it.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct WriterName {
    text: Arc<str>,
    is_address: bool,
}

impl Writer {
    /// The name, without a copy.
    pub(crate) fn shared_name(&self) -> Arc<str> {
        Arc::clone(&self.0.text)
    }

    /// Whether the client had no token, and is named by its IP address.
    pub(super) fn is_address(&self) -> bool {
        self.0.is_address
    }
}

impl Deref for Writer {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0.text
    }
}

impl From<String> for Writer {
    fn from(name: String) -> Writer {
        Writer::from(name.as_str())
    }
}

impl From<&str> for Writer {
    fn from(name: &str) -> Writer {
        let is_ipv4 = name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.')) && name.contains('.');
        // No token has a colon in its name.
        let is_address = is_ipv4 || name.contains(':');
        Writer(Arc::new(WriterName { text: name.into(), is_address }))
    }
}

impl From<Writer> for String {
    fn from(writer: Writer) -> String {
        String::from(&*writer)
    }
}

/// The client of a write with this attribution.
pub(crate) fn client_of(attribution: Option<&Attribution>) -> ClientId {
    attribution.map_or(ClientId::default(), |attribution| ClientId::of(&attribution.writer))
}

impl Attribution {
    pub(super) fn is_valid(&self) -> bool {
        (1..=IDENTITY_BYTES_MAX).contains(&self.writer.len()) && self.time_s <= TIME_S_MAX
    }

    /// A copy of this attribution whose time is `millis` milliseconds later.
    pub(super) fn after(self, millis: u64) -> Attribution {
        let time_s = (self.time_s + millis / 1_000).min(TIME_S_MAX);
        Attribution { time_s, ..self }
    }

    pub(super) fn encoded_len(&self) -> usize {
        ATTRIBUTION_HEADER_BYTES + self.writer.len()
    }

    /// Appends the length of the writer, the time, and the writer.
    #[inline(always)]
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let writer_len = u8::try_from(self.writer.len()).expect("a writer is short");
        out.push(writer_len);
        out.extend_from_slice(&self.time_s.to_le_bytes());
        out.extend_from_slice(self.writer.as_bytes());
    }

    /// Decodes what [`Attribution::encode`] has written after the length. `None` if it is invalid.
    pub(super) fn decode(time_and_writer: &[u8], writers: &SharedWriters) -> Option<Attribution> {
        let (time, writer) = time_and_writer.split_at_checked(size_of::<u64>())?;
        let writer = writers.named(std::str::from_utf8(writer).ok()?);
        let attribution = Attribution { time_s: u64_at(time, 0), writer };
        if attribution.is_valid() { Some(attribution) } else { None }
    }
}

/// A cache of the names of recent writers, so that all versions and changes of one writer share one allocation.
#[derive(Clone, Default, Debug)]
pub(crate) struct SharedWriters(BTreeMap<Box<str>, Writer>);

impl SharedWriters {
    /// The writer with this name. A recent one needs no allocation.
    pub(crate) fn named(&self, name: &str) -> Writer {
        self.0.get(name).cloned().unwrap_or_else(|| name.into())
    }

    pub(super) fn share(&mut self, attribution: Attribution) -> Attribution {
        if let Some(writer) = self.0.get(&*attribution.writer) {
            return Attribution { writer: writer.clone(), ..attribution };
        }

        if self.0.len() == SHARED_WRITERS_MAX {
            self.0.clear();
        }
        self.0.insert(Box::from(&*attribution.writer), attribution.writer.clone());
        attribution
    }
}
