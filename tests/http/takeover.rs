//! What the verdict on a lock counts as proved. The records and reports are written out, as in `services.rs`.

use std::collections::BTreeSet;

use keva::common::services::{
    Cluster, HostState, LockPosition, LockUse, ServiceKey, ServiceState, Verdict, judge,
};
use serde_json::{Value, json};

const NOW: u64 = 1_800_000_000;

/// A healthy cluster, in which `a` holds the lock of the service `s`, and `b` waits for it. Both have run it.
struct Pair {
    keys: Vec<(String, Value)>,
}

fn process(host: &str) -> String {
    format!("{host}:1:{:032x}", 7)
}

impl Pair {
    fn new() -> Pair {
        let mut keys = Vec::new();
        for (host, state) in [("a", "active"), ("b", "waiting")] {
            let record = json!({"kind": "lock", "has_failed_start": false, "failures": [], "active_at": NOW});
            let lock = json!({"name": "s/lock", "has_slots": false, "value": process(host)});
            let report = json!({
                "kind": "lock", "state": state, "since": NOW, "lock": lock, "yields": true, "has_program": true
            });
            keys.push((format!("_services/s/{host}"), record));
            keys.push((format!("_services/s/{}", process(host)), report));
        }
        Pair { keys }
    }

    fn with(mut self, name: &str, field: &str, value: Value) -> Pair {
        let (_, fact) =
            self.keys.iter_mut().find(|(key, _)| key.ends_with(&format!("/{name}"))).expect("a key");
        fact[field] = value;
        self
    }

    fn with_report(self, host: &str, field: &str, value: Value) -> Pair {
        self.with(&process(host), field, value)
    }

    /// The verdict has this state and this answer on `survives`, and its text has `part`.
    #[track_caller]
    fn expect(&self, state: ServiceState, survives: bool, part: &str) -> Verdict {
        let mut overview = judge(self, &BTreeSet::new());
        let text = overview.table() + &overview.problem_lines().join("\n");
        let verdict = overview.services.remove(0);
        assert_eq!((verdict.state, verdict.survives), (state, survives), "{text}");
        assert!(text.contains(part), "{text}");
        verdict
    }
}

impl Cluster for Pair {
    fn now(&self) -> u64 {
        NOW
    }

    fn node_name(&self) -> &'static str {
        "node"
    }

    fn keys(&self, _: &str, _: usize) -> Vec<ServiceKey<'_>> {
        let mut keys = Vec::new();
        for (key, fact) in &self.keys {
            keys.push(ServiceKey {
                key,
                value: fact.to_string().into_bytes().into(),
                revision: 1,
                written_at: None,
                writer: None,
            });
        }
        keys
    }

    fn position(&self, lock: &LockUse) -> LockPosition {
        if lock.value == process("a") { LockPosition::Holds } else { LockPosition::Waits }
    }

    fn tolerates_failure(&self) -> bool {
        true
    }

    fn is_degraded(&self) -> bool {
        false
    }

    fn refuses_writes(&self) -> bool {
        false
    }
}

#[test]
fn the_reports_of_the_last_release_prove_a_standby_that_was_active() {
    Pair::new().expect(ServiceState::Ok, true, "ready");
}

#[test]
fn a_standby_with_a_program_counts_only_after_a_run() {
    let untried = Pair::new().with("b", "active_at", Value::Null);
    untried.expect(ServiceState::Ok, false, "unproved; to prove it, run keva service move s b");
    untried.with_report("b", "has_program", json!(false)).expect(ServiceState::Ok, true, "ready");
}

#[test]
fn a_host_that_knows_only_the_node_of_another_host_does_not_count() {
    let node = |checksum: u32, is_local: bool| json!({"checksum": checksum, "is_local": is_local});
    let with_nodes = |a, b| Pair::new().with("a", "only_node", a).with("b", "only_node", b);
    with_nodes(node(1, true), node(2, true)).expect(ServiceState::Ok, true, "ready");
    with_nodes(node(1, true), node(1, true)).expect(ServiceState::Ok, false, "knows only one node");
    with_nodes(Value::Null, node(1, false)).expect(ServiceState::Ok, false, "knows only one node");
    with_nodes(node(1, false), Value::Null).expect(ServiceState::Ok, false, "knows only one node");
}

