//! Which connections a node keeps when there are too many.
//!
//! Watches and waiters can use all of `client_connections`. So a reserve of [`CLIENTS_REFUSED_MAX`] *surplus*
//! connections comes on top, and each serves one short request. A long request there takes the place of one of
//! the client that has most.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::common::limits::CLIENTS_REFUSED_MAX;
use crate::common::token_usage::TokenKind;
use crate::common::util::fair_queue::ClientId;
use crate::common::util::time::Millis;
use crate::node::api::action::Action;
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::net::slab::Key;
use crate::node::net::socket::Socket;
use crate::node::net::source::Source;
use crate::node::replica::io::Ticket;
use crate::node::server::client::clients::{CLIENT_IDLE_MS_MIN, Clients};
use crate::node::server::client::connection::ClientConnection;
use crate::node::server::client::socket::ClientSocket;

/// The order in which connections are closed for new ones: see [`Clients::close_least_valuable`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ClosingRank {
    Unauthenticated,
    Idle,
}

impl Clients {
    /// Whether another connection can be accepted, if only as one of the few that are allowed beyond the connection
    /// limit. May close connections to make that possible.
    pub(crate) fn can_accept(&mut self, now: Millis) -> bool {
        let capacity = self.connections_max + CLIENTS_REFUSED_MAX;
        if self.table.count() >= capacity {
            // If the surplus connections that are done stayed open, thousands of clients that never disconnect would
            // keep a health check waiting in the listen backlog.
            for key in self.surplus.clone() {
                if self.table.get(key).is_some_and(|client| client.connection.is_closable_surplus(now)) {
                    self.close(key);
                }
            }
        }
        if self.table.count() >= capacity {
            self.close_slow_surplus();
        }
        if self.table.count() >= capacity {
            self.close_least_valuable(now);
        }
        self.table.count() < capacity
    }

    /// Closes the least valuable connection. A large table closes several at once, because the scan is
    /// expensive. The order is:
    ///
    /// 1. connections that have not sent a required token within [`CLIENT_IDLE_MS_MIN`], idle or not, oldest
    ///    first;
    /// 2. connections that have been idle for at least that time, or only carry heartbeats, longest idle first.
    ///
    /// Younger connections without a token join the first group if more than half of the allowed connections
    /// have no token. Otherwise they stay: their first request may be on its way.
    fn close_least_valuable(&mut self, now: Millis) {
        let without_token =
            self.table.iter().filter(|(_, client)| client.connection.unauthenticated_since().is_some());
        let is_flooded = 2 * without_token.count() > self.connections_max;

        let mut closable = Vec::new();
        for (key, client) in self.table.iter() {
            if let Some(since) = client.connection.unauthenticated_since() {
                if is_flooded || now - since >= CLIENT_IDLE_MS_MIN {
                    closable.push((ClosingRank::Unauthenticated, since, key));
                }
            } else if let Some(since) = client.connection.idle_since()
                && !client.wants_read()
                && (now - since >= CLIENT_IDLE_MS_MIN || client.connection.is_expendable())
            {
                closable.push((ClosingRank::Idle, since, key));
            }
        }

        closable.sort_unstable();
        let batch_size = 1 + self.connections_max / 1024;
        for (.., key) in closable.into_iter().take(batch_size) {
            self.close(key);
        }
    }

    /// Adds a connection that was accepted on `user_port`. At the connection limit, a connection that is idle or lacks
    /// a required token is closed to make room. If there is none, the new connection is accepted beyond the limit.
    pub fn accept(&mut self, now: Millis, socket: Box<dyn Socket>) {
        if self.regular_count() >= self.connections_max {
            self.close_least_valuable(now);
        }
        let is_too_many = self.regular_count() >= self.connections_max;
        if is_too_many && self.warnings.permits(now) {
            log::warn!(
                "refusing clients: there are {} connections already, and none is idle; {}; check that \
                 client, or raise client_connections in keva.toml to allow more",
                self.connections_max,
                self.describe_largest_client()
            );
        }

        let mut connection = ClientConnection::new(now, Rc::clone(&self.context));
        connection.is_surplus = is_too_many;
        let key = self.table.insert(ClientSocket::new(socket, connection));
        let client = self.table.get_mut(key).expect("just inserted");
        match client.socket.register(Source::Client(key), self.context.limits.stall_timeout_ms) {
            Ok(()) => {
                if is_too_many {
                    self.surplus.insert(key);
                }
                self.work.touch(key, client);
            }
            Err(error) => {
                log::debug!("cannot set up a client's connection: {error}");
                self.table.remove(key);
            }
        }
    }

