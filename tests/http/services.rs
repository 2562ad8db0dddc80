//! `/v1/services`. The records and reports are written out here, because later releases must read them as they are.

mod jobs;

use std::collections::BTreeSet;

use keva::common::secrets::Token;
use keva::common::services::{Cluster, LockPosition, LockUse, ServiceKey, ServiceState, judge};
use serde_json::{Value, json};

use crate::rights::{self, bearer, rights};
use support::http::{Client, put};

const HOUR: u64 = 3_600;
const NOW: u64 = 1_800_000_000;

struct Node(Client);

fn process(host: &str) -> String {
    format!("{host}:1:{:032x}", 7)
}

fn record(kind: &str) -> Value {
    json!({"kind": kind, "has_failed_start": false, "failures": [], "of_a_later_release": 1})
}

fn report(kind: &str, state: &str) -> Value {
    json!({"kind": kind, "state": state, "since": NOW})
}

fn lock_report(state: &str, lock: &str, value: &str) -> Value {
    let mut report = report("lock", state);
    report["lock"] = json!({"name": lock, "has_slots": false, "value": value});
    report
}

fn job(called_at: u64, period: &str) -> Value {
    let mut record = record("once");
    record["job"] = json!({"limit_s": 26 * HOUR, "first_call_at": called_at, "call": {"at": called_at, "period": period}});
    if !period.is_empty() {
        record["job"]["run_period"] = json!(period);
    }
    record
}

/// The record of a host that has only skipped the job.
fn skipped_job(called_at: u64, period: &str) -> Value {
    let mut record = job(called_at, period);
    record["job"]["run_period"] = Value::Null;
    record
}

fn finished_job(at: u64, period: &str, code: u8, revision: u64) -> Value {
    let mut record = job(at, period);
    record["last_end"] = json!({"reason": "exited", "code": code, "at": at, "ran_s": 41, "revision": revision, "process": "p", "number": 1});
    if code == 0 {
        record["job"]["success"] = json!({"at": at, "period": period});
    }
    record
}

impl Node {
    fn new() -> Node {
        let mut node = Node(rights::client(&[], Some(rights(&[], &[""]))));
        node.set_clock(NOW);
        node
    }

    fn set_clock(&mut self, second: u64) {
        self.0.context.set_date(second);
        self.0.pass(1);
    }

    fn put(&mut self, key: &str, value: &str) {
        assert_eq!(self.0.ask(put(key, value)).status, 200, "{key}");
    }

    fn write(&mut self, name: &str, value: &Value) {
        self.put(&format!("_services/s/{name}"), &value.to_string());
    }

    fn delete(&mut self, key: &str) {
        assert_eq!(self.0.tell("DELETE", &format!("/v1/storage/key/{key}"), "", "").status, 200);
    }

    fn text(&mut self, query: &str) -> String {
        self.0.tell("GET", &format!("/v1/services?{query}"), "", "").text().to_owned()
    }

    /// The service `s` has this state, and the answer has this text.
    #[track_caller]
    fn expect(&mut self, state: &str, part: &str) {
        let json = self.0.tell("GET", "/v1/services?name=s", "Accept: application/json\r\n", "").json();
        let text = self.text("name=s");
        assert_eq!(json["services"][0]["state"], state, "{text}");
        assert_eq!(json["services"][0]["survives"], false, "one node survives nothing");
        assert!(text.contains(part), "{text}");

        let strict = self.0.tell("GET", "/v1/services?name=s&strict", "", "");
        assert_eq!(strict.status, if state == "ok" || state == "paused" { 200 } else { 503 });
        let series = format!("keva_service_state{{service=\"s\",state=\"{state}\"}} 1\n");
        assert!(self.text("name=s&format=prometheus").contains(&series));
    }
}

