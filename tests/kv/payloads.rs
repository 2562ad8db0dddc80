//! Payloads: their layout, their validation, and decoding of damaged bytes.

use keva::common::limits::{
    CONDITION_REVISIONS_MAX, CONTENT_TYPE_BYTES_MAX, COUNTER_MAX, EXPIRIES_MAX, IDEMPOTENCY_KEY_BYTES_MAX,
    IDENTITY_BYTES_MAX, KEY_BYTES_MAX, PAYLOAD_BYTES_MAX, SLOTS_MAX, TRANSACTION_OPERATIONS_MAX, TTL_MS_MAX,
    VALUE_BYTES_MAX, VERSIONS_BYTES_MAX,
};
use keva::common::util::time::LogicalTime;
use keva::node::kv::attribution::{Attribution, TIME_S_MAX};
use keva::node::kv::command::{
    Acquisition, Command, CommandError, Condition, Matcher, Operation, RenewalTarget, Requirement,
    Transaction, Ttl, Write,
};
use keva::node::kv::payload::{Payload, PayloadError, is_same_write, stamp, stamp_wall_clock};
use keva::node::kv::store::Store;
use keva::node::kv::version::VersionLimits;
use keva::node::raft::types::{Incarnation, Index, NodeId};
use proptest::prelude::*;

use crate::snapshots::{patched, snapshot};
use crate::strategies::{Inputs, command};
use crate::writes::{id, payload};
use support::commands::{
    acquire, add, append, delete, delete_prefix, expire, expire_leases, lock, op_delete, op_get, op_put, put,
    put_if, put_with_ttl, renew, renew_prefix, renewal, revisions, slot, takes_idempotency_key, typed, when,
};

const HEADER_BYTES: usize = 34;

fn with_key(command: Command, key: &str) -> Payload {
    Payload { id: id(1, 1, 1), time: LogicalTime(0), write: Write::new(command, Some(key.into())) }
}

fn attributed(mut payload: Payload, writer: &str, time_s: u64) -> Payload {
    payload.write.attribution = Some(Attribution { writer: writer.into(), time_s });
    payload
}

#[test]
fn the_largest_commands_fit_in_a_payload() {
    let list = || Some(Matcher::Revisions(vec![Index(u64::MAX); CONDITION_REVISIONS_MAX]));
    let condition = || Condition { if_match: list(), if_none_match: list() };
    let key = || "k".repeat(KEY_BYTES_MAX);
    let content_type = || Some("t".repeat(CONTENT_TYPE_BYTES_MAX));
    let value = || vec![7; VALUE_BYTES_MAX];
    let ttl_ms = Some(TTL_MS_MAX);
    let small = Operation::Put {
        key: "k".into(),
        value: vec![7],
        content_type: Some("t".into()),
        ttl: ttl_ms.into(),
    };
    let operation = |len| Operation::Put {
        key: key(),
        value: vec![7; len],
        content_type: content_type(),
        ttl: ttl_ms.into(),
    };
    let transaction = |requirement, then| {
        let conditions = vec![("k".into(), requirement); TRANSACTION_OPERATIONS_MAX];
        Command::Transaction(Transaction { conditions, then, otherwise: Some(vec![]) })
    };
    let commands = [
        Command::Put {
            key: key(),
            value: value().into(),
            content_type: content_type(),
            condition: condition(),
            ttl: ttl_ms.into(),
        },
        Command::Append {
            key: key(),
            value: value(),
            content_type: content_type(),
            condition: condition(),
            ttl: ttl_ms.into(),
            bytes_max: VALUE_BYTES_MAX as u64,
        },
        Command::Add { key: key(), by: i64::MIN, condition: condition(), ttl: ttl_ms.into() },
        delete_prefix(&key()),
        Command::Forget { key: key(), condition: condition() },
        Command::ForgetPrefix { prefix: key() },
        Command::KeepVersions { bytes: VERSIONS_BYTES_MAX },
        Command::LimitVersions(VersionLimits { memory_bytes: Some(u64::MAX), disk_bytes: Some(64 << 10) }),
        renewal(RenewalTarget::Value { key: key(), value: value(), requirements: Vec::new() }, TTL_MS_MAX),
        acquire(Acquisition {
            value: value(),
            content_type: content_type(),
            ttl_ms,
            wait_ms: Some(u64::MAX),
            ..slot(&"/".repeat(KEY_BYTES_MAX), "", SLOTS_MAX)
        }),
        Command::ExpireLeases { keys: vec![(key(), Index(COUNTER_MAX)); EXPIRIES_MAX] },
        Command::Expire { keys: vec![(key(), Index(COUNTER_MAX / 2)); EXPIRIES_MAX], due_by: None },
        Command::ExpireOutcomes { outcomes: vec![(key(), Index(COUNTER_MAX / 2)); EXPIRIES_MAX] },
        transaction(Requirement::Revision(Index(u64::MAX)), vec![small; TRANSACTION_OPERATIONS_MAX]),
        transaction(Requirement::Value(vec![7; 200]), vec![operation(VALUE_BYTES_MAX - (300 << 10))]),
        when(vec![], vec![operation(VALUE_BYTES_MAX - 64 - KEY_BYTES_MAX - CONTENT_TYPE_BYTES_MAX)]),
    ];
    for command in commands {
        let is_internal = command.is_internal();
        let idempotency_key =
            if takes_idempotency_key(&command) { Some("i".repeat(IDEMPOTENCY_KEY_BYTES_MAX)) } else { None };
        let mut payload = Payload {
            id: id(u64::MAX, COUNTER_MAX, if is_internal { 0 } else { u64::MAX }),
            time: LogicalTime(COUNTER_MAX),
            write: Write::new(command, idempotency_key),
        };
        if !is_internal {
            payload = attributed(payload, &"w".repeat(IDENTITY_BYTES_MAX), TIME_S_MAX);
        }
        let bytes = payload.encode();
        assert!(bytes.len() <= PAYLOAD_BYTES_MAX);
        assert_eq!(Payload::decode(&bytes), Ok(payload));
    }
}

