//! The limits that several files share or that depend on each other, and the defaults and ranges of the
//! settings in `config`. The module `relations` checks at compile time that they fit together. A limit with
//! one user stands beside it.
//!
//! A name contains its unit: `BYTES`, or `MS` for milliseconds. All other limits are counts.
//!
//! The first section has no limits, but names and formats for modules that must not import each other.

pub mod levels;
pub(crate) mod memory;
mod relations;
pub mod revisions;

// ---- names and formats that modules share -----------------------------------------------------------------

/// The placeholder for a node that was not told its own address. It is replaced by the address at which peers
/// see the node.
pub const ADDRESS_UNKNOWN: &str = "0.0.0.0";
/// The name of the administrator's token.
pub(crate) const ROOT_TOKEN_NAME: &str = "root";
/// The first bytes of every backup. The version of its format follows.
pub(crate) const BACKUP_BEGINNING: &str = "{\"keva_snapshot\":";
/// The only version of the format of a backup.
pub(crate) const BACKUP_FORMAT_VERSION: u32 = 1;

// ---- limits that must be equal on all nodes ---------------------------------------------------------------
//
// These limits decide the result of a command that is already in the log, or whether commands and snapshots
// can be decoded. Nodes with different values would diverge after the same log, or one would stop at an entry
// that the others accept. To change one, add a new payload version (`kv::payload`), and a new snapshot
// version (`kv::snapshot`) if the limit affects snapshots. The old version must keep the old value. A test
// next to the payload version pins the values.

