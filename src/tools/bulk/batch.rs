//! One batch of a restore or an import: finds the keys that must be skipped, and writes the others.

use std::collections::BTreeMap;

use crate::client::Client;
use crate::client::batch::{Outcome, Write};
use crate::client::transaction::{Condition, Operation, PutFields};
use crate::common::util::holder_name::is_holder_name;
use crate::tools::bulk::in_use::{InUse, LOCK_TTL_MAX, LockState, Skip, guarding_lock, lock_state};
use crate::tools::bulk::origin::Origin;
use crate::tools::bulk::usage::Usage;
use crate::tools::duration;
use crate::tools::failure::Failure;

/// Whether the key may have been a lock when the file was written.
fn may_be_lock(line: &Operation) -> bool {
    if !line.has_ttl {
        return false;
    }
    let Ok(PutFields { value, ttl: Some(ttl), .. }) = line.decode_put() else { return false };
    let Ok(ttl) = duration::ttl(&ttl) else { return false };
    ttl <= LOCK_TTL_MAX || str::from_utf8(&value).is_ok_and(is_holder_name)
}

/// What a restore or an import does with a key.
pub(super) enum Decision {
    Create,
    Overwrite,
    /// Overwrite an existing key that has a long time to live. It may be a certificate, or a key that another client
    /// has claimed.
    OverwriteExpiring,
    Skip(Skip),
}

/// Restores batches. Several threads share it, each with its own client.
#[derive(Clone, Copy)]
pub(super) struct Restorer<'a> {
    /// Tells which keys of the cluster are in use. `None` if the cluster had no keys, so that none can be in use.
    pub(super) in_use: Option<&'a InUse>,
    /// Decide about each key, and write nothing.
    pub(super) is_dry_run: bool,
    /// Whether the file may have outdated locks. If so, a key that looks like a lock never overwrites an existing key.
    pub(super) may_have_old_locks: bool,
    /// Whether the file may have outdated pings, the keys with which jobs report that they have run. If so, a key that
    /// looks like a ping never overwrites an existing key.
    pub(super) may_have_old_pings: bool,
    /// Whether existing keys may be overwritten. If not, each key is written only if it is absent.
    pub(super) may_overwrite: bool,
}

impl Restorer<'_> {
    /// Writes the keys of one batch, except those that must be skipped. Each key whose outcome is known is added to
    /// `done`, even if the batch fails later.
    pub(super) fn restore(
        self,
        client: &mut Client,
        batch: Vec<Operation>,
        done: &mut Vec<(Operation, Decision)>,
    ) -> Result<(), Failure> {
        let mut existing = BTreeMap::new();
        if let Some(in_use) = self.in_use {
            let keys = batch.iter().map(|line| line.key.as_str()).collect();
            existing = in_use.usage(client, &keys)?;
        }

        let mut writes = Vec::new();
        let mut decisions = Vec::new();
        for line in batch {
            let mut decision = self.decide(&line, existing.get(&line.key).copied());
            let lock = self.guard(client, &line, &mut decision)?;
            if self.is_dry_run || matches!(decision, Decision::Skip(_)) {
                done.push((line, decision));
            } else {
                writes.push(Write { condition: self.condition(&line, &decision), lock, operation: line });
                decisions.push(decision);
            }
        }

        let mut outcomes = Vec::new();
        let result = client.call().write_batch(&writes, &mut outcomes);
        for ((write, decision), outcome) in writes.into_iter().zip(decisions).zip(outcomes) {
            match outcome {
                Outcome::Written { .. } => done.push((write.operation, decision)),
                Outcome::Locked(lock) => done.push((write.operation, Decision::Skip(Skip::Guarded { lock }))),
                Outcome::ConditionFailed => {
                    let reason =
                        if self.may_be_old_ping(&write.operation) { Skip::NewerPing } else { Skip::Exists };
                    done.push((write.operation, Decision::Skip(reason)));
                }
            }
        }
        Ok(result?)
    }

    /// Decides whether to create, overwrite or skip the key of this line. `usage` is `None` if the key does not exist.
    fn decide(self, line: &Operation, usage: Option<Usage>) -> Decision {
        if let Some(in_use) = self.in_use
            && let Some(reason) = in_use.reason_to_skip(&line.key)
        {
            return Decision::Skip(reason);
        }

        let Some(usage) = usage else { return Decision::Create };
        let may_be_old_lock = self.may_have_old_locks && may_be_lock(line);
        if usage.may_be_held(LOCK_TTL_MAX) {
            Decision::Skip(Skip::Held(usage))
        } else if self.may_be_old_ping(line) {
            Decision::Skip(Skip::NewerPing)
        } else if may_be_old_lock || !self.may_overwrite {
            Decision::Skip(Skip::Exists)
        } else if usage == Usage::Permanent {
            Decision::Overwrite
        } else {
            Decision::OverwriteExpiring
        }
    }

    /// Returns the lock that must be free while this line is written, such as that of a Terraform state. If the lock is
    /// held already, the decision becomes a skip.
    fn guard(
        self,
        client: &mut Client,
        line: &Operation,
        decision: &mut Decision,
    ) -> Result<Option<String>, Failure> {
        if self.in_use.is_none() || matches!(decision, Decision::Skip(_)) {
            return Ok(None);
        }
        let Some(lock) = guarding_lock(&line.key) else { return Ok(None) };
        match lock_state(client, &lock)? {
            LockState::Free => return Ok(Some(lock)),
            LockState::Held => *decision = Decision::Skip(Skip::Guarded { lock }),
            LockState::Hidden => {}
        }
        Ok(None)
    }

    /// The condition for writing this line: none, or that the key is absent. Another client may have created the key
    /// since the listing, for example by taking a lock.
    fn condition(self, line: &Operation, decision: &Decision) -> Option<Condition> {
        let may_be_new_lock = self.in_use.is_some() && line.has_ttl && matches!(decision, Decision::Create);
        if may_be_new_lock || self.may_be_old_ping(line) || !self.may_overwrite {
            Some(Condition::Absent)
        } else {
            None
        }
    }

    fn may_be_old_ping(self, line: &Operation) -> bool {
        self.may_have_old_pings && Origin::of_line(line) == Origin::Ping
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_appears_before_or_after_the_listing_is_overwritten_only_if_that_is_allowed() {
        let line = Operation::put("a", b"v", None, None);
        for may_overwrite in [false, true] {
            let restorer = Restorer {
                in_use: None,
                is_dry_run: false,
                may_have_old_locks: false,
                may_have_old_pings: true,
                may_overwrite,
            };
            assert_eq!(
                matches!(restorer.decide(&line, Some(Usage::Permanent)), Decision::Overwrite),
                may_overwrite
            );

            let condition = if may_overwrite { None } else { Some(Condition::Absent) };
            assert_eq!(restorer.condition(&line, &Decision::Create), condition);

            let ping = Operation::put("_services/backup/nightly", b"26h", None, None);
            assert_eq!(restorer.condition(&ping, &Decision::Create), Some(Condition::Absent));
        }
    }
}
