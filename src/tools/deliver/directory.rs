//! Reads and writes the files below one directory, and nothing outside it.
//!
//! Each path is opened folder by folder, and no symbolic link is followed. So a link cannot lead outside,
//! even if another user creates it during a pull.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, Permissions, TryLockError};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, FileType, Mode, OFlags, Stat, access};
use rustix::fs::{fchmod, linkat, mkdirat, openat, renameat, statat, unlinkat};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::common::os::files::{copy_access_list, create_unnamed, give_name, is_mount_root};
use crate::common::util::cache_folder::cache_folder;
use crate::common::util::files::sync;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// Git's own files, which are neither pushed, written nor deleted.
pub(super) const GIT_FOLDER: &str = ".git";
/// The folder that keeps the old files while a pull tries a change. A push skips it, no key can write to it, and
/// `--delete` leaves it alone.
pub(super) const UNDO_FOLDER: &str = ".keva-pull-old";
/// The folder at the top of a volume that belongs to `fsck`. Only root can read it.
pub(super) const LOST_AND_FOUND: &str = "lost+found";
/// The start of the temporary name that a new file or folder has until it is renamed into place. A number follows.
const TEMP_NAME: &str = ".keva-pull";
/// The most files and folders that a scan accepts. With more, the directory is probably the wrong one.
const SCAN_ENTRIES_MAX: usize = 1_000_000;
/// The mode of a new folder, before the umask is applied.
const FOLDER_MODE: Mode = Mode::from_raw_mode(0o777);
/// The mode of a new file, before the umask is applied.
const FILE_MODE: Mode = Mode::from_raw_mode(0o666);
const PRIVATE_FILE_MODE: Mode = Mode::from_raw_mode(0o600);
/// The mode bits that a file keeps when its content is replaced. Set-user-ID is not among them.
const KEPT_MODE_BITS: u32 = 0o777;

/// The permissions of a file.
pub(super) fn mode_of(file: &Metadata) -> u32 {
    file.mode() & KEPT_MODE_BITS
}

pub(super) fn temp_name(number: usize) -> String {
    format!("{TEMP_NAME}-{number}")
}

/// Whether `name` is that of a pull's temporary file or folder. Earlier releases used the name without a number.
pub(super) fn is_temp_name(name: &str) -> bool {
    let Some(rest) = name.strip_prefix(TEMP_NAME) else { return false };
    rest.is_empty() || rest.strip_prefix('-').is_some_and(|number| number.parse::<usize>().is_ok())
}

/// Whether the path is a temporary file or folder of a pull, or is inside such a folder.
pub(super) fn is_temporary(path: &Path) -> bool {
    path.iter().filter_map(OsStr::to_str).any(is_temp_name)
}

/// Whether the path is a folder that must be left alone: `.git`, or the undo folder of another pull.
pub(super) fn is_foreign(path: &Path) -> bool {
    path.ends_with(GIT_FOLDER) || path.ends_with(UNDO_FOLDER)
}

/// The type of a directory entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    File,
    Folder,
    Link,
    /// A device, a pipe or a socket.
    Special,
}

impl Kind {
    pub(super) fn text(self) -> &'static str {
        match self {
            Kind::File => "a file",
            Kind::Folder => "a folder",
            Kind::Link => "a symbolic link",
            Kind::Special => "a device, a pipe or a socket",
        }
    }

    fn of(file_type: fs::FileType) -> Kind {
        if file_type.is_file() {
            Kind::File
        } else if file_type.is_dir() {
            Kind::Folder
        } else if file_type.is_symlink() {
            Kind::Link
        } else {
            Kind::Special
        }
    }

    fn of_status(status: &Stat) -> Kind {
        match FileType::from_raw_mode(status.st_mode) {
            FileType::RegularFile => Kind::File,
            FileType::Directory => Kind::Folder,
            FileType::Symlink => Kind::Link,
            _ => Kind::Special,
        }
    }
}

/// Paths below a directory. A folder comes directly before its content.
pub(super) type Tree = BTreeMap<PathBuf, Kind>;

