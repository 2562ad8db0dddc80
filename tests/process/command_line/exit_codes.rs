//! The exit code of each client command for each kind of failure, with and without `--detailed-exit-codes`.
//! `exit_codes/table.toml` has the rows, and a client command without one fails the test.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use keva::tools::command_line;
use serde::Deserialize;

use crate::admin::access::succeed;
use crate::node::secrets::create;
use crate::program::{outcome, read_request};
use support::cluster::{Cluster, ClusterOptions};
use support::launch;

const WRAPPERS: [&str; 4] = ["lock", "hold", "once", "env"];
/// These exit with 1 for the answer no, and with 2 for each failure.
const QUESTIONS: [&str; 2] = ["diff", "grep"];
const FUNCTION: &str = r#"keva() { "$KEVA" --timeout "$TIMEOUT" "$@"; }"#;
const PREPARATION: &str = "
    keva put app/a 1; keva put lease 1 --ttl 1h; keva backup saved
    keva access add reader --read ''
    keva access add revoked; keva access remove revoked
    mkdir small large; echo 1 > small/a; echo a=1 > a.env
    echo 1 > large/a; seq 1100 | split -l 1 -a 4 - large/x";

/// What a command meets.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(rename_all = "snake_case")]
enum Situation {
    Healthy,
    /// The cluster does not know the token.
    Revoked,
    /// The token may only read.
    Reader,
    /// The port is closed.
    Down,
    /// The request is sent, and never answered.
    Silent,
    /// Another server answers each request with this status.
    Stranger200,
    Stranger204,
    Stranger404,
    /// Reads work, and writes are refused for lack of space.
    Full,
    /// Reads work, and writes end with a status that says nothing about their effect.
    Lost,
    /// Reads work, and writes succeed with an unreadable reply.
    Garbled,
}

/// The fields are described at the top of the table.
#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct Row {
    given: String,
    run: String,
    codes: BTreeMap<Situation, i32>,
    plain: Option<i32>,
    passing: usize,
}

fn table() -> BTreeMap<String, Vec<Row>> {
    toml::from_str(include_str!("exit_codes/table.toml")).expect("the table is valid")
}

/// The commands that ask nodes.
pub(crate) fn client_commands() -> BTreeSet<String> {
    let mut commands = BTreeSet::new();
    for command in command_line().get_subcommands() {
        if command.get_arguments().any(|option| option.get_id() == "endpoint") {
            commands.insert(command.get_name().to_owned());
        }
    }
    commands
}

#[test]
fn every_client_command_has_a_row() {
    let table = table();
    assert_eq!(client_commands(), table.keys().cloned().collect());
    for (command, rows) in table {
        assert!(rows[0].run.starts_with(&format!("keva {command}")), "{command}");
        let (denied, unserved) = if QUESTIONS.contains(&command.as_str()) { (2, 2) } else { (116, 117) };
        assert_eq!(rows[0].codes.get(&Situation::Revoked), Some(&denied), "{command}");
        assert_eq!(rows[0].codes.get(&Situation::Down), Some(&unserved), "{command}");
    }
}

#[test]
fn each_failure_has_its_code() {
    let mut cluster = create(&ClusterOptions::new(1).settings("secret_file = 'keva.secret'\n[anonymous]\n"));
    cluster.start_all();
    succeed(&cluster, "access add root");
    prepare(&cluster, PREPARATION);

    let mut faults = Vec::new();
    for (command, rows) in table() {
        let failed = if WRAPPERS.contains(&command.as_str()) { 125 } else { 1 };
        for row in &rows {
            for (&situation, &detailed) in &row.codes {
                let plain = if (115..=118).contains(&detailed) { failed } else { detailed };
                for (variable, expected) in [("1", detailed), ("", row.plain.unwrap_or(plain))] {
                    prepare(&cluster, &row.given);
                    let (code, _, errors) = run(&cluster, row, situation, variable);
                    if code != expected {
                        let case = format!("{} ({situation:?}, {variable:?})", row.run);
                        faults.push(format!("{case}: {code} instead of {expected}: {errors:?}"));
                    }
                }
            }
        }
    }
    assert!(faults.is_empty(), "{} wrong codes:\n{}", faults.len(), faults.join("\n"));
}

