//! A client whose writes outlast an election, with Keva and with etcd.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::protocol::{Kind, Protocol, Request};
use super::transport::{BlockingStream, Credentials, connect_blocking};
use support::cluster::PATIENCE;

/// etcd loses a write that it has forwarded to a silent leader, and says so only after seven seconds. So it gets the
/// write again at this interval, while the earlier attempts stay open. Keva gets it again only after an error.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// One connection to one node.
pub struct Writer {
    stream: Box<dyn BlockingStream>,
    protocol: Protocol,
    authorization: String,
    requests: usize,
    /// Acknowledgements, which go out with the next request.
    unsent: Vec<u8>,
    received: Vec<u8>,
}

impl Writer {
    pub fn connect(
        node: SocketAddr,
        protocol: Protocol,
        credentials: Option<&Credentials>,
    ) -> io::Result<Writer> {
        let timeout = if protocol == Protocol::Etcd { RETRY_INTERVAL } else { PATIENCE };
        Ok(Writer {
            stream: connect_blocking(node, credentials, timeout)?,
            protocol,
            authorization: credentials.map(Credentials::authorization).unwrap_or_default(),
            requests: 0,
            unsent: Vec::new(),
            received: Vec::new(),
        })
    }

    /// Returns at the first success. With etcd, that can be a late one of an earlier call, so time only the first call.
    pub fn write(&mut self, key: &str, value: &str) {
        let start = Instant::now();
        while start.elapsed() < PATIENCE {
            match self.attempt(key, value) {
                Ok(200) => return,
                Ok(_) => std::thread::sleep(RETRY_INTERVAL),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => panic!("{:?}: write of {key}: {error}", self.protocol),
            }
        }
        panic!("{:?} has taken no write for {PATIENCE:?}", self.protocol);
    }

    /// Sends the write, and returns the status of the next answer.
    fn attempt(&mut self, key: &str, value: &str) -> io::Result<u16> {
        let request =
            Request { kind: Kind::Write, key, value: value.as_bytes(), authorization: &self.authorization };
        self.protocol.write_request(self.requests, request, &mut self.unsent);
        self.requests += 1;
        self.stream.write_all(&std::mem::take(&mut self.unsent))?;

        let mut buffer = [0; 4 << 10];
        loop {
            if let Some(answer) = self.protocol.answer(&self.received) {
                self.received.drain(..answer.length);
                self.unsent = answer.owed;
                return Ok(answer.status);
            }
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.received.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}
