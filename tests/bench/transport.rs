//! The connections of the clients, with or without TLS.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use keva::common::secrets::Secret;
use keva::common::secrets::certificate::authority_pem;
use mio::net::TcpStream;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::protocol::Protocol;
use support::cluster::PATIENCE;

/// What a client needs for a store that uses TLS.
pub struct Credentials {
    config: Arc<ClientConfig>,
    pub token: Option<String>,
}

impl Credentials {
    /// Trusts the certificates that are derived from `secret`.
    #[allow(deprecated, reason = "the nodes have no post-quantum key exchange either")]
    pub fn new(protocol: Protocol, secret: &Secret, token: Option<String>) -> Credentials {
        let authority =
            CertificateDer::from_pem_slice(authority_pem(secret).as_bytes()).expect("a certificate");
        let mut roots = RootCertStore::empty();
        roots.add(authority).expect("a certificate authority");

        let mut config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports them")
            .with_root_certificates(roots)
            .with_no_client_auth();
        if protocol == Protocol::Etcd {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }
        Credentials { config: Arc::new(config), token }
    }

    /// The header line with the token, or nothing.
    pub fn authorization(&self) -> String {
        match &self.token {
            Some(token) => format!("Authorization: Bearer {token}\r\n"),
            None => String::new(),
        }
    }

    fn handshake(&self, stream: &mut std::net::TcpStream) -> io::Result<ClientConnection> {
        let name = ServerName::from(stream.peer_addr()?.ip());
        let mut tls = ClientConnection::new(Arc::clone(&self.config), name).map_err(io::Error::other)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        while tls.is_handshaking() {
            tls.complete_io(stream)?;
        }
        Ok(tls)
    }
}

/// A connection that blocks.
pub trait BlockingStream: Read + Write + Send {}

impl<T: Read + Write + Send> BlockingStream for T {}

/// Returns after the handshake. A read fails with `WouldBlock` after `read_timeout`.
pub fn connect_blocking(
    address: SocketAddr,
    credentials: Option<&Credentials>,
    read_timeout: Duration,
) -> io::Result<Box<dyn BlockingStream>> {
    let mut stream = std::net::TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let tls = credentials.map(|credentials| credentials.handshake(&mut stream)).transpose()?;
    stream.set_read_timeout(Some(read_timeout))?;
    match tls {
        Some(tls) => Ok(Box::new(StreamOwned::new(tls, stream))),
        None => Ok(Box::new(stream)),
    }
}

/// A connection that does not block.
pub enum Transport {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Transport {
    /// Returns after the handshake, so that no request is measured with it.
    pub fn connect(address: SocketAddr, credentials: Option<&Credentials>) -> io::Result<Transport> {
        let mut stream = std::net::TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        let Some(credentials) = credentials else {
            stream.set_nonblocking(true)?;
            return Ok(Transport::Plain(TcpStream::from_std(stream)));
        };

        let tls = credentials.handshake(&mut stream)?;
        stream.set_nonblocking(true)?;
        Ok(Transport::Tls(Box::new(StreamOwned::new(tls, TcpStream::from_std(stream)))))
    }

    pub fn socket(&mut self) -> &mut TcpStream {
        match self {
            Transport::Plain(socket) => socket,
            Transport::Tls(stream) => &mut stream.sock,
        }
    }
}

impl Read for Transport {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Transport::Plain(socket) => socket.read(buffer),
            Transport::Tls(stream) => stream.read(buffer),
        }
    }
}

impl Write for Transport {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Transport::Plain(socket) => socket.write(bytes),
            Transport::Tls(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Transport::Plain(socket) => socket.flush(),
            Transport::Tls(stream) => stream.flush(),
        }
    }
}
