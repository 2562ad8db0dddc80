//! `keva lock`, `keva once`, `keva hold` and `keva bench`: concurrent runs, failing commands, lost locks, paused nodes and
//! lost responses.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use rustix::process::Signal;

use crate::failover::queues::revision;
use crate::keys::renewals::{key_revision, renewals};
use crate::program::write;
use crate::wrappers::signals::has_handlers;
use support::caller::{Caller, Running, check_end, runs};
use support::cluster::{Cluster, ClusterOptions, LONG_WAIT_TIME, report, wait_until};
use support::http_message::take_answer;
use support::launch;

/// Short enough that a test can wait for a renewal, and long enough to survive a stall of the machine for some seconds.
const TTL: &str = "15s";

/// Three healthy nodes, which run until the cluster is dropped, and a client for them.
fn start() -> (Cluster, Caller) {
    let cluster = Cluster::start(3);
    let caller = Caller::new(&cluster, "client");
    (cluster, caller)
}

#[test]
fn only_one_has_the_lock() {
    let (_cluster, caller) = start();
    let script = "mkdir inside && sleep 0.05 && rmdir inside && echo x >> done";
    let all: Vec<Running> =
        (0..8).map(|_| caller.start(&["lock", "exclusion", "--", "sh", "-c", script])).collect();
    for child in all {
        check_end(child, 0, "", "");
    }
    assert_eq!(caller.file("done").as_deref(), Some("x\n".repeat(8).as_str()));
}

#[test]
fn a_command_inherits_the_open_files_of_its_wrapper() {
    let cluster = Cluster::start(1);
    assert_eq!(support::disks::put(&mut cluster.client(0), "app/colour", "blue").status, 200);
    let mut bash = launch::command("bash");
    bash.env("KEVA_ENDPOINT", cluster.client_address(0).to_string());
    bash.args([
        "-ec",
        r#"for words; do keva $words --timeout 4m -- cat <(echo "$words") /dev/fd/3 3< <(echo 3); done"#,
        "-",
    ]);
    let wrappers = ["lock l", "hold k v", "once o", "env app/", "env app/ --restart"];
    assert_eq!(
        launch::output_of(bash.args(wrappers)),
        wrappers.map(|words| format!("{words}\n3\n")).concat()
    );
}

