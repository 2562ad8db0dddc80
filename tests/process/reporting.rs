//! `--service` and `keva services`, with real wrappers. All have this host's name; the simulator and the drill have
//! several hosts.

mod restore;
pub(crate) mod times;

use std::io::{BufRead as _, BufReader};
use std::path::Path;

use rustix::process::Signal;
use serde_json::Value;

use crate::node::disks::{SmallDisk, write_until_full};
use crate::program::{outcome, write};
use crate::releases::upgrade::older_program;
use crate::used::{Age, test_on_both_ages};
use support::caller::{Caller, Running};
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::{SMALL_FILES, stop};
use support::launch;

/// Runs `script` under a wrapper, as the service `s`.
fn wrap(caller: &Caller, wrapper: &str, script: &str) -> Running {
    let mut words: Vec<&str> = wrapper.split(' ').collect();
    words.extend(["--service", "s", "--", "sh", "-c", script]);
    caller.start(&words)
}

fn has_verdict(caller: &Caller, state: &str, part: &str) -> bool {
    let (_, text) = caller.ask("GET", "/v1/services?name=s&format=json", "");
    let json: Value = serde_json::from_str(&text).expect("JSON");
    json["services"][0]["state"] == state && text.contains(part)
}

#[track_caller]
fn wait_verdict(caller: &Caller, state: &str, part: &str) {
    wait_until(&format!("{state} with {part}"), || has_verdict(caller, state, part));
}

fn one_node() -> (Cluster, Caller) {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    (cluster, caller)
}

fn put(caller: &Caller, key: &str, value: &str) {
    caller.check(&["put", key, value], 0, "", "");
}

fn retire(caller: &Caller) {
    assert_eq!(caller.ask("DELETE", "/v1/storage/keys?prefix=_services/", "").0, 200);
}

fn remove(path: &Path) {
    std::fs::remove_file(path).expect("it exists");
}

#[test]
fn each_wrapper_reports_its_run_and_its_death_by_a_signal() {
    let (_cluster, caller) = one_node();
    put(&caller, "app/a", "1");
    for (wrapper, script) in [
        ("lock l", "exec sleep 600"),
        ("lock l --slots 2", "exec sleep 600"),
        ("hold k v", "exec sleep 600"),
        ("env app/ --restart", "exec sleep 600"),
        ("pull app/ files --watch", "true"),
    ] {
        let running = wrap(&caller, wrapper, script);
        wait_verdict(&caller, "ok", "active");
        running.send(Signal::TERM);
        assert_eq!(running.end().0, None, "{wrapper}");
        wait_verdict(&caller, "down", "stopped by a signal");
        retire(&caller);
    }
}

#[test]
fn a_running_wrapper_writes_a_deleted_record_again_and_keeps_secrets_out_of_it() {
    let (_cluster, caller) = one_node();
    let _holder = wrap(&caller, "hold secret-key secret-value", "exec sleep 600 # secret-argument");
    wait_verdict(&caller, "ok", "active");
    retire(&caller);
    wait_verdict(&caller, "ok", "active");

    let (_, keys) = caller.ask("GET", "/v1/storage/keys?prefix=_services/&values", "");
    assert!(keys.contains("open_run") && !keys.contains("secret"), "{keys}");
}

#[test]
fn a_check_decides_whether_the_host_is_active() {
    for wrapper in ["lock l", "hold k v"] {
        let (_cluster, caller) = one_node();
        let check = "--ttl 10m --check test\t-e\twell --check-interval 100ms";
        let _running = wrap(&caller, &format!("{wrapper} {check}"), "echo > started; exec sleep 600");
        caller.wait_file("started");
        wait_verdict(&caller, "down", "is still starting");
        write(caller.directory.join("well"), "");
        wait_verdict(&caller, "ok", "active");
        remove(&caller.directory.join("well"));
        wait_verdict(&caller, "down", "--check failed");
    }
}

#[test]
fn a_holder_whose_stop_command_fails_is_not_active() {
    let (_cluster, caller) = one_node();
    let holder = wrap(&caller, "lock l --stop test\t!\t-e\tstuck", "echo > stuck; exit 4");
    wait_verdict(&caller, "down", "is still stopping");
    remove(&caller.directory.join("stuck"));
    assert_eq!(holder.end().0, Some(4));
    wait_verdict(&caller, "down", "exit code 4");
}