/// Longest key, in bytes of UTF-8. Percent-encoded keys must fit in a request line.
pub const KEY_BYTES_MAX: usize = 1024;
/// Largest `max_value_size`, in bytes. A value is one log entry, and delays all later entries while it is
/// sent and synced.
pub const VALUE_BYTES_MAX: usize = 16 << 20;
/// Longest content type stored with a value, in bytes. Type and subtype have at most 127 characters each.
pub const CONTENT_TYPE_BYTES_MAX: usize = 256;
/// The maximum number of revisions in one `If-Match` or `If-None-Match` header. They are part of
/// [`COMMAND_OVERHEAD_BYTES_MAX`].
pub const CONDITION_REVISIONS_MAX: usize = 16;
/// Longest `Idempotency-Key`, in bytes. A UUID or a SHA-256 in hexadecimal fits.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;
/// How long an outcome is kept under its idempotency key, in milliseconds of logical time, unless a limit on the number
/// or size of outcomes evicts it first. Clients must stop retrying before then.
pub const IDEMPOTENCY_MS_MIN: u64 = 10 * 60 * 1000;
/// The maximum number of outcomes of writes that are stored under idempotency keys, to bound memory and snapshots.
/// Above this, the oldest is evicted. At up to 109 such writes per second, each outcome is kept for the full ten
/// minutes.
pub const IDEMPOTENCY_RECORDS_MAX: usize = 64 << 10;
/// The maximum number of bytes of all outcomes that are stored under idempotency keys. Above this, the oldest is
/// evicted.
pub const IDEMPOTENCY_BYTES_MAX: usize = 16 << 20;
/// Largest stored outcome, in bytes, so that one outcome cannot evict all others. A transaction with an
/// idempotency key that would read more is refused.
pub const IDEMPOTENT_OUTCOME_BYTES_MAX: usize = 2 << 20;
/// Longest time to live, in milliseconds: ten years.
pub const TTL_MS_MAX: u64 = 10 * 365 * 24 * 3600 * 1000;
/// The maximum number of keys that one entry expires, so that it is applied quickly. Further keys go into the next
/// entry.
pub const EXPIRIES_MAX: usize = 256;
/// The maximum number of keys that one renewal renews. One entry can expire them all.
pub const RENEWED_KEYS_MAX: usize = EXPIRIES_MAX;
/// The maximum number of keys, with or without a time to live, below a prefix that is renewed.
pub const RENEWED_PREFIX_KEYS_MAX: usize = 10_000;
/// For this many milliseconds after a renewal was logged, the leader renews the key in memory.
pub const LEASE_HORIZON_MS: u64 = 10 * 60 * 1000;
/// The maximum number of slots of one lock, that is, of holders at a time.
pub const SLOTS_MAX: u32 = 1_000;
/// The maximum number of waiters in the queue of one lock.
pub const QUEUE_WAITERS_MAX: usize = 1_024;
/// The maximum number of bytes of memory for the waiters of all locks. A single log entry may grant all of them their
/// locks.
pub const QUEUES_BYTES_MAX: u64 = 4 << 20;
/// How many of the latest grants of locks to waiters can be undone because their client is gone. The key of an older
/// one stays until it expires.
pub const RECENT_GRANTS_MAX: usize = 1_024;
/// Bytes for the versions of all keys, until `keva history --keep` sets another size.
pub const VERSIONS_BYTES_DEFAULT: u64 = 8 << 20;
/// Largest size for `keva history --keep`. A snapshot copies the list of all versions in one step.
pub const VERSIONS_BYTES_MAX: u64 = 256 << 20;
/// Bytes of memory that a version needs besides its key, value and content type.
pub const VERSION_OVERHEAD_BYTES: u64 = 320;
/// Further bytes of memory for a version whose value had a time to live.
pub const VERSION_DEADLINE_BYTES: u64 = 64;
/// The maximum number of versions of one key. Their summaries must fit in one record of the index.
pub const KEY_VERSIONS_MAX: usize = 55;
/// The maximum number of versions of one key below format level 6.
pub const KEY_VERSIONS_MAX_BELOW_LEVEL_6: usize = 10;
/// The maximum number of keys and prefixes for which the history notes that it has dropped a deletion.
pub const LOST_DELETIONS_MAX: usize = 256;
/// The maximum number of tokens that a cluster stores, not counting root.
pub const TOKENS_MAX: usize = 1_000;
/// The maximum number of prefixes in the rights of one stored token.
pub const TOKEN_PREFIXES_MAX: usize = 64;
/// The maximum number of bytes in all prefixes of one stored token.
pub const TOKEN_PREFIX_BYTES_MAX: usize = 4_096;
/// The largest quota of a token, in bytes.
pub const QUOTA_BYTES_MAX: u64 = 1 << 40;
/// The bytes by which the small locks and reports of a token may exceed its quota.
pub const QUOTA_OVERDRAFT_BYTES: u64 = 256 << 10;
/// The time before a token's end from which the status names it, in seconds.
pub(crate) const TOKEN_END_NOTICE_S: u64 = 7 * 24 * 3600;
/// The maximum number of operations in a transaction (`then` and `else` together), and also of its conditions. A
/// transaction is applied in one step.
pub const TRANSACTION_OPERATIONS_MAX: usize = 1000;
/// The maximum number of keys that the prefixes in a transaction's conditions may have together, and also the prefixes
/// that it deletes.
pub const TRANSACTION_PREFIX_KEYS_MAX: usize = 10_000;
/// The maximum number of bytes of values that one transaction may read. The largest value fits.
pub const TRANSACTION_READ_BYTES_MAX: usize = 16 << 20;
/// The maximum number of bytes that a command adds to its key, value and content type: numbers, field names,
/// conditions, the idempotency key, the attribution.
pub(crate) const COMMAND_OVERHEAD_BYTES_MAX: usize = 1024;
/// Largest payload of a log entry, in bytes: a write of the largest key and value.
pub const PAYLOAD_BYTES_MAX: usize =
    VALUE_BYTES_MAX + KEY_BYTES_MAX + CONTENT_TYPE_BYTES_MAX + COMMAND_OVERHEAD_BYTES_MAX;
/// Largest term, index, start counter or file number that is accepted from a disk or a peer. No node ever
/// reaches it, and it leaves headroom so that incrementing cannot overflow.
pub const COUNTER_MAX: u64 = u64::MAX >> 1;