#[test]
fn no_evidence_is_not_ok() {
    let mut node = Node::new();
    assert_eq!(node.text("format=json"), "{\"ok\":false,\"services\":[]}\n");
    assert_eq!(node.0.tell("GET", "/v1/services?strict", "", "").problem(), (503, "not-healthy".into()));
    node.expect("unknown", "no host has reported");

    for query in ["name=", "name=a/b", "name=a,,b", "format=yaml", "strict=0"] {
        assert_eq!(node.0.tell("GET", &format!("/v1/services?{query}"), "", "").status, 400, "{query}");
    }
}

#[test]
fn a_pause_hides_the_problems_until_its_end() {
    let mut node = Node::new();
    node.write("a", &finished_job(NOW, "1", 3, 5));
    node.put("_services/s/.paused", "2h\n");
    node.expect("paused", " until 2027-01-15T10:00:00Z");
    assert!(!node.text("").contains("problem"));
    node.set_clock(NOW + 2 * HOUR);
    node.expect("failed", "exit code 3 on a");

    node.put("_services/s/.paused", "for ever");
    node.expect("unknown", "is not valid");
    node.put("_services/s/.paused", "1s");
    node.delete("_services/s/a");
    node.set_clock(NOW + 3 * HOUR);
    assert_eq!(node.text("format=json"), "{\"ok\":false,\"services\":[]}\n");
}

#[test]
fn the_lock_and_its_queue_confirm_each_report() {
    let mut node = Node::new();
    let [a, b] = ["a", "b"].map(process);
    node.write("a", &record("lock"));
    node.expect("down", "a is gone; if it is retired: keva rm _services/s/a");
    let mut crashed = record("lock");
    crashed["failures"] = json!([NOW]);
    node.write("a", &crashed);
    node.expect("down", "a is gone; see its log");
    node.write(&a, &lock_report("active", "lock", &a));
    node.expect("down", "a neither has the lock nor waits");
    let mut holder = record("lock");
    holder["open_run"] = json!({"process": a, "began_at": NOW - 30});
    node.write("a", &holder);
    node.expect("down", "in the last 30s: killed");
    node.put("lock", &a);
    node.expect("ok", "active");

    node.write(&b, &lock_report("waiting", "lock", &b));
    node.expect("degraded", "b neither has the lock nor waits");
    let _waiter = node.0.open(&put("lock?if_absent&wait=1m", &b));
    node.expect("ok", "ready");

    let predecessor = b.replace(":1:", ":2:");
    node.write(&predecessor, &lock_report("waiting", "lock", &predecessor));
    node.expect("ok", "ready");
    let clone = node.0.open(&put("lock?if_absent&wait=1m", &predecessor));
    node.expect("degraded", "several processes are named b");
    node.0.hang_up(&clone);
    node.delete(&format!("_services/s/{predecessor}"));

    let mut failed = record("lock");
    failed["has_failed_start"] = json!(true);
    for (reason, cause) in [("exited", ": exit code 3"), ("signal", "")] {
        failed["last_end"] = json!({"reason": reason, "code": 3, "process": "p", "number": 1});
        node.write("b", &failed);
        node.expect("degraded", &format!("b failed at its last start{cause};"));
    }
    node.write(&a, &lock_report("stopping", "lock", &a));
    node.expect("down", "a is still stopping");
    node.put("lock", "another");
    node.delete(&format!("_services/s/{a}"));
    node.expect("unknown", "the holder of the lock does not report");
    assert!(!node.text("").contains("retired"));
    node.put("typo", &a);
    node.write(&a, &lock_report("active", "typo", &a));
    node.expect("unknown", "different commands or locks");
}

