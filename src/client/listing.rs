//! Lists keys page by page. Each page has its own revision.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::transport::request::{KEYS_PATH, Request};
use crate::client::value_json::ValueFields;

/// Which keys to list.
#[derive(Clone, Default, Debug)]
pub struct Listing<'a> {
    pub(crate) prefix: &'a str,
    /// The inclusive lower bound of the keys to list.
    pub(crate) start: Option<String>,
    /// The exclusive lower bound of the keys to list.
    pub(crate) after: Option<String>,
    /// The exclusive upper bound of the keys to list.
    pub(crate) end: Option<String>,
    /// The maximum number of keys in a page. `None`: the node's default.
    pub(crate) limit: Option<usize>,
    pub with_values: bool,
    /// Allows a stale read: the node answers from its local state.
    pub(crate) is_stale: bool,
}

/// A key of a listing, without its value.
#[derive(Deserialize, Debug)]
pub struct ListedKey {
    pub(crate) key: String,
    pub(crate) revision: u64,
    pub(crate) size: u64,
    /// Remaining time to live, in seconds.
    pub(crate) ttl: Option<u64>,
    pub(crate) writer: Option<String>,
    pub(crate) written: Option<String>,
    #[serde(default)]
    pub(crate) renewed: bool,
}

/// A key of a listing, with its value.
#[derive(Deserialize, Debug)]
#[serde(from = "KeyJson")]
pub(crate) struct ValuedKey {
    pub(crate) key: String,
    pub(crate) revision: u64,
    pub(crate) size: u64,
    /// Remaining time to live, in seconds.
    pub(crate) ttl: Option<u64>,
    pub(crate) content_type: Option<String>,
    pub(crate) value: ValueFields,
}

/// A listed key with hints at what it is used for: the start of its value, and whether clients wait for it.
#[derive(Deserialize, Debug)]
#[serde(from = "KeyJson")]
pub(crate) struct Preview {
    pub(crate) listed: ListedKey,
    /// At least the beginning of the value, if it is text.
    pub(crate) text: Option<String>,
    pub(crate) content_type: Option<String>,
    /// Whether clients are queued for the key as a lock, or for a semaphore slot in its folder.
    pub(crate) is_awaited: bool,
}

/// The wire format of a key with its value or its preview. With `serde(flatten)`, the parser would copy each field twice.
#[derive(Deserialize)]
struct KeyJson {
    key: String,
    revision: u64,
    size: u64,
    ttl: Option<u64>,
    writer: Option<String>,
    written: Option<String>,
    #[serde(default)]
    renewed: bool,
    content_type: Option<String>,
    #[serde(alias = "preview")]
    value: Option<String>,
    value_base64: Option<String>,
}

impl From<KeyJson> for ValuedKey {
    fn from(json: KeyJson) -> ValuedKey {
        let KeyJson { key, revision, size, ttl, content_type, value, value_base64, .. } = json;
        ValuedKey { key, revision, size, ttl, content_type, value: ValueFields { value, value_base64 } }
    }
}

impl From<KeyJson> for Preview {
    fn from(json: KeyJson) -> Preview {
        let KeyJson { key, revision, size, ttl, writer, written, renewed, content_type, value, .. } = json;
        let listed = ListedKey { key, revision, size, ttl, writer, written, renewed };
        Preview { listed, text: value, content_type, is_awaited: false }
    }
}

impl Preview {
    /// Sets `is_awaited`, given the names of all lock queues.
    pub(super) fn note_queues(&mut self, queues: &BTreeSet<String>) {
        let key = &self.listed.key;
        let folder = parent_folder(key);
        self.is_awaited = queues.contains(key) || queues.contains(folder);
    }
}

/// The result of checking whether any key has a given prefix.
pub(crate) struct Probe {
    pub(crate) has_keys: bool,
    /// The revision of the cluster.
    pub(crate) revision: u64,
}

/// One page of a listing, as the node sends it.
#[derive(Deserialize)]
pub(crate) struct PageJson<K> {
    pub(super) revision: u64,
    pub(crate) keys: Vec<K>,
    /// The last key of this page, if more pages follow.
    pub(super) next: Option<String>,
}

/// One page of the listing of one level.
#[derive(Deserialize)]
struct LevelJson {
    keys: Vec<ListedKey>,
    folders: Vec<FolderJson>,
    next: Option<String>,
}

#[derive(Deserialize)]
struct FolderJson {
    folder: String,
}

/// One page of the list of lock queues below a prefix.
#[derive(Deserialize)]
struct QueuesJson {
    lines: Vec<QueueJson>,
    next: Option<String>,
}

/// One entry in the list of lock queues.
#[derive(Deserialize)]
struct QueueJson {
    /// What the queue waits for: the key of a lock, or the prefix of a semaphore's slots.
    line: String,
}

/// The folder that a key is in, with its slash. It is empty for a key without a slash.
pub(crate) fn parent_folder(key: &str) -> &str {
    key.trim_end_matches(|character| character != '/')
}

