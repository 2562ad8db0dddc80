//! Connects the main thread to a rollout. The *rollout thread* takes the rollout lock and requests steps, and another
//! thread writes the host's report. So the main thread never waits for the network: it can always roll back, and pass
//! signals on.

use std::mem;
use std::path::{self, Path};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use crate::client::watch::{KeySet, Values};
use crate::client::{Client, Error, Refusal};
use crate::common::rollout::{Member, REPORT_TTL};
use crate::common::services::Reason;
use crate::tools::deliver::delivery::Supervisor;
use crate::tools::deliver::report::Warnings;
use crate::tools::deliver::rules::{
    Fault, HostRecord, HostState, Participant, ReportKey, Rollout, RolloutReport, Service, ServiceStep, Test,
};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::{BootTime, IDLE_WAIT};
use crate::tools::process::signals::{STOP_SIGNALS, Signals, call_before_death};
use crate::tools::process::waker::Waker;
use crate::tools::process::worker::start_thread;
use crate::tools::terminal::output::warn;

/// The pause after a report that could not be written.
const REPORT_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long the write of the host's record may delay the renewal of its report.
const RECORD_TIME_MAX: Duration = Duration::from_secs(REPORT_TTL.as_secs() / 5);
/// A clean exit waits this fraction of the client's timeout for the deletion of the host's record.
const EXIT_WAIT_DIVISOR: u32 = 5;
/// The longest such wait. systemd kills a process after 90 seconds.
const EXIT_WAIT_MAX: Duration = Duration::from_secs(60);

/// The link of a process without `--service`. It is global, because a signal can end the process from any thread.
/// The duration is the wait at a clean exit.
static LEAVES_AT_EXIT: OnceLock<(RolloutLink, Duration)> = OnceLock::new();

/// The main thread's handle to the threads of a rollout. It receives tasks from them, and returns the results.
#[derive(Clone, Default)]
pub(in crate::tools::deliver) struct RolloutLink {
    state: Arc<Mutex<LinkState>>,
    changed: Arc<Condvar>,
}

/// Work that the rollout thread gives to the main thread. `ServiceStep::Keep` and `ServiceStep::GoBack` have no task, because they
/// only end a trial that has begun.
pub(in crate::tools::deliver) enum Task {
    Adopt(KeySet),
    Test(Test),
    Try(KeySet),
    Exit(Failure),
}

/// The state of a host at the time when it joins a rollout.
pub(in crate::tools::deliver) struct Joiner<'a> {
    /// The directory or the cache file, which distinguishes this process from others on the same host.
    pub(in crate::tools::deliver) path: &'a Path,
    /// The value of `--service`. The record of a service outlasts even a clean exit.
    pub(in crate::tools::deliver) service: Option<&'a str>,
    /// The hash of the host's templates, if it has any.
    pub(in crate::tools::deliver) templates: Option<String>,
    /// The directory has no files yet. If the token may not take the rollout lock, the process then exits, instead of
    /// seeming to work.
    pub(in crate::tools::deliver) is_empty: bool,
    /// The cached keys of a program, and the time at which it starts with them unless it gets the rollout lock first.
    pub(in crate::tools::deliver) cached_start: Option<(Values, BootTime)>,
}

/// How far a process has come in joining a rollout.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::tools::deliver) enum LinkStage {
    /// The host may take the rollout lock before its program starts, to try the newest keys at once.
    #[default]
    EarlyTrial,
    FirstResult,
    /// The host has reached its first result (up to date, failed or stopped), or the cluster has denied it access.
    Following,
}

/// The state that the main thread shares with the threads of a rollout.
#[derive(Default)]
struct LinkState {
    stage: LinkStage,
    exit: Option<Failure>,
    next_step: Option<ServiceStep>,
    /// The result of the current step, until the rollout thread takes it.
    answer: Option<Result<(), Fault>>,
    /// The result of the last task, which answers `ServiceStep::Keep` or `ServiceStep::GoBack`. A trial that has passed its checks
    /// can still fail until it is kept.
    last_result: Option<Result<(), Fault>>,
    watched_keys: Option<Values>,
    has_new_keys: bool,
    unwritten_report: Option<String>,
    /// Why the host lacks the newest keys. The reason stays during further trials, until the host is up to date.
    trouble: Option<Reason>,
    is_denied: bool,
    /// The process is about to exit, and waits until the thread for reports has set `deletion`.
    is_leaving: bool,
    /// The result of deleting the host's record.
    deletion: Option<Result<(), Error>>,
}

/// The rollout thread's side of the link: a `Service` that passes each step to the main thread.
struct LinkedService {
    link: RolloutLink,
    waker: Waker,
    folder: String,
    warnings: Warnings,
    /// The directory has no files (see [`Joiner::is_empty`]). It is cleared when the host first holds the rollout lock.
    is_empty: bool,
    /// Whether this host's last report says that it still waits to try a change, or is trying it.
    is_pending: bool,
}

