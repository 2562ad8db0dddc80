//! Versions give way to the keys when memory or disk space is short, and get their room back afterwards.

use std::sync::atomic::Ordering;

use keva::common::limits::{
    VERSIONS_BYTES_DEFAULT, VERSIONS_BYTES_ON_FULL_DISK, VERSIONS_BYTES_ON_ONE_FULL_DISK,
};
use keva::node::kv::command::Command;
use keva::node::kv::version::VersionLimits;
use keva::node::raft::types::{Index, NodeId};
use keva::node::replica::io::{Consistency, HistoryQuery, HistoryScope, NotApplied, Outcome, Request};

use crate::cluster::{
    Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITTEN, attributed, not_applied, put, value_in,
};
use crate::whole_nodes::is_entries;
use support::commands::{delete, op_put, when};
use support::memory_storage::MemoryStorage;

const VALUE_BYTES: usize = 10_000;
/// Memory for about 30 values.
const LIMIT_BYTES: u64 = 300_000;

fn value(letter: &str) -> String {
    letter.repeat(VALUE_BYTES)
}

fn ask(cluster: &mut Cluster, id: NodeId, command: Command) -> Outcome {
    cluster.ask(id, Request::Write(attributed(command)))
}

fn read_at(cluster: &mut Cluster, id: NodeId, key: &str, revision: Index) -> Option<String> {
    let request = Request::ReadAt {
        key: key.into(),
        revision,
        hidden_until: Index(0),
        consistency: Consistency::Linearizable,
    };
    let ticket = cluster.submit(id, request, TIMEOUT_MS);
    value_in(&cluster.await_reply(ticket))
}

/// Lets the leader learn of a change, and all nodes apply what it logs then.
fn let_leader_react(cluster: &mut Cluster) {
    cluster.run(3 * ELECTION_TIMEOUT_MS);
    cluster.settle();
}

/// Three nodes, with the leader first. The second one has little memory.
fn with_small_voter(seed: u64) -> (Cluster, [NodeId; 3]) {
    let (mut cluster, ids) = Cluster::settled(seed, |_| {});
    cluster.limit_memory(ids[1], LIMIT_BYTES);
    let_leader_react(&mut cluster);
    (cluster, ids)
}

fn assert_within_limit(cluster: &Cluster) {
    for id in cluster.up() {
        let store = cluster.replica(id).store();
        let (keys, versions) = (store.memory_bytes(), store.versions().bytes());
        assert!(keys + versions <= LIMIT_BYTES, "{id} has {keys} bytes of keys, and {versions} of versions");
    }
}

/// Creates and overwrites keys until one is refused. Returns how many fit, and the most that the versions have cost.
fn fill(cluster: &mut Cluster, id: NodeId) -> (usize, u64) {
    let mut versions_bytes_max = 0;
    for number in 0..100 {
        let key = format!("k{number}");
        let outcome = ask(cluster, id, put(&key, &value("a")));
        if outcome != WRITTEN {
            assert_eq!(outcome, not_applied(NotApplied::OutOfMemory));
            return (number, versions_bytes_max);
        }
        assert_within_limit(cluster);

        assert_eq!(ask(cluster, id, put(&key, &value("b"))), WRITTEN, "an overwrite of {key}");
        assert_within_limit(cluster);
        versions_bytes_max = versions_bytes_max.max(cluster.replica(id).store().versions().bytes());
    }
    panic!("no key is refused");
}

/// All that leaders have logged about the room for versions.
fn logged_limits(cluster: &Cluster, id: NodeId) -> Vec<VersionLimits> {
    let mut logged = Vec::new();
    for (_, _, command) in cluster.commands(id) {
        if let Command::LimitVersions(limits) = command {
            logged.push(limits);
        }
    }
    logged
}

fn memory_limit(bytes: u64) -> VersionLimits {
    VersionLimits { memory_bytes: Some(bytes), disk_bytes: None }
}

fn disk_limit(bytes: u64) -> VersionLimits {
    VersionLimits { memory_bytes: None, disk_bytes: Some(bytes) }
}

fn budgets(cluster: &Cluster) -> Vec<u64> {
    cluster.up().into_iter().map(|id| cluster.replica(id).store().versions_budget()).collect()
}

