//! `keva get --at`, for a folder and with a time.

use serde_json::{Value, json};

use super::{delete_prefix, keep_history, read, send, set, start, transact};
use crate::keys::commands::Shell;
use support::cluster::wait_until;

/// The key, the content type and the value of each line of `get --prefix app/ --at`.
fn folder_at(shell: &Shell, when: &str) -> Value {
    let output = shell.run(&["get", "--prefix", "app/", "--at", when]);
    let lines = output.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    lines.map(|line| json!([line["key"], line["content_type"], line["value"]])).collect()
}

#[test]
fn a_folder_is_printed_as_it_was() {
    let (cluster, shell) = start();
    send(&cluster, "PUT", "key/app/typed", &[("Content-Type", "text/csv")], b"old");
    let [.., then] = ["app/changed", "app/deleted", "app/same"].map(|key| set(&cluster, key, "old"));
    for value in ["1", "2"] {
        transact(
            &cluster,
            ["app/changed", "app/new", "app/typed"].map(|key| json!({"put": key, "value": value})),
        );
    }
    transact(&cluster, [json!({"delete": "app/deleted"})]);

    let expected = json!([
        ["app/changed", null, "old"],
        ["app/deleted", null, "old"],
        ["app/same", null, "old"],
        ["app/typed", "text/csv", "old"]
    ]);
    assert_eq!(folder_at(&shell, &then.to_string()), expected);
    delete_prefix(&cluster, "app/");
    assert_eq!(folder_at(&shell, &then.to_string()), expected);
}

#[test]
fn a_folder_with_a_forgotten_value_is_not_printed() {
    let (cluster, shell) = start();
    let [_, then] = ["app/a", "app/b"].map(|key| set(&cluster, key, "old").to_string());
    shell.run(&["rm", "app/b", "--forget"]);
    assert_eq!(
        shell.fail(&["get", "--prefix", "app/", "--at", &then], 1, "does not know what app/b was"),
        ""
    );
}

#[test]
fn a_folder_from_before_the_history_is_not_printed() {
    let (cluster, shell) = start();
    let [_, then] = ["app/a", "app/b"].map(|key| set(&cluster, key, "old").to_string());
    shell.run(&["rm", "app/b"]);
    keep_history(&cluster, &shell, "0");
    keep_history(&cluster, &shell, "1MiB");
    set(&cluster, "other", "v");
    assert_eq!(shell.fail(&["get", "--prefix", "app/", "--at", &then], 1, "does not reach back"), "");
}

/// `keva import --delete` trusts the count, and would delete the key that is left out.
#[test]
fn a_folder_that_lacks_an_expiring_key_gets_no_closing_count() {
    let (cluster, shell) = start();
    shell.run(&["put", "app/certificate", "v", "--ttl", "30d"]);
    let then = set(&cluster, "app/a", "old").to_string();
    let export = ["get", "--prefix", "app/", "--at", &then, "--with-count"];
    assert_eq!(shell.fail(&export, 2, "1 key (app/certificate) with a time to live"), "");
}

#[test]
fn a_folder_that_lacks_an_expiring_key_is_a_failure_unless_forced() {
    let (cluster, shell) = start();
    shell.run(&["put", "app/certificate", "v", "--ttl", "30d"]);
    let then = set(&cluster, "app/a", "old").to_string();
    let export = ["get", "--prefix", "app/", "--at", &then];
    assert!(shell.fail(&export, 1, "left out 1 key (app/certificate)").contains("app/a"));
    assert!(shell.fail(&[&export[..], &["--force"]].concat(), 0, "left out 1 key").contains("app/a"));
}

#[test]
fn a_key_that_has_got_a_time_to_live_since_is_counted() {
    let (cluster, shell) = start();
    let then = set(&cluster, "app/a", "old").to_string();
    shell.run(&["put", "app/a", "new", "--ttl", "30d"]);
    let export = shell.run(&["get", "--prefix", "app/", "--at", &then, "--with-count"]);
    assert!(export.contains(r#""value":"old""#) && export.contains(r#""count":1"#), "{export}");
}

#[test]
fn a_key_that_did_not_exist_differs_from_one_that_is_not_kept() {
    let (cluster, shell) = start();
    let then = set(&cluster, "secret", "old").to_string();
    set(&cluster, "later", "v");
    shell.run(&["rm", "secret", "--forget"]);
    for (key, code, message) in
        [("later", 115, "there was no"), ("never", 115, "there was no"), ("secret", 1, "does not know")]
    {
        shell.fail(&["get", key, "--at", &then, "--detailed-exit-codes"], code, message);
    }
}

#[test]
fn a_time_selects_the_last_write_up_to_then() {
    let (cluster, shell) = start();
    set(&cluster, "app/a", "v");
    let written = |key: &str| read(&cluster, key).header("keva-written").expect("it is known").to_owned();
    shell.fail(&["get", "app/a", "--at", &written("app/a")], 1, "written within the second");
    wait_until("the next second begins", || {
        set(&cluster, "clock", "");
        written("clock") > written("app/a")
    });
    let time = &written("clock");
    assert_eq!(shell.run(&["get", "app/a", "--at", time]), "v");
    assert_eq!(folder_at(&shell, time), json!([["app/a", null, "v"]]));
    shell.fail(&["get", "app/a", "--at", "1d"], 1, "knows of no write up to");
    shell.fail(&["get", "app/a", "--at", "1.5"], 2, "a revision is a whole number");
}
