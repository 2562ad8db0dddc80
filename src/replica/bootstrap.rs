//! How a new node finds its cluster. It asks every node that it knows an address of.
//!
//! ```text
//!  somebody belongs to a cluster          ──> asks to join it, again and again, until it is a member
//!  all of the file are new, too           ──> founds one with them
//!  more than half of them, after a while  ──> the same, and the others join later
//! ```
//!
//! The pause is for hosts that boot later: one of them may have the data of an earlier cluster, and a second one would be
//! founded beside it. A node that is alone in its file waits a moment, too: the others of a cluster whose data it has lost
//! call it. Nodes that held data before found none: somebody may still want that data. As long as a host of the file runs a
//! version of Keva that this one cannot speak with, none is founded either: that host may have the data of a cluster that is
//! being upgraded.

use std::collections::{BTreeMap, BTreeSet};

use crate::limits::{JOIN_ERRORS_TOLD, JOIN_PAUSE_MS, MEMBERS_MAX};
use crate::raft::members::{Configuration, Member, Membership, list_crc};
use crate::raft::message::{JoinError, Message};
use crate::raft::storage::{NodeStorage, StorageError};
use crate::raft::types::{ClusterId, Index, NodeId};
use crate::replica::replica::Replica;
use crate::util::loopback::is_loopback;
use crate::util::time::Millis;

/// What a node was started with, in case that it is new.
#[derive(Clone, Debug)]
pub struct BootstrapConfig {
    /// This node, as its own configuration says.
    pub own: Member,
    /// The other nodes of its configuration. Their numbers are drawn, and stand for them until they are met.
    pub others: Vec<Member>,
    /// What the cluster is called.
    pub cluster_name: Option<String>,
    /// The number of the cluster, if this node founds it: another one at every start.
    pub cluster: ClusterId,
    /// How long it waits for all others, in milliseconds.
    pub pause_ms: u64,
    /// Files of an earlier life were set aside.
    pub has_lost_data: bool,
}

/// What another node says of itself when it is met.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerInfo {
    /// Where it is, and its number.
    pub member: Member,
    /// Where it sees this node.
    pub seen_at: String,
    /// The cluster that its data belong to.
    pub membership: Option<Membership>,
    /// A hash of the names in its file: only nodes with the same ones found a cluster together. 0: it founds none, and waits
    /// for one to join.
    pub digest: u64,
    /// See [`BootstrapConfig::has_lost_data`].
    pub has_lost_data: bool,
}

/// Of a node that is new; idle afterwards.
#[derive(Debug)]
pub(crate) struct Bootstrap {
    beginning: BootstrapConfig,
    digest: u64,
    /// Since when enough have been there to found a cluster.
    ready_since: Option<Millis>,
    /// Who was met, by name.
    met: BTreeMap<String, PeerInfo>,
    /// Hosts of the file whose Keva is of another version, since they were met last.
    other_versions: BTreeSet<String>,
    /// Who was missing at the last look.
    told_missing: Vec<String>,
    ask_at: Millis,
    /// It was heard from the cluster since it asked.
    is_answered: bool,
    /// Why the cluster does not take this node in, and how often it has said so.
    error: Option<(JoinError, u32)>,
}

impl Bootstrap {
    pub(crate) fn new(beginning: BootstrapConfig, digest: u64, now: Millis) -> Bootstrap {
        Bootstrap {
            beginning,
            digest,
            ready_since: Some(now),
            met: BTreeMap::new(),
            other_versions: BTreeSet::new(),
            told_missing: Vec::new(),
            ask_at: now,
            is_answered: true,
            error: None,
        }
    }

    /// This node.
    pub(super) fn own(&self) -> &Member {
        &self.beginning.own
    }

    fn may_found_with(&self, other: &PeerInfo) -> bool {
        other.membership.is_none() && self.digest != 0 && other.digest == self.digest && !other.has_lost_data
    }

