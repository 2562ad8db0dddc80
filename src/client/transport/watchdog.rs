//! Decides when and where to send a hedged request if an attempt's node is silent.
//!
//! No timeout can tell a silent node from a slow cluster, but comparing nodes can. While a reply is late, the client
//! checks the attempt's node with `/readyz`, which needs a majority but no disk. If that check is late too, the client
//! checks the other nodes: the *alternates*. An alternate gets the request only when it has passed several checks while
//! the attempt's node has passed none.
//!
//! An attempt that is still connecting has sent nothing, so an alternate only needs to connect first (RFC 8305).
//!
//! With the times below, a silent node costs a request about 0.15 seconds.

use std::time::Duration;

use crate::client::call::Client;
use crate::client::host::BootTime;
use crate::client::transport::attempt::{NodePosition, Wakeups};
use crate::client::transport::channel::Channel;
use crate::client::transport::connection::{CONNECT_TIMEOUT, Connection};
use crate::client::transport::reply::UNAUTHORIZED;
use crate::client::transport::request::Request;
use crate::client::transport::retry::{AttemptTimes, RetryState};

/// The limits for the delay before the first health check, which is twice the usual time of a reply.
const FIRST_CHECK_MIN: Duration = Duration::from_millis(100);
const FIRST_CHECK_MAX: Duration = Duration::from_secs(1);
/// The time between two health checks of a healthy node. A client that is queued for a lock must leave a failed node
/// before the leader drops it from the queue, by default after three seconds.
const CHECK_INTERVAL: Duration = Duration::from_millis(1250);
/// The least time that a node gets for a health check after it has passed one. Many clients may wait at one node, and
/// must not all leave it after one slow turn of its poll loop.
const LATER_CHECK_PATIENCE: Duration = Duration::from_millis(300);
/// The pause after a failed health check.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);
/// The delay between starting to check one alternate node and the next, so that nodes earlier in the user's list are
/// preferred.
const ALTERNATE_DELAY: Duration = Duration::from_millis(40);
/// The most alternate nodes that are checked. If a cluster of nine voters has a majority, four alternates to a failed
/// node include a healthy one.
const ALTERNATES_MAX: usize = 4;
/// How many health checks in a row an alternate node must pass before it gets the request. Two would prove nothing,
/// because a healthy follower may need twice the leader's time for a check.
const CHECKS_TO_TAKE_OVER: u32 = 3;
/// The timeouts of a health check. They are short, because each check is also the heartbeat that keeps a waiting write
/// in a lock's queue. Neither a lost check nor an election may delay the next heartbeat.
const CHECK_TIMES: AttemptTimes = AttemptTimes {
    connect: CONNECT_TIMEOUT,
    silence: Duration::from_millis(100),
    node: Duration::from_secs(1),
    patience: Duration::ZERO,
    reply: CHECK_INTERVAL,
};

/// Checks the health of an attempt's node while the reply is late, and picks an alternate node if it stays silent.
#[derive(Debug)]
pub(super) struct Watchdog {
    own: Checker,
    check: Request,
    /// The attempt has sent its request.
    is_sent: bool,
    /// When the checks of alternate nodes begin, unless the attempt's node passes a check first.
    alternates_at: BootTime,
    alternates: Vec<Checker>,
    /// The name of the node that has answered the last check at the attempt's address. Empty if a proxy has answered
    /// instead.
    pub(super) checked_node: Option<String>,
}

/// The state of the repeated health checks of one node.
#[derive(Debug)]
struct Checker {
    channel: Channel,
    due_at: BootTime,
    passed: u32,
}

impl Checker {
    fn new(channel: Channel, due_at: BootTime) -> Checker {
        Checker { channel, due_at, passed: 0 }
    }
}

fn first_check_delay(client: &Client) -> Duration {
    (2 * client.nodes.usual_time).clamp(FIRST_CHECK_MIN, FIRST_CHECK_MAX)
}

