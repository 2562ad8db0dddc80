//! Services under `keva lock` and `keva hold`: slow stops, health checks, standbys and outages.

use std::fs::{self, File};
use std::process::Command;

use rustix::process::Signal;

use crate::program::write;
use crate::wrappers::signals::{at_a_terminal, send};
use crate::wrappers::{idle_family, signal_each};
use support::caller::{Caller, Running, check_end, runs};
use support::cluster::{Cluster, ClusterOptions, report, wait_until};
use support::launch;

/// After SIGTERM, it runs until the file `go` exists.
const SLOW_STOP: &str = "exec 2> /dev/null; trap 'echo x > stopping' TERM; echo $$ > pid; \
                         until test -e go || test ! -e pid; do sleep 0.05; done";
const SERVER: &str = "echo $$ > pid; exec sleep 600";

fn start() -> (Cluster, Caller) {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "client");
    write(caller.directory.join("slow"), SLOW_STOP);
    (cluster, caller)
}

/// Runs a script under a wrapper, whose standard error goes to the file `log`.
fn start_logged(caller: &Caller, wrapper: &str, script: &str) -> Running {
    let words: Vec<&str> = wrapper.split(' ').chain(["--", "sh", "-c", script]).collect();
    let log = File::create(caller.directory.join("log")).expect("a file");
    Running(caller.keva(&words).stderr(log).spawn().expect("it starts"))
}

pub(crate) fn exit_code(mut running: Running) -> Option<i32> {
    wait_until("the exit", || !running.is_running());
    running.0.wait().expect("it has ended").code()
}

pub(crate) fn is_held(caller: &Caller) -> bool {
    caller.ask("GET", "/v1/storage/key/seat", "").0 == 200
}

#[test]
fn a_program_below_a_start_script_gets_its_time_until_another_signal() {
    let (_cluster, caller) = start();
    let lock = start_logged(&caller, "lock seat --ttl 10h", "sh slow; true");
    let pid = caller.wait_file("pid");
    lock.send(Signal::TERM);
    assert!(caller.wait_file("log").contains(&format!("waiting for process {} to stop", pid.trim())));
    assert!(runs(&pid) && is_held(&caller));

    lock.send(Signal::TERM);
    assert_eq!(exit_code(lock), None);
    assert!(!runs(&pid) && !is_held(&caller));
}

#[test]
fn a_child_that_ignores_the_stop_is_killed() {
    let (_cluster, caller) = start();
    let lock = start_logged(&caller, "lock seat", &format!("sh -c 'trap \"\" TERM; {SERVER}'; true"));
    let pid = caller.wait_file("pid");
    lock.send(Signal::TERM);
    assert_eq!(exit_code(lock), None);
    assert!(!runs(&pid));
}

#[test]
fn a_cleanup_that_ignores_further_signals_gets_its_time() {
    let (_cluster, caller) = start();
    write(caller.directory.join("slow"), SLOW_STOP.replace("echo x", "trap \"\" TERM; echo x"));
    let lock = start_logged(&caller, "lock seat --ttl 10h", "sh slow; true");
    caller.wait_file("pid");
    let processes = idle_family(&lock);
    lock.send(Signal::STOP);
    signal_each(&processes, Signal::TERM);
    caller.wait_file("stopping");
    lock.send(Signal::CONT);
    assert!(caller.wait_file("log").contains("waiting for process"));
}

/// The outer lock signals `other` last, because it is deepest in the tree.
#[test]
fn an_outer_lock_adds_no_signal_to_that_of_an_inner_one() {
    let (_cluster, caller) = start();
    write(caller.directory.join("slow"), SLOW_STOP.replace("x > stopping", "x >> stopping"));
    write(caller.directory.join("other"), SERVER.replace("pid", "other.pid"));
    let script = "((sh other; true); true) & keva lock inner --ttl 10h -- sh slow; true";
    let outer = start_logged(&caller, "lock seat --ttl 10h", script);
    let other = caller.wait_file("other.pid");
    caller.wait_file("pid");
    caller.ask("DELETE", "/v1/storage/key/inner", "");
    caller.wait_file("stopping");
    caller.ask("DELETE", "/v1/storage/key/seat", "");
    wait_until("the outer stop", || !runs(&other));
    idle_family(&outer);
    write(caller.directory.join("go"), "");
    assert_eq!(exit_code(outer), Some(125));
    assert_eq!(caller.wait_file("stopping"), "x\n");
}

