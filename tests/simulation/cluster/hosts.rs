//! How processes begin and end, and what happens to their disks in between.

use keva::node::raft::members::Configuration;
use keva::node::raft::raft::Raft;
use keva::node::raft::storage::{Storage, StorageError, lost_entry};
use keva::node::replica::io::MemberStatus;
use keva::node::storage::RecoveryReport;

use crate::checks::Harm;
use crate::cluster::env::{Env, Event};
use crate::cluster::node::{Clock, host_index, name_of};
use crate::cluster::world::World;
use crate::faults::disks::may_refuse;
use crate::faults::{Death, Order};
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, Plan, exponential};
use support::sim_disk::SimDisk;

impl Plan {
    /// Whether a node has its final role, and the configuration has none of its earlier IDs. A single voter promotes
    /// learners only when there are two.
    pub(crate) fn has_final_role(
        &self,
        node: usize,
        member_status: MemberStatus,
        members: &Configuration,
    ) -> bool {
        let own = members.members().iter().filter(|member| member.name == name_of(node));
        let waiting = members.members().iter().filter(|member| !member.votes && member.may_vote);
        let is_right = match member_status {
            MemberStatus::Voter => self.read_only != Some(node),
            MemberStatus::ReadOnly => self.read_only == Some(node),
            MemberStatus::Learner => members.voters().count() == 1 && waiting.count() == 1,
            MemberStatus::Spare => waiting.count() == 1,
            MemberStatus::New => false,
        };
        is_right && own.count() == 1
    }
}

impl World {
    pub(crate) fn wipe(&mut self, node: usize) {
        self.env.trace(|| format!("node{}'s disk is emptied", node + 1));
        self.env.mark(Mark::DiskEmptied);
        self.env.checks.on_harm(node, Harm::Wiped, &self.disks[node]);
        self.disks[node] = SimDisk::default();
        self.copies[node].clear();
        self.recent[node] = None;
        let host = &mut self.nodes[node];
        (host.has_refused, host.rot, host.is_removed, host.was_emptied) = (false, None, false, true);
    }

    /// [`Class::JoinList`]: empties the disks of a minority while the first leader is elected and its entry is in flight.
    pub(crate) fn maybe_lose_founder(&mut self, node: usize) {
        let Env { plan, checks, .. } = &self.env;
        let is_founding = plan.classes.has(Class::JoinList) && checks.record.len() == 0 && !checks.is_calm;
        let has_voted =
            self.nodes[node].process.as_ref().is_some_and(|it| it.node.replica.raft().term().0 > 0);
        if !is_founding || !has_voted || self.faults.rng(Class::JoinList).u32(..10) > 0 {
            return;
        }
        let victim = self.faults.rng(Class::JoinList).usize(..plan.nodes);
        let harmed =
            (0..plan.nodes).filter(|other| *other == victim || !checks.harms.is_sound(*other)).count();
        if 2 * harmed < plan.nodes - usize::from(plan.read_only.is_some()) && !self.nodes[victim].was_emptied
        {
            self.env.mark(Mark::FounderLost);
            self.orders.push(Order::Wipe(victim));
        }
    }

    /// Copies a disk now and then while its process runs.
    pub(crate) fn keep_recent_copy(&mut self, node: usize) {
        let is_due = self.env.plan.classes.has(Class::RollBack) && self.env.checks.harms.is_sound(node);
        if is_due && self.faults.rng(Class::RollBack).u32(..100) == 0 && !self.would_serve_alone(node) {
            self.recent[node] = Some(self.disks[node].fork());
        }
    }

    /// Whether a copy of the running node's disk would serve clients before a peer can tell it that there are other voters
    /// now. The checks of one cluster do not hold then. [`Class::OldCopy`] has its own, for copies from after the founding.
    fn would_serve_alone(&self, node: usize) -> bool {
        match self.replica(node).raft().configuration().voters().count() {
            // It has not founded the cluster yet.
            0 => self.env.plan.is_only_founder(node),
            voters => voters == 1,
        }
    }

