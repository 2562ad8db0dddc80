//! The monitoring files in `scripts/package`: alert rules for Prometheus, and a dashboard for Grafana.

use std::collections::BTreeSet;
use std::fs::File;
use std::process::Command;

use crate::node::metrics::metrics;
use crate::program::{read, write};
use support::cluster::{Cluster, wait_for};
use support::metrics::Metrics;

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/package");
/// The alerts that fire, by instance. Disk alerts are left out: they depend on the disk of the test machine.
const FIRING: &str =
    "count by (alertname, instance) (ALERTS{alertstate=\"firing\", alertname!~\"KevaDisk.*\"})";
/// Only a node with the operator's own certificate has this metric: see `an_expired_certificate_is_a_problem`.
const WITH_CERTIFICATE: &str = "keva_certificate_expiry_timestamp_seconds";
/// Only a cluster with such tokens has these metrics: see `tests/http/token_limits.rs`.
const WITH_TOKEN_LIMITS: [&str; 3] =
    ["keva_token_quota_bytes", "keva_token_used_bytes", "keva_token_ttl_seconds"];
/// How many samples Prometheus takes of each state of the cluster, at two per minute.
const SAMPLES: usize = 20;

#[test]
fn rules_and_dashboard_use_existing_metrics() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let pages = [metrics(&mut cluster.client(leader)), Metrics::parse(&service_metrics(&cluster))];
    let is_there = |name: &str| {
        let mut samples = pages.iter().flat_map(Metrics::samples);
        name == WITH_CERTIFICATE
            || WITH_TOKEN_LIMITS.contains(&name)
            || samples.any(|(sample, _)| sample.split('{').next() == Some(name))
    };
    for file in ["alerts.yml", "dashboard.json"] {
        let text = read(format!("{PACKAGE}/{file}"));
        let words = text.split(|char: char| !char.is_ascii_alphanumeric() && char != '_');
        let names: Vec<&str> =
            words.filter(|word| word.starts_with("keva_") || word.starts_with("process_")).collect();
        assert!(names.len() > 5, "{file} asks for nothing");
        names.iter().for_each(|name| assert!(is_there(name), "{file} asks for {name}: no page has it"));
    }
}

/// What the job `keva-services` gets for a service whose name needs escapes in a label.
fn service_metrics(cluster: &Cluster) -> String {
    let mut client = cluster.client(0);
    assert_eq!(client.ask("PUT", "/v1/storage/key/_services/a%22%5C/b", &[], b"26h").status, 200);
    client.ask("GET", "/v1/services?format=prometheus", &[], b"").text()
}

/// Gives Prometheus the metrics of three states: all nodes run, the leader is killed, and a second node is killed.
#[test]
#[ignore = "needs promtool: scripts/check.sh alerts"]
fn killed_nodes_are_noticed() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let file = |name: &str, text: &str| {
        let path = scratch.path().join(name).display().to_string();
        write(&path, text);
        path
    };
    let mut cluster = Cluster::start(3);
    let first = cluster.leader();
    let [second, last] = cluster.others(first)[..] else { panic!("there are three") };
    let page = cluster.client(first).ask("GET", "/metrics", &[], b"").text().to_owned();
    promtool(&["check", "metrics"], &file("page", &page));
    promtool(&["check", "metrics"], &file("services", &service_metrics(&cluster)));
    promtool(&["check", "rules", &format!("{PACKAGE}/alerts.yml")], "/dev/null");
    promtool(&["test", "rules", &format!("{PACKAGE}/alerts_test.yml")], "/dev/null");

    let look = |cluster: &Cluster, up: &[usize]| -> [Option<Metrics>; 3] {
        [0, 1, 2].map(|node| up.contains(&node).then(|| metrics(&mut cluster.client(node))))
    };
    // Prometheus sees the same metrics for minutes, so they must not be taken just after an election.
    let settled = |cluster: &Cluster, up: &[usize]| {
        let is_settled = |page: &Metrics| {
            page.value("keva_works") == 1.0 && page.value("keva_problems") == (3 - up.len()) as f64
        };
        wait_for("settled pages", || {
            Some(look(cluster, up)).filter(|pages| pages.iter().flatten().all(is_settled))
        })
    };
    let all = settled(&cluster, &[first, second, last]);
    cluster.node(first).kill();
    cluster.wait_leader(&[second, last]);
    let two = settled(&cluster, &[second, last]);
    cluster.node(second).kill();
    let one = wait_for("the last node to know that it is alone", || {
        let pages = look(&cluster, &[last]);
        (pages[last].as_ref()?.value("keva_has_leader") == 0.0).then_some(pages)
    });

    let down = |node: usize| format!("{{alertname=\"KevaNodeDown\", instance=\"host{}\"}}", node + 1);
    let alert = |name: &str| format!("{{alertname=\"{name}\"}}");
    let expected = [
        vec![],
        vec![down(first), alert("KevaNextFailureStops")],
        vec![down(first), down(second), alert("KevaDoesNotWork")],
    ];
    let expected = expected.iter().enumerate().map(|(state, alerts)| {
        let samples: Vec<_> =
            alerts.iter().map(|labels| format!("{{labels: '{labels}', value: 1}}")).collect();
        let seconds = ((state + 1) * SAMPLES - 1) * 30;
        format!("  - {{expr: '{FIRING}', eval_time: {seconds}s, exp_samples: [{}]}}\n", samples.join(", "))
    });
    let test = format!(
        "rule_files: [{PACKAGE}/alerts.yml]\ntests:\n- interval: 30s\n  input_series:\n{}  promql_expr_test:\n{}",
        series(&[all, two, one]),
        expected.collect::<String>()
    );
    promtool(&["test", "rules", &file("killed.yml", &test)], "/dev/null");
}

/// The time series of these states, one after the other: every sample of every node, and `up`.
fn series(states: &[[Option<Metrics>; 3]]) -> String {
    let mut text = String::new();
    for node in 0..3 {
        let pages: Vec<_> = states.iter().map(|state| state[node].as_ref()).collect();
        let names = pages.iter().flatten().flat_map(|page| page.samples().map(|(name, _)| name));
        let mut add = |name: &str, value: &dyn Fn(Option<&Metrics>) -> Option<f64>| {
            let (name, labels) = name.trim_end_matches('}').split_once('{').unwrap_or((name, ""));
            let more = SAMPLES - 1;
            let values = pages.iter().map(|page| match value(*page) {
                Some(value) => format!("{value}x{more} "),
                None => format!("stale _x{more} "),
            });
            let values: String = values.collect();
            let instance = format!("job=\"keva\", instance=\"host{}\"", node + 1);
            text += &format!("  - {{series: '{name}{{{instance}, {labels}}}', values: '{values}'}}\n");
        };
        add("up", &|page| Some(f64::from(u8::from(page.is_some()))));
        for name in names.collect::<BTreeSet<&str>>() {
            add(name, &|page| page?.sample(name));
        }
    }
    text
}

fn promtool(words: &[&str], input: &str) {
    let input = File::open(input).expect("it is there");
    let output = Command::new("promtool").args(words).stdin(input).output().expect("there is promtool");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "promtool {words:?}: {text}");
}
