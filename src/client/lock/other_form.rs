//! Keeps a lock from being held both with and without `--slots`. The two forms have different keys, so neither excludes
//! the other. Each holder looks after its own write, so at least one of two sees the other.

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::listing::Listing;
use crate::client::lock::lock_key::LockKey;
use crate::common::util::holder_name::{is_held_value, is_holder_name};

/// The most keys below the name of a lock that are searched for the holder of a slot.
const SLOT_KEYS_MAX: usize = 100;

impl LockKey {
    /// Fails if another client holds this lock in its other form.
    pub(super) fn refuse_other_form(&self, call: &mut Call<'_>) -> Result<(), Error> {
        let name = match self.slots {
            Some(_) => self.key.trim_end_matches(&self.value),
            None => &self.key,
        };
        let name = name.strip_suffix('/').unwrap_or(name);
        match self.is_other_form_held(call, name) {
            Ok(true) => Err(Error::invalid(format!(
                "another client holds the lock \"{name}\" {} --slots, so the command was not started; give all its \
                 clients the same --slots",
                if self.slots.is_some() { "without" } else { "with" }
            ))),
            Err(error) if error.is_unanswered() => Err(error),
            // A token may have a right for only one form.
            Ok(false) | Err(_) => Ok(()),
        }
    }

    fn is_other_form_held(&self, call: &mut Call<'_>, name: &str) -> Result<bool, Error> {
        if self.slots.is_some() {
            let Some(item) = call.get(name)? else { return Ok(false) };
            let has_holder = item.ttl.is_some() && str::from_utf8(&item.value).is_ok_and(is_held_value);
            return Ok(has_holder || call.queue_names(name)?.contains(name));
        }
        let folder = format!("{name}/");
        let keys = call.first_page(Listing::limited(&folder, SLOT_KEYS_MAX))?;
        Ok(keys.iter().filter_map(|listed| listed.key.strip_prefix(&folder)).any(is_holder_name))
    }
}
