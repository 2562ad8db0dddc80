//! One check of `keva status`.
//!
//! Every node knows the leader, but only the leader knows how far each follower has replicated. So the
//! check also asks the leader, if it is reachable.

use std::time::Duration;

use crate::client::cluster::{ClusterView, Problem};
use crate::client::{Client, Error};
use crate::common::config::host_and_port;
use crate::tools::admin::status_certificates::add_certificate_findings;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;

/// Timeout of the first readiness check, so that a cluster without a majority is reported soon.
const READY_TIMEOUT: Duration = Duration::from_secs(3);
/// The divisor of `--timeout` that gives the timeout of the second readiness check. The check gets at least
/// [`READY_TIMEOUT`].
const READY_TIMEOUT_DIVISOR: u32 = 3;
/// The divisor of `--timeout` that gives the time in which a node must send its view of the cluster. The node gets at
/// least [`READY_TIMEOUT`]. The view needs neither the disk nor other nodes, and monitoring must learn soon that a node
/// hangs.
const VIEW_TIMEOUT_DIVISOR: u32 = 5;
/// The base timeout for the leader's view of the cluster. [`ROUND_TRIPS`] times the response time of the first node is
/// added. The timeout is short, because the leader may be unreachable from this host, and its view only adds details.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// The round trips of a request on a new connection, with one to spare.
const ROUND_TRIPS: u32 = 4;
/// The shortest time that an endpoint gets to show its certificate.
const CERTIFICATE_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The code of the problem that a member is not connected.
const NODE_DOWN: &str = "node-down";
/// The codes of the problems that only the leader detects. Other nodes report what the leader has told them.
const JUDGED_BY_LEADER: [&str; 4] = ["node-silent", "node-behind", "disk-hangs", "no-vote-yet"];

/// The problems that the node that was asked `first` reports, but the leader does not. Problems that only the leader
/// detects are left out, because its own view of them is newer.
fn missing_problems(leader: &ClusterView, first: &ClusterView) -> Vec<String> {
    let listed = &leader.problem_details;
    let mut missing = Vec::new();
    for problem in &first.problem_details {
        // What the first node has learned from the leader is older than the leader's view.
        let is_outdated = JUDGED_BY_LEADER.contains(&problem.code.as_str());
        let is_listed = listed.iter().any(|other| is_same_problem(other, problem));
        if !is_outdated && !is_listed {
            missing.push(problem.text.clone());
        }
    }
    missing
}

/// Whether two nodes report the same problem. For a member that is down, the texts are not compared, because each node
/// has its own measure of how long it has been down.
fn is_same_problem(one: &Problem, other: &Problem) -> bool {
    if one.code == NODE_DOWN && other.code == NODE_DOWN {
        return one.node == other.node;
    }
    one.text == other.text
}

fn view_timeout(client: &Client) -> Duration {
    READY_TIMEOUT.max(client.timeout() / VIEW_TIMEOUT_DIVISOR)
}

/// The result of a readiness check, and a node's view of the cluster from right after that check.
struct ReadinessView {
    ready: Result<(), Error>,
    cluster: ClusterView,
    /// When the view was asked for.
    asked_at: BootTime,
    /// How long the request for the view took.
    view_time: Duration,
}

impl ReadinessView {
    /// Checks readiness, and reads a node's view of the cluster. If the check gets no answer although the view says
    /// that the cluster works, the cluster may only be slow. Then a second attempt follows, which may take longer.
    fn fetch(client: &mut Client, deadline: BootTime) -> Result<ReadinessView, Error> {
        let second_ready_timeout = READY_TIMEOUT.max(client.timeout() / READY_TIMEOUT_DIVISOR);
        let view_timeout = view_timeout(client);

        let first = ReadinessView::fetch_once(client, READY_TIMEOUT, view_timeout, deadline)?;
        if !first.ready.as_ref().is_err_and(Error::is_unanswered) || !first.cluster.works {
            return Ok(first);
        }

        let second = ReadinessView::fetch_once(client, second_ready_timeout, view_timeout, deadline);
        Ok(second.unwrap_or(first))
    }

    fn fetch_once(
        client: &mut Client,
        ready_timeout: Duration,
        view_timeout: Duration,
        deadline: BootTime,
    ) -> Result<ReadinessView, Error> {
        // Some time must be left for the view, which explains a failure.
        let available = deadline.time_left() / 4 * 3;
        let mut ready = client.call().within(ready_timeout.min(available)).check_ready();
        if ready.is_err() && client.may_switch_soon() {
            // The cluster may have been restored on fewer hosts.
            ready = client.call().within(deadline.time_left() / 4 * 3).check_ready();
        }

        let asked_at = BootTime::now();
        let cluster =
            client.call().within(view_timeout.min(deadline.time_left())).single_round().cluster()?;
        Ok(ReadinessView { ready, cluster, asked_at, view_time: asked_at.elapsed() })
    }
}

/// The result of one status check: the most detailed view of the cluster that was available, and whether it passes.
pub(super) struct Check {
    pub(super) cluster: ClusterView,
    /// When the view of the cluster was requested. The view is no older than this.
    pub(super) asked_at: BootTime,
    /// Why the status does not pass, or `None` if it passes.
    pub(super) failure: Option<Failure>,
}

