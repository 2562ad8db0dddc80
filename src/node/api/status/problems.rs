//! What needs the operator's attention: each problem with a sentence for people and a code for programs.

use serde::Serialize;

use crate::common::config::host_and_port;
use crate::node::api::status::links::missing_links;
use crate::node::api::status::view::{Member, NodeView};
use crate::node::api::status::waiting;
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::peer::two_clusters;
use crate::node::replica::cluster::bootstrap::describe;
use crate::node::replica::io::MemberStatus;

/// The kind of a problem. Programs rely on these names, `keva status` among them, so they never change. Add a
/// new one to `help/monitoring.md` and `api/openapi.json`.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Debug)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(crate) enum ProblemCode {
    NodeDown,
    ConnectionRefused,
    NodeSilent,
    NodeBehind,
    NoVoteYet,
    CannotJoin,
    DiskFull,
    LeaderDiskFull,
    DiskHangs,
    FilesLost,
    OutOfMemory,
    CertificateInvalid,
    ClusterReplaced,
    TwoClusters,
    LinkDown,
    RunsTwice,
    DirectoryReplaced,
    CertificateUnusable,
    WritesLost,
}

/// One problem, as `/v1/cluster` shows it.
#[derive(Serialize, Debug)]
pub(crate) struct ClusterProblem<'a> {
    code: ProblemCode,
    /// The name of the node that has the problem. `None`: it is not about one node.
    node: Option<&'a str>,
    /// The description for people: a sentence without a final period.
    pub(crate) text: String,
}

impl<'a> ClusterProblem<'a> {
    fn of_node(code: ProblemCode, node: &'a str, text: String) -> ClusterProblem<'a> {
        ClusterProblem { code, node: Some(node), text }
    }

    /// The node that still counts toward the majority, but must not be restarted.
    pub(super) fn node_in_danger(&self) -> Option<&'a str> {
        if matches!(self.code, ProblemCode::RunsTwice | ProblemCode::DirectoryReplaced) {
            self.node
        } else {
            None
        }
    }

    fn of_cluster(code: ProblemCode, text: String) -> ClusterProblem<'a> {
        ClusterProblem { code, node: None, text }
    }
}

/// All problems that this node knows of. Empty if all is well.
pub(crate) fn problems<'a>(view: &'a NodeView<'_>) -> Vec<ClusterProblem<'a>> {
    let mut problems = absent_members(view);
    problems.extend(other_clusters(view));

    for (name, refusal) in view.non_members() {
        if let Some(refusal) = refusal {
            problems.push(refused(name, refusal));
        }
    }

    problems.extend(view.with_lost_writes().filter_map(|member| lost_writes(view, member)));
    problems.extend(troubled_members(view));
    problems.extend(view.members.iter().filter_map(second_process));
    problems.extend(view.members.iter().filter_map(replaced_directory));
    problems.extend(view.members.iter().filter_map(unusable_certificate));
    problems.extend(missing_links(view).into_iter().map(link_down));
    problems.extend(own_problems(view));
    problems.extend(missing_votes(view));
    problems
}

/// The members that are not connected, unless they are being replaced or belong to another cluster now.
fn absent_members<'a>(view: &NodeView<'a>) -> Vec<ClusterProblem<'a>> {
    let separated = view.separated();
    let mut problems = Vec::new();
    for member in &view.members {
        let is_elsewhere = separated.contains(&member.identity) || view.relatives.contains(&member.identity);
        if !member.connected && !member.is_lost && !is_elsewhere {
            problems.push(absence(view, member));
        }
    }
    problems
}

fn absence<'a>(view: &NodeView<'_>, member: &Member<'a>) -> ClusterProblem<'a> {
    let name = member.identity;
    if member.runs_without_data && !view.has_majority() {
        let text = format!(
            "{name} runs, but has lost its data, and can join again only through a majority. If too few nodes \
             have their data: stop all nodes, and run keva recover where the data is; see keva help recovery"
        );
        return ClusterProblem::of_node(ProblemCode::NodeDown, name, text);
    }
    if let Some(refusal) = member.refusal {
        return refused(name, refusal);
    }

    let text = match member.down_ms {
        Some(down_ms) => format!("{name} is down, or cut off, for {}", in_words(down_ms)),
        None => format!("{name} is down, or cut off, since before this node started"),
    };
    ClusterProblem::of_node(ProblemCode::NodeDown, name, text)
}

