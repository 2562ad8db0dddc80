//! Finds, takes and releases the [marks](crate::common::mark) of a change that needs several transactions.
//!
//! A change marks its own folder, and each subfolder that it splits. Each of its transactions requires the revision of
//! the first mark, so it stops when another command takes that mark over. That is allowed to a command that determines
//! all keys of the folder again: one with `--delete`, or with the same input.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::Client;
use crate::client::batch::{Fence, Write};
use crate::client::error::if_condition_met;
use crate::client::listing::parent_folder;
use crate::client::transaction::{Condition, Operation};
use crate::common::limits::TRANSACTION_OPERATIONS_MAX;
use crate::common::mark;
use crate::tools::bulk::existing::{Comparison, ExistingKeys, FoundMark, Reach, Wanted};
use crate::tools::bulk::in_use::{Folders, directories_of};
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::failure::Failure;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// The maximum number of marks in one transaction. The rest is left for the conditions on the folders above.
const MARKS_PER_TRANSACTION_MAX: usize = TRANSACTION_OPERATIONS_MAX / 4;

/// What has the name of a folder.
#[derive(Clone, PartialEq, Eq, Debug)]
enum FolderKey {
    Unused,
    Mark(FoundMark),
    /// A key of a user, which the cluster or the input has.
    Taken,
}

/// The keys with the names of the folders that a change touches. It lacks those that the client may not read.
#[derive(Default)]
pub(crate) struct FolderKeys(BTreeMap<String, FolderKey>);

impl FolderKeys {
    /// Looks up `folders`. Those for which `is_listed` holds are among the `existing` keys.
    pub(super) fn read(
        client: &mut Client,
        folders: &BTreeSet<&str>,
        existing: &ExistingKeys,
        is_listed: impl Fn(&str) -> bool,
    ) -> Result<FolderKeys, Failure> {
        let (listed, mut outside): (Vec<&str>, Vec<&str>) =
            folders.iter().partition(|folder| is_listed(folder));
        let mut keys = BTreeMap::new();
        for folder in listed {
            let key = match existing.marks.get(folder) {
                Some(mark) => FolderKey::Mark(mark.clone()),
                None if existing.keys.contains_key(folder) => FolderKey::Taken,
                None => FolderKey::Unused,
            };
            keys.insert(folder.to_owned(), key);
        }

        // The nodes would log each refused read.
        if !outside.is_empty() {
            let rights = client.call().rights()?;
            outside.retain(|folder| rights.may_read(folder));
        }
        for folder in outside {
            let key = match client.call().get(folder)? {
                None => FolderKey::Unused,
                Some(item) if mark::is_mark(folder, item.content_type.as_deref()) => {
                    let content_type = item.content_type.unwrap_or_default();
                    FolderKey::Mark(FoundMark { revision: item.revision, content_type })
                }
                Some(_) => FolderKey::Taken,
            };
            keys.insert(folder.to_owned(), key);
        }
        Ok(FolderKeys(keys))
    }

    /// Looks up the folders that contain `prefix`, and these other `folders`, as far as they begin with it.
    pub(crate) fn read_for(
        client: &mut Client,
        prefix: &str,
        folders: &Folders,
    ) -> Result<FolderKeys, Failure> {
        let mut names: BTreeSet<&str> = directories_of(prefix).collect();
        if let Folders::These(folders) = folders {
            names.extend(folders.iter().map(String::as_str).filter(|folder| folder.starts_with(prefix)));
        }
        let existing =
            Comparison::new(&[], Reach::WantedKeys, Task::Push, Mode::Write).read(client, prefix, &names)?;
        FolderKeys::read(client, &names, &existing, |folder| folder.starts_with(prefix))
    }

    /// Notes that the input has a key with this name.
    pub(super) fn reserve(&mut self, key: &str) {
        if let Some(folder_key) = self.0.get_mut(key) {
            *folder_key = FolderKey::Taken;
        }
    }

    pub(super) fn unused(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, key)| **key == FolderKey::Unused).map(|(folder, _)| folder.as_str())
    }

    pub(super) fn has_marks(&self) -> bool {
        self.marks().next().is_some()
    }

    fn marks(&self) -> impl Iterator<Item = (&str, &FoundMark)> {
        self.0.iter().filter_map(|(folder, key)| match key {
            FolderKey::Mark(mark) => Some((folder.as_str(), mark)),
            FolderKey::Unused | FolderKey::Taken => None,
        })
    }

    fn condition(&self, folder: &str) -> Option<Condition> {
        match self.0.get(folder)? {
            FolderKey::Unused => Some(Condition::Absent),
            FolderKey::Mark(mark) => Some(Condition::Revision(mark.revision)),
            FolderKey::Taken => None,
        }
    }
}

