//! `GET /metrics` of real nodes: the format is valid, and the numbers reflect what happens.

use std::fs;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use keva::common::limits::SNAPSHOT_PART_BYTES_MAX;

use support::cluster::{Cluster, ClusterOptions, LONG_WAIT_TIME, wait_for, wait_until};
use support::http_client::{HttpClient, Request};
use support::metrics::Metrics;

/// The page must stay small enough to scrape often.
const PAGE_BYTES_MAX: usize = 16 << 10;

pub(crate) fn metrics(client: &mut HttpClient) -> Metrics {
    let answer = client.ask("GET", "/metrics", &[], b"");
    assert_eq!(answer.status, 200);
    assert_eq!(answer.header("Content-Type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    assert!(answer.body.len() < PAGE_BYTES_MAX, "{} bytes", answer.body.len());
    Metrics::parse(&String::from_utf8(answer.body).expect("the page is UTF-8"))
}

/// How much a sample has grown.
fn grown(before: &Metrics, after: &Metrics, name: &str) -> f64 {
    after.value(name) - before.value(name)
}

#[test]
fn numbers_follow_what_happens() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time(LONG_WAIT_TIME));
    let leader = cluster.leader();
    let mut client = cluster.client(leader);
    let before = wait_for("the connections of the start to be closed", || {
        Some(metrics(&mut client)).filter(|page| page.value("keva_client_connections") == 1.0)
    });
    let start = Instant::now();
    for number in 0..20 {
        let key = format!("/v1/storage/key/k{number}");
        assert_eq!(client.ask("PUT", &key, &[], &[b'v'; 1_000]).status, 200);
    }
    for _ in 0..3 {
        assert_eq!(client.ask("GET", "/v1/storage/key/a", &[], b"").status, 204);
    }
    for target in ["/nothing", "/v1/storage/key/a?missing=404"] {
        assert_eq!(client.ask("GET", target, &[], b"").status, 404);
    }
    // The first links are reconnected once the cluster has an ID. Their messages are sent again with a heartbeat.
    for follower in cluster.others(leader) {
        wait_until("a follower to have everything", || {
            let applied = metrics(&mut cluster.client(follower)).value("keva_applied_index");
            applied == before.value("keva_applied_index") + 20.0
        });
    }
    let after = metrics(&mut client);
    let grown = |name: &str| grown(&before, &after, name);
    // A request for metrics is counted after its response is written, so this includes the first one.
    assert_eq!(grown("keva_http_requests_total{class=\"2xx\"}"), 24.0);
    assert_eq!(grown("keva_http_requests_total{class=\"4xx\"}"), 2.0);
    assert_eq!(grown("keva_http_requests_total{class=\"5xx\"}"), 0.0);
    assert_eq!(grown("keva_key_request_duration_seconds_count{work=\"write\"}"), 20.0);
    assert_eq!(grown("keva_key_request_duration_seconds_count{work=\"read\"}"), 4.0);
    let writing = grown("keva_key_request_duration_seconds_sum{work=\"write\"}");
    assert!((0.0..start.elapsed().as_secs_f64()).contains(&writing), "{writing} s, one after the other");
    assert_eq!((grown("keva_keys"), grown("keva_term")), (20.0, 0.0));
    assert_eq!(grown("keva_data_bytes"), 20_050.0, "values of 1,000 bytes, and k0 to k19");
    assert_eq!((grown("keva_commit_index"), grown("keva_applied_index")), (20.0, 20.0));
    let written = grown("keva_log_written_bytes_total");
    assert!((20_000.0..24_000.0).contains(&written), "{written} bytes of entries");
    assert!((20_000.0..24_000.0).contains(&grown("keva_log_bytes")), "one snapshot is far away");
    assert!((20_000.0..30_000.0).contains(&grown("keva_client_received_bytes_total")));
    assert!(grown("keva_client_sent_bytes_total") > 4_000.0, "a page and the heads of all answers");
    assert!(grown("keva_peer_sent_bytes_total") > 40_000.0, "to two others");
    assert!(grown("keva_peer_received_bytes_total") > 500.0, "acknowledgements");
    let turns = grown("keva_turn_duration_seconds_count{snapshot=\"none\"}");
    assert!(turns >= 25.0, "one per request at least");
    // The others may acknowledge several writes during one sync of a slow disk.
    let syncs = grown("keva_sync_duration_seconds_count");
    assert!((1.0..=turns).contains(&syncs), "{syncs} in {turns} turns");
    assert!(grown("keva_sync_duration_seconds_sum") > 0.0);
    assert_eq!(after.value("keva_turn_duration_seconds_count{snapshot=\"making\"}"), 0.0);
    assert_eq!((after.value("keva_waiting_writes"), after.value("keva_waiting_reads")), (0.0, 0.0));
    assert_eq!((after.value("keva_client_connections"), after.value("keva_is_leader")), (1.0, 1.0));
    // The longest turn is at least as long as the mean, and in some bucket.
    let longest = after.value("keva_turn_seconds_max{snapshot=\"none\"}");
    let turns = "keva_turn_duration_seconds";
    let (sum, count) =
        (format!("{turns}_sum{{snapshot=\"none\"}}"), format!("{turns}_count{{snapshot=\"none\"}}"));
    assert!(longest >= after.value(&sum) / after.value(&count), "{longest} s");
    let end = after
        .buckets(turns, "snapshot=\"none\"")
        .into_iter()
        .find(|(_, below)| *below == after.value(&count));
    assert!(end.is_some_and(|(end, _)| longest <= end), "{longest} s is over {end:?}");
    for (name, value) in before.growing() {
        assert!(after.value(name) >= value, "{name} went back");
    }
}

