//! All fixed limits, and the defaults and ranges of the settings in `config`. The module `relations` checks at compile time
//! that they fit together.
//!
//! A name contains its unit: `BYTES`, or `MS` for milliseconds. All other limits are counts.

mod relations;

// ---- limits that must be equal on all nodes -------------------------------------------------------------------------
//
// These limits decide the result of a command that is already in the log, or whether commands and snapshots can be decoded.
// Nodes with different values would diverge after the same log, or one would stop at an entry that the others accept. To
// change one, add a new payload version (`kv::payload`), and a new snapshot version (`kv::snapshot`) if the limit affects
// snapshots. The old version must keep the old value. A test next to the payload version pins the values.

/// Longest key, in bytes of UTF-8. Percent-encoded keys must fit in a request line.
pub const KEY_BYTES_MAX: usize = 1024;
/// Largest `max_value_size`, in bytes. A value is one log entry, and delays all later entries while it is sent and synced.
pub const VALUE_BYTES_MAX: usize = 16 << 20;
/// Longest content type stored with a value, in bytes. Type and subtype have at most 127 characters each.
pub const CONTENT_TYPE_BYTES_MAX: usize = 256;
/// Most revisions in one `If-Match` or `If-None-Match` header. They are part of [`COMMAND_OVERHEAD_BYTES_MAX`].
pub const CONDITION_REVISIONS_MAX: usize = 16;
/// Longest `Idempotency-Key`, in bytes. A UUID or a SHA-256 in hexadecimal fits.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;
/// How long an outcome is kept under its idempotency key, in milliseconds of logical time, unless a limit below evicts it
/// first. Clients must stop retrying before then.
pub const IDEMPOTENCY_MS_MIN: u64 = 10 * 60 * 1000;
/// Most stored outcomes, to bound memory and snapshots. Above this, the oldest is evicted.
pub const IDEMPOTENCY_RECORDS_MAX: usize = 64 << 10;
/// Most bytes of all stored outcomes. Above this, the oldest is evicted.
pub const IDEMPOTENCY_BYTES_MAX: usize = 16 << 20;
/// Largest stored outcome, in bytes, so that one outcome cannot evict all others. A transaction with an idempotency key
/// that would read more is refused.
pub const IDEMPOTENT_OUTCOME_BYTES_MAX: usize = 2 << 20;
/// Longest time to live, in milliseconds: ten years.
pub const TTL_MS_MAX: u64 = 10 * 365 * 24 * 3600 * 1000;
/// Most keys that one entry expires, so that it is applied quickly. Further keys go into the next entry.
pub const EXPIRIES_MAX: usize = 256;
/// Most tokens that a cluster stores, not counting root.
pub const TOKENS_MAX: usize = 1_000;
/// Most prefixes in the rights of one stored token.
pub const TOKEN_PREFIXES_MAX: usize = 64;
/// Most bytes in all prefixes of one stored token.
pub const TOKEN_PREFIX_BYTES_MAX: usize = 4_096;
/// Most operations in a transaction (`then` and `else` together), and most conditions. A transaction is applied in one
/// step.
pub const TRANSACTION_OPERATIONS_MAX: usize = 1000;
/// Most bytes of values that one transaction may read. The largest value fits.
pub const TRANSACTION_READ_BYTES_MAX: usize = 16 << 20;
/// Most bytes that a command adds to its key, value and content type: numbers, field names, conditions, the idempotency
/// key.
pub const COMMAND_OVERHEAD_BYTES_MAX: usize = 1024;
/// Largest payload of a log entry, in bytes: a write of the largest key and value.
pub const PAYLOAD_BYTES_MAX: usize =
    VALUE_BYTES_MAX + KEY_BYTES_MAX + CONTENT_TYPE_BYTES_MAX + COMMAND_OVERHEAD_BYTES_MAX;
/// Largest term, index, start counter or file number that is accepted from a disk or a peer. No node ever reaches it, and
/// it leaves headroom so that incrementing cannot overflow.
pub const COUNTER_MAX: u64 = u64::MAX >> 1;

// ---- limits that may differ between nodes ---------------------------------------------------------------------------

