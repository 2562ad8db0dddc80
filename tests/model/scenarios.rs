//! The clusters that are explored.

use keva::node::raft::members::{Configuration, Member};
use keva::node::raft::types::{ClusterId, NodeId, Term};

use crate::cluster::{
    Budget, Cluster, has_five_voters, has_installed, has_other_voters, has_read, has_two_leaders, is_figure_8,
};
use crate::disk::Disk;
use crate::founding::{Hosts, has_majority_for_second, is_founded, is_founded_after_loss, is_founded_again};
use crate::members;
use crate::node::WAIT_TIME_MS;

/// A cluster with a name.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// Small enough for every build.
    pub(crate) is_short: bool,
    pub(crate) cluster: fn() -> Cluster,
}

/// How many threads explore.
pub(crate) fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

const TWO: &[u64] = &[1, 2];
const ALL: &[u64] = &[1, 2, 3];
const FOUR: &[u64] = &[1, 2, 3, 4];

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario { name: "elections-1", is_short: true, cluster: || elections(ALL, &[1], 1) },
    Scenario { name: "pre-votes", is_short: true, cluster: pre_votes },
    Scenario { name: "suspicion", is_short: true, cluster: || suspicion(Budget::default()) },
    Scenario {
        name: "suspicion-write",
        is_short: false,
        cluster: || suspicion(Budget { proposals: 1, ..Budget::default() }),
    },
    Scenario {
        name: "suspicion-read",
        is_short: false,
        cluster: || suspicion(Budget { reads: 1, ..Budget::default() }),
    },
    Scenario { name: "elections-2", is_short: false, cluster: || elections(TWO, &[1, 2], 1) },
    Scenario { name: "elections-2a", is_short: false, cluster: || elections(ALL, &[1, 2], 0) },
    Scenario { name: "elections-2b", is_short: false, cluster: || elections(ALL, &[1, 2], 1) },
    Scenario { name: "elections-3", is_short: false, cluster: || elections(TWO, &[1, 2, 3], 0) },
    Scenario { name: "longer-log", is_short: false, cluster: longer_log },
    Scenario { name: "figure-8", is_short: false, cluster: figure_8 },
    Scenario { name: "snapshot", is_short: true, cluster: || snapshot(&[(1, 3)], 1) },
    Scenario { name: "snapshot-2", is_short: false, cluster: || snapshot(&[(1, 3), (2, 4)], 1) },
    Scenario {
        name: "one-to-three",
        is_short: true,
        cluster: || changes(Changes { voters: 1, copies: &[], new: &[2, 3], lists: 4, second: ALL }),
    },
    Scenario {
        name: "three-two-three",
        is_short: false,
        cluster: || changes(Changes { voters: 3, copies: &[4], new: &[], lists: 2, second: &[1, 2, 4] }),
    },
    Scenario {
        name: "three-to-five",
        is_short: false,
        cluster: || Cluster {
            // Two terms show each configuration with every leader. A third term has ten times as many states.
            campaigns: campaigns(&[1, 2, 4, 5], &[2]),
            reachable: &[("five voters", has_five_voters)],
            ..changes(Changes { voters: 3, copies: &[4, 5], new: &[], lists: 2, second: &[1, 2, 4] })
        },
    },
    Scenario {
        name: "a-spare-for-the-dead",
        is_short: false,
        cluster: || Cluster {
            dead: Some(NodeId(3)),
            ..changes(Changes { voters: 3, copies: &[4], new: &[5], lists: 3, second: &[1, 2, 4] })
        },
    },
    Scenario {
        name: "four-to-three",
        is_short: false,
        cluster: || changes(Changes { voters: 4, copies: &[], new: &[], lists: 2, second: TWO }),
    },
    Scenario {
        name: "successor",
        is_short: false,
        cluster: || changes(Changes { voters: 3, copies: &[3], new: &[], lists: 3, second: FOUR }),
    },
    Scenario {
        name: "reads",
        is_short: false,
        cluster: || reads(Reads { reader: 1, reads: 1, heartbeats: 1, writer: 2 }),
    },
    Scenario {
        name: "reads-again",
        is_short: false,
        cluster: || reads(Reads { reader: 1, reads: 2, heartbeats: 0, writer: 2 }),
    },
    Scenario {
        name: "reads-new",
        is_short: false,
        cluster: || reads(Reads { reader: 2, reads: 1, heartbeats: 0, writer: 1 }),
    },
    Scenario {
        name: "reads-follower",
        is_short: false,
        cluster: || reads(Reads { reader: 3, reads: 1, heartbeats: 0, writer: 2 }),
    },
    Scenario {
        name: "founding",
        is_short: false,
        cluster: || Cluster {
            reachable: &[
                ("a cluster", is_founded),
                ("a cluster after a lost disk", is_founded_after_loss),
                ("a cluster after a lost cluster", is_founded_again),
            ],
            ..founding(3, Budget { disks: 2, foundings: 3, ..Budget::default() })
        },
    },
    Scenario {
        name: "founding-crash",
        is_short: false,
        cluster: || founding(3, Budget { disks: 2, foundings: 2, crashes: 1, ..Budget::default() }),
    },
    Scenario {
        name: "founding-election",
        is_short: false,
        cluster: || founding(3, Budget { disks: 2, foundings: 2, elections: 1, ..Budget::default() }),
    },
    Scenario {
        name: "founding-five",
        is_short: false,
        cluster: || five_hosts(Budget { disks: 3, foundings: 1, ..Budget::default() }),
    },
];

