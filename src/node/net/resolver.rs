//! Resolves a node's configured address to socket addresses.
//!
//! IP addresses and `localhost` need no lookup. The operating system resolves all other names. That can take
//! seconds if a name server does not answer, so it runs on a separate thread. A name is looked up at the
//! start, and again (with backoff) only while its node cannot be reached. A link-local address without
//! an interface is treated like a name, because interfaces come and go.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::thread;

use crate::common::util::lookup::{lacks_interface, socket_addresses};
use crate::common::util::time::Millis;

/// Shortest pause between two lookups of a peer's host name, in milliseconds. It doubles up to the maximum,
/// to spare the name server.
pub(crate) const RESOLVE_PAUSE_MS_MIN: u64 = 1_000;
/// Longest pause between two lookups of an unreachable peer's host name, in milliseconds.
pub(crate) const RESOLVE_PAUSE_MS_MAX: u64 = 30_000;

/// A name is looked up again after this many failed connection attempts in a row.
const FAILURES_BEFORE_LOOKUP: u32 = 3;

/// A peer's host and port, with the socket addresses that they resolve to.
#[derive(Debug)]
pub(crate) struct PeerAddress {
    host: String,
    port: u16,
    addresses: Vec<SocketAddr>,
    current: usize,
    /// Failed attempts since the last success or lookup.
    failures: u32,
    /// When the first attempt since the last success began.
    trying_since: Option<Millis>,
    /// The host is a name that has to be looked up.
    is_name: bool,
    /// The earliest time for the next lookup.
    lookup_at: Millis,
    /// The backoff after the next lookup, in milliseconds.
    lookup_pause: u64,
    /// A failed lookup has been logged since the last successful one.
    is_failure_logged: bool,
    /// The first result is logged only for debugging: see [`PeerAddress::mute_first_lookup`].
    is_muted: bool,
    /// Receives the result of the lookup in progress.
    answer: Option<Receiver<io::Result<Vec<SocketAddr>>>>,
}

impl PeerAddress {
    /// Creates the address of a peer. `host` is an IP address or a name.
    #[must_use]
    pub(crate) fn new(host: &str, port: u16) -> PeerAddress {
        let addresses = known_addresses(host, port);
        PeerAddress {
            host: host.into(),
            port,
            is_name: addresses.is_empty(),
            addresses,
            current: 0,
            failures: 0,
            trying_since: None,
            lookup_at: Millis(0),
            lookup_pause: RESOLVE_PAUSE_MS_MIN,
            is_failure_logged: false,
            is_muted: false,
            answer: None,
        }
    }

    /// Logs lookups only at debug level, up to the first that succeeds. This keeps a name that is tried again and again
    /// from filling the log.
    pub(crate) fn mute_first_lookup(&mut self) {
        self.is_failure_logged = true;
        self.is_muted = true;
    }

    /// All addresses of the name, if they may belong to several hosts: there is more than one IPv4 address, or more
    /// than one IPv6 address.
    #[must_use]
    pub(crate) fn of_several_hosts(&self) -> Option<&[SocketAddr]> {
        let ips: BTreeSet<IpAddr> = self.addresses.iter().map(SocketAddr::ip).collect();
        let ipv4_count = ips.iter().filter(|ip| ip.is_ipv4()).count();
        let ipv6_count = ips.len() - ipv4_count;
        if ipv4_count > 1 || ipv6_count > 1 { Some(&self.addresses) } else { None }
    }

    /// Looks the name up again when the backoff allows it, although no attempt has failed.
    pub(crate) fn refresh(&mut self) {
        self.failures = FAILURES_BEFORE_LOOKUP;
    }

    /// The host, as given to [`PeerAddress::new`].
    #[must_use]
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// Whether the host needs a lookup.
    pub(crate) fn is_name(&self) -> bool {
        self.is_name
    }

    /// The host without the `%interface` suffix of a link-local address. That suffix means nothing to other hosts.
    pub(crate) fn host_without_interface(&self) -> &str {
        self.host.split_once('%').map_or(&self.host, |(address, _)| address)
    }

    pub(crate) fn differs_only_in_interface(&self, other: &PeerAddress) -> bool {
        self.host_without_interface() == other.host_without_interface() && self.port == other.port
    }

    /// Whether it was created with this host and port.
    #[must_use]
    pub(crate) fn is(&self, host: &str, port: u16) -> bool {
        self.host == host && self.port == port
    }

    /// The socket address to try next. `None` until the name is resolved.
    #[must_use]
    pub(crate) fn current(&self) -> Option<SocketAddr> {
        self.addresses.get(self.current).copied()
    }

