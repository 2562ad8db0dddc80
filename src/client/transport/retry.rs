//! The retry state of one request: the times of each attempt, which replies are final, and the error at the
//! deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use crate::client::error::{Error, ErrorKind};
use crate::client::host::BootTime;
use crate::client::transport::attempt::{Attempt, AttemptError, NodePosition};
use crate::client::transport::connection::describe_error;
use crate::client::transport::endpoint::{ENDPOINT_DEFAULT, Endpoint};
use crate::client::transport::reply::{FULL, Reply, RetryClass, UNAUTHORIZED};
use crate::client::transport::request::{RETRY_WINDOW, Request, WAIT_MIN};
use crate::common::limits::WAIT_MS_MAX;

/// The longest timeout that one attempt gives a node. Old attempts thus end, and cannot pile up during a long call.
const ATTEMPT_MAX: Duration = Duration::from_secs(60);
/// Shortest timeout that a node is given, and shortest wait before the next node is asked.
const ATTEMPT_MIN: Duration = Duration::from_millis(100);
/// Longest wait for the reply to a small request before the next node is asked too.
const PATIENCE_MAX: Duration = Duration::from_secs(5);
/// The assumed transfer rate of a large body. The client waits one second per this many bytes, up to half of its
/// remaining time, before it asks the next node too. Each further attempt is replicated to all nodes again.
const BODY_BYTES_PER_SECOND: usize = 1 << 20;
/// The longest extra time that the client waits for a reply after the node's own timeout has passed.
const GRACE_MAX: Duration = Duration::from_secs(2);
/// The statuses of a node that cannot get a request confirmed. They do not tell why: nodes may be down, or only full or
/// slow.
const UNCONFIRMED: [u16; 2] = [503, 504];

/// How long the requests of one `Call` are retried.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryPolicy {
    /// How long each request is retried.
    pub(crate) timeout: Duration,
    /// Requests are retried until this time, even after their timeout.
    at_least_until: BootTime,
    /// The timeout of a request does not reach beyond this time.
    pub(crate) at_most_until: BootTime,
    /// Each node is asked only once.
    pub(crate) is_single_round: bool,
    /// Forbids a switch to another cluster, because the call is about a lock in the current one.
    pub(crate) keeps_cluster: bool,
    /// The time after which a queued write is sent again, so that the new request takes over its place in the queue.
    /// This is needed because a node ends each wait after [`WAIT_MS_MAX`].
    pub(super) overlap_after: Duration,
}

impl RetryPolicy {
    pub(crate) fn within(timeout: Duration) -> RetryPolicy {
        RetryPolicy {
            timeout,
            at_least_until: BootTime::default(),
            at_most_until: BootTime::NEVER,
            is_single_round: false,
            keeps_cluster: false,
            overlap_after: Duration::from_millis(WAIT_MS_MAX / 5 * 4),
        }
    }

    /// Makes requests retry through outages until one timeout after `deadline`, or without a limit for `None`. This
    /// suits long waits: once a node has answered, the endpoints are known to be right, and an outage only prolongs the
    /// wait.
    pub(crate) fn outlast_outages(&mut self, deadline: Option<BootTime>) {
        self.at_least_until = deadline.map_or(BootTime::NEVER, |deadline| deadline + self.timeout);
    }

    /// Whether a request that begins `now` is retried beyond its usual timeout, because
    /// [`RetryPolicy::outlast_outages`] has set a later deadline.
    pub(crate) fn outlasts_outages(&self, now: BootTime) -> bool {
        self.at_least_until.since(now) > self.timeout
    }

    /// The time after which a call that retries without a limit reports an outage. `None` for a call with a limit.
    pub(crate) fn outage_after(&self) -> Option<Duration> {
        if self.at_least_until == BootTime::NEVER { Some(self.timeout) } else { None }
    }
}

/// The timeouts of one attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AttemptTimes {
    /// The limit for each step of connecting.
    pub(crate) connect: Duration,
    /// The longest pause while the request is sent or the reply is read.
    pub(crate) silence: Duration,
    /// The timeout that the node is given: nearly all the time that is left.
    pub(crate) node: Duration,
    /// How long the client waits after sending the request before it also asks the next node (a hedged request).
    pub(crate) patience: Duration,
    /// How long the client waits after sending the request before it abandons the attempt.
    pub(crate) reply: Duration,
}

