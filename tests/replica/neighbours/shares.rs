//! What happens when a client uses up something that all clients share.

use keva::node::replica::io::MemoryUse;
use serde_json::json;
use support::http_message::take_answer;

use super::table::limit;
use super::{KEY, KEYS, MIB, TXN, puts, transaction, world, world_with_memory};
use crate::whole_nodes::{Pipe, TURN_MS, World, is_entries, with_token};

/// A world whose nodes have the smallest shares, and this much memory for keys.
fn small_world(data_bytes_max: usize) -> World {
    let process_bytes_max = 16 << 20;
    let mut world = world_with_memory(Some(process_bytes_max));
    let data_bytes_max = data_bytes_max as u64;
    limit(&mut world, MemoryUse { process_bytes: 0, process_bytes_max, data_bytes_max });
    world.run(1_000);
    world
}

fn keys_bytes(world: &World) -> usize {
    world.nodes[world.leader()].replica.store().memory_bytes() as usize
}

#[test]
fn large_waiters_leave_room_in_the_lines() {
    let mut world = world();
    world.must("greedy", &format!("PUT {KEY}g/box"), "v");
    let join = with_token("greedy", &format!("PUT {KEY}g/box?if_absent&wait=5m"), &"v".repeat(1_047_800));
    let waiters = [0, 1, 2, 0].map(|node| world.open(node, &join));
    world.run(500);

    world.must("modest", &format!("PUT {KEY}m/lock?ttl=1s"), "v");
    world.must("modest", &format!("PUT {KEY}m/lock?if_absent&wait=5s"), "v");
    assert_eq!(waiters.iter().filter(|pipe| pipe.output().contains("line-full")).count(), 1);
    world.must("greedy", &format!("PUT {KEY}g/free?if_absent&wait=5s"), &"v".repeat(MIB));
}

#[test]
fn a_key_that_is_renewed_in_time_outlasts_a_long_deletion() {
    let mut world = world();
    world.must("greedy", TXN, &puts("g/", 1_000, "v"));
    let renewal = with_token("modest", &format!("POST {KEY}m/lock?renew&ttl=150ms"), "");
    world.must("modest", &format!("PUT {KEY}m/lock?ttl=1s"), "v");
    let mut renewals = vec![world.connect(world.troubled, &renewal)];

    let deletion = world.begin("greedy", &format!("DELETE {KEYS}?prefix=g/"), "");

    while deletion.statuses().is_empty() {
        renewals.push(world.connect(world.troubled, &renewal));
    }
    renewals.push(world.connect(world.troubled, &renewal));
    assert!(renewals.len() > 6, "the deletion outlasts the TTL");
    assert!(renewals.iter().all(|pipe| pipe.statuses() == [200]));
    world.run(500);
    assert_eq!(world.call("modest", &format!("GET {KEY}m/lock"), "").statuses(), [204]);
}

#[test]
fn only_unaffected_reads_pass_a_long_deletion() {
    let mut world = world();
    world.must("greedy", TXN, &puts("g/k/", 1_000, "v"));
    world.must("modest", TXN, &puts("m/", 2, "old"));
    world.begin("greedy", &format!("PUT {KEY}g/slot?slots=1&wait=1m"), "granted");
    world.run(50);
    world.begin("greedy", &format!("DELETE {KEYS}?prefix=g/k/"), "");
    world.begin("modest", &format!("PUT {KEY}m/1"), "new");
    // More names than a node keeps.
    for batch in 0..20 {
        let deletion = |number| with_token("greedy", &format!("DELETE {KEY}g/n/{batch}/{number:01000}"), "");
        world.open(world.leader(), &(0..60).map(deletion).collect::<String>());
    }
    world.run(50);

    let root = world.root.clone();
    let [same, written, deleted, granted] =
        ["m/0", "m/1", "g/k/999", "g/slot"].map(|key| world.begin(&root, &format!("GET {KEY}{key}"), ""));
    world.run(50);
    assert!(same.output().ends_with("old"));
    world.run(500);
    assert!(written.output().ends_with("new") && granted.output().ends_with("granted"));
    assert_eq!(deleted.statuses(), [204]);
}

