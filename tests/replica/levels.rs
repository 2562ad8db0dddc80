//! The format level rises with the first write that needs it, and only if every member can apply that write. Only
//! an upgrade raises it to 3 or 4.

use std::sync::atomic::Ordering;

use keva::kv::command::{Command, Condition, Write};
use keva::kv::payload::{Payload, level_of};
use keva::kv::session::WriteId;
use keva::limits::levels::LEVEL_FIRST;
use keva::raft::entry::{Entry, EntryKind};
use keva::raft::members::Member;
use keva::raft::message::{Envelope, JoinError, Message};
use keva::raft::plan::{PeerHealth, check_applicant};
use keva::raft::types::{Index, NodeId, ProcessId};
use keva::replica::cluster::bootstrap::PeerInfo;
use keva::replica::io::{
    Applied, Attribution, Consistency, HistoryQuery, HistoryScope, Outcome, Refusal, Request,
};
use keva::util::time::LogicalTime;

use crate::cluster::{
    Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITER, WRITTEN, attributed, is_forward, put, write_of,
};
use crate::whole_nodes::{Setup, World, is_entries};
use support::commands::{acquire, lock, put_token, remove_token, renew, renew_prefix, slot};
use support::members::{member, peer_info, state_bytes};

fn add_token() -> Request {
    write_of(put_token("web", "token", &["app/"], false))
}

/// The node `to` gets a greeting from a process of `id` that supports this level.
pub(crate) fn greet(cluster: &mut Cluster, to: NodeId, id: NodeId, level_max: u16) {
    let incarnation = cluster.incarnation(id);
    let process_id = ProcessId { incarnation, process: incarnation.0 };
    let member = Member { level_max, process_id, ..member(id, ELECTION_TIMEOUT_MS) };
    let other = peer_info(member);
    let now = cluster.clock(to);
    cluster.replica_mut(to).handle_peer_info(now, other).expect("memory works");
}

/// The level of each running node, and whether it has the token.
fn states(cluster: &mut Cluster) -> Vec<(u16, bool)> {
    cluster.settle();
    let replicas = cluster.up().into_iter().map(|id| cluster.replica(id));
    replicas.map(|it| (it.raft().configuration().level, it.store().tokens().get("web").is_some())).collect()
}

#[test]
fn the_first_token_raises_the_level_without_a_dead_member() {
    let (mut cluster, [leader, follower, dead]) = Cluster::of_three(1);
    cluster.may_forward_tokens = true;
    cluster.write(follower, "k", "v");
    assert_eq!(states(&mut cluster), [(1, false); 3]);
    cluster.crash(dead);
    assert_eq!(cluster.ask(follower, add_token()), WRITTEN);
    cluster.start(dead);
    assert_eq!(states(&mut cluster), [(2, true); 3]);
    let old = Member { level_max: 1, ..member(NodeId(4), ELECTION_TIMEOUT_MS) };
    let configuration = cluster.replica(leader).raft().configuration();
    assert_eq!(check_applicant(configuration, |_| PeerHealth::default(), &old), Err(JoinError::TooOld));
}

/// The cluster of this test checks that every message is readable at level 1.
#[test]
fn nothing_new_is_sent_to_an_old_leader() {
    let (mut cluster, [leader, follower, _]) = Cluster::of_three(2);
    greet(&mut cluster, follower, leader, 1);
    assert_eq!(cluster.ask(follower, add_token()), Outcome::NodesTooOld(vec![leader.to_string()]));
    assert_eq!(states(&mut cluster), [(1, false); 3]);
}

/// The leader learns of an old member while the write is on its way.
#[test]
fn the_leader_checks_the_members_again() {
    let (mut cluster, [leader, follower, old]) = Cluster::of_three(3);
    cluster.may_forward_tokens = true;
    let ticket = cluster.submit(follower, add_token(), TIMEOUT_MS);
    cluster.run_until("it is forwarded", |cluster| cluster.sent.iter().any(is_forward));
    greet(&mut cluster, leader, old, 1);
    assert_eq!(cluster.await_reply(ticket).outcome, Outcome::NodesTooOld(vec![old.to_string()]));
    assert_eq!(states(&mut cluster), [(1, false); 3]);
    greet(&mut cluster, leader, old, 2);
    cluster.settle();
    assert_eq!(cluster.ask(follower, add_token()), WRITTEN);
}

