//! Drops and slows packets, in a network namespace that the benchmark creates for itself.

use std::net::{IpAddr, SocketAddr};

use support::launch;
use support::network::Host;

/// How long packets can wait before a link with a limited rate. More are dropped.
const QUEUE_MS: u64 = 100;

fn run(program: &str, arguments: &str) -> String {
    launch::output_of(Host::local().command(program).args(arguments.split(' ')))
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
        run("nft", &commands.join("; "));
        PacketRules { table }
    }
}

impl Drop for PacketRules {
    fn drop(&mut self) {
        run("nft", &format!("delete table {}", self.table));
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
    let sockets = run("ss", &format!("-tnpH state established dst {ip}"));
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
        run("ip", "link set lo mtu 1500");
        run("tc", "qdisc add dev lo root handle 1: htb");
        run("tc", &format!("class add dev lo parent 1: classid 1:1 htb rate {bits_per_second}bit"));
        run("tc", &format!("qdisc add dev lo parent 1:1 bfifo limit {queue_bytes}"));
        let matches = matches_of(listeners);
        RateLimit {
            _rules: PacketRules::add(listeners[0].ip(), "output", &matches, r#"meta priority set "1:1""#),
        }
    }
}

impl Drop for RateLimit {
    fn drop(&mut self) {
        run("tc", "qdisc delete dev lo root");
        run("ip", "link set lo mtu 65536");
    }
}
