//! `keva env` and `keva pull` start without a majority.

use std::fs::{self, Permissions};
use std::io::{BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::thread;

use super::{expect_warning, set, start, wait_text};
use crate::program::{read, read_request, write};
use support::caller::{Caller, check_end};
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::empty_directory;

/// So that a slow machine is no outage.
const PATIENT: &str = "--fallback-after 4m --timeout 4m";
const HASTY: &str = "--fallback-after 100ms --timeout 4m";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[track_caller]
fn check_env(caller: &Caller, options: &str, value: &str, warning: &str) {
    let line = format!("env app/ --cache cache {options} -- printenv N");
    caller.check(&words(&line), 0, &format!("{value}\n"), warning);
}

#[track_caller]
fn check_pull(caller: &Caller, options: &str, warning: &str) {
    let (code, _, errors) = caller.start(&words(&format!("pull app/ --delete {options}"))).end();
    assert!(code == Some(0) && errors.contains(warning), "{errors}");
}

#[test]
fn a_single_node_moves_values_forward_but_never_back() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).relayed());
    let caller = Caller::new(&cluster, "caller");
    let file = |name: &str| read(caller.directory.join(name));
    set(&caller, "app/n", "1");
    check_env(&caller, PATIENT, "1", "");
    check_pull(&caller, "out", "");
    set(&caller, "app/n", "2");
    let lone = format!("--endpoint {}", cluster.client_address(2));
    caller.check(&words(&format!("env app/ {lone} -- printenv N")), 0, "2\n", "");
    cluster.relays().isolate(2);
    cluster.wait_leader(&[0, 1]);

    let stale = format!("{lone} --stale");
    check_env(&caller, &format!("{lone} {HASTY}"), "1", "using the cached values");
    let unhurried = format!("{stale} --fallback-after 8s");
    check_env(&caller, &unhurried, "2", "using the values of one node");
    check_pull(&caller, &format!("out {unhurried}"), "using the keys of one node");
    check_pull(&caller, &format!("new {stale} {HASTY}"), "using the keys of one node");
    assert_eq!([file("out/n"), file("new/n")], ["2", "2"]);

    set(&caller, "app/n", "3");
    set(&caller, "app/later", "3");
    check_env(&caller, PATIENT, "3", "");
    check_pull(&caller, "out", "");
    check_env(&caller, &stale, "3", "using the cached values");
    check_pull(&caller, &format!("out {stale}"), "keeping the files");
    assert_eq!([file("out/n"), file("out/later")], ["3", "3"]);

    // Files that were copied have no revision.
    fs::create_dir(caller.directory.join("copy")).expect("a folder");
    write(caller.directory.join("copy/later"), "3");
    check_pull(&caller, &format!("copy {stale} {HASTY}"), "using the keys of one node");
    write(caller.directory.join("copy/n"), "3");
    check_pull(&caller, &format!("copy {stale} {HASTY}"), "revision unknown");
    assert_eq!([file("copy/n"), file("copy/later")], ["3", "3"]);
}

#[test]
fn both_start_without_a_node_and_follow_a_cluster_that_was_created_again() {
    let (mut cluster, caller) = start();
    for number in (1..20).rev() {
        set(&caller, "app/n", &number.to_string());
    }
    check_env(&caller, PATIENT, "1", "");
    check_pull(&caller, "out", "");
    cluster.node(0).kill();

    write(caller.directory.join("serve"), "echo $N >> starts; exec sleep 600");
    write(caller.directory.join("reload"), "echo $(cat out/n) >> reloads");
    let mut env = caller.start(&words(&format!("env app/ --restart --cache cache {HASTY} -- sh serve")));
    let _pull = caller.start(&words(&format!("pull app/ out --watch --stale {HASTY} -- sh reload")));
    expect_warning(&mut env, " ago, at 2");
    wait_text(&caller, "starts", "1\n");
    wait_text(&caller, "reloads", "1\n");

    let old_cache = caller.file("cache");
    empty_directory(cluster.node(0).working_directory());
    cluster.start_all();
    set(&caller, "app/n", "1");
    wait_until("the cache to be saved again", || caller.file("cache") != old_cache);
    set(&caller, "app/n", "2");
    wait_text(&caller, "starts", "1\n2\n");
    wait_text(&caller, "reloads", "1\n2\n");

    cluster.node(0).kill();
    check_env(&caller, HASTY, "2", "using the cached values");
}

/// A start during an outage suspends `--delete` for files of an unknown revision, and only until the outage ends.
#[test]
fn a_pull_deletes_again_after_it_has_started_in_an_outage() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).relayed());
    let caller = Caller::new(&cluster, "caller");
    set(&caller, "app/n", "1");
    let lone = format!("--endpoint {}", cluster.client_address(2));
    caller.check(&words(&format!("env app/ {lone} -- printenv N")), 0, "1\n", "");
    cluster.relays().isolate(2);
    cluster.wait_leader(&[0, 1]);

    fs::create_dir(caller.directory.join("out")).expect("a folder");
    let surplus = caller.directory.join("out/surplus");
    write(&surplus, "old");
    let mut pull = caller.start(&words(&format!("pull app/ out --watch --delete --stale {lone} {HASTY}")));
    expect_warning(&mut pull, "using the keys of one node");
    wait_until("the file", || caller.directory.join("out/n").exists());
    assert!(surplus.exists());

    cluster.relays().heal();
    set(&caller, "app/n", "2");
    wait_until("the deletion", || !surplus.exists());
}

