//! What must hold between the bounds. It is checked when the program is compiled.

use super::*;

const _: () = assert!(HEARTBEATS_PER_ELECTION_TIMEOUT >= 3, "one lost heartbeat must not start an election");
const _: () =
    assert!(LEADER_LOST_PAUSE_MS < ELECTION_TIMEOUT_MS_MIN, "the hint exists to be faster than the timeout");
const _: () = assert!(VALUE_BYTES_DEFAULT <= VALUE_BYTES_MAX, "the default must be allowed");
const _: () =
    assert!(TRANSACTION_BODY_BYTES_MIN <= VALUE_BYTES_MAX, "a transaction is written down as one entry");
const _: () = assert!(PAGE_KEYS_DEFAULT <= PAGE_KEYS_MAX, "the default must be allowed");
const _: () = assert!(FRAME_BYTES_MAX > PAYLOAD_BYTES_MAX, "the largest entry must fit in a frame");
const _: () = assert!(
    FRAME_BYTES_MAX >= FORWARD_BYTES_MAX + 8 * WRITES_IN_FLIGHT_MAX + FRAME_HEADER_BYTES_MAX,
    "a full batch of forwarded payloads must fit in a frame, with eight bytes in front of each"
);
const _: () = assert!(GREETING_BYTES_MAX > GREETING_TEXT_BYTES_MAX, "a reason must fit in a greeting");
const _: () = assert!(PEER_SETTLED_MS >= PEER_REDIAL_MS_MAX, "a pause must not make a link look settled");
const _: () =
    assert!(PEER_REDIAL_MS_MIN < LEADER_LOST_PAUSE_MS, "a dead leader is found by dialling it again");
const _: () = assert!(
    SNAPSHOT_PATIENCE_EIGHTHS * SNAPSHOT_DATA_BYTES_PER_LOG_BYTE > 8,
    "a peer that is brought up to date makes the next snapshot wait"
);
const _: () = assert!(
    2 * 17 * 4 + 8 * SNAPSHOT_PATIENCE_EIGHTHS + 64 / SNAPSHOT_BYTES_PER_LOG_BYTE as u64 <= 3 * 64,
    "two roomy snapshots, the log and its growth while another one is made: three times the data"
);
const _: () = assert!(SNAPSHOT_CHUNK_BYTES <= PAYLOAD_BYTES_MAX, "a chunk travels like a forwarded payload");
const _: () = assert!(SNAPSHOT_SLICE_BYTES <= SNAPSHOT_CHUNK_BYTES, "a slice costs one sync at most");
const _: () = assert!(SNAPSHOT_DAMAGE_DOUBLINGS_MAX < u32::BITS, "the pause after damage must be a number");
const _: () = assert!(FRAME_BYTES_MAX > APPEND_ENTRIES_BYTES_MAX, "a full batch must fit in a frame");
const _: () =
    assert!(PEER_SEND_BYTES_MAX >= 2 * FRAME_BYTES_MAX, "a large frame must not reset its own link");
const _: () =
    assert!(PEER_SEND_BYTES_MAX >= 2 * IN_FLIGHT_BYTES_MAX, "replication alone must not reset a link");
const _: () = assert!(SEGMENT_BYTES >= 4 * LOG_BUFFER_BYTES_MAX, "a segment must take many full buffers");
const _: () = assert!(WRITES_IN_FLIGHT_BYTES_MAX >= PAYLOAD_BYTES_MAX, "the largest value must be writable");
const _: () = assert!(
    WRITES_IN_FLIGHT_BYTES_MAX < PEER_SEND_BYTES_MAX,
    "re-sending all writes must not reset the link"
);
const _: () =
    assert!(READ_CONTEXTS_ASKED_MAX <= READ_CONTEXTS_MAX, "a leader takes all that one node may ask");
const _: () = assert!(FORWARDS_HELD_BYTES_MAX >= WRITES_IN_FLIGHT_BYTES_MAX, "one busy node must find room");
const _: () = assert!(FORWARD_BYTES_MAX <= FRAME_BYTES_MAX / 2, "a full Forward must fit in a frame");
const _: () = assert!(
    SEGMENT_BYTES_MIN <= SEGMENT_BYTES && SEGMENT_BYTES <= SEGMENT_BYTES_MAX,
    "the default must be allowed"
);
const _: () = assert!(SEGMENT_BYTES.is_multiple_of(SEGMENT_BYTES_UNIT), "the default must be whole blocks");
const _: () =
    assert!(ELECTION_TIMEOUT_MS_MIN / HEARTBEATS_PER_ELECTION_TIMEOUT >= 1, "a heartbeat needs an interval");
const _: () = assert!(CLIENT_CONNECTIONS_DEFAULT <= CLIENT_CONNECTIONS_MAX, "the default must be allowed");
const _: () = assert!(
    CLIENT_CONNECTIONS_DEFAULT + 2 * NODES_MAX + 64 < 1024,
    "the default must fit in the usual limit of open files"
);
const _: () = assert!(
    REQUEST_TIMEOUT_MS_MIN <= REQUEST_TIMEOUT_MS_DEFAULT
        && REQUEST_TIMEOUT_MS_DEFAULT <= REQUEST_TIMEOUT_MS_MAX,
    "the default must be allowed"
);
const _: () = assert!(
    HEAD_TIMEOUT_MS_DEFAULT >= CLIENT_TIMEOUT_MS_MIN && IDLE_TIMEOUT_MS_DEFAULT <= CLIENT_TIMEOUT_MS_MAX,
    "the defaults must be allowed"
);
const _: () = assert!(
    REQUEST_LINE_BYTES_MAX < REQUEST_HEAD_BYTES_MAX,
    "a long request line must leave room for headers"
);
const _: () =
    assert!(REQUEST_LINE_BYTES_MAX > 3 * KEY_BYTES_MAX + 1024, "the longest key, percent-encoded, must fit");
const _: () = assert!(LINGER_MS < SHUTDOWN_MS_MAX, "the last answers must be read, too");
const _: () = assert!(SHUTDOWN_LAST_CALL_MS < SHUTDOWN_MS_MAX, "the last requests need time, too");
const _: () = assert!(WATCHERS_MAX > CLIENT_CONNECTIONS_MAX, "every connection may watch");
const _: () = assert!(
    WATCH_CHANGES_PER_SLICE_MAX * WATCH_CHANGE_BYTES < WATCH_BYTES_PER_TURN_MAX,
    "several watchers get their share in one turn"
);
const _: () = assert!(WATCH_COMMENT_MS + WATCH_COMMENT_GRID_MS < 15_000, "a turn may be late");
const _: () = assert!(
    PEER_SILENCE_FACTOR_MAX * PEER_SILENCE_HEARTBEATS < HEARTBEATS_PER_ELECTION_TIMEOUT,
    "a link must not outlast a cut that makes its leader step down"
);
