//! The key that says "this host may have the service's disk mounted".
//!
//! A lock expires, but a host that was cut off or paused still has writes for the disk. Unless the storage refuses
//! them, the mount is *unfenced*, and no other host may mount it until the last holder has let go.
//!
//! | when | what happens to the key |
//! |---|---|
//! | before the mount | The holder writes it, on condition of its lock |
//! | after a verified unmount | It is deleted in one transaction with the lock |
//! | after a lost lock, a kill or a reboot | The standby deletes it, when it has verified the unmount |
//! | when its host is off | The operator deletes it |
//!
//! Each host has its own key, so a late deletion never frees the mount of the next holder. Only a holder writes one,
//! so none can appear after the next holder has listed them.

use std::time::Duration;

use serde_json::json;

use crate::client::call::Call;
use crate::client::error::{Error, if_condition_met};
use crate::client::keys::Versions;
use crate::client::listing::Listing;
use crate::client::transaction::{Operation, transaction};
use crate::common::limits::TTL_MS_MAX;
use crate::common::services::AwaitedMount;
use crate::common::util::holder_name::mount_folder;

/// How many mount keys a holder lists. One may be its own, and one other is enough to wait.
const LISTED_KEYS_MAX: usize = 2;

/// The longest time to live. The key is not meant to expire. With a TTL, it counts as a lock, so that commands such as
/// `push --delete` and `undo` leave it alone.
const MOUNT_KEY_TTL: Duration = Duration::from_millis(TTL_MS_MAX);

/// Whether the holder of a lock may start its group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Admission {
    /// The cluster has not answered yet.
    Pending,
    /// The cluster has refused a request for this reason. The holder keeps trying.
    Hindered(String),
    /// Another host has not let go of the group's mounts.
    Awaits(AwaitedMount),
    Given,
}

/// The mount key of one host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountKey {
    /// The key of the lock.
    lock: String,
    /// The last part of the key: `HOST:MACHINE`.
    name: String,
}

impl MountKey {
    /// `machine_id` tells apart two hosts with one name. It must outlast a reboot.
    #[must_use]
    pub fn new(lock: &str, host: &str, machine_id: &[u8]) -> MountKey {
        MountKey { lock: lock.to_owned(), name: format!("{host}:{:08x}", crc32c::crc32c(machine_id)) }
    }

    #[must_use]
    pub fn key(&self) -> String {
        mount_folder(&self.lock) + &self.name
    }

    /// Writes the key for the holder with this lock value, unless another host has one. `None` if the cluster has not answered, or
    /// the lock is lost.
    pub(super) fn take(&self, call: &mut Call<'_>, lock_value: &str) -> Option<Admission> {
        match self.write_if_free(call, lock_value) {
            Ok(admission) => admission,
            Err(error) if error.is_unanswered() => None,
            Err(error) => Some(Admission::Hindered(error.reason)),
        }
    }

    fn write_if_free(&self, call: &mut Call<'_>, lock_value: &str) -> Result<Option<Admission>, Error> {
        let folder = mount_folder(&self.lock);
        for listed in call.first_page(Listing::limited(&folder, LISTED_KEYS_MAX))? {
            let name = listed.key.strip_prefix(&folder).unwrap_or_default();
            if name != self.name {
                let other = AwaitedMount { name: name.to_owned(), revision: listed.revision };
                return Ok(Some(Admission::Awaits(other)));
            }
        }

        // A key from an earlier tenure is written again, so that a delayed `let_go` finds another revision.
        let is_held = json!({"key": self.lock, "value": lock_value});
        let put = Operation::put(&self.key(), lock_value.as_bytes(), None, Some(MOUNT_KEY_TTL));
        if if_condition_met(call.apply(transaction(vec![is_held], &[&put])))?.is_none() {
            return Ok(None);
        }
        // Until a key with a time to live is renewed, the leader logs the time each minute. That does little harm, so a
        // failure is ignored.
        let _ = call.renew(&self.key(), MOUNT_KEY_TTL, None);
        Ok(Some(Admission::Given))
    }

    /// Deletes the key, and returns whether it existed. The caller has verified the unmount, and does not hold the lock.
    pub fn let_go(&self, call: &mut Call<'_>) -> Result<bool, Error> {
        let Some(item) = call.get(&self.key())? else { return Ok(false) };
        let deleted = call.delete(&self.key(), Some(item.revision), Versions::Keep);
        Ok(if_condition_met(deleted)?.is_some())
    }
}
