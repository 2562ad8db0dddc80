//! Clone detection: a new process of a peer replaces the known one only if that no longer answers.
//!
//! A clone of a running host greets with the ID of the original and one start more, exactly as the original would
//! after a power cut. The links with the original prove nothing, because they outlive a power cut by seconds. So
//! the greeting is held, and a *probe* dials the known process again:
//!
//! | the probe gets | the newcomer |
//! |---|---|
//! | a welcome from the known process | is refused, and learns that process; nothing else changes |
//! | anything else, or nothing for [`PROBE_TIMEOUT_MS`] | continues its handshake |
//!
//! The probe begins after the newcomer has greeted, so its welcome proves that both ran at the same time. A newcomer
//! whose own disk has that process is the copy, and stops. Without that proof it does not, or a group of clones
//! could stop an original.

use std::net::SocketAddr;

use crate::common::util::time::Millis;
use crate::node::net::slab::Key;
use crate::node::peer::greeting::{Duplicate, Greeting, Hello};
use crate::node::peer::link::{Direction, LinkError, LinkStage};
use crate::node::peer::peers::{PEER_GREETINGS_MAX, Peers, Probe};
use crate::node::raft::types::ProcessId;

/// How long a peer's known process has to answer after a new process has greeted with the same ID, in milliseconds. A
/// restarted peer is delayed by at most this long.
const PROBE_TIMEOUT_MS: u64 = 1_000;

/// The known process of a node, which still has a link when a new process greets with the same ID.
#[derive(Clone, Copy, Debug)]
pub(super) struct Predecessor {
    process_id: ProcessId,
    listener: SocketAddr,
}

impl Peers {
    /// The peer's known process, if `hello` comes from a new process that could be a clone. The hello
    /// is accepted only if the known process no longer answers.
    pub(super) fn predecessor(&self, hello: &Hello) -> Option<Predecessor> {
        let newcomer = hello.member.process_id;
        let peer = self.peers.iter().find(|peer| peer.id == hello.member.id)?;
        // The probe of a node without a cluster would replace its real link.
        let is_in_cluster = self.identity.membership.is_some() && self.identity.check(hello).is_ok();
        if !is_in_cluster || peer.successor == Some(newcomer) {
            return None;
        }
        if peer.process_id == Some(newcomer) {
            return None;
        }

        [peer.outgoing_link(), peer.incoming].into_iter().find_map(|key| {
            let link = self.links.get(key?)?;
            let LinkStage::Up(_, process_id) = link.stage else { return None };
            Some(Predecessor { process_id, listener: link.listener })
        })
    }

    /// Holds back the `hello` of a peer's new process, and dials the `known` process. If that one still answers, the
    /// new process is refused.
    pub(super) fn hold(
        &mut self,
        now: Millis,
        key: Key,
        hello: Hello,
        known: Predecessor,
    ) -> Result<(), LinkError> {
        let peer = hello.member.id;
        let newcomer = hello.member.process_id;
        let newcomer_address = SocketAddr::new(self.link_mut(key).remote.ip(), hello.member.keva_port);
        self.link_mut(key).held = Some(Box::new(hello));
        if self.probes.iter().any(|probe| probe.peer == peer && probe.newcomer == newcomer) {
            return Ok(());
        }
        if self.probes.len() >= PEER_GREETINGS_MAX {
            return Err(LinkError::Timeout);
        }

        let socket = self.network.connect(known.listener);
        let link =
            socket.and_then(|socket| self.add_link(now, socket, known.listener, Direction::Probe)).ok();
        let until = if link.is_some() { now.after(PROBE_TIMEOUT_MS) } else { now };
        let duplicate =
            Duplicate { known: known.process_id, known_address: known.listener, newcomer_address };
        self.probes.push(Probe { peer, newcomer, duplicate, link, until });
        if let Some(link) = link {
            let secret = self.peer_mut(peer).attempts.accepted_secret;
            // Every release answers a hello without a receiver, and keeps the link that it has.
            self.send_first_greeting(link, None, secret);
        }
        Ok(())
    }

    /// Handles the answer to a probe, which checks whether a peer's known process still runs. If that process has
    /// answered, the new process with the same ID is refused. Always returns an error, so that the probe's link is
    /// closed.
    pub(super) fn handle_probe_welcome(
        &mut self,
        now: Millis,
        key: Key,
        hello: &Hello,
    ) -> Result<(), LinkError> {
        let is_proven =
            |probe: &Probe| probe.link == Some(key) && probe.duplicate.known == hello.member.process_id;
        if let Some(position) = self.probes.iter().position(is_proven) {
            let probe = self.probes.remove(position);
            self.duplicates.record(now, probe.peer, probe.duplicate);
            while let Some((held, newcomer)) = self.take_held(&probe) {
                self.refuse_newcomer(now, held, &newcomer.member.name, probe.duplicate.known);
            }
        }
        Err(LinkError::Replaced)
    }

    fn refuse_newcomer(&mut self, now: Millis, key: Key, name: &str, living: ProcessId) {
        let link = self.links.get_mut(key).expect("the link is open");
        // A newcomer that was dialled learns of it when it dials back.
        if link.direction == Direction::Incoming {
            let welcome = Hello { living: Some(living), ..self.identity.hello(None, link.remote.ip()) };
            Greeting::Welcome(welcome).encode(link.output.tail());
        }
        self.fail(now, key, LinkError::RefusedHere(runs_twice(name)));
    }

    pub(super) fn on_probe_closed(&mut self, now: Millis, key: Key) {
        if let Some(probe) = self.probes.iter_mut().find(|probe| probe.link == Some(key)) {
            probe.until = now;
        }
    }

    /// Ends the clone checks in which a peer's known process has not answered, and continues the handshakes of the new
    /// processes.
    pub(super) fn expire_probes(&mut self, now: Millis) {
        while let Some(position) = self.probes.iter().position(|probe| probe.until <= now) {
            let probe = self.probes.remove(position);
            if let Some(link) = probe.link {
                self.fail(now, link, LinkError::Timeout);
            }
            // On a slow link, the newcomer may have given up meanwhile. Its next greeting must not wait again.
            if let Some(peer) = self.find_peer(probe.peer) {
                peer.successor = Some(probe.newcomer);
            }

            while let Some((key, hello)) = self.take_held(&probe) {
                if let Err(error) = self.handle_introduction(now, key, hello) {
                    self.fail(now, key, error);
                }
            }
        }
    }

    /// Takes one of the greetings that were held back until `probe` ends, with its link.
    fn take_held(&mut self, probe: &Probe) -> Option<(Key, Hello)> {
        let is_of_newcomer =
            |hello: &Hello| hello.member.id == probe.peer && hello.member.process_id == probe.newcomer;
        let (key, _) =
            self.links.iter().find(|(_, link)| link.held.as_deref().is_some_and(is_of_newcomer))?;
        Some((key, *self.link_mut(key).held.take()?))
    }

    /// Fails if `hello` refuses this node in favour of another process with its ID.
    pub(super) fn check_for_clone(&mut self, key: Key, hello: &Hello) -> Result<(), LinkError> {
        let link = self.link_mut(key);
        let Some(living) = hello.living else { return Ok(()) };
        if link.direction != Direction::Incoming
            && self.identity.check(hello).is_ok()
            && let Some(membership) = hello.membership
        {
            self.clones.push((living, membership));
        }
        Err(LinkError::Refused(runs_twice(&self.identity.own.name)))
    }
}

fn runs_twice(name: &str) -> String {
    format!(
        "{name} already runs on another copy of the same working directory: stop Keva on the cloned host; see keva \
         help recovery"
    )
}
