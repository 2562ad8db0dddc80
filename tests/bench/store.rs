//! Starts and stops the stores that are compared.

use std::fs::File;
use std::net::SocketAddr;
use std::process::{Child, Command};
use std::time::Duration;

use clap::ValueEnum;
use tempfile::TempDir;

use super::Options;
use super::etcd::EtcdClient;
use super::generator::{Keys, Kind, Outcome, Plan, run_with};
use super::protocol::Protocol;
use super::report::page;
use super::setup::addresses;
use support::cluster::{Cluster, wait_for};
use support::loopback::LoopbackAddress;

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
        }
    }

    /// Starts the store's processes, and waits until each takes a write.
    pub fn start(other: Other, options: &Options) -> Store {
        let (name, protocol, count) = match other {
            Other::Etcd => ("etcd", Protocol::Etcd, 3),
            Other::Redis => ("Redis, one node", Protocol::Redis, 1),
        };
        let program = other.program();
        let address = LoopbackAddress::take();
        let directory = tempfile::tempdir_in(&options.directory).expect("a scratch directory");
        let log_path = directory.path().join(format!("{program}.log"));
        let log = File::create(&log_path).expect("a log file");

        let spawn = |position: usize| {
            Command::new(program)
                .args(arguments(other, &address, position).split(' '))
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
        };

        let plan = Plan {
            nodes: store.nodes.clone(),
            connections: count,
            kind: Kind::Write,
            keys: Keys::Each(count),
            value_bytes: 1,
            duration: Duration::MAX,
        };
        wait_for(&format!("{program} takes writes"), || {
            let has_ended = store.children.iter_mut().any(|child| !matches!(child.try_wait(), Ok(None)));
            assert!(
                !has_ended,
                "{program} has ended:\n{}",
                std::fs::read_to_string(&log_path).unwrap_or_default()
            );
            run_with(protocol, &plan).ok().filter(|outcome| outcome.refused.is_empty())
        });
        store
    }

    /// Runs a plan in which every request must succeed.
    pub fn run(&self, plan: &Plan) -> Outcome {
        let outcome = run_with(self.protocol, plan).unwrap_or_else(|error| panic!("{}: {error}", self.name));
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

/// The command line of one node. Its files go to the current directory.
fn arguments(other: Other, address: &LoopbackAddress, position: usize) -> String {
    let (ip, port) = (address.ip(), address.user_port(position));
    if other == Other::Redis {
        return format!(
            "--bind {ip} --port {port} --protected-mode no --appendonly yes --appendfsync always"
        );
    }
    let peer = |position| format!("http://{ip}:{}", address.keva_port(position));
    let (own, all) =
        (peer(position), [0, 1, 2].map(|other| format!("node{other}={}", peer(other))).join(","));
    format!(
        "--name node{position} --listen-client-urls http://{ip}:{port} --advertise-client-urls http://{ip}:{port} \
         --listen-peer-urls {own} --initial-advertise-peer-urls {own} --initial-cluster {all} \
         --quota-backend-bytes 8589934592"
    )
}
