//! A thread that renews a lock. The main thread never waits for the network, so it can stop the command in
//! time.

use std::time::Duration;

use crate::client::lock::{Admission, Deadlines, ElectionMargin, Holder, LockKey};
use crate::client::observer::Silent;
use crate::client::{Client, Error, Refusal};
use crate::common::services::describe_awaited_mount;
use crate::tools::failover::lock::slow_disks;
use crate::tools::failover::rules::RenewerStage;
use crate::tools::process::boot_time::IDLE_WAIT;
use crate::tools::process::worker::{IdleWorker, Shared, Worker};
use crate::tools::terminal::output::warn;

/// The time to live that a message recommends after a lock was lost. It outlasts a leader election even if a disk sync
/// takes 0.7 seconds.
const ADVISED_TTL: Duration = Duration::from_secs(10);
/// The message for a lock whose key is missing. It also names expiry, because the clock of a paused virtual machine
/// stands still, so that this host cannot notice one.
pub(super) const KEY_GONE: &str =
    "another client deleted or overwrote the key, or the key expired while this host was paused";

/// The main thread's handle to the thread that renews the lock. Dropping it ends the renewals, and releases nothing.
pub(super) struct Renewer {
    ttl: Duration,
    worker: Worker<RenewerState>,
}

/// The state that the renewal thread shares with the main thread.
struct RenewerState {
    deadlines: Deadlines,
    admission: Admission,
    /// The key is known to be gone, so another client may have the lock before the deadlines.
    is_gone: bool,
    subscriber: Box<dyn Fn(Option<Deadlines>) + Send>,
    /// The timeout for the release. The main thread sets it to ask for the release.
    release_within: Option<Duration>,
    /// Why the renewals have ended, if no node has replied in time.
    renewal_error: Option<Error>,
    /// The renewals ended so late that a missing key may have expired, as after a frozen host.
    was_overdue: bool,
    /// The thread's result. `Ok(true)`: the lock was released. `Ok(false)`: another client deleted or
    /// overwrote the key. An error: the release has failed.
    end: Option<Result<bool, Error>>,
}

impl RenewerState {
    fn notify(&self) {
        (self.subscriber)(if self.is_gone { None } else { Some(self.deadlines) });
    }

    fn on_lost(&mut self, error: Option<Error>) {
        self.was_overdue = self.deadlines.kill_at.has_passed();
        self.is_gone = error.as_ref().is_none_or(|error| error.is_refused(Refusal::OtherCluster));
        match error {
            Some(error) => self.renewal_error = Some(error),
            None => self.end = Some(Ok(false)),
        }
        self.notify();
    }
}

impl Renewer {
    pub(super) fn start(worker: IdleWorker, mut client: Client, lock: LockKey) -> Renewer {
        // The command uses the terminal now.
        client.report_to(Silent);
        let state = RenewerState {
            deadlines: lock.deadlines(),
            admission: lock.admission().clone(),
            is_gone: false,
            subscriber: Box::new(|_| {}),
            release_within: None,
            renewal_error: None,
            was_overdue: false,
            end: None,
        };
        Renewer { ttl: lock.ttl, worker: worker.run(state, move |shared| keep(client, lock, shared)) }
    }

    /// Calls `subscriber` with the lock's deadlines, now and after each change, and with `None` when the lock's key is
    /// gone. `subscriber` must not block.
    pub(super) fn subscribe(&self, subscriber: impl Fn(Option<Deadlines>) + Send + 'static) {
        let mut state = self.worker.shared.lock();
        state.subscriber = Box::new(subscriber);
        state.notify();
    }

    pub(super) fn deadlines(&self) -> Deadlines {
        self.worker.shared.lock().deadlines
    }

    pub(super) fn admission(&self) -> Admission {
        self.worker.shared.lock().admission.clone()
    }

    pub(super) fn stage(&self) -> RenewerStage {
        let state = self.worker.shared.lock();
        if state.end.is_some() {
            RenewerStage::Ended
        } else if state.renewal_error.is_some() {
            RenewerStage::Failed
        } else {
            RenewerStage::Renewing
        }
    }

    /// Why the lock is no longer safe.
    pub(super) fn cause_of_loss(&self) -> String {
        let state = self.worker.shared.lock();
        let cause = match &state.renewal_error {
            None if state.is_gone && !state.was_overdue => return String::from(KEY_GONE),
            Some(error) if !error.is_unanswered() => return error.reason.clone(),
            Some(error) => &error.reason,
            None => "no node renewed it in time",
        };
        if self.ttl >= ADVISED_TTL {
            return cause.to_owned();
        }
        format!("{cause}; see keva status; to outlast short outages, use --ttl {}s", ADVISED_TTL.as_secs())
    }

    /// Asks the thread to release the lock within `timeout`, and returns at once.
    pub(super) fn release(&self, timeout: Duration) {
        self.worker.shared.tell_worker(|state| state.release_within = Some(timeout));
    }

    /// Whether the lock was still held at its release. `None` if no node has replied.
    pub(super) fn was_held(&self) -> Option<bool> {
        self.worker.shared.lock().end.clone()?.ok()
    }
}

/// The body of the renewal thread: renews the lock, and releases it when the main thread asks.
fn keep(mut client: Client, mut lock: LockKey, shared: &Shared<RenewerState>) {
    let mut holder = MainThread { shared, client: client.another(), key: lock.key.clone() };
    match lock.keep_while_needed(&mut client, &mut holder) {
        Ok(Some(_)) => {}
        Ok(None) => return shared.tell_main(|state| state.on_lost(None)),
        Err(error) => shared.tell_main(|state| state.on_lost(Some(error))),
    }

    while holder.needs_lock() {
        shared.pause(IDLE_WAIT);
    }
    let Some(timeout) = shared.lock().release_within else { return };
    let end = lock.release(&mut client.call().within(timeout));
    shared.tell_main(|state| state.end = Some(end));
}

/// The main thread, as the renewal thread sees it.
struct MainThread<'a> {
    shared: &'a Shared<RenewerState>,
    /// The client that measures the nodes' disks after a slow renewal.
    client: Client,
    key: String,
}

impl MainThread<'_> {
    fn needs_lock(&self) -> bool {
        !self.shared.is_dismissed() && self.shared.lock().release_within.is_none()
    }
}

impl Holder for MainThread<'_> {
    fn pause(&mut self, time: Duration) -> Option<Duration> {
        self.shared.pause(time);
        if self.needs_lock() { None } else { Some(self.shared.lock().release_within.unwrap_or_default()) }
    }

    fn on_renewed(&mut self, deadlines: Deadlines) {
        self.shared.tell_main(|state| {
            state.deadlines = deadlines;
            state.notify();
        });
    }

    fn on_admission(&mut self, admission: &Admission) {
        match admission {
            Admission::Hindered(reason) => {
                warn(&format!("cannot write the key that guards the mount, still trying: {reason}"));
            }
            Admission::Awaits(other) => {
                warn(&format!("this host {}", describe_awaited_mount(&self.key, other)));
            }
            Admission::Pending | Admission::Given => {}
        }
        self.shared.tell_main(|state| state.admission = admission.clone());
    }

    fn on_slow_renewal(&mut self, margin: ElectionMargin) {
        slow_disks::warn_later(&self.client, &self.key, margin);
    }
}
