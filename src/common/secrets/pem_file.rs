//! Reads the files of certificates and keys, which are in PEM (RFC 7468).

use std::io::ErrorKind;
use std::path::Path;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::common::util::files::read_small;
use crate::common::util::text::{TextError, check_zero_bytes, decode_lossy};

/// Reads a file with at least one certificate, and returns its PEM.
///
/// # Errors
/// The file name, the problem, and what the file must have.
pub(super) fn read_certificates(path: &Path) -> Result<Vec<u8>, String> {
    let needed = "it must have a certificate in PEM format, from -----BEGIN CERTIFICATE----- to its END line; \
                  convert other formats with openssl x509, pkcs7 or pkcs12";
    read_pem::<CertificateDer<'_>>(path, "certificate", needed)
}

/// Reads a file with a private key, and returns its PEM.
///
/// # Errors
/// The file name, the problem, and what the file must have.
pub(super) fn read_key(path: &Path) -> Result<Vec<u8>, String> {
    let needed = "it must have a private key in PEM format without a password, from -----BEGIN PRIVATE KEY----- \
                  to its END line; convert other formats with openssl pkey, or pkcs12 -nodes";
    read_pem::<PrivateKeyDer<'_>>(path, "private key", needed)
}

fn read_pem<Item: PemObject>(path: &Path, name: &str, needed: &str) -> Result<Vec<u8>, String> {
    let shown = path.display();
    let bytes = read_small(path).map_err(|error| {
        let is_closed = error.kind() == ErrorKind::PermissionDenied;
        let advice = if is_closed { "; let the node's user read it" } else { "" };
        format!("{shown}: cannot read the {name}: {error}{advice}")
    })?;

    // Comments between PEM blocks may have any encoding.
    let text = decode_lossy(&bytes);
    check_zero_bytes(&text)
        .map_err(|TextError { line, defect }| format!("{shown}:{line}: {defect}; {needed}"))?;

    // Remove the indentation of text copied from YAML or a web page.
    let pem: String = text.lines().flat_map(|line| [line.trim(), "\n"]).collect();
    // The parser's error is not shown, because it may quote a line of a private key.
    if Item::from_pem_slice(pem.as_bytes()).is_err() {
        return Err(format!("{shown}: there is no readable {name} in it; {needed}"));
    }
    Ok(pem.into_bytes())
}
