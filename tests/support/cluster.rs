//! A cluster of real processes on this machine.

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::http_client::HttpClient;
use super::http_message::Answer;
use super::launch;
use super::loopback::LoopbackAddress;
use super::node_process::NodeProcess;
use super::relay::Relays;
use super::synced::wait_all_synced;

/// How long a test waits for anything. It only ends tests that hang: no test depends on the speed of the machine.
pub const PATIENCE: Duration = Duration::from_secs(240);

/// A `wait_time` so long that a stalled machine causes no election.
pub const LONG_WAIT_TIME: &str = "20";

/// The limits of the pause between two polls.
const PAUSE_MIN: Duration = Duration::from_millis(3);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The default timeout of requests. It is longer than [`PATIENCE`], so a request that ends only by its timeout fails
/// the test.
const REQUEST_TIMEOUT: &str = "request_timeout = '5m'\n";

/// Nodes with their configuration and data in a scratch directory. Dropping it kills the processes and removes the
/// directory. If the test has failed, it prints the end of each node's log.
#[derive(Debug)]
pub struct Cluster {
    // Dropped first, so that no process outlives what it uses.
    nodes: Vec<NodeProcess>,
    relays: Relays,
    address: LoopbackAddress,
    /// Where each node is, on ports that `address` names.
    ips: Vec<Ipv4Addr>,
    directory: Option<TempDir>,
}

/// What makes one test's cluster differ from another's.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// How many nodes.
    pub nodes: usize,
    /// `wait_time` of each node, as written in the file.
    pub wait_time: Option<String>,
    /// Whether the nodes reach one another through relays.
    pub relayed: bool,
    /// More lines for the top of the configuration file.
    pub settings: String,
    /// The address of each node. If empty, all share one loopback address that no other test uses.
    pub ips: Vec<Ipv4Addr>,
    /// Where the scratch directory is made.
    pub parent_directory: PathBuf,
}

impl ClusterOptions {
    /// Nodes with default settings.
    pub fn new(nodes: usize) -> ClusterOptions {
        ClusterOptions {
            nodes,
            wait_time: None,
            relayed: false,
            settings: String::new(),
            ips: Vec::new(),
            parent_directory: crate::built::scratch_directory(),
        }
    }

    /// With this `wait_time` for every node, as written in the file.
    #[must_use]
    pub fn wait_time(self, wait_time: &str) -> ClusterOptions {
        ClusterOptions { wait_time: Some(wait_time.into()), ..self }
    }

    /// With links between the nodes that can be taken down.
    #[must_use]
    pub fn relayed(self) -> ClusterOptions {
        ClusterOptions { relayed: true, ..self }
    }

    /// With these lines at the top of the configuration file.
    #[must_use]
    pub fn settings(self, settings: &str) -> ClusterOptions {
        ClusterOptions { settings: settings.into(), ..self }
    }
}

impl Cluster {
    /// Writes the files of a cluster. Nothing runs yet.
    pub fn create(options: &ClusterOptions) -> Cluster {
        let directory = tempfile::Builder::new()
            .prefix("cluster-")
            .tempdir_in(&options.parent_directory)
            .expect("scratch directory");
        let address = LoopbackAddress::take();
        let ips =
            if options.ips.is_empty() { vec![address.ip(); options.nodes] } else { options.ips.clone() };
        let relays =
            if options.relayed { Cluster::start_relays(options, &address) } else { Relays::default() };
        let nodes = (0..options.nodes)
            .map(|position| {
                let identity = format!("host{}", position + 1);
                let name = if options.relayed { format!("{identity}.toml") } else { "keva.toml".to_owned() };
                let config_file = directory.path().join(name);
                let configuration = Cluster::configuration(options, &address, &ips, position);
                std::fs::write(&config_file, configuration).expect("write the configuration");
                let working_directory = directory.path().join(format!("workdir{}", position + 1));
                std::fs::create_dir(&working_directory).expect("make the working directory");
                let log_file = directory.path().join(format!("{identity}.log"));
                NodeProcess::new(&identity, &config_file, &working_directory, &log_file)
            })
            .collect();
        Cluster { nodes, relays, address, ips, directory: Some(directory) }
    }