    /// Takes note of a node, and says why no cluster can be founded with it.
    fn meet(&mut self, other: PeerInfo) {
        let name = other.member.name.clone();
        self.other_versions.remove(&name);
        if self.met.len() >= MEMBERS_MAX && !self.met.contains_key(&name) {
            return;
        }
        if other.membership.is_none() && self.met.get(&name) != Some(&other) {
            if self.digest == 0 {
                log::info!(
                    "{name} has no cluster yet, either: if none of the hosts has one, restart one of them, and only one, with no \
                     option but --working-directory, and then again as before"
                );
            } else if other.digest != self.digest && other.digest != 0 {
                log::warn!(
                    "first start: the keva.toml of {name} has other nodes, or votes; make the files equal"
                );
            } else if other.has_lost_data {
                log::warn!(
                    "first start: {name} held data before, and founds no cluster; to found an empty one, empty its directory; \
                     its files damaged-* are what the disk still had of the data"
                );
            }
        }
        self.met.insert(name, other);
    }

    /// Who has to be met before a cluster is founded, at least for a while.
    pub(super) fn missing(&self) -> &[String] {
        &self.told_missing
    }

    /// Whether nobody whom this node has met has a cluster.
    pub(super) fn is_among_new(&self) -> bool {
        !self.met.is_empty() && self.met.values().all(|other| other.membership.is_none())
    }

    /// What has been in the way for some seconds.
    pub(super) fn lasting_error(&self) -> Option<JoinError> {
        self.error.filter(|(_, count)| *count >= JOIN_ERRORS_TOLD).map(|(error, _)| error)
    }

    /// Says so when the same is in the way for some seconds. For a moment that is usual: a leader has to be elected, or to
    /// find out that an earlier directory of this node is gone.
    fn handle_error(&mut self, error: JoinError) {
        let count = self.error.filter(|(known, _)| *known == error).map_or(1, |(_, count)| count + 1);
        self.error = Some((error, count));
        if count == JOIN_ERRORS_TOLD {
            let namesake = self.met.get(&self.own().name).filter(|_| error == JoinError::NameInUse);
            let place = namesake.map_or(String::new(), |other| format!(" ({})", other.member.place()));
            log::warn!("cannot join the cluster: {}{place}", describe(error));
        }
    }

    /// The members of the cluster that is to be founded, if it is time for that.
    fn founders(&mut self, now: Millis) -> Option<Configuration> {
        let BootstrapConfig { own, others, cluster_name, cluster, pause_ms, has_lost_data } = &self.beginning;
        if self.digest == 0 || *has_lost_data || !self.other_versions.is_empty() {
            return None;
        }
        let met = |member: &Member| self.met.get(&member.name).filter(|other| self.may_found_with(other));
        let missing = others.iter().filter(|member| met(member).is_none()).map(|member| member.name.clone());
        let missing: Vec<String> = missing.collect();
        let is_majority = 2 * missing.len() < 1 + others.len();
        // Whoever makes it a majority may come minutes after the first one, and just before one that has data.
        let since = self.ready_since.filter(|_| is_majority).unwrap_or(now);
        let pause_ms = since.after(*pause_ms) - now;
        if others.is_empty() && pause_ms > 0 {
            return None;
        }
        if !missing.is_empty() && (pause_ms > 0 || !is_majority) {
            if missing != self.told_missing {
                let next = match is_majority {
                    true => {
                        format!("going on without it in {} s, it can join later", pause_ms.div_ceil(1_000))
                    }
                    false => "more than half of the nodes are needed".into(),
                };
                log::info!("first start: not seen yet: {}; {next}", missing.join(", "));
                self.told_missing = missing;
            }
            self.ready_since = is_majority.then_some(since);
            return None;
        }
        let others = others.iter().map(|member| met(member).map_or(member, |other| &other.member));
        let members = others.chain([own]).map(|member| Member { votes: true, ..member.clone() });
        Some(Configuration::new(*cluster, cluster_name.clone(), members.collect()))
    }
}

/// What a peer has said of its place in the cluster. See [`Replica::tell_address`].
#[derive(Clone, Debug, Default)]
pub(super) struct Claim {
    name: String,
    membership: Option<Membership>,
    /// This process has shown it that it comes after the one that it knew.
    trusts: bool,
    /// Its list of members was compared with this log.
    is_compared: bool,
}

