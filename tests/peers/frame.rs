//! The limits and checksums of frames. tests/decoders feeds them in random pieces.

use keva::common::limits::{
    COUNTER_MAX, FRAME_BYTES_MAX, FRAME_HEADER_BYTES_MAX, NODES_MAX, PAYLOAD_BYTES_MAX, SNAPSHOT_CHUNK_BYTES,
};
use keva::common::util::time::LogicalTime;
use keva::node::peer::frame::{FRAME_PREFIX_BYTES, FrameError, decode_frame, encode_frame};
use keva::node::raft::entry::{Entries, Entry, EntryKind, encode_entry};
use keva::node::raft::members::Member;
use keva::node::raft::message::{AppendOutcome, Envelope, Message, ReadContext, ReadRound, SnapshotOutcome};
use keva::node::raft::storage::SnapshotMeta;
use keva::node::raft::types::{EntryId, Incarnation, Index, NodeId, ProcessId, Term};

use support::members::member;

fn frame_of(message: Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_frame(&Envelope { from: NodeId(1), to: NodeId(2), term: Term(3), message }, &mut bytes);
    bytes
}

fn decode(bytes: &[u8]) -> Result<Option<Envelope>, FrameError> {
    Ok(decode_frame(bytes, NodeId(1), NodeId(2))?.map(|(envelope, _)| envelope))
}

/// A checksum covers each byte of a frame: the prefix, the header, and each kind of tail.
#[test]
fn every_flipped_bit_is_found() {
    let mut entry = Vec::new();
    encode_entry(EntryId::new(Term(1), Index(1)), EntryKind::Command, b"entry", &mut entry);
    let entries = Entries::decode(entry).expect("just encoded");
    for message in [
        Message::TimeoutNow,
        Message::AppendEntries { prev: EntryId::default(), entries, commit_index: Index(0) },
        Message::InstallSnapshot { snapshot: SnapshotMeta::default(), offset: 0, chunk: vec![7; 9] },
        Message::Forward { payloads: vec![b"one".to_vec(), Vec::new(), b"two".to_vec()] },
        Message::Renew { payload: b"renewal".to_vec() },
        Message::RenewResponse { seq: 1, revision: Index(2), outcome: b"outcome".to_vec() },
    ] {
        let frame = frame_of(message.clone());
        assert_eq!(decode(&frame).expect("valid").expect("whole").message, message);
        for bit in 0..frame.len() * 8 {
            let mut bytes = frame.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(!matches!(decode(&bytes), Ok(Some(_))), "bit {bit} of {message:?}");
        }
    }
}

/// These bytes are fixed. The first two are all that an idle cluster sends.
#[test]
fn short_headers_stay_as_they_are() {
    let round = ReadRound(5);
    let context = ReadContext(6);
    let prev = EntryId::new(Term(2), Index(8));
    let time = LogicalTime(9);
    let accepted = AppendOutcome::Accepted { match_index: Index(4) };
    for (message, header) in [
        (
            Message::Heartbeat { commit_index: Index(4), round, is_full: true, time, troubles: Vec::new() },
            &b"H\x03\x04\x05\x01\x09"[..],
        ),
        (
            Message::HeartbeatResponse { round, is_full: true, moved: Vec::new(), state_max: Some(300) },
            b"h\x03\x05\x01\xac\x02",
        ),
        (
            Message::AppendEntries { prev, entries: Entries::default(), commit_index: Index(4) },
            b"A\x03\x02\x08\x04",
        ),
        (Message::AppendEntriesResponse { outcome: accepted }, b"a\x03\x04"),
        (Message::ReadIndex { context }, b"R\x03\x06"),
        (Message::ReadIndexResponse { context, index: Index(4) }, b"r\x03\x06\x04"),
        (Message::Forward { payloads: Vec::new() }, b"F\x03"),
    ] {
        let envelope = Envelope { from: NodeId(1), to: NodeId(2), term: Term(3), message };
        let mut frame = Vec::new();
        encode_frame(&envelope, &mut frame);
        assert_eq!(frame, with_header(header, &[]), "{envelope:?}");
        assert_eq!(decode(&frame), Ok(Some(envelope)));
    }
}

