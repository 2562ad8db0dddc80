//! `keva hold`.

use std::ffi::OsString;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::cli::client::Client;
use crate::cli::duration::lock_ttl;
use crate::cli::failure::Failure;
use crate::cli::lock::lock_key::{LockKey, RELEASE_TIMEOUT};
use crate::cli::lock::renewer::socket_pair;
use crate::cli::process::boot_time::wait_readable;
use crate::cli::process::output::warn;
use crate::cli::process::running_command::{IDLE_WAIT, RunningCommand};
use crate::cli::process::signals::Signals;

/// Pause after a failed renewal.
const PAUSE: Duration = Duration::from_secs(1);

/// The arguments of `keva hold`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
The key shows that the command is running. keva writes the key, renews it while the command runs, and \
deletes it at the end. If this host fails or loses its connection, the key expires. When the connection is \
back, keva writes the key again.

If several processes hold the same key, for example during a restart, the newest value wins. An older \
process does not overwrite it, but writes its own value again if the key disappears.

  keva hold services/web/$(hostname) 192.0.2.7:80 -- nginx -g 'daemon off;'

Exit codes: the same as for keva lock.")]
pub struct Hold {
    /// The key
    key: String,

    /// The value
    value: String,

    /// Time to live of the key: it expires after this time unless it is renewed; at least 1s
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = lock_ttl)]
    ttl: Duration,

    /// The command to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Hold {
    /// Keeps a key alive while a command runs.
    pub(crate) fn run(&self, client: Client, signals: &Signals) -> Result<(), Failure> {
        let (pause, paused) = socket_pair()?;
        let mut key = LockKey::new(client, &self.key, self.ttl);
        // Unlike a lock's value, this value need not be unique.
        key.value.clone_from(&self.value);
        key.put()?;

        signals.end_at_once(false);
        let mut command = RunningCommand::start(&self.command, |process| process);
        key.disable_notices();
        if let Ok(command) = &mut command {
            let has_ended = AtomicBool::new(false);
            // A renewal may take long, and signals must not wait for it.
            thread::scope(|scope| {
                scope.spawn(|| keep_alive(&mut key, &paused, &|| has_ended.load(Ordering::SeqCst)));
                command.wait(signals, || Some(IDLE_WAIT));
                has_ended.store(true, Ordering::SeqCst);
                drop(pause);
            });
        }

        // After a signal, the deletion gets only a short time. Otherwise a new signal cuts the wait for it
        // short.
        let was_asked_to_stop = command.as_ref().is_ok_and(RunningCommand::was_asked_to_stop);
        let has_signal = signals.is_pending() || was_asked_to_stop;
        signals.end_at_once(!has_signal);
        let timeout = if has_signal { RELEASE_TIMEOUT } else { key.timeout };
        if let Err(reason) = key.delete_own(timeout) {
            warn(&format!("cannot delete \"{}\"; it will expire: {reason}", self.key));
        }
        command?.exit_result()
    }
}

/// Renews the key until the command has ended. Then `paused` is closed, which ends a pause.
fn keep_alive(key: &mut LockKey, paused: &UnixStream, has_ended: &dyn Fn() -> bool) {
    let mut has_failed = false;
    while !has_ended() {
        let pause = if has_failed { PAUSE } else { key.until_renewal() };
        wait_readable(paused, pause);
        if has_ended() || !key.until_renewal().is_zero() {
            continue;
        }

        let result = key.keep(has_ended);
        if let Err(reason) = &result
            && !has_failed
            && !has_ended()
        {
            warn(&format!("cannot renew \"{}\", still trying: {reason}", key.key));
        }
        has_failed = result.is_err();
    }
}
