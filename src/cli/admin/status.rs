//! `keva status`.
//!
//! Every node knows the leader, but only the leader knows how far each follower has replicated. So the
//! command also asks the leader, if it is reachable.

use std::time::Duration;

use clap::Args;
use clap::builder::styling::{AnsiColor, Style};
use serde::Deserialize;

use crate::cli::client::Client;
use crate::cli::client::reply::Reply;
use crate::cli::client::request::Request;
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::{has_colours, print, print_json};
use crate::cli::process::table::{BOLD, PLAIN, UNKNOWN, aligned_with_styles, counted, painted, quoted};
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

/// The cluster as one node sees it.
#[derive(Deserialize, Debug)]
pub(crate) struct ClusterJson {
    /// Whether the cluster works, and how many more failures it survives.
    summary: String,
    works: bool,
    /// Problems that need the operator's attention.
    problems: Vec<String>,
    /// The same problems with their codes. Older versions omit it.
    problem_details: Option<Vec<ProblemJson>>,
    /// Information that needs no action. Older versions omit it.
    #[serde(default)]
    notes: Vec<String>,
    node: String,
    leader: Option<String>,
    term: u64,
    keys: u64,
    /// `None` below format level 3.
    history: Option<HistoryJson>,
    pub(crate) quorum: usize,
    failures_tolerated: usize,
    pub(crate) members: Vec<MemberJson>,
}

impl ClusterJson {
    /// The colour that the summary also has in the console, from fields that nodes of every version send.
    fn colour(&self) -> Style {
        let is_degraded = self.failures_tolerated == 0 && self.quorum > 1;
        if !self.works {
            BAD
        } else if is_degraded || !self.problems.is_empty() {
            WARNING
        } else {
            GOOD
        }
    }

    /// The problems of the `first` node that are missing in this view, which is the leader's.
    fn missing_problems(&self, first: &ClusterJson) -> Vec<String> {
        let listed = self.details();
        let mut missing = Vec::new();
        for problem in first.details() {
            // What the first node has learned from the leader is older than this view.
            let is_outdated = JUDGED_BY_LEADER.contains(&problem.code.as_str());
            let is_listed = listed.iter().any(|other| other.is_same(&problem));
            if !is_outdated && !is_listed {
                missing.push(problem.text);
            }
        }
        missing
    }

    fn details(&self) -> Vec<ProblemJson> {
        match &self.problem_details {
            Some(details) => details.clone(),
            None => self.problems.iter().map(|text| ProblemJson::of_older_node(text)).collect(),
        }
    }
}

/// What the history holds.
#[derive(Deserialize, Debug)]
struct HistoryJson {
    versions: u64,
    bytes: u64,
    keep: u64,
    /// Less than `keep` while memory or disk space is short.
    budget: u64,
    oldest_revision: Option<u64>,
    oldest_written: Option<String>,
}

impl HistoryJson {
    /// How far back the history reaches, and how full it is.
    fn describe(&self) -> String {
        if self.keep == 0 {
            return String::from("off (keva history --keep 8MiB turns it on)");
        }

        let reach = match (&self.oldest_written, self.oldest_revision) {
            (Some(time), Some(revision)) => {
                format!(
                    "back to {} (revision {revision}), {}",
                    quoted(time),
                    counted(self.versions, "change")
                )
            }
            _ => String::from("empty"),
        };
        let percent = |bytes: u64| bytes.saturating_mul(100) / self.keep;
        let mut text = format!("{reach}, {} % of {}", percent(self.bytes), show_bytes(self.keep));
        if self.budget < self.keep {
            text +=
                &format!("; limited to {} %, because memory or disk space is short", percent(self.budget));
        }
        text
    }
}

/// One problem. The code stays a string, because later versions add codes.
#[derive(Deserialize, Clone, Debug)]
struct ProblemJson {
    code: String,
    node: Option<String>,
    text: String,
}

impl ProblemJson {
    /// The releases without codes send only sentences. Those can no longer change, so they can be recognized.
    fn of_older_node(text: &str) -> ProblemJson {
        const PHRASES: [(&str, &str); 5] = [
            (" is down, or cut off", NODE_DOWN),
            (" the leader for ", "node-silent"),
            (" catch up on ", "node-behind"),
            (" hangs, ", "disk-hangs"),
            (" vote yet", "no-vote-yet"),
        ];
        let mut problem = ProblemJson { code: String::new(), node: None, text: text.to_owned() };
        for (phrase, code) in PHRASES {
            let Some((subject, _)) = text.split_once(phrase) else { continue };
            code.clone_into(&mut problem.code);
            if code == NODE_DOWN {
                problem.node = Some(subject.to_owned());
            }
        }
        problem
    }

