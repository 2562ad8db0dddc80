//! Keeps the connections of clients within their share of memory, first by backpressure and then by closing some.
//!
//! Above a quarter of the share, they save memory: they keep no empty buffers, read one request at a time, and each
//! client sends one large body at a time. The rest waits in the sockets. Above the whole share, the client that holds
//! most loses its largest connections. Usually it does not read its responses.

use std::collections::BTreeMap;

use crate::common::limits::VALUE_BYTES_DEFAULT;
use crate::common::util::fair_queue::ClientId;
use crate::common::util::time::Millis;
use crate::node::net::slab::Key;
use crate::node::replica::io::Ticket;
use crate::node::server::client::clients::{CLIENTS_MEMORY_BYTES_MAX, Clients};
use crate::node::server::client::socket::ClientSocket;

/// Bytes that a connection reads in a turn while memory is short. Most requests fit.
const FRUGAL_READ_BYTES: usize = 1 << 10;
/// Milliseconds between two recounts of the memory of all connections, on a node with little memory. Even an inactive
/// connection's total can grow: when a key changes, an unsent response becomes the sole owner of the old value.
const RECOUNT_PAUSE_MS: u64 = 50;

/// The memory that the connections of one client use.
#[derive(Default)]
struct Holding {
    bytes: usize,
    /// Its connections with their bytes, the largest last.
    connections: Vec<(usize, Key)>,
}

impl Clients {
    /// Sets the memory limit for all client connections together. A low limit is raised so that the largest allowed
    /// value fits, even as JSON, and so does the largest transaction.
    pub(crate) fn limit_memory(&mut self, share_bytes: usize) {
        let limits = &self.context.limits;
        let bytes_for_value = 3 * limits.value_bytes_max.max(VALUE_BYTES_DEFAULT);
        let bytes_min = bytes_for_value.max(limits.transaction_bytes_max() * 3 / 2);
        self.memory_bytes_max = share_bytes.max(bytes_min).min(CLIENTS_MEMORY_BYTES_MAX);
    }

    pub(super) fn is_memory_short(&self) -> bool {
        self.memory_bytes > self.memory_bytes_max / 4
    }

    /// How many bytes a connection may read now. While memory is short, a client uploads one large body at a time, so
    /// this suspends a connection that must wait for another upload of the same client.
    pub(super) fn read_allowance(&mut self, key: Key) -> usize {
        if !self.is_memory_short() {
            return usize::MAX;
        }
        let Some(client) = self.table.get_mut(key) else { return 0 };
        client.connection.is_frugal = true;
        // A connection that is closing discards what it reads.
        if client.connection.wants_shutdown_write() {
            return usize::MAX;
        }
        if !client.connection.is_uploading() {
            return FRUGAL_READ_BYTES;
        }

        let uploads = self.uploads.entry(client.owner()).or_default();
        if uploads.front() != Some(&key) {
            client.is_parked = !uploads.is_empty();
            uploads.push_back(key);
        }
        // What follows the body waits for the next turn of this connection.
        client.connection.body_bytes_left().max(FRUGAL_READ_BYTES)
    }

    /// Measures one connection's memory again, and updates the total for all connections.
    pub(super) fn count_memory(&mut self, key: Key) {
        let is_short = self.is_memory_short();
        let Some(client) = self.table.get_mut(key) else { return };
        if is_short {
            client.connection.is_frugal = true;
            client.release_buffers();
        }
        let bytes = client.measure();
        self.memory_bytes = self.memory_bytes + bytes - client.memory_bytes;
        client.memory_bytes = bytes;
    }

    fn recount(&mut self) {
        for key in self.table.keys() {
            self.count_memory(key);
        }
    }

    /// Enforces the memory limit of the connections, and resumes waiting uploads. Call this at the end of each turn.
    pub(super) fn maintain_memory(&mut self, now: Millis) {
        let is_recount_useful = self.memory_bytes_max < CLIENTS_MEMORY_BYTES_MAX || self.is_memory_short();
        if is_recount_useful && self.recount_at <= now {
            self.recount_at = now.after(RECOUNT_PAUSE_MS);
            self.recount();
        }
        self.enforce_memory_limit(now);
        if !self.uploads.is_empty() {
            self.advance_uploads(now);
        }
    }

