//! Chooses the certificate that is presented to clients.

use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use crate::common::config::{CertificateFiles, Config};
use crate::common::secrets::certificate::{pin, server_certificate};
use crate::common::secrets::tls::{ServerConfig, server, server_from_files};
use crate::common::secrets::{Secret, Validity};
use crate::common::util::time::Millis;
use crate::node::api::request::hosts::HostNames;
use crate::node::net::socket::Socket;
use crate::node::net::tls_socket::TlsSocket;

/// Shortest interval between two checks of the operator's certificate files, in milliseconds.
pub(crate) const CERTIFICATE_PAUSE_MS: u64 = 60_000;
/// The maximum number of names and addresses in a certificate that the node generates, to keep the handshake small.
pub(crate) const CERTIFICATE_NAMES_MAX: usize = 100;
/// After this many failed reloads in a row, the files count as unusable. One may fall between the writes of a renewal.
const FAILED_RELOADS_MAX: u32 = 2;

/// When the content of a file has last changed, and the seconds and nanoseconds at which its owner or its mode has.
type ChangeTimes = (SystemTime, i64, i64);

/// Offers TLS to new clients. If the operator replaces the certificate files, they are reloaded within a
/// minute.
#[derive(Debug)]
pub(crate) struct TlsAcceptor {
    server: Arc<ServerConfig>,
    files: Option<CertificateFiles>,
    /// The validity period of the certificate in the files.
    pub validity: Option<Validity>,
    /// The warning that the certificate is not valid has been logged.
    has_warned: bool,
    /// The secret that the certificate is derived from, if the operator has given no files.
    secret: Option<Secret>,
    names: Vec<String>,
    /// The times of the files that `server` was loaded from.
    changed: [Option<ChangeTimes>; 2],
    /// How many checks in a row have found files that cannot be loaded.
    failed_reloads: u32,
    next_check_at: Millis,
}

impl TlsAcceptor {
    /// Uses the operator's certificate, or else derives one from the cluster's secret. Returns `None` if
    /// there is neither.
    ///
    /// # Errors
    /// If the operator's certificate cannot be used.
    pub(crate) fn new(config: &Config) -> Result<Option<TlsAcceptor>, String> {
        let files = config.access.certificate_files.clone();
        let changed = match &files {
            Some(files) => change_times(files),
            None => [None, None],
        };
        let secret = if files.is_none() { config.secrets.for_clients().cloned() } else { None };
        let names = certificate_names(config);

        let (server, validity) = if let Some(files) = &files {
            let (server, validity) = read(files)?;
            (server, Some(validity))
        } else if let Some(secret) = &secret {
            log::info!("clients can use https://, and can verify every node by the key {}", pin(secret));
            (make(secret, &names)?, None)
        } else {
            return Ok(None);
        };

        // A problem that exists at startup has already been logged.
        let has_warned = validity.and_then(Validity::problem_now).is_some();
        let next_check_at = Millis(0);
        Ok(Some(TlsAcceptor {
            server,
            files,
            validity,
            has_warned,
            secret,
            names,
            changed,
            failed_reloads: 0,
            next_check_at,
        }))
    }

    /// Lets a new client choose between HTTP and HTTPS. `address` is the local address that the client
    /// connected to.
    pub(crate) fn accept(
        &mut self,
        now: Millis,
        socket: Box<dyn Socket>,
        address: Option<IpAddr>,
    ) -> Box<dyn Socket> {
        if let Some(address) = address {
            self.add_name(address);
        }
        self.check_files(now);
        Box::new(TlsSocket::new(socket, Arc::clone(&self.server)))
    }

    /// Looks at the operator's files, if that is due.
    pub(crate) fn check_files(&mut self, now: Millis) {
        if self.next_check_at <= now {
            self.next_check_at = now.after(CERTIFICATE_PAUSE_MS);
            self.reload_files();
            self.check_validity();
        }
    }

    /// Whether the operator's files keep failing to load, so that the node would not start again.
    pub(crate) fn has_unusable_files(&self) -> bool {
        self.failed_reloads >= FAILED_RELOADS_MAX
    }

    /// Adds `address` to the derived certificate. The configuration does not list every address that leads to
    /// the node.
    fn add_name(&mut self, address: IpAddr) {
        let Some(secret) = &self.secret else { return };
        let name = address.to_canonical().to_string();
        if self.names.len() >= CERTIFICATE_NAMES_MAX || self.names.contains(&name) {
            return;
        }

        self.names.push(name);
        match make(secret, &self.names) {
            Ok(server) => self.server = server,
            Err(problem) => log::warn!("cannot create a certificate for a new address: {problem}"),
        }
    }

    /// Warns once if the certificate is outside its validity period.
    fn check_validity(&mut self) {
        let problem = self.validity.and_then(Validity::problem_now);
        if !self.has_warned
            && let Some(problem) = problem
        {
            log::warn!("this node's certificate {problem}");
        }
        self.has_warned = problem.is_some();
    }

