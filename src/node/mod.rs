//! A node: the replicated key-value store itself. Start with [`server`], which has the poll loop.
//!
//! | module | what it does |
//! |---|---|
//! | [`server`] | the poll loop, and the connections of clients; `Step` lists the steps of one turn |
//! | [`api`] | routes, rights, responses and the console; `integrations` has the protocols of Terraform and Patroni |
//! | [`peer`] | links to the other nodes: discovery, greeting, encryption, frames |
//! | [`watch`] | streams of changes, and requests that wait for a change |
//! | [`metrics`] | the counters of `/metrics` |
//! | [`http`] | HTTP/1.1 messages, without sockets |
//! | [`net`] | sockets, TLS, name lookups |
//! | [`replica`] | a node without sockets, files and clock: waiting requests, expiry, renewals, joining, removal |
//! | [`kv`] | the state machine: commands, what they do to keys, and the versions that they leave |
//! | [`storage`] | the memory-mapped log, the hard state and snapshots; recovery after a crash |
//! | [`raft`] | the protocol: elections, replication, and the commit rule |
//!
//! A module imports only those below it. `raft`, `kv` and `replica` are the *core*: they have no clock, randomness or
//! I/O, so the simulator can run them.

pub mod api;
pub mod http;
pub mod kv;
pub mod metrics;
pub mod net;
pub mod peer;
pub mod raft;
pub mod replica;
pub mod server;
pub mod storage;
pub mod watch;