    /// Each node has its own measure of how long a member has been down.
    fn is_same(&self, other: &ProblemJson) -> bool {
        if self.code == NODE_DOWN && other.code == NODE_DOWN {
            return self.node == other.node;
        }
        self.text == other.text
    }
}

/// One member. Unknown values are `None`.
#[derive(Deserialize, Debug, Default)]
pub(crate) struct MemberJson {
    identity: String,
    role: Option<String>,
    #[serde(default)]
    pub(crate) votes: bool,
    pub(crate) state: String,
    address: String,
    keva_port: u16,
    user_port: u16,
    connected: bool,
    lag: Option<u64>,
    last_contact_ms: Option<u64>,
    version: Option<String>,
}

/// A readiness check, and a node's view from right after it.
struct Report {
    ready: Result<Reply, Failure>,
    cluster: ClusterJson,
    json: Vec<u8>,
    /// How long the request for the view took.
    view_time: Duration,
}

impl Report {
    /// Asks a second time, with more patience, if the check fails in a cluster that seems to work. It may
    /// only be slow.
    fn fetch(client: &mut Client, deadline: BootTime) -> Result<Report, Failure> {
        let second_ready_timeout = READY_TIMEOUT.max(client.timeout / READY_TIMEOUT_DIVISOR);
        let view_timeout = READY_TIMEOUT.max(client.timeout / VIEW_TIMEOUT_DIVISOR);

        let first = Report::fetch_once(client, READY_TIMEOUT, view_timeout, deadline)?;
        if first.ready.is_ok() || !first.cluster.works {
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
        client.timeout = ready_timeout.min(available);
        client.is_single_round = false;
        let ready = client.fetch(&Request::get("/readyz").flag("verbose"));

        client.timeout = view_timeout.min(deadline.time_left());
        let asked_at = BootTime::now();
        let (cluster, json) = fetch_cluster(client)?;
        Ok(Report { ready, cluster, json, view_time: asked_at.elapsed() })
    }
}

impl Status {
    /// Prints the state of the cluster. Fails if the cluster does not work.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let deadline = BootTime::now() + client.timeout;
        let Report { ready, mut cluster, mut json, view_time } = Report::fetch(&mut client, deadline)?;

        let leader_timeout = (LEADER_TIMEOUT + ROUND_TRIPS * view_time).min(deadline.time_left());
        if let Some((mut leader_view, leader_json)) = ask_leader(&client, &cluster, leader_timeout) {
            let missing = leader_view.missing_problems(&cluster);
            leader_view.problems.extend(missing);
            leader_view.notes = cluster.notes;
            cluster = leader_view;
            json = leader_json;
        } else if ready.is_err() && cluster.works {
            // A node's view stays the same for an election timeout after the others have gone silent.
            cluster.works = false;
            cluster.summary = format!("unknown: {} cannot confirm that reads and writes work", cluster.node);
        }

        // A closed output must not hide a failure of the cluster.
        let printed = if self.json {
            print_json(&json)
        } else {
            let text = describe(&cluster, has_colours());
            print(text.as_bytes())
        };

        let reply = ready.map_err(|failure| explain(failure, &cluster))?;
        if !reply.is_success() {
            return Err(explain(reply.into_failure(), &cluster));
        }
        if !cluster.works {
            return Err(Failure::failed(cluster.summary));
        }
        if self.strict && !cluster.problems.is_empty() {
            return Err(Failure::failed(cluster.problems.join("; ")));
        }
        printed
    }
}

/// Replaces the failure of the readiness check with its cause, if too few nodes are connected.
fn explain(failure: Failure, cluster: &ClusterJson) -> Failure {
    // The count includes the node that replied.
    let connected = cluster.members.iter().filter(|member| member.connected).count();
    let needed = cluster.quorum;
    if connected >= needed {
        return failure;
    }

    Failure::failed(format!(
        "{connected} of {} nodes are connected, and the cluster needs {needed} to work: start the others, or \
         check why they cannot reach each other",
        cluster.members.len()
    ))
}

