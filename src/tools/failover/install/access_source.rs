//! Finds and reads the access file that a service gets. `KEVA_ACCESS_FILE` does not count, because it is usually root's.

use std::env;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, open};
use rustix::io::Errno;

use crate::common::secrets::AccessFile;
use crate::common::util::files::{SMALL_FILE_BYTES_MAX, read_small};
use crate::common::util::text::decode_lossy;
use crate::tools::failover::install::request::InstallRequest;
use crate::tools::failure::Failure;

/// An access file that was read once, so that the checked bytes are the installed ones.
pub(super) struct AccessSource {
    pub(super) path: PathBuf,
    pub(super) content: Vec<u8>,
}

impl AccessSource {
    /// The file from `--access-file`, else `NAME.access` in the working directory, else the installed one.
    pub(super) fn find(request: &InstallRequest) -> Option<PathBuf> {
        if let Some(given) = &request.options.access_file {
            return Some(given.clone());
        }
        let local = PathBuf::from(format!("./{}.access", request.name));
        [local, request.name.access_path()].into_iter().find(|path| path.exists())
    }

    /// Finds and reads the access file for the service. Returns `None` if the service has none.
    pub(super) fn read(
        request: &InstallRequest,
        service_user_id: u32,
    ) -> Result<Option<AccessSource>, Failure> {
        let Some(path) = AccessSource::find(request) else { return Ok(None) };
        let content = if request.options.access_file.is_some() {
            read_small(&path)
        } else if path == request.name.access_path() {
            read_trusted(&path, service_user_id)
        } else {
            let caller_id = env::var("SUDO_UID").ok().and_then(|id| id.parse().ok());
            read_trusted(&path, caller_id.unwrap_or(0))
        };
        match content {
            Ok(content) => Ok(Some(AccessSource { path, content })),
            Err(error) => Err(Failure::usage(format!(
                "cannot use the access file {}: {error}; check the file, and name it with --access-file",
                path.display()
            ))),
        }
    }

    pub(super) fn parse(&self) -> Result<AccessFile, Failure> {
        AccessFile::parse(&decode_lossy(&self.content))
            .map_err(|problem| Failure::usage(format!("{}{problem}", self.path.display())))
    }
}

/// Reads a file that the caller has not named. It must belong to root or to `trusted_id`: another user could plant a
/// file for another cluster, or a link to root's access file.
fn read_trusted(path: &Path, trusted_id: u32) -> io::Result<Vec<u8>> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match open(path, flags, Mode::empty()) {
        Err(Errno::LOOP) => return Err(io::Error::other("it is a symbolic link")),
        opened => File::from(opened?),
    };
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.nlink() != 1 {
        return Err(io::Error::other("it is a hard link, or not a regular file"));
    }
    if metadata.uid() != 0 && metadata.uid() != trusted_id {
        return Err(io::Error::other("it belongs to another user"));
    }
    if metadata.len() > SMALL_FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }

    let mut content = Vec::new();
    file.take(SMALL_FILE_BYTES_MAX).read_to_end(&mut content)?;
    Ok(content)
}
