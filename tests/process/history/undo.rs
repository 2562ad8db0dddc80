//! `keva undo`: what it takes back, and what it leaves alone.

use serde_json::json;

use super::{LOCAL, assert_lines, delete_prefix, keep_history, paste, read, send, set, start_at, transact};
use crate::keys::commands::Shell;
use crate::used::{Age, test_on_both_ages};
use support::cluster::Cluster;

fn an_undo_takes_back_one_write_and_nothing_else(age: Age) {
    let (cluster, shell) = start_at(age);
    last_change_of_a_key(&cluster, &shell);
    notes_that_must_be_true(&cluster, &shell);
    all_of_a_transaction(&cluster, &shell);
    large_and_binary_values(&cluster, &shell);
    keys_that_are_in_use(&cluster, &shell);
    state_of_terraform(&cluster, &shell);
    part_of_a_write(&cluster, &shell);
}

fn last_change_of_a_key(cluster: &Cluster, shell: &Shell) {
    let good = set(cluster, "db", "good");
    let bad = set(cluster, "db", "bad");

    let expected = [
        &*format!("dry run, nothing is changed: undo of revision {bad} (by {LOCAL} at 2...Z)"),
        &format!("would restore db the value of revision {good}, 4 bytes"),
    ];
    assert_lines(&shell.run(&["undo", "db", "--dry-run"]), &expected);
    assert_eq!(read(cluster, "db").etag(), Some(bad));

    let report = shell.run(&["undo", "db"]);
    let undone = read(cluster, "db").etag().expect("it exists");
    let expected = [
        &*format!("undo of revision {bad} (by {LOCAL} at 2...Z)"),
        &format!("restored db the value of revision {good}, 4 bytes"),
        &format!("to take this undo back: keva undo --rev {undone} db"),
        "to find an older value: keva history db",
    ];
    assert_lines(&report, &expected);
    assert_eq!(read(cluster, "db").text(), "good");

    let repeated = shell.run(&["undo", "db", "--rev", &bad.to_string()]);
    assert_lines(&repeated, &[expected[0], "already undone db ..."]);
    assert_eq!(read(cluster, "db").etag(), Some(undone));

    let second = shell.run(&["undo", "db"]);
    assert!(second.contains(&format!("revision {undone} had itself taken back revision {bad}")), "{second}");
    assert_eq!(read(cluster, "db").text(), "bad");
    shell.fail(&["undo", "db", "--rev", &bad.to_string()], 1, &format!("keva get --at {good} db"));
    shell.fail(&["undo", "never"], 1, "no change of \"never\"");
}

fn notes_that_must_be_true(cluster: &Cluster, shell: &Shell) {
    set(cluster, "new", "1");
    shell.run(&["rm", "new"]);
    let report = shell.run(&["undo", "new"]);
    assert!(!report.contains("note:"), "{report}");

    set(cluster, "new", "1");
    assert!(shell.run(&["undo", "new"]).contains("did not change the value"));

    // The same bytes with another content type are another value.
    let revision = set(cluster, "new", "2").to_string();
    send(cluster, "PUT", "key/new", &[("Content-Type", "text/html")], b"1");
    shell.fail(&["undo", "new", "--rev", &revision], 1, "it was written again");
}

