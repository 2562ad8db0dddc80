//! The file with the cluster's secret.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::Path;

use crate::limits::{SECRET_FILE_BYTES_MAX, SECRETS_MAX};
use crate::secrets::pin::Pin;
use crate::secrets::secret::{Secret, SecretId};
use crate::util::files::{rename, sync_name};
use crate::util::text::decode;

/// The secrets of a cluster, one for each line of the file: one, and more only while it is being replaced. None: other
/// hosts cannot reach its nodes.
///
/// Nodes speak with the first one and understand all. So the cluster goes on while its nodes are restarted one after
/// the other, some with the new file and some with the old one.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Keyring(Vec<Secret>);

impl Keyring {
    /// Reads the file.
    ///
    /// # Errors
    /// With one line that says where and what to do. Nothing that the file holds is in it.
    pub fn read(path: &Path) -> Result<Keyring, String> {
        let (place, mut bytes) = (path.display(), Vec::new());
        let read = File::open(path).and_then(|file| file.take(SECRET_FILE_BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(|error| {
            let advice = match error.kind() {
                io::ErrorKind::PermissionDenied => "give it to the user that runs the node".to_owned(),
                _ => format!("copy the file from another node, or make one with keva secret {place}"),
            };
            format!("{place}: cannot read the secret: {error}; {advice}")
        })?;
        let text = decode(&bytes).map_err(|problem| format!("{place}{problem}"))?;
        Keyring::parse(&text).map_err(|problem| format!("{place}{problem}"))
    }

    /// Reads what is in the file.
    ///
    /// # Errors
    /// With what is to be put behind the file's name.
    pub fn parse(text: &str) -> Result<Keyring, String> {
        let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
        let secret = |(number, line): (usize, &str)| {
            Secret::parse(line.trim().trim_matches(['"', '\''])).ok_or_else(|| {
                format!(
                    ":{}: a secret is 64 random hexadecimal digits; copy the file from another node, or remove it and make one with keva \
                     secret",
                    number + 1
                )
            })
        };
        let secrets: Vec<Secret> = lines.map(secret).collect::<Result<_, _>>()?;
        match secrets.len() {
            0 => Err(": there is no secret in it; remove the file and make one with keva secret".into()),
            1..=SECRETS_MAX => Ok(Keyring(secrets)),
            count => Err(format!(": {count} secrets, and {SECRETS_MAX} are the most; delete the last lines")),
        }
    }

    /// Makes a file with a new secret, for this user only. With `rotate` the file is there, and the new secret comes
    /// above those that it has.
    ///
    /// # Errors
    /// When the file cannot be written, or is there and was not to be. Nothing was changed then.
    pub fn write_new(path: &Path, rotate: bool) -> Result<(), String> {
        let mut secrets = vec![Secret::random()];
        if rotate {
            secrets.extend(Keyring::read(path)?.0);
        }
        if secrets.len() > SECRETS_MAX {
            let problem =
                "has secrets enough; first copy it to every node and restart them, then delete its last line";
            return Err(format!("{} {problem}", path.display()));
        }
        let text: String = secrets.iter().map(|secret| secret.to_text() + "\n").collect();
        let advice = format!("keva secret --rotate {} replaces a secret", path.display());
        write_private(path, &text, rotate, &advice)
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The one that clients know the nodes by. It is the last: so it stays until all nodes understand the new one, and
    /// all clients know that.
    #[must_use]
    pub fn for_clients(&self) -> Option<&Secret> {
        self.0.last()
    }

    /// All of them, the newest first.
    pub fn iter(&self) -> std::slice::Iter<'_, Secret> {
        self.0.iter()
    }

    /// The public keys by which clients know the nodes, now and when the secret is replaced. None in a program without
    /// TLS.
    #[must_use]
    pub fn pins(&self) -> Vec<Pin> {
        #[cfg(feature = "tls")]
        return self.0.iter().map(crate::secrets::certificate::pin).collect();
        #[cfg(not(feature = "tls"))]
        Vec::new()
    }

    /// The one with this name.
    #[must_use]
    pub fn find(&self, id: SecretId) -> Option<&Secret> {
        self.0.iter().find(|secret| secret.id() == id)
    }
}

/// Their names, as a node says which secret it has.
impl fmt::Display for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<String> = self.0.iter().map(|secret| secret.id().to_string()).collect();
        f.write_str(&ids.join(" and "))
    }
}

