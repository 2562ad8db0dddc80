//! A final phase of some runs: requests reach the nodes, but every reply is lost, for longer than the cluster remembers
//! an idempotency key. Clients that keep trying, in one call or in many, must stop before a write is applied again.
//!
//! The minutes pass by leaps of all clocks, while the hosts sleep. Each leap is much shorter than the client's retry
//! window, so only their sum can end the retries.

use keva::common::limits::IDEMPOTENCY_MS_MIN;

use crate::cluster::world::World;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, stream};

/// How long the clients try between two leaps.
const AWAKE_US: u64 = 400_000;

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn try_lost_replies(&mut self, core: &[usize]) {
        let is_chosen = self.env.plan.real_clients > 0 && self.env.plan.classes.has(Class::LostReplies);
        if !is_chosen || core.len() < self.nodes.len() || self.env.checks.is_removing() {
            return;
        }

        for machine in &mut self.real_clients.machines {
            machine.workload.prepare_lost_replies();
            machine.jobs_left = 1;
        }

        let mut rng = stream(self.env.plan.seed, 43);
        let mut passed_ms = 0;
        while passed_ms < IDEMPOTENCY_MS_MIN * 21 / 20 {
            for machine in &mut self.real_clients.machines {
                machine.end_sleep(&mut self.env);
            }
            self.run_for(AWAKE_US);
            self.put_clients_to_sleep();

            let leap_ms = rng.u64(IDEMPOTENCY_MS_MIN / 6..=IDEMPOTENCY_MS_MIN / 5);
            self.skip(core, leap_ms);
            passed_ms += leap_ms;
        }
        self.wake_clients(core, Mark::ClientLostRepliesForMinutes);
    }
}
