//! `keva undo`.

use std::collections::BTreeSet;

use clap::{ArgGroup, Args, value_parser};

use crate::client::history::{Changes, HistoryChange, Previous, Query, Scope};
use crate::client::listing::parent_folder;
use crate::client::scan::common_prefix;
use crate::client::{Client, Refusal};
use crate::common::util::columns::aligned;
use crate::common::util::shell::shell_word;
use crate::tools::bulk::commit::{Ending, Span};
use crate::tools::bulk::in_use::skipped_tool_keys;
use crate::tools::bulk::plan::Plan;
use crate::tools::bulk::task::Mode;
use crate::tools::failure::Failure;
use crate::tools::history::changes::{nothing_found, scope_of, warn_of_dropped};
use crate::tools::history::moment::Moment;
use crate::tools::history::rewind::{self, Target};
use crate::tools::history::undo_plan::{Merged, Selection, StepState, UndoStep, old_value};
use crate::tools::history::undo_report::{Counts, WAS_HELD, describe, explain};
use crate::tools::history::{large_change, last_change, undo_file};
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::slash::PrefixReach;
use crate::tools::mistakes::spelling::mistaken_prefix;
use crate::tools::next_command;
use crate::tools::terminal::output::print;
use crate::tools::terminal::table::{NameList, counted, quoted};

fn after_help() -> String {
    let tool_keys = skipped_tool_keys();
    format!(
        "\
An undo writes the old values again, with their content types and what is left of their time to live, and deletes the \
keys that the write created. It is a write like any other, so a second keva undo KEY takes back the first. With --rev or \
--to-rev, a second run only does what is left to do. The undone value stays in the history: for a secret, \
see keva help history.

If the history lacks a value, the undo writes nothing. With --force, it takes back the other keys.

It leaves alone, and names:
  - keys that were changed again
  - locks, keys that may be locks because they have got a time to live, {tool_keys}
  - a state of Terraform whose lock is held

Examples:
  keva undo app/db
  keva history --prefix app/     (shows the revision of a deletion by prefix)
  keva undo --rev 345 --dry-run
  keva undo --prefix app/ --to 10m --dry-run --diff

Exit codes (the same with --dry-run):
  0  all selected keys that you may write are as they were before the write, apart from locks
  1  a key was left alone, the history lacks all of the write, or the command failed
  2  invalid usage, a suspected mistake, or the history lacks a part of the write; nothing was changed"
    )
}

/// The arguments of `keva undo`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = after_help())]
#[command(group = ArgGroup::new("writes").args(["rev", "to", "to_rev"]))]
pub struct Undo {
    /// The key whose last write is undone; with --rev, --to or --to-rev: the only key to undo
    #[arg(required_unless_present_any = ["rev", "prefix"])]
    key: Option<String>,

    /// Undo all that the write with this revision changed; keva history shows the revisions
    #[arg(long, value_name = "REVISION", value_parser = value_parser!(u64).range(1..))]
    rev: Option<u64>,

    /// Go back to the key's last other value, past the writes that have changed nothing
    #[arg(long, conflicts_with_all = ["writes", "prefix"])]
    last_change: bool,

    /// Undo all writes after this time: 10m for ten minutes ago, yesterday, 2026-12-26, 08:00, or
    /// 2026-12-26T08:00:00Z; a day means its beginning
    #[arg(long, value_name = "TIME", value_parser = Moment::parse, allow_hyphen_values = true)]
    to: Option<Moment>,

    /// Undo all writes after this revision
    #[arg(long, value_name = "REVISION", value_parser = value_parser!(u64).range(1..))]
    to_rev: Option<u64>,

    /// With --rev, --to or --to-rev: undo only the keys that begin with this prefix
    #[arg(long, value_name = "PREFIX", requires = "writes", conflicts_with = "key")]
    prefix: Option<String>,

    /// Print what would happen to each key, and change nothing
    #[arg(long)]
    dry_run: bool,

    /// With --dry-run, also show the lines that each key would lose and gain
    #[arg(long, requires = "dry_run")]
    diff: bool,

    #[command(flatten)]
    force: Force,
}

impl Undo {
    /// Takes back the selected changes.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let scope = scope_of(self.key.as_deref(), self.prefix.as_deref());
        let target = self.to.map(Target::Time).or(self.to_rev.map(Target::Revision));
        let mut selection = match (target, scope) {
            (Some(target), _) => rewind::select(&mut client, scope, target)?,
            (None, Scope::Key(key)) if self.last_change => last_change::select(&mut client, key)?,
            (None, _) => self.select_write(&mut client, scope)?,
        };