/// A file to write.
pub(super) struct NewFile<'a> {
    /// The file's final path, relative to the directory.
    pub(super) path: &'a Path,
    pub(super) content: &'a [u8],
    /// The file replaces an existing one, and inherits its permissions.
    pub(super) replaces: bool,
    pub(super) access: FileAccess,
}

/// The mode and the owner that the user has asked for. Each part that is given also overrides that of a replaced file.
#[derive(Clone, Copy, Default)]
pub(super) struct FileAccess {
    pub(super) mode: Option<u32>,
    pub(super) user: Option<u32>,
    pub(super) group: Option<u32>,
    /// Only the owner may read a file that has no `mode`, and replaces none.
    pub(super) is_private: bool,
}

impl FileAccess {
    /// Whether an existing file has all that the user has asked for.
    pub(super) fn is_met_by(self, file: &Metadata) -> bool {
        self.mode.is_none_or(|mode| mode == mode_of(file))
            && self.user.is_none_or(|user| user == file.uid())
            && self.group.is_none_or(|group| group == file.gid())
    }

    /// Gives a new file or folder to the user and the group, if any.
    fn set_owner(self, file: &File) -> io::Result<()> {
        if self.user.is_none() && self.group.is_none() {
            return Ok(());
        }
        fchown(file, self.user, self.group).map_err(|error| {
            io::Error::other(format!(
                "--owner cannot be applied ({error}); pull as root, or name only a group of yours"
            ))
        })
    }

    fn creation_mode(self) -> Mode {
        if self.is_private { PRIVATE_FILE_MODE } else { FILE_MODE }
    }
}

/// A file that has been read.
pub(super) struct ReadFile {
    pub(super) content: Vec<u8>,
    /// The metadata from before the read.
    pub(super) metadata: Metadata,
}

/// An open directory. The paths of its methods are relative, and have no `.` or `..`.
pub(super) struct Directory {
    path: PathBuf,
    handle: File,
}

impl Directory {
    /// Opens a directory. `path` itself may be a symbolic link, because the user has chosen it.
    pub(super) fn open(path: &Path) -> io::Result<Directory> {
        let handle = openat(CWD, path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Directory { path: path.to_owned(), handle: handle.into() })
    }

    /// Opens and locks a directory, and waits if another pull has the lock. Dropping the result releases the lock.
    pub(super) fn open_locked(path: &Path) -> io::Result<Directory> {
        let directory = Directory::open(path)?;
        // Other errors are ignored, because some network shares have no locks.
        if matches!(directory.handle.try_lock(), Err(TryLockError::WouldBlock)) {
            warn(&format!("waiting for another process that has locked {}", quoted(&path.to_string_lossy())));
            let _ = directory.handle.lock();
        }
        Ok(directory)
    }

    /// Lists the directory recursively. It enters a folder only if `should_enter` is true and [`is_foreign`] is false.
    pub(super) fn scan(&self, should_enter: impl Fn(&Path) -> bool) -> Result<Tree, Failure> {
        let mut tree = Tree::new();
        let mut folders = vec![PathBuf::new()];
        while let Some(folder) = folders.pop() {
            let cannot_read = |error| self.failure("read", &folder, &error);
            for entry in fs::read_dir(self.path.join(&folder)).map_err(cannot_read)? {
                let entry = entry.map_err(cannot_read)?;
                if tree.len() == SCAN_ENTRIES_MAX {
                    let problem =
                        format!("there are more than {SCAN_ENTRIES_MAX} files; name another directory");
                    return Err(cannot_read(io::Error::other(problem)));
                }

                let path = folder.join(entry.file_name());
                let kind = Kind::of(entry.file_type().map_err(cannot_read)?);
                if kind == Kind::Folder && !is_foreign(&path) && should_enter(&path) {
                    folders.push(path.clone());
                }
                tree.insert(path, kind);
            }
        }
        Ok(tree)
    }

    /// The path of Keva's own cache, if that is below this directory, as when a CI job uses its workspace as its home.
    /// Call this after a scan, because another `keva` can create the cache at any time.
    pub(super) fn own_cache(&self) -> Option<PathBuf> {
        let cache = cache_folder()?.canonicalize().ok()?;
        let top = self.path.canonicalize().ok()?;
        // A user who names the cache itself means it.
        if cache == top {
            return None;
        }
        cache.strip_prefix(top).ok().map(Path::to_owned)
    }

