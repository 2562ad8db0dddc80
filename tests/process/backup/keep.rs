//! `keva backup --keep` and `keva restore DIRECTORY`: whatever goes wrong, the newest intact backup stays.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use crate::node::disks::SmallDisk;
use crate::program::{keva, outcome, read, save_directory, write};
use crate::used::{Age, test_on_both_ages};
use support::cluster::{Cluster, report, wait_for, wait_until};
use support::disks::{empty_directory, put, stop};
use support::launch;

const TEMP: &str = "keva-backup.part";

/// A node, and the directory `backups` for its backups.
struct Host {
    cluster: Cluster,
    backups: PathBuf,
}

impl Host {
    fn start(age: Age) -> Host {
        let cluster = age.start(1);
        let backups = cluster.directory().join("backups");
        fs::create_dir(&backups).expect("a name that is free");
        Host { cluster, backups }
    }

    fn run(&self, line: &str) -> (i32, String, String) {
        let mut command = keva(self.cluster.directory());
        outcome(
            command.args(line.split(' ')).env("KEVA_ENDPOINT", self.cluster.client_address(0).to_string()),
        )
    }

    /// Sets the key `k`, and makes a backup, which must be silent.
    #[track_caller]
    fn save(&self, value: &str, keep: usize) {
        assert_eq!(self.run(&format!("put k {value}")).0, 0);
        assert_eq!(self.run(&format!("backup --keep {keep} backups")), (0, String::new(), String::new()));
    }

    /// The value of `k` after a restore, and the messages of the restore.
    fn restored(&self) -> (String, String) {
        assert_eq!(self.run("delete k").0, 0);
        let (code, _, stderr) = self.run("restore backups");
        assert_eq!(code, 0, "{stderr}");
        (self.run("get k").1.trim_end().to_owned(), stderr)
    }

    /// The backup fails on the first night after a loss only, the first backup stays, and a restore does not choose.
    #[track_caller]
    fn assert_loss_is_noticed(&self, message: &str) {
        let backup = "backup --keep 1 backups";
        for (line, expected) in [(backup, 1), (backup, 0), ("restore --merge backups", 2)] {
            let (code, _, stderr) = self.run(line);
            assert!(code == expected && stderr.contains(message), "{line}: {code} {stderr}");
        }
        assert_eq!(self.listing(), "1 3");
    }

    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.backups).expect("it exists");
        let mut names: Vec<_> =
            entries.map(|it| it.expect("an entry").file_name().into_string().expect("text")).collect();
        names.sort();
        names
    }

    /// The names in the directory, with only the number for a backup.
    fn listing(&self) -> String {
        let short = |name: &String| {
            let number = name.strip_prefix("keva-0").filter(|_| name.ends_with("Z.backup"));
            number.map_or(name.as_str(), |it| it[..5].trim_start_matches('0')).to_owned()
        };
        self.names().iter().map(short).collect::<Vec<_>>().join(" ")
    }

    fn path(&self, position: usize) -> PathBuf {
        self.backups.join(&self.names()[position])
    }

    /// Starts a backup from a node that the test plays. Returns when it has asked, and got the head of the response.
    fn start_backup(&self, start: impl FnOnce(&str) -> Command) -> (Child, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.set_nonblocking(true).expect("a socket");
        let line =
            format!("backup --keep 1 backups --endpoint {}", listener.local_addr().expect("it listens"));
        let child = start(&line).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
        let (mut node, _) = wait_for("the backup to connect", || listener.accept().ok());
        BufReader::new(&node).lines().find(|line| line.as_ref().expect("a request").is_empty());
        node.write_all(b"HTTP/1.1 200 OK\r\nKeva-Node: host1\r\nTransfer-Encoding: chunked\r\n\r\n")
            .expect("it reads");
        (child, node)
    }

    /// Starts a backup that stops halfway. The returned function sends the rest.
    fn start_half_a_backup(&self) -> (Child, impl FnOnce() + use<>) {
        // More than the program buffers.
        assert_eq!(self.run(&format!("put k {}", "v".repeat(50_000))).0, 0);
        let mut snapshot = self.run("backup").1;
        let rest = snapshot.split_off(snapshot.find("{\"crc32c\"").expect("a last line"));
        let (child, mut node) = self.start_backup(|line| {
            let mut command = keva(self.cluster.directory());
            command.args(line.split(' '));
            command
        });
        send(&mut node, &snapshot);
        wait_until("a part to be written", || {
            self.backups.join(TEMP).metadata().is_ok_and(|it| it.len() > 0)
        });
        (child, move || send(&mut node, &rest))
    }
}

