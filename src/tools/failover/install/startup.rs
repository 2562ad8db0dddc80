//! Starts an installed service, and waits until the cluster shows that it works on this host.

use std::thread;
use std::time::Duration;

use crate::client::Client;
use crate::common::services::HostState;
use crate::common::util::text::for_terminal;
use crate::tools::failover::install::request::InstallRequest;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::capture::{TOOL_TIMEOUT, capture};
use crate::tools::process::signals::Signals;
use crate::tools::reporting::rules::reported_name;
use crate::tools::terminal::output::warn;

/// How long `keva service install` waits for the cluster to show this host as active or ready.
const START_TIMEOUT: Duration = Duration::from_secs(2 * 60);
/// The shorter limit of that wait if the host is sick, which usually lasts until the operator repairs something.
const SICK_TIMEOUT: Duration = Duration::from_secs(30);
/// The time that each `--unit` adds to the wait for the service to start. It is systemd's default start timeout.
const MEMBER_START_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the service's program must stay active for its start to count as a success. Even a program with a wrong
/// option is active for a moment before it exits.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// After this time, the user is told what the command waits for.
const NOTICE_AFTER: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How many lines of the journal are shown after a failure.
const LOG_LINES_MAX: usize = 10;

/// The state of the newly started service on this host, as the cluster shows it.
enum StartProgress {
    Active,
    Ready,
    /// The host is neither active nor ready yet.
    Pending {
        reason: String,
        is_sick: bool,
    },
}

/// Starts the unit unless it runs. Returns the resulting state in words.
pub(super) fn start(
    request: &InstallRequest,
    client: &mut Client,
    signals: &Signals,
) -> Result<String, Failure> {
    let systemctl = Systemctl::new(signals);
    let unit = request.enabled_unit();
    let result = systemctl.run_within(&["start", &unit], START_TIMEOUT).and_then(|_| {
        if request.is_job() { next_run(&unit, systemctl) } else { await_service(request, client, systemctl) }
    });
    if result.is_err() {
        show_log(&unit, signals);
    }
    result
}

fn next_run(timer: &str, systemctl: Systemctl<'_>) -> Result<String, Failure> {
    let timer = systemctl.show(timer)?;
    match timer.text("SubState") {
        "waiting" => Ok(format!("the next start is on {}", timer.text("NextElapseUSecRealtime"))),
        "running" => Ok(String::from("the job is running")),
        _ => Err(Failure::failed("the timer will never start the job; check that --at is not in the past")),
    }
}

fn await_service(
    request: &InstallRequest,
    client: &mut Client,
    systemctl: Systemctl<'_>,
) -> Result<String, Failure> {
    let unit = request.name.unit();
    let host = reported_name(client.host());
    let at_start = systemctl.show(&unit)?;
    let started_at = BootTime::now();
    let time_for_members: Duration = request.wrapper.units().iter().map(|_| MEMBER_START_TIMEOUT).sum();
    let has_program = request.wrapper.has_command() || request.is_group();
    let mut active_since = None;
    let mut last_notice = String::new();
    loop {
        let progress = read_progress(request.name.as_str(), &host, client);
        let current = systemctl.show(&unit)?;
        if !current.is_up() || current.text("InvocationID") != at_start.text("InvocationID") {
            return Err(Failure::failed(format!("{unit} has exited after its start")));
        }

        match progress {
            StartProgress::Ready => return Ok(format!("{host} is ready")),
            StartProgress::Active => {
                if !has_program || active_since.get_or_insert(BootTime::now()).elapsed() >= SETTLE_TIME {
                    return Ok(format!("{host} is active"));
                }
            }
            StartProgress::Pending { reason, is_sick } => {
                let timeout = if is_sick { SICK_TIMEOUT } else { START_TIMEOUT + time_for_members };
                if started_at.elapsed() >= timeout {
                    return Err(Failure::failed(reason));
                }
                if started_at.elapsed() >= NOTICE_AFTER && reason != last_notice {
                    warn(&format!("waiting: {reason}"));
                    last_notice = reason;
                }
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn read_progress(service: &str, host: &str, client: &mut Client) -> StartProgress {
    let verdict = match client.call().verdict(service) {
        Ok(verdict) => verdict,
        Err(error) => return StartProgress::Pending { reason: error.reason, is_sick: false },
    };
    let mut reported_state = None;
    for own in verdict.hosts.iter().filter(|other| other.name == host) {
        match own.state {
            HostState::Active => return StartProgress::Active,
            HostState::Ready => return StartProgress::Ready,
            state if own.since.is_some() => reported_state = Some(state),
            _ => {}
        }
    }

    let reason = match verdict.complaint_about(host) {
        Some(text) if reported_state.is_some() => for_terminal(text),
        _ => format!("{host} has not reported yet"),
    };
    StartProgress::Pending { reason, is_sick: reported_state == Some(HostState::Sick) }
}

/// Shows the end of the unit's log, which usually has the cause of a failure. A host may have no journal.
fn show_log(unit: &str, signals: &Signals) {
    let lines = format!("--lines={LOG_LINES_MAX}");
    let command = ["journalctl", "--quiet", "--output=cat", &lines, "--unit", unit];
    for line in capture(&command, TOOL_TIMEOUT, signals).unwrap_or_default().lines() {
        warn(&format!("log: {}", for_terminal(line)));
    }
}
