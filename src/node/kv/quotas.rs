//! How much of its quota each token uses: the memory of all keys below its write prefixes, each counted once.
//!
//! Each such prefix has a sum, which every change of a key adjusts. A new prefix is first counted in slices, and a change
//! then adjusts its sum only if the count has passed that key. The sums follow from the keys and the tokens, so they are
//! not in a snapshot, and nodes finish their counts at different times.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::node::kv::item::Item;
use crate::node::kv::items::Items;
use crate::node::kv::store::Store;
use crate::node::kv::tokens::Tokens;

/// The quota of a token, and its use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Quota {
    /// The limit, in bytes.
    pub bytes_max: u64,
    /// The bytes that are used. `None` while the keys are being counted.
    pub used_bytes: Option<u64>,
}

/// The use of all quotas.
#[derive(Clone, Default, Debug)]
pub(super) struct Quotas {
    /// The counted prefixes, in order.
    sums: Vec<PrefixSum>,
    /// For each token with a quota, that quota and the rows of its prefixes in `sums`. None of them contains another.
    by_token: BTreeMap<String, (u64, Vec<usize>)>,
    /// The rows whose count is not finished.
    uncounted: Vec<usize>,
}

/// The memory of the keys that begin with a prefix.
#[derive(Clone, Debug)]
struct PrefixSum {
    prefix: String,
    /// The row of the longest other prefix with which this one begins.
    parent: Option<usize>,
    bytes: u64,
    counted: Counted,
}

/// Which keys a sum includes.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Counted {
    None,
    UpTo(Box<str>),
    All,
}

/// The prefixes that no other one contains, in order.
fn outermost(prefixes: &[String]) -> Vec<&str> {
    let mut sorted: Vec<&str> = prefixes.iter().map(String::as_str).collect();
    sorted.sort_unstable();
    sorted.dedup_by(|later, earlier| later.starts_with(*earlier));
    sorted
}

impl Store {
    /// The quota of this token, if it has one.
    #[must_use]
    pub fn quota_of(&self, token: &str) -> Option<Quota> {
        self.quotas.of(token)
    }

    /// Whether any token has a quota.
    pub(crate) fn has_quotas(&self) -> bool {
        !self.quotas.is_empty()
    }

    /// Whether [`Store::count_quotas`] has something to do.
    #[must_use]
    pub fn is_counting_quotas(&self) -> bool {
        self.quotas.is_counting()
    }

    /// Continues to count the use of new quotas, with at most `keys_max` keys.
    pub fn count_quotas(&mut self, keys_max: usize) {
        self.quotas.count(&self.items, keys_max);
    }
}

impl Quotas {
    pub(super) fn is_empty(&self) -> bool {
        self.by_token.is_empty()
    }

    pub(super) fn is_counting(&self) -> bool {
        !self.uncounted.is_empty()
    }

    pub(super) fn of(&self, token: &str) -> Option<Quota> {
        let (bytes_max, rows) = self.by_token.get(token)?;
        let sums = rows.iter().map(|row| &self.sums[*row]);
        let used_bytes =
            sums.map(|sum| if sum.counted == Counted::All { Some(sum.bytes) } else { None }).sum();
        Some(Quota { bytes_max: *bytes_max, used_bytes })
    }

    /// Takes the quotas and prefixes of these tokens. The sums of the prefixes that remain are kept. Returns the
    /// number of prefixes.
    pub(super) fn follow(&mut self, tokens: &Tokens) -> usize {
        let mut quotas = Vec::new();
        for (name, limits) in tokens.all_limits() {
            if let Some(bytes_max) = limits.quota {
                let token = tokens.get(name).expect("only stored tokens have limits");
                quotas.push((name, bytes_max, outermost(&token.write)));
            }
        }

        let prefixes: BTreeSet<&str> = quotas.iter().flat_map(|(.., prefixes)| prefixes).copied().collect();
        let old = std::mem::take(self);
        for prefix in prefixes {
            let parent = self.longest_prefix_of(prefix);
            let sum = match old.row_of(prefix) {
                Some(row) => PrefixSum { parent, ..old.sums[row].clone() },
                None => PrefixSum { prefix: prefix.to_owned(), parent, bytes: 0, counted: Counted::None },
            };
            if sum.counted != Counted::All {
                self.uncounted.push(self.sums.len());
            }
            self.sums.push(sum);
        }
        for (name, bytes_max, prefixes) in quotas {
            let rows = prefixes.iter().map(|prefix| self.row_of(prefix).expect("it was added")).collect();
            self.by_token.insert(name.to_owned(), (bytes_max, rows));
        }
        self.sums.len()
    }

    fn row_of(&self, prefix: &str) -> Option<usize> {
        self.sums.binary_search_by_key(&prefix, |sum| &sum.prefix).ok()
    }

    /// The row of the longest prefix with which `key` begins. That is the last prefix up to `key`, or one that contains it.
    fn longest_prefix_of(&self, key: &str) -> Option<usize> {
        let mut row = self.sums.partition_point(|sum| *sum.prefix <= *key).checked_sub(1)?;
        while !key.starts_with(&self.sums[row].prefix) {
            row = self.sums[row].parent?;
        }
        Some(row)
    }

    /// Adjusts the sums after an entry has written or deleted `key`.
    pub(super) fn on_change(&mut self, key: &str, old: Option<&Item>, new: Option<&Item>) {
        let [old_bytes, new_bytes] = [old, new].map(|item| item.map_or(0, |item| item.written_bytes(key)));
        if old_bytes == new_bytes {
            return;
        }

        let mut next = self.longest_prefix_of(key);
        while let Some(row) = next {
            let sum = &mut self.sums[row];
            let is_counted = match &sum.counted {
                Counted::None => false,
                Counted::UpTo(last) => key <= &**last,
                Counted::All => true,
            };
            if is_counted {
                sum.bytes = sum.bytes + new_bytes - old_bytes;
            }
            next = sum.parent;
        }
    }

    /// Continues the unfinished counts with at most `keys_max` keys. An empty prefix counts as one key.
    pub(super) fn count(&mut self, items: &Items, keys_max: usize) {
        let mut left = keys_max;
        while left > 0
            && let Some(&row) = self.uncounted.last()
        {
            let sum = &mut self.sums[row];
            left -= sum.count(items, left).max(1);
            if sum.counted == Counted::All {
                self.uncounted.pop();
            }
        }
    }
}

impl PrefixSum {
    /// Adds at most `keys_max` further keys, and returns their number.
    fn count(&mut self, items: &Items, keys_max: usize) -> usize {
        let first = match &self.counted {
            Counted::UpTo(last) => Bound::Excluded(&**last),
            Counted::None | Counted::All => Bound::Included(self.prefix.as_str()),
        };
        let mut count = 0;
        let mut last = "";
        for (key, item) in
            items.iter_from(first).take_while(|(key, _)| key.starts_with(&self.prefix)).take(keys_max)
        {
            self.bytes += item.written_bytes(key);
            count += 1;
            last = key;
        }
        self.counted = if count < keys_max { Counted::All } else { Counted::UpTo(last.into()) };
        count
    }
}
