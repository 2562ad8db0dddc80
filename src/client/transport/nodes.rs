//! The nodes that a client knows, the one to try next, and the connection to it.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::client::error::Error;
use crate::client::host::{BootTime, Host};
use crate::client::transport::attempt::NodePosition;
use crate::client::transport::connection::Connection;
use crate::client::transport::endpoint::{ENDPOINT_DEFAULT, Endpoint};
use crate::client::transport::file_nodes::file_nodes;
use crate::secrets::AccessFile;

/// A connection that was idle for longer is not reused: a router may have dropped its state, so no reply
/// would come.
const IDLE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Nodes {
    /// There is at least one.
    endpoints: Vec<Endpoint>,
    /// Index of the endpoint to try next.
    next: usize,
    /// An open connection to that node, left from the last request.
    connection: Option<Connection>,
    /// `connection` may be reused until this time.
    pub(super) reuse_until: BootTime,
    /// The access file, which is read again when it stops working.
    access_path: Option<PathBuf>,
    /// What `endpoints` was made of, if they are from the access file. `None`: the user has named them.
    file_nodes: Option<Vec<String>>,
}

impl Nodes {
    /// The nodes that the user has `named`, or else those of the access file.
    pub(crate) fn new(
        host: &dyn Host,
        named: &[String],
        file: Option<&AccessFile>,
        access_path: Option<PathBuf>,
    ) -> Result<Nodes, Error> {
        if !named.is_empty() {
            return Ok(Nodes { access_path, ..Nodes::fixed(parse_endpoints(named, file)?) });
        }

        let nodes = file.map(|file| file_nodes(host, file)).unwrap_or_default();
        let endpoints = parse_endpoints(&nodes, file)
            .map_err(|error| Error::invalid(format!("in the access file, {error}")))?;
        Ok(Nodes { access_path, file_nodes: Some(nodes), ..Nodes::fixed(endpoints) })
    }

    pub(crate) fn fixed(endpoints: Vec<Endpoint>) -> Nodes {
        Nodes {
            endpoints,
            next: 0,
            connection: None,
            reuse_until: BootTime::default(),
            access_path: None,
            file_nodes: None,
        }
    }

    /// A copy for another client.
    pub(crate) fn without_connection(&self) -> Nodes {
        Nodes {
            next: self.next,
            access_path: self.access_path.clone(),
            file_nodes: self.file_nodes.clone(),
            ..Nodes::fixed(self.endpoints.clone())
        }
    }

    pub(crate) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// The node to try next.
    pub(crate) fn current(&self) -> &Endpoint {
        &self.endpoints[self.next]
    }

    pub(crate) fn access_path(&self) -> Option<&Path> {
        self.access_path.as_deref()
    }

    pub(super) fn are_from_file(&self) -> bool {
        self.file_nodes.as_ref().is_some_and(|nodes| !nodes.is_empty())
    }

    pub(super) fn count(&self) -> usize {
        self.endpoints.iter().map(Endpoint::address_count).sum()
    }

    pub(super) fn look_up_current(&mut self, host: &dyn Host, timeout: Duration) -> io::Result<()> {
        self.endpoints[self.next].look_up(host, timeout)
    }

    /// Keeps the connection of a reply for the next request.
    pub(super) fn keep_connection(&mut self, connection: Connection, now: BootTime) {
        self.connection = if connection.is_reusable() { Some(connection) } else { None };
        self.reuse_until = now + IDLE_MAX;
    }

    /// The connection of the last request, unless it was idle for too long or the node has closed it.
    pub(super) fn take_connection(&mut self, now: BootTime) -> Option<Connection> {
        let mut connection = self.connection.take()?;
        if self.reuse_until <= now || connection.has_input() {
            return None;
        }
        Some(connection)
    }

    pub(crate) fn disconnect(&mut self) {
        self.connection = None;
    }

    pub(super) fn position(&self) -> NodePosition {
        NodePosition { endpoint: self.next, address: self.current().address_index }
    }

    pub(super) fn move_to(&mut self, node: NodePosition) {
        self.endpoints[self.next].address_index = 0;
        self.next = node.endpoint;
        self.endpoints[self.next].address_index = node.address;
    }

    /// Moves to the endpoint's next address, or else to the next endpoint.
    pub(super) fn move_on(&mut self) {
        let NodePosition { endpoint, address } = self.position();
        if address + 1 < self.current().address_count() {
            self.move_to(NodePosition { endpoint, address: address + 1 });
        } else {
            self.move_to(NodePosition { endpoint: (endpoint + 1) % self.endpoints.len(), address: 0 });
        }
        self.connection = None;
    }

    /// Reads the access file after a failed attempt. Returns whether the client has other credentials or
    /// nodes now. A file that cannot be read may just be being replaced.
    pub(super) fn read_access_file_again(
        &mut self,
        host: &dyn Host,
        is_denied: bool,
        has_open: bool,
    ) -> bool {
        // An open attempt knows its node by the position in the list.
        let may_change_nodes = self.file_nodes.is_some() && !has_open;
        if !is_denied && !may_change_nodes {
            return false;
        }
        let Some(path) = &self.access_path else { return false };
        let Some(file) = host.read_access_file(path) else { return false };

        let mut has_changed = false;
        if may_change_nodes {
            has_changed = self.take_nodes_of(host, &file);
        }
        if is_denied && self.current().access.as_ref() != Some(&file) {
            for endpoint in &mut self.endpoints {
                endpoint.access = Some(file.clone());
            }
            has_changed = true;
        }
        has_changed
    }

    /// Replaces the endpoints if the file names other nodes now. Returns whether it did.
    fn take_nodes_of(&mut self, host: &dyn Host, file: &AccessFile) -> bool {
        let nodes = file_nodes(host, file);
        if nodes.is_empty() || self.file_nodes.as_ref() == Some(&nodes) {
            return false;
        }
        let Ok(endpoints) = parse_endpoints(&nodes, self.current().access.as_ref()) else { return false };

        self.endpoints = endpoints;
        self.file_nodes = Some(nodes);
        self.next = 0;
        self.connection = None;
        true
    }
}

/// The endpoints for these nodes, or the default one if there are none.
fn parse_endpoints(nodes: &[String], file: Option<&AccessFile>) -> Result<Vec<Endpoint>, Error> {
    if nodes.is_empty() {
        return Ok(vec![Endpoint::parse(ENDPOINT_DEFAULT, file.cloned())?]);
    }
    nodes.iter().map(|node| Endpoint::parse(node, file.cloned())).collect()
}
