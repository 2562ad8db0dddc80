//! Counts the requests, refusals and open connections of each token on this node.
//!
//! The rights of a client point to its [`TokenUsage`], so a request with a valid token needs no lookup. The counts
//! are only in memory, and start at 0 with the process.
//!
//! A token that is not in the table counts as unknown. That includes a token that was revoked before the
//! process started, and the first request of a token that this node has not applied yet. Clients without a
//! token, such as health checks, share one row.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use crate::common::secrets::TokenHash;
use crate::common::token_usage::{AddressUse, TokenKind, UsageRow, merge_rows};
use crate::common::util::time::Millis;
use crate::node::net::throttle::Throttle;

/// The maximum number of revoked tokens that a node counts by name. Above this, the one that was unused for the longest
/// time counts as unknown.
pub const REVOKED_TOKENS_MAX: usize = 256;

/// The maximum number of addresses that a node remembers for one token. A further one replaces the least recently used.
pub const TOKEN_ADDRESSES_MAX: usize = 16;

/// The requests of one token from one address. Times count from the start of the process.
#[derive(Debug)]
struct SeenAddress {
    address: Rc<str>,
    requests: u64,
    refusals: u64,
    first_used: Duration,
    last_used: Duration,
}

/// The counters of one token, of all unknown tokens, or of all clients without a token.
#[derive(Debug, Default)]
pub(crate) struct TokenUsage {
    /// The name of a valid or revoked token.
    name: Option<String>,
    kind: Cell<TokenKind>,
    requests: Cell<u64>,
    refusals: Cell<u64>,
    connections: Cell<u64>,
    /// When the latest request arrived, as the time since the process started.
    last_used: Cell<Option<Duration>>,
    /// The IP address of the latest request.
    last_address: RefCell<Option<Rc<str>>>,
    /// The recent addresses of a token that has a name, the latest first.
    addresses: RefCell<Vec<SeenAddress>>,
    /// Throttles the log line about a new address, once the list of addresses is full.
    address_lines: RefCell<Throttle>,
    /// Throttles the log line about a refusal. Each token has its own, so that one client cannot hide another.
    pub(crate) refusal_lines: RefCell<Throttle>,
    /// Throttles the log line about a slow request.
    pub(crate) slow_lines: RefCell<Throttle>,
}

impl TokenUsage {
    fn new(name: Option<&str>, kind: TokenKind) -> Rc<TokenUsage> {
        Rc::new(TokenUsage { name: name.map(String::from), kind: Cell::new(kind), ..TokenUsage::default() })
    }

    pub(crate) fn kind(&self) -> TokenKind {
        self.kind.get()
    }

    /// Counts a request that has arrived at `now`, the time since the process started.
    pub(crate) fn count_request(&self, now: Duration, address: Option<&Rc<str>>) {
        self.requests.update(|count| count + 1);
        self.last_used.set(Some(now));
        self.last_address.replace(address.cloned());
        if let Some(address) = address.filter(|_| self.name.is_some()) {
            self.count_address(now, address);
        }
    }

    fn count_address(&self, now: Duration, address: &Rc<str>) {
        let mut addresses = self.addresses.borrow_mut();
        if let Some(position) = addresses.iter().position(|seen| seen.address == *address) {
            addresses[position].requests += 1;
            addresses[position].last_used = now;
            return addresses[..=position].rotate_right(1);
        }

        let is_full = addresses.len() == TOKEN_ADDRESSES_MAX;
        if !is_full || self.address_lines.borrow_mut().permits(Millis(now.as_millis() as u64)) {
            log::info!("{self} is used from a new address: {address}");
        }
        addresses.truncate(TOKEN_ADDRESSES_MAX - 1);
        addresses.insert(
            0,
            SeenAddress {
                address: Rc::clone(address),
                requests: 1,
                refusals: 0,
                first_used: now,
                last_used: now,
            },
        );
    }

    /// Counts a response with the status 401 or 403.
    pub(crate) fn count_refusal(&self, address: Option<&Rc<str>>) {
        self.refusals.update(|count| count + 1);
        if let Some(seen) = self.addresses.borrow_mut().iter_mut().find(|seen| Some(&seen.address) == address)
        {
            seen.refusals += 1;
        }
    }

    /// Marks the token as revoked. Its counts start again, so that they show whether a client still sends it.
    fn revoke(&self) {
        self.kind.set(TokenKind::Revoked);
        self.requests.set(0);
        self.refusals.set(0);
        self.refusal_lines.take();
    }

    fn row(&self, now: Duration) -> UsageRow {
        UsageRow {
            name: self.name.clone(),
            kind: self.kind(),
            requests: self.requests.get(),
            refusals: self.refusals.get(),
            connections: self.connections.get(),
            idle_seconds: self.last_used.get().map(|used| now.saturating_sub(used).as_secs()),
            last_address: self.last_address.borrow().as_deref().map(String::from),
            addresses: self.addresses.borrow().iter().map(|seen| seen.row(now)).collect(),
        }
    }
}

impl SeenAddress {
    fn row(&self, now: Duration) -> AddressUse {
        AddressUse {
            address: self.address.to_string(),
            requests: self.requests,
            refusals: self.refusals,
            age_seconds: now.saturating_sub(self.first_used).as_secs(),
            idle_seconds: now.saturating_sub(self.last_used).as_secs(),
        }
    }
}

