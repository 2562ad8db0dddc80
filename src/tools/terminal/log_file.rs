//! A thread that writes warnings while standard error is a file.
//!
//! A full pipe can refuse a write, but a write to a file waits for as long as its disk hangs. The threads that stop a
//! command or remove an address must not wait for that.

use std::collections::VecDeque;
use std::io;
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use rustix::fs::{FileType, fstat};

use crate::common::logging::{IS_JOURNAL, write_warning};

/// The maximum number of queued warnings. Further ones are dropped.
const QUEUED_MAX: usize = 64;
/// How long a caller waits for its warning to be written, so that it usually comes before the command's next output.
const WRITE_WAIT: Duration = Duration::from_millis(50);

/// The warnings that are not written yet, including the one in progress.
static QUEUE: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());
static QUEUE_CHANGED: Condvar = Condvar::new();
static HAS_THREAD: OnceLock<bool> = OnceLock::new();

/// Starts the thread that writes warnings, if standard error is a file. This is checked once, ahead of the warnings,
/// because on a file server even `fstat` can hang. `start_thread` must run its argument in a new thread, and return
/// whether that has started.
pub(crate) fn prepare(start_thread: impl FnOnce(fn()) -> bool) {
    HAS_THREAD.get_or_init(|| {
        LazyLock::force(&IS_JOURNAL);
        let is_file = fstat(io::stderr()).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_file());
        is_file && start_thread(write_queued)
    });
}

/// Whether warnings must go through [`enqueue`].
pub(super) fn is_used() -> bool {
    HAS_THREAD.get() == Some(&true)
}

pub(super) fn enqueue(text: String) {
    let mut queue = lock_queue();
    let is_stalled = !queue.is_empty();
    if queue.len() < QUEUED_MAX {
        queue.push_back(text);
        QUEUE_CHANGED.notify_all();
    }
    if !is_stalled {
        drop(QUEUE_CHANGED.wait_timeout_while(queue, WRITE_WAIT, |queue| !queue.is_empty()));
    }
}

/// Waits until all warnings are written.
pub(crate) fn flush_warnings() {
    drop(QUEUE_CHANGED.wait_while(lock_queue(), |queue| !queue.is_empty()));
}

fn write_queued() {
    loop {
        let waited = QUEUE_CHANGED.wait_while(lock_queue(), |queue| queue.is_empty());
        let text = waited.unwrap_or_else(PoisonError::into_inner)[0].clone();
        write_warning(&text);
        lock_queue().pop_front();
        QUEUE_CHANGED.notify_all();
    }
}

fn lock_queue() -> MutexGuard<'static, VecDeque<String>> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}