fn all_of_a_transaction(cluster: &Cluster, shell: &Shell) {
    let values = || ["a/changed", "b/created", "b/deleted"].map(|key| read(cluster, key).text());
    transact(cluster, [json!({"put": "a/changed", "value": "1"}), json!({"put": "b/deleted", "value": "2"})]);
    let operations = [
        json!({"put": "a/changed", "value": "3"}),
        json!({"put": "b/created", "value": "4"}),
        json!({"delete": "b/deleted"}),
    ];
    let revision = transact(cluster, operations).to_string();

    let plan = shell.run(&["undo", "b/created", "--dry-run"]);
    assert!(plan.contains(&format!("other keys too; to undo all: keva undo --rev {revision}\n")), "{plan}");

    let expected = [
        "undo of revision ...",
        "deleted b/created it did not exist before",
        "restored b/deleted the value of revision ..., 1 byte",
        "2 keys: 1 restored, 1 deleted",
        "to take this undo back: keva undo --rev ... --prefix b/",
    ];
    let report = shell.run(&["undo", "--rev", &revision, "--prefix", "b/"]);
    assert_lines(&report, &expected);
    assert_eq!(values(), ["3", "", "2"]);
    assert_eq!(read(cluster, "b/created").status, 204);

    assert!(shell.run(&["undo", "--rev", &revision]).contains("3 keys: 1 restored, 2 already undone\n"));
    assert_eq!(values(), ["1", "", "2"]);
    paste(cluster, &report, "to take this undo back:");
    assert_eq!(values(), ["1", "4", ""]);
}

/// The largest value does not fit into a transaction.
fn large_and_binary_values(cluster: &Cluster, shell: &Shell) {
    let large = vec![0xff; 1 << 20];
    let values = [("blob/empty", &b""[..]), ("blob/large", &large), ("blob/small", b"\xff\0")];
    for (key, value) in values {
        send(cluster, "PUT", &format!("key/{key}"), &[("Content-Type", "image/png")], value);
    }

    let deleted = delete_prefix(cluster, "blob/");
    shell.run(&["undo", "--rev", &deleted.to_string()]);
    set(cluster, "blob/large", "oops");
    shell.run(&["undo", "blob/large"]);
    for (key, value) in values {
        let answer = read(cluster, key);
        assert!(answer.body == value && answer.header("content-type") == Some("image/png"), "{key}");
    }
}

fn keys_that_are_in_use(cluster: &Cluster, shell: &Shell) {
    let keys = ["now-a-lock", "service/pg/sync", "service/stopped/sync", "terraform/old/lock"];
    let old = transact(cluster, keys.map(|key| json!({"put": key, "value": "old"})));
    let mut operations = vec![json!({"put": keys[0], "value": "holder", "ttl": "1h"})];
    operations.extend(keys[1..].iter().map(|key| json!({"delete": key})));
    let revision = transact(cluster, operations).to_string();
    set(cluster, "service/pg/members/host1?ttl=1h", "{}");

    let expected = [
        "undo of revision ...",
        "restored service/stopped/sync ...",
        &format!("left alone now-a-lock it has a time to live now...keva get --at {old} now-a-lock"),
        "left alone service/pg/sync ...Patroni is running there...",
        "left alone terraform/old/lock it is a lock of Terraform",
        "4 keys: 1 restored, 3 left alone",
        "to take this undo back: ...",
    ];
    shell.fail(&["undo", "--rev", &revision, "--dry-run"], 1, "3 keys left alone");
    assert_lines(&shell.fail(&["undo", "--rev", &revision], 1, "3 keys left alone"), &expected);
    assert_eq!(keys.map(|key| read(cluster, key).text()), ["holder", "", "old", ""]);
}

