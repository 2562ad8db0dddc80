//! Bootstrap and joining: how a new node finds its cluster. It asks every node whose address it knows.
//!
//! | what the node finds | what it does |
//! |---|---|
//! | a node that belongs to a cluster | asks to join that cluster, repeatedly, until it is a member |
//! | all nodes of its keva.toml are new too | founds a cluster with them |
//! | more than half of the voters are new, and all are on this host | founds a cluster after a pause; the others join later |
//! | its `--join` list has only new hosts, itself included | founds a cluster after a pause: [`join_list`] |
//!
//! A host that does not answer may hold an existing cluster, so no second cluster is founded without it, however long
//! that takes. The only voter of a keva.toml also waits a moment: if it has lost its data, the other members of its
//! cluster will connect to it. The hosts of a `--join` list wait for the same reason.
//!
//! A node founds no cluster in three cases:
//! - It is alone, and other hosts can reach it. Its cluster may have grown, and one lost disk must never be enough to
//!   create a second cluster. `keva init` creates a cluster of one such node.
//! - It held data before. The operator may still want that data.
//! - A host of its keva.toml runs an incompatible version of Keva. That host may hold a cluster that is being
//!   upgraded.

use std::collections::BTreeSet;

use crate::common::limits::levels::LEVEL;
use crate::common::limits::{JOIN_PAUSE_MS, MEMBERS_MAX};
use crate::common::util::time::Millis;
use crate::node::raft::members::{Configuration, Member, Membership};
use crate::node::raft::message::JoinError;
use crate::node::raft::quorum::majority;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::{ClusterId, NodeId};
use crate::node::replica::cluster::join_list::{
    self, ListClaim, NewNode, alone_text, election_text, pause_text,
};
use crate::node::replica::replica::Replica;

/// A new node logs why it cannot join after this many consecutive refusals. Each member that it asks sends
/// one per round.
pub const JOIN_ERRORS_BEFORE_WARNING: u32 = 40;

/// The settings that a node needs to find or found a cluster.
#[derive(Clone, Debug)]
pub struct BootstrapConfig {
    /// This node, as its own settings describe it.
    pub own: Member,
    /// The other voters in its settings. Their IDs are random placeholders until the nodes connect.
    pub others: Vec<Member>,
    /// The names of the other nodes in its settings, which do not vote. They may have the data of an earlier cluster.
    pub read_only: Vec<String>,
    /// The addresses from `--join`, sorted and without duplicates.
    pub join_list: Vec<String>,
    /// The name of the cluster.
    pub cluster_name: Option<String>,
    /// The ID that the cluster gets if this node founds it. Drawn at every start.
    pub cluster: ClusterId,
    /// How long this node waits for the missing nodes before it founds a cluster, in milliseconds.
    pub pause_ms: u64,
    /// The working directory held data before, and those files were set aside.
    pub has_lost_data: bool,
}

/// What another node says about itself in the handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerInfo {
    /// Its ID, name and address.
    pub member: Member,
    /// The address at which it sees this node.
    pub seen_at: String,
    /// The cluster that its data belongs to.
    pub membership: Option<Membership>,
    /// A hash of the node names in its keva.toml. Only nodes with equal digests found a cluster together. 0:
    /// the node is read-only, or was started with `--join`.
    pub digest: u64,
    /// Its `--join` list, while it has no cluster.
    pub claim: Option<ListClaim>,
    /// Whether the node's working directory held data before: see [`BootstrapConfig::has_lost_data`].
    pub has_lost_data: bool,
}

impl PeerInfo {
    /// Whether both describe the same host of a `--join` list. Names alone cannot tell: such a host may come back
    /// under another name, or have the name of another new host.
    fn is_same_host(&self, other: &PeerInfo) -> bool {
        if self.member.id == other.member.id || self.member.has_address_of(&other.member) {
            return true;
        }
        match (self.claim, other.claim) {
            (Some(claim), Some(other_claim)) => claim.overlaps(other_claim),
            _ => self.member.name == other.member.name,
        }
    }

