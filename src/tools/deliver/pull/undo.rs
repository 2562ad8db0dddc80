//! The rollback of a pull. It works even after `kill -9` or a power cut, and needs no free disk space.
//!
//! A private *undo folder* gets a hard link to each file that is replaced, and then the *undo list* of all paths that
//! change. Files that the pull deletes are moved there too. Each saved file is named by its position in the list. While
//! the list exists, the pull is not committed, and any later pull first rolls it back.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::client::watch::SET_BYTES_MAX;
use crate::tools::deliver::directory::{Directory, FileAccess, Kind, NewFile, Tree, UNDO_FOLDER};
use crate::tools::deliver::pull::plan::PullPlan;
use crate::tools::deliver::pull::writer::{Renames, rename_all, sync_folders};
use crate::tools::failure::Failure;
use crate::tools::terminal::output::warn;

const LIST: &str = "list";
const UNFINISHED_LIST: &str = "list.part";
/// The start of the name under which a rollback moves a new entry into the undo folder, if that entry is in the way of
/// an old one. 16 hexadecimal digits follow.
const DISPLACED_PREFIX: &str = "new-";
/// The limit for the numbers that name saved files in the undo folder. No undo list is that long, so a file with a
/// higher number, such as a date, belongs to the user.
const POSITIONS_MAX: usize = 10_000_000;

/// The paths that a pull changes, stored on disk so that the pull can be rolled back after a crash.
#[derive(Serialize, Deserialize, Default)]
pub struct UndoList {
    /// The paths that are removed first, because new files or folders need their names.
    obstacles: Vec<OsString>,
    replaced: Vec<OsString>,
    surplus: Vec<OsString>,
    /// The new folders and files. A folder comes before its content.
    created: Vec<OsString>,
}

/// The original path of an old file or folder, and its path in the undo folder.
type Saved<'a> = (&'a Path, PathBuf);

impl UndoList {
    /// Decodes a stored list. Returns `None` if it is damaged, or names a path outside the directory.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<UndoList> {
        rmp_serde::from_slice(bytes).ok().filter(UndoList::stays_inside)
    }

    fn of(plan: &PullPlan<'_>) -> UndoList {
        let mut list = UndoList {
            obstacles: tops(&plan.obstacles),
            surplus: tops(&plan.surplus),
            ..UndoList::default()
        };
        list.created.extend(plan.new_folders.iter().map(OsString::from));
        for file in &plan.writes {
            let paths = if file.replaces { &mut list.replaced } else { &mut list.created };
            paths.push(file.path.into());
        }
        list
    }

    /// Pairs each old path with its path in the undo folder, in three lists: `obstacles`, `replaced` and `surplus`.
    fn saved(&self) -> [Vec<Saved<'_>>; 3] {
        let mut numbers = 0_usize..;
        [&self.obstacles, &self.replaced, &self.surplus].map(|paths| {
            let numbered = paths.iter().zip(&mut numbers);
            numbered.map(|(path, number)| (Path::new(path), in_folder(&number.to_string()))).collect()
        })
    }

    fn stays_inside(&self) -> bool {
        let is_inside = |path: &OsString| {
            !path.is_empty() && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
        };
        [&self.obstacles, &self.replaced, &self.surplus, &self.created].into_iter().flatten().all(is_inside)
    }
}

/// The paths in `tree` whose parent is not in it. Only these need to be moved, since a folder takes its content along.
fn tops(tree: &Tree) -> Vec<OsString> {
    let is_top = |path: &&PathBuf| !path.parent().is_some_and(|folder| tree.contains_key(folder));
    tree.keys().filter(is_top).map(OsString::from).collect()
}

fn in_folder(name: &str) -> PathBuf {
    Path::new(UNDO_FOLDER).join(name)
}