/// The header is part of the disk and wire format: these bytes must stay readable.
#[test]
fn the_layout_is_fixed() {
    let mut payload = with_key(delete("k"), "ab");
    payload.id = id(0x0102, 3, 4);
    payload.time = LogicalTime(5);
    let mut expected = vec![2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0];
    expected.extend_from_slice(&[5, 0, 0, 0, 0, 0, 0, 0, 1, 2]);
    expected.extend_from_slice(b"ab\x81\xa6Delete\x92\xa1k\x92\xc0\xc0");
    assert_eq!(payload.encode(), expected);

    // An attribution raises the version, and follows the idempotency key.
    expected[32] = 3;
    expected.splice(36..36, *b"\x03\x07\x06\0\0\0\0\0\0web");
    assert_eq!(attributed(payload, "web", 0x0607).encode(), expected);
    let without = with_key(Command::KeepVersions { bytes: 9 }, "ab").encode();
    assert_eq!(&without[32..], b"\x03\x02ab\0\x81\xacKeepVersions\x91\x09");
}

/// The leader sets the time of an entry. That does not make it a different write.
#[test]
fn a_payload_is_stamped_when_it_is_proposed() {
    let payload = with_key(put("k", "v"), "once");
    let bytes = payload.encode();
    let mut stamped = bytes.clone();
    stamp(&mut stamped, LogicalTime(77));
    assert_eq!(Payload::decode(&stamped), Ok(Payload { time: LogicalTime(77), ..payload }));
    assert!(is_same_write(&bytes, &stamped) && is_same_write(&stamped, &bytes));
    for at in (0..24).chain(32..bytes.len()) {
        let mut other = bytes.clone();
        other[at] ^= 1;
        assert!(!is_same_write(&other, &stamped), "byte {at}");
    }
    assert!(!is_same_write(&bytes, &stamped[..bytes.len() - 1]));
}

#[test]
fn the_wall_clock_is_stamped_into_an_attribution_only() {
    let at = |time_s| attributed(with_key(put("k", "v"), "once"), "web", time_s).encode();
    for (clock_s, time_s) in [(77, 77), (u64::MAX, TIME_S_MAX)] {
        let mut stamped = at(0);
        stamp_wall_clock(&mut stamped, clock_s);
        assert_eq!(stamped, at(time_s));
        assert!(is_same_write(&at(0), &stamped) && is_same_write(&stamped, &at(0)));
    }
    let of_another = attributed(with_key(put("k", "v"), "once"), "wet", 0).encode();
    assert!(!is_same_write(&at(0), &of_another));

    for command in [put("k", "v"), Command::ForgetPrefix { prefix: "a long prefix".into() }] {
        let bytes = with_key(command, "once").encode();
        let mut stamped = bytes.clone();
        stamp_wall_clock(&mut stamped, 77);
        assert_eq!(stamped, bytes);
    }
}

