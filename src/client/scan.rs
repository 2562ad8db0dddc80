//! Reads chosen keys with listings, and jumps over the long ranges of other keys between them.
//!
//! So the cost depends on the number of chosen keys, and not on the size of the store. A transaction could read them
//! in one request, but it raises the revision, fails on a full disk, and does not show times to live.

use serde::de::DeserializeOwned;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::listing::{ListedKey, Listing, PageJson, Preview};
use crate::client::transaction::PrefixState;
use crate::common::limits::{KEY_BYTES_MAX, PAGE_KEYS_MAX, TRANSACTION_PREFIX_KEYS_MAX};

/// The size of a page for each target that is still to be read. It weighs needless keys against round trips.
const PAGE_KEYS_PER_TARGET: usize = 100;

/// What a scan reads. The names are sorted.
#[derive(Clone, Copy)]
pub(crate) enum Targets<'a> {
    Keys(&'a [&'a str]),
    /// All keys in these folders. Each ends with a slash, and none contains another.
    Folders(&'a [&'a str]),
    /// All keys with the prefix of the scan.
    All,
}

/// Sorted keys that one listing can read.
#[derive(Clone, Copy)]
pub(crate) struct KeyGroup<'a> {
    /// All keys begin with it.
    pub(crate) prefix: &'a str,
    pub(crate) keys: &'a [&'a str],
}

impl<'a> Targets<'a> {
    /// The listing from the first target to the last. `None` if no target is left.
    fn listing(self, prefix: &'a str) -> Option<Listing<'a>> {
        match self {
            Targets::Keys(keys) => {
                let limit = keys.len().saturating_mul(PAGE_KEYS_PER_TARGET).min(PAGE_KEYS_MAX);
                Some(Listing { limit: Some(limit), ..key_range(prefix, keys.first()?, keys.last()?) })
            }
            Targets::Folders(folders) => {
                let limit = folders.len().saturating_mul(PAGE_KEYS_PER_TARGET).min(PAGE_KEYS_MAX);
                let start = Some((*folders.first()?).to_owned());
                // `0` is the character after the slash.
                let end = Some(format!("{}0", folders.last()?.strip_suffix('/')?));
                Some(Listing { start, end, ..Listing::limited(prefix, limit) })
            }
            Targets::All => Some(Listing::limited(prefix, PAGE_KEYS_MAX)),
        }
    }

    /// The targets that may have keys after `key`.
    fn after(self, key: &str) -> Targets<'a> {
        match self {
            Targets::Keys(keys) => Targets::Keys(&keys[keys.partition_point(|target| *target <= key)..]),
            Targets::Folders(folders) => {
                let passed = folders.partition_point(|folder| *folder < key && !key.starts_with(folder));
                Targets::Folders(&folders[passed..])
            }
            Targets::All => Targets::All,
        }
    }
}

/// The listing of the keys from `first` to `last`, inclusive.
pub(crate) fn key_range<'a>(prefix: &'a str, first: &str, last: &str) -> Listing<'a> {
    let mut listing = Listing { start: Some(first.to_owned()), ..Listing::limited(prefix, PAGE_KEYS_MAX) };
    // The `end` parameter must not be longer than the longest allowed key.
    if last.len() < KEY_BYTES_MAX {
        listing.end = Some(format!("{last} "));
    }
    listing
}

/// The longest common prefix of two keys. That of the first and the last of sorted keys is common to all.
pub(crate) fn common_prefix<'a>(one: &'a str, other: &str) -> &'a str {
    let length = one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    &one[..one.floor_char_boundary(length)]
}

