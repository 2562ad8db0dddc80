//! Builds the items that an entry writes. Single-key commands and transactions share this code.

use std::sync::Arc;

use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::Attribution;
use crate::node::kv::item::Item;
use crate::node::kv::outcome::Refusal;
use crate::node::raft::types::Index;

/// The revision, time and attribution of the entry that is being applied.
#[derive(Debug)]
pub(in crate::node::kv) struct ItemBuilder {
    pub(in crate::node::kv) revision: Index,
    pub(in crate::node::kv) now: LogicalTime,
    pub(in crate::node::kv) attribution: Option<Attribution>,
}

impl ItemBuilder {
    /// A new item. Without `ttl_ms`, it never expires.
    pub(in crate::node::kv) fn item(
        &self,
        value: impl Into<Arc<[u8]>>,
        content_type: Option<Arc<str>>,
        ttl_ms: Option<u64>,
    ) -> Item {
        let expires_at = ttl_ms.map(|ttl_ms| self.now.after(ttl_ms));
        let attribution = self.attribution.clone();
        Item {
            value: value.into(),
            content_type,
            revision: self.revision,
            expires_at,
            lease: None,
            attribution,
        }
    }

    /// Adds `by` to the key's number, and returns the sum and the new item. A missing key counts as 0.
    /// Whitespace around the number is ignored, because `echo 5` in a shell ends with a newline.
    pub(in crate::node::kv) fn add(
        &self,
        key: &str,
        current: Option<&Item>,
        by: i64,
        ttl_ms: Option<u64>,
    ) -> Result<(i64, Item), Refusal> {
        let number = match current {
            None => 0,
            Some(item) => {
                parse_number(&item.value).ok_or_else(|| Refusal::NotANumber { key: key.to_owned() })?
            }
        };
        let sum = number.checked_add(by).ok_or_else(|| Refusal::Overflow { key: key.to_owned() })?;

        let content_type = current.and_then(|item| item.content_type.clone());
        let value = sum.to_string().into_bytes();
        let item = self.item(value, content_type, ttl_ms);
        Ok((sum, item))
    }
}

fn parse_number(value: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(value.trim_ascii()).ok()?;
    text.parse().ok()
}
