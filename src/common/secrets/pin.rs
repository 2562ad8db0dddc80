//! Public key pinning: a client identifies a server by its key, whatever its certificate says.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};

/// The SHA-256 of public data in base64. Web pages use it to allow their inline scripts and styles.
#[must_use]
pub(crate) fn sha256_base64(bytes: &[u8]) -> String {
    STANDARD.encode(Sha256::digest(bytes))
}

/// The SHA-256 of a server's public key (RFC 7469, section 2.4).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pin([u8; 32]);

impl Pin {
    /// The pin of a public key in the form that certificates use (SubjectPublicKeyInfo).
    #[must_use]
    pub fn of(public_key_info: &[u8]) -> Pin {
        Pin(Sha256::digest(public_key_info).into())
    }

    /// Parses one pin in the format of curl's `pinnedpubkey`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Pin> {
        Pin::from_base64(text.strip_prefix("sha256//")?)
    }

    pub(super) fn from_base64(encoded: &str) -> Option<Pin> {
        let bytes = STANDARD.decode(encoded).ok()?;
        let hash = bytes.try_into().ok()?;
        Some(Pin(hash))
    }

    pub(super) fn to_base64(self) -> String {
        STANDARD.encode(self.0)
    }
}

/// The format of curl's `pinnedpubkey`.
impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256//{}", self.to_base64())
    }
}
