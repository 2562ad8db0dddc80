//! Notices a prefix that lacks its final slash, and so selects more keys than the user probably means.

use crate::client::listing::Listing;
use crate::client::{Client, Error};
use crate::common::limits::KEY_BYTES_MAX;
use crate::tools::mistakes::lookup::look_before;
use crate::tools::mistakes::spelling::ends_in_word;
use crate::tools::terminal::table::quoted;

/// What a prefix selects among the keys that a command would change.
///
/// If `app` is itself a key or a folder, it must select no longer name, such as `apple`. Otherwise it may, as `job` does
/// with `job1` and `job2`, but not in another folder, such as `app-prod/`. A prefix that ends in a digit may also select
/// folders, as `log/202601` does with the days of a month.
pub(crate) struct PrefixReach<'a> {
    prefix: &'a str,
    is_key: bool,
    is_folder: bool,
    /// The first key that continues the last name of the prefix.
    longer_name: Option<String>,
    /// The first such key that is in a folder.
    in_other_folder: Option<String>,
}

impl<'a> PrefixReach<'a> {
    pub(crate) fn new(prefix: &'a str) -> PrefixReach<'a> {
        PrefixReach { prefix, is_key: false, is_folder: false, longer_name: None, in_other_folder: None }
    }

    /// Asks the cluster whether the prefix is itself a key or a folder, for a command that may change neither.
    pub(crate) fn look_up_prefix(&mut self, client: &mut Client) -> Result<(), Error> {
        if !ends_in_word(self.prefix) || self.prefix.len() >= KEY_BYTES_MAX {
            return Ok(());
        }
        let folder = format!("{}/", self.prefix);
        let first = look_before(&mut client.call(), Listing::limited(self.prefix, 1))?;
        self.is_key |= first.iter().any(|listed| listed.key == self.prefix);
        self.is_folder |= !look_before(&mut client.call(), Listing::limited(&folder, 1))?.is_empty();
        Ok(())
    }

    /// Counts one key. A key without the prefix is ignored.
    pub(crate) fn add(&mut self, key: &str) {
        let Some(rest) = key.strip_prefix(self.prefix) else { return };
        if rest.is_empty() {
            self.is_key = true;
        } else if rest.starts_with('/') {
            self.is_folder = true;
        } else if rest.contains('/') && !self.prefix.ends_with(char::is_numeric) {
            self.in_other_folder.get_or_insert_with(|| key.to_owned());
        } else {
            self.longer_name.get_or_insert_with(|| key.to_owned());
        }
    }

    /// Describes the mistake, if the prefix is suspect. `for_one_key` says how this command selects a single key, as in
    /// "leave out --prefix".
    pub(crate) fn suspicion(&self, for_one_key: &str) -> Option<String> {
        if !ends_in_word(self.prefix) {
            return None;
        }
        let other = match (&self.in_other_folder, &self.longer_name) {
            (Some(key), _) => key,
            (None, Some(key)) if self.is_key || self.is_folder => key,
            (None, _) => return None,
        };

        let prefix = quoted(self.prefix);
        let other = quoted(other);
        if self.is_key && !self.is_folder {
            return Some(format!(
                "the prefix {prefix} is a key, but it also selects {other}; for that key alone, {for_one_key}"
            ));
        }
        let folder = quoted(&format!("{}/", self.prefix));
        Some(format!(
            "the prefix {prefix} has no slash at its end, so it also selects {other}; for the folder alone, \
             write {folder}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suspicion(prefix: &str, keys: &[&str]) -> Option<String> {
        let mut reach = PrefixReach::new(prefix);
        for key in keys {
            reach.add(key);
        }
        reach.suspicion("use --key")
    }

    #[test]
    fn a_prefix_that_takes_other_names_along_is_suspect() {
        for (prefix, keys, advice) in [
            ("app", &["app-prod/db"][..], "write app/"),
            ("app", &["app/db", "apple"], "write app/"),
            ("user/1", &["user/1", "user/10"], "use --key"),
            ("user/1", &["user/1/name", "user/10/name"], "write user/1/"),
        ] {
            let text = suspicion(prefix, keys).expect(prefix);
            assert!(text.ends_with(advice), "{text}");
        }
    }

    #[test]
    fn a_prefix_that_selects_one_kind_of_keys_is_not_suspect() {
        for (prefix, keys) in [
            ("app", &["app", "app/db", "other/db"][..]),
            ("app/", &["app/db", "app-prod/db"]),
            ("app-", &["app-prod/db", "app-test/db"]),
            ("job", &["job1", "job2"]),
            ("log/2026-01", &["log/2026-01-31/a"]),
            ("log/202601", &["log/20260131/a"]),
        ] {
            assert_eq!(suspicion(prefix, keys), None);
        }
    }
}
