//! TLS between clients and nodes: the server configuration, and how clients verify nodes.
//!
//! Sessions are never resumed. A full handshake costs a node only 0.2 ms, and this avoids keeping session
//! state.

use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::{io, iter};

use rustls::CertificateError::{ExpiredContext, NotValidForNameContext, NotValidYetContext};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::{
    CertificateError, CipherSuite, ClientConfig, ClientConnection, DigitallySignedStruct, Error, OtherError,
    RootCertStore, SignatureScheme, StreamOwned,
};
pub(crate) use rustls::{ServerConfig, ServerConnection};

use crate::common::os::files::AUTHORITIES_FILES;
use crate::common::secrets::certificate::NODE_NAME;
use crate::common::secrets::pem_file::{read_certificates, read_key};
use crate::common::secrets::pin::Pin;
use crate::common::secrets::validity::Validity;
use crate::common::secrets::x509::Certificate;

/// A blocking TLS connection to a node.
pub(crate) type ClientStream = StreamOwned<ClientConnection, TcpStream>;

const MISMATCH: &str = "the key does not belong to the first certificate in the file; put the node's own \
     certificate first, and use its key";
/// Advice that lists the supported certificates and keys.
const USABLE: &str = "use a certificate of X.509 version 3 with an RSA key of 2048 to 4096 bits, a P-256, \
     P-384 or Ed25519 key";
/// Advice for a node whose certificate is not signed by a trusted CA.
const NAME_AUTHORITY: &str = "give --access-file, or save the output of keva ca and set SSL_CERT_FILE to \
     that file; if the node has a certificate_file, use its CA instead, and check that the node's file has the full \
     chain, with the intermediate certificates";
/// Advice for a certificate that claims to be a CA, as those from `openssl req -x509` do.
const NOT_A_CA: &str = "its certificate claims to be a CA; if it has signed itself, set SSL_CERT_FILE to a copy of it. \
     Otherwise issue it again with CA:FALSE";
/// Advice for a certificate whose issuer only has the name of a trusted CA.
const OTHER_AUTHORITY: &str = "another CA with the same name has signed it; get the current CA, as with keva ca after \
     a rotation, or give --access-file. If it is the right CA, check that an RSA key has 2048 to 8192 bits";
/// Advice for a certificate that no setting of the client can make acceptable.
const REISSUE: &str = "give the node a new certificate for servers, of X.509 version 3. Each CA of its chain needs \
     a P-256 or P-384 key with SHA-256 or SHA-384, an RSA key of 2048 to 8192 bits with SHA-256 or later, or an \
     Ed25519 key";
/// Advice for a certificate that lacks the name which the client has dialled.
const OTHER_NAME: &str = "add this name to the subjectAltName of the node's certificate, or use one of those names in \
     --endpoint; the common name does not count";
/// Advice for a node whose key is not pinned.
const UPDATE_PINS: &str = "its key differs from the access file or the secret; if the secret was rotated, \
     update the file with keva access add NAME FILE --secret-file keva.secret. See keva help security";
/// Advice for a node whose key is not pinned, and whose certificate is not derived from any secret. A rotation cannot
/// be the cause then.
const NOT_FROM_SECRET: &str = "its certificate was not made by Keva. If a proxy there ends TLS, let it pass TLS \
     through, or use a copy of the access file without the lines pinnedpubkey and insecure. If the nodes have \
     got a certificate_file, update the file with keva access add NAME FILE --config-file keva.toml \
     --secret-file keva.secret";

/// Like [`server`], with the operator's certificate and key files. Also returns the certificate's validity
/// period.
///
/// # Errors
/// The name of the unusable file, and what to do.
pub(crate) fn server_from_files(
    certificate: &Path,
    key: &Path,
) -> Result<(Arc<ServerConfig>, Validity), String> {
    let chain_pem = read_certificates(certificate)?;
    let key_pem = read_key(key)?;
    let server = server(&chain_pem, &key_pem).map_err(|problem| {
        format!("certificate_file {} and key_file {}: {problem}", certificate.display(), key.display())
    })?;
    Ok((server, validity(&chain_pem)))
}

/// The period in which all certificates of the chain are valid. Those that cannot be read are skipped.
fn validity(chain_pem: &[u8]) -> Validity {
    let mut chain = Validity { begins: 0, ends: u64::MAX };
    for bytes in CertificateDer::pem_slice_iter(chain_pem).filter_map(Result::ok) {
        let Some(certificate) = Certificate::parse(&bytes) else { continue };
        let Some(Validity { begins, ends }) = certificate.validity() else { continue };

        if ends < begins {
            // Clients treat such a certificate as expired at any time.
            chain.ends = 0;
        } else {
            chain.begins = chain.begins.max(begins);
            chain.ends = chain.ends.min(ends);
        }
    }
    chain
}

