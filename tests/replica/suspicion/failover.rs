//! A silent leader is replaced quickly, wherever a request waits.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use keva::node::raft::message::Message;
use keva::node::replica::io::{Outcome, Request};

use super::{PAUSE_MS_MAX, WAIT_TIME_MS, configured, expect_early_election, is_pre_vote, steady, time_write};
use crate::cluster::{TIMEOUT_MS, node, put_with_ttl, write_of};
use crate::whole_nodes::is_entries;
use support::commands::{acquire, lock, renew};

#[test]
fn each_of_many_failovers_is_quick_and_has_one_candidate() {
    for size in [3, 5] {
        let (mut cluster, ..) = steady(size, 1);
        for round in 0..12 {
            let leader = cluster.await_leader();
            let others = cluster.others(leader);
            if round % 2 == 0 {
                cluster.write(leader, "k", "v");
                for id in &others {
                    cluster.start_write(*id, "k", "v");
                }
            }
            if round % 3 == 0 {
                cluster.pause(leader);
            }
            cluster.sent.clear();
            expect_early_election(&mut cluster, leader, others[round % others.len()]);

            let requests = cluster.sent.iter().filter(|it| matches!(it.message, Message::RequestVote { .. }));
            let candidates: BTreeSet<_> = requests.map(|envelope| envelope.from).collect();
            assert_eq!(candidates.len(), 1);
            cluster.run(WAIT_TIME_MS);
            cluster.heal();
            cluster.run(400 + 37 * round as u64);
        }
    }
}

#[test]
fn the_request_may_wait_at_the_shortest_log() {
    for size in [3, 5] {
        let (mut cluster, leader, others) = steady(size, 2);
        let behind = others[size - 2];
        cluster
            .lose(move |envelope| envelope.from == leader && envelope.to == behind && is_entries(envelope));
        cluster.write(leader, "missed", "v");
        expect_early_election(&mut cluster, leader, behind);
    }
}

#[test]
fn the_request_may_wait_at_a_learner() {
    let (mut cluster, leader, _) = configured(4, 3, |cluster| cluster.read_only = vec![node(4)]);
    expect_early_election(&mut cluster, leader, node(4));
}

#[test]
fn a_tiebreaker_lets_another_voter_win() {
    let (mut cluster, leader, _) = configured(3, 4, |cluster| cluster.tiebreakers = vec![node(3)]);
    expect_early_election(&mut cluster, leader, node(3));
    assert_ne!(cluster.await_leader(), node(3));
}

#[test]
fn a_voter_without_space_lets_another_voter_win() {
    let (mut cluster, leader, others) = steady(5, 5);
    cluster.faults(others[3]).no_space.store(true, Ordering::SeqCst);
    expect_early_election(&mut cluster, leader, others[0]);
}

#[test]
fn the_best_voter_may_fail_too() {
    let (mut cluster, leader, others) = steady(5, 6);
    cluster.isolate(leader);
    cluster.sent.clear();
    cluster.start_write(others[0], "k", "v");
    cluster.run_until("the leader is suspected", |cluster| cluster.sent.iter().any(is_pre_vote));
    cluster.run(60);
    cluster.isolate(others[3]);
    assert!(time_write(&mut cluster, others[0]) <= PAUSE_MS_MAX);
}

#[test]
fn a_barrier_waits_only_for_an_early_election() {
    let (mut cluster, leader, others) = steady(3, 7);
    cluster.isolate(leader);
    let ticket = cluster.submit(others[0], Request::OwnBarrier, PAUSE_MS_MAX);
    assert_eq!(cluster.await_reply(ticket).outcome, Outcome::Reached);
}

#[test]
fn a_renewal_waits_only_for_an_early_election() {
    let (mut cluster, leader, others) = steady(3, 8);
    cluster.ask(leader, write_of(put_with_ttl("k", "v", 3_000)));
    cluster.ask(leader, write_of(renew("k", 3_000)));
    cluster.isolate(leader);
    let ticket = cluster.submit(others[0], write_of(renew("k", 3_000)), PAUSE_MS_MAX);
    let outcome = cluster.await_reply(ticket).outcome;
    assert!(matches!(&outcome, Outcome::Applied(applied) if applied.has_renewed()), "{outcome:?}");
}

#[test]
fn a_waiter_causes_an_early_election_that_shortens_no_lease() {
    let (mut cluster, leader, others) = steady(3, 9);
    cluster.ask(leader, write_of(put_with_ttl("k", "holder", 3_000)));
    cluster.ask(leader, write_of(renew("k", 3_000)));
    let waiter = cluster.submit(others[0], write_of(acquire(lock("k", "waiter"))), TIMEOUT_MS);
    cluster.run(2_000);

    // Only the leader knows of this renewal.
    let renewed_at = cluster.now;
    cluster.ask(leader, write_of(renew("k", 3_000)));
    cluster.isolate(leader);
    cluster.await_reply(waiter);
    let held_ms = cluster.now - renewed_at;
    assert!((3_000..=3_000 + PAUSE_MS_MAX).contains(&held_ms), "{held_ms} ms");
}

#[test]
fn without_a_request_nothing_is_sent_before_the_timeout() {
    let (mut cluster, leader, _) = steady(3, 10);
    cluster.write(leader, "k", "v");
    cluster.isolate(leader);
    cluster.sent.clear();
    cluster.run(WAIT_TIME_MS - 10);
    assert_eq!(cluster.sent, []);
}

/// A node of an older release behaves like one with a `wait_time`.
#[test]
fn a_voter_with_a_wait_time_agrees_only_after_that_time() {
    for asked in 0..2 {
        let (mut cluster, leader, others) = steady(3, 11);
        cluster.suspecting.clear();
        cluster.crash(others[0]);
        cluster.start(others[0]);
        cluster.write(others[0], "k", "v");

        cluster.isolate(leader);
        let pause_ms = time_write(&mut cluster, others[asked]);
        assert!((WAIT_TIME_MS..2 * WAIT_TIME_MS).contains(&pause_ms), "{pause_ms} ms");
    }
}

/// The leader has just stepped down, and no other node can win.
#[test]
fn the_end_of_an_outage_costs_no_timeout() {
    let (mut cluster, leader, others) = steady(3, 12);
    cluster.crash(others[1]);
    cluster.isolate(leader);
    cluster.start_write(leader, "missed", "v");
    cluster.run_until("it steps down", |cluster| cluster.status(leader).leader.is_none());
    cluster.heal();
    let pause_ms = time_write(&mut cluster, others[0]);
    assert!(pause_ms <= PAUSE_MS_MAX, "{pause_ms} ms");
}