fn send(node: &mut TcpStream, chunk: &str) {
    node.write_all(format!("{:x}\r\n{chunk}\r\n", chunk.len()).as_bytes()).expect("it reads");
}

#[test]
fn a_full_disk_leaves_every_backup() {
    let host = Host::start(Age::New);
    fs::remove_dir(&host.backups).expect("it is empty");
    let Some(disk) = SmallDisk::mount(&host.backups, "1m") else { return };
    host.save("old", 1);
    disk.fill();
    let (code, _, stderr) = host.run("backup --keep 1 backups");
    assert!(code == 1 && stderr.contains("Make space for one more backup"), "{code} {stderr}");
    assert_eq!((host.listing().as_str(), host.restored().0.as_str()), ("ballast 1", "old"));
    disk.make_space();
    host.save("new", 1);
    assert_eq!(host.listing(), "2");
}

#[test]
fn killed_backups_leave_one_file_that_does_not_count() {
    let host = Host::start(Age::New);
    host.save("old", 1);
    for _ in 0..2 {
        let (mut child, _finish) = host.start_half_a_backup();
        child.kill().and_then(|()| child.wait()).expect("it runs");
        assert_eq!(host.listing(), format!("1 {TEMP}"));
    }
    // Even if it was killed just before the rename.
    write(host.backups.join(TEMP), host.run("backup").1);
    assert_eq!(host.restored().0, "old");
    host.save("new", 1);
    assert_eq!((host.listing().as_str(), host.restored().0.as_str()), ("2", "new"));
}

#[test]
fn a_clock_that_was_set_back_does_not_change_the_order() {
    let host = Host::start(Age::New);
    host.save("first", 2);
    host.save("second", 2);
    // These two were made while the clock was far ahead.
    for (position, year) in [(0, 2999), (1, 2998)] {
        let path = host.backups.join(format!("keva-00000{}-{year}-01-01T000000Z.backup", position + 1));
        fs::rename(host.path(position), &path).expect("it exists");
        let ahead = SystemTime::now() + Duration::from_secs(year * 10_000);
        File::open(path).and_then(|file| file.set_modified(ahead)).expect("it exists");
    }
    host.save("third", 2);
    assert_eq!((host.listing().as_str(), host.restored().0.as_str()), ("2 3", "third"));
}

#[test]
fn the_second_of_two_backups_at_once_is_refused() {
    let host = Host::start(Age::New);
    host.save("old", 1);
    let (mut first, finish) = host.start_half_a_backup();
    let (code, _, stderr) = host.run("backup --keep 1 backups");
    assert!(code == 1 && stderr.contains("another keva backup is writing it"), "{code} {stderr}");
    assert_eq!(host.listing(), format!("1 {TEMP}"));
    finish();
    assert!(first.wait().expect("it ends").success());
    assert_eq!((host.listing().as_str(), host.restored().0.len()), ("2", 50_000));
}

fn damaged_backups_and_other_files_do_not_count(age: Age) {
    let host = Host::start(age);
    for value in ["first", "second", "third"] {
        host.save(value, 3);
    }
    assert_eq!(host.path(0).metadata().expect("it exists").permissions().mode() & 0o777, 0o600);
    fs::copy(host.path(0), host.backups.join("mine")).expect("there is space");
    write(host.path(2), read(host.path(2)).replace("third", "thirt"));
    let (value, stderr) = host.restored();
    assert_eq!(value, "second");
    assert!(
        stderr.contains("skipping backups/keva-000003") && stderr.contains("restoring backups/keva-000002")
    );
    symlink("mine", host.backups.join("keva-000000-2020-01-01T000000Z.backup")).expect("a name that is free");
    let (code, _, stderr) = host.run("backup --keep 2 backups");
    assert!(code == 0 && stderr.contains("does not count as a backup: it is damaged"), "{code} {stderr}");
    assert_eq!(host.listing(), " 2 3 4 mine", "the link has the number 0");
}

