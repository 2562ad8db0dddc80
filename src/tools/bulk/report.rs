//! The preview, the warnings and the summary of a command that writes many keys.
//!
//! Scripts read the standard output. A push or an edit prints a line for each change, and a summary. Any other command
//! prints a number, or in a dry run a line for each key that differs.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, stdout};

use crate::client::Client;
use crate::client::history::Scope;
use crate::client::listing::parent_folder;
use crate::tools::bulk::commit::{Committed, Ending, Span};
use crate::tools::bulk::in_use::Skip;
use crate::tools::bulk::origin::Origin;
use crate::tools::bulk::plan::{Decision, Plan, PlanStep, Planner};
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::failure::Failure;
use crate::tools::next_command;
use crate::tools::terminal::changes::{Action, ChangeCounts};
use crate::tools::terminal::output::{print, print_line, warn};
use crate::tools::terminal::table::{counted, quoted};

/// The maximum number of warnings that name skipped keys. The same limit applies separately to restored pings.
const WARNINGS_MAX: u64 = 100;
/// The maximum number of warnings about keys that are created with a time to live. The same limit applies separately to
/// overwritten keys that had one.
const EXPIRING_NAMES_MAX: u64 = 100;

/// What a report says about one key.
pub(super) struct KeyReport {
    key: String,
    pub(super) decision: Decision,
    /// Whether the directory or the file has the key.
    is_wanted: bool,
    has_ttl: bool,
    pub(super) origin: Origin,
    /// The lines that the key loses and gains. It is empty without `--diff`.
    diff: String,
}

impl KeyReport {
    pub(super) fn without_diff(step: &PlanStep<'_>, planner: Planner<'_>) -> KeyReport {
        KeyReport {
            key: step.key.to_string(),
            decision: step.decision.clone(),
            is_wanted: step.wanted.is_some(),
            has_ttl: step.wanted.is_some_and(|wanted| wanted.ttl.is_some()),
            origin: step.wanted.map_or(Origin::User, |wanted| planner.restored_origin(wanted)),
            diff: String::new(),
        }
    }

    pub(super) fn of(step: &PlanStep<'_>, plan: &Plan<'_>, planner: Planner<'_>) -> KeyReport {
        let mut report = KeyReport::without_diff(step, planner);
        if planner.mode == Mode::Diff && step.decision.is_change() {
            report.diff = plan.diff(step);
        }
        report
    }

    fn action(&self) -> Option<Action> {
        match self.decision {
            Decision::Create => Some(Action::Create),
            Decision::Overwrite | Decision::OverwriteExpiring => Some(Action::Change),
            Decision::Delete => Some(Action::Delete),
            Decision::Equal | Decision::Skip(_) => None,
        }
    }

    /// The key without the characters that could control a terminal.
    fn shown_key(&self) -> String {
        self.key.replace(char::is_control, "?")
    }
}

/// The pings that a restore has written. Each may make an overdue job look healthy.
#[derive(Default)]
pub(crate) struct RestoredPings {
    count: u64,
}

