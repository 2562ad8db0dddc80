//! A client socket that accepts both TLS and plaintext.

use std::io::{self, ErrorKind, Read, Write};
use std::net::IpAddr;
use std::sync::Arc;

use crate::common::limits::CLIENTS_READ_BYTES_PER_TURN_MAX;
use crate::common::secrets::tls::{ServerConfig, ServerConnection};
use crate::node::net::buffer::Buffer;
use crate::node::net::socket::{Readiness, Socket};
use crate::node::net::source::Source;

/// The maximum number of bytes of a client's TLS handshake. Normal clients need at most 2 KiB.
pub(crate) const TLS_HANDSHAKE_BYTES_MAX: usize = 16 << 10;
/// The maximum number of TLS bytes accepted from a client without any plaintext. Empty records could otherwise keep the
/// loop busy forever. The longest record is much shorter.
pub(crate) const TLS_OVERHEAD_BYTES_MAX: usize = 64 << 10;
/// The maximum number of TLS handshakes answered in one turn. They take at most 2 ms together.
pub(crate) const TLS_HANDSHAKES_PER_TURN_MAX: usize = 8;
/// The maximum number of bytes encrypted for a client at once. If its socket is full, this much is buffered in addition
/// to the response.
pub(crate) const TLS_WRITE_BYTES_MAX: usize = 16 << 10;

/// Largest buffer for ciphertext that a connection keeps, in bytes. A larger buffer is freed when all is sent, because
/// the connection may be idle then.
const CIPHERTEXT_KEPT_BYTES_MAX: usize = 1 << 10;

/// The first byte of a TLS connection (RFC 8446, section 5.1). No HTTP request starts with it.
const HANDSHAKE_RECORD: u8 = 0x16;

/// A socket whose caller reads and writes plain HTTP, whether or not the client uses TLS. The client's first
/// byte decides.
#[derive(Debug)]
pub(crate) struct TlsSocket {
    socket: Box<dyn Socket>,
    protocol: Protocol,
}

/// Whether a client speaks TLS or plaintext.
#[derive(Debug)]
enum Protocol {
    /// Nothing has been received yet.
    Unknown(Arc<ServerConfig>),
    Plain,
    Tls(Box<Session>),
}

/// The state of a TLS connection.
#[derive(Debug)]
struct Session {
    tls: ServerConnection,
    /// Encrypted bytes that wait to be sent.
    ciphertext: Buffer,
    /// Plaintext bytes that are encrypted but not yet reported as written.
    unreported: usize,
    /// Bytes received since the last plaintext.
    overhead_bytes: usize,
    /// Plaintext bytes that are decrypted but not yet read.
    unread: usize,
    /// The work done since the last [`Socket::take_effort`], as an equivalent number of bytes.
    effort: usize,
    /// Shut down the writing half after `ciphertext` is sent.
    is_ending: bool,
}

impl TlsSocket {
    /// Wraps a newly accepted connection.
    #[must_use]
    pub(crate) fn new(socket: Box<dyn Socket>, config: Arc<ServerConfig>) -> TlsSocket {
        TlsSocket { socket, protocol: Protocol::Unknown(config) }
    }
}

impl Session {
    fn new(config: &Arc<ServerConfig>) -> io::Result<Session> {
        let mut tls = ServerConnection::new(Arc::clone(config)).map_err(io::Error::other)?;
        tls.read_tls(&mut [HANDSHAKE_RECORD].as_slice())?;
        let ciphertext = Buffer::new();
        Ok(Session {
            tls,
            ciphertext,
            unreported: 0,
            overhead_bytes: 1,
            unread: 0,
            effort: 0,
            is_ending: false,
        })
    }

