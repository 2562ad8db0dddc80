//! Every bound that is not a setting, by name, with the relations between them checked when the program is compiled.
//!
//! Bounds are in the unit that ends the name: `BYTES`, `MS` (milliseconds) or a count. Settings that users may change
//! live in `config`; their defaults and ranges are here.

mod relations;

// ---- what every node must agree on ----------------------------------------------------------------------------------
//
// These decide what comes of a command that is in the log already, or whether it and the snapshots of what comes of it
// can be read at all. Two nodes with different values would have different data after the same log, or one of them
// would stop at an entry that the others take. Whoever changes one makes a new version of the payloads (`kv::payload`),
// and as far as it bounds what a snapshot holds, of the snapshots (`kv::snapshot`); nodes with the old version go on
// with the old value. A test beside the payloads' version holds the values.

/// Longest key, in bytes of UTF-8.
pub const KEY_BYTES_MAX: usize = 1024;
/// Longest value that can be configured.
pub const VALUE_BYTES_MAX: usize = 16 << 20;
/// Longest content type that is kept with a value.
pub const CONTENT_TYPE_BYTES_MAX: usize = 256;
/// Most revisions that one `If-Match` or `If-None-Match` header may list.
pub const CONDITION_REVISIONS_MAX: usize = 16;
/// Longest `Idempotency-Key`, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;
/// An outcome is remembered under its idempotency key for this long in logical time, unless there are too many.
pub const IDEMPOTENCY_MS_MIN: u64 = 10 * 60 * 1000;
/// Most outcomes that are remembered. Beyond it the oldest is forgotten.
pub const IDEMPOTENCY_RECORDS_MAX: usize = 64 << 10;
/// Bytes of all outcomes that are remembered. Beyond it the oldest is forgotten.
pub const IDEMPOTENCY_BYTES_MAX: usize = 16 << 20;
/// Longest outcome that is remembered, in bytes. A transaction with an idempotency key that would read more is refused.
pub const IDEMPOTENT_OUTCOME_BYTES_MAX: usize = 2 << 20;
/// Longest life that a write can give its key, in milliseconds: ten years.
pub const TTL_MS_MAX: u64 = 10 * 365 * 24 * 3600 * 1000;
/// Keys that one entry expires. More go into the next entry.
pub const EXPIRIES_MAX: usize = 256;
/// Most operations of a transaction, those of `then` and `else` together; and most conditions.
pub const TRANSACTION_OPERATIONS_MAX: usize = 1000;
/// Bytes of values that the reads of one transaction may give.
pub const TRANSACTION_READ_BYTES_MAX: usize = 16 << 20;
/// What a command adds to its key, value and content type: numbers, names, conditions, the idempotency key.
pub const COMMAND_OVERHEAD_BYTES_MAX: usize = 1024;
/// Longest payload of a log entry.
pub const PAYLOAD_BYTES_MAX: usize =
    VALUE_BYTES_MAX + KEY_BYTES_MAX + CONTENT_TYPE_BYTES_MAX + COMMAND_OVERHEAD_BYTES_MAX;
/// Largest term, index, start counter or file number that is believed when it is read from a disk or a link. No node
/// ever gets there; with larger ones the next number could not be written down.
pub const COUNTER_MAX: u64 = u64::MAX >> 1;

// ---- what each node decides for itself ------------------------------------------------------------------------------

/// Longest value unless the configuration says otherwise.
pub const VALUE_BYTES_DEFAULT: usize = 1 << 20;
/// Such entries that are proposed before the first of them is applied.
pub const EXPIRIES_IN_FLIGHT_MAX: usize = 16;
/// While keys have a time to live, the log holds the time at least this often, so that a cluster that was stopped knows
/// how old they are to within this many milliseconds of its running time.
pub const TIME_CHECKPOINT_MS: u64 = 60_000;
/// Shortest time that `keva lock` gives its lock.
pub const LOCK_TTL_MS_MIN: u64 = 1_000;
/// A leader that finds no room for an entry of its own tries again after this time.
pub const UPKEEP_PAUSE_MS: u64 = 100;
/// A transaction's JSON may be as long as the longest value, and this long in any case.
pub const TRANSACTION_BODY_BYTES_MIN: usize = 1 << 20;
/// Keys in one page of a listing unless the request says otherwise.
pub const PAGE_KEYS_DEFAULT: usize = 1000;
/// Most keys in one page of a listing that can be asked for.
pub const PAGE_KEYS_MAX: usize = 10_000;
/// Bytes of keys and, if asked for, values in one page of a listing, with [`LISTED_OVERHEAD_BYTES`] for each. Beyond it
/// the page ends: a page should take about as long as a sync of the disk. One key is always listed. A thousand keys of
/// a hundred bytes fit.
pub const PAGE_BYTES_MAX: usize = 160 << 10;
/// What a listed key is reckoned as besides the key and its value, in bytes.
pub const LISTED_OVERHEAD_BYTES: usize = 64;
/// Bytes of past changes that a node keeps for watchers unless the configuration says otherwise.
pub const HISTORY_BYTES_DEFAULT: usize = 8 << 20;
/// Smallest value that can be configured.
pub const HISTORY_BYTES_MIN: usize = 64 << 10;
/// Largest value that can be configured.
pub const HISTORY_BYTES_MAX: usize = 1 << 30;

