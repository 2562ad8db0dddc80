//! `keva rename`.

use serde_json::{Value, json};

use crate::history::undo_interrupted::run_intercepted;
use crate::keys::commands::Shell;
use crate::program::HOLDER;
use support::cluster::Cluster;
use support::http_message::Answer;

fn start() -> (Cluster, Shell) {
    let cluster = Cluster::start(1);
    let shell = Shell::new(&[cluster.client_address(0)]);
    (cluster, shell)
}

fn ask(cluster: &Cluster, method: &str, target: &str, body: &[u8]) -> Answer {
    cluster.client(0).ask(method, &format!("/v1/storage/{target}"), &[], body)
}

/// `old/typed` has a content type, `old/in/bytes` is no text, and `old/expiring` has a time to live.
fn with_folder() -> (Cluster, Shell) {
    let (cluster, shell) = start();
    let puts = json!([
        {"put": "old/typed", "value": "a,b", "content_type": "text/csv"},
        {"put": "old/in/bytes", "value_base64": "/wA="},
        {"put": "old/expiring", "value": "v", "ttl": "1h"},
        {"put": "older", "value": "v"},
    ]);
    assert_eq!(ask(&cluster, "POST", "txn", json!({"then": puts}).to_string().as_bytes()).status, 200);
    (cluster, shell)
}

fn assert_moved_whole(cluster: &Cluster, shell: &Shell) {
    assert_eq!(shell.run(&["ls"]), "new/expiring\nnew/in/bytes\nnew/typed\nolder\n");
    assert_eq!(ask(cluster, "GET", "key/new/typed", b"").header("content-type"), Some("text/csv"));
    assert_eq!(ask(cluster, "GET", "key/new/in/bytes", b"").body, b"\xff\0");
    assert!(ask(cluster, "GET", "key/new/expiring", b"").header("keva-ttl").is_some());
}

#[test]
fn a_folder_keeps_its_values_types_and_times_to_live() {
    let (cluster, shell) = with_folder();
    let report = shell.run(&["rename", "old/", "new/"]);
    assert!(report.starts_with("renamed 3 keys at revision "), "{report}");
    assert!(report.ends_with("; to undo: keva rename new/ old/\n"), "{report}");
    assert_moved_whole(&cluster, &shell);
}

#[test]
fn a_key_keeps_its_value_type_and_time_to_live() {
    let (cluster, shell) = with_folder();
    for name in ["typed", "in/bytes", "expiring"] {
        shell.run(&["rename", &format!("old/{name}"), &format!("new/{name}")]);
    }
    assert_moved_whole(&cluster, &shell);
}

#[test]
fn a_folder_can_move_into_itself() {
    let (_cluster, shell) = with_folder();
    shell.run(&["rename", "old/in/", "old/in/v1/"]);
    assert_eq!(shell.run(&["ls", "old/in/"]), "old/in/v1/bytes\n");
}

#[test]
fn the_printed_undo_takes_a_rename_back() {
    let (_cluster, shell) = with_folder();
    shell.run(&["put", "old/session", "1", "--ttl", "1h"]);
    let before = shell.run(&["ls"]);
    for [old, new] in [["old/in/", "new/"], ["old/", "new/"], ["old/session", "new"]] {
        let report = shell.run(&["rename", old, new]);
        let (_, undo) = report.split_once("to undo: keva ").expect("it names the undo");
        shell.run(&undo.split_whitespace().collect::<Vec<_>>());
        assert_eq!(shell.run(&["ls"]), before, "{old}");
    }
}

#[test]
fn a_refused_rename_changes_nothing() {
    let (cluster, shell) = with_folder();
    shell.run(&["put", "locks/job", HOLDER, "--ttl", "1h"]);
    let puts: Vec<Value> = (0..1_000).map(|key| json!({"put": format!("many/{key}"), "value": ""})).collect();
    ask(&cluster, "POST", "txn", json!({"then": puts}).to_string().as_bytes());
    for number in 0..5 {
        ask(&cluster, "PUT", &format!("key/large/{number}"), &[b'v'; 900_000]);
    }

    let before = shell.run(&["ls"]);
    for (old, new, code, message) in [
        ("old/", "locks/", 1, "locks/ has keys"),
        ("old/typed", "older", 1, "older exists"),
        ("old", "new", 1, "end both names with a slash"),
        ("none/", "new/", 1, "there is no key in none/"),
        ("old/", "new", 2, "only one name ends with a slash"),
        ("older", "", 2, "a name is empty"),
        ("locks/", "new/", 2, "locks/job is in use"),
        ("locks/job", "new/job", 2, "locks/job is in use"),
        ("many/", "new/", 1, "does not fit one transaction"),
        ("large/", "new/", 1, "does not fit one transaction"),
    ] {
        shell.fail(&["rename", old, new], code, message);
    }
    assert_eq!(shell.run(&["ls"]), before);
}

/// The advice to delete the new name would lose the keys that are to be renamed.
#[test]
fn a_new_name_that_has_the_old_keys_is_not_to_be_deleted() {
    let (_cluster, shell) = with_folder();
    for (old, new, code, message) in [
        ("older", "older", 2, "both names are the same"),
        ("old/", "old/", 2, "both names are the same"),
        ("old/in/", "old/", 1, "old/ has keys outside old/in/"),
    ] {
        shell.fail(&["rename", old, new], code, message);
    }
}

/// Runs a rename, and writes `key` just before each of its first `count` transactions.
fn rename_beside_writer(
    cluster: &Cluster,
    names: [&str; 2],
    key: &str,
    mut count: usize,
) -> (i32, String, String) {
    run_intercepted(cluster, &["rename", names[0], names[1]], |request| {
        if request.starts_with("POST /v1/storage/txn") && count > 0 {
            count -= 1;
            assert_eq!(ask(cluster, "PUT", &format!("key/{key}"), b"late").status, 200);
        }
        None
    })
}

#[test]
fn a_write_that_comes_during_a_rename_is_renamed_too() {
    for (names, written, renamed) in [
        (["old/", "new/"], "old/late", "new/late"),
        (["old/", "new/"], "old/typed", "new/typed"),
        (["older", "newer"], "older", "newer"),
    ] {
        let (cluster, shell) = with_folder();
        let (code, _, errors) = rename_beside_writer(&cluster, names, written, 2);
        assert_eq!(code, 0, "{errors}");
        assert_eq!(shell.run(&["ls", names[0]]), "");
        assert_eq!(shell.run(&["get", renamed]), "late");
    }
}

#[test]
fn a_new_name_that_is_taken_during_a_rename_is_not_overwritten() {
    for (names, written) in [(["old/", "new/"], "new/typed"), (["older", "newer"], "newer")] {
        let (cluster, shell) = with_folder();
        assert_eq!(rename_beside_writer(&cluster, names, written, 1).0, 1);
        assert_eq!(shell.run(&["get", written]), "late");
        assert_eq!(shell.run(&["ls", "--count", "old"]), "4\n");
    }
}

#[test]
fn a_rename_gives_up_if_each_attempt_meets_a_write() {
    let (cluster, shell) = with_folder();
    let (code, _, errors) = rename_beside_writer(&cluster, ["old/", "new/"], "old/typed", usize::MAX);
    assert!(code == 1 && errors.contains("other clients keep changing old/"), "{errors}");
    assert_eq!(shell.run(&["ls", "new/"]), "");
}