#[test]
fn a_write_that_fails_raises_nothing() {
    let (mut cluster, leader) = Cluster::with_leader(1, 4);
    let once = |command| Request::Write(Write::new(command, Some("once".into())));
    let token = || once(put_token("web", "token", &[], false));
    // Only the leader's check can see the first use of the idempotency key.
    cluster.submit(leader, once(put("k", "v")), TIMEOUT_MS);
    assert_eq!(cluster.ask(leader, token()), Outcome::OutcomeUnknown, "it looks like a retry");
    assert_eq!(cluster.ask(leader, token()), Outcome::Applied(Applied::KeyReused));
    let missing = Applied::Refused(Refusal::NoSuchToken { name: "web".into() });
    assert_eq!(cluster.ask(leader, write_of(remove_token("web"))), Outcome::Applied(missing));
    cluster.faults(leader).no_space.store(true, Ordering::SeqCst);
    assert!(matches!(cluster.ask(leader, add_token()), Outcome::NotApplied(_)));
    assert_eq!(states(&mut cluster), [(1, false)]);
}

#[test]
fn a_write_that_times_out_behind_large_writes_raises_nothing() {
    let (mut cluster, [leader, ..]) = Cluster::of_three(4);
    cluster.lose(is_entries);
    cluster.start_write(leader, "large", &"v".repeat(1 << 20));
    cluster.run(5);
    cluster.limit_memory(leader, 1);

    let ticket = cluster.submit(leader, add_token(), 20);
    assert!(matches!(cluster.await_reply(ticket).outcome, Outcome::NotApplied(_)));
    cluster.heal();
    assert_eq!(states(&mut cluster), [(1, false); 3]);
}

#[test]
fn tokens_change_without_space_or_memory() {
    let (mut cluster, leader) = Cluster::with_leader(1, 5);
    cluster.faults(leader).full.store(true, Ordering::SeqCst);
    cluster.limit_memory(leader, 1);
    assert!(matches!(cluster.ask(leader, write_of(put("k", "v"))), Outcome::NotApplied(_)));
    assert_eq!(cluster.ask(leader, add_token()), WRITTEN);
    assert_eq!(cluster.ask(leader, write_of(remove_token("web"))), WRITTEN);
}

/// The leader dies at every moment of the first change.
#[test]
fn the_first_token_survives_a_failover() {
    for delay in 0..6 {
        let (mut cluster, [leader, follower, _]) = Cluster::of_three(delay);
        cluster.may_forward_tokens = true;
        let ticket = cluster.submit(follower, add_token(), TIMEOUT_MS);
        cluster.run(delay);
        cluster.crash(leader);
        assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
        cluster.start(leader);
        assert_eq!(states(&mut cluster), [(2, true); 3]);
    }
}

#[test]
fn an_upgrade_waits_for_the_last_old_member() {
    let (mut cluster, [leader, follower, old]) = Cluster::of_three(6);
    cluster.may_forward_tokens = true;
    greet(&mut cluster, leader, old, 2);
    for id in [leader, follower] {
        let outcome = cluster.ask(id, write_of(Command::Upgrade));
        assert_eq!(outcome, Outcome::NodesTooOld(vec![old.to_string()]), "at {id}");
    }
    assert_eq!(states(&mut cluster), [(1, false); 3]);

    greet(&mut cluster, leader, old, 3);
    assert_eq!(states(&mut cluster), [(1, false); 3], "new programs alone raise nothing");
    assert_eq!(cluster.ask(follower, write_of(Command::Upgrade)), WRITTEN);
    assert_eq!(states(&mut cluster), [(3, false); 3]);
    assert_eq!(cluster.ask(follower, add_token()), WRITTEN);
    assert_eq!(states(&mut cluster), [(3, true); 3]);

    let applicant = Member { level_max: 2, ..member(NodeId(4), ELECTION_TIMEOUT_MS) };
    let configuration = cluster.replica(leader).raft().configuration();
    assert_eq!(check_applicant(configuration, |_| PeerHealth::default(), &applicant), Err(JoinError::TooOld));
}

