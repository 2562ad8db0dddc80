//! Reads changes from the cluster's history, page by page.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::transport::request::{KEYS_PATH, Request, key_path};
use crate::client::value_json::decode_value;
use crate::common::limits::PAGE_KEYS_DEFAULT;

/// The keys that a history query covers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope<'a> {
    Key(&'a str),
    Prefix(&'a str),
    /// All keys that the client may write.
    All,
}

/// One change of one key.
#[derive(Deserialize, Debug)]
pub(crate) struct HistoryChange {
    pub(crate) key: String,
    pub(crate) revision: u64,
    pub(crate) event: Event,
    pub(crate) writer: Option<String>,
    pub(crate) written: Option<String>,
    pub(crate) size: Option<u64>,
    /// The value that this change wrote can still be read.
    #[serde(default)]
    pub(crate) kept: bool,
    /// Whether this is the key's most recent change.
    pub(crate) latest: bool,
    #[serde(default)]
    pub(crate) previous: Previous,
}

/// The kind of a change in the history.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Event {
    Put,
    Delete,
}

/// What a key was before a change.
#[derive(Default, Debug)]
pub(crate) enum Previous {
    /// The history has no record of the change itself.
    #[default]
    Unknown,
    /// The change created the key.
    Absent,
    NotKept {
        revision: u64,
    },
    Kept(OldValue),
}

/// A value that a change has replaced.
#[derive(Debug)]
pub(crate) struct OldValue {
    /// The revision at which the value was written.
    pub(crate) revision: u64,
    pub(crate) size: u64,
    pub(crate) content_type: Option<String>,
    /// The time to live that the value would have left, if it had one.
    pub(crate) ttl: Option<Duration>,
    /// The value itself. `None` if the query did not ask for values.
    pub(crate) bytes: Option<Vec<u8>>,
}

/// The wire format of `Previous`. A permanent value has its fields here, and an expiring one in an object of its own.
#[derive(Deserialize)]
struct PreviousJson {
    revision: u64,
    kept: bool,
    #[serde(default)]
    size: u64,
    content_type: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    expiring: Option<ContentJson>,
}

/// The wire format of an old value.
#[derive(Deserialize)]
struct ContentJson {
    #[serde(default)]
    size: u64,
    /// The remaining time to live, in seconds.
    ttl: Option<u64>,
    content_type: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

impl<'de> Deserialize<'de> for Previous {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Previous, D::Error> {
        let Some(json) = Option::<PreviousJson>::deserialize(deserializer)? else {
            return Ok(Previous::Absent);
        };
        let PreviousJson { revision, kept, size, content_type, value, value_base64, expiring } = json;
        let permanent = ContentJson { size, ttl: None, content_type, value, value_base64 };
        let Some(content) = (if kept { Some(permanent) } else { expiring }) else {
            return Ok(Previous::NotKept { revision });
        };

        let ContentJson { size, ttl, content_type, value, value_base64 } = content;
        let bytes = decode_value(value, value_base64).map_err(serde::de::Error::custom)?;
        Ok(Previous::Kept(OldValue {
            revision,
            size,
            content_type,
            ttl: ttl.map(Duration::from_secs),
            bytes,
        }))
    }
}

/// A query for changes in the cluster's history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Query<'a> {
    pub(crate) scope: Scope<'a>,
    /// If set, selects only the changes made at this revision.
    pub(crate) revision: Option<u64>,
    /// If set, selects at most this many changes, the newest ones.
    pub(crate) limit: Option<usize>,
    pub(crate) with_values: bool,
}

/// A filter that returns true for the changes to keep.
pub(crate) type Selector<'a, C> = &'a mut dyn FnMut(&C) -> bool;

/// One page of the reply to a history query.
#[derive(Deserialize)]
struct PageJson<C> {
    revision: u64,
    changes: Vec<C>,
    next: Option<String>,
    #[serde(default)]
    dropped: u64,
    lost: Option<Lost>,
    room: Option<u64>,
}

/// Which deletions of the selected keys the history may lack.
#[derive(Deserialize, Clone, Copy, Debug)]
pub(crate) struct Lost {
    /// The newest revision of such a deletion.
    pub(crate) deletion: u64,
    /// Before this revision, `deletion` covers only the last deletion of each key.
    pub(crate) counted_since: u64,
}

/// What the pages of a history query say besides their changes.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Extent {
    /// The revision of the first page. No later change is listed.
    pub(crate) revision: u64,
    /// In a query for one revision, the number of its changes that the history no longer has. This includes changes
    /// outside the query's scope.
    pub(crate) dropped: u64,
    /// `None` below format level 6.
    pub(crate) lost: Option<Lost>,
    /// The most bytes of the history that this client can get. `None` below format level 6.
    pub(crate) room: Option<u64>,
}

