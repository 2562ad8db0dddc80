//! The format in which a node reports how much each token is used. `keva access list` adds up those of all nodes.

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

        let Some(other_idle) = other.idle_seconds else { return };
        if self.idle_seconds.is_none_or(|idle| other_idle < idle) {
            self.idle_seconds = Some(other_idle);
            self.last_address = other.last_address;
        }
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