#[test]
fn only_an_upgrade_with_new_members_begins_level_4() {
    let (mut cluster, [leader, follower, old]) = Cluster::upgraded(11, |cluster| cluster.first_level = 3);
    greet(&mut cluster, leader, old, 3);
    for id in [leader, follower, old] {
        assert_eq!(cluster.ask(id, write_of(Command::Upgrade)), WRITTEN);
    }
    assert_eq!(states(&mut cluster), [(3, false); 3]);

    greet(&mut cluster, leader, old, 4);
    assert_eq!(cluster.ask(follower, add_token()), WRITTEN);
    cluster.ask(follower, write_of(Command::ForgetPrefix { prefix: "Upgrade".into() }));
    assert_eq!(states(&mut cluster), [(3, true); 3]);

    assert_eq!(cluster.ask(follower, write_of(Command::Upgrade)), WRITTEN);
    assert_eq!(states(&mut cluster), [(4, true); 3]);
}

/// The last old node forwards an upgrade, and gets the new program before the leader appends that write.
#[test]
fn the_upgrade_of_an_earlier_process_means_level_3() {
    let (mut cluster, [leader, sender, _]) = Cluster::of_three(12);
    let id = WriteId { origin: sender, incarnation: cluster.incarnation(sender), seq: 1 };
    cluster.crash(sender);
    cluster.start(sender);
    greet(&mut cluster, leader, sender, 4);

    let payload = Payload { id, time: LogicalTime(0), write: Command::Upgrade.into() }.encode();
    let message = Message::Forward { payloads: vec![payload] };
    cluster.inject(Envelope { from: sender, to: leader, term: Default::default(), message });
    cluster.run(20);
    assert_eq!(states(&mut cluster), [(3, false); 3]);
}

/// Until the first token, the cluster of this test also checks that every message is readable at level 1.
#[test]
fn no_other_request_raises_the_level_to_3() {
    let (mut cluster, ids) = Cluster::of_three(7);
    let scope = HistoryScope::Key("k".into());
    let query = HistoryQuery {
        scope,
        revision: None,
        after: None,
        limit: 1,
        with_values: false,
        hidden_until: Index(0),
    };
    let requests = [
        write_of(renew("k", 100)),
        write_of(renew_prefix("k", 100)),
        write_of(acquire(lock("k", "v"))),
        write_of(acquire(slot("a/k", "v", 2))),
        Request::Waiters { key: "k".into(), consistency: Consistency::Linearizable },
        write_of(Command::Forget { key: "k".into(), condition: Condition::default() }),
        write_of(Command::ForgetPrefix { prefix: "k".into() }),
        write_of(Command::KeepVersions { bytes: 0 }),
        Request::ReadAt {
            key: "k".into(),
            revision: Index(1),
            hidden_until: Index(0),
            consistency: Consistency::Linearizable,
        },
        Request::History { query: Box::new(query), consistency: Consistency::Linearizable },
    ];
    for expected in [(1, false), (2, true)] {
        for id in ids {
            for request in &requests {
                assert_eq!(cluster.ask(id, request.clone()), Outcome::UpgradeNeeded, "{request:?} at {id}");
            }
        }
        assert_eq!(states(&mut cluster), [expected; 3]);
        assert_eq!(cluster.ask(ids[0], add_token()), WRITTEN);
    }
}

/// The leader does not rely on the check of the node that received the write.
#[test]
fn a_forwarded_write_of_level_3_raises_nothing() {
    let (mut cluster, [leader, sender, _]) = Cluster::of_three(8);
    for (seq, write) in [(1, acquire(lock("k", "v")).into()), (2, attributed(put("k", "v")))] {
        let id = WriteId { origin: sender, incarnation: cluster.incarnation(sender), seq };
        let payload = Payload { id, time: LogicalTime(0), write }.encode();
        let message = Message::Forward { payloads: vec![payload] };
        cluster.inject(Envelope { from: sender, to: leader, term: Default::default(), message });
    }
    cluster.run(20);
    assert_eq!(states(&mut cluster), [(1, false); 3]);
    assert_eq!(cluster.read(leader, "k"), None);
}

