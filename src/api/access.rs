//! Authentication and authorization of client requests.
//!
//! Rights are checked against what a request will do, not against its path. An [`Action`] names every key that it reads
//! or changes, and the matches in this file are exhaustive, so a new kind of action must declare the rights it needs. A
//! refusal never depends on the contents of the store.

use std::collections::BTreeMap;
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::api::action::{Action, Render, StatusPage};
use crate::config::{ROOT, Rights};
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::status::Status;
use crate::kv::command::{Command, Operation, Transaction};
use crate::replica::io::Request;
use crate::secrets::TokenHash;

/// The tokens that a node accepts, and the rights of clients without one.
#[derive(Clone, Debug)]
pub struct Access {
    /// The grant of each token. `None`: authentication is off.
    grants: Option<BTreeMap<TokenHash, Rc<Grant>>>,
    /// The grant of requests without a token.
    anonymous: Rc<Grant>,
    /// The grant of plaintext requests from other hosts. `None`: tokens are accepted in plaintext too.
    plaintext: Option<Rc<Grant>>,
}

/// The rights of one client. The default grants nothing.
#[derive(Clone, Default, Debug)]
pub struct Grant {
    /// The name of the token, empty for a request without one. `None`: authentication is off.
    name: Option<String>,
    /// `None`: no rights, not even to read the cluster's status.
    rights: Option<Rights>,
    /// Set for plaintext requests from other hosts, which must not carry a token: the node's `https://` address.
    https_address: Option<String>,
}

/// Authentication is off: every client has all rights.
impl Default for Access {
    fn default() -> Access {
        let anonymous = Grant { rights: Some(Rights::all()), ..Grant::default() };
        Access { grants: None, anonymous: Rc::new(anonymous), plaintext: None }
    }
}

impl Access {
    /// Turns authentication on. `tokens` lists the hash, name and rights of each accepted token. `anonymous` holds the
    /// rights of requests without a token. `https_address` is the host and port to which clients on other hosts must
    /// send tokens; with `None`, tokens are accepted in plaintext too.
    #[must_use]
    pub fn guarded(
        tokens: impl IntoIterator<Item = (TokenHash, String, Rights)>,
        anonymous: Option<Rights>,
        https_address: Option<String>,
    ) -> Access {
        let shared = anonymous.clone().unwrap_or_default();
        let grant = |(hash, name, mut rights): (TokenHash, String, Rights)| {
            // A token also has all anonymous rights.
            rights.read.extend_from_slice(&shared.read);
            rights.write.extend_from_slice(&shared.write);
            (hash, Rc::new(Grant { name: Some(name), rights: Some(rights), https_address: None }))
        };
        let grants = Some(tokens.into_iter().map(grant).collect());
        let anonymous = Grant { name: Some(String::new()), rights: anonymous, https_address: None };
        let plaintext =
            https_address.map(|address| Rc::new(Grant { https_address: Some(address), ..anonymous.clone() }));
        Access { grants, anonymous: Rc::new(anonymous), plaintext }
    }

    /// Whether authentication is on.
    #[must_use]
    pub fn asks_for_tokens(&self) -> bool {
        self.grants.is_some()
    }

    /// Authenticates a request. `is_private`: the connection cannot be read by others on the network.
    ///
    /// # Errors
    /// The token is unknown, or was sent in plaintext. Such a request is never treated as anonymous.
    pub fn admit(&self, head: &RequestHead<'_, '_>, is_private: bool) -> Result<Rc<Grant>, Problem> {
        let Some(grants) = &self.grants else { return Ok(Rc::clone(&self.anonymous)) };
        let plaintext = self.plaintext.as_ref().filter(|_| !is_private);
        let Some(credentials) = head.single("authorization")? else {
            return Ok(Rc::clone(plaintext.unwrap_or(&self.anonymous)));
        };
        if plaintext.is_some() {
            let detail = "this token was sent unencrypted and may have been read: create a new one with keva token, and use https://";
            return Err(Problem::new(Status::FORBIDDEN, "https-needed", detail));
        }
        token_in(credentials).and_then(|token| grants.get(&TokenHash::of(&token))).cloned().ok_or_else(|| {
            let detail =
                "this node does not know the token; if it was not revoked, copy the current keva.toml to this node and restart it";
            Problem::new(Status::UNAUTHORIZED, "token-unknown", detail)
        })
    }
}

/// Extracts the token from `Bearer TOKEN` (RFC 6750), or from the password of `Basic` with any user name (RFC 7617).
fn token_in(credentials: &[u8]) -> Option<Vec<u8>> {
    let space = credentials.iter().position(|byte| *byte == b' ')?;
    let (scheme, rest) = (&credentials[..space], credentials[space..].trim_ascii());
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some(rest.to_vec());
    }
    let pair = STANDARD.decode(rest).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic"))?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    Some(pair[colon + 1..].to_vec())
}

impl Grant {
    /// Whether the request carried a valid token.
    #[must_use]
    pub fn has_token(&self) -> bool {
        self.name.as_ref().is_some_and(|name| !name.is_empty())
    }

    /// The address at which the node accepts tokens, if this request came in plaintext from another host.
    pub(super) fn https_address(&self) -> Option<&str> {
        self.https_address.as_deref()
    }

    /// Passes the client's rights to the status page, which offers only the actions that are allowed.
    pub(super) fn pass_rights_to_page(&self, action: &mut Action) {
        if let Action::Describe(StatusPage::Html { rights, is_anonymous }) = action {
            rights.clone_from(self.rights.as_ref().expect("only clients with rights get the page"));
            *is_anonymous = self.name.as_ref().is_some_and(String::is_empty);
        }
    }