#[test]
fn a_standby_looks_for_its_program() {
    let (_cluster, caller) = one_node();
    put(&caller, "l", "another holder");
    let program = caller.directory.join("program");
    let path = program.to_str().expect("text");
    let _standby = caller.start(&["lock", "l", "--service", "s", "--", "setpriv", "--inh-caps=-kill", path]);
    wait_verdict(&caller, "unknown", "cannot execute the program");
    std::os::unix::fs::symlink("/bin/true", &program).expect("a new link");
    wait_verdict(&caller, "unknown", "ready");
}

#[test]
fn a_crash_after_a_reload_is_a_failure() {
    let (_cluster, caller) = one_node();
    let holder = wrap(&caller, "lock l", "trap 'exit 5' HUP; echo > started; while sleep 0.1; do :; done");
    caller.wait_file("started");
    holder.send(Signal::HUP);
    wait_verdict(&caller, "down", "exit code 5");
}

#[test]
fn a_crash_loop_flaps_and_adds_nothing_to_the_history() {
    let (_cluster, caller) = one_node();
    wait_until("flapping", || {
        assert_eq!(wrap(&caller, "lock l", "exit 3").end().0, Some(3));
        has_verdict(&caller, "flapping", "exit code 3")
    });
    assert_eq!(caller.ask("GET", "/v1/storage/keys?history", ""), (200, String::new()));
}

#[test]
fn a_service_may_have_the_name_of_a_command() {
    let (_cluster, caller) = one_node();
    put(&caller, "_services/move/nightly", "26h");
    put(&caller, "_services/web/nightly", "26h");
    let (code, _, errors) = caller.start(&["services", "--strict", "move", "web"]).end();
    assert_eq!((code, errors.as_str()), (Some(0), ""));
}

#[test]
fn a_change_that_a_host_lacks_is_a_failure_until_it_is_corrected() {
    for (wrapper, script, reason) in [
        ("pull app/ files --watch", "grep -q good files/a", "the command failed"),
        ("pull app/ files --watch --validate grep\tgood\tfiles/a", "true", "the change failed"),
        ("pull app/ files --watch --rollout --validate grep\tgood\tfiles/a", "true", "the change failed"),
        (
            "env app/ --restart --check-for 100ms --validate test\t$A\t=\tgood",
            "exec sleep 600",
            "the change failed",
        ),
    ] {
        let (_cluster, caller) = one_node();
        put(&caller, "app/a", "good");
        let _follower = wrap(&caller, wrapper, script);
        wait_verdict(&caller, "ok", "active");
        put(&caller, "app/a", "bad");
        wait_verdict(&caller, "failed", reason);
        put(&caller, "app/a", "good");
        wait_verdict(&caller, "ok", "active");
    }
}

#[test]
fn a_pull_whose_command_hangs_is_outdated() {
    let (_cluster, caller) = one_node();
    put(&caller, "app/a", "1");
    let _follower = wrap(&caller, "pull app/ files --watch", "until [ -e go ]; do sleep 0.1; done");
    wait_verdict(&caller, "failed", "or hangs");
    write(caller.directory.join("go"), "");
    wait_verdict(&caller, "ok", "active");
}

#[test]
fn a_report_that_no_node_could_read_is_not_written() {
    let (_cluster, caller) = one_node();
    let mut holder = wrap(&caller, &format!("lock {}", "l".repeat(1000)), "exec sleep 600");
    let mut warning = String::new();
    BufReader::new(holder.0.stderr.take().expect("it is piped")).read_line(&mut warning).expect("text");
    assert!(warning.contains("use a shorter key"), "{warning}");
}

#[test]
fn a_caller_without_the_program_is_sick() {
    let (_cluster, caller) = one_node();
    caller.check(&["once", "job", "--every", "366d", "--service", "s", "--", "true"], 0, "", "");
    caller.check(&["once", "job", "--every", "366d", "--service", "s", "--", "/no/such"], 0, "", "");
    wait_verdict(&caller, "degraded", "sick");
}

