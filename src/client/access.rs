//! The calls that manage the cluster's access tokens, and that find out what this client may do.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::keys::Put;
use crate::client::transport::connection::Connection;
use crate::client::transport::reply::Reply;
use crate::client::transport::request::Request;
use crate::common::secrets::Token;
use crate::common::token_usage::UsageReport;

const ACCESS_PATH: &str = "/v1/access";
const WHOAMI_PATH: &str = "/v1/whoami";

/// All tokens of the cluster.
#[derive(Deserialize)]
pub(crate) struct TokenList {
    pub(crate) tokens: Vec<KnownToken>,
    /// The same list as raw JSON, as the node sent it.
    #[serde(skip)]
    pub(crate) json: Vec<u8>,
}

/// An access token that the cluster knows, with the key prefixes that it may read and write.
#[derive(Deserialize)]
pub(crate) struct KnownToken {
    pub(crate) name: String,
    pub(crate) read: Vec<String>,
    pub(crate) write: Vec<String>,
    sha256: String,
    pub(crate) source: String,
}

impl KnownToken {
    pub(crate) fn is(&self, token: &Token) -> bool {
        self.sha256 == token.hash().to_string()
    }
}

/// The hash and the rights of a token to store.
#[derive(Serialize)]
pub(crate) struct NewToken<'a> {
    pub(crate) read: &'a [String],
    pub(crate) sha256: String,
    pub(crate) write: &'a [String],
    /// Whether to replace an existing token of the same name, which then stops working. If false, such a token makes
    /// the cluster refuse the write.
    #[serde(skip)]
    pub(crate) replaces: bool,
}

/// The reply to `/v1/whoami`: the caller's rights.
#[derive(Deserialize)]
struct CallerJson {
    read: Vec<String>,
    write: Vec<String>,
    root: bool,
    checks_tokens: bool,
}

impl Call<'_> {
    pub(crate) fn tokens(&mut self) -> Result<TokenList, Error> {
        let reply = self.fetch(Request::get(ACCESS_PATH))?;
        if reply.head.status != 200 {
            return Err(reply.into_error());
        }
        let list = reply.parse()?;
        Ok(TokenList { json: reply.body, ..list })
    }

    /// How much each token is used at the node that answers.
    pub(crate) fn token_usage(&mut self) -> Result<UsageReport, Error> {
        self.fetch(Request::get(ACCESS_PATH).flag("usage"))?.success()?.parse()
    }

    /// Stores a token in the cluster. The caller must have validated the name, because it goes into the URL unencoded.
    pub(crate) fn put_token(&mut self, name: &str, token: &NewToken<'_>) -> Result<(), Error> {
        let body = serde_json::to_vec(token).expect("strings are JSON");
        let request = Request::write("PUT", &format!("{ACCESS_PATH}/{name}"), body);
        self.apply(request.flag_if("replace", token.replaces))?;
        Ok(())
    }

    /// Replaces the prefixes that a stored token may read and write. Fails if the token was removed. The name must be
    /// valid.
    pub(crate) fn set_rights(&mut self, name: &str, read: &[String], write: &[String]) -> Result<(), Error> {
        let body = json!({"read": read, "write": write}).to_string().into_bytes();
        let request = Request::write("PUT", &format!("{ACCESS_PATH}/{name}"), body);
        self.apply(request.flag("rights"))?;
        Ok(())
    }

    /// Removes a stored token from the cluster. The name must be valid.
    pub(crate) fn remove_token(&mut self, name: &str) -> Result<(), Error> {
        self.apply(Request::delete(&format!("{ACCESS_PATH}/{name}")))?;
        Ok(())
    }

    /// The prefixes that this client may write.
    pub(crate) fn writable_prefixes(&mut self) -> Result<Vec<String>, Error> {
        let CallerJson { write, .. } = self.execute(Request::get(WHOAMI_PATH))?.parse()?;
        Ok(write)
    }

    /// The prefixes that a client without a token may read.
    pub(crate) fn public_prefixes(&mut self) -> Result<Vec<String>, Error> {
        let mut request = Request::get(WHOAMI_PATH);
        request.is_anonymous = true;
        let CallerJson { read, write, .. } = self.execute(request)?.parse()?;
        Ok([read, write].concat())
    }

    /// Whether this client may do what needs the root token.
    pub(crate) fn may_administer(&mut self) -> Result<bool, Error> {
        let CallerJson { root, checks_tokens, .. } = self.execute(Request::get(WHOAMI_PATH))?.parse()?;
        Ok(root || !checks_tokens)
    }

    /// Asks the current node whether a value of this size is too large. Only the request's headers are sent. So unlike
    /// [`Call::check_write`], this check does not raise the cluster's revision.
    pub(crate) fn is_too_large(&mut self, key: &str, value_bytes: usize) -> bool {
        if value_bytes == 0 {
            return false;
        }
        let endpoint = self.client.endpoint();
        let timeout = self.policy.timeout;
        let request = Put::new(key, vec![0; value_bytes]).into_request();
        let Ok(connection) = Connection::open(self.host(), endpoint, timeout) else { return false };
        connection.offer(endpoint, request, timeout).is_ok_and(|head| head.status == 413)
    }

    /// Like [`Call::execute`], for a request that needs the root token. `subject` names the operation in the
    /// error message.
    pub(super) fn execute_as_root(&mut self, request: Request, subject: &str) -> Result<Reply, Error> {
        let reply = self.fetch(request)?;
        if reply.has_code("token-needed") || reply.has_code("https-needed") {
            let advice = "create its file with keva access add root, then use --access-file FILE";
            return Err(Error {
                reason: format!("{subject} needs the root token: {advice}"),
                ..reply.into_error()
            });
        }
        reply.success()
    }
}