// ---- limits that may differ between nodes -----------------------------------------------------------------

/// Default of `max_value_size`, in bytes. Small hosts handle it without delaying other writes much.
pub const VALUE_BYTES_DEFAULT: usize = 1 << 20;
/// A transaction's JSON may have this many bytes, or `max_value_size` if that is more. A node needs about eight times as
/// much memory for it.
pub const TRANSACTION_BODY_BYTES: usize = 4 << 20;
/// The same on a node with less memory than [`LARGE_TRANSACTION_MEMORY_BYTES_MIN`].
pub const TRANSACTION_BODY_BYTES_MIN: usize = 1 << 20;
/// The least memory limit with which a node accepts a transaction of [`TRANSACTION_BODY_BYTES`].
pub const LARGE_TRANSACTION_MEMORY_BYTES_MIN: u64 = 64 << 20;
/// Default number of keys in one page of a listing.
pub const PAGE_KEYS_DEFAULT: usize = 1000;
/// The maximum number of keys that a client may request in one page. A page is built in one turn.
pub const PAGE_KEYS_MAX: usize = 10_000;
/// The maximum number of bytes of a key range that is read whole, at one revision. The limit applies both to the keys
/// and values, counted as for a page, and to the response. The largest value fits, and the response is no larger than
/// the memory that a node reserves for uses other than keys.
pub(crate) const WHOLE_RANGE_BYTES_MAX: usize = VALUE_BYTES_MAX + (1 << 20);
/// The maximum number of bytes of old versions of keys that are kept while a member's disk is full.
pub const VERSIONS_BYTES_ON_ONE_FULL_DISK: u64 = 1 << 20;
/// The maximum number of bytes of old versions of keys that are kept while no voter with free disk space can lead.
pub const VERSIONS_BYTES_ON_FULL_DISK: u64 = 64 << 10;
/// Default of `history_size`: bytes of past changes that a node keeps for watches.
pub const RECENT_CHANGES_BYTES_DEFAULT: usize = 8 << 20;
/// Smallest `history_size`, in bytes.
pub const RECENT_CHANGES_BYTES_MIN: usize = 64 << 10;

/// The maximum number of nodes in a cluster. Each further voter makes writes slower.
pub const NODES_MAX: usize = 9;
/// The maximum number of members in one configuration. While nodes are being replaced, it holds both the old and the
/// new ones.
pub(crate) const MEMBERS_MAX: usize = 2 * NODES_MAX;
/// The maximum number of peers that a node lists when it reports its links to other nodes, and also of peers whose
/// reports it passes on. All fit in a frame's header.
pub const REPORTED_PEERS_MAX: usize = MEMBERS_MAX - 1;
/// Longest node identity, in bytes. Any host name fits.
pub const IDENTITY_BYTES_MAX: usize = 255;
/// The default port for other nodes.
pub(crate) const KEVA_PORT_DEFAULT: u16 = 8370;
/// The default port for HTTP clients.
pub(crate) const USER_PORT_DEFAULT: u16 = 8380;

/// The maximum number of bytes of entries in one AppendEntries, so that building it does not stall a turn. A larger
/// entry is sent alone.
pub const APPEND_ENTRIES_BYTES_MAX: usize = 512 << 10;
/// The maximum number of unacknowledged bytes of entries for one peer. One message is always allowed. Must stay well
/// below [`PEER_SEND_BYTES_MAX`].
pub const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
/// The maximum number of ReadIndex contexts that a leader keeps for each requesting node, to bound its memory.
pub(crate) const READ_CONTEXTS_MAX: usize = 64;
/// The maximum number of ReadIndex contexts that one node has open. Reads that arrive meanwhile share the next context.
pub const READ_CONTEXTS_ASKED_MAX: usize = 8;
/// The maximum number of bytes of forwarded proposals in one message. A larger proposal is sent alone.
pub const FORWARD_BYTES_MAX: usize = 512 << 10;