#[test]
fn only_a_sound_cache_of_the_same_prefix_is_used() {
    let (mut cluster, caller) = start();
    let path = caller.directory.join("cache");
    set(&caller, "app/n", "good");
    write(&path, "N=mine\n");
    check_env(&caller, PATIENT, "good", "it is not a cache");
    assert_eq!(read(&path), "N=mine\n");
    write(&path, "\0\0\0");
    check_env(&caller, PATIENT, "good", "it is damaged");
    fs::set_permissions(&path, Permissions::from_mode(0o660)).expect("it is ours");
    check_env(&caller, PATIENT, "good", "fsGroupChangePolicy");
    assert_eq!(path.metadata().expect("it exists").permissions().mode() & 0o777, 0o600);
    caller.check(&words("env app/ --cache no/folder -- true"), 0, "", "cannot write the cache no/folder");

    set(&caller, "app/ld_preload", "x");
    caller.check(&words(&format!("env app/ --cache cache {PATIENT} -- true")), 125, "", "LD_PRELOAD");
    cluster.node(0).kill();
    check_env(&caller, "--timeout 100ms", "good", "using the cached values");

    let check_refused = |prefix: &str, cause: &str| {
        let mut env = caller.start(&words(&format!("env {prefix} --cache cache --timeout 100ms -- true")));
        expect_warning(&mut env, cause);
        check_end(env, 125, "", "no node completed");
    };
    check_refused("other/", "it is for the prefix app/");
    write(&path, read(&path).replace("good", "gold"));
    check_refused("app/", "it is damaged");
    fs::set_permissions(&path, Permissions::from_mode(0o666)).expect("it is ours");
    check_refused("app/", "another user can write it");
}

#[test]
fn an_outdated_cache_that_cannot_be_replaced_is_removed() {
    let (_cluster, caller) = start();
    set(&caller, "app/n", "1");
    check_env(&caller, PATIENT, "1", "");
    // The name of the temporary file is too long, even for root.
    let name = "x".repeat(255);
    fs::rename(caller.directory.join("cache"), caller.directory.join(&name)).expect("it exists");
    let line = format!("env app/ --cache {name} {PATIENT} -- printenv N");
    caller.check(&words(&line), 0, "1\n", "cannot write the cache");
    assert!(caller.file(&name).is_some());

    set(&caller, "app/n", "2");
    caller.check(&words(&line), 0, "2\n", "cannot write the cache");
    assert_eq!(caller.file(&name), None);
}

#[test]
fn a_refused_token_is_no_outage_even_beside_a_silent_node() {
    let (mut cluster, caller) = start();
    set(&caller, "app/n", "1");
    check_env(&caller, PATIENT, "1", "");
    cluster.node(0).pause();

    let node = TcpListener::bind("127.0.0.1:0").expect("a port");
    let refusing = node.local_addr().expect("it listens").to_string();
    thread::spawn(move || {
        for stream in node.incoming().flatten() {
            let mut stream = BufReader::new(stream);
            read_request(&mut stream);
            let reply = b"HTTP/1.1 401 Unauthorized\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
            let _ = stream.get_mut().write_all(reply);
        }
    });
    for nodes in [format!("{},{refusing}", caller.endpoints), refusing] {
        let line = format!(
            "env app/ --cache cache --endpoint {nodes} --fallback-after 8s --detailed-exit-codes -- true"
        );
        assert_eq!(caller.start(&words(&line)).end().0, Some(116));
    }
}

#[test]
fn a_pull_that_changes_nothing_does_not_touch_the_directory() {
    let (_cluster, caller) = start();
    let pull = |key: &str| {
        set(&caller, key, "1");
        check_pull(&caller, "out", "");
        let metadata = caller.directory.join("out").metadata().expect("it exists");
        (metadata.ctime(), metadata.ctime_nsec())
    };
    assert_eq!(pull("app/n"), pull("other"));
}

#[test]
fn a_pull_that_keeps_its_files_frees_the_directory_before_its_command() {
    let (mut cluster, caller) = start();
    set(&caller, "app/n", "1");
    check_pull(&caller, &format!("out --stale {PATIENT}"), "");
    cluster.node(0).kill();

    write(caller.directory.join("reload"), "flock --nonblock out true; echo $? > code");
    let _pull = caller.start(&words(&format!("pull app/ out --watch --stale {HASTY} -- sh reload")));
    assert_eq!(caller.wait_file("code"), "0\n");
}
