//! A follower's own log fills its disk. Then the data shrinks, and the leader's snapshot fits only without that log.

use keva::node::kv::command::Command;
use keva::node::raft::storage::has_gap;
use keva::node::replica::io::{Consistency, Outcome};

use crate::runner::marks::Mark;
use crate::scenarios::incidents::site::Site;
use support::sim_disk::Faults;

const SEGMENT_BYTES: usize = 16 << 10;
const VALUE_BYTES: usize = 4_000;
/// The keys that stay. Their snapshot is larger than all spare files.
const KEPT_KEYS: usize = 15;
/// What the follower's disk has free beside its snapshot of twice the kept keys. A second such snapshot does not fit.
const FREE_BYTES: usize = 100 << 10;

pub(super) fn run(site: &mut Site) -> Mark {
    site.world.env.plan.segment_bytes = SEGMENT_BYTES;
    site.found(&[3, 3, 5]);
    let leader = site.await_health();
    let follower = site.others(leader)[0];
    let id = site.raft(follower).id();
    fill_disk(site, leader, follower);

    let deletion = Command::DeletePrefix { prefix: "extra/".into() };
    assert!(matches!(site.write(leader, deletion), Outcome::Applied(_)));
    site.run_until("the follower drops its log", |site| has_gap(site.raft(follower).storage()));

    let mark = interrupt(site, leader, follower);
    site.await_health();
    if mark != Mark::GapFoundAtStart {
        assert_eq!(site.raft(follower).id(), id, "node{} has started over", follower + 1);
    }

    // The files must be complete again.
    site.cut_power(follower);
    site.start(follower);
    site.await_health();
    for number in 0..KEPT_KEYS {
        let value = site.get(follower, &format!("kept/{number}"), Consistency::Linearizable);
        assert_eq!(value.map(|value| value.len()), Some(VALUE_BYTES));
    }
    assert_eq!(site.get(follower, "extra/new/0", Consistency::Linearizable), None);
    mark
}

/// The follower gets its snapshot from the leader, so it has no file for a second one. Then its log grows.
fn fill_disk(site: &mut Site, leader: usize, follower: usize) {
    assert!(matches!(site.write(leader, Command::KeepVersions { bytes: 0 }), Outcome::Applied(_)));
    site.stop(follower);
    put_keys(site, leader, "kept/", KEPT_KEYS);
    put_keys(site, leader, "extra/old/", 2 * KEPT_KEYS);
    site.start(follower);
    site.await_health();

    site.world.disks[follower].update_faults(|faults| {
        faults.free_bytes = Some(FREE_BYTES);
        faults.reports_space = true;
    });
    put_keys(site, leader, "extra/new/", 4 * KEPT_KEYS);
    site.run_until("the follower's disk is full", |site| site.raft(follower).falls_behind());
    site.run(2_000);

    // Its hint of what is committed may not be on the disk yet.
    if site.rng.bool() {
        reboot(site, follower);
    }
}

/// Cuts the power and starts the node again. Its disk is as full as before.
fn reboot(site: &mut Site, node: usize) {
    let mut faults = Faults::default();
    site.world.disks[node].update_faults(|current| faults = current.clone());
    site.cut_power(node);
    site.world.disks[node].set_faults(faults);
    site.start(node);
}

fn put_keys(site: &mut Site, node: usize, prefix: &str, count: usize) {
    for number in 0..count {
        site.put(node, &format!("{prefix}{number}"), &"x".repeat(VALUE_BYTES));
    }
}

/// Disturbs the transfer of the snapshot for which the follower has dropped its log.
fn interrupt(site: &mut Site, leader: usize, follower: usize) -> Mark {
    match site.rng.u32(..4) {
        0 => Mark::GapClosedByLeader,
        1 => {
            site.run_up_to(3);
            reboot(site, follower);
            Mark::GapFoundAtStart
        }
        2 => {
            site.cut_power(leader);
            site.run_until("another node leads", |site| site.leader().is_some());
            site.start(leader);
            Mark::GapClosedByNextLeader
        }
        _ => {
            site.isolate(follower);
            site.run_up_to(20_000);
            site.heal();
            Mark::GapClosedByLeader
        }
    }
}
