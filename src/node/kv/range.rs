//! Ranges of keys, in bytewise order.

use std::ops::Bound;

/// The keys that have a prefix and lie between two bounds. A field that is `None` or empty excludes no key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyRange {
    /// Only keys that start with this.
    pub prefix: String,
    /// The inclusive lower bound.
    pub start: Option<String>,
    /// The exclusive upper bound.
    pub end: Option<String>,
    /// An exclusive lower bound: the last key of the previous page.
    pub after: Option<String>,
}

impl KeyRange {
    /// All keys with a prefix.
    #[must_use]
    pub fn prefix(prefix: &str) -> KeyRange {
        KeyRange { prefix: prefix.to_owned(), ..KeyRange::default() }
    }

    /// One key.
    #[must_use]
    pub fn key(key: &str) -> KeyRange {
        KeyRange { end: Some(format!("{key}\0")), ..KeyRange::prefix(key) }
    }

    /// Whether a key lies in the range.
    #[must_use]
    pub fn contains(&self, key: &str) -> bool {
        if !key.starts_with(&self.prefix) {
            return false;
        }
        if let Some(start) = self.start.as_deref()
            && key < start
        {
            return false;
        }
        if let Some(end) = self.end.as_deref()
            && !end.is_empty()
            && key >= end
        {
            return false;
        }
        self.after.as_deref().is_none_or(|after| key > after)
    }

    /// Whether a key can be in both ranges.
    pub(crate) fn overlaps(&self, other: &KeyRange) -> bool {
        let lowest = self.lowest().max(other.lowest());
        self.contains(&lowest) && other.contains(&lowest)
    }

    /// The lowest key that the range can have.
    fn lowest(&self) -> String {
        match self.first() {
            Bound::Included(key) => key.to_owned(),
            Bound::Excluded(key) => format!("{key}\0"),
            Bound::Unbounded => String::new(),
        }
    }

    /// Whether the range includes every possible key.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        let is_open = |bound: &Option<String>| bound.as_deref().is_none_or(str::is_empty);
        self.prefix.is_empty() && is_open(&self.start) && is_open(&self.end) && is_open(&self.after)
    }

    /// The bound at which to start a scan. The scan ends at the first key for which [`KeyRange::contains`] is
    /// false.
    #[must_use]
    pub fn first(&self) -> Bound<&str> {
        let start = self.start.as_deref().unwrap_or_default();
        let start = start.max(self.prefix.as_str());
        match self.after.as_deref() {
            Some(after) if after >= start => Bound::Excluded(after),
            _ => Bound::Included(start),
        }
    }
}
