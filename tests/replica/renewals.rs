//! Renewals that the leader keeps in its memory: what they cost, and what a change of leader does to them.

use std::sync::atomic::Ordering;

use keva::common::limits::{EXPIRIES_MAX, LEASE_HORIZON_MS};
use keva::common::util::time::{LogicalTime, Millis};
use keva::node::kv::command::{Command, Operation, Ttl};
use keva::node::kv::payload::Payload;
use keva::node::kv::session::WriteId;
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::types::{Index, NodeId};
use keva::node::replica::io::{Applied, Outcome, Request};
use keva::node::replica::leader::expiry::EXPIRIES_IN_FLIGHT_MAX;

use crate::cluster::{Cluster, TIMEOUT_MS, WRITTEN, is_append_response, write_of};
use crate::expiry::{LATE_MS, ttl_of, write_with_ttl};
use crate::whole_nodes::{Setup, World};
use support::commands::{delete, put_keeping_ttl, renew, renew_prefix, when};

/// Renews `k`, and returns when the client sent the request.
#[track_caller]
fn renew_at(cluster: &mut Cluster, id: NodeId, ttl_ms: u64) -> Millis {
    let asked_at = cluster.now;
    let outcome = cluster.ask(id, write_of(renew("k", ttl_ms)));
    assert!(matches!(outcome, Outcome::Applied(Applied::Renewed(_))), "{outcome:?}");
    asked_at
}

/// Three nodes with the key `k`, whose first renewal is in the log.
fn with_lease(seed: u64, ttl_ms: u64) -> (Cluster, [NodeId; 3]) {
    let (mut cluster, ids) = Cluster::settled(seed, |_| {});
    write_with_ttl(&mut cluster, ids[0], "k", ttl_ms);
    renew_at(&mut cluster, ids[0], ttl_ms);
    cluster.settle();
    (cluster, ids)
}

#[test]
fn a_renewal_at_a_follower_needs_no_entry_and_no_sync() {
    let renewal = "POST /v1/storage/key/k?renew&ttl=2s";
    let mut world = World::new(Setup::default());
    world.administer("PUT /v1/storage/key/k?ttl=2s", "v");
    world.administer(renewal, "");
    world.run(1_500);

    let last_indexes =
        |world: &World| Vec::from_iter(world.nodes.iter().map(|node| node.replica.status().last_index));
    let before = last_indexes(&world);
    for node in &world.nodes {
        node.replica.raft().storage().faults.hangs.store(true, Ordering::SeqCst);
    }
    for _ in 0..3 {
        assert_eq!(world.connect_as_root(world.troubled, renewal, "").statuses(), [200]);
        world.run(1_000);
    }
    assert_eq!(last_indexes(&world), before);
    let read = world.connect_as_root(world.troubled, "GET /v1/storage/key/k", "").output();
    assert!(read.contains("\r\nKeva-TTL: 2\r\n"), "{read}");
}