fn prepare(cluster: &Cluster, script: &str) {
    let (code, _, errors) = outcome(&mut shell(cluster, script));
    assert_eq!(code, 0, "{script}: {errors}");
}

fn shell(cluster: &Cluster, script: &str) -> Command {
    let mut command = launch::command("sh");
    command.args(["-ec", &format!("{FUNCTION}\n{script}")]);
    command.current_dir(cluster.directory()).stdin(Stdio::null());
    command.env("TMPDIR", cluster.directory());
    command.env("TIMEOUT", "4m");
    command.env("KEVA_ENDPOINT", url(cluster.client_address(0))).env("KEVA_ACCESS_FILE", "root.access");
    command
}

fn url(address: SocketAddr) -> String {
    format!("http://{address}")
}

fn run(cluster: &Cluster, row: &Row, situation: Situation, variable: &str) -> (i32, String, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it listens");
    let node = cluster.client_address(0);
    let play = |node, status| {
        let proxy = Proxy { node, status, passing: row.passing, writes: AtomicUsize::new(0) };
        proxy.start(listener.try_clone().expect("there are file descriptors"));
        url(address)
    };

    let mut command = shell(cluster, &row.run);
    match situation {
        Situation::Healthy => &mut command,
        Situation::Revoked => command.env("KEVA_ACCESS_FILE", "revoked.access"),
        Situation::Reader => command.env("KEVA_ACCESS_FILE", "reader.access"),
        Situation::Down => command.env("KEVA_ENDPOINT", "http://127.0.0.1:1").env("TIMEOUT", "1ms"),
        Situation::Silent => command.env("KEVA_ENDPOINT", url(address)).env("TIMEOUT", "1ms"),
        Situation::Stranger200 => command.env("KEVA_ENDPOINT", play(None, 200)).env("TIMEOUT", "1ms"),
        Situation::Stranger204 => command.env("KEVA_ENDPOINT", play(None, 204)).env("TIMEOUT", "1ms"),
        Situation::Stranger404 => command.env("KEVA_ENDPOINT", play(None, 404)),
        Situation::Full => command.env("KEVA_ENDPOINT", play(Some(node), 507)),
        Situation::Lost => command.env("KEVA_ENDPOINT", play(Some(node), 524)),
        Situation::Garbled => command.env("KEVA_ENDPOINT", play(Some(node), 200)),
    };
    let result = outcome(command.env("KEVA_DETAILED_EXIT_CODES", variable));
    // This ends the proxy's thread.
    rustix::net::shutdown(&listener, rustix::net::Shutdown::Both).expect("it listens");
    result
}

/// Passes reads and the first writes on to a node, if it has one. It answers all other requests itself.
struct Proxy {
    node: Option<SocketAddr>,
    status: u16,
    passing: usize,
    writes: AtomicUsize,
}

impl Proxy {
    fn start(self, listener: TcpListener) {
        let proxy = Arc::new(self);
        thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                let proxy = Arc::clone(&proxy);
                thread::spawn(move || proxy.serve(client));
            }
        });
    }

    fn serve(&self, mut client: TcpStream) -> io::Result<()> {
        let mut node = self.node.map(TcpStream::connect).transpose()?;
        if let Some(node) = &node {
            let mut from = node.try_clone()?;
            let mut to = client.try_clone()?;
            thread::spawn(move || io::copy(&mut from, &mut to));
        }

        let body = if self.status == 204 { "" } else { "<html>" };
        // The client would repeat a write until its timeout, if the reply did not seem to be the node's.
        let header = if node.is_some() { "Keva-Node: host1\r\n" } else { "" };
        let reply =
            format!("HTTP/1.1 {} x\r\n{header}Content-Length: {}\r\n\r\n{body}", self.status, body.len());
        let mut requests = BufReader::new(client.try_clone()?);
        while let Some(request) = read_request(&mut requests) {
            let passes =
                request.starts_with("GET ") || self.writes.fetch_add(1, Ordering::SeqCst) < self.passing;
            match &mut node {
                Some(node) if passes => node.write_all(request.as_bytes())?,
                _ => client.write_all(reply.as_bytes())?,
            }
        }

        if let Some(node) = node {
            node.shutdown(Shutdown::Both)?;
        }
        Ok(())
    }
}