    fn as_new_node(&self) -> NewNode<'_> {
        NewNode { member: &self.member, claim: self.claim, has_lost_data: self.has_lost_data }
    }
}

/// The state of the search for a cluster. Apart from `config.own`, it is unused once the node has joined.
#[derive(Debug)]
pub(crate) struct Bootstrap {
    /// The settings. `own` gets the address at which the peers see this node, if it has none of its own.
    pub(super) config: BootstrapConfig,
    /// The hash of the node names in this node's keva.toml: see [`PeerInfo::digest`].
    digest: u64,
    /// Whether a cluster is founded only when all nodes of keva.toml are there, and not just a majority of the voters.
    /// That is so unless all have loopback addresses.
    needs_all: bool,
    /// This node's `--join` list, and its place in it: see [`PeerInfo::claim`].
    claim: Option<ListClaim>,
    /// Why the hosts of the `--join` list, or a node that is alone, have not founded a cluster yet.
    obstacle: Option<String>,
    /// Since when enough nodes have been present to found a cluster. `None`: there are too few.
    ready_since: Option<Millis>,
    /// The nodes that have connected, sorted by name and ID. At most [`MEMBERS_MAX`].
    met: Vec<PeerInfo>,
    /// Hosts of keva.toml that run an incompatible version. A host is taken out when its handshake succeeds.
    other_versions: BTreeSet<String>,
    /// The nodes that were last logged as missing.
    logged_missing: Vec<String>,
    /// When this node next asks to join.
    ask_at: Millis,
    /// When the timers were last checked. A pause that ended before that needs no further turn.
    checked_at: Millis,
    /// The cluster has answered since the last request to join.
    pub(super) is_answered: bool,
    /// Why the cluster does not accept this node, and how many times in a row that was the reason.
    error: Option<(JoinError, u32)>,
}

impl Bootstrap {
    pub(crate) fn new(config: BootstrapConfig, digest: u64, needs_all: bool, now: Millis) -> Bootstrap {
        Bootstrap {
            claim: ListClaim::new(&config.join_list),
            obstacle: None,
            ready_since: if config.join_list.is_empty() { Some(now) } else { None },
            config,
            digest,
            needs_all,
            met: Vec::new(),
            other_versions: BTreeSet::new(),
            logged_missing: Vec::new(),
            ask_at: now,
            checked_at: now,
            is_answered: true,
            error: None,
        }
    }

    fn may_found_with(&self, other: &PeerInfo) -> bool {
        let is_new = other.membership.is_none() && !other.has_lost_data;
        let has_same_file = self.digest != 0 && other.digest == self.digest;
        is_new && has_same_file
    }

    /// The connected node with this name. New hosts of a `--join` list are skipped, because their names may not be
    /// unique yet.
    fn named(&self, name: &str) -> Option<&PeerInfo> {
        self.met.iter().find(|other| other.member.name == name && other.claim.is_none())
    }

    /// Records a node. Logs the reason if no cluster can be founded with it.
    pub(super) fn meet(&mut self, other: PeerInfo) {
        let name = &other.member.name;
        self.other_versions.remove(name);
        let is_news = !self.met.contains(&other);

        if self.claim.is_some() {
            self.met.retain(|known| !known.is_same_host(&other));
        } else {
            self.met.retain(|known| known.member.name != *name);
        }
        if self.met.len() >= MEMBERS_MAX {
            return;
        }

        let may_found = self.digest != 0;
        if may_found && other.membership.is_none() && is_news {
            self.warn_if_no_founder(&other);
        }
        let sort_key = (name, other.member.id);
        let position = self.met.partition_point(|known| (&known.member.name, known.member.id) < sort_key);
        self.met.insert(position, other);
    }

    fn warn_if_no_founder(&self, other: &PeerInfo) {
        let name = &other.member.name;
        if other.digest != self.digest && other.digest != 0 {
            log::warn!(
                "first start: the keva.toml of {name} lists other nodes or votes; make the files equal"
            );
        } else if other.has_lost_data {
            log::warn!(
                "first start: {name} held data before, so it founds no cluster. Its damaged-* files are what \
                 is left of that data. Start the nodes that still have theirs; if there is none, see keva help \
                 'Save damaged files'"
            );
        }
    }

