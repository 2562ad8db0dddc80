//! Stands in for `inspection` in a program without TLS, which sees no certificates.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::common::secrets::validity::CertificateState;

pub(crate) fn inspect_certificate(
    _address: SocketAddr,
    _host: &str,
    _other_names: &[String],
    _timeout: Duration,
) -> Option<CertificateState> {
    None
}

pub(crate) fn certified_names(_file: &Path) -> Option<Vec<String>> {
    None
}
