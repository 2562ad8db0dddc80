//! Counts the rare outcomes of committed entries, for `--marks`.

use keva::node::kv::command::{Command, Rejection, Requirement, Transaction};

use super::model::Decision;
use super::record::Record;
use crate::runner::marks::{Mark, Marks};
use crate::workloads::real_clients::rollout;

/// Notes what the newest entry did.
pub(crate) fn note(marks: &mut Marks, record: &mut Record) {
    let entry = record.log.last().expect("an entry was added");
    note_decision(marks, &entry.decision);
    if entry.write.as_ref().is_some_and(|write| write.command == Command::Tick) {
        marks.hit(Mark::Ticked);
    }
    if let Some(write) = &entry.write
        && write.command == Command::Reject(Rejection::OutcomeDropped)
    {
        marks.hit(Mark::RetryRejected);
    }
    if let Some(write) = &entry.write
        && let Command::DeletePrefix { prefix } = &write.command
        && prefix == "r/"
        && record.model.at(&rollout().stop_key(), u64::MAX).is_some()
    {
        marks.hit(Mark::WidestPrefixDeletedDuringStop);
    }
    if let Some(write) = &entry.write
        && let Command::Transaction(transaction) = &write.command
    {
        note_prefixes(marks, transaction, &entry.decision);
    }
    if std::mem::take(&mut record.model.overtaken) > 0 {
        marks.hit(Mark::ExpiryOvertaken);
    }
    for content in &record.model.expired {
        marks.hit(if content.lease.is_some() { Mark::LeaseExpired } else { Mark::Expired });
    }
    for mark in record.model.marks.drain(..) {
        marks.hit(mark);
    }
}

fn note_prefixes(marks: &mut Marks, transaction: &Transaction, decision: &Decision) {
    let conditions = &transaction.conditions;
    match decision {
        Decision::Transaction(succeeded, results) => {
            let has_keys = |(_, requirement): &(String, Requirement)| {
                matches!(requirement, Requirement::PrefixUnchanged { count: 1.., .. })
            };
            if *succeeded && conditions.iter().any(has_keys) {
                marks.hit(Mark::PrefixUnchanged);
            }
            if results.iter().any(|result| result["deleted"].as_u64() > Some(0)) {
                marks.hit(Mark::PrefixDeletedInTransaction);
            }
        }
        Decision::RequirementFailed(position) if conditions[*position].1.is_for_prefix() => {
            marks.hit(Mark::PrefixChanged);
        }
        _ => {}
    }
}

fn note_decision(marks: &mut Marks, decision: &Decision) {
    let mark = match decision {
        Decision::Skipped => Mark::WriteSkipped,
        Decision::Counted(_) => Mark::Counted,
        Decision::Deleted(1..) => Mark::PrefixDeleted,
        Decision::Transaction(true, _) => Mark::TransactionDone,
        Decision::Transaction(false, _) => Mark::TransactionElse,
        Decision::RequirementFailed(_) => Mark::TransactionFailed,
        Decision::Refused("not-a-number") => Mark::NotANumber,
        Decision::Refused("overflow") => Mark::Overflow,
        Decision::Refused("other-slots") => Mark::OtherSlots,
        Decision::Refused("no-ttl") => return,
        Decision::Renewed => Mark::RenewalLogged,
        Decision::Waiting => Mark::Joined,
        Decision::Refused(_) => Mark::TooLong,
        Decision::Repeated(_) => Mark::Repeated,
        Decision::KeyReused => Mark::KeyReused,
        Decision::NoOp
        | Decision::Internal
        | Decision::Written
        | Decision::Deleted(0)
        | Decision::Failed(_) => return,
    };
    marks.hit(mark);
}
