//! `keva lock --stop`, and what keva says about services that it cannot stop. The file `running` stands for a
//! service that a daemon runs.

use std::fs::{self, File};
use std::process::Command;

use rustix::process::Signal;

use crate::failover::services::{exit_code, is_held};
use crate::program::write;
use crate::wrappers::signals::{at_a_terminal, send};
use support::caller::{Caller, Running, runs};
use support::cluster::{Cluster, report, wait_until};
use support::launch;

const START: &str = "echo x > running; exec sleep 600";
/// It fails while the file `broken` exists.
const STOP: &str = "test ! -e broken && rm -f running";

fn start() -> (Cluster, Caller) {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "client");
    (cluster, caller)
}

/// Standard error goes to the file `log`.
fn start_lock(caller: &Caller, options: &str, stop: &str, script: &str) -> Running {
    let mut words = vec!["lock", "seat", "--stop", stop];
    words.extend(options.split(' '));
    words.extend(["--", "sh", "-c", script]);
    let log = File::create(caller.directory.join("log")).expect("a file");
    Running(caller.keva(&words).stderr(log).spawn().expect("it starts"))
}

fn await_log(caller: &Caller, part: &str) {
    wait_until(part, || caller.file("log").is_some_and(|log| log.contains(part)));
}

#[test]
fn it_runs_before_the_wait_and_before_the_release() {
    let (_cluster, caller) = start();
    let stop = format!(
        "curl -s --noproxy '*' -o /dev/null -w '%{{http_code}}\n' {}/v1/storage/key/seat >> seen",
        caller.node
    );
    caller.check(&["lock", "seat", "--ttl", "10h", "--stop", &stop, "--", "sh", "-c", "exit 3"], 3, "", "");
    assert_eq!(caller.file("seen").as_deref(), Some("204\n200\n"));
    assert!(!is_held(&caller));

    caller.check(&["lock", "seat", "--stop", "exit 5", "--", "echo", "ran"], 125, "", "failed (exit code 5)");
}

#[test]
fn a_failing_one_keeps_the_lock_whatever_signals_arrive() {
    let (_cluster, caller) = start();
    let lock = start_lock(&caller, "--ttl 10h", STOP, START);
    caller.wait_file("running");
    write(caller.directory.join("broken"), "");
    lock.send(Signal::TERM);
    await_log(&caller, "the stop command failed (exit code 1); keeping the lock and trying again");
    await_log(&caller, &format!("kill -9 {}", lock.0.id()));

    lock.send(Signal::TERM);
    lock.send(Signal::INT);
    let failures = || caller.file("log").unwrap_or_default().matches("keeping the lock").count();
    wait_until("further tries", || failures() >= 3);
    assert!(is_held(&caller));

    fs::remove_file(caller.directory.join("broken")).expect("it exists");
    assert_eq!(exit_code(lock), None);
    assert!(!is_held(&caller) && caller.file("running").is_none());
}

/// As `docker run` does when its daemon hangs.
#[test]
fn the_way_out_is_named_even_if_the_command_never_exits() {
    let (_cluster, caller) = start();
    let script = "trap '' TERM; echo x > running; while test -e running; do sleep 0.05; done";
    let lock = start_lock(&caller, "--ttl 10h", STOP, script);
    caller.wait_file("running");
    write(caller.directory.join("broken"), "");
    lock.send(Signal::TERM);
    await_log(&caller, &format!("kill -9 {}", lock.0.id()));

    fs::remove_file(caller.directory.join("broken")).expect("it exists");
    assert_eq!(exit_code(lock), Some(0));
    assert!(!is_held(&caller));
}

#[test]
fn a_hanging_one_is_killed_and_repeated() {
    let (_cluster, caller) = start();
    let stop = "if test -e hangs; then rm hangs; echo $$ > pid; exec sleep 600; fi; rm -f running";
    let lock = start_lock(&caller, "--ttl 15s", stop, "echo x > running; touch hangs");
    assert_eq!(exit_code(lock), Some(0));
    await_log(&caller, "the stop command failed (it did not end within 5.0s); keeping the lock");
    assert!(!runs(&caller.wait_file("pid")) && caller.file("running").is_none() && !is_held(&caller));
}

