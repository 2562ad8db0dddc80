//! The retry loop: the attempts of one request, until a reply is final or the time is up.

use std::io::ErrorKind;
use std::time::Duration;

use crate::cli::client::attempt::{Attempt, AttemptError, OpenAttempt, take_ended, wait_for_input};
use crate::cli::client::connection::{CONNECT_TIMEOUT, Connection};
use crate::cli::client::file_nodes::file_nodes;
use crate::cli::client::reply::{Reply, UNAUTHORIZED};
use crate::cli::client::request::Request;
use crate::cli::client::retry::RetryState;
use crate::cli::client::wait_notice::PendingNotice;
use crate::cli::client::{Client, PAUSE, parse_endpoints};
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::secrets::AccessFile;

/// Replaces [`PAUSE`] while all nodes refuse the token, and the client waits for a new access file.
const TOKEN_PAUSE: Duration = Duration::from_millis(500);

/// One request while its attempts go on.
pub(super) struct Exchange<'a> {
    pub(super) request: &'a Request,
    pub(super) retry: RetryState,
    /// The attempts that wait for a reply.
    open: Vec<OpenAttempt>,
    /// The latest attempt while it is open. Its end makes the next one due.
    pub(super) latest: Option<Attempt>,
    /// When the next attempt begins.
    next_at: BootTime,
    /// The first attempt has begun. It does so even if the timeout is zero.
    has_begun: bool,
    /// The next attempt goes to the next node, not to the current one.
    moves_on: bool,
    /// Since when the nodes refuse a token that has worked before.
    token_refused_at: Option<BootTime>,
    /// A connection has failed for another reason than a key that is not pinned.
    has_missed_node: bool,
}

