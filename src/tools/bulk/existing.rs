//! Reads the cluster's keys for a plan, and compares their values with the wanted ones.
//!
//! A first listing has the size and the beginning of each value, which decide most comparisons. Only the other values
//! are read in full, and each is dropped once it is compared, unless a diff needs it. A further plan reads only the
//! values that have changed since the last one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::client::listing::Preview;
use crate::client::scan::Targets;
use crate::client::values::{KeyValue, ValueRanges};
use crate::client::watch::SET_BYTES_MAX;
use crate::client::{Client, Error};
use crate::common::mark::is_mark;
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::bulk::usage::Usage;
use crate::tools::failure::Failure;

/// A key as a directory, a file or the history has it.
#[derive(Clone, Copy, Debug)]
pub struct Wanted<'a> {
    pub key: &'a str,
    pub value: &'a [u8],
    pub content_type: Option<&'a str>,
    pub ttl: Option<Duration>,
}

/// A key as the cluster has it.
#[derive(Debug)]
pub(crate) struct Existing {
    pub(crate) size: u64,
    pub(crate) revision: u64,
    pub(super) usage: Usage,
    pub(crate) has_ttl: bool,
    /// The writer and the time of the key's last write. Only an undo shows them.
    pub(crate) writer: Option<String>,
    pub(crate) written: Option<String>,
    pub(super) has_wanted_value: bool,
    /// Whether the content type is known to differ from the wanted one.
    pub(super) has_other_type: bool,
    /// The value, if a diff will show it.
    pub(super) old_value: Option<Vec<u8>>,
}

/// The mark of a large change, as the cluster has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct FoundMark {
    pub(super) revision: u64,
    pub(super) content_type: String,
}

/// Which keys of the cluster a plan reads.
#[derive(Clone, Copy)]
pub enum Reach<'a> {
    /// None, because the cluster was empty.
    Nothing,
    /// The wanted keys.
    WantedKeys,
    /// The wanted keys, and the sorted keys that are to be deleted. Each has one of the `prefixes`, which the client may
    /// list.
    NamedKeys { unwanted: &'a [&'a str], prefixes: &'a [&'a str] },
    /// All keys with the prefix.
    Folder,
    /// All keys with the prefix. Those that are not wanted are deleted if the function returns true for them.
    FolderWithDeletion(&'a dyn Fn(&str) -> bool),
}

impl<'a> Reach<'a> {
    pub(super) fn is_folder(self) -> bool {
        matches!(self, Reach::Folder | Reach::FolderWithDeletion(_))
    }

    /// Whether the plan reads only some keys of a prefix that the client may list.
    pub(super) fn has_one_listing(self) -> bool {
        matches!(self, Reach::WantedKeys | Reach::NamedKeys { prefixes: [_], .. })
    }

    /// The prefixes that a plan lists, if all its keys begin with `prefix`.
    pub(super) fn prefixes(self, prefix: &'a str) -> Vec<&'a str> {
        match self {
            Reach::Nothing => Vec::new(),
            Reach::NamedKeys { prefixes, .. } => prefixes.to_vec(),
            Reach::WantedKeys | Reach::Folder | Reach::FolderWithDeletion(_) => vec![prefix],
        }
    }

    /// The keys that the command names for deletion.
    pub(super) fn unwanted(self) -> &'a [&'a str] {
        if let Reach::NamedKeys { unwanted, .. } = self { unwanted } else { &[] }
    }

    /// Whether a key that is not wanted is to be deleted.
    pub(super) fn deletes(self, key: &str) -> bool {
        match self {
            Reach::FolderWithDeletion(deletes) => deletes(key),
            _ => self.unwanted().binary_search(&key).is_ok(),
        }
    }
}

/// The keys that a plan has read.
#[derive(Default)]
pub(crate) struct ExistingKeys {
    /// The keys, without the marks of large changes.
    pub(crate) keys: BTreeMap<String, Existing>,
    pub(super) marks: BTreeMap<String, FoundMark>,
    /// The revision at which the reading has begun.
    pub(crate) revision: u64,
}

