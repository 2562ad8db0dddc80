//! The time in which a command has the lock. However that ends, the order is the same: the command's processes exit,
//! the stop command succeeds, the addresses go, and only then is the lock released.

use std::time::Duration;

use crate::cli::failure::Failure;
use crate::cli::lock::address::keeper::{AddressKeeper, OBSTACLE_INTERVAL};
use crate::cli::lock::check::Check;
use crate::cli::lock::renewer::Renewer;
use crate::cli::process::running_command::RunningCommand;
use crate::cli::process::signals::Signals;
use crate::cli::terminal::output::{is_attended, warn_unless_blocked};
use crate::client::lock::{Obstacle, RELEASE_TIMEOUT};
use crate::os::processes::FINDS_DAEMONS;

/// The default of `--grace` for a command that must give way.
const SICK_GRACE: Duration = Duration::from_secs(10);
/// Without `--grace`, checks pause this long after SIGINT or SIGQUIT. It is the time that systemd gives a stop.
const CHECK_PAUSE: Duration = Duration::from_secs(90);

/// See the module documentation.
pub(super) struct Tenure<'a> {
    pub(super) key: &'a str,
    pub(super) renewer: Renewer,
    pub(super) command: RunningCommand,
    pub(super) addresses: Option<&'a AddressKeeper>,
    pub(super) signals: &'a Signals,
    /// For the release after the command has exited by itself.
    pub(super) timeout: Duration,
    /// For the release after an outage. `None`: until `kill_at`.
    pub(super) release_timeout: Option<Duration>,
}

/// Why a holder gives way.
enum Trouble {
    Sick,
    Network(Obstacle),
}

impl Tenure<'_> {
    pub(super) fn run(mut self, check: Option<Check>) -> Result<(), Failure> {
        if let Some(trouble) = self.await_trouble(check) {
            return Err(self.give_way(&trouble));
        }
        let has_exited = self.command.wait(self.signals, || self.renewer.time_left());
        if !has_exited {
            return Err(self.end_after_loss());
        }

        self.explain_stop();
        self.clean_up()?;
        let timeout = if self.command.was_asked_to_stop() { RELEASE_TIMEOUT } else { self.timeout };
        self.renewer.release(timeout, self.signals)?;
        // This comes last, so that the processes of a killed check are gone.
        if is_attended() && self.command.has_more() {
            warn_unless_blocked(
                "the command has exited, and its processes in the background continue without the lock; if they \
                 need it, keep the command in the foreground",
            );
        }
        self.command.exit_result()
    }

    /// Watches the check and the addresses. `None` if there are none, or if the command ends for another reason.
    fn await_trouble(&mut self, mut check: Option<Check>) -> Option<Trouble> {
        if check.is_none() && self.addresses.is_none() {
            return None;
        }

        loop {
            let time_left = self.renewer.time_left()?;
            if let Some(obstacle) = self.addresses.and_then(AddressKeeper::obstacle) {
                return Some(Trouble::Network(obstacle));
            }
            let mut pause = time_left.min(OBSTACLE_INTERVAL);
            if let Some(check) = &mut check {
                if self.command.was_asked_to_exit_within(self.command.grace.unwrap_or(CHECK_PAUSE)) {
                    check.postpone();
                }
                if check.is_sick() {
                    return Some(Trouble::Sick);
                }
                pause = pause.min(check.time_left());
            }
            self.command.pause(self.signals, pause);

            let time_left = self.renewer.time_left().unwrap_or_default();
            let has_exited = match &mut check {
                Some(check) => check.advance(&mut self.command, self.signals, time_left),
                None => self.command.advance(self.signals, time_left, |_, _| {}),
            };
            if has_exited || self.command.is_terminated() {
                return None;
            }
        }
    }

    /// Stops the command. The lock is renewed meanwhile.
    fn give_way(mut self, trouble: &Trouble) -> Failure {
        self.command.grace.get_or_insert(SICK_GRACE);
        self.command.terminate();
        let has_exited = self.command.wait(self.signals, || self.renewer.time_left());
        if !has_exited {
            self.command.end(self.signals, self.renewer.kill_at());
        }
        let is_clean = match self.clean_up() {
            Ok(is_clean) => is_clean,
            Err(failure) => return failure,
        };

        let key = self.key;
        let verb = if self.command.was_kill_refused {
            "could not kill, and so waited for,"
        } else if self.command.was_killed() {
            "killed"
        } else {
            "stopped"
        };
        let effect = match trouble {
            Trouble::Sick => format!("{verb} the command, whose check has failed"),
            Trouble::Network(obstacle) => format!("{obstacle}; {verb} the command"),
        };
        if !is_clean {
            return Failure::failed(format!("{effect}; the lock \"{key}\" will expire"));
        }
        match self.renewer.release(RELEASE_TIMEOUT, self.signals) {
            Ok(()) => Failure::failed(format!("{effect}, and gave up the lock \"{key}\"")),
            Err(loss) => loss,
        }
    }

    /// The lock cannot be kept.
    fn end_after_loss(mut self) -> Failure {
        self.command.end(self.signals, self.renewer.kill_at());
        let cleaned = self.clean_up();

        let key = self.key;
        let cause = self.renewer.cause_of_loss();
        let is_clean = match cleaned {
            Ok(is_clean) => is_clean,
            Err(failure) => {
                return Failure::failed(format!("lost the lock \"{key}\" ({cause}), and {failure}"));
            }
        };
        let effect = if self.command.was_kill_refused {
            "could not stop all child processes: they continued without the lock"
        } else if FINDS_DAEMONS {
            "stopped the command and its child processes"
        } else {
            "stopped the command and the child processes that were found (look for others, such as a daemon: only Linux finds all)"
        };

        if is_clean {
            self.renewer.release_after_loss(self.release_timeout, self.signals);
        }
        Failure::failed(format!("lost the lock \"{key}\", and {effect}; {cause}"))
    }

    /// The steps between the exit of the command's last process and the release. Returns `false` if the command was
    /// killed, and nothing has cleaned up after it. Its service manager has time for that until the lock expires.
    fn clean_up(&mut self) -> Result<bool, Failure> {
        let mut cleaned = Ok(!self.command.was_killed());
        if let Some(stop_command) = self.command.stop_command.take() {
            cleaned = stop_command.finish(self.signals).map(|()| true);
            if cleaned.is_ok() && self.command.was_killed() {
                warn_unless_blocked(
                    "the command did not stop, and had to be killed with SIGKILL; check that the stop \
                     command names the right service",
                );
            }
        }
        let removed = self.addresses.map_or(Ok(()), |addresses| addresses.remove(self.signals));
        let is_clean = cleaned?;
        removed?;
        Ok(is_clean)
    }

    /// A service that puts itself into the background looks like one that has ended.
    fn explain_stop(&self) {
        let has_ended_well = self.command.has_succeeded() && !self.command.was_asked_to_stop();
        if has_ended_well && self.command.stop_command.is_some() && is_attended() {
            warn_unless_blocked(
                "the command has exited, so the stop command runs; a service must stay in the foreground, as with \
                 docker run without -d, or systemctl start --wait",
            );
        }
    }
}
