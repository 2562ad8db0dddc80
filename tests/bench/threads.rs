//! Threads for measurements that mostly wait.

use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Calls `run` for all items at once, and returns the results in their order.
pub fn side_by_side<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    run: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(|| run(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no measurement has failed")).collect()
    })
}

/// Repeats an action until it is stopped or dropped.
pub struct Repeater<R> {
    running: SyncSender<()>,
    thread: JoinHandle<Vec<R>>,
}

impl<R: Send + 'static> Repeater<R> {
    /// The pauses between two actions are random, so that several repeaters do not keep in step.
    pub fn start(mean_pause: Duration, mut action: impl FnMut() -> R + Send + 'static) -> Repeater<R> {
        let (running, stopped) = sync_channel(0);
        let thread = thread::spawn(move || {
            let mut results = Vec::new();
            while stopped.recv_timeout(mean_pause.mul_f64(2.0 * fastrand::f64()))
                == Err(RecvTimeoutError::Timeout)
            {
                results.push(action());
            }
            results
        });
        Repeater { running, thread }
    }

    /// Waits for the actions in progress, and returns all results.
    pub fn stop_all(repeaters: Vec<Repeater<R>>) -> Vec<R> {
        let mut threads = Vec::new();
        for repeater in repeaters {
            drop(repeater.running);
            threads.push(repeater.thread);
        }
        threads.into_iter().flat_map(|thread| thread.join().expect("no action has failed")).collect()
    }
}
