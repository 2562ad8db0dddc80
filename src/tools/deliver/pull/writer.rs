//! Carries out a pull: writes all new files under temporary names, renames them, and then deletes the surplus files.
//!
//! Files belong together, as a certificate and its key do. So all work that needs space or time happens before the
//! first old file is touched. A new folder gets its whole content while it has a temporary name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use crate::tools::deliver::directory::{Directory, Kind, Tree, temp_name};
use crate::tools::deliver::parallel::for_each_index;
use crate::tools::deliver::pull::plan::PullPlan;
use crate::tools::failure::Failure;
use crate::tools::process::signals::Signals;
use crate::tools::terminal::progress::ProgressMeter;

/// Maps the final path of each new file or folder to its temporary path.
pub(super) type Renames<'a> = BTreeMap<&'a Path, PathBuf>;

/// The new files and folders of a pull, while they have temporary names.
#[derive(Default)]
struct Staging<'a> {
    renames: Renames<'a>,
    /// All temporary paths, also those in new folders.
    created: Tree,
}

/// Writes the plan's files under temporary names, and then calls `put_in_place`. A signal takes effect only when the
/// directory has all old files or all new ones.
pub(super) fn execute(
    plan: &PullPlan<'_>,
    directory: &Directory,
    signals: &Signals,
    put_in_place: impl FnOnce(&Renames<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    remove_all(directory, &plan.leftovers)?;

    let _deferral = signals.defer();
    let mut staging = Staging::default();
    let result = match staging.write(plan, directory, signals) {
        Ok(()) => put_in_place(&staging.renames),
        Err(failure) => Err(Failure::failed(format!("{failure}; no file was changed"))),
    };
    if result.is_err() {
        for (path, kind) in staging.created.iter().rev() {
            // The next pull removes what stays.
            let _ = directory.remove(path, *kind);
        }
    }
    result
}

impl<'a> Staging<'a> {
    fn write(
        &mut self,
        plan: &PullPlan<'a>,
        directory: &Directory,
        signals: &Signals,
    ) -> Result<(), Failure> {
        for path in &plan.new_folders {
            let temp = self.add(path, Kind::Folder);
            directory.create_folder(&temp)?;
            directory.set_folder_owner(&temp, plan.access)?;
        }

        let temps: Vec<PathBuf> = plan.writes.iter().map(|file| self.add(file.path, Kind::File)).collect();
        let progress = Mutex::new(ProgressMeter::start("writing files"));
        for_each_index(temps.len(), &|index| {
            if signals.is_pending() {
                return Err(Failure::failed("a signal has stopped the pull"));
            }
            if let Ok(mut progress) = progress.try_lock() {
                progress.report(index as u64, temps.len() as u64);
            }
            directory.write_aside(&plan.writes[index], &temps[index])
        })?;

        let folders = self.created.iter().filter(|(_, kind)| **kind == Kind::Folder);
        sync_folders(directory, folders.map(|(path, _)| path.as_path()).collect())
    }

    /// Chooses the temporary path for a new file or folder.
    fn add(&mut self, path: &'a Path, kind: Kind) -> PathBuf {
        let new_folder = path.ancestors().find_map(|folder| self.renames.get_key_value(folder));
        let temp = if let Some((folder, temp_folder)) = new_folder {
            temp_folder.join(path.strip_prefix(folder).expect("it is an ancestor"))
        } else {
            let temp = path.with_file_name(temp_name(self.renames.len()));
            self.renames.insert(path, temp.clone());
            temp
        };
        self.created.insert(temp.clone(), kind);
        temp
    }
}

/// Renames the new files into place, and makes the plan's deletions. It saves nothing for a rollback.
pub(super) fn put_in_place(
    plan: &PullPlan<'_>,
    directory: &Directory,
    renames: &Renames<'_>,
) -> Result<(), Failure> {
    let result = remove_all(directory, &plan.obstacles)
        .and_then(|()| rename_all(directory, renames))
        .and_then(|()| remove_all(directory, &plan.surplus));
    result.map_err(|failure| {
        Failure::failed(format!("{failure}; the pull is incomplete: fix that, and pull again"))
    })
}

pub(super) fn rename_all(directory: &Directory, renames: &Renames<'_>) -> Result<(), Failure> {
    let mut folders = BTreeSet::new();
    for (path, temp) in renames {
        directory.rename(temp, path)?;
        folders.extend(path.parent());
    }
    // Otherwise a power cut could keep the later deletions, and lose the new files.
    sync_folders(directory, folders)
}

fn remove_all(directory: &Directory, tree: &Tree) -> Result<(), Failure> {
    let mut folders = BTreeSet::new();
    for (path, kind) in tree.iter().rev() {
        directory.remove(path, *kind)?;
        folders.remove(path.as_path());
        folders.extend(path.parent());
    }
    sync_folders(directory, folders)
}

pub(super) fn sync_folders(directory: &Directory, folders: BTreeSet<&Path>) -> Result<(), Failure> {
    let folders = Vec::from_iter(folders);
    for_each_index(folders.len(), &|index| directory.sync_folder(folders[index]))
}
