//! Renewals in the state machine. A logged renewal gives its keys a [`Lease`] and a *horizon*: the latest
//! time at which they expire without another entry. Up to that horizon, the leader renews them without the
//! log: see `replica/renewal`.

use std::ops::Bound;
use std::sync::Arc;

use crate::common::limits::{LEASE_HORIZON_MS, RENEWED_KEYS_MAX, RENEWED_PREFIX_KEYS_MAX};
use crate::node::kv::command::{Condition, Renewal, RenewalTarget, Requirement};
use crate::node::kv::item::{Item, Lease};
use crate::node::kv::outcome::{Applied, Refusal};
use crate::node::kv::recent_changes::ChangeKind;
use crate::node::kv::store::Store;
use crate::node::raft::types::Index;

/// What a renewal does in a given state.
#[derive(Debug)]
pub(crate) enum RenewalPlan<'a> {
    /// The renewal extends these keys, at least one, and has this outcome.
    Renew(Vec<(&'a str, Item)>, Applied),
    /// The renewal must write its value, like a put.
    Write,
    /// The renewal changes nothing, and has this outcome.
    Nothing(Applied),
}

impl RenewalPlan<'_> {
    fn of_key(key: &str, item: Item) -> RenewalPlan<'_> {
        let outcome = Applied::Renewed(item.revision);
        RenewalPlan::Renew(vec![(key, item)], outcome)
    }
}

impl Store {
    /// What the renewal would do now.
    #[must_use]
    pub(crate) fn plan_renewal<'a>(&'a self, renewal: &'a Renewal) -> RenewalPlan<'a> {
        match &renewal.target {
            RenewalTarget::Key { key, condition } => self.plan_for_key(key, condition),
            RenewalTarget::Prefix { prefix } => self.plan_for_prefix(prefix),
            RenewalTarget::Value { key, value, requirements } => {
                self.plan_for_value(key, value, requirements, renewal.ttl_ms.is_some())
            }
        }
    }

    fn plan_for_key<'a>(&'a self, key: &'a str, condition: &Condition) -> RenewalPlan<'a> {
        let Some(item) = self.items.get(key) else {
            return RenewalPlan::Nothing(Applied::ConditionFailed { current: None });
        };
        let current = Some(item.revision);
        if !condition.holds(current) {
            return RenewalPlan::Nothing(Applied::ConditionFailed { current });
        }
        if item.expires_at.is_none() {
            return RenewalPlan::Nothing(Applied::Refused(Refusal::NoTtl { key: key.to_owned() }));
        }
        RenewalPlan::of_key(key, item)
    }

    fn plan_for_prefix(&self, prefix: &str) -> RenewalPlan<'_> {
        let mut keys = Vec::new();
        let items =
            self.items.iter_from(Bound::Included(prefix)).take_while(|(key, _)| key.starts_with(prefix));
        for (position, (key, item)) in items.enumerate() {
            if item.expires_at.is_some() {
                keys.push((key, item));
            }
            if keys.len() > RENEWED_KEYS_MAX || position == RENEWED_PREFIX_KEYS_MAX {
                return RenewalPlan::Nothing(Applied::Refused(Refusal::TooManyToRenew));
            }
        }

