//! Finds a better node for an attempt whose node is silent, without retrying the request.
//!
//! No timeout tells a silent node from a slow cluster, but a comparison does. While a reply is late, the client checks
//! the attempt's node with `/readyz`, which needs a majority but no disk. If that is late too, it checks the other
//! nodes: the *rivals*. One takes over when it has passed several checks while the attempt's node has passed none.
//!
//! While the attempt is still connecting, it has sent nothing, so a rival only needs to connect first (RFC 8305).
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

/// The first check comes after twice the usual time of a reply, within these limits.
const FIRST_CHECK_MIN: Duration = Duration::from_millis(100);
const FIRST_CHECK_MAX: Duration = Duration::from_secs(1);
/// Time between two checks of a healthy node. A waiter must move before the leader drops it, by default after three
/// seconds.
const CHECK_INTERVAL: Duration = Duration::from_millis(1250);
/// Least time for such a later check. Many clients may wait at one node, and must not all leave it after one slow turn.
const LATER_CHECK_PATIENCE: Duration = Duration::from_millis(300);
/// Pause after a failed check.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);
/// Each rival begins this long after the one before it, so that the user's order counts.
const RIVAL_DELAY: Duration = Duration::from_millis(40);
/// With four rivals, a cluster of nine voters that works has a healthy one.
const RIVALS_MAX: usize = 4;
/// A follower may need twice the leader's time for a check, so two would prove nothing.
const CHECKS_TO_TAKE_OVER: u32 = 3;
/// Each check is also a waiter's heartbeat, so neither a lost one nor an election may delay the next.
const CHECK_TIMES: AttemptTimes = AttemptTimes {
    connect: CONNECT_TIMEOUT,
    silence: Duration::from_millis(100),
    node: Duration::from_secs(1),
    patience: Duration::ZERO,
    reply: CHECK_INTERVAL,
};

/// Looks after one attempt.
#[derive(Debug)]
pub(super) struct Watchdog {
    own: Checker,
    check: Request,
    /// The attempt has sent its request.
    is_sent: bool,
    /// When the rivals begin, unless the attempt's node passes a check first.
    rivals_at: BootTime,
    rivals: Vec<Checker>,
    /// The name of the node that has answered the last check at the attempt's address. Empty if a proxy has.
    pub(super) checked_node: Option<String>,
}

/// The checks of one node.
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
    /// For an attempt that begins to connect.
    pub(super) fn of_connect(client: &Client, node: NodePosition) -> Watchdog {
        Watchdog {
            own: Checker::new(Channel::beside(node), BootTime::NEVER),
            check: Request::get("/readyz").heartbeat(),
            is_sent: false,
            rivals_at: client.host().now() + first_check_delay(client) * 7 / 5,
            rivals: Vec::new(),
            checked_node: None,
        }
    }

    /// For an attempt that has just been sent.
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

    /// Returns the rival that takes over, with a connection to it.
    pub(super) fn advance(
        &mut self,
        client: &mut Client,
        retry: &RetryState,
    ) -> Option<(NodePosition, Connection)> {
        let now = client.host().now();
        if self.own.due_at <= now {
            self.check_own(client, now);
        }
        if self.rivals_at <= now {
            self.rivals_at = BootTime::NEVER;
            let eligible = client
                .nodes
                .rivals_of(self.own.channel.node)
                .into_iter()
                .filter(|node| retry.may_take_over(*node));
            let mut due_at = now;
            for node in eligible.take(RIVALS_MAX) {
                self.rivals.push(Checker::new(Channel::new(node), due_at));
                due_at = due_at + RIVAL_DELAY;
            }
        }

        for rival in self.rivals.iter_mut().filter(|rival| rival.due_at <= now) {
            let must_prove_health = self.is_sent || retry.has_tried(rival.channel.node);
            if must_prove_health && rival.passed < CHECKS_TO_TAKE_OVER {
                match rival.channel.ask(client, &self.check, &CHECK_TIMES) {
                    Ok(None) => {}
                    // After a refusal of the real request, the client looks for a new token.
                    Ok(Some(reply)) if reply.is_success() || reply.head.status == UNAUTHORIZED => {
                        rival.passed += 1;
                    }
                    Ok(Some(_)) | Err(_) => {
                        rival.passed = 0;
                        rival.due_at = now + FAILURE_PAUSE;
                    }
                }
                continue;
            }
            match rival.channel.connect(client, CONNECT_TIMEOUT) {
                Ok(None) => {}
                Ok(Some(connection)) => return Some((rival.channel.node, connection)),
                Err(_) => rival.due_at = now + FAILURE_PAUSE,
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
                self.rivals_at = self.own.due_at + LATER_CHECK_PATIENCE.max(2 * took);
                self.rivals.clear();
            }
            Ok(Some(_)) | Err(_) => self.own.due_at = now.max(self.own.due_at + FAILURE_PAUSE),
        }
    }

    pub(super) fn add_wakeups<'a>(&'a self, wakeups: &mut Wakeups<'a>) {
        wakeups.at(self.rivals_at);
        for checker in self.rivals.iter().chain([&self.own]) {
            checker.channel.add_wakeups(checker.due_at, wakeups);
        }
    }
}
