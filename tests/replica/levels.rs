//! A leader raises an old format level by itself, and first turns the history off. Only an upgrade goes beyond that.

use std::sync::atomic::Ordering;
use std::sync::mpsc;

use keva::common::limits::VERSIONS_BYTES_DEFAULT;
use keva::common::limits::levels::{LEVEL, LEVEL_FIRST, LEVEL_MIN};
use keva::common::util::time::LogicalTime;
use keva::node::kv::command::{Command, Condition};
use keva::node::kv::payload::Payload;
use keva::node::kv::session::WriteId;
use keva::node::raft::entry::Entries;
use keva::node::raft::members::Member;
use keva::node::raft::message::{Envelope, JoinError, Message};
use keva::node::raft::plan::{PeerHealth, check_applicant};
use keva::node::raft::storage::Storage as _;
use keva::node::raft::types::{Index, NodeId, ProcessId};
use keva::node::replica::cluster::bootstrap::PeerInfo;
use keva::node::replica::io::{Attribution, Consistency, Outcome, Request};

use crate::cluster::{
    Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITER, WRITTEN, attributed, node, put, value_in, write_of,
};
use crate::whole_nodes::{Setup, World, is_entries};
use support::commands::{acquire, lock, put_keeping_ttl};
use support::members::{member, peer_info};
use support::memory_storage::MemoryStorage;

/// The format level of a node, and the bytes that its history may keep.
type State = (u16, u64);

const RAISED: State = (LEVEL_MIN, 0);

/// The node `to` gets a greeting from a process of `id` that supports this level.
pub(crate) fn greet(cluster: &mut Cluster, to: NodeId, id: NodeId, level_max: u16) {
    let incarnation = cluster.incarnation(id);
    let process_id = ProcessId { incarnation, process: incarnation.0 };
    let member = Member { level_max, process_id, ..member(id, ELECTION_TIMEOUT_MS) };
    let other = peer_info(member);
    let now = cluster.clock(to);
    cluster.replica_mut(to).handle_peer_info(now, other).expect("memory works");
}

/// A cluster that begins at `level`. No node runs yet.
fn old_cluster(size: usize, level: u16) -> Cluster {
    let mut cluster = Cluster::of(vec![MemoryStorage::default(); size], 1);
    cluster.first_level = level;
    cluster
}

/// The state of each running node, after all have applied the log.
fn states(cluster: &mut Cluster) -> Vec<State> {
    cluster.settle();
    let replicas = cluster.up().into_iter().map(|id| cluster.replica(id));
    replicas.map(|replica| (replica.level(), replica.store().versions().keep_bytes())).collect()
}

/// Writes and deletes a key, and returns whether the deleted value can be read.
fn keeps_a_deleted_value(cluster: &mut Cluster, id: NodeId) -> bool {
    let written = cluster.submit(id, Request::Write(attributed(put("password", "secret"))), TIMEOUT_MS);
    let revision = cluster.await_reply(written).revision;
    let delete = Command::Delete { key: "password".into(), condition: Condition::default() };
    assert!(matches!(cluster.ask(id, Request::Write(attributed(delete))), Outcome::Applied(_)));

    let consistency = Consistency::Linearizable;
    let read = Request::ReadAt { key: "password".into(), revision, hidden_until: Index(0), consistency };
    let ticket = cluster.submit(id, read, TIMEOUT_MS);
    let reply = cluster.await_reply(ticket);
    matches!(reply.outcome, Outcome::Value(_)) && value_in(&reply).as_deref() == Some("secret")
}

#[test]
fn a_raise_from_below_level_3_keeps_no_deleted_value() {
    for level in [1, 2] {
        let mut cluster = old_cluster(3, level);
        cluster.start_all();
        let leader = cluster.await_leader();
        assert_eq!(states(&mut cluster), [RAISED; 3]);
        assert!(!keeps_a_deleted_value(&mut cluster, leader));

        assert_eq!(cluster.ask(leader, write_of(Command::KeepVersions { bytes: 1 << 20 })), WRITTEN);
        cluster.crash(leader);
        let next = cluster.await_leader();
        assert!(keeps_a_deleted_value(&mut cluster, next), "the operator's choice outlasts the leader");
    }
}