/// Default of `max_value_size`, in bytes. Small hosts handle it without delaying other writes much.
pub const VALUE_BYTES_DEFAULT: usize = 1 << 20;
/// Most expiry entries that are proposed but not yet applied, so that mass expiry does not crowd out client writes.
pub const EXPIRIES_IN_FLIGHT_MAX: usize = 16;
/// While keys have a TTL, the leader logs the time at least this often, in milliseconds. After all nodes were stopped,
/// keys expire later by the downtime, plus at most this much.
pub const TIME_CHECKPOINT_MS: u64 = 60_000;
/// Shortest TTL of `keva lock`, in milliseconds. A renewal must fit in a third of it.
pub const LOCK_TTL_MS_MIN: u64 = 1_000;
/// Milliseconds until a leader retries an internal entry for which it had no space.
pub const UPKEEP_PAUSE_MS: u64 = 100;
/// A transaction's JSON may have `max_value_size` bytes, but always at least this many. `keva restore` relies on it.
pub const TRANSACTION_BODY_BYTES_MIN: usize = 1 << 20;
/// Default number of keys in one page of a listing.
pub const PAGE_KEYS_DEFAULT: usize = 1000;
/// Most keys that a client may request in one page. A page is built in one turn.
pub const PAGE_KEYS_MAX: usize = 10_000;
/// Most bytes in one page of a listing: keys, values if requested, and [`LISTED_OVERHEAD_BYTES`] for each key. A page
/// should take about as long as a disk sync. It always has at least one key, and 1,000 keys of 100 bytes fit.
pub const PAGE_BYTES_MAX: usize = 160 << 10;
/// Most bytes of a range that must be read at one revision, counted as for a page, and of its response. The largest
/// value fits, and the response is no larger than the reserve of memory.
pub const WHOLE_RANGE_BYTES_MAX: usize = VALUE_BYTES_MAX + (1 << 20);
/// Estimated bytes of metadata for each listed key.
pub const LISTED_OVERHEAD_BYTES: usize = 64;
/// Default of `history_size`: bytes of past changes that a node keeps for watches.
pub const HISTORY_BYTES_DEFAULT: usize = 8 << 20;
/// Smallest `history_size`, in bytes.
pub const HISTORY_BYTES_MIN: usize = 64 << 10;
/// Largest `history_size`, in bytes. The history is held in memory.
pub const HISTORY_BYTES_MAX: usize = 1 << 30;

/// Smallest `memory_max`, in bytes.
pub const MEMORY_BYTES_MIN: u64 = 16 << 20;
/// Largest `memory_max`, in bytes: 16 TiB, which only catches typing errors.
pub const MEMORY_BYTES_MAX: u64 = 1 << 44;
/// After returning free memory to the system, the node pauses for this multiple of the time that it took, within 1 to 10
/// seconds. So trimming normally uses at most 0.5 % of the time.
pub const MEMORY_TRIM_PAUSE_FACTOR: u64 = 200;
/// Free memory is returned early when the data has shrunk by this many bytes. Returning the memory of a million keys at
/// once takes 100 ms.
pub const MEMORY_TRIM_STEP_BYTES: u64 = 4 << 20;
/// The pause between two early trims, as a multiple of the time that the first one took.
pub const MEMORY_TRIM_STEP_PAUSE_FACTOR: u64 = 4;

/// Most nodes in a cluster. Each further voter makes writes slower.
pub const NODES_MAX: usize = 9;
/// Most members in one configuration. While nodes are being replaced, it holds both the old and the new ones.
pub const MEMBERS_MAX: usize = 2 * NODES_MAX;
/// Longest node identity, in bytes. Any host name fits.
pub const IDENTITY_BYTES_MAX: usize = 255;
/// Longest cluster name, in bytes. It is sent in every peer handshake.
pub const CLUSTER_NAME_BYTES_MAX: usize = 64;
/// Longest host name, in bytes without the trailing dot (RFC 1035 section 2.3.4).
pub const HOST_NAME_BYTES_MAX: usize = 253;
/// Longest label of a host name, in bytes (RFC 1035 section 2.3.4).
pub const HOST_LABEL_BYTES_MAX: usize = 63;
/// The default port for other nodes.
pub const KEVA_PORT_DEFAULT: u16 = 8370;
/// The default port for HTTP clients.
pub const USER_PORT_DEFAULT: u16 = 8380;

/// Most bytes of entries in one AppendEntries, so that building it does not stall a turn. A larger entry is sent alone.
pub const APPEND_ENTRIES_BYTES_MAX: usize = 512 << 10;
/// Most messages with entries or snapshot chunks that are built for one peer at a time. This happens twice in a turn, and
/// the peer's replies trigger more turns. A full message can take 3 ms, mostly in page faults.
pub const MESSAGES_AT_ONCE_MAX: usize = 2;
/// Most unacknowledged AppendEntries for one peer: the window for pipelining.
pub const IN_FLIGHT_MESSAGES_MAX: usize = 64;
/// Most unacknowledged bytes of entries for one peer. One message is always allowed. Must stay well below
/// [`PEER_SEND_BYTES_MAX`].
pub const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
/// Milliseconds that a new commit index waits for entries to travel with: see [`Config`](crate::raft::raft::Config). Under
/// load this saves most commit-only messages, and the turns that peers spend on them.
pub const COMMIT_NEWS_PAUSE_MS: u64 = 2;
/// Most ReadIndex contexts that a leader keeps for each requesting node, to bound its memory.
pub const READ_CONTEXTS_MAX: usize = 64;
/// Most ReadIndex contexts that one node has open. Reads that arrive meanwhile share the next context.
pub const READ_CONTEXTS_ASKED_MAX: usize = 8;
/// Most bytes of forwarded proposals in one message. A larger proposal is sent alone.
pub const FORWARD_BYTES_MAX: usize = 512 << 10;

