//! Bootstrap, joining, and changes of the membership.

use keva::common::limits::levels::LEVEL;
use keva::common::limits::{ADDRESS_UNKNOWN, JOIN_PAUSE_MS};
use keva::common::util::time::Millis;
use keva::node::raft::members::{Configuration, Member, Membership};
use keva::node::raft::message::{Envelope, JoinError, Message};
use keva::node::raft::storage::Storage as _;
use keva::node::raft::types::{ClusterId, Incarnation, NodeId, ProcessId, Term};
use keva::node::replica::cluster::bootstrap::{BootstrapConfig, JOIN_ERRORS_BEFORE_WARNING, PeerInfo};
use keva::node::replica::cluster::join_list::ListClaim;
use keva::node::replica::io::{Consistency, NotApplied, Outcome, Request};
use keva::node::replica::replica::{Replica, ReplicaConfig};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS, config, node, not_applied, put, read_of, write_of};
use support::members::{bootstrap, member, membership, peer_info, voters};
use support::memory_storage::MemoryStorage;

/// The settings of node 1 before it belongs to a cluster.
fn new_config(bootstrap: BootstrapConfig) -> ReplicaConfig {
    let mut config = ReplicaConfig { bootstrap, digest: 11, ..config(node(1), 1) };
    config.raft.founders = None;
    config
}

/// Node 1 of `count` new nodes. It waits `pause_ms` for the others.
fn new_node(count: u64, pause_ms: u64, has_lost_data: bool) -> Replica<MemoryStorage> {
    let bootstrap = bootstrap(node(1), &voters(count, ELECTION_TIMEOUT_MS));
    let config = new_config(BootstrapConfig { pause_ms, has_lost_data, ..bootstrap });
    Replica::new(config, MemoryStorage::default(), Millis(0)).expect("a good disk")
}

/// A member that is started as a single node would require no token, and would announce 127.0.0.1 as its address.
#[test]
fn a_member_is_not_started_alone() {
    let (cluster, _) = Cluster::with_leader(3, 1);
    let storage = cluster.replica(node(1)).raft().storage();
    let own = Member { address: "127.0.0.1".into(), ..member(node(1), ELECTION_TIMEOUT_MS) };
    let alone = bootstrap(node(1), &Configuration::new(ClusterId(7), None, vec![own]));
    let refusal =
        Replica::new(new_config(alone), storage.clone(), Millis(0)).map(drop).expect_err("it is a member");
    assert!(refusal.to_string().contains("which knows it at host-n1:"), "{refusal}");
}

/// Otherwise access files would name 127.0.0.1. Any other address is still true, and stays.
#[test]
fn a_single_node_that_opens_to_other_hosts_drops_its_loopback_address() {
    for (earlier, expected) in [("127.0.0.1", ADDRESS_UNKNOWN), ("192.0.2.1", "192.0.2.1")] {
        let start = |address: &str, incarnation, storage| {
            let mut own = Member { address: address.into(), ..member(node(1), ELECTION_TIMEOUT_MS) };
            own.process_id.incarnation = Incarnation(incarnation);
            let alone = bootstrap(node(1), &Configuration::new(ClusterId(7), None, vec![own.clone()]));
            let config = new_config(BootstrapConfig { own, pause_ms: 0, ..alone });
            let mut replica = Replica::new(config, storage, Millis(0)).expect("a good disk");
            for now in [0, 10 * ELECTION_TIMEOUT_MS].map(Millis) {
                replica.handle_deadline(now).expect("a good disk");
                let _ = replica.sync(now).expect("a good disk");
            }
            replica
        };

        let trial = start(earlier, 1, MemoryStorage::default());
        let opened = start(ADDRESS_UNKNOWN, 2, trial.raft().storage().clone());
        assert_eq!(opened.raft().last_met(node(1)).expect("a member").address, expected);
    }
}

/// What node 2 announces. It is new, too.
fn second(has_lost_data: bool) -> PeerInfo {
    let member = member(node(2), ELECTION_TIMEOUT_MS);
    PeerInfo { digest: 11, has_lost_data, ..peer_info(member) }
}

/// New nodes do not bootstrap an empty cluster if one of them has lost data that the operator may still want.
#[test]
fn nothing_is_founded_over_lost_data() {
    for (own, other) in [(false, false), (true, false), (false, true)] {
        let mut replica = new_node(2, u64::MAX, own);
        replica.handle_peer_info(Millis(1), second(other)).expect("a good disk");
        assert_eq!(replica.raft().is_member(), !own && !other, "lost data here: {own}, there: {other}");
    }
}