#[test]
fn a_raise_from_level_3_leaves_the_history_on() {
    let mut cluster = old_cluster(3, 3);
    cluster.start_all();
    let leader = cluster.await_leader();
    assert_eq!(states(&mut cluster), [(LEVEL_MIN, VERSIONS_BYTES_DEFAULT); 3]);
    assert!(keeps_a_deleted_value(&mut cluster, leader));
}

#[test]
fn a_leader_that_dies_between_the_two_entries_leaves_no_deleted_value() {
    let mut cluster = old_cluster(3, LEVEL_FIRST);
    // The first message with two entries is that of the raise.
    let (sender, lost) = mpsc::channel();
    cluster.lose(move |envelope| match &envelope.message {
        Message::AppendEntries { entries, .. } if entries.iter().count() > 1 => {
            sender.send(envelope.clone()).is_ok()
        }
        _ => false,
    });
    cluster.start_all();
    cluster.run_until("the raise", |cluster| {
        cluster.ids().iter().any(|id| cluster.replica(*id).level() == LEVEL_MIN)
    });

    let mut envelope = lost.try_recv().expect("the leader has sent the raise");
    let Message::AppendEntries { entries, .. } = &mut envelope.message else { unreachable!("just matched") };
    let first = entries.iter().next().expect("it has two").bytes().to_vec();
    *entries = Entries::decode(first).expect("it is whole");
    let first_id = entries.last();
    let leader = envelope.from;
    cluster.end(leader);
    cluster.heal();
    for to in cluster.others(leader) {
        cluster.inject(Envelope { to, ..envelope.clone() });
    }

    let next = cluster.await_leader();
    assert_eq!(states(&mut cluster), [RAISED; 2]);
    assert_eq!(cluster.replica(next).raft().storage().term(first_id.index), Some(first_id.term));
    assert!(!keeps_a_deleted_value(&mut cluster, next));
}

#[test]
fn a_raise_needs_no_member_that_has_never_started() {
    let mut cluster = old_cluster(3, LEVEL_FIRST);
    cluster.start(node(1));
    cluster.start(node(2));
    let leader = cluster.await_leader();
    assert_eq!(states(&mut cluster), [RAISED; 2]);

    cluster.start(node(3));
    assert_eq!(states(&mut cluster), [RAISED; 3]);
    let old = Member { level_max: LEVEL_MIN - 1, ..member(node(4), ELECTION_TIMEOUT_MS) };
    let configuration = cluster.replica(leader).raft().configuration();
    assert_eq!(check_applicant(configuration, |_| PeerHealth::default(), &old), Err(JoinError::TooOld));
}

#[test]
fn a_write_that_has_waited_for_the_leader_survives_the_raise() {
    let mut cluster = old_cluster(3, LEVEL_FIRST);
    cluster.start_all();
    let tickets: Vec<_> = cluster.ids().into_iter().map(|id| cluster.start_write(id, "k", "v")).collect();
    for ticket in tickets {
        assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    }
    assert_eq!(states(&mut cluster), [RAISED; 3]);
}

#[test]
fn a_lock_that_has_waited_for_the_first_leader_needs_no_upgrade() {
    let mut world = World::without_leader(Setup { is_open: true, level: LEVEL_FIRST, ..Setup::default() });
    let request = |node: usize| format!("POST /v1/storage/key/lock{node}?if_absent&wait=1m&timeout=1m");
    let pipes = [0, 1, 2].map(|node| world.connect_as_root(node, &request(node), ""));
    world.await_answers(&pipes, 60_000);
    assert_eq!(pipes.map(|pipe| pipe.statuses()), [[200]; 3]);
}

