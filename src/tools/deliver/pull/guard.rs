//! Stops a pull that is aimed at the wrong directory.

use std::collections::BTreeSet;
use std::path::Path;

use rustix::fs::{Access, access};

use crate::common::secrets::Keyring;
use crate::node::storage::names::is_node_file;
use crate::tools::deliver::directory::{Directory, Kind};
use crate::tools::deliver::prefix::{Entry, Prefix};
use crate::tools::deliver::pull::plan::PullPlan;
use crate::tools::deliver::pull::revision::{is_first_pull, is_mirror, pulled_revision};
use crate::tools::failure::Failure;
use crate::tools::mistakes::files::{
    CREDENTIAL_BYTES_MAX, Credential, CredentialFinder, READ_BY_OTHERS, describe_special_directory,
    is_secret_path,
};
use crate::tools::mistakes::force::refusal;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::{NameList, quoted};

const ADVICE: &str = "name another directory, or add --force";

/// Refuses to delete in a directory of the system or a home directory, unless it is known to hold only the files
/// of this prefix.
pub(super) fn check_directory(
    path: &Path,
    directory: &Directory,
    prefix: &Prefix,
    entries: &[Entry<'_>],
) -> Result<(), Failure> {
    let Some(description) = describe_special_directory(path) else { return Ok(()) };
    if is_mirror(path, prefix) || !PullPlan::may_delete(entries, directory)? {
        return Ok(());
    }

    let shown = quoted(&path.to_string_lossy());
    Err(Failure::usage(format!("--delete would empty {shown}, which is {description}; {ADVICE}")))
}

/// Refuses a first pull whose prefix or directory is one level too high, as `apps/$NAME` and `www/$NAME` are without
/// `NAME`. Later pulls follow the keys, whatever they become.
pub(super) fn check_first_pull(
    plan: &PullPlan<'_>,
    directory: &Path,
    prefix: &Prefix,
) -> Result<(), Failure> {
    if !is_first_pull(directory, prefix) {
        return Ok(());
    }
    let shown = quoted(&directory.to_string_lossy());
    let refuse =
        |problem: String| Err(refusal(format!("{shown} {problem}; is a variable empty?"), "--force"));

    for folder in &plan.new_folders {
        let inner = Prefix(format!("{}{}/", prefix.0, folder.display()));
        if pulled_revision(directory, &inner).is_some() {
            return refuse(format!(
                "has the files of {}, and would get all of {}",
                quoted(&inner.0),
                quoted(&prefix.0)
            ));
        }
    }

    if plan.report.unchanged > 0 || plan.writes.iter().any(|file| file.replaces) {
        return Ok(());
    }
    let mut lost = NameList::default();
    for (path, kind) in &plan.surplus {
        if *kind == Kind::Folder {
            lost.add(&path.to_string_lossy());
        }
    }
    match lost.describe("folder") {
        Some(lost) => refuse(format!("has none of the new files, and --delete would remove {lost}")),
        None => Ok(()),
    }
}

/// Refuses to delete a secret, and to delete or overwrite a node's data.
pub(super) fn check_plan(
    plan: &PullPlan<'_>,
    directory: &Directory,
    prefix: &Prefix,
    finder: &CredentialFinder,
) -> Result<(), Failure> {
    let refuse = |verb: &str, path: &Path, description: &str| {
        let shown = directory.shown(path);
        Err(Failure::usage(format!("the pull would {verb} {shown}, which is {description}; {ADVICE}")))
    };

    let mut possible_secrets = NameList::default();
    for (path, kind) in plan.obstacles.iter().chain(&plan.surplus) {
        if is_node_file(&directory.full_path(path)) {
            return refuse("delete", path, "a file of a node");
        }
        if *kind == Kind::File && is_secret(directory, path, finder) {
            return refuse("delete", path, Credential::Secret.text());
        }
        if *kind == Kind::File && looks_like_secret(directory, path) {
            if is_first_pull(&directory.full_path(Path::new("")), prefix) {
                return refuse("delete", path, "private, and looks like the secret of a cluster");
            }
            possible_secrets.add(&path.to_string_lossy());
        }
    }
    for file in &plan.writes {
        if is_node_file(&directory.full_path(file.path)) {
            return refuse("write", file.path, "a file of a node");
        }
    }

    if let Some(files) = possible_secrets.describe("private file") {
        warn(&format!(
            "--delete removes {files} with content that looks like a cluster's secret; if a node needs such \
             a file, copy it from another node"
        ));
    }
    Ok(())
}

/// Whether a file is private and has the format that `keva secret` writes. Only the first pull refuses to delete it,
/// because an earlier pull may have written the secret of another program.
fn looks_like_secret(directory: &Directory, path: &Path) -> bool {
    let is_private = directory.mode(path).is_ok_and(|mode| mode & READ_BY_OTHERS == 0);
    if !is_private {
        return false;
    }
    let Ok(content) = directory.read(path, CREDENTIAL_BYTES_MAX) else { return false };
    Keyring::parse(&String::from_utf8_lossy(&content)).is_ok()
}

fn is_secret(directory: &Directory, path: &Path, finder: &CredentialFinder) -> bool {
    let full_path = directory.full_path(path);
    match directory.read(path, CREDENTIAL_BYTES_MAX) {
        Ok(content) => finder.recognize(&full_path, &content) == Some(Credential::Secret),
        // A user may delete a file that only the node's user can read.
        Err(_) => is_secret_path(&full_path),
    }
}

/// Lets a dry run fail as a real run would, at the first folder of the plan that this user cannot change.
pub(super) fn check_writable(plan: &PullPlan<'_>, directory: &Path) -> Result<(), Failure> {
    let mut folders = BTreeSet::new();
    folders.extend(plan.writes.iter().filter_map(|file| file.path.parent()));
    folders.extend(plan.obstacles.keys().chain(plan.surplus.keys()).filter_map(|path| path.parent()));

    for folder in folders {
        let path = directory.join(folder);
        let existing = path.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("."));
        if let Err(error) = access(existing, Access::WRITE_OK) {
            return Err(Failure::cannot_write(existing, &error.into()));
        }
    }
    Ok(())
}