/// The result of a history query.
pub(crate) struct Changes {
    /// The matching changes, newest first.
    pub(crate) changes: Vec<HistoryChange>,
    pub(crate) extent: Extent,
}

/// The reply to a change of the history's size limit: the new limit in bytes.
#[derive(Deserialize)]
struct KeepJson {
    keep: u64,
}

impl Query<'_> {
    fn request(&self) -> Request {
        let request = match self.scope {
            Scope::Key(key) => Request::get(&key_path(key)),
            Scope::Prefix(prefix) => Request::get(KEYS_PATH).parameter("prefix", prefix),
            Scope::All => Request::get(KEYS_PATH),
        };
        request
            .flag("history")
            .maybe_parameter("rev", self.revision)
            .flag_if("values", self.with_values)
            .header("Accept", "application/json")
    }
}

impl Call<'_> {
    /// Whether the history has a change in this scope.
    pub(crate) fn has_changes(&mut self, scope: Scope<'_>) -> Result<bool, Error> {
        Ok(!self.newest_change(scope)?.changes.is_empty())
    }

    /// Reads the newest change in this scope, if there is one.
    pub(crate) fn newest_change(&mut self, scope: Scope<'_>) -> Result<Changes, Error> {
        self.history(&Query { scope, revision: None, limit: Some(1), with_values: false })
    }

    /// Reads all changes that match the query into memory. The size limit of the cluster's history bounds the result.
    pub(crate) fn history(&mut self, query: &Query<'_>) -> Result<Changes, Error> {
        let mut changes = Vec::new();
        let extent = self.each_history_page::<_, Error>(query, |_, page| {
            changes.extend(page);
            Ok(())
        })?;
        Ok(Changes { changes, extent })
    }

    /// Calls `take` with the changes of each page, newest first.
    pub(crate) fn each_history_page<C: DeserializeOwned, E: From<Error>>(
        &mut self,
        query: &Query<'_>,
        take: impl FnMut(&mut Self, Vec<C>) -> Result<(), E>,
    ) -> Result<Extent, E> {
        self.each_selected_page(query, None, take)
    }

    /// Like [`Call::each_history_page`], with only the changes that `selector` accepts. The query's limit counts only
    /// accepted changes.
    pub(crate) fn each_selected_page<C: DeserializeOwned, E: From<Error>>(
        &mut self,
        query: &Query<'_>,
        mut selector: Option<Selector<'_, C>>,
        mut take: impl FnMut(&mut Self, Vec<C>) -> Result<(), E>,
    ) -> Result<Extent, E> {
        let mut left = query.limit.unwrap_or(usize::MAX);
        let mut after = None;
        let mut extent = Extent::default();
        loop {
            let is_later_page = after.is_some();
            let limit = if selector.is_some() { PAGE_KEYS_DEFAULT } else { left.min(PAGE_KEYS_DEFAULT) };
            let request = query.request().parameter("limit", limit).maybe_parameter("after", after);
            let mut page: PageJson<C> = self.execute(request)?.parse()?;

            if query.revision.is_some() && is_later_page && page.changes.is_empty() && page.next.is_none() {
                extent.dropped = extent.dropped.max(self.count_dropped(query)?);
            }

            if let Some(accepts) = &mut selector {
                page.changes.retain(accepts);
                page.changes.truncate(left);
            }
            left = left.saturating_sub(page.changes.len());
            after = page.next;
            let revision = if is_later_page { extent.revision } else { page.revision };
            // Losses only grow, so the last page has them all.
            extent = Extent {
                revision,
                dropped: extent.dropped.max(page.dropped),
                lost: page.lost,
                room: page.room,
            };
            take(self, page.changes)?;
            if after.is_none() || left == 0 {
                return Ok(extent);
            }
        }
    }

    /// Returns a lower bound on how many changes of the queried revision the history has dropped. Newer writes may
    /// evict the remaining changes between two pages, and the empty page that follows does not report that.
    fn count_dropped(&mut self, query: &Query<'_>) -> Result<u64, Error> {
        let first_page = Query { with_values: false, ..*query }.request().parameter("limit", 1);
        let page: PageJson<HistoryChange> = self.execute(first_page)?.parse()?;
        if page.changes.is_empty() && page.next.is_none() {
            // The history has dropped the whole revision with its count. The previous page announced at least one more
            // change.
            return Ok(1);
        }
        Ok(page.dropped)
    }

    /// Sets the size limit of the cluster's history, and returns the limit in bytes. `size` is sent with its unit, as
    /// in `8MiB`, because the node quotes it in a refusal.
    pub(crate) fn set_history_size(&mut self, size: &str) -> Result<u64, Error> {
        let request = Request::write("POST", "/v1/cluster/history", Vec::new()).parameter("keep", size);
        let KeepJson { keep } = self.execute_as_root(request, "--keep")?.parse()?;
        Ok(keep)
    }
}
