//! The text of the generated units.
//!
//! An upgrade of Keva does not rewrite them, so they have only settings, and all logic stays in the program.

use std::ffi::OsString;
use std::time::Duration;

use crate::common::services::Kind;
use crate::tools::failover::group::Group;
use crate::tools::failover::group::inspection::Inspection;
use crate::tools::failover::install::files::{ENDPOINT_SETTING, HEADER};
use crate::tools::failover::install::quoting::unit_command;
use crate::tools::failover::install::request::InstallRequest;
use crate::tools::failover::systemd::BOOT_TARGET;

/// The least time that a unit with `--grace` gets to stop. It is systemd's usual default, which a host may have lowered.
const STOP_TIME_MIN: Duration = Duration::from_secs(90);
/// The time that a wrapper gets after `--grace`, to kill its program and to release its lock.
const CLEANUP_TIME: Duration = Duration::from_secs(30);

/// The command prefix that starts the user's program without `CAP_KILL`. It need not drop the capabilities for floating
/// addresses, because Keva itself withholds those.
const WITHOUT_CAP_KILL: [&str; 3] = ["setpriv", "--inh-caps=-kill", "--"];

/// The command prefix that drops the capabilities for managing floating addresses, which systemd gives to all commands
/// of the unit.
const WITHOUT_ADDRESS_CAPS: [&str; 3] = ["setpriv", "--inh-caps=-net_admin,-net_raw", "--"];

/// The text of `keva-NAME.service`. `group` is empty without `--unit`.
pub(super) fn service_text(request: &InstallRequest, group: &Inspection, has_access_file: bool) -> String {
    let name = &request.name;
    let members = &group.units;
    let mut text = format!("{HEADER}\n# For your own settings, run: systemctl edit {}\n", name.unit());
    text += &format!("[Unit]\nDescription=Keva service {name}\n");
    text += &ordering(request, group);
    // The wrapper must start again however long an outage lasts.
    text += "StartLimitIntervalSec=0\n";

    // Even for root, only User= sets the home directory, in which the client remembers the nodes.
    text += &format!("\n[Service]\nUser={}\n", request.options.user());
    text += &format!("ExecStart={}\n", unit_command(&start_command(request, members, has_access_file)));
    if !request.options.endpoint.is_empty() {
        text += &format!("{ENDPOINT_SETTING}{}\n", request.options.endpoint.join(","));
    }
    match request.wrapper.kind() {
        Kind::Lock => text += &lock_settings(request, members),
        Kind::Once => text += "Type=oneshot\n",
        Kind::Env => text += &format!("StateDirectory=keva-{name}\n"),
        Kind::Pull | Kind::Hold => {}
    }
    text += &stop_time_limit(request);
    if request.wrapper.notifies_systemd() {
        // The units of --before then wait until the wrapper has restored the old files of an interrupted trial.
        text += "Type=notify\n";
    }

    // Only the wrapper gets SIGTERM, and passes it on once.
    text += "KillMode=mixed\n";
    if !request.is_job() {
        // 143 is the exit code of a program that SIGTERM has ended.
        text += "SuccessExitStatus=143\nRestart=always\nRestartSec=1\n";
        text += &format!("\n[Install]\nWantedBy={BOOT_TARGET}\n");
    }
    text
}

/// The text of `keva-NAME.timer`. The timer does not catch up on runs that it missed while this host was off, because
/// another host has run the job then.
/// `install` starts only the timer, and never the job.
pub(super) fn timer_text(request: &InstallRequest, time: &str) -> String {
    let mut text = format!("{HEADER}\n[Unit]\nDescription=Keva job {}\n", request.name);
    text += &format!("\n[Timer]\nOnCalendar={time}\nAccuracySec=1s\n");
    text + "\n[Install]\nWantedBy=timers.target\n"
}

