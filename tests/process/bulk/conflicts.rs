//! Another client writes between the plan of a command and its transaction.

use std::net::SocketAddr;

use crate::bulk::proxy::Proxy;
use crate::bulk::{create_files, create_many_files, put, put_many, revisions, run, start, succeed, values};
use crate::program::{HOLDER, write};
use support::caller::Caller;

/// A caller before whose first transaction another client writes a key.
fn after_one_write(caller: &Caller, target: &'static str, value: &'static str) -> Caller {
    beside(caller, move |node, number| {
        if number == 0 {
            put(node, target, value);
        }
    })
}

/// A caller after whose mark and first batch another client writes a key.
fn after_the_first_batch(caller: &Caller, target: &'static str, value: &'static str) -> Caller {
    beside(caller, move |node, number| {
        if number >= 2 {
            put(node, target, value);
        }
    })
}

/// A caller before each of whose transactions another client acts.
fn beside(caller: &Caller, act: impl Fn(SocketAddr, usize) + Send + Sync + 'static) -> Caller {
    let node = caller.node;
    let hook = move |number, _: &str| {
        act(node, number);
        None
    };
    Proxy::start(caller, hook).0
}

#[test]
fn a_push_plans_again_if_an_equal_key_changes() {
    let (_cluster, caller) = start(&[("p/one", "base"), ("p/two", "base")]);
    create_files(&caller, &[("one", "mine"), ("two", "base")]);
    let output = succeed(&after_one_write(&caller, "p/two", "theirs"), "push in p/");
    assert!(output.starts_with("changed  p/one\nchanged  p/two\n2 keys: 2 changed;"), "{output}");
    assert_eq!(values(&caller, "p/"), "one=mine two=base");
}

#[test]
fn a_push_with_more_equal_keys_than_conditions_notices_a_change_of_the_last() {
    let (_cluster, caller) = start(&[]);
    put_many(&caller, "p/", 1100, "base");
    create_many_files(&caller, 1100, "base");
    create_files(&caller, &[("00000", "mine")]);
    succeed(&after_one_write(&caller, "p/01099", "theirs"), "push in p/");
    assert_eq!(values(&caller, "p/01099"), "=base");
}

#[test]
fn an_import_with_more_equal_keys_than_conditions_notices_a_change_of_the_last() {
    let (_cluster, caller) = start(&[]);
    put_many(&caller, "p/K", 1100, "base");
    let lines: Vec<String> = (0..1100).map(|number| format!("K{number:05}=base\n")).collect();
    write(caller.directory.join("file"), lines.concat() + "NEW=1\n");
    succeed(&after_one_write(&caller, "p/K01099", "theirs"), "import file --prefix p/ --overwrite");
    assert_eq!(values(&caller, "p/K01099"), "=base");
}

#[test]
fn a_push_deletes_a_key_that_appears_meanwhile() {
    let (_cluster, caller) = start(&[]);
    create_files(&caller, &[("mine", "1")]);
    succeed(&after_one_write(&caller, "p/theirs", "1"), "push in p/ --delete");
    assert_eq!(values(&caller, "p/"), "mine=1");
}

#[test]
fn a_push_spares_a_key_that_becomes_a_lock_meanwhile() {
    let (_cluster, caller) = start(&[("p/lock", "free")]);
    create_files(&caller, &[("mine", "1")]);
    succeed(&after_one_write(&caller, "p/lock?ttl=9m", HOLDER), "push in p/ --delete");
    assert_eq!(values(&caller, "p/"), format!("lock={HOLDER} mine=1"));
}

#[test]
fn a_push_refuses_a_state_that_terraform_locks_meanwhile() {
    let (_cluster, caller) = start(&[("terraform/a/state", "old")]);
    create_files(&caller, &[("state", "new")]);
    let (code, _, errors) = run(&after_one_write(&caller, "terraform/a/lock", "run"), "push in terraform/a/");
    assert!(code == 2 && errors.contains("a run of Terraform holds terraform/a/lock"), "{errors}");
    assert_eq!(values(&caller, "terraform/a/"), "lock=run state=old");
}

#[test]
fn a_push_notices_a_new_key_beside_a_heartbeat_that_never_rests() {
    let (_cluster, caller) = start(&[("p/heartbeat?ttl=9m", HOLDER)]);
    create_files(&caller, &[("mine", "1")]);
    let busy = beside(&caller, |node, number| {
        put(node, "p/heartbeat?ttl=9m", HOLDER);
        // The first two transactions require the whole prefix to be unchanged.
        if number == 2 {
            put(node, "p/theirs", "1");
        }
    });
    succeed(&busy, "push in p/ --delete");
    assert_eq!(values(&caller, "p/"), format!("heartbeat={HOLDER} mine=1"));
}

#[test]
fn a_push_succeeds_beside_locks_that_appear_all_the_time() {
    let (_cluster, caller) = start(&[("p/old", "1")]);
    create_files(&caller, &[("mine", "1")]);
    let busy = beside(&caller, |node, number| put(node, &format!("p/locks/{number}?ttl=9m"), HOLDER));
    let output = succeed(&busy, "push in p/ --delete");
    assert!(output.starts_with("created  p/mine\ndeleted  p/old\n"), "{output}");
}