    fn start_relays(options: &ClusterOptions, address: &LoopbackAddress) -> Relays {
        let mut relays = Relays::default();
        for from in 0..options.nodes {
            for to in (0..options.nodes).filter(|to| *to != from) {
                let listen = SocketAddr::from((address.ip(), address.relay_port(from, to)));
                relays.add(from, to, listen, SocketAddr::from((address.ip(), address.keva_port(to))));
            }
        }
        relays
    }

    /// A running cluster with default settings in which every node is ready.
    pub fn start(nodes: usize) -> Cluster {
        Cluster::start_with(&ClusterOptions::new(nodes))
    }

    /// A running cluster in which every node is ready.
    pub fn start_with(options: &ClusterOptions) -> Cluster {
        let mut cluster = Cluster::create(options);
        if let [ip] = options.ips[..]
            && !ip.is_loopback()
        {
            cluster.init();
        }
        cluster.start_all();
        cluster
    }

    /// Runs `keva init` for the first node. A lone node needs that if other hosts can reach it.
    pub fn init(&self) {
        let node = &self.nodes[0];
        let mut command = launch::keva();
        command.args(["init", "--node-identity", node.identity(), "--working-directory"]);
        launch::output_of(command.arg(node.working_directory()));
    }

    /// Starts all nodes and waits until they are ready, and have the cluster's first entries on their disks.
    pub fn start_all(&mut self) {
        self.nodes.iter_mut().for_each(NodeProcess::start);
        self.wait_all_ready();
        wait_all_synced(self);
    }

    /// The file of the node with position `reader`. All nodes have the same one, unless there are relays.
    fn configuration(
        options: &ClusterOptions,
        address: &LoopbackAddress,
        ips: &[Ipv4Addr],
        reader: usize,
    ) -> String {
        let (before, limits) = options.settings.split_once("[limits]\n").unwrap_or((&options.settings, ""));
        let request_timeout = if limits.contains("request_timeout") { "" } else { REQUEST_TIMEOUT };
        let mut text = format!("{before}\n[limits]\n{request_timeout}{limits}");
        // Requests that tests put together name one of these.
        text.push_str("\n[access]\nhost_names = ['h', 'x']\n");
        for (position, ip) in ips.iter().enumerate() {
            let keva_port = if options.relayed && position != reader {
                address.relay_port(reader, position)
            } else {
                address.keva_port(position)
            };
            text +=
                &node_table(&format!("host{}", position + 1), *ip, keva_port, address.user_port(position));
            if let Some(wait_time) = &options.wait_time {
                text += &format!("wait_time = {wait_time}\n");
            }
        }
        text
    }

    /// How many nodes there are, running or not.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// The address that all nodes of this cluster, and nothing else, use.
    pub fn ip(&self) -> Ipv4Addr {
        self.address.ip()
    }

    /// The scratch directory.
    pub fn directory(&self) -> &Path {
        self.directory.as_ref().expect("it is there until the cluster is dropped").path()
    }

    /// The node with this position, counted from 0.
    pub fn node(&mut self, position: usize) -> &mut NodeProcess {
        &mut self.nodes[position]
    }