/// Fetches one node's view of the cluster, parsed and as raw JSON. Any node that runs can answer, so each is
/// asked once.
pub(crate) fn fetch_cluster(client: &mut Client) -> Result<(ClusterJson, Vec<u8>), Failure> {
    client.is_single_round = true;
    let reply = client.execute(&Request::get("/v1/cluster"))?;
    Ok((reply.parse()?, reply.body))
}

/// The leader's view, if the leader is another node and reachable.
fn ask_leader(client: &Client, cluster: &ClusterJson, timeout: Duration) -> Option<(ClusterJson, Vec<u8>)> {
    let leader = cluster.leader.as_ref()?;
    if *leader == cluster.node {
        return None;
    }

    let member = cluster.members.iter().find(|member| member.identity == *leader)?;
    let address = host_and_port(&member.address, member.user_port);
    let mut leader_client = client.for_node(&address, timeout).ok()?;
    let (view, json) = fetch_cluster(&mut leader_client).ok()?;

    // From this host, the address may lead to a different node.
    let is_same_node = view.node == *leader;
    let still_leads = view.leader.as_ref() == Some(leader);
    if !is_same_node || !still_leads {
        return None;
    }
    Some((view, json))
}

/// Formats the summary, the problems and notes, a few figures, and the member table.
fn describe(cluster: &ClusterJson, has_colours: bool) -> String {
    let line = |text: &str, style| painted(text, style, has_colours) + "\n";
    let mut health = line(&cluster.summary, cluster.colour().bold());
    health.extend(cluster.problems.iter().map(|problem| line(problem, WARNING)));
    health.extend(cluster.notes.iter().map(|note| line(note, PLAIN)));
    let history = match &cluster.history {
        Some(history) => format!("history: {}\n", history.describe()),
        None => String::new(),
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
fn table(members: &[MemberJson], has_colours: bool) -> String {
    let mut rows = vec![COLUMNS.map(|name| (name.to_owned(), BOLD))];
    rows.extend(members.iter().map(cells));
    aligned_with_styles(&rows, has_colours)
}

/// A member's text and style in each of the [`COLUMNS`].
fn cells(member: &MemberJson) -> [(String, Style); COLUMNS.len()] {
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
    use serde_json::json;

    use super::*;

    /// A view with these problems, each as its code, node and text.
    fn view(problems: &[(&str, &str, &str)]) -> ClusterJson {
        let texts: Vec<&str> = problems.iter().map(|(_, _, text)| *text).collect();
        let details: Vec<_> = problems
            .iter()
            .map(|(code, node, text)| json!({ "code": code, "node": node, "text": text }))
            .collect();
        let json = json!({ "summary": "", "works": true, "problems": texts, "problem_details": details,
            "node": "b", "term": 1, "keys": 0, "quorum": 2, "failures_tolerated": 0, "members": [] });
        ClusterJson::deserialize(&json).expect("a cluster")
    }

    fn older_view(problems: &[(&str, &str, &str)]) -> ClusterJson {
        ClusterJson { problem_details: None, ..view(problems) }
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
        assert_eq!(leader.missing_problems(&first), ["f is down", "the disk of c is full", "c is new"]);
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
                assert_eq!(leader.missing_problems(&first), ["the certificate of c has expired"]);
            }
        }
    }

    #[test]
    fn a_history_that_is_cut_short_says_why() {
        let json = json!({ "versions": 2, "bytes": 1 << 20, "keep": 8 << 20, "budget": 2 << 20,
            "oldest_revision": 7, "oldest_written": "2026-12-26T08:00:00Z" });
        assert_eq!(
            HistoryJson::deserialize(&json).expect("a history").describe(),
            "back to 2026-12-26T08:00:00Z (revision 7), 2 changes, 12 % of 8MiB; limited to 25 %, because \
             memory or disk space is short"
        );
    }

    #[test]
    fn the_colour_does_not_depend_on_the_wording() {
        for (works, quorum, failures_tolerated, problems, colour) in [
            (true, 2, 1, vec![], GOOD),
            (true, 1, 0, vec![], GOOD),
            (true, 2, 0, vec![], WARNING),
            (true, 3, 1, vec!["e is down"], WARNING),
            (false, 2, 0, vec![], BAD),
        ] {
            let json = json!({ "summary": "", "works": works, "problems": problems, "node": "a", "term": 1,
                "keys": 0, "quorum": quorum, "failures_tolerated": failures_tolerated, "members": [] });
            assert_eq!(ClusterJson::deserialize(&json).expect("a cluster").colour(), colour, "{json}");
        }
    }
}