#[test]
fn flapping_needs_two_failures_of_one_host_and_outlasts_their_gap() {
    let mut node = Node::new();
    let fail = |node: &mut Node, host, failures: &[u64]| {
        let mut record = record("hold");
        record["failures"] = json!(failures);
        node.write(host, &record);
        node.write(&process(host), &report("hold", "active"));
    };
    for host in ["a", "b", "c"] {
        fail(&mut node, host, &[NOW]);
    }
    for (gap, age, state) in
        [(901, 0, "ok"), (900, 1_799, "flapping"), (900, 1_800, "ok"), (1, 179, "flapping"), (1, 180, "ok")]
    {
        fail(&mut node, "a", &[NOW - age - gap, NOW - age]);
        node.expect(state, if state == "ok" { "active" } else { "repeated failures on a" });
        assert!(!node.text("").contains("failures on b"));
    }
    fail(&mut node, "a", &[NOW - 1_100, NOW - 502, NOW - 500]);
    node.expect("flapping", "repeated failures on a");
    fail(&mut node, "a", &[NOW - 5_001, NOW - 5_000, NOW]);
    node.expect("ok", "active");
}

#[test]
fn flapping_hides_no_service_that_stays_down() {
    let mut node = Node::new();
    node.write("a", &json!({"kind": "hold", "has_failed_start": false, "failures": [NOW - 800, NOW]}));
    node.expect("flapping", "repeated failures on a");
    node.set_clock(NOW + 300);
    node.expect("down", "no host is active");
}

#[test]
fn the_clean_exits_that_an_older_wrapper_records_are_no_failures() {
    let mut node = Node::new();
    node.write(&process("a"), &report("hold", "active"));
    let mut record = json!({"kind": "hold", "has_failed_start": false, "failures": [NOW - 300, NOW]});
    for (code, ran_s, state) in [(0, 60, "ok"), (0, 59, "flapping"), (1, 60, "flapping")] {
        record["last_end"] =
            json!({"reason": "exited", "code": code, "ran_s": ran_s, "process": "p", "number": 1});
        node.write("a", &record);
        node.expect(state, "active");
    }
}

#[test]
fn a_failed_start_is_forgiven_once_a_host_has_recovered_from_the_same_outage() {
    let mut node = Node::new();
    let [a, b] = ["a", "b"].map(process);
    node.put("lock", &a);
    let _waiter = node.0.open(&put("lock?if_absent&wait=1m", &b));
    node.write(&b, &lock_report("waiting", "lock", &b));
    node.write("b", &json!({"kind": "lock", "has_failed_start": true, "failures": [NOW - 9_000, NOW - 500]}));

    for (failure_age, active_s, state) in
        [(560, 120, "ok"), (440, 120, "ok"), (561, 120, "degraded"), (560, 119, "degraded")]
    {
        node.write("a", &json!({"kind": "lock", "has_failed_start": false, "failures": [NOW - failure_age]}));
        let mut holder = lock_report("active", "lock", &a);
        holder["since"] = json!(NOW - active_s);
        node.write(&a, &holder);
        node.expect(state, if state == "ok" { "ready" } else { "b failed at its last start" });
    }

    // The host that has recovered need not stay active.
    let recovered =
        json!({"kind": "lock", "has_failed_start": false, "failures": [NOW - 500], "active_at": NOW});
    node.write("c", &recovered);
    node.expect("degraded", "ready");
}

#[test]
fn a_preferred_host_says_why_it_still_waits() {
    let mut node = Node::new();
    let [a, b] = ["a", "b"].map(process);
    node.put("lock", &a);
    let _waiter = node.0.open(&put("lock?if_absent&wait=1m", &b));
    node.write("a", &record("lock"));
    node.write(&a, &lock_report("active", "lock", &a));
    let mut report = lock_report("waiting", "lock", &b);
    for field in ["yields", "is_preferred", "has_program"] {
        report[field] = json!(true);
    }
    node.write(&b, &report);
    let mut failed = record("lock");
    failed["failures"] = json!([NOW - 60]);
    node.write("b", &failed);
    node.expect("ok", "waits, because it has failed within the last 15 minutes");
}

