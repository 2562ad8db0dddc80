//! The safety properties of the Raft paper (figure 3). Also checks that a process starts with all that was durable.

use std::collections::{BTreeMap, BTreeSet};

use keva::common::limits::REPLACEMENT_SILENCE_MS;
use keva::node::raft::entry::Entry;
use keva::node::raft::members::Configuration;
use keva::node::raft::raft::Raft;
use keva::node::raft::storage::{Storage, snapshot_id};
use keva::node::raft::types::{EntryId, Index, NodeId, ProcessId, RoleName, Term};
use keva::node::replica::replica::Replica;

use super::dropped_outcomes::Skips;
use super::durable::DurableView;
use super::harm::{Harm, HarmTracker};
use super::leadership::Leadership;
use super::members::Members;
use super::outcomes::note;
use super::record::Record;
use super::snapshots::Snapshots;
use super::versions::hash_of;
use crate::cluster::node::host_index;
use crate::runner::marks::{Mark, Marks};
use crate::runner::plan::Plan;
use support::sim_disk::SimDisk;
use support::storage_fixture::SimStorage;

/// A node's state at the last observation.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// The ID of its last process. An interrupted start may have given the disk another one since.
    owner: Option<NodeId>,
    /// The term and checksum of every entry in its log, including those that only its snapshot covers.
    pub(super) log: Vec<(Term, u32)>,
    log_start: EntryId,
    pub(super) term: Term,
    pub(super) is_leader: bool,
    role: Option<RoleName>,
    commit: Index,
    pub(super) applied: Index,
    pub(super) skips: Skips,
    /// On a leader: the match index of each peer.
    matched: BTreeMap<NodeId, Index>,
    /// Its configuration, and the index of that entry.
    pub(super) members: Configuration,
    pub(super) members_index: Index,
}

/// Remembers what the cluster has done, across crashes and restarts.
#[derive(Debug)]
pub(crate) struct Checks {
    pub(super) seen: Vec<Seen>,
    pub(crate) durable: Vec<DurableView>,
    pub(crate) harms: HarmTracker,
    pub(crate) snapshots: Snapshots,
    pub(super) leaders: BTreeMap<Term, usize>,
    pub(super) votes: BTreeMap<(NodeId, Term), NodeId>,
    /// For every entry that ever existed: its checksum, and the term of the entry before it.
    entries: BTreeMap<(Index, Term), (u32, Term)>,
    /// The bytes of the uncommitted entries, because a disk may lose them.
    bytes: BTreeMap<(Index, Term), Vec<u8>>,
    pub(crate) record: Record,
    pub(crate) leadership: Leadership,
    pub(crate) members: Members,
    /// The state's hash at an applied index.
    hashes: BTreeMap<Index, u64>,
    /// The versions of the entries up to this one were compared with the model.
    versions_checked: u64,
    /// A counter that orders the calls, responses and commits of the history.
    pub(crate) tick: u64,
    /// The writes that each node has forwarded to a leader.
    pub(crate) forwarded: BTreeSet<(usize, u64)>,
    /// No more faults happen.
    pub(crate) is_calm: bool,
}

impl Checks {
    pub(crate) fn new(plan: &Plan) -> Checks {
        Checks {
            seen: (0..plan.nodes).map(|_| Seen::default()).collect(),
            durable: (0..plan.nodes).map(|_| DurableView::default()).collect(),
            harms: HarmTracker::new(plan),
            snapshots: Snapshots::new(plan),
            leaders: BTreeMap::new(),
            leadership: Leadership::new(plan),
            members: Members::default(),
            votes: BTreeMap::new(),
            entries: BTreeMap::new(),
            bytes: BTreeMap::new(),
            record: Record::new(plan),
            hashes: BTreeMap::new(),
            versions_checked: 0,
            tick: 0,
            forwarded: BTreeSet::new(),
            is_calm: false,
        }
    }

    pub(crate) fn next_tick(&mut self) -> u64 {
        self.tick += 1;
        self.tick
    }

    /// Checks everything that a turn may have changed.
    pub(crate) fn observe(
        &mut self,
        marks: &mut Marks,
        node: usize,
        replica: &Replica<SimStorage>,
        disks: &[SimDisk],
    ) {
        self.observe_log(marks, node, replica);
        self.observe_skips(node, replica.raft());
        self.observe_commit(marks, node, replica, disks);
        self.observe_role(marks, node, replica, disks);
        self.observe_applied(marks, node, replica);
        self.snapshots.observe(marks, node, replica, &mut self.hashes);
    }

