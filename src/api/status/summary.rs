//! The cluster's status in words: whether it works, how many failures it would survive, and what needs attention.
//!
//! `keva status` merges the problems in the reports of two nodes by the phrases `, or cut off`, ` the leader for `,
//! ` catch up on `, ` hangs, ` and ` vote yet`. Keep these phrases.

use crate::api::keys::waiting;
use crate::api::status::view::{Member, MemberState, NodeView};
use crate::config::host_and_port;
use crate::http::problem::Problem;
use crate::http::status::Status;
use crate::peer::two_clusters;
use crate::replica::bootstrap::describe;
use crate::replica::io::{MemberStatus, RoleName};

/// The status as one node sees it. The leader has the most complete view.
pub(crate) struct Summary {
    pub(crate) text: String,
    /// The number of further node failures that the cluster would survive. `None`: reads and writes do not work.
    pub(crate) spare: Option<usize>,
    /// Reads and writes work, but one more failure stops them. A single node is not degraded: it never had a reserve.
    pub(crate) is_degraded: bool,
    /// Sentences without a final period. Empty if all is well.
    pub(crate) problems: Vec<String>,
    /// Harmless observations, in the same form.
    pub(crate) notes: Vec<String>,
}

impl Summary {
    pub(crate) fn of(view: &NodeView<'_>) -> Summary {
        let (status, members) = (&view.status, &view.members);
        let (count, quorum) = (view.voters().count(), view.voters().count() / 2 + 1);
        let is_up = |member: &&Member<'_>| member.is_up();
        let there = view.voters().filter(is_up).count();
        let writable = || view.voters().filter(is_up).filter(|voter| !voter.trouble.refuses);
        let slow: Vec<&str> =
            writable().filter(|it| it.trouble.lag.is_some()).map(|it| it.identity).collect();
        let keeping_up = writable().count() - slow.len();
        let ready = view.voters().filter(|voter| voter.counts()).count();
        let has_leader =
            members.iter().any(|member| Some(member.number) == status.leader && member.connected);
        // A leader with a full disk stays the leader if no other node has space.
        let has_space = !(status.leader_is_full || (status.role == RoleName::Leader && status.is_full));
        let separated = separated(view);
        let out_of_memory = || members.iter().filter(|member| member.trouble.is_out_of_memory);
        let has_memory = out_of_memory().next().is_none();
        let works = keeping_up >= quorum && has_leader && has_space && has_memory && separated.is_empty();
        let spare = works.then(|| ready.saturating_sub(quorum));
        let is_degraded = spare == Some(0) && count > 1;
        let (refused, mut notes) = non_members(view);
        notes.extend(spares(view));
        let text = match spare {
            None if !separated.is_empty() => format!(
                "reads and writes do not work: {} continued without this cluster (keva recover)",
                separated.join(", ")
            ),
            None if let Some(wait) = waiting::for_founding(view) => {
                format!("reads and writes do not work: this node has no cluster yet; {wait}")
            }
            None if keeping_up >= quorum && has_leader && has_space => {
                String::from("reads work, writes that add data do not: a node has reached its memory limit")
            }
            None if keeping_up + slow.len() >= quorum && has_leader && has_space => {
                format!("reads work, writes wait for {} to catch up", slow.join(" and "))
            }
            None if there >= quorum && has_leader => {
                String::from("reads work, writes do not: the disks of too many nodes are full")
            }
            None if there < quorum => {
                format!(
                    "reads and writes do not work: {there} of {count} nodes answer, and {quorum} are needed"
                )
            }
            None if !status.awaits.is_empty() => {
                let missing = status.awaits.join(", ");
                format!(
                    "reads and writes do not work yet: the first start waits up to 30 seconds for {missing}"
                )
            }
            None if status.member_status == MemberStatus::New && status.configuration_index.0 == 0 => {
                String::from("reads and writes do not work: this node has no cluster yet")
            }
            None => String::from("reads and writes do not work: the nodes have no leader yet"),
            Some(_) if is_degraded => {
                String::from("degraded: reads and writes work, but losing 1 more node stops them")
            }
            Some(0) => String::from("healthy: reads and writes work, but depend on one node"),
            Some(spare) => {
                let nodes = if spare == 1 { "node" } else { "nodes" };
                format!("healthy: reads and writes work, and would survive the loss of {spare} more {nodes}")
            }
        };
        let is_elsewhere = |name: &str| separated.contains(&name) || view.relatives.contains(&name);
        let down = members.iter().filter(|member| !member.connected && member.state != MemberState::Lost);
        let down = down.filter(|member| !is_elsewhere(member.identity));
        let mut problems: Vec<String> = down.map(|member| absence(member, members)).collect();
        if !separated.is_empty() {
            problems.push(recovery_choice(view, &separated));
        }
        let relatives = view.relatives.iter().filter(|name| !separated.contains(name)).copied();
        let relatives = relatives.collect::<Vec<&str>>().join(", ");
        problems.extend(Some(two_clusters(&relatives)).filter(|_| !relatives.is_empty()));
        problems.extend(refused);
        problems.extend(members.iter().filter(|member| member.connected).filter_map(|it| trouble(view, it)));
        problems.extend(out_of_memory().map(|Member { identity, .. }| {
            format!("{identity} has reached its memory limit: delete keys, or give it more memory (see memory_max in keva.toml)")
        }));
        let own = view.own_identity();
        problems
            .extend(status.join_error.map(|it| format!("{own} cannot join the cluster: {}", describe(it))));
        let certificate = view.certificate.and_then(|certificate| certificate.problem(view.second));
        problems.extend(certificate.map(|problem| format!("the certificate of {own} {problem}")));
        if status.leader_is_full && status.leader != Some(status.id) {
            problems.push(String::from("the leader's disk is full"));
        }
        let learners = members.iter().filter(|member| member.state == MemberState::Joining);
        let learners = learners.map(|member| member.identity);
        let new = Some(own)
            .filter(|_| status.member_status == MemberStatus::New && status.configuration_index.0 > 0);
        problems.extend(learners.chain(new).map(|name| waiting::for_vote(view, name)));
        Summary { text, spare, is_degraded, problems, notes }
    }
}

