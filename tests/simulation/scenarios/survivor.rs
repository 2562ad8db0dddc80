//! A final phase of some runs. All nodes but one are lost, and `keva recover` makes a new cluster from the survivor's
//! data. Then the other nodes return, first with their old data and later with empty disks.
//!
//! The usual checks assume a single cluster, so they are off in this phase.

use std::collections::BTreeMap;

use fastrand::Rng;
use keva::common::limits::revisions::RECOVERY_LEAP;
use keva::node::kv::item::Item;
use keva::node::kv::range::KeyRange;
use keva::node::kv::version::{After, Before, Version};
use keva::node::raft::storage::StorageError;
use keva::node::raft::types::{ClusterId, Index};
use keva::node::replica::recover::{look, recover};
use keva::node::replica::replica::Replica;
use keva::node::storage::LogStorage;

use crate::cluster::world::World;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, stream};
use support::sim_disk::SimDisk;
use support::storage_fixture::SimStorage;

type Data = (BTreeMap<String, Item>, Vec<Version>);

impl World {
    /// See the module documentation.
    pub(crate) fn recover_from_survivor(&mut self) {
        // Skip a read-only node: as the only member it would have to get a vote.
        let may_vote = |node: &usize| self.env.plan.read_only != Some(*node) && !self.nodes[*node].is_outside;
        let is_there = |node: &usize| may_vote(node) && self.nodes[*node].process.is_some();
        let there: Vec<usize> = (0..self.nodes.len()).filter(is_there).collect();
        let classes = self.env.plan.classes;
        // The operator would have to repair unnoticed corruption file by file.
        let can_be_damaged = classes.has(Class::BitRot) || classes.has(Class::MisdirectedWrite);
        if !classes.has(Class::Survivor) || can_be_damaged || self.nodes.len() == 1 {
            return;
        }
        let mut rng = stream(self.env.plan.seed, 11);
        let survivor = there[rng.usize(..there.len())];
        let (kept, old) = (self.items(survivor), self.replica(survivor).membership().map(|it| it.cluster));
        self.env.trace(|| format!("only node{} is left", survivor + 1));
        // A clean stop makes all its data durable.
        let process = self.nodes[survivor].process.take().expect("it is there");
        let closed = process.node.finish().and_then(LogStorage::close);
        closed.unwrap_or_else(|error| panic!("node{} does not stop: {error}", survivor + 1));
        (0..self.nodes.len()).for_each(|node| self.stop_at_once(node));
        self.env.network.borrow_mut().heal();
        self.recover_data(survivor, &mut rng);
        self.start_unchecked(survivor);
        self.run_until_all(&[survivor], "it leads alone", |replica| {
            replica.raft().is_leader() && replica.store().applied_index() > Index(RECOVERY_LEAP)
        });
        assert_eq!(self.items(survivor), self.aged(survivor, &kept), "something was lost, or came back");
        self.env.mark(Mark::Recovered);

        let others: Vec<usize> = (0..self.nodes.len()).filter(|node| *node != survivor).collect();
        others.iter().for_each(|node| self.start_unchecked(*node));
        let cluster_of = |world: &World, node: &usize| Some(world.replica(*node).membership()?.cluster);
        let (had_data, new): (Vec<usize>, Vec<usize>) =
            others.iter().partition(|node| cluster_of(self, node).is_some());
        // It would get a vote, and its disk is emptied below.
        new.iter().for_each(|node| self.stop_at_once(*node));
        self.run_unchecked(self.env.plan.unit() * 20);
        for node in had_data.iter().filter(|node| self.nodes[**node].process.is_some()) {
            assert_eq!(cluster_of(self, node), old, "node{} went over to the new cluster", node + 1);
            let members = self.replica(survivor).raft().configuration().members();
            let is_in = members.iter().any(|member| member.id == self.replica(*node).raft().id());
            assert!(!is_in, "node{} is in the new cluster with its old data", node + 1);
        }

        others.iter().for_each(|node| self.stop_at_once(*node));
        // A node that was heard recently may still get a vote.
        self.run_unchecked(self.env.plan.unit() * 3);
        for node in &others {
            self.disks[*node] = SimDisk::default();
            // A node that had another node's name gets its own back.
            (self.nodes[*node].was_emptied, self.nodes[*node].named) = (true, *node);
            self.start_unchecked(*node);
        }
        let plan = self.env.plan.clone();
        for node in 0..self.nodes.len() {
            self.run_until_all(&[node], "every node joins the new cluster", |replica| {
                let has_all = replica.store().applied_index() > Index(RECOVERY_LEAP);
                has_all
                    && plan.has_final_role(
                        node,
                        replica.status().member_status,
                        replica.raft().configuration(),
                    )
            });
            assert_eq!(self.items(node), self.aged(node, &kept), "node{} has different data", node + 1);
        }
    }

