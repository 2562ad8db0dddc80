//! Writes a log message for each change of a stored access token, because the history records only changes of keys. No
//! message contains a token's secret or its hash.

use crate::common::limits::ROOT_TOKEN_NAME;
use crate::node::kv::store::Store;
use crate::node::kv::tokens::Tokens;

/// Logs what the last applied entry has changed. `writer` is the name of the client's token, or else its address.
pub(super) fn log_token_change(writer: Option<&str>, before: &Tokens, store: &Store) {
    let writer = writer.unwrap_or("a client");
    let index = store.applied_index();
    let after = store.tokens();
    for (_, token) in after.missing_from(before) {
        let action = match before.get(&token.name) {
            // Until its first replacement, the root token is derived from the secret.
            None if token.name != ROOT_TOKEN_NAME => "added",
            Some(old) if old.sha256 == token.sha256 => "changed the rights of",
            _ => "replaced",
        };
        log::info!("{writer} has {action} the token {:?} at revision {index}", token.name);
    }
    for (_, token) in before.iter() {
        let name = &token.name;
        let limits = before.limits(name);
        if after.get(name).is_some() {
            if after.limits(name) != limits {
                log::info!(
                    "{writer} has changed the quota or the end of the token {name:?} at revision {index}"
                );
            }
        } else if limits.ends_at.is_some_and(|end| end < store.logical_time()) {
            log::info!("the token {name:?} has expired at revision {index}");
        } else {
            log::info!("{writer} has removed the token {name:?} at revision {index}");
        }
    }
}
