//! Executes the steps from the grant of a lock to its release. [`Tenure`] decides their order.

use std::time::Duration;

use crate::client::Client;
use crate::client::lock::LockKey;
use crate::common::services::Reason;
use crate::tools::failover::group::Group;
use crate::tools::failover::lock::address::keeper::{AddressKeeper, OBSTACLE_INTERVAL};
use crate::tools::failover::lock::check::{BackgroundCheck, Check};
use crate::tools::failover::lock::ending::{Ending, announce_end};
use crate::tools::failover::lock::ranks::Lookout;
use crate::tools::failover::lock::renewer::Renewer;
use crate::tools::failover::lock::stop_command::StopCommand;
use crate::tools::failover::lock::workload::Workload;
use crate::tools::failover::rules::{
    Ranking, Tenure, TenureEnd, TenureFacts, TenureOptions, TenureOutcome, TenureStep,
};
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::job::Job;
use crate::tools::process::running_command::Protection;
use crate::tools::process::shutdown::{SURVIVAL_TIME, Shutdown};
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::IdleWorker;
use crate::tools::reporting::{exit_by, report};
use crate::tools::terminal::output::{is_attended, warn};

/// The default of `--grace` when a group moves. It is so long that only the time limits of the units themselves apply.
const GROUP_MOVE_GRACE: Duration = Duration::from_secs(24 * 60 * 60);

/// What a host runs while it holds the lock: addresses, command, health checks and stop command.
pub(super) struct Duties<'a> {
    pub(super) addresses: Option<&'a AddressKeeper>,
    /// With a group, the host is active, and is checked, only after the start of its units.
    pub(super) workload: &'a Workload,
    pub(super) grace: Option<Duration>,
    pub(super) stop_command: Option<StopCommand>,
    /// The health check that runs beside the command.
    pub(super) check: Option<Check>,
    /// The health check from the wait for the lock, which keeps running if there is no command.
    pub(super) standby_check: Option<&'a BackgroundCheck>,
    pub(super) ranking: Option<&'a Ranking>,
    /// How long to try to release a lost lock: see [`TenureOptions::release_timeout`].
    pub(super) release_timeout: Option<Duration>,
}