impl Check {
    /// Checks the health of the cluster once. Returns an error only if no node sends its view of the cluster.
    pub(super) fn run(client: &mut Client, deadline: BootTime, is_strict: bool) -> Result<Check, Error> {
        let ReadinessView { ready, mut cluster, asked_at, view_time } =
            ReadinessView::fetch(client, deadline)?;

        let leader_timeout = (LEADER_TIMEOUT + ROUND_TRIPS * view_time).min(deadline.time_left());
        if let Some(mut leader_view) = ask_leader(client, &cluster, leader_timeout) {
            let missing = missing_problems(&leader_view, &cluster);
            leader_view.problems.extend(missing);
            leader_view.notes = cluster.notes;
            cluster = leader_view;
        } else if ready.as_ref().is_err_and(Error::is_unanswered) && cluster.works {
            // A node's view stays the same for an election timeout after the others have gone silent.
            cluster.works = false;
            cluster.summary = format!("unknown: {} cannot confirm that reads and writes work", cluster.node);
        }

        // Even a late check gets some time, or it would pass because it has seen no certificate.
        let limit = if is_strict { view_timeout(client) } else { leader_timeout };
        let certificate_timeout = limit.min(deadline.time_left()).max(CERTIFICATE_TIMEOUT_MIN);
        add_certificate_findings(client, &mut cluster, certificate_timeout);

        let failure = judge(ready, &cluster, is_strict).err();
        Ok(Check { cluster, asked_at, failure })
    }
}

fn judge(ready: Result<(), Error>, cluster: &ClusterView, is_strict: bool) -> Result<(), Failure> {
    ready.map_err(|error| explain(error.into(), cluster))?;
    if !cluster.works {
        return Err(Failure::not_served(&cluster.summary));
    }
    if is_strict && !cluster.problems.is_empty() {
        return Err(Failure::no(cluster.problems.join("; ")));
    }
    Ok(())
}

/// Replaces the failure of the readiness check with its cause, if too few nodes are connected.
fn explain(failure: Failure, cluster: &ClusterView) -> Failure {
    // The count includes the node that replied.
    let connected = cluster.members.iter().filter(|member| member.connected).count();
    let needed = cluster.quorum;
    if connected >= needed {
        return failure;
    }

    Failure::not_served(format!(
        "{connected} of {} nodes are connected, and the cluster needs {needed} to work: start the others, or \
         check why they cannot reach each other. Until then, keva get --stale can read. If they are lost, see \
         keva help recovery",
        cluster.members.len()
    ))
}

/// Asks the leader for its view of the cluster. Returns `None` if `cluster` is the leader's view already, or no leader
/// answers.
fn ask_leader(client: &Client, cluster: &ClusterView, timeout: Duration) -> Option<ClusterView> {
    let leader = cluster.leader.as_ref()?;
    if *leader == cluster.node {
        return None;
    }

    let member = cluster.members.iter().find(|member| member.identity == *leader)?;
    let address = host_and_port(&member.address, member.user_port);
    let mut leader_client = client.for_node(&address, member.host_name.as_deref()).ok()?;
    let view = leader_client.call().within(timeout).single_round().cluster().ok()?;

    // From this host, the address may lead to a different node.
    let is_same_node = view.node == *leader;
    let still_leads = view.leader.as_ref() == Some(leader);
    if !is_same_node || !still_leads {
        return None;
    }
    Some(view)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;
    use serde_json::json;

    use super::*;

    /// A view with these problems, each as its code, node and text.
    fn view(problems: &[(&str, &str, &str)]) -> ClusterView {
        let texts: Vec<&str> = problems.iter().map(|(_, _, text)| *text).collect();
        let details: Vec<_> = problems
            .iter()
            .map(|(code, node, text)| json!({ "code": code, "node": node, "text": text }))
            .collect();
        let json = json!({ "summary": "", "works": true, "problems": texts, "problem_details": details,
            "node": "b", "term": 1, "keys": 0, "quorum": 2, "failures_tolerated": 0, "members": [] });
        ClusterView::deserialize(&json).expect("a cluster")
    }

    #[test]
    fn a_problem_is_listed_once_and_only_while_the_leader_sees_it() {
        let leader = view(&[
            ("node-down", "a", "a is down, or cut off, for 2 seconds"),
            ("node-behind", "d", "d has to catch up on 7 entries"),
            ("out-of-memory", "b", "b has no memory"),
        ]);
        let first = view(&[
            ("node-down", "a", "a is down, or cut off, since before this node started"),
            ("node-down", "f", "f is down"),
            ("node-behind", "d", "d has to catch up on 9 entries"),
            ("node-behind", "e", "e has to catch up on 1 entries"),
            ("out-of-memory", "b", "b has no memory"),
            ("disk-full", "c", "the disk of c is full"),
            ("of-a-later-version", "c", "c is new"),
        ]);
        assert_eq!(missing_problems(&leader, &first), ["f is down", "the disk of c is full", "c is new"]);
    }
}
