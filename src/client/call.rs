//! `Client`, which knows the nodes, and `Call`, which sends requests through a client under one retry policy.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::client::error::Error;
use crate::client::host::{BootTime, Host};
use crate::client::observer::{Observer, Silent};
use crate::client::transport::endpoint::{Endpoint, remote_hosts};
use crate::client::transport::nodes::Nodes;
use crate::client::transport::retry::RetryPolicy;
use crate::client::write_count::WriteCount;
use crate::common::secrets::AccessFile;

/// The user's settings for a client: nodes, credentials and timeout.
#[derive(Clone, Debug, Default)]
pub struct ClientSetup {
    /// The only nodes to use. If empty, the client uses the nodes in the access file, or else the default address.
    pub endpoints: Vec<String>,
    pub access: Option<AccessFile>,
    /// The path of the access file. The client reads it again when the credentials or nodes in `access` stop working.
    pub access_path: Option<PathBuf>,
    /// How long a request is retried, unless its call says otherwise.
    pub timeout: Duration,
}

/// A blocking client for one cluster. It knows the nodes, and remembers which of them answered last.
#[derive(Debug)]
pub struct Client {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) nodes: Nodes,
    pub(super) observer: Arc<dyn Observer>,
    /// Counts the writes that may have changed the cluster. Shared with all clients that are derived from this one.
    pub(crate) writes: Arc<WriteCount>,
    /// Whether a node has ever accepted this client's token.
    pub(super) was_accepted: bool,
    /// How many streams of a watch in a row have stalled in the middle of an event or a listing.
    pub(super) watch_stalls: u32,
    /// Prints a warning, such as that a second cluster was found. Unlike `observer`, every derived client inherits it.
    pub(crate) warn: fn(&str),
    /// Whether writes ask for a history even of keys with a time to live.
    pub(super) asks_for_records: bool,
    timeout: Duration,
}

impl Client {
    /// Creates a client without sending a request. Fails if an endpoint is malformed.
    pub fn new(host: Arc<dyn Host>, setup: ClientSetup) -> Result<Client, Error> {
        let nodes = Nodes::new(&*host, &setup.endpoints, setup.access.as_ref(), setup.access_path)?;
        Ok(Client {
            host,
            nodes,
            observer: Arc::new(Silent),
            was_accepted: false,
            writes: Arc::default(),
            watch_stalls: 0,
            warn: |_| {},
            asks_for_records: false,
            timeout: setup.timeout,
        })
    }

