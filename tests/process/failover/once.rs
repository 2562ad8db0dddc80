//! `keva once`: its periods, the wall clock, and the lease of a running job.

use std::io::{BufReader, Write as _};
use std::net::TcpListener;
use std::thread;

use rustix::process::Signal;

use crate::program::{outcome, read_request, write};
use crate::wrappers::signals::{at_a_terminal, send};
use support::caller::{Caller, Running, check_end};
use support::cluster::{Cluster, wait_until};
use support::preload::build_library;

#[test]
fn each_period_has_one_run_while_earlier_keys_still_exist() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    let mut periods = Vec::new();
    // These zones never have the same date.
    for zone in ["WEST12", "WEST12", "WEST12", "EAST-14", "EAST-14"] {
        let mut once = caller.keva(&["once", "job", "--every", "1d", "--", "printenv", "KEVA_PERIOD"]);
        let (code, output, errors) = outcome(once.env("TZ", zone));
        assert_eq!((code, errors.as_str()), (0, ""));
        periods.extend(output.lines().map(|period| format!("job/{period}\n")));
    }
    assert!(periods.len() >= 2, "{periods:?}");
    caller.check(&["keys"], 0, &periods.concat(), "");

    caller.check(&["once", "job", "--every", "9s", "--", "true"], 125, "", "from 10s to 366d");
    caller.check(&["once", "job", "--every", "1d", "--ttl", "1h", "--", "true"], 125, "", "--ttl");
    caller.check(&["once", "", "--every", "1d", "--", "true"], 125, "", "the key is empty");
}

/// Returns its address.
fn node_in_1994() -> String {
    let node = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = node.local_addr().expect("it listens").to_string();
    thread::spawn(move || {
        for stream in node.incoming().flatten() {
            let mut stream = BufReader::new(stream);
            if read_request(&mut stream).is_some_and(|request| request.starts_with("GET /livez")) {
                let reply =
                    b"HTTP/1.1 200 OK\r\nKeva-Node: host1\r\nDate: Sun, 06 Nov 1994 08:49:37 GMT\r\nContent-Length: 0\r\n\r\n";
                let _ = stream.get_mut().write_all(reply);
            }
        }
    });
    address
}

#[test]
fn a_host_does_not_run_the_job_if_most_nodes_have_another_time() {
    let cluster = Cluster::start(1);
    let mut caller = Caller::new(&cluster, "caller");
    caller.endpoints += &format!(",{}", node_in_1994());
    caller.check(&["once", "a", "--every", "1d", "--", "echo", "ran"], 0, "ran\n", "");
    caller.endpoints += &format!(",{}", node_in_1994());
    caller.check(&["once", "b", "--every", "1d", "--", "echo", "ran"], 125, "", "of the nodes differ by");
}

/// Sets the wall clock ahead by an hour.
const HOUR_LATER: &str = r#"
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME) time->tv_sec += 3600;
    return result;
}
"#;

#[test]
fn a_skip_succeeds_and_is_silent_unless_the_key_has_outlived_its_ttl() {
    let (_cluster, caller) = one_node();
    let clock = build_library(&caller.directory, HOUR_LATER);
    let call_later = |words: &[&str]| outcome(caller.keva(words).env("LD_PRELOAD", &clock));
    // This is what an hour leaves of the default.
    caller.check(&["once", "job", "--ttl", "19h", "--", "true"], 0, "", "");
    assert_eq!(call_later(&["once", "job", "--", "echo", "ran"]), (0, String::new(), String::new()));

    // The time to live of this key has stood still for an hour.
    caller.check(&["once", "other", "--ttl", "50m", "--", "true"], 0, "", "");
    let (code, output, errors) = call_later(&["once", "other", "--ttl", "50m", "--", "echo", "ran"]);
    assert_eq!((code, output.as_str()), (0, ""), "{errors}");
    assert!(errors.contains("an outage has extended its time to live"), "{errors}");
}