/// The result of a request's latest attempt at one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AttemptResult {
    /// The node refuses the request, with this status.
    Refuses(u16),
    OtherCluster,
    Unreachable,
    /// The node may still complete the request.
    Undecided,
}

/// How informative an error is for the user, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
enum Usefulness {
    #[default]
    PortClosed,
    NoReply,
    Reply,
}

/// The most informative recent error of a request, kept for the message to the user.
#[derive(Debug, Default)]
struct Reason {
    usefulness: Usefulness,
    endpoint: String,
    text: String,
    /// Replaces `text` while the write's outcome is unknown. `text` may say that nothing was changed, which is true
    /// only of one attempt.
    text_in_doubt: String,
}

/// The deadlines of one request, and the results of its attempts so far.
#[derive(Debug, Default)]
pub(crate) struct RetryState {
    is_write: bool,
    /// The time until which a write waits in a lock's queue. Each attempt asks the node to wait for the remaining time.
    pub(super) queued_until: Option<BootTime>,
    /// The time until which a long poll waits for a change. Each attempt asks the node to wait for the remaining time.
    poll_until: Option<BootTime>,
    pub(super) timeout: Duration,
    deadline: BootTime,
    /// The time at which half of the request's timeout has passed.
    half_time: BootTime,
    /// The number of attempts that have begun.
    pub(crate) count: usize,
    /// The longest wait for a reply so far. Once a node was slow, the client waits as long for the next, up to
    /// `PATIENCE_MAX`.
    slowest: Duration,
    /// When the first attempt of a write with an unknown outcome began.
    unknown_since: Option<BootTime>,
    /// The last time at which the write was known not to be applied, because it was seen in a lock's queue.
    unapplied_at: BootTime,
    verdicts: BTreeMap<NodePosition, AttemptResult>,
    /// The nodes that the watchdog may no longer choose as an alternate, because they were slow or were chosen before.
    /// The usual round over all nodes still includes them.
    pub(super) spent_alternates: BTreeSet<NodePosition>,
    /// The most informative refusal so far, as ranked by [`weight_of`].
    refusal: Option<Reply>,
    pub(super) refusing_node: Option<NodePosition>,
    /// The number of attempts that were refused because a node was out of space.
    full_count: usize,
    reason: Reason,
}

/// Ranks a refusal by how informative it is. A node of the client's cluster ranks highest, then a proxy, then another
/// cluster. Among equals the higher status wins, so that a full disk is reported rather than an unknown path.
fn weight_of(refusal: &Reply) -> impl Ord + use<> {
    (!refusal.is_other_cluster(), !refusal.is_foreign(), refusal.head.status)
}

impl RetryState {
    pub(crate) fn new(request: &Request, policy: &RetryPolicy, now: BootTime) -> RetryState {
        let timeout = policy.timeout.min(policy.at_most_until.since(now));
        let deadline = policy.at_least_until.max(now + timeout + request.wait);
        let poll_until = if request.wait.is_zero() { None } else { Some(now + request.wait) };
        RetryState {
            is_write: request.is_write(),
            poll_until,
            timeout,
            deadline,
            half_time: now + request.wait + timeout / 2,
            ..RetryState::default()
        }
    }

    /// How long an attempt that begins at `now` asks the node to wait, in a lock's queue or for a change.
    pub(super) fn wait_left(&self, now: BootTime) -> Duration {
        match self.queued_until {
            Some(until) => until.since(now),
            None => self.poll_left(now),
        }
    }

    pub(super) fn poll_left(&self, now: BootTime) -> Duration {
        self.poll_until.map_or(Duration::ZERO, |until| until.since(now).max(WAIT_MIN))
    }

    /// Counts the timeout again from `start`.
    pub(crate) fn extend(&mut self, policy: &RetryPolicy, start: BootTime) {
        self.deadline = policy.at_least_until.max(start + self.timeout);
        self.half_time = start + self.timeout / 2;
    }

