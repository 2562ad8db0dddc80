//! Reads certificates and keys in PEM, and explains how to convert other formats.

use std::io::ErrorKind;
use std::path::Path;

use crate::util::files::read_small;
use crate::util::text::decode;

/// The kind of item that a file must contain.
pub(super) struct Wanted {
    name: &'static str,
    /// Part of its PEM header line.
    label: &'static str,
    /// The command that converts it from DER to PEM.
    from_der: &'static str,
}

pub(super) const CERTIFICATE: Wanted =
    Wanted { name: "certificate", label: "BEGIN CERTIFICATE-----", from_der: "openssl x509 -inform der" };
pub(super) const KEY: Wanted =
    Wanted { name: "private key", label: "PRIVATE KEY-----", from_der: "openssl pkey -inform der" };

/// Part of the header line of a key that looks like PEM, but has another format.
const SSH_KEY: &str = "BEGIN OPENSSH PRIVATE KEY";
/// DER starts with a sequence tag. In PKCS #12 the version follows (RFC 7292, section 4).
const DER_SEQUENCE: u8 = 0x30;
const PKCS12_VERSION: &[u8] = &[2, 1, 3];

/// Reads a PEM file that contains at least one item of the wanted kind.
///
/// # Errors
/// The file name, what the file contains instead, and what to do.
pub(super) fn read_pem(path: &Path, wanted: &Wanted) -> Result<Vec<u8>, String> {
    let shown = path.display();
    let name = wanted.name;
    let bytes = read_small(path).map_err(|error| {
        let is_closed = error.kind() == ErrorKind::PermissionDenied;
        let advice = if is_closed { "; let the node's user read it" } else { "" };
        format!("{shown}: cannot read the {name}: {error}{advice}")
    })?;

    // Comments between PEM blocks may have any encoding.
    let text = decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes));
    let has_item = text.contains(wanted.label) && !text.contains(SSH_KEY);
    if has_item && !needs_password(&text, wanted) {
        // Remove the indentation of text copied from YAML or a web page.
        let unindented: String = text.lines().flat_map(|line| [line.trim(), "\n"]).collect();
        return Ok(unindented.into_bytes());
    }

    if let Some((problem, command)) = conversion(&bytes, &text, wanted) {
        let advice = format!("run {command} -in {shown} -out {shown}.pem, and use that file");
        return Err(format!("{shown}: {problem}; {advice}"));
    }
    Err(format!("{shown}: there is no {name} in it; {}", describe_content(&text)))
}

fn needs_password(text: &str, wanted: &Wanted) -> bool {
    let is_protected =
        text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED");
    is_protected && wanted.label == KEY.label
}

/// Describes a file that only has the wrong format: what is wrong, and the command that converts it.
fn conversion(bytes: &[u8], text: &str, wanted: &Wanted) -> Option<(String, &'static str)> {
    let name = wanted.name;
    if needs_password(text, wanted) {
        let problem = String::from("the key is protected by a password, which a node cannot enter");
        Some((problem, "openssl pkey"))
    } else if bytes.first() == Some(&DER_SEQUENCE) {
        let start = &bytes[..bytes.len().min(8)];
        let is_pkcs12 = start.windows(PKCS12_VERSION.len()).any(|window| window == PKCS12_VERSION);
        let command = if is_pkcs12 { "openssl pkcs12 -nodes" } else { wanted.from_der };
        Some((format!("the {name} is binary, and not PEM"), command))
    } else if text.contains("BEGIN TRUSTED CERTIFICATE") {
        Some((format!("the {name} is in a form that only OpenSSL reads"), "openssl x509"))
    } else if text.contains("BEGIN PKCS7") {
        Some((format!("the {name} is in a PKCS #7 file"), "openssl pkcs7 -print_certs"))
    } else {
        None
    }
}

/// What a file has instead of the wanted item, and what to do.
fn describe_content(text: &str) -> &'static str {
    let has = |part: &str| text.contains(part);
    if has("BEGIN CERTIFICATE REQUEST") || has("BEGIN NEW CERTIFICATE REQUEST") {
        "it is a certificate request: use the certificate that the CA issued for it"
    } else if has(SSH_KEY) {
        "it is a key for SSH: use the one that the certificate was made with"
    } else if has("PRIVATE KEY-----") {
        "it has a private key: are certificate_file and key_file swapped?"
    } else if has("BEGIN CERTIFICATE") {
        "it has a certificate: are certificate_file and key_file swapped?"
    } else if has("BEGIN PUBLIC KEY") {
        "it has the public key: use the matching private key"
    } else {
        "name a file in PEM, with lines that begin with -----BEGIN"
    }
}
