//! What the table of peers does with greetings.

use std::net::IpAddr;

use crate::net::slab::Key;
use crate::peer::greeting::{Greeting, GreetingError, Hello, went_on_without};
use crate::peer::link::{Direction, Link, LinkError, LinkStage};
use crate::peer::peer::{Outgoing, Peer, PeerKind, is_contact_name};
use crate::peer::peers::{PeerEvent, Peers};
use crate::peer::seal::SealError;
use crate::raft::types::{NodeId, ProcessId};
use crate::secrets::SecretId;
use crate::util::time::Millis;

impl Peers {
    /// A greeting came on a link that waits for one. An error ends the link.
    ///
    /// A node with a secret says and hears nothing of weight before the link is sealed, whatever the other side says.
    pub(super) fn handle_greeting(
        &mut self,
        now: Millis,
        key: Key,
        mut greeting: Greeting,
    ) -> Result<(), LinkError> {
        let link = self.links.get_mut(key).expect("the link is open");
        let (direction, is_sealed) = (link.direction, link.is_sealed());
        if let Greeting::Hello(hello) | Greeting::Welcome(hello) = &mut greeting {
            hello.member.see_at(&link.remote.ip().to_canonical().to_string());
        }
        match (direction, greeting) {
            (_, Greeting::Refusal(reason)) => {
                if let (Direction::Outgoing(peer), false) = (direction, is_sealed) {
                    // Perhaps only this secret, while the cluster gets another one.
                    self.peer_mut(peer).attempts.refused_secrets += 1;
                }
                if let Direction::Outgoing(peer) = direction
                    && (is_sealed || self.identity.secrets.is_empty())
                    && reason.starts_with(&went_on_without(&self.identity.own.name))
                    && self.peer_mut(peer).is_missing()
                {
                    // Releases up to 0.2.0 say no more than that.
                    self.events.push_back(PeerEvent::Separated { peer });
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
            (Direction::Outgoing(peer), Greeting::Answer(answer)) if !is_sealed => {
                link.finish_seal(&answer).map_err(|_| LinkError::Seal)?;
                self.peer_mut(peer).attempts.refused_secrets = 0;
                self.send_greeting(key, Some(peer), Greeting::Hello);
                self.flush_link(now, key);
                Ok(())
            }
            _ if !is_sealed && !self.identity.secrets.is_empty() => Err(self.secret_mismatch(None)),
            (Direction::Incoming, Greeting::Hello(hello)) => self.handle_hello(now, key, &hello),
            (Direction::Outgoing(peer), Greeting::Welcome(hello)) => {
                self.handle_welcome(now, key, peer, hello)
            }
            _ => Err(LinkError::Greeting(GreetingError::Malformed)),
        }
    }

    /// The two sides cannot understand one another.
    fn secret_mismatch(&self, theirs: Option<SecretId>) -> LinkError {
        let named = |id: String| if id.is_empty() { "no secret".into() } else { format!("secret {id}") };
        let (ours, theirs) =
            (self.identity.secrets.to_string(), theirs.map_or_else(String::new, |id| id.to_string()));
        LinkError::Unwanted(format!(
            "{} has {}, the other side has {}; unless the secret is just being replaced, copy secret_file from one node to all",
            self.identity.own.name,
            named(ours),
            named(theirs)
        ))
    }

    /// Begins a link to a peer: with who this node is, or with a seal for that.
    pub(super) fn start_handshake(&mut self, key: Key, peer: NodeId) {
        self.peer_mut(peer).outgoing = Outgoing::Link(key);
        let (refused, secrets) = (self.peer_mut(peer).attempts.refused_secrets, &self.identity.secrets);
        match secrets.iter().nth(refused).or(secrets.iter().next()) {
            Some(secret) => self.links.get_mut(key).expect("the link is open").begin_seal(secret),
            None => self.send_greeting(key, Some(peer), Greeting::Hello),
        }
    }

    /// Queues this node's hello or welcome on a link, addressed to `peer`.
    fn send_greeting(&mut self, key: Key, peer: Option<NodeId>, greeting: fn(Hello) -> Greeting) {
        // A node without a cluster accepts any node at the address, even one that has a new working directory.
        let to = peer.filter(|id| self.peer_mut(*id).is_id_known && self.identity.membership.is_some());
        let remote = self.link_mut(key).remote.ip();
        greeting(self.identity.hello(to, remote)).encode(self.link_mut(key).output.tail());
    }

    /// Somebody dialled this node.
    fn handle_hello(&mut self, now: Millis, key: Key, hello: &Hello) -> Result<(), LinkError> {
        let (id, process_id) = (hello.member.id, hello.member.process_id);
        let remote = self.link_mut(key).remote.ip();
        // This process itself, at an address that it was told to try. Its other end of the link takes it from there.
        let is_own = (id, process_id) == (self.identity.own.id, self.identity.own.process_id);
        // A member tries addresses because somebody is lost, and has found this node, which it knows. The link that stands
        // is the one that counts.
        let has_link =
            |peer: &Peer| peer.id == id && peer.process_id == Some(process_id) && peer.incoming.is_some();
        let is_search = hello.to.is_none() && hello.membership.is_some() && self.peers.iter().any(has_link);
        if is_own || is_search {
            self.send_greeting(key, None, Greeting::Welcome);
            self.flush_link(now, key);
            return if is_own { Ok(()) } else { Err(LinkError::Replaced) };
        }
        if let Err(reason) = self.identity.check(hello) {
            if self.record_if_related(now, hello) {
                // A refusal is text for people. So the other side sees which cluster this is.
                self.send_greeting(key, None, Greeting::Welcome);
            }
            self.record_refusal(&hello.member.name, &reason);
            self.call_back(now, hello);
            return Err(LinkError::Unwanted(reason));
        }
        self.admit(now, &hello.member)?;
        self.peer_mut(id).addresses.add_reported(&hello.member.address, hello.member.keva_port, remote);
        self.refuse_earlier_process(now, id, process_id)?;
        self.peer_mut(id).addresses.handle_hello(remote, hello.member.keva_port);
        if let Some(older) = self.peer_mut(id).incoming {
            // The newer link takes its place first: that the older one ends says nothing about the peer. What the older
            // one has brought and nobody has looked at is dropped with it. It may be the promise of a process whose
            // disk is gone, and must not be counted once a later process says what it has.
            self.peer_mut(id).incoming = Some(key);
            self.fail(now, older, LinkError::Replaced);
        }
        self.send_greeting(key, Some(id), Greeting::Welcome);
        self.link_mut(key).handle_greeted(now, id, process_id);
        let peer = self.peer_mut(id);
        peer.incoming = Some(key);
        peer.version = Some(hello.version.clone());
        peer.membership = hello.membership;
        peer.last_contact = Some(now);
        log::debug!("{} is connected to this node (start {})", peer.name, process_id.incarnation);
        self.update_own_address(hello.seen_at.to_canonical());
        self.redial_after_hello(now, id, process_id);
        self.events.push_back(PeerEvent::Met(Box::new(hello.peer_info())));
        self.flush_link(now, key);
        Ok(())
    }

    /// Another node has reached this one there. It has tried the address first that this node's file names.
    fn update_own_address(&mut self, reached_at: IpAddr) {
        let named: Result<IpAddr, _> = self.identity.own.address.parse();
        self.own_address = named.ok().filter(|named| *named != reached_at).map(|_| reached_at.to_string());
    }

    /// When a peer's starts are counted back, or one comes a second time, either its greeting comes late, from a
    /// process that has ended, or an older copy of its disk was put in place. Dialling it tells: only a process that
    /// lives answers. Until then it is not heard, so that what it says never comes before the news of what became of
    /// its disk.
    fn refuse_earlier_process(
        &mut self,
        now: Millis,
        id: NodeId,
        process_id: ProcessId,
    ) -> Result<(), LinkError> {
        let peer = self.peer_mut(id);
        if peer.process_id.is_none_or(|known| known == process_id || is_later(process_id, known)) {
            return Ok(());
        }
        if peer.outgoing_link().is_none() {
            peer.dial_at(now);
        }
        Err(LinkError::Unwanted(
            "a later process of the same node was seen already; this node calls back".into(),
        ))
    }

    /// A peer that dials is there: no reason to wait any longer before dialling it, nor to trust a link to an earlier
    /// process of it. A link to another address may work: address translation can give each connection its own.
    fn redial_after_hello(&mut self, now: Millis, id: NodeId, process_id: ProcessId) {
        let peer = self.peer_mut(id);
        let has_restarted = peer.process_id.is_some_and(|known| is_later(process_id, known));
        peer.process_id = Some(process_id);
        if has_restarted {
            self.events.push_back(PeerEvent::Connected { peer: id, process_id });
        }
        if let Some(key) = self.peer_mut(id).outgoing_link() {
            // A link that is still to be greeted may have been dialled before that process was there, and the first packet of
            // one that does not stand may have been lost before the network was back.
            let is_to_this_process =
                self.process_id_of(key).map_or(!has_restarted, |known| !is_later(process_id, known));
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

    /// The peer that this node dialled answers.
    fn handle_welcome(
        &mut self,
        now: Millis,
        key: Key,
        dialled: NodeId,
        hello: Hello,
    ) -> Result<(), LinkError> {
        let (id, process_id) = (hello.member.id, hello.member.process_id);
        let is_self = (id, process_id) == (self.identity.own.id, self.identity.own.process_id);
        let is_known = is_self || self.peers.iter().any(|peer| peer.id == id);
        let own_name = self.identity.own.name.clone();
        let remote = self.link_mut(key).remote;
        let peer = self.peer_mut(dialled);
        let is_contact = peer.is_contact();
        if is_contact && is_known || is_self && peer.name == own_name {
            // An address to try that leads to somebody who is known already, or one that this node had earlier.
            peer.set_wanted(false);
            if let Some(known) = self.find_peer(id) {
                // Looked for in its place, also when it is away.
                known.set_wanted(true);
                known.addresses.add(&remote.ip().to_string(), remote.port());
            }
            return Err(LinkError::Replaced);
        }
        if is_self {
            return Err(LinkError::Unwanted("the address leads back to this node; correct it".into()));
        }
        if let Err(reason) = self.identity.check(&hello) {
            if self.record_if_related(now, &hello) {
                if is_contact {
                    self.peer_mut(dialled).kind = PeerKind::SpentContact;
                    return Err(LinkError::Replaced);
                }
                self.handle_separation(dialled, hello.membership);
            }
            return Err(LinkError::Unwanted(reason));
        }
        if is_contact {
            self.peer_mut(dialled).set_name(&hello.member.name);
        }
        let has_cluster = self.identity.membership.is_some();
        let peer = self.peer_mut(dialled);
        let is_other = peer.is_id_known && has_cluster && hello.member.id != dialled;
        if peer.name != hello.member.name || is_other {
            return Err(LinkError::Unwanted(format!("{} answers in its place", hello.member.name)));
        }
        self.assign_id(now, dialled, id)?;
        self.drop_earlier_incoming(now, id, process_id)?;
        self.link_mut(key).handle_greeted(now, id, process_id);
        let peer = self.peer_mut(id);
        // A link that comes and goes is told of once, when it goes.
        let level = if peer.attempts.brief_links > 0 { log::Level::Debug } else { log::Level::Info };
        log::log!(
            level,
            "{} is up: {remote}, Keva {}, start {}",
            peer.name,
            hello.version,
            process_id.incarnation
        );
        peer.addresses.handle_success();
        peer.attempts.was_up = true;
        peer.membership = hello.membership;
        peer.last_contact = Some(now);
        peer.process_id = Some(process_id);
        // Of those that only have an address, it may be any.
        self.refusals.retain(|name, _| *name != hello.member.name && !is_contact_name(name));
        self.related_nodes.remove(&hello.member.name);
        self.events.push_back(PeerEvent::Connected { peer: id, process_id });
        self.events.push_back(PeerEvent::Met(Box::new(hello.peer_info())));
        self.peer_mut(id).version = Some(hello.version);
        Ok(())
    }

    /// A link from an earlier process of a peer ends when a later one answers, with all that it has brought.
    fn drop_earlier_incoming(
        &mut self,
        now: Millis,
        id: NodeId,
        process_id: ProcessId,
    ) -> Result<(), LinkError> {
        let Some(incoming) = self.peer_mut(id).incoming else { return Ok(()) };
        match self.process_id_of(incoming) {
            Some(known) if known == process_id => Ok(()),
            Some(known) if !is_later(process_id, known) => Err(LinkError::Replaced),
            _ => {
                self.peer_mut(id).incoming = None;
                self.fail(now, incoming, LinkError::Replaced);
                Ok(())
            }
        }
    }

    /// An incoming connection ended before it was up. If it was refused, sends the reason, as far as the socket accepts it.
    pub(super) fn refuse_stranger(&mut self, now: Millis, mut link: Link, error: &LinkError) {
        let remote = link.remote;
        if !error.is_permanent() {
            return log::debug!("a connection from {remote} ended before its greeting: {error}");
        }
        match error {
            LinkError::Refused(_) => {}
            // Most likely an HTTP client at the wrong port.
            LinkError::Greeting(GreetingError::NotKeva) => {
                let own = self.identity.own.place();
                let text = format!("this is keva_port, for other nodes; clients use user_port: {own}\n");
                let head = "HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain; charset=utf-8";
                link.output
                    .extend(format!("{head}\r\nContent-Length: {}\r\n\r\n{text}", text.len()).as_bytes());
            }
            _ => Greeting::Refusal(error.to_string()).encode(link.output.tail()),
        }
        if let Err(error) = link.flush() {
            log::debug!("cannot send the refusal to {remote}: {error}");
        }
        if self.stranger_warnings.permits(now) {
            log::warn!("refused a connection from {remote} to keva_port: {error}");
        }
    }

    /// Which process is at the other end of a link, once that is known.
    fn process_id_of(&self, key: Key) -> Option<ProcessId> {
        match self.links.get(key)?.stage {
            LinkStage::Up(_, process_id) => Some(process_id),
            LinkStage::Connecting | LinkStage::Greeting => None,
        }
    }
}

/// Whether a process came after the one that was known, as far as numbers tell. Of two processes with the same start number
/// neither is later: one of them runs on an older copy, and which one is for others to find out.
fn is_later(process_id: ProcessId, known: ProcessId) -> bool {
    process_id.incarnation > known.incarnation
}
