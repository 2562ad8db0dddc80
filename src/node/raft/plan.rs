//! Pure functions that choose the next configuration from the current one and the health of the members. Each
//! step adds or removes at most one voter.
//!
//! The first rule that applies gives the next step:
//!
//! 1. A learner has the same name as a voter, because the voter's directory was lost or its host was
//!    replaced. If the voter responds again, the learner is removed. If the voter is silent and the learner
//!    has caught up, the voter is removed.
//! 2. A learner that has caught up is promoted to voter, unless it is a read-only node or has to remain a
//!    spare.
//! 3. A node that asks to join is added as a learner.
//!
//! A member is never removed only because it is silent: small hosts are often switched off for days.
//!
//! # Spares
//!
//! Four voters survive one failure, as three do, but need three nodes for a majority instead of two. So a
//! fourth voter only does harm: after one failure, losing the new node would stop a cluster that the other
//! two could have kept running. The plan therefore keeps the number of voters odd:
//!
//! - If the number is even, the next learner that has caught up is promoted. The size of a majority stays the
//!   same.
//! - If the number is odd, two learners are promoted one after the other, and only while all voters are
//!   caught up. The old voters then form a majority of the new configuration on their own. Until then, the
//!   learners are spares.
//!
//! The number stays even if a voter is removed and there is no spare, or if an earlier version of Keva made
//! it even.
//!
//! A node that joins a single voter gets no vote until a third node joins. The strict health checks fail
//! meanwhile, unless it is a read-only node. With two voters, those checks pass while both run.

use std::collections::BTreeSet;

use crate::common::limits::{NODES_MAX, REPLACEMENT_SILENCE_MS};
use crate::node::raft::members::{Configuration, Member};
use crate::node::raft::message::JoinError;
use crate::node::raft::types::NodeId;

/// The current health of a member, as the leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerHealth {
    /// Milliseconds since the member last responded, or since the leader began to track it.
    pub silent_ms: u64,
    /// Whether `silent_ms` is an election timeout or more.
    pub is_silent: bool,
    /// Whether the member has responded to this leader within an election timeout.
    pub is_heard: bool,
    /// Whether the member responds, and has all but the most recent entries.
    pub keeps_up: bool,
}

/// Checks whether a new node may join `current`.
///
/// # Errors
/// With the reason why it may not.
pub fn check_applicant(
    current: &Configuration,
    peer_health: impl Fn(NodeId) -> PeerHealth,
    applicant: &Member,
) -> Result<(), JoinError> {
    if applicant.level_max < current.level {
        return Err(JoinError::TooOld);
    }

    for member in current.members() {
        if member.id == applicant.id || member.name != applicant.name {
            continue;
        }
        let PeerHealth { silent_ms, is_silent, .. } = peer_health(member.id);
        // A voter stays until its replacement has caught up. A learner would be removed at once, so wait
        // longer: it may only be restarting.
        let is_gone = silent_ms >= REPLACEMENT_SILENCE_MS || applicant.has_address_of(member);
        let is_replaceable = member.votes || is_gone;
        if !is_silent || !is_replaceable {
            return Err(JoinError::NameInUse);
        }
    }

    let names: BTreeSet<&str> = current.members().iter().map(|member| member.name.as_str()).collect();
    if !current.has_name(&applicant.name) && names.len() >= NODES_MAX {
        return Err(JoinError::Full);
    }
    Ok(())
}

/// The next configuration, or `None` if no change is due.
#[must_use]
pub fn next_configuration(
    current: &Configuration,
    peer_health: impl Fn(NodeId) -> PeerHealth,
    applicants: impl IntoIterator<Item = Member>,
) -> Option<Configuration> {
    if let Some(next) = replacement_step(current, &peer_health) {
        return Some(next);
    }
    if let Some(learner) = learner_to_promote(current, &peer_health) {
        return Some(current.with(Member { votes: true, ..learner.clone() }));
    }

    let applicant = applicants.into_iter().find(|applicant| {
        current.get(applicant.id).is_none() && check_applicant(current, &peer_health, applicant).is_ok()
    })?;
    // The applicant replaces a learner of the same name.
    let rest = match learners(current).find(|learner| learner.name == applicant.name) {
        Some(earlier) => current.without(earlier.id),
        None => current.clone(),
    };
    Some(rest.with(Member { votes: false, ..applicant }))
}

