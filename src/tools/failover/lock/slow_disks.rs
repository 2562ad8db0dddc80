//! Warns if the disks of the nodes are so slow that the lock would not outlast an election.
//!
//! One slow renewal proves nothing: it may have met an election, a silent node or a slow link. So writes without
//! an effect are then compared with reads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::tools::process::worker::start_thread;
use crate::tools::terminal::output::{is_attended, warn};

use crate::client::keys::Put;
use crate::client::lock::ElectionMargin;
use crate::client::{Client, Error};

/// The number of reads and of writes in one measurement. The fastest of each counts.
const SAMPLES: usize = 3;
/// The pause between two measurements. On a slow link every renewal is slow, and the measurements must not wear the
/// disks.
const MEASUREMENT_PAUSE: Duration = Duration::from_secs(3_600);

/// Whether new measurements of the nodes' disks are blocked. Set during a measurement and the pause after it, and
/// permanently once the user was warned of slow disks.
static IS_TAKEN: AtomicBool = AtomicBool::new(false);

/// Warns if the nodes' disks are too slow for the lock's TTL. A separate thread measures them, so that no renewal
/// waits.
pub(super) fn warn_later(client: &Client, key: &str, margin: ElectionMargin) {
    if !is_attended() || IS_TAKEN.swap(true, Ordering::Relaxed) {
        return;
    }

    let mut client = client.another();
    let key = key.to_owned();
    // The lock works without this thread.
    let _ = start_thread(move || {
        if let Ok(sync_time) = measure(&mut client, &key)
            && let Some(ttl) = margin.ttl_needed(sync_time)
        {
            return warn(&format!(
                "a write takes {} ms longer than a read, so the lock \"{key}\" would be lost if the leader \
                 fails; use --ttl {}s or more",
                sync_time.as_millis(),
                ttl.as_secs()
            ));
        }
        thread::sleep(MEASUREMENT_PAUSE);
        IS_TAKEN.store(false, Ordering::Relaxed);
    });
}

/// Estimates the time of a disk sync, as the time by which a write is slower than a read.
fn measure(client: &mut Client, key: &str) -> Result<Duration, Error> {
    let mut read_time = Duration::MAX;
    let mut write_time = Duration::MAX;
    for _ in 0..SAMPLES {
        let begun = Instant::now();
        client.call().get(key)?;
        read_time = read_time.min(begun.elapsed());

        let begun = Instant::now();
        client.call().check_write(Put::new(key, ""))?;
        write_time = write_time.min(begun.elapsed());
    }
    Ok(write_time.saturating_sub(read_time))
}
