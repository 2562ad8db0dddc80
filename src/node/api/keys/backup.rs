//! `GET /v1/snapshot`: all keys and values as JSON lines, which people and `keva restore` can read.
//!
//! ```text
//! {"keva_snapshot":1,"revision":8421,"keys":2,"cluster":"5f0c6e2a91b7d344"}
//! {"put":"app/x","value":"text"}
//! {"put":"logo","value_base64":"/9g=","content_type":"image/jpeg","ttl":"29500ms"}
//! {"crc32c":"1c291ca3"}
//! ```
//!
//! Each key's line is the transaction operation that restores it (`POST /v1/storage/txn`). `ttl` is the
//! remaining time to live. The last line holds the checksum of all bytes before it; a file without that line
//! is incomplete.
//!
//! `cluster` is the ID that `GET /v1/cluster` shows. If the cluster stores tokens, the first line also has
//! `tokens`: their names, hashes and rights. Those with a `quota` in bytes or an `expires` date are in `limited_tokens`
//! instead, so that a release without limits cannot restore them as unlimited.
//! `history_keep` is the size of the history in bytes, if that is not the
//! default. `"needs_tokens":true` says that the node checked tokens. Readers ignore fields that they do not know.
//!
//! Not included: the revisions of single keys, and idempotency keys. A restored key gets a new revision,
//! higher than the one in the first line.

use std::io::Write as _;

use crate::common::content_type::JSON_LINES;
use crate::common::limits::{BACKUP_BEGINNING, BACKUP_FORMAT_VERSION, VERSIONS_BYTES_DEFAULT};
use crate::common::secrets::TokenHash;
use crate::common::token_usage::LimitStatus;
use crate::common::util::time::LogicalTime;
use crate::node::api::action::{Action, Stream, StreamHead, StreamSource};
use crate::node::api::auth::limits::limit_status;
use crate::node::api::request::headers::{ALLOW_READ, check_method};
use crate::node::api::request::query::Query;
use crate::node::http::head::RequestHead;
use crate::node::http::json::{WRITE_TO_MEMORY, write_string, write_value};
use crate::node::http::problem::Problem;
use crate::node::raft::types::ClusterId;
use crate::node::replica::io::{Item, KeyRange, Request, Store, StoredToken};

/// Parses a request for a backup. `query` is still percent-encoded.
pub(crate) fn route(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    check_method(head, ALLOW_READ)?;
    let query = Query::parse(query, &["consistency", "timeout"])?;
    let request = Request::before_scan(&KeyRange::default(), query.consistency()?);
    let timeout_ms = query.timeout_ms()?;

    let head = StreamHead::new(head, JSON_LINES, false);
    let stream = Stream { head, source: StreamSource::Backup, error_form: None };
    Ok(Action::stream(request, timeout_ms, stream))
}

/// Writes a backup in chunks.
#[derive(Debug)]
pub(crate) struct BackupWriter {
    /// The cluster time at the start of the backup.
    time: LogicalTime,
    checksum: u32,
}

impl BackupWriter {
    /// Writes the first line, which describes `store`. `needs_tokens` says whether its node checks tokens. `time` and
    /// `wall_clock_s` are the logical and the real time now.
    #[must_use]
    pub(crate) fn begin(
        store: &Store,
        cluster: Option<ClusterId>,
        needs_tokens: bool,
        time: LogicalTime,
        wall_clock_s: u64,
        out: &mut Vec<u8>,
    ) -> BackupWriter {
        let revision = store.applied_index();
        let keys = store.key_count();
        write!(out, "{BACKUP_BEGINNING}{BACKUP_FORMAT_VERSION},\"revision\":{revision},\"keys\":{keys}")
            .expect(WRITE_TO_MEMORY);
        if let Some(cluster) = cluster {
            write!(out, ",\"cluster\":\"{cluster}\"").expect(WRITE_TO_MEMORY);
        }
        let history_keep = store.versions().keep_bytes();
        if history_keep != VERSIONS_BYTES_DEFAULT {
            write!(out, ",\"history_keep\":{history_keep}").expect(WRITE_TO_MEMORY);
        }
        if needs_tokens {
            out.extend_from_slice(b",\"needs_tokens\":true");
        }

        let mut tokens = Vec::new();
        let mut limited_tokens = Vec::new();
        for (_, token) in store.tokens().iter() {
            let limits = limit_status(store, &token.name, time, wall_clock_s);
            let list = if limits == LimitStatus::default() { &mut tokens } else { &mut limited_tokens };
            list.push(token_json(token, limits));
        }
        for (field, list) in [("tokens", tokens), ("limited_tokens", limited_tokens)] {
            if !list.is_empty() {
                write!(out, ",\"{field}\":{}", serde_json::Value::Array(list)).expect(WRITE_TO_MEMORY);
            }
        }
        out.extend_from_slice(b"}\n");
        BackupWriter { time, checksum: 0 }
    }