#[cfg(feature = "tls")]
#[test]
fn a_hold_that_cannot_keep_its_key_is_sick() {
    let settings = format!("{}write = ['own/', '_services/']\n", crate::admin::access::GUARDED);
    let mut cluster = crate::node::secrets::create(&ClusterOptions::new(1).settings(&settings));
    cluster.start_all();
    let caller = Caller::new(&cluster, "caller");
    let _holder = wrap(&caller, "hold own/key v --ttl 3s", "exec sleep 600");
    wait_verdict(&caller, "ok", "active");

    stop(&mut cluster, 0);
    crate::program::change_config(&mut cluster, 0, "'own/', ", "");
    cluster.start_node(0);
    wait_verdict(&caller, "down", "is sick");
}

fn a_job_fails_succeeds_and_becomes_late(age: Age) {
    let cluster = age.start(1);
    let caller = Caller::new(&cluster, "caller");
    assert_eq!(wrap(&caller, "once first --every 366d", "exit 3").end().0, Some(3));
    wait_verdict(&caller, "failed", "exit code 3");
    let (code, table, errors) = outcome(&mut caller.keva(&["services", "--strict"]));
    assert!(code == 1 && table.starts_with("SERVICE  STATE   SURVIVES"), "{table}");
    assert!(errors.starts_with("keva: s: exit code 3 on "), "{errors}");

    let monitor = caller.start(&["services", "--strict", "--wait", "10m"]);
    assert_eq!(wrap(&caller, "once second --every 366d", "true").end().0, Some(0));
    let (code, _, errors) = monitor.end();
    assert_eq!((code, errors.as_str()), (Some(0), ""));

    assert_eq!(wrap(&caller, "once third --every 366d --late-after 1s", "true").end().0, Some(0));
    wait_verdict(&caller, "late", "(limit: 1s)");
}

/// Returns what the wrappers have written to standard error with the option.
fn assert_same_results_as_without_option(caller: &Caller, options: &str) -> String {
    let mut all_errors = String::new();
    for wrapper in ["lock own/lock", "hold own/key v", "once own/job --every 1d --until-success"] {
        let wrapper = format!("{wrapper} --detailed-exit-codes {options}");
        let script = "echo ran; exit 7";
        let words: Vec<&str> = wrapper.split(' ').chain(["--", "sh", "-c", script]).collect();
        let (plain_code, plain_output, _) = caller.start(&words).end();
        let (code, output, errors) = wrap(caller, &wrapper, script).end();
        assert_eq!((code, output), (plain_code, plain_output), "{wrapper}: {errors}");
        all_errors += &errors;
    }
    all_errors
}

#[cfg(feature = "tls")]
#[test]
fn a_missing_right_is_told_only_in_a_terminal() {
    let settings = format!("{}write = ['own/']\n", crate::admin::access::GUARDED);
    let mut cluster = crate::node::secrets::create(&ClusterOptions::new(1).settings(&settings));
    cluster.start_all();
    let caller = Caller::new(&cluster, "caller");
    assert_eq!(assert_same_results_as_without_option(&caller, "--timeout 1m"), "");

    let (code, output, _) =
        crate::wrappers::signals::at_a_terminal(&caller, "keva lock own/lock --service s -- true").end();
    assert!(code == Some(0) && output.contains("give the token --write _services/s/"), "{output}");
}

#[test]
fn a_full_disk_and_an_outage_change_no_result() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1).settings(SMALL_FILES));
    let caller = Caller::new(&cluster, "caller");
    assert_same_results_as_without_option(&caller, "--timeout 100ms");

    let Some(disk) = SmallDisk::start(&mut cluster, "8m") else { return };
    disk.fill();
    write_until_full(&mut cluster.client(0), "ballast", &mut Vec::new());
    let errors = assert_same_results_as_without_option(&caller, "--timeout 5s");
    assert!(errors.contains("cannot report the service s"), "{errors}");
    assert_eq!(wrap(&caller, "lock l", "exit 7").end().0, Some(7));
    wait_verdict(&caller, "unknown", "the cluster refuses writes");
    assert_eq!(caller.ask("GET", "/v1/services?name=s", "").1.matches("problem: ").count(), 1);
}

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn during_an_upgrade_nodes_of_both_releases_judge_the_reports() {
    let mut cluster = Cluster::create(&ClusterOptions::new(3));
    for node in 0..3 {
        cluster.node(node).set_program(&older_program());
    }
    cluster.start_all();
    let caller = Caller::new(&cluster, "caller");
    assert_same_results_as_without_option(&caller, "--timeout 1m");
    let assert_judged = || {
        let (code, _, errors) = outcome(&mut caller.keva(&["services"]));
        assert!(code == 0 && errors.contains("exit code 7"), "{errors}");
    };
    assert_judged();

    stop(&mut cluster, 0);
    cluster.node(0).set_program(&launch::program());
    cluster.start_node(0);
    assert_judged();
}