/// The server configuration for a certificate chain and its key, both as PEM.
///
/// # Errors
/// One of them cannot be parsed, or they do not match.
pub fn server(certificate: &[u8], key: &[u8]) -> Result<Arc<ServerConfig>, String> {
    let chain = CertificateDer::pem_slice_iter(certificate).collect::<Result<_, _>>();
    let chain: Vec<_> = chain.map_err(|error| format!("the certificate cannot be read: {error}"))?;
    let key =
        PrivateKeyDer::from_pem_slice(key).map_err(|error| format!("the key cannot be read: {error}"))?;

    let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.and_then(|config| config.with_no_client_auth().with_single_cert(chain, key));
    let mut config = config.map_err(|error| match error {
        Error::InconsistentKeys(_) => MISMATCH.to_owned(),
        error => format!("certificate and key cannot be used: {error}; {USABLE}"),
    })?;

    config.ignore_client_order = !has_aes();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// Runs the TLS handshake with the node `host`. With `pins`, the node's public key must be one of them, and
/// the rest of its certificate is ignored. Without pins, a trusted CA must have signed the certificate.
///
/// # Errors
/// The node is not trusted, or the connection closes.
pub fn connect(stream: TcpStream, host: &str, pins: &[Pin]) -> io::Result<ClientStream> {
    let mut stream = client_stream(stream, host, &[], pins)?;
    advance_handshake(&mut stream, pins)?;
    Ok(stream)
}

/// Prepares a TLS connection, as the first half of [`connect`]. It sends nothing. Without pins, the certificate may
/// have one of `other_names` instead of `host`.
pub(crate) fn client_stream(
    stream: TcpStream,
    host: &str,
    other_names: &[String],
    pins: &[Pin],
) -> io::Result<ClientStream> {
    let verifier = if pins.is_empty() {
        let trusted = trusted_certificates()?;
        Verifier::of_certificates(trusted, other_names).map_err(io::Error::other)?
    } else {
        Verifier::Pins(pins.to_vec())
    };
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();

    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    Ok(StreamOwned::new(connection, stream))
}

/// Runs the TLS handshake, as the second half of [`connect`]. It can be called again after `WouldBlock`.
pub(crate) fn advance_handshake(stream: &mut ClientStream, pins: &[Pin]) -> io::Result<()> {
    while stream.conn.is_handshaking() {
        stream.conn.complete_io(&mut stream.sock).map_err(|error| explain(error, pins))?;
    }
    Ok(())
}

/// Adds advice to a handshake error.
fn explain(error: io::Error, pins: &[Pin]) -> io::Error {
    let reason = error.get_ref().and_then(|reason| reason.downcast_ref());
    match advice_for(reason, pins) {
        Some(advice) => io::Error::new(error.kind(), format!("{error}; {advice}")),
        None => error,
    }
}

fn advice_for(reason: Option<&Error>, pins: &[Pin]) -> Option<&'static str> {
    match reason? {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) if !pins.is_empty() => {
            Some(NOT_FROM_SECRET)
        }
        Error::InvalidCertificate(_) if !pins.is_empty() => Some(UPDATE_PINS),
        Error::InvalidCertificate(reason) => Some(advice_without_pins(reason)),
        Error::InvalidMessage(_) => Some(
            "it may speak http:// only, as a node without a secret does; or this is its keva_port, or another program",
        ),
        _ => None,
    }
}

fn advice_without_pins(reason: &CertificateError) -> &'static str {
    match reason {
        CertificateError::UnknownIssuer => NAME_AUTHORITY,
        CertificateError::BadSignature => OTHER_AUTHORITY,
        NotValidForNameContext { .. } => OTHER_NAME,
        ExpiredContext { .. } => "give the node a new certificate, or correct this host's clock",
        NotValidYetContext { .. } => "correct this host's clock, or wait until the certificate is valid",
        _ if claims_to_be_authority(reason) => NOT_A_CA,
        _ => REISSUE,
    }
}

/// The CA certificates from `SSL_CERT_FILE`, or those of the system.
fn trusted_certificates() -> io::Result<Vec<CertificateDer<'static>>> {
    let file = std::env::var_os("SSL_CERT_FILE").unwrap_or_else(|| system_authorities_file().into());
    let text = read_certificates(Path::new(&file));
    let text = text.map_err(|problem| io::Error::other(format!("{problem}; or {NAME_AUTHORITY}")))?;
    Ok(CertificateDer::pem_slice_iter(&text).filter_map(Result::ok).collect())
}