#[test]
fn as_many_keys_fit_with_versions_as_without() {
    let (mut without, [leader, ..]) = with_small_voter(1);
    assert_eq!(ask(&mut without, leader, Command::KeepVersions { bytes: 0 }), WRITTEN);
    assert_eq!(fill(&mut without, leader), (29, 0));

    let (mut with, [leader, ..]) = with_small_voter(1);
    let (keys, versions_bytes_max) = fill(&mut with, leader);
    assert_eq!(keys, 29);
    assert!(versions_bytes_max > LIMIT_BYTES / 3, "the versions had only {versions_bytes_max} bytes");
}

#[test]
fn keys_are_overwritten_and_deleted_at_the_limit() {
    let (mut cluster, ids) = with_small_voter(2);
    let (keys, _) = fill(&mut cluster, ids[0]);
    for number in 0..keys {
        assert_eq!(ask(&mut cluster, ids[number % 3], put(&format!("k{number}"), &value("c"))), WRITTEN);
        assert_within_limit(&cluster);
    }
    for number in 0..keys {
        assert_eq!(ask(&mut cluster, ids[number % 3], delete(&format!("k{number}"))), WRITTEN);
        assert_within_limit(&cluster);
    }
    assert_eq!(fill(&mut cluster, ids[0]).0, keys, "the deleted values make room again");
}

/// The version gets the memory that the deletion has freed.
#[test]
fn a_deletion_on_a_full_cluster_can_be_read_back() {
    let (mut cluster, ids) = with_small_voter(3);
    fill(&mut cluster, ids[0]);
    let before = cluster.status(ids[0]).applied_index;
    assert_eq!(ask(&mut cluster, ids[2], delete("k0")), WRITTEN);

    for id in ids {
        assert_eq!(cluster.read(id, "k0"), None);
        assert_eq!(read_at(&mut cluster, id, "k0", before), Some(value("b")), "at {id}");
    }
    assert_within_limit(&cluster);
}

#[test]
fn the_versions_follow_the_limit_of_memory() {
    let (mut cluster, [leader, small, _]) = Cluster::settled(4, |_| {});
    write_versions(&mut cluster, leader);
    cluster.limit_memory(small, LIMIT_BYTES);
    let_leader_react(&mut cluster);
    assert_within_limit(&cluster);

    let keys = cluster.replica(leader).store().memory_bytes();
    cluster.limit_memory(small, 2 * LIMIT_BYTES);
    let_leader_react(&mut cluster);
    assert_eq!(budgets(&cluster), [2 * LIMIT_BYTES - keys; 3]);

    cluster.limit_memory(small, 1 << 30);
    let_leader_react(&mut cluster);
    assert_eq!(budgets(&cluster), [VERSIONS_BYTES_DEFAULT; 3]);
    let expected = [memory_limit(LIMIT_BYTES), memory_limit(2 * LIMIT_BYTES), VersionLimits::default()];
    assert_eq!(logged_limits(&cluster, leader), expected);
}

/// A new leader does not know the limits of its followers yet. It must not take that for plenty of memory.
#[test]
fn a_new_leader_keeps_the_limit() {
    for seed in 0..4 {
        let (mut cluster, [first, small, third]) = with_small_voter(seed);
        for to in [third, small, first] {
            assert_eq!(
                cluster.ask(small, Request::TransferLeader { to: Some(to) }),
                Outcome::Transferred(to)
            );
            let_leader_react(&mut cluster);
        }
        cluster.crash(first);
        cluster.await_leader();
        let_leader_react(&mut cluster);
        assert_eq!(logged_limits(&cluster, small), [memory_limit(LIMIT_BYTES)], "seed {seed}");
    }
}

#[test]
fn a_dead_voter_does_not_limit_the_versions() {
    let (mut cluster, [leader, small, _]) = with_small_voter(5);
    cluster.end(small);
    let_leader_react(&mut cluster);
    assert_eq!(logged_limits(&cluster, leader), [memory_limit(LIMIT_BYTES), VersionLimits::default()]);
}

/// Leaves versions that cost more than [`LIMIT_BYTES`]. Returns their cost.
fn write_versions(cluster: &mut Cluster, id: NodeId) -> u64 {
    for number in 0..40 {
        let letter = if number / 5 % 2 == 0 { "b" } else { "a" };
        assert_eq!(ask(cluster, id, put(&format!("k{}", number % 5), &value(letter))), WRITTEN);
    }
    cluster.settle();

    let bytes = cluster.replica(id).store().versions().bytes();
    assert!(bytes > LIMIT_BYTES, "{bytes} bytes");
    bytes
}

