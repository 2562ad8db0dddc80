//! How a node is: what it may promise, whether its disk has room, how far back its files reach. `GET /readyz`.

use crate::api::failure::outcome_unknown;
use crate::api::view::NodeView;
use crate::http::problem::Problem;
use crate::http::response::{Response, TEXT};
use crate::http::status::Status;
use crate::replica::io::{MemberStatus, NotApplied, Outcome, ReplicaStatus, Reply};

/// What a node can do at the moment, besides its role: lines for people, each with its line end.
#[must_use]
pub fn health_text(status: &ReplicaStatus) -> String {
    let snapshot = match status.snapshot {
        Some(snapshot) => format!("up to entry {}, {} bytes", snapshot.last.index, snapshot.bytes),
        None => String::from("none yet"),
    };
    let next_snapshot = match status.snapshot_draft {
        Some(draft) => format!("next snapshot: {} of {} bytes\n", draft.written, draft.bytes),
        None => String::new(),
    };
    let log = match (status.log_start.index.next(), status.last_index) {
        (first, last) if first <= last => format!("entries {first} to {last}"),
        (first, _) => format!("empty, goes on with entry {first}"),
    };
    let (votes, disk) = (vote_text(status.standing), disk_text(status));
    format!("votes: {votes}\ndisk: {disk}\nsnapshot: {snapshot}\n{next_snapshot}log: {log}\n")
}

fn vote_text(standing: MemberStatus) -> &'static str {
    match standing {
        MemberStatus::Voter => "yes",
        MemberStatus::Learner => "not yet, it is getting its data, or waits for a third node",
        MemberStatus::Spare => {
            "no, it is a spare, and gets a vote when a voter is removed, or with a second spare"
        }
        MemberStatus::ReadOnly => "no, its configuration says votes = false",
        MemberStatus::New => "not yet, it is new, or lost its data, and waits for the other nodes",
    }
}

fn disk_text(status: &ReplicaStatus) -> &'static str {
    if status.falls_behind {
        return "full, also for what the other nodes write; make space on this node's disk; until then it answers stale reads \
                only, and everything else with 503";
    }
    match (status.is_full, status.leader_is_full) {
        (false, false) => "has room",
        (true, false) => {
            "full; make space on this node's disk; until then it refuses writes that need space with 507"
        }
        (false, true) => "has room, but the leader's is full: writes that need space are refused with 507",
        (true, true) => {
            "full, and so is the leader's: writes that need space are refused with 507 until there is space"
        }
    }
}

/// The response to a request that asks whether the node is ready. `verbose`: say why not.
#[must_use]
pub fn render_ready(verbose: bool, reply: &Reply, view: &NodeView<'_>) -> Response {
    // Who replaces or restarts nodes in turn waits until this one counts. One voter alone is joined by two at once.
    let is_to_vote = view.status.standing == MemberStatus::Learner && view.voters().count() > 1;
    let text = match (&reply.outcome, view.leader()) {
        // A node that has caught up for a read may have done so in memory alone.
        (Outcome::Reached, _) if is_to_vote || view.is_disk_stalled => {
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

/// The problem of the request itself, but for the status: whoever asks whether the node is ready wants a 503.
fn not_ready(reason: NotApplied, verbose: bool, view: &NodeView<'_>) -> Problem {
    if !verbose {
        let detail = "not ready; GET /readyz?verbose says why";
        return Problem::new(Status::SERVICE_UNAVAILABLE, "not-ready", detail);
    }
    let leader = match view.leader() {
        Some(leader) => format!("the leader is {leader}"),
        None => String::from("no leader is known"),
    };
    let why = match reason {
        NotApplied::Overloaded => "too many requests wait on this node",
        NotApplied::NoLeader => "a linearizable read was not confirmed by a leader in time",
        NotApplied::TooLate | NotApplied::DiskFull | NotApplied::OutOfMemory => {
            "a linearizable read was not carried out"
        }
        NotApplied::Behind => {
            "the disk is so full that this node does not hear of new writes: ask another node"
        }
        NotApplied::Stopping => "this node is stopping",
        NotApplied::GivenUp => "the cluster went on without this node (keva recover)",
        NotApplied::NotReady => {
            "this node is new, or lost its data, or its disk hangs, and does not count yet"
        }
    };
    let health = health_text(&view.status).trim_end().replace('\n', "; ");
    let detail = format!("not ready: {leader}; {why}; {health}");
    Problem::new(Status::SERVICE_UNAVAILABLE, "not-ready", detail)
}
