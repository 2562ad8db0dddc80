//! What a round, or a whole run, has done and found.

use std::fmt;
use std::ops::AddAssign;
use std::time::Duration;

use support::cluster::report;

/// Violations that are printed. Further ones are only counted.
const VIOLATIONS_SHOWN_MAX: u64 = 20;

/// Counts. Those of a run are the sums of those of its rounds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// Rounds that are over.
    pub rounds: u64,
    /// From the first fault to the last check.
    pub time: Duration,
    /// The longest time from the end of the last fault to the moment in which every node was ready.
    pub ready: Duration,
    /// Processes that got SIGKILL.
    pub kills: u64,
    /// Everything else that was done to nodes and links.
    pub other_faults: u64,
    /// Operations of clients whose outcome was recorded.
    pub operations: u64,
    /// Operations of the history that were sent as Patroni sends them.
    pub patroni: u64,
    /// Answered requests of Terraform. They are not among the operations.
    pub terraform: u64,
    /// States that were written under Terraform's lock.
    pub terraform_states: u64,
    /// Grants of the lock that their client has renewed. They are not among the operations.
    pub lock_holds: u64,
    /// The same for slots.
    pub slot_holds: u64,
    /// Waits for the lock or a slot that ended with 412.
    pub wait_timeouts: u64,
    /// Operations whose outcome the client does not know.
    pub unknown: u64,
    /// Acknowledged writes to keys of their own that were read back.
    pub kept: u64,
    /// Acknowledged writes that were not there afterwards.
    pub lost: u64,
    /// Acknowledged writes that were found at another revision, so were applied twice.
    pub doubled: u64,
    /// All violations, including lost and doubled writes.
    pub violations: u64,
}

impl Tally {
    pub fn add_violation(&mut self, text: String) {
        self.violations += 1;
        if self.violations <= VIOLATIONS_SHOWN_MAX {
            report(&format!("violation: {text}"));
        }
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Tally) {
        self.rounds += other.rounds;
        self.time += other.time;
        self.ready = self.ready.max(other.ready);
        self.kills += other.kills;
        self.other_faults += other.other_faults;
        self.operations += other.operations;
        self.patroni += other.patroni;
        self.terraform += other.terraform;
        self.terraform_states += other.terraform_states;
        self.lock_holds += other.lock_holds;
        self.slot_holds += other.slot_holds;
        self.wait_timeouts += other.wait_timeouts;
        self.unknown += other.unknown;
        self.kept += other.kept;
        self.lost += other.lost;
        self.doubled += other.doubled;

        self.violations += other.violations;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} rounds, {:.2} minutes, ready after {:.2} s at most, {} kills -9, {} other faults, {} operations \
             ({} as Patroni), {} requests as Terraform ({} states), {} locks and {} slots held, {} waits timed out, \
             {} unknown outcomes, {} writes read back, {} lost, {} doubled, {} violations",
            self.rounds,
            self.time.as_secs_f64() / 60.0,
            self.ready.as_secs_f64(),
            self.kills,
            self.other_faults,
            self.operations,
            self.patroni,
            self.terraform,
            self.terraform_states,
            self.lock_holds,
            self.slot_holds,
            self.wait_timeouts,
            self.unknown,
            self.kept,
            self.lost,
            self.doubled,
            self.violations
        )
    }
}
