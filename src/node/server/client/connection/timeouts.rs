//! When a client that is too slow, or idle for too long, loses its connection.

use crate::common::limits::LINGER_MS;
use crate::common::util::time::Millis;
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::server::client::connection::{ClientConnection, ConnectionStage};

impl ClientConnection {
    /// When `handle_deadline` is due.
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        let grace_end = match &self.stage {
            ConnectionStage::Finished => return Millis::NEVER,
            ConnectionStage::Lingering { until, pace } => return pace.deadline(LINGER_MS).min(*until),
            ConnectionStage::Stopping { grace_until: Some(until) } if !self.inbox.has_body() => *until,
            ConnectionStage::Open | ConnectionStage::Stopping { .. } => Millis::NEVER,
        };
        let output_deadline = self.outbox.deadline(self.context.limits.stall_timeout_ms);
        output_deadline.min(self.input_deadline()).min(grace_end)
    }

    /// The deadline for the client's input. There is none while the client waits for a response or for
    /// `100 Continue`, or while reading is paused.
    fn input_deadline(&self) -> Millis {
        let limits = &self.context.limits;
        if !self.wants_input() || self.inbox.expects_continue() {
            return Millis::NEVER;
        }
        if let Some(deadline) = self.inbox.deadline(limits.head_timeout_ms, limits.stall_timeout_ms) {
            return deadline;
        }
        if !self.outbox.is_empty() {
            return Millis::NEVER;
        }

        let timeout_ms = if self.outbox.had_request() {
            limits.idle_timeout_ms
        } else {
            limits.head_timeout_ms.min(limits.idle_timeout_ms)
        };
        self.last_activity.after(timeout_ms)
    }

    /// Handles a timeout. Does nothing before `next_deadline`.
    pub fn handle_deadline(&mut self, now: Millis) {
        if now < self.next_deadline() {
            return;
        }

        let is_too_late =
            matches!(self.stage, ConnectionStage::Stopping { grace_until: Some(until) } if until <= now);
        let is_reading = self.inbox.has_body() || (self.inbox.has_partial_head() && !is_too_late);
        let is_output_stalled = self.outbox.deadline(self.context.limits.stall_timeout_ms) <= now;
        if is_output_stalled || !is_reading {
            // The client does not read, or is idle. Close without a response.
            self.stage = ConnectionStage::Finished;
            return;
        }

        self.fail(Problem::new(
            Status::REQUEST_TIMEOUT,
            "request-timeout",
            "the request arrived too slowly and was dropped; send it again",
        ));
        self.advance_output(now);
    }
}