    /// Its keys, and their versions.
    fn items(&self, node: usize) -> Data {
        let range = KeyRange::default();
        let items =
            self.replica(node).store().range(&range).map(|(key, item)| (key.to_owned(), item.clone()));
        (items.collect(), self.replica(node).store().versions().iter().cloned().collect())
    }

    /// What is left of `data` at this node's time. A replaced value ends at its deadline, and its deletion with it.
    fn aged(&self, node: usize, (items, versions): &Data) -> Data {
        let now = self.replica(node).store().logical_time();
        let mut left = Vec::new();
        for mut version in versions.iter().cloned() {
            if let Before::Kept(item) = &version.before
                && item.expires_at.is_some_and(|deadline| deadline <= now)
            {
                if version.after == After::Deleted {
                    continue;
                }
                version.before = Before::NotKept(item.revision);
            }
            left.push(version);
        }
        (items.clone(), left)
    }

    /// Runs `keva recover`. After a power cut during it, the directory belongs to either the old or the new cluster.
    fn recover_data(&mut self, node: usize, rng: &mut Rng) {
        let disk = &self.disks[node];
        let operation = disk.operations() + rng.u64(..40);
        let crash_at = rng.bool().then_some(operation);
        disk.update_faults(|faults| faults.crash_at = crash_at);
        let number = |rng: &mut Rng| keva::common::util::rng::Rng::new(rng.u64(..));
        for _ in 0..2 {
            let opened = LogStorage::open_without_repair(disk.directory(), number(rng));
            let done = opened.and_then(|(mut storage, _): (SimStorage, _)| {
                if look(&storage)?.last.index < Index(RECOVERY_LEAP) {
                    let own = storage.node_id();
                    recover(&mut storage, own, ClusterId(rng.u64(1..)), Index(RECOVERY_LEAP))?;
                }
                storage.close()
            });
            match done {
                Ok(()) => return,
                Err(error) => assert!(disk.is_dead(), "node{} cannot be recovered: {error}", node + 1),
            }
            disk.crash(&mut |outcomes| rng.usize(..outcomes));
            disk.update_faults(|faults| *faults = Default::default());
        }
        panic!("node{} cannot be recovered", node + 1);
    }

    fn run_until_all(&mut self, nodes: &[usize], what: &str, is_so: impl Fn(&Replica<SimStorage>) -> bool) {
        let until = self.env.now + self.env.plan.unit() * 100 + 10_000_000;
        while !nodes.iter().all(|node| is_so(self.replica(*node))) {
            self.run_unchecked(self.env.plan.unit() / 10);
            assert!(self.env.now < until, "not in time: {what}");
        }
    }

    fn run_unchecked(&mut self, micros: u64) {
        let until = self.env.now + micros;
        while self.env.now < until {
            let Some(node) = self.next_unchecked() else { continue };
            match self.turn_unchecked(node, |_| {}) {
                // Nodes of the old cluster tell it that it was removed, or that its disk was rolled back.
                Ok(()) | Err(StorageError::StartOver(_) | StorageError::Removed) => {}
                Err(error) => panic!("node{}: {error}", node + 1),
            }
        }
    }
}