/// Smallest `memory_max` that can be configured.
pub const MEMORY_BYTES_MIN: u64 = 16 << 20;
/// Largest one.
pub const MEMORY_BYTES_MAX: u64 = 1 << 44;
/// So much of `memory_max` and a sixteenth of it are not for the data, or half of it if that is less. They are for the
/// program, for the parts of its files that it has just read, and for requests that come between two measurements.
pub const MEMORY_RESERVE_BYTES: u64 = 24 << 20;
/// With less memory than this left on a voter, no write that makes the data grow is taken.
pub const MEMORY_ROOM_BYTES_MIN: u64 = 1 << 20;
/// Memory that a key takes besides its name, value and type, at most: its place in the tree, and in that of expiry times.
pub const KEY_MEMORY_BYTES: u64 = 256;
/// The pause after free memory was given back is so many times as long as that took, and one to ten seconds.
pub const MEMORY_TRIM_PAUSE_FACTOR: u64 = 200;
/// Free memory is given back earlier when the data has shrunk by this much: for a million keys at once it takes 100 ms.
pub const MEMORY_TRIM_STEP_BYTES: u64 = 4 << 20;
/// The pause between two such steps is so many times as long as the first one took.
pub const MEMORY_TRIM_STEP_PAUSE_FACTOR: u64 = 4;

/// Most nodes in one cluster.
pub const NODES_MAX: usize = 9;
/// Most members in one list of them: while nodes take the places of others, both are in it.
pub const MEMBERS_MAX: usize = 2 * NODES_MAX;
/// Longest identity of a node, in bytes.
pub const IDENTITY_BYTES_MAX: usize = 255;
/// Longest name of a cluster, in bytes.
pub const CLUSTER_NAME_BYTES_MAX: usize = 64;
/// Longest host name that can be an address (RFC 1035 section 2.3.4, without the trailing dot).
pub const HOST_NAME_BYTES_MAX: usize = 253;
/// Longest label of a host name (RFC 1035 section 2.3.4).
pub const HOST_LABEL_BYTES_MAX: usize = 63;
/// Longest configuration file.
pub const CONFIG_FILE_BYTES_MAX: usize = 1 << 20;
/// The port for the other nodes when there is no configuration file.
pub const KEVA_PORT_DEFAULT: u16 = 8370;
/// The port for HTTP clients when there is no configuration file.
pub const USER_PORT_DEFAULT: u16 = 8380;

/// Bytes of entries in one AppendEntries. One entry is always sent, however large.
pub const APPEND_ENTRIES_BYTES_MAX: usize = 512 << 10;
/// Messages with entries, or with parts of a snapshot, that are made for one peer at a time. That happens twice in a turn,
/// and the peer's answers bring further turns. A full message can take 3 ms, most of it in page faults.
pub const MESSAGES_AT_ONCE_MAX: usize = 2;
/// Most AppendEntries on their way to one peer without an answer.
pub const IN_FLIGHT_MESSAGES_MAX: usize = 64;
/// Most bytes of entries on their way to one peer without an answer. One message is always allowed.
pub const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
/// See [`Config`](crate::raft::raft::Config). Under load most of these messages are saved, and so are turns of the peers.
pub const COMMIT_NEWS_PAUSE_MS: u64 = 2;
/// Most read contexts that a leader keeps per asking node.
pub const READ_CONTEXTS_MAX: usize = 64;
/// Read contexts that one node has open at a time. Reads that come meanwhile share the next one.
pub const READ_CONTEXTS_ASKED_MAX: usize = 8;
/// Bytes of forwarded proposals in one message. One proposal is always sent, however large.
pub const FORWARD_BYTES_MAX: usize = 512 << 10;

