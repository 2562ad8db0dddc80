//! Which certificate clients are shown.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use crate::api::HostNames;
use crate::config::{CertificateFiles, Config};
use crate::limits::{CERTIFICATE_NAMES_MAX, CERTIFICATE_PAUSE_MS};
use crate::net::socket::Socket;
use crate::net::tls_socket::TlsSocket;
use crate::secrets::certificate::{pin, server_certificate};
use crate::secrets::tls::{ServerConfig, server, server_from_files};
use crate::secrets::{Secret, Validity};
use crate::util::time::Millis;

/// Offers TLS to new clients. A certificate that the operator has replaced is taken from its files within a minute.
#[derive(Debug)]
pub struct TlsAcceptor {
    server: Arc<ServerConfig>,
    files: Option<CertificateFiles>,
    /// When the certificate in the files is valid.
    pub validity: Option<Validity>,
    /// That it is not was said.
    has_warned: bool,
    /// Without files: what the certificate is made of, and whom it names.
    secret: Option<Secret>,
    names: Vec<String>,
    /// When the files were changed that `server` is made of.
    changed: [Option<SystemTime>; 2],
    next_look: Millis,
}

impl TlsAcceptor {
    /// With the operator's certificate, or one that is made of the cluster's secret. `None` without both.
    ///
    /// # Errors
    /// When the operator's certificate cannot be used.
    pub fn new(config: &Config) -> Result<Option<TlsAcceptor>, String> {
        let files = config.access.certificate_files.clone();
        let changed = files.as_ref().map(when_changed).unwrap_or_default();
        let secret = config.secrets.for_clients().filter(|_| files.is_none()).cloned();
        let names = certificate_names(config);
        let (server, validity) = match (&files, &secret) {
            (Some(files), _) => read(files).map(|(server, validity)| (server, Some(validity)))?,
            (None, Some(secret)) => {
                log::info!("clients can use https://, and know every node by its key {}", pin(secret));
                (make(secret, &names)?, None)
            }
            (None, None) => return Ok(None),
        };
        // What is wrong with it at the start was said there.
        let has_warned = validity.is_some_and(|it| it.problem_now().is_some());
        let next_look = Millis(0);
        Ok(Some(TlsAcceptor { server, files, validity, has_warned, secret, names, changed, next_look }))
    }

    /// Lets a new client choose between HTTP and HTTPS. `address` is this node's, where the client has found it.
    pub fn accept(
        &mut self,
        now: Millis,
        socket: Box<dyn Socket>,
        address: Option<IpAddr>,
    ) -> Box<dyn Socket> {
        if let Some(address) = address {
            self.add_name(address);
        }
        if self.next_look <= now {
            self.next_look = now.after(CERTIFICATE_PAUSE_MS);
            self.look_at_files();
            self.look_at_dates();
        }
        Box::new(TlsSocket::new(socket, Arc::clone(&self.server)))
    }

    /// Has the certificate name this one, too: a node is not told all addresses that lead to it.
    fn add_name(&mut self, address: IpAddr) {
        let Some(secret) = &self.secret else { return };
        let name = address.to_canonical().to_string();
        if self.names.len() < CERTIFICATE_NAMES_MAX && !self.names.contains(&name) {
            self.names.push(name);
            match make(secret, &self.names) {
                Ok(server) => self.server = server,
                Err(problem) => log::warn!("cannot make another certificate: {problem}"),
            }
        }
    }

    /// Says once that clients refuse the certificate.
    fn look_at_dates(&mut self) {
        let problem = self.validity.and_then(Validity::problem_now);
        if let Some(problem) = problem.filter(|_| !self.has_warned) {
            log::warn!("this node's certificate {problem}");
        }
        self.has_warned = problem.is_some();
    }

    /// Takes a new certificate. One that is half written comes later.
    fn look_at_files(&mut self) {
        let Some(files) = &self.files else { return };
        let changed = when_changed(files);
        if changed == self.changed {
            return;
        }
        match read(files) {
            Ok((server, validity)) => {
                log::info!("new clients are shown the new certificate in {}", files.certificate.display());
                (self.server, self.validity, self.changed) = (server, Some(validity), changed);
            }
            Err(problem) => {
                log::warn!("{problem}; clients are shown the old certificate until that is mended");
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

fn when_changed(files: &CertificateFiles) -> [Option<SystemTime>; 2] {
    [&files.certificate, &files.key].map(|file| file.metadata().and_then(|metadata| metadata.modified()).ok())
}

/// All names under which a node answers, and its addresses.
fn certificate_names(config: &Config) -> Vec<String> {
    let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let nodes = config.node_names().iter().flat_map(|name| HostNames::forms_of(name)).collect();
    let mut names = [nodes, config.access.host_names.clone(), local.to_vec()].concat();
    names.sort_unstable();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use std::fs::write;

    use super::*;
    use crate::secrets::Keyring;

    /// Clients compare names exactly: the certificate has every name that the node answers to.
    #[test]
    fn every_name_is_named() {
        let node = "[[node]]\nidentity = 'host1'\naddress = 'pi1.home'\nkeva_port = 1\nuser_port = 2";
        let config = Config::parse(node, "keva.toml".as_ref()).unwrap();
        let names = certificate_names(&config);
        for name in ["host1", "host1.local", "pi1.home", "pi1", "pi1.local", "localhost", "127.0.0.1"] {
            assert!(names.iter().any(|known| known == name), "{name}: {names:?}");
        }
    }

    /// Whoever reaches the node at an address that nobody has told it finds that in the certificate.
    #[test]
    fn every_address_is_named() {
        let mut config = Config::one_node("host1").unwrap();
        config.secrets = Keyring::parse(&Secret::random().to_text()).unwrap();
        let mut acceptor = TlsAcceptor::new(&config).unwrap().unwrap();
        for (address, is_new) in [("192.0.2.7", true), ("192.0.2.7", false), ("::ffff:127.0.0.1", false)] {
            let before = Arc::clone(&acceptor.server);
            acceptor.add_name(address.parse().unwrap());
            assert_eq!(!Arc::ptr_eq(&acceptor.server, &before), is_new, "{address}");
        }
    }

    /// A renewed certificate is served within a minute, and one that is half written does no harm.
    #[test]
    fn new_certificates_are_taken_when_they_are_complete() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key] = ["own.pem", "own.key"].map(|name| directory.path().join(name));
        let [old, new] = [(); 2].map(|()| server_certificate(&Secret::random(), vec!["host1".into()]));
        let mut config = Config::one_node("host1").unwrap();
        config.access.certificate_files =
            Some(CertificateFiles { certificate: certificate.clone(), key: key.clone() });
        assert!(TlsAcceptor::new(&config).is_err_and(|problem| problem.contains("own.pem")));
        write(&certificate, old.0).unwrap();
        write(&key, old.1).unwrap();
        let mut acceptor = TlsAcceptor::new(&config).unwrap().unwrap();
        let first = Arc::clone(&acceptor.server);
        acceptor.look_at_files();
        assert!(Arc::ptr_eq(&acceptor.server, &first), "nothing has changed");
        write(&certificate, new.0).unwrap();
        acceptor.look_at_files();
        assert!(Arc::ptr_eq(&acceptor.server, &first), "the old key does not fit");
        write(&key, new.1).unwrap();
        acceptor.look_at_files();
        assert!(!Arc::ptr_eq(&acceptor.server, &first));
    }
}