/// New hosts with the same `--join` list. There are unused IDs below and above theirs, for the successors of lost disks.
fn founding(count: u64, budget: Budget) -> Cluster {
    let spare = u64::from(budget.disks);
    Cluster {
        disks: vec![Disk::default(); (count + 2 * spare) as usize],
        founders: Configuration::default(),
        hosts: Hosts::new((spare + 1..=spare + count).map(NodeId)),
        budget,
        reachable: &[("a cluster", is_founded), ("a cluster after a lost disk", is_founded_after_loss)],
        ..elections(&[], &[], 0)
    }
}

/// Five hosts have a cluster. Some are replaced, and stale greetings call all five new.
fn five_hosts(budget: Budget) -> Cluster {
    let ids = (1..=5).map(|id| NodeId(id + u64::from(budget.disks)));
    let founders = ids.clone().map(|id| members::member(id, WAIT_TIME_MS)).collect();
    Cluster {
        founders: Configuration::new(ClusterId(7), None, founders),
        leader: ids.min(),
        reachable: &[("a majority for a second cluster", has_majority_for_second)],
        ..founding(5, budget)
    }
}

/// A cluster whose members change. Learners (`copies`) and new nodes get the IDs after the voters. Each has the name
/// and address of the node that is listed for it.
struct Changes {
    voters: usize,
    copies: &'static [u64],
    new: &'static [u64],
    /// How many configurations are written.
    lists: u8,
    /// The nodes that may lead the second term. Of symmetric nodes, one is enough.
    second: &'static [u64],
}

/// A leader may lose the configuration that it has just written, and there may be two more elections.
fn changes(what: Changes) -> Cluster {
    let Changes { voters, copies, new, lists, second } = what;
    let all = (1..).zip((1..=voters as u64).chain([copies, new].concat()));
    let member = |(id, host)| Member {
        id: NodeId(id),
        votes: id <= voters as u64,
        ..members::member(NodeId(host), WAIT_TIME_MS)
    };
    let mut founders: Vec<Member> = all.map(member).collect();
    let newcomers = founders.split_off(voters + copies.len());
    Cluster {
        disks: vec![Disk::default(); founders.len() + newcomers.len()],
        founders: Configuration::new(ClusterId(7), None, founders),
        newcomers,
        pre_votes: true,
        campaigns: [campaigns(second, &[2]), campaigns(FOUR, &[3])].concat(),
        leader: Some(NodeId(1)),
        budget: Budget { lists, crashes: 1, ..Budget::default() },
        reachable: &[("other voters", has_other_voters)],
        ..elections(&[], &[], 0)
    }
}

