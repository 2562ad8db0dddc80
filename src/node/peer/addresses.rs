//! The addresses of one peer, which are tried one after the other.

use std::net::{IpAddr, SocketAddr};

use crate::common::limits::ADDRESS_TIMEOUT_MS;
use crate::common::util::time::Millis;
use crate::node::net::resolver::{PeerAddress, host_of};

/// Milliseconds for which one address of a peer is tried before the next, if the peer has connected to this node and so
/// is known to be up. The usual timeout is [`ADDRESS_TIMEOUT_MS`].
pub const CALLER_TIMEOUT_MS: u64 = 500;

/// How this node has learned an address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AddressKind {
    Primary,
    Reported,
    Observed,
}

/// The known addresses of one peer: at most one address of each kind. When one has failed for a while, the next one is
/// dialled.
///
/// The primary address comes first even if the peer reports another one: the operator may have put a tunnel
/// or address translation between the nodes. A report never replaces an observation, because a process that
/// has moved keeps reporting the address that it had at its start.
#[derive(Debug)]
pub(super) struct Addresses {
    /// The address from this node's configuration file, or else the first address that this node learned.
    primary: PeerAddress,
    /// The latest other address that the peer, another node or the log has reported.
    reported: Option<PeerAddress>,
    /// The latest other address from which the peer has connected, or at which it has answered.
    observed: Option<PeerAddress>,
    /// Where the next attempt goes.
    current: AddressKind,
    /// The address that the latest report has named.
    announced: AddressKind,
    /// `current` at the time when the last link came up. `None`: no link came up since the peer last moved.
    worked: Option<AddressKind>,
    /// The source address of the peer's last hello.
    source_ip: Option<IpAddr>,
}

impl Addresses {
    pub(super) fn new(host: &str, port: u16) -> Addresses {
        Addresses {
            primary: PeerAddress::new(host, port),
            reported: None,
            observed: None,
            current: AddressKind::Primary,
            announced: AddressKind::Primary,
            worked: None,
            source_ip: None,
        }
    }

    fn get(&self, kind: AddressKind) -> Option<&PeerAddress> {
        match kind {
            AddressKind::Primary => Some(&self.primary),
            AddressKind::Reported => self.reported.as_ref(),
            AddressKind::Observed => self.observed.as_ref(),
        }
    }

    fn find(&self, host: &str, port: u16) -> Option<AddressKind> {
        let kinds = [AddressKind::Primary, AddressKind::Reported, AddressKind::Observed];
        kinds.into_iter().find(|kind| self.get(*kind).is_some_and(|address| address.is(host, port)))
    }

    /// The address to dial.
    pub(super) fn current(&mut self) -> &mut PeerAddress {
        let alternate = match self.current {
            AddressKind::Primary => None,
            AddressKind::Reported => self.reported.as_mut(),
            AddressKind::Observed => self.observed.as_mut(),
        };
        alternate.unwrap_or(&mut self.primary)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PeerAddress> {
        std::iter::once(&self.primary).chain(&self.reported).chain(&self.observed)
    }

    pub(super) fn contains(&self, host: &str, port: u16) -> bool {
        self.find(host, port).is_some()
    }

    /// The peer's expected host, and the host that is dialled instead. `None` if the primary address is in use.
    pub(super) fn moved(&self) -> Option<[&str; 2]> {
        let expected = match self.current {
            AddressKind::Primary => return None,
            AddressKind::Reported => &self.primary,
            AddressKind::Observed => self.get(self.announced)?,
        };
        let actual = self.get(self.current)?;
        if expected.differs_only_in_interface(actual) {
            return None;
        }
        Some([expected.host_without_interface(), actual.host_without_interface()])
    }

    /// Whether the last link came up at another address, not at the current one.
    pub(super) fn is_current_unlikely(&self) -> bool {
        self.worked.is_some_and(|worked| worked != self.current)
    }

    /// Adds an address that the peer, another node or the log has reported.
    pub(super) fn add_reported(&mut self, host: &str, port: u16) {
        match self.find(host, port) {
            Some(known @ (AddressKind::Primary | AddressKind::Reported)) => {
                self.announced = known;
                return;
            }
            Some(AddressKind::Observed) => self.reported = self.observed.take(),
            None => self.reported = Some(PeerAddress::new(host, port)),
        }

        self.announced = AddressKind::Reported;
        self.worked = None;
        if self.current == AddressKind::Observed {
            self.current = AddressKind::Reported;
        }
    }

    /// Adds an address at which this node has seen the peer, unless it is already known.
    pub(super) fn add_observed(&mut self, address: SocketAddr) {
        let host = host_of(address);
        if !self.contains(&host, address.port()) {
            self.observed = Some(PeerAddress::new(&host, address.port()));
            self.worked = None;
        }
    }

    /// Makes the next attempt dial `address`, if that is one of the peer's known addresses.
    pub(super) fn switch_to(&mut self, address: SocketAddr) {
        if let Some(kind) = self.find(&host_of(address), address.port()) {
            self.current = kind;
        }
    }

    /// Makes the next attempt use the address that the peer, another node or the log has reported, if there is one.
    pub(super) fn prefer_reported(&mut self) {
        if self.reported.is_some() {
            self.current = AddressKind::Reported;
        }
    }

    /// Notes that the peer has dialled this node from the host of `source`, which was added before. If its previous
    /// hello came from another address, it has moved and is dialled at `source` next. Otherwise it is dialled at the
    /// address that worked last.
    pub(super) fn handle_hello(&mut self, source: SocketAddr) {
        let has_moved = self.source_ip.is_some_and(|before| before != source.ip());
        self.source_ip = Some(source.ip());
        if has_moved {
            self.current = match self.find(&host_of(source), source.port()) {
                Some(kind) if !self.primary.is_at(source.ip()) => kind,
                _ => AddressKind::Primary,
            };
            self.worked = None;
        } else if let Some(worked) = self.worked {
            self.current = worked;
        }
    }

    /// Notes that a link came up at the current address.
    pub(super) fn handle_success(&mut self) {
        self.current().handle_success();
        self.worked = Some(self.current);
    }

    /// Notes that an attempt at the current address failed. Returns whether that address has timed out, and if so,
    /// switches to the next one.
    ///
    /// The timeout is short if the peer is known to be running (`has_incoming`). It is also short if the last
    /// link used another address, because a peer usually comes back where it was.
    pub(super) fn handle_failure(&mut self, now: Millis, has_incoming: bool) -> bool {
        let is_short = has_incoming || self.is_current_unlikely();
        let timeout_ms = if is_short { CALLER_TIMEOUT_MS } else { ADDRESS_TIMEOUT_MS };
        self.current().handle_failure(now);

        let has_timed_out = self.current().has_timed_out(now, timeout_ms);
        let next = match self.current {
            AddressKind::Primary if self.reported.is_some() => AddressKind::Reported,
            AddressKind::Primary | AddressKind::Reported if self.observed.is_some() => AddressKind::Observed,
            _ => AddressKind::Primary,
        };
        if has_timed_out && next != self.current {
            self.current = next;
            self.current().reset_timeout();
        }
        has_timed_out
    }
}
