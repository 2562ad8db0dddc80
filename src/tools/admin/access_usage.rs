//! Asks every node how much each token is used. A node counts only the requests that it has received itself.

use std::thread;
use std::time::Duration;

use serde::Serialize;

use crate::client::cluster::Member;
use crate::client::{Client, Error};
use crate::common::config::member_address;
use crate::common::token_usage::UsageReport;
use crate::tools::failure::Failure;
use crate::tools::process::worker::start_scoped;
use crate::tools::terminal::table::quoted;

/// The shortest wait for a node, unless `--timeout` is shorter. A node that is cut off answers only after a second.
const NODE_TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// A node may take this fraction of a longer `--timeout`.
const NODE_TIMEOUT_DIVISOR: u32 = 4;

/// The counts of one node, or why they are missing.
#[derive(Serialize, Debug)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub(super) enum NodeUsage {
    Counting(UsageReport),
    NoAnswer {
        node: String,
        error: String,
    },
    /// Stands for all other nodes, because the list of members is not available.
    MembersUnknown {
        error: String,
    },
}

impl NodeUsage {
    pub(super) fn report(&self) -> Option<&UsageReport> {
        match self {
            NodeUsage::Counting(report) => Some(report),
            NodeUsage::NoAnswer { .. } | NodeUsage::MembersUnknown { .. } => None,
        }
    }
}

/// The result of asking one address.
type UsageReply = Result<UsageReport, Error>;

/// Returns one entry for each member of the cluster, sorted by name.
///
/// The addresses of the members may be unreachable from this host, as behind a proxy or a tunnel. So the client's own
/// endpoints are asked too. A report counts for the node that it names, wherever it comes from.
pub(super) fn ask_all_nodes(client: &mut Client) -> Result<Vec<NodeUsage>, Failure> {
    let timeout = NODE_TIMEOUT_MIN.max(client.timeout() / NODE_TIMEOUT_DIVISOR).min(client.timeout());
    let members = match client.call().within(timeout).single_round().cluster() {
        Ok(view) => distinct_members(view.members),
        Err(error) => return Ok(ask_without_members(client, timeout, &error)),
    };

    let mut clients: Vec<_> = members.iter().map(|member| client_for(client, member)).collect();
    for other in client.for_each_node() {
        let endpoint = other.endpoint();
        let is_member = clients.iter().flatten().any(|member| endpoint.leads_to(member.endpoint()));
        // Another cluster may listen at the default address.
        let is_unproved = endpoint.is_guessed() && !client.endpoint().is_guessed();
        if !is_member && !is_unproved {
            clients.push(Ok(other));
        }
    }

    let replies = ask_in_parallel(clients, timeout)?;
    Ok(assign_replies(&members, replies))
}

/// One member for each name, sorted by name. A lost member has the same name as its replacement.
fn distinct_members(mut members: Vec<Member>) -> Vec<Member> {
    members.sort_by_key(|member| (member.identity.clone(), member.state == "lost"));
    members.dedup_by(|later, earlier| later.identity == earlier.identity);
    members
}

/// Asks only the node that answers. The request for the members has failed with `error`, as it does if a proxy passes
/// only some paths.
fn ask_without_members(client: &mut Client, timeout: Duration, error: &Error) -> Vec<NodeUsage> {
    let mut nodes = Vec::new();
    if let Ok(report) = ask(client, timeout) {
        nodes.push(NodeUsage::Counting(report));
    }
    nodes.push(NodeUsage::MembersUnknown { error: error.to_string() });
    nodes
}

fn ask(client: &mut Client, timeout: Duration) -> UsageReply {
    client.call().within(timeout).single_round().in_same_cluster().token_usage()
}

fn client_for(client: &Client, member: &Member) -> Result<Client, Error> {
    let address = member_address(&member.identity, &member.address, member.user_port);
    client.for_node(&address, member.host_name.as_deref())
}

/// Asks with each client in a thread of its own, so that the timeouts of silent nodes overlap.
fn ask_in_parallel(
    clients: Vec<Result<Client, Error>>,
    timeout: Duration,
) -> Result<Vec<UsageReply>, Failure> {
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for client in clients {
            threads.push(start_scoped(scope, move || ask(&mut client?, timeout))?);
        }
        Ok(threads.into_iter().map(|thread| thread.join().expect("asking a node does not panic")).collect())
    })
}

/// Finds the counts of each member. `replies` begins with those from the members' own addresses, in the same order.
fn assign_replies(members: &[Member], replies: Vec<UsageReply>) -> Vec<NodeUsage> {
    let mut nodes = Vec::new();
    for (member, reply) in members.iter().zip(&replies) {
        let node = member.identity.clone();
        nodes.push(match reply {
            Ok(report) => NodeUsage::NoAnswer {
                node,
                error: format!("{} answers at its address", quoted(&report.node)),
            },
            Err(error) => NodeUsage::NoAnswer { node, error: error.to_string() },
        });
    }

    for reply in replies {
        if let Ok(report) = reply
            && let Some(position) = members.iter().position(|member| member.identity == report.node)
            && nodes[position].report().is_none()
        {
            nodes[position] = NodeUsage::Counting(report);
        }
    }
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, state: &str) -> Member {
        Member { identity: name.into(), state: state.into(), ..Member::default() }
    }

    fn report_of(node: &str) -> UsageReply {
        Ok(UsageReport { node: node.into(), since: String::new(), counted_seconds: 0, usage: Vec::new() })
    }

    /// For the members `a` and `b`, the node whose report each gets.
    fn reporting_nodes(replies: Vec<UsageReply>) -> Vec<Option<String>> {
        let nodes = assign_replies(&[member("a", "voter"), member("b", "voter")], replies);
        nodes.iter().map(|node| node.report().map(|report| report.node.clone())).collect()
    }

    #[test]
    fn a_report_through_a_proxy_counts_for_the_node_that_it_names() {
        let unreachable = || Err(Error::invalid("no route"));
        assert_eq!(
            reporting_nodes(vec![unreachable(), unreachable(), report_of("b")]),
            [None, Some("b".into())]
        );
    }

    #[test]
    fn a_node_that_answers_at_two_addresses_counts_once() {
        assert_eq!(reporting_nodes(vec![report_of("a"), report_of("a")]), [Some("a".into()), None]);
    }

    #[test]
    fn a_lost_member_gives_way_to_its_replacement() {
        let members = distinct_members(vec![member("a", "lost"), member("a", "joining")]);
        let states: Vec<&str> = members.iter().map(|member| member.state.as_str()).collect();
        assert_eq!(states, ["joining"]);
    }
}
