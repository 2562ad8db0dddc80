//! `keva status`.
//!
//! Every node knows the leader, but only the leader knows how far each follower has replicated. So the
//! command also asks the leader, if it is reachable.

use std::time::Duration;

use clap::Args;
use clap::builder::styling::{AnsiColor, Style};

use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::{has_colours, print, print_json};
use crate::cli::process::table::{BOLD, PLAIN, UNKNOWN, aligned_with_styles, counted, painted, quoted};
use crate::client::cluster::{ClusterView, HistoryStatus, HistorySupport, Member, Problem};
use crate::client::{Client, Error};
use crate::config::host_and_port;
use crate::config::units::show_bytes;

/// Timeout of the first readiness check, so that a cluster without a majority is reported soon.
const READY_TIMEOUT: Duration = Duration::from_secs(3);
/// The second readiness check gets this fraction of `--timeout`, and at least [`READY_TIMEOUT`].
const READY_TIMEOUT_DIVISOR: u32 = 3;
/// A node's view gets this fraction of `--timeout`, and at least [`READY_TIMEOUT`]. It needs neither the disk
/// nor other nodes, and monitoring must learn soon that a node hangs.
const VIEW_TIMEOUT_DIVISOR: u32 = 5;
/// The leader gets this time for its view, and [`ROUND_TRIPS`] times what the first node took. Its address
/// may be unreachable from this host, and its view only adds details.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// The round trips of a request on a new connection, with one to spare.
const ROUND_TRIPS: u32 = 4;

/// The code of the problem that a member is not connected.
const NODE_DOWN: &str = "node-down";
/// The codes of the problems that the other nodes only repeat after the leader.
const JUDGED_BY_LEADER: [&str; 4] = ["node-silent", "node-behind", "disk-hangs", "no-vote-yet"];

const GOOD: Style = AnsiColor::Green.on_default();
const WARNING: Style = AnsiColor::Yellow.on_default();
const BAD: Style = AnsiColor::Red.on_default();

const COLUMNS: [&str; 10] =
    ["NODE", "ROLE", "STATE", "ADDRESS", "PEERS", "CLIENTS", "LINK", "LAG", "HEARD", "VERSION"];

/// The arguments of `keva status`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
In a terminal, the output has colours, unless NO_COLOR is set.

Exit codes:
  0  the cluster has a leader, and reads and writes work
  1  they do not work, or the nodes answer too slowly (raise --timeout); with --strict: any problem")]
pub struct Status {
    /// Also fail if a node is down, frozen or behind, or if its disk is full or hangs
    #[arg(long)]
    strict: bool,

    /// Print the JSON from GET /v1/cluster
    #[arg(long)]
    json: bool,
}

/// The colour that the summary also has in the console, from fields that nodes of every version send.
fn colour(cluster: &ClusterView) -> Style {
    let is_degraded = cluster.failures_tolerated == 0 && cluster.quorum > 1;
    if !cluster.works {
        BAD
    } else if is_degraded || !cluster.problems.is_empty() {
        WARNING
    } else {
        GOOD
    }
}

/// The problems of the `first` node that are missing in the leader's view.
fn missing_problems(leader: &ClusterView, first: &ClusterView) -> Vec<String> {
    let listed = leader.coded_problems();
    let mut missing = Vec::new();
    for problem in first.coded_problems() {
        // What the first node has learned from the leader is older than the leader's view.
        let is_outdated = JUDGED_BY_LEADER.contains(&problem.code.as_str());
        let is_listed = listed.iter().any(|other| is_same_problem(other, &problem));
        if !is_outdated && !is_listed {
            missing.push(problem.text);
        }
    }
    missing
}

/// How far back the history reaches, and how full it is.
fn describe_history(history: &HistoryStatus) -> String {
    if history.keep == 0 {
        return String::from("off (keva history --keep 8MiB turns it on)");
    }

    let reach = match (&history.oldest_written, history.oldest_revision) {
        (Some(time), Some(revision)) => {
            format!("back to {} (revision {revision}), {}", quoted(time), counted(history.versions, "change"))
        }
        _ => String::from("empty"),
    };
    let percent = |bytes: u64| bytes.saturating_mul(100) / history.keep;
    let mut text = format!("{reach}, {} % of {}", percent(history.bytes), show_bytes(history.keep));
    if history.budget < history.keep {
        text += &format!("; limited to {} %, because memory or disk space is short", percent(history.budget));
    }
    text
}

