//! What real nodes report about their cluster, and how they respond without a majority.

use serde_json::{Value, json};

use support::cluster::{Cluster, ClusterOptions, LONG_WAIT_TIME, wait_for, wait_until};
use support::http_message::Answer;

const K: &str = "/v1/storage/key/k";

fn problem(answer: &Answer) -> serde_json::Value {
    assert_eq!(answer.header("Content-Type"), Some("application/problem+json"), "{answer:?}");
    let problem: serde_json::Value = serde_json::from_slice(&answer.body).expect("a problem is JSON");
    assert_eq!((&problem["status"], &problem["type"]), (&answer.status.into(), &"about:blank".into()));
    for name in ["title", "detail", "code", "error"] {
        assert!(problem[name].as_str().is_some_and(|text| !text.is_empty()), "{name}: {problem}");
    }
    problem
}

/// 503 means that the request had no effect. 504 means that its outcome is unknown.
#[test]
fn without_a_majority() {
    // The election timeout is so long that no election starts while the leader is paused.
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time(LONG_WAIT_TIME));
    let leader = cluster.leader();
    let [one, two] = cluster.others(leader)[..] else { panic!("three nodes") };
    cluster.client(one).ask("PUT", K, &[], b"old");
    cluster.node(leader).pause();
    let mut client = cluster.client(one);
    let unknown = client.ask("PUT", &format!("{K}?timeout=300ms"), &[], b"new");
    assert_eq!((unknown.status, &problem(&unknown)["applied"]), (504, &"unknown".into()));
    for target in [
        format!("{K}?timeout=300ms"),
        "/v1/storage/keys?timeout=300ms".into(),
        "/readyz?timeout=300ms".into(),
    ] {
        let answer = client.ask("GET", &target, &[], b"");
        assert_eq!(
            (answer.status, answer.header("Retry-After").is_some()),
            (503, true),
            "{target}: {answer:?}"
        );
    }
    cluster.node(leader).resume();
    // The write with the unknown outcome cannot be applied after this one.
    assert_eq!(client.ask("PUT", K, &[], b"last").status, 200);

    cluster.kill_at_once(&[leader, two]);
    let mut last = cluster.client(one);
    wait_for("the node to notice", || {
        let answer = last.ask("GET", "/v1/cluster/leader", &[], b"");
        (answer.status == 503).then_some(answer)
    });
    for (method, target) in [
        ("GET", format!("{K}?timeout=200ms")),
        ("PUT", format!("{K}?timeout=200ms")),
        ("DELETE", "/v1/storage/keys?all&timeout=200ms".into()),
        ("POST", "/v1/cluster/leader?timeout=200ms".into()),
        ("GET", "/readyz?verbose".into()),
        ("GET", format!("{K}?watch&timeout=200ms")),
        ("GET", format!("{K}?wait=1s&timeout=200ms")),
    ] {
        let answer = last.ask(method, &target, &[], b"");
        assert_eq!(answer.status, 503, "{method} {target}: {}", answer.text());
        assert_eq!(problem(&answer)["applied"], "no", "{method} {target}");
        assert!(answer.header("Retry-After").is_some(), "{method} {target}: {answer:?}");
    }
    let stale = last.ask("GET", &format!("{K}?consistency=stale"), &[], b"");
    assert_eq!((stale.status, stale.text().as_str()), (200, "last"));
    for target in ["/livez", "/metrics", "/v1/cluster", "/v1/version", "/v1/openapi.json", "/"] {
        assert_eq!(last.ask("GET", target, &[], b"").status, 200, "{target}");
    }
}

/// The real server fills in what tests/http makes up: names, the date, and the state of the links.
#[test]
fn every_node_describes_the_cluster_and_transfers_leadership() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time(LONG_WAIT_TIME));
    let leader = cluster.leader();
    let [next, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    let name = |position: usize| format!("host{}", position + 1);
    for node in 0..3 {
        // A node is ready before its link to the other follower is up.
        let (answer, page) = wait_for("a page without problems", || {
            let answer = cluster.client(node).ask("GET", "/v1/cluster", &[], b"");
            let page: serde_json::Value = serde_json::from_slice(&answer.body).expect("JSON");
            page["problems"][0].is_null().then_some((answer, page))
        });
        assert_eq!(answer.header("Keva-Node"), Some(&*name(node)));
        assert_eq!(answer.header("Keva-Leader"), Some(&*name(leader)));
        assert!(answer.header("Date").is_some());
        assert_eq!((&page["leader"], &page["failures_tolerated"]), (&name(leader).into(), &1.into()));
        assert_eq!(page["role"] == "leader", node == leader);
        let log = cluster.node(node).log_since(0);
        assert!(!log.contains("WARN  peer") && !log.contains(" ERROR "), "a healthy start: {log}");
    }
    for (asked, to) in [(leader, next), (other, leader)] {
        let unknown = cluster.client(asked).ask("POST", "/v1/cluster/leader?to=host9", &[], b"");
        assert_eq!((unknown.status, unknown.text().contains("host1, host2, host3")), (400, true));
        let target = format!("/v1/cluster/leader?to={}", name(to));
        let answer = cluster.client(asked).ask("POST", &target, &[], b"");
        assert_eq!((answer.status, answer.text()), (200, format!("{}\n", name(to))), "{asked} is asked");
        assert_eq!(answer.header("Keva-Leader"), Some(&*name(to)));
        assert_eq!(cluster.client(asked).ask("GET", "/v1/cluster/leader", &[], b"").text(), answer.text());
    }
}

/// Waits until each of the nodes `asked` shows this `seen` for the three members.
fn wait_until_seen(cluster: &Cluster, asked: &[usize], expected: &[Value; 3]) {
    for node in asked {
        wait_until(&format!("node {node} to show {expected:?}"), || {
            let page = cluster.client(*node).ask("GET", "/v1/cluster", &[], b"").json();
            (0..3).all(|member| page["members"][member]["seen"] == expected[member])
        });
    }
}

#[test]
fn every_node_shows_the_same_roles_and_links() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time(LONG_WAIT_TIME).relayed());
    let leader = cluster.leader();
    let [one, two] = cluster.others(leader)[..] else { panic!("three nodes") };
    let with_links = |has_link: &dyn Fn(usize, usize) -> bool| {
        [0, 1, 2].map(|node| {
            let reached = (0..3).filter(|other| *other != node && has_link(node, *other));
            let reaches: Vec<String> = reached.map(|other| format!("host{}", other + 1)).collect();
            let role = if node == leader { "leader" } else { "follower" };
            json!({"role": role, "behind": 0, "disk_full": false, "reaches": reaches})
        })
    };
    let healthy = with_links(&|_, _| true);
    wait_until_seen(&cluster, &[0, 1, 2], &healthy);

    cluster.relays().cut(one, two);
    wait_until_seen(&cluster, &[0, 1, 2], &with_links(&|from, to| from == leader || to == leader));
    cluster.relays().heal();
    wait_until_seen(&cluster, &[0, 1, 2], &healthy);

    cluster.node(two).kill();
    let mut without_two = with_links(&|_, to| to != two);
    without_two[two] = json!({"role": null, "behind": null, "disk_full": null, "reaches": null});
    wait_until_seen(&cluster, &[leader, one], &without_two);
}
