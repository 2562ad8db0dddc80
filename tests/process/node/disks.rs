//! Real nodes on full disks: writes that add data are refused, other requests work, no acknowledged write is lost, and the
//! node recovers when there is space again.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use support::caller::Caller;
use support::cluster::{Cluster, ClusterOptions, report, wait_until};
use support::disks::{SMALL_FILES, get, put, wait_said, write_some};
use support::http_client::HttpClient;
use support::http_message::Answer;
use support::workload::{Acknowledged, assert_all_there};

/// A small file system in memory, unmounted when dropped.
pub(crate) struct SmallDisk {
    pub(crate) path: PathBuf,
}

impl SmallDisk {
    /// Puts the first node on a new disk and starts all nodes. Returns `None` if the test may not mount.
    pub(crate) fn start(cluster: &mut Cluster, size: &str) -> Option<SmallDisk> {
        let disk = SmallDisk::mount(&cluster.directory().join("disk"), size)?;
        cluster.node(0).set_working_directory(&disk.path.join("workdir1"));
        cluster.start_all();
        Some(disk)
    }

    /// Mounts a new disk at `path`. Returns `None` if the test may not mount.
    pub(crate) fn mount(path: &Path, size: &str) -> Option<SmallDisk> {
        std::fs::create_dir(path).expect("a directory for the disk");
        let mut command = Command::new("mount");
        command.args(["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"]).arg(path);
        if !command.stderr(Stdio::null()).status().is_ok_and(|status| status.success()) {
            let test = std::thread::current().name().unwrap_or_default().to_owned();
            report(&format!("\n!!!! SKIPPED {test}: it may not mount a tmpfs !!!!\n"));
            return None;
        }
        Some(SmallDisk { path: path.to_owned() })
    }

    /// Fills the remaining space with a file that is not Keva's.
    pub(crate) fn fill(&self) {
        let mut ballast = File::create(self.ballast()).expect("a file on the disk");
        let block = vec![0x55; 64 << 10];
        while ballast.write_all(&block).is_ok() {}
        let rest = vec![0x55; 4096];
        while ballast.write_all(&rest).is_ok() {}
    }

    /// Deletes the file that `fill` has written.
    pub(crate) fn make_space(&self) {
        std::fs::remove_file(self.ballast()).expect("it is there");
    }

    fn ballast(&self) -> PathBuf {
        self.path.join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A lazy unmount, because the node may still be exiting.
        let _ = Command::new("umount").arg("-l").arg(&self.path).status();
    }
}

/// Writes new keys until the disk is full. Adds the acknowledged writes to `kept`.
pub(crate) fn write_until_full(client: &mut HttpClient, name: &str, kept: &mut Vec<Acknowledged>) -> Answer {
    let value = "0123456789abcdef".repeat(2_000);
    for number in 0..10_000 {
        let key = format!("{name}/{number}");
        let answer = put(client, &key, &value);
        match answer.status {
            200 => {
                let revision = answer.revision().expect("a write has a revision");
                kept.push(Acknowledged { key, value: value.clone(), revision, at: Instant::now() });
            }
            507 => return answer,
            status => panic!("{status} {}", answer.text()),
        }
    }
    panic!("320 MB do not fill the disk");
}

/// Checks which requests work on a full disk, and which do not.
fn assert_full(client: &mut HttpClient, kept: &mut Vec<Acknowledged>) {
    let refused = put(client, "more", &"x".repeat(20_000));
    assert_eq!(refused.status, 507, "{}", refused.text());
    for part in ["\"code\":\"disk-full\"", "\"applied\":\"no\"", "make space", "delete keys"] {
        assert!(refused.text().contains(part), "{}", refused.text());
    }
    assert_eq!(get(client, "/v1/storage/key/more").status, 204, "surely not applied");
    let gone = kept.pop().expect("something was written");
    let target = format!("/v1/storage/key/{}", gone.key);
    let deleted = client.ask("DELETE", &target, &[], b"");
    assert_eq!(deleted.status, 200, "{}", deleted.text());
    assert_eq!(get(client, &target).status, 204);
    // A value may be replaced by a smaller one.
    let smaller = kept.pop().expect("more than one was written");
    let answer = put(client, &smaller.key, "small");
    assert_eq!(answer.status, 200, "{}", answer.text());
    let revision = answer.revision().expect("a write has a revision");
    kept.push(Acknowledged { value: "small".into(), revision, at: Instant::now(), ..smaller });
    assert_all_there(client, kept);
    let ready = get(client, "/readyz?verbose");
    assert!(ready.status == 200 && ready.text().contains("disk: full"), "{}", ready.text());
    let cluster = get(client, "/v1/cluster").text();
    assert!(cluster.contains("\"disk_full\": true"), "{cluster}");
}

// Reads, deletions and a restart work, growth is refused, and the node notices when there is space again.
#[test]
fn a_full_disk_refuses_growth_and_recovers_by_itself() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1).wait_time("0.5").settings(SMALL_FILES));
    let Some(disk) = SmallDisk::start(&mut cluster, "48m") else { return };
    let mut client = cluster.client(0);
    let mut kept = Vec::new();
    write_some(&mut client, "first", 10, &mut kept);
    disk.fill();
    let offset = cluster.node(0).log_length();
    write_until_full(&mut client, "fill", &mut kept);
    let parts = ["WARN", "no space for more data", "507", "make space", "resume automatically"];
    wait_said(&mut cluster, 0, offset, &parts);
    assert_full(&mut client, &mut kept);

    cluster.node(0).kill();
    cluster.start_node(0);
    let mut client = cluster.client(0);
    assert_all_there(&mut client, &kept);
    write_until_full(&mut client, "refill", &mut kept);
    assert_full(&mut client, &mut kept);

    let offset = cluster.node(0).log_length();
    disk.make_space();
    wait_until("writes to be taken again", || put(&mut client, "again", "there is space").status == 200);
    wait_said(&mut cluster, 0, offset, &["there is space again"]);
    write_some(&mut client, "after", 100, &mut kept);
    assert_all_there(&mut client, &kept);
    // The node must exit before the disk is unmounted.
    cluster.node(0).kill();
}

