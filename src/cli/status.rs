//! `keva status`.
//!
//! Any node says who leads, but only the leader knows how far the others are. So the leader is asked, too, if it can be
//! reached from here.

use std::time::Duration;

use clap::Args;
use serde::Deserialize;

use crate::cli::client::Client;
use crate::cli::failure::Failure;
use crate::cli::output::print;
use crate::cli::request::Request;
use crate::config::host_and_port;

/// How long the cluster has to show that it works.
const PATIENCE_MAX: Duration = Duration::from_secs(3);
/// How long a node has to say what it knows about the others.
const VIEW_TIME: Duration = Duration::from_secs(1);

/// What `keva status` is told.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Exit codes:
  0  there is a leader, and reads and writes work
  1  they do not, for 3 seconds or --timeout, whichever is less; with --strict also: something needs to be seen to")]
pub struct Status {
    /// Fail also when all works, but a node is down, frozen or behind, or its disk is full or hangs
    #[arg(long)]
    strict: bool,

    /// Print what GET /v1/cluster gives
    #[arg(long)]
    json: bool,
}

/// The cluster as one node sees it.
#[derive(Deserialize, Debug)]
struct ClusterJson {
    /// Whether it works, and what the next failure does.
    summary: String,
    works: bool,
    /// What needs to be seen to.
    problems: Vec<String>,
    /// What is good to know. Earlier versions say nothing of it.
    #[serde(default)]
    notes: Vec<String>,
    node: String,
    leader: Option<String>,
    term: u64,
    keys: u64,
    quorum: usize,
    members: Vec<MemberJson>,
}

impl ClusterJson {
    /// What only the node that was asked knows. Both say for how long a node is away or how much it lacks, and not the same.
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

/// A node. What is not known is `None`.
#[derive(Deserialize, Debug)]
struct MemberJson {
    identity: String,
    role: Option<String>,
    state: String,
    address: String,
    keva_port: u16,
    user_port: u16,
    connected: bool,
    lag: Option<u64>,
    last_contact_ms: Option<u64>,
    version: Option<String>,
}

impl Status {
    /// Prints how the cluster is, and fails when it does not work.
    pub(super) fn run(&self, mut client: Client) -> Result<(), Failure> {
        client.patience = PATIENCE_MAX.min(client.patience);
        let ready = client.fetch(&Request::get("/readyz").flag("verbose"));
        client.patience = VIEW_TIME;
        let own = ask(&mut client)?;
        let (own_problems, own_notes) = (own.0.problems.clone(), own.0.notes.clone());
        let (mut cluster, json) = ask_leader(&client, &own.0).unwrap_or(own);
        cluster.notes = own_notes;
        cluster.add_problems(own_problems);
        // Whether somebody reads it says nothing about the cluster.
        let printed = print(&if self.json { json } else { describe(&cluster).into_bytes() });
        let is_good_enough = cluster.problems.is_empty() || !self.strict;
        let failure = match ready {
            Ok(answer) if answer.is_success() && !cluster.works => {
                return Err(Failure::failed(cluster.summary));
            }
            Ok(answer) if answer.is_success() && is_good_enough => return printed,
            Ok(answer) if answer.is_success() => return Err(Failure::failed(cluster.problems.join("; "))),
            Ok(answer) => answer.into_failure(),
            Err(failure) => failure,
        };
        // The one that says so is among them.
        let connected = cluster.members.iter().filter(|member| member.connected).count();
        let needed = cluster.quorum;
        if connected >= needed {
            return Err(failure);
        }
        Err(Failure::failed(format!(
            "{connected} of {} nodes are connected, and the cluster needs {needed} to work: start the others, or see why \
             they do not reach one another",
            cluster.members.len()
        )))
    }
}

/// The cluster as the next node sees it, and the JSON that says so.
fn ask(client: &mut Client) -> Result<(ClusterJson, Vec<u8>), Failure> {
    let answer = client.carry_out(&Request::get("/v1/cluster"))?;
    Ok((answer.parse()?, answer.body))
}

/// What the leader says, if it is another node and there.
fn ask_leader(client: &Client, cluster: &ClusterJson) -> Option<(ClusterJson, Vec<u8>)> {
    let leader = cluster.leader.as_ref().filter(|leader| **leader != cluster.node)?;
    let member = cluster.members.iter().find(|member| member.identity == *leader)?;
    let address = host_and_port(&member.address, member.user_port);
    let (view, json) = ask(&mut client.beside(&address, VIEW_TIME).ok()?).ok()?;
    // The address may mean another host here than it does there.
    (view.node == *leader && view.leader.as_ref() == Some(leader)).then_some((view, json))
}

/// First how it is, then lines with a name and a value, and then a table.
fn describe(cluster: &ClusterJson) -> String {
    let lines = [&cluster.summary].into_iter().chain(&cluster.problems).chain(&cluster.notes);
    let health: String = lines.map(|line| format!("{line}\n")).collect();
    format!(
        "{health}\nleader: {}\nterm: {}\nkeys: {}\nseen by: {}\n\n{}",
        cluster.leader.as_deref().unwrap_or("none"),
        cluster.term,
        cluster.keys,
        cluster.node,
        table(&cluster.members)
    )
}

/// One line for each node, in columns.
fn table(members: &[MemberJson]) -> String {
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
    for row in &rows {
        let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}  "));
        text += cells.collect::<String>().trim_end();
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_down_twice() {
        let text = r#"{"summary": "", "works": true, "problems": ["a is down, or cut off, for 2 seconds",
            "d has to catch up on 7 entries"], "node": "b", "leader": "b", "term": 1, "keys": 0, "quorum": 2, "members": []}"#;
        let mut cluster: ClusterJson = serde_json::from_str(text).expect("JSON");
        let others = [
            "a is down, or cut off, since before this node started",
            "d has to catch up on 9 entries",
            "the disk of c is full",
        ];
        cluster.add_problems(others.map(String::from).to_vec());
        assert_eq!(cluster.problems[2..], ["the disk of c is full"]);
    }
}
