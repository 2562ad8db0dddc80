//! The nodes that a client knows, the one to try next, and the connection to it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::client::error::Error;
use crate::client::host::{BootTime, Host};
use crate::client::transport::attempt::NodePosition;
use crate::client::transport::connection::Connection;
use crate::client::transport::endpoint::{Endpoint, EndpointSource};
use crate::client::transport::file_nodes::FileNodes;
use crate::client::transport::known_cluster::KnownCluster;
use crate::client::transport::reply::Reply;
use crate::common::secrets::AccessFile;

/// A connection that was idle for longer is not reused: a router may have dropped its state, so no reply
/// would come.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The timeout for resolving the host name of a node that has failed. It is short because no other node is tried
/// meanwhile. A result that comes later is used in the next round over the nodes.
const ALIAS_LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);

/// How long this client must see an outage itself before it adds the outage that earlier commands recorded in the
/// cache. Without this minimum, an old record and one leader election could make the client switch to a restored copy
/// of the cluster.
const OWN_OUTAGE_MIN: Duration = Duration::from_millis(1_500);

/// The nodes that a client knows, the one to try next, and the idle connection to it.
#[derive(Debug)]
pub(crate) struct Nodes {
    /// The known endpoints, in the order in which they are tried. Never empty.
    endpoints: Vec<Endpoint>,
    /// Index of the endpoint to try next.
    next: usize,
    /// An open connection to the endpoint at `next`, left from the last request.
    connection: Option<Connection>,
    /// `connection` may be reused until this time.
    pub(super) reuse_until: BootTime,
    /// The path of the access file, which is read again when its credentials or nodes stop working.
    access_path: Option<PathBuf>,
    /// The nodes from the access file and the cluster, from which `endpoints` is built. `None` if the user has named
    /// the endpoints.
    file_nodes: Option<FileNodes>,
    /// Whether former members are tried too, because the current members have failed in this request. Until then they
    /// are skipped, so that a host that was removed and switched off costs no time.
    pub(super) tries_former: bool,
    pub(crate) cluster: KnownCluster,
    /// How long the last connect or reply took.
    pub(super) usual_time: Duration,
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
            let endpoints = named.iter().map(|node| Endpoint::parse(node, file.cloned()));
            return Ok(Nodes { access_path, ..Nodes::fixed(endpoints.collect::<Result<_, _>>()?) });
        }

        let nodes = match file {
            Some(file) => FileNodes::new(host, file)
                .map_err(|error| Error::invalid(format!("in the access file, {error}")))?,
            None => FileNodes::default(),
        };
        let endpoints = nodes.endpoints(file);
        let cluster = KnownCluster::new(nodes.cluster(), nodes.first_cluster());
        let mut nodes = Nodes { access_path, file_nodes: Some(nodes), cluster, ..Nodes::fixed(endpoints) };
        nodes.expect_cluster();
        Ok(nodes)
    }

    /// Creates the node list for a client that asks only `endpoint`, and expects the same cluster as this client.
    pub(crate) fn only(&self, endpoint: Endpoint) -> Nodes {
        Nodes { cluster: self.cluster.follower(), ..Nodes::fixed(vec![endpoint]) }
    }

    pub(crate) fn fixed(endpoints: Vec<Endpoint>) -> Nodes {
        Nodes {
            endpoints,
            next: 0,
            connection: None,
            reuse_until: BootTime::default(),
            access_path: None,
            file_nodes: None,
            tries_former: false,
            cluster: KnownCluster::default(),
            usual_time: Duration::ZERO,
        }
    }

    /// Copies the node list for another client, without the open connection.
    pub(crate) fn without_connection(&self) -> Nodes {
        Nodes {
            next: self.next,
            usual_time: self.usual_time,
            access_path: self.access_path.clone(),
            file_nodes: self.file_nodes.clone(),
            cluster: self.cluster.sibling(),
            ..Nodes::fixed(self.endpoints.clone())
        }
    }

    pub(crate) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Accepts these host names in the certificate of a local node.
    pub(crate) fn accept_local_names(&mut self, names: &[String]) {
        for endpoint in self.endpoints.iter_mut().filter(|endpoint| endpoint.is_local()) {
            endpoint.other_names.extend_from_slice(names);
        }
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
        self.endpoints.iter().filter(|endpoint| self.is_in_use(endpoint)).map(Endpoint::address_count).sum()
    }

    fn is_in_use(&self, endpoint: &Endpoint) -> bool {
        endpoint.address_count() > 0 && (self.tries_former || endpoint.source != EndpointSource::Former)
    }

    /// Whether some endpoints are tried only after a failure: former members, and the host names of nodes.
    pub(super) fn has_reserve(&self) -> bool {
        self.endpoints.iter().any(|endpoint| !self.is_in_use(endpoint))
    }

    /// The endpoints in use, with each node listed once, for a caller with connections of its own.
    pub(crate) fn distinct(&self) -> Vec<Endpoint> {
        self.endpoints.iter().filter(|endpoint| self.is_in_use(endpoint)).cloned().collect()
    }

    /// The endpoint of a client that knows only one node.
    pub(crate) fn only_endpoint(&self) -> Option<&Endpoint> {
        let mut in_use = self.endpoints.iter().filter(|endpoint| self.is_in_use(endpoint));
        let first = in_use.next()?;
        if first.has_several_hosts() || in_use.any(|other| !other.is_at(first)) {
            return None;
        }
        Some(first)
    }

    /// Prepares for a new request: applies the members and the cluster ID learned so far. If a former member has
    /// answered last, the client stays with it.
    pub(super) fn begin_request(&mut self) {
        self.update_endpoints();
        self.expect_cluster();
        self.tries_former = self.current().source == EndpointSource::Former;
    }

    pub(crate) fn cluster_switches(&self) -> u32 {
        self.cluster.switches()
    }

    pub(crate) fn has_successor(&self) -> bool {
        self.cluster.has_successor()
    }

    pub(crate) fn has_met_successor(&self) -> bool {
        self.cluster.has_met_successor()
    }

    pub(super) fn on_reply(&mut self, host: &dyn Host, reply: &Reply) {
        if self.cluster.on_reply(&reply.head)
            && let Some(nodes) = &mut self.file_nodes
        {
            nodes.clear_silence(host, self.cluster.has_outage() || self.cluster.has_met_successor());
        }
    }

    /// Records a failed or slow attempt. Returns the length of the cluster's outage, which may include the part that
    /// earlier commands have recorded in the cache.
    pub(super) fn on_failure(&mut self, host: &dyn Host, now: BootTime) -> Duration {
        let outage = self.cluster.on_failure(now);
        if outage >= OWN_OUTAGE_MIN
            && self.cluster.has_successor()
            && self.cluster.is_silent()
            && let Some(nodes) = &self.file_nodes
            && let Some(silence) = nodes.mark_silence(host, outage)
        {
            return outage.max(silence);
        }
        outage
    }

    fn expect_cluster(&mut self) {
        for endpoint in &mut self.endpoints {
            endpoint.expected_cluster = self.cluster.id();
            endpoint.other_cluster = None;
        }
    }

    /// Lets another cluster answer, as a last resort. At each endpoint where a replacement of the cluster has refused,
    /// requests name that replacement instead. Returns whether a node that has refused may accept the request now.
    pub(super) fn accept_other_cluster(&mut self) -> bool {
        if !self.cluster.may_switch() {
            return false;
        }

        let mut has_changed = false;
        for endpoint in &mut self.endpoints {
            let is_news =
                endpoint.other_cluster.is_some() && endpoint.other_cluster != endpoint.expected_cluster;
            if is_news && endpoint.may_be_successor() {
                endpoint.expected_cluster = endpoint.other_cluster;
                has_changed = true;
            }
        }
        has_changed
    }

    /// Records that a node has refused because it is in another cluster. Returns whether that cluster has replaced the
    /// client's.
    pub(super) fn on_other_cluster(
        &mut self,
        node: NodePosition,
        refusal: &Reply,
        now: BootTime,
        patience: Duration,
    ) -> bool {
        let members = refusal.head.header("keva-members").unwrap_or_default();
        let lists_known_host = self.has_host_in(members);
        let endpoint = &mut self.endpoints[node.endpoint];
        endpoint.lists_known_host = lists_known_host;
        endpoint.other_cluster = self.cluster.on_refusal(&refusal.head);
        self.cluster.on_other_cluster(endpoint, node.address, now, patience)
    }

    pub(super) fn endpoint_mut(&mut self, node: NodePosition) -> &mut Endpoint {
        &mut self.endpoints[node.endpoint]
    }

    /// The alternate nodes that may get the request while `node` is slow, in the order in which they are tried.
    pub(super) fn alternates_of(&self, node: NodePosition) -> Vec<NodePosition> {
        let mut alternates = Vec::new();
        for (position, endpoint) in self.endpoints.iter().enumerate() {
            // It is only a guess that this node belongs to the file's cluster.
            let is_guess = position > 0 && endpoint.source == EndpointSource::Guessed;
            if self.is_in_use(endpoint) && !is_guess {
                alternates.extend(
                    (0..endpoint.address_count()).map(|address| NodePosition { endpoint: position, address }),
                );
            }
        }
        alternates.retain(|other| *other != node);
        alternates.sort_by_key(|other| *other < node);
        alternates
    }

    /// Resolves the host name of this endpoint's node, if it has one, to find out whether its IP address has changed.
    pub(super) fn look_up_name_of(&mut self, host: &dyn Host, endpoint: usize) {
        if let [node, name, ..] = &mut self.endpoints[endpoint..]
            && let Some(ip) = node.ip()
            && name.is_alias
        {
            name.look_up_alias(host, ip, ALIAS_LOOKUP_TIMEOUT);
        }
    }

    /// Records the list of members that the current node has sent. The list is used once no attempt is in progress.
    pub(crate) fn learn(&mut self, host: &dyn Host, members: &str) {
        if let Some(nodes) = &mut self.file_nodes {
            nodes.learn(host, members, &self.endpoints[self.next]);
        }
    }

    /// Records the cluster ID and members from a reply of the current node. From then on, requests name that cluster
    /// at every endpoint. Returns a warning for the user if there may be a second cluster.
    pub(super) fn learn_from(&mut self, host: &dyn Host, reply: &Reply) -> Option<String> {
        if !reply.shows_life() || reply.is_other_cluster() {
            return None;
        }
        let mut doubt = None;
        if let Some(members) = reply.head.header("keva-members") {
            doubt = self.doubt_first_reply(members);
            self.learn(host, members);
        }
        let warning = self.cluster.on_served(&self.endpoints[self.next], &reply.head, host.now());
        self.expect_cluster();
        warning.or(doubt)
    }

    /// Returns a warning if the client may have reached the wrong cluster: its first reply came from the default local
    /// address, which it only guessed, and no member there is a host of the access file. The client has no cluster ID
    /// to compare yet, so a restored copy on that port would otherwise answer every command unnoticed.
    fn doubt_first_reply(&self, members: &str) -> Option<String> {
        let is_first_guess = self.cluster.id().is_none() && self.current().source == EndpointSource::Guessed;
        if !is_first_guess || self.has_host_in(members) || !self.cluster.may_warn() {
            return None;
        }
        Some(format!(
            "keva uses the cluster at {}, although the access file names none of its hosts; if that cluster \
             is only a copy, stop it, or move it to another port",
            self.current()
        ))
    }

    fn has_host_in(&self, members: &str) -> bool {
        self.file_nodes.as_ref().is_some_and(|nodes| nodes.has_host_in(members))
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
            // The first endpoint is always in use.
            let mut later = endpoint + 1..self.endpoints.len();
            let next = later.find(|other| self.is_in_use(&self.endpoints[*other]));
            self.move_to(NodePosition { endpoint: next.unwrap_or(0), address: 0 });
        }
        self.connection = None;
    }

    /// Reads the access file after a failed attempt. Returns whether the client has other credentials or nodes now. An
    /// unreadable file is no error, because another program may be replacing it.
    pub(super) fn read_access_file_again(
        &mut self,
        host: &dyn Host,
        is_denied: bool,
        has_open: bool,
    ) -> bool {
        let may_change_nodes = self.file_nodes.is_some() && !has_open;
        if !is_denied && !may_change_nodes {
            return false;
        }
        let file = self.access_path.as_ref().and_then(|path| host.read_access_file(path));
        let Some(file) = file else { return may_change_nodes && self.update_endpoints() };

        let mut has_changed = false;
        if may_change_nodes && let Some(nodes) = &mut self.file_nodes {
            nodes.reload(host, &file);
            has_changed = self.update_endpoints();
        }
        if is_denied && self.current().access.as_ref() != Some(&file) {
            for endpoint in &mut self.endpoints {
                endpoint.access = Some(file.clone());
            }
            has_changed = true;
        }
        has_changed
    }

    /// Replaces the endpoints if the access file or the cluster names other nodes now. Returns whether it did. No
    /// attempt may be open, because an attempt identifies its node by an index in the list.
    fn update_endpoints(&mut self) -> bool {
        let Some(nodes) = &self.file_nodes else { return false };
        let mut endpoints = nodes.endpoints(self.current().access.as_ref());
        let is_same = |(new, old): (&Endpoint, &Endpoint)| new.is_same_entry(old);
        if endpoints.len() == self.endpoints.len() && endpoints.iter().zip(&self.endpoints).all(is_same) {
            return false;
        }

        // A connection that works stays in use.
        let current = endpoints.iter().position(|endpoint| endpoint.is_same_entry(self.current()));
        if let Some(position) = current
            && self.connection.is_some()
        {
            endpoints[position] = self.current().clone();
            self.next = position;
        } else {
            self.connection = None;
            self.next = 0;
        }
        self.endpoints = endpoints;
        self.expect_cluster();
        true
    }
}