        if target.is_none() || self.key.is_some() {
            leave_out_marks(&mut client, &mut selection)?;
        }

        let is_one_write = target.is_none() && !self.last_change;
        let mut remarks = String::new();
        let mode = Mode::of(self.dry_run, self.diff);
        let (steps, ending) = selection.commit(&mut client, mode, |client, steps, plan| {
            if !self.force.is_given() {
                self.force.refuse(self.suspicions(client, &selection, steps, plan)?)?;
            }
            refuse_only_key(&selection.subject, steps)?;
            if is_one_write && let Some(step) = steps.first() {
                remarks = self.remarks(client, step)?;
            }
            Ok(())
        })?;

        // A closed output must not hide a failure.
        let report = describe(&selection.subject, &steps, self.dry_run)
            + &remarks
            + &next_commands(scope, &steps, &ending);
        let printed = print(report.as_bytes());
        if let Ending::Interrupted { failure, .. } = ending {
            let force = if self.force.is_given() { " --force" } else { "" };
            let command = selection.command.replacen("keva undo", &format!("keva undo{force}"), 1);
            return Err(unfinished(&mut client, scope, &steps, &command, &failure));
        }
        check_complete(&Counts::of(&steps, self.dry_run), selection.gap.as_deref())?;
        printed
    }

    fn suspicions(
        &self,
        client: &mut Client,
        selection: &Selection,
        steps: &[UndoStep<'_>],
        plan: &Plan<'_>,
    ) -> Result<Vec<String>, Failure> {
        let mut suspicions = Vec::new();
        if let Some(prefix) = &self.prefix {
            suspicions.extend(mistaken_prefix(prefix));
            let mut reach = PrefixReach::new(prefix);
            reach.look_up_prefix(client)?;
            for step in steps {
                reach.add(&step.change.key);
            }
            suspicions.extend(reach.suspicion("leave out --prefix"));
        }

        suspicions.extend(plan.unfinished.clone());
        if let (Some(prefix), Some(read_at)) = (&self.prefix, selection.read_at)
            && (plan.has_marks() || selection.changes.keys().any(|key| key.ends_with('/')))
            && large_change::has_continued(client, prefix, read_at)?
        {
            suspicions.push(format!(
                "a large change of {} has gone on while this undo read the history; run the undo again",
                quoted(prefix)
            ));
        }
        // The end of a mark changes what readers get, even if no key is written.
        if steps.iter().any(UndoStep::is_pending) || plan.has_marks() {
            suspicions.extend(missing_values(selection, steps));
            suspicions.extend(plan.hidden_lock.as_deref().map(|lock| {
                format!(
                    "this token may not read {}, so the undo cannot see whether it is held; use a token that may",
                    quoted(lock)
                )
            }));
        }
        Ok(suspicions)
    }

    /// Reads the changes to undo: at least one. All values are read before the first write, because the
    /// undo's own writes may push them out of the history.
    fn select_write(&self, client: &mut Client, scope: Scope<'_>) -> Result<Selection, Failure> {
        let limit = if self.key.is_some() { Some(1) } else { None };
        let query = Query { scope, revision: self.rev, limit, with_values: true };
        let Changes { changes, extent } = client.call().history(&query)?;
        let Some(first) = changes.first() else { return Err(nothing_found(&query)) };

        let mut gap = None;
        // If the change of a single key was found, the dropped ones are of other keys.
        if extent.dropped > 0 && self.key.is_none() {
            warn_of_dropped(first.revision, extent.dropped);
            gap = Some(format!("{} no longer in the history", counted(extent.dropped, "change")));
        }
        let subject = first.describe_write();
        let command = next_command::undo(first.revision, scope);

        let changes = changes.into_iter().map(|change| (change.key.clone(), Merged::of(change))).collect();
        Ok(Selection { changes, subject, command, gap, read_at: None })
    }

    /// Notes for a user who has given a key but no revision: the write to undo has changed nothing, was itself an undo,
    /// or has changed other keys too.
    fn remarks(&self, client: &mut Client, step: &UndoStep<'_>) -> Result<String, Failure> {
        let mut remarks = String::new();
        if self.rev.is_some() {
            return Ok(remarks);
        }

        let change = step.change;
        let revision = change.revision;
        if has_kept_value(step) {
            let command = next_command::undo_last_change(&change.key);
            remarks += &format!(
                "note: revision {revision} did not change the value; to undo the last change: {command}\n"
            );
        } else if let Some(earlier) = undone_by(client, change)? {
            remarks += &format!(
                "note: revision {revision} had itself taken back revision {earlier}. Another undo only \
                 switches between these two values\n"
            );
        }

        let query = Query { scope: Scope::All, revision: Some(revision), limit: Some(2), with_values: false };
        if client.call().history(&query)?.changes.len() > 1 {
            let command = next_command::undo(revision, Scope::All);
            remarks += &format!("note: revision {revision} changed other keys too; to undo all: {command}\n");
        }
        Ok(remarks)
    }
}

