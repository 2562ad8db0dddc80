//! The file with the cluster's secret.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::common::secrets::authority::Authority;
use crate::common::secrets::pin::Pin;
use crate::common::secrets::secret::{Secret, SecretId};
use crate::common::util::credentials::{CONTENT_INSTEAD_OF_PATH, is_content};
use crate::common::util::files::{
    create_private, inherit_permissions, overwrite, read_small, replace, sync, sync_name, with_suffix,
};
use crate::common::util::text::decode_lines;

/// The maximum number of secrets of a cluster: the new one, the old one, and one more for a second rotation before the
/// first is complete.
pub(crate) const SECRETS_MAX: usize = 3;

/// The cluster's secrets, one for each line of the file. There is more than one only during a rotation. A
/// cluster without a secret has an empty keyring.
///
/// Nodes send with the first secret and accept all of them. So the cluster keeps working during a rolling
/// restart, while some nodes have the new file and some the old one.
///
/// The nodes' TLS key changes when the old secret is deleted. curl then exits with 90 for an access file that
/// lacks the new pin, and with 60 for an old `ca.pem`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Keyring(Vec<Secret>);

impl Keyring {
    /// Reads the file.
    ///
    /// # Errors
    /// One line that says where the problem is and what to do. It never quotes the file's content.
    pub fn read(path: &Path) -> Result<Keyring, String> {
        let shown = path.display();
        let bytes = read_small(path).map_err(|error| {
            if is_content(path) {
                return format!("--secret-file, KEVA_SECRET_FILE or secret_file {CONTENT_INSTEAD_OF_PATH}");
            }
            let advice = match error.kind() {
                io::ErrorKind::PermissionDenied => "let the node's user read it".to_owned(),
                _ => format!("copy the file from another node, or create one with keva secret {shown}"),
            };
            format!("{shown}: cannot read the secret: {error}; {advice}")
        })?;
        let text = decode_lines(&bytes).map_err(|problem| format!("{shown}{problem}"))?;
        Keyring::parse(&text).map_err(|problem| format!("{shown}{problem}"))
    }

    /// Parses the content of the file.
    ///
    /// # Errors
    /// A message that is meant to follow the file name.
    pub fn parse(text: &str) -> Result<Keyring, String> {
        let mut secrets = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.trim();
            if line.is_empty() {
                continue;
            }
            let Some(secret) = Secret::parse(line.trim_matches(['"', '\''])) else {
                let advice = "copy the file from another node, or remove it and create one with keva secret";
                return Err(format!(":{number}: a secret is 64 random hexadecimal digits; {advice}"));
            };
            secrets.push(secret);
        }

