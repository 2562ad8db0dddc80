//! A command means the same every day. Random commands run in a new cluster, and in an old one with a full history,
//! similar names and finished jobs elsewhere. Their results must be equal, in a script and at a terminal.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::process::Stdio;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use regex::Regex;
use serde_json::{Value, json};

use crate::program::{outcome, write};
use crate::used::Age;
use support::caller::Caller;
use support::launch;

/// The commands. `$KEY` and `$FOLDER` are below a folder that each run has for itself. The run began at revision `$START`.
const COMMANDS: [&str; 20] = [
    "keva put $KEY 1",
    "keva put $KEY 2 --ttl 1h",
    "keva put $KEY -",
    "keva renew $KEY --ttl 2h",
    "keva get $KEY",
    "keva edit $KEY -- sed s/1/3/",
    "keva hold $KEY up -- true",
    "keva rm $KEY",
    "keva rm $KEY --forget",
    "keva undo $KEY",
    "keva keys $FOLDER/",
    "keva rm $FOLDER",
    "keva rm $FOLDER/",
    "keva rm --prefix $FOLDER/",
    "keva rm --prefix $FOLDER/ --forget --dry-run",
    "keva rename $FOLDER/ $FOLDER.new/",
    "keva push site $FOLDER --delete --exclude .env",
    "keva import app.env --prefix $FOLDER/ --overwrite",
    "keva import app.env --prefix $FOLDER/ --overwrite --delete",
    "keva undo --prefix $FOLDER/ --to-rev $START",
];
const KEYS: [&str; 5] = ["shop/PORT", "shop/v1/a", "blog/PORT", "vault/password", "vault"];
const FOLDERS: [&str; 2] = ["shop", "blog"];
/// The keys that only the old cluster has. No command is aimed at them.
const NEIGHBOURS: [&str; 5] = ["shpo/PORT", "shop-old/PORT", "blogs/PORT", "vault/passwords", "vaults"];
/// These writes exceed the default size of the history.
const LARGE_WRITES: usize = 12;
const LARGE_BYTES: usize = 900_000;

