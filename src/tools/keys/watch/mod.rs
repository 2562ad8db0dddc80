//! `keva watch`.

mod key_feed;

use std::ffi::OsString;
use std::ops::ControlFlow;
use std::time::Duration;

use clap::Args;

use crate::client::Client;
use crate::client::watch::{EventKind, KeySet, WatchChange, Watched};
use crate::common::config::pattern_hint;
use crate::tools::duration::duration_or_zero;
use crate::tools::failure::Failure;
use crate::tools::keys::mirror::{Mirror, SETTLE_DEFAULT, SETTLE_HELP};
use crate::tools::keys::watch::key_feed::KeyFeed;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::spelling::folder_as_key;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::job::Job;
use crate::tools::process::retries::Retries;
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::start_thread;
use crate::tools::terminal::input::memory_file;
use crate::tools::terminal::output::{exit_when_output_closes, print_json, warn};
use crate::tools::terminal::table::quoted;

/// The arguments of `keva watch`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Each change is one line of JSON. Changes arrive in order, without gaps or duplicates, even when nodes fail. \
\"more\":true means that more changes of the same revision follow. After \"reset\", forget what you knew: \
all current keys follow, up to \"sync\".

If the access file stops working, keva reads it again, and waits for a new one for --timeout.

keva exits when its output is closed, or with code 1 when no node could continue the watch for --timeout.

With a command, keva runs it for the current value and then for each new value, one at a time, so the latest \
value is never missed. A command that fails is repeated until it succeeds or the key changes. With --prefix, it \
runs for every change, and later changes wait while it is repeated. keva keeps running until you stop it, and \
warns when no node has answered for --timeout. The command gets the value on standard input, and these \
environment variables:
  KEVA_EVENT     put; with --prefix also delete, expire, and reset (all current keys follow)
  KEVA_KEY       the key
  KEVA_REVISION  the revision of the change

  keva watch app/config -- sh -c 'cat > /etc/app.conf && systemctl reload app'

