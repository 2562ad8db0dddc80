//! What all client connections share.

use std::cell::{Cell, RefCell};
use std::time::{Duration, UNIX_EPOCH};

use crate::api::{Access, HostNames};
use crate::config::LimitSettings;
use crate::metrics::{Responses, Traffic};
use crate::net::throttle::Throttle;
use crate::secrets::Validity;
use crate::util::time::Millis;

/// Shared by all client connections of a node, behind an `Rc`.
#[derive(Debug, Default)]
pub struct ClientContext {
    /// The bounds.
    pub limits: LimitSettings,
    /// The names that the node answers to.
    pub hosts: HostNames,
    /// Whom the node knows.
    pub access: Access,
    /// The wall-clock second, and the line with the `Date` (RFC 9110, section 6.6.1): made once per second for all
    /// connections. Without a time no `Date` is sent, as the RFC asks of servers without a clock.
    pub date: RefCell<(u64, String)>,
    /// When the operator's certificate is valid, if there is one.
    pub certificate: Cell<Option<Validity>>,
    /// For the heads of all answers: `Keva-Node`, the node that answers, and `Keva-Leader`, the leader as far as it
    /// knows.
    pub names: RefCell<Vec<u8>>,
    /// When to say again that a token was refused.
    pub token_warnings: RefCell<Throttle>,
    /// Requests that were answered.
    pub responses: Responses,
    /// What all connections together have read and written.
    pub traffic: Traffic,
}

impl ClientContext {
    /// A client's token was refused, for this reason. Said now and then: somebody may be guessing.
    pub fn warn_of_token(&self, now: Millis, reason: &str) {
        if self.token_warnings.borrow_mut().permits(now) {
            log::warn!("refused a client's token: {reason}");
        }
    }

    /// Sets the wall-clock time, in seconds since 1970. To be called at the start of every turn.
    pub fn set_date(&self, second: u64) {
        // Year 9999: the format has no fifth digit.
        let second = second.min(253_402_300_799);
        let mut date = self.date.borrow_mut();
        if date.0 != second {
            let text = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
            *date = (second, format!("Date: {text}\r\n"));
        }
    }

    /// From now on these are the names in the head of every answer.
    pub fn set_names(&self, node: &str, leader: Option<&str>) {
        let leader = leader.map_or_else(String::new, |leader| format!("Keva-Leader: {leader}\r\n"));
        self.names.replace(format!("Keva-Node: {node}\r\n{leader}").into_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_an_imf_fixdate() {
        let context = ClientContext::default();
        assert_eq!(context.date.borrow().1, "", "no Date without a clock");
        context.set_date(784_111_777);
        assert_eq!(context.date.borrow().1, "Date: Sun, 06 Nov 1994 08:49:37 GMT\r\n");
        context.set_date(u64::MAX);
    }
}
