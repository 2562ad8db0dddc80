//! Starts and stops the stores that are compared.

use std::fs::File;
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use clap::ValueEnum;
use keva::common::secrets::certificate::{authority_pem, server_certificate};
use keva::common::secrets::{AccessFile, Secret};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::Options;
use super::delay_line::{Delay, DelayLine};
use super::etcd::EtcdClient;
use super::generator::{Keys, Kind, Outcome, Plan, run_with};
use super::protocol::Protocol;
use super::report::page_with;
use super::setup::addresses;
use super::transport::Credentials;
use super::writer::Writer;
use support::cluster::{Cluster, wait_for};
use support::launch;
use support::loopback::LoopbackAddress;

/// The secret of Keva's nodes. The certificate of etcd is derived from it too, so both stores have the same one.
const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// The empty table lets the harness read the status and the metrics without a token.
const GUARDED: &str = "secret_file = 'keva.secret'\n[anonymous]\n";
/// The clusters of tests get a longer timeout, unless their settings mention it.
pub const DEFAULT_LIMITS: &str = "[limits]\n# request_timeout has its default.\n";

/// How the nodes and the clients of a store are connected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Links {
    /// Directly, and without encryption.
    Plain,
    /// Clients use TLS, and the traffic between the nodes is encrypted. Keva's clients send a stored token.
    Encrypted,
    /// Without encryption, and with a [`DelayLine`] before each node's port for its peers.
    Slow(Delay),
}

