//! Decides which harm to a disk the cluster must survive. The faults do no other harm.

use keva::node::raft::types::{EntryId, Index};

use super::durable::DurableView;
use super::harm::Harm;
use super::safety::Checks;
use support::sim_disk::SimDisk;

impl Checks {
    /// Whether the cluster can lose this node's disk.
    pub(crate) fn may_harm(&mut self, node: usize, disks: &[SimDisk]) -> bool {
        for (view, disk) in self.durable.iter_mut().zip(disks) {
            view.refresh(disk);
        }
        let is_left = |other: usize| other != node && self.harms.is_whole(other);
        let is_free = self.record.len() > 0 && !self.is_removing();
        is_free && self.harms.may_harm(node, &self.durable) && self.are_enough(is_left)
    }

    /// Whether the cluster must survive the loss of the end of this stopped node's log: its hint covers all entries, and
    /// a voter with an unharmed disk has the hinted one.
    pub(crate) fn may_lose_tail(&mut self, node: usize, disks: &[SimDisk]) -> bool {
        for (view, disk) in self.durable.iter_mut().zip(disks) {
            view.refresh(disk);
        }
        let Some(hinted) = self.durable[node].hint(&disks[node]) else { return false };
        let is_covered = self.durable[node].last_index() <= hinted.index;
        let keeps =
            |other: usize| other != node && self.harms.is_whole(other) && self.durable[other].has(hinted);
        let has_other_harm = !matches!(self.harms.harm(node), None | Some(Harm::LostTail));
        let is_free = !has_other_harm && !self.harms.has_unnoticed_loss() && !self.is_removing();
        is_free && is_covered && (0..disks.len()).any(keeps)
    }

    /// Whether a copy made since the last start may replace a disk. A leader must know of an entry up to `matched` that
    /// the copy lacks. No promise may be lost: the vote is the same, and all peers have all that the node has
    /// acknowledged.
    pub(crate) fn may_set_back(
        &mut self,
        node: usize,
        copy: &SimDisk,
        matched: Index,
        disks: &[SimDisk],
    ) -> bool {
        if !self.may_harm(node, disks) || !self.harms.is_sound(node) {
            return false;
        }
        let mut old = DurableView::default();
        old.refresh(copy);
        let view = &self.durable[node];
        let last = view.last_index();
        let is_covered = view.snapshot.index >= last;
        let term = if is_covered { Some(view.snapshot.term) } else { view.entry(last).map(|entry| entry.0) };
        let Some(last) = term.map(|term| EntryId::new(term, last)) else { return false };
        let keeps_vote = (old.term, old.vote, old.owner) == (view.term, view.vote, view.owner);
        let mut others = (0..self.durable.len()).filter(|other| *other != node);
        let have_all = others.all(|other| self.harms.is_whole(other) && self.durable[other].has(last));
        keeps_vote && have_all && old.last_index() < matched
    }
}
