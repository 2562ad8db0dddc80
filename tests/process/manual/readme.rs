//! README and the manual are true: their commands are executed against a live cluster, and must print what they say.
//! Each page gets a new cluster, because a reader may begin there.
//!
//! A block marked `console` is a list of commands, each behind `$ `, with its further lines behind `> `, followed by
//! its real output, in which `samples.rs` masks times, IDs and revisions. The nodes of the examples listen on ports
//! 8380 to 8382; the test puts its own nodes' addresses in their place, and `keva` is the program that was built with
//! it. Blocks marked `console secured` are for a cluster with a secret, and `console busybox` for a system that has only
//! BusyBox. A block marked `sh` that calls a script of the repository is executed as it is.

#[cfg(feature = "tls")]
mod busybox_tls;
mod failures;
#[cfg(feature = "tls")]
mod secured;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Output};

use keva::common::help;
use tempfile::TempDir;

use support::cluster::{Cluster, node_table, report, wait_for};
use support::http_client::HttpClient;
use support::http_message::Answer;
use support::launch;
use support::loopback::LoopbackAddress;
use support::network;
use support::node_process::NodeProcess;
use support::parallel;
use support::relay::Relays;

use crate::manual::samples::{Revisions, mask};

/// README and all pages of the manual.
fn texts() -> impl Iterator<Item = &'static str> {
    [include_str!("../../../README.md")].into_iter().chain(help::texts().map(|(_, markdown)| markdown))
}

/// A command and the lines that it must print.
struct Example {
    command: String,
    expected: Vec<String>,
}

/// The lines of every fenced block with this info string, block by block.
pub(crate) fn blocks(info: &str) -> Vec<Vec<&'static str>> {
    texts().flat_map(|text| blocks_in(text, info)).collect()
}

fn blocks_in(text: &'static str, info: &str) -> Vec<Vec<&'static str>> {
    let fence = format!("```{info}");
    let mut blocks = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if line == fence {
            blocks.push(lines.by_ref().take_while(|line| *line != "```").collect());
        }
    }
    blocks
}

/// The only block with this info string whose first line has `part`.
#[track_caller]
pub(crate) fn block_with(info: &str, part: &str) -> Vec<&'static str> {
    let mut found = blocks(info);
    found.retain(|block| block.first().is_some_and(|line| line.contains(part)));
    assert!(!found.is_empty(), "no block of {info} has {part} in its first line");
    assert!(found.len() == 1, "several blocks of {info} have {part} in their first line");
    found.remove(0)
}

#[test]
#[should_panic(expected = "several blocks")]
fn an_ambiguous_block_is_refused() {
    block_with("console", "$ keva");
}

fn examples(info: &str) -> Vec<Example> {
    examples_in(&blocks(info).concat())
}

fn examples_in(lines: &[&str]) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    for &line in lines {
        if let Some(command) = line.strip_prefix("$ ") {
            examples.push(Example { command: command.to_owned(), expected: Vec::new() });
            continue;
        }
        let example = examples.last_mut().expect("a command comes first");
        match line.strip_prefix("> ").filter(|_| example.expected.is_empty()) {
            Some(more) => example.command.push_str(&format!("\n{more}")),
            None if line.is_empty() => {}
            None => example.expected.push(line.to_owned()),
        }
    }
    examples
}

fn shell(shell: &[&str], script: &str, directory: &Path) -> Output {
    let mut command = launch::command(shell[0]);
    command.args(&shell[1..]).arg("-c").arg(script).current_dir(directory).output().expect("the shell runs")
}

/// What is between the examples and the nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Between {
    Nothing,
    /// Proxies that write the names of headers in lower case.
    Proxies,
}

/// Runs all examples against a cluster.
fn run(examples: &[Example], interpreter: &[&str], preamble: &str, between: Between) {
    let cluster = Cluster::start(3);
    for node in 0..3 {
        let is_healthy = |answer: &Answer| answer.status == 200;
        let ask = || cluster.client(node).request("GET", "/readyz?strict", &[], b"");
        wait_for("a healthy cluster", || ask().ok().filter(is_healthy));
    }
    let (front, mut relays) = (LoopbackAddress::take(), Relays::default());
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut addresses = Vec::new();
    for node in 0..3 {
        let mut address = cluster.client_address(node);
        if between == Between::Proxies {
            let proxy = SocketAddr::from((front.ip(), front.user_port(node)));
            relays.add(node, node, proxy, address);
            address = proxy;
        }
        addresses.push((format!("localhost:838{node}"), address.to_string()));
    }
    relays.lower_names();
    execute(examples, interpreter, preamble, scratch.path(), &addresses);
}

