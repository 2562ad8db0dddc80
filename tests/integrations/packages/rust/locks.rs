//! A lock that a thread renews, as in `keva lock`.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use keva::client::Client;
use keva::client::host::Host;
use keva::client::lock::{Deadlines, Holder, LockKey, RELEASE_TIMEOUT};
use serde_json::{Value, json};

use crate::locked;

struct LockState {
    deadlines: Mutex<Deadlines>,
    lost: OnceLock<()>,
}

struct Renewer {
    state: Arc<LockState>,
    stop: Receiver<()>,
}

impl Holder for Renewer {
    fn pause(&mut self, time: Duration) -> Option<Duration> {
        self.stop.recv_timeout(time).ok()?;
        Some(RELEASE_TIMEOUT)
    }

    fn on_renewed(&mut self, deadlines: Deadlines) {
        *locked(&self.state.deadlines) = deadlines;
    }
}

pub(crate) struct HeldLock {
    pub(crate) condition: Value,
    state: Arc<LockState>,
    stop: Sender<()>,
    thread: JoinHandle<(Client, LockKey)>,
}

impl HeldLock {
    pub(crate) fn keep(mut client: Client, mut key: LockKey) -> HeldLock {
        let condition = json!({"key": key.key, "value": key.value});
        let state = Arc::new(LockState { deadlines: Mutex::new(key.deadlines()), lost: OnceLock::new() });
        let (stop, receiver) = channel();
        let mut renewer = Renewer { state: Arc::clone(&state), stop: receiver };
        let thread = thread::spawn(move || {
            let kept = key.keep_while_needed(&mut client, &mut renewer);
            if !matches!(kept, Ok(Some(_))) {
                renewer.state.lost.set(()).expect("only this thread sets it");
            }
            (client, key)
        });
        HeldLock { condition, state, stop, thread }
    }

    pub(crate) fn is_held(&self, host: &dyn Host) -> bool {
        self.state.lost.get().is_none() && !host.has_passed(locked(&self.state.deadlines).give_up_at)
    }

    pub(crate) fn wait_until_lost(&self) {
        self.state.lost.wait();
    }

    /// Returns whether the lock was held until now.
    pub(crate) fn release(self) -> bool {
        // After a loss, the thread has ended already.
        let _ = self.stop.send(());
        let (mut client, key) = self.thread.join().expect("the thread has not panicked");
        let released = key.release(&mut client.call());
        released != Ok(false) && self.state.lost.get().is_none()
    }
}