With --all, keva prints all keys with the prefix as one line of JSON, or gives that line to the command: at \
the start, and once after each burst of changes, if a key or a value differs. It waits out every outage, and \
repeats a command that fails.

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

    /// Run a command that has failed again, at most N times for each change [default: until it succeeds]
    #[arg(long, value_name = "N", requires = "command")]
    command_retries: Option<u32>,

    #[command(flatten)]
    force: Force,

    /// A command to run for each change, instead of printing the change
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Watch {
    /// Prints each change, or runs the command for it.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        self.force.refuse(self.suspicion())?;

        let has_command = !self.command.is_empty();
        if !has_command {
            // If the thread cannot start, a closed output ends the process only at the next change.
            let _ = start_thread(exit_when_output_closes);
        }
        if self.all {
            return self.follow_sets(client, signals);
        }

        let prefix = self.prefix.as_deref().unwrap_or_default();
        let watched = self.key.as_deref().map_or(Watched::Prefix(prefix), Watched::Key);
        if !has_command {
            return client
                .call()
                .watch(watched, self.since, |event| print_json(event.line).map(ControlFlow::Continue));
        }

        // The command runs for the current value first.
        let since = self.since.unwrap_or(0);
        if let Some(key) = &self.key {
            return self.follow_key(&KeyFeed::start(client, key.clone(), since, signals)?, signals);
        }
        self.follow_prefix(client, prefix, since, signals)
    }

    /// Describes a key or a prefix with which the watch would miss all changes. Only the spelling counts, so that a
    /// watch which has started once starts at each boot.
    fn suspicion(&self) -> Option<String> {
        match &self.key {
            Some(key) => folder_as_key(key),
            None => pattern_hint(self.prefix.as_deref()?),
        }
    }

    /// Runs the command for each value of one key. Deletions are skipped, so that the command does not write an empty
    /// file.
    fn follow_key(&self, feed: &KeyFeed, signals: &Signals) -> Result<(), Failure> {
        let mut next = None;
        loop {
            next = match next {
                Some(change @ WatchChange { kind: EventKind::Put, .. }) => self.run_with_retries(
                    change.revision,
                    || self.run_for_change(&change, signals),
                    |deadline| feed.next_before(deadline, signals),
                )?,
                _ => feed.next_before(BootTime::NEVER, signals)?,
            };
        }
    }

    /// Runs the command for each change below the prefix. Later changes wait during a retry, so that they stay in order.
    fn follow_prefix(
        &self,
        mut client: Client,
        prefix: &str,
        since: u64,
        signals: &Signals,
    ) -> Result<(), Failure> {
        let mut reader = client.another();
        client.call().endless().watch(Watched::Prefix(prefix), Some(since), |event| {
            let change = event.decode()?;
            if change.key.is_none() {
                // No later change could end the retries of a reset, and most commands are written only for keys.
                if let Some(failure) = self.run_for_change(&change, signals)? {
                    warn(&format!("{failure}; continuing"));
                }
                return Ok(ControlFlow::Continue(()));
            }
            let pause = |deadline: BootTime| {
                while !deadline.has_passed() {
                    Job::new(signals).wait(deadline);
                }
                if is_superseded(&mut reader, &change) { Ok(Some(())) } else { Ok(None) }
            };
            self.run_with_retries(change.revision, || self.run_for_change(&change, signals), pause)?;
            Ok(ControlFlow::Continue(()))
        })
    }

    /// Runs `keva watch --all`: after each burst of changes, prints all keys with the prefix, or runs the command for
    /// them.
    fn follow_sets(&self, client: Client, signals: &Signals) -> Result<(), Failure> {
        let prefix = self.prefix.clone().expect("--all requires --prefix");
        let mut mirror = Mirror::start(client, vec![prefix.clone()], self.settle, signals)?;
        let mut set = mirror.next(signals)?;
        if set.values.is_empty() {
            warn(&format!("no key begins with {} yet; check the prefix with keva keys", quoted(&prefix)));
        }

        loop {
            let mut newer = None;
            if self.command.is_empty() {
                print_json(&set.to_json())?;
            } else {
                newer = self.run_with_retries(
                    set.revision,
                    || self.run_for_set(&set, signals),
                    |deadline| mirror.next_before(deadline, signals),
                )?;
            }
            set = match newer {
                Some(newer) => newer,
                None => mirror.next(signals)?,
            };
        }
    }

    /// Calls `run` until the command succeeds, or its retries are used up. Returns early with the change that
    /// `await_change` finds during a pause.
    fn run_with_retries<T>(
        &self,
        revision: u64,
        run: impl Fn() -> Result<Option<String>, Failure>,
        mut await_change: impl FnMut(BootTime) -> Result<Option<T>, Failure>,
    ) -> Result<Option<T>, Failure> {
        let mut retries = Retries::new(self.command_retries);
        while let Some(failure) = run()? {
            let Some(retry_at) = retries.on_failure(&failure) else { return Ok(None) };
            if let Some(change) = await_change(retry_at)? {
                return Ok(Some(change));
            }
        }
        retries.on_success(revision);
        Ok(None)
    }

    /// Runs the command for a change. Returns a message if the command has failed.
    fn run_for_change(&self, change: &WatchChange, signals: &Signals) -> Result<Option<String>, Failure> {
        if change.kind == EventKind::Sync {
            return Ok(None);
        }
        let key = change.key.as_deref().unwrap_or_default();
        if key.contains('\0') {
            warn(&format!("left out {key:?}: a key with a NUL byte cannot be passed to a command"));
            return Ok(None);
        }

        let input = memory_file(change.value.as_deref().unwrap_or_default())?;
        let revision = change.revision.to_string();
        let environment =
            [("KEVA_EVENT", change.kind.name()), ("KEVA_KEY", key), ("KEVA_REVISION", &revision)];

        let exit = Job::run(&self.command, signals, |process| process.envs(environment).stdin(input))?;
        let Err(failure) = exit.result() else { return Ok(None) };
        let code = failure.code();
        let subject = match &change.key {
            Some(key) => format!("\"{key}\""),
            None => format!("the event {}", change.kind.name()),
        };
        Ok(Some(format!("the command failed for {subject} at revision {revision} ({code})")))
    }

    /// Runs the command for the keys of one revision. Returns a message if the command has failed.
    fn run_for_set(&self, set: &KeySet, signals: &Signals) -> Result<Option<String>, Failure> {
        let input = memory_file(&set.to_json())?;
        let revision = set.revision.to_string();
        let exit =
            Job::run(&self.command, signals, |process| process.env("KEVA_REVISION", &revision).stdin(input))?;
        let Err(failure) = exit.result() else { return Ok(None) };
        let code = failure.code();
        Ok(Some(format!("the command failed at revision {revision} ({code})")))
    }
}

/// Whether the key of `change` is known to have changed again. The watch then delivers that newer change, so a corrected
/// value ends the retries of a bad one.
fn is_superseded(client: &mut Client, change: &WatchChange) -> bool {
    let Some(key) = &change.key else { return false };
    match client.call().single_round().get(key) {
        Ok(Some(item)) => item.revision != change.revision,
        Ok(None) => change.kind == EventKind::Put,
        Err(_) => false,
    }
}
