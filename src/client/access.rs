//! The calls that manage the cluster's access tokens, and that find out what this client may do.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind};
use crate::client::keys::Put;
use crate::client::transport::connection::Connection;
use crate::client::transport::reply::Reply;
use crate::client::transport::request::Request;
use crate::common::config::Rights;
use crate::common::limits::levels::TOKEN_LIMITS_LEVEL;
use crate::common::secrets::Token;
use crate::common::token_usage::{LimitStatus, UsageReport};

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
#[derive(Serialize, Deserialize)]
pub(crate) struct KnownToken {
    pub(crate) name: String,
    pub(crate) read: Vec<String>,
    pub(crate) write: Vec<String>,
    sha256: String,
    pub(crate) source: String,
    #[serde(flatten)]
    pub(crate) limits: LimitStatus,
}

impl KnownToken {
    pub(crate) fn is(&self, token: &Token) -> bool {
        self.sha256 == token.hash().to_string()
    }
}

/// The new value of one limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Limit {
    Unset,
    Set(u64),
}

/// A change of a token's limits. `None` keeps a limit.
#[derive(Clone, Copy, Default)]
pub(crate) struct NewLimits {
    /// The quota, in bytes.
    pub(crate) quota: Option<Limit>,
    /// The time until the token ends, in milliseconds.
    pub(crate) ttl_ms: Option<Limit>,
}

/// The hash, the rights and the limits of a token to store.
pub(crate) struct NewToken<'a> {
    pub(crate) read: &'a [String],
    pub(crate) sha256: String,
    pub(crate) write: &'a [String],
    pub(crate) limits: NewLimits,
    /// Whether to replace an existing token of the same name, which then stops working. If false, such a token makes
    /// the cluster refuse the write.
    pub(crate) replaces: bool,
}

/// The reply to `/v1/whoami`: the client's token, rights and limits.
#[derive(Deserialize)]
pub(crate) struct Caller {
    pub(crate) name: Option<String>,
    pub(crate) read: Vec<String>,
    pub(crate) write: Vec<String>,
    root: bool,
    pub(crate) checks_tokens: bool,
    #[serde(flatten)]
    pub(crate) limits: LimitStatus,
    /// The whole reply as raw JSON, as the node sent it.
    #[serde(skip)]
    pub(crate) json: Vec<u8>,
}

impl Limit {
    pub(crate) fn value(self) -> Option<u64> {
        match self {
            Limit::Unset => None,
            Limit::Set(value) => Some(value),
        }
    }
}

impl NewLimits {
    /// The request that writes the token `name` with these limits, and with the other fields of `body`.
    fn request(self, name: &str, mut body: Value) -> Request {
        if let Some(quota) = self.quota {
            body["quota"] = json!(quota.value());
        }
        if let Some(ttl_ms) = self.ttl_ms {
            body["ttl"] = json!(ttl_ms.value().map(|ttl_ms| format!("{ttl_ms}ms")));
        }
        Request::write("PUT", &format!("{ACCESS_PATH}/{name}"), body.to_string().into_bytes())
    }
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
        let body = json!({"read": token.read, "sha256": token.sha256, "write": token.write});
        self.apply(token.limits.request(name, body).flag_if("replace", token.replaces))?;
        Ok(())
    }

    /// Changes the limits of a stored token, and replaces its rights if `rights` is given. Fails if the token was removed.
    /// The name must be valid.
    pub(crate) fn change_token(
        &mut self,
        name: &str,
        rights: Option<&Rights>,
        limits: NewLimits,
    ) -> Result<(), Error> {
        self.apply(match rights {
            Some(Rights { read, write }) => {
                limits.request(name, json!({"read": read, "write": write})).flag("rights")
            }
            None => limits.request(name, json!({})).flag("limits"),
        })?;
        Ok(())
    }

    /// Fails if the cluster cannot store the limits of tokens. A node of 0.9.0 would only call them unknown.
    pub(crate) fn check_limits_level(&mut self) -> Result<(), Error> {
        if self.cluster()?.level >= TOKEN_LIMITS_LEVEL {
            return Ok(());
        }
        let reason = format!(
            "the quota and the end of a token need format level {TOKEN_LIMITS_LEVEL}, so nothing was changed; update all \
             nodes, and run keva upgrade"
        );
        Err(Error::new(ErrorKind::NeedsUpgrade, reason))
    }

    /// Removes a stored token from the cluster. The name must be valid.
    pub(crate) fn remove_token(&mut self, name: &str) -> Result<(), Error> {
        self.apply(Request::delete(&format!("{ACCESS_PATH}/{name}")))?;
        Ok(())
    }

    /// What the cluster knows of this client.
    pub(crate) fn caller(&mut self) -> Result<Caller, Error> {
        let reply = self.execute(Request::get(WHOAMI_PATH))?;
        let caller = reply.parse()?;
        Ok(Caller { json: reply.body, ..caller })
    }

    /// The prefixes that this client may read and write.
    pub(crate) fn rights(&mut self) -> Result<Rights, Error> {
        let Caller { read, write, .. } = self.caller()?;
        Ok(Rights { read, write })
    }

    /// The prefixes that a client without a token may read.
    pub(crate) fn public_prefixes(&mut self) -> Result<Vec<String>, Error> {
        let mut request = Request::get(WHOAMI_PATH);
        request.is_anonymous = true;
        let Caller { read, write, .. } = self.execute(request)?.parse()?;
        Ok([read, write].concat())
    }

    /// Whether this client may do what needs the root token.
    pub(crate) fn may_administer(&mut self) -> Result<bool, Error> {
        let Caller { root, checks_tokens, .. } = self.caller()?;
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
