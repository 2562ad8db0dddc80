//! Keeps several batches of writes in flight.
//!
//! Each batch has its own thread and client, and so its own retries. The results are taken in the order of
//! the batches, so the output does not depend on timing. The keys do not get their revisions in that order.
//!
//! The cluster stores the outcome of each batch for retries, so more than 400,000 keys push out the stored outcomes of
//! earlier writes.

use std::collections::VecDeque;
use std::panic::resume_unwind;
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use crate::client::Client;
use crate::client::batch::BATCH_BYTES;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::worker::start_scoped;

/// The maximum number of batches in flight. Each needs a connection.
const BATCHES_IN_FLIGHT_MAX: usize = 16;
/// The maximum number of bytes in flight, unless a single batch has more.
const BYTES_IN_FLIGHT_MAX: usize = BATCHES_IN_FLIGHT_MAX * BATCH_BYTES;
/// The time after which a batch counts as slow, so that fewer are sent at once. A short `--timeout` lowers this limit.
const QUICK_MAX: Duration = Duration::from_secs(1);

/// The work for one thread.
pub(super) struct Batch<J> {
    pub(super) job: J,
    /// The size of the batch's request.
    pub(super) bytes: usize,
    /// Whether all earlier batches must have succeeded before this one begins.
    pub(super) must_wait: bool,
}

/// Runs `work` for each batch, and passes the results to `take` in order. Once `take` has failed, no further batch is
/// begun, but it still gets the results of those in flight.
pub(super) fn run_batches<J: Send, R: Send>(
    client: &mut Client,
    mut batches: impl Iterator<Item = Result<Batch<J>, Failure>>,
    work: &(dyn Fn(&mut Client, J) -> R + Sync),
    mut take: impl FnMut(R) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let window = Window::new(client.timeout());
    let connections = client.host().connections_max().min(BATCHES_IN_FLIGHT_MAX);
    let mut others: Vec<Client> = (1..connections).map(|_| client.sibling()).collect();
    // The client that has a connection is taken first.
    let mut idle_clients: Vec<&mut Client> = others.iter_mut().collect();
    idle_clients.push(client);

    thread::scope(|scope| {
        let in_flight = VecDeque::new();
        let mut pipeline = Pipeline { scope, work, take: &mut take, idle_clients, in_flight, window };
        let sent = batches.try_for_each(|batch| pipeline.send(batch?));
        let received = pipeline.receive_all();
        sent.and(received)
    })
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
struct FinishedBatch<'a, R> {
    client: &'a mut Client,
    result: R,
    took: Duration,
}

/// Runs batches in parallel, and collects their results in order.
struct Pipeline<'scope, 'env, J, R> {
    scope: &'scope Scope<'scope, 'env>,
    work: &'env (dyn Fn(&mut Client, J) -> R + Sync),
    take: &'scope mut dyn FnMut(R) -> Result<(), Failure>,
    idle_clients: Vec<&'env mut Client>,
    /// The threads of the batches in flight, the oldest first, each with the size of its batch.
    in_flight: VecDeque<(ScopedJoinHandle<'scope, FinishedBatch<'env, R>>, usize)>,
    window: Window,
}

impl<'env, J: Send + 'env, R: Send + 'env> Pipeline<'_, 'env, J, R> {
    /// Starts a batch as soon as there is room for it.
    fn send(&mut self, batch: Batch<J>) -> Result<(), Failure> {
        if batch.must_wait {
            self.receive_all()?;
        }
        let bytes = batch.bytes;
        while !self.has_room_for(bytes) {
            self.receive_oldest()?;
        }

        let work = self.work;
        let client = self.idle_clients.pop().expect("the loop has waited for one");
        let thread = start_scoped(self.scope, move || {
            let begun = BootTime::now();
            let result = work(client, batch.job);
            FinishedBatch { client, result, took: begun.elapsed() }
        })?;
        self.in_flight.push_back((thread, bytes));
        Ok(())
    }

    fn has_room_for(&self, bytes: usize) -> bool {
        // Several large batches at once would need too much memory, here and on the nodes.
        let bytes_in_flight: usize = self.in_flight.iter().map(|(_, bytes)| bytes).sum();
        let fits = self.in_flight.is_empty() || bytes_in_flight + bytes <= BYTES_IN_FLIGHT_MAX;
        fits && self.in_flight.len() < self.window.size && !self.idle_clients.is_empty()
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
        let (oldest, _) = self.in_flight.pop_front().expect("a batch is in flight");
        let FinishedBatch { client, result, took } =
            oldest.join().unwrap_or_else(|panic| resume_unwind(panic));
        self.idle_clients.push(client);
        self.window.on_batch(took);
        (self.take)(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::transport::fake_node::client_of;

    /// A job's result is the job itself: whether it succeeds.
    type TestPipeline<'scope, 'env> = Pipeline<'scope, 'env, bool, bool>;

    fn batch(succeeds: bool) -> Batch<bool> {
        Batch { job: succeeds, bytes: 1, must_wait: false }
    }

    /// Runs a test with a pipeline whose window stays at its maximum size. Returns the results that were taken.
    fn with_pipeline(test: impl FnOnce(&mut TestPipeline<'_, '_>)) -> Vec<bool> {
        let client = client_of(&[String::from("127.0.0.1:1")], 240_000);
        let mut clients: Vec<Client> = (0..BATCHES_IN_FLIGHT_MAX).map(|_| client.sibling()).collect();
        let mut results = Vec::new();
        let mut take = |has_succeeded| {
            results.push(has_succeeded);
            if has_succeeded { Ok(()) } else { Err(Failure::failed("refused")) }
        };
        thread::scope(|scope| {
            test(&mut Pipeline {
                scope,
                work: &|_, succeeds| succeeds,
                take: &mut take,
                idle_clients: clients.iter_mut().collect(),
                in_flight: VecDeque::new(),
                window: Window { size: BATCHES_IN_FLIGHT_MAX, quick: Duration::MAX },
            });
        });
        results
    }

    #[test]
    fn batches_are_sent_before_a_result_and_awaited_after_a_failure() {
        let results = with_pipeline(|pipeline| {
            for succeeds in [true, false, true] {
                pipeline.send(batch(succeeds)).expect("no result was taken yet");
            }
            assert_eq!(pipeline.receive_all(), Err(Failure::failed("refused")));
        });
        assert_eq!(results, [true, false, true]);
    }

    #[test]
    fn a_batch_waits_for_room_and_for_those_that_it_must_not_overtake() {
        with_pipeline(|pipeline| {
            let mut in_flight_after = |batch| {
                pipeline.send(batch).expect("all succeed");
                pipeline.in_flight.len()
            };
            for number in 1..=BATCHES_IN_FLIGHT_MAX + 2 {
                assert_eq!(in_flight_after(batch(true)), number.min(BATCHES_IN_FLIGHT_MAX));
            }

            assert_eq!(in_flight_after(Batch { must_wait: true, ..batch(true) }), 1);
            assert_eq!(in_flight_after(batch(true)), 2);
            assert_eq!(in_flight_after(Batch { bytes: BYTES_IN_FLIGHT_MAX, ..batch(true) }), 1);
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