        match secrets.len() {
            0 => Err(": there is no secret in it; remove the file and create one with keva secret".into()),
            1..=SECRETS_MAX => Ok(Keyring(secrets)),
            count => Err(format!(": {count} secrets, the limit is {SECRETS_MAX}; delete the last lines")),
        }
    }

    /// Creates a file with a new secret, readable only by its owner. With `rotate`, adds the new secret to
    /// the top of an existing file.
    ///
    /// # Errors
    /// The file cannot be written, or it exists and `rotate` is not set. Nothing was changed.
    pub fn write_new(path: &Path, rotate: bool) -> Result<(), String> {
        let mut secrets = vec![Secret::random()];
        if rotate {
            let Keyring(older) = Keyring::read(path)?;
            secrets.extend(older);
        }
        if secrets.len() > SECRETS_MAX {
            let advice = "copy it to every node and restart them, then delete its last line";
            return Err(format!("{} has too many secrets; {advice}", path.display()));
        }

        let text: String = secrets.iter().map(|secret| secret.to_text() + "\n").collect();
        let advice = format!("keva secret --rotate {} replaces a secret", path.display());
        write_private(path, text.as_bytes(), rotate, &advice)
    }

    /// Whether there is no secret.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The secret behind the nodes' TLS key. It is the oldest one, so it stays in use until all nodes and
    /// clients have the new one.
    #[cfg(feature = "tls")]
    #[must_use]
    pub(crate) fn for_clients(&self) -> Option<&Secret> {
        self.0.last()
    }

    /// All secrets, the newest first.
    pub fn iter(&self) -> std::slice::Iter<'_, Secret> {
        self.0.iter()
    }

    /// The pins for all secrets, so that clients keep working after a rotation. Empty in a build without TLS.
    #[must_use]
    pub fn pins(&self) -> Vec<Pin> {
        #[cfg(feature = "tls")]
        return self.0.iter().map(crate::common::secrets::certificate::pin).collect();
        #[cfg(not(feature = "tls"))]
        Vec::new()
    }

    /// The CAs of all secrets. Empty in a build without TLS.
    #[must_use]
    pub fn authorities(&self) -> Vec<Authority> {
        #[cfg(feature = "tls")]
        return self.0.iter().map(crate::common::secrets::certificate::signed_authority).collect();
        #[cfg(not(feature = "tls"))]
        Vec::new()
    }

    /// The secret with this ID.
    #[must_use]
    pub fn find(&self, id: SecretId) -> Option<&Secret> {
        self.0.iter().find(|secret| secret.id() == id)
    }
}

/// The IDs of the secrets, for messages.
impl fmt::Display for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<String> = self.0.iter().map(|secret| secret.id().to_string()).collect();
        f.write_str(&ids.join(" and "))
    }
}

/// Whether all users of this host can read the file.
///
/// # Errors
/// The file's metadata cannot be read.
pub(crate) fn is_public(path: &Path) -> io::Result<bool> {
    Ok(fs::metadata(path)?.mode() & 0o004 != 0)
}

/// Writes a file that only its owner can read. Without `replace`, an existing file is an error that ends with
/// `advice`. With `replace`, the new file keeps the owner and permissions of the old one.
pub(super) fn write_private(path: &Path, text: &[u8], replace: bool, advice: &str) -> Result<(), String> {
    let written = if replace { replace_private(path, text) } else { write_new_private(path, text).map(drop) };
    let shown = path.display();
    written.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => format!("{shown} exists already and stays as it is; {advice}"),
        _ => format!("cannot write {shown}: {error}"),
    })
}

fn write_new_private(path: &Path, text: &[u8]) -> io::Result<File> {
    let mut file = create_private(path)?;
    let written = file.write_all(text).and_then(|()| sync(&file)).and_then(|()| sync_name(path));
    if let Err(error) = written {
        // Remove a partial file, and report the first error.
        let _ = fs::remove_file(path);
        return Err(error);
    }
    Ok(file)
}