/// The TTL is so long that the test would time out if a waiting command had to wait for the lock to expire.
#[test]
fn the_lock_passes_to_the_next_waiter() {
    let (_cluster, caller) = start();
    let lock = ["lock", "handed", "--ttl", "10m"];
    let with = |words: &[&'static str]| [&lock[..], words].concat();
    let script = "echo x > first; until test -e go; do sleep 0.01; done; exit 3";
    let first = caller.start(&with(&["--", "sh", "-c", script]));
    caller.wait_file("first");
    caller.check(&with(&["--wait", "0s", "--", "true"]), 124, "", "has the lock \"handed\"");
    caller.check(&with(&["--wait", "100ms", "--", "true"]), 124, "", "has the lock \"handed\"");
    let second = caller.start(&with(&["--", "echo", "second"]));
    let waits = caller.start(&with(&["--", "echo", "third"]));
    write(caller.directory.join("go"), "");
    check_end(first, 3, "", "");
    check_end(second, 0, "second\n", "");
    check_end(waits, 0, "third\n", "");

    // The same lock, taken with curl.
    let path = "/v1/storage/key/handed";
    assert_eq!(caller.ask("POST", &format!("{path}?if_absent&ttl=30s"), "by hand").0, 200);
    caller.check(&with(&["--wait", "0s", "--", "true"]), 124, "", "\"by hand\" has the lock \"handed\"");
    let waits = caller.start(&with(&["--", "sh", "-c", "echo x > held; sleep 60"]));
    assert_eq!(caller.ask("DELETE", path, "").0, 200);
    caller.wait_file("held");
    assert_eq!(caller.ask("POST", &format!("{path}?if_absent&ttl=30s"), "by hand").0, 412);
    waits.send(Signal::TERM);
    assert_eq!(waits.end(), (None, String::new(), "keva: ended by SIGTERM\n".into()));
    assert_eq!(caller.ask("GET", path, "").0, 204);
}

/// The exit code is the command's. Failures of `keva` itself have other codes, as with `env` and `timeout`.
#[test]
fn exit_codes() {
    let (_cluster, caller) = start();
    write(caller.directory.join("plain"), "");
    caller.check(
        &["lock", "a", "--", "sh", "-c", r"printf '#!/bin/sh\r\n' > crlf; chmod +x crlf"],
        0,
        "",
        "",
    );
    caller.check(&["lock", "a", "--", "./crlf"], 127, "", "a Windows line end");
    for command in ["lock", "once"] {
        caller.check(&[command, "a", "--", "true"], 0, "", "");
        for code in [1, 2, 7, 124, 255] {
            let key = format!("{command}-{code}");
            caller.check(&[command, &key, "--", "sh", "-c", &format!("exit {code}")], code, "", "");
        }
        caller.check(&[command, "c", "--", "sh", "-c", "kill -9 $$"], 137, "", "sh was ended by SIGKILL");
        caller.check(&[command, "d", "--", "./missing"], 127, "", "cannot start ./missing: No such file");
        caller.check(&[command, "d", "--", "./plain"], 126, "", "cannot start ./plain: Permission denied");
        assert_eq!(caller.ask("GET", "/v1/storage/key/d", "").0, 204, "nothing was done");
        caller.check(&[command, "e"], 125, "", "<COMMAND>");
        caller.check(&[command, "", "--", "true"], 125, "", "key");
        caller.check(&[command, "f", "--ttl", "soon", "--", "true"], 125, "", "soon");
        let gone = ["--endpoint", "127.0.0.1:1", "--timeout", "50ms"];
        caller.check(&[&[command, "g"], &gone[..], &["--", "true"]].concat(), 125, "", "Connection refused");
    }
    caller.check(&["delete", "--prefix", ""], 2, "", "prefix");
    caller.check(&["lock", "a", "--ttl", "999ms", "--", "true"], 125, "", "at least 1s");
}

#[test]
fn signals_are_passed_on() {
    let (_cluster, caller) = start();
    let signals =
        [(Signal::TERM, "TERM"), (Signal::INT, "INT"), (Signal::HUP, "HUP"), (Signal::USR1, "USR1")];
    for (signal, name) in signals {
        for command in ["lock", "once"] {
            let (key, ready) = (format!("{command}-{name}"), format!("{command}-{name}-ready"));
            // Standard error is closed, because the shell reports children that a signal kills.
            let script = format!(
                "exec 2>&-; trap 'echo {name}; exit 0' {name}; echo x > {ready}; while :; do sleep 0.01; done"
            );
            let child = caller.start(&[command, &key, "--ttl", "10m", "--", "sh", "-c", &script]);
            caller.wait_file(&ready);
            child.send(signal);
            if command == "once" && matches!(signal, Signal::TERM | Signal::INT) {
                check_end(child, 128 + signal.as_raw(), &format!("{name}\n"), "this run has failed");
            } else {
                check_end(child, 0, &format!("{name}\n"), "");
            }
            let left = if command == "lock" { 204 } else { 200 };
            assert_eq!(caller.ask("GET", &format!("/v1/storage/key/{key}"), "").0, left, "{key}");
        }
    }
    // A process that waits for a lock holds nothing, so a signal ends it as usual.
    assert_eq!(caller.ask("PUT", "/v1/storage/key/busy", "me").0, 200);
    let child = caller.start(&["lock", "busy", "--", "echo", "never"]);
    wait_until("its handlers", || has_handlers(child.0.id()));
    child.send(Signal::TERM);
    let (code, output, errors) = child.end();
    assert_eq!((code, &*output, &*errors), (None, "", "keva: ended by SIGTERM\n"));
}

/// These signals go only to the command: they would kill child processes that do not handle them.
#[test]
fn helpers_are_left_alone() {
    let (_cluster, caller) = start();
    for (signal, name) in [(Signal::HUP, "HUP"), (Signal::USR1, "USR1"), (Signal::USR2, "USR2")] {
        let script = format!(
            "sh -c 'until test -e {name}-go; do sleep 0.01; done; echo helped' & \
             trap 'echo x > {name}-go; wait; exit 0' {name}; echo x > {name}; wait"
        );
        let child = caller.start(&["lock", name, "--", "sh", "-c", &script]);
        caller.wait_file(name);
        child.send(signal);
        check_end(child, 0, "helped\n", "");
    }
}

/// When a signal ends a command of `keva watch`, daemons that earlier commands have started keep running.
#[test]
fn daemons_outlive_later_commands() {
    let (_cluster, caller) = start();
    let watch = caller.start(&["watch", "script", "--", "sh"]);
    let run = |script: &str, file: &str| {
        assert_eq!(caller.ask("PUT", "/v1/storage/key/script", script).0, 200);
        caller.wait_file(file)
    };
    let daemon = "sh -c 'echo $$ > daemon; while test -e daemon; do sleep 0.1; done' > log 2>&1 &";
    let daemon = run(daemon, "daemon");
    let helper = run("sleep 600 & echo $! > helper; kill -9 $$", "helper");
    run("echo x > last; exec sleep 600", "last");
    assert!(runs(&daemon) && !runs(&helper));
    watch.send(Signal::TERM);
    watch.end();
    assert!(runs(&daemon));
    std::fs::remove_file(caller.directory.join("daemon")).expect("it is there");
}

/// As under `nohup`, which keeps a program running when its terminal is closed.
#[test]
fn ignored_signals_stay_ignored() {
    let (_cluster, caller) = start();
    let script = "trap '' HUP; exec keva lock nohup -- sh -c 'echo x > ready; until test -e go; do sleep 0.01; done; echo done'";
    let mut command = launch::command("setsid");
    command.args(["sh", "-c", script]).env("KEVA_ENDPOINT", &caller.endpoints).current_dir(&caller.directory);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = Running(command.spawn().expect("it starts"));
    caller.wait_file("ready");
    child.send(Signal::HUP);
    write(caller.directory.join("go"), "");
    check_end(child, 0, "done\n", "");
}

#[test]
fn a_lost_lock_ends_the_command() {
    let (_cluster, caller) = start();
    // The shell exits at once. Its children must be ended, too.
    let script =
        "sh -c 'echo $$ > inner; sleep 60' & setsid sh -c 'echo $$ > away; sleep 60' & echo $$ > outer; wait";
    let child = caller.start(&["lock", "lost", "--ttl", TTL, "--", "sh", "-c", script]);
    let pids = ["inner", "away", "outer"].map(|name| caller.wait_file(name));
    assert!(pids.iter().all(|pid| runs(pid)));
    assert_eq!(caller.ask("PUT", "/v1/storage/key/lost", "thief").0, 200);
    check_end(child, 125, "", "lost the lock \"lost\", and stopped the command");
    assert!(!pids.iter().any(|pid| runs(pid)), "whatever session it has put itself into");
    assert_eq!(caller.ask("GET", "/v1/storage/key/lost", "").1, "thief");

    // If the command exits before the loss is noticed, the release notices it.
    let delete = ["lock", "short", "--ttl", "10m", "--", "keva", "delete", "short"];
    let (code, _, errors) = caller.start(&delete).end();
    assert_eq!(code, Some(125));
    assert!(
        errors.contains("lost the lock \"short\"")
            && errors.contains("overwrote the key, or the key expired"),
        "{errors}"
    );
}

/// The value and the revision of a lock stay the same across renewals, so a transaction can check them until the lock is
/// released.
#[test]
fn the_value_and_the_revision_fence() {
    let (cluster, caller) = start();
    let script = "echo $KEVA_LOCK_KEY $KEVA_LOCK_VALUE $KEVA_LOCK_REVISION > names; until test -e go; do sleep 0.01; done";
    let child = caller.start(&["lock", "fence", "--ttl", TTL, "--", "sh", "-c", script]);
    let names = caller.wait_file("names");
    let [key, value, fence] = names.split_whitespace().collect::<Vec<&str>>()[..] else { panic!("{names}") };
    let add_if = |condition: &str| {
        let transaction =
            format!(r#"{{"if":[{{"key":"{key}",{condition}}}],"then":[{{"add":"fenced","by":1}}]}}"#);
        caller.ask("POST", "/v1/storage/txn", &transaction).0
    };
    let has_value = format!(r#""value":"{value}""#);
    let has_revision = format!(r#""rev":{fence}"#);

    let mut nodes = [0, 1, 2].map(|node| cluster.client(node));
    wait_until("two renewals", || {
        let count: f64 = nodes.iter_mut().map(renewals).sum();
        assert_eq!((add_if(&has_value), add_if(&has_revision)), (200, 200));
        thread::sleep(Duration::from_millis(20));
        count >= 2.0
    });

    // A command that writes its lock's value again keeps the lock.
    assert_eq!(caller.ask("PUT", "/v1/storage/key/fence?ttl=30s", value).0, 200);
    let last = key_revision(&caller, "fence");
    wait_until("another renewal", || key_revision(&caller, "fence") > last);
    write(caller.directory.join("go"), "");
    check_end(child, 0, "", "");
    assert_eq!(add_if(&has_value), 412);
}

#[test]
fn a_job_runs_once() {
    let (_cluster, caller) = start();
    let all: Vec<Running> =
        (0..8).map(|_| caller.start(&["once", "job", "--", "sh", "-c", "echo x >> done"])).collect();
    for child in all {
        check_end(child, 0, "", "");
    }
    assert_eq!(caller.file("done").as_deref(), Some("x\n"));
    caller.check(&["once", "job", "--", "echo", "again"], 0, "", "");
    caller.check(&["delete", "job"], 0, "", "");
    caller.check(&["once", "job", "--ttl", "100ms", "--", "echo", "again"], 0, "again\n", "");
    // Each caller runs the job again, until it has succeeded once.
    let tries = ["once", "tried", "--until-success", "--", "sh", "-c", "echo x >> tries; test -e go"];
    caller.check(&tries, 1, "", "");
    caller.check(&tries, 1, "", "");
    write(caller.directory.join("go"), "");
    caller.check(&tries, 0, "", "");
    caller.check(&tries, 0, "", "");
    assert_eq!(caller.file("tries").as_deref(), Some("x\nx\nx\n"));
    wait_until("the key goes away", || caller.ask("GET", "/v1/storage/key/job", "").0 == 204);
}

/// As when a service is started again before its old process has exited.
#[test]
fn the_latest_hold_wins() {
    // An election would add a log entry.
    let cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time(LONG_WAIT_TIME));
    let caller = Caller::new(&cluster, "client");
    let hold = |value: &str, ttl: &str| {
        let script = format!("echo x > {value}; until test -e {value}-go; do sleep 0.01; done");
        let child = caller.start(&["hold", "held", value, "--ttl", ttl, "--", "sh", "-c", &script]);
        caller.wait_file(value);
        child
    };
    let end = |child: Running, value: &str| {
        write(caller.directory.join(format!("{value}-go")), "");
        check_end(child, 0, "", "");
    };
    let value = || caller.ask("GET", "/v1/storage/key/held", "").1;
    let (first, second) = (hold("first", TTL), hold("second", "10m"));
    // The first command would have renewed its value by then.
    let renewed = Instant::now() + Duration::from_secs(6);
    let before = revision(&caller);
    while Instant::now() < renewed {
        assert_eq!(value(), "second");
        thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(revision(&caller), before, "the first command only looks");
    end(second, "second");
    wait_until("the first value again", || value() == "first");
    let third = hold("third", "10m");
    end(first, "first");
    assert_eq!(value(), "third");
    end(third, "third");
    assert_eq!(value(), "");
}

/// The node applies every request, but the first response is lost. This includes renewals and the release.
#[test]
fn answers_may_be_lost() {
    let (_cluster, caller) = start();
    let relay = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = relay.local_addr().expect("it has one").to_string();
    let node = caller.node;
    // Each method has its own turn, so that a lookup in between cannot spare the release its loss.
    let counts: Arc<Mutex<BTreeMap<String, usize>>> = Arc::default();
    let relay_counts = Arc::clone(&counts);
    thread::spawn(move || {
        lose_answers(&relay, node, |_, request| {
            let mut counts = relay_counts.lock().expect("no thread has failed");
            let count = counts.entry(request[..3].to_owned()).or_default();
            *count += 1;
            *count % 2 == 1
        });
    });
    let asked = |method: &str| counts.lock().expect("no thread has failed").get(method).copied().unwrap_or(0);
    let with = |words: &[&'static str]| [words, &["--endpoint", &endpoint]].concat();
    let once = [&with(&["once", "relayed-job"])[..], &["--", "echo", "won"]].concat();
    caller.check(&once, 0, "won\n", "");
    caller.check(&once, 0, "", "");
    let by_once = asked("POS");
    assert!(by_once >= 6, "two starts and a release, each sent twice");
    let command = ["--", "sh", "-c", "until test -e renewed; do sleep 0.01; done"];
    let lock = [&with(&["lock", "relayed", "--ttl", TTL, "--wait", "0s"])[..], &command].concat();
    let lock = caller.start(&lock);
    wait_until("a renewal and its retry", || asked("POS") >= by_once + 2);
    write(caller.directory.join("renewed"), "");
    check_end(lock, 0, "", "");
    assert!(asked("POS") >= by_once + 4, "given back");
    assert_eq!(caller.ask("GET", "/v1/storage/key/relayed", "").0, 204);
    let hold = [&with(&["hold", "relayed", "x", "--ttl", TTL])[..], &["--", "sleep", "1"]].concat();
    caller.check(&hold, 0, "", "");
    assert_eq!(caller.ask("GET", "/v1/storage/key/relayed", "").0, 204, "it has known its revision");
}

/// The key is written, but the response is lost. The next caller must not conclude that the job is done.
#[test]
fn a_job_that_never_started_leaves_no_key() {
    let (_cluster, caller) = start();
    let relay = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = relay.local_addr().expect("it has one").to_string();
    let node = caller.node;
    thread::spawn(move || lose_answers(&relay, node, |_, request| request.contains("absent")));
    for command in ["once", "lock"] {
        let path = format!("/v1/storage/key/unrun-{command}");
        let words =
            |timeout| [command, &path[16..], "--ttl", "10m", "--endpoint", &endpoint, "--timeout", timeout];
        let run = ["--", "echo", "never"];
        caller.check(&[&words("2s")[..], &run].concat(), 125, "", "whether it was done is unknown");
        assert_eq!(caller.ask("GET", &path, "").0, 204, "{command}");
        let child = caller.start(&[&words("1h")[..], &run].concat());
        wait_until("the key", || caller.ask("GET", &path, "").0 == 200);
        child.send(Signal::TERM);
        assert_eq!(child.end(), (None, String::new(), "keva: ended by SIGTERM\n".into()));
        assert_eq!(caller.ask("GET", &path, "").0, 204, "{command}");
    }
}

/// As with sudo: a process of another user cannot be killed.
#[test]
fn processes_that_cannot_be_killed_are_reported() {
    let (_cluster, caller) = start();
    // Without these options, root could kill any process.
    let without = ["--bounding-set", "-kill", "--inh-caps", "-kill"];
    let other = ["setpriv", "--reuid", "65534"];
    let is_possible = Command::new("setpriv").args(without).args(other).arg("true").output();
    if !is_possible.is_ok_and(|output| output.status.success()) {
        return report(
            "\n!!!! SKIPPED processes_that_cannot_be_killed_are_reported: it may not be another user !!!!\n",
        );
    }
    let script = "echo x > begun; exec setpriv --reuid 65534 sh -c 'until test -e go; do sleep 0.01; done'";
    let mut command = launch::command("setpriv");
    command.args(without).args(["setsid", "keva"]);
    command.args(["lock", "foreign", "--ttl", TTL, "--", "sh", "-c", script]);
    command.env("KEVA_ENDPOINT", &caller.endpoints).current_dir(&caller.directory);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = Running(command.spawn().expect("it starts"));
    caller.wait_file("begun");
    assert_eq!(caller.ask("PUT", "/v1/storage/key/foreign", "thief").0, 200);
    let mut line = String::new();
    BufReader::new(child.0.stderr.as_mut().expect("it is piped")).read_line(&mut line).expect("text");
    assert!(line.contains("belongs to another user and cannot be stopped"), "{line}");
    write(caller.directory.join("go"), "");
    check_end(child, 125, "", "could not stop all child processes");
}

/// Forwards one request of each connection to the node. Drops the response if `is_lost` says so, given the number of the
/// connection and the text of the request.
fn lose_answers(relay: &TcpListener, node: SocketAddr, is_lost: impl Fn(usize, &str) -> bool) {
    for (number, client) in relay.incoming().enumerate() {
        let (mut client, mut node) =
            (client.expect("a connection"), TcpStream::connect(node).expect("the node runs"));
        let copy = |stream: &TcpStream| stream.try_clone().expect("another handle of the socket");
        let (mut from, mut to) = (copy(&client), copy(&node));
        let (sender, request_parts) = mpsc::channel();
        thread::spawn(move || {
            let mut part = [0; 4096];
            while let Ok(count @ 1..) = from.read(&mut part) {
                let _ = sender.send(String::from_utf8_lossy(&part[..count]).into_owned());
                let _ = to.write_all(&part[..count]);
            }
            // A client may connect without sending a request.
            let _ = to.shutdown(Shutdown::Write);
        });
        let (mut answer, mut part) = (Vec::new(), [0; 4096]);
        while take_answer(&mut answer.clone(), false).expect("HTTP").is_none() {
            let count = node.read(&mut part).expect("the node answers");
            if count == 0 {
                break;
            }
            answer.extend_from_slice(&part[..count]);
        }
        let request: String = request_parts.try_iter().collect();
        if !answer.is_empty() && !is_lost(number, &request) {
            client.write_all(&answer).expect("the client waits");
        }
        // The other side may have closed already.
        let _ = client.shutdown(Shutdown::Both);
        let _ = node.shutdown(Shutdown::Both);
    }
}

#[test]
fn bench_deletes_its_keys() {
    let (_cluster, caller) = start();
    let output = caller.keva(&["bench", "--seconds", "1", "--connections", "4"]).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    let lines: Vec<&str> = text.lines().collect();
    assert!(
        lines.len() == 2 && lines[0].starts_with("writes: ") && lines[1].starts_with("reads: "),
        "{text}"
    );
    for line in lines {
        assert!(line.contains(" per second; half within ") && line.ends_with("; 0 errors"), "{text}");
    }
    assert_eq!(caller.ask("GET", "/v1/storage/keys?prefix=keva-bench/", "").1, "");
}

/// The lock is renewed through any node while there is a majority. Without a majority, the command must be ended before
/// another client can get the lock.
#[test]
fn a_lock_with_paused_nodes() {
    let mut cluster = Cluster::start(3);
    let caller = Caller::new(&cluster, "frozen");
    let leader = cluster.leader();
    // The follower that is asked first.
    let frozen = if leader == 0 { 1 } else { 0 };
    let mut endpoints = vec![cluster.client_address(frozen).to_string()];
    endpoints.extend(cluster.others(frozen).iter().map(|node| cluster.client_address(*node).to_string()));
    let endpoints = endpoints.join(",");
    // The command ignores SIGTERM.
    let script = "trap '' TERM; echo $$ > pid; while :; do echo x > alive; sleep 0.01; done";
    let child =
        caller.start(&["lock", "k", "--endpoint", &endpoints, "--ttl", TTL, "--", "sh", "-c", script]);
    let pid = caller.wait_file("pid");
    cluster.node(frozen).pause();
    let mut others: Vec<_> = cluster.others(frozen).into_iter().map(|node| cluster.client(node)).collect();
    wait_until("a renewal by another node", || others.iter_mut().any(|node| renewals(node) > 0.0));
    for node in cluster.others(frozen) {
        cluster.node(node).pause();
    }
    let paused_at = SystemTime::now();
    check_end(child, 125, "", "lost the lock \"k\", and stopped the command");
    assert!(!runs(&pid));
    let alive = std::fs::metadata(caller.directory.join("alive")).and_then(|file| file.modified());
    let lived = alive.expect("a file").duration_since(paused_at).unwrap_or_default();
    assert!(lived.as_secs() < 15, "it has worked on for {lived:?}, and the lock had gone by then");
}
