//! A host with its own systemd and its own `/etc`, beside a node that asks for tokens.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use support::caller::Running;
use support::cluster::{Cluster, ClusterOptions, wait_for, wait_until};
use support::{launch, network};

use crate::admin::access;
use crate::program::{outcome, read};

const OWN_GROUP: &str = "$(findmnt -nf -t cgroup2 -o TARGET)$(sed -n s/^0:://p /proc/self/cgroup)";

/// A booted system. Its scripts start in `/root`, which has `web.access`, and they have root's token in a variable.
pub(super) struct BootedHost {
    init: String,
    control_group: PathBuf,
    _boot: Running,
    pub(super) cluster: Cluster,
}

impl BootedHost {
    /// `None` outside the test's own network: see [`network::isolate_test`].
    pub(super) fn start() -> Option<BootedHost> {
        let needs = format!(
            "test -x /usr/lib/systemd/systemd && test -O /usr && test -w {OWN_GROUP}/cgroup.procs && strace -V &&
             grep -q overlay /proc/filesystems ||
             {{ echo it needs root, systemd, strace, overlayfs and control groups of version 2 >&2; exit 1; }}"
        );
        if !network::isolate_test(&[&needs, network::BRIDGES]) {
            return None;
        }
        let cluster = access::start(ClusterOptions::new(1));
        access::succeed(&cluster, "access add root");
        let directory = cluster.directory().join("booted");
        fs::create_dir(&directory).expect("a scratch directory");
        let own_group = network::Host::local().run(&format!("echo {OWN_GROUP}"));
        let control_group = Path::new(own_group.trim()).join(format!("keva-test-{}", std::process::id()));

        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/process/failover/install/boot.sh");
        let mut command = launch::command("setsid");
        command.args(["unshare", "--mount"]).args([&script, &directory, &control_group]);
        let mut boot =
            Running(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().expect("it starts"));
        let init = wait_for("systemd runs", || find_init(&mut boot));
        let root_access = format!("/proc/{init}/root/root/root.access");
        fs::copy(cluster.directory().join("root.access"), root_access).expect("there is space");

        let host = BootedHost { init, control_group, _boot: boot, cluster };
        host.run("keva access add web --for lock");
        Some(host)
    }

    /// A shell on the host. Further arguments become its `"$@"`.
    pub(super) fn shell(&self, script: &str) -> Command {
        let mut command = launch::command("nsenter");
        command.args(["--target", &self.init, "--all", "--root", "--wd", "env", "--chdir=/root"]);
        command.args(["PATH=/usr/bin:/usr/sbin", "HOME=/root", "KEVA_ACCESS_FILE=/root/root.access"]);
        command.args(["sh", "-ec", script, "sh"]).env_remove("KEVA_ENDPOINT").env_remove("TMPDIR");
        command
    }

    /// The output of a script that must succeed.
    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        launch::output_of(&mut self.shell(script))
    }

    /// The exit code, the output and the errors of a script.
    pub(super) fn outcome(&self, script: &str) -> (i32, String, String) {
        outcome(&mut self.shell(script))
    }

    /// Writes a file. A relative path begins in the administrator's directory of units.
    pub(super) fn add_unit(&self, path: &str, text: &str) {
        let script = r#"cd /etc/systemd/system; umask 022; mkdir -p "$(dirname "$1")"; printf %s "$2" >"$1""#;
        launch::output_of(self.shell(script).args([path, text]));
    }

    /// The names, modes, owners and checksums of the files in `/etc`.
    pub(super) fn files(&self) -> String {
        self.run("find /etc ! -type d -printf '%p %m %u\n' -type f -exec cksum {} + | sort")
    }

    /// The process ID of the wrapper of the service `web`.
    pub(super) fn wrapper_id(&self) -> String {
        self.run("systemctl show --value --property MainPID keva-web").trim().to_owned()
    }
}

/// The process ID of the booted systemd, once it takes requests.
fn find_init(boot: &mut Running) -> Option<String> {
    assert!(boot.is_running(), "the system has not booted");
    let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", boot.0.id())).ok()?;
    let child = children.trim();
    // The earlier children still see this machine's files, which may include a socket of systemd.
    let is_systemd = fs::read_to_string(format!("/proc/{child}/comm")).ok()? == "systemd\n";
    if is_systemd && Path::new(&format!("/proc/{child}/root/run/systemd/private")).exists() {
        Some(child.to_owned())
    } else {
        None
    }
}

impl Drop for BootedHost {
    fn drop(&mut self) {
        let group = &self.control_group;
        fs::write(group.join("cgroup.kill"), "1").expect("the group exists");
        wait_until("the system is off", || read(group.join("cgroup.events")).contains("populated 0"));
        launch::output_of(Command::new("find").arg(group).args(["-depth", "-type", "d", "-delete"]));
    }
}
