//! The recipes for coordination keep their promises when several clients run them at once, and when one of them dies.
//!
//! The scripts are taken from the help page. They pause by reading standard input, so the tests decide the order. Their
//! keys live for an hour, so a stalled machine ends none: a test ends a time to live with [`expire`].

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::Stdio;

use rustix::process::Signal;

use crate::manual::readme::{block_with, command_with};
use crate::node::metrics::metrics;
use support::caller::{Caller, Running, check_end};
use support::cluster::{Cluster, wait_for, wait_until};
use support::launch;

const KEYS: &str = "/v1/storage/key";

/// Healthy nodes, which run until the cluster is dropped, and a client for them.
fn start(nodes: usize) -> (Cluster, Caller) {
    let cluster = Cluster::start(nodes);
    let caller = Caller::new(&cluster, "client");
    (cluster, caller)
}

/// The commands of the help that have these parts, as one script for the node at `address`.
fn recipe(parts: &[&str], address: SocketAddr) -> String {
    let commands: Vec<String> = parts.iter().map(|part| command_with("console", part)).collect();
    commands.join("\n").replace("localhost:8380", &address.to_string()).replace("ttl=30s", "ttl=1h")
}

/// `text` with `from` replaced. It fails if a changed recipe no longer has `from`.
#[track_caller]
fn replaced(text: &str, from: &str, to: &str) -> String {
    assert!(text.contains(from), "{from} is not in {text}");
    text.replace(from, to)
}

/// Starts a script in the caller's directory.
fn spawn(caller: &Caller, script: &str) -> Running {
    let mut command = launch::command("setsid");
    command.args(["sh", "-c", script]).current_dir(&caller.directory);
    command.env("KEVA_ENDPOINT", &caller.endpoints);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Running(command.spawn().expect("the shell starts"))
}

/// Runs a script that must succeed and print `output`.
fn run(caller: &Caller, script: &str, output: &str) {
    check_end(spawn(caller, script), 0, output, "");
}

/// Lets a script pass one `read`.
fn resume(script: &mut Running) {
    script.0.stdin.as_mut().expect("it is piped").write_all(b"\n").expect("the script still runs");
}

/// Kills a script, but not the processes that it has started.
fn kill(script: &mut Running) {
    script.send(Signal::KILL);
    wait_until("the script has ended", || !script.is_running());
}

/// Lets a key expire now. This fails if the key has no time to live.
fn expire(caller: &Caller, key: &str) {
    let (status, text) = caller.ask("POST", &format!("{KEYS}/{key}?renew&ttl=1ms"), "");
    assert_eq!(status, 200, "{text}");
}

fn value(caller: &Caller, key: &str) -> String {
    caller.ask("GET", &format!("{KEYS}/{key}"), "").1
}

fn keys(caller: &Caller, prefix: &str) -> String {
    caller.ask("GET", &format!("/v1/storage/keys?prefix={prefix}"), "").1
}

fn waiter_count(caller: &Caller, key: &str) -> usize {
    let (status, text) = caller.ask("GET", &format!("{KEYS}/{key}?waiters"), "");
    assert_eq!(status, 200, "{text}");
    text.lines().count()
}

/// The lines that the scripts have appended to the file `log`.
fn log(caller: &Caller) -> Vec<String> {
    let text = std::fs::read_to_string(caller.directory.join("log")).unwrap_or_default();
    text.lines().map(String::from).collect()
}

/// Waits until the log has at least `length` lines, and returns all of them.
fn wait_log(caller: &Caller, length: usize) -> Vec<String> {
    wait_until("the next line of the log", || log(caller).len() >= length);
    log(caller)
}

