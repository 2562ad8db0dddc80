//! Says what an undo has done to each key, and why it has left some alone.

use crate::client::history::Previous;
use crate::common::util::columns::aligned;
use crate::common::util::shell::shell_word;
use crate::tools::bulk::in_use::Skip;
use crate::tools::duration::rough_text;
use crate::tools::history::undo_plan::{Obstacle, StepState, UndoStep, old_value};
use crate::tools::next_command;
use crate::tools::terminal::table::{counted, quoted};

/// The maximum number of undone keys that the report lists. A dry run lists all.
const UNDONE_NAMES_MAX: usize = 10;
/// The maximum number of skipped keys that the report lists. A dry run lists all.
const LEFT_ALONE_NAMES_MAX: usize = 100;

/// Why a key is left to its holder.
pub(super) const WAS_HELD: &str = "it was a lock or a report, which only its holder writes";

/// The number of keys with each outcome.
#[derive(Default, Debug)]
pub(super) struct Counts {
    pub(super) restored: u64,
    pub(super) deleted: u64,
    pub(super) already_undone: u64,
    pub(super) held: u64,
    pub(super) left_alone: u64,
    pub(super) pending: u64,
}

impl Counts {
    /// Counts the steps by their outcome. In a dry run, pending steps count as written.
    pub(super) fn of(steps: &[UndoStep<'_>], is_dry_run: bool) -> Counts {
        let mut counts = Counts::default();
        for step in steps {
            match step.state {
                StepState::Pending if !is_dry_run => counts.pending += 1,
                StepState::Pending | StepState::Written => match old_value(step.change) {
                    Some(_) => counts.restored += 1,
                    None => counts.deleted += 1,
                },
                StepState::AlreadyUndone => counts.already_undone += 1,
                StepState::WasHeld => counts.held += 1,
                StepState::LeftAlone(_) => counts.left_alone += 1,
            }
        }
        counts
    }

    /// Formats the counts, as in `5000 keys: 4997 restored, 3 left alone`.
    fn summary(&self, total: usize, is_dry_run: bool) -> String {
        let outcomes = [
            (self.restored, if is_dry_run { "to restore" } else { "restored" }),
            (self.deleted, if is_dry_run { "to delete" } else { "deleted" }),
            (self.already_undone, "already undone"),
            (self.held, "left to a holder"),
            (self.left_alone, "left alone"),
            (self.pending, "not done yet"),
        ];
        let occurring = outcomes.iter().filter(|(count, _)| *count > 0);
        let parts: Vec<String> = occurring.map(|(count, outcome)| format!("{count} {outcome}")).collect();
        format!("{}: {}\n", counted(total as u64, "key"), parts.join(", "))
    }
}

/// Formats the report of an undo: which write it takes back, and what became of each key. Keys that were left alone
/// come last, where the user sees them.
pub(super) fn describe(subject: &str, steps: &[UndoStep<'_>], is_dry_run: bool) -> String {
    let mut undone = Vec::new();
    let mut left_alone = Vec::new();
    for step in steps {
        match step.state {
            StepState::Pending if !is_dry_run => {}
            StepState::WasHeld | StepState::LeftAlone(_) => left_alone.push(step),
            _ => undone.push(step),
        }
    }

    // If only some keys are named, those that have changed matter most.
    if !is_dry_run && undone.len() > UNDONE_NAMES_MAX {
        undone.sort_by_key(|step| matches!(step.state, StepState::AlreadyUndone));
    }

    let mut rows = Vec::new();
    for (group, names_max) in [(undone, UNDONE_NAMES_MAX), (left_alone, LEFT_ALONE_NAMES_MAX)] {
        let named = if is_dry_run { group.len() } else { group.len().min(names_max) };
        rows.extend(group[..named].iter().map(|step| cells(step)));
        if named < group.len() {
            rows.push([String::from("..."), format!("and {} more", group.len() - named), String::new()]);
        }
    }

    let title = if is_dry_run { "dry run, nothing is changed: undo of" } else { "undo of" };
    let mut text = format!("{title} {subject}\n{}", aligned(&rows));
    for step in steps.iter().filter(|step| !step.diff.is_empty()) {
        text += &format!("\n{}\n{}", quoted(&step.change.key), step.diff);
    }
    if steps.is_empty() {
        text += "no change was found\n";
    } else if steps.len() > 1 {
        text += &Counts::of(steps, is_dry_run).summary(steps.len(), is_dry_run);
    }
    text
}

/// A step's row in the report: the action, the key and the details.
fn cells(step: &UndoStep<'_>) -> [String; 3] {
    let (action, detail) = match (&step.state, old_value(step.change)) {
        (StepState::LeftAlone(obstacle), _) => ("left alone", explain(step, obstacle)),
        (StepState::WasHeld, _) => ("left to a holder", String::from(WAS_HELD)),
        (StepState::AlreadyUndone, _) => ("already undone", String::from("it is as it was before")),
        (_, Some((old, _))) => {
            let action = if step.is_pending() { "would restore" } else { "restored" };
            let ttl = old.ttl.map_or(String::new(), |ttl| format!(", for {}", rough_text(ttl)));
            (action, format!("the value of revision {}, {}{ttl}", old.revision, counted(old.size, "byte")))
        }
        (_, None) => {
            let action = if step.is_pending() { "would delete" } else { "deleted" };
            (action, String::from("it did not exist before"))
        }
    };
    [action.to_owned(), quoted(&step.change.key), detail]
}

/// Why a key is left alone, and what the user can do.
pub(super) fn explain(step: &UndoStep<'_>, obstacle: &Obstacle) -> String {
    let reason = match obstacle {
        Obstacle::ChangedSince(Some(write)) => format!("it was written again at {write}"),
        Obstacle::ChangedSince(None) => String::from("it has expired or was deleted since"),
        Obstacle::InUse(Skip::Exists | Skip::NewerPing | Skip::NewerRecord) => {
            String::from("another client changed it during the undo")
        }
        Obstacle::InUse(Skip::Held(usage)) => usage.to_string(),
        Obstacle::HasTtl => String::from("it has a time to live now, as locks do"),
        Obstacle::InUse(Skip::Lock { reason }) => return (*reason).to_owned(),
        Obstacle::InUse(Skip::LiveDirectory { directory, reason }) => {
            return format!("it is one of the keys in {}: {reason}", quoted(directory));
        }
        Obstacle::InUse(Skip::Guarded { lock }) => {
            let lock = shell_word(lock);
            return format!("its lock is held; try again when that run has ended (keva get {lock} shows it)");
        }
        Obstacle::PastUnknown => {
            let command = next_command::history(&step.change.key);
            format!(
                "the history has no record of what it was before: the key has a time to live, the change is too old, \
                 or the history had no room for it; to see its remaining changes: {command}"
            )
        }
        Obstacle::ValueGone => return explain_gone(&step.change.previous),
    };

    match &step.change.previous {
        Previous::Kept(old) => {
            format!("{reason}; for the old value: {}", next_command::get_at(old.revision, &step.change.key))
        }
        _ => reason,
    }
}

fn explain_gone(previous: &Previous) -> String {
    let Previous::NotKept { revision } = previous else { unreachable!("only such a value is gone") };
    format!(
        "its value of revision {revision} is not kept: it was forgotten (--forget), was too large for the history, \
         had a time to live, or was gone before this token was added"
    )
}
