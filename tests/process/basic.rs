//! Basic promises of real nodes: the first session of the original Keva, the largest value, and refusals to start.

use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::program::{read, write};
use support::cluster::{Cluster, ClusterOptions, report, wait_for};
use support::disks::wait_said;
use support::http_client::HttpClient;
use support::http_message::Answer;
use support::loopback::LoopbackAddress;
use support::node_process::NodeProcess;
use support::workload::write_once;

/// The configuration file of the original Keva's manual.
const ORIGINAL: &str = include_str!("../support/original.toml");
/// The response to a write, byte for byte as in the original Keva.
const DONE: &str = r#"{"done":"true"}"#;

fn get(client: &mut HttpClient, key: &str) -> Answer {
    client.ask("GET", &format!("/v1/storage/key/{key}"), &[], b"")
}

fn put(client: &mut HttpClient, key: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
    client.ask("PUT", &format!("/v1/storage/key/{key}"), headers, body)
}

/// Reserves the ports of the original configuration against other runs of this test. `None` if they cannot be used.
fn take_original_ports() -> Option<TcpListener> {
    let guard = wait_for("another run of this test to end", || TcpListener::bind(("127.0.0.1", 7_099)).ok());
    for port in [370, 371, 372, 380, 381, 382] {
        if let Err(error) = TcpListener::bind(("127.0.0.1", port)) {
            report(&format!(
                "SKIPPED original_walkthrough_works_verbatim: port {port} of localhost: {error}"
            ));
            return None;
        }
    }
    Some(guard)
}