    /// Replaces a disk by a copy made since the last start, if that is due and safe.
    pub(crate) fn maybe_set_back(&mut self) {
        let Some(node) = self.set_back_due.filter(|_| !self.env.checks.is_calm) else { return };
        let Some(copy) = &self.recent[node] else {
            self.set_back_due = None;
            return;
        };
        let rafts = self.nodes.iter().filter_map(|node| Some(node.process.as_ref()?.node.replica.raft()));
        let known = rafts.flat_map(Raft::peers).filter(|(peer, _)| host_index(*peer) == node);
        let matched = known.map(|(_, progress)| progress.match_index()).max().unwrap_or_default();
        if !self.env.checks.may_set_back(node, copy, matched, &self.disks) {
            return;
        }
        let copy = copy.fork();
        self.set_back_due = None;
        if self.nodes[node].process.is_some() {
            self.die(node, Death::Kill);
        }
        self.env.trace(|| format!("node{}'s disk goes back to an earlier time of the same start", node + 1));
        self.env.mark(Mark::DiskSetBack);
        self.env.checks.on_harm(node, Harm::SetBack, &self.disks[node]);
        self.disks[node] = copy;
        self.nodes[node].rot = None;
    }

    /// Replaces a disk by a copy that is so old that all peers will notice.
    pub(crate) fn roll_back(&mut self, node: usize) {
        if self.recent[node].is_some() && self.faults.rng(Class::RollBack).bool() {
            self.set_back_due = Some(node);
            return;
        }
        let Some(met) = self.env.checks.harms.noticed_before(node) else { return };
        if self.env.plan.is_only_founder(node) && !self.nodes[node].was_emptied {
            self.env.mark(Mark::OnlyFounderDueForRollback);
        }
        let copies = std::mem::take(&mut self.copies[node]);
        let old: Vec<_> = copies.iter().filter(|(_, incarnation, _)| *incarnation <= met).collect();
        if old.is_empty() {
            self.copies[node] = copies;
            return;
        }
        let (_, incarnation, copy) = old[self.faults.rng(Class::RollBack).usize(..old.len())];
        if self.nodes[node].process.is_some() {
            self.die(node, Death::Kill);
        }
        self.env.trace(|| format!("node{}'s disk goes back to before start {incarnation}", node + 1));
        self.env.mark(Mark::DiskRolledBack);
        let disk = &self.disks[node];
        self.env.checks.on_harm(node, Harm::RolledBack, disk);
        self.disks[node] = copy.fork();
        self.nodes[node].rot = None;
        // The copy is from before the first start. The operator makes the node join, as after any loss of a disk.
        self.nodes[node].was_emptied |= self.disks[node].names().is_empty();
        if node == 0 && self.disks[node].names().is_empty() {
            self.env.mark(Mark::FirstNodeRolledBackToEmpty);
        }
    }

    pub(crate) fn die(&mut self, node: usize, death: Death) {
        self.note_end(node);
        // Do this first, so that a host without power sends nothing more.
        match death {
            Death::Kill => self.env.network.borrow_mut().end_process(node),
            Death::PowerCut => self.env.network.borrow_mut().end_power(node),
        }
        let host = &mut self.nodes[node];
        (host.process, host.wake_at, host.has_power) = (None, None, death == Death::Kill);
        // The helper thread dies with the process, in the middle of its work.
        self.disks[node].end_work(|changes| host.rng.usize(..=changes));
        self.env.checks.on_end(node);
        if !self.env.checks.is_calm {
            let down = exponential(&mut host.rng, self.env.plan.unit() * 2);
            // Some come back at once.
            let down = if host.rng.u32(..3) == 0 { 200 } else { down };
            self.env.schedule(self.env.now + 1 + down, Event::Start { node });
        } else {
            self.env.schedule(self.env.now + 1, Event::Start { node });
        }
        // This node forgets that a peer's disk was rolled back, and will not notice again unless its configuration
        // shows it. A later process on such a disk may also reach an incarnation that looks valid. So the operator
        // empties that disk now, if its node has not been told yet.
        for host in 0..self.nodes.len() {
            let harms = &self.env.checks.harms;
            if harms.harm(host) == Some(Harm::RolledBack) && !harms.remembers(node, host) {
                self.orders.push(Order::Wipe(host));
            }
        }
    }

