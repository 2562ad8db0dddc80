//! Short ways to build commands.

use keva::common::limits::WAIT_MS_MAX;
use keva::common::secrets::TokenHash;
use keva::node::kv::command::{
    Acquisition, Command, Condition, Matcher, Operation, Renewal, RenewalTarget, Requirement, Transaction,
    Ttl,
};
use keva::node::kv::tokens::{StoredRights, StoredToken, TokenChange};
use keva::node::raft::types::Index;

pub fn put(key: &str, value: &str) -> Command {
    put_if(key, value, Condition::default())
}

pub fn put_if(key: &str, value: &str, condition: Condition) -> Command {
    Command::Put {
        key: key.into(),
        value: value.as_bytes().into(),
        content_type: None,
        condition,
        ttl: Ttl::Unset,
    }
}

pub fn put_with_ttl(key: &str, value: &str, ttl_ms: u64) -> Command {
    let (condition, ttl_ms) = (Condition::default(), Some(ttl_ms));
    Command::Put {
        key: key.into(),
        value: value.as_bytes().into(),
        content_type: None,
        condition,
        ttl: ttl_ms.into(),
    }
}

pub fn typed(key: &str, value: &[u8], content_type: Option<&str>) -> Command {
    let (content_type, condition) = (content_type.map(Into::into), Condition::default());
    Command::Put { key: key.into(), value: value.into(), content_type, condition, ttl: Ttl::Unset }
}

pub fn delete(key: &str) -> Command {
    Command::Delete { key: key.into(), condition: Condition::default() }
}

pub fn append(key: &str, value: &[u8], bytes_max: u64) -> Command {
    Command::Append {
        key: key.into(),
        value: value.into(),
        content_type: None,
        condition: Condition::default(),
        ttl: Ttl::Unset,
        bytes_max,
    }
}

pub fn add(key: &str, by: i64) -> Command {
    Command::Add { key: key.into(), by, condition: Condition::default(), ttl: Ttl::Unset }
}

pub fn delete_prefix(prefix: &str) -> Command {
    Command::DeletePrefix { prefix: prefix.into() }
}

pub fn expire(keys: &[(&str, u64)]) -> Command {
    Command::Expire {
        keys: keys.iter().map(|(key, revision)| ((*key).into(), Index(*revision))).collect(),
        due_by: None,
    }
}

pub fn renewal(target: RenewalTarget, ttl_ms: u64) -> Command {
    Command::Renew(Box::new(Renewal { target, ttl_ms: Some(ttl_ms) }))
}

pub fn renew(key: &str, ttl_ms: u64) -> Command {
    renewal(RenewalTarget::Key { key: key.into(), condition: Condition::default() }, ttl_ms)
}

pub fn renew_prefix(prefix: &str, ttl_ms: u64) -> Command {
    renewal(RenewalTarget::Prefix { prefix: prefix.into() }, ttl_ms)
}

/// Each key comes with the index of its last renewal in the log.
pub fn expire_leases(keys: &[(&str, u64)]) -> Command {
    let keys = keys.iter().map(|(key, entry)| ((*key).into(), Index(*entry))).collect();
    Command::ExpireLeases { keys }
}

/// `?if_absent` with the longest wait.
pub fn lock(key: &str, value: &str) -> Acquisition {
    Acquisition {
        key: key.into(),
        value: value.into(),
        content_type: None,
        ttl_ms: None,
        if_absent: true,
        slots: None,
        wait_ms: Some(WAIT_MS_MAX),
    }
}

/// `?slots` with the longest wait.
pub fn slot(key: &str, value: &str, slots: u32) -> Acquisition {
    Acquisition { if_absent: false, slots: Some(slots), ..lock(key, value) }
}

pub fn acquire(acquisition: Acquisition) -> Command {
    Command::Acquire(Box::new(acquisition))
}

/// Whether a write of this command may have an idempotency key.
pub fn takes_idempotency_key(command: &Command) -> bool {
    !command.is_internal() && !matches!(command, Command::Renew(_))
}

/// Stores the token whose text is `token`.
pub fn put_token(name: &str, token: &str, write: &[&str], replace: bool) -> Command {
    let (sha256, write) =
        (TokenHash::of(token.as_bytes()).0, write.iter().map(ToString::to_string).collect());
    let token = StoredToken { name: name.into(), sha256, read: Vec::new(), write };
    Command::Token(Box::new(TokenChange::Put { token, replace }))
}

/// Lets a token write the prefix `new`, if its only right is to write `old`.
pub fn swap_rights(name: &str, old: &str, new: &str) -> Command {
    let writing = |prefix: &str| StoredRights { read: Vec::new(), write: vec![prefix.into()] };
    let change = TokenChange::SwapRights { name: name.into(), expected: writing(old), new: writing(new) };
    Command::Token(Box::new(change))
}

pub fn remove_token(name: &str) -> Command {
    Command::Token(Box::new(TokenChange::Remove { name: name.into() }))
}

/// A transaction without `otherwise`.
pub fn when(conditions: Vec<(&str, Requirement)>, then: Vec<Operation>) -> Command {
    let conditions = conditions.into_iter().map(|(key, requirement)| (key.into(), requirement)).collect();
    Command::Transaction(Transaction { conditions, then, otherwise: None })
}

pub fn op_put(key: &str, value: &str) -> Operation {
    Operation::Put { key: key.into(), value: value.into(), content_type: None, ttl: Ttl::Unset }
}

pub fn op_delete(key: &str) -> Operation {
    Operation::Delete { key: key.into() }
}

pub fn op_get(key: &str) -> Operation {
    Operation::Get { key: key.into() }
}

pub fn revisions(list: &[u64]) -> Option<Matcher> {
    Some(Matcher::Revisions(list.iter().copied().map(Index).collect()))
}

pub fn forget(key: &str) -> Command {
    Command::Forget { key: key.into(), condition: Condition::default() }
}

/// A put that keeps the key's time to live.
pub fn put_keeping_ttl(key: &str, value: &str) -> Command {
    let condition = Condition::default();
    Command::Put {
        key: key.into(),
        value: value.as_bytes().into(),
        content_type: None,
        condition,
        ttl: Ttl::Keep,
    }
}

pub fn op_delete_prefix(prefix: &str) -> Operation {
    Operation::DeletePrefix { prefix: prefix.into() }
}

pub fn unchanged(revision: u64, count: u64) -> Requirement {
    Requirement::PrefixUnchanged { revision: Index(revision), count }
}
