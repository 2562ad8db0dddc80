//! A *tenure* is the time from the grant of a lock to its release. The steps are always the same:
//!
//! | step | why it comes here |
//! |---|---|
//! | 1. after the [`Admission`], the addresses are added | the command may bind to them |
//! | 2. the command starts, if the lock is still safe | a grant can arrive late |
//! | 3. all its processes exit: SIGTERM, then SIGKILL | each of them could start the service again |
//! | 4. a run of the stop command succeeds that has begun after step 3 | a daemon may run the service, where no signal reaches it |
//! | 5. the addresses are removed | until now, the service needed them for its last replies |
//! | 6. the lock is released | the next holder starts at once |
//!
//! Steps that the user has not asked for are empty, so a floating address is a tenure without a command. Without a
//! stop command, a command that exits by itself may leave children, such as the daemon that it was meant to start.
//!
//! The lock is renewed up to the last step. If one of the steps 3 to 5 fails, it expires instead: see [`Hindrance`].
//!
//! On a hanging disk, killed processes do not exit, and step 3 would last as long as the fault. After failed checks the
//! user wants another host to take over, so the lock then expires. With a stop command it is kept: the last request of
//! such a process could still start the service.
//!
//! A lock can be lost at any step, and then the deadlines matter more than the order. Step 3 ends by `kill_at`, shortly
//! before the lock can expire. The addresses do not wait for step 5: their thread (`failover/lock/address/keeper.rs`)
//! removes them at `kill_at`, or as soon as the key is known to be gone.
//!
//! This file only decides. `failover/lock/holding.rs` executes the steps, and so does the simulator. The details of steps 3
//! to 5 are in `process/shutdown.rs`, `stop.rs` and `addresses.rs`.

use std::time::Duration;

use crate::client::host::BootTime;
use crate::client::lock::{Admission, Deadlines, RELEASE_TIMEOUT};
use crate::tools::failover::rules::addresses::Obstacle;
use crate::tools::failover::rules::stop::{StopSchedule, StopStep};
use crate::tools::process::shutdown::{CommandStage, Leftovers, Shutdown};

/// How often a holder checks whether it must give way to a waiting host of higher priority, such as the one that
/// `--prefer` names. It must poll, because the lock's queue cannot be watched.
pub const RANK_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a new holder waits to learn whether it must give way, unless [`TenureFacts::may_be_outranked`]. That is
/// rare, so the wait must hardly delay a takeover.
const FIRST_LOOK_TIME: Duration = Duration::from_secs(1);
/// The default of `--grace` (the time from SIGTERM to SIGKILL) for a planned move of the service to another host. It
/// equals systemd's default stop timeout.
const MOVE_GRACE: Duration = Duration::from_secs(90);
/// The default of `--grace` after a failed check, or the loss of an interface.
const SICK_GRACE: Duration = Duration::from_secs(10);
/// How long `keva` waits for the release of the lock although a signal asks it to exit. It must not exit at once,
/// because that signal may just be the one that ended the command.
const RELEASE_TIME_MIN: Duration = Duration::from_secs(1);

/// The options of `keva lock` that apply from the grant of the lock to its release.
#[derive(Clone, Copy, Debug)]
pub struct TenureOptions {
    pub ttl: Duration,
    pub has_command: bool,
    pub has_stop_command: bool,
    /// Whether the holder gives up the lock for a waiter of higher rank.
    pub may_yield: bool,
    /// How long to try to release the lock after the command has exited by itself.
    pub timeout: Duration,
    /// How long to try to release the lock after it was lost. `None` means until `kill_at`.
    pub release_timeout: Option<Duration>,
}

/// The state of the thread that renews the lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RenewerStage {
    Renewing,
    /// The renewals have failed. The lock can still be released.
    Failed,
    /// The lock's key is gone, or the attempt to release the lock has ended.
    Ended,
}

/// The current state of the lock, the addresses and the command: the input of `Tenure::next_step`.
#[derive(Clone, Debug)]
pub struct TenureFacts {
    pub deadlines: Deadlines,
    pub renewer: RenewerStage,
    pub admission: Admission,
    /// Whether the last `AddAddresses` or `RemoveAddresses` step is complete.
    pub are_addresses_settled: bool,
    pub obstacle: Option<Obstacle>,
    pub is_sick: bool,
    /// Whether `--prefer` or the hosts' reports suggest that a waiter has a higher rank. A new holder then waits for up
    /// to half the TTL to find out, so that on a slow link it does not start the service only to stop it again.
    pub may_be_outranked: bool,
    /// Whether this process has a pending signal that was not passed on to a command.
    pub has_signal: bool,
    /// Whether a stop signal was passed on to the command, which means that the user is waiting for the exit.
    pub has_forwarded_signal: bool,
    /// The state of the command's processes. `None` unless the command has started.
    pub command: Option<Shutdown>,
}

