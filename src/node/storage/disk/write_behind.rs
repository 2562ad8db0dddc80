//! A directory whose changes a helper thread executes, so that the poll loop does not wait for the disk.
//!
//! Changes to files and names are queued, and passed to the helper in batches (`WriteBehind::begin`). The
//! helper executes them one by one, in exactly the order of the calls. So a crash leaves the disk as if there
//! were no queue and the crash had happened a little earlier. Recovery therefore needs no extra cases for the
//! queue. Anything that relies on durability waits for the end of its batch (`WriteBehind::is_busy`).
//!
//! Reads do not wait: queued writes are read from memory. A file is created or opened immediately, unless a
//! queued change affects the same name. Listing the files and resizing a file wait for all queued changes.
//!
//! Until `WriteBehind::start_helper` is called, every change is executed immediately.

use std::cell::RefCell;
use std::fmt;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::node::raft::storage::{DiskSpace, StorageError, Wake};
use crate::node::storage::disk::directory::{
    Directory, DiskChange, HARD_STATE_NAME, damaged, io_error, is_gone,
};
use crate::node::storage::disk::inspection::{Findings, NeededFile};
use crate::node::storage::disk::queue::Queue;

use crate::node::storage::disk::region::{Region, Unreadable, chunks};

/// The maximum number of bytes of writes that are queued while the disk is busy. Above this, the node blocks, so that a
/// hanging disk cannot fill the memory.
pub(crate) const DISK_QUEUE_BYTES_MAX: usize = 64 << 20;

/// A working directory whose changes are queued for a helper thread. Errors name the action and the file.
pub(crate) struct WriteBehind<D: Directory>(Rc<RefCell<Queue<D>>>);

/// An open file of a [`WriteBehind`].
pub(crate) struct OpenFile<D: Directory> {
    pub(crate) name: String,
    pub(crate) path: String,
    region: D::Region,
    queue: Rc<RefCell<Queue<D>>>,
    /// Writes that may not be executed yet, oldest first.
    written: Vec<QueuedWrite>,
    /// Whether the file is complete, so that no write follows.
    is_sealed: bool,
}

/// A write whose bytes are read from memory until the helper has executed it.
struct QueuedWrite {
    /// The number of the batch in which the helper thread executes this write.
    batch: u64,
    offset: usize,
    bytes: Arc<Vec<u8>>,
}

impl QueuedWrite {
    fn end(&self) -> usize {
        self.offset + self.bytes.len()
    }
}

impl<D: Directory> WriteBehind<D> {
    /// Wraps a directory. It has no helper yet.
    pub(crate) fn new(directory: D) -> WriteBehind<D> {
        WriteBehind(Rc::new(RefCell::new(Queue {
            directory,
            helper: None,
            changes: Vec::new(),
            bytes: 0,
            bytes_max: DISK_QUEUE_BYTES_MAX,
            next: 1,
            in_flight: None,
            failure: None,
            has_mismatch: false,
            loss: Rc::default(),
            findings: None,
        })))
    }

    /// The same directory with a separate queue, so that neither queue waits for the other's work. The new
    /// queue has no helper until `start_helper` is called on it.
    pub(crate) fn with_own_helper(&self) -> WriteBehind<D> {
        let queue = self.0.borrow();
        let other = WriteBehind::new(queue.directory.clone());
        other.0.borrow_mut().loss = Rc::clone(&queue.loss);
        other
    }

    /// Sets a lower limit than [`DISK_QUEUE_BYTES_MAX`] on the bytes of queued writes.
    pub(crate) fn limit_queue(&self, bytes_max: usize) {
        self.0.borrow_mut().bytes_max = bytes_max.min(DISK_QUEUE_BYTES_MAX);
    }

    /// A file's full path, for messages.
    pub(crate) fn path(&self, name: &str) -> String {
        self.0.borrow().directory.path(name)
    }

    /// The names of all files, sorted.
    pub(crate) fn list(&self) -> Result<Vec<String>, StorageError> {
        let mut queue = self.0.borrow_mut();
        let names = queue.settle().and_then(|()| queue.directory.list());
        names.map_err(io_error("list the files in", queue.directory.path("")))
    }