/// A process's write sequence numbers start at a random value with this many bits, so that they are not reused after a disk
/// is rolled back.
pub const WRITE_SEQ_START_BITS: u32 = 40;
/// Most payload bytes of unanswered client writes on one node. Above this, clients get 503. The largest value must fit.
pub const WRITES_IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
/// Most unanswered client writes on one node, to bound memory. Above this, clients get 503.
pub const WRITES_IN_FLIGHT_MAX: usize = 16 << 10;
/// Most unanswered client reads on one node, to bound memory. Above this, clients get 503.
pub const READS_IN_FLIGHT_MAX: usize = 16 << 10;
/// Most payload bytes that a leader has proposed but not committed. Above this, proposals wait, so that a leader without a
/// quorum does not fill its log. One proposal is always allowed.
pub const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;
/// Most payload bytes of forwarded writes that a leader holds while it cannot propose them. More are dropped.
pub const FORWARDS_HELD_BYTES_MAX: usize = 64 << 20;
/// Most bytes of committed entries applied in one turn, to keep turns short. At least one entry is always applied.
pub const APPLY_BYTES_PER_TURN_MAX: usize = 4 << 20;
/// Each entry counts as at least this many bytes of that budget. Applying a small entry takes about as long as copying
/// them.
pub const APPLY_BYTES_PER_ENTRY_MIN: usize = 4 << 10;
/// Bytes of a received snapshot that are restored in one turn, to keep turns short.
pub const RESTORE_BYTES_PER_TURN: u64 = 4 * SNAPSHOT_CHUNK_BYTES as u64;
/// Bytes of keys and values in the read replies of one turn. The reply that reaches this limit is the last of its turn.
pub const READ_BYTES_PER_TURN_MAX: usize = 2 << 20;
/// Most keys that one turn deletes by prefix, counts, or restores from a received snapshot. That takes 1 to 2 ms.
pub const KEYS_PER_TURN_MAX: usize = 2048;

/// Longest request head (request line and headers), in bytes. Above this, clients get 431.
pub const REQUEST_HEAD_BYTES_MAX: usize = 16 << 10;
/// Longest request line, in bytes without CRLF. Above this, clients get 414. A listing names up to four keys, and
/// percent-encoding triples their length, so every page can be requested.
pub const REQUEST_LINE_BYTES_MAX: usize = 4 * 3 * KEY_BYTES_MAX + (1 << 10);
/// Most headers in a request. Above this, clients get 431. Browsers and proxies send far fewer.
pub const REQUEST_HEADERS_MAX: usize = 64;
/// Most empty lines that are skipped before a request line. Some clients send one after a body.
pub const REQUEST_BLANK_LINES_MAX: usize = 4;
/// Longest chunk-size line including extensions, in bytes.
pub const CHUNK_LINE_BYTES_MAX: usize = 256;
/// Most bytes of chunk extensions in one body. They do not count as body, so they need their own limit.
pub const CHUNK_EXTENSION_BYTES_MAX: usize = 16 << 10;
/// Most bytes of trailers after one body, for the same reason.
pub const TRAILER_BYTES_MAX: usize = 4 << 10;
/// Most unanswered requests on one connection. Above this, the node stops reading from it.
pub const PIPELINED_REQUESTS_MAX: usize = 64;
/// Most bytes of unsent responses and pending values on one connection. Above this, the node stops reading from it.
pub const UNSENT_BYTES_MAX: usize = 256 << 10;
/// Most bytes of an unwanted body that are read to keep the connection open. For a longer body, the connection is closed.
pub const DRAIN_BYTES_MAX: usize = 64 << 10;
/// After the last response, input is discarded until the client has been silent for this many milliseconds. Closing earlier
/// could reset the connection before the client reads the response.
pub const LINGER_MS: u64 = 5_000;
/// Longest total time for discarding that input, in milliseconds.
pub const LINGER_MS_MAX: u64 = 300_000;
/// A client that sends or reads a body at fewer bytes per second is disconnected, so that slow clients cannot hold all
/// connections.
pub const CLIENT_BYTES_PER_SECOND_MIN: u64 = 1 << 10;
/// Default of `request_timeout`, in milliseconds. It is longer than the default election timeout.
pub const REQUEST_TIMEOUT_MS_DEFAULT: u64 = 5_000;
/// Longest body of a request that stores a token, in bytes. The longest rights fit even if JSON escapes every byte.
pub const TOKEN_BODY_BYTES_MAX: usize = 8 * TOKEN_PREFIX_BYTES_MAX;
/// Longest name of a Terraform state, in bytes. Its keys must fit in [`KEY_BYTES_MAX`].
pub const TERRAFORM_NAME_BYTES_MAX: usize = 512;
/// Longest JSON of a Terraform lock, in bytes. The tools send about 200.
pub const TERRAFORM_LOCK_BYTES_MAX: usize = 16 << 10;
/// A node trusts its copy of the stored tokens for this many milliseconds after it was known to be up to date.
pub const TOKENS_TRUSTED_MS: u64 = 900;
/// Milliseconds between the read barriers that renew this trust, so that requests do not have to wait for one.
pub const TOKENS_RENEWAL_MS: u64 = TOKENS_TRUSTED_MS / 3;
/// Longest request timeout, in milliseconds.
pub const REQUEST_TIMEOUT_MS_MAX: u64 = 300_000;
/// Default timeout of a readiness check, in milliseconds. Probes give up after one second or more.
pub const READY_TIMEOUT_MS_DEFAULT: u64 = 900;
/// Largest value without a content type that is parsed to detect JSON, in bytes. For a larger value, the first and last
/// characters decide.
pub const CONTENT_SNIFF_BYTES_MAX: usize = 64 << 10;