    /// Reads a file, but at most one byte more than `bytes_max`.
    pub(super) fn read(&self, path: &Path, bytes_max: usize) -> Result<Vec<u8>, Failure> {
        let file = self.parent(path).and_then(|(folder, name)| read_in(&folder, name, bytes_max));
        Ok(file.map_err(|error| self.failure("read", path, &error))?.content)
    }

    /// The type of the entry at `path`, or `None` if it does not exist.
    pub(super) fn kind(&self, path: &Path) -> Result<Option<Kind>, Failure> {
        match self.status(path) {
            Ok(status) => Ok(Some(Kind::of_status(&status))),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            Err(error) => Err(self.failure("read", path, &error)),
        }
    }

    /// Whether the entry at `path` belongs to this user, or to a user who can replace it anyway: root, or the owner of
    /// the directory.
    pub(super) fn is_trusted(&self, path: &Path) -> Result<bool, Failure> {
        let cannot_read = |error| self.failure("read", path, &error);
        let owner = self.status(path).map_err(cannot_read)?.st_uid;
        Ok([geteuid().as_raw(), 0, self.handle.metadata().map_err(cannot_read)?.uid()].contains(&owner))
    }

    /// Fails unless this user may delete the content of a folder.
    pub(super) fn check_writable(&self, folder: &Path) -> Result<(), Failure> {
        let allowed = access(self.full_path(folder), Access::WRITE_OK | Access::EXEC_OK);
        allowed.map_err(|error| self.failure("delete", folder, &error.into()))
    }

    /// The permissions of a file.
    pub(super) fn mode(&self, path: &Path) -> Result<u32, Failure> {
        Ok(mode_of(&self.metadata(path)?))
    }

    /// The metadata of the entry at `path`, or of the directory if `path` is empty.
    pub(super) fn metadata(&self, path: &Path) -> Result<Metadata, Failure> {
        self.full_path(path).symlink_metadata().map_err(|error| self.failure("read", path, &error))
    }

    /// Whether a file system, or a part of one, is mounted at this path.
    pub(super) fn is_mount(&self, path: &Path) -> bool {
        if let Some(is_mount) = is_mount_root(&self.handle, path) {
            return is_mount;
        }

        // Fall back on comparing devices, but only for folders: on overlayfs, a file's device differs anyway.
        let Ok(inner) = self.full_path(path).symlink_metadata() else { return false };
        inner.is_dir() && self.handle.metadata().is_ok_and(|top| top.dev() != inner.dev())
    }

    /// Writes the new file at the unused temporary path `temp`, whose folder must exist.
    pub(super) fn write_aside(&self, new: &NewFile<'_>, temp: &Path) -> Result<(), Failure> {
        let failure = |error| self.failure("write", new.path, &error);
        let mut old = None;
        if new.replaces {
            let (folder, name) = self.parent(new.path).map_err(failure)?;
            old = Some(open_existing(&folder, name).map_err(failure)?);
        }

        let (folder, name) = self.parent(temp).map_err(failure)?;
        if write_unnamed(&folder, name, new, old.as_ref()).is_ok() {
            return Ok(());
        }
        // Some file systems have no files without a name. Other errors occur in the second attempt, too.
        write_named(&folder, name, new, old.as_ref()).map_err(failure)
    }

    /// Renames `temp` to `path` atomically.
    pub(super) fn rename(&self, temp: &Path, path: &Path) -> Result<(), Failure> {
        self.between(temp, path, |from, old, to, new| renameat(from, old, to, new))
            .map_err(|error| self.failure("write", path, &error))
    }

    /// Moves a file or a whole folder to the unused path `saved`, as a deletion that can be undone.
    pub(super) fn move_aside(&self, path: &Path, saved: &Path) -> Result<(), Failure> {
        self.between(path, saved, |from, old, to, new| renameat(from, old, to, new))
            .map_err(|error| self.saving_failure(path, &error))
    }