#[test]
fn a_push_succeeds_beside_a_client_that_keeps_writing_an_equal_value() {
    let (_cluster, caller) = start(&[("p/same", "1")]);
    create_files(&caller, &[("mine", "1"), ("same", "1")]);
    succeed(&beside(&caller, |node, _| put(node, "p/same", "1")), "push in p/");
    assert_eq!(values(&caller, "p/"), "mine=1 same=1");
}

#[test]
fn a_push_gives_up_if_its_own_key_changes_all_the_time() {
    let (_cluster, caller) = start(&[]);
    create_files(&caller, &[("busy", "mine"), ("other", "mine")]);
    let busy = beside(&caller, |node, _| put(node, "p/busy", "theirs"));
    let (code, output, errors) = run(&busy, "push in p/ --detailed-exit-codes");
    assert_eq!((code, output.as_str()), (117, ""), "{errors}");
    assert!(errors.contains("during each of 20 attempts"), "{errors}");
    assert_eq!(values(&caller, "p/"), "busy=theirs");
}

#[test]
fn an_import_without_overwrite_writes_nothing_if_one_key_appears_meanwhile() {
    let (_cluster, caller) = start(&[]);
    write(caller.directory.join("file"), "A=mine\nB=mine\n");
    let (code, _, errors) = run(&after_one_write(&caller, "p/B", "theirs"), "import file --prefix p/");
    assert!(code == 1 && errors.contains("1 key (p/B) exists already"), "{errors}");
    assert_eq!(values(&caller, "p/"), "B=theirs");
}

#[test]
fn a_large_push_ignores_changes_of_keys_that_it_does_not_write() {
    let (_cluster, caller) = start(&[("p/same", "1")]);
    create_many_files(&caller, 1001, "mine");
    create_files(&caller, &[("same", "1")]);
    let output = succeed(&after_the_first_batch(&caller, "p/same", "2"), "push in p/ --delete");
    assert!(output.contains("1002 keys: 1001 created, 1 unchanged;"), "{output}");
}

#[test]
fn a_large_push_stops_at_a_changed_key_and_deletes_nothing() {
    let (_cluster, caller) = start(&[("p/old", "1")]);
    create_many_files(&caller, 1998, "mine");
    let (code, _, errors) = run(&after_the_first_batch(&caller, "p/01500", "theirs"), "push in p/ --delete");
    assert!(code == 1 && errors.contains("another client has changed p/01500 meanwhile"), "{errors}");
    assert!(errors.contains("999 of 1999 changes were written"), "{errors}");
    assert_eq!([values(&caller, "p/01500"), values(&caller, "p/old")], ["=theirs", "=1"]);
}

#[test]
fn deletions_that_share_a_batch_with_values_wait_for_the_earlier_batches() {
    let (_cluster, caller) = start(&[("p/old", "1")]);
    create_many_files(&caller, 2001, "mine");
    let (code, _, errors) = run(&after_the_first_batch(&caller, "p/01500", "theirs"), "push in p/ --delete");
    assert!(code == 1 && errors.contains("999 of 2002 changes were written"), "{errors}");
    assert_eq!(values(&caller, "p/old"), "=1");
}

#[test]
fn a_push_that_fills_a_transaction_is_not_split_for_its_conditions() {
    let (_cluster, caller) = start(&[]);
    create_many_files(&caller, 1000, &"v".repeat(1010));
    succeed(&caller, "push in p/");
    assert_eq!(revisions(&caller, "p/00000"), revisions(&caller, "p/00999"));
}

#[test]
fn a_restore_overwrites_a_key_that_changes_all_the_time() {
    let (_cluster, caller) = start(&[("p/busy", "saved")]);
    succeed(&caller, "backup saved");
    put(caller.node, "p/busy", "theirs");
    succeed(&beside(&caller, |node, _| put(node, "p/busy", "theirs")), "restore --merge saved");
    assert_eq!(values(&caller, "p/"), "busy=saved");
}

#[cfg(feature = "tls")]
#[test]
fn a_push_needs_the_right_to_write_only_for_the_keys_that_differ() {
    use crate::admin::access;

    let cluster = access::start(support::cluster::ClusterOptions::new(1));
    access::succeed(&cluster, "access add root");
    access::succeed(&cluster, "access add web --read p/ --write p/web/");
    std::fs::create_dir_all(cluster.directory().join("in/web")).expect("there is space");
    write(cluster.directory().join("in/db"), "1");
    write(cluster.directory().join("in/web/old"), "1");
    access::succeed(&cluster, "push in p/ --access-file root.access");

    std::fs::rename(cluster.directory().join("in/web/old"), cluster.directory().join("in/web/new"))
        .expect("it exists");
    access::succeed(&cluster, "push in p/ --delete --access-file web.access");
    assert_eq!(access::succeed(&cluster, "keys p/ --access-file web.access"), "p/db\np/web/new\n");
}
