//! Tracks which disks are harmed and not yet repaired, so that faults never destroy enough of them to lose committed data.

use std::collections::{BTreeMap, BTreeSet};

use keva::node::raft::members::Member;
use keva::node::raft::types::{Incarnation, NodeId, ProcessId};

use super::durable::DurableView;
use crate::cluster::node::host_index;
use crate::runner::plan::Plan;

/// What was done to a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Harm {
    /// Bits were flipped or blocks misplaced, and the node has not noticed yet.
    Rotten,
    /// It was replaced by a copy from before an earlier start.
    RolledBack,
    /// It was replaced by a copy made since the last start. Only a leader that remembers the node's acknowledgements
    /// notices.
    SetBack,
    /// It has lost the end of its log, up to its hinted entry. The node keeps its ID.
    LostTail,
    /// It was emptied. As with the next two, the node gets a new ID and receives all data from its peers.
    Wiped,
    /// The node has set aside its damaged files.
    SetAside,
    /// The node has set aside its outdated files.
    StartedOver,
}

/// A node's disk.
#[derive(Debug, Default)]
struct Disk {
    harm: Option<Harm>,
    /// What the node's earlier disks held, until the harm is repaired. A leader may still count acknowledgements of it.
    lost: Vec<DurableView>,
    /// What the disk held when the corruption began.
    before_rot: Option<DurableView>,
    /// The node is a voter in the committed configuration.
    is_voter: bool,
    /// The node ID and process ID that the node's process reports.
    process_id: Option<(NodeId, ProcessId)>,
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct HarmTracker {
    disks: Vec<Disk>,
    majority: usize,
    /// For each node and peer: the peer's latest process that the node's current process has met.
    met: BTreeMap<(usize, NodeId), ProcessId>,
    /// For each node and peer: the peer's latest process in a committed configuration on the node's disk.
    listed: BTreeMap<(usize, NodeId), ProcessId>,
    /// IDs of the nodes whose disks were rolled back.
    went_back: BTreeSet<NodeId>,
    /// Those of them that a peer has told so.
    told_of_rollback: BTreeSet<NodeId>,
    /// IDs of the nodes that have ever lost the end of their logs.
    lost_tails: BTreeSet<NodeId>,
}

impl HarmTracker {
    pub(crate) fn new(plan: &Plan) -> HarmTracker {
        HarmTracker {
            disks: (0..plan.nodes).map(|_| Disk::default()).collect(),
            majority: plan.majority(),
            met: BTreeMap::new(),
            listed: BTreeMap::new(),
            went_back: BTreeSet::new(),
            told_of_rollback: BTreeSet::new(),
            lost_tails: BTreeSet::new(),
        }
    }

    pub(crate) fn harm(&self, node: usize) -> Option<Harm> {
        self.disks[node].harm
    }

    /// The ID with which the node's process runs, or ran last.
    pub(super) fn number(&self, node: usize) -> Option<NodeId> {
        // A placeholder ID may belong to no host.
        self.disks.get(node)?.process_id.map(|(number, _)| number)
    }

    /// Whether the node has started a later process than this one.
    pub(crate) fn has_restarted(&self, id: NodeId, process_id: ProcessId) -> bool {
        let Some((latest_id, latest)) = self.disks[host_index(id)].process_id else { return false };
        latest_id == id && latest.incarnation > process_id.incarnation
    }

    pub(crate) fn lost(&self, node: usize) -> impl Iterator<Item = &DurableView> {
        self.disks[node].lost.iter().chain(&self.disks[node].before_rot)
    }

    /// The node has acknowledged what its disk holds, while the disk is still being corrupted.
    pub(crate) fn on_acknowledged(&mut self, node: usize, view: &DurableView) {
        let disk = &mut self.disks[node];
        if disk.harm == Some(Harm::Rotten) && disk.before_rot.is_some() {
            disk.before_rot = Some(view.clone());
        }
    }

    pub(crate) fn is_sound(&self, node: usize) -> bool {
        self.disks[node].harm.is_none()
    }

    /// Whether the node is a voter with an unharmed disk.
    pub(crate) fn is_whole(&self, node: usize) -> bool {
        self.is_sound(node) && self.disks[node].is_voter
    }

    /// Whether a disk has lost data that the cluster still relies on.
    pub(crate) fn has_unnoticed_loss(&self) -> bool {
        let is_unknown = |harm| matches!(harm, Harm::Rotten | Harm::RolledBack | Harm::SetBack);
        self.disks.iter().any(|disk| disk.harm.is_some_and(is_unknown))
    }

    /// Whether the cluster can lose this node's disk: a majority of all nodes are other voters with unharmed, non-empty
    /// disks.
    pub(crate) fn may_harm(&self, node: usize, views: &[DurableView]) -> bool {
        let is_good =
            |other: &usize| *other != node && self.is_whole(*other) && views[*other].last_index().0 > 0;
        // A disk that is rolled back or lacks its tail is not harmed again. While a `SetBack` is unnoticed, all other
        // disks are needed.
        let is_known = self.disks.iter().all(|disk| disk.harm != Some(Harm::SetBack));
        let is_free = !matches!(self.disks[node].harm, Some(Harm::RolledBack | Harm::LostTail)) && is_known;
        is_free && (0..self.disks.len()).filter(is_good).count() >= self.majority
    }

