//! A file of fixed size as the log sees it: read in place, written by offset, and synced.
//!
//! [`Region`] is the boundary to the operating system. Everything above it (records, segments, recovery) runs
//! unchanged on a simulated disk. [`MappedFile`] is the real implementation. It writes with `pwrite`, syncs
//! with `fdatasync`, and reads through a read-only memory map. Writing through the map would turn a full or
//! failing disk into a signal. On file systems that cache large pages, it would also write a mebibyte for
//! every small record.
//!
//! A read-only map still raises SIGBUS in two cases:
//! - Another process shortens the file. The lock on the working directory prevents that.
//! - A sector cannot be read. So [`MappedFile::open`] reads the whole file once with `pread`, and
//!   [`Writer::check`] reads what was just written: a bad sector is then an error that names the file. If a
//!   sector fails later, the process ends with a message ([`watch_for_bus_errors`]), and the next start names
//!   the file.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use memmap2::{MmapOptions, MmapRaw};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use signal_hook::consts::SIGBUS;
use signal_hook::low_level;

use crate::common::os::files::{DAMAGE_ERRORS, drop_cached_pages};

/// The size of a page of the page cache, in bytes.
const PAGE_BYTES: usize = 4096;
/// Bytes per read or write when a whole file is processed.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// Splits a range of a file into chunks: the offset and length of each.
pub(crate) fn chunks(start: usize, end: usize) -> impl Iterator<Item = (usize, usize)> {
    (start..end).step_by(CHUNK_BYTES).map(move |offset| (offset, CHUNK_BYTES.min(end - offset)))
}

/// The reading side of a file of fixed size.
pub trait Region {
    /// The file's size in bytes. It never changes.
    fn size(&self) -> usize;

    /// The bytes at `offset`. Bytes that were never written are 0.
    ///
    /// # Panics
    /// When the range is not inside the file.
    fn read(&self, offset: usize, len: usize) -> &[u8];

    /// Hints that these bytes will be read soon. Does not block. A range outside the file is ignored.
    fn will_read(&self, _offset: usize, _len: usize) {}

    /// Hints that the bytes read so far are not needed soon. They stay readable.
    fn release(&self) {}

    /// Declares that no write follows, so the resources for writing can be released. Everything must be
    /// synced.
    fn seal(&mut self);
}

/// The writing side of a file. Another thread may use it while the [`Region`] is read.
///
/// Writes are durable after [`Writer::sync`]. Nothing is guaranteed between two syncs: after a crash each
/// block may hold its old or its new bytes, in any combination.
pub trait Writer {
    /// Writes at `offset`, inside the file.
    ///
    /// # Errors
    /// When the system call fails. It is then unknown which of the bytes were written.
    fn write_at(&self, offset: usize, bytes: &[u8]) -> io::Result<()>;

    /// Makes everything written durable.
    ///
    /// # Errors
    /// When the disk fails. Trying again is useless: the kernel may have dropped what it could not write.
    fn sync(&self) -> io::Result<()>;

    /// Reads synced bytes back from the disk, and returns whether they have this CRC-32C.
    ///
    /// # Errors
    /// When a system call fails.
    fn check(&self, offset: usize, len: usize, crc: u32) -> io::Result<bool>;

    /// Writes `size` zeros, page by page. One large write would make Linux cache the file in large groups of pages
    /// (folios). Every small append would then count as a write of a whole folio, and sometimes cause one.
    ///
    /// # Errors
    /// When a system call fails.
    fn fill(&self, size: usize) -> io::Result<()> {
        let zeros = [0; PAGE_BYTES];
        for offset in (0..size).step_by(PAGE_BYTES) {
            let len = PAGE_BYTES.min(size - offset);
            self.write_at(offset, &zeros[..len])?;
        }
        Ok(())
    }
}

/// A real file: positioned writes, reads through a read-only map.
#[derive(Debug)]
pub struct MappedFile {
    /// The descriptor for writing. It is open from before the first write until the last sync, because the
    /// kernel reports a failed write-back once per open file. `None` once sealed: a long log must not hold a
    /// descriptor per segment.
    file: Option<Arc<File>>,
    /// The read-only memory map. `None` for an empty file, which cannot be mapped.
    map: Option<MmapRaw>,
    size: usize,
}

/// A part of a file that the disk cannot read. It is carried inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("it cannot be read from byte {offset} on: {source}")]
pub struct Unreadable {
    /// The offset of the failed read, in bytes.
    pub offset: u64,
    /// The error of the operating system.
    pub source: io::Error,
}

impl Unreadable {
    /// The error for a read that failed at `offset`.
    #[must_use]
    pub fn at(offset: usize, source: io::Error) -> io::Error {
        io::Error::other(Unreadable { offset: offset as u64, source })
    }

    /// The unreadable part, if `error` means that the disk has lost the data, so that a retry is useless.
    pub(crate) fn damage(error: &io::Error) -> Option<&Unreadable> {
        let unreadable: &Unreadable = error.get_ref()?.downcast_ref()?;
        let code = unreadable.source.raw_os_error()?;
        let errno = Errno::from_raw_os_error(code);
        if DAMAGE_ERRORS.contains(&errno) { Some(unreadable) } else { None }
    }
}

/// The message of the signal handler: one write, no allocation.
const BUS_ERROR: &[u8] =
    b"keva: a file in the working directory could not be read (SIGBUS): the disk has failed, or another \
      program has shortened the file. The node stops. Start it again to see which file it is\n";

