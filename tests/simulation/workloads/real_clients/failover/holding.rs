//! Executes the steps of the product's [`Tenure`] and [`Shutdown`] on a simulated host, and checks their order.

use std::time::Duration;

use keva::client::host::{BootTime, Host as _};
use keva::client::lock::{Admission, Deadlines};
use keva::tools::failover::rules::{
    Hindrance, Obstacle, RenewerStage, Tenure, TenureEnd, TenureFacts, TenureOutcome, TenureStep,
};
use keva::tools::process::shutdown::{CommandStage, STUCK_AFTER, Shutdown, ShutdownStep};

use super::keeper::Keeper;
use super::{KEY, Site};
use crate::runner::marks::Mark;
use crate::workloads::real_clients::host::{SimHost, micros};
use crate::workloads::real_clients::report::KeyClaim;

/// How often SIGKILL is repeated for processes that outlive it.
const KILL_INTERVAL_US: u64 = 250_000;

/// What needs the network, and is therefore left to the thread of the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Errand {
    LookUpRanks,
    Release { within: Duration },
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Holding {
    site: Site,
    pub(super) tenure: Tenure,
    deadlines: Deadlines,
    pub(super) renewer: RenewerStage,
    pub(super) command: Option<Shutdown>,
    wants_addresses: bool,
    has_forwarded_signal: bool,
    /// The command was stopped because its check has failed.
    has_failed_check: bool,
    killed_at: Option<BootTime>,
    /// Set when the addresses begin to go.
    end: Option<TenureEnd>,
    pub(super) errand: Option<Errand>,
    pub(super) may_be_outranked: bool,
    is_finished: bool,
}

impl Holding {
    pub(super) fn new(host: &SimHost, site: &Site, tenure: Tenure, deadlines: Deadlines) -> Holding {
        let mut holding = Holding {
            site: site.clone(),
            tenure,
            deadlines,
            renewer: RenewerStage::Renewing,
            command: None,
            wants_addresses: false,
            has_forwarded_signal: false,
            has_failed_check: false,
            killed_at: None,
            end: None,
            errand: None,
            may_be_outranked: false,
            is_finished: false,
        };
        holding.on_renewed(host, deadlines);
        holding
    }

    pub(super) fn on_renewed(&mut self, host: &SimHost, deadlines: Deadlines) {
        self.deadlines = deadlines;
        if self.end.is_none() {
            let kill_at = micros(deadlines.kill_at.0);
            self.site.kernel.lock().kill_at = kill_at;
            self.site.daemon.lock().deadlines = Some(deadlines);
            host.claim(KEY, KeyClaim::Held { slots: 1, kill_at });
        }
    }

    pub(super) fn address_deadlines(&self) -> Option<Deadlines> {
        if self.wants_addresses && self.renewer != RenewerStage::Ended { Some(self.deadlines) } else { None }
    }

    /// Does all that is due. Returns when there is more.
    pub(super) fn advance(&mut self, host: &SimHost, keeper: Option<&Keeper>, is_sick: bool) -> u64 {
        while !self.is_finished {
            // The host may fall asleep here, and the simulator then needs the daemon.
            let now = host.now();
            let processes_due_at = self.advance_processes(host, now);
            let facts = self.facts(host, keeper, is_sick);
            match self.tenure.next_step(now, &facts) {
                TenureStep::Wait(until) => {
                    self.check_stuck_command(host, now);
                    return processes_due_at.min(micros(until.0));
                }
                TenureStep::LookUpRanks => self.errand = Some(Errand::LookUpRanks),
                TenureStep::AddAddresses => self.wants_addresses = true,
                TenureStep::StartCommand => self.start_command(host, keeper),
                TenureStep::TerminateCommand { default_grace } => {
                    self.has_failed_check = is_sick && facts.obstacle.is_none();
                    if self.has_failed_check {
                        self.site.daemon.lock().on_failed_check();
                    }
                    self.shutdown().terminate(Some(default_grace));
                }
                TenureStep::StopCommand { kill_at } => self.shutdown().stop(kill_at),
                TenureStep::RunStop => self.site.daemon.lock().start_run(micros(now.0)),
                TenureStep::KillStop => {
                    self.site.daemon.lock().time_out_run();
                    self.tenure.on_stop_ended(now, false);
                }
                TenureStep::RemoveAddresses(outcome) => self.remove_addresses(host, now, outcome.end),
                TenureStep::Release { within } => self.release(host, within),
                TenureStep::Finish(outcome) => self.finish(host, &outcome),
            }
        }
        u64::MAX
    }

    fn facts(&self, host: &SimHost, keeper: Option<&Keeper>, is_sick: bool) -> TenureFacts {
        let is_settled = |keeper: &Keeper| {
            if self.wants_addresses { keeper.addresses.are_present() } else { keeper.addresses.are_absent() }
        };
        TenureFacts {
            deadlines: self.deadlines,
            renewer: self.renewer,
            admission: Admission::Given,
            are_addresses_settled: keeper.is_none_or(is_settled),
            obstacle: keeper.and_then(|keeper| keeper.obstacle.clone()),
            is_sick,
            may_be_outranked: self.may_be_outranked,
            has_signal: host.has_signal() && !self.has_forwarded_signal,
            has_forwarded_signal: self.has_forwarded_signal,
            command: self.command,
        }
    }

