//! The part of the model that renews keys. It knows only what the log says: a lease's TTL and horizon, not its deadline.

use keva::node::kv::command::{Renewal, RenewalTarget};
use keva::node::raft::types::Index;

use super::model::{Content, Decision, Kind, Model, Staged, holds, meets};
use crate::runner::marks::Mark;

/// A logged renewal sets the horizon this far beyond the end of its TTL.
pub(crate) const HORIZON_MS: u64 = 600_000;

impl Model {
    pub(super) fn renew(&mut self, staged: &mut Staged, revision: u64, renewal: &Renewal) -> Decision {
        let ttl_ms = renewal.ttl_ms;
        match &renewal.target {
            RenewalTarget::Key { key, condition } => match self.current(staged, key) {
                None => return Decision::Failed(None),
                Some(content) if !holds(condition, Some(content.revision)) => {
                    return Decision::Failed(Some(content.revision));
                }
                Some(content) if content.ttl_ms.is_none() => return Decision::Refused("no-ttl"),
                Some(_) => self.lease(staged, revision, key, ttl_ms),
            },
            RenewalTarget::Prefix { prefix } => {
                let expiring = self.range(prefix, u64::MAX).filter(|(_, content)| content.ttl_ms.is_some());
                let keys: Vec<String> = expiring.map(|(key, _)| key.to_string()).collect();
                for key in keys {
                    self.lease(staged, revision, &key, ttl_ms);
                }
            }
            RenewalTarget::Value { key, value, requirements } => {
                let current = self.current(staged, key);
                if let Some(position) = requirements.iter().position(|it| !meets(it, current.as_ref())) {
                    return Decision::RequirementFailed(position);
                }

                let is_same = current.is_some_and(|content| {
                    let has_same_value = *content.value == **value && content.content_type.is_none();
                    has_same_value && content.ttl_ms.is_some() == ttl_ms.is_some()
                });
                if !is_same {
                    self.put(staged, revision, key, value.as_slice().into(), None, ttl_ms.into());
                    return Decision::Written;
                }
                self.lease(staged, revision, key, ttl_ms);
            }
        }
        Decision::Renewed
    }

    fn lease(&mut self, staged: &mut Staged, revision: u64, key: &str, ttl_ms: Option<u64>) {
        // Patroni has sent the same value again, for a key without a TTL.
        let Some(ttl_ms) = ttl_ms else { return };
        let old = self.current(staged, key).expect("only a key that exists is renewed");
        if old.lease.is_some() && old.ttl_ms != Some(ttl_ms) {
            self.marks.push(Mark::LeaseChangedTtl);
        }

        let ends_at = Some(self.time + ttl_ms + HORIZON_MS);
        let content = Content { ttl_ms: Some(ttl_ms), ends_at, lease: Some(revision), ..old };
        self.renewed.insert((revision, key.to_owned()), content.clone());
        staged.insert(key.to_owned(), (Some(content), Kind::Put));
    }

    /// The content of a key after the renewal at `revision`, if a grant of the same entry has replaced it.
    pub(super) fn overwritten_renewal(&self, key: &str, revision: u64) -> Option<&Content> {
        if self.at(key, revision)?.revision != revision {
            return None;
        }
        self.renewed.get(&(revision, key.to_owned()))
    }

    pub(super) fn expire_leases(
        &mut self,
        staged: &mut Staged,
        revision: u64,
        keys: &[(String, Index)],
    ) -> Decision {
        for (key, entry) in keys {
            if self.current(staged, key).is_some_and(|content| content.lease == Some(entry.0)) {
                self.expire(staged, revision, key);
            } else {
                self.marks.push(Mark::LeaseExpiryOvertaken);
            }
        }

        if self.expired.windows(2).any(|pair| pair[0].lease == pair[1].lease) {
            self.marks.push(Mark::LeasesExpiredTogether);
        }
        Decision::Internal
    }

    /// The entry that has expired what a key held at `revision`, and the key's content before that entry. `None` if
    /// the key is still there, or if a write or another TTL came first.
    pub(super) fn expiry_after(&self, key: &str, revision: u64) -> Option<(u64, &Content)> {
        let mut last = self.at(key, revision)?;
        for (index, content) in &self.versions_from(key, revision)[1..] {
            if self.expiries.contains(&(*index, key.to_owned())) {
                return Some((*index, last));
            }

            let content = content.as_ref()?;
            if content.revision != last.revision || content.ttl_ms != last.ttl_ms {
                return None;
            }
            last = content;
        }
        None
    }
}
