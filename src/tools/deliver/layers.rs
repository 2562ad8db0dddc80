//! The prefixes from which `keva env` and `keva pull` take their keys. A later *layer* wins over an earlier one.

use std::collections::BTreeSet;

use crate::client::watch::KeySet;
use crate::tools::deliver::prefix::{Entry, FollowedKeys, Prefix};
use crate::tools::deliver::rules::Rollout;
use crate::tools::failure::Failure;

/// The prefixes of one command. Most commands have no bases.
#[derive(Clone, Copy)]
pub(super) struct Layers<'a> {
    /// The earlier layers, in their order.
    pub(super) bases: &'a [Prefix],
    /// The last layer.
    pub(super) top: &'a Prefix,
    /// Whether a layer may have no keys. Otherwise its prefix is probably mistyped.
    pub(super) may_be_empty: bool,
}

impl<'a> Layers<'a> {
    pub(super) fn iter(self) -> impl Iterator<Item = &'a Prefix> {
        self.bases.iter().chain([self.top])
    }

    pub(super) fn prefixes(self) -> Vec<String> {
        self.iter().map(|prefix| prefix.0.clone()).collect()
    }

    pub(super) fn source(self, has_rollout: bool) -> FollowedKeys<'a> {
        FollowedKeys { prefix: &self.top.0, bases: self.bases, may_be_empty: self.may_be_empty, has_rollout }
    }

    /// The rollout of the only layer. A rollout belongs to one prefix, so it could not hold back the change of a base.
    pub(super) fn rollout(self) -> Result<Rollout, Failure> {
        if !self.bases.is_empty() {
            return Err(Failure::usage(
                "--rollout does not work with layers; copy them into one folder with keva copy, and roll that out",
            ));
        }
        Ok(Rollout::new(&self.top.0)?)
    }

    /// The keys of all layers, without those that a later layer replaces. A key replaces those for which `name_of` gives
    /// the same name.
    pub(super) fn merge<'s>(
        self,
        set: &'s KeySet,
        name_of: impl Fn(&Entry<'_>) -> Option<String>,
    ) -> Result<Vec<Entry<'s>>, Failure> {
        let mut merged: Vec<Entry<'s>> = Vec::new();
        for prefix in self.iter() {
            let entries = prefix.entries(set);
            if entries.is_empty() && !self.may_be_empty {
                let absence = prefix.describe_absence();
                return Err(Failure::no(format!(
                    "{absence}; check the prefix with keva keys, or add --allow-empty"
                )));
            }
            if !merged.is_empty() {
                let names: BTreeSet<String> = entries.iter().filter_map(&name_of).collect();
                merged.retain(|earlier| name_of(earlier).is_none_or(|name| !names.contains(&name)));
            }
            merged.extend(entries);
        }
        Ok(merged)
    }
}
