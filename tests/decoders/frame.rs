//! Messages on a peer link, in pieces.

use keva::common::limits::{
    COUNTER_MAX, ELECTION_TIMEOUT_MS_MAX, FRAME_BYTES_MAX, FRAME_HEADER_BYTES_MAX, IDENTITY_BYTES_MAX,
    NODES_MAX, REPORTED_PEERS_MAX,
};
use keva::common::util::rng::Rng;
use keva::common::util::time::{LogicalTime, Millis};
use keva::node::kv::outcome::Applied;
use keva::node::kv::payload::Payload;
use keva::node::kv::session::WriteId;
use keva::node::net::buffer::Buffer;
use keva::node::peer::frame::{FRAME_PREFIX_BYTES, FrameError, decode_frame, encode_frame};
use keva::node::raft::entry::Entries;
use keva::node::raft::members::Member;
use keva::node::raft::message::{
    AppendOutcome, Envelope, JoinError, Message, ReadContext, ReadRound, RemoveError, Report,
    SnapshotOutcome, TransferError, Trouble,
};
use keva::node::raft::storage::{SnapshotMeta, StorageError};
use keva::node::raft::types::{EntryId, Incarnation, Index, NodeId, ProcessId, RoleName, Term};

use crate::bytes::{below, mutate, noise, one_in, pick, pieces, put_u32, u32_at};
use crate::driver::{bounded, drive};
use crate::{entries, payload};
use support::commands::renew;
use support::lone_node::LoneNode;
use support::members::member;
use support::memory_storage::MemoryStorage;

/// What serde may allocate for a header, mostly for error texts.
const HEADER_COST_BYTES: usize = 8 << 10;

/// Kinds of messages.
pub(crate) const KINDS: u64 = 29;

fn message(rng: &mut Rng, kind: u64) -> Message {
    let id = EntryId::new(Term(rng.range(0, 300)), Index(rng.range(0, 70_000)));
    let index = id.index;
    match kind {
        0 => Message::PreVote { campaign_term: id.term, last: id, moved: Vec::new() },
        1 => Message::PreVoteResponse { campaign_term: id.term, granted: one_in(rng, 2) },
        2 => Message::RequestVote { last: id, transfer: one_in(rng, 2) },
        3 => Message::RequestVoteResponse { granted: one_in(rng, 2) },
        4 => Message::AppendEntriesResponse { outcome: AppendOutcome::Accepted { match_index: index } },
        5 => Message::AppendEntriesResponse {
            outcome: AppendOutcome::Rejected { prev_index: index, hint: id },
        },
        6 => Message::Heartbeat {
            commit_index: index,
            round: ReadRound(rng.range(0, 9)),
            is_full: false,
            time: LogicalTime(rng.range(0, 9)),
            troubles: vec![Trouble { lag: Some(index.0), ..Trouble::none(NodeId(3)) }; index.0 as usize % 2],
        },
        7 => Message::HeartbeatResponse {
            round: ReadRound(rng.range(0, 9)),
            is_full: false,
            moved: Vec::new(),
            state_max: Some(index.0).filter(|bytes| bytes % 2 == 0),
        },
        8 => Message::ReadIndexResponse { context: ReadContext(rng.next_u64()), index },
        9 => Message::TimeoutNow,
        10 => Message::Forward { payloads: (0..below(rng, 4)).map(|_| payload::valid(rng)).collect() },
        11 => Message::Join { member: Box::new(member(NodeId(rng.range(1, 9)), 1_000)) },
        12 => Message::JoinResponse { id: NodeId(rng.range(1, 9)), error: JoinError::Full },
        13 => Message::InstallSnapshotResponse {
            snapshot: snapshot(rng, id),
            outcome: SnapshotOutcome::Receiving { next_offset: rng.range(0, 900) },
        },
        14 => Message::InstallSnapshot {
            snapshot: snapshot(rng, id),
            offset: rng.range(0, 900),
            chunk: vec![7; below(rng, 300)],
        },
        15 => Message::RolledBack,
        16 => Message::TransferLeader { to: one_in(rng, 2).then_some(NodeId(index.0)) },
        17 => Message::TransferLeaderResponse { to: None, error: TransferError::Busy },
        18 => Message::ReadIndex { context: ReadContext(rng.next_u64()) },
        19 => Message::Replaced,
        20 => Message::Removed,
        21 => Message::StartKnown {
            process_id: ProcessId { incarnation: Incarnation(1), process: rng.next_u64() },
        },
        22 if one_in(rng, 2) => Message::Remove { name: "host2".into() },
        22 => Message::RemoveResponse { name: "host2".into(), error: RemoveError::IsNeeded },
        24 => {
            let id = WriteId { origin: NodeId(2), incarnation: Incarnation(1), seq: rng.range(1, 99) };
            let write = renew("lock", rng.range(1, 900)).into();
            Message::Renew { payload: Payload { id, time: LogicalTime(0), write }.encode() }
        }
        25 => {
            let renewed = rmp_serde::to_vec(&Applied::Renewed(index)).expect("plain data");
            let outcome = if one_in(rng, 4) { Vec::new() } else { renewed };
            Message::RenewResponse { seq: rng.next_u64(), revision: index, outcome }
        }
        26 => Message::Renewed { key: "service/leader".into() },
        27 => {
            let entries = Entries::decode(entries::valid(rng)).expect("valid");
            let parts = entries.iter().map(|entry| entry.bytes().to_vec()).collect();
            Message::AppendAbridged { prev: id, last: entries.last(), parts, commit_index: index }
        }
        28 => {
            let role = [RoleName::Follower, RoleName::PreCandidate, RoleName::Candidate, RoleName::Leader]
                [below(rng, 4)];
            let report =
                Report { id: NodeId(index.0), role, is_full: one_in(rng, 2), reaches: vec![NodeId(2)] };
            Message::Reports { reports: vec![report; below(rng, 3) + 1] }
        }
        _ => {
            let entries = Entries::decode(entries::valid(rng)).expect("valid");
            Message::AppendEntries { prev: id, entries, commit_index: index }
        }
    }
}