    /// Reads decrypted bytes. Returns `WouldBlock` only when no plaintext is buffered, because no event would announce
    /// buffered data.
    fn read(&mut self, socket: &mut dyn Socket, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.tls.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // Many clients close without `close_notify`. That is safe, because HTTP marks the end of each
                // request.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                result => {
                    self.overhead_bytes = 0;
                    self.unread = self.unread.saturating_sub(*result.as_ref().unwrap_or(&0));
                    return result;
                }
            }

            let count = self.tls.read_tls(&mut &mut *socket)?;
            if let Err(reason) = self.advance(socket, count) {
                log::debug!("aborted a client's TLS connection: {reason}");
                // Closing with unread input would reset the connection, and the client could lose the alert.
                let _ = socket.read(buffer);
                return Err(ErrorKind::InvalidData.into());
            }
        }
    }

    /// Processes the `count` bytes that were just received, and sends any handshake messages.
    fn advance(&mut self, socket: &mut dyn Socket, count: usize) -> Result<(), String> {
        let overhead_bytes_max =
            if self.tls.is_handshaking() { TLS_HANDSHAKE_BYTES_MAX } else { TLS_OVERHEAD_BYTES_MAX };
        self.overhead_bytes += count;
        if self.overhead_bytes > overhead_bytes_max {
            return Err("it sent too much data without a request".into());
        }

        let result = self.tls.process_new_packets();
        if let Ok(state) = &result {
            self.unread = state.plaintext_bytes_to_read();
        }
        if self.tls.wants_write() {
            self.effort += CLIENTS_READ_BYTES_PER_TURN_MAX / TLS_HANDSHAKES_PER_TURN_MAX;
            // The rest is sent after the next event.
            self.flush(socket).or_else(ignore_would_block).map_err(|error| error.to_string())?;
        }
        result.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Encrypts and sends bytes, but reports them as written only when their ciphertext has been sent. So the caller
    /// notices a client that stops reading, and does not close too early. When the caller retries with the same bytes,
    /// they are not encrypted twice.
    fn write(&mut self, socket: &mut dyn Socket, bytes: &[u8]) -> io::Result<usize> {
        if self.unreported == 0 {
            let len = bytes.len().min(TLS_WRITE_BYTES_MAX);
            self.unreported = self.tls.writer().write(&bytes[..len])?;
        }

        let result = self.flush(socket);
        let left = self.unreported.min(self.ciphertext.len());
        let written = self.unreported - left;
        self.unreported = left;
        if written == 0 {
            result?;
        }
        Ok(written)
    }

    /// Sends all pending ciphertext.
    fn flush(&mut self, socket: &mut dyn Socket) -> io::Result<()> {
        while self.tls.wants_write() {
            self.tls.write_tls(self.ciphertext.tail())?;
        }

        while !self.ciphertext.is_empty() {
            match socket.write(self.ciphertext.as_slice()) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => self.ciphertext.consume(count),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }

        if self.ciphertext.capacity() > CIPHERTEXT_KEPT_BYTES_MAX {
            self.ciphertext.release();
        }
        if self.is_ending {
            self.is_ending = false;
            socket.shut_down_write()?;
        }
        Ok(())
    }
}

/// Treats `WouldBlock` as success.
fn ignore_would_block(error: io::Error) -> io::Result<()> {
    if error.kind() == ErrorKind::WouldBlock { Ok(()) } else { Err(error) }
}

impl Socket for TlsSocket {
    fn register(&mut self, source: Source, silence_ms: u64) -> io::Result<()> {
        self.socket.register(source, silence_ms)
    }

    fn expect_reader(&self, silence_ms: u64) -> io::Result<()> {
        self.socket.expect_reader(silence_ms)
    }

    fn is_private(&self) -> bool {
        self.is_tls() || self.socket.is_private()
    }

    fn remote_ip(&self) -> IpAddr {
        self.socket.remote_ip()
    }

    fn is_tls(&self) -> bool {
        matches!(self.protocol, Protocol::Tls(_))
    }

    fn handle_event(&mut self, readiness: Readiness) {
        self.socket.handle_event(readiness);
        if let Protocol::Tls(session) = &mut self.protocol {
            // The next read or write reports the error.
            let _ = session.flush(&mut *self.socket);
        }
    }

    fn take_effort(&mut self) -> usize {
        match &mut self.protocol {
            Protocol::Tls(session) => std::mem::take(&mut session.effort),
            _ => 0,
        }
    }

    fn buffered_bytes(&self) -> usize {
        match &self.protocol {
            // A record that is partly received, the plaintext of the last one, and what is not sent yet.
            Protocol::Tls(session) => session.overhead_bytes + session.unread + session.ciphertext.capacity(),
            _ => 0,
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.protocol {
            Protocol::Tls(session) => session.write(&mut *self.socket, bytes),
            _ => self.socket.write(bytes),
        }
    }

    fn shut_down_write(&mut self) -> io::Result<()> {
        let Protocol::Tls(session) = &mut self.protocol else { return self.socket.shut_down_write() };
        session.tls.send_close_notify();
        session.is_ending = true;
        session.flush(&mut *self.socket).or_else(ignore_would_block)
    }
}

/// Sends `close_notify` (RFC 8446, section 6.1) if the socket accepts it at once, so that the client can tell
/// the end from a truncation. Skipped if part of the output is still unsent.
impl Drop for TlsSocket {
    fn drop(&mut self) {
        if let Protocol::Tls(session) = &self.protocol
            && session.ciphertext.is_empty()
        {
            let _ = self.shut_down_write();
        }
    }
}

impl Read for TlsSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Protocol::Unknown(config) = &self.protocol {
            let count = self.socket.read(&mut buffer[..1])?;
            if buffer[..count] != [HANDSHAKE_RECORD] {
                self.protocol = Protocol::Plain;
                return Ok(count);
            }
            let session = Session::new(config)?;
            self.protocol = Protocol::Tls(Box::new(session));
        }

