//! A page of a listing that is made for browsing: one level of folders, or the keys that pass a filter.

use std::ops::Bound;
use std::sync::Arc;

use crate::node::kv::item::Item;
use crate::node::kv::items::Items;
use crate::node::kv::page::{LISTED_OVERHEAD_BYTES, Page};
use crate::node::kv::range::KeyRange;
use crate::node::kv::store::{PAGE_BYTES_MAX, Store};

/// The maximum number of bytes of a value that a preview shows.
pub(crate) const PREVIEW_BYTES_MAX: usize = 120;
/// The maximum number of bytes of keys that one page looks at, with [`LISTED_OVERHEAD_BYTES`] for each. That is 30,000
/// keys of 40 bytes.
pub const SCANNED_BYTES_MAX: usize = 3 << 20;
/// How many times the bytes of a searched key count towards [`SCANNED_BYTES_MAX`] if the key is not ASCII. Folding its
/// case takes two table lookups for each letter.
const UNICODE_SCAN_FACTOR: usize = 8;
/// Bytes that a folder counts for in a page, besides its name.
const FOLDER_OVERHEAD_BYTES: usize = 32;

/// What a page shows of a range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Selection {
    /// The maximum number of keys and folders.
    pub limit: usize,
    /// Which keys the page shows.
    pub filter: Filter,
    /// How much of each value the page shows.
    pub values: Values,
}

/// Which keys of a range a page shows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Filter {
    /// The keys with no slash after the prefix. The others are counted in their folders. The range must have
    /// no `start` and no `end`.
    Folders,
    /// The keys that meet both conditions.
    Matching {
        /// Text that the key must contain, ignoring case.
        contains: String,
        /// The key must have a time to live.
        needs_ttl: bool,
    },
}

/// How much of each value a page shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Values {
    /// Nothing.
    None,
    /// The first [`PREVIEW_BYTES_MAX`] bytes. They do not count towards the page's size limit.
    Preview,
    /// The whole value.
    Whole,
}

/// A folder in a listing: the keys that share a prefix which ends with a slash.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Folder {
    /// The folder's full name: the listed prefix, the next path segment, and a slash.
    pub name: String,
    /// The number of keys, at any depth.
    pub count: u64,
}

/// The page for a [`Selection`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SelectedPage {
    /// The keys.
    pub keys: Page,
    /// The folders, in order.
    pub folders: Vec<Folder>,
    /// The last key or folder that was looked at, if the range goes on after it.
    pub next: Option<String>,
    /// The bytes of keys that were examined for this page: see [`SCANNED_BYTES_MAX`].
    pub scanned_bytes: usize,
}

impl Store {
    /// One page of a selection. With a filter, it may be empty although more follows.
    #[must_use]
    pub fn select(&self, range: &KeyRange, selection: &Selection) -> SelectedPage {
        let mut builder = Builder { items: &self.items, selection, page: SelectedPage::default(), bytes: 0 };
        let next = match &selection.filter {
            Filter::Folders => builder.add_level(range),
            Filter::Matching { contains, needs_ttl } => builder.add_matching(range, contains, *needs_ttl),
        };
        SelectedPage { next: next.map(String::from), ..builder.page }
    }
}

/// The folder below `prefix` that holds `key`, if there is one.
fn folder_of<'a>(key: &'a str, prefix: &str) -> Option<&'a str> {
    let slash = key.strip_prefix(prefix)?.find('/')?;
    Some(&key[..=prefix.len() + slash])
}

/// The first key after all keys of a folder. `0` is the character after the slash.
fn end_of(folder: &str) -> String {
    format!("{}0", &folder[..folder.len() - 1])
}

/// Writes `text` into `folded`, in a form that is the same for upper and lower case. Each letter goes through both
/// cases, because some have two forms in one of them, such as the Greek sigma.
fn fold_case(text: &str, folded: &mut String) {
    folded.clear();
    if text.is_ascii() {
        folded.push_str(text);
        folded.make_ascii_uppercase();
        return;
    }

    for character in text.chars() {
        if character.is_ascii() {
            folded.push(character.to_ascii_uppercase());
        } else {
            folded.extend(character.to_lowercase().flat_map(char::to_uppercase));
        }
    }
}