    fn note_end(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { return };
        let raft = process.node.replica.raft();
        if raft.is_receiving_snapshot() {
            self.env.mark(Mark::InstallCutShort);
        } else if raft.storage().snapshot_draft().is_some() {
            self.env.mark(Mark::SnapshotCutShort);
        }
    }

    pub(crate) fn start(&mut self, node: usize) {
        if self.nodes[node].process.is_some() || self.nodes[node].is_outside {
            return;
        }
        if self.nodes[node].has_refused {
            self.env.mark(Mark::RefusedEmptied);
            self.wipe(node);
        }
        // A removed node is sometimes started with its old directory first.
        if self.nodes[node].is_removed && (self.env.checks.is_calm || self.nodes[node].rng.bool()) {
            self.env.mark(Mark::RemovedCameBack);
            self.wipe(node);
        }
        self.name(node);
        self.recent[node] = None;
        self.mount(node);
        let has_moved = self.maybe_move(node);
        self.wake_disk(node);
        let (host, disk) = (&mut self.nodes[node], &self.disks[node]);
        let keeps_copies = self.env.plan.classes.has(Class::RollBack) && self.env.checks.harms.is_sound(node);
        let copy = keeps_copies.then(|| disk.fork());
        let is_calm = self.env.checks.is_calm;
        if self.env.plan.classes.has(Class::RecoveryCrash) && !is_calm {
            let rng = self.faults.rng(Class::RecoveryCrash);
            if rng.u32(..3) == 0 {
                let (crash_at, crash_after) = (disk.operations() + rng.u64(..24), rng.bool());
                disk.update_faults(|faults| {
                    (faults.crash_at, faults.crash_after) = (Some(crash_at), crash_after);
                });
            }
        }
        if host.is_disk_full {
            let free = self.faults.rng(Class::DiskFull).usize(..self.env.plan.segment_bytes * 2);
            disk.update_faults(|faults| faults.free_bytes = Some(free));
        }
        host.clock = Clock::new(self.env.now, &mut host.rng, &self.env.plan, is_calm);
        match host.start(&self.env, disk) {
            Ok(report) => {
                self.started(node, &report);
                self.keep_copy(node, copy);
                if has_moved {
                    self.observe_move(node);
                }
            }
            Err(error) => self.not_started(node, &error),
        }
    }

    /// [`Class::AddressChange`]. Only one host changes its address, and never the only one that new hosts know.
    /// Returns whether this one did.
    fn maybe_move(&mut self, node: usize) -> bool {
        let plan = &self.env.plan;
        // A node that was removed meanwhile would dial the old address, and no peer dials a removed node.
        let can_lose = plan.is_only_founder(node) || plan.classes.has(Class::Removals);
        // A founder with an empty disk knows only the other founders, and refuses the peers that dial its former ID.
        let is_stranded = |other: usize| {
            let knows_a_third = (0..plan.founders).any(|third| third != node && third != other);
            other != node
                && !knows_a_third
                && self.is_running(other)
                && self.replica(other).membership().is_none()
        };
        let can_lose = can_lose || (0..plan.founders).any(is_stranded);
        // Hosts whose lists differ found no cluster.
        let can_lose = can_lose || plan.classes.has(Class::JoinList) && self.env.checks.record.len() == 0;
        let may_move = plan.classes.has(Class::AddressChange) && !can_lose && !self.env.checks.is_calm;
        let is_mover = node as u64 == plan.seed % plan.nodes as u64;
        let moves = may_move && is_mover && self.faults.rng(Class::AddressChange).bool();
        if moves {
            self.env.network.borrow_mut().change_address(node);
            self.env.mark(Mark::AddressChanged);
        }
        moves
    }