    /// Forgets the earlier attempts, because the latest one was seen in the lock's queue. This proves that no attempt
    /// had been applied at `asked_at`, when the queue was requested.
    pub(crate) fn on_listed(&mut self, asked_at: BootTime) {
        *self = RetryState {
            is_write: self.is_write,
            queued_until: self.queued_until,
            timeout: self.timeout,
            deadline: self.deadline,
            half_time: self.half_time,
            count: 1,
            unapplied_at: asked_at,
            ..RetryState::default()
        };
    }

    /// Computes the timeouts for the next attempt. The remaining time is divided among the untried `nodes`, and the
    /// next node is asked too after half of this node's share.
    pub(crate) fn times(&self, request: &Request, nodes: usize, now: BootTime) -> AttemptTimes {
        let left = self.deadline.since(now).min(self.timeout);
        let untried = u32::try_from(nodes - self.count % nodes).unwrap_or(u32::MAX);
        let half_share = left / untried / 2;
        let share = half_share.max(self.slowest).clamp(ATTEMPT_MIN, PATIENCE_MAX);

        let body_seconds = request.body.len() / BODY_BYTES_PER_SECOND;
        let for_body = Duration::from_secs(body_seconds as u64).min(left / 2);

        let grace = (self.timeout / 4).clamp(ATTEMPT_MIN, GRACE_MAX);
        let node = left.saturating_sub(grace).clamp(ATTEMPT_MIN, ATTEMPT_MAX);
        AttemptTimes {
            connect: 2 * share,
            silence: share + grace,
            node,
            patience: self.poll_left(now) + share.max(for_body),
            reply: self.poll_left(now) + node + grace,
        }
    }

    /// Records that a node is slow: it has not replied within its share of the request's timeout, or the watchdog has
    /// found a faster node.
    pub(crate) fn on_slow(&mut self, node: NodePosition, waited: Duration) {
        // A wait above the timeout means that this host was suspended.
        self.slowest = self.slowest.max(waited).min(self.timeout);
        self.verdicts.insert(node, AttemptResult::Undecided);
        self.spent_alternates.insert(node);
    }

    pub(super) fn has_tried(&self, node: NodePosition) -> bool {
        self.verdicts.contains_key(&node)
    }

    /// Whether `node` may be chosen as an alternate to a silent node. Each node is chosen at most once, so hedging adds
    /// at most one retry per node.
    pub(super) fn may_take_over(&self, node: NodePosition) -> bool {
        let has_refused =
            matches!(self.verdicts.get(&node), Some(AttemptResult::Refuses(_) | AttemptResult::OtherCluster));
        !self.spent_alternates.contains(&node) && !has_refused
    }

    /// Records that an attempt may have taken effect, or may still do so.
    pub(crate) fn on_unknown(&mut self, attempt: Attempt) {
        let is_earliest = self.unknown_since.is_none_or(|since| attempt.begun < since);
        if self.is_write && is_earliest {
            self.unknown_since = Some(attempt.begun);
        }
    }

    /// Whether a write may have taken effect. `has_open`: other attempts still wait for their replies.
    pub(crate) fn is_in_doubt(&self, has_open: bool) -> bool {
        self.unknown_since.is_some() || (self.is_write && has_open)
    }

    /// Records a reply. Returns it if it is final.
    pub(crate) fn on_reply(
        &mut self,
        attempt: Attempt,
        endpoint: &Endpoint,
        reply: Reply,
        has_open: bool,
    ) -> Option<Reply> {
        let status = reply.head.status;
        let verdict = match reply.retry_class() {
            RetryClass::Final => return Some(reply),
            RetryClass::NotNow if !self.is_in_doubt(has_open) => return Some(reply),
            // If the cluster is too old for queues, the caller resolves the unknown outcome with a plain write.
            RetryClass::NotNow if self.queued_until.is_some() => return Some(reply),
            RetryClass::NotHere if reply.is_other_cluster() => AttemptResult::OtherCluster,
            RetryClass::NotHere => AttemptResult::Refuses(status),
            RetryClass::NotNow | RetryClass::NotDone => AttemptResult::Undecided,
            RetryClass::Unknown => {
                self.on_unknown(attempt);
                AttemptResult::Undecided
            }
        };
        self.verdicts.insert(attempt.node, verdict);
        if reply.is_taken_over() {
            // The client has caused this itself, so it explains no failure.
            return None;
        }
        if status == FULL {
            self.full_count += 1;
        }

        let is_unconfirmed =
            UNCONFIRMED.contains(&status) && !reply.is_foreign() && !reply.is_out_of_connections();
        let text_in_doubt = if is_unconfirmed {
            String::from("no majority of the nodes has confirmed the request")
        } else if reply.is_from_web_server() {
            reply.reason()
        } else {
            format!("the last attempt got {}", reply.short_reason())
        };
        let endpoint = endpoint.to_string();
        self.reason = Reason { usefulness: Usefulness::Reply, endpoint, text: reply.reason(), text_in_doubt };

        let is_weightiest =
            self.refusal.as_ref().is_none_or(|refusal| weight_of(refusal) <= weight_of(&reply));
        if verdict != AttemptResult::Undecided && is_weightiest {
            self.refusal = Some(reply);
            self.refusing_node = Some(attempt.node);
        }
        None
    }