/// Runs all examples in one shell, because later ones use variables of earlier ones. `addresses`: what stands in the
/// README, and what is meant.
fn execute(
    examples: &[Example],
    interpreter: &[&str],
    preamble: &str,
    directory: &Path,
    addresses: &[(String, String)],
) {
    let mut script = format!("exec 2>errors\n{preamble}\n");
    for (number, example) in examples.iter().enumerate() {
        script.push_str(&format!("echo '#{number}'\necho '#{number}' >&2\n{}\necho\n", example.command));
    }
    for (written, meant) in addresses {
        script = script.replace(written, meant);
    }
    let output = shell(interpreter, &script, directory);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = std::fs::read_to_string(directory.join("errors")).unwrap_or_default();
    let part = |text: &str, number: usize| {
        let after = text.split_once(&format!("#{number}\n")).expect("every command was reached").1;
        after.split_once(&format!("#{}\n", number + 1)).map_or(after, |(part, _)| part).to_owned()
    };
    let mut revisions = Revisions::default();
    for (number, example) in examples.iter().enumerate() {
        let printed = part(&text, number);
        let printed: Vec<&str> = printed.lines().filter(|line| !line.is_empty()).collect();
        let command = &example.command;
        let errors = part(&errors, number);
        assert_eq!(
            Vec::from_iter(example.expected.iter().map(|line| mask(line))),
            Vec::from_iter(printed.iter().map(|line| mask(line))),
            "$ {command}\nwith {addresses:?} printed\n{}\n{errors}",
            printed.join("\n")
        );
        for (sample, line) in example.expected.iter().zip(printed) {
            assert_eq!(revisions.compare(sample, line), Ok(()), "$ {command}\n{sample}\n{line}");
        }
    }
}

#[cfg(feature = "tls")]
#[test]
fn strangers_get_nothing_as_the_readme_says() {
    secured::read_all_pages();
}

/// The steps of the pages `cluster` and `recovery`: each command after the name of its host, and then its output.
const COMING_AND_GOING: &str = "\
host1$ keva --join host1,host2,host3                   # host1 ran alone until now, and has data
host2$ keva --join host1,host2,host3                   # the same command at every start
host3$ keva --join host1,host2,host3
newbox$ keva --join host1,host2 --node-identity host3  # host3 is broken: newbox replaces it
host1$ keva remove host2                               # host2 leaves permanently
removed host2; 2 nodes vote, and both have to run: start another one
host1$ keva recover --yes                              # host3 is lost, too: no majority is left
done: revisions continue after 89974741234567. Start this node as usual. Before you start another node, \
save its keys with keva backup --working-directory, and empty its directory. Do not run keva recover --yes on \
another node: that would make a second cluster";

