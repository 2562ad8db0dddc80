//! The memory of this process. Only its limit is known, and the allocator is left alone.

use rustix::param::page_size;
use rustix::process::{Resource, getrlimit};

/// The lowest of the host's memory, and `ulimit -d` and `-v`, in bytes.
pub(crate) fn system_limit() -> u64 {
    let limits = [host_bytes(), getrlimit(Resource::Data).current, getrlimit(Resource::As).current];
    limits.into_iter().flatten().fold(usize::MAX as u64, u64::min)
}

#[allow(unsafe_code, reason = "no safe crate has this function; see the SAFETY comment")]
fn host_bytes() -> Option<u64> {
    // SAFETY: the function accepts any number, and touches no memory of the caller.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    u64::try_from(pages).ok()?.checked_mul(page_size() as u64)
}

pub(crate) fn may_hide_limit() -> bool {
    false
}

/// Always 0, which means that the memory use is unknown.
pub(crate) fn process_bytes() -> u64 {
    0
}

pub(crate) fn tune_allocator(_is_tight: bool) {}

pub(crate) fn fit_allocator_to_address_space() {}

pub(crate) fn trim() {}