    /// Records the refusal of a cluster that the client will not switch to. It is not final, because the client's own
    /// cluster may return to that address, or be restored there.
    pub(super) fn on_unrelated_cluster(&mut self, attempt: Attempt, endpoint: &Endpoint, refusal: &Reply) {
        self.verdicts.insert(attempt.node, AttemptResult::Unreachable);
        let text = refusal.reason();
        let endpoint = endpoint.to_string();
        self.reason = Reason { usefulness: Usefulness::Reply, endpoint, text_in_doubt: text.clone(), text };
    }

    /// Records an attempt that got no reply.
    pub(crate) fn on_error(&mut self, attempt: Attempt, endpoint: &Endpoint, error: &AttemptError) {
        let (verdict, error) = match error {
            AttemptError::NotSent(error) => (AttemptResult::Unreachable, error),
            AttemptError::Unknown(error) => {
                self.on_unknown(attempt);
                (AttemptResult::Undecided, error)
            }
        };
        self.verdicts.insert(attempt.node, verdict);

        let is_closed = error.kind() == io::ErrorKind::ConnectionRefused;
        let usefulness = if is_closed { Usefulness::PortClosed } else { Usefulness::NoReply };
        if usefulness >= self.reason.usefulness {
            let text = describe_error(error);
            self.reason =
                Reason { usefulness, endpoint: endpoint.to_string(), text_in_doubt: text.clone(), text };
        }
    }

    /// Forgets all refusals, so that each node is asked again. Called when the client has new credentials or nodes.
    pub(crate) fn forget_refusals(&mut self) {
        self.verdicts.clear();
        self.refusal = None;
    }

    /// Forgets the refusals from other clusters, once the client is willing to switch clusters. Their nodes are then
    /// asked again, even by a call that asks each node only once.
    pub(super) fn forget_other_clusters(&mut self) {
        self.count = self.count.saturating_sub(self.count_of(AttemptResult::OtherCluster));
        self.verdicts.retain(|_, verdict| *verdict != AttemptResult::OtherCluster);
        self.refusal.take_if(|refusal| refusal.is_other_cluster());
    }

    fn count_of(&self, wanted: AttemptResult) -> usize {
        self.verdicts.values().filter(|verdict| **verdict == wanted).count()
    }

    /// The refusal that ends the request, if none of the `nodes` can be expected to accept it. Always `None` while a
    /// write's outcome is unknown, because a refusal would claim that nothing was changed.
    pub(crate) fn final_refusal(&self, nodes: usize, has_open: bool) -> Option<&Reply> {
        let refusal = self.refusal.as_ref()?;
        if self.is_in_doubt(has_open) || self.verdicts.len() < nodes {
            return None;
        }

        // One node may be wrong about a token, or unable to tell. That must not hide what most nodes say.
        let most_refuse_token = 2 * self.count_of(AttemptResult::Refuses(UNAUTHORIZED)) > nodes;
        if refusal.head.status == UNAUTHORIZED && most_refuse_token {
            return Some(refusal);
        }
        // An unreachable node counts as refusing too, unless it may return with free space, or no node has been found.
        let awaits_node =
            refusal.head.status == FULL || refusal.finds_no_node() || refusal.is_foreign_bad_request();
        if awaits_node && self.has_unreachable_endpoint() {
            return None;
        }
        if self.count_of(AttemptResult::Undecided) > 0 || self.awaits_own_cluster() {
            return None;
        }
        Some(refusal)
    }