    /// Names the client with the most regular connections, and the address from which it has the most. Clients without
    /// a known token differ by their address.
    fn describe_largest_client(&self) -> String {
        let mut by_client: BTreeMap<String, BTreeMap<&str, usize>> = BTreeMap::new();
        for (_, client) in self.table.iter().filter(|(_, client)| !client.connection.is_surplus) {
            let name = match client.connection.usage() {
                Some(usage) if matches!(usage.kind(), TokenKind::Valid | TokenKind::Revoked) => {
                    usage.to_string()
                }
                _ => format!("the client at {}", client.address),
            };
            *by_client.entry(name).or_default().entry(&client.address).or_default() += 1;
        }

        let total = |addresses: &BTreeMap<&str, usize>| addresses.values().sum::<usize>();
        let Some((name, addresses)) = by_client.iter().max_by_key(|(_, addresses)| total(addresses)) else {
            return String::from("no client has one");
        };
        let (address, count) =
            addresses.iter().max_by_key(|(_, count)| **count).expect("it has a connection");
        format!("{name} has the most: {}, of which {count} are from {address}", total(addresses))
    }

    /// Decides whether a request may run on a surplus connection: one that was accepted beyond the connection limit.
    /// Requests on other connections always pass.
    pub(crate) fn admit_surplus(&mut self, ticket: Ticket, action: &Action) -> Result<(), Problem> {
        if self.surplus.is_empty() {
            return Ok(());
        }
        let key = self.waiting[&ticket].client;
        let options = action.options();
        if !self.surplus.contains(&key) || options.is_probe {
            return Ok(());
        }
        if options.waits || options.is_streamed {
            return self.promote(key);
        }

        // No client may have more of the reserve than it leaves free.
        let owner = self.waiting[&ticket].client_id;
        let busy = self
            .surplus
            .iter()
            .filter_map(|key| self.table.get(*key))
            .filter(|client| !client.tickets.is_empty());
        let owners: Vec<ClientId> = busy.map(ClientSocket::owner).collect();
        let own = owners.iter().filter(|other| **other == owner).count();
        if owners.len() + own > CLIENTS_REFUSED_MAX { Err(too_many_connections()) } else { Ok(()) }
    }

    /// Turns a connection that was accepted beyond the limit into a regular one. If there is no room, the client with
    /// the most regular connections loses one. Fails unless that client has at least two more than this connection's
    /// client.
    fn promote(&mut self, key: Key) -> Result<(), Problem> {
        if self.regular_count() >= self.connections_max {
            let owner = self.table.get(key).expect("it has a request").owner();
            let regular = self.table.iter().filter(|(_, client)| !client.connection.is_surplus);
            // The newest request goes: it is the last in its queue.
            let places = regular.map(|(key, client)| {
                (client.owner(), (client.tickets.first().copied().unwrap_or(Ticket(u64::MAX)), key))
            });
            let (_, displaced) = place_to_give_up(owner, places).ok_or_else(too_many_connections)?;
            self.close(displaced);
        }
        self.surplus.remove(&key);
        self.table.get_mut(key).expect("it has a request").connection.is_surplus = false;
        Ok(())
    }

    fn regular_count(&self) -> usize {
        self.table.count() - self.surplus.len()
    }

    /// The request among `others` that must end to make space for the request `ticket`, if any.
    pub(crate) fn displaced_by(
        &self,
        ticket: Ticket,
        others: impl Iterator<Item = Ticket>,
    ) -> Option<Ticket> {
        let places = others.filter_map(|other| Some((self.waiting.get(&other)?.client_id, other)));
        place_to_give_up(self.waiting[&ticket].client_id, places)
    }

    /// Closes one of the connections that were accepted beyond the connection limit, and that only wait for their
    /// client to send or read. It is taken from the client with the most such connections.
    fn close_slow_surplus(&mut self) {
        let surplus = self.surplus.iter().filter_map(|key| Some((*key, self.table.get(*key)?)));
        let slow =
            surplus.filter(|(_, client)| client.tickets.is_empty() && client.connection.is_transferring());
        if let Some(key) =
            place_to_give_up(ClientId::default(), slow.map(|(key, client)| (client.owner(), key)))
        {
            self.close(key);
        }
    }
}

/// Chooses the connection or request to evict in favour of the client `newcomer`. Finds the client that owns the most
/// `places`, and returns its last one in sort order. `None` if that client would be left with fewer than `newcomer`.
fn place_to_give_up<T: Ord>(newcomer: ClientId, places: impl Iterator<Item = (ClientId, T)>) -> Option<T> {
    let mut by_client: BTreeMap<ClientId, Vec<T>> = BTreeMap::new();
    for (client, place) in places {
        by_client.entry(client).or_default().push(place);
    }
    let own = by_client.get(&newcomer).map_or(0, Vec::len);
    let most = by_client.into_values().max_by_key(Vec::len)?;
    if most.len() < own + 2 {
        return None;
    }
    most.into_iter().max()
}

fn too_many_connections() -> Problem {
    Problem::new(
        Status::SERVICE_UNAVAILABLE,
        "too-many-connections",
        "this node has too many connections; try again in a moment, or use another node",
    )
}
