//! Waiting in line: one exact case for each rule, and the bounds. In a `Machine`, the sequence number of a write is
//! the index of its entry.

use keva::common::limits::{QUEUE_WAITERS_MAX, QUEUES_BYTES_MAX, RECENT_GRANTS_MAX};
use keva::common::util::time::LogicalTime;
use keva::node::kv::command::{Acquisition, Command, Write};
use keva::node::kv::outcome::{Applied, Refusal, WaitEnd};
use keva::node::kv::payload::Payload;
use keva::node::kv::store::Store;
use keva::node::raft::types::{Incarnation, Index, NodeId};

use crate::snapshots::snapshot;
use crate::writes::{Machine, id, payload, summary};
use support::commands::{
    acquire, delete, delete_prefix, expire, expire_leases, lock, op_delete, op_put, put, put_with_ttl, renew,
    slot, when,
};

fn wait_for_lock(value: &str) -> Command {
    acquire(lock("k", value))
}

fn wait_for_slot(key: &str, slots: u32) -> Command {
    acquire(slot(key, "", slots))
}

fn time_is_up(seq: u64) -> Command {
    Command::Leave { seq, is_client_gone: false }
}

fn client_is_gone(seq: u64) -> Command {
    Command::Leave { seq, is_client_gone: true }
}

fn repeated(revision: u64, first: Applied) -> Applied {
    Applied::Retry { revision: Index(revision), first: Box::new(first) }
}

/// The entries with which the waiters for this key have joined.
fn places(state: &Machine, key: &str) -> Vec<u64> {
    state.store.waiters(key).iter().map(|waiter| waiter.joined.0).collect()
}

/// The sequence numbers of the waiters that the last entry has granted to.
fn granted(state: &Machine) -> Vec<u64> {
    let ends = state.store.ended_waits().iter();
    ends.filter(|(_, end)| *end == WaitEnd::Applied(Applied::Written)).map(|(owner, _)| owner.seq).collect()
}

/// `k` is held. Entry 2 waits for it with the idempotency key `once`.
fn with_named_waiter() -> Machine {
    let mut state = Machine::after(vec![put("k", "holder")]);
    assert_eq!(state.run_once(0, "once", wait_for_lock("a")), Applied::Waiting);
    state
}

#[test]
fn whatever_frees_a_lock_grants_it_in_the_same_change() {
    for (hold, release) in [
        (Command::Tick, delete("k")),
        (Command::Tick, delete_prefix("")),
        (Command::Tick, when(vec![], vec![op_delete("k")])),
        (Command::Tick, expire(&[("k", 1)])),
        (renew("k", 5), expire_leases(&[("k", 2)])),
    ] {
        let first = acquire(Acquisition { ttl_ms: Some(30), ..lock("k", "a") });
        let mut state = Machine::after(vec![put_with_ttl("k", "", 5), hold, first, wait_for_lock("b")]);
        let _ = state.run_at(100, release.clone());
        assert_eq!(summary(&state.changes()), [("k", "put", true)], "{release:?}");
        assert_eq!((granted(&state), places(&state, "k")), (vec![3], vec![4]), "{release:?}");
        let item = state.store.get("k").expect("it was granted");
        assert_eq!((item.revision, item.expires_at), (Index(5), Some(LogicalTime(130))), "{release:?}");
    }
}

#[test]
fn a_key_that_a_transaction_deletes_and_writes_was_never_free() {
    let mut state = with_named_waiter();
    let _ = state.run(when(vec![], vec![op_delete("k"), op_put("k", "again")]));
    assert_eq!((state.value("k"), places(&state, "k")), (Some("again".into()), vec![2]));
}

/// An earlier grant would be deleted by a later step.
#[test]
fn a_deletion_in_steps_grants_after_its_last_step() {
    let mut state = Machine::after(vec![put("s/a", ""), put("s/b", ""), wait_for_slot("s/c", 2)]);
    let deletion = payload(id(1, 1, 4), delete_prefix("s/"));
    for _ in 0..2 {
        assert_eq!(state.store.apply_some(Index(4), deletion.clone(), 1), None);
        assert_eq!(places(&state, "s/"), [3]);
    }
    assert_eq!(state.store.apply_some(Index(4), deletion, 1), Some(Applied::Deleted(2)));
    assert_eq!(
        summary(&state.changes()),
        [("s/a", "delete", false), ("s/b", "delete", false), ("s/c", "put", true)]
    );
}

