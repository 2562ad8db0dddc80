//! What only the kernel shows: failed syncs, the order of system calls, and lost packets. Most of these tests need root and
//! some tools, and report that they were skipped otherwise.

use std::mem::MaybeUninit;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

use crate::program::write;
use crate::secrets::{SETTINGS, create};
use support::cluster::{Cluster, ClusterOptions, report, wait_for, wait_until};
use support::failover::wait_acknowledged;
use support::launch;
use support::workload::{Writer, assert_all_there, assert_none_there, write_once};

/// Set for the copy of this program that runs inside a network namespace.
const INSIDE: &str = "NETWORK_TEST_INSIDE";

/// Runs a command and says whether it succeeded.
fn succeeds(words: &[&str]) -> bool {
    let mut command = launch::command(words[0]);
    command.args(&words[1..]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Runs a command that must succeed.
fn run(words: &[&str]) {
    let output = launch::command(words[0]).args(&words[1..]).stdin(Stdio::null()).output();
    let output = output.unwrap_or_else(|error| panic!("{words:?}: {error}"));
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
}

fn skip(test: &str, why: &str) {
    report(&format!("\n!!!! SKIPPED {test}: {why} !!!!\n"));
}

// ---- a sync that fails --------------------------------------------------------------------------------------------

/// `strace`, attached to a process, makes one of its syncs fail.
struct FailingSync(Child);

impl FailingSync {
    fn attach(pid: u32, number: u32) -> FailingSync {
        let strace = Command::new("strace")
            .args(["-f", "-o", "/dev/null", "-e", "trace=fdatasync"])
            .args(["-e", &format!("inject=fdatasync:error=EIO:when={number}")])
            .args(["-p", &pid.to_string()])
            .stderr(Stdio::null())
            .spawn()
            .expect("strace starts");
        FailingSync(strace)
    }
}

impl Drop for FailingSync {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

// After a failed sync, the contents of the disk are unknown. The simulator checks that no message which depends on that
// sync is sent.
#[test]
fn failed_sync_ends_the_node() {
    if !succeeds(&["strace", "-o", "/dev/null", "-e", "inject=fdatasync:error=EIO:when=1", "true"]) {
        return skip("failed_sync_ends_the_node", "strace is missing or may not trace");
    }
    let mut cluster = Cluster::start(1);
    let writer = Writer::start(cluster.client_address(0), "sync".into());
    wait_acknowledged(std::slice::from_ref(&writer), &[0]);
    let failing = FailingSync::attach(cluster.node(0).pid(), 40);
    let status = cluster.node(0).wait_exit();
    assert_eq!(status.code(), Some(1), "{status}");
    let said = cluster.node(0).log_since(0);
    let last = said.lines().last().expect("it says why");
    assert!(last.contains("Input/output error") && last.contains("stops at once"), "{said}");
    assert!(last.contains("check the disk, then start the node again"), "{last}");
    drop(failing);
    let seen = writer.stop();
    cluster.start_node(0);
    assert_all_there(&mut cluster.client(0), &seen.acknowledged);
    assert_none_there(&mut cluster.client(0), &seen.failed_writes);
}

// ---- a new working directory --------------------------------------------------------------------------------------

// If the name of a directory is not durable, a power cut can lose all its files.
#[test]
fn new_directories_have_durable_names_before_the_node_is_ready() {
    let name = "new_directories_have_durable_names_before_the_node_is_ready";
    if !succeeds(&["strace", "-D", "-o", "/dev/null", "true"]) {
        return skip(name, "strace is missing or may not trace");
    }
    let mut cluster = Cluster::create(&ClusterOptions::new(1));
    let parent = cluster.directory().join("parent");
    let working_directory = parent.join("workdir");
    let trace = cluster.directory().join("trace");
    cluster.node(0).set_working_directory(&working_directory);
    let words = ["strace", "-D", "-f", "-y", "-e", "trace=mkdir,mkdirat,fsync,fdatasync,listen", "-o"];
    let mut launcher: Vec<String> = words.iter().map(ToString::to_string).collect();
    launcher.push(trace.display().to_string());
    cluster.node(0).set_launcher(launcher);
    cluster.node(0).start();
    cluster.wait_all_ready();
    cluster.node(0).kill();
    let text = wait_for("strace to end", || {
        let text = std::fs::read_to_string(&trace).ok()?;
        text.contains("+++ killed").then_some(text)
    });

    let find = |parts: &[&str]| {
        let position = text
            .lines()
            .position(|line| !line.contains(" = -1 ") && parts.iter().all(|part| line.contains(part)));
        position.unwrap_or_else(|| panic!("nothing with {parts:?} in\n{text}"))
    };
    let show = |path: &Path| path.canonicalize().expect("it is there").display().to_string();
    let first_data = find(&["sync(", &format!("<{}/", show(&working_directory))]);
    for made in [&parent, &working_directory] {
        let above = made.parent().expect("it is in a directory");
        let mkdir = find(&["mkdir", &format!("\"{}\"", made.display())]);
        let sync = find(&["sync(", &format!("<{}>)", show(above))]);
        assert!(
            mkdir < sync && sync < first_data,
            "{}: {mkdir}, {sync}, {first_data}\n{text}",
            made.display()
        );
    }
}

/// Syncing a file does not make its name durable. So the directory must be opened, for a sync, after the file got its name.
#[test]
fn new_files_have_durable_names() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1));
    cluster.start_node(0);
    let endpoint = cluster.client_address(0).to_string();
    let directory = cluster.directory().join("files");
    std::fs::create_dir(&directory).expect("there is space");
    for words in
        [&["backup", "saved"][..], &["backup", "saved"], &["secret", "new"], &["secret", "new", "--rotate"]]
    {
        let watch = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).expect("a watch");
        let names = WatchFlags::CREATE | WatchFlags::MOVED_TO;
        inotify::add_watch(&watch, &directory, names | WatchFlags::OPEN).expect("the directory is there");
        let mut command = launch::keva();
        command.args(words).env("KEVA_ENDPOINT", &endpoint).current_dir(&directory);
        assert!(command.output().expect("it runs").status.success(), "{words:?}");
        let (mut buffer, mut is_synced) = ([MaybeUninit::uninit(); 4096], false);
        let mut events = inotify::Reader::new(&watch, &mut buffer);
        while let Ok(event) = events.next() {
            let is_name = event.events().intersects(ReadFlags::CREATE | ReadFlags::MOVED_TO);
            is_synced = !is_name && (is_synced || event.file_name().is_none());
        }
        assert!(is_synced, "{words:?}");
    }
}

