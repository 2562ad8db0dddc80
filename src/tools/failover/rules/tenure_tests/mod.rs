//! Explores [`Tenure`] together with [`Shutdown`], over all orders of up to [`DEPTH`] events.
//!
//! [`World`] executes their steps as `failover/lock/holding.rs` and `tools/process/running_command.rs` do. It keeps its own
//! record of what has happened, and checks the rules in the heads of `tenure.rs` and `shutdown.rs` against that record.
//!
//! A new event needs only a row in [`EVENTS`].

mod rules;

use std::time::Duration;

use crate::client::host::BootTime;
use crate::client::lock::{Admission, Deadlines};
use crate::tools::failover::rules::{Obstacle, RenewerStage, Tenure, TenureFacts, TenureOptions, TenureStep};
use crate::tools::process::shutdown::{ExitCause, ExitSignal, Remains, STUCK_AFTER, Shutdown, ShutdownStep};

const DEPTH: usize = 6;
const TTL: Duration = Duration::from_secs(30);
/// The default of `--grace` for a planned move.
const MOVE_GRACE: Duration = Duration::from_secs(90);
/// The default of `--grace` for a host that cannot serve.
const DEFAULT_GRACE: Duration = Duration::from_secs(10);
/// The maximum number of steps without a wait. More count as a busy loop.
const STEPS_MAX: usize = 20;

/// The name of an event, whether it can happen now, and its effect.
type Event = (&'static str, fn(&World) -> bool, fn(&mut World));

const EVENTS: &[Event] = &[
    (
        "the wait ends",
        |world| world.now < world.wake_at && world.wake_at < BootTime::NEVER,
        |world| world.now = world.wake_at,
    ),
    ("the host sleeps for a TTL", World::is_safe, |world| world.now = world.now + TTL),
    (
        "a renewal succeeds",
        |world| world.is_renewing() && world.facts.deadlines != deadlines_from(world.now),
        |world| world.facts.deadlines = deadlines_from(world.now),
    ),
    ("the renewals fail", World::is_renewing, |world| world.facts.renewer = RenewerStage::Failed),
    ("the key is gone", World::is_renewing, |world| world.facts.renewer = RenewerStage::Ended),
    ("the start is admitted", World::awaits_admission, |world| world.facts.admission = Admission::Given),
    ("SIGTERM", |world| world.signal.is_none(), |world| world.signal = Some(ExitSignal::Terminate)),
    ("SIGINT", |world| world.signal.is_none(), |world| world.signal = Some(ExitSignal::Interrupt)),
    ("the check fails", |world| !world.facts.is_sick, |world| world.facts.is_sick = true),
    (
        "the carrier is lost",
        |world| world.setup.has_addresses && world.facts.obstacle.is_none(),
        |world| world.facts.obstacle = Some(Obstacle::Temporary(String::new())),
    ),
    ("a claim", |world| world.setup.has_addresses && !world.has_claim, |world| world.has_claim = true),
    (
        "the addresses settle",
        |world| !world.facts.are_addresses_settled,
        |world| world.facts.are_addresses_settled = true,
    ),
    ("the command exits, and leaves a child", World::has_own_process, |world| world.has_exited = true),
    (
        "only a child that ignores signals is left",
        |world| world.remains == Remains::Stopping && !world.has_own_process(),
        |world| world.remains = Remains::Running,
    ),
    (
        "SIGKILL has reached all processes, and they stay",
        |world| world.past.was_killed && world.has_processes() && world.remains != Remains::Killed,
        |world| world.remains = Remains::Killed,
    ),
    ("all processes exit", World::has_processes, World::exit_all),
    ("the stop command succeeds", World::is_stop_running, |world| world.stop_result = Some(true)),
    ("the stop command fails", World::is_stop_running, |world| world.stop_result = Some(false)),
];

/// The options of `keva lock`.
#[derive(Clone, Copy, Debug)]
struct Setup {
    has_command: bool,
    has_stop_command: bool,
    /// Whether the lock has floating addresses. If so, another host is the preferred one, and can claim the lock.
    has_addresses: bool,
    needs_admission: bool,
    grace: Option<Duration>,
}

const WITH_ADDRESSES: Setup = Setup {
    has_command: true,
    has_stop_command: false,
    has_addresses: true,
    needs_admission: false,
    grace: None,
};

/// When a run of the stop command has begun, relative to the exit of the command's last process.
#[derive(Clone, Copy, PartialEq)]
enum StopRun {
    BeforeExit,
    AfterExit,
}

/// The last step that has changed the addresses or the lock.
#[derive(Clone, Copy, PartialEq, Default)]
enum Progress {
    #[default]
    Granted,
    Added,
    Removed,
    Released,
    Finished,
}

/// What has happened so far. The rules read this, and not the state of the code under test.
#[derive(Clone, Copy, Default)]
struct Past {
    progress: Progress,
    has_seen_claim: bool,
    /// The command had to give way before it had another reason to end.
    has_given_way: bool,
    is_planned_move: bool,
    /// The command had to stop because its health check failed.
    has_failed_check: bool,
    /// The lock's `kill_at`, if the lock was lost while processes ran.
    lost_kill_at: Option<BootTime>,
    /// A signal of the user was passed on.
    was_asked: bool,
    sigterm_at: Option<BootTime>,
    was_killed: bool,
    /// When the caller first saw that every process has got SIGKILL.
    all_killed_at: Option<BootTime>,
    exited_at: Option<BootTime>,
    /// The command has exited by itself, so its children may go on.
    is_detached: bool,
    /// Whether the stop command was started after the main command's last process exited, and has ended.
    has_tried_stop: bool,
    /// Whether the stop command was started after the main command's last process exited, and succeeded before the lock
    /// could expire.
    has_stopped: bool,
}

/// A simulated host that holds the lock.
#[derive(Clone)]
struct World {
    setup: Setup,
    tenure: Tenure,
    facts: TenureFacts,
    pub(crate) now: BootTime,
    /// The time until which the simulated lock holder sleeps.
    wake_at: BootTime,
    /// A signal that was not passed on yet.
    signal: Option<ExitSignal>,
    has_claim: bool,
    /// The command's own process has exited, even if the caller has not noticed that yet.
    has_exited: bool,
    remains: Remains,
    stop_run: Option<StopRun>,
    /// Whether the stop command has succeeded. Set from its exit until the simulated lock holder reads the result.
    stop_result: Option<bool>,
    past: Past,
}

/// The result of checking rules. The error is the rule that was broken.
type Checked<T = ()> = Result<T, &'static str>;

fn require(holds: bool, rule: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(rule) }
}