impl Watchdog {
    /// Creates the watchdog for an attempt that begins to connect.
    pub(super) fn of_connect(client: &Client, node: NodePosition) -> Watchdog {
        Watchdog {
            own: Checker::new(Channel::beside(node), BootTime::NEVER),
            check: Request::get("/readyz").heartbeat(),
            is_sent: false,
            alternates_at: client.host().now() + first_check_delay(client) * 7 / 5,
            alternates: Vec::new(),
            checked_node: None,
        }
    }

    /// Creates the watchdog for an attempt that has just been sent.
    pub(super) fn of_request(client: &Client, node: NodePosition, request: &Request) -> Watchdog {
        let mut watchdog = Watchdog::of_connect(client, node);
        watchdog.is_sent = true;
        watchdog.check = watchdog.check.heartbeat_of(request);
        if client.nodes.count() > 1 {
            watchdog.own.due_at = client.host().now() + first_check_delay(client);
        } else if request.silence_max.is_some() {
            watchdog.own.due_at = client.host().now() + CHECK_INTERVAL;
        }
        watchdog
    }

    /// Advances the health checks. Once an alternate node should get the request, returns it with a connection to it.
    pub(super) fn advance(
        &mut self,
        client: &mut Client,
        retry: &RetryState,
    ) -> Option<(NodePosition, Connection)> {
        let now = client.host().now();
        if self.own.due_at <= now {
            self.check_own(client, now);
        }
        if self.alternates_at <= now {
            self.alternates_at = BootTime::NEVER;
            let eligible = client
                .nodes
                .alternates_of(self.own.channel.node)
                .into_iter()
                .filter(|node| retry.may_take_over(*node));
            let mut due_at = now;
            for node in eligible.take(ALTERNATES_MAX) {
                self.alternates.push(Checker::new(Channel::new(node), due_at));
                due_at = due_at + ALTERNATE_DELAY;
            }
        }

        for alternate in self.alternates.iter_mut().filter(|alternate| alternate.due_at <= now) {
            let must_prove_health = self.is_sent || retry.has_tried(alternate.channel.node);
            if must_prove_health && alternate.passed < CHECKS_TO_TAKE_OVER {
                match alternate.channel.ask(client, &self.check, &CHECK_TIMES) {
                    Ok(None) => {}
                    // A `401` passes too: once the real request is refused, the client looks for a new token.
                    Ok(Some(reply)) if reply.is_success() || reply.head.status == UNAUTHORIZED => {
                        alternate.passed += 1;
                    }
                    Ok(Some(_)) | Err(_) => {
                        alternate.passed = 0;
                        alternate.due_at = now + FAILURE_PAUSE;
                    }
                }
                continue;
            }
            match alternate.channel.connect(client, CONNECT_TIMEOUT) {
                Ok(None) => {}
                Ok(Some(connection)) => return Some((alternate.channel.node, connection)),
                Err(_) => alternate.due_at = now + FAILURE_PAUSE,
            }
        }
        None
    }

    fn check_own(&mut self, client: &mut Client, now: BootTime) {
        let result = self.own.channel.ask(client, &self.check, &CHECK_TIMES);
        if let Ok(Some(reply)) = &result {
            self.checked_node = Some(reply.head.header("keva-node").unwrap_or_default().to_owned());
        }
        match result {
            Ok(None) => {}
            Ok(Some(reply)) if reply.shows_life() => {
                let took = now.since(self.own.due_at).min(FIRST_CHECK_MAX);
                self.own.due_at = now + CHECK_INTERVAL.saturating_sub(took);
                self.alternates_at = self.own.due_at + LATER_CHECK_PATIENCE.max(2 * took);
                self.alternates.clear();
            }
            Ok(Some(_)) | Err(_) => self.own.due_at = now.max(self.own.due_at + FAILURE_PAUSE),
        }
    }

    pub(super) fn add_wakeups<'a>(&'a self, wakeups: &mut Wakeups<'a>) {
        wakeups.at(self.alternates_at);
        for checker in self.alternates.iter().chain([&self.own]) {
            checker.channel.add_wakeups(checker.due_at, wakeups);
        }
    }
}
