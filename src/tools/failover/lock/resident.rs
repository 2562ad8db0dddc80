//! Keeps `keva lock` in memory.
//!
//! When memory is short, the system drops the code that has not run lately, such as the code that stops the command.
//! Reading it back from a busy SD card can take longer than the lock lasts.
//!
//! To see whether it works, run `grep VmLck /proc/PID/status` two seconds after the start. The number must
//! exceed the size of the program. Outside systemd, `memlock` in `/etc/security/limits.conf` raises the
//! limit.

use std::thread;
use std::time::Duration;

use crate::common::os::memory::system_limit;
use crate::common::os::resident::{Mappings, locking_trial};
use crate::tools::process::trial::Trial;
use crate::tools::process::worker::start_thread;

/// The wait before the memory is first locked, so that a short command need not read the whole program.
const FIRST_DELAY: Duration = Duration::from_secs(1);
/// How often this process locks its memory into RAM again, to cover new heaps and stacks.
const INTERVAL: Duration = Duration::from_secs(5);

/// Locks this process's pages into RAM. A separate thread does that, because it waits for the disk.
pub(super) fn stay_in_memory() {
    // The lock works without the trial, and without the thread.
    let Ok(trial) = locking_trial().map(Trial::start).transpose() else { return };
    let _ = start_thread(move || {
        thread::sleep(FIRST_DELAY);
        if trial.as_ref().is_some_and(is_fatal) {
            return;
        }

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

/// Waits for the end of the trial.
fn is_fatal(trial: &Trial) -> bool {
    loop {
        match trial.has_survived() {
            Some(has_survived) => return !has_survived,
            None => thread::sleep(FIRST_DELAY),
        }
    }
}
