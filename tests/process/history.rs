//! Who changed a key, and what was there: `keva history`, `get --at`, `keys --writers` and `rm --forget`.

mod complete;
mod erasure;
mod filters;
mod if_changed;
mod past;
mod rewind;
#[cfg(feature = "tls")]
mod tokens;
mod undo;
pub(crate) mod undo_interrupted;

use serde_json::{Value, json};

use crate::keys::commands::Shell;
use crate::node::secrets::create;
use crate::program::{outcome, write};
use crate::releases::stored::unpack_sample;
use crate::used::Age;
use support::cluster::{Cluster, ClusterOptions};
use support::disks::{SMALL_FILES, empty_directory, file_names, get, put};
use support::http_message::Answer;
use support::launch;

/// The writer of a test's requests without a token.
const LOCAL: &str = "127.0.0.1";

fn start() -> (Cluster, Shell) {
    start_at(Age::New)
}

fn start_at(age: Age) -> (Cluster, Shell) {
    let cluster = age.start(1);
    let shell = Shell::new(&[cluster.client_address(0)]);
    (cluster, shell)
}

/// Limits the history to `size`. If the cluster has tokens, only root may do that.
fn keep_history(cluster: &Cluster, shell: &Shell, size: &str) {
    let root_file = cluster.directory().join("root.access");
    let mut words = vec!["history", "--keep", size];
    if root_file.exists() {
        words.extend(["--access-file", root_file.to_str().expect("the path is text")]);
    }
    shell.run(&words);
}

/// Sends a write that must succeed, and returns its revision. `target` follows `/v1/storage/`.
#[track_caller]
fn send(cluster: &Cluster, method: &str, target: &str, headers: &[(&str, &str)], body: &[u8]) -> u64 {
    let answer = cluster.client(0).ask(method, &format!("/v1/storage/{target}"), headers, body);
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.revision().expect("a write has one")
}

#[track_caller]
fn set(cluster: &Cluster, key: &str, value: &str) -> u64 {
    send(cluster, "PUT", &format!("key/{key}"), &[], value.as_bytes())
}

#[track_caller]
fn transact(cluster: &Cluster, operations: impl IntoIterator<Item = Value>) -> u64 {
    let body = json!({ "then": Vec::from_iter(operations) }).to_string();
    send(cluster, "POST", "txn", &[], body.as_bytes())
}

#[track_caller]
fn delete_prefix(cluster: &Cluster, prefix: &str) -> u64 {
    send(cluster, "DELETE", &format!("keys?prefix={prefix}"), &[], b"")
}

fn read(cluster: &Cluster, key: &str) -> Answer {
    get(&mut cluster.client(0), &format!("/v1/storage/key/{key}"))
}

/// Asserts the lines of an output. `...` stands for any text, and the width of a gap does not count.
#[track_caller]
fn assert_lines(text: &str, patterns: &[&str]) {
    let squeezed = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let lines: Vec<String> = text.lines().filter(|line| !line.is_empty()).map(squeezed).collect();
    let all_match = patterns.iter().zip(&lines).all(|(pattern, line)| matches(pattern, line));
    assert!(all_match && lines.len() == patterns.len(), "expected {patterns:#?}, and got\n{text}");
}

/// Runs the command that follows `purpose` in an output, as a user who pastes it into a shell.
#[track_caller]
fn paste(cluster: &Cluster, text: &str, purpose: &str) -> String {
    let (_, rest) = text.split_once(purpose).unwrap_or_else(|| panic!("{text} lacks {purpose}"));
    let line = rest.lines().next().expect("a command follows");
    let mut bash = launch::command("bash");
    bash.args(["-ec", line]);
    let (code, output, errors) = outcome(bash.env("KEVA_ENDPOINT", cluster.client_address(0).to_string()));
    assert_eq!(code, 0, "{line}: {output}{errors}");
    output
}

#[test]
fn the_history_says_who_changed_what() {
    let (cluster, shell) = start();
    changes_of_a_key(&cluster, &shell);
    changes_below_a_prefix(&cluster, &shell);
    writers_of_keys(&cluster, &shell);
    odd_keys_and_values(&cluster, &shell);
    forgotten_values(&cluster, &shell);
    wrong_usage(&shell);
    size_of_the_history(&cluster, &shell);
}

