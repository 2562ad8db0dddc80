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
use crate::cli::lock::check::CheckOptions;
use crate::cli::lock::holders::Holders;
use crate::cli::lock::renewer::Renewer;
use crate::cli::process::output::is_logging;
use crate::cli::process::running_command::RunningCommand;
use crate::cli::process::signals::Signals;
use crate::cli::slips::names::warn_of_unfinished_key;
use crate::client::Client;
use crate::client::lock::{LockKey, RELEASE_TIMEOUT, WaitPhase};
use crate::limits::SLOTS_MAX;

/// The default of `--grace` for a sick command.
const SICK_GRACE: Duration = Duration::from_secs(10);
/// Without `--grace`, checks pause this long after SIGINT or SIGQUIT. It is the time that systemd gives a stop.
const CHECK_PAUSE: Duration = Duration::from_secs(90);

const HELP: &str = "\
The lock is a key. keva waits in line until it can create the key, renews it while the command runs, and \
deletes it at the end. Its value is unique for each run. The command gets these environment variables:
  KEVA_LOCK_KEY       the key; with --slots, that is KEY, a slash and the value
  KEVA_LOCK_VALUE     the value; a transaction that requires it succeeds only while the lock is held
  KEVA_LOCK_REVISION  a fencing number: each later holder gets a higher one

Clients get the lock in the order in which they have asked. A cluster from an older release has no lines and \
no slots until you run keva upgrade: there, the fastest client gets the lock.

If the lock cannot be renewed, keva stops the command and its child processes (SIGTERM, then SIGKILL) before \
the lock expires. If the host was suspended for too long, keva stops them when it wakes up. If the key is \
deleted, they get SIGTERM within a second.

With --check, keva stops a command that is sick, releases the lock, and exits with 125. For systemd units, see \
keva help services.

A signal that asks keva to stop reaches the command and its child processes once, and keva holds the lock until \
all have exited. Children that ignore it are killed 5 seconds after the others have exited. Other signals that \
would end keva, such as SIGHUP, go only to the command. If the command exits by itself, its children continue \
without the lock.

If keva is killed with SIGKILL, the command and its child processes are killed too.

Only root can stop processes of other users, such as those under sudo. Otherwise keva waits until they exit.

In a terminal, Ctrl-C and Ctrl-Z reach the command directly. A job that is suspended for longer than --ttl \
loses the lock, and is stopped when it resumes. If only keva is suspended, as with kill -STOP or kill -TSTP, \
the command runs on without the lock.

Exit codes (as for env and timeout): the command's own code, or 128 + the signal that ended it, or
  124  another client holds the lock, and --wait has run out
  125  keva failed: invalid usage, no node answers, or the command was stopped for a lost lock or a check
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

    /// After an outage has stopped the command: how long to try to release the lock, so that the next holder
    /// need not wait for --ttl [default: until shortly before it could expire]
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    release_timeout: Option<Duration>,

    #[command(flatten)]
    health: CheckOptions,

    /// How long the command may take to pass its first check
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration_or_zero, requires = "check")]
    check_start: Duration,

    /// How long the command and its child processes may take to exit after SIGTERM, until they are killed
    /// [default: 10s after a failed check, else as long as the lock lasts]
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    grace: Option<Duration>,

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

        command.grace = self.grace;
        if self.wait_until_sick(&mut command, &renewer, signals) {
            return Err(self.give_way(command, renewer, signals));
        }
        let has_exited = command.wait(signals, || renewer.time_left());
        if !has_exited {
            // The lock cannot be kept.
            let is_ended = command.end(signals, renewer.kill_at());
            let loss = renewer.loss(is_ended);
            // A killed command has not cleaned up. Its service manager has time for that until the lock expires.
            if !command.was_killed() {
                renewer.release_after_loss(self.release_timeout, signals);
            }
            return Err(loss);
        }

        let timeout = if command.was_asked_to_stop() { RELEASE_TIMEOUT } else { timeout };
        renewer.release(timeout, signals)?;
        command.exit_result()
    }

    /// Repeats the check. Returns `false` if there is none, or if the command ends for another reason.
    fn wait_until_sick(&self, command: &mut RunningCommand, renewer: &Renewer, signals: &Signals) -> bool {
        let Some(mut check) = self.health.start(self.ttl, self.check_start, "stopping the command") else {
            return false;
        };
        while let Some(time_left) = renewer.time_left() {
            let is_stopping = command.was_asked_to_exit_within(self.grace.unwrap_or(CHECK_PAUSE));
            if is_stopping {
                check.postpone();
            }
            if check.is_sick() {
                return true;
            }
            command.pause(signals, check.time_left().min(time_left));

            let has_exited = check.advance(command, signals, renewer.time_left().unwrap_or_default());
            if has_exited || command.is_terminated() {
                break;
            }
        }
        false
    }

    /// Stops a sick command. The lock is renewed meanwhile.
    fn give_way(&self, mut command: RunningCommand, renewer: Renewer, signals: &Signals) -> Failure {
        command.grace.get_or_insert(SICK_GRACE);
        command.terminate();
        let has_exited = command.wait(signals, || renewer.time_left());
        if !has_exited {
            command.end(signals, renewer.kill_at());
        }

        let key = &self.key;
        if command.was_killed() {
            return Failure::failed(format!(
                "killed the command, whose check has failed; the lock \"{key}\" will expire"
            ));
        }
        match renewer.release(RELEASE_TIMEOUT, signals) {
            Ok(()) => Failure::failed(format!(
                "stopped the command, whose check has failed, and gave up the lock \"{key}\""
            )),
            Err(loss) => loss,
        }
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
            RunningCommand::start_guarded(&self.command, |process| process.envs(environment))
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
            WaitPhase::Blocked(position) => {
                holders.announce(position, self.health.is_given() || is_logging());
            }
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
