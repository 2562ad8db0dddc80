//! The cluster's secret, and the keys, certificates and tokens that are derived from it.
//!
//! The operator manages one file with one [`Secret`], the same on every node. A separate key is derived for
//! each purpose, so a leaked key exposes nothing else. Nothing expires, and no clock is needed.
//!
//! Each client has a [`Token`]. Nodes store only token hashes, so the configuration reveals no token.

mod access_file;
mod access_notes;
mod authority;
#[cfg(feature = "tls")]
pub mod certificate;
mod curl_config;
#[cfg(feature = "tls")]
mod inspection;
pub(crate) mod keyring;
#[cfg(not(feature = "tls"))]
mod no_inspection;
#[cfg(feature = "tls")]
mod pem_file;
mod pin;
mod secret;
#[cfg(feature = "tls")]
pub mod tls;
mod token;
mod validity;
#[cfg(feature = "tls")]
mod x509;

pub use self::access_file::AccessFile;
pub(crate) use self::access_file::DefaultScheme;
pub use self::access_notes::AccessNotes;
pub(crate) use self::access_notes::{split_name, with_name};
#[cfg(feature = "tls")]
pub(crate) use self::inspection::{certified_names, inspect_certificate};
pub use self::keyring::Keyring;
pub(crate) use self::keyring::is_public;
#[cfg(not(feature = "tls"))]
pub(crate) use self::no_inspection::{certified_names, inspect_certificate};
pub(crate) use self::pin::{Pin, sha256_base64};
pub use self::secret::Secret;
pub(crate) use self::secret::SecretId;
pub use self::token::{Token, TokenHash};
pub(crate) use self::validity::CertificateState;
pub use self::validity::Validity;