#[test]
fn a_raise_fits_into_the_reserve_of_a_full_disk() {
    let mut cluster = old_cluster(1, LEVEL_FIRST);
    cluster.start_all();
    cluster.faults(node(1)).full.store(true, Ordering::SeqCst);
    cluster.await_leader();
    assert_eq!(states(&mut cluster), [RAISED]);
}

/// Three nodes at level 1, whose leader has found no space for the raise. It has space now, and pauses.
fn with_delayed_raise() -> (Cluster, [NodeId; 2]) {
    let mut cluster = old_cluster(3, LEVEL_FIRST);
    cluster.start_all();
    let find_leader =
        |cluster: &Cluster| cluster.ids().into_iter().find(|id| cluster.replica(*id).raft().is_leader());
    cluster.run_until("an election", |cluster| find_leader(cluster).is_some());
    let leader = find_leader(&cluster).expect("just seen");
    let first_index = cluster.replica(leader).raft().last_index();

    cluster.faults(leader).no_space.store(true, Ordering::SeqCst);
    cluster.run_until("it leads", |cluster| cluster.replica(leader).store().applied_index() >= first_index);
    cluster.faults(leader).no_space.store(false, Ordering::SeqCst);
    assert_eq!(cluster.replica(leader).level(), LEVEL_FIRST);
    let follower = cluster.others(leader)[0];
    (cluster, [leader, follower])
}

#[test]
fn plain_writes_pass_while_a_raise_waits_for_space() {
    let (mut cluster, [leader, _]) = with_delayed_raise();
    assert_eq!(cluster.ask(leader, write_of(acquire(lock("lock", "v")))), Outcome::UpgradeNeeded);
    assert_eq!(cluster.ask(leader, Request::Write(attributed(put("k", "v")))), WRITTEN);
    assert_eq!(cluster.replica(leader).level(), LEVEL_FIRST);

    cluster.run(ELECTION_TIMEOUT_MS);
    assert_eq!(states(&mut cluster), [RAISED; 3]);
}

/// The leader does not rely on the check of the node that received the write.
#[test]
fn a_forwarded_write_of_a_higher_level_is_rejected() {
    let (mut cluster, [leader, sender]) = with_delayed_raise();
    for (seq, write) in [(1, acquire(lock("k", "v")).into()), (2, attributed(put("k", "v")))] {
        let id = WriteId { origin: sender, incarnation: cluster.incarnation(sender), seq };
        let payload = Payload { id, time: LogicalTime(0), write }.encode();
        let message = Message::Forward { payloads: vec![payload] };
        cluster.inject(Envelope { from: sender, to: leader, term: Default::default(), message });
    }
    cluster.run(ELECTION_TIMEOUT_MS);
    assert_eq!(states(&mut cluster), [RAISED; 3]);
    assert_eq!(cluster.read(leader, "k"), None);
}

#[test]
fn an_upgrade_that_comes_before_the_raise_turns_the_history_on() {
    let (mut cluster, [leader, _]) = with_delayed_raise();
    assert_eq!(cluster.ask(leader, write_of(Command::Upgrade)), WRITTEN);
    cluster.run(ELECTION_TIMEOUT_MS);
    assert_eq!(states(&mut cluster), [(LEVEL, VERSIONS_BYTES_DEFAULT); 3]);
}

/// Its own log is still at level 1, but the greeting of a peer tells it of the raise.
#[test]
fn a_node_that_was_down_during_the_raise_attributes_its_writes() {
    let (mut cluster, [leader, late]) = with_delayed_raise();
    cluster.write(late, "other", "v");
    cluster.crash(late);
    cluster.run(ELECTION_TIMEOUT_MS);
    assert_eq!(states(&mut cluster), [RAISED; 2]);
    cluster.replica_mut(leader).set_wall_clock(1_000);

    cluster.lose(move |envelope| envelope.to == late && is_entries(envelope));
    cluster.start(late);
    let process_id = ProcessId { incarnation: cluster.incarnation(leader), process: 1 };
    let greeter = peer_info(Member { process_id, ..member(leader, ELECTION_TIMEOUT_MS) });
    let greeting = PeerInfo { membership: cluster.replica(leader).membership(), ..greeter };
    let now = cluster.clock(late);
    cluster.replica_mut(late).handle_peer_info(now, greeting).expect("memory works");

    let ticket = cluster.submit(late, Request::Write(attributed(put("k", "new"))), TIMEOUT_MS);
    cluster.run_until("the write is in the leader's log", |cluster| cluster.copies_in_log(leader, "k") == 1);
    assert_eq!(cluster.replica(late).level(), LEVEL_FIRST);
    cluster.heal();
    assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);

    let item = cluster.replica(late).store().get("k").expect("it was written");
    assert_eq!(item.attribution, Some(Attribution { writer: WRITER.into(), time_s: 1_000 }));
}