/// Rule 1: if a learner and a voter have the same name, removes one of them. The learner goes if the voter responds.
/// The voter goes if the learner has caught up and the voter is silent. That silence must have lasted for
/// `REPLACEMENT_SILENCE_MS`, unless both have the same address.
fn replacement_step(
    current: &Configuration,
    peer_health: impl Fn(NodeId) -> PeerHealth,
) -> Option<Configuration> {
    for learner in learners(current) {
        let Some(voter) = voter_named(current, &learner.name) else { continue };
        let PeerHealth { silent_ms, is_silent, is_heard, .. } = peer_health(voter.id);
        if is_heard {
            return Some(current.without(learner.id));
        }

        let is_due = is_silent && (silent_ms >= REPLACEMENT_SILENCE_MS || learner.has_address_of(voter));
        if is_due && peer_health(learner.id).keeps_up {
            let mut next = current.without(voter.id);
            if voter.is_met() {
                // An old copy of its disk must not pass for a member that joined later.
                next.remember_removal(voter.id);
            }
            return Some(next);
        }
    }
    None
}

/// Rule 2: the learner that gets a vote next, if any.
fn learner_to_promote(
    current: &Configuration,
    peer_health: impl Fn(NodeId) -> PeerHealth,
) -> Option<&Member> {
    let mut ready = learners(current).filter(|learner| {
        let is_replacement = voter_named(current, &learner.name).is_some();
        !is_replacement && learner.may_vote && peer_health(learner.id).keeps_up
    });
    let first = ready.next()?;
    if current.voters().count().is_multiple_of(2) {
        return Some(first);
    }

    let has_second = ready.next().is_some();
    let voters_keep_up = current.voters().all(|voter| peer_health(voter).keeps_up);
    if has_second && voters_keep_up { Some(first) } else { None }
}

fn learners(configuration: &Configuration) -> impl Iterator<Item = &Member> {
    configuration.members().iter().filter(|member| !member.votes)
}