    /// Whether the file is missing, although this queue has no pending rename or removal that involves this name.
    pub(crate) fn lacks(&self, name: &str) -> bool {
        let queue = self.0.borrow();
        !queue.affects(name) && queue.directory.lacks(name)
    }

    /// Records a [loss](crate::node::storage::disk::loss) if one of these files is gone. This call waits for the disk.
    pub(crate) fn expect_now(&self, needed: &[NeededFile<D::Writer>]) {
        let queue = self.0.borrow();
        for file in needed {
            if !queue.affects(&file.name) && is_gone(&queue.directory, file) {
                queue.loss.record(&queue.directory.path(&file.name));
            }
        }
    }

    /// Starts an [inspection](crate::node::storage::disk::inspection), unless the last one still runs. No other queue may
    /// rename or remove the needed files.
    pub(crate) fn inspect_files(&self, needed: Vec<NeededFile<D::Writer>>, spares: Vec<String>) {
        self.0.borrow_mut().begin_inspection(needed, spares, false);
    }

    /// Like [`WriteBehind::inspect_files`], and also looks at the directory itself.
    pub(crate) fn inspect_directory(&self, needed: Vec<NeededFile<D::Writer>>) {
        self.0.borrow_mut().begin_inspection(needed, Vec::new(), true);
    }

    /// The result of the background check for missing files, if one has ended since the last call. The loss of a needed
    /// file is also recorded.
    pub(crate) fn take_findings(&self) -> Option<Findings> {
        self.0.borrow_mut().take_findings()
    }

    pub(crate) fn has_lost_files(&self) -> bool {
        self.0.borrow().loss.has_happened.get()
    }

    /// Creates a file of zeros: see [`Directory::create`]. Once another program has deleted files of the node, this
    /// fails as if the disk were full.
    pub(crate) fn create(&self, name: &str, size: usize) -> Result<OpenFile<D>, StorageError> {
        self.expect_now(&[NeededFile::named(HARD_STATE_NAME)]);
        let created = if self.has_lost_files() {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            self.open_now(name, |directory| directory.create(name, size))
        };
        created.map_err(io_error("create", self.path(name)))
    }

    /// Opens a file that was preallocated for a future segment. If it was deleted, a replacement of `size` is created,
    /// because entries may already have been accepted that need its space.
    pub(crate) fn open_spare(&self, name: &str, size: usize) -> Result<OpenFile<D>, StorageError> {
        match self.open_unread(name) {
            Err(_) if self.lacks(name) => {}
            opened => return opened,
        }
        match self.create(name, size) {
            Err(_) if self.has_lost_files() => {}
            created => return created,
        }
        self.open_now(name, |directory| directory.create_scratch(size))
            .map_err(io_error("replace", self.path(name)))
    }

    /// Opens a file for reading. An unreadable part is reported as damage.
    pub(crate) fn open(&self, name: &str) -> Result<OpenFile<D>, StorageError> {
        self.try_open(name).map_err(|error| match Unreadable::damage(&error) {
            Some(Unreadable { offset, source }) => {
                let detail = format!("the disk cannot read it from there on: {source}");
                StorageError::Damaged { file: self.path(name), offset: *offset, detail }
            }
            None => io_error("open", self.path(name))(error),
        })
    }

    /// Opens a file, and returns the system's error unchanged: see [`Directory::open`].
    pub(crate) fn try_open(&self, name: &str) -> io::Result<OpenFile<D>> {
        self.open_now(name, |directory| directory.open(name))
    }

    /// Opens a file that is going to be overwritten: see [`Directory::open_unread`].
    pub(crate) fn open_unread(&self, name: &str) -> Result<OpenFile<D>, StorageError> {
        let opened = self.open_now(name, |directory| directory.open_unread(name));
        opened.map_err(io_error("open", self.path(name)))
    }