impl TenureFacts {
    /// Whether the lock may still be used.
    #[must_use]
    pub(crate) fn is_safe(&self, now: BootTime) -> bool {
        self.renewer == RenewerStage::Renewing && now < self.deadlines.give_up_at
    }

    fn has_processes(&self) -> bool {
        self.command.is_some_and(|command| !command.is_over())
    }
}

/// The first reason for giving the lock up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TenureEnd {
    /// The command has ended, by itself or after a signal.
    Exited,
    /// The command cannot be started, or the lock was too close to expiring to start it safely.
    NotStarted,
    /// `keva` received a signal while it ran no command.
    Signal,
    Sick,
    Obstacle(Obstacle),
    /// A host of higher rank waits for the lock.
    Claimed,
    Lost,
}

/// Why the lock must expire instead of being released.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hindrance {
    StopFailed,
    /// The stop command succeeded, but so late that the lock may already have expired.
    StopTooLate,
    AddressesStay,
    /// Keva had to stop the command with SIGKILL, and no stop command has cleaned up after it. Letting the lock expire
    /// gives the service manager time to clean up. This does not apply if the user's own signal began the stop, because
    /// the user then expects another host to take over within `--grace`.
    Killed,
}

/// The next action of a lock's holder. After it, the caller calls `Tenure::next_step` again with new facts, except
/// after `Finish`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TenureStep {
    /// Begin to look for a waiter of higher rank, and report the result with [`Tenure::on_rank_lookup`].
    LookUpRanks,
    AddAddresses,
    StartCommand,
    /// Wait until this time, or until one of the `TenureFacts` has changed.
    Wait(BootTime),
    /// Send the command SIGTERM, and SIGKILL after its grace period: see [`Shutdown::terminate`].
    TerminateCommand {
        default_grace: Duration,
    },
    /// Stop the command by `kill_at`, because the lock is lost: see [`Shutdown::stop`].
    StopCommand {
        kill_at: BootTime,
    },
    /// Start the stop command, and report its end with [`Tenure::on_stop_ended`].
    RunStop,
    /// Kill the stop command, and report that as a failure.
    KillStop,
    RemoveAddresses(TenureOutcome),
    /// Begin to release the lock, with `within` as the timeout.
    Release {
        within: Duration,
    },
    /// End the renewals. A lock that was not released expires.
    Finish(TenureOutcome),
}

/// Why the lock is given up, and what prevents its release, as far as that is known yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TenureOutcome {
    pub end: TenureEnd,
    pub hindrance: Option<Hindrance>,
}

/// How far the holder has come on the way from the grant of the lock to its release.
#[derive(Clone, PartialEq, Eq, Debug)]
enum TenureStage {
    Granted,
    Adding,
    Serving,
    Stopping(TenureEnd),
    Removing { outcome: TenureOutcome, since: BootTime },
    Releasing { end: TenureEnd, since: BootTime, within: Duration },
}

/// The sans-I/O state machine of a lock's holder, from the grant to the release. It decides when to add the addresses,
/// start and stop the command, and release the lock.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub struct Tenure {
    options: TenureOptions,
    stage: TenureStage,
    stop_schedule: StopSchedule,
    look_at: BootTime,
    /// When the lookup of the ranks began. `None` unless one is in progress.
    looking_since: Option<BootTime>,
    is_outranked: bool,
}

impl Tenure {
    #[must_use]
    pub fn new(options: TenureOptions) -> Tenure {
        Tenure {
            options,
            stage: TenureStage::Granted,
            stop_schedule: StopSchedule::new(options.ttl),
            look_at: if options.may_yield { BootTime::default() } else { BootTime::NEVER },
            looking_since: None,
            is_outranked: false,
        }
    }

    /// Creates the `Shutdown` that supervises the command. With a stop command, no child may outlive the command.
    #[must_use]
    pub fn new_shutdown(&self, grace: Option<Duration>) -> Shutdown {
        let mut shutdown = Shutdown::new(grace);
        shutdown.leftovers =
            if self.options.has_stop_command { Leftovers::Stop } else { Leftovers::StayAfterSuccess };
        shutdown
    }

    pub fn on_rank_lookup(&mut self, now: BootTime, has_claim: bool) {
        self.look_at = now + RANK_POLL_INTERVAL;
        self.looking_since = None;
        self.is_outranked = has_claim;
    }

    pub fn on_stop_ended(&mut self, now: BootTime, has_succeeded: bool) {
        self.stop_schedule.on_end(now, has_succeeded);
    }

