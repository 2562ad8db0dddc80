//! Which silences make nodes wait longer before they suspect their leader.

use keva::node::raft::types::NodeId;

use super::{WAIT_TIME_MS, expect_early_election, expect_no_patience, steady, time_write};
use crate::cluster::Cluster;
use crate::whole_nodes::{Setup, World, with_token};

/// Pauses the leader while writes wait at all other nodes. Returns the number of elections.
fn stall_leader(cluster: &mut Cluster, stall_ms: u64) -> u64 {
    let leader = cluster.await_leader();
    let term = cluster.status(leader).term;
    cluster.write(leader, "k", "v");
    cluster.pause(leader);
    for id in cluster.others(leader) {
        cluster.start_write(id, "k", "v");
    }
    cluster.run(stall_ms);
    cluster.unpause();
    cluster.run(1_000);
    cluster.status(leader).term.0 - term.0
}

fn cut_off_for(cluster: &mut Cluster, id: NodeId, millis: u64) {
    cluster.isolate(id);
    cluster.run(millis);
    cluster.heal();
    cluster.run(10);
}

#[test]
fn leaders_that_keep_stalling_cost_three_elections_at_most() {
    for size in [3, 5] {
        let (mut cluster, ..) = steady(size, 1);
        let mut elections = 0;
        // This takes longer than one delay is remembered.
        for _ in 0..26 {
            elections += stall_leader(&mut cluster, 1_000);
            cluster.run(8_000);
        }
        assert!(elections <= 3, "{size} nodes: {elections} elections");
    }
}

/// `keva lock --ttl 3s` stops its command after an outage of 1.5 seconds.
#[test]
fn one_stall_leaves_the_next_failover_quick() {
    for size in [3, 5] {
        for has_demand in [true, false] {
            let (mut cluster, leader, _) = steady(size, 7);
            if has_demand {
                stall_leader(&mut cluster, 1_200);
            } else {
                cluster.pause(leader);
                cluster.run(1_200);
                cluster.unpause();
                cluster.run(1_000);
            }

            let leader = cluster.await_leader();
            let follower = cluster.others(leader)[0];
            cluster.isolate(leader);
            let pause_ms = time_write(&mut cluster, follower);
            assert!(pause_ms <= 1_000, "{size} nodes, {has_demand}: the write took {pause_ms} ms");
        }
    }
}

#[test]
fn a_follower_shows_its_patience() {
    let setup =
        Setup { is_open: true, election_timeout_ms: WAIT_TIME_MS, may_suspect: true, ..Setup::default() };
    let mut world = World::new(setup);
    let follower = world.troubled;
    world.run(1_000);

    for (seconds, has_note) in [("0.425", false), ("0.8", true), ("1.925", true), ("3", true)] {
        let metrics = world.connect(follower, &with_token("", "GET /metrics", "")).output();
        assert!(
            metrics.contains(&format!("\nkeva_failover_wait_seconds {seconds}\n")),
            "{seconds}: {metrics}"
        );
        let status = world.connect(follower, &with_token("", "GET /v1/cluster", "")).output();
        assert_eq!(status.contains("before it replaces a silent leader"), has_note, "{status}");

        world.lose = Box::new(|_| true);
        world.run(2_200);
        world.lose = Box::new(|_| false);
        world.run(1_000);
    }
}

#[test]
fn delays_within_the_patience_cause_no_election_and_are_forgotten() {
    let (mut cluster, ..) = steady(3, 2);
    for stall_ms in [450, 800, 1_800] {
        assert_eq!(stall_leader(&mut cluster, stall_ms), 0, "{stall_ms} ms");
    }
    cluster.run(240_000);
    expect_no_patience(&mut cluster);
}

#[test]
fn a_pause_of_all_nodes_causes_no_election_and_no_patience() {
    let (mut cluster, leader, others) = steady(3, 3);
    let term = cluster.status(leader).term;
    for id in cluster.ids() {
        cluster.pause(id);
    }
    cluster.run(2_000);

    // The leader continues last.
    cluster.unpause();
    cluster.pause(leader);
    cluster.start_write(others[0], "k", "v");
    cluster.run(20);
    cluster.unpause();
    cluster.run(100);
    assert_eq!(cluster.status(leader).term, term);
    expect_no_patience(&mut cluster);
}

#[test]
fn a_long_outage_of_a_follower_teaches_nothing() {
    let (mut cluster, _, others) = steady(3, 4);
    cut_off_for(&mut cluster, others[0], WAIT_TIME_MS);
    // Its link breaks once more when it is back.
    cut_off_for(&mut cluster, others[0], 1_000);
    expect_no_patience(&mut cluster);
}

#[test]
fn a_missed_election_teaches_nothing() {
    let (mut cluster, leader, others) = steady(5, 5);
    cluster.isolate(others[0]);
    expect_early_election(&mut cluster, leader, others[1]);
    cluster.end(leader);
    cluster.run(1_000);
    cluster.heal();
    cluster.run(100);

    let leader = cluster.await_leader();
    expect_early_election(&mut cluster, leader, others[0]);
}

#[test]
fn a_leader_that_restarts_quickly_teaches_nothing() {
    let (mut cluster, leader, others) = steady(3, 6);
    expect_early_election(&mut cluster, leader, others[0]);
    cluster.end(leader);
    cluster.run(1_000);
    cluster.heal();
    // Without heartbeats it sends pre-votes, so all nodes hear from it.
    cluster.lose(move |envelope| envelope.to == leader);
    cluster.start(leader);
    cluster.run(100);
    cluster.heal();
    cluster.run(1_000);
    expect_no_patience(&mut cluster);
}
