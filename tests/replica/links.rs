//! A new link to the leader causes an election only if the leader has restarted.

use keva::node::raft::message::{Envelope, Message};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS};

/// The followers never saw the link break, and still do not wait for an election timeout.
#[test]
fn a_leader_that_was_restarted_at_once_is_noticed() {
    let (mut cluster, [leader, follower, _]) = Cluster::of_three(3);
    cluster.run(50);
    let (before, term) = (cluster.now, cluster.status(follower).term);
    cluster.end(leader);
    cluster.start(leader);
    cluster.write(follower, "k", "v");
    assert!(cluster.status(follower).term > term);
    assert!(cluster.now - before < ELECTION_TIMEOUT_MS, "{} ms", cluster.now - before);
}

#[test]
fn a_new_link_alone_causes_no_election() {
    let (mut cluster, leader) = Cluster::with_leader(3, 4);
    let term = cluster.status(leader).term;
    for _ in 0..20 {
        for follower in cluster.others(leader) {
            cluster.sent.clear();
            cluster.connect(follower, leader);
            assert_eq!(cluster.status(follower).leader, Some(leader));
            cluster.run(1);
            let greets = |envelope: &Envelope| {
                (envelope.from, envelope.to) == (leader, follower)
                    && matches!(envelope.message, Message::Heartbeat { .. })
            };
            assert!(cluster.sent.iter().any(greets), "a leader sends a heartbeat on a new link");
        }
        cluster.run(20);
    }
    assert_eq!(cluster.status(leader).term, term);
}
