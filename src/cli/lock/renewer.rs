//! A thread that renews a lock. The main thread never waits for the network, so it can stop the command in
//! time.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use crate::cli::failure::Failure;
use crate::cli::lock::slow_disks;
use crate::cli::process::boot_time::{BootTime, wait_readable};
use crate::cli::process::signals::Signals;
use crate::cli::process::stop_command::LockStatus;
use crate::cli::terminal::output::warn;
use crate::client::lock::{Deadlines, ElectionMargin, Holder, LockKey};
use crate::client::observer::Silent;
use crate::client::{Client, Error, Refusal};

/// A signal ends the wait for a release, but not before this time: it may be the one that ended the command.
const ABORT_AFTER: Duration = Duration::from_secs(1);
/// This time to live outlasts an election while a sync takes up to 0.7 seconds.
const SLOW_DISKS_TTL: Duration = Duration::from_secs(10);
const OVERWRITTEN: &str = "another client deleted or overwrote the key";

/// The main thread's handle to the renewal thread.
pub(crate) struct Renewer {
    key: String,
    ttl: Duration,
    state: Arc<Mutex<SharedState>>,
    /// Closing this socket wakes the thread.
    pause: UnixStream,
}

/// The state that both threads share.
struct SharedState {
    deadlines: Deadlines,
    /// The key is known to be gone, so another client may have the lock before the deadlines.
    is_gone: bool,
    subscriber: Box<dyn Fn(Option<Deadlines>) + Send>,
    /// Set when the main thread wants the lock released: the timeout for that.
    release_within: Option<Duration>,
    /// Why the renewals have ended, if no node has replied in time.
    renewal_error: Option<Error>,
    /// The renewals ended so late that a missing key may have expired, as after a frozen host.
    was_overdue: bool,
    /// The thread's result. `Ok(true)`: the lock was released. `Ok(false)`: another client deleted or
    /// overwrote the key. An error: the release has failed.
    end: Option<Result<bool, Error>>,
}

impl SharedState {
    fn time_left(&self) -> Option<Duration> {
        let left = self.deadlines.give_up_at.time_left();
        if self.end.is_some() || self.renewal_error.is_some() || left.is_zero() {
            return None;
        }
        Some(left)
    }

    fn notify(&self) {
        (self.subscriber)(if self.is_gone { None } else { Some(self.deadlines) });
    }
}

impl Renewer {
    /// Starts the thread. It interrupts [`Signals::pause`] when the lock is lost or released.
    pub(crate) fn start(
        mut client: Client,
        mut lock: LockKey,
        signals: &Signals,
    ) -> Result<Renewer, Failure> {
        let mut waker = signals.waker()?;
        // The command uses the terminal now.
        client.report_to(Silent);
        let (pause, paused) = socket_pair()?;

        let key = lock.key.clone();
        let ttl = lock.ttl;
        let state = Arc::new(Mutex::new(SharedState {
            deadlines: lock.deadlines(),
            is_gone: false,
            subscriber: Box::new(|_| {}),
            release_within: None,
            renewal_error: None,
            was_overdue: false,
            end: None,
        }));
        let mut holder = MainThread {
            state: Arc::clone(&state),
            paused,
            is_releasing: false,
            client: client.another(),
            key: key.clone(),
        };
        thread::spawn(move || {
            let mut end = lock.keep(&mut client, &mut holder);
            holder.on_renewals_ended(&end);
            if end.is_err() && !holder.is_releasing {
                lock_state(&holder.state).renewal_error = end.err();
                let _ = waker.write_all(&[0]);
                let Some(timeout) = holder.await_release() else { return };
                end = lock.release(&mut client.call().within(timeout));
            }
            lock_state(&holder.state).end = Some(end);
            // The main thread may have stopped listening.
            let _ = waker.write_all(&[0]);
        });
        Ok(Renewer { key, ttl, state, pause })
    }

    /// Tells `subscriber` the deadlines, now and after each change, and `None` when the key is gone. It must not block.
    pub(crate) fn subscribe(&self, subscriber: impl Fn(Option<Deadlines>) + Send + 'static) {
        let mut state = lock_state(&self.state);
        state.subscriber = Box::new(subscriber);
        state.notify();
    }