impl Links {
    pub fn name(self) -> &'static str {
        match self {
            Links::Plain => "plain",
            Links::Encrypted => "TLS",
            Links::Slow(_) => "slow",
        }
    }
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
    /// Where the nodes listen for each other.
    pub peers: Vec<SocketAddr>,
    pub pids: Vec<u32>,
    program: PathBuf,
    /// The processes of another store.
    children: Vec<Child>,
    /// What starts each of them.
    launchers: Vec<Command>,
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
            peers: (0..cluster.len()).map(|position| cluster.peer_address(position)).collect(),
            pids,
            program: launch::program(),
            children: Vec::new(),
            launchers: Vec::new(),
            _resources: None,
            cluster: Some(cluster),
            credentials: None,
            delay_lines: Vec::new(),
        }
    }

    /// Starts three nodes of a Keva program.
    pub fn start_keva(program: &Path, links: Links, options: &Options) -> Store {
        Store::start_keva_nodes(3, program, links, options)
    }

    pub fn start_keva_nodes(count: usize, program: &Path, links: Links, options: &Options) -> Store {
        let access = if links == Links::Encrypted { GUARDED } else { "" };
        let settings = format!("{access}{DEFAULT_LIMITS}");
        let mut cluster = Cluster::create(&options.cluster_options(count, &settings));
        for position in 0..cluster.len() {
            cluster.node(position).set_program(program);
        }

        let mut delay_lines = Vec::new();
        match links {
            Links::Plain => {}
            Links::Encrypted => write_secret(cluster.directory()),
            Links::Slow(delay) => delay_lines = delay_peers(&mut cluster, delay),
        }
        cluster.start_all();

        let mut credentials = None;
        if links == Links::Encrypted {
            credentials = Some(Credentials::new(Protocol::Keva, &secret(), Some(add_token(&cluster))));
        }
        let mut store = Store::keva(cluster);
        store.program = program.to_owned();
        store.credentials = credentials;
        store.delay_lines = delay_lines;
        store
    }

    /// Starts the store's processes, and waits until each takes a write. Redis has only plain links.
    pub fn start(other: Other, links: Links, options: &Options) -> Store {
        let count = if other == Other::Redis { 1 } else { 3 };
        Store::start_nodes(count, other, links, options)
    }

    pub fn start_nodes(count: usize, other: Other, links: Links, options: &Options) -> Store {
        let (name, protocol) = match other {
            Other::Etcd => ("etcd", Protocol::Etcd),
            Other::Redis => ("Redis, one node", Protocol::Redis),
        };
        let program = other.program();
        let address = LoopbackAddress::take();
        let directory = tempfile::tempdir_in(&options.directory).expect("a scratch directory");
        let log_path = directory.path().join(format!("{program}.log"));
        let log = File::create(&log_path).expect("a log file");
        let at_port = |port| SocketAddr::from((address.ip(), port));
        let nodes = (0..count).map(|position| at_port(address.user_port(position))).collect();
        let peers = Vec::from_iter((0..count).map(|position| at_port(address.keva_port(position))));

        let mut credentials = None;
        let mut delay_lines = Vec::new();
        match links {
            Links::Plain => {}
            Links::Encrypted => {
                write_certificate(directory.path(), &address);
                credentials = Some(Credentials::new(protocol, &secret(), None));
            }
            Links::Slow(delay) => delay_lines.extend(peers.iter().map(|peer| DelayLine::start(*peer, delay))),
        }

        let launcher = |position: usize| {
            let mut command = Command::new(program);
            command
                .args(arguments(other, links, &address, position, count).split(' '))
                .env("SSL_CERT_FILE", "authority.pem")
                .current_dir(directory.path())
                .stdout(log.try_clone().expect("another handle of the log file"))
                .stderr(log.try_clone().expect("another handle of the log file"));
            command
        };
        let mut launchers: Vec<Command> = (0..count).map(launcher).collect();
        let children: Vec<Child> = launchers.iter_mut().map(spawn).collect();
        let mut store = Store {
            name,
            protocol,
            nodes,
            peers,
            pids: children.iter().map(Child::id).collect(),
            program: program.into(),
            children,
            launchers,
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
        if let Some(cluster) = &mut self.cluster
            && self.credentials.is_none()
        {
            return cluster.leader();
        }
        wait_for(&format!("{} to have a leader", self.name), || {
            self.nodes.iter().position(|node| self.is_leader(*node))
        })
    }

    pub fn is_leader(&self, node: SocketAddr) -> bool {
        if self.protocol == Protocol::Keva {
            self.metric(node, "keva_is_leader") == 1
        } else {
            EtcdClient::connect_with(node, self.credentials.as_ref()).is_leader()
        }
    }

    /// The highest index that a node knows to be committed. Not for Redis.
    pub fn commit_index(&self) -> u64 {
        if self.protocol == Protocol::Keva {
            return self.highest_metric("keva_commit_index");
        }
        self.nodes
            .iter()
            .map(|node| EtcdClient::connect(*node).commit_index())
            .max()
            .expect("a store has nodes")
    }

    /// The highest value that a node of Keva reports.
    pub fn highest_metric(&self, name: &str) -> u64 {
        self.nodes.iter().map(|node| self.metric(*node, name)).max().expect("a store has nodes")
    }

    fn metric(&self, node: SocketAddr, name: &str) -> u64 {
        let token = self.credentials.as_ref().and_then(|credentials| credentials.token.as_deref());
        page_with(node, token).value(name) as u64
    }

    /// Connects to a node as soon as it listens.
    pub fn writer(&self, position: usize) -> Writer {
        wait_for(&format!("{} to listen", self.name), || {
            Writer::connect(self.nodes[position], self.protocol, self.credentials.as_ref()).ok()
        })
    }

    /// The scratch directory of Keva's nodes.
    pub fn directory(&self) -> &Path {
        self.cluster.as_ref().expect("the store is Keva").directory()
    }

    /// The program of Keva's nodes as a client. Its endpoints are all nodes, beginning with the one at `first`.
    pub fn command(&self, first: usize) -> Command {
        let mut endpoints: Vec<String> = self.nodes.iter().map(ToString::to_string).collect();
        endpoints.rotate_left(first);
        let mut command = launch::command(&self.program);
        command.current_dir(self.directory()).env("KEVA_ENDPOINT", endpoints.join(","));
        if self.credentials.is_some() {
            command.env("KEVA_ACCESS_FILE", "bench.access");
        }
        command
    }

    pub fn signal(&self, position: usize, signal: Signal) {
        let pid = Pid::from_raw(self.pids[position].cast_signed()).expect("a process id is never 0");
        kill_process(pid, signal).expect("the node runs");
    }

    /// Kills a node and starts it again. It is not ready yet.
    pub fn restart(&mut self, position: usize) {
        if let Some(cluster) = &mut self.cluster {
            let node = cluster.node(position);
            node.kill();
            node.start();
            self.pids[position] = node.pid();
        } else {
            let child = &mut self.children[position];
            child.kill().and_then(|()| child.wait()).expect("the node ends");
            *child = spawn(&mut self.launchers[position]);
            self.pids[position] = child.id();
        }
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

fn spawn(command: &mut Command) -> Child {
    command.spawn().unwrap_or_else(|error| panic!("{}: {error}", command.get_program().display()))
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
    for (name, text) in
        [("node.pem", certificate), ("node.key", key), ("authority.pem", authority_pem(&secret()))]
    {
        std::fs::write(directory.join(name), text).expect("a file in the scratch directory");
    }
}

/// Stores a token that may write the keys of the load generator, and returns it.
fn add_token(cluster: &Cluster) -> String {
    let output = launch::keva()
        .args(["access", "add", "bench", "--write", "bench/", "--secret-file", "keva.secret", "--endpoint"])
        .arg(cluster.client_address(0).to_string())
        .current_dir(cluster.directory())
        .output()
        .expect("keva starts");
    assert!(output.status.success(), "keva access add: {}", String::from_utf8_lossy(&output.stderr));

    let file = AccessFile::read(&cluster.directory().join("bench.access")).expect("an access file");
    file.token.as_str().to_owned()
}

/// Gives each node a keva.toml in which the other nodes have the ports of their delay lines.
fn delay_peers(cluster: &mut Cluster, delay: Delay) -> Vec<DelayLine> {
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
    (0..cluster.len()).map(|position| DelayLine::start(cluster.peer_address(position), delay)).collect()
}

/// The command line of one node. Its files go to the current directory.
fn arguments(other: Other, links: Links, address: &LoopbackAddress, position: usize, count: usize) -> String {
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
        url(if matches!(links, Links::Slow(_)) { DelayLine::port(port) } else { port })
    };
    let for_clients = url(port);
    let for_peers = url(address.keva_port(position));
    let own = advertised(position);
    let all = Vec::from_iter((0..count).map(|other| format!("node{other}={}", advertised(other)))).join(",");

    let mut arguments = format!(
        "--name node{position} --listen-client-urls {for_clients} --advertise-client-urls {for_clients} \
         --listen-peer-urls {for_peers} --initial-advertise-peer-urls {own} --initial-cluster {all} \
         --quota-backend-bytes 8589934592"
    );
    if links == Links::Encrypted {
        // Not --peer-auto-tls: its curve, P-521, makes each new connection slow.
        arguments +=
            " --cert-file node.pem --key-file node.key --peer-cert-file node.pem --peer-key-file node.key";
    }
    arguments
}
