//! Keys on their way to programs: `keva env`, `push`, `pull`, `rollout` and `watch --all`.

mod env;
mod files;
#[cfg(feature = "tls")]
pub(crate) mod followed_links;
mod interruptions;
mod layers;
mod model;
#[cfg(feature = "tls")]
mod modes;
mod outages;
pub(crate) mod previews;
mod reloads;
mod rollouts;
mod stored;
mod trials;
mod values;

use std::io::{BufRead as _, BufReader};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::program::write;
use crate::used::Age;
use crate::wrappers::long_commands::next_error_line;
use support::caller::{Caller, Running};
use support::cluster::{Cluster, wait_for, wait_until};
use support::disks::{empty_directory, file_names};
use support::launch;

fn start() -> (Cluster, Caller) {
    start_at(Age::New)
}

fn start_at(age: Age) -> (Cluster, Caller) {
    let cluster = age.start(1);
    let caller = Caller::new(&cluster, "caller");
    (cluster, caller)
}

/// Writes keys in one transaction. `None` deletes the key.
#[track_caller]
fn change(caller: &Caller, pairs: &[(&str, Option<&str>)]) {
    let operation = |(key, value): &(&str, Option<&str>)| match value {
        Some(value) => json!({"put": key, "value": value}),
        None => json!({"delete": key}),
    };
    let body = json!({"then": Vec::from_iter(pairs.iter().map(operation))});
    let (status, text) = caller.ask("POST", "/v1/storage/txn", &body.to_string());
    assert_eq!(status, 200, "{text}");
}

#[track_caller]
fn set(caller: &Caller, key: &str, value: &str) {
    change(caller, &[(key, Some(value))]);
}

/// Waits until commands have written exactly this into a file.
#[track_caller]
fn wait_text(caller: &Caller, name: &str, text: &str) {
    wait_until(&format!("{name} to be {text:?}"), || caller.file(name).as_deref() == Some(text));
}

fn sorted_names(caller: &Caller, directory: &str) -> Vec<String> {
    let mut names = file_names(&caller.directory.join(directory));
    names.sort();
    names
}

#[track_caller]
fn expect_warning(running: &mut Running, part: &str) {
    let line = next_error_line(running);
    assert!(line.contains(part), "{line} lacks {part}");
}

/// Like [`expect_warning`], after any other lines.
#[track_caller]
fn skip_to_warning(running: &mut Running, part: &str) {
    let mut skipped = String::new();
    while !skipped.contains(part) {
        let line = next_error_line(running);
        assert!(!line.is_empty(), "{skipped} lacks {part}");
        skipped += &line;
    }
}

#[test]
fn whole_sets_arrive_once_each_while_nodes_fail() {
    let mut cluster = Cluster::start(3);
    let caller = Caller { node: cluster.client_address(2), ..Caller::new(&cluster, "caller") };
    let mut watch = caller.start(&["watch", "--prefix", "web/", "--all", "--settle", "0s"]);
    let mut lines = BufReader::new(watch.0.stdout.take().expect("it is piped")).lines();
    let mut next_keys = || {
        let line = lines.next().expect("another set").expect("text");
        serde_json::from_str::<Value>(&line).expect("JSON")["keys"].clone()
    };
    assert_eq!(next_keys(), json!([]));

    let odd = "\"$(touch x)\"\n";
    change(&caller, &[("web/b", Some(odd)), ("web/a", Some("1")), ("other", Some("1"))]);
    assert_eq!(next_keys(), json!([{"key": "web/a", "value": "1"}, {"key": "web/b", "value": odd}]));

    // Neither the same value nor another node is a change.
    set(&caller, "web/a", "1");
    cluster.node(0).kill();
    cluster.wait_leader(&[1, 2]);
    change(&caller, &[("web/b", None), ("web/a", Some("2"))]);
    assert_eq!(next_keys(), json!([{"key": "web/a", "value": "2"}]));

    // A node that has lost its disk must not show its empty store.
    cluster.kill_at_once(&[1, 2]);
    empty_directory(cluster.node(0).working_directory());
    cluster.start_all();
    set(&caller, "web/a", "3");
    assert_eq!(next_keys(), json!([{"key": "web/a", "value": "3"}]));

    change(&caller, &[("web/a", None)]);
    assert_eq!(next_keys(), json!([]));
}

