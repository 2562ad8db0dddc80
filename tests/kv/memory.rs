//! The memory that keys really take, compared with what the state counts for them.

use keva::common::util::time::LogicalTime;
use keva::node::kv::attribution::Attribution;
use keva::node::kv::command::{Command, Condition, Ttl, Write};
use keva::node::kv::payload::Payload;
use keva::node::kv::session::WriteId;
use keva::node::kv::store::Store;
use keva::node::raft::types::{Incarnation, NodeId};

const KEYS: u64 = 3_000;
/// What the allocator needs for each allocation, in bytes.
const ALLOCATION_BYTES: i64 = 16;
/// Steps through the numbers of all keys: in order, scattered, and backwards.
const STRIDES: [u64; 3] = [1, 1_117, KEYS - 1];

fn apply(store: &mut Store, command: Command) {
    apply_as(store, "deployment", command);
}

fn apply_as(store: &mut Store, writer: &str, command: Command) {
    let index = store.applied_index().next();
    let id = WriteId { origin: NodeId(1), incarnation: Incarnation(1), seq: index.0 };
    let attribution = Some(Attribution { writer: writer.into(), time_s: 1_798_272_000 });
    let write = Write { attribution, ..command.into() };
    store.apply(index, Payload { id, time: LogicalTime(index.0), write });
}

fn key(number: u64) -> String {
    format!("bench/{:08}", number % KEYS)
}

fn fill(store: &mut Store, stride: u64, value_bytes: usize, ttl_ms: Option<u64>) {
    for number in 0..KEYS {
        let key = key(number * stride);
        let value = vec![b'v'; value_bytes];
        let content_type = Some("application/json".into());
        apply(
            store,
            Command::Put {
                key,
                value: value.into(),
                content_type,
                condition: Condition::default(),
                ttl: ttl_ms.into(),
            },
        );
    }
}

/// The state that `change` leaves, and its bytes on the heap.
fn measured(keep_bytes: u64, change: impl FnOnce(&mut Store)) -> (Store, u64) {
    let mut store = Store::default();
    let heap = allocation_counter::measure(|| {
        apply(&mut store, Command::KeepVersions { bytes: keep_bytes });
        change(&mut store);
    });
    (store, (heap.bytes_current + ALLOCATION_BYTES * heap.count_current).unsigned_abs())
}

#[test]
fn a_key_needs_little_more_than_its_name_and_value() {
    for stride in STRIDES {
        let (_, bytes) = measured(0, |store| fill(store, stride, 100, None));
        assert!(bytes / KEYS <= 14 + 100 + 28, "{} bytes with stride {stride}", bytes / KEYS);
    }
}

#[test]
fn the_counted_memory_covers_the_real_one() {
    for (value_bytes, ttl_ms) in [(0, None), (176, None), (177, None), (177, Some(60_000))] {
        let (store, bytes) = measured(1 << 20, |store| {
            for stride in STRIDES {
                fill(store, stride, value_bytes, ttl_ms);
            }
        });
        let counted = store.total_memory_bytes();
        assert!(bytes <= counted, "{bytes} bytes count as {counted}, with values of {value_bytes}");
    }
}

#[test]
fn deleted_keys_give_their_memory_back() {
    for stride in STRIDES {
        let (store, bytes) = measured(0, |store| {
            fill(store, 1, 100, None);
            for number in (0..KEYS).filter(|number| number % 10 != 0) {
                apply(store, Command::Delete { key: key(number * stride), condition: Condition::default() });
            }
        });
        assert!(bytes <= store.memory_bytes(), "{bytes} bytes with stride {stride}");
    }
}

fn put(key: String, value: Vec<u8>) -> Command {
    Command::Put {
        key,
        value: value.into(),
        content_type: None,
        condition: Condition::default(),
        ttl: Ttl::Unset,
    }
}

#[test]
fn the_versions_of_deleted_keys_are_in_few_allocations() {
    let mut store = Store::default();
    let heap = allocation_counter::measure(|| {
        fill(&mut store, STRIDES[1], 900, None);
        apply(&mut store, Command::DeletePrefix { prefix: "bench/".into() });
        apply(&mut store, Command::Tick);
    });
    assert_eq!(store.versions().count() as u64, 2 * KEYS);
    assert!(heap.count_current.unsigned_abs() < KEYS / 4, "{} allocations", heap.count_current);
}

/// Leaves only versions. Between those that stay, a busy key has lost others, and some have lost their values.
fn leave_holes(store: &mut Store, writer: &str, value_bytes: usize, lost_between: usize) {
    for number in 0..400 {
        let key = key(number);
        apply_as(store, writer, put(key.clone(), vec![b'v'; value_bytes]));
        apply_as(store, writer, Command::Delete { key, condition: Condition::default() });
        for _ in 0..lost_between {
            apply_as(store, writer, put("busy".into(), vec![b'b'; value_bytes]));
        }
    }
    for number in (0..400).step_by(3) {
        apply_as(store, writer, Command::Forget { key: key(number), condition: Condition::default() });
    }
}

#[test]
fn the_cost_of_versions_covers_the_holes_between_them() {
    /// The oldest and the newest chunk may be mostly unused.
    const END_CHUNKS_BYTES: u64 = 64 << 10;
    for (writer_bytes, value_bytes) in [(1, 0), (56, 100), (57, 100), (255, 0), (9, 4_096), (9, 4_097)] {
        for lost_between in [1, 7] {
            let writer = "w".repeat(writer_bytes);
            let (store, bytes) =
                measured(8 << 20, |store| leave_holes(store, &writer, value_bytes, lost_between));
            let counted = store.total_memory_bytes();
            assert!(
                bytes <= counted + END_CHUNKS_BYTES,
                "{bytes} bytes count as {counted}: {writer_bytes}, {value_bytes}, {lost_between}"
            );
        }
    }
}

#[test]
fn a_snapshot_has_nothing_of_a_forgotten_value() {
    for value_bytes in [100, 5_000] {
        let mut store = Store::default();
        leave_holes(&mut store, "deployment", value_bytes, 1);
        apply(&mut store, Command::ForgetPrefix { prefix: "bench/".into() });

        let mut snapshot = Vec::new();
        store.begin_snapshot();
        while !store.write_snapshot(&mut snapshot, 1 << 20) {}
        let has = |part: &[u8]| snapshot.windows(part.len()).any(|window| window == part);
        assert!(has(b"bbbbbbbb") && !has(b"vvvvvvvv"));
        assert!(Store::restore(&snapshot).is_ok_and(|restored| restored == store));
    }
}