    /// Creates or opens a file now, after waiting for any queued change to its name.
    fn open_now(
        &self,
        name: &str,
        action: impl FnOnce(&mut D) -> io::Result<D::Region>,
    ) -> io::Result<OpenFile<D>> {
        let mut queue = self.0.borrow_mut();
        if queue.affects(name) {
            queue.settle()?;
        }

        let region = action(&mut queue.directory)?;
        Ok(OpenFile {
            region,
            name: name.to_owned(),
            path: queue.directory.path(name),
            queue: Rc::clone(&self.0),
            written: Vec::new(),
            is_sealed: false,
        })
    }

    /// Renames a file that is not open.
    pub(crate) fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        self.change(DiskChange::Rename(from.to_owned(), to.to_owned()), "rename", from)
    }

    /// Removes a file.
    pub(crate) fn remove(&self, name: &str) -> Result<(), StorageError> {
        self.change(DiskChange::Remove(name.to_owned()), "remove", name)
    }

    /// Queues a sync of the directory, which makes the file names durable.
    pub(crate) fn sync_names(&self) -> Result<(), StorageError> {
        self.change(DiskChange::SyncNames, "sync the directory", "")
    }

    fn change(&self, change: DiskChange<D>, action: &str, name: &str) -> Result<(), StorageError> {
        if let DiskChange::Rename(from, _) = &change
            && self.has_lost_files()
            && self.lacks(from)
        {
            return Ok(());
        }
        let changed = self.0.borrow_mut().change(change);
        changed.map_err(io_error(action, self.path(name)))
    }

    /// Waits for all queued changes, and then resizes a closed file: see [`Directory::resize`].
    pub(crate) fn resize(&self, name: &str, size: usize) -> Result<(), StorageError> {
        let mut queue = self.0.borrow_mut();
        // A queued write must not extend the file again afterwards.
        let resized = queue.settle().and_then(|()| queue.directory.resize(name, size));
        resized.map_err(io_error("resize", queue.directory.path(name)))
    }

    /// Syncs the file, gives it its final name, and syncs the name. So the final name never refers to a
    /// half-written file.
    pub(crate) fn publish(&self, file: &mut OpenFile<D>, name: &str) -> Result<(), StorageError> {
        file.sync()?;
        self.commit_name(file, name)
    }

    /// Gives a complete and durable file its final name, and syncs the name.
    pub(crate) fn commit_name(&self, file: &mut OpenFile<D>, name: &str) -> Result<(), StorageError> {
        let temporary = std::mem::replace(&mut file.name, name.to_owned());
        file.path = self.path(name);
        self.change(DiskChange::Rename(temporary, name.to_owned()), "rename a file to", name)?;
        self.sync_names()
    }

    /// The time since the directory was opened: see [`Directory::elapsed`].
    pub(crate) fn elapsed(&self) -> Duration {
        self.0.borrow().directory.elapsed()
    }

    /// The size and free space of the disk: see [`Directory::space`].
    pub(crate) fn space(&self) -> Option<DiskSpace> {
        self.0.borrow().directory.space()
    }

    /// Starts the helper, which executes all later changes. It calls `wake` after each batch.
    pub(crate) fn start_helper(&self, wake: Wake) -> Result<(), StorageError> {
        let mut queue = self.0.borrow_mut();
        let helper = queue.directory.helper(wake);
        let path = queue.directory.path("");
        let helper = helper.map_err(io_error("start the disk thread for", path))?;
        queue.helper = Some(helper);
        queue.loss.is_possible.set(true);
        Ok(())
    }

    /// Whether there are changes for the next [`WriteBehind::begin`].
    pub(crate) fn has_changes(&self) -> bool {
        !self.0.borrow().changes.is_empty()
    }

    /// Whether a rename or a removal is queued or running.
    pub(crate) fn has_name_changes(&self) -> bool {
        let queue = self.0.borrow();
        let is_running = queue.in_flight.as_ref().is_some_and(|names| !names.is_empty());
        is_running || queue.changes.iter().any(|change| !change.names().is_empty())
    }

    /// Passes the queued changes to the helper without waiting. The previous batch must have finished.
    pub(crate) fn begin(&self) -> Result<(), StorageError> {
        self.with_queue(Queue::begin)
    }

    /// Whether the helper is still executing its batch. An error means that a change failed, and no later one
    /// was executed.
    pub(crate) fn is_busy(&self) -> Result<bool, StorageError> {
        self.with_queue(Queue::is_busy)
    }

    /// Waits until all queued changes are executed.
    pub(crate) fn settle(&self) -> Result<(), StorageError> {
        self.with_queue(Queue::settle)
    }

    fn with_queue<T>(&self, action: impl FnOnce(&mut Queue<D>) -> io::Result<T>) -> Result<T, StorageError> {
        let result = action(&mut self.0.borrow_mut());
        // This runs several times per turn, so the path is built only for an error.
        result.map_err(|error| io_error("write to the files in", self.path(""))(error))
    }

    /// Whether, since the last call, an [`OpenFile::check`] has failed or an [`OpenFile::fill`] has found the
    /// disk full.
    pub(crate) fn take_mismatch(&self) -> bool {
        std::mem::take(&mut self.0.borrow_mut().has_mismatch)
    }
}

