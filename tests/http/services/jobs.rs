//! The verdicts on jobs and pings.

use std::collections::BTreeSet;

use keva::common::services::{ServiceState, judge};
use serde_json::json;

use super::{HOUR, NOW, Node, SeveralNodes, finished_job, job, process, report, skipped_job};

/// The period in the record of a job that is installed, but was not called yet.
const NO_PERIOD: &str = "";

#[test]
fn no_advice_deletes_the_last_success_of_a_job() {
    let mut node = Node::new();
    let mut runner = finished_job(NOW, "1", 0, 5);
    runner["job"]["lacks_program"] = json!(true);
    node.write("a", &runner);
    node.expect("degraded", "install it, and wait for the next\n");
    node.write("b", &finished_job(NOW, "2", 0, 6));
    assert!(node.text("").contains("clear this with keva rm _services/s/a"));
}

#[test]
fn the_run_with_the_highest_revision_decides() {
    let mut node = Node::new();
    node.write("a", &finished_job(NOW, "1", 0, 5));
    node.write("b", &finished_job(NOW - 60, "2", 3, 6));
    node.expect("failed", "exit code 3 on b");
    let mut record = finished_job(NOW - 90, "3", 0, 7);
    node.write("a", &record);
    node.expect("ok", "90s ago: exit code 0, after 41s");

    record["open_run"] = json!({"process": process("a"), "revision": 8});
    node.write("a", &record);
    node.expect("failed", "killed, powered off or cut off on a");
    node.write(&process("a"), &report("once", "active"));
    node.expect("ok", "active");
    node.set_clock(NOW + 26 * HOUR);
    node.expect("late", "it still runs on a");
}

#[test]
fn the_limit_counts_from_the_first_skipped_call_in_the_period_of_the_success() {
    let mut node = Node::new();
    node.write("a", &job(NOW - 26 * HOUR, "1"));
    node.expect("ok", "idle");
    node.write("a", &job(NOW - 27 * HOUR, "1"));
    node.expect("late", "no success for 27h (limit: 26h)");

    node.write("a", &finished_job(NOW - 38 * HOUR, "1", 0, 5));
    let mut caller = job(NOW, "2");
    node.write("b", &caller);
    node.expect("late", "no success for 38h");
    caller["job"]["earlier_call"] = json!({"at": NOW - 24 * HOUR, "period": "1"});
    node.write("b", &caller);
    node.expect("ok", "has missed a call");
    node.write("a", &finished_job(NOW - 53 * HOUR, "1", 0, 5));
    node.expect("degraded", "a has not called the job for 2d");
    caller["job"]["earlier_call"]["first_skip_at"] = json!(NOW - 30 * HOUR);
    node.write("b", &caller);
    node.expect("late", "no success for 30h (limit: 26h); if the job runs less often, set --late-after");
}

#[test]
fn a_job_that_hangs_from_its_first_run_is_late() {
    let mut node = Node::new();
    let mut runner = job(NOW, "2");
    runner["job"]["first_call_at"] = json!(NOW - 27 * HOUR);
    node.write("a", &runner);
    node.write(&process("a"), &report("once", "active"));
    node.write("b", &job(NOW, "2"));
    node.expect("late", "no success for 27h (limit: 26h); it still runs on a");
}

#[test]
fn the_limit_of_an_installed_job_counts_from_its_installation() {
    let mut node = Node::new();
    node.write("a", &job(NOW - 25 * HOUR, NO_PERIOD));
    node.expect("ok", "idle  unproved until its first call");
    node.write("b", &job(NOW - 27 * HOUR, NO_PERIOD));
    node.expect("late", "no success for 27h (limit: 26h); no host has called the job lately");
    node.write("a", &job(NOW, "1"));
    node.expect("late", "no success for 27h (limit: 26h); if the job runs less often");
}

#[test]
fn a_host_whose_timer_never_fires_degrades_a_job_that_works() {
    let mut node = Node::new();
    let runner = finished_job(NOW, "1", 0, 5);
    node.write("a", &runner);
    node.write("b", &job(NOW - 53 * HOUR, NO_PERIOD));
    node.expect("degraded", "b has not called the job for");
}

#[test]
fn a_job_survives_only_once_two_hosts_have_called_it() {
    for (period, survives) in [(NO_PERIOD, false), ("1", true)] {
        let reports = vec![
            (String::from("_services/s/a"), finished_job(NOW, "1", 0, 5)),
            (String::from("_services/s/b"), job(NOW, period)),
        ];
        let verdict = &judge(&SeveralNodes { reports, is_degraded: false }, &BTreeSet::new()).services[0];
        assert_eq!((verdict.state, verdict.survives), (ServiceState::Ok, survives), "{verdict:?}");
    }
}

#[test]
fn an_earlier_success_does_not_stand_for_a_run_that_no_host_has_reported() {
    let mut node = Node::new();
    let runner = finished_job(NOW - 24 * HOUR, "1", 0, 5);
    node.write("a", &runner);
    node.write("b", &skipped_job(NOW, "1"));
    node.expect("ok", "idle");
    node.write("b", &skipped_job(NOW, "2"));
    node.expect("unknown", "the host of the last run has not reported it");
}

#[test]
fn a_first_run_that_no_host_has_reported_is_unknown() {
    let mut node = Node::new();
    node.write("b", &skipped_job(NOW, "1"));
    node.expect("unknown", "the host of the last run has not reported it");
}

#[test]
fn a_host_whose_last_run_has_soon_failed_does_not_count() {
    for (code, ran_s, survives) in [(3, 59, false), (3, 60, true), (0, 1, true)] {
        let mut earlier = finished_job(NOW, "1", code, 5);
        earlier["last_end"]["ran_s"] = json!(ran_s);
        let reports = vec![
            (String::from("_services/s/a"), earlier),
            (String::from("_services/s/b"), finished_job(NOW, "2", 0, 6)),
        ];
        let verdict = &judge(&SeveralNodes { reports, is_degraded: false }, &BTreeSet::new()).services[0];
        assert_eq!((verdict.state, verdict.survives), (ServiceState::Ok, survives), "{verdict:?}");
    }
}

#[test]
fn each_ping_is_judged_by_its_own_time_and_code() {
    let mut node = Node::new();
    for value in ["26h", "26h 0\n", "\u{feff}26h\t0\r\n"] {
        node.put("_services/s/nightly", value);
        node.expect("ok", "0s ago: exit code 0");
    }
    node.put("_services/s/weekly", "8d 2");
    node.put("_services/s/nightly", "26h");
    node.expect("failed", "exit code 2 from weekly");
    node.put("_services/s/weekly", "8d");

    node.set_clock(NOW + 26 * HOUR + 1);
    node.expect("late", "no ping from nightly");
    node.put("_services/s/nightly", "26h");
    node.expect("ok", "idle");
    node.set_clock(NOW);
    node.expect("unknown", "dated in the future");
}
