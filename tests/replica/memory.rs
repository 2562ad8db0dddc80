//! Memory limits: only the keys count, and only the limits of live voters.

use keva::node::kv::command::{Command, Condition, Operation, Ttl, Write};
use keva::node::raft::types::NodeId;
use keva::node::replica::io::{NotApplied, Outcome, Request};

use crate::cluster::{
    Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITTEN, is_append_response, not_applied, put, write_of,
};
use support::commands::{op_delete, op_get, op_put, put_with_ttl, when};
use support::memory_storage::memory_use;

const MIB: usize = 1 << 20;

fn delete(key: &str) -> Request {
    write_of(Command::Delete { key: key.into(), condition: Condition::default() })
}

fn put_bytes(cluster: &mut Cluster, id: NodeId, key: &str, bytes: usize) -> Outcome {
    cluster.ask(id, write_of(put(key, &"v".repeat(bytes))))
}

/// A lock that needs exactly 1 KiB of memory.
fn small_lock(number: usize) -> Command {
    Command::Put {
        key: format!("{number:04}"),
        value: vec![0; 856].into(),
        content_type: None,
        condition: Condition::if_absent(),
        ttl: Ttl::Ms(60_000),
    }
}

fn limited(size: u64, bytes: usize) -> (Cluster, NodeId) {
    let (mut cluster, leader) = Cluster::with_leader(size, 1);
    cluster.limit_memory(leader, bytes as u64);
    (cluster, leader)
}

/// One follower has memory for one large value. The repeat of that write arrives before the first one is applied.
#[test]
fn the_voter_with_the_least_memory_decides() {
    let (mut cluster, leader) = Cluster::with_leader(3, 1);
    cluster.settle();
    let (ids, small, value) = (cluster.ids(), cluster.others(leader)[0], "v".repeat(1_000_000));
    cluster.limit_memory(small, 1_000_154);
    cluster.run(ELECTION_TIMEOUT_MS);
    let named = || Request::Write(Write::new(put("k", &value), Some("once".into())));
    for ticket in [named(), named()].map(|request| cluster.submit(leader, request, TIMEOUT_MS)) {
        assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    }
    cluster.settle();
    for id in ids {
        let ticket = cluster.start_write(id, "other", "v");
        assert_eq!(cluster.await_reply(ticket).outcome, not_applied(NotApplied::OutOfMemory), "{id}");
        assert_eq!(cluster.read(id, "other"), None);
        cluster.write(id, "k", &value);
    }
    assert_eq!(cluster.ask(small, delete("k")), WRITTEN);
    cluster.write(small, "other", "v");
}

#[test]
fn a_dead_voter_does_not_limit_the_others() {
    let (mut cluster, [leader, small, _]) = Cluster::of_three(2);
    cluster.limit_memory(small, 0);
    cluster.run(ELECTION_TIMEOUT_MS);
    assert_eq!(put_bytes(&mut cluster, leader, "k", 1), not_applied(NotApplied::OutOfMemory));
    cluster.end(small);
    cluster.run(2 * ELECTION_TIMEOUT_MS);
    assert_eq!(put_bytes(&mut cluster, leader, "k", 1), WRITTEN);
}

/// Neither buffers nor overwrites in flight are a reason to refuse.
#[test]
fn memory_that_no_deletion_frees_causes_no_refusal() {
    let (mut cluster, leader) = limited(3, 3 * MIB);
    cluster.replica_mut(leader).set_memory_use(memory_use(100 * MIB as u64, 3 * MIB as u64));
    assert_eq!(put_bytes(&mut cluster, leader, "large", MIB), WRITTEN);
    let mut tickets: Vec<_> =
        (0..4).map(|_| cluster.start_write(leader, "large", &"w".repeat(MIB))).collect();
    tickets.push(cluster.start_write(leader, "new", "v"));
    for ticket in tickets {
        assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    }
}

#[test]
fn writes_in_flight_do_not_pass_the_limit_together() {
    let (mut cluster, leader) = limited(3, 2 * MIB);
    let ids = cluster.ids();
    let value = "v".repeat(100_000);
    let start = |number: usize| cluster.start_write(ids[number % 3], &format!("k{number}"), &value);
    let tickets: Vec<_> = (0..30).map(start).collect();
    let written =
        tickets.into_iter().filter(|ticket| cluster.await_reply(*ticket).outcome == WRITTEN).count();
    assert_eq!(written, 20);
    assert_eq!(cluster.replica(leader).store().key_count(), 20);
}

