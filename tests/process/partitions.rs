//! Real processes whose links fail: whoever is cut off from the majority neither answers from memory nor promises what
//! it cannot keep.

use std::time::Duration;

use support::cluster::{Cluster, ClusterOptions, LONG_WAIT_TIME, wait_for};
use support::failover::{make_leader, wait_acknowledged};
use support::http_client::{HttpClient, Request};
use support::http_message::Answer;
use support::workload::{Writer, assert_all_there, write_once};

fn get(client: &mut HttpClient, key: &str) -> Answer {
    client.request("GET", &format!("/v1/storage/key/{key}"), &[], b"").expect("an answer")
}

fn put(client: &mut HttpClient, key: &str, value: &str) -> Answer {
    client.request("PUT", &format!("/v1/storage/key/{key}"), &[], value.as_bytes()).expect("an answer")
}

/// A cluster of three whose first node does not notice that it is alone while a test lasts. The others do.
fn cluster_with_a_slow_node() -> Cluster {
    Cluster::start_with(&ClusterOptions::new(3).wait_times(&["300", "0.5"]).relayed())
}

/// Cuts the first node off while it leads.
fn isolate_leader(cluster: &Cluster) {
    wait_for("the first node to be cut off while it leads", || {
        make_leader(cluster, 0);
        cluster.relays().isolate(0);
        // On a busy machine, another one may have been elected just before, and the news may still be on its way. A leader puts
        // the write into its log, and so cannot say that it was not done.
        let leads = put(&mut cluster.client(0), "probe?timeout=200ms", "").status == 504;
        if !leads {
            cluster.relays().heal();
        }
        leads.then_some(())
    });
}

// The case that leases with wrong clocks, and reads without a round of heartbeats, get wrong.
#[test]
fn isolated_leader_answers_no_read_while_another_one_leads() {
    let mut cluster = cluster_with_a_slow_node();
    let mut isolated = cluster.client(0);
    let mut other = cluster.client(1);
    write_once(&mut isolated, "k", "old").expect("the cluster is whole");
    assert_eq!(get(&mut isolated, "k").text(), "old");

    isolate_leader(&cluster);
    cluster.wait_leader(&[1, 2]);
    wait_for("a write without the old leader", || write_once(&mut other, "k", "new").ok());
    assert_eq!(cluster.leader_by(0).as_deref(), Some("host1"), "it does not know yet that it was deposed");

    for _ in 0..5 {
        for key in ["k", "absent"] {
            let answer = get(&mut isolated, &format!("{key}?timeout=50ms"));
            assert!(matches!(answer.status, 503 | 504), "a read without a majority: {answer:?}");
        }
    }
    assert_eq!(get(&mut isolated, "k?consistency=stale").text(), "old", "as asked for");
    // A read that waits is answered when the links are back, and then with what is true.
    let patient = Request::new("GET", "/v1/storage/key/k", &[], b"");
    let mut waiting = cluster.client(0);
    waiting.start(&patient).expect("send");
    cluster.relays().heal();
    let answer = waiting.finish(&patient).expect("an answer");
    assert_eq!((answer.status, answer.text().as_str()), (200, "new"));
}

// Nobody hears that there is nothing new from a node that cannot know.
#[test]
fn an_isolated_node_sends_its_followers_away() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("0.5").relayed());
    let leader = cluster.leader();
    let [isolated, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    let revision = put(&mut cluster.client(leader), "k", "old").etag().expect("a revision");
    let tag = format!("\"{revision}\"");
    let known = [("If-None-Match", tag.as_str())];
    let asks = [
        ("/v1/storage/key/k?wait=8s&timeout=1s", &known[..], 503),
        ("/v1/storage/keys?wait=8s&timeout=1s", &known[..], 503),
        ("/v1/storage/key/k?wait=5m", &known[..], 503),
        ("/v1/storage/key/k?watch", &[], 200),
        ("/v1/storage/keys?watch", &[("Accept", "application/x-ndjson")], 200),
    ];
    let followers = asks.map(|(target, headers, status)| {
        let request = Request::new("GET", target, headers, b"");
        let mut client = cluster.client(isolated);
        client.start(&request).expect("sent");
        (client, request, status)
    });
    // What was sent first is there as soon as this is answered.
    assert_eq!(get(&mut cluster.client(isolated), "k").text(), "old");
    cluster.relays().isolate(isolated);
    wait_for("a write of the others", || write_once(&mut cluster.client(other), "k", "new").ok());
    for (mut client, request, status) in followers {
        let answer = client.finish(&request).expect("an end in good order");
        assert_eq!(answer.status, status, "{answer:?}");
        assert!(!answer.text().contains("new"), "{answer:?}");
    }
    // An EventSource never comes back after an error.
    let mut client = cluster.client(isolated);
    let target = "/v1/storage/key/k?watch&timeout=100ms";
    assert_eq!(client.request("GET", target, &[], b"").expect("an answer").status, 503);
    let browser = [("Accept", "text/event-stream")];
    let answer = client.request("GET", target, &browser, b"").expect("an answer");
    assert_eq!((answer.status, answer.text().as_str()), (200, "retry: 1000\n\n"));
    assert!(answer.header("Content-Type").is_some_and(|name| name.starts_with("text/event-stream")));
    // Who is content with old answers is left alone.
    let stale = "/v1/storage/key/k?consistency=stale&wait=50ms";
    assert_eq!(client.request("GET", stale, &known, b"").expect("an answer").status, 304);
}

