//! The parts of files and file systems that POSIX does not have.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Advice, AtFlags, CWD, FallocateFlags, IFlags, MemfdFlags, Mode, OFlags, XattrFlags};
use rustix::fs::{StatxAttributes, StatxFlags, fadvise, fallocate, fgetxattr, fremovexattr, fsetxattr};
use rustix::fs::{ioctl_getflags, ioctl_setflags, linkat, memfd_create, open, openat, statx};
use rustix::io::Errno;

/// The extended attribute with the access control list (ACL) of a file.
const ACCESS_LIST: &str = "system.posix_acl_access";
/// Longest extended attribute on Linux.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// The errors of a read by which a disk or a file system says that the data is lost.
pub(crate) const DAMAGE_ERRORS: &[Errno] = &[Errno::IO, Errno::NODATA, Errno::BADMSG, Errno::UCLEAN];

/// Where systems keep their CA certificates. The first file that exists counts, unless `SSL_CERT_FILE` is set.
#[cfg(feature = "tls")]
pub(crate) const AUTHORITIES_FILES: &[&str] = &[
    // Debian, Ubuntu, Arch and Gentoo.
    "/etc/ssl/certs/ca-certificates.crt",
    // Fedora and Red Hat.
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    // SUSE.
    "/etc/ssl/ca-bundle.pem",
    // Alpine and OpenWrt.
    "/etc/ssl/cert.pem",
];

pub(crate) const ROOT_HOME: &str = "/root";
/// The folders in which each user has a home.
pub(crate) const HOME_FOLDERS: &[&str] = &["/home"];

/// The directories that hold the files of many programs.
pub(crate) const SYSTEM_DIRECTORIES: &[&str] = &[
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/home",
    "/lib",
    "/lib32",
    "/lib64",
    "/media",
    "/mnt",
    "/opt",
    "/proc",
    "/run",
    "/sbin",
    "/srv",
    "/sys",
    "/tmp",
    "/usr",
    "/usr/bin",
    "/usr/include",
    "/usr/lib",
    "/usr/lib64",
    "/usr/libexec",
    "/usr/local",
    "/usr/sbin",
    "/usr/share",
    "/var",
    "/var/cache",
    "/var/lib",
    "/var/log",
    "/var/spool",
    "/var/tmp",
];

/// Makes a file or a directory durable, as far as its file system can.
pub(crate) fn sync_where_possible(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// Grows a file, and allocates disk space for the new bytes. Some file systems answer `Unsupported`.
pub(crate) fn allocate(file: &File, offset: u64, length: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::empty(), offset, length)?)
}

/// Allocates disk space for the first bytes of a file. Unlike [`allocate`], it leaves the file's size unchanged.
pub(crate) fn reserve(file: &File, length: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::KEEP_SIZE, 0, length)?)
}

/// Turns off copy-on-write for new files in the directory. Otherwise Btrfs needs free space even to overwrite a file,
/// which fails on a full disk. Other file systems neither know nor need the flag.
pub(crate) fn avoid_copy_on_write(directory: &File) {
    if let Ok(flags) = ioctl_getflags(directory) {
        let _ = ioctl_setflags(directory, flags | IFlags::NOCOW);
    }
}

/// Frees the cached pages of a range. Without a length, that is the rest of the file.
pub(crate) fn drop_cached_pages(file: impl AsFd, offset: u64, length: Option<NonZeroU64>) -> io::Result<()> {
    Ok(fadvise(file, offset, length, Advice::DontNeed)?)
}

/// A file that no other process can open, and that ends with its last descriptor.
pub(crate) fn create_scratch(name: &str) -> io::Result<File> {
    Ok(memfd_create(name, MemfdFlags::CLOEXEC)?.into())
}

/// Reads all of `source` into memory, so that it never reaches a file system. Also returns its length.
pub(crate) fn read_into_memory(name: &str, source: &mut dyn Read) -> io::Result<(impl FileExt + use<>, u64)> {
    let mut file = create_scratch(name)?;
    let length = io::copy(source, &mut file)?;
    Ok((file, length))
}

/// A file in `folder` that is visible only after [`give_name`].
pub(crate) fn create_unnamed(folder: &File, mode: Mode) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    Ok(openat(folder, ".", flags, mode)?.into())
}

pub(crate) fn give_name(file: &File, folder: &File, name: &OsStr) -> io::Result<()> {
    let unnamed = format!("/proc/self/fd/{}", file.as_raw_fd());
    Ok(linkat(CWD, unnamed, folder, name, AtFlags::SYMLINK_FOLLOW)?)
}

/// Gives `new` the access control list of `old`, or none.
pub(crate) fn copy_access_list(old: &File, new: &File) -> io::Result<()> {
    let mut list = vec![0; ATTRIBUTE_BYTES_MAX];
    match fgetxattr(old, ACCESS_LIST, &mut list) {
        Ok(length) => fsetxattr(new, ACCESS_LIST, &list[..length], XattrFlags::empty())?,
        // The new file may have one from its folder.
        Err(Errno::NODATA | Errno::OPNOTSUPP) => drop(fremovexattr(new, ACCESS_LIST)),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Whether a file system, or a part of one, is mounted at this path. Linux knows that from 5.8 on.
pub(crate) fn is_mount_root(folder: &File, path: &Path) -> Option<bool> {
    let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
    let status = statx(folder, path, flags, StatxFlags::empty()).ok()?;
    if !status.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT) {
        return None;
    }
    Some(status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Opens the pipe or the terminal of standard error again, in non-blocking mode. The new open file description keeps
/// that mode from affecting other processes.
pub(crate) fn reopen_standard_error() -> Option<OwnedFd> {
    let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    open("/proc/self/fd/2", flags, Mode::empty()).ok()
}