fn refused<'a>(name: &'a str, refusal: &str) -> ClusterProblem<'a> {
    let text = format!("{name} is not connected: {refusal}");
    ClusterProblem::of_node(ProblemCode::ConnectionRefused, name, text)
}

fn link_down<'a>([one, other]: [&str; 2]) -> ClusterProblem<'a> {
    let text = format!(
        "the link between {one} and {other} is down: check that each can reach the other's keva_port"
    );
    ClusterProblem::of_cluster(ProblemCode::LinkDown, text)
}

/// The clusters that `keva recover` has made from the same data.
fn other_clusters<'a>(view: &NodeView<'a>) -> Vec<ClusterProblem<'a>> {
    let mut problems = Vec::new();

    let separated = view.separated();
    if !separated.is_empty() {
        let text = recovery_choice(view, &separated);
        problems.push(ClusterProblem::of_cluster(ProblemCode::ClusterReplaced, text));
    }

    let mut relatives = view.relatives.clone();
    relatives.retain(|name| !separated.contains(name));
    if !relatives.is_empty() {
        let text = two_clusters(&relatives.join(", "));
        problems.push(ClusterProblem::of_cluster(ProblemCode::TwoClusters, text));
    }
    problems
}

/// The advice after `keva recover` has split the cluster: how to keep the new cluster, and how to keep this one. Only
/// the operator can decide which one continues.
fn recovery_choice(view: &NodeView<'_>, separated: &[&str]) -> String {
    let names = separated.join(", ");
    let first_step = if view.has_majority() { "" } else { "start a majority of its voters, then run " };
    let command = removal(view, separated);
    format!(
        "keva recover has made a new cluster from the data of {names}, so this cluster answers stale reads \
         only. To keep the cluster of {names}: stop Keva on all nodes of this cluster, save the keys if you \
         may need them (keva backup --working-directory DIRECTORY FILE), empty the working directories, and \
         start the nodes again; they then join. To keep this cluster instead: {first_step}{command}"
    )
}

/// The command that removes the members on which `keva recover` has created a new cluster. It names an endpoint,
/// because the default endpoints may reach that new cluster.
fn removal(view: &NodeView<'_>, separated: &[&str]) -> String {
    let contact = view.status.leader.unwrap_or(view.status.id);
    let endpoint = match view.member(contact) {
        Some(member) => format!(" --endpoint {}", host_and_port(member.address, member.user_port)),
        None => String::new(),
    };

    let commands: Vec<String> =
        separated.iter().map(|name| format!("keva remove {name}{endpoint}")).collect();
    commands.join(" && ")
}

/// The response to a request that needs consensus, after `keva recover` may have replaced this cluster.
#[must_use]
pub(crate) fn given_up(view: &NodeView<'_>) -> Problem {
    let separated = view.separated();
    let names = separated.join(", ");
    let command = removal(view, &separated);
    let detail = format!(
        "the request had no effect: the cluster continued without this node (keva recover), so send it to \
         {names}; to keep this node's cluster instead, run: {command}"
    );
    Problem::new(Status::SERVICE_UNAVAILABLE, "given-up", detail)
}

/// The members that are silent, behind, or out of disk space or memory.
fn troubled_members<'a>(view: &NodeView<'a>) -> Vec<ClusterProblem<'a>> {
    let connected = view.members.iter().filter(|member| member.connected);
    let mut problems: Vec<_> = connected.filter_map(|member| trouble(view, member)).collect();

    for member in &view.members {
        if member.trouble.is_out_of_memory {
            let name = member.identity;
            let text = format!(
                "{name} has reached its memory limit: delete keys, or give it more memory (see memory_max in \
                 keva.toml)"
            );
            problems.push(ClusterProblem::of_node(ProblemCode::OutOfMemory, name, text));
        }
    }
    problems
}