#[test]
fn every_node_answers_for_itself() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let others = cluster.others(leader);
    let peer = |position: usize| format!("{{peer=\"host{}\"}}", position + 1);
    let of_leader = wait_for("both followers to have everything", || {
        let page = metrics(&mut cluster.client(leader));
        let lags = others.iter().map(|other| page.value(&format!("keva_peer_lag_entries{}", peer(*other))));
        (lags.sum::<f64>() == 0.0).then_some(page)
    });
    for other in &others {
        assert_eq!(of_leader.value(&format!("keva_peer_connected{}", peer(*other))), 1.0);
        let name = format!("keva_peer_match_index{}", peer(*other));
        assert_eq!(of_leader.value(&name), of_leader.value("keva_log_last_index"));
    }
    assert_eq!(
        of_leader.sample(&format!("keva_peer_connected{}", peer(leader))),
        None,
        "it is no peer of its own"
    );

    let follower = others[0];
    let page = metrics(&mut cluster.client(follower));
    assert_eq!((page.value("keva_is_leader"), page.value("keva_has_leader")), (0.0, 1.0));
    assert_eq!(page.sample(&format!("keva_peer_match_index{}", peer(leader))), None, "only a leader knows");
    let info =
        format!("keva_build_info{{version=\"{}\",node=\"host{}\"}}", env!("KEVA_VERSION"), follower + 1);
    assert_eq!(page.value(&info), 1.0);

    // The node is alone and has no leader.
    cluster.kill_at_once(&[leader, others[1]]);
    let mut client = cluster.client(follower);
    let page = wait_for("the node to find itself alone", || {
        let page = metrics(&mut client);
        (page.value("keva_has_leader") == 0.0).then_some(page)
    });
    assert_eq!(page.value(&format!("keva_peer_connected{}", peer(leader))), 0.0);
    let head = client.ask("HEAD", "/metrics", &[], b"");
    assert_eq!((head.status, head.body.len()), (200, 0));
    assert_eq!(client.ask("PUT", "/metrics", &[], b"x").status, 405);
}

/// Metrics of the disk, the process and the watchers.
#[test]
fn disk_process_and_watchers_are_measured() {
    let start = Instant::now();
    let mut cluster = Cluster::start(1);
    cluster.wait_all_ready();
    let mut watcher = cluster.client(0);
    let stream = Request::new("GET", "/v1/storage/key/k?watch", &[], b"");
    watcher.start(&stream).expect("the node takes it");
    let mut client = cluster.client(0);
    let page = wait_for("a watcher, and the connections of the start to be closed", || {
        let page = metrics(&mut client);
        (page.value("keva_watchers") == 1.0 && page.value("keva_client_connections") == 2.0).then_some(page)
    });
    let (free, size) = (page.value("keva_disk_free_bytes"), page.value("keva_disk_bytes"));
    assert!(0.0 < free && free <= size, "{free} of {size} bytes are free");
    let process = format!("/proc/{}/fd", cluster.node(0).pid());
    wait_until("as many descriptors as the system says", || {
        let (page, descriptors) = (metrics(&mut client), fs::read_dir(&process).expect("it runs").count());
        let is_same = page.value("process_open_fds") == descriptors as f64;
        is_same && page.value("process_max_fds") > descriptors as f64
    });
    let memory = page.value("process_resident_memory_bytes");
    assert!((1e6..1e9).contains(&memory) && memory <= page.value("process_virtual_memory_bytes"), "{memory}");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later than 1970").as_secs_f64();
    let age = now - page.value("process_start_time_seconds");
    assert!((-1.0..start.elapsed().as_secs_f64() + 1.0).contains(&age), "started {age} s ago");
    assert!(page.value("process_cpu_seconds_total") <= age + 1.0, "one thread at a time, but for the disk's");
}

/// The time in which the loop waits for events is not part of a turn.
#[test]
fn turns_do_not_count_the_wait() {
    const WAIT: Duration = Duration::from_millis(100);
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let mut spent = || {
        // The metrics do not yet include the turn that writes them.
        metrics(&mut client);
        metrics(&mut client).value("keva_turn_duration_seconds_sum{snapshot=\"none\"}")
    };
    wait_until("less time in turns than there was nothing to do", || {
        let before = spent();
        std::thread::sleep(WAIT);
        spent() - before < WAIT.as_secs_f64() / 2.0
    });
}

/// Turns that write a snapshot have their own label. A snapshot takes many turns, so clients are served in between.
#[test]
fn snapshots_are_measured() {
    let cluster = Cluster::start(1);
    let (mut client, mut number) = (cluster.client(0), 0);
    let page = wait_for("a snapshot", || {
        number += 1;
        let key = format!("/v1/storage/key/large/{number}");
        assert_eq!(client.ask("PUT", &key, &[], &vec![b'v'; 1_000_000]).status, 200);
        Some(metrics(&mut client)).filter(|page| page.value("keva_snapshot_index") > 0.0)
    });
    let (size, written) =
        (page.value("keva_snapshot_bytes"), page.value("keva_snapshot_written_bytes_total"));
    assert!(written >= size && size > 5_000_000.0, "{size} bytes");
    let turns = page.value("keva_turn_duration_seconds_count{snapshot=\"making\"}");
    assert!(turns * SNAPSHOT_PART_BYTES_MAX as f64 >= written, "{written} bytes in {turns} turns");
    assert!(page.value("keva_turn_seconds_max{snapshot=\"making\"}") > 0.0);
}
