//! Keva: a replicated, linearizable key-value store that can be used with curl.
//!
//! Each node runs one thread with one poll loop. Helper threads without any state wait for the disk. The nodes agree on a
//! log of writes with the [Raft](https://raft.github.io) protocol, and each applies that log to its keys, which are in memory.
//!
//! The library is public only for Keva's own tests.
//!
//! # Modules
//!
//! ```text
//! a request          bytes -> http -> api -> server -> replica -> raft -> storage
//!                                                                   `---> peer -> the other nodes
//! a committed entry  kv -> replica -> server -> api -> http -> bytes
//! ```
//!
//! | module | what it is |
//! |---|---|
//! | [`server`] | the poll loop and the connections of clients; [`Step`](server::node::Step) describes one turn |
//! | [`http`] | HTTP/1.1 messages, without sockets |
//! | [`api`] | routes, rights and responses; its documentation says **how to add an operation** |
//! | [`watch`] | streams of changes, and requests that wait for a change |
//! | [`peer`] | links to the other nodes: finding, greeting, encrypting, frames |
//! | [`net`] | sockets, TLS, name look-ups |
//! | [`replica`] | one node without sockets, files and clock: requests in flight, joining, removing, transferring leadership |
//! | [`raft`] | the protocol; its documentation explains it, and each file in `tests/raft/stories` shows one case |
//! | [`kv`] | the state machine: commands, and what they do to keys |
//! | [`storage`] | the log, the hard state and snapshots on disk; recovery after a crash |
//! | [`metrics`] | counters for `/metrics`; its documentation says **how to add a metric** |
//! | [`cli`], [`stopped`] | the client commands, and the commands that read the files of a stopped node |
//! | [`config`], [`secrets`] | flags and keva.toml; the cluster's secret, tokens and certificates |
//! | [`help`], [`logging`] | the manual; log lines that never block the loop |
//! | [`limits`], [`util`] | every bound, by name; time as a number, seeded randomness, stable hashes |
//!
//! `raft`, `kv` and `replica` are deterministic. They never read a clock, open a socket or a file, or draw random numbers of
//! their own: time, seeds and storage are arguments. This lets the simulator run exactly the code that users run.
//! `tests/layering` checks that, and which module may import which. `scripts/check.sh --help` lists all checks.
//!
//! # One write
//!
//! 1. A `PUT` arrives at any node. [`api`] turns it into a [`Command`](kv::command::Command).
//! 2. The [`replica`] gives the command a sequence number. A leader proposes it; a follower forwards it to the leader.
//! 3. The leader appends it to its log, and sends it to the followers while its own disk syncs. One `fdatasync` covers all
//!    entries that arrived during the previous one. The log is written with `pwrite` and read through a read-only memory map.
//! 4. The entry is committed when a majority of the voters has synced it. Every node then applies it.
//! 5. The node that received the `PUT` recognizes its sequence number, and answers the client.
//!
//! If the leader changes meanwhile, that node sends the command again, and the state machine skips commands that it has
//! already applied. So a client sees a fail-over as a pause, not as an error.
//!
//! Each layer has its own word. [`api`] parses an HTTP request into an *action*. A connection passes the action on as a
//! *call*, which adds an ID. The replica returns a *reply*, and [`api`] renders that as the HTTP *response*.
//!
//! # One read
//!
//! 1. All reads that arrive in one turn share one `ReadIndex` request to the leader.
//! 2. The leader notes its commit index, and confirms with a majority that it is still the leader. That takes a round of
//!    heartbeats, unless the leader and the asking node already are a majority. No clock is trusted.
//! 3. The asking node applies the log up to that index, and answers from its own keys.
//!
//! # Glossary
//!
//! Term, log, entry, commit index, leader, follower, candidate and snapshot mean what they mean in the Raft paper.
//!
//! | word | meaning |
//! |---|---|
//! | node | a working directory and the program that runs on it; it has a name, chosen by the operator, and a random ID |
//! | process | one run of a node, from start to exit; its `ProcessId` shows when a disk was replaced by an older copy |
//! | incarnation | how many times a node has been started on its working directory |
//! | peer | another node, as seen from this one |
//! | link | a TCP connection to or from a peer; it is *up* once both sides have sent their greeting |
//! | greeting | the first message on a link, in which a node identifies itself |
//! | member | a node that the configuration lists |
//! | configuration | the members, as an entry of the Raft log; not to be confused with keva.toml |
//! | voter | a member that counts towards a majority |
//! | learner | a member without a vote; its public state is `copy` |
//! | spare | a learner that is up to date, and gets a vote when the cluster needs one; a *spare file* is an unused log file |
//! | read-only node | a learner with `votes = false`, which never gets a vote |
//! | bootstrap | how a node without a cluster founds one or joins one |
//! | transfer | the leader makes another voter the leader |
//! | level | the version of the formats that all members know; it rises with the first write that needs a new format |
//! | stored token | a token whose hash is in the replicated state (`keva access`), not in keva.toml |
//! | turn | one pass of the poll loop |
//! | ticket | the number of a client's request within a node |
//! | origin | the node that received a write from its client |
//! | standstill | a time in which the process did not read its sockets, for example because it was suspended |
//! | revision | the index of the entry that last changed a key |
//! | logical time | the leader's time, recorded in the log; keys expire by it |
//! | time to live, TTL | how long a key exists after its last write |
//! | subscription | the keys that a watch or a waiting request follows |
//! | denial | a refusal because of a stored token; it is sent only after a read barrier |
//! | read barrier | a linearizable read without a key: it proves that this node has missed no change |
//! | hard state | the term, the vote and the commit index, as stored on disk |
//! | helper | a thread that writes and syncs files for the poll loop |
//! | maintenance | periodic work on the disk that no request waits for |
//! | set aside | move damaged or outdated files out of use; the node then rejoins under a new ID |

pub mod api;
pub mod cli;
pub mod config;
pub mod help;
pub mod http;
pub mod kv;
pub mod limits;
pub mod logging;
pub mod metrics;
pub mod net;
pub mod peer;
pub mod raft;
pub mod replica;
pub mod secrets;
pub mod server;
pub mod stopped;
pub mod storage;
pub mod util;
pub mod watch;