/// Reads existing keys, and compares them with the wanted ones.
pub(super) struct Comparison<'a> {
    wanted: BTreeMap<&'a str, &'a Wanted<'a>>,
    reach: Reach<'a>,
    task: Task,
    keeps_old_values: bool,
    /// What the last plan has found.
    earlier: ExistingKeys,
    found: ExistingKeys,
    /// The memory that `found` takes, without values.
    found_bytes: usize,
    /// The ranges whose values must still be read.
    ranges: ValueRanges,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(wanted: &'a [Wanted<'a>], reach: Reach<'a>, task: Task, mode: Mode) -> Comparison<'a> {
        Comparison {
            wanted: wanted.iter().map(|wanted| (wanted.key, wanted)).collect(),
            reach,
            task,
            keeps_old_values: mode == Mode::Diff,
            earlier: ExistingKeys::default(),
            found: ExistingKeys::default(),
            found_bytes: 0,
            ranges: ValueRanges::default(),
        }
    }

    /// Takes over what an earlier plan with the same wanted keys has found, for the keys that are unchanged.
    pub(super) fn after(self, earlier: ExistingKeys) -> Comparison<'a> {
        Comparison { earlier, ..self }
    }

    /// Reads the keys within the reach, and those of the `others` that its listings cover. All keys within the reach
    /// must begin with `prefix`.
    pub(super) fn read(
        mut self,
        client: &mut Client,
        prefix: &'a str,
        others: &BTreeSet<&str>,
    ) -> Result<ExistingKeys, Failure> {
        let mut names: Vec<&str> =
            self.wanted.keys().chain(self.reach.unwanted()).chain(others).copied().collect();
        names.sort_unstable();
        names.dedup();

        let mut first_revision = None;
        for prefix in self.reach.prefixes(prefix) {
            let start = names.partition_point(|name| *name < prefix);
            let count = names[start..].partition_point(|name| name.starts_with(prefix));
            self.read_listing(client, prefix, &names[start..start + count], &mut first_revision)?;
        }
        self.found.revision = first_revision.unwrap_or_default();
        Ok(self.found)
    }

    fn read_listing(
        &mut self,
        client: &mut Client,
        prefix: &str,
        names: &[&str],
        first_revision: &mut Option<u64>,
    ) -> Result<(), Error> {
        let is_folder = self.reach.is_folder();
        let targets = if is_folder { Targets::All } else { Targets::Keys(names) };
        client.call().scan_previews(prefix, targets, |previews, revision| {
            first_revision.get_or_insert(revision);
            if !is_folder {
                self.ranges.note_jump();
            }
            for preview in previews {
                let is_target = is_folder || names.binary_search(&preview.listed.key.as_str()).is_ok();
                self.add(preview, is_target);
            }
            self.check_size()
        })?;

        let ranges = std::mem::take(&mut self.ranges);
        client.call().read_ranges(prefix, &ranges, |KeyValue { key, value, .. }| self.compare(&key, value))
    }

    fn check_size(&self) -> Result<(), Error> {
        if self.found_bytes > SET_BYTES_MAX {
            let size = SET_BYTES_MAX >> 30;
            return Err(Error::invalid(format!("the keys have more than {size} GiB; use a longer prefix")));
        }
        Ok(())
    }

    fn add(&mut self, preview: Preview, is_target: bool) {
        let usage = Usage::of(&preview);
        let Preview { listed, text, content_type, .. } = preview;
        let earlier =
            self.earlier.keys.remove(&listed.key).filter(|earlier| earlier.revision == listed.revision);
        let whole_value = text.map(String::into_bytes).filter(|text| text.len() as u64 == listed.size);
        let is_value_missing =
            whole_value.is_none() && earlier.is_none() && self.needs_value(&listed.key, listed.size);
        self.ranges.add(&listed, is_value_missing);
        if !is_target {
            return;
        }

        let wanted = self.wanted.get(listed.key.as_str());
        if wanted.is_none() && is_mark(&listed.key, content_type.as_deref()) {
            let mark =
                FoundMark { revision: listed.revision, content_type: content_type.unwrap_or_default() };
            self.found.marks.insert(listed.key, mark);
            return;
        }
        let has_other_type = wanted.is_some_and(|wanted| wanted.content_type != content_type.as_deref());
        let is_undo = self.task == Task::Undo;
        let existing = Existing {
            size: listed.size,
            revision: listed.revision,
            usage,
            has_ttl: listed.ttl.is_some(),
            writer: listed.writer.filter(|_| is_undo),
            written: listed.written.filter(|_| is_undo),
            has_wanted_value: earlier.as_ref().is_some_and(|earlier| earlier.has_wanted_value),
            has_other_type: has_other_type && self.task.compares_type(listed.revision),
            old_value: earlier.and_then(|earlier| earlier.old_value),
        };
        self.found_bytes += listed.key.len() + size_of::<(String, Existing)>();
        self.found.keys.insert(listed.key.clone(), existing);
        if let Some(value) = whole_value {
            self.compare(&listed.key, value);
        }
    }

    /// Whether the plan or its diff depends on the value of this key.
    fn needs_value(&self, key: &str, size: u64) -> bool {
        match self.wanted.get(key) {
            Some(wanted) => self.keeps_old_values || wanted.value.len() as u64 == size,
            None => self.keeps_old_values && self.reach.deletes(key),
        }
    }

    fn compare(&mut self, key: &str, value: Vec<u8>) {
        let is_shown = self.keeps_old_values && self.needs_value(key, value.len() as u64);
        let Some(existing) = self.found.keys.get_mut(key) else { return };
        existing.has_wanted_value = self.wanted.get(key).is_some_and(|wanted| wanted.value == value);
        if is_shown && !existing.has_wanted_value {
            existing.old_value = Some(value);
        }
    }
}
