//! What earlier versions stored is saved, restored and goes on: `stored/` keeps a working directory of each, as it was when
//! its node was killed, and what the same version's `keva backup` had saved a moment before.
//!
//! To keep another one: `KEEP=NAME DIRECTORY=... SAVED=... cargo test --test process -- --ignored keep_directory`. A
//! version is worth one when it writes something that no sample has.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use keva::common::limits::levels::{LEVEL, LEVEL_MIN};
use keva::node::replica::recover::read_state;
use keva::node::storage::{DataDir, salvage};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::program::outcome;
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::http_client::Connection;
use support::launch;

/// So many zeros in a row are not kept.
const ZEROS: usize = 64;
/// The log has the time at least this often. So much more a key may have left than a running node says.
const TIME_UNKNOWN_MS: u64 = 61_000;

#[derive(Serialize, Deserialize)]
pub(crate) struct Sample {
    /// Each file with its length, and its parts that are not zeros.
    files: BTreeMap<String, (usize, Vec<(usize, ByteBuf)>)>,
    pub(crate) saved: String,
}

pub(crate) fn samples() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/process/releases/stored")
}

impl Sample {
    pub(crate) fn read(name: &str) -> Sample {
        let bytes = fs::read(samples().join(name)).expect("it is a part of the sources");
        rmp_serde::from_slice(&bytes).expect("it was written by keep_directory")
    }

    pub(crate) fn unpack(&self, directory: &Path) {
        fs::create_dir(directory).expect("a name that is free");
        for (name, (len, parts)) in &self.files {
            let mut bytes = vec![0; *len];
            for (offset, part) in parts {
                bytes[*offset..offset + part.len()].copy_from_slice(part);
            }
            fs::write(directory.join(name), bytes).expect("there is space");
        }
    }

    /// The revision that the old cluster had reached, at least.
    fn revision(&self) -> u64 {
        first_line(&self.saved)["revision"].as_u64().expect("a number")
    }
}

/// Creates the working directory that an earlier version has left.
pub(crate) fn unpack_sample(name: &str, directory: &Path) {
    Sample::read(name).unpack(directory);
}

/// The parts of a file between long rows of zeros.
fn parts(bytes: &[u8]) -> Vec<(usize, ByteBuf)> {
    let (mut parts, mut start) = (Vec::new(), 0);
    while let Some(first) = bytes[start..].iter().position(|byte| *byte != 0) {
        start += first;
        let rest = &bytes[start..];
        let len =
            rest.windows(ZEROS).position(|window| window.iter().all(|byte| *byte == 0)).unwrap_or(rest.len());
        parts.push((start, ByteBuf::from(&rest[..len])));
        start += len;
    }
    parts
}

fn first_line(saved: &str) -> serde_json::Value {
    serde_json::from_str(saved.lines().next().expect("a first line")).expect("JSON")
}

/// All keys of a backup, each with the milliseconds that it has left.
fn keys(saved: &str) -> Vec<(serde_json::Value, Option<u64>)> {
    let lines: Vec<&str> = saved.lines().collect();
    let key = |line: &&str| {
        let mut key: serde_json::Value = serde_json::from_str(line).expect("JSON");
        let ttl = key.as_object_mut().expect("an object").remove("ttl");
        let ttl =
            ttl.map(|ttl| ttl.as_str().and_then(|ttl| ttl.strip_suffix("ms")?.parse().ok()).expect("a time"));
        (key, ttl)
    };
    lines[1..lines.len() - 1].iter().map(key).collect()
}

/// The same keys, and what is left of each is at most so much more.
fn assert_same(old: &str, new: &str, more_ms: u64) {
    let (old, new) = (keys(old), keys(new));
    assert_eq!(old.len(), new.len());
    for ((old, old_ttl), (new, new_ttl)) in old.iter().zip(&new) {
        assert_eq!(old, new);
        let is_right = match (old_ttl, new_ttl) {
            (Some(old), Some(new)) => (*old..=old + more_ms).contains(new),
            (old, new) => old == new,
        };
        assert!(is_right, "{}: {old_ttl:?} ms became {new_ttl:?}", old["put"]);
    }
}

/// Asserts that two backups have the same keys, and that the same keys have a time to live.
pub(crate) fn assert_same_keys(old: &str, new: &str) {
    let without_ttl =
        |backup: &str| keys(backup).into_iter().map(|(key, ttl)| (key, ttl.is_some())).collect::<Vec<_>>();
    assert_eq!(without_ttl(new), without_ttl(old));
}

/// The hash of the state that today's code computes from the sample's snapshot and log.
pub(crate) fn state_hash(sample: &Sample) -> u64 {
    let scratch = tempfile::tempdir().expect("there is space");
    let directory = scratch.path().join("old");
    sample.unpack(&directory);
    let found =
        DataDir::open_to_read(&directory).and_then(|files| salvage(files, false)).expect("it is sound");
    read_state(&found.storage).expect("formats stay").state_hash()
}

