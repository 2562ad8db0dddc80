//! The columns of the table: every request, by what it needs from a node.

/// What a request needs from its node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// Nothing, not even a token.
    Public,
    /// What the node knows of itself.
    Status,
    /// The node's own copy of the keys.
    Stale,
    /// An up-to-date copy.
    Read,
    /// A change that adds no data.
    Change,
    /// A renewal that the leader makes in its memory.
    Renewal,
    /// A change that adds data.
    Growth,
    /// Growth, and a place in a line. A node keeps that only while it stores the leader's entries in time.
    Wait,
    /// Its own rule: these differ from their kind in some states, for a good reason.
    Other,
}

/// One request. In the line, `#` stands for a name that no other request uses, and `LEADER` for the leader's.
#[derive(Debug)]
pub(super) struct Row {
    /// The path, as the OpenAPI document has it. Empty if it is not described there.
    pub(super) path: &'static str,
    pub(super) line: &'static str,
    pub(super) body: &'static str,
    pub(super) kind: Kind,
    /// The status with which a healthy node answers.
    pub(super) status: u16,
}

const fn row(kind: Kind, path: &'static str, line: &'static str, body: &'static str, status: u16) -> Row {
    Row { path, line, body, kind, status }
}

const KEY: &str = "/v1/storage/key/{key}";
const KEYS: &str = "/v1/storage/keys";
const TXN: &str = "/v1/storage/txn";
const STATE: &str = "/v1/terraform/{name}";
const MEMBER: &str = "/v1/cluster/members/{name}";
const TOKEN: &str = r#"{"sha256":"0707070707070707070707070707070707070707070707070707070707070707"}"#;
const LOCK: &str = r#"{"ID":"1","Who":"ann"}"#;

