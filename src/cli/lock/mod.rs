//! `keva lock`. The modules `hold` and `once` are the other commands that tie a key to a running command.

mod check;
pub(crate) mod hold;
mod holders;
mod mixed_slots;
pub(crate) mod once;
pub(crate) mod renewer;
pub(crate) mod usage;

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, value_parser};

use crate::cli::duration::{duration_or_zero, lock_ttl};
use crate::cli::failure::{EXIT_BUSY, Failure};
use crate::cli::lock::holders::Holders;
use crate::cli::lock::renewer::Renewer;
use crate::cli::process::running_command::RunningCommand;
use crate::cli::process::signals::Signals;
use crate::cli::slips::names::warn_of_unfinished_key;
use crate::client::Client;
use crate::client::lock::{LockKey, RELEASE_TIMEOUT, WaitPhase};
use crate::limits::SLOTS_MAX;

const HELP: &str = "\
The lock is a key. keva waits in line until it can create the key, renews it while the command runs, and \
deletes it at the end. Its value is unique for each run. The command gets these environment variables:
  KEVA_LOCK_KEY       the key; with --slots, that is KEY, a slash and the value
  KEVA_LOCK_VALUE     the value; a transaction that requires it succeeds only while the lock is held
  KEVA_LOCK_REVISION  a fencing number: each later holder gets a higher one

Clients get the lock in the order in which they have asked. A cluster from an older release has no lines and \
no slots until you run keva upgrade: there, the fastest client gets the lock.

If the lock cannot be renewed, keva stops the command and its child processes (SIGTERM, then SIGKILL) before \
the lock expires. If the host was suspended for too long, keva stops them when it wakes up.

A signal that asks keva to stop is passed to the command and its child processes. The children get 5 more \
seconds after the command exits. Other signals that would end keva, such as SIGHUP, go only to the command. \
If the command exits by itself, its children continue without the lock.

If keva is killed with SIGKILL, Linux kills the command: with its process group, unless it runs in a terminal.

keva cannot stop processes of other users, such as those under sudo. It waits until they exit.

In a terminal, Ctrl-C and Ctrl-Z reach the command directly. A job that is suspended for longer than --ttl \
loses the lock, and is stopped when it resumes. If only keva is suspended, as with kill -STOP or kill -TSTP, \
the command runs on without the lock.

Exit codes (as for env and timeout): the command's own code, or 128 + the signal that ended it, or
  124  another client holds the lock, and --wait has run out
  125  keva failed: invalid usage, no node answers, or the lock was lost and the command stopped
  126  the command cannot be started (127: it was not found); nothing was done";

/// The arguments of `keva lock`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = HELP)]
pub struct Lock {
    /// The key to use as the lock
    key: String,

    /// Time to live of the lock: it expires after this time unless it is renewed; at least 1s
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = lock_ttl)]
    ttl: Duration,

    /// How long to wait for the lock (0s: do not wait); up to --timeout longer if no majority answers
    /// [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    wait: Option<Duration>,

    /// Let up to N commands run at a time; all of them must give the same N
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(SLOTS_MAX)))]
    slots: Option<u32>,

    /// The command to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Lock {
    /// Runs a command while holding a lock.
    pub(crate) fn run(&self, client: Client, signals: &Signals) -> Result<(), Failure> {
        let timeout = client.timeout();
        let (renewer, mut command) = match self.start(client, signals) {
            Ok(started) => started,
            Err(failure) => {
                // If a signal prevented the start, exit with that signal.
                signals.end_at_once(true);
                return Err(failure);
            }
        };

        let kill_switch = command.kill_switch();
        let has_exited = command.wait(signals, || renewer.time_left());
        if !has_exited {
            // The lock cannot be kept.
            let is_ended = command.end(signals, renewer.kill_at());
            return Err(renewer.loss(is_ended));
        }
        // Processes that the command has left in the background continue.
        drop(kill_switch);

        let timeout = if command.was_asked_to_stop() { RELEASE_TIMEOUT } else { timeout };
        renewer.release(timeout, signals)?;
        command.exit_result()
    }

    /// Takes the lock and starts the command.
    fn start(&self, mut client: Client, signals: &Signals) -> Result<(Renewer, RunningCommand), Failure> {
        let mut lock = LockKey::new(client.host(), &self.key, self.ttl);
        if let Some(slots) = self.slots {
            lock.use_slots(slots)?;
        } else {
            warn_of_unfinished_key(&self.key);
        }
        self.take(&mut client, &mut lock, signals)?;
        let lookup_client = client.another();

        let environment = [
            ("KEVA_LOCK_KEY", lock.key.clone()),
            ("KEVA_LOCK_VALUE", lock.value.clone()),
            ("KEVA_LOCK_REVISION", lock.revision.to_string()),
        ];
        let renewer = Renewer::start(client, lock, signals)?;

        let command = if signals.is_pending() || renewer.time_left().is_none() {
            let key = &self.key;
            Err(Failure::failed(format!("the lock \"{key}\" came too late, so the command was not started")))
        } else {
            RunningCommand::start(&self.command, |process| process.envs(environment))
        };

        match command {
            Ok(command) => {
                mixed_slots::warn_later(lookup_client, &self.key, self.slots.is_some(), self.ttl);
                Ok((renewer, command))
            }
            Err(failure) => {
                // Nothing has relied on the lock.
                let _ = renewer.release(RELEASE_TIMEOUT, signals);
                Err(failure)
            }
        }
    }

    fn take(&self, client: &mut Client, lock: &mut LockKey, signals: &Signals) -> Result<(), Failure> {
        let mut holders = Holders::new(client.another(), lock);
        let mut report = |phase| match phase {
            WaitPhase::Writing => signals.end_at_once(false),
            WaitPhase::Idle => signals.end_at_once(true),
            WaitPhase::Withdrawing => signals.end_at_second(),
            WaitPhase::Blocked(position) => holders.announce(position),
        };

        let is_held =
            lock.take(&mut client.call().unless(&|| signals.is_pending()), self.wait, &mut report)?;
        if !is_held {
            // The wait may have found a better node.
            let holders = Holders::new(client.another(), lock).describe(client.timeout());
            let reason = format!("{holders}; try again later, or with a longer --wait");
            return Err(Failure { code: EXIT_BUSY, reason });
        }
        Ok(())
    }
}
