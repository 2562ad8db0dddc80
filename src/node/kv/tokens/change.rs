//! The changes of stored tokens, and their form in the log.

use serde::{Deserialize, Serialize};

use crate::common::limits::levels::{
    CONDITIONAL_RIGHTS_LEVEL, RIGHTS_LEVEL, TOKEN_LIMITS_LEVEL, TOKENS_LEVEL,
};
use crate::node::kv::token_limits::LimitsChange;
use crate::node::kv::tokens::stored::{ROOT, StoredRights, StoredToken, are_valid_rights, is_valid_name};

/// The hash that marks a logged `Put` as a [`TokenChange::SetRights`]. No token may have it.
const STORED_HASH: [u8; 32] = *b"the hash that the cluster stores";

/// A change to the stored tokens.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "LoggedChange", into = "LoggedChange")]
pub enum TokenChange {
    /// Add a token, or set the rights of the one with this name and hash.
    Put {
        /// The token.
        token: StoredToken,
        /// Whether a stored token with this name and another hash may be replaced.
        replace: bool,
    },
    /// Set the rights of an existing token. This change does not carry the token's hash, so it cannot bring back a
    /// token that was removed in the meantime.
    SetRights {
        /// The token's name.
        name: String,
        /// Prefixes that may be read.
        read: Vec<String>,
        /// Prefixes that may be read and written.
        write: Vec<String>,
    },
    /// Set the rights of an existing token, but only if it still has the expected ones (compare-and-swap).
    SwapRights {
        /// The token's name.
        name: String,
        /// The rights that the token must have, in the same order.
        expected: StoredRights,
        /// The rights that it gets.
        new: StoredRights,
    },
    /// Remove a token.
    Remove {
        /// Its name.
        name: String,
    },
    /// Like [`TokenChange::Put`], and change the token's limits in the same step.
    PutWithLimits {
        /// The token.
        token: StoredToken,
        /// Whether a stored token with this name and another hash may be replaced.
        replace: bool,
        /// The change of its limits.
        limits: LimitsChange,
    },
    /// Change the limits of an existing token.
    SetLimits {
        /// The token's name.
        name: String,
        /// The rights that it gets in the same step. `None`: they stay.
        rights: Option<StoredRights>,
        /// The change of its limits.
        limits: LimitsChange,
    },
}

/// A [`TokenChange`] as the log has it. A change of rights is a `Put` with [`STORED_HASH`].
#[derive(Serialize, Deserialize)]
enum LoggedChange {
    Put { token: StoredToken, replace: bool },
    Remove { name: String },
    SwapRights { name: String, expected: StoredRights, new: StoredRights },
    PutWithLimits { token: StoredToken, replace: bool, limits: LimitsChange },
    SetLimits { name: String, rights: Option<StoredRights>, limits: LimitsChange },
}

impl From<TokenChange> for LoggedChange {
    fn from(change: TokenChange) -> LoggedChange {
        match change {
            TokenChange::Put { token, replace } => LoggedChange::Put { token, replace },
            TokenChange::SetRights { name, read, write } => {
                let token = StoredToken { name, sha256: STORED_HASH, read, write };
                LoggedChange::Put { token, replace: false }
            }
            TokenChange::SwapRights { name, expected, new } => {
                LoggedChange::SwapRights { name, expected, new }
            }
            TokenChange::Remove { name } => LoggedChange::Remove { name },
            TokenChange::PutWithLimits { token, replace, limits } => {
                LoggedChange::PutWithLimits { token, replace, limits }
            }
            TokenChange::SetLimits { name, rights, limits } => {
                LoggedChange::SetLimits { name, rights, limits }
            }
        }
    }
}

impl From<LoggedChange> for TokenChange {
    fn from(logged: LoggedChange) -> TokenChange {
        match logged {
            LoggedChange::Put { token: StoredToken { name, sha256: STORED_HASH, read, write }, .. } => {
                TokenChange::SetRights { name, read, write }
            }
            LoggedChange::Put { token, replace } => TokenChange::Put { token, replace },
            LoggedChange::SwapRights { name, expected, new } => {
                TokenChange::SwapRights { name, expected, new }
            }
            LoggedChange::Remove { name } => TokenChange::Remove { name },
            LoggedChange::PutWithLimits { token, replace, limits } => {
                TokenChange::PutWithLimits { token, replace, limits }
            }
            LoggedChange::SetLimits { name, rights, limits } => {
                TokenChange::SetLimits { name, rights, limits }
            }
        }
    }
}

