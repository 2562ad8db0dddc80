//! `keva undo`.

use std::collections::BTreeSet;

use clap::{Args, value_parser};

use crate::cli::backup::restore_in_use::skipped_tool_keys;
use crate::cli::failure::Failure;
use crate::cli::history::changes::{nothing_found, scope_of, warn_of_dropped};
use crate::cli::history::undo_plan::{Step, StepState, has_value, plan};
use crate::cli::history::undo_report::{Counts, describe, explain};
use crate::cli::history::undo_writer::write_all;
use crate::cli::history::{next_command, undo_file};
use crate::cli::process::output::print;
use crate::cli::process::table::{aligned, counted, quoted};
use crate::client::Client;
use crate::client::history::{Change, Changes, Previous, Query, Scope};

/// Most revisions of an undo that are named, for taking it back.
const REVISIONS_NAMED_MAX: usize = 20;

fn after_help() -> String {
    let tool_keys = skipped_tool_keys();
    format!(
        "\
An undo writes the old values again, with their content types, and deletes the keys that the write created. \
It is a write like any other, so a second keva undo KEY takes back the first. With --rev, a second run only \
does what is left to do. The undone value stays in the history: for a secret, see keva help security.

It leaves alone, and names:
  - keys that were changed again, and keys whose old value is no longer kept
  - keys that have a time to live now, {tool_keys}
  - a state of Terraform whose lock is held

Examples:
  keva undo app/db
  keva history --prefix app/     (shows the revision of a deletion by prefix)
  keva undo --rev 345 --dry-run

Exit codes (the same with --dry-run):
  0  all selected keys that you may write are as they were before the write
  1  a key was left alone, the history lacks some or all of the write, or the command failed"
    )
}

/// The arguments of `keva undo`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = after_help())]
pub struct Undo {
    /// The key whose last change is undone; with --rev: the only key to undo
    #[arg(required_unless_present_any = ["rev", "prefix"])]
    key: Option<String>,

    /// Undo all that the write with this revision changed; keva history shows the revisions
    #[arg(long, value_name = "REVISION", value_parser = value_parser!(u64).range(1..))]
    rev: Option<u64>,

    /// With --rev: undo only the keys that begin with this prefix
    #[arg(long, value_name = "PREFIX", requires = "rev", conflicts_with = "key")]
    prefix: Option<String>,

    /// Print what would happen to each key, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Undo {
    /// Takes back the changes of one write.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let scope = scope_of(self.key.as_deref(), self.prefix.as_deref());
        let Changes { changes, dropped } = self.read(&mut client, scope)?;
        let revision = changes[0].revision;
        if dropped > 0 {
            warn_of_dropped(revision, dropped);
        }

        let mut steps = plan(&mut client, changes)?;
        if let [step] = &steps[..]
            && let StepState::LeftAlone(obstacle) = &step.state
        {
            return Err(Failure::no(format!(
                "cannot undo {} of {}: {}",
                step.change.describe_write(),
                quoted(&step.change.key),
                explain(step, obstacle)
            )));
        }
        let remarks = self.remarks(&mut client, &steps[0].change)?;

        let mut revisions = Vec::new();
        let written = if self.dry_run { Ok(()) } else { write_all(&mut client, &mut steps, &mut revisions) };

