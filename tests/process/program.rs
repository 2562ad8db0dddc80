//! Runs the program to its end, and prepares the files and nodes that it works with.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use support::cluster::Cluster;
use support::disks::copy_directory;
use support::launch;

/// A value that makes a key with a time to live a held lock.
pub(crate) const HOLDER: &str = "host1:7:0123456789abcdef0123456789abcdef";

/// The program in `directory`, without a cache, so that no call depends on an earlier one.
pub(crate) fn keva(directory: &Path) -> Command {
    let mut command = launch::keva();
    command.current_dir(directory).stdin(Stdio::null()).env("XDG_CACHE_HOME", "/dev/null");
    command
}

/// The exit code, standard output and standard error of a program that ends by itself.
pub(crate) fn outcome(command: &mut Command) -> (i32, String, String) {
    let output = command.output().expect("the program starts");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("the program writes text");
    (output.status.code().expect("no signal ends it"), text(output.stdout), text(output.stderr))
}

#[track_caller]
pub(crate) fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) {
    std::fs::write(path, contents).expect("the file can be written");
}

#[track_caller]
pub(crate) fn make_pipe(path: impl AsRef<Path>) {
    assert!(Command::new("mkfifo").arg(path.as_ref()).status().expect("mkfifo exists").success());
}

#[track_caller]
pub(crate) fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).expect("the file has text")
}

/// Adds `lines` to the end of the cluster's keva.toml, which is in the table of the last node.
pub(crate) fn append_config(cluster: &Cluster, lines: &str) {
    let file = cluster.directory().join("keva.toml");
    write(&file, read(&file) + lines);
}

/// Gives one node a copy of the cluster's keva.toml in which `from` is replaced by `to`.
pub(crate) fn change_config(cluster: &mut Cluster, node: usize, from: &str, to: &str) {
    let file = cluster.directory().join(format!("changed{node}.toml"));
    write(&file, read(cluster.directory().join("keva.toml")).replace(from, to));
    cluster.node(node).set_config_file(&file);
}

/// Copies a node's working directory. The returned function puts the copy in the place of the directory.
pub(crate) fn save_directory(cluster: &mut Cluster, node: usize) -> impl FnOnce() + use<> {
    let directory = cluster.node(node).working_directory().to_owned();
    let copy = cluster.directory().join("copy");
    if cluster.node(node).is_running() {
        cluster.node(node).while_paused(|| copy_directory(&directory, &copy));
    } else {
        copy_directory(&directory, &copy);
    }
    move || {
        std::fs::remove_dir_all(&directory).expect("the directory exists");
        std::fs::rename(&copy, &directory).expect("the copy exists");
    }
}

/// Reads a request to a node that the test plays. `None` when the client has closed the connection.
pub(crate) fn read_request(stream: &mut BufReader<TcpStream>) -> Option<String> {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        if stream.read_line(&mut request).ok()? == 0 {
            return None;
        }
    }
    let length = request.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    stream.take(length.unwrap_or(0)).read_to_string(&mut request).expect("a body");
    Some(request)
}