#[test]
fn a_new_cluster_begins_at_the_newest_level_that_all_founders_support() {
    for (level_max, level) in [(LEVEL + 1, LEVEL), (LEVEL, LEVEL), (LEVEL - 1, LEVEL - 1)] {
        let mut replica = new_node(2, u64::MAX, false);
        let mut other = second(false);
        other.member.level_max = level_max;
        replica.handle_peer_info(Millis(1), other).expect("a good disk");
        assert!(replica.raft().is_member());
        assert_eq!(replica.level(), level, "the other founder supports {level_max}");
    }
}

/// A host with an incompatible version may hold the data of a cluster that is being upgraded. Bootstrap waits until
/// that host announces itself as new, even if it is silent in between.
#[test]
fn nothing_is_founded_beside_another_version() {
    let mut replica = new_node(3, 1_000, false);
    replica.handle_peer_info(Millis(1), second(false)).expect("a good disk");
    assert_eq!(replica.status().awaits, ["n3"]);
    replica.handle_other_version("n3");
    replica.handle_deadline(Millis(1_000_000)).expect("a good disk");
    assert!(!replica.raft().is_member());
    let third = PeerInfo { member: member(node(3), ELECTION_TIMEOUT_MS), ..second(false) };
    replica.handle_peer_info(Millis(1_000_001), third).expect("a good disk");
    assert!(replica.raft().is_member() && replica.status().awaits.is_empty());
}

/// Node 3 may have data. The wait for it starts when node 2 appears, however long node 1 has waited before.
#[test]
fn the_wait_for_a_missing_node_starts_with_a_majority() {
    let mut replica = new_node(3, 1_000, false);
    replica.handle_deadline(Millis(5_000)).expect("a good disk");
    replica.handle_peer_info(Millis(9_000), second(false)).expect("a good disk");
    for (now, is_founder) in [(9_999, false), (10_000, true)] {
        assert!(replica.next_deadline() <= Millis(10_000));
        replica.handle_deadline(Millis(now)).expect("a good disk");
        assert_eq!(replica.raft().is_member(), is_founder, "{now}");
    }
}

/// Node 1 with the `--join` list a, b, c, d. It has found itself at `positions`.
fn listed_node(positions: u16) -> (Replica<MemoryStorage>, ListClaim) {
    let join_list = ["a", "b", "c", "d"].map(String::from).to_vec();
    let claim = ListClaim::new(&join_list).expect("a list");
    let alone = bootstrap(node(1), &voters(1, ELECTION_TIMEOUT_MS));
    let config =
        ReplicaConfig { digest: 0, ..new_config(BootstrapConfig { join_list, pause_ms: 1_000, ..alone }) };
    let mut replica = Replica::new(config, MemoryStorage::default(), Millis(0)).expect("a good disk");
    replica.handle_own_claim(Millis(0), ListClaim { positions, ..claim }).expect("a good disk");
    (replica, claim)
}