    /// Gives each token its own namespace of idempotency keys, so that a client never receives another client's outcome
    /// or learns which keys it uses.
    ///
    /// The root token shares the namespace of a node without authentication, so a retry is recognized on either kind of
    /// node. A client without write rights can only read in a transaction, which is safe to repeat. Its key is dropped,
    /// so that it cannot evict the outcomes of other clients.
    pub(super) fn scope_idempotency_key(&self, action: &mut Action) {
        let name = self.name.as_ref().filter(|name| *name != ROOT);
        if let (Some(name), Action::Submit { request: Request::Write(write), .. }) = (name, action) {
            let may_write = self.rights.as_ref().is_some_and(|rights| !rights.write.is_empty());
            write.idempotency_key = write.idempotency_key.take().filter(|_| may_write);
            if let Some(key) = &mut write.idempotency_key {
                *key = TokenHash::of(format!("{name}\0{key}").as_bytes()).to_string();
            }
        }
    }

    /// Checks that the client may perform the action. Call it before the body is read, and again after.
    ///
    /// # Errors
    /// 401 or 403 if a right is missing.
    pub fn check(&self, action: &Action) -> Result<(), Problem> {
        match action {
            Action::Answer(_) => Ok(()),
            Action::Describe(_) => self.check_known(),
            Action::TransferLeader { .. } => self.may_write(""),
            Action::Submit { request, render, .. } => {
                self.check_render(render)?;
                match request {
                    Request::Write(write) => self.check_command(&write.command),
                    Request::Read { key, .. } => self.may_read(key),
                    Request::List { range, .. } => self.may_read(&range.prefix),
                    Request::TransferLeader { .. } | Request::Remove { .. } => self.may_write(""),
                    // A barrier reveals nothing. `check_render` has checked what follows it.
                    Request::Barrier | Request::OwnBarrier => Ok(()),
                }
            }
        }
    }

    fn check_render(&self, render: &Render) -> Result<(), Problem> {
        match render {
            Render::Watch(watch) => self.may_read(&watch.subscription.range.prefix),
            Render::Wait(wait) => self.may_read(&wait.subscription.range.prefix),
            Render::Backup(_) => self.may_read(""),
            Render::Ready { verbose: true } => self.check_known(),
            // For these, `check` derives the rights from the request.
            Render::Ready { verbose: false }
            | Render::Write { .. }
            | Render::Read { .. }
            | Render::Listing { .. }
            | Render::TransferLeader
            | Render::Remove { .. } => Ok(()),
        }
    }

    fn check_command(&self, command: &Command) -> Result<(), Problem> {
        match command {
            Command::Put { key, .. }
            | Command::Append { key, .. }
            | Command::Add { key, .. }
            | Command::Delete { key, .. } => self.may_write(key),
            Command::DeletePrefix { prefix } => self.may_write(prefix),
            Command::Transaction(transaction) => self.check_transaction(transaction),
            // Only leaders propose these.
            Command::Expire { .. } | Command::Tick => self.may_write(""),
        }
    }

    /// Checks the conditions and both branches: the branch that is taken reveals something about the keys.
    fn check_transaction(&self, transaction: &Transaction) -> Result<(), Problem> {
        // Before the body is read, the transaction is empty. Clients without any rights are refused even then.
        self.check_known()?;
        transaction.conditions.iter().try_for_each(|(key, _)| self.may_read(key))?;
        transaction.operations().try_for_each(|operation| match operation {
            Operation::Get { key } => self.may_read(key),
            Operation::Put { key, .. } | Operation::Add { key, .. } | Operation::Delete { key } => {
                self.may_write(key)
            }
        })
    }

    /// Refuses clients without any rights.
    pub(super) fn check_known(&self) -> Result<(), Problem> {
        if self.rights.is_some() { Ok(()) } else { Err(self.token_needed()) }
    }

    /// Checks the right to read all keys with this prefix.
    fn may_read(&self, prefix: &str) -> Result<(), Problem> {
        self.may("read", prefix, Rights::may_read)
    }

    fn may_write(&self, prefix: &str) -> Result<(), Problem> {
        self.may("write", prefix, Rights::may_write)
    }

    fn may(&self, verb: &str, prefix: &str, is_allowed: fn(&Rights, &str) -> bool) -> Result<(), Problem> {
        let Some(rights) = &self.rights else { return Err(self.token_needed()) };
        if is_allowed(rights, prefix) {
            return Ok(());
        }
        let Some(token) = self.name.as_ref().filter(|_| self.has_token()) else {
            return Err(self.token_needed());
        };
        let what = if prefix.is_empty() { "all keys" } else { prefix };
        let list = |keys: &[String]| if keys.is_empty() { "nothing".to_owned() } else { keys.join(", ") };
        let detail = format!(
            "the token {token} may not {verb} {what}; it may write {} and also read {} (see [[token]] in keva.toml)",
            list(&rights.write),
            list(&rights.read)
        );
        Err(Problem::new(Status::FORBIDDEN, "not-allowed", detail))
    }

    /// 401 makes browsers prompt for a password and scripts send one. Plaintext would expose it, so that gets 403.
    fn token_needed(&self) -> Problem {
        let (status, code) = match self.https_address {
            Some(_) => (Status::FORBIDDEN, "https-needed"),
            None => (Status::UNAUTHORIZED, "token-needed"),
        };
        let detail = "this needs a token: create FILE with keva token, then use curl -K FILE https://... or keva --access-file FILE";
        Problem::new(status, code, detail)
    }
}
