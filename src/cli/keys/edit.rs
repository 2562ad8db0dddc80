//! `keva edit`.

use std::env;
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{Write as _, pipe};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::cli::client::Client;
use crate::cli::client::request::{Request, in_millis, key_path, random_name};
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::input::{memory_file, read_input, read_output, refuse_empty};
use crate::cli::process::running_command::RunningCommand;
use crate::cli::process::signals::Signals;

const EDITOR: &str = "vi";
/// The content types that a node reports for values that were stored without one.
const GUESSED_TYPES: [&str; 3] =
    ["text/plain; charset=utf-8", "application/json; charset=utf-8", "application/octet-stream"];

/// The arguments of `keva edit`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Without a command, keva opens $VISUAL, $EDITOR or vi. A missing key starts with an empty value. The key keeps its content type \
and its remaining time to live.

Nothing is written if the value is unchanged or the command fails. If another client changes the key in the meantime, the \
command runs again on the new value. Text from an editor is not written in that case: it is kept in a file.

  keva edit app/config
  keva edit app/config -- jq '.workers = 4'
  keva edit hosts -- sort -u")]
pub struct Edit {
    /// The key
    key: String,

    /// Allow empty output from the command; by default it is refused, because it usually means a failure
    #[arg(long)]
    allow_empty: bool,

    /// A command that reads the value from standard input and prints the new value
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Edit {
    /// Changes a value with compare-and-swap. After a conflict, a command runs again, but an editor does not.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        if !self.command.is_empty() {
            let end = BootTime::now() + client.timeout;
            while !self.attempt(&mut client, |value| self.filter(value, signals))? {
                if end.has_passed() {
                    let reason = "other clients keep changing the key, so nothing was written; try again with a longer --timeout";
                    return Err(Failure::failed(reason));
                }
            }
            return Ok(());
        }
        // The file name ends like the key, so that editors can detect the file type.
        let name: String =
            self.key.chars().map(|c| if c == '/' || c.is_control() { '-' } else { c }).collect();
        let name = name.get(name.len().saturating_sub(100)..).unwrap_or_default();
        let temp = env::temp_dir().join(format!("keva-{}-{name}", random_name()));
        let result = self.attempt(&mut client, |value| open_editor(&temp, value, signals));
        let conflict = || Failure::failed("another client changed the key meanwhile, so nothing was written");
        let Err(mut failure) = result.and_then(|is_done| is_done.then_some(()).ok_or_else(conflict)) else {
            let _ = fs::remove_file(&temp);
            return Ok(());
        };
        // The user's text must not be lost.
        if temp.exists() {
            failure.reason += &format!("; your text is in {}", temp.display());
        }
        Err(failure)
    }

    /// Pipes a value through the command.
    fn filter(&self, value: &[u8], signals: &Signals) -> Result<Vec<u8>, Failure> {
        let input = memory_file(value)?;
        let cannot = |error| Failure::failed(format!("cannot read the command's output: {error}"));
        // Use a pipe: with a file, a command that opens /dev/stdout would overwrite its earlier output.
        let (output, ours) = pipe().map_err(cannot)?;
        let has_ended = AtomicBool::new(false);
        let (command, changed) = thread::scope(|scope| {
            let reading = scope.spawn(|| read_output(output, &has_ended));
            let command =
                RunningCommand::run(&self.command, signals, |command| command.stdin(input).stdout(ours));
            has_ended.store(true, Ordering::SeqCst);
            (command, reading.join().expect("reading does not panic"))
        });
        check(&command?)?;
        let changed = changed.map_err(cannot)?;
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
        let since = BootTime::now();
        let before = client.execute(&Request::get(&key_path(&self.key)))?;
        client.disconnect();
        let value = change(&before.body)?;
        let etag = before.head.header("etag");
        if etag.is_none() && value.is_empty() && !self.allow_empty {
            return Err(Failure::failed(format!("there is no key \"{}\"; nothing was written", self.key)));
        }
        if etag.is_some() && value == before.body {
            return Ok(true);
        }
        let mut request = Request::write("PUT", &key_path(&self.key), value)
            .flag_if("if_absent", etag.is_none())
            .maybe_header("If-Match", etag);
        if let Some(seconds) = before.head.number("keva-ttl") {
            let end = since + Duration::from_secs(seconds);
            request = request.parameter("ttl", in_millis(end.time_left().max(Duration::from_millis(1))));
        }
        let given = before.head.header("content-type").filter(|it| !GUESSED_TYPES.contains(it));
        client.fetch(&request.maybe_header("Content-Type", given))?.condition_held()
    }
}

/// Writes the value to the file `temp`, opens it in the editor and returns the result.
fn open_editor(temp: &Path, value: &[u8], signals: &Signals) -> Result<Vec<u8>, Failure> {
    let cannot = |error| Failure::cannot_write(temp, &error);
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(temp);
    file.and_then(|mut file| file.write_all(value)).map_err(cannot)?;
    let named = |name| env::var(name).ok().filter(|editor| !editor.is_empty());
    let editor = named("VISUAL").or_else(|| named("EDITOR")).unwrap_or_else(|| EDITOR.into());
    // Run it through a shell, as git does, because the variable may contain options.
    let words = ["sh", "-c", &format!("{editor} \"$1\""), "sh"].map(OsString::from);
    let words = [&words[..], &[temp.into()]].concat();
    let ended = RunningCommand::run(&words, signals, |command| command).and_then(|editor| check(&editor));
    let mut text = read_input(Some(temp));
    if let Ok(text) = &mut text
        && !value.is_empty()
        && !value.ends_with(b"\n")
    {
        // Editors add a final newline, but the value had none.
        let rest = text.strip_suffix(b"\r\n").or(text.strip_suffix(b"\n"));
        text.truncate(rest.unwrap_or(text).len());
    }
    if text.as_ref().is_ok_and(|text| text == value) {
        // Nothing was changed, perhaps because the editor does not exist.
        let _ = fs::remove_file(temp);
    }
    ended.and(text)
}

fn check(command: &RunningCommand) -> Result<(), Failure> {
    let failure = || Failure::failed("the command failed, so nothing was written");
    command.has_succeeded().then_some(()).ok_or_else(failure)
}
