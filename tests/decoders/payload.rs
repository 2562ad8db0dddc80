//! Commands as they are stored in the log.

use keva::common::limits::{COUNTER_MAX, TTL_MS_MAX, VERSIONS_BYTES_MAX};
use keva::common::util::rng::Rng;
use keva::common::util::time::LogicalTime;
use keva::node::kv::attribution::{Attribution, TIME_S_MAX};
use keva::node::kv::command::{
    Acquisition, Command, Condition, Matcher, Operation, Rejection, RenewalTarget, Requirement, Transaction,
    Ttl, Write,
};
use keva::node::kv::payload::{Payload, is_same_write, stamp, stamp_wall_clock};
use keva::node::kv::session::WriteId;
use keva::node::kv::version::VersionLimits;
use keva::node::raft::types::{Incarnation, Index, NodeId};

use crate::bytes::{below, input, noise, number, one_in, pick};
use crate::driver::{bounded, drive};
use support::commands::{acquire, lock, put_token, remove_token, renewal, takes_idempotency_key};

/// `serde` reserves at most this much for a length whose bytes are missing.
const RESERVED_BYTES_MAX: usize = 1 << 20;

fn matcher(rng: &mut Rng) -> Option<Matcher> {
    match rng.range(0, 4) {
        0 => Some(Matcher::Any),
        1 => Some(Matcher::Revisions((0..below(rng, 17)).map(|_| Index(number(rng))).collect())),
        _ => None,
    }
}

fn condition(rng: &mut Rng) -> Condition {
    Condition { if_match: matcher(rng), if_none_match: matcher(rng) }
}

fn key(rng: &mut Rng) -> String {
    "k\u{e9}y/".repeat(1 + below(rng, 5))
}

fn content_type(rng: &mut Rng) -> Option<String> {
    one_in(rng, 2).then(|| "text/plain".repeat(below(rng, 5)))
}

fn ttl(rng: &mut Rng) -> Option<u64> {
    one_in(rng, 2).then(|| 1 + number(rng) % TTL_MS_MAX)
}

fn operation(rng: &mut Rng) -> Operation {
    let key = key(rng);
    match rng.range(0, 4) {
        0 => Operation::Put {
            key,
            value: noise(rng, 50),
            content_type: content_type(rng),
            ttl: ttl(rng).into(),
        },
        1 => Operation::Add { key, by: number(rng) as i64, ttl: ttl(rng).into() },
        2 => Operation::Delete { key },
        _ => Operation::Get { key },
    }
}

fn requirement(rng: &mut Rng) -> (String, Requirement) {
    let requirement = match rng.range(0, 4) {
        0 => Requirement::Revision(Index(number(rng))),
        1 => Requirement::Absent,
        2 => Requirement::Exists,
        _ => Requirement::Value(noise(rng, 50)),
    };
    (key(rng), requirement)
}

fn transaction(rng: &mut Rng) -> Transaction {
    Transaction {
        conditions: (0..below(rng, 3)).map(|_| requirement(rng)).collect(),
        then: (0..below(rng, 5)).map(|_| operation(rng)).collect(),
        otherwise: one_in(rng, 2).then(|| (0..below(rng, 5)).map(|_| operation(rng)).collect()),
    }
}

fn renewal_target(rng: &mut Rng) -> RenewalTarget {
    let key = key(rng);
    match rng.range(0, 3) {
        0 => RenewalTarget::Key { key, condition: condition(rng) },
        1 => RenewalTarget::Prefix { prefix: key },
        _ => {
            let requirements = (0..below(rng, 3)).map(|_| requirement(rng).1).collect();
            RenewalTarget::Value { key, value: noise(rng, 50), requirements }
        }
    }
}

fn acquisition(rng: &mut Rng) -> Acquisition {
    let mut acquisition = lock(&key(rng), "");
    acquisition.value = noise(rng, 50);
    acquisition.content_type = content_type(rng);
    acquisition.ttl_ms = ttl(rng);
    if one_in(rng, 2) {
        acquisition.slots = Some(1 + below(rng, 2) as u32);
        acquisition.if_absent = one_in(rng, 2);
        acquisition.wait_ms = ttl(rng);
    }
    acquisition
}