    /// All positions but this one.
    pub fn others(&self, position: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|other| *other != position).collect()
    }

    /// The links between the nodes, of a cluster with [`ClusterOptions::relayed`].
    pub fn relays(&self) -> &Relays {
        &self.relays
    }

    /// Where clients reach the node with this position.
    pub fn client_address(&self, position: usize) -> SocketAddr {
        SocketAddr::from((self.ips[position], self.address.user_port(position)))
    }

    /// Where peers reach the node with this position.
    pub fn peer_address(&self, position: usize) -> SocketAddr {
        SocketAddr::from((self.ips[position], self.address.keva_port(position)))
    }

    /// A client of the node with this position.
    pub fn client(&self, position: usize) -> HttpClient {
        HttpClient::new(self.client_address(position))
    }

    /// Starts the node with this position and waits until it is ready.
    pub fn start_node(&mut self, position: usize) {
        self.nodes[position].start();
        self.wait_ready(position);
    }

    /// Waits until every node is ready.
    pub fn wait_all_ready(&mut self) {
        for position in 0..self.nodes.len() {
            self.wait_ready(position);
        }
    }

    /// Waits until the node with this position says that it is ready.
    pub fn wait_ready(&mut self, position: usize) {
        let mut client = self.client(position);
        let start = Instant::now();
        loop {
            self.nodes[position].assert_running();
            let last = match client.request("GET", "/readyz?verbose", &[], b"") {
                Ok(Answer { status: 200, .. }) => return,
                Ok(answer) => format!("{} {}", answer.status, answer.text()),
                Err(failure) => failure.to_string(),
            };
            assert!(start.elapsed() < PATIENCE, "host{} is not ready: {last}", position + 1);
            pause_after(start.elapsed());
        }
    }

    /// Whether the node says that it is ready.
    pub fn is_ready(&self, position: usize) -> bool {
        let mut client = self.client(position);
        client.request("GET", "/readyz", &[], b"").is_ok_and(|answer| answer.status == 200)
    }

    /// Waits until the running ones of these nodes agree on a leader among them, and returns its position.
    pub fn wait_leader(&mut self, among: &[usize]) -> usize {
        wait_for(&format!("{among:?} to agree on a leader"), || {
            let names: Vec<String> = among.iter().map(|node| self.leader_by(*node)).collect::<Option<_>>()?;
            among.iter().copied().find(|node| names.iter().all(|name| name == self.nodes[*node].identity()))
        })
    }

    /// The leader of a cluster in which every node runs.
    pub fn leader(&mut self) -> usize {
        let all: Vec<usize> = (0..self.nodes.len()).collect();
        self.wait_leader(&all)
    }

    /// The leader's identity as the node with this position tells it.
    pub fn leader_by(&self, position: usize) -> Option<String> {
        let answer = self.client(position).request("GET", "/v1/cluster/leader", &[], b"").ok()?;
        (answer.status == 200).then(|| answer.text().trim().to_owned())
    }

    /// Kills the nodes at these positions at the same moment.
    pub fn kill_at_once(&mut self, positions: &[usize]) {
        for position in positions {
            self.nodes[*position].kill_without_waiting();
        }
        for position in positions {
            self.nodes[*position].kill();
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            node.kill();
        }
        if !std::thread::panicking() {
            return;
        }
        let mut out = std::io::stderr();
        for node in &self.nodes {
            let _ = writeln!(out, "---- the end of what {} said ----\n{}", node.identity(), node.log_tail());
        }
        if std::env::var_os("KEEP_TEST_CLUSTERS").is_some()
            && let Some(directory) = self.directory.take()
        {
            let _ = writeln!(out, "---- the files are kept in {} ----", directory.keep().display());
        }
    }
}

/// The table of a node in keva.toml. More of its settings can be appended.
pub fn node_table(identity: &str, ip: Ipv4Addr, keva_port: u16, user_port: u16) -> String {
    format!(
        "\n[[node]]\nidentity = '{identity}'\naddress = '{ip}'\nkeva_port = '{keva_port}'\nuser_port = {user_port}\n"
    )
}

/// A poll can cost a request or a process, so a long wait polls less often.
fn pause_after(waited: Duration) {
    std::thread::sleep((waited / 10).clamp(PAUSE_MIN, PAUSE_MAX));
}

/// Polls until `question` returns a value. Fails with `what` after [`PATIENCE`].
pub fn wait_for<T>(what: &str, mut question: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(answer) = question() {
            return answer;
        }
        assert!(start.elapsed() < PATIENCE, "waited {PATIENCE:?} for this: {what}");
        pause_after(start.elapsed());
    }
}

/// Polls until `is_done`. Fails with `what` after [`PATIENCE`].
pub fn wait_until(what: &str, mut is_done: impl FnMut() -> bool) {
    wait_for(what, || is_done().then_some(()));
}

/// Writes a line directly to standard error, because the test harness hides the output of passing tests.
pub fn report(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}