    fn observe_log(&mut self, marks: &mut Marks, node: usize, replica: &Replica<SimStorage>) {
        let raft = replica.raft();
        let storage = raft.storage();
        let seen = &mut self.seen[node];
        let last = usize::try_from(storage.last_index().0).expect("short logs");
        let (start, snapshot) = (storage.log_start(), snapshot_id(storage));
        assert!(start.index <= snapshot.index, "node {node}: a gap between {snapshot} and {start}");
        assert!(snapshot.index <= raft.commit_index(), "node {node}: {snapshot} is not committed");
        if start != seen.log_start {
            seen.log_start = start;
            assert!(start.index.0 <= self.record.len(), "node {node}: {start} is not committed");
            let covered = self.record.log[..usize::try_from(start.index.0).expect("short logs")].iter();
            let covered: Vec<(Term, u32)> = covered.map(|entry| (entry.term, entry.crc)).collect();
            if covered.last().is_some_and(|(term, _)| *term != start.term) {
                panic!("node {node} has a log that starts after {start}, which is not the committed entry");
            }
            let known = seen.log.len().min(covered.len());
            if seen.log[..known] != covered[..known] {
                marks.hit(Mark::InstalledOverConflict);
                seen.log.truncate(last);
            }
            seen.log.splice(..known, covered);
        }
        let mut common = seen.log.len().min(last);
        while common > 0 && storage.term(Index(common as u64)) != Some(seen.log[common - 1].0) {
            common -= 1;
        }
        if common < seen.log.len() {
            let kept = Index(common as u64);
            assert!(
                kept >= seen.commit,
                "node {node} removed entries after {kept}, committed up to {}",
                seen.commit
            );
            let leads_on = seen.is_leader && raft.is_leader() && seen.term == raft.term();
            assert!(!leads_on, "the leader {node} removed entries after {kept} from its own log");
            marks.hit(Mark::SuffixTruncated);
            self.snapshots.on_truncated(node, kept);
            if seen.log.len() - common > 2 {
                marks.hit(Mark::SuffixTruncatedDeep);
            }
            seen.log.truncate(common);
        }
        for position in common + 1..=last {
            let index = Index(position as u64);
            let entry = storage.entry(index).expect("the disk is sound");
            let before = seen.log.last().map_or(Term(0), |(term, _)| *term);
            let this = (entry.crc(), before);
            if !self.entries.contains_key(&(index, entry.term())) {
                self.record.writers.check_time(node, &entry);
            }
            let first = *self.entries.entry((index, entry.term())).or_insert(this);
            assert_eq!(first, this, "node {node} differs from its peers at entry {}", entry.id());
            self.members.on_written(&entry);
            if index.0 > self.record.len() {
                self.bytes.entry((index, entry.term())).or_insert_with(|| entry.bytes().to_vec());
            }
            seen.log.push((entry.term(), entry.crc()));
        }
    }

    fn observe_commit(
        &mut self,
        marks: &mut Marks,
        node: usize,
        replica: &Replica<SimStorage>,
        disks: &[SimDisk],
    ) {
        let raft = replica.raft();
        let commit = raft.commit_index();
        let from = self.seen[node].commit;
        assert!(commit >= from, "node {node} took back its commit index {from}: {commit}");
        if commit == from {
            return;
        }
        assert!(commit <= raft.last_index(), "node {node} knows of more commits than entries");
        // A leader may count replicas only for entries of its own term (paper, section 5.4.2).
        let counted = raft.is_leader() && self.seen[node].is_leader && self.seen[node].term == raft.term();
        let is_own = raft.storage().term(commit) == Some(raft.term());
        assert!(!counted || is_own, "the leader {node} counted the entry {commit} of an old term");
        for index in from.0 + 1..=commit.0 {
            assert!(index > self.seen[node].log_start.index.0 || index <= self.record.len());
            let (term, crc) = self.seen[node].log[usize::try_from(index - 1).expect("short logs")];
            if index <= self.record.len() {
                let known = self.record.get(index);
                assert_eq!(
                    (known.term, known.crc),
                    (term, crc),
                    "node {node} committed another entry at {index}"
                );
                continue;
            }
            let tick = self.next_tick();
            let bytes = self.bytes.remove(&(Index(index), term)).expect("kept until now");
            let entry = Entry::decode(&bytes).expect("as it was");
            self.bytes.retain(|(other, _), _| other.0 > index);
            let may_be_silent =
                |id| self.record.ttls.most_ms() >= REPLACEMENT_SILENCE_MS || self.harms.went_back(id);
            self.members.on_committed(&entry, tick, may_be_silent);
            self.record.push(entry, raft.term(), tick);
            note(marks, &mut self.record);
            if term < raft.term() {
                marks.hit(Mark::OldTermCommitted);
            }
            if index == commit.0 && raft.is_leader() {
                self.check_quorum(node, EntryId::new(term, Index(index)), raft.configuration(), disks);
            }
        }
        self.harms.on_voters(|id| self.members.is_voter(id));
        self.seen[node].commit = commit;
    }

