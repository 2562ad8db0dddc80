//! One cluster of an amd64, an arm64 and an armhf node. `scripts/check.sh arm` builds the static programs for ARM, and
//! names them in `KEVA_ARM64_BIN` and `KEVA_ARMHF_BIN`. qemu-user runs them.

use std::path::PathBuf;
use std::time::Duration;

use super::fault::FaultKind;
use super::options::Options;
use super::run::Series;
use super::tally::Tally;
use support::cluster::{Cluster, ClusterOptions, report, wait_until};
use support::disks::{SMALL_FILES, get, stop, write_some};
use support::failover::make_leader;
use support::launch;
use support::node_process::NodeProcess;
use support::states::{state_hashes, take_snapshots};
use support::workload::Acknowledged;

/// The nodes share a secret, and clients need not show a token.
const SETTINGS: &str = "secret_file = 'keva.secret'\n[anonymous]\nwrite = ['']\n";
const NODES: [usize; 3] = [0, 1, 2];
/// Emulated nodes are slow.
const WAIT_TIME_MS: u64 = 2_000;
/// The rounds of kills take at least this long, without the comparisons between them.
const KILL_TIME: Duration = Duration::from_secs(180);
/// Keys that are written before a snapshot, and as many after it.
const KEY_COUNT: usize = 20;

/// The program for one architecture.
struct Program {
    architecture: &'static str,
    emulator: Option<&'static str>,
    path: PathBuf,
}

impl Program {
    fn all() -> [Program; 3] {
        [
            Program { architecture: "amd64", emulator: None, path: launch::program() },
            Program::emulated("arm64", "qemu-aarch64", "KEVA_ARM64_BIN"),
            Program::emulated("armhf", "qemu-arm", "KEVA_ARMHF_BIN"),
        ]
    }

    fn emulated(architecture: &'static str, emulator: &'static str, variable: &str) -> Program {
        let path = std::env::var_os(variable).unwrap_or_else(|| panic!("{variable} must name a program"));
        Program { architecture, emulator: Some(emulator), path: path.into() }
    }

    /// The node runs this program from its next start on.
    fn install(&self, node: &mut NodeProcess) {
        node.set_program(&self.path);
        node.set_launcher(self.emulator.into_iter().map(String::from).collect());
    }

    /// Runs a command that must succeed in the cluster's directory, and returns its output.
    fn run(&self, cluster: &Cluster, line: &str) -> String {
        let mut command = launch::command("env");
        command.args(self.emulator).arg(&self.path).args(line.split(' '));
        let output = command.current_dir(cluster.directory()).output().expect("it starts");
        assert!(output.status.success(), "keva {line}, on {}: {output:?}", self.architecture);
        String::from_utf8(output.stdout).expect("it prints text")
    }
}

#[test]
#[ignore = "scripts/check.sh arm builds the programs"]
fn three_architectures_form_one_cluster() {
    let options = Options {
        nodes: NODES.len(),
        rounds_min: NODES.len() as u64,
        duration: KILL_TIME,
        seed: 1,
        faults: vec![FaultKind::Kill],
        wait_time_ms: Some(WAIT_TIME_MS),
        directory: PathBuf::from(env!("CARGO_TARGET_TMPDIR")),
    };
    let mut programs = Program::all();
    let mut series = Series::new(&options, start_cluster(&programs));
    run_commands_over_tls(&series.cluster, &programs);

    let mut total = Tally::default();
    while total.rounds < options.rounds_min || total.time < options.duration {
        make_leader(&series.cluster, total.rounds as usize % NODES.len());
        series.round(total.rounds, &mut total);
        compare_states(&mut series.cluster);
    }

    for _ in 1..programs.len() {
        programs.rotate_left(1);
        exchange_directories(&mut series.cluster, &programs);
        compare_states(&mut series.cluster);
    }
    series.read_everything_again(&mut total);

    report(&format!("total: {total}"));
    assert!(total.kills > 0, "there were no faults: {total}");
    assert!(total.operations > super::run::OPERATIONS_MIN, "hardly anything has happened: {total}");
}

fn start_cluster(programs: &[Program; 3]) -> Cluster {
    let settings = format!("{SETTINGS}{SMALL_FILES}");
    let wait_time = format!("'{WAIT_TIME_MS}ms'");
    let options = ClusterOptions::new(NODES.len()).relayed().settings(&settings).wait_time(&wait_time);
    let mut cluster = Cluster::create(&options);
    programs[0].run(&cluster, "secret keva.secret");
    for (node, program) in programs.iter().enumerate() {
        program.install(cluster.node(node));
    }
    cluster.start_all();
    cluster
}

/// Each program is a client of each node. It derives the token and the node's public key from the secret.
fn run_commands_over_tls(cluster: &Cluster, programs: &[Program; 3]) {
    for program in programs {
        for node in NODES {
            let name = format!("{}-{node}", program.architecture);
            let endpoint = format!("--endpoint https://{} --timeout 4m", cluster.client_address(node));
            program
                .run(cluster, &format!("access add root {name}.access --secret-file keva.secret {endpoint}"));

            let access = format!("--access-file {name}.access {endpoint}");
            program.run(cluster, &format!("put tls {name} {access}"));
            assert_eq!(program.run(cluster, &format!("get tls {access}")).trim_end(), name);
        }
    }
}

/// Kills all nodes, compares the states that their programs have computed, and starts them again.
fn compare_states(cluster: &mut Cluster) {
    take_snapshots(cluster);
    cluster.wait_all_ready();
    cluster.kill_at_once(&NODES);

    let hashes = state_hashes(cluster);
    report(&format!("state hashes: {hashes:016x?}"));
    assert_eq!(hashes, [hashes[0]; NODES.len()]);
    cluster.start_all();
}

/// Each node gets its program in `programs`, and must find the keys of its snapshot and of its log.
fn exchange_directories(cluster: &mut Cluster, programs: &[Program; 3]) {
    let prefix = programs[0].architecture;
    let mut writes = Vec::new();
    write_some(&mut cluster.client(0), &format!("{prefix}/snapshot"), KEY_COUNT, &mut writes);
    take_snapshots(cluster);
    write_some(&mut cluster.client(0), &format!("{prefix}/log"), KEY_COUNT, &mut writes);
    cluster.wait_all_ready();
    for node in NODES {
        stop(cluster, node);
    }

    // One at a time, so that no node can get from another one what it fails to read.
    for (node, program) in programs.iter().enumerate() {
        program.install(cluster.node(node));
        cluster.node(node).start();
        assert_node_has(cluster, node, &writes);
        stop(cluster, node);
        report(&format!("{} has read the directory of host{}", program.architecture, node + 1));
    }
    cluster.start_all();
}

fn assert_node_has(cluster: &mut Cluster, node: usize, writes: &[Acknowledged]) {
    let target = |write: &Acknowledged| format!("/v1/storage/key/{}?consistency=stale", write.key);
    let last_write = writes.last().expect("there are writes");
    let mut client = cluster.client(node);
    wait_until("the node to apply its log", || {
        cluster.node(node).assert_running();
        let answer = client.request("GET", &target(last_write), &[], b"");
        answer.is_ok_and(|answer| answer.status == 200)
    });

    for write in writes {
        let answer = get(&mut client, &target(write));
        assert_eq!(answer.text(), write.value, "{}", write.key);
        assert_eq!(answer.etag(), Some(write.revision), "{}", write.key);
    }
}