fn keva(words: &[&str]) -> (i32, String, String) {
    outcome(launch::keva().args(words))
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a plain name")
}

/// Saves what is in the directory, and changes nothing there. Returns the backup, and what was said.
fn save(directory: &Path, words: &[&str]) -> Result<(String, String), String> {
    let content = |directory: &Path| -> BTreeMap<PathBuf, Vec<u8>> {
        let files =
            fs::read_dir(directory).expect("it is there").map(|file| file.expect("it can be listed").path());
        files.map(|path| (path.clone(), fs::read(path).expect("it can be read"))).collect()
    };
    let before = content(directory);
    let (code, saved, said) = keva(&[&["backup", "--working-directory", text(directory)], words].concat());
    assert!(before == content(directory), "only read");
    if code == 0 { Ok((saved, said)) } else { Err(format!("{code} {saved}{said}")) }
}

/// What is in the way of a start is none of saving, and what is lost is said.
fn check_damage(directory: &Path, backup: &str) {
    for name in ["hard-state", "keva.id"] {
        fs::remove_file(directory.join(name)).expect("it is there");
    }
    let (saved, said) = save(directory, &[]).expect("all keys are there");
    assert!(saved == backup && said.contains("there may be newer writes elsewhere"), "{said}");
    let newest = directory.join("seg-0000000002.log");
    let mut bytes = fs::read(&newest).expect("it is there");
    let end = bytes.iter().rposition(|byte| *byte != 0).expect("it has entries");
    bytes[end] ^= 1;
    fs::write(&newest, &bytes).expect("there is space");
    let (before_the_cut, said) = save(directory, &[]).expect("the last write may not have been finished");
    assert!(said.contains("no whole entry"), "{said}");
    bytes.resize(bytes.len() - 1, 0);
    fs::write(&newest, bytes).expect("there is space");
    let refusal = save(directory, &[]).expect_err("writes may be lost");
    assert!(refusal.contains("is damaged") && refusal.contains("--stale"), "{refusal}");
    let (saved, said) = save(directory, &["--stale"]).expect("the entries are there");
    assert!(said.contains("seg-0000000002.log has only") && said.contains("no whole entry"), "{said}");
    assert!(saved == before_the_cut, "the file has lost only a zero");
}

/// The way of an operator from an old directory to a new cluster of three nodes.
#[test]
fn what_earlier_versions_stored_goes_on() {
    for name in ["4e41987", "c0db91e", "ecee644", "0d3dfb8", "ebea0d0"] {
        let sample = Sample::read(name);
        let has_tokens = first_line(&sample.saved).get("tokens").is_some();
        let mut cluster = if has_tokens {
            let settings = "secret_file = 'keva.secret'\n[anonymous]\nwrite = ['']\n";
            crate::node::secrets::create(&ClusterOptions::new(3).settings(settings))
        } else {
            Cluster::create(&ClusterOptions::new(3))
        };
        let (old, saved) = (cluster.directory().join("old"), cluster.directory().join("saved"));
        sample.unpack(&old);
        let (backup, said) = save(&old, &[]).expect("it is sound");
        assert!(said.contains("these are the data up to entry") && !said.contains("newer"), "{name}: {said}");
        assert_same(&sample.saved, &backup, TIME_UNKNOWN_MS);
        assert_eq!(first_line(&backup)["tokens"], first_line(&sample.saved)["tokens"], "{name}");
        assert!(first_line(&backup)["revision"].as_u64() >= Some(sample.revision()), "{name}");
        fs::write(&saved, &backup).expect("there is space");
        check_damage(&old, &backup);

        let new = cluster.directory().join("new");
        let restore =
            ["restore", "--working-directory", text(&new), "--node-identity", "host1", text(&saved)];
        let (code, count, said) = keva(&restore);
        assert_eq!((code, count), (0, format!("{}\n", keys(&backup).len())), "{name}: {said}");
        let (code, _, said) = keva(&restore);
        assert!(code == 2 && said.contains("already"), "{name}: {said}");
        cluster.node(0).set_working_directory(&new);
        (0..3).for_each(|node| cluster.start_node(node));
        // Not with `save`: a running node changes its files at any time.
        let (code, _, refusal) = keva(&["backup", "--working-directory", text(&new)]);
        assert!(code == 2 && refusal.contains("is in use by process"), "{refusal}");
        let restored = cluster.client(2).request("GET", "/v1/snapshot", &[], b"").expect("an answer").text();
        // Time goes on.
        assert_same(&restored, &backup, TIME_UNKNOWN_MS);
        let written = cluster.client(2).request("PUT", "/v1/storage/key/new", &[], b"1").expect("an answer");
        assert!(written.revision() > Some(sample.revision()), "{name}");
    }
}