    /// Whether a node of the client's own cluster has refused. A `401` does not count, because a node that does not
    /// know the token may be in another cluster.
    fn has_own_refusal(&self) -> bool {
        let Some(refusal) = &self.refusal else { return false };
        !refusal.is_foreign() && !refusal.is_other_cluster() && refusal.head.status != UNAUTHORIZED
    }

    /// Whether another cluster has answered, while the client's own may only be out of reach.
    fn awaits_own_cluster(&self) -> bool {
        let is_open =
            self.count_of(AttemptResult::OtherCluster) > 0 && self.count_of(AttemptResult::Unreachable) > 0;
        is_open && !self.has_own_refusal()
    }

    /// Returns the refusal to report once the cluster counts as out of space. That takes as many out-of-space replies
    /// as there are `nodes`.
    pub(crate) fn full_refusal(&self, nodes: usize) -> Option<&Reply> {
        if self.full_count < nodes {
            return None;
        }
        self.refusal.as_ref()
    }

    /// Whether some endpoint is unreachable at all its addresses that were tried. One failed address is not enough,
    /// because a name often has both an IPv4 and an IPv6 address, while its node listens at only one.
    fn has_unreachable_endpoint(&self) -> bool {
        let is_reachable = |endpoint: usize| {
            self.verdicts
                .iter()
                .any(|(node, verdict)| node.endpoint == endpoint && *verdict != AttemptResult::Unreachable)
        };
        self.verdicts.keys().any(|node| !is_reachable(node.endpoint))
    }

    /// Whether no node has accepted a connection at its latest attempt.
    pub(crate) fn reaches_no_node(&self) -> bool {
        !self.verdicts.is_empty()
            && self.verdicts.values().all(|verdict| *verdict == AttemptResult::Unreachable)
    }

    /// Whether all `nodes` were tried, and each that has answered may belong to another cluster.
    pub(super) fn reaches_only_other_clusters(&self, nodes: usize) -> bool {
        // A node whose connect was abandoned for an alternate node has no verdict.
        if self.verdicts.len() < nodes {
            return false;
        }
        let others =
            self.count_of(AttemptResult::OtherCluster) + self.count_of(AttemptResult::Refuses(UNAUTHORIZED));
        let is_decided = self.count_of(AttemptResult::Undecided) == 0 && !self.awaits_own_cluster();
        others > 0 && is_decided && !self.has_own_refusal()
    }

    pub(super) fn is_half_over(&self, now: BootTime) -> bool {
        self.half_time <= now
    }

    /// The time after which no attempt begins.
    pub(crate) fn end(&self) -> BootTime {
        self.deadline.min(self.window_end())
    }

    /// The time after which a repetition of the write might be applied a second time.
    pub(super) fn window_end(&self) -> BootTime {
        self.unknown_since.map_or(BootTime::NEVER, |since| self.window_end_after(since))
    }

    pub(super) fn window_end_after(&self, begun: BootTime) -> BootTime {
        begun.max(self.unapplied_at) + RETRY_WINDOW
    }

    /// The endpoint that [`RetryState::reason`] is about.
    pub(crate) fn reason_endpoint(&self) -> &str {
        &self.reason.endpoint
    }

    /// The most useful recent error, with its node.
    pub(crate) fn reason(&self, has_open: bool) -> String {
        let Reason { endpoint, text, text_in_doubt, .. } = &self.reason;
        if endpoint.is_empty() {
            return String::from("no node has answered yet");
        }
        let text = if self.is_in_doubt(has_open) { text_in_doubt } else { text };
        format!("{endpoint}: {text}")
    }

