//! Writes a log message for each change of a stored access token, because the history records only changes of keys. No
//! message contains a token's secret or its hash.

use crate::common::limits::ROOT_TOKEN_NAME;
use crate::node::kv::tokens::Tokens;
use crate::node::raft::types::Index;

/// Logs what the entry at `index` has changed. `writer` is the name of the client's token, or else its address.
pub(super) fn log_token_change(index: Index, writer: Option<&str>, before: &Tokens, after: &Tokens) {
    let writer = writer.unwrap_or("a client");
    for (_, token) in after.missing_from(before) {
        let action = match before.get(&token.name) {
            // Until its first replacement, the root token is derived from the secret.
            None if token.name != ROOT_TOKEN_NAME => "added",
            Some(old) if old.sha256 == token.sha256 => "changed the rights of",
            _ => "replaced",
        };
        log::info!("{writer} has {action} the token {:?} at revision {index}", token.name);
    }
    for (_, token) in before.missing_from(after) {
        if after.get(&token.name).is_none() {
            log::info!("{writer} has removed the token {:?} at revision {index}", token.name);
        }
    }
}