/// The file with the system's CA certificates. If there is none: the usual path, for the error message.
fn system_authorities_file() -> &'static str {
    let found = AUTHORITIES_FILES.iter().find(|file| Path::new(file).exists());
    found.unwrap_or(&AUTHORITIES_FILES[0])
}

/// The algorithms for clients and servers. rustls's own list of key exchanges starts with P-384, which is
/// eight times slower.
#[allow(deprecated, reason = "the provider with post-quantum key exchanges is three times as large")]
fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    provider.kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1];
    if !has_aes() {
        provider.cipher_suites.sort_by_key(|suite| !is_chacha20(suite.suite()));
    }
    Arc::new(provider)
}

fn is_chacha20(suite: CipherSuite) -> bool {
    matches!(
        suite,
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256
            | CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
            | CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
    )
}

/// Whether the processor has instructions for AES. Without them ChaCha20 is three times as fast.
fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    false
}

/// Which nodes a client trusts.
#[derive(Debug)]
enum Verifier {
    /// Nodes with one of these keys. Names and dates are not checked.
    Pins(Vec<Pin>),
    /// Nodes whose certificate is signed by a CA, or is itself in `known`. The second case is for
    /// `openssl req -x509`, whose certificates claim to be a CA but are used by servers. Names and dates are
    /// checked.
    Certificates {
        authorities: Arc<WebPkiServerVerifier>,
        known: Vec<CertificateDer<'static>>,
        /// The names that count besides the one that the client has dialled.
        other_names: Vec<ServerName<'static>>,
    },
}

