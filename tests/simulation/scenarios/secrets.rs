//! A final phase of some runs: a client writes secrets and forgets them, at any stage of earlier erasures and with new
//! log files in between. Then the disks are searched: no file may keep a secret.
//!
//! An erasure waits for dozens of rounds of maintenance. So many seconds of heartbeats would cost more than a whole run,
//! so the nodes get extra rounds.

use fastrand::Rng;
use keva::node::server::node::Step;
use serde_json::{Value, json};

use crate::cluster::node::CLOCK_RATE_MIN;
use crate::cluster::world::World;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, stream};

/// The minute that `keva help security` promises, in rounds of maintenance.
const PROMISED_ROUNDS: u64 = 60;
/// The same in true time, for the slowest clock.
const PROMISED_US: u64 = 60_000_000 * 1000 / CLOCK_RATE_MIN;
/// The rounds between two searches of the disks.
const SEARCH_ROUNDS: u64 = 10;
/// A transaction that fills the log names this many keys of this length.
const FILLER_KEYS: usize = 4;
const FILLER_KEY_BYTES: usize = 500;

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn try_secrets(&mut self, core: &[usize]) {
        let classes = self.env.plan.classes;
        let is_chosen = classes.has(Class::History) && classes.has(Class::Secrets);
        if !is_chosen || !self.is_quiet_at_level_3(core) {
            return;
        }

        let mut rng = stream(self.env.plan.seed, 72);
        let mut secrets = Vec::new();
        for number in 0..rng.u32(2..=4) {
            if number > 0 {
                self.add_maintenance([0, 0, 1, 5, 10][rng.usize(..5)]);
                self.fill_log(rng.usize(..2 * self.env.plan.segment_bytes));
            }
            secrets.extend(self.write_and_forget(&mut rng, number));
        }
        self.await_recovery(core);
        self.await_erasure(&secrets);
        self.await_recovery(core);
    }

    /// Returns the secret, if the cluster has confirmed that it is forgotten.
    fn write_and_forget(&mut self, rng: &mut Rng, number: u32) -> Option<String> {
        // One node gets all requests, so that no forwarded copy of the put can follow the forget.
        let node = rng.usize(..self.nodes.len());
        let key = format!("r/forgotten/{number}");
        let path = format!("/v1/storage/key/{key}");
        let secret = format!("password-{:08x}", rng.u32(..));
        self.confirm(node, "PUT", &path, &secret)?;
        assert!(self.find_on_disks(&secret).is_some(), "the search misses a value that was just written");

        // The secret is then only an earlier version.
        if rng.u32(..3) == 0 {
            self.confirm(node, "PUT", &path, "harmless")?;
        }
        let target = if rng.bool() {
            format!("{path}?forget")
        } else {
            format!("/v1/storage/keys?prefix={key}&forget")
        };
        self.confirm(node, "DELETE", &target, "")?;
        Some(secret)
    }

    /// Deletions of missing keys make the log longer, and leave the state as it is.
    fn fill_log(&mut self, bytes: usize) {
        let deletion = |number| json!({"delete": format!("r/{number:0FILLER_KEY_BYTES$}")});
        let deletions: Vec<Value> = (0..FILLER_KEYS).map(deletion).collect();
        let transaction = json!({"then": deletions}).to_string();
        for _ in 0..bytes / (FILLER_KEYS * FILLER_KEY_BYTES) {
            let leader = self.leader();
            self.confirm(leader, "POST", "/v1/storage/txn", &transaction);
        }
    }

    /// The disks do not get faster with the extra rounds, so the nodes also get the whole minute.
    fn await_erasure(&mut self, secrets: &[String]) {
        let until = self.env.now + PROMISED_US;
        let mut rounds = 0;
        for secret in secrets {
            while let Some(file) = self.find_on_disks(secret) {
                assert!(self.env.now < until, "a minute after it was forgotten, {secret} is still in {file}");
                if rounds < PROMISED_ROUNDS {
                    self.add_maintenance(SEARCH_ROUNDS);
                    rounds += SEARCH_ROUNDS;
                } else {
                    self.run_for(PROMISED_US / PROMISED_ROUNDS);
                }
            }
            self.env.mark(Mark::SecretErased);
        }
    }

    fn add_maintenance(&mut self, rounds: u64) {
        for _ in 0..rounds {
            for node in &mut self.nodes {
                if let Some(process) = &mut node.process
                    && process.node.step() == Step::Read
                {
                    process.node.replica.maintain().expect("the disk is sound");
                    node.wake(&mut self.env, 0);
                }
            }
            self.run_exactly(self.env.plan.unit() / 5);
        }
    }

    /// Names a file that has the secret.
    fn find_on_disks(&self, secret: &str) -> Option<String> {
        self.disks.iter().enumerate().find_map(|(node, disk)| {
            let name = disk.files_with(secret.as_bytes()).pop()?;
            Some(format!("{name} of node{}", node + 1))
        })
    }
}
