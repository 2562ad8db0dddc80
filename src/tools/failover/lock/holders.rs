//! Tells the user why `keva lock` waits, and who holds the lock.

use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use crate::client::Client;
use crate::client::listing::Listing;
use crate::client::lock::{LockKey, Position};
use crate::tools::failure::Failure;
use crate::tools::terminal::output::{is_attended, warn};

/// The maximum number of characters of a holder's name in a message.
const HOLDER_CHARS_MAX: usize = 200;
/// The maximum number of slot holders that a message names.
const HOLDERS_SHOWN_MAX: usize = 3;
/// Timeout for reading the holders' names for a notice. It is short, because a grant or a signal may be waiting
/// meanwhile.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

/// Prints the notices of a wait for a lock, with the names of its current holders.
pub(super) struct Holders {
    /// A separate client for reading the holders, because the lock's own client is busy with the wait.
    client: Client,
    /// The key of the lock, or the prefix of its slots.
    name: String,
    has_slots: bool,
    /// The position in the queue that the user was last told.
    announced: Option<Position>,
    has_grant_expired: bool,
}

impl Holders {
    pub(super) fn new(client: Client, lock: &LockKey) -> Holders {
        let has_slots = lock.slots.is_some();
        let mut name = lock.key.clone();
        if has_slots {
            name.truncate(lock.key.len() - lock.value.len());
        }
        Holders { client, name, has_slots, announced: None, has_grant_expired: false }
    }

    /// Creates the `Holders` of a lock without slots.
    pub(super) fn of_key(client: Client, key: &str) -> Holders {
        Holders { client, name: key.to_owned(), has_slots: false, announced: None, has_grant_expired: false }
    }

    /// Forgets the announced position, so that a new wait is announced again.
    pub(super) fn forget_position(&mut self) {
        self.announced = None;
    }

    /// The failure when `--wait` has run out.
    pub(super) fn busy(mut self, timeout: Duration) -> Failure {
        Failure::busy(format!("{}; try again later, or with a longer --wait", self.describe(timeout)))
    }

    /// Prints who holds the lock. A terminal gets this whenever the position in the queue changes, and a standby's log
    /// gets it once.
    pub(super) fn announce(&mut self, position: Position, is_standby: bool) {
        let is_due = if stderr().is_terminal() {
            self.announced != Some(position)
        } else {
            is_standby && self.announced.is_none()
        };
        if !is_due {
            return;
        }
        self.announced = Some(position);

        let holders = self.describe(NOTICE_TIMEOUT);
        let wanted = if self.has_slots { "a slot" } else { "it" };
        match position {
            Position::Queued(place) => warn(&format!("{holders}; waiting for {wanted} at place {place}")),
            Position::Racing => warn(&format!("{holders}; waiting for {wanted}")),
        }
    }

    /// Logs the grant of the lock, for a service or after an announced wait. Otherwise the last line of the holder's
    /// log would say that it waits.
    pub(super) fn announce_grant(&self, key: &str, is_service: bool) {
        if is_service || self.announced.is_some() {
            warn(&format!("got the lock \"{key}\""));
        }
    }

    /// Warns once that the lock was gone when its grant arrived. If every write takes longer than the time to live, the
    /// wait for a free lock never ends.
    pub(super) fn explain_expired_grant(&mut self) {
        if is_attended() && !self.has_grant_expired {
            warn(&format!(
                "the lock {} was gone when its grant arrived; trying again; if this lasts, \
                 use a longer --ttl",
                quoted(&self.name)
            ));
        }
        self.has_grant_expired = true;
    }

    /// A sentence such as `"host1" has the lock "printer"`.
    fn describe(&mut self, timeout: Duration) -> String {
        if !self.has_slots {
            let holder =
                self.lock_holder(timeout).map_or(String::from("another client"), |name| quoted(&name));
            return format!("{holder} has the lock \"{}\"", self.name);
        }

        let names = self.slot_holders(timeout).unwrap_or_default();
        let shown: Vec<String> = names.iter().take(HOLDERS_SHOWN_MAX).map(|name| quoted(name)).collect();
        let shown = shown.join(", ");
        let taken = format!("all slots of \"{}\" are taken", self.name);
        match names.len() {
            0 => taken,
            1..=HOLDERS_SHOWN_MAX => format!("{taken}, by {shown}"),
            count => format!("{taken}, by {shown} and {} more", count - HOLDERS_SHOWN_MAX),
        }
    }

    /// Reads the name of the lock's holder, which is the value of its key.
    fn lock_holder(&mut self, timeout: Duration) -> Option<String> {
        let item = self.client.call().within(timeout).get(&self.name).ok()??;
        Some(String::from_utf8_lossy(&item.value).into_owned())
    }

    /// Reads the names of the slots' holders, which are the keys of the slots without their prefix.
    fn slot_holders(&mut self, timeout: Duration) -> Option<Vec<String>> {
        let prefix = self.name.as_str();
        let slots = self.client.call().within(timeout).first_page(Listing::of(prefix)).ok()?;
        let names = slots.iter().filter_map(|slot| slot.key.strip_prefix(prefix));
        Some(names.map(String::from).collect())
    }
}

fn quoted(name: &str) -> String {
    let shortened: String = name.chars().take(HOLDER_CHARS_MAX).collect();
    format!("{shortened:?}")
}
