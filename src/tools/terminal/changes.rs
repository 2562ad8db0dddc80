//! Lists and counts the keys or files that a command changes.

use crate::tools::terminal::table::{counted, quoted};

/// What happens to one key or file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    Create,
    Change,
    Delete,
}

impl Action {
    /// The line of output that reports this action on a key or a file.
    pub(crate) fn line(self, name: &str, is_dry_run: bool) -> String {
        format!("{}  {}\n", self.text(is_dry_run), quoted(name))
    }

    fn text(self, is_dry_run: bool) -> &'static str {
        match (self, is_dry_run) {
            (Action::Create, false) => "created",
            (Action::Change, false) => "changed",
            (Action::Delete, false) => "deleted",
            (Action::Create, true) => "to create",
            (Action::Change, true) => "to change",
            (Action::Delete, true) => "to delete",
        }
    }
}

/// The files that a pull changes, and the number of unchanged ones.
#[derive(Default, Debug)]
pub(crate) struct ChangeSummary {
    pub(crate) actions: Vec<(Action, String)>,
    pub(crate) unchanged: usize,
}

impl ChangeSummary {
    /// A line for each action, and a summary without a line end.
    pub(crate) fn text(&self, noun: &str, is_dry_run: bool) -> String {
        let mut text = String::new();
        let mut counts = ChangeCounts { unchanged: self.unchanged, ..ChangeCounts::default() };
        for (action, name) in &self.actions {
            counts.add(*action);
            text += &action.line(name, is_dry_run);
        }
        text + &counts.summary(noun, is_dry_run)
    }
}

/// How many keys or files had each outcome.
#[derive(Default, Debug)]
pub(crate) struct ChangeCounts {
    pub(crate) created: usize,
    pub(crate) changed: usize,
    pub(crate) deleted: usize,
    pub(crate) unchanged: usize,
    pub(crate) skipped: usize,
}

impl ChangeCounts {
    pub(crate) fn add(&mut self, action: Action) {
        match action {
            Action::Create => self.created += 1,
            Action::Change => self.changed += 1,
            Action::Delete => self.deleted += 1,
        }
    }

    /// A summary without a line end, as in `3 keys: 1 created, 2 unchanged`.
    pub(crate) fn summary(&self, noun: &str, is_dry_run: bool) -> String {
        let outcomes = [
            (self.created, Action::Create.text(is_dry_run)),
            (self.changed, Action::Change.text(is_dry_run)),
            (self.deleted, Action::Delete.text(is_dry_run)),
            (self.unchanged, "unchanged"),
            (self.skipped, "skipped"),
        ];
        let mut parts = Vec::new();
        let mut total = 0;
        for (count, text) in outcomes {
            if count > 0 {
                parts.push(format!("{count} {text}"));
                total += count;
            }
        }

        if total == 0 {
            return counted(0, noun);
        }
        format!("{}: {}", counted(total as u64, noun), parts.join(", "))
    }
}
