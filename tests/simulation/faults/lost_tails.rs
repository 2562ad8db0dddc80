//! [`Class::LostTail`]: at a power cut, any number of disks lose the end of the log, which they had synced long before.
//!
//! The damage stays within what a cluster must survive without its operator: the hint on the disk names the last entry,
//! the hard state knows of none of the lost entries, and another voter still has them.

use keva::node::raft::types::Index;
use keva::node::replica::io::StorageError;
use keva::node::server::node::Step;

use crate::checks::Harm;
use crate::checks::durable::DurableView;
use crate::cluster::world::World;
use crate::faults::Death;
use crate::runner::marks::Mark;
use crate::runner::plan::Class;
use support::sim_disk::SimDisk;

/// The maintenance rounds after which a hint is on the disk. They are a second apart.
const QUIET_ROUNDS: u32 = 31;

impl World {
    /// Cuts the power of some hosts, whose disks are to lose their tails. The other hosts may lose their power too.
    pub(crate) fn cut_power_after_quiet(&mut self) {
        let is_blackout = self.faults.rng(Class::LostTail).bool();
        for node in 0..self.nodes.len() {
            let Some(process) = &self.nodes[node].process else { continue };
            let is_between_turns = process.node.step() == Step::Read;
            let is_victim = is_between_turns && self.faults.rng(Class::LostTail).u32(..3) > 0;
            if is_victim {
                // Another fault may end the process early, which leaves an older hint.
                let _ = self.pass_quiet_time(node);
                self.nodes[node].rot = Some(Class::LostTail);
            }
            if is_victim || is_blackout {
                self.env.trace(|| format!("node{} loses its power", node + 1));
                self.die(node, Death::PowerCut);
            }
        }
    }

    /// Does at once what a node and its disk do in half a minute without writes. Few runs have such a pause.
    fn pass_quiet_time(&mut self, node: usize) -> Result<(), StorageError> {
        let disk = &self.disks[node];
        let process = self.nodes[node].process.as_mut().expect("it runs");
        for _ in 0..QUIET_ROUNDS {
            process.node.replica.maintain()?;
            process.node.replica.prepare(self.env.plan.slice_bytes)?;
            self.env.checks.observe(&mut self.env.marks, node, &process.node.replica, &self.disks);
            for (batch, _) in disk.waiting_work() {
                disk.work(batch);
            }
        }
        disk.write_back();
        Ok(())
    }

    /// Damages the disk of a host whose power has just come back, if the cluster must survive that.
    pub(crate) fn maybe_lose_tail(&mut self, node: usize) {
        if !self.env.checks.may_lose_tail(node, &self.disks) {
            return;
        }
        let unmarked = self.env.checks.durable[node].unmarked_entries();
        if unmarked.is_empty() {
            return;
        }
        let first = self.faults.rng(Class::LostTail).u64(unmarked);
        self.lose_tail(node, Index(first));

        let harms = &self.env.checks.harms;
        let damaged = (0..self.nodes.len()).filter(|node| harms.harm(*node) == Some(Harm::LostTail)).count();
        if damaged >= self.env.plan.majority() {
            self.env.mark(Mark::TailLostOnMajority);
        }
    }

    /// Removes the entries from `first` on from the disk of a stopped node. They must be in the newest segment.
    pub(crate) fn lose_tail(&mut self, node: usize, first: Index) {
        self.env.trace(|| format!("node{}'s disk loses the entries from {first} on", node + 1));
        let disk = &self.disks[node];
        self.env.checks.on_harm(node, Harm::LostTail, disk);
        // A page can begin anywhere. Half of a record looks like a torn write, and none like the end of the log.
        let kept_bytes = if self.faults.rng(Class::LostTail).bool() { 24 } else { 0 };
        zero_from(disk, first, kept_bytes);
        self.env.checks.durable[node].refresh(disk);
    }
}

/// Overwrites the newest segment with zeros, beginning `kept_bytes` into the record of `first`.
fn zero_from(disk: &SimDisk, first: Index, kept_bytes: usize) {
    let mut view = DurableView::default();
    view.refresh(disk);
    let name = format!("seg-{:010}.log", view.newest_segment());
    let start = view.offset_of(first) + kept_bytes;
    disk.overwrite(&name, start, &vec![0; disk.len_of(&name) - start]);
}