#[test]
fn a_waiter_that_its_own_key_blocks_lets_later_ones_pass() {
    let blocked = acquire(Acquisition { if_absent: true, ..slot("s/a", "", 2) });
    let mut state = Machine::after(vec![put("s/a", ""), put("s/b", ""), blocked, wait_for_slot("s/c", 2)]);
    let _ = state.run(delete("s/b"));
    assert_eq!((granted(&state), places(&state, "s/")), (vec![4], vec![3]));
    let _ = state.run(delete("s/a"));
    assert_eq!(granted(&state), [3]);
}

#[test]
fn the_queue_with_the_earliest_waiter_gets_a_key_that_two_queues_want() {
    let for_slot = acquire(Acquisition { if_absent: true, ..slot("s/a", "", 1) });
    let for_lock = acquire(lock("s/a", ""));
    for [first, second] in [[&for_slot, &for_lock], [&for_lock, &for_slot]] {
        let mut state = Machine::after(vec![put("s/a", ""), first.clone(), second.clone(), delete("s/a")]);
        assert_eq!(granted(&state), [2], "{first:?}");
        let _ = state.run(delete("s/a"));
        assert_eq!(granted(&state), [3], "{first:?}");
    }
}

/// A node that starts from a snapshot must make the postponed grant in the same entry as the other nodes.
#[test]
fn a_slot_that_this_entry_has_written_is_granted_by_the_next() {
    let mut state = Machine::after(vec![put("s/a", ""), wait_for_slot("s/b", 1), put("s/b", "")]);
    assert_eq!((places(&state, "s/"), state.store.has_due_queues()), (vec![2], true));
    let mut restored = Machine { store: Store::restore(&snapshot(&mut state.store)).expect("just written") };
    for state in [&mut state, &mut restored] {
        let _ = state.run(Command::Tick);
        assert_eq!((granted(state), state.store.has_due_queues()), (vec![2], false));
    }
    assert_eq!(state.store, restored.store);
}

#[test]
fn a_queue_has_one_number_of_slots_while_it_has_waiters() {
    let mut state = Machine::after(vec![put("s/a", ""), wait_for_slot("s/b", 1)]);
    assert_eq!(state.run(wait_for_slot("s/c", 2)), Applied::Refused(Refusal::OtherSlots { slots: 1 }));
    let _ = state.run(time_is_up(2));
    assert_eq!(state.store.ended_waits(), [(id(1, 1, 2), WaitEnd::Applied(Applied::NoFreeSlot))]);
    assert_eq!(state.run(wait_for_slot("s/c", 2)), Applied::Written);
}

/// A delayed attempt must not get the lock after its client was told that the time is up.
#[test]
fn a_timeout_is_stored() {
    let mut state = with_named_waiter();
    let _ = state.run(time_is_up(2));
    let _ = state.run(delete("k"));
    let failure = Applied::ConditionFailed { current: Some(Index(1)) };
    assert_eq!(state.run_once(0, "once", wait_for_lock("a")), repeated(3, failure));
    assert_eq!(state.value("k"), None);
}

#[test]
fn a_takeover_changes_the_owner_and_keeps_the_place() {
    let mut state = with_named_waiter();
    let _ = state.run(wait_for_lock("b"));
    let command = acquire(Acquisition { wait_ms: Some(1), ..lock("k", "a") });
    let write = Write::new(command, Some("once".into()));
    let takeover = Payload { id: id(2, 1, 77), time: LogicalTime(0), write };
    assert_eq!(state.store.apply(Index(4), takeover), Applied::Waiting);
    let taken_over = WaitEnd::Applied(Applied::Refused(Refusal::TakenOver));
    assert_eq!(state.store.ended_waits(), [(id(1, 1, 2), taken_over)]);

    for other in [wait_for_lock("other value"), put("k", "a"), delete("k")] {
        assert_eq!(state.run_once(0, "once", other), Applied::KeyReused);
    }
    let _ = state.run(client_is_gone(2));
    assert_eq!(places(&state, "k"), [2, 3], "the first attempt has no place to leave");
    let _ = state.run(delete("k"));
    assert_eq!(granted(&state), [77]);
}

