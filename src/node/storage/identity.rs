//! `keva.id`: the name of the node that owns this working directory. It is written at the first start and
//! compared at every later one. Only a single node or a new node can be renamed.

use std::io::ErrorKind;
use std::path::Path;

use serde::Deserialize;

use crate::common::util::files::read_small;
use crate::node::raft::storage::StorageError;
use crate::node::storage::disk::directory::{Directory, io_error};
use crate::node::storage::disk::stamp::{FORMAT_VERSION, check_version};
use crate::node::storage::disk::write_behind::WriteBehind;

/// The file's name.
pub(crate) const IDENTITY_NAME: &str = "keva.id";
/// The file's name until it is complete.
pub(crate) const IDENTITY_TEMPORARY: &str = "keva.id.tmp";

/// The content of the file.
#[derive(Deserialize)]
struct IdFile {
    identity: String,
}

/// The only field that is read before the version is checked.
#[derive(Deserialize)]
struct IdVersion {
    format_version: u16,
}

/// Writes the file.
pub(crate) fn create_identity<D: Directory>(
    directory: &WriteBehind<D>,
    identity: &str,
) -> Result<(), StorageError> {
    let text = render(identity);
    let mut file = directory.create(IDENTITY_TEMPORARY, text.len())?;
    file.write_at(0, text.as_bytes())?;
    directory.publish(&mut file, IDENTITY_NAME)
}

/// Reads the file and compares it with the name that this node was started with.
pub(crate) fn check_identity<D: Directory>(
    directory: &WriteBehind<D>,
    identity: &str,
) -> Result<(), StorageError> {
    let found = read_identity(directory)?;
    compare(&found, identity, &directory.path(IDENTITY_NAME))
}

/// Like [`check_identity`], for a directory that is not open. A directory without a readable name passes.
pub(crate) fn check_owner(working_directory: &Path, identity: &str) -> Result<(), StorageError> {
    let Some(found) = owner(working_directory) else { return Ok(()) };
    let path = working_directory.join(IDENTITY_NAME);
    compare(&found, identity, &path.to_string_lossy())
}

fn compare(found: &str, identity: &str, path: &str) -> Result<(), StorageError> {
    if found == identity {
        return Ok(());
    }
    Err(StorageError::Refused(format!(
        "this working directory belongs to the node \"{found}\", but the configuration says \"{identity}\": \
         give each node a directory of its own, or change the identity back ({path} was written at this \
         node's first start)"
    )))
}

/// The name of the node that owns the working directory, if it can be read. Opening the directory reports why
/// not.
#[must_use]
pub(crate) fn owner(working_directory: &Path) -> Option<String> {
    let path = working_directory.join(IDENTITY_NAME);
    let bytes = read_small(&path).ok()?;
    parse(&bytes, &path.to_string_lossy()).ok()
}

/// Reads the name of the node that owns the directory.
pub(crate) fn read_identity<D: Directory>(directory: &WriteBehind<D>) -> Result<String, StorageError> {
    let path = directory.path(IDENTITY_NAME);
    match directory.try_open(IDENTITY_NAME) {
        Ok(file) => parse(file.read(0, file.size()), &path),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(StorageError::Refused(format!("{path} is missing: specify the working directory of a node")))
        }
        Err(error) => Err(io_error("open", &path)(error)),
    }
}

fn parse(bytes: &[u8], path: &str) -> Result<String, StorageError> {
    let unreadable = |detail: &str| {
        StorageError::Refused(format!("{path} cannot be read: {detail}. Put the original file back"))
    };
    let text = std::str::from_utf8(bytes).map_err(|_| unreadable("it is not text"))?;

    let version: IdVersion = toml::from_str(text).map_err(|error| unreadable(error.message()))?;
    check_version(version.format_version, path)?;

    let file: IdFile = toml::from_str(text).map_err(|error| unreadable(error.message()))?;
    Ok(file.identity)
}

/// The file's text. A node name needs no escaping in TOML: see
/// [`StorageOptions`](crate::node::storage::StorageOptions).
pub(crate) fn render(identity: &str) -> String {
    format!(
        "# Whose working directory this is. Keva wrote this.\n\
         # Do not edit it and do not copy it to another node.\n\
         format_version = {FORMAT_VERSION}\n\
         identity = \"{identity}\"\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_round_trips() {
        for identity in ["host1", "a.b-c_D"] {
            let text = render(identity);
            assert_eq!(parse(text.as_bytes(), "keva.id").unwrap(), identity, "{text}");
        }
    }

    /// A directory of an earlier version is refused before anything else is read. The message says how to
    /// migrate.
    #[test]
    fn earlier_formats_are_named() {
        let error = parse(b"format_version = 1\ncluster_id = \"0\"\n", "keva.id").unwrap_err().to_string();
        assert!(error.contains("keva backup") && error.contains("keva restore"), "{error}");
    }
}