#[test]
fn broken_attributions_are_refused() {
    let unattributed = || payload(id(1, 1, 1), put("k", "v"));
    let long = "w".repeat(IDENTITY_BYTES_MAX + 1);
    for (writer, time_s) in [("", 0), (long.as_str(), 0), ("web", TIME_S_MAX + 1)] {
        assert_eq!(attributed(unattributed(), writer, time_s).write.check(), Err(CommandError::Attribution));
    }

    let good = attributed(unattributed(), "web", 7).encode();
    for cut in 0..good.len() {
        assert!(Payload::decode(&good[..cut]).is_err(), "cut at {cut}");
    }
    // A writer that is not there, a time after the year 9999, and a writer that is not UTF-8.
    for at in [HEADER_BYTES, HEADER_BYTES + 8, HEADER_BYTES + 9] {
        assert_eq!(Payload::decode(&patched(&good, at, &[0xff])), Err(PayloadError::Header), "at {at}");
    }

    // A write has only one encoding, and the leader's own commands have no writer.
    let mut needlessly_new = patched(&raw(&put("k", "v"), 1), 32, &[3]);
    needlessly_new.insert(HEADER_BYTES, 0);
    let mut tick = patched(&raw(&Command::Tick, 0), 32, &[3]);
    tick.splice(HEADER_BYTES..HEADER_BYTES, good[HEADER_BYTES..HEADER_BYTES + 12].iter().copied());
    for bytes in [needlessly_new, tick] {
        assert_eq!(Payload::decode(&bytes), Err(PayloadError::Header));
    }
}

/// Encodes a payload without validation, as another program might.
fn raw(command: &Command, seq: u64) -> Vec<u8> {
    let mut bytes = payload(id(1, 1, 1), delete("k")).encode()[..HEADER_BYTES].to_vec();
    bytes[16] = seq as u8;
    bytes[32] = command.level() as u8;
    if command.level() == 3 {
        // The length of a writer.
        bytes.push(0);
    }
    bytes.extend(rmp_serde::to_vec(command).expect("memory"));
    bytes
}