#[test]
fn a_grant_is_undone_only_if_no_client_can_rely_on_it() {
    let request = Acquisition { ttl_ms: Some(9), ..lock("k", "a") };
    // The entry between the grant and the leave, its idempotency key, and whether the key stays.
    for (between, name, stays) in [
        (Command::Upgrade, None, false),
        (acquire(request.clone()), Some("once"), true),
        (Command::without_wait(request.clone()), Some("once"), true),
        (renew("k", 9), None, true),
        (put("k", "a"), None, true),
    ] {
        let mut state = Machine::after(vec![put("k", "holder")]);
        let _ = state.run_once(0, "once", acquire(request.clone()));
        let _ = state.run(delete("k"));
        let _ = match name {
            Some(name) => state.run_once(0, name, between.clone()),
            None => state.run(between.clone()),
        };
        let _ = state.run(time_is_up(2));
        assert!(state.value("k").is_some(), "a client whose time is up gets the grant");

        let _ = state.run(client_is_gone(2));
        assert_eq!(state.value("k").is_some(), stays, "{between:?}");
        let retry = if stays { repeated(3, Applied::Written) } else { Applied::Written };
        assert_eq!(state.run_once(0, "once", acquire(request.clone())), retry, "{between:?}");
    }
}

/// The host held the slot before this request.
#[test]
fn a_slot_that_was_taken_again_stays_when_its_client_is_gone() {
    let state = Machine::after(vec![put("s/a", ""), wait_for_slot("s/a", 1), client_is_gone(2)]);
    assert_eq!(state.store.get("s/a").map(|item| item.revision), Some(Index(2)));
}

#[test]
fn only_the_own_process_leaves_and_only_the_named_one_is_dropped() {
    let mut state = Machine::after(vec![put("k", "holder")]);
    for (owner, index) in [id(2, 1, 7), id(3, 1, 7), id(2, 2, 7)].into_iter().zip(2..) {
        assert_eq!(state.store.apply(Index(index), payload(owner, wait_for_lock(""))), Applied::Waiting);
    }
    let _ = state.run(client_is_gone(7));
    let _ = state.run(Command::DropWaiters { origin: NodeId(2), incarnation: Incarnation(1) });
    assert_eq!(state.store.ended_waits(), [(id(2, 1, 7), WaitEnd::Dropped)]);
    assert_eq!(places(&state, "k"), [3, 4]);
}

#[test]
fn a_full_queue_takes_only_takeovers() {
    let mut state = with_named_waiter();
    for _ in 1..QUEUE_WAITERS_MAX {
        assert_eq!(state.run(wait_for_lock("")), Applied::Waiting);
    }
    assert_eq!(state.run(wait_for_lock("")), Applied::Refused(Refusal::QueueFull));
    assert_eq!(state.run_once(0, "once", wait_for_lock("a")), Applied::Waiting);
    let _ = state.run(put("other", ""));
    assert_eq!(state.run(acquire(lock("other", ""))), Applied::Waiting);
    assert_eq!(Store::restore(&snapshot(&mut state.store)), Ok(state.store));
}

#[test]
fn only_recent_grants_are_undone() {
    let grant = |number: usize| acquire(lock(&number.to_string(), ""));
    let mut state = Machine::after((1..=RECENT_GRANTS_MAX + 1).map(grant).collect());
    state.store = Store::restore(&snapshot(&mut state.store)).expect("just written");
    for (seq, stays) in [(1, true), (2, false)] {
        let _ = state.run(client_is_gone(seq));
        assert_eq!(state.value(&seq.to_string()).is_some(), stays, "grant {seq}");
    }
}

/// That is why a grant is never refused at a memory limit.
#[test]
fn a_waiter_counts_as_more_memory_than_its_key() {
    let waiter =
        acquire(Acquisition { ttl_ms: Some(9), content_type: Some("t".into()), ..lock("k", "value") });
    let mut state = Machine::after(vec![put("k", "")]);
    let holder_bytes = state.store.memory_bytes();
    let _ = state.run(waiter);
    let waiter_bytes = state.store.memory_bytes() - holder_bytes;
    let _ = state.run(delete("k"));
    assert!((1..=waiter_bytes).contains(&state.store.memory_bytes()));
    let _ = state.run(delete("k"));
    assert_eq!(state.store.memory_bytes(), 0);
}

/// A node refuses a single client earlier. This bound holds for all clients together.
#[test]
fn all_queues_together_have_a_bounded_size() {
    // Each waiter also needs some bytes besides its value.
    let value = "v".repeat(QUEUES_BYTES_MAX as usize / 8);
    let mut state = Machine::after(vec![put("a", "holder"), put("b", "holder")]);
    for key in ["a", "b"].into_iter().cycle().take(7) {
        assert_eq!(state.run(acquire(lock(key, &value))), Applied::Waiting);
    }
    assert_eq!(state.run(acquire(lock("b", &value))), Applied::Refused(Refusal::QueueFull));

    let _ = state.run(delete("a"));
    assert_eq!(state.run(acquire(lock("b", &value))), Applied::Waiting);
}