fn snapshot(rng: &mut Rng, last: EntryId) -> SnapshotMeta {
    SnapshotMeta { last, bytes: rng.range(0, 900), crc: 9 }
}

pub(crate) fn frame(rng: &mut Rng, kind: u64) -> Vec<u8> {
    let (from, to) = (NodeId(rng.range(1, 4)), NodeId(rng.next_u64()));
    let envelope = Envelope { from, to, term: Term(rng.range(0, 300)), message: message(rng, kind) };
    let mut bytes = Vec::new();
    encode_frame(&envelope, &mut bytes);
    bytes
}

/// Repairs the lengths and checksums of a single frame, including those of its entries or payloads.
pub(crate) fn reseal(bytes: &mut [u8]) {
    if bytes.len() < FRAME_PREFIX_BYTES {
        return;
    }
    let len = bytes.len() - FRAME_PREFIX_BYTES;
    let header_len = u32_at(bytes, 8).expect("there is a prefix") as usize;
    put_u32(bytes, 0, len as u32);
    let header_end = FRAME_PREFIX_BYTES + header_len.min(len);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[..4]), &bytes[8..header_end]);
    put_u32(bytes, 4, crc);
    let tail = &mut bytes[header_end..];
    let payload_len = u32_at(tail, 0).map_or(0, |len| len as usize);
    if payload_len > 0 && payload_len.saturating_add(8) <= tail.len() {
        let crc = crc32c::crc32c(&tail[8..8 + payload_len]);
        put_u32(tail, 4, crc);
    } else {
        entries::reseal(tail);
    }
}

/// The messages in `pieces`, and how it ended.
fn decode(pieces: &[&[u8]]) -> (Vec<Envelope>, Result<bool, FrameError>) {
    let mut buffer = Buffer::new();
    let mut envelopes = Vec::new();
    for piece in pieces {
        buffer.extend(piece);
        loop {
            match decode_frame(buffer.as_slice(), NodeId(1), NodeId(2)) {
                Ok(Some((envelope, len))) => {
                    buffer.consume(len);
                    envelopes.push(envelope);
                }
                Ok(None) => break,
                Err(error) => return (envelopes, Err(error)),
            }
        }
    }
    (envelopes, Ok(!buffer.is_empty()))
}

/// A follower and a leader handle the message and keep running: no first message of a peer can stop a node.
fn step_fresh_nodes(envelope: &Envelope) {
    let envelope = Envelope { from: NodeId(2), to: NodeId(1), ..envelope.clone() };
    for leads in [false, true] {
        // A term has only one leader. A message from a second one would prove that safety is already lost.
        if leads
            && matches!(
                envelope.message,
                Message::AppendEntries { .. } | Message::Heartbeat { .. } | Message::InstallSnapshot { .. }
            )
        {
            continue;
        }
        let mut node = LoneNode::new(3, MemoryStorage::default());
        if leads {
            node.lead();
        }
        match node.raft.step(Millis(0), envelope.clone()) {
            // A peer reports that the disk was rolled back.
            Err(StorageError::StartOver(_)) => continue,
            result => result.expect("memory does not fail"),
        }
        node.turn();
        node.now = Millis(1 << 40);
        node.raft.handle_deadline(node.now).expect("memory does not fail");
        node.turn();
    }
}

