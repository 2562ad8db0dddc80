//! Builds the items that an entry writes. Single-key commands and transactions share this code.

use std::sync::Arc;

use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::Attribution;
use crate::node::kv::command::Ttl;
use crate::node::kv::item::Item;
use crate::node::kv::outcome::Refusal;
use crate::node::raft::types::Index;

/// The revision, time and attribution of the entry that is being applied.
#[derive(Debug)]
pub(in crate::node::kv) struct ItemBuilder {
    pub(in crate::node::kv) revision: Index,
    pub(in crate::node::kv) now: LogicalTime,
    pub(in crate::node::kv) attribution: Option<Attribution>,
    /// The time to live of an add or an append that names none. It depends on the format level.
    pub(in crate::node::kv) update_ttl: Ttl,
}

impl ItemBuilder {
    /// A new item. `current` is the item that it replaces, which only [`Ttl::Keep`] needs.
    pub(in crate::node::kv) fn item(
        &self,
        value: impl Into<Arc<[u8]>>,
        content_type: Option<Arc<str>>,
        ttl: Ttl,
        current: Option<&Item>,
    ) -> Item {
        let (expires_at, lease) = match (ttl, current) {
            (Ttl::Ms(ttl_ms), _) => (Some(self.now.after(ttl_ms)), None),
            (Ttl::Keep, Some(current)) => (current.expires_at, current.lease.clone()),
            (Ttl::Keep, None) | (Ttl::Unset, _) => (None, None),
        };
        let attribution = self.attribution.clone();
        Item { value: value.into(), content_type, revision: self.revision, expires_at, lease, attribution }
    }

    /// The item after an add or an append. It keeps what the write does not name.
    pub(in crate::node::kv) fn updated(
        &self,
        value: Vec<u8>,
        content_type: Option<String>,
        ttl: Ttl,
        current: Option<&Item>,
    ) -> Item {
        let content_type = match content_type {
            Some(content_type) => Some(Arc::from(content_type)),
            None => current.and_then(|item| item.content_type.clone()),
        };
        let ttl = if ttl == Ttl::Unset { self.update_ttl } else { ttl };
        self.item(value, content_type, ttl, current)
    }

    /// Adds `by` to the key's number, and returns the sum and the new item. A missing key counts as 0.
    /// Whitespace around the number is ignored, because `echo 5` in a shell ends with a newline.
    pub(in crate::node::kv) fn add(
        &self,
        key: &str,
        current: Option<&Item>,
        by: i64,
        ttl: Ttl,
    ) -> Result<(i64, Item), Refusal> {
        let number = match current {
            None => 0,
            Some(item) => {
                parse_number(&item.value).ok_or_else(|| Refusal::NotANumber { key: key.to_owned() })?
            }
        };
        let sum = number.checked_add(by).ok_or_else(|| Refusal::Overflow { key: key.to_owned() })?;

        let value = sum.to_string().into_bytes();
        Ok((sum, self.updated(value, None, ttl, current)))
    }
}

fn parse_number(value: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(value.trim_ascii()).ok()?;
    text.parse().ok()
}