#[test]
fn only_a_terminal_is_told_of_a_skipped_run() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "client");
    caller.check(&["once", "my job", "--ttl", "10h", "--", "false"], 1, "", "");
    caller.check(&["once", "my job", "--ttl", "10h", "--", "false"], 0, "", "");

    let (code, output, _) = at_a_terminal(&caller, "keva once 'my job' --ttl 10h -- false").end();
    assert!(
        code == Some(0) && output.contains("was not run") && output.contains("keva delete 'my job'"),
        "{output}"
    );
}

fn one_node() -> (Cluster, Caller) {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    (cluster, caller)
}

/// Starts `keva once job` with a command that runs until the file `go` exists.
fn start_slow_job(caller: &Caller, options: &str) -> Running {
    let script = "echo $$ > pid; until test -e go; do sleep 0.01; done";
    let mut words = vec!["once", "job"];
    words.extend(options.split(' ').chain(["--", "sh", "-c", script]));
    let job = caller.start(&words);
    caller.wait_file("pid");
    job
}

/// Calls the job with a command that prints `ran`. Returns standard output and standard error.
fn call(caller: &Caller, options: &str) -> (String, String) {
    let mut words = vec!["once", "job"];
    words.extend(options.split(' ').chain(["--", "echo", "ran"]));
    let (code, output, errors) = caller.start(&words).end();
    assert_eq!(code, Some(0), "{errors}");
    (output, errors)
}

/// Calls the job until its period is free, and the run that goes on is the only obstacle.
fn await_skip_beside_run(caller: &Caller, options: &str) {
    wait_until("a call that names the run", || {
        let (output, errors) = call(caller, options);
        assert_eq!(output, "", "the runs overlap");
        errors.contains("an earlier run has been going on for")
    });
}

fn exists(caller: &Caller, key: &str) -> bool {
    caller.ask("GET", &format!("/v1/storage/key/{key}"), "").0 == 200
}

#[test]
fn with_until_success_a_crashed_run_is_repeated() {
    let (_cluster, caller) = one_node();
    let options = "--every 366d --until-success";
    let job = start_slow_job(&caller, options);
    job.send(Signal::KILL);
    send(&caller.wait_file("pid"), Signal::KILL);

    let (_, listing, _) = caller.start(&["keys", "job/", "--json"]).end();
    let listing: serde_json::Value = serde_json::from_str(&listing).expect("JSON");
    let keys = listing["keys"].as_array().expect("a list");
    assert!(keys.iter().all(|key| key["ttl"].as_u64() <= Some(30)), "{listing}");
    wait_until("another run", || call(&caller, options).0 == "ran\n");
    assert_eq!(call(&caller, options), (String::new(), String::new()));
}

#[test]
fn a_success_counts_even_if_the_key_was_lost() {
    let (_cluster, caller) = one_node();
    let job = start_slow_job(&caller, "--ttl 10h --until-success");
    caller.check(&["rm", "job"], 0, "", "");
    write(caller.directory.join("go"), "");
    assert_eq!(job.end().0, Some(0));
    assert_eq!(call(&caller, "--ttl 10h --until-success").0, "");
}

#[test]
fn a_call_skips_while_an_earlier_period_runs_and_the_service_stays_ok() {
    let (_cluster, caller) = one_node();
    let options = "--every 10s --service s --late-after 1h";
    let job = start_slow_job(&caller, options);
    await_skip_beside_run(&caller, options);
    wait_until("the run's report", || caller.ask("GET", "/v1/services?name=s", "").1.contains("active"));
    let (status, verdict) = caller.ask("GET", "/v1/services?strict&name=s", "");
    assert_eq!(status, 200, "{verdict}");

    write(caller.directory.join("go"), "");
    check_end(job, 0, "", "");
    assert_eq!(call(&caller, options).0, "ran\n", "the skipped period is still free");
}

#[test]
fn a_run_that_outlasts_its_ttl_holds_back_only_calls_that_allow_no_overlap() {
    let (_cluster, caller) = one_node();
    let _job = start_slow_job(&caller, "--ttl 100ms");
    await_skip_beside_run(&caller, "--ttl 100ms");
    assert_eq!(call(&caller, "--ttl 100ms --allow-overlap").0, "ran\n");
}

