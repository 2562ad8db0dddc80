//! Reads many files of a directory with few system calls.

use std::fs::{File, Metadata};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use crate::tools::deliver::directory::{Directory, open_existing};
use crate::tools::failure::Failure;

/// A file that has been read.
pub(super) struct ReadFile {
    pub(super) content: Vec<u8>,
    /// The metadata from before the read.
    pub(super) metadata: Metadata,
}

/// Reads files, and keeps the folder of the last one open. It follows no symbolic link.
pub(super) struct FileReader<'a> {
    pub(super) directory: &'a Directory,
    folder: Option<(PathBuf, File)>,
}

impl<'a> FileReader<'a> {
    pub(super) fn new(directory: &'a Directory) -> FileReader<'a> {
        FileReader { directory, folder: None }
    }

    /// Reads a file, but at most one byte more than `bytes_max`.
    pub(super) fn read(&mut self, path: &Path, bytes_max: usize) -> Result<ReadFile, Failure> {
        self.try_read(path, bytes_max as u64 + 1)
            .map_err(|error| self.directory.failure("read", path, &error))
    }

    fn try_read(&mut self, path: &Path, limit: u64) -> io::Result<ReadFile> {
        let name = path.file_name().expect("the path ends with a name");
        let parent = path.parent().expect("a path with a name has one");
        let folder = match &mut self.folder {
            Some((open_path, folder)) if open_path == parent => folder,
            other => &mut other.insert((parent.to_owned(), self.directory.open_folder(parent)?)).1,
        };

        let file = open_existing(folder, name)?;
        let metadata = file.metadata()?;
        let mut content = Vec::with_capacity(metadata.len().min(limit) as usize);
        file.take(limit).read_to_end(&mut content)?;
        Ok(ReadFile { content, metadata })
    }
}