fn one(rng: &mut Rng, corpus: &[Vec<u8>]) -> bool {
    let mut bytes = Vec::new();
    for _ in 0..1 + below(rng, 3) {
        let mut frame = pick(rng, corpus).clone();
        if one_in(rng, 2) {
            mutate(
                rng,
                &mut frame,
                corpus,
                &[b"Forward", b"Renew", b"AppendEntries", b"\xdf\xff\xff\xff\xff"],
            );
            if !one_in(rng, 4) {
                reseal(&mut frame);
            }
        }
        bytes.extend_from_slice(&frame);
    }
    if one_in(rng, 50) {
        bytes = noise(rng, 100);
    }
    let pieces = pieces(rng, &bytes);
    let (envelopes, end) = bounded(bytes.len(), 16, HEADER_COST_BYTES, || decode(&pieces));
    assert_eq!((envelopes.clone(), end.clone()), decode(&[&bytes]), "cuts do not matter");
    let mut again = Vec::new();
    for envelope in &envelopes {
        if let Message::AppendEntries { entries, .. } = &envelope.message {
            entries::check(entries);
        }
        encode_frame(envelope, &mut again);
        if one_in(rng, 64) {
            step_fresh_nodes(envelope);
        }
    }
    // A short header leaves out the sender and the receiver.
    let contents = |envelopes: Vec<Envelope>| -> Vec<(Term, Message)> {
        envelopes.into_iter().map(|envelope| (envelope.term, envelope.message)).collect()
    };
    let (decoded, is_mid_frame) = decode(&[&again]);
    assert_eq!(
        (contents(decoded), is_mid_frame),
        (contents(envelopes), Ok(false)),
        "it survives another trip"
    );
    match end {
        Ok(is_mid_frame) => !is_mid_frame,
        Err(error) => {
            assert!(!error.to_string().is_empty());
            if let FrameError::Length { len, header_len } = error {
                assert!(
                    len > FRAME_BYTES_MAX || header_len > FRAME_HEADER_BYTES_MAX || header_len > len,
                    "a frame within the limits was refused for its length"
                );
            }
            false
        }
    }
}

/// Frames in any pieces, damaged or hostile.
#[test]
fn frame_stream() {
    let mut rng = Rng::new(7);
    let corpus: Vec<_> = (0..200).map(|number| frame(&mut rng, number % KINDS)).collect();
    drive("frame_stream", 16, |rng| one(rng, &corpus));
}

#[test]
fn every_kind_of_message_equals_its_decoded_form() {
    let rng = &mut Rng::new(8);
    for number in 0..20 * KINDS {
        let message = message(rng, number % KINDS);
        let envelope = Envelope { from: NodeId(1), to: NodeId(2), term: Term(number), message };
        let mut bytes = Vec::new();
        encode_frame(&envelope, &mut bytes);
        assert_eq!(decode(&pieces(rng, &bytes)), (vec![envelope], Ok(false)));
    }
}

/// A header above the limit would end the sender.
#[test]
fn the_longest_list_of_moved_members_fits_in_a_frame() {
    let longest = Member {
        name: String::new(),
        address: "a".repeat(IDENTITY_BYTES_MAX),
        keva_port: u16::MAX,
        user_port: u16::MAX,
        leads: false,
        process_id: ProcessId { incarnation: Incarnation(COUNTER_MAX), process: u64::MAX },
        is_separate: true,
        ..member(NodeId(u64::MAX), ELECTION_TIMEOUT_MS_MAX)
    };
    let term = Term(COUNTER_MAX);
    let last = EntryId::new(term, Index(COUNTER_MAX));
    let message = Message::PreVote { campaign_term: term, last, moved: vec![longest; NODES_MAX] };
    let envelope = Envelope { from: NodeId(u64::MAX), to: NodeId(u64::MAX), term, message };

    let mut bytes = Vec::new();
    encode_frame(&envelope, &mut bytes);
    assert!(bytes.len() <= FRAME_PREFIX_BYTES + FRAME_HEADER_BYTES_MAX);
}

#[test]
fn the_reports_of_the_largest_cluster_fit_in_a_frame() {
    let id = NodeId(u64::MAX);
    let report =
        Report { id, role: RoleName::PreCandidate, is_full: true, reaches: vec![id; REPORTED_PEERS_MAX] };
    let message = Message::Reports { reports: vec![report; 1 + REPORTED_PEERS_MAX] };
    let envelope = Envelope { from: id, to: id, term: Term(0), message };

    let mut bytes = Vec::new();
    encode_frame(&envelope, &mut bytes);
    assert_eq!(decode_frame(&bytes, id, id), Ok(Some((envelope, bytes.len()))));
}

#[test]
fn a_list_reserves_no_memory_for_the_length_that_it_claims() {
    let id = NodeId(1);
    let reports = vec![Report { id, role: RoleName::Leader, is_full: false, reaches: vec![id; 4] }];
    let envelope = Envelope { from: id, to: id, term: Term(1), message: Message::Reports { reports } };
    let mut bytes = Vec::new();
    encode_frame(&envelope, &mut bytes);

    // The last five bytes become the head of the longest list, so the frame keeps its length.
    let list_start = bytes.len() - 5;
    assert_eq!(bytes[list_start..], [0x94, 1, 1, 1, 1]);
    bytes[list_start..].copy_from_slice(&[0xdd, 0xff, 0xff, 0xff, 0xff]);
    reseal(&mut bytes);

    let decoded = bounded(bytes.len(), 16, HEADER_COST_BYTES, || decode_frame(&bytes, id, id));
    assert!(matches!(decoded, Err(FrameError::Header(_))), "{decoded:?}");
}