fn deadlines_from(renewed_at: BootTime) -> Deadlines {
    Deadlines {
        give_up_at: renewed_at + Duration::from_secs(20),
        kill_at: renewed_at + Duration::from_secs(25),
        expires_at: renewed_at + TTL,
    }
}

// ---- The host ---------------------------------------------------------------------------------------

fn options_of(setup: Setup) -> TenureOptions {
    TenureOptions {
        ttl: TTL,
        has_command: setup.has_command,
        has_stop_command: setup.has_stop_command,
        may_yield: setup.has_addresses,
        timeout: Duration::from_secs(15),
        release_timeout: None,
    }
}

impl World {
    fn new(setup: Setup, now: BootTime) -> World {
        let facts = TenureFacts {
            deadlines: deadlines_from(BootTime::default()),
            renewer: RenewerStage::Renewing,
            admission: if setup.needs_admission { Admission::Pending } else { Admission::Given },
            are_addresses_settled: true,
            obstacle: None,
            is_sick: false,
            may_be_outranked: false,
            has_signal: false,
            has_forwarded_signal: false,
            command: None,
        };
        World {
            setup,
            tenure: Tenure::new(options_of(setup)),
            facts,
            now,
            wake_at: now,
            signal: None,
            has_claim: false,
            has_exited: false,
            remains: Remains::Nothing,
            stop_run: None,
            stop_result: None,
            past: Past::default(),
        }
    }

    fn is_renewing(&self) -> bool {
        self.facts.renewer == RenewerStage::Renewing
    }

    fn awaits_admission(&self) -> bool {
        self.facts.admission == Admission::Pending
    }

    fn is_safe(&self) -> bool {
        self.is_renewing() && self.now < self.facts.deadlines.give_up_at
    }

    fn must_give_way(&self) -> bool {
        self.facts.is_sick || self.facts.obstacle.is_some() || self.past.has_seen_claim
    }

    fn has_processes(&self) -> bool {
        self.remains != Remains::Nothing && !self.past.is_detached
    }

    fn has_own_process(&self) -> bool {
        self.has_processes() && !self.has_exited
    }

    fn shutdown(&mut self) -> &mut Shutdown {
        self.facts.command.as_mut().expect("the command has started")
    }

    fn exit_all(&mut self) {
        self.has_exited = true;
        self.remains = Remains::Nothing;
    }

