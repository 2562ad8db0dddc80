//! `keva once`.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;

use crate::cli::duration::ttl;
use crate::cli::failure::Failure;
use crate::cli::process::output::warn;
use crate::cli::process::running_command::{IDLE_WAIT, RunningCommand};
use crate::cli::process::signals::Signals;
use crate::cli::process::table::quoted;
use crate::cli::slips::lookup::{find_permanent, look_after};
use crate::cli::slips::names::warn_of_unfinished_key;
use crate::client::Client;
use crate::client::listing::Listing;
use crate::client::lock::{LockKey, RELEASE_TIMEOUT};

const HELP: &str = "\
Use this for a job that is in the crontab of many hosts. The first host to create the key runs the command. \
The other hosts do nothing and exit with 0. The key stays until it expires, even if that host fails, so the \
command does not run twice.

--ttl must be shorter than the time between two runs, and longer than any host may be late. The default \
suits a daily job. For other jobs, set --ttl, or put the time of the run into the key and use a long --ttl. \
In a crontab, write % as \\%:
  keva once \"report/$(date -u +%F-%H)\" --ttl 7d -- make-report

To get one successful run a day, let all hosts try every hour:
  keva once \"report/$(date -u +%F)\" --until-success --ttl 7d -- make-report

Exit codes (as for env and timeout): the command's own code, or 128 + the signal that ended it, or
  0    the key exists already, so the command was not run
  125  keva failed: invalid usage, or no node answers
  126  the command cannot be started (127: it was not found); nothing was done";

/// The arguments of `keva once`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = HELP)]
pub struct Once {
    /// The key that records the run
    key: String,

    /// Time to live of the key; after it expires, the command can run again
    #[arg(long, value_name = "TIME", default_value = "20h", value_parser = ttl)]
    ttl: Duration,

    /// Delete the key if the command fails, so that the next host tries again
    #[arg(long)]
    until_success: bool,

    /// The command to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Once {
    /// Runs the command if this process is the first to create the key.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        warn_of_unfinished_key(&self.key);
        let timeout = client.timeout();
        let mut key = LockKey::new(client.host(), &self.key, self.ttl);

        // A signal must not leave the key behind without the command having run.
        signals.end_at_once(false);
        let taken = key.try_take(&mut client.call().unless(&|| signals.is_pending()));
        if taken != Ok(true) {
            signals.end_at_once(true);
            taken?;
            warn_if_permanent(&mut client, &key);
            return Ok(());
        }
        if signals.is_pending() {
            release(&mut client, &key, RELEASE_TIMEOUT);
            signals.end_at_once(true);
            return Ok(());
        }

        let mut command = RunningCommand::start(&self.command, |process| process);
        if let Ok(command) = &mut command {
            // There is no time limit.
            command.wait(signals, || Some(IDLE_WAIT));
        }

        let is_to_be_repeated = match &command {
            Ok(command) => self.until_success && !command.has_succeeded(),
            Err(_) => true,
        };
        if is_to_be_repeated {
            let was_asked_to_stop = command.as_ref().is_ok_and(RunningCommand::was_asked_to_stop);
            let has_signal = signals.is_pending() || was_asked_to_stop;
            // No host retries until the key is gone. A new signal cuts the wait for the deletion short.
            signals.end_at_once(!has_signal);
            let timeout = if has_signal { RELEASE_TIMEOUT } else { timeout };
            release(&mut client, &key, timeout);
        }
        command?.exit_result()
    }
}

fn warn_if_permanent(client: &mut Client, key: &LockKey) {
    let listed = look_after(client, Listing::limited(&key.key, 1));
    if find_permanent(&listed, &key.key).is_some() {
        warn(&format!(
            "the key {} never expires, so the command never runs; name another key, or delete this one",
            quoted(&key.key)
        ));
    }
}

/// Deletes the key, unless another client has written it since.
fn release(client: &mut Client, key: &LockKey, timeout: Duration) {
    if let Err(reason) = key.release(&mut client.call().within(timeout)) {
        warn(&format!(
            "cannot delete the key \"{}\", so no host retries until it expires: {reason}",
            key.key
        ));
    }
}