/// What the hosts of a `--join` list have said, oldest first, and the members or the obstacle that follow from it.
#[test]
fn a_complete_list_of_new_hosts_founds_a_cluster_after_a_pause() {
    let claim = listed_node(0).1;
    let host = |id, positions| PeerInfo {
        member: member(node(id), ELECTION_TIMEOUT_MS),
        digest: 0,
        claim: Some(ListClaim { positions, ..claim }),
        ..second(false)
    };
    let (b, c, d) = (host(2, 2), host(3, 4), host(4, 8));
    let other_list = PeerInfo { claim: Some(ListClaim { digest: 1, positions: 8 }), ..d.clone() };
    let has_cluster = PeerInfo { membership: membership(7), claim: None, ..d.clone() };
    let emptied =
        PeerInfo { member: Member { address: d.member.address.clone(), ..host(5, 8).member }, ..d.clone() };
    let namesake = PeerInfo { member: Member { name: "n1".into(), ..d.member.clone() }, ..d.clone() };
    let twin = PeerInfo { member: Member { name: "n3".into(), ..d.member.clone() }, ..d.clone() };
    let (had_data, caller) = (PeerInfo { has_lost_data: true, ..d.clone() }, host(9, 0));
    let member_calls = PeerInfo { membership: membership(7), ..caller.clone() };
    let rows: [(u16, &[&PeerInfo], &str); 18] = [
        (1, &[&b, &c, &d], "n1 n2 n3 (n4)"),
        (9, &[&b, &c], "n1 n2 n3"),
        (1, &[&b, &c, &d, &caller], "n1 n2 n3 (n4)"),
        (1, &[&b, &c, &d, &host(5, 8)], "n1 n2 n3 (n5)"),
        (1, &[&b, &c, &has_cluster, &emptied], "n1 n2 n3 (n5)"),
        (1, &[&b, &c, &namesake, &d], "n1 n2 n3 (n4)"),
        (1, &[&b, &c, &twin, &d], "n1 n2 n3 (n4)"),
        (1, &[&b, &c, &twin], "the host at host-n4 is called n3 too"),
        (1, &[&b, &c, &d, &host(5, 1)], "a leads to this node and also to n5"),
        (1, &[&b], "waiting for c, d; a new cluster needs all"),
        (1, &[&b, &c, &other_list], "waiting for d; n4 has another --join list"),
        (1, &[&b, &c, &namesake], "the host at host-n4 is called n1 too"),
        (1, &[&b, &c, &had_data], "n4 held data before"),
        (0, &[&b, &c, &host(4, 9)], "this node is not in its --join list"),
        (0, &[&host(2, 0), &host(3, 0), &host(4, 0)], "this node cannot reach itself yet"),
        (15, &[], "--join names only this host"),
        (1, &[&b, &c, &has_cluster], "joins"),
        (1, &[&b, &c, &d, &member_calls], "joins"),
    ];
    for (positions, met, expected) in rows {
        let mut replica = listed_node(positions).0;
        met.iter()
            .for_each(|it| replica.handle_peer_info(Millis(5_000), (*it).clone()).expect("a good disk"));
        replica.handle_deadline(Millis(5_999)).expect("a good disk");
        assert!(!replica.raft().is_member(), "{expected}: before the end of the pause");
        replica.handle_deadline(Millis(6_000)).expect("a good disk");
        let name = |it: &Member| if it.votes { it.name.clone() } else { format!("({})", it.name) };
        let members: Vec<String> = replica.raft().configuration().members().iter().map(name).collect();
        let obstacle = replica.status().founding_obstacle.unwrap_or("joins".into());
        let result = if members.is_empty() { obstacle } else { members.join(" ") };
        assert!(result.starts_with(expected), "{result}, not {expected}");
        assert!(met.is_empty() || !result.contains("keva init"), "it may only be slow: {result}");
    }
}

/// An existing cluster must get the whole pause to call, counted from when the list was last complete.
#[test]
fn the_pause_starts_again_when_the_list_was_incomplete() {
    let (mut replica, claim) = listed_node(0b0111);
    let host = PeerInfo { digest: 0, claim: Some(ListClaim { positions: 0b1000, ..claim }), ..second(false) };
    let with_other_list =
        PeerInfo { claim: Some(ListClaim { digest: 1, positions: 0b1000 }), ..host.clone() };
    replica.handle_peer_info(Millis(5_000), host.clone()).expect("a good disk");
    replica.handle_peer_info(Millis(5_500), with_other_list).expect("a good disk");
    replica.handle_peer_info(Millis(9_000), host).expect("a good disk");

    for (now, is_founder) in [(9_999, false), (10_000, true)] {
        replica.handle_deadline(Millis(now)).expect("a good disk");
        assert_eq!(replica.raft().is_member(), is_founder, "{now}");
    }
}

#[test]
fn a_founding_says_what_it_still_waits_for() {
    let (mut replica, claim) = listed_node(0b0111);
    let host = PeerInfo { digest: 0, claim: Some(ListClaim { positions: 0b1000, ..claim }), ..second(false) };
    replica.handle_peer_info(Millis(5_000), host).expect("a good disk");
    for (now, wait) in [(5_999, "create a cluster after 1 s"), (60_000, "needs the votes of all of n1, n2;")]
    {
        replica.handle_deadline(Millis(now)).expect("a good disk");
        let obstacle = replica.status().founding_obstacle.unwrap_or_default();
        assert!(obstacle.contains(wait), "{obstacle}");
    }

    let obstacle = new_node(3, 1_000, true).status().founding_obstacle.unwrap_or_default();
    assert!(obstacle.starts_with("it held data before"), "{obstacle}");
}

/// A node has found its cluster, but the leader does not connect to it.
#[test]
fn an_unanswered_join_is_reported() {
    let mut replica = new_node(3, 1_000, false);
    let there = PeerInfo { membership: membership(7), ..second(false) };
    replica.handle_peer_info(Millis(0), there).expect("a good disk");
    for count in 0..JOIN_ERRORS_BEFORE_WARNING.into() {
        assert_eq!(replica.status().join_error, None);
        replica.handle_deadline(Millis((1 + count) * JOIN_PAUSE_MS)).expect("a good disk");
    }
    assert_eq!(replica.status().join_error, Some(JoinError::Unanswered));
    replica.handle_peer_info(Millis(60_000), second(false)).expect("a good disk");
    assert_eq!(replica.status().join_error, None, "that host has been emptied");
}

