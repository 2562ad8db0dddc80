//! Networks for tests. A process that adds addresses or firewall rules first starts again in a network namespace of its
//! own, which ends with it. Everything here refuses to work in any other.

use std::env;
use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use super::caller::Running;
use super::cluster::report;
use super::launch;

/// Names the namespace that was created for this process.
pub const NAMESPACE_VARIABLE: &str = "TEST_NETWORK_NAMESPACE";
const NAMESPACE_LINK: &str = "/proc/self/ns/net";

/// What [`Host::connect`] needs, for [`isolate_test`].
pub const BRIDGES: &str = "ip link add bridge0 type bridge; ip link add cable0 type veth peer cable1";

fn is_isolated() -> bool {
    let Some(own) = env::var_os(NAMESPACE_VARIABLE) else { return false };
    std::fs::read_link(NAMESPACE_LINK).is_ok_and(|current| current == own)
}

fn assert_isolated() {
    assert!(is_isolated(), "this network is not the test's own; call network::isolate_test first");
}

/// Runs its arguments in a new namespace, which has only the loopback interface.
fn in_new_namespace() -> Command {
    let mut command = Command::new("unshare");
    // Even root may lack the right, as in most containers.
    let has_right =
        Command::new("unshare").args(["--net", "true"]).output().is_ok_and(|it| it.status.success());
    if !has_right {
        command.arg("--map-root-user");
    }
    let script = format!(
        r#"ip link set lo up; export {NAMESPACE_VARIABLE}="$(readlink {NAMESPACE_LINK})"; exec "$@""#
    );
    command.args(["--net", "sh", "-ec", &script, "sh"]);
    command
}

/// Starts this program again in a new namespace. Returns only there.
pub fn isolate_program() {
    if is_isolated() {
        return;
    }
    let program = env::current_exe().expect("a program knows its own path");
    let error = in_new_namespace().arg(program).args(env::args_os().skip(1)).exec();
    panic!("unshare: {error}; install util-linux");
}

/// Runs the calling test again in a new namespace, and returns `true` only there. The test is skipped if one of the
/// scripts in `needs` fails in such a namespace.
#[must_use]
pub fn isolate_test(needs: &[&str]) -> bool {
    if is_isolated() {
        return true;
    }
    match try_namespace(needs) {
        Ok(()) => run_test_in_new_namespace(),
        Err(cause) => {
            report(&format!("SKIPPED {}: it cannot build a network of its own: {cause}", test_name()));
        }
    }
    false
}

/// Like [`isolate_test`], for a test in which the program itself can try the default ports of 127.0.0.1: commands that use
/// the nodes of an access file do, and so do nodes that join or move with the default `keva_port`. On a machine without
/// namespaces, the test runs in place, unless a node listens there.
#[must_use]
pub fn avoid_default_node() -> bool {
    let is_free = |port| TcpStream::connect(("127.0.0.1", port)).is_err();
    if try_namespace(&[]).is_err() && is_free(8370) && is_free(8380) {
        return true;
    }
    isolate_test(&[])
}

fn test_name() -> String {
    std::thread::current().name().expect("the thread of a test has its name").to_owned()
}

fn try_namespace(scripts: &[&str]) -> Result<(), String> {
    let trial = in_new_namespace().args(["sh", "-ec", &scripts.join("\n")]).output();
    let trial = trial.map_err(|error| format!("unshare: {error}"))?;
    if !trial.status.success() {
        return Err(String::from_utf8_lossy(&trial.stderr).trim_end().to_owned());
    }
    Ok(())
}

fn run_test_in_new_namespace() {
    let mut copy = in_new_namespace();
    copy.arg(env::current_exe().expect("a program knows its own path"));
    copy.args(["--include-ignored", "--exact", &test_name()]).stderr(Stdio::inherit());
    let output = copy.output().expect("there is unshare");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains(" 1 passed;"), "{printed}");
}

/// A machine in the network of a test.
pub struct Host {
    /// Keeps the namespaces of another host alive.
    holder: Option<Running>,
}

impl Host {
    /// The host on which the test itself runs. It has the bridges.
    pub fn local() -> Host {
        assert_isolated();
        Host { holder: None }
    }

    /// Another host with this name, and without any cable.
    pub fn start(name: &str) -> Host {
        let mut unshare = Host::local().command("unshare");
        unshare.args([
            "--net",
            "--uts",
            "sh",
            "-ec",
            "hostname $0; ip link set lo up; echo up; exec cat",
            name,
        ]);
        let mut holder =
            Running(unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts"));
        let mut line = String::new();
        BufReader::new(holder.0.stdout.as_mut().expect("it is piped")).read_line(&mut line).expect("text");
        assert_eq!(line, "up\n", "{name} has no namespaces");
        Host { holder: Some(holder) }
    }

    /// Connects a new `interface` of this host to a bridge. At the bridge, its end has the name `cable`.
    ///
    /// Give the bridge a MAC address. Otherwise it takes the lowest of its ports, so a new host can cut the others off.
    pub fn connect(&self, interface: &str, bridge: &str, cable: &str) {
        let pid = self.holder.as_ref().expect("the local host needs no cable").0.id();
        Host::local()
            .run(&format!("ip link add {cable} up master {bridge} type veth peer {interface} netns {pid}"));
    }

    /// The words that run a program on this host.
    pub fn launcher(&self) -> Vec<String> {
        match &self.holder {
            Some(holder) => {
                vec!["nsenter".into(), "--net".into(), "--uts".into(), format!("--target={}", holder.0.id())]
            }
            None => vec!["env".into()],
        }
    }

    pub fn command(&self, program: &str) -> Command {
        let launcher = self.launcher();
        let mut command = launch::command(&launcher[0]);
        command.args(&launcher[1..]).arg(program);
        command
    }

    /// The output of a script that must succeed.
    pub fn run(&self, script: &str) -> String {
        launch::output_of(self.command("sh").args(["-ec", script]))
    }
}
