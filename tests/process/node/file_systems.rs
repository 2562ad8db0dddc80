//! Nodes, backups, secrets and access files on file systems such as exFAT and network shares. `strace` plays
//! such a file system.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::process::Command;

use crate::node::secrets::create;
use crate::program::{outcome, read, write};
use support::caller::Running;
use support::cluster::{Cluster, ClusterOptions, report, wait_for};
use support::disks::{file_names, get, put};
use support::launch;

/// No permissions, owners, locks, syncs or reserved space.
const LACKS: [&str; 3] =
    ["fchmod,fchown:error=EPERM", "flock:error=ENOLCK", "fsync,fallocate:error=EOPNOTSUPP"];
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
    let mut command = launch::command("strace");
    command.args(["-f", "-o", "/dev/null"]).args(faults.iter().map(|fault| format!("--inject={fault}")));
    command.arg(launch::program()).args(line.split(' ')).current_dir(cluster.directory());
    command
        .env("KEVA_ENDPOINT", cluster.client_address(0).to_string())
        .env("KEVA_SECRET_FILE", "keva.secret");

    let (code, _, errors) = outcome(&mut command);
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

/// Mounts 64 KiB of another user on `share`, with the old backup `share/saved`. `backup` runs without the powers of root, behind
/// the words that it is given.
const SMALL_SHARE: &str = r#"
    mkdir share temp && mount -t tmpfs -o size=64k,uid=65534,mode=755 none share && echo old >share/saved || exit 9
    backup() { TMPDIR=temp "$@" setpriv --bounding-set=-all --inh-caps=-all "$0" backup share/saved --force --timeout 4m; }
"#;

/// Runs the script after [`SMALL_SHARE`], for a node with one value. Returns standard output and standard error.
fn run_on_small_share(value_bytes: usize, script: &str) -> Option<(String, String)> {
    if !can_run("a backup on a small share") {
        return None;
    }
    if !Command::new("unshare").args(["-m", "true"]).status().is_ok_and(|status| status.success()) {
        report("\n!!!! SKIPPED a backup on a small share: it needs a mount namespace !!!!\n");
        return None;
    }
    let cluster = Cluster::start(1);
    assert_eq!(put(&mut cluster.client(0), "a", "v".repeat(value_bytes).as_str()).status, 200);

    let mut command = launch::command("unshare");
    command.args(["-m", "sh", "-c", &format!("{SMALL_SHARE}{script}")]).arg(launch::program());
    command.current_dir(cluster.directory()).env("KEVA_ENDPOINT", cluster.client_address(0).to_string());
    let (_, output, errors) = outcome(&mut command);

    assert_eq!(file_names(&cluster.directory().join("temp")), [""; 0], "{errors}");
    Some((output, errors))
}

#[test]
fn a_backup_that_does_not_fit_leaves_the_old_one() {
    let script = "backup; backup strace -f -o /dev/null --inject=fallocate:error=EOPNOTSUPP; cat share/saved";
    let Some((output, errors)) = run_on_small_share(100 << 10, script) else { return };
    assert!(output == "old\n", "{errors}");
    assert_eq!(errors.matches("older backups are unchanged").count(), 2, "{errors}");
}

#[test]
fn a_signal_waits_until_a_longer_backup_is_overwritten() {
    let script = "seq 5000 >share/saved
        backup strace -f -o /dev/null --inject=copy_file_range,sendfile:error=EINVAL:signal=TERM:delay_exit=200000 >/dev/null
        \"$0\" restore --merge share/saved";
    let Some((output, errors)) = run_on_small_share(1, script) else { return };
    assert_eq!(output, "1\n", "{errors}");
}

#[test]
fn a_writable_file_of_another_user_is_overwritten_unless_its_directory_is_sticky() {
    let script = "chown 65533 share/saved; chmod 666 share/saved
        chmod +t share; backup; cat share/saved
        chmod -t share; backup";
    let Some((output, errors)) = run_on_small_share(1, script) else { return };
    assert_eq!(output, "old\n1\n", "{errors}");
    assert!(
        errors.contains("belongs to another user") && errors.contains("other users can read"),
        "{errors}"
    );
}

/// On a network share, each of these calls hangs while the server does.
#[test]
fn the_thread_that_answers_reads_does_not_inspect_the_files() {
    if !can_run("the_thread_that_answers_reads_does_not_inspect_the_files") {
        return;
    }
    let mut cluster = Cluster::start(1);
    let pid = cluster.node(0).pid();
    let log = cluster.directory().join("calls");
    let mut strace = launch::command("strace");
    strace.args(["-qf", "--trace=%%stat,%%statfs", &format!("--attach={pid}"), "-o"]).arg(&log);
    let _strace = Running(strace.spawn().expect("it starts"));

    let subjects = ["keva.id", "\"seg-", "\"spare-", "statfs"];
    let calls = wait_for("two inspections", || {
        assert_eq!(get(&mut cluster.client(0), "/metrics").status, 200);
        let calls = fs::read_to_string(&log).ok()?;
        subjects.iter().all(|subject| calls.matches(subject).count() >= 2).then_some(calls)
    });
    for call in calls.lines().filter(|call| call.starts_with(&format!("{pid} "))) {
        assert!(!subjects.iter().any(|subject| call.contains(subject)), "{call}");
    }
}