#[test]
fn the_answer_at_the_limit_is_steady() {
    let (mut cluster, leader) = limited(1, MIB);
    let refused = not_applied(NotApplied::OutOfMemory);
    assert_eq!(put_bytes(&mut cluster, leader, "huge", 3 * MIB), refused);
    assert_eq!(put_bytes(&mut cluster, leader, "a", MIB / 2), WRITTEN, "the limit was a whole MiB away");
    assert_eq!(put_bytes(&mut cluster, leader, "b", MIB), refused);
    assert_eq!(put_bytes(&mut cluster, leader, "c", 1), refused);
    assert_eq!(cluster.ask(leader, delete("a")), WRITTEN);
    assert_eq!(put_bytes(&mut cluster, leader, "c", 1), WRITTEN);
}

/// The smallest overdraft has 256 KiB.
#[test]
fn locks_in_flight_fill_the_overdraft_exactly() {
    let (mut cluster, [leader, ..]) = Cluster::settled(1, |_| {});
    cluster.limit_memory(leader, 0);
    let start = |number| cluster.submit(leader, write_of(small_lock(number)), TIMEOUT_MS);
    let tickets: Vec<_> = (0..260).map(start).collect();
    for (number, ticket) in tickets.into_iter().enumerate() {
        let expected = if number < 256 { WRITTEN } else { not_applied(NotApplied::OutOfMemory) };
        assert_eq!(cluster.await_reply(ticket).outcome, expected, "lock {number}");
    }
}

#[test]
fn writes_that_fit_together_do_not_wait_for_each_other() {
    for (limit, second) in [(0, small_lock(2)), (200_000, put("k", &"v".repeat(150_000)))] {
        let (mut cluster, leader) = limited(3, limit);
        cluster.settle();
        cluster.lose(is_append_response);
        let before = cluster.status(leader).last_index;
        cluster.submit(leader, write_of(small_lock(1)), TIMEOUT_MS);
        cluster.submit(leader, write_of(second), TIMEOUT_MS);
        cluster.run(2);
        assert_eq!(cluster.status(leader).last_index.0, before.0 + 2, "with a limit of {limit}");
    }
}

#[test]
fn beyond_the_overdraft_a_replacement_must_not_need_memory() {
    let (mut cluster, [leader, ..]) = Cluster::of_three(1);
    assert_eq!(put_bytes(&mut cluster, leader, "large", MIB), WRITTEN);
    cluster.write(leader, "a", "v");
    cluster.limit_memory(leader, 0);
    cluster.run(ELECTION_TIMEOUT_MS);
    let rename = when(Vec::new(), vec![op_delete("a"), op_put("b", "v")]);
    // The last write seems to replace a value, until the rename is applied.
    let commands = [put("a", "w"), put_with_ttl("a", "v", 60_000), rename, put("a", "v")];
    let tickets = commands.map(|command| cluster.submit(leader, write_of(command), TIMEOUT_MS));
    cluster.run(20);
    let [same, with_ttl, renamed, again] =
        tickets.map(|ticket| cluster.outcome(ticket).expect("no write waits for long"));
    assert_eq!(same, WRITTEN);
    assert_eq!(with_ttl, not_applied(NotApplied::OutOfMemory));
    assert!(matches!(renamed, Outcome::Applied(_)), "{renamed:?}");
    assert_eq!(again, not_applied(NotApplied::OutOfMemory));

    cluster.ask(leader, write_of(when(Vec::new(), vec![op_delete("b"), op_put("c", "v")])));
    assert_eq!(cluster.ask(leader, write_of(put("c", "w"))), WRITTEN, "the rename is applied");
}

/// So the backup of a full cluster fits into a new one.
#[test]
fn what_fits_in_one_order_fits_in_every_order() {
    for sizes in [[1_000, MIB - 2_000, MIB], [MIB, MIB - 2_000, 1_000]] {
        let (mut cluster, leader) = limited(1, 2 * MIB);
        for bytes in sizes {
            assert_eq!(put_bytes(&mut cluster, leader, &bytes.to_string(), bytes), WRITTEN, "{sizes:?}");
        }
        assert_eq!(put_bytes(&mut cluster, leader, "more", 1_000), not_applied(NotApplied::OutOfMemory));
    }
}

#[test]
fn a_transaction_at_the_limit_may_read_but_not_create_a_counter() {
    let (mut cluster, leader) = limited(1, MIB);
    cluster.write(leader, "a", "v");
    cluster.limit_memory(leader, 0);
    cluster.run(ELECTION_TIMEOUT_MS);

    let rename = when(Vec::new(), vec![op_get("a"), op_delete("a"), op_put("b", "v")]);
    assert!(matches!(cluster.ask(leader, write_of(rename)), Outcome::Applied(_)));
    let count = when(Vec::new(), vec![Operation::Add { key: "c".into(), by: 1, ttl: Ttl::Unset }]);
    assert_eq!(cluster.ask(leader, write_of(count)), not_applied(NotApplied::OutOfMemory));
}