    /// Reloads the files if they have changed. Partly written files are tried again at the next check.
    fn reload_files(&mut self) {
        let Some(files) = &self.files else { return };
        let changed = change_times(files);
        if changed == self.changed {
            self.failed_reloads = 0;
            return;
        }

        match read(files) {
            Ok((server, validity)) => {
                log::info!("new connections use the new certificate in {}", files.certificate.display());
                self.server = server;
                self.validity = Some(validity);
                self.changed = changed;
                self.failed_reloads = 0;
            }
            Err(problem) => {
                log::warn!("{problem}; the old certificate stays in use until this is fixed");
                self.failed_reloads = self.failed_reloads.saturating_add(1);
            }
        }
    }
}

fn make(secret: &Secret, names: &[String]) -> Result<Arc<ServerConfig>, String> {
    let (certificate, key) = server_certificate(secret, names.to_vec());
    server(certificate.as_bytes(), key.as_bytes())
}

fn read(files: &CertificateFiles) -> Result<(Arc<ServerConfig>, Validity), String> {
    server_from_files(&files.certificate, &files.key)
}

fn change_times(files: &CertificateFiles) -> [Option<ChangeTimes>; 2] {
    [change_times_of(&files.certificate), change_times_of(&files.key)]
}

fn change_times_of(file: &Path) -> Option<ChangeTimes> {
    let metadata = file.metadata().ok()?;
    Some((metadata.modified().ok()?, metadata.ctime(), metadata.ctime_nsec()))
}

/// All host names and addresses that the node answers to.
fn certificate_names(config: &Config) -> Vec<String> {
    let mut names = config.access.host_names.clone();
    for node in config.node_names() {
        names.extend(HostNames::forms_of(&node));
    }
    names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));

    names.sort_unstable();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use std::fs::write;

    use super::*;
    use crate::common::secrets::Keyring;

    /// Clients compare names exactly, so the certificate must have every name that the node answers to.
    #[test]
    fn the_certificate_has_every_host_name() {
        let node = "[[node]]\nidentity = 'host1'\naddress = 'pi1.home'\nkeva_port = 1\nuser_port = 2";
        let config = Config::parse(node, "keva.toml".as_ref()).unwrap();
        let names = certificate_names(&config);
        for name in ["host1", "host1.local", "pi1.home", "pi1", "pi1.local", "localhost", "127.0.0.1"] {
            assert!(names.iter().any(|known| known == name), "{name}: {names:?}");
        }
    }

    /// A client that connects to an address outside the configuration still finds it in the certificate.
    #[test]
    fn the_certificate_gets_every_local_address() {
        let mut config = Config::one_node("host1").unwrap();
        config.secrets = Keyring::parse(&Secret::random().to_text()).unwrap();
        let mut acceptor = TlsAcceptor::new(&config).unwrap().unwrap();
        for (address, is_new) in [("192.0.2.7", true), ("192.0.2.7", false), ("::ffff:127.0.0.1", false)] {
            let before = Arc::clone(&acceptor.server);
            acceptor.add_name(address.parse().unwrap());
            assert_eq!(!Arc::ptr_eq(&acceptor.server, &before), is_new, "{address}");
        }
    }

    /// A renewed certificate is loaded, and a partly written one does no harm.
    #[test]
    fn a_new_certificate_is_loaded_when_it_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let certificate = directory.path().join("own.pem");
        let key = directory.path().join("own.key");
        let (old_certificate, old_key) = server_certificate(&Secret::random(), vec!["host1".into()]);
        let (new_certificate, new_key) = server_certificate(&Secret::random(), vec!["host1".into()]);

        let mut config = Config::one_node("host1").unwrap();
        config.access.certificate_files =
            Some(CertificateFiles { certificate: certificate.clone(), key: key.clone() });
        assert!(TlsAcceptor::new(&config).is_err_and(|problem| problem.contains("own.pem")));

        write(&certificate, old_certificate).unwrap();
        write(&key, old_key).unwrap();
        let mut acceptor = TlsAcceptor::new(&config).unwrap().unwrap();
        let first = Arc::clone(&acceptor.server);
        acceptor.reload_files();
        assert!(Arc::ptr_eq(&acceptor.server, &first), "nothing has changed");

        write(&certificate, new_certificate).unwrap();
        acceptor.reload_files();
        assert!(Arc::ptr_eq(&acceptor.server, &first), "the old key does not fit");
        assert!(!acceptor.has_unusable_files(), "the key may follow at once");
        acceptor.reload_files();
        assert!(acceptor.has_unusable_files());

        write(&key, new_key).unwrap();
        acceptor.reload_files();
        assert!(!Arc::ptr_eq(&acceptor.server, &first));
        assert!(!acceptor.has_unusable_files());
    }
}