fn state_of_terraform(cluster: &Cluster, shell: &Shell) {
    let ask = |method, body: &str| {
        assert_eq!(cluster.client(0).ask(method, "/v1/terraform/home", &[], body.as_bytes()).status, 200);
    };
    let lock = r#"{"ID":"1","Who":"me"}"#;
    ask("POST", r#"{"serial":1}"#);
    ask("POST", r#"{"serial":2}"#);

    ask("LOCK", lock);
    shell.fail(&["undo", "terraform/home/state"], 1, "its lock is held");
    shell.fail(&["undo", "terraform/home/lock"], 1, "it is a lock of Terraform");
    assert_eq!(read(cluster, "terraform/home/state").text(), r#"{"serial":2}"#);

    // The newest write is the unlock, which is no candidate for an undo.
    ask("UNLOCK", lock);
    let table = shell.run(&["history", "--prefix", "terraform/home/"]);
    let pushed = read(cluster, "terraform/home/state").etag().expect("it exists");
    assert_eq!(table.matches("keva undo").count(), 1, "{table}");
    assert!(paste(cluster, &table, &format!("an undo of revision {pushed}:")).contains("would restore"));
    shell.run(&["undo", "--rev", &pushed.to_string()]);
    assert_eq!(read(cluster, "terraform/home/state").text(), r#"{"serial":1}"#);
}

/// The history has room for only some of the deleted keys, and the undo's own writes push those out.
fn part_of_a_write(cluster: &Cluster, shell: &Shell) {
    keep_history(cluster, shell, "16KiB");
    transact(cluster, (0..100).map(|number| json!({"put": format!("part/{number:02}"), "value": "v"})));
    let revision = delete_prefix(cluster, "part/").to_string();

    let listed = shell.run_with(&["history", "--rev", &revision, "--json"], b"");
    let kept = String::from_utf8_lossy(&listed.stdout).lines().count();
    assert!((1..100).contains(&kept), "{kept}");
    let warning = format!("only a part of revision {revision}: it has dropped {} of", 100 - kept);
    assert!(listed.code == 0 && listed.stderr.contains(&warning), "{listed:?}");

    let refused = shell.run_with(&["undo", "--rev", &revision], b"");
    assert!(refused.code == 2 && refused.stderr.contains("would not be complete"), "{refused:?}");
    let undone = shell.run_with(&["undo", "--rev", &revision, "--force"], b"");
    let ending = format!("keva: the undo is not complete: {} changes no longer in the history", 100 - kept);
    assert_lines(&undone.stderr, &[&format!("...{warning}..."), &ending]);
    assert_eq!(undone.code, 1);
    assert_eq!(shell.run(&["keys", "part/", "--count"]), format!("{kept}\n"));
}

fn a_deleted_prefix_comes_back_except_for_the_keys_that_were_written_since(age: Age) {
    let (cluster, shell) = start_at(age);
    let key = |number: usize| format!("app/{number:04}");
    for first in (0..5_000).step_by(1_000) {
        let put =
            |number| json!({"put": key(number), "value": format!("old {number}"), "content_type": "text/x"});
        transact(&cluster, (first..first + 1_000).map(put));
    }
    let revision = delete_prefix(&cluster, "app/").to_string();
    let written_since = [0, 2_500, 4_999];
    let revisions = written_since.map(|number| set(&cluster, &key(number), "new"));

    let plan = shell.fail(&["undo", "--rev", &revision, "--dry-run"], 1, "3 keys left alone");
    assert_eq!(plan.matches("\nwould restore ").count(), 4_997);
    assert_eq!(shell.run(&["keys", "app/", "--count"]), "3\n");

    let report = shell.fail(&["undo", "--rev", &revision], 1, "3 keys left alone");
    let (_, ending) = report.split_once("and 4987 more").expect("only the first keys are named");
    let expected = [
        &*format!("left alone app/0000 it was written again at revision {} (by {LOCAL} at...", revisions[0]),
        "left alone app/2500 ...",
        "left alone app/4999 ...",
        "5000 keys: 4997 restored, 3 left alone",
        &format!("to take this undo back: keva undo --to-rev {} --prefix app/", revisions[2]),
    ];
    assert_lines(ending, &expected);

    let listing = shell.run(&["get", "--prefix", "app/"]);
    assert_eq!(listing.lines().count(), 5_000);
    for (number, line) in listing.lines().enumerate() {
        let listed: serde_json::Value = serde_json::from_str(line).expect("JSON");
        let value =
            if written_since.contains(&number) { String::from("new") } else { format!("old {number}") };
        assert_eq!((&listed["key"], &listed["value"]), (&json!(key(number)), &json!(value)));
    }
    assert_eq!(read(&cluster, "app/4998").header("content-type"), Some("text/x"));
}

test_on_both_ages!(
    an_undo_takes_back_one_write_and_nothing_else,
    a_deleted_prefix_comes_back_except_for_the_keys_that_were_written_since,
);
