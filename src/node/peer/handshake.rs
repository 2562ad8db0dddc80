//! The steps from a new connection to a link that is up. [`greeting`](super::greeting) has the format and the
//! checks.

use std::net::{IpAddr, SocketAddr};

use crate::common::secrets::SecretId;
use crate::common::util::time::Millis;
use crate::node::net::slab::Key;
use crate::node::peer::greeting::{Greeting, GreetingError, Hello};
use crate::node::peer::link::{Direction, Link, LinkError, LinkStage};
use crate::node::peer::peer::{Outgoing, Peer, PeerKind, is_contact_name};
use crate::node::peer::peers::{PeerEvent, Peers};
use crate::node::peer::seal::SealError;
use crate::node::raft::members::Member;
use crate::node::raft::types::{NodeId, ProcessId};

impl Peers {
    /// Handles a greeting on a link that is not up yet. An error closes the link.
    ///
    /// A node with a secret neither sends nor accepts a hello or welcome before the link is sealed.
    pub(super) fn handle_greeting(
        &mut self,
        now: Millis,
        key: Key,
        mut greeting: Greeting,
    ) -> Result<(), LinkError> {
        let link = self.links.get_mut(key).expect("the link is open");
        let direction = link.direction;
        let is_sealed = link.is_sealed();
        if let Greeting::Hello(hello) | Greeting::Welcome(hello) = &mut greeting {
            let source = link.remote.ip().to_canonical().to_string();
            hello.member.see_at(&source);
        }

        match (direction, greeting) {
            (_, Greeting::Refusal(reason)) => {
                if !is_sealed && let Direction::Outgoing(peer) = direction {
                    // The peer may accept another secret: the cluster may be in the middle of replacing it.
                    self.peer_mut(peer).attempts.refused_secrets += 1;
                }
                Err(LinkError::Refused(reason))
            }
            (Direction::Incoming, Greeting::Opening(opening)) if !is_sealed => {
                let accepted = link.accept_seal(&self.identity.secrets, &opening);
                accepted.map_err(|error| match error {
                    SealError::Unknown(id) => self.secret_mismatch(Some(id)),
                    SealError::Broken => LinkError::Seal,
                })?;
                self.flush_link(now, key);
                Ok(())
            }
            (Direction::Outgoing(_) | Direction::Probe, Greeting::Answer(answer)) if !is_sealed => {
                self.handle_answer(now, key, &answer)
            }
            _ if !is_sealed && !self.identity.secrets.is_empty() => Err(self.secret_mismatch(None)),
            (Direction::Incoming, Greeting::Hello(hello))
            | (Direction::Outgoing(_) | Direction::Probe, Greeting::Welcome(hello)) => {
                self.handle_introduction(now, key, hello)
            }
            _ => Err(LinkError::Greeting(GreetingError::Malformed)),
        }
    }

    /// Completes the encryption handshake after the dialled node has accepted the secret, and sends the hello.
    fn handle_answer(&mut self, now: Millis, key: Key, answer: &[u8]) -> Result<(), LinkError> {
        let link = self.link_mut(key);
        link.finish_seal(answer).map_err(|_| LinkError::Seal)?;
        let mut receiver = None;
        if let Direction::Outgoing(peer) = link.direction {
            let attempts = &mut self.peer_mut(peer).attempts;
            attempts.accepted_secret = std::mem::take(&mut attempts.refused_secrets);
            receiver = Some(peer);
        }
        self.send_greeting(key, receiver, Greeting::Hello);
        self.flush_link(now, key);
        Ok(())
    }

    /// Handles the hello or welcome of a link that has passed the check of the secret.
    pub(super) fn handle_introduction(
        &mut self,
        now: Millis,
        key: Key,
        hello: Hello,
    ) -> Result<(), LinkError> {
        self.check_for_clone(key, &hello)?;
        let direction = self.link_mut(key).direction;
        match direction {
            Direction::Probe => self.handle_probe_welcome(now, key, &hello),
            _ if let Some(predecessor) = self.predecessor(&hello) => self.hold(now, key, hello, predecessor),
            Direction::Incoming => self.handle_hello(now, key, &hello),
            Direction::Outgoing(peer) => self.handle_welcome(now, key, peer, hello),
        }
    }