#[test]
fn a_restore_needs_no_merge_beside_reports() {
    let (_cluster, caller) = one_node();
    put(&caller, "_services/backup/nightly", "26h");
    put(&caller, "_services/notes/a", "my data");
    wrap(&caller, "lock l", "true").end();
    wait_verdict(&caller, "down", "is gone");
    let (_, saved_keys, _) = outcome(&mut caller.keva(&["keys", "_services/"]));
    assert!(
        saved_keys.starts_with("_services/backup/nightly\n_services/notes/a\n_services/s/"),
        "{saved_keys}"
    );
    assert_eq!(outcome(&mut caller.keva(&["backup", "saved"])).0, 0);
    let (code, _, errors) = outcome(&mut caller.keva(&["restore", "saved"]));
    assert!(code == 1 && errors.contains("add --merge"), "{errors}");

    retire(&caller);
    put(&caller, "_services/backup/nightly", "26h 1");
    let rollout_report = format!("rollout/app/hosts/a:1:{:032x}", 1);
    caller.check(&["put", &rollout_report, "{}", "--ttl", "1h"], 0, "", "");
    let (code, count, errors) = outcome(&mut caller.keva(&["restore", "saved"]));
    assert!(code == 0 && count == "1\n" && errors.contains("skipping _services/backup/nightly"), "{errors}");
    assert_eq!(errors.lines().count(), 2, "one for the ping, and one for the service: {errors}");
    caller.check(&["keys", "_services/"], 0, &saved_keys, "");
    caller.check(&["get", "_services/backup/nightly"], 0, "26h 1", "");

    let (code, count, errors) =
        outcome(&mut caller.keva(&["restore", "saved", "--working-directory", "new"]));
    assert!(code == 0 && count == "2\n" && errors.contains("_services/backup/nightly"), "{errors}");
}

#[test]
fn a_key_that_looks_like_a_ping_is_restored_where_it_is_absent() {
    let (mut cluster, caller) = one_node();
    put(&caller, "_services/s/timeout", "30h");
    assert_eq!(outcome(&mut caller.keva(&["backup", "saved"])).0, 0);
    put(&caller, "_services/s/timeout", "31h");
    caller.check(&["restore", "saved", "--merge"], 0, "0\n", "a newer ping");

    retire(&caller);
    caller.check(&["restore", "saved"], 0, "1\n", "its time counts from now");
    caller.check(&["get", "_services/s/timeout"], 0, "30h", "");

    stop(&mut cluster, 0);
    let (code, _, errors) =
        outcome(&mut caller.keva(&["restore", "saved", "--working-directory=new", "--node-identity=host1"]));
    assert!(code == 0 && errors.contains("its time counts from now"), "{errors}");
    cluster.node(0).set_working_directory(&caller.directory.join("new"));
    cluster.start_node(0);
    assert!(has_verdict(&caller, "ok", "timeout"));
}

test_on_both_ages!(a_job_fails_succeeds_and_becomes_late,);

#[test]
fn the_record_says_whether_the_wrapper_knows_only_one_node() {
    let cluster = Cluster::start(3);
    let caller = Caller::new(&cluster, "caller");
    let one = cluster.client_address(0).to_string();
    let two = format!("{one},{}", cluster.client_address(1));
    for (endpoints, has_remark) in [(one, true), (two, false)] {
        let _holder =
            caller.start(&["hold", "k", "v", "--service=s", "--endpoint", &endpoints, "--", "sleep", "600"]);
        wait_until("the record", || {
            let (_, keys) = caller.ask("GET", "/v1/storage/keys?prefix=_services/&values", "");
            keys.contains("open_run") && keys.contains("only_node") == has_remark
        });
    }
}
