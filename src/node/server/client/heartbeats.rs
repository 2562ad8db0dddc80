//! Notices a waiting client that has gone silent without closing its connection.
//!
//! A request with `Keva-Waiter: NAME TIME` promises that other requests bring `Keva-Waiter: NAME` to this node at least
//! that often. Otherwise the node closes the connection, and so the client leaves its queue. Heartbeats are whole
//! requests because a proxy passes nothing else on, and a frozen process still answers TCP's keepalives.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::common::util::time::Millis;
use crate::node::api::request::query::parse_ttl_ms;
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::replica::io::Ticket;

const NAME_BYTES_MAX: usize = 128;

/// The header `Keva-Waiter`.
#[derive(Debug)]
pub(crate) struct WaiterHeader {
    name: Rc<str>,
    silence_ms: Option<u64>,
}

impl WaiterHeader {
    pub(super) fn of(head: &RequestHead<'_, '_>) -> Result<Option<WaiterHeader>, Problem> {
        let Some(value) = head.single("keva-waiter")? else { return Ok(None) };
        let header = str::from_utf8(value).ok().and_then(WaiterHeader::parse);
        if header.is_none() {
            let detail = format!(
                "Keva-Waiter takes a name of up to {NAME_BYTES_MAX} bytes, and optionally a time: host1 10s"
            );
            return Err(Problem::bad_request("bad-waiter", detail));
        }
        Ok(header)
    }

    fn parse(text: &str) -> Option<WaiterHeader> {
        let (name, silence_ms) = match text.split_once(' ') {
            Some((name, time)) => (name, Some(parse_ttl_ms(time.trim())?)),
            None => (text, None),
        };
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return None;
        }
        Some(WaiterHeader { name: name.into(), silence_ms })
    }
}

/// The requests in progress that have promised heartbeats.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    promises: BTreeMap<Ticket, Promise>,
    names: BTreeMap<Rc<str>, Sender>,
    /// One timer for each request that has promised heartbeats. A heartbeat does not move the timer, so it may fire too
    /// early.
    timers: BTreeSet<(Millis, Ticket)>,
    /// When this node last resumed after a stall or suspension. A client's silence before then does not count, because
    /// the node was not reading.
    pub(super) awake_since: Millis,
}

/// A waiting request's promise that its client sends heartbeats.
#[derive(Debug)]
struct Promise {
    name: Rc<str>,
    silence_ms: u64,
    timer: Millis,
}

/// A client that sends heartbeats under one name.
#[derive(Debug, Default)]
struct Sender {
    heard_at: Millis,
    promises: usize,
}

impl Heartbeats {
    /// Counts a request with `Keva-Waiter` as a heartbeat from its client. If the request `waits` and the header gives
    /// `silence_ms`, also starts a timer that detects when the client has been silent for that long.
    pub(super) fn on_request(&mut self, now: Millis, ticket: Ticket, header: WaiterHeader, waits: bool) {
        let WaiterHeader { name, silence_ms } = header;
        if waits && let Some(silence_ms) = silence_ms {
            let timer = now.after(silence_ms);
            self.names.entry(Rc::clone(&name)).or_default().promises += 1;
            self.promises.insert(ticket, Promise { name: Rc::clone(&name), silence_ms, timer });
            self.timers.insert((timer, ticket));
        }
        if let Some(sender) = self.names.get_mut(&name) {
            sender.heard_at = sender.heard_at.max(now);
        }
    }

    /// Stops tracking a request that is answered, or whose connection is closed.
    pub(super) fn forget(&mut self, ticket: Ticket) {
        let Some(promise) = self.promises.remove(&ticket) else { return };
        self.timers.remove(&(promise.timer, ticket));
        let sender = self.names.get_mut(&promise.name).expect("each promise is counted");
        sender.promises -= 1;
        if sender.promises == 0 {
            self.names.remove(&promise.name);
        }
    }

    /// The next request whose client has been silent for too long.
    pub(super) fn take_silent(&mut self, now: Millis) -> Option<Ticket> {
        while self.next_deadline()? <= now {
            let (_, ticket) = self.timers.pop_first()?;
            let promise = self.promises.get_mut(&ticket).expect("a timer has a promise");
            let heard_at = self.names[&promise.name].heard_at.max(self.awake_since);
            promise.timer = heard_at.after(promise.silence_ms);
            if promise.timer <= now {
                self.forget(ticket);
                return Some(ticket);
            }
            self.timers.insert((promise.timer, ticket));
        }
        None
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.timers.first().map(|(timer, _)| *timer)
    }
}
