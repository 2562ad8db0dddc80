//! The client of the commands. It sends each request to any of the nodes, and fails over to the next one.
//!
//! ```text
//!  connection refused, or 503      ──> try the next node; the request had no effect
//!  this node refuses, as with 507  ──> try the next node; final when all reachable nodes refuse
//!  connection breaks, or 504       ──> try the next node; the outcome is unknown, but a retry is safe
//!  no reply yet                    ──> try the next node too; the first final reply counts
//!  any other reply                 ──> final
//! ```
//!
//! After all nodes have failed, the client pauses briefly and starts again, until its timeout. Each address
//! of a host name counts as a node. `exchange` has this loop, and `line` extends it to a write that waits in
//! line.

pub(crate) mod attempt;
pub(crate) mod batch;
pub(crate) mod connection;
pub(crate) mod endpoint;
mod exchange;
mod file_nodes;
pub(crate) mod line;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod retry;
pub(crate) mod wait_notice;

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::cli::client::attempt::NodePosition;
use crate::cli::client::connection::{Connection, ReplyHead};
use crate::cli::client::endpoint::{ENDPOINT_DEFAULT, Endpoint};
use crate::cli::client::file_nodes::file_nodes;
use crate::cli::client::reply::Reply;
use crate::cli::client::request::{Request, in_millis};
use crate::cli::client::wait_notice::WaitNotice;
use crate::cli::duration::duration;
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::limits::WAIT_MS_MAX;
use crate::secrets::AccessFile;

/// Longest single long-poll request, so that the client notices a dead node.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);
/// Pause between two rounds over all nodes, and after a broken stream.
const PAUSE: Duration = Duration::from_millis(100);
/// A connection that was idle for longer is not reused: a router may have dropped its state, so no reply
/// would come.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A node ends a wait in line after [`WAIT_MS_MAX`]. A second request takes over the place well before that.
const OVERLAP_AFTER: Duration = Duration::from_millis(WAIT_MS_MAX / 5 * 4);
/// A timeout that is never reached.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The options that all client commands share.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClientOptions {
    /// Nodes to try, in this order [default: those in the access file, else 127.0.0.1:8380]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    #[arg(env = "KEVA_ENDPOINT", hide_env_values = true)]
    pub(crate) endpoint: Vec<String>,

    /// Access file, created by keva access add or keva token
    #[arg(long, value_name = "FILE", env = "KEVA_ACCESS_FILE", hide_env_values = true)]
    pub(crate) access_file: Option<PathBuf>,

    /// How long to keep trying
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

impl ClientOptions {
    pub(crate) fn read_access_file(&self) -> Result<Option<AccessFile>, Failure> {
        let Some(path) = &self.access_file else { return Ok(None) };
        AccessFile::read(path).map(Some).map_err(Failure::usage)
    }
}

/// The final reply to a request for a stream.
pub(crate) enum Opened {
    /// The body is read from the connection.
    Stream(ReplyHead, Connection),
    Refused(Reply),
}

/// A client with retries and failover.
#[derive(Debug)]
pub(crate) struct Client {
    /// All known nodes.
    pub(crate) endpoints: Vec<Endpoint>,
    /// Index of the endpoint to try next.
    next: usize,
    /// An open connection to that node, left from the last request.
    connection: Option<Connection>,
    /// `connection` may be reused until this time.
    reuse_until: BootTime,
    /// How long one request is retried.
    pub(crate) timeout: Duration,
    /// Requests are retried until this time, even after their timeout.
    retry_until: BootTime,
    /// [`OVERLAP_AFTER`], except in tests.
    overlap_after: Duration,
    /// Each node is asked only once.
    pub(crate) is_single_round: bool,
    /// The access file, which is read again when it stops working.
    pub(crate) access_path: Option<PathBuf>,
    /// What `endpoints` was made of, if they are from the access file. `None`: the user has named them.
    file_nodes: Option<Vec<String>>,
    /// A node has accepted the token.
    was_accepted: bool,
    /// A write failed with an unknown outcome.
    pub(crate) is_in_doubt: bool,
    pub(crate) notice: WaitNotice,
}

impl Client {
    pub(crate) fn new(options: &ClientOptions) -> Result<Client, Failure> {
        let file = options.read_access_file()?;
        let mut client = Client::with_access(options, file.as_ref())?;
        // A pipe can be read only once.
        if let Some(path) = &options.access_file
            && path.is_file()
        {
            client.access_path = Some(path.clone());
        }
        Ok(client)
    }