fn changes_of_a_key(cluster: &Cluster, shell: &Shell) {
    let created = set(cluster, "db", "host=a\nport=1\n");
    let changed = set(cluster, "db", "host=a\nport=22\n");
    let deleted = send(cluster, "DELETE", "key/db", &[], b"");

    let table = shell.run(&["history", "db"]);
    let expected = [
        "REVISION TIME WRITER CHANGE SIZE BEFORE KEY",
        &format!("{deleted} 2...Z {LOCAL} delete - revision {changed}, 15 bytes db"),
        &format!("{changed} 2...Z {LOCAL} put 15 revision {created}, 14 bytes db"),
        &format!("{created} 2...Z {LOCAL} create 14 - db"),
        &format!("to see the value before revision {deleted}: keva get --at {changed} db"),
        &format!("to undo revision {deleted}: keva undo --rev {deleted} db"),
    ];
    assert_lines(&table, &expected);
    let key_column = table.find("KEY").expect("a heading");
    assert!(table.lines().skip(1).take(3).all(|row| &row[key_column..] == "db"), "{table}");
    let newest = shell.run(&["history", "db", "--limit", "1"]);
    assert_lines(&newest, &[expected[0], expected[1], expected[4], expected[5]]);

    let diffs = [
        &format!("revision {deleted} (by {LOCAL} at 2...Z): delete db"),
        "@@ -1,2 +0,0 @@",
        "-host=a",
        "-port=22",
        &format!("revision {changed} (...): put db"),
        "@@ -1,2 +1,2 @@",
        "host=a",
        "-port=1",
        "+port=22",
        &format!("revision {created} (...): create db"),
        "@@ -0,0 +1,2 @@",
        "+host=a",
        "+port=1",
    ];
    assert_lines(&shell.run(&["history", "db", "--diff"]), &diffs);
    assert_lines(&shell.run(&["history", "db", "--diff", "--rev", &changed.to_string()]), &diffs[4..9]);
    assert!(shell.in_terminal("history db --diff", &[]).contains("\x1b[32m+port=22\x1b[0m\n"));

    assert_eq!(shell.run(&["get", "db", "--at", &created.to_string()]), "host=a\nport=1\n");
    assert_eq!(shell.run(&["get", "db", "--at", &changed.to_string(), "--revision"]), format!("{changed}\n"));
    assert_eq!(shell.fail(&["get", "db", "--at", &deleted.to_string()], 1, "db"), "");
    assert_eq!(shell.fail(&["history", "never"], 1, "no change of \"never\""), "");
}

/// More changes than one page has.
fn changes_below_a_prefix(cluster: &Cluster, shell: &Shell) {
    transact(cluster, (0..600).map(|number| json!({"put": format!("many/{number:03}"), "value": "v"})));
    let deleted = delete_prefix(cluster, "many/");
    let newest = set(cluster, "many/new", "v");

    let table = shell.run(&["history", "--prefix", "many/"]);
    assert_eq!(table.lines().filter(|row| row.contains(LOCAL)).count(), 1201);
    let (_, suggestions) = table.split_once("\n\n").expect("they follow the table");
    let expected = [
        &*format!(
            "to preview an undo of revision {newest}: keva undo --rev {newest} --prefix many/ --dry-run"
        ),
        &format!(
            "and of revision {deleted}, which changed the most keys: keva undo --rev {deleted} ... --dry-run"
        ),
    ];
    assert_lines(suggestions, &expected);

    let count = |words: &[&str]| shell.run(&[&["history", "--json"], words].concat()).lines().count();
    assert_eq!(count(&["--prefix", "many/", "--limit", "1100"]), 1100);
    assert_eq!(count(&["--rev", &deleted.to_string()]), 600);
    assert_eq!(count(&["--rev", &deleted.to_string(), "--prefix", "many/1"]), 100);
    let line: Value = serde_json::from_str(&shell.run(&["history", "--json", "--limit", "1"])).expect("JSON");
    assert_eq!((&line["key"], &line["writer"]), (&json!("many/new"), &json!(LOCAL)));
    shell.fail(&["history", "--prefix", "many/", "--rev", "99999"], 1, "\"many/\" at revision 99999");
}

fn writers_of_keys(cluster: &Cluster, shell: &Shell) {
    let revision = set(cluster, "who/a", "abc");
    let answer = read(cluster, "who/a");
    let time = answer.header("keva-written").expect("it is known");

    assert_eq!(shell.run(&["keys", "who/", "--writers"]), format!("{time}\t{LOCAL}\twho/a\n"));
    assert_eq!(shell.run(&["keys", "who/", "--long"]), format!("{revision}\t3\t-\twho/a\n"));
    let listed = shell.run(&["get", "--prefix", "who/"]);
    assert!(listed.ends_with(&format!("\"written\":\"{time}\",\"value\":\"abc\"}}\n")), "{listed}");
    let both = shell.run(&["keys", "who/", "--long", "--writers", "-0"]);
    assert_eq!(both, format!("{revision}\t3\t-\t{time}\t{LOCAL}\twho/a\0"));
}

