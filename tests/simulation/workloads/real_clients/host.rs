//! The [`Host`] of a real client. This code runs on the client's thread. It works on buffers and on a copy of the time,
//! and gives control back to the simulator only when it must wait.

use std::any::Any;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use keva::client::host::{BootTime, ConnectStage, Host, NodeIdentity, Socket};
use keva::common::limits::WATCH_COMMENT_MS;
use keva::common::secrets::AccessFile;

use super::failover::Background;
use super::links::{Buffers, Ending};
use super::report::{KeyClaim, Report, WatchReport, WriteResult};
use super::strangers::{Stranger, StrangerState, names_cluster};
use super::time_limit::TimeLimit;
use crate::runner::failure::Failure;
use crate::runner::marks::Mark;
use crate::workloads::response::Head;

/// This name has the addresses of all nodes, and every node accepts it as its own.
pub(super) const CLUSTER_NAME: &str = "localhost";
/// More calls than this at one point in time are a busy loop.
const CALLS_AT_ONCE_MAX: u32 = 100_000;
/// Not even a watch waits longer for a silent node.
const WAIT_MAX: Duration = Duration::from_millis(2 * WATCH_COMMENT_MS);

/// The reply of a proxy to a request that exceeds its limit.
const TOO_LARGE: &str = "HTTP/1.1 413 x\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// State that a client's thread shares with the simulator. They never run at the same time.
#[derive(Debug, Default)]
pub(super) struct Shared<T>(Arc<Mutex<T>>);

impl<T> Shared<T> {
    pub(super) fn new(value: T) -> Shared<T> {
        Shared(Arc::new(Mutex::new(value)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, T> {
        // A thread that unwinds still closes its sockets.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Shared<T> {
        Shared(Arc::clone(&self.0))
    }
}

/// What ends a wait before its timeout.
#[derive(Clone, Debug)]
pub(super) enum Wakeup {
    Never,
    Signal,
    Input(Vec<Shared<Buffers>>),
    /// The socket is connected and has space, or has ended.
    Writable(Shared<Buffers>),
}

/// Why the thread has given control back.
#[derive(Debug)]
pub(super) enum Yield {
    Waits { until: u64, wakeup: Wakeup },
    FallsAsleep,
    Exited,
    Panicked(Failure),
}

/// The state of a process. Times are true microseconds.
#[derive(Debug, Default)]
pub(super) struct ProcessState {
    pub(super) now: u64,
    pub(super) nodes: usize,
    /// Identifies the current call or lock. It is the host's name, so the value of a lock begins with it.
    pub(super) tag: u64,
    pub(super) random_count: u64,
    pub(super) calls_at_once: u32,
    /// The host falls asleep after this many more calls.
    pub(super) sleeps_after: Option<u32>,
    /// When the user interrupts the process.
    pub(super) signal_at: u64,
    /// The process has no handler for the signal at present.
    pub(super) is_signal_fatal: bool,
    /// The faults of the run are over.
    pub(super) is_calm: bool,
    pub(super) limit: Option<TimeLimit>,
    /// The latest sleep, failed connection or reply with a status of 500 or more.
    pub(super) trouble_at: u64,
    pub(super) send_buffer_bytes: usize,
    /// The longest request that a proxy before the nodes passes on, if there is one.
    pub(super) request_bytes_max: Option<usize>,
    pub(super) strangers: StrangerState,
    pub(super) background: Option<Shared<Background>>,
    /// These two are taken by the simulator.
    pub(super) dialled: Vec<Shared<Buffers>>,
    pub(super) reports: Vec<Report>,
}

/// See the module documentation.
#[derive(Clone, Debug)]
pub(super) struct SimHost {
    pub(super) state: Shared<ProcessState>,
    pub(super) yields: Sender<Yield>,
    pub(super) resumes: Shared<Receiver<()>>,
}

/// Rounded up, so that every wait takes time.
pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1000)).unwrap_or(u64::MAX)
}

impl SimHost {
    pub(super) fn report(&self, report: Report) {
        let mut state = self.state.lock();
        if matches!(report, Report::Read { .. } | Report::Wrote(WriteResult::Applied)) {
            state.strangers.served_at = state.now;
        }
        state.reports.push(report);
    }

    pub(super) fn mark(&self, mark: Mark) {
        self.report(Report::Mark(mark));
    }

    pub(super) fn claim(&self, key: &str, claim: KeyClaim) {
        if matches!(claim, KeyClaim::Held { .. }) {
            self.state.lock().strangers.has_lock = true;
        }
        self.report(Report::Key(key.to_owned(), claim));
    }

    /// Unlike [`Host::now`], it never falls asleep.
    pub(super) fn true_time(&self) -> u64 {
        self.state.lock().now
    }

    pub(super) fn has_signal(&self) -> bool {
        let state = self.state.lock();
        state.signal_at <= state.now
    }

    pub(super) fn is_calm(&self) -> bool {
        self.state.lock().is_calm
    }

    pub(super) fn set_signal_fatal(&self, is_fatal: bool) {
        self.state.lock().is_signal_fatal = is_fatal;
    }

