//! The resource usage of this process, for `GET /metrics`.

use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

use crate::common::os::linux::clock::uptime;
use crate::common::os::records::ProcessUse;

/// Reads the current values. `None`: `/proc` is not accessible.
pub(crate) fn process_use() -> Option<ProcessUse> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let [user, kernel, started_at, virtual_bytes, pages] = numbers(&stat)?;
    Some(ProcessUse {
        cpu: from_ticks(user + kernel),
        resident_bytes: pages * page_size() as u64,
        virtual_bytes,
        started: started(from_ticks(started_at))?,
        descriptors: descriptors()?,
        descriptors_max: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
    })
}

fn from_ticks(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 1_000 / clock_ticks_per_second())
}

/// Counts open descriptors. Since Linux 6.2 the count is the size of the directory; listing 10,000 would take
/// 15 ms.
fn descriptors() -> Option<u64> {
    let size = fs::metadata("/proc/self/fd").ok()?.len();
    if size > 0 {
        return Some(size);
    }

    let listed = fs::read_dir("/proc/self/fd").ok()?.count() as u64;
    // The listing itself uses one descriptor.
    Some(listed - 1)
}

/// Converts the start time of the process from time since boot to time since 1970. `/proc/stat` has the boot
/// time, but a sandboxed service may not see it. The result is rounded to seconds, so that it stays the same
/// although the two clocks are read at slightly different moments.
fn started(since_boot: Duration) -> Option<Duration> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    let start = (now + since_boot).checked_sub(uptime())?;
    let rounded_seconds = (start + Duration::from_millis(500)).as_secs();
    Some(Duration::from_secs(rounded_seconds))
}

/// Fields 14, 15, 22, 23 and 24 of `/proc/self/stat`: see proc(5).
fn numbers(stat: &str) -> Option<[u64; 5]> {
    // Field 2 is the program's name in parentheses, and may contain any character.
    let (_, after_name) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = after_name.split_whitespace().collect();
    let number = |field: usize| fields.get(field - 3)?.parse().ok();
    Some([number(14)?, number(15)?, number(22)?, number(23)?, number(24)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_look_like_fields() {
        let stat = "7 (a) S 1 2) S 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25\n";
        assert_eq!(numbers(stat), Some([14, 15, 22, 23, 24]));
        assert_eq!(numbers("7 (a) S 4"), None);
    }
}
