//! When the hosts of a `--join` list found a cluster.
//!
//! A list has addresses, not node names. Each node finds itself in the list by dialling it, and tells the
//! other nodes its positions there. The list is complete when each position is claimed by a new node that has
//! the same list.
//!
//! A greeting may be out of date, so this only decides when a node is ready. The vote makes it safe: the
//! first leader needs the vote of every host (see `raft/membership.rs`).

use serde::{Deserialize, Serialize};

use crate::common::limits::NODES_MAX;
use crate::common::util::hash::fnv1a_64;
use crate::node::raft::members::Member;

const _: () = assert!(NODES_MAX <= u16::BITS as usize, "each host of a list has one bit");

/// Which `--join` list a node has, and where it is in that list.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListClaim {
    /// A hash of the list.
    pub digest: u64,
    /// One bit for each address of the sorted list that leads to the node.
    pub positions: u16,
}

impl ListClaim {
    /// Creates the claim of a node that does not know yet which addresses of the `--join` list are its own. `None` if
    /// the list is empty.
    #[must_use]
    pub fn new(list: &[String]) -> Option<ListClaim> {
        if list.is_empty() {
            return None;
        }
        Some(ListClaim { digest: fnv1a_64(list.join("\n").as_bytes()), positions: 0 })
    }

    /// Whether both claim the same address of the same list.
    pub(super) fn overlaps(self, other: ListClaim) -> bool {
        self.digest == other.digest && self.positions & other.positions != 0
    }
}

/// A node without a cluster that this node has met, or this node itself.
#[derive(Clone, Copy)]
pub(super) struct NewNode<'a> {
    pub(super) member: &'a Member,
    pub(super) claim: Option<ListClaim>,
    pub(super) has_lost_data: bool,
}

impl NewNode<'_> {
    /// The positions of this node's addresses in the `--join` list of `own`, as a bit mask. `None`: this node has
    /// another list, or none.
    fn positions(&self, own: NewNode<'_>) -> Option<u16> {
        let claim = self.claim?;
        let own_claim = own.claim?;
        if claim.digest == own_claim.digest { Some(claim.positions) } else { None }
    }

    /// Whether this node has the same `--join` list as `own`, and has recognized one of its addresses as its own.
    fn is_listed(&self, own: NewNode<'_>) -> bool {
        self.positions(own).is_some_and(|positions| positions != 0)
    }
}

/// The members of the new cluster. The number of voters is odd, as if the nodes had joined one by one.
///
/// # Errors
/// With what is missing, and what the operator can do.
pub(super) fn founders(
    list: &[String],
    own: NewNode<'_>,
    others: &[NewNode<'_>],
) -> Result<Vec<Member>, String> {
    check_conflicts(list, own, others)?;
    check_complete(list, own, others)?;
    if !own.is_listed(own) {
        return Err("this node is not in its --join list, so it joins when those hosts have a cluster".into());
    }

    let listed = others.iter().chain([&own]).filter(|node| node.is_listed(own));
    let mut members: Vec<Member> = listed.map(|node| node.member.clone()).collect();
    // One lost disk must never be enough to create a second cluster. `keva init` creates one of a single host.
    if members.len() == 1 {
        return Err(alone_text("--join", &own.member.name));
    }

    members.sort_by(|left, right| left.name.cmp(&right.name));
    if let Some(pair) = members.windows(2).find(|pair| pair[0].name == pair[1].name) {
        return Err(name_in_use(&pair[1]));
    }

    assign_votes(&mut members)?;
    Ok(members)
}

/// Says why the node `name` founds no cluster while `source` lists no other host, and what the operator can do.
pub(super) fn alone_text(source: &str, name: &str) -> String {
    format!(
        "{source} names only this host. If it was a member of a cluster, wait: the other members call it. For a \
         new cluster with one host, stop this node, run keva init --node-identity {name} once with the same \
         working directory, and start it again"
    )
}

/// Fails if a node held data before, or another node has the name or an address of this one.
fn check_conflicts(list: &[String], own: NewNode<'_>, others: &[NewNode<'_>]) -> Result<(), String> {
    if let Some(NewNode { member, .. }) = others.iter().chain([&own]).find(|node| node.has_lost_data) {
        return Err(format!(
            "{} held data before, and its damaged-* files are what is left of it; start the nodes that still \
             have theirs, or see keva help 'Save damaged files'",
            member.name
        ));
    }
    if let Some(NewNode { member, .. }) = others.iter().find(|other| other.member.name == own.member.name) {
        return Err(name_in_use(member));
    }

    // With a name that leads to many hosts, several groups of them could each complete the list.
    let own_positions = own.positions(own).unwrap_or(0);
    for other in others {
        let shared = other.positions(own).unwrap_or(0) & own_positions;
        if shared != 0 {
            return Err(format!(
                "{} leads to this node and also to {}; to create a cluster, list each host by an address of \
                 its own",
                list[shared.trailing_zeros() as usize],
                other.member.name
            ));
        }
    }
    Ok(())
}