    /// Resumes the uploads that were suspended for lack of memory. A client's next upload resumes when its previous one
    /// has gone to the replica. All uploads resume when memory is no longer short.
    fn advance_uploads(&mut self, now: Millis) {
        let mut all = std::mem::take(&mut self.uploads);
        for uploads in all.values_mut() {
            while let Some(&key) = uploads.front() {
                if let Some(client) = self.table.get_mut(key) {
                    if client.is_parked {
                        client.is_parked = false;
                        client.connection.resume_upload(now);
                    }
                    self.work.list_if_readable(key, client);
                }
                if self.is_memory_short() && self.table.get(key).is_some_and(ClientSocket::holds_upload) {
                    break;
                }
                uploads.pop_front();
            }
        }
        all.retain(|_, uploads| !uploads.is_empty());
        self.uploads = all;
    }

    #[inline]
    pub(super) fn enforce_memory_limit(&mut self, now: Millis) {
        if self.memory_bytes > self.memory_bytes_max {
            self.free_memory(now);
        }
    }

    #[cold]
    fn free_memory(&mut self, now: Millis) {
        let bytes_max = self.memory_bytes_max;
        self.recount();
        if self.memory_bytes > bytes_max {
            // A little more, because each search looks at all connections.
            self.close_down_to(now, bytes_max - bytes_max / 32, self.holdings());
        }
    }

    fn holdings(&self) -> BTreeMap<ClientId, Holding> {
        let mut holdings: BTreeMap<ClientId, Holding> = BTreeMap::new();
        for (key, client) in self.table.iter() {
            let holding = holdings.entry(client.owner()).or_default();
            holding.bytes += client.memory_bytes;
            holding.connections.push((client.memory_bytes, key));
        }
        for holding in holdings.values_mut() {
            holding.connections.sort_unstable();
        }
        holdings
    }

    /// Whether a response of `bytes` could fit within the memory limit of the connections. This assumes that every
    /// other client can be cut down to what the requesting client would use, including this response.
    pub(crate) fn could_fit(&self, ticket: Ticket, bytes: usize) -> bool {
        if bytes == 0 || self.memory_bytes + bytes <= self.memory_bytes_max {
            return true;
        }
        let mut holdings = self.holdings();
        let own_bytes = bytes + holdings.remove(&self.waiting[&ticket].client_id).unwrap_or_default().bytes;
        let kept_bytes: usize = holdings.values().map(|holding| holding.bytes.min(own_bytes)).sum();
        own_bytes + kept_bytes <= self.memory_bytes_max
    }

    /// Closes connections of other clients until a response of `bytes` fits in memory. Check [`Clients::could_fit`]
    /// first.
    pub(crate) fn make_room(&mut self, now: Millis, ticket: Ticket, bytes: usize) {
        let owner = self.table.get(self.waiting[&ticket].client).expect("it has a request").owner();
        let mut holdings = self.holdings();
        holdings.remove(&owner);
        self.close_down_to(now, self.memory_bytes_max - bytes, holdings);
    }

    /// Closes connections until at most `bytes_max` of memory are in use. Each time, the client that uses the most
    /// memory loses its largest connection.
    fn close_down_to(&mut self, now: Millis, bytes_max: usize, mut holdings: BTreeMap<ClientId, Holding>) {
        while self.memory_bytes > bytes_max {
            let Some(most) = holdings.values_mut().max_by_key(|holding| holding.bytes) else { return };
            let Some((bytes, key)) = most.connections.pop() else { return };
            if self.warnings.permits(now) {
                log::warn!(
                    "closed a connection from {}, because its client held {} of the {} bytes of memory for all \
                     connections; look for a client that does not read its responses, or give this node more memory",
                    self.table.get(key).expect("it was just listed").address,
                    most.bytes,
                    self.memory_bytes_max
                );
            }
            most.bytes -= bytes;
            self.close(key);
        }
    }
}
