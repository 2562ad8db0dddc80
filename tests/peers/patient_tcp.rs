//! TCP that waits for its reader without a limit.
//!
//! The nodes of these tests have a time of their own, but the kernel measures the silence of a link in real time. If
//! the machine stalled, it would close the link, and nothing here sends a lost message again.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};

use keva::node::net::socket::{Network, Readiness, Socket, Tcp};
use keva::node::net::source::Source;

#[derive(Debug)]
pub(crate) struct PatientTcp(pub(crate) Tcp);

impl Network for PatientTcp {
    fn connect(&self, remote: SocketAddr) -> io::Result<Box<dyn Socket>> {
        Ok(Box::new(PatientSocket(self.0.connect(remote)?)))
    }
}

#[derive(Debug)]
struct PatientSocket(Box<dyn Socket>);

impl Read for PatientSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Socket for PatientSocket {
    fn register(&mut self, source: Source, silence_ms: u64) -> io::Result<()> {
        self.0.register(source, silence_ms)
    }

    fn expect_reader(&self, _silence_ms: u64) -> io::Result<()> {
        Ok(())
    }

    fn is_connected(&self) -> io::Result<bool> {
        self.0.is_connected()
    }

    fn is_private(&self) -> bool {
        self.0.is_private()
    }

    fn remote_ip(&self) -> IpAddr {
        self.0.remote_ip()
    }

    fn handle_event(&mut self, readiness: Readiness) {
        self.0.handle_event(readiness);
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn shut_down_write(&mut self) -> io::Result<()> {
        self.0.shut_down_write()
    }
}