/// Largest frame on a peer link, in bytes without its fixed prefix. The largest entry must fit.
pub const FRAME_BYTES_MAX: usize = PAYLOAD_BYTES_MAX + (1 << 20);
/// Largest frame header, in bytes. The header is the whole message except its entries and payloads.
pub const FRAME_HEADER_BYTES_MAX: usize = 4 << 10;
/// Largest greeting on a peer link, in bytes without its fixed prefix. It is small because the sender is not yet trusted.
pub const GREETING_BYTES_MAX: usize = 2 << 10;
/// Longest version text or refusal reason in a greeting, in bytes.
pub const GREETING_TEXT_BYTES_MAX: usize = 512;
/// Milliseconds after dialling or accepting a peer link within which its handshake must finish.
pub const GREETING_TIMEOUT_MS: u64 = 2_000;
/// Milliseconds within which the TCP connection to a peer must be established. The kernel resends SYN after 1, 2, 4 and
/// more seconds, so dialling again is faster.
pub const CONNECT_TIMEOUT_MS: u64 = 1_000;
/// Most accepted peer links that wait for their greeting. Above this, one of them is closed.
pub const PEER_GREETINGS_MAX: usize = 32;
/// Most secrets of a cluster: the new one, the old one, and one more for a second rotation before the first is complete.
pub const SECRETS_MAX: usize = 3;
/// Encrypted messages in one direction of a peer link after which the key is replaced.
pub const SEALED_MESSAGES_PER_KEY: u64 = 1 << 16;
/// A node of a related cluster counts as gone after this many milliseconds of silence. It is probed every
/// [`ADDRESS_TIMEOUT_MS`].
pub const RELATIVES_TIMEOUT_MS: u64 = 3 * ADDRESS_TIMEOUT_MS;
/// A broken peer link is dialled again at once, then after this many milliseconds. The pause doubles up to
/// [`PEER_REDIAL_MS_MAX`].
pub const PEER_REDIAL_MS_MIN: u64 = 5;
/// After a peer has been unreachable for this many milliseconds, the node tries its last seen address and asks other nodes
/// for its address.
pub const ADDRESS_TIMEOUT_MS: u64 = 10_000;
/// Replaces [`ADDRESS_TIMEOUT_MS`] for a peer that has connected to this node and so is known to be up, in milliseconds.
pub const CALLER_TIMEOUT_MS: u64 = 500;
/// Longest pause between two attempts to dial a peer, in milliseconds. A restarted peer is found within this time.
pub const PEER_REDIAL_MS_MAX: u64 = 1_000;
/// A link that closes within this many milliseconds counts as a failed attempt, so the backoff keeps growing.
pub const PEER_SETTLED_MS: u64 = 1_000;
/// Most bytes read from one peer in one turn, so that one peer cannot delay the others.
pub const PEER_READ_BYTES_PER_TURN_MAX: usize = 1 << 20;
/// A peer whose host acknowledges no data for this many heartbeat intervals is dialled again, within the bounds below. TCP
/// doubles its retransmission timeout, and would notice late that the network is back.
pub const PEER_SILENCE_HEARTBEATS: u64 = 3;
/// Lower bound for [`PEER_SILENCE_HEARTBEATS`], in milliseconds. Networks lose a few packets in a row, and processes pause
/// briefly.
pub const PEER_SILENCE_MS_MIN: u64 = 500;
/// Upper bound for [`PEER_SILENCE_HEARTBEATS`], in milliseconds. A host that sends nothing for this long and ignores
/// keepalive probes also counts as gone.
pub const PEER_SILENCE_MS_MAX: u64 = 10_000;
/// When links time out repeatedly, their timeout grows by up to this factor. The result stays below an election timeout.
/// Otherwise, after a longer partition, queued heartbeats would make followers wait for a leader that has stepped down.
pub const PEER_SILENCE_FACTOR_MAX: u64 = 3;
/// Two such timeouts count as repeated if they are less than this many milliseconds apart.
pub const PEER_SILENCES_APART_MS_MAX: u64 = 20_000;
/// Replaces [`PEER_SILENCE_MS_MAX`] on send-only links, in milliseconds. There, one lost keepalive probe would close the
/// link.
pub const PEER_IDLE_MS_MAX: u64 = 3_600_000;
/// Polling interval for the result of a name lookup, in milliseconds.
pub const RESOLVE_LOOK_MS: u64 = 10;
/// Shortest pause between two lookups of a peer's host name, in milliseconds. It doubles up to the maximum, to spare the
/// name server.
pub const RESOLVE_PAUSE_MS_MIN: u64 = 1_000;
/// Longest pause between two lookups of an unreachable peer's host name, in milliseconds.
pub const RESOLVE_PAUSE_MS_MAX: u64 = 30_000;

