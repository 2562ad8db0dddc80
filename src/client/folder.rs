//! Reads all keys of a folder into memory, with their values and types, at one revision.

use serde::Deserialize;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::listing::{ListedKey, Listing};
use crate::client::listing_stream::ListingSink;
use crate::client::value_json::decode_value;
use crate::client::watch::check_set_size;
use crate::common::mark::is_mark;

/// The keys with a prefix, in their order.
#[derive(Default, Debug)]
pub(crate) struct Folder {
    pub(crate) revision: u64,
    pub(crate) keys: Vec<StoredKey>,
}

/// A key with its value.
#[derive(Debug)]
pub(crate) struct StoredKey {
    pub(crate) key: String,
    pub(crate) revision: u64,
    /// Remaining time to live, in seconds.
    pub(crate) ttl: Option<u64>,
    pub(crate) content_type: Option<String>,
    pub(crate) value: Vec<u8>,
}

/// The fields that a listing with values adds to a [`ListedKey`].
#[derive(Deserialize)]
struct ValueJson {
    content_type: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

impl StoredKey {
    /// Decodes a key of a listing with values. `listed` was parsed from `json`.
    pub(crate) fn decode(listed: &ListedKey, json: &str) -> Result<StoredKey, Error> {
        let ValueJson { content_type, value, value_base64 } =
            serde_json::from_str(json).map_err(Error::bad_reply)?;
        let value = decode_value(value, value_base64).map_err(Error::bad_reply)?;
        Ok(StoredKey {
            key: listed.key.clone(),
            revision: listed.revision,
            ttl: listed.ttl,
            content_type,
            value: value.ok_or_else(|| Error::bad_reply("a key has no value"))?,
        })
    }
}

/// Collects the keys of a listing.
#[derive(Default)]
struct FolderSink {
    keys: Vec<StoredKey>,
    bytes: usize,
    /// The first error since the last flush.
    error: Option<Error>,
}

impl ListingSink for FolderSink {
    type Error = Error;

    fn begin(&mut self, _: u64) {}

    fn key(&mut self, listed: &ListedKey, json: &str) {
        match StoredKey::decode(listed, json) {
            Ok(stored) => {
                self.bytes += stored.key.len() + stored.value.len();
                self.keys.push(stored);
            }
            Err(error) => drop(self.error.get_or_insert(error)),
        }
    }

    fn flush(&mut self) -> Result<(), Error> {
        self.error.take().map_or_else(|| check_set_size(self.bytes), Err)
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
