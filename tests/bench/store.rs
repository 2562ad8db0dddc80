//! Starts and stops the stores that are compared.

use std::fs::File;
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use clap::ValueEnum;
use keva::secrets::certificate::server_certificate;
use keva::secrets::{AccessFile, Secret};
use tempfile::TempDir;

use super::Options;
use super::delay_line::DelayLine;
use super::etcd::EtcdClient;
use super::generator::{Keys, Kind, Outcome, Plan, run_with};
use super::protocol::Protocol;
use super::report::page;
use super::setup::addresses;
use super::transport::Credentials;
use support::cluster::{Cluster, wait_for};
use support::loopback::LoopbackAddress;
use support::node_process::NodeProcess;

/// The secret of Keva's nodes. The certificate of etcd is derived from it too, so both stores have the same one.
const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// The empty table makes nodes on a loopback address ask for tokens.
const GUARDED: &str = "secret_file = 'keva.secret'\n[anonymous]\n";

/// How the nodes and the clients of a store are connected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Links {
    /// Directly, and without encryption.
    Plain,
    /// Clients use TLS, and the traffic between the nodes is encrypted. Keva's clients send a stored token.
    Encrypted,
    /// Without encryption, and with a [`DelayLine`] before each node's port for its peers.
    Slow,
}

/// A store to compare with.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Other {
    /// Three nodes with the default settings, but for a larger quota: they keep every revision.
    Etcd,
    /// One node, not replicated, that syncs each write.
    Redis,
}

impl Other {
    fn program(self) -> &'static str {
        match self {
            Other::Etcd => "etcd",
            Other::Redis => "redis-server",
        }
    }

    /// The installed version, in a line.
    pub fn version(self) -> String {
        let program = self.program();
        let output = Command::new(program).arg("--version").output();
        let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
        String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or(program).to_owned()
    }
}

/// A store that runs until it is dropped.
pub struct Store {
    pub name: &'static str,
    pub protocol: Protocol,
    pub nodes: Vec<SocketAddr>,
    pub pids: Vec<u32>,
    /// The processes of another store.
    children: Vec<Child>,
    /// What these processes use.
    _resources: Option<(TempDir, LoopbackAddress)>,
    /// Keva's processes.
    cluster: Option<Cluster>,
    /// Set if clients use TLS.
    credentials: Option<Credentials>,
    delay_lines: Vec<DelayLine>,
}

impl Store {
    /// Takes over a cluster that runs.
    pub fn keva(mut cluster: Cluster) -> Store {
        let pids = (0..cluster.len()).map(|position| cluster.node(position).pid()).collect();
        Store {
            name: "Keva",
            protocol: Protocol::Keva,
            nodes: addresses(&cluster),
            pids,
            children: Vec::new(),
            _resources: None,
            cluster: Some(cluster),
            credentials: None,
            delay_lines: Vec::new(),
        }
    }

    /// Starts three nodes of a Keva program.
    pub fn start_keva(program: &Path, links: Links, options: &Options) -> Store {
        let settings = if links == Links::Encrypted { GUARDED } else { "" };
        let mut cluster = Cluster::create(&options.cluster_options(3, settings));
        for position in 0..cluster.len() {
            cluster.node(position).set_program(program);
        }

        let mut delay_lines = Vec::new();
        match links {
            Links::Plain => {}
            Links::Encrypted => write_secret(cluster.directory()),
            Links::Slow => delay_lines = delay_peers(&mut cluster),
        }
        cluster.start_all();

        let mut credentials = None;
        if links == Links::Encrypted {
            credentials = Some(Credentials::new(Protocol::Keva, &secret(), Some(add_token(&cluster))));
        }
        let mut store = Store::keva(cluster);
        store.credentials = credentials;
        store.delay_lines = delay_lines;
        store
    }

    /// Starts the store's processes, and waits until each takes a write. Redis has only plain links.
    pub fn start(other: Other, links: Links, options: &Options) -> Store {
        let (name, protocol, count) = match other {
            Other::Etcd => ("etcd", Protocol::Etcd, 3),
            Other::Redis => ("Redis, one node", Protocol::Redis, 1),
        };
        let program = other.program();
        let address = LoopbackAddress::take();
        let directory = tempfile::tempdir_in(&options.directory).expect("a scratch directory");
        let log_path = directory.path().join(format!("{program}.log"));
        let log = File::create(&log_path).expect("a log file");

        let mut credentials = None;
        let mut delay_lines = Vec::new();
        match links {
            Links::Plain => {}
            Links::Encrypted => {
                write_certificate(directory.path(), &address);
                credentials = Some(Credentials::new(protocol, &secret(), None));
            }
            Links::Slow => {
                let peers = (0..count).map(|position| (address.ip(), address.keva_port(position)).into());
                delay_lines = peers.map(DelayLine::start).collect();
            }
        }

        let spawn = |position: usize| {
            Command::new(program)
                .args(arguments(other, links, &address, position).split(' '))
                .current_dir(directory.path())
                .stdout(log.try_clone().expect("another handle of the log file"))
                .stderr(log.try_clone().expect("another handle of the log file"))
                .spawn()
                .unwrap_or_else(|error| panic!("{program}: {error}"))
        };
        let children: Vec<Child> = (0..count).map(spawn).collect();
        let pids = children.iter().map(Child::id).collect();
        let nodes = (0..count)
            .map(|position| SocketAddr::from((address.ip(), address.user_port(position))))
            .collect();
        let mut store = Store {
            name,
            protocol,
            nodes,
            pids,
            children,
            _resources: Some((directory, address)),
            cluster: None,
            credentials,
            delay_lines,
        };
        store.wait_for_writes(&log_path);
        store
    }

