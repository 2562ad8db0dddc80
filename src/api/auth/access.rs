//! Authentication and authorization of client requests.
//!
//! Rights are checked against what a request will do, not against its path. An [`Action`] names every key that it reads
//! or changes, and the matches in this file are exhaustive, so a new kind of action must declare the rights it needs. A
//! refusal never depends on the contents of the store.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::api::action::{Action, Denial, Render, StatusPage};
use crate::config::{ROOT, Rights};
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::status::Status;
use crate::kv::command::{Command, Operation, Transaction};
use crate::raft::types::Index;
use crate::replica::io::{AddedToken, Request, StoredToken, Tokens};
use crate::secrets::TokenHash;

/// The codes of the two refusals that a change of the stored tokens can lift.
const TOKEN_UNKNOWN: &str = "token-unknown";
const NOT_ALLOWED: &str = "not-allowed";

/// The tokens that a node accepts, and the rights of clients without one.
#[derive(Clone, Debug)]
pub struct Access {
    /// The grants from keva.toml and the secret, in the order in which they were given. `None`: authentication is off.
    local: Option<Vec<Rc<Grant>>>,
    /// The grant of each token that is valid now: those of `local` and those that the cluster stores.
    grants: RefCell<BTreeMap<TokenHash, Rc<Grant>>>,
    /// The grant of requests without a token.
    anonymous: Rc<Grant>,
    /// The grant of plaintext requests from other hosts. `None`: tokens are accepted in plaintext too.
    plaintext: Option<Rc<Grant>>,
    /// The stored tokens that `grants` was made from.
    stored: RefCell<Tokens>,
}

/// The rights of one client. The default grants nothing.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Grant {
    /// The name of the token, empty for a request without one. `None`: authentication is off.
    name: Option<String>,
    /// `None`: no rights, not even to read the cluster's status.
    rights: Option<Rights>,
    /// Set for plaintext requests from other hosts, which must not carry a token: the node's `https://` address.
    https_address: Option<String>,
    /// The token, if there is one.
    token: Option<KnownToken>,
    /// The client may list and change the stored tokens.
    is_administrator: bool,
    /// The token was changed or removed since this grant was made: see `Access::current`.
    is_outdated: Cell<bool>,
}

/// A token as its source defines it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KnownToken {
    pub(crate) hash: TokenHash,
    pub(crate) source: Source,
    /// Its own rights, without those of anonymous clients.
    pub(crate) rights: Rights,
}

/// Where a token comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    /// A `[[token]]` table.
    File,
    /// The root token that is derived from the secret. It is valid until the cluster stores another.
    DerivedRoot,
    /// The token that proves possession of the secret.
    Secret,
    /// The cluster stores it, since the entry with this index.
    Cluster(Index),
}

/// Authentication is off: every client has all rights.
impl Default for Access {
    fn default() -> Access {
        let anonymous = Rc::new(Grant { rights: Some(Rights::all()), ..Grant::default() });
        Access {
            local: None,
            grants: RefCell::default(),
            anonymous,
            plaintext: None,
            stored: RefCell::default(),
        }
    }
}

impl Access {
    /// Turns authentication on. `tokens` lists the hash, name and rights of each accepted token; those called root are
    /// derived from a secret. `anonymous` holds the rights of requests without a token. `https_address` is the host and
    /// port to which clients on other hosts must send tokens; with `None`, tokens are accepted in plaintext too.
    #[must_use]
    pub fn guarded(
        tokens: impl IntoIterator<Item = (TokenHash, String, Rights)>,
        anonymous: Option<Rights>,
        https_address: Option<String>,
    ) -> Access {
        let anonymous = Grant { name: Some(String::new()), rights: anonymous, ..Grant::default() };
        let plaintext =
            https_address.map(|address| Rc::new(Grant { https_address: Some(address), ..anonymous.clone() }));
        let mut access =
            Access { local: Some(Vec::new()), anonymous: Rc::new(anonymous), plaintext, ..Access::default() };
        let tokens: Vec<_> = tokens.into_iter().collect();
        let has_root = tokens.iter().any(|(_, name, _)| name == ROOT);
        for (hash, name, rights) in tokens {
            let source = if name == ROOT { Source::DerivedRoot } else { Source::File };
            let stands_for_root = !has_root && rights.may_write("");
            let mut grant = access.grant(name, KnownToken { hash, source, rights });
            grant.is_administrator |= stands_for_root;
            access.add_local(hash, grant);
        }
        access
    }