/// A client takes `upgrade-needed` as final, and continues in the old way.
#[test]
fn a_node_that_missed_the_upgrade_does_not_ask_for_it() {
    let mut world = World::new(Setup { is_open: true, level: LEVEL_FIRST, ..Setup::default() });
    world.administer("PUT /v1/storage/key/k?ttl=1m", "v");
    world.lose = Box::new(is_entries);
    world.administer("POST /v1/cluster/upgrade", "");

    let pipes = [
        "POST /v1/storage/key/k?renew&ttl=1m",
        "POST /v1/storage/key/lock?if_absent&wait=1m",
        "GET /v1/storage/key/lock?waiters",
    ]
    .map(|line| world.connect_as_root(world.troubled, line, ""));
    world.lose = Box::new(|_| false);
    world.await_answers(&pipes, 1_000);
    assert_eq!(pipes.map(|pipe| pipe.statuses()), [[200]; 3]);
}

/// At level 1, the cluster of this test also checks that every message is readable at that level.
#[test]
fn nothing_of_the_history_is_stored_or_sent_below_level_3() {
    for (level, snapshot_format) in [(1, 3), (2, 4)] {
        let (mut cluster, leader) = Cluster::with_snapshots(3, 9, 2_000, 1 << 20);
        if level == 2 {
            assert_eq!(cluster.ask(leader, add_token()), WRITTEN);
        }
        // At level 3, the leader would log this limit.
        cluster.limit_memory(leader, 1 << 20);
        for id in cluster.ids().repeat(20) {
            assert_eq!(cluster.ask(id, Request::Write(attributed(put("k", "v")))), WRITTEN);
        }
        cluster.settle();

        let mut payloads = Vec::new();
        for envelope in &cluster.sent {
            match &envelope.message {
                Message::Forward { payloads: forwarded } => {
                    payloads.extend(forwarded.iter().map(Vec::as_slice));
                }
                Message::AppendEntries { entries, .. } => {
                    let commands = entries.iter().filter(|entry| entry.kind() == EntryKind::Command);
                    payloads.extend(commands.map(Entry::payload));
                }
                _ => {}
            }
        }
        assert_eq!(payloads.into_iter().map(level_of).max(), Some(level));

        for id in cluster.ids() {
            let replica = cluster.replica(id);
            assert_eq!(replica.store().get("k").expect("it was written").attribution, None);
            assert_eq!((replica.store().versions().count(), replica.status().history), (0, None));
            let snapshot = replica.raft().storage().snapshot_bytes().expect("the log has grown enough");
            assert_eq!(state_bytes(snapshot)[8..12], u32::to_le_bytes(snapshot_format), "at level {level}");
        }
    }
}

/// Its own log is still at level 1, but the greeting of a peer tells it of the upgrade.
#[test]
fn a_node_that_was_down_during_the_upgrade_attributes_its_writes() {
    let (mut cluster, [leader, _, late]) = Cluster::of_three(10);
    cluster.may_forward_tokens = true;
    cluster.write(leader, "k", "old");
    cluster.settle();
    cluster.crash(late);
    assert_eq!(cluster.ask(leader, write_of(Command::Upgrade)), WRITTEN);
    cluster.replica_mut(leader).set_wall_clock(1_000);

    cluster.lose(move |envelope| envelope.to == late && is_entries(envelope));
    cluster.start(late);
    cluster.replica_mut(late).set_wall_clock(2_000);
    let process_id = ProcessId { incarnation: cluster.incarnation(leader), process: 1 };
    let greeter = peer_info(Member { process_id, ..member(leader, ELECTION_TIMEOUT_MS) });
    let greeting = PeerInfo { membership: cluster.replica(leader).membership(), ..greeter };
    let now = cluster.clock(late);
    cluster.replica_mut(late).handle_peer_info(now, greeting).expect("memory works");

    let ticket = cluster.submit(late, Request::Write(attributed(put("k", "new"))), TIMEOUT_MS);
    cluster.run_until("the write is in the leader's log", |cluster| cluster.copies_in_log(leader, "k") == 2);
    assert_eq!(cluster.replica(late).level(), 1);
    cluster.heal();
    assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    cluster.settle();

    for id in cluster.ids() {
        let versions: Vec<_> = cluster.replica(id).store().versions().of("k").collect();
        let [version] = versions[..] else { panic!("{id} has {versions:?}") };
        assert_eq!(version.attribution, Attribution { writer: WRITER.into(), time_s: 1_000 });
        assert_eq!(version.kept().map(|item| &*item.value), Some(&b"old"[..]));
    }
}
