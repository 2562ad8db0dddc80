//! What only the kernel shows: failed syncs, the order of system calls, and lost packets. Most of these tests need root and
//! some tools, and report that they were skipped otherwise.

use std::mem::MaybeUninit;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

use crate::node::secrets::{SETTINGS, create};
use crate::program::{change_config, write};
use support::cluster::{Cluster, ClusterOptions, report, wait_for, wait_until};
use support::failover::wait_acknowledged;
use support::http_client::HttpClient;
use support::launch;
use support::network::{self, BRIDGES, Host};
use support::workload::{Writer, assert_all_there, assert_none_there, write_once};

/// Runs a command and says whether it succeeded.
fn succeeds(words: &[&str]) -> bool {
    let mut command = launch::command(words[0]);
    command.args(&words[1..]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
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
    let only_ipv6 = "echo 1 > /proc/sys/net/ipv6/bindv6only";
    if !network::isolate_test(&[only_ipv6]) {
        return;
    }
    Host::local().run(only_ipv6);
    let mut cluster = Cluster::create(&ClusterOptions::new(1).settings("trusted_network = true\n"));
    let ipv4 = format!("'{}'", cluster.ip());
    change_config(&mut cluster, 0, &ipv4, "'::1'\nbind_address = '::'");
    cluster.start_node(0);
    for ip in [IpAddr::from(Ipv6Addr::LOCALHOST), IpAddr::from(Ipv4Addr::LOCALHOST)] {
        let mut client = HttpClient::new((ip, cluster.client_address(0).port()).into());
        assert_eq!(client.ask("GET", "/livez", &[], b"").status, 200, "{ip}");
    }
}

// ---- a network that loses packets ---------------------------------------------------------------------------------

/// The address of a node in the network that the test makes.
fn ip(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 99, 0, 1 + u8::try_from(node).expect("few nodes"))
}

#[test]
fn lost_packets_and_one_way_links_lose_no_write() {
    if !network::isolate_test(&[BRIDGES, "nft list ruleset"]) {
        return;
    }
    Host::local().run(
        "ip link add nodes address 02:00:00:00:01:fe up type bridge; ip address add 10.99.0.254/24 dev nodes",
    );
    let hosts = [0, 1, 2].map(start_host);
    let mut cluster = start_cluster(&hosts);
    lose_packets(&mut cluster, &hosts);
    for leader_is_deaf in [true, false] {
        cut_one_way(&mut cluster, &hosts, leader_is_deaf);
    }
}

fn start_host(node: usize) -> Host {
    let host = Host::start(&format!("host{}", node + 1));
    host.connect("eth0", "nodes", &format!("cable{node}"));
    host.run(&format!("ip link set eth0 up; ip address add {}/24 dev eth0", ip(node)));
    host.run("nft 'add table inet t; add chain inet t c { type filter hook input priority 0; }'");
    host
}

fn start_cluster(hosts: &[Host]) -> Cluster {
    let settings = format!("{SETTINGS}[anonymous]\nread = ['']\nwrite = ['']\n");
    let mut options = ClusterOptions::new(3).wait_time("0.5").settings(&settings);
    options.ips = (0..3).map(ip).collect();
    let mut cluster = create(&options);
    for (node, host) in hosts.iter().enumerate() {
        cluster.node(node).set_launcher(host.launcher());
    }
    cluster.start_all();
    cluster
}

/// Adds a firewall rule for packets that arrive at a host.
fn add_rule(host: &Host, rule: &str) {
    host.run(&format!("nft 'add rule inet t c {rule}'"));
}

fn remove_rules(hosts: &[Host]) {
    for host in hosts {
        host.run("nft flush chain inet t c");
    }
}

/// One packet in ten between nodes is lost.
fn lose_packets(cluster: &mut Cluster, hosts: &[Host]) {
    for host in hosts {
        add_rule(host, "ip saddr 10.99.0.1-10.99.0.3 numgen random mod 100 < 10 counter drop");
    }
    let writers = start_writers(cluster, "loss");
    let rules = hosts[0].run("nft list ruleset");
    assert!(!rules.contains("packets 0 "), "no packet was lost: {rules}");
    remove_rules(hosts);
    cluster.wait_all_ready();
    let so_far: Vec<usize> = writers.iter().map(Writer::acknowledged).collect();
    wait_acknowledged(&writers, &so_far);
    check_all(cluster, writers);
}

/// Drops all packets from the other nodes to the leader, or all in the opposite direction.
fn cut_one_way(cluster: &mut Cluster, hosts: &[Host], leader_is_deaf: bool) {
    let leader = cluster.leader();
    let others = cluster.others(leader);
    write_once(&mut cluster.client(leader), "one-way", "old").expect("the cluster is whole");
    let writers = start_writers(cluster, &format!("one-way-{leader_is_deaf}"));
    for other in &others {
        if leader_is_deaf {
            add_rule(&hosts[leader], &format!("ip saddr {} drop", ip(*other)));
        } else {
            add_rule(&hosts[*other], &format!("ip saddr {} drop", ip(leader)));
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
    remove_rules(hosts);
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
    let mut cluster = create(&ClusterOptions::new(1).settings(&format!("{SETTINGS}[anonymous]\n")));
    // This causes a warning.
    launch::output_of(Command::new("chmod").arg("644").arg(cluster.directory().join("keva.secret")));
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