/// Each host has an address of its own. The first one has run alone before.
#[test]
fn hosts_join_and_are_replaced_removed_and_recovered() {
    if !network::avoid_default_node() {
        return;
    }
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let addresses = ["host1", "host2", "host3", "newbox"].map(|host| (host, LoopbackAddress::take()));
    let ip = |host: &str| {
        let (_, address) = addresses.iter().find(|(name, _)| *name == host).expect("it is one of them");
        address.ip()
    };
    let client = |host: &str| HttpClient::new(format!("{}:8380", ip(host)).parse().expect("an address"));
    let node = |host: &str, identity: &str| {
        let path = scratch.path().join(host);
        let file = path.with_extension("toml");
        let table = node_table(identity, ip(host), 8370, 8380) + "wait_time = 0.5\n";
        std::fs::write(&file, table).expect("there is space");
        NodeProcess::new(identity, &file, &path, &path.with_extension("log"))
    };
    let mut nodes = BTreeMap::from([("host1", node("host1", "host1"))]);
    nodes.get_mut("host1").expect("just made").start();
    let put = || client("host1").request("POST", "/v1/storage/key/k", &[], b"v").ok();
    wait_for("the first write", || put().filter(|answer| answer.status == 200));
    let (mut lines, mut printed) = (COMING_AND_GOING.lines().peekable(), 0);
    while let Some((host, command)) = lines.next().and_then(|line| line.split_once("$ ")) {
        let command = command.split('#').next().expect("there is a first part").trim_end();
        if let Some(options) = command.strip_prefix("keva --join ") {
            let identity = options.split_once("--node-identity ").map_or(host, |(_, identity)| identity);
            // The node that ran alone starts from scratch, and a destroyed host is gone.
            nodes.retain(|_, node| node.identity() != identity);
            let names = options.split(' ').next().expect("there is a first part");
            let contacts: Vec<String> = names.split(',').map(|name| ip(name).to_string()).collect();
            let mut node = node(host, identity);
            let join = format!("exec \"$0\" --join {} \"$@\"", contacts.join(","));
            node.set_launcher(vec!["sh".into(), "-c".into(), join]);
            node.start();
            nodes.insert(host, node);
            let count = nodes.len();
            // A new host waits for the earlier one to come back.
            wait_for("the nodes", || {
                let page = client(host).request("GET", "/v1/cluster", &[], b"").ok()?.text();
                let page: serde_json::Value = serde_json::from_str(&page).expect("JSON");
                let states = page["members"].as_array()?.iter().map(|member| member["state"].as_str());
                let expected = if count == 2 { vec!["voter", "joining"] } else { vec!["voter"; count] };
                states.eq(expected.into_iter().map(Some)).then_some(())
            });
            continue;
        }
        if command.starts_with("keva recover") {
            nodes.values_mut().for_each(NodeProcess::kill);
        }
        let environment = format!("export KEVA_ENDPOINT={}:8380 KEVA_WORKING_DIRECTORY={host}", ip(host));
        let mut expected = Vec::new();
        while let Some(line) = lines.next_if(|line| !line.contains("$ keva")) {
            expected.push(line.to_owned());
        }
        printed += expected.len();
        execute(
            &[Example { command: command.into(), expected }],
            &["bash"],
            &environment,
            scratch.path(),
            &[],
        );
    }
    assert!(printed >= 2, "commands print something");
    nodes.get_mut("host1").expect("it was there first").start();
    let value = || client("host1").request("GET", "/v1/storage/key/k", &[], b"").ok();
    assert_eq!(wait_for("the value", || value().filter(|answer| answer.status == 200)).text(), "v");
}

fn run_for_curl(between: Between) {
    let examples = examples("console");
    assert!(examples.len() >= 60, "the README has lost its examples, or this test no longer finds them");
    let mut pages = Vec::from_iter(texts().map(|text| examples_in(&blocks_in(text, "console").concat())));
    pages.retain(|examples| !examples.is_empty());
    // The longest page mostly waits, and the others run meanwhile.
    pages.sort_by_key(|examples| Reverse(examples.len()));
    parallel::for_each(&pages, |examples| run(examples, &["bash"], "", between));
}

/// Creates a directory with the repository's `keva.toml`, whose nodes get this address.
fn directory_with_settings(ip: &str) -> TempDir {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let settings = include_str!("../../../keva.toml").replace("'localhost'", &format!("'{ip}'"));
    std::fs::write(scratch.path().join("keva.toml"), settings).expect("there is space");
    scratch
}

/// The reader of README has only a clone, in which the demo has built the program.
#[test]
fn the_first_session_needs_no_installed_program() {
    let address = LoopbackAddress::take();
    let ip = address.ip().to_string();
    let clone = directory_with_settings(&ip);
    let build = clone.path().join("target/debug");
    std::fs::create_dir_all(&build).expect("there is space");
    std::os::unix::fs::symlink(launch::program(), build.join("keva")).expect("there is space");

    let nodes = block_with("sh", "PATH=").join("\n");
    // The first folder of a test's PATH has the program. A reader waits until the nodes are ready.
    let preamble = format!(
        "PATH=${{PATH#*:}}; trap 'kill $(jobs -p)' EXIT\n{nodes}
        for port in 8380 8381; do
            until curl -sf localhost:$port/readyz > /dev/null; do kill -0 %1 && kill -0 %2 || exit; sleep 0.1; done
        done"
    );
    let session = examples_in(&blocks("console")[0]);
    assert!(session.iter().any(|example| example.command.contains("DELETE")), "README begins with the store");
    execute(&session, &["bash"], &preamble, clone.path(), &[("localhost".into(), ip)]);
}

