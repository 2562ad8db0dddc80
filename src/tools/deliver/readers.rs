//! The users who may read a file.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;

use rustix::fs::Mode;
use rustix::process::getegid;

use crate::tools::mistakes::files::{READ_BY_GROUP, READ_BY_OTHERS};

/// The bit of a folder's mode that gives its group to each new file.
const SET_GROUP_ID: u32 = 0o2000;

/// The users who may read a file, from the fewest to the most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Readers {
    Owner,
    /// The owner, and the group that a new file gets.
    Group,
    All,
}

impl Readers {
    /// The readers of `file` that a new file in `folder` can have too.
    pub(super) fn of(file: &Metadata, folder: &Metadata) -> Readers {
        let new_group = if folder.mode() & SET_GROUP_ID == 0 { getegid().as_raw() } else { folder.gid() };
        if file.mode() & READ_BY_OTHERS != 0 {
            Readers::All
        } else if file.mode() & READ_BY_GROUP != 0 && file.gid() == new_group {
            Readers::Group
        } else {
            Readers::Owner
        }
    }

    /// The mode of a new file, before the umask is applied.
    pub(super) fn creation_mode(self) -> Mode {
        Mode::from_raw_mode(match self {
            Readers::Owner => 0o600,
            Readers::Group => 0o660,
            Readers::All => 0o666,
        })
    }
}