impl Verifier {
    fn of_certificates(
        known: Vec<CertificateDer<'static>>,
        other_names: &[String],
    ) -> Result<Verifier, String> {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(known.iter().cloned());
        let authorities = WebPkiServerVerifier::builder_with_provider(Arc::new(store), provider()).build();
        let authorities = authorities.map_err(|error| error.to_string())?;
        let other_names = other_names.iter().filter_map(|name| name.clone().try_into().ok()).collect();
        Ok(Verifier::Certificates { authorities, known, other_names })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self {
            Verifier::Pins(pins) => verify_pin(certificate, pins),
            Verifier::Certificates { authorities, known, other_names } => {
                let mut names = iter::once(name).chain(other_names);
                let name = names.find(|name| verify_name(certificate, name).is_ok()).unwrap_or(name);
                let result =
                    authorities.verify_server_cert(certificate, intermediates, name, ocsp_response, now);
                if let Err(Error::InvalidCertificate(reason)) = &result
                    && is_harmless_if_known(reason)
                    && known.contains(certificate)
                {
                    return verify_name(certificate, name);
                }
                result
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &provider().signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &provider().signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

fn verify_pin(certificate: &CertificateDer<'_>, pins: &[Pin]) -> Result<ServerCertVerified, Error> {
    let key = ParsedCertificate::try_from(certificate)?.subject_public_key_info();
    if pins.contains(&Pin::of(&key)) {
        return Ok(ServerCertVerified::assertion());
    }

    let name = Certificate::parse(certificate).and_then(|certificate| certificate.common_name());
    if name == Some(NODE_NAME.as_bytes()) {
        Err(CertificateError::ApplicationVerificationFailure.into())
    } else {
        Err(CertificateError::UnknownIssuer.into())
    }
}

/// Checks only the name. That is enough for a certificate that the client was given.
fn verify_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<ServerCertVerified, Error> {
    if !has_common_name(certificate, &name.to_str()) {
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_name(&parsed, name)?;
    }
    Ok(ServerCertVerified::assertion())
}

/// Whether the error is one that a self-signed certificate from `openssl req -x509` normally causes: it claims to be a
/// CA, or lacks a matching alternative name. Tolerating these cannot hide an expiry, because dates are checked first.
fn is_harmless_if_known(error: &CertificateError) -> bool {
    claims_to_be_authority(error)
        || matches!(error, CertificateError::NotValidForName | NotValidForNameContext { .. })
}

fn claims_to_be_authority(error: &CertificateError) -> bool {
    let CertificateError::Other(OtherError(cause)) = error else { return false };
    matches!(cause.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

/// Whether a certificate without alternative names has `name` as its common name, as after
/// `openssl req -subj /CN=host1`.
fn has_common_name(certificate: &[u8], name: &str) -> bool {
    let Some(certificate) = Certificate::parse(certificate) else { return false };
    certificate.legacy_host_name().is_some_and(|host| host.eq_ignore_ascii_case(name.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::common::secrets::Secret;
    use crate::common::secrets::authority::pem;
    use crate::common::secrets::certificate::{authority_pem, pin, server_certificate};

    #[test]
    fn key_exchanges_are_the_cheap_ones() {
        let groups: Vec<_> = provider().kx_groups.iter().map(|group| group.name()).collect();
        assert_eq!(groups, [rustls::NamedGroup::X25519, rustls::NamedGroup::secp256r1]);
    }

    #[test]
    fn only_a_key_from_another_secret_leads_to_the_rotation() {
        let pins = [pin(&Secret::random())];
        let (of_node, _) = server_certificate(&Secret::random(), vec!["host1".into()]);
        let of_node = CertificateDer::from_pem_slice(of_node.as_bytes()).unwrap();
        let key = rcgen::KeyPair::generate().unwrap();
        let of_proxy =
            rcgen::CertificateParams::new(vec!["proxy".into()]).unwrap().self_signed(&key).unwrap();

        let advice = |certificate| advice_for(verify_pin(certificate, &pins).err().as_ref(), &pins);
        assert_eq!(advice(&of_node), Some(UPDATE_PINS));
        assert_eq!(advice(of_proxy.der()), Some(NOT_FROM_SECRET));
    }

    /// A CA with this name, and its certificate.
    fn authority(name: &str) -> (rcgen::Issuer<'static, rcgen::KeyPair>, CertificateDer<'static>) {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut parameters = rcgen::CertificateParams::default();
        parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
        parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let certificate = parameters.self_signed(&key).unwrap().der().clone();
        (rcgen::Issuer::new(parameters, key), certificate)
    }

    #[test]
    fn only_an_unknown_issuer_leads_to_the_file_of_authorities() {
        let (trusted, root) = authority("root");
        let verifier = Verifier::of_certificates(vec![root], &[]).unwrap();
        let advice = |issuer: &rcgen::Issuer<'_, rcgen::KeyPair>,
                      change: fn(&mut rcgen::CertificateParams)| {
            let mut parameters = rcgen::CertificateParams::new(vec!["host1".into()]).unwrap();
            change(&mut parameters);
            let shown = parameters.signed_by(&rcgen::KeyPair::generate().unwrap(), issuer).unwrap();
            let name = ServerName::try_from("host1").unwrap();
            let result = verifier.verify_server_cert(shown.der(), &[], &name, &[], UnixTime::now());
            advice_for(result.err().as_ref(), &[]).expect("it is refused")
        };

        assert!(advice(&authority("intermediate").0, |_| {}).contains("full chain"));
        assert_eq!(advice(&authority("root").0, |_| {}), OTHER_AUTHORITY);
        assert_eq!(
            advice(&trusted, |own| own.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained)),
            NOT_A_CA
        );
        assert_eq!(
            advice(&trusted, |own| own.extended_key_usages.push(rcgen::ExtendedKeyUsagePurpose::ClientAuth)),
            REISSUE
        );
        assert!(advice(&trusted, |own| own.subject_alt_names.clear()).contains("subjectAltName"));
        assert!(advice(&trusted, |own| own.not_before = rcgen::date_time_ymd(4000, 1, 1)).contains("clock"));
    }

    /// As with curl, a client that was given a certificate from `openssl req -x509` accepts it.
    #[test]
    fn a_self_signed_certificate_is_trusted_if_known() {
        let key = rcgen::KeyPair::generate().unwrap();
        let make = |last_year, names: &[&str]| {
            let names: Vec<String> = names.iter().map(ToString::to_string).collect();
            let mut certificate = rcgen::CertificateParams::new(names).unwrap();
            certificate.distinguished_name.push(rcgen::DnType::CommonName, "host3");
            certificate.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            certificate.not_after = rcgen::date_time_ymd(last_year, 1, 1);
            certificate.self_signed(&key).unwrap().der().clone()
        };
        let valid = make(4096, &["host1"]);
        let expired = make(2001, &["host1"]);
        let unnamed = make(4096, &[]);

        let is_trusted = |known: &CertificateDer<'static>, shown: &CertificateDer<'static>, name: &str| {
            let trusting = Verifier::of_certificates(vec![known.clone()], &[]).unwrap();
            let name = ServerName::try_from(name.to_owned()).unwrap();
            trusting.verify_server_cert(shown, &[], &name, &[], UnixTime::now()).is_ok()
        };
        assert!(is_trusted(&valid, &valid, "host1"));
        assert!(!is_trusted(&valid, &valid, "host2"), "another name");
        assert!(!is_trusted(&valid, &valid, "host3"), "its list of names counts");
        assert!(is_trusted(&unnamed, &unnamed, "host3"));
        assert!(!is_trusted(&unnamed, &unnamed, "host1"));
        assert!(!is_trusted(&expired, &expired, "host1"), "it has expired");
        assert!(!is_trusted(&expired, &valid, "host1"), "it is another one");
    }

    #[test]
    fn a_chain_is_valid_while_all_its_certificates_are() {
        let make = |first_year, last_year| {
            let key = rcgen::KeyPair::generate().unwrap();
            let mut certificate = rcgen::CertificateParams::new(vec!["host1".into()]).unwrap();
            certificate.not_before = rcgen::date_time_ymd(first_year, 1, 1);
            certificate.not_after = rcgen::date_time_ymd(last_year, 1, 1);
            certificate.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            pem("CERTIFICATE", certificate.self_signed(&key).unwrap().der())
        };
        let chain = make(2001, 2036) + &make(2011, 2031);
        // `date -u -d 2011-01-01 +%s`, and of 2031.
        assert_eq!(validity(chain.as_bytes()), Validity { begins: 1_293_840_000, ends: 1_924_992_000 });
        assert_eq!(validity(make(2031, 2011).as_bytes()), Validity { begins: 0, ends: 0 });
    }

    /// The key is the only thing checked in a pinned certificate, so without this check any server could pose
    /// as a node.
    #[test]
    fn only_the_pinned_key_is_trusted() {
        let cluster = Secret::random();
        let stranger = Secret::random();
        let pinned = Verifier::Pins(vec![pin(&cluster)]);
        let is_trusted = |secret| {
            let (certificate, _) = server_certificate(secret, vec!["host1".into()]);
            let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap();
            let name = ServerName::try_from("host2").unwrap();
            pinned.verify_server_cert(&certificate, &[], &name, &[], UnixTime::now()).is_ok()
        };
        assert!(is_trusted(&cluster));
        assert!(!is_trusted(&stranger));
    }

    /// A client that trusts the CA accepts each name of a node, at any time.
    #[test]
    fn the_ca_covers_only_its_own_cluster() {
        let cluster = Secret::random();
        let stranger = Secret::random();
        let mut authorities = RootCertStore::empty();
        let authority = CertificateDer::from_pem_slice(authority_pem(&cluster).as_bytes()).unwrap();
        authorities.add(authority).unwrap();
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(authorities), provider());
        let verifier = verifier.build().unwrap();
        let names = ["host1", "", "h\u{f6}st", "10.0.0.1"].map(String::from).to_vec();
        let certificates = [&cluster, &stranger].map(|secret| {
            let (certificate, _) = server_certificate(secret, names.clone());
            CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()
        });
        let is_trusted = |certificate, name: &'static str, seconds| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            let name = ServerName::try_from(name).unwrap();
            verifier.verify_server_cert(certificate, &[], &name, &[], now).is_ok()
        };
        // The last second that a certificate can name.
        for seconds in [0, 253_402_300_799] {
            assert!(is_trusted(&certificates[0], "host1", seconds));
            assert!(is_trusted(&certificates[0], "10.0.0.1", seconds));
            assert!(!is_trusted(&certificates[0], "host2", seconds));
            assert!(!is_trusted(&certificates[1], "host1", seconds));
        }
    }

    #[test]
    fn a_node_that_is_not_trusted_is_explained() {
        let pins = [pin(&Secret::random())];
        let expected = ServerName::try_from("host1").unwrap();
        let wrong_name = CertificateError::NotValidForNameContext { expected, presented: Vec::new() };
        for (error, pins, advice) in [
            (Error::InvalidCertificate(wrong_name), &[][..], "one of those names in --endpoint"),
            (Error::InvalidCertificate(CertificateError::UnknownIssuer), &[], "give --access-file"),
            (CertificateError::ApplicationVerificationFailure.into(), &pins, "differs from the access file"),
            (CertificateError::ApplicationVerificationFailure.into(), &pins, "add NAME FILE --secret-file"),
            (Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType), &[], "speak http:// only"),
        ] {
            let said = explain(io::Error::other(error), pins).to_string();
            assert!(said.contains(advice), "{said}");
        }
    }

    /// A node keeps no state for a closed connection.
    #[test]
    fn no_session_is_resumed() {
        let (certificate, key) = server_certificate(&Secret::random(), vec!["host1".into()]);
        let config = server(certificate.as_bytes(), key.as_bytes()).unwrap();
        assert_eq!(config.send_tls13_tickets, 0);
        assert!(!config.session_storage.can_cache());
    }
}
