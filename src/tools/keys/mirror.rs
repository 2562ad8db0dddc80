//! Keeps a copy of the keys with a prefix, and hands it out once after each burst of changes.
//!
//! A thread reads the watch, so that the copy stays current while the user's command runs. Several prefixes have a
//! watch each. Those are not at the same revision, so an event only causes a new read of all prefixes.

use std::mem;
use std::ops::ControlFlow;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::client::watch::{KeySet, Update, Values};
use crate::client::{Client, Error};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::job::Job;
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::{IdleWorker, Shared, Worker, start_scoped};

/// The default of `--settle`, the quiet time that ends a burst of changes. A burst lasts at most twice this time, which
/// is less than a second.
pub(crate) const SETTLE_DEFAULT: &str = "400ms";
/// The help of `--settle`.
pub(crate) const SETTLE_HELP: &str =
    "Act when the keys have not changed for this time; if they keep changing, after twice this time";
/// Pause before a watch that has failed starts again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The main thread's handle to a local copy of the keys with a prefix. A worker thread keeps the copy current.
pub(crate) struct Mirror {
    worker: Worker<MirrorState>,
    /// The keys and values that the caller got last.
    last: Option<Values>,
}

/// The state that the watching thread shares with the main thread.
#[derive(Default)]
struct MirrorState {
    /// The current keys and values. `None` until the first listing is complete.
    set: Option<KeySet>,
    /// The burst of changes that the caller has not got yet, if any.
    burst: Option<Burst>,
    failure: Option<Failure>,
    /// Whether the watch has failed, and has delivered no update since.
    is_refused: bool,
}

/// A series of changes in quick succession, which the caller gets as one update when it ends.
#[derive(Clone, Copy)]
struct Burst {
    ends_at: BootTime,
    /// When the burst ends even if the keys keep changing, so that the user's command still runs.
    ends_at_latest: BootTime,
}

impl Mirror {
    /// Starts the thread that watches the prefixes, and that keeps retrying through every outage. The thread wakes the
    /// main thread through `signals` when there is a change or a failure.
    pub(crate) fn start(
        client: Client,
        prefixes: Vec<String>,
        settle: Duration,
        signals: &Signals,
    ) -> Result<Mirror, Failure> {
        let work = move |shared: &_| match &prefixes[..] {
            [prefix] => keep_current(client, prefix, shared, |update| apply(update, settle, shared)),
            _ => keep_layers_current(client, &prefixes, settle, shared),
        };
        Ok(Mirror {
            worker: IdleWorker::start(signals.waker())?.run(MirrorState::default(), work),
            last: None,
        })
    }

    /// Waits until the keys have changed and settled, and returns them. The first listing is returned at once.
    pub(crate) fn next(&mut self, signals: &Signals) -> Result<KeySet, Failure> {
        let set = self.next_before(BootTime::NEVER, signals)?;
        Ok(set.expect("the wait has no end"))
    }

    /// Like [`Mirror::next`], but returns `None` at the deadline.
    pub(crate) fn next_before(
        &mut self,
        deadline: BootTime,
        signals: &Signals,
    ) -> Result<Option<KeySet>, Failure> {
        loop {
            let set = self.take()?;
            if set.is_some() || deadline.has_passed() {
                return Ok(set);
            }
            Job::new(signals).wait(self.due_at().min(deadline));
        }
    }

    /// Returns the current keys without waiting, if a burst of changes has ended and they differ from the last ones
    /// returned. A failure means that a node has refused the watch. The watch is retried, so the caller may go on.
    pub(crate) fn take(&mut self) -> Result<Option<KeySet>, Failure> {
        let mut state = self.worker.shared.lock();
        if let Some(failure) = state.failure.take() {
            return Err(failure);
        }
        if !state.burst.is_some_and(|burst| burst.ends_at.has_passed()) {
            return Ok(None);
        }

        state.burst = None;
        let set = state.set.as_ref().expect("a burst changes a set");
        if self.last.as_ref() == Some(&set.values) {
            return Ok(None);
        }
        self.last = Some(set.values.clone());
        Ok(Some(set.clone()))
    }

    /// Records that the caller has these keys already, so that `take` does not return the same ones.
    pub(crate) fn skip(&mut self, set: &KeySet) {
        self.last = Some(set.values.clone());
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.worker.shared.lock().is_refused
    }

    /// When the next [`Mirror::take`] is due.
    pub(crate) fn due_at(&self) -> BootTime {
        self.worker.shared.lock().burst.map_or(BootTime::NEVER, |burst| burst.ends_at)
    }
}

