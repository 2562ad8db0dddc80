//! Finds what makes a directory equal to the keys, and does it. Every conflict shows before the first write.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::cli::deliver::directory::{Directory, GIT_FOLDER, Kind, TEMP_NAME, Tree};
use crate::cli::deliver::prefix::Entry;
use crate::cli::deliver::report::{Action, Report};
use crate::cli::failure::Failure;
use crate::cli::process::progress::Progress;

/// The steps of a pull, in their order.
#[derive(Default)]
pub(super) struct PullPlan<'a> {
    /// A folder comes after its content.
    removals: Vec<(PathBuf, Kind)>,
    new_folders: Vec<&'a Path>,
    writes: Vec<Entry<'a>>,
    pub(super) report: Report,
}

/// The files and folders that the keys need, each with one of its keys.
type Wanted<'a> = BTreeMap<&'a Path, (Kind, Entry<'a>)>;

impl<'a> PullPlan<'a> {
    /// `directory` is `None` if it does not exist. With `deletes`, all that no key needs is removed.
    pub(super) fn new(
        entries: &[Entry<'a>],
        directory: Option<&Directory>,
        deletes: bool,
    ) -> Result<PullPlan<'a>, Failure> {
        let wanted = wanted(entries);
        let mut plan = PullPlan::default();
        let mut tree = Tree::new();
        if let Some(directory) = directory {
            tree = directory.scan(|folder| deletes || wanted.contains_key(folder))?;
            plan.add_removals(&mut tree, &wanted, deletes);
        }

        for (path, (kind, entry)) in wanted {
            match directory.zip(tree.get(path)) {
                None if kind == Kind::Folder => plan.new_folders.push(path),
                None => plan.add_write(Action::Create, entry),
                Some((directory, found)) if *found != kind => {
                    let advice =
                        if deletes { "it holds .git: move it" } else { "remove that, or use --delete" };
                    return Err(entry.failure(&format!(
                        "needs {} at {}, which is {}; {advice}",
                        kind.text(),
                        directory.shown(path),
                        found.text()
                    )));
                }
                Some(_) if kind == Kind::Folder => {}
                Some((directory, _)) => plan.compare(directory, entry)?,
            }
        }
        Ok(plan)
    }

    /// Takes out of `tree` what a killed pull has left, and with `deletes` all that is not wanted.
    fn add_removals(&mut self, tree: &mut Tree, wanted: &Wanted<'_>, deletes: bool) {
        let git_folders = tree.keys().filter(|path| path.ends_with(GIT_FOLDER));
        let kept: BTreeSet<PathBuf> =
            git_folders.flat_map(|path| path.ancestors()).map(Path::to_owned).collect();
        let is_surplus = |path: &PathBuf, found: &mut Kind| {
            let is_leftover = path.ends_with(TEMP_NAME) && *found == Kind::File;
            let is_wanted = wanted.get(path.as_path()).is_some_and(|(kind, _)| kind == found);
            is_leftover || (deletes && !is_wanted && !kept.contains(path))
        };

        for (path, kind) in tree.extract_if(.., is_surplus) {
            if kind != Kind::Folder && !path.ends_with(TEMP_NAME) {
                self.report.actions.push((Action::Delete, path.to_string_lossy().into_owned()));
            }
            self.removals.push((path, kind));
        }
        self.removals.reverse();
    }

    fn compare(&mut self, directory: &Directory, entry: Entry<'a>) -> Result<(), Failure> {
        let content = directory.read(Path::new(entry.name), entry.value.len())?;
        if content == entry.value {
            self.report.unchanged += 1;
        } else {
            self.add_write(Action::Change, entry);
        }
        Ok(())
    }

    fn add_write(&mut self, action: Action, entry: Entry<'a>) {
        self.report.actions.push((action, entry.name.to_owned()));
        self.writes.push(entry);
    }

    pub(super) fn execute(&self, directory: &Directory) -> Result<(), Failure> {
        let mut touched_folders = BTreeSet::new();
        for (path, kind) in &self.removals {
            directory.remove(path, *kind)?;
            touched_folders.remove(path.as_path());
            touched_folders.extend(path.parent());
        }
        for path in &self.new_folders {
            directory.create_folder(path)?;
            touched_folders.extend(path.parent());
        }

        let mut progress = Progress::start("writing files");
        for (done, entry) in (0..).zip(&self.writes) {
            progress.report(done, self.writes.len() as u64);
            let path = Path::new(entry.name);
            directory.write(path, entry.value)?;
            touched_folders.extend(path.parent());
        }

        for folder in touched_folders {
            directory.sync_folder(folder)?;
        }
        Ok(())
    }
}

fn wanted<'a>(entries: &[Entry<'a>]) -> Wanted<'a> {
    let mut wanted = Wanted::new();
    for &entry in entries {
        wanted.insert(Path::new(entry.name), (Kind::File, entry));
        for (slash, _) in entry.name.match_indices('/') {
            wanted.entry(Path::new(&entry.name[..slash])).or_insert((Kind::Folder, entry));
        }
    }
    wanted
}