#[test]
fn a_daemon_that_an_inner_keva_leaves_behind_gets_its_signal() {
    let (_cluster, caller) = start();
    let script = "sh slow & exec keva hold inner x -- sh -c 'echo x > started; exec sleep 600'";
    let lock = start_logged(&caller, "lock seat", script);
    caller.wait_file("pid");
    caller.wait_file("started");
    idle_family(&lock);
    lock.send(Signal::TERM);
    caller.wait_file("stopping");
    assert!(is_held(&caller));
}

#[test]
fn the_grace_limits_a_stop_and_the_time_after_a_deletion() {
    for script in ["exec sh slow", "sh slow; true"] {
        for is_deleted in [false, true] {
            let (_cluster, caller) = start();
            let lock = start_logged(&caller, "lock seat --ttl 10h --grace 10ms", script);
            let pid = caller.wait_file("pid");
            if is_deleted {
                caller.ask("DELETE", "/v1/storage/key/seat", "");
            } else {
                lock.send(Signal::TERM);
            }
            assert_ne!(exit_code(lock), Some(0));
            assert!(!runs(&pid) && !is_held(&caller));
        }
    }
}

#[test]
fn the_grace_limits_a_stop_of_hold_and_once() {
    for wrapper in ["hold seat x", "hold seat x --check true", "hold seat x --delete-on-stop", "once seat"] {
        for script in ["exec sh slow", "sh slow; true"] {
            let (_cluster, caller) = start();
            let mut running = start_logged(&caller, &format!("{wrapper} --grace 10ms"), script);
            wait_until("the start", || caller.file("pid").is_some() || !running.is_running());
            assert!(running.is_running(), "{:?}", caller.file("log"));

            running.send(Signal::TERM);
            assert_ne!(exit_code(running), Some(0));
            assert!(!runs(&caller.wait_file("pid")), "{wrapper}: {script}");
        }
    }
}

/// As under `su`. The signal wakes keva, which then notices the daemon.
#[test]
fn processes_with_new_limits_and_sessions_do_not_outlive_a_killed_lock() {
    for start_server in ["setsid sh slow &", "setsid -f sh slow;"] {
        let (_cluster, caller) = start();
        let script = format!(
            "trap 'echo x > woken' USR1; prlimit --pid $$ --locks=1000; {start_server} echo x > started; \
             while :; do sleep 0.05; done"
        );
        let lock = start_logged(&caller, "lock seat", &script);
        let pid = caller.wait_file("pid");
        caller.wait_file("started");
        lock.send(Signal::USR1);
        caller.wait_file("woken");
        idle_family(&lock);
        lock.send(Signal::KILL);
        wait_until("the end of the server", || !runs(&pid));
    }
}

#[test]
fn checks_go_on_after_a_signal_that_the_command_survives() {
    let (_cluster, caller) = start();
    let lock = ["lock", "seat", "--grace", "10ms", "--check", "test ! -e dump", "--check-start", "0s"];
    let script = format!("trap 'echo x > dump' INT; {SLOW_STOP}");
    let holder =
        caller.start(&[&lock[..], &["--check-interval", "10ms", "--", "sh", "-c", &script]].concat());
    caller.wait_file("pid");
    holder.send(Signal::INT);
    let (code, _, errors) = holder.end();
    assert!(code == Some(125) && errors.contains("whose check has failed"), "{errors}");
}

#[test]
fn a_signal_ends_the_wait_for_a_release() {
    let (mut cluster, caller) = start();
    let lock = start_logged(&caller, "lock seat --ttl 9s --release-timeout 1h", SERVER);
    let pid = caller.wait_file("pid");
    cluster.node(0).kill();
    wait_until("the stop", || !runs(&pid) && idle_family(&lock).len() == 1);
    lock.send(Signal::TERM);
    assert_eq!(exit_code(lock), Some(125));
}

