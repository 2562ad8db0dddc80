//! Reads changes from the cluster's history, page by page.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

use crate::cli::backup::restore_in_use::lock_reason;
use crate::cli::backup::snapshot_file::decode_value;
use crate::cli::client::Client;
use crate::cli::client::request::{KEYS_PATH, Request, key_path};
use crate::cli::failure::Failure;
use crate::cli::process::output::warn;
use crate::cli::process::table::quoted;
use crate::config::pattern_hint;
use crate::limits::PAGE_KEYS_DEFAULT;

/// The keys whose changes are meant.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope<'a> {
    Key(&'a str),
    Prefix(&'a str),
    /// All keys that the client may write.
    All,
}

impl<'a> Scope<'a> {
    /// The scope that a command line names. Warns if the prefix looks like a pattern.
    pub(super) fn of(key: Option<&'a str>, prefix: Option<&'a str>) -> Scope<'a> {
        if let Some(hint) = prefix.and_then(pattern_hint) {
            warn(&hint);
        }
        match (key, prefix) {
            (Some(key), _) => Scope::Key(key),
            (None, None | Some("")) => Scope::All,
            (None, Some(prefix)) => Scope::Prefix(prefix),
        }
    }
}

/// One change of one key.
#[derive(Deserialize, Debug)]
pub(super) struct Change {
    pub(super) key: String,
    pub(super) revision: u64,
    pub(super) event: Event,
    pub(super) writer: Option<String>,
    pub(super) written: Option<String>,
    pub(super) size: Option<u64>,
    /// The value that this change wrote can still be read.
    #[serde(default)]
    pub(super) kept: bool,
    /// The key has not changed since.
    pub(super) latest: bool,
    #[serde(default)]
    pub(super) previous: Previous,
}

#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub(super) enum Event {
    Put,
    Delete,
}

/// What a key was before a change.
#[derive(Default, Debug)]
pub(super) enum Previous {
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
pub(super) struct OldValue {
    /// The revision that wrote it.
    pub(super) revision: u64,
    pub(super) size: u64,
    pub(super) content_type: Option<String>,
    /// `None` if the query did not ask for values.
    pub(super) bytes: Option<Vec<u8>>,
}

#[derive(Deserialize)]
struct PreviousJson {
    revision: u64,
    kept: bool,
    #[serde(default)]
    size: u64,
    content_type: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

impl<'de> Deserialize<'de> for Previous {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Previous, D::Error> {
        let Some(json) = Option::<PreviousJson>::deserialize(deserializer)? else {
            return Ok(Previous::Absent);
        };
        let PreviousJson { revision, kept, size, content_type, value, value_base64 } = json;
        if !kept {
            return Ok(Previous::NotKept { revision });
        }

        let bytes = decode_value(value, value_base64).map_err(serde::de::Error::custom)?;
        Ok(Previous::Kept(OldValue { revision, size, content_type, bytes }))
    }
}

/// Names a write, with as much as is known of it: `revision 12 (by web at 2026-12-26T08:00:00Z)`.
pub(super) fn describe_write(revision: u64, writer: Option<&str>, written: Option<&str>) -> String {
    match (writer, written) {
        (Some(writer), Some(time)) => {
            format!("revision {revision} (by {} at {})", quoted(writer), quoted(time))
        }
        _ => format!("revision {revision}"),
    }
}

impl Change {
    pub(super) fn describe_write(&self) -> String {
        describe_write(self.revision, self.writer.as_deref(), self.written.as_deref())
    }

    /// What the change did, as one word.
    pub(super) fn verb(&self) -> &'static str {
        match (self.event, &self.previous) {
            (Event::Delete, _) => "delete",
            (Event::Put, Previous::Absent) => "create",
            (Event::Put, _) => "put",
        }
    }

    /// Whether an undo is worth suggesting, as far as the change itself shows.
    pub(super) fn can_be_undone(&self) -> bool {
        let has_previous = matches!(self.previous, Previous::Absent | Previous::Kept(_));
        self.latest && has_previous && lock_reason(&self.key).is_none()
    }
}

/// Which changes to read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Query<'a> {
    pub(super) scope: Scope<'a>,
    /// Only the changes of this write.
    pub(super) revision: Option<u64>,
    /// Only the newest ones.
    pub(super) limit: Option<usize>,
    pub(super) with_values: bool,
}