/// The key `dir/k` exists. So do `held/k` and `group/k`, which were renewed for an hour.
pub(super) const ROWS: &[Row] = &[
    row(Kind::Public, "/", "GET /", "", 200),
    row(Kind::Public, "/livez", "GET /livez", "", 200),
    row(Kind::Public, "/help", "GET /help", "", 200),
    row(Kind::Public, "/help/{topic}", "GET /help/patroni", "", 200),
    row(Kind::Public, "/v1/version", "GET /v1/version", "", 200),
    row(Kind::Public, "/v1/openapi.json", "GET /v1/openapi.json", "", 200),
    row(Kind::Status, "/metrics", "GET /metrics", "", 200),
    row(Kind::Status, "/v1/cluster", "GET /v1/cluster", "", 200),
    row(Kind::Status, "/v1/whoami", "GET /v1/whoami", "", 200),
    row(Kind::Stale, "", "GET /v2/machines", "", 200),
    row(Kind::Stale, KEY, "GET /v1/storage/key/#?consistency=stale", "", 204),
    row(Kind::Stale, KEY, "GET /v1/storage/key/dir/k?waiters&consistency=stale", "", 200),
    row(Kind::Stale, KEY, "GET /v1/storage/key/dir/k?history&consistency=stale", "", 200),
    row(Kind::Stale, KEYS, "GET /v1/storage/keys?consistency=stale", "", 200),
    row(Kind::Stale, KEYS, "GET /v1/storage/keys?consistency=stale&watch", "", 200),
    row(Kind::Read, "/v1/services", "GET /v1/services", "", 200),
    row(Kind::Read, KEY, "GET /v1/storage/key/dir/k", "", 200),
    row(Kind::Read, KEY, "GET /v1/storage/key/dir/k?wait=1m", "", 200),
    row(Kind::Read, KEY, "GET /v1/storage/key/dir/k?watch", "", 200),
    row(Kind::Read, KEY, "GET /v1/storage/key/dir/k?waiters", "", 200),
    row(Kind::Read, KEY, "GET /v1/storage/key/dir/k?history", "", 200),
    row(Kind::Read, KEY, "GET /v1/storage/key/#?rev=1", "", 410),
    row(Kind::Read, KEYS, "GET /v1/storage/keys", "", 200),
    row(Kind::Read, KEYS, "GET /v1/storage/keys?history", "", 200),
    row(Kind::Read, KEYS, "GET /v1/storage/keys?count", "", 200),
    row(Kind::Read, KEYS, "GET /v1/storage/keys?wait=1m&since=1", "", 200),
    row(Kind::Read, KEYS, "GET /v1/storage/keys?folders&preview", "", 200),
    row(Kind::Read, KEYS, "GET /v1/storage/keys?waiters", "", 200),
    row(Kind::Read, "/v1/snapshot", "GET /v1/snapshot", "", 200),
    row(Kind::Read, "/v1/access", "GET /v1/access", "", 200),
    row(Kind::Read, STATE, "GET /v1/terraform/#", "", 204),
    row(Kind::Read, "", "GET /v2/keys/dir/?recursive=true", "", 200),
    row(Kind::Read, "", "GET /v2/keys/dir/k?wait=true&waitIndex=1", "", 200),
    row(Kind::Change, KEY, "PUT /v1/storage/key/dir/k", "1", 200),
    row(Kind::Change, KEY, "DELETE /v1/storage/key/#", "", 200),
    row(Kind::Change, KEYS, "DELETE /v1/storage/keys?prefix=#", "", 200),
    row(Kind::Change, KEY, "DELETE /v1/storage/key/#?forget", "", 200),
    row(Kind::Change, KEYS, "DELETE /v1/storage/keys?prefix=#&forget", "", 200),
    row(Kind::Change, TXN, "POST /v1/storage/txn", r#"{"then":[{"get":"dir/k"}]}"#, 200),
    row(Kind::Change, "/v1/access/{name}", "PUT /v1/access/other", TOKEN, 200),
    row(Kind::Change, "/v1/access/{name}", "DELETE /v1/access/#", "", 404),
    row(Kind::Change, MEMBER, "DELETE /v1/cluster/members/#", "", 404),
    row(Kind::Change, MEMBER, "POST /v1/cluster/members/#?delete", "", 404),
    row(Kind::Change, "/v1/cluster/leader", "POST /v1/cluster/leader?to=#", "", 400),
    row(Kind::Change, "/v1/cluster/upgrade", "POST /v1/cluster/upgrade", "", 200),
    row(Kind::Change, "/v1/cluster/history", "POST /v1/cluster/history?keep=8MiB", "", 200),
    row(Kind::Change, STATE, "DELETE /v1/terraform/#", "", 200),
    row(Kind::Change, STATE, "DELETE /v1/terraform/#/lock", LOCK, 200),
    row(Kind::Change, "", "UNLOCK /v1/terraform/#", LOCK, 200),
    row(Kind::Change, "", "PUT /v2/keys/dir/k", "value=1&prevValue=1", 200),
    row(Kind::Change, "", "DELETE /v2/keys/#", "", 404),
    row(Kind::Renewal, KEY, "POST /v1/storage/key/held/k?renew&ttl=1h", "", 200),
    row(Kind::Renewal, KEYS, "POST /v1/storage/keys?prefix=group/&renew&ttl=1h", "", 200),
    row(Kind::Renewal, "", "PUT /v2/keys/held/k", "value=1&ttl=3600&prevValue=1", 200),
    row(Kind::Growth, KEY, "PUT /v1/storage/key/#", "1", 200),
    row(Kind::Growth, KEY, "PUT /v1/storage/key/#?if_absent&wait=1m", "1", 200),
    // It leaves when the other writes are done: on a full leader, it would supersede those that wait for space.
    row(Kind::Wait, KEY, "PUT /v1/storage/key/dir/k?if_absent&wait=200ms", "1", 412),
    row(Kind::Growth, KEY, "PUT /v1/storage/key/#/k?slots=2", "1", 200),
    row(Kind::Growth, KEY, "PUT /v1/storage/key/#/k?slots=2&wait=1m", "1", 200),
    row(Kind::Growth, KEY, "POST /v1/storage/key/#?append", "1", 200),
    row(Kind::Growth, KEY, "POST /v1/storage/key/#?add=1", "", 200),
    row(Kind::Growth, TXN, "POST /v1/storage/txn", r#"{"then":[{"put":"new","value":"1"}]}"#, 200),
    row(Kind::Growth, STATE, "POST /v1/terraform/#", "{}", 200),
    row(Kind::Growth, STATE, "PUT /v1/terraform/#", "{}", 200),
    row(Kind::Growth, STATE, "POST /v1/terraform/#/lock", LOCK, 200),
    row(Kind::Growth, "", "LOCK /v1/terraform/#", LOCK, 200),
    row(Kind::Growth, "", "PUT /v2/keys/#", "value=1&ttl=30", 200),
    // A node with a hanging disk serves, but tells load balancers to avoid it.
    row(Kind::Other, "/readyz", "GET /readyz?verbose", "", 200),
    // A node that is behind knows the leader, and a node that is cut off does not.
    row(Kind::Other, "/v1/cluster/leader", "GET /v1/cluster/leader", "", 200),
    row(Kind::Other, "/v1/cluster/leader", "POST /v1/cluster/leader?to=LEADER", "", 200),
];
