//! Writes the keys of a backup or an import to a running cluster, with several batches in flight.
//!
//! Each batch has its own thread and client, and so its own retries. The results are taken in the order of
//! the file, so the output does not depend on timing. The keys do not get their revisions in that order.
//!
//! The cluster stores the outcome of each batch for retries, so more than 400,000 keys push out the stored outcomes of
//! earlier writes.

use std::collections::VecDeque;
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};

use crate::client::Client;
use crate::client::batch::{BATCH_BYTES, Batcher, Size};
use crate::client::transaction::Operation;
use crate::tools::bulk::batch::{Decision, Restorer};
use crate::tools::bulk::in_use::InUse;
use crate::tools::bulk::report::{Task, WriteTally, diff_of};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::worker::start_scoped;

/// The maximum number of batches in flight. Each needs a connection.
const BATCHES_IN_FLIGHT_MAX: usize = 16;
/// Open files that the command needs besides the connections of its batches.
const OTHER_FILES_MAX: u64 = 16;
/// The time after which a batch counts as slow, so that fewer are sent at once. A short `--timeout` lowers this limit.
const QUICK_MAX: Duration = Duration::from_secs(1);

/// Writes the keys, and returns how many were written. Batches are awaited in order. Once a failed one
/// is reached, no further batch is sent. `in_use` is `None` if the cluster had no keys.
pub(crate) fn write_keys(
    client: &mut Client,
    lines: impl Iterator<Item = Result<Operation, Failure>>,
    in_use: Option<&InUse>,
    is_dry_run: bool,
    task: Task,
) -> Result<u64, Failure> {
    let window = Window::new(client.timeout());
    let mut others: Vec<Client> = (1..connections_max()).map(|_| client.sibling()).collect();
    // The client that has a connection is taken first.
    let mut idle_clients: Vec<&mut Client> = others.iter_mut().collect();
    idle_clients.push(client);

    thread::scope(|scope| {
        let mut pipeline = Pipeline {
            scope,
            restorer: Restorer {
                in_use,
                is_dry_run,
                may_have_old_locks: task.may_have_old_locks,
                may_have_old_pings: task.may_have_old_pings,
                may_overwrite: task.may_overwrite,
            },
            idle_clients,
            in_flight: VecDeque::new(),
            window,
            highest_key: String::new(),
            report: WriteTally::new(task, in_use.is_some(), is_dry_run),
        };
        let sent = pipeline.send_all(lines);
        let received = pipeline.receive_all();
        sent.and(received)?;
        Ok(pipeline.report.finish())
    })
}

/// The number of connections that fit within `ulimit -n`. Idle ones stay open, so waiting for a free file descriptor is
/// no help.
fn connections_max() -> usize {
    let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    files_max.saturating_sub(OTHER_FILES_MAX).clamp(1, BATCHES_IN_FLIGHT_MAX as u64) as usize
}

/// The adaptive limit on batches in flight, which provides backpressure. Where a link or a disk is the limit, further
/// batches only wait for each other: they would time out, and delay the writes of other clients.
struct Window {
    size: usize,
    /// A batch that finishes within this time raises the limit on batches in flight by one. A slower batch halves it.
    quick: Duration,
}

impl Window {
    fn new(timeout: Duration) -> Window {
        let share = timeout / BATCHES_IN_FLIGHT_MAX as u32;
        Window { size: 1, quick: share.min(QUICK_MAX) }
    }

    fn on_batch(&mut self, took: Duration) {
        if took <= self.quick {
            self.size = (self.size + 1).min(BATCHES_IN_FLIGHT_MAX);
        } else {
            self.size = self.size.div_ceil(2);
        }
    }
}

/// What the thread of a batch returns.
struct FinishedBatch<'a> {
    client: &'a mut Client,
    done: Vec<(Operation, Decision)>,
    result: Result<(), Failure>,
    took: Duration,
}

/// Sends the batches of one restore or import in parallel, and collects their results in order.
struct Pipeline<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    restorer: Restorer<'env>,
    idle_clients: Vec<&'env mut Client>,
    /// The threads of the batches in flight, the oldest first.
    in_flight: VecDeque<ScopedJoinHandle<'scope, FinishedBatch<'env>>>,
    window: Window,
    /// The highest key that was sent.
    highest_key: String,
    report: WriteTally,
}

impl Pipeline<'_, '_> {
    fn send_all(&mut self, lines: impl Iterator<Item = Result<Operation, Failure>>) -> Result<(), Failure> {
        let mut batcher = Batcher::new();
        for line in lines {
            let line = line?;
            let size = Size::of(&line);
            if let Some(batch) = batcher.push(line, size) {
                self.send(batch)?;
            }
        }
        self.send(batcher.finish())
    }

    /// Starts a batch as soon as there is room for it.
    fn send(&mut self, batch: Vec<Operation>) -> Result<(), Failure> {
        let keys = batch.iter().map(|line| &line.key);
        let Some(lowest) = keys.clone().min() else { return Ok(()) };
        let highest = keys.max().expect("there is a lowest key");

        // Batches may overtake each other. If an unsorted file repeats a key, its last line must win.
        let may_have_duplicate = *lowest <= self.highest_key;
        if *highest > self.highest_key {
            self.highest_key.clone_from(highest);
        }
        // Several large values at once would need too much memory, here and on the nodes.
        let is_large = batch[0].json().len() > BATCH_BYTES;
        if may_have_duplicate || is_large {
            self.receive_all()?;
        }
        while self.in_flight.len() >= self.window.size || self.idle_clients.is_empty() {
            self.receive_oldest()?;
        }

        let restorer = self.restorer;
        let client = self.idle_clients.pop().expect("the loop has waited for one");
        let spawned = start_scoped(self.scope, move || {
            let begun = BootTime::now();
            let mut done = Vec::new();
            let result = restorer.restore(client, batch, &mut done);
            FinishedBatch { client, done, result, took: begun.elapsed() }
        });
        let thread = spawned.map_err(|failure| self.report.task.interrupted_by(&failure))?;
        self.in_flight.push_back(thread);
        Ok(())
    }

