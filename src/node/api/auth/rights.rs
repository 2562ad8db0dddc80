//! Authorization: the rights that a request needs.
//!
//! Rights are checked against what a request will do, not against its path or protocol. A [`Request`] names
//! every key that it reads or changes, and the matches in this file are exhaustive, so a new kind of request
//! must declare the rights it needs. A refusal never depends on the contents of the store.
//!
//! `/v1/services` is the one exception. It compares any key that a report names with the report's value, which must have
//! the form of a holder's random name. It shows nothing that it has read from that key.

use std::rc::Rc;

use crate::common::config::ROOT;
use crate::common::secrets::TokenHash;
use crate::node::api::action::{Action, Delivery, StreamSource, Subject};
use crate::node::api::auth::access::Access;
use crate::node::api::auth::client_rights::{ClientRights, TokenOrigin};
use crate::node::http::problem::Problem;
use crate::node::kv::command::{Acquisition, Command, Operation, Transaction, slot_prefix};
use crate::node::replica::io::{HistoryScope, Request};

/// The prefix that every key has.
const ALL_KEYS: &str = "";

impl Access {
    /// Checks an action against the rights that the token of `client_rights` has now.
    ///
    /// # Errors
    /// The token was removed or replaced, or lacks a right that the action needs.
    pub fn check(&self, client_rights: &ClientRights, action: &Action) -> Result<(), Problem> {
        match self.current(client_rights)? {
            Some(current) => current.check(action),
            None => client_rights.check(action),
        }
    }

    /// Checks a complete request against the rights that its token has now, and binds it to them.
    pub(crate) fn authorize(
        &self,
        client_rights: &mut Rc<ClientRights>,
        action: &mut Action,
    ) -> Result<(), Problem> {
        if let Some(current) = self.current(client_rights)? {
            *client_rights = current;
        }
        client_rights.check(action)?;
        client_rights.scope_idempotency_key(action);
        Ok(())
    }

    /// Checks a write that waits in a queue against the rights that the token of `client_rights` has now.
    pub(crate) fn check_acquisition(
        &self,
        client_rights: &ClientRights,
        acquisition: &Acquisition,
    ) -> Result<(), Problem> {
        match self.current(client_rights)? {
            Some(current) => current.check_acquisition(acquisition),
            None => Ok(()),
        }
    }

    /// Chooses how to refuse a request with this token. If a token change that this node has not applied yet could
    /// allow the request, the refusal waits for a read barrier. Otherwise it is sent at once.
    #[must_use]
    pub fn refusal(&self, token: Option<TokenHash>, problem: Problem) -> Action {
        if let Some(token) = token
            && let Some(denial) = self.denial(token, &problem)
        {
            return Action::Deny(Box::new(denial));
        }
        Action::answer(Err(problem))
    }
}

impl ClientRights {
    /// Checks that the client may perform the action.
    ///
    /// # Errors
    /// 401 or 403 if a right is missing.
    pub fn check(&self, action: &Action) -> Result<(), Problem> {
        match action {
            Action::Answer(_) | Action::Deny(_) => Ok(()),
            Action::Describe(_) => self.check_known(),
            Action::Submit(submission) => {
                self.check_subject(submission.subject)?;
                self.check_delivery(&submission.delivery)?;
                self.check_request(&submission.request)
            }
        }
    }

    fn check_subject(&self, subject: Subject) -> Result<(), Problem> {
        match subject {
            Subject::Request | Subject::Readiness => Ok(()),
            Subject::Status => self.check_known(),
            Subject::Tokens => self.check_administrator(),
        }
    }

    /// Checks the right to read the keys that a stream or long poll goes on to deliver after the replica's reply.
    fn check_delivery(&self, delivery: &Delivery) -> Result<(), Problem> {
        match delivery {
            Delivery::Once(_) => Ok(()),
            Delivery::Wait(wait) => self.may_read(&wait.subscription.range.prefix),
            Delivery::Stream(stream) => match &stream.source {
                StreamSource::Changes(subscription) => self.may_read(&subscription.range.prefix),
                StreamSource::Backup => self.may_read(ALL_KEYS),
                StreamSource::Listing(listing) => self.may_read(&listing.range.prefix),
            },
        }
    }

