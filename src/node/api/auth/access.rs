//! Authentication: the tokens that a node accepts, and the [`ClientRights`] of each.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;

use crate::common::config::{ROOT, Rights, Trust};
use crate::common::secrets::TokenHash;
use crate::node::api::auth::client_rights::{ClientRights, KnownToken, NOT_ALLOWED, TokenOrigin};
use crate::node::api::auth::credentials::LastToken;
use crate::node::api::auth::member_list::MemberList;
use crate::node::api::auth::own_cluster::OwnCluster;
use crate::node::api::auth::usage::UsageTable;
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::raft::types::Index;
use crate::node::replica::io::{AddedToken, StoredToken, Tokens};

/// The code of the error for a token that this node does not accept.
pub(crate) const TOKEN_UNKNOWN: &str = "token-unknown";

/// The tokens that a node accepts, and the rights of clients without one.
#[derive(Clone, Debug)]
pub struct Access {
    /// The rights from keva.toml and the secret, in the order in which they were given. `None`:
    /// authentication is off.
    local: Option<Vec<Rc<ClientRights>>>,
    /// The rights of each token that is valid now: those of `local` and those that the cluster stores.
    by_token: RefCell<BTreeMap<TokenHash, Rc<ClientRights>>>,
    /// The rights of requests without a token.
    anonymous: Rc<ClientRights>,
    /// The rights of plaintext requests from other hosts. `None`: tokens are accepted in plaintext too.
    plaintext: Option<Rc<ClientRights>>,
    /// The stored tokens that `by_token` was made from.
    stored: RefCell<Tokens>,
    /// How clients verify the nodes.
    pub(super) trust: Trust,
    /// The addresses of the members, as they are published to clients.
    pub(crate) members: RefCell<MemberList>,
    /// This node's cluster. Requests that name another cluster are refused.
    pub(crate) cluster: Cell<OwnCluster>,
    /// The requests, refusals and connections of each token.
    pub(crate) usage: UsageTable,
}

/// A refusal that is based on this node's copy of the stored tokens. It is not final yet: the token may just have been
/// added, or have been given more rights.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Denial {
    /// The response, if the refusal holds.
    pub problem: Problem,
    token: TokenHash,
    /// The rights that the token had when it was refused. `None`: it was unknown.
    rights: Option<Rights>,
}

/// By default, authentication is off: every client has all rights.
impl Default for Access {
    fn default() -> Access {
        let anonymous = Rc::new(ClientRights { rights: Some(Rights::all()), ..ClientRights::default() });
        Access {
            local: None,
            by_token: RefCell::default(),
            usage: UsageTable::new(&anonymous.usage),
            anonymous,
            plaintext: None,
            stored: RefCell::default(),
            trust: Trust::default(),
            members: RefCell::default(),
            cluster: Cell::default(),
        }
    }
}

impl Access {
    /// Turns authentication on. `tokens` lists the hash, name and rights of each accepted token; those called
    /// root are derived from a secret. `anonymous` holds the rights of requests without a token.
    /// `https_address` is the host and port to which clients on other hosts must send tokens; with `None`,
    /// tokens are accepted in plaintext too.
    #[must_use]
    pub fn guarded(
        tokens: impl IntoIterator<Item = (TokenHash, String, Rights)>,
        anonymous: Option<Rights>,
        https_address: Option<String>,
    ) -> Access {
        let anonymous =
            ClientRights { name: Some(String::new()), rights: anonymous, ..ClientRights::default() };
        let plaintext = https_address
            .map(|address| Rc::new(ClientRights { https_address: Some(address), ..anonymous.clone() }));
        let usage = UsageTable::new(&anonymous.usage);
        let anonymous = Rc::new(anonymous);
        let mut access = Access { local: Some(Vec::new()), anonymous, plaintext, usage, ..Access::default() };

        let tokens: Vec<_> = tokens.into_iter().collect();
        let has_root = tokens.iter().any(|(_, name, _)| name == ROOT);
        for (hash, name, rights) in tokens {
            let source = if name == ROOT { TokenOrigin::DerivedRoot } else { TokenOrigin::File };
            let stands_for_root = !has_root && rights.may_write("");
            let mut client_rights =
                access.client_rights(name, KnownToken { hash, source, rights, write_since: Vec::new() });
            if stands_for_root {
                client_rights.is_administrator = true;
            }
            access.add_local(hash, client_rights);
        }
        access
    }

    /// Also accepts the tokens that prove possession of a secret. They count as root.
    #[must_use]
    pub fn with_secrets(mut self, hashes: impl IntoIterator<Item = TokenHash>) -> Access {
        for hash in hashes {
            let token = KnownToken {
                hash,
                source: TokenOrigin::Secret,
                rights: Rights::all(),
                write_since: Vec::new(),
            };
            let client_rights = self.client_rights(ROOT.into(), token);
            self.add_local(hash, client_rights);
        }
        self
    }

