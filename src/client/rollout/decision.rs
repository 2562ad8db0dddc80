//! What a host does with its turn. Nothing here waits, or makes a request.
//!
//! **A mistake stays with the first serving host that finds it.** That host owns `stop`, and alone tries further changes,
//! until it passes, or is gone, or a suspect changes.
//!
//! A sick host tries without a stop: its failure says nothing about the change, and it must not block the others.
//! For the same reason, a host withdraws its new stop after an I/O error.

use crate::client::rollout::stop::StopScope;

/// What a host knows in its turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct TurnFacts {
    pub(super) stop: Option<StopFacts>,
    /// The keys would change nothing on this host.
    pub(super) has_keys: bool,
    /// The host has failed with these keys because it is sick or had an I/O error, and its pause is not over.
    pub(super) is_backing_off: bool,
    pub(super) health: ServiceHealth,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct StopFacts {
    pub(super) scope: StopScope,
    pub(super) owner: Owner,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Owner {
    /// Another host, or the operator.
    Other,
    /// Another host, which no longer reports.
    Gone,
    ThisHost,
    /// This host, but it has other templates now, or the trial has never begun, or an I/O error has prevented it.
    ThisHostUntried,
}

/// Of the service, before the change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ServiceHealth {
    /// An examination takes seconds, so it runs only if its result matters.
    Unknown,
    /// Its program is about to start, and has values that have passed before.
    Starting,
    Serving,
    Sick,
}

/// After the first two, the host decides again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TurnDecision {
    DeleteStop,
    Examine,
    /// The host has the keys.
    Conclude,
    /// No host may try these keys.
    RespectStop,
    AwaitOwner,
    BackOff,
    TryAsOwner,
    TryWithStop,
    TryWithoutStop,
}

pub(super) fn decide(facts: TurnFacts) -> TurnDecision {
    if let Some(StopFacts { scope, owner }) = facts.stop {
        return match (scope, owner) {
            (StopScope::Outdated, _) | (StopScope::AwaitsOwner, Owner::Gone) => TurnDecision::DeleteStop,
            // It has crashed after it kept the change, or its old templates are back.
            (_, Owner::ThisHost | Owner::ThisHostUntried) if facts.has_keys => TurnDecision::DeleteStop,
            _ if facts.has_keys => TurnDecision::Conclude,
            (_, Owner::ThisHostUntried) if facts.is_backing_off => TurnDecision::BackOff,
            // Even if it is sick: the mistake may have made it so.
            (StopScope::AwaitsOwner, Owner::ThisHost) | (_, Owner::ThisHostUntried) => {
                TurnDecision::TryAsOwner
            }
            (StopScope::AwaitsOwner, Owner::Other) => TurnDecision::AwaitOwner,
            (StopScope::Holds, _) => TurnDecision::RespectStop,
        };
    }

    if facts.has_keys {
        return TurnDecision::Conclude;
    }
    if facts.is_backing_off {
        return TurnDecision::BackOff;
    }
    match facts.health {
        ServiceHealth::Unknown => TurnDecision::Examine,
        ServiceHealth::Starting | ServiceHealth::Serving => TurnDecision::TryWithStop,
        ServiceHealth::Sick => TurnDecision::TryWithoutStop,
    }
}

#[cfg(test)]
mod tests {
    use super::TurnDecision::{AwaitOwner, Conclude, DeleteStop, RespectStop, TryAsOwner};
    use super::*;

    #[test]
    fn an_owner_backs_off_too() {
        let stop = Some(StopFacts { scope: StopScope::Holds, owner: Owner::ThisHostUntried });
        let facts = TurnFacts { stop, has_keys: false, is_backing_off: true, health: ServiceHealth::Unknown };
        assert_eq!(decide(facts), TurnDecision::BackOff);
    }

    #[test]
    fn only_the_owner_of_a_stop_tries_a_change() {
        for (scope, owner, without_keys, with_keys) in [
            (StopScope::Holds, Owner::Other, RespectStop, Conclude),
            (StopScope::Holds, Owner::Gone, RespectStop, Conclude),
            (StopScope::Holds, Owner::ThisHost, RespectStop, DeleteStop),
            (StopScope::Holds, Owner::ThisHostUntried, TryAsOwner, DeleteStop),
            (StopScope::AwaitsOwner, Owner::Other, AwaitOwner, Conclude),
            (StopScope::AwaitsOwner, Owner::Gone, DeleteStop, DeleteStop),
            (StopScope::AwaitsOwner, Owner::ThisHost, TryAsOwner, DeleteStop),
            (StopScope::Outdated, Owner::Other, DeleteStop, DeleteStop),
        ] {
            let stop = Some(StopFacts { scope, owner });
            for (has_keys, expected) in [(false, without_keys), (true, with_keys)] {
                let facts = TurnFacts { stop, has_keys, is_backing_off: false, health: ServiceHealth::Sick };
                assert_eq!(decide(facts), expected, "{facts:?}");
            }
        }
    }
}