    fn is_stop_running(&self) -> bool {
        self.stop_run.is_some() && self.stop_result.is_none()
    }

    fn notice_exit(&mut self) {
        let now = self.now;
        self.past.exited_at = Some(now);
        self.past.is_detached =
            !self.past.was_asked && self.past.sigterm_at.is_none() && !self.setup.has_stop_command;
        self.facts.has_forwarded_signal = self.past.was_asked;
        let cause = if self.past.was_killed {
            ExitCause::Kill
        } else if self.facts.has_forwarded_signal {
            ExitCause::ForwardedSignal
        } else {
            ExitCause::Itself
        };
        self.shutdown().on_exit(now, cause);
    }

    fn end_stop_run(&mut self, has_succeeded: bool) {
        if self.stop_run.take() == Some(StopRun::AfterExit) {
            self.past.has_tried_stop = true;
            self.past.has_stopped = has_succeeded && self.now < self.facts.deadlines.expires_at;
        }
        self.tenure.on_stop_ended(self.now, has_succeeded);
    }
}

// ---- The caller -------------------------------------------------------------------------------------

impl World {
    /// Executes the steps from the end of one wait until the next wait that blocks.
    fn advance(&mut self) -> Checked {
        let mut command_due_at = self.advance_command()?;
        if let Some(has_succeeded) = self.stop_result.take() {
            self.end_stop_run(has_succeeded);
        }
        for _ in 0..STEPS_MAX {
            self.facts.has_signal = self.signal.is_some();
            self.record_reasons_to_stop();
            let step = self.tenure.next_step(self.now, &self.facts);
            self.check_step(&step)?;
            match step {
                TenureStep::Wait(until) => {
                    self.wake_at = until.min(command_due_at);
                    if self.now < self.wake_at {
                        return self.check_wait();
                    }
                    command_due_at = self.advance_command()?;
                }
                TenureStep::LookUpRanks => {
                    self.past.has_seen_claim = self.has_claim;
                    self.tenure.on_rank_lookup(self.now, self.has_claim);
                }
                TenureStep::AddAddresses => self.change_addresses(Progress::Added),
                TenureStep::StartCommand => {
                    self.facts.command = Some(self.tenure.new_shutdown(self.setup.grace));
                    self.remains = Remains::Running;
                    command_due_at = self.now;
                }
                TenureStep::TerminateCommand { default_grace } => {
                    self.shutdown().terminate(Some(default_grace));
                    command_due_at = self.now;
                }
                TenureStep::StopCommand { kill_at } => {
                    self.shutdown().stop(kill_at);
                    command_due_at = self.now;
                }
                TenureStep::RunStop if self.has_processes() => self.stop_run = Some(StopRun::BeforeExit),
                TenureStep::RunStop => self.stop_run = Some(StopRun::AfterExit),
                TenureStep::KillStop => self.end_stop_run(false),
                TenureStep::RemoveAddresses(_) => self.change_addresses(Progress::Removed),
                TenureStep::Release { .. } => self.past.progress = Progress::Released,
                TenureStep::Finish(_) => {
                    self.past.progress = Progress::Finished;
                    return Ok(());
                }
            }
        }
        Err("the caller comes to a wait")
    }

    fn change_addresses(&mut self, progress: Progress) {
        self.past.progress = progress;
        self.facts.are_addresses_settled = !self.setup.has_addresses;
    }

    /// Sends the signals that are due. Returns when the command needs attention again.
    fn advance_command(&mut self) -> Checked<BootTime> {
        let Some(shutdown) = &mut self.facts.command else { return Ok(BootTime::NEVER) };
        if shutdown.takes_signals()
            && let Some(signal) = self.signal.take()
        {
            require(self.past.lost_kill_at.is_none(), "no signal is passed on after a loss")?;
            shutdown.on_asked(self.now, signal);
            self.past.was_asked = true;
            if self.remains == Remains::Running {
                self.remains = Remains::Stopping;
            }
            if signal == ExitSignal::Terminate {
                self.past.sigterm_at.get_or_insert(self.now);
            }
        }

        if self.has_exited && self.past.exited_at.is_none() {
            self.notice_exit();
        }
        self.advance_shutdown()
    }

