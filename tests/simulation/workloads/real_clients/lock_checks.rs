//! Compares what real clients say about their locks and held keys with each other, with the log, and with true time.

use std::collections::BTreeMap;

use keva::node::kv::command::Command;

use super::locks::{HELD_KEY, SLOTS_PREFIX};
use super::report::KeyClaim;
use super::write_checks::WriteChecks;
use crate::checks::model::{Content, Kind};
use crate::checks::record::{Record, value_number};
use crate::cluster::env::Env;
use crate::runner::marks::Mark;

/// The time in which a command may run under a lock. Times are true microseconds.
#[derive(Debug)]
struct Tenure {
    key: String,
    begun_at: u64,
    /// The last entry at that time.
    revision: u64,
    ends_at: u64,
}

/// See the module documentation. All is by tag.
#[derive(Debug, Default)]
pub(super) struct LockChecks {
    tenures: BTreeMap<u64, Tenure>,
    /// The revision of a grant that its client knows of.
    written: BTreeMap<u64, u64>,
    /// A key that the client does not have from this revision on.
    gone: BTreeMap<u64, (String, u64)>,
    /// The number at the start of the value, where that is not the tag.
    pub(super) value_numbers: BTreeMap<u64, u64>,
}

fn is_own(content: Option<&Content>, tag: u64) -> bool {
    content.is_some_and(|content| value_number(&content.value) == Some(tag))
}

/// The key of a lock, or the prefix of a slot.
fn lock_name(key: &str) -> &str {
    if key.starts_with(SLOTS_PREFIX) { SLOTS_PREFIX } else { key }
}

/// By how much wrong clocks of the nodes may have shortened a TTL by the time `at`.
pub(super) fn tolerance_us(record: &Record, at: u64) -> u64 {
    let terms = record.log.last().map_or(0, |last| last.term.0);
    record.ttls.tolerance_us(at, terms)
}

impl LockChecks {
    pub(super) fn on_claim(&mut self, env: &mut Env, tag: u64, key: String, claim: KeyClaim) {
        let record = &env.checks.record;
        let now = record.ttls.now;
        match claim {
            KeyClaim::Written => {
                let versions = record.model.versions_from(&key, 0);
                let own = versions.iter().rfind(|(_, content)| is_own(content.as_ref(), tag));
                let Some((revision, _)) = own else { panic!("client {tag} has never written {key}") };
                self.written.insert(tag, *revision);
            }
            KeyClaim::Held { kill_at, .. } if kill_at <= now => {}
            KeyClaim::Held { slots, kill_at } => {
                let tenure =
                    Tenure { key: key.clone(), begun_at: now, revision: record.len(), ends_at: kill_at };
                self.tenures.entry(tag).or_insert(tenure).ends_at = kill_at;
                self.count_holders(env, lock_name(&key), slots);
            }
            KeyClaim::Unused => {
                if let Some(tenure) = self.tenures.get_mut(&tag) {
                    tenure.ends_at = tenure.ends_at.min(now);
                }
            }
            KeyClaim::Absent => check_gone(record, tag, &key, record.len()),
            KeyClaim::Gone => {
                check_gone(record, tag, &key, record.len());
                self.gone.insert(tag, (key, record.len()));
            }
        }
    }

    fn count_holders(&self, env: &mut Env, name: &str, slots: u32) {
        let record = &env.checks.record;
        let latest_now = record.ttls.now + tolerance_us(record, record.ttls.now);
        let is_holder = |tenure: &Tenure| lock_name(&tenure.key) == name && latest_now < tenure.ends_at;
        let holders: Vec<_> = self.tenures.iter().filter(|(_, tenure)| is_holder(tenure)).collect();
        assert!(holders.len() <= slots as usize, "{name} has more than {slots} holders: {holders:?}");
        if slots > 1 && holders.len() == slots as usize {
            env.mark(Mark::ClientsFilledSlots);
        }
    }

    /// The entry that has ended the client's tenure, unless that was an expiry.
    pub(super) fn release_of(&self, record: &Record, tag: u64) -> Option<u64> {
        let tenure = &self.tenures[&tag];
        let index = loss_of(record, tag, tenure)?;
        if record.model.expiries.contains(&(index, tenure.key.clone())) { None } else { Some(index) }
    }

    /// The checks that need the whole log.
    pub(super) fn check_history(&self, record: &Record) {
        for (tag, tenure) in &self.tenures {
            check_tenure(record, *self.value_numbers.get(tag).unwrap_or(tag), tenure);
        }
        for (tag, revision) in &self.written {
            let is_taken_back = record.model.lines.taken_back.contains(&(*tag, *revision));
            assert!(!is_taken_back, "client {tag} relies on the grant at {revision}, which was taken back");
        }
        for (tag, (key, revision)) in &self.gone {
            check_gone(record, *tag, key, *revision);
        }
    }
}

/// The entry that has taken the key from its holder.
fn loss_of(record: &Record, tag: u64, tenure: &Tenure) -> Option<u64> {
    let versions = record.model.versions_from(&tenure.key, 0);
    let own = versions
        .iter()
        .rposition(|(since, content)| *since <= tenure.revision && is_own(content.as_ref(), tag));
    let Some(own) = own else { panic!("client {tag} holds a lock that it never had: {tenure:?}") };
    let loss = versions[own..].iter().find(|(_, content)| !is_own(content.as_ref(), tag));
    loss.map(|(index, _)| *index)
}

/// The key is the holder's own while its command may run.
fn check_tenure(record: &Record, tag: u64, tenure: &Tenure) {
    let Some(index) = loss_of(record, tag, tenure) else { return };

    let mut lost_at = record.get(index).at.max(tenure.begun_at);
    if record.model.expiries.contains(&(index, tenure.key.clone())) {
        lost_at += tolerance_us(record, tenure.ends_at);
    }
    assert!(
        tenure.ends_at <= lost_at,
        "entry {index} takes the lock from client {tag} before kill_at: {tenure:?}"
    );
}

fn check_gone(record: &Record, tag: u64, key: &str, revision: u64) {
    for (index, content) in record.model.versions_from(key, revision) {
        assert!(
            !is_own(content.as_ref(), tag),
            "client {tag} has given {key} up at {revision}, and has it from entry {index}"
        );
    }
}

/// A client deletes only its own value, and replaces another one only by an unconditional write.
pub(super) fn check_held_key(record: &Record, writes: &WriteChecks) {
    let changes = record.model.changes.iter().filter(|change| *change.key == *HELD_KEY);
    for change in changes.filter(|change| change.kind != Kind::Expire) {
        let write = record.get(change.revision).write.as_ref().expect("a write has changed the key");
        if matches!(&write.command, Command::Put { condition, .. } if condition.if_match.is_none()) {
            continue;
        }

        let tag = writes.caller_of(write).expect("only real clients write this key");
        let old = record.model.at(HELD_KEY, change.revision - 1);
        assert!(is_own(old, tag), "client {tag} removes the held key of another: {change:?}");
    }
}