    /// Whether the host is known to have the address `ip`.
    #[must_use]
    pub(crate) fn is_at(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|address| address.ip() == ip.to_canonical())
    }

    /// Whether attempts have been failing for at least `timeout_ms`.
    #[must_use]
    pub(crate) fn has_timed_out(&self, now: Millis, timeout_ms: u64) -> bool {
        self.trying_since.is_some_and(|since| now - since >= timeout_ms)
    }

    /// Starts the timer for `has_timed_out`, unless it is already running. It spans all attempts to connect to this
    /// address.
    pub(crate) fn begin_attempt(&mut self, now: Millis) {
        if self.trying_since.is_none() {
            self.trying_since = Some(now);
        }
    }

    /// Notes that the current socket address failed. Moves to the next one, and from the last back to the first.
    pub(crate) fn handle_failure(&mut self, now: Millis) {
        self.failures = self.failures.saturating_add(1);
        self.begin_attempt(now);
        self.current = if self.addresses.is_empty() { 0 } else { (self.current + 1) % self.addresses.len() };
    }

    /// Resets the timer for `has_timed_out`. Earlier failures still count towards the next lookup.
    pub(crate) fn reset_timeout(&mut self) {
        self.trying_since = None;
    }

    /// Notes that the current socket address works, and is tried first from now on.
    pub(crate) fn handle_success(&mut self) {
        self.failures = 0;
        self.trying_since = None;
        self.lookup_pause = RESOLVE_PAUSE_MS_MIN;
    }

    /// Whether the name should be looked up at `now`.
    fn wants_lookup(&self, now: Millis) -> bool {
        let is_needed = self.addresses.is_empty() || self.failures >= FAILURES_BEFORE_LOOKUP;
        is_needed && self.is_name && self.lookup_at <= now
    }

    /// Starts a lookup if one is due, and collects its result. Returns whether a lookup is still in progress.
    pub(crate) fn poll_lookup(&mut self, now: Millis) -> bool {
        if self.answer.is_none() && self.wants_lookup(now) {
            match start_lookup(self.host.clone(), self.port) {
                Ok(answer) => self.answer = Some(answer),
                Err(error) => {
                    self.handle_lookup(Err(error), now);
                    return false;
                }
            }
        }

        let Some(answer) = &self.answer else { return false };
        let result = match answer.try_recv() {
            Ok(result) => result,
            Err(TryRecvError::Empty) => return true,
            Err(error) => Err(io::Error::other(error)),
        };
        self.answer = None;
        self.handle_lookup(result, now);
        false
    }

    /// Handles the result of a lookup. If it failed, the known addresses are kept.
    fn handle_lookup(&mut self, result: io::Result<Vec<SocketAddr>>, now: Millis) {
        self.lookup_at = now.after(self.lookup_pause);
        self.lookup_pause = (self.lookup_pause * 2).min(RESOLVE_PAUSE_MS_MAX);
        self.failures = 0;

        match result {
            Ok(found) if found.is_empty() => self.log_failed_lookup("it has no address"),
            Ok(found) => self.adopt_addresses(found),
            Err(error) => self.log_failed_lookup(&error.to_string()),
        }
    }

    fn adopt_addresses(&mut self, found: Vec<SocketAddr>) {
        let level = if self.is_muted { log::Level::Debug } else { log::Level::Info };
        self.is_muted = false;
        self.is_failure_logged = false;

        // Name servers rotate the addresses of a name.
        if BTreeSet::from_iter(&found) != BTreeSet::from_iter(&self.addresses) {
            log::log!(level, "{} resolves to {}", self.host, list(&found));
            self.addresses = found;
            self.current = 0;
        }
    }

    fn log_failed_lookup(&mut self, reason: &str) {
        // Some names stop resolving while their host is down, so warn only once.
        let level = if self.is_failure_logged { log::Level::Debug } else { log::Level::Warn };
        self.is_failure_logged = true;
        log::log!(level, "cannot look up the name {}: {reason}", self.host);
    }
}

/// Looks a name up on a new thread. The receiver gets the result.
fn start_lookup(host: String, port: u16) -> io::Result<Receiver<io::Result<Vec<SocketAddr>>>> {
    let (sender, answer) = channel();
    let look_up = move || {
        let found = socket_addresses(&host, port);
        // The receiver is gone if the peer was removed or the node has stopped.
        let _ = sender.send(found);
    };
    thread::Builder::new().name("names".into()).spawn(look_up)?;
    Ok(answer)
}

