//! Elections: what a candidate sends, and when a node campaigns.

use std::collections::{BTreeMap, BTreeSet};

use keva::common::limits::{HEARTBEATS_PER_ELECTION_TIMEOUT, LEADER_LOST_PAUSE_MS};
use keva::common::util::time::Millis;
use keva::node::raft::raft::{Config, Raft};
use keva::node::raft::types::NodeId;

use support::lone_node::LoneNode;
use support::members::voters;
use support::memory_storage::MemoryStorage;
use support::raft_cluster::disks::disk_of_terms;
use support::raft_text::parse_envelope;

/// A candidate sends its term and its last entry to every peer.
#[test]
fn what_a_candidate_advertises() {
    for (terms, term, last) in
        [(&[1][..], 2, "1@1"), (&[1, 2], 3, "2@2"), (&[1, 1, 1], 2, "3@1"), (&[], 1, "0@0")]
    {
        let mut node = LoneNode::new(3, disk_of_terms(terms));
        node.pre_campaign();
        let before = term - 1;
        let requests = [2, 3].map(|peer| format!("n1@{before} -> n{peer} PreVote term={term} last={last}"));
        assert_eq!(node.turn(), requests);
        // After a reconnect the earlier requests may be lost, so they are sent again.
        node.raft.handle_peer_connected(NodeId(3));
        node.raft.handle_deadline(node.now).unwrap();
        assert_eq!(node.turn(), requests);
        assert!(node.raft.next_deadline() - node.now <= 2 * LEADER_LOST_PAUSE_MS, "the retry comes soon");
        node.step(&format!("n2@{before} -> n1 PreVoteResponse term={term} granted"));
        assert_eq!(node.turn(), [2, 3].map(|peer| format!("n1@{term} -> n{peer} RequestVote last={last}")));
    }
}

/// Large forwards may delay a follower's heartbeat responses. The leader must not step down because of that.
#[test]
fn forwarded_writes_count_as_contact() {
    let mut node = LoneNode::new(3, disk_of_terms(&[1]));
    node.lead();
    for _ in 0..5 * HEARTBEATS_PER_ELECTION_TIMEOUT {
        node.raft.handle_forwarded_request(node.now, NodeId(2));
        node.now = node.raft.next_deadline();
        node.raft.handle_deadline(node.now).expect("memory does not fail");
        assert!(node.raft.is_leader());
    }
}

/// Election timeouts are random in [T, 2T): every value occurs, and five followers that lose their leader seldom
/// campaign together. T is only 10 ms here, which makes ties likely enough to count.
#[test]
fn timeouts_differ() {
    const ROUNDS: u64 = 1000;
    let timeout = 10;
    let mut nodes: Vec<Raft<MemoryStorage>> = (2..=6)
        .map(|id| {
            let config = Config {
                id: NodeId(id),
                election_timeout_ms: timeout,
                seed: id,
                commit_delay_ms: 0,
                founders: Some(voters(6, timeout)),
                is_founding_unanimous: false,
                may_suspect: false,
            };
            Raft::new(config, MemoryStorage::default(), Millis(0)).expect("an empty disk is sound")
        })
        .collect();
    let (mut seen, mut ties) = (BTreeMap::<u64, u64>::new(), 0);
    for round in 1..=ROUNDS {
        let now = Millis(round * 1000);
        let mut waits = Vec::new();
        for raft in &mut nodes {
            let text = format!("n1@1 -> {} Heartbeat commit=0 round=0", raft.id());
            raft.step(now, parse_envelope(&text).expect("well written")).expect("memory does not fail");
            raft.drain_immediate(now, &mut Vec::new()).expect("memory does not fail");
            let _ = raft.sync(now).expect("memory does not fail");
            waits.push(raft.next_deadline() - now);
        }
        waits.iter().for_each(|wait| *seen.entry(*wait).or_default() += 1);
        let first = waits.iter().min().expect("five of them");
        ties += u64::from(waits.iter().filter(|wait| *wait == first).count() > 1);
    }
    assert_eq!(seen.keys().copied().collect::<BTreeSet<u64>>(), (timeout..2 * timeout).collect());
    assert!(seen.values().all(|count| (400..=600).contains(count)), "evenly distributed: {seen:?}");
    assert!(ties * 10 <= ROUNDS * 3, "{ties} of {ROUNDS} rounds begin with two campaigns at once");
}