    /// The nodes that have connected and belong to a cluster, each with that cluster.
    fn cluster_hosts(&self) -> Vec<(ClusterId, NodeId)> {
        let mut hosts = Vec::new();
        for other in &self.met {
            if let Some(membership) = other.membership {
                hosts.push((membership.cluster, other.member.id));
            }
        }
        hosts
    }

    /// The nodes that this node waits for before it founds a cluster.
    pub(crate) fn missing(&self) -> &[String] {
        &self.logged_missing
    }

    /// Why no cluster was founded yet, other than the [`Bootstrap::missing`] nodes. `None` once a cluster is
    /// known.
    pub(crate) fn obstacle(&self) -> Option<String> {
        if self.met.iter().any(|other| other.membership.is_some()) {
            return None;
        }

        if self.claim.is_some() {
            if let Some(since) = self.ready_since {
                let pause_left_ms = since.after(self.config.pause_ms) - self.checked_at;
                if pause_left_ms > 0 {
                    return Some(pause_text(pause_left_ms));
                }
            }
            return self.obstacle.clone();
        }

        if self.config.has_lost_data {
            return Some(String::from(
                "it held data before, so it founds no cluster, and waits for the other nodes; if none of them \
                 has its data, see keva help 'Save damaged files'",
            ));
        }
        let Some(other_version) = self.other_versions.first() else { return self.obstacle.clone() };
        Some(format!(
            "{other_version} runs an incompatible version of Keva and may have a cluster; see keva help upgrade"
        ))
    }

    /// The reason why joining has failed for several seconds.
    pub(crate) fn lasting_error(&self) -> Option<JoinError> {
        let (error, count) = self.error?;
        if count >= JOIN_ERRORS_BEFORE_WARNING { Some(error) } else { None }
    }

    /// Logs an error once it has lasted for several seconds. A brief one is normal: a leader must be elected,
    /// or must find out that an earlier directory of this node is gone.
    pub(super) fn handle_error(&mut self, error: JoinError) {
        let count = match self.error {
            Some((known, count)) if known == error => count + 1,
            _ => 1,
        };
        self.error = Some((error, count));
        if count != JOIN_ERRORS_BEFORE_WARNING {
            return;
        }

        let address = match self.named(&self.config.own.name) {
            Some(namesake) if error == JoinError::NameInUse => format!(" ({})", namesake.member.place()),
            _ => String::new(),
        };
        let hosts = self.met.iter().filter(|other| other.membership.is_some());
        let names: Vec<&str> = hosts.map(|host| host.member.name.as_str()).collect();
        log::warn!("cannot join the cluster of {}: {}{address}", names.join(", "), describe(error));
    }

    /// The first configuration of a new cluster, if it is time to found one.
    fn founders(&mut self, now: Millis) -> Option<Configuration> {
        let members =
            if self.claim.is_some() { self.founders_of_list(now)? } else { self.founders_of_file(now)? };
        let mut founders = Configuration::new(self.config.cluster, self.config.cluster_name.clone(), members);

        // A new cluster has no older release to go back to. A missing node must support the level too.
        let known = self.met.iter().map(|other| &other.member).chain([&self.config.own]);
        founders.level = known.map(|member| member.level_max).fold(LEVEL, u16::min);
        Some(founders)
    }

    fn founders_of_list(&mut self, now: Millis) -> Option<Vec<Member>> {
        let BootstrapConfig { own, join_list, pause_ms, has_lost_data, .. } = &self.config;
        let own = NewNode { member: own, claim: self.claim, has_lost_data: *has_lost_data };
        let others: Vec<NewNode<'_>> = self.met.iter().map(PeerInfo::as_new_node).collect();
        let founders = join_list::founders(join_list, own, &others);

        if founders.is_err() {
            self.ready_since = None;
        } else if self.ready_since.is_none() {
            self.ready_since = Some(now);
        }
        let is_pause_over = self.ready_since.is_some_and(|since| since.after(*pause_ms) <= now);

        let obstacle = match &founders {
            Err(obstacle) => obstacle.clone(),
            Ok(founders) if is_pause_over => election_text(founders),
            Ok(_) => pause_text(*pause_ms),
        };
        self.set_obstacle(obstacle);

        if is_pause_over { founders.ok() } else { None }
    }