/// A checksum of the keys and values of a push or an import, by which a repeat finds its own mark.
#[must_use]
pub fn checksum(wanted: &[Wanted<'_>]) -> u32 {
    let mut checksum = 0;
    for Wanted { key, value, .. } in wanted {
        for part in [key.as_bytes(), &value.len().to_le_bytes(), value] {
            checksum = crc32c::crc32c_append(checksum, part);
        }
    }
    checksum
}

/// How an attempt to take marks has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Claim {
    /// The command had all marks already, or can have no further one.
    Unchanged,
    /// The command has taken all that were missing, at this revision.
    Taken(u64),
    /// Some marks are still missing, so the folders must be read again.
    Incomplete,
}

/// The marks of one command.
pub(crate) struct Marker {
    /// The deepest folder that has all keys of the command. It is empty if there is none.
    folder: String,
    content_type: String,
    /// The marks that the command holds, with their revisions.
    held: BTreeMap<String, u64>,
    /// Whether a mark was taken over, so that the keys may be half changed already.
    has_inherited: bool,
}

impl Marker {
    /// The marker of a command whose keys begin with `prefix`, and whose input has this checksum.
    pub(crate) fn new(prefix: &str, input: u32) -> Marker {
        Marker {
            folder: parent_folder(prefix).to_owned(),
            content_type: mark::content_type(input),
            held: BTreeMap::new(),
            has_inherited: false,
        }
    }

    pub(super) fn folder(&self) -> &str {
        &self.folder
    }

