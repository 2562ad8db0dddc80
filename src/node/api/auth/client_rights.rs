//! The rights of one client, and the errors for those that it lacks.

use std::cell::Cell;
use std::rc::Rc;

use crate::common::config::Rights;
use crate::common::secrets::TokenHash;
use crate::node::api::auth::usage::TokenUsage;
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::raft::types::Index;
use crate::node::replica::io::Attribution;

/// The code of the error for a token that lacks a right.
pub(super) const NOT_ALLOWED: &str = "not-allowed";

/// The rights of one client. The default grants nothing.
#[derive(Clone, Default, Debug)]
pub struct ClientRights {
    /// The name of the token, empty for a request without one. `None`: authentication is off.
    pub(super) name: Option<String>,
    /// What the client may do with keys. `None`: no rights, not even to read the cluster's status.
    pub(super) rights: Option<Rights>,
    /// The node's `https://` address. It is set only for plaintext requests from other hosts, which must not carry a
    /// token.
    pub(super) https_address: Option<String>,
    /// The token, if there is one.
    pub(super) token: Option<KnownToken>,
    /// The client may list and change the stored tokens.
    pub(super) is_administrator: bool,
    /// The token was changed or removed since these rights were derived from it: see `Access::current`.
    pub(super) is_outdated: Cell<bool>,
    /// The counters for the requests of this client.
    pub(crate) usage: Rc<TokenUsage>,
}

/// A token that the node accepts, as keva.toml, the secret or the replicated state defines it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KnownToken {
    pub(crate) hash: TokenHash,
    pub(crate) source: TokenOrigin,
    /// The token's own rights, without those of anonymous clients.
    pub(crate) rights: Rights,
    /// If the cluster stores the token: the revision from which it has each of its rights to write.
    pub(crate) write_since: Vec<Index>,
}

impl KnownToken {
    /// The revision from which a stored token may write all keys with this prefix, if it has that right.
    pub(super) fn writable_since(&self, prefix: &str) -> Option<Index> {
        let rights = self.rights.write.iter().zip(&self.write_since);
        rights.filter(|(right, _)| prefix.starts_with(*right)).map(|(_, since)| *since).min()
    }
}

/// Where a token comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TokenOrigin {
    /// A `[[token]]` table.
    File,
    /// The root token that is derived from the secret. It is valid until the cluster stores another.
    DerivedRoot,
    /// The token that proves possession of the secret.
    Secret,
    /// The token is in the replicated state, since the entry with this index.
    Cluster(Index),
}

impl ClientRights {
    /// Whether the request carried a valid token.
    #[must_use]
    pub(crate) fn has_token(&self) -> bool {
        self.token_name().is_some()
    }

    /// The name of the token, if there is one.
    pub(crate) fn token_name(&self) -> Option<&str> {
        self.name.as_deref().filter(|name| !name.is_empty())
    }

    /// The name of the token, if the cluster stores it.
    pub(crate) fn stored_name(&self) -> Option<&str> {
        if matches!(self.source(), Some(TokenOrigin::Cluster(_))) { self.token_name() } else { None }
    }

    /// The prefixes that the client may write.
    pub(crate) fn write_prefixes(&self) -> &[String] {
        self.rights.as_ref().map_or(&[], |rights| &rights.write)
    }

