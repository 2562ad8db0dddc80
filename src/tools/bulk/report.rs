//! Counts the keys that a restore or an import has written, and names those that need attention.

use std::collections::BTreeSet;

use crate::client::Client;
use crate::client::transaction::Operation;
use crate::tools::bulk::batch::Decision;
use crate::tools::bulk::in_use::Skip;
use crate::tools::bulk::origin::Origin;
use crate::tools::failure::Failure;
use crate::tools::terminal::diff;
use crate::tools::terminal::output::{has_colours, print, warn};

/// The maximum number of warnings that name skipped keys. The same limit applies separately to restored pings.
const WARNINGS_MAX: u64 = 100;
/// The maximum number of warnings about keys that are created with a time to live. The same limit applies separately to
/// overwritten keys that had one.
const EXPIRING_NAMES_MAX: u64 = 100;

/// The wording and the rules in which `keva restore` and `keva import` differ when they write keys.
#[derive(Clone, Copy, Default)]
pub(crate) struct Task {
    /// The name of the command, as a verb and as a noun.
    pub(crate) name: &'static str,
    /// The beginning of the error message for a run that may have written only some keys.
    pub(crate) unfinished: &'static str,
    /// The option with which a second run finishes the work.
    pub(crate) continuation: &'static str,
    /// Whether a key with a time to live in the file may be a lock that was released since. If so, a warning names such
    /// a key when it is created, and it overwrites no key if it looks like a lock.
    pub(crate) may_have_old_locks: bool,
    /// Whether the file may have old pings, the keys with which jobs report that they have run. Those overwrite no key,
    /// because that could hide a failure.
    pub(crate) may_have_old_pings: bool,
    /// Whether existing keys may be overwritten. If not, a key that another client creates meanwhile keeps its value.
    pub(crate) may_overwrite: bool,
    /// Whether a dry run prints a diff below each key that it would write.
    pub(crate) shows_diff: bool,
}

impl Task {
    /// The error for a run that has stopped after it may have written some keys. It says how to continue.
    pub(crate) fn interrupted_by(self, reason: &Failure) -> Failure {
        let Task { unfinished, continuation, .. } = self;
        Failure::caused_by(
            reason.clone(),
            format!("{unfinished}: {reason}; fix that, then run the same command with {continuation}"),
        )
    }
}

/// The diff between a key's current value and the one in this line of the file. It is empty for a key that is skipped.
/// Each existing key costs a request of its own.
pub(super) fn diff_of(client: &mut Client, line: &Operation, decision: &Decision) -> Result<String, Failure> {
    let old = match decision {
        Decision::Skip(_) => return Ok(String::new()),
        Decision::Create => None,
        Decision::Overwrite | Decision::OverwriteExpiring => client.call().get(&line.key)?,
    };
    let new = line.decode_put().map_err(Failure::failed)?.value;

    match old {
        // Also for two empty values, which `compare` cannot tell from a new key.
        Some(old) if old.value == new => Ok(String::from(diff::SAME_VALUE)),
        Some(old) => Ok(diff::compare(&old.value, &new, has_colours())),
        None => Ok(diff::compare(b"", &new, has_colours())),
    }
}

/// The pings that a restore has written. Each may make an overdue job look healthy.
#[derive(Default)]
pub(crate) struct RestoredPings {
    count: u64,
}

impl RestoredPings {
    /// Counts the key if it is a ping, and warns of it.
    pub(crate) fn add(&mut self, line: &Operation) {
        if Origin::of_line(line) != Origin::Ping {
            return;
        }
        self.count += 1;
        if self.count <= WARNINGS_MAX {
            warn(&format!(
                "if {} is the ping of a job, its time counts from now; check whether that job is overdue",
                line.key
            ));
        }
    }

    /// Prints the total for the warnings that were left out.
    pub(crate) fn finish(&self) {
        if self.count > WARNINGS_MAX {
            let unnamed = self.count - WARNINGS_MAX;
            warn(&format!(
                "{unnamed} more keys may each be the ping of a job; keva services shows those jobs"
            ));
        }
    }
}

/// What one restore or import has done so far.
#[derive(Default)]
pub(super) struct WriteTally {
    pub(super) task: Task,
    /// Whether the cluster had keys before this run.
    is_in_use: bool,
    /// Print what would happen to each key.
    is_dry_run: bool,
    written: u64,
    skipped: u64,
    warnings: u64,
    /// The number of keys with a time to live that were created in a cluster that is in use.
    revived: u64,
    /// The number of keys that had a time to live when they were overwritten.
    overwritten_expiring: u64,
    pings: RestoredPings,
    /// The skipped directories of running tools that a warning has named already. Each gets only one warning.
    named_directories: BTreeSet<String>,
}