    /// Limits which copies may replace a node's disk. To notice the rollback, every peer must have met a process that
    /// started after the copy was made. Returns the minimum, over all peers, of the latest incarnation that the peer
    /// knows.
    pub(crate) fn noticed_before(&self, node: usize) -> Option<Incarnation> {
        let (number, _) = self.disks[node].process_id?;
        let others = (0..self.disks.len()).filter(|other| *other != node);
        let known = |other| {
            let processes =
                [&self.met, &self.listed].into_iter().filter_map(|book| book.get(&(other, number)));
            processes.map(|process_id| process_id.incarnation).max()
        };
        others.map(known).collect::<Option<Vec<Incarnation>>>()?.into_iter().min()
    }

    /// Whether `node` will still know after a restart that the process on `host` runs on an older copy.
    pub(crate) fn remembers(&self, node: usize, host: usize) -> bool {
        let Some((number, process_id)) = self.disks[host].process_id else { return false };
        node != host && self.listed.get(&(node, number)).is_some_and(|known| !process_id.can_follow(*known))
    }

    /// Records harm to a disk whose content is `view`.
    pub(crate) fn set_harm(&mut self, node: usize, harm: Harm, view: DurableView) {
        self.listed.retain(|(observer, _), _| *observer != node);
        let disk = &mut self.disks[node];
        disk.harm = Some(harm);
        if matches!(harm, Harm::RolledBack | Harm::SetBack) {
            self.went_back.extend(disk.process_id.map(|(number, _)| number));
        }
        if harm == Harm::LostTail {
            self.lost_tails.extend(view.owner);
        }
        if harm == Harm::Rotten {
            disk.before_rot = Some(view);
        } else {
            disk.is_voter = false;
            disk.process_id = None;
            disk.lost.push(view);
            disk.lost.extend(disk.before_rot.take());
        }
    }

    /// The harm had no effect.
    pub(crate) fn clear_rot(&mut self, node: usize) {
        let disk = &mut self.disks[node];
        disk.before_rot = None;
        // Earlier harm is still not repaired.
        disk.harm = if disk.lost.is_empty() { None } else { Some(Harm::SetAside) };
    }

    /// The lost disk is back, so nothing is lost.
    pub(super) fn restore(&mut self, node: usize) {
        self.disks[node].harm = None;
        self.disks[node].lost.clear();
    }

    pub(crate) fn on_start(&mut self, node: usize, number: NodeId, process_id: ProcessId) {
        let went_back = self.went_back(number);
        let disk = &mut self.disks[node];
        disk.process_id = Some((number, process_id));
        if matches!(disk.harm, Some(Harm::RolledBack | Harm::SetBack)) && !went_back {
            // The copy was from before its first start.
            disk.harm = Some(Harm::Wiped);
        }
    }

    pub(crate) fn on_end(&mut self, node: usize) {
        self.met.retain(|(observer, _), _| *observer != node);
    }

    /// Called after a turn. Returns the harm that is now repaired. `has_again`: all that the disk had is back, or was
    /// superseded. `is_complete`: the node has its final role, with or without a vote.
    pub(crate) fn after_turn(
        &mut self,
        node: usize,
        (is_voter, is_complete): (bool, bool),
        has_again: bool,
    ) -> Option<Harm> {
        let disk = &mut self.disks[node];
        disk.is_voter = is_voter;
        let is_told = disk.process_id.is_some_and(|(number, _)| self.told_of_rollback.contains(&number));
        let is_good = match disk.harm? {
            Harm::Rotten | Harm::RolledBack => false,
            Harm::SetBack => has_again && !is_told,
            Harm::LostTail => has_again,
            Harm::Wiped | Harm::SetAside | Harm::StartedOver => is_complete,
        };
        if !is_good {
            return None;
        }
        disk.lost.clear();
        disk.harm.take()
    }

    /// Records the new set of voters. A removed node may be down, and so cannot report it.
    pub(super) fn on_voters(&mut self, is_voter: impl Fn(NodeId) -> bool) {
        for disk in &mut self.disks {
            disk.is_voter &= disk.process_id.is_some_and(|(number, _)| is_voter(number));
        }
    }

    /// A node's process handles a peer's greeting.
    pub(crate) fn on_met(&mut self, observer: usize, peer: NodeId, process_id: ProcessId) {
        self.met.insert((observer, peer), process_id);
    }

    /// A committed configuration is durable on a node's disk.
    pub(super) fn on_listed(&mut self, observer: usize, members: &[Member]) {
        self.listed.extend(members.iter().map(|member| ((observer, member.id), member.process_id)));
    }

    /// Checks that a peer that is told of a rollback really had one. Returns whether only a leader could have noticed it.
    pub(crate) fn on_told_of_rollback(&mut self, peer: NodeId) -> bool {
        assert!(self.went_back(peer), "{peer} is told that its disk went back in time, and it did not");
        self.told_of_rollback.insert(peer) && self.harm(host_index(peer)) == Some(Harm::SetBack)
    }

    /// Whether the node with this ID has ever lost the end of its log.
    pub(super) fn has_lost_tail(&self, peer: NodeId) -> bool {
        self.lost_tails.contains(&peer)
    }

    /// Whether the disk of the node with this ID was rolled back.
    pub(crate) fn went_back(&self, peer: NodeId) -> bool {
        self.went_back.contains(&peer)
    }
}