/// The members on which `keva recover` has created a new cluster.
fn separated<'a>(view: &NodeView<'a>) -> Vec<&'a str> {
    let members = view.members.iter().filter(|member| view.status.separated.contains(&member.number));
    members.map(|member| member.identity).collect()
}

/// Explains both options, because only the operator can decide which cluster continues.
fn recovery_choice(view: &NodeView<'_>, separated: &[&str]) -> String {
    let there = separated.join(", ");
    format!(
        "keva recover has made a new cluster from the data of {there}, so this cluster answers stale reads only. To keep the \
         cluster of {there}: stop Keva on all nodes of this cluster, save the keys if you may need them (keva backup \
         --working-directory DIRECTORY FILE), empty the working directories, and start the nodes again; they then join. To \
         keep this cluster instead: {}{}",
        if view.has_majority() { "" } else { "start a majority of its voters, then run " },
        removal(view, separated)
    )
}

/// The command that removes the separated members. It names an endpoint: the default ones may reach the other cluster.
fn removal(view: &NodeView<'_>, separated: &[&str]) -> String {
    let asked = view.status.leader.unwrap_or(view.status.id);
    let asked = view.members.iter().find(|member| member.number == asked);
    let endpoint = asked.map_or_else(String::new, |member| {
        format!(" --endpoint {}", host_and_port(member.address, member.user_port))
    });
    let commands = separated.iter().map(|name| format!("keva remove {name}{endpoint}"));
    commands.collect::<Vec<String>>().join(" && ")
}

/// The response to a request that needs consensus, after `keva recover` may have replaced this cluster.
#[must_use]
pub fn given_up(view: &NodeView<'_>) -> Problem {
    let separated = separated(view);
    let there = separated.join(", ");
    let detail = format!(
        "the request had no effect: the cluster continued without this node (keva recover), so send it to {there}; to keep \
         this node's cluster instead, run: {}",
        removal(view, &separated)
    );
    Problem::new(Status::SERVICE_UNAVAILABLE, "given-up", detail)
}

