//! A copy-on-write view of a directory. The real startup code can run on it without changing any file.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use crate::node::raft::storage::{StorageError, Wake};
use crate::node::storage::disk::directory::{Directory, Helper, io_error};
use crate::node::storage::disk::region::{Region, Writer};

/// A directory whose changes exist only in memory.
pub struct DryRun<D>(Rc<RefCell<Overlay<D>>>);

/// The real directory, and the files that the dry run shows in its place.
#[derive(Clone)]
struct Overlay<D> {
    directory: D,
    files: BTreeMap<String, FileContent>,
    is_salvage: bool,
}

/// Where a file's content is.
#[derive(Clone)]
enum FileContent {
    /// In the real directory, under this name.
    File(String),
    /// In memory.
    Bytes(Rc<[u8]>),
    /// Only in the handle that `create` returned.
    Made,
}

/// A file, copied into memory before the first write to it.
pub enum DryRunRegion<R> {
    File(R),
    /// A file whose content does not matter and may be unreadable.
    Unread(R),
    Copy(Vec<u8>),
}

impl<D: Directory> DryRun<D> {
    /// Creates a view of `directory`. Changes to the view do not reach it.
    ///
    /// # Errors
    /// When the files cannot be listed.
    pub fn new(directory: D) -> Result<DryRun<D>, StorageError> {
        DryRun::of(directory, false)
    }

    /// Like [`DryRun::new`], for files that are only read to salvage their data.
    pub(crate) fn for_salvage(directory: D) -> Result<DryRun<D>, StorageError> {
        DryRun::of(directory, true)
    }

    fn of(directory: D, is_salvage: bool) -> Result<DryRun<D>, StorageError> {
        let names = directory.list().map_err(io_error("list the files in", directory.path("")))?;
        let files = names.into_iter().map(|name| (name.clone(), FileContent::File(name))).collect();
        let overlay = Overlay { directory, files, is_salvage };
        Ok(DryRun(Rc::new(RefCell::new(overlay))))
    }

    /// An independent copy of this view.
    pub(crate) fn fork(&self) -> DryRun<D> {
        let overlay = self.0.borrow().clone();
        DryRun(Rc::new(RefCell::new(overlay)))
    }

    /// Creates or replaces a file with this content.
    pub(crate) fn put(&self, name: &str, bytes: Vec<u8>) {
        self.0.borrow_mut().files.insert(name.to_owned(), FileContent::Bytes(bytes.into()));
    }
}

impl<D> Clone for DryRun<D> {
    fn clone(&self) -> Self {
        DryRun(Rc::clone(&self.0))
    }
}

fn not_found(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, name.to_owned())
}

impl<D: Directory> Overlay<D> {
    /// Opens a file. `open` is used if the file is in the real directory.
    fn open(
        &mut self,
        name: &str,
        open: impl FnOnce(&mut D, &str) -> io::Result<DryRunRegion<D::Region>>,
    ) -> io::Result<DryRunRegion<D::Region>> {
        match self.files.get(name) {
            Some(FileContent::File(real)) => open(&mut self.directory, real),
            Some(FileContent::Bytes(bytes)) => Ok(DryRunRegion::Copy(bytes.to_vec())),
            Some(FileContent::Made) | None => Err(not_found(name)),
        }
    }
}

impl<D: Directory> Directory for DryRun<D> {
    type Region = DryRunRegion<D::Region>;
    type Writer = ();

    fn path(&self, name: &str) -> String {
        self.0.borrow().directory.path(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.borrow().files.keys().cloned().collect())
    }

    fn create(&mut self, name: &str, size: usize) -> io::Result<Self::Region> {
        self.0.borrow_mut().files.insert(name.to_owned(), FileContent::Made);
        Ok(DryRunRegion::Copy(vec![0; size]))
    }

    fn open(&mut self, name: &str) -> io::Result<Self::Region> {
        let open = |directory: &mut D, real: &str| directory.open(real).map(DryRunRegion::File);
        self.0.borrow_mut().open(name, open)
    }

    fn open_unread(&mut self, name: &str) -> io::Result<Self::Region> {
        let open = |directory: &mut D, real: &str| directory.open_unread(real).map(DryRunRegion::Unread);
        self.0.borrow_mut().open(name, open)
    }

    fn is_salvage(&self) -> bool {
        self.0.borrow().is_salvage
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let files = &mut self.0.borrow_mut().files;
        let source = files.remove(from).ok_or_else(|| not_found(from))?;
        files.insert(to.to_owned(), source);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        match self.0.borrow_mut().files.remove(name) {
            Some(_) => Ok(()),
            None => Err(not_found(name)),
        }
    }

    /// Always fails: a dry run only starts the storage, and a start never resizes a file.
    fn resize(&mut self, _name: &str, _size: usize) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn writer(_region: &Self::Region) {}

    fn show(region: &mut Self::Region, offset: usize, bytes: &[u8]) {
        match region {
            DryRunRegion::File(_) => *region = DryRunRegion::Copy(region.bytes().to_vec()),
            DryRunRegion::Unread(file) => *region = DryRunRegion::Copy(vec![0; file.size()]),
            DryRunRegion::Copy(_) => {}
        }
        if let DryRunRegion::Copy(copy) = region {
            copy[offset..offset + bytes.len()].copy_from_slice(bytes);
        }
    }

    /// Always fails: a dry run only starts the storage, and a start needs no helper thread.
    fn helper(&self, _wake: Wake) -> io::Result<Box<dyn Helper<Self>>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn lacks(&self, name: &str) -> bool {
        !self.0.borrow().files.contains_key(name)
    }

    fn is_replaced(&self, _name: &str, _file: &Self::Writer) -> bool {
        false
    }

    fn is_path_replaced(&self) -> bool {
        false
    }

    fn create_scratch(&mut self, _size: usize) -> io::Result<Self::Region> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Discards all writes.
impl Writer for () {
    fn write_at(&self, _offset: usize, _bytes: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn check(&self, _offset: usize, _len: usize, _crc: u32) -> io::Result<bool> {
        Ok(true)
    }
}

impl<R: Region> DryRunRegion<R> {
    fn bytes(&self) -> &[u8] {
        match self {
            DryRunRegion::File(file) | DryRunRegion::Unread(file) => file.read(0, file.size()),
            DryRunRegion::Copy(copy) => copy,
        }
    }
}

impl<R: Region> Region for DryRunRegion<R> {
    fn size(&self) -> usize {
        self.bytes().len()
    }

    fn read(&self, offset: usize, len: usize) -> &[u8] {
        &self.bytes()[offset..offset + len]
    }

    fn seal(&mut self) {
        if let DryRunRegion::File(file) | DryRunRegion::Unread(file) = self {
            file.seal();
        }
    }
}
