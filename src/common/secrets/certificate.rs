//! The certificates that a node generates for itself.
//!
//! Their keys are derived from the cluster's secret, so they are the same on all nodes and after every
//! restart. A client that knows the CA or the server's public key can therefore verify every node
//! permanently. The certificates are generated at each start, and need no clock.

use std::time::Duration;

use p256::SecretKey;
use p256::elliptic_curve::sec1::ToSec1Point as _;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData as _, SerialNumber, date_time_ymd,
};

use crate::common::secrets::authority::{Authority, pem};
use crate::common::secrets::pin::Pin;
use crate::common::secrets::secret::Secret;
use crate::common::util::entropy::entropy;

/// The bytes before the private part and before the public part of a P-256 key in PKCS #8 (RFC 5958, RFC
/// 5915).
const BEFORE_PRIVATE: &[u8] =
    b"\x30\x81\x87\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\
    \x3d\x03\x01\x07\x04\x6d\x30\x6b\x02\x01\x01\x04\x20";
const BEFORE_PUBLIC: &[u8] = b"\xa1\x44\x03\x42\x00";

/// The common name in each certificate that a node makes for itself.
pub(super) const NODE_NAME: &str = "Keva node";

/// The pin of the public key that all nodes with this secret use.
#[must_use]
pub fn pin(secret: &Secret) -> Pin {
    Pin::of(&key(secret, SERVER).subject_public_key_info())
}

/// The CA that signs the nodes' certificates.
pub(super) fn signed_authority(secret: &Secret) -> Authority {
    let authority_key = key(secret, AUTHORITY);
    let certificate = authority(secret).self_signed(&authority_key).expect(CAN_SIGN);
    Authority { pin: pin(secret), certificate: certificate.der().to_vec() }
}

/// The certificate of that CA, as PEM.
#[must_use]
pub fn authority_pem(secret: &Secret) -> String {
    signed_authority(secret).to_pem()
}

/// Generates a certificate for these names and addresses. Returns it and its key, both as PEM.
#[must_use]
pub fn server_certificate(secret: &Secret, names: Vec<String>) -> (String, String) {
    // A certificate cannot hold empty or non-ASCII names, and clients cannot request them.
    let names: Vec<String> = names.into_iter().filter(|name| !name.is_empty() && name.is_ascii()).collect();
    let named = CertificateParams::new(names).expect("the names are ASCII");
    let mut certificate = without_expiry(named, NODE_NAME.into());
    certificate.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    certificate.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    certificate.use_authority_key_identifier_extension = true;

    let issuer = Issuer::new(authority(secret), key(secret, AUTHORITY));
    let server_key = key(secret, SERVER);
    let signed = certificate.signed_by(&server_key, &issuer).expect(CAN_SIGN);
    (pem("CERTIFICATE", signed.der()), pem("PRIVATE KEY", &server_key.serialize_der()))
}

/// The purposes for which the two keys are derived from the secret.
const AUTHORITY: &str = "tls authority 1";
const SERVER: &str = "tls server 1";
const CAN_SIGN: &str = "a P-256 key can sign";

fn authority(secret: &Secret) -> CertificateParams {
    // The secret's ID distinguishes the CAs of different clusters.
    let name = format!("Keva cluster {}", secret.id());
    let mut authority = without_expiry(CertificateParams::default(), name);
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    authority
}

/// Makes a certificate valid from 1970, where hosts without a clock start, with no expiry (RFC 5280, section
/// 4.1.2.5).
fn without_expiry(mut certificate: CertificateParams, name: String) -> CertificateParams {
    certificate.not_before = date_time_ymd(1970, 1, 1);
    certificate.not_after = date_time_ymd(9999, 12, 31) + Duration::from_secs(24 * 60 * 60 - 1);
    certificate.distinguished_name.push(DnType::CommonName, name);
    // Browsers refuse two certificates with the same serial number.
    let serial_number = entropy().to_be_bytes();
    certificate.serial_number = Some(SerialNumber::from_slice(&serial_number));
    certificate
}

fn key(secret: &Secret, purpose: &str) -> KeyPair {
    let derived = secret.derive::<32>(purpose);
    let Ok(key) = SecretKey::from_slice(&derived) else {
        // One value in 2^32 is not a valid key.
        return key(secret, &format!("{purpose}'"));
    };
    let public = key.public_key().to_sec1_point(false);
    let document = [BEFORE_PRIVATE, key.to_bytes().as_slice(), BEFORE_PUBLIC, public.as_bytes()].concat();
    KeyPair::try_from(document).expect("both halves belong together")
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    fn secret(digits: &str) -> Secret {
        Secret::parse(&digits.repeat(4)).expect("64 digits")
    }

    /// Other nodes and later versions must derive the same keys. Computed with Python's `hmac` and
    /// `openssl ec`.
    #[test]
    fn the_pins_are_what_every_node_has() {
        let cluster = secret("0123456789abcdef");
        assert_eq!(pin(&cluster).to_string(), "sha256//mTrmvLOw88ecjdk0RMJCkXLt9oVtN32QtD/TyG0vD8o=");
        let authority = Pin::of(&key(&cluster, AUTHORITY).subject_public_key_info());
        assert_eq!(authority.to_string(), "sha256//hkKhszbDMGaxpDYFPduoMDw6ddhaY7o5iU5veGICl1c=");
        assert_ne!(pin(&cluster), pin(&secret("0123456789abcdee")));
    }

    /// Strict clients check the key usage and the issuer's key. Browsers refuse duplicate serial numbers.
    #[test]
    fn certificates_say_what_they_are_for() {
        let secret = secret("0123456789abcdef");
        let der = |text: &str| {
            let lines: String = text.lines().filter(|line| !line.starts_with('-')).collect();
            STANDARD.decode(lines).expect("PEM")
        };
        let find = |der: &[u8], part: &[u8]| der.windows(part.len()).position(|window| window == part);
        let authority = der(&authority_pem(&secret));
        // The CA may sign certificates, but not those of other CAs (RFC 5280, sections 4.2.1.3 and 4.2.1.9).
        for part in [&b"\x30\x06\x01\x01\xff\x02\x01\x00"[..], b"\x04\x04\x03\x02\x01\x06"] {
            assert!(find(&authority, part).is_some(), "{part:x?}");
        }
        let numbers = [(); 2].map(|()| {
            let (certificate, _) = server_certificate(&secret, vec![String::new()]);
            let node = der(&certificate);
            // The authority's key, and the purposes `digitalSignature` and `id-kp-serverAuth`.
            for part in
                [&b"\x55\x1d\x23"[..], b"\x04\x04\x03\x02\x07\x80", b"\x2b\x06\x01\x05\x05\x07\x03\x01"]
            {
                assert!(find(&node, part).is_some(), "{part:x?}");
            }
            assert_eq!(find(&node, b"\x30\x02\x82\x00"), None, "an empty name");
            // The serial number follows the version, which is 3.
            let start = find(&node, b"\xa0\x03\x02\x01\x02\x02").expect("it has a version") + 6;
            let length = usize::from(node[start]);
            node[start..=start + length].to_vec()
        });
        assert_ne!(numbers[0], numbers[1]);
    }
}
