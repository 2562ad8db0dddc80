//! A final phase of some runs: a renewal reaches the leader shortly before the deadline of its lease. The followers
//! pause, so its read barrier passes only after that deadline, and more renewals arrive meanwhile. The key must stay.

use fastrand::Rng;
use keva::common::util::time::LogicalTime;
use keva::node::api::action::Effect;
use keva::node::kv::command::{Condition, RenewalTarget};
use keva::node::raft::types::Term;
use keva::node::server::node::Step;

use crate::cluster::world::World;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, stream};
use crate::workloads::call::Call;
use crate::workloads::holder_requests::{Attempt, Claim, Told};

const ROUNDS: u32 = 3;
/// The time between two looks at the leader's clock.
const LOOK_US: u64 = 500;

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn try_close_renewals(&mut self, core: &[usize]) {
        let classes = self.env.plan.classes;
        let is_chosen = classes.has(Class::Leases) && classes.has(Class::CloseRenewals);
        if !is_chosen || !self.is_quiet_at_level_3(core) {
            return;
        }

        let mut rng = stream(self.env.plan.seed, 70);
        for round in 0..ROUNDS {
            self.renew_close_to_deadline(&mut rng, &format!("l/close/{round}"));
            self.await_recovery(core);
        }
    }

    fn renew_close_to_deadline(&mut self, rng: &mut Rng, key: &str) {
        let ttl_ms = self.env.plan.election_ms;
        let leader = self.leader();
        let term = self.replica(leader).raft().term();
        let renewal = draw_renewal(rng, key, ttl_ms);
        self.take_key(key, Some(ttl_ms));
        // The true deadline is a little later, because it counts from the leader's decision.
        let deadline = self.time_of(leader).after(ttl_ms);
        if self.claim(&renewal) == Told::Refused {
            return;
        }

        let lead_ms = rng.u64(ttl_ms / 25..=ttl_ms / 8);
        while self.time_of(leader).after(lead_ms) < deadline {
            self.run_exactly(LOOK_US);
        }
        let pause_end = self.env.now + 1000 * (lead_ms + rng.u64(ttl_ms / 10..=ttl_ms / 4));
        for node in self.nodes.iter_mut().filter(|node| node.index != leader) {
            node.stand_still(&mut self.env, pause_end);
        }

        let (mut call, attempt) = self.begin_claim_at(leader, renewal);
        self.send_now(&mut call);
        let is_timely = self.await_renewal(leader, deadline);
        let later = self.renew_until(rng, leader, key, pause_end);

        let told = self.finish_claim(call, &attempt);
        // A later leader knows nothing of the renewals that have waited at this one.
        if is_timely && self.committed_term() == term {
            assert_ne!(told, Told::Refused, "{key} has expired while a timely renewal waited at the leader");
            self.env.mark(Mark::RenewalWaitedAtDeadline);
        }
        for (call, attempt) in later {
            self.finish_claim(call, &attempt);
        }
    }

    /// Returns whether the leader has ended a turn with a waiting renewal before `deadline`.
    fn await_renewal(&mut self, leader: usize, deadline: LogicalTime) -> bool {
        while self.time_of(leader) < deadline {
            let node = &self.nodes[leader].process.as_ref().expect("it is healthy").node;
            let has_renewal = node.clients.waiting().any(|(_, request)| request.effect == Effect::Renewal);
            if has_renewal && node.step() == Step::Read {
                return true;
            }
            self.run_exactly(LOOK_US);
        }
        false
    }

    /// Sends renewals of this key and of a missing one, and does not wait for their responses.
    fn renew_until(&mut self, rng: &mut Rng, leader: usize, key: &str, until: u64) -> Vec<(Call, Attempt)> {
        let mut renewals = Vec::new();
        while self.env.now < until {
            self.run_exactly(rng.u64(..self.env.plan.unit() / 8));
            let key = if rng.bool() { key } else { "l/close/missing" };
            let renewal = draw_renewal(rng, key, self.env.plan.election_ms);
            let (mut call, attempt) = self.begin_claim_at(leader, renewal);
            self.send_now(&mut call);
            renewals.push((call, attempt));
        }
        renewals
    }

    fn committed_term(&self) -> Term {
        self.env.checks.record.log.last().expect("a key was written").term
    }
}

/// A renewal of the key itself, or of the key as a prefix.
pub(crate) fn draw_renewal(rng: &mut Rng, key: &str, ttl_ms: u64) -> Claim {
    let target = if rng.bool() {
        RenewalTarget::Key { key: key.into(), condition: Condition::default() }
    } else {
        RenewalTarget::Prefix { prefix: key.into() }
    };
    Claim::renew(target, ttl_ms)
}