/// Each node has its own measure of how long a member has been down.
fn is_same_problem(one: &Problem, other: &Problem) -> bool {
    if one.code == NODE_DOWN && other.code == NODE_DOWN {
        return one.node == other.node;
    }
    one.text == other.text
}

/// A readiness check, and a node's view from right after it.
struct Report {
    ready: Result<(), Error>,
    cluster: ClusterView,
    /// How long the request for the view took.
    view_time: Duration,
}

impl Report {
    /// Asks a second time, with more patience, if the check fails in a cluster that seems to work. It may
    /// only be slow.
    fn fetch(client: &mut Client, deadline: BootTime) -> Result<Report, Failure> {
        let second_ready_timeout = READY_TIMEOUT.max(client.timeout() / READY_TIMEOUT_DIVISOR);
        let view_timeout = READY_TIMEOUT.max(client.timeout() / VIEW_TIMEOUT_DIVISOR);

        let first = Report::fetch_once(client, READY_TIMEOUT, view_timeout, deadline)?;
        if !first.ready.as_ref().is_err_and(Error::is_unanswered) || !first.cluster.works {
            return Ok(first);
        }

        let second = Report::fetch_once(client, second_ready_timeout, view_timeout, deadline);
        Ok(second.unwrap_or(first))
    }

    fn fetch_once(
        client: &mut Client,
        ready_timeout: Duration,
        view_timeout: Duration,
        deadline: BootTime,
    ) -> Result<Report, Failure> {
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
        Ok(Report { ready, cluster, view_time: asked_at.elapsed() })
    }
}

impl Status {
    /// Prints the state of the cluster. Fails if the cluster does not work.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let deadline = BootTime::now() + client.timeout();
        let Report { ready, mut cluster, view_time } = Report::fetch(&mut client, deadline)?;

        let leader_timeout = (LEADER_TIMEOUT + ROUND_TRIPS * view_time).min(deadline.time_left());
        if let Some(mut leader_view) = ask_leader(&client, &cluster, leader_timeout) {
            let missing = missing_problems(&leader_view, &cluster);
            leader_view.problems.extend(missing);
            leader_view.notes = cluster.notes;
            cluster = leader_view;
        } else if ready.as_ref().is_err_and(Error::is_unanswered) && cluster.works {
            // A node's view stays the same for an election timeout after the others have gone silent.
            cluster.works = false;
            cluster.summary = format!("unknown: {} cannot confirm that reads and writes work", cluster.node);
        }

        // A closed output must not hide a failure of the cluster.
        let printed = if self.json {
            print_json(&cluster.json)
        } else {
            let text = describe(&cluster, has_colours());
            print(text.as_bytes())
        };

        ready.map_err(|error| explain(error.into(), &cluster))?;
        if !cluster.works {
            return Err(Failure::not_served(cluster.summary));
        }
        if self.strict && !cluster.problems.is_empty() {
            return Err(Failure::no(cluster.problems.join("; ")));
        }
        printed
    }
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
         check why they cannot reach each other",
        cluster.members.len()
    ))
}

/// The leader's view, if the leader is another node and reachable.
fn ask_leader(client: &Client, cluster: &ClusterView, timeout: Duration) -> Option<ClusterView> {
    let leader = cluster.leader.as_ref()?;
    if *leader == cluster.node {
        return None;
    }

    let member = cluster.members.iter().find(|member| member.identity == *leader)?;
    let address = host_and_port(&member.address, member.user_port);
    let mut leader_client = client.for_node(&address).ok()?;
    let view = leader_client.call().within(timeout).single_round().cluster().ok()?;

    // From this host, the address may lead to a different node.
    let is_same_node = view.node == *leader;
    let still_leads = view.leader.as_ref() == Some(leader);
    if !is_same_node || !still_leads {
        return None;
    }
    Some(view)
}