fn command_about_versions(rng: &mut Rng) -> Command {
    match rng.range(0, 4) {
        0 => Command::Forget { key: key(rng), condition: condition(rng) },
        1 => Command::ForgetPrefix { prefix: key(rng) },
        2 => Command::KeepVersions { bytes: number(rng).min(VERSIONS_BYTES_MAX) },
        _ => {
            let memory_bytes = if one_in(rng, 2) { Some(number(rng)) } else { None };
            let disk_bytes = if one_in(rng, 2) { Some(number(rng)) } else { None };
            Command::LimitVersions(VersionLimits { memory_bytes, disk_bytes })
        }
    }
}

fn command_of_level_3(rng: &mut Rng) -> Command {
    match rng.range(0, 14) {
        10.. => command_about_versions(rng),
        0 => Command::Upgrade,
        1 => Command::ExpireLeases { keys: vec![(key(rng), Index(rng.range(0, 20))); 1 + below(rng, 4)] },
        2 => Command::Leave { seq: rng.range(0, 20), is_client_gone: one_in(rng, 2) },
        3 => Command::DropWaiters { origin: NodeId(rng.range(1, 4)), incarnation: Incarnation(1) },
        4..=6 => renewal(renewal_target(rng), 1 + number(rng) % TTL_MS_MAX),
        _ => acquire(acquisition(rng)),
    }
}

fn command_of_level_5(rng: &mut Rng) -> Command {
    let (key, condition, ttl) = (key(rng), condition(rng), Ttl::Keep);
    match rng.range(0, 5) {
        0 => Command::Put { key, value: noise(rng, 50).into(), content_type: None, condition, ttl },
        1 => Command::Add { key, by: number(rng) as i64, condition, ttl },
        2 => Command::Expire {
            keys: vec![(key, Index(rng.range(0, 20)))],
            due_by: Some(LogicalTime(rng.range(0, 900))),
        },
        _ => {
            let mut transaction = transaction(rng);
            let unchanged =
                Requirement::PrefixUnchanged { revision: Index(number(rng)), count: rng.range(0, 4) };
            transaction.conditions.push((key.clone(), unchanged));
            transaction.then.push(Operation::DeletePrefix { prefix: key.clone() });
            transaction.then.push(Operation::Put { key, value: noise(rng, 50), content_type: None, ttl });
            Command::Transaction(transaction)
        }
    }
}

/// The expiry of keys or of stored outcomes. The log tells them apart by an offset in the revisions.
fn expiry(rng: &mut Rng, key: String) -> Command {
    let logged = number(rng).min(COUNTER_MAX);
    let count = 1 + below(rng, 4);
    match logged.checked_sub(1 << 62) {
        Some(revision) => Command::ExpireOutcomes { outcomes: vec![(key, Index(revision)); count] },
        None => Command::Expire { keys: vec![(key, Index(logged)); count], due_by: None },
    }
}

/// A command of any kind.
pub(crate) fn command(rng: &mut Rng) -> Command {
    let (key, condition, ttl_ms) = (key(rng), condition(rng), ttl(rng));
    match rng.range(0, 24) {
        21.. => command_of_level_5(rng),
        12.. => command_of_level_3(rng),
        10 if one_in(rng, 2) => remove_token(&key),
        10 | 11 => put_token(&key, &below(rng, 9).to_string(), &[&key], one_in(rng, 2)),
        0 | 1 => Command::Delete { key, condition },
        2 => Command::Append {
            key,
            value: noise(rng, 100),
            content_type: content_type(rng),
            condition,
            ttl: ttl_ms.into(),
            bytes_max: rng.range(0, 1000),
        },
        3 => Command::Add { key, by: number(rng) as i64, condition, ttl: ttl_ms.into() },
        4 => Command::DeletePrefix { prefix: key },
        5 | 6 => Command::Transaction(transaction(rng)),
        7 if one_in(rng, 2) => Command::Tick,
        8 if key.len() % 4 == 0 => Command::Reject(Rejection::OverQuota),
        7 => expiry(rng, key),
        _ => Command::Put {
            key,
            value: noise(rng, 300).into(),
            content_type: content_type(rng),
            condition,
            ttl: ttl_ms.into(),
        },
    }
}

