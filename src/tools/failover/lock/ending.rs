//! Produces the messages and the exit code of `keva lock` when it gives up or loses the lock.

use crate::client::lock::Admission;
use crate::common::os::processes::FINDS_DAEMONS;
use crate::tools::failover::lock::renewer::KEY_GONE;
use crate::tools::failover::rules::{Hindrance, Obstacle, TenureEnd, TenureOutcome};
use crate::tools::failure::Failure;
use crate::tools::process::exit::Exit;
use crate::tools::process::job::Job;
use crate::tools::terminal::output::{is_attended, warn};

/// The final state of the lock and the command, from which `keva lock` derives its messages and its exit code.
pub(super) struct Ending<'a> {
    pub(super) name: &'a str,
    pub(super) key: String,
    pub(super) outcome: TenureOutcome,
    pub(super) admission: Admission,
    pub(super) obstacle: Option<Obstacle>,
    pub(super) cause_of_loss: String,
    /// Whether the release has found the key. `None` if no node has replied.
    pub(super) was_held: Option<bool>,
    pub(super) job: Job<'a>,
}

/// Logs why the lock is lost or given up, before the addresses are removed. This is for a process without a command,
/// which keeps running and so prints no final error.
pub(super) fn announce_end(name: &str, end: &TenureEnd, cause_of_loss: &str) {
    if *end == TenureEnd::Lost {
        warn(&format!("lost the lock \"{name}\": {cause_of_loss}"));
    } else {
        warn(&format!("giving up the lock \"{name}\": {}", describe(end)));
    }
}

pub(super) fn describe(end: &TenureEnd) -> &str {
    match end {
        TenureEnd::Exited => "the command has ended",
        TenureEnd::NotStarted => "the command was not started",
        TenureEnd::Signal => "keva was asked to stop",
        TenureEnd::Sick => "the check has failed",
        TenureEnd::Obstacle(Obstacle::Temporary(reason) | Obstacle::Permanent(reason)) => reason,
        TenureEnd::Claimed => "another host takes over",
        TenureEnd::Lost => "it is no longer safe",
    }
}

impl Ending<'_> {
    /// Whether the host has given up the lock for a host of higher rank before it had started its command.
    pub(super) fn has_passed_lock_on(&self) -> bool {
        self.outcome.end == TenureEnd::Claimed && self.job.shutdown().is_none()
    }

    /// The result of holding the lock without having run a command. It is a success if the host may queue again.
    pub(super) fn result_without_command(&self) -> Result<(), Failure> {
        self.check_cleanup()?;
        match &self.outcome.end {
            TenureEnd::Obstacle(Obstacle::Permanent(reason)) => Err(Failure::failed(reason)),
            _ => Ok(()),
        }
    }

    /// The result of `keva lock` with a command. If the user's signal ended the command, this process may die from it
    /// instead.
    pub(super) fn result_with_command(&self) -> Result<(), Failure> {
        let exit = self.job.exit();
        if let (TenureEnd::Lost, Some(exit)) = (&self.outcome.end, &exit) {
            return Err(self.loss(exit));
        }
        self.check_cleanup()?;

        let name = self.name;
        if self.outcome.hindrance == Some(Hindrance::Killed) {
            return Err(Failure::failed(format!(
                "{}; the lock \"{name}\" will expire",
                self.describe_stop()
            )));
        }
        let Some(exit) = exit else { return Err(self.missing_start()) };
        if self.was_held == Some(false) {
            return Err(Failure::failed(format!(
                "lost the lock \"{}\" while the command ran: {KEY_GONE}",
                self.key
            )));
        }
        if self.outcome.end != TenureEnd::Exited {
            return Err(Failure::failed(format!(
                "{}, and gave up the lock \"{name}\"",
                self.describe_stop()
            )));
        }

        // This comes last, so that the processes of a killed check are gone.
        if is_attended() && self.job.has_processes() {
            warn(
                "the command has exited, and its processes in the background continue without the lock; if they \
                 need it, keep the command in the foreground",
            );
        }
        exit.result()
    }

    /// Fails if the stop command or the removal of the addresses has failed. A release without a reply is only a
    /// warning.
    fn check_cleanup(&self) -> Result<(), Failure> {
        match self.outcome.hindrance {
            Some(Hindrance::StopFailed) => Err(Failure::failed(
                "the stop command has not succeeded: the service may run on two hosts; stop it on this one",
            )),
            Some(Hindrance::StopTooLate) => Err(Failure::failed(
                "the stop command has succeeded only after the lock could expire: the service may have run on two \
                 hosts",
            )),
            Some(Hindrance::AddressesStay) => {
                let cause =
                    self.obstacle.as_ref().map(|obstacle| format!(" ({obstacle})")).unwrap_or_default();
                Err(Failure::failed(format!(
                    "cannot remove the addresses{cause}; they will expire, and so will the lock"
                )))
            }
            None if self.was_held.is_none() && self.outcome.end != TenureEnd::Lost => {
                warn(&format!("cannot release the lock \"{}\"; it will expire", self.key));
                Ok(())
            }
            None | Some(Hindrance::Killed) => Ok(()),
        }
    }

    fn missing_start(&self) -> Failure {
        if let Some(failure) = self.job.start_failure() {
            return failure.clone();
        }
        if let TenureEnd::Obstacle(obstacle) = &self.outcome.end {
            return Failure::failed(format!("{obstacle}; the command was not started"));
        }
        let problem = match self.admission {
            Admission::Hindered(_) | Admission::Awaits(_) => "was given up before the group could start",
            Admission::Pending | Admission::Given => {
                "came too late, so the command was not started; try again, or raise --ttl"
            }
        };
        Failure::failed(format!("the lock \"{}\" {problem}", self.name))
    }

    /// Describes why and how `keva` has stopped the command, for the final error message.
    fn describe_stop(&self) -> String {
        let verb = if self.job.exit().is_some_and(|exit| exit.was_kill_refused) {
            "could not kill, and so waited for,"
        } else if self.job.shutdown().is_some_and(|command| command.was_killed()) {
            "killed"
        } else {
            "stopped"
        };
        match &self.outcome.end {
            TenureEnd::Sick => format!("{verb} the command, whose check has failed"),
            end => format!("{}; {verb} the command", describe(end)),
        }
    }

    fn loss(&self, exit: &Exit) -> Failure {
        let name = self.name;
        let cause = &self.cause_of_loss;
        if let Err(failure) = self.check_cleanup() {
            return Failure::failed(format!("lost the lock \"{name}\" ({cause}), and {failure}"));
        }
        let effect = if exit.was_kill_refused {
            "could not stop all child processes: they continued without the lock"
        } else if FINDS_DAEMONS {
            "stopped the command and its child processes"
        } else {
            "stopped the command and the child processes that were found (look for others, such as a daemon: only Linux finds all)"
        };
        Failure::failed(format!("lost the lock \"{name}\", and {effect}; {cause}"))
    }
}