/// The numbers of a process's writes begin anywhere below two to the power of this.
pub const WRITE_SEQ_START_BITS: u32 = 40;
/// Client writes accepted by one node and not yet answered, in bytes of payload. Beyond it: 503.
pub const WRITES_IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
/// Client writes accepted by one node and not yet answered. Beyond it: 503.
pub const WRITES_IN_FLIGHT_MAX: usize = 16 << 10;
/// Client reads accepted by one node and not yet answered. Beyond it: 503.
pub const READS_IN_FLIGHT_MAX: usize = 16 << 10;
/// Payload bytes that a leader has proposed and not yet seen committed. Beyond it, proposals wait. A single one is
/// always proposed.
pub const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;
/// Payload bytes of other nodes' writes that a leader holds while it cannot propose them. Beyond it they are dropped.
pub const FORWARDS_HELD_BYTES_MAX: usize = 64 << 20;
/// Bytes of committed entries applied in one turn. One entry is always applied, however large.
pub const APPLY_BYTES_PER_TURN_MAX: usize = 4 << 20;
/// An entry counts as at least so many of these bytes: a short one takes about as long as copying them.
pub const APPLY_BYTES_PER_ENTRY_MIN: usize = 4 << 10;
/// Bytes of a snapshot of the leader that one turn reads.
pub const RESTORE_BYTES_PER_TURN: u64 = 4 * SNAPSHOT_CHUNK_BYTES as u64;
/// Bytes of values and keys that one turn answers reads with. The answer that reaches it is the turn's last.
pub const READ_BYTES_PER_TURN_MAX: usize = 2 << 20;
/// Keys that one turn removes for an entry that removes all keys with a prefix, counts for requests that ask how many
/// there are, and reads from a snapshot of the leader. A millisecond or two.
pub const KEYS_PER_TURN_MAX: usize = 2048;

/// Longest head of a request (request line and headers), in bytes. Beyond it: 431.
pub const REQUEST_HEAD_BYTES_MAX: usize = 16 << 10;
/// Longest request line, in bytes without its CRLF. Beyond it: 414. A listing has up to four keys in it, with three
/// bytes for each of theirs: every page can be asked for.
pub const REQUEST_LINE_BYTES_MAX: usize = 4 * 3 * KEY_BYTES_MAX + (1 << 10);
/// Most headers of a request. Beyond it: 431.
pub const REQUEST_HEADERS_MAX: usize = 64;
/// Most empty lines that are overlooked before a request line.
pub const REQUEST_BLANK_LINES_MAX: usize = 4;
/// Longest line with the size of a chunk, extensions included, in bytes.
pub const CHUNK_LINE_BYTES_MAX: usize = 256;
/// Most bytes of chunk extensions in one body.
pub const CHUNK_EXTENSION_BYTES_MAX: usize = 16 << 10;
/// Most bytes of trailers after one body.
pub const TRAILER_BYTES_MAX: usize = 4 << 10;
/// Requests of one connection that wait for their answers. Beyond it the connection is not read.
pub const PIPELINED_REQUESTS_MAX: usize = 64;
/// Bytes of responses of one connection that wait to be sent, and of values that wait to be written. Beyond it the
/// connection is not read.
pub const UNSENT_BYTES_MAX: usize = 256 << 10;
/// A body that nobody wants is read up to this many bytes to keep the connection; with a longer one it is closed.
pub const DRAIN_BYTES_MAX: usize = 64 << 10;
/// After the last response, input is thrown away until none has come for this many milliseconds, so that the client can
/// read the response before the connection is gone ...
pub const LINGER_MS: u64 = 5_000;
/// ... and for this long at most.
pub const LINGER_MS_MAX: u64 = 300_000;
/// A client that sends or takes a body more slowly than this many bytes per second is cut off.
pub const CLIENT_BYTES_PER_SECOND_MIN: u64 = 1 << 10;
/// A request's time when neither `?timeout=` nor the configuration says.
pub const REQUEST_TIMEOUT_MS_DEFAULT: u64 = 5_000;
/// Longest time for a request.
pub const REQUEST_TIMEOUT_MS_MAX: u64 = 300_000;
/// A readiness check's time when `?timeout=` does not say: probes give up after a second or more.
pub const READY_TIMEOUT_MS_DEFAULT: u64 = 900;
/// Longest value without a type that is parsed to see whether it is JSON. Of a longer one the first and the last
/// character decide.
pub const CONTENT_SNIFF_BYTES_MAX: usize = 64 << 10;

