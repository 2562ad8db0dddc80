//! Plans the writes and deletions that make a directory match the keys. All conflicts are found before the first write.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::tools::deliver::directory::{
    Directory, FileAccess, Kind, LOST_AND_FOUND, NewFile, Tree, is_foreign, is_temporary,
};
use crate::tools::deliver::prefix::Entry;
use crate::tools::deliver::pull::comparer::{Compared, Comparer, KnownFiles};
use crate::tools::failure::Failure;
use crate::tools::terminal::changes::{Action, ChangeSummary};

/// The writes and deletions that make a directory match the keys.
#[derive(Default)]
pub(super) struct PullPlan<'a> {
    /// The temporary files and folders that a killed pull has left.
    pub(super) leftovers: Tree,
    /// The folders to create, parents first.
    pub(super) new_folders: Vec<&'a Path>,
    pub(super) writes: Vec<NewFile<'a>>,
    /// The files and folders to delete first, because a new file or folder needs their name.
    pub(super) obstacles: Tree,
    /// The other files and folders to delete. They go after the new files are in place.
    pub(super) surplus: Tree,
    /// The mount points in the directory. Nothing is deleted there.
    pub(super) mounts: BTreeSet<PathBuf>,
    pub(super) report: ChangeSummary,
    pub(super) access: FileAccess,
}

/// Why a pull has failed. In a rollout, an I/O error stops no other host.
pub(super) enum PullError {
    /// The directory cannot be read or written.
    Io(Failure),
    /// The keys give no files, or their files conflict with what the directory has.
    Keys(Failure),
}

/// The files and folders that the keys need, each with one of its keys.
type Wanted<'a> = BTreeMap<&'a Path, (Kind, Entry<'a>)>;

impl<'a> PullPlan<'a> {
    /// Compares the keys with `directory`, which is `None` if it does not exist. With `deletes`, the plan also removes
    /// the files and folders that no key needs.
    pub(super) fn new(
        entries: &[Entry<'a>],
        directory: Option<&Directory>,
        deletes: bool,
        access: FileAccess,
        known: &mut KnownFiles,
    ) -> Result<PullPlan<'a>, PullError> {
        let wanted = wanted(entries);
        let mut plan = PullPlan { access, ..PullPlan::default() };
        let mut tree = Tree::new();
        let mut comparer = None;
        if let Some(directory) = directory {
            let should_enter = |folder: &Path| {
                wanted.contains_key(folder)
                    || is_temporary(folder)
                    || (deletes && may_empty(directory, folder))
            };
            tree = directory.scan(should_enter).map_err(PullError::Io)?;
            plan.leftovers = tree.extract_if(.., |path, _| is_temporary(path)).collect();
            if deletes {
                plan.add_removals(directory, &mut tree, &wanted);
            }
            comparer = Some(Comparer::new(directory, known).map_err(PullError::Io)?);
        }

        for (path, (kind, entry)) in wanted {
            match comparer.as_mut().zip(tree.get(path)) {
                None if kind == Kind::Folder => plan.new_folders.push(path),
                None => plan.add_write(Action::Create, entry),
                Some((comparer, found)) if *found != kind => {
                    let advice = if deletes {
                        "it holds .git or the cache of keva, or belongs to another file system: move it"
                    } else {
                        "remove that, or use --delete"
                    };
                    let problem = format!(
                        "needs {} at {}, which is {}; {advice}",
                        kind.text(),
                        comparer.directory().shown(path),
                        found.text()
                    );
                    return Err(PullError::Keys(entry.failure(&problem)));
                }
                Some(_) if kind == Kind::Folder => {}
                Some((comparer, _)) => plan.compare(comparer, entry)?,
            }
        }
        Ok(plan)
    }

    /// Whether `--delete` might remove anything from the directory. This reads only the folders of the keys and of the
    /// cache, so it is quick even in the root directory.
    pub(super) fn may_delete(entries: &[Entry<'_>], directory: &Directory) -> Result<bool, Failure> {
        let wanted = wanted(entries);
        let cache = directory.own_cache().unwrap_or_default();
        let mut tree = directory.scan(|folder| wanted.contains_key(folder) || cache.starts_with(folder))?;
        tree.retain(|path, _| !is_temporary(path));

        let mut plan = PullPlan::default();
        plan.add_removals(directory, &mut tree, &wanted);
        Ok(!plan.obstacles.is_empty() || !plan.surplus.is_empty())
    }

    /// Moves the paths that `--delete` removes from `tree` into the plan.
    fn add_removals(&mut self, directory: &Directory, tree: &mut Tree, wanted: &Wanted<'_>) {
        self.mounts = tree.keys().filter(|path| directory.is_mount(path)).cloned().collect();
        let cache = directory.own_cache();
        let mut kept = BTreeSet::new();
        for path in tree.keys() {
            let is_mounted = path.ancestors().any(|folder| self.mounts.contains(folder));
            let is_cached = cache.as_ref().is_some_and(|cache| path.starts_with(cache));
            if is_mounted || is_cached || is_foreign(path) || path.starts_with(LOST_AND_FOUND) {
                kept.extend(path.ancestors().map(Path::to_owned));
            }
        }
        let is_surplus = |path: &PathBuf, found: &mut Kind| {
            let is_wanted = wanted.get(path.as_path()).is_some_and(|(kind, _)| kind == found);
            !is_wanted && !kept.contains(path)
        };

        // A file system may ignore case, or how an accent is spelled. Then it finds a name that it has not listed, and a
        // late deletion of the old name would hit the new file.
        let has_alias =
            |path: &Path| !tree.contains_key(path) && directory.kind(path).is_ok_and(|kind| kind.is_some());
        let folders_with_alias: BTreeSet<&Path> =
            wanted.keys().filter(|path| has_alias(path)).filter_map(|path| path.parent()).collect();
        for (path, kind) in tree.extract_if(.., is_surplus) {
            if kind != Kind::Folder {
                self.report.actions.push((Action::Delete, path.to_string_lossy().into_owned()));
            }
            let goes_first =
                |folder: &Path| self.obstacles.contains_key(folder) || folders_with_alias.contains(folder);
            if wanted.contains_key(path.as_path()) || path.parent().is_some_and(goes_first) {
                self.obstacles.insert(path, kind);
            } else {
                self.surplus.insert(path, kind);
            }
        }
    }

    fn compare(&mut self, comparer: &mut Comparer<'_>, entry: Entry<'a>) -> Result<(), PullError> {
        let Compared { is_equal, metadata } = comparer.compare(entry).map_err(PullError::Io)?;
        if is_equal && self.access.is_met_by(&metadata) {
            self.report.unchanged += 1;
            return Ok(());
        }

        let path = Path::new(entry.name);
        let directory = comparer.directory();
        if directory.is_mount(path) {
            let shown = directory.shown(path);
            let problem = format!("cannot replace {shown}, which is mounted; mount its folder instead");
            return Err(PullError::Keys(entry.failure(&problem)));
        }
        self.add_write(Action::Change, entry);
        Ok(())
    }

    fn add_write(&mut self, action: Action, entry: Entry<'a>) {
        self.report.actions.push((action, entry.name.to_owned()));
        let replaces = action == Action::Change;
        self.writes.push(NewFile {
            path: Path::new(entry.name),
            content: entry.value,
            replaces,
            access: self.access,
        });
    }
}

fn may_empty(directory: &Directory, folder: &Path) -> bool {
    let mut folders = folder.ancestors().filter(|path| !path.as_os_str().is_empty());
    !folder.starts_with(LOST_AND_FOUND) && !folders.any(|path| directory.is_mount(path))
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