    /// A committed entry is durable on a majority of the voters. A harmed disk counts with its earlier content, which
    /// its node may have acknowledged. The configuration may have changed in the same turn, after the entry.
    fn check_quorum(&mut self, leader: usize, id: EntryId, members: &Configuration, disks: &[SimDisk]) {
        self.durable.iter_mut().zip(disks).for_each(|(view, disk)| view.refresh(disk));
        let views = || (0..disks.len()).flat_map(|node| self.harms.lost(node).chain([&self.durable[node]]));
        let has = |voter: &NodeId| views().any(|view| view.owner == Some(*voter) && view.has(id));
        let is_durable =
            |members: &Configuration| 2 * members.voters().filter(has).count() > members.voters().count();
        let before = &self.seen[leader].members;
        assert!(
            is_durable(members) || is_durable(before),
            "entry {id} was committed, and is not durable on a majority of {members:?}"
        );
    }

    fn observe_role(
        &mut self,
        marks: &mut Marks,
        node: usize,
        replica: &Replica<SimStorage>,
        disks: &[SimDisk],
    ) {
        let raft = replica.raft();
        let seen = &mut self.seen[node];
        let (term, is_leader) = (raft.term(), raft.is_leader());
        assert!(term >= seen.term, "node {node} went back from term {} to {term}", seen.term);
        if seen.role == Some(RoleName::Candidate) && raft.role() == RoleName::PreCandidate {
            marks.hit(Mark::ElectionRepeated);
        }
        seen.role = Some(raft.role());
        if seen.is_leader && !is_leader {
            marks.hit(Mark::LeadershipLost);
        }
        let is_new = is_leader && !(seen.is_leader && seen.term == term);
        (seen.term, seen.is_leader) = (term, is_leader);
        if is_new {
            marks.hit(Mark::LeaderElected);
            self.leadership.on_elected(self.tick, term, node);
            seen.matched.clear();
            self.check_new_leader(node, replica.raft());
            if self.seen.iter().any(|other| other.is_leader && other.term < term) {
                marks.hit(Mark::SecondLeaderInOldTerm);
            }
        }
        if is_leader {
            self.check_matches(node, replica, disks);
        }
        self.check_members(node, replica.raft());
    }

    /// A leader's match index for a peer never decreases, and the peer has that entry, unless its disk has lost data.
    fn check_matches(&mut self, node: usize, replica: &Replica<SimStorage>, disks: &[SimDisk]) {
        for (peer, progress) in replica.raft().peers() {
            let (matched, next) = (progress.match_index(), progress.next_index());
            assert!(matched < next, "{peer}: match {matched}, next {next}");
            let before = self.seen[node].matched.insert(peer, matched).unwrap_or_default();
            let went_back = self.harms.went_back(peer);
            let may_decrease = went_back || self.harms.has_lost_tail(peer);
            assert!(matched >= before || may_decrease, "{peer}: match went back from {before} to {matched}");
            if matched <= before || went_back {
                continue;
            }
            let view = &mut self.durable[host_index(peer)];
            view.refresh(&disks[host_index(peer)]);
            // Its directory is gone or damaged, and the acknowledgement may be from before that.
            let is_damaged = matches!(self.harms.harm(host_index(peer)), Some(Harm::Rotten | Harm::LostTail));
            if view.owner != Some(peer) || is_damaged {
                continue;
            }
            // In a later term it may have removed what it had acknowledged.
            assert!(
                view.term > replica.raft().term() || view.last_index() >= matched,
                "node {node} believes that {peer} has entry {matched}, and its disk ends with {}",
                view.last_index()
            );
        }
    }

