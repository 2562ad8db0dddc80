//! `GET /readyz`, and the health of a node as text: its vote, disk space, snapshot and log.

use crate::common::content_type::TEXT;
use crate::node::api::failure::outcome_unknown;
use crate::node::api::status::summary::Summary;
use crate::node::api::status::view::NodeView;
use crate::node::api::status::waiting;
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::http::status::Status;
use crate::node::replica::cluster::bootstrap::describe;
use crate::node::replica::io::{MemberStatus, NotApplied, Outcome, ReplicaStatus, Reply};

/// The health of a node, as lines for people.
#[must_use]
pub fn health_lines(view: &NodeView<'_>) -> Vec<String> {
    let status = &view.status;
    let has_lost_files = view.without_files().any(|member| member.number == status.id);
    let disk = if has_lost_files { "files were deleted; see keva status" } else { disk_text(status) };

    let mut lines = Vec::new();
    lines.push(format!("votes: {}", vote_text(status.member_status)));
    lines.push(format!("disk: {disk}"));

    let snapshot_line = match status.snapshot {
        Some(snapshot) => format!("snapshot: up to entry {}, {} bytes", snapshot.last.index, snapshot.bytes),
        None => String::from("snapshot: none yet"),
    };
    lines.push(snapshot_line);
    if let Some(draft) = status.snapshot_draft {
        lines.push(format!("next snapshot: {} of {} bytes", draft.written, draft.bytes));
    }

    let first = status.log_start.index.next();
    let last = status.last_index;
    if first <= last {
        lines.push(format!("log: entries {first} to {last}"));
    } else {
        lines.push(format!("log: empty, the next entry is {first}"));
    }
    lines
}

fn vote_text(member_status: MemberStatus) -> &'static str {
    match member_status {
        MemberStatus::Voter => "yes",
        MemberStatus::Learner => "not yet, it is getting its data, or waits for a third node or a free vote",
        MemberStatus::Spare => "no, it is a spare until a voter is removed or a second spare joins",
        MemberStatus::ReadOnly => "no, its configuration says votes = false",
        MemberStatus::New => "not yet, it is new, or lost its data, and waits for the other nodes",
    }
}

fn disk_text(status: &ReplicaStatus) -> &'static str {
    if status.falls_behind {
        "full, even for replicated writes; make space on this node's disk; until then all but stale reads \
         get 503"
    } else if status.is_full && status.leader_is_full {
        "full, and so is the leader's: writes that need space are refused with 507"
    } else if status.is_full {
        "full; make space on this node's disk; until then writes that need space get 507"
    } else if status.leader_is_full {
        "has space, but the leader's is full: writes that need space are refused with 507"
    } else {
        "has space"
    }
}

/// The response to `GET /readyz`. `verbose` adds details, and the reason if the node is not ready.
#[must_use]
pub fn render_ready(verbose: bool, reply: &Reply, view: &NodeView<'_>) -> Response {
    if let Outcome::NotApplied(reason) = reply.outcome {
        return not_ready(reason, verbose, view).to_response();
    }
    if reply.outcome != Outcome::Reached {
        return outcome_unknown().to_response();
    }
    // With a stalled disk, the node may have caught up in memory only.
    if awaits_vote(view) || view.is_disk_stalled {
        return not_ready(NotApplied::NotReady, verbose, view).to_response();
    }

    let text = if verbose && let Some(leader) = view.leader() {
        format!("ok\nleader: {leader}\nlinearizable read: works\n{}\n", health_lines(view).join("\n"))
    } else {
        String::from("ok\n")
    };
    Response { revision: Some(reply.revision), ..Response::new(Status::OK, TEXT, text) }
}

/// `GET /readyz?strict`: fails in the same cases as `keva status --strict`. Only `verbose` names nodes, because
/// the request needs no token without it.
///
/// It can fail for a second after an election. Some problems, such as an expired certificate, show only on
/// the node that has them. Without `strict`, the route succeeds even on a full disk.
pub(super) fn check_cluster_health(verbose: bool, view: &NodeView<'_>) -> Result<(), Problem> {
    let Summary { text, failures_tolerated, problems, .. } = Summary::of(view);
    if failures_tolerated.is_some() && problems.is_empty() {
        return Ok(());
    }

    let mut detail = String::from("the cluster has a problem; keva status says which");
    if verbose {
        detail = text;
        for problem in &problems {
            detail += &format!("; {}", problem.text);
        }
    }
    Err(Problem::new(Status::SERVICE_UNAVAILABLE, "not-healthy", detail))
}

/// Whether this node is not ready because it still waits for its vote. A rolling restart or replacement must wait until
/// this node votes, so a learner is not ready. The exception is a cluster with one voter: there, the learner gets its
/// vote only together with a third node.
fn awaits_vote(view: &NodeView<'_>) -> bool {
    view.status.member_status == MemberStatus::Learner && view.voters().count() > 1
}

/// The error of a failed readiness check. Every reason is reported as 503 `not-ready`, which is the status that
/// readiness probes expect.
fn not_ready(reason: NotApplied, verbose: bool, view: &NodeView<'_>) -> Problem {
    if !verbose {
        let detail = "not ready; GET /readyz?verbose says why";
        return Problem::new(Status::SERVICE_UNAVAILABLE, "not-ready", detail);
    }
    if let Some(obstacle) = waiting::for_founding(view) {
        return Problem::new(Status::SERVICE_UNAVAILABLE, "not-ready", format!("not ready: {obstacle}"));
    }

    let leader = match view.leader() {
        Some(leader) => format!("the leader is {leader}"),
        None => String::from("no leader is known"),
    };
    let cause = cause(view);
    let why = match reason {
        NotApplied::NotReady | NotApplied::NoLeader if let Some(cause) = &cause => cause,
        NotApplied::Overloaded => "this node has too many pending requests",
        NotApplied::NoLeader => "a linearizable read was not confirmed by a leader in time",
        NotApplied::TooLate
        | NotApplied::LostPlace
        | NotApplied::DiskFull
        | NotApplied::OutOfMemory
        | NotApplied::OverQuota => "a linearizable read failed",
        NotApplied::Behind => "this node's disk is too full to receive new writes: use another node",
        NotApplied::Stopping => "this node is stopping",
        NotApplied::GivenUp => "the cluster continued without this node (keva recover)",
        NotApplied::NotReady => "this node is new, or lost its data",
    };
    let health = health_lines(view).join("; ");

    let detail = format!("not ready: {leader}; {why}; {health}");
    Problem::new(Status::SERVICE_UNAVAILABLE, "not-ready", detail)
}

/// What keeps the node from serving, if its view shows that.
fn cause(view: &NodeView<'_>) -> Option<String> {
    let status = &view.status;
    if view.is_disk_stalled {
        return Some(String::from("this node's disk hangs"));
    }
    if let Some(error) = status.join_error {
        return Some(format!("this node cannot join the cluster: {}", describe(error)));
    }
    if !status.awaits.is_empty() {
        return Some(format!("the first start waits for {}", status.awaits.join(", ")));
    }
    if status.member_status == MemberStatus::New {
        return Some(String::from("this node is new, or lost its data, and waits to be added to a cluster"));
    }
    if let Some(wait) = waiting::for_majority(view) {
        return Some(wait);
    }
    if awaits_vote(view) {
        return Some(waiting::for_vote(view, view.own_identity()));
    }
    None
}
