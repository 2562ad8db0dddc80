//! What a new holder confirms before it starts anything. The grant of a lock proves neither of these two facts:
//!
//! - No client holds the lock in its other form, with or without `--slots`. The two forms have different keys. Each
//!   holder looks after its own write, so at least one of two sees the other.
//! - No other host may still have an unfenced mount of the service: see [`MountKey`].

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::listing::Listing;
use crate::client::lock::lock_key::LockKey;
use crate::client::lock::mount_key::MountKey;
use crate::util::holder_name::is_holder_name;

/// The most keys below the name of a lock that are searched for the holder of a slot.
const SLOT_KEYS_MAX: usize = 100;

/// Whether the holder of a lock may start its command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Admission {
    /// The cluster has not answered yet.
    Pending,
    /// The cluster has refused a request for this reason. The holder keeps trying.
    Hindered(String),
    /// Another host has not let go of the service's mounts. The holder waits.
    Awaits(MountKey),
    /// The lock is also held in its other form. The holder gives up.
    OtherFormHeld,
    Given,
}

impl Admission {
    /// Whether the holder must ask again.
    pub(super) fn is_open(&self) -> bool {
        !matches!(self, Admission::OtherFormHeld | Admission::Given)
    }
}

impl LockKey {
    /// Makes one attempt to get the admission.
    pub(super) fn ask_for_admission(&self, call: &mut Call<'_>) -> Admission {
        match self.check_start(call) {
            Ok(admission) => admission,
            Err(error) if error.is_unanswered() => Admission::Pending,
            Err(error) => Admission::Hindered(error.reason),
        }
    }

    fn check_start(&self, call: &mut Call<'_>) -> Result<Admission, Error> {
        match self.is_other_form_held(call) {
            Ok(true) => return Ok(Admission::OtherFormHeld),
            Err(error) if error.is_unanswered() => return Err(error),
            // A token may have a right for only one form.
            Ok(false) | Err(_) => {}
        }
        match &self.mount_key {
            Some(mount_key) => mount_key.take(call, self),
            None => Ok(Admission::Given),
        }
    }

    fn is_other_form_held(&self, call: &mut Call<'_>) -> Result<bool, Error> {
        if self.slots.is_some() {
            let (name, _) = self.key.rsplit_once('/').expect("the key of a slot is below the name");
            let keys = call.first_page(Listing::limited(name, 1))?;
            return Ok(keys.iter().any(|listed| listed.key == name && listed.ttl.is_some()));
        }
        let folder = format!("{}/", self.key.strip_suffix('/').unwrap_or(&self.key));
        let keys = call.first_page(Listing::limited(&folder, SLOT_KEYS_MAX))?;
        Ok(keys.iter().filter_map(|listed| listed.key.strip_prefix(&folder)).any(is_holder_name))
    }
}
