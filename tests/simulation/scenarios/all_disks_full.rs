//! A final phase of some runs. The disks of all nodes fill up while the cluster has many versions. The leader must shrink
//! the versions, and give them their budget back when there is space again.

use keva::common::limits::{VERSION_OVERHEAD_BYTES, VERSIONS_BYTES_ON_FULL_DISK};
use keva::node::raft::raft::Raft;
use keva::node::raft::storage::Storage;
use serde_json::{Value, json};

use crate::cluster::world::World;
use crate::runner::marks::Mark;
use crate::runner::plan::Class;
use support::storage_fixture::SimStorage;

/// Puts in one transaction.
const PUTS: u64 = 50;
/// A disk without free space still has room in its files, and reuses them. This many transactions mostly use that up.
const TRANSACTIONS_MAX: u32 = 150;

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn fill_all_disks(&mut self, core: &[usize]) {
        let classes = self.env.plan.classes;
        if !classes.has(Class::History) || !classes.has(Class::DiskFull) || !self.is_quiet_at_level_3(core) {
            return;
        }

        self.await_fresh_input(core);
        let token = self.administrator_token();
        assert_eq!(self.post("/v1/cluster/history?keep=1MiB", token, ""), Some(200), "in a healthy cluster");
        for round in 0..=VERSIONS_BYTES_ON_FULL_DISK / VERSION_OVERHEAD_BYTES / PUTS {
            let status = self.put_many(|number| format!("r/many/{round}/{number}"));
            assert_eq!(status, Some(200), "in a healthy cluster");
        }

        self.env.trace(|| "all disks are full".into());
        self.set_all_disks_full(true);
        self.use_up_space();
        self.run_for(10 * self.env.plan.unit());
        // Followers that have run out of space before their leader can store no entry at all.
        if self.are_all_full() && !self.is_any_behind() {
            assert_eq!(self.disk_limit(), Some(VERSIONS_BYTES_ON_FULL_DISK), "all disks are full");
            self.env.mark(Mark::AllDisksFull);
        }

        self.env.trace(|| "there is space on all disks again".into());
        self.set_all_disks_full(false);
        self.await_recovery(core);
        let until = self.env.now + 100 * self.env.plan.unit();
        while self.disk_limit().is_some() {
            self.do_next();
            assert!(self.env.now < until, "there is space, and the versions do not get their budget back");
        }
        self.await_recovery(core);
    }

    fn use_up_space(&mut self) {
        for transaction in 0..TRANSACTIONS_MAX {
            if self.are_all_full() || self.is_any_behind() {
                return;
            }
            self.put_many(|_| format!("r/many/{transaction}"));
        }
    }

    fn rafts(&self) -> impl Iterator<Item = &Raft<SimStorage>> {
        self.nodes.iter().filter_map(|node| Some(node.process.as_ref()?.node.replica.raft()))
    }

    fn are_all_full(&self) -> bool {
        self.rafts().all(|raft| raft.storage().is_full())
    }

    fn is_any_behind(&self) -> bool {
        self.rafts().any(Raft::falls_behind)
    }

    /// What the log allows the versions because of full disks, in bytes.
    fn disk_limit(&self) -> Option<u64> {
        self.env.checks.record.model.versions.limits().disk_bytes
    }

    fn set_all_disks_full(&mut self, is_full: bool) {
        for (node, disk) in self.nodes.iter_mut().zip(&self.disks) {
            node.is_disk_full = is_full;
            disk.update_faults(|faults| faults.free_bytes = if is_full { Some(0) } else { None });
        }
    }

    pub(crate) fn put_many(&mut self, key_of: impl Fn(u64) -> String) -> Option<u16> {
        let puts: Vec<Value> = (0..PUTS).map(|number| json!({"put": key_of(number), "value": "v"})).collect();
        self.post("/v1/storage/txn", "", &json!({"then": puts}).to_string())
    }

    /// The status of the response, if there is one.
    fn post(&mut self, target: &str, token: &str, body: &str) -> Option<u16> {
        let call = self.begin_request("POST", target, token, body);
        self.await_answer(call).map(|answer| answer.head.status)
    }
}
