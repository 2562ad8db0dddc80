//! The fields of a certificate that rustls does not expose: its dates and its common name (RFC 5280, section
//! 4.1). Nothing here checks a signature.

use der::asn1::{AnyRef, GeneralizedTime, ObjectIdentifier, UtcTime};
use der::{Decode as _, Reader as _, SliceReader, Tag, TagNumber, Tagged as _};

use crate::common::secrets::validity::Validity;

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const ALTERNATIVE_NAMES: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.17");
const EXTENSIONS: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(3) };

/// A certificate of version 3, the only one that rustls accepts. Each field is decoded when it is needed.
pub(super) struct Certificate<'a> {
    validity: AnyRef<'a>,
    subject: AnyRef<'a>,
    extensions: Option<AnyRef<'a>>,
}

impl<'a> Certificate<'a> {
    /// Parses a certificate. `None` if it is not of version 3, or not in DER.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Certificate<'a>> {
        let certificate = AnyRef::from_der(bytes).ok()?;
        let [signed_part, _algorithm, _signature] = children(certificate)?[..] else { return None };

        let fields = children(signed_part)?;
        let [_version, _serial, _algorithm, _issuer, validity, subject, _key, ref optional @ ..] = fields[..]
        else {
            return None;
        };
        let extensions = optional.iter().copied().find(|field| field.tag() == EXTENSIONS);
        Some(Certificate { validity, subject, extensions })
    }

    /// The validity period. `None` if a date is malformed, or before 1970.
    pub(super) fn validity(&self) -> Option<Validity> {
        let [not_before, not_after] = children(self.validity)?[..] else { return None };
        Some(Validity { begins: seconds(not_before)?, ends: seconds(not_after)? })
    }

    /// The host name of a certificate from `openssl req -subj /CN=host1`: its common name.
    /// `None` if the certificate has alternative names, because then only those count (RFC 6125, section
    /// 6.4.4).
    pub(super) fn legacy_host_name(&self) -> Option<&'a [u8]> {
        if self.extension_ids()?.contains(&ALTERNATIVE_NAMES) {
            return None;
        }
        self.common_name()
    }

    /// The last common name in the certificate's subject.
    pub(super) fn common_name(&self) -> Option<&'a [u8]> {
        let mut name = None;
        for attributes in children(self.subject)? {
            for attribute in children(attributes)? {
                // `der` does not know every type of string that other attributes may have.
                let Some(parts) = children(attribute) else { continue };
                let [id, value] = parts[..] else { return None };
                if id.decode_as() == Ok(COMMON_NAME) {
                    name = Some(value.value());
                }
            }
        }
        name
    }

    /// The IDs of the certificate's extensions. `None` if the extensions are malformed.
    fn extension_ids(&self) -> Option<Vec<ObjectIdentifier>> {
        let Some(extensions) = self.extensions else { return Some(Vec::new()) };
        let [list] = children(extensions)?[..] else { return None };

        let mut ids = Vec::new();
        for extension in children(list)? {
            let parts = children(extension)?;
            // An identifier that cannot be decoded, for example a very long one, is none that matters here.
            if let Ok(id) = parts.first()?.decode_as() {
                ids.push(id);
            }
        }
        Some(ids)
    }
}

/// The values in a sequence, a set or an explicit tag.
fn children(parent: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(parent.value()).ok()?;
    let mut children = Vec::new();
    while !reader.is_finished() {
        let child = reader.decode().ok()?;
        children.push(child);
    }
    Some(children)
}

/// A date in seconds since 1970. Dates from 2050 on have another type.
fn seconds(time: AnyRef<'_>) -> Option<u64> {
    let since_1970 = match time.tag() {
        Tag::UtcTime => time.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        _ => time.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    Some(since_1970.as_secs())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, Issuer, KeyPair, date_time_ymd};

    use super::*;

    fn named(attribute: DnType, name: &str) -> CertificateParams {
        let mut certificate = CertificateParams::default();
        certificate.distinguished_name = DistinguishedName::new();
        certificate.distinguished_name.push(attribute, name);
        certificate
    }

    fn signed(certificate: &CertificateParams) -> Vec<u8> {
        let issuer_key = KeyPair::generate().unwrap();
        let issuer = Issuer::new(named(DnType::CommonName, "issuer"), issuer_key);
        let key = KeyPair::generate().unwrap();
        certificate.signed_by(&key, &issuer).unwrap().der().to_vec()
    }

    #[test]
    fn both_types_of_dates_are_read() {
        let mut certificate = named(DnType::CommonName, "host1");
        certificate.not_before = date_time_ymd(1970, 1, 1);
        certificate.not_after = date_time_ymd(9999, 12, 31);

        let validity = Certificate::parse(&signed(&certificate)).unwrap().validity();
        assert_eq!(validity, Some(Validity { begins: 0, ends: 253_402_214_400 }));
    }

    #[test]
    fn the_host_name_is_the_subjects_and_never_the_issuers() {
        let with_name = signed(&named(DnType::CommonName, "host1"));
        assert_eq!(Certificate::parse(&with_name).unwrap().legacy_host_name(), Some(&b"host1"[..]));

        let without_name = signed(&named(DnType::OrganizationName, "host1"));
        assert_eq!(Certificate::parse(&without_name).unwrap().legacy_host_name(), None);
    }

    #[test]
    fn an_attribute_of_a_rare_type_does_not_hide_the_host_name() {
        let mut certificate = named(DnType::CommonName, "host1");
        let rare = DnValue::UniversalString("home".try_into().unwrap());
        certificate.distinguished_name.push(DnType::OrganizationName, rare);

        let bytes = signed(&certificate);
        assert_eq!(Certificate::parse(&bytes).unwrap().legacy_host_name(), Some(&b"host1"[..]));
    }

    #[test]
    fn a_truncated_certificate_is_refused() {
        let bytes = signed(&named(DnType::CommonName, "host1"));
        for end in 0..bytes.len() {
            assert!(Certificate::parse(&bytes[..end]).is_none(), "{end}");
        }
    }
}
