//! The blocks marked `console secured`. Each page gets the cluster of the manual's configuration with a secret.

use std::net::SocketAddr;

use tempfile::TempDir;

use super::{block_with, blocks, blocks_in, examples_in, execute};
use crate::program::{read, write};
use support::cluster::wait_until;
use support::http_client::HttpClient;
use support::launch;
use support::loopback::LoopbackAddress;
use support::network;
use support::node_process::NodeProcess;

const SECRET: &str = "keva secret keva.secret";
const ROOT: &str = "keva token --config-file keva.toml root root.access";
const NEW_ROOT: &str = "keva access add root --replace --access-file root.access --timeout 4m";
const BACKUP: &str = "keva token --config-file keva.toml backup backup.access --read '' >> keva.toml";
const WEB: &str = "
    keva access add web --read app/ --read shop/ --write app/visits/ --access-file root.access --timeout 4m
    keva put app/visits/today 1 --access-file web.access --timeout 4m";

/// Each page, and what its reader has done before.
const PAGES: [(&str, &[&str]); 5] = [
    ("cluster", &[]),
    ("access", &[SECRET]),
    ("teams", &[SECRET, ROOT]),
    ("security", &[SECRET, ROOT, BACKUP, WEB, NEW_ROOT]),
    ("integrations", &[SECRET, ROOT]),
];

/// Three nodes, and the directory in which the reader works.
struct Site {
    nodes: [NodeProcess; 3],
    addresses: [LoopbackAddress; 3],
    /// The configuration and the secret with which the nodes run.
    settings: String,
    directory: TempDir,
}

impl Site {
    fn create() -> Site {
        let addresses = [(); 3].map(|()| LoopbackAddress::take());
        let directory = tempfile::tempdir().expect("a scratch directory");
        let mut configuration = block_with("toml", "secret_file=").join("\n") + "\n";
        for (number, address) in (1..).zip(&addresses) {
            configuration = configuration.replace(&format!("192.0.2.1{number}"), &address.ip().to_string());
        }
        let file = directory.path().join("keva.toml");
        // With this table, even nodes on loopback addresses ask for tokens.
        write(&file, configuration + "[anonymous]\n");
        let nodes = ["host1", "host2", "host3"].map(|name| {
            let data = directory.path().join(name);
            NodeProcess::new(name, &file, &data, &data.with_extension("log"))
        });
        Site { nodes, addresses, settings: String::new(), directory }
    }

    fn prepare(&mut self, script: &str) {
        let mut shell = launch::command("sh");
        shell.args(["-ec", script]).current_dir(&self.directory).env_remove("KEVA_ENDPOINT");
        launch::output_of(&mut shell);
        self.apply_settings();
    }

    fn run_block(&mut self, block: &[&str]) {
        let mut hosts = Vec::new();
        for (node, address) in self.nodes.iter().zip(&self.addresses) {
            hosts.push((format!("{}:8380", node.identity()), format!("{}:8380", address.ip())));
        }
        execute(&examples_in(block), &["bash"], "unset KEVA_ENDPOINT", self.directory.path(), &hosts);
        self.apply_settings();
    }

    /// Restarts the nodes if their files have changed, as the pages say.
    fn apply_settings(&mut self) {
        let settings =
            ["keva.toml", "keva.secret"].map(|name| read(self.directory.path().join(name))).concat();
        if settings == self.settings {
            return;
        }
        self.settings = settings;
        for node in &mut self.nodes {
            if node.is_running() {
                node.terminate();
                assert!(node.wait_exit().success());
            }
            node.start();
        }
        for address in &self.addresses {
            let mut client = HttpClient::new(SocketAddr::from((address.ip(), 8380)));
            wait_until("the nodes", || {
                client.request("GET", "/readyz", &[], b"").is_ok_and(|answer| answer.status == 200)
            });
        }
    }
}

pub(super) fn read_all_pages() {
    if !network::avoid_default_node() {
        return;
    }
    let mut block_count = 0;
    for (page, preparations) in PAGES {
        let mut site = Site::create();
        for script in preparations {
            site.prepare(script);
        }
        for block in blocks_in(keva::common::help::text(page).expect("a page"), "console secured") {
            site.run_block(&block);
            block_count += 1;
        }
    }
    assert_eq!(block_count, blocks("console secured").len(), "another page has such examples");
}

/// The page says to give each curl an access file, and to name a host.
#[test]
fn the_recipes_work_with_an_access_file() {
    if !network::avoid_default_node() {
        return;
    }
    let mut site = Site::create();
    for script in [SECRET, ROOT, "keva access add web --write '' --access-file root.access --timeout 4m"] {
        site.prepare(script);
    }

    let page = keva::common::help::text("recipes").expect("a page");
    let mut examples = examples_in(&blocks_in(page, "console").concat());
    assert!(examples.len() >= 60, "the page has lost its examples, or this test no longer finds them");
    for example in &mut examples {
        example.command = example.command.replace("curl ", "curl -K web.access ");
        for line in &mut example.expected {
            *line = line.replace(r#""writer":"127.0.0.1""#, r#""writer":"web""#);
        }
    }

    let mut hosts = Vec::new();
    for (node, address) in site.addresses.iter().enumerate() {
        hosts.push((format!("localhost:838{node}"), format!("{}:8380", address.ip())));
    }
    execute(&examples, &["bash"], "", site.directory.path(), &hosts);
}