/// The nodes in `to` get a greeting from member `id` in its incarnation `starts`. That process runs a newer version.
fn introduce(cluster: &mut Cluster, id: NodeId, starts: u64, to: &[NodeId]) -> ProcessId {
    let process_id = ProcessId { incarnation: Incarnation(starts), process: starts };
    let member = Member { process_id, level_max: LEVEL + 1, ..member(id, ELECTION_TIMEOUT_MS) };
    let other = peer_info(member);
    for id in to {
        let now = cluster.clock(*id);
        cluster.replica_mut(*id).handle_peer_info(now, other.clone()).expect("memory works");
    }
    process_id
}

/// The first node that leads.
fn next_leader(cluster: &mut Cluster) -> NodeId {
    let leader =
        |cluster: &Cluster| cluster.up().into_iter().find(|id| cluster.replica(*id).raft().is_leader());
    cluster.run_until("one leads", |cluster| leader(cluster).is_some());
    leader(cluster).expect("just seen")
}

/// A member's new process ID is in the log before anything that the process acknowledges or writes. Otherwise an older
/// copy of its directory would go unnoticed after a restart of all other nodes. This also holds after a leader change,
/// and when the next leader has only met an earlier process.
#[test]
fn a_new_process_is_listed_at_once() {
    let (mut cluster, first) = Cluster::with_leader(5, 1);
    let follower = cluster.others(first)[0];
    cluster.crash(follower);
    let listed = |cluster: &Cluster, id: NodeId| {
        let configuration = cluster.replica(id).raft().configuration();
        (configuration.get(follower).map(|member| member.process_id), configuration.level)
    };
    let up = cluster.up();
    introduce(&mut cluster, follower, 6, &up);
    let process_id = introduce(&mut cluster, follower, 7, &[first]);
    assert_eq!(listed(&cluster, first), (Some(process_id), LEVEL));

    cluster.run_until("all nodes have that configuration", |cluster| {
        cluster.up().iter().all(|id| listed(cluster, *id).0 == Some(process_id))
    });
    cluster.crash(first);
    let leader = next_leader(&mut cluster);
    assert_eq!(listed(&cluster, leader), (Some(process_id), LEVEL));

    let others: Vec<NodeId> = cluster.up().into_iter().filter(|id| *id != leader).collect();
    let process_id = introduce(&mut cluster, follower, 8, &others);
    cluster.start(first);
    cluster.crash(leader);
    let leader = next_leader(&mut cluster);
    assert_eq!(listed(&cluster, leader), (Some(process_id), LEVEL));
}

/// A peer's latest process has only called this node, and an earlier one answers when this node dials. The peer is asked
/// about the latest process: its older disk knows the one from before.
#[test]
fn an_older_disk_is_asked_about_the_latest_process() {
    let (mut cluster, leader) = Cluster::with_leader(3, 1);
    let peer = cluster.others(leader)[0];
    cluster.crash(peer);
    let latest = introduce(&mut cluster, peer, 8, &[leader]);
    let (now, mut sent) = (cluster.clock(leader), Vec::new());
    let replica = cluster.replica_mut(leader);
    replica.handle_peer_connected(now, peer, ProcessId { incarnation: Incarnation(7), process: 7 });
    replica.drain_immediate(now, &mut sent).expect("memory works");
    let question = Message::StartKnown { process_id: latest };
    assert!(sent.iter().any(|envelope| envelope.to == peer && envelope.message == question), "{sent:?}");
}

/// A new node changes its address after the leader has added it, but before it has learned that.
#[test]
fn a_learner_may_move_before_it_is_reached() {
    let (mut cluster, [leader, from, _]) = Cluster::of_three(1);
    cluster.lose(|envelope| envelope.to == node(9));
    for (starts, address) in [(1, "here"), (2, "there")] {
        let process_id = ProcessId { incarnation: Incarnation(starts), process: starts };
        let member = Member { process_id, address: address.into(), ..member(node(9), ELECTION_TIMEOUT_MS) };
        let message = Message::Join { member: Box::new(member) };
        let now = cluster.clock(leader);
        let envelope = Envelope { from, to: leader, term: Term(0), message };
        cluster.replica_mut(leader).handle_envelope(now, envelope).expect("memory works");
        cluster.run_until("the configuration has its address", |cluster| {
            let configuration = cluster.replica(leader).raft().configuration();
            configuration.get(node(9)).is_some_and(|member| member.address == address)
        });
    }
}

