//! One file of fixed size as the log sees it: bytes that are read in place, written by position and made durable.
//!
//! [`Region`] is where the outside world begins: everything above it (records, segments, recovery) runs unchanged on
//! a simulated disk. [`MappedFile`] is the real one. It writes with `pwrite`, makes durable with `fdatasync`, and
//! reads through a read-only memory map of the same file. Writing through the map instead would turn a full disk or
//! a failing one into a signal, and on file systems with large pages in the cache it writes a mebibyte to the disk
//! for every small record.
//!
//! A read-only map still raises SIGBUS when somebody else shortens the file or when a sector cannot be read. The first
//! is prevented by the lock on the working directory; for the second, [`MappedFile::open`] reads the whole file once
//! the ordinary way, and [`Writer::check`] what was just written, so that an unreadable sector is an error with a name
//! and not a signal. A sector that fails later ends the process with a line that says so ([`watch_for_bus_errors`]),
//! and the next start names the file.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use memmap2::{MmapOptions, MmapRaw};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::Advice;
use rustix::io::Errno;
use signal_hook::consts::SIGBUS;
use signal_hook::low_level;

/// A page of the page cache.
const PAGE_BYTES: usize = 4096;
/// Bytes that are read or written at a time when a whole file is gone through.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// The chunks of a part of a file: where each begins, and its length.
pub(crate) fn chunks(start: usize, end: usize) -> impl Iterator<Item = (usize, usize)> {
    (start..end).step_by(CHUNK_BYTES).map(move |offset| (offset, CHUNK_BYTES.min(end - offset)))
}

/// A file of fixed size, to be read.
pub trait Region {
    /// The file's size in bytes. It never changes.
    fn size(&self) -> usize;

    /// The bytes at `offset`. Bytes that were never written are 0.
    ///
    /// # Panics
    /// When the range is not inside the file.
    fn read(&self, offset: usize, len: usize) -> &[u8];

    /// Says that the bytes at `offset` are read soon. Nobody waits for that; what is not in the file is left out.
    fn will_read(&self, _offset: usize, _len: usize) {}

    /// Says that what was read so far is not needed soon. It stays readable.
    fn release(&self) {}

    /// Says that no write follows; what is only needed for writing may be given back. Everything must be synced.
    fn seal(&mut self);
}

/// The writing end of a file. It may be used beside its [`Region`], from another thread.
///
/// What is written is durable after [`Writer::sync`]. Between two syncs nothing is promised: after a crash each block may
/// hold its old or its new bytes, in any combination.
pub trait Writer {
    /// Writes at `offset`, inside the file.
    ///
    /// # Errors
    /// When the system refuses. Nobody knows then which of the bytes are written.
    fn write_at(&self, offset: usize, bytes: &[u8]) -> io::Result<()>;

    /// Makes everything written durable.
    ///
    /// # Errors
    /// When the disk fails. Trying again is useless: the kernel may have dropped what it could not write.
    fn sync(&self) -> io::Result<()>;

    /// Has the disk give synced bytes back, and says whether they have this CRC-32C.
    ///
    /// # Errors
    /// When the system refuses.
    fn check(&self, offset: usize, len: usize, crc: u32) -> io::Result<bool>;

    /// Makes `size` bytes zeros, page by page. A large write makes Linux keep the file in large folios, and then every
    /// small append counts, and on some paths is written, as a whole folio.
    ///
    /// # Errors
    /// When the system refuses.
    fn fill(&self, size: usize) -> io::Result<()> {
        let zeros = [0; PAGE_BYTES];
        (0..size).step_by(PAGE_BYTES).try_for_each(|offset| {
            let len = PAGE_BYTES.min(size - offset);
            self.write_at(offset, &zeros[..len])
        })
    }
}

/// A real file: positioned writes, reads through a read-only map.
#[derive(Debug)]
pub struct MappedFile {
    /// Open from before the first write until the last sync, because the kernel reports a failed write-back once per
    /// open file. `None` once sealed: a long log must not hold a descriptor per segment.
    file: Option<Arc<File>>,
    /// `None` for an empty file, which cannot be mapped.
    map: Option<MmapRaw>,
    size: usize,
}

/// A part of a file that the disk cannot give back any more. Inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("it cannot be read from byte {offset} on: {source}")]
pub struct Unreadable {
    /// Where the part begins that was asked for, in bytes.
    pub offset: u64,
    /// The system's answer.
    pub source: io::Error,
}

impl Unreadable {
    /// The error for a read that failed at `offset`.
    #[must_use]
    pub fn at(offset: usize, source: io::Error) -> io::Error {
        io::Error::other(Unreadable { offset: offset as u64, source })
    }

    /// The part that `error` is about, if the disk has lost what was there, so that reading again is useless.
    pub(crate) fn damage(error: &io::Error) -> Option<&Unreadable> {
        let unreadable: &Unreadable = error.get_ref()?.downcast_ref()?;
        let errno = Errno::from_raw_os_error(unreadable.source.raw_os_error()?);
        matches!(errno, Errno::IO | Errno::NODATA | Errno::BADMSG | Errno::UCLEAN).then_some(unreadable)
    }
}