/// The command starts the service only after a run of the stop command has found nothing to stop.
#[test]
fn one_that_overtakes_the_start_does_not_count() {
    let (_cluster, caller) = start();
    let stop = "rm -f running; if test -e ready; then echo $$ > overtaker; fi";
    let script = "exec 2> /dev/null; trap '' TERM; echo x > ready
                  until test -s overtaker && ! kill -0 $(cat overtaker); do sleep 0.01; done; echo x > running";
    let lock = start_lock(&caller, "--ttl 10h", stop, script);
    caller.wait_file("ready");
    lock.send(Signal::TERM);
    assert_eq!(exit_code(lock), Some(0));
    assert!(caller.file("running").is_none() && !is_held(&caller));
}

#[test]
fn no_process_outlives_a_command_with_one() {
    let (_cluster, caller) = start();
    let lock = start_lock(&caller, "--ttl 10h", "true", "sleep 600 & echo $! > pid");
    assert_eq!(exit_code(lock), Some(0));
    assert!(!runs(&caller.wait_file("pid")));
}

/// It is a child of keva, as the command is.
#[test]
fn it_gets_no_signal_that_is_meant_for_the_command() {
    let (_cluster, caller) = start();
    let stop = "if test -e running; then echo $$ >> runs; until test -e go; do sleep 0.01; done; fi";
    let script = "exec 2> /dev/null; trap 'echo x >> asked' TERM; echo x > running; \
                  until test -e go; do sleep 0.01; done; exit 0";
    let lock = start_lock(&caller, "--ttl 10h", stop, script);
    caller.wait_file("running");
    lock.send(Signal::TERM);
    caller.wait_file("runs");
    caller.wait_file("asked");
    lock.send(Signal::TERM);
    wait_until("the second signal", || caller.wait_file("asked") == "x\nx\n");

    write(caller.directory.join("go"), "");
    assert_eq!(exit_code(lock), Some(0));
    assert_eq!(caller.file("log"), None);
}

/// Without a stop command, the lock of a killed command expires.
#[test]
fn it_allows_the_release_after_a_kill() {
    let (_cluster, caller) = start();
    let options = "--ttl 10h --grace 0s --check ./well --check-interval 50ms --check-start 0s";
    let script = caller.directory.join("well");
    std::os::unix::fs::symlink("/bin/true", &script).expect("a free name");
    let lock = start_lock(&caller, options, STOP, &format!("trap '' TERM; {START}"));
    caller.wait_file("running");
    fs::remove_file(script).expect("it exists");
    assert_eq!(exit_code(lock), Some(125));
    await_log(&caller, "check that the stop command names the right service");
    await_log(&caller, "killed the command, whose check has failed, and gave up the lock");
    assert!(caller.file("running").is_none() && !is_held(&caller));
}

#[test]
fn a_lost_lock_stops_the_service_or_says_that_it_could_not() {
    let (_cluster, caller) = start();
    for (is_broken, message) in [(false, "stopped the command"), (true, "the service may run on two hosts")] {
        let lock = start_lock(&caller, "--ttl 15s", STOP, START);
        caller.wait_file("running");
        if is_broken {
            write(caller.directory.join("broken"), "");
        }
        assert_eq!(caller.ask("DELETE", "/v1/storage/key/seat", "").0, 200);
        assert_eq!(exit_code(lock), Some(125));

        let log = caller.wait_file("log");
        assert!(log.contains(message) && log.contains("lost the lock"), "{log}");
        assert_eq!(log.contains("stopped"), !is_broken, "{log}");
        assert_eq!(caller.file("running").is_some(), is_broken);
    }
}

