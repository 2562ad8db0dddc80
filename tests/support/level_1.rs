//! What a node of [`LEVEL`](keva::limits::levels::LEVEL) 1 reads: the types as they were in the first release that all later
//! ones work with. Nothing is ever changed here. Such a node closes the link when a message, an entry or a command has a kind
//! that it does not know, or lacks a field: what is new has to wait until the whole cluster has a higher level.
#![allow(dead_code, reason = "the fields are there to be decoded, not read")]

use std::fmt::Debug;
use std::io::Cursor;
use std::net::IpAddr;

use keva::raft::entry::Entry;
use keva::raft::members::first_entry;
use keva::raft::message::{Envelope, Message as Sent};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_bytes::ByteBuf;

use super::members::state_bytes;

#[derive(Deserialize)]
struct EntryId {
    term: u64,
    index: u64,
}

#[derive(Deserialize)]
struct SnapshotMeta {
    last: EntryId,
    bytes: u64,
    crc: u32,
}

#[derive(Deserialize)]
struct Life {
    incarnation: u64,
    process: u64,
}

#[derive(Deserialize)]
struct Member {
    id: u64,
    name: String,
    address: String,
    keva_port: u16,
    user_port: u16,
    wait_time_ms: u64,
    votes: bool,
    may_vote: bool,
    life: Life,
    level_max: u16,
}

#[derive(Deserialize)]
struct Configuration {
    cluster: u64,
    cluster_name: Option<String>,
    before: Option<u64>,
    level: u16,
    members: Vec<Member>,
}

#[derive(Deserialize)]
struct Membership {
    cluster: u64,
    before: Option<u64>,
    level: u16,
    listed: u64,
    list_crc: Option<u32>,
}

#[derive(Deserialize)]
struct Hello {
    member: Member,
    to: Option<u64>,
    seen_at: IpAddr,
    membership: Option<Membership>,
    cluster_name: Option<String>,
    digest: u64,
    has_lost_data: bool,
    version: String,
}

#[derive(Deserialize)]
struct Header {
    from: u64,
    to: u64,
    term: u64,
    message: Message,
}

#[derive(Deserialize)]
enum Message {
    PreVote { campaign_term: u64, last: EntryId, moved: Option<Vec<Member>> },
    PreVoteResponse { campaign_term: u64, granted: bool },
    RequestVote { last: EntryId, transfer: bool },
    RequestVoteResponse { granted: bool },
    AppendEntries { prev: EntryId, commit_index: u64 },
    AppendEntriesResponse { outcome: AppendOutcome },
    Heartbeat { commit_index: u64, round: u64, is_full: Option<bool>, time: Option<u64> },
    HeartbeatResponse { round: u64, is_full: Option<bool>, moved: Option<Vec<Member>> },
    InstallSnapshot { snapshot: SnapshotMeta, offset: u64 },
    InstallSnapshotResponse { snapshot: SnapshotMeta, outcome: SnapshotOutcome },
    RolledBack,
    StartKnown { life: Life },
    Replaced,
    Removed,
    ReadIndex { context: u64 },
    ReadIndexResponse { context: u64, index: u64 },
    TimeoutNow,
    Forward {},
    HandOver { to: Option<u64> },
    HandOverResponse { to: Option<u64>, error: HandOverError },
    Remove { name: String },
    RemoveResponse { name: String, error: RemoveError },
    Join { member: Member },
    JoinResponse { id: u64, error: JoinError },
}

#[derive(Deserialize)]
enum AppendOutcome {
    Accepted { match_index: u64 },
    Rejected { prev_index: u64, hint: EntryId },
}

#[derive(Deserialize)]
enum SnapshotOutcome {
    Receiving { next_offset: u64 },
    Installed { match_index: u64 },
    Refused,
}

#[derive(Deserialize)]
enum HandOverError {
    Busy,
    NoSuccessor,
    GivenUp,
}

#[derive(Deserialize)]
enum RemoveError {
    NotFound,
    IsNeeded,
    VotesAlone,
}

#[derive(Deserialize)]
enum JoinError {
    NoLeader,
    NameInUse,
    Full,
    TwoClusters,
    Removed,
    TooOld,
}