/// Problems and notes about nodes that this node is configured to contact but that are not members. Membership is
/// defined by the log alone, so an outdated name in keva.toml is harmless.
fn non_members(view: &NodeView<'_>) -> (Vec<String>, Vec<String>) {
    let is_member = |name: &str| {
        view.members.iter().any(|member| member.identity == name) || view.relatives.contains(&name)
    };
    let (mut problems, mut notes, own) = (Vec::new(), Vec::new(), view.own_identity());
    for (name, refusal) in view.named.iter().filter(|(name, _)| !is_member(name)) {
        match refusal {
            Some(refusal) => problems.push(format!("{name} is not connected: {refusal}")),
            None if name.contains(':') => {}
            None => notes.push(format!(
                "keva.toml of {own} still names {name}, which is not a member; this is harmless"
            )),
        }
    }
    (problems, notes)
}

/// A note on the spares: learners that get no vote because the number of voters is odd.
fn spares(view: &NodeView<'_>) -> Option<String> {
    let is_spare = |member: &&Member<'_>| member.state == MemberState::Spare && member.is_up();
    let spares: Vec<&str> = view.members.iter().filter(is_spare).map(|spare| spare.identity).collect();
    let absent = view.voters().find(|voter| !voter.is_up()).map(|voter| voter.identity);
    let names = spares.join(" and ");
    Some(match (spares.len(), absent) {
        (0, _) => return None,
        // A removal is a write.
        (_, Some(_)) if !view.has_majority() => {
            format!("{names} cannot get a vote until a majority of the voters is back")
        }
        (1, Some(voter)) => format!("{names} is a spare; `keva remove {voter}` gives it {voter}'s vote"),
        (1, None) => {
            format!("{names} is a spare: it gets a vote when a voter is removed or a second spare joins")
        }
        (_, Some(voter)) => {
            format!("{names} are spares; `keva remove {voter}` gives one of them {voter}'s vote")
        }
        (_, None) => format!("{names} get votes once all voters have caught up"),
    })
}

fn absence(member: &Member<'_>, members: &[Member<'_>]) -> String {
    let name = member.identity;
    if let Some(refusal) = member.refusal {
        // The reason refers to nodes by ID. Show their names instead.
        let named = |text: String, node: &Member<'_>| text.replace(&node.number.to_string(), node.identity);
        return format!("{name} is not connected: {}", members.iter().fold(refusal.to_owned(), named));
    }
    match member.silent_ms {
        Some(silent_ms) => format!("{name} is down, or cut off, for {}", in_words(silent_ms)),
        None => format!("{name} is down, or cut off, since before this node started"),
    }
}

/// Why a connected member does not count toward fault tolerance.
fn trouble(view: &NodeView<'_>, member: &Member<'_>) -> Option<String> {
    let (name, status) = (member.identity, &view.status);
    if let Some(silent_ms) = member.trouble.silent_ms {
        return Some(format!("{name} has not answered the leader for {}", in_words(silent_ms)));
    }
    if member.is_full() || member.number == status.id && status.is_full {
        return Some(format!("the disk of {name} is full"));
    }
    let lag = member.trouble.lag.filter(|_| member.votes)?;
    Some(match status.leader == Some(member.number) {
        true => format!(
            "the disk of {name} hangs, and {name} does not count toward the majority until it has stored {lag} entries"
        ),
        false => {
            format!(
                "{name} has to catch up on {lag} entries, and does not count toward the majority until then; if this \
                 lasts, its disk or network is too slow"
            )
        }
    })
}

fn in_words(millis: u64) -> String {
    match millis / 1000 {
        0 => String::from("less than a second"),
        1 => String::from("1 second"),
        seconds @ ..120 => format!("{seconds} seconds"),
        seconds @ ..7_200 => format!("{} minutes", seconds / 60),
        seconds @ ..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