    /// How long the lock is safe to use without another renewal. `None`: it is no longer safe.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        lock_state(&self.state).time_left()
    }

    /// The time at which the command must be killed.
    pub(crate) fn kill_at(&self) -> BootTime {
        lock_state(&self.state).deadlines.kill_at
    }

    pub(crate) fn status_reader(&self) -> impl Fn() -> LockStatus + use<> {
        let state = Arc::clone(&self.state);
        move || {
            let state = lock_state(&state);
            LockStatus { is_held: state.time_left().is_some(), expires_at: state.deadlines.expires_at }
        }
    }

    /// Why the lock is no longer safe.
    pub(crate) fn cause_of_loss(&self) -> String {
        let state = lock_state(&self.state);
        let cause = match (&state.end, &state.renewal_error) {
            (Some(Ok(false)), None) if !state.was_overdue => return String::from(OVERWRITTEN),
            (_, Some(error)) if !error.is_unanswered() => return error.reason.clone(),
            (_, Some(error)) => &error.reason,
            _ => "no node renewed it in time",
        };
        if self.ttl >= SLOW_DISKS_TTL {
            return cause.to_owned();
        }
        format!("{cause}; if the nodes have slow disks, use --ttl {}s", SLOW_DISKS_TTL.as_secs())
    }

    /// Releases the lock. Fails if the lock was already lost.
    pub(crate) fn release(self, timeout: Duration, signals: &Signals) -> Result<(), Failure> {
        let key = self.key.clone();
        // A renewal in progress may retry far beyond the timeout. After `kill_at` the lock is about to expire anyway.
        let deadline = BootTime::now() + 2 * timeout;
        match self.try_release(timeout, signals, |kill_at| kill_at.min(deadline)) {
            Some(true) => {}
            Some(false) => {
                return Err(Failure::failed(format!(
                    "lost the lock \"{key}\" while the command ran: {OVERWRITTEN}"
                )));
            }
            None => warn(&format!("cannot release the lock \"{key}\"; it will expire")),
        }
        Ok(())
    }

    /// Tries to release a lock that was given up. Otherwise it gets a whole new TTL when the outage ends.
    pub(crate) fn release_after_loss(self, timeout: Option<Duration>, signals: &Signals) {
        // A script may clean up after this process, and rely on its exit before the lock expires.
        let timeout = timeout.unwrap_or(self.kill_at().time_left());
        if !timeout.is_zero() {
            self.release_within(timeout, signals);
        }
    }

    /// Tries to release the lock, and ends the renewals in any case. A late one may have succeeded after all.
    pub(crate) fn release_within(self, timeout: Duration, signals: &Signals) {
        let deadline = BootTime::now() + timeout;
        self.try_release(timeout, signals, |_| deadline);
    }

    /// Whether the lock was still held, if a node has replied. `deadline` gets the current `kill_at`.
    fn try_release(
        self,
        timeout: Duration,
        signals: &Signals,
        deadline: impl Fn(BootTime) -> BootTime,
    ) -> Option<bool> {
        let begun = BootTime::now();
        lock_state(&self.state).release_within = Some(timeout);
        drop(self.pause);

        loop {
            let mut state = lock_state(&self.state);
            if let Some(end) = state.end.take() {
                return end.ok();
            }
            let mut until = deadline(state.deadlines.kill_at);
            drop(state);

            if signals.is_pending() {
                until = until.min(begun + ABORT_AFTER);
            }
            if until.has_passed() {
                return None;
            }
            signals.pause(until.time_left());
        }
    }
}

/// Two connected sockets. A thread pauses by waiting for the second; closing the first wakes it.
pub(crate) fn socket_pair() -> Result<(UnixStream, UnixStream), Failure> {
    UnixStream::pair().map_err(|error| Failure::failed(format!("cannot create a socket pair: {error}")))
}

fn lock_state(state: &Mutex<SharedState>) -> MutexGuard<'_, SharedState> {
    state.lock().expect("no thread panics while it holds this mutex")
}

/// The main thread, as the renewal thread sees it.
struct MainThread {
    state: Arc<Mutex<SharedState>>,
    paused: UnixStream,
    is_releasing: bool,
    /// For measuring the disks.
    client: Client,
    key: String,
}

impl MainThread {
    fn on_renewals_ended(&self, end: &Result<bool, Error>) {
        let mut state = lock_state(&self.state);
        state.was_overdue = state.deadlines.kill_at.has_passed();
        state.is_gone = end.as_ref().err().is_none_or(|error| error.is_refused(Refusal::OtherCluster));
        state.notify();
    }

    /// Waits until the main thread is done. Returns the timeout for the release, if it wants one.
    fn await_release(&mut self) -> Option<Duration> {
        self.paused.read_to_end(&mut Vec::new()).ok()?;
        lock_state(&self.state).release_within
    }
}

impl Holder for MainThread {
    fn pause(&mut self, time: Duration) -> Option<Duration> {
        wait_readable(&self.paused, time);
        let timeout = lock_state(&self.state).release_within;
        self.is_releasing = timeout.is_some();
        timeout
    }

    fn on_renewed(&mut self, deadlines: Deadlines) {
        let mut state = lock_state(&self.state);
        state.deadlines = deadlines;
        state.notify();
    }

    fn on_slow_renewal(&mut self, margin: ElectionMargin) {
        slow_disks::warn_later(&self.client, &self.key, margin);
    }
}