    /// A client that uses `file` instead of the access file in the options.
    pub(crate) fn with_access(options: &ClientOptions, file: Option<&AccessFile>) -> Result<Client, Failure> {
        if !options.endpoint.is_empty() {
            return Ok(Client::at(parse_endpoints(&options.endpoint, file)?, options.timeout));
        }

        let nodes = file.map(file_nodes).unwrap_or_default();
        let endpoints = parse_endpoints(&nodes, file)
            .map_err(|failure| Failure::usage(format!("in the access file, {failure}")))?;
        Ok(Client { file_nodes: Some(nodes), ..Client::at(endpoints, options.timeout) })
    }

    fn at(endpoints: Vec<Endpoint>, timeout: Duration) -> Client {
        Client {
            endpoints,
            next: 0,
            connection: None,
            reuse_until: BootTime::default(),
            timeout,
            retry_until: BootTime::default(),
            overlap_after: OVERLAP_AFTER,
            is_single_round: false,
            access_path: None,
            file_nodes: None,
            was_accepted: false,
            is_in_doubt: false,
            notice: WaitNotice::default(),
        }
    }

    /// An independent client for the same nodes, for parallel requests.
    pub(crate) fn another(&self) -> Client {
        Client {
            access_path: self.access_path.clone(),
            file_nodes: self.file_nodes.clone(),
            next: self.next,
            ..Client::at(self.endpoints.clone(), self.timeout)
        }
    }

    /// Like [`Client::another`], for a share of the same work. Only one of them tells the user of a wait.
    pub(crate) fn sibling(&self) -> Client {
        Client { was_accepted: self.was_accepted, notice: self.notice.clone(), ..self.another() }
    }

    /// A client for another node of the same cluster.
    pub(crate) fn for_node(&self, address: &str, timeout: Duration) -> Result<Client, Failure> {
        let endpoint = self.endpoint().for_node(address)?;
        Ok(Client::at(vec![endpoint], timeout))
    }

    /// Retries without a limit. The timeout becomes the delay before a warning is printed.
    pub(crate) fn retry_forever(&mut self) {
        self.notice.timeout = Some(self.timeout);
        self.retry_until = BootTime::now() + FOREVER;
    }

    /// For a wait that ends at `deadline`, or never. Once a node has answered, the endpoints are right, and
    /// an outage is only more time to wait.
    pub(crate) fn outlast_outages(&mut self, deadline: Option<BootTime>) {
        match deadline {
            Some(deadline) => self.retry_until = deadline + self.timeout,
            None => self.retry_forever(),
        }
    }

    /// Whether [`Client::retry_forever`] or [`Client::outlast_outages`] leaves time for another request.
    pub(crate) fn outlasts_outages(&self) -> bool {
        self.retry_until.time_left() > self.timeout
    }

    /// Retries each request for `timeout`, and no longer.
    pub(crate) fn retry_for(&mut self, timeout: Duration) {
        self.timeout = timeout;
        self.retry_until = BootTime::default();
        self.notice.timeout = None;
    }

    /// Moves to the next node after a stream broke.
    pub(crate) fn fail_over(&mut self) {
        self.move_on();
        thread::sleep(PAUSE);
    }

    /// Closes the connection before a long pause. If the node closed it during the next request, that
    /// request's outcome would be unknown.
    pub(crate) fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Sends a request and reads the whole reply. An error that a retry cannot fix is returned as a reply.
    pub(crate) fn fetch(&mut self, request: &Request) -> Result<Reply, Failure> {
        self.fetch_unless(request, &|| false)
    }