impl WriteTally {
    pub(super) fn new(task: Task, is_in_use: bool, is_dry_run: bool) -> WriteTally {
        WriteTally { task, is_in_use, is_dry_run, ..WriteTally::default() }
    }

    /// Counts one key, and warns of it if necessary. A dry run prints the decision, and `diff` below it.
    pub(super) fn add(&mut self, line: &Operation, decision: Decision, diff: &str) -> Result<(), Failure> {
        if self.is_dry_run {
            let action = match decision {
                Decision::Create => "create",
                Decision::Overwrite | Decision::OverwriteExpiring => "overwrite",
                Decision::Skip(_) => "skip",
            };
            let key = line.key.replace(char::is_control, "?");
            print(format!("{action} {key}\n{diff}").as_bytes())?;
        }

        match decision {
            Decision::Create => self.count_created(line),
            Decision::Overwrite => self.written += 1,
            Decision::OverwriteExpiring => self.count_overwritten_expiring(line),
            Decision::Skip(reason) => self.skip(&line.key, reason),
        }
        Ok(())
    }

    /// Prints totals for the warnings that were left out, and returns the number of keys that were written.
    pub(super) fn finish(self) -> u64 {
        if self.warnings > WARNINGS_MAX {
            warn(&format!("skipped {} keys in total; --dry-run lists them all", self.skipped));
        }
        let unnamed = self.revived.saturating_sub(EXPIRING_NAMES_MAX)
            + self.overwritten_expiring.saturating_sub(EXPIRING_NAMES_MAX);
        if unnamed > 0 {
            warn(&format!("{unnamed} more keys with a time to live are affected in the same way"));
        }
        self.pings.finish();
        self.written
    }

    /// Counts the key, and names it if it may be a lock that its holder has released since the backup.
    fn count_created(&mut self, line: &Operation) {
        self.written += 1;
        if self.task.may_have_old_pings {
            self.pings.add(line);
        }
        if !self.task.may_have_old_locks || !self.is_in_use || !line.has_ttl {
            return;
        }

        self.revived += 1;
        if self.revived <= EXPIRING_NAMES_MAX {
            let verb = if self.is_dry_run { "would create" } else { "created" };
            let key = line.key.replace(char::is_control, "?");
            warn(&format!(
                "{verb} {key} again, with a time to live. If it is a released lock, let it expire: a later \
                 deletion could hit its next holder"
            ));
        }
    }

    /// Counts an overwritten key that had a time to live. A warning names it, because a client may have claimed the key
    /// and still rely on it.
    fn count_overwritten_expiring(&mut self, line: &Operation) {
        self.written += 1;
        self.overwritten_expiring += 1;
        if self.overwritten_expiring <= EXPIRING_NAMES_MAX {
            let verb = if self.is_dry_run { "would overwrite" } else { "overwrote" };
            let key = line.key.replace(char::is_control, "?");
            warn(&format!(
                "{verb} {key}, which had a time to live. If a client had claimed it, write that client's \
                 value again after the {}",
                self.task.name
            ));
        }
    }

    fn skip(&mut self, key: &str, reason: Skip) {
        self.skipped += 1;
        if let Skip::LiveDirectory { directory, .. } = &reason {
            let is_first = self.named_directories.insert(directory.clone());
            if !is_first {
                return;
            }
        }

        let warning = match reason {
            Skip::Lock { reason } => format!("skipping {key}: {reason}"),
            Skip::Guarded { lock } => format!("skipping {key}: a run of Terraform holds {lock}"),
            Skip::Held(usage) => {
                format!("skipping {key}: {usage}. To {} it, delete it first", self.task.name)
            }
            Skip::NewerPing => format!(
                "skipping {key}: it exists, and may be a newer ping. To {} it, delete it first",
                self.task.name
            ),
            Skip::Exists if self.task.may_overwrite => format!(
                "skipping {key}: it exists, and its copy in the file has a time to live, as locks do. To {} \
                 it, delete it first",
                self.task.name
            ),
            Skip::Exists => {
                format!("skipping {key}: another client has created it during the {}", self.task.name)
            }
            Skip::LiveDirectory { directory, reason } => {
                format!("skipping the keys in {directory}: {reason}")
            }
        };

        self.warnings += 1;
        if self.warnings <= WARNINGS_MAX {
            warn(&warning);
        }
    }
}
