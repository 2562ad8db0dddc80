//! The clients of `keva help clients`, taken from that page: over TLS, with a token, and while the leader is killed.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::admin::access::{bearer, start, succeed};
use crate::manual::readme::{block_with, blocks};
use crate::program::{outcome, write};
use support::cluster::{Cluster, ClusterOptions, LONG_WAIT_TIME, report, wait_until};
use support::launch;

/// Additions before the leader is killed, and as many after that.
const ADDITIONS: u64 = 5;

struct Language {
    interpreter: &'static str,
    /// The info string of its blocks on the page.
    /// Arguments with which the interpreter fails if it is too old for the client.
    version_check: [&'static str; 2],
    fence: &'static str,
    extension: &'static str,
    driver: &'static str,
}

#[test]
fn the_client_for_python_writes_once_while_the_leader_is_killed() {
    let driver = include_str!("clients/drive.py");
    let version_check = ["-c", "import sys; sys.exit(sys.version_info < (3, 11))"];
    check_client(&Language {
        interpreter: "python3",
        version_check,
        fence: "python",
        extension: "py",
        driver,
    });
}

#[test]
fn the_client_for_node_writes_once_while_the_leader_is_killed() {
    let driver = include_str!("clients/drive.mjs");
    let version_check = ["-e", "process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)"];
    check_client(&Language { interpreter: "node", version_check, fence: "js", extension: "mjs", driver });
}

fn check_client(language: &Language) {
    let interpreter = language.interpreter;
    let probe = Command::new(interpreter).args(language.version_check).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return report(&format!(
            "SKIPPED: {interpreter} is missing or too old, and its client was NOT tried; install it"
        ));
    }

    let mut cluster = start(ClusterOptions::new(3).wait_time(LONG_WAIT_TIME));
    prepare_directory(&cluster);
    kill_leader_during_a_write(&mut cluster, language);
    run_example(&cluster, language);
}

/// Writes the clients, the token and the CA certificate into the cluster's directory.
fn prepare_directory(cluster: &Cluster) {
    succeed(cluster, "access add web --write app/");
    let directory = cluster.directory();
    let script = blocks("sh clients").concat().join("\n");
    let mut shell = launch::command("sh");
    shell.args(["-ec", &script]).current_dir(directory);
    assert_eq!(outcome(&mut shell), (0, String::new(), String::new()));
}

/// The command that runs `source` as the file `name`, beside the client.
fn program(directory: &Path, language: &Language, name: &str, source: &str) -> Command {
    let file = format!("{name}.{}", language.extension);
    write(directory.join(&file), source);
    let mut command = launch::command(language.interpreter);
    command.arg(file).current_dir(directory).env_remove("KEVA_ENDPOINT");
    command
}

fn url(cluster: &Cluster, node: usize) -> String {
    format!("https://{}", cluster.client_address(node))
}

/// The index of the last entry in a node's log.
fn last_index(cluster: &Cluster, node: usize) -> u64 {
    let token = bearer(cluster, "web.access");
    let answer = cluster.client(node).ask("GET", "/v1/cluster", &[("Authorization", &token)], b"");
    let page: serde_json::Value = serde_json::from_str(&answer.text()).expect("the status is JSON");
    page["last"].as_u64().expect("the status has the last index")
}

/// The leader sends a write to the paused followers, and dies before it can answer. The followers commit that write, so
/// the client's next attempt would add a second time if it had no idempotency key.
fn kill_leader_during_a_write(cluster: &mut Cluster, language: &Language) {
    let leader = cluster.leader();
    let followers = cluster.others(leader);
    let mut command = program(cluster.directory(), language, "drive", language.driver);
    command.args([leader, followers[0], followers[1]].map(|node| url(cluster, node)));
    let mut driver = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut orders = driver.stdin.take().expect("it is a pipe");
    let output = BufReader::new(driver.stdout.take().expect("it is a pipe"));
    let mut sums = output.lines().map(|line| line.expect("text").parse::<u64>().expect("a sum"));

    let batch = "\n".repeat(ADDITIONS as usize);
    orders.write_all(batch.as_bytes()).expect("the driver reads");
    let mut seen: Vec<u64> = sums.by_ref().take(ADDITIONS as usize).collect();
    assert_eq!(seen.len() as u64, ADDITIONS, "the driver has failed");

    for follower in &followers {
        cluster.node(*follower).pause();
    }
    let before = last_index(cluster, leader);
    orders.write_all(batch.as_bytes()).expect("the driver reads");
    drop(orders);
    wait_until("the write to reach the leader's log", || last_index(cluster, leader) > before);
    cluster.node(leader).kill();
    for follower in &followers {
        cluster.node(*follower).resume();
    }

    seen.extend(sums);
    assert!(driver.wait().expect("it is a child").success());
    assert_eq!(seen, Vec::from_iter(1..=2 * ADDITIONS), "each addition takes effect exactly once");
    let stored = succeed(cluster, "get app/counter --access-file web.access");
    assert_eq!(stored.trim(), (2 * ADDITIONS).to_string());
}

/// Runs the page's example, while one node is down.
fn run_example(cluster: &Cluster, language: &Language) {
    let name = format!(" example.{}", language.extension);
    let mut source = block_with(language.fence, &name).join("\n");
    for node in 0..cluster.len() {
        source = source.replace(&format!("https://host{}:8380", node + 1), &url(cluster, node));
    }

    let mut example = program(cluster.directory(), language, "example", &source);
    assert_eq!(outcome(&mut example), (0, "1\n".into(), String::new()));
    assert_eq!(succeed(cluster, "get app/visits/last --access-file web.access").trim(), "anna");
}