/// The new cluster has passed the revision of the watch before that returns.
#[test]
fn a_restored_cluster_replaces_the_set() {
    let (mut cluster, caller) = start();
    launch::output_of(&mut caller.keva(&["backup", "saved"]));
    set(&caller, "p/old", "1\n");
    let words = ["pull", "p/", "out", "--watch", "--delete", "--", "sh", "-c", "echo out/* > names"];
    let pull = caller.start(&words);
    wait_text(&caller, "names", "out/old\n");

    pull.send(Signal::STOP);
    cluster.node(0).kill();
    launch::output_of(&mut caller.keva(&[
        "restore",
        "saved",
        "--working-directory=new",
        "--node-identity=host1",
    ]));
    cluster.node(0).set_working_directory(&caller.directory.join("new"));
    cluster.start_all();
    for key in ["p/a", "p/b", "p/c"] {
        set(&caller, key, "1");
    }
    pull.send(Signal::CONT);
    wait_text(&caller, "names", "out/a out/b out/c\n");
}

#[test]
fn changes_during_a_command_are_collected() {
    let (_cluster, caller) = start();
    set(&caller, "a/n", "0");
    let script =
        "sed 's/.*\"value\":\"\\([0-9]*\\)\".*/\\1/' >> runs; until [ -e go ]; do sleep 0.01; done; false";
    let words = ["watch", "--prefix", "a/", "--all", "--command-retries=0", "--", "sh", "-c", script];
    let mut watch = caller.start(&words);
    wait_text(&caller, "runs", "0\n");

    for number in 1..=100 {
        set(&caller, "a/n", &number.to_string());
    }
    write(caller.directory.join("go"), "");
    expect_warning(&mut watch, "the command failed at revision");
    let runs = wait_for("the last run", || caller.file("runs").filter(|runs| runs.ends_with("100\n")));
    // The last changes may still have been on their way when the first run ended.
    assert!(runs.lines().count() < 50, "{runs}");

    watch.send(Signal::TERM);
    assert_eq!(watch.end().0, None);
}

#[test]
fn options_that_do_not_fit_are_refused() {
    let (_cluster, caller) = start();
    caller.check(&["watch", "key", "--all"], 2, "", "--all");
    caller.check(&["watch", "--prefix", "a/", "--all", "--since", "1"], 2, "", "--since");
    caller.check(&["watch", "--prefix", "a/", "--settle", "1s"], 2, "", "--all");
    caller.check(&["pull", "a/", "out", "--", "true"], 2, "", "--watch");
    caller.check(&["watch", "--prefix", "a/", "--all", "cat"], 2, "", "put -- before");
    caller.check(&["pull", "--watch", "a/", "out", "true"], 2, "", "put -- before");
    caller.check(&["pull", "a/", "out", "--rollout"], 2, "", "needs --watch");
    caller.check(&["pull", "rollout/a/", "out", "--watch", "--rollout"], 2, "", "their own keys");
    caller.check(&["pull", "a/", "out", "--dry-run", "--validate=true"], 2, "", "--dry-run");
    caller.check(&["env", "a/", "--check=true", "--", "true"], 125, "", "need --restart");
    caller.check(&["env", "a/", "--restart", "--rollout", "--", "true"], 125, "", "needs --cache");
    caller.check(&["env", "a/", "true"], 125, "", "put -- before");
    caller.check(&["env", "--prefix", "a/", "--", "true"], 125, "", "give the prefix without an option");

    write(caller.directory.join("web.access"), "header = \"Authorization: Bearer keva_x\"\n");
    let own_directory = ["pull", "a/", ".", "--delete", "--access-file", "web.access"];
    caller.check(&own_directory, 2, "", "would delete the access file");
    caller.check(&["push", ".", "", "--delete"], 2, "", "must not be empty");
}