impl<S: NodeStorage> Replica<S> {
    /// A link to another node stands, or one from it.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn handle_peer_info(&mut self, now: Millis, other: PeerInfo) -> Result<(), StorageError> {
        let (id, process_id) = (other.member.id, other.member.process_id);
        if self.raft.leader() == Some(id) {
            // It may call on a new link, and then the answers on the earlier one are lost.
            self.reads.ask_again();
        }
        if let Some(known) =
            self.raft.last_met(id).map(|member| member.process_id).filter(|known| *known != process_id)
        {
            self.known_before.entry(id).or_insert(known);
            self.known_before.retain(|id, _| self.raft.has_peer(*id));
        }
        if self.bootstrap.beginning.own.see_at(&other.seen_at) {
            self.raft.learn(now, self.bootstrap.beginning.own.clone())?;
        }
        self.raft.learn(now, other.member.clone())?;
        if !self.has_arrived() {
            self.bootstrap.meet(other);
            return self.advance_bootstrap(now);
        }
        if self.claims.len() >= 2 * MEMBERS_MAX && !self.claims.contains_key(&id) {
            self.claims.clear();
        }
        let claim = self.claims.entry(id).or_default();
        (claim.name, claim.membership, claim.is_compared) = (other.member.name, other.membership, false);
        self.tell_address(id)
    }

    /// Another node has answered with another version of the protocol. Whether it is still there when it does not answer is
    /// not known, so it counts until it is met, or this node is started again.
    pub fn handle_other_version(&mut self, name: &str) {
        let Bootstrap { beginning, other_versions, .. } = &mut self.bootstrap;
        if beginning.others.iter().any(|other| other.name == name) && other_versions.insert(name.to_owned()) {
            log::warn!(
                "first start: {name} runs a version of Keva that does not work with this one, and may have the keys of your \
                 cluster, so this node makes no new one. To keep the keys, stop this node, and do what keva help disks says \
                 about the first version. To begin without them, stop Keva on {name}, and then start this node again"
            );
        }
    }

    /// This process has shown a peer that it comes after the one that the peer knew.
    pub(super) fn on_trusted(&mut self, by: NodeId) -> Result<(), StorageError> {
        self.claims.entry(by).or_default().trusts = true;
        self.tell_address(by)
    }

    /// A member that was away when it lost its place does not hear of that from a leader.
    ///
    /// Whoever tells it might run on an older copy of a directory, from when there were other members. So it does that only
    /// once the other one trusts it, and when its own log had the list that the other one means, as far as it reaches back.
    pub(super) fn tell_address(&mut self, id: NodeId) -> Result<(), StorageError> {
        let Some(Claim { name, membership: Some(theirs), trusts: true, .. }) = self.claims.get(&id) else {
            return Ok(());
        };
        let Some((index, _, settled)) = self.raft.settled_configuration()? else { return Ok(()) };
        let is_over = (Index(1)..=index).contains(&theirs.listed) && settled.get(id).is_none();
        if is_over && list_crc(self.raft.storage(), theirs.listed)?.is_none_or(|own| own == theirs.list_crc) {
            let has_successor = settled.members().iter().any(|member| member.name == *name);
            let message = if has_successor { Message::Replaced } else { Message::Removed };
            self.raft.send(id, message);
        }
        Ok(())
    }

    /// Looks once after each greeting whether this log has the list of members that the peer told of: see
    /// [`Raft::compare_configuration`](crate::raft::raft::Raft::compare_configuration).
    pub(super) fn compare_with(&mut self, peer: NodeId) -> Result<(), StorageError> {
        if let Some(Claim { membership: Some(theirs), is_compared, .. }) = self.claims.get_mut(&peer)
            && !*is_compared
            && self.membership.is_some_and(|own| own.cluster == theirs.cluster)
        {
            *is_compared = self.raft.compare_configuration(peer, theirs.listed, theirs.list_crc)?;
        }
        Ok(())
    }

    /// Whether it is committed that this node belongs to a cluster.
    pub(super) fn has_arrived(&self) -> bool {
        self.membership.is_some_and(|membership| membership.listed > Index(0))
    }

    /// Founds a cluster, or asks to join one, as long as this node belongs to none.
    pub(super) fn advance_bootstrap(&mut self, now: Millis) -> Result<(), StorageError> {
        if self.has_arrived() {
            self.bootstrap.met.clear();
            return Ok(());
        }
        let hosts = self
            .bootstrap
            .met
            .values()
            .filter_map(|other| Some((other.membership?.cluster, other.member.id)));
        let hosts: Vec<(ClusterId, NodeId)> = hosts.collect();
        let Some((cluster, _)) = hosts.first().copied() else {
            let founders = self.bootstrap.founders(now);
            return founders.map_or(Ok(()), |founders| self.raft.set_founders(now, Some(founders)));
        };
        self.raft.set_founders(now, None)?;
        if self.bootstrap.ask_at <= now {
            self.bootstrap.ask_at = now.after(JOIN_PAUSE_MS);
            if hosts.iter().any(|(other, _)| *other != cluster) {
                self.bootstrap.handle_error(JoinError::TwoClusters);
                return Ok(());
            }
            if !std::mem::take(&mut self.bootstrap.is_answered) && self.raft.leader().is_none() {
                self.bootstrap.handle_error(JoinError::Unanswered);
            }
            for (_, host) in hosts {
                let member = Box::new(self.bootstrap.beginning.own.clone());
                self.raft.send(host, Message::Join { member });
            }
        }
        Ok(())
    }

    /// When [`Replica::advance_bootstrap`] has something to do without any news.
    pub(super) fn bootstrap_deadline(&self) -> Millis {
        let Bootstrap { beginning, ready_since, met, ask_at, .. } = &self.bootstrap;
        if self.has_arrived() {
            return Millis::NEVER;
        }
        if met.values().any(|other| other.membership.is_some()) {
            return *ask_at;
        }
        // Whoever is met later is news.
        let ready_at = ready_since.map(|since| since.after(beginning.pause_ms));
        ready_at.filter(|time| *time > self.arrival_looked_at).unwrap_or(Millis::NEVER)
    }

    /// A new node wants to join. Who does not lead passes that on, once.
    pub(super) fn on_join(
        &mut self,
        now: Millis,
        from: NodeId,
        member: Box<Member>,
    ) -> Result<(), StorageError> {
        if !member.is_sound() {
            return Ok(());
        }
        let id = member.id;
        // One that is a member already, and was not reached, may have got another address with its last start.
        if self.raft.last_met(id).is_some_and(|known| known.process_id != member.process_id) {
            self.raft.learn(now, (*member).clone())?;
        }
        let result = match self.raft.leader() {
            Some(leader) if leader == self.raft.id() => self.raft.apply_for_membership(now, *member),
            Some(leader) if id == from => {
                self.raft.send(leader, Message::Join { member });
                Ok(())
            }
            _ => Err(JoinError::NoLeader),
        };
        if let Err(error) = result {
            self.raft.send(from, Message::JoinResponse { id, error });
        }
        Ok(())
    }

    /// What a leader says to that.
    pub(super) fn on_join_response(&mut self, id: NodeId, error: JoinError) {
        if id != self.raft.id() {
            return self.raft.send(id, Message::JoinResponse { id, error });
        }
        if error == JoinError::Removed {
            self.is_removed = true;
        } else if !self.has_arrived() {
            self.bootstrap.is_answered = true;
            self.bootstrap.handle_error(error);
        }
    }
}