    /// Records why there is no cluster yet, and logs the reason if it is new.
    fn set_obstacle(&mut self, obstacle: String) {
        if self.obstacle.as_ref() != Some(&obstacle) {
            log::info!("first start: {obstacle}");
            self.obstacle = Some(obstacle);
        }
    }

    fn founders_of_file(&mut self, now: Millis) -> Option<Vec<Member>> {
        let BootstrapConfig { own, others, read_only, pause_ms, has_lost_data, .. } = &self.config;
        if self.digest == 0 || *has_lost_data || !self.other_versions.is_empty() {
            return None;
        }
        if self.needs_all && others.is_empty() && read_only.is_empty() {
            self.ready_since = None;
            self.set_obstacle(alone_text("keva.toml", &own.name));
            return None;
        }

        let unmet = others.iter().filter(|member| self.met_founder(member).is_none());
        let mut missing: Vec<String> = unmet.map(|member| member.name.clone()).collect();
        let has_enough = if self.needs_all {
            missing.extend(self.missing_read_only());
            missing.is_empty()
        } else {
            let voter_count = 1 + others.len();
            voter_count - missing.len() >= majority(voter_count)
        };

        // The pause starts when there are enough nodes. The last of them may come minutes after the first one, and just
        // before a node that has data.
        let since = if has_enough { self.ready_since.unwrap_or(now) } else { now };
        let pause_left_ms = since.after(*pause_ms) - now;
        let is_pause_over = pause_left_ms == 0;
        let may_leave_out_missing = has_enough && is_pause_over;
        if !missing.is_empty() && !may_leave_out_missing {
            self.log_missing(missing, has_enough, pause_left_ms);
            self.ready_since = if has_enough { Some(since) } else { None };
            return None;
        }
        if others.is_empty() && !is_pause_over {
            self.ready_since = Some(since);
            return None;
        }

        let others = others.iter().map(|member| self.met_founder(member).unwrap_or(member));
        Some(others.chain([own]).map(|member| Member { votes: true, ..member.clone() }).collect())
    }

    /// The read-only nodes of keva.toml that have not connected, or held data before.
    fn missing_read_only(&self) -> Vec<String> {
        let is_new =
            |name: &str| self.met.iter().any(|other| other.member.name == name && !other.has_lost_data);
        self.config.read_only.iter().filter(|name| !is_new(name)).cloned().collect()
    }

    /// A node of keva.toml as it describes itself, if it has connected and may found a cluster with this
    /// node.
    fn met_founder(&self, listed: &Member) -> Option<&Member> {
        let other = self.named(&listed.name)?;
        if self.may_found_with(other) { Some(&other.member) } else { None }
    }

    /// Logs the nodes that this node waits for, if they have changed.
    fn log_missing(&mut self, missing: Vec<String>, has_enough: bool, pause_left_ms: u64) {
        if missing == self.logged_missing {
            return;
        }

        let next = if has_enough {
            format!("continuing in {} s, missing nodes can join later", pause_left_ms.div_ceil(1_000))
        } else if self.needs_all {
            "a new cluster needs all nodes, because a missing one may have data: start them, or see keva help \
             'How a cluster is created'"
                .into()
        } else {
            "more than half of the nodes are needed".into()
        };
        log::info!("first start: not seen yet: {}; {next}", missing.join(", "));
        self.logged_missing = missing;
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Records that a node has answered with an incompatible protocol version. Silence does not prove that
    /// such a node is gone, so it blocks the founding until its handshake succeeds or this node restarts.
    pub fn handle_other_version(&mut self, name: &str) {
        let Bootstrap { config, other_versions, .. } = &mut self.bootstrap;
        let is_listed = config.others.iter().any(|other| other.name == name);
        if !is_listed {
            return;
        }

        let is_news = other_versions.insert(name.to_owned());
        if is_news {
            log::warn!(
                "first start: {name} runs an incompatible version of Keva and may have the keys of your \
                 cluster, so this node founds no new one. To keep the keys, stop this node and follow the \
                 steps for the first version in keva help upgrade. To start without them, stop Keva on {name}, \
                 then restart this node"
            );
        }
    }

    /// Records that addresses of the `--join` list lead to this node.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn handle_own_claim(&mut self, now: Millis, claim: ListClaim) -> Result<(), StorageError> {
        self.bootstrap.claim = Some(claim);
        self.advance_bootstrap(now)
    }