/// An attribution for most commands of clients.
pub(crate) fn attribution(rng: &mut Rng, command: &Command) -> Option<Attribution> {
    if command.is_internal() || one_in(rng, 3) {
        return None;
    }
    let writer = *pick(rng, &["web", "w\u{e9}b", "10.0.0.7", "fd00::7"]);
    Some(Attribution { writer: writer.into(), time_s: number(rng).min(TIME_S_MAX) })
}

/// A valid payload.
pub(crate) fn valid(rng: &mut Rng) -> Vec<u8> {
    let command = command(rng);
    let is_internal = command.is_internal();
    let is_named = takes_idempotency_key(&command) && one_in(rng, 3);
    let idempotency_key = if is_named { Some("name".repeat(1 + below(rng, 16))) } else { None };
    let id = WriteId {
        origin: NodeId(1 + rng.range(0, 9)),
        incarnation: Incarnation(1),
        seq: if is_internal { 0 } else { 1 + rng.range(0, 99) },
    };
    let time = LogicalTime(number(rng) % COUNTER_MAX);
    let attribution = attribution(rng, &command);
    let is_recorded = attribution.is_some() && time.0.is_multiple_of(3);
    Payload { id, time, write: Write { command, idempotency_key, attribution, is_recorded } }.encode()
}

/// Bytes in front of the idempotency key and the command.
const HEADER_BYTES: usize = 34;

fn one(rng: &mut Rng, corpus: &[Vec<u8>]) -> bool {
    let words: &[&[u8]] = &[
        b"Put",
        b"Delete",
        b"Append",
        b"Add",
        b"DeletePrefix",
        b"Transaction",
        b"Expire",
        b"Tick",
        b"Token",
        b"Remove",
        b"Upgrade",
        b"Renew",
        b"Prefix",
        b"ExpireLeases",
        b"Acquire",
        b"Leave",
        b"DropWaiters",
        b"Forget",
        b"ForgetPrefix",
        b"KeepVersions",
        b"LimitVersions",
        b"Get",
        b"Value",
        b"Revisions",
        b"\xc0",
        b"\xdd\xff\xff\xff\xff",
        b"\xc6\x7f\xff\xff\xff",
    ];
    let mut bytes = input(rng, corpus, words);
    if one_in(rng, 2) && bytes.len() >= HEADER_BYTES {
        // Past the header, so that the command is reached.
        bytes[..HEADER_BYTES].copy_from_slice(&pick(rng, corpus)[..HEADER_BYTES]);
    }
    let decoded = bounded(bytes.len(), 4, RESERVED_BYTES_MAX + 4096, || Payload::decode(&bytes));
    match decoded {
        Ok(payload) => {
            let Payload { id, write, .. } = &payload;
            assert_eq!(write.check(), Ok(()));
            assert!(id.origin.0 > 0 && (1..=COUNTER_MAX).contains(&id.incarnation.0));
            assert!((id.seq == 0) == write.command.is_internal());
            assert!(payload.time.0 <= COUNTER_MAX);
            let mut again = payload.encode();
            assert_eq!(Payload::decode(&again).as_ref(), Ok(&payload));
            let time = LogicalTime(rng.range(0, COUNTER_MAX));
            stamp(&mut again, time);
            assert!(is_same_write(&again, &payload.encode()));
            assert_eq!(Payload::decode(&again), Ok(Payload { time, ..payload.clone() }));
            stamp_wall_clock(&mut again, number(rng));
            assert!(is_same_write(&again, &payload.encode()) && Payload::decode(&again).is_ok());
            true
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    }
}

/// Every node decodes a payload to the same command or to none, and a length costs nothing without its bytes.
#[test]
fn payload() {
    let mut rng = Rng::new(7);
    let corpus: Vec<_> = (0..64).map(|_| valid(&mut rng)).collect();
    drive("payload", 16, |rng| one(rng, &corpus));
}