    /// The error for two nodes that have no secret in common.
    fn secret_mismatch(&self, theirs: Option<SecretId>) -> LinkError {
        let named = |id: String| if id.is_empty() { "no secret".into() } else { format!("secret {id}") };
        let ours = self.identity.secrets.to_string();
        let theirs = match theirs {
            Some(id) => id.to_string(),
            None => String::new(),
        };
        LinkError::RefusedHere(format!(
            "{} has {}, the other side has {}; unless you are replacing the secret, copy secret_file from \
             one node to all others",
            self.identity.own.name,
            named(ours),
            named(theirs)
        ))
    }

    /// Starts the handshake on a new link to `peer`.
    pub(super) fn start_handshake(&mut self, key: Key, peer: NodeId) {
        self.peer_mut(peer).outgoing = Outgoing::Link(key);
        let refused = self.peer_mut(peer).attempts.refused_secrets;
        self.send_first_greeting(key, Some(peer), refused);
    }

    /// Queues the first message on a new link. If this node has secrets, that is the start of the encryption handshake,
    /// using the secret at index `position`. Otherwise it is the hello.
    pub(super) fn send_first_greeting(&mut self, key: Key, peer: Option<NodeId>, position: usize) {
        let secrets = &self.identity.secrets;
        match secrets.iter().nth(position).or(secrets.iter().next()) {
            Some(secret) => self.links.get_mut(key).expect("the link is open").begin_seal(secret),
            None => self.send_greeting(key, peer, Greeting::Hello),
        }
    }

    /// Queues this node's hello or welcome on a link, addressed to `peer`.
    fn send_greeting(&mut self, key: Key, peer: Option<NodeId>, greeting: fn(Hello) -> Greeting) {
        // A node without a cluster accepts any node at the address, even one that has a new working
        // directory.
        let has_cluster = self.identity.membership.is_some();
        let to = match peer {
            Some(id) if self.peer_mut(id).is_id_known && has_cluster => Some(id),
            _ => None,
        };
        let remote = self.link_mut(key).remote.ip();
        let probe = self.probes.iter().find(|probe| probe.link == Some(key));
        let hello = Hello {
            lost_files: self.file_faults.has_lost_files,
            replaced_directory: self.file_faults.is_directory_replaced,
            unusable_certificate: self.file_faults.has_unusable_certificate,
            lost_index: self.file_faults.lost_index,
            duplicate: probe.map(|probe| probe.duplicate),
            ..self.identity.hello(to, remote)
        };
        greeting(hello).encode(self.link_mut(key).output.tail());
    }

    fn is_own_process(&self, member: &Member) -> bool {
        member.id == self.identity.own.id && member.process_id == self.identity.own.process_id
    }

    /// Handles the hello of a node that has dialled this one.
    fn handle_hello(&mut self, now: Millis, key: Key, hello: &Hello) -> Result<(), LinkError> {
        let Member { id, process_id, .. } = hello.member;
        let mut source = self.link_mut(key).remote;
        source.set_port(hello.member.keva_port);

        if let Some(duplicate) = hello.duplicate
            && duplicate.known == self.identity.own.process_id
        {
            self.duplicates.record(now, self.identity.own.id, duplicate);
        }

        // This process has dialled itself through a contact. The dialling end handles that when it gets the
        // welcome.
        let is_self = self.is_own_process(&hello.member);
        // A member that searches for a missing node has reached this node, to which it already has a link.
        // That link is kept.
        let has_link =
            |peer: &Peer| peer.id == id && peer.process_id == Some(process_id) && peer.incoming.is_some();
        let is_search = hello.to.is_none() && hello.membership.is_some() && self.peers.iter().any(has_link);
        if is_self || is_search {
            self.send_greeting(key, None, Greeting::Welcome);
            self.flush_link(now, key);
            return if is_self { Ok(()) } else { Err(LinkError::Replaced) };
        }

        if let Err(reason) = self.identity.check(hello) {
            let is_related = self.record_if_related(now, hello);
            if is_related {
                // A refusal is only text. The welcome shows the other side which cluster this is.
                self.send_greeting(key, None, Greeting::Welcome);
            } else {
                self.record_if_foreign(now, hello, source);
            }
            self.record_refusal(&hello.member.name, &reason);
            self.call_back(now, hello);
            return Err(LinkError::RefusedHere(reason));
        }

        self.admit(now, &hello.member)?;
        self.peer_mut(id).addresses.add_reported(&hello.member.address, hello.member.keva_port);
        self.peer_mut(id).addresses.add_observed(source);
        self.refuse_if_stale(now, id, process_id)?;
        self.peer_mut(id).addresses.handle_hello(source);
        self.link_mut(key).listener = source;
        self.accept_link(now, key, hello);
        Ok(())
    }