/// Another leader may put another change at an uncommitted index, and a watch from that revision would miss it.
#[test]
fn a_read_that_passes_a_long_deletion_reports_a_committed_revision() {
    let mut world = world();
    world.must("greedy", TXN, &puts("g/k/", 1_000, "v"));
    world.must("modest", TXN, &puts("m/", 2, "old"));
    world.begin("greedy", &format!("DELETE {KEYS}?prefix=g/k/"), "");
    world.run(50);

    let leader = world.leader();
    world.troubled = leader;
    world.lose = Box::new(is_entries);
    world.open(leader, &with_token("modest", &format!("PUT {KEY}m/1"), "new"));
    world.run(15);
    let read = world.open(leader, &with_token("modest", &format!("GET {KEY}m/0"), ""));
    world.run(30);

    let status = world.nodes[leader].replica.status();
    assert!(status.applied_index < status.commit_index, "the deletion is in progress");
    assert!(status.commit_index < status.last_index, "the put is not committed");
    let header = format!("Keva-Revision: {}\r\n", status.commit_index);
    assert!(read.output().contains(&header), "{header}{}", read.output());
}

#[test]
fn slow_listings_keep_no_more_than_their_share() {
    let mut world = small_world(2 * MIB);
    for batch in 0..3 {
        world.must("greedy", TXN, &puts(&format!("g/{batch:0200}"), 1_000, &"v".repeat(170)));
    }
    for _ in 0..20 {
        world.begin("greedy", &format!("GET {KEYS}?prefix=g/&limit=all&values"), "").state().is_full = true;
    }
    world.run(100);
    let heap = allocation_counter::measure(|| world.must("greedy", &format!("DELETE {KEYS}?prefix=g/"), ""));
    assert!(heap.bytes_max < 6 << 20, "{heap:?}");
}

#[test]
fn first_renewals_need_almost_no_memory() {
    let mut world = world();
    let keys = (0..250).map(|number| json!({"put": format!("g/{number:0500}"), "value": "", "ttl": "1h"}));
    world.must("greedy", TXN, &transaction(keys));
    let heap = allocation_counter::measure(|| {
        world.must("greedy", &format!("POST {KEYS}?prefix=g/&renew&ttl=1h"), "");
    });
    // Each node still has the list of the keys that its last entry has renewed.
    let freed = allocation_counter::measure(|| world.must("greedy", &format!("DELETE {KEY}g/none"), ""));
    let bytes = heap.bytes_current + freed.bytes_current;
    assert!(bytes < 250 * 300, "{bytes} bytes");
}

/// Each transaction replaces a value by many keys of the same total size.
#[test]
fn writes_that_make_no_value_longer_cannot_pass_the_limit() {
    let mut world = small_world(MIB / 4);
    for number in 0..20 {
        world.must("greedy", &format!("PUT {KEY}g/{number}"), &"v".repeat(10_000));
    }
    for number in 0..20 {
        let keys = (0..500).map(|key| json!({"put": format!("g/{number}/{key}"), "value": ""}));
        world.call("greedy", TXN, &transaction(keys.chain([json!({"delete": format!("g/{number}")})])));
    }
    assert!(keys_bytes(&world) < 600_000, "{}", keys_bytes(&world));

    let before = keys_bytes(&world);
    let moves = ["g/a", "g/b", "g/c"].map(|key| {
        let operations = [json!({"delete": "g/19"}), json!({"put": key, "value": "v".repeat(10_000)})];
        world.begin("greedy", TXN, &transaction(operations.into_iter()))
    });
    world.await_answers(&moves, 1_000);
    assert_eq!(moves.each_ref().map(Pipe::statuses).concat(), [200, 507, 507]);
    assert!(keys_bytes(&world) <= before);
}