/// The maximum number of payload bytes of unanswered client writes on one node. Above this, clients get 503. The
/// largest value must fit.
pub const WRITES_IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
/// The maximum number of bytes for a write to count as small, including the estimated work of applying it. A larger
/// write may have to wait in the queue of large writes.
pub(crate) const SMALL_WRITE_BYTES_MAX: usize = 4 << 10;
/// The maximum number of unanswered client writes on one node, to bound memory. Above this, clients get 503.
pub const WRITES_IN_FLIGHT_MAX: usize = 16 << 10;
/// The maximum number of payload bytes of forwarded writes that a leader holds while it cannot propose them. More are
/// dropped.
pub(crate) const FORWARDS_HELD_BYTES_MAX: usize = 64 << 20;
/// The maximum number of bytes of committed entries applied in one turn, to keep turns short. At least one entry is
/// always applied.
pub const APPLY_BYTES_PER_TURN_MAX: usize = 4 << 20;
/// Each key that an entry changes counts as at least this many bytes of `APPLY_BYTES_PER_TURN_MAX`.
pub(crate) const APPLY_BYTES_PER_CHANGED_KEY: usize = 1 << 10;
/// Each key, waiter or version that an entry only looks at counts as this many bytes of `APPLY_BYTES_PER_TURN_MAX`.
pub(crate) const APPLY_BYTES_PER_SCANNED_KEY: usize = 128;

/// Longest request head (request line and headers), in bytes. Above this, clients get 431.
pub const REQUEST_HEAD_BYTES_MAX: usize = 16 << 10;
/// Longest request line, in bytes without CRLF. Above this, clients get 414. A listing names up to four keys,
/// and percent-encoding triples their length, so every page can be requested.
pub const REQUEST_LINE_BYTES_MAX: usize = 4 * 3 * KEY_BYTES_MAX + (1 << 10);
/// The maximum number of headers in a request. Above this, clients get 431. Browsers and proxies send far fewer.
pub(crate) const REQUEST_HEADERS_MAX: usize = 64;
/// The maximum number of unanswered requests on one connection. Above this, the node stops reading from it.
pub const PIPELINED_REQUESTS_MAX: usize = 64;
/// After the last response, input is discarded until the client has been silent for this many milliseconds.
/// Closing earlier could reset the connection before the client reads the response.
pub const LINGER_MS: u64 = 5_000;
/// Default of `request_timeout`, in milliseconds. It is longer than the default election timeout.
pub(crate) const REQUEST_TIMEOUT_MS_DEFAULT: u64 = 5_000;
/// A node trusts its copy of the stored tokens for this many milliseconds after it was known to be up to
/// date.
pub(crate) const TOKENS_TRUSTED_MS: u64 = 900;
/// Longest request timeout, in milliseconds.
pub const REQUEST_TIMEOUT_MS_MAX: u64 = 300_000;