    /// A call that retries each request for the client's timeout.
    pub fn call(&mut self) -> Call<'_> {
        Call { policy: RetryPolicy::within(self.timeout), client: self, is_cancelled: &|| false }
    }

    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    #[must_use]
    pub fn host(&self) -> &dyn Host {
        &*self.host
    }

    /// How many times the client has given up on its cluster and switched to another, such as one restored from a
    /// backup. Revisions from before a switch mean nothing in the new cluster.
    #[must_use]
    pub(crate) fn cluster_switches(&self) -> u32 {
        self.nodes.cluster_switches()
    }

    /// Lets the client switch even to a cluster that was neither restored nor recovered. The cache does not follow, so
    /// later commands still refuse that cluster.
    pub(crate) fn accepting_any_cluster(mut self) -> Client {
        self.nodes.cluster.accept_any();
        self
    }

    /// Whether the client's own cluster failed to serve the last request, while a different cluster answered at one of
    /// the known addresses, as after a restore. A call with a longer timeout would switch to that cluster.
    pub(crate) fn may_switch_soon(&self) -> bool {
        self.nodes.has_successor()
    }

    /// Whether any client of this command has reached another cluster that may have replaced the expected one, as after
    /// a restore.
    pub(crate) fn has_met_successor(&self) -> bool {
        self.nodes.has_met_successor()
    }

    /// How long the client's cluster must be unavailable before the client switches to another cluster. A call with a
    /// short timeout does not shorten this time. If it did, a monitoring check during an election could switch its host
    /// to a restored copy of the cluster.
    pub(super) fn cluster_switch_delay(&self) -> Duration {
        self.timeout / 2
    }

    /// Lets all further writes ask for a history even of keys with a time to live. That suits the changes of a person,
    /// and not those of a lock.
    pub(crate) fn ask_for_records(&mut self) {
        self.asks_for_records = true;
    }

    pub(crate) fn report_to(&mut self, observer: impl Observer + 'static) {
        self.observer = Arc::new(observer);
    }

    /// Creates an independent client for the same nodes, for background requests. It does not report long waits.
    pub(crate) fn another(&self) -> Client {
        Client { observer: Arc::new(Silent), was_accepted: false, ..self.sibling() }
    }

    /// Creates a client for the same nodes with its own connection and the same observer, for parallel work.
    #[must_use]
    pub fn sibling(&self) -> Client {
        Client {
            host: Arc::clone(&self.host),
            nodes: self.nodes.without_connection(),
            observer: Arc::clone(&self.observer),
            writes: Arc::clone(&self.writes),
            was_accepted: self.was_accepted,
            watch_stalls: 0,
            warn: self.warn,
            asks_for_records: self.asks_for_records,
            timeout: self.timeout,
        }
    }

    /// Creates a client that asks only the node at `address`, in the same cluster. The node's certificate may also be
    /// issued to `host_name`, or to any node that this client knows.
    pub(crate) fn for_node(&self, address: &str, host_name: Option<&str>) -> Result<Client, Error> {
        let mut endpoint = self.endpoint().for_node(address)?;
        endpoint.other_names = remote_hosts(self.nodes.endpoints());
        endpoint.other_names.extend(host_name.map(String::from));
        Ok(Client { nodes: self.nodes.only(endpoint), ..self.sibling() })
    }

    /// Accepts these host names in the certificate of a local node, because no public CA certifies 127.0.0.1.
    pub(crate) fn accept_local_names(&mut self, names: &[String]) {
        self.nodes.accept_local_names(names);
    }

    /// Creates one independent client per node, each of which asks only that node.
    pub(crate) fn for_each_node(&self) -> Vec<Client> {
        let for_one = |endpoint| Client { nodes: self.nodes.only(endpoint), ..self.another() };
        self.endpoints().into_iter().map(for_one).collect()
    }

    /// The node to try next. After a reply, it is the node that has sent it.
    pub(crate) fn endpoint(&self) -> &Endpoint {
        self.nodes.current()
    }

    /// The endpoints in use, with each node listed once.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.nodes.distinct()
    }

    pub(crate) fn access_path(&self) -> Option<&Path> {
        self.nodes.access_path()
    }

    /// Closes the connection. Call this before a long pause: otherwise the node might close the idle connection just as
    /// the next request is sent, and that request's outcome would be unknown.
    pub(crate) fn disconnect(&mut self) {
        self.nodes.disconnect();
    }
}

/// A borrowed client with a retry policy and a cancellation check. Both apply to each request sent through it.
#[must_use]
pub struct Call<'a> {
    pub(crate) client: &'a mut Client,
    pub(crate) policy: RetryPolicy,
    is_cancelled: &'a dyn Fn() -> bool,
}

impl<'a> Call<'a> {
    /// Retries each request for `timeout`.
    pub fn within(mut self, timeout: Duration) -> Call<'a> {
        self.policy.timeout = timeout;
        self
    }

    /// Ends all retries at `deadline`. Each request still gets one attempt.
    pub fn before(mut self, deadline: BootTime) -> Call<'a> {
        self.policy.at_most_until = deadline;
        self
    }

    /// Asks each node only once.
    pub fn single_round(mut self) -> Call<'a> {
        self.policy.is_single_round = true;
        self
    }

    /// Restricts the call to the cluster that served this client's last request. The call never switches to another
    /// cluster, even as a last resort.
    pub(crate) fn in_same_cluster(mut self) -> Call<'a> {
        self.policy.keeps_cluster = true;
        self
    }

    /// Retries without a time limit. Once the usual timeout has passed, the observer can report an outage.
    pub fn endless(mut self) -> Call<'a> {
        self.policy.outlast_outages(None);
        self
    }

    /// Makes the call cancellable: it fails soon after `is_cancelled` returns true.
    pub fn unless(self, is_cancelled: &'a dyn Fn() -> bool) -> Call<'a> {
        Call { is_cancelled, ..self }
    }

    pub(super) fn is_cancelled(&self) -> bool {
        (self.is_cancelled)()
    }

    pub(crate) fn host(&self) -> &dyn Host {
        self.client.host()
    }

    pub(crate) fn now(&self) -> BootTime {
        self.host().now()
    }

    /// Whether there is a deadline, and it has passed.
    pub(super) fn is_overdue(&self, deadline: Option<BootTime>) -> bool {
        deadline.is_some_and(|deadline| self.host().has_passed(deadline))
    }
}