/// The disks have space for an empty entry, but not for the configuration that records the restarts.
#[test]
fn a_node_leads_without_space_for_a_configuration() {
    let (mut cluster, leader) = Cluster::with_leader(3, 1);
    cluster.write(leader, "k", "v");
    cluster.settle();
    for id in cluster.ids() {
        cluster.end(id);
        cluster.leave_space(id, 100);
    }
    cluster.start_all();
    cluster.await_leader();
}

/// Only one follower learns that a new cluster was recovered from a lost member's data. The whole old cluster then
/// refuses writes and linearizable reads, even after a restart, until that member is removed.
#[test]
fn a_given_up_cluster_refuses_writes() {
    let (mut cluster, leader) = Cluster::with_leader(3, 1);
    cluster.write(leader, "k", "v");
    cluster.settle();
    let others = cluster.others(leader);
    let [lost, follower] = others[..] else { panic!("three nodes") };
    cluster.crash(lost);
    let now = cluster.clock(follower);
    cluster.replica_mut(follower).handle_separation(now, lost).expect("memory works");
    let is_known = |cluster: &Cluster| cluster.up().iter().all(|id| cluster.status(*id).separated == [lost]);
    cluster.run_until("the leader hears of that", is_known);
    for id in [leader, follower] {
        cluster.end(id);
    }
    [leader, follower].iter().for_each(|id| cluster.start(*id));
    let leader = next_leader(&mut cluster);
    let requests = [write_of(put("k", "w")), read_of("k", Consistency::Linearizable), Request::OwnBarrier];
    for (id, request) in [leader, follower].into_iter().flat_map(|id| requests.clone().map(|it| (id, it))) {
        assert_eq!(cluster.ask(id, request), not_applied(NotApplied::GivenUp));
    }
    assert_eq!(cluster.read_stale(leader, "k").as_deref(), Some("v"));
    assert_eq!(cluster.ask(leader, Request::Remove { name: lost.to_string() }), Outcome::Removed);
    cluster.write(follower, "k", "w");
}

/// A disk was rolled back unnoticed, and its node voted twice in one term. Two logs now have different entries with the
/// same index and term. The follower stops, whichever node sees that in the other's greeting.
#[test]
fn a_follower_with_a_conflicting_configuration_stops() {
    for (is_seen_by_leader, difference) in [(false, 0), (true, 0), (false, 1), (true, 1)] {
        let (mut cluster, [leader, follower, _]) = Cluster::of_three(1);
        cluster.settle();
        let (from, to) = if is_seen_by_leader { (follower, leader) } else { (leader, follower) };
        let known = cluster.replica(from).membership().expect("it is a member");
        let greeting = PeerInfo {
            member: cluster.replica(to).raft().last_met(from).expect("it is a member").clone(),
            membership: Some(Membership { list_crc: known.list_crc ^ difference, ..known }),
            ..second(false)
        };
        let message =
            cluster.sent.iter().rfind(|it| (it.from, it.to) == (from, to)).expect("they talk").clone();
        let (now, mut sent) = (cluster.clock(to), Vec::new());
        cluster.replica_mut(to).handle_peer_info(now, greeting).expect("memory works");
        let mut result = cluster.replica_mut(to).handle_envelope(now, message);
        if is_seen_by_leader {
            cluster.replica_mut(leader).drain_immediate(now, &mut sent).expect("memory works");
            let (now, replica) = (cluster.clock(follower), cluster.replica_mut(follower));
            result = sent.into_iter().try_for_each(|message| replica.handle_envelope(now, message));
        }
        let stops = result.is_err_and(|error| error.to_string().contains("differs from the one"));
        assert_eq!(stops, difference != 0, "seen by the leader: {is_seen_by_leader}");
    }
}

#[test]
fn a_lone_node_that_crashed_while_it_joined_founds_no_second_cluster() {
    for (term, vote, founds) in [(0, None, true), (1, Some(NodeId(1)), true), (8, None, false)] {
        let mut storage = MemoryStorage::default();
        let mut hard_state = storage.hard_state();
        hard_state.term = Term(term);
        hard_state.vote = vote;
        storage.set_hard_state(hard_state).expect("memory works");
        let mut config = ReplicaConfig { digest: 1, ..config(NodeId(1), 1) };
        config.raft.founders = None;
        config.bootstrap.pause_ms = 0;

        let mut replica = Replica::new(config, storage, Millis(0)).expect("a good disk");
        replica.handle_deadline(Millis(1)).expect("memory works");
        assert_eq!(replica.raft().configuration().is_voter(NodeId(1)), founds, "term {term}");
    }
}
