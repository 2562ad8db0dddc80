//! `keva remove`.

use std::time::Duration;

use clap::Args;
use serde::Deserialize;

use crate::cli::client::Client;
use crate::cli::failure::Failure;
use crate::cli::output::print;
use crate::cli::request::Request;

/// Who is left is not worth a longer wait.
const REST_PATIENCE: Duration = Duration::from_secs(2);

/// What `keva remove` is told.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Remove {
    /// The node's identity
    node: String,
}

/// The cluster, as far as it matters here.
#[derive(Deserialize)]
struct ClusterJson {
    members: Vec<MemberJson>,
}

#[derive(Deserialize)]
struct MemberJson {
    votes: bool,
    state: String,
}

impl Remove {
    /// Has a node leave the cluster, and says what that means for the others.
    pub(super) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let path = format!("/v1/cluster/members/{}", self.node);
        client.carry_out(&Request::write("DELETE", &path, Vec::new()))?;
        // It may be the only one that can be asked from here.
        client.patience = client.patience.min(REST_PATIENCE);
        let Ok(answer) = client.carry_out(&Request::get("/v1/cluster")) else {
            return print(format!("removed {}\n", self.node).as_bytes());
        };
        let ClusterJson { members } = answer.parse()?;
        print(format!("removed {}; {}\n", self.node, describe_rest(&members)).as_bytes())
    }
}

/// How many of the members that are left have to run.
fn describe_rest(members: &[MemberJson]) -> String {
    let voters = members.iter().filter(|member| member.votes).count();
    match voters {
        // Usually a moment later. But it may be down, or frozen.
        _ if voters.is_multiple_of(2) && members.iter().any(|member| member.state == "joining") => {
            "a spare gets the free vote once it answers and has caught up: see keva status".into()
        }
        1 if members.len() == 1 => "1 node is left, and it has the only copy of the data".into(),
        1 => "1 node votes, and the others only have copies".into(),
        2 => "2 nodes vote, and both have to run: start another one".into(),
        voters => format!("{voters} nodes vote, and {} of them have to run", voters / 2 + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spare_is_not_counted_before_it_votes() {
        let member = |state: &str| MemberJson { votes: state == "voter", state: state.into() };
        for (state, start) in
            [("voter", "3 nodes vote"), ("joining", "a spare gets the free vote"), ("copy", "2 nodes vote")]
        {
            assert!(describe_rest(&["voter", "voter", state].map(member)).starts_with(start), "{state}");
        }
    }
}
