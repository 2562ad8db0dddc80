//! The cluster's status in words: whether it works, and how many failures it would survive.

use crate::common::config::units::rough_duration;
use crate::common::limits::TOKEN_END_NOTICE_S;
use crate::node::api::status::links::failures_tolerated;
use crate::node::api::status::problems::{ClusterProblem, problems};
use crate::node::api::status::view::{Member, NodeView};
use crate::node::api::status::waiting;
use crate::node::replica::io::{MemberStatus, RoleName};

/// The maximum number of expiring tokens that the status names.
const EXPIRING_TOKENS_MAX: usize = 10;

/// The status as one node sees it. The leader has the most complete view.
pub(crate) struct Summary<'a> {
    pub(crate) text: String,
    /// The number of further node failures that the cluster would survive. `None`: reads and writes do not
    /// work.
    pub(crate) failures_tolerated: Option<usize>,
    /// Reads and writes work, but one more failure stops them. A cluster of one node does not count as degraded,
    /// because it never could survive a failure.
    pub(crate) is_degraded: bool,
    /// What needs the operator's attention. Empty if all is well.
    pub(crate) problems: Vec<ClusterProblem<'a>>,
    /// Observations and advice that raise no alarm: sentences without a final period.
    pub(crate) notes: Vec<String>,
}

impl<'a> Summary<'a> {
    pub(crate) fn of(view: &'a NodeView<'_>) -> Summary<'a> {
        let problems = problems(view);
        let notes = notes(view);
        if let Some(text) = outage(view) {
            return Summary { text, failures_tolerated: None, is_degraded: false, problems, notes };
        }

        let tolerated = failures_tolerated(view);
        let is_degraded = tolerated == 0 && view.voters().count() > 1;
        let text = if is_degraded {
            String::from("degraded: reads and writes work, but losing 1 more node stops them")
        } else if let Some(name) = problems.iter().find_map(ClusterProblem::node_in_danger) {
            format!("degraded: reads and writes work, but a restart of {name} can lose its data")
        } else if tolerated == 0 {
            String::from("healthy: reads and writes work, but depend on one node")
        } else {
            let nodes = if tolerated == 1 { "node" } else { "nodes" };
            format!("healthy: reads and writes work, and would survive the loss of {tolerated} more {nodes}")
        };
        Summary { text, failures_tolerated: Some(tolerated), is_degraded, problems, notes }
    }
}

/// Names the tokens that expire within a week, the earliest first.
fn note_on_expiring_tokens(view: &NodeView<'_>) -> Option<String> {
    let with_end = view.token_limits.iter().filter_map(|(name, limits)| Some((limits.ttl?, *name)));
    let mut expiring: Vec<(u64, &str)> = with_end.filter(|(ttl, _)| *ttl < TOKEN_END_NOTICE_S).collect();
    if expiring.is_empty() {
        return None;
    }

    expiring.sort_unstable();
    let mut names = Vec::new();
    for (ttl, name) in expiring.iter().take(EXPIRING_TOKENS_MAX) {
        let (number, unit) = rough_duration(*ttl);
        names.push(format!("{name} in {number} {unit}{}", if number == 1 { "" } else { "s" }));
    }
    if expiring.len() > names.len() {
        names.push(format!("and {} more", expiring.len() - names.len()));
    }
    Some(format!(
        "tokens expire soon: {}; root can extend one with keva access change NAME --expires TIME",
        names.join(", ")
    ))
}

/// What does not work, and why. `None`: reads and writes work.
fn outage(view: &NodeView<'_>) -> Option<String> {
    let separated = view.separated();
    if !separated.is_empty() {
        let names = separated.join(", ");
        return Some(format!(
            "reads and writes do not work: {names} continued without this cluster (keva recover)"
        ));
    }

    let leader = view.status.leader.and_then(|leader| view.member(leader));
    let has_leader = leader.is_some_and(|leader| leader.connected);
    let outage =
        if has_leader && view.has_majority() { outage_with_leader(view) } else { Some(full_outage(view)) };

    // A cluster that is not founded yet explains an outage best.
    if outage.is_some()
        && let Some(wait) = waiting::for_founding(view)
    {
        return Some(format!("reads and writes do not work: this node has no cluster yet; {wait}"));
    }
    outage
}

/// What does not work, although there is a leader and a majority answers. `None`: reads and writes work.
///
/// A leader confirms reads only after it has committed an entry. A follower without such an entry may just be behind,
/// so it speaks only of its own reads.
fn outage_with_leader(view: &NodeView<'_>) -> Option<String> {
    let writes = write_outage(view);
    let name = view.own_identity();
    let lacks_commit = view.member(view.status.id).is_some_and(|own| own.lacks_commit_in_term);
    if !lacks_commit {
        return Some(format!("reads work, {}", writes?));
    }
    if view.status.role != RoleName::Leader {
        return Some(format!("reads do not work at {name}, and {}", writes?));
    }
    Some(format!(
        "reads and writes do not work: no majority has stored an entry of the new leader {name} yet"
    ))
}