    /// Whether this node is about to found a cluster with the hosts of its `--join` list.
    #[must_use]
    pub fn is_about_to_found(&self) -> bool {
        self.bootstrap.obstacle.is_some() && self.bootstrap.ready_since.is_some()
    }

    /// Checks the timers of the bootstrap.
    pub(crate) fn on_bootstrap_deadline(&mut self, now: Millis) -> Result<(), StorageError> {
        self.bootstrap.checked_at = now;
        self.advance_bootstrap(now)
    }

    /// Founds a cluster or asks to join one, while this node belongs to none.
    pub(super) fn advance_bootstrap(&mut self, now: Millis) -> Result<(), StorageError> {
        if self.has_joined() {
            self.bootstrap.met.clear();
            self.bootstrap.obstacle = None;
            return Ok(());
        }

        let hosts = self.bootstrap.cluster_hosts();
        if hosts.is_empty() {
            // The host of the cluster that could not be joined has been emptied.
            self.bootstrap.error = None;
            if let Some(founders) = self.bootstrap.founders(now) {
                self.raft.set_founders(now, Some(founders))?;
            }
            return Ok(());
        }

        self.raft.set_founders(now, None)?;
        self.bootstrap.logged_missing.clear();
        if self.bootstrap.obstacle.is_some() {
            self.bootstrap.obstacle = None;
            // If this cluster disappears again, the pause starts from scratch.
            self.bootstrap.ready_since = None;
        }

        if self.bootstrap.ask_at <= now {
            self.bootstrap.ask_at = now.after(JOIN_PAUSE_MS);
            self.ask_to_join(&hosts);
        }
        Ok(())
    }

    /// When [`Replica::advance_bootstrap`] is next due without any input.
    pub(crate) fn bootstrap_deadline(&self) -> Millis {
        let Bootstrap { config, ready_since, met, ask_at, .. } = &self.bootstrap;
        if self.has_joined() {
            return Millis::NEVER;
        }
        if met.iter().any(|other| other.membership.is_some()) {
            return *ask_at;
        }

        let Some(since) = ready_since else { return Millis::NEVER };
        let pause_end = since.after(config.pause_ms);
        // After the pause only a new handshake can change anything, and that is input.
        if pause_end > self.bootstrap.checked_at { pause_end } else { Millis::NEVER }
    }
}

