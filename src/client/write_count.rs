//! Tells whether any of many requests may have changed the cluster. An `Error` tells that only for its own request.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::client::transport::reply::{Reply, RetryClass};
use crate::client::transport::request::Request;

/// Counts the attempts to write or renew that were sent and not refused, and so may have changed the cluster.
#[derive(Debug, Default)]
pub(crate) struct WriteCount(AtomicU64);

impl WriteCount {
    /// Counts an attempt, unless it is a read. Must be called before the first byte is sent.
    pub(crate) fn on_send(&self, request: &Request) {
        if request.method != "GET" {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    pub(crate) fn on_reply(&self, request: &Request, reply: &Reply) {
        // Only known statuses count as refusals. A proxy may send others, such as 524, after it has forwarded the
        // request.
        let is_refused = matches!(reply.head.status, 400..=451 | 501 | 505 | 507)
            || reply.retry_class() == RetryClass::NotDone;
        if request.method != "GET" && is_refused {
            self.0.fetch_sub(1, Ordering::SeqCst);
        }
    }

    pub(crate) fn may_have_written(&self) -> bool {
        self.0.load(Ordering::SeqCst) > 0
    }
}
