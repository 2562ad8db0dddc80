//! Disks or memory are full. A lock still moves, and a flood of locks leaves the space for a deletion.

use keva::node::kv::command::{Acquisition, Command};
use keva::node::replica::io::{NotApplied, Outcome};

use crate::cluster::node::Memory;
use crate::runner::marks::Mark;
use crate::runner::plan::NO_SNAPSHOT_LOG_BYTES;
use crate::scenarios::incidents::site::{Site, WRITTEN};
use support::commands::{acquire, delete, lock, put, put_with_ttl};

const SEGMENT_BYTES: usize = 256 << 10;
const MOVES: usize = 100;
/// More than all reserves can hold.
const FLOOD_LOCKS: usize = 1_000;

pub(super) fn run(site: &mut Site) -> Mark {
    site.world.env.plan.segment_bytes = SEGMENT_BYTES;
    site.world.env.plan.snapshot_log_bytes = NO_SNAPSHOT_LOG_BYTES;
    site.found(&[1, 3, 3, 3, 5]);
    let full_disks = site.rng.usize(..=site.size);
    for disk in &site.world.disks[..full_disks] {
        disk.update_faults(|faults| faults.free_bytes = Some(0));
    }
    if full_disks == 0 {
        site.world.nodes[0].set_memory(Memory { buffer_bytes: 0, limit: 300 << 10 });
    }
    site.run(1_000);

    let is_minority = full_disks > 0 && 2 * full_disks < site.size;
    fill(site, is_minority);
    // The disks that filled first have taken further writes, so their clients go to other nodes.
    let mut serving: Vec<usize> = (0..site.size).collect();
    serving.retain(|node| site.write(*node, take(&format!("own{node}"), "")) == WRITTEN);
    assert!(2 * serving.len() > site.size, "with {full_disks} full disks, only {serving:?} grant locks");

    let leader = site.leader().expect("a node leads");
    for _ in 0..MOVES {
        let node = serving[site.rng.usize(..serving.len())];
        let is_taken =
            [node, leader].into_iter().any(|node| site.write(node, take("lock", "holder")) == WRITTEN);
        assert!(is_taken, "with {full_disks} full disks, a lock does not move");
        assert_eq!(site.write(node, delete("lock")), WRITTEN, "with {full_disks} full disks");
    }

    if !is_minority {
        flood(site, &serving);
    }
    assert_eq!(site.write(leader, delete("big0")), WRITTEN, "with {full_disks} full disks");
    if full_disks == 0 { Mark::LockMovedInFullMemory } else { Mark::LockMovedOnFullDisks }
}

fn take(key: &str, value: &str) -> Command {
    acquire(Acquisition { ttl_ms: Some(600_000), ..lock(key, value) })
}

fn is_refusal(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::NotApplied(NotApplied::DiskFull | NotApplied::OutOfMemory))
}

/// Writes much faster than heartbeats come, through the node that is the last to have a full disk.
fn fill(site: &mut Site, is_minority: bool) {
    let node = site.size - 1;
    let value = "x".repeat(SEGMENT_BYTES / site.rng.usize(4..=16));
    for number in 0..64 {
        let outcome = site.write(node, put(&format!("big{number}"), &value));
        assert!(outcome == WRITTEN || is_refusal(&outcome) && !is_minority, "{outcome:?}");
    }
    site.run(2_000);

    for command in [put_with_ttl("session", "x", 1_000), take("large", &value)] {
        assert_eq!(is_refusal(&site.write(node, command)), !is_minority, "only small locks use the reserve");
    }
}

fn flood(site: &mut Site, serving: &[usize]) {
    let value = "x".repeat(1_000);
    let mut granted = 0;
    for number in 0..FLOOD_LOCKS {
        let node = serving[site.rng.usize(..serving.len())];
        let outcome = site.write(node, take(&format!("flood{number}"), &value));
        assert!(outcome == WRITTEN || is_refusal(&outcome), "{outcome:?}");
        granted += usize::from(outcome == WRITTEN);
    }
    assert!(granted < FLOOD_LOCKS / 2, "{granted} locks are granted without space");
}