/// Rules are checked again when a payload is read.
#[test]
fn payloads_that_break_a_rule_are_refused() {
    let long_key = "k".repeat(KEY_BYTES_MAX + 1);
    let many = Condition { if_match: None, if_none_match: revisions(&[1; CONDITION_REVISIONS_MAX + 1]) };
    let long = "v".repeat(VALUE_BYTES_MAX + 1);
    let long_type = "t".repeat(CONTENT_TYPE_BYTES_MAX + 1);
    let put_within =
        |ttl_ms| Operation::Put { key: "k".into(), value: vec![], content_type: None, ttl: Ttl::Ms(ttl_ms) };
    let half = || put_within(1);
    let too_many = TRANSACTION_OPERATIONS_MAX + 1;
    let both = Transaction {
        conditions: vec![],
        then: vec![half(); TRANSACTION_OPERATIONS_MAX],
        otherwise: Some(vec![half()]),
    };
    let table = [
        (put("", "v"), CommandError::KeyEmpty),
        (delete(&long_key), CommandError::KeyTooLong),
        (append("", b"v", 1), CommandError::KeyEmpty),
        (add(&long_key, 1), CommandError::KeyTooLong),
        (delete_prefix(&long_key), CommandError::KeyTooLong),
        (expire(&[("", 1)]), CommandError::KeyEmpty),
        (when(vec![], vec![op_get("")]), CommandError::KeyEmpty),
        (when(vec![], vec![op_delete(&long_key)]), CommandError::KeyTooLong),
        (when(vec![("", Requirement::Absent)], vec![]), CommandError::KeyEmpty),
        (put_if("k", "", many), CommandError::TooManyRevisions),
        (put("k", &long), CommandError::ValueTooLong),
        (append("k", long.as_bytes(), 1), CommandError::ValueTooLong),
        (append("k", b"", VALUE_BYTES_MAX as u64 + 1), CommandError::ValueTooLong),
        (when(vec![], vec![op_put("k", &long)]), CommandError::TransactionTooLong),
        (when(vec![("k", Requirement::Value(long.into()))], vec![]), CommandError::TransactionTooLong),
        (typed("k", b"", Some(&long_type)), CommandError::ContentTypeTooLong),
        (put_with_ttl("k", "", 0), CommandError::Ttl),
        (put_with_ttl("k", "", TTL_MS_MAX + 1), CommandError::Ttl),
        (put_with_ttl("k", "", u64::MAX), CommandError::Ttl),
        (when(vec![], vec![put_within(0)]), CommandError::Ttl),
        (when(vec![], vec![put_within(u64::MAX)]), CommandError::Ttl),
        (when(vec![], vec![half(); too_many]), CommandError::TooManyOperations),
        (when(vec![("k", Requirement::Exists); too_many], vec![]), CommandError::TooManyOperations),
        (Command::Transaction(both), CommandError::TooManyOperations),
        (renew("", 1), CommandError::KeyEmpty),
        (renew_prefix("", 1), CommandError::KeyEmpty),
        (renew_prefix(&long_key, 1), CommandError::KeyTooLong),
        (renew("k", 0), CommandError::Ttl),
        (renew("k", TTL_MS_MAX + 1), CommandError::Ttl),
        (acquire(lock("", "v")), CommandError::KeyEmpty),
        (acquire(Acquisition { ttl_ms: Some(0), ..lock("k", "v") }), CommandError::Ttl),
        (acquire(Acquisition { if_absent: false, ..lock("k", "v") }), CommandError::Slots),
        (acquire(Acquisition { wait_ms: None, ..lock("k", "v") }), CommandError::Slots),
        (acquire(slot("k", "v", 1)), CommandError::Slots),
        (acquire(slot("a/k", "v", 0)), CommandError::Slots),
        (acquire(slot("a/k", "v", SLOTS_MAX + 1)), CommandError::Slots),
        (Command::Forget { key: String::new(), condition: Condition::default() }, CommandError::KeyEmpty),
        (Command::ForgetPrefix { prefix: long_key.clone() }, CommandError::KeyTooLong),
        (Command::KeepVersions { bytes: VERSIONS_BYTES_MAX + 1 }, CommandError::Keep),
        (expire_leases(&[]), CommandError::Expiries),
        (expire_leases(&[("k", 1); EXPIRIES_MAX + 1]), CommandError::Expiries),
        (expire(&[]), CommandError::Expiries),
        (expire(&[("k", 1); EXPIRIES_MAX + 1]), CommandError::Expiries),
    ];
    for (command, error) in table {
        assert_eq!(command.check(), Err(error));
        let bytes = raw(&command, u64::from(!command.is_internal()));
        // A command that exceeds the payload size is refused for its size instead.
        if bytes.len() <= PAYLOAD_BYTES_MAX {
            assert_eq!(Payload::decode(&bytes), Err(PayloadError::Rule(error)));
        }
        assert!(!error.to_string().is_empty());
    }
    for key in [String::new(), "i".repeat(IDEMPOTENCY_KEY_BYTES_MAX + 1)] {
        let write = Write::new(delete("k"), Some(key));
        assert_eq!(write.check(), Err(CommandError::IdempotencyKey));
    }
    assert_eq!(with_key(renew("k", 1), "once").write.check(), Err(CommandError::IdempotencyKey));
}

