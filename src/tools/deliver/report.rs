//! Tells the user what a push or a pull changes, and what keeps a long-running command from its work.

use crate::common::util::credentials::hide_credentials;
use crate::common::util::text::for_terminal;
use crate::tools::process::output_tail::OUTPUT_BYTES_MAX;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::{counted, quoted};

/// What happens to one key or file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    Create,
    Change,
    Delete,
}

impl Action {
    /// The line of output that reports this action on a key or a file.
    pub(super) fn line(self, name: &str, is_dry_run: bool) -> String {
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

/// The keys or files that a push or a pull changes, and the number of unchanged ones.
#[derive(Default, Debug)]
pub(super) struct ChangeSummary {
    pub(super) actions: Vec<(Action, String)>,
    pub(super) unchanged: usize,
}

impl ChangeSummary {
    /// A line for each action, and a summary without a line end, as in `3 keys: 1 created, 2 unchanged`.
    pub(super) fn text(&self, noun: &str, is_dry_run: bool) -> String {
        let mut text = String::new();
        for (action, name) in &self.actions {
            text += &action.line(name, is_dry_run);
        }
        text + &self.summary(noun, is_dry_run)
    }

    pub(super) fn summary(&self, noun: &str, is_dry_run: bool) -> String {
        let mut parts = Vec::new();
        for kind in [Action::Create, Action::Change, Action::Delete] {
            let count = self.actions.iter().filter(|(action, _)| *action == kind).count();
            if count > 0 {
                parts.push(format!("{count} {}", kind.text(is_dry_run)));
            }
        }
        if self.unchanged > 0 {
            parts.push(format!("{} unchanged", self.unchanged));
        }

        let total = self.actions.len() + self.unchanged;
        if total == 0 {
            return counted(0, noun);
        }
        format!("{}: {}", counted(total as u64, noun), parts.join(", "))
    }
}

/// Prints warnings, but skips one that only repeats the last.
#[derive(Default)]
pub(super) struct Warnings {
    last: Option<String>,
}

impl Warnings {
    pub(super) fn warn(&mut self, text: String) {
        if self.last.as_ref() != Some(&text) {
            warn(&text);
        }
        self.last = Some(text);
    }

    /// Forgets the last warning, so that it is printed again if its cause returns.
    pub(super) fn clear(&mut self) {
        self.last = None;
    }
}

/// Shortens and escapes text from another host or program, and hides credentials in it. The result is one line, which
/// can neither control the terminal nor pose as a message of keva.
pub(super) fn one_line(text: &str) -> String {
    let text = &text[..text.floor_char_boundary(OUTPUT_BYTES_MAX)];
    for_terminal(&hide_credentials(text)).replace('\r', "\\r").replace('\n', "\\n")
}

/// A message, and below it the end of a failed command's output. It has no final line end.
pub(super) fn with_output(message: &str, output: &str) -> String {
    let end = &output[output.ceil_char_boundary(output.len().saturating_sub(OUTPUT_BYTES_MAX))..];
    let mut text = message.to_owned();
    for line in end.trim_end().lines() {
        text += &format!("\n    {}", one_line(line));
    }
    text
}
