//! Hosts in network namespaces. `eth0` has the users and the floating addresses, and `eth1` leads to the only node.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::program::write;
use support::caller::Running;
use support::cluster::{report, wait_until};
use support::launch;

const CONFIG: &str = "trusted_network = true\n[[node]]\nidentity = 'node'\naddress = '198.51.100.1'\n\
                      keva_port = 8370\nuser_port = 8380\n";
const SWITCH: &str = "ip link set lo up; ip link add users up type bridge mcast_snooping 0
    ip address add 192.0.2.1/24 dev users; ip address add 2001:db8::1/64 dev users nodad
    ip link add nodes up type bridge; ip address add 198.51.100.1/24 dev nodes";

/// Namespaces that last as long as this value.
pub(super) struct Machine {
    holder: Running,
    directory: PathBuf,
}

/// A `keva` whose standard error goes to a file.
pub(super) struct Logged {
    pub(super) process: Running,
    log: PathBuf,
}

pub(super) struct Lan {
    pub(super) node: Logged,
    /// It is also the users' host.
    pub(super) switch: Machine,
    directory: TempDir,
}

impl Lan {
    /// `None` if this machine cannot have one.
    pub(super) fn start() -> Option<Lan> {
        let namespaces = ["--map-root-user", "--net", "--uts"];
        let trial =
            "ip link add br0 type bridge; ip link add v0 type veth peer v1; ip address add ::2 dev v0";
        let tried = Command::new("unshare").args(namespaces).args(["sh", "-ec", trial]).output();
        if !tried.is_ok_and(|output| output.status.success()) {
            report("SKIPPED: a test of floating addresses, which needs namespaces, IPv6 and ip (iproute2)");
            return None;
        }

        let directory = tempfile::tempdir().expect("a scratch directory");
        write(directory.path().join("keva.toml"), CONFIG);
        let switch = Machine::start(Command::new("unshare").args(namespaces), directory.path().to_owned());
        switch.run(SWITCH);
        let node =
            switch.keva("node", "--config-file keva.toml --node-identity node --working-directory data");
        switch.run("$KEVA put ready yes --timeout 4m");
        Some(Lan { node, switch, directory })
    }

    /// Connects `hostN` with the cables `usersN` and `nodesN`.
    pub(super) fn add_host(&self, number: u8) -> Machine {
        let mut unshare = self.switch.command("unshare");
        let host = Machine::start(unshare.args(["--net", "--uts"]), self.directory.path().to_owned());
        let pid = host.holder.0.id();
        self.switch.run(&format!(
            "ip link add users{number} up master users type veth peer eth0 address 02:00:00:00:00:0{number} netns {pid}
             ip link add nodes{number} up master nodes type veth peer eth1 netns {pid}"
        ));
        host.run(&format!(
            "hostname host{number}; for name in lo eth0 eth1; do ip link set $name up; done
             ip address add 192.0.2.1{number}/24 dev eth0; ip address add 2001:db8::1{number}/64 dev eth0 nodad
             ip address add 198.51.100.1{number}/24 dev eth1"
        ));
        host
    }

    /// The value of the key `seat`, or nothing.
    pub(super) fn holder(&self) -> String {
        self.switch.run("curl -sSf --noproxy '*' $KEVA_ENDPOINT/v1/storage/key/seat")
    }

    /// The line of the key `seat`, as text.
    pub(super) fn line(&self) -> String {
        self.switch.run("curl -sSf --noproxy '*' $KEVA_ENDPOINT/v1/storage/key/seat?waiters")
    }

    pub(super) fn await_waiter(&self, name: &str) {
        wait_until(&format!("{name} is in line"), || self.line().contains(name));
    }
}

impl Machine {
    fn start(unshare: &mut Command, directory: PathBuf) -> Machine {
        unshare.args(["sh", "-c", "echo; exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = Running(unshare.spawn().expect("util-linux is there"));
        let output = holder.0.stdout.as_mut().expect("it is piped");
        BufReader::new(output).read_line(&mut String::new()).expect("the namespaces exist");
        Machine { holder, directory }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = launch::command("nsenter");
        command.args(["--user", "--net", "--uts", "--preserve-credentials"]);
        command.arg(format!("--target={}", self.holder.0.id())).args(["setsid", program]);
        command.env("KEVA_ENDPOINT", "198.51.100.1:8380");
        command.current_dir(&self.directory).stdin(Stdio::null());
        command
    }

    /// The output of a script that must succeed.
    pub(super) fn run(&self, script: &str) -> String {
        let output = self.command("sh").args(["-ec", script]).output().expect("it starts");
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    }

    /// A shell splits the arguments.
    pub(super) fn keva(&self, name: &str, arguments: &str) -> Logged {
        let log = self.directory.join(format!("{name}.log"));
        let mut command = self.command("sh");
        command.args(["-c", &format!("exec \"$KEVA\" {arguments}")]);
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