    /// Answers an accepted hello, and registers its link as the incoming link from that peer.
    fn accept_link(&mut self, now: Millis, key: Key, hello: &Hello) {
        let Member { id, process_id, .. } = hello.member;
        if let Some(older) = self.peer_mut(id).incoming {
            // Switch to the new link first, so that closing the old one is not taken for a failure of the
            // peer. Unread input of the old link is dropped. It may hold an acknowledgement from a process
            // whose disk is gone, which must not be counted after a later process has reported its state.
            self.peer_mut(id).incoming = Some(key);
            self.fail(now, older, LinkError::Replaced);
        }

        self.send_greeting(key, Some(id), Greeting::Welcome);
        self.link_mut(key).handle_greeted(now, id, process_id);
        self.peer_mut(id).file_faults = hello.file_faults();
        let peer = self.peer_mut(id);
        peer.incoming = Some(key);
        peer.version = Some(hello.version.clone());
        peer.membership = hello.membership;
        peer.last_contact = Some(now);
        log::debug!("{} is connected to this node (start {})", peer.name, process_id.incarnation);

        self.update_own_address(hello.seen_at.to_canonical());
        self.redial_after_hello(now, id, process_id);
        self.events.push_back(PeerEvent::Greeted(Box::new(hello.peer_info())));
        self.flush_link(now, key);
    }

    /// Notes that a peer has reached this node at `reached_at`. Peers try the configured address first, so a difference
    /// means that this node has moved.
    fn update_own_address(&mut self, reached_at: IpAddr) {
        self.own_address = match self.identity.own.address.parse::<IpAddr>() {
            Ok(configured) if configured != reached_at => Some(reached_at.to_string()),
            _ => None,
        };
    }

    /// Refuses a hello from an unknown process of a peer, if its incarnation (count of starts) is not higher than that
    /// of the known process.
    ///
    /// Either the hello is a late one from a process that has ended, or the peer's disk was replaced by an
    /// older copy. Dialling the peer decides this, because only a running process answers. Until then its
    /// messages are refused, so that the replica never gets them before it learns what happened to the disk.
    fn refuse_if_stale(&mut self, now: Millis, id: NodeId, process_id: ProcessId) -> Result<(), LinkError> {
        let peer = self.peer_mut(id);
        let Some(known) = peer.process_id else { return Ok(()) };
        if known == process_id || is_later(process_id, known) {
            return Ok(());
        }

        if peer.outgoing_link().is_none() {
            peer.dial_at(now);
        }
        Err(LinkError::RefusedHere(
            "a later process of the same node is already known; this node will dial back to check".into(),
        ))
    }

    /// Dials a peer at once after its hello has shown that it runs, unless a link to that process is already connected.
    /// A link to an earlier process of the peer is closed. A link is kept even if the hello came from another address:
    /// with address translation, each connection may show a different one.
    fn redial_after_hello(&mut self, now: Millis, id: NodeId, process_id: ProcessId) {
        let peer = self.peer_mut(id);
        let has_restarted = peer.process_id.is_some_and(|known| is_later(process_id, known));
        peer.process_id = Some(process_id);
        if has_restarted {
            self.events.push_back(PeerEvent::Connected { peer: id, process_id });
        }

        if let Some(key) = self.peer_mut(id).outgoing_link() {
            // A link that is not up yet may have been dialled before this process started. A link that is
            // still connecting may have lost its first packet while the network was down.
            let is_to_this_process = match self.process_id_of(key) {
                Some(known) => !is_later(process_id, known),
                None => !has_restarted,
            };
            let is_connected = self.links.get(key).is_some_and(|link| link.stage != LinkStage::Connecting);
            if is_to_this_process && is_connected {
                return;
            }
            self.fail(now, key, LinkError::Replaced);
        }

        let peer = self.peer_mut(id);
        peer.attempts.failures = 0;
        peer.addresses.current().reset_timeout();
        peer.dial_at(now);
    }