/// The tokens of the samples since ecee644. `gone` was removed and `late` was replaced after the last snapshot.
fn check_tokens(cluster: &Cluster) {
    for (token, method, key, status) in [
        ("keva_root", "PUT", "other", 200),
        ("keva_web", "PUT", "app/visits/a", 200),
        ("keva_web", "PUT", "app/name", 403),
        ("keva_late", "GET", "app/name", 200),
        ("keva_replaced", "GET", "app/name", 401),
        ("keva_gone", "GET", "app/name", 401),
    ] {
        let header = [("Authorization", &*format!("Bearer {token}"))];
        let answer = cluster.client(0).ask(method, &format!("/v1/storage/key/{key}"), &header, b"");
        assert_eq!(answer.status, status, "{token} {method} {key}");
    }
}

#[test]
fn the_directory_and_the_backup_of_a_release_with_tokens_go_on() {
    for name in ["ecee644", "0d3dfb8", "ebea0d0"] {
        check_directory_and_backup(&Sample::read(name));
    }
}

fn check_directory_and_backup(sample: &Sample) {
    let settings = "secret_file = 'keva.secret'\n[anonymous]\nread = ['']\n";
    let mut cluster = crate::node::secrets::create(&ClusterOptions::new(1).settings(settings));
    let [old, new, saved] = ["old", "new", "saved"].map(|name| cluster.directory().join(name));
    sample.unpack(&old);
    fs::write(&saved, &sample.saved).expect("there is space");
    let (code, _, said) =
        keva(&["restore", "--working-directory", text(&new), "--node-identity", "host1", text(&saved)]);
    assert_eq!(code, 0, "{said}");

    for (directory, level) in [(old, LEVEL_MIN), (new, LEVEL)] {
        cluster.node(0).set_working_directory(&directory);
        cluster.start_node(0);
        let backup = cluster.client(0).ask("GET", "/v1/snapshot", &[], b"").text();
        assert_same_keys(&sample.saved, &backup);
        check_tokens(&cluster);
        assert_eq!(cluster.client(0).ask("GET", "/v1/cluster", &[], b"").json()["level"], level);
        cluster.node(0).kill();
    }
}

/// In the first two directories, the snapshot and the log have versions, forgotten values, a lease, a slot and a waiter.
/// The second also has repeats, stored outcomes that expire early or lose a value, a change of rights and a removed node.
/// The log of the third has the writes of services. The hash is the one that the code of the release computes.
#[test]
fn a_directory_gives_the_state_that_its_release_had() {
    for (name, hash) in [
        ("0d3dfb8", 0x5de6_dc67_3201_753d),
        ("ebea0d0", 0xa11c_2ef7_364e_216e),
        ("1115469", 0x7e03_4810_c159_a4a8),
    ] {
        assert_eq!(state_hash(&Sample::read(name)), hash, "{name}");
    }
}

/// Starts a follower of three nodes alone. Its last three writes set `app/name`. Only its `keva.hints` says that they are
/// committed. That file also says that the rights have not changed since before them, which lets a watch replay them.
#[test]
fn the_hints_of_a_release_are_read() {
    let settings = "secret_file = 'keva.secret'\n[anonymous]\nread = ['']\nwrite = ['_services/', 'run/']\n";
    let mut cluster = crate::node::secrets::create(&ClusterOptions::new(3).settings(settings));
    let directory = cluster.directory().join("old");
    unpack_sample("1115469", &directory);
    cluster.node(0).set_working_directory(&directory);
    cluster.node(0).start();

    let target = "/v1/storage/key/app/name?consistency=stale";
    wait_until("the last committed value", || {
        cluster.client(0).request("GET", target, &[], b"").is_ok_and(|answer| answer.text() == "three")
    });

    // Revision 20 is before the three writes.
    let request = format!("GET {target}&watch&since=20 HTTP/1.0\r\n\r\n");
    let watch = Connection::raw(cluster.client_address(0), request);
    let mut lines = BufReader::new(watch.stream).lines().map(|line| line.expect("text"));
    let first_event = lines.find(|line| line.starts_with("data: ")).expect("an event");
    assert!(first_event.contains(r#""value":"one""#), "{first_event}");
}

#[test]
#[ignore = "keeps what a node has stored, as a sample"]
fn keep_directory() {
    let variable = |name| std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set"));
    let (name, directory, saved) = (variable("KEEP"), variable("DIRECTORY"), variable("SAVED"));
    let files = fs::read_dir(directory).expect("it is there").map(|file| {
        let path = file.expect("it can be listed").path();
        let bytes = fs::read(&path).expect("it can be read");
        (path.file_name().expect("a file").to_string_lossy().into_owned(), (bytes.len(), parts(&bytes)))
    });
    // Nothing is in them that counts.
    let files = files.filter(|(name, _)| !name.ends_with(".tmp")).collect();
    let sample = Sample { files, saved: fs::read_to_string(saved).expect("it can be read") };
    fs::create_dir_all(samples()).expect("the sources can be written");
    fs::write(samples().join(name), rmp_serde::to_vec(&sample).expect("plain data")).expect("there is space");
}
