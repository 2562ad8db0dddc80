//! Drops and slows packets, in a network namespace that the benchmark creates for itself.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Names the namespace in which the benchmark was started.
const OUTSIDE_VARIABLE: &str = "BENCH_OUTER_NAMESPACE";
/// How long packets can wait before a link with a limited rate. More are dropped.
const QUEUE_MS: u64 = 100;

/// Starts the benchmark again in a new namespace. Returns only there.
pub fn enter_namespace() {
    if is_inside() {
        configure("ip", "link set lo up");
        return;
    }

    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command.arg("--net").arg(std::env::current_exe().expect("a program knows its own path"));
    let error = command.args(std::env::args_os().skip(1)).env(OUTSIDE_VARIABLE, namespace()).exec();
    panic!("unshare: {error}; install util-linux");
}

fn namespace() -> std::path::PathBuf {
    std::fs::read_link("/proc/self/ns/net").expect("the kernel has network namespaces")
}

fn is_inside() -> bool {
    std::env::var_os(OUTSIDE_VARIABLE).is_some_and(|outside| outside != namespace())
}

fn configure(program: &str, arguments: &str) {
    assert!(is_inside(), "{program} must not change the network of the host");
    output_of(program, arguments);
}

fn output_of(program: &str, arguments: &str) -> String {
    let output = Command::new(program).args(arguments.split(' ')).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(output.status.success(), "{program} {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Rules for the packets of one cluster. They apply until this is dropped.
pub struct PacketRules {
    table: String,
}

impl PacketRules {
    /// Drops all packets of a process: at its listeners, and on the connections that it has dialled.
    pub fn cut_off(pid: u32, listeners: &[SocketAddr]) -> PacketRules {
        let ip = listeners[0].ip();
        let mut matches = matches_of(listeners);
        for (local, remote) in dialled_ports(pid, ip) {
            matches.push(format!("ip daddr {ip} tcp sport {local} tcp dport {remote}"));
            matches.push(format!("ip saddr {ip} tcp sport {remote} tcp dport {local}"));
        }
        PacketRules::add(ip, "input", &matches, "drop")
    }

    /// Drops packets to and from these listeners at random. They are dropped on arrival, or the sender would know.
    pub fn lose(percent: u32, listeners: &[SocketAddr]) -> PacketRules {
        let action = format!("numgen random mod 100 < {percent} drop");
        PacketRules::add(listeners[0].ip(), "input", &matches_of(listeners), &action)
    }

    fn add(cluster: IpAddr, hook: &str, matches: &[String], action: &str) -> PacketRules {
        let table = format!("ip cluster-{cluster}");
        let mut commands = vec![
            format!("create table {table}"),
            format!("add chain {table} packets {{ type filter hook {hook} priority 0; }}"),
        ];
        commands.extend(matches.iter().map(|packets| format!("add rule {table} packets {packets} {action}")));
        configure("nft", &commands.join("; "));
        PacketRules { table }
    }
}

impl Drop for PacketRules {
    fn drop(&mut self) {
        configure("nft", &format!("delete table {}", self.table));
    }
}

fn matches_of(listeners: &[SocketAddr]) -> Vec<String> {
    let mut matches = Vec::new();
    for listener in listeners {
        matches.push(format!("ip daddr {} tcp dport {}", listener.ip(), listener.port()));
        matches.push(format!("ip saddr {} tcp sport {}", listener.ip(), listener.port()));
    }
    matches
}

/// The local and the remote port of each connection from a process to this address.
fn dialled_ports(pid: u32, ip: IpAddr) -> Vec<(u16, u16)> {
    let owner = format!("pid={pid},");
    let sockets = output_of("ss", &format!("-tnpH state established dst {ip}"));
    let mut ports = Vec::new();
    for line in sockets.lines().filter(|line| line.contains(&owner)) {
        let ends: Vec<SocketAddr> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        ports.push((ends[0].port(), ends[1].port()));
    }
    ports
}

/// One slow link that all packets to and from some listeners share, until this is dropped. There can be only one.
pub struct RateLimit {
    _rules: PacketRules,
}

impl RateLimit {
    pub fn start(bits_per_second: u64, listeners: &[SocketAddr]) -> RateLimit {
        let queue_bytes = bits_per_second / 8 * QUEUE_MS / 1_000;
        // Four of the loopback interface's usual packets would fill the queue.
        configure("ip", "link set lo mtu 1500");
        configure("tc", "qdisc add dev lo root handle 1: htb");
        configure("tc", &format!("class add dev lo parent 1: classid 1:1 htb rate {bits_per_second}bit"));
        configure("tc", &format!("qdisc add dev lo parent 1:1 bfifo limit {queue_bytes}"));
        let matches = matches_of(listeners);
        RateLimit {
            _rules: PacketRules::add(listeners[0].ip(), "output", &matches, r#"meta priority set "1:1""#),
        }
    }
}

impl Drop for RateLimit {
    fn drop(&mut self) {
        configure("tc", "qdisc delete dev lo root");
        configure("ip", "link set lo mtu 65536");
    }
}
