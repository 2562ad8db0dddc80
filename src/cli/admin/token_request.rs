//! The requests for the tokens that the cluster stores. `keva access` and `keva restore` send them.

use serde_json::json;

use crate::cli::client::request::Request;

const ACCESS_PATH: &str = "/v1/access";

/// Lists all tokens.
pub(crate) fn list_tokens() -> Request {
    Request::get(ACCESS_PATH)
}

/// Stores a token's hash and rights. The name must be valid, so that it needs no encoding.
pub(crate) fn put_token(name: &str, sha256: &str, read: &[String], write: &[String]) -> Request {
    let body = json!({"sha256": sha256, "read": read, "write": write});
    Request::write("PUT", &format!("{ACCESS_PATH}/{name}"), body.to_string().into_bytes())
}

/// Revokes a token. The name must be valid.
pub(crate) fn remove_token(name: &str) -> Request {
    Request::delete(&format!("{ACCESS_PATH}/{name}"))
}