#[test]
fn a_daemon_outlives_a_normal_exit_but_not_an_outer_lock() {
    let (_cluster, caller) = start();
    let script = "keva lock inner -- setsid -f sh slow; echo x > done; exec sleep 600";
    let outer = start_logged(&caller, "lock seat", script);
    let pid = caller.wait_file("pid");
    caller.wait_file("done");
    send(&pid, Signal::TERM);
    caller.wait_file("stopping");

    outer.send(Signal::KILL);
    wait_until("the end of the daemon", || !runs(&pid));
}

#[test]
fn signals_that_a_terminal_usually_sends_are_passed_on() {
    let (_cluster, caller) = start();
    let lock = start_logged(&caller, "lock seat", &format!("trap 'exit 7' WINCH; {SLOW_STOP}"));
    caller.wait_file("pid");
    lock.send(Signal::WINCH);
    assert_eq!(exit_code(lock), Some(7));

    let terminal =
        at_a_terminal(&caller, "exec \"$KEVA\" lock seat -- sh -c 'echo $PPID > keva; exec sleep 600'");
    let keva = caller.wait_file("keva");
    idle_family(&terminal);
    send(&keva, Signal::INT);
    wait_until("the exit", || !runs(&keva));
}

#[test]
fn a_holder_that_has_given_up_releases_after_the_outage() {
    let (mut cluster, caller) = start();
    let lock = start_logged(&caller, "lock seat --ttl 15s --release-timeout 1h", SERVER);
    let pid = caller.wait_file("pid");
    // The same value keeps the lock. With its node down, the holder cannot shorten this TTL again.
    lock.send(Signal::STOP);
    let value = caller.ask("GET", "/v1/storage/key/seat", "").1;
    assert_eq!(caller.ask("PUT", "/v1/storage/key/seat?ttl=10h", &value).0, 200);
    cluster.node(0).kill();
    lock.send(Signal::CONT);

    wait_until("the stop", || !runs(&pid));
    cluster.start_node(0);
    assert_eq!(exit_code(lock), Some(125));
    assert!(!is_held(&caller));
}

#[test]
fn a_holder_that_had_to_kill_does_not_wait_to_release() {
    let (mut cluster, caller) = start();
    let lock = start_logged(&caller, "lock seat --ttl 9s --release-timeout 1h", SLOW_STOP);
    caller.wait_file("pid");
    cluster.node(0).kill();
    assert_eq!(exit_code(lock), Some(125));
}

/// The check passes only in its 5th and 8th run.
#[test]
fn a_sick_holder_gives_way_after_failures_in_a_row() {
    let (_cluster, caller) = start();
    let check = "test -e pid || exit; echo >> runs; case $(wc -l < runs) in 5 | 8) ;; *) exit 4 ;; esac";
    let lock = ["lock", "seat", "--ttl", "10h", "--grace", "1h", "--check", check, "--check-start", "1h"];
    let rest = ["--check-interval", "10ms", "--check-failures", "3", "--", "sh", "slow"];
    let holder = caller.start(&[&lock[..], &rest].concat());
    caller.wait_file("stopping");
    assert_eq!(caller.wait_file("runs").len(), 11);

    let standby = start_logged(&caller, "lock seat", "test -e go");
    let notice = caller.wait_file("log");
    assert!(notice.ends_with("has the lock \"seat\"; waiting for it at place 1\n"), "{notice}");
    write(caller.directory.join("go"), "");
    let (code, _, errors) = holder.end();
    assert_eq!((code, errors.matches("exit code 4").count()), (Some(125), 5), "{errors}");
    assert_eq!(exit_code(standby), Some(0));
    assert_eq!(caller.wait_file("log"), notice + "keva: got the lock \"seat\"\n");
}

#[test]
fn a_service_that_never_works_and_hangs_is_killed_and_its_lock_expires() {
    let (_cluster, caller) = start();
    let check = "until test -e pid; do sleep 0.01; done; false";
    let lock = ["lock", "seat", "--ttl", "10h", "--check", check, "--check-start", "0s", "--grace", "10ms"];
    let (code, _, errors) = caller.start(&[&lock[..], &["--", "sh", "slow"]].concat()).end();
    assert_eq!(code, Some(125));
    assert!(errors.contains("killed the command"), "{errors}");
    assert!(!runs(&caller.wait_file("pid")) && is_held(&caller));
}

