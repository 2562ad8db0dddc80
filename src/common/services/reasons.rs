//! Says in words why a run has ended, or why a host cannot serve.

use crate::common::services::facts::{AwaitedMount, Reason, Report};
use crate::common::services::keys::host_of;
use crate::common::util::holder_name::mount_folder;
use crate::common::util::shell::shell_word;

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

/// Says what a holder of `lock` waits for, and how the operator ends the wait. The text follows the holder's name.
pub(crate) fn describe_awaited_mount(lock: &str, other: &AwaitedMount) -> String {
    let host = shell_word(host_of(&other.name));
    let key = shell_word(&(mount_folder(lock) + &other.name));
    format!(
        "waits until {host} has unmounted the disk. Bring {host} back, or switch it off. Only if it is off, confirm \
         that with: keva rm {key} --if-rev {}",
        other.revision
    )
}

/// Describes why the process of `report` is sick. The stored format has one reason for both kinds of check, but the
/// standby of a program runs only `--ready`.
pub(super) fn describe_sickness(report: &Report, reason: Reason) -> String {
    if report.setup.has_active_member {
        return String::from(
            "a unit or a disk of the group is active there without the lock; stop or unmount it (see its log)",
        );
    }
    if report.setup.lacks_unit {
        return String::from("a unit of the group is missing, masked or invalid there; install it again");
    }
    if reason == Reason::CheckFailed && report.candidacy.has_program {
        return String::from("--ready failed");
    }
    describe(reason)
}