    /// Also accepts the tokens that prove possession of a secret. They count as root.
    #[must_use]
    pub fn with_secrets(mut self, hashes: impl IntoIterator<Item = TokenHash>) -> Access {
        for hash in hashes {
            let grant =
                self.grant(ROOT.into(), KnownToken { hash, source: Source::Secret, rights: Rights::all() });
            self.add_local(hash, grant);
        }
        self
    }

    fn add_local(&mut self, hash: TokenHash, grant: Grant) {
        let grant = Rc::new(grant);
        self.grants.get_mut().insert(hash, Rc::clone(&grant));
        self.local.as_mut().expect("authentication is on").push(grant);
    }

    fn grant(&self, name: String, token: KnownToken) -> Grant {
        // A token also has all anonymous rights.
        let (mut rights, shared) = (token.rights.clone(), self.anonymous.rights.clone().unwrap_or_default());
        rights.read.extend(shared.read);
        rights.write.extend(shared.write);
        let is_administrator = name == ROOT;
        Grant {
            name: Some(name),
            rights: Some(rights),
            token: Some(token),
            is_administrator,
            ..Grant::default()
        }
    }

    /// Sets the tokens that the cluster stores. Returns whether they have changed. Only changed tokens get a new grant.
    pub fn set_stored(&self, stored: &Tokens) -> bool {
        if !self.asks_for_tokens() || self.stored.borrow().is_clone_of(stored) {
            return false;
        }
        let old = self.stored.replace(stored.clone());
        for (added, token) in old.missing_from(stored) {
            self.revoke(TokenHash(token.sha256), Source::Cluster(*added));
        }
        if stored.get(ROOT).is_some() {
            for (_, token) in self.local().into_iter().flatten() {
                self.revoke(token.hash, Source::DerivedRoot);
            }
        }
        for added in stored.missing_from(&old) {
            // No stored token can limit one of keva.toml or the secret.
            let hash = TokenHash(added.1.sha256);
            self.grants.borrow_mut().entry(hash).or_insert_with(|| Rc::new(self.stored_grant(added)));
        }
        true
    }

    fn stored_grant(&self, (added, token): &AddedToken) -> Grant {
        let StoredToken { name, sha256, read, write } = token.clone();
        let rights = if name == ROOT { Rights::all() } else { Rights { read, write } };
        self.grant(name, KnownToken { hash: TokenHash(sha256), source: Source::Cluster(*added), rights })
    }

    /// Ends the grant of this token, if it comes from `source`.
    fn revoke(&self, hash: TokenHash, source: Source) {
        if let Entry::Occupied(entry) = self.grants.borrow_mut().entry(hash)
            && entry.get().source() == Some(source)
        {
            entry.remove().is_outdated.set(true);
        }
    }

    /// The tokens from keva.toml and the secret, with their names. `None`: authentication is off.
    pub(crate) fn local(&self) -> Option<impl Iterator<Item = (&str, &KnownToken)>> {
        Some(
            self.local
                .as_ref()?
                .iter()
                .filter_map(|grant| Some((grant.name.as_deref()?, grant.token.as_ref()?))),
        )
    }

    /// Whether authentication is on.
    #[must_use]
    pub fn asks_for_tokens(&self) -> bool {
        self.local.is_some()
    }

    /// Whether tokens from other hosts are accepted only over TLS.
    #[must_use]
    pub fn tokens_need_tls(&self) -> bool {
        self.plaintext.is_some()
    }

    /// Checks an action against the rights that the token of `grant` has now.
    ///
    /// # Errors
    /// The token was removed or replaced, or lacks a right that the action needs.
    pub fn check(&self, grant: &Grant, action: &Action) -> Result<(), Problem> {
        self.current(grant)?.as_deref().unwrap_or(grant).check(action)
    }

    /// Checks that the token of `grant` is still valid and has lost none of its rights.
    ///
    /// # Errors
    /// The response for the client's requests in progress.
    pub fn check_undiminished(&self, grant: &Grant) -> Result<(), Problem> {
        let (Some(current), Some(before)) = (self.current(grant)?, &grant.rights) else { return Ok(()) };
        before.read.iter().try_for_each(|prefix| current.may_read(prefix))?;
        before.write.iter().try_for_each(|prefix| current.may_write(prefix))
    }

