//! How `keva lock` waits: in line, or else by watching the key and then racing the other clients.

use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use serde::Deserialize;

use crate::cli::client::request::{KEYS_PATH, Request, key_path};
use crate::cli::client::{Client, WAIT_MAX};
use crate::cli::failure::{EXIT_BUSY, Failure};
use crate::cli::keys::listing::PageJson;
use crate::cli::lock::lock_key::{LockKey, Turn};
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::warn;
use crate::cli::process::signals::Signals;

/// Most characters of a holder's name in a message.
const HOLDER_CHARS_MAX: usize = 200;
/// Most holders of slots in a message.
const HOLDERS_SHOWN_MAX: usize = 3;
/// Timeout for the names in a notice. A grant or a signal may be waiting meanwhile.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

/// Takes the lock. Waits for it up to `wait`, or without a limit.
pub(super) fn take(lock: &mut LockKey, wait: Option<Duration>, signals: &Signals) -> Result<(), Failure> {
    let deadline = wait.map(|wait| BootTime::now() + wait);
    let mut holders = Holders::new(lock);

    loop {
        signals.end_at_once(false);
        let mut on_place = |place| holders.announce(Position::InLine(place));
        let mut turn = lock.wait_in_line(deadline, signals, &mut on_place)?;
        if turn == Turn::NoLine {
            turn = race(lock, deadline, signals, &mut holders)?;
        }
        let mut is_held = turn == Turn::Granted;
        // The TTL began at the grant, which may have been long before its reply came.
        if is_held && lock.until_renewal().is_zero() {
            is_held = lock.confirm(signals)?;
        }
        if is_held {
            return Ok(());
        }

        // No lock is held, so a signal may end the process at once.
        signals.end_at_once(true);
        lock.client.outlast_outages(deadline);
        if deadline.is_some_and(BootTime::has_passed) {
            let holders = holders.describe(lock.client.timeout);
            let reason = format!("{holders}; try again later, or with a longer --wait");
            return Err(Failure { code: EXIT_BUSY, reason });
        }
    }
}

/// Waits a while for the key to go, and then tries to write it. If that fails, the caller tries the line
/// again: once other clients wait in one, the key passes between them and is never gone.
fn race(
    lock: &mut LockKey,
    deadline: Option<BootTime>,
    signals: &Signals,
    holders: &mut Holders,
) -> Result<Turn, Failure> {
    signals.end_at_once(true);
    // With a full disk, a write would be refused before its condition is looked at.
    let mut is_gone = wait_until_gone(lock, BootTime::now())?;
    lock.client.outlast_outages(deadline);

    if !is_gone && !deadline.is_some_and(BootTime::has_passed) {
        holders.announce(Position::Racing);
        let soon = BootTime::now() + WAIT_MAX;
        is_gone = wait_until_gone(lock, deadline.map_or(soon, |deadline| deadline.min(soon)))?;
    }
    if !is_gone {
        return Ok(Turn::NotGranted);
    }

    signals.end_at_once(false);
    let is_taken = lock.try_take(signals)?;
    Ok(if is_taken { Turn::Granted } else { Turn::NotGranted })
}

/// Returns whether the key has gone by the time `until`.
fn wait_until_gone(lock: &mut LockKey, until: BootTime) -> Result<bool, Failure> {
    let request = Request::get(&key_path(&lock.key)).flag("if_absent");
    let reply = lock.client.wait(&request, 304, Some(until))?;
    match reply.head.status {
        204 => Ok(true),
        304 => Ok(false),
        _ => Err(reply.into_failure()),
    }
}

#[derive(Deserialize)]
struct KeyJson {
    key: String,
}

/// Where this client waits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    InLine(usize),
    Racing,
}

/// Tells the user who holds the lock.
struct Holders {
    /// The lock's own client is busy with the wait.
    client: Client,
    /// The key of the lock, or the prefix of its slots.
    name: String,
    has_slots: bool,
    /// What was announced last.
    announced: Option<Position>,
}

impl Holders {
    fn new(lock: &LockKey) -> Holders {
        let mut client = lock.client.another();
        client.notice.is_off = true;
        let has_slots = lock.slots.is_some();
        let mut name = lock.key.clone();
        if has_slots {
            name.truncate(lock.key.len() - lock.value.len());
        }
        Holders { client, name, has_slots, announced: None }
    }

    /// At a terminal, says why the command waits, and again whenever its place has changed.
    fn announce(&mut self, position: Position) {
        if self.announced == Some(position) || !stderr().is_terminal() {
            return;
        }
        self.announced = Some(position);

        let holders = self.describe(NOTICE_TIMEOUT);
        let wanted = if self.has_slots { "a slot" } else { "it" };
        match position {
            Position::InLine(place) => warn(&format!("{holders}; waiting for {wanted} at place {place}")),
            Position::Racing => warn(&format!("{holders}; waiting for {wanted}")),
        }
    }

    /// A sentence such as `"host1" has the lock "printer"`.
    fn describe(&mut self, timeout: Duration) -> String {
        self.client.retry_for(timeout);
        if !self.has_slots {
            let holder = self.lock_holder().map_or(String::from("another client"), |name| quoted(&name));
            return format!("{holder} has the lock \"{}\"", self.name);
        }

        let names = self.slot_holders().unwrap_or_default();
        let shown: Vec<String> = names.iter().take(HOLDERS_SHOWN_MAX).map(|name| quoted(name)).collect();
        let shown = shown.join(", ");
        let taken = format!("all slots of \"{}\" are taken", self.name);
        match names.len() {
            0 => taken,
            1..=HOLDERS_SHOWN_MAX => format!("{taken}, by {shown}"),
            count => format!("{taken}, by {shown} and {} more", count - HOLDERS_SHOWN_MAX),
        }
    }

    /// The value of the key.
    fn lock_holder(&mut self) -> Option<String> {
        let reply = self.client.fetch(&Request::get(&key_path(&self.name))).ok()?;
        if reply.head.status != 200 {
            return None;
        }
        Some(String::from_utf8_lossy(&reply.body).into_owned())
    }

    /// The keys of the slots, without their prefix.
    fn slot_holders(&mut self) -> Option<Vec<String>> {
        let prefix = self.name.as_str();
        let request =
            Request::get(KEYS_PATH).parameter("prefix", prefix).header("Accept", "application/json");
        let page: PageJson<KeyJson> = self.client.execute(&request).ok()?.parse().ok()?;
        let names = page.keys.iter().filter_map(|slot| slot.key.strip_prefix(prefix));
        Some(names.map(String::from).collect())
    }
}

fn quoted(name: &str) -> String {
    let shortened: String = name.chars().take(HOLDER_CHARS_MAX).collect();
    format!("{shortened:?}")
}