#[derive(Clone, Debug)]
struct Step {
    command: &'static str,
    key: &'static str,
    folder: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Place {
    Script,
    Terminal,
}

/// What a command has done.
#[derive(PartialEq, Debug)]
struct Effect {
    code: i32,
    /// The value of each key, and whether it expires.
    keys: BTreeMap<String, (String, bool)>,
}

fn step() -> impl Strategy<Value = Step> {
    (select(&COMMANDS[..]), select(&KEYS[..]), select(&FOLDERS[..])).prop_map(|(command, key, folder)| Step {
        command,
        key,
        folder,
    })
}

fn create_files(caller: &Caller) {
    fs::create_dir_all(caller.directory.join("site/env")).expect("there is space");
    write(caller.directory.join("site/env/a"), "1");
    write(caller.directory.join("site/PORT"), "80");
    write(caller.directory.join("app.env"), "PORT=8080\n");
}

/// Fills the history, and leaves the keys of finished jobs.
fn use_for_long(caller: &Caller) {
    for number in 0..LARGE_WRITES {
        let target = format!("/v1/storage/key/large/{}", number % 2);
        assert_eq!(caller.ask("PUT", &target, &"v".repeat(LARGE_BYTES)).0, 200);
    }
    caller.check(&["once", "jobs/report", "--every", "1d", "--", "true"], 0, "", "");
    caller.check(&["once", "jobs/welcome", "--", "true"], 0, "", "");
}

/// Writes the keys with which a run begins, and returns their revision.
fn begin(caller: &Caller, root: &str, neighbours: &[&str]) -> u64 {
    let keys = neighbours.iter().chain(&KEYS[..2]);
    let puts = Vec::from_iter(keys.map(|key| json!({"put": format!("{root}{key}"), "value": "1"})));
    let (_, answer) = caller.ask("POST", "/v1/storage/txn", &json!({"then": puts}).to_string());
    let answer: Value = serde_json::from_str(&answer).expect("JSON");
    answer["revision"].as_u64().expect("a revision")
}

fn keys_below(caller: &Caller, root: &str) -> BTreeMap<String, (String, bool)> {
    let (_, listing) = caller.ask("GET", &format!("/v1/storage/keys?prefix={root}&values"), "");
    let listing: Value = serde_json::from_str(&listing).expect("JSON");
    let mut keys = BTreeMap::new();
    for item in listing["keys"].as_array().expect("a list") {
        let name = &item["key"].as_str().expect("text")[root.len()..];
        keys.insert(name.to_owned(), (item["value"].to_string(), item.get("ttl").is_some()));
    }
    keys
}

/// Runs the steps below `root`. Returns the effect of each, and its output without revisions and times.
fn run(
    caller: &Caller,
    root: &str,
    neighbours: &[&str],
    place: Place,
    steps: &[Step],
) -> Vec<(Effect, String)> {
    let revisions_and_times =
        Regex::new(r"(revision|--rev|--at) \d+|\d{4}-[\d-]+T[\d:]+Z").expect("a pattern");
    let start = begin(caller, root, neighbours);
    let mut results = Vec::new();
    for step in steps {
        let mut shell = launch::command("setsid");
        match place {
            Place::Script => shell.args(["sh", "-c", step.command]),
            Place::Terminal => shell.args(["script", "-qec", step.command, "/dev/null"]),
        };
        shell.current_dir(&caller.directory).stdin(Stdio::null());
        shell.env("KEVA_ENDPOINT", &caller.endpoints).env("KEVA_DETAILED_EXIT_CODES", "1");
        shell.env("KEY", format!("{root}{}", step.key)).env("FOLDER", format!("{root}{}", step.folder));
        let (code, output, errors) = outcome(shell.env("START", start.to_string()));

        // The messages at a terminal may have hints, and tell of long waits.
        let mut text =
            String::from_iter(output.split_inclusive('\n').filter(|line| !line.starts_with("keva: ")));
        text += &errors;
        let mut keys = keys_below(caller, root);
        for neighbour in neighbours {
            assert!(keys.remove(*neighbour).is_some(), "{step:?} has deleted {neighbour}");
        }
        results.push((Effect { code, keys }, revisions_and_times.replace_all(&text, "$1").into_owned()));
    }
    results
}

fn compare(new: &Caller, old: &Caller, case: usize, steps: &[Step]) {
    let [in_script, at_terminal] = [Place::Script, Place::Terminal].map(|place| {
        let root = format!("{case}/{place:?}/");
        let in_new = run(new, &root, &[], place, steps);
        let in_old = run(old, &root, &NEIGHBOURS, place, steps);
        for (position, step) in steps.iter().enumerate() {
            assert_eq!(
                in_new[position], in_old[position],
                "{step:?} in a new and an old cluster ({place:?})"
            );
        }
        in_new
    });
    for (position, step) in steps.iter().enumerate() {
        assert_eq!(in_script[position].0, at_terminal[position].0, "{step:?} in a script and at a terminal");
    }
}

#[test]
fn a_command_does_the_same_in_a_new_and_an_old_cluster_and_at_a_terminal() {
    let clusters = [Age::New.start(1), Age::Used.start(1)];
    let [new, old] = clusters.each_ref().map(|cluster| Caller::new(cluster, "caller"));
    create_files(&new);
    create_files(&old);
    use_for_long(&old);

    let config = ProptestConfig {
        cases: 16,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        max_shrink_iters: 40,
        ..ProptestConfig::default()
    };
    let cases = Cell::new(0);
    proptest!(config, |(steps in prop::collection::vec(step(), 4..12))| {
        compare(&new, &old, cases.replace(cases.get() + 1), &steps);
    });
}