impl<'a> Listing<'a> {
    #[must_use]
    pub fn of(prefix: &'a str) -> Listing<'a> {
        Listing { prefix, ..Listing::default() }
    }

    pub(crate) fn limited(prefix: &'a str, limit: usize) -> Listing<'a> {
        Listing { limit: Some(limit), ..Listing::of(prefix) }
    }

    /// Builds the listing's request, without the parameter `after`, which changes from page to page.
    pub(crate) fn request(&self) -> Request {
        Request::get(KEYS_PATH)
            .parameter("prefix", self.prefix)
            .maybe_parameter("limit", self.limit)
            .maybe_parameter("start", self.start.as_ref())
            .maybe_parameter("end", self.end.as_ref())
            .flag_if("values", self.with_values)
            .consistency(self.is_stale)
    }
}

impl Call<'_> {
    pub(crate) fn first_page(&mut self, listing: Listing<'_>) -> Result<Vec<ListedKey>, Error> {
        Ok(self.page(listing.request(), listing.after)?.keys)
    }

    /// Calls `take` with each key. Only a page of them is in memory at a time.
    pub(crate) fn each_key<E: From<Error>>(
        &mut self,
        listing: Listing<'_>,
        mut take: impl FnMut(ListedKey) -> Result<(), E>,
    ) -> Result<(), E> {
        self.each_page(&listing.request(), listing.after, |page| {
            page.keys.into_iter().try_for_each(&mut take)
        })
    }

    /// Like [`Call::each_key`], but adds the start of each key's value, and whether clients are queued for the key.
    pub(crate) fn each_preview(
        &mut self,
        listing: Listing<'_>,
        mut take: impl FnMut(Preview),
    ) -> Result<(), Error> {
        let queues = self.queue_names(listing.prefix)?;
        let request = listing.request().flag("preview");
        self.each_page(&request, listing.after, |page: PageJson<Preview>| {
            for mut preview in page.keys {
                preview.note_queues(&queues);
                take(preview);
            }
            Ok(())
        })
    }

    /// Like [`Call::each_key`], with the values. Returns the revision of the first page.
    pub(crate) fn each_valued_key<E: From<Error>>(
        &mut self,
        listing: Listing<'_>,
        mut take: impl FnMut(ValuedKey) -> Result<(), E>,
    ) -> Result<u64, E> {
        let mut first_revision = u64::MAX;
        self.each_page(&listing.request().flag("values"), listing.after, |page| {
            first_revision = first_revision.min(page.revision);
            page.keys.into_iter().try_for_each(&mut take)
        })?;
        Ok(first_revision)
    }

    /// The keys and folders on the level of a prefix, unless they are more than `limit`. A node answers from its local
    /// state.
    pub(crate) fn level(&mut self, prefix: &str, limit: usize) -> Result<Option<Vec<String>>, Error> {
        let listing = Listing { is_stale: true, ..Listing::limited(prefix, limit) };
        let request = listing.request().flag("folders").header("Accept", "application/json");
        let LevelJson { keys, folders, next } = self.execute(request)?.parse()?;
        let mut names: Vec<String> = keys.into_iter().map(|listed| listed.key).collect();
        names.extend(folders.into_iter().map(|listed| listed.folder));
        names.sort_unstable();
        Ok(if next.is_none() { Some(names) } else { None })
    }

    pub(crate) fn probe(&mut self, prefix: &str) -> Result<Probe, Error> {
        let reply = self.execute(Listing::limited(prefix, 1).request())?;
        Ok(Probe {
            has_keys: !reply.body.is_empty(),
            revision: reply.head.number("keva-revision").unwrap_or(0),
        })
    }

    /// Whether the client has the right to list this prefix.
    pub(crate) fn may_list(&mut self, prefix: &str) -> Result<bool, Error> {
        match self.probe(prefix) {
            Ok(_) => Ok(true),
            Err(error) if error.is_unanswered() => Err(error),
            Err(error) => Ok(!error.is_denied()),
        }
    }

    /// Counts the keys with a prefix. Returns the node's raw reply: a line of text, or JSON.
    pub(crate) fn count(&mut self, prefix: &str, is_json: bool) -> Result<Vec<u8>, Error> {
        let mut request = Listing::of(prefix).request().flag("count");
        if is_json {
            request = request.header("Accept", "application/json");
        }
        Ok(self.execute(request)?.body)
    }

    pub(crate) fn each_page<K: DeserializeOwned, E: From<Error>>(
        &mut self,
        request: &Request,
        mut after: Option<String>,
        mut take: impl FnMut(PageJson<K>) -> Result<(), E>,
    ) -> Result<(), E> {
        loop {
            let mut page = self.page(request.clone(), after)?;
            after = page.next.take();
            take(page)?;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    pub(super) fn page<K: DeserializeOwned>(
        &mut self,
        request: Request,
        after: Option<String>,
    ) -> Result<PageJson<K>, Error> {
        self.execute(request.maybe_parameter("after", after).header("Accept", "application/json"))?.parse()
    }

    pub(super) fn queue_names(&mut self, prefix: &str) -> Result<BTreeSet<String>, Error> {
        let mut names = BTreeSet::new();
        let mut after = None;
        loop {
            let request = Listing::of(prefix).request().flag("waiters").maybe_parameter("after", after);
            let page: QueuesJson = self.execute(request)?.parse()?;
            names.extend(page.lines.into_iter().map(|queue| queue.line));
            after = page.next;
            if after.is_none() {
                return Ok(names);
            }
        }
    }
}