#[test]
fn the_outcomes_of_the_client_that_holds_most_expire_first() {
    let mut world = small_world(MIB / 4);
    // A retry that is recognized gets the revision of the first attempt.
    let mut revision_of = |token: &str, name: usize, keys: usize| {
        let deletions = (0..keys).map(|number| json!({"delete": format!("{}/{number:01000}", &token[..1])}));
        let header = format!("\r\nIdempotency-Key: {name}\r\n");
        let request = with_token(token, TXN, &transaction(deletions)).replacen("\r\n", &header, 1);
        let pipe = world.connect(world.troubled, &request);
        let answer = take_answer(&mut pipe.state().output, false).expect("it is HTTP").expect("it is whole");
        answer.json()["revision"].as_u64().ok_or((answer.status, answer.json()["code"].clone()))
    };

    let modest = revision_of("modest", 0, 1).expect("it succeeds");
    let greedy: Vec<u64> =
        (0..20).map(|name| revision_of("greedy", name, 100).expect("it succeeds")).collect();
    assert_eq!(revision_of("modest", 0, 1), Ok(modest));
    assert_eq!(revision_of("greedy", 19, 100), Ok(greedy[19]));
    assert_eq!(revision_of("greedy", 0, 100), Err((504, json!("answer-gone"))));
    assert!(world.nodes.iter().all(|node| node.replica.store().snapshot_bytes() < MIB as u64));
}

#[test]
fn many_large_writes_wait_for_memory_and_all_succeed() {
    let mut world = small_world(2 * MIB);
    let value = "v".repeat(MIB / 2);
    let writes: Vec<Pipe> =
        (0..40).map(|_| world.begin("greedy", &format!("PUT {KEY}g/x"), &value)).collect();
    let heap = allocation_counter::measure(|| world.run(2 * TURN_MS));
    assert!(heap.bytes_max < 5 << 20, "{heap:?}");
    world.await_answers(&writes, 5_000);
    assert_eq!(Vec::from_iter(writes.iter().flat_map(Pipe::statuses)), [200; 40]);
}

#[test]
fn the_client_that_holds_most_loses_connections_and_not_the_one_with_the_largest() {
    let mut world = small_world(2 * MIB);
    world.must("modest", &format!("PUT {KEY}m/x"), &"v".repeat(MIB / 2));
    world.must("greedy", &format!("PUT {KEY}g/x"), &"v".repeat(MIB / 8));
    let mut unread = |token: &str| {
        let pipe = world.begin(token, &format!("GET {KEYS}?prefix={}/&values", &token[..1]), "");
        pipe.state().is_full = true;
        pipe
    };
    let modest = unread("modest");
    let greedy: Vec<Pipe> = (0..50).map(|_| unread("greedy")).collect();
    world.run(200);
    assert!(modest.is_open());
    assert!((10..35).contains(&greedy.iter().filter(|pipe| pipe.is_open()).count()));
}

/// The nodes cannot confirm their tokens during the deletion, so the renewal waits at its node.
#[test]
fn a_key_that_is_renewed_once_outlasts_a_stall_of_its_node() {
    let mut world = world();
    world.must("greedy", TXN, &puts("g/", 1_000, "v"));
    let renewal = with_token("modest", &format!("POST {KEY}m/lock?renew&ttl=7s"), "");
    world.must("modest", &format!("PUT {KEY}m/lock?ttl=1s"), "v");
    world.connect(world.troubled, &renewal);
    world.run(6_750);

    world.begin("greedy", &format!("DELETE {KEYS}?prefix=g/"), "");
    // Both wait for the same read barrier, so the change of the tokens is the next entry.
    world.begin(&world.root.clone(), "DELETE /v1/access/greedy", "");
    world.run(50);
    let renewed = world.open(world.troubled, &renewal);
    world.run(1_000);
    assert_eq!(renewed.statuses(), [200]);
}

/// The leader can judge the last write only while its log is applied.
#[test]
fn forwarded_writes_do_not_starve_a_write_that_waits_for_the_log() {
    let mut world = world();
    world.must("greedy", &format!("PUT {KEY}g/box"), "v");
    for _ in 0..3 {
        world.begin("greedy", &format!("PUT {KEY}g/box?if_absent&wait=5m"), &"v".repeat(MIB));
    }
    world.run(200);
    world.connect(world.troubled, &with_token("modest", &format!("PUT {KEY}m/x"), "v"));

    let last = world.begin("greedy", &format!("PUT {KEY}g/free?if_absent&wait=5m"), &"v".repeat(MIB));
    for _ in 0..40 {
        world.open(world.troubled, &with_token("modest", &format!("PUT {KEY}m/x"), "v"));
        world.run(TURN_MS);
    }
    assert_eq!(last.statuses(), [200]);
}