/// A held lock with its command and threads. It executes the steps that its `Tenure` decides. The caller must defer
/// signals.
pub(super) struct Holding<'a> {
    /// The name of the lock, as the user has written it.
    name: &'a str,
    /// The key of the lock. With `--slots`, it is below `name`.
    key: String,
    environment: [(&'static str, String); 3],
    duties: Duties<'a>,
    tenure: Tenure,
    renewer: Renewer,
    lookout: Option<Lookout>,
    job: Job<'a>,
    signals: &'a Signals,
    /// The explanation to show if the lock was lost, as it was known before the release.
    cause_of_loss: String,
}

impl<'a> Holding<'a> {
    /// Begins to renew the lock.
    pub(super) fn begin(
        name: &'a str,
        mut lock: LockKey,
        client: Client,
        worker: IdleWorker,
        duties: Duties<'a>,
        signals: &'a Signals,
    ) -> Holding<'a> {
        lock.stops_at_once = !duties.workload.has_program();
        let lookout =
            duties.ranking.and_then(|ranking| Lookout::start(ranking, &lock, client.another(), signals));
        let options = TenureOptions {
            ttl: lock.ttl,
            has_command: duties.workload.has_program(),
            has_stop_command: duties.stop_command.is_some(),
            may_yield: lookout.is_some(),
            timeout: client.timeout(),
            release_timeout: duties.release_timeout,
        };
        Holding {
            name,
            key: lock.key.clone(),
            environment: [
                ("KEVA_LOCK_KEY", lock.key.clone()),
                ("KEVA_LOCK_VALUE", lock.value.clone()),
                ("KEVA_LOCK_REVISION", lock.revision.to_string()),
            ],
            duties,
            lookout,
            tenure: Tenure::new(options),
            renewer: Renewer::start(worker, client, lock),
            job: Job::new(signals),
            signals,
            cause_of_loss: String::new(),
        }
    }

    pub(super) fn run(mut self) -> Ending<'a> {
        loop {
            if let Some(must_give_way) =
                self.lookout.as_ref().and_then(|lookout| lookout.take_answer(&self.tenure))
            {
                self.tenure.on_rank_lookup(BootTime::now(), must_give_way);
            }
            if let Some(has_succeeded) = self.duties.stop_command.as_mut().and_then(StopCommand::take_result)
            {
                self.tenure.on_stop_ended(BootTime::now(), has_succeeded);
            }

            let facts = self.facts();
            let step = self.tenure.next_step(BootTime::now(), &facts);
            self.report(&facts);
            match step {
                TenureStep::LookUpRanks => {
                    self.lookout.as_ref().expect("the tenure may yield").ask(&self.tenure);
                }
                TenureStep::AddAddresses => self.add_addresses(),
                TenureStep::StartCommand => self.start_command(),
                TenureStep::Wait(until) => self.wait(until, &facts),
                TenureStep::TerminateCommand { default_grace } => self.terminate(default_grace),
                TenureStep::StopCommand { kill_at } => self.job.stop(kill_at),
                TenureStep::RunStop => self.stop_command().start(),
                TenureStep::KillStop => self.stop_command().kill(),
                TenureStep::RemoveAddresses(outcome) => self.remove_addresses(&outcome),
                TenureStep::Release { within } => self.renewer.release(within),
                TenureStep::Finish(outcome) => return self.finish(outcome, facts),
            }
        }
    }

    fn facts(&self) -> TenureFacts {
        let Duties { addresses, check, standby_check, .. } = &self.duties;
        TenureFacts {
            deadlines: self.renewer.deadlines(),
            renewer: self.renewer.stage(),
            admission: self.renewer.admission(),
            are_addresses_settled: addresses.is_none_or(AddressKeeper::is_settled),
            obstacle: addresses.and_then(AddressKeeper::obstacle),
            is_sick: check.as_ref().is_some_and(|check| check.health.is_sick())
                || standby_check.is_some_and(|check| !check.is_passing()),
            may_be_outranked: self.lookout.as_ref().is_some_and(Lookout::may_be_outranked),
            has_signal: self.signals.is_pending(),
            has_forwarded_signal: self.job.exit().is_some_and(|exit| exit.was_asked_to_stop()),
            command: self.job.shutdown(),
        }
    }

    fn report(&self, facts: &TenureFacts) {
        let has_passed_check = self.duties.check.as_ref().is_none_or(|check| check.health.is_passing());
        let is_starting =
            self.job.is_starting() || self.duties.workload.group().is_some_and(Group::is_starting);
        let is_ready = has_passed_check && !is_starting;
        let command_end = match self.job.start_failure() {
            Some(_) => Some(Reason::NotStarted),
            None => self.job.exit().map(|exit| exit.reason()),
        };
        report(|status, now| status.follow(now, &self.tenure, facts, is_ready, command_end));
    }

    fn terminate(&mut self, default_grace: Duration) {
        let is_group_move =
            self.duties.workload.group().is_some() && self.tenure.end() == Some(&TenureEnd::Claimed);
        self.job.terminate(if is_group_move { GROUP_MOVE_GRACE } else { default_grace });
    }

    fn add_addresses(&self) {
        if let Some(addresses) = self.duties.addresses {
            addresses.add(&self.renewer);
        }
    }

    fn start_command(&mut self) {
        let shutdown = self.tenure.new_shutdown(self.duties.grace);
        let environment = self.environment.clone();
        let command = self.duties.workload.command();
        self.job.start(&command, Protection::Guard, shutdown, |process| process.envs(environment));
    }

    fn stop_command(&mut self) -> &mut StopCommand {
        self.duties.stop_command.as_mut().expect("the tenure knows whether there is one")
    }

    fn wait(&mut self, mut until: BootTime, facts: &TenureFacts) {
        if let Some(stop_command) = &mut self.duties.stop_command {
            stop_command.warn_of_failure(facts.is_safe(BootTime::now()));
        }
        if self.duties.addresses.is_some() {
            until = until.min(BootTime::now() + OBSTACLE_INTERVAL);
        }
        if let (Some(check), Some(_)) = (&self.duties.check, facts.command) {
            until = until.min(check.due_at());
        }

        let was_over = self.job.is_over();
        self.job.wait_before(until, facts.deadlines.give_up_at);
        let Some(command) = self.job.shutdown() else { return };
        if let Some(check) = &mut self.duties.check {
            if command.undisturbed_until(SURVIVAL_TIME).has_passed() {
                if self.duties.workload.group().is_some_and(Group::is_starting) {
                    check.delay_start();
                }
                check.advance();
            } else {
                check.postpone();
            }
        }
        if command.is_over() && !was_over {
            self.on_command_over(command);
        }
    }

    fn on_command_over(&self, command: Shutdown) {
        if command.kill_at().is_some() || command.was_killed() {
            // Pending signals asked for a stop, which has now happened. They must not cut the release short.
            while self.signals.take().is_some() {}
        }

        // A service that puts itself into the background looks like one that has ended.
        let has_ended_well =
            self.job.exit().is_some_and(|exit| exit.has_succeeded() && !exit.was_asked_to_stop());
        if has_ended_well && !command.was_stopped() && self.duties.stop_command.is_some() && is_attended() {
            warn(
                "the command has exited, so the stop command runs; a service must stay in the foreground, as with \
                 docker run without -d, or systemctl start --wait",
            );
        }
    }

    fn remove_addresses(&mut self, outcome: &TenureOutcome) {
        self.cause_of_loss = self.renewer.cause_of_loss();
        if !self.duties.workload.has_program() {
            announce_end(self.name, &outcome.end, &self.cause_of_loss);
        }
        if let (Some(stop_command), Some(command)) = (self.duties.stop_command.take(), self.job.shutdown())
            && outcome.hindrance.is_none()
        {
            // The user does not write a group's stop command, and so needs no advice about it.
            stop_command.report_success(command.was_killed() && self.duties.workload.group().is_none());
        }
        if let Some(addresses) = self.duties.addresses {
            addresses.remove();
        }
    }

    fn finish(self, outcome: TenureOutcome, facts: TenureFacts) -> Ending<'a> {
        if self.job.shutdown().is_some() && self.renewer.was_held().is_none() {
            // A script may clean up after this process, and rely on its exit before the lock expires.
            exit_by(facts.deadlines.kill_at);
        }
        Ending {
            name: self.name,
            key: self.key,
            outcome,
            admission: facts.admission,
            obstacle: facts.obstacle,
            cause_of_loss: self.cause_of_loss,
            was_held: self.renewer.was_held(),
            job: self.job,
        }
    }
}
