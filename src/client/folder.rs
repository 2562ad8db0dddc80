//! Reads all keys of a folder into memory, with their values and types, at one revision.

use serde::Deserialize;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::listing::{Listing, ValuedKey};
use crate::client::listing_stream::{ListingLine, ListingSink};
use crate::client::watch::check_set_size;
use crate::common::mark::is_mark;

/// The keys with a prefix, in their order.
#[derive(Default, Debug)]
pub(crate) struct Folder {
    pub(crate) revision: u64,
    pub(crate) keys: Vec<StoredKey>,
}

/// A key with its decoded value.
#[derive(Deserialize, Debug)]
#[serde(try_from = "ValuedKey")]
pub(crate) struct StoredKey {
    pub(crate) key: String,
    pub(crate) revision: u64,
    /// Remaining time to live, in seconds.
    pub(crate) ttl: Option<u64>,
    pub(crate) content_type: Option<String>,
    pub(crate) value: Vec<u8>,
}

impl TryFrom<ValuedKey> for StoredKey {
    type Error = String;

    fn try_from(valued: ValuedKey) -> Result<StoredKey, String> {
        let ValuedKey { key, revision, ttl, content_type, value, .. } = valued;
        Ok(StoredKey { key, revision, ttl, content_type, value: value.decode()? })
    }
}

impl ListingLine for StoredKey {
    fn key(&self) -> &str {
        &self.key
    }
}

/// Collects the keys of a listing.
#[derive(Default)]
struct FolderSink {
    keys: Vec<StoredKey>,
    bytes: usize,
}

impl ListingSink for FolderSink {
    type Line = StoredKey;
    type Error = Error;

    fn begin(&mut self, _: u64) {}

    fn key(&mut self, stored: StoredKey, _: &str) {
        self.bytes += stored.key.len() + stored.value.len();
        self.keys.push(stored);
    }

    fn flush(&mut self) -> Result<(), Error> {
        check_set_size(self.bytes)
    }
}

impl Call<'_> {
    /// Reads the keys with a prefix. It reads them again after each large change that is in progress, until the call's
    /// timeout.
    pub(crate) fn read_folder(&mut self, prefix: &str) -> Result<Folder, Error> {
        let mut deadline = self.mark_deadline();
        loop {
            let mut sink = FolderSink::default();
            let revision =
                self.stream_keys(Listing { with_values: true, ..Listing::of(prefix) }, &mut sink)?;
            match sink.keys.iter().find(|stored| is_mark(&stored.key, stored.content_type.as_deref())) {
                Some(mark) => self.outwait_mark(&mark.key, &mut deadline)?,
                None => return Ok(Folder { revision, keys: sink.keys }),
            }
        }
    }
}