/// Removes the changes of marks from an undo that does not take back all writes of their folder. Fails if nothing else
/// is selected.
fn leave_out_marks(client: &mut Client, selection: &mut Selection) -> Result<(), Failure> {
    let mut marks = Vec::new();
    for (key, merged) in std::mem::take(&mut selection.changes) {
        if large_change::is_of_mark(client, &merged.change)? {
            marks.push(merged.change);
        } else {
            selection.changes.insert(key, merged);
        }
    }

    let Some(mark) = marks.first().filter(|_| selection.changes.is_empty()) else { return Ok(()) };
    let advice = match large_change::way_back(client, mark)? {
        Some(command) => format!("to take that change back: {command}"),
        None => String::from("the history no longer shows where that change began"),
    };
    Err(Failure::no(format!(
        "{} has only changed the mark of a large change; {advice}",
        mark.describe_write()
    )))
}

/// Whether the key's last change has written the same value again, with or without a time to live as before.
fn has_kept_value(step: &UndoStep<'_>) -> bool {
    let has_replaced_value = matches!(step.change.previous, Previous::Kept(_));
    step.change.latest && has_replaced_value && matches!(step.state, StepState::AlreadyUndone)
}

/// The revision that `change` has itself undone, if any. That is the key's preceding change, if the key now has the
/// value that it had before both.
fn undone_by(client: &mut Client, change: &HistoryChange) -> Result<Option<u64>, Failure> {
    let query = Query { scope: Scope::Key(&change.key), revision: None, limit: Some(2), with_values: false };
    let changes = client.call().history(&query)?.changes;
    let [last, earlier] = &changes[..] else { return Ok(None) };
    // Deleting a new key is usually no undo.
    let Previous::Kept(old) = &earlier.previous else { return Ok(None) };
    if last.revision != change.revision || last.size != Some(old.size) {
        return Ok(None);
    }

    let before = match client.call().get_at(&change.key, old.revision, false) {
        Err(error) if error.is_refused(Refusal::VersionGone) => return Ok(None),
        result => result?,
    };
    let Some(now) = client.call().get(&change.key)? else { return Ok(None) };
    let is_as_before = now.value == before.value && now.content_type == before.content_type;
    Ok(if is_as_before { Some(earlier.revision) } else { None })
}