impl RolloutLink {
    /// Starts the rollout thread and the thread for reports. The host reports at once, but does not queue for the
    /// rollout lock before the first [`RolloutLink::show_keys`].
    pub(in crate::tools::deliver) fn start(
        client: &Client,
        rollout: Rollout,
        joiner: Joiner<'_>,
        signals: &Signals,
    ) -> Result<RolloutLink, Failure> {
        let Joiner { path, service, templates, is_empty, cached_start } = joiner;
        let link = RolloutLink::default();
        let path = path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let member = Member { host: client.host().name(), path: path.to_string_lossy().into_owned() };

        let reporter = link.clone();
        let own_rollout = rollout.clone();
        let own_member = member.clone();
        let record = HostRecord::new(&rollout, client.host(), service, &member);
        spawn_with(client, move |client| {
            reporter.keep_report(client, &own_rollout, &own_member, &record);
            let deletion = record.delete(&mut client.call());
            reporter.update(|state| state.deletion = Some(deletion));
        })?;
        if service.is_none() {
            let exit_wait = EXIT_WAIT_MAX.min(client.timeout() / EXIT_WAIT_DIVISOR);
            LEAVES_AT_EXIT.get_or_init(|| (link.clone(), exit_wait));
            call_before_death(|signal| {
                if STOP_SIGNALS.contains(&signal) {
                    leave_rollout();
                }
            });
        }

        let service = LinkedService {
            link: link.clone(),
            waker: signals.waker(),
            folder: rollout.folder(),
            warnings: Warnings::default(),
            is_empty,
            is_pending: true,
        };
        let mut participant = Participant::new(rollout, member, templates, service);
        let waker = signals.waker();
        let gate = link.clone();
        spawn_with(client, move |client| {
            let mut stage = LinkStage::FirstResult;
            if let Some((cached, starts_at)) = cached_start
                && participant.try_before_start(client, cached, starts_at)
            {
                stage = LinkStage::Following;
            }
            gate.enter(stage, &waker);
            gate.await_first_keys();
            loop {
                participant.advance(client);
            }
        })?;
        Ok(link)
    }

    pub(in crate::tools::deliver) fn stage(&self) -> LinkStage {
        self.lock().stage
    }

    pub(in crate::tools::deliver) fn trouble(&self) -> Option<Reason> {
        let state = self.lock();
        if state.is_denied { Some(Reason::Error) } else { state.trouble }
    }

    fn set_denied(&self, is_denied: bool, waker: &Waker) {
        if mem::replace(&mut self.lock().is_denied, is_denied) != is_denied {
            waker.wake();
        }
    }

    fn enter(&self, stage: LinkStage, waker: &Waker) {
        if mem::replace(&mut self.lock().stage, stage) != stage {
            waker.wake();
        }
    }

    pub(in crate::tools::deliver) fn show_keys(&self, values: Values) {
        self.update(|state| {
            state.watched_keys = Some(values);
            state.has_new_keys = true;
        });
    }

    pub(in crate::tools::deliver) fn take_task(&self) -> Option<Task> {
        let mut state = self.lock();
        if let Some(failure) = state.exit.take() {
            return Some(Task::Exit(failure));
        }
        let answer = match state.next_step.take()? {
            ServiceStep::Adopt(set) => return Some(Task::Adopt(set)),
            ServiceStep::Test(test) => return Some(Task::Test(test)),
            ServiceStep::Try(set) => return Some(Task::Try(set)),
            ServiceStep::Keep => state.last_result.take().expect("only a trial that has passed is kept"),
            // The trial may have been given up before it began.
            ServiceStep::GoBack(fault) => state.last_result.take().unwrap_or(Err(fault)),
        };
        state.answer = Some(answer);
        self.changed.notify_all();
        None
    }

    pub(in crate::tools::deliver) fn finish_task(&self, result: Result<(), Fault>) {
        self.update(|state| {
            state.last_result = Some(result.clone());
            state.offer(result);
        });
    }

    fn await_first_keys(&self) {
        drop(self.changed.wait_while(self.lock(), |state| state.watched_keys.is_none()));
    }

