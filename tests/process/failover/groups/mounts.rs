//! A mount without a reservation, and what a standby proves. The simulator and `tests/system/shared-disk` have two real holders.

use rustix::process::Signal;
use support::cluster::wait_until;

use super::{Host, LOCK, WHOLE_RUN};
use crate::failover::services::exit_code;

impl Host {
    fn mount_keys(&self) -> String {
        self.caller.start(&["keys", "seat.mounted/"]).end().1
    }

    fn problems(&self) -> String {
        self.caller.start(&["services"]).end().2
    }
}

#[test]
fn the_mount_key_outlasts_commands_that_clear_its_folder_and_goes_with_the_lock() {
    let Some(host) = Host::new() else { return };
    let lock = host.start_active("");
    host.run("mkdir files; echo a >files/a; keva push files seat.mounted/ --delete; keva rm seat.mounted/a");
    host.run("! keva rm --prefix seat.mounted/");
    assert_eq!(host.mount_keys().lines().count(), 1);

    lock.send(Signal::TERM);
    host.assert_released(lock, 0);
    assert_eq!(host.mount_keys(), "");
}

#[test]
fn a_holder_waits_for_another_hosts_mount_until_the_command_in_the_message_has_run() {
    let Some(host) = Host::new() else { return };
    host.run("keva put seat.mounted/other:1 lost");
    let _lock = host.start(LOCK);
    wait_until("the message", || host.problems().contains("waits until other has unmounted"));
    host.assert_events(&[]);

    let problems = host.problems();
    assert!(problems.contains("no host is active"), "{problems}");
    let command = problems.lines().find_map(|line| line.split_once("with: ")).expect("a command").1;
    assert!(host.text("log").contains(command), "{}", host.text("log"));
    host.run(&format!("! {command}0"));
    host.run(command);
    host.await_state("active");
    host.assert_events(&WHOLE_RUN[..2]);
}

#[test]
fn a_waiting_holder_that_stops_leaves_the_other_hosts_key() {
    let Some(host) = Host::new() else { return };
    // A host with the same name, but another machine ID.
    host.run("keva put \"seat.mounted/$(hostname):1\" lost");
    let lock = host.start(LOCK);
    host.await_text("log", "has unmounted");
    lock.send(Signal::TERM);
    exit_code(lock);
    host.assert_events(&[]);
    assert_eq!(host.mount_keys().lines().count(), 1);
}

#[test]
fn a_mount_that_the_user_calls_unfenced_needs_no_key() {
    let Some(host) = Host::new() else { return };
    host.run("keva put seat.mounted/other:1 lost");
    let _lock = host.start_active("--unfenced $PWD/data");
    assert_eq!(host.mount_keys(), "seat.mounted/other:1\n");
}

#[test]
fn after_a_kill_the_standby_lets_go_only_when_it_has_unmounted() {
    let Some(host) = Host::new() else { return };
    let lock = host.start_active("");
    lock.send(Signal::KILL);
    host.run("flock /run/keva-web/runner.lock true; touch data.mount.slow");

    let _standby = host.start(LOCK);
    host.await_text("events", "stop data.mount");
    assert_eq!(host.mount_keys().lines().count(), 1);
    host.run("echo inactive >data.mount.state");
    wait_until("the key is gone", || host.mount_keys().is_empty());
}

#[test]
fn a_standby_is_sick_while_a_member_is_active() {
    let Some(host) = Host::new() else { return };
    host.run("keva put seat other");
    let _lock = host.start(LOCK);
    host.await_state("ready");
    host.run("echo active >app.service.state");
    wait_until("the problem", || host.problems().contains("is active there without the lock"));
    host.run("keva rm seat; echo inactive >app.service.state");
    host.await_state("active");
}

#[test]
fn a_standby_keeps_a_mount_key_that_returns_while_a_member_is_active() {
    let Some(host) = Host::new() else { return };
    let lock = host.start_active("");
    let key = host.mount_keys();
    lock.send(Signal::TERM);
    host.assert_released(lock, 0);

    // Even a host that needs no key deletes the one from an earlier installation.
    host.run("keva put seat other");
    let _standby = host.start(&format!("{LOCK} --unfenced $PWD/data"));
    host.await_state("ready");
    host.run("echo active >app.service.state");
    host.await_state("sick");
    host.run(&format!("keva put {} restored; : >looks", key.trim()));
    host.await_text("looks", "look\nlook\n");
    assert_eq!(host.mount_keys(), key);
    host.run("echo inactive >app.service.state");
    wait_until("the key is gone", || host.mount_keys().is_empty());
}

#[test]
fn a_standby_is_sick_while_its_disk_is_mounted_elsewhere() {
    let Some(host) = Host::with_disk() else { return };
    host.run("keva put seat other; echo \"What=$PWD/disk\" >>guard");
    let _lock = host.start(LOCK);
    host.await_state("ready");
    host.run("mount -o loop disk origin");
    host.await_text("log", "/origin without the lock");
    host.await_state("sick");
    host.run("umount origin");
    host.await_state("ready");
}
