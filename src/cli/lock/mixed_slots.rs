//! Warns if a lock is held both with and without `--slots`. The two forms have different keys, so neither
//! excludes the other.

use std::thread;
use std::time::Duration;

use crate::cli::mistakes::lookup::{NEIGHBOURS_MAX, look_after};
use crate::cli::process::worker::start_thread;
use crate::cli::terminal::output::warn;
use crate::cli::terminal::table::quoted;
use crate::client::Client;
use crate::client::listing::Listing;
use crate::util::holder_name::is_holder_name;

/// The TTL divided by this number is the delay before checking whether the lock is held both with and without
/// `--slots`. The delay saves that request if the user's command ends soon.
const DELAYS_PER_TTL: u32 = 30;
const DELAY_MIN: Duration = Duration::from_secs(1);

/// Warns if the lock is held both with and without `--slots`. It checks once, in a thread of its own: a slow node or a
/// blocked standard error must delay neither a renewal nor the release.
pub(super) fn warn_later(mut client: Client, key: &str, has_slots: bool, ttl: Duration) {
    let name = key.strip_suffix('/').unwrap_or(key).to_owned();
    // The lock works without this thread.
    let _ = start_thread(move || {
        thread::sleep(DELAY_MIN.max(ttl / DELAYS_PER_TTL));
        if is_other_form_held(&mut client, &name, has_slots) {
            warn(&format!(
                "{} is held both with and without --slots, so both commands run; give all of them the same \
                 --slots",
                quoted(&name)
            ));
        }
    });
}

fn is_other_form_held(client: &mut Client, name: &str, has_slots: bool) -> bool {
    if has_slots {
        let keys = look_after(client, Listing::limited(name, 1));
        keys.iter().any(|listed| listed.key == name && listed.ttl.is_some())
    } else {
        let folder = format!("{name}/");
        let keys = look_after(client, Listing::limited(&folder, NEIGHBOURS_MAX));
        keys.iter().filter_map(|listed| listed.key.strip_prefix(&folder)).any(is_holder_name)
    }
}