/// No output has a control character of a key or a value, and each suggested command works as it is printed.
fn odd_keys_and_values(cluster: &Cluster, shell: &Shell) {
    for key in ["-dash", "it's $(exit 1) ü", "line\n\x1b[2J\u{9b}'a"] {
        transact(cluster, [json!({"put": key, "value": "old\x1b[2J\r"})]);
        let revision = transact(cluster, [json!({"put": key, "value": "new\u{9b}2J"})]);

        let table = shell.run(&["history", "--", key]);
        let diff = shell.run(&["history", "--diff", "--", key]);
        let json = shell.run(&["history", "--json", "--", key]);
        let below = shell.run(&["history", &format!("--prefix={key}")]);
        let undone = paste(cluster, &table, &format!("to undo revision {revision}:"));
        assert_eq!(shell.run(&["get", "--", key]), "old\x1b[2J\r");
        assert!(
            paste(cluster, &below, &format!("an undo of revision {revision}:")).contains("already undone")
        );
        for text in [&table, &diff, &json, &below, &undone] {
            assert!(!text.replace('\n', "").contains(char::is_control), "{text:?}");
        }
    }
}

fn forgotten_values(cluster: &Cluster, shell: &Shell) {
    let first = set(cluster, "secret/a", "first");
    set(cluster, "secret/a", "second");
    let other = set(cluster, "secret/b", "third");
    shell.run(&["rm", "secret/b"]);

    shell.fail(&["rm", "secret/a", "--forget", "--if-rev", &first.to_string()], 1, "secret/a");
    assert_eq!(shell.run(&["get", "secret/a", "--at", &first.to_string()]), "first");
    assert_eq!(shell.run(&["rm", "secret/a", "--forget"]), "");
    shell.fail(&["get", "secret/a", "--at", &first.to_string()], 1, "secret/a");
    assert_eq!(shell.run(&["get", "secret/b", "--at", &other.to_string()]), "third");
    assert_eq!(shell.run(&["rm", "--prefix", "secret/", "--forget"]), "0\n");

    let diffs = shell.run(&["history", "--prefix", "secret/", "--diff"]);
    assert_eq!(diffs.matches("is not kept)\n").count(), 5, "{diffs}");
    let table = shell.run(&["history", "secret/b"]);
    assert_lines(
        &table,
        &["REVISION...", &format!("...{LOCAL} delete - revision {other}, not kept..."), "...create..."],
    );
    shell.fail(&["undo", "secret/b"], 1, &format!("its value of revision {other} is not kept"));
}

fn wrong_usage(shell: &Shell) {
    for words in [
        &["history", "a", "--prefix", "b"][..],
        &["history", "a", "--diff", "--json"],
        &["history", "a", "--limit", "0"],
        &["history", "a", "--keep", "1MiB"],
        &["history", "--keep", "1MB"],
        &["history", "--keep", "20"],
        &["undo"],
        &["undo", "--prefix", "a"],
        &["undo", "a", "--rev", "1", "--prefix", "a"],
        &["undo", "--rev", "0"],
        &["get", "a", "--at", "1", "--default", "x"],
        &["keys", "--writers", "--count"],
    ] {
        shell.fail(words, 2, &format!("see keva {} --help", words[0]));
    }
    shell.fail(&["history", "--keep", "257MiB"], 2, "257MiB");
}

fn size_of_the_history(cluster: &Cluster, shell: &Shell) {
    let assert_status = |pattern: &str| {
        let status = shell.run(&["status"]);
        assert!(status.lines().any(|line| matches(pattern, line)), "{status}");
    };
    assert_status("history: back to 2...Z (revision ...), ... changes, ... % of 8MiB");

    assert_lines(&shell.run(&["history", "--keep", "0"]), &["the cluster keeps no history..."]);
    assert!(shell.run(&["upgrade"]).contains("the history is off"));
    assert_status("history: off ...");
    set(cluster, "who/a", "not recorded");
    shell.fail(&["undo", "who/a"], 1, "the history has no record of what it was before");

    assert_eq!(shell.run(&["history", "--keep", "1.5MiB"]), "the cluster keeps up to 1536KiB of history\n");
    assert_status("history: empty, 0 % of 1536KiB");
    let revision = set(cluster, "who/a", "recorded");
    assert_status(&format!("history: back to 2...Z (revision {revision}), 1 change, 0 % of 1536KiB"));
}