#[test]
fn an_invalid_short_header_is_refused() {
    let is_refused = |header: &[u8]| matches!(decode(&with_header(header, &[])), Err(FrameError::Header(_)));
    for header in
        [&b"Z\x03"[..], b"F", b"F\x83", b"F\x03\x00", b"a\x03", b"h\x03\x05\x02", b"H\x03\0\0\0\0\0"]
    {
        assert!(is_refused(header), "{header:?}");
    }

    // The positions of the counters: the receiver increments them.
    let largest = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
    let rows: [(&[u8], &[usize]); 6] = [
        (b"H\0\0\0\0\0", &[1, 2, 3, 5]),
        (b"h\0\0\0\0", &[1, 2]),
        (b"A\0\0\0\0", &[1, 2, 3, 4]),
        (b"a\0\0", &[1, 2]),
        (b"R\0\0", &[1]),
        (b"r\0\0\0", &[1, 3]),
    ];
    for (header, counters) in rows {
        assert!(!is_refused(header), "{header:?}");
        for &position in counters {
            let changed = [&header[..position], largest, &header[position + 1..]].concat();
            assert!(is_refused(&changed), "{changed:?}");
        }
    }
}

/// A frame with a correct checksum around any header.
fn with_header(header: &[u8], tail: &[u8]) -> Vec<u8> {
    let len = ((header.len() + tail.len()) as u32).to_le_bytes();
    let header_len = (header.len() as u32).to_le_bytes();
    let crc = crc32c::crc32c(&[&len, &header_len, header].concat()).to_le_bytes();
    [&len, &crc, &header_len, header, tail].concat()
}

fn prefix(len: usize, header_len: usize) -> Vec<u8> {
    [len as u32, 0, header_len as u32].iter().flat_map(|number| number.to_le_bytes()).collect()
}

/// Refused on the length alone, before anything is allocated for it.
#[test]
fn length_bombs_are_refused_at_the_prefix() {
    let refused = |len, header_len| {
        assert_eq!(decode(&prefix(len, header_len)), Err(FrameError::Length { len, header_len }));
    };
    refused(u32::MAX as usize, 10);
    refused(FRAME_BYTES_MAX + 1, 10);
    refused(FRAME_BYTES_MAX, FRAME_HEADER_BYTES_MAX + 1);
    refused(9, 10);
    assert_eq!(
        decode(&prefix(FRAME_BYTES_MAX, FRAME_HEADER_BYTES_MAX)),
        Ok(None),
        "the largest frame may begin"
    );
}

#[test]
fn the_largest_entry_fits() {
    let mut bytes = Vec::new();
    encode_entry(
        EntryId::new(Term(1), Index(1)),
        EntryKind::Command,
        &vec![7; PAYLOAD_BYTES_MAX],
        &mut bytes,
    );
    let mut entries = Entries::default();
    entries.push(Entry::decode(&bytes).expect("just encoded"));
    let message = Message::AppendEntries { prev: EntryId::default(), entries, commit_index: Index(0) };
    assert_eq!(decode(&frame_of(message.clone())).expect("valid").expect("whole").message, message);
    let message = Message::Forward { payloads: vec![vec![7; PAYLOAD_BYTES_MAX]] };
    assert_eq!(decode(&frame_of(message.clone())).expect("valid").expect("whole").message, message);
}

/// The largest cluster, in which all members have moved to the longest addresses.
#[test]
fn the_longest_list_of_members_fits() {
    let process_id = ProcessId { incarnation: Incarnation(COUNTER_MAX), process: u64::MAX };
    let far = |id| Member {
        name: String::new(),
        address: "a".repeat(255),
        process_id,
        ..member(NodeId(id), 60_000)
    };
    let moved = (0..NODES_MAX as u64).map(|id| far(u64::MAX - id)).collect();
    let (campaign_term, last) = (Term(COUNTER_MAX), EntryId::new(Term(COUNTER_MAX - 1), Index(COUNTER_MAX)));
    let message = Message::PreVote { campaign_term, last, moved };
    assert_eq!(decode(&frame_of(message.clone())).unwrap().map(|envelope| envelope.message), Some(message));
}

#[test]
fn unexpected_trailing_bytes_are_refused() {
    let plain = frame_of(Message::TimeoutNow);
    let header = &plain[FRAME_PREFIX_BYTES..];
    assert!(decode(&with_header(header, b"")).is_ok_and(|envelope| envelope.is_some()));
    assert_eq!(decode(&with_header(header, b"x")), Err(FrameError::UnexpectedTail));
    let padded = [header, b"\xc0"].concat();
    assert!(
        matches!(decode(&with_header(&padded, b"")), Err(FrameError::Header(_))),
        "left over in the header"
    );
}

#[test]
fn forwarded_payloads_are_counted_and_bounded() {
    let header = &frame_of(Message::Forward { payloads: Vec::new() })[FRAME_PREFIX_BYTES..];
    let crc_of_nothing = [0; 8];
    let most = crc_of_nothing.repeat(keva::common::limits::WRITES_IN_FLIGHT_MAX);
    assert!(decode(&with_header(header, &most)).is_ok());
    let too_many = crc_of_nothing.repeat(keva::common::limits::WRITES_IN_FLIGHT_MAX + 1);
    assert_eq!(decode(&with_header(header, &too_many)), Err(FrameError::Payloads));
    assert_eq!(decode(&with_header(header, &u32::MAX.to_le_bytes().repeat(2))), Err(FrameError::Payloads));
    assert_eq!(decode(&with_header(header, b"abc")), Err(FrameError::Payloads));
}

