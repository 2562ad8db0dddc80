//! Decides what a host does while it holds the rollout lock. The code is sans-I/O: it neither waits nor sends requests.
//!
//! **A bad change stays on the first healthy host that tries it, the canary.** That host owns the stop key, which halts
//! the rollout. Only the owner tries further changes, until one passes, or the owner is gone, or one of the keys of the
//! failed trial changes.
//!
//! A sick host, whose service is unhealthy already, tries a change without writing the stop key. Its failure says
//! nothing about the change, and must not block the other hosts. For the same reason, a host deletes the stop key that
//! it has just created if its trial fails with an I/O error.

use crate::tools::deliver::rules::stop::StopScope;

/// The input of `decide`: what a host knows while it holds the rollout lock.
#[derive(Clone, Copy, Debug)]
pub(super) struct RolloutFacts {
    pub(super) stop: Option<StopFacts>,
    /// The host is up to date: the current keys would change none of its files or variables.
    pub(super) has_keys: bool,
    /// Whether the host is still pausing after it failed to apply the current change, because its service was already
    /// unhealthy or it had an I/O error.
    pub(super) is_backing_off: bool,
    pub(super) health: ServiceHealth,
}

/// What the stop key, which halts a rollout, means for this host and for the current keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct StopFacts {
    pub(super) scope: StopScope,
    pub(super) owner: Owner,
}

/// The writer of the stop key, as seen from this host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Owner {
    /// Another host, or the operator.
    Other,
    /// Another host that counts as gone, because it no longer has a report in the cluster.
    Gone,
    ThisHost,
    /// This host, which may try the same change again: it has other templates now, or its trial never began, or an I/O
    /// error prevented the trial.
    ThisHostUntried,
}

/// The health of the host's service before it gets the change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ServiceHealth {
    /// The service has not been checked yet. A check takes seconds, so it runs only if the decision depends on it.
    Unknown,
    /// The program of `keva env` is about to start, and has cached values that passed an earlier trial.
    Starting,
    Serving,
    Sick,
}

/// The next action of the host that holds the rollout lock. After `DeleteStop` and `Examine`, the host decides again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RolloutDecision {
    DeleteStop,
    Examine,
    /// Finish without a trial, because the host is up to date.
    Conclude,
    /// Wait, because the stop key forbids all hosts to try these keys.
    RespectStop,
    AwaitOwner,
    BackOff,
    TryAsOwner,
    TryWithStop,
    TryWithoutStop,
}

pub(super) fn decide(facts: RolloutFacts) -> RolloutDecision {
    if let Some(StopFacts { scope, owner }) = facts.stop {
        return match (scope, owner) {
            (StopScope::Outdated, _) | (StopScope::AwaitsOwner, Owner::Gone) => RolloutDecision::DeleteStop,
            // The host has crashed after it kept the change, or its old templates are back.
            (_, Owner::ThisHost | Owner::ThisHostUntried) if facts.has_keys => RolloutDecision::DeleteStop,
            _ if facts.has_keys => RolloutDecision::Conclude,
            (_, Owner::ThisHostUntried) if facts.is_backing_off => RolloutDecision::BackOff,
            // The owner tries even if it is sick, because the bad change may have made it sick.
            (StopScope::AwaitsOwner, Owner::ThisHost) | (_, Owner::ThisHostUntried) => {
                RolloutDecision::TryAsOwner
            }
            (StopScope::AwaitsOwner, Owner::Other) => RolloutDecision::AwaitOwner,
            (StopScope::Holds, _) => RolloutDecision::RespectStop,
        };
    }

    if facts.has_keys {
        return RolloutDecision::Conclude;
    }
    if facts.is_backing_off {
        return RolloutDecision::BackOff;
    }
    match facts.health {
        ServiceHealth::Unknown => RolloutDecision::Examine,
        ServiceHealth::Starting | ServiceHealth::Serving => RolloutDecision::TryWithStop,
        ServiceHealth::Sick => RolloutDecision::TryWithoutStop,
    }
}

#[cfg(test)]
mod tests {
    use super::RolloutDecision::{AwaitOwner, Conclude, DeleteStop, RespectStop, TryAsOwner};
    use super::*;

    #[test]
    fn an_owner_backs_off_too() {
        let stop = Some(StopFacts { scope: StopScope::Holds, owner: Owner::ThisHostUntried });
        let facts =
            RolloutFacts { stop, has_keys: false, is_backing_off: true, health: ServiceHealth::Unknown };
        assert_eq!(decide(facts), RolloutDecision::BackOff);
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
                let facts =
                    RolloutFacts { stop, has_keys, is_backing_off: false, health: ServiceHealth::Sick };
                assert_eq!(decide(facts), expected, "{facts:?}");
            }
        }
    }
}