    pub(crate) fn error(&self, has_open: bool) -> Error {
        let mut reason = self.reason(has_open);
        if self.awaits_own_cluster() {
            reason = format!("the nodes of the cluster cannot be reached; {reason}");
        }
        let details = if self.is_in_doubt(has_open) {
            format!("whether it was done is unknown; {reason}; see keva status")
        } else if self.is_write {
            format!("nothing was changed; {reason}")
        } else {
            reason
        };

        let is_default_down =
            self.reason.endpoint == ENDPOINT_DEFAULT && self.reason.usefulness == Usefulness::PortClosed;
        let hint = if is_default_down {
            "; set the nodes with --endpoint or KEVA_ENDPOINT, or give --access-file"
        } else {
            ""
        };
        let kind = if self.is_in_doubt(has_open) { ErrorKind::Unknown } else { ErrorKind::NotApplied };
        Error::new(kind, format!("no node completed the request in time; {details}{hint}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::system::System;
    use crate::client::transport::connection::Connection;
    use crate::client::transport::fake_node::FakeNode;
    use crate::common::limits::IDEMPOTENCY_MS_MIN;

    /// A retry after the cluster has forgotten the idempotency key could apply the write twice.
    #[test]
    fn a_write_is_not_retried_when_it_may_be_forgotten() {
        let day = Duration::from_secs(86_400);
        let begun = BootTime::default();
        let attempt = Attempt { node: NodePosition { endpoint: 0, address: 0 }, begun, is_reused: false };

        let mut write =
            RetryState::new(&Request::write("POST", "/x", Vec::new()), &RetryPolicy::within(day), begun);
        assert_eq!(write.end(), write.deadline, "nothing was done yet");
        write.on_unknown(attempt);
        assert!(write.end() < begun + Duration::from_millis(IDEMPOTENCY_MS_MIN));

        let mut read = RetryState::new(&Request::get("/"), &RetryPolicy::within(day), begun);
        read.on_unknown(attempt);
        assert_eq!(read.end(), read.deadline);
    }

    #[test]
    fn the_window_begins_with_the_earliest_attempt_or_the_last_list_of_the_queue() {
        let at = |seconds| BootTime(Duration::from_secs(seconds));
        let attempt =
            |begun| Attempt { node: NodePosition { endpoint: 0, address: 0 }, begun, is_reused: false };
        let request = Request::write("PUT", "/x", Vec::new());
        let mut retry = RetryState::new(&request, &RetryPolicy::within(Duration::from_secs(60)), at(0));
        for begun in [2, 1, 3] {
            retry.on_unknown(attempt(at(begun)));
        }
        assert_eq!(retry.window_end().since(at(1)), RETRY_WINDOW);

        retry.on_listed(at(10));
        assert!(!retry.is_in_doubt(false));
        assert_eq!((retry.count, retry.half_time, retry.end()), (1, at(30), at(60)));
        retry.on_unknown(attempt(at(3)));
        assert_eq!(retry.window_end().since(at(10)), RETRY_WINDOW);
    }

    #[test]
    fn a_takeover_is_not_the_reason_for_a_failure() {
        let body = r#"{"code":"taken-over"}"#;
        let node = FakeNode::start(&[&format!("HTTP/1.1 409 x\r\nKeva-Node: a\r\n\r\n{body}")]);
        let endpoint = node.endpoint();
        let mut connection =
            Connection::open(&System::default(), &endpoint, ATTEMPT_MAX).expect("it listens");
        let request = Request::write("PUT", "/x", Vec::new());
        let head = connection.exchange(&endpoint, &request, ATTEMPT_MAX, ATTEMPT_MAX).expect("a reply");

        let begun = BootTime::default();
        let attempt = Attempt { node: NodePosition { endpoint: 0, address: 0 }, begun, is_reused: false };
        let mut retry = RetryState::new(&request, &RetryPolicy::within(ATTEMPT_MAX), begun);
        retry.on_error(attempt, &endpoint, &AttemptError::Unknown(io::ErrorKind::WouldBlock.into()));
        assert_eq!(retry.on_reply(attempt, &endpoint, Reply { head, body: body.into() }, true), None);
        assert_eq!(retry.reason(true), format!("{endpoint}: the node does not answer"));
    }

    /// A slow cluster needs one long attempt, so a node's timeout is not divided by the number of nodes.
    #[test]
    fn the_first_node_gets_nearly_all_the_time() {
        let request = Request::write("POST", "/x", Vec::new());
        let retry =
            RetryState::new(&request, &RetryPolicy::within(Duration::from_secs(40)), BootTime::default());
        let times = retry.times(&request, 9, BootTime::default());
        assert_eq!(times.node.as_secs(), 38);
        assert_eq!(times.reply.as_secs(), 40);
        assert_eq!(times.patience.as_secs(), 2);
    }
}
