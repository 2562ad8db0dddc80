//! Starts all threads of the client commands. Requests and netlink calls run in threads, because they block, and must
//! not delay a signal or a kill.
//!
//! Each start can fail, because threads count against the limit of processes. No thread waits for a stalled log.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::{self, Builder, JoinHandle, Scope, ScopedJoinHandle};
use std::time::Duration;

use crate::tools::failure::Failure;
use crate::tools::process::waker::Waker;
use crate::tools::terminal::log_file;
use crate::tools::terminal::output::NonBlockingWarnings;

/// Starts a thread that the main thread never wakes.
pub(crate) fn start_thread(work: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, Failure> {
    Builder::new().spawn(|| run(work)).map_err(|error| Failure::no_thread(&error))
}

/// Starts the thread of [`log_file`], if it is needed and does not run yet.
pub(crate) fn start_log_writer() {
    log_file::prepare(|work| start_thread(work).is_ok());
}

/// Like [`start_thread`], for work that borrows.
pub(crate) fn start_scoped<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    work: impl FnOnce() -> T + Send + 'scope,
) -> Result<ScopedJoinHandle<'scope, T>, Failure> {
    Builder::new().spawn_scoped(scope, || run(work)).map_err(|error| Failure::no_thread(&error))
}

/// Runs `work` in this thread and in up to `others` more, which have stacks of `stack_bytes`. Returns when all have ended.
pub(crate) fn run_in_threads(others: usize, stack_bytes: usize, work: &(dyn Fn() + Sync)) {
    thread::scope(|scope| {
        for _ in 0..others {
            // With fewer threads, the work only takes longer.
            let _ = Builder::new().stack_size(stack_bytes).spawn_scoped(scope, || run(work));
        }
        work();
    });
}

/// Runs `work` in a thread with a stack of `bytes`, and waits for its result.
pub(crate) fn with_stack<T: Send>(bytes: usize, work: impl FnOnce() -> T + Send) -> Result<T, Failure> {
    thread::scope(|scope| {
        let spawned = Builder::new().stack_size(bytes).spawn_scoped(scope, work);
        let thread = spawned.map_err(|error| Failure::no_thread(&error))?;
        Ok(thread.join().expect("a panic aborts the process"))
    })
}

fn run<T>(work: impl FnOnce() -> T) -> T {
    let _warnings = NonBlockingWarnings::begin();
    work()
}

/// A thread that has no work yet. A command starts it before it writes a key that the thread must renew, because
/// starting a thread can fail.
pub(crate) struct IdleWorker {
    work: mpsc::SyncSender<Box<dyn FnOnce() + Send>>,
    thread: JoinHandle<()>,
    waker: Waker,
    main_waker: Waker,
}

impl IdleWorker {
    pub(crate) fn start(main_waker: Waker) -> Result<IdleWorker, Failure> {
        let waker =
            Waker::new().map_err(|error| Failure::failed(format!("cannot create a socket pair: {error}")))?;
        let (work, received) = mpsc::sync_channel::<Box<dyn FnOnce() + Send>>(1);
        let thread = start_thread(move || {
            if let Ok(work) = received.recv() {
                work();
            }
        })?;
        Ok(IdleWorker { work, thread, waker, main_waker })
    }

    pub(crate) fn run<S: Send + 'static>(
        self,
        state: S,
        work: impl FnOnce(&Shared<S>) + Send + 'static,
    ) -> Worker<S> {
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            is_dismissed: AtomicBool::new(false),
            waker: self.waker,
            main_waker: self.main_waker,
        });
        let own = Arc::clone(&shared);
        self.work.send(Box::new(move || work(&own))).expect("the thread waits for its work");
        Worker { shared, thread: Some(self.thread) }
    }
}

/// A thread that shares a state with the main thread. Dropping the handle tells the thread to end, and does not wait
/// for that.
pub(crate) struct Worker<S> {
    pub(crate) shared: Arc<Shared<S>>,
    thread: Option<JoinHandle<()>>,
}

impl<S> Worker<S> {
    /// Tells the thread to end, and waits until it has.
    pub(crate) fn join(mut self) {
        let thread = self.thread.take().expect("only this method takes it");
        drop(self);
        thread.join().expect("a panic aborts the process");
    }
}

impl<S> Drop for Worker<S> {
    fn drop(&mut self) {
        self.shared.is_dismissed.store(true, Ordering::SeqCst);
        self.shared.waker.wake();
    }
}

/// What a [`Worker`] and the main thread share.
pub(crate) struct Shared<S> {
    state: Mutex<S>,
    is_dismissed: AtomicBool,
    waker: Waker,
    main_waker: Waker,
}

impl<S> Shared<S> {
    pub(crate) fn lock(&self) -> MutexGuard<'_, S> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and wakes the worker.
    pub(crate) fn tell_worker(&self, change: impl FnOnce(&mut S)) {
        change(&mut self.lock());
        self.wake_worker();
    }

    pub(crate) fn wake_worker(&self) {
        self.waker.wake();
    }

    /// Changes the state, and wakes the main thread.
    pub(crate) fn tell_main(&self, change: impl FnOnce(&mut S)) {
        change(&mut self.lock());
        self.wake_main();
    }

    pub(crate) fn wake_main(&self) {
        self.main_waker.wake();
    }

    /// Lets the worker sleep until it is woken, or `timeout` has passed. May return early.
    pub(crate) fn pause(&self, timeout: Duration) {
        if !self.is_dismissed() {
            self.waker.pause(timeout);
        }
    }

    /// Whether the worker must end.
    pub(crate) fn is_dismissed(&self) -> bool {
        self.is_dismissed.load(Ordering::SeqCst)
    }
}