    fn may_leave_killed_command(&self) -> bool {
        self.has_failed_check && !self.site.scenario.has_stop_command
    }

    /// Checks that the tenure waits for processes that outlive SIGKILL only if it must.
    fn check_stuck_command(&self, host: &SimHost, now: BootTime) {
        let is_overdue = self.killed_at.is_some_and(|at| at + STUCK_AFTER <= now);
        if is_overdue && self.end.is_none() && self.site.daemon.lock().has_command() {
            assert!(!self.may_leave_killed_command(), "a sick command that outlives SIGKILL keeps the lock");
            host.mark(Mark::StuckCommandAwaited);
        }
    }

    fn shutdown(&mut self) -> &mut Shutdown {
        self.command.as_mut().expect("only a command that has started is stopped")
    }

    /// Returns when a child process exits, or needs a signal.
    fn advance_processes(&mut self, host: &SimHost, now: BootTime) -> u64 {
        let now_us = micros(now.0);
        let mut daemon = self.site.daemon.lock();
        daemon.catch_up(now_us);
        if let Some(has_succeeded) = daemon.take_result(now_us) {
            self.tenure.on_stop_ended(now, has_succeeded);
        }
        let Some(shutdown) = &mut self.command else { return u64::MAX };
        if host.has_signal() && !self.has_forwarded_signal && shutdown.takes_signals() {
            self.has_forwarded_signal = true;
            shutdown.on_asked(now, daemon.forward_signal(now_us));
        }

        loop {
            if let Some(cause) = daemon.exit_cause()
                && !shutdown.has_exited()
            {
                shutdown.on_exit(now, cause);
            }
            match shutdown.next_step(now, daemon.remains()) {
                ShutdownStep::Terminate => daemon.terminate_command(now_us),
                ShutdownStep::Kill if daemon.was_killed() => {
                    return daemon.next_exit_at().min(now_us + KILL_INTERVAL_US);
                }
                ShutdownStep::Kill => {
                    daemon.kill_command(now_us);
                    self.killed_at = Some(now);
                }
                ShutdownStep::Wait(until) => return daemon.next_exit_at().min(micros(until.0)),
                ShutdownStep::Finish => break,
            }
        }
        if shutdown.stage() == CommandStage::Detached {
            daemon.detach_child(now_us);
        }
        daemon.next_exit_at()
    }

    fn start_command(&mut self, host: &SimHost, keeper: Option<&Keeper>) {
        let now = host.true_time();
        assert!(now < micros(self.deadlines.give_up_at.0), "a command starts although its lock is not safe");
        if let Some(keeper) = keeper {
            assert!(keeper.addresses.are_present(), "a command starts before its addresses");
            host.mark(Mark::CommandStartedWithAddresses);
        }
        let tag = host.state.lock().tag;
        self.site.daemon.lock().start_command(now, tag);
        self.command = Some(self.tenure.new_shutdown(self.site.scenario.grace));
    }

    fn remove_addresses(&mut self, host: &SimHost, now: BootTime, end: TenureEnd) {
        let daemon = self.site.daemon.lock();
        if daemon.has_command() {
            assert!(
                daemon.was_killed() && self.may_leave_killed_command(),
                "the addresses go before the command's processes"
            );
            host.mark(Mark::StuckCommandLeft);
        }
        let has_expired = self.deadlines.expires_at <= now;
        assert!(
            !daemon.is_running || has_expired,
            "the stop is given up while the service runs, and the lock lasts"
        );

        match end {
            TenureEnd::Claimed if self.wants_addresses => host.mark(Mark::HolderYielded),
            TenureEnd::Claimed => host.mark(Mark::YieldedAtGrant),
            TenureEnd::Obstacle(Obstacle::Temporary(_)) => host.mark(Mark::HolderLostCarrier),
            _ => {}
        }
        self.wants_addresses = false;
        self.end = Some(end);
    }

    fn release(&mut self, host: &SimHost, within: Duration) {
        assert!(
            !self.site.has_address(host.true_time()),
            "the lock is released before the addresses are gone"
        );
        if !self.site.scenario.has_stop_command && self.end != Some(TenureEnd::Exited) {
            let was_killed = self.command.is_some() && self.site.daemon.lock().was_killed();
            assert!(!was_killed, "the lock of a killed command is released, and nothing has cleaned up");
        }
        self.site.kernel.lock().forget_lock();
        host.claim(KEY, KeyClaim::Unused);
        self.errand = Some(Errand::Release { within });
    }

    fn finish(&mut self, host: &SimHost, outcome: &TenureOutcome) {
        match outcome.hindrance {
            Some(Hindrance::StopFailed) => host.mark(Mark::StopGivenUp),
            Some(Hindrance::Killed) => host.mark(Mark::KilledCommandKeptLock),
            _ => {}
        }
        self.is_finished = true;
        if self.site.scenario.has_command || outcome.hindrance.is_some() {
            host.exit_at_next_wait();
        }
    }
}
