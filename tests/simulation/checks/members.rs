//! Who belonged to the cluster when, as far as that is committed.

use std::collections::{BTreeMap, BTreeSet};

use keva::raft::entry::{Entry, EntryKind};
use keva::raft::members::{Configuration, Member};
use keva::raft::raft::Raft;
use keva::raft::types::{Index, NodeId, Term};

use super::safety::Checks;
use crate::node::place;
use support::storage_fixture::SimStorage;

/// A committed list of members.
#[derive(Debug)]
struct Settled {
    /// When it was committed, in the time of histories.
    tick: u64,
    index: Index,
    term: Term,
    members: Configuration,
}

/// See the module's text.
#[derive(Debug, Default)]
pub(crate) struct Members {
    lists: Vec<Settled>,
    /// Those who were members and are none any more, each with the first list without it.
    gone: BTreeMap<NodeId, (Member, usize)>,
    /// Until then a member may go.
    pub(crate) moving_until: u64,
    /// Those who know that they were members.
    pub(super) arrived: BTreeSet<NodeId>,
    /// Names that an operator wants to be gone.
    pub(crate) unwanted: BTreeSet<String>,
    /// Where lists of members were written, committed or not.
    written: BTreeSet<(Index, Term)>,
}

impl Members {
    /// A node has this entry in its log.
    pub(super) fn on_written(&mut self, entry: &Entry<'_>) {
        if entry.kind() == EntryKind::Configuration {
            self.written.insert((entry.index(), entry.term()));
        }
    }

    /// An entry was committed. `may_be_silent`: a leader may have waited for this member for as long as it
    /// must.
    pub(super) fn on_committed(
        &mut self,
        entry: &Entry<'_>,
        tick: u64,
        may_be_silent: impl Fn(NodeId) -> bool,
    ) {
        if entry.kind() != EntryKind::Configuration {
            return;
        }
        let members = Configuration::decode(entry.payload()).expect("only sound lists are committed");
        for member in members.members() {
            // One that never heard that it was a member may ask again, and the next leader does not know it. Nor is it kept
            // out when it only gave way to another one of its name.
            let may_return = |(gone, list): &(Member, usize)| {
                let Settled { term, members, .. } = &self.lists[*list];
                let gave_way = members.members().iter().any(|it| it.name == gone.name);
                !self.arrived.contains(&member.id) && (gave_way || *term < entry.term())
            };
            let is_new = self.gone.get(&member.id).is_none_or(may_return);
            assert!(is_new, "{} is a member again: {members:?}", member.id);
            self.gone.remove(&member.id);
        }
        if let Some(last) = self.lists.last() {
            assert!(last.members.voters_apart(&members) <= 1, "from {:?} to {members:?}", last.members);
            for gone in last.members.members().iter().filter(|member| members.get(member.id).is_none()) {
                // A voter that may be alive gives way to nobody who is elsewhere.
                let is_free = !gone.votes || !gone.is_met() || may_be_silent(gone.id);
                // The same entry may say that the successor is somewhere else by now.
                let before = |it: &Member| last.members.get(it.id).is_some_and(|it| it.has_address_of(gone));
                let mut namesakes = members.members().iter().filter(|member| member.name == gone.name);
                let has_successor = namesakes.any(|it| is_free || it.has_address_of(gone) || before(it));
                let is_wanted = has_successor || self.unwanted.contains(&gone.name);
                assert!(is_wanted, "nobody wants {gone:?} to go: {members:?}");
                self.gone.insert(gone.id, (gone.clone(), self.lists.len()));
            }
        }
        self.lists.push(Settled { tick, index: entry.index(), term: entry.term(), members });
    }

    pub(super) fn is_voter(&self, id: NodeId) -> bool {
        self.lists.last().is_some_and(|list| list.members.is_voter(id))
    }

    /// Whether this number was a member once.
    pub(crate) fn is_gone(&self, id: NodeId) -> bool {
        self.gone.contains_key(&id)
    }

    /// Whether another one of its name was a member when this one was none any more. It may be one again since.
    pub(crate) fn was_replaced(&self, id: NodeId) -> bool {
        let lists = self.lists.iter().map(|list| &list.members);
        let mut lists = lists.skip_while(|members| members.get(id).is_none());
        let Some(gone) = lists.next().and_then(|members| members.get(id)) else { return false };
        lists.any(|members| {
            members.get(id).is_none() && members.members().iter().any(|member| member.name == gone.name)
        })
    }

    /// Whether there may be a node that does not know this name.
    pub(crate) fn may_be_unknown(&self, name: &str) -> bool {
        self.unwanted.contains(name) || self.was_without(name, (0, u64::MAX))
    }

    /// Whether there was a time between these two when nobody of this name was a member, and that was committed.
    pub(crate) fn was_without(&self, name: &str, (call, end): (u64, u64)) -> bool {
        let ends = self.lists.iter().skip(1).map(|next| next.tick).chain([u64::MAX]);
        let mut lists = self.lists.iter().zip(ends).filter(|(list, over)| list.tick <= end && *over >= call);
        let is_without = |list: &Settled| list.members.members().iter().all(|member| member.name != name);
        self.lists.is_empty() || lists.any(|(list, _)| is_without(list))
    }
}

impl Checks {
    /// Whether a member may be about to go. Nothing is lost meanwhile: the others may be no majority without it any more.
    pub(crate) fn is_moving(&self) -> bool {
        self.record.lives.now < self.members.moving_until
    }

    /// Whether these nodes can go on alone, whichever list of members the next leader goes by: one that was written a
    /// moment ago may be in force already.
    pub(crate) fn are_enough(&self, is_there: impl Fn(usize) -> bool) -> bool {
        let settled = self.members.lists.last().map_or(Index(0), |list| list.index);
        let mut in_force = self.seen.iter().filter(|seen| seen.members_index >= settled);
        in_force.all(|seen| {
            let has_it = |id: &NodeId| self.atlas.number(place(*id)) == Some(*id) && is_there(place(*id));
            2 * seen.members.voters().filter(has_it).count() > seen.members.voters().count()
        })
    }

    /// What the node goes by is the newest list that it has. Neighbouring lists differ by one voter, and a leader
    /// belongs to its own.
    pub(super) fn check_members(&mut self, node: usize, raft: &Raft<SimStorage>) {
        let (members, index, before) =
            (raft.configuration(), raft.configuration_index(), &mut self.seen[node]);
        let is_there = |(index, term): &&(Index, Term)| {
            let position = usize::try_from(index.0 - 1).expect("short logs");
            before.log.get(position).is_some_and(|entry| entry.0 == *term)
        };
        let newest = self.members.written.iter().rev().find(is_there).map_or(Index(0), |(index, _)| *index);
        assert_eq!(index, newest, "node {node} goes by another list of members than its newest");
        let written = std::mem::replace(&mut before.members_index, index);
        if before.members == *members {
            return;
        }
        // The list of those who found a cluster may change until it is written.
        let leads_on = raft.is_leader() && written > Index(0);
        let apart = before.members.voters_apart(members);
        // What members say of themselves waits for nothing.
        let is_step = apart == 0 || apart == 1 && written <= raft.commit_index();
        assert!(
            !leads_on || is_step && members.get(raft.id()).is_some(),
            "node {node} leads from {:?} to {members:?}",
            before.members
        );
        before.members.clone_from(members);
    }
}
