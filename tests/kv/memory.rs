//! The memory that keys really take, compared with what the state counts for them.

use keva::kv::attribution::Attribution;
use keva::kv::command::{Command, Condition, Write};
use keva::kv::payload::Payload;
use keva::kv::session::WriteId;
use keva::kv::store::Store;
use keva::raft::types::{Incarnation, NodeId};
use keva::util::time::LogicalTime;

const KEYS: u64 = 3_000;
/// What the allocator needs for each allocation, in bytes.
const ALLOCATION_BYTES: i64 = 16;
/// Steps through the numbers of all keys: in order, scattered, and backwards.
const STRIDES: [u64; 3] = [1, 1_117, KEYS - 1];

fn apply(store: &mut Store, command: Command) {
    let index = store.applied_index().next();
    let id = WriteId { origin: NodeId(1), incarnation: Incarnation(1), seq: index.0 };
    let attribution = Some(Attribution { writer: "deployment".into(), time_s: 1_798_272_000 });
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
            Command::Put { key, value: value.into(), content_type, condition: Condition::default(), ttl_ms },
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