#[test]
fn a_drain_needs_attention_while_its_host_is_active_and_after_a_day() {
    let mut node = Node::new();
    let [a, b] = ["a", "b"].map(process);
    node.put("lock", &a);
    let _waiter = node.0.open(&put("lock?if_absent&wait=1m", &b));
    node.write(&a, &lock_report("active", "lock", &a));
    node.write(&b, &lock_report("waiting", "lock", &b));
    for (host, field, value, state, part) in [
        ("a", "chosen", json!(a), "ok", "active (chosen)"),
        ("a", "drained_at", json!(NOW), "degraded", "a is drained, but still has the lock"),
        ("b", "drained_at", json!(NOW - 24 * HOUR), "ok", "ready (drained)"),
        ("b", "drained_at", json!(NOW - 25 * HOUR), "degraded", "keva undrain b"),
    ] {
        let mut marked = record("lock");
        marked[field] = value;
        node.write(host, &marked);
        node.expect(state, part);
        node.write(host, &record("lock"));
    }
}

#[test]
fn a_slow_clock_is_named_once_and_hides_no_daemon() {
    let mut node = Node::new();
    node.write("a", &json!({"kind": "hold", "has_failed_start": false, "failures": [NOW - 1, NOW]}));
    node.write(&process("a"), &report("hold", "active"));
    node.put("_services/backup/nightly", "26h 1");
    for host in ["a", "b"] {
        node.put(&format!("_services/report/{host}"), &job(NOW, "1").to_string());
    }
    assert_eq!(node.text("format=json").matches("\"limit_seconds\":93600").count(), 3);

    node.set_clock(NOW - 600);
    node.expect("ok", "hold  a     active");
    let text = node.text("");
    assert_eq!(text.matches("problem: ").count(), 1, "{text}");
    assert!(text.contains("backup, report: reports are dated in the future by the clock of "), "{text}");
}

#[test]
fn without_a_process_the_newest_record_names_the_kind() {
    let mut node = Node::new();
    let kind = |node: &mut Node| {
        node.0.tell("GET", "/v1/services?format=json", "", "").json()["services"][0]["kind"].take()
    };
    for (host, newest) in [("a", "lock"), ("b", "hold"), ("a", "pull")] {
        node.write(host, &record(newest));
        assert_eq!(kind(&mut node), newest);
    }

    // A restore writes many records with one revision. The first host then decides.
    let restore =
        |host, kind| json!({"put": format!("_services/s/{host}"), "value": record(kind).to_string()});
    let body = json!({"then": [restore("a", "env"), restore("b", "hold")]}).to_string();
    assert_eq!(node.0.tell("POST", "/v1/storage/txn", "", &body).status, 200);
    assert_eq!(kind(&mut node), "env");
}

#[test]
fn names_that_begin_alike_stay_apart() {
    let mut node = Node::new();
    node.put("_services/s2/nightly", "26h 1");
    node.write("web1", &record("hold"));
    node.write(&process("web10"), &report("hold", "active"));
    node.expect("degraded", "web1 is gone");
    assert!(!node.text("name=s").contains("nightly"));
}

#[test]
fn a_broken_key_gives_unknown() {
    let mut node = Node::new();
    node.put("_services/s/good", "1h");
    let long = format!("1h{}", " ".repeat(1024));
    for value in ["", "0", "yes", "1h 256", "1h 0 0", "{}", &long, &record("once").to_string()] {
        node.put("_services/s/bad", value);
        node.expect("unknown", "the key \"_services/s/bad\"");
    }
}

