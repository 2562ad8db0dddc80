//! The two sockets that a node listens on.

use std::io;

use mio::{Registry, Token};

use crate::common::config::{Config, NodeConfig};
use crate::common::util::time::Millis;
use crate::node::net::listener::Listener;
use crate::node::net::source::Source;
#[cfg(feature = "tls")]
use crate::node::server::system::tls_acceptor::TlsAcceptor;

/// The sockets that peers and clients connect to. They are bound before anything else starts, so that a port
/// conflict leaves no files behind.
#[derive(Debug)]
pub struct Listeners {
    pub(crate) peers: Listener,
    /// The listener for clients. `None` once the shutdown has started.
    pub(crate) clients: Option<Listener>,
    /// Offers TLS to clients.
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<TlsAcceptor>,
}

impl Listeners {
    /// Listens on the ports of `node`.
    ///
    /// # Errors
    /// If a port is in use or not permitted, the host does not have the address, or the operator's
    /// certificate cannot be used. The text says what to change.
    #[cfg_attr(not(feature = "tls"), allow(unused_variables, reason = "only TLS needs the configuration"))]
    pub fn bind(config: &Config, node: &NodeConfig) -> Result<Listeners, String> {
        Ok(Listeners {
            peers: Listener::bind(&node.bind_addresses, node.keva_port, "keva_port")?,
            clients: Some(Listener::bind(&node.user_bind_addresses, node.user_port, "user_port")?),
            #[cfg(feature = "tls")]
            tls: TlsAcceptor::new(config)?,
        })
    }

    pub(crate) fn register(&mut self, registry: &Registry) -> io::Result<()> {
        self.peers.register(registry, Token::from(Source::PeerListener))?;
        log::info!("listening for nodes on {}", self.peers.local_address());
        if let Some(clients) = &mut self.clients {
            clients.register(registry, Token::from(Source::ClientListener))?;
            log::info!("listening for clients on http://{}", clients.local_address());
        }
        Ok(())
    }

    /// When connections should be accepted next.
    pub(crate) fn next_deadline(&self) -> Millis {
        let clients = self.clients.as_ref().map_or(Millis::NEVER, Listener::next_deadline);
        self.peers.next_deadline().min(clients)
    }
}
