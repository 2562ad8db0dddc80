//! `keva status`.
//!
//! Every node knows the leader, but only the leader knows how far each follower has replicated. So the command also asks
//! the leader, if it is reachable.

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
use crate::config::host_and_port;

/// Timeout of the first readiness check, so that a cluster without a majority is reported soon.
const READY_TIMEOUT: Duration = Duration::from_secs(3);
/// The second readiness check gets this fraction of `--timeout`, and at least [`READY_TIMEOUT`].
const READY_TIMEOUT_DIVISOR: u32 = 3;
/// A node's view gets this fraction of `--timeout`, and at least [`READY_TIMEOUT`]. It needs neither the disk nor other nodes,
/// and monitoring must learn soon that a node hangs.
const VIEW_TIMEOUT_DIVISOR: u32 = 5;
/// The leader gets this time for its view, and [`ROUND_TRIPS`] times what the first node took. Its address may be unreachable
/// from this host, and its view only adds details.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// The round trips of a request on a new connection, with one to spare.
const ROUND_TRIPS: u32 = 4;

const GOOD: Style = AnsiColor::Green.on_default();
const WARNING: Style = AnsiColor::Yellow.on_default();
const BAD: Style = AnsiColor::Red.on_default();
const BOLD: Style = Style::new().bold();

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
    /// Information that needs no action. Older versions omit it.
    #[serde(default)]
    notes: Vec<String>,
    node: String,
    leader: Option<String>,
    term: u64,
    keys: u64,
    quorum: usize,
    failures_tolerated: usize,
    pub(crate) members: Vec<MemberJson>,
}

impl ClusterJson {
    /// The colour that the summary also has on the status page, from fields that nodes of every version send.
    fn colour(&self) -> Style {
        let is_degraded = self.failures_tolerated == 0 && self.quorum > 1;
        match self.works {
            false => BAD,
            true if is_degraded || !self.problems.is_empty() => WARNING,
            true => GOOD,
        }
    }

    /// Adds to the leader's view the problems that only the first node knows. What that node has learned from the leader
    /// is older than this view. Durations differ between nodes, so they are not compared.
    fn add_problems(&mut self, mut others: Vec<String>) {
        let from_leader = [" the leader for ", " catch up on ", " hangs, ", " vote yet"];
        others.retain(|problem| !from_leader.iter().any(|phrase| problem.contains(phrase)));

        let what =
            |problem: &str| problem[..problem.find(", or cut off").unwrap_or(problem.len())].to_owned();
        let is_new = |problem: &String| self.problems.iter().all(|known| what(known) != what(problem));
        let new: Vec<String> = others.into_iter().filter(is_new).collect();
        self.problems.extend(new);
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
    /// Asks a second time, with more patience, if the check fails in a cluster that seems to work. It may only be slow.
    fn fetch(client: &mut Client, deadline: BootTime) -> Result<Report, Failure> {
        let second_ready_timeout = READY_TIMEOUT.max(client.timeout / READY_TIMEOUT_DIVISOR);
        let view_timeout = READY_TIMEOUT.max(client.timeout / VIEW_TIMEOUT_DIVISOR);

        let first = Report::fetch_once(client, READY_TIMEOUT, view_timeout, deadline)?;
        if first.ready.is_ok() || !first.cluster.works {
            return Ok(first);
        }
        Ok(Report::fetch_once(client, second_ready_timeout, view_timeout, deadline).unwrap_or(first))
    }

    fn fetch_once(
        client: &mut Client,
        ready_timeout: Duration,
        view_timeout: Duration,
        deadline: BootTime,
    ) -> Result<Report, Failure> {
        // Some time must be left for the view, which explains a failure.
        client.timeout = ready_timeout.min(deadline.time_left() / 4 * 3);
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
            leader_view.notes = cluster.notes;
            leader_view.add_problems(cluster.problems);
            cluster = leader_view;
            json = leader_json;
        } else if ready.is_err() && cluster.works {
            // A node's view stays the same for an election timeout after the others have gone silent.
            cluster.works = false;
            cluster.summary = format!("unknown: {} cannot confirm that reads and writes work", cluster.node);
        }

        // A closed output must not hide a failure of the cluster.
        let printed =
            if self.json { print_json(&json) } else { print(describe(&cluster, has_colours()).as_bytes()) };
        let is_good_enough = cluster.problems.is_empty() || !self.strict;
        let failure = match ready {
            Ok(reply) if !reply.is_success() => reply.into_failure(),
            Ok(_) if !cluster.works => return Err(Failure::failed(cluster.summary)),
            Ok(_) if is_good_enough => return printed,
            Ok(_) => return Err(Failure::failed(cluster.problems.join("; "))),
            Err(failure) => failure,
        };
        // The count includes the node that replied.
        let connected = cluster.members.iter().filter(|member| member.connected).count();
        let needed = cluster.quorum;
        if connected >= needed {
            return Err(failure);
        }
        Err(Failure::failed(format!(
            "{connected} of {} nodes are connected, and the cluster needs {needed} to work: start the others, or check why \
             they cannot reach each other",
            cluster.members.len()
        )))
    }
}