        // A closed output must not hide a failure.
        let report = describe(&steps, self.dry_run) + &remarks + &next_commands(scope, &revisions);
        let printed = print(report.as_bytes());
        if let Err(failure) = written {
            return Err(unfinished(&mut client, scope, &steps, &failure));
        }
        check_complete(&Counts::of(&steps, self.dry_run), dropped)?;
        printed
    }

    /// Reads the changes to undo: at least one. All values are read before the first write, because the
    /// undo's own writes may push them out of the history.
    fn read(&self, client: &mut Client, scope: Scope<'_>) -> Result<Changes, Failure> {
        let limit = if self.key.is_some() { Some(1) } else { None };
        let query = Query { scope, revision: self.rev, limit, with_values: true };
        let mut found = client.call().history(&query)?;
        if found.changes.is_empty() {
            return Err(nothing_found(&query));
        }

        if self.key.is_some() {
            // The change of this key was found, so the dropped ones are of other keys.
            found.dropped = 0;
        }
        Ok(found)
    }

    /// What may surprise a user who has named only a key.
    fn remarks(&self, client: &mut Client, change: &Change) -> Result<String, Failure> {
        let mut remarks = String::new();
        if self.rev.is_some() {
            return Ok(remarks);
        }

        let revision = change.revision;
        if has_kept_value(client, change)? {
            let command = next_command::history(&change.key);
            remarks +=
                &format!("note: revision {revision} did not change the value; for earlier ones: {command}\n");
        } else if let Some(earlier) = undone_by(client, change)? {
            remarks += &format!(
                "note: revision {revision} had itself taken back revision {earlier}. Undoing it again and \
                 again only switches between these two\n"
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

/// Whether the key's last change has written the same value again.
fn has_kept_value(client: &mut Client, change: &Change) -> Result<bool, Failure> {
    let Previous::Kept(old) = &change.previous else { return Ok(false) };
    Ok(change.latest && change.size == Some(old.size) && has_value(client, &change.key, old)?)
}

/// The revision of the change before this one, if the key is now as it was before both.
fn undone_by(client: &mut Client, change: &Change) -> Result<Option<u64>, Failure> {
    let query = Query { scope: Scope::Key(&change.key), revision: None, limit: Some(2), with_values: true };
    let changes = client.call().history(&query)?.changes;
    let [last, earlier] = &changes[..] else { return Ok(None) };

    let is_as_before = match &earlier.previous {
        Previous::Kept(old) => last.size == Some(old.size) && has_value(client, &change.key, old)?,
        // Deleting a new key is usually no undo.
        Previous::Absent | Previous::Unknown | Previous::NotKept { .. } => false,
    };
    let is_same_change = last.revision == change.revision;
    Ok(if is_same_change && is_as_before { Some(earlier.revision) } else { None })
}

/// The commands that may follow an undo which has written these revisions.
fn next_commands(scope: Scope<'_>, revisions: &[u64]) -> String {
    let command = match revisions {
        [] => return String::new(),
        [revision] => next_command::undo(*revision, scope),
        [first, .., last] if revisions.len() > REVISIONS_NAMED_MAX => {
            format!("keva undo --rev, for each of its {} writes from {first} to {last}", revisions.len())
        }
        _ => {
            let numbers: Vec<String> = revisions.iter().map(u64::to_string).collect();
            format!("for rev in {}; do keva undo --rev $rev; done", numbers.join(" "))
        }
    };

    let mut rows = vec![[String::from("to take this undo back:"), command]];
    if let Scope::Key(key) = scope {
        rows.push([String::from("to find an older value:"), next_command::history(key)]);
    }
    format!("\n{}", aligned(&rows))
}

fn check_complete(counts: &Counts, dropped: u64) -> Result<(), Failure> {
    let mut missing = Vec::new();
    if counts.left_alone > 0 {
        missing.push(format!("{} left alone", counted(counts.left_alone, "key")));
    }
    if dropped > 0 {
        missing.push(format!("{} no longer in the history", counted(dropped, "change")));
    }

    if missing.is_empty() {
        return Ok(());
    }
    let reason = format!("the undo is not complete: {}", missing.join(", "));
    let is_partly_done = counts.restored + counts.deleted > 0;
    Err(if is_partly_done { Failure::failed(reason) } else { Failure::no(reason) })
}

/// The error of an undo whose write has failed: how far it got, and how to go on.
fn unfinished(client: &mut Client, scope: Scope<'_>, steps: &[Step], failure: &Failure) -> Failure {
    let revision = steps[0].change.revision;
    let Counts { restored, deleted, pending, .. } = Counts::of(steps, false);
    let written = restored + deleted;
    let stopped = format!(
        "the undo stopped after {written} of {} were confirmed: {failure}",
        counted(written + pending, "key")
    );

    let unwritten: Vec<&Step> =
        steps.iter().filter(|step| step.is_pending() && step.old_value().is_some()).collect();
    let command = next_command::undo(revision, scope);
    let mut advice = format!("When the cluster accepts writes again, continue with: {command}");
    if !are_still_kept(client, scope, revision, &unwritten) {
        advice += "\n";
        advice += &save_rest(revision, &unwritten, pending - unwritten.len() as u64);
    }
    Failure::caused_by(failure.clone(), format!("{stopped}. {advice}"))
}

/// Saves the old values of these steps, and says how to use them. A backup cannot hold the pending `deletions`.
fn save_rest(revision: u64, steps: &[&Step], deletions: u64) -> String {
    let mut caveat = String::new();
    if deletions > 0 {
        caveat = format!(", and does not delete the {} that the write created", counted(deletions, "key"));
    }

    match undo_file::save(revision, steps) {
        Ok(path) => format!(
            "The history may no longer have the other old values, so they are saved in a file; delete it \
             afterwards. Use it only if the undo cannot continue, because a restore overwrites newer \
             values{caveat}. The last resort is: keva restore --merge {}",
            next_command::shell_word(&path.to_string_lossy())
        ),
        Err(error) => {
            format!("The history may no longer have the other old values, and they cannot be saved: {error}")
        }
    }
}

/// Whether the cluster confirms that its history has the old values of these steps.
fn are_still_kept(client: &mut Client, scope: Scope<'_>, revision: u64, steps: &[&Step]) -> bool {
    if steps.is_empty() {
        return true;
    }

    let query = Query { scope, revision: Some(revision), limit: None, with_values: false };
    let Ok(Changes { changes, .. }) = client.call().history(&query) else { return false };
    let with_value = changes.iter().filter(|change| matches!(change.previous, Previous::Kept(_)));
    let kept: BTreeSet<&str> = with_value.map(|change| change.key.as_str()).collect();
    steps.iter().all(|step| kept.contains(step.change.key.as_str()))
}
