//! A key that a thread keeps alive, as in `keva hold`.

use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use keva::client::lock::{HeldKey, RELEASE_TIMEOUT};
use keva::client::{Client, Error};

use crate::locked;

#[derive(Default)]
struct HoldState {
    is_held: Mutex<bool>,
    changed: Condvar,
}

pub(crate) struct Hold {
    state: Arc<HoldState>,
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl Hold {
    pub(crate) fn start(mut client: Client, mut key: HeldKey, interval: Duration) -> Result<Hold, Error> {
        key.keep(&mut client, &|| false)?;
        let state = Arc::new(HoldState::default());
        let shared = Arc::clone(&state);
        let (stop, stopped) = channel();
        let thread = thread::spawn(move || {
            loop {
                *locked(&shared.is_held) = key.is_held();
                shared.changed.notify_all();
                if stopped.recv_timeout(interval).is_ok() {
                    break;
                }
                // The next round tries again.
                let _ = key.keep(&mut client, &|| false);
            }
            key.delete(&mut client.call().within(RELEASE_TIMEOUT)).expect("a node answers");
        });
        Ok(Hold { state, stop, thread })
    }

    pub(crate) fn wait_until_held_is(&self, wanted: bool) {
        drop(self.state.changed.wait_while(locked(&self.state.is_held), |is_held| *is_held != wanted));
    }

    pub(crate) fn end(self) {
        self.stop.send(()).expect("the thread runs");
        self.thread.join().expect("the thread has not panicked");
    }
}
