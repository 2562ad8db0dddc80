//! A final phase of some runs: hosts fall asleep in the middle of their calls, and wake when the cluster has forgotten
//! their idempotency keys. The minutes pass by a leap of all clocks at once.

use keva::common::limits::IDEMPOTENCY_MS_MIN;

use super::machine::Machine;
use crate::cluster::world::World;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, stream};

/// Each host starts jobs until it falls asleep, or for this long.
const AWAKE_US: u64 = 1_000_000;

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn try_long_sleep(&mut self, core: &[usize]) {
        let is_chosen = self.env.plan.real_clients > 0 && stream(self.env.plan.seed, 42).bool();
        // Its second of work would not reach a trial.
        let has_rollout = self.env.plan.classes.has(Class::Rollout);
        if !is_chosen || has_rollout || core.len() < self.nodes.len() || self.env.checks.is_removing() {
            return;
        }

        self.start_jobs_before_sleep();
        self.put_clients_to_sleep();
        self.await_recovery(core);
        self.skip(core, IDEMPOTENCY_MS_MIN * 11 / 10);
        self.wake_clients(core, Mark::ClientSleptForMinutes);
    }

    /// Ends the faults of all hosts, and soon their processes. Each process counts for `mark`.
    pub(super) fn wake_clients(&mut self, core: &[usize], mark: Mark) {
        for machine in &mut self.real_clients.machines {
            if machine.process.is_some() {
                self.env.mark(mark);
            }
            machine.calm_down(&mut self.env);
            machine.signal(&mut self.env, AWAKE_US);
        }
        self.await_recovery(core);
    }

    fn start_jobs_before_sleep(&mut self) {
        let now = self.env.now;
        for machine in &mut self.real_clients.machines {
            machine.workload.prepare_long_sleep();
            machine.jobs_left = u32::MAX;
            machine.alarm.set(&mut self.env, now);
        }
        self.run_for(AWAKE_US);
    }

    pub(super) fn put_clients_to_sleep(&mut self) {
        for machine in &mut self.real_clients.machines {
            machine.jobs_left = 0;
            if let Some(process) = &machine.process {
                process.state.lock().sleeps_after = Some(0);
            }
        }
        while self.real_clients.machines.iter().any(Machine::is_running) {
            self.do_next();
        }

        // No connection survives minutes of silence.
        for machine in &mut self.real_clients.machines {
            machine.reset_links(&self.env);
        }
        self.settle_network();
    }
}