/// Most connections accepted from one listening socket in one turn, to keep turns short.
pub const ACCEPTS_PER_TURN_MAX: usize = 64;
/// Milliseconds for which accepting pauses when no further connection can be opened. This avoids a busy loop.
pub const ACCEPT_PAUSE_MS: u64 = 25;
/// Milliseconds that a connection above the limit gets for its handshake and request while others wait to be accepted.
pub const SURPLUS_TIMEOUT_MS: u64 = 200;
/// Most bytes read from one client in one turn, so that one client cannot delay the others.
pub const CLIENT_READ_BYTES_PER_TURN_MAX: usize = 256 << 10;
/// Most bytes read from all clients in one turn. Peers are served first, so this bounds how long they wait.
pub const CLIENTS_READ_BYTES_PER_TURN_MAX: usize = 4 << 20;
/// Most bytes of a client's TLS handshake. Normal clients need at most 2 KiB.
pub const TLS_HANDSHAKE_BYTES_MAX: usize = 16 << 10;
/// Most TLS bytes accepted from a client without any plaintext. Empty records could otherwise keep the loop busy forever.
/// The longest record is much shorter.
pub const TLS_OVERHEAD_BYTES_MAX: usize = 64 << 10;
/// Most TLS handshakes answered in one turn. They take at most 2 ms together.
pub const TLS_HANDSHAKES_PER_TURN_MAX: usize = 8;
/// Most bytes encrypted for a client at once. If its socket is full, this much is buffered in addition to the response.
pub const TLS_WRITE_BYTES_MAX: usize = 16 << 10;
/// Shortest interval between two checks of the operator's certificate files, in milliseconds.
pub const CERTIFICATE_PAUSE_MS: u64 = 60_000;
/// Most names and addresses in a certificate that the node generates, to keep the handshake small.
pub const CERTIFICATE_NAMES_MAX: usize = 100;
/// Most bytes written to one client in one turn, so that one client cannot delay the others.
pub const CLIENT_WRITE_BYTES_PER_TURN_MAX: usize = 1 << 20;
/// Most bytes of memory for all client connections. Above this, the connections that use the most are closed.
pub const CLIENTS_MEMORY_BYTES_MAX: usize = 128 << 20;
/// Most connections above the configured limit that are accepted to get an error. Further ones wait in the listen queue.
pub const CLIENTS_REFUSED_MAX: usize = 64;
/// When there are too many connections, one that has been idle for this many milliseconds may be closed.
pub const CLIENT_IDLE_MS_MIN: u64 = 1_000;
/// Most bytes of unsent events for one watcher. Further events stay in the history until the watcher reads. A larger event
/// is sent alone.
pub const WATCH_BUFFER_BYTES_MAX: usize = 64 << 10;
/// Most bytes of events delivered to all watchers in one turn, counting [`WATCH_CHANGE_BYTES`] for each change examined.
pub const WATCH_BYTES_PER_TURN_MAX: usize = 4 << 20;
/// The cost of examining one change, in bytes of that budget.
pub const WATCH_CHANGE_BYTES: usize = 64;
/// The cost of ending a wait or waking an idle stream, in bytes of that budget. It takes 1 to 2 microseconds.
pub const WATCH_WAKE_BYTES: usize = 1 << 10;
/// Most streams written and waiting requests answered in one turn. Each needs a system call.
pub const WATCHERS_PER_TURN_MAX: usize = 256;
/// Most changes that one lagging watcher examines before the next watcher is served.
pub const WATCH_CHANGES_PER_SLICE_MAX: usize = 1024;
/// Most bytes of encoded events that are cached for other lagging watchers.
pub const WATCH_SHARED_BYTES_MAX: usize = 1 << 20;
/// A watcher that received nothing for this many milliseconds gets a comment with the revision. Users rely on one within 15
/// seconds.
pub const WATCH_COMMENT_MS: u64 = 10_000;
/// These comments are due at multiples of this many milliseconds, so that many watchers share one read barrier.
pub const WATCH_COMMENT_GRID_MS: u64 = 250;
/// A node that reaches no leader for this many election timeouts closes its streams when a comment is due. A normal
/// failover takes up to two.
pub const WATCH_READ_BARRIER_ELECTIONS: u64 = 3;
/// Bytes of a backup that are encoded for its client at once. One large value can exceed this.
pub const BACKUP_PIECE_BYTES: usize = 64 << 10;
/// Most bytes of keys and values that are kept for a backup because they changed before its client received them. Above
/// this, the backup is aborted: the client is too slow for the write rate.
pub const BACKUP_ASIDE_BYTES_MAX: u64 = 64 << 20;
/// Most watches and waiting requests on one node. Above this, clients get 503. Every connection must be able to watch.
pub const WATCHERS_MAX: usize = 128 << 10;
/// Longest time that a request may wait for a change, in milliseconds.
pub const WAIT_MS_MAX: u64 = 300_000;
/// Most bytes read with one system call.
pub const READ_BYTES_MAX: usize = 64 << 10;
/// File descriptors reserved for log files, peer links and listening sockets.
pub const DESCRIPTORS_RESERVED: u64 = 128;
/// With this many waiting requests or uncommitted entries, a node yields the CPU before its next turn. With fewer, yielding
/// only adds delay: next to a running compiler, it halved a single client's throughput.
pub const BUSY_REQUESTS_MIN: usize = 5;
/// Most events from one poll. The next poll reports the rest.
pub const POLL_EVENTS_MAX: usize = 1024;
/// Interval between two rounds of maintenance, in milliseconds.
pub const MAINTENANCE_PAUSE_MS: u64 = 1_000;
/// A process that has not polled its sockets for this many milliseconds was stalled. Even an idle process polls in every
/// round of maintenance.
pub const STANDSTILL_MS: u64 = 2 * MAINTENANCE_PAUSE_MS;
/// For this many milliseconds after a stall, the kernel's queues may still deliver requests that were sent before it.
pub const STANDSTILL_ECHO_MS: u64 = 1_000;
/// Longest clean shutdown, in milliseconds. Then the process exits, even if requests are still waiting.
pub const SHUTDOWN_MS_MAX: u64 = 8_000;
/// During a clean shutdown, an idle connection stays open for this many milliseconds. A request that is already on its way
/// then gets a reply instead of an unknown outcome.
pub const SHUTDOWN_GRACE_MS: u64 = 200;
/// Milliseconds until a warning about a lasting problem is repeated. The pause doubles up to the maximum.
pub const REPEATED_WARNING_PAUSE_MS_MIN: u64 = 10_000;
/// Longest pause between such warnings, in milliseconds.
pub const REPEATED_WARNING_PAUSE_MS_MAX: u64 = 600_000;
/// Most nodes that are remembered as refused, refusing, or members of a related cluster. It bounds the memory that unknown
/// nodes can use.
pub const REFUSALS_REMEMBERED_MAX: usize = 3 * NODES_MAX;
/// No warning is logged for a peer that is back within this many milliseconds, as after a restart.
pub const PEER_OUTAGE_GRACE_MS: u64 = 2_000;