/// Bytes of one frame on a peer link, without its fixed prefix.
pub const FRAME_BYTES_MAX: usize = PAYLOAD_BYTES_MAX + (1 << 20);
/// Bytes of a frame's header: everything of a message but its entries and payloads.
pub const FRAME_HEADER_BYTES_MAX: usize = 4 << 10;
/// Bytes of a greeting on a peer link, without its fixed prefix.
pub const GREETING_BYTES_MAX: usize = 2 << 10;
/// Longest version text that a greeting carries, and longest reason of a refusal, in bytes.
pub const GREETING_TEXT_BYTES_MAX: usize = 512;
/// A peer link must be greeted within this time after it was dialled or accepted.
pub const GREETING_TIMEOUT_MS: u64 = 2_000;
/// The connection for it must stand within this time. The system sends its first packet again after a second, then after
/// two, four and more: dialling again is faster.
pub const CONNECT_TIMEOUT_MS: u64 = 1_000;
/// Accepted peer links whose greeting is still awaited. Beyond it one of them is closed.
pub const PEER_GREETINGS_MAX: usize = 32;
/// Secrets of one cluster at the same time: the new one and the old one, and one more for who rotates in a hurry.
pub const SECRETS_MAX: usize = 3;
/// How much of a file with secrets is read, in bytes.
pub const SECRET_FILE_BYTES_MAX: u64 = 4 << 10;
/// Sealed messages on a peer link, in one direction, before their key is replaced.
pub const SEALED_MESSAGES_PER_KEY: u64 = 1 << 16;
/// A node of another cluster that was not heard for so long is gone. It is looked for every [`ADDRESS_TIMEOUT_MS`].
pub const RELATIVES_TIMEOUT_MS: u64 = 3 * ADDRESS_TIMEOUT_MS;
/// A broken peer link is dialled again at once, then after this time, which doubles up to [`PEER_REDIAL_MS_MAX`].
pub const PEER_REDIAL_MS_MIN: u64 = 5;
/// A node that could not be reached for so long, in milliseconds, is tried where it was seen last, and whoever may know it is
/// asked.
pub const ADDRESS_TIMEOUT_MS: u64 = 10_000;
/// The same for one that calls this node, and so is there.
pub const CALLER_TIMEOUT_MS: u64 = 500;
/// Longest pause between two attempts to reach a peer.
pub const PEER_REDIAL_MS_MAX: u64 = 1_000;
/// A link that ended before it stood this long is dialled again like one that did not come about, with growing pauses.
pub const PEER_SETTLED_MS: u64 = 1_000;
/// Bytes read from one peer in one turn.
pub const PEER_READ_BYTES_PER_TURN_MAX: usize = 1 << 20;
/// A peer whose host acknowledges nothing of what it is sent is dialled again after so many heartbeat intervals, within the
/// bounds below. The system waits twice as long with each time that it sends again, and would notice late that the network
/// is back.
pub const PEER_SILENCE_HEARTBEATS: u64 = 3;
/// See [`PEER_SILENCE_HEARTBEATS`]. Networks lose a few packets in a row, and processes stand still for a moment.
pub const PEER_SILENCE_MS_MIN: u64 = 500;
/// See [`PEER_SILENCE_HEARTBEATS`]. A host that sends nothing for this long, and does not answer when it is asked, is gone, too.
pub const PEER_SILENCE_MS_MAX: u64 = 10_000;
/// See [`PEER_SILENCE_HEARTBEATS`]. Where links end like that again and again, they get up to so many times as
/// long. That stays below an election timeout: after a longer cut, the heartbeats that waited in a link would make the followers
/// wait for a leader that has stepped down.
pub const PEER_SILENCE_FACTOR_MAX: u64 = 3;
/// Two such ends count as a series if they are less than this apart, in milliseconds.
pub const PEER_SILENCES_APART_MS_MAX: u64 = 20_000;
/// Like [`PEER_SILENCE_MS_MAX`], on links that this node only sends on: there a single lost question would end the link.
pub const PEER_IDLE_MS_MAX: u64 = 3_600_000;
/// While the system looks a peer's name up, this is how often its answer is asked for, in milliseconds.
pub const RESOLVE_LOOK_MS: u64 = 10;
/// Shortest pause between two look-ups of a peer's host name, and the pause doubles up to the maximum.
pub const RESOLVE_PAUSE_MS_MIN: u64 = 1_000;
/// Longest pause between two look-ups of the name of a peer that cannot be reached.
pub const RESOLVE_PAUSE_MS_MAX: u64 = 30_000;

