//! Today's program reads the records and reports of services that an earlier release has stored.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use keva::common::services::{FOLDER, Fact};
use regex::{Captures, Regex};
use serde_json::Value;

use support::caller::Caller;
use support::cluster::Cluster;

/// A backup that the release made while its `lock`, `hold`, `once`, `pull` and `env` ran with `--service`.
const BACKUP: &str = include_str!("stored/1115469-services.jsonl");
/// The time of that backup, in seconds since 1970.
const SAVED_AT: u64 = 1_798_876_548;

/// What `keva services` shows for the backup. The standby of `worker` is gone, because a backup has no waiters.
const TABLE: &str = "\
SERVICE  STATE     SURVIVES  KIND  HOST  NOW     LAST END
backup   ok        no        once  web1  active  exit code 0, after 0s
blog     ok        no        env   web1  active
files    ok        no        pull  web1  active
report   failed    no        once  web1  idle    exit code 3, after 0s; unproved until its next run
script   ok        no        ping  web1  idle    exit code 0
web      degraded  no        hold  web1  active
                                   web2  gone    stopped by a signal
worker   degraded  no        lock  web1  active  exit code 4, after 2s
                                   web2  gone
";

/// A backup that a later release made after `keva drain web3` and `keva service move worker web2`.
const MARKS: &str = include_str!("stored/995fbc9-marks.jsonl");
const MARKS_SAVED_AT: u64 = 1_799_000_972;

/// The keys of a backup, with their values.
fn stored_keys(backup: &str) -> BTreeMap<String, String> {
    let mut keys = BTreeMap::new();
    for line in backup.lines() {
        let line: Value = serde_json::from_str(line).expect("JSON");
        if let Some(key) = line["put"].as_str() {
            keys.insert(key.to_owned(), line["value"].as_str().expect("text").to_owned());
        }
    }
    keys
}

/// Shifts the times in a value as if the backup were made now, because verdicts depend on their age.
fn shift_to_now(value: &str, saved_at: u64) -> String {
    let now = UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs();
    let times = Regex::new(r"\b1\d{9}\b").expect("a valid pattern");
    let shift = |found: &Captures<'_>| {
        let time: u64 = found[0].parse().expect("digits");
        (time + now - saved_at).to_string()
    };
    times.replace_all(value, shift).into_owned()
}

/// Whether `new` has each field of `old`, with the same value. It may have more fields.
fn includes(new: &Value, old: &Value) -> bool {
    match old.as_object() {
        Some(fields) => fields.iter().all(|(name, field)| includes(&new[name], field)),
        None => new == old,
    }
}

/// What `keva services` shows for a backup, without the ages.
fn table_of(backup: &str, saved_at: u64) -> String {
    let cluster = Cluster::start(1);
    for (key, value) in stored_keys(backup) {
        let path = format!("/v1/storage/key/{key}");
        let answer = cluster.client(0).ask("PUT", &path, &[], shift_to_now(&value, saved_at).as_bytes());
        assert_eq!(answer.status, 200, "{key}");
    }

    let (code, table, errors) = Caller::new(&cluster, "monitor").start(&["services"]).end();
    let ages = Regex::new(r"\w+ ago: ").expect("a valid pattern");
    assert_eq!(code, Some(0), "{errors}");
    ages.replace_all(&table, "").into_owned()
}

#[test]
fn the_services_of_a_release_are_shown() {
    assert_eq!(table_of(BACKUP, SAVED_AT), TABLE);
}

#[test]
fn the_marks_of_a_release_are_shown() {
    let table = table_of(MARKS, MARKS_SAVED_AT);
    for (host, rank) in [("web2", "(chosen)"), ("web3", "(drained)")] {
        assert!(table.lines().any(|line| line.contains(host) && line.contains(rank)), "{table}");
    }
}

/// Checks the fields that the table does not show. A renamed optional field would be lost without an error.
#[test]
fn each_field_of_a_release_is_read() {
    for (key, value) in [BACKUP, MARKS].into_iter().flat_map(stored_keys) {
        if !key.starts_with(FOLDER) {
            continue;
        }
        let read = match Fact::parse(&key, value.as_bytes()) {
            Some(Fact::Record(record)) => serde_json::json!(record),
            Some(Fact::Report(report)) => serde_json::json!(report),
            Some(Fact::Ping(_)) => continue,
            None | Some(Fact::Pause { .. }) => panic!("{key} cannot be read"),
        };
        let mut stored: serde_json::Value = serde_json::from_str(&value).expect("JSON");
        // It said that a failed start clears `active_at`, as each one does now.
        stored.as_object_mut().expect("a fact is an object").remove("is_first_run");
        assert!(includes(&read, &stored), "{key}: {stored} was read as {read}");
    }
}
