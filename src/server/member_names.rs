//! Finds the host names of the members, and publishes the members for clients.
//!
//! A node that has joined is in the log with the address from which it called. The name that the operator gave
//! after `--join` outlasts that address, so clients get both. A member that has joined later is not in this node's
//! list, but by default it is named after its host.

use std::net::IpAddr;

use crate::api::auth::own_cluster::OwnCluster;
use crate::api::{HostNames, NodeState as _};
use crate::config::parse_host_and_port;
use crate::limits::USER_PORT_DEFAULT;
use crate::net::resolver::PeerAddress;
use crate::raft::members::Member;
use crate::raft::types::{Index, NodeId};
use crate::replica::io::NodeStorage;
use crate::secrets::with_name;
use crate::server::node::Node;
use crate::util::time::Millis;

/// Milliseconds between two looks for members that have moved, and for the results of lookups.
const PUBLISH_PAUSE_MS: u64 = 1_000;

#[derive(Debug)]
pub(super) struct MemberNames {
    names: Vec<HostName>,
    /// The configuration that was published last, and when it is published again.
    published: Index,
    publish_at: Millis,
}

/// A name that a member's host may have.
#[derive(Debug)]
struct HostName {
    host: PeerAddress,
    /// It is not from `--join`, but a member's own name, which counts only if it leads to that member.
    is_guess: bool,
    keva_port: u16,
    /// The member keeps the name when it moves.
    member: Option<NodeId>,
}

impl HostName {
    /// `None` for an address.
    fn new(name: &str, keva_port: u16, is_guess: bool) -> Option<HostName> {
        let host = PeerAddress::new(name, keva_port);
        if !host.is_name() || name.parse::<IpAddr>().is_ok() {
            return None;
        }
        Some(HostName { host, is_guess, keva_port, member: None })
    }

    /// By default, a node is named after its host.
    fn is_name_of(&self, member: &Member) -> bool {
        HostNames::forms_of(self.host.host()).iter().any(|form| form.eq_ignore_ascii_case(&member.name))
    }

    fn leads_to(&self, member: &Member, own: NodeId) -> bool {
        // Many hosts resolve their own name to a loopback address.
        let is_this_host = self.host.current().is_some_and(|address| address.ip().is_loopback());
        (is_this_host && member.id == own) || member.address.parse().is_ok_and(|ip| self.host.is_at(ip))
    }
}

impl MemberNames {
    /// `contacts`: the hosts and ports after `--join`.
    pub(super) fn new(contacts: &[(String, u16)]) -> MemberNames {
        let mut names = Vec::new();
        for (name, keva_port) in contacts {
            names.extend(HostName::new(name, *keva_port, false));
        }
        MemberNames { names, published: Index(0), publish_at: Millis(0) }
    }

    pub(super) fn of(&self, id: NodeId) -> Option<&str> {
        self.names.iter().find(|name| name.member == Some(id)).map(|name| name.host.host())
    }

    /// Gives each unused name to its member. Names are looked up only while a member lacks one.
    fn assign(&mut self, now: Millis, members: &[Member], own: NodeId) {
        for name in &mut self.names {
            name.member.take_if(|id| members.iter().all(|member| member.id != *id));
        }
        self.assign_where(members, |name, member| !name.is_guess && name.is_name_of(member));
        self.update_guesses(members);
        self.assign_where(members, |name, member| {
            // The links to the peers report what is wrong with a name.
            name.host.mute_first_lookup();
            name.host.refresh();
            name.host.poll_lookup(now);
            name.leads_to(member, own)
        });
    }

    /// Only where the operator uses host names, so that other nodes never ask a name server.
    fn update_guesses(&mut self, members: &[Member]) {
        self.names.retain(|name| !name.is_guess || members.iter().any(|member| name.is_name_of(member)));
        if self.names.is_empty() {
            return;
        }
        for member in members {
            if !self.names.iter().any(|name| name.is_name_of(member)) {
                self.names.extend(HostName::new(&member.name, member.keva_port, true));
            }
        }
    }

    fn assign_where(&mut self, members: &[Member], fits: impl Fn(&mut HostName, &Member) -> bool) {
        for member in members {
            let has_name = self.of(member.id).is_some() || member.address.parse::<IpAddr>().is_err();
            if has_name {
                continue;
            }
            for name in &mut self.names {
                if name.member.is_none() && name.keva_port == member.keva_port && fits(name, member) {
                    name.member = Some(member.id);
                    break;
                }
            }
        }
    }
}

impl<S: NodeStorage> Node<S> {
    /// Call it in every turn.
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
        names.assign(self.now, self.tracker.members(), raft.id());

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