/// What the signal handler says: one write, no allocation.
const BUS_ERROR: &[u8] =
    b"keva: a file in the working directory could not be read (SIGBUS): the disk has failed, or \
    the file was shortened from outside. The process ends; start it again, and it says which file it is\n";

/// Has the process say what happened and end when a mapped file cannot be read (SIGBUS). To be called once, at the
/// start.
///
/// # Errors
/// When the system refuses the handler.
#[allow(
    unsafe_code,
    reason = "a signal handler may do little, which only its author can check; see the SAFETY comments"
)]
pub fn watch_for_bus_errors() -> io::Result<()> {
    let report = || {
        // SAFETY: descriptor 2 is open for as long as the process lives: nothing here closes it. Should something
        // outside have closed it, poll and write fail, which does no harm.
        let stderr = unsafe { BorrowedFd::borrow_raw(2) };
        // A reader that has stopped reading must not keep a process that holds the lock from ending.
        let mut waiting = [PollFd::from_borrowed_fd(stderr, PollFlags::OUT)];
        if poll(&mut waiting, Some(&Timespec::default())) == Ok(1) {
            // The process ends either way.
            let _ = rustix::io::write(stderr, BUS_ERROR);
        }
        low_level::abort();
    };
    // SAFETY: a handler may only call what is safe while any other code of the process is interrupted. This one makes
    // the system calls poll and write, directly and without locks or memory of the heap, and then aborts, which POSIX
    // lists as async-signal-safe; it never returns to the code that it interrupted.
    unsafe { low_level::register(SIGBUS, report) }.map(drop)
}

impl MappedFile {
    /// Takes an existing file with the size that it has.
    ///
    /// # Errors
    /// When a part of it cannot be read (an [`Unreadable`] inside the error), or it cannot be mapped.
    pub fn open(file: File) -> io::Result<MappedFile> {
        let region = MappedFile::map(file)?;
        read_through(region.file(), 0, region.size, |_| ())?;
        Ok(region)
    }

    /// Takes a file that was just made and has its final size.
    ///
    /// # Errors
    /// When it cannot be mapped.
    pub fn map(file: File) -> io::Result<MappedFile> {
        let size = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
        let map = || MmapOptions::new().len(size).map_raw_read_only(&file);
        // Where addresses are few, as many again must be free: memory and log grow until the next snapshot. Else it would be
        // memory that fails, and with it the process, and not a new file, which can wait.
        let map = if size == 0 { None } else { Some((map()?, map()?).0) };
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

/// Reads a part the ordinary way, because an error is better than a signal.
fn read_through(file: &File, offset: usize, len: usize, mut give: impl FnMut(&[u8])) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES.min(len)];
    for (offset, len) in chunks(offset, offset + len) {
        let read = file.read_exact_at(&mut chunk[..len], offset as u64);
        read.map_err(|error| Unreadable::at(offset, error))?;
        give(&chunk[..len]);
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
        // They are to come from the disk and not from the cache above it, as far as the system allows. A length of 0
        // would mean everything up to the end.
        let Some(bytes) = NonZeroU64::new(len as u64) else { return Ok(true) };
        rustix::fs::fadvise(self, offset as u64, Some(bytes), Advice::DontNeed)?;
        let mut found = 0;
        match read_through(self, offset, len, |chunk| found = crc32c::crc32c_append(found, chunk)) {
            Err(error) if Unreadable::damage(&error).is_some() => Ok(false),
            result => result.map(|()| found == crc),
        }
    }
}

impl Region for MappedFile {
    fn size(&self) -> usize {
        self.size
    }

    #[allow(
        unsafe_code,
        reason = "a file map is memory that the compiler cannot watch; see the SAFETY comment"
    )]
    fn read(&self, offset: usize, len: usize) -> &[u8] {
        let is_inside = offset.checked_add(len).is_some_and(|end| end <= self.size);
        assert!(is_inside, "only what is in the file can be read");
        let Some(map) = &self.map else { return &[] };
        // SAFETY: the part is inside the map, whose length is the file's. A slice of it is only sound while its bytes do
        // not change and do not vanish. Change: this process writes the file through `OpenFile::write_at`, which borrows
        // it mutably, so that no slice is alive then, or through a helper, and then `OpenFile::read` gives out what is
        // on its way from memory, and only the rest from here. Other processes are kept out by the exclusive lock on
        // the working directory. Vanish: no file is shortened while it is open.
        unsafe { std::slice::from_raw_parts(map.as_ptr().add(offset), len) }
    }

    fn will_read(&self, offset: usize, len: usize) {
        let len = len.min(self.size.saturating_sub(offset));
        if let Some(map) = self.map.as_ref().filter(|_| len > 0) {
            // It is a hint.
            let _ = map.advise_range(memmap2::Advice::WillNeed, offset, len);
        }
    }

    /// The pages stay in the system's cache, and no longer count as memory of this process.
    #[allow(unsafe_code, reason = "the same advice would change a private map; see the SAFETY comment")]
    fn release(&self) {
        if let Some(map) = &self.map {
            // SAFETY: the map is shared and read-only, so the next read finds the same bytes of the file: see madvise(2).
            let _ = unsafe { map.unchecked_advise(memmap2::UncheckedAdvice::DontNeed) };
        }
    }

    fn seal(&mut self) {
        self.file = None;
    }
}
