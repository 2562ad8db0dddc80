//! The changes of one key, for the command of `keva watch KEY`.
//!
//! A thread reads the watch, so that a new value ends the pause before a retry at once.

use std::ops::ControlFlow;

use crate::client::Client;
use crate::client::watch::{EventKind, WatchChange, Watched};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::{BootTime, IDLE_WAIT};
use crate::tools::process::job::Job;
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::{IdleWorker, Shared, Worker};

/// The next change, or the failure that has ended the watch. The thread reads on only when this was taken.
type Slot = Option<Result<WatchChange, Failure>>;

/// Hands out each new value and each deletion of a key, in order.
pub(super) struct KeyFeed(Worker<Slot>);

impl KeyFeed {
    pub(super) fn start(
        client: Client,
        key: String,
        since: u64,
        signals: &Signals,
    ) -> Result<KeyFeed, Failure> {
        let work = move |shared: &Shared<Slot>| {
            if let Err(failure) = follow(client, &key, since, shared) {
                shared.tell_main(|slot| *slot = Some(Err(failure)));
            }
        };
        Ok(KeyFeed(IdleWorker::start(signals.waker())?.run(None, work)))
    }

    /// Waits for the next change. Returns `None` if there is none by the deadline.
    pub(super) fn next_before(
        &self,
        deadline: BootTime,
        signals: &Signals,
    ) -> Result<Option<WatchChange>, Failure> {
        loop {
            let taken = self.0.shared.lock().take();
            if let Some(change) = taken {
                self.0.shared.wake_worker();
                return change.map(Some);
            }
            if deadline.has_passed() {
                return Ok(None);
            }
            Job::new(signals).wait(deadline);
        }
    }
}

fn follow(mut client: Client, key: &str, since: u64, shared: &Shared<Slot>) -> Result<(), Failure> {
    let mut last_revision = 0;
    client.call().endless().watch(Watched::Key(key), Some(since), |event| {
        let change = event.decode()?;
        // A node sends the last value again if it cannot replay the changes.
        if matches!(change.kind, EventKind::Sync | EventKind::Reset) || change.revision == last_revision {
            return Ok(ControlFlow::Continue(()));
        }
        last_revision = change.revision;

        shared.tell_main(|slot| *slot = Some(Ok(change)));
        while shared.lock().is_some() {
            if shared.is_dismissed() {
                return Ok(ControlFlow::Break(()));
            }
            shared.pause(IDLE_WAIT);
        }
        Ok(ControlFlow::Continue(()))
    })
}
