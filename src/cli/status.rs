//! `keva status`.
//!
//! Every node knows the leader, but only the leader knows how far each follower has replicated. So the command also asks
//! the leader, if it is reachable.

use std::time::Duration;

use clap::Args;
use clap::builder::styling::{AnsiColor, Style};
use serde::Deserialize;

use crate::cli::boot_time::BootTime;
use crate::cli::client::Client;
use crate::cli::failure::Failure;
use crate::cli::output::{has_colours, print, print_json};
use crate::cli::request::Request;
use crate::config::host_and_port;

/// Timeout of the first readiness check, so that a cluster without a majority is reported soon.
const READY_TIMEOUT: Duration = Duration::from_secs(3);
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
  1  they do not work, or did not within --timeout; with --strict: any problem")]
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
pub(super) struct ClusterJson {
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
    pub(super) members: Vec<MemberJson>,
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

    /// Adds the problems that only the first node reported. Durations and lags differ between nodes, so they are not
    /// compared.
    fn add_problems(&mut self, others: Vec<String>) {
        let what = |problem: &str| {
            let details = [", or cut off", " the leader for ", " catch up on ", " hangs, "];
            let end = details.iter().find_map(|details| problem.find(details));
            problem[..end.unwrap_or(problem.len())].to_owned()
        };
        let is_new = |problem: &String| self.problems.iter().all(|known| what(known) != what(problem));
        let new: Vec<String> = others.into_iter().filter(is_new).collect();
        self.problems.extend(new);
    }
}

/// One member. Unknown values are `None`.
#[derive(Deserialize, Debug, Default)]
pub(super) struct MemberJson {
    identity: String,
    role: Option<String>,
    #[serde(default)]
    pub(super) votes: bool,
    pub(super) state: String,
    address: String,
    keva_port: u16,
    user_port: u16,
    connected: bool,
    lag: Option<u64>,
    last_contact_ms: Option<u64>,
    version: Option<String>,
}

impl Status {
    /// Prints the state of the cluster. Fails if the cluster does not work.
    pub(super) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let timeout = client.timeout;
        let readiness = Request::get("/readyz").flag("verbose");
        client.timeout = READY_TIMEOUT.min(timeout);
        let mut ready = client.fetch(&readiness);

        client.timeout = timeout.max(LEADER_TIMEOUT);
        let asked_at = BootTime::now();
        let own = fetch_cluster(&mut client)?;
        let leader_timeout = (LEADER_TIMEOUT + ROUND_TRIPS * asked_at.elapsed()).min(client.timeout);
        if ready.is_err() && own.0.works && timeout > READY_TIMEOUT {
            // The cluster may only be slow.
            ready = client.fetch(&readiness);
        }

        let (own_problems, own_notes) = (own.0.problems.clone(), own.0.notes.clone());
        let (mut cluster, json) = ask_leader(&client, &own.0, leader_timeout).unwrap_or(own);
        cluster.notes = own_notes;
        cluster.add_problems(own_problems);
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
pub(super) fn fetch_cluster(client: &mut Client) -> Result<(ClusterJson, Vec<u8>), Failure> {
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
    fn a_problem_is_listed_once() {
        let text = r#"{"summary": "", "works": true, "problems": ["a is down, or cut off, for 2 seconds",
            "d has to catch up on 7 entries"], "node": "b", "leader": "b", "term": 1, "keys": 0, "quorum": 2, "members": [],
            "failures_tolerated": 0}"#;
        let mut cluster: ClusterJson = serde_json::from_str(text).expect("JSON");
        let others = [
            "a is down, or cut off, since before this node started",
            "d has to catch up on 9 entries",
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
