//! Responses for `/v1/cluster`, `/v1/cluster/leader` and `/v1/cluster/members/NAME`.

use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

use crate::common::content_type::{JSON, TEXT};
use crate::common::util::time_text::time_text;
use crate::node::api::action::DONE;
use crate::node::api::failure::not_applied;
use crate::node::api::request::query::bad_parameter;
use crate::node::api::request::target::shortened;
use crate::node::api::status::summary::Summary;
use crate::node::api::status::view::{Member, NodeView};
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::http::status::Status;
use crate::node::replica::io::{HistoryStatus, MemberStatus, Outcome, RemoveError, TransferError};

/// The newest snapshot.
#[derive(Serialize)]
struct SnapshotJson {
    index: u64,
    bytes: u64,
}

/// How much of the past the cluster keeps.
#[derive(Serialize)]
struct HistoryJson {
    versions: usize,
    bytes: u64,
    keep: u64,
    budget: u64,
    oldest_revision: Option<u64>,
    oldest_written: Option<String>,
}

impl HistoryJson {
    fn of(history: HistoryStatus) -> HistoryJson {
        HistoryJson {
            versions: history.versions,
            bytes: history.bytes,
            keep: history.keep_bytes,
            budget: history.budget_bytes,
            oldest_revision: history.oldest.map(|(revision, _)| revision.0),
            oldest_written: history.oldest.map(|(_, time_s)| time_text(time_s)),
        }
    }
}

/// The cluster as JSON.
#[must_use]
pub fn describe(view: &NodeView<'_>) -> Response {
    let mut body = Vec::new();
    let mut serializer = serde_json::Serializer::pretty(&mut body);
    write(view, &mut serializer).expect("the status is valid JSON");
    body.push(b'\n');
    Response::new(Status::OK, JSON, body)
}

/// Writes the fields one by one, because clients see them in this order.
fn write<S: Serializer>(view: &NodeView<'_>, out: S) -> Result<S::Ok, S::Error> {
    let status = &view.status;
    let Summary { text, failures_tolerated, problems, notes, .. } = Summary::of(view);
    let problem_texts: Vec<&str> = problems.iter().map(|problem| problem.text.as_str()).collect();
    let snapshot = status.snapshot.map(|meta| SnapshotJson { index: meta.last.index.0, bytes: meta.bytes });
    let member_status = match status.member_status {
        MemberStatus::Voter => "voter",
        MemberStatus::Learner | MemberStatus::Spare | MemberStatus::ReadOnly => "copy",
        MemberStatus::New => "new",
    };

    let mut json = out.serialize_map(None)?;
    json.serialize_entry("summary", &text)?;
    json.serialize_entry("works", &failures_tolerated.is_some())?;
    json.serialize_entry("problems", &problem_texts)?;
    json.serialize_entry("problem_details", &problems)?;
    json.serialize_entry("notes", &notes)?;
    json.serialize_entry("node", view.own_identity())?;
    json.serialize_entry("role", status.role.as_str())?;
    json.serialize_entry("leader", &view.leader())?;
    json.serialize_entry("term", &status.term)?;
    json.serialize_entry("commit", &status.commit_index)?;
    json.serialize_entry("applied", &status.applied_index)?;
    json.serialize_entry("last", &status.last_index)?;
    json.serialize_entry("log_first", &status.log_start.index.next())?;
    json.serialize_entry("snapshot", &snapshot)?;
    json.serialize_entry("cluster", &status.cluster.map(|cluster| cluster.to_string()))?;
    if let Some(name) = view.cluster_name() {
        json.serialize_entry("cluster_name", name)?;
    }
    json.serialize_entry("configuration", &status.configuration_index)?;
    json.serialize_entry("level", &status.level)?;
    json.serialize_entry("can_upgrade", &status.can_upgrade)?;
    json.serialize_entry("standing", member_status)?;
    json.serialize_entry("disk_full", &status.is_full)?;
    json.serialize_entry("leader_disk_full", &status.leader_is_full)?;
    json.serialize_entry("keys", &status.keys)?;
    json.serialize_entry("history", &HistoryJson::of(status.history))?;
    json.serialize_entry("quorum", &view.quorum())?;
    json.serialize_entry("failures_tolerated", &failures_tolerated.unwrap_or_default())?;
    json.serialize_entry("members", &view.members)?;
    json.end()
}

/// The leader's name as text.
#[must_use]
pub fn leader(view: &NodeView<'_>) -> Response {
    let detail = "this node does not know a leader; try again in a moment, or see /v1/cluster";
    match view.leader() {
        Some(leader) => Response::new(Status::OK, TEXT, format!("{leader}\n")),
        None => Problem::new(Status::SERVICE_UNAVAILABLE, "no-leader", detail).to_response(),
    }
}

