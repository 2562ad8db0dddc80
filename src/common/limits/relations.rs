//! Relations between the limits, checked at compile time.

use super::*;

const _: () = {
    // Defaults are within their ranges.
    assert!(VALUE_BYTES_DEFAULT <= VALUE_BYTES_MAX);
    assert!(PAGE_KEYS_DEFAULT <= PAGE_KEYS_MAX);
    assert!(SEGMENT_BYTES_MIN <= SEGMENT_BYTES && SEGMENT_BYTES <= SEGMENT_BYTES_MAX);
    assert!(SEGMENT_BYTES.is_multiple_of(SEGMENT_BYTES_UNIT));
    assert!(CLIENT_CONNECTIONS_DEFAULT <= CLIENT_CONNECTIONS_MAX);
    assert!(REQUEST_TIMEOUT_MS_MIN <= REQUEST_TIMEOUT_MS_DEFAULT);
    assert!(REQUEST_TIMEOUT_MS_DEFAULT <= REQUEST_TIMEOUT_MS_MAX);
    assert!(HEAD_TIMEOUT_MS_DEFAULT >= CLIENT_TIMEOUT_MS_MIN);
    assert!(IDLE_TIMEOUT_MS_DEFAULT <= CLIENT_TIMEOUT_MS_MAX);

    // Elections.
    assert!(HEARTBEATS_PER_ELECTION_TIMEOUT >= 3, "one lost heartbeat must not start an election");
    assert!(ELECTION_TIMEOUT_MS_MIN / HEARTBEATS_PER_ELECTION_TIMEOUT >= 1, "a heartbeat needs an interval");
    assert!(LEADER_LOST_PAUSE_MS < ELECTION_TIMEOUT_MS_MIN, "a known leader exit must beat the timeout");
    assert!(PEER_REDIAL_MS_MIN < LEADER_LOST_PAUSE_MS, "a dead leader is detected by dialling it again");
    // A link must not survive a partition that makes the leader step down.
    assert!(PEER_SILENCE_FACTOR_MAX * PEER_SILENCE_HEARTBEATS < HEARTBEATS_PER_ELECTION_TIMEOUT);

    // Peer links.
    assert!(FRAME_BYTES_MAX > PAYLOAD_BYTES_MAX, "the largest entry must fit in a frame");
    assert!(FRAME_BYTES_MAX > APPEND_ENTRIES_BYTES_MAX, "a full batch must fit in a frame");
    assert!(FORWARD_BYTES_MAX <= FRAME_BYTES_MAX / 2, "a full Forward must fit in a frame");
    // Each forwarded payload has a prefix of eight bytes.
    assert!(FRAME_BYTES_MAX >= FORWARD_BYTES_MAX + 8 * WRITES_IN_FLIGHT_MAX + FRAME_HEADER_BYTES_MAX);
    // Abridged entries are sent like forwarded payloads. The smallest entry has 32 bytes.
    assert!(APPEND_ENTRIES_BYTES_MAX / 32 <= WRITES_IN_FLIGHT_MAX);
    assert!(GREETING_BYTES_MAX > GREETING_TEXT_BYTES_MAX, "a reason must fit in a greeting");
    assert!(PEER_SETTLED_MS >= PEER_REDIAL_MS_MAX, "a pause must not make a link look stable");
    assert!(PEER_SEND_BYTES_MAX >= 2 * FRAME_BYTES_MAX, "a large frame must not reset its own link");
    assert!(PEER_SEND_BYTES_MAX >= 2 * IN_FLIGHT_BYTES_MAX, "replication alone must not reset a link");
    assert!(WRITES_IN_FLIGHT_BYTES_MAX < PEER_SEND_BYTES_MAX, "resending all writes must not reset a link");

    // Requests in flight.
    assert!(TRANSACTION_BODY_BYTES <= VALUE_BYTES_MAX, "a transaction is stored as one entry");
    assert!(WRITES_IN_FLIGHT_BYTES_MAX >= PAYLOAD_BYTES_MAX, "the largest value must be writable");
    assert!(READ_CONTEXTS_ASKED_MAX <= READ_CONTEXTS_MAX, "a leader accepts all contexts of one node");
    assert!(FORWARDS_HELD_BYTES_MAX >= WRITES_IN_FLIGHT_BYTES_MAX, "all writes of one busy node must fit");

    // Log and snapshots.
    assert!(SEGMENT_BYTES >= 4 * LOG_BUFFER_BYTES_MAX, "a segment must hold several full buffers");
    assert!(SNAPSHOT_CHUNK_BYTES <= PAYLOAD_BYTES_MAX, "a chunk is sent like a forwarded payload");
    assert!(SNAPSHOT_SLICE_BYTES <= SNAPSHOT_CHUNK_BYTES, "a slice costs one sync at most");
    assert!(SNAPSHOT_DAMAGE_DOUBLINGS_MAX < u32::BITS, "the doubling must not overflow");
    // A peer that is catching up delays the next snapshot.
    assert!(SNAPSHOT_DELAY_EIGHTHS * SNAPSHOT_DATA_BYTES_PER_LOG_BYTE > 8);
    // In 64ths of the data: two snapshots with slack, the log, and its growth during a snapshot fit in three
    // times the data.
    assert!(2 * 17 * 4 + 8 * SNAPSHOT_DELAY_EIGHTHS + 64 / SNAPSHOT_BYTES_PER_LOG_BYTE as u64 <= 3 * 64);

    // Clients.
    assert!(CLIENT_CONNECTIONS_DEFAULT + 2 * NODES_MAX + 64 < 1024, "the usual limit of open files");
    assert!(REQUEST_LINE_BYTES_MAX < REQUEST_HEAD_BYTES_MAX, "a long request line leaves space for headers");
    assert!(REQUEST_LINE_BYTES_MAX > 3 * KEY_BYTES_MAX + 1024, "the longest key, percent-encoded, must fit");
    assert!(LINGER_MS < SHUTDOWN_MS_MAX, "clients need time to read the last responses");
    assert!(SHUTDOWN_GRACE_MS < SHUTDOWN_MS_MAX, "the last requests need time to finish");
    assert!(WATCHERS_MAX > CLIENT_CONNECTIONS_MAX, "every connection may watch");
    assert!(WATCH_COMMENT_MS + WATCH_COMMENT_GRID_MS < 15_000, "a turn may be late");
    // Several watchers are served in one turn.
    assert!(WATCH_CHANGES_PER_SLICE_MAX * WATCH_CHANGE_BYTES < WATCH_BYTES_PER_TURN_MAX);
};
