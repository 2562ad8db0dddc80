//! The poll loop (also called the event loop), which runs one replica on one thread.
//!
//! [`Step`](node::Step) describes one turn of the loop. This file connects the [`Node`] to the operating system: the
//! poll, the clock, the signals and the listening sockets. `requests.rs` follows a client's request from its
//! arrival to its response.
//!
//! `tests/peers/cluster.rs` runs this loop, and `tests/replica/whole_nodes.rs` runs its turns without sockets.

pub mod client;
pub mod node;
pub mod scans;
pub mod system;

mod configured_member;
mod following;
mod large_writes;
mod member_names;
mod node_state;
mod requests;
mod response_size;
pub(crate) mod revocation;
pub mod setup;
pub(crate) mod status_tracker;

use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mio::{Events, Poll, Token, Waker};

pub(crate) use self::setup::RunError;
pub use self::setup::{BatchSizes, NodeSetup};
use crate::common::os;
use crate::common::util::systemd::notify_ready;
use crate::common::util::time::Millis;
use crate::node::net::socket::Tcp;
use crate::node::net::source::Source;
use crate::node::replica::io::NodeStorage;
use crate::node::server::node::Node;
use crate::node::server::setup::reserve_descriptors;
use crate::node::server::system::clock::Clock;
use crate::node::server::system::listeners::Listeners;
use crate::node::server::system::memory::Memory;
use crate::node::server::system::signals::Signals;
use crate::node::server::system::yielding::YieldBackoff;

/// The maximum number of connections accepted from one listening socket in one turn, to keep turns short.
pub(crate) const ACCEPTS_PER_TURN_MAX: usize = 64;
/// The maximum number of events from one poll. The next poll reports the rest.
pub(crate) const POLL_EVENTS_MAX: usize = 1024;

/// Runs the poll loop until a signal stops the node. Returns the storage, fully synced, for the caller to close. `clock`
/// must have just been started.
///
/// # Errors
/// If the storage or an essential system call fails, or a second signal forces the stop. The process must
/// then exit without using the storage again.
pub fn run<S: NodeStorage>(
    mut setup: NodeSetup<'_, S>,
    mut listeners: Listeners,
    mut signals: Signals,
    clock: Clock,
) -> Result<S, RunError> {
    let poll = Poll::new().map_err(cannot("watch sockets"))?;
    let registry = poll.registry().try_clone().map_err(cannot("watch sockets"))?;
    let tcp = Tcp(Rc::new(registry));
    signals.register(poll.registry(), Token::from(Source::Signals)).map_err(cannot("watch for signals"))?;
    let waker = Waker::new(poll.registry(), Token::from(Source::Disk))
        .map_err(cannot("create the waker for disk threads"))?;

    let connections_max = reserve_descriptors(setup.config.limits.client_connections_max);
    let wake_poll = move || waker.wake().expect("the poll can be woken");
    setup.storage.start_helper(Arc::new(wake_poll))?;
    if let Some(warning) = os::NODE_WARNING {
        log::warn!("{warning}");
    }
    let memory = Memory::new(setup.config.limits, os::memory::system_limit);
    let mut config = setup.config.clone();
    config.limits.memory_bytes_max = Some(memory.limit());
    let setup = NodeSetup { config: &config, ..setup };
    let node = Node::new(clock.now(), setup, Box::new(tcp.clone()), connections_max)?;
    listeners.register(poll.registry()).map_err(cannot("watch sockets"))?;
    // This does not wait for a leader: the first of three hosts must be able to start without the others.
    if let Err(error) = notify_ready() {
        log::warn!("cannot notify systemd that the node has started: {error}");
    }

    let events = Events::with_capacity(POLL_EVENTS_MAX);
    let mut event_loop = EventLoop {
        poll,
        events,
        tcp,
        clock,
        signals,
        listeners,
        memory,
        yield_backoff: YieldBackoff::default(),
        date_ends_at: Millis(0),
        node,
    };
    while !event_loop.is_done() {
        event_loop.turn()?;
    }

    let storage = event_loop.node.finish()?;
    log::info!("stopped");
    Ok(storage)
}

/// Turns the failure of a system call into the error that ends the node.
fn cannot(action: &'static str) -> impl FnOnce(io::Error) -> RunError {
    move |source| RunError::System { action, source }
}

/// A node and its operating system resources.
struct EventLoop<S: NodeStorage> {
    poll: Poll,
    events: Events,
    tcp: Tcp,
    clock: Clock,
    signals: Signals,
    listeners: Listeners,
    memory: Memory,
    yield_backoff: YieldBackoff,
    /// When the wall clock's current second ends.
    date_ends_at: Millis,
    node: Node<S>,
}

impl<S: NodeStorage> EventLoop<S> {
    fn is_done(&self) -> bool {
        self.node.is_stopping() && self.node.is_done(self.clock.now())
    }