    /// The grant that has replaced `grant`. `None` if it is not outdated.
    fn current(&self, grant: &Grant) -> Result<Option<Rc<Grant>>, Problem> {
        match grant.token() {
            Some(hash) if grant.is_outdated.get() => self.grant_of(hash).map(Some),
            _ => Ok(None),
        }
    }

    /// Authenticates a request. `is_private`: the connection cannot be read by others on the network.
    ///
    /// # Errors
    /// The token is unknown, or was sent in plaintext. Such a request is never treated as anonymous.
    pub fn admit(&self, head: &RequestHead<'_, '_>, is_private: bool) -> Result<Rc<Grant>, Problem> {
        if !self.asks_for_tokens() {
            return Ok(Rc::clone(&self.anonymous));
        }
        let plaintext = self.plaintext.as_ref().filter(|_| !is_private);
        if head.single("authorization")?.is_none() {
            return Ok(Rc::clone(plaintext.unwrap_or(&self.anonymous)));
        }
        if plaintext.is_some() {
            let detail = "this token was sent unencrypted and may have been read: replace it (keva access add NAME --replace), and use https://";
            return Err(Problem::new(Status::FORBIDDEN, "https-needed", detail));
        }
        self.grant_of(token_of(head).ok_or_else(token_unknown)?)
    }

    fn grant_of(&self, hash: TokenHash) -> Result<Rc<Grant>, Problem> {
        if let Some(grant) = self.grants.borrow().get(&hash) {
            return Ok(Rc::clone(grant));
        }
        // Of the local tokens, only the derived root can lose its grant.
        if self.is_local(hash) {
            let detail = "this root token comes from the secret, and has been replaced; use the newer access file, or \
                          replace the token again: keva access add root --replace --secret-file FILE";
            return Err(Problem::new(Status::UNAUTHORIZED, TOKEN_UNKNOWN, detail));
        }
        Err(token_unknown())
    }

    fn is_local(&self, hash: TokenHash) -> bool {
        self.local().into_iter().flatten().any(|(_, token)| token.hash == hash)
    }

    /// How to refuse a request that has this token: at once, unless newer stored tokens could allow it.
    #[must_use]
    pub fn refusal(&self, token: Option<TokenHash>, problem: Problem) -> Action {
        match token {
            Some(token) if [TOKEN_UNKNOWN, NOT_ALLOWED].contains(&problem.code) && !self.is_local(token) => {
                Action::Deny(Box::new(Denial { problem, token, rights: self.rights_of(token) }))
            }
            _ => Action::Answer(problem.to_response()),
        }
    }

    /// Whether the token is still what it was when it was refused.
    #[must_use]
    pub fn upholds(&self, denial: &Denial) -> bool {
        self.rights_of(denial.token) == denial.rights
    }

    fn rights_of(&self, hash: TokenHash) -> Option<Rights> {
        self.grants.borrow().get(&hash)?.rights.clone()
    }
}

/// The hash of the request's token, if it has one in a valid form.
#[must_use]
pub fn token_of(head: &RequestHead<'_, '_>) -> Option<TokenHash> {
    let credentials = head.single("authorization").ok()??;
    Some(TokenHash::of(&token_in(credentials)?))
}

