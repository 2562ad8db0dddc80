//! `keva watch`.

use std::ffi::OsString;
use std::ops::ControlFlow;
use std::time::Duration;

use clap::Args;

use crate::cli::duration::duration_or_zero;
use crate::cli::failure::Failure;
use crate::cli::keys::mirror::{Mirror, SETTLE_DEFAULT, SETTLE_HELP};
use crate::cli::mistakes::folders::warn_of_awaited_folder;
use crate::cli::mistakes::names::warn_of_pattern;
use crate::cli::process::job::Job;
use crate::cli::process::signals::Signals;
use crate::cli::process::worker::start_thread;
use crate::cli::terminal::input::memory_file;
use crate::cli::terminal::output::{exit_when_output_closes, print_json, warn};
use crate::cli::terminal::table::quoted;
use crate::client::Client;
use crate::client::watch::{EventKind, WatchChange, Watched};

/// The arguments of `keva watch`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Each change is one line of JSON. Changes arrive in order, without gaps or duplicates, even when nodes fail. \
\"more\":true means that more changes of the same revision follow. After \"reset\", forget what you knew: \
all current keys follow, up to \"sync\".

If the access file stops working, keva reads it again, and waits for a new one for --timeout.

keva exits when its output is closed, or with code 1 when no node could continue the watch for --timeout.

With a command, keva runs it for the current value and then for each new value, one at a time, so the latest \
value is never missed. With --prefix, it runs for every change. keva keeps running until you stop it, and \
warns when no node has answered for --timeout. The command gets the value on standard input, and these \
environment variables:
  KEVA_EVENT     put; with --prefix also delete, expire, and reset (all current keys follow)
  KEVA_KEY       the key
  KEVA_REVISION  the revision of the change

  keva watch app/config -- sh -c 'cat > /etc/app.conf && systemctl reload app'

With --all, keva prints all keys with the prefix as one line of JSON, or gives that line to the command: at \
the start, and once after each burst of changes, if a key or a value differs. It waits out every outage.

  keva watch --prefix web/ --all -- jq -r '.keys[].value'")]
pub struct Watch {
    /// The key
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<String>,

    /// Watch all keys that begin with this prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// Start after this revision; 0 starts with all current keys [default: the next change; with a command,
    /// 0]
    #[arg(long, value_name = "REVISION")]
    since: Option<u64>,

    /// With --prefix: give all keys and values after a change, instead of the change
    #[arg(long, requires = "prefix", conflicts_with_all = ["key", "since"])]
    all: bool,

    #[arg(long, value_name = "TIME", value_parser = duration_or_zero, requires = "all")]
    #[arg(default_value = SETTLE_DEFAULT, help = SETTLE_HELP)]
    settle: Duration,

    /// A command to run for each change, instead of printing the change
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Watch {
    /// Prints each change, or runs the command for it.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        let has_command = !self.command.is_empty();
        if !has_command {
            // If the thread cannot start, a closed output ends the process only at the next change.
            let _ = start_thread(exit_when_output_closes);
        }
        if self.all {
            return self.follow_sets(client, signals);
        }

        let prefix = self.prefix.as_deref().unwrap_or_default();
        warn_of_pattern(prefix);
        if let Some(key) = &self.key {
            warn_of_awaited_folder(&client, "watch", key);
        }
        let watched = self.key.as_deref().map_or(Watched::Prefix(prefix), Watched::Key);
        if !has_command {
            return client
                .call()
                .watch(watched, self.since, |event| print_json(event.line).map(ControlFlow::Continue));
        }

        // The command runs for the current value first.
        let since = self.since.unwrap_or(0);
        let mut last_handled = 0;
        client.call().endless().watch(watched, Some(since), |event| {
            self.handle(event.decode()?, &mut last_handled, signals)?;
            Ok(ControlFlow::Continue(()))
        })
    }

    /// Runs `keva watch --all`: after each burst of changes, prints all keys with the prefix, or runs the command for
    /// them.
    fn follow_sets(&self, client: Client, signals: &Signals) -> Result<(), Failure> {
        let prefix = self.prefix.clone().expect("--all requires --prefix");
        let mut mirror = Mirror::start(client, prefix.clone(), self.settle, signals)?;
        let mut set = mirror.next(signals)?;
        if set.values.is_empty() {
            warn(&format!("no key begins with {} yet; check the prefix with keva keys", quoted(&prefix)));
        }

        loop {
            if self.command.is_empty() {
                print_json(&set.to_json())?;
            } else {
                run_for_set(&self.command, set.revision, &set.to_json(), signals)?;
            }
            set = mirror.next(signals)?;
        }
    }

    /// Runs the command for a change. For a single key, deletions are skipped, so that the command does not write an
    /// empty file. So is the value of the revision `last_handled`, which a node sends again if it cannot replay the
    /// changes.
    fn handle(&self, change: WatchChange, last_handled: &mut u64, signals: &Signals) -> Result<(), Failure> {
        if change.kind == EventKind::Sync {
            return Ok(());
        }
        let is_new_value = change.kind == EventKind::Put && change.revision != *last_handled;
        if self.key.is_some() && !is_new_value {
            return Ok(());
        }
        *last_handled = change.revision;

        let key = change.key.as_deref().unwrap_or_default();
        if key.contains('\0') {
            warn(&format!("left out {key:?}: a key with a NUL byte cannot be passed to a command"));
            return Ok(());
        }

        let input = memory_file(&change.value.unwrap_or_default())?;
        let revision = change.revision.to_string();
        let environment =
            [("KEVA_EVENT", change.kind.name()), ("KEVA_KEY", key), ("KEVA_REVISION", &revision)];

        let exit = Job::run(&self.command, signals, |process| process.envs(environment).stdin(input))?;
        if let Err(Failure { code, .. }) = exit.result() {
            warn(&format!("the command failed for \"{key}\" at revision {revision} ({code}); continuing"));
        }
        Ok(())
    }
}

/// Runs a command for the keys of one revision. Its failure is only a warning.
fn run_for_set(command: &[OsString], revision: u64, input: &[u8], signals: &Signals) -> Result<(), Failure> {
    let input = memory_file(input)?;
    let exit = Job::run(command, signals, |process| {
        process.env("KEVA_REVISION", revision.to_string()).stdin(input)
    })?;
    if let Err(Failure { code, .. }) = exit.result() {
        warn(&format!("the command failed at revision {revision} ({code}); continuing"));
    }
    Ok(())
}
