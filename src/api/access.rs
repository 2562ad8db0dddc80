//! Who sends a request, and whether he may do what it asks for.
//!
//! A request is judged by what it will do, and not by its path: an [`Action`] names every key that it reads or changes,
//! and whoever adds a new kind has to say here what it needs. The answer to a request without the right to it does not
//! depend on any key.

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

/// Whom a node knows.
#[derive(Clone, Debug)]
pub struct Access {
    /// Those with a token. `None`: nobody is asked for one.
    grants: Option<BTreeMap<TokenHash, Rc<Grant>>>,
    /// What others may do.
    anonymous: Rc<Grant>,
    /// The same for plaintext from another host. `None`: tokens are taken there, too.
    plaintext: Option<Rc<Grant>>,
}

/// What somebody may do. By default nothing.
#[derive(Clone, Default, Debug)]
pub struct Grant {
    /// The name of the token; empty for who has shown none. `None`: nobody is told from anybody.
    name: Option<String>,
    /// `None`: nothing, not even to ask how the cluster is.
    rights: Option<Rights>,
    /// For plaintext from another host, over which no token may be shown: the node's address for `https://`.
    https_address: Option<String>,
}

/// Everybody may do everything.
impl Default for Access {
    fn default() -> Access {
        let anonymous = Grant { rights: Some(Rights::all()), ..Grant::default() };
        Access { grants: None, anonymous: Rc::new(anonymous), plaintext: None }
    }
}

impl Access {
    /// For a node that asks who is there. `tokens` are the hashes of those that it knows, with their names and rights;
    /// `anonymous` is for requests without one. `https_address`: host and port where clients on other hosts show them;
    /// `None`: in plaintext as well.
    #[must_use]
    pub fn guarded(
        tokens: impl IntoIterator<Item = (TokenHash, String, Rights)>,
        anonymous: Option<Rights>,
        https_address: Option<String>,
    ) -> Access {
        let shared = anonymous.clone().unwrap_or_default();
        let grant = |(hash, name, mut rights): (TokenHash, String, Rights)| {
            // Whoever shows a token may do what everybody may.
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

    /// Whether clients should show who they are.
    #[must_use]
    pub fn asks_for_tokens(&self) -> bool {
        self.grants.is_some()
    }

    /// Finds out who sends a request. `is_private`: nobody can read it on the way.
    ///
    /// # Errors
    /// It shows a token that is not known, or not as a secret is shown: that is never taken for a request without one.
    pub fn admit(&self, head: &RequestHead<'_, '_>, is_private: bool) -> Result<Rc<Grant>, Problem> {
        let Some(grants) = &self.grants else { return Ok(Rc::clone(&self.anonymous)) };
        let plaintext = self.plaintext.as_ref().filter(|_| !is_private);
        let Some(credentials) = head.single("authorization")? else {
            return Ok(Rc::clone(plaintext.unwrap_or(&self.anonymous)));
        };
        if plaintext.is_some() {
            let detail = "others may have read this token on the way: make a new one with keva token, and use https://";
            return Err(Problem::new(Status::FORBIDDEN, "https-needed", detail));
        }
        token_in(credentials).and_then(|token| grants.get(&TokenHash::of(&token))).cloned().ok_or_else(|| {
            let detail =
                "this node does not know the token: it was taken back, or the new keva.toml was not copied here and the node restarted";
            Problem::new(Status::UNAUTHORIZED, "token-unknown", detail)
        })
    }
}

/// `Bearer TOKEN` (RFC 6750), or the password of `Basic` with any name (RFC 7617).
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
    /// Whether it is known who asks.
    #[must_use]
    pub fn has_token(&self) -> bool {
        self.name.as_ref().is_some_and(|name| !name.is_empty())
    }

    /// For plaintext from another host: where the node takes tokens.
    pub(super) fn https_address(&self) -> Option<&str> {
        self.https_address.as_deref()
    }

    /// Tells the page for browsers what to offer.
    pub(super) fn introduce(&self, action: &mut Action) {
        if let Action::Describe(StatusPage::Html { rights, is_anonymous }) = action {
            rights.clone_from(self.rights.as_ref().expect("others do not get the page"));
            *is_anonymous = self.name.as_ref().is_some_and(String::is_empty);
        }
    }

    /// Keeps the idempotency keys of different clients apart: nobody is given another one's outcome, nor learns which
    /// keys he uses. Whoever has all rights is as one without a token on a node that asks for none: a request that is
    /// repeated at another node is the same there. Whoever may write nothing, and can only read in a transaction, may repeat it
    /// without a key: the outcomes of others are not forgotten for his.
    pub(super) fn separate(&self, action: &mut Action) {
        let name = self.name.as_ref().filter(|name| *name != ROOT);
        if let (Some(name), Action::Submit { request: Request::Write(write), .. }) = (name, action) {
            let may_write = self.rights.as_ref().is_some_and(|rights| !rights.write.is_empty());
            write.idempotency_key = write.idempotency_key.take().filter(|_| may_write);
            if let Some(key) = &mut write.idempotency_key {
                *key = TokenHash::of(format!("{name}\0{key}").as_bytes()).to_string();
            }
        }
    }

    /// Refuses what goes beyond the rights. To be asked before the body is read, and again when an action has it.
    ///
    /// # Errors
    /// It does.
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
                    // What becomes of it tells the rest.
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
            // The request tells what it needs.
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

    /// Also what is not carried out: which branch is taken tells about keys.
    fn check_transaction(&self, transaction: &Transaction) -> Result<(), Problem> {
        // Before its body is there, it needs somebody who may do anything at all.
        self.check_known()?;
        transaction.conditions.iter().try_for_each(|(key, _)| self.may_read(key))?;
        transaction.operations().try_for_each(|operation| match operation {
            Operation::Get { key } => self.may_read(key),
            Operation::Put { key, .. } | Operation::Add { key, .. } | Operation::Delete { key } => {
                self.may_write(key)
            }
        })
    }

    /// Refuses clients that may do nothing at all.
    pub(super) fn check_known(&self) -> Result<(), Problem> {
        if self.rights.is_some() { Ok(()) } else { Err(self.token_needed()) }
    }

    /// Whether all keys that begin with this may be read.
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
            "the token {token} may not {verb} {what}; it may write {} and read {} besides (see [[token]] in keva.toml)",
            list(&rights.write),
            list(&rights.read)
        );
        Err(Problem::new(Status::FORBIDDEN, "not-allowed", detail))
    }

    /// 401 makes browsers ask for a password and scripts send one. In plaintext, others could read it on the way.
    fn token_needed(&self) -> Problem {
        let (status, code) = match self.https_address {
            Some(_) => (Status::FORBIDDEN, "https-needed"),
            None => (Status::UNAUTHORIZED, "token-needed"),
        };
        let detail = "this needs a token: curl -K FILE https://..., or keva --access-file FILE. The command keva token makes FILE";
        Problem::new(status, code, detail)
    }
}
