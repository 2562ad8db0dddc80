//! What `keva services` shows after a restore.

use serde_json::{Value, json};

use super::{has_verdict, one_node, put, retire, wait_verdict, wrap};
use crate::bulk::proxy::Proxy;
use crate::program::outcome;
use crate::releases::upgrade::older_program;
use support::caller::Caller;
use support::cluster::{Cluster, ClusterOptions};
use support::disks::stop;

fn succeed(caller: &Caller, line: &str) -> (String, String) {
    let (code, output, errors) = outcome(&mut caller.keva(&line.split(' ').collect::<Vec<&str>>()));
    assert_eq!(code, 0, "{line}: {errors}");
    (output, errors)
}

/// Runs `script` as the job `s`. Returns the key of this host's record, and its value.
fn run_job(caller: &Caller, script: &str) -> (String, Value) {
    wrap(caller, "once nightly --every 1d", script).end();
    let key = succeed(caller, "keys _services/s/").0.trim().to_owned();
    let record = serde_json::from_str(&succeed(caller, &format!("get {key}")).0).expect("JSON");
    (key, record)
}

/// Replaces the cluster with one that is created from the backup `saved`.
fn found_from_backup(cluster: &mut Cluster, caller: &Caller) {
    stop(cluster, 0);
    succeed(caller, "restore saved --working-directory=new --node-identity=host1");
    cluster.node(0).set_working_directory(&caller.directory.join("new"));
    cluster.start_node(0);
    cluster.leader();
}

#[test]
fn a_service_is_down_in_a_restored_cluster_until_it_runs_again() {
    let (mut cluster, caller) = one_node();
    put(&caller, "_services/backup/nightly", "26h");
    let running = wrap(&caller, "hold k v", "exec sleep 600");
    wait_verdict(&caller, "ok", "active");
    succeed(&caller, "backup saved");
    drop(running);

    found_from_backup(&mut cluster, &caller);
    let (code, _, errors) = outcome(&mut caller.keva(&["services", "--strict"]));
    assert!(code == 1 && errors.contains("s: no host is active"), "{errors}");
    let _running = wrap(&caller, "hold other v", "exec sleep 600");
    succeed(&caller, "services --strict --wait 1m");
}

#[test]
fn a_job_that_never_runs_in_a_restored_cluster_becomes_late() {
    let (mut cluster, caller) = one_node();
    let (key, mut record) = run_job(&caller, "true");
    let time = record["job"]["success"]["at"].as_u64().expect("it has succeeded");
    for call in ["call", "success"] {
        record["job"][call]["at"] = json!(time - 27 * 3600);
    }
    put(&caller, &key, &record.to_string());
    succeed(&caller, "backup saved");

    found_from_backup(&mut cluster, &caller);
    assert!(has_verdict(&caller, "late", "no success"));
}

#[test]
fn a_job_that_ran_during_the_backup_is_degraded_until_its_host_calls_it() {
    let (mut cluster, caller) = one_node();
    let script = "until keva services s | grep -q active; do sleep 0.01; done; keva backup saved";
    run_job(&caller, script);
    found_from_backup(&mut cluster, &caller);
    assert!(has_verdict(&caller, "degraded", "has not called the job since the restore"));
    assert!(has_verdict(&caller, "degraded", r#""state":"gone""#));

    wrap(&caller, "once nightly --every 1d", "true").end();
    assert!(has_verdict(&caller, "ok", "idle"));
}

#[test]
fn a_job_keeps_its_result_until_its_next_run_in_a_cluster_with_lower_revisions() {
    let (_cluster, caller) = one_node();
    restore_failed_job(&caller);
    assert!(has_verdict(&caller, "failed", "exit code 3"));
    assert!(!has_verdict(&caller, "failed", "has missed a call"));
    assert_eq!(wrap(&caller, "once nightly --every 1d", "true").end().0, Some(0));
    assert!(has_verdict(&caller, "degraded", "zzzz has not called the job"), "it is no longer failed");
}

#[test]
fn the_time_orders_the_restored_ends_after_the_host_of_the_latest_is_retired() {
    let (_cluster, caller) = one_node();
    restore_failed_job(&caller);
    let mut older: Value = serde_json::from_str(&succeed(&caller, "get _services/s/mmmm").0).expect("JSON");
    older["last_end"]["revision"] = Value::Null;
    put(&caller, "_services/s/zzzz", &older.to_string());
    succeed(&caller, "rm _services/s/mmmm");
    assert!(has_verdict(&caller, "degraded", "aaaa has not called the job"));
}

#[test]
fn a_job_that_is_installed_before_the_restore_gets_its_result() {
    let (_cluster, caller) = one_node();
    let job = json!({"limit_s": 90_000, "first_call_at": 1, "call": {"at": 1, "period": ""}});
    let installed = json!({"kind": "once", "has_failed_start": false, "failures": [], "job": job});
    put(&caller, "_services/s/mmmm", &installed.to_string());
    let errors = restore_failed_job(&caller);
    assert!(!errors.contains("skipping"), "{errors}");
    assert!(has_verdict(&caller, "failed", "exit code 3"));
    assert!(!has_verdict(&caller, "failed", "mmmm has not called the job since the restore"));
}

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn during_an_upgrade_an_older_node_shows_the_result_of_a_restored_job() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1));
    cluster.node(0).set_program(&older_program());
    cluster.start_all();
    let caller = Caller::new(&cluster, "caller");
    restore_failed_job(&caller);
    assert!(has_verdict(&caller, "failed", "exit code 3"));
    assert_eq!(wrap(&caller, "once nightly --every 1d", "true").end().0, Some(0));
    assert!(has_verdict(&caller, "degraded", "zzzz has not called the job"));
}

