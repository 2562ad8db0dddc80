//! A final phase of some runs: what leases cost, and how long they last. A key is renewed beyond its first horizon. Then
//! its holder dies, and each leader is replaced before the TTL is over. Minutes pass by leaps of all clocks at once.

use keva::node::kv::command::{Command, Condition, RenewalTarget};
use serde_json::Value;

use crate::checks::leases::HORIZON_MS;
use crate::checks::model::Content;
use crate::cluster::world::World;
use crate::faults::Death;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, stream};
use crate::workloads::holder_requests::{Claim, Told};

const KEY: &str = "l/long";
/// One is shorter than the time to the horizon, and one is longer.
const TTLS_MS: [u64; 2] = [HORIZON_MS * 3 / 5, HORIZON_MS * 2];
/// The clocks lose some time whenever a leader changes, so the horizon may take more rounds than it seems.
const ROUNDS_MAX: u32 = 20;

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn try_long_leases(&mut self, core: &[usize]) {
        let mut rng = stream(self.env.plan.seed, 15);
        // This phase takes as long as a whole run, so most runs leave it out.
        let is_chosen = self.env.plan.classes.has(Class::Leases) && rng.u32(..8) == 0;
        if !is_chosen || !self.is_quiet_at_level_3(core) {
            return;
        }

        let ttl_ms = TTLS_MS[rng.usize(..TTLS_MS.len())];
        self.renew_during_entry(core);
        self.replace_long_lease(core, ttl_ms);
        self.take_key(KEY, Some(ttl_ms));
        self.renew_long_lease(ttl_ms);
        self.renew_as_patroni(ttl_ms);
        self.renew_beyond_horizon(core, ttl_ms);
        self.change_leaders_until_horizon(core, ttl_ms);
    }

    fn long_lease(&self) -> Option<&Content> {
        self.env.checks.record.model.at(KEY, u64::MAX)
    }

    fn renew_long_lease(&mut self, ttl_ms: u64) {
        let target = RenewalTarget::Key { key: KEY.into(), condition: Condition::default() };
        let told = self.claim(&Claim::renew(target, ttl_ms));
        assert_ne!(told, Told::Refused, "a key that was renewed in time has expired");
    }

    /// A key is renewed in memory while an earlier renewal of its prefix waits for the disks. The later one counts,
    /// which the checks of all renewals verify at the end.
    fn renew_during_entry(&mut self, core: &[usize]) {
        let unit = self.env.plan.unit();
        let ttl_ms = 5 * self.env.plan.election_ms;
        let target = RenewalTarget::Key { key: "l/pair/a".into(), condition: Condition::default() };
        let renewal = Claim::renew(target, ttl_ms);
        self.take_key("l/pair/a", Some(ttl_ms));
        self.claim(&renewal);
        self.take_key("l/pair/b", Some(ttl_ms));

        let sync_mean = std::mem::replace(&mut self.env.plan.sync_mean, unit / 4);
        let target = RenewalTarget::Prefix { prefix: "l/pair/".into() };
        let (mut logged, _) = self.begin_claim(Claim::renew(target, ttl_ms));
        self.send_all(&mut logged);
        self.run_for(unit / 10);
        self.claim(&renewal);
        self.env.plan.sync_mean = sync_mean;

        self.await_answer(logged);
        self.await_recovery(core);
    }

    /// A put through `/v1/` is a write even if it changes nothing, and a shorter TTL replaces a longer one.
    fn replace_long_lease(&mut self, core: &[usize], ttl_ms: u64) {
        for _ in 0..2 {
            let call =
                self.begin_request("PUT", &format!("/v1/storage/key/{KEY}?ttl={ttl_ms}ms"), "", "same");
            let revision = self.await_answer(call).and_then(|answer| answer.head.revision);
            assert_eq!(revision, self.long_lease().map(|content| content.revision), "a put is no write");
            self.renew_long_lease(ttl_ms);
        }

        self.renew_long_lease(1);
        self.await_recovery(core);
    }

    /// Such a renewal needs no entry, and still ends a `/v2/` wait for the key at any node.
    fn renew_as_patroni(&mut self, ttl_ms: u64) {
        let before = self.long_lease().expect("it was just renewed").clone();
        let target = format!("/v2/keys/{KEY}?wait=true&waitIndex={}", before.revision + 1);
        let mut wait = self.begin_request("GET", &target, "", "");
        while !wait.has_head() {
            self.keep_waiting(&mut wait);
        }

        let target =
            RenewalTarget::Value { key: KEY.into(), value: before.value.to_vec(), requirements: Vec::new() };
        self.claim(&Claim::renew(target, ttl_ms));
        assert_eq!(self.long_lease(), Some(&before), "the second renewal of a key needs the log");

        let answer = self.await_answer(wait).expect("a renewal through /v2/ ends a wait for the key");
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let is_right = body["action"] == "set" && body["node"]["modifiedIndex"] == before.revision;
        assert!(is_right, "a renewal through /v2/ ends a wait with {body}");
    }

    fn renew_beyond_horizon(&mut self, core: &[usize], ttl_ms: u64) {
        let leader = self.leader();
        let store = self.replica(leader).store();
        let has_other_ends = store.tokens().next_end().or(store.versions().next_deadline()).is_some();
        let record = &self.env.checks.record;
        let start = record.log.len();
        let has_other_ttls =
            record.model.range("", u64::MAX).any(|(key, content)| **key != *KEY && content.ttl_ms.is_some());

        let step_ms = ttl_ms * 2 / 5;
        for _ in 0..=(HORIZON_MS + ttl_ms) / step_ms {
            self.skip(core, step_ms);
            self.renew_long_lease(ttl_ms);
        }
        self.env.mark(Mark::HorizonMoved);

        let has_early_tick = self.env.checks.record.log[start - 1..].windows(2).any(|pair| {
            let is_tick = pair[1].write.as_ref().is_some_and(|write| write.command == Command::Tick);
            is_tick && pair[1].time - pair[0].time < HORIZON_MS
        });
        let needs_ticks = has_other_ttls || has_other_ends;
        assert!(needs_ticks || !has_early_tick, "the leader logs the time often, and only for a lease");
    }

    fn change_leaders_until_horizon(&mut self, core: &[usize], ttl_ms: u64) {
        for round in 0..ROUNDS_MAX {
            self.skip(core, ttl_ms * 4 / 5);
            // Without an entry, the time is lost if the only node is restarted.
            self.take_key(&format!("l/round/{round}"), None);
            let leader = self.leader();
            self.die(leader, Death::Kill);
            self.await_recovery(core);

            let Some(content) = self.long_lease() else { return self.env.mark(Mark::HorizonReached) };
            let horizon = content.ends_at.expect("it has a TTL");
            let time = self.env.checks.record.model.time;
            assert!(
                time < horizon + ttl_ms / 10,
                "at {time}, a dead holder's key outlives its horizon: {content:?}"
            );
        }
        panic!("a dead holder's key does not end while leaders change");
    }

    /// Lets time pass without any event.
    pub(crate) fn skip(&mut self, core: &[usize], ms: u64) {
        self.env.trace(|| format!("{ms} ms pass"));
        self.env.checks.record.ttls.skip(ms * 1000);
        for node in &mut self.nodes {
            node.clock.leap(ms * 1000);
            node.wake(&mut self.env, 0);
        }
        self.await_fresh_input(core);
    }
}
