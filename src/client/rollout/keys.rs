//! The keys of a rollout, and how they are read.

use std::collections::BTreeMap;

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind};
use crate::client::host::Host;
use crate::client::keys::{Put, Versions};
use crate::client::listing::{ListedKey, Listing};
use crate::client::lock::own_name;
use crate::client::rollout::change::RolloutChange;
use crate::client::rollout::report::{Member, Report};
use crate::client::rollout::stop::Stop;
use crate::client::watch::KeySet;
use crate::util::holder_name::is_holder_name;

const FOLDER: &str = "rollout/";
/// How often the keys are read while they keep changing.
const READS_MAX: u32 = 10;

/// The rollouts of one prefix.
#[derive(Clone, Debug)]
pub struct Rollout {
    prefix: String,
}

impl Rollout {
    /// `prefix` ends with a slash.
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
    pub fn turn_key(&self) -> String {
        self.folder() + "turn"
    }

    #[must_use]
    pub fn stop_key(&self) -> String {
        self.folder() + "stop"
    }

    /// Hosts write and delete such a key for each trial.
    pub(crate) fn is_stop_key(key: &str) -> bool {
        key.starts_with(FOLDER) && key.ends_with("/stop")
    }

    pub(crate) fn is_turn_key(key: &str) -> bool {
        key.starts_with(FOLDER) && key.ends_with("/turn")
    }

    pub(crate) fn is_report_key(key: &str) -> bool {
        key.starts_with(FOLDER) && key.rsplit_once("/hosts/").is_some_and(|(_, name)| is_holder_name(name))
    }

    #[must_use]
    pub fn report_folder(&self) -> String {
        self.folder() + "hosts/"
    }

    /// A key that no other process has. Hosts that were cloned with their name must not hide each other's failure.
    #[must_use]
    pub fn new_report_key(&self, host: &dyn Host) -> String {
        self.report_folder() + &own_name(host)
    }

    /// Deletes what earlier processes of this member have reported. A clone that still runs writes its report again.
    pub fn delete_earlier_reports(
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

    /// Whether a host has written this stop, and no longer reports.
    pub(super) fn is_owner_gone(&self, call: &mut Call<'_>, stop: &Stop) -> Result<bool, Error> {
        let Some(owner) = stop.owner() else { return Ok(false) };
        Ok(self.report_keys_of(call, owner)?.is_empty())
    }

    fn report_keys_of(&self, call: &mut Call<'_>, member: &Member) -> Result<Vec<String>, Error> {
        let mut reports = call.read_set(&self.report_folder())?.values;
        reports.retain(|_, value| {
            serde_json::from_slice::<Report>(value).is_ok_and(|report| report.member == *member)
        });
        Ok(reports.into_keys().collect())
    }

    pub fn read_stop(&self, call: &mut Call<'_>) -> Result<Option<Stop>, Error> {
        Ok(call.get(&self.stop_key())?.map(|item| Stop::parse(&item.value)))
    }

    /// Fails if the cluster would refuse to store this stop. It changes nothing, and needs no turn.
    pub(super) fn check_stop_write(&self, call: &mut Call<'_>, stop: &Stop) -> Result<(), Error> {
        call.check_write(Put::new(&self.stop_key(), stop.value.clone()))
    }

    /// Whether the keys below the prefix now differ from those of `change`.
    pub(super) fn has_other_keys(&self, call: &mut Call<'_>, change: &RolloutChange) -> Result<bool, Error> {
        Ok(call.read_set(&self.prefix)?.values != change.set.values)
    }

    /// Only a watch shows the values at one revision, and only a listing tells which keys are permanent.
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

/// `None` if the later listing cannot tell which keys of the set were permanent.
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

    /// The set has revision 5. Each listed key is a name, its revision, and its time to live.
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
