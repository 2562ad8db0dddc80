//! What `keva push`, `import` and `restore` share: they write only differences, and notice concurrent writes.

mod conflicts;
mod costs;
mod deletion;
mod differences;
pub(crate) mod marks;
pub(crate) mod proxy;

use std::fs;
use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::program::{outcome, write};
use support::caller::Caller;
use support::cluster::Cluster;
use support::http_client::HttpClient;

/// A cluster with these keys. Each may have a query, as in `lock?ttl=1h`.
pub(crate) fn start(keys: &[(&str, &str)]) -> (Cluster, Caller) {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    for (target, value) in keys {
        put(caller.node, target, value);
    }
    (cluster, caller)
}

pub(crate) fn put(node: SocketAddr, target: &str, value: &str) {
    let answer =
        HttpClient::new(node).ask("PUT", &format!("/v1/storage/key/{target}"), &[], value.as_bytes());
    assert_eq!(answer.status, 200);
}

/// Writes the keys `PREFIX00000`, `PREFIX00001` and so on.
pub(crate) fn put_many(caller: &Caller, prefix: &str, count: usize, value: &str) {
    let puts: Vec<Value> =
        (0..count).map(|number| json!({"put": format!("{prefix}{number:05}"), "value": value})).collect();
    for batch in puts.chunks(1000) {
        assert_eq!(caller.ask("POST", "/v1/storage/txn", &json!({"then": batch}).to_string()).0, 200);
    }
}

/// Creates files in the directory `in`.
fn create_files(caller: &Caller, files: &[(&str, &str)]) {
    fs::create_dir_all(caller.directory.join("in")).expect("there is space");
    for (name, content) in files {
        write(caller.directory.join("in").join(name), content);
    }
}

/// Creates the files `in/00000`, `in/00001` and so on.
fn create_many_files(caller: &Caller, count: usize, content: &str) {
    for number in 0..count {
        create_files(caller, &[(&format!("{number:05}"), content)]);
    }
}

/// Runs a command. Returns its exit code, its standard output and its standard error.
pub(crate) fn run(caller: &Caller, line: &str) -> (i32, String, String) {
    let words: Vec<&str> = line.split(' ').chain(["--timeout", "4m"]).collect();
    outcome(&mut caller.keva(&words))
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub(crate) fn succeed(caller: &Caller, line: &str) -> String {
    let (code, output, errors) = run(caller, line);
    assert_eq!(code, 0, "{line}: {errors}");
    output
}

/// One field of each key with this prefix, as in `a=1 b=2`.
pub(crate) fn fields(caller: &Caller, prefix: &str, name: &str) -> String {
    let pair = |line: &str| {
        let json: Value = serde_json::from_str(line).expect("JSON");
        let key = &json["key"].as_str().expect("a key")[prefix.len()..];
        format!("{key}={}", json[name].to_string().trim_matches('"'))
    };
    succeed(caller, &format!("get --prefix {prefix}")).lines().map(pair).collect::<Vec<String>>().join(" ")
}

pub(crate) fn values(caller: &Caller, prefix: &str) -> String {
    fields(caller, prefix, "value")
}

pub(crate) fn revisions(caller: &Caller, prefix: &str) -> String {
    fields(caller, prefix, "revision")
}
