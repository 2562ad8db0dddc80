//! Elections: who asks for votes and how, who grants them, and when a node campaigns.

use std::collections::{BTreeMap, BTreeSet};

use keva::limits::{HEARTBEATS_PER_ELECTION_TIMEOUT, LEADER_LOST_PAUSE_MS};
use keva::raft::raft::{Config, Raft};
use keva::raft::types::{EntryId, HardState, NodeId, RoleName, Term};
use keva::util::time::Millis;

use support::lone_node::Lone;
use support::members::voters;
use support::memory_storage::MemoryStorage;
use support::raft_cluster::disks::{disk, disk_of_terms};
use support::raft_text::parse_envelope;

/// One round of votes: a majority makes a leader, a majority of refusals a follower, anything else waits.
#[test]
fn one_round_of_votes() {
    use RoleName::{Candidate, Follower, Leader};
    for (count, granted, refused, expected) in [
        (1, &[][..], &[][..], Leader),
        (3, &[2, 3], &[], Leader),
        (3, &[2], &[], Leader),
        (5, &[2, 3, 4, 5], &[], Leader),
        (5, &[2, 3, 4], &[], Leader),
        (5, &[2, 3], &[], Leader),
        (3, &[], &[2, 3], Follower),
        (5, &[], &[2, 3, 4, 5], Follower),
        (5, &[2], &[3, 4, 5], Follower),
        (3, &[], &[], Candidate),
        (5, &[2], &[], Candidate),
        (5, &[], &[2, 3], Candidate),
        (5, &[], &[], Candidate),
    ] {
        let mut node = Lone::new(count, MemoryStorage::default());
        node.campaign();
        granted.iter().for_each(|peer| node.step(&format!("n{peer}@1 -> n1 RequestVoteResponse granted")));
        refused.iter().for_each(|peer| node.step(&format!("n{peer}@1 -> n1 RequestVoteResponse refused")));
        assert_eq!(node.raft.role(), expected, "{count} nodes, for {granted:?}, against {refused:?}");
        assert_eq!(node.raft.term(), Term(1));
    }
}

/// One vote per term, to the first who asks, and again to the same one.
#[test]
fn one_vote_per_term() {
    for (vote, candidate, granted) in [
        (None, 2, true),
        (None, 3, true),
        (Some(2), 2, true),
        (Some(3), 3, true),
        (Some(2), 3, false),
        (Some(3), 2, false),
    ] {
        let hard_state = HardState { term: Term(1), vote: vote.map(NodeId), ..HardState::default() };
        let mut node = Lone::new(3, disk(EntryId::default(), &[], hard_state));
        node.step(&format!("n{candidate}@1 -> n1 RequestVote last=0@0"));
        let answer = if granted { "granted" } else { "refused" };
        assert_eq!(
            node.turn(),
            [format!("n1@1 -> n{candidate} RequestVoteResponse {answer}")],
            "voted for {vote:?}, asked by {candidate}"
        );
    }
}

/// Whoever asks for a vote says in which term and where its log ends, to everyone.
#[test]
fn what_a_candidate_advertises() {
    for (terms, term, last) in
        [(&[1][..], 2, "1@1"), (&[1, 2], 3, "2@2"), (&[1, 1, 1], 2, "3@1"), (&[], 1, "0@0")]
    {
        let mut node = Lone::new(3, disk_of_terms(terms));
        node.pre_campaign();
        let before = term - 1;
        let requests = [2, 3].map(|peer| format!("n1@{before} -> n{peer} PreVote term={term} last={last}"));
        assert_eq!(node.turn(), requests);
        // The network is back: what was asked before may be lost.
        node.raft.handle_peer_connected(NodeId(3));
        node.raft.handle_deadline(node.now).unwrap();
        assert_eq!(node.turn(), requests);
        assert!(node.raft.next_deadline() - node.now <= 2 * LEADER_LOST_PAUSE_MS, "and it may fail");
        node.step(&format!("n2@{before} -> n1 PreVoteResponse term={term} granted"));
        assert_eq!(node.turn(), [2, 3].map(|peer| format!("n1@{term} -> n{peer} RequestVote last={last}")));
    }
}