    fn advance_shutdown(&mut self) -> Checked<BootTime> {
        let shutdown = self.facts.command.as_mut().expect("the command has started");
        let was_over = shutdown.is_over();
        match shutdown.next_step(self.now, self.remains) {
            ShutdownStep::Terminate => {
                require(self.past.sigterm_at.is_none(), "the processes get SIGTERM once")?;
                require(self.was_forced() || !self.has_own_process(), "SIGTERM has a reason")?;
                self.past.sigterm_at = Some(self.now);
                self.remains = Remains::Stopping;
                self.advance_shutdown()
            }
            ShutdownStep::Kill => {
                self.check_kill()?;
                self.past.was_killed = true;
                if self.remains == Remains::Killed {
                    self.past.all_killed_at.get_or_insert(self.now);
                }
                Ok(self.now + STUCK_AFTER)
            }
            ShutdownStep::Wait(until) => Ok(until),
            ShutdownStep::Finish => {
                // The caller drops the signals that have asked for this exit.
                if !was_over {
                    self.signal = None;
                }
                Ok(BootTime::NEVER)
            }
        }
    }
}

// ---- The search -------------------------------------------------------------------------------------

/// The state of the depth-first search.
#[derive(Default)]
struct Search {
    /// The events that have led to the current world.
    order: Vec<&'static str>,
    /// How often each event has happened.
    counts: [u64; EVENTS.len()],
}

impl Search {
    /// Lets the simulated lock holder react to the last event, and continues the search from the resulting state.
    fn explore(&mut self, mut world: World, events_left: usize) {
        if let Err(rule) = world.advance() {
            panic!(
                "broken rule: {rule}\nat {:?}, with {:?}, after {:#?}",
                world.now.0, world.setup, self.order
            );
        }
        if events_left > 0 && world.past.progress != Progress::Finished {
            self.try_each_event(&world, events_left);
        }
    }

    fn try_each_event(&mut self, world: &World, events_left: usize) {
        for (index, (name, is_possible, happen)) in EVENTS.iter().enumerate() {
            if !is_possible(world) {
                continue;
            }
            let mut next = world.clone();
            happen(&mut next);
            self.counts[index] += 1;
            self.order.push(name);
            // Another event may come before the caller reacts. That delay counts as an event too.
            if events_left > 2 {
                self.order.push("and in the same wait");
                self.try_each_event(&next, events_left - 2);
                self.order.pop();
            }
            self.explore(next, events_left - 1);
            self.order.pop();
        }
    }
}

#[test]
fn every_order_of_events_keeps_the_rules() {
    let mut setups = vec![
        Setup { has_command: false, ..WITH_ADDRESSES },
        Setup { needs_admission: true, has_stop_command: true, ..WITH_ADDRESSES },
    ];
    // One grace is shorter than the defaults. The other is longer, and can last beyond `kill_at`.
    for grace in [None, Some(Duration::from_secs(3)), Some(Duration::from_secs(15))] {
        for (has_stop_command, has_addresses) in [(false, false), (false, true), (true, false), (true, true)]
        {
            setups.push(Setup { has_stop_command, has_addresses, grace, ..WITH_ADDRESSES });
        }
    }

    let start = BootTime::default();
    let grants = [("the grant", start), ("a late grant", deadlines_from(start).give_up_at)];
    let mut search = Search::default();
    // The depth grows, so that a failure shows a shortest order.
    for depth in 0..=DEPTH {
        for &setup in &setups {
            for (grant, granted_at) in grants {
                search.order = vec![grant];
                search.explore(World::new(setup, granted_at), depth);
            }
        }
    }
    assert!(!search.counts.contains(&0), "an event never happens: {:?}", search.counts);
}

#[test]
fn a_look_without_an_answer_delays_the_start_by_a_second_unless_ranks_are_in_use() {
    let at = |seconds| BootTime(Duration::from_secs(seconds));
    for (may_be_outranked, start_at) in [(false, at(1)), (true, at(15))] {
        let World { mut tenure, mut facts, .. } = World::new(WITH_ADDRESSES, at(0));
        assert_eq!(tenure.next_step(at(0), &facts), TenureStep::LookUpRanks);
        assert_eq!(tenure.next_step(at(0), &facts), TenureStep::Wait(at(1)));
        facts.may_be_outranked = may_be_outranked;
        assert_eq!(tenure.next_step(at(0), &facts), TenureStep::Wait(start_at));
        assert!(crate::tools::failover::rules::Yielding::LastResort.applies_to(&tenure));
        assert_eq!(tenure.next_step(start_at, &facts), TenureStep::AddAddresses);
        assert!(
            !crate::tools::failover::rules::Yielding::LastResort.applies_to(&tenure),
            "a late answer stops nothing"
        );
    }
}