    fn check_request(&self, request: &Request) -> Result<(), Problem> {
        match request {
            Request::Write(write) => self.check_command(&write.command),
            Request::Read { key, .. } => self.may_read(key),
            Request::Waiters { key, .. } => self.may_read(key),
            Request::List { range, .. } => self.may_read(&range.prefix),
            Request::ReadAt { key, .. } => self.may_see_history(key),
            Request::History { query, .. } => match &query.scope {
                HistoryScope::Key(key) => self.may_see_history(key),
                HistoryScope::Prefixes(prefixes) => {
                    prefixes.iter().try_for_each(|prefix| self.may_see_history(prefix))
                }
            },
            Request::TransferLeader { .. } | Request::Remove { .. } => self.may_write(ALL_KEYS),
            // A barrier reveals nothing.
            Request::Barrier | Request::OwnBarrier => Ok(()),
        }
    }

    fn check_command(&self, command: &Command) -> Result<(), Problem> {
        match command {
            Command::Put { key, .. }
            | Command::Append { key, .. }
            | Command::Add { key, .. }
            | Command::Delete { key, .. }
            | Command::Forget { key, .. } => self.may_write(key),
            Command::DeletePrefix { prefix } | Command::ForgetPrefix { prefix } => self.may_write(prefix),
            Command::Transaction(transaction) => self.check_transaction(transaction),
            Command::Token(_) => self.check_administrator(),
            Command::Renew(renewal) => self.may_write(renewal.name()),
            Command::Acquire(acquisition) => self.check_acquisition(acquisition),
            Command::Upgrade => self.may_administer("upgrade the cluster"),
            Command::KeepVersions { .. } => self.may_administer("change the size of the history"),
            // Only nodes send these.
            Command::Expire { .. }
            | Command::Tick
            | Command::Reject(_)
            | Command::ExpireLeases { .. }
            | Command::Leave { .. }
            | Command::DropWaiters { .. }
            | Command::LimitVersions(_)
            | Command::ExpireOutcomes { .. } => self.may_write(ALL_KEYS),
        }
    }

    /// Checks the rights to acquire a lock. Taking a slot also needs the right to read its prefix, because the outcome
    /// reveals how many keys the prefix has.
    fn check_acquisition(&self, acquisition: &Acquisition) -> Result<(), Problem> {
        self.may_write(&acquisition.key)?;
        if acquisition.slots.is_some() {
            self.may_read(slot_prefix(&acquisition.key).unwrap_or(ALL_KEYS))?;
        }
        Ok(())
    }

    /// Checks the client's rights for a transaction's conditions and for both of its branches. A condition needs the
    /// right to read, because the branch that is taken reveals something about its key.
    pub(crate) fn check_transaction(&self, transaction: &Transaction) -> Result<(), Problem> {
        // Even an empty transaction takes an entry of the log.
        self.check_known()?;
        for (key_or_prefix, _) in &transaction.conditions {
            self.may_read(key_or_prefix)?;
        }
        for operation in transaction.operations() {
            match operation {
                Operation::Get { key } => self.may_read(key)?,
                Operation::DeletePrefix { prefix } => self.may_write(prefix)?,
                Operation::Put { key, .. } | Operation::Add { key, .. } | Operation::Delete { key } => {
                    self.may_write(key)?;
                }
            }
        }
        Ok(())
    }

    /// Gives each token its own namespace of idempotency keys, so that a client never receives another
    /// client's outcome or learns which keys it uses. A stored token keeps its namespace when it is replaced,
    /// but a name that is removed and added again gets a new one.
    ///
    /// The root token shares the namespace of a node without authentication, so a retry is recognized on
    /// either kind of node. A client without write rights can only read in a transaction, which is safe to
    /// retry. Its key is dropped, so that it cannot evict the outcomes of other clients.
    fn scope_idempotency_key(&self, action: &mut Action) {
        let Action::Submit(submission) = action else { return };
        let Request::Write(write) = &mut submission.request else { return };
        let Some(name) = &self.name else { return };
        if name == ROOT {
            return;
        }
        let Some(key) = &write.idempotency_key else { return };

        let has_write_rights = self.rights().is_some_and(|rights| !rights.write.is_empty());
        if !has_write_rights {
            write.idempotency_key = None;
            return;
        }

        let scoped = match self.source() {
            Some(TokenOrigin::Cluster(added)) => format!("\0{added}\0{key}"),
            _ => format!("{name}\0{key}"),
        };
        let hash = TokenHash::of(scoped.as_bytes());
        write.idempotency_key = Some(hash.to_string());
    }
}
