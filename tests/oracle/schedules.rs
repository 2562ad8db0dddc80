//! The same random events in both clusters: elections, writes, cut links, restarts, time.

use keva::common::util::rng::Rng;

use crate::ours::Ours;
use crate::side::{Cuts, Disk, LoggedEntry, Node, Role, Side, View};
use crate::theirs::Theirs;

/// Schedules in one run, unless `KEVA_ORACLE_SCHEDULES` says otherwise.
const SCHEDULES_DEFAULT: u64 = 3_000;
const EVENTS: usize = 40;
/// After this many heartbeats of every leader, both implementations have resent all that was lost.
const SETTLING_HEARTBEATS: usize = 4;

#[derive(Clone, Debug)]
enum Event {
    Campaign(Node),
    Expire(Node),
    Propose(Node, Vec<u8>),
    QuorumCheck(Node),
    Restart(Node),
    Cut(Cuts),
}

fn below(rng: &mut Rng, bound: usize) -> usize {
    rng.range(0, bound as u64) as usize
}

/// Whole links, halves of links, one side against the other, or nothing.
fn random_cuts(rng: &mut Rng, count: usize) -> Cuts {
    let pairs = |keep: &mut dyn FnMut(Node, Node) -> bool| -> Cuts {
        let all = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        all.filter(|(from, to)| from != to && keep(*from, *to)).collect()
    };
    match rng.range(0, 5) {
        0 | 1 => Cuts::new(),
        2 => {
            let side = rng.next_u64();
            pairs(&mut |from, to| (side >> from) & 1 != (side >> to) & 1)
        }
        3 => {
            let alone = below(rng, count);
            pairs(&mut |from, to| from == alone || to == alone)
        }
        _ => pairs(&mut |_, _| rng.range(0, 4) == 0),
    }
}

fn random_event(rng: &mut Rng, count: usize, number: usize, leader: Option<Node>) -> Event {
    let node = below(rng, count);
    match rng.range(0, 12) {
        0..=2 => Event::Campaign(node),
        3 | 4 => Event::Expire(node),
        5..=7 => Event::Propose(leader.unwrap_or(node), format!("write {number}").into_bytes()),
        8 => Event::QuorumCheck(leader.unwrap_or(node)),
        9 => Event::Restart(node),
        _ => Event::Cut(random_cuts(rng, count)),
    }
}

/// Pairs of nodes that connect again: a connection ends with a process, and when either direction fails.
fn new_links(event: &Event, count: usize, old_cuts: &Cuts, cuts: &Cuts) -> Vec<(Node, Node)> {
    let is_open = |cuts: &Cuts, left, right| !cuts.contains(&(left, right)) && !cuts.contains(&(right, left));
    let is_new = |left: Node, right: Node| match event {
        Event::Restart(node) => *node == left || *node == right,
        _ => !is_open(old_cuts, left, right),
    };
    let pairs = (0..count).flat_map(|left| (left + 1..count).map(move |right| (left, right)));
    pairs.filter(|(left, right)| is_open(cuts, *left, *right) && is_new(*left, *right)).collect()
}

/// Carries out an event and everything that follows from it. Returns what can be compared right away.
fn play(side: &mut dyn Side, event: &Event, old_cuts: &Cuts, cuts: &Cuts) -> bool {
    let mut answer = false;
    match event {
        Event::Campaign(node) => side.campaign(*node),
        Event::Expire(node) => side.expire(*node),
        Event::Propose(node, data) => answer = side.propose(*node, data),
        Event::QuorumCheck(node) => {
            side.begin_quorum_check(*node);
            side.heartbeat(*node);
            side.exchange(cuts);
            side.end_quorum_check(*node);
        }
        Event::Restart(node) => side.restart(*node),
        Event::Cut(_) => {}
    }
    for (left, right) in new_links(event, side.views().len(), old_cuts, cuts) {
        side.reconnect(left, right);
    }
    side.exchange(cuts);
    for _ in 0..SETTLING_HEARTBEATS {
        for (node, view) in side.views().into_iter().enumerate() {
            if view.role == Role::Leader {
                side.heartbeat(node);
                side.exchange(cuts);
            }
        }
    }
    answer
}

/// A voter with a live leader refuses a pre-vote in Keva, and ignores it in `raft`. So our node knows earlier that it
/// has lost. Until the next attempt, a pre-candidate is equivalent to a follower without a leader.
fn comparable(mut views: Vec<View>) -> Vec<View> {
    for view in &mut views {
        if view.role == Role::PreCandidate {
            view.role = Role::Follower;
        }
    }
    views
}

/// Disks with different tails from earlier leaders, as in figure 7 of the paper. Each term has one log, which starts
/// with a prefix of an earlier term's log. Each node has a prefix of one of these logs.
fn divergent_disks(rng: &mut Rng, count: usize) -> Vec<Disk> {
    let mut logs: Vec<Vec<LoggedEntry>> = vec![Vec::new()];
    let terms = rng.range(1, 8);
    for term in 1..=terms {
        let mut log = logs[below(rng, logs.len())].clone();
        log.truncate(below(rng, log.len() + 1));
        for number in 0..rng.range(0, 12) {
            log.push((term, format!("{number} of {term}").into_bytes()));
        }
        logs.push(log);
    }
    (0..count)
        .map(|_| {
            let mut log = logs[below(rng, logs.len())].clone();
            log.truncate(log.len() - below(rng, log.len() + 1) / 2);
            Disk { term: terms, vote: None, commit: 0, log }
        })
        .collect()
}

/// The other implementation also learns the commit index from requests for votes and from refusals. So a node without a
/// leader may be ahead of ours, until there is a leader again.
fn forget_news_from_votes(ours: &[View], theirs: &mut [View]) {
    for (our, their) in ours.iter().zip(theirs) {
        if our.leader.is_none() && their.commit > our.commit {
            their.commit = our.commit;
        }
    }
}