        match &mut self.protocol {
            Protocol::Tls(session) => session.read(&mut *self.socket, buffer),
            _ => self.socket.read(buffer),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
    use std::rc::Rc;
    use std::thread;

    use super::*;
    use crate::common::secrets::Secret;
    use crate::common::secrets::certificate::{pin, server_certificate};
    use crate::common::secrets::tls::{connect, server};
    use crate::common::util::rng::Rng;
    use crate::node::net::socket::Tcp;

    /// Reads and writes a few bytes at a time, and often none.
    #[derive(Debug)]
    struct ChokedSocket {
        stream: TcpStream,
        rng: Rng,
        /// The socket has returned `WouldBlock` since this was last reset, so an event will follow.
        is_blocked: Rc<Cell<bool>>,
    }

    impl ChokedSocket {
        fn pass(
            &mut self,
            length: usize,
            action: impl Fn(&TcpStream, usize) -> io::Result<usize>,
        ) -> io::Result<usize> {
            let limit = self.rng.range(0, 6_000) as usize;
            let result = if limit < 2_000 {
                Err(ErrorKind::WouldBlock.into())
            } else {
                action(&self.stream, length.min(limit - 1_999))
            };
            let is_blocked = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            self.is_blocked.set(is_blocked);
            result
        }
    }

    impl Read for ChokedSocket {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let length = buffer.len();
            let buffer = Cell::new(buffer);
            self.pass(length, |mut stream, count| stream.read(&mut buffer.take()[..count]))
        }
    }

    impl Socket for ChokedSocket {
        fn register(&mut self, _source: Source, _silence_ms: u64) -> io::Result<()> {
            Ok(())
        }

        fn expect_reader(&self, _silence_ms: u64) -> io::Result<()> {
            Ok(())
        }

        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.pass(bytes.len(), |mut stream, count| stream.write(&bytes[..count]))
        }

        fn shut_down_write(&mut self) -> io::Result<()> {
            self.stream.shutdown(Shutdown::Write)
        }
    }

    /// Retries `action` after each event. Events come only after the inner socket has returned `WouldBlock`.
    fn complete(
        socket: &mut TlsSocket,
        is_blocked: &Cell<bool>,
        mut action: impl FnMut(&mut TlsSocket) -> io::Result<usize>,
    ) -> usize {
        loop {
            match action(socket) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    assert!(is_blocked.take(), "no event would follow");
                    socket.handle_event(Readiness::default());
                }
                result => return result.expect("the client behaves correctly"),
            }
        }
    }

    /// A socket that is simply dropped, for example after an idle timeout, still ends its TLS session cleanly.
    #[test]
    fn dropping_the_socket_sends_close_notify() {
        let secret = Secret::random();
        let (certificate, key) = server_certificate(&secret, vec!["localhost".into()]);
        let config = server(certificate.as_bytes(), key.as_bytes()).unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();

        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let pin = pin(&secret);
        let client = thread::spawn(move || {
            let mut tls = connect(stream, "localhost", &[pin]).unwrap();
            tls.write_all(b"x").unwrap();
            tls.read(&mut [0])
        });

        let (stream, _) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let registry = mio::Poll::new().unwrap().registry().try_clone().unwrap();
        let tcp_socket = Tcp(Rc::new(registry)).socket(mio::net::TcpStream::from_std(stream));
        let mut socket = TlsSocket::new(tcp_socket, config);
        while socket.read(&mut [0]).is_err() {
            socket.handle_event(Readiness::default());
        }

        drop(socket);
        assert_eq!(client.join().unwrap().expect("an end, and no error"), 0);
    }

    #[test]
    fn everything_arrives_however_it_is_split() {
        let secret = Secret::random();
        let (certificate, key) = server_certificate(&secret, vec!["localhost".into()]);
        let config = server(certificate.as_bytes(), key.as_bytes()).unwrap();
        let text: Vec<u8> = (0..200_000_u32).map(|number| (number.wrapping_mul(number) >> 9) as u8).collect();

        for seed in 0..20 {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let sent = text.clone();
            let pin = pin(&secret);
            let client = thread::spawn(move || {
                let mut tls = connect(stream, "localhost", &[pin]).unwrap();
                tls.write_all(&sent).unwrap();
                let mut received = Vec::new();
                tls.read_to_end(&mut received).map(|_| received)
            });

            let stream = listener.accept().unwrap().0;
            stream.set_nonblocking(true).unwrap();
            let is_blocked = Rc::new(Cell::new(false));
            let choked = ChokedSocket { stream, rng: Rng::new(seed), is_blocked: Rc::clone(&is_blocked) };
            let mut socket = TlsSocket::new(Box::new(choked), Arc::clone(&config));

            let mut received = Vec::new();
            let mut buffer = vec![0; 10_000];
            while received.len() < text.len() {
                let count = complete(&mut socket, &is_blocked, |socket| socket.read(&mut buffer));
                received.extend_from_slice(&buffer[..count]);
            }

            let mut rest = received.as_slice();
            while !rest.is_empty() {
                let count = complete(&mut socket, &is_blocked, |socket| socket.write(rest));
                rest = &rest[count..];
            }

            socket.shut_down_write().unwrap();
            while !client.is_finished() {
                socket.handle_event(Readiness::default());
            }
            assert!(client.join().unwrap().unwrap() == text, "seed {seed}");
        }
    }
}
