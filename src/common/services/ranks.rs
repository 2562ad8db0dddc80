//! The ranks of the hosts that share a lock. **A holder releases the lock when a fit host of higher rank waits.** A
//! host is *fit* if its report and its record show that it could take the service over.
//!
//! The rule only causes releases, so it cannot create two holders. A host never ranks itself lower than the others rank
//! it, so the lock cannot go round in circles.
//!
//! A host that is drained, or whose last start has failed, is a *last resort*. Before it starts anything, it passes the
//! lock to any ready host that is none. That cannot go round either.
//!
//! This file defines ranks and fitness. `failover/rules/ranking.rs` applies them to the queue of a lock.

use serde::{Deserialize, Serialize};

use crate::common::services::facts::{
    CRASH_LOOP_FAILURES, FLAPPING_GAP_MAX_S, Marks, Record, Report, ReportedState,
};
use crate::common::services::reasons::describe_sickness;

pub(super) const DAY_S: u64 = 24 * 60 * 60;

/// The priority of a host for running a service, from lowest to highest.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[serde(rename_all = "kebab-case")]
pub enum Rank {
    /// Marked by `keva drain`. The host stays in the queue, as the last resort.
    Drained,
    #[default]
    Ordinary,
    /// Named by `--prefer`.
    Preferred,
    /// The target of `keva service move`.
    Chosen,
}

/// Why a host is not fit to take a service over. In a message, the text follows the name of the host.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Unfitness {
    #[error("is sick: {0}")]
    Sick(String),
    #[error("does not wait for the lock")]
    NotWaiting,
    #[error("failed at its last start")]
    FailedStart,
    #[error("has failed repeatedly")]
    Flapping,
    #[error("has failed within the last 15 minutes")]
    RecentFailure,
    #[error("has failed three times within a day")]
    FrequentFailures,
}

impl Rank {
    /// Computes a host's priority for a service from the operator's drain or move (`marks`), from the lock value of its
    /// `keva lock`, and from `--prefer`.
    pub(crate) fn of(marks: &Marks, value: Option<&str>, is_preferred: bool) -> Rank {
        if marks.drained_at.is_some() {
            Rank::Drained
        } else if value.is_some() && marks.chosen.as_deref() == value {
            Rank::Chosen
        } else if is_preferred {
            Rank::Preferred
        } else {
            Rank::Ordinary
        }
    }

    pub(super) fn is_ordinary(&self) -> bool {
        *self == Rank::Ordinary
    }
}

/// The time from which a waiter's failures delay a move away from the holder with these marks. A drain is urgent, and
/// the operator has seen the earlier failures.
pub(crate) fn failures_count_from(holder: &Marks) -> u64 {
    holder.drained_at.unwrap_or(0)
}

/// Checks that the process of `report` could take the service over. `record` is that of its host. Its failures before
/// `count_from` cause no wait.
pub(crate) fn check_fitness(
    report: &Report,
    record: &Record,
    has_failed_start: bool,
    rank: Rank,
    count_from: u64,
    now: u64,
) -> Result<(), Unfitness> {
    match report.state {
        ReportedState::Waiting => {}
        ReportedState::Sick(reason) => return Err(Unfitness::Sick(describe_sickness(report, reason))),
        _ => return Err(Unfitness::NotWaiting),
    }
    // An operator may move the service to a host to test a repair.
    if rank == Rank::Chosen {
        return Ok(());
    }
    // A host with only an address runs its check while it waits, so a single failure is known to be over.
    if !report.candidacy.has_program {
        return if record.is_flapping(now) { Err(Unfitness::Flapping) } else { Ok(()) };
    }

    if has_failed_start {
        Err(Unfitness::FailedStart)
    } else if record.failures_within(FLAPPING_GAP_MAX_S, count_from, now) > 0 {
        Err(Unfitness::RecentFailure)
    } else if record.failures_within(DAY_S, count_from, now) >= CRASH_LOOP_FAILURES {
        Err(Unfitness::FrequentFailures)
    } else if record.is_flapping(now) {
        Err(Unfitness::Flapping)
    } else {
        Ok(())
    }
}