/// The other keys get several times as many changes as the history holds, and the new host gets a snapshot.
#[test]
fn an_overwrite_outlasts_busy_keys_a_restart_and_a_new_host() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).settings(SMALL_FILES));
    let shells = [0, 1, 2].map(|node| Shell::new(&[cluster.client_address(node)]));
    shells[0].run(&["history", "--keep", "256KiB"]);
    let good = send(&cluster, "PUT", "key/config", &[("Content-Type", "application/yaml")], b"good: true");
    let bad = set(&cluster, "config", "oops");

    let directory = cluster.node(0).working_directory().to_owned();
    let first_log_file = file_names(&directory).into_iter().filter(|name| name.ends_with(".log")).min();
    let mut rounds = 0;
    while rounds < 20 || file_names(&directory).contains(first_log_file.as_ref().expect("there is a log")) {
        let busy = |number| json!({"put": format!("busy/{number}"), "value": "x".repeat(500)});
        transact(&cluster, (0..100).map(busy));
        rounds += 1;
        assert!(rounds < 2_000, "the log is never shortened");
    }

    cluster.kill_at_once(&[0, 1, 2]);
    empty_directory(cluster.node(2).working_directory());
    cluster.start_all();

    let row = format!("{bad} 2...Z {LOCAL} put 4 revision {good}, 10 bytes config");
    for shell in &shells {
        assert_lines(
            &shell.run(&["history", "config", "--limit", "1"]),
            &["REVISION...", &row, "to...", "to..."],
        );
    }
    shells[2].run(&["undo", "config"]);
    let answer = read(&cluster, "config");
    assert_eq!((&*answer.text(), answer.header("content-type")), ("good: true", Some("application/yaml")));
}

#[test]
fn restored_keys_have_the_restorer_as_their_writer() {
    let (mut cluster, shell) = start();
    assert_eq!(put(&mut cluster.client(0), "a", "1").status, 200);
    let saved = cluster.directory().join("saved");
    let new = cluster.directory().join("new");
    write(&saved, shell.run(&["backup"]));
    let saved = saved.to_str().expect("a plain name");
    let directory = new.to_str().expect("a plain name");

    let words = ["restore", saved, "--working-directory", directory, "--node-identity", "host1"];
    assert_eq!(shell.run_with(&words, b"").code, 0);
    cluster.node(0).kill();
    cluster.node(0).set_working_directory(&new);
    cluster.start_node(0);
    assert_lines(&shell.run(&["keys", "--writers"]), &["2...Z keva restore a"]);

    // A restore into a running cluster is a write like any other.
    set(&cluster, "a", "2");
    assert_eq!(shell.run_with(&["restore", "--merge", saved], b"").code, 0);
    assert_lines(&shell.run(&["keys", "--writers"]), &[&format!("2...Z {LOCAL} a")]);
    shell.run(&["undo", "a"]);
    assert_eq!(read(&cluster, "a").text(), "2");
}

#[test]
fn the_first_overwrite_of_a_key_from_level_2_can_be_undone() {
    let settings = "secret_file = 'keva.secret'\n[anonymous]\nwrite = ['']\n";
    let mut cluster = create(&ClusterOptions::new(1).settings(settings));
    let directory = cluster.directory().join("old");
    unpack_sample("ecee644", &directory);
    cluster.node(0).set_working_directory(&directory);
    cluster.start_node(0);
    let shell = Shell::new(&[cluster.client_address(0)]);
    let old = read(&cluster, "app/name");
    let written = old.etag().expect("the key exists");

    let root = [("Authorization", "Bearer keva_root")];
    assert_eq!(cluster.client(0).ask("POST", "/v1/cluster/history?keep=8MiB", &root, b"").status, 200);

    let writers = shell.run(&["keys", "--writers", "-0"]);
    assert!(writers.split_terminator('\0').all(|line| line.starts_with("-\t-\t")), "{writers}");
    assert_lines(
        &shell.run(&["history", "app/name"]),
        &["REVISION...", &format!("{written} - - put {} unknown app/name", old.text().len())],
    );
    shell.fail(&["undo", "app/name"], 1, &format!("cannot undo revision {written} of app/name"));

    set(&cluster, "app/name", "oops");
    shell.run(&["undo", "app/name"]);
    let answer = read(&cluster, "app/name");
    assert_eq!((answer.text(), answer.header("content-type")), (old.text(), old.header("content-type")));
}

/// Whether `line` is `pattern`, in which every `...` stands for anything.
fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, rest)) = pattern.split_once("...") else { return pattern == line };
    let Some(line) = line.strip_prefix(start) else { return false };
    line.char_indices().map(|(at, _)| at).chain([line.len()]).any(|at| matches(rest, &line[at..]))
}

#[test]
fn the_pattern_matcher_can_fail() {
    assert!(
        matches("a...c...e...", "abcde") && !matches("a...c...e", "abced") && !matches("a...b...b", "ab")
    );
    assert!(matches("host...", "host3") && matches("a...c", "abc") && matches("x", "x"));
    assert!(!matches("host...", "hos") && !matches("ab...bc", "abc") && !matches("x", "y"));
}
