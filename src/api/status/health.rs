//! `GET /readyz`, and the health of a node as text: its vote, disk space, snapshot and log.

use crate::api::failure::outcome_unknown;
use crate::api::keys::waiting;
use crate::api::status::view::NodeView;
use crate::http::problem::Problem;
use crate::http::response::{Response, TEXT};
use crate::http::status::Status;
use crate::replica::bootstrap::describe;
use crate::replica::io::{MemberStatus, NotApplied, Outcome, ReplicaStatus, Reply};

/// The health of a node, as lines for people. Each line ends with a newline.
#[must_use]
pub fn health_text(status: &ReplicaStatus) -> String {
    let snapshot = status.snapshot.map(|it| format!("up to entry {}, {} bytes", it.last.index, it.bytes));
    let draft =
        status.snapshot_draft.map(|it| format!("next snapshot: {} of {} bytes\n", it.written, it.bytes));
    let (snapshot, next_snapshot) = (snapshot.as_deref().unwrap_or("none yet"), draft.unwrap_or_default());
    let log = match (status.log_start.index.next(), status.last_index) {
        (first, last) if first <= last => format!("entries {first} to {last}"),
        (first, _) => format!("empty, the next entry is {first}"),
    };
    let (votes, disk) = (vote_text(status.member_status), disk_text(status));
    format!("votes: {votes}\ndisk: {disk}\nsnapshot: {snapshot}\n{next_snapshot}log: {log}\n")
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
    match (status.is_full, status.leader_is_full) {
        _ if status.falls_behind => {
            "full, even for replicated writes; make space on this node's disk; until then all but stale reads get 503"
        }
        (false, false) => "has space",
        (true, false) => "full; make space on this node's disk; until then writes that need space get 507",
        (false, true) => "has space, but the leader's is full: writes that need space are refused with 507",
        (true, true) => "full, and so is the leader's: writes that need space are refused with 507",
    }
}

/// The response to `GET /readyz`. `verbose` adds details, and the reason if the node is not ready.
#[must_use]
pub fn render_ready(verbose: bool, reply: &Reply, view: &NodeView<'_>) -> Response {
    // A rolling restart or replacement must wait until this node votes, so a learner is not ready. The exception is a
    // cluster with one voter: there, the learner gets its vote only together with a third node.
    let awaits_vote = view.status.member_status == MemberStatus::Learner && view.voters().count() > 1;
    let text = match (&reply.outcome, view.leader()) {
        // With a stalled disk, the node may have caught up in memory only.
        (Outcome::Reached, _) if awaits_vote || view.is_disk_stalled => {
            return not_ready(NotApplied::NotReady, verbose, view).to_response();
        }
        (Outcome::Reached, Some(leader)) if verbose => {
            format!("ok\nleader: {leader}\nlinearizable read: works\n{}", health_text(&view.status))
        }
        (Outcome::Reached, _) => String::from("ok\n"),
        (Outcome::NotApplied(reason), _) => return not_ready(*reason, verbose, view).to_response(),
        _ => return outcome_unknown().to_response(),
    };
    Response { revision: Some(reply.revision), ..Response::new(Status::OK, TEXT, text) }
}

/// Every reason is reported as 503 `not-ready`, which is the status that readiness probes expect.
fn not_ready(reason: NotApplied, verbose: bool, view: &NodeView<'_>) -> Problem {
    if !verbose {
        let detail = "not ready; GET /readyz?verbose says why";
        return Problem::new(Status::SERVICE_UNAVAILABLE, "not-ready", detail);
    }
    if let Some(obstacle) = waiting::for_founding(view) {
        return Problem::new(Status::SERVICE_UNAVAILABLE, "not-ready", format!("not ready: {obstacle}"));
    }
    let leader =
        view.leader().map_or("no leader is known".into(), |leader| format!("the leader is {leader}"));
    let cause = cause(view);
    let why = match reason {
        NotApplied::NotReady | NotApplied::NoLeader if let Some(cause) = &cause => cause,
        NotApplied::Overloaded => "this node has too many pending requests",
        NotApplied::NoLeader => "a linearizable read was not confirmed by a leader in time",
        NotApplied::TooLate | NotApplied::DiskFull | NotApplied::OutOfMemory => "a linearizable read failed",
        NotApplied::Behind => "this node's disk is too full to receive new writes: use another node",
        NotApplied::Stopping => "this node is stopping",
        NotApplied::GivenUp => "the cluster continued without this node (keva recover)",
        NotApplied::NotReady => "this node is new, or lost its data",
    };
    let health = health_text(&view.status).trim_end().replace('\n', "; ");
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
    if status.member_status == MemberStatus::Learner && view.voters().count() > 1 {
        return Some(waiting::for_vote(view, view.own_identity()));
    }
    None
}
