//! The format in which a node reports the limits of each token, and how much it is used.
//! `keva access list` adds up those of all nodes.

use serde::{Deserialize, Serialize};

/// The body of `GET /v1/access?usage`.
#[derive(Serialize, Deserialize, Debug)]
pub(crate) struct UsageReport {
    /// The node that has counted.
    pub(crate) node: String,
    /// When the node began to count, by its own clock, in the format of RFC 3339.
    pub(crate) since: String,
    /// How long the node has counted. Unlike `since`, it is right even if the node's clock is wrong.
    pub(crate) counted_seconds: u64,
    pub(crate) usage: Vec<UsageRow>,
}

/// The limits of a token, as responses show them. A field is left out if the token has no such limit.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct LimitStatus {
    /// The quota, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) quota: Option<u64>,
    /// The used bytes of the quota. It is missing while the node counts them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) used: Option<u64>,
    /// Seconds until the token ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ttl: Option<u64>,
    /// The same end by the node's clock, in the format of RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires: Option<String>,
}

/// The use of a token from one IP address.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(crate) struct AddressUse {
    pub(crate) address: String,
    pub(crate) requests: u64,
    /// Responses with the status 401 or 403.
    pub(crate) refusals: u64,
    /// Seconds since the first request.
    pub(crate) age_seconds: u64,
    /// Seconds since the latest request.
    pub(crate) idle_seconds: u64,
}

/// What a node knows of the token in a request.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TokenKind {
    Valid,
    /// The token was removed or replaced while the node ran.
    Revoked,
    Unknown,
    /// The request has no token, or the node checks none.
    #[default]
    Anonymous,
}

impl TokenKind {
    /// The value of the label `kind` in the metrics. It is the same as in JSON.
    pub(crate) fn label(self) -> &'static str {
        match self {
            TokenKind::Valid => "valid",
            TokenKind::Revoked => "revoked",
            TokenKind::Unknown => "unknown",
            TokenKind::Anonymous => "anonymous",
        }
    }
}

/// The counts for the tokens of one name and kind.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct UsageRow {
    /// The name of a valid or revoked token.
    pub(crate) name: Option<String>,
    pub(crate) kind: TokenKind,
    pub(crate) requests: u64,
    /// Responses with the status 401 or 403.
    pub(crate) refusals: u64,
    /// Open connections whose latest request had such a token.
    pub(crate) connections: u64,
    /// Seconds since the latest request.
    pub(crate) idle_seconds: Option<u64>,
    /// The IP address of the latest request.
    pub(crate) last_address: Option<String>,
    /// The recent addresses of a valid or revoked token, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) addresses: Vec<AddressUse>,
}

impl UsageRow {
    /// Whether any count is above 0.
    pub(crate) fn is_used(&self) -> bool {
        self.requests > 0 || self.refusals > 0 || self.connections > 0
    }

    /// What identifies the row. Rows with a name sort first.
    fn key(&self) -> (bool, Option<&str>, TokenKind) {
        (self.name.is_none(), self.name.as_deref(), self.kind)
    }

    fn add(&mut self, other: UsageRow) {
        self.requests = self.requests.saturating_add(other.requests);
        self.refusals = self.refusals.saturating_add(other.refusals);
        self.connections = self.connections.saturating_add(other.connections);
        for used in other.addresses {
            self.add_address(used);
        }
        self.addresses.sort_by_key(|used| used.idle_seconds);

        let Some(other_idle) = other.idle_seconds else { return };
        if self.idle_seconds.is_none_or(|idle| other_idle < idle) {
            self.idle_seconds = Some(other_idle);
            self.last_address = other.last_address;
        }
    }

    fn add_address(&mut self, other: AddressUse) {
        let Some(used) = self.addresses.iter_mut().find(|used| used.address == other.address) else {
            return self.addresses.push(other);
        };
        used.requests = used.requests.saturating_add(other.requests);
        used.refusals = used.refusals.saturating_add(other.refusals);
        used.age_seconds = used.age_seconds.max(other.age_seconds);
        used.idle_seconds = used.idle_seconds.min(other.idle_seconds);
    }
}

/// Sorts rows by name, and adds up those of the same name and kind.
pub(crate) fn merge_rows(mut rows: Vec<UsageRow>) -> Vec<UsageRow> {
    rows.sort_by(|one, other| one.key().cmp(&other.key()));
    let mut merged: Vec<UsageRow> = Vec::with_capacity(rows.len());
    for row in rows {
        match merged.last_mut() {
            Some(last) if last.key() == row.key() => last.add(row),
            _ => merged.push(row),
        }
    }
    merged
}
