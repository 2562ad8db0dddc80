//! A version as it is stored in memory. Reading its key or position copies nothing.

use crate::common::util::time::LogicalTime;
use crate::node::kv::item::Item;
use crate::node::kv::snapshot::state_hash::StateHash;
use crate::node::kv::version::{After, Position, Version, VersionKind};
use crate::node::kv::versions::format::{PackedVersion, encode_version, hash_version, version_bytes};

/// A version in a chunk.
#[derive(Clone, Copy, Debug)]
pub(in crate::node::kv) enum StoredVersion<'a> {
    Packed(PackedVersion<'a>),
    /// A version whose value or writer names are so long that they are shared, and not copied into the chunk.
    Long(&'a Version),
}

impl<'a> StoredVersion<'a> {
    pub(in crate::node::kv) fn position(self) -> Position {
        match self {
            StoredVersion::Packed(packed) => packed.position(),
            StoredVersion::Long(version) => version.position,
        }
    }

    pub(in crate::node::kv) fn key(self) -> &'a [u8] {
        match self {
            StoredVersion::Packed(packed) => packed.key(),
            StoredVersion::Long(version) => version.key.as_bytes(),
        }
    }

    pub(in crate::node::kv) fn kind(self) -> VersionKind {
        match self {
            StoredVersion::Packed(packed) => packed.kind(),
            StoredVersion::Long(version) => version.kind(),
        }
    }

    pub(super) fn after(self) -> After {
        match self {
            StoredVersion::Packed(packed) => packed.after(),
            StoredVersion::Long(version) => version.after,
        }
    }

    /// See [`After::ends_key`].
    pub(super) fn ends_key(self) -> bool {
        self.after().ends_key(self.kind())
    }

    /// See [`Version::deadline`].
    pub(super) fn deadline(self) -> Option<LogicalTime> {
        match self {
            StoredVersion::Packed(packed) => packed.deadline(),
            StoredVersion::Long(version) => version.deadline(),
        }
    }

    pub(super) fn has_item(self) -> bool {
        match self {
            StoredVersion::Packed(packed) => packed.has_item(),
            StoredVersion::Long(version) => version.kept().is_some(),
        }
    }

    /// The replaced item, if it is kept.
    pub(in crate::node::kv) fn kept(self) -> Option<Item> {
        match self {
            StoredVersion::Packed(packed) => packed.kept(),
            StoredVersion::Long(version) => version.kept().cloned(),
        }
    }

    pub(in crate::node::kv) fn unpack(self) -> Version {
        match self {
            StoredVersion::Packed(packed) => packed.unpack(),
            StoredVersion::Long(version) => version.clone(),
        }
    }

    pub(super) fn snapshot_bytes(self) -> u64 {
        match self {
            StoredVersion::Packed(packed) => packed.bytes.len() as u64,
            StoredVersion::Long(version) => version_bytes(version),
        }
    }

    /// Appends the version to a snapshot.
    pub(in crate::node::kv) fn encode(self, out: &mut Vec<u8>) {
        match self {
            StoredVersion::Packed(packed) => out.extend_from_slice(packed.bytes),
            StoredVersion::Long(version) => encode_version(version, out),
        }
    }

    pub(in crate::node::kv) fn hash(self, hash: &mut StateHash) {
        match self {
            StoredVersion::Packed(packed) => packed.hash(hash),
            StoredVersion::Long(version) => hash_version(hash, version),
        }
    }
}