fn the_last_backup_with_keys_stays(age: Age) {
    let host = Host::start(age);
    host.save("precious", 1);
    assert_eq!(host.run("delete k").0, 0);
    host.assert_loss_is_noticed("has no keys, unlike backups/keva-000001");
}

fn locks_pings_and_reports_do_not_hide_the_loss_of_all_data(age: Age) {
    let host = Host::start(age);
    for line in
        ["lock worker --service web -- true", "put _services/backup/nightly 26h", "put leader me --ttl 1h"]
    {
        assert_eq!(host.run(line).0, 0, "{line}");
    }
    host.save("precious", 1);
    assert_eq!(host.run("delete k").0, 0);
    host.assert_loss_is_noticed("has only keys with a time to live, unlike backups/keva-000001");
}

fn the_last_large_backup_stays(age: Age) {
    let host = Host::start(age);
    for number in 0..10 {
        assert_eq!(put(&mut host.cluster.client(0), &format!("many/{number}"), "1").status, 200);
    }
    host.save("precious", 1);
    assert_eq!(host.run("delete --prefix many/").0, 0);
    host.assert_loss_is_noticed("much smaller than backups/keva-000001");
}

fn two_clusters_in_one_directory_are_told_apart(age: Age) {
    let host = Host::start(age);
    let other = Host::start(Age::New);
    host.save("own", 1);
    let status = host.cluster.client(0).ask("GET", "/v1/cluster", &[], b"").json();
    assert!(read(host.path(0)).contains(&format!("\"cluster\":{}", status["cluster"])));

    assert_eq!(other.run("put k foreign").0, 0);
    let endpoint = other.cluster.client_address(0);
    let (code, _, stderr) = host.run(&format!("backup --keep 1 backups --endpoint {endpoint}"));
    assert!(code == 1 && stderr.contains("another cluster than backups/keva-000001"), "{stderr}");
    assert_eq!(host.listing(), "1 2");

    let (code, _, stderr) = host.run("restore --merge backups");
    assert!(code == 2 && stderr.contains("another cluster than backups/keva-000001"), "{stderr}");
    let (code, _, stderr) = host.run("restore --merge backups --force");
    assert!(code == 0 && stderr.contains("and this cluster is"), "{stderr}");
}

#[test]
fn a_restored_cluster_continues_its_directory_without_a_failure() {
    let mut host = Host::start(Age::New);
    host.save("old", 14);
    let directory = host.cluster.node(0).working_directory().to_owned();
    for value in ["first", "second"] {
        host.cluster.node(0).kill();
        empty_directory(&directory);
        let line =
            format!("restore backups --node-identity host1 --working-directory {}", directory.display());
        let (code, _, stderr) = host.run(&line);
        assert_eq!(code, 0, "{stderr}");
        host.cluster.start_all();
        host.save(value, 14);
    }
}

#[test]
fn a_loss_right_after_a_restore_is_noticed() {
    let mut host = Host::start(Age::New);
    host.save("precious", 1);
    let directory = host.cluster.node(0).working_directory().to_owned();
    host.cluster.node(0).kill();
    empty_directory(&directory);
    let line = format!("restore backups --node-identity host1 --working-directory {}", directory.display());
    assert_eq!(host.run(&line).0, 0);
    host.cluster.start_all();

    assert_eq!(host.run("delete k").0, 0);
    host.assert_loss_is_noticed("has no keys, unlike backups/keva-000001");
}