#[test]
fn original_walkthrough_works_verbatim() {
    let Some(_guard) = take_original_ports() else { return };
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("scratch directory");
    let config_file = directory.path().join("keva.toml");
    write(&config_file, ORIGINAL);
    let node = |name: &str, workdir: &str| {
        let workdir = directory.path().join(workdir);
        std::fs::create_dir(&workdir).expect("make the working directory");
        let mut node = NodeProcess::new(name, &config_file, &workdir, &directory.path().join(name));
        node.start();
        node
    };
    // "At least two out of the three instances".
    let mut nodes = [node("host1", "workdir1"), node("host2", "workdir2")];
    let client = |port: u16| {
        let address =
            ("localhost", port).to_socket_addrs().expect("localhost").find(std::net::SocketAddr::is_ipv4);
        HttpClient::new(address.expect("localhost has an IPv4 address"))
    };
    let (mut first, mut second) = (client(380), client(381));
    for client in [&mut first, &mut second] {
        wait_for("both nodes to be ready", || {
            nodes.iter_mut().for_each(NodeProcess::assert_running);
            client.request("GET", "/readyz", &[], b"").ok().filter(|answer| answer.status == 200)
        });
    }

    let target = "/v1/storage/key/greeting";
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let answer = first.ask("POST", target, &form, br#"{"hello":"world"}"#);
    assert_eq!((answer.status, answer.text().as_str()), (200, DONE));
    let answer = second.ask("GET", target, &[], b"");
    assert_eq!((answer.status, answer.text().as_str()), (200, r#"{"hello":"world"}"#));
    let answer = second.ask("DELETE", target, &[], b"");
    assert_eq!((answer.status, answer.text().as_str()), (200, DONE));
    let answer = first.ask("GET", target, &[], b"");
    assert_eq!((answer.status, answer.body.len()), (204, 0));
    let answer = first.ask("DELETE", target, &[], b"");
    assert_eq!((answer.status, answer.text().as_str()), (200, DONE), "deleting an absent key is no error");
}

/// Pseudo-random bytes, the same in every run.
fn noise(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(42).fill(&mut bytes);
    bytes
}

#[test]
fn largest_value_is_replicated_and_a_larger_one_is_refused() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let followers = cluster.others(leader);
    let value = noise(1 << 20);
    let mut first = cluster.client(followers[0]);
    let mut second = cluster.client(followers[1]);
    assert_eq!(put(&mut first, "large", &[], &value).status, 200);
    let read = get(&mut second, "large");
    assert_eq!(read.status, 200);
    assert!(read.body == value, "1 MiB through one follower comes back from the other one as it was");
    assert_eq!(read.header("Content-Type"), Some("application/octet-stream"));

    let answer = put(&mut first, "large", &[], &noise((1 << 20) + 1));
    assert_eq!(answer.status, 413, "{}", answer.text());
    assert!(get(&mut first, "large").body == value, "what was refused has changed nothing");
    assert_eq!(put(&mut first, "empty", &[], b"").status, 200);
    let empty = get(&mut second, "empty");
    assert_eq!((empty.status, empty.body.len()), (200, 0), "empty is not absent");
}

/// Starts a node that must refuse to run, and returns its log.
fn refusal(node: &mut NodeProcess) -> String {
    let before = node.log_length();
    node.start();
    let status = node.wait_exit();
    let said = node.log_since(before);
    assert_eq!(status.code(), Some(2), "refused to start, with: {said}");
    said
}

#[test]
fn second_process_on_a_directory_is_refused_with_the_holders_pid() {
    let mut cluster = Cluster::start(1);
    let config_file = cluster.directory().join("keva.toml");
    let log_file = cluster.directory().join("second.log");
    let directory = cluster.node(0).working_directory().to_owned();
    let mut second = NodeProcess::new("host1", &config_file, &directory, &log_file);
    let said = refusal(&mut second);
    let holder = cluster.node(0).pid().to_string();
    assert!(said.contains(&holder), "names the process that holds the directory, {holder}: {said}");
    assert_eq!(put(&mut cluster.client(0), "still", &[], b"here").status, 200);
}

#[test]
fn foreign_data_is_refused() {
    let mut cluster = Cluster::create(&ClusterOptions::new(3));
    let own_config = named_cluster(&cluster, "home");
    (0..3).for_each(|node| cluster.node(node).set_config_file(&own_config));
    cluster.start_all();
    let first = cluster.node(0).working_directory().to_owned();
    cluster.kill_at_once(&[0, 1, 2]);

    // host2 on the directory of host1.
    let own = cluster.node(1).working_directory().to_owned();
    cluster.node(1).set_working_directory(&first);
    let said = refusal(cluster.node(1));
    assert!(said.contains("host1") && said.contains("host2"), "names both nodes: {said}");
    cluster.node(1).set_working_directory(&own);

    // host1 on its own directory, but as a member of another cluster.
    let other_config = named_cluster(&cluster, "another");
    cluster.node(0).set_config_file(&other_config);
    let said = refusal(cluster.node(0));
    assert!(said.contains("'home'") && said.contains("'another'"), "names both clusters: {said}");

    cluster.node(0).set_config_file(&own_config);
    cluster.start_all();
}

#[test]
fn node_of_another_cluster_is_not_let_in() {
    let mut cluster = Cluster::create(&ClusterOptions::new(3));
    let other = named_cluster(&cluster, "another");
    cluster.node(2).set_config_file(&other);
    for position in 0..3 {
        cluster.node(position).start();
    }
    cluster.wait_ready(0);
    cluster.wait_ready(1);
    write_once(&mut cluster.client(0), "secret", "of the first cluster")
        .expect("two of three nodes are a quorum");
    let mut stranger = cluster.client(2);
    wait_for("the stranger to take connections", || stranger.request("GET", "/livez", &[], b"").ok());
    // This is long enough for many attempts to connect.
    let answer = get(&mut stranger, "secret?timeout=2s");
    assert!(matches!(answer.status, 503 | 504), "{answer:?}");
    assert_eq!(get(&mut stranger, "secret?consistency=stale").status, 503, "it is not a member");
    let status = stranger.ask("GET", "/v1/cluster", &[], b"").text();
    assert!(status.contains("\"last\": 0,") && status.contains("\"standing\": \"new\""), "{status}");
    wait_said(&mut cluster, 2, 0, &["WARN", "called 'another'"]);
}

/// Writes a copy of keva.toml with this cluster name, and returns its path.
fn named_cluster(cluster: &Cluster, name: &str) -> std::path::PathBuf {
    let text = read(cluster.directory().join("keva.toml"));
    let copy = cluster.directory().join(format!("{name}.toml"));
    write(&copy, format!("cluster = '{name}'\n{text}"));
    copy
}

#[test]
fn loopback_nodes_cannot_be_reached_from_outside() {
    let mut cluster = Cluster::start(1);
    // Another loopback address stands in for an external one.
    let outside = LoopbackAddress::take();
    for address in [cluster.client_address(0), cluster.peer_address(0)] {
        TcpStream::connect(address).expect("reachable on its own address");
        let elsewhere =
            TcpStream::connect_timeout(&(outside.ip(), address.port()).into(), Duration::from_secs(1));
        assert!(elsewhere.is_err(), "port {} is open on all interfaces", address.port());
    }
    cluster.node(0).assert_running();
}

// A write is applied even if its client disconnects.
#[test]
fn client_that_leaves_does_not_cancel_its_write() {
    let cluster = Cluster::start(3);
    for position in 0..3 {
        let key = format!("left-{position}");
        let request =
            support::http_client::Request::new("PUT", &format!("/v1/storage/key/{key}"), &[], b"anyway");
        let mut leaving = cluster.client(position);
        leaving.start(&request).expect("send");
        leaving.close();
        let mut other = cluster.client((position + 1) % 3);
        wait_for("the write to be done", || {
            Some(get(&mut other, &key)).filter(|answer| answer.text() == "anyway")
        });
    }
}