    /// Saves a file at the unused path `saved`: as a hard link if possible, and otherwise as a copy.
    pub(super) fn link_or_copy(&self, path: &Path, saved: &Path, bytes_max: usize) -> Result<(), Failure> {
        match self.between(path, saved, |from, old, to, new| linkat(from, old, to, new, AtFlags::empty())) {
            Ok(()) => return Ok(()),
            // A copy there could not be renamed back.
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                return Err(self.saving_failure(path, &error));
            }
            // Some file systems have no hard links, and Linux allows none to the file of another user.
            Err(_) => {}
        }

        let content = self.read(path, bytes_max)?;
        if content.len() > bytes_max {
            return Err(self.saving_failure(path, &ErrorKind::FileTooLarge.into()));
        }
        let copy = NewFile { path, content: &content, replaces: true, access: FileAccess::default() };
        self.write_aside(&copy, saved)
    }

    pub(super) fn create_folder(&self, path: &Path) -> Result<(), Failure> {
        self.create_folder_with(path, FOLDER_MODE)
    }

    /// Gives a new folder to the owner of its files, who must be able to enter it whatever the umask is.
    pub(super) fn set_folder_owner(&self, path: &Path, access: FileAccess) -> Result<(), Failure> {
        let given = self.open_folder(path).and_then(|folder| access.set_owner(&folder));
        given.map_err(|error| self.failure("create", path, &error))
    }

    /// Creates a folder that only its owner can enter, or restricts an existing one of a trusted owner.
    pub(super) fn ensure_private_folder(&self, path: &Path) -> Result<(), Failure> {
        if self.kind(path)? != Some(Kind::Folder) || !self.is_trusted(path)? {
            return self.create_folder_with(path, Mode::RWXU);
        }
        let restricted = self.open_folder(path).and_then(|folder| Ok(fchmod(folder, Mode::RWXU)?));
        restricted.map_err(|error| self.failure("set the permissions of", path, &error))
    }

    fn create_folder_with(&self, path: &Path, mode: Mode) -> Result<(), Failure> {
        let created = self.parent(path).and_then(|(folder, name)| Ok(mkdirat(folder, name, mode)?));
        created.map_err(|error| self.failure("create", path, &error))
    }

    /// Deletes a file, an empty folder or a symbolic link. A link's target stays.
    pub(super) fn remove(&self, path: &Path, kind: Kind) -> Result<(), Failure> {
        let flags = if kind == Kind::Folder { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        let removed = self.parent(path).and_then(|(folder, name)| match unlinkat(folder, name, flags) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(error) => Err(error.into()),
        });
        removed.map_err(|error| self.failure("delete", path, &error))
    }

    /// Makes the names in a folder survive a power cut.
    pub(super) fn sync_folder(&self, path: &Path) -> Result<(), Failure> {
        let synced = self.open_folder(path).and_then(|folder| sync(&folder));
        synced.map_err(|error| self.failure("sync", path, &error))
    }

    pub(super) fn full_path(&self, path: &Path) -> PathBuf {
        self.path.join(path)
    }

    /// Formats a path for messages: quoted, and beginning with the directory that the user has named.
    pub(super) fn shown(&self, path: &Path) -> String {
        quoted(&self.path.join(path).to_string_lossy())
    }

    pub(super) fn failure(&self, verb: &str, path: &Path, error: &io::Error) -> Failure {
        Failure::failed(format!("cannot {verb} {}: {error}", self.shown(path)))
    }

    fn saving_failure(&self, path: &Path, error: &io::Error) -> Failure {
        let mut failure = self.failure("save the old content of", path, error);
        if error.kind() == ErrorKind::CrossesDevices {
            failure.append(
                "; use a separate keva pull for a mounted folder, or pull once without \
                 --validate and --check",
            );
        }
        failure
    }

    /// The metadata of the entry at `path`, without following a symbolic link.
    fn status(&self, path: &Path) -> io::Result<Stat> {
        let (folder, name) = self.parent(path)?;
        Ok(statat(folder, name, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// Runs a system call on two paths, such as `renameat`. `call` gets each path as an open folder and a name.
    fn between(
        &self,
        old: &Path,
        new: &Path,
        call: impl FnOnce(File, &OsStr, File, &OsStr) -> Result<(), Errno>,
    ) -> io::Result<()> {
        let (old_folder, old_name) = self.parent(old)?;
        let (new_folder, new_name) = self.parent(new)?;
        Ok(call(old_folder, old_name, new_folder, new_name)?)
    }

    /// Opens the folder that contains `path`, and returns it with the last part of the path.
    fn parent<'a>(&self, path: &'a Path) -> io::Result<(File, &'a OsStr)> {
        let name = path.file_name().expect("the path ends with a name");
        let folder = self.open_folder(path.parent().expect("a path with a name has one"))?;
        Ok((folder, name))
    }

    pub(super) fn open_folder(&self, path: &Path) -> io::Result<File> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mut folder = self.handle.try_clone()?;
        for name in path {
            assert_ne!(name, "..", "the names of keys are checked");
            folder = openat(&folder, name, flags, Mode::empty())?.into();
        }
        Ok(folder)
    }
}