/// Most unsent bytes for one peer. Above this, the link is reset and the protocol starts again on a new one.
pub const PEER_SEND_BYTES_MAX: usize = 64 << 20;

/// Largest snapshot content, in bytes. A larger one is handled like a full disk. Snapshot files are memory-mapped: a 32-bit
/// process has at most 4 GiB of address space, and maps two snapshots while one replaces the other.
pub const SNAPSHOT_BYTES_MAX: u64 = if cfg!(target_pointer_width = "32") { 1 << 30 } else { 1 << 42 };
/// An old snapshot file is reused if it is at most a sixteenth plus this many bytes larger than needed. Otherwise it is
/// removed.
pub const SNAPSHOT_SLACK_BYTES: usize = 1 << 20;
/// Bytes in one snapshot chunk: the unit of checksums, of messages and, unless the log grows fast, of syncs. Larger chunks
/// slow down the log's syncs.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 << 10;
/// Most unacknowledged snapshot bytes for one peer.
pub const SNAPSHOT_IN_FLIGHT_BYTES_MAX: u64 = 4 * SNAPSHOT_CHUNK_BYTES as u64;
/// Backoff after a peer refuses entries or a snapshot, in milliseconds. It doubles with each further refusal, up to
/// the maximum.
pub const REFUSAL_PAUSE_MS_MIN: u64 = 100;
/// Longest such backoff, in milliseconds.
pub const REFUSAL_PAUSE_MS_MAX: u64 = 5_000;
/// After a peer has refused much data, the backoff is extended so that at most this many bytes per second are wasted.
pub const REFUSED_BYTES_PER_SECOND: u64 = 64 << 10;
/// Longest extended backoff, in milliseconds.
pub const REFUSED_BYTES_PAUSE_MS_MAX: u64 = 600_000;
/// Bytes of a new snapshot that one turn normally writes. This needs at most one sync.
pub const SNAPSHOT_SLICE_BYTES: usize = 256 << 10;
/// Most bytes of a new snapshot that one turn writes while the log grows fast.
pub const SNAPSHOT_PART_BYTES_MAX: usize = 1 << 20;
/// At least this many bytes of a new snapshot are written for each byte of log growth, so that the snapshot keeps up.
pub const SNAPSHOT_BYTES_PER_LOG_BYTE: usize = 4;
/// A node that must read at least this many bytes at startup logs that, so that it does not seem to hang.
pub const RECOVERY_NOTICE_BYTES_MIN: u64 = 64 << 20;
/// Interval between progress lines at startup, in milliseconds.
pub const RECOVERY_PROGRESS_MS: u64 = 1_000;
/// With much data, a snapshot is taken when the log has one byte for this many bytes of data. The disk then holds two
/// snapshots, and the log grows by up to one byte per [`SNAPSHOT_BYTES_PER_LOG_BYTE`] of data while the new one is written
/// and verified.
pub const SNAPSHOT_DATA_BYTES_PER_LOG_BYTE: u64 = 3;
/// While a peer catches up from a snapshot, the next snapshot waits until the log has this many eighths of the data size.
/// With two snapshots and further log growth, disk use stays within three times the data.
pub const SNAPSHOT_DELAY_EIGHTHS: u64 = 5;
/// At least this many compacted segment files are kept for reuse. With much data, the node keeps as many as the log needs
/// until the next snapshot.
pub const REUSED_SEGMENTS_MIN: usize = 3;
/// After a snapshot failed on a full or faulty disk, it is retried when the log has grown by this many bytes.
pub const SNAPSHOT_RETRY_LOG_BYTES: u64 = 64 << 10;
/// Each further snapshot that fails verification doubles the pause and the log growth before a retry, at most this many
/// times: up to 17 minutes and 64 MiB.
pub const SNAPSHOT_DAMAGE_DOUBLINGS_MAX: u32 = 10;
/// Progress is logged while restoring a snapshot of more than this many bytes.
pub const RESTORE_REPORT_BYTES_MIN: u64 = 64 << 20;
/// Default of `snapshot_log_size`: the fewest bytes of log after which a snapshot is taken. For more data, see
/// [`SNAPSHOT_DATA_BYTES_PER_LOG_BYTE`].
pub const SNAPSHOT_LOG_BYTES_DEFAULT: u64 = 8 << 20;
/// Smallest `snapshot_log_size`, in bytes.
pub const SNAPSHOT_LOG_BYTES_MIN: u64 = 1 << 20;
/// Largest `snapshot_log_size`, in bytes. The log is memory-mapped, so 32-bit systems allow less.
pub const SNAPSHOT_LOG_BYTES_MAX: u64 = if cfg!(target_pointer_width = "32") { 512 << 20 } else { 64 << 30 };
/// Bytes of entries that stay in the log although the snapshot covers them, so that a slightly lagging peer needs no
/// snapshot.
pub const LOG_MARGIN_BYTES: u64 = 4 << 20;
/// A node logs a warning after this many consecutive links to a peer closed right after opening. A few do so during
/// bootstrap, because nodes repeat the handshake when they become members.
pub const BRIEF_LINKS_BEFORE_WARNING: u32 = 5;
/// Interval between a new node's join requests, in milliseconds.
pub const JOIN_PAUSE_MS: u64 = 250;
/// A new node logs why it cannot join after this many consecutive refusals. Each member that it asks sends one per round.
pub const JOIN_ERRORS_BEFORE_WARNING: u32 = 40;
/// Milliseconds that new nodes wait for the other nodes of their file before a majority bootstraps a cluster. A host that
/// boots later may have the data of an earlier cluster. If all nodes are on one host, an election timeout is enough.
pub const FOUNDING_PAUSE_MS: u64 = 30_000;
/// Milliseconds that a new node waits before it bootstraps a cluster, if it is alone in its file and other hosts can reach
/// it. It may have lost its data, and then its former peers connect to it.
pub const LONE_PAUSE_MS: u64 = 2_000;
/// Election timeouts that the new hosts of a `--join` list wait for a call from an existing cluster, but at least
/// [`LONE_PAUSE_MS`]. By default this is longer than [`ADDRESS_TIMEOUT_MS`], so that a caller has tried each address.
pub const LIST_PAUSE_TIMEOUTS: u64 = 5;
/// A member that has been silent for this many milliseconds is replaced by a new node with the same identity. A new node at
/// the same address replaces it at once.
pub const REPLACEMENT_SILENCE_MS: u64 = 30_000;
/// The election timeout of a learner, as a multiple of a voter's, so that voters start elections first.
pub const LEARNER_ELECTION_TIMEOUT_FACTOR: u64 = 4;
/// Bytes per second that the scrubber reads to verify files. The rate is low so that requests are not delayed.
pub const SCRUB_BYTES_PER_SECOND: usize = 1 << 20;
/// Rounds of maintenance between two scrubs of all files. The rounds are [`MAINTENANCE_PAUSE_MS`] apart, so this is ten
/// minutes.
pub const SCRUB_PAUSE_CALLS: u32 = 600;
/// While the disk is full, only one in this many calls that need space tries to allocate it again.
pub const RESERVE_TRIES_APART: u32 = 100;