impl Call<'_> {
    /// Calls `take` with each page. The pages have the existing keys among the targets, and some other keys between them.
    /// Any number of keys may lie between two pages, unless the targets are [`Targets::All`].
    pub(crate) fn scan_keys(
        &mut self,
        prefix: &str,
        targets: Targets<'_>,
        mut take: impl FnMut(Vec<ListedKey>),
    ) -> Result<(), Error> {
        self.scan(prefix, targets, false, |page: PageJson<ListedKey>| {
            take(page.keys);
            Ok(())
        })
    }

    /// Like [`Call::scan_keys`], but calls `take` with each page of previews, and the revision of that page.
    pub(crate) fn scan_previews(
        &mut self,
        prefix: &str,
        targets: Targets<'_>,
        mut take: impl FnMut(Vec<Preview>, u64) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let queues = self.queue_names(prefix)?;
        self.scan(prefix, targets, true, |mut page: PageJson<Preview>| {
            for preview in &mut page.keys {
                preview.note_queues(&queues);
            }
            take(page.keys, page.revision)
        })
    }

    fn scan<K: DeserializeOwned>(
        &mut self,
        prefix: &str,
        mut targets: Targets<'_>,
        with_previews: bool,
        mut take: impl FnMut(PageJson<K>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut after: Option<String> = None;
        while let Some(mut listing) = targets.listing(prefix) {
            if after >= listing.start {
                // The last page has ended within a target, so that target is large.
                listing.limit = Some(PAGE_KEYS_MAX);
            } else {
                after = None;
            }

            let mut page = self.page(listing.request().flag_if("preview", with_previews), after)?;
            after = page.next.take();
            take(page)?;
            let Some(last) = &after else { break };
            targets = targets.after(last);
        }
        Ok(())
    }

    /// Splits sorted keys into groups whose common prefix the client may list. A token may have several prefixes, and no
    /// right to list what they have in common.
    pub(crate) fn listable_groups<'a>(&mut self, keys: &'a [&'a str]) -> Result<Vec<KeyGroup<'a>>, Error> {
        let mut groups = Vec::new();
        let mut unchecked = vec![keys];
        while let Some(keys) = unchecked.pop() {
            let (Some(first), Some(last)) = (keys.first(), keys.last()) else { continue };
            let prefix = common_prefix(first, last);
            if first == last || self.may_list(prefix)? {
                groups.push(KeyGroup { prefix, keys });
                continue;
            }
            let branch = |key: &str| key[prefix.len()..].chars().next();
            unchecked.extend(keys.chunk_by(|one, other| branch(one) == branch(other)));
        }
        Ok(groups)
    }

    /// The present state of a prefix. `None` if it has too many keys for the condition of a transaction.
    pub(crate) fn prefix_state(&mut self, prefix: &str) -> Result<Option<PrefixState>, Error> {
        let request = Listing::limited(prefix, PAGE_KEYS_MAX).request();
        let mut page: PageJson<ListedKey> = self.page(request.clone(), None)?;
        let mut state = PrefixState { revision: page.revision, count: page.keys.len() };
        while state.count <= TRANSACTION_PREFIX_KEYS_MAX {
            if page.next.is_none() {
                return Ok(Some(state));
            }
            page = self.page(request.clone(), page.next)?;
            state.count += page.keys.len();
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::transport::fake_node::{FakeNode, client_of};

    /// Scans a node whose pages end at these keys. Returns the query of each request without its prefix and timeout.
    fn queries(targets: Targets<'_>, page_ends: &[&str]) -> Vec<String> {
        let page = |next: &&str| {
            format!("HTTP/1.1 200 OK\r\nKeva-Node: a\r\n\r\n{{\"revision\":9,\"keys\":[],\"next\":{next}}}")
        };
        let replies: Vec<String> = page_ends.iter().map(page).collect();
        let node = FakeNode::start(&replies.iter().map(String::as_str).collect::<Vec<&str>>());
        let mut client = client_of(&[node.address().to_owned()], 60_000);
        client.call().scan_keys("", targets, |_| {}).expect("the node answers");

        let start = "GET /v1/storage/keys?prefix=&".len();
        let query = |head: &String| head[start..head.find("&timeout").expect("it is sent")].to_owned();
        node.requests().iter().map(query).collect()
    }

    #[test]
    fn a_scan_jumps_to_the_next_key_that_is_not_read_yet() {
        let queries = queries(Targets::Keys(&["a", "b", "z"]), &["\"m\"", "null"]);
        assert_eq!(queries, ["limit=300&start=a&end=z%20", "limit=100&start=z&end=z%20"]);
    }

    #[test]
    fn a_common_prefix_ends_at_a_whole_character() {
        assert_eq!(common_prefix("app/é", "app/è"), "app/");
        assert_eq!(common_prefix("app", "app/a"), "app");
    }

    #[test]
    fn a_scan_finishes_a_folder_before_it_jumps() {
        let queries = queries(Targets::Folders(&["a/", "z/"]), &["\"a/7\"", "\"m\"", "null"]);
        let expected = [
            "limit=200&start=a/&end=z0",
            "limit=10000&start=a/&end=z0&after=a/7",
            "limit=100&start=z/&end=z0",
        ];
        assert_eq!(queries, expected);
    }
}
