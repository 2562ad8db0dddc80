//! The history of committed configurations, and the rules for changing them.

use std::collections::{BTreeMap, BTreeSet};

use keva::node::raft::entry::{Entry, EntryKind};
use keva::node::raft::members::{Configuration, Member};
use keva::node::raft::raft::Raft;
use keva::node::raft::types::{Index, NodeId, Term};

use super::safety::Checks;
use crate::cluster::node::host_index;
use support::storage_fixture::SimStorage;

/// A committed configuration.
#[derive(Debug)]
struct CommittedConfiguration {
    /// When it was committed, in ticks.
    tick: u64,
    index: Index,
    members: Configuration,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Members {
    configurations: Vec<CommittedConfiguration>,
    /// Former members, each with the position of the first configuration without it.
    gone: BTreeMap<NodeId, (Member, usize)>,
    /// Former members that were admitted again.
    pub(crate) returned: BTreeSet<NodeId>,
    /// Until this time a removal may be in progress.
    pub(crate) removing_until: u64,
    /// Nodes that know that they have been members.
    pub(super) arrived: BTreeSet<NodeId>,
    /// Names that an operator has asked to remove.
    pub(crate) unwanted: BTreeSet<String>,
    /// All configuration entries, committed or not.
    written: BTreeSet<(Index, Term)>,
}

impl Members {
    /// A node has this entry in its log.
    pub(super) fn on_written(&mut self, entry: &Entry<'_>) {
        if entry.kind() == EntryKind::Configuration {
            self.written.insert((entry.index(), entry.term()));
        }
    }

    /// An entry was committed. `may_be_silent`: the member may have been silent for long enough that a leader may
    /// replace it.
    pub(super) fn on_committed(
        &mut self,
        entry: &Entry<'_>,
        tick: u64,
        may_be_silent: impl Fn(NodeId) -> bool,
    ) {
        if entry.kind() != EntryKind::Configuration {
            return;
        }
        let members =
            Configuration::decode(entry.payload()).expect("only valid configurations are committed");
        for member in members.members() {
            // A node that never learned that it was a member may ask to join again. It may return if it was only replaced
            // by another node of the same name.
            let may_return = |(gone, list): &(Member, usize)| {
                let CommittedConfiguration { members, .. } = &self.configurations[*list];
                let gave_way = members.members().iter().any(|it| it.name == gone.name);
                !self.arrived.contains(&member.id) && gave_way
            };
            let is_new = self.gone.get(&member.id).is_none_or(may_return);
            assert!(is_new, "{} is a member again: {members:?}", member.id);
            if self.gone.remove(&member.id).is_some() {
                self.returned.insert(member.id);
            }
        }
        if let Some(last) = self.configurations.last() {
            assert!(last.members.voters_apart(&members) <= 1, "from {:?} to {members:?}", last.members);
            for gone in last.members.members().iter().filter(|member| members.get(member.id).is_none()) {
                // A voter that may be alive is never replaced by a node at another address.
                let is_free = !gone.votes || !gone.is_met() || may_be_silent(gone.id);
                // The same entry may also give the successor a new address.
                let before = |it: &Member| last.members.get(it.id).is_some_and(|it| it.has_address_of(gone));
                let mut namesakes = members.members().iter().filter(|member| member.name == gone.name);
                let has_successor = namesakes.any(|it| is_free || it.has_address_of(gone) || before(it));
                let is_wanted = has_successor || self.unwanted.contains(&gone.name);
                assert!(is_wanted, "{gone:?} was removed without a request: {members:?}");
                self.gone.insert(gone.id, (gone.clone(), self.configurations.len()));
            }
        }
        self.configurations.push(CommittedConfiguration { tick, index: entry.index(), members });
    }

    pub(crate) fn committed(&self) -> &[Member] {
        match self.configurations.last() {
            Some(last) => last.members.members(),
            None => &[],
        }
    }

    /// Whether the latest committed change has removed a voter.
    pub(crate) fn has_just_lost_voter(&self) -> bool {
        let [.., before, last] = &self.configurations[..] else { return false };
        last.members.voters().count() < before.members.voters().count()
    }

