//! Which disks were harmed and are not made good yet: so many that something could be lost are never harmed at a time.

use std::collections::{BTreeMap, BTreeSet};

use keva::raft::members::Member;
use keva::raft::types::{Incarnation, NodeId, ProcessId};

use super::durable::DurableView;
use crate::node::place;
use crate::plan::Plan;

/// What was done to a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Harm {
    /// Bits changed, or blocks were misplaced, and nobody has noticed yet.
    Rotten,
    /// An older copy of it was put in its place.
    RolledBack,
    /// So it was, by a copy made during the last start: only a leader that knows what it had acknowledged notices.
    SetBack,
    /// It was emptied. As with the next two, the node has another number, and gets everything from the others.
    Wiped,
    /// What was damaged was set aside.
    SetAside,
    /// What was an older copy was set aside.
    StartedOver,
}

/// A node's disk.
#[derive(Debug, Default)]
struct Disk {
    harm: Option<Harm>,
    /// What earlier disks held, as long as the harm lasts: acknowledgements of that may still be counted.
    lost: Vec<DurableView>,
    /// What it held when it began to rot.
    before_rot: Option<DurableView>,
    /// The node has a vote, and that is committed.
    is_voter: bool,
    /// Who the process says that it is.
    process_id: Option<(NodeId, ProcessId)>,
}

/// See the module's text.
#[derive(Debug)]
pub(crate) struct Atlas {
    disks: Vec<Disk>,
    majority: usize,
    /// The last life of a peer that a node's process has met.
    met: BTreeMap<(usize, NodeId), ProcessId>,
    /// The last life of a peer that stands on a node's disk for good.
    listed: BTreeMap<(usize, NodeId), ProcessId>,
    /// Numbers whose disks went back in time.
    went_back: BTreeSet<NodeId>,
    /// Those that somebody has told so.
    accused: BTreeSet<NodeId>,
}

impl Atlas {
    pub(crate) fn new(plan: &Plan) -> Atlas {
        Atlas {
            disks: (0..plan.nodes).map(|_| Disk::default()).collect(),
            majority: plan.majority(),
            met: BTreeMap::new(),
            listed: BTreeMap::new(),
            went_back: BTreeSet::new(),
            accused: BTreeSet::new(),
        }
    }

    pub(crate) fn harm(&self, node: usize) -> Option<Harm> {
        self.disks[node].harm
    }

    /// Under which number the node's process runs, or ran last.
    pub(super) fn number(&self, node: usize) -> Option<NodeId> {
        // A number that only stands for a node may be of no host.
        self.disks.get(node)?.process_id.map(|(number, _)| number)
    }

    pub(crate) fn lost(&self, node: usize) -> impl Iterator<Item = &DurableView> {
        self.disks[node].lost.iter().chain(&self.disks[node].before_rot)
    }

    /// The node has promised what its disk holds, and goes on rotting.
    pub(crate) fn on_acknowledged(&mut self, node: usize, view: &DurableView) {
        let disk = &mut self.disks[node];
        if disk.harm == Some(Harm::Rotten) && disk.before_rot.is_some() {
            disk.before_rot = Some(view.clone());
        }
    }

    pub(crate) fn is_sound(&self, node: usize) -> bool {
        self.disks[node].harm.is_none()
    }

    /// Whether a node has a sound disk and votes.
    pub(crate) fn is_whole(&self, node: usize) -> bool {
        self.is_sound(node) && self.disks[node].is_voter
    }

    /// Whether a disk has lost something that its node, and so everybody, relies on.
    pub(crate) fn is_deceived(&self) -> bool {
        let is_unknown = |harm| matches!(harm, Harm::Rotten | Harm::RolledBack | Harm::SetBack);
        self.disks.iter().any(|disk| disk.harm.is_some_and(is_unknown))
    }

    /// Whether the others can do without this node's disk: a majority of all nodes have sound disks with something on
    /// them, and vote.
    pub(crate) fn may_harm(&self, node: usize, views: &[DurableView]) -> bool {
        let is_good =
            |other: &usize| *other != node && self.is_whole(*other) && views[*other].last_index().0 > 0;
        // A disk that was rolled back is not to be confused any more. As long as nobody knows of one, all others count.
        let is_known = self.disks.iter().all(|disk| disk.harm != Some(Harm::SetBack));
        let is_free = self.disks[node].harm != Some(Harm::RolledBack) && is_known;
        is_free && (0..self.disks.len()).filter(is_good).count() >= self.majority
    }

