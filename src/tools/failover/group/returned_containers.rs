//! Stops the containers that their engine has started on a standby, as a restart policy does after a power cut.
//!
//! A member's `ExecStopPost=` stops its containers, but systemd runs that only after a start of the member. So a standby
//! copies those commands into a temporary unit. systemd then reads their quotes, prefixes and variables as usual.
//!
//! Members without containers are left alone, because their `ExecStopPost=` may release what the active host uses.

use std::fs;
use std::iter::once;
use std::path::Path;
use std::thread;
use std::time::Duration;

use crate::tools::failover::group::containers::calls_container_client;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit::Unit;
use crate::tools::failover::systemd::unit_file::UnitFile;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::terminal::output::warn;

/// The directory for units that last until the next boot.
const RUNTIME_UNIT_DIRECTORY: &str = "/run/systemd/system";
/// What the name of a temporary unit has before that of its member. No service has a colon in its name.
const UNIT_PREFIX: &str = "keva:cleanup-";
/// The settings of a member that decide which engine and which containers its commands find.
const COPIED_SETTINGS: [&str; 9] = [
    "User",
    "Group",
    "SupplementaryGroups",
    "WorkingDirectory",
    "Environment",
    "EnvironmentFile",
    "PassEnvironment",
    "UnsetEnvironment",
    "ExecSearchPath",
];
/// The specifiers that depend on a unit's name or file, and that the copy would get wrong: see systemd.unit(5).
const UNCOPIED_SPECIFIERS: [&str; 7] = ["%P", "%j", "%J", "%f", "%y", "%Y", "%d"];
/// How often the commands of a member are tried. An engine may count as started before it answers.
const ATTEMPTS_MAX: u32 = 3;
/// The pause between two attempts.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);
/// How long all attempts for a member may take, including the wait for an engine that is starting.
const CLEANUP_TIME_MAX: Duration = Duration::from_secs(60);

/// Runs the `ExecStopPost=` of each member that calls a container client. The members must have stopped.
pub(super) fn stop_containers(units: &[String], systemctl: Systemctl<'_>) -> Result<(), Failure> {
    for name in units.iter().rev() {
        let member = systemctl.show(name)?;
        if has_cleanup(&member) {
            run_cleanup(&member, systemctl)?;
        }
    }
    Ok(())
}

fn has_cleanup(member: &Unit) -> bool {
    calls_container_client(member) && !member.text("ExecStopPost").is_empty()
}

/// A specifier with which the cleanup of this member would name other things than the member does.
pub(super) fn find_uncopied_specifier<'a>(
    member: &Unit,
    files: impl Iterator<Item = &'a UnitFile>,
) -> Option<&'static str> {
    if !has_cleanup(member) {
        return None;
    }
    let settings = files.flat_map(UnitFile::service_settings);
    let copied =
        settings.filter(|(setting, _)| *setting == "ExecStopPost" || COPIED_SETTINGS.contains(setting));
    let mut parts = copied.flat_map(|(_, value)| value.split("%%"));
    parts.find_map(|part| UNCOPIED_SPECIFIERS.into_iter().find(|specifier| part.contains(specifier)))
}

/// Runs the `ExecStopPost=` of one member. Its failure is only logged: many such commands fail if there is no container.
fn run_cleanup(member: &Unit, systemctl: Systemctl<'_>) -> Result<(), Failure> {
    let name = format!("{UNIT_PREFIX}{}", member.name());
    let path = Path::new(RUNTIME_UNIT_DIRECTORY).join(&name);
    let files: Vec<UnitFile> = once(member.read_own_file()).chain(member.read_drop_ins()).collect();
    let result = match fs::write(&path, cleanup_text(member, &files)) {
        Ok(()) => start(&name, systemctl),
        Err(error) => Err(Failure::failed(format!("cannot write {}: {error}", path.display()))),
    };
    if let Err(failure) = result {
        warn(&format!(
            "the ExecStopPost= of {} has failed on this standby ({failure}); check that none of its containers runs here",
            member.name()
        ));
        // A command that hangs must not stop the containers later, when this host is active.
        if !systemctl.show(&name)?.is_down() {
            systemctl.run(&["stop", "--", &name])?;
        }
    }
    // The next start replaces a file that is left.
    let _ = fs::remove_file(&path);
    Ok(())
}

