//! The reference log: what the cluster has committed, and the result of each entry. Responses are compared with it.

use std::collections::BTreeMap;

use keva::common::limits::levels::HISTORY_LEVEL;
use keva::node::kv::command::{Command, Operation, RenewalTarget, Write};
use keva::node::kv::payload::Payload;
use keva::node::raft::entry::{Entry, EntryKind};
use keva::node::raft::members::Configuration;
use keva::node::raft::types::{Index, NodeId, Term};
use keva::node::replica::io::Reply;

use super::late_writes::LateWrites;
use super::locks;
pub(crate) use super::model::Decision;
use super::model::{Content, Model};
use super::renewals::Promise;
use super::ttl::Ttls;
use super::writers::{Caller, Writers};
use crate::cluster::node::host_index;
use crate::runner::plan::Plan;
use support::history::{Action, History, Outcome};

/// The tags of real clients begin here.
pub(crate) const FIRST_CLIENT_TAG: u64 = 1_000_000;

/// A committed entry.
#[derive(Clone, Debug)]
pub(crate) struct Committed {
    pub(crate) term: Term,
    pub(crate) crc: u32,
    /// The term of the first node that knew of the commit.
    pub(crate) seen_in: Term,
    /// When that was, in ticks.
    pub(crate) tick: u64,
    /// The same in virtual microseconds.
    pub(crate) at: u64,
    /// The sum of all clock leaps by then.
    pub(crate) leapt: u64,
    /// The logical time after it.
    pub(crate) time: u64,
    pub(crate) decision: Decision,
    pub(crate) write: Option<Write>,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Record {
    /// The format level at which the cluster was founded.
    pub(crate) first_level: Option<u16>,
    pub(crate) log: Vec<Committed>,
    pub(crate) model: Model,
    pub(crate) ttls: Ttls,
    pub(crate) late: LateWrites,
    pub(crate) writers: Writers,
    /// A client without a token.
    pub(crate) anonymous: Caller,
    newest: BTreeMap<NodeId, (u64, u64)>,
    executed: BTreeMap<u64, u64>,
    /// By tag: the first entry that was not skipped.
    pub(super) arrivals: BTreeMap<u64, u64>,
    pub(super) promises: Vec<Promise>,
    pub(super) outcomes: Vec<locks::Outcome>,
    /// No request asks for more slots.
    pub(super) slots: u32,
}

/// The number that a value begins with.
pub(crate) fn value_number(value: &[u8]) -> Option<u64> {
    // The report of a rollout is JSON.
    let value = value.strip_prefix(br#"{"tag":"#).unwrap_or(value);
    // The key of a job's run has a word before the name of its process.
    let value = value.strip_prefix(b"once ").unwrap_or(value);
    let digits = value.iter().take_while(|byte| byte.is_ascii_digit()).count();
    std::str::from_utf8(&value[..digits]).ok()?.parse().ok()
}

/// The tag that identifies a write. Every request that writes a value has a unique one.
pub(crate) fn tag_of(command: &Command) -> Option<u64> {
    let of_sum = |by: i64| Some(if by > i64::MAX / 2 { i64::MAX.abs_diff(by) } else { by.unsigned_abs() });
    match command {
        Command::Put { value, .. } => value_number(value),
        Command::Append { value, .. } => value_number(value),
        Command::Add { by, .. } => of_sum(*by),
        Command::Transaction(transaction) => transaction.operations().find_map(|operation| match operation {
            Operation::Put { value, .. } => value_number(value),
            Operation::Add { by, .. } => of_sum(*by),
            Operation::Delete { .. } | Operation::DeletePrefix { .. } | Operation::Get { .. } => None,
        }),
        Command::Acquire(acquisition) => value_number(&acquisition.value),
        Command::Renew(renewal) => match &renewal.target {
            RenewalTarget::Value { value, .. } => value_number(value),
            RenewalTarget::Key { .. } | RenewalTarget::Prefix { .. } => None,
        },
        Command::Delete { .. }
        | Command::DeletePrefix { .. }
        | Command::Forget { .. }
        | Command::ForgetPrefix { .. }
        | Command::KeepVersions { .. }
        | Command::LimitVersions(_)
        | Command::Expire { .. }
        | Command::ExpireOutcomes { .. }
        | Command::Tick
        | Command::Token(_)
        | Command::Upgrade
        | Command::Reject(_)
        | Command::ExpireLeases { .. }
        | Command::Leave { .. }
        | Command::DropWaiters { .. } => None,
    }
}

/// Whether a client may have this value written again: Patroni sends the same one each time, and a grant that was
/// taken back can be made again.
fn may_repeat(command: &Command) -> bool {
    matches!(command, Command::Renew(_) | Command::Acquire(_))
}

impl Record {
    pub(crate) fn new(plan: &Plan) -> Record {
        let mut model = Model::default();
        model.dropped.records_max = plan.outcome_limits().map(|(records_max, _)| records_max);
        Record {
            model,
            ttls: Ttls::new(plan),
            late: LateWrites::new(plan),
            writers: Writers::new(plan),
            anonymous: Caller::new(plan, None),
            slots: plan.slots,
            ..Record::default()
        }
    }

    pub(crate) fn len(&self) -> u64 {
        self.log.len() as u64
    }

    pub(crate) fn get(&self, index: u64) -> &Committed {
        &self.log[usize::try_from(index - 1).expect("short logs")]
    }

    /// The index of the entry that applied the request with this tag.
    pub(crate) fn executed(&self, tag: u64) -> Option<u64> {
        self.executed.get(&tag).copied()
    }

    /// Adds the next entry.
    pub(crate) fn push(&mut self, entry: Entry<'_>, seen_in: Term, tick: u64) {
        assert_eq!(entry.index().0, self.len() + 1, "entries are committed in order");
        let (mut decision, mut write) = (Decision::NoOp, None);
        self.model.expired.clear();
        if entry.kind() == EntryKind::Command {
            let payload = Payload::decode(entry.payload()).expect("only valid commands are committed");
            decision = self.carry_out(entry.index().0, entry.term(), &payload);
            write = Some(payload.write);
        } else if entry.kind() == EntryKind::Configuration {
            let configuration = Configuration::decode(entry.payload()).expect("it is committed");
            self.on_level(entry.index(), configuration.level);
        }
        let (term, crc) = (entry.term(), entry.crc());
        let at = self.ttls.now;
        let leapt = self.ttls.leapt;
        let time = self.model.time;
        self.log.push(Committed { term, crc, seen_in, tick, at, leapt, time, decision, write });
    }

    /// A configuration with this format level is committed.
    fn on_level(&mut self, index: Index, level: u16) {
        let versions = &mut self.model.versions;
        let begins_history = index > Index(1) && versions.level < HISTORY_LEVEL && level >= HISTORY_LEVEL;
        if begins_history {
            assert!(versions.is_off(), "entry {index} keeps deleted values that no operator has asked for");
            self.writers.upgrade = Some(index);
        }
        versions.set_level(index.0, level);
        self.first_level.get_or_insert(level);
    }

    /// Whether the entry that raised the level to 3 or higher was committed before this tick.
    pub(crate) fn was_raised_before(&self, tick: u64) -> bool {
        self.writers.upgrade.is_some_and(|index| self.log[index.0 as usize - 1].tick <= tick)
    }

    fn carry_out(&mut self, index: u64, term: Term, payload: &Payload) -> Decision {
        let id = payload.id;
        assert!(payload.time.0 > 0, "entry {index} has no time");
        self.model.time = self.model.time.max(payload.time.0);
        let is_internal = matches!(
            payload.write.command,
            Command::Expire { .. }
                | Command::ExpireOutcomes { .. }
                | Command::Tick
                | Command::ExpireLeases { .. }
                | Command::DropWaiters { .. }
                | Command::LimitVersions(_)
        );
        assert_eq!(
            id.seq == 0,
            is_internal,
            "entry {index} has the wrong kind of sequence number: {payload:?}"
        );
        let number = (id.incarnation.0, id.seq);
        if !is_internal {
            if self.newest.get(&id.origin).is_some_and(|newest| *newest >= number) {
                return Decision::Skipped;
            }
            self.newest.insert(id.origin, number);
        }
        self.check_retry(term, &payload.write);
        let decision = self.model.apply(index, id, &payload.write);
        if let Some(tag) = tag_of(&payload.write.command) {
            self.writers.check_writer(index, tag, payload);
            self.note_tag(index, tag, payload, &decision);
        }
        // Leases are checked against what their clients were told.
        for gone in self.model.expired.iter().filter(|gone| gone.lease.is_none() && !is_of_service(gone)) {
            let ttl_ms = gone.ttl_ms.expect("an expired key had a TTL");
            self.ttls.check_expired(writer_of(&self.log, gone), ttl_ms, seen_terms(&self.log));
        }
        self.check_expired_together(index);
        decision
    }

    fn note_tag(&mut self, index: u64, tag: u64, payload: &Payload, decision: &Decision) {
        let Payload { id, write, .. } = payload;
        self.arrivals.entry(tag).or_insert(index);
        if !matches!(decision, Decision::Written | Decision::Counted(_) | Decision::Transaction(..)) {
            return;
        }

        // Real clients have their own checks. They rewrite their locks, and their links delay requests at will.
        if tag >= FIRST_CLIENT_TAG {
            return;
        }
        if !may_repeat(&write.command) && !self.model.dropped.was_executed_again(write) {
            let earlier = self.executed.insert(tag, index);
            assert_eq!(earlier, None, "the write of {tag} took effect twice, the second time at {index}");
        }
        self.late.on_executed(tag, host_index(id.origin), self.ttls.leapt, &mut self.model.marks);
    }

    /// A reply reports only a committed revision. Another leader may put another change at any later index, and a watch
    /// from there would miss it. The client cannot check this: the entry is mostly committed before the reply arrives.
    pub(crate) fn check_reported(&self, node: usize, reply: &Reply) {
        let committed = self.len();
        assert!(
            reply.revision.0 <= committed,
            "node{} reports a revision after the last committed one, {committed}: {reply:?}",
            node + 1
        );
    }

    /// By `until`, a client was told that `spent_ms` of the TTL of this content have passed.
    pub(crate) fn check_spent(&self, content: &Content, spent_ms: u64, until: u64) {
        if is_of_service(content) {
            return;
        }
        self.ttls.check_spent(writer_of(&self.log, content), spent_ms, until, seen_terms(&self.log));
    }

    /// Compares every response with the log. Also fills in unknown outcomes from the log, which keeps the search for a
    /// linearization short.
    pub(crate) fn settle(&self, history: &mut History) {
        for operation in &mut history.operations {
            let executed = operation.action.value().and_then(|value| self.executed(value));
            match operation.outcome {
                Outcome::NotApplied => {
                    assert_eq!(executed, None, "reported as not applied, but it was: {operation:?}");
                }
                Outcome::Done => {
                    let index = operation.revision.expect("a write's answer has its revision");
                    assert!(index <= self.len(), "answered before it was committed: {operation:?}");
                    let entry = self.get(index);
                    let command = entry.write.as_ref().map(|write| &write.command);
                    let is_delete = matches!(command, Some(Command::Delete { .. }));
                    let is_same = entry.decision == Decision::Written
                        && command.and_then(tag_of) == operation.action.value()
                        && is_delete == (operation.action == Action::Delete);
                    assert!(is_same, "the answer is not what entry {index} did, {entry:?}: {operation:?}");
                }
                Outcome::ConditionFailed(current) => {
                    let index = operation.revision.expect("a write's answer has its revision");
                    assert!(index <= self.len(), "answered before it was committed: {operation:?}");
                    assert_eq!(
                        self.get(index).decision,
                        Decision::Failed(current),
                        "the answer differs from entry {index}: {operation:?}"
                    );
                }
                Outcome::Unknown if operation.action.value().is_some() => match executed {
                    Some(index) => {
                        operation.outcome = Outcome::Done;
                        operation.revision = Some(index);
                        operation.end = self.get(index).tick.max(operation.call + 1);
                    }
                    None => operation.outcome = Outcome::NotApplied,
                },
                Outcome::Unknown | Outcome::Found(_) | Outcome::Missing | Outcome::Mismatch => {}
            }
        }
    }
}

/// The product writes these records and reports, so they have no tag.
fn is_of_service(content: &Content) -> bool {
    content.value.starts_with(br#"{"kind":"#)
}

/// The tag of the request that gave a key its TTL.
fn writer_of(log: &[Committed], content: &Content) -> u64 {
    let content = content.ttl_origin.as_deref().unwrap_or(content);
    if content.is_granted {
        return value_number(&content.value).expect("holders write their tags");
    }
    let write = log[usize::try_from(content.revision - 1).expect("short logs")].write.as_ref();
    write.and_then(|write| tag_of(&write.command)).expect("only tagged writes set a TTL")
}

/// The newest term of the log.
pub(crate) fn seen_terms(log: &[Committed]) -> u64 {
    log.last().map_or(0, |last| last.term.0)
}