/// It starts its own nodes, here on an address of their own.
#[test]
fn the_tutorial_works() {
    let address = LoopbackAddress::take();
    let ip = address.ip().to_string();
    let scratch = directory_with_settings(&ip);

    let examples = examples("console tutorial");
    assert!(examples.len() >= 20, "the tutorial has lost its examples, or this test no longer finds them");
    let cleanup = "trap 'kill $(jobs -p)' EXIT";
    execute(&examples, &["bash"], cleanup, scratch.path(), &[("localhost".into(), ip)]);
}

#[test]
fn the_examples_print_what_the_readme_says() {
    run_for_curl(Between::Nothing);
}

#[test]
fn the_examples_work_behind_proxies() {
    run_for_curl(Between::Proxies);
}

#[test]
fn the_examples_for_busybox_work_behind_proxies() {
    run_for_busybox(Between::Proxies);
}

/// The recipes for systems without curl and bash.
#[test]
fn the_examples_for_busybox_print_what_the_readme_says() {
    run_for_busybox(Between::Nothing);
}

fn run_for_busybox(between: Between) {
    let examples = examples("console busybox");
    assert!(examples.len() >= 15, "the README has lost its examples, or this test no longer finds them");
    if !has_busybox() {
        report(
            "SKIPPED: BusyBox is missing, and its recipes were NOT executed; install it (apt-get install busybox)",
        );
        return;
    }
    run(&examples, &["busybox", "sh"], "wget() { busybox wget \"$@\"; }", between);
}

/// The command of the README that has `part`.
pub(crate) fn command_with(info: &str, part: &str) -> String {
    let mut found = examples(info).into_iter().filter(|example| example.command.contains(part));
    let example = found.next().unwrap_or_else(|| panic!("no example has {part}"));
    assert!(found.next().is_none(), "several examples have {part}");
    example.command
}

/// Wherever a stream breaks off, the recipe goes on behind the last event that is whole.
#[test]
fn the_last_event_is_the_last_whole_one() {
    let command = command_with("console", "last=$(awk");
    let events = "event: reset\ndata: {\"revision\":9}\n\nid: 9\nevent: sync\ndata: {\"revision\":9}\n\n: 9\n\n\
                  event: put\ndata: {\"key\":\"a\",\"revision\":12,\"value\":\"id: 7\"}\n\n\
                  id: 12\nevent: delete\ndata: {\"key\":\"b\",\"revision\":12}\n\n\
                  id: 105\nevent: put\ndata: {\"key\":\"a\",\"revision\":105,\"value\":\"\"}\n\n: 106\n\n";
    let scratch = tempfile::tempdir().expect("a scratch directory");
    std::fs::write(scratch.path().join("all"), events).expect("a file");
    let last = events.len();
    let script = format!(
        "size=0; while [ $size -le {last} ]; do
            head -c $size all > events; {command}; echo \"$last\"; size=$((size + 1))
        done"
    );
    let output = shell(&["sh"], &script, scratch.path());
    let printed = String::from_utf8(output.stdout).expect("text");
    let printed: Vec<&str> = printed.lines().collect();
    assert_eq!(printed.len(), last + 1, "{}", String::from_utf8_lossy(&output.stderr));
    for (size, printed) in printed.iter().enumerate() {
        let whole = events[..size].rfind("\n\n").map_or("", |end| &events[..end]);
        let mut ids = whole.lines().filter_map(|line| line.strip_prefix("id: "));
        assert_eq!(
            *printed,
            ids.next_back().unwrap_or_default(),
            "cut after {size} bytes: {:?}",
            &events[..size]
        );
    }
}

/// A connection that ends without an answer is a reason to send the write again.
#[test]
fn the_recipe_for_retries_survives_a_broken_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it listens");
    let node = std::thread::spawn(move || {
        for answer in ["", "HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n1"] {
            let (mut client, _) = listener.accept().expect("it tries again");
            assert!(client.read(&mut [0; 4096]).expect("a request") > 0);
            client.write_all(answer.as_bytes()).expect("it reads");
        }
    });
    let script = format!("{}; again http://{address}/", command_with("console", "again() {"));
    let output = shell(&["sh"], &script, Path::new("."));
    // Otherwise the other side waits for ever.
    assert!(output.stdout == b"1" && output.status.success(), "{output:?}");
    node.join().expect("it was asked twice");
}