/// Fetches one node's view of the cluster, parsed and as raw JSON. Any node that runs can answer, so each is asked once.
pub(crate) fn fetch_cluster(client: &mut Client) -> Result<(ClusterJson, Vec<u8>), Failure> {
    client.is_single_round = true;
    let reply = client.execute(&Request::get("/v1/cluster"))?;
    Ok((reply.parse()?, reply.body))
}

/// The leader's view, if the leader is another node and reachable.
fn ask_leader(client: &Client, cluster: &ClusterJson, timeout: Duration) -> Option<(ClusterJson, Vec<u8>)> {
    let leader = cluster.leader.as_ref().filter(|leader| **leader != cluster.node)?;
    let member = cluster.members.iter().find(|member| member.identity == *leader)?;
    let address = host_and_port(&member.address, member.user_port);
    let (view, json) = fetch_cluster(&mut client.for_node(&address, timeout).ok()?).ok()?;
    // From this host, the address may lead to a different node.
    (view.node == *leader && view.leader.as_ref() == Some(leader)).then_some((view, json))
}

fn painted(text: &str, style: Style, has_colours: bool) -> String {
    if has_colours { format!("{style}{text}{style:#}") } else { text.to_owned() }
}

/// Formats the summary, the problems and notes, a few figures, and the member table.
fn describe(cluster: &ClusterJson, has_colours: bool) -> String {
    let line = |text: &str, style| painted(text, style, has_colours) + "\n";
    let mut health = line(&cluster.summary, cluster.colour().bold());
    health.extend(cluster.problems.iter().map(|problem| line(problem, WARNING)));
    health.extend(cluster.notes.iter().map(|note| line(note, Style::new())));
    format!(
        "{health}\nleader: {}\nterm: {}\nkeys: {}\nseen by: {}\n\n{}",
        cluster.leader.as_deref().unwrap_or("none"),
        cluster.term,
        cluster.keys,
        cluster.node,
        table(&cluster.members, has_colours)
    )
}

/// Formats one row for each member.
fn table(members: &[MemberJson], has_colours: bool) -> String {
    let names = ["NODE", "ROLE", "STATE", "ADDRESS", "PEERS", "CLIENTS", "LINK", "LAG", "HEARD", "VERSION"];
    let mut rows = vec![names.map(String::from)];
    let or_unknown = |text: Option<String>| text.unwrap_or_else(|| String::from("-"));
    for member in members {
        rows.push([
            member.identity.clone(),
            or_unknown(member.role.clone()),
            member.state.clone(),
            member.address.clone(),
            member.keva_port.to_string(),
            member.user_port.to_string(),
            String::from(if member.connected { "up" } else { "down" }),
            or_unknown(member.lag.filter(|_| member.connected).map(|entries| entries.to_string())),
            or_unknown(member.last_contact_ms.map(|ms| format!("{ms}ms"))),
            or_unknown(member.version.clone()),
        ]);
    }
    let widths: Vec<usize> = (0..names.len())
        .map(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0))
        .collect();
    let mut text = String::new();
    for (position, row) in rows.iter().enumerate() {
        let cells = row.iter().zip(names).zip(&widths).map(|((cell, column), width)| {
            let style = match (column, cell.as_str()) {
                _ if position == 0 => BOLD,
                ("ROLE", "leader") => BOLD,
                ("LINK", "up") => GOOD,
                ("STATE", "joining") => WARNING,
                ("LINK", "down") | ("STATE", "lost") => BAD,
                _ => Style::new(),
            };
            painted(cell, style, has_colours) + &" ".repeat(width + 2 - cell.chars().count())
        });
        text += cells.collect::<String>().trim_end();
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_listed_once_and_only_while_the_leader_sees_it() {
        let text = r#"{"summary": "", "works": true, "problems": ["a is down, or cut off, for 2 seconds",
            "d has to catch up on 7 entries"], "node": "b", "leader": "b", "term": 1, "keys": 0, "quorum": 2, "members": [],
            "failures_tolerated": 0}"#;
        let mut cluster: ClusterJson = serde_json::from_str(text).expect("JSON");
        let others = [
            "a is down, or cut off, since before this node started",
            "d has to catch up on 9 entries",
            "e has to catch up on 1 entries",
            "the disk of c is full",
        ];
        cluster.add_problems(others.map(String::from).to_vec());
        assert_eq!(cluster.problems[2..], ["the disk of c is full"]);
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
            let json = serde_json::json!({ "summary": "", "works": works, "problems": problems, "node": "a", "term": 1,
                "keys": 0, "quorum": quorum, "failures_tolerated": failures_tolerated, "members": [] });
            assert_eq!(ClusterJson::deserialize(&json).expect("a cluster").colour(), colour, "{json}");
        }
    }
}
