//! The keys of a rollout, and how they are read.

use std::collections::BTreeMap;

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind};
use crate::client::host::Host;
use crate::client::keys::{Put, Versions};
use crate::client::listing::{ListedKey, Listing};
use crate::client::lock::own_name;
use crate::client::watch::KeySet;
use crate::common::rollout::{FOLDER, Member};
use crate::tools::deliver::rules::change::RolloutChange;
use crate::tools::deliver::rules::report::RolloutReport;
use crate::tools::deliver::rules::stop::Stop;

/// The most attempts to get a consistent view of the keys while other clients keep changing them.
const READS_MAX: u32 = 10;

/// Names and reads the keys through which hosts coordinate the rollouts of one prefix.
#[derive(Clone, Debug)]
pub struct Rollout {
    prefix: String,
}

impl Rollout {
    /// Creates the rollout of `prefix`, which ends with a slash. Fails for a prefix below `rollout/`.
    pub fn new(prefix: &str) -> Result<Rollout, Error> {
        if prefix.starts_with(FOLDER) {
            return Err(Error::invalid(format!(
                "rollouts keep their own keys below {FOLDER}; name the prefix of the configuration, which must be \
                 elsewhere"
            )));
        }
        Ok(Rollout { prefix: prefix.to_owned() })
    }

    #[must_use]
    pub fn folder(&self) -> String {
        format!("{FOLDER}{}", self.prefix)
    }

    #[must_use]
    pub fn lock_key(&self) -> String {
        self.folder() + "turn"
    }

    #[must_use]
    pub fn stop_key(&self) -> String {
        self.folder() + "stop"
    }

    #[must_use]
    pub fn report_folder(&self) -> String {
        self.folder() + "hosts/"
    }

    /// Returns a unique key for the report of this process. Cloned hosts may share a host name, and must not overwrite
    /// each other's report of a failure.
    #[must_use]
    pub fn new_report_key(&self, host: &dyn Host) -> String {
        self.report_folder() + &own_name(host)
    }

    /// Deletes the reports that earlier processes have left under the same host name and path. If a report belongs to a
    /// running host with the same name, that host writes it again.
    pub(crate) fn delete_earlier_reports(
        &self,
        call: &mut Call<'_>,
        member: &Member,
        own_key: &str,
    ) -> Result<(), Error> {
        for key in self.report_keys_of(call, member)? {
            if key != own_key {
                call.delete(&key, None, Versions::Keep)?;
            }
        }
        Ok(())
    }

    /// Whether the host that wrote the stop key no longer has a report. False if the operator wrote the key.
    pub(super) fn is_owner_gone(&self, call: &mut Call<'_>, stop: &Stop) -> Result<bool, Error> {
        let Some(owner) = stop.owner() else { return Ok(false) };
        Ok(self.report_keys_of(call, owner)?.is_empty())
    }

    fn report_keys_of(&self, call: &mut Call<'_>, member: &Member) -> Result<Vec<String>, Error> {
        let mut reports = call.read_set(&self.report_folder())?.values;
        reports.retain(|_, value| {
            serde_json::from_slice::<RolloutReport>(value).is_ok_and(|report| report.member == *member)
        });
        Ok(reports.into_keys().collect())
    }

    pub fn read_stop(&self, call: &mut Call<'_>) -> Result<Option<Stop>, Error> {
        Ok(call.get(&self.stop_key())?.map(|item| Stop::parse(&item.value)))
    }

    /// Checks with a dry run that the cluster would store this stop key. The caller need not hold the rollout lock.
    pub(super) fn check_stop_write(&self, call: &mut Call<'_>, stop: &Stop) -> Result<(), Error> {
        call.check_write(Put::new(&self.stop_key(), stop.value.clone()))
    }

    /// Whether the keys below the prefix now differ from those of `change`.
    pub(super) fn has_other_keys(&self, call: &mut Call<'_>, change: &RolloutChange) -> Result<bool, Error> {
        Ok(call.read_set(&self.prefix)?.values != change.set.values)
    }

    /// Reads the keys below the prefix, and finds out which of them have no TTL. That takes two reads: only a watch
    /// returns all values at one revision, and only a listing has the TTLs.
    pub fn read_change(&self, call: &mut Call<'_>) -> Result<RolloutChange, Error> {
        for _ in 0..READS_MAX {
            let set = call.read_set(&self.prefix)?;
            let mut listed = BTreeMap::new();
            call.each_key(Listing::of(&self.prefix), |key| {
                listed.insert(key.key.clone(), key);
                Ok::<(), Error>(())
            })?;
            if let Some(change) = change_of(set, &listed) {
                return Ok(change);
            }
        }
        let reason = format!(
            "the keys have changed during each of {READS_MAX} reads; try again when fewer keys change"
        );
        Err(Error::new(ErrorKind::NotApplied, reason))
    }
}

/// Combines the values in `set` with the TTLs from a later listing. Returns `None` if a key of the set was changed or
/// deleted between the two reads.
fn change_of(set: KeySet, listed: &BTreeMap<String, ListedKey>) -> Option<RolloutChange> {
    for key in set.values.keys() {
        if listed.get(key)?.revision > set.revision {
            return None;
        }
    }
    Some(RolloutChange::new(set, |key| listed[key].ttl.is_none()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the hash of a change whose `values` were read at revision 5. Each item of `listing` is a key, its
    /// revision, and its time to live.
    fn hash(values: &[(&str, &str)], listing: &[(&str, u64, Option<u64>)]) -> Option<String> {
        let mut set = KeySet::default();
        set.revision = 5;
        for (key, value) in values {
            set.values.insert((*key).to_owned(), value.as_bytes().into());
        }
        let mut listed = BTreeMap::new();
        for (key, revision, ttl) in listing {
            let json = json!({"key": key, "revision": revision, "size": 0, "ttl": ttl});
            listed.insert((*key).to_owned(), serde_json::from_value(json).expect("a listed key"));
        }
        change_of(set, &listed).map(|change| change.hash)
    }

    #[test]
    fn only_permanent_keys_and_their_values_identify_a_change() {
        let plain = hash(&[("a", "1")], &[("a", 1, None)]);
        assert!(plain.is_some());
        assert_eq!(hash(&[("a", "1")], &[("a", 4, None)]), plain);
        assert_eq!(hash(&[("a", "1"), ("lock", "x")], &[("a", 1, None), ("lock", 2, Some(9))]), plain);
        assert_ne!(hash(&[("a", "2")], &[("a", 1, None)]), plain);
        assert_ne!(hash(&[("a1", "")], &[("a1", 1, None)]), plain);
    }

    #[test]
    fn a_key_that_changes_between_both_reads_gives_no_hash() {
        assert_eq!(hash(&[("a", "1")], &[]), None);
        assert_eq!(hash(&[("a", "1")], &[("a", 6, Some(9))]), None);
    }
}
