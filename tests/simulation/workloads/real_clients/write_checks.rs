//! Compares what real clients say about their writes with the log.

use std::collections::BTreeMap;

use keva::common::secrets::TokenHash;
use keva::node::kv::command::{Command, Condition, Write};

use super::report::WriteResult;
use crate::checks::record::{Decision, Record, tag_of};
use crate::cluster::env::Env;
use crate::runner::marks::Mark;

/// What the entries of one call did.
#[derive(Debug, Default)]
struct Entries {
    applied: Vec<u64>,
    has_failed: bool,
    has_repeated: bool,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct WriteChecks {
    /// The log was read up to this index.
    seen: u64,
    /// The tag for each idempotency key. A deletion has no value that could show it.
    tags: BTreeMap<String, u64>,
    /// The entry that has applied each idempotency key of a put without a condition, such as that of a held key.
    /// Locks and held keys may repeat a forgotten write only if it has one.
    unconditional: BTreeMap<String, u64>,
    /// Both by tag.
    entries: BTreeMap<u64, Entries>,
    results: BTreeMap<u64, WriteResult>,
}

impl WriteChecks {
    pub(super) fn on_random(&mut self, tag: u64, random: u128) {
        let key = format!("{random:032x}");
        // A node with tokens logs a hash of the token's name and the key.
        self.tags.insert(TokenHash::of(format!("\0{key}").as_bytes()).to_string(), tag);
        self.tags.insert(key, tag);
    }

    /// The tag of the call that has sent a write.
    pub(super) fn caller_of(&self, write: &Write) -> Option<u64> {
        if let Some(tag) = tag_of(&write.command) {
            return Some(tag);
        }
        self.tags.get(write.idempotency_key.as_ref()?).copied()
    }

    pub(super) fn on_result(&mut self, env: &mut Env, tag: u64, result: WriteResult) {
        self.results.insert(tag, result);
        self.read_log(&env.checks.record);
        let entries = self.entries.entry(tag).or_default();
        check(tag, result, entries);

        env.mark(match result {
            WriteResult::Applied if entries.has_repeated => Mark::ClientWriteRepeated,
            WriteResult::Applied => Mark::ClientWrote,
            WriteResult::ConditionFailed => Mark::ClientConditionFailed,
            WriteResult::NotApplied => Mark::ClientNotApplied,
            WriteResult::Unknown if entries.applied.is_empty() => Mark::ClientUnknownUnapplied,
            WriteResult::Unknown => Mark::ClientUnknownApplied,
        });
    }

    /// At the end: no late request has made a result untrue.
    pub(super) fn check_history(&mut self, record: &Record) {
        self.read_log(record);
        for (tag, result) in &self.results {
            check(*tag, *result, &self.entries[tag]);
        }
    }

    fn read_log(&mut self, record: &Record) {
        for index in self.seen + 1..=record.len() {
            let entry = record.get(index);
            let Some(write) = &entry.write else { continue };
            let Some(tag) = self.caller_of(write) else { continue };
            let entries = self.entries.entry(tag).or_default();
            match entry.decision {
                Decision::Written
                | Decision::Counted(_)
                | Decision::Deleted(_)
                | Decision::Transaction(..) => {
                    entries.applied.push(index);
                    self.check_first_use(index, write);
                }
                Decision::Failed(_) | Decision::RequirementFailed(_) => entries.has_failed = true,
                Decision::Repeated(_) => entries.has_repeated = true,
                _ => {}
            }
        }
        self.seen = record.len();
    }

    fn check_first_use(&mut self, index: u64, write: &Write) {
        if let Command::Put { condition, .. } = &write.command
            && *condition == Condition::default()
            && let Some(key) = &write.idempotency_key
            && self.tags.contains_key(key)
            && let Some(first) = self.unconditional.insert(key.clone(), index)
        {
            panic!("entry {index} applies a client's write of entry {first} again");
        }
    }
}

fn check(tag: u64, result: WriteResult, entries: &Entries) {
    let Entries { applied, has_failed, .. } = entries;
    assert!(applied.len() <= 1, "a client's write {tag} was applied more than once: {applied:?}");

    let is_true = match result {
        WriteResult::Applied => !applied.is_empty(),
        WriteResult::ConditionFailed => applied.is_empty() && *has_failed,
        WriteResult::NotApplied => applied.is_empty(),
        WriteResult::Unknown => true,
    };
    assert!(is_true, "a client reports write {tag} as {result:?}, and the log has {entries:?}");
}