/// Default size of a log segment file, in bytes. A larger record gets a segment of its own size.
pub const SEGMENT_BYTES: usize = 4 << 20;
/// Smallest `segment_size`, in bytes.
pub const SEGMENT_BYTES_MIN: usize = 1 << 20;
/// Largest `segment_size`, in bytes. Segments are preallocated, so this much is written at once.
pub const SEGMENT_BYTES_MAX: usize = 256 << 20;
/// `segment_size` is a multiple of this many bytes, so that two segments never share a disk block.
pub const SEGMENT_BYTES_UNIT: usize = 4096;

/// Default of `client_connections`. It stays well below the 1,024 open files that most systems allow a process.
pub const CLIENT_CONNECTIONS_DEFAULT: usize = 512;
/// Largest `client_connections`.
pub const CLIENT_CONNECTIONS_MAX: usize = 65_536;
/// Smallest `request_timeout`, in milliseconds.
pub const REQUEST_TIMEOUT_MS_MIN: u64 = 10;
/// Default of `idle_timeout`: milliseconds for a client to begin its next request before its connection is closed.
pub const IDLE_TIMEOUT_MS_DEFAULT: u64 = 120_000;
/// Default of `head_timeout`: milliseconds for a client to send a whole request head.
pub const HEAD_TIMEOUT_MS_DEFAULT: u64 = 10_000;
/// Default of `stall_timeout`: the longest pause while a client sends a body or reads a response, in milliseconds.
pub const STALL_TIMEOUT_MS_DEFAULT: u64 = 30_000;
/// Smallest idle, head or stall timeout, in milliseconds.
pub const CLIENT_TIMEOUT_MS_MIN: u64 = 100;
/// Largest idle, head or stall timeout, in milliseconds.
pub const CLIENT_TIMEOUT_MS_MAX: u64 = 3_600_000;

