//! A final phase of some runs: one line in a healthy cluster. Here a waiter must not only be treated fairly. It must keep
//! its place, and get the lock even if no memory is left.

use keva::common::limits::WAIT_MS_MAX;
use keva::common::secrets::TokenHash;
use keva::node::kv::command::{Acquisition, Command, Condition};

use crate::checks::locks::LOCKS;
use crate::checks::writers::ADMINISTRATOR;
use crate::cluster::node::Memory;
use crate::cluster::world::World;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, stream};
use crate::workloads::call::Call;
use crate::workloads::holder_requests::{Attempt, Claim};

const LOCK: &str = LOCKS[0];

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn try_lines(&mut self, core: &[usize]) {
        // This phase takes long, so most runs leave it out.
        let is_chosen =
            self.env.plan.classes.has(Class::Queues) && stream(self.env.plan.seed, 16).u32(..3) == 0;
        if !is_chosen || !self.is_quiet_at_level_3(core) {
            return;
        }

        self.take_key(LOCK, None);
        let first = self.join();
        let (second, _) = self.join();
        self.run_for(self.env.plan.timeout_ms * 1500);
        assert_eq!(self.waiter_count(), 2, "waiters lose their places in a healthy cluster");
        self.claim(&Claim::Waiters { key: LOCK.into(), is_json: self.env.now.is_multiple_of(2) });

        if self.env.plan.classes.has(Class::Scripts) {
            self.revoke_a_waiter();
        }
        self.hand_over_without_memory(first, &second);
        self.release();
        self.await_recovery(core);
    }

    fn waiter_count(&self) -> usize {
        self.env.checks.record.model.lines.waiters.len()
    }

    fn await_waiters(&mut self, count: usize, what: &str) {
        let until = self.env.now + 10 * self.env.plan.unit();
        while self.waiter_count() != count {
            self.do_next();
            assert!(self.env.now < until, "in a healthy cluster, {what}");
        }
    }

    fn ask_to_join(&mut self) -> (Call, Attempt) {
        let acquisition = Acquisition { wait_ms: Some(WAIT_MS_MAX), ..self.new_acquisition(LOCK, None) };
        self.begin_claim(Claim::Acquire { acquisition, idempotency_key: None })
    }

    fn join(&mut self) -> (Call, Attempt) {
        let count = self.waiter_count();
        let (mut call, attempt) = self.ask_to_join();
        self.send_all(&mut call);
        self.await_waiters(count + 1, "a client gets no place in line");
        (call, attempt)
    }

    fn release(&mut self) {
        let command = Command::Delete { key: LOCK.into(), condition: Condition::default() };
        self.claim(&Claim::Write(command));
    }

    /// Joining is growth. Leaving and granting are never refused.
    fn hand_over_without_memory(&mut self, first: (Call, Attempt), second: &Call) {
        for node in &mut self.nodes {
            node.set_memory(Memory { buffer_bytes: 0, limit: 0 });
        }

        let (late, _) = self.ask_to_join();
        let status = self.await_answer(late).map(|answer| answer.head.status);
        assert_eq!(status, Some(507), "a client is not refused a place, although no memory is left");

        second.hang_up(&self.env);
        self.settle_network();
        self.await_waiters(1, "a waiter does not leave when no memory is left");

        self.release();
        let (call, attempt) = first;
        let answer = self.await_answer(call).expect("the first waiter is told of its grant");
        assert_eq!(answer.head.status, 200, "the first waiter does not get the lock: {answer:?}");
        attempt.check(&mut self.env, &mut self.load, &answer);

        for node in &mut self.nodes {
            node.set_memory(Memory::PLENTY);
        }
    }

    /// A waiter's node withdraws it when its token ends.
    fn revoke_a_waiter(&mut self) {
        let token = format!(r#"{{"sha256":"{}"}}"#, TokenHash::of(b"waiter"));
        self.administer("PUT", &token);
        // A node that has not applied the token yet sends its client on.
        self.run_for(self.env.plan.unit());

        let count = self.waiter_count();
        let target = format!("/v1/storage/key/{LOCK}?if_absent&wait=5m");
        self.load.next_value += 1;
        let value = self.load.next_value.to_string();
        let mut call = self.begin_request("PUT", &target, "waiter", &value);
        self.send_all(&mut call);
        self.await_waiters(count + 1, "a client with a token gets no place in line");

        self.administer("DELETE", "");
        self.await_waiters(count, "a waiter stays in line without a token");
        let status = self.await_answer(call).map(|answer| answer.head.status);
        assert_eq!(status, Some(401), "a waiter is not told that its token has ended");
        self.env.mark(Mark::WaiterRevoked);
    }

    fn administer(&mut self, method: &'static str, body: &str) {
        let call = self.begin_request(method, "/v1/access/waiter", ADMINISTRATOR, body);
        let status = self.await_answer(call).map(|answer| answer.head.status);
        assert_eq!(status, Some(200), "a healthy cluster does not change a token");
    }
}
