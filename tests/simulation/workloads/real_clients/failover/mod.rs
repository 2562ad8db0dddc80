//! Addresses and services that follow a lock. With `Failover`, all real clients of a run run `keva lock`.
//!
//! | files | what they do |
//! |---|---|
//! | `job`, `background` | `keva lock`, with addresses, a command or both |
//! | `holding`, `keeper` | execute what the product's `Tenure`, `Shutdown` and `FloatingAddresses` decide |
//! | `kernel` | the addresses of a host, and their checks |
//! | `daemon` | the command of a host, and the service that outlives it, with their checks |
//! | `checks` | compare the hosts with each other and with the log |
//!
//! The command has several threads, and a simulated process has one. So the work that needs no request is a
//! [`Background`], which runs whenever the process waits.

mod background;
mod checks;
mod daemon;
mod holding;
mod job;
mod keeper;
mod kernel;

use std::time::Duration;

use fastrand::Rng;

pub(super) use self::background::Background;
pub(super) use self::checks::{FailoverChecks, FailoverReport};
use self::daemon::Daemon;
use self::kernel::Kernel;
use super::flapping::Flapping;
use super::host::{Shared, micros};
use crate::checks::record::FIRST_CLIENT_TAG;
use crate::runner::plan::{Plan, exponential, stream};

const KEY: &str = "client/failover";
/// The name of the first host. The model reads the number at the start of a value as a tag. No call has this one.
const PREFERRED_NAME: u64 = FIRST_CLIENT_TAG;

/// What the seed decides for all hosts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    has_addresses: bool,
    has_command: bool,
    /// The command asks a daemon for the service.
    has_stop_command: bool,
    grace: Option<Duration>,
    pub(super) ttl: Duration,
    /// `None`: no host is preferred.
    prefer_after: Option<Duration>,
    /// Most processes of the preferred host are killed before they may claim the lock.
    has_crash_loop: bool,
}

impl Scenario {
    pub(super) fn new(plan: &Plan) -> Scenario {
        let mut rng = stream(plan.seed, 44);
        let has_addresses = rng.u32(..3) > 0;
        let has_command = !has_addresses || rng.u32(..3) == 0;
        let ttls_ms = if has_addresses { [2_500, 2_500, 3_000, 6_000] } else { [1_000, 1_500, 3_000, 6_000] };
        let ttl = Duration::from_millis(ttls_ms[rng.usize(..4)]);
        let mut prefer_after = None;
        if !has_command && rng.u32(..4) > 0 {
            prefer_after = Some(Duration::from_millis(rng.u64(1_000..4_000)));
        }
        Scenario {
            has_addresses,
            has_command,
            has_stop_command: has_command && rng.u32(..3) > 0,
            grace: if rng.bool() { Some(ttl / rng.u32(2..10)) } else { None },
            ttl,
            prefer_after,
            has_crash_loop: rng.u32(..3) == 0,
        }
    }
}

/// The parts of a host that outlive its processes.
#[derive(Clone, Debug)]
pub(super) struct Site {
    number: usize,
    pub(super) scenario: Scenario,
    kernel: Shared<Kernel>,
    daemon: Shared<Daemon>,
}

impl Site {
    pub(super) fn new(number: usize, plan: &Plan) -> Site {
        let scenario = Scenario::new(plan);
        let ttl_us = micros(scenario.ttl);
        let mut rng = stream(plan.seed, 13_000 + number as u64);
        let kernel = Shared::new(Kernel::new(number, ttl_us, rng.fork()));
        let daemon = Shared::new(Daemon::new(scenario, rng.fork()));
        Site { number, scenario, kernel, daemon }
    }

    fn is_preferred(&self) -> bool {
        self.number == 0 && self.scenario.prefer_after.is_some()
    }

    fn keeps_crashing(&self) -> bool {
        self.is_preferred() && self.scenario.has_crash_loop
    }

    /// When the next process gets its signal.
    pub(super) fn draw_signal_after_us(&self, rng: &mut Rng) -> u64 {
        match self.scenario.prefer_after {
            Some(delay) if self.keeps_crashing() => rng.u64(..micros(delay) * 5 / 4),
            _ => exponential(rng, 6 * micros(self.scenario.ttl)),
        }
    }

    /// The whole host sleeps, not only its process.
    pub(super) fn suspend(&self, now: u64) {
        self.kernel.lock().suspend(now);
    }

    pub(super) fn resume(&self, now: u64) {
        self.kernel.lock().resume(now);
    }

    /// Its child processes end with it.
    pub(super) fn on_process_ended(&self, now: u64) {
        self.kernel.lock().forget_lock();
        self.daemon.lock().kill_children(now);
    }

    /// A stop command that keeps failing would keep its process from ending.
    pub(super) fn calm_down(&self) {
        self.daemon.lock().fault_percent = 0;
    }
}
