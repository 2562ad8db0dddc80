//! `keva undo` across several writes: `--last-change`, `--to` and `--to-rev`.

use serde_json::json;

use super::undo_interrupted::{run_intercepted, run_through_proxy};
use super::{assert_lines, delete_prefix, keep_history, paste, read, send, set, start, start_at, transact};
use crate::program::HOLDER;
use crate::used::{Age, test_on_both_ages};
use support::cluster::{wait_for, wait_until};

fn the_last_change_lies_before_the_repetitions(age: Age) {
    let (cluster, shell) = start_at(age);
    let put_old = || send(&cluster, "PUT", "key/a", &[("Content-Type", "text/csv")], b"old");
    put_old();
    let [changed, ..] = ["new"; 4].map(|value| set(&cluster, "a", value));
    let report = paste(&cluster, &shell.run(&["undo", "a"]), "to undo the last change:");
    assert!(report.starts_with(&format!("undo of revision {changed} ")), "{report}");
    let answer = read(&cluster, "a");
    assert_eq!((&*answer.text(), answer.header("content-type")), ("old", Some("text/csv")));

    shell.run(&["rm", "a"]);
    shell.run(&["undo", "a", "--last-change"]);
    put_old();
    shell.fail(&["undo", "a", "--last-change"], 1, "no other value");

    keep_history(&cluster, &shell, "0");
    keep_history(&cluster, &shell, "1MiB");
    put_old();
    shell.fail(&["undo", "a", "--last-change"], 1, "no longer has the one before");
}

#[test]
fn a_hundred_identical_writes_push_no_value_out() {
    let (cluster, shell) = start();
    set(&cluster, "a", "old");
    let revisions = ["new"; 101].map(|value| set(&cluster, "a", value));
    let in_between = revisions[50].to_string();
    assert_eq!(shell.run(&["get", "a", "--at", &in_between]).trim_end(), "new");
    assert_eq!(shell.run(&["history", "a", "--json"]).lines().count(), 3);
    shell.fail(&["undo", "--rev", &in_between], 1, "A write that changed nothing is listed only until");

    shell.run(&["undo", "a"]);
    assert_eq!(read(&cluster, "a").text(), "new");
    shell.run(&["undo", "a", "--last-change"]);
    assert_eq!(read(&cluster, "a").text(), "old");
    shell.run(&["undo", "a", "--to-rev", &in_between]);
    assert_eq!(read(&cluster, "a").text(), "new");
}

#[test]
fn the_last_change_is_not_guessed_across_a_dropped_creation() {
    let (cluster, shell) = start();
    keep_history(&cluster, &shell, "64KiB");
    set(&cluster, "b", "old");
    shell.run(&["put", "b", "tmp", "--ttl", "1h"]);
    shell.run(&["rm", "b"]);
    set(&cluster, "b", "new");
    set(&cluster, "b", "new");
    for number in 0..250 {
        set(&cluster, &format!("other{number}"), "x");
    }
    shell.fail(&["undo", "b", "--last-change"], 1, "no longer has the one before; it has older changes");
}

fn a_prefix_goes_back_to_a_revision(age: Age) {
    let (cluster, shell) = start_at(age);
    let keys = ["a/changed", "a/deleted", "a/new", "a/passing", "a/same", "b"];
    let values = || keys.map(|key| read(&cluster, key).text());
    let [.., good] = ["a/changed", "a/deleted", "a/same"].map(|key| set(&cluster, key, "old").to_string());
    for value in ["1", "2"] {
        transact(&cluster, keys.map(|key| json!({"put": key, "value": value})));
    }
    transact(&cluster, ["a/deleted", "a/passing"].map(|key| json!({"delete": key})));
    set(&cluster, "a/same", "old");
    send(&cluster, "PUT", "key/a/lock?ttl=1h", &[], HOLDER.as_bytes());
    let wrong = values();

    let words = ["undo", "--prefix", "a/", "--to-rev", &good];
    let plan = shell.run(&[&words[..], &["--dry-run"]].concat());
    assert!(plan.ends_with("5 keys: 2 to restore, 1 to delete, 2 already undone\n"), "{plan}");
    assert_eq!(values(), wrong);

    let report = shell.run(&words);
    assert_eq!(values(), ["old", "old", "", "", "old", "2"]);
    assert_eq!(read(&cluster, "a/lock").text(), HOLDER);
    assert!(shell.run(&words).ends_with("5 keys: 5 already undone\n"));
    paste(&cluster, &report, "to take this undo back:");
    assert_eq!(values(), wrong);

    shell.run(&["undo", "a/changed", "--to-rev", &good]);
    assert_eq!(values()[..2], ["old", ""]);
}