/// Puts the files of a plan in place, so that [`go_back`] can restore the old ones, even after a failure.
pub(super) fn put_in_place(
    plan: &PullPlan<'_>,
    directory: &Directory,
    renames: &Renames<'_>,
) -> Result<(), Failure> {
    let list = UndoList::of(plan);
    let [obstacles, replaced, surplus] = list.saved();

    // What is moved aside must be deleted in the end.
    for tree in [&plan.obstacles, &plan.surplus] {
        let parents = tree.keys().filter_map(|path| path.parent());
        for folder in parents.filter(|folder| tree.contains_key(*folder)).collect::<BTreeSet<_>>() {
            directory.check_writable(folder)?;
        }
    }

    remove_folder(directory)?;
    directory.ensure_private_folder(Path::new(UNDO_FOLDER))?;
    for (path, saved) in &replaced {
        directory.link_or_copy(path, saved, SET_BYTES_MAX)?;
    }
    write_list(directory, &list)?;

    move_aside(directory, &obstacles)?;
    rename_all(directory, renames)?;
    move_aside(directory, &surplus)
}

fn write_list(directory: &Directory, list: &UndoList) -> Result<(), Failure> {
    let content = rmp_serde::to_vec_named(list).expect("it has only bytes");
    let path = in_folder(LIST);
    let temp = in_folder(UNFINISHED_LIST);
    let file = NewFile { path: &path, content: &content, replaces: false, access: FileAccess::default() };
    directory.write_aside(&file, &temp)?;
    directory.rename(&temp, &path)?;
    directory.sync_folder(Path::new(UNDO_FOLDER))?;
    directory.sync_folder(Path::new(""))
}