fn stopped_nodes_and_mistakes(age: Age) {
    let mut host = Host::start(age);
    for (line, expected, message) in [
        ("backup --keep 0 backups", 2, "at least 1"),
        ("backup --keep 1", 2, "required"),
        ("backup --keep 1 absent", 1, "mount its disk"),
        ("backup backups", 1, "add --keep"),
        ("restore backups", 2, "no intact backup"),
    ] {
        let (code, _, stderr) = host.run(line);
        assert!(code == expected && stderr.contains(message), "{line}: {code} {stderr}");
    }
    host.save("old", 1);
    host.cluster.node(0).terminate();
    host.cluster.node(0).wait_exit();
    let link = host.cluster.directory().join("stopped");
    symlink(host.cluster.node(0).working_directory(), link).expect("a name that is free");
    let saved = host.run("backup --keep 1 --working-directory stopped backups");
    assert_eq!((saved, host.listing().as_str()), ((0, String::new(), String::new()), "2"));
    let (code, stdout, stderr) = host.run("restore --working-directory new --node-identity a backups");
    assert_eq!((code, stdout), (0, format!("{}\n", 1 + age.keys())), "{stderr}");
}

#[test]
fn a_terminal_shows_the_progress_of_a_long_backup() {
    let host = Host::start(Age::New);
    let screen = host.cluster.directory().join("screen");
    let (mut terminal, mut node) = host.start_backup(|line| {
        let mut command = launch::command("script");
        command.arg("-qfec").arg(format!("keva {line}")).arg(&screen);
        command.current_dir(host.cluster.directory()).stdin(Stdio::null());
        command
    });
    send(&mut node, "{\"keva_snapshot\":1,\"revision\":1,\"keys\":1000000}\n");
    wait_until("the progress", || {
        send(&mut node, "{\"put\":\"k\",\"value\":\"\"}\n");
        fs::read_to_string(&screen).is_ok_and(|text| text.contains("keva: saving keys: "))
    });
    drop(node);
    assert_eq!((terminal.wait().expect("it ends").code(), host.listing().as_str()), (Some(1), ""));
}

/// A node that returns with an old copy of its disk keeps its cluster ID, but lacks the latest writes.
#[test]
fn a_backup_with_a_higher_revision_stays() {
    let mut host = Host::start(Age::New);
    host.save("old", 1);
    stop(&mut host.cluster, 0);
    let put_back = save_directory(&mut host.cluster, 0);
    host.cluster.start_all();
    for _ in 0..10 {
        host.save("new", 1);
    }

    stop(&mut host.cluster, 0);
    put_back();
    host.cluster.start_all();
    let (code, _, errors) = host.run("backup --keep 1 backups");
    assert!(code == 1 && errors.contains("has a lower revision than"), "{errors}");
    assert_eq!(host.listing(), "11 12");
}

#[test]
fn no_backup_gets_a_number_that_would_make_it_the_oldest() {
    let host = Host::start(Age::New);
    host.save("old", 1);
    let name = host.names()[0].replacen("000001", &u64::MAX.to_string(), 1);
    fs::rename(host.path(0), host.backups.join(&name)).expect("the name is free");

    let (code, _, errors) = host.run("backup --keep 1 backups");
    assert!(code == 1 && errors.contains("the highest possible number"), "{errors}");
    assert_eq!(host.names(), [name]);
}

#[test]
fn an_unreadable_backup_is_not_passed_over_for_an_older_one() {
    let host = Host::start(Age::New);
    host.save("old", 2);
    host.save("new", 2);
    fs::set_permissions(host.path(1), fs::Permissions::from_mode(0o000)).expect("it is the test's own");

    // In a user namespace of its own, even root must obey the mode.
    let mut command = launch::command("unshare");
    command.args(["--user", "keva", "restore", "--merge", "backups"]).current_dir(host.cluster.directory());
    let (code, _, errors) = outcome(command.env("KEVA_ENDPOINT", host.cluster.client_address(0).to_string()));
    if errors.starts_with("unshare:") {
        return report(&format!("SKIPPED: an unreadable backup, in a user namespace: {errors}"));
    }
    assert!(code == 2 && errors.contains("use sudo"), "{errors}");
    assert_eq!(host.run("get k").1.trim_end(), "new");
}

test_on_both_ages!(
    damaged_backups_and_other_files_do_not_count,
    the_last_backup_with_keys_stays,
    locks_pings_and_reports_do_not_hide_the_loss_of_all_data,
    the_last_large_backup_stays,
    two_clusters_in_one_directory_are_told_apart,
    stopped_nodes_and_mistakes,
);
