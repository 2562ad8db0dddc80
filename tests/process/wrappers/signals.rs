//! Signals, and special environments of commands that hold a lock: process 1 of a container, terminals, and hosts that
//! sleep.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::program::write;
use support::caller::{Caller, Running, check_end, runs};
use support::cluster::{Cluster, ClusterOptions, report, wait_for, wait_until};
use support::disks::wait_said;
use support::launch;
use support::preload::build_library;

pub(crate) fn send(pid: &str, signal: Signal) {
    let pid = pid.trim().parse().ok().and_then(Pid::from_raw).expect("a number");
    kill_process(pid, signal).expect("it runs");
}

/// Runs a shell script with the program as `$KEVA`, at a terminal of its own.
pub(crate) fn at_a_terminal(caller: &Caller, script: &str) -> Running {
    let mut command = launch::command("script");
    command.args(["-qec", script, "/dev/null"]);
    command.env("KEVA_ENDPOINT", &caller.endpoints).env("SHELL", "/bin/sh").current_dir(&caller.directory);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Running(command.spawn().expect("util-linux is there"))
}

/// Each command prints one line and dies by the signal, as a shell expects.
#[test]
fn every_command_ends_at_signals() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "ends");
    assert_eq!(caller.ask("PUT", "/v1/storage/key/busy", "me").0, 200);
    let waiting: [&[&str]; 5] = [
        &["watch", "--prefix", ""],
        &["get", "absent", "--wait", "1h"],
        &["lock", "busy", "--", "true"],
        &["put", "a", "b", "--endpoint", "127.0.0.1:1", "--timeout", "1h"],
        &["bench", "--seconds", "3600", "--connections", "1"],
    ];
    for words in waiting {
        for (signal, name) in [(Signal::TERM, "SIGTERM"), (Signal::INT, "SIGINT"), (Signal::HUP, "SIGHUP")] {
            let child = caller.start(words);
            wait_until("its handlers", || has_handlers(child.0.id()));
            child.send(signal);
            let (code, _, errors) = child.end();
            assert_eq!((code, errors), (None, format!("keva: ended by {name}\n")), "{words:?}");
        }
    }
}

/// Whether a process has installed its signal handlers. It installs the one for SIGCHLD last.
pub(crate) fn has_handlers(pid: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap_or("0");
    u64::from_str_radix(mask.trim(), 16).expect("bits") >> (Signal::CHILD.as_raw() - 1) & 1 == 1
}

/// An incomplete backup is deleted, and only its owner can read a complete one.
#[test]
fn a_backup_that_is_ended_leaves_nothing() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "backup");
    caller.check(&["backup", "whole"], 0, "0\n", "");
    let mode = std::fs::metadata(caller.directory.join("whole")).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let node = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = node.local_addr().expect("it listens").to_string();
    let child = caller.start(&["backup", "part", "--endpoint", &endpoint]);
    let (mut client, _) = node.accept().expect("it asks");
    client
        .write_all(
            b"HTTP/1.1 200 OK\r\nKeva-Node: host1\r\n\r\n{\"keva_snapshot\":1,\"revision\":1,\"keys\":9}\n",
        )
        .expect("it reads");
    let draft = caller.directory.join("part.part");
    wait_until("the draft", || draft.exists());
    child.send(Signal::TERM);
    assert_eq!(child.end().2, "keva: ended by SIGTERM\n");
    assert!(!draft.exists() && !caller.directory.join("part").exists());
}

