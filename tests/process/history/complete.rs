//! An undo is complete, or writes nothing.

use serde_json::json;

use super::{assert_lines, delete_prefix, keep_history, paste, read, send, set, start, transact};
use crate::program::HOLDER;
use support::cluster::{Cluster, wait_until};

/// Sends a transaction for each thousand of these keys.
fn put_all(cluster: &Cluster, keys: impl Iterator<Item = String>, value: &str) {
    let keys: Vec<String> = keys.collect();
    for batch in keys.chunks(1_000) {
        transact(cluster, batch.iter().map(|key| json!({"put": key, "value": value})));
    }
}

#[test]
fn an_undo_does_not_delete_the_only_copy_of_a_renamed_value() {
    let (cluster, shell) = start();
    keep_history(&cluster, &shell, "64KiB");
    let value = "v".repeat(100_000);
    set(&cluster, "old", &value);
    let report = shell.run(&["rename", "old", "new"]);
    let revision = read(&cluster, "new").etag().expect("it exists").to_string();

    shell.fail(&["undo", "--rev", &revision], 2, "the history lacks the earlier value of 1 key (old)");
    assert!(read(&cluster, "new").text() == value);
    paste(&cluster, &report, "to undo:");
    assert!(read(&cluster, "old").text() == value);
}

#[test]
fn the_opposite_of_each_rename_is_accepted() {
    let (cluster, shell) = start();
    for (key, old, new) in [("app/a", "app/", "app/v1/"), ("-a", "-a", "b"), ("odd//a", "odd//", "even/")] {
        set(&cluster, key, "value");
        let report = shell.run(&["rename", "--", old, new]);
        paste(&cluster, &report, "to undo:");
        assert_eq!(read(&cluster, key).text(), "value", "{key}");
    }

    set(&cluster, "app/v1/a", "other");
    shell.fail(&["rename", "app/v1/", "app/"], 1, "app/ has keys outside app/v1/");
}

#[test]
fn a_folder_goes_back_fifty_deployments_and_no_further_than_all_its_keys() {
    let (cluster, shell) = start();
    set(&cluster, "shop/rare", "old");
    let good = set(&cluster, "shop/version", "0").to_string();
    set(&cluster, "shop/rare", "new");
    for version in 1..=50 {
        set(&cluster, "shop/version", &version.to_string());
    }
    let words = ["undo", "--prefix", "shop/", "--to-rev", &good];
    let values = || ["shop/rare", "shop/version"].map(|key| read(&cluster, key).text());
    shell.run(&words);
    assert_eq!(values(), ["old", "0"]);

    set(&cluster, "shop/rare", "new");
    for version in 51..=60 {
        set(&cluster, "shop/version", &version.to_string());
    }
    shell.fail(&words, 2, "1 key (shop/version)");
    assert_eq!(values(), ["new", "60"]);
    shell.fail(&[&words[..], &["--force"]].concat(), 1, "1 key left alone");
    assert_eq!(values(), ["old", "60"]);
}

#[test]
fn the_dropped_deletions_of_another_folder_cause_no_doubt() {
    let (cluster, shell) = start();
    keep_history(&cluster, &shell, "256KiB");
    put_all(&cluster, (0..2_000).map(|number| format!("crm/{number}")), "v");
    let then = set(&cluster, "shop/a", "old").to_string();
    let (count, errors) = {
        let ended = shell.run_with(&["rm", "--prefix", "crm/"], b"");
        (ended.stdout, ended.stderr)
    };
    assert!(count == b"2000\n" && errors.contains("can bring back at most 7"), "{errors}");
    for (key, value) in [("shop/a", "new"), ("shop/b", "1"), ("shop/b", "2")] {
        set(&cluster, key, value);
    }
    // These writes overrun the buffer for watches.
    for _ in 0..10 {
        send(&cluster, "PUT", "key/cache?ttl=1h", &[], &vec![b'v'; 1 << 20]);
    }

    shell.fail(&["undo", "--prefix", "crm/", "--to-rev", &then], 2, "may lack deleted keys");
    assert_eq!(shell.run(&["get", "--prefix", "shop/", "--at", &then]).lines().count(), 1);
    shell.run(&["undo", "--prefix", "shop/", "--to-rev", &then]);
    assert_eq!(shell.run(&["keys"]), "cache\nshop/a\n");
}

#[test]
fn the_dry_run_of_a_deletion_says_how_many_keys_could_come_back() {
    let (cluster, shell) = start();
    keep_history(&cluster, &shell, "64KiB");
    put_all(&cluster, (100..400).map(|number| format!("a/{number}")), "v");
    // Each key costs 320 bytes, twice its name, and its value.
    shell.fail(&["rm", "--prefix", "a/", "--dry-run"], 0, "only about 197 of the 300 keys");
    assert_eq!(shell.run_with(&["rm", "--prefix", "a/1", "--dry-run"], b"").stderr, "");
    shell.fail(&["rm", "--prefix", "a/"], 0, "at most 197 of the 300 keys");
}

