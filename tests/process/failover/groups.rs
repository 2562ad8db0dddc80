//! `keva lock --unit`, with a script in place of `systemctl`, and real mounts in a namespace. The drill has the real systemd.

mod mounts;

use std::fs;
use std::process::Command;

use rustix::process::Signal;

use crate::failover::services::{exit_code, is_held};
use support::caller::{Caller, Running};
use support::cluster::{Cluster, report, wait_until};
use support::launch;

const SYSTEMCTL: &str = include_str!("groups/systemctl.sh");
const SET_UP: &str = r#"mount -t tmpfs none /run; mkdir bin data origin
    printf %s "$1" >bin/systemctl; chmod +x bin/systemctl; ln -s "$2" bin/keva
    echo inactive | tee app.service.state >data.mount.state
    echo ConditionPathExists=/run/keva-web/held >guard; echo "--bind $PWD/origin" >source
    echo >ready; exec sleep 600"#;
const LOCK: &str = "exec setsid keva lock seat --ttl 10h --service web --unit data.mount --unit app.service";
const WHOLE_RUN: [&str; 4] = ["start data.mount", "start app.service", "stop app.service", "stop data.mount"];
const KILLED_RUN: [&str; 4] =
    ["start data.mount", "start app.service", "kill app.service", "stop data.mount"];

/// A mount namespace with its own `/run`, and a cluster.
struct Host {
    namespace: Running,
    caller: Caller,
    _cluster: Cluster,
}

impl Host {
    /// `None` if the test must be skipped.
    fn new() -> Option<Host> {
        if !Command::new("unshare").args(["--mount", "true"]).status().is_ok_and(|status| status.success()) {
            report("\n!!!! SKIPPED a group of units: it needs root, and a mount namespace !!!!\n");
            return None;
        }
        let cluster = Cluster::start(1);
        let caller = Caller::new(&cluster, "client");
        let mut command = launch::command("unshare");
        command.args(["--mount", "sh", "-ec", SET_UP, "sh", SYSTEMCTL]).arg(launch::program());
        let namespace = Running(command.current_dir(&caller.directory).spawn().expect("it starts"));
        caller.wait_file("ready");
        Some(Host { namespace, caller, _cluster: cluster })
    }

    /// A host whose mount is on a loop device. `None` if the test must be skipped.
    fn with_disk() -> Option<Host> {
        let host = Host::new()?;
        if exit_code(host.start("mkfs.ext4 -qF disk 8M >&2; mount -o loop disk data; umount data")) != Some(0)
        {
            report("\n!!!! SKIPPED a group with a disk: it needs a loop device !!!!\n");
            return None;
        }
        host.run("echo \"-o loop $PWD/disk\" >source");
        Some(host)
    }

    /// Starts a script in the namespace. Its standard error goes to the file `log`.
    fn start(&self, script: &str) -> Running {
        // It must die with the test: after a mere SIGTERM, keva would try to stop the units for ever.
        let mut command = launch::command("setpriv");
        command.args(["--pdeathsig", "KILL", "nsenter"]);
        command.args(["--mount", "--wd", "--target", &self.namespace.0.id().to_string(), "sh", "-ec"]);
        command.arg(format!("exec 2>>log; PATH=$PWD/bin:$PATH; {script}"));
        Running(command.env("KEVA_ENDPOINT", &self.caller.endpoints).spawn().expect("it starts"))
    }

    fn run(&self, script: &str) {
        assert_eq!(exit_code(self.start(script)), Some(0), "{script}: {}", self.text("log"));
    }

    /// Starts a script that must end with `exec sleep`, and waits until it has got there.
    fn start_sleeper(&self, script: &str) -> Running {
        let sleeper = self.start(script);
        let name_file = format!("/proc/{}/comm", sleeper.0.id());
        wait_until(script, || fs::read_to_string(&name_file).is_ok_and(|name| name == "sleep\n"));
        sleeper
    }

    fn start_active(&self, options: &str) -> Running {
        let lock = self.start(&format!("{LOCK} {options}"));
        self.await_state("active");
        lock
    }

    fn await_state(&self, state: &str) {
        wait_until(state, || {
            let (_, output, _) = self.caller.start(&["services", "--json"]).end();
            let view: serde_json::Value = serde_json::from_str(&output).expect("JSON");
            view["services"][0]["hosts"][0]["state"] == state
        });
    }

    /// Replaces the control groups that the namespace sees with one that has only this file.
    fn set_control_file(&self, unit: &str, name: &str, text: &str) {
        let group = format!("/sys/fs/cgroup/{unit}");
        self.run(&format!("mount -t tmpfs none /sys/fs; mkdir -p {group}; echo '{text}' >{group}/{name}"));
    }

    fn text(&self, file: &str) -> String {
        self.caller.file(file).unwrap_or_default()
    }

    fn await_text(&self, file: &str, part: &str) {
        wait_until(part, || self.text(file).contains(part));
    }

    fn assert_events(&self, events: &[&str]) {
        assert_eq!(Vec::from_iter(self.text("events").lines()), events, "{}", self.text("log"));
    }

