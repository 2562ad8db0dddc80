//! Files are deleted under running nodes, in the middle of writes and snapshots. No process ends, and no
//! acknowledged write is lost.

use keva::node::raft::storage::Storage as _;
use keva::node::replica::io::{Consistency, NotApplied, Outcome};

use crate::runner::marks::Mark;
use crate::scenarios::incidents::site::{Site, WRITTEN};
use support::commands::{delete, put};
use support::sim_disk::SimDisk;

/// Two rounds of maintenance, and a transfer.
const NOTICE_MS: u64 = 3_000;

pub(super) fn run(site: &mut Site) -> Mark {
    site.world.env.plan.segment_bytes = 32 << 10;
    site.found(&[1, 3, 3]);
    let node = site.any_node();
    let victims = match site.rng.u32(..3) {
        0 => vec![node],
        1 if site.size > 1 => site.others(node),
        _ => (0..site.size).collect(),
    };
    let pattern =
        site.rng.choice(["", "", "", "seg-", "hard-state", "keva.id", ".tmp"]).expect("there are some");

    let mut keys = Vec::new();
    write_some(site, &mut keys);
    // If only a draft is lost, the process ends, and a restart repairs that. A draft may replace a lost log.
    if pattern == ".tmp" || pattern == "seg-" {
        site.run(NOTICE_MS);
    }
    for node in &victims {
        let disk = &site.world.disks[*node];
        disk.names().iter().filter(|name| name.contains(pattern)).for_each(|name| disk.delete(name));
    }

    write_some(site, &mut keys);
    site.run(NOTICE_MS);

    for node in &victims {
        assert_eq!(
            site.raft(*node).storage().has_lost_files(),
            pattern != ".tmp",
            "after the loss of *{pattern}*"
        );
        assert!(
            !pattern.is_empty() || site.world.disks[*node].names().is_empty(),
            "an emptied directory gets files"
        );
    }
    check_keys(site, &keys);
    if pattern == ".tmp" {
        return Mark::TemporariesLost;
    }

    check_refusals(site, &victims);
    if site.size > 1 {
        repair(site, victims);
        check_keys(site, &keys);
    }
    Mark::FilesLost
}

/// Adds the acknowledged keys to `keys`.
fn write_some(site: &mut Site, keys: &mut Vec<String>) {
    for _ in 0..site.rng.u32(..150) {
        let key = format!("key{}", keys.len());
        let node = site.any_node();
        if site.write(node, put(&key, &"x".repeat(500))) == WRITTEN {
            keys.push(key);
        }
    }
}

/// A backup is the leader's state after a linearizable read.
fn check_keys(site: &mut Site, keys: &[String]) {
    let leader = site.leader().expect("a node leads");
    site.get(leader, "key0", Consistency::Linearizable);
    let store = site.world.replica(leader).store();
    assert!(keys.iter().all(|key| store.get(key).is_some()), "an acknowledged write is lost");
    assert_eq!(store.versions().limits().disk_bytes, None, "lost files shrink the history");
}

fn check_refusals(site: &mut Site, victims: &[usize]) {
    let outcome = site.write(victims[0], put("new", "value"));
    assert!(matches!(outcome, Outcome::NotApplied(NotApplied::DiskFull | NotApplied::Behind)), "{outcome:?}");
    if 2 * victims.len() < site.size {
        let leader = site.leader().expect("a node leads");
        assert_ne!(leader, victims[0], "a node without files keeps leadership");
        site.put(leader, "new", "value");
    } else {
        // These do not grow the data, but must leave the space for the repair.
        let node = (0..site.size).find(|node| !victims.contains(node)).unwrap_or(0);
        for _ in 0..500 {
            site.write(node, delete(&"x".repeat(500)));
        }
    }
}

/// Follows the advice of the status.
fn repair(site: &mut Site, victims: Vec<usize>) {
    for node in victims {
        site.stop(node);
        site.world.disks[node] = SimDisk::default();
        site.start(node);
        site.await_health();
    }
}