#[test]
fn each_command_of_a_person_can_be_undone_for_a_key_with_a_time_to_live() {
    let (cluster, shell) = start();
    let directory = cluster.directory().join("files");
    std::fs::create_dir(&directory).expect("there is space");
    crate::program::write(directory.join("certificate"), "pushed");
    let directory = directory.to_str().expect("a plain name");

    for words in [
        &["rm", "a/certificate"][..],
        &["rm", "--prefix", "a/"],
        &["put", "a/certificate", "oops"],
        &["edit", "a/certificate", "--", "tr", "p", "x"],
        &["rename", "a/", "b/"],
        &["push", directory, "a/"],
    ] {
        send(&cluster, "PUT", "key/a/certificate?ttl=90d", &[], b"pem");
        shell.run(words);
        let newest: serde_json::Value =
            serde_json::from_str(&shell.run(&["history", "--limit", "1", "--json"])).expect("JSON");
        shell.run(&["undo", "--rev", &newest["revision"].to_string()]);

        let answer = read(&cluster, "a/certificate");
        let ttl: u64 = answer.header("keva-ttl").expect("it expires").parse().expect("a number");
        assert!(answer.text() == "pem" && (89 * 86_400..=90 * 86_400).contains(&ttl), "{words:?}: {ttl}");
        assert_eq!(shell.run(&["keys"]), "a/certificate\n", "{words:?}");
    }
}

#[test]
fn a_value_leaves_the_history_at_its_deadline_in_an_idle_cluster() {
    let (cluster, shell) = start();
    let written = send(&cluster, "PUT", "key/a?ttl=2s", &[], b"secret");
    send(&cluster, "DELETE", "key/a", &[("Keva-Record", "?1")], b"");
    wait_until("the deadline", || read(&cluster, &format!("a?rev={written}")).status == 410);
    shell.fail(&["history", "a"], 1, "no change");
}

#[test]
fn an_undo_brings_no_lock_back_and_takes_none_away() {
    let (cluster, shell) = start();
    let then = set(&cluster, "a/setting", "old").to_string();
    send(&cluster, "PUT", "key/a/lock?ttl=1h", &[], HOLDER.as_bytes());
    let deletion = delete_prefix(&cluster, "a/").to_string();
    let expected = [
        "undo of ...",
        "restored a/setting ...",
        "left to a holder a/lock it was a lock...",
        "2 keys: 1 restored, 1 left to a holder",
        "to take this undo back: ...",
    ];
    assert_lines(&shell.run(&["undo", "--rev", &deletion]), &expected);
    shell.fail(&["undo", "a/lock"], 1, "it was a lock");
    assert_eq!(read(&cluster, "a/lock").status, 204);

    set(&cluster, "a/setting", "new");
    send(&cluster, "PUT", "key/a/lock?ttl=1h", &[], HOLDER.as_bytes());
    send(&cluster, "PUT", "key/a/member?ttl=1h", &[], b"up");
    send(&cluster, "POST", "key/a/member?renew&ttl=1h", &[], b"");
    shell.run(&["undo", "--prefix", "a/", "--to-rev", &then]);
    assert_eq!(
        ["a/lock", "a/member", "a/setting"].map(|key| read(&cluster, key).text()),
        [HOLDER, "up", "old"]
    );
}

#[test]
fn an_unrecorded_write_of_an_expiring_key_is_a_missing_value() {
    let (cluster, shell) = start();
    send(&cluster, "PUT", "key/a/certificate?ttl=90d", &[], b"pem");
    let then = set(&cluster, "a/port", "80").to_string();
    shell.run(&["put", "a/certificate", "oops", "--ttl", "90d"]);
    set(&cluster, "a/port", "81");
    shell.fail(&["undo", "--prefix", "a/", "--to-rev", &then], 2, "1 key (a/certificate)");
    assert_eq!(read(&cluster, "a/port").text(), "81");
}

#[test]
fn wrappers_add_nothing_to_the_history() {
    let (_cluster, shell) = start();
    shell.run(&["lock", "a/lock", "--", "true"]);
    shell.run(&["hold", "a/member", "up", "--", "true"]);
    shell.run(&["once", "a/job", "--every", "1h", "--", "true"]);
    shell.fail(&["history"], 1, "no change");
}

#[test]
fn a_dry_run_shows_the_differences() {
    let (cluster, shell) = start();
    let then = set(&cluster, "a/changed", "same\nold\n").to_string();
    set(&cluster, "a/changed", "same\nnew\n");
    set(&cluster, "a/created", "line\n");
    let expected = [
        "dry run, ...",
        "would restore a/changed ...",
        "would delete a/created ...",
        "a/changed",
        "@@ -1,2 +1,2 @@",
        "same",
        "-new",
        "+old",
        "a/created",
        "@@ -1 +0,0 @@",
        "-line",
        "2 keys: 1 to restore, 1 to delete",
    ];
    assert_lines(
        &shell.run(&["undo", "--prefix", "a/", "--to-rev", &then, "--dry-run", "--diff"]),
        &expected,
    );
    assert_eq!(read(&cluster, "a/created").text(), "line\n");
}
