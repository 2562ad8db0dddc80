//! `keva edit`.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::io::{Write as _, pipe};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::client::Client;
use crate::client::error::if_condition_met;
use crate::client::keys::Put;
use crate::common::util::entropy::random_name;
use crate::common::util::files::create_private;
use crate::tools::failure::Failure;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::spelling::unfinished_key;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::exit::Exit;
use crate::tools::process::job::Job;
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::start_scoped;
use crate::tools::terminal::input::{memory_file, read_input, read_output, refuse_empty};

const EDITOR: &str = "vi";
/// The maximum number of bytes of the key in the name of the editor's file.
const NAME_BYTES_MAX: usize = 100;
/// The content types that a node reports for values that were stored without one.
const GUESSED_TYPES: [&str; 3] =
    ["text/plain; charset=utf-8", "application/json; charset=utf-8", "application/octet-stream"];

/// The arguments of `keva edit`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Without a command, keva opens $VISUAL, $EDITOR or vi. A missing key starts with an empty value. The key \
keeps its content type and its remaining time to live.

Nothing is written if the value is unchanged or the command fails. If another client changes the key in the \
meantime, the command runs again on the new value. Text from an editor is not written in that case: it is \
kept in a file.

  keva edit app/config
  keva edit app/config -- jq '.workers = 4'
  keva edit hosts -- sort -u")]
pub struct Edit {
    /// The key
    key: String,

    /// Allow empty output from the command; by default it is refused, because it usually means a failure
    #[arg(long)]
    allow_empty: bool,

    #[command(flatten)]
    force: Force,

    /// A command that reads the value from standard input and prints the new value
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Edit {
    /// Changes a value with compare-and-swap. After a conflict, a command runs again, but an editor does not.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        self.force.refuse(unfinished_key(&self.key))?;
        client.ask_for_records();
        if self.command.is_empty() {
            self.edit_with_editor(&mut client, signals)
        } else {
            self.edit_with_command(&mut client, signals)
        }
    }

    fn edit_with_command(&self, client: &mut Client, signals: &Signals) -> Result<(), Failure> {
        let deadline = BootTime::now() + client.timeout();
        loop {
            let is_done = self.attempt(client, |value| self.filter(value, signals))?;
            if is_done {
                return Ok(());
            }
            if deadline.has_passed() {
                let reason = "other clients keep changing the key, so nothing was written; try again with a \
                              longer --timeout";
                return Err(Failure::failed(reason));
            }
        }
    }

    fn edit_with_editor(&self, client: &mut Client, signals: &Signals) -> Result<(), Failure> {
        let temp = self.temp_path();
        let outcome = self.attempt(client, |value| open_editor(&temp, value, signals));
        if outcome == Ok(true) {
            let _ = fs::remove_file(&temp);
            return Ok(());
        }

        let mut failure = match outcome {
            Ok(_) => {
                Failure::no("another client changed the key meanwhile, so nothing was written; edit it again")
            }
            Err(failure) => failure,
        };

        // The user's text must not be lost.
        if temp.exists() {
            failure.reason += &format!("; your text is in {}", temp.display());
        }
        Err(failure)
    }

    /// A file for the editor. Its name ends like the key, so that editors can detect the file type.
    fn temp_path(&self) -> PathBuf {
        let name = self.key.replace(|character: char| character == '/' || character.is_control(), "-");
        let excess = name.len().saturating_sub(NAME_BYTES_MAX);
        let start = name.ceil_char_boundary(excess);
        let ending = &name[start..];
        env::temp_dir().join(format!("keva-{}-{ending}", random_name()))
    }

    /// Pipes a value through the command.
    fn filter(&self, value: &[u8], signals: &Signals) -> Result<Vec<u8>, Failure> {
        let input = memory_file(value)?;
        let cannot_read = |error| Failure::failed(format!("cannot read the command's output: {error}"));
        // Use a pipe: with a file, a command that opens /dev/stdout would overwrite its earlier output.
        let (reader, writer) = pipe().map_err(cannot_read)?;

        let has_ended = AtomicBool::new(false);
        let changed = thread::scope(|scope| {
            let reading = start_scoped(scope, || read_output(reader, &has_ended))?;
            let exit = Job::run(&self.command, signals, |process| process.stdin(input).stdout(writer));
            has_ended.store(true, Ordering::SeqCst);
            let output = reading.join().expect("reading does not panic");
            check_success(&exit?)?;
            output.map_err(cannot_read)
        })?;

        if !self.allow_empty && !value.is_empty() {
            refuse_empty(&changed, &self.key)?;
        }
        Ok(changed)
    }

    /// Reads, changes and writes the value once. Returns `false` if another client wrote the key in between.
    fn attempt(
        &self,
        client: &mut Client,
        change: impl FnOnce(&[u8]) -> Result<Vec<u8>, Failure>,
    ) -> Result<bool, Failure> {
        let read_at = BootTime::now();
        let before = client.call().get(&self.key)?;
        client.disconnect();

        let put = match &before {
            Some(item) => {
                let value = change(&item.value)?;
                if value == item.value {
                    return Ok(true);
                }
                let ttl = item.ttl.map(|ttl| (read_at + ttl).time_left().max(Duration::from_millis(1)));
                let content_type = item.content_type.as_deref().filter(|name| !GUESSED_TYPES.contains(name));
                Put { if_revision: Some(item.revision), ttl, content_type, ..Put::new(&self.key, value) }
            }
            None => {
                let value = change(&[])?;
                if value.is_empty() && !self.allow_empty {
                    let key = &self.key;
                    return Err(Failure::no(format!("there is no key \"{key}\"; nothing was written")));
                }
                Put { if_absent: true, ..Put::new(&self.key, value) }
            }
        };
        Ok(if_condition_met(client.call().store(put))?.is_some())
    }
}

/// Writes the value to the file `temp`, opens it in the editor and returns the result.
fn open_editor(temp: &Path, value: &[u8], signals: &Signals) -> Result<Vec<u8>, Failure> {
    let cannot_write = |error| Failure::cannot_write(temp, &error);
    let mut file = create_private(temp).map_err(cannot_write)?;
    file.write_all(value).map_err(cannot_write)?;
    drop(file);

    let ended = run_editor(temp, signals);
    let mut text = read_input(Some(temp));
    if let Ok(text) = &mut text {
        // Editors add a final newline, even if the value had none.
        if !value.is_empty() && !value.ends_with(b"\n") {
            remove_final_newline(text);
        }
        if text.as_slice() == value {
            // Nothing was changed, perhaps because the editor does not exist.
            let _ = fs::remove_file(temp);
        }
    }

    ended?;
    text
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

fn check_success(exit: &Exit) -> Result<(), Failure> {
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
        let edit = Edit { key, allow_empty: false, force: Force::default(), command: Vec::new() };

        let path = edit.temp_path();
        let ending = format!("-{}.json", "é".repeat(47));
        assert!(path.to_string_lossy().ends_with(&ending), "{path:?}");
    }
}
