//! Gives each key of a file its name in the cluster, checks it against Keva's limits,
//! and collects what the user should know.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;

use crate::common::limits::{KEY_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX};
use crate::tools::bulk::existing::Wanted;
use crate::tools::duration::ttl;
use crate::tools::import::entry::{Doubt, Entry, Expiry};
use crate::tools::mistakes::spelling::{ends_in_word, mistaken_prefix};
use crate::tools::terminal::table::{NameList, quoted};

/// How much of a key that is too long is shown.
const SHOWN_KEY_CHARS: usize = 60;

/// The options that change what is written.
#[derive(Args, Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct KeyOptions {
    /// Put this before each key, for example app/
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// First remove this from the beginning of each key; all keys must have it
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub(super) strip_prefix: String,

    /// Give this time to live to keys that had a lease in etcd, or were locks in Consul
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    lease_ttl: Option<Duration>,

    /// Leave out keys that had a lease in etcd, or were locks in Consul
    #[arg(long, conflicts_with = "lease_ttl")]
    skip_leased: bool,
}

impl KeyOptions {
    /// The options that only remove this prefix from each name.
    pub(crate) fn stripping(strip_prefix: String) -> KeyOptions {
        KeyOptions { strip_prefix, ..KeyOptions::default() }
    }

    pub(super) fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default()
    }
}

/// What is written to a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Write {
    pub(crate) value: Vec<u8>,
    pub(super) content_type: Option<String>,
    pub(crate) ttl: Option<Duration>,
}

/// All keys of a file, with their names in the cluster.
#[derive(Default, Debug)]
pub(crate) struct FileKeys {
    pub(crate) writes: BTreeMap<String, Write>,
    /// The keys that the file has, but that are left out. `--delete` keeps them.
    pub(super) left_out: BTreeSet<String>,
    /// Whether any key had a time to live in the export, and so may be a lock.
    pub(super) has_exported_ttl: bool,
    /// Whether the file says which content type each key has, as an export of Keva does.
    pub(super) has_content_types: bool,
    leased: NameList,
    with_flags: NameList,
    with_substitution: NameList,
    duplicates: NameList,
    with_surplus_slash: NameList,
    with_cut_name: NameList,
    doubtful: BTreeMap<Doubt, NameList>,
}

impl FileKeys {
    /// Names and checks the entries of a file. An error names the first key that cannot be written.
    pub(crate) fn new(entries: Vec<Entry>, options: &KeyOptions) -> Result<FileKeys, String> {
        let mut keys = FileKeys::default();
        for entry in entries {
            keys.add(entry, options)?;
        }
        Ok(keys)
    }

    fn add(&mut self, entry: Entry, options: &KeyOptions) -> Result<(), String> {
        let Some(name) = entry.key.strip_prefix(&options.strip_prefix) else {
            let prefix = quoted(&options.strip_prefix);
            return Err(format!(
                "the key {} does not begin with {prefix}; check --strip-prefix",
                quoted(&entry.key)
            ));
        };
        // Consul exports the folder of the prefix as a key without a value.
        let is_stripped_folder = name.is_empty() && entry.key.ends_with('/') && entry.value.is_empty();
        if is_stripped_folder {
            return Ok(());
        }

        let key = format!("{}{name}", options.prefix());
        if entry.expiry == Expiry::Leased {
            self.leased.add(&key);
            if options.skip_leased {
                self.left_out.insert(key);
                return Ok(());
            }
        }
        check_limits(&key, &entry)?;

        self.check_joint(&key, name, options);
        if let Some(doubt) = entry.doubt {
            self.doubtful.entry(doubt).or_default().add(&key);
        }
        if entry.has_flags {
            self.with_flags.add(&key);
        }
        if entry.has_substitution {
            self.with_substitution.add(&key);
        }
        if self.writes.get(&key).is_some_and(|earlier| earlier.value != entry.value) {
            self.duplicates.add(&key);
        }

        self.has_exported_ttl |= matches!(entry.expiry, Expiry::After(_));
        self.has_content_types |= entry.is_from_keva;
        let ttl = match entry.expiry {
            Expiry::Never => None,
            Expiry::After(seconds) => Some(Duration::from_secs(seconds.clamp(1, TTL_MS_MAX / 1000))),
            Expiry::Leased => options.lease_ttl,
        };
        self.writes.insert(key, Write { value: entry.value, content_type: entry.content_type, ttl });
        Ok(())
    }

    /// Notes a missing or surplus slash where the prefix meets `name`, the rest of the key.
    fn check_joint(&mut self, key: &str, name: &str, options: &KeyOptions) {
        let strips_word = ends_in_word(&options.strip_prefix);
        if name.starts_with('/') {
            let is_copy = options.strip_prefix.ends_with('/');
            if (options.prefix().ends_with('/') && !is_copy) || (options.prefix().is_empty() && strips_word) {
                self.with_surplus_slash.add(key);
            }
        } else if strips_word && !name.is_empty() {
            self.with_cut_name.add(key);
        }
    }

    /// Describes what the import would lose or may have misread, one line for each kind.
    pub(crate) fn suspicions(&self, options: &KeyOptions) -> Vec<String> {
        let mut kinds = vec![
            (&self.with_flags, "had flags in Consul: Keva has none, so only the value would be imported"),
            (
                &self.with_substitution,
                "had $NAME, $(...) or `...` in the value: that would stay as it is written; --expand replaces \
                 only variables of earlier lines",
            ),
            (
                &self.with_surplus_slash,
                "would get one slash too many: use a --strip-prefix that ends with a slash",
            ),
            (
                &self.with_cut_name,
                "would lose a part of a name, because --strip-prefix has no slash at its end",
            ),
        ];
        if !options.skip_leased && options.lease_ttl.is_none() {
            kinds.push((
                &self.leased,
                "had a lease or a session, which cannot be imported: such a key would never expire; use \
                 --lease-ttl TIME or --skip-leased",
            ));
        }
        for (doubt, keys) in &self.doubtful {
            if doubt.may_be_misread() {
                kinds.push((keys, doubt.text()));
            }
        }

        let mut suspicions = describe(kinds);
        suspicions.extend(options.prefix.as_deref().and_then(|prefix| self.mistaken_prefix(prefix)));
        suspicions
    }

