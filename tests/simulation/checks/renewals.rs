//! Checks what clients are told about renewals. Most renewals leave no entry in the log. So a response must agree with
//! the model at some revision between the request and the response, and each 200 is a promise against true time.

use keva::node::kv::command::{Command, RenewalTarget};

use super::model::{Content, Model, holds, meets};
use super::record::Record;
use crate::runner::marks::{Mark, Marks};

/// Keys below it are renewed only by their prefix.
pub(crate) const GROUP_PREFIX: &str = "l/group/";
/// Both the start and the end of a TTL are rounded to milliseconds.
const ROUNDING_US: u64 = 2_000;

/// The moment at which a request was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sent {
    /// In true microseconds.
    at: u64,
    /// How many entries were committed.
    pub(crate) committed: u64,
    /// The sum of all clock leaps.
    leapt: u64,
}

/// What a client was told to have renewed.
#[derive(Clone, Debug)]
pub(crate) enum Renewed {
    Key { target: RenewalTarget, revision: u64 },
    Prefix { prefix: String, count: u64 },
}

/// A renewal that got 200.
#[derive(Clone, Debug)]
pub(crate) struct Acknowledged {
    pub(crate) sent: Sent,
    pub(crate) renewed: Renewed,
    pub(crate) ttl_ms: u64,
}

/// An acknowledged renewal, with the revisions at which it may have taken effect.
#[derive(Debug)]
pub(super) struct Promise {
    renewal: Acknowledged,
    revisions: Vec<u64>,
}

impl Sent {
    pub(crate) fn now(record: &Record) -> Sent {
        Sent { at: record.ttls.now, committed: record.len(), leapt: record.ttls.leapt }
    }

    /// Whether any one clock can have advanced by `ms` since.
    pub(crate) fn has_passed(self, record: &Record, ms: u64) -> bool {
        self.clock_us_max(record, record.ttls.now, record.ttls.leapt) >= ms * 1000
    }

    /// The most that one clock can have advanced by the time `at`, when the sum of all leaps was `leapt`.
    fn clock_us_max(self, record: &Record, at: u64, leapt: u64) -> u64 {
        let passed = at.saturating_sub(self.at);
        let drift = if record.ttls.drifts { passed / 5 } else { 0 };
        passed + drift + leapt.saturating_sub(self.leapt) + ROUNDING_US
    }
}

impl Acknowledged {
    /// The keys that it has renewed, if it can have taken effect at this revision.
    fn keys_at<'a>(&'a self, model: &'a Model, revision: u64) -> Option<Vec<&'a str>> {
        let is_renewed = |content: &Content| content.lease.is_some() && content.ttl_ms == Some(self.ttl_ms);
        match &self.renewed {
            Renewed::Key { target, revision: told } => {
                let key = key_of(target);
                let content = model.overwritten_renewal(key, revision).or(model.at(key, revision))?;
                let is_right = match target {
                    RenewalTarget::Value { value, .. } => {
                        let is_written = content.revision == revision && content.ttl_ms == Some(self.ttl_ms);
                        let is_kept = is_renewed(content) && is_met(target, Some(content));
                        *content.value == **value && (is_written || is_kept)
                    }
                    _ => is_renewed(content) && is_met(target, Some(content)),
                };
                if is_right && content.revision == *told { Some(vec![key]) } else { None }
            }
            Renewed::Prefix { prefix, count } => {
                let mut keys = Vec::new();
                for (key, content) in model.range(prefix, revision) {
                    if is_renewed(model.overwritten_renewal(key, revision).unwrap_or(content)) {
                        keys.push(&**key);
                    } else if content.ttl_ms.is_some() {
                        return None;
                    }
                }
                if keys.len() as u64 == *count { Some(keys) } else { None }
            }
        }
    }
}

fn key_of(target: &RenewalTarget) -> &str {
    match target {
        RenewalTarget::Key { key, .. } | RenewalTarget::Value { key, .. } => key,
        RenewalTarget::Prefix { prefix } => prefix,
    }
}

/// Whether a key's content meets the conditions of a renewal.
fn is_met(target: &RenewalTarget, content: Option<&Content>) -> bool {
    match target {
        RenewalTarget::Key { condition, .. } => {
            content.is_some_and(|content| holds(condition, Some(content.revision)))
        }
        RenewalTarget::Value { requirements, .. } => {
            requirements.iter().all(|requirement| meets(requirement, content))
        }
        RenewalTarget::Prefix { .. } => true,
    }
}

