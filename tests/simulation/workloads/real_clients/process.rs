//! One run of a command, as the simulator sees it: a thread that runs only while the simulator waits for it.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use super::host::{ProcessState, Shared, SimHost, Wakeup, Yield};
use crate::runner::failure::catch;

/// In real time. Only a loop that makes no call to the host can take this long.
const HANG_TIMEOUT: Duration = Duration::from_secs(300);

/// See the module documentation. Dropping it ends the thread.
#[derive(Debug)]
pub(super) struct ClientProcess {
    pub(super) state: Shared<ProcessState>,
    pub(super) last_yield: Yield,
    yields: Receiver<Yield>,
    resumes: Sender<()>,
}

impl ClientProcess {
    /// Runs `program` until its first wait.
    pub(super) fn start(
        state: ProcessState,
        program: impl FnOnce(&SimHost) + Send + 'static,
    ) -> ClientProcess {
        let state = Shared::new(state);
        let (yield_sender, yields) = channel();
        let (resumes, resume_receiver) = channel();
        let host =
            SimHost { state: state.clone(), yields: yield_sender, resumes: Shared::new(resume_receiver) };

        thread::spawn(move || {
            let end = match catch(|| program(&host)) {
                Ok(()) => Yield::Exited,
                Err(failure) => Yield::Panicked(failure),
            };
            // The simulator no longer listens if one of its checks has failed.
            let _ = host.yields.send(end);
        });
        ClientProcess { state, last_yield: await_yield(&yields), yields, resumes }
    }

    /// Runs it until its next wait.
    pub(super) fn resume(&mut self, now: u64) {
        let mut state = self.state.lock();
        if state.now < now {
            state.now = now;
            state.calls_at_once = 0;
        }
        drop(state);

        self.resumes.send(()).expect("the thread waits");
        self.last_yield = await_yield(&self.yields);
    }

    /// Returns when its sockets are closed.
    pub(super) fn kill(self) {
        drop(self.resumes);
        await_yield(&self.yields);
    }

    /// From when on the signal kills it.
    pub(super) fn killed_at(&self) -> u64 {
        let state = self.state.lock();
        if state.is_signal_fatal { state.signal_at } else { u64::MAX }
    }

    /// From when on it can run, as its sockets are now.
    pub(super) fn ready_at(&self) -> u64 {
        let Yield::Waits { until, wakeup } = &self.last_yield else { return 0 };
        match wakeup {
            Wakeup::Signal => self.state.lock().signal_at.min(*until),
            Wakeup::Input(sockets) if sockets.iter().any(|socket| socket.lock().is_readable()) => 0,
            Wakeup::Writable(socket) if socket.lock().is_writable() => 0,
            _ => *until,
        }
    }
}

fn await_yield(yields: &Receiver<Yield>) -> Yield {
    // In steps, so that a pause of the whole simulator, as by Ctrl-Z, counts as one second.
    for _ in 0..HANG_TIMEOUT.as_secs() {
        match yields.recv_timeout(Duration::from_secs(1)) {
            Err(RecvTimeoutError::Timeout) => {}
            result => return result.expect("a client reports its end"),
        }
    }
    panic!("the client spins without a call to its host")
}