#[derive(Deserialize)]
struct PageJson<C> {
    changes: Vec<C>,
    next: Option<String>,
    #[serde(default)]
    dropped: u64,
}

/// The answer to a query.
pub(super) struct Changes {
    /// Newest first.
    pub(super) changes: Vec<Change>,
    /// For one write: how many of its changes the history no longer has, within the scope or not.
    pub(super) dropped: u64,
}

/// Whether the history has a change in this scope.
pub(crate) fn has_changes(client: &mut Client, scope: Scope<'_>) -> Result<bool, Failure> {
    let query = Query { scope, revision: None, limit: Some(1), with_values: false };
    Ok(!query.read(client)?.changes.is_empty())
}

impl Query<'_> {
    /// Reads all pages. The cluster's budget for its history bounds their size.
    pub(super) fn read(&self, client: &mut Client) -> Result<Changes, Failure> {
        let mut changes = Vec::new();
        let dropped = self.each_page(client, |_, page| {
            changes.extend(page);
            Ok(())
        })?;
        Ok(Changes { changes, dropped })
    }

    /// Calls `take` with the changes of each page, newest first. Returns [`Changes::dropped`].
    pub(super) fn each_page<C: DeserializeOwned>(
        &self,
        client: &mut Client,
        mut take: impl FnMut(&mut Client, Vec<C>) -> Result<(), Failure>,
    ) -> Result<u64, Failure> {
        let mut left = self.limit.unwrap_or(usize::MAX);
        let mut after = None;
        let mut dropped = 0;
        loop {
            let is_later_page = after.is_some();
            let limit = left.min(PAGE_KEYS_DEFAULT);
            let request = self.request().parameter("limit", limit).maybe_parameter("after", after);
            let page: PageJson<C> = client.execute_at_level_3(&request)?.parse()?;

            if self.revision.is_some() && is_later_page && page.changes.is_empty() && page.next.is_none() {
                dropped = dropped.max(self.count_dropped(client)?);
            }

            left = left.saturating_sub(page.changes.len());
            after = page.next;
            dropped = dropped.max(page.dropped);
            take(client, page.changes)?;
            if after.is_none() || left == 0 {
                return Ok(dropped);
            }
        }
    }

    /// How many changes of the write are gone, at least. Other writes may push the rest of it out between two
    /// pages, and the empty page that follows does not say so.
    fn count_dropped(&self, client: &mut Client) -> Result<u64, Failure> {
        let first_page = Query { with_values: false, ..*self }.request().parameter("limit", 1);
        let page: PageJson<Change> = client.execute_at_level_3(&first_page)?.parse()?;
        if page.changes.is_empty() && page.next.is_none() {
            // Even the count is gone, but the cursor has promised another change.
            return Ok(1);
        }
        Ok(page.dropped)
    }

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

    /// The error for a query that has found nothing.
    pub(super) fn nothing_found(&self) -> Failure {
        let keys = match self.scope {
            Scope::Key(key) => format!(" of {key:?}"),
            Scope::Prefix(prefix) => format!(" of a key that begins with {prefix:?}"),
            Scope::All => String::new(),
        };
        let write = match self.revision {
            Some(revision) => format!(" at revision {revision}"),
            None => String::new(),
        };
        let hint = match self.scope {
            Scope::Key(_) => {
                "for the keys below a prefix use keva history --prefix, and for a revision --rev; "
            }
            Scope::Prefix(_) | Scope::All => "",
        };
        Failure::failed(format!(
            "the history has no change{keys}{write}; {hint}keva status shows how far back it reaches"
        ))
    }
}

/// Says that the history has only a part of a write.
pub(super) fn warn_of_dropped(revision: u64, dropped: u64) {
    warn(&format!(
        "the history has only a part of revision {revision}: it has dropped {dropped} of the changes, and \
         does not know their keys. Unless an earlier undo has restored them, only a backup has those \
         values: see keva restore --help"
    ));
}
