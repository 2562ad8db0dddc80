//! The *settings* of a folder: its keys without those that only describe a running process, such as locks.
//!
//! A lock is known by its time to live and its holder's value. With any other value, it counts as a setting.

use crate::client::Client;
use crate::client::folder::{Folder, StoredKey};
use crate::common::util::holder_name::{is_bookkeeping, is_held_value};
use crate::tools::bulk::origin::Origin;
use crate::tools::failure::Failure;
use crate::tools::mistakes::spelling::pattern_advice;
use crate::tools::terminal::table::quoted;

/// Reads the settings of a folder, all at one revision.
pub(super) fn read_settings(client: &mut Client, folder: &str) -> Result<Folder, Failure> {
    let mut found = client.call().read_folder(folder)?;
    found.keys.retain(StoredKey::is_setting);
    Ok(found)
}

impl StoredKey {
    pub(super) fn is_setting(&self) -> bool {
        is_setting(&self.key, &self.value, self.ttl.is_some())
    }
}

/// Whether a key is data of a user.
pub(super) fn is_setting(key: &str, value: &[u8], has_ttl: bool) -> bool {
    let is_of_process = has_ttl
        && (str::from_utf8(value).is_ok_and(is_held_value)
            || Origin::of_value(key, true, value) != Origin::User);
    !is_of_process && !is_bookkeeping(key, value) && !is_folder_key(key, value)
}

/// Whether this is one of the empty keys with which Consul marks a folder.
pub(super) fn is_folder_key(key: &str, value: &[u8]) -> bool {
    key.ends_with('/') && value.is_empty()
}

/// The failure of a command whose folder has no settings. Its name is then probably mistyped.
pub(super) fn empty_folder(folder: &str) -> Failure {
    Failure::no(format!("there is no key in {}{}", quoted(folder), pattern_advice(folder)))
}