/// Connections accepted from one listening socket in one turn.
pub const ACCEPTS_PER_TURN_MAX: usize = 64;
/// How long accepting rests when there is no room for another connection.
pub const ACCEPT_PAUSE_MS: u64 = 25;
/// While others wait to be accepted, a connection that is too many has only so long for its handshake and its request.
pub const SURPLUS_TIMEOUT_MS: u64 = 200;
/// Bytes read from one client in one turn.
pub const CLIENT_READ_BYTES_PER_TURN_MAX: usize = 256 << 10;
/// Bytes read from all clients in one turn. Peers come first, so this bounds how long they wait.
pub const CLIENTS_READ_BYTES_PER_TURN_MAX: usize = 4 << 20;
/// Bytes of a TLS handshake that are taken from a client. Others need 2 KiB at most.
pub const TLS_HANDSHAKE_BYTES_MAX: usize = 16 << 10;
/// Bytes of TLS that are taken from a client without any content: empty records could keep the loop busy for ever. The
/// longest record is much shorter.
pub const TLS_OVERHEAD_BYTES_MAX: usize = 64 << 10;
/// TLS handshakes that are answered in one turn: 2 ms at most.
pub const TLS_HANDSHAKES_PER_TURN_MAX: usize = 8;
/// Bytes that are encrypted for a client at once. Its socket may be full: so much waits beside the response then.
pub const TLS_WRITE_BYTES_MAX: usize = 16 << 10;
/// How long after a look at the operator's certificate the next one comes at the earliest.
pub const CERTIFICATE_PAUSE_MS: u64 = 60_000;
/// Names and addresses of this node in a certificate that it makes itself.
pub const CERTIFICATE_NAMES_MAX: usize = 100;
/// Bytes written to one client in one turn.
pub const CLIENT_WRITE_BYTES_PER_TURN_MAX: usize = 1 << 20;
/// Memory of all clients' connections. Beyond it those that hold most are closed.
pub const CLIENTS_MEMORY_BYTES_MAX: usize = 128 << 20;
/// Connections beyond the configured number that are told so. More wait until they are accepted.
pub const CLIENTS_REFUSED_MAX: usize = 64;
/// A connection that has been idle for this long may be closed when there are too many.
pub const CLIENT_IDLE_MS_MIN: u64 = 1_000;
/// Bytes of events that wait to be sent to one watcher. More stay in the history until it has read. An event that is
/// longer is sent alone.
pub const WATCH_BUFFER_BYTES_MAX: usize = 64 << 10;
/// Bytes of events that are handed to all watchers in one turn, with [`WATCH_CHANGE_BYTES`] for every change that is
/// looked at.
pub const WATCH_BYTES_PER_TURN_MAX: usize = 4 << 20;
/// What it costs to look at a change, as bytes of events.
pub const WATCH_CHANGE_BYTES: usize = 64;
/// What it costs to end a wait, or to give an event to a stream that had none waiting, as bytes of events: a microsecond or two.
pub const WATCH_WAKE_BYTES: usize = 1 << 10;
/// Streams that are written to in one turn, and waiting requests that are answered: each takes a system call.
pub const WATCHERS_PER_TURN_MAX: usize = 256;
/// Changes that one watcher which is behind looks at before the next one has its turn.
pub const WATCH_CHANGES_PER_SLICE_MAX: usize = 1024;
/// Bytes of encoded events that are kept for other watchers that are behind, too.
pub const WATCH_SHARED_BYTES_MAX: usize = 1 << 20;
/// A watcher that got nothing for this long gets a comment with the revision. Users rely on 15 seconds.
pub const WATCH_COMMENT_MS: u64 = 10_000;
/// These comments are due at multiples of this time: each costs the cluster a read barrier, which all that are due
/// share.
pub const WATCH_COMMENT_GRID_MS: u64 = 250;
/// A node that reaches no leader for this many election timeouts ends its streams when a comment is due. An ordinary
/// fail-over takes up to two.
pub const WATCH_READ_BARRIER_ELECTIONS: u64 = 3;
/// Bytes of a backup that are written for its client at once. One long value makes them more.
pub const BACKUP_PIECE_BYTES: usize = 64 << 10;
/// Bytes of keys and values that were changed since a backup began and that its client has not got yet. Beyond it the
/// backup breaks off: the client is too slow for what is written meanwhile.
pub const BACKUP_ASIDE_BYTES_MAX: u64 = 64 << 20;
/// Watches and waiting requests of one node. Beyond it: 503.
pub const WATCHERS_MAX: usize = 128 << 10;
/// Longest time for which a request can wait for a change.
pub const WAIT_MS_MAX: u64 = 300_000;
/// Bytes read with one system call.
pub const READ_BYTES_MAX: usize = 64 << 10;
/// Descriptors that are no client connections: files of the log, peer links, listening sockets.
pub const DESCRIPTORS_RESERVED: u64 = 128;
/// With so many waiting requests or uncommitted entries, a node lets other processes run before its next turn. With fewer,
/// that would only delay them: beside a compiler, a single client got half as many answers.
pub const BUSY_REQUESTS_MIN: usize = 5;
/// Events that one poll reports. More are reported by the next one.
pub const POLL_EVENTS_MAX: usize = 1024;
/// Between two rounds of housekeeping, in milliseconds.
pub const MAINTENANCE_PAUSE_MS: u64 = 1_000;
/// A process that has not looked at its sockets for longer than this, in milliseconds, has stood still: at rest it does so with
/// every round of housekeeping.
pub const STANDSTILL_MS: u64 = 2 * MAINTENANCE_PAUSE_MS;
/// So long after a standstill, requests may still come out of the system's queues that were sent before it, in milliseconds.
pub const STANDSTILL_ECHO_MS: u64 = 1_000;
/// A clean stop takes at most this long; then the process ends whatever still waits.
pub const SHUTDOWN_MS_MAX: u64 = 8_000;
/// During a clean stop, a connection without a request is open for this long: what a client sends just then gets an
/// answer, where a connection closed at once would leave it in doubt.
pub const SHUTDOWN_LAST_CALL_MS: u64 = 200;
/// A warning about a lasting trouble is repeated after this time, which doubles up to the maximum.
pub const REPEATED_WARNING_PAUSE_MS_MIN: u64 = 10_000;
/// See [`REPEATED_WARNING_PAUSE_MS_MIN`].
pub const REPEATED_WARNING_PAUSE_MS_MAX: u64 = 600_000;
/// So many nodes at most are remembered for not being wanted, or not wanting this one.
pub const REFUSALS_TOLD_MAX: usize = 3 * NODES_MAX;
/// A peer that is back within this time is worth no warning.
pub const PEER_OUTAGE_GRACE_MS: u64 = 2_000;