/// Largest frame on a peer link, in bytes without its fixed prefix. The largest entry must fit.
pub const FRAME_BYTES_MAX: usize = PAYLOAD_BYTES_MAX + (1 << 20);
/// Largest frame header, in bytes. The header is the whole message except its entries and payloads.
pub const FRAME_HEADER_BYTES_MAX: usize = 4 << 10;
/// Largest greeting on a peer link, in bytes without its fixed prefix. It is small because the sender is not
/// yet trusted.
pub const GREETING_BYTES_MAX: usize = 2 << 10;
/// Longest version text or refusal reason in a greeting, in bytes.
pub const GREETING_TEXT_BYTES_MAX: usize = 512;
/// Milliseconds after dialling or accepting a peer link within which its handshake must finish.
pub(crate) const GREETING_TIMEOUT_MS: u64 = 2_000;
/// A broken peer link is dialled again at once, then after this many milliseconds. The pause doubles up to
/// [`PEER_REDIAL_MS_MAX`].
pub(crate) const PEER_REDIAL_MS_MIN: u64 = 5;
/// After a peer has been unreachable for this many milliseconds, the node tries its last seen address and
/// asks other nodes for its address.
pub const ADDRESS_TIMEOUT_MS: u64 = 10_000;
/// Longest pause between two attempts to dial a peer, in milliseconds. A restarted peer is found within this
/// time.
pub(crate) const PEER_REDIAL_MS_MAX: u64 = 1_000;
/// A link that closes within this many milliseconds counts as a failed attempt, so the backoff keeps growing.
pub(crate) const PEER_SETTLED_MS: u64 = 1_000;
/// A peer whose host acknowledges no data for this many heartbeat intervals is dialled again, within the bounds
/// `PEER_SILENCE_MS_MIN` and `PEER_SILENCE_MS_MAX`. TCP doubles its retransmission timeout, and would notice late that
/// the network is back.
pub(crate) const PEER_SILENCE_HEARTBEATS: u64 = 3;
/// Longest time that a link waits for the peer's host to acknowledge data, in milliseconds: see
/// [`PEER_SILENCE_HEARTBEATS`]. A host that sends nothing for this long and ignores keepalive probes also counts as
/// gone.
pub const PEER_SILENCE_MS_MAX: u64 = 10_000;
/// When links time out repeatedly, their timeout grows by up to this factor. The result stays below an
/// election timeout. Otherwise, after a longer partition, queued heartbeats would make followers wait for a
/// leader that has stepped down.
pub(crate) const PEER_SILENCE_FACTOR_MAX: u64 = 3;

/// Milliseconds that a client connection above the connection limit gets for its handshake and request, while further
/// connections wait to be accepted.
pub(crate) const SURPLUS_TIMEOUT_MS: u64 = 200;
/// The maximum number of bytes read from all clients in one turn. Peers are served first, so this bounds how long they
/// wait.
pub(crate) const CLIENTS_READ_BYTES_PER_TURN_MAX: usize = 4 << 20;
/// The maximum number of bytes written to one client in one turn, so that one client cannot delay the others.
pub(crate) const CLIENT_WRITE_BYTES_PER_TURN_MAX: usize = 1 << 20;
/// The maximum number of connections above the configured limit that are accepted to get an error. Further ones wait in
/// the listen queue.
pub(crate) const CLIENTS_REFUSED_MAX: usize = 64;
/// The maximum number of bytes of unsent events for one watcher. Further events stay in the history until the watcher
/// reads. A larger event is sent alone.
pub const WATCH_BUFFER_BYTES_MAX: usize = 64 << 10;
/// The maximum number of bytes of events delivered to all watchers in one turn, counting [`WATCH_CHANGE_BYTES`] for
/// each change examined.
pub const WATCH_BYTES_PER_TURN_MAX: usize = 4 << 20;
/// The cost of examining one change, in bytes of `WATCH_BYTES_PER_TURN_MAX`.
pub(crate) const WATCH_CHANGE_BYTES: usize = 64;
/// The maximum number of streams written and long polls answered in one turn. Each needs a system call.
pub(crate) const WATCHERS_PER_TURN_MAX: usize = 256;
/// The maximum number of changes that one lagging watcher examines before the next watcher is served.
pub(crate) const WATCH_CHANGES_PER_SLICE_MAX: usize = 1024;
/// A watch stream that was idle for this many milliseconds gets a keepalive: a comment line with the revision. Users
/// rely on one within 15 seconds.
pub const WATCH_COMMENT_MS: u64 = 10_000;
/// Milliseconds after which an idle watch stream gets a keepalive, if its request has the header `Keva-Heartbeat`.
pub(crate) const WATCH_HEARTBEAT_MS: u64 = 750;
/// The keepalive comments of idle watch streams are due at multiples of this many milliseconds. Many streams can then
/// share one read barrier, the check that this node has missed no change.
pub const WATCH_COMMENT_GRID_MS: u64 = 250;
/// Bytes of a backup or a streamed listing that are encoded at once. One large value can exceed this.
pub const BACKUP_PIECE_BYTES: usize = 64 << 10;
/// The maximum number of watches and long polls on one node. Above this, clients get 503. Every connection must be able
/// to watch.
pub(crate) const WATCHERS_MAX: usize = 128 << 10;
/// Longest time that a request may wait for a change, in milliseconds.
pub const WAIT_MS_MAX: u64 = 300_000;
/// The maximum number of bytes read with one system call.
pub(crate) const READ_BYTES_MAX: usize = 64 << 10;
/// Interval between two rounds of maintenance, in milliseconds.
pub const MAINTENANCE_PAUSE_MS: u64 = 1_000;
/// A process that has not polled its sockets for this many milliseconds was stalled. Even an idle process
/// polls in every round of maintenance.
pub const STANDSTILL_MS: u64 = 2 * MAINTENANCE_PAUSE_MS;
/// Longest clean shutdown, in milliseconds. Then the process exits, even if requests are still waiting.
pub(crate) const SHUTDOWN_MS_MAX: u64 = 8_000;
/// During a clean shutdown, an idle connection stays open for this many milliseconds. A request that is
/// already on its way then gets a reply instead of an unknown outcome.
pub const SHUTDOWN_GRACE_MS: u64 = 200;
/// The maximum number of entries in each list of problem peers, such as nodes whose link was refused by either side, or
/// nodes of another cluster that began with the same data (`keva recover`). It bounds the memory that unknown nodes can
/// use.
pub(crate) const REFUSALS_REMEMBERED_MAX: usize = 3 * NODES_MAX;