fn levels(cluster: &Cluster) -> Vec<u16> {
    cluster.up().into_iter().map(|id| cluster.replica(id).level()).collect()
}

#[test]
fn a_leader_raises_level_4_and_leaves_the_history_on() {
    let mut cluster = old_cluster(3, 4);
    cluster.start_all();
    let leader = cluster.await_leader();
    assert_eq!(states(&mut cluster), [(5, VERSIONS_BYTES_DEFAULT); 3]);
    assert_eq!(cluster.ask(leader, write_of(put_keeping_ttl("k", "v"))), WRITTEN);
}

/// The leader's own raise would hide the level that the upgrade has chosen, so that raise is delayed.
#[test]
fn an_upgrade_leaves_no_member_behind() {
    let (mut cluster, [leader, old]) = with_delayed_raise();
    greet(&mut cluster, leader, old, LEVEL - 1);
    assert_eq!(cluster.ask(leader, write_of(Command::Upgrade)), WRITTEN);
    assert_eq!(cluster.replica(leader).level(), LEVEL - 1);
}

#[test]
fn an_upgrade_that_times_out_behind_large_writes_raises_nothing() {
    let (mut cluster, [leader, _]) = with_delayed_raise();
    cluster.lose(is_entries);
    cluster.start_write(leader, "large", &"v".repeat(1 << 20));
    cluster.run(5);
    cluster.limit_memory(leader, 1);

    let ticket = cluster.submit(leader, write_of(Command::Upgrade), 20);
    assert!(matches!(cluster.await_reply(ticket).outcome, Outcome::NotApplied(_)));
    assert_eq!(levels(&cluster), [LEVEL_FIRST; 3]);
}

/// A client takes `upgrade-needed` as final.
#[test]
fn a_node_that_missed_the_raise_does_not_ask_for_an_upgrade() {
    let setup = Setup { is_open: true, level: 4, ..Setup::default() };
    let election_ms = 10 * setup.election_timeout_ms;
    let mut world = World::without_leader(setup);
    world.lose = Box::new(|_| true);
    world.run(election_ms);
    world.lose = Box::new(is_entries);
    world.run(election_ms);

    let pipes = [world.connect_as_root(world.troubled, "POST /v1/storage/key/k?ttl=keep", "v")];
    world.lose = Box::new(|_| false);
    world.await_answers(&pipes, 1_000);
    assert_eq!(pipes[0].statuses(), [200]);
}

/// A node of the last release would stop at an entry of level 6.
#[test]
fn a_rejection_needs_no_higher_level_than_the_cluster_has() {
    let mut cluster = old_cluster(3, 5);
    cluster.start_all();
    let leader = cluster.await_leader();
    let origin = cluster.others(leader)[0];
    cluster.write(origin, "k", "v");
    let refused = cluster.start_write(origin, "new", "v");
    cluster.run(1);
    for id in cluster.ids() {
        cluster.faults(id).full.store(true, Ordering::SeqCst);
    }
    assert!(matches!(cluster.await_reply(refused).outcome, Outcome::NotApplied(_)));
    let log = cluster.commands(leader);
    assert!(log.iter().any(|(.., command)| matches!(command, Command::Transaction(_))), "{log:?}");
    assert!(log.iter().all(|(.., command)| command.level() <= 5), "{log:?}");
}