    /// A disk that was missing at the last start is mounted again. It hides what the node has written without it.
    fn mount(&mut self, node: usize) {
        let is_time = !self.env.checks.is_calm && self.visit.is_none() && self.nodes[node].named == node;
        let was_missed = is_time && !self.disks[node].names().is_empty();
        let Some(disk) = self.missing[node].take_if(|_| was_missed) else { return };
        if self.env.checks.may_harm(node, &self.disks) {
            self.env.trace(|| format!("node{} has its earlier disk again", node + 1));
            self.env.mark(Mark::DiskMissed);
            self.wipe(node);
            self.env.checks.on_return(node, &disk);
            self.disks[node] = disk;
        }
    }

    /// [`Class::DuplicateName`]: the operator gives a wrong name to an empty disk, and notices before the next start.
    fn name(&mut self, node: usize) {
        if self.nodes[node].named != node {
            self.wipe(node);
            self.nodes[node].named = node;
        }
        let is_new = self.nodes[node].was_emptied && self.disks[node].names().is_empty();
        // In runs with removals, the node would get the vote of a removed node, and lose it when its disk is emptied.
        let classes = self.env.plan.classes;
        let may_err =
            classes.has(Class::DuplicateName) && !classes.has(Class::Removals) && !self.env.checks.is_calm;
        if is_new && may_err && self.env.checks.record.len() > 0 {
            let rng = self.faults.rng(Class::DuplicateName);
            let (errs, other) = (rng.bool(), rng.usize(..self.nodes.len()));
            // With the name of a node that has no vote, its host would get a second vote.
            let has_vote = self.env.plan.read_only != Some(other)
                && !self.env.checks.members.was_without(&name_of(other), (u64::MAX, u64::MAX));
            if errs && other != node && has_vote {
                self.env.trace(|| format!("node{} is started with the name of node{}", node + 1, other + 1));
                self.env.mark(Mark::NamesakeCame);
                self.nodes[node].named = other;
            }
        }
    }

    /// Applies crash and corruption to the disk before a process opens it.
    fn wake_disk(&mut self, node: usize) {
        let (host, disk) = (&mut self.nodes[node], &self.disks[node]);
        if host.has_power {
            disk.end_process();
        } else {
            self.faults.crash_disk(&self.env.plan, disk);
            host.has_power = true;
        }
        let is_visitor = self.env.network.borrow().closed_to_users == Some(node);
        if is_visitor && host.rot.is_some() {
            self.env.mark(Mark::VisitorSparedDamage);
        }
        // A node that loses its data while another cluster's directory is here would join that cluster, and the reverse.
        let has_visitor = self.env.network.borrow().closed_to_users.is_some();
        if host.rot.take_if(|kind| *kind == Class::LostTail).is_some() && !has_visitor {
            return self.maybe_lose_tail(node);
        }
        let Some(kind) = host.rot.take_if(|_| !has_visitor) else { return };
        if !self.env.checks.may_harm(node, &self.disks) {
            return;
        }
        self.env.checks.on_harm(node, Harm::Rotten, disk);
        host.rotted_by = Some(kind);
        match kind {
            Class::MisdirectedWrite => self.faults.misdirect(disk, &mut self.env.marks),
            _ => self.faults.rot_disk(disk),
        }
        self.env.trace(|| format!("node{}'s disk is damaged: {kind}", node + 1));
        let rng = self.faults.rng(kind);
        if rng.u32(..3) == 0 {
            // Crash during the repair.
            let (crash_at, crash_after) = (disk.operations() + rng.u64(..24), rng.bool());
            disk.update_faults(|faults| {
                (faults.crash_at, faults.crash_after) = (Some(crash_at), crash_after);
            });
        }
    }

