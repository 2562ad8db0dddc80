//! State shared by all client connections.

use std::cell::{Cell, RefCell};
use std::time::{Duration, UNIX_EPOCH};

use crate::common::config::LimitSettings;
use crate::common::secrets::Validity;
use crate::common::util::time::Millis;
use crate::node::api::auth::access::Access;
use crate::node::api::request::hosts::HostNames;
use crate::node::metrics::{Responses, Traffic};
use crate::node::net::throttle::Throttle;

/// The state that is shared by all client connections of a node, behind an `Rc`.
#[derive(Debug, Default)]
pub struct ClientContext {
    /// Size limits and timeouts.
    pub limits: LimitSettings,
    /// The host names that the node answers to.
    pub hosts: HostNames,
    /// Tokens and their rights.
    pub access: Access,
    /// The wall-clock second and its `Date` header line (RFC 9110, section 6.6.1), formatted once a second
    /// for all connections. Until the time is set, no `Date` is sent, as the RFC requires of servers without
    /// a clock.
    pub date: RefCell<(u64, String)>,
    /// The validity period of the operator's certificate, if there is one.
    pub certificate: Cell<Option<Validity>>,
    /// Header lines for every response: `Keva-Node` (this node) and `Keva-Leader` (if the leader is known).
    pub names: RefCell<Vec<u8>>,
    /// Throttles the warning about refused tokens.
    pub token_warnings: RefCell<Throttle>,
    /// Metrics of the responses.
    pub responses: Responses,
    /// Bytes received and sent on all connections.
    pub traffic: Traffic,
}

impl ClientContext {
    /// Logs a refused token, because an attacker may be guessing. The warning is throttled.
    pub(crate) fn warn_of_token(&self, now: Millis, address: Option<&str>, reason: &str) {
        if self.token_warnings.borrow_mut().permits(now) {
            log::warn!("refused a client's token from {}: {reason}", address.unwrap_or("an unknown address"));
        }
    }

    /// Sets the wall-clock time, in seconds since 1970. Call this before the first turn of each second.
    pub fn set_date(&self, second: u64) {
        // The end of the year 9999: the format has only four digits for the year.
        let second = second.min(253_402_300_799);
        let (known_second, line) = &mut *self.date.borrow_mut();
        if *known_second != second {
            let text = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
            *known_second = second;
            *line = format!("Date: {text}\r\n");
        }
    }

    /// The wall-clock time in seconds since 1970, or 0 if it was never set.
    #[must_use]
    pub fn wall_clock_s(&self) -> u64 {
        let (second, _) = *self.date.borrow();
        second
    }

    /// Sets the names in the headers of all later responses.
    pub fn set_names(&self, node: &str, leader: Option<&str>) {
        let lines = match leader {
            Some(leader) => format!("Keva-Node: {node}\r\nKeva-Leader: {leader}\r\n"),
            None => format!("Keva-Node: {node}\r\n"),
        };
        *self.names.borrow_mut() = lines.into_bytes();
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
