//! The promise: after one serving host has loaded a mistake, another may do so only for these reasons.
//!
//! - The operator has deleted `stop`.
//! - A suspect has changed. If the first host knew none, each permanent key is one.
//! - Another key has changed, and the first host was gone.
//!
//! The first host itself may load it again after any write.

use std::collections::BTreeSet;

use keva::client::watch::{KeySet, Values};
use keva::node::kv::command::Command;
use serde_json::Value;

use super::{CONFIG_KEY, OTHER_KEYS, rollout};
use crate::checks::model::{Change, Model};
use crate::checks::record::Record;
use crate::runner::marks::Mark;

/// A serving host has activated these keys.
#[derive(Debug)]
pub(in crate::workloads::real_clients) struct Load {
    pub(super) host: String,
    pub(super) set: KeySet,
    /// What it had before, if its process knew that.
    pub(super) kept: Option<Values>,
}

impl Load {
    /// Why `later` was allowed after this one.
    pub(super) fn find_excuse(&self, later: &Load, record: &Record) -> Option<Mark> {
        let model = &record.model;
        let changes = &model.changes[model.change_after(self.set.revision)..];
        if changes.iter().any(|change| is_deletion_by_operator(change, record)) {
            return Some(Mark::BadChangeTriedAgain);
        }

        let earlier = changes.iter().take_while(|change| change.revision <= later.set.revision);
        let written: BTreeSet<&str> =
            earlier.map(|change| &*change.key).filter(|key| OTHER_KEYS.contains(key)).collect();
        let suspects = self.suspects(model);
        if written.is_empty() {
            None
        } else if self.host == later.host {
            Some(Mark::OwnerTriedAgain)
        } else if suspects.is_empty() || suspects.iter().any(|key| written.contains(&**key)) {
            Some(Mark::SuspectChanged)
        } else if changes.iter().any(|change| !self.reports_at(model, change.revision)) {
            Some(Mark::OwnerWasGone)
        } else {
            None
        }
    }

    fn suspects(&self, model: &Model) -> Vec<String> {
        if let Some(stop) = self.replaced_stop(model) {
            return serde_json::from_value(stop["suspects"]["keys"].clone()).unwrap_or_default();
        }
        let Some(kept) = &self.kept else { return Vec::new() };
        let keys = OTHER_KEYS.into_iter().chain([CONFIG_KEY]);
        keys.filter(|key| kept.get(*key) != self.set.values.get(*key)).map(String::from).collect()
    }

    /// The host's stop from before this turn, unless it was deleted.
    fn replaced_stop(&self, model: &Model) -> Option<Value> {
        match model.versions_from(&rollout().stop_key(), self.set.revision) {
            [(since, Some(old)), (_, Some(_)), ..] if *since <= self.set.revision => {
                serde_json::from_slice(&old.value).ok()
            }
            _ => None,
        }
    }

    fn reports_at(&self, model: &Model, revision: u64) -> bool {
        let is_own = |report: Value| report["host"] == self.host;
        model
            .range(&rollout().report_folder(), revision)
            .any(|(_, content)| serde_json::from_slice(&content.value).is_ok_and(is_own))
    }
}

/// Hosts delete `stop` only in transactions.
fn is_deletion_by_operator(change: &Change, record: &Record) -> bool {
    *change.key == *rollout().stop_key()
        && record
            .get(change.revision)
            .write
            .as_ref()
            .is_some_and(|write| matches!(write.command, Command::Delete { .. }))
}
