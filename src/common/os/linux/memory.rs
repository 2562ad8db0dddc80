//! The memory of this process: its limit, its use, and the allocator.

use std::fs;
use std::sync::LazyLock;

use rustix::param::page_size;

use crate::common::os::linux::memory_limit::SystemMemory;

/// A block of this many bytes gets pages of its own, which go back to the system as soon as it is freed.
#[cfg(target_env = "gnu")]
const OWN_PAGES_BYTES_MIN: i32 = 4 << 20;
/// Up to this many free bytes at the top of the heap are kept until the next trim.
#[cfg(target_env = "gnu")]
const HEAP_KEPT_BYTES_MAX: i32 = 8 << 20;

/// Replaces `OWN_PAGES_BYTES_MIN` and `HEAP_KEPT_BYTES_MAX` while memory is tight. Large values then get their own
/// pages from the system, which is slower, but does not fragment the heap.
#[cfg(target_env = "gnu")]
const TIGHT_BLOCK_BYTES: i32 = 64 << 10;

static SYSTEM: LazyLock<SystemMemory> = LazyLock::new(SystemMemory::default);

/// The lowest limit that the system sets now, in bytes.
pub(crate) fn system_limit() -> u64 {
    SYSTEM.limit()
}

/// Whether there may be a lower limit that this process cannot see.
pub(crate) fn may_hide_limit() -> bool {
    SYSTEM.may_hide_limit()
}

/// The memory that the kernel cannot reclaim. 0 if that is unknown.
pub(crate) fn process_bytes() -> u64 {
    let statm = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    anonymous_pages(&statm).unwrap_or(0) * page_size() as u64
}

/// Sets glibc's thresholds for `mmap` and for trimming the heap. By default, glibc adapts both to the last block that
/// was freed. It then puts copies of the largest values into the heap, where they leave holes, and asks the system for
/// new pages for each smaller value.
#[cfg_attr(not(target_env = "gnu"), allow(unused_variables, reason = "only glibc is tuned"))]
pub(crate) fn tune_allocator(is_tight: bool) {
    #[cfg(target_env = "gnu")]
    {
        mallopt(libc::M_MMAP_THRESHOLD, if is_tight { TIGHT_BLOCK_BYTES } else { OWN_PAGES_BYTES_MIN });
        mallopt(libc::M_TRIM_THRESHOLD, if is_tight { TIGHT_BLOCK_BYTES } else { HEAP_KEPT_BYTES_MAX });
    }
}

/// Under `ulimit -v`, makes all threads share one heap. glibc would reserve 64 MiB of address space for each, and
/// a few threads would then use the limit up. Call it before the first thread starts.
pub(crate) fn fit_allocator_to_address_space() {
    #[cfg(target_env = "gnu")]
    if rustix::process::getrlimit(rustix::process::Resource::As).current.is_some() {
        mallopt(libc::M_ARENA_MAX, 1);
    }
}

// SAFETY: this is the signature in mallopt(3). The function checks its arguments and takes the allocator's lock.
// The parameters that this file sets affect only where later blocks are placed.
#[cfg(target_env = "gnu")]
#[allow(unsafe_code, reason = "no safe crate has this function; see the SAFETY comment")]
unsafe extern "C" {
    safe fn mallopt(parameter: std::ffi::c_int, value: std::ffi::c_int) -> std::ffi::c_int;
}

/// Returns free memory to the operating system. glibc's allocator keeps all freed memory below the highest block in
/// use. musl's allocator returns it without help.
#[allow(unsafe_code, reason = "no safe crate has this function; see the SAFETY comment")]
pub(crate) fn trim() {
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: this is the signature in malloc_trim(3). The function accepts any argument, may be called
        // by any thread at any time, and releases only free pages.
        unsafe extern "C" {
            safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
        }
        malloc_trim(0);
    }
}

/// Resident pages minus file-backed pages, which the kernel can reclaim: see `statm` in proc(5).
fn anonymous_pages(statm: &str) -> Option<u64> {
    let mut numbers = statm.split(' ').skip(1).map(str::parse::<u64>);
    let resident = numbers.next()?.ok()?;
    let file_backed = numbers.next()?.ok()?;
    resident.checked_sub(file_backed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_files_do_not_count() {
        assert_eq!(anonymous_pages("900 70 20 5 0 300 0\n"), Some(50));
    }
}