#[test]
fn patronis_renewal_ends_its_waits_on_all_nodes() {
    let mut world = World::new(Setup::default());
    world.administer("PUT /v2/keys/leader", "value=a&ttl=30");
    let revision = world.nodes[world.leader()].replica.store().applied_index();
    let wait = format!("GET /v2/keys/leader?wait=true&waitIndex={}", revision.next());
    for way in ["in the log", "in memory"] {
        let standbys = [0, 1, 2].map(|node| world.connect_as_root(node, &wait, ""));
        assert!(standbys.iter().all(|standby| !standby.output().contains("action")), "{way}");
        let renewal =
            world.connect_as_root(world.troubled, "PUT /v2/keys/leader", "value=a&ttl=30&prevValue=a");
        assert_eq!(renewal.statuses(), [200], "{way}");
        for standby in standbys {
            assert!(standby.output().contains(r#""action":"set""#), "{way}: {}", standby.output());
        }
    }
}

#[test]
fn a_key_expires_one_ttl_after_its_last_renewal() {
    let (mut cluster, [_, follower, _]) = with_lease(1, 500);
    cluster.run(400);
    let asked_at = renew_at(&mut cluster, follower, 500);
    let ttl = ttl_of(&mut cluster, "k", asked_at);
    assert!((501..500 + 2 * LATE_MS).contains(&ttl), "{ttl} ms");
}

/// The new leader knows nothing of the last renewal.
#[test]
fn a_new_leader_adds_at_most_one_ttl() {
    for crash_after_ms in [0, 900] {
        let (mut cluster, [leader, follower, _]) = with_lease(2, 1_000);
        cluster.run(900);
        let asked_at = renew_at(&mut cluster, follower, 1_000);
        cluster.run(crash_after_ms);
        cluster.crash(leader);
        cluster.await_leader();

        let elected_after_ms = cluster.now - asked_at;
        let ttl = ttl_of(&mut cluster, "k", asked_at);
        assert!((1_001..elected_after_ms + 1_000 + LATE_MS).contains(&ttl), "{ttl} ms");
    }
}

#[test]
fn the_horizon_ends_a_key_that_leader_changes_keep_alive() {
    let (mut cluster, ids) = with_lease(3, 30_000);
    let renewed_at = cluster.now;
    let changes = (LEASE_HORIZON_MS + 25_000) / 25_000;
    for _ in 0..changes {
        cluster.run(25_000);
        cluster.sent.clear();
        let leader = cluster.await_leader();
        let outcome = cluster.ask(leader, Request::TransferLeader { to: None });
        assert!(matches!(outcome, Outcome::Transferred(_)), "{outcome:?}");
    }
    assert_eq!(cluster.read(ids[0], "k").as_deref(), Some("v"));

    let ttl = ttl_of(&mut cluster, "k", renewed_at);
    assert!(ttl < LEASE_HORIZON_MS + 30_000 + changes * LATE_MS, "{ttl} ms");
}

/// The other nodes have a new leader, which would not know of the renewal.
#[test]
fn a_replaced_leader_confirms_no_renewal() {
    let (mut cluster, [leader, ..]) = with_lease(4, 5_000);
    cluster.isolate_as_lost(leader);
    let ticket = cluster.submit(leader, write_of(renew("k", 5_000)), 500);
    let outcome = cluster.await_reply(ticket).outcome;
    assert!(matches!(outcome, Outcome::NotApplied(_) | Outcome::OutcomeUnknown), "{outcome:?}");
}

/// The key is still there, but its expiry is in the log.
#[test]
fn a_renewal_does_not_pass_a_proposed_expiry() {
    let (mut cluster, [leader, follower, _]) = with_lease(5, 300);
    let last_index = cluster.status(leader).last_index;
    cluster.lose(is_append_response);
    cluster.run_until("the expiry is proposed", |cluster| cluster.status(leader).last_index > last_index);
    let ticket = cluster.submit(follower, write_of(renew("k", 300)), TIMEOUT_MS);
    cluster.run(20);
    cluster.heal();
    assert_eq!(
        cluster.await_reply(ticket).outcome,
        Outcome::Applied(Applied::ConditionFailed { current: None })
    );
}

/// One entry expires at most 256 keys. Here 400 are due at once.
#[test]
fn keys_that_were_renewed_together_expire_together() {
    let (mut cluster, [leader, ..]) = Cluster::settled(6, |_| {});
    let prefixes = ["a/", "b/"];
    for prefix in prefixes {
        let put = |number: u32| Operation::Put {
            key: format!("{prefix}{number}"),
            value: Vec::new(),
            content_type: None,
            ttl: Ttl::Ms(60_000),
        };
        cluster.ask(leader, write_of(when(Vec::new(), (0..200).map(put).collect())));
    }
    let tickets =
        prefixes.map(|prefix| cluster.submit(leader, write_of(renew_prefix(prefix, 300)), TIMEOUT_MS));
    for ticket in tickets {
        assert_eq!(cluster.await_reply(ticket).outcome, Outcome::Applied(Applied::RenewedPrefix(200)));
    }
    cluster.run_until("all keys have expired", |cluster| cluster.replica(leader).store().key_count() == 0);

    let mut counts = Vec::new();
    for (_, _, command) in cluster.commands(leader) {
        if let Command::ExpireLeases { keys } = command {
            counts
                .push(prefixes.map(|prefix| keys.iter().filter(|(key, _)| key.starts_with(prefix)).count()));
        }
    }
    counts.sort_unstable();
    assert_eq!(counts, [[0, 200], [200, 0]]);
}

/// One key is renewed in memory while the renewal of its prefix is on its way.
#[test]
fn a_renewal_that_overtakes_that_of_its_prefix_does_not_part_the_keys() {
    let (mut cluster, [leader, ..]) = with_lease(7, 300);
    write_with_ttl(&mut cluster, leader, "k2", 60_000);
    cluster.lose(is_append_response);
    let ticket = cluster.submit(leader, write_of(renew_prefix("k", 300)), TIMEOUT_MS);
    cluster.run(20);
    renew_at(&mut cluster, leader, 300);
    cluster.heal();
    assert_eq!(cluster.await_reply(ticket).outcome, Outcome::Applied(Applied::RenewedPrefix(2)));

    cluster.run_until("a key has expired", |cluster| cluster.replica(leader).store().key_count() < 2);
    assert_eq!(cluster.replica(leader).store().key_count(), 0);
}

#[test]
fn a_renewal_in_the_log_needs_neither_space_nor_memory() {
    let (mut cluster, ids) = Cluster::settled(7, |_| {});
    write_with_ttl(&mut cluster, ids[0], "k", 60_000);
    for id in ids {
        cluster.faults(id).full.store(true, Ordering::SeqCst);
        cluster.limit_memory(id, 1);
    }
    cluster.run(50);
    let growth = cluster.start_write(ids[0], "new", "v");
    assert_ne!(cluster.await_reply(growth).outcome, WRITTEN);

    for (id, ttl_ms) in ids.into_iter().zip([1_000, 2_000, 300]) {
        renew_at(&mut cluster, id, ttl_ms);
    }
    let renewed_at = cluster.now;
    assert!(ttl_of(&mut cluster, "k", renewed_at) < 300 + LATE_MS);
}

#[test]
fn invalid_messages_about_renewals_are_dropped() {
    let (mut cluster, [leader, follower, _]) = with_lease(8, 5_000);
    let before = cluster.status(leader);
    let id = WriteId { origin: follower, incarnation: cluster.incarnation(follower), seq: 1 };
    let deletion = Payload { id, time: LogicalTime(0), write: delete("k").into() }.encode();
    for message in [
        Message::Renew { payload: Vec::new() },
        Message::Renew { payload: deletion },
        Message::RenewResponse { seq: 0, revision: Index(1), outcome: b"\xc1".to_vec() },
        Message::Renewed { key: String::new() },
    ] {
        for (from, to) in [(follower, leader), (leader, follower)] {
            cluster.inject(Envelope { from, to, term: before.term, message: message.clone() });
        }
    }
    cluster.run(20);
    renew_at(&mut cluster, follower, 5_000);
    assert_eq!(cluster.status(leader).last_index, before.last_index);
}

#[test]
fn a_renewal_whose_response_is_lost_is_sent_again() {
    let (mut cluster, [_, follower, _]) = with_lease(9, 5_000);
    cluster.lose(|envelope| matches!(envelope.message, Message::RenewResponse { .. }));
    let ticket = cluster.submit(follower, write_of(renew("k", 5_000)), TIMEOUT_MS);
    cluster.run(20);
    assert_eq!(cluster.outcome(ticket), None);
    cluster.heal();
    let outcome = cluster.await_reply(ticket).outcome;
    assert!(matches!(outcome, Outcome::Applied(Applied::Renewed(_))), "{outcome:?}");
}

#[test]
fn the_renewal_of_one_key_does_not_keep_the_others_of_its_prefix() {
    let (mut cluster, [leader, ..]) = with_lease(1, 500);
    write_with_ttl(&mut cluster, leader, "k2", 400);
    cluster.ask(leader, write_of(renew_prefix("k", 400)));
    for _ in 0..3 {
        cluster.run(200);
        renew_at(&mut cluster, leader, 400);
    }
    assert_eq!(cluster.read(leader, "k2"), None);
}

/// The leader's clock passes all deadlines at once, and its entries are not committed.
#[test]
fn expiries_with_and_without_leases_share_their_limit() {
    let (mut cluster, [leader, ..]) = with_lease(1, 400);
    for batch in 0..EXPIRIES_IN_FLIGHT_MAX {
        let put = |number| Operation::Put {
            key: format!("{batch}/{number}"),
            value: Vec::new(),
            content_type: None,
            ttl: Ttl::Ms(400),
        };
        cluster.ask(leader, write_of(when(Vec::new(), (0..EXPIRIES_MAX).map(put).collect())));
    }

    let later = cluster.clock(leader).after(1_000);
    let replica = cluster.replica_mut(leader);
    let before = replica.status().last_index;
    replica.drain_immediate(later, &mut Vec::new()).expect("memory works");
    let entries = (replica.status().last_index.0 - before.0) as usize;
    assert!((2..=EXPIRIES_IN_FLIGHT_MAX).contains(&entries), "{entries} entries");
}

#[test]
fn a_timely_renewal_keeps_its_key_while_a_late_one_waits_too() {
    let ttl_ms = 300;
    let (mut cluster, [leader, ..]) = with_lease(5, ttl_ms);
    let earliest_deadline = renew_at(&mut cluster, leader, ttl_ms).after(ttl_ms);
    let latest_deadline = cluster.now.after(ttl_ms);
    cluster.run(earliest_deadline - cluster.now - 10);

    // No read barrier passes while the leader hears nothing.
    cluster.lose(move |envelope| envelope.to == leader);
    let timely = cluster.submit(leader, write_of(renew("k", ttl_ms)), TIMEOUT_MS);
    cluster.run(latest_deadline.after(10) - cluster.now);
    cluster.submit(leader, write_of(renew("k", ttl_ms)), TIMEOUT_MS);
    cluster.run(5);

    cluster.heal();
    let outcome = cluster.await_reply(timely).outcome;
    assert!(matches!(outcome, Outcome::Applied(Applied::Renewed(_))), "{outcome:?}");
}

#[test]
fn a_write_that_keeps_a_lease_leaves_its_deadline() {
    let (mut cluster, [leader, ..]) = with_lease(1, 1_000);
    cluster.run(500);
    let asked_at = renew_at(&mut cluster, leader, 1_000);
    cluster.run(700);
    assert_eq!(cluster.ask(leader, write_of(put_keeping_ttl("k", "new"))), WRITTEN);
    let lived_ms = ttl_of(&mut cluster, "k", asked_at);
    assert!((1_000..=1_000 + LATE_MS).contains(&lived_ms), "{lived_ms}");
}
