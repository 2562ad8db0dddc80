//! Finds the host names of the members, and publishes the cluster and its members for clients.
//!
//! A node that has joined is in the log with the address from which it called. The name that the operator gave
//! after `--join` outlasts that address, so clients get both. A member that has joined later is not in this node's
//! list, but by default it is named after its host.

use std::net::IpAddr;

use crate::common::config::parse_host_and_port;
use crate::common::limits::USER_PORT_DEFAULT;
use crate::common::secrets::with_name;
use crate::common::util::time::Millis;
use crate::node::api::auth::own_cluster::OwnCluster;
use crate::node::api::request::hosts::HostNames;
use crate::node::api::responder::NodeState as _;
use crate::node::net::resolver::PeerAddress;
use crate::node::raft::members::Member;
use crate::node::raft::types::{Index, NodeId};
use crate::node::replica::io::NodeStorage;
use crate::node::server::node::Node;

/// Milliseconds between two refreshes of the member list for clients. A refresh picks up new addresses and finished DNS
/// lookups.
const PUBLISH_PAUSE_MS: u64 = 1_000;

/// The host names under which clients may reach the members.
#[derive(Debug)]
pub(super) struct MemberNames {
    /// The names after `--join`.
    given: Vec<HostName>,
    /// The members' node names, tried as host names. Such a name is used only if it resolves to its member.
    guessed: Vec<HostName>,
    /// The log index of the last configuration whose members were published to clients.
    published: Index,
    publish_at: Millis,
}

#[derive(Debug)]
struct HostName {
    host: PeerAddress,
    keva_port: u16,
    /// The member that this name belongs to. It keeps the name when its address changes.
    member: Option<NodeId>,
}

impl HostName {
    /// Creates the entry for a host name. `None` if `name` is an IP address.
    fn new(name: &str, keva_port: u16) -> Option<HostName> {
        let host = PeerAddress::new(name, keva_port);
        if !host.is_name() || name.parse::<IpAddr>().is_ok() {
            return None;
        }
        Some(HostName { host, keva_port, member: None })
    }

    /// Whether the member is named after this host, as it is by default. That needs no lookup.
    fn is_name_of(&self, member: &Member) -> bool {
        HostNames::forms_of(self.host.host()).iter().any(|form| form.eq_ignore_ascii_case(&member.name))
    }

    /// Whether this host name resolves to `member`, according to the latest DNS lookup. Starts a new lookup if one is
    /// due.
    fn leads_to(&mut self, now: Millis, member: &Member, own: NodeId) -> bool {
        // The links to the peers report what is wrong with a name.
        self.host.mute_first_lookup();
        self.host.refresh();
        self.host.poll_lookup(now);

        // Many hosts resolve their own name to a loopback address.
        let is_this_host = self.host.current().is_some_and(|address| address.ip().is_loopback());
        (is_this_host && member.id == own) || member.address.parse().is_ok_and(|ip| self.host.is_at(ip))
    }
}

fn name_of(names: &[HostName], id: NodeId) -> Option<&str> {
    names.iter().find(|name| name.member == Some(id)).map(|name| name.host.host())
}

fn lacks_name(names: &[HostName], member: &Member) -> bool {
    name_of(names, member.id).is_none() && member.address.parse::<IpAddr>().is_ok()
}

fn assign_where(names: &mut [HostName], member: &Member, fits: impl Fn(&mut HostName) -> bool) {
    if !lacks_name(names, member) {
        return;
    }
    for name in names {
        if name.member.is_none() && name.keva_port == member.keva_port && fits(name) {
            name.member = Some(member.id);
            break;
        }
    }
}

impl MemberNames {
    /// Creates the table from `contacts`, the hosts and ports after `--join`.
    pub(super) fn new(contacts: &[(String, u16)]) -> MemberNames {
        let given = contacts.iter().filter_map(|(name, keva_port)| HostName::new(name, *keva_port)).collect();
        MemberNames { given, guessed: Vec::new(), published: Index(0), publish_at: Millis(0) }
    }