    /// Sets how clients verify the nodes' certificates. This goes into the access files that clients get.
    #[must_use]
    pub(crate) fn with_trust(self, trust: Trust) -> Access {
        Access { trust, ..self }
    }

    fn add_local(&mut self, hash: TokenHash, client_rights: ClientRights) {
        let client_rights = Rc::new(client_rights);
        self.by_token.get_mut().insert(hash, Rc::clone(&client_rights));
        self.local.as_mut().expect("authentication is on").push(client_rights);
    }

    fn client_rights(&self, name: String, token: KnownToken) -> ClientRights {
        // A token also has all anonymous rights.
        let mut rights = token.rights.clone();
        let shared = self.anonymous.rights.clone().unwrap_or_default();
        rights.read.extend(shared.read);
        rights.write.extend(shared.write);

        let is_administrator = name == ROOT;
        ClientRights {
            usage: self.usage.add(token.hash, &name),
            name: Some(name),
            rights: Some(rights),
            token: Some(token),
            is_administrator,
            ..ClientRights::default()
        }
    }

    /// Sets the tokens that the cluster stores. Returns whether they have changed. Only changed tokens get
    /// new rights.
    pub(crate) fn set_stored(&self, stored: &Tokens) -> bool {
        if !self.asks_for_tokens() || self.stored.borrow().is_clone_of(stored) {
            return false;
        }

        let old = self.stored.replace(stored.clone());
        for (added, token) in old.missing_from(stored) {
            self.revoke(TokenHash(token.sha256), TokenOrigin::Cluster(*added));
        }
        if stored.get(ROOT).is_some() {
            for (_, token) in self.local_tokens() {
                self.revoke(token.hash, TokenOrigin::DerivedRoot);
            }
        }

        for added in stored.missing_from(&old) {
            let (_, token) = added;
            let hash = TokenHash(token.sha256);
            // No stored token can limit one of keva.toml or the secret.
            if let Entry::Vacant(entry) = self.by_token.borrow_mut().entry(hash) {
                entry.insert(Rc::new(self.stored_token_rights(added)));
            }
        }
        self.count_as_revoked(&old, stored);
        true
    }

    /// Tells the usage table which tokens a change from `old` to `stored` has ended. A token that only has other
    /// rights is still valid.
    fn count_as_revoked(&self, old: &Tokens, stored: &Tokens) {
        let changed = old.missing_from(stored).map(|(_, token)| TokenHash(token.sha256));
        let local = self.local_tokens().map(|(_, token)| token.hash);
        for hash in changed.chain(local) {
            if !self.by_token.borrow().contains_key(&hash) {
                self.usage.revoke(hash);
            }
        }
    }

    fn stored_token_rights(&self, (added, token): &AddedToken) -> ClientRights {
        let StoredToken { name, sha256, read, write } = token.clone();
        let rights = if name == ROOT { Rights::all() } else { Rights { read, write } };
        let write_since = self.stored.borrow().write_since(&name);
        let known =
            KnownToken { hash: TokenHash(sha256), source: TokenOrigin::Cluster(*added), rights, write_since };
        self.client_rights(name, known)
    }

    /// Ends the rights of this token, if they come from `source`.
    fn revoke(&self, hash: TokenHash, source: TokenOrigin) {
        if let Entry::Occupied(entry) = self.by_token.borrow_mut().entry(hash)
            && entry.get().source() == Some(source)
        {
            let client_rights = entry.remove();
            client_rights.is_outdated.set(true);
        }
    }

    /// The tokens from keva.toml and the secret, with their names. Empty if authentication is off.
    pub(super) fn local_tokens(&self) -> impl Iterator<Item = (&str, &KnownToken)> {
        let local = self.local.as_deref().unwrap_or_default();
        local
            .iter()
            .filter_map(|client_rights| client_rights.name.as_deref().zip(client_rights.token.as_ref()))
    }

    /// Whether authentication is on.
    #[must_use]
    pub(crate) fn asks_for_tokens(&self) -> bool {
        self.local.is_some()
    }

    /// Whether tokens from other hosts are accepted only over TLS.
    #[must_use]
    pub(crate) fn tokens_need_tls(&self) -> bool {
        self.plaintext.is_some()
    }

    /// Checks that the token of `client_rights` is still valid and has lost none of its rights.
    ///
    /// # Errors
    /// The response for the client's requests in progress.
    pub(crate) fn check_undiminished(&self, client_rights: &ClientRights) -> Result<(), Problem> {
        let Some(current) = self.current(client_rights)? else { return Ok(()) };
        let Some(before) = &client_rights.rights else { return Ok(()) };

        for prefix in &before.read {
            current.may_read(prefix)?;
        }
        for prefix in &before.write {
            current.may_write(prefix)?;
            // A node that catches up can apply the loss of a right and its return at once.
            if self.hidden_until(&current, prefix) > self.hidden_until(client_rights, prefix) {
                let detail = "the rights of this token have changed during the request; send it again";
                return Err(Problem::new(Status::FORBIDDEN, NOT_ALLOWED, detail));
            }
        }
        Ok(())
    }

