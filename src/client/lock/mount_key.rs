//! The key that says "this host may have the service's disk mounted".
//!
//! A lock expires, but a host that was cut off or paused still has writes for the disk. Unless the storage refuses
//! them, the mount is *unfenced*, and no other host may mount it until the last holder has let go.
//!
//! | when | what happens to the key |
//! |---|---|
//! | before the mount | The holder writes it, on condition of its lock. It has no time to live |
//! | after a verified unmount | It is deleted in one transaction with the lock |
//! | after a lost lock, a kill or a reboot | The standby deletes it, when it has verified the unmount |
//! | when its host is off | The operator deletes it |
//!
//! Each host has its own key, so a late deletion never frees the mount of the next holder. Only a holder writes one,
//! so none can appear after the next holder has listed them.

use crate::client::call::Call;
use crate::client::error::{Error, if_condition_met};
use crate::client::keys::Versions;
use crate::client::listing::Listing;
use crate::client::lock::admission::Admission;
use crate::client::lock::lock_key::LockKey;
use crate::client::transaction::{Operation, transaction};
use crate::services::mount_folder;

/// How many mount keys a holder lists. One may be its own, and one other is enough to wait.
const LISTED_KEYS_MAX: usize = 2;

/// The mount key of one host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountKey {
    folder: String,
    /// The last part of the key: `HOST:MACHINE`.
    name: String,
}

impl MountKey {
    /// `machine_id` tells apart two hosts with one name. It must outlast a reboot.
    #[must_use]
    pub fn new(lock: &str, host: &str, machine_id: &[u8]) -> MountKey {
        MountKey { folder: mount_folder(lock), name: format!("{host}:{:08x}", crc32c::crc32c(machine_id)) }
    }

    #[must_use]
    pub fn key(&self) -> String {
        format!("{}{}", self.folder, self.name)
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Writes the key for the holder of `lock`, unless another host has one.
    pub(super) fn take(&self, call: &mut Call<'_>, lock: &LockKey) -> Result<Admission, Error> {
        for listed in call.first_page(Listing::limited(&self.folder, LISTED_KEYS_MAX))? {
            let name = listed.key.strip_prefix(&self.folder).unwrap_or_default();
            if name != self.name {
                return Ok(Admission::Awaits(MountKey {
                    folder: self.folder.clone(),
                    name: name.to_owned(),
                }));
            }
        }

        // A key from an earlier tenure is written again, so that a delayed `let_go` finds another revision.
        let put = Operation::put(&self.key(), lock.value.as_bytes(), None, None);
        match if_condition_met(call.apply(transaction(vec![lock.held_condition()], &[&put])))? {
            Some(_) => Ok(Admission::Given),
            None => Ok(Admission::Pending),
        }
    }

    /// Deletes the key, and returns whether it existed. The caller has verified the unmount, and does not hold the lock.
    pub fn let_go(&self, call: &mut Call<'_>) -> Result<bool, Error> {
        let Some(item) = call.get(&self.key())? else { return Ok(false) };
        let deleted = call.delete(&self.key(), Some(item.revision), Versions::Keep);
        Ok(if_condition_met(deleted)?.is_some())
    }
}
