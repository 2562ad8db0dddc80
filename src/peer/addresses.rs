//! The addresses of one peer, which are tried in turn.

use std::net::IpAddr;

use crate::limits::ADDRESS_TIMEOUT_MS;
use crate::net::resolver::PeerAddress;
use crate::util::time::Millis;

/// Replaces [`ADDRESS_TIMEOUT_MS`] for a peer that has connected to this node and so is known to be up, in
/// milliseconds.
pub const CALLER_TIMEOUT_MS: u64 = 500;

/// A primary address and at most one alternate. When one has failed for a while, the other one is dialled.
///
/// The primary address comes first even if the peer reports another one: the operator may have put a tunnel
/// or address translation between the nodes.
#[derive(Debug)]
pub(super) struct Addresses {
    /// From this node's configuration file, or else the first address that this node learned.
    primary: PeerAddress,
    /// The latest other address that was reported for the peer, or at which it was seen.
    alternate: Option<PeerAddress>,
    /// The next attempt goes to `alternate`, if there is one.
    uses_alternate: bool,
    /// `uses_alternate` at the time when the last link came up. `None`: no link came up since the peer last
    /// moved.
    alternate_worked: Option<bool>,
    /// The source address of the peer's last hello.
    source_ip: Option<IpAddr>,
}

impl Addresses {
    pub(super) fn new(host: &str, port: u16) -> Addresses {
        let primary = PeerAddress::new(host, port);
        Addresses { primary, alternate: None, uses_alternate: false, alternate_worked: None, source_ip: None }
    }

    /// The address to dial.
    pub(super) fn current(&mut self) -> &mut PeerAddress {
        match &mut self.alternate {
            Some(alternate) if self.uses_alternate => alternate,
            _ => &mut self.primary,
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PeerAddress> {
        let alternates = self.alternate.as_slice();
        std::iter::once(&self.primary).chain(alternates)
    }

    pub(super) fn contains(&self, host: &str, port: u16) -> bool {
        self.iter().any(|address| address.is(host, port))
    }

    /// The primary and the alternate host, while the alternate is in use.
    pub(super) fn moved(&self) -> Option<[&str; 2]> {
        match &self.alternate {
            Some(alternate) if self.uses_alternate => Some([self.primary.host(), alternate.host()]),
            _ => None,
        }
    }

    /// Whether the last link came up at the other address, not at the current one.
    pub(super) fn is_current_unlikely(&self) -> bool {
        self.alternate_worked == Some(!self.uses_alternate)
    }

    /// Makes this address the alternate, unless it is already known.
    pub(super) fn add(&mut self, host: &str, port: u16) {
        if !self.contains(host, port) {
            self.alternate = Some(PeerAddress::new(host, port));
            self.alternate_worked = None;
        }
    }

    /// Adds the address that the peer reports in a hello from `source`. If that is the primary address, the
    /// peer's own file may be out of date too, so `source` is added instead.
    pub(super) fn add_reported(&mut self, host: &str, port: u16, source: IpAddr) {
        let source = source.to_canonical().to_string();
        let host = if self.primary.is(host, port) { source.as_str() } else { host };
        self.add(host, port);
    }

    /// Starts with the alternate, if there is one.
    pub(super) fn prefer_alternate(&mut self) {
        self.uses_alternate = self.alternate.is_some();
    }

    /// The peer has dialled this node from `source`. If its previous hello came from another address, it has
    /// moved and is dialled at `source` next. Otherwise it is dialled at the address that worked last.
    pub(super) fn handle_hello(&mut self, source: IpAddr, port: u16) {
        let has_moved = self.source_ip.is_some_and(|before| before != source);
        self.source_ip = Some(source);
        if has_moved {
            let host = source.to_canonical().to_string();
            self.add(&host, port);
            self.uses_alternate = !self.primary.is_at(source);
            self.alternate_worked = None;
        } else if let Some(alternate_worked) = self.alternate_worked {
            self.uses_alternate = alternate_worked;
        }
    }

    /// A link came up at the current address.
    pub(super) fn handle_success(&mut self) {
        self.current().handle_success();
        self.alternate_worked = Some(self.uses_alternate);
    }

    /// An attempt at the current address failed. Returns whether that address has timed out, and if so,
    /// switches to the other one.
    ///
    /// The timeout is short if the peer is known to be running (`has_incoming`). It is also short if the last
    /// link used the other address, because a peer usually comes back where it was.
    pub(super) fn handle_failure(&mut self, now: Millis, has_incoming: bool) -> bool {
        let is_short = has_incoming || self.is_current_unlikely();
        let timeout_ms = if is_short { CALLER_TIMEOUT_MS } else { ADDRESS_TIMEOUT_MS };
        self.current().handle_failure(now);

        let has_timed_out = self.current().has_timed_out(now, timeout_ms);
        if has_timed_out && self.alternate.is_some() {
            self.uses_alternate = !self.uses_alternate;
            self.current().reset_timeout();
        }
        has_timed_out
    }
}
