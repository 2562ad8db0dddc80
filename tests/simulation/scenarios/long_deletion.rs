//! A final phase of some runs: reads, writes and renewals arrive while the deletion of a prefix takes many turns. The
//! nodes then answer ahead of their state machines, and each response must still be true at the revision that it reports.

use fastrand::Rng;
use keva::node::kv::command::Command;

use crate::cluster::world::World;
use crate::runner::plan::{Class, stream};
use crate::scenarios::close_renewals::draw_renewal;
use crate::workloads::call::Call;
use crate::workloads::holder_requests::{Attempt, Claim};
use crate::workloads::requests::check_read;
use support::commands::put;

const DELETED_PREFIX: &str = "l/deleted/";
const LEASED_KEY: &str = "l/beside/leased";
const WRITTEN_KEY: &str = "l/beside/written";
const UNCHANGED_KEY: &str = "l/beside/unchanged";
const READ_KEYS: [&str; 4] = [UNCHANGED_KEY, UNCHANGED_KEY, WRITTEN_KEY, "l/deleted/1/0"];
/// The transactions that fill the prefix.
const TRANSACTIONS: u32 = 3;
/// The requests that follow the deletion.
const REQUESTS: u32 = 40;

/// What a call asks for.
enum Asked {
    Claim(Box<Attempt>),
    Read(&'static str),
}

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn try_long_deletion(&mut self, core: &[usize]) {
        let classes = self.env.plan.classes;
        let is_chosen = classes.has(Class::Leases) && classes.has(Class::LongDeletion);
        if !is_chosen || !self.is_quiet_at_level_3(core) {
            return;
        }

        let mut rng = stream(self.env.plan.seed, 71);
        for transaction in 0..TRANSACTIONS {
            self.put_many(|number| format!("{DELETED_PREFIX}{transaction}/{number}"));
        }
        let ttl_ms = self.env.plan.election_ms;
        let renewal = draw_renewal(&mut rng, LEASED_KEY, ttl_ms);
        self.take_key(UNCHANGED_KEY, None);
        self.take_key(LEASED_KEY, Some(ttl_ms));
        self.claim(&renewal);

        self.delete_among_requests(&mut rng, &renewal);
        self.await_recovery(core);
    }

    fn delete_among_requests(&mut self, rng: &mut Rng, renewal: &Claim) {
        // The deletion lasts only for a few round trips, so all connections are opened before it.
        let deletion = Claim::Write(Command::DeletePrefix { prefix: DELETED_PREFIX.into() });
        let (call, attempt) = self.begin_claim(deletion);
        let mut calls = vec![(call, Asked::Claim(Box::new(attempt)))];
        for _ in 0..REQUESTS {
            calls.push(self.begin_beside_deletion(rng, renewal));
        }

        let mut sent = Vec::new();
        for (mut call, asked) in calls {
            let committed = self.env.checks.record.len();
            self.send_now(&mut call);
            sent.push((call, asked, committed));
            self.run_exactly(rng.u64(..100 + self.env.plan.unit() / 1000));
        }

        for (call, asked, committed) in sent {
            match asked {
                Asked::Claim(attempt) => drop(self.finish_claim(call, &attempt)),
                Asked::Read(key) => self.finish_read(call, key, committed),
            }
        }
    }

    fn begin_beside_deletion(&mut self, rng: &mut Rng, renewal: &Claim) -> (Call, Asked) {
        let node = rng.usize(..self.nodes.len());
        if rng.bool() {
            let key = READ_KEYS[rng.usize(..READ_KEYS.len())];
            let call = self.begin_request_at(node, "GET", &format!("/v1/storage/key/{key}"), "", "");
            return (call, Asked::Read(key));
        }

        let claim = if rng.u32(..3) == 0 {
            renewal.clone()
        } else {
            self.load.next_value += 1;
            Claim::Write(put(WRITTEN_KEY, &self.load.next_value.to_string()))
        };
        let (call, attempt) = self.begin_claim_at(node, claim);
        (call, Asked::Claim(Box::new(attempt)))
    }

    /// `committed` is the last committed entry when the read was sent.
    fn finish_read(&mut self, call: Call, key: &str, committed: u64) {
        let Some(answer) = self.await_answer(call) else { return };
        if !matches!(answer.head.status, 200 | 204) {
            return;
        }

        let revision = answer.head.revision.expect("an answer has a revision");
        assert!(committed <= revision, "{key} was read at {revision}, after entry {committed} was committed");
        let record = &self.env.checks.record;
        if let Err(complaint) = check_read(record.anonymous, key, record.model.at(key, revision), &answer) {
            panic!("{complaint}: {key} was read at {revision} as {answer:?}");
        }
    }
}
