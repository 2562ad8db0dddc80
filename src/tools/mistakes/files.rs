//! Recognizes the files and directories that a command must not destroy or publish by mistake.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::client::Client;
use crate::common::config::Config;
use crate::common::os::files::{HOME_FOLDERS, ROOT_HOME, SYSTEM_DIRECTORIES};
use crate::common::secrets::{AccessFile, Keyring, Secret, Token};
use crate::common::util::files::{probe_new_file, read_small};
use crate::common::util::text::decode_lossy;
use crate::node::storage::names::is_node_file;

/// The maximum size of a file that is examined for being a secret or an access file.
pub(crate) const CREDENTIAL_BYTES_MAX: usize = 64 << 10;
/// The name that the manual gives the secret file.
const SECRET_NAME: &str = "keva.secret";
/// The name that the manual gives the configuration file.
const CONFIG_NAME: &str = "keva.toml";
/// The bit of a mode that lets all users read.
pub(crate) const READ_BY_OTHERS: u32 = 0o004;
/// The bit of a mode that lets the group read.
pub(crate) const READ_BY_GROUP: u32 = 0o040;

/// Says what the directory is, if it belongs to the system or is a user's home, however its path is spelled.
pub(crate) fn describe_special_directory(path: &Path) -> Option<&'static str> {
    let real = path.canonicalize().ok()?;
    let is_same = |known: &Path| known.canonicalize().is_ok_and(|known| known == real);
    let Some(name) = real.file_name() else { return Some("the root directory") };

    let is_user_home = HOME_FOLDERS.iter().any(|folder| is_same(&Path::new(folder).join(name)));
    if is_user_home || is_same(Path::new(ROOT_HOME)) {
        Some("a home directory")
    } else if SYSTEM_DIRECTORIES.iter().map(Path::new).any(is_same) {
        Some("a system directory")
    } else {
        None
    }
}

/// Says what the file is, if a node or a client may need it.
pub(crate) fn describe_needed_file(path: &Path) -> Option<&'static str> {
    if is_node_file(path) {
        return Some("a file of a node");
    }

    let bytes = read_small(path).ok()?;
    let text = decode_lossy(&bytes);
    if Keyring::parse(&text).is_ok() {
        Some("a secret")
    } else if AccessFile::find_token(&text).is_some() {
        Some("an access file")
    } else if path.ends_with(CONFIG_NAME) || Config::lists_nodes(&text) {
        Some("the configuration of a node")
    } else {
        None
    }
}

/// Describes the mistake if other users could read a secret that is written to `path`. An existing file keeps its mode,
/// and may be readable by its group, because the user may have chosen that.
pub(crate) fn exposure(path: &Path) -> Option<String> {
    let shown = path.display();
    if let Ok(existing) = fs::metadata(path) {
        if !existing.is_file() || existing.mode() & READ_BY_OTHERS == 0 {
            return None;
        }
        return Some(format!("all users of this host can read {shown}; restrict it with chmod o-r"));
    }

    // Some file systems ignore modes. If no file can be created, the command's own write says why.
    let new_file = probe_new_file(path).ok()?;
    if new_file.mode() & (READ_BY_GROUP | READ_BY_OTHERS) == 0 {
        return None;
    }
    Some(format!(
        "other users could read {shown}, because a file cannot be made private there; name another place"
    ))
}

/// A file that gives access to a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Credential {
    Secret,
    OwnAccessFile,
    OtherAccessFile,
}

impl Credential {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Credential::Secret => "the secret of a cluster",
            Credential::OwnAccessFile => "the access file in use",
            Credential::OtherAccessFile => "an access file",
        }
    }
}

/// Recognizes credentials by their content, so that a copy counts too.
pub(crate) struct CredentialFinder {
    access: Option<AccessFile>,
}

impl CredentialFinder {
    pub(crate) fn new(client: &Client) -> CredentialFinder {
        CredentialFinder { access: client.endpoint().access.clone() }
    }

    pub(crate) fn recognize(&self, path: &Path, content: &[u8]) -> Option<Credential> {
        if content.len() > CREDENTIAL_BYTES_MAX {
            return None;
        }
        let text = decode_lossy(content);

        // A checksum and the secrets of many programs have 64 hexadecimal digits too.
        if let Ok(keyring) = Keyring::parse(&text)
            && (is_secret_path(path) || self.is_of_cluster(&keyring) || is_in_environment(&keyring))
        {
            return Some(Credential::Secret);
        }

        let token = AccessFile::find_token(&text)?;
        if self.access.as_ref().is_some_and(|own| own.token == token) {
            Some(Credential::OwnAccessFile)
        } else if token.is_of_keva() {
            Some(Credential::OtherAccessFile)
        } else {
            None
        }
    }

    /// Whether the token or a pinned key of this client is derived from one of the secrets.
    fn is_of_cluster(&self, keyring: &Keyring) -> bool {
        let Some(access) = &self.access else { return false };
        let has_token = keyring.iter().any(|secret| Token::root(secret) == access.token);
        has_token || keyring.pins().iter().any(|pin| access.pins.contains(pin))
    }
}

/// Whether the path is that of a cluster's secret file. Either its name contains `keva.secret`, or a `keva.toml` in its
/// directory or above refers to it.
pub(crate) fn is_secret_path(path: &Path) -> bool {
    if path.file_name().is_some_and(|name| name.to_string_lossy().contains(SECRET_NAME)) {
        return true;
    }
    let Ok(real) = path.canonicalize() else { return false };
    let configs = real.ancestors().skip(1).map(|folder| folder.join(CONFIG_NAME));
    configs.filter_map(|config| secret_path_of(&config)).any(|named| named == real)
}

/// The canonical path of the secret file that a configuration file names.
fn secret_path_of(config: &Path) -> Option<PathBuf> {
    // Opening a pipe could block.
    if !config.is_file() {
        return None;
    }
    let bytes = read_small(config).ok()?;
    let name = Config::secret_file_in(&decode_lossy(&bytes))?;
    config.with_file_name(name).canonicalize().ok()
}

fn is_in_environment(keyring: &Keyring) -> bool {
    let direct = env::var_os("KEVA_SECRET_FILE").map(PathBuf::from);
    let configured = env::var_os("KEVA_CONFIG_FILE").and_then(|config| secret_path_of(Path::new(&config)));
    direct.iter().chain(&configured).any(|path| is_in_file(keyring, path))
}

fn is_in_file(keyring: &Keyring, path: &Path) -> bool {
    // Reading a pipe could block.
    if !path.is_file() {
        return false;
    }
    let Ok(named) = Keyring::read(path) else { return false };
    keyring.iter().map(Secret::id).any(|id| named.find(id).is_some())
}
