//! `keva hold`.

use std::ffi::OsString;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::cli::duration::{duration_or_zero, lock_ttl};
use crate::cli::failure::Failure;
use crate::cli::lock::check::{Check, CheckOptions};
use crate::cli::lock::renewer::socket_pair;
use crate::cli::process::boot_time::{BootTime, wait_readable};
use crate::cli::process::running_command::{IDLE_WAIT, RunningCommand};
use crate::cli::process::signals::Signals;
use crate::cli::slips::lookup::{find_permanent, look_before};
use crate::cli::slips::names::warn_of_unfinished_key;
use crate::cli::terminal::output::warn;
use crate::cli::terminal::table::quoted;
use crate::client::listing::Listing;
use crate::client::lock::{HeldKey, RELEASE_TIMEOUT};
use crate::client::observer::Silent;
use crate::client::{Call, Client, Error};

/// Pause after a failed request.
const PAUSE: Duration = Duration::from_secs(1);

/// With a check, the command waits only this long for the cluster.
const START_TIMEOUT: Duration = Duration::from_secs(1);

/// The arguments of `keva hold`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
The key shows that the command is running. keva writes the key, renews it while the command runs, and \
deletes it at the end. If this host fails or loses its connection, the key expires. When the connection is \
back, keva writes the key again.

If several processes hold the same key, for example during a restart, the newest value wins. An older \
process does not overwrite it, but writes its own value again if the key disappears.

  keva hold services/web/$(hostname) 192.0.2.7:80 -- nginx -g 'daemon off;'

With --check, the key exists only while the check succeeds. keva starts the command at once, even in an \
outage, writes the key after the first success, and deletes it after a failure. A check that takes too long has \
failed, and is killed with its child processes. Its standard output is discarded. Among several holders \
of one key, the one that became healthy last wins.

  keva hold services/web/$(hostname) 192.0.2.7:80 --check 'curl -sf localhost' -- nginx -g 'daemon off;'

Exit codes: the same as for keva lock.")]
pub struct Hold {
    /// The key
    key: String,

    /// The value
    value: String,

    /// Time to live of the key: it expires after this time unless it is renewed; at least 1s
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = lock_ttl)]
    ttl: Duration,

    #[command(flatten)]
    health: CheckOptions,

    /// Delete the key as soon as a signal asks the command to stop, not when it has exited
    #[arg(long)]
    delete_on_stop: bool,

    /// How long the command and its child processes may take to exit after SIGTERM, until they are killed
    /// [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    grace: Option<Duration>,

    /// The command to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// What the main thread tells the thread that keeps the key.
struct CommandState {
    is_healthy: AtomicBool,
    has_ended: AtomicBool,
    /// A byte in this socket ends the pause of that thread, which waits for `wakes`.
    waker: UnixStream,
    wakes: UnixStream,
}

impl CommandState {
    fn new(is_healthy: bool) -> Result<CommandState, Failure> {
        let (waker, wakes) = socket_pair()?;
        for socket in [&waker, &wakes] {
            socket.set_nonblocking(true).map_err(Failure::failed)?;
        }
        Ok(CommandState {
            is_healthy: AtomicBool::new(is_healthy),
            has_ended: AtomicBool::new(false),
            waker,
            wakes,
        })
    }

    fn is_healthy(&self) -> bool {
        self.is_healthy.load(Ordering::SeqCst)
    }

    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }

    fn set_healthy(&self, is_healthy: bool) {
        if is_healthy != self.is_healthy() {
            self.is_healthy.store(is_healthy, Ordering::SeqCst);
            self.wake();
        }
    }

    fn end(&self) {
        self.has_ended.store(true, Ordering::SeqCst);
        self.wake();
    }

    fn wake(&self) {
        // A full socket wakes the thread, too.
        let _ = (&self.waker).write(&[0]);
    }

    /// Waits for `timeout`, or until the state has changed.
    fn pause(&self, timeout: Duration) {
        wait_readable(&self.wakes, timeout);
        // There is nothing to read after a timeout.
        let _ = (&self.wakes).read(&mut [0; 64]);
    }
}

impl Hold {
    /// Keeps a key alive while a command runs.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        warn_of_unfinished_key(&self.key);
        let timeout = client.timeout();
        let check = self.health.start(self.ttl / 3, self.ttl, "the key is not held until it succeeds");
        let state = CommandState::new(check.is_none())?;
        let mut key = HeldKey::new(&self.key, &self.value, self.ttl);
        if state.is_healthy() {
            self.warn_if_permanent(&mut client.call())?;
            key.keep(&mut client, &|| false)?;
        } else {
            self.check_key(&mut client, &key)?;
        }