impl<D: Directory> Clone for WriteBehind<D> {
    fn clone(&self) -> WriteBehind<D> {
        WriteBehind(Rc::clone(&self.0))
    }
}

impl<D: Directory> fmt::Debug for WriteBehind<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteBehind").finish_non_exhaustive()
    }
}

impl<D: Directory> fmt::Debug for OpenFile<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenFile").field("path", &self.path).finish_non_exhaustive()
    }
}

impl<D: Directory> OpenFile<D> {
    pub(crate) fn size(&self) -> usize {
        self.region.size()
    }

    /// The bytes at `offset`, as they were written last.
    pub(crate) fn read(&self, offset: usize, len: usize) -> &[u8] {
        let end = offset + len;
        let overlapping = self.written.iter().rfind(|write| write.offset < end && offset < write.end());
        if let Some(write) = overlapping {
            let is_whole = write.offset <= offset && end <= write.end();
            assert!(is_whole, "a read of queued bytes stays within one write");
            return &write.bytes[offset - write.offset..end - write.offset];
        }
        self.region.read(offset, len)
    }

    /// Whether the file is only read to salvage its data: see [`Directory::is_salvage`].
    pub(crate) fn is_salvage(&self) -> bool {
        self.queue.borrow().directory.is_salvage()
    }

    /// Hints that these bytes will be read soon: see [`Region::will_read`].
    pub(crate) fn will_read(&self, offset: usize, len: usize) {
        self.region.will_read(offset, len);
    }

    /// Describes this file for an inspection, which checks that it still exists under its name.
    pub(crate) fn as_needed(&self) -> NeededFile<D::Writer> {
        let writer = if self.is_sealed { None } else { Some(D::writer(&self.region)) };
        NeededFile { name: self.name.clone(), writer }
    }

    /// Hints that the bytes read so far are not needed soon: see [`Region::release`].
    pub(crate) fn release(&self) {
        self.region.release();
    }

    /// Writes at `offset`. Durable once the helper has executed a later [`OpenFile::sync`]: see
    /// [`Writer`](crate::node::storage::disk::region::Writer).
    pub(crate) fn write_at(&mut self, offset: usize, bytes: &[u8]) -> Result<(), StorageError> {
        self.write_owned(offset, bytes.to_vec())
    }

    /// Like [`OpenFile::write_at`], without a copy.
    pub(crate) fn write_owned(&mut self, offset: usize, bytes: Vec<u8>) -> Result<(), StorageError> {
        self.write_shared(offset, Arc::new(bytes))
    }

    /// Like [`OpenFile::write_at`], for zeros from `start` to `end`. The writes share one buffer.
    pub(crate) fn write_zeros(&mut self, start: usize, end: usize) -> Result<(), StorageError> {
        let mut zeros = Arc::new(Vec::new());
        for (offset, len) in chunks(start, end) {
            if zeros.len() != len {
                zeros = Arc::new(vec![0; len]);
            }
            self.write_shared(offset, Arc::clone(&zeros))?;
        }
        Ok(())
    }

