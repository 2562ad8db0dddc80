//! Which keys of a backup a restore writes.

use clap::Args;

use crate::client::{Client, Error};
use crate::tools::backup::restore_services::has_data;
use crate::tools::mistakes::names::{comparable_prefix, suggestion};
use crate::tools::mistakes::slash::PrefixReach;
use crate::tools::mistakes::spelling::mistaken_prefix;
use crate::tools::terminal::table::quoted;

#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct Selection {
    /// Restore only the keys that begin with this prefix; --merge is needed only if the cluster has such keys
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// Restore only this key; --merge is needed only if it exists
    #[arg(long, value_name = "KEY", conflicts_with = "prefix", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    key: Option<String>,
}

impl Selection {
    /// A checksum by which a repeat of this restore finds its own mark. `revision` is that of the backup.
    pub(super) fn checksum(&self, revision: u64) -> u32 {
        let input = (revision, &self.prefix, &self.key);
        crc32c::crc32c(&serde_json::to_vec(&input).expect("numbers and texts are JSON"))
    }

    /// The text with which all selected keys begin.
    pub(super) fn beginning(&self) -> &str {
        self.key.as_deref().or(self.prefix.as_deref()).unwrap_or_default()
    }

    pub(super) fn is_everything(&self) -> bool {
        self.beginning().is_empty()
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        match &self.key {
            Some(selected) => key == selected,
            None => key.starts_with(self.beginning()),
        }
    }

    /// Whether the cluster has a user's key that is selected.
    pub(super) fn has_data_in(&self, client: &mut Client) -> Result<bool, Error> {
        match &self.key {
            Some(key) => Ok(client.call().get(key)?.is_some()),
            None => has_data(client, self.beginning()),
        }
    }
}

/// Looks at each key of a backup, to find out whether a selection is a mistake.
pub(super) struct SelectionCheck<'a> {
    selection: &'a Selection,
    reach: PrefixReach<'a>,
    has_match: bool,
    /// The end of a message that names the first key or prefix which the user may have meant.
    hint: String,
}

impl<'a> SelectionCheck<'a> {
    pub(super) fn new(selection: &'a Selection) -> SelectionCheck<'a> {
        let reach = PrefixReach::new(selection.beginning());
        SelectionCheck { selection, reach, has_match: selection.is_everything(), hint: String::new() }
    }

    pub(super) fn add(&mut self, key: &str) {
        if self.selection.is_everything() {
            return;
        }
        self.reach.add(key);
        self.has_match |= self.selection.contains(key);
        if self.has_match || !self.hint.is_empty() {
            return;
        }

        let typed = self.selection.beginning();
        let meant = if self.selection.key.is_some() { key } else { comparable_prefix(key, typed) };
        self.hint = suggestion(typed, [meant]);
    }

    pub(super) fn suspicion(&self) -> Option<String> {
        let hint = &self.hint;
        match self.selection {
            Selection { key: Some(key), .. } if !self.has_match => {
                Some(format!("the backup has no key {}{hint}", quoted(key)))
            }
            Selection { prefix: Some(prefix), .. } if !self.has_match => {
                let missing = format!("the backup has no key that begins with {}{hint}", quoted(prefix));
                Some(mistaken_prefix(prefix).unwrap_or(missing))
            }
            Selection { prefix: Some(prefix), .. } if prefix.is_empty() => mistaken_prefix(prefix),
            Selection { prefix: Some(_), .. } => self.reach.suspicion("use --key"),
            Selection { .. } => None,
        }
    }
}