/// Reads a file of an open folder, but at most one byte more than `bytes_max`.
pub(super) fn read_in(folder: &File, name: &OsStr, bytes_max: usize) -> io::Result<ReadFile> {
    let limit = bytes_max as u64 + 1;
    let file = open_existing(folder, name)?;
    let metadata = file.metadata()?;
    let mut content = Vec::with_capacity(metadata.len().min(limit) as usize);
    file.take(limit).read_to_end(&mut content)?;
    Ok(ReadFile { content, metadata })
}

/// Opens a file for reading. It follows no link, and does not block if the file has become a named pipe.
fn open_existing(folder: &File, name: &OsStr) -> io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(openat(folder, name, flags, Mode::empty())?.into())
}

/// Creates the temporary file. It gets its name only when it is whole, so even `kill -9` leaves no part.
fn write_unnamed(folder: &File, name: &OsStr, new: &NewFile<'_>, old: Option<&File>) -> io::Result<()> {
    let file = create_unnamed(folder, new.access.creation_mode())?;
    fill(&file, new, old)?;
    give_name(&file, folder, name)
}

fn write_named(folder: &File, name: &OsStr, new: &NewFile<'_>, old: Option<&File>) -> io::Result<()> {
    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC;
    // It may be a secret, so no other user may open it first.
    let is_changed_later = old.is_some() || new.access.mode.is_some();
    let mode = if is_changed_later { PRIVATE_FILE_MODE } else { new.access.creation_mode() };
    fill(&File::from(openat(folder, name, flags, mode)?), new, old)
}

fn fill(mut file: &File, new: &NewFile<'_>, old: Option<&File>) -> io::Result<()> {
    new.access.set_owner(file)?;
    if let Some(old) = old {
        keep_permissions(file, old, new.access)?;
    } else if let Some(mode) = new.access.mode {
        file.set_permissions(Permissions::from_mode(mode))?;
    }

    file.write_all(new.content)?;
    // Otherwise a power cut could leave the new name with half of the content.
    sync(file)
}