#[test]
fn the_lock_has_one_holder_and_is_passed_on_in_order() {
    const HOSTS: usize = 5;
    const LOCK: &str = "lock/printer";
    let (cluster, caller) = start(3);
    let parts = ["lock=localhost", "\"$lock?if_absent", "\"$lock?renew", "\"$lock?if_rev"];
    let mut hosts = Vec::new();
    for host in 0..HOSTS {
        let functions = recipe(&parts, cluster.client_address(host % 3));
        let script = format!(
            "{functions}
            revision=$(take host{host}) && renew $revision || exit
            echo host{host} $revision >> log
            read -r line
            renew $revision || echo not renewed
            release $revision || echo not released"
        );
        hosts.push(spawn(&caller, &script));
        wait_log(&caller, 1);
        wait_until("the host is in line", || log(&caller).len() + waiter_count(&caller, LOCK) > host);
    }
    assert_eq!(log(&caller).len(), 1, "the others wait");

    caller.check(&["rm", "--prefix", "lock/"], 2, "", "a lock or a running job holds it");

    // The first host is paused for too long. Afterwards, it cannot touch the lock of the next one.
    expire(&caller, LOCK);
    wait_log(&caller, 2);
    let mut paused = hosts.remove(0);
    resume(&mut paused);
    check_end(paused, 0, "not renewed\nnot released\n", "");

    for (host, mut script) in (1..).zip(hosts) {
        assert_eq!(wait_log(&caller, host + 1).len(), host + 1);
        assert_eq!(value(&caller, LOCK).split(':').next(), Some(format!("host{host}").as_str()));
        assert_eq!(waiter_count(&caller, LOCK), HOSTS - host - 1);
        resume(&mut script);
        check_end(script, 0, "", "");
    }

    let revision = |line: &String| line.split_once(' ')?.1.parse::<u64>().ok();
    let revisions: Vec<u64> = log(&caller).iter().filter_map(revision).collect();
    assert_eq!(revisions.len(), HOSTS);
    assert!(revisions.is_sorted_by(|earlier, later| earlier < later), "fencing needs this: {revisions:?}");
    assert_eq!(keys(&caller, LOCK), "");
}

#[test]
fn the_next_script_leads_when_the_leader_dies_or_steps_down() {
    let (_cluster, caller) = start(1);
    run(&caller, &recipe(&["cat > lead.sh"], caller.node), "");
    let candidate = |name: &str| {
        spawn(&caller, &format!("exec sh lead.sh {name} sh -c 'echo {name} >> log; read -r line'"))
    };

    let mut anna = candidate("anna");
    wait_log(&caller, 1);
    let mut bert = candidate("bert");
    wait_until("bert is in line", || waiter_count(&caller, "seat") == 1);
    let mut carl = candidate("carl");
    wait_until("carl is in line", || waiter_count(&caller, "seat") == 2);
    resume(&mut anna);
    assert_eq!(wait_log(&caller, 2), ["anna", "anna"]);

    kill(&mut anna);
    expire(&caller, "seat");
    assert_eq!(wait_log(&caller, 3), ["anna", "anna", "bert"]);

    // Without input, the round of work fails.
    drop(bert.0.stdin.take());
    check_end(bert, 1, "bert leads\nbert steps down\n", "");
    assert_eq!(wait_log(&caller, 4), ["anna", "anna", "bert", "carl"]);

    // A leader that has lost the lock begins no further round.
    expire(&caller, "seat");
    wait_until("the lock has expired", || value(&caller, "seat").is_empty());
    resume(&mut carl);
    drop(carl.0.stdin.take());
    check_end(carl, 1, "carl leads\ncarl steps down\n", "");
    assert_eq!(log(&caller).len(), 4);
}

#[test]
fn an_announcement_changes_the_key_only_if_it_is_gone() {
    const ENTRY: &str = "services/web/host1";
    let (cluster, caller) = start(1);
    let functions = recipe(&["entry=localhost", "register() {", "announce() {"], caller.node);
    let script = format!("{functions}\nannounce > /dev/null");
    let announce = || {
        run(&caller, &script, "");
        let answer = cluster.client(0).ask("GET", &format!("{KEYS}/{ENTRY}"), &[], b"");
        assert_eq!(answer.text(), "192.0.2.7:80");
        answer.etag().expect("the key exists")
    };

    // The server had another address before its restart. It starts with the calls of the example.
    assert_eq!(caller.ask("PUT", &format!("{KEYS}/{ENTRY}?ttl=1h"), "192.0.2.6:80").0, 200);
    let commands = block_with("console", "$ entry=").into_iter();
    let commands = commands.filter_map(|line| line.strip_prefix("$ "));
    let calls: Vec<&str> = commands.filter(|command| !command.contains(['=', ' '])).collect();
    run(&caller, &format!("exec > /dev/null\n{functions}\n{}", calls.join("\n")), "");

    let first = announce();
    assert_eq!(announce(), first);

    expire(&caller, ENTRY);
    wait_until("the key has expired", || keys(&caller, "services/").is_empty());
    assert!(announce() > first);
}

