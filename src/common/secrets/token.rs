//! Bearer tokens for clients, and the hashes by which nodes recognize them.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest as _, Sha256};

use crate::common::secrets::secret::{Secret, digits, hexadecimal};
use crate::common::util::credentials::TOKEN_PREFIX;

/// 256 random bits for one client, as text. They cannot be guessed, so nodes need no rate limit or slow hash.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

/// The SHA-256 of a token. It is not secret, because the token cannot be computed from it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenHash(pub [u8; 32]);

impl Token {
    /// Generates a token.
    #[must_use]
    pub fn random() -> Token {
        Token::new(Secret::random().0)
    }

    /// The token with all rights on every node that has this secret.
    #[must_use]
    pub fn root(secret: &Secret) -> Token {
        Token::new(secret.derive("root token 1"))
    }

    /// The token that proves possession of the secret. It counts as root, cannot be removed, and is never
    /// written to a file.
    #[must_use]
    pub(crate) fn of_secret(secret: &Secret) -> Token {
        Token::new(secret.derive("secret token 1"))
    }

    fn new(bits: [u8; 32]) -> Token {
        Token(format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(bits)))
    }

    /// Parses a client's token. `None` if it cannot be sent in a header.
    pub(super) fn parse(text: &str) -> Option<Token> {
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        Some(Token(text.to_owned()))
    }

    /// Whether it looks like a token that Keva has generated.
    pub(crate) fn is_of_keva(&self) -> bool {
        self.0.starts_with(TOKEN_PREFIX)
    }

    /// The text that clients send.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The hash that nodes store.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        TokenHash::of(self.0.as_bytes())
    }
}

impl TokenHash {
    /// Hashes the token that a client sent.
    #[must_use]
    pub fn of(token: &[u8]) -> TokenHash {
        TokenHash(Sha256::digest(token).into())
    }

    /// Parses 64 hexadecimal digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<TokenHash> {
        digits(text).map(TokenHash)
    }
}

/// Never prints the token.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hexadecimal(&self.0))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Existing credentials files must work with every later version. Computed with Python's `hmac`.
    #[test]
    fn the_root_token_is_what_every_node_knows() {
        let secret = Secret::parse(&"0123456789abcdef".repeat(4)).expect("64 digits");
        let token = Token::root(&secret);
        assert_eq!(token.as_str(), "keva_7AxUZHZan9yqgjpmhXPKwzQt405VJmi64Ga4v9EwUcs");
        assert_eq!(format!("{token:?}"), "Token", "nothing of it in any message");
    }
}
