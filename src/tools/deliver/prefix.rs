//! A prefix that stands for a folder of keys.

use crate::client::watch::KeySet;
use crate::tools::failure::Failure;
use crate::tools::mistakes::spelling::pattern_advice;
use crate::tools::terminal::table::quoted;

/// A key prefix that always ends with a slash, so that `app` does not select `apple/`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Prefix(pub(crate) String);

/// The keys that `keva pull` or `keva env` follows.
pub(in crate::tools) struct FollowedKeys<'a> {
    /// The prefix of those keys, with its final slash.
    pub(in crate::tools) prefix: &'a str,
    /// The prefixes of the earlier layers.
    pub(in crate::tools) bases: &'a [Prefix],
    pub(in crate::tools) may_be_empty: bool,
    pub(in crate::tools) has_rollout: bool,
}

/// A key below a prefix.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) key: &'a str,
    /// The key without the prefix.
    pub(super) name: &'a str,
    pub(super) value: &'a [u8],
}

impl Prefix {
    pub(crate) fn parse(text: &str) -> Result<Prefix, String> {
        // An empty prefix usually comes from a variable that is not set, and would select all keys.
        if text.is_empty() {
            return Err(String::from("it must not be empty; name a prefix such as app/"));
        }
        let slash = if text.ends_with('/') { "" } else { "/" };
        Ok(Prefix(format!("{text}{slash}")))
    }

    /// The keys of a set, without the empty ones that Consul uses to mark a folder.
    pub(super) fn entries<'a>(&self, set: &'a KeySet) -> Vec<Entry<'a>> {
        let mut entries = Vec::new();
        for (key, value) in &set.values {
            let is_folder_mark = key.ends_with('/') && value.is_empty();
            if let Some(name) = key.strip_prefix(&self.0)
                && !is_folder_mark
            {
                entries.push(Entry { key, name, value });
            }
        }
        entries
    }

    /// Says that the prefix has no keys, and why if it looks like a pattern.
    pub(super) fn describe_absence(&self) -> String {
        format!("no key begins with {}{}", quoted(&self.0), pattern_advice(&self.0))
    }
}

impl Entry<'_> {
    /// Builds the error "the key KEY PROBLEM" for this key.
    pub(super) fn failure(&self, problem: &str) -> Failure {
        Failure::failed(format!("the key {} {problem}", quoted(self.key)))
    }
}

#[cfg(test)]
impl<'a> Entry<'a> {
    /// A key below `app/`.
    pub(super) fn below_app(key: &'a str, value: &'a [u8]) -> Entry<'a> {
        Entry { key, name: key.strip_prefix("app/").expect("it has the prefix"), value }
    }
}