/// Why a connected member does not count toward fault tolerance. A disk that hangs shows as lag, so it is
/// noticed only at the next write.
fn trouble<'a>(view: &NodeView<'_>, member: &Member<'a>) -> Option<ClusterProblem<'a>> {
    let name = member.identity;
    if member.has_lost_files {
        return Some(lost_files(view, name));
    }
    if let Some(silent_ms) = member.trouble.silent_ms {
        let text = match view.status.leader {
            Some(_) => format!("{name} has not answered the leader for {}", in_words(silent_ms)),
            None => format!("{name} has not answered this node for {}", in_words(silent_ms)),
        };
        return Some(ClusterProblem::of_node(ProblemCode::NodeSilent, name, text));
    }

    let is_own_disk_full = member.number == view.status.id && view.status.is_full;
    if member.is_full() || is_own_disk_full {
        let text = format!("the disk of {name} is full");
        return Some(ClusterProblem::of_node(ProblemCode::DiskFull, name, text));
    }

    if !member.votes {
        return None;
    }
    let lag = member.trouble.lag?;
    if view.status.leader == Some(member.number) {
        let text = format!(
            "the disk of {name} hangs, and {name} does not count toward the majority until it has stored \
             {lag} entries"
        );
        return Some(ClusterProblem::of_node(ProblemCode::DiskHangs, name, text));
    }
    let text = format!(
        "{name} has to catch up on {lag} entries, and does not count toward the majority until then; if this \
         lasts, its disk or network is too slow"
    );
    Some(ClusterProblem::of_node(ProblemCode::NodeBehind, name, text))
}

fn lost_files<'a>(view: &NodeView<'_>, name: &'a str) -> ClusterProblem<'a> {
    let next_step = if view.voters().all(|voter| voter.identity == name) {
        String::from("restore that backup")
    } else if let Some(behind) = view.without_files().find(|member| member.trouble.lag.is_some())
        && behind.identity != name
    {
        // Each repair needs a majority that can store its entries.
        format!("start it; but repair {} first, because it is behind", behind.identity)
    } else {
        String::from("start it; repair one node at a time")
    };
    let text = format!(
        "files of {name} were deleted, so it loses its data when it stops. First run keva backup FILE. Then \
         stop {name}, empty its working directory, and {next_step}; see keva help recovery"
    );
    ClusterProblem::of_node(ProblemCode::FilesLost, name, text)
}

/// A member whose disk has lost the end of its log, and where it can get those writes again.
fn lost_writes<'a>(view: &NodeView<'_>, member: &Member<'a>) -> Option<ClusterProblem<'a>> {
    let index = member.lost_index?;
    let absent = view.members.iter().filter(|other| !other.connected);
    let absent: Vec<&str> = absent.map(|other| other.identity).collect();
    let next_step = if view.status.leader.is_some() {
        String::from("It gets them again from the leader")
    } else if absent.is_empty() {
        String::from(
            "If the nodes stay without a leader, stop them all, and run keva recover on each to find the newest data; \
             see keva help recovery",
        )
    } else {
        let names = absent.join(", ");
        format!("Start {names}, which may have them. If that is impossible, see keva help recovery")
    };

    let name = member.identity;
    let text =
        format!("{name} has lost the end of its log, with the writes up to entry {index}. {next_step}");
    Some(ClusterProblem::of_node(ProblemCode::WritesLost, name, text))
}

fn second_process<'a>(member: &Member<'a>) -> Option<ClusterProblem<'a>> {
    let name = member.identity;
    let [accepted, refused] = member.runs_twice_at?;
    let text = format!(
        "{name} runs twice, on copies of one working directory. The process at {refused} is refused, but replaces \
         the one at {accepted} when that stops. Stop Keva on the cloned host; see keva help recovery"
    );
    Some(ClusterProblem::of_node(ProblemCode::RunsTwice, name, text))
}