impl TokenChange {
    /// Adds a token or replaces it, in the oldest form that can hold `limits`.
    #[must_use]
    pub fn put(token: StoredToken, replace: bool, limits: LimitsChange) -> TokenChange {
        if limits.is_empty() {
            TokenChange::Put { token, replace }
        } else {
            TokenChange::PutWithLimits { token, replace, limits }
        }
    }

    /// The name of the token.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            TokenChange::Put { token, .. } | TokenChange::PutWithLimits { token, .. } => &token.name,
            TokenChange::SetRights { name, .. }
            | TokenChange::SwapRights { name, .. }
            | TokenChange::SetLimits { name, .. }
            | TokenChange::Remove { name } => name,
        }
    }

    /// The format level that a cluster needs for this change.
    pub(in crate::node::kv) fn level(&self) -> u16 {
        match self {
            TokenChange::SetRights { .. } => RIGHTS_LEVEL,
            TokenChange::SwapRights { .. } => CONDITIONAL_RIGHTS_LEVEL,
            TokenChange::Put { .. } | TokenChange::Remove { .. } => TOKENS_LEVEL,
            TokenChange::PutWithLimits { .. } | TokenChange::SetLimits { .. } => TOKEN_LIMITS_LEVEL,
        }
    }

    pub(in crate::node::kv) fn is_valid(&self) -> bool {
        match self {
            // The log would give this hash back as another change.
            TokenChange::Put { token, .. } => token.is_valid() && token.sha256 != STORED_HASH,
            TokenChange::SetRights { name, read, write } => are_valid_rights(name, read, write),
            TokenChange::SwapRights { name, expected, new } => {
                are_valid_rights(name, &expected.read, &expected.write)
                    && are_valid_rights(name, &new.read, &new.write)
            }
            TokenChange::Remove { name } => is_valid_name(name) && name != ROOT,
            TokenChange::PutWithLimits { token, limits, .. } => {
                token.is_valid() && token.sha256 != STORED_HASH && token.name != ROOT && limits.is_valid()
            }
            TokenChange::SetLimits { name, rights, limits } => {
                let has_valid_rights =
                    rights.as_ref().is_none_or(|new| are_valid_rights(name, &new.read, &new.write));
                is_valid_name(name) && name != ROOT && has_valid_rights && limits.is_valid()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::pack::{pack, unpack_compact};

    #[test]
    fn a_change_of_rights_keeps_its_bytes() {
        let change = TokenChange::SetRights { name: "web".into(), read: vec!["a".into()], write: Vec::new() };
        let bytes = b"\x81\xa3Put\x92\x94\xa3web\xc4\x20the hash that the cluster stores\x91\xa1a\x90\xc2";
        assert_eq!(pack(&change), bytes);
        assert_eq!(unpack_compact(bytes).unwrap(), Some(change));
    }

    #[test]
    fn a_swap_of_rights_keeps_its_bytes() {
        let expected = StoredRights { read: vec!["a".into()], write: Vec::new() };
        let new = StoredRights { read: Vec::new(), write: vec!["b".into()] };
        let change = TokenChange::SwapRights { name: "web".into(), expected, new };
        let bytes = b"\x81\xaaSwapRights\x93\xa3web\x92\x91\xa1a\x90\x92\x90\x91\xa1b";
        assert_eq!(pack(&change), bytes);
        assert_eq!(unpack_compact(bytes).unwrap(), Some(change));
    }

    #[test]
    fn no_token_may_have_the_hash_that_marks_a_change_of_rights() {
        let token =
            StoredToken { name: "web".into(), sha256: STORED_HASH, read: Vec::new(), write: Vec::new() };
        assert!(!TokenChange::Put { token, replace: false }.is_valid());
    }
}
