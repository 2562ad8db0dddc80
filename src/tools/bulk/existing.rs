//! Reads the cluster's keys for a plan, and compares their values with the wanted ones.
//!
//! A first listing has the size and the beginning of each value, which decide most comparisons. Only the other values
//! are read in full, and each is dropped once it is compared, unless a diff needs it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::client::listing::Preview;
use crate::client::scan::Targets;
use crate::client::values::{KeyValue, ValueRanges};
use crate::client::watch::SET_BYTES_MAX;
use crate::client::{Client, Error};
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::bulk::usage::Usage;
use crate::tools::failure::Failure;

/// A key as a directory or a file has it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted<'a> {
    pub(crate) key: &'a str,
    pub(crate) value: &'a [u8],
    pub(crate) content_type: Option<&'a str>,
    pub(crate) ttl: Option<Duration>,
}

/// A key as the cluster has it.
#[derive(Debug)]
pub(crate) struct Existing {
    pub(crate) size: u64,
    pub(super) revision: u64,
    pub(super) usage: Usage,
    pub(super) has_ttl: bool,
    pub(super) has_wanted_value: bool,
    /// Whether the content type is known to differ from the wanted one.
    pub(super) has_other_type: bool,
    /// The value, if a diff will show it.
    pub(super) old_value: Option<Vec<u8>>,
}

/// Which keys of the cluster a plan reads.
#[derive(Clone, Copy)]
pub(crate) enum Reach<'a> {
    /// None, because the cluster was empty.
    Nothing,
    /// The wanted keys.
    WantedKeys,
    /// All keys with the prefix.
    Folder,
    /// All keys with the prefix. Those that are not wanted are deleted if the function returns true for them.
    FolderWithDeletion(&'a dyn Fn(&str) -> bool),
}

impl Reach<'_> {
    pub(super) fn is_folder(self) -> bool {
        matches!(self, Reach::Folder | Reach::FolderWithDeletion(_))
    }

    /// Whether a key that is not wanted is to be deleted.
    pub(super) fn deletes(self, key: &str) -> bool {
        matches!(self, Reach::FolderWithDeletion(deletes) if deletes(key))
    }
}

/// The keys that a plan has read.
#[derive(Default)]
pub(crate) struct ExistingKeys {
    pub(crate) keys: BTreeMap<String, Existing>,
    /// The revision at which the reading has begun.
    pub(crate) revision: u64,
}

/// Reads existing keys, and compares them with the wanted ones.
pub(super) struct Comparison<'a> {
    wanted: BTreeMap<&'a str, &'a Wanted<'a>>,
    reach: Reach<'a>,
    task: Task,
    keeps_old_values: bool,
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
            found: ExistingKeys::default(),
            found_bytes: 0,
            ranges: ValueRanges::default(),
        }
    }

    /// Reads the keys within the reach, and also `locks`. All must begin with `prefix`.
    pub(super) fn read(
        mut self,
        client: &mut Client,
        prefix: &str,
        locks: &BTreeSet<String>,
    ) -> Result<ExistingKeys, Failure> {
        if matches!(self.reach, Reach::Nothing) {
            return Ok(self.found);
        }
        let mut names: Vec<&str> = self.wanted.keys().copied().collect();
        names.extend(locks.iter().map(String::as_str));
        names.sort_unstable();
        names.dedup();

        let is_folder = self.reach.is_folder();
        let targets = if is_folder { Targets::All } else { Targets::Keys(&names) };
        let mut first_revision = None;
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
        self.found.revision = first_revision.unwrap_or_default();

        let ranges = std::mem::take(&mut self.ranges);
        client.call().read_ranges(prefix, &ranges, |KeyValue { key, value, content_type, .. }| {
            self.compare(&key, value);
            self.compare_type(&key, content_type.as_deref());
        })?;
        Ok(self.found)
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
        let Preview { listed, text, .. } = preview;
        // Only a listing of values has the content types.
        let is_preview_enough =
            |text: &Vec<u8>| text.len() as u64 == listed.size && !self.task.compares_type(listed.revision);
        let whole_value = text.map(String::into_bytes).filter(is_preview_enough);
        let is_value_missing = whole_value.is_none() && self.needs_value(&listed.key, listed.size);
        self.ranges.add(&listed, is_value_missing);
        if !is_target {
            return;
        }

        let existing = Existing {
            size: listed.size,
            revision: listed.revision,
            usage,
            has_ttl: listed.ttl.is_some(),
            has_wanted_value: false,
            has_other_type: false,
            old_value: None,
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

    fn compare_type(&mut self, key: &str, content_type: Option<&str>) {
        if let Some(wanted) = self.wanted.get(key)
            && let Some(existing) = self.found.keys.get_mut(key)
            && self.task.compares_type(existing.revision)
        {
            existing.has_other_type = wanted.content_type != content_type;
        }
    }
}
