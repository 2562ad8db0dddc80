//! Two processes with one ID. A clone stops, and neither its original nor a true restart ever does.

use keva::node::raft::storage::StorageError;
use keva::node::replica::io::Consistency;

use crate::runner::marks::Mark;
use crate::runner::plan::Class;
use crate::scenarios::incidents::site::Site;

/// A second for the probe, and some time for the handshakes.
const RESTART_MS_MAX: u64 = 1_100;

pub(super) fn run(site: &mut Site) -> Mark {
    match site.rng.u32(..6) {
        0 => restart(site),
        1 => original_returns(site),
        2 => boot_old_voter(site),
        _ => boot_clones(site),
    }
}

/// Copies the disk of a node to a spare host, and returns that host.
fn take_image(site: &mut Site, node: usize) -> usize {
    let host = site.size + node;
    site.world.disks[host] = site.world.disks[node].fork();
    site.world.disks[host].crash(&mut |outcomes| site.rng.usize(..outcomes));
    site.world.nodes[host].named = node;
    host
}

fn boot_clones(site: &mut Site) -> Mark {
    site.found(&[2, 3, 3, 5]);
    let term = site.raft(0).term();
    let originals = if site.rng.bool() { vec![site.any_node()] } else { (0..site.size).collect() };
    let clones: Vec<usize> = originals.iter().map(|node| take_image(site, *node)).collect();
    site.put(0, "colour", "today");

    site.may_exit.clone_from(&clones);
    for (clone, original) in clones.iter().zip(originals) {
        // One peer is enough to stop it.
        for peer in site.others(original).into_iter().skip(1) {
            if site.rng.bool() {
                site.world.cut_between(*clone, peer);
            }
        }
        site.start(*clone);
        site.run_up_to(3);
    }
    site.run(3_000);

    for clone in clones {
        assert!(matches!(site.exits.get(&clone), Some(StorageError::Removed)), "a clone goes on running");
        site.isolate(clone);
        site.start(clone);
        site.run_until("a clone stops again by itself", |site| site.exits.contains_key(&clone));
    }
    for node in 0..site.size {
        assert_eq!(site.get(node, "colour", Consistency::Linearizable).as_deref(), Some("today"));
        assert_eq!(site.raft(node).term(), term, "a clone has caused an election");
    }
    Mark::CloneStopped
}

/// The image of an only voter is from before its last restart, and is started more often than the original.
fn boot_old_voter(site: &mut Site) -> Mark {
    site.found(&[2]);
    let clone = take_image(site, 0);
    site.stop(0);
    site.start(0);
    site.await_health();

    site.may_exit.push(clone);
    site.start(clone);
    site.cut_power(clone);
    site.start(clone);
    site.run_until("an old clone of the only voter stops", |site| site.exits.contains_key(&clone));
    site.put(1, "colour", "blue");
    Mark::CloneStopped
}

/// The clone takes over while the original is cut off. The original's disk does not know the clone's process.
fn original_returns(site: &mut Site) -> Mark {
    site.found(&[3, 5]);
    let original = site.any_node();
    let clone = take_image(site, original);
    site.isolate(original);
    site.start(clone);
    site.run_until("the clone is accepted", |site| site.raft(clone).leader().is_some());
    site.run(3_000);

    site.heal();
    site.run(5_000);
    assert_eq!(site.links(original), 0, "two processes with one ID take part");
    site.put(clone, "colour", "blue");
    Mark::OriginalRefused
}

fn restart(site: &mut Site) -> Mark {
    site.found(&[2, 3, 5]);
    let node = site.any_node();
    site.cut_power(node);
    site.run_up_to(2_000);
    let host = if site.rng.bool() { take_image(site, node) } else { node };

    site.start(host);
    site.run(RESTART_MS_MAX);
    assert_eq!(site.links(host), site.size - 1, "a restarted node is not accepted");
    site.put(host, "colour", "blue");
    Mark::RestartProbed
}

/// After a power cut, the peers have let one new process of the node pass. They must still probe the next process.
pub(crate) fn a_clone_of_a_restarted_node_stops() {
    let mut site = Site::new(1, Class::Clones, false);
    site.found(&[3]);
    site.cut_power(0);
    site.start(0);
    site.await_health();

    let clone = take_image(&mut site, 0);
    site.may_exit.push(clone);
    site.start(clone);
    site.run(3_000);
    assert!(matches!(site.exits.get(&clone), Some(StorageError::Removed)), "a clone goes on running");
    site.put(0, "colour", "blue");
}