/// Refuses a working directory with the data of another cluster than the one that this node is to belong to.
pub(super) fn check_cluster(
    kept: &Configuration,
    wanted: &BootstrapConfig,
    is_alone: bool,
) -> Result<(), StorageError> {
    // With the options of a node alone, others could not reach it, and it would ask nobody for a token.
    let is_slip = is_alone && is_loopback(&wanted.own.address) && kept.members().len() > 1;
    if let Some(own) = kept.get(wanted.own.id).filter(|it| is_slip && !is_loopback(&it.address)) {
        return Err(StorageError::Refused(format!(
            "{} belongs to a cluster, which knows it at {}: start it with --join or --config-file, as before",
            own.name, own.address
        )));
    }
    match (&kept.cluster_name, &wanted.cluster_name) {
        (Some(kept), Some(wanted)) if kept != wanted => Err(StorageError::Refused(format!(
            "the working directory holds data of the cluster '{kept}', and the configuration says '{wanted}': give the node \
             the directory of that cluster, or an empty one; or set the name back"
        ))),
        _ => Ok(()),
    }
}

/// What is in the way, and what to do about it.
#[must_use]
pub fn describe(error: JoinError) -> &'static str {
    match error {
        JoinError::NoLeader => {
            "its nodes have no leader; start the others, or see why they do not reach one another; if more than half are gone for \
             good, see keva recover"
        }
        JoinError::NameInUse => {
            "another node of this name is alive, or was half a minute ago; where others vote, too, stop that one, and this one takes \
             its place; or give this one a name of its own"
        }
        JoinError::TwoClusters => {
            "the nodes of the configuration belong to two different ones; see to it that it names those of one only"
        }
        JoinError::Unanswered => {
            "it was found, and has not answered; see whether its nodes run, have space, and reach keva_port of this one (firewall, \
             published port of a container)"
        }
        JoinError::TooOld => "it uses newer formats; start a newer Keva",
        JoinError::Full => "nine nodes are the most; remove one (keva remove)",
        JoinError::Removed => {
            "an operator has removed this node; to let it join again, empty its working directory"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::ProcessId;

    const PAUSE: Millis = Millis(100);

    fn member(id: u64, name: &str) -> Member {
        Member {
            id: NodeId(id),
            name: name.into(),
            address: name.into(),
            keva_port: 1,
            user_port: 2,
            wait_time_ms: 1000,
            votes: false,
            may_vote: true,
            process_id: ProcessId::default(),
            level_max: 1,
            is_separate: false,
        }
    }

    fn bootstrap(has_lost_data: bool) -> Bootstrap {
        let beginning = BootstrapConfig {
            own: member(1, "a"),
            others: vec![member(91, "b"), member(92, "c")],
            cluster_name: None,
            cluster: ClusterId(7),
            pause_ms: PAUSE.0,
            has_lost_data,
        };
        Bootstrap::new(beginning, 11, Millis(0))
    }

    fn new_node(id: u64, name: &str) -> PeerInfo {
        let seen_at = String::from("192.0.2.1");
        PeerInfo { member: member(id, name), seen_at, membership: None, digest: 11, has_lost_data: false }
    }

    /// Who founds a cluster, and when.
    #[test]
    fn founders() {
        let (b, c) = (new_node(2, "b"), new_node(3, "c"));
        let other_file = PeerInfo { digest: 12, ..c.clone() };
        let had_data = PeerInfo { has_lost_data: true, ..c.clone() };
        let stranger = new_node(4, "d");
        let rows: [(&[&PeerInfo], [&[u64]; 2]); 7] = [
            (&[], [&[], &[]]),
            (&[&b], [&[], &[1, 2, 92]]),
            (&[&b, &c], [&[1, 2, 3], &[1, 2, 3]]),
            (&[&b, &other_file], [&[], &[1, 2, 92]]),
            (&[&b, &had_data], [&[], &[1, 2, 92]]),
            (&[&other_file], [&[], &[]]),
            (&[&stranger], [&[], &[]]),
        ];
        for (met, expected) in rows {
            for (now, expected) in [Millis(PAUSE.0 - 1), PAUSE].into_iter().zip(expected) {
                let mut bootstrap = bootstrap(false);
                bootstrap.met.extend(met.iter().map(|&other| (other.member.name.clone(), other.clone())));
                let founders = bootstrap
                    .founders(now)
                    .map(|founders| founders.voters().map(|id| id.0).collect::<Vec<u64>>());
                assert_eq!(founders.unwrap_or_default(), expected, "{met:?} at {now:?}");
                let mut old = Bootstrap { met: bootstrap.met, ..self::bootstrap(true) };
                assert_eq!(old.founders(now), None, "somebody may want its data");
            }
        }
        let mut alone = bootstrap(false);
        alone.beginning.others.clear();
        let founds = [Millis(PAUSE.0 - 1), PAUSE].map(|now| alone.founders(now).is_some());
        assert_eq!(founds, [false, true], "the others of a lost directory may call");
    }
}