/// Why a node cannot join, and what the operator can do.
#[must_use]
pub fn describe(error: JoinError) -> &'static str {
    match error {
        JoinError::NoLeader => {
            "it has no leader; start its other nodes, or check why they cannot reach each other; if more \
             than half of them are permanently lost, see keva recover; if a host still has data of a cluster \
             that you no longer want, save it with keva backup --working-directory, and empty its working directory"
        }
        JoinError::NameInUse => {
            "another node of this name is alive, or was half a minute ago; give this node a name of its own, \
             or stop the other one: if the cluster has further voters, this node then replaces it"
        }
        JoinError::TwoClusters => {
            "the configured nodes belong to two different clusters; list the nodes of one cluster only"
        }
        JoinError::Unanswered => {
            "it was found but does not answer; check that its nodes run, have disk space, and can reach the \
             keva_port of this node (firewall, published port of a container)"
        }
        JoinError::TooOld => "it uses newer formats; start a newer Keva",
        JoinError::Full => "it has the maximum of nine nodes; remove one (keva remove)",
        JoinError::Removed => {
            "an operator has removed this node; to let it join again, save its keys with keva backup \
             --working-directory, and empty its working directory"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::raft::types::ProcessId;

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
            leads: true,
            process_id: ProcessId::default(),
            level_max: 1,
            level_automatic: 1,
            is_separate: false,
        }
    }

    fn bootstrap(has_lost_data: bool) -> Bootstrap {
        let config = BootstrapConfig {
            own: member(1, "a"),
            others: vec![member(91, "b"), member(92, "c")],
            read_only: Vec::new(),
            join_list: Vec::new(),
            cluster_name: None,
            cluster: ClusterId(7),
            pause_ms: PAUSE.0,
            has_lost_data,
        };
        Bootstrap::new(config, 11, false, Millis(0))
    }

    fn new_node(id: u64, name: &str) -> PeerInfo {
        let seen_at = String::from("192.0.2.1");
        PeerInfo {
            member: member(id, name),
            seen_at,
            membership: None,
            digest: 11,
            claim: None,
            has_lost_data: false,
        }
    }

    #[test]
    fn a_majority_on_several_hosts_waits_for_the_last_voter() {
        let mut bootstrap = Bootstrap { needs_all: true, ..bootstrap(false) };
        bootstrap.meet(new_node(2, "b"));
        for now in [Millis(0), PAUSE, Millis(86_400_000)] {
            assert_eq!(bootstrap.founders(now), None);
        }
        assert_eq!(bootstrap.missing(), ["c"]);

        bootstrap.meet(new_node(3, "c"));
        assert!(bootstrap.founders(Millis(86_400_000)).is_some());
    }

    #[test]
    fn a_lone_node_that_other_hosts_can_reach_waits_for_keva_init() {
        let mut bootstrap = Bootstrap { needs_all: true, ..bootstrap(false) };
        bootstrap.config.others.clear();
        for now in [Millis(0), PAUSE, Millis(86_400_000)] {
            assert_eq!(bootstrap.founders(now), None);
        }
        let obstacle = bootstrap.obstacle().expect("it says why");
        assert!(obstacle.contains("keva init --node-identity a "), "{obstacle}");
    }

    #[test]
    fn the_only_voter_waits_for_a_read_only_node_on_another_host() {
        let mut bootstrap = Bootstrap { needs_all: true, ..bootstrap(false) };
        bootstrap.config.others.clear();
        bootstrap.config.read_only.push("d".into());
        let late = Millis(86_400_000);
        for now in [Millis(0), late] {
            assert_eq!(bootstrap.founders(now), None);
        }
        assert_eq!(bootstrap.missing(), ["d"]);

        bootstrap.meet(PeerInfo { digest: 0, ..new_node(4, "d") });
        assert_eq!(bootstrap.founders(late), None);
        assert!(bootstrap.founders(late.after(PAUSE.0)).is_some());
    }

    /// Which nodes of one host found a cluster, and when.
    #[test]
    fn founders() {
        let b = new_node(2, "b");
        let c = new_node(3, "c");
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
                bootstrap.met.extend(met.iter().copied().cloned());
                let voters: Vec<u64> = match bootstrap.founders(now) {
                    Some(founders) => founders.voters().map(|id| id.0).collect(),
                    None => Vec::new(),
                };
                assert_eq!(voters, expected, "{met:?} at {now:?}");

                let mut old = Bootstrap { met: bootstrap.met, ..self::bootstrap(true) };
                assert_eq!(old.founders(now), None, "the operator may still want its data");
            }
        }

        let mut alone = bootstrap(false);
        alone.config.others.clear();
        let founds = [Millis(PAUSE.0 - 1), PAUSE].map(|now| alone.founders(now).is_some());
        assert_eq!(founds, [false, true], "members of a lost cluster may still connect");
    }
}