/// A node that listens on `::` accepts IPv4, even on a host that has `bindv6only` set.
#[test]
fn the_wildcard_of_ipv6_takes_ipv4() {
    let name = "the_wildcard_of_ipv6_takes_ipv4";
    let inside = ["unshare", "--user", "--map-root-user", "--net", "sh", "-c"];
    let set = "ip link set lo up && echo 1 > /proc/sys/net/ipv6/bindv6only";
    if !succeeds(&[&inside[..], &[set]].concat()) {
        return skip(name, "it may not make a network namespace, or ip (iproute2) is missing");
    }
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let config = "trusted_network = true\n[[node]]\nidentity = 'host1'\naddress = '::1'\nbind_address = '::'\n\
                  keva_port = 8370\nuser_port = 8380\n";
    write(scratch.path().join("keva.toml"), config);
    let script = format!(
        "{set}; cd {}; {} --config-file keva.toml --node-identity host1 2> log & node=$!
         curl -sS --retry 60 --retry-delay 1 --retry-connrefused -o /dev/null 'http://[::1]:8380/livez' &&
             curl -sS -o /dev/null http://127.0.0.1:8380/livez; code=$?
         kill $node; exit $code",
        scratch.path().display(),
        "keva"
    );
    run(&[&inside[..], &[&script]].concat());
}

