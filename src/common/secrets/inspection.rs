//! Looks at an operator's certificate: as a server shows it to a client without pins, and in its file.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};

use crate::common::secrets::pem_file::read_certificates;
use crate::common::secrets::tls::client_stream;
use crate::common::secrets::validity::CertificateState;
use crate::common::secrets::x509::Certificate;

/// Runs a TLS handshake with `host` at `address`, and sends nothing else. The certificate may also have one of
/// `other_names`. `timeout` is for each step. Returns `None` if the server shows no certificate.
pub(crate) fn inspect_certificate(
    address: SocketAddr,
    host: &str,
    other_names: &[String],
    timeout: Duration,
) -> Option<CertificateState> {
    let tcp = TcpStream::connect_timeout(&address, timeout).ok()?;
    tcp.set_read_timeout(Some(timeout)).ok()?;
    tcp.set_write_timeout(Some(timeout)).ok()?;

    let mut stream = client_stream(tcp, host, other_names, &[]).ok()?;
    while stream.conn.is_handshaking() {
        if let Err(error) = stream.conn.complete_io(&mut stream.sock) {
            return state_of_refused(&error);
        }
    }
    stream.conn.peer_certificates().map(state_of_accepted)
}

fn state_of_refused(error: &io::Error) -> Option<CertificateState> {
    let Error::InvalidCertificate(reason) = error.get_ref()?.downcast_ref()? else { return None };
    Some(match reason {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => CertificateState::Expired,
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            CertificateState::NotValidYet
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            CertificateState::OtherName
        }
        _ => CertificateState::Untrusted,
    })
}

/// Tells whether a verified chain is due for renewal. All its certificates are checked, because an intermediate one can
/// expire before the server's own. Expired ones are ignored: the chain was verified, so it does not depend on them.
fn state_of_accepted(chain: &[CertificateDer<'_>]) -> CertificateState {
    let now = UnixTime::now().as_secs();
    let periods = chain.iter().filter_map(|bytes| Certificate::parse(bytes)?.validity());
    match periods.filter_map(|period| period.left_if_due(now)).min() {
        Some(seconds) => CertificateState::ExpiresIn(Duration::from_secs(seconds)),
        None => CertificateState::Valid,
    }
}

/// The host names that the first certificate in a file is valid for, with one example for each wildcard. `None`
/// if the file cannot be read.
pub(crate) fn certified_names(file: &Path) -> Option<Vec<String>> {
    let pem = read_certificates(file).ok()?;
    let bytes = CertificateDer::from_pem_slice(&pem).ok()?;
    if let Some(name) = Certificate::parse(&bytes)?.legacy_host_name() {
        return Some(vec![String::from_utf8_lossy(name).into_owned()]);
    }
    let certificate = webpki::EndEntityCert::try_from(&bytes).ok()?;
    Some(certificate.valid_dns_names().map(|name| name.replace('*', "any")).collect())
}
