//! Handles the end of an attempt: the retry loop returns a final reply, tries more nodes, or fails the request.

use std::io::ErrorKind;
use std::time::Duration;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::transport::attempt::{Attempt, AttemptError};
use crate::client::transport::exchange::{Exchange, PAUSE};
use crate::client::transport::reply::{Reply, UNAUTHORIZED};
use crate::client::transport::retry::RetryState;

/// Replaces [`PAUSE`] while all nodes refuse the token, and the client waits for a new access file.
const TOKEN_PAUSE: Duration = Duration::from_millis(500);

impl Call<'_> {
    /// Records the result of an attempt. Returns the reply if it is final.
    pub(super) fn end_attempt(
        &mut self,
        exchange: &mut Exchange<'_>,
        attempt: Attempt,
        result: Result<Reply, AttemptError>,
    ) -> Option<Reply> {
        if let Ok(reply) = &result {
            self.client.nodes.on_reply(&*self.client.host, reply);
        }
        if let Ok(reply) = &result
            && reply.is_other_cluster()
        {
            let now = self.now();
            let patience = self.client.cluster_switch_delay();
            let is_replaced = self.client.nodes.on_other_cluster(attempt.node, reply, now, patience);
            if is_replaced && self.policy.keeps_cluster {
                self.client.writes.on_reply(&exchange.prepared.request, reply);
                return result.ok();
            }
        }

        let endpoint = &self.client.nodes.endpoints()[attempt.node.endpoint];
        let is_denied = match &result {
            Ok(reply) => reply.head.status == UNAUTHORIZED,
            // TLS reports a key that is not pinned as invalid data.
            Err(AttemptError::NotSent(error)) => error.kind() == ErrorKind::InvalidData,
            Err(AttemptError::Unknown(_)) => false,
        };
        let may_have_moved = match &result {
            Ok(reply) => is_denied || reply.is_other_cluster() || reply.is_foreign(),
            Err(_) => true,
        };
        let is_missed = matches!(result, Err(AttemptError::NotSent(_))) && !is_denied;
        let is_broken =
            matches!(&result, Err(AttemptError::Unknown(error)) if error.kind() != ErrorKind::WouldBlock);

        // A request that keeps its cluster, as a lock holder's does, ends when all nodes are in another one.
        let waits_out = |reply: &Reply| {
            reply.is_other_cluster()
                && !self.policy.keeps_cluster
                && self.client.nodes.cluster.rejects(&reply.head)
        };
        match result {
            Ok(reply) if waits_out(&reply) => {
                self.client.writes.on_reply(&exchange.prepared.request, &reply);
                exchange.retry.on_unrelated_cluster(attempt, endpoint, &reply);
            }
            Ok(reply) => {
                self.client.writes.on_reply(&exchange.prepared.request, &reply);
                if exchange.is_effect_confirmed_by(&reply) {
                    return Some(reply);
                }
                if reply.is_answer_gone() {
                    exchange.prepared.on_answer_gone(self.host());
                }
                let has_open = exchange.has_open();
                if let Some(reply) = exchange.retry.on_reply(attempt, endpoint, reply, has_open) {
                    return Some(reply);
                }
            }
            Err(error) => exchange.retry.on_error(attempt, endpoint, &error),
        }

        exchange.has_missed_node |= is_missed;
        self.widen_search(&mut exchange.retry, attempt.node.endpoint, may_have_moved);
        let uses_positions = exchange.has_open() || exchange.connecting.is_some();
        let has_new_access =
            self.client.nodes.read_access_file_again(&*self.client.host, is_denied, uses_positions);
        if has_new_access {
            exchange.retry.forget_refusals();
        }
        if exchange.latest == Some(attempt) {
            let is_node_blameless = has_new_access || (attempt.is_reused && is_broken);
            self.plan_next_attempt(exchange, is_node_blameless);
        }
        None
    }

    /// Makes more nodes eligible after a failure at this endpoint, because the node may have moved, or the known
    /// members may be wrong. Looks up the node's host name. If the failures last, also allows former members and other
    /// clusters.
    pub(super) fn widen_search(&mut self, retry: &mut RetryState, endpoint: usize, may_have_moved: bool) {
        if may_have_moved {
            self.client.nodes.look_up_name_of(&*self.client.host, endpoint);
        }
        // A short outage must not make the client switch to a restored copy of the cluster.
        let is_refused = retry.reaches_only_other_clusters(self.client.nodes.count());
        let now = self.now();
        if is_refused || retry.is_half_over(now) {
            self.client.nodes.tries_former = true;
        }

        let outage = self.client.nodes.on_failure(&*self.client.host, now);
        let is_gone = is_refused || outage >= self.client.cluster_switch_delay();
        if is_gone && !self.policy.keeps_cluster {
            let has_changed = self.client.nodes.accept_other_cluster();
            if has_changed {
                retry.forget_other_clusters();
            }
        }
    }

    /// Decides when and where the next attempt goes, after the latest one has failed.
    fn plan_next_attempt(&self, exchange: &mut Exchange<'_>, retries_node: bool) {
        exchange.latest = None;
        exchange.watchdog = None;
        exchange.next_at = self.now();
        if retries_node {
            exchange.moves_on = false;
            exchange.retry.count = exchange.retry.count.saturating_sub(1);
        } else if exchange.retry.count.is_multiple_of(self.client.nodes.count()) {
            let pause = if exchange.token_refused_at.is_some() { TOKEN_PAUSE } else { PAUSE };
            exchange.next_at = self.now() + pause;
        }
    }

    /// Whether the request must end because the nodes have refused it. If they refuse a token that worked before, it
    /// may have been rotated, so the client first waits up to its timeout for a new access file.
    pub(super) fn check_refusal(&self, exchange: &mut Exchange<'_>) -> bool {
        let refusal = exchange.retry.final_refusal(self.client.nodes.count(), exchange.has_open());
        let Some(refusal) = refusal else { return false };
        let may_get_new_token = self.client.was_accepted && self.client.access_path().is_some();
        if refusal.head.status != UNAUTHORIZED || !may_get_new_token {
            return true;
        }

        let refused_at = exchange.token_refused_at.get_or_insert(self.now());
        self.now().since(*refused_at) >= exchange.retry.timeout
    }

    /// Ends a request that no node has completed. Returns the nodes' refusal if it is final, or else an error.
    pub(super) fn give_up(&mut self, exchange: &mut Exchange<'_>) -> Result<Reply, Error> {
        let has_open = exchange.has_open();
        if let Some(refusal) = exchange.retry.final_refusal(self.client.nodes.count(), has_open) {
            exchange.observer.on_reply();
            if let Some(node) = exchange.retry.refusing_node {
                // The refusal may come from another cluster, which the client has tried as a last resort.
                self.client.nodes.move_to(node);
                self.learn_from(refusal);
            }
            return Ok(refusal.clone());
        }

        self.client.nodes.move_on();
        exchange.record_doubt();
        if exchange.prepared.is_answer_gone {
            return Err(Error::answer_gone());
        }

        // An attempt of an earlier call counts as one that is still open.
        let mut error = exchange.retry.error(has_open || exchange.prepared.is_in_doubt());
        if self.client.nodes.are_from_file() && exchange.retry.reaches_no_node() && exchange.has_missed_node {
            error.reason += "; check that the nodes run; if the nodes in the access file are outdated, update it \
                             with keva access add, or use --endpoint";
        }
        Err(error)
    }
}