/// One chunk at most, no longer than chunks are, with its own checksum.
#[test]
fn chunks_of_snapshots_are_checked() {
    let message = |chunk| Message::InstallSnapshot { snapshot: SnapshotMeta::default(), offset: 0, chunk };
    let header = &frame_of(message(Vec::new()))[FRAME_PREFIX_BYTES..];
    let longest = frame_of(message(vec![7; SNAPSHOT_CHUNK_BYTES]));
    assert_eq!(
        decode(&longest).expect("valid").expect("whole").message,
        message(vec![7; SNAPSHOT_CHUNK_BYTES])
    );
    let too_long = frame_of(message(vec![7; SNAPSHOT_CHUNK_BYTES + 1]));
    assert_eq!(decode(&too_long), Err(FrameError::Payloads));
    let one = &frame_of(message(vec![7; 9]))[FRAME_PREFIX_BYTES + header.len()..];
    assert!(decode(&with_header(header, one)).is_ok_and(|envelope| envelope.is_some()));
    assert_eq!(decode(&with_header(header, &one.repeat(2))), Err(FrameError::Payloads), "two chunks");
    let mut flipped = longest;
    *flipped.last_mut().expect("it is long") ^= 1;
    assert_eq!(decode(&flipped), Err(FrameError::Payloads));
}

/// No number from a link can be so large that adding one to it would overflow.
#[test]
fn impossible_numbers_are_refused() {
    let huge = EntryId::new(Term(1), Index(u64::MAX));
    let late = EntryId::new(Term(u64::MAX), Index(1));
    let outcome = AppendOutcome::Rejected { prev_index: Index(1), hint: huge };
    let snapshot = SnapshotMeta::default();
    let heartbeat = |commit_index, time| Message::Heartbeat {
        commit_index,
        round: ReadRound(0),
        is_full: false,
        time,
        troubles: Vec::new(),
    };
    let install = |snapshot, offset| Message::InstallSnapshot { snapshot, offset, chunk: Vec::new() };
    let installed = |snapshot, outcome| Message::InstallSnapshotResponse { snapshot, outcome };
    for message in [
        Message::PreVote { campaign_term: Term(u64::MAX), last: EntryId::default(), moved: Vec::new() },
        Message::PreVote { campaign_term: Term(2), last: huge, moved: Vec::new() },
        Message::PreVoteResponse { campaign_term: Term(u64::MAX), granted: true },
        Message::RequestVote { last: late, transfer: false },
        Message::AppendEntries { prev: huge, entries: Entries::default(), commit_index: Index(0) },
        Message::AppendEntries { prev: late, entries: Entries::default(), commit_index: Index(0) },
        Message::AppendEntriesResponse { outcome: AppendOutcome::Accepted { match_index: huge.index } },
        Message::AppendEntriesResponse { outcome },
        heartbeat(huge.index, LogicalTime(0)),
        heartbeat(Index(0), LogicalTime(u64::MAX)),
        Message::HeartbeatResponse {
            round: ReadRound(u64::MAX),
            is_full: false,
            moved: Vec::new(),
            state_max: None,
        },
        Message::ReadIndexResponse { context: ReadContext(u64::MAX), index: huge.index },
        install(SnapshotMeta { last: huge, ..snapshot }, 0),
        install(SnapshotMeta { last: late, ..snapshot }, 0),
        install(SnapshotMeta { bytes: u64::MAX, ..snapshot }, 0),
        install(snapshot, u64::MAX),
        installed(SnapshotMeta { bytes: u64::MAX, ..snapshot }, SnapshotOutcome::Refused),
        installed(snapshot, SnapshotOutcome::Receiving { next_offset: u64::MAX }),
        installed(snapshot, SnapshotOutcome::Installed { match_index: huge.index }),
    ] {
        let bytes = frame_of(message.clone());
        assert!(matches!(decode(&bytes), Err(FrameError::Header(_))), "{message:?}");
    }
    let mut bytes = Vec::new();
    let from_afar =
        Envelope { from: NodeId(1), to: NodeId(2), term: Term(u64::MAX), message: Message::TimeoutNow };
    encode_frame(&from_afar, &mut bytes);
    assert!(matches!(decode(&bytes), Err(FrameError::Header(_))));
}