#[test]
fn hostile_names_stay_text() {
    let mut node = Node::new();
    node.put("_services/a%22%7D%201%5C%E2%80%AE%C2%A0/%24(reboot)", "1h");
    node.put("_services/typo", "1h");
    for format in ["text", "json", "prometheus"] {
        let text = node.text(&format!("format={format}"));
        assert!(text.bytes().all(|byte| byte == b'\n' || (b' '..=b'~').contains(&byte)), "{text}");
        assert!(!text.contains("keva rm"), "{text}");
    }
    let metrics = node.text("format=prometheus");
    assert!(
        metrics.contains(r#"{service="\"a\\\"} 1\\\\\\u{202e}\\u{a0}\"",state="unknown"} 1"#),
        "{metrics}"
    );
    assert!(metrics.contains(r#"{service="typo",state="unknown"} 1"#), "{metrics}");
}

#[test]
fn a_report_reveals_nothing_of_the_key_that_it_names() {
    let mut node = Node::new();
    for guess in ["hunter2", &process("a")] {
        node.delete("password");
        node.write(&process("a"), &lock_report("active", "password", guess));
        let without_key = node.text("format=json");
        node.put("password", "hunter2");
        assert_eq!(node.text("format=json"), without_key);
    }
}

#[test]
fn a_reader_needs_the_folder_of_each_name() {
    let token = Token::random();
    let mut client = rights::client(&[(&token, rights(&["_services/b/", "_services/c/"], &[]))], None);
    for (query, status) in [("name=b,c", 200), ("name=a,b", 403), ("name=b,d", 403), ("", 403)] {
        assert_eq!(client.tell("GET", &format!("/v1/services?{query}"), &bearer(&token), "").status, status);
    }
}

#[test]
fn more_than_a_thousand_keys_are_not_ok_unless_names_select_fewer() {
    let mut node = Node::new();
    for number in 0..1000 {
        node.put(&format!("_services/many/{number}"), "1h");
    }
    assert!(!node.text("").contains("problem"));
    node.put("_services/s/last", "1h");
    assert!(node.text("strict").contains("more than 1000; ask by name"));
    node.expect("ok", "last");
}

/// A cluster of several nodes, in which each of these reports has its lock. A [`Node`] alone survives nothing.
struct SeveralNodes {
    reports: Vec<(String, Value)>,
    is_degraded: bool,
}

impl Cluster for SeveralNodes {
    fn now(&self) -> u64 {
        NOW
    }

    fn node_name(&self) -> &'static str {
        "node"
    }

    fn keys(&self, _: &str, _: usize) -> Vec<ServiceKey<'_>> {
        let mut keys = Vec::new();
        for (key, report) in &self.reports {
            let value = report.to_string().into_bytes().into();
            keys.push(ServiceKey { key, value, revision: 1, written_at: None, writer: None });
        }
        keys
    }

    fn position(&self, _: &LockUse) -> LockPosition {
        LockPosition::Holds
    }

    fn tolerates_failure(&self) -> bool {
        !self.is_degraded
    }

    fn is_degraded(&self) -> bool {
        self.is_degraded
    }

    fn refuses_writes(&self) -> bool {
        false
    }
}

#[test]
fn a_service_survives_with_a_second_host_and_a_healthy_cluster() {
    let active = report("hold", "active");
    let stopping = report("hold", "stopping");
    let holder = lock_report("active", "lock", &process("web"));
    for (reports, is_degraded, state, survives) in [
        (vec![&active, &active], false, ServiceState::Ok, true),
        (vec![&active, &stopping], false, ServiceState::Degraded, false),
        (vec![&active, &active, &stopping], false, ServiceState::Degraded, true),
        (vec![&active, &holder], false, ServiceState::Unknown, false),
        (vec![&active, &active], true, ServiceState::Ok, false),
        (vec![&holder], true, ServiceState::Degraded, false),
    ] {
        let mut cluster = SeveralNodes { reports: Vec::new(), is_degraded };
        for (host, report) in ["web", "web1", "web10"].into_iter().zip(reports) {
            cluster.reports.push((format!("_services/s/{}", process(host)), report.clone()));
        }
        let verdict = &judge(&cluster, &BTreeSet::new()).services[0];
        assert_eq!((verdict.state, verdict.survives), (state, survives), "{verdict:?}");
        assert!(verdict.hosts.iter().all(|host| host.since.is_some()), "{verdict:?}");
    }
}