    /// The marks of other commands in the command's folder and below. It must take them over to go on.
    fn foreign<'a>(&self, found: &'a FolderKeys) -> impl Iterator<Item = (&'a str, &'a FoundMark)> {
        found
            .marks()
            .filter(|(folder, _)| folder.starts_with(&self.folder) && !self.held.contains_key(*folder))
    }

    /// Whether the command holds marks, or must take some over.
    pub(super) fn is_involved(&self, found: &FolderKeys) -> bool {
        !self.held.is_empty() || self.foreign(found).next().is_some()
    }

    /// Describes the first unfinished change that only `--force` lets the command disturb. `replaces` says whether the
    /// command determines all keys of a folder.
    pub(crate) fn suspicion(&self, found: &FolderKeys, replaces: impl Fn(&str) -> bool) -> Option<String> {
        let (folder, _) = found.marks().find(|(folder, mark)| {
            let replaces_folder = folder.starts_with(&self.folder) && replaces(folder);
            mark.content_type != self.content_type && !replaces_folder
        })?;
        Some(mark::describe(folder))
    }

    /// Fails if another command has taken over a mark of this one. The other marks are then left to that command.
    pub(super) fn check_held(&mut self, found: &FolderKeys) -> Result<(), Failure> {
        let is_lost = |(folder, revision): &(&String, &u64)| {
            found.0.contains_key(*folder) && found.condition(folder) != Some(Condition::Revision(**revision))
        };
        let Some((folder, _)) = self.held.iter().find(is_lost) else { return Ok(()) };
        let failure = taken_over(folder);
        self.held.clear();
        Err(failure)
    }

    /// Takes the marks of the command's folder and of the `split` ones, as far as it can, and those of other commands.
    pub(super) fn claim(
        &mut self,
        client: &mut Client,
        found: &FolderKeys,
        split: &BTreeSet<String>,
    ) -> Result<Claim, Failure> {
        let mut missing: BTreeSet<&str> = split.iter().chain([&self.folder]).map(String::as_str).collect();
        missing.retain(|folder| !self.held.contains_key(*folder) && found.condition(folder).is_some());
        if !missing.is_empty() {
            let rights = client.call().rights()?;
            missing.retain(|folder| rights.may_write(folder));
        }
        missing.extend(self.foreign(found).map(|(folder, _)| folder));
        let folders: Vec<String> =
            missing.iter().take(MARKS_PER_TRANSACTION_MAX).map(ToString::to_string).collect();
        let is_complete = folders.len() == missing.len();
        if folders.is_empty() {
            return Ok(Claim::Unchanged);
        }

        let Some(revision) = self.write_marks(client, found, &folders)? else { return Ok(Claim::Incomplete) };
        let inherits = self.foreign(found).next().is_some();
        self.has_inherited |= inherits;
        self.held.extend(folders.into_iter().map(|folder| (folder, revision)));
        Ok(if is_complete { Claim::Taken(revision) } else { Claim::Incomplete })
    }

    /// Takes the marks of further `split` folders in the middle of a change.
    pub(super) fn extend(
        &mut self,
        client: &mut Client,
        found: &FolderKeys,
        split: &BTreeSet<String>,
    ) -> Result<(), Failure> {
        loop {
            let held_before = self.held.len();
            if self.claim(client, found, split)? != Claim::Incomplete {
                return Ok(());
            }
            if self.held.len() == held_before {
                client.call().check_fence(self.fence().as_ref()).map_err(Failure::not_served)?;
                return Err(rival_change());
            }
        }
    }

    /// Writes marks, and returns their revision. `None` if a folder's key has changed, or the revision is not known.
    fn write_marks(
        &self,
        client: &mut Client,
        found: &FolderKeys,
        folders: &[String],
    ) -> Result<Option<u64>, Failure> {
        let above = found.unused().filter(|folder| self.folder.starts_with(folder) && *folder != self.folder);
        let mut conditions = Vec::from_iter(above.map(|folder| Condition::Absent.to_json(folder)));
        conditions.extend(self.fence().map(|fence| fence.to_json()));
        let mut operations = Vec::new();
        for folder in folders {
            conditions.extend(found.condition(folder).map(|condition| condition.to_json(folder)));
            operations.push(Operation::put(folder, b"", Some(&self.content_type), None));
        }
        Ok(if_condition_met(client.call().write_transaction(conditions, &operations))?.flatten())
    }

    /// Warns if the command must go on without a mark of its folder.
    pub(super) fn warn_if_unmarked(&self, found: &FolderKeys) {
        if self.held.contains_key(&self.folder) {
            return;
        }
        let cause = if self.folder.is_empty() {
            String::from("its keys have no common folder")
        } else if found.0.get(&self.folder) == Some(&FolderKey::Taken) {
            format!("{} is a key", quoted(&self.folder))
        } else {
            format!("this token may not write {}", quoted(&self.folder))
        };
        warn(&format!(
            "one transaction cannot hold or guard this change, and it gets no mark, because {cause}. So other clients \
             can see it half done, and only the keys that it changes are guarded"
        ));
    }

    /// The mark whose revision each transaction requires.
    pub(super) fn fence(&self) -> Option<Fence> {
        let (key, revision) = self.held.first_key_value()?;
        Some(Fence { key: key.clone(), revision: *revision })
    }

    /// The last revision at which the folder was whole, if the command knows one.
    pub(super) fn revision_before(&self) -> Option<u64> {
        if self.has_inherited { None } else { Some(self.held.values().min()? - 1) }
    }

    /// The deletions of the marks. That of the fence is the last.
    pub(super) fn deletions(&self) -> Vec<Write> {
        let deletion = |(folder, revision): (&String, &u64)| Write {
            operation: Operation::delete(folder),
            condition: Some(Condition::Revision(*revision)),
            lock: None,
        };
        self.held.iter().rev().map(deletion).collect()
    }

    /// Deletes the marks. Returns the revision of the last deletion, if there was one and it is known.
    pub(super) fn release(&self, client: &mut Client) -> Result<Option<u64>, Failure> {
        let mut revision = None;
        for deletions in self.deletions().chunks(MARKS_PER_TRANSACTION_MAX) {
            let result = client.call().write_all_or_none(deletions, self.fence().as_ref());
            let written = if_condition_met(result).map_err(|error| self.explain(error.into()))?;
            revision = written.ok_or_else(|| taken_over(&self.folder))?;
        }
        Ok(revision)
    }

    /// Deletes the marks of a command that gives up before it has changed a key. A mark that was taken over stays.
    pub(super) fn abandon(&self, client: &mut Client) {
        if !self.has_inherited
            && let Err(failure) = self.release(client)
        {
            (client.warn)(&format!("cannot delete the mark of this change: {failure}"));
        }
    }

    /// Adds to the failure of a half-done change what its mark means.
    pub(super) fn explain(&self, mut failure: Failure) -> Failure {
        if let Some(fence) = self.fence() {
            failure.append(&format!(
                "; until a change of {} is complete, its readers keep their last state",
                quoted(&fence.key)
            ));
        }
        failure
    }
}

/// The failure of a command that cannot write a mark, because the key of that folder has changed since the plan.
pub(super) fn rival_change() -> Failure {
    Failure::not_served("another command has begun to change the same folders")
}

fn taken_over(folder: &str) -> Failure {
    Failure::not_served(mark::taken_over(folder))
}
