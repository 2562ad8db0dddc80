//! The token in an `Authorization` header, and its hash.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::common::secrets::TokenHash;

/// Longest credentials that a connection caches, in bytes. Longer credentials are hashed each time, so that a
/// connection keeps little memory.
const KEPT_BYTES_MAX: usize = 256;

/// Caches the last credentials of a connection, with the hash of their token. Clients repeat them in each request, and
/// hashing them again would take a twentieth of a read's time on a processor without SHA-256 instructions.
#[derive(Default)]
pub(crate) struct LastToken(Option<(Box<[u8]>, TokenHash)>);

impl LastToken {
    /// The hash of the token in these credentials, if they have one in a valid form.
    pub(super) fn hash_of(&mut self, credentials: &[u8]) -> Option<TokenHash> {
        if let Some((last, hash)) = &self.0
            && are_equal(last, credentials)
        {
            return Some(*hash);
        }

        let hash = TokenHash::of(&token_in(credentials)?);
        if credentials.len() <= KEPT_BYTES_MAX {
            self.0 = Some((credentials.into(), hash));
        }
        Some(hash)
    }
}

impl fmt::Debug for LastToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LastToken").finish_non_exhaustive()
    }
}

/// Compares two credentials in a time that does not show where they differ. Behind a proxy, several clients share a
/// connection, so the timing could otherwise reveal one client's token to another.
fn are_equal(one: &[u8], other: &[u8]) -> bool {
    let differences = one.iter().zip(other).fold(0, |bits, (one, other)| bits | (one ^ other));
    std::hint::black_box(differences) == 0 && one.len() == other.len()
}

/// Extracts the token from `Bearer TOKEN` (RFC 6750), or from the password of `Basic` with any user name (RFC
/// 7617).
fn token_in(credentials: &[u8]) -> Option<Vec<u8>> {
    let space = credentials.iter().position(|byte| *byte == b' ')?;
    let scheme = &credentials[..space];
    let rest = credentials[space..].trim_ascii();
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some(rest.to_vec());
    }
    if !scheme.eq_ignore_ascii_case(b"basic") {
        return None;
    }

    let pair = STANDARD.decode(rest).ok()?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    // A token that is pasted from a terminal often has a space beside it.
    Some(pair[colon + 1..].trim_ascii().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_of_a_connection_has_its_own_token() {
        let mut last = LastToken::default();
        for token in ["abc", "abc", "abd", "ab", "abd", &"long".repeat(100), "abd"] {
            let hash = last.hash_of(format!("Bearer {token}").as_bytes());
            assert!(hash == Some(TokenHash::of(token.as_bytes())), "{token}");
        }
        assert!(last.hash_of(b"Other abd").is_none());
    }

    #[test]
    fn spaces_around_a_password_are_no_part_of_the_token() {
        let credentials = format!("Basic {}", STANDARD.encode("alice: abc \n"));
        assert_eq!(token_in(credentials.as_bytes()), Some(b"abc".to_vec()));
    }
}
