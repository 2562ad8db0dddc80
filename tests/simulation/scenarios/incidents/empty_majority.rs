//! A majority of the hosts of one keva.toml start with empty disks while the others are off. They must found no cluster.

use crate::runner::marks::Mark;
use crate::scenarios::incidents::site::Site;
use support::sim_disk::SimDisk;

/// Much longer than any pause before a founding.
const OUTAGE_MS: u64 = 120_000;

pub(super) fn run(site: &mut Site) -> Mark {
    if site.rng.bool() { one_host_has_data(site) } else { one_host_is_late(site) }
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
