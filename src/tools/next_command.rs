//! Suggests commands that the user can paste into a shell.

use crate::client::history::Scope;
use crate::common::util::shell::shell_word;

/// The command that undoes one write. It names the revision, so it does no harm when it runs twice, or late.
pub(super) fn undo(revision: u64, scope: Scope<'_>) -> String {
    with_scope(&format!("keva undo --rev {revision}"), scope)
}

pub(super) fn undo_to(revision: u64, scope: Scope<'_>) -> String {
    with_scope(&format!("keva undo --to-rev {revision}"), scope)
}

pub(super) fn undo_last_change(key: &str) -> String {
    with_scope("keva undo --last-change", Scope::Key(key))
}

fn with_scope(command: &str, scope: Scope<'_>) -> String {
    match scope {
        Scope::Key(key) => format!("{command} {}", key_argument(key)),
        Scope::Prefix(prefix) => {
            let separator = if prefix.starts_with('-') { '=' } else { ' ' };
            format!("{command} --prefix{separator}{}", shell_word(prefix))
        }
        Scope::All => command.to_owned(),
    }
}

pub(super) fn get_at(revision: u64, key: &str) -> String {
    format!("keva get --at {revision} {}", key_argument(key))
}

pub(super) fn history(key: &str) -> String {
    format!("keva history {}", key_argument(key))
}

/// A key as the last argument of a command.
fn key_argument(key: &str) -> String {
    let word = shell_word(key);
    if key.starts_with('-') { format!("-- {word}") } else { word }
}