fn token_unknown() -> Problem {
    let detail = "this node does not know the token; it was removed or replaced, or belongs to another cluster; an \
                  administrator can create a new one: keva access add NAME --replace --secret-file FILE (a token from \
                  a configuration file works only on nodes that were started with it)";
    Problem::new(Status::UNAUTHORIZED, TOKEN_UNKNOWN, detail)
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

    /// The hash of the token, if there is one.
    #[must_use]
    pub fn token(&self) -> Option<TokenHash> {
        self.token.as_ref().map(|token| token.hash)
    }

    fn source(&self) -> Option<Source> {
        self.token.as_ref().map(|token| token.source)
    }

    /// Whether a change to the stored tokens can end this grant.
    #[must_use]
    pub fn is_revocable(&self) -> bool {
        matches!(self.source(), Some(Source::DerivedRoot | Source::Cluster(_)))
    }

    /// The address at which the node accepts tokens, if this request came in plaintext from another host.
    pub(crate) fn https_address(&self) -> Option<&str> {
        self.https_address.as_deref()
    }

    /// Passes the client's rights to the status page, which offers only the actions that are allowed.
    pub(crate) fn pass_rights_to_page(&self, action: &mut Action) {
        if let Action::Describe(StatusPage::Html { rights, is_anonymous }) = action {
            rights.clone_from(self.rights.as_ref().expect("only clients with rights get the page"));
            *is_anonymous = self.name.as_ref().is_some_and(String::is_empty);
        }
    }

    /// Gives each token its own namespace of idempotency keys, so that a client never receives another client's outcome
    /// or learns which keys it uses. A stored token keeps its namespace when it is replaced, but a name that is removed
    /// and added again gets a new one.
    ///
    /// The root token shares the namespace of a node without authentication, so a retry is recognized on either kind of
    /// node. A client without write rights can only read in a transaction, which is safe to repeat. Its key is dropped,
    /// so that it cannot evict the outcomes of other clients.
    pub(crate) fn scope_idempotency_key(&self, action: &mut Action) {
        let name = self.name.as_ref().filter(|name| *name != ROOT);
        if let (Some(name), Action::Submit { request: Request::Write(write), .. }) = (name, action) {
            let may_write = self.rights.as_ref().is_some_and(|rights| !rights.write.is_empty());
            write.idempotency_key = write.idempotency_key.take().filter(|_| may_write);
            if let Some(key) = &mut write.idempotency_key {
                let scoped = match self.source() {
                    Some(Source::Cluster(added)) => format!("\0{added}\0{key}"),
                    _ => format!("{name}\0{key}"),
                };
                *key = TokenHash::of(scoped.as_bytes()).to_string();
            }
        }
    }

    /// Checks that the client may perform the action. Call it before the body is read, and again after.
    ///
    /// # Errors
    /// 401 or 403 if a right is missing.
    pub fn check(&self, action: &Action) -> Result<(), Problem> {
        match action {
            Action::Answer(_) | Action::Deny(_) => Ok(()),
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
            Render::Tokens => self.check_administrator(),
            Render::Ready { verbose: true } => self.check_known(),
            // For these, `check` derives the rights from the request.
            Render::Ready { verbose: false }
            | Render::Write { .. }
            | Render::Read { .. }
            | Render::Listing { .. }
            | Render::Patroni(_)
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
            Command::Token(_) => self.check_administrator(),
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

    /// The right to write all keys is not enough: a client could give itself a token that outlives its own removal.
    fn check_administrator(&self) -> Result<(), Problem> {
        match self.name.as_deref() {
            _ if self.is_administrator => Ok(()),
            None => {
                let detail = "this node checks no tokens, because other hosts cannot reach it or trusted_network is set; to \
                              turn the checks on, add secret_file and an empty [anonymous] table to keva.toml, and restart \
                              the nodes";
                Err(Problem::new(Status::CONFLICT, "authentication-off", detail))
            }
            Some("") => Err(self.token_needed()),
            Some(name) => {
                let detail = format!(
                    "the token {name} may not list or change tokens; use the root token, or keva access --secret-file FILE"
                );
                Err(Problem::new(Status::FORBIDDEN, NOT_ALLOWED, detail))
            }
        }
    }

    /// Refuses clients without any rights.
    pub(crate) fn check_known(&self) -> Result<(), Problem> {
        if self.rights.is_some() { Ok(()) } else { Err(self.token_needed()) }
    }

    /// Checks the right to read all keys with this prefix.
    fn may_read(&self, prefix: &str) -> Result<(), Problem> {
        self.may("read", prefix, Rights::may_read)
    }

    pub(crate) fn may_write(&self, prefix: &str) -> Result<(), Problem> {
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
        let is_stored = matches!(self.source(), Some(Source::Cluster(_)));
        let source = if is_stored { "keva access list" } else { "[[token]] in keva.toml" };
        let detail = format!(
            "the token {token} may not {verb} {what}; it may write {} and also read {} (see {source})",
            list(&rights.write),
            list(&rights.read)
        );
        Err(Problem::new(Status::FORBIDDEN, NOT_ALLOWED, detail))
    }

    /// 401 makes browsers prompt for a password and scripts send one. Plaintext would expose it, so that gets 403.
    fn token_needed(&self) -> Problem {
        let (status, code) = match self.https_address {
            Some(_) => (Status::FORBIDDEN, "https-needed"),
            None => (Status::UNAUTHORIZED, "token-needed"),
        };
        let detail = "this needs a token: create FILE with keva access add, then use curl -K FILE https://... or keva --access-file FILE";
        Problem::new(status, code, detail)
    }
}