    fn keep_copy(&mut self, node: usize, copy: Option<SimDisk>) {
        let copy = if self.would_serve_alone(node) { None } else { copy };
        let raft = self.replica(node).raft();
        let (id, incarnation) = (raft.id(), raft.storage().process_id().incarnation);
        let copies = &mut self.copies[node];
        if copies.iter().any(|(number, ..)| *number != id) {
            self.env.mark(Mark::CopiesOutlivedNodeId);
        }
        // Incarnations of different IDs are not comparable. The start that changed the ID may have crashed before its
        // report.
        copies.retain(|(number, ..)| *number == id);
        copies.extend(copy.map(|copy| (id, incarnation, copy)));
        if copies.len() > 4 {
            copies.remove(0);
        }
    }

    fn started(&mut self, node: usize, report: &RecoveryReport) {
        let env = &mut self.env;
        env.trace(|| format!("node{} starts: {report}", node + 1));
        let raft = self.nodes[node].process.as_ref().expect("just started").node.replica.raft();
        let (is_set_aside, has_snapshot) = (report.set_aside.is_some(), raft.storage().snapshot().is_some());
        let was_rotten = env.checks.harms.harm(node) == Some(Harm::Rotten);
        let is_misplaced = self.nodes[node].rotted_by == Some(Class::MisdirectedWrite);
        let is_new = self.nodes[node].starts == 1;
        if is_set_aside {
            // The copies belong to an ID that is no longer in use.
            self.copies[node].clear();
        }
        let rare = [
            (report.torn.is_some(), Mark::TornTailCut),
            (lost_entry(raft.storage()).is_some(), Mark::TailLost),
            (report.hard_state.is_some_and(|case| case.contains("only")), Mark::SlotLost),
            (report.segments > 1, Mark::SegmentBegun),
            (is_new && node >= env.plan.founders, Mark::HostCame),
            (is_new && env.plan.read_only == Some(node), Mark::ReadOnly),
            (report.rewritten_bytes > 0, Mark::TailRewritten),
            (report.clean, Mark::RecoveryClean),
            (report.first_start && self.nodes[node].starts > 1, Mark::StartCutShort),
            (self.nodes[node].is_disk_full && !report.first_start, Mark::FullRestart),
            (report.started_over.is_some(), Mark::InstallFinishedAtStart),
            (was_rotten && !is_set_aside && !is_misplaced, Mark::RotHarmless),
            (was_rotten && !is_set_aside && is_misplaced, Mark::MisplacedHarmless),
            (was_rotten && is_set_aside && !is_misplaced, Mark::DamageSetAside),
            (was_rotten && is_set_aside && is_misplaced, Mark::MisplacedSetAside),
            (has_snapshot, Mark::RestoredFromSnapshot),
        ];
        for (_, mark) in rare.into_iter().filter(|(happened, _)| *happened) {
            env.mark(mark);
        }
        let process = self.nodes[node].process.as_ref().expect("just started");
        let started = (&process.node.replica, process.process_id);
        env.checks.on_start(&mut env.marks, node, started, &self.disks[node]);
        env.network.borrow_mut().set_listening(node, true);
        self.nodes[node].wake(env, 0);
    }

    fn not_started(&mut self, node: usize, error: &StorageError) {
        self.env.trace(|| format!("node{} does not start: {error}", node + 1));
        if let Some(death) = self.explain(node, error) {
            self.env.mark(Mark::RecoveryCutShort);
            return self.die(node, death);
        }
        let is_rotten = self.env.checks.harms.harm(node) == Some(Harm::Rotten);
        assert!(is_rotten, "node{} does not start, on a good disk: {error}", node + 1);
        assert!(
            may_refuse(&self.disks[node], self.nodes[node].rotted_by, error),
            "node{} refuses a disk that can be repaired: {error}",
            node + 1
        );
        self.env.mark(Mark::RotRefused);
        if error.to_string().contains("keva.id") {
            self.env.mark(Mark::IdentityDamaged);
        }
        self.nodes[node].has_refused = true;
        let after = exponential(self.faults.rng(Class::BitRot), self.env.plan.unit() * 4);
        self.env.schedule(self.env.now + 1 + after, Event::Start { node });
    }
}
