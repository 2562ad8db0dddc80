//! A cluster as it is after a year of use. Some bugs show only in a state that earlier events have left, so commands
//! that delete or overwrite data, or report health, are tested on it too.

use std::net::SocketAddr;

use serde_json::json;

use crate::program::{keva, write};
use support::cluster::{Cluster, ClusterOptions, node_table, wait_until};
use support::disks::{SMALL_FILES, get, put, stop};
use support::http_client::HttpClient;
use support::launch::output_of;
use support::metrics::Metrics;
use support::node_process::NodeProcess;

/// The pings of a used cluster, which are keys below `_services/backups/`.
///
/// They fill several pages of a restore's search, and are listed before lower-case keys.
const PINGS: usize = 350;
/// The members that have founded the cluster, and were replaced. Two, because a cluster's only voter cannot leave.
const FOUNDERS: [&str; 2] = ["founder1", "founder2"];
/// The distance between the ports of the first node, the first founder and the second founder.
const PORT_DISTANCE: u16 = 10;
/// The nodes check tokens, but a request without one may write all keys.
const OPEN_TO_ALL: &str = "[anonymous]\nwrite = ['']\n";

/// What a cluster has been through before a test begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Age {
    New,
    /// Its nodes have replaced earlier members, and were restarted from a snapshot. It has tokens, a history and
    /// pings, but no key of a user. Requests need no token, and its directory has `root.access`.
    Used,
}

/// Makes two tests of each listed function: `NAME::new` and `NAME::used`. Such a function has no `#[test]`, takes an
/// [`Age`], and starts its cluster with [`Age::start`].
macro_rules! test_on_both_ages {
    ($($name:ident),* $(,)?) => {$(
        mod $name {
            #[test]
            fn new() {
                super::$name(super::Age::New);
            }

            #[test]
            fn used() {
                super::$name(super::Age::Used);
            }
        }
    )*};
}
pub(crate) use test_on_both_ages;

impl Age {
    /// A running cluster with default settings in which every node is ready.
    pub(crate) fn start(self, nodes: usize) -> Cluster {
        self.start_with(&ClusterOptions::new(nodes))
    }

    pub(crate) fn start_with(self, options: &ClusterOptions) -> Cluster {
        match self {
            Age::New => Cluster::start_with(options),
            Age::Used => start_used(options),
        }
    }

    /// How many keys the cluster has when the test begins.
    pub(crate) fn keys(self) -> usize {
        match self {
            Age::New => 0,
            Age::Used => PINGS,
        }
    }
}

fn start_used(options: &ClusterOptions) -> Cluster {
    // Tokens need a secret, which excludes a trusted network.
    let own_settings = options.settings.replace("trusted_network = true\n", "");
    let settings = format!("{}{own_settings}{OPEN_TO_ALL}", crate::node::secrets::SETTINGS);
    let mut cluster = crate::node::secrets::create(&options.clone().settings(&settings));

    let founders = Founders::start(&cluster);
    founders.write_pings();
    #[cfg(feature = "tls")]
    for words in
        ["access add root", "access add old --read old/", "access add web --write app/", "access remove old"]
    {
        run(&cluster, founders.client_address, words);
    }
    founders.write_history();
    founders.hand_over_to(&mut cluster);

    for node in 0..cluster.len() {
        stop(&mut cluster, node);
        cluster.node(node).set_launcher(Vec::new());
    }
    cluster.start_all();
    await_health(&cluster);
    for node in 0..cluster.len() {
        let snapshot_index = metric(&mut cluster.client(node), "keva_snapshot_index");
        assert!(snapshot_index > 0.0, "the node has started from a snapshot");
    }
    cluster
}

/// The first members of the cluster, with the addresses of one of them.
struct Founders {
    processes: Vec<NodeProcess>,
    peer_address: SocketAddr,
    client_address: SocketAddr,
}

