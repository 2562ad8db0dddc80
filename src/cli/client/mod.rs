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
//! of a host name counts as a node.

pub(crate) mod attempt;
pub(crate) mod connection;
pub(crate) mod endpoint;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod retry;
pub(crate) mod wait_notice;

use std::io::ErrorKind;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::cli::client::attempt::{Attempt, AttemptError, NodePosition, OpenAttempt, take_ended};
use crate::cli::client::connection::{CONNECT_TIMEOUT, Connection, ReplyHead};
use crate::cli::client::endpoint::{ENDPOINT_DEFAULT, Endpoint};
use crate::cli::client::reply::{Reply, UNAUTHORIZED};
use crate::cli::client::request::{Request, in_millis};
use crate::cli::client::retry::RetryState;
use crate::cli::client::wait_notice::{PendingNotice, WaitNotice};
use crate::cli::duration::duration;
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::secrets::AccessFile;

/// Longest single long-poll request, so that the client notices a dead node.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Pause between two rounds over all nodes, and after a broken stream.
const PAUSE: Duration = Duration::from_millis(100);
/// The same pause while all nodes refuse the token, and the client waits for a new access file.
const TOKEN_PAUSE: Duration = Duration::from_millis(500);
/// A connection that was idle for longer is not reused: a router may have dropped its state, so no reply
/// would come.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A timeout that is never reached.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The options that all client commands share.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClientOptions {
    /// Nodes to try, in this order
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = ENDPOINT_DEFAULT)]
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
    /// Each node is asked only once.
    pub(crate) is_single_round: bool,
    /// The access file, which is read again when it stops working.
    access_path: Option<PathBuf>,
    /// A node has accepted the token.
    was_accepted: bool,
    /// A write failed with an unknown outcome.
    pub(crate) is_in_doubt: bool,
    pub(crate) notice: WaitNotice,
}

/// One request while its attempts go on.
struct Exchange<'a> {
    request: &'a Request,
    retry: RetryState,
    /// The attempts that wait for a reply.
    open: Vec<OpenAttempt>,
    /// The latest attempt while it is open. Its end makes the next one due.
    latest: Option<Attempt>,
    /// When the next attempt begins.
    next_at: BootTime,
    /// The first attempt has begun. It does so even if the timeout is zero.
    has_begun: bool,
    /// The next attempt goes to the next node, not to the current one.
    moves_on: bool,
    /// Since when the nodes refuse a token that has worked before.
    token_refused_at: Option<BootTime>,
}

impl<'a> Exchange<'a> {
    fn new(request: &'a Request, retry: RetryState) -> Exchange<'a> {
        Exchange {
            request,
            retry,
            open: Vec::new(),
            latest: None,
            next_at: BootTime::default(),
            has_begun: false,
            moves_on: false,
            token_refused_at: None,
        }
    }

    /// Whether attempts still wait for their replies.
    fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Puts the most useful error so far into the notice for the user.
    fn report_error(&self, notice: &PendingNotice) {
        notice.on_error(self.retry.reason_endpoint(), self.retry.reason(self.has_open()));
    }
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
        let endpoints = options.endpoint.iter().map(|text| Endpoint::parse(text, file.cloned()));
        let endpoints = endpoints.collect::<Result<_, _>>()?;
        Ok(Client::at(endpoints, options.timeout))
    }

    fn at(endpoints: Vec<Endpoint>, timeout: Duration) -> Client {
        Client {
            endpoints,
            next: 0,
            connection: None,
            reuse_until: BootTime::default(),
            timeout,
            retry_until: BootTime::default(),
            is_single_round: false,
            access_path: None,
            was_accepted: false,
            is_in_doubt: false,
            notice: WaitNotice::default(),
        }
    }