    /// Waits for all batches in flight. Returns the first failure.
    fn receive_all(&mut self) -> Result<(), Failure> {
        let mut result = Ok(());
        while !self.in_flight.is_empty() {
            let received = self.receive_oldest();
            result = result.and(received);
        }
        result
    }

    fn receive_oldest(&mut self) -> Result<(), Failure> {
        let oldest = self.in_flight.pop_front().expect("a batch is in flight");
        let FinishedBatch { client, done, result, took } = oldest.join().expect("a panic aborts the process");
        let client = self.idle_clients.push_mut(client);
        self.window.on_batch(took);

        for (line, decision) in done {
            let mut diff = String::new();
            if self.report.task.shows_diff {
                diff = diff_of(client, &line, &decision)?;
            }
            self.report.add(&line, decision, &diff)?;
        }
        result.map_err(|reason| self.report.task.interrupted_by(&reason))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::TcpListener;

    use super::*;
    use crate::client::transport::fake_node::client_of;

    fn line(key: &str, value_bytes: usize) -> Operation {
        Operation::put(key, &vec![b'v'; value_bytes], None, None)
    }

    /// Runs a test with a pipeline whose window stays at its maximum size.
    fn with_pipeline(node: &TcpListener, is_dry_run: bool, test: impl FnOnce(&mut Pipeline<'_, '_>)) {
        let client = client_of(&[node.local_addr().expect("it listens").to_string()], 240_000);
        let mut clients: Vec<Client> = (0..BATCHES_IN_FLIGHT_MAX).map(|_| client.sibling()).collect();

        let task = Task { unfinished: "not everything was restored", ..Task::default() };
        thread::scope(|scope| {
            test(&mut Pipeline {
                scope,
                restorer: Restorer {
                    in_use: None,
                    is_dry_run,
                    may_have_old_locks: true,
                    may_have_old_pings: true,
                    may_overwrite: true,
                },
                idle_clients: clients.iter_mut().collect(),
                in_flight: VecDeque::new(),
                window: Window { size: BATCHES_IN_FLIGHT_MAX, quick: Duration::MAX },
                highest_key: String::new(),
                report: WriteTally::new(task, false, false),
            });
        });
    }

    #[test]
    fn batches_are_sent_before_a_reply_and_awaited_after_a_failure() {
        let node = TcpListener::bind("127.0.0.1:0").expect("a port");
        with_pipeline(&node, false, |pipeline| {
            let mut connections = Vec::new();
            for key in ["a", "b", "c"] {
                pipeline.send(vec![line(key, 1)]).expect("nothing has failed yet");
                connections.push(node.accept().expect("the batch connects").0);
            }
            for (connection, status) in connections.iter_mut().zip([200, 422, 200]) {
                write!(connection, "HTTP/1.1 {status} x\r\nKeva-Node: host1\r\nContent-Length: 0\r\n\r\n")
                    .expect("it waits");
            }

            let failure = pipeline.receive_all().expect_err("one batch was refused");
            assert!(failure.reason.starts_with("not everything was restored"), "{failure}");
            assert!(failure.reason.contains("422"), "{failure}");
            assert_eq!(std::mem::take(&mut pipeline.report).finish(), 2);
        });
    }

    #[test]
    fn a_batch_waits_for_room_and_for_those_that_it_must_not_overtake() {
        let node = TcpListener::bind("127.0.0.1:0").expect("a port");
        with_pipeline(&node, true, |pipeline| {
            let mut in_flight_after = |batch: Vec<Operation>| {
                pipeline.send(batch).expect("a dry run asks no node");
                pipeline.in_flight.len()
            };
            for number in 1..=BATCHES_IN_FLIGHT_MAX + 2 {
                let count = in_flight_after(vec![line(&format!("a{number:02}"), 1)]);
                assert_eq!(count, number.min(BATCHES_IN_FLIGHT_MAX));
            }

            assert_eq!(in_flight_after(vec![line("b", 1), line("a18", 1)]), 1, "it repeats a key");
            assert_eq!(in_flight_after(vec![line("c", 1)]), 2);
            assert_eq!(in_flight_after(vec![line("d", BATCH_BYTES)]), 1, "it is large");
        });
    }

    #[test]
    fn the_window_grows_only_while_batches_are_quick() {
        let mut window = Window::new(Duration::from_secs(8));
        let mut size_after = |millis: u64| {
            window.on_batch(Duration::from_millis(millis));
            window.size
        };
        for count in 1..=BATCHES_IN_FLIGHT_MAX {
            assert_eq!(size_after(500), BATCHES_IN_FLIGHT_MAX.min(1 + count));
        }
        assert_eq!([501, 501, 501, 501, 501, 1].map(size_after), [8, 4, 2, 1, 1, 2]);
        assert_eq!(Window::new(Duration::from_secs(600)).quick, QUICK_MAX);
    }
}
