//! The option `--service`. Reporting must never delay the user's command. So [`report`] only changes a status in
//! memory, and a thread with its own connection sends the newest one. Only the exit waits for that thread, and no error
//! of it changes the exit code.
//!
//! The status is global, because a signal can end the process from any thread. `rules` decides what is written, and
//! when.

pub(in crate::tools) mod program;
pub mod rules;

use std::ffi::OsString;
use std::fs;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use clap::{ArgGroup, Args};
use rustix::process::geteuid;

use crate::client::{Client, Error};
use crate::common::services::{Kind, NAME_RULE, Reason, folder_of, is_name, short_checksum};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::job::Job;
use crate::tools::process::signals::{Signals, call_before_death};
use crate::tools::process::worker::{IdleWorker, Shared};
use crate::tools::reporting::program::can_execute;
use crate::tools::reporting::rules::{OwnStatus, REPORT_INTERVAL, Reporter, Round};
use crate::tools::terminal::output::{is_attended, warn};

/// How long the exit of this process waits for the last report to be written, even after a signal.
const EXIT_WAIT: Duration = Duration::from_secs(2);

static REPORTING: Mutex<Option<Arc<Shared<Reporting>>>> = Mutex::new(None);
static FINISHED: Condvar = Condvar::new();

#[derive(Args, Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::tools) struct ServiceOption {
    /// Report to keva services under this name; the token needs --write _services/NAME/
    #[arg(long, value_name = "NAME", value_parser = service_name)]
    service: Option<String>,
}

/// The state that the reporting thread shares with the other threads.
struct Reporting {
    status: OwnStatus,
    exit_by: BootTime,
    /// The deadline from [`extend_exit_wait`].
    extended_until: BootTime,
    is_finished: bool,
}

pub(in crate::tools) fn service_name(text: &str) -> Result<String, &'static str> {
    if is_name(text) { Ok(text.to_owned()) } else { Err(NAME_RULE) }
}

impl ServiceOption {
    pub(in crate::tools) fn name(&self) -> Option<&str> {
        self.service.as_deref()
    }

    /// Makes `--service` require the option `other`, for a command that is a service only with that option.
    pub(in crate::tools) fn only_with(other: &'static str) -> ArgGroup {
        ArgGroup::new("reporting").arg("service").requires(other)
    }

    /// Runs `work`, the body of a command such as `keva hold`, and reports its status meanwhile if `--service` is
    /// given. The report also says if the program of `command` is not executable.
    pub(in crate::tools) fn run(
        &self,
        kind: Kind,
        command: &[OsString],
        client: Client,
        signals: &Signals,
        work: impl FnOnce(Client) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.run_from(
            OwnStatus::new(BootTime::now(), kind, !command.is_empty()),
            command,
            client,
            signals,
            work,
        )
    }

    /// Like [`ServiceOption::run`], with the status for the first report.
    pub(in crate::tools) fn run_from(
        &self,
        mut status: OwnStatus,
        command: &[OsString],
        client: Client,
        signals: &Signals,
        work: impl FnOnce(Client) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let Some(service) = self.service.clone() else { return work(client) };
        let worker = match IdleWorker::start(signals.waker()) {
            Ok(worker) => worker,
            Err(failure) => {
                warn(&format!("cannot report the service {service}: {failure}"));
                return work(client);
            }
        };

        // `keva lock` has a checksum of its own for its command.
        let job_command = if status.kind == Kind::Once { command } else { &[] };
        status.runner_checksum = runner_checksum(geteuid().as_raw(), job_command);

        let mut own_client = client.another();
        // Reports are not counted as writes of the process. They must not turn "nothing was applied" into "unknown".
        own_client.writes = Arc::default();
        let command = command.to_vec();
        let reporting = Reporting {
            status,
            exit_by: BootTime::NEVER,
            extended_until: BootTime::default(),
            is_finished: false,
        };
        let worker =
            worker.run(reporting, move |shared| keep_reporting(&service, &command, own_client, shared));
        *REPORTING.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&worker.shared));
        call_before_death(|_| finish(Some(Reason::Signal)));

        let result = work(client);
        signals.defer().keep_until_exit();
        finish(result.as_ref().err().and_then(Failure::reason_for_service));
        await_extension(&worker.shared, signals);
        result
    }
}