/// Process 1 has no default action for signals, and must reap orphaned processes itself.
#[test]
#[cfg_attr(posix_back_end, ignore = "only on Linux is keva ever process 1")]
fn as_process_1_of_a_container() {
    let container = ["--user", "--map-root-user", "--pid", "--fork", "--mount-proc"];
    if !Command::new("unshare").args(container).arg("true").status().is_ok_and(|status| status.success()) {
        return report("\n!!!! SKIPPED as_process_1_of_a_container: it may not make namespaces !!!!\n");
    }
    let mut cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "container");
    assert_eq!(caller.ask("PUT", "/v1/storage/key/busy", "me").0, 200);
    let start = |words: &[&str]| {
        let mut command = launch::command("unshare");
        command.args(container).args(["--kill-child", "keva"]).args(words);
        command.env("KEVA_ENDPOINT", &caller.endpoints).current_dir(&caller.directory);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = Running(command.spawn().expect("it starts"));
        let id = child.0.id();
        let inner = wait_for("process 1", || {
            let children = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children")).ok()?;
            has_handlers(children.trim().parse().ok()?).then_some(children)
        });
        (child, inner)
    };
    for words in [
        &["lock", "busy", "--", "true"][..],
        &["watch", "--prefix", ""],
        &["get", "absent", "--wait", "1h"],
        &["lock", "free", "--", "sleep", "60"],
    ] {
        for (signal, code) in [(Signal::TERM, 143), (Signal::INT, 130), (Signal::HUP, 129)] {
            let (child, inner) = start(words);
            send(&inner, signal);
            let (ended, _, errors) = child.end();
            assert_eq!((ended, errors.lines().count()), (Some(code), 1), "{words:?} {errors}");
        }
    }
    // Each of these loses its parent at once, and ends.
    let script = "for i in 1 2 3; do sh -c 'sleep 0.01 &'; done; \
                  while grep -qs '^State:.Z' /proc/[0-9]*/status; do sleep 0.01; done; echo x > clean; sleep 60";
    let (child, inner) = start(&["lock", "free", "--", "sh", "-c", script]);
    caller.wait_file("clean");
    send(&inner, Signal::TERM);
    check_end(child, 143, "", "ended by SIGTERM");

    cluster.node(0).terminate();
    assert!(cluster.node(0).wait_exit().success());
    let node =
        ["--config-file", "../keva.toml", "--node-identity", "host1", "--working-directory", "../workdir1"];
    let (child, inner) = start(&node);
    send(&inner, Signal::TERM);
    assert_eq!(child.end().0, Some(0), "a node");
}

/// The shell of a script exits at once. Its children must not keep running beside the next holder of the lock.
#[test]
fn a_script_at_a_terminal_ends_as_a_whole() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "terminal");
    write(caller.directory.join("job.sh"), "sh -c 'echo $$ > inner; sleep 60'; true");
    for (number, signal) in [Signal::TERM, Signal::HUP].into_iter().enumerate() {
        // In the background, as a job that outlives the command line.
        let script = "\"$KEVA\" lock seat --ttl 10m -- sh job.sh & echo $! > outer; wait $!; echo $? > code";
        let terminal = at_a_terminal(&caller, script);
        let inner = caller.wait_file("inner");
        send(&caller.wait_file("outer"), signal);
        let code = 128 + signal.as_raw();
        assert_eq!(caller.wait_file("code"), format!("{code}\n"), "{number}");
        assert!(!runs(&inner), "{signal:?}");
        caller.check(&["lock", "seat", "--wait", "0s", "--", "true"], 0, "", "");
        drop(terminal);
        for name in ["inner", "outer", "code"] {
            std::fs::remove_file(caller.directory.join(name)).expect("it is there");
        }
    }
    // Ctrl-C reaches a job in the foreground, but not the background processes of its script.
    write(caller.directory.join("job.sh"), "sh -c 'echo $$ > inner; sleep 60' & wait");
    let mut terminal = at_a_terminal(&caller, "\"$KEVA\" lock seat --ttl 10m -- sh job.sh; echo $? > code");
    let inner = caller.wait_file("inner");
    terminal.0.stdin.as_mut().expect("it is piped").write_all(b"\x03").expect("it reads");
    wait_until("the end of what Ctrl-C does not reach", || !runs(&inner));
    caller.check(&["lock", "seat", "--", "true"], 0, "", "");
}