/// What is wrong with writes, as the end of a sentence about reads. `None`: they work.
fn write_outage(view: &NodeView<'_>) -> Option<String> {
    let status = &view.status;
    let writable = || view.voters().filter(|voter| voter.is_up() && !voter.is_full());

    // A leader with a full disk stays the leader if no other node has space.
    let leads_with_full_disk = status.role == RoleName::Leader && status.is_full;
    let is_leader_full = status.leader_is_full || leads_with_full_disk;
    if is_leader_full || writable().count() < view.quorum() {
        let cause = match view.without_files().next() {
            Some(member) => format!("files of {} were deleted", member.identity),
            None => String::from("the disks of too many nodes are full"),
        };
        return Some(format!("writes do not: {cause}"));
    }

    let behind = writable().filter(|voter| voter.trouble.lag.is_some());
    let behind: Vec<&str> = behind.map(|voter| voter.identity).collect();
    let caught_up_count = writable().count() - behind.len();
    if caught_up_count < view.quorum() {
        return Some(format!("writes wait for {} to catch up", behind.join(" and ")));
    }

    if view.members.iter().any(|member| member.trouble.is_out_of_memory) {
        let text = "writes that add data do not: a node has reached its memory limit";
        return Some(String::from(text));
    }
    None
}

/// Why nothing works: there is no majority, or no leader.
fn full_outage(view: &NodeView<'_>) -> String {
    let status = &view.status;
    let damaged = view.with_lost_writes().filter(|member| member.votes);
    let damaged: Vec<&str> = damaged.map(|voter| voter.identity).collect();
    if !view.has_majority() {
        let up = view.voters().filter(|voter| voter.is_up()).count();
        let voters = view.voters().count();
        let quorum = view.quorum();
        format!("reads and writes do not work: {up} of {voters} voters answer, and a majority needs {quorum}")
    } else if !damaged.is_empty() {
        let names = damaged.join(", ");
        format!("reads and writes do not work: the nodes wait for a leader with the writes that {names} lost")
    } else if !status.awaits.is_empty() {
        let missing = status.awaits.join(", ");
        format!("reads and writes do not work yet: the first start waits for {missing}")
    } else if status.member_status == MemberStatus::New && status.configuration_index.0 == 0 {
        String::from("reads and writes do not work: this node has no cluster yet")
    } else {
        String::from("reads and writes do not work: the nodes have no leader yet")
    }
}

fn notes(view: &NodeView<'_>) -> Vec<String> {
    let own_name = view.own_identity();
    let mut notes = Vec::from_iter(note_on_expiring_tokens(view));

    // Membership is defined by the log alone, so an outdated name in keva.toml is harmless.
    for (name, refusal) in view.non_members() {
        let is_address = name.contains(':');
        if refusal.is_none() && !is_address {
            notes.push(format!(
                "keva.toml of {own_name} still names {name}, which is not a member; this is harmless"
            ));
        }
    }

    let spares: Vec<&str> = view.spares().map(|spare| spare.identity).collect();
    if !spares.is_empty() {
        notes.push(note_on_spares(view, &spares));
    }

    let awaits_vote =
        |member: &Member<'_>| matches!(member.status, MemberStatus::Learner | MemberStatus::Spare);
    if view.voters().count() == 2 && !view.members.iter().any(awaits_vote) {
        notes.push(String::from(
            "only two nodes vote, so the loss of either stops reads and writes: add a third node; see keva help cluster",
        ));
    }

    if let Some(patience) = view.patience()
        && patience.is_raised
    {
        let tenths = patience.wait_ms / 100;
        notes.push(format!(
            "{own_name} waits {}.{} s before it replaces a silent leader, because a leader or a link has \
             stalled in the last minutes",
            tenths / 10,
            tenths % 10
        ));
    }

    if view.status.can_upgrade {
        notes.push(String::from(
            "all nodes support newer formats; `keva upgrade` turns them on, with no way back to an older Keva",
        ));
    }
    notes
}

/// The note that says when the spares (learners held back to keep the number of voters odd) get a vote.
fn note_on_spares(view: &NodeView<'_>, spares: &[&str]) -> String {
    let names = spares.join(" and ");
    if let Some(absent) = view.voters().find(|voter| !voter.is_up()) {
        note_on_absent_voter(view, spares, absent.identity)
    } else if spares.len() == 1 {
        format!("{names} is a spare: it gets a vote when a voter is removed or a second spare joins")
    } else {
        format!("{names} get votes once all voters have caught up")
    }
}

/// The note that says how a spare (a learner held back to keep the number of voters odd) can take over the vote of the
/// unreachable `voter`.
fn note_on_absent_voter(view: &NodeView<'_>, spares: &[&str], voter: &str) -> String {
    let names = spares.join(" and ");
    if !view.has_majority() {
        // A removal is a write.
        format!("{names} cannot get a vote until a majority of the voters is back")
    } else if spares.len() == 1 {
        format!("{names} is a spare; `keva remove {voter}` gives it {voter}'s vote")
    } else {
        format!("{names} are spares; `keva remove {voter}` gives one of them {voter}'s vote")
    }
}