    /// Sleeps, but not beyond the signal.
    pub(super) fn pause(&self, time: Duration) {
        self.begin_call();
        self.wait(time.min(WAIT_MAX), Wakeup::Signal);
    }

    /// It may return early. Unlike [`SimHost::pause`], it also waits after the signal.
    pub(super) fn pause_until(&self, until: u64) {
        self.begin_call();
        let time = Duration::from_micros(until.saturating_sub(self.true_time()));
        self.wait(time.min(WAIT_MAX), if self.has_signal() { Wakeup::Never } else { Wakeup::Signal });
    }

    /// As when another thread ends the process.
    pub(super) fn exit_at_next_wait(&self) {
        let mut state = self.state.lock();
        state.signal_at = state.now;
        state.is_signal_fatal = true;
    }

    pub(super) fn start_background(&self, background: Shared<Background>) {
        self.state.lock().background = Some(background);
        self.advance_background();
    }

    /// Returns when it is due again.
    pub(super) fn advance_background(&self) -> u64 {
        let background = self.state.lock().background.clone();
        background.map_or(u64::MAX, |background| background.lock().advance(self))
    }

    /// Begins a call or a lock, and returns its tag.
    pub(super) fn next_tag(&self) -> u64 {
        let mut state = self.state.lock();
        state.tag += 1;
        let tag = state.tag;
        state.reports.push(Report::Begins { tag });
        tag
    }

    pub(super) fn set_limit(&self, limit: Option<TimeLimit>) {
        self.state.lock().limit = limit;
    }

    /// Runs a call of the client, which must keep the limit.
    pub(super) fn limited<T>(&self, limit: TimeLimit, call: impl FnOnce() -> T) -> T {
        self.set_limit(Some(limit));
        let result = call();
        self.set_limit(None);
        result
    }

    fn begin_call(&self) {
        let mut state = self.state.lock();
        state.calls_at_once += 1;
        assert!(state.calls_at_once < CALLS_AT_ONCE_MAX, "the client spins without waiting");

        let Some(calls) = state.sleeps_after else { return };
        state.sleeps_after = calls.checked_sub(1);
        drop(state);
        if calls == 0 {
            self.give_back(Yield::FallsAsleep);
            self.note_trouble();
        }
    }

    fn give_back(&self, reason: Yield) {
        let is_resumed = self.yields.send(reason).is_ok() && self.resumes.lock().recv().is_ok();
        if !is_resumed {
            resume_unwind(Box::new("the process is killed"));
        }
    }

    /// Returns how long it took.
    fn block(&self, timeout: Duration, wakeup: Wakeup) -> u64 {
        assert!(timeout <= WAIT_MAX, "the client waits for {timeout:?} at once");
        let begun = self.true_time();
        let until = begun + micros(timeout);
        while self.true_time() < until {
            let due_at = self.advance_background();
            self.give_back(Yield::Waits { until: until.min(due_at), wakeup: wakeup.clone() });
            if self.true_time() < due_at {
                break;
            }
        }
        self.true_time() - begun
    }

    fn wait(&self, timeout: Duration, wakeup: Wakeup) {
        let waited = self.block(timeout, wakeup);
        let state = &mut *self.state.lock();
        if let Some(limit) = &mut state.limit {
            limit.spend(waited, state.now.checked_sub(state.signal_at));
        }
    }

    /// Waits in the middle of a request or a reply.
    fn wait_in_message(&self, timeout: Duration, wakeup: Wakeup) {
        let waited = self.block(timeout, wakeup);
        if let Some(limit) = &self.state.lock().limit {
            limit.check_stall(waited);
        }
    }

    fn note_trouble(&self) {
        let mut state = self.state.lock();
        state.trouble_at = state.now;
    }

    fn fail<T>(&self, kind: ErrorKind) -> io::Result<T> {
        self.note_trouble();
        Err(kind.into())
    }
}

/// For clients, a node keeps its first address.
pub(super) fn address_of(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, 1 + node as u8)
}

impl Host for SimHost {
    fn now(&self) -> BootTime {
        self.begin_call();
        BootTime(Duration::from_micros(self.true_time()))
    }

    fn random(&self) -> u128 {
        self.begin_call();
        let mut state = self.state.lock();
        state.random_count += 1;
        let random = (u128::from(state.tag) << 64) | u128::from(state.random_count);
        state.reports.push(Report::Drew(random));
        random
    }

    fn name(&self) -> String {
        self.state.lock().tag.to_string()
    }

    fn process_id(&self) -> u32 {
        1
    }

    fn look_up(&self, name: &str, port: u16, _: Duration) -> io::Result<Vec<SocketAddr>> {
        self.begin_call();
        if let Some(stranger) = Stranger::ALL.iter().find(|stranger| name == stranger.address().to_string()) {
            return Ok(vec![SocketAddr::from((stranger.address(), port))]);
        }
        let nodes = self.state.lock().nodes;
        let named = (0..nodes).filter(|node| name == CLUSTER_NAME || name == address_of(*node).to_string());
        Ok(named.map(|node| SocketAddr::from((address_of(node), port))).collect())
    }