/// Names the client in a log line.
impl fmt::Display for TokenUsage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name.as_deref().unwrap_or_default();
        match self.kind() {
            TokenKind::Valid => write!(formatter, "the token {name:?}"),
            TokenKind::Revoked => write!(formatter, "the revoked token {name:?}"),
            TokenKind::Unknown => formatter.write_str("an unknown token"),
            TokenKind::Anonymous => formatter.write_str("a client without a token"),
        }
    }
}

/// Counts as one open connection of a token, until it is dropped.
#[derive(Debug)]
pub(crate) struct CountedConnection(Rc<TokenUsage>);

impl CountedConnection {
    pub(crate) fn new(usage: &Rc<TokenUsage>) -> CountedConnection {
        usage.connections.update(|count| count + 1);
        CountedConnection(Rc::clone(usage))
    }

    pub(crate) fn usage(&self) -> &Rc<TokenUsage> {
        &self.0
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.0.connections.update(|count| count - 1);
    }
}

/// The counters of all clients of a node. It has one entry for each valid token, at most [`REVOKED_TOKENS_MAX`] for
/// revoked ones, and two for all other clients.
#[derive(Clone, Debug)]
pub struct UsageTable {
    valid: RefCell<BTreeMap<TokenHash, Rc<TokenUsage>>>,
    /// In the order of their revocation.
    revoked: RefCell<Vec<(TokenHash, Rc<TokenUsage>)>>,
    unknown: Rc<TokenUsage>,
    anonymous: Rc<TokenUsage>,
}

impl UsageTable {
    /// A table without tokens. `anonymous` counts the clients that send none.
    pub(super) fn new(anonymous: &Rc<TokenUsage>) -> UsageTable {
        UsageTable {
            valid: RefCell::default(),
            revoked: RefCell::default(),
            unknown: TokenUsage::new(None, TokenKind::Unknown),
            anonymous: Rc::clone(anonymous),
        }
    }

    /// Adds a valid token, and returns its counters. A token that only gets other rights keeps its counts.
    pub(super) fn add(&self, hash: TokenHash, name: &str) -> Rc<TokenUsage> {
        let mut valid = self.valid.borrow_mut();
        if let Some(usage) = valid.get(&hash)
            && usage.name.as_deref() == Some(name)
        {
            return Rc::clone(usage);
        }

        self.revoked.borrow_mut().retain(|(revoked, _)| *revoked != hash);
        let usage = TokenUsage::new(Some(name), TokenKind::Valid);
        valid.insert(hash, Rc::clone(&usage));
        usage
    }

    /// Counts a token as revoked from now on. Does nothing unless the token is valid.
    pub(super) fn revoke(&self, hash: TokenHash) {
        let Some(usage) = self.valid.borrow_mut().remove(&hash) else { return };
        usage.revoke();

        let mut revoked = self.revoked.borrow_mut();
        if revoked.len() >= REVOKED_TOKENS_MAX {
            let positions = 0..revoked.len();
            let least_used = positions.min_by_key(|position| revoked[*position].1.last_used.get());
            revoked.remove(least_used.expect("the list is full"));
        }
        revoked.push((hash, usage));
    }

    /// The counters for a request whose token was not accepted. `None`: its credentials have no valid form. A valid
    /// token is refused too if it was sent in plaintext.
    pub(crate) fn of_refused(&self, hash: Option<TokenHash>) -> Rc<TokenUsage> {
        let Some(hash) = hash else { return Rc::clone(&self.unknown) };
        if let Some(usage) = self.valid.borrow().get(&hash) {
            return Rc::clone(usage);
        }
        match self.revoked.borrow().iter().find(|(revoked, _)| *revoked == hash) {
            Some((_, usage)) => Rc::clone(usage),
            None => Rc::clone(&self.unknown),
        }
    }

    /// The number of valid and revoked tokens.
    pub(crate) fn token_count(&self) -> usize {
        self.valid.borrow().len() + self.revoked.borrow().len()
    }

    /// The counts at `now`, the time since the process started. Tokens of one name and kind share a row.
    pub(crate) fn rows(&self, now: Duration) -> Vec<UsageRow> {
        let mut rows = vec![self.unknown.row(now), self.anonymous.row(now)];
        rows.extend(self.valid.borrow().values().map(|usage| usage.row(now)));
        rows.extend(self.revoked.borrow().iter().map(|(_, usage)| usage.row(now)));
        merge_rows(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_keeps_its_most_recently_used_addresses() {
        let usage = TokenUsage::new(Some("web"), TokenKind::Valid);
        for second in 0..100 {
            for address in [String::from("10.0.0.1"), format!("10.1.0.{second}")] {
                usage.count_request(Duration::from_secs(second), Some(&address.into()));
            }
        }

        let row = usage.row(Duration::from_secs(100));
        let steady = AddressUse {
            address: "10.0.0.1".into(),
            requests: 100,
            refusals: 0,
            age_seconds: 100,
            idle_seconds: 1,
        };
        assert_eq!((row.addresses.len(), &row.addresses[1]), (TOKEN_ADDRESSES_MAX, &steady));

        let later = AddressUse { requests: 1, age_seconds: 0, idle_seconds: 0, ..steady.clone() };
        let merged = merge_rows(vec![row.clone(), UsageRow { addresses: vec![later], ..row }]);
        assert_eq!(merged[0].addresses[0], AddressUse { requests: 101, idle_seconds: 0, ..steady });
    }
}
