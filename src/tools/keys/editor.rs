//! Runs the user's editor on a private file, and keeps that file until its text is saved.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use crate::common::util::entropy::random_name;
use crate::common::util::files::create_private;
use crate::tools::failure::Failure;
use crate::tools::process::exit::Exit;
use crate::tools::process::job::Job;
use crate::tools::process::signals::Signals;

const EDITOR: &str = "vi";
/// The maximum number of bytes of the key in the name of the editor's file.
const NAME_BYTES_MAX: usize = 100;

/// The file in which the user edits a text.
pub(crate) struct Draft {
    path: PathBuf,
}

impl Draft {
    /// Chooses the file. Its name ends like the key, so that editors can detect the file type.
    pub(crate) fn new(key: &str) -> Draft {
        let name = key.replace(|character: char| character == '/' || character.is_control(), "-");
        let excess = name.len().saturating_sub(NAME_BYTES_MAX);
        let start = name.ceil_char_boundary(excess);
        let ending = &name[start..];
        Draft { path: env::temp_dir().join(format!("keva-{}-{ending}", random_name())) }
    }

    /// Writes the value to the file, opens it in the editor and returns the result.
    pub(crate) fn edit(&self, value: &[u8], signals: &Signals) -> Result<Vec<u8>, Failure> {
        let cannot_write = |error| Failure::cannot_write(&self.path, &error);
        let mut file = create_private(&self.path).map_err(cannot_write)?;
        file.write_all(value).map_err(cannot_write)?;
        drop(file);

        let ended = run_editor(&self.path, signals);
        let mut text = fs::read(&self.path)
            .map_err(|error| Failure::usage(format!("cannot read {}: {error}", self.path.display())));
        if let Ok(text) = &mut text {
            // Editors add a final newline, even if the value had none.
            if !value.is_empty() && !value.ends_with(b"\n") {
                remove_final_newline(text);
            }
            if text.as_slice() == value {
                // Nothing was changed, perhaps because the editor does not exist.
                self.discard();
            }
        }

        ended?;
        text
    }

    /// Deletes the file, because its text is saved or unchanged.
    pub(crate) fn discard(&self) {
        let _ = fs::remove_file(&self.path);
    }

    /// Deletes the file after a success. A failure names it, followed by `advice`, because the user's text must not be
    /// lost.
    pub(crate) fn conclude(&self, result: Result<(), Failure>, advice: &str) -> Result<(), Failure> {
        let Err(mut failure) = result else {
            self.discard();
            return Ok(());
        };
        if self.path.exists() {
            failure.append(&format!("; your text is in {}{advice}", self.path.display()));
        }
        Err(failure)
    }
}

/// Runs the editor through a shell, as git does, because its variable may contain options.
fn run_editor(file: &Path, signals: &Signals) -> Result<(), Failure> {
    let script = format!("{} \"$1\"", editor());
    let words: [OsString; 5] = ["sh".into(), "-c".into(), script.into(), "sh".into(), file.into()];
    let exit = Job::run(&words, signals, |process| process)?;
    check_success(&exit)
}

/// The user's editor.
fn editor() -> String {
    for variable in ["VISUAL", "EDITOR"] {
        if let Ok(editor) = env::var(variable)
            && !editor.is_empty()
        {
            return editor;
        }
    }
    EDITOR.to_owned()
}

fn remove_final_newline(text: &mut Vec<u8>) {
    if text.ends_with(b"\r\n") {
        text.truncate(text.len() - 2);
    } else if text.ends_with(b"\n") {
        text.pop();
    }
}

/// Fails unless the editor or the command has succeeded.
pub(super) fn check_success(exit: &Exit) -> Result<(), Failure> {
    if !exit.has_succeeded() {
        return Err(Failure::failed("the command failed, so nothing was written"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a long key is shortened to name the editor's file, its ending, such as `.json`, must stay. An editor
    /// detects the file type by it.
    #[test]
    fn a_long_key_keeps_its_ending_when_the_cut_is_inside_a_character() {
        // Each "é" takes two bytes, so the last 100 bytes begin in the middle of one.
        let key = format!("{}.json", "é".repeat(60));
        let path = Draft::new(&key).path;
        let ending = format!("-{}.json", "é".repeat(47));
        assert!(path.to_string_lossy().ends_with(&ending), "{path:?}");
    }
}
