//! Tells every node the role, the disk state and the links of all others, so that each can show the whole
//! cluster. Nothing but the status depends on it.
//!
//! A node sends reports only when they change, and on a new link. With its own it passes on those that it has
//! from their authors, so two nodes without a link still learn of each other. A report ends with the link on
//! which it came.

use crate::common::limits::REPORTED_PEERS_MAX;
use crate::common::util::time::Millis;
use crate::node::net::slab::Key;
use crate::node::peer::peer::{Peer, PeerKind};
use crate::node::peer::peers::Peers;
use crate::node::raft::message::{Envelope, Message, Report};
use crate::node::raft::types::{NodeId, RoleName, Term};

impl Peers {
    /// Sends the status reports of this node and its peers to each member that lacks their latest version. Call it in
    /// every turn.
    pub fn send_reports(&mut self, now: Millis, role: RoleName, is_full: bool) {
        if self.reported == Some((role, is_full)) {
            return;
        }
        self.reported = Some((role, is_full));

        let mut reports = vec![self.own_report(role, is_full)];
        reports.extend(self.members().filter_map(|peer| self.report_from(peer, peer.id)).cloned());

        let receivers: Vec<(NodeId, Key)> =
            self.members().filter_map(|peer| Some((peer.id, peer.outgoing_link()?))).collect();
        for (to, key) in receivers {
            let link = self.link_mut(key);
            if link.reports != reports {
                link.reports.clone_from(&reports);
                let message = Message::Reports { reports: reports.clone() };
                self.send(now, Envelope { from: self.identity.own.id, to, term: Term(0), message });
            }
        }
    }

    /// This node's status report: its role, whether its disk is full, and the members that it reaches.
    #[must_use]
    pub fn own_report(&self, role: RoleName, is_full: bool) -> Report {
        let reaches = self.members().filter(|peer| self.is_up(peer)).map(|peer| peer.id).collect();
        Report { id: self.identity.own.id, role, is_full, reaches }
    }

    /// The status report of the node `id`, as received directly from that node, or else as relayed by another member.
    #[must_use]
    pub fn report_of(&self, id: NodeId) -> Option<&Report> {
        let author = self.members().filter(|peer| peer.id == id);
        author.chain(self.members()).find_map(|peer| self.report_from(peer, id))
    }

    /// What `sender` has last said about the node `id`.
    fn report_from(&self, sender: &Peer, id: NodeId) -> Option<&Report> {
        self.links.get(sender.incoming?)?.reports.iter().find(|report| report.id == id)
    }

    fn members(&self) -> impl Iterator<Item = &Peer> {
        self.peers.iter().filter(|peer| peer.kind == PeerKind::Member).take(REPORTED_PEERS_MAX)
    }
}