/// The command is that of the guide to locks. A second node plays the web server.
#[test]
fn a_frozen_server_leaves_the_list_and_returns() {
    let (_cluster, caller) = start(1);
    let mut server = Cluster::start(1);
    let command = block_with("sh", "keva hold web/host1 192.0.2.7:80 --check").join("\n");
    let command = replaced(&command, "keva hold", "exec keva hold");
    let command = replaced(&command, "--check", "--ttl 1s --check");
    let command = replaced(&command, "localhost", &format!("{}/livez", server.client_address(0)));
    let command = replaced(&command, "nginx -g 'daemon off;'", "cat");
    let is_listed = || keys(&caller, "web/") == "web/host1\n";

    let mut hold = spawn(&caller, &command);
    wait_until("the server is listed", is_listed);
    server.node(0).pause();
    wait_until("the frozen server has left the list", || !is_listed());
    server.node(0).resume();
    wait_until("the server is listed again", is_listed);

    drop(hold.0.stdin.take());
    let (code, _, errors) = hold.end();
    assert_eq!(code, Some(0), "{errors}");
}

#[test]
fn two_of_ten_hosts_reboot_at_a_time() {
    const HOSTS: usize = 10;
    let (cluster, caller) = start(3);
    let mut hosts = Vec::new();
    for host in 0..HOSTS {
        let parts = ["slots=localhost", "before_reboot() {", "after_reboot() {"];
        let functions = recipe(&parts, cluster.client_address(host % 3));
        // The second call must find the host's own slot, although other hosts wait.
        let script = format!(
            "{functions}
            before_reboot host{host} && echo {host} >> log && read -r line &&
                before_reboot host{host} && after_reboot host{host}"
        );
        hosts.push(Some(spawn(&caller, &script)));
    }

    for rebooted in 0..HOSTS {
        let admitted = wait_for("each host has got a slot or is in line", || {
            let admitted = log(&caller);
            if admitted.len() + waiter_count(&caller, "reboot/") == HOSTS { Some(admitted) } else { None }
        });
        let down = &admitted[rebooted..];
        assert_eq!(down.len(), usize::min(2, HOSTS - rebooted), "{down:?} are down");

        let host: usize = down[0].parse().expect("the number of a host");
        let mut script = hosts[host].take().expect("a host reboots once");
        resume(&mut script);
        check_end(script, 0, "", "");
    }
    assert_eq!(keys(&caller, "reboot/"), "");
}

fn add_job(caller: &Caller, name: &str) {
    assert_eq!(caller.ask("PUT", &format!("{KEYS}/queue/jobs/{name}"), &format!("job {name}\n")).0, 200);
}

/// Starts a worker whose command logs its job, and then runs `then`. Descriptor 3 is the worker's standard input.
fn worker(caller: &Caller, name: &str, then: &str) -> Running {
    spawn(caller, &format!("exec sh worker.sh {name} sh -c 'cat >> log; {then}' 3<&0"))
}

#[test]
fn each_job_runs_once_while_its_worker_lives() {
    let (cluster, caller) = start(1);
    run(&caller, &recipe(&["cat > worker.sh"], caller.node), "");
    let names = ["1", "2", "3", "4", "5", "6"];
    for name in names {
        add_job(&caller, name);
    }

    let mut slow = worker(&caller, "anna", "read -r line <&3");
    assert_eq!(wait_log(&caller, 1), ["job 1"]);
    let others = ["bert", "carl"].map(|name| worker(&caller, name, "true"));
    wait_until("the other workers are idle", || {
        keys(&caller, "queue/") == "queue/claims/1\nqueue/jobs/1\n"
            && metrics(&mut cluster.client(0)).value("keva_watchers") == 2.0
    });

    resume(&mut slow);
    check_end(slow, 0, "", "");
    for other in others {
        check_end(other, 0, "", "");
    }
    let mut done = log(&caller);
    done.sort();
    assert_eq!(done, names.map(|name| format!("job {name}")));
}

/// The claim expires by itself here, because the renewals must end with the worker.
#[test]
fn the_job_of_a_killed_worker_returns() {
    let (cluster, caller) = start(1);
    let patient = recipe(&["cat > worker.sh"], caller.node);
    let hasty = replaced(&patient, "renew&ttl=1h", "renew&ttl=500ms");
    let hasty = replaced(&hasty, "sleep 10", "sleep 0.05");
    add_job(&caller, "1");

    run(&caller, &hasty, "");
    let mut anna = worker(&caller, "anna", "read -r line <&3");
    assert_eq!(wait_log(&caller, 1), ["job 1"]);
    wait_until("the claim is renewed", || {
        metrics(&mut cluster.client(0)).value("keva_renewals_total{way=\"log\"}") > 0.0
    });
    kill(&mut anna);

    run(&caller, &patient, "");
    check_end(worker(&caller, "bert", "true"), 0, "", "");
    assert_eq!(log(&caller), ["job 1", "job 1"]);
    assert_eq!(keys(&caller, "queue/"), "");
}