impl RestoredPings {
    /// Counts a ping, and warns of it.
    pub(crate) fn add(&mut self, key: &str) {
        self.count += 1;
        if self.count <= WARNINGS_MAX {
            warn(&format!(
                "if {key} is the ping of a job, its time counts from now; check whether that job is overdue"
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

/// What one command has done so far.
pub(crate) struct Report {
    task: Task,
    is_dry_run: bool,
    /// Whether clients may use the cluster. Only a restore into a cluster without keys rules that out.
    is_in_use: bool,
    /// Whether the command restores a whole backup.
    is_whole_restore: bool,
    counts: ChangeCounts,
    /// The number of skipped keys that the user has asked to change.
    missed: u64,
    /// The revision of the last write, if it is known.
    revision: Option<u64>,
    /// Whether that write has all changes.
    is_one_write: bool,
    warnings: u64,
    /// The number of keys with a time to live that were created in a cluster that is in use.
    revived: u64,
    /// The number of keys that had a time to live when they were overwritten.
    overwritten_expiring: u64,
    pings: RestoredPings,
    /// How many of the created or equal keys are records of services.
    records: usize,
    /// The skipped directories of running tools that a warning has named already. Each gets only one warning.
    named_directories: BTreeSet<String>,
}

impl Report {
    pub(super) fn new(planner: Planner<'_>) -> Report {
        Report {
            task: planner.task,
            is_dry_run: planner.mode.is_dry_run(),
            is_in_use: planner.in_use.is_some(),
            is_whole_restore: matches!(planner.task, Task::Restore { .. }) && planner.prefix.is_empty(),
            counts: ChangeCounts::default(),
            missed: 0,
            revision: None,
            is_one_write: false,
            warnings: 0,
            revived: 0,
            overwritten_expiring: 0,
            pings: RestoredPings::default(),
            records: 0,
            named_directories: BTreeSet::new(),
        }
    }

    /// Prints what a push or an import has done to each key. If it was interrupted, only warns of the written keys that
    /// need attention, and fails.
    pub(crate) fn of(
        client: &mut Client,
        Committed { plan, ending }: Committed<'_>,
        planner: Planner<'_>,
    ) -> Result<Report, Failure> {
        let mut report = Report::new(planner);
        let span = match ending {
            Ending::Complete { revision, span } => {
                report.revision = revision;
                report.is_one_write = matches!(span, Span::AtMostOne);
                span
            }
            Ending::Interrupted { written, failure } if written.is_empty() => return Err(failure),
            Ending::Interrupted { written, mut failure } => {
                for position in &written {
                    report.count(&KeyReport::without_diff(&plan.steps[*position], planner));
                }
                report.warn_of_totals();
                failure.append(&format!(
                    "; {} of {} changes were written",
                    written.len(),
                    plan.changes().count()
                ));
                return Err(planner.task.interrupted_by(&failure));
            }
        };

        for step in &plan.steps {
            report.add(&KeyReport::of(step, &plan, planner))?;
        }
        report.warn_of_totals();
        // The keys of an import may share the beginning of a name, but the mark is that of their folder.
        let folder = parent_folder(planner.prefix);
        if let Span::Several { revision_before: Some(revision) } = span
            && !planner.prefix.is_empty()
        {
            let scope = Scope::Prefix(if folder.is_empty() { planner.prefix } else { folder });
            let room = client.call().newest_change(scope).ok().and_then(|history| history.extent.room);
            let way_back = if room.is_some_and(|room| plan.history_bytes() > room) {
                String::from("it exceeds the history, so keva undo cannot take all of it back")
            } else {
                format!("to take all of it back: {}", next_command::undo_to(revision, scope))
            };
            warn(&format!("the {} took several revisions; {way_back}", planner.task.name()));
        }
        Ok(report)
    }

    /// Prints the line and the diff of one key, if it has any, and counts the key.
    pub(super) fn add(&mut self, key: &KeyReport) -> Result<(), Failure> {
        if let Some(line) = self.line(key) {
            print((line + &key.diff).as_bytes())?;
        }
        self.count(key);
        Ok(())
    }

    fn line(&self, key: &KeyReport) -> Option<String> {
        if self.task.lists_changes() {
            return Some(key.action()?.line(&key.key, self.is_dry_run));
        }
        if !self.is_dry_run {
            return None;
        }
        let verb = match key.decision {
            Decision::Create => "create",
            Decision::Overwrite | Decision::OverwriteExpiring => "overwrite",
            Decision::Delete => "delete",
            Decision::Skip(_) => "skip",
            Decision::Equal => return None,
        };
        Some(format!("{verb} {}\n", key.shown_key()))
    }

    /// Counts one key, and warns of it if necessary.
    pub(super) fn count(&mut self, key: &KeyReport) {
        if let Some(action) = key.action() {
            self.counts.add(action);
        }
        if key.origin == Origin::Record && !matches!(key.decision, Decision::Skip(_)) {
            self.records += 1;
        }
        match &key.decision {
            Decision::Create => self.warn_of_created(key),
            Decision::OverwriteExpiring if !self.task.lists_changes() => {
                self.warn_of_overwritten_expiring(key);
            }
            Decision::Equal => self.counts.unchanged += 1,
            Decision::Skip(reason) => self.skip(key, reason),
            Decision::Overwrite | Decision::OverwriteExpiring | Decision::Delete => {}
        }
    }

    /// Prints totals for the warnings that were left out.
    pub(super) fn warn_of_totals(&self) {
        if self.warnings > WARNINGS_MAX {
            let advice = if self.task.lists_changes() { "" } else { "; --dry-run lists them all" };
            warn(&format!("skipped {} keys in total{advice}", self.counts.skipped));
        }
        let unnamed = self.revived.saturating_sub(EXPIRING_NAMES_MAX)
            + self.overwritten_expiring.saturating_sub(EXPIRING_NAMES_MAX);
        if unnamed > 0 {
            warn(&format!("{unnamed} more keys with a time to live are affected in the same way"));
        }
        self.pings.finish();
    }

    /// Whether any key was written or deleted.
    pub(crate) fn has_written(&self) -> bool {
        !self.is_dry_run && self.counts.created + self.counts.changed + self.counts.deleted > 0
    }

    /// Prints the last line, and fails if a change was missed. A dry run fails as the real run would.
    pub(crate) fn conclude(self) -> Result<(), Failure> {
        // A closed output must not hide a failure.
        let printed = self.print_summary();
        if self.missed == 0 {
            return printed;
        }
        let verb = if self.is_dry_run { "would be" } else { "is" };
        Err(Failure::failed(format!(
            "the {} {verb} complete except for {} in use; the warnings above say why",
            self.task.name(),
            counted(self.missed, "key")
        )))
    }

    /// Prints the last line. A script gets only a number from an import or a restore: that of the file's keys which the
    /// cluster has now. It includes the equal keys, and no records of services, so that it does not depend on what the
    /// cluster had before.
    fn print_summary(&self) -> Result<(), Failure> {
        if self.task.lists_changes() && self.has_written() && self.revision.is_none() {
            warn("the keys were written, but the cluster no longer knows the revision; see keva history");
        }
        let mut summary = self.counts.summary("key", self.is_dry_run);
        if let Some(revision) = self.revision {
            summary += &format!("; revision {revision}");
            if self.is_one_write && matches!(self.task, Task::Copy | Task::Edit) {
                summary += &format!("; to undo: {}", next_command::undo(revision, Scope::All));
            }
        }

        if !self.task.lists_changes() && self.is_dry_run {
            warn(&format!("dry run: {summary}; nothing was written"));
            Ok(())
        } else if self.task.lists_changes() || stdout().is_terminal() {
            print_line(summary)
        } else {
            print_line(self.counts.created + self.counts.changed + self.counts.unchanged - self.records)
        }
    }

    /// Names a created key if it may be an old ping, or a lock that its holder has released since the backup.
    fn warn_of_created(&mut self, key: &KeyReport) {
        if key.origin == Origin::Ping {
            self.pings.add(&key.key);
        }
        let may_be_lock = key.has_ttl && key.origin != Origin::Record;
        if !self.task.may_have_old_locks() || !self.is_in_use || !may_be_lock {
            return;
        }

        self.revived += 1;
        if self.revived <= EXPIRING_NAMES_MAX {
            let verb = if self.is_dry_run { "would create" } else { "created" };
            warn(&format!(
                "{verb} {} again, with a time to live. If it is a released lock, let it expire: a later \
                 deletion could hit its next holder",
                key.shown_key()
            ));
        }
    }

    /// Names an overwritten key that had a time to live. A client may have claimed the key, and still rely on it.
    fn warn_of_overwritten_expiring(&mut self, key: &KeyReport) {
        self.overwritten_expiring += 1;
        if self.overwritten_expiring <= EXPIRING_NAMES_MAX {
            let verb = if self.is_dry_run { "would overwrite" } else { "overwrote" };
            warn(&format!(
                "{verb} {}, which had a time to live. If a client had claimed it, write that client's \
                 value again after the {}",
                key.shown_key(),
                self.task.name()
            ));
        }
    }

    fn skip(&mut self, key: &KeyReport, reason: &Skip) {
        self.counts.skipped += 1;
        // Neither `--delete` nor a whole restore is aimed at the locks and reports of running clients.
        let is_aimed_at = key.is_wanted && !self.is_whole_restore;
        if is_aimed_at || !reason.is_lock_or_report() {
            self.missed += 1;
        }

        let warning = if let Skip::LiveDirectory { directory, .. } = reason {
            let is_first = self.named_directories.insert(directory.clone());
            if !is_first {
                return;
            }
            format!("skipping the keys in {directory}: {reason}")
        } else if self.task.lists_changes() || !key.is_wanted {
            format!("leaving {} as it is: {reason}; keva rm deletes it", quoted(&key.key))
        } else if matches!(reason, Skip::Lock { .. } | Skip::Guarded { .. }) {
            format!("skipping {}: {reason}", key.shown_key())
        } else {
            let task = self.task.name();
            format!(
                "skipping {}: {reason}. To {task} it, first stop its client, and delete it",
                key.shown_key()
            )
        };

        self.warnings += 1;
        if self.warnings <= WARNINGS_MAX {
            warn(&warning);
        }
    }
}