/// Deletes most keys, and waits until that has freed space for new writes.
fn delete_most(client: &mut HttpClient, kept: &mut Vec<Acknowledged>) {
    for gone in kept.split_off(kept.len() / 4) {
        let deleted = client.ask("DELETE", &format!("/v1/storage/key/{}", gone.key), &[], b"");
        assert_eq!(deleted.status, 200, "{}", deleted.text());
    }
    wait_until("writes to be taken again", || put(client, "again", &"y".repeat(20_000)).status == 200);
    assert_all_there(client, kept);
}

// If Keva's own data has filled the disk, every deletion is accepted and frees space.
#[test]
fn deletions_free_space_on_a_full_disk() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1).wait_time("0.5").settings(SMALL_FILES));
    let Some(_disk) = SmallDisk::start(&mut cluster, "48m") else { return };
    let mut client = cluster.client(0);
    let mut kept = Vec::new();
    write_until_full(&mut client, "fill", &mut kept);
    delete_most(&mut client, &mut kept);
    cluster.node(0).kill();
}

// Overwriting a value keeps working, however little of the log fits on the disk.
#[test]
fn values_are_overwritten_on_a_full_disk() {
    let settings = "[storage]\nsegment_size = '1MiB'\nsnapshot_log_size = '16MiB'\n";
    let mut cluster = Cluster::create(&ClusterOptions::new(1).wait_time("0.5").settings(settings));
    let Some(disk) = SmallDisk::start(&mut cluster, "64m") else { return };
    let (mut client, value) = (cluster.client(0), "v".repeat(100_000));
    // The first 379 writes cause two snapshots, the second one just before the disk is filled.
    for (is_full, writes) in [(false, 379), (true, 200)] {
        if is_full {
            disk.fill();
        }
        for _ in 0..writes {
            wait_until("a write that needs no space", || put(&mut client, "k", &value).status == 200);
        }
    }
    cluster.node(0).kill();
}

// Deletions free space on a follower, even if it is too full to have received all the deleted keys.
#[test]
fn deletions_free_space_on_a_full_follower() {
    let mut cluster = Cluster::create(&ClusterOptions::new(3).wait_time("0.5"));
    let Some(_disk) = SmallDisk::start(&mut cluster, "70m") else { return };
    let (mut client, mut full, value) = (cluster.client(1), cluster.client(0), "v".repeat(1_000_000));
    let mut written = 0;
    while !get(&mut full, "/readyz?verbose").text().contains("full, even for replicated writes") {
        // A write may be refused while leadership is transferred to a node with space.
        written += usize::from(put(&mut client, &format!("big/{written}"), &value).status == 200);
        assert!(written < 200, "the disk of host1 does not become full");
    }
    let caller = Caller::new(&cluster, "deletions");
    caller.check(&["delete", "--prefix", "big/"], 0, &format!("{written}\n"), "has exceeded the history");
    assert_eq!(put(&mut client, "last", "small").status, 200);
    let last = "/v1/storage/key/last?consistency=stale";
    wait_until("host1 to catch up", || get(&mut full, last).text() == "small");
    cluster.wait_all_ready();
    cluster.kill_at_once(&[0, 1, 2]);
}

/// No key is left that the operator could delete.
#[test]
fn the_history_does_not_keep_a_follower_full() {
    let mut cluster = Cluster::create(&ClusterOptions::new(3).wait_time("0.5"));
    let Some(_disk) = SmallDisk::start(&mut cluster, "70m") else { return };
    let caller = Caller::new(&cluster, "history");
    caller.check(&["history", "--keep", "64MiB"], 0, "the cluster keeps up to 64MiB of history\n", "");

    let mut client = cluster.client(1);
    let value = "v".repeat(1_000_000);
    for number in 0..60 {
        // A write may be refused while leadership is transferred to a node with space.
        let _ = put(&mut client, &format!("big/{number}"), &value);
        let _ = client.ask("DELETE", &format!("/v1/storage/key/big/{number}"), &[], b"");
    }

    let mut small = cluster.client(0);
    wait_until("host1 to accept writes", || put(&mut small, "last", "small").status == 200);
    cluster.kill_at_once(&[0, 1, 2]);
}

/// As on a 32-bit host: the disk has space, but the process has no address space left to map its files.
#[test]
fn a_full_address_space_is_like_a_full_disk() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1).wait_time("0.5").settings(SMALL_FILES));
    let launcher = ["sh", "-c", "ulimit -v 200000; exec \"$0\" \"$@\""];
    cluster.node(0).set_launcher(launcher.map(String::from).to_vec());
    cluster.start_node(0);
    let (mut client, mut kept) = (cluster.client(0), Vec::new());
    write_until_full(&mut client, "fill", &mut kept);
    cluster.node(0).kill();
    cluster.start_node(0);
    client = cluster.client(0);
    assert_all_there(&mut client, &kept);
    write_until_full(&mut client, "refill", &mut kept);
    delete_most(&mut client, &mut kept);
    cluster.node(0).kill();
}
