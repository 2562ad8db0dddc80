//! The stamp: the first bytes of every binary block on disk. It gives the block's type, format version and
//! owner.
//!
//! ```text
//!  0       8     12        14           16     24      48
//!  | magic | crc | version | reader min | node | zeros | what the block is about ...
//! ```
//!
//! All numbers are little-endian. `crc` is CRC-32C over the rest of the block. The offsets of `magic`, `crc`
//! and the versions never change, so that an old Keva can report that a file is too new for it.

use crate::common::util::bytes::{u16_at, u32_at, u64_at};
use crate::node::raft::storage::StorageError;
use crate::node::raft::types::NodeId;
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::disk::write_behind::OpenFile;

/// The version of the formats in this directory that this Keva writes, and the newest that it reads.
pub(crate) const FORMAT_VERSION: u16 = 2;
/// The previous version. No node starts on it, but its data can be saved: see
/// [`salvage`](mod@crate::node::storage::offline::salvage). Its stamp has `cluster id | node | directory` after the
/// versions, with 16, 8 and 8 bytes.
pub(crate) const OLD_FORMAT_VERSION: u16 = 1;

pub(crate) fn put(block: &mut [u8], at: usize, bytes: &[u8]) {
    block[at..at + bytes.len()].copy_from_slice(bytes);
}

/// Stamps a block whose other fields are filled in already.
pub(crate) fn stamp(block: &mut [u8], magic: [u8; 8], owner: NodeId) {
    put(block, 0, &magic);
    put(block, 12, &FORMAT_VERSION.to_le_bytes());
    put(block, 14, &FORMAT_VERSION.to_le_bytes());
    put(block, 16, &owner.0.to_le_bytes());
    let crc = crc32c::crc32c(&block[12..]);
    put(block, 8, &crc.to_le_bytes());
}

/// The version of an undamaged block.
pub(crate) fn version_of(block: &[u8]) -> u16 {
    u16_at(block, 14)
}

/// The owner of a block in this file. `None`: the block is damaged.
///
/// # Errors
/// [`StorageError::Refused`] when the block is intact but has an unsupported format version.
pub(crate) fn read_stamp<D: Directory>(
    block: &[u8],
    magic: [u8; 8],
    file: &OpenFile<D>,
) -> Result<Option<NodeId>, StorageError> {
    if block[..8] != magic {
        return Ok(None);
    }
    let stored_crc = u32_at(block, 8);
    if crc32c::crc32c(&block[12..]) != stored_crc {
        return Ok(None);
    }

    let version = version_of(block);
    if version == OLD_FORMAT_VERSION && file.is_salvage() {
        return Ok(Some(NodeId(u64_at(block, 40))));
    }
    check_version(version, &file.path)?;
    Ok(Some(NodeId(u64_at(block, 16))))
}

/// The owner of a file of any type that begins with a stamped block of `bytes`.
pub(crate) fn owner_of<D: Directory>(file: &OpenFile<D>, bytes: usize) -> Option<NodeId> {
    let available = bytes.min(file.size());
    let block = file.read(0, available);
    if block.len() < bytes {
        return None;
    }

    let magic = block.first_chunk::<8>()?;
    read_stamp(block, *magic, file).ok()?
}

/// The stamped block of `bytes` at the start of a file. `None`: the block is damaged.
///
/// # Errors
/// [`StorageError::Refused`] when the block is intact but belongs to another node or another version of Keva.
pub(crate) fn read_header<D: Directory>(
    file: &OpenFile<D>,
    bytes: usize,
    magic: [u8; 8],
    owner: NodeId,
) -> Result<Option<&[u8]>, StorageError> {
    let available = bytes.min(file.size());
    let block = file.read(0, available);
    if block.len() < bytes {
        return Ok(None);
    }

    let Some(found) = read_stamp(block, magic, file)? else { return Ok(None) };
    if found != owner {
        let path = &file.path;
        return Err(StorageError::Refused(format!(
            "{path} belongs to another working directory (node ID {found}; this one has {owner}): put the \
             original file back. Never mix files of different working directories"
        )));
    }
    Ok(Some(block))
}

/// Refuses a file of another version of Keva.
pub(crate) fn check_version(version: u16, path: &str) -> Result<(), StorageError> {
    if version == FORMAT_VERSION {
        return Ok(());
    }

    let advice = if version > FORMAT_VERSION {
        String::from("start a newer Keva")
    } else {
        let directory = match path.rsplit_once('/') {
            Some((directory, _)) => directory,
            None => ".",
        };
        format!(
            "save its keys with `keva backup --working-directory {directory} saved`, and create a new \
             directory from them with `keva restore --working-directory NEW saved`; `keva help upgrade` has \
             the steps for several hosts"
        )
    };
    Err(StorageError::Refused(format!(
        "{path} has format version {version}, but this Keva needs version {FORMAT_VERSION}: {advice}"
    )))
}

/// The advice when a running node has lost a part of its log, and other nodes have it.
pub(crate) const RESTART_ADVICE: &str =
    "Start the node again: it sets its files aside and gets all data from the other nodes.";

/// The advice when one of the two copies of the hard state is damaged.
pub(crate) const HARD_STATE_ADVICE: &str =
    "Start the node again: it uses the other copy, and writes both again.";

/// Adds advice to an error about damage. Other errors are returned unchanged.
pub(crate) fn with_advice(error: StorageError, advice: &str) -> StorageError {
    match error {
        StorageError::Damaged { file, offset, detail } => {
            StorageError::Damaged { file, offset, detail: format!("{detail}. {advice}") }
        }
        other => other,
    }
}

/// The advice when a node has lost data that it promised to keep, and cannot repair that itself.
pub(crate) const RESTORE_ADVICE: &str = "This node promised to keep the lost data and must not run without \
    it: put the undamaged file back. Or, if the rest of the cluster works, run keva backup, and \
    empty the working directory: the node gets all data from the other nodes, and then votes again. If \
    there is no other node, keep the files, and see keva help 'Save damaged files'.";