/// Formats the summary, the problems and notes, a few figures, and the member table.
fn describe(cluster: &ClusterView, has_colours: bool) -> String {
    let line = |text: &str, style| painted(text, style, has_colours) + "\n";
    let mut health = line(&cluster.summary, colour(cluster).bold());
    health.extend(cluster.problems.iter().map(|problem| line(problem, WARNING)));
    health.extend(cluster.notes.iter().map(|note| line(note, PLAIN)));
    let history = match &cluster.history {
        HistorySupport::Supported(history) => format!("history: {}\n", describe_history(history)),
        HistorySupport::OlderRelease | HistorySupport::BelowLevel3 => String::new(),
    };
    format!(
        "{health}\nleader: {}\nterm: {}\nkeys: {}\n{history}seen by: {}\n\n{}",
        cluster.leader.as_deref().unwrap_or("none"),
        cluster.term,
        cluster.keys,
        cluster.node,
        table(&cluster.members, has_colours)
    )
}

/// Formats one row for each member.
fn table(members: &[Member], has_colours: bool) -> String {
    let mut rows = vec![COLUMNS.map(|name| (name.to_owned(), BOLD))];
    rows.extend(members.iter().map(cells));
    aligned_with_styles(&rows, has_colours)
}

/// A member's text and style in each of the [`COLUMNS`].
fn cells(member: &Member) -> [(String, Style); COLUMNS.len()] {
    let role = member.role.as_deref().unwrap_or(UNKNOWN);
    let role_style = if role == "leader" { BOLD } else { PLAIN };
    let state_style = match member.state.as_str() {
        "joining" => WARNING,
        "lost" => BAD,
        _ => PLAIN,
    };
    let link = if member.connected { (String::from("up"), GOOD) } else { (String::from("down"), BAD) };
    let lag = match member.lag {
        Some(entries) if member.connected => entries.to_string(),
        _ => UNKNOWN.to_owned(),
    };
    let heard = match member.last_contact_ms {
        Some(millis) => format!("{millis}ms"),
        None => UNKNOWN.to_owned(),
    };
    let version = member.version.as_deref().unwrap_or(UNKNOWN);

    [
        (member.identity.clone(), PLAIN),
        (role.to_owned(), role_style),
        (member.state.clone(), state_style),
        (member.address.clone(), PLAIN),
        (member.keva_port.to_string(), PLAIN),
        (member.user_port.to_string(), PLAIN),
        link,
        (lag, PLAIN),
        (heard, PLAIN),
        (version.to_owned(), PLAIN),
    ]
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

    fn older_view(problems: &[(&str, &str, &str)]) -> ClusterView {
        ClusterView { problem_details: None, ..view(problems) }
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

    #[test]
    fn the_problems_of_older_nodes_are_merged_in_the_same_way() {
        let of_leader = [
            ("node-down", "a", "a is down, or cut off, for 2 seconds"),
            ("certificate-invalid", "b", "the certificate of b has expired"),
        ];
        let of_first = [
            ("node-down", "a", "a is down, or cut off, for 3 seconds"),
            ("node-behind", "d", "d has to catch up on 9 entries"),
            ("certificate-invalid", "c", "the certificate of c has expired"),
        ];

        for leader in [view(&of_leader), older_view(&of_leader)] {
            for first in [view(&of_first), older_view(&of_first)] {
                assert_eq!(missing_problems(&leader, &first), ["the certificate of c has expired"]);
            }
        }
    }

    #[test]
    fn a_history_that_is_cut_short_says_why() {
        let json = json!({ "versions": 2, "bytes": 1 << 20, "keep": 8 << 20, "budget": 2 << 20,
            "oldest_revision": 7, "oldest_written": "2026-12-26T08:00:00Z" });
        assert_eq!(
            describe_history(&HistoryStatus::deserialize(&json).expect("a history")),
            "back to 2026-12-26T08:00:00Z (revision 7), 2 changes, 12 % of 8MiB; limited to 25 %, because \
             memory or disk space is short"
        );
    }

    #[test]
    fn the_colour_does_not_depend_on_the_wording() {
        for (works, quorum, failures_tolerated, problems, expected) in [
            (true, 2, 1, vec![], GOOD),
            (true, 1, 0, vec![], GOOD),
            (true, 2, 0, vec![], WARNING),
            (true, 3, 1, vec!["e is down"], WARNING),
            (false, 2, 0, vec![], BAD),
        ] {
            let json = json!({ "summary": "", "works": works, "problems": problems, "node": "a", "term": 1,
                "keys": 0, "quorum": quorum, "failures_tolerated": failures_tolerated, "members": [] });
            assert_eq!(colour(&ClusterView::deserialize(&json).expect("a cluster")), expected, "{json}");
        }
    }
}