fn move_aside(directory: &Directory, old: &[Saved<'_>]) -> Result<(), Failure> {
    if old.is_empty() {
        return Ok(());
    }
    for (path, saved) in old {
        directory.move_aside(path, saved)?;
    }
    directory.sync_folder(Path::new(UNDO_FOLDER))?;
    sync_parents(directory, old.iter().map(|(path, _)| *path))
}

/// Commits the new files by deleting the undo list. If that fails, [`go_back`] still works.
pub(super) fn keep(directory: &Directory) -> Result<(), Failure> {
    directory.remove(&in_folder(LIST), Kind::File)?;
    // Without the list, no rollback is possible, so a failure here is only a warning.
    if let Err(failure) =
        directory.sync_folder(Path::new(UNDO_FOLDER)).and_then(|()| remove_folder(directory))
    {
        warn(&failure.to_string());
    }
    Ok(())
}

/// Whether a pull may have left its undo folder in the directory at `path`. If a folder of that name has only files
/// that no pull creates, it belongs to the user.
pub(super) fn has_folder(path: &Path) -> bool {
    let folder = path.join(UNDO_FOLDER);
    if !folder.symlink_metadata().is_ok_and(|metadata| metadata.is_dir()) {
        return false;
    }
    let Ok(entries) = fs::read_dir(folder) else { return true };
    let mut entries = entries.flatten().peekable();
    entries.peek().is_none() || entries.any(|entry| is_own_name(&entry.file_name()))
}

/// Whether `name` is one that a pull uses inside its undo folder.
fn is_own_name(name: &OsStr) -> bool {
    let Some(name) = name.to_str() else { return false };
    if let Some(digits) = name.strip_prefix(DISPLACED_PREFIX) {
        return digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    }
    let is_position =
        name.parse::<usize>().is_ok_and(|position| position < POSITIONS_MAX && position.to_string() == name);
    is_position || name == LIST || name == UNFINISHED_LIST
}

/// Restores the old files of a pull that was not kept, and returns whether there was one. It can be interrupted and
/// repeated at any point.
pub(super) fn go_back(directory: &Directory) -> Result<bool, Failure> {
    let is_folder = directory.kind(Path::new(UNDO_FOLDER))? == Some(Kind::Folder);
    if !is_folder || !has_folder(&directory.full_path(Path::new(""))) {
        return Ok(false);
    }

    let list = read_list(directory)?;
    if let Some(list) = &list {
        restore(directory, list)?;
        directory.remove(&in_folder(LIST), Kind::File)?;
    }
    // A list must not come back after a power cut, when some of its files are gone.
    directory.sync_folder(Path::new(UNDO_FOLDER))?;
    // Leftovers only hinder the next trial, which then reports the error.
    let _ = remove_folder(directory);
    Ok(list.is_some())
}

fn read_list(directory: &Directory) -> Result<Option<UndoList>, Failure> {
    let refuse = |problem: &str| {
        let shown = directory.shown(Path::new(UNDO_FOLDER));
        Failure::failed(format!("{shown} may have the files from before an unfinished pull, but {problem}"))
    };
    // Another user's list could make this user delete files.
    if !directory.is_trusted(Path::new(UNDO_FOLDER))? {
        return Err(refuse("it belongs to another user; pull as that user, or delete it"));
    }
    if directory.kind(&in_folder(LIST))?.is_none() {
        return Ok(None);
    }

    match UndoList::parse(&directory.read(&in_folder(LIST), SET_BYTES_MAX)?) {
        Some(list) => Ok(Some(list)),
        None => {
            Err(refuse("its list is damaged; copy the files that you need from that folder, then delete it"))
        }
    }
}

fn restore(directory: &Directory, list: &UndoList) -> Result<(), Failure> {
    let [obstacles, replaced, surplus] = list.saved();

    // While an obstacle is still in place, no new file is. A created path may then name an old file, which must stay.
    let mut are_obstacles_aside = true;
    for (_, saved) in &obstacles {
        are_obstacles_aside &= directory.kind(saved)?.is_some();
    }
    if are_obstacles_aside {
        remove_created(directory, list)?;
    }

    let old = [obstacles, replaced, surplus].concat();
    for (path, saved) in &old {
        if let Some(kind) = directory.kind(saved)? {
            make_way(directory, path, kind)?;
            directory.rename(saved, path)?;
        }
    }
    sync_parents(directory, old.iter().map(|(path, _)| *path))
}

/// Prepares `path` for the return of an old entry: moves a conflicting entry away, or creates missing parent folders. A
/// program may have changed the directory during the trial, as Python does with its caches.
fn make_way(directory: &Directory, path: &Path, kind: Kind) -> Result<(), Failure> {
    match directory.kind(path)? {
        // A rename replaces anything else in one step.
        Some(found) if found == Kind::Folder || kind == Kind::Folder => {
            directory.move_aside(path, &in_folder(&format!("{DISPLACED_PREFIX}{:016x}", fastrand::u64(..))))
        }
        Some(_) => Ok(()),
        None => {
            let mut folder = PathBuf::new();
            for name in path.parent().into_iter().flatten() {
                folder.push(name);
                if directory.kind(&folder)?.is_none() {
                    directory.create_folder(&folder)?;
                }
            }
            Ok(())
        }
    }
}

fn remove_created(directory: &Directory, list: &UndoList) -> Result<(), Failure> {
    for path in list.created.iter().rev().map(Path::new) {
        match directory.kind(path)? {
            None => {}
            // Another program has put a file there.
            Some(Kind::Folder)
                if fs::read_dir(directory.full_path(path)).is_ok_and(|mut files| files.next().is_some()) => {}
            Some(kind) => directory.remove(path, kind)?,
        }
    }
    sync_parents(directory, list.created.iter().map(Path::new))
}

fn sync_parents<'a>(directory: &Directory, paths: impl Iterator<Item = &'a Path>) -> Result<(), Failure> {
    let mut existing = BTreeSet::new();
    for folder in paths.filter_map(Path::parent).collect::<BTreeSet<_>>() {
        if folder.as_os_str().is_empty() || directory.kind(folder)? == Some(Kind::Folder) {
            existing.insert(folder);
        }
    }
    sync_folders(directory, existing)
}

/// Deletes a pull's files in the undo folder, and the folder if it is then empty. The undo list must be gone already.
fn remove_folder(directory: &Directory) -> Result<(), Failure> {
    let folder = Path::new(UNDO_FOLDER);
    if directory.kind(folder)? != Some(Kind::Folder) {
        return Ok(());
    }
    remove_own_files(&directory.full_path(folder)).map_err(|error| {
        Failure::failed(format!("cannot delete {}: {error}; delete it by hand", directory.shown(folder)))
    })
}

fn remove_own_files(folder: &Path) -> io::Result<()> {
    let mut has_other_files = false;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if !is_own_name(&entry.file_name()) {
            has_other_files = true;
        } else if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    if has_other_files { Ok(()) } else { fs::remove_dir(folder) }
}