/// Whether other users of this host can read a file that they should not.
///
/// # Errors
/// When the system does not say.
pub fn is_public(path: &Path) -> io::Result<bool> {
    Ok(fs::metadata(path)?.mode() & 0o004 != 0)
}

/// Writes a file that only this user can read. Without `replace` it must not be there, or `advice` says what to do; with
/// it, the new one belongs to whom the old one did.
pub(super) fn write_private(path: &Path, text: &str, replace: bool, advice: &str) -> Result<(), String> {
    let written = if replace { replace_private(path, text) } else { create_private(path, text).map(drop) };
    written.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            format!("{} is there already and stays as it is; {advice}", path.display())
        }
        _ => format!("cannot write {}: {error}", path.display()),
    })
}

fn create_private(path: &Path, text: &str) -> io::Result<File> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let written =
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).and_then(|()| sync_name(path));
    // Half a secret helps nobody. The first error is the one that counts.
    written.inspect_err(|_| drop(fs::remove_file(path))).map(|()| file)
}

fn replace_private(path: &Path, text: &str) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let mut temporary = path.clone().into_os_string();
    temporary.push(".tmp");
    // Left by somebody who was interrupted.
    let _ = fs::remove_file(&temporary);
    let old = fs::metadata(&path)?;
    let file = create_private(Path::new(&temporary), text)?;
    fchown(&file, Some(old.uid()), Some(old.gid()))
        .and_then(|()| file.set_permissions(old.permissions()))
        .and_then(|()| rename(Path::new(&temporary), &path))
        // The secrets lie nowhere but in their file.
        .inspect_err(|_| drop(fs::remove_file(&temporary)))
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
        refused(&format!("{secret}\n").repeat(SECRETS_MAX + 1), "4 secrets, and 3 are the most");
        assert_eq!(Keyring::parse(&format!(" {secret}\r\n\n")).map(|secrets| secrets.0.len()), Ok(1));
        assert_eq!(Keyring::parse(&format!("'{secret}'\n\"{secret}\"\n")).map(|it| it.0.len()), Ok(2));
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
        assert_eq!((both.0.len(), both.for_clients()), (2, first.0.first()), "clients know the old one");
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
    fn a_file_stays_whose_and_where_it_was() {
        let scratch = tempfile::tempdir().expect("there is space");
        let [path, link, left] = ["kept", "keva.secret", "kept.tmp"].map(|name| scratch.path().join(name));
        fs::write(&path, "old").and_then(|()| fs::write(&left, "half")).expect("there is space");
        std::os::unix::fs::symlink(&path, &link).expect("there is space");
        let is_root = std::os::unix::fs::chown(&path, Some(1), Some(2)).is_ok();
        for (mode, others_read) in [(0o640, false), (0o604, true)] {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("it is there");
            assert_eq!(is_public(&link).expect("it is there"), others_read);
            write_private(&link, "new", true, "").expect("there is space");
            let now = fs::symlink_metadata(&path).expect("it is there");
            assert_eq!(now.mode() & 0o777, mode);
            assert!(!is_root || (now.uid(), now.gid()) == (1, 2));
            assert_eq!(fs::read_to_string(&path).expect("it is there"), "new");
            assert!(link.is_symlink() && !left.exists());
        }
    }

    #[test]
    fn what_cannot_be_put_in_place_is_not_left_beside_it() {
        let scratch = tempfile::tempdir().expect("there is space");
        let directory = scratch.path().join("keva.secret");
        fs::create_dir(&directory).expect("there is space");
        replace_private(&directory, "secret").expect_err("a file does not replace a directory");
        assert_eq!(fs::read_dir(scratch.path()).expect("it is there").count(), 1);
    }
}