/// Each of these nodes may campaign for each of these terms.
fn campaigns(candidates: &[u64], terms: &[u64]) -> Vec<(NodeId, Term)> {
    let all = candidates.iter().flat_map(|node| terms.iter().map(|term| (NodeId(*node), Term(*term))));
    all.collect()
}

/// Three empty nodes, with every message of an election, including pre-votes.
fn pre_votes() -> Cluster {
    Cluster { pre_votes: true, ..elections(TWO, &[1], 0) }
}

/// Followers suspect a leader that goes on working. No election timer fires, so a second leader was elected early.
fn suspicion(budget: Budget) -> Cluster {
    Cluster {
        disks: vec![Disk::with_log(&[1], 1, 1); 3],
        pre_votes: true,
        leader: Some(NodeId(1)),
        writers: vec![NodeId(1)],
        readers: vec![NodeId(1)],
        budget: Budget { suspicions: 2, ..budget },
        reachable: &[("two leaders", has_two_leaders)],
        ..elections(&[], &[], 0)
    }
}

/// Three empty nodes: votes, and the no-op entries of the winners.
fn elections(candidates: &[u64], terms: &[u64], crashes: u8) -> Cluster {
    Cluster {
        disks: vec![Disk::default(); 3],
        founders: members::voters(3, WAIT_TIME_MS),
        hosts: Hosts::default(),
        newcomers: Vec::new(),
        pre_votes: false,
        campaigns: campaigns(candidates, terms),
        leader: None,
        dead: None,
        writers: Vec::new(),
        readers: Vec::new(),
        budget: Budget { crashes, ..Budget::default() },
        reachable: &[],
    }
}

/// Two earlier leaders have left an entry each; both are elected again, in any order.
fn figure_8() -> Cluster {
    Cluster {
        disks: vec![Disk::with_log(&[1], 2, 0), Disk::with_log(&[2], 2, 0), Disk::with_log(&[], 2, 0)],
        reachable: &[("figure 8", is_figure_8), ("two leaders", has_two_leaders)],
        ..elections(TWO, &[3, 4], 0)
    }
}

/// A node has more entries than the others, all of an earlier term: that must not make it a leader once they have
/// committed something later.
fn longer_log() -> Cluster {
    Cluster {
        disks: vec![Disk::with_log(&[], 1, 0), Disk::with_log(&[1, 1], 1, 0), Disk::with_log(&[], 1, 0)],
        campaigns: vec![(NodeId(1), Term(2)), (NodeId(2), Term(3))],
        ..elections(&[], &[], 0)
    }
}

/// A leader whose log begins after a snapshot, and a node whose log conflicts with that snapshot.
fn snapshot(elections: &[(u64, u64)], crashes: u8) -> Cluster {
    Cluster {
        disks: vec![
            Disk::with_log(&[1, 2], 2, 2).compacted(),
            Disk::with_log(&[1, 2], 2, 2),
            Disk::with_log(&[1, 1, 1], 1, 0),
        ],
        campaigns: elections.iter().map(|(node, term)| (NodeId(*node), Term(*term))).collect(),
        reachable: &[("an installed snapshot", has_installed)],
        ..self::elections(&[], &[], crashes)
    }
}

/// What happens while leadership moves from the first node to the second.
struct Reads {
    reader: u64,
    reads: u8,
    heartbeats: u8,
    writer: u64,
}

/// One write and reads, while leadership moves from the first node to the second and answers to heartbeats are late.
fn reads(what: Reads) -> Cluster {
    let Reads { reader, reads, heartbeats, writer } = what;
    Cluster {
        disks: vec![Disk::with_log(&[1], 1, 1); 3],
        leader: Some(NodeId(1)),
        writers: vec![NodeId(writer)],
        readers: vec![NodeId(reader)],
        budget: Budget { reads, proposals: 1, heartbeats, ..Budget::default() },
        reachable: &[("a read", has_read), ("two leaders", has_two_leaders)],
        ..elections(&[2], &[3], 0)
    }
}