    fn dial(&self, address: SocketAddr, identity: Option<NodeIdentity<'_>>) -> io::Result<Box<dyn Socket>> {
        assert!(identity.is_none(), "simulated nodes have no TLS");
        self.begin_call();
        let mut state = self.state.lock();
        let stranger = Stranger::ALL.into_iter().find(|stranger| stranger.address() == address.ip());
        let buffers;
        if let Some(stranger) = stranger {
            let is_running = stranger == Stranger::WebServer || state.strangers.knows_cluster;
            buffers = Shared::new(Buffers::of_stranger(is_running));
            state.trouble_at = state.now;
        } else {
            let node = (0..state.nodes).find(|node| address_of(*node) == address.ip());
            buffers = Shared::new(Buffers::new(node.expect("it was looked up"), state.send_buffer_bytes));
            state.dialled.push(buffers.clone());
        }
        drop(state);

        Ok(Box::new(SimSocket { host: self.clone(), stranger, buffers, timeout: Duration::MAX, head: None }))
    }

    fn wait_for_input(&self, sockets: &[&dyn Socket], timeout: Duration) {
        self.begin_call();
        let mut buffers = Vec::new();
        for socket in sockets {
            let socket: &dyn Any = *socket;
            let socket: &SimSocket = socket.downcast_ref().expect("this host has made it");
            buffers.push(socket.buffers.clone());
        }
        self.wait(timeout, Wakeup::Input(buffers));
    }

    fn sleep(&self, time: Duration) {
        self.begin_call();
        self.wait(time, Wakeup::Never);
    }

    fn read_access_file(&self, _: &Path) -> Option<AccessFile> {
        None
    }
}

#[derive(Debug)]
struct SimSocket {
    host: SimHost,
    stranger: Option<Stranger>,
    buffers: Shared<Buffers>,
    timeout: Duration,
    /// The start of a reply, until its head is complete.
    head: Option<Vec<u8>>,
}

impl SimSocket {
    fn look_at_reply(&mut self, bytes: &[u8]) {
        let Some(start) = &mut self.head else { return };
        start.extend_from_slice(bytes);
        let Some(head) = Head::parse(start) else { return };
        self.head = None;

        if head.status >= 500 {
            self.host.note_trouble();
        }
        if head.is_chunked
            && let Some(revision) = head.revision
        {
            self.host.report(Report::Watch(WatchReport::Opened { revision }));
        }
    }

    fn time_out(&self) -> io::Result<usize> {
        if !self.timeout.is_zero() {
            self.host.mark(Mark::ClientLeftStalledMessage);
            self.host.note_trouble();
        }
        Err(ErrorKind::WouldBlock.into())
    }
}

impl Socket for SimSocket {
    fn advance_connect(&mut self) -> io::Result<ConnectStage> {
        self.host.begin_call();
        let mut buffers = self.buffers.lock();
        if buffers.is_connected {
            buffers.is_in_use = true;
            return Ok(ConnectStage::Connected);
        }
        if buffers.ending.is_some() {
            return self.host.fail(ErrorKind::ConnectionRefused);
        }
        Ok(ConnectStage::Tcp)
    }

    fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.timeout = timeout;
        Ok(())
    }
}

impl Read for SimSocket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.host.begin_call();
        if !self.buffers.lock().is_readable() {
            self.host.wait_in_message(self.timeout, Wakeup::Input(vec![self.buffers.clone()]));
        }

        let mut buffers = self.buffers.lock();
        if buffers.input.is_empty() {
            let Some(ending) = buffers.ending else { return self.time_out() };
            self.host.note_trouble();
            return if ending == Ending::Closed { Ok(0) } else { Err(ErrorKind::ConnectionReset.into()) };
        }

        let count = buffers.input.as_slice().read(into)?;
        buffers.input.drain(..count);
        drop(buffers);
        self.look_at_reply(&into[..count]);
        Ok(count)
    }
}

impl Write for SimSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.host.begin_call();
        self.head = Some(Vec::new());
        if names_cluster(bytes) {
            self.host.state.lock().strangers.knows_cluster = true;
        }
        if let Some(stranger) = self.stranger {
            self.buffers.lock().input.extend(stranger.answer(&self.host, bytes));
            return Ok(bytes.len());
        }
        if self.host.state.lock().request_bytes_max.is_some_and(|bytes_max| bytes.len() > bytes_max) {
            self.buffers.lock().input.extend(TOO_LARGE.as_bytes());
            return Ok(bytes.len());
        }
        if !self.buffers.lock().is_writable() {
            self.host.wait_in_message(self.timeout, Wakeup::Writable(self.buffers.clone()));
        }

        let mut buffers = self.buffers.lock();
        if buffers.ending.is_some() {
            return self.host.fail(ErrorKind::BrokenPipe);
        }
        if buffers.space() == 0 {
            return self.time_out();
        }
        let count = buffers.space().min(bytes.len());
        buffers.output.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for SimSocket {
    fn drop(&mut self) {
        self.buffers.lock().is_dropped = true;
    }
}
