//! Files and file systems. Where this answers `Unsupported`, the caller has a slower way.
//!
//! On macOS, `fsync` leaves the data in the cache of the drive. `File::sync_all` and `sync_data` use `F_FULLFSYNC` there,
//! which empties it. So a node syncs only with these two, and stops on a file system that refuses them.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Mode, fsync};
use rustix::io::Errno;

/// The errors of a read by which a disk or a file system says that the data is lost.
pub(crate) const DAMAGE_ERRORS: &[Errno] = &[Errno::IO, Errno::NODATA, Errno::BADMSG];

/// Where systems keep their CA certificates. The first file that exists counts, unless `SSL_CERT_FILE` is set.
#[cfg(feature = "tls")]
pub(crate) const AUTHORITIES_FILES: &[&str] = &["/etc/ssl/cert.pem"];

pub(crate) const ROOT_HOME: &str = if cfg!(target_os = "macos") { "/var/root" } else { "/root" };
/// The folders in which each user has a home.
pub(crate) const HOME_FOLDERS: &[&str] = &["/Users", "/home"];

/// The directories that hold the files of many programs.
pub(crate) const SYSTEM_DIRECTORIES: &[&str] = &[
    "/Applications",
    "/Library",
    "/System",
    "/Users",
    "/Users/Shared",
    "/Volumes",
    "/bin",
    "/dev",
    "/etc",
    "/home",
    "/opt",
    "/opt/homebrew",
    "/private",
    "/sbin",
    "/tmp",
    "/usr",
    "/usr/bin",
    "/usr/lib",
    "/usr/libexec",
    "/usr/local",
    "/usr/sbin",
    "/usr/share",
    "/var",
    "/var/db",
    "/var/folders",
    "/var/log",
    "/var/run",
    "/var/tmp",
];

/// Makes a file or a directory durable, as far as its file system can. A network share often has only `fsync`.
pub(crate) fn sync_where_possible(file: &File) -> io::Result<()> {
    let Err(error) = file.sync_all() else { return Ok(()) };
    match Errno::from_io_error(&error) {
        Some(Errno::NOTSUP | Errno::NOTTY) => Ok(fsync(file)?),
        _ => Err(error),
    }
}

pub(crate) fn allocate(_file: &File, _offset: u64, _length: u64) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

pub(crate) fn reserve(_file: &File, _length: u64) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

pub(crate) fn avoid_copy_on_write(_directory: &File) {}

pub(crate) fn drop_cached_pages(
    _file: impl AsFd,
    _offset: u64,
    _length: Option<NonZeroU64>,
) -> io::Result<()> {
    Ok(())
}

/// Reads all of `source` into memory, so that it never reaches a file system. Also returns its length.
pub(crate) fn read_into_memory(
    _name: &str,
    source: &mut dyn Read,
) -> io::Result<(impl FileExt + use<>, u64)> {
    let mut bytes = Vec::new();
    let length = source.read_to_end(&mut bytes)?;
    Ok((MemoryFile(bytes), length as u64))
}

struct MemoryFile(Vec<u8>);

impl FileExt for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        self.0.get(offset..).unwrap_or_default().read(buffer)
    }

    fn write_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<usize> {
        Err(ErrorKind::Unsupported.into())
    }
}

/// A file that no other user can open, and that ends with its last descriptor. It has a name at most while it is empty.
pub(crate) fn create_scratch(_name: &str) -> io::Result<File> {
    tempfile::tempfile()
}

pub(crate) fn create_unnamed(_folder: &File, _mode: Mode) -> io::Result<File> {
    Err(ErrorKind::Unsupported.into())
}

pub(crate) fn give_name(_file: &File, _folder: &File, _name: &OsStr) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Gives `new` the entries of the access control list of `old`. Those that it has inherited from its folder stay.
#[cfg(target_os = "macos")]
#[allow(unsafe_code, reason = "no safe crate can copy only the list; see the SAFETY comment")]
pub(crate) fn copy_access_list(old: &File, new: &File) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;

    // SAFETY: both descriptors are open, and fcopyfile(3) accepts a null pointer as its state.
    let result = unsafe {
        libc::fcopyfile(old.as_raw_fd(), new.as_raw_fd(), std::ptr::null_mut(), libc::COPYFILE_ACL)
    };
    if result == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    // A file system without lists has nothing to copy.
    if Errno::from_io_error(&error) == Some(Errno::NOTSUP) { Ok(()) } else { Err(error) }
}

/// Does nothing. POSIX has no access control lists.
#[cfg(not(target_os = "macos"))]
pub(crate) fn copy_access_list(_old: &File, _new: &File) -> io::Result<()> {
    Ok(())
}

pub(crate) fn is_mount_root(_folder: &File, _path: &Path) -> Option<bool> {
    None
}

/// Always `None`. On macOS, opening `/dev/fd/2` gives the same open file description, whose flags other processes
/// share.
pub(crate) fn reopen_standard_error() -> Option<OwnedFd> {
    None
}