    /// The writer of a key, if the client may see it. A client that only reads learns no names of tokens, and
    /// no addresses.
    pub(crate) fn visible_writer<'a>(&self, key: &str, attribution: &'a Attribution) -> Option<&'a str> {
        let may_write = self.rights.as_ref().is_some_and(|rights| rights.may_write(key));
        if may_write { Some(&attribution.writer) } else { None }
    }

    /// The hash of the token, if there is one.
    #[must_use]
    pub fn token(&self) -> Option<TokenHash> {
        self.token.as_ref().map(|token| token.hash)
    }

    pub(super) fn source(&self) -> Option<TokenOrigin> {
        self.token.as_ref().map(|token| token.source)
    }

    /// Whether a change to the stored tokens can end these rights.
    #[must_use]
    pub(crate) fn is_revocable(&self) -> bool {
        matches!(self.source(), Some(TokenOrigin::DerivedRoot | TokenOrigin::Cluster(_)))
    }

    /// The address at which the node accepts tokens, if this request came in plaintext from another host.
    pub(crate) fn https_address(&self) -> Option<&str> {
        self.https_address.as_deref()
    }

    /// What the client may do with keys. `None`: nothing, not even to read the cluster's status.
    pub(crate) fn rights(&self) -> Option<&Rights> {
        self.rights.as_ref()
    }

    /// Whether the client sent no token to a node that checks tokens.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.name.as_ref().is_some_and(String::is_empty)
    }

    /// Checks that the client may manage the stored tokens. The right to write all keys is not enough: a client could
    /// give itself a token that outlives its own removal.
    pub(crate) fn check_administrator(&self) -> Result<(), Problem> {
        if self.is_administrator {
            return Ok(());
        }
        match self.name.as_deref() {
            None => {
                let detail = "this node checks no tokens, because it has no secret; to turn the checks on, run \
                              keva secret keva.secret, and restart the nodes with --secret-file keva.secret, \
                              and without trusted_network";
                Err(Problem::new(Status::CONFLICT, "authentication-off", detail))
            }
            Some("") => Err(self.token_needed()),
            Some(name) => {
                let detail = format!(
                    "the token {name} may not list or change tokens; use the root token, or keva access \
                     --secret-file FILE"
                );
                Err(Problem::new(Status::FORBIDDEN, NOT_ALLOWED, detail))
            }
        }
    }

    /// Checks that the client may make an irreversible change to the whole cluster. Only the administrator may, unless
    /// authentication is off. `action` names the change in the error.
    pub(crate) fn may_administer(&self, action: &str) -> Result<(), Problem> {
        match self.name.as_deref() {
            _ if self.is_administrator => Ok(()),
            None => self.check_known(),
            Some("") => Err(self.token_needed()),
            Some(name) => {
                let detail = format!("the token {name} may not {action}; use the root token");
                Err(Problem::new(Status::FORBIDDEN, NOT_ALLOWED, detail))
            }
        }
    }

    /// Whether the client may see the names of all tokens, and their counts. A node that checks tokens shows them only
    /// to a token that may read all keys.
    pub(crate) fn may_see_usage(&self) -> bool {
        !self.is_anonymous() && self.rights.as_ref().is_some_and(|rights| rights.may_read(""))
    }

    /// Refuses clients without any rights.
    pub(crate) fn check_known(&self) -> Result<(), Problem> {
        if self.rights.is_some() { Ok(()) } else { Err(self.token_needed()) }
    }

    /// Checks the right to read all keys with this prefix.
    pub(crate) fn may_read(&self, prefix: &str) -> Result<(), Problem> {
        self.may("read", prefix, Rights::may_read)
    }

    /// Checks the right to write all keys with this prefix.
    pub(crate) fn may_write(&self, prefix: &str) -> Result<(), Problem> {
        self.may("write", prefix, Rights::may_write)
    }

    /// Checks that the client may see the history below `prefix`, which needs the right to write there. A client that
    /// only reads must not find a secret that was replaced or deleted.
    pub(crate) fn may_see_history(&self, prefix: &str) -> Result<(), Problem> {
        self.may_write(prefix).map_err(|problem| {
            let detail = format!("the history of a key needs the right to write it: {}", problem.detail);
            Problem { detail: detail.into(), ..problem }
        })
    }

    #[inline]
    fn may(&self, verb: &str, prefix: &str, is_allowed: fn(&Rights, &str) -> bool) -> Result<(), Problem> {
        match &self.rights {
            Some(rights) if is_allowed(rights, prefix) => Ok(()),
            _ => Err(self.not_allowed(verb, prefix)),
        }
    }

    #[cold]
    fn not_allowed(&self, verb: &str, prefix: &str) -> Problem {
        let (Some(rights), Some(token)) = (&self.rights, self.token_name()) else {
            return self.token_needed();
        };

        let what = if prefix.is_empty() { "all keys" } else { prefix };
        let detail =
            format!("the token {token} may not {verb} {what}; {} (see keva whoami)", describe_rights(rights));
        Problem::new(Status::FORBIDDEN, NOT_ALLOWED, detail)
    }

    /// The error for a request without a token. It is a 401, which makes browsers prompt for a password and scripts
    /// send one. A plaintext request from another host gets a 403 instead, because it would expose the password.
    pub(super) fn token_needed(&self) -> Problem {
        let detail = "this needs a token: create FILE with keva access add, then use curl -K FILE \
                      https://... or keva --access-file FILE";
        if self.https_address.is_some() {
            Problem::new(Status::FORBIDDEN, "https-needed", detail)
        } else {
            Problem::new(Status::UNAUTHORIZED, "token-needed", detail)
        }
    }
}

fn describe_rights(rights: &Rights) -> String {
    let write = rights.write.join(", ");
    let read = rights.read.join(", ");
    let reads_all = rights.read.iter().any(String::is_empty);
    match (rights.write.is_empty(), rights.read.is_empty()) {
        (true, true) => String::from("it can use no keys"),
        (false, true) => format!("it can use only keys below {write}"),
        (true, false) if reads_all => String::from("it can only read"),
        (true, false) => format!("it can only read keys below {read}"),
        (false, false) if reads_all => format!("it may write {write} and also read all keys"),
        (false, false) => format!("it may write {write} and also read {read}"),
    }
}