/// Longest log line, in bytes with its newline. Linux writes this much to a pipe atomically (`PIPE_BUF`, pipe(7)).
pub const LOG_LINE_BYTES_MAX: usize = 4096;
/// Most lines per minute from one log statement, so that a lasting problem cannot fill the disk. Debug lines are exempt.
pub const LOG_LINES_PER_MINUTE_MAX: u32 = 20;
/// Milliseconds that the final error message waits for standard error to accept it.
pub const FINAL_MESSAGE_MS_MAX: u64 = 1_000;

/// Most bytes of appended records that are buffered for the turn's single write. Above this, they are written at once.
pub const LOG_BUFFER_BYTES_MAX: usize = 256 << 10;
/// Most bytes of writes that are queued while the disk is busy. Above this, the node blocks, so that a hanging disk cannot
/// fill the memory.
pub const DISK_QUEUE_BYTES_MAX: usize = 64 << 20;

/// Smallest `wait_time`, the base of the election timeout, in milliseconds.
pub const ELECTION_TIMEOUT_MS_MIN: u64 = 50;
/// Largest `wait_time`, in milliseconds.
pub const ELECTION_TIMEOUT_MS_MAX: u64 = 300_000;
/// Default of `wait_time`, in milliseconds. It must exceed the pauses of slow disks and networks.
pub const ELECTION_TIMEOUT_MS_DEFAULT: u64 = 3_000;
/// Heartbeats per election timeout, so that a few lost heartbeats do not start an election.
pub const HEARTBEATS_PER_ELECTION_TIMEOUT: u64 = 10;
/// Longest heartbeat interval, in milliseconds, however long the election timeout is.
pub const HEARTBEAT_INTERVAL_MS_MAX: u64 = 1_000;
/// When the leader's process is known to have exited, the first pre-vote starts after one to two times this many
/// milliseconds. Each further attempt waits up to twice as long, until the normal election timeout is reached.
pub const LEADER_LOST_PAUSE_MS: u64 = 20;
