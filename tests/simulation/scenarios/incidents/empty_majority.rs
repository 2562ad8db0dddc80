//! A majority of the hosts of one keva.toml start with empty disks while the others are off. They must found no cluster,
//! even if that file lists only one host.

use keva::node::replica::io::Consistency;

use crate::runner::marks::Mark;
use crate::scenarios::incidents::site::Site;
use support::sim_disk::SimDisk;

/// Much longer than any pause before a founding.
const OUTAGE_MS: u64 = 120_000;

pub(super) fn run(site: &mut Site) -> Mark {
    match site.rng.u32(..3) {
        0 => one_host_has_data(site),
        1 => one_host_is_late(site),
        _ => the_first_host_is_alone(site),
    }
}

/// The cluster grows from one host, whose keva.toml stays as it was. After a blackout, that host is up first.
fn the_first_host_is_alone(site: &mut Site) -> Mark {
    site.world.env.plan.founders = 1;
    wait_alone(site);
    site.stop(0);
    site.init(0);

    let size = *site.rng.choice(&[3, 5]).expect("there is a size");
    site.start(0);
    site.run_until("the first host leads", |site| site.leader().is_some());
    site.size = size;
    (1..size).for_each(|node| site.start(node));
    let leader = site.await_health();
    site.put(leader, "colour", "blue");

    (0..size).for_each(|node| site.cut_power(node));
    wait_alone(site);
    for node in site.others(0) {
        site.start(node);
        site.run_up_to(5_000);
    }
    site.run(OUTAGE_MS);
    site.await_health();
    assert_eq!(site.get(0, "colour", Consistency::Linearizable).as_deref(), Some("blue"));
    Mark::LoneNodeWaitedForItsCluster
}

/// Starts the first host with an empty disk, and lets it run for a long time.
fn wait_alone(site: &mut Site) {
    site.world.disks[0] = SimDisk::default();
    site.start(0);
    site.run(OUTAGE_MS);
    assert_eq!(site.world.replica(0).membership(), None, "node1 has founded a cluster by itself");
}

fn one_host_has_data(site: &mut Site) -> Mark {
    site.found(&[3, 3, 5]);
    let leader = site.await_health();
    site.put(leader, "colour", "blue");
    let cluster = site.world.replica(leader).membership().expect("it leads").cluster;

    let keeper = site.any_node();
    for node in 0..site.size {
        site.cut_power(node);
    }
    for node in site.others(keeper) {
        site.world.disks[node] = SimDisk::default();
    }
    wait_without(site, keeper);

    site.start(keeper);
    site.run(OUTAGE_MS / 4);
    for node in 0..site.size {
        let known = site.world.replica(node).membership();
        assert!(
            known.is_none_or(|known| known.cluster == cluster),
            "node{} is in a second cluster",
            node + 1
        );
    }
    Mark::EmptyMajorityWaitedForData
}

fn one_host_is_late(site: &mut Site) -> Mark {
    site.size = *site.rng.choice(&[3, 4, 5]).expect("there is a size");
    site.world.env.plan.founders = site.size;
    let late = site.any_node();
    wait_without(site, late);

    site.start(late);
    site.await_health();
    Mark::EmptyMajorityWaitedForFounder
}

/// Starts all other nodes, in any order, and lets them run for a long time.
fn wait_without(site: &mut Site, missing: usize) {
    let others = site.others(missing);
    for node in &others {
        site.start(*node);
        site.run_up_to(5_000);
    }
    site.run(OUTAGE_MS);
    for node in others {
        let membership = site.world.replica(node).membership();
        assert_eq!(membership, None, "node{} has a cluster without node{}", node + 1, missing + 1);
    }
}