    fn check_new_leader(&mut self, node: usize, raft: &Raft<SimStorage>) {
        let (term, members) = (raft.term(), raft.configuration());
        let first = *self.leaders.entry(term).or_insert(node);
        assert_eq!(first, node, "two leaders in term {term}");
        // Votes of disks that were rolled back are not among these.
        let votes = members.voters().filter(|voter| self.votes.get(&(*voter, term)) == Some(&raft.id()));
        let (count, needed) = (votes.count(), members.voters().count() / 2 + 1);
        // A single voter sends no requests for votes.
        let is_elected = count >= needed || needed == 1 && members.is_voter(raft.id());
        assert!(is_elected, "node {node} leads term {term} without the votes of a majority");
        let log = &self.seen[node].log;
        for (position, committed) in self.record.log.iter().enumerate() {
            let has = log.get(position).copied() == Some((committed.term, committed.crc));
            assert!(
                committed.seen_in >= term || has,
                "node {node} leads term {term} without the committed entry {}",
                position + 1
            );
        }
    }

    fn observe_applied(&mut self, marks: &mut Marks, node: usize, replica: &Replica<SimStorage>) {
        let applied = replica.store().applied_index();
        if applied < replica.raft().storage().log_start().index {
            marks.hit(Mark::RestoredInParts);
        }
        self.record.writers.on_applied(replica.raft().id(), applied);
        let seen = &mut self.seen[node];
        assert!(applied >= seen.applied, "node {node} un-applied entries");
        assert!(applied <= replica.raft().commit_index(), "node {node} applied what is not committed");
        // During a removal that takes several turns, the state is compared at a later entry.
        if applied > seen.applied && replica.store().is_settled() {
            seen.applied = applied;
            if !self.hashes.contains_key(&applied) {
                self.record.check_locks(replica.store());
                self.record.model.check_versions(replica.store(), self.versions_checked);
                self.versions_checked = self.versions_checked.max(applied.0);
            }
            let hash = hash_of(replica.store());
            let first = *self.hashes.entry(applied).or_insert(hash);
            assert_eq!(first, hash, "node {node} differs from its peers in the state at {applied}");
        }
    }

    /// A process ended.
    pub(crate) fn on_end(&mut self, node: usize) {
        self.seen[node].is_leader = false;
        self.leadership.on_end(node);
        self.harms.on_end(node);
        self.snapshots.on_end(node);
    }

    /// A disk is harmed in a way that need not be noticed when its process starts.
    pub(crate) fn on_harm(&mut self, node: usize, harm: Harm, disk: &SimDisk) {
        self.durable[node].refresh(disk);
        let view = match harm {
            Harm::Rotten => self.durable[node].clone(),
            Harm::LostTail => std::mem::take(&mut self.durable[node]),
            _ => self.forget(node),
        };
        self.harms.set_harm(node, harm, view);
    }

    /// A disk that was considered lost is back. Unless its node was replaced, it has kept all promises.
    pub(crate) fn on_return(&mut self, node: usize, disk: &SimDisk) {
        self.durable[node].refresh(disk);
        self.seen[node].owner = self.durable[node].owner;
        if !self.durable[node].owner.is_some_and(|owner| self.members.is_gone(owner)) {
            self.harms.restore(node);
        }
    }

    /// Forgets what a node had, and returns the view of its disk.
    fn forget(&mut self, node: usize) -> DurableView {
        self.seen[node] = Seen::default();
        self.snapshots.forget(node);
        std::mem::take(&mut self.durable[node])
    }

    pub(super) fn reason_for_new_id(&self, node: usize, old_id: NodeId) -> Option<Harm> {
        match self.harms.harm(node) {
            Some(Harm::Rotten | Harm::SetAside) => Some(Harm::SetAside),
            Some(Harm::RolledBack | Harm::SetBack | Harm::StartedOver) => Some(Harm::StartedOver),
            // The node may have caught up before a peer that knew of the loss could tell it.
            _ if self.members.was_replaced(old_id) || self.harms.went_back(old_id) => Some(Harm::StartedOver),
            _ => None,
        }
    }

