//! False suspicions, and faults that other implementations have had with pre-votes.

use std::sync::atomic::Ordering;

use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::types::EntryId;

use super::{PAUSE_MS_MAX, WAIT_TIME_MS, configured, expect_early_election, is_pre_vote, steady, time_write};
use crate::cluster::{WRITTEN, is_forward};

/// In baidu/braft#366, the leader itself granted the pre-vote.
#[test]
fn a_minority_that_suspects_changes_nothing() {
    for size in [3, 5] {
        let (mut cluster, leader, others) = steady(size, 1);
        let term = cluster.status(leader).term;
        let minority = others[..size / 2].to_vec();
        cluster.lose(move |envelope| {
            let is_response = matches!(envelope.message, Message::PreVoteResponse { .. });
            envelope.from == leader && minority.contains(&envelope.to) && !is_response
        });
        cluster.sent.clear();
        // A read leaves all logs equal.
        cluster.start_read(others[0], "k");
        cluster.run(1_000);
        let ticket = cluster.start_write(others[0], "k", "v");
        cluster.run(1_000);
        assert!(cluster.sent.iter().any(is_pre_vote));
        assert_eq!(cluster.leader(), Some(leader));

        cluster.heal();
        assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
        assert_eq!(cluster.sent.iter().filter(|envelope| is_forward(envelope)).count(), 1);
        assert_eq!(cluster.status(leader).term, term);
    }
}

#[test]
fn a_long_message_is_a_sign_of_life() {
    let (mut cluster, leader, others) = steady(3, 2);
    cluster.lose(move |envelope| envelope.from == leader);
    cluster.sent.clear();
    cluster.start_write(others[0], "k", "v");
    for _ in 0..20 {
        for id in &others {
            let now = cluster.clock(*id);
            cluster.replica_mut(*id).handle_peer_sending(now, leader);
        }
        cluster.run(100);
    }
    assert!(!cluster.sent.iter().any(is_pre_vote));
}

/// In canonical/raft#196, late pre-votes could count as votes.
#[test]
fn pre_votes_that_arrive_after_the_leader_count_for_nothing() {
    let (mut cluster, leader, others) = steady(3, 3);
    let term = cluster.status(leader).term;
    cluster.isolate(others[0]);
    cluster.start_read(others[0], "k");
    cluster.run(1_000);
    cluster.heal();
    cluster.run(400);

    let message = Message::PreVoteResponse { campaign_term: term.next(), granted: true };
    cluster.inject(Envelope { from: others[1], to: others[0], term, message });
    cluster.run(100);
    assert_eq!(cluster.status(others[0]).term, term);
}

/// The candidate deposes the leader, but has missed an entry by then. In hashicorp/raft#606, followers refused
/// the pre-vote of a leader that had stepped down.
#[test]
fn a_leader_that_continues_during_the_election_costs_no_timeout() {
    for size in [3, 5] {
        let (mut cluster, leader, others) = steady(size, 4);
        let term = cluster.status(leader).term;
        let candidate = others[size - 2];
        cluster.lose(move |envelope| {
            envelope.from == candidate && envelope.term > term && envelope.to != leader
        });
        cluster.pause(leader);
        cluster.start_read(candidate, "k");
        cluster.run_until("it campaigns", |cluster| cluster.status(candidate).term > term);

        cluster.unpause();
        cluster.start_write(leader, "missed", "v");
        cluster.run_until("the leader is deposed", |cluster| cluster.status(leader).term > term);
        let pause_ms = time_write(&mut cluster, leader);
        assert!(pause_ms <= PAUSE_MS_MAX, "{pause_ms} ms");
    }
}

/// In hashicorp/raft#609, pre-votes counted as contact with the leader.
#[test]
fn endless_pre_votes_delay_no_election() {
    let (mut cluster, leader, others) = steady(5, 5);
    let term = cluster.status(leader).term;
    cluster.isolate(leader);
    cluster.isolate(others[3]);
    let ticket = cluster.start_write(others[0], "k", "v");
    for _ in 0..PAUSE_MS_MAX / 10 {
        for to in &others[..3] {
            let message =
                Message::PreVote { campaign_term: term.next(), last: EntryId::default(), moved: Vec::new() };
            cluster.inject(Envelope { from: others[3], to: *to, term, message });
        }
        cluster.run(10);
    }
    assert_eq!(cluster.outcome(ticket), Some(WRITTEN));
}

/// In etcd-io/etcd#8243, no leader was elected if a node with an old term returned as the leader failed.
#[test]
fn a_voter_with_an_old_term_completes_the_majority() {
    let (mut cluster, old, others) = steady(3, 6);
    expect_early_election(&mut cluster, old, others[0]);
    cluster.run(3 * WAIT_TIME_MS);
    assert_eq!(cluster.await_leader(), others[1]);
    cluster.heal();
    expect_early_election(&mut cluster, others[1], others[0]);
}

/// In etcd-io/etcd#14893, a follower that returned deposed the leader.
#[test]
fn a_follower_that_returns_with_a_request_deposes_no_leader() {
    let (mut cluster, leader, others) = steady(3, 7);
    let term = cluster.status(leader).term;
    for outage_ms in [1_000, 3 * WAIT_TIME_MS] {
        cluster.isolate(others[1]);
        cluster.start_write(others[1], "k", "v");
        cluster.run(outage_ms);
        cluster.heal();
        cluster.write(others[1], "k", "v");
        assert_eq!(cluster.status(others[1]).term, term);
    }
}

/// The leader has a `wait_time`, so only the other follower can campaign soon. It ignores the request for its
/// vote, or refuses it if the candidate's sync is slow.
#[test]
fn a_candidate_that_cannot_win_costs_no_timeout() {
    for sync_ms in [10, 800] {
        let (_, leader, _) = steady(3, 8);
        let (mut cluster, elected, others) =
            configured(3, 8, |cluster| cluster.suspecting = cluster.others(leader));
        assert_eq!(elected, leader);
        let term = cluster.status(leader).term;
        let candidate = others[1];
        cluster.faults(candidate).hangs.store(true, Ordering::SeqCst);
        cluster.lose(move |envelope| {
            envelope.from == candidate
                && envelope.term > term
                && matches!(envelope.message, Message::PreVoteResponse { .. })
        });
        cluster.pause(leader);
        cluster.start_read(candidate, "k");
        cluster.run_until("it campaigns", |cluster| cluster.status(candidate).term > term);

        cluster.unpause();
        cluster.start_write(leader, "missed", "v");
        cluster.run(5);
        cluster.heal();
        cluster.start_read(others[0], "k");
        cluster.run(sync_ms);
        cluster.faults(candidate).hangs.store(false, Ordering::SeqCst);
        let pause_ms = time_write(&mut cluster, candidate);
        // The stall has taught the follower to wait 1.1 s, and it campaigns 0.3 s after that.
        assert!(pause_ms < 1_500, "{pause_ms} ms after a sync of {sync_ms} ms");
    }
}

#[test]
fn a_leader_waits_for_a_successor_with_a_slow_disk() {
    let (mut cluster, leader, others) = steady(3, 9);
    let term = cluster.status(leader).term;
    for id in &others {
        cluster.faults(*id).hangs.store(true, Ordering::SeqCst);
    }
    cluster.start_shutdown(leader);
    cluster.run(800);
    assert_eq!(cluster.status(leader).term, term.next());
}