/// A router forgets a connection: the answer never comes, and no error, either. Recipes that wait for it ask again.
#[test]
fn the_recipes_that_wait_survive_a_forgotten_connection() {
    let done = "HTTP/1.1 200 OK\r\nConnection: close\r\nETag: \"7\"\r\nKeva-Revision: 7\r\nContent-Length: 5\r\n\r\ngreen";
    let taken = "HTTP/1.1 412 x\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    for (script, line) in [("follow.sh", "the lamp is green\n"), ("lead.sh", "anna leads\n")] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("it listens").to_string();
        std::thread::spawn(move || {
            let mut forgotten = None;
            while let Ok((mut client, _)) = listener.accept() {
                let mut head = [0; 4096];
                let length = client.read(&mut head).unwrap_or_default();
                if forgotten.is_none() && String::from_utf8_lossy(&head[..length]).contains("wait=") {
                    forgotten = Some(client);
                    continue;
                }
                // The client may have given up.
                let _ = client.write_all(if forgotten.is_some() { done } else { taken }.as_bytes());
            }
        });
        let recipe = command_with("console", &format!("cat > {script}")).replace("localhost:8380", &address);
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let run = format!("timeout 240 sh {script} anna false | head -n 1")
            .replace("follow.sh anna false", &format!("follow.sh http://{address}/"));
        // A second is as good as the time that the recipe gives.
        let faster = format!("sed -i 's/--max-time [0-9]*/--max-time 1/' {script}");
        let output = shell(&["bash"], &format!("{recipe}\n{faster}\n{run}"), scratch.path());
        assert_eq!(String::from_utf8_lossy(&output.stdout), line, "{output:?}");
    }
}

/// A lock that went to somebody else, at whatever moment, is not taken away by the recipe.
#[test]
fn the_lock_for_busybox_is_not_stolen() {
    if !has_busybox() {
        return report("SKIPPED: BusyBox is missing, and its lock was NOT tried; install it");
    }
    let cluster = Cluster::start(1);
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let recipe: Vec<String> = examples("console busybox")
        .into_iter()
        .map(|example| example.command)
        .skip_while(|command| !command.starts_with("lock="))
        .take_while(|command| !command.contains("tickets"))
        .collect();
    assert!(recipe.len() >= 5 && recipe.last().is_some_and(|last| last.contains("?delete&if_rev=")));
    // After this many commands the lock's time is over, and another host takes it.
    for lost_after in 1..4 {
        let script = format!(
            "wget() {{
                busybox wget \"$@\"; code=$?
                echo >> calls
                if [ $(wc -l < calls) = {lost_after} ]; then
                    busybox wget -q -O /dev/null --post-data thief \"$lock\"
                fi
                return $code
            }}
            {}
            busybox wget -q -O - \"$lock\" > holder; rm -f calls
            busybox wget -q -O /dev/null --post-data '' \"$lock?delete\"",
            recipe.join("\n")
        );
        let script = script.replace("localhost:8380", &cluster.client_address(0).to_string());
        let output = shell(&["busybox", "sh"], &script, scratch.path());
        let holder = std::fs::read_to_string(scratch.path().join("holder")).unwrap_or_default();
        assert_eq!(holder, "thief", "lost after {lost_after}: {output:?}");
    }
}

fn has_busybox() -> bool {
    Command::new("busybox").arg("true").status().is_ok_and(|status| status.success())
}

#[test]
fn the_demo_runs() {
    let commands = blocks("sh").concat();
    assert!(commands.contains(&"scripts/cluster.sh demo"), "the README shows the demo");
    assert!(commands.contains(&"scripts/check.sh short"), "the README shows the check");
    let address = LoopbackAddress::take();
    let script = format!("KEVA_BIN=$KEVA scripts/cluster.sh demo --address {}", address.ip());
    let output = shell(&["bash"], &script, Path::new(env!("CARGO_MANIFEST_DIR")));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(text.contains(r#"{"done":"true"}"#), "the demo shows a write:\n{text}");
}