    /// Checks that a new process has recovered all that was durable.
    pub(crate) fn on_start(
        &mut self,
        marks: &mut Marks,
        node: usize,
        (replica, process_id): (&Replica<SimStorage>, ProcessId),
        disk: &SimDisk,
    ) {
        let raft = replica.raft();
        let storage = raft.storage();
        let was_rotten = self.harms.harm(node) == Some(Harm::Rotten);
        if let Some(old_id) = self.seen[node].owner
            && old_id != raft.id()
        {
            // The node has a new ID, and has promised nothing under it.
            let Some(new) = self.reason_for_new_id(node, old_id) else {
                panic!("node {node} starts over for no reason");
            };
            let lost = self.forget(node);
            self.harms.set_harm(node, new, lost);
        } else if was_rotten {
            // When the newest snapshot is damaged and the log goes back far enough, nothing is lost.
            self.snapshots.forget(node);
            self.harms.clear_rot(node);
        }
        self.harms.on_start(node, raft.id(), process_id);
        self.record.writers.on_applied(raft.id(), replica.store().applied_index());
        let before = &mut self.seen[node];
        (before.is_leader, before.role, before.applied) = (false, None, Index(0));
        before.owner = Some(raft.id());
        before.skips.clear();
        // A term that was not synced is no promise; see below for those that were.
        (before.commit, before.term) = (Index(0), raft.term());
        // What was not synced may be gone.
        before.log.truncate(usize::try_from(raft.last_index().0).expect("short logs"));
        let view = &mut self.durable[node];
        let (term, vote) = (view.term, view.vote);
        let (last, newest, snapshot) = (view.last_index(), view.newest_segment(), view.snapshot);
        view.refresh(disk);
        assert!(raft.term() >= term, "node {node} forgot term {term}");
        let keeps_vote = raft.term() > term || vote.is_none() || storage.hard_state().vote == vote;
        assert!(keeps_vote, "node {node} forgot its vote for {vote:?} in term {term}");
        let mine = snapshot_id(storage);
        let is_kept = was_rotten || mine.index >= snapshot.index;
        assert!(is_kept, "node {node} forgot its snapshot up to {snapshot}: {mine}");
        let is_newest = was_rotten || mine == view.snapshot;
        assert!(is_newest, "node {node} does not take the newest snapshot on its disk: {mine}");
        // A crash removes durable entries only if a newer segment says that they were truncated.
        let is_kept = raft.last_index() >= last || view.newest_segment() > newest;
        assert!(is_kept, "node {node} forgot durable entries from {} on", raft.last_index().next());
        for (index, term, _) in view.entries() {
            let is_there = storage.term(index) == Some(term) || index < storage.log_start().index;
            assert!(is_there, "node {node} forgot the durable entry {index}");
        }
        self.observe_log(marks, node, replica);
    }

    /// Called after a turn. Returns the harm to the node's disk that is now repaired.
    pub(crate) fn after_turn(
        &mut self,
        node: usize,
        replica: &Replica<SimStorage>,
        disk: &SimDisk,
    ) -> Option<Harm> {
        let raft = replica.raft();
        // A node that rejoins may get a snapshot from the time of its earlier membership.
        let is_listed = replica.membership().is_some_and(|it| it.listed > Index(0));
        if is_listed && !self.members.is_gone(raft.id()) {
            self.members.arrived.insert(raft.id());
        } else if !is_listed {
            // A power cut may undo the write that recorded its membership.
            self.members.arrived.remove(&raft.id());
        }
        let is_settled = (Index(1)..=raft.commit_index()).contains(&raft.configuration_index());
        // A removed node may not know of its removal.
        let is_voter = is_settled && raft.is_voter() && self.members.is_voter(raft.id());
        let wants_none = raft.configuration().get(raft.id()).is_some_and(|own| !own.may_vote);
        let is_kept = raft.configuration_index() <= raft.synced_index();
        let is_read_only = wants_none && is_settled && is_kept && !self.members.is_gone(raft.id());
        let standing = (is_voter, is_voter || is_read_only);
        if is_settled && is_kept && !self.harms.has_unnoticed_loss() {
            self.harms.on_listed(node, raft.configuration().members());
        }
        if self.harms.is_sound(node) {
            return self.harms.after_turn(node, standing, true);
        }
        let view = &mut self.durable[node];
        view.refresh(disk);
        let ids = self.record.log.iter().enumerate();
        let ids = ids.map(|(position, entry)| EntryId::new(entry.term, Index(position as u64 + 1)));
        let had = |id: &EntryId| self.harms.lost(node).any(|lost| lost.has(*id));
        let lost = ids.rev().find(had).unwrap_or_default();
        let has_again = lost.index == Index(0) || view.has(lost);
        let last = self.harms.lost(node).map(DurableView::last_index).max().unwrap_or_default();
        let is_past = last.0 <= self.record.len()
            && (last.0 == 0 || view.has(EntryId::new(self.record.get(last.0).term, last)));
        let harm = self.harms.after_turn(node, standing, has_again && is_past)?;
        assert!(has_again, "node {node} votes again, and has not got back the committed entry {lost}");
        Some(harm)
    }
}
