//! What `keva help install` says. The other tests run with this back end too, unless they say why not.

use std::process::{Command, Stdio};

use rustix::process::Signal;

use crate::program::write;
use crate::wrappers::signals::{at_a_terminal, send};
use support::caller::{Caller, Running, runs};
use support::cluster::{Cluster, report, wait_until};
use support::launch;

/// It outlives SIGTERM, so that only a search for it can end it.
const WORKER: &str = "trap '' TERM HUP; echo $$ > worker; exec sleep 600 > /dev/null 2>&1";
const JOB: &str =
    "trap 'echo x > supervised' USR2; echo $PPID > keva; while :; do sleep 0.05; done 2> /dev/null";
const LOCK: [&str; 7] = ["lock", "k", "--ttl", "6s", "--", "sh", "job"];

/// How the worker is related to the command.
#[derive(Clone, Copy, Debug)]
enum Kinship {
    /// It has lost its parent at once.
    OrphanInGroup,
    ChildInOwnSession,
    ChildInTerminal,
}

/// Returns `keva lock`, or the terminal around it, and the process ID of the worker. In a terminal, `after` runs next.
fn start_job(caller: &Caller, kinship: Kinship, after: &str) -> (Running, String) {
    write(caller.directory.join("work"), WORKER);
    let start = match kinship {
        Kinship::OrphanInGroup => "(sh work &)",
        Kinship::ChildInOwnSession => "setsid sh work &",
        Kinship::ChildInTerminal => "sh work &",
    };
    write(caller.directory.join("job"), format!("{start}\n{JOB}"));

    let running = match kinship {
        Kinship::ChildInTerminal => at_a_terminal(caller, &format!("\"$KEVA\" {}; {after}", LOCK.join(" "))),
        _ => caller.start(&LOCK),
    };
    send(&caller.wait_file("keva"), Signal::USR2);
    caller.wait_file("supervised");
    (running, caller.wait_file("worker"))
}

const ALL: [Kinship; 3] = [Kinship::OrphanInGroup, Kinship::ChildInOwnSession, Kinship::ChildInTerminal];

#[test]
fn a_lost_lock_ends_the_processes_that_outlive_the_command() {
    for kinship in ALL {
        let cluster = Cluster::start(1);
        let caller = Caller::new(&cluster, "client");
        let (running, worker) = start_job(&caller, kinship, "exit");

        assert_eq!(caller.ask("DELETE", "/v1/storage/key/k", "").0, 200);
        let (_, output, errors) = running.end();
        assert!(!runs(&worker), "{kinship:?}");
        assert!((output + &errors).contains("only Linux finds all"), "{kinship:?}: {errors}");
    }
}

#[test]
fn the_processes_die_with_keva() {
    for kinship in ALL {
        let cluster = Cluster::start(1);
        let caller = Caller::new(&cluster, "client");
        let (_running, worker) = start_job(&caller, kinship, "read line");

        send(&caller.wait_file("keva"), Signal::KILL);
        wait_until(&format!("the worker to end: {kinship:?}"), || !runs(&worker));
    }
}

/// Runs `job` under a lock, with the script `ps` mounted over that program. `None` if the test must be skipped.
fn start_with_ps(caller: &Caller, ps: &str, job: &str) -> Option<Running> {
    if !Command::new("unshare").args(["--mount", "true"]).status().is_ok_and(|status| status.success()) {
        report("SKIPPED: a replaced ps, which needs a mount namespace");
        return None;
    }
    write(caller.directory.join("ps"), format!("#!/bin/sh\ncd \"{}\"\n{ps}", caller.directory.display()));
    write(caller.directory.join("job"), job);
    let script = "cp /bin/ps real-ps && chmod +x ps && mount --bind ps /bin/ps && exec setsid \"$0\" \"$@\"";
    let mut command = launch::command("unshare");
    command.args(["--mount", "sh", "-c", script]).arg(launch::program()).args(LOCK);
    command.env("KEVA_ENDPOINT", &caller.endpoints).current_dir(&caller.directory).stderr(Stdio::null());
    Some(Running(command.spawn().expect("it starts")))
}

/// The command forks and crashes while `ps` runs, so that one list has neither the command nor its child.
#[test]
fn a_child_that_one_list_has_missed_is_stopped() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "client");
    let ps = r#"test -s command && test ! -e go || exec ./real-ps "$@"
        ./real-ps "$@" | grep -v "^ *$(cat command) "; : > go; until test -s worker; do :; done"#;
    let job = "echo $$ > command; until test -e go; do :; done; sleep 600 >&- & echo $! > worker; exit 139";
    let Some(running) = start_with_ps(&caller, ps, job) else { return };
    wait_until("the end of keva", || !runs(&running.0.id().to_string()));
    assert!(!runs(&caller.wait_file("worker")));
}

/// Until the witness runs, the command would get a signal for the whole job twice. So no `ps` may delay the witness.
#[test]
fn the_witness_starts_before_the_next_list() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "client");
    // With three children, the command has started.
    let ps = r#"count=$(wc -w < /proc/$PPID/task/$PPID/children)
        test -s children || test $count -lt 3 || echo $count > children; exec ./real-ps "$@""#;
    let Some(_running) = start_with_ps(&caller, ps, "exec sleep 600") else { return };
    assert_eq!(caller.wait_file("children").trim(), "4", "the guard, the command, the witness and ps");
}

/// `ps` begins to hang after `keva` has seen the worker.
#[test]
fn a_hanging_list_does_not_keep_known_processes_alive() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "client");
    write(caller.directory.join("work"), WORKER);
    let ps = "test -e hang && exec sleep 600\n\
              test -s worker && is_late=1; ./real-ps \"$@\"; test -z \"$is_late\" || echo x > seen";
    let job = "trap '' TERM; setsid sh work & echo $$ > command; exec sleep 600";
    let Some(running) = start_with_ps(&caller, ps, job) else { return };

    caller.wait_file("seen");
    write(caller.directory.join("hang"), "");
    assert_eq!(caller.ask("DELETE", "/v1/storage/key/k", "").0, 200);
    for name in ["command", "worker"] {
        wait_until(&format!("the end of the {name}"), || !runs(&caller.wait_file(name)));
    }
    std::fs::remove_file(caller.directory.join("hang")).expect("it exists");
    wait_until("the end of keva", || !runs(&running.0.id().to_string()));
}

#[test]
fn a_floating_address_is_refused() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "client");
    caller.check(&["lock", "k", "--address", "192.0.2.10"], 125, "", "--address works only on Linux");
    assert_eq!(caller.ask("GET", "/v1/storage/key/k", "").0, 204);
}

#[test]
fn a_node_says_that_it_is_for_trials() {
    let mut cluster = Cluster::start(1);
    assert!(cluster.node(0).log_since(0).contains("on this system a node is only for trials"));
}
