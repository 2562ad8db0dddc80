//! What the routes see of a node.

use std::rc::Rc;

use crate::common::limits::ADDRESS_UNKNOWN;
use crate::common::token_usage::LimitStatus;
use crate::common::util::time::LogicalTime;
use crate::node::api::auth::access::Access;
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::auth::limits::limit_status;
use crate::node::api::responder::NodeState;
use crate::node::api::status::view::{Member, NodeView};
use crate::node::raft::members;
use crate::node::replica::io::{NodeStorage, Store, Ticket, Tokens};
use crate::node::server::node::Node;

impl<S: NodeStorage> Node<S> {
    /// The status, with the counts and the limits of the tokens, as far as the client of this request may see them now.
    pub(super) fn view_for(&self, ticket: Ticket) -> NodeView<'_> {
        let mut view = self.view();
        let client_rights = self.client_rights(ticket);
        let may_see_all = client_rights.may_see_usage();
        if may_see_all {
            view.usage = Some(&self.context.access.usage);
        }
        for (name, _) in self.tokens().all_limits() {
            if may_see_all || client_rights.stored_name() == Some(name) {
                view.token_limits.push((name, self.token_limits(name)));
            }
        }
        view
    }
}

impl<S: NodeStorage> NodeState for Node<S> {
    fn time(&self) -> LogicalTime {
        self.replica.logical_now(self.now)
    }

    fn leader(&self) -> Option<&str> {
        self.tracker.leader()
    }

    fn members(&self) -> &[members::Member] {
        self.tracker.members()
    }

    fn has_cluster(&self) -> bool {
        self.replica.membership().is_some()
    }

    fn level(&self) -> u16 {
        self.replica.level()
    }

    fn tokens(&self) -> &Tokens {
        self.replica.store().tokens()
    }

    fn token_limits(&self, name: &str) -> LimitStatus {
        limit_status(self.replica.store(), name, self.time(), self.context.wall_clock_s())
    }

    fn access(&self) -> &Access {
        &self.context.access
    }

    fn history_room(&self, ticket: Ticket) -> u64 {
        self.replica.store().versions_room(self.client_rights(ticket).token_name())
    }

    fn client_rights(&self, ticket: Ticket) -> Rc<ClientRights> {
        let pending = self.clients.waiting.get(&ticket);
        match pending.and_then(|pending| pending.client_rights.as_ref()) {
            Some(client_rights) => self.context.access.renewed(client_rights),
            None => Rc::default(),
        }
    }

    fn settled_store(&self) -> Option<&Store> {
        let store = self.replica.store();
        if store.is_settled() { Some(store) } else { None }
    }

    fn view(&self) -> NodeView<'_> {
        let raft = self.replica.raft();
        let status = self.replica.status();
        // Until the first leader is elected, the founders are in no log.
        let is_founder = raft.is_member() && raft.configuration_index().0 == 0;
        let nodes = if is_founder { raft.configuration().members() } else { self.tracker.members() };
        let troubles = self.replica.shown_troubles(self.now);
        let own_report = self.peers.own_report(status.role, raft.is_disk_full());
        let report_of = |id| if id == status.id { Some(&own_report) } else { self.peers.report_of(id) };
        let leader_report = status.leader.and_then(report_of);

        let mut members = Vec::new();
        for node in nodes {
            let mut links = self.peers.status().chain([self.peers.own_status()]);
            let link = links.find(|link| link.id == node.id);
            let mut member = Member::new(self.now, &status, nodes, node, link).with(&troubles);
            member.host_name = self.member_names.of(node.id);
            member.down_ms = self.peers.link_lost_at(node.id).map(|at| self.now - at);
            member.runs_without_data = self.peers.has_empty_node(&node.name);
            member.has_lost_files = raft.has_lost_files(node.id);
            let faults = self.peers.file_faults_of(node.id);
            member.is_directory_replaced = faults.is_directory_replaced;
            member.has_unusable_certificate = faults.has_unusable_certificate;
            member.lost_index = faults.lost_index;
            member.runs_twice_at = self.peers.duplicates.addresses(self.now, node.id);
            if node.id == status.id {
                member.lacks_commit_in_term = raft.storage().term(status.commit_index) != Some(status.term);
                member.patience = raft.patience();
                member.cluster_name = raft.configuration().cluster_name.as_deref();
            }
            // A node without peers has not been told its address.
            let lacks_own_address = node.id == status.id && member.address == ADDRESS_UNKNOWN;
            if lacks_own_address && let Some(contact) = self.peers.own_contact() {
                member.address = contact;
            }
            members.push(member.with_report(report_of(node.id), leader_report, nodes));
        }

        NodeView {
            members,
            named: self.peers.named().chain(self.peers.foreign_callers()).collect(),
            relatives: self.peers.related_nodes().collect(),
            in_flight: self.replica.in_flight(),
            synced_index: raft.synced_index(),
            is_disk_stalled: raft.is_disk_stalled(self.now),
            log_bytes: raft.storage().log_bytes(),
            client_connections: self.clients.count(),
            watchers: self.hub.count(),
            listings: self.scans.listings(),
            aborted_listings: self.scans.aborted_listings(),
            responses: &self.context.responses,
            usage: None,
            token_limits: Vec::new(),
            client_traffic: &self.context.traffic,
            certificate: self.context.certificate.get(),
            second: self.context.wall_clock_s(),
            peer_traffic: &self.peers.traffic,
            storage: raft.storage().usage(),
            turns: &self.turns,
            status,
        }
    }
}