    fn turn(&mut self) -> Result<(), RunError> {
        let woken_at = self.wait()?;
        self.take_events(woken_at)?;

        let clock = self.clock;
        let context = Rc::clone(&self.node.context);
        let read_clock = || {
            let elapsed = clock.elapsed();
            context.responses.time.set(elapsed);
            Clock::millis(elapsed)
        };
        let data_bytes = self.node.replica.used_memory_bytes();
        if let Some(memory) = self.memory.measure(clock, self.node.now, data_bytes) {
            self.node.replica.set_memory_use(memory);
        }

        self.node.do_turn(&read_clock)?;
        Ok(())
    }

    /// Waits for an event or the next deadline. Does not block if work is left. Returns the time afterwards.
    ///
    /// The last turn may have been long, so this reads the clock again.
    fn wait(&mut self) -> Result<Millis, RunError> {
        let turn_end = self.clock.elapsed();
        let now = Clock::millis(turn_end);
        let node_deadline = if self.node.has_work() { now } else { self.node.next_deadline() };
        let deadline = node_deadline.min(self.listeners.next_deadline());
        let timeout = Duration::from_millis(deadline - now);
        let is_making_snapshot = self.node.replica.raft().storage().snapshot_draft().is_some();
        self.node.turns.end(turn_end, is_making_snapshot);

        if self.node.is_busy() {
            self.yield_backoff.try_yield(turn_end, || {
                std::thread::yield_now();
                self.clock.elapsed()
            });
        }
        // An interrupted poll returns no events.
        let polled = self.poll.poll(&mut self.events, Some(timeout));
        if let Err(source) = polled
            && source.kind() != ErrorKind::Interrupted
        {
            return Err(RunError::System { action: "wait for sockets", source });
        }

        let turn_start = self.clock.elapsed();
        self.node.turns.begin(turn_start);
        let woken_at = Clock::millis(turn_start);
        if self.date_ends_at <= woken_at {
            self.update_date(woken_at);
            #[cfg(feature = "tls")]
            self.check_certificate(woken_at);
        }
        Ok(woken_at)
    }

    /// Reloads the operator's certificate. Even a node without new clients must notice files that it cannot use.
    #[cfg(feature = "tls")]
    fn check_certificate(&mut self, now: Millis) {
        let Some(tls) = &mut self.listeners.tls else { return };
        tls.check_files(now);
        self.node.context.certificate.set(tls.validity);
        self.node.has_unusable_certificate = tls.has_unusable_files();
    }

    /// Updates the wall-clock time. The wall clock is only shown to people, so a wrong one does no harm.
    fn update_date(&mut self, now: Millis) {
        let Ok(since_epoch) = SystemTime::now().duration_since(UNIX_EPOCH) else { return };
        self.node.context.set_date(since_epoch.as_secs());
        // Rounded down: a turn in the last millisecond of a second reads the wall clock again.
        self.date_ends_at = now.after(u64::from(999 - since_epoch.subsec_millis()));
    }

    /// Dispatches the poll's events. The first signal starts a clean shutdown; the second one ends the
    /// process.
    fn take_events(&mut self, now: Millis) -> Result<(), RunError> {
        let mut has_signal = false;
        for event in &self.events {
            match Source::of(event.token()) {
                Source::PeerListener => self.listeners.peers.handle_event(),
                Source::ClientListener => {
                    if let Some(clients) = &mut self.listeners.clients {
                        clients.handle_event();
                    }
                }
                Source::Signals => has_signal = self.signals.take_stop(self.node.is_stopping()),
                source => self.node.handle_event(now, source, event.into()),
            }
        }
        self.accept_peers(now);
        self.accept_clients(now);

        if has_signal {
            if self.node.is_stopping() {
                return Err(RunError::Forced);
            }
            log::info!("stopping; send a second signal to stop at once");
            self.listeners.clients = None;
            self.node.ask_to_stop();
        }
        Ok(())
    }

    fn accept_peers(&mut self, now: Millis) {
        for _ in 0..ACCEPTS_PER_TURN_MAX {
            let Some((stream, remote)) = self.listeners.peers.accept(now) else { break };
            self.node.peers.accept(now, self.tcp.socket(stream), remote);
        }
    }

    fn accept_clients(&mut self, now: Millis) {
        for _ in 0..ACCEPTS_PER_TURN_MAX {
            let Some(listener) = &mut self.listeners.clients else { break };
            if listener.next_deadline() > now {
                break;
            }
            let has_room = self.node.clients.can_accept(now);
            if !has_room {
                listener.pause(now);
                break;
            }

            let Some((stream, _)) = listener.accept(now) else { break };
            #[cfg(feature = "tls")]
            let address = stream.local_addr().ok().map(|address| address.ip());
            let socket = self.tcp.socket(stream);
            #[cfg(feature = "tls")]
            if let Some(tls) = &mut self.listeners.tls {
                self.node.context.certificate.set(tls.validity);
                let tls_socket = tls.accept(now, socket, address);
                self.node.clients.accept(now, tls_socket);
                continue;
            }
            self.node.clients.accept(now, socket);
        }
    }
}