#[test]
fn hold_can_delete_its_key_when_the_stop_begins() {
    let (_cluster, caller) = start();
    let hold = caller.start(&["hold", "seat", "x", "--ttl", "10h", "--delete-on-stop", "--", "sh", "slow"]);
    let pid = caller.wait_file("pid");
    assert!(is_held(&caller));
    hold.send(Signal::TERM);
    wait_until("the deletion", || !is_held(&caller));
    assert!(runs(&pid));
    fs::remove_file(caller.directory.join("pid")).expect("it is there");
    check_end(hold, 0, "", "");
}

#[test]
fn hold_with_a_check_starts_its_command_in_an_outage() {
    let (mut cluster, caller) = start();
    cluster.node(0).pause();
    let _hold = start_logged(&caller, "hold seat x --check true --timeout 1h", SERVER);
    caller.wait_file("pid");
    assert!(caller.wait_file("log").contains("when the cluster answers"));
    cluster.node(0).resume();
    wait_until("the key", || is_held(&caller));
}

#[test]
fn holders_do_not_use_up_the_connections_of_a_node() {
    let cluster =
        Cluster::start_with(&ClusterOptions::new(1).settings("[limits]\nclient_connections = 16\n"));
    let caller = Caller::new(&cluster, "client");
    let mut holders = Vec::new();
    for number in 0..20 {
        let name = format!("seat{number}");
        holders.push(start_logged(&caller, &format!("lock {name} --ttl 10h"), &SERVER.replace("pid", &name)));
        caller.wait_file(&name);
    }
}

/// A wrapper that finds no `/proc`, and has no terminal. `None` if this host has no mount namespaces.
fn without_proc(caller: &Caller, script: &str) -> Option<Command> {
    let unshare = |script: &str| {
        let mut command = launch::command("setsid");
        command.args(["unshare", "--map-root-user", "--mount", "sh", "-c"]);
        command.arg(format!("mount -t tmpfs none /proc && {script}")).current_dir(&caller.directory);
        command.env("KEVA_ENDPOINT", &caller.endpoints);
        command
    };
    if !unshare("true").status().is_ok_and(|status| status.success()) {
        report("\n!!!! SKIPPED a lock without /proc: it needs a mount namespace !!!!\n");
        return None;
    }
    Some(unshare(script))
}

/// The child outlives its start script, and then looks for the lock.
#[test]
fn the_lock_stays_while_a_child_runs_that_keva_cannot_see() {
    let (_cluster, caller) = start();
    let script = "trap '' TERM; (sleep 1; \"$KEVA\" get seat > value; echo $? > found) & kill -KILL $$";
    write(caller.directory.join("service"), script);
    let line = r#"exec "$KEVA" lock seat --grace 4m -- sh service"#;
    let Some(mut command) = without_proc(&caller, line) else { return };
    assert_eq!(command.output().expect("it starts").status.code(), Some(137));
    assert_eq!(caller.wait_file("found"), "0\n");
}

#[test]
fn without_proc_a_lost_lock_stops_the_process_group() {
    let (_cluster, caller) = start();
    write(caller.directory.join("service"), "sh slow & wait");
    let line = r#"exec "$KEVA" lock seat --ttl 10h -- sh service"#;
    let Some(mut command) = without_proc(&caller, line) else { return };
    let lock = Running(command.spawn().expect("it starts"));
    let pid = caller.wait_file("pid");

    caller.ask("DELETE", "/v1/storage/key/seat", "");
    caller.wait_file("stopping");
    write(caller.directory.join("go"), "");
    assert_eq!(exit_code(lock), Some(125));
    assert!(!runs(&pid));
}

#[test]
fn without_proc_a_lost_lock_kills_all_that_is_left() {
    for script in ["sh slow & wait", "setsid sh -c 'sh slow; true' & wait"] {
        let (_cluster, caller) = start();
        write(caller.directory.join("service"), script);
        let line = r#"exec "$KEVA" lock seat --ttl 10h --grace 10ms -- sh service"#;
        let Some(mut command) = without_proc(&caller, line) else { return };
        let lock = Running(command.spawn().expect("it starts"));
        let pid = caller.wait_file("pid");

        caller.ask("DELETE", "/v1/storage/key/seat", "");
        assert_eq!(exit_code(lock), Some(125));
        assert!(!runs(&pid), "{script}");
    }
}