/// Starts the temporary unit, and waits for its end. It waits for units that are starting, but starts none.
fn start(name: &str, systemctl: Systemctl<'_>) -> Result<(), Failure> {
    let deadline = BootTime::now() + CLEANUP_TIME_MAX;
    let request = ["start", "--job-mode=ignore-requirements", "--", name];
    let mut attempts = 0;
    loop {
        attempts += 1;
        match systemctl.run_within(&request, deadline.time_left()) {
            Ok(_) => return Ok(()),
            Err(failure) if attempts == ATTEMPTS_MAX || deadline.has_passed() => return Err(failure),
            Err(_) => thread::sleep(ATTEMPT_PAUSE),
        }
    }
}

/// The text of the temporary unit. `files` are the member's own file and its drop-ins.
fn cleanup_text(member: &Unit, files: &[UnitFile]) -> String {
    // systemd forgets the unit even after a failure, so the next start reads the file again.
    let mut text = format!(
        "[Unit]\nDefaultDependencies=no\nCollectMode=inactive-or-failed\nAfter={}\n\
         [Service]\nType=oneshot\nTimeoutStopSec=1\n",
        member.list("After").join(" ")
    );
    for (setting, value) in files.iter().flat_map(UnitFile::service_settings) {
        let value = expand_names(value, member.name());
        if setting == "ExecStopPost" {
            text += &format!("ExecStart={value}\n");
        } else if COPIED_SETTINGS.contains(&setting) {
            text += &format!("{setting}={value}\n");
        }
    }
    text
}

/// Replaces the specifiers that stand for the member's name: see systemd.unit(5). The temporary unit has the member's
/// instance, so `%i` can stay.
fn expand_names(value: &str, unit: &str) -> String {
    let name = unit.replace('\\', r"\\");
    let stem = name.trim_end_matches(".service");
    let prefix = stem.split('@').next().unwrap_or(stem);
    let mut parts = Vec::new();
    for part in value.split("%%") {
        parts.push(part.replace("%n", &name).replace("%N", stem).replace("%p", prefix));
    }
    parts.join("%%")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::failover::group::rules::tests::service;

    #[test]
    fn only_the_names_of_the_member_are_expanded() {
        assert_eq!(
            expand_names("rm %t/%N.cid %n %p-%i 100%%n", "app@one.service"),
            "rm %t/app@one.cid app@one.service app-%i 100%%n"
        );
    }

    #[test]
    fn only_a_copied_setting_can_have_a_wrong_specifier() {
        let member = service(&["/usr/bin/docker run web"], "ExecStopPost=stop");
        for (settings, specifier) in [
            ("ExecStopPost=docker stop %P", Some("%P")),
            ("WorkingDirectory=%Y", Some("%Y")),
            ("ExecStopPost=docker stop %n %N %p %i %I %t 100%%d", None),
            ("ExecStart=docker run %P", None),
        ] {
            let file = UnitFile::parse("", &format!("[Service]\n{settings}"));
            assert_eq!(find_uncopied_specifier(&member, once(&file)), specifier, "{settings}");
        }
    }

    #[test]
    fn the_settings_of_a_container_are_not_those_of_its_unit() {
        let member = Unit::parse("Id=web.service\nActiveState=inactive").expect("it has a state");
        let quadlet = "[X-Container]\nUser=1000\n[Service]\nEnvironment=UNIT=%n\nExecStart=podman run\n\
                       ExecStopPost=-podman rm";
        let text = cleanup_text(&member, &[UnitFile::parse("", quadlet)]);
        assert!(text.ends_with("=1\nEnvironment=UNIT=web.service\nExecStart=-podman rm\n"), "{text}");
    }
}