        signals.end_at_once(false);
        let mut command = RunningCommand::start(&self.command, |process| process);
        // The command uses the terminal now.
        client.report_to(Silent);
        if let Ok(command) = &mut command {
            command.grace = self.grace;
            // A renewal may take long, and signals must not wait for it.
            thread::scope(|scope| {
                scope.spawn(|| self.keep_alive(&mut client, &mut key, &state));
                self.report_health(command, check, &state, signals);
                command.wait(signals, || Some(IDLE_WAIT));
                state.end();
            });
        }

        // After a signal, the deletion gets only a short time. Otherwise a new signal cuts the wait for it
        // short.
        let was_asked_to_stop = command.as_ref().is_ok_and(RunningCommand::was_asked_to_stop);
        let has_signal = signals.is_pending() || was_asked_to_stop;
        signals.end_at_once(!has_signal);
        let timeout = if has_signal { RELEASE_TIMEOUT } else { timeout };
        if let Err(reason) = key.delete(&mut client.call().within(timeout)) {
            warn(&format!("cannot delete \"{}\"; it will expire: {reason}", self.key));
        }
        command?.exit_result()
    }

    /// An invalid key and a missing right show before the command starts. An outage does not hold it up.
    fn check_key(&self, client: &mut Client, key: &HeldKey) -> Result<(), Error> {
        let deadline = BootTime::now() + START_TIMEOUT;
        let is_late = || deadline.has_passed();
        let call = &mut client.call().before(deadline).unless(&is_late);
        match self.warn_if_permanent(call).and_then(|()| key.check_write(call)) {
            Err(error) if error.is_unanswered() => {
                warn(&format!("starting the command, and writing its key when the cluster answers: {error}"));
                Ok(())
            }
            checked => checked,
        }
    }

    fn warn_if_permanent(&self, call: &mut Call<'_>) -> Result<(), Error> {
        let listed = look_before(call, Listing::limited(&self.key, 1))?;
        if let Some(permanent) = find_permanent(&listed, &self.key) {
            let key = quoted(&self.key);
            warn(&format!(
                "{key} is a permanent key, which keva hold replaces and then deletes; if you meant another \
                 key, the history may have the old value: keva get --at {} {key}",
                permanent.revision
            ));
        }
        Ok(())
    }

    /// Tells the other thread whether the key should exist, until the command has exited or must be killed.
    fn report_health(
        &self,
        command: &mut RunningCommand,
        mut check: Option<Check>,
        state: &CommandState,
        signals: &Signals,
    ) {
        loop {
            let has_exited = match &mut check {
                Some(check) => check.advance(command, signals, IDLE_WAIT),
                None => command.has_exited(signals, |_, _| {}),
            };
            if self.delete_on_stop && (has_exited || command.was_asked_to_exit()) {
                return state.set_healthy(false);
            }
            if has_exited || command.grace_end().has_passed() {
                return;
            }

            state.set_healthy(check.as_ref().is_none_or(Check::is_passing));
            command.pause(signals, check.as_ref().map_or(IDLE_WAIT, Check::time_left));
        }
    }

    /// Until the command has ended: renews the key while the command is healthy, and deletes it otherwise.
    fn keep_alive(&self, client: &mut Client, key: &mut HeldKey, state: &CommandState) {
        let mut has_failed = false;
        while !state.has_ended() {
            let is_healthy = state.is_healthy();
            let is_outdated = || state.has_ended() || state.is_healthy() != is_healthy;
            if is_healthy && !key.due_at().has_passed() {
                state.pause(key.due_at().time_left());
                continue;
            }

            let result = if is_healthy {
                key.keep(client, &is_outdated)
            } else {
                key.delete(&mut client.call().unless(&is_outdated))
            };
            if is_outdated() {
                continue;
            }
            if let Err(reason) = &result
                && !has_failed
            {
                let verb = match (is_healthy, key.is_held()) {
                    (true, true) => "renew",
                    (true, false) => "write",
                    (false, _) => "delete",
                };
                warn(&format!("cannot {verb} \"{}\", still trying: {reason}", self.key));
            }

            has_failed = result.is_err();
            if has_failed {
                state.pause(PAUSE);
            } else if !is_healthy {
                state.pause(IDLE_WAIT);
            }
        }
    }
}
