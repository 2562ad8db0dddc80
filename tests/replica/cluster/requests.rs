//! Client requests to a [`Cluster`], and their replies.

use keva::node::kv::command::{Command, Write};
use keva::node::kv::outcome::Applied;
use keva::node::raft::types::{Index, NodeId};
use keva::node::replica::io::{Attribution, Consistency, NotApplied, Outcome, Reply, Request, Ticket};
use keva::node::replica::submission::Caller;

use super::{Cluster, TIMEOUT_MS};
pub(crate) use support::commands::{put, put_with_ttl};

pub(crate) fn write_of(command: Command) -> Request {
    Request::Write(command.into())
}

/// The writer of [`attributed`] writes.
pub(crate) const WRITER: &str = "web";

/// A write as the server submits it for a client. The leader sets the time.
pub(crate) fn attributed(command: Command) -> Write {
    Write { attribution: Some(Attribution { writer: WRITER.into(), time_s: 0 }), ..command.into() }
}

pub(crate) fn read_of(key: &str, consistency: Consistency) -> Request {
    Request::Read { key: key.into(), consistency }
}

/// The outcome of a write that took effect.
pub(crate) const WRITTEN: Outcome = Outcome::Applied(Applied::Written);

pub(crate) fn not_applied(reason: NotApplied) -> Outcome {
    Outcome::NotApplied(reason)
}

#[track_caller]
pub(crate) fn value_in(reply: &Reply) -> Option<String> {
    match &reply.outcome {
        Outcome::Value(item) => {
            item.as_ref().map(|item| String::from_utf8(item.value.to_vec()).expect("tests write text"))
        }
        other => panic!("no value but {other:?}"),
    }
}

impl Cluster {
    pub(crate) fn submit(&mut self, id: NodeId, request: Request, timeout_ms: u64) -> Ticket {
        self.last_ticket += 1;
        let (now, ticket) = (self.clock(id), Ticket(self.last_ticket));
        self.asked.insert(ticket);
        self.replica_mut(id).submit(Caller::default(), now, ticket, request, now.after(timeout_ms));
        ticket
    }

    /// Submits a request and waits for its outcome.
    #[track_caller]
    pub(crate) fn ask(&mut self, id: NodeId, request: Request) -> Outcome {
        let ticket = self.submit(id, request, TIMEOUT_MS);
        self.await_reply(ticket).outcome
    }

    /// The outcome, if the request has been answered.
    pub(crate) fn outcome(&self, ticket: Ticket) -> Option<Outcome> {
        self.reply(ticket).map(|reply| reply.outcome.clone())
    }

    pub(crate) fn cancel(&mut self, id: NodeId, ticket: Ticket) {
        self.cancelled.insert(ticket);
        self.replica_mut(id).cancel(ticket);
    }

    pub(crate) fn start_write(&mut self, id: NodeId, key: &str, value: &str) -> Ticket {
        self.submit(id, write_of(put(key, value)), TIMEOUT_MS)
    }

    pub(crate) fn start_read(&mut self, id: NodeId, key: &str) -> Ticket {
        self.submit(id, read_of(key, Consistency::Linearizable), TIMEOUT_MS)
    }

    pub(crate) fn reply(&self, ticket: Ticket) -> Option<&Reply> {
        self.replies.get(&ticket)
    }

    #[track_caller]
    pub(crate) fn await_reply(&mut self, ticket: Ticket) -> Reply {
        self.run_until(&format!("{ticket:?} is answered"), |cluster| cluster.replies.contains_key(&ticket));
        self.replies[&ticket].clone()
    }

    /// Writes, and returns the revision.
    #[track_caller]
    pub(crate) fn write(&mut self, id: NodeId, key: &str, value: &str) -> Index {
        let ticket = self.start_write(id, key, value);
        let reply = self.await_reply(ticket);
        assert_eq!(reply.outcome, WRITTEN, "{key}={value} on {id}");
        reply.revision
    }

    #[track_caller]
    pub(crate) fn read(&mut self, id: NodeId, key: &str) -> Option<String> {
        let ticket = self.start_read(id, key);
        value_in(&self.await_reply(ticket))
    }

    pub(crate) fn read_stale(&mut self, id: NodeId, key: &str) -> Option<String> {
        let ticket = self.submit(id, read_of(key, Consistency::Stale), 0);
        self.turn(id);
        value_in(&self.replies[&ticket])
    }
}