impl Record {
    /// A client has got 200 for a renewal.
    pub(crate) fn on_renewed(&mut self, marks: &mut Marks, renewal: Acknowledged) -> Result<(), String> {
        if matches!(renewal.renewed, Renewed::Prefix { count: 0, .. }) {
            let mut during = renewal.sent.committed..=self.len();
            let is_so = during.any(|revision| renewal.keys_at(&self.model, revision).is_some());
            return if is_so { Ok(()) } else { Err("there were keys to renew".to_owned()) };
        }

        let during = renewal.sent.committed..=self.len();
        let revisions: Vec<u64> =
            during.filter(|revision| renewal.keys_at(&self.model, *revision).is_some()).collect();
        if revisions.is_empty() {
            return Err("at no time during the request was there such a key with this lease".to_owned());
        }
        if !revisions.iter().any(|revision| self.has_time_in_term(*revision)) {
            return Err("the leader renewed in memory before its term had an entry with a time".to_owned());
        }

        let is_logged = |index: &u64| {
            self.get(*index).write.as_ref().is_some_and(|write| matches!(write.command, Command::Renew(_)))
        };
        if !(renewal.sent.committed + 1..=self.len()).any(|index| is_logged(&index)) {
            marks.hit(match renewal.renewed {
                Renewed::Key { target: RenewalTarget::Value { .. }, .. } => Mark::PatroniRenewedInMemory,
                Renewed::Key { .. } => Mark::RenewedInMemory,
                Renewed::Prefix { .. } => Mark::PrefixRenewedInMemory,
            });
        }
        self.promises.push(Promise { renewal, revisions });
        Ok(())
    }

    /// Whether the term of this entry has an entry with a time up to here. The proof in `replica/clock.rs` needs one.
    fn has_time_in_term(&self, index: u64) -> bool {
        let term = self.get(index).term;
        let earlier = (1..=index).rev().map(|index| self.get(index));
        earlier.take_while(|entry| entry.term == term).any(|entry| entry.write.is_some())
    }

    /// A client was told that its key is gone or different.
    pub(crate) fn check_not_renewed(&self, sent: Sent, target: &RenewalTarget) -> Result<(), String> {
        let mut during = sent.committed..=self.len();
        let is_so = during.any(|revision| !is_met(target, self.model.at(key_of(target), revision)));
        if is_so { Ok(()) } else { Err("the key was there all the time".to_owned()) }
    }

    /// A client was told that its key has no TTL.
    pub(crate) fn check_had_no_ttl(&self, sent: Sent, key: &str) -> Result<(), String> {
        let mut during = (sent.committed..=self.len()).filter_map(|revision| self.model.at(key, revision));
        let is_so = during.any(|content| content.ttl_ms.is_none());
        if is_so { Ok(()) } else { Err("the key had a TTL all the time".to_owned()) }
    }

    /// No renewed key has expired early. A response may arrive after the expiry, so this is checked at the end.
    pub(crate) fn check_promises(&self, marks: &mut Marks) {
        for Promise { renewal, revisions } in &self.promises {
            let mut results = Vec::new();
            for revision in revisions {
                let keys = renewal.keys_at(&self.model, *revision).expect("it was chosen for that");
                results
                    .push(keys.iter().try_for_each(|key| self.check_promise(marks, renewal, key, *revision)));
            }
            if !results.iter().any(Result::is_ok) {
                panic!("a renewed key expired early: {:?}, {renewal:?}", results[0]);
            }
        }
    }

    fn check_promise(
        &self,
        marks: &mut Marks,
        renewal: &Acknowledged,
        key: &str,
        revision: u64,
    ) -> Result<(), String> {
        if self.model.overwritten_renewal(key, revision).is_some() {
            marks.hit(Mark::RenewalOverwrittenByGrant);
            return Ok(());
        }
        let Some((index, last)) = self.model.expiry_after(key, revision) else { return Ok(()) };
        let expiry = self.get(index);
        let mut lived_us = renewal.sent.clock_us_max(self, expiry.at, expiry.leapt);
        // A lease ends by the clock of one leader. A time in the log depends on the clocks of all leaders.
        if last.ends_at.is_some_and(|end| end <= expiry.time) {
            lived_us += self.ttls.tolerance_us(expiry.at, expiry.term.0);
        }
        if lived_us < renewal.ttl_ms * 1000 {
            return Err(format!("entry {index} removed {key} after at most {lived_us} us"));
        }

        if expiry.term > self.get(revision).term {
            marks.hit(Mark::LeaseOutlivedLeader);
        }
        Ok(())
    }

    /// Keys that were renewed together expire in one revision.
    pub(super) fn check_expired_together(&self, index: u64) {
        for lease in self.model.expired.iter().filter_map(|content| content.lease) {
            let mut group = self.model.range(GROUP_PREFIX, index);
            let left = group.find(|(_, content)| content.lease == Some(lease));
            assert!(
                left.is_none(),
                "entry {index} leaves {left:?}, which was renewed with a key that expires"
            );
        }
    }
}