    pub(crate) fn is_member(&self, id: NodeId) -> bool {
        self.committed().iter().any(|member| member.id == id)
    }

    pub(super) fn is_voter(&self, id: NodeId) -> bool {
        self.configurations.last().is_some_and(|list| list.members.is_voter(id))
    }

    /// Whether this ID belongs to a former member.
    pub(crate) fn is_gone(&self, id: NodeId) -> bool {
        self.gone.contains_key(&id)
    }

    /// Whether this node was ever replaced by another one of the same name. It may have rejoined since.
    pub(crate) fn was_replaced(&self, id: NodeId) -> bool {
        let configurations = self.configurations.iter().map(|list| &list.members);
        let mut configurations = configurations.skip_while(|members| members.get(id).is_none());
        let Some(gone) = configurations.next().and_then(|members| members.get(id)) else { return false };
        configurations.any(|members| {
            members.get(id).is_none() && members.members().iter().any(|member| member.name == gone.name)
        })
    }

    /// Whether there may be a node that does not know this name.
    pub(crate) fn may_be_unknown(&self, name: &str) -> bool {
        self.unwanted.contains(name) || self.was_without(name, (0, u64::MAX))
    }

    /// Whether a committed configuration without this name was in effect at some point between these two ticks.
    pub(crate) fn was_without(&self, name: &str, (call, end): (u64, u64)) -> bool {
        let ends = self.configurations.iter().skip(1).map(|next| next.tick).chain([u64::MAX]);
        let mut configurations =
            self.configurations.iter().zip(ends).filter(|(list, over)| list.tick <= end && *over >= call);
        let is_without =
            |list: &CommittedConfiguration| list.members.members().iter().all(|member| member.name != name);
        self.configurations.is_empty() || configurations.any(|(list, _)| is_without(list))
    }
}

impl Checks {
    /// Whether a removal may be in progress. No disk is harmed meanwhile: the remaining nodes might not be a majority.
    pub(crate) fn is_removing(&self) -> bool {
        self.record.ttls.now < self.members.removing_until
    }

    /// Whether these nodes are a majority in every configuration that the next leader might use. One that was just
    /// appended may already be in effect.
    pub(crate) fn are_enough(&self, is_there: impl Fn(usize) -> bool) -> bool {
        let settled = self.members.configurations.last().map_or(Index(0), |list| list.index);
        let mut in_force = self.seen.iter().filter(|seen| seen.members_index >= settled);
        in_force.all(|seen| {
            let has_it =
                |id: &NodeId| self.harms.number(host_index(*id)) == Some(*id) && is_there(host_index(*id));
            2 * seen.members.voters().filter(has_it).count() > seen.members.voters().count()
        })
    }

    /// A node uses the newest configuration in its log. Consecutive configurations differ by at most one voter, and a
    /// leader is a member of its own.
    pub(super) fn check_members(&mut self, node: usize, raft: &Raft<SimStorage>) {
        let (members, index, before) =
            (raft.configuration(), raft.configuration_index(), &mut self.seen[node]);
        let is_there = |(index, term): &&(Index, Term)| {
            let position = usize::try_from(index.0 - 1).expect("short logs");
            before.log.get(position).is_some_and(|entry| entry.0 == *term)
        };
        let newest = self.members.written.iter().rev().find(is_there).map_or(Index(0), |(index, _)| *index);
        assert_eq!(index, newest, "node {node} does not use its newest configuration");
        let written = std::mem::replace(&mut before.members_index, index);
        if before.members == *members {
            return;
        }
        // The configuration of the founders may change until it is written.
        let leads_on = raft.is_leader() && written > Index(0);
        let apart = before.members.voters_apart(members);
        // Changes to the details of members need not wait for a commit.
        let is_step = apart == 0 || apart == 1 && written <= raft.commit_index();
        assert!(
            !leads_on || is_step && members.get(raft.id()).is_some(),
            "node {node} leads from {:?} to {members:?}",
            before.members
        );
        before.members.clone_from(members);
    }
}
