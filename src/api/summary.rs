//! The cluster in a sentence, for people: whether it works, what the next failure does, and what needs to be seen to.

use crate::api::view::{Member, MemberState, NodeView};
use crate::config::host_and_port;
use crate::http::problem::Problem;
use crate::http::response::Response;
use crate::http::status::Status;
use crate::peer::two_clusters;
use crate::replica::bootstrap::describe;
use crate::replica::io::{MemberStatus, RoleName};

/// See the module's text. It is what one node knows; the leader knows best.
pub(super) struct Summary {
    pub(super) text: String,
    /// How many more nodes may fail. `None`: reads and writes do not work.
    pub(super) spare: Option<usize>,
    /// Each a sentence without an end. None: all is well.
    pub(super) problems: Vec<String>,
    /// What is good to know and does no harm, in the same form.
    pub(super) notes: Vec<String>,
}

impl Summary {
    pub(super) fn of(view: &NodeView<'_>) -> Summary {
        let (status, members) = (&view.status, &view.members);
        let (count, quorum) = (view.voters().count(), view.voters().count() / 2 + 1);
        let is_there = |member: &&Member<'_>| member.is_there();
        let there = view.voters().filter(is_there).count();
        let takers = || view.voters().filter(is_there).filter(|voter| !voter.trouble.refuses);
        let slow: Vec<&str> = takers().filter(|it| it.trouble.lag.is_some()).map(|it| it.identity).collect();
        let able = takers().count() - slow.len();
        let ready = view.voters().filter(|voter| voter.counts()).count();
        let has_leader =
            members.iter().any(|member| Some(member.number) == status.leader && member.connected);
        // A leader whose disk is full leads on when nobody else has space.
        let has_space = !(status.leader_is_full || (status.role == RoleName::Leader && status.is_full));
        let separated = separated(view);
        let out_of_memory = || members.iter().filter(|member| member.trouble.is_out_of_memory);
        let has_memory = out_of_memory().next().is_none();
        let works = able >= quorum && has_leader && has_space && has_memory && separated.is_empty();
        let spare = works.then(|| ready.saturating_sub(quorum));
        let (refused, mut notes) = strangers(view);
        notes.extend(spares(view));
        let text = match spare {
            None if !separated.is_empty() => format!(
                "reads and writes do not work: {} went on without this cluster (keva recover)",
                separated.join(", ")
            ),
            None if able >= quorum && has_leader && has_space => {
                String::from("reads work, writes that add data do not: a node has no memory for more")
            }
            None if able + slow.len() >= quorum && has_leader && has_space => {
                format!("reads work, writes wait for {} to catch up", slow.join(" and "))
            }
            None if there >= quorum && has_leader => {
                String::from("reads work, writes do not: the disks of too many nodes are full")
            }
            None if there < quorum => format!(
                "reads and writes do not work: {there} of {count} nodes answer, and {quorum} are needed"
            ),
            None if !status.awaits.is_empty() => {
                let missing = status.awaits.join(", ");
                format!(
                    "reads and writes do not work yet: the first start waits up to 30 seconds for {missing}"
                )
            }
            None if status.standing == MemberStatus::New && status.configuration_index.0 == 0 => {
                let advice = "; where all are new and started with --join, restart one, and only one, with no option but \
                              --working-directory, and then again as before";
                // Where somebody has a cluster, this node would found one of its own.
                let advice = if refused.is_empty() && status.is_among_new { advice } else { "" };
                format!("reads and writes do not work: this node has no cluster yet{advice}")
            }
            None => String::from("reads and writes do not work: the nodes have no leader yet"),
            Some(0) => String::from("reads and writes work; the next failure of a node stops them"),
            Some(1) => String::from("reads and writes work; 1 more node may fail"),
            Some(spare) => format!("reads and writes work; {spare} more nodes may fail"),
        };
        let is_elsewhere = |name: &str| separated.contains(&name) || view.relatives.contains(&name);
        let down = members.iter().filter(|member| !member.connected && member.state != MemberState::Lost);
        let down = down.filter(|member| !is_elsewhere(member.identity));
        let mut problems: Vec<String> = down.map(|member| absence(member, members)).collect();
        if !separated.is_empty() {
            problems.push(choice(view, &separated));
        }
        let relatives = view.relatives.iter().filter(|name| !separated.contains(name)).copied();
        let relatives = relatives.collect::<Vec<&str>>().join(", ");
        problems.extend(Some(two_clusters(&relatives)).filter(|_| !relatives.is_empty()));
        problems.extend(refused);
        problems.extend(members.iter().filter(|member| member.connected).filter_map(|it| trouble(view, it)));
        problems.extend(out_of_memory().map(|Member { identity, .. }| {
            format!("{identity} has reached its limit of memory: delete keys, or give it more (memory_max in keva.toml)")
        }));
        let own = view.own_identity();
        problems
            .extend(status.join_error.map(|it| format!("{own} cannot join the cluster: {}", describe(it))));
        let certificate = view.certificate.and_then(|certificate| certificate.problem(view.second));
        problems.extend(certificate.map(|problem| format!("the certificate of {own} {problem}")));
        if status.leader_is_full && status.leader != Some(status.id) {
            problems.push(String::from("the leader's disk is full"));
        }
        let copies = members.iter().filter(|member| member.state == MemberState::Joining);
        let copies = copies.map(|member| member.identity);
        let new =
            Some(own).filter(|_| status.standing == MemberStatus::New && status.configuration_index.0 > 0);
        problems.extend(copies.chain(new).map(|name| match count {
            1 => format!("{name} has a copy and no vote: start a third node, and both get theirs"),
            _ => format!("{name} does not vote yet, and so does not count when another node fails"),
        }));
        Summary { text, spare, problems, notes }
    }
}

