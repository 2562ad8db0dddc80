//! Which files `keva pull` writes, and where.

use std::path::PathBuf;

use clap::Args;

use crate::tools::deliver::directory::FileAccess;
use crate::tools::deliver::layers::Layers;
use crate::tools::deliver::prefix::Prefix;
use crate::tools::deliver::pull::owner::{Owner, find_id};
use crate::tools::failure::Failure;
use crate::tools::process::signals::Signals;

#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct FileOptions {
    /// The keys that begin with this prefix and a slash become files
    #[arg(value_parser = Prefix::parse)]
    pub(super) prefix: Prefix,

    /// The directory for the files; it is created if necessary
    pub(super) directory: PathBuf,

    /// Also take the keys of this prefix, unless a later --base or PREFIX has the same name; may be repeated
    #[arg(long = "base", value_name = "PREFIX", value_parser = Prefix::parse)]
    bases: Vec<Prefix>,

    /// Delete all files in the directory that have no key, except on other file systems
    #[arg(long)]
    pub(super) delete: bool,

    /// Let --delete take other files in /, a home or a system directory, and allow the loss of a secret or of a node's data
    #[arg(long)]
    pub(super) force: bool,

    /// Accept a prefix without keys, so that --delete also takes the last file
    #[arg(long)]
    pub(super) allow_empty: bool,

    /// Instead of a file for each key, write one from this Jinja template: web.conf.j2 gives web.conf; may be repeated
    #[arg(long = "template", value_name = "FILE")]
    pub(super) templates: Vec<PathBuf>,

    /// Give all files of the keys this mode, such as 644 [default: a file keeps its own; a new one is
    /// private if the keys need a token, and otherwise follows the umask]
    #[arg(long, value_name = "MODE", value_parser = file_mode)]
    pub(super) mode: Option<u32>,

    /// Give all files of the keys, and their new folders, to this user, this group (:GROUP), or both [default: a file keeps
    /// its own; a new one belongs to the user who pulls]
    #[arg(long, value_name = "USER[:GROUP]", value_parser = Owner::parse)]
    pub(super) owner: Option<Owner>,

    /// Print what would change, and change nothing
    #[arg(long, conflicts_with_all = ["watch", "validate", "check", "check_for"])]
    pub(super) dry_run: bool,

    /// If no majority answers, use the keys of a single node, or keep the files if they may be newer
    #[arg(long)]
    pub(super) stale: bool,

    /// Keep running, and pull again after each change
    #[arg(long)]
    pub(super) watch: bool,
}

impl FileOptions {
    pub(super) fn layers(&self) -> Layers<'_> {
        Layers { bases: &self.bases, top: &self.prefix, may_be_empty: self.allow_empty }
    }

    /// The mode and the owner that the files must have. Fails for an unknown user or group.
    pub(super) fn access(&self, signals: &Signals) -> Result<FileAccess, Failure> {
        let owner = self.owner.clone().unwrap_or_default();
        let user = find_id("passwd", owner.user.as_deref(), signals)?;
        let group = find_id("group", owner.group.as_deref(), signals)?;
        Ok(FileAccess { mode: self.mode, user, group, is_private: false })
    }
}

/// Parses the octal value of `--mode`. The owner must be able to read the file, because the next pull compares it.
fn file_mode(text: &str) -> Result<u32, &'static str> {
    match u32::from_str_radix(text, 8) {
        Ok(mode @ 0o400..=0o777) => Ok(mode),
        _ => Err("write three octal digits that let the owner read, such as 600 or 644"),
    }
}
