//! A node that is short of connections, memory or time still serves what it has promised.

use keva::node::replica::io::MemoryUse;
use serde_json::json;

use crate::whole_nodes::{Pipe, Setup, World, with_token};
use support::memory_node::CONNECTIONS_MAX;

const KEY: &str = "/v1/storage/key/";
const KEYS: &str = "/v1/storage/keys";

fn open_world() -> World {
    World::new(Setup { is_open: true, ..Setup::default() })
}

fn with_header(line: &str, header: &str) -> String {
    with_token("", line, "").replacen("\r\n", &format!("\r\n{header}\r\n"), 1)
}

#[test]
fn a_heartbeat_counts_on_a_connection_that_closes_after_it() {
    for is_full in [true, false] {
        let mut world = open_world();
        let leader = world.leader();
        world.connect(leader, &with_token("", &format!("PUT {KEY}lock"), "holder"));
        let join = with_header(&format!("PUT {KEY}lock?if_absent&wait=1m"), "Keva-Waiter: w 1s");
        let waiter = world.connect(leader, &join);

        let mut heartbeat = "Keva-Waiter: w\r\nConnection: close";
        if is_full {
            heartbeat = "Keva-Waiter: w";
            while world.nodes[leader].clients.count() < CONNECTIONS_MAX {
                world.open(leader, &with_token("", &format!("GET {KEY}other?watch"), ""));
            }
        }
        for _ in 0..6 {
            world.run(400);
            assert_eq!(world.connect(leader, &with_header("GET /readyz", heartbeat)).statuses(), [200]);
        }
        assert!(waiter.is_open(), "full: {is_full}");
        assert_eq!(world.nodes[leader].replica.store().queues().waiter_count(), 1);
    }
}

#[test]
fn large_writes_of_large_hosts_wait_for_a_small_leader() {
    let mut world = open_world();
    let leader = world.leader();
    for (position, node) in world.nodes.iter_mut().enumerate() {
        let data_bytes_max = if position == leader { 36 << 20 } else { 8 << 30 };
        node.replica.set_memory_use(MemoryUse {
            process_bytes: 0,
            process_bytes_max: 2 * data_bytes_max,
            data_bytes_max,
        });
    }
    world.run(500);

    let value = "v".repeat(1_000_000);
    let mut writes: Vec<Pipe> = Vec::new();
    for number in 0..30 {
        let follower = (leader + 1 + number % 2) % 3;
        writes.push(world.open(follower, &with_token("", &format!("PUT {KEY}{}", number % 4), &value)));
    }
    world.await_answers(&writes, 10_000);
    let failed = writes.iter().filter(|pipe| pipe.statuses() != [200]).count();
    assert_eq!(failed, 0);
}

#[test]
fn a_readiness_check_passes_a_long_deletion() {
    let mut world = open_world();
    let leader = world.leader();
    let puts: Vec<_> = (0..500).map(|number| json!({"put": format!("old/{number}"), "value": "v"})).collect();
    let transaction = json!({ "then": puts }).to_string();
    assert_eq!(
        world.connect(leader, &with_token("", "POST /v1/storage/txn", &transaction)).statuses(),
        [200]
    );

    let deletion = world.connect(leader, &with_token("", &format!("DELETE {KEYS}?prefix=old/"), ""));
    for node in [leader, world.troubled] {
        for target in ["/readyz", "/readyz?verbose"] {
            let check = world.connect(node, &with_token("", &format!("GET {target}"), ""));
            assert_eq!(check.statuses(), [200], "{target}");
        }
    }
    assert!(deletion.statuses().is_empty(), "the deletion has ended too early for this test");
}
