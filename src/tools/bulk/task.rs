//! The rules in which the commands differ that write many keys.

use crate::tools::failure::Failure;

/// The command that writes the keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Task {
    Push,
    /// The edit of a folder.
    Edit,
    Copy,
    Import {
        /// Whether any key had a time to live in the export, and so may be a lock.
        has_exported_ttl: bool,
        /// Whether the file says which content type each key has.
        has_content_types: bool,
    },
    Restore {
        /// The revision of the backup if it is from this cluster, and otherwise 0. A key that has no higher revision is
        /// still as in the backup.
        own_revision: u64,
    },
    Undo,
}

/// Whether a command writes, or only shows what it would write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    Write,
    DryRun,
    /// A dry run that also shows the lines that each key would lose and gain.
    Diff,
}

impl Mode {
    /// The mode for the options `--dry-run` and `--diff`.
    pub(crate) fn of(dry_run: bool, diff: bool) -> Mode {
        match (dry_run, diff) {
            (false, _) => Mode::Write,
            (true, false) => Mode::DryRun,
            (true, true) => Mode::Diff,
        }
    }

    pub(crate) fn is_dry_run(self) -> bool {
        self != Mode::Write
    }
}

impl Task {
    /// The name of the command, as a verb and as a noun.
    pub(super) fn name(self) -> &'static str {
        match self {
            Task::Push => "push",
            Task::Edit => "edit",
            Task::Copy => "copy",
            Task::Import { .. } => "import",
            Task::Restore { .. } => "restore",
            Task::Undo => "undo",
        }
    }

    /// The word for a key that the command has written.
    pub(crate) fn participle(self) -> &'static str {
        match self {
            Task::Push => "pushed",
            Task::Edit => "saved",
            Task::Copy => "copied",
            Task::Import { .. } => "imported",
            Task::Restore { .. } => "restored",
            Task::Undo => "undone",
        }
    }

    /// Whether the command prints a line for each change, even outside a dry run.
    pub(super) fn lists_changes(self) -> bool {
        matches!(self, Task::Push | Task::Edit)
    }

    /// Whether a key with a time to live in the file may be a lock that was released since. If so, a warning names such
    /// a key when it is created.
    pub(super) fn may_have_old_locks(self) -> bool {
        matches!(self, Task::Import { has_exported_ttl: true, .. } | Task::Restore { .. })
    }

    /// Whether an existing key with this revision is equal only if it also has the wanted content type.
    pub(super) fn compares_type(self, revision: u64) -> bool {
        match self {
            Task::Push | Task::Edit => false,
            Task::Import { has_content_types, .. } => has_content_types,
            Task::Restore { own_revision } => revision > own_revision,
            Task::Copy | Task::Undo => true,
        }
    }

    /// The error for a run that has stopped after it may have written some keys. It says how to continue.
    pub(crate) fn interrupted_by(self, reason: &Failure) -> Failure {
        let repeat = match self {
            Task::Push | Task::Undo => "run the same command again",
            Task::Edit => "import your text with --prefix, --overwrite and --force",
            Task::Copy | Task::Import { .. } => "run the same command with --overwrite",
            Task::Restore { .. } => "run the same command with --merge",
        };
        let verb = self.participle();
        Failure::caused_by(
            reason.clone(),
            format!("not everything was {verb}: {reason}; fix that, then {repeat}"),
        )
    }
}
