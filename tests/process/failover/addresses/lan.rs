//! Hosts in network namespaces. `eth0` has the users and the floating addresses, and `eth1` leads to the only node.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::used::Age;
use support::caller::Running;
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::get;
use support::launch;
use support::network::{self, BRIDGES, Host};

const SWITCH: &str = "ip link add users address 02:00:00:00:00:fe up type bridge mcast_snooping 0
    ip address add 192.0.2.1/24 dev users; ip address add 2001:db8::1/64 dev users nodad
    ip link add nodes address 02:00:00:00:01:fe up type bridge; ip address add 198.51.100.1/24 dev nodes";

/// A host whose commands ask the node, and share one directory with those of all others.
pub(super) struct Machine {
    host: Host,
    node: SocketAddr,
    directory: PathBuf,
}

/// A `keva` whose standard error goes to a file.
pub(super) struct Logged {
    pub(super) process: Running,
    log: PathBuf,
}

pub(super) struct Lan {
    pub(super) cluster: Cluster,
    /// It is also the users' host.
    pub(super) switch: Machine,
}

impl Lan {
    /// `None` outside the test's own network: see [`network::isolate_test`].
    pub(super) fn start() -> Option<Lan> {
        Lan::start_at(Age::New)
    }

    pub(super) fn start_at(age: Age) -> Option<Lan> {
        if !network::isolate_test(&[BRIDGES, "ip address add ::2 dev lo"]) {
            return None;
        }
        Host::local().run(SWITCH);
        let mut options = ClusterOptions::new(1).settings("trusted_network = true\n");
        options.ips = vec![Ipv4Addr::new(198, 51, 100, 1)];
        let cluster = age.start_with(&options);
        Some(Lan { switch: Machine::new(Host::local(), &cluster), cluster })
    }

    /// Connects `hostN` with the cables `usersN` and `nodesN`.
    pub(super) fn add_host(&self, number: u8) -> Machine {
        let host = Host::start(&format!("host{number}"));
        host.connect("eth0", "users", &format!("users{number}"));
        host.connect("eth1", "nodes", &format!("nodes{number}"));
        host.run(&format!(
            "ip link set eth0 address 02:00:00:00:00:0{number} up; ip link set eth1 up
             ip address add 192.0.2.1{number}/24 dev eth0; ip address add 2001:db8::1{number}/64 dev eth0 nodad
             ip address add 198.51.100.1{number}/24 dev eth1"
        ));
        Machine::new(host, &self.cluster)
    }

    /// The value of the key `seat`, or nothing.
    pub(super) fn holder(&self) -> String {
        get(&mut self.cluster.client(0), "/v1/storage/key/seat").text()
    }

    /// The line of the key `seat`, as text.
    pub(super) fn line(&self) -> String {
        get(&mut self.cluster.client(0), "/v1/storage/key/seat?waiters").text()
    }

    pub(super) fn await_waiter(&self, name: &str) {
        wait_until(&format!("{name} is in line"), || self.line().contains(name));
    }
}

impl Machine {
    fn new(host: Host, cluster: &Cluster) -> Machine {
        Machine { host, node: cluster.client_address(0), directory: cluster.directory().to_owned() }
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = self.host.command("setsid");
        command.args(["sh", "-ec", script]).env("KEVA_ENDPOINT", self.node.to_string());
        command.current_dir(&self.directory).stdin(Stdio::null());
        command
    }

    /// The output of a script that must succeed.
    pub(super) fn run(&self, script: &str) -> String {
        launch::output_of(&mut self.shell(script))
    }

    /// A shell splits the arguments.
    pub(super) fn keva(&self, name: &str, arguments: &str) -> Logged {
        self.start(name, &format!("keva {arguments}"))
    }

    pub(super) fn start(&self, name: &str, command: &str) -> Logged {
        let log = self.directory.join(format!("{name}.errors"));
        let mut command = self.shell(&format!("exec {command}"));
        command.stderr(File::create(&log).expect("a file"));
        Logged { process: Running(command.spawn().expect("it starts")), log }
    }

    pub(super) fn has(&self, address: &str) -> bool {
        self.run("ip -o address").contains(&format!(" {address}/"))
    }

    pub(super) fn await_address(&self, address: &str) {
        wait_until(&format!("the host has {address}"), || self.has(address));
    }

    /// Its global addresses, and their routes.
    pub(super) fn settings(&self) -> String {
        self.run("ip -o address show scope global; ip route; ip -6 route show root 2001:db8::/32")
    }
}

impl Logged {
    pub(super) fn text(&self) -> String {
        fs::read_to_string(&self.log).expect("it was created")
    }

    pub(super) fn await_line(&self, part: &str) {
        wait_until(&format!("the log says: {part}"), || self.text().contains(part));
    }

    /// `None` if a signal has ended it.
    pub(super) fn exit_code(&mut self) -> Option<i32> {
        wait_until("the exit", || !self.process.is_running());
        self.process.0.wait().expect("it has ended").code()
    }

    /// It must exit with 125, and say this.
    pub(super) fn check_failure(&mut self, part: &str) {
        assert_eq!(self.exit_code(), Some(125), "{}", self.text());
        assert!(self.text().contains(part), "{}lacks {part}", self.text());
    }
}

impl Drop for Logged {
    /// A failed wait alone does not say which host was at fault.
    fn drop(&mut self) {
        if std::thread::panicking() {
            let text = fs::read_to_string(&self.log).unwrap_or_default();
            eprintln!("{}:\n{text}", self.log.display());
        }
    }
}