#[test]
fn payloads_that_are_cut_or_damaged_are_refused() {
    let good = raw(&put("k", "v"), 1);
    assert!(Payload::decode(&good).is_ok());
    let mut newer = good.clone();
    for (version, error) in [
        (2, PayloadError::Header),
        (3, PayloadError::Header),
        (4, PayloadError::Header),
        (5, PayloadError::Header),
        (6, PayloadError::Header),
        (7, PayloadError::Version(7)),
    ] {
        newer[32] = version;
        assert_eq!(Payload::decode(&newer), Err(error));
    }
    for at in [0, 8, 16] {
        let mut zero = good.clone();
        zero[at] = 0;
        assert_eq!(Payload::decode(&zero), Err(PayloadError::Header), "{at}");
    }
    // Incarnations and times that a snapshot cannot hold.
    for field in [8..16, 24..32] {
        for (number, is_good) in [(COUNTER_MAX, true), (COUNTER_MAX + 1, false), (u64::MAX, false)] {
            let mut late = good.clone();
            late[field.clone()].copy_from_slice(&number.to_le_bytes());
            let decoded = Payload::decode(&late).map(drop);
            assert_eq!(
                decoded,
                if is_good { Ok(()) } else { Err(PayloadError::Header) },
                "{field:?} {number}"
            );
        }
    }
    assert_eq!(Payload::decode(&[good.as_slice(), b"\xc0"].concat()), Err(PayloadError::TrailingBytes));
    for cut in 0..good.len() {
        assert!(Payload::decode(&good[..cut]).is_err(), "cut at {cut}");
    }
    // A key that is not UTF-8.
    let mut invalid = good.clone();
    let key = invalid.iter().position(|byte| *byte == b'k').expect("the key");
    invalid[key] = 0xff;
    assert!(matches!(Payload::decode(&invalid), Err(PayloadError::Command(_))));
    // A value said to be 4 GiB long.
    let bomb = [&good[..HEADER_BYTES], b"\x81\xa3Put\x95\xa1k\xc6\xff\xff\xff\xff"].concat();
    assert!(matches!(Payload::decode(&bomb), Err(PayloadError::Command(_))));
    // An idempotency key that is cut off, not UTF-8, or too long.
    for (key_len, error) in [(255, PayloadError::Length(good.len())), (1, PayloadError::Header)] {
        let mut bytes = good.clone();
        bytes[33] = key_len;
        assert_eq!(Payload::decode(&bytes), Err(error), "{key_len}");
    }
    let mut long = good[..HEADER_BYTES].to_vec();
    long[33] = IDEMPOTENCY_KEY_BYTES_MAX as u8 + 1;
    long.extend([b'i'; IDEMPOTENCY_KEY_BYTES_MAX + 1]);
    long.extend(&good[HEADER_BYTES..]);
    assert_eq!(Payload::decode(&long), Err(PayloadError::Rule(CommandError::IdempotencyKey)));
}

/// This is why a client cannot expire a key.
#[test]
fn only_internal_commands_have_sequence_number_zero() {
    let drop_waiters = Command::DropWaiters { origin: NodeId(1), incarnation: Incarnation(1) };
    let limit = Command::LimitVersions(VersionLimits::default());
    for command in [Command::Tick, expire(&[("k", 1)]), expire_leases(&[("k", 1)]), drop_waiters, limit] {
        assert!(command.is_internal());
        assert_eq!(Payload::decode(&raw(&command, 1)), Err(PayloadError::Header));
        assert!(Payload::decode(&raw(&command, 0)).is_ok());
        let mut keyed = raw(&command, 0);
        keyed[33] = 1;
        keyed.insert(HEADER_BYTES, b'i');
        assert_eq!(Payload::decode(&keyed), Err(PayloadError::Header));
    }
}

prop_compose! {
    fn any_payload()(
        origin in 1u64..,
        incarnation in 1..=COUNTER_MAX,
        seq in 1u64..,
        time in 0..=COUNTER_MAX,
        command in command(Inputs::Wide),
        key in prop::option::of("[!-~]{1,64}"),
        attribution in prop::option::weighted(0.7, (".{1,40}", 0..=TIME_S_MAX)),
    ) -> Payload {
        let seq = if command.is_internal() { 0 } else { seq };
        let idempotency_key = if takes_idempotency_key(&command) { key } else { None };
        let write = Write::new(command, idempotency_key);
        let payload = Payload { id: id(origin, incarnation, seq), time: LogicalTime(time), write };
        match attribution {
            Some((writer, time_s)) if seq > 0 => attributed(payload, &writer, time_s),
            _ => payload,
        }
    }
}

/// Numbers at the ends of what is accepted.
fn edge() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), Just(1), Just(COUNTER_MAX), Just(COUNTER_MAX + 1), Just(u64::MAX)]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(500) })]

    /// Every payload that decodes can be applied, and the resulting state survives a snapshot. This includes numbers
    /// that no correct node uses.
    #[test]
    fn what_is_decoded_can_be_restored(
        payloads in prop::collection::vec(any_payload(), 1..8),
        numbers in prop::collection::vec(prop_oneof![edge(), any::<u64>()], 32),
    ) {
        let (mut store, mut numbers) = (Store::default(), numbers.into_iter());
        for payload in payloads {
            let mut bytes = payload.encode();
            let fields = if payload.write.command.is_internal() { [0, 8, 24, 24] } else { [0, 8, 16, 24] };
            for at in fields {
                let number = numbers.next().expect("enough");
                bytes[at..at + 8].copy_from_slice(&number.to_le_bytes());
            }
            if let Ok(payload) = Payload::decode(&bytes) {
                let _ = store.apply(store.applied_index().next(), payload);
            }
            let restored = Store::restore(&snapshot(&mut store));
            prop_assert_eq!(restored.as_ref(), Ok(&store));
        }
    }
}