    /// How old a copy of a node's disk may be put in its place: the others have to have met processes of it that
    /// started behind the copy, so that they notice. This is the earliest start that one of them has met last.
    pub(crate) fn noticed_before(&self, node: usize) -> Option<Incarnation> {
        let (number, _) = self.disks[node].process_id?;
        let others = (0..self.disks.len()).filter(|other| *other != node);
        let known = |other| {
            let lives = [&self.met, &self.listed].into_iter().filter_map(|book| book.get(&(other, number)));
            lives.map(|process_id| process_id.incarnation).max()
        };
        others.map(known).collect::<Option<Vec<Incarnation>>>()?.into_iter().min()
    }

    /// Whether a node knows after its next start, too, that a host's process runs on an older copy.
    pub(crate) fn remembers(&self, node: usize, host: usize) -> bool {
        let Some((number, process_id)) = self.disks[host].process_id else { return false };
        node != host && self.listed.get(&(node, number)).is_some_and(|known| !process_id.can_follow(*known))
    }

    /// Something is done to a disk that holds what `view` shows.
    pub(crate) fn set_harm(&mut self, node: usize, harm: Harm, view: DurableView) {
        self.listed.retain(|(observer, _), _| *observer != node);
        let disk = &mut self.disks[node];
        disk.harm = Some(harm);
        if matches!(harm, Harm::RolledBack | Harm::SetBack) {
            self.went_back.extend(disk.process_id.map(|(number, _)| number));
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

    /// The harm did nothing.
    pub(crate) fn forgive(&mut self, node: usize) {
        let disk = &mut self.disks[node];
        disk.before_rot = None;
        // What was harmed before that is not good because of it.
        disk.harm = if disk.lost.is_empty() { None } else { Some(Harm::SetAside) };
    }

    /// Nothing is lost after all.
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

    /// A turn has ended. Says which harm is made good with it; `has_again`: all that the disk had is there, or was
    /// replaced.
    /// `is_complete`: the node is what it is to be, with or without a vote.
    pub(crate) fn after_turn(
        &mut self,
        node: usize,
        (is_voter, is_complete): (bool, bool),
        has_again: bool,
    ) -> Option<Harm> {
        let disk = &mut self.disks[node];
        disk.is_voter = is_voter;
        let is_accused = disk.process_id.is_some_and(|(number, _)| self.accused.contains(&number));
        let is_good = match disk.harm? {
            Harm::Rotten | Harm::RolledBack => false,
            Harm::SetBack => has_again && !is_accused,
            Harm::Wiped | Harm::SetAside | Harm::StartedOver => is_complete,
        };
        if !is_good {
            return None;
        }
        disk.lost.clear();
        disk.harm.take()
    }

    /// These vote from here on. Who was removed may be down.
    pub(super) fn on_voters(&mut self, is_voter: impl Fn(NodeId) -> bool) {
        for disk in &mut self.disks {
            disk.is_voter &= disk.process_id.is_some_and(|(number, _)| is_voter(number));
        }
    }

    /// A node's process handles a peer's greeting.
    pub(crate) fn on_met(&mut self, observer: usize, peer: NodeId, process_id: ProcessId) {
        self.met.insert((observer, peer), process_id);
    }

    /// A list of members is committed, and stands on a node's disk.
    pub(super) fn on_listed(&mut self, observer: usize, members: &[Member]) {
        self.listed.extend(members.iter().map(|member| ((observer, member.id), member.process_id)));
    }

    /// A peer is told that its disk went back: only one whose disk did is told so. Says whether only a leader could know.
    pub(crate) fn on_accused(&mut self, peer: NodeId) -> bool {
        assert!(self.went_back(peer), "{peer} is told that its disk went back in time, and it did not");
        self.accused.insert(peer) && self.harm(place(peer)) == Some(Harm::SetBack)
    }

    /// Whether the disk under this number went back in time.
    pub(crate) fn went_back(&self, peer: NodeId) -> bool {
        self.went_back.contains(&peer)
    }
}