/// A page that is being filled.
struct Builder<'a> {
    items: &'a Items,
    selection: &'a Selection,
    page: SelectedPage,
    /// What counts towards [`PAGE_BYTES_MAX`].
    bytes: usize,
}

impl<'a> Builder<'a> {
    /// Adds keys and folders, and jumps over the keys of each folder. Returns [`SelectedPage::next`].
    fn add_level(&mut self, range: &KeyRange) -> Option<&'a str> {
        let items = self.items;
        let passed_folder = range.after.as_deref().and_then(|after| folder_of(after, &range.prefix));
        let mut keys = match passed_folder {
            Some(folder) => items.keys_from(Bound::Included(&end_of(folder))),
            None => items.keys_from(range.first()),
        };

        let mut last = None;
        loop {
            let key = keys.next().filter(|key| range.contains(key))?;
            let folder = folder_of(key, &range.prefix);
            let is_added = match folder {
                Some(folder) => self.add_folder(folder),
                None => self.add_key(key),
            };
            if !is_added {
                return last;
            }

            self.page.scanned_bytes += LISTED_OVERHEAD_BYTES + key.len();
            last = folder.or(Some(key));
            if let Some(folder) = folder {
                keys = items.keys_from(Bound::Included(&end_of(folder)));
            }
        }
    }

    /// Adds the keys that pass the filter. Returns [`SelectedPage::next`].
    fn add_matching(&mut self, range: &KeyRange, contains: &str, needs_ttl: bool) -> Option<&'a str> {
        let mut wanted = String::new();
        fold_case(contains, &mut wanted);
        let mut folded_key = String::new();
        let mut last = None;
        for (key, has_ttl) in self.items.keys_and_ttls_from(range.first()) {
            if !range.contains(key) {
                break;
            }
            if self.page.scanned_bytes >= SCANNED_BYTES_MAX {
                return last;
            }

            let mut is_match = has_ttl || !needs_ttl;
            let mut scanned_bytes = key.len();
            if is_match && !wanted.is_empty() {
                fold_case(key, &mut folded_key);
                is_match = folded_key.contains(&wanted);
                if !key.is_ascii() {
                    scanned_bytes *= UNICODE_SCAN_FACTOR;
                }
            }
            if is_match {
                let is_added = self.add_key(key);
                if !is_added {
                    return last;
                }
            }
            self.page.scanned_bytes += LISTED_OVERHEAD_BYTES + scanned_bytes;
            last = Some(key);
        }
        None
    }

    /// Adds a key to the page if it fits, and returns whether it did.
    fn add_key(&mut self, key: &str) -> bool {
        let item = self.items.get(key).expect("the key was just seen");
        let value_bytes = if self.selection.values == Values::Whole { item.bytes() } else { 0 };
        let bytes = LISTED_OVERHEAD_BYTES + key.len() + value_bytes;
        if !self.has_room(bytes) {
            return false;
        }

        let value = self.selection.values.of(&item);
        self.page.keys.push(key, item, value);
        self.bytes += bytes;
        true
    }

    /// Adds a folder to the page if it fits, and returns whether it did.
    fn add_folder(&mut self, name: &str) -> bool {
        let bytes = FOLDER_OVERHEAD_BYTES + name.len();
        if !self.has_room(bytes) {
            return false;
        }

        let count = self.items.count_between(name, &end_of(name));
        self.page.folders.push(Folder { name: name.to_owned(), count });
        self.bytes += bytes;
        true
    }

    /// Whether another key or folder of this size fits in the page. The first key or folder always fits.
    fn has_room(&self, bytes: usize) -> bool {
        let len = self.page.keys.len() + self.page.folders.len();
        len == 0 || (len < self.selection.limit && self.bytes + bytes <= PAGE_BYTES_MAX)
    }
}

impl Values {
    fn of(self, item: &Item) -> Option<Arc<[u8]>> {
        match self {
            Values::None => None,
            Values::Preview if item.value.len() > PREVIEW_BYTES_MAX => {
                Some(item.value[..PREVIEW_BYTES_MAX].into())
            }
            Values::Preview | Values::Whole => Some(Arc::clone(&item.value)),
        }
    }
}
