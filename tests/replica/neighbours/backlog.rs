//! A greedy client writes through all nodes, and the followers apply entries much faster than their busy leader.

use keva::node::raft::message::Message;

use super::{KEY, world};
use crate::whole_nodes::{Pipe, TURN_MS, World, with_token};

pub(super) const LEADER_TURN_MS: u64 = 4 * TURN_MS;
/// The leader's backlog and the windows of the nodes are 20 turns of work, and a write needs a few of its own.
const WRITE_MS_MAX: u64 = 24 * LEADER_TURN_MS;
/// Within this many turns of the leader, its backlog is full, and each window has started again.
pub(super) const CYCLE_TURNS: u64 = 16;

/// Slows the leader down, and sends each node appends that count as a megabyte each.
pub(super) fn begin_flood(world: &mut World) -> [Pipe; 3] {
    world.must("greedy", &format!("PUT {KEY}g/log"), &"v".repeat(1_000_000));
    world.troubled = world.leader();
    world.troubled_turn_ms = LEADER_TURN_MS;

    let appends = with_token("greedy", &format!("POST {KEY}g/log?append"), "v").repeat(400);
    [0, 1, 2].map(|node| world.open(node, &appends))
}

#[test]
fn followers_cannot_fill_the_log_faster_than_the_leader_applies_it() {
    let mut world = world();
    let flood = begin_flood(&mut world);
    world.run(60 * LEADER_TURN_MS);

    let write = world.begin("modest", &format!("PUT {KEY}m/news"), "v");
    let removal = world.begin(&world.root.clone(), "DELETE /v1/access/greedy", "");
    world.run(WRITE_MS_MAX);
    assert_eq!(write.statuses(), [200]);
    assert_eq!(removal.statuses(), [200]);
    for pipe in flood {
        assert!(pipe.statuses().starts_with(&[200; 50]), "the greedy client is slowed, not refused");
    }
}

#[test]
fn a_key_expires_only_after_the_writes_that_came_in_time() {
    const TTL_MS: u64 = 1_000;
    let mut world = world();
    let began_at = world.now;
    for turn in 0..CYCLE_TURNS {
        for node in 0..3 {
            let ttl_ms = TTL_MS + turn * LEADER_TURN_MS;
            world.begin("modest", &format!("PUT {KEY}m/{turn}/{node}?ttl={ttl_ms}ms"), "old");
        }
    }
    begin_flood(&mut world);
    world.run(began_at.after(TTL_MS - 2 * LEADER_TURN_MS) - world.now);

    let mut writes = Vec::new();
    for turn in 0..CYCLE_TURNS {
        for node in 0..3 {
            let line = format!("PUT {KEY}m/{turn}/{node}?if_absent");
            writes.push(world.open(node, &with_token("modest", &line, "new")));
        }
        world.run(LEADER_TURN_MS);
    }
    world.run(2 * WRITE_MS_MAX);

    for write in writes {
        assert_eq!(write.statuses(), [412], "the write must still find its key");
    }
    let read = world.call("modest", &format!("GET {KEY}m/0/0"), "");
    assert_eq!(read.statuses(), [204], "the flood must not keep keys alive");
}

#[test]
fn a_write_that_times_out_before_the_log_is_told_of_the_overload() {
    let mut world = world();
    begin_flood(&mut world);
    world.run(CYCLE_TURNS * LEADER_TURN_MS);

    let mut writes = Vec::new();
    for _ in 0..CYCLE_TURNS {
        writes.push(world.begin("modest", &format!("PUT {KEY}m/news?timeout=10ms"), "v"));
        world.run(LEADER_TURN_MS);
    }
    writes.retain(|write| write.statuses() == [503]);
    assert!(!writes.is_empty(), "no write had to wait");
    for write in writes {
        assert!(write.output().contains(r#""overloaded""#), "{}", write.output());
    }
}

#[test]
fn a_first_renewal_that_came_in_time_keeps_its_key() {
    const TTL_MS: u64 = 50;
    for barrier_turns in 0..CYCLE_TURNS {
        let mut world = world();
        world.must("modest", &format!("PUT {KEY}m/lock?ttl={TTL_MS}ms"), "held");
        world.troubled = world.leader();
        world.delay = |message| matches!(message, Message::HeartbeatResponse { .. });
        let renewal = world.begin("modest", &format!("POST {KEY}m/lock?renew&ttl=1m"), "");
        world.run(TTL_MS);

        begin_flood(&mut world);
        world.run(barrier_turns * LEADER_TURN_MS);
        assert!(renewal.statuses().is_empty(), "the renewal must still wait for its barrier");
        world.delay = |_| false;
        world.await_answers(std::slice::from_ref(&renewal), 2 * WRITE_MS_MAX);
        assert_eq!(renewal.statuses(), [200], "after {barrier_turns} turns");
    }
}

#[test]
fn a_waiter_leaves_before_the_writes_that_came_after_its_time() {
    /// So slow that writes wait for longer than an election timeout.
    const SLOW_TURN_MS: u64 = 4 * LEADER_TURN_MS;
    const WAIT_MS: u64 = 1_000;
    let mut world = world();
    for turn in 0..CYCLE_TURNS {
        world.must("modest", &format!("PUT {KEY}m/{turn}"), "held");
    }
    let began_at = world.now;
    let mut waiters = Vec::new();
    for turn in 0..CYCLE_TURNS {
        let wait_ms = WAIT_MS + turn * SLOW_TURN_MS;
        waiters.push(world.begin("modest", &format!("PUT {KEY}m/{turn}?if_absent&wait={wait_ms}ms"), "late"));
    }
    begin_flood(&mut world);
    world.troubled_turn_ms = SLOW_TURN_MS;
    world.run(began_at.after(WAIT_MS + SLOW_TURN_MS + TURN_MS) - world.now);

    for turn in 0..CYCLE_TURNS {
        world.begin("modest", &format!("DELETE {KEY}m/{turn}"), "");
        world.run(SLOW_TURN_MS);
    }
    world.await_answers(&waiters, 4 * WRITE_MS_MAX);
    for waiter in waiters {
        assert_eq!(waiter.statuses(), [412], "the key was held for all of its wait");
    }
}
