//! Says in words why a run has ended, or why a host cannot serve.

use crate::services::facts::{Reason, Report};

pub(crate) fn describe(reason: Reason) -> String {
    let text = match reason {
        Reason::Exited { code } => return format!("exit code {code}"),
        Reason::NotStarted => "cannot execute the program",
        Reason::Signal => "stopped by a signal",
        Reason::CheckFailed => "--check failed",
        Reason::NoAddress => "cannot use the network interface",
        Reason::Claimed => "gave way to another host",
        Reason::Lost => "lost the lock",
        Reason::Error => "keva failed (see its log)",
        Reason::Vanished => "killed, powered off or cut off",
        Reason::ChangeFailed => "the change failed (see its log, or keva rollout)",
        Reason::ReloadFailed => "the command failed, or hangs (see its log)",
        Reason::RolloutStopped => "the rollout is stopped (see keva rollout)",
    };
    text.to_owned()
}

/// Describes why the process of `report` is sick. The stored format has one reason for both kinds of check, but the
/// standby of a program runs only `--ready`.
pub(super) fn describe_sickness(report: &Report, reason: Reason) -> String {
    if reason == Reason::CheckFailed && report.candidacy.has_program {
        return String::from("--ready failed");
    }
    describe(reason)
}