fn a_key_whose_past_is_not_certain_is_named(age: Age) {
    let (cluster, shell) = start_at(age);
    let [.., good] =
        ["a/busy", "a/fine", "a/recreated", "a/secret"].map(|key| set(&cluster, key, "old").to_string());
    // The deletion is pushed out, so the key looks new.
    delete_prefix(&cluster, "a/recreated");
    set(&cluster, "a/busy", "first");
    for number in 0..55 {
        set(&cluster, "a/busy", &number.to_string());
        set(&cluster, "a/recreated", &number.to_string());
    }
    set(&cluster, "a/fine", "wrong");
    shell.run(&["rm", "a/secret", "--forget"]);

    let words = ["undo", "--prefix", "a/", "--to-rev", &good, "--force"];
    shell.fail(&words[..5], 2, "3 keys (a/busy, a/recreated, a/secret)");
    let expected = [
        &*format!("undo of the writes after revision {good}"),
        "restored a/fine ...",
        "left alone a/busy the history has no record of what it was before...",
        "left alone a/recreated the history has no record of what it was before...",
        "left alone a/secret ...forgotten...",
        "4 keys: 1 restored, 3 left alone",
        "to take this undo back: ...",
    ];
    assert_lines(&shell.fail(&words, 1, "3 keys left alone"), &expected);

    // Neither the history nor a watch has this deletion.
    shell.run(&["rm", "a/fine", "--forget"]);
    keep_history(&cluster, &shell, "0");
    keep_history(&cluster, &shell, "1MiB");
    set(&cluster, "a/fine", "new");
    let ended = shell.run_with(&words, b"");
    assert!(ended.code == 1 && ended.stderr.contains("does not reach back"), "{ended:?}");
    assert!(ended.stdout.ends_with(b"3 keys: 3 left alone\n"), "{ended:?}");
}

#[test]
fn other_clients_win_over_a_way_back() {
    let (cluster, _) = start();
    let keys = ["terraform/a/state", "terraform/b/state", "terraform/c/state"];
    let [good, ..] = ["old", "1", "2"]
        .map(|value| transact(&cluster, keys.map(|key| json!({"put": key, "value": value}))));
    let words = ["undo", "--prefix", "terraform/", "--to-rev", &good.to_string()];
    let (code, report, _) = run_through_proxy(&cluster, &words, |write| {
        if write == 1 {
            set(&cluster, "terraform/a/state", "newer");
            set(&cluster, "terraform/b/lock", "held");
        }
        None
    });
    assert_eq!(code, 1, "{report}");
    assert_eq!(keys.map(|key| read(&cluster, key).text()), ["newer", "2", "old"]);
}

#[test]
fn a_time_selects_the_later_writes_unless_it_is_doubtful() {
    let (cluster, shell) = start();
    let write = |key: &str, value: &str| {
        set(&cluster, key, value);
        read(&cluster, key).header("keva-written").expect("it is known").to_owned()
    };
    let next_second =
        |time: &str| wait_for("the next second", || Some(write("clock", "")).filter(|now| **now > *time));
    let time = next_second(&write("a/key", "old"));
    next_second(&time);
    let to_doubtful = format!("--to={}", write("a/key", "wrong"));

    for (prefix, target, code, reason) in [
        ("a/", "--to=10", 2, "--to-rev 10"),
        ("a/", "--to=2026-01-01T10:00", 1, "no write up to"),
        ("a/", &to_doubtful, 1, "written within the second"),
        ("a/", "--to=9000-01-01T10:00Z", 2, "in the future"),
        ("a/", "--to=10d", 1, "no write up to"),
        ("a/", "--to-rev=99999999", 1, "the newest is"),
        ("a/", "--last-change", 2, "--prefix"),
        ("typo/", "--to=1s", 1, "no change"),
    ] {
        assert_eq!(shell.fail(&["undo", "--prefix", prefix, target], code, reason), "");
    }

    shell.fail(&["undo", "a/key", "--to", "-10m"], 2, "write how long ago");

    let words = ["undo", "--prefix", "a/", "--to", &time];
    let wrong_clock = "HTTP/1.1 200 OK\r\nKeva-Node: host1\r\nDate: Sun, 06 Nov 1994 08:49:37 GMT\r\nContent-Length: 0\r\n\r\n";
    let (code, _, errors) = run_intercepted(&cluster, &words, |request| {
        if request.starts_with("GET /livez") { Some(wrong_clock.to_owned()) } else { None }
    });
    assert!(code == 1 && errors.contains("the clocks"), "{errors}");
    assert_eq!(read(&cluster, "a/key").text(), "wrong");

    shell.run(&words);
    assert_eq!(read(&cluster, "a/key").text(), "old");
}

#[test]
fn a_key_that_has_expired_since_is_not_brought_back() {
    let (cluster, shell) = start();
    set(&cluster, "a", "old");
    let revision = set(&cluster, "a", "wrong").to_string();
    send(&cluster, "PUT", "key/a?ttl=100ms", &[], b"passing");
    wait_until("the expiry", || read(&cluster, "a").status != 200);

    shell.fail(&["undo", "--rev", &revision], 1, "has expired or was deleted since");
    assert_ne!(read(&cluster, "a").status, 200);
}

test_on_both_ages!(
    the_last_change_lies_before_the_repetitions,
    a_prefix_goes_back_to_a_revision,
    a_key_whose_past_is_not_certain_is_named,
);