#[derive(Deserialize)]
enum Command {
    Put {
        key: String,
        value: ByteBuf,
        content_type: Option<String>,
        condition: Condition,
        ttl_ms: Option<u64>,
    },
    Delete {
        key: String,
        condition: Condition,
    },
    Append {
        key: String,
        value: ByteBuf,
        content_type: Option<String>,
        condition: Condition,
        ttl_ms: Option<u64>,
        bytes_max: u64,
    },
    Add {
        key: String,
        by: i64,
        condition: Condition,
        ttl_ms: Option<u64>,
    },
    DeletePrefix {
        prefix: String,
    },
    Transaction(Transaction),
    Expire {
        keys: Vec<(String, u64)>,
    },
    Tick,
}

#[derive(Deserialize)]
struct Transaction {
    conditions: Vec<(String, Requirement)>,
    then: Vec<Operation>,
    otherwise: Option<Vec<Operation>>,
}

#[derive(Deserialize)]
struct Condition {
    if_match: Option<Matcher>,
    if_none_match: Option<Matcher>,
}

#[derive(Deserialize)]
enum Matcher {
    Any,
    Revisions(Vec<u64>),
}

#[derive(Deserialize)]
enum Requirement {
    Revision(u64),
    Absent,
    Exists,
    Value(ByteBuf),
}

#[derive(Deserialize)]
enum Operation {
    Put { key: String, value: ByteBuf, content_type: Option<String>, ttl_ms: Option<u64> },
    Add { key: String, by: i64, ttl_ms: Option<u64> },
    Delete { key: String },
    Get { key: String },
}

const ADVICE: &str = "what is new needs a new LEVEL, and waits for a cluster that has reached it";

fn read<T: DeserializeOwned>(bytes: &[u8], what: &dyn Debug) {
    let mut decoder = rmp_serde::Deserializer::new(Cursor::new(bytes));
    let result = T::deserialize(&mut decoder).map(drop);
    assert!(result.is_ok(), "a node of level 1 cannot read {what:?}: {result:?}; {ADVICE}");
    assert_eq!(
        decoder.position(),
        bytes.len() as u64,
        "a node of level 1 reads only a part of {what:?}; {ADVICE}"
    );
}

/// What a node says first on a link: the body of its greeting.
pub fn check_hello(body: &[u8]) {
    read::<Hello>(body, &body);
}

/// Whether a node of level 1 understands a message, without the entries, writes or state that it carries.
pub fn check_header(envelope: &Envelope) {
    read::<Header>(&rmp_serde::to_vec_named(envelope).expect("plain data"), envelope);
}

/// The same with all that it carries.
pub fn check_message(envelope: &Envelope) {
    check_header(envelope);
    match &envelope.message {
        Sent::AppendEntries { entries, .. } => entries.iter().for_each(check_entry),
        Sent::Forward { payloads } => payloads.iter().for_each(|payload| check_command(payload)),
        Sent::InstallSnapshot { offset: 0, chunk, .. } if !chunk.is_empty() => {
            first_entry(chunk).into_iter().for_each(check_entry);
            assert!(state_bytes(chunk).starts_with(b"KEVAKEYS\x03\0\0\0"), "another kind of state; {ADVICE}");
        }
        _ => {}
    }
}

fn check_entry(entry: Entry<'_>) {
    let (kind, version) = (entry.bytes()[24], &entry.bytes()[25..32]);
    assert_eq!(version, [0, 1, 0, 0, 0, 0, 0], "an entry of another version; {ADVICE}");
    match (kind, entry.payload()) {
        (1, []) => {}
        (2, payload) => check_command(payload),
        (3, [1, configuration @ ..]) => read::<Configuration>(configuration, &entry),
        _ => panic!("a node of level 1 cannot read {entry:?}; {ADVICE}"),
    }
}

/// Whether a node of level 1 can do what an entry says.
pub fn check_command(payload: &[u8]) {
    let (header, rest) = payload.split_at(34);
    assert_eq!(header[32], 1, "a command of another version; {ADVICE}");
    read::<Command>(&rest[usize::from(header[33])..], &payload);
}
