//! One secret, and the keys that are derived from it.

use std::fmt;

use hkdf::Hkdf;
use sha2::Sha256;

use crate::common::util::entropy::entropy;

/// Length of a secret in bytes.
const SECRET_BYTES: usize = 32;
/// The minimum number of distinct digits in a secret. Invented secrets use few digits. A random secret has fewer only
/// once in 10^18 times.
const DIGITS_MIN: usize = 8;

/// 256 random bits that only the nodes of one cluster know.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub(super) [u8; SECRET_BYTES]);

/// Identifies a secret without revealing it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SecretId(pub [u8; 8]);

impl Secret {
    /// Generates a secret.
    #[must_use]
    pub fn random() -> Secret {
        let mut bytes = [0; SECRET_BYTES];
        for part in bytes.chunks_mut(16) {
            part.copy_from_slice(&entropy().to_ne_bytes());
        }
        Secret(bytes)
    }

    /// Parses 64 hexadecimal digits. `None` for any other text, and for digits that do not look random.
    #[must_use]
    pub fn parse(text: &str) -> Option<Secret> {
        let text = text.to_ascii_lowercase();
        let different = ('0'..='9').chain('a'..='f').filter(|digit| text.contains(*digit)).count();
        if different < DIGITS_MIN {
            return None;
        }
        digits(&text).map(Secret)
    }

    /// The text that [`Secret::parse`] accepts.
    #[must_use]
    pub fn to_text(&self) -> String {
        hexadecimal(&self.0)
    }

    /// The secret's ID in peer handshakes and in the log.
    #[must_use]
    pub fn id(&self) -> SecretId {
        SecretId(self.derive("id 1"))
    }

    /// The pre-shared key for connections between nodes.
    #[must_use]
    pub(crate) fn peer_key(&self) -> [u8; 32] {
        self.derive("peers 1")
    }

    /// Derives the key for one purpose. A derived key reveals neither the secret nor any other key (RFC
    /// 5869).
    pub(super) fn derive<const BYTES: usize>(&self, purpose: &str) -> [u8; BYTES] {
        let mut key = [0; BYTES];
        let hkdf = Hkdf::<Sha256>::new(Some(b"keva"), &self.0);
        hkdf.expand(purpose.as_bytes(), &mut key).expect("keys are much shorter than 255 hashes");
        key
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({})", self.id())
    }
}

/// The first four bytes, which are enough to tell secrets apart.
impl fmt::Display for SecretId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hexadecimal(&self.0[..4]))
    }
}

pub(super) fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes 64 hexadecimal digits.
pub(super) fn digits(text: &str) -> Option<[u8; 32]> {
    let digits: Vec<u32> = text.chars().map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
    if digits.len() != 64 {
        return None;
    }

    let mut bytes = [0; 32];
    for (byte, pair) in bytes.iter_mut().zip(digits.chunks(2)) {
        *byte = (pair[0] * 16 + pair[1]) as u8;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Other nodes and later versions must derive the same keys. Computed with Python's `hmac`.
    #[test]
    fn keys_are_what_every_node_derives() {
        let secret = Secret::parse("000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f")
            .expect("64 digits");
        assert_eq!(secret.id().to_string(), "747012f3");
        assert_eq!(
            hexadecimal(&secret.peer_key()),
            "53aa1cce0cd78a6b5d765f0622c6c9907c5000aed708ff15cba7984339a541a5"
        );
        assert_eq!(format!("{secret:?}"), "Secret(747012f3)", "nothing of it in any message");
    }

    #[test]
    fn only_random_digits_are_a_secret() {
        let secret = Secret::random();
        assert_eq!(Secret::parse(&secret.to_text()), Some(secret.clone()));
        assert_eq!(Secret::parse(&secret.to_text().to_uppercase()), Some(secret.clone()));
        assert_ne!(Secret::random(), secret);
        assert!(Secret::parse(&"ABCDEF01".repeat(8)).is_some(), "eight different digits are enough");
        let text = secret.to_text();
        for text in [
            &"0".repeat(64),
            &"0123456".repeat(10)[..64],
            "correct horse battery staple",
            "",
            &text[1..],
            &format!("{text}0"),
            &format!("+{}", &text[1..]),
        ] {
            assert_eq!(Secret::parse(text), None, "{text}");
        }
    }
}
