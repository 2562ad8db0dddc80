//! The pending file `FILE.pending`, beside the access file `FILE`. A new token is written there before it is sent to
//! the cluster, and stays there until the cluster has confirmed it.
//!
//! So `FILE` keeps its old token if the cluster refuses the new one, and the new token is not lost with the
//! reply or the process. The next run sends the same token again, which also makes a delayed first request
//! harmless.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::process::geteuid;

use crate::common::secrets::{AccessFile, AccessNotes, DefaultScheme, Pin, Token};
use crate::common::util::files::{
    claim, create_private, inherit_permissions, overwrite, probe_new_file, replace, sync, sync_name,
    with_suffix,
};
use crate::tools::failure::Failure;
use crate::tools::process::leftover::open_leftover;

/// The open and locked file that holds a new token until the cluster has confirmed it. Dropping it deletes the file,
/// unless the cluster may know its token.
pub(crate) struct PendingFile {
    /// The path of the access file, as the user gave it.
    name: PathBuf,
    /// The path of the access file, with symbolic links resolved.
    target: PathBuf,
    path: PathBuf,
    file: File,
    /// The content of the access file, if it exists.
    pub(crate) old: Option<AccessFile>,
    /// The token that an earlier run has left. The cluster may know it.
    pub(crate) token: Option<Token>,
    is_kept: bool,
    /// Whether the content must be copied into the access file instead of renaming the pending file. That is needed if
    /// the pending file cannot get the owner and permissions of the access file.
    must_overwrite: bool,
}

impl PendingFile {
    /// Opens or creates the pending file for the access file `name`, and reads both.
    pub(crate) fn open(name: &Path) -> Result<PendingFile, Failure> {
        let existing = fs::metadata(name).ok();
        check_regular_file(name, existing.as_ref())?;

        let target = fs::canonicalize(name).unwrap_or_else(|_| name.to_owned());
        let path = with_suffix(&target, ".pending");
        let file = open_trusted(&path, name, existing.as_ref())?;

        let token = AccessFile::read(&path).ok().map(|access| access.token);
        let is_kept = token.is_some();
        let mut pending = PendingFile {
            name: name.to_owned(),
            target,
            path,
            file,
            old: None,
            token,
            is_kept,
            must_overwrite: false,
        };
        if pending.target.exists() {
            pending.read_old()?;
        }
        Ok(pending)
    }

    /// Reads the access file, which exists.
    fn read_old(&mut self) -> Result<(), Failure> {
        let old = AccessFile::read(&self.name).map_err(|cause| {
            let problem =
                "cannot be read as an access file, and stays as it is; name another file, or remove it first";
            Failure::failed(format!("{cause}\nkeva: {} {problem}", self.name.display()))
        })?;

        // If the operator has finished an earlier run by copying this file, its token is no longer new.
        if self.token.as_ref() == Some(&old.token) {
            self.token = None;
            self.is_kept = false;
        }
        self.old = Some(old);
        Ok(())
    }

    /// Writes the new content of the access file to the pending file, and syncs it. The pending file gets the owner and
    /// permissions of the old access file, if possible. Returns the new token.
    pub(crate) fn prepare(
        &mut self,
        pins: Vec<Pin>,
        notes: AccessNotes,
        scheme: DefaultScheme,
    ) -> Result<Token, Failure> {
        let token = match &self.token {
            Some(token) => token.clone(),
            None => Token::random(),
        };
        let access = AccessFile { token, pins, notes };

        let content = access.content_for(&self.name, scheme);
        self.write(&content).map_err(|error| Failure::cannot_write(&self.path, &error))?;
        Ok(access.token)
    }

    fn write(&mut self, content: &[u8]) -> io::Result<()> {
        if let Ok(old) = fs::metadata(&self.target) {
            let inherited = inherit_permissions(&self.file, &old);
            if inherited.is_err() {
                // Fail now, before the cluster has a token that cannot be put in its place.
                access(&self.target, Access::WRITE_OK)?;
                self.must_overwrite = true;
            }
        }

        // Truncating first could lose the token of an earlier run.
        self.file.write_all(content)?;
        let length = content.len() as u64;
        if self.file.metadata()?.len() > length {
            self.file.set_len(length)?;
        }
        sync(&self.file)?;
        sync_name(&self.path)
    }