// ---- a network that loses packets ---------------------------------------------------------------------------------

/// The address of a node in the network that the test makes.
fn ip(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 99, 0, 1 + u8::try_from(node).expect("few nodes"))
}

/// This runs in a network namespace that ends with its processes, so the network of this machine is not changed.
#[test]
fn lost_packets_and_one_way_links_lose_no_write() {
    let name = "lost_packets_and_one_way_links_lose_no_write";
    if !succeeds(&["unshare", "--net", "--mount", "nft", "list", "ruleset"]) {
        return skip(name, "it may not make network namespaces, or nft is missing");
    }
    let bridge = "ip link add br0 type bridge && ip link add v0 type veth peer name v1";
    if !succeeds(&["unshare", "--net", "--mount", "sh", "-c", bridge]) {
        return skip(name, "this kernel has no bridges or virtual links, or ip (iproute2) is missing");
    }
    let program = std::env::current_exe().expect("this program has a path");
    // ip keeps files for named namespaces in /run. This /run is seen by these processes only.
    let status = Command::new("unshare")
        .args(["--net", "--mount", "sh", "-c", "mount -t tmpfs tmpfs /run && exec \"$0\" \"$@\""])
        .arg(program)
        .args(["--ignored", "--exact", "system::inside_a_network_of_its_own", "--nocapture"])
        .env(INSIDE, "1")
        .status()
        .expect("unshare starts");
    assert!(status.success(), "see above: {status}");
}

#[test]
#[ignore = "the test above runs it where it can do no harm"]
fn inside_a_network_of_its_own() {
    if std::env::var_os(INSIDE).is_none() {
        return;
    }
    let mut cluster = network_cluster();
    lose_packets(&mut cluster);
    for leader_is_deaf in [true, false] {
        cut_one_way(&mut cluster, leader_is_deaf);
    }
}

/// Three nodes in namespaces n1 to n3, joined by a bridge in the namespace of this process.
fn network_cluster() -> Cluster {
    let script = "ip link set lo up && ip link add br0 type bridge && ip addr add 10.99.0.254/24 dev br0 \
                  && ip link set br0 up";
    run(&["sh", "-ec", script]);
    for node in 1..=3 {
        let script = format!(
            "ip netns add n{node}; ip link add v{node} type veth peer name eth0 netns n{node}
             ip link set v{node} master br0 up; ip -n n{node} link set lo up
             ip -n n{node} addr add 10.99.0.{node}/24 dev eth0; ip -n n{node} link set eth0 up
             ip netns exec n{node} nft add table inet t
             ip netns exec n{node} nft 'add chain inet t c {{ type filter hook input priority 0; }}'"
        );
        run(&["sh", "-ec", &script]);
    }
    let settings = format!("{SETTINGS}[anonymous]\nread = ['']\nwrite = ['']\n");
    let mut options = ClusterOptions::new(3).wait_time("0.5").settings(&settings);
    options.ips = (0..3).map(ip).collect();
    let mut cluster = create(&options);
    for node in 0..3 {
        let words = ["ip", "netns", "exec", &format!("n{}", node + 1)];
        cluster.node(node).set_launcher(words.iter().map(ToString::to_string).collect());
        cluster.node(node).start();
    }
    cluster.wait_all_ready();
    cluster
}

/// Adds a firewall rule for packets that arrive at a node.
fn add_rule(node: usize, rule: &str) {
    run(&["sh", "-ec", &format!("ip netns exec n{} nft 'add rule inet t c {rule}'", node + 1)]);
}

fn remove_rules() {
    for node in 1..=3 {
        run(&["ip", "netns", "exec", &format!("n{node}"), "nft", "flush", "chain", "inet", "t", "c"]);
    }
}

