//! Tests of the checks: correct behaviour that they must allow, and that seeds reach too rarely. Each test also shows
//! that the check objects without the reason for its allowance.

use keva::common::util::time::LogicalTime;
use keva::node::kv::command::{Acquisition, Command, Condition, Renewal, RenewalTarget};
use keva::node::kv::outcome::Applied;
use keva::node::kv::payload::Payload;
use keva::node::kv::session::WriteId;
use keva::node::raft::entry::{Entry, EntryKind, encode_entry};
use keva::node::raft::members::{Configuration, Member};
use keva::node::raft::types::{ClusterId, EntryId, Incarnation, Index, NodeId, ProcessId, Term};
use keva::node::replica::io::Outcome;

use super::durable::DurableView;
use super::late_writes::LateWrites;
use super::renewals::{Acknowledged, Renewed, Sent};
use super::{Checks, Harm, Record};
use crate::cluster::turn::may_answer;
use crate::faults::disks::may_refuse;
use crate::runner::failure::catch;
use crate::runner::marks::{Mark, Marks};
use crate::runner::plan::{Class, Overrides, Plan};
use crate::runner::suite::{NamedTest, named};
use support::members::member;
use support::sim_disk::{BLOCK_BYTES, SimDisk};
use support::storage_fixture::{append_synced, must_open, open, set_term};

pub(crate) const TESTS: &[NamedTest] = named![
    a_misplaced_block_may_make_a_file_foreign,
    a_node_may_hear_of_its_rollback_after_catching_up,
    a_node_may_hear_of_its_replacement_after_rejoining,
    a_queued_write_may_be_late,
    a_renewed_slot_may_be_taken_again_in_the_same_entry,
    a_write_may_be_answered_after_a_removal,
];

fn plan() -> Plan {
    Plan::new(1, &Overrides { only: vec![Class::Pause], nodes: Some(3), ..Overrides::default() })
}

fn a_misplaced_block_may_make_a_file_foreign() {
    let [disk, earlier] = [1, 2].map(|seed| {
        let disk = SimDisk::default();
        let mut storage = must_open(&disk, seed);
        set_term(&mut storage, 1);
        append_synced(&mut storage, 1, &[b"entry"]);
        disk
    });
    let name = "seg-0000000001.log";
    disk.overwrite(name, 0, &earlier.bytes(name)[..BLOCK_BYTES]);

    let Err(error) = open(&disk, 3) else { panic!("the node starts with a foreign file") };
    assert!(may_refuse(&disk, Some(Class::MisdirectedWrite), &error), "{error}");
    assert!(!may_refuse(&disk, Some(Class::BitRot), &error), "{error}");
}

fn a_node_may_hear_of_its_rollback_after_catching_up() {
    let mut checks = Checks::new(&plan());
    let id = NodeId(1);
    checks.harms.on_start(0, id, ProcessId::default());
    assert_eq!(checks.reason_for_new_id(0, id), None);

    checks.harms.set_harm(0, Harm::SetBack, DurableView::default());
    checks.harms.on_start(0, id, ProcessId::default());
    let repaired = checks.harms.after_turn(0, (true, true), true);
    assert_eq!(repaired, Some(Harm::SetBack));
    checks.harms.on_told_of_rollback(id);
    assert_eq!(checks.reason_for_new_id(0, id), Some(Harm::StartedOver));
}

fn a_node_may_hear_of_its_replacement_after_rejoining() {
    let mut checks = Checks::new(&plan());
    let old = NodeId(2);
    let new = NodeId(3);
    let started_over = Some(Harm::StartedOver);
    for (index, id, reason) in [(1, old, None), (2, new, started_over), (3, old, started_over)] {
        let learner = Member { id, votes: false, ..member(old, 1000) };
        let members = Configuration::new(ClusterId(7), None, vec![member(NodeId(1), 1000), learner]);
        let entry_id = EntryId::new(Term(1), Index(index));
        let mut bytes = Vec::new();
        encode_entry(entry_id, EntryKind::Configuration, &members.encode(), &mut bytes);
        checks.members.on_committed(&Entry::decode(&bytes).expect("it was just encoded"), index, |_| true);
        assert_eq!(checks.reason_for_new_id(1, old), reason, "configuration {index}");
    }
}

fn a_queued_write_may_be_late() {
    let older = 1;
    let newer = 2;
    let minute_us = 60_000_000;
    for is_queued in [false, true] {
        let mut late = LateWrites::new(&plan());
        late.on_awaited(older, 0);
        if is_queued {
            late.on_queued(older);
        }
        late.on_awaited(newer, minute_us);
        late.on_executed(newer, 0, 0, &mut Vec::new());
        let result = catch(|| late.on_executed(older, 0, 0, &mut Vec::new()));
        assert_eq!(result.is_ok(), is_queued, "{result:?}");
    }
}

/// Adds an entry with this command to the record.
fn commit(record: &mut Record, command: Command) {
    let index = record.len() + 1;
    let id = WriteId { origin: NodeId(1), incarnation: Incarnation(1), seq: index };
    let payload = Payload { id, time: LogicalTime(index), write: command.into() };
    let mut bytes = Vec::new();
    encode_entry(EntryId::new(Term(1), Index(index)), EntryKind::Command, &payload.encode(), &mut bytes);
    record.push(Entry::decode(&bytes).expect("it was just encoded"), Term(1), index);
}

fn wait_for_only_slot(key: &str, ttl_ms: u64) -> Command {
    Command::Acquire(Box::new(Acquisition {
        key: key.to_owned(),
        value: Vec::new(),
        content_type: None,
        ttl_ms: Some(ttl_ms),
        if_absent: false,
        slots: Some(1),
        wait_ms: Some(ttl_ms),
    }))
}

/// Two requests wait for the same key. An entry grants a key only once, so the second gets it one entry later.
fn a_renewed_slot_may_be_taken_again_in_the_same_entry() {
    let ttl_ms = 10_000;
    let mut record = Record::new(&plan());
    for key in ["slots/holder", "slots/waiter", "slots/waiter"] {
        commit(&mut record, wait_for_only_slot(key, ttl_ms));
    }
    commit(&mut record, Command::Delete { key: "slots/holder".to_owned(), condition: Condition::default() });
    let first_grant = record.len();

    let sent = Sent::now(&record);
    let target = RenewalTarget::Key { key: "slots/waiter".to_owned(), condition: Condition::default() };
    let renewal = Renewal { target: target.clone(), ttl_ms: Some(ttl_ms) };
    commit(&mut record, Command::Renew(Box::new(renewal)));
    let second_grant = record.len();

    let mut marks = Marks::default();
    for (revision, is_allowed) in [(first_grant, true), (second_grant, false)] {
        let renewed = Renewed::Key { target: target.clone(), revision };
        let result = record.on_renewed(&mut marks, Acknowledged { sent, renewed, ttl_ms });
        assert_eq!(result.is_ok(), is_allowed, "revision {revision}: {result:?}");
    }
    record.check_promises(&mut marks);
    assert_eq!(marks.count(Mark::RenewalOverwrittenByGrant), 1);
}

fn a_write_may_be_answered_after_a_removal() {
    let written = Outcome::Applied(Applied::Written);
    let removed_at = 20;
    assert!(may_answer(&written, removed_at - 1, Some(removed_at)));
    assert!(!may_answer(&written, removed_at + 1, Some(removed_at)));
    assert!(!may_answer(&written, removed_at - 1, None));
}
