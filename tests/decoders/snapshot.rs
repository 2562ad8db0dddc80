//! The state machine's snapshot, from the disk or from another node.

use keva::common::limits::levels::LEVEL;
use keva::common::util::rng::Rng;
use keva::common::util::time::LogicalTime;
use keva::node::kv::attribution::Attribution;
use keva::node::kv::command::{Acquisition, Command, Write};
use keva::node::kv::payload::Payload;
use keva::node::kv::session::WriteId;
use keva::node::kv::store::Store;
use keva::node::kv::version::{Before, VersionLimits};
use keva::node::raft::types::{Incarnation, Index, NodeId};

use crate::bytes::{below, input, one_in};
use crate::driver::{bounded, drive};
use crate::payload::{attribution, command};
use support::commands::{
    acquire, delete, delete_prefix, lock, op_put, put, put_keeping_ttl, put_token, put_with_ttl, renew, slot,
    takes_idempotency_key, typed, when,
};

/// What an outcome may reserve for a length whose bytes are missing, once per input.
const RESERVED_BYTES_MAX: usize = 1 << 20;
const HEADER_BYTES: usize = 56;
/// The position of the version in the header.
const VERSION: std::ops::Range<usize> = 8..12;

/// A valid snapshot.
pub(crate) fn valid(rng: &mut Rng) -> Vec<u8> {
    let mut store = Store::default();
    for index in 1..=rng.range(0, 20) {
        let mut command = command(rng);
        if let Command::Put { condition, .. } = &mut command {
            *condition = Default::default();
        }
        let id = WriteId {
            origin: NodeId(1 + rng.range(0, 3)),
            incarnation: Incarnation(1),
            seq: if command.is_internal() { 0 } else { index },
        };
        let named = takes_idempotency_key(&command) && one_in(rng, 2);
        let idempotency_key = named.then(|| format!("name {}", rng.range(0, 20)));
        let attribution = attribution(rng, &command);
        let is_recorded = attribution.is_some() && index % 2 == 0;
        let write = Write { command, idempotency_key, attribution, is_recorded };
        let time = LogicalTime(rng.range(0, 100));
        let _ = store.apply(Index(index), Payload { id, time, write });
    }
    snapshot(&mut store)
}

/// A snapshot with a token, a lease, recent grants, waiters for a lock and for a slot, and versions of every kind
/// with their settings.
pub(crate) fn with_every_section() -> Vec<u8> {
    let limits = VersionLimits { memory_bytes: Some(1 << 20), disk_bytes: Some(64 << 10) };
    let commands = [
        (Command::KeepVersions { bytes: 400 }, None),
        (when(Vec::new(), vec![op_put("dropped", ""), op_put("left", "")]), None),
        (Command::KeepVersions { bytes: 1 << 16 }, None),
        (Command::LimitVersions(limits), None),
        (typed("replaced", b"old", Some("text/plain")), None),
        (put("replaced", "new"), None),
        (delete("replaced"), None),
        (Command::ForgetPrefix { prefix: "left".into() }, None),
        (put_token("web", "token", &["app/"], false), None),
        (put_token("web", "token", &["app/", "later/"], false), None),
        (acquire(Acquisition { ttl_ms: Some(500), ..lock("lock", "holder") }), Some("granted")),
        (renew("lock", 900), None),
        (put_keeping_ttl("lock", "holder, with a lease that is older than its revision"), None),
        (
            acquire(Acquisition { content_type: Some("text/plain".into()), ..lock("lock", "next") }),
            Some("waits"),
        ),
        (put_with_ttl("certificate", "old", 900), None),
        (delete_prefix("certificate"), None),
        (put("shortened", "permanent"), None),
        (put_with_ttl("shortened", "expiring", 900), None),
        (acquire(slot("reboot/a", "", 1)), None),
        (acquire(slot("reboot/b", "", 1)), None),
    ];
    let mut store = Store::default();
    store.set_level(LEVEL);
    for ((command, name), index) in commands.into_iter().zip(1..) {
        let mut id = WriteId { origin: NodeId(1), incarnation: Incarnation(1), seq: 0 };
        let mut write = Write::new(command, name.map(String::from));
        if !write.command.is_internal() {
            id.seq = index;
            write.attribution = Some(Attribution { writer: "web".into(), time_s: 1_798_272_000 + index });
        }
        let _ = store.apply(Index(index), Payload { id, time: LogicalTime(index), write });
    }
    assert_eq!((store.lease_count(), store.queues().waiter_count()), (1, 2));

    let befores: Vec<&Before> = store.versions().iter().map(|version| &version.before).collect();
    assert!(
        matches!(befores[..], [Before::Absent, .., Before::Kept(_), Before::NotKept(_), _, _, _, _]),
        "{befores:?}"
    );
    assert_eq!(store.versions().dropped_of(Index(2)), 1);
    snapshot(&mut store)
}

pub(crate) fn snapshot(store: &mut Store) -> Vec<u8> {
    store.begin_snapshot();
    let mut bytes = Vec::new();
    loop {
        let budget = 1 + bytes.len();
        if store.write_snapshot(&mut bytes, budget) {
            return bytes;
        }
    }
}

fn one(rng: &mut Rng, corpus: &[Vec<u8>]) -> bool {
    let words: &[&[u8]] = &[
        b"KEVAKEYS",
        b"\xff\xff",
        b"\xff\xff\xff\xff",
        b"\0\0\0\0\0\0\0\x01",
        b"Written",
        b"\xdd\xff\xff\xff\xff",
    ];
    let mut bytes = input(rng, corpus, words);
    if one_in(rng, 2) && bytes.len() >= HEADER_BYTES {
        // A valid header with the right length, so that the rest is reached.
        let length = (bytes.len() as u64).to_le_bytes();
        let sound = &corpus[below(rng, corpus.len())];
        bytes[..HEADER_BYTES].copy_from_slice(&sound[..HEADER_BYTES]);
        bytes[32..40].copy_from_slice(&length);
    }
    // An item of 25 bytes becomes a key, a value and 72 bytes in a list that doubles.
    match bounded(bytes.len(), 24, RESERVED_BYTES_MAX + 4096, || Store::restore(&bytes)) {
        Ok(mut store) => {
            let written = snapshot(&mut store);
            // Snapshot version 1 is accepted, too. It differs only in its number.
            bytes[VERSION].copy_from_slice(&written[VERSION]);
            assert_eq!(written, bytes);
            true
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    }
}

/// A snapshot is read as what was written, or not at all, and a length costs nothing without its bytes.
#[test]
fn state() {
    let mut rng = Rng::new(7);
    let corpus: Vec<_> = (0..64).map(|_| valid(&mut rng)).chain([with_every_section()]).collect();
    drive("state", 10, |rng| one(rng, &corpus));
}
