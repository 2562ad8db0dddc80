//! The certificate of a cluster's certificate authority (CA), as an access file holds it.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::common::secrets::pin::Pin;

/// The CA of one secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Authority {
    /// The pin (key hash) of the nodes whose certificates this CA signs. An access file keeps a CA only while it has
    /// this pin, so a CA that is outdated after a rotation of the secret is dropped.
    pub(super) pin: Pin,
    /// The certificate, as DER.
    pub(super) certificate: Vec<u8>,
}

impl Authority {
    /// Parses what `Display` writes.
    pub(super) fn parse(text: &str) -> Option<Authority> {
        let (pin, certificate) = text.split_once(' ')?;
        let pin = Pin::from_base64(pin)?;
        let certificate = BASE64.decode(certificate.trim()).ok()?;
        Some(Authority { pin, certificate })
    }

    /// The certificate as PEM.
    #[must_use]
    pub(crate) fn to_pem(&self) -> String {
        pem("CERTIFICATE", &self.certificate)
    }
}

/// Formats the CA for an access file. The pin has no `sha256//` here, because scripts count the pins of a file by that
/// text.
impl fmt::Display for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.pin.to_base64(), BASE64.encode(&self.certificate))
    }
}

/// Encodes DER as PEM (RFC 7468).
pub(super) fn pem(label: &str, der: &[u8]) -> String {
    let text = BASE64.encode(der);
    let lines = text.as_bytes().chunks(64).map(|line| String::from_utf8_lossy(line) + "\n");
    format!("-----BEGIN {label}-----\n{}-----END {label}-----\n", lines.collect::<String>())
}