    pub(super) fn of(&self, id: NodeId) -> Option<&str> {
        name_of(&self.given, id).or_else(|| name_of(&self.guessed, id))
    }

    /// Assigns each unassigned host name to the member that it refers to. DNS lookups run only while some member has no
    /// host name.
    fn assign(&mut self, now: Millis, members: &[Member], own: NodeId) {
        for name in self.given.iter_mut().chain(&mut self.guessed) {
            name.member.take_if(|id| members.iter().all(|member| member.id != *id));
        }
        for member in members {
            assign_where(&mut self.given, member, |name| name.is_name_of(member));
        }
        for member in members {
            assign_where(&mut self.given, member, |name| name.leads_to(now, member, own));
        }
        // Where the operator uses no host names, no name server is asked.
        if !self.given.is_empty() {
            self.guess(now, members, own);
        }
    }

    fn guess(&mut self, now: Millis, members: &[Member], own: NodeId) {
        self.guessed.retain(|name| members.iter().any(|member| name.host.is(&member.name, member.keva_port)));
        for member in members.iter().filter(|member| lacks_name(&self.given, member)) {
            let is_own_name = |name: &HostName| name.host.is(&member.name, member.keva_port);
            if !self.guessed.iter().any(is_own_name) {
                self.guessed.extend(HostName::new(&member.name, member.keva_port));
            }
            assign_where(&mut self.guessed, member, |name| {
                is_own_name(name) && name.leads_to(now, member, own)
            });
        }
    }
}

impl<S: NodeStorage> Node<S> {
    /// Keeps the list of members that clients get up to date. Call it in every turn.
    pub(super) fn publish_members(&mut self) {
        self.context.access.cluster.set(OwnCluster(self.replica.membership()));

        let raft = self.replica.raft();
        let index = raft.configuration_index();
        let names = &mut self.member_names;
        let is_due = index != names.published || names.publish_at <= self.now;
        let is_committed = Index(0) < index && index <= raft.commit_index();
        if !is_due || !is_committed || !self.context.access.asks_for_tokens() {
            return;
        }
        names.published = index;
        names.publish_at = self.now.after(PUBLISH_PAUSE_MS);
        // Right after the founding, the tracker of a follower may not have the members of this configuration yet.
        names.assign(self.now, raft.configuration().members(), raft.id());

        let mut nodes = Vec::new();
        for member in self.view().members {
            // The address is from another node, and goes into a header.
            let address = member.client_address();
            if parse_host_and_port(&address, USER_PORT_DEFAULT).is_some() {
                nodes.push(with_name(&address, member.host_name));
            }
        }
        let cluster = raft.configuration().cluster;
        let has_changed = self.context.access.members.borrow_mut().set(cluster, raft.commit_index(), nodes);
        if has_changed {
            self.clients.announce_members(self.now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::config::NodeConfig;
    use crate::node::raft::types::ProcessId;

    fn member(id: u64, name: &str, address: &str) -> Member {
        let member = NodeConfig::anywhere(name).member(NodeId(id), ProcessId::default());
        Member { address: address.into(), ..member }
    }

    /// The C library resolves the name `127.2` to 127.0.0.2 without a name server.
    #[test]
    fn a_member_that_has_joined_later_gets_its_own_name_if_that_leads_to_it() {
        let members = [
            member(1, "host1", "127.0.0.1"),
            member(2, "127.2", "127.0.0.2"),
            member(3, "127.9", "127.0.0.3"),
        ];
        let mut names = MemberNames::new(&[("host1".into(), members[0].keva_port)]);
        names.assign(Millis(0), &members, NodeId(1));
        for name in &mut names.guessed {
            while name.host.poll_lookup(Millis(0)) {
                std::thread::yield_now();
            }
        }

        names.assign(Millis(0), &members, NodeId(1));
        assert_eq!([1, 2, 3].map(|id| names.of(NodeId(id))), [Some("host1"), Some("127.2"), None]);
    }
}