/// Bytes waiting to be sent to one peer. Beyond it the link is reset, and the protocol starts over on a new one.
pub const PEER_SEND_BYTES_MAX: usize = 64 << 20;

/// Longest content of a snapshot, in bytes. A longer one is treated like one that there is no space for. Its file is mapped:
/// with 32 bits there are 4 GiB of addresses at most, and two snapshots are read while one takes the other's place.
pub const SNAPSHOT_BYTES_MAX: u64 = if cfg!(target_pointer_width = "32") { 1 << 30 } else { 1 << 42 };
/// The file of a replaced snapshot is used again as it is when it is at most a sixteenth and this many bytes larger
/// than needed. Otherwise it is removed.
pub const SNAPSHOT_SLACK_BYTES: usize = 1 << 20;
/// Bytes of a snapshot that are checked together, sent in one message, and, unless the log grows fast, written between two
/// syncs. The log's syncs take longer beside a larger one.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 << 10;
/// Bytes of a snapshot on their way to one peer without an answer.
pub const SNAPSHOT_IN_FLIGHT_BYTES_MAX: u64 = 4 * SNAPSHOT_CHUNK_BYTES as u64;
/// A peer that refuses what the leader sends is left alone for this long, and with each further refusal for twice as
/// long, up to the maximum.
pub const REFUSAL_PAUSE_MS_MIN: u64 = 100;
/// See [`REFUSAL_PAUSE_MS_MIN`].
pub const REFUSAL_PAUSE_MS_MAX: u64 = 5_000;
/// It is left alone for longer when much was sent in vain: so that it is no more than this many bytes per second ...
pub const REFUSED_BYTES_PER_SECOND: u64 = 64 << 10;
/// ... but for no longer than this.
pub const REFUSED_BYTES_PAUSE_MS_MAX: u64 = 600_000;
/// Bytes of the snapshot in the making that one turn writes ...
pub const SNAPSHOT_SLICE_BYTES: usize = 256 << 10;
/// ... and the most, when the log grows fast.
pub const SNAPSHOT_PART_BYTES_MAX: usize = 1 << 20;
/// While the log grows, at least this many bytes of the snapshot in the making are written per byte of the log, so
/// that the log cannot run away from it.
pub const SNAPSHOT_BYTES_PER_LOG_BYTE: usize = 4;
/// A start that has at least this much to read says so.
pub const RECOVERY_BYTES_TOLD: u64 = 64 << 20;
/// Between two lines about how far a start is, in milliseconds.
pub const RECOVERY_PROGRESS_MS: u64 = 1_000;
/// With much data a snapshot is taken when the log has one byte per this many bytes of the data. The disk holds two
/// snapshots at that moment, and the log grows by up to one byte per [`SNAPSHOT_BYTES_PER_LOG_BYTE`] of the data while
/// the next one is written and read back.
pub const SNAPSHOT_DATA_BYTES_PER_LOG_BYTE: u64 = 3;
/// While a peer is brought up to date with a snapshot, the next one waits until the log has this many eighths of the
/// data: with two snapshots, and the log's growth while the next one is made, that is three times the data.
pub const SNAPSHOT_PATIENCE_EIGHTHS: u64 = 5;
/// At least this many files of segments that a snapshot has taken the place of are kept for segments to come. With much
/// data there are more: as many as the log needs until the next snapshot.
pub const REUSED_SEGMENTS_MIN: usize = 3;
/// A snapshot that failed for want of space or by a bad disk is tried again when the log has grown by this much.
pub const SNAPSHOT_RETRY_LOG_BYTES: u64 = 64 << 10;
/// With every further one that a bad disk did not give back as it was written, the pause before the next try and the
/// log's growth that ends it double, this many times at most: to a quarter of an hour and 64 MiB.
pub const SNAPSHOT_DAMAGE_DOUBLINGS_MAX: u32 = 10;
/// Reading a snapshot larger than this says how far it is.
pub const RESTORE_REPORT_BYTES_MIN: u64 = 64 << 20;
/// Bytes of the log behind which a snapshot is taken at the earliest, unless the configuration says otherwise. With
/// more data, see [`SNAPSHOT_DATA_BYTES_PER_LOG_BYTE`].
pub const SNAPSHOT_LOG_BYTES_DEFAULT: u64 = 8 << 20;
/// Smallest value that can be configured.
pub const SNAPSHOT_LOG_BYTES_MIN: u64 = 1 << 20;
/// Largest value that can be configured. The log is mapped, too.
pub const SNAPSHOT_LOG_BYTES_MAX: u64 = if cfg!(target_pointer_width = "32") { 512 << 20 } else { 64 << 30 };
/// Bytes of entries under the snapshot that stay in the log, for peers that are a little behind.
pub const LOG_MARGIN_BYTES: u64 = 4 << 20;
/// A node says that links to another one end as soon as they stand when so many have done so in a row. A few do while a
/// cluster comes about: nodes greet anew when they have become members.
pub const BRIEF_LINKS_TOLD: u32 = 5;
/// A new node asks to join this often, in milliseconds.
pub const JOIN_PAUSE_MS: u64 = 250;
/// A new node says why it cannot join when it has heard it so often in a row.
pub const JOIN_ERRORS_TOLD: u32 = 40;
/// New nodes wait this long for the others of their file before a majority of them founds a cluster, in milliseconds; where
/// all are on one host, an election timeout is enough. A host that boots later may have the data of an earlier cluster.
pub const FOUNDING_PAUSE_MS: u64 = 30_000;
/// A new node that is alone in its file, and that other hosts can reach, waits this long before it founds a cluster, in
/// milliseconds: it may have lost its data, and then the others call.
pub const LONE_PAUSE_MS: u64 = 2_000;
/// A member that was silent for so long, in milliseconds, gives its place up to a new node of its name. One at the same
/// address gets it at once.
pub const ADDRESS_SILENCE_MS: u64 = 30_000;
/// A member without a vote stands for election after this many election timeouts.
pub const COPY_PATIENCE: u64 = 4;
/// Bytes of files that are read in one second to see whether they are still right.
pub const SCRUB_BYTES_PER_SECOND: usize = 1 << 20;
/// Once all files are read, reading them again begins after this many rounds of housekeeping, which are
/// [`MAINTENANCE_PAUSE_MS`] apart.
pub const SCRUB_PAUSE_CALLS: u32 = 600;
/// While the disk is full, one of this many calls that need space asks for it again.
pub const RESERVE_TRIES_APART: u32 = 100;