/// At a terminal, a command says what it is waiting for.
#[test]
fn a_terminal_shows_why_a_command_waits() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "silence");
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = silent.local_addr().expect("it listens").to_string();
    let rows = [
        (&*address, "has not answered yet"),
        ("127.0.0.1:1", "Connection refused"),
        // The reason depends on how long the name server takes, so only the name is checked.
        ("unknown.invalid:8380", "unknown.invalid:8380"),
    ];
    let first_line = |words: &str| {
        let mut terminal = at_a_terminal(&caller, &format!("exec \"$KEVA\" {words}"));
        let (mut line, output) = (String::new(), terminal.0.stdout.take().expect("it is piped"));
        BufReader::new(output).read_line(&mut line).expect("text");
        line
    };
    assert_eq!(caller.ask("PUT", "/v1/storage/key/busy", "me").0, 200);
    assert_eq!(
        first_line("lock busy -- true"),
        "keva: \"me\" has the lock \"busy\"; waiting for it at place 1\r\n"
    );
    // The value has no line end, but the next prompt needs one.
    assert_eq!(first_line("get busy"), "me\r\n");
    for (endpoint, part) in rows {
        let line = first_line(&format!("get a --timeout 1h --endpoint {endpoint}"));
        assert!(line.contains(part) && line.trim_end().ends_with("; still trying"), "{line}");
    }
}

/// `CLOCK_MONOTONIC` stops while a host sleeps. Here it is stopped from the start, and no node is reachable. The command
/// must still be ended before another client can get the lock.
#[test]
fn a_lock_does_not_last_longer_on_a_host_that_sleeps() {
    const CLOCK: &str = "#include <time.h>\n#include <unistd.h>\n#include <sys/syscall.h>\n\
        int clock_gettime(clockid_t clock, struct timespec *time) {\n\
        if (clock != CLOCK_MONOTONIC) return syscall(SYS_clock_gettime, clock, time);\n\
        time->tv_sec = 1000000; time->tv_nsec = 0; return 0; }\n";
    let mut cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "sleep");
    let library = build_library(&caller.directory, CLOCK);
    let mut command =
        caller.keva(&["lock", "k", "--ttl", "6s", "--", "sh", "-c", "echo $$ > pid; exec sleep 600"]);
    let child = Running(command.env("LD_PRELOAD", library).spawn().expect("it starts"));
    let pid = caller.wait_file("pid");
    cluster.node(0).pause();
    check_end(child, 125, "", "lost the lock \"k\", and stopped the command");
    assert!(!runs(&pid));
}

/// A node logs each signal. Some signals stop it cleanly, and it ignores the others.
#[test]
fn a_node_handles_signals() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1));
    // The node has no terminal, even if the tests have one.
    cluster.node(0).set_launcher(vec![String::from("setsid")]);
    for (stop, name) in [(Signal::TERM, "SIGTERM"), (Signal::INT, "SIGINT"), (Signal::QUIT, "SIGQUIT")] {
        cluster.start_node(0);
        for (signal, part) in [
            (Signal::HUP, "SIGHUP: the node keeps running"),
            (Signal::USR1, "SIGUSR1: ignored"),
            (Signal::ALARM, "SIGALRM: ignored"),
        ] {
            let offset = cluster.node(0).log_length();
            send(&cluster.node(0).pid().to_string(), signal);
            wait_said(&mut cluster, 0, offset, &[part]);
        }
        let offset = cluster.node(0).log_length();
        send(&cluster.node(0).pid().to_string(), stop);
        assert!(cluster.node(0).wait_exit().success(), "{name}");
        assert!(cluster.node(0).log_since(offset).contains("stopping"), "{name}");
    }
    if cfg!(not(posix_back_end)) {
        // SIGRTMIN+3, by which systemd stops containers.
        cluster.start_node(0);
        let pid = cluster.node(0).pid().to_string();
        assert!(std::process::Command::new("kill").args(["-37", &pid]).status().expect("kill").success());
        assert!(cluster.node(0).wait_exit().success());
    }
    // Closing the terminal stops its node cleanly.
    let caller = Caller::new(&cluster, "terminal");
    let script = "\"$KEVA\" --config-file ../keva.toml --node-identity host1 --working-directory ../workdir1 2> log & \
                  echo $! > pid; wait $!; echo $? > code";
    let _terminal = at_a_terminal(&caller, script);
    let pid = caller.wait_file("pid");
    wait_until("the node", || cluster.is_ready(0));
    send(&pid, Signal::HUP);
    assert_eq!(caller.wait_file("code"), "0\n");
    assert!(caller.file("log").expect("it has said something").contains("stopping"));
}