/// The maximum number of unsent bytes for one peer. Above this, the link is reset and the protocol starts again on a
/// new one.
pub(crate) const PEER_SEND_BYTES_MAX: usize = 64 << 20;

/// Largest snapshot content, in bytes. A larger one is handled like a full disk. Snapshot files are
/// memory-mapped: a 32-bit process has at most 4 GiB of address space, and maps two snapshots while one
/// replaces the other.
pub(crate) const SNAPSHOT_BYTES_MAX: u64 = if cfg!(target_pointer_width = "32") { 1 << 30 } else { 1 << 42 };
/// Bytes in one snapshot chunk: the unit of checksums, of messages and, unless the log grows fast, of syncs.
/// Larger chunks slow down the log's syncs.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 << 10;
/// Backoff after a peer refuses entries or a snapshot, in milliseconds. It doubles with each further refusal, up to
/// `REFUSAL_PAUSE_MS_MAX`.
pub(crate) const REFUSAL_PAUSE_MS_MIN: u64 = 100;
/// Bytes of a new snapshot that one turn normally writes. This needs at most one sync.
pub const SNAPSHOT_SLICE_BYTES: usize = 256 << 10;
/// The maximum number of bytes of a new snapshot that one turn writes while the log grows fast.
pub const SNAPSHOT_PART_BYTES_MAX: usize = 1 << 20;
/// At least this many bytes of a new snapshot are written for each byte of log growth, so that the snapshot
/// keeps up.
pub const SNAPSHOT_BYTES_PER_LOG_BYTE: usize = 4;
/// A node that must read at least this many bytes at startup logs that, so that it does not seem to hang.
pub(crate) const RECOVERY_NOTICE_BYTES_MIN: u64 = 64 << 20;
/// With much data, a snapshot is taken when the log reaches the size of the data divided by this number. While the
/// snapshot is written and verified, the disk holds two snapshots, and the log grows further by up to the size of the
/// data divided by [`SNAPSHOT_BYTES_PER_LOG_BYTE`].
pub(crate) const SNAPSHOT_DATA_BYTES_PER_LOG_BYTE: u64 = 3;
/// While a peer catches up from a snapshot, the next snapshot waits until the log has this many eighths of
/// the data size. With two snapshots and further log growth, disk use stays within three times the data.
pub(crate) const SNAPSHOT_DELAY_EIGHTHS: u64 = 5;
/// The maximum number of doublings of the backoff after snapshots fail verification. A retry comes after a pause, or
/// earlier if the log has grown enough. Each further failure doubles the pause and the required growth, up to 17
/// minutes and 64 MiB.
pub const SNAPSHOT_DAMAGE_DOUBLINGS_MAX: u32 = 10;
/// Smallest `snapshot_log_size`, in bytes.
pub const SNAPSHOT_LOG_BYTES_MIN: u64 = 1 << 20;
/// Bytes of entries that stay in the log although the snapshot covers them, so that a slightly lagging peer
/// needs no snapshot.
pub(crate) const LOG_MARGIN_BYTES: u64 = 4 << 20;
/// Interval between a new node's join requests, in milliseconds.
pub const JOIN_PAUSE_MS: u64 = 250;
/// A member that has been silent for this many milliseconds is replaced by a new node with the same identity.
/// A new node at the same address waits only for an election timeout.
pub const REPLACEMENT_SILENCE_MS: u64 = 30_000;
/// Bytes per second that the scrubber reads to verify files. The rate is low so that requests are not
/// delayed.
pub(crate) const SCRUB_BYTES_PER_SECOND: usize = 1 << 20;