    /// Writes the host's `record`, and writes and renews its report, until the process leaves the rollout. The report's
    /// key then expires.
    fn keep_report(&self, client: &mut Client, rollout: &Rollout, member: &Member, record: &HostRecord) {
        let key = &rollout.new_report_key(client.host());
        let mut has_earlier_reports = true;
        let mut report_key = ReportKey::new(key);
        let mut is_record_due = true;
        let mut pause = IDLE_WAIT;
        loop {
            let newer = self.wait(pause, LinkState::interrupts_report).unwritten_report.take();
            let is_leaving = || self.lock().is_leaving;
            if is_leaving() {
                return;
            }
            if let Some(newer) = newer {
                report_key.set(newer);
                // A restore, or the operator, may have deleted the record.
                is_record_due = true;
            }

            // The record comes first, so that a host which has reported cannot vanish unnoticed.
            if is_record_due {
                let give_up_at = BootTime::now() + RECORD_TIME_MAX;
                let is_late = || is_leaving() || give_up_at.has_passed();
                is_record_due = record.keep(&mut client.call().unless(&is_late)).is_err();
            }
            let is_outdated = || self.lock().interrupts_report();
            pause = REPORT_RETRY_PAUSE;
            let Ok(due_at) = report_key.keep(client, &is_outdated) else { continue };
            if has_earlier_reports {
                let call = &mut client.call().unless(&is_outdated);
                has_earlier_reports = rollout.delete_earlier_reports(call, member, key).is_err();
            }
            if let Some(due_at) = due_at {
                pause = due_at.time_left();
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, change: impl FnOnce(&mut LinkState)) {
        change(&mut self.lock());
        self.changed.notify_all();
    }

    fn wait(&self, time: Duration, is_ready: impl Fn(&LinkState) -> bool) -> MutexGuard<'_, LinkState> {
        let waited = self.changed.wait_timeout_while(self.lock(), time, |state| !is_ready(state));
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

/// Deletes the record of a host without `--service`, before a clean exit. Does nothing for any other process.
pub(in crate::tools::deliver) fn leave_rollout() {
    let Some((link, exit_wait)) = LEAVES_AT_EXIT.get() else { return };
    link.update(|state| state.is_leaving = true);
    let deletion = link.wait(*exit_wait, |state| state.deletion.is_some()).deletion.clone();
    if deletion != Some(Ok(())) {
        warn(
            "cannot delete the record of this host; if keva rollout waits for it, run the command that it prints",
        );
    }
}

fn spawn_with(client: &Client, work: impl FnOnce(&mut Client) + Send + 'static) -> Result<(), Failure> {
    let mut client = client.another();
    start_thread(move || work(&mut client)).map(drop)
}

impl LinkState {
    /// Whether the thread for reports has more urgent work than the report that it has taken.
    fn interrupts_report(&self) -> bool {
        self.unwritten_report.is_some() || self.is_leaving
    }

    /// Passes a result to the rollout thread, unless that thread has already requested another step. It would mistake
    /// the result for that of the new step.
    fn offer(&mut self, answer: Result<(), Fault>) {
        if self.next_step.is_none() {
            self.answer = Some(answer);
        }
    }
}

impl Supervisor for RolloutLink {
    fn objection(&self) -> Option<Fault> {
        match self.lock().next_step.as_ref()? {
            ServiceStep::Keep => None,
            ServiceStep::GoBack(fault) => Some(fault.clone()),
            ServiceStep::Adopt(_) | ServiceStep::Test(_) | ServiceStep::Try(_) => {
                Some(Fault::new("this host has lost the lock of the rollout"))
            }
        }
    }

    fn approves(&self) -> bool {
        self.update(|state| state.offer(Ok(())));
        matches!(self.lock().next_step, Some(ServiceStep::Keep))
    }
}

impl Service for LinkedService {
    fn begin(&mut self, step: ServiceStep) {
        self.is_empty = false;
        self.link.update(|state| {
            if matches!(step, ServiceStep::Try(_)) {
                state.last_result = None;
            }
            state.next_step = Some(step);
            state.answer = None;
        });
        self.waker.wake();
    }

    fn await_result(&mut self, time: Duration) -> Option<Result<(), Fault>> {
        self.link.wait(time, |state| state.answer.is_some()).answer.take()
    }

    fn await_other_keys(&mut self, known: &Values, time: Duration) -> bool {
        self.warnings.clear();
        self.link.set_denied(false, &self.waker);
        if !self.is_pending {
            self.link.enter(LinkStage::Following, &self.waker);
        }
        let mut state = self.link.wait(time, |state| state.has_new_keys);
        state.has_new_keys = false;
        state.watched_keys.as_ref().is_some_and(|keys| keys != known)
    }

    fn report(&mut self, report: &RolloutReport) {
        self.is_pending = report.state.is_pending();
        if report.state == HostState::Stopped {
            warn("the rollout is stopped, so this host does not try the change; keva rollout shows why");
        }
        self.link.update(|state| {
            state.unwritten_report = Some(report.to_json());
            state.trouble = match report.state {
                HostState::Waiting | HostState::Trying => state.trouble,
                HostState::Current => None,
                HostState::Failed(_) => Some(Reason::ChangeFailed),
                HostState::Stopped => Some(Reason::RolloutStopped),
            };
        });
        self.waker.wake();
    }

    fn on_error(&mut self, error: &Error) {
        let must_exit = error.is_denied() && self.is_empty;
        let mut reason = error.to_string();
        if must_exit || error.is_refused(Refusal::Forbidden) {
            reason += &format!("; check the prefix, or give the token --write {}", self.folder);
        }
        if must_exit {
            self.link.lock().exit =
                Some(Failure::failed(format!("cannot take part in the rollout: {reason}")));
        } else {
            self.warnings.warn(format!("cannot take part in the rollout, still trying: {reason}"));
        }
        if error.is_denied() {
            self.link.set_denied(true, &self.waker);
            self.link.enter(LinkStage::Following, &self.waker);
        }
    }
}
