//! Helpers that change and inspect the working directories of real nodes.

use std::path::Path;
use std::process::Output;
use std::time::Instant;

use super::cluster::{Cluster, wait_for};
use super::http_client::HttpClient;
use super::http_message::Answer;
use super::launch;
use super::workload::{Acknowledged, write_once};

/// Small files, so that little data makes many of them.
pub const SMALL_FILES: &str = "[storage]\nsegment_size = '1MiB'\nsnapshot_log_size = '1MiB'\n";

/// Writes a key, and returns whatever the answer is.
pub fn put(client: &mut HttpClient, key: &str, value: &str) -> Answer {
    client.ask("PUT", &format!("/v1/storage/key/{key}"), &[], value.as_bytes())
}

/// Asks for something, and returns whatever the answer is.
pub fn get(client: &mut HttpClient, target: &str) -> Answer {
    client.ask("GET", target, &[], b"")
}

/// Writes that must succeed.
pub fn write_some(client: &mut HttpClient, name: &str, count: usize, kept: &mut Vec<Acknowledged>) {
    for number in 0..count {
        let (key, value) = (format!("{name}/{number}"), format!("{name} {number} ").repeat(100));
        let revision =
            write_once(client, &key, &value).unwrap_or_else(|failed_write| panic!("{key}: {failed_write:?}"));
        kept.push(Acknowledged { key, value, revision, at: Instant::now() });
    }
}

/// Waits until a node logs a line with all of `parts` after `offset`.
pub fn wait_said(cluster: &mut Cluster, node: usize, offset: u64, parts: &[&str]) -> String {
    wait_for(&format!("host{} to say {parts:?}", node + 1), || {
        let said = cluster.node(node).log_since(offset);
        said.lines().find(|line| parts.iter().all(|part| line.contains(part))).map(str::to_owned)
    })
}

/// Stops a node cleanly.
pub fn stop(cluster: &mut Cluster, node: usize) {
    cluster.node(node).terminate();
    assert!(cluster.node(node).wait_exit().success());
}

/// Copies all files of a directory into a new one.
pub fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("a new directory");
    for file in std::fs::read_dir(from).expect("a directory") {
        let file = file.expect("an entry");
        std::fs::copy(file.path(), to.join(file.file_name())).expect("a copy");
    }
}

/// Leaves nothing in a directory.
pub fn empty_directory(path: &Path) {
    std::fs::remove_dir_all(path).expect("it is there");
    std::fs::create_dir(path).expect("it was there");
}

/// The names of all files in a directory.
pub fn file_names(path: &Path) -> Vec<String> {
    let files = std::fs::read_dir(path).expect("a directory");
    files.map(|file| file.expect("an entry").file_name().to_string_lossy().into_owned()).collect()
}

/// Flips a bit in the first log file that holds `needle`. Returns the file's name and the offset.
pub fn flip_bit(directory: &Path, needle: &str) -> (String, usize) {
    for name in file_names(directory) {
        let path = directory.join(&name);
        let mut bytes = std::fs::read(&path).expect("a readable file");
        let offset = bytes.windows(needle.len()).position(|window| window == needle.as_bytes());
        if let Some(offset) = offset.filter(|_| name.starts_with("seg-")) {
            bytes[offset] ^= 1;
            std::fs::write(&path, bytes).expect("a writable file");
            return (name, offset);
        }
    }
    panic!("no log file in {} holds {needle:?}", directory.display());
}

/// What `keva check` says of a directory, and its exit code.
pub fn check(directory: &Path) -> (Option<i32>, String) {
    let output: Output = launch::keva()
        .args(["check", "--verbose", "--working-directory"])
        .arg(directory)
        .output()
        .expect("the program starts");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}