/// Default size of a log segment file, in bytes. A larger record gets a segment of its own size.
pub const SEGMENT_BYTES: usize = 4 << 20;
/// Smallest `segment_size`, in bytes.
pub const SEGMENT_BYTES_MIN: usize = 1 << 20;
/// Largest `segment_size`, in bytes. Segments are preallocated, so this much is written at once.
pub const SEGMENT_BYTES_MAX: usize = 256 << 20;
/// `segment_size` is a multiple of this many bytes, so that two segments never share a disk block.
pub const SEGMENT_BYTES_UNIT: usize = 4096;

/// Default of `client_connections`. It stays well below the 1,024 open files that most systems allow a
/// process.
pub(crate) const CLIENT_CONNECTIONS_DEFAULT: usize = 512;
/// Largest `client_connections`.
pub const CLIENT_CONNECTIONS_MAX: usize = 65_536;
/// Smallest `request_timeout`, in milliseconds.
pub const REQUEST_TIMEOUT_MS_MIN: u64 = 10;
/// Default of `idle_timeout`: milliseconds for a client to begin its next request before its connection is
/// closed.
pub(crate) const IDLE_TIMEOUT_MS_DEFAULT: u64 = 120_000;
/// Default of `head_timeout`: milliseconds for a client to send a whole request head.
pub(crate) const HEAD_TIMEOUT_MS_DEFAULT: u64 = 10_000;
/// Smallest idle, head or stall timeout, in milliseconds.
pub const CLIENT_TIMEOUT_MS_MIN: u64 = 100;
/// Largest idle, head or stall timeout, in milliseconds.
pub const CLIENT_TIMEOUT_MS_MAX: u64 = 3_600_000;

/// The maximum number of bytes of appended records that are buffered for the turn's single write. Above this, they are
/// written at once.
pub const LOG_BUFFER_BYTES_MAX: usize = 256 << 10;

/// Smallest `wait_time`, the base of the election timeout, in milliseconds.
pub const ELECTION_TIMEOUT_MS_MIN: u64 = 50;
/// Largest `wait_time`, in milliseconds.
pub const ELECTION_TIMEOUT_MS_MAX: u64 = 300_000;
/// Default of `wait_time`, in milliseconds. It must exceed the pauses of slow disks and networks.
pub const ELECTION_TIMEOUT_MS_DEFAULT: u64 = 3_000;
/// Heartbeats per election timeout, so that a few lost heartbeats do not start an election.
pub const HEARTBEATS_PER_ELECTION_TIMEOUT: u64 = 10;
/// When the leader's process is known to have exited, the first pre-vote starts after one to two times this
/// many milliseconds. Each further attempt waits up to twice as long, until the normal election timeout is
/// reached.
pub const LEADER_LOST_PAUSE_MS: u64 = 20;