/// The lines of the unit file that order its start relative to other units. At shutdown, systemd reverses the order.
fn ordering(request: &InstallRequest, group: &Inspection) -> String {
    let mut text = String::new();
    let mut earlier = Vec::new();
    if request.wrapper.kind() == Kind::Pull {
        // After a power cut, untested firewall rules may block the network until the pull restores the good ones.
        earlier.push("nftables.service");
    } else {
        // The lock is released before the node stops. With Requires=, each restart of the node would stop the service.
        text += "Wants=network-online.target\n";
        earlier.extend(["network-online.target", "keva.service"]);
    }
    if request.wrapper.stop_script().is_some() || request.is_group() {
        earlier.push("dbus.service");
    }
    if request.wrapper.stop_script().is_some() {
        earlier.push("docker.service");
    }
    if request.is_group() {
        // Clients of network storage, such as open-iscsi, stop after this target.
        earlier.push("remote-fs-pre.target");
    }
    if group.order.is_late {
        // Otherwise that target would wait for this unit. At such a cycle, systemd drops one of the jobs by chance.
        earlier.push(BOOT_TARGET);
    }
    // Keva's stop of a member lifts that member's own order. At a shutdown, Docker would otherwise stop beside it.
    for dependency in &group.order.dependencies {
        if !earlier.contains(&dependency.as_str()) {
            earlier.push(dependency);
        }
    }
    earlier.extend(group.units.iter().map(String::as_str));

    let later = &request.options.before;
    earlier.retain(|unit| later.iter().all(|other| other != unit));
    if !earlier.is_empty() {
        text += &format!("After={}\n", earlier.join(" "));
    }
    if !later.is_empty() {
        text += &format!("Before={}\n", later.join(" "));
    }
    text
}

fn start_command(request: &InstallRequest, members: &[String], has_access_file: bool) -> Vec<OsString> {
    let mut words = vec![OsString::from(&request.keva)];
    words.extend(request.wrapper.words());
    for member in members {
        words.extend(["--unit".into(), member.into()]);
    }
    if has_access_file {
        words.extend(["--access-file".into(), request.name.access_path().into()]);
    }
    if !request.options.endpoint.is_empty() {
        words.extend(["--endpoint".into(), request.options.endpoint.join(",").into()]);
    }
    if request.wrapper.has_command() {
        words.push("--".into());
    }
    if needs_cap_kill(request) {
        words.extend(WITHOUT_CAP_KILL.map(OsString::from));
    }
    words.extend_from_slice(request.wrapper.command());
    words
}

/// Whether the wrapper needs `CAP_KILL` to stop the processes that its program starts with sudo.
fn needs_cap_kill(request: &InstallRequest) -> bool {
    request.wrapper.kind() == Kind::Lock && request.wrapper.has_command() && !request.options.runs_as_root()
}

fn lock_settings(request: &InstallRequest, members: &[String]) -> String {
    // The wrapper stays in memory, so that a hanging disk does not delay the stop of its program.
    let mut text = String::from("LimitMEMLOCK=64M\n");
    if needs_cap_kill(request) {
        text += "AmbientCapabilities=CAP_KILL\n";
    }
    let mut stop_prefix: &[&str] = &[];
    if !request.wrapper.addresses().is_empty() && !request.options.runs_as_root() {
        text += "AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW\n";
        stop_prefix = &WITHOUT_ADDRESS_CAPS;
    }

    // ExecStopPost= stops the service even if the wrapper was killed.
    // After an orderly stop, it runs a second time. Docker then logs a harmless "No such container".
    if let Some(script) = request.wrapper.stop_script() {
        let words = [stop_prefix, &["/bin/sh", "-c", script]].concat();
        text += &format!("ExecStopPost={}\n", unit_command(&words));
    }
    if request.is_group() {
        let mut words = vec![request.keva.display().to_string()];
        words.extend(Group::new(request.name.as_str(), members).stop_arguments());
        text += &format!("ExecStopPost={}\n", unit_command(&words));
        text += &format!("RuntimeDirectory=keva-{}\n", request.name);
    }
    text
}

/// The setting that gives the wrapper all the time that it may need to stop. It is empty if the user has named no time.
fn stop_time_limit(request: &InstallRequest) -> String {
    if request.wrapper.stop_script().is_some() || request.is_group() {
        // The wrapper keeps the lock for as long as the stop fails.
        // A shutdown still waits at most 30 minutes: that is systemd's limit for reboot.target.
        return String::from("TimeoutStopSec=infinity\n");
    }
    let Some(grace) = request.wrapper.grace() else { return String::new() };
    format!("TimeoutStopSec={}\n", grace.saturating_add(CLEANUP_TIME).max(STOP_TIME_MIN).as_secs())
}