/// Bytes of one log segment file. A record larger than that gets a segment of its own size.
pub const SEGMENT_BYTES: usize = 4 << 20;
/// Smallest segment that can be configured.
pub const SEGMENT_BYTES_MIN: usize = 1 << 20;
/// Largest segment that can be configured. Segments are preallocated, so this much is written at once.
pub const SEGMENT_BYTES_MAX: usize = 256 << 20;
/// A configured segment is a multiple of this: blocks of the disk are never shared by two segments.
pub const SEGMENT_BYTES_UNIT: usize = 4096;

/// Clients connected to one node at the same time unless the configuration says otherwise. Stays well below the
/// 1,024 open files that most systems allow a process.
pub const CLIENT_CONNECTIONS_DEFAULT: usize = 512;
/// Most client connections that can be configured.
pub const CLIENT_CONNECTIONS_MAX: usize = 65_536;
/// Shortest time for a request that can be configured.
pub const REQUEST_TIMEOUT_MS_MIN: u64 = 10;
/// Time for a client to begin its next request before its connection is closed.
pub const IDLE_TIMEOUT_MS_DEFAULT: u64 = 120_000;
/// Time for a client to send the whole head of a request.
pub const HEAD_TIMEOUT_MS_DEFAULT: u64 = 10_000;
/// Longest pause of a client within a body, or within the response that it reads.
pub const STALL_TIMEOUT_MS_DEFAULT: u64 = 30_000;
/// Shortest idle, head or stall time that can be configured.
pub const CLIENT_TIMEOUT_MS_MIN: u64 = 100;
/// Longest idle, head or stall time that can be configured.
pub const CLIENT_TIMEOUT_MS_MAX: u64 = 3_600_000;

