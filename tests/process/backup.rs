//! Backups of real nodes: `/v1/snapshot`, `keva backup` and `keva restore`.

mod keep;
mod pipes;
mod restore;

use std::fs::File;
use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{FileTypeExt as _, symlink};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Stdio;

use crate::program::{outcome, read, write};
use crate::used::{Age, test_on_both_ages};
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::http_client::{Connection, HttpClient};
use support::launch;

/// This many values are more than the buffers of two sockets hold.
const FILLING: usize = 20_000;
const FILLING_VALUE_BYTES: usize = 1_000;
const SNAPSHOT: &str = "GET /v1/snapshot HTTP/1.1\r\nHost: h\r\n\r\n";

/// Runs a client command in `directory`. Returns its exit code, standard output and standard error.
fn keva(directory: &Path, endpoint: SocketAddr, words: &[&str]) -> (i32, String, String) {
    outcome(crate::program::keva(directory).args(words).env("KEVA_ENDPOINT", endpoint.to_string()))
}

/// Writes so many keys that a snapshot has many chunks.
fn fill(client: &mut HttpClient) {
    let value = "v".repeat(FILLING_VALUE_BYTES);
    let keys: Vec<usize> = (0..FILLING).collect();
    for keys in keys.chunks(900) {
        let puts: Vec<String> =
            keys.iter().map(|key| format!("{{\"put\":\"k/{key:05}\",\"value\":\"{value}\"}}")).collect();
        let body = format!("{{\"then\":[{}]}}", puts.join(","));
        assert_eq!(client.ask("POST", "/v1/storage/txn", &[], body.as_bytes()).status, 200);
    }
}

/// Checks that `keva backup` gets all keys from this node.
fn saved(cluster: &Cluster, node: usize) {
    let (code, stdout, stderr) =
        keva(cluster.directory(), cluster.client_address(node), &["backup", "saved"]);
    assert_eq!((code, stdout, stderr.as_str()), (0, format!("{FILLING}\n"), ""));
}

/// Another user of the directory could have created the `.part` file: to read the backup, or to overwrite another file.
fn a_planted_part_file_is_refused(cluster: &Cluster) {
    let directory = cluster.directory();
    let (victim, draft) = (directory.join("victim"), directory.join("nightly.part"));
    write(&victim, "precious");
    for link in [std::fs::hard_link::<&Path, &Path>, |from, to| std::os::unix::fs::symlink(from, to)] {
        link(&victim, &draft).expect("a link");
        let (code, _, stderr) = keva(directory, cluster.client_address(0), &["backup", "nightly"]);
        assert!(code == 1 && stderr.contains("cannot write"), "{stderr}");
        assert_eq!(std::fs::read(&victim).expect("it is there"), b"precious");
        std::fs::remove_file(&draft).expect("it is there");
    }
}

/// A client that does not read blocks other backups, but no other request. If the node stops, the client can see that its
/// backup is incomplete.
fn one_backup_runs_at_a_time(cluster: &mut Cluster, node: usize) {
    let mut slow = Connection::raw(cluster.client_address(node), SNAPSHOT).stream;
    let mut received = vec![0];
    slow.read_exact(&mut received).expect("it begins");
    let mut client = cluster.client(node);
    let answer = client.ask("GET", "/v1/snapshot", &[], b"");
    assert_eq!(answer.status, 503, "{}", answer.text());
    assert_eq!(client.ask("GET", "/v1/snapshot?consistency=old", &[], b"").status, 400);
    assert_eq!(client.ask("HEAD", "/v1/snapshot", &[], b"").status, 200);
    assert_eq!(client.ask("GET", "/v1/storage/key/k/00000", &[], b"").status, 200);
    cluster.node(node).terminate();
    cluster.node(node).wait_exit();
    // A reset shows this as well as a missing last chunk does.
    let _ = slow.read_to_end(&mut received);
    assert!(!received.ends_with(b"0\r\n\r\n"), "what is not whole must not look whole");
    cluster.start_node(node);
}

/// A node that is stopped during the read barrier does not start a snapshot that it could not finish.
fn a_stopping_node_starts_no_backup(cluster: &mut Cluster, leader: usize, node: usize) {
    cluster.node(leader).pause();
    let mut client = Connection::raw(cluster.client_address(node), SNAPSHOT);
    cluster.node(node).terminate();
    wait_until("the node to stop", || TcpStream::connect(cluster.client_address(node)).is_err());
    cluster.node(leader).resume();
    let answer = client.answer();
    assert!(answer.status == 503 && answer.text().contains("stopping"), "{answer:?}");
    cluster.node(node).wait_exit();
    cluster.start_node(node);
}

/// The next backup can start when the client of the previous one has disconnected.
fn a_disconnect_allows_the_next_backup(cluster: &Cluster, node: usize) {
    let mut gone = Connection::raw(cluster.client_address(node), "GET /v1/snapshot HTTP/1.0\r\n\r\n").stream;
    gone.read_exact(&mut [0]).expect("it begins");
    drop(gone);
    saved(cluster, node);
}