    fn write_shared(&mut self, offset: usize, bytes: Arc<Vec<u8>>) -> Result<(), StorageError> {
        assert!(!self.is_sealed && offset + bytes.len() <= self.size(), "a write stays in an open file");
        self.free_written_buffers();

        self.change("write", |file| DiskChange::Write(file, offset, Arc::clone(&bytes)))?;

        let queue = self.queue.borrow();
        if queue.helper.is_some() {
            self.written.push(QueuedWrite { batch: queue.next, offset, bytes });
        } else {
            // `show` makes the written bytes visible to reads. For a real file it does nothing.
            D::show(&mut self.region, offset, &bytes);
        }
        Ok(())
    }

    /// Queues a sync. Everything written so far is durable once the helper has executed it.
    pub(crate) fn sync(&mut self) -> Result<(), StorageError> {
        self.change("sync", DiskChange::Sync)
    }

    /// Fills the first `len` bytes with zeros: see [`Writer::fill`](crate::node::storage::disk::region::Writer::fill).
    pub(crate) fn fill(&mut self, len: usize) -> Result<(), StorageError> {
        self.change("fill", |file| DiskChange::Fill(file, len))
    }

    /// Reads synced bytes back from the disk and compares their CRC-32C: see [`WriteBehind::take_mismatch`].
    pub(crate) fn check(&mut self, offset: usize, len: usize, crc: u32) -> Result<(), StorageError> {
        self.change("read", |file| DiskChange::Check(file, offset, len, crc))
    }

    fn change(
        &self,
        action: &str,
        make_change: impl FnOnce(D::Writer) -> DiskChange<D>,
    ) -> Result<(), StorageError> {
        let change = make_change(D::writer(&self.region));
        let changed = self.queue.borrow_mut().change(change);
        changed.map_err(io_error(action, &self.path))
    }

    /// Declares that no write follows. The resources that writing needs are released now if all writes have
    /// finished, and otherwise by a later call of `free_written_buffers`.
    pub(crate) fn seal(&mut self) {
        self.is_sealed = true;
        self.free_written_buffers();
    }

    /// Frees the buffers of the writes that the helper has finished.
    pub(crate) fn free_written_buffers(&mut self) {
        if !self.written.is_empty() {
            let last_finished = self.queue.borrow().last_finished();
            let finished = self.written.partition_point(|write| write.batch <= last_finished);
            for write in self.written.drain(..finished) {
                D::show(&mut self.region, write.offset, &write.bytes);
            }
        }

        if self.is_sealed && self.written.is_empty() {
            self.region.seal();
        }
    }

    /// The error for a file that has the header of another file. `what` describes that other file, and
    /// `names` is the pattern of such file names, for example `seg-*.log`.
    ///
    /// `is_there`: the other file exists under its own name, so the disk has written a block to the wrong
    /// file. Otherwise this file was renamed.
    pub(crate) fn misplaced(&self, what: &str, is_there: bool, names: &str) -> StorageError {
        if is_there {
            let detail = format!("it has the header of {what}: the disk wrote that block to the wrong file");
            return self.damaged(0, detail);
        }
        StorageError::Refused(format!(
            "{} is the {what}, under a wrong name: give each {names} its original name",
            self.path
        ))
    }

    /// The error for damage at `offset`.
    pub(crate) fn damaged(&self, offset: usize, detail: impl Into<String>) -> StorageError {
        damaged(&self.path, offset, detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::storage::data_dir::DataDir;

    #[test]
    fn a_failed_batch_is_neither_a_deleted_spare_file_nor_ever_finished() {
        let scratch = tempfile::tempdir().expect("there is space");
        let files = WriteBehind::new(DataDir::open(scratch.path()).expect("no other process has the lock"));
        for name in [HARD_STATE_NAME, "used"] {
            files.create(name, 4096).expect("there is space");
        }
        files.start_helper(Arc::new(|| {})).expect("a thread");
        files.rename("used", "no/such/folder").expect("it is only queued");
        files.rename("used", "spare").expect("it is only queued");

        assert!(files.open_spare("spare", 4096).is_err());
        assert!(files.is_busy().is_err() && files.settle().is_err() && files.begin().is_err());
    }
}