    /// Like [`Client::fetch`], but fails soon after `is_cancelled` becomes true.
    pub(crate) fn fetch_unless(
        &mut self,
        request: &Request,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Reply, Failure> {
        let (reply, connection) = self.ask(request, false, is_cancelled)?;
        self.keep_connection(connection);
        Ok(reply)
    }

    /// Keeps the connection of a reply for the next request.
    fn keep_connection(&mut self, connection: Option<Connection>) {
        self.connection = connection.filter(Connection::is_reusable);
        self.reuse_until = BootTime::now() + IDLE_MAX;
    }

    /// Like [`Client::fetch`], but an error reply is a failure.
    pub(crate) fn execute(&mut self, request: &Request) -> Result<Reply, Failure> {
        let reply = self.fetch(request)?;
        if reply.is_success() { Ok(reply) } else { Err(reply.into_failure()) }
    }

    /// Like [`Client::execute`], for a request that needs format level 3.
    pub(crate) fn execute_at_level_3(&mut self, request: &Request) -> Result<Reply, Failure> {
        let reply = self.fetch(request)?;
        if reply.is_success() { Ok(reply) } else { Err(reply.into_upgrade_failure()) }
    }

    /// Like [`Client::execute_at_level_3`], for a request that only the root token may send. `subject` names
    /// it in the error.
    pub(crate) fn execute_as_root(&mut self, request: &Request, subject: &str) -> Result<Reply, Failure> {
        let reply = self.fetch(request)?;
        if reply.has_code("token-needed") || reply.has_code("https-needed") {
            let advice = "create its file with keva access add root, then use --access-file FILE";
            return Err(Failure::failed(format!("{subject} needs the root token: {advice}")));
        }
        if reply.is_success() { Ok(reply) } else { Err(reply.into_upgrade_failure()) }
    }

    /// Repeats a long-poll request until the status differs from `unchanged`, or the deadline passes.
    pub(crate) fn wait(
        &mut self,
        request: &Request,
        unchanged: u16,
        deadline: Option<BootTime>,
    ) -> Result<Reply, Failure> {
        loop {
            let left = deadline.map_or(WAIT_MAX, BootTime::time_left);
            // Nodes refuse a wait of zero.
            let wait = left.clamp(Duration::from_millis(1), WAIT_MAX);
            let mut request = request.clone().parameter("wait", in_millis(wait));
            request.wait = wait;
            let reply = self.fetch(&request)?;
            let is_overdue = deadline.is_some_and(BootTime::has_passed);
            if reply.head.status != unchanged || is_overdue {
                return Ok(reply);
            }
        }
    }

    /// Sends a request whose body the caller reads as a stream. `silence` is the longest pause allowed in it.
    pub(crate) fn open(
        &mut self,
        request: &Request,
        silence: Duration,
    ) -> Result<(ReplyHead, Connection), Failure> {
        match self.try_open(request, silence)? {
            Opened::Stream(head, connection) => Ok((head, connection)),
            Opened::Refused(reply) => Err(reply.into_failure()),
        }
    }

    /// Like [`Client::open`], but an error that a retry cannot fix is returned as a reply.
    pub(crate) fn try_open(&mut self, request: &Request, silence: Duration) -> Result<Opened, Failure> {
        let (reply, connection) = self.ask(request, true, &|| false)?;
        if reply.head.status == 200
            && let Some(connection) = connection
        {
            connection.set_silence(silence).map_err(Failure::failed)?;
            return Ok(Opened::Stream(reply.head, connection));
        }
        Ok(Opened::Refused(reply))
    }

    /// The node to try next.
    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.endpoints[self.next]
    }

    fn position(&self) -> NodePosition {
        NodePosition { endpoint: self.next, address: self.endpoint().address_index }
    }

    fn move_to(&mut self, node: NodePosition) {
        self.endpoints[self.next].address_index = 0;
        self.next = node.endpoint;
        self.endpoints[self.next].address_index = node.address;
    }

    /// Moves to the endpoint's next address, or else to the next endpoint.
    fn move_on(&mut self) {
        let NodePosition { endpoint, address } = self.position();
        if address + 1 < self.endpoint().address_count() {
            self.move_to(NodePosition { endpoint, address: address + 1 });
        } else {
            self.move_to(NodePosition { endpoint: (endpoint + 1) % self.endpoints.len(), address: 0 });
        }
        self.connection = None;
    }

    fn node_count(&self) -> usize {
        self.endpoints.iter().map(Endpoint::address_count).sum()
    }
}

/// The endpoints for these nodes, or the default one if there are none.
fn parse_endpoints(nodes: &[String], file: Option<&AccessFile>) -> Result<Vec<Endpoint>, Failure> {
    if nodes.is_empty() {
        return Ok(vec![Endpoint::parse(ENDPOINT_DEFAULT, file.cloned())?]);
    }
    nodes.iter().map(|node| Endpoint::parse(node, file.cloned())).collect()
}

#[cfg(test)]
mod tests;