    /// An independent client for the same nodes, for parallel requests.
    pub(crate) fn another(&self) -> Client {
        let access_path = self.access_path.clone();
        Client { access_path, next: self.next, ..Client::at(self.endpoints.clone(), self.timeout) }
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

    /// Retries each request at least until `end`.
    pub(crate) fn retry_until(&mut self, end: BootTime) {
        self.retry_until = end;
    }

    /// Whether [`Client::retry_forever`] or [`Client::retry_until`] is in effect.
    pub(crate) fn outlasts_outages(&self) -> bool {
        !self.retry_until.has_passed()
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
        self.connection = connection.filter(Connection::is_reusable);
        self.reuse_until = BootTime::now() + IDLE_MAX;
        Ok(reply)
    }

    /// Like [`Client::fetch`], but an error reply is a failure.
    pub(crate) fn execute(&mut self, request: &Request) -> Result<Reply, Failure> {
        let reply = self.fetch(request)?;
        if reply.is_success() { Ok(reply) } else { Err(reply.into_failure()) }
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
        let (reply, connection) = self.ask(request, true, &|| false)?;
        if reply.head.status == 200
            && let Some(connection) = connection
        {
            connection.set_silence(silence).map_err(Failure::failed)?;
            return Ok((reply.head, connection));
        }
        Err(reply.into_failure())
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

    /// The retry loop. Returns the first final reply, with its connection. With `is_stream`, the body of a
    /// successful reply is left unread.
    fn ask(
        &mut self,
        request: &Request,
        is_stream: bool,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<(Reply, Option<Connection>), Failure> {
        let retry = RetryState::new(request, self.timeout, self.retry_until);
        let mut exchange = Exchange::new(request, retry);
        let waiting = self.notice.wait(request.wait);
        while !is_cancelled() {
            let next_at = self.next_attempt_at(&exchange);
            if next_at.is_none() && exchange.open.is_empty() {
                break;
            }

            if let Some(mut ended) = take_ended(&mut exchange.open, next_at) {
                let result = ended.receive(is_stream).map_err(AttemptError::Unknown);
                if let Some(reply) = self.end_attempt(&mut exchange, ended.attempt, result) {
                    self.move_to(ended.attempt.node);
                    if reply.head.status != UNAUTHORIZED {
                        self.was_accepted = true;
                    }
                    self.notice.on_reply();
                    return Ok((reply, Some(ended.connection)));
                }
                exchange.report_error(&waiting);
            } else if self.next_attempt_at(&exchange).is_some_and(BootTime::has_passed) {
                self.choose_node(&mut exchange);
                waiting.on_attempt(self.endpoint());
                let is_sent = self.begin_attempt(&mut exchange);
                if !is_sent {
                    exchange.report_error(&waiting);
                }
            }
            let is_refused = self.check_refusal(&mut exchange);
            if is_refused {
                break;
            }
        }

        let refusal = self.give_up(&exchange)?;
        Ok((refusal, None))
    }

    /// When the next attempt begins. `None`: there is no time for another one.
    fn next_attempt_at(&self, exchange: &Exchange<'_>) -> Option<BootTime> {
        let Exchange { retry, next_at, .. } = exchange;
        let begins_at = BootTime::now().max(*next_at);
        let is_too_late = exchange.has_begun && retry.end() <= begins_at;
        let has_asked_all = self.is_single_round && retry.count >= self.node_count();
        if is_too_late || has_asked_all {
            return None;
        }
        Some(*next_at)
    }

    /// Selects the node for the attempt that is due.
    fn choose_node(&mut self, exchange: &mut Exchange<'_>) {
        if let Some(slow) = exchange.latest {
            let waited = slow.begun.elapsed().saturating_sub(exchange.request.wait);
            exchange.retry.on_slow(slow.node, waited);
            exchange.latest = None;
        }
        if exchange.moves_on {
            self.move_on();
        }
        exchange.moves_on = true;
    }

    /// Sends the request to the current node. Returns whether it was sent.
    fn begin_attempt(&mut self, exchange: &mut Exchange<'_>) -> bool {
        let reused = self.take_idle_connection();
        let attempt = Attempt { node: self.position(), begun: BootTime::now(), is_reused: reused.is_some() };
        exchange.latest = Some(attempt);
        exchange.has_begun = true;

        let sent = self.send(exchange, attempt, reused);
        exchange.retry.count += 1;
        if let Err(error) = sent {
            self.end_attempt(exchange, attempt, Err(error));
            return false;
        }
        true
    }

    /// The connection of the last request, unless it was idle for too long or the node has closed it.
    fn take_idle_connection(&mut self) -> Option<Connection> {
        let mut connection = self.connection.take()?;
        if self.reuse_until.has_passed() || connection.has_input() {
            return None;
        }
        Some(connection)
    }

    fn send(
        &self,
        exchange: &mut Exchange<'_>,
        attempt: Attempt,
        reused: Option<Connection>,
    ) -> Result<(), AttemptError> {
        let endpoint = self.endpoint();
        // The number of nodes may change with the lookup.
        let times = || exchange.retry.times(exchange.request, self.node_count());
        let mut connection = match reused {
            Some(connection) => connection,
            None => {
                let lookup_timeout = times().connect.min(CONNECT_TIMEOUT);
                endpoint.look_up(lookup_timeout).map_err(AttemptError::NotSent)?;
                Connection::open_current(endpoint, times().connect).map_err(AttemptError::NotSent)?
            }
        };

        let times = times();
        connection
            .send(endpoint, exchange.request, times.node, times.silence)
            .map_err(AttemptError::Unknown)?;
        exchange.next_at = BootTime::now() + times.patience;
        let ends_at = BootTime::now() + times.reply;
        exchange.open.push(OpenAttempt { attempt, connection, ends_at });
        Ok(())
    }

    /// Records the result of an attempt. Returns the reply if it is final.
    fn end_attempt(
        &mut self,
        exchange: &mut Exchange<'_>,
        attempt: Attempt,
        result: Result<Reply, AttemptError>,
    ) -> Option<Reply> {
        let endpoint = &self.endpoints[attempt.node.endpoint];
        let is_denied = match &result {
            Ok(reply) => reply.head.status == UNAUTHORIZED,
            // TLS reports a key that is not pinned as invalid data.
            Err(AttemptError::NotSent(error)) => error.kind() == ErrorKind::InvalidData,
            Err(AttemptError::Unknown(_)) => false,
        };
        let is_broken =
            matches!(&result, Err(AttemptError::Unknown(error)) if error.kind() != ErrorKind::WouldBlock);

        match result {
            Ok(reply) => {
                let has_open = exchange.has_open();
                if let Some(reply) = exchange.retry.on_reply(attempt, endpoint, reply, has_open) {
                    return Some(reply);
                }
            }
            Err(error) => exchange.retry.on_error(attempt, endpoint, &error),
        }

        let mut has_new_access = false;
        if is_denied {
            has_new_access = self.read_access_file_again();
        }
        if has_new_access {
            exchange.retry.forget_refusals();
        }
        if exchange.latest == Some(attempt) {
            let is_node_blameless = has_new_access || (attempt.is_reused && is_broken);
            self.plan_next_attempt(exchange, is_node_blameless);
        }
        None
    }

    /// Decides when and where the next attempt goes, after the latest one has failed.
    fn plan_next_attempt(&self, exchange: &mut Exchange<'_>, repeats_node: bool) {
        exchange.latest = None;
        exchange.next_at = BootTime::now();
        if repeats_node {
            exchange.moves_on = false;
            exchange.retry.count -= 1;
        } else if exchange.retry.count.is_multiple_of(self.node_count()) {
            let pause = if exchange.token_refused_at.is_some() { TOKEN_PAUSE } else { PAUSE };
            exchange.next_at = BootTime::now() + pause;
        }
    }

    /// Returns whether the access file has changed. One that cannot be read may just be being replaced.
    fn read_access_file_again(&mut self) -> bool {
        let Some(path) = &self.access_path else { return false };
        let Ok(file) = AccessFile::read(path) else { return false };
        if self.endpoint().access.as_ref() == Some(&file) {
            return false;
        }
        for endpoint in &mut self.endpoints {
            endpoint.access = Some(file.clone());
        }
        true
    }

    /// Whether the nodes have refused the request. A token that has worked may have been replaced, and its
    /// new file gets the timeout to arrive.
    fn check_refusal(&self, exchange: &mut Exchange<'_>) -> bool {
        let refusal = exchange.retry.final_refusal(self.node_count(), exchange.has_open());
        let Some(refusal) = refusal else { return false };
        let may_get_new_token = self.was_accepted && self.access_path.is_some();
        if refusal.head.status != UNAUTHORIZED || !may_get_new_token {
            return true;
        }

        let refused_at = exchange.token_refused_at.get_or_insert_with(BootTime::now);
        refused_at.elapsed() >= self.timeout
    }

    /// The result of a request that no node has done: their refusal, or else a failure.
    fn give_up(&mut self, exchange: &Exchange<'_>) -> Result<Reply, Failure> {
        let has_open = exchange.has_open();
        if let Some(refusal) = exchange.retry.final_refusal(self.node_count(), has_open) {
            self.notice.on_reply();
            return Ok(refusal.clone());
        }

        self.move_on();
        if exchange.retry.is_in_doubt(has_open) {
            self.is_in_doubt = true;
        }
        Err(exchange.retry.failure(has_open))
    }
}

#[cfg(test)]
mod tests;
