//! The process's memory: returns free memory to the operating system, and measures the rest against the limit.

use std::fs;
use std::path::Path;

use rustix::param::page_size;

use crate::limits::{
    MAINTENANCE_PAUSE_MS, MEMORY_RESERVE_BYTES, MEMORY_TRIM_PAUSE_FACTOR, MEMORY_TRIM_STEP_BYTES,
    MEMORY_TRIM_STEP_PAUSE_FACTOR,
};
use crate::server::clock::Clock;
use crate::util::time::Millis;

/// Decides when to trim and measure the memory.
#[derive(Debug)]
pub(super) struct Memory {
    /// The data may not grow while this many bytes are in use.
    pub(super) bytes_max: u64,
    due_at: Millis,
    /// The earliest time at which a large deletion can cause an extra trim.
    early_trim_at: Millis,
    /// The peak size of keys and values since the last trim, in bytes.
    held_max: u64,
}

impl Memory {
    /// `setting` is `memory_max` from the configuration.
    pub(super) fn new(setting: Option<u64>) -> Memory {
        // The setting covers the whole process, so keep a reserve for the program and for requests in progress.
        let with_reserve = |most: u64| most - (MEMORY_RESERVE_BYTES + most / 16).min(most / 2);
        let bytes_max = setting.map_or_else(|| available() / 10 * 9, with_reserve);
        Memory { bytes_max, due_at: Millis(0), early_trim_at: Millis(0), held_max: 0 }
    }

    /// If a trim is due, returns free memory to the system and reports the bytes still in use. `held` is the approximate
    /// size of all keys and values, in bytes.
    pub(super) fn measure(&mut self, clock: Clock, now: Millis, held: u64) -> Option<u64> {
        self.held_max = self.held_max.max(held);
        let is_early_trim = self.held_max - held >= MEMORY_TRIM_STEP_BYTES && now >= self.early_trim_at;
        if now < self.due_at && !is_early_trim {
            return None;
        }
        self.held_max = held;
        let began = clock.now();
        trim();
        let took = clock.now() - began;
        let pause = took * MEMORY_TRIM_PAUSE_FACTOR;
        // `now` was read before the trim.
        self.early_trim_at = now.after(took + took * MEMORY_TRIM_STEP_PAUSE_FACTOR);
        self.due_at = now.after(pause.clamp(MAINTENANCE_PAUSE_MS, 10 * MAINTENANCE_PAUSE_MS));
        Some(anonymous_pages(&fs::read_to_string("/proc/self/statm").ok()?)? * page_size() as u64)
    }
}

/// glibc's allocator keeps all freed memory below the highest block in use. musl's allocator returns it without help.
#[allow(unsafe_code, reason = "no safe crate has this function; see the SAFETY comment")]
fn trim() {
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: this is the signature in malloc_trim(3). The function accepts any argument, may be called by any thread
        // at any time, and releases only free pages.
        unsafe extern "C" {
            safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
        }
        malloc_trim(0);
    }
}

/// Resident pages minus file-backed pages, which the kernel can reclaim: see `statm` in proc(5).
fn anonymous_pages(statm: &str) -> Option<u64> {
    let mut numbers = statm.split(' ').skip(1).map(str::parse::<u64>);
    numbers.next()?.ok()?.checked_sub(numbers.next()?.ok()?)
}

/// The host's memory in bytes, or the limit of the container or service if that is lower.
fn available() -> u64 {
    let system = rustix::system::sysinfo();
    #[allow(clippy::useless_conversion, reason = "it has 32 bits on some hosts")]
    let host = u64::from(system.totalram) * u64::from(system.mem_unit);
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    group_limit(&groups, Path::new("/sys/fs/cgroup")).map_or(host, |limit| limit.min(host))
}

/// The lowest limit of these control groups and their ancestors: see cgroups(7).
fn group_limit(groups: &str, mount: &Path) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (mount, file) = match controllers {
            "" => (mount.to_owned(), "memory.max"),
            "memory" => (mount.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let read =
            |group: &Path| fs::read_to_string(mount.join(group).join(file)).ok()?.trim().parse::<u64>().ok();
        Path::new(group).ancestors().filter_map(read).min()
    };
    groups.lines().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_lowest_limit_of_the_control_groups_counts() {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("a/memory.max", "900\n"),
            ("a/b/memory.max", "max\n"),
            ("a/c/memory.max", "700\n"),
            ("memory/memory.limit_in_bytes", "500\n"),
        ] {
            let path = mount.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        for (groups, limit) in [
            ("0::/a/b\n", Some(900)),
            ("0::/a/c\n", Some(700)),
            ("0::/\n", None),
            ("5:cpu:/a\n4:memory:/docker/7\n0::/a\n", Some(500)),
        ] {
            assert_eq!(group_limit(groups, mount.path()), limit, "{groups}");
        }
    }

    #[test]
    fn a_long_deletion_gives_memory_back_in_steps() {
        let (mut memory, clock) = (Memory::new(None), Clock::reading(|| Duration::ZERO));
        let mut is_trimmed =
            |quarters: u64| memory.measure(clock, Millis(0), quarters * MEMORY_TRIM_STEP_BYTES / 4).is_some();
        assert_eq!([0, 20, 17, 16, 13, 12].map(&mut is_trimmed), [true, false, false, true, false, true]);
    }

    #[test]
    fn without_the_setting_a_tenth_stays_free() {
        assert_eq!(Memory::new(None).bytes_max, available() / 10 * 9);
        assert_eq!(Memory::new(Some(256 << 20)).bytes_max, 216 << 20);
        assert_eq!(anonymous_pages("900 70 20 5 0 300 0\n"), Some(50));
    }
}