/// Fails if the `--join` list has an address that no node has recognized as its own.
fn check_complete(list: &[String], own: NewNode<'_>, others: &[NewNode<'_>]) -> Result<(), String> {
    let mut claimed: u16 = 0;
    for node in others.iter().chain([&own]) {
        claimed |= node.positions(own).unwrap_or(0);
    }

    let unclaimed = list.iter().enumerate().filter(|(position, _)| claimed & (1 << position) == 0);
    let missing: Vec<&str> = unclaimed.map(|(_, host)| host.as_str()).collect();
    if missing.is_empty() {
        return Ok(());
    }

    if let [host] = list {
        return Err(format!(
            "waiting for {host}; check the name, and start Keva there. If it is this host, and you want a new \
             cluster, stop this node, run keva init once, and start it again"
        ));
    }

    let same_list_count = 1 + others.iter().filter(|other| other.positions(own).is_some()).count();
    if !own.is_listed(own) && same_list_count >= list.len() {
        return Err(format!(
            "this node cannot reach itself yet at any of {}; wait a minute. If that lasts, check its name and \
             its firewall; for a host behind NAT, see keva help troubleshooting",
            missing.join(", ")
        ));
    }

    let advice = match others.iter().find(|other| other.positions(own).is_none()) {
        Some(other) => format!("{} has another --join list or an older Keva", other.member.name),
        None => "a new cluster needs all hosts of --join".into(),
    };
    Err(format!("waiting for {}; {advice}: start all with the same list", missing.join(", ")))
}

/// Makes each eligible member a voter. If that would give an even number of voters, the last one remains a learner.
fn assign_votes(members: &mut [Member]) -> Result<(), String> {
    let eligible = members.iter().filter(|member| member.may_vote).count();
    if eligible == 0 {
        return Err("no host of --join votes; delete votes = false".into());
    }

    let voter_count = if eligible % 2 == 1 { eligible } else { eligible - 1 };
    for (rank, member) in members.iter_mut().filter(|member| member.may_vote).enumerate() {
        member.votes = rank < voter_count;
    }
    Ok(())
}

/// The status message for the pause between finding all hosts of the `--join` list and founding the cluster.
pub(super) fn pause_text(pause_ms: u64) -> String {
    let seconds = pause_ms.div_ceil(1_000);
    format!(
        "all hosts of --join are new; they create a cluster after {seconds} s, unless an existing one calls"
    )
}

/// The status message while the hosts of the `--join` list elect their first leader.
pub(super) fn election_text(founders: &[Member]) -> String {
    let names: Vec<&str> = founders.iter().map(|member| member.name.as_str()).collect();
    format!(
        "the first leader needs the votes of all of {}; if this lasts, check that each runs, and that no \
         firewall blocks its keva_port",
        names.join(", ")
    )
}

fn name_in_use(member: &Member) -> String {
    format!(
        "the host at {} is called {} too; each node needs a name of its own: restart it with --node-identity \
         NAME",
        member.address, member.name
    )
}