impl MirrorState {
    /// Applies an update from the watch to the local copy. Returns whether it has begun a new burst of changes.
    fn apply(&mut self, update: Update, settle: Duration, now: BootTime) -> Result<bool, Error> {
        // The first set is handed out at once, even if it is empty.
        let is_first = self.set.is_none();
        let settle = if is_first { Duration::ZERO } else { settle };
        let has_changed = self.set.get_or_insert_default().apply(update)?;
        if !has_changed && !is_first {
            return Ok(false);
        }

        let has_begun = self.burst.is_none();
        let ends_at_latest = self.burst.map_or(now + 2 * settle, |burst| burst.ends_at_latest);
        self.burst = Some(Burst { ends_at: ends_at_latest.min(now + settle), ends_at_latest });
        Ok(has_begun)
    }
}

/// Applies an update to the copy, and wakes the main thread if that has news.
fn apply(update: Update, settle: Duration, shared: &Shared<MirrorState>) -> Result<(), Error> {
    let has_begun = shared.lock().apply(update, settle, BootTime::now())?;
    let was_refused = mem::take(&mut shared.lock().is_refused);
    if has_begun || was_refused {
        shared.wake_main();
    }
    Ok(())
}

/// Watches each prefix in a thread of its own.
fn keep_layers_current(client: Client, prefixes: &[String], settle: Duration, shared: &Shared<MirrorState>) {
    // The lock keeps an older read from replacing a newer one.
    let reader = Mutex::new(client.another());
    let read_again = |event: Update| {
        let mut reader = reader.lock().unwrap_or_else(PoisonError::into_inner);
        if shared.lock().set.as_ref().is_some_and(|set| set.includes(&event)) {
            return Ok(());
        }
        apply(Update::replacing(reader.call().endless().read_layers(prefixes, false)?), settle, shared)
    };

    thread::scope(|scope| {
        for prefix in &prefixes[1..] {
            let start = || {
                let watcher = client.another();
                start_scoped(scope, || keep_current(watcher, prefix, shared, read_again))
            };
            while !shared.is_dismissed()
                && let Err(failure) = start()
            {
                shared.tell_main(|state| state.failure = Some(failure));
                shared.pause(RETRY_PAUSE);
            }
        }
        keep_current(client, &prefixes[0], shared, read_again);
    });
}

/// Watches a prefix until the mirror is dropped, and calls `take` with each update.
fn keep_current(
    mut client: Client,
    prefix: &str,
    shared: &Shared<MirrorState>,
    take: impl Fn(Update) -> Result<(), Error>,
) {
    while !shared.is_dismissed() {
        let watched =
            client.call().endless().watch_set(prefix, |update| take(update).map(ControlFlow::Continue));
        shared.tell_main(|state| {
            state.is_refused = watched.is_err();
            state.failure = watched.err().map(Failure::from);
        });
        shared.pause(RETRY_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times at which sets are due, for writes of these values at these times, in milliseconds.
    fn due_times(writes: impl IntoIterator<Item = (u64, u64)>) -> Vec<u64> {
        let at = |millis| BootTime::default() + Duration::from_millis(millis);
        let mut writes = writes.into_iter().peekable();
        let mut state = MirrorState::default();
        let mut due = Vec::new();
        for now in 0..5_000 {
            if let Some((_, value)) = writes.next_if(|(time, _)| *time == now) {
                let update = Update::put("key", value.to_string().as_bytes());
                state.apply(update, Duration::from_millis(400), at(now)).expect("it is small");
            }
            if state.burst.take_if(|burst| burst.ends_at <= at(now)).is_some() {
                due.push(now);
            }
        }
        due
    }

    #[test]
    fn a_burst_ends_after_a_pause_or_twice_that_time() {
        assert_eq!(due_times([(0, 0), (1_000, 1), (1_300, 2)]), [0, 1_700]);

        let hundred_in_a_second = (0..100).map(|number| (1_000 + 10 * number, number + 1));
        assert_eq!(due_times([(0, 0)].into_iter().chain(hundred_in_a_second)), [0, 1_800, 2_390]);
    }

    /// A write that leaves the value unchanged must not count as a change: a script may renew a TTL in that way.
    #[test]
    fn a_write_of_the_same_value_neither_begins_nor_extends_a_burst() {
        assert_eq!(due_times([(0, 0), (1_000, 0), (2_000, 1), (2_300, 1)]), [0, 2_400]);
    }

    #[test]
    fn a_change_that_is_taken_back_in_the_same_burst_is_not_handed_out() {
        let worker = IdleWorker::start(Signals::new().expect("a socket pair").waker()).expect("a thread");
        let mut mirror = Mirror { worker: worker.run(MirrorState::default(), |_| {}), last: None };
        let mut after_writes = |values: &[&[u8]]| {
            for value in values {
                let mut state = mirror.worker.shared.lock();
                state.apply(Update::put("key", value), Duration::ZERO, BootTime::default()).expect("small");
            }
            mirror.take().expect("no failure").map(|set| set.values["key"].to_vec())
        };
        assert_eq!(after_writes(&[b"a"]), Some(b"a".to_vec()));
        assert_eq!(after_writes(&[b"b", b"a"]), None);
        assert_eq!(after_writes(&[b"b", b"c"]), Some(b"c".to_vec()));
    }
}