fn replaced_directory<'a>(member: &Member<'a>) -> Option<ClusterProblem<'a>> {
    // If the old directory is gone too, it cannot be put back.
    if !member.is_directory_replaced || !member.connected || member.has_lost_files {
        return None;
    }
    let name = member.identity;
    let text = format!(
        "the working directory of {name} was replaced, but {name} still writes to the old one, so its next start \
         loses writes. First run keva backup FILE. Then put the old directory back, even while {name} runs; \
         see keva help cluster"
    );
    Some(ClusterProblem::of_node(ProblemCode::DirectoryReplaced, name, text))
}

fn unusable_certificate<'a>(member: &Member<'a>) -> Option<ClusterProblem<'a>> {
    if !member.has_unusable_certificate || !member.connected {
        return None;
    }
    let name = member.identity;
    let text = format!(
        "{name} cannot load its certificate_file or key_file, so it would not start again; its log has the cause"
    );
    Some(ClusterProblem::of_node(ProblemCode::CertificateUnusable, name, text))
}

/// What keeps this node from joining, from serving TLS, or from having its writes accepted.
fn own_problems<'a>(view: &'a NodeView<'_>) -> Vec<ClusterProblem<'a>> {
    let status = &view.status;
    let name = view.own_identity();
    let mut problems = Vec::new();

    if let Some(error) = status.join_error {
        let text = format!("{name} cannot join the cluster: {}", describe(error));
        problems.push(ClusterProblem::of_node(ProblemCode::CannotJoin, name, text));
    }
    if let Some(certificate) = view.certificate
        && let Some(problem) = certificate.problem(view.second)
    {
        let text = format!("the certificate of {name} {problem}");
        problems.push(ClusterProblem::of_node(ProblemCode::CertificateInvalid, name, text));
    }
    let has_leader_lost_files = view.without_files().any(|member| status.leader == Some(member.number));
    if status.leader_is_full && status.leader != Some(status.id) && !has_leader_lost_files {
        let text = String::from("the leader's disk is full");
        problems.push(ClusterProblem { code: ProblemCode::LeaderDiskFull, node: view.leader(), text });
    }
    problems
}

/// The learners that wait for a vote, and this node if it knows the cluster but is not a member yet.
fn missing_votes<'a>(view: &'a NodeView<'_>) -> Vec<ClusterProblem<'a>> {
    let learners = view.members.iter().filter(|member| member.status == MemberStatus::Learner);
    let mut names: Vec<&str> = learners.map(|learner| learner.identity).collect();
    let knows_cluster = view.status.configuration_index.0 > 0;
    if view.status.member_status == MemberStatus::New && knows_cluster {
        names.push(view.own_identity());
    }

    let problem = |name| ClusterProblem::of_node(ProblemCode::NoVoteYet, name, waiting::for_vote(view, name));
    names.into_iter().map(problem).collect()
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

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;
    use serde::de::value::U32Deserializer;
    use serde_json::Value;

    use super::*;

    /// All problem codes. Serde numbers the variants, so a new one cannot be missed here.
    fn all_codes() -> Vec<ProblemCode> {
        let variant = |number| ProblemCode::deserialize(U32Deserializer::<serde_json::Error>::new(number));
        (0..).map_while(|number| variant(number).ok()).collect()
    }

    #[test]
    fn every_code_is_documented() {
        let codes = serde_json::to_value(all_codes()).unwrap();
        let openapi: Value = serde_json::from_str(include_str!("../openapi.json")).unwrap();
        let schema = &openapi["components"]["schemas"]["ClusterProblem"];
        assert_eq!(schema["properties"]["code"]["examples"], codes);

        let help = include_str!("../../../help/monitoring.md");
        for code in codes.as_array().unwrap() {
            let row = format!("\n| `{}` | ", code.as_str().unwrap());
            assert!(help.contains(&row), "help/monitoring.md lacks {code}");
        }
    }
}