/// Longest log line, with its line end. Linux writes that much to a pipe in one piece (`PIPE_BUF`, pipe(7)).
pub const LOG_LINE_BYTES_MAX: usize = 4096;
/// Lines that each place of the program may log in a minute, but for the debug level.
pub const LOG_LINES_PER_MINUTE_MAX: u32 = 20;
/// How long the line that says why the program ends waits for room on standard error, in milliseconds.
pub const LAST_WORDS_MS_MAX: u64 = 1_000;

/// Bytes of appended records that wait in memory for the turn's one write. Beyond it they are written at once.
pub const LOG_BUFFER_BYTES_MAX: usize = 256 << 10;
/// Bytes of writes that wait while the disk is at earlier ones. Beyond it the node waits for its disk.
pub const BEHIND_BYTES_MAX: usize = 64 << 20;

/// Shortest and longest `wait_time`, the base of the election timeout.
pub const ELECTION_TIMEOUT_MS_MIN: u64 = 50;
/// See [`ELECTION_TIMEOUT_MS_MIN`].
pub const ELECTION_TIMEOUT_MS_MAX: u64 = 300_000;
/// `wait_time` when the configuration does not say.
pub const ELECTION_TIMEOUT_MS_DEFAULT: u64 = 3_000;
/// A leader sends a heartbeat this many times per election timeout.
pub const HEARTBEATS_PER_ELECTION_TIMEOUT: u64 = 10;
/// Longest interval between heartbeats, however long the election timeout.
pub const HEARTBEAT_INTERVAL_MS_MAX: u64 = 1_000;
/// After the leader's process is known to have ended: the first pre-vote comes after this long or up to twice as
/// long; each further try waits up to twice the time before, until the normal election timeout is reached.
pub const LEADER_LOST_PAUSE_MS: u64 = 20;