// What the isolated leader takes in is not acknowledged, and happens at most once.
#[test]
fn isolated_leader_acknowledges_no_write() {
    let mut cluster = cluster_with_a_slow_node();
    let mut isolated = cluster.client(0);
    write_once(&mut isolated, "k", "old").expect("the cluster is whole");
    isolate_leader(&cluster);
    let mut unknown = Vec::new();
    for number in 0..10 {
        let answer = put(&mut isolated, &format!("k{number}?timeout=50ms"), "from the isolated leader");
        assert!(matches!(answer.status, 503 | 504), "a write without a majority: {answer:?}");
        if answer.status == 504 {
            unknown.push(number);
        }
    }
    assert!(!unknown.is_empty(), "the leader has put writes into its log, so it cannot know");
    // This one waits until the links are back, and is done then: a pause, not an error.
    let patient = Request::new("PUT", "/v1/storage/key/patient", &[], b"done");
    let mut waiting = cluster.client(0);
    waiting.start(&patient).expect("send");
    cluster.wait_leader(&[1, 2]);
    let mut other = cluster.client(2);
    wait_for("a write without the old leader", || write_once(&mut other, "k", "new").ok());
    for number in 0..10 {
        assert_eq!(
            get(&mut other, &format!("k{number}")).status,
            204,
            "nobody but the isolated leader has it"
        );
    }
    cluster.relays().heal();
    let answer = waiting.finish(&patient).expect("an answer");
    assert_eq!(answer.status, 200, "{}", answer.text());
    cluster.wait_all_ready();
    for position in 0..3 {
        let mut client = cluster.client(position);
        assert_eq!(get(&mut client, "k").text(), "new");
        let patient = get(&mut client, "patient");
        assert_eq!((patient.text().as_str(), patient.etag()), ("done", answer.etag()));
        // Unknown means: there or not, but the same everywhere and for ever.
        for number in 0..10 {
            let value = get(&mut client, &format!("k{number}"));
            let first = get(&mut isolated, &format!("k{number}"));
            assert_eq!((value.status, value.etag()), (first.status, first.etag()), "k{number}");
            assert!(
                value.status == 204 || unknown.contains(&number),
                "503 means surely not applied: k{number}"
            );
        }
    }
}

// A node that cannot reach the leader, but everybody else, deposes nobody.
#[test]
fn broken_link_between_leader_and_one_follower_disturbs_nobody_else() {
    let (leader, bystander, cut_off) = (0, 1, 2);
    let mut cluster = Cluster::start_with(
        &ClusterOptions::new(3).wait_times(&[LONG_WAIT_TIME, LONG_WAIT_TIME, "0.3"]).relayed(),
    );
    make_leader(&cluster, leader);
    let term = |cluster: &Cluster| {
        let page = cluster.client(leader).request("GET", "/v1/cluster", &[], b"").expect("an answer");
        let page: serde_json::Value = serde_json::from_slice(&page.body).expect("JSON");
        page["term"].as_u64().expect("a term")
    };
    let before = term(&cluster);
    let writers = [leader, bystander]
        .map(|position| Writer::start(cluster.client_address(position), format!("w{position}")));
    wait_acknowledged(&writers, &[0, 0]);
    cluster.relays().separate(leader, cut_off);
    wait_for("the one that is cut off to stand for election", || {
        cluster.leader_by(cut_off).is_none().then_some(())
    });
    let so_far = [writers[0].acknowledged(), writers[1].acknowledged()];
    wait_acknowledged(&writers, &so_far);
    assert_eq!(term(&cluster), before, "nobody was elected");
    let mut client = cluster.client(cut_off);
    // It may have found a way around the broken link, but it does not say that the key is not there.
    let answer = get(&mut client, &format!("w0/{}?timeout=200ms", so_far[0] + 1));
    assert!(matches!(answer.status, 200 | 503 | 504), "{answer:?}");

    cluster.relays().heal();
    cluster.wait_all_ready();
    assert_eq!(cluster.leader(), leader);
    for writer in writers {
        let report = writer.stop();
        assert!(report.failed_writes.is_empty(), "{:?}", report.failed_writes);
        assert_all_there(&mut client, &report.acknowledged);
    }
}

// Connections that break and come back cost no error and double nothing.
#[test]
fn links_that_break_all_the_time_cost_no_error() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).relayed());
    let writers: Vec<Writer> = (0..3)
        .map(|position| Writer::start(cluster.client_address(position), format!("b{position}")))
        .collect();
    for round in 0..30 {
        std::thread::sleep(Duration::from_millis(50));
        cluster.relays().break_links(round % 3);
    }
    let so_far: Vec<usize> = writers.iter().map(Writer::acknowledged).collect();
    wait_acknowledged(&writers, &so_far);
    cluster.wait_all_ready();
    for (position, writer) in writers.into_iter().enumerate() {
        let report = writer.stop();
        assert!(report.failed_writes.is_empty(), "{:?}", report.failed_writes);
        assert_all_there(&mut cluster.client((position + 1) % 3), &report.acknowledged);
    }
}
