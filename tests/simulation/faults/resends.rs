//! [`Class::Resend`]: a follower sends its waiting writes to a new leader at once, as the first release does.
//!
//! Today's nodes first wait for the leader's time. By then the leader has applied the entries of earlier terms, and
//! drops the writes that were among them. Without this fault, a log would hardly ever hold a write twice.

use std::collections::BTreeMap;

use keva::common::util::time::Millis;
use keva::node::kv::payload::{deadline_of, id_of};
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::types::Term;

use crate::cluster::env::Env;
use crate::cluster::node::Process;
use crate::runner::plan::Class;

/// The latest writes that a process has forwarded.
#[derive(Debug, Default)]
pub(crate) struct Forwarded {
    /// The term of the leader that got them.
    term: Term,
    /// By sequence number, each with its deadline on the node's own clock. A new leader may set logical time back.
    payloads: BTreeMap<u64, (Millis, Vec<u8>)>,
}

impl Process {
    /// Call this before the messages of a step are sent.
    pub(crate) fn resend_early(&mut self, env: &Env, now: Millis) {
        if !env.plan.classes.has(Class::Resend) || env.checks.is_calm {
            return;
        }

        let resends = self.take_resends(now);
        self.remember_forwards(now);
        self.node.messages.splice(..0, resends);
    }

    fn take_resends(&mut self, now: Millis) -> Vec<Envelope> {
        let raft = self.node.replica.raft();
        let Some(leader) = raft.leader() else { return Vec::new() };
        if raft.is_leader() || raft.term() == self.forwarded.term {
            return Vec::new();
        }

        let mut resends = Vec::new();
        for (deadline, payload) in std::mem::take(&mut self.forwarded.payloads).into_values() {
            // No release sends a write after its deadline.
            if now < deadline {
                let message = Message::Forward { payloads: vec![payload] };
                resends.push(Envelope { from: raft.id(), to: leader, term: raft.term(), message });
            }
        }
        resends
    }

    fn remember_forwards(&mut self, now: Millis) {
        let time = self.node.replica.logical_now(now);
        let forwarded = &mut self.forwarded;
        for envelope in &self.node.messages {
            let Message::Forward { payloads } = &envelope.message else { continue };
            forwarded.term = envelope.term;
            for payload in payloads {
                let left_ms = deadline_of(payload).expect("a forwarded write has a deadline") - time;
                forwarded.payloads.insert(id_of(payload).seq, (now.after(left_ms), payload.clone()));
            }
        }

        // Writes mostly end in their order.
        while forwarded.payloads.len() > self.node.replica.in_flight().writes {
            forwarded.payloads.pop_first();
        }
    }
}