#[test]
fn one_that_succeeds_after_the_expiry_is_no_success() {
    let (_cluster, caller) = start();
    let stop = "if test -e running; then echo x > stopping; while test -e running; do sleep 0.01; done; fi";
    let lock = start_lock(&caller, "--ttl 15s", stop, "echo x > running");
    caller.wait_file("stopping");
    lock.send(Signal::STOP);
    wait_until("the expiry", || !is_held(&caller));
    fs::remove_file(caller.directory.join("running")).expect("it exists");
    lock.send(Signal::CONT);
    assert_eq!(exit_code(lock), Some(125));
    await_log(&caller, "on two hosts");
}

#[test]
#[cfg_attr(posix_back_end, ignore = "in a terminal, only Linux finds an early orphan")]
fn a_terminal_and_the_journal_are_told_of_services_that_escape() {
    let (_cluster, caller) = start();
    std::os::unix::fs::symlink("/bin/true", caller.directory.join("docker")).expect("a free name");
    write(caller.directory.join("daemon"), "(while test -e daemon; do sleep 0.05; done) > /dev/null 2>&1 &");
    for (arguments, warning) in [
        ("-- ./docker run app", "add --stop"),
        ("--stop true -- ./docker run -d app", "must stay in the foreground"),
        ("-- sh daemon", "in the background continue without the lock"),
    ] {
        let command = format!("$KEVA lock seat {arguments}");
        let (_, output, _) = at_a_terminal(&caller, &command).end();
        assert!(output.contains(warning), "{output}");

        let journal = format!("exec 2> log; JOURNAL_STREAM=$(stat -c %d:%i log) {command}");
        assert_eq!(at_a_terminal(&caller, &journal).end().0, Some(0));
        await_log(&caller, warning);

        assert_eq!(at_a_terminal(&caller, &format!("{command} 2> log")).end().0, Some(0));
        assert_eq!(fs::read_to_string(caller.directory.join("log")).expect("it exists"), "");
    }
}

/// As with sudo. `-kill` takes from root what other users lack.
#[test]
fn a_sick_process_of_another_user_needs_the_capability() {
    let (_cluster, caller) = start();
    let is_possible =
        Command::new("setpriv").args(["--bounding-set", "-kill", "--reuid", "65534", "true"]).output();
    if !is_possible.is_ok_and(|output| output.status.success()) {
        return report("SKIPPED: a sick process of another user, which needs root");
    }
    let start_with = |capability: &str| {
        let mut command = launch::command("setpriv");
        command.args(["--bounding-set", capability, "--inh-caps", capability, "setsid", "keva"]);
        command
            .args("lock seat --ttl 10h --grace 0s --check-start 0s --check-interval 50ms --check".split(' '));
        command.args(["test ! -s pid || test $(stat -c %u /proc/$(cat pid)) = 0", "--", "sh", "-c"]);
        command.arg("trap '' TERM; echo $$ > pid; exec setpriv --reuid 65534 sleep 600");
        command.env("KEVA_ENDPOINT", &caller.endpoints).current_dir(&caller.directory);
        let log = File::create(caller.directory.join("log")).expect("a file");
        Running(command.stderr(log).spawn().expect("it starts"))
    };

    let lock = start_with("-kill");
    await_log(&caller, "AmbientCapabilities=CAP_KILL");
    let pid = caller.wait_file("pid");
    assert!(runs(&pid) && is_held(&caller));
    send(&pid, Signal::KILL);
    assert_eq!(exit_code(lock), Some(125));
    await_log(&caller, "could not kill, and so waited for, the command");

    assert_eq!(caller.ask("DELETE", "/v1/storage/key/seat", "").0, 200);
    fs::remove_file(caller.directory.join("pid")).expect("it exists");
    assert_eq!(exit_code(start_with("+kill")), Some(125));
    await_log(&caller, "killed the command");
    assert!(!runs(&caller.wait_file("pid")));
}