    fn assert_released(&self, lock: Running, code: i32) {
        assert_eq!(exit_code(lock), Some(code), "{}", self.text("log"));
        assert!(!is_held(&self.caller));
        self.run("test ! -e /run/keva-web/held; ! grep -q \" $PWD/data \" /proc/self/mounts");
    }
}

#[test]
fn a_slow_start_delays_the_check_and_a_slow_stop_delays_the_unmount() {
    let Some(host) = Host::new() else { return };
    host.run("touch app.service.slow");
    let lock = host.start(&format!("{LOCK} --check-start 0s --check 'grep -x active app.service.state'"));
    host.await_text("events", "start app.service");
    host.run("echo active >app.service.state");
    host.await_state("active");

    lock.send(Signal::TERM);
    host.await_text("events", "stop app.service");
    host.run("keva unit-group stop web data.mount app.service");
    host.assert_events(&WHOLE_RUN[..3]);
    assert!(is_held(&host.caller));

    host.run("echo inactive >app.service.state");
    host.assert_released(lock, 0);
    host.assert_events(&WHOLE_RUN);
}

#[test]
fn a_stop_that_waits_in_the_queue_of_a_busy_systemd_is_no_failure() {
    let Some(host) = Host::new() else { return };
    host.run("touch busy");
    let _lock = host.start_active("");
    assert!(!host.text("log").contains("has not stopped"), "{}", host.text("log"));
}

#[test]
fn the_units_can_read_the_revision_of_the_lock() {
    let Some(host) = Host::new() else { return };
    let _lock = host.start_active("");
    host.run("cp /run/keva-web/held .; keva keys seat --json >listing");
    let revision: u64 = host.text("held").trim().parse().expect("a number");
    let listing: serde_json::Value = serde_json::from_str(&host.text("listing")).expect("JSON");
    assert_eq!(listing["keys"][0]["revision"], revision, "{listing}");
}

#[test]
fn a_group_starts_without_space_for_the_revision() {
    let Some(host) = Host::new() else { return };
    host.run("mount -t tmpfs -o nr_blocks=1 none /run; echo >/run/filler");
    let _lock = host.start_active("");
    host.await_text("log", "cannot write /run/keva-web/held");
}

#[test]
fn a_host_whose_last_unit_does_not_start_is_never_active() {
    let Some(host) = Host::new() else { return };
    host.run("touch app.service.slow");
    let lock = host.start(LOCK);
    host.await_text("events", "start app.service");
    host.await_state("starting");
    host.run("echo failed >app.service.state");
    host.assert_released(lock, 1);
    host.await_text("log", "app.service did not start");
}

#[test]
fn a_signal_during_a_start_starts_no_further_unit() {
    let Some(host) = Host::new() else { return };
    host.run("touch data.mount.slow");
    let lock = host.start(LOCK);
    host.await_text("events", "start data.mount");
    host.run("rm data.mount.slow");
    lock.send(Signal::TERM);
    host.assert_released(lock, 0);
    host.assert_events(&["start data.mount", "stop data.mount"]);
}

#[test]
fn a_crash_ends_the_run_but_silence_does_not() {
    let Some(host) = Host::new() else { return };
    let lock = host.start_active("");
    host.run("touch silent");
    host.await_text("unanswered", "show\nshow\n");
    host.await_text("log", "assuming that app.service still runs");
    host.run("test -e /run/keva-web/held; echo failed >app.service.state; rm silent");
    host.assert_released(lock, 1);
    host.await_text("log", "app.service has ended");
}

#[test]
fn silence_proves_no_stop() {
    let Some(host) = Host::new() else { return };
    let lock = host.start_active("");
    host.run("touch silent");
    lock.send(Signal::TERM);
    host.await_text("log", "keeping the lock");
    assert!(is_held(&host.caller));
    host.run("rm silent");
    host.assert_released(lock, 0);
    host.assert_events(&WHOLE_RUN);
}

#[test]
fn after_sigkill_the_stop_command_kills_the_service() {
    let Some(host) = Host::new() else { return };
    let lock = host.start_active("");
    let _shell = host.start_sleeper("cd data; exec sleep 600");
    lock.send(Signal::KILL);
    host.run("flock /run/keva-web/runner.lock true; keva unit-group stop web data.mount app.service");
    host.assert_events(&KILLED_RUN);
    assert!(host.text("log").contains("busy; sent it SIGKILL"), "{}", host.text("log"));
}

#[test]
fn a_standby_stops_what_was_started_by_hand_and_needs_no_program_file() {
    let Some(host) = Host::new() else { return };
    host.run("mkdir /run/keva-web; touch /run/keva-web/held; systemctl start data.mount; systemctl start app.service");
    host.run("cp bin/keva copy; mv copy bin/keva; keva put seat other");
    let lock = host.start(LOCK);
    host.await_state("ready");
    host.assert_events(&WHOLE_RUN);

    host.run("keva rm seat; rm bin/keva");
    host.await_state("active");
    lock.send(Signal::TERM);
    host.assert_released(lock, 0);
}

