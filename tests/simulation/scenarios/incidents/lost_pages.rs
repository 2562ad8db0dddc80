//! Disks lose the last page of the log at a power cut, with an entry that is half a minute old.

use keva::node::raft::storage::Storage as _;
use keva::node::raft::types::{EntryId, NodeId};
use keva::node::replica::io::Consistency;

use super::commits::{HINT_MS, WRITE_BACK_MS};
use crate::runner::marks::Mark;
use crate::scenarios::incidents::site::Site;
use support::commands::{put_with_ttl, renew};

/// Time for several elections.
const ELECTIONS_MS: u64 = 20_000;

pub(super) fn run(site: &mut Site) -> Mark {
    site.found(&[2, 3, 3, 5]);
    let ids: Vec<NodeId> = (0..site.size).map(|node| site.raft(node).id()).collect();
    let last = write_last_entry(site);
    site.run(HINT_MS + WRITE_BACK_MS);

    let mark = match site.rng.u32(..4) {
        0 => return no_disk_keeps_the_entry(site, last),
        1 => the_leader_keeps_running(site, last),
        _ => one_disk_keeps_the_entry(site, last),
    };
    site.await_health();
    for (node, id) in ids.into_iter().enumerate() {
        assert_eq!(site.raft(node).id(), id, "node{} has started over", node + 1);
        assert_eq!(
            site.raft(node).storage().term(last.index),
            Some(last.term),
            "node{} lacks {last}",
            node + 1
        );
        assert_eq!(site.get(node, "colour", Consistency::Linearizable).as_deref(), Some("new"));
    }
    mark
}

/// Ends the log with a write, or with the renewal of a lock. That changes no key, but its holder relies on it.
fn write_last_entry(site: &mut Site) -> EntryId {
    let leader = site.await_health();
    site.write(leader, put_with_ttl("lock", "holder", 600_000));
    site.put(leader, "colour", "old");
    site.put(leader, "colour", "new");
    if site.rng.bool() {
        let before = site.raft(leader).last_index();
        site.write(leader, renew("lock", 3_600_000));
        assert!(site.raft(leader).last_index() > before, "the renewal is not logged");
    }
    EntryId::new(site.raft(leader).term(), site.raft(leader).last_index())
}

fn cut_and_damage(site: &mut Site, node: usize, last: EntryId) {
    site.world.disks[node].write_back();
    site.cut_power(node);
    site.world.lose_tail(node, last.index);
}

/// The nodes return in any order, and some lose their power again.
fn one_disk_keeps_the_entry(site: &mut Site, last: EntryId) -> Mark {
    let keeper = site.any_node();
    let mut order = site.others(keeper);
    site.world.disks[keeper].write_back();
    site.cut_power(keeper);
    for node in &order {
        cut_and_damage(site, *node, last);
    }

    order.insert(site.rng.usize(..site.size), keeper);
    for node in order {
        site.start(node);
        site.run_up_to(ELECTIONS_MS);
        if site.rng.bool() {
            site.world.disks[node].tear_blocks();
            site.cut_power(node);
            site.start(node);
        }
        site.run(500);
        let stale = site.get(node, "lock", Consistency::Stale);
        assert_eq!(stale.as_deref(), Some("holder"), "node{} hides its intact entries", node + 1);
    }
    Mark::LostPagesRestored
}

/// All followers are back before the leader has missed them, so it still knows what they have acknowledged.
fn the_leader_keeps_running(site: &mut Site, last: EntryId) -> Mark {
    let leader = site.await_health();
    for node in site.others(leader) {
        cut_and_damage(site, node, last);
        site.start(node);
    }
    Mark::LostPagesSentAgain
}

/// Only the operator may give a committed entry up.
fn no_disk_keeps_the_entry(site: &mut Site, last: EntryId) -> Mark {
    for node in 0..site.size {
        cut_and_damage(site, node, last);
    }
    for node in 0..site.size {
        site.start(node);
    }
    site.run(ELECTIONS_MS);
    for node in 0..site.size {
        assert_eq!(site.raft(node).term(), last.term, "node{} has seen an election", node + 1);
    }
    Mark::LostPagesAwaited
}
