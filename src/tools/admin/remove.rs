//! `keva remove`.

use clap::Args;

use crate::client::Client;
use crate::client::cluster::Member;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::print_line;

/// The arguments of `keva remove`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Remove {
    /// The node's identity
    node: String,
}

impl Remove {
    /// Removes a node, and prints how many of the remaining nodes must run.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        client.call().remove_member(&self.node)?;

        match client.call().single_round().cluster() {
            Ok(cluster) => {
                let rest = describe_rest(&cluster.members, cluster.quorum);
                print_line(format!("removed {}; {rest}", self.node))
            }
            // The removed node may be the only one that this client can reach.
            Err(_) => print_line(format!("removed {}", self.node)),
        }
    }
}

/// Describes how many of the remaining members must run.
fn describe_rest(members: &[Member], quorum: usize) -> String {
    let voters = members.iter().filter(|member| member.votes).count();
    let has_free_vote = voters.is_multiple_of(2);
    let has_spare = members.iter().any(|member| member.state == "joining");
    // The promotion usually takes only a moment, but the spare may be down or frozen.
    if has_free_vote && has_spare {
        return "a spare gets the free vote once it answers and has caught up: see keva status".into();
    }

    match voters {
        1 if members.len() == 1 => "1 node is left, and it has the only copy of the data".into(),
        1 => "1 node votes, and the others only copy the data".into(),
        2 => "2 nodes vote, and both have to run: start another one".into(),
        _ => format!("{voters} nodes vote, and {quorum} of them have to run"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spare_is_not_counted_before_it_votes() {
        let member =
            |state: &str| Member { votes: state == "voter", state: state.into(), ..Member::default() };
        for (state, start) in
            [("voter", "3 nodes vote"), ("joining", "a spare gets the free vote"), ("copy", "2 nodes vote")]
        {
            let members = ["voter", "voter", state].map(member);
            assert!(describe_rest(&members, 2).starts_with(start), "{state}");
        }
    }
}
