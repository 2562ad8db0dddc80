//! What a node waits for, and for how long: a new cluster, a majority, or a vote.
//!
//! The summary and `/readyz` say the same.

use crate::common::limits::REPLACEMENT_SILENCE_MS;
use crate::node::api::status::view::{Member, NodeView};
use crate::node::replica::io::MemberStatus;

/// Why the node has founded no cluster yet.
pub(crate) fn for_founding(view: &NodeView<'_>) -> Option<String> {
    let obstacle = view.status.founding_obstacle.as_ref()?;
    // Before the founders are chosen, the members are only names from the settings, without links.
    let is_founder = view.status.member_status != MemberStatus::New;
    let unreachable = names(view.members.iter().filter(|member| !member.connected));
    if is_founder && !unreachable.is_empty() {
        return Some(format!("this node cannot reach {unreachable}; {obstacle}"));
    }
    Some(obstacle.clone())
}

/// Describes the missing voters, if the remaining ones are not a majority.
pub(crate) fn for_majority(view: &NodeView<'_>) -> Option<String> {
    if view.has_majority() {
        return None;
    }
    let missing = names(view.voters().filter(|voter| !voter.is_up()));
    Some(format!("no majority answers: start {missing}, or check the network"))
}

/// Why the learner `name` has no vote yet.
pub(crate) fn for_vote(view: &NodeView<'_>, name: &str) -> String {
    if let Some(left_ms) = replacement_left_ms(view, name) {
        return format!(
            "{name} does not vote yet: the {name} that it replaces must be down, or cut off, for {} s; {} s \
             are left",
            REPLACEMENT_SILENCE_MS / 1_000,
            left_ms.div_ceil(1_000)
        );
    }

    let is_joining = |member: &&Member<'_>| member.status == MemberStatus::Learner && member.connected;
    let joining_count = view.members.iter().filter(is_joining).count();
    if view.voters().count() == 1 && joining_count < 2 {
        // A third node that was just started is not a member yet.
        return format!(
            "{name} has no vote yet: start a third node, or wait until it has joined; then both become voters"
        );
    }
    format!(
        "{name} does not vote yet, so it cannot make up for a failed node; it gets a vote when it has caught \
         up"
    )
}

/// How much longer the lost voter `name` must be silent before a learner at another address replaces it.
/// `None`: no learner waits for such a silence.
fn replacement_left_ms(view: &NodeView<'_>, name: &str) -> Option<u64> {
    let with_name = || view.members.iter().filter(|member| member.identity == name);
    let lost = with_name().find(|member| member.is_lost)?;
    let learner = with_name().find(|member| member.status == MemberStatus::Learner)?;
    if lost.address == learner.address && lost.keva_port == learner.keva_port {
        return None;
    }

    let silent_ms = lost.trouble.silent_ms.unwrap_or(0);
    REPLACEMENT_SILENCE_MS.checked_sub(silent_ms)
}

fn names<'a>(members: impl Iterator<Item = &'a Member<'a>>) -> String {
    members.map(|member| member.identity).collect::<Vec<&str>>().join(", ")
}
