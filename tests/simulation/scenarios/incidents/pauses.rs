//! How long writes wait when the leader goes.

use keva::node::replica::io::Consistency;

use crate::runner::marks::Mark;
use crate::scenarios::incidents::site::Site;

const PAUSE_MS_MAX: u64 = 500;
const SYNC_MS: u64 = 300;
/// The syncs, one after the other, from the leader's end to the next write.
const ELECTION_SYNCS_MAX: u64 = 7;

pub(super) fn succession(site: &mut Site) -> Mark {
    if site.rng.u32(..3) == 0 {
        site.world.env.plan.tiebreakers = vec![0];
    }
    site.found(&[3, 5, 5]);
    let leader = site.await_health();
    let [troubled, writer, ..] = site.others(leader)[..] else { unreachable!("it has two followers") };
    match site.rng.u32(..if site.size == 3 { 1 } else { 3 }) {
        0 => {
            site.stop(troubled);
            site.start(troubled);
        }
        1 => site.ask_to_stop(troubled),
        _ => site.cut_power(troubled),
    }
    let gap_ms_max = site.rng.choice([0, 10, 2_000]).expect("there are some");
    site.run_up_to(gap_ms_max);

    site.ask_to_stop(leader);
    let stopped_at = site.now_ms();
    site.run(1);
    site.put(writer, "colour", "blue");
    let pause_ms = site.now_ms() - stopped_at;
    assert!(pause_ms < PAUSE_MS_MAX, "a write waits {pause_ms} ms for the next leader");
    Mark::SuccessorFound
}

/// The successor does not reach the third node, as just after the restart of that one.
fn last_vote(site: &mut Site, leader: usize) -> Mark {
    let followers = site.others(leader);
    site.world.cut_between(followers[0], followers[1]);
    for node in &mut site.world.nodes {
        node.sync_us = Some(1000 * SYNC_MS);
    }
    site.stop(leader);
    site.run(SYNC_MS);
    let is_elected = followers.iter().any(|node| site.raft(*node).is_leader());
    assert!(is_elected, "a leader exits before it has voted for its successor");
    Mark::SuccessorFound
}

pub(super) fn slow_votes(site: &mut Site) -> Mark {
    site.found(&[3]);
    site.put(0, "colour", "blue");
    let leader = site.await_health();
    if site.rng.u32(..4) == 0 {
        return last_vote(site, leader);
    }
    let survivors = site.others(leader);
    for node in &survivors[..site.rng.usize(1..=2)] {
        site.world.nodes[*node].sync_us = Some(1000 * SYNC_MS);
    }
    let term = site.raft(leader).term().next();
    site.world.stop_at_once(leader);
    let killed_at = site.now_ms();

    site.run(SYNC_MS / 3);
    // Two timers that fire within a round trip split the vote, on any disk.
    let is_split = survivors.iter().all(|node| {
        site.raft(*node).term() == term && site.raft(*node).vote() == Some(site.raft(*node).id())
    });
    if is_split || site.rng.u32(..3) == 0 {
        site.run_up_to(ELECTION_SYNCS_MAX * SYNC_MS);
        let victim = survivors[site.rng.usize(..2)];
        site.cut_power(victim);
        site.start(victim);
        assert_eq!(site.get(victim, "colour", Consistency::Linearizable).as_deref(), Some("blue"));
        return Mark::SlowElectionCut;
    }

    site.put(survivors[0], "colour", "green");
    assert_eq!(site.raft(survivors[0]).term(), term, "slow disks cause a second election");
    let syncs = (site.now_ms() - killed_at) / SYNC_MS;
    assert!(syncs <= ELECTION_SYNCS_MAX, "an election takes {syncs} syncs");
    Mark::SlowElectionWon
}