    /// Replaces the access file with the pending file. Call it when the cluster has confirmed the token.
    pub(crate) fn commit(mut self) -> Result<(), Failure> {
        self.is_kept = true;
        let moved = if self.must_overwrite {
            overwrite(&self.path, &self.target)
        } else {
            replace(&self.path, &self.target)
        };

        if let Err(error) = moved {
            let reason = Failure::cannot_write(&self.name, &error.cause).to_string();
            return Err(self.keep(&reason));
        }
        Ok(())
    }

    /// Keeps the pending file for the next run. Returns a failure with `reason`, which tells the user how to finish.
    pub(crate) fn keep(&mut self, reason: &str) -> Failure {
        self.is_kept = true;
        let shown = self.path.display();
        Failure::failed(format!(
            "{reason}; the new token is in {shown}: run the same command again to finish"
        ))
    }
}

/// Refuses a name that is, or would become, something else than a regular file.
fn check_regular_file(name: &Path, existing: Option<&Metadata>) -> Result<(), Failure> {
    let bytes = name.as_os_str().as_encoded_bytes();
    let names_directory = bytes.is_empty() || bytes.ends_with(b"/");
    let is_something_else = match existing {
        Some(metadata) => !metadata.is_file(),
        None => name.is_symlink(),
    };

    if names_directory || is_something_else {
        return Err(Failure::usage(format!("{} is not a regular file; name another file", name.display())));
    }
    Ok(())
}

/// Opens and locks the pending file at `path`, unless it belongs to another user. `name` and `existing`
/// describe the access file.
fn open_trusted(path: &Path, name: &Path, existing: Option<&Metadata>) -> Result<File, Failure> {
    let shown = path.display();
    let cannot_write = |error: io::Error| {
        // The user did not type the pending file's name, so it is shown only if that file is in the way.
        let culprit = if path.symlink_metadata().is_ok() { path } else { name };
        Failure::cannot_write(culprit, &error)
    };

    let (file, is_new) = open_or_create(path).map_err(cannot_write)?;
    let has_lock = claim(&file, path);
    if !has_lock {
        return Err(Failure::failed(format!("another keva access add is using {shown}; wait for it to end")));
    }

    // In a shared directory, another user could choose the token, or read it.
    let metadata = file.metadata().map_err(cannot_write)?;
    let is_trusted = is_new || is_trusted_owner(metadata.uid(), path, existing);
    if !metadata.is_file() || !is_trusted {
        return Err(Failure::failed(format!(
            "{shown} belongs to another user, or is not a regular file; name another file"
        )));
    }
    Ok(file)
}

/// Whether the owner of the pending file at `path` is this user, or owns the `existing` access file.
fn is_trusted_owner(owner: u32, path: &Path, existing: Option<&Metadata>) -> bool {
    let is_this_user = owner == geteuid().as_raw();
    let owns_access_file = existing.is_some_and(|existing| existing.uid() == owner);
    if is_this_user || owns_access_file {
        return true;
    }
    // A network file system may map this user to another one.
    probe_new_file(path).is_ok_and(|new_file| new_file.uid() == owner)
}

/// Opens the file for writing. The flag says that it was created.
fn open_or_create(path: &Path) -> io::Result<(File, bool)> {
    match create_private(path) {
        Ok(file) => Ok((file, true)),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            let file = open_leftover(path, File::options().write(true))?;
            Ok((file, false))
        }
        Err(error) => Err(error),
    }
}

impl Drop for PendingFile {
    fn drop(&mut self) {
        if !self.is_kept {
            // The next run can use a file that is left.
            let _ = fs::remove_file(&self.path);
        }
    }
}