/// Restores the services of another cluster, in which the latest run of the job `s` has failed on the host `mmmm`.
/// Earlier runs have succeeded on a host that sorts before it, and on one that sorts after it. They ended later.
/// Returns the warnings.
fn restore_failed_job(caller: &Caller) -> String {
    let (_cluster, source) = one_node();
    let (_, record) = run_job(&source, "true");
    let now = record["last_end"]["at"].as_u64().expect("it has ended");
    retire(&source);
    for (key, code, revision, age_s) in [
        ("s/aaaa", 0, 1_000_001, 0),
        ("s/mmmm", 3, 1_000_003, 60),
        ("s/zzzz", 0, 1_000_002, 0),
        ("s2/a", 0, 1_000_004, 0),
    ] {
        let mut record = record.clone();
        record["last_end"]["code"] = json!(code);
        record["last_end"]["revision"] = json!(revision);
        record["last_end"]["at"] = json!(now - age_s);
        put(&source, &format!("_services/{key}"), &record.to_string());
    }
    succeed(&source, "backup saved");
    succeed(caller, &format!("restore --prefix _services/ {}", source.directory.join("saved").display())).1
}

#[test]
fn a_restore_brings_back_a_missing_service_but_no_retired_host() {
    let (_cluster, caller) = one_node();
    let (key, record) = run_job(&caller, "true");
    put(&caller, "_services/s/retired", &record.to_string());
    put(&caller, "setting", "1");
    succeed(&caller, "backup saved");
    let all_hosts = succeed(&caller, "keys _services/").0;

    succeed(&caller, "rm _services/s/retired");
    succeed(&caller, "restore saved --merge");
    caller.check(&["restore", "saved", "--key", "_services/s/retired"], 1, "0\n", "may be retired");
    assert_eq!(succeed(&caller, "keys _services/").0, format!("{key}\n"));

    retire(&caller);
    let (planned, _) = succeed(&caller, "restore saved --merge --dry-run");
    assert!(planned.contains("create _services/s/retired\n"), "{planned}");
    let (count, errors) = succeed(&caller, "restore saved --merge --prefix _services/");
    assert_eq!(count, "0\n");
    assert_eq!(errors, "keva: restored hosts of services; keva services shows those that do not report\n");
    assert_eq!(succeed(&caller, "keys _services/").0, all_hosts);
}

/// The ping of the service and its first host fill the first batch of keys.
#[test]
fn a_repeat_of_an_interrupted_restore_brings_back_all_hosts() {
    let (_cluster, caller) = one_node();
    let (_, record) = run_job(&caller, "true");
    retire(&caller);
    let filler = Vec::from_iter((0..998).map(|number| json!({"put": format!("A/{number}"), "value": "1"})));
    assert_eq!(caller.ask("POST", "/v1/storage/txn", &json!({"then": filler}).to_string()).0, 200);
    put(&caller, "_services/s/a-ping", "26h");
    put(&caller, "_services/s/host1", &record.to_string());
    put(&caller, "_services/s/host2", &record.to_string());
    succeed(&caller, "backup saved");
    let all_keys = succeed(&caller, "keys _services/").0;
    retire(&caller);

    let (proxied, _proxy) = Proxy::start(&caller, |_, request| {
        let refusal = "HTTP/1.1 403 Forbidden\r\nKeva-Revision: 1\r\nContent-Length: 0\r\n\r\n";
        if request.contains("_services/s/host2") { Some(refusal.to_owned()) } else { None }
    });
    let (code, _, errors) = proxied.start(&["restore", "--merge", "saved"]).end();
    assert!(code == Some(1) && errors.contains("not everything was restored"), "{errors}");
    succeed(&caller, "restore --merge saved");
    assert_eq!(succeed(&caller, "keys _services/").0, all_keys);
}

#[test]
fn a_job_that_was_killed_before_the_backup_stays_failed() {
    let (mut cluster, caller) = one_node();
    let (key, mut record) = run_job(&caller, "true");
    let process = format!("a:1:{:032x}", 1);
    record["open_run"] = json!({"process": process, "began_at": record["last_end"]["at"], "revision": 1_000});
    put(&caller, &key, &record.to_string());
    record["open_run"] = Value::Null;
    record["last_end"]["revision"] = json!(999);
    put(&caller, "_services/s/zzzz", &record.to_string());
    succeed(&caller, "backup saved");

    found_from_backup(&mut cluster, &caller);
    assert!(has_verdict(&caller, "failed", "vanished"));
}

#[test]
fn another_cluster_gets_the_hosts_that_have_not_reported_there() {
    let (_old_cluster, old) = one_node();
    let (_, record) = run_job(&old, "exit 3");
    put(&old, "_services/s/standby", &record.to_string());
    succeed(&old, "backup saved");

    let (_new_cluster, new) = one_node();
    let (key, newer_record) = run_job(&new, "true");
    succeed(&new, &format!("restore --merge {}", old.directory.join("saved").display()));
    assert_eq!(
        serde_json::from_str::<Value>(&succeed(&new, &format!("get {key}")).0).expect("JSON"),
        newer_record
    );
    assert!(has_verdict(&new, "degraded", "standby has not called the job"));
}
