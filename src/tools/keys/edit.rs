//! `keva edit`.

use std::ffi::OsString;
use std::io::pipe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::client::Client;
use crate::client::error::if_condition_met;
use crate::client::keys::Put;
use crate::tools::failure::Failure;
use crate::tools::keys::editor::{Draft, check_success};
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::spelling::unfinished_key;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::job::Job;
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::start_scoped;
use crate::tools::terminal::input::{memory_file, read_output, refuse_empty};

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

A folder is edited as one YAML text, with a line for each key, and only in an editor. Its changes are written together, \
and only if no other client has changed the folder. Binary and expiring keys are not shown, and stay as they are.

  keva edit app/
  keva edit app/config
  keva edit app/config -- jq '.workers = 4'
  keva edit hosts -- sort -u")]
pub struct Edit {
    /// The key, or a folder with a slash at its end
    key: String,

    /// Allow empty output from the command, or a folder's text without keys; by default both are refused, because they
    /// usually mean a failure
    #[arg(long)]
    pub(crate) allow_empty: bool,

    #[command(flatten)]
    force: Force,

    /// A command that reads the value from standard input and prints the new value
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Edit {
    /// The folder to edit, if the arguments name one. With `--force`, such a name is that of a single key.
    pub(crate) fn folder(&self) -> Option<&str> {
        let is_folder =
            unfinished_key(&self.key).is_some() && self.command.is_empty() && !self.force.is_given();
        if is_folder { Some(&self.key) } else { None }
    }

    /// Changes a value with compare-and-swap. After a conflict, a command runs again, but an editor does not.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        let for_folder = |suspicion| suspicion + " Only an editor can change a whole folder";
        self.force.refuse(unfinished_key(&self.key).map(for_folder))?;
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
        let draft = Draft::new(&self.key);
        let result = match self.attempt(client, |value| draft.edit(value, signals)) {
            Ok(true) => Ok(()),
            Ok(false) => Err(Failure::no(
                "another client changed the key meanwhile, so nothing was written; edit it again",
            )),
            Err(failure) => Err(failure),
        };
        draft.conclude(result, "")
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