#[test]
fn backups_of_a_running_cluster() {
    let mut cluster = Cluster::start(3);
    fill(&mut cluster.client(0));
    a_planted_part_file_is_refused(&cluster);
    let leader = cluster.leader();
    let follower = cluster.others(leader)[0];
    one_backup_runs_at_a_time(&mut cluster, follower);
    a_disconnect_allows_the_next_backup(&cluster, follower);
    a_stopping_node_starts_no_backup(&mut cluster, leader, follower);

    // Only a stale backup works after the majority is lost.
    let (left, lost) = (leader, cluster.others(leader));
    cluster.kill_at_once(&lost);
    let directory = cluster.directory().to_owned();
    let endpoint = cluster.client_address(left);
    let (code, _, stderr) = keva(&directory, endpoint, &["backup", "--timeout", "1s", "none"]);
    assert_eq!(code, 1, "{stderr}");
    assert!(!directory.join("none").exists() && !directory.join("none.part").exists());
    let (code, stdout, stderr) = keva(&directory, endpoint, &["backup", "--stale", "rescued"]);
    assert_eq!((code, stdout, stderr.as_str()), (0, format!("{FILLING}\n"), ""));
}

/// Backups to a pipe, a socket, a symbolic link and a locked file. None of these is damaged.
fn backup_destinations(directory: &Path, node: SocketAddr, saved: &str) {
    // Not /dev/stdout: a bug would replace that for the whole host.
    let (code, stdout, stderr) = keva(directory, node, &["backup", "/proc/self/fd/1"]);
    assert_eq!((code, stdout.lines().count(), stderr.as_str()), (0, saved.lines().count(), ""));
    // The reader closes the pipe before the end.
    let mut child = launch::keva();
    child.args(["backup", "--endpoint", &node.to_string()]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = child.spawn().expect("the program starts");
    drop(child.stdout.take());
    assert_eq!(child.wait().expect("it ends").code(), Some(1));

    let _socket = UnixListener::bind(directory.join("socket")).expect("a name that is free");
    assert_eq!(keva(directory, node, &["backup", "socket"]).0, 1);
    assert!(directory.join("socket").metadata().is_ok_and(|there| there.file_type().is_socket()));

    write(directory.join("target"), "");
    symlink("target", directory.join("link")).expect("a name that is free");
    assert_eq!(keva(directory, node, &["backup", "link"]).0, 0);
    assert!(directory.join("link").is_symlink());
    let target = read(directory.join("target"));
    assert_eq!(target.lines().count(), saved.lines().count());

    let draft = File::create(directory.join("busy.part")).expect("a name that is free");
    draft.lock().expect("it is not locked");
    let (code, _, stderr) = keva(directory, node, &["backup", "busy"]);
    assert!(code == 1 && stderr.contains("another keva backup is writing it"), "{code} {stderr}");
    assert!(directory.join("busy.part").exists(), "it belongs to the other one");
}

/// By their computed sizes, keys and versions leave a backup no room for the replaced values.
#[test]
fn a_slow_backup_gets_the_memory_that_a_small_node_has_free() {
    let cluster = Cluster::start_with(&ClusterOptions::new(1).settings("[limits]\nmemory_max = '64MiB'\n"));
    let mut client = cluster.client(0);
    let mut put = |number: u8, round: u8| {
        let path = format!("/v1/storage/key/file/{number:02}");
        assert_eq!(client.ask("PUT", &path, &[], &vec![round; 256 << 10]).status, 200);
    };
    (0..96).for_each(|number| put(number, 0xf0));
    (0..40).for_each(|number| put(number, 0xf1));

    let mut command = crate::program::keva(cluster.directory());
    command.args(["backup", "-", "--timeout", "4m", "--endpoint", &cluster.client_address(0).to_string()]);
    let mut backup = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    backup.stdout.as_mut().expect("it is piped").read_exact(&mut [0; 1000]).expect("it has begun");
    (64..96).for_each(|number| put(number, 0xf2));

    let output = backup.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn a_backup_is_restored(age: Age) {
    let old = Cluster::start(1);
    let mut new = age.start(1);
    let directory = old.directory().to_owned();
    let mut client = old.client(0);
    let mut put = |key: &str, headers: &[(&str, &str)], value: &[u8]| {
        let answer = client.ask("PUT", &format!("/v1/storage/key/{key}"), headers, value);
        assert_eq!(answer.status, 200, "{}", answer.text());
    };
    put("text", &[], "\u{e9}\"\\\n".as_bytes());
    put("bytes", &[("Content-Type", "image/png")], &[0, 255, 128]);
    put("empty", &[], b"");
    put("odd%0Akey%22", &[], b"1");
    put("expiring?ttl=65m", &[], b"2");
    // As JSON, these are longer than a transaction can be.
    put("large-text", &[("Content-Type", "a/b")], &[1; 300_000]);
    put("large-bytes?ttl=125m", &[], &[254; 1 << 20]);
    for many in 0..1_100 {
        put(&format!("many/{many}"), &[], b"x");
    }
    let (code, stdout, stderr) = keva(&directory, old.client_address(0), &["backup", "saved"]);
    assert_eq!((code, stdout.as_str(), stderr.as_str()), (0, "1107\n", ""));
    let saved = read(directory.join("saved"));
    let (code, stdout, _) = keva(&directory, old.client_address(0), &["backup"]);
    assert_eq!((code, stdout.lines().count()), (0, saved.lines().count()));
    backup_destinations(&directory, old.client_address(0), &saved);

    write(directory.join("damaged"), saved.replacen("many/1\"", "many/l\"", 1));
    let endpoint = new.client_address(0);
    let (code, _, stderr) = keva(&directory, endpoint, &["restore", "damaged"]);
    assert!(code == 2 && stderr.contains("cannot restore damaged: it is damaged"), "{code} {stderr}");
    write(directory.join("all"), saved.repeat(2));
    let (code, _, stderr) = keva(&directory, endpoint, &["restore", "all"]);
    let newest = format!("tail -n +{}", 1107 + 2 + 1);
    assert!(code == 2 && stderr.contains("several snapshots") && stderr.contains(&newest), "{code} {stderr}");
    // A slow restore prints its progress on standard error.
    let (code, stdout, stderr) = keva(&directory, endpoint, &["restore", "--merge", "saved"]);
    assert_eq!((code, stdout.as_str()), (0, "1107\n"), "{stderr}");
    for key in
        ["text", "bytes", "empty", "odd%0Akey%22", "expiring", "large-text", "large-bytes", "many/1099"]
    {
        // TTLs are compared in steps of ten minutes, because restored keys expire a little later.
        let get = |cluster: &Cluster| {
            let answer = cluster.client(0).ask("GET", &format!("/v1/storage/key/{key}"), &[], b"");
            let ttl =
                answer.header("keva-ttl").map(|seconds| seconds.parse::<u64>().expect("a number") / 600);
            (answer.status, answer.header("content-type").map(str::to_owned), ttl, answer.body.clone())
        };
        assert_eq!(get(&new), get(&old), "{key}");
    }

    let [before, now] = [&old, &new].map(|cluster| {
        let answer = cluster.client(0).ask("GET", "/v1/storage/key/text", &[], b"");
        (answer.revision(), answer.etag())
    });
    assert!(now.1 > before.0, "a restored key is newer than all that was saved: {before:?} {now:?}");

    let (code, _, stderr) = keva(&directory, endpoint, &["restore", "--prefix", "many/", "saved"]);
    assert!(code == 1 && stderr.contains("has keys already"), "{code} {stderr}");
    assert_eq!(keva(&directory, endpoint, &["restore", "--merge", "saved"]).0, 0);
    let (code, _, stderr) = keva(&directory, endpoint, &["restore", "/proc/self/fd/0"]);
    assert!(code == 2 && stderr.contains("it is neither a file nor a pipe"), "{code} {stderr}");
    new.node(0).kill();
    let (code, _, stderr) =
        keva(&directory, endpoint, &["restore", "--merge", "saved", "--timeout", "100ms"]);
    assert!(code == 1 && stderr.contains("the same command with --merge"), "{code} {stderr}");
    new.start_node(0);
    assert_eq!(
        new.client(0).ask("GET", "/v1/storage/keys?count", &[], b"").text(),
        format!("{}\n", 1107 + age.keys())
    );
}

/// A backup by the previous version. This version refuses the working directories of that one.
const PREVIOUS_VERSION_BACKUP: &str = r#"{"keva_snapshot":1,"revision":5,"keys":4}
{"put":"bin","value_base64":"AAH/Ymlu"}
{"put":"config/name","value":"plain"}
{"put":"short","value":"x","ttl":"2591999984ms"}
{"put":"typed","value":"{\"a\":1}","content_type":"application/json"}
{"crc32c":"6e76ef85"}
"#;

#[test]
fn a_backup_of_the_previous_version_is_restored() {
    let cluster = Cluster::start(1);
    let directory = cluster.directory();
    write(directory.join("saved"), PREVIOUS_VERSION_BACKUP);
    let (code, stdout, stderr) = keva(directory, cluster.client_address(0), &["restore", "--merge", "saved"]);
    assert_eq!((code, stdout.as_str(), stderr.lines().count()), (0, "4\n", 1), "{stderr}");
    assert!(stderr.contains("may repeat revisions"), "{stderr}");
    let get = |key: &str| cluster.client(0).ask("GET", &format!("/v1/storage/key/{key}"), &[], b"");
    assert_eq!(get("bin").body, b"\0\x01\xffbin");
    assert_eq!(get("config/name").body, b"plain");
    assert_eq!(get("typed").header("content-type"), Some("application/json"));
    assert!(get("short").header("keva-ttl").is_some());
}

test_on_both_ages!(a_backup_is_restored,);