#[test]
fn a_job_outlives_its_lease_and_takes_it_again() {
    let (_cluster, caller) = one_node();
    let job = start_slow_job(&caller, "--ttl 10h");
    caller.check(&["rm", "job.running"], 0, "", "");
    wait_until("a new lease", || exists(&caller, "job.running"));

    write(caller.directory.join("go"), "");
    check_end(job, 0, "", "");
    assert!(!exists(&caller, "job.running"));
}

/// As after a power cut of all hosts during a job.
#[test]
fn the_lease_of_a_dead_run_costs_no_period() {
    let (_cluster, caller) = one_node();
    let lease = format!("host1:7:{:032x} 2026-01-01T03:00:00Z 2026-01-01", 1);
    caller.check(&["put", "job/.running", &lease, "--ttl", "5s"], 0, "", "");
    assert_eq!(call(&caller, "--every 1d"), (String::from("ran\n"), String::new()));
}

#[test]
fn another_key_with_the_name_of_the_lease_is_an_error() {
    let (_cluster, caller) = one_node();
    caller.check(&["put", "job.running", "yes"], 0, "", "");
    caller.check(&["once", "job", "--ttl", "1s", "--", "echo", "ran"], 125, "", "for its lease");
}

#[test]
fn a_run_that_was_told_to_stop_has_failed_whatever_its_exit_code() {
    let script = "trap 'exit 0' TERM INT; trap '' HUP; echo $$ > pid; until test -e go; do sleep 0.01; done";
    for (signal, option, state, next_output) in [
        (Signal::TERM, "--until-success", "failed", "ran\n"),
        (Signal::INT, "--until-success", "failed", "ran\n"),
        (Signal::TERM, "--allow-overlap", "failed", ""),
        // SIGHUP may mean "reload".
        (Signal::HUP, "--until-success", "ok", ""),
    ] {
        let (_cluster, caller) = one_node();
        let options = format!("--every 366d --service s {option}");
        let words: Vec<&str> =
            "once job".split(' ').chain(options.split(' ')).chain(["--", "sh", "-c", script]).collect();
        let job = caller.start(&words);
        caller.wait_file("pid");
        job.send(signal);
        if signal == Signal::HUP {
            write(caller.directory.join("go"), "");
        }
        let code = if signal == Signal::HUP { 0 } else { 128 + signal.as_raw() };
        assert_eq!(job.end().0, Some(code), "{signal:?} {option}");

        let verdict = caller.ask("GET", "/v1/services?name=s", "").1;
        assert!(verdict.contains(&format!(" {state} ")), "{signal:?} {option}: {verdict}");
        assert_eq!(call(&caller, &options).0, next_output, "{signal:?} {option}");
    }
}

#[test]
fn a_job_with_the_key_of_another_one_fails_instead_of_skipping() {
    let (_cluster, caller) = one_node();
    let _job = start_slow_job(&caller, "--every 1d");
    caller.check(&["once", "job", "--every", "10s", "--", "echo", "ran"], 125, "", "--every 1d runs on");
}

#[test]
fn the_keys_that_keva_adds_are_no_settings() {
    let (_cluster, caller) = one_node();
    let holder = format!("host1:7:{:032x}", 1);
    for (key, value) in [("job/own.running", "yes"), ("job/lock.mounted/host1:0000abcd", &holder)] {
        caller.check(&["put", key, value], 0, "", "");
    }
    let _job = start_slow_job(&caller, "--every 1d");
    caller.check(
        &["env", "job/", "--", "sh", "-c", "env | grep -e RUNNING -e host1"],
        0,
        "OWN_RUNNING=yes\n",
        "",
    );
    assert_eq!(outcome(&mut caller.keva(&["pull", "job/", "files"])).0, 0);
    assert_eq!(std::fs::read_dir(caller.directory.join("files")).expect("a directory").count(), 1);

    let _watch = caller.start(&["watch", "--prefix", "job/", "--all", "--", "sh", "-c", "cat > set"]);
    assert_eq!(caller.wait_file("set").matches("\"key\"").count(), 1);
}
