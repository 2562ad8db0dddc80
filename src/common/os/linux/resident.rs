//! Locks the memory of this process, so that Linux neither drops its code nor swaps its data out.
//!
//! Each mapping is locked by itself, because no form of `mlockall` fits. `MCL_CURRENT` fails as a whole at the limit, and
//! fills the unused stacks. `MCL_FUTURE` lets later allocations fail. `MCL_ONFAULT` misses the code that has not run yet.

use std::ffi::c_void;
use std::ops::Range;
use std::{fs, ptr};

use rustix::param::page_size;
use rustix::process::{DumpableBehavior, Resource, getrlimit, set_dumpable_behavior};

/// The program and its libraries are locked only if the memory limit is this many times their size. In a smaller control
/// group, the command may need those pages.
const LIMIT_TO_CODE_RATIO_MIN: u64 = 4;
/// Below this memory limit, the code is locked only if `RLIMIT_MEMLOCK` allows all of it. Root could exceed that limit,
/// but a user who has not raised it has left no space for the code either.
const AMPLE_MEMORY_BYTES: u64 = 256 << 20;

/// The addresses that this process can read.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Mappings {
    /// The program, and then its libraries.
    files: Vec<Range<usize>>,
    /// Heaps and stacks, the smallest first: even their unused pages count against `RLIMIT_MEMLOCK`.
    anonymous: Vec<Range<usize>>,
}

impl Mappings {
    /// Reads the mappings of this process. Empty without `/proc`.
    pub(crate) fn read() -> Mappings {
        let maps = fs::read("/proc/self/maps").unwrap_or_default();
        Mappings::parse(&String::from_utf8_lossy(&maps), page_size())
    }

    /// Parses the text of `/proc/self/maps`: see proc(5).
    fn parse(maps: &str, page_bytes: usize) -> Mappings {
        let mut mappings = Mappings::default();
        for line in maps.lines() {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let [range, permissions, _, _, inode, name @ ..] = &fields[..] else { continue };
            let Some(mut range) = parse_range(range) else { continue };
            if *inode != "0" && permissions.starts_with('r') {
                mappings.files.push(range);
            } else if name == ["[stack]"] {
                // A locked stack crashes the process if it grows beyond the limit. So its lowest page stays unlocked.
                // After that, the lower part has a line of its own.
                while let Some(lower) = mappings.anonymous.pop_if(|lower| lower.end == range.start) {
                    range.start = lower.start;
                }
                mappings.anonymous.push(range.start + page_bytes..range.end);
            } else if permissions.starts_with("rw") {
                mappings.anonymous.push(range);
            }
        }
        mappings.anonymous.sort_by_key(Range::len);
        mappings
    }

    /// Locks as much as the system allows. It reads the whole program, so it can block.
    pub(crate) fn lock(&self, memory_limit: u64) {
        let lock_limit = getrlimit(Resource::Memlock).current.unwrap_or(u64::MAX);
        if !self.fits(memory_limit, lock_limit) {
            return;
        }
        for range in &self.files {
            lock_range(range, 0);
        }
        for range in &self.anonymous {
            lock_range(range, libc::MLOCK_ONFAULT);
        }
    }

    fn fits(&self, memory_limit: u64, lock_limit: u64) -> bool {
        let code_bytes: u64 = self.files.iter().map(|range| range.len() as u64).sum();
        if memory_limit < AMPLE_MEMORY_BYTES && lock_limit < code_bytes {
            return false;
        }
        code_bytes <= memory_limit / LIMIT_TO_CODE_RATIO_MIN
    }
}

/// A function with which a child can find out whether locking memory is fatal. `None` if this process has no filter of
/// system calls. A filter cannot be read, and systemd's `SystemCallFilter=` kills by default.
pub(crate) fn locking_trial() -> Option<fn()> {
    let status = fs::read("/proc/self/status").unwrap_or_default();
    if !status.split(|byte| *byte == b'\n').any(|line| line == b"Seccomp:\t2") {
        return None;
    }
    Some(|| {
        // A core dump would have the token.
        let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        // The C library makes another system call if there are no flags.
        lock_range(&(0..0), 0);
        lock_range(&(0..0), libc::MLOCK_ONFAULT);
    })
}

fn parse_range(text: &str) -> Option<Range<usize>> {
    let (start, end) = text.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

/// Locks a range of addresses into memory. An error is ignored: the process then works as it does without the lock.
#[allow(unsafe_code, reason = "no safe crate has this function; see the SAFETY comment")]
fn lock_range(range: &Range<usize>, flags: libc::c_uint) {
    // SAFETY: locking changes no contents, and the kernel refuses a range that is no longer mapped.
    unsafe { libc::mlock2(ptr::without_provenance::<c_void>(range.start), range.len(), flags) };
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAPS: &str = "\
1000-5000 r-xp 00000000 fe:00 77 /usr/bin/keva (deleted)
5000-6000 rw-p 00004000 fe:00 77 /usr/bin/keva (deleted)
10000-30000 rw-p 00000000 00:00 0 [heap]
40000-50000 ---p 00000000 00:00 0
60000-61000 r-xp 00000000 00:00 0 [vdso]
";

    #[test]
    fn the_stack_can_always_grow() {
        let whole = "70000-78000 rw-p 00000000 00:00 0 [stack]";
        let split = "70000-73000 rw-p 00000000 00:00 0\n73000-78000 rw-p 00000000 00:00 0 [stack]";
        for stack in [whole, split] {
            let mappings = Mappings::parse(&format!("{MAPS}{stack}"), 0x1000);
            assert_eq!(mappings.files, [0x1000..0x5000, 0x5000..0x6000]);
            assert_eq!(mappings.anonymous, [0x71000..0x78000, 0x10000..0x30000]);
        }
    }

    #[test]
    fn a_small_control_group_keeps_its_memory() {
        let mappings = Mappings::parse(MAPS, 0x1000);
        assert!(mappings.fits(4 * 0x5000, u64::MAX));
        assert!(!mappings.fits(3 * 0x5000, u64::MAX));
    }

    #[test]
    fn a_modest_control_group_needs_a_limit_that_covers_the_code() {
        let mappings = Mappings::parse(MAPS, 0x1000);
        assert!(mappings.fits(AMPLE_MEMORY_BYTES - 1, 0x5000));
        assert!(!mappings.fits(AMPLE_MEMORY_BYTES - 1, 0x4fff));
        assert!(mappings.fits(AMPLE_MEMORY_BYTES, 0));
    }
}