#[test]
fn other_addresses_are_a_problem() {
    let pair = Pair::new().with_report("a", "address_checksum", json!(1));
    pair.expect(ServiceState::Degraded, false, "b has other addresses than a");
    let pair = pair.with_report("b", "address_checksum", json!(2));
    pair.expect(ServiceState::Degraded, false, "b has other addresses than a");
    pair.with_report("b", "address_checksum", json!(1)).expect(ServiceState::Ok, true, "ready");
}

#[test]
fn other_units_are_only_a_remark() {
    let pair = Pair::new().with_report("a", "units_checksum", json!(1));
    assert_eq!(pair.expect(ServiceState::Ok, true, "ready").hosts[1].summary, "");
    pair.with_report("b", "units_checksum", json!(2)).expect(ServiceState::Ok, true, "other units than a");
}

#[test]
fn a_standby_must_see_the_reservation_of_the_active_host() {
    let blind = Pair::new().with_report("b", "has_reservation", json!(false));
    blind.expect(ServiceState::Ok, true, "ready");
    let blind = blind.with_report("a", "has_reservation", json!(true));
    let verdict = blind.expect(ServiceState::Degraded, false, "b sees no reservation");
    assert_eq!(verdict.hosts[1].state, HostState::Sick);
    blind.with_report("b", "has_reservation", Value::Null).expect(ServiceState::Ok, true, "ready");
}

#[test]
fn a_standby_with_an_unfenced_mount_does_not_count() {
    let pair = Pair::new().with_report("b", "has_unfenced_mount", json!(true));
    pair.expect(ServiceState::Ok, false, "no reservation");
}

#[test]
fn hosts_of_which_only_one_waits_for_a_mount_are_a_problem() {
    let pair = Pair::new().with_report("a", "has_reservation", json!(false));
    let pair = pair.with_report("a", "has_unfenced_mount", json!(true));
    pair.expect(ServiceState::Ok, true, "ready");
    let pair = pair.with_report("b", "has_reservation", json!(false));
    pair.expect(ServiceState::Degraded, true, "b protects its disk differently from a");
}

#[test]
fn a_holder_that_waits_for_a_mount_names_a_command_that_is_safe_to_paste() {
    let waiting = || Pair::new().with_report("a", "state", json!("waiting"));
    let pair = waiting().with_report("a", "awaited_mount", json!({"name": "c:1f", "revision": 7}));
    pair.expect(ServiceState::Down, false, "keva rm s/lock.mounted/c:1f --if-rev 7");
    let pair =
        waiting().with_report("a", "awaited_mount", json!({"name": "$(reboot)\u{202e}", "revision": 7}));
    pair.expect(ServiceState::Down, false, "keva rm 's/lock.mounted/$(reboot)?'");
}

#[test]
fn hosts_that_call_a_job_with_different_keys_are_a_problem() {
    let job = |age_s: u64, key: u16| {
        let call = json!({"at": NOW - age_s, "period": "1"});
        let job = json!({"limit_s": 3_600, "first_call_at": NOW, "call": call, "run_period": "1", "key_checksum": key});
        json!({"kind": "once", "has_failed_start": false, "failures": [], "job": job})
    };
    let hosts = |a, b| Pair { keys: vec![("_services/s/a".into(), a), ("_services/s/b".into(), b)] };
    hosts(job(0, 1), job(0, 7)).expect(ServiceState::Degraded, true, "a and b have different keys");
    hosts(job(0, 1), job(0, 1)).expect(ServiceState::Ok, true, "idle");
    hosts(job(0, 1), job(3_601, 7)).expect(ServiceState::Ok, false, "has missed a call");
}