fn voter_named<'a>(configuration: &'a Configuration, name: &str) -> Option<&'a Member> {
    configuration.members().iter().find(|member| member.votes && member.name == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::node::raft::quorum::majority;
    use crate::node::raft::types::{ClusterId, Incarnation, ProcessId};

    const STARTED_ONCE: ProcessId = ProcessId { incarnation: Incarnation(1), process: 1 };
    const READY: PeerHealth = PeerHealth { silent_ms: 0, is_silent: false, is_heard: true, keeps_up: true };
    const BUSY: PeerHealth = PeerHealth { keeps_up: false, ..READY };
    const NEW_LEADER: PeerHealth =
        PeerHealth { silent_ms: 9, is_silent: false, is_heard: false, keeps_up: false };
    const SILENT: PeerHealth = PeerHealth { silent_ms: 2_000, is_silent: true, ..NEW_LEADER };
    const GONE: PeerHealth = PeerHealth { silent_ms: REPLACEMENT_SILENCE_MS, ..SILENT };
    const HEALTH_STATES: [PeerHealth; 5] = [READY, BUSY, NEW_LEADER, SILENT, GONE];

    /// Builds a member from a short notation. `a` is a voter called a, `+b` a learner called b, and `+b!` a
    /// read-only node. An apostrophe gives the same name a different address.
    fn member(id: u64, text: &str) -> Member {
        let name = text.trim_matches(['+', '\'', '!']);
        Member {
            id: NodeId(id),
            name: name.into(),
            address: text.trim_start_matches('+').into(),
            keva_port: 1,
            user_port: 2,
            wait_time_ms: 1_000,
            votes: !text.starts_with('+'),
            may_vote: !text.ends_with('!'),
            leads: true,
            process_id: STARTED_ONCE,
            level_max: crate::common::limits::levels::LEVEL,
            level_automatic: 1,
            is_separate: false,
        }
    }

    fn list(members: &str) -> Configuration {
        let members = (1..).zip(members.split(' ')).map(|(id, text)| member(id, text));
        Configuration::new(ClusterId(7), None, members.collect())
    }

    fn text(configuration: &Configuration) -> String {
        let text = |member: &Member| {
            let sign = if member.votes { "" } else { "+" };
            format!("{sign}{}{}", member.name, member.id.0)
        };
        configuration.members().iter().map(text).collect::<Vec<String>>().join(" ")
    }

    /// Each rule of the plan, with its preconditions. Node 1 is the leader.
    #[test]
    fn steps() {
        let rows: [(&str, &[PeerHealth], &str, &str); 27] = [
            ("a b c", &[READY, GONE, GONE], "", "nothing"),
            ("a b c", &[READY, READY, READY], "d", "a1 b2 c3 +d9"),
            ("a b c +d", &[READY, READY, READY, BUSY], "", "nothing"),
            // A spare waits for a second spare, and for all voters to keep up.
            ("a b c +d", &[READY, READY, READY, READY], "", "nothing"),
            ("a b c +d +e", &[READY, READY, READY, READY, BUSY], "", "nothing"),
            ("a b c +d +e", &[READY, READY, GONE, READY, READY], "", "nothing"),
            ("a b c +d +e", &[READY, READY, READY, READY, READY], "", "a1 b2 c3 d4 +e5"),
            ("a b c d +e", &[READY, READY, READY, GONE, READY], "", "a1 b2 c3 d4 e5"),
            ("a b c d +e", &[READY, READY, READY, READY, BUSY], "", "nothing"),
            ("a b c +d", &[READY, READY, READY, BUSY], "e", "a1 b2 c3 +d4 +e9"),
            ("a b c +d!", &[READY, READY, READY, READY], "", "nothing"),
            ("a +b! +c", &[READY, READY, READY], "", "nothing"),
            // With two voters, the failure of either would stop the cluster.
            ("a +b", &[READY, READY], "", "nothing"),
            ("a +b +c", &[READY, READY, BUSY], "", "nothing"),
            ("a +b +c", &[READY, READY, READY], "", "a1 b2 +c3"),
            ("a b +c", &[READY, READY, READY], "", "a1 b2 c3"),
            // A replacement at the same address, and at a different one.
            ("a b c +c", &[READY, READY, SILENT, READY], "", "a1 b2 +c4"),
            ("a b c +c", &[READY, READY, GONE, BUSY], "", "nothing"),
            ("a b c +c'", &[READY, READY, SILENT, READY], "", "nothing"),
            ("a b c +c'", &[READY, READY, GONE, READY], "", "a1 b2 +c4"),
            ("a b c +c'", &[READY, READY, BUSY, READY], "", "a1 b2 c3"),
            // A new leader has not waited long enough to call the voter silent.
            ("a b c +c", &[READY, READY, NEW_LEADER, READY], "", "nothing"),
            ("a b c", &[READY, READY, GONE], "c", "a1 b2 c3 +c9"),
            ("a b c +c", &[READY, READY, GONE, SILENT], "c", "a1 b2 c3 +c9"),
            // A restarting learner stays a member, unless the applicant has its address.
            ("a b c +d!", &[READY, READY, READY, SILENT], "d!", "a1 b2 c3 +d9"),
            ("a b c +d'", &[READY, READY, READY, SILENT], "d", "nothing"),
            ("a b c +d'", &[READY, READY, READY, GONE], "d", "a1 b2 c3 +d9"),
        ];
        for (members, health, applicant, expected) in rows {
            let peer_health = |id: NodeId| health[usize::try_from(id.0 - 1).expect("a few nodes")];
            let applicant = if applicant.is_empty() { None } else { Some(member(9, applicant)) };
            let next = next_configuration(&list(members), peer_health, applicant);
            let outcome = match next {
                Some(next) => text(&next),
                None => "nothing".to_owned(),
            };
            assert_eq!(outcome, expected, "{members}: {health:?}");
        }
    }

    /// What a member reports about itself changes the configuration once, and changes neither its name nor its vote.
    #[test]
    fn updates() {
        let process_id = ProcessId { incarnation: Incarnation(2), process: 2 };
        let update = Member { address: "elsewhere".into(), votes: true, process_id, ..member(3, "+c") };
        let renamed = BTreeMap::from([(NodeId(3), Member { name: "a".into(), ..update.clone() })]);
        assert_eq!(list("a b +c").with_updates(&renamed), list("a b +c"));

        let updates = BTreeMap::from([(NodeId(3), update)]);
        let next = list("a b +c").with_updates(&updates);
        let moved = next.get(NodeId(3)).expect("it stays");
        assert_eq!(moved.address, "elsewhere");
        assert!(!moved.votes);
        assert_eq!(moved.process_id, process_id);
        assert_eq!(next.with_updates(&updates), next);
    }

    #[test]
    fn applicants_are_checked() {
        let check =
            |members, peer_health, name| check_applicant(&list(members), |_| peer_health, &member(99, name));
        assert_eq!(check("a b c", READY, "c"), Err(JoinError::NameInUse));
        assert_eq!(check("a b c", NEW_LEADER, "c"), Err(JoinError::NameInUse), "it may be alive");
        assert_eq!(check("a b c", SILENT, "c"), Ok(()));
        let old = Member { level_max: 0, ..member(99, "d") };
        assert_eq!(check_applicant(&list("a"), |_| READY, &old), Err(JoinError::TooOld));
        assert_eq!(check("a b c d e f g h i", READY, "j"), Err(JoinError::Full));
        assert_eq!(check("a b c d e f g h i", SILENT, "c"), Ok(()), "a replacement adds no name");
    }

    /// The health of node `id` in the test case `choice`. Node 1 is the leader. Each other node has one digit
    /// of `choice`, which selects its health.
    fn chosen_health(choice: usize, id: NodeId) -> PeerHealth {
        if id == NodeId(1) {
            return READY;
        }
        let base = HEALTH_STATES.len();
        let digit = choice / base.pow(id.0 as u32 - 2) % base;
        HEALTH_STATES[digit]
    }

    /// Each step changes at most one voter, the leader remains a voter, and the plan terminates. The original
    /// live voters remain a majority without the new ones, except that a sole voter needs one of its two new
    /// peers.
    #[test]
    fn steps_are_small() {
        for members in ["a", "a +b +c", "a b c +c", "a b c +c +b'", "a b +c +d +b", "a b c +d +e"] {
            let first = list(members);
            let count = first.members().len() - 1;
            for choice in 0..HEALTH_STATES.len().pow(count as u32) {
                let peer_health = |id: NodeId| chosen_health(choice, id);
                let live_voters = first.voters().filter(|voter| peer_health(*voter).is_heard).count();
                let has_quorum = |list: &Configuration| live_voters >= majority(list.voters().count());

                let mut current = first.clone();
                let mut steps = 0;
                while let Some(next) = next_configuration(&current, peer_health, None) {
                    assert!(next.voters_apart(&current) <= 1, "{next:?}");
                    assert!(next.is_voter(NodeId(1)), "{next:?}");
                    if has_quorum(&first) && live_voters != 1 {
                        assert!(has_quorum(&next), "{next:?}");
                    }
                    current = next;
                    steps += 1;
                    assert!(steps < 10, "{members} never stops changing");
                }
            }
        }
    }
}