/// The response to a request to transfer leadership.
///
/// # Panics
/// If the outcome belongs to another kind of request.
#[must_use]
pub fn render_transfer(outcome: Outcome, view: &NodeView<'_>) -> Response {
    let name = |id| view.identity(id).unwrap_or("another node");
    if let Outcome::Transferred(leader) = outcome {
        return Response::new(Status::OK, TEXT, format!("{}\n", name(leader)));
    }

    let problem = match outcome {
        Outcome::NotTransferred(_, TransferError::Busy) => {
            let detail = "leadership is being transferred to another node already; try again later";
            Problem::new(Status::SERVICE_UNAVAILABLE, "hand-over-busy", detail)
        }
        Outcome::NotTransferred(Some(id), TransferError::NoSuccessor)
            if view.member(id).is_some_and(|member| !member.leads) =>
        {
            let detail = format!(
                "{} has leads = false, and takes over only if no other voter can; name another node",
                name(id)
            );
            Problem::new(Status::SERVICE_UNAVAILABLE, "no-successor", detail)
        }
        Outcome::NotTransferred(wanted, TransferError::NoSuccessor) => {
            let subject = match wanted {
                Some(id) => format!("{} cannot", name(id)),
                None => String::from("no other node can"),
            };
            let detail = format!(
                "{subject} take over: the new leader must have answered recently and must not need a \
                 snapshot; see /v1/cluster"
            );
            Problem::new(Status::SERVICE_UNAVAILABLE, "no-successor", detail)
        }
        // The outcome is unknown: the message that starts the election may still arrive.
        Outcome::NotTransferred(wanted, TransferError::GivenUp) => {
            let wanted = wanted.map_or("the other node", name);
            let detail = format!("{wanted} did not take over in time; check /v1/cluster/leader, then retry");
            Problem::new(Status::GATEWAY_TIMEOUT, "hand-over-failed", detail)
        }
        Outcome::NotApplied(reason) => not_applied(reason),
        Outcome::OutcomeUnknown => {
            let detail = "the transfer started, but no new leader was seen in time; check /v1/cluster/leader";
            Problem::new(Status::GATEWAY_TIMEOUT, "outcome-unknown", detail)
        }
        other => unreachable!("{other:?} is not the outcome of a leadership transfer"),
    };
    problem.to_response()
}

/// The response to a request to remove the member `name`.
///
/// # Panics
/// If the outcome belongs to another kind of request.
#[must_use]
pub fn render_remove(name: &str, outcome: Outcome, view: &NodeView<'_>) -> Response {
    if outcome == Outcome::Removed {
        return Response::new(Status::OK, JSON, DONE);
    }

    let problem = match outcome {
        Outcome::NotApplied(reason) => not_applied(reason),
        Outcome::NotRemoved(RemoveError::NotFound) => {
            Problem { status: Status::NOT_FOUND, code: "no-such-node", ..no_such_node(name, view) }
        }
        Outcome::NotRemoved(RemoveError::VotesAlone) => {
            let detail = format!(
                "{name} is the only node that votes: add nodes until three vote, and remove it then. Or stop all \
                 nodes, and run keva recover on another one; see keva help recovery"
            );
            Problem::new(Status::CONFLICT, "is-needed", detail)
        }
        Outcome::NotRemoved(RemoveError::IsNeeded) => {
            Problem::new(Status::CONFLICT, "is-needed", why_needed(name, view))
        }
        Outcome::OutcomeUnknown => {
            let detail = "the removal was requested, but not confirmed in time; see GET /v1/cluster";
            Problem::new(Status::GATEWAY_TIMEOUT, "outcome-unknown", detail)
        }
        other => unreachable!("{other:?} is not the outcome of a removal"),
    };
    problem.to_response()
}

/// Why the cluster would not work without the member `name`.
fn why_needed(name: &str, view: &NodeView<'_>) -> String {
    let others = || view.voters().filter(|voter| voter.identity != name);

    let down = names(others().filter(|voter| !voter.is_up()));
    if !down.is_empty() {
        return format!(
            "{name} is needed as long as {down} does not answer; bring {down} back, or remove that first"
        );
    }

    let behind = names(others().filter(|voter| !voter.counts()));
    if !behind.is_empty() {
        return format!("{name} is needed until {behind} has caught up and has disk space; see keva status");
    }
    format!(
        "{name} is needed: another node was down recently, is behind, or has a full disk; see keva status"
    )
}

fn names<'a>(members: impl Iterator<Item = &'a Member<'a>>) -> String {
    members.map(|member| member.identity).collect::<Vec<&str>>().join(" and ")
}

/// The error for a node name that no member has.
#[must_use]
pub fn no_such_node(wanted: &str, view: &NodeView<'_>) -> Problem {
    let identities: Vec<&str> = view.members.iter().map(|member| member.identity).collect();
    let identities = identities.join(", ");
    let wanted = shortened(wanted);
    bad_parameter(format!("no node is called \"{wanted}\"; the nodes are {identities}"))
}