#[test]
fn misuse_touches_no_unit() {
    let Some(host) = Host::new() else { return };
    let _lock = host.start_active("");
    for (script, code, message) in [
        (format!("{LOCK} --wait 0s"), 125, "another keva lock already runs"),
        (format!("rm guard; {LOCK} --wait 0s"), 125, "data.mount has no guard"),
        (format!("{LOCK} -- true"), 125, "cannot be used with"),
        ("keva lock seat --unit app.service".into(), 125, "--service"),
        (LOCK.replace("10h", "3s"), 125, "--ttl must be at least 12s"),
        ("keva unit-group run web app.service".into(), 2, "only keva lock --unit"),
    ] {
        assert_eq!(exit_code(host.start(&script)), Some(code), "{script}");
        assert!(host.text("log").contains(message), "{}", host.text("log"));
    }
    host.assert_events(&WHOLE_RUN[..2]);
}

#[test]
fn only_the_users_of_a_busy_mount_are_killed() {
    let Some(host) = Host::new() else { return };
    // Both are on the mount's device, and the first one even has its path.
    let mut bystanders =
        ["cd data; exec sleep 600", "cd origin; exec sleep 600"].map(|script| host.start_sleeper(script));
    host.run("cp $(ldd /bin/sleep | grep -o '/.*libc[^ ]*') origin");
    let lock = host.start_active("");
    let users = [
        "trap '' TERM; cd data; exec sleep 600",
        "exec sleep 600 >data/file",
        "LD_LIBRARY_PATH=$PWD/data exec sleep 600",
        "exec unshare --mount env --chdir=data sleep 600",
    ];
    let users = users.map(|script| host.start_sleeper(script));

    lock.send(Signal::TERM);
    host.assert_released(lock, 0);
    for user in users {
        host.await_text("log", &format!("process {} (sleep) keeps", user.0.id()));
        assert_eq!(exit_code(user), None);
    }
    assert!(bystanders.iter_mut().all(Running::is_running));
}

#[test]
fn a_mount_that_systemd_has_missed_keeps_the_lock() {
    let Some(host) = Host::new() else { return };
    let lock = host.start_active("");
    host.run("echo inactive >data.mount.state");
    lock.send(Signal::TERM);
    host.await_text("log", "data is still mounted");
    assert!(is_held(&host.caller));
    host.run("umount data");
    host.assert_released(lock, 0);
}

#[test]
fn an_unmount_that_hangs_keeps_the_lock() {
    let Some(host) = Host::new() else { return };
    let lock = host.start_active("");
    let helper = host.start_sleeper("exec sleep 600");
    // Until it is reaped, a killed process looks like one that has survived SIGKILL.
    let umount = host.start_sleeper("exec sleep 600");
    umount.send(Signal::KILL);
    host.set_control_file("data.mount", "cgroup.procs", &format!("{}\n{}", helper.0.id(), umount.0.id()));

    host.run("umount data; echo failed >data.mount.state");
    host.await_text("log", "data.mount has not stopped");
    assert!(is_held(&host.caller));
    assert_eq!(exit_code(umount), None);
    host.assert_released(lock, 1);
}

#[test]
fn a_process_that_systemd_does_not_count_keeps_the_lock() {
    let Some(host) = Host::new() else { return };
    let lock = host.start_active("");
    host.set_control_file("app.service", "cgroup.events", "populated 1");
    lock.send(Signal::TERM);
    host.await_text("log", "app.service has not stopped");
    let events = host.text("events");
    let mut distinct_events = Vec::from_iter(events.lines());
    distinct_events.dedup();
    assert_eq!(distinct_events, [&WHOLE_RUN[..3], &["kill app.service"]].concat());
    host.set_control_file("app.service", "cgroup.events", "populated 0");
    host.assert_released(lock, 0);
}

#[test]
#[ignore = "needs a loop device: scripts/check.sh hosts"]
fn a_lazy_unmount_keeps_the_lock_while_the_disk_is_in_use() {
    let Some(host) = Host::with_disk() else { return };
    let lock = host.start_active("");
    let shell = host.start_sleeper("cd data; exec sleep 600");
    // The open device stays with this test, so that no other test gets its number.
    host.run("findmnt -no SOURCE $PWD/data >source");
    let _device = fs::File::open(host.text("source").trim()).expect("the device exists");

    host.run("umount --lazy data; echo inactive >data.mount.state");
    host.await_text("log", "is still in use, although it is not mounted");
    assert!(is_held(&host.caller));
    drop(shell);
    host.assert_released(lock, 1);
}

#[test]
#[ignore = "needs a loop device: scripts/check.sh hosts"]
fn a_container_with_the_disk_keeps_the_lock() {
    let Some(host) = Host::with_disk() else { return };
    let lock = host.start_active("");
    let container = host.start_sleeper("exec unshare --mount sleep 600");

    lock.send(Signal::TERM);
    host.await_text("log", &format!("for process {} (sleep)", container.0.id()));
    host.await_text("log", "keeping the lock");
    assert!(is_held(&host.caller));
    drop(container);
    host.assert_released(lock, 0);
}