impl<'a> Exchange<'a> {
    pub(super) fn new(request: &'a Request, retry: RetryState) -> Exchange<'a> {
        Exchange {
            request,
            retry,
            open: Vec::new(),
            latest: None,
            next_at: BootTime::default(),
            has_begun: false,
            moves_on: false,
            token_refused_at: None,
            has_missed_node: false,
        }
    }

    /// Whether attempts still wait for their replies.
    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Lets the latest attempt wait for `pause` longer before the next one begins.
    pub(super) fn delay_next_attempt(&mut self, pause: Duration) {
        self.next_at = self.next_at + pause;
    }

    /// Gives the latest attempt its whole time again, counted from the end of `pause`.
    pub(super) fn extend_latest(&mut self, pause: Duration, nodes: usize) {
        let Some(open) = self.open.iter_mut().find(|open| Some(open.attempt) == self.latest) else { return };
        let times = self.retry.times(self.request, nodes);
        self.next_at = BootTime::now() + pause + times.patience;
        open.ends_at = BootTime::now() + pause + times.reply;
    }

    /// Makes another attempt at the same node due now. The latest one stays open.
    pub(super) fn overlap_latest(&mut self) {
        self.latest = None;
        self.moves_on = false;
        self.next_at = BootTime::now();
    }

    /// Puts the most useful error so far into the notice for the user.
    fn report_error(&self, notice: &PendingNotice) {
        notice.on_error(self.retry.reason_endpoint(), self.retry.reason(self.has_open()));
    }
}

/// The state of an [`Exchange`] after one step of the retry loop.
pub(super) enum Progress {
    GoesOn,
    /// It goes on, and another attempt of this write has a place in line.
    TakenOver,
    Replied(Reply, Connection),
    /// The time is up, or the nodes have refused the request.
    Ended,
}

impl Client {
    /// The retry loop. Returns the first final reply, with its connection. With `is_stream`, the body of a
    /// successful reply is left unread.
    pub(super) fn ask(
        &mut self,
        request: &Request,
        is_stream: bool,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<(Reply, Option<Connection>), Failure> {
        let retry = RetryState::new(request, self.timeout, self.retry_until);
        let mut exchange = Exchange::new(request, retry);
        let waiting = self.notice.wait(request.wait);
        while !is_cancelled() {
            match self.step(&mut exchange, &waiting, is_stream) {
                Progress::GoesOn | Progress::TakenOver => self.wait_for_step(&exchange, None, None),
                Progress::Replied(reply, connection) => return Ok((reply, Some(connection))),
                Progress::Ended => break,
            }
        }

        let refusal = self.give_up(&exchange)?;
        Ok((refusal, None))
    }

    /// Waits a moment, until the next step has something to do. Input for `other` and the time `until` end
    /// the wait too.
    pub(super) fn wait_for_step(
        &self,
        exchange: &Exchange<'_>,
        other: Option<&OpenAttempt>,
        until: Option<BootTime>,
    ) {
        let next_at = self.next_attempt_at(exchange);
        if next_at.is_some() || exchange.has_open() {
            let earliest = [next_at, until].into_iter().flatten().min();
            wait_for_input(exchange.open.iter().chain(other), earliest);
        }
    }

    /// Ends an attempt, or begins one that is due. It does not wait for a reply.
    pub(super) fn step(
        &mut self,
        exchange: &mut Exchange<'_>,
        waiting: &PendingNotice,
        is_stream: bool,
    ) -> Progress {
        let next_at = self.next_attempt_at(exchange);
        if next_at.is_none() && exchange.open.is_empty() {
            return Progress::Ended;
        }

        if let Some(mut ended) = take_ended(&mut exchange.open) {
            let result = ended.receive(is_stream).map_err(AttemptError::Unknown);
            let is_taken_over = result.as_ref().is_ok_and(Reply::is_taken_over);
            if let Some(reply) = self.end_attempt(exchange, ended.attempt, result) {
                self.move_to(ended.attempt.node);
                if reply.head.status != UNAUTHORIZED {
                    self.was_accepted = true;
                }
                self.notice.on_reply();
                return Progress::Replied(reply, ended.connection);
            }
            if is_taken_over {
                return Progress::TakenOver;
            }
            exchange.report_error(waiting);
        } else if next_at.is_some_and(BootTime::has_passed) {
            self.choose_node(exchange);
            waiting.on_attempt(self.endpoint());
            let is_sent = self.begin_attempt(exchange);
            if !is_sent {
                exchange.report_error(waiting);
            }
        }

        let is_refused = self.check_refusal(exchange);
        if is_refused { Progress::Ended } else { Progress::GoesOn }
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
        let is_missed = matches!(result, Err(AttemptError::NotSent(_))) && !is_denied;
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

        exchange.has_missed_node |= is_missed;
        let has_new_access = self.read_access_file_again(is_denied, exchange.has_open());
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

    /// Reads the access file after a failed attempt. Returns whether the client has other credentials or
    /// nodes now. A file that cannot be read may just be being replaced.
    fn read_access_file_again(&mut self, is_denied: bool, has_open: bool) -> bool {
        // An open attempt knows its node by the position in the list.
        let may_change_nodes = self.file_nodes.is_some() && !has_open;
        if !is_denied && !may_change_nodes {
            return false;
        }
        let Some(path) = &self.access_path else { return false };
        let Ok(file) = AccessFile::read(path) else { return false };

        let mut has_changed = false;
        if may_change_nodes {
            has_changed = self.take_nodes_of(&file);
        }
        if is_denied && self.endpoint().access.as_ref() != Some(&file) {
            for endpoint in &mut self.endpoints {
                endpoint.access = Some(file.clone());
            }
            has_changed = true;
        }
        has_changed
    }

    /// Replaces the endpoints if the file names other nodes now. Returns whether it did.
    fn take_nodes_of(&mut self, file: &AccessFile) -> bool {
        let nodes = file_nodes(file);
        if nodes.is_empty() || self.file_nodes.as_ref() == Some(&nodes) {
            return false;
        }
        let Ok(endpoints) = parse_endpoints(&nodes, self.endpoint().access.as_ref()) else { return false };

        self.endpoints = endpoints;
        self.file_nodes = Some(nodes);
        self.next = 0;
        self.connection = None;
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
    pub(super) fn give_up(&mut self, exchange: &Exchange<'_>) -> Result<Reply, Failure> {
        let has_open = exchange.has_open();
        if let Some(refusal) = exchange.retry.final_refusal(self.node_count(), has_open) {
            self.notice.on_reply();
            return Ok(refusal.clone());
        }

        self.move_on();
        if exchange.retry.is_in_doubt(has_open) {
            self.is_in_doubt = true;
        }

        let mut failure = exchange.retry.failure(has_open);
        let has_file_nodes = self.file_nodes.as_ref().is_some_and(|nodes| !nodes.is_empty());
        if has_file_nodes && exchange.retry.reaches_no_node() && exchange.has_missed_node {
            failure.reason += "; if the nodes in the access file are outdated, update it or use --endpoint";
        }
        Err(failure)
    }
}
