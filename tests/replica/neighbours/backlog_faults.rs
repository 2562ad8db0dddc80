//! One node fails while writes wait at the leader's full backlog. The other nodes complete their writes before the
//! repair, and each answer to the modest client matches the stored value.

use std::sync::atomic::Ordering;

use keva::node::raft::storage::Storage;
use keva::node::raft::types::Index;

use super::backlog::{CYCLE_TURNS, LEADER_TURN_MS, begin_flood};
use super::{KEY, world};
use crate::whole_nodes::{Pipe, World, with_token};

const TIMEOUT_MS: u64 = 3_000;
const VALUE: &str = "once";

/// A write to a key of its own. The value shows how many times it was applied.
struct Append {
    node: usize,
    key: String,
    pipe: Pipe,
}

fn is_in_backlog(world: &World, text: &str) -> bool {
    let log = world.nodes[world.leader()].replica.raft().storage();
    let applied = world.applied();
    (applied + 1..=log.last_index().0).any(|index| {
        let entry = log.entry(Index(index)).expect("memory works");
        String::from_utf8_lossy(entry.payload()).contains(text)
    })
}

/// Writes through all nodes, until the leader appends none of one turn's writes.
fn append_until_writes_wait(world: &mut World) -> Vec<Append> {
    let mut appends = Vec::new();
    for turn in 0..CYCLE_TURNS {
        for node in 0..3 {
            let key = format!("m/{turn}/{node}");
            let line = format!("POST {KEY}{key}?append&timeout={TIMEOUT_MS}ms");
            let pipe = world.open(node, &with_token("modest", &line, VALUE));
            appends.push(Append { node, key, pipe });
        }

        world.run(LEADER_TURN_MS);
        if !is_in_backlog(world, &format!("m/{turn}/")) {
            assert!(turn > 0, "the first writes must enter the log");
            assert!(appends.iter().rev().take(3).all(|append| append.pipe.statuses().is_empty()));
            return appends;
        }
    }
    panic!("no write had to wait");
}

fn is_behind_or_full(world: &World, node: usize) -> bool {
    let raft = world.nodes[node].replica.raft();
    raft.synced_index().0 < world.applied() || raft.storage().is_full()
}

fn repair(world: &mut World, node: usize) {
    let faults = &world.nodes[node].replica.raft().storage().faults;
    faults.hangs.store(false, Ordering::SeqCst);
    faults.full.store(false, Ordering::SeqCst);
    faults.no_space.store(false, Ordering::SeqCst);
    world.minority.clear();
}

fn assert_answer_matches_value(world: &mut World, append: &Append, failed: usize) {
    let key = &append.key;
    let read = world.open(failed, &with_token("modest", &format!("GET {KEY}{key}"), ""));
    world.await_answers(std::slice::from_ref(&read), TIMEOUT_MS);
    let times = read.output().matches(VALUE).count();
    assert!(matches!(read.statuses()[..], [200 | 204]), "{key}: {}", read.output());

    match append.pipe.statuses()[..] {
        [200] => assert_eq!(times, 1, "{key} was confirmed"),
        [503 | 507] => assert_eq!(times, 0, "{key} was refused"),
        [504] | [] => assert!(times <= 1, "{key} was applied more than once"),
        _ => panic!("{key}: {:?}", append.pipe.output()),
    }
}

/// Runs twice: first the leader fails, then a follower.
fn assert_survives(fail: fn(&mut World)) {
    for (role, offset) in [("leader", 0), ("follower", 1)] {
        let mut world = world();
        let leader = world.leader();
        let failed = (leader + offset) % 3;
        println!("node {failed} fails as {role}");
        begin_flood(&mut world);
        let appends = append_until_writes_wait(&mut world);

        // `troubled` chooses both the node that fails and the slow one.
        world.troubled = failed;
        fail(&mut world);
        world.troubled = leader;
        let connected = Vec::from_iter(appends.iter().filter(|append| append.pipe.is_open()));
        for append in appends.iter().filter(|append| append.node != failed) {
            world.await_answers(std::slice::from_ref(&append.pipe), TIMEOUT_MS);
            assert_eq!(append.pipe.statuses(), [200], "{}: {}", append.key, append.pipe.output());
        }

        // End the flood, and let any write that still waits time out.
        world.must(&world.root.clone(), "DELETE /v1/access/greedy", "");
        world.run(TIMEOUT_MS);
        assert!(is_behind_or_full(&world, failed), "the fault had no effect");
        for append in connected {
            assert_eq!(append.pipe.statuses().len(), 1, "{} has no answer at its timeout", append.key);
        }

        repair(&mut world, failed);
        world.run(TIMEOUT_MS);
        assert!(!is_behind_or_full(&world, failed), "the node did not recover");
        for append in &appends {
            assert_answer_matches_value(&mut world, append, failed);
        }
    }
}

fn cut_off(world: &mut World) {
    world.minority = vec![world.id(world.troubled)];
}

#[test]
fn writes_go_on_beside_a_hanging_disk() {
    assert_survives(|world| world.faults().hangs.store(true, Ordering::SeqCst));
}

#[test]
fn writes_go_on_beside_a_full_disk() {
    assert_survives(|world| world.faults().full.store(true, Ordering::SeqCst));
}

#[test]
fn writes_go_on_beside_a_disk_without_its_reserve() {
    assert_survives(|world| world.faults().no_space.store(true, Ordering::SeqCst));
}

#[test]
fn writes_go_on_beside_a_node_that_is_cut_off() {
    assert_survives(cut_off);
}

#[test]
fn writes_go_on_after_a_power_cut() {
    assert_survives(|world| {
        world.restart();
        // For the other nodes, it is down until the repair.
        cut_off(world);
    });
}