        let outcome = Applied::RenewedPrefix(keys.len() as u64);
        if keys.is_empty() { RenewalPlan::Nothing(outcome) } else { RenewalPlan::Renew(keys, outcome) }
    }

    fn plan_for_value<'a>(
        &'a self,
        key: &'a str,
        value: &[u8],
        requirements: &[Requirement],
        has_ttl: bool,
    ) -> RenewalPlan<'a> {
        let item = self.items.get(key);
        if let Some(position) =
            requirements.iter().position(|requirement| !requirement.holds(key, &self.items))
        {
            let position = u32::try_from(position).expect("the number of requirements is limited");
            let current = item.map(|item| item.revision);
            return RenewalPlan::Nothing(Applied::RequirementFailed { position, current });
        }

        let Some(item) = item else { return RenewalPlan::Write };
        let is_unchanged = *item.value == *value && item.content_type.is_none();
        if !is_unchanged || item.expires_at.is_some() != has_ttl {
            return RenewalPlan::Write;
        }
        if !has_ttl {
            return RenewalPlan::Nothing(Applied::Renewed(item.revision));
        }
        RenewalPlan::of_key(key, item)
    }

    /// Executes the renewal of the entry at `index`.
    pub(super) fn renew(&mut self, index: Index, renewal: Renewal) -> Applied {
        if matches!(renewal.target, RenewalTarget::Prefix { .. }) {
            self.scanned += self.keys_scanned_by(&renewal.target);
        }

        let (keys, outcome) = match self.plan_renewal(&renewal) {
            RenewalPlan::Renew(keys, outcome) => (keys, outcome),
            RenewalPlan::Nothing(outcome) => return outcome,
            RenewalPlan::Write => {
                let RenewalTarget::Value { key, value, .. } = renewal.target else {
                    unreachable!("only a renewal with a value writes")
                };
                let item = self.item_builder(index).item(value, None, renewal.ttl_ms.into(), None);
                self.put(&key, item);
                return Applied::Written;
            }
        };

        let ttl_ms = renewal.ttl_ms.expect("a permanent key needs no renewal");
        let lease = Arc::new(Lease { ttl_ms, entry: index });
        let expires_at = Some(self.logical_time.after(ttl_ms + LEASE_HORIZON_MS));
        let mut renewed = Vec::new();
        for (key, item) in keys {
            let item = Item { expires_at, lease: Some(Arc::clone(&lease)), ..item };
            renewed.push((Arc::<str>::from(key), item));
        }

        for (key, item) in renewed {
            let old = self.items.put(&key, &item);
            self.scanned += self.views.on_change(&key, old.as_ref(), true);
            self.quotas.on_change(&key, old.as_ref(), Some(&item));
            self.lease_changes.push(key);
            if let Some(lease) = old.and_then(|old| old.lease) {
                self.replaced_leases.push(*lease);
            }
        }
        outcome
    }

    /// Deletes those of `keys` that still have the lease that the leader saw expire.
    pub(super) fn expire_leases(&mut self, index: Index, keys: Vec<(String, Index)>) {
        for (key, entry) in keys {
            let Some(lease) = self.lease(&key) else { continue };
            if lease.entry == entry {
                self.remove(index, &key, ChangeKind::Expire);
            }
        }
    }

    fn lease(&self, key: &str) -> Option<Arc<Lease>> {
        self.items.get(key)?.lease
    }

    /// The number of keys that have a lease.
    #[must_use]
    pub fn lease_count(&self) -> u64 {
        self.items.lease_count()
    }

    /// The keys whose current lease was set by this log entry, in order.
    pub(crate) fn leased_by(&self, entry: Index) -> impl Iterator<Item = &str> {
        self.items.leased_from(entry).take_while(move |(other, _)| *other == entry).map(|(_, key)| key)
    }

    /// Finds the oldest current lease that was logged after the entry `after`, and returns the item of one of its keys.
    pub(crate) fn next_leased(&self, after: Index) -> Option<Item> {
        let (_, key) = self.items.leased_from(after.next()).next()?;
        self.items.get(key)
    }

    /// The part of [`Store::memory_bytes`] that is charged for leases. This release does not allocate that memory, but
    /// counts it as Keva 0.2.0 does.
    pub(crate) fn lease_bytes(&self) -> u64 {
        self.items.lease_bytes()
    }

    /// The lease of each key that has lost one in the last step of [`Store::apply_some`].
    pub(crate) fn replaced_leases(&self) -> &[Lease] {
        &self.replaced_leases
    }

    /// The keys whose lease the last step of [`Store::apply_some`] has set or ended.
    #[must_use]
    pub(crate) fn lease_changes(&self) -> &[Arc<str>] {
        &self.lease_changes
    }
}