    pub fn next_step(&mut self, now: BootTime, facts: &TenureFacts) -> TenureStep {
        match self.stage.clone() {
            TenureStage::Granted | TenureStage::Adding | TenureStage::Serving => {
                match self.find_end(now, facts) {
                    Some(end) => self.stop(now, facts, end),
                    None => self.serve(now, facts),
                }
            }
            TenureStage::Stopping(end) => self.stop(now, facts, end),
            TenureStage::Removing { outcome, since } => self.await_removal(now, facts, outcome, since),
            TenureStage::Releasing { end, since, within } => await_release(now, facts, end, since, within),
        }
    }

    /// Whether the holder has stopped waiting for its first look at the ranks, and may have started something.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        self.stage != TenureStage::Granted
    }

    /// Why the lock is being given up. `None` until that begins.
    pub(crate) fn end(&self) -> Option<&TenureEnd> {
        match &self.stage {
            TenureStage::Granted | TenureStage::Adding | TenureStage::Serving => None,
            TenureStage::Stopping(end) | TenureStage::Releasing { end, .. } => Some(end),
            TenureStage::Removing { outcome, .. } => Some(&outcome.end),
        }
    }

    /// Whether the floating IP addresses are added and the command, if any, has started.
    pub(super) fn is_serving(&self, facts: &TenureFacts) -> bool {
        self.stage == TenureStage::Serving && facts.command.is_some() == self.options.has_command
    }

    /// Why the lock must be given up now.
    fn find_end(&self, now: BootTime, facts: &TenureFacts) -> Option<TenureEnd> {
        let was_start_due = self.options.has_command && self.stage == TenureStage::Serving;
        match facts.command {
            None if was_start_due => Some(TenureEnd::NotStarted),
            Some(command) if command.is_over() => Some(TenureEnd::Exited),
            None if self.options.has_command && !facts.is_safe(now) => Some(TenureEnd::NotStarted),
            _ if !facts.is_safe(now) => Some(TenureEnd::Lost),
            // The command is stopping already. Its check would fail now, and that must not replace its exit code.
            Some(command) if command.is_ending() => None,
            None if facts.has_signal => Some(TenureEnd::Signal),
            _ if let Some(obstacle) = &facts.obstacle => Some(TenureEnd::Obstacle(obstacle.clone())),
            _ if facts.is_sick => Some(TenureEnd::Sick),
            _ if self.is_outranked => Some(TenureEnd::Claimed),
            _ => None,
        }
    }

    /// Adds the addresses and starts the command (steps 1 and 2), and then waits for a reason to give up the lock.
    fn serve(&mut self, now: BootTime, facts: &TenureFacts) -> TenureStep {
        if self.look_at <= now {
            self.look_at = BootTime::NEVER;
            self.looking_since = Some(now);
            return TenureStep::LookUpRanks;
        }
        if self.stage == TenureStage::Granted {
            let start_at = self.start_at(facts);
            if now < start_at {
                return TenureStep::Wait(start_at.min(facts.deadlines.give_up_at));
            }
            if facts.admission != Admission::Given {
                return TenureStep::Wait(self.look_at.min(facts.deadlines.give_up_at));
            }
            self.stage = TenureStage::Adding;
            return TenureStep::AddAddresses;
        }
        if self.stage == TenureStage::Adding && facts.are_addresses_settled {
            self.stage = TenureStage::Serving;
            if self.options.has_command {
                return TenureStep::StartCommand;
            }
        }
        self.wait_beside_command(now, facts, facts.deadlines.give_up_at.min(self.look_at))
    }

    /// When a new holder begins to serve, even if it has not learned whether a host of higher rank waits.
    fn start_at(&self, facts: &TenureFacts) -> BootTime {
        match self.looking_since {
            Some(since) if facts.may_be_outranked => since + FIRST_LOOK_TIME.max(self.options.ttl / 2),
            Some(since) => since + FIRST_LOOK_TIME,
            None => BootTime::default(),
        }
    }

    /// Stops all processes of the command (step 3 in the module's table).
    fn stop(&mut self, now: BootTime, facts: &TenureFacts, end: TenureEnd) -> TenureStep {
        self.stage = TenureStage::Stopping(end.clone());
        let Some(command) = facts.command else { return self.remove(now, end, None) };
        if !facts.has_processes() {
            return self.clean_up(now, facts, end);
        }
        if command.is_stuck() && end == TenureEnd::Sick && !self.options.has_stop_command {
            return self.remove(now, end, Some(Hindrance::Killed));
        }

        if command.kill_at().is_some() {
            self.wait_beside_command(now, facts, BootTime::NEVER)
        } else if !facts.is_safe(now) {
            TenureStep::StopCommand { kill_at: facts.deadlines.kill_at }
        } else if !command.is_ending() {
            let default_grace = if end == TenureEnd::Claimed { MOVE_GRACE } else { SICK_GRACE };
            TenureStep::TerminateCommand { default_grace }
        } else {
            self.wait_beside_command(now, facts, facts.deadlines.give_up_at)
        }
    }

    /// Waits for the command, and runs the stop command meanwhile once the command has been signalled. A command such
    /// as `docker run` may exit only after the stop command.
    fn wait_beside_command(&mut self, now: BootTime, facts: &TenureFacts, until: BootTime) -> TenureStep {
        let was_signalled = facts.command.is_some_and(|command| command.stage() != CommandStage::Running);
        if !self.options.has_stop_command || !was_signalled {
            return TenureStep::Wait(until);
        }
        match self.next_stop_step(now, facts) {
            StopStep::Start => TenureStep::RunStop,
            StopStep::Kill => TenureStep::KillStop,
            StopStep::Wait(due_at) => TenureStep::Wait(until.min(due_at)),
            StopStep::Release | StopStep::GiveUp => TenureStep::Wait(until),
        }
    }

    /// Runs the stop command until it succeeds or the lock expires (step 4). No signal cuts this short, because the
    /// next holder would then start while the service still runs here.
    fn clean_up(&mut self, now: BootTime, facts: &TenureFacts, end: TenureEnd) -> TenureStep {
        if !self.options.has_stop_command {
            return self.remove(now, end, None);
        }
        match self.next_stop_step(now, facts) {
            StopStep::Start => TenureStep::RunStop,
            StopStep::Kill => TenureStep::KillStop,
            StopStep::Wait(due_at) => TenureStep::Wait(due_at),
            StopStep::Release if now < facts.deadlines.expires_at => self.remove(now, end, None),
            StopStep::Release => self.remove(now, end, Some(Hindrance::StopTooLate)),
            StopStep::GiveUp => self.remove(now, end, Some(Hindrance::StopFailed)),
        }
    }

    fn next_stop_step(&mut self, now: BootTime, facts: &TenureFacts) -> StopStep {
        self.stop_schedule.next_step(now, facts.has_processes(), facts.deadlines.expires_at)
    }

    /// Begins to remove the floating IP addresses from this host (step 5 in the module's table).
    fn remove(&mut self, now: BootTime, end: TenureEnd, hindrance: Option<Hindrance>) -> TenureStep {
        let outcome = TenureOutcome { end, hindrance };
        self.stage = TenureStage::Removing { outcome: outcome.clone(), since: now };
        TenureStep::RemoveAddresses(outcome)
    }

    fn await_removal(
        &mut self,
        now: BootTime,
        facts: &TenureFacts,
        mut outcome: TenureOutcome,
        since: BootTime,
    ) -> TenureStep {
        if !facts.are_addresses_settled {
            // After one TTL, the lifetime of the addresses is over too.
            let until = since + self.options.ttl;
            if now < until {
                return TenureStep::Wait(until);
            }
            outcome.hindrance.get_or_insert(Hindrance::AddressesStay);
        }
        self.release(now, facts, outcome)
    }

    /// Releases the lock, unless it must be left to expire (step 6). A lock that counts as lost after failed renewals
    /// is released too: its key may still exist, and would get a whole new TTL when the cluster's outage ends.
    fn release(&mut self, now: BootTime, facts: &TenureFacts, mut outcome: TenureOutcome) -> TenureStep {
        let was_killed = facts.command.is_some_and(|command| command.was_killed());
        if was_killed && !self.options.has_stop_command && outcome.end != TenureEnd::Exited {
            outcome.hindrance.get_or_insert(Hindrance::Killed);
        }
        if outcome.hindrance.is_some() {
            return TenureStep::Finish(outcome);
        }

        let within = match outcome.end {
            // A script may clean up after this process, and rely on its exit before the lock expires.
            TenureEnd::Lost => self.options.release_timeout.unwrap_or(facts.deadlines.kill_at.since(now)),
            TenureEnd::Exited if !facts.has_forwarded_signal => self.options.timeout,
            _ => RELEASE_TIMEOUT,
        };
        // With a command, this process would exit before the release is sent. Without one, it keeps running.
        if within.is_zero() && self.options.has_command {
            return TenureStep::Finish(outcome);
        }
        self.stage = TenureStage::Releasing { end: outcome.end, since: now, within };
        TenureStep::Release { within }
    }
}

fn await_release(
    now: BootTime,
    facts: &TenureFacts,
    end: TenureEnd,
    since: BootTime,
    within: Duration,
) -> TenureStep {
    let mut until = since + within;
    if end != TenureEnd::Lost {
        // A renewal in progress comes first. After `kill_at` the lock is about to expire anyway.
        until = facts.deadlines.kill_at.min(since + 2 * within);
    }
    if facts.has_signal {
        until = until.min(since + RELEASE_TIME_MIN);
    }

    if facts.renewer != RenewerStage::Ended && now < until {
        return TenureStep::Wait(until);
    }
    TenureStep::Finish(TenureOutcome { end, hindrance: None })
}