    fn wait_for_writes(&mut self, log_path: &Path) {
        let name = self.name;
        let count = self.nodes.len();
        let plan = Plan {
            nodes: self.nodes.clone(),
            connections: count,
            kind: Kind::Write,
            keys: Keys::Each(count),
            value_bytes: 1,
            duration: Duration::MAX,
        };
        wait_for(&format!("{name} takes writes"), || {
            let has_ended = self.children.iter_mut().any(|child| !matches!(child.try_wait(), Ok(None)));
            assert!(
                !has_ended,
                "{name} has ended:\n{}",
                std::fs::read_to_string(log_path).unwrap_or_default()
            );
            let outcome = run_with(self.protocol, self.credentials.as_ref(), &plan);
            outcome.ok().filter(|outcome| outcome.refused.is_empty())
        });
    }

    /// Runs a plan in which every request must succeed.
    pub fn run(&self, plan: &Plan) -> Outcome {
        let outcome = run_with(self.protocol, self.credentials.as_ref(), plan);
        let outcome = outcome.unwrap_or_else(|error| panic!("{}: {error}", self.name));
        assert!(outcome.refused.is_empty(), "{} has refused requests: {:?}", self.name, outcome.refused);
        outcome
    }

    /// The position of the leader. Not for Redis.
    pub fn leader(&mut self) -> usize {
        if let Some(cluster) = &mut self.cluster {
            return cluster.leader();
        }
        wait_for("etcd to have a leader", || {
            self.nodes.iter().position(|node| EtcdClient::connect(*node).is_leader())
        })
    }

    /// The highest index that a node knows to be committed. Not for Redis.
    pub fn commit_index(&self) -> u64 {
        let index_of = |node: &SocketAddr| {
            if self.protocol == Protocol::Keva {
                page(*node).value("keva_commit_index") as u64
            } else {
                EtcdClient::connect(*node).commit_index()
            }
        };
        self.nodes.iter().map(index_of).max().expect("a store has nodes")
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        for child in &mut self.children {
            // It may have ended by itself.
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

fn secret() -> Secret {
    Secret::parse(SECRET).expect("a secret")
}

fn write_secret(directory: &Path) {
    let mut options = File::options();
    let file = options.write(true).create_new(true).mode(0o600).open(directory.join("keva.secret"));
    file.and_then(|mut file| file.write_all(SECRET.as_bytes())).expect("a file in the scratch directory");
}

fn write_certificate(directory: &Path, address: &LoopbackAddress) {
    let (certificate, key) = server_certificate(&secret(), vec![address.ip().to_string()]);
    for (name, text) in [("node.pem", certificate), ("node.key", key)] {
        std::fs::write(directory.join(name), text).expect("a file in the scratch directory");
    }
}

/// Stores a token that may write the keys of the load generator, and returns it.
fn add_token(cluster: &Cluster) -> String {
    let output = Command::new(NodeProcess::program())
        .args(["access", "add", "bench", "--write", "bench/", "--secret-file", "keva.secret", "--endpoint"])
        .arg(cluster.client_address(0).to_string())
        .env_remove("KEVA_ACCESS_FILE")
        .current_dir(cluster.directory())
        .output()
        .expect("keva starts");
    assert!(output.status.success(), "keva access add: {}", String::from_utf8_lossy(&output.stderr));

    let file = AccessFile::read(&cluster.directory().join("bench.access")).expect("an access file");
    file.token.as_str().to_owned()
}

/// Gives each node a keva.toml in which the other nodes have the ports of their delay lines.
fn delay_peers(cluster: &mut Cluster) -> Vec<DelayLine> {
    let shared = std::fs::read_to_string(cluster.directory().join("keva.toml")).expect("the cluster has one");
    for position in 0..cluster.len() {
        let mut text = shared.clone();
        for other in cluster.others(position) {
            let port = cluster.peer_address(other).port();
            text = text.replace(&format!("'{port}'"), &format!("'{}'", DelayLine::port(port)));
        }
        let file = cluster.directory().join(format!("keva{position}.toml"));
        std::fs::write(&file, text).expect("a file in the scratch directory");
        cluster.node(position).set_config_file(&file);
    }
    (0..cluster.len()).map(|position| DelayLine::start(cluster.peer_address(position))).collect()
}

/// The command line of one node. Its files go to the current directory.
fn arguments(other: Other, links: Links, address: &LoopbackAddress, position: usize) -> String {
    let (ip, port) = (address.ip(), address.user_port(position));
    if other == Other::Redis {
        return format!(
            "--bind {ip} --port {port} --protected-mode no --appendonly yes --appendfsync always"
        );
    }

    let scheme = if links == Links::Encrypted { "https" } else { "http" };
    let url = |port: u16| format!("{scheme}://{ip}:{port}");
    let advertised = |position: usize| {
        let port = address.keva_port(position);
        url(if links == Links::Slow { DelayLine::port(port) } else { port })
    };
    let for_clients = url(port);
    let for_peers = url(address.keva_port(position));
    let own = advertised(position);
    let all = [0, 1, 2].map(|other| format!("node{other}={}", advertised(other))).join(",");

    let mut arguments = format!(
        "--name node{position} --listen-client-urls {for_clients} --advertise-client-urls {for_clients} \
         --listen-peer-urls {for_peers} --initial-advertise-peer-urls {own} --initial-cluster {all} \
         --quota-backend-bytes 8589934592"
    );
    if links == Links::Encrypted {
        arguments += " --cert-file node.pem --key-file node.key --peer-auto-tls";
    }
    arguments
}