/// The addresses of a host that needs no lookup. `localhost` is always both loopback addresses, regardless of
/// `/etc/hosts`.
fn known_addresses(host: &str, port: u16) -> Vec<SocketAddr> {
    let without_brackets = host.trim_start_matches('[').trim_end_matches(']');
    if let Ok(ip) = without_brackets.parse::<Ipv4Addr>() {
        return vec![(ip, port).into()];
    }
    if let Ok(address) = format!("[{without_brackets}]:{port}").parse()
        && !lacks_interface(&address)
    {
        return vec![address];
    }
    if host.eq_ignore_ascii_case("localhost") {
        return vec![(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()];
    }
    Vec::new()
}

/// The host of a socket address, for [`PeerAddress::new`]. A link-local address keeps its interface.
pub(crate) fn host_of(address: SocketAddr) -> String {
    match address {
        SocketAddr::V6(address) if address.scope_id() != 0 => {
            format!("{}%{}", address.ip(), address.scope_id())
        }
        _ => address.ip().to_canonical().to_string(),
    }
}

fn list(addresses: &[SocketAddr]) -> String {
    let ips: Vec<String> = addresses.iter().copied().map(host_of).collect();
    ips.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn socket(text: &str) -> SocketAddr {
        text.parse().expect("a socket address")
    }

    #[test]
    fn literals_and_localhost_are_never_looked_up() {
        for (host, first) in
            [("10.0.0.7", "10.0.0.7:370"), ("fd00::7", "[fd00::7]:370"), ("[::1]", "[::1]:370")]
        {
            let mut address = PeerAddress::new(host, 370);
            assert_eq!(address.current(), Some(socket(first)));
            for _ in 0..10 {
                address.handle_failure(Millis(0));
            }
            assert_eq!(address.current(), Some(socket(first)));
            assert!(!address.wants_lookup(Millis(1 << 40)));
        }

        let mut local = PeerAddress::new("LocalHost", 370);
        let first = local.current();
        local.handle_failure(Millis(0));
        let second = local.current();
        local.handle_failure(Millis(0));
        assert_eq!(first, Some(socket("127.0.0.1:370")));
        assert_eq!(second, Some(socket("[::1]:370")));
        assert_eq!(local.current(), first);
        assert!(!local.wants_lookup(Millis(1 << 40)));
    }

    #[test]
    fn a_name_is_looked_up_at_once_and_then_only_while_it_fails() {
        let mut address = PeerAddress::new("host2", 370);
        assert_eq!(address.current(), None);
        assert!(address.wants_lookup(Millis(0)));

        address.handle_lookup(Ok(vec![socket("10.0.0.2:370")]), Millis(0));
        assert_eq!(address.current(), Some(socket("10.0.0.2:370")));
        assert!(!address.wants_lookup(Millis(1 << 40)), "it works");

        for _ in 0..FAILURES_BEFORE_LOOKUP {
            address.handle_failure(Millis(0));
            // As after the peer's other address has failed too.
            address.reset_timeout();
        }
        assert!(address.wants_lookup(Millis(1 << 40)));

        address.handle_success();
        assert!(!address.wants_lookup(Millis(1 << 40)));
    }

    #[test]
    fn a_link_local_address_on_several_interfaces_is_one_host() {
        let mut address = PeerAddress::new("fe80::7", 370);
        assert!(address.wants_lookup(Millis(0)));
        address.handle_lookup(Ok(vec![socket("[fe80::7%2]:370"), socket("[fe80::7%3]:370")]), Millis(0));
        assert_eq!(address.of_several_hosts(), None);
    }

    /// A lookup that returns the same addresses in another order does not restart the attempts from the first address.
    /// If it did, some addresses might never be tried.
    #[test]
    fn a_rotated_answer_is_no_change() {
        let first = socket("10.0.0.1:370");
        let second = socket("10.0.0.2:370");
        let third = socket("10.0.0.3:370");
        let mut address = PeerAddress::new("keva", 370);

        address.handle_lookup(Ok(vec![first, second, third]), Millis(0));
        address.handle_failure(Millis(0));
        address.handle_lookup(Ok(vec![third, first, second]), Millis(0));
        assert_eq!(address.current(), Some(second));
    }

    /// A DNS lookup runs in the background: the caller continues at once, and collects the result later.
    #[test]
    fn a_lookup_does_not_block() {
        let mut address = PeerAddress::new("no such name", 370);
        let began = std::time::Instant::now();
        while address.poll_lookup(Millis(7)) {
            assert!(began.elapsed().as_secs() < 240, "the lookup does not finish");
            thread::yield_now();
        }
        assert!(address.current().is_none() && !address.wants_lookup(Millis(7 + 999)));
        assert!(address.wants_lookup(Millis(7 + 1000)));
    }

    #[test]
    fn lookups_back_off() {
        let failed = || Err(io::Error::from(io::ErrorKind::NotFound));
        let mut address = PeerAddress::new("host2", 370);
        let mut now = 0;
        let mut pauses = Vec::new();
        for _ in 0..8 {
            address.handle_lookup(failed(), Millis(now));
            let pause =
                (0..).find(|pause| address.wants_lookup(Millis(now + pause))).expect("a lookup becomes due");
            pauses.push(pause);
            now += pause;
        }
        assert_eq!(pauses, [1000, 2000, 4000, 8000, 16_000, 30_000, 30_000, 30_000]);
    }
}
