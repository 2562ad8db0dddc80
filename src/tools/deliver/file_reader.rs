//! Reads many files of a directory with few system calls.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use crate::tools::deliver::directory::{Directory, ReadFile, read_in};
use crate::tools::failure::Failure;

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
        self.try_read(path, bytes_max).map_err(|error| self.directory.failure("read", path, &error))
    }

    fn try_read(&mut self, path: &Path, bytes_max: usize) -> io::Result<ReadFile> {
        let name = path.file_name().expect("the path ends with a name");
        let parent = path.parent().expect("a path with a name has one");
        let folder = match &mut self.folder {
            Some((open_path, folder)) if open_path == parent => folder,
            other => &mut other.insert((parent.to_owned(), self.directory.open_folder(parent)?)).1,
        };
        read_in(folder, name, bytes_max)
    }
}