/// The election restriction: the later last term wins, then the longer log; the same holds for pre-votes.
#[test]
fn only_a_complete_log_gets_a_vote() {
    for (terms, last, granted) in [
        // The same last term.
        (&[1][..], "1@1", true),
        (&[1], "2@1", true),
        (&[1, 1], "1@1", false),
        // The candidate's last term is later.
        (&[1], "1@2", true),
        (&[1], "2@2", true),
        (&[1, 1], "1@2", true),
        // The voter's last term is later.
        (&[2], "1@1", false),
        (&[2], "2@1", false),
        (&[1, 2], "3@1", false),
        (&[], "0@0", true),
    ] {
        let answer = if granted { "granted" } else { "refused" };
        let mut node = Lone::new(3, disk_of_terms(terms));
        node.step(&format!("n2@3 -> n1 PreVote term=4 last={last}"));
        node.step(&format!("n2@4 -> n1 RequestVote last={last}"));
        let sent = node.turn();
        assert!(
            sent[0].ends_with(&format!("-> n2 PreVoteResponse term=4 {answer}")),
            "{terms:?}, {last}: {sent:?}"
        );
        assert_eq!(sent[1], format!("n1@4 -> n2 RequestVoteResponse {answer}"), "{terms:?}, {last}");
    }
}

/// Brings a node into a role.
type Preparation<'a> = &'a dyn Fn(&mut Lone<MemoryStorage>);

/// Who grants what in which role. A pre-vote never changes term or vote; a vote asked for by a leader that hands over
/// is granted in every role; one that is not is ignored by whoever hears from a leader.
#[test]
fn votes_in_every_role() {
    let followed = |node: &mut Lone<MemoryStorage>| node.step("n3@2 -> n1 Heartbeat commit=0 round=0");
    let roles: [(&str, Preparation<'_>, bool); 5] = [
        ("follower without leader", &|_| {}, true),
        ("follower", &followed, false),
        ("pre-candidate", &Lone::pre_campaign, true),
        ("candidate", &Lone::campaign, true),
        ("leader", &Lone::lead, false),
    ];
    for (role, become_role, is_free) in roles {
        let prepare = || {
            let mut node = Lone::new(3, disk_of_terms(&[1, 2]));
            become_role(&mut node);
            node.turn();
            let before = (node.raft.term(), node.raft.vote(), node.raft.role());
            (node, before)
        };
        let granted = |is_granted: bool| if is_granted { "granted" } else { "refused" };

        let (mut node, before) = prepare();
        node.step("n2@7 -> n1 PreVote term=8 last=9@7");
        let expected = format!("n1@{} -> n2 PreVoteResponse term=8 {}", before.0, granted(is_free));
        assert_eq!(node.turn(), [expected], "pre-vote, {role}");
        assert_eq!((node.raft.term(), node.raft.vote(), node.raft.role()), before, "pre-vote, {role}");

        let (mut node, before) = prepare();
        node.step("n2@7 -> n1 RequestVote last=9@7");
        if is_free {
            assert_eq!(node.turn(), ["n1@7 -> n2 RequestVoteResponse granted"], "vote, {role}");
        } else {
            assert_eq!(node.turn(), [""; 0], "vote, {role}");
            assert_eq!((node.raft.term(), node.raft.vote(), node.raft.role()), before, "vote, {role}");
        }

        let (mut node, _) = prepare();
        node.step("n2@7 -> n1 RequestVote last=9@7 transfer");
        assert_eq!(node.turn(), ["n1@7 -> n2 RequestVoteResponse granted"], "hand-over, {role}");
        assert_eq!(
            (node.raft.term(), node.raft.vote(), node.raft.role()),
            (Term(7), Some(NodeId(2)), RoleName::Follower),
            "hand-over, {role}"
        );
    }
}

/// Long messages with what clients write may stand before a follower's answers: they are a sign of life as well.
#[test]
fn who_forwards_writes_follows() {
    let mut node = Lone::new(3, disk_of_terms(&[1]));
    node.lead();
    for _ in 0..5 * HEARTBEATS_PER_ELECTION_TIMEOUT {
        node.raft.handle_forwarded_request(node.now, NodeId(2));
        node.now = node.raft.next_deadline();
        node.raft.handle_deadline(node.now).expect("memory does not fail");
        assert!(node.raft.is_leader());
    }
}

/// Time-outs are random in [T, 2T): every value occurs, and five followers that lose their leader seldom campaign
/// together. T is 10 here, so that ties are as likely as for T in tenths.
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