/// One packet in ten between nodes is lost.
fn lose_packets(cluster: &mut Cluster) {
    for node in 0..3 {
        add_rule(node, "ip saddr 10.99.0.1-10.99.0.3 numgen random mod 100 < 10 counter drop");
    }
    let writers = start_writers(cluster, "loss");
    let rules = Command::new("ip").args(["netns", "exec", "n1", "nft", "list", "ruleset"]).output();
    let rules = String::from_utf8_lossy(&rules.expect("nft runs").stdout).into_owned();
    assert!(!rules.contains("packets 0 "), "no packet was lost: {rules}");
    remove_rules();
    cluster.wait_all_ready();
    let so_far: Vec<usize> = writers.iter().map(Writer::acknowledged).collect();
    wait_acknowledged(&writers, &so_far);
    check_all(cluster, writers);
}

/// Drops all packets from the other nodes to the leader, or all in the opposite direction.
fn cut_one_way(cluster: &mut Cluster, leader_is_deaf: bool) {
    let leader = cluster.leader();
    let others = cluster.others(leader);
    write_once(&mut cluster.client(leader), "one-way", "old").expect("the cluster is whole");
    let writers = start_writers(cluster, &format!("one-way-{leader_is_deaf}"));
    for other in &others {
        if leader_is_deaf {
            add_rule(leader, &format!("ip saddr {} drop", ip(*other)));
        } else {
            add_rule(*other, &format!("ip saddr {} drop", ip(leader)));
        }
    }
    wait_until("another leader", || {
        let names: Vec<_> = others.iter().map(|other| cluster.leader_by(*other)).collect();
        let old = format!("host{}", leader + 1);
        names.iter().all(|name| name.as_ref().is_some_and(|name| *name != old))
    });
    let new = format!("new {leader_is_deaf}");
    wait_for("a write without the old leader", || {
        write_once(&mut cluster.client(others[0]), "one-way", &new).ok()
    });
    let mut cut_off = cluster.client(leader);
    for _ in 0..5 {
        let answer = cut_off.ask("GET", "/v1/storage/key/one-way?timeout=100ms", &[], b"");
        assert!(matches!(answer.status, 503 | 504), "a read without a majority: {answer:?}");
    }
    remove_rules();
    cluster.wait_all_ready();
    let answer = cut_off.ask("GET", "/v1/storage/key/one-way", &[], b"");
    assert_eq!(answer.text(), new);
    check_all(cluster, writers);
}

/// Starts a writer at each node, and waits until each has some acknowledged writes.
fn start_writers(cluster: &Cluster, name: &str) -> [Writer; 3] {
    let writers = [0, 1, 2].map(|node| Writer::start(cluster.client_address(node), format!("{name}/{node}")));
    wait_acknowledged(&writers, &[0; 3]);
    writers
}

fn check_all(cluster: &Cluster, writers: [Writer; 3]) {
    for (node, writer) in writers.into_iter().enumerate() {
        let seen = writer.stop();
        let mut client = cluster.client((node + 1) % 3);
        assert_all_there(&mut client, &seen.acknowledged);
        assert_none_there(&mut client, &seen.failed_writes);
    }
}

// ---- the journal --------------------------------------------------------------------------------------------------

#[test]
fn lines_for_the_journal_have_their_priority() {
    let mut cluster = create(&ClusterOptions::new(1).settings(SETTINGS));
    // This causes a warning.
    run(&["chmod", "644", cluster.directory().join("keva.secret").to_str().expect("text")]);
    let script = "export JOURNAL_STREAM=$(stat -L -c %d:%i /proc/$$/fd/2); exec \"$@\"";
    cluster.node(0).set_launcher(["sh", "-c", script, "sh"].map(String::from).into());
    cluster.start_node(0);
    cluster.node(0).kill();

    write(cluster.directory().join("keva.toml"), "nonsense");
    cluster.node(0).start();
    cluster.node(0).wait_exit();

    let log = cluster.node(0).log_since(0);
    for start in ["<6>INFO ", "<4>WARN ", "<3>keva: "] {
        assert!(log.lines().any(|line| line.starts_with(start)), "{start} {log}");
    }
    assert!(log.lines().all(|line| line.starts_with('<')), "{log}");
}