/// The members of whose data new clusters were made.
fn separated<'a>(view: &NodeView<'a>) -> Vec<&'a str> {
    let members = view.members.iter().filter(|member| view.status.separated.contains(&member.number));
    members.map(|member| member.identity).collect()
}

/// Which cluster is to go on is for people to say.
fn choice(view: &NodeView<'_>, separated: &[&str]) -> String {
    let there = separated.join(", ");
    format!(
        "keva recover has made a new cluster of the data of {there}, so this one answers stale reads only. To go on with the \
         cluster of {there}, stop Keva on all nodes of this one, save the keys if you may need them (keva backup \
         --working-directory DIRECTORY FILE), and empty the working directory; then start them again, and they join. To go on \
         with this one instead: {}",
        removal(view, separated)
    )
}

/// The command for that. The usual endpoints may lead to the other cluster.
fn removal(view: &NodeView<'_>, separated: &[&str]) -> String {
    let asked = view.status.leader.unwrap_or(view.status.id);
    let asked = view.members.iter().find(|member| member.number == asked);
    let endpoint = asked.map_or_else(String::new, |member| {
        format!(" --endpoint {}", host_and_port(member.address, member.user_port))
    });
    let commands = separated.iter().map(|name| format!("keva remove {name}{endpoint}"));
    commands.collect::<Vec<String>>().join(" && ")
}

/// The answer to a request that needs a cluster, while another one may have taken the place of this one.
#[must_use]
pub fn given_up(view: &NodeView<'_>) -> Response {
    let separated = separated(view);
    let there = separated.join(", ");
    let detail = format!(
        "the request had no effect: the cluster went on without this node (keva recover), so send it to {there}; to go on with \
         this node's cluster instead, run: {}",
        removal(view, &separated)
    );
    Problem::new(Status::SERVICE_UNAVAILABLE, "given-up", detail).to_response()
}

/// Those that this node was told of and that are no members: what is wrong with them, and whom its file names without need.
/// The members are written in the log alone.
fn strangers(view: &NodeView<'_>) -> (Vec<String>, Vec<String>) {
    let is_member = |name: &str| {
        view.members.iter().any(|member| member.identity == name) || view.relatives.contains(&name)
    };
    let (mut problems, mut notes, own) = (Vec::new(), Vec::new(), view.own_identity());
    for (name, refusal) in view.named.iter().filter(|(name, _)| !is_member(name)) {
        match refusal {
            Some(refusal) => problems.push(format!("{name} is not connected: {refusal}")),
            None if name.contains(':') => {}
            None => notes.push(format!(
                "keva.toml of {own} still names {name}, which is no member; that does no harm"
            )),
        }
    }
    (problems, notes)
}

/// What nodes are for that wait for a vote while there is an odd number of them.
fn spares(view: &NodeView<'_>) -> Option<String> {
    let is_spare = |member: &&Member<'_>| member.state == MemberState::Spare && member.is_there();
    let spares: Vec<&str> = view.members.iter().filter(is_spare).map(|spare| spare.identity).collect();
    let absent = view.voters().find(|voter| !voter.is_there()).map(|voter| voter.identity);
    Some(match (&spares[..], absent) {
        ([], _) => return None,
        ([spare], Some(voter)) => {
            format!("{spare} is a spare; `keva remove {voter}` gives it {voter}'s vote")
        }
        ([spare], None) => {
            format!("{spare} is a spare: it gets a vote when a voter is removed, or with a second spare")
        }
        (_, Some(voter)) => {
            format!(
                "{} are spares; `keva remove {voter}` gives one of them {voter}'s vote",
                spares.join(" and ")
            )
        }
        (_, None) => format!("{} get votes once all voters have everything", spares.join(" and ")),
    })
}

fn absence(member: &Member<'_>, members: &[Member<'_>]) -> String {
    if let Some(refusal) = member.refusal {
        // Nodes name one another by their numbers.
        let named = |text: String, node: &Member<'_>| text.replace(&node.number.to_string(), node.identity);
        return format!(
            "{} is not connected: {}",
            member.identity,
            members.iter().fold(refusal.to_owned(), named)
        );
    }
    match member.silent_ms {
        Some(silent_ms) => {
            format!("{} is down, or cut off, for {}", member.identity, in_words(silent_ms))
        }
        None => format!("{} is down, or cut off, since before this node started", member.identity),
    }
}

/// Why a member does not count although it is connected.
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
        true => {
            format!("the disk of {name} hangs, and {name} does not count until it has stored {lag} entries")
        }
        false => format!(
            "{name} has to catch up on {lag} entries, and does not count until then; if that lasts, its disk or its network is too slow"
        ),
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
