//! The client, and one use of it with its rules for retries.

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
use crate::secrets::AccessFile;

/// What the user has chosen.
#[derive(Clone, Debug, Default)]
pub struct ClientSetup {
    /// These nodes and no others. If empty: those of the access file, or else the default node.
    pub endpoints: Vec<String>,
    pub access: Option<AccessFile>,
    /// Where `access` is read again when it stops working.
    pub access_path: Option<PathBuf>,
    /// How long a request is retried, unless its call says otherwise.
    pub timeout: Duration,
}

/// Knows the nodes, and which of them has answered last.
#[derive(Debug)]
pub struct Client {
    pub(super) host: Arc<dyn Host>,
    pub(super) nodes: Nodes,
    pub(super) observer: Arc<dyn Observer>,
    /// Shared with all clients that are made from this one.
    pub(crate) writes: Arc<WriteCount>,
    /// A node has accepted the token.
    pub(super) was_accepted: bool,
    /// How many streams of a watch in a row have stalled in the middle of an event or a listing.
    pub(super) watch_stalls: u32,
    /// Tells the user of a second cluster. Unlike the observer, all clients of a command have it.
    pub(crate) warn: fn(&str),
    timeout: Duration,
}

impl Client {
    /// Sends no request. Fails if an endpoint is malformed.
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

    /// How often it has taken another cluster as a last resort. A revision means nothing after that.
    #[must_use]
    pub fn cluster_switches(&self) -> u32 {
        self.nodes.cluster_switches()
    }

    /// Whether the last call has failed although another cluster answers. A longer one would switch to that.
    pub(crate) fn may_switch_soon(&self) -> bool {
        self.nodes.has_successor()
    }

    /// Whether any client of this command was refused by a cluster that may have replaced its own.
    pub(crate) fn has_met_successor(&self) -> bool {
        self.nodes.has_met_successor()
    }

    /// How long its cluster must fail before it takes another one. A shorter limit of a call does not shorten
    /// this, or a monitor would lead its host to a copy during an election.
    pub(super) fn cluster_patience(&self) -> Duration {
        self.timeout / 2
    }

    pub(crate) fn report_to(&mut self, observer: impl Observer + 'static) {
        self.observer = Arc::new(observer);
    }

    /// An independent client for the same nodes, for requests on the side. It reports no waits.
    pub(crate) fn another(&self) -> Client {
        Client { observer: Arc::new(Silent), was_accepted: false, ..self.sibling() }
    }

    /// A client for a share of the same work, with the same observer.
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
            timeout: self.timeout,
        }
    }

    /// A client for one other node of the same cluster. Its certificate may have its `host_name`, or the name
    /// of any node that this client knows.
    pub(crate) fn for_node(&self, address: &str, host_name: Option<&str>) -> Result<Client, Error> {
        let mut endpoint = self.endpoint().for_node(address)?;
        endpoint.other_names = remote_hosts(self.nodes.endpoints());
        endpoint.other_names.extend(host_name.map(String::from));
        Ok(Client { nodes: self.nodes.only(endpoint), ..self.sibling() })
    }

    /// Lets the certificate of a node on this host have one of these names. No public CA certifies 127.0.0.1.
    pub(crate) fn accept_local_names(&mut self, names: &[String]) {
        self.nodes.accept_local_names(names);
    }

    /// An independent client for each single node.
    pub(crate) fn for_each_node(&self) -> Vec<Client> {
        let for_one = |endpoint| Client { nodes: self.nodes.only(endpoint), ..self.another() };
        self.endpoints().into_iter().map(for_one).collect()
    }

    /// The node to try next. After a reply, it is the node that has sent it.
    pub(crate) fn endpoint(&self) -> &Endpoint {
        self.nodes.current()
    }

    /// Each node once.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.nodes.distinct()
    }

    pub(crate) fn access_path(&self) -> Option<&Path> {
        self.nodes.access_path()
    }

    /// Closes the connection before a long pause. If the node closed it during the next request, that request's
    /// outcome would be unknown.
    pub(crate) fn disconnect(&mut self) {
        self.nodes.disconnect();
    }
}

/// A client with a retry policy and a way to cancel. They hold for each request that is sent through it.
#[must_use]
pub struct Call<'a> {
    pub(super) client: &'a mut Client,
    pub(super) policy: RetryPolicy,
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

    /// Accepts only the cluster that has served this client's last request, even as a last resort.
    pub(super) fn in_same_cluster(mut self) -> Call<'a> {
        self.policy.keeps_cluster = true;
        self
    }

    /// Retries without a limit. After the timeout, the observer learns of the outage.
    pub fn endless(mut self) -> Call<'a> {
        self.policy.outlast_outages(None);
        self
    }

    /// Fails soon after `is_cancelled` becomes true.
    pub fn unless(self, is_cancelled: &'a dyn Fn() -> bool) -> Call<'a> {
        Call { is_cancelled, ..self }
    }

    pub(super) fn is_cancelled(&self) -> bool {
        (self.is_cancelled)()
    }

    pub(super) fn host(&self) -> &dyn Host {
        self.client.host()
    }

    pub(super) fn now(&self) -> BootTime {
        self.host().now()
    }

    /// Whether there is a deadline, and it has passed.
    pub(super) fn is_overdue(&self, deadline: Option<BootTime>) -> bool {
        deadline.is_some_and(|deadline| self.host().has_passed(deadline))
    }
}
