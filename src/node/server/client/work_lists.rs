//! Which connections a turn must visit, and what for. An idle connection is in no list, and costs nothing.

use std::collections::VecDeque;

use crate::common::util::time::Millis;
use crate::node::net::slab::{Key, Slab};
use crate::node::server::client::socket::ClientSocket;

/// The connections with work. A list may name one that has been closed since.
#[derive(Debug, Default)]
pub(super) struct WorkLists {
    /// Connections that want input and whose sockets may have some, each listed once.
    pub(super) readable: VecDeque<Key>,
    /// Connections with a request that is ready to start. A duplicate has no effect.
    pub(super) with_calls: VecDeque<Key>,
    /// Connections that were active in this turn, each listed once. The turn's end sends their output and updates their
    /// state.
    pub(super) touched: VecDeque<Key>,
    /// Streams with new events, each listed once. One change may go to thousands of streams, so this can take
    /// several turns.
    pub(super) streams: VecDeque<Key>,
}

impl WorkLists {
    pub(super) fn is_empty(&self) -> bool {
        self.readable.is_empty()
            && self.with_calls.is_empty()
            && self.touched.is_empty()
            && self.streams.is_empty()
    }

    /// Queues the complete requests of a connection. Call this after a connection's state has changed: it may have new
    /// complete requests or new output.
    #[inline]
    pub(super) fn collect_calls(&mut self, now: Millis, key: Key, client: &mut ClientSocket) {
        client.collect_calls(now);
        self.list_if_has_call(key, client);
        self.touch(key, client);
    }

    #[inline]
    pub(super) fn list_if_readable(&mut self, key: Key, client: &mut ClientSocket) {
        if !client.is_listed && client.wants_read() {
            client.is_listed = true;
            self.readable.push_back(key);
        }
    }

    #[inline]
    pub(super) fn list_if_has_call(&mut self, key: Key, client: &ClientSocket) {
        if client.has_call() {
            self.with_calls.push_back(key);
        }
    }

    #[inline]
    pub(super) fn touch(&mut self, key: Key, client: &mut ClientSocket) {
        if !client.is_touched {
            client.is_touched = true;
            self.touched.push_back(key);
        }
    }

    pub(super) fn list_stream(&mut self, key: Key, client: &mut ClientSocket) {
        if !client.is_queued {
            client.is_queued = true;
            self.streams.push_back(key);
        }
    }

    /// Takes the first of `touched`. `None` if it is closed.
    pub(super) fn take_touched(&mut self, table: &mut Slab<ClientSocket>) -> Option<Key> {
        let key = self.touched.pop_front()?;
        table.get_mut(key)?.is_touched = false;
        Some(key)
    }

    /// Takes the first of `streams`. `None` if it is closed.
    pub(super) fn take_stream(&mut self, table: &mut Slab<ClientSocket>) -> Option<Key> {
        let key = self.streams.pop_front()?;
        table.get_mut(key)?.is_queued = false;
        Some(key)
    }
}