fn set_full(cluster: &mut Cluster, ids: &[NodeId], is_full: bool) {
    for id in ids {
        cluster.faults(*id).full.store(is_full, Ordering::SeqCst);
    }
    let_leader_react(cluster);
}

#[test]
fn versions_shrink_while_no_voter_has_disk_space() {
    for size in [1, 3] {
        let mut cluster = Cluster::of(vec![MemoryStorage::default(); size], 6);
        cluster.maintenance_budget = Some(1 << 20);
        cluster.start_all();
        let leader = cluster.await_leader();
        let ids = cluster.ids();
        write_versions(&mut cluster, leader);

        set_full(&mut cluster, &ids, true);
        for id in &ids {
            let bytes = cluster.replica(*id).store().versions().bytes();
            assert!((1..=VERSIONS_BYTES_ON_FULL_DISK).contains(&bytes), "{id} has {bytes} bytes");
        }
        let before = cluster.status(leader).applied_index;
        assert_eq!(ask(&mut cluster, leader, delete("k0")), WRITTEN);
        assert_eq!(read_at(&mut cluster, leader, "k0", before), Some(value("a")));

        set_full(&mut cluster, &ids, false);
        assert_eq!(budgets(&cluster), vec![VERSIONS_BYTES_DEFAULT; size]);
        let logged = logged_limits(&cluster, leader);
        let end = [disk_limit(VERSIONS_BYTES_ON_FULL_DISK), VersionLimits::default()];
        // A leader first hopes that another voter has space, and keeps more.
        assert!(logged.ends_with(&end) && logged.len() <= 3, "{logged:?}");
    }
}

/// The versions must not keep deletions from freeing space on that disk.
#[test]
fn one_full_disk_of_three_limits_the_versions_but_keeps_the_newest() {
    for full in 0..2 {
        let (mut cluster, ids) = Cluster::settled(7, |_| {});
        let bytes = write_versions(&mut cluster, ids[0]);

        // The leader cannot transfer leadership while its followers lack an entry.
        cluster.lose(is_entries);
        cluster.submit(ids[0], Request::Write(attributed(delete("missing"))), TIMEOUT_MS);
        cluster.run(1);
        cluster.faults(ids[full]).full.store(true, Ordering::SeqCst);
        cluster.run(ELECTION_TIMEOUT_MS / 2);
        cluster.heal();
        let_leader_react(&mut cluster);
        assert_ne!(cluster.await_leader(), ids[full]);

        for id in ids {
            assert_eq!(cluster.replica(id).store().versions().bytes(), bytes, "at {id}");
        }
        assert_eq!(budgets(&cluster), [VERSIONS_BYTES_ON_ONE_FULL_DISK; 3]);

        set_full(&mut cluster, &[ids[full]], false);
        let expected = [disk_limit(VERSIONS_BYTES_ON_ONE_FULL_DISK), VersionLimits::default()];
        assert_eq!(logged_limits(&cluster, ids[0]), expected);
    }
}

/// Without its version, a change is still known from the key's item.
#[test]
fn a_change_whose_version_goes_between_two_pages_is_listed_once() {
    let (mut cluster, [leader, ..]) = Cluster::settled(8, |_| {});
    ask(&mut cluster, leader, put("second", "old"));
    ask(&mut cluster, leader, when(vec![], vec![op_put("first", "new"), op_put("second", "new")]));
    let page_after = |cluster: &mut Cluster, after| {
        let scope = HistoryScope::Key("second".into());
        let query = Box::new(HistoryQuery {
            scope,
            revision: None,
            after,
            limit: 1,
            with_values: false,
            hidden_until: vec![(String::new(), Index(0))],
        });
        let outcome = cluster.ask(leader, Request::History { query, consistency: Consistency::Linearizable });
        let Outcome::History(page) = outcome else { panic!("{outcome:?}") };
        page
    };

    let next = page_after(&mut cluster, None).next.expect("the key has an older change");
    assert_eq!(ask(&mut cluster, leader, Command::KeepVersions { bytes: 0 }), WRITTEN);
    assert_eq!(page_after(&mut cluster, Some(next)).changes, []);
}
