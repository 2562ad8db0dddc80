//! A node remembers what is committed: through a power cut, and against a leader that has forgotten it.

use keva::node::raft::storage::{Storage as _, StorageError};
use keva::node::replica::io::Consistency;
use keva::node::replica::recover::read_state;
use keva::node::storage::salvage;

use crate::runner::marks::Mark;
use crate::scenarios::incidents::site::Site;
use support::commands::{put_with_ttl, renew};
use support::sim_disk::SimDisk;

/// By then, each node has written its hint.
pub(super) const HINT_MS: u64 = 7_000;
/// By then, it has reached the disk.
pub(super) const WRITE_BACK_MS: u64 = 25_000;

pub(super) fn conflict(site: &mut Site) -> Mark {
    site.found(&[3]);
    let keeper = site.any_node();
    let others = site.others(keeper);
    let images: Vec<SimDisk> = others.iter().map(|node| site.world.disks[*node].fork()).collect();
    site.put(keeper, "colour", "today");
    site.isolate(keeper);
    for (node, image) in others.iter().zip(images) {
        site.world.stop_at_once(*node);
        site.world.disks[*node] = image;
        site.start(*node);
    }
    site.put(others[0], "colour", "other");
    site.run(HINT_MS);
    if site.rng.bool() {
        site.run(WRITE_BACK_MS);
        site.world.disks[keeper].write_back();
        site.cut_power(keeper);
        site.start(keeper);
    }

    site.may_exit.push(keeper);
    site.heal();
    site.run_until("the conflict is found", |site| site.exits.contains_key(&keeper));
    assert!(matches!(site.exits[&keeper], StorageError::Refused(_)), "{}", site.exits[&keeper]);
    while site.raft(others[0]).storage().log_start().index.0 < 10 {
        site.cut_power(keeper);
        site.start(keeper);
        site.put(others[0], "filler", &"x".repeat(4_000));
        site.run(500);
        assert!(site.exits.contains_key(&keeper), "a node in conflict runs again");
    }

    let saved = salvage(site.world.disks[keeper].directory(), false).expect("a backup needs no --stale");
    let state = read_state(&saved.storage).expect("the files are intact");
    assert_eq!(state.get("colour").map(|item| item.value.to_vec()), Some(b"today".to_vec()));
    Mark::ConflictKept
}

pub(super) fn blackout(site: &mut Site) -> Mark {
    site.found(&[2, 3, 5]);
    site.write(0, put_with_ttl("lock", "holder", 600_000));
    for _ in 0..site.rng.u32(..5) {
        site.put(0, "colour", "earlier");
        site.run_up_to(HINT_MS);
    }
    site.put(0, "colour", "last");
    check_cost_of_hints(site);

    let is_written_back = site.rng.bool();
    if is_written_back {
        site.run(WRITE_BACK_MS);
    }
    for node in 0..site.size {
        if is_written_back {
            site.world.disks[node].write_back();
        }
        site.world.disks[node].tear_blocks();
        site.cut_power(node);
    }
    let first = site.any_node();
    site.start(first);
    site.run(500);
    let is_served = site.get(first, "colour", Consistency::Stale).as_deref() == Some("last");
    assert!(is_served || !is_written_back, "a lone node hides a write that it has stored");

    for node in site.others(first) {
        site.start(node);
    }
    assert_eq!(site.get(first, "colour", Consistency::Linearizable).as_deref(), Some("last"));
    if is_served { Mark::HintUsed } else { Mark::HintLost }
}

/// A hint needs no sync, and only a new entry writes one. A renewal within the logged horizon makes no entry.
fn check_cost_of_hints(site: &mut Site) {
    let total = |site: &Site, count: fn(&SimDisk) -> u64| site.world.disks.iter().map(count).sum::<u64>();
    site.write(0, renew("lock", 600_000));
    site.run(100);
    let syncs = total(site, SimDisk::syncs);
    site.run(HINT_MS);
    assert_eq!(total(site, SimDisk::syncs), syncs, "a hint is synced");

    let operations = total(site, SimDisk::operations);
    site.write(0, renew("lock", 600_000));
    site.run(HINT_MS);
    assert_eq!(total(site, SimDisk::operations), operations, "an idle node writes");
}