/// Copies the group, the access control list, the mode and, if allowed, the owner from `old` to `file`. It fails rather
/// than let more users read the file. It copies no part that `access` has.
fn keep_permissions(file: &File, old: &File, access: FileAccess) -> io::Result<()> {
    let wanted = old.metadata()?;
    if access.group.is_none() && file.metadata()?.gid() != wanted.gid() {
        fchown(file, None, Some(wanted.gid())).map_err(|error| {
            io::Error::other(format!("its group cannot be kept ({error}); pull as a member of that group"))
        })?;
    }

    copy_access_list(old, file)?;

    let mode = access.mode.unwrap_or(wanted.mode() & KEPT_MODE_BITS);
    if file.metadata()?.mode() & KEPT_MODE_BITS != mode {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    if access.user.is_none() {
        // Only root may give a file away. Any other user has just read the old file.
        let _ = fchown(file, Some(wanted.uid()), None);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};

    use super::*;

    fn replacement(path: &Path) -> NewFile<'_> {
        NewFile { path, content: b"new", replaces: true, access: FileAccess::default() }
    }

    /// No operation may follow a symbolic link, even one that appears after the directory was scanned.
    #[test]
    fn no_link_is_followed() {
        let inside = tempfile::tempdir().expect("a scratch directory");
        let outside = tempfile::tempdir().expect("a scratch directory");
        let secret = outside.path().join("secret");
        fs::write(&secret, "old").expect("a file");
        symlink(outside.path(), inside.path().join("folder")).expect("a link");
        symlink(&secret, inside.path().join("file")).expect("a link");
        symlink(&secret, inside.path().join(TEMP_NAME)).expect("a link");

        let directory = Directory::open(inside.path()).expect("it exists");
        for path in ["folder/secret", "file"].map(Path::new) {
            assert!(directory.read(path, 9).is_err());
            assert!(directory.write_aside(&replacement(path), Path::new("temp")).is_err());
        }
        assert!(directory.create_folder(Path::new("folder/new")).is_err());
        assert!(directory.remove(Path::new("folder/secret"), Kind::File).is_err());
        let other = NewFile { replaces: false, ..replacement(Path::new("other")) };
        assert!(directory.write_aside(&other, Path::new(TEMP_NAME)).is_err());
        assert_eq!(directory.write_aside(&other, Path::new("temp")), Ok(()));

        assert_eq!(fs::read_dir(outside.path()).expect("it exists").count(), 1);
        assert_eq!(fs::read(&secret).expect("it exists"), b"old");
    }

    /// A replaced file must keep its access control list. With a list, the file's group bits are only a mask; if the
    /// list were lost, those bits would let the group read.
    #[test]
    #[cfg_attr(posix_back_end, ignore = "it sets a list in the format of Linux")]
    fn a_file_keeps_its_access_control_list() {
        const ACCESS_LIST: &str = "system.posix_acl_access";
        let entry = |tag: u16, rights: u16, id: u32| {
            [&tag.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat()
        };
        let owner = entry(0x01, 6, u32::MAX);
        let user = entry(0x02, 4, 33);
        let group = entry(0x04, 0, u32::MAX);
        let mask = entry(0x10, 4, u32::MAX);
        let others = entry(0x20, 0, u32::MAX);
        let version = 2_u32.to_le_bytes().to_vec();
        let list = [version, owner, user, group, mask, others].concat();

        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path().join("secret");
        let old = File::create(&path).expect("a file");
        let set = fsetxattr(&old, ACCESS_LIST, &list, XattrFlags::empty());
        // A file system without lists must work, too.
        assert!(matches!(set, Ok(()) | Err(Errno::OPNOTSUPP)), "{set:?}");
        let directory = Directory::open(scratch.path()).expect("it exists");
        directory.write_aside(&replacement(Path::new("secret")), Path::new("temp")).expect("space");
        directory.rename(Path::new("temp"), Path::new("secret")).expect("both exist");

        let mut kept = vec![0; list.len()];
        let read = fgetxattr(File::open(path).expect("it exists"), ACCESS_LIST, &mut kept);
        assert_eq!(read.map(|_| kept), set.map(|()| list));
    }

    #[test]
    #[cfg_attr(posix_back_end, ignore = "only Linux has files without a name")]
    fn both_kinds_of_temporary_files_keep_the_permissions() {
        for write in [write_unnamed, write_named] {
            let scratch = tempfile::tempdir().expect("a scratch directory");
            let old = File::create(scratch.path().join("old")).expect("a file");
            old.set_permissions(Permissions::from_mode(0o4750)).expect("it is ours");

            let folder = File::open(scratch.path()).expect("it exists");
            write(&folder, TEMP_NAME.as_ref(), &replacement(Path::new("old")), Some(&old))
                .expect("there is space");
            let temp = scratch.path().join(TEMP_NAME);
            assert_eq!(fs::read(&temp).expect("it has its name"), b"new");
            assert_eq!(temp.metadata().expect("it exists").mode() & 0o7777, 0o750);
        }
    }
}