/// Fails if the undo has a single key, and cannot write it.
fn refuse_only_key(subject: &str, steps: &[UndoStep<'_>]) -> Result<(), Failure> {
    let [step] = steps else { return Ok(()) };
    let reason = match &step.state {
        StepState::LeftAlone(obstacle) => explain(step, obstacle),
        StepState::WasHeld => WAS_HELD.to_owned(),
        StepState::Pending | StepState::Written | StepState::AlreadyUndone => return Ok(()),
    };
    Err(Failure::no(format!("cannot undo {subject} of {}: {reason}", quoted(&step.change.key))))
}

/// Describes what the history lacks for a complete undo. The rest alone would leave a mixture, or after a rename delete the
/// only copy of a value.
fn missing_values(selection: &Selection, steps: &[UndoStep<'_>]) -> Option<String> {
    let mut keys = NameList::default();
    for step in steps.iter().filter(|step| step.lacks_value()) {
        keys.add(&step.change.key);
    }
    let lacking = keys.describe("key").map(|keys| format!("the history lacks the earlier value of {keys}"));
    let causes: Vec<String> = lacking.into_iter().chain(selection.gap.clone()).collect();
    if causes.is_empty() {
        return None;
    }
    Some(format!(
        "the undo would not be complete: {}; --dry-run --force shows each key, and a backup may have the rest",
        causes.join(", and ")
    ))
}

/// Suggests the commands that take back a complete undo, or find an older value.
fn next_commands(scope: Scope<'_>, steps: &[UndoStep<'_>], ending: &Ending) -> String {
    let mut written = steps.iter().filter(|step| matches!(step.state, StepState::Written));
    let (Ending::Complete { revision, span }, Some(first)) = (ending, written.next()) else {
        return String::new();
    };
    let last = written.next_back().unwrap_or(first);
    let prefix = common_prefix(&first.change.key, &last.change.key);
    let folder = parent_folder(prefix);
    let command = match (*span, *revision, scope) {
        (Span::AtMostOne, Some(revision), _) => next_command::undo(revision, scope),
        (Span::Several { revision_before: Some(before) }, _, Scope::All) if !folder.is_empty() => {
            next_command::undo_to(before, Scope::Prefix(folder))
        }
        (Span::Several { revision_before: Some(before) }, _, Scope::Key(_) | Scope::Prefix(_)) => {
            next_command::undo_to(before, scope)
        }
        // The folder was half changed before, so there is no whole state to return to.
        (Span::Several { revision_before: None }, ..) => return String::new(),
        _ => String::from("keva undo --rev, for each of its writes in keva history"),
    };

    let mut rows = vec![[String::from("to take this undo back:"), command]];
    if let Scope::Key(key) = scope {
        rows.push([String::from("to find an older value:"), next_command::history(key)]);
    }
    format!("\n{}", aligned(&rows))
}

fn check_complete(counts: &Counts, gap: Option<&str>) -> Result<(), Failure> {
    let mut missing = Vec::new();
    if counts.left_alone > 0 {
        missing.push(format!("{} left alone", counted(counts.left_alone, "key")));
    }
    missing.extend(gap.map(String::from));

    if missing.is_empty() {
        return Ok(());
    }
    let reason = format!("the undo is not complete: {}", missing.join(", "));
    let is_partly_done = counts.restored + counts.deleted > 0;
    Err(if is_partly_done { Failure::failed(reason) } else { Failure::no(reason) })
}

/// The error of an undo whose write has failed: how far it got, and how to go on.
fn unfinished(
    client: &mut Client,
    scope: Scope<'_>,
    steps: &[UndoStep<'_>],
    command: &str,
    failure: &Failure,
) -> Failure {
    let revision = steps.iter().map(|step| step.change.revision).max().unwrap_or_default();
    let Counts { restored, deleted, pending, .. } = Counts::of(steps, false);
    let written = restored + deleted;
    let stopped = format!(
        "the undo stopped after {written} of {} were confirmed: {failure}",
        counted(written + pending, "key")
    );

    let unwritten: Vec<&UndoStep<'_>> =
        steps.iter().filter(|step| step.is_pending() && old_value(step.change).is_some()).collect();
    let mut advice = format!("When the cluster accepts writes again, continue with: {command}");
    if !are_still_kept(client, scope, &unwritten) {
        advice += "\n";
        advice += &save_rest(revision, &unwritten, pending - unwritten.len() as u64);
    }
    Failure::caused_by(failure.clone(), format!("{stopped}. {advice}"))
}

/// Creates a backup file with the old values that a failed undo has not restored, and returns advice on using it.
/// `deletions` is the number of keys still to be deleted, which a backup cannot express.
fn save_rest(revision: u64, steps: &[&UndoStep<'_>], deletions: u64) -> String {
    let mut caveat = String::new();
    if deletions > 0 {
        caveat = format!(", and does not delete the {} that the write created", counted(deletions, "key"));
    }

    match undo_file::save(revision, steps) {
        Ok(path) => format!(
            "The history may no longer have the other old values, so they are saved in a file; delete it \
             afterwards. Use it only if the undo cannot continue, because a restore overwrites newer \
             values{caveat}. The last resort is: keva restore --merge --force {}",
            shell_word(&path.to_string_lossy())
        ),
        Err(error) => {
            format!("The history may no longer have the other old values, and they cannot be saved: {error}")
        }
    }
}

/// Whether the cluster confirms that its history has the old values of these steps.
fn are_still_kept(client: &mut Client, scope: Scope<'_>, steps: &[&UndoStep<'_>]) -> bool {
    if steps.is_empty() {
        return true;
    }

    let query = Query { scope, revision: None, limit: None, with_values: false };
    let Ok(Changes { changes, .. }) = client.call().history(&query) else { return false };
    let kept: BTreeSet<(&str, u64)> = changes.iter().filter_map(replaced_value).collect();
    steps.iter().filter_map(|step| replaced_value(step.change)).all(|value| kept.contains(&value))
}

/// The key and the revision of the value that a change has replaced, if that is kept.
fn replaced_value(change: &HistoryChange) -> Option<(&str, u64)> {
    let Previous::Kept(old) = &change.previous else { return None };
    Some((&change.key, old.revision))
}