    /// Handles the welcome from a node that this node dialled.
    fn handle_welcome(
        &mut self,
        now: Millis,
        key: Key,
        dialled: NodeId,
        hello: Hello,
    ) -> Result<(), LinkError> {
        let Member { id, process_id, .. } = hello.member;
        let remote = self.link_mut(key).remote;

        self.refuse_if_duplicate(now, dialled, &hello.member, remote)?;
        self.check_welcome(now, dialled, &hello)?;
        self.assign_id(now, dialled, id)?;
        self.drop_stale_link(now, id, process_id)?;

        self.link_mut(key).handle_greeted(now, id, process_id);
        self.peer_mut(id).file_faults = hello.file_faults();
        self.reported = None;
        self.record_connected(now, hello, remote);
        Ok(())
    }

    /// Fails if the node that has answered is this node itself. Also fails if `dialled` was only an address to try (a
    /// contact), and the node there turns out to be a known peer.
    fn refuse_if_duplicate(
        &mut self,
        now: Millis,
        dialled: NodeId,
        answering: &Member,
        remote: SocketAddr,
    ) -> Result<(), LinkError> {
        let is_self = self.is_own_process(answering);
        let is_known = is_self || self.peers.iter().any(|peer| peer.id == answering.id);
        let own_name = self.identity.own.name.clone();
        if is_self {
            self.claim_position(now, dialled);
        }

        let is_down = self.peers.iter().any(|peer| peer.id == answering.id && !self.is_up(peer));
        let peer = self.peer_mut(dialled);
        let is_found_by_name = peer.addresses.current().is_name();
        let leads_to_known_node = peer.is_contact() && is_known;
        let is_own_former_address = is_self && peer.name == own_name;
        if leads_to_known_node || is_own_former_address {
            peer.set_wanted(false);
            if let Some(known) = self.find_peer(answering.id) {
                // The known node takes over from the contact, and is redialled even while it is down.
                known.set_wanted(true);
                known.addresses.add_observed(remote);
                if is_down && is_found_by_name {
                    known.addresses.switch_to(remote);
                }
            }
            return Err(LinkError::Replaced);
        }
        if is_self {
            return Err(LinkError::RefusedHere("the address leads back to this node; correct it".into()));
        }
        Ok(())
    }

    /// Checks that the node that answered is compatible, and is the one that was dialled. A peer that was known only by
    /// its address gets that node's name.
    fn check_welcome(&mut self, now: Millis, dialled: NodeId, hello: &Hello) -> Result<(), LinkError> {
        let is_contact = self.peer_mut(dialled).is_contact();
        if let Err(reason) = self.identity.check(hello) {
            let is_related = self.record_if_related(now, hello);
            if is_related {
                if is_contact {
                    self.peer_mut(dialled).kind = PeerKind::SpentContact;
                    return Err(LinkError::Replaced);
                }
                self.handle_separation(dialled, hello.membership);
            }
            return Err(LinkError::RefusedHere(reason));
        }

        let has_cluster = self.identity.membership.is_some();
        // A `--join` list has no names: until there is a cluster, each of its hosts may change its name.
        let may_change_name = !has_cluster && self.identity.claim.is_some();
        if is_contact || may_change_name {
            self.peer_mut(dialled).set_name(&hello.member.name);
        }

        let peer = self.peer_mut(dialled);
        let has_other_id = peer.is_id_known && has_cluster && hello.member.id != dialled;
        if peer.name != hello.member.name || has_other_id {
            return Err(LinkError::RefusedHere(format!(
                "{} answers at this address instead",
                hello.member.name
            )));
        }
        Ok(())
    }

