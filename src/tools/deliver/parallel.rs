//! Lets many files wait for the disk at the same time.
//!
//! A sync takes milliseconds, but a file system commits all syncs that wait together. One `syncfs` would be simpler, but
//! it also waits for the data of other programs, and does not reach the disk through FUSE.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::process::{Resource, getrlimit};

use crate::tools::failure::Failure;
use crate::tools::process::worker::run_in_threads;

/// The most syncs that are in progress at a time. Each has a thread, and a few open files.
const THREADS_MAX: usize = 32;
/// A few syncs take too little time to need another thread.
const CALLS_PER_THREAD: usize = 8;
const STACK_BYTES: usize = 256 << 10;
/// The open files of one thread: the old file, the new one, and two folders.
const FILES_PER_THREAD: u64 = 4;
/// Open files that the command needs besides those of the threads.
const OTHER_FILES_MAX: u64 = 32;
/// Under a limit on memory, each thread needs this much of it. So the stacks leave almost all of it to the keys.
const MEMORY_PER_THREAD: u64 = 16 << 20;

/// Calls `work` with each number below `count`, in several threads. After a failure, no further call begins.
pub(super) fn for_each_index(
    count: usize,
    work: &(dyn Fn(usize) -> Result<(), Failure> + Sync),
) -> Result<(), Failure> {
    let next = AtomicUsize::new(0);
    let first_failure = OnceLock::new();
    let run = || {
        while first_failure.get().is_none() {
            let index = next.fetch_add(1, Ordering::Relaxed);
            if index >= count {
                return;
            }
            if let Err(failure) = work(index) {
                first_failure.get_or_init(|| failure);
            }
        }
    };

    let threads = count.div_ceil(CALLS_PER_THREAD).min(threads_max());
    run_in_threads(threads.saturating_sub(1), STACK_BYTES, &run);
    first_failure.into_inner().map_or(Ok(()), Err)
}

/// The number of threads that fit within `ulimit -n`, `-d` and `-v`.
fn threads_max() -> usize {
    let limit = |resource| getrlimit(resource).current.unwrap_or(u64::MAX);
    let by_files = limit(Resource::Nofile).saturating_sub(OTHER_FILES_MAX) / FILES_PER_THREAD;
    let by_memory = limit(Resource::Data).min(limit(Resource::As)) / MEMORY_PER_THREAD;
    by_files.min(by_memory).clamp(1, THREADS_MAX as u64) as usize
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, Mutex};

    use super::*;

    #[test]
    fn calls_wait_together_and_each_happens_once() {
        let together = Barrier::new(threads_max());
        let count = 10 * THREADS_MAX * threads_max();
        let seen = Mutex::new(Vec::new());
        let result = for_each_index(count, &|index| {
            together.wait();
            seen.lock().unwrap().push(index);
            Ok(())
        });

        let mut seen = seen.into_inner().unwrap();
        seen.sort_unstable();
        assert_eq!((result, seen), (Ok(()), Vec::from_iter(0..count)));
    }

    #[test]
    fn a_failure_ends_the_work() {
        let calls = AtomicUsize::new(0);
        let result = for_each_index(1000, &|_| {
            calls.fetch_add(1, Ordering::Relaxed);
            Err(Failure::failed("the disk is full"))
        });
        assert_eq!(result, Err(Failure::failed("the disk is full")));
        assert!(calls.into_inner() <= THREADS_MAX);
    }
}
