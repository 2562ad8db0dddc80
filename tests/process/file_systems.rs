//! Backups, secrets and access files on file systems that lack features, such as exFAT and network shares. `strace` plays
//! such a file system.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::process::Command;

use crate::program::{outcome, read, write};
use crate::secrets::create;
use support::cluster::{Cluster, ClusterOptions, report};
use support::disks::file_names;
use support::node_process::NodeProcess;

/// No permissions, owners, locks or syncs.
const LACKS: [&str; 3] = ["fchmod,fchown:error=EPERM", "flock:error=ENOLCK", "fsync:error=EOPNOTSUPP"];
/// No renaming onto a file that exists.
const NO_RENAME: &str = "/^rename:error=EEXIST";
const NOBODY: u32 = 65_534;

/// A node with a secret, and the empty directory `share`.
fn start() -> Cluster {
    let settings = "secret_file = 'keva.secret'\n[anonymous]\nread = ['']\n";
    let mut cluster = create(&ClusterOptions::new(1).settings(settings));
    cluster.start_all();
    fs::create_dir(cluster.directory().join("share")).expect("a name that is free");
    cluster
}

/// Runs a command that must succeed although these system calls fail. Returns its standard error.
#[track_caller]
fn run(cluster: &Cluster, faults: &[&str], line: &str) -> String {
    let mut command = Command::new("strace");
    command.args(["-f", "-o", "/dev/null"]).args(faults.iter().map(|fault| format!("--inject={fault}")));
    command.arg(NodeProcess::program()).args(line.split(' ')).current_dir(cluster.directory());
    command
        .env("KEVA_ENDPOINT", cluster.client_address(0).to_string())
        .env("KEVA_SECRET_FILE", "keva.secret");

    let (code, _, errors) = outcome(command.env_remove("KEVA_ACCESS_FILE"));
    assert_eq!(code, 0, "{line}: {errors}");
    errors
}

fn can_run(test: &str) -> bool {
    let strace = Command::new("strace").args(["-o", "/dev/null", "true"]).status();
    let can_run = rustix::process::geteuid().is_root() && strace.is_ok_and(|status| status.success());
    if !can_run {
        report(&format!("\n!!!! SKIPPED {test}: it needs root and strace !!!!\n"));
    }
    can_run
}

#[test]
fn files_are_written_without_permissions_locks_syncs_and_renames() {
    if !can_run("files_are_written_without_permissions_locks_syncs_and_renames") {
        return;
    }
    let cluster = start();
    let share = cluster.directory().join("share");
    for line in
        ["backup --keep 1 share", "backup share/saved", "secret share/secret", "access add web share/web"]
    {
        assert_eq!(run(&cluster, &LACKS, line), "");
    }

    // A new file cannot get these permissions.
    fs::set_permissions(share.join("web"), fs::Permissions::from_mode(0o640)).expect("it exists");
    for (file, line) in [
        ("web", "access add web share/web --replace"),
        ("saved", "backup share/saved"),
        ("secret", "secret --rotate share/secret"),
    ] {
        let before = read(share.join(file));
        assert_eq!(run(&cluster, &[&LACKS[..], &[NO_RENAME]].concat(), line), "");
        assert_ne!(read(share.join(file)), before, "{line}");
    }
    assert_eq!(share.join("web").metadata().expect("it exists").permissions().mode() & 0o777, 0o640);
    assert_eq!(file_names(&share).len(), 4, "no temporary file is left");
    run(&cluster, &[], "status --access-file share/web");
}

/// A share may show every file as one of another user.
#[test]
fn the_leftover_of_a_mapped_owner_is_replaced_and_not_written_to() {
    if !can_run("the_leftover_of_a_mapped_owner_is_replaced_and_not_written_to") {
        return;
    }
    let cluster = start();
    let leftover = cluster.directory().join("share/saved.part");
    write(&leftover, "half");
    chown(&leftover, Some(NOBODY), None).expect("root may do that");
    let reader = fs::File::open(&leftover).expect("it exists");

    run(&cluster, &[], "backup share/saved");
    assert_eq!(file_names(&cluster.directory().join("share")), ["saved"]);
    assert_eq!(std::io::read_to_string(reader).expect("it is open"), "half");
}