impl Founders {
    /// Starts them beside the nodes of `cluster`, on ports that those do not use.
    fn start(cluster: &Cluster) -> Founders {
        let peer_address = beside(cluster.peer_address(0));
        let client_address = beside(cluster.client_address(0));
        let SocketAddr::V4(first) = peer_address else { unreachable!("clusters of tests use IPv4") };

        let mut config = format!(
            "{}{OPEN_TO_ALL}{SMALL_FILES}[limits]\nrequest_timeout = '5m'\n",
            crate::node::secrets::SETTINGS
        );
        for (offset, identity) in [0, PORT_DISTANCE].into_iter().zip(FOUNDERS) {
            config +=
                &node_table(identity, *first.ip(), first.port() + offset, client_address.port() + offset);
        }
        let config_file = cluster.directory().join("founders.toml");
        write(&config_file, config);

        let mut processes = Vec::new();
        for identity in FOUNDERS {
            let directory = cluster.directory().join(identity);
            let mut process =
                NodeProcess::new(identity, &config_file, &directory, &directory.with_extension("log"));
            process.start();
            processes.push(process);
        }
        wait_until("the founders are ready", || {
            assert!(processes.iter_mut().all(NodeProcess::is_running), "a founder has exited");
            let answer = HttpClient::new(client_address).request("GET", "/readyz", &[], b"");
            answer.is_ok_and(|answer| answer.status == 200)
        });
        Founders { processes, peer_address, client_address }
    }

    fn write_pings(&self) {
        let ping = |number| json!({"put": format!("_services/backups/disk{number}"), "value": "26h"});
        let body = json!({"then": Vec::from_iter((0..PINGS).map(ping))}).to_string();
        let answer =
            HttpClient::new(self.client_address).ask("POST", "/v1/storage/txn", &[], body.as_bytes());
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    /// Overwrites a key until a snapshot has replaced the start of the log, and then deletes the key.
    fn write_history(&self) {
        let mut client = HttpClient::new(self.client_address);
        let value = "v".repeat(200_000);
        let mut second = HttpClient::new(beside(self.client_address));
        wait_until("a shorter log on both founders", || {
            assert_eq!(put(&mut client, "old/file", &value).status, 200);
            metric(&mut client, "keva_log_start_index") > 0.0
                && metric(&mut second, "keva_log_start_index") > 0.0
        });
        assert_eq!(client.ask("DELETE", "/v1/storage/key/old/file", &[], b"").status, 200);
    }

    /// Lets the nodes of `cluster` join, and removes the founders.
    fn hand_over_to(mut self, cluster: &mut Cluster) {
        for node in 0..cluster.len() {
            cluster.node(node).set_launcher(vec!["env".into(), format!("KEVA_JOIN={}", self.peer_address)]);
        }
        cluster.start_all();
        await_health(cluster);
        for (identity, process) in FOUNDERS.iter().zip(&mut self.processes) {
            run(cluster, cluster.client_address(0), &format!("remove {identity}"));
            process.wait_exit();
        }
    }
}

/// The same port of the next founder.
fn beside(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), address.port() + PORT_DISTANCE)
}

/// Runs a command that must succeed, with the cluster's secret.
fn run(cluster: &Cluster, endpoint: SocketAddr, words: &str) {
    let mut command = keva(cluster.directory());
    command.args(words.split(' ')).args(["--timeout", "4m"]);
    command.env("KEVA_ENDPOINT", endpoint.to_string()).env("KEVA_SECRET_FILE", "keva.secret");
    output_of(&mut command);
}

fn await_health(cluster: &Cluster) {
    for node in 0..cluster.len() {
        let mut client = cluster.client(node);
        wait_until("a healthy cluster", || get(&mut client, "/readyz?strict").status == 200);
    }
}

fn metric(client: &mut HttpClient, name: &str) -> f64 {
    Metrics::parse(&get(client, "/metrics").text()).value(name)
}