fn replace_private(path: &Path, text: &[u8]) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let old = fs::metadata(&path)?;
    let temporary = with_suffix(&path, ".tmp");
    // An interrupted run may have left it.
    let _ = fs::remove_file(&temporary);

    let file = write_new_private(&temporary, text)?;
    let replaced = match inherit_permissions(&file, &old) {
        Ok(()) => replace(&temporary, &path),
        Err(_) => overwrite(&temporary, &path),
    };

    // Leave no second copy of the secrets, unless a failed overwrite has made it the only one.
    if let Err(error) = replaced {
        if !error.is_target_touched {
            let _ = fs::remove_file(&temporary);
        }
        return Err(error.cause);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_file_that_cannot_be_used_says_why() {
        let secret = Secret::random().to_text();
        let refused = |text: &str, word: &str| {
            let problem = Keyring::parse(text).expect_err(word);
            assert!(problem.contains(word) && !problem.contains(&secret[..16]), "{problem}");
        };
        refused("", "there is no secret");
        refused(" \n", "there is no secret");
        refused(&format!("\n{secret}\n{}\n", &secret[1..]), ":3: a secret is 64 random");
        refused("hunter2", ":1: a secret is 64 random");
        refused(&format!("{secret}\n").repeat(SECRETS_MAX + 1), "4 secrets, the limit is 3");
        assert_eq!(Keyring::parse(&format!(" {secret}\r\n\n")).map(|secrets| secrets.0.len()), Ok(1));
        assert_eq!(
            Keyring::parse(&format!("'{secret}'\n\"{secret}\"\n")).map(|secrets| secrets.0.len()),
            Ok(2)
        );
    }

    #[test]
    fn a_new_secret_comes_above_the_old_one() {
        let scratch = tempfile::tempdir().expect("there is space");
        let path = scratch.path().join("keva.secret");
        Keyring::write_new(&path, true).expect_err("there is nothing to rotate");
        Keyring::write_new(&path, false).expect("there is space");
        let first = Keyring::read(&path).expect("it was just written");
        assert!(!is_public(&path).expect("it is there"));
        let refused = Keyring::write_new(&path, false).expect_err("it is there");
        assert!(refused.contains("stays as it is"), "{refused}");
        assert_eq!(Keyring::read(&path), Ok(first.clone()));

        Keyring::write_new(&path, true).expect("there is space");
        let both = Keyring::read(&path).expect("it was just written");
        assert_eq!(both.0.len(), 2);
        #[cfg(feature = "tls")]
        assert_eq!(both.for_clients(), first.0.first(), "clients know the old one");
        assert_eq!(both.find(first.0[0].id()), first.0.first());
        assert_eq!(first.find(both.0[0].id()), None);
        #[cfg(feature = "tls")]
        assert_eq!(both.pins()[1..], first.pins(), "clients are told of both");
        assert!(!is_public(&path).expect("it is there"));

        Keyring::write_new(&path, true).expect("there is space");
        let refused = Keyring::write_new(&path, true).expect_err("the one in use must not fall out");
        assert!(refused.contains("delete its last line"), "{refused}");
        assert_eq!(Keyring::read(&path).map(|secrets| secrets.0.len()), Ok(SECRETS_MAX));
        assert_eq!(fs::read_dir(scratch.path()).expect("it is there").count(), 1, "nothing else is left");
    }

    /// The file may belong to the user that runs the node, and it may be a symbolic link.
    #[test]
    fn a_replaced_file_keeps_its_owner_and_location() {
        let scratch = tempfile::tempdir().expect("there is space");
        let path = scratch.path().join("kept");
        let link = scratch.path().join("keva.secret");
        let left = scratch.path().join("kept.tmp");
        fs::write(&path, "old").expect("there is space");
        fs::write(&left, "half").expect("there is space");
        std::os::unix::fs::symlink(&path, &link).expect("there is space");

        let is_root = std::os::unix::fs::chown(&path, Some(1), Some(2)).is_ok();
        for (mode, others_read) in [(0o640, false), (0o604, true)] {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("it is there");
            assert_eq!(is_public(&link).expect("it is there"), others_read);
            write_private(&link, b"new", true, "").expect("there is space");
            let metadata = fs::symlink_metadata(&path).expect("it is there");
            assert_eq!(metadata.mode() & 0o777, mode);
            if is_root {
                assert_eq!(metadata.uid(), 1);
                assert_eq!(metadata.gid(), 2);
            }
            assert_eq!(fs::read_to_string(&path).expect("it is there"), "new");
            assert!(link.is_symlink());
            assert!(!left.exists());
        }
    }

    #[test]
    fn a_failed_replacement_leaves_no_temporary_file() {
        let scratch = tempfile::tempdir().expect("there is space");
        let directory = scratch.path().join("keva.secret");
        fs::create_dir(&directory).expect("there is space");
        replace_private(&directory, b"secret").expect_err("a file does not replace a directory");
        assert_eq!(fs::read_dir(scratch.path()).expect("it is there").count(), 1);
    }
}