    /// Records and reports that the link to the sender of `hello` is up.
    fn record_connected(&mut self, now: Millis, hello: Hello, remote: SocketAddr) {
        let Member { id, process_id, .. } = hello.member;
        let peer = self.peer_mut(id);
        // A link that keeps breaking is reported once, by the warning in `outgoing_closed`.
        let level = if peer.attempts.brief_links > 0 { log::Level::Debug } else { log::Level::Info };
        let version = &hello.version;
        let start = process_id.incarnation;
        log::log!(level, "{} is up: {remote}, Keva {version}, start {start}", peer.name);

        peer.addresses.handle_success();
        peer.attempts.was_up = true;
        peer.membership = hello.membership;
        peer.last_contact = Some(now);
        peer.process_id = Some(process_id);

        // Any refusal that was recorded for a contact may have come from this node.
        self.refusals.retain(|name, _| *name != hello.member.name && !is_contact_name(name));
        self.logged_troubles.retain(|(name, _)| *name != hello.member.name && !is_contact_name(name));
        self.related_nodes.remove(&hello.member.name);
        self.foreign_calls.remove(&hello.member.name);

        self.events.push_back(PeerEvent::Connected { peer: id, process_id });
        self.events.push_back(PeerEvent::Greeted(Box::new(hello.peer_info())));
        self.peer_mut(id).version = Some(hello.version);
    }

    /// Compares a peer's incoming link with the process `process_id`, which has just answered on the outgoing link. An
    /// incoming link from an earlier process is closed, and its unread input is dropped. If the link is from any other
    /// process than those, this fails.
    fn drop_stale_link(&mut self, now: Millis, id: NodeId, process_id: ProcessId) -> Result<(), LinkError> {
        let Some(incoming) = self.peer_mut(id).incoming else { return Ok(()) };
        if let Some(known) = self.process_id_of(incoming) {
            if known == process_id {
                return Ok(());
            }
            if !is_later(process_id, known) {
                return Err(LinkError::Replaced);
            }
        }

        self.peer_mut(id).incoming = None;
        self.fail(now, incoming, LinkError::Replaced);
        Ok(())
    }

    /// Handles an incoming connection that ended before it was up. If it was refused, sends the reason, as far as the
    /// socket accepts it.
    pub(super) fn refuse_unknown_sender(&mut self, now: Millis, mut link: Link, error: &LinkError) {
        let remote = link.remote;
        if !error.is_permanent() {
            return log::debug!("a connection from {remote} ended before its greeting: {error}");
        }

        match error {
            LinkError::Refused(_) => {}
            // Most likely an HTTP client at the wrong port.
            LinkError::Greeting(GreetingError::NotKeva) => {
                let place = self.identity.own.place();
                let text = format!("this is keva_port, for other nodes; clients use user_port: {place}\n");
                let head = "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\
                            Content-Type: text/plain; charset=utf-8";
                let response = format!("{head}\r\nContent-Length: {}\r\n\r\n{text}", text.len());
                link.output.tail().extend_from_slice(response.as_bytes());
            }
            _ => Greeting::Refusal(error.to_string()).encode(link.output.tail()),
        }

        if let Err(error) = link.flush() {
            log::debug!("cannot send the refusal to {remote}: {error}");
        }
        if self.unknown_sender_warnings.permits(now) {
            log::warn!("refused a connection from {remote} to keva_port: {error}");
        }
    }

    /// The process at the other end of a link that is up.
    fn process_id_of(&self, key: Key) -> Option<ProcessId> {
        match self.links.get(key)?.stage {
            LinkStage::Up(_, process_id) => Some(process_id),
            LinkStage::Connecting | LinkStage::Greeting => None,
        }
    }
}

/// Whether a process started after the known one. Of two processes with the same incarnation, neither is
/// later: one of them runs on an older copy of the disk, and this module cannot tell which.
fn is_later(process_id: ProcessId, known: ProcessId) -> bool {
    process_id.incarnation > known.incarnation
}