fn is_one_way(cuts: &Cuts) -> bool {
    cuts.iter().any(|(from, to)| !cuts.contains(&(*to, *from)))
}

/// A voter with a live leader refuses a vote in Keva, with its term, and ignores the request in `raft`. So our node may
/// learn that term earlier, if it does not hear from the leader itself.
fn same_leadership(our: &View, their: &View) -> bool {
    let knows_more = our.leader.is_none() && our.term > their.term;
    (our.role, our.leader) == (their.role, their.leader) && (our.term == their.term || knows_more)
}

fn only_terms_differ(ours: &[View], theirs: &[View]) -> bool {
    let same_log = |our: &View, their: &View| our.commit == their.commit && our.log == their.log;
    ours.iter().zip(theirs).all(|(our, their)| same_leadership(our, their) && same_log(our, their))
}

/// For a node that hears its leader but is not heard by it. Each implementation decides how much a leader sends without
/// a response. The roles must still be the same, and so must the entries that both have committed.
fn only_progress_differs(ours: &[View], theirs: &[View]) -> bool {
    ours.iter().zip(theirs).all(|(our, their)| {
        let committed = our.commit.min(their.commit) as usize;
        same_leadership(our, their) && our.log.iter().take(committed).eq(their.log.iter().take(committed))
    })
}

/// How often each situation occurred in all schedules. A situation that never occurs is not tested.
#[derive(Default, Debug)]
struct Seen {
    leaders: u64,
    commits: u64,
    cut_tails: u64,
    two_leaders: u64,
    hopeless_campaigns: u64,
    step_downs: u64,
    /// Schedules that ended early, for the reasons at [`same_leadership`] and [`only_progress_differs`].
    parted: u64,
}

impl Seen {
    fn note(&mut self, event: &Event, before: &[View], after: &[View]) {
        let leads = |views: &[View]| views.iter().filter(|view| view.role == Role::Leader).count();
        let won = |node: &Node| before[*node].role != Role::Leader && after[*node].role == Role::Leader;
        if let Event::Campaign(node) = event {
            self.leaders += u64::from(won(node));
            self.hopeless_campaigns += u64::from(after[*node].role != Role::Leader);
        }
        if let Event::QuorumCheck(node) = event {
            let stepped_down = before[*node].role == Role::Leader && after[*node].role != Role::Leader;
            self.step_downs += u64::from(stepped_down);
        }
        self.two_leaders += u64::from(leads(after) > 1);
        for (old, new) in before.iter().zip(after) {
            self.commits += u64::from(new.commit > old.commit);
            self.cut_tails += u64::from(!new.log.starts_with(&old.log));
        }
    }
}

fn run(seed: u64, seen: &mut Seen) {
    let mut rng = Rng::new(seed);
    let count = if rng.range(0, 3) == 0 { 5 } else { 3 };
    let disks =
        if rng.range(0, 2) == 0 { vec![Disk::default(); count] } else { divergent_disks(&mut rng, count) };
    let (mut ours, mut theirs) = (Ours::new(&disks), Theirs::new(&disks));
    let mut cuts = Cuts::new();
    let mut story = Vec::new();
    let mut before = ours.views();
    for number in 0..EVENTS {
        let leaders: Vec<Node> = (0..count).filter(|node| before[*node].role == Role::Leader).collect();
        let leader = (!leaders.is_empty()).then(|| leaders[below(&mut rng, leaders.len())]);
        let event = random_event(&mut rng, count, number, leader);
        let old_cuts = cuts.clone();
        if let Event::Cut(new) = &event {
            cuts = new.clone();
        }
        story.push(format!("{event:?}"));
        let answers =
            (play(&mut ours, &event, &old_cuts, &cuts), play(&mut theirs, &event, &old_cuts, &cuts));
        let (after, mut other) = (comparable(ours.views()), comparable(theirs.views()));
        forget_news_from_votes(&after, &mut other);
        let story = || format!("seed {seed}:\n  {}", story.join("\n  "));
        assert_eq!(answers.0, answers.1, "only one of them took the write; {}", story());
        let may_part = is_one_way(&cuts) || only_terms_differ(&after, &other);
        if after != other && !cuts.is_empty() && may_part {
            assert!(only_progress_differs(&after, &other), "{after:?}\n{other:?}\n{}", story());
            seen.parted += 1;
            return;
        }
        for (node, (our, their)) in after.iter().zip(&other).enumerate() {
            assert_eq!(our, their, "node {node} (ours, theirs) with the cuts {cuts:?}; {}", story());
        }
        seen.note(&event, &before, &after);
        before = after;
    }
}

/// Compares which nodes are elected or step down, the entries in each log, and the commit indexes.
#[test]
fn clusters_come_to_the_same_logs() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse().expect("a number"));
    let schedules: u64 = number("KEVA_ORACLE_SCHEDULES").unwrap_or(SCHEDULES_DEFAULT);
    let first: u64 = number("KEVA_ORACLE_SEED").unwrap_or(1);
    let mut seen = Seen::default();
    for seed in first..first + schedules {
        run(seed, &mut seen);
    }
    println!("{schedules} schedules of {EVENTS} events: {seen:?}");
    let Seen { leaders, commits, cut_tails, two_leaders, hopeless_campaigns, step_downs, parted } = seen;
    assert!(parted <= schedules / 10, "too many schedules were not compared to their end: {parted}");
    let least = [leaders, commits, cut_tails, two_leaders, hopeless_campaigns, step_downs].into_iter().min();
    assert!(schedules < 500 || least > Some(50), "too little happened: {least:?}");
}
