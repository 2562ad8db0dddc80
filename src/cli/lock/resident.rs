//! Keeps `keva lock` in memory.
//!
//! When memory is short, the system drops the code that has not run lately, such as the code that stops the command.
//! Reading it back from a busy SD card can take longer than the lock lasts.

use std::thread;
use std::time::Duration;

use crate::cli::process::worker::start_thread;
use crate::os::memory::system_limit;
use crate::os::resident::Mappings;

/// The wait before the memory is first locked, so that a short command need not read the whole program.
const FIRST_DELAY: Duration = Duration::from_secs(1);
/// How often this process locks its memory into RAM again, to cover new heaps and stacks.
const INTERVAL: Duration = Duration::from_secs(5);

/// Locks this process's pages into RAM. A separate thread does that, because it waits for the disk.
pub(super) fn stay_in_memory() {
    // The lock works without this thread.
    let _ = start_thread(|| {
        thread::sleep(FIRST_DELAY);
        let mut locked = Mappings::default();
        loop {
            let mappings = Mappings::read();
            if mappings != locked {
                mappings.lock(system_limit());
                locked = mappings;
            }
            thread::sleep(INTERVAL);
        }
    });
}