    /// Writes the line of one key and returns its length in bytes.
    pub(crate) fn item(&self, key: &str, item: &Item, out: &mut Vec<u8>) -> usize {
        let start = out.len();
        out.extend_from_slice(b"{\"put\":");
        write_string(key, out);
        write_value(&item.value, out);
        if let Some(content_type) = &item.content_type {
            out.extend_from_slice(b",\"content_type\":");
            write_string(content_type, out);
        }
        if let Some(left_ms) = item.ms_left(self.time) {
            // A key that has expired but is not deleted yet gets the shortest valid TTL.
            let left_ms = left_ms.max(1);
            write!(out, ",\"ttl\":\"{left_ms}ms\"").expect(WRITE_TO_MEMORY);
        }
        out.extend_from_slice(b"}\n");
        out.len() - start
    }

    /// Adds `piece`, everything written since the last call, to the checksum. If `is_last`, appends the
    /// checksum line.
    pub(crate) fn end_piece(&mut self, piece: &mut Vec<u8>, is_last: bool) {
        self.checksum = crc32c::crc32c_append(self.checksum, piece);
        if is_last {
            writeln!(piece, "{{\"crc32c\":\"{:08x}\"}}", self.checksum).expect(WRITE_TO_MEMORY);
        }
    }
}

fn token_json(token: &StoredToken, limits: LimitStatus) -> serde_json::Value {
    let StoredToken { name, sha256, read, write } = token;
    let sha256 = TokenHash(*sha256).to_string();
    let mut json = serde_json::json!({"name": name, "sha256": sha256, "read": read, "write": write});
    if let Some(quota) = limits.quota {
        json["quota"] = quota.into();
    }
    if let Some(expires) = limits.expires {
        json["expires"] = expires.into();
    }
    json
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::raft::types::Index;

    #[test]
    fn a_backup_has_a_header_a_line_per_key_and_a_checksum() {
        let mut out = Vec::new();
        let mut store = Store::default();
        store.skip_to(Index(8421));
        let mut writer =
            BackupWriter::begin(&store, Some(ClusterId(0xabc)), true, LogicalTime(1_000), 0, &mut out);
        let item = |value: &[u8], content_type: Option<&str>, end: Option<u64>| Item {
            value: value.into(),
            content_type: content_type.map(Into::into),
            revision: Index(7),
            expires_at: end.map(LogicalTime),
            lease: None,
            attribution: None,
        };
        writer.item("app/x", &item(b"a \"b\"\n", None, None), &mut out);
        writer.item("logo", &item(&[0xff, 0xd8], Some("image/jpeg"), Some(30_500)), &mut out);
        writer.item("over", &item(b"", None, Some(900)), &mut out);

        let checksum = crc32c::crc32c(&out);
        writer.end_piece(&mut out, true);

        let expected = format!(
            "{{\"keva_snapshot\":1,\"revision\":8421,\"keys\":0,\"cluster\":\"0000000000000abc\",\"needs_tokens\":true}}\n\
             {{\"put\":\"app/x\",\"value\":\"a \\\"b\\\"\\n\"}}\n\
             {{\"put\":\"logo\",\"value_base64\":\"/9g=\",\"content_type\":\"image/jpeg\",\
             \"ttl\":\"29500ms\"}}\n\
             {{\"put\":\"over\",\"value\":\"\",\"ttl\":\"1ms\"}}\n\
             {{\"crc32c\":\"{checksum:08x}\"}}\n"
        );
        assert_eq!(String::from_utf8(out).expect("it is text"), expected);
    }
}