    /// Describes the mistake in `--prefix`, if any. `keva env` and `keva pull` add a slash to their prefix, so they
    /// would not find keys that lack it.
    fn mistaken_prefix(&self, prefix: &str) -> Option<String> {
        let folder = format!("{prefix}/");
        if ends_in_word(prefix)
            && let Some(key) = self.writes.keys().find(|key| !key.starts_with(&folder))
        {
            return Some(format!(
                "the prefix has no slash at its end, so a key would be named {}; write {}",
                quoted(key),
                quoted(&folder)
            ));
        }
        mistaken_prefix(prefix)
    }

    /// Names the keys that an option or a rule of the file's format has affected, one line for each kind.
    pub(super) fn notices(&self, options: &KeyOptions) -> Vec<String> {
        let mut kinds = vec![(&self.duplicates, "had different values in the file: the last one counts")];
        if options.skip_leased {
            kinds.push((&self.leased, "had a lease or a session: left out"));
        } else if options.lease_ttl.is_some() {
            kinds.push((
                &self.leased,
                "had a lease or a session: each expires after --lease-ttl, unless a client renews it",
            ));
        }
        for (doubt, keys) in &self.doubtful {
            if !doubt.may_be_misread() {
                kinds.push((keys, doubt.text()));
            }
        }
        describe(kinds)
    }

    pub(super) fn wanted(&self) -> Vec<Wanted<'_>> {
        let mut wanted = Vec::with_capacity(self.writes.len());
        for (key, write) in &self.writes {
            let content_type = write.content_type.as_deref();
            wanted.push(Wanted { key, value: &write.value, content_type, ttl: write.ttl });
        }
        wanted
    }
}

/// One line for each list that has keys, followed by its text.
fn describe(kinds: Vec<(&NameList, &str)>) -> Vec<String> {
    let mut lines = Vec::new();
    for (keys, text) in kinds {
        if let Some(keys) = keys.describe("key") {
            lines.push(format!("{keys} {text}"));
        }
    }
    lines
}

/// Checks that the key is not empty, and that the key and the value fit Keva's size limits. `key` is the name of the
/// entry in the cluster.
pub(crate) fn check_limits(key: &str, entry: &Entry) -> Result<(), String> {
    if key.is_empty() {
        return Err(format!("the key {:?} would have an empty name; add --prefix", entry.key));
    }
    if key.len() > KEY_BYTES_MAX {
        let beginning: String = key.chars().take(SHOWN_KEY_CHARS).collect();
        return Err(format!(
            "the key that begins with {} has {} bytes, and the limit is {KEY_BYTES_MAX}; shorten it",
            quoted(&beginning),
            key.len()
        ));
    }
    if entry.value.len() > VALUE_BYTES_MAX {
        return Err(format!(
            "the value of {} has {} bytes, and the limit is {VALUE_BYTES_MAX}; remove it from the file",
            quoted(&entry.key),
            entry.value.len()
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: &str, value: &str) -> Entry {
        Entry { key: key.into(), value: value.into(), ..Entry::default() }
    }

    fn moved(strip_prefix: &str, prefix: &str) -> KeyOptions {
        KeyOptions { strip_prefix: strip_prefix.into(), prefix: Some(prefix.into()), ..KeyOptions::default() }
    }

    #[test]
    fn keys_move_to_another_prefix() {
        let entries = vec![entry("old/", ""), entry("old/\u{e4}/", ""), entry("old/\u{f6}", "1")];
        let keys = FileKeys::new(entries, &moved("old/", "new/")).expect("all have the prefix");
        assert_eq!(keys.writes.keys().collect::<Vec<_>>(), ["new/\u{e4}/", "new/\u{f6}"]);
    }

    #[test]
    fn a_key_that_cannot_be_written_is_named() {
        let rows = [
            (entry("b", "1"), moved("a", ""), "the key b does not begin with a"),
            (entry("a/", "1"), moved("a/", ""), "the key \"a/\" would have an empty name"),
            (entry(&"k".repeat(KEY_BYTES_MAX), "1"), moved("", "a"), "begins with akkk"),
            (
                entry("a", &"v".repeat(VALUE_BYTES_MAX + 1)),
                moved("", ""),
                "the value of a has 16777217 bytes",
            ),
        ];
        for (entry, options, reason) in rows {
            let problem = FileKeys::new(vec![entry], &options).expect_err(reason);
            assert!(problem.contains(reason), "{problem}");
        }
    }

    #[test]
    fn the_last_value_of_a_key_counts() {
        let entries = vec![entry("a", "1"), entry("b", "1"), entry("a", "2"), entry("b", "1")];
        let keys = FileKeys::new(entries, &KeyOptions::default()).expect("short keys");
        assert_eq!(keys.writes["a"].value, b"2");
        let warning = "1 key (a) had different values in the file: the last one counts";
        assert_eq!(keys.notices(&KeyOptions::default()), [warning]);
    }

    #[test]
    fn a_message_names_only_the_first_keys() {
        let mut keys = NameList::default();
        ["a", "b\n", "c", "d"].into_iter().for_each(|key| keys.add(key));
        assert_eq!(keys.describe("key").as_deref(), Some(r#"4 keys (a, "b\n", c, ...)"#));
    }
}