    /// The revision up to which replaced and deleted values below `prefix` are hidden from a client: the one that has
    /// given its token the right to write there. Nothing is hidden from root, or if the right comes from keva.toml.
    pub(crate) fn hidden_until(&self, client_rights: &ClientRights, prefix: &str) -> Index {
        let Some(token @ KnownToken { source: TokenOrigin::Cluster(_), .. }) = &client_rights.token else {
            return Index(0);
        };
        if client_rights.is_administrator || self.anonymous.may_see_history(prefix).is_ok() {
            return Index(0);
        }
        token.writable_since(prefix).unwrap_or(Index(u64::MAX))
    }

    /// The rights that have replaced `client_rights`. `None` if those are not outdated.
    pub(super) fn current(&self, client_rights: &ClientRights) -> Result<Option<Rc<ClientRights>>, Problem> {
        if !client_rights.is_outdated.get() {
            return Ok(None);
        }
        let Some(hash) = client_rights.token() else { return Ok(None) };
        self.rights_by_hash(hash).map(Some)
    }

    /// The rights that the token of `client_rights` has now. Those of a removed token allow nothing.
    pub(crate) fn renewed(&self, client_rights: &Rc<ClientRights>) -> Rc<ClientRights> {
        match self.current(client_rights) {
            Ok(Some(current)) => current,
            Ok(None) => Rc::clone(client_rights),
            Err(_) => Rc::default(),
        }
    }

    /// Authenticates a request. `is_private`: the connection cannot be read by others on the network.
    ///
    /// # Errors
    /// The token is unknown, or was sent in plaintext. Such a request is never treated as anonymous.
    pub(crate) fn admit(
        &self,
        head: &RequestHead<'_, '_>,
        is_private: bool,
        last_token: &mut LastToken,
    ) -> Result<Rc<ClientRights>, Problem> {
        if !self.asks_for_tokens() {
            return Ok(Rc::clone(&self.anonymous));
        }

        let plaintext = if is_private { None } else { self.plaintext.as_ref() };
        let Some(credentials) = head.single("authorization")? else {
            return Ok(Rc::clone(plaintext.unwrap_or(&self.anonymous)));
        };
        if plaintext.is_some() {
            let detail = "this token was sent unencrypted and may have been read: replace it (keva access \
                          add NAME --replace), and use https://";
            return Err(Problem::new(Status::FORBIDDEN, "https-needed", detail));
        }

        let hash = last_token.hash_of(credentials).ok_or_else(token_unknown)?;
        self.rights_by_hash(hash)
    }

    fn rights_by_hash(&self, hash: TokenHash) -> Result<Rc<ClientRights>, Problem> {
        if let Some(client_rights) = self.by_token.borrow().get(&hash) {
            return Ok(Rc::clone(client_rights));
        }
        // Of the local tokens, only the derived root can lose its rights.
        if self.is_local(hash) {
            let detail = "this root token comes from the secret, and has been replaced; use the newer access \
                          file, or replace the token again: keva access add root --replace --secret-file \
                          FILE";
            return Err(Problem::new(Status::UNAUTHORIZED, TOKEN_UNKNOWN, detail));
        }
        Err(token_unknown())
    }

    fn is_local(&self, hash: TokenHash) -> bool {
        self.local_tokens().any(|(_, token)| token.hash == hash)
    }

    /// Makes a refusal provisional (a `Denial`) if a newer state of the stored tokens could allow the request.
    pub(super) fn denial(&self, token: TokenHash, problem: &Problem) -> Option<Denial> {
        let is_about_token = problem.code == TOKEN_UNKNOWN || problem.code == NOT_ALLOWED;
        if !is_about_token || self.is_local(token) {
            return None;
        }
        Some(Denial { problem: problem.clone(), token, rights: self.rights_of(token) })
    }

    /// Whether a denial still holds: its token has the same rights as when it was refused, or is still unknown.
    #[must_use]
    pub(crate) fn upholds(&self, denial: &Denial) -> bool {
        self.rights_of(denial.token) == denial.rights
    }

    fn rights_of(&self, hash: TokenHash) -> Option<Rights> {
        self.by_token.borrow().get(&hash)?.rights.clone()
    }
}

/// The hash of the request's token, if it has one in a valid form.
#[must_use]
pub(crate) fn token_of(head: &RequestHead<'_, '_>) -> Option<TokenHash> {
    let credentials = head.single("authorization").ok()??;
    LastToken::default().hash_of(credentials)
}

fn token_unknown() -> Problem {
    let detail = "this node does not know the token; it was removed or replaced, has expired, or belongs to another \
                  cluster; an administrator can create a new one: keva access add NAME --replace --secret-file FILE, with \
                  its rights and limits if it was removed or has expired (a token from a configuration file works only on \
                  nodes that were started with it)";
    Problem::new(Status::UNAUTHORIZED, TOKEN_UNKNOWN, detail)
}