/// Makes the process print a message and abort when a mapped file cannot be read (SIGBUS). Call it once, at
/// startup.
///
/// # Errors
/// When the handler cannot be installed.
#[allow(
    unsafe_code,
    reason = "the compiler cannot check that a signal handler is safe; see the SAFETY comments"
)]
pub fn watch_for_bus_errors() -> io::Result<()> {
    let report = || {
        // SAFETY: descriptor 2 is open as long as the process lives, because Keva never closes it. If
        // something else has closed it, poll and write fail, which is harmless.
        let stderr = unsafe { BorrowedFd::borrow_raw(2) };
        // A blocked stderr must not keep alive a process that holds the directory's lock.
        let mut waiting = [PollFd::from_borrowed_fd(stderr, PollFlags::OUT)];
        let no_wait = Timespec::default();
        let ready = poll(&mut waiting, Some(&no_wait));
        if ready == Ok(1) {
            // The process ends either way.
            let _ = rustix::io::write(stderr, BUS_ERROR);
        }
        low_level::abort();
    };

    // SAFETY: a handler may call only async-signal-safe functions. This one calls poll and write directly,
    // without locks or heap memory, and then abort, which POSIX lists as async-signal-safe. It never returns
    // to the interrupted code.
    unsafe { low_level::register(SIGBUS, report) }.map(drop)
}

impl MappedFile {
    /// Maps an existing file at its current size, and checks that all of it is readable.
    ///
    /// # Errors
    /// When a part of it cannot be read (an [`Unreadable`] inside the error), or it cannot be mapped.
    pub fn open(file: File) -> io::Result<MappedFile> {
        let region = MappedFile::map(file)?;
        read_through(region.file(), 0, region.size, |_| ())?;
        Ok(region)
    }

    /// Maps a file that has its final size, without reading it.
    ///
    /// # Errors
    /// When it cannot be mapped.
    pub fn map(file: File) -> io::Result<MappedFile> {
        let metadata = file.metadata()?;
        let size = usize::try_from(metadata.len()).map_err(io::Error::other)?;
        let map = if size == 0 { None } else { Some(map_with_headroom(&file, size)?) };
        Ok(MappedFile { file: Some(Arc::new(file)), map, size })
    }

    /// The open file.
    ///
    /// # Panics
    /// After [`Region::seal`].
    pub(crate) fn file(&self) -> &Arc<File> {
        self.file.as_ref().expect("a sealed file is neither written nor synced")
    }
}

/// Maps the file, and checks with a second, temporary map that as much address space is still free. The heap and the
/// log need that room to grow until the next snapshot. If address space runs out, it is better to fail here: a new file
/// can wait, but a failed heap allocation ends the process.
fn map_with_headroom(file: &File, size: usize) -> io::Result<MmapRaw> {
    let map = MmapOptions::new().len(size).map_raw_read_only(file)?;
    let headroom = MmapOptions::new().len(size).map_raw_read_only(file)?;
    drop(headroom);
    Ok(map)
}

/// Reads a range with `pread`, which reports a bad sector as an error and not as a signal.
fn read_through(file: &File, offset: usize, len: usize, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES.min(len)];
    for (offset, len) in chunks(offset, offset + len) {
        let read = file.read_exact_at(&mut chunk[..len], offset as u64);
        read.map_err(|error| Unreadable::at(offset, error))?;
        visit(&chunk[..len]);
    }
    Ok(())
}

impl Writer for Arc<File> {
    fn write_at(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset as u64)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn check(&self, offset: usize, len: usize, crc: u32) -> io::Result<bool> {
        // Drop the cached pages, so that the bytes come from the disk as far as the system allows.
        let Some(bytes) = NonZeroU64::new(len as u64) else { return Ok(true) };
        drop_cached_pages(self, offset as u64, Some(bytes))?;

        let mut found = 0;
        let read = read_through(self, offset, len, |chunk| found = crc32c::crc32c_append(found, chunk));
        match read {
            Ok(()) => Ok(found == crc),
            Err(error) if Unreadable::damage(&error).is_some() => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl Region for MappedFile {
    fn size(&self) -> usize {
        self.size
    }

    #[allow(
        unsafe_code,
        reason = "the compiler cannot track changes to a mapped file; see the SAFETY comment"
    )]
    fn read(&self, offset: usize, len: usize) -> &[u8] {
        let is_inside = offset.checked_add(len).is_some_and(|end| end <= self.size);
        assert!(is_inside, "only what is in the file can be read");

        let Some(map) = &self.map else { return &[] };
        // SAFETY: the range is inside the map, which is as long as the file. The slice is sound only while
        // its bytes neither change nor vanish.
        // - Change: this process writes through `OpenFile::write_at`, which borrows the file mutably, so no
        //   slice is alive. While a helper executes that write, `OpenFile::read` serves its bytes from memory
        //   and only the rest from here. The exclusive lock on the working directory keeps other processes
        //   out.
        // - Vanish: no file is shortened while it is open.
        unsafe { std::slice::from_raw_parts(map.as_ptr().add(offset), len) }
    }

    fn will_read(&self, offset: usize, len: usize) {
        let bytes_left = self.size.saturating_sub(offset);
        let len = len.min(bytes_left);
        if len > 0
            && let Some(map) = &self.map
        {
            // Only a hint, so errors are ignored.
            let _ = map.advise_range(memmap2::Advice::WillNeed, offset, len);
        }
    }

    /// Releases the mapped pages. They stay in the system's cache, and no longer count as memory of this process.
    #[allow(unsafe_code, reason = "the same advice would change a private map; see the SAFETY comment")]
    fn release(&self) {
        if let Some(map) = &self.map {
            // SAFETY: the map is shared and read-only, so the next read finds the same bytes of the file: see
            // madvise(2).
            let _ = unsafe { map.unchecked_advise(memmap2::UncheckedAdvice::DontNeed) };
        }
    }

    fn seal(&mut self) {
        self.file = None;
    }
}
