//! A client's socket in memory, for tests that run whole nodes.

use std::cell::{RefCell, RefMut};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use std::rc::Rc;

use keva::common::util::time::Millis;
use keva::node::net::socket::{Network, Readiness, Socket};
use keva::node::net::source::Source;
use keva::node::server::node::Node;

use crate::memory_storage::MemoryStorage;

/// A client's connection. The test and the node each hold a clone.
#[derive(Clone, Default, Debug)]
pub struct Pipe(Rc<RefCell<PipeState>>);

#[derive(Default, Debug)]
pub struct PipeState {
    source: Option<Source>,
    input: VecDeque<u8>,
    /// What the node has sent.
    pub output: Vec<u8>,
    /// The client discards what arrives after this many bytes.
    pub output_bytes_max: Option<usize>,
    /// The client has closed its writing half.
    pub is_input_ended: bool,
    /// The node has closed its writing half.
    pub is_output_ended: bool,
    /// The client reads nothing, until [`Pipe::resume`].
    pub is_full: bool,
    /// The client is on another host, and does not use TLS.
    pub is_plaintext: bool,
    pub is_tls: bool,
}

impl Pipe {
    pub fn state(&self) -> RefMut<'_, PipeState> {
        self.0.borrow_mut()
    }

    /// Gives bytes to the node that has accepted this connection. It reads them in its next turn.
    pub fn send(&self, node: &mut Node<MemoryStorage>, now: Millis, bytes: &[u8]) {
        self.state().input.extend(bytes);
        let source = self.state().source.expect("it was accepted");
        let is_read_closed = self.state().is_input_ended;
        node.handle_event(
            now,
            source,
            Readiness { is_readable: true, is_read_closed, ..Readiness::default() },
        );
    }

    /// Lets the node write again, in its next turn.
    pub fn resume(&self, node: &mut Node<MemoryStorage>, now: Millis) {
        self.state().is_full = false;
        let source = self.state().source.expect("it was accepted");
        node.handle_event(now, source, Readiness { is_writable: true, ..Readiness::default() });
    }

    /// Breaks the connection in both directions.
    pub fn reset(&self, node: &mut Node<MemoryStorage>, now: Millis) {
        let source = self.state().source.expect("it was accepted");
        node.handle_event(now, source, Readiness { is_over: true, ..Readiness::default() });
    }

    pub fn statuses(&self) -> Vec<u16> {
        let output = self.output();
        output.split("HTTP/1.1 ").skip(1).filter_map(|response| response.get(..3)?.parse().ok()).collect()
    }

    /// All that the node has sent.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&self.state().output).into_owned()
    }

    pub fn is_open(&self) -> bool {
        Rc::strong_count(&self.0) > 1
    }
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut state = self.state();
        if state.input.is_empty() && !state.is_input_ended {
            return Err(ErrorKind::WouldBlock.into());
        }
        state.input.read(buffer)
    }
}

impl Socket for Pipe {
    fn register(&mut self, source: Source, _: u64) -> io::Result<()> {
        self.state().source = Some(source);
        Ok(())
    }

    fn expect_reader(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn is_private(&self) -> bool {
        !self.state().is_plaintext
    }

    fn is_tls(&self) -> bool {
        self.state().is_tls
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.state().is_full {
            return Err(ErrorKind::WouldBlock.into());
        }
        let mut state = self.state();
        let room = state.output_bytes_max.unwrap_or(usize::MAX).saturating_sub(state.output.len());
        state.output.extend_from_slice(&bytes[..bytes.len().min(room)]);
        Ok(bytes.len())
    }

    fn shut_down_write(&mut self) -> io::Result<()> {
        self.state().is_output_ended = true;
        Ok(())
    }
}

/// No link to another node comes up.
impl Network for Pipe {
    fn connect(&self, _: SocketAddr) -> io::Result<Box<dyn Socket>> {
        Err(ErrorKind::NetworkUnreachable.into())
    }
}
