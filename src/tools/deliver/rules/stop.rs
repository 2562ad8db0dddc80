//! The stop key, which halts a rollout, and the rule for which changes it blocks.
//!
//! Nothing tells which key of a failed change has the mistake. So all keys that the trial has changed are
//! *suspects*, and an edit of any of them lets one more host try. Every key counts as a suspect after a
//! change of more than `SUSPECTS_MAX` keys, if their names do not fit into the stop key, or if the failed
//! `keva pull` has not been up to date since its start.

use std::collections::BTreeSet;

use crate::client::watch::Values;
use crate::common::rollout::{Member, Suspects, Trial};
use crate::common::secrets::sha256_base64;
use crate::tools::deliver::rules::change::{RolloutChange, hash_of_keys};

const SUSPECTS_MAX: usize = 1_000;
/// The size limit for the stop key's list of the keys that a trial changed, in bytes. The list must fit twice, with two
/// levels of JSON escaping, into the transaction that replaces the stop key.
const SUSPECT_BYTES_MAX: usize = 96 << 10;

/// A value of the stop key, which halts a rollout. A host writes the key before it tries a change, and deletes it when
/// the change has passed. The operator can write it to pause all changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stop {
    pub(super) value: Vec<u8>,
    /// The parsed value, or `None` if the operator has written the key and not a host.
    pub(super) trial: Option<Trial>,
}

/// How far the stop key blocks a given change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StopScope {
    /// The change is blocked: the stop key was written for exactly this change, or by the operator for all changes.
    Holds,
    /// Some keys have changed since the failed trial, but none of those that the trial changed. Only the host that
    /// wrote the stop key may try this change. The other hosts wait as long as that host has a report.
    AwaitsOwner,
    Outdated,
}

impl Suspects {
    /// Finds the permanent keys that differ between `kept` and `change`. Returns `None` if there are none, or too many.
    pub(super) fn new(kept: &Values, change: &RolloutChange) -> Option<Suspects> {
        let mut keys = BTreeSet::new();
        for key in kept.keys().chain(change.permanent.keys()) {
            if kept.get(key) != change.set.values.get(key) && !change.is_held(key) {
                keys.insert(key.clone());
            }
        }

        let bytes: usize = keys.iter().map(String::len).sum();
        if keys.is_empty() || keys.len() > SUSPECTS_MAX || bytes > SUSPECT_BYTES_MAX {
            return None;
        }
        Some(Suspects { hash: Suspects::hash(&keys, change), keys })
    }

    fn hash(keys: &BTreeSet<String>, change: &RolloutChange) -> String {
        hash_of_keys(change.permanent.iter().filter(|(key, _)| keys.contains(*key)))
    }

    fn are_unchanged_in(&self, change: &RolloutChange) -> bool {
        self.hash == Suspects::hash(&self.keys, change)
    }
}

impl Stop {
    pub(super) fn new(trial: Trial) -> Stop {
        Stop { value: serde_json::to_vec(&trial).expect("it has only text"), trial: Some(trial) }
    }

    #[must_use]
    pub fn parse(value: &[u8]) -> Stop {
        Stop { value: value.to_vec(), trial: serde_json::from_slice(value).ok() }
    }

    #[must_use]
    pub fn scope(&self, change: &RolloutChange) -> StopScope {
        if self.trial.as_ref().is_none_or(|trial| trial.hash == change.hash) {
            StopScope::Holds
        } else if self.suspects().is_some_and(|suspects| suspects.are_unchanged_in(change)) {
            StopScope::AwaitsOwner
        } else {
            StopScope::Outdated
        }
    }

    /// The host that wrote the stop key for its trial, or `None` if the operator wrote it.
    #[must_use]
    pub fn owner(&self) -> Option<&Member> {
        self.trial.as_ref().map(|trial| &trial.member)
    }

    pub(super) fn suspects(&self) -> Option<&Suspects> {
        self.trial.as_ref()?.suspects.as_ref()
    }

    pub(crate) fn templates(&self) -> Option<&str> {
        self.trial.as_ref()?.templates.as_deref()
    }

    /// A hash that identifies this value of the stop key. It differs for each trial.
    #[must_use]
    pub fn id(&self) -> String {
        sha256_base64(&self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::watch::KeySet;

    /// Builds a change from words of the form `KEY=VALUE`. Only the key `lock` has a TTL.
    fn change(words: &str) -> RolloutChange {
        let mut set = KeySet::default();
        for (key, value) in words.split(' ').filter_map(|word| word.split_once('=')) {
            set.values.insert(key.to_owned(), value.as_bytes().into());
        }
        RolloutChange::new(set, |key| key != "lock")
    }

    #[test]
    fn suspects_are_the_permanent_keys_that_differ() {
        let kept = change("same=1 changed=1 gone=1 lock=1").set.values;
        let suspects = Suspects::new(&kept, &change("same=1 changed=2 new=1 lock=2")).expect("three");
        assert_eq!(Vec::from_iter(&suspects.keys), ["changed", "gone", "new"]);
        assert!(suspects.are_unchanged_in(&change("same=2 changed=2 new=1 other=1")));
        for cure in ["changed=3 new=1", "changed=2", "changed=2 new=1 gone=1"] {
            assert!(!suspects.are_unchanged_in(&change(cure)), "{cure}");
        }
    }

    #[test]
    fn none_or_too_many_are_left_out() {
        let has_suspects = |count: usize, length: usize| {
            let words = Vec::from_iter((0..count).map(|number| format!("{number:0length$}=1")));
            Suspects::new(&Values::new(), &change(&words.join(" "))).is_some()
        };
        assert!(has_suspects(SUSPECTS_MAX, 90));
        assert!(has_suspects(2, SUSPECT_BYTES_MAX / 2));
        assert!(!has_suspects(0, 9) && !has_suspects(SUSPECTS_MAX + 1, 9) && !has_suspects(100, 1_000));
    }

    #[test]
    fn a_stop_holds_until_a_suspect_changes() {
        let tried = change("bad=2 other=1");
        let stop = Stop::new(Trial {
            member: Member { host: "a".into(), path: "/".into() },
            hash: tried.hash.clone(),
            turn: "turn".into(),
            suspects: Suspects::new(&change("bad=1 other=1").set.values, &tried),
            templates: Some("templates".into()),
        });
        assert_eq!(stop.scope(&tried), StopScope::Holds);
        assert_eq!(stop.scope(&change("bad=2 other=2")), StopScope::AwaitsOwner);
        assert_eq!(stop.scope(&change("bad=3 other=1")), StopScope::Outdated);
        assert_eq!(stop.owner().expect("a host").host, "a");
        assert_eq!(stop.templates(), Some("templates"));
        assert_ne!(stop.id(), Stop::parse(b"by the operator").id());
    }
}