/// Computes [`Record::runner_checksum`](crate::common::services::Record::runner_checksum) for this machine.
pub(in crate::tools) fn runner_checksum(user_id: u32, job_command: &[OsString]) -> u32 {
    let command = short_checksum(job_command.iter().map(|word| word.as_encoded_bytes()));
    crc32c::crc32c(&[&machine_id()[..], &user_id.to_be_bytes(), &command.to_be_bytes()].concat())
}

/// The ID that tells this machine from another one with its name: see machine-id(5). Empty if the system has none.
pub(in crate::tools) fn machine_id() -> Vec<u8> {
    fs::read("/etc/machine-id").unwrap_or_default().trim_ascii().to_vec()
}

fn current() -> Option<Arc<Shared<Reporting>>> {
    REPORTING.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Whether this process reports a service.
pub(in crate::tools) fn is_reporting() -> bool {
    current().is_some()
}

/// Updates the status that this process reports. `change` gets the current time. Does nothing without `--service`.
pub(in crate::tools) fn report(change: impl FnOnce(&mut OwnStatus, BootTime)) {
    let Some(shared) = current() else { return };
    let mut reporting = shared.lock();
    if reporting.status.has_exited() {
        return;
    }
    let before = reporting.status.clone();
    change(&mut reporting.status, BootTime::now());
    if reporting.status != before {
        shared.wake_worker();
    }
}

/// Sets the deadline until which the exit of this process waits for the last report to be written.
pub(in crate::tools) fn exit_by(deadline: BootTime) {
    if let Some(shared) = current() {
        shared.lock().exit_by = deadline;
    }
}

/// Lets the exit wait for the last report to be written until `deadline`. A signal shortens that wait to [`EXIT_WAIT`].
pub(in crate::tools) fn extend_exit_wait(deadline: BootTime) {
    if let Some(shared) = current() {
        shared.lock().extended_until = deadline;
    }
}

fn await_extension(shared: &Shared<Reporting>, signals: &Signals) {
    let deadline = shared.lock().extended_until;
    while !deadline.has_passed() && !signals.is_pending() && !shared.lock().is_finished {
        Job::new(signals).wait(deadline);
    }
}

fn finish(reason: Option<Reason>) {
    report(|status, now| {
        if let Some(reason) = reason {
            status.end(now, reason);
        }
        status.exit();
    });

    let Some(shared) = current() else { return };
    let mut reporting = shared.lock();
    reporting.exit_by = reporting.exit_by.min(BootTime::now() + EXIT_WAIT);
    let time_left = reporting.exit_by.time_left();
    let must_wait = |reporting: &mut Reporting| reporting.status.has_facts() && !reporting.is_finished;
    drop(FINISHED.wait_timeout_while(reporting, time_left, must_wait));
}

fn keep_reporting(service: &str, command: &[OsString], mut client: Client, shared: &Shared<Reporting>) {
    let mut reporter = Reporter::new(client.host(), service);
    let mut has_warned = false;
    while !shared.is_dismissed() {
        // A file system can hang, so this happens outside the mutex.
        let lacks_program = !can_execute(command);
        shared.lock().status.lacks_program = lacks_program;

        let is_last = shared.lock().status.has_exited();
        let result = reporter.advance(&mut client.call(), &|| shared.lock().status.clone());
        if let Err(error) = &result
            && !has_warned
        {
            has_warned = true;
            warn_of(service, error);
        }
        match result {
            Ok(Round::Again) => {}
            Ok(Round::Finished) => break,
            Err(_) if is_last => break,
            Ok(Round::Pause) | Err(_) => shared.pause(REPORT_INTERVAL),
        }
    }
    shared.tell_main(|reporting| reporting.is_finished = true);
    FINISHED.notify_all();
}

fn warn_of(service: &str, error: &Error) {
    if !error.is_denied() {
        warn(&format!("cannot report the service {service}, still trying: {error}"));
    } else if is_attended() {
        warn(&format!(
            "cannot report the service {service}: {error}; give the token --write {}",
            folder_of(service)
        ));
    }
}
