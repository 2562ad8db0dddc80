//! Commands that run for long, while nodes are slow or down, access files change, and rare signals arrive.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;

use rustix::process::Signal;

use crate::keys::renewals::{key_revision, renewals};
use crate::program::read_request;
use support::caller::{Caller, Running, check_end, runs};
use support::cluster::{Cluster, wait_for, wait_until};
use support::loopback::LoopbackAddress;
use support::relay::Relays;

pub(crate) fn next_error_line(child: &mut Running) -> String {
    let mut line = String::new();
    let errors = child.0.stderr.as_mut().expect("it is piped");
    // Without a buffer, so that no later line is lost.
    BufReader::with_capacity(1, errors).read_line(&mut line).expect("text");
    line
}

/// A node that hangs: the system accepts connections and requests, and nobody answers.
fn hanging_node(address: SocketAddr) -> TcpListener {
    let listener = TcpListener::bind(address).expect("the address is free");
    listener.set_nonblocking(true).expect("a socket option");
    listener
}

/// Waits until a request has arrived, and leaves it unread.
fn next_request(node: &TcpListener) -> TcpStream {
    let (stream, _) = wait_for("a connection", || node.accept().ok());
    assert_eq!(stream.peek(&mut [0]).expect("a request"), 1);
    stream
}

/// All that a client has sent before it closed the connection.
fn read_all(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("text");
    text
}

/// Each request takes 1.2 s, and the endpoints are so many that each has only a short share of the time.
#[test]
fn commands_work_where_put_works() {
    let cluster = Cluster::start(1);
    let front = LoopbackAddress::take();
    let slow = (front.ip(), front.user_port(0)).into();
    let mut relays = Relays::default();
    relays.add(1, 0, slow, cluster.client_address(0));
    relays.delay(0, 600);
    let caller = Caller { endpoints: vec![slow.to_string(); 9].join(","), ..Caller::new(&cluster, "slow") };

    let start = |words: &[&str]| caller.start(&[&words[..1], &["--timeout", "4m"], &words[1..]].concat());
    let script = "echo x > held; until test -e go; do sleep 0.01; done";
    let hold = start(&["hold", "held", "x", "--ttl", "15s", "--", "sh", "-c", script]);
    let others =
        [start(&["lock", "lock", "--ttl", "10m", "--", "true"]), start(&["once", "job", "--", "true"])];
    let status = start(&["status"]);
    for child in others {
        check_end(child, 0, "", "");
    }
    assert_eq!(caller.ask("GET", "/v1/storage/key/lock", "").0, 204, "it was released");
    let (code, output, errors) = status.end();
    assert!(code == Some(0) && output.starts_with("healthy"), "{output}{errors}");

    caller.wait_file("held");
    let mut client = cluster.client(0);
    let written = key_revision(&caller, "held").expect("the key is there");
    wait_until("two renewals", || {
        let count = renewals(&mut client);
        assert_eq!(key_revision(&caller, "held"), Some(written), "after {count} renewals");
        count >= 2.0
    });
    crate::program::write(caller.directory.join("go"), "");
    check_end(hold, 0, "", "");
}

/// The outage must last longer than `--timeout`, so that is short. The test itself answers the first request, so that it does not
/// wait for a disk.
#[test]
fn a_waiting_lock_outlasts_an_outage() {
    let mut cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "outage");
    cluster.node(0).kill();
    let node = hanging_node(caller.node);
    let mut waiter = caller.start(&["lock", "busy", "--timeout", "5s", "--", "echo", "mine"]);
    let mut first = next_request(&node);
    let taken = b"HTTP/1.1 412 x\r\nKeva-Node: host1\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    first.write_all(taken).expect("the client waits");
    read_all(first);
    drop(node);

    let line = next_error_line(&mut waiter);
    assert!(line.contains("no node answers") && line.contains("still trying"), "{line}");
    cluster.start_node(0);
    let (code, output, errors) = waiter.end();
    assert_eq!((code, output.as_str()), (Some(0), "mine\n"), "{errors}");
    assert!(errors.starts_with("keva: a node answers again\n"), "{errors}");
}

/// A node that hung passes the write on after the wrapper has ended.
#[test]
fn a_write_that_a_signal_abandons_leaves_no_key() {
    let cluster = Cluster::start(1);
    let node = hanging_node((cluster.ip(), 0).into());
    let endpoints = format!("{},{}", node.local_addr().expect("it listens"), cluster.client_address(0));
    let caller = Caller { endpoints, ..Caller::new(&cluster, "abandoned") };

    for words in [&["once", "job", "--until-success"][..], &["lock", "job"]] {
        let child =
            caller.start(&[words, &["--ttl", "20h", "--timeout", "4m", "--", "sleep", "600"]].concat());
        let write = next_request(&node);
        child.send(Signal::TERM);
        let (code, _, errors) = child.end();
        assert_eq!(code, None, "{errors}");

        let mut late = TcpStream::connect(caller.node).expect("the node runs");
        late.write_all(read_all(write).as_bytes()).expect("the node reads");
        let mut status_line = [0; 12];
        late.read_exact(&mut status_line).expect("a reply");
        assert_eq!(caller.ask("GET", "/v1/storage/key/job", "").0, 204, "{words:?}");
        assert_eq!(&status_line, b"HTTP/1.1 200");
    }
}

/// The next request that is not a read, with its connection.
fn next_write(node: &TcpListener) -> Option<(BufReader<TcpStream>, String)> {
    loop {
        let mut stream = BufReader::new(node.accept().ok()?.0);
        let Some(request) = read_request(&mut stream) else { continue };
        if !request.starts_with("GET") {
            return Some((stream, request));
        }
    }
}

/// Starts `keva lock` at a node that the test plays, and sends it SIGTERM while it waits.
fn terminated_waiter(node: &TcpListener) -> (Running, BufReader<TcpStream>) {
    let endpoints = node.local_addr().expect("it listens");
    let caller = Caller { endpoints: endpoints.to_string(), node: endpoints, directory: ".".into() };
    let waiter = caller.start(&["lock", "job", "--timeout", "4m", "--", "true"]);
    let (connection, _) = wait_for("the write", || next_write(node));
    waiter.send(Signal::TERM);
    (waiter, connection)
}

#[test]
fn a_waiter_withdraws_in_one_round() {
    let node = hanging_node(([127, 0, 0, 1], 0).into());
    let (mut waiter, _connection) = terminated_waiter(&node);

    let mut withdrawals = 0;
    wait_until("the end of the waiter", || {
        if let Some((_, request)) = next_write(&node)
            && request.starts_with("PUT")
            && !request.contains("wait=")
        {
            withdrawals += 1;
        }
        !waiter.is_running()
    });
    assert_eq!(withdrawals, 1);
}

#[test]
fn a_second_signal_ends_the_withdrawal() {
    let node = hanging_node(([127, 0, 0, 1], 0).into());
    let (waiter, _connection) = terminated_waiter(&node);
    let _withdrawal =
        wait_for("the withdrawal", || next_write(&node).filter(|(_, request)| !request.contains("wait=")));

    waiter.send(Signal::TERM);
    assert_eq!(waiter.end(), (None, String::new(), "keva: ended by SIGTERM\n".into()));
    assert!(next_write(&node).is_none(), "it has gone on to release the lock");
}

#[test]
fn a_signal_ends_the_cleanup_of_hold() {
    let mut cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "cleanup");
    let script = "echo x > held; until test -e go; do sleep 0.01; done";
    let hold = caller.start(&["hold", "k", "x", "--ttl", "1h", "--timeout", "1m", "--", "sh", "-c", script]);
    caller.wait_file("held");
    cluster.node(0).kill();
    let node = hanging_node(caller.node);
    crate::program::write(caller.directory.join("go"), "");

    let _deletion = next_request(&node);
    hold.send(Signal::TERM);
    let (code, _, errors) = hold.end();
    assert_eq!((code, errors.as_str()), (None, "keva: ended by SIGTERM\n"));
}

/// Each request tells the node how long the client will wait. The view is asked for last.
#[test]
fn status_gives_up_on_a_node_that_hangs() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "hanging");
    let checks = [("15s", 3_000), ("2s", 500)].map(|(timeout, view_ms_max)| {
        let node = hanging_node((cluster.ip(), 0).into());
        let endpoint = node.local_addr().expect("it listens").to_string();
        (caller.start(&["status", "--endpoint", &endpoint, "--timeout", timeout]), node, view_ms_max)
    });

    for (status, node, view_ms_max) in checks {
        check_end(status, 1, "", "no node completed the request in time");
        let (last, _) = std::iter::from_fn(|| node.accept().ok()).last().expect("it was asked");
        let request = read_all(last);
        let rest = request.strip_prefix("GET /v1/cluster?timeout=").expect("the request for the view");
        let view_ms: u32 = rest.split("ms").next().and_then(|text| text.parse().ok()).expect("a time");
        assert!(view_ms <= view_ms_max, "{request}");
    }
}

/// For an election timeout, the followers still have the last report of the leader.
#[test]
fn status_is_not_healthy_with_a_frozen_leader() {
    let mut cluster = Cluster::start(3);
    let caller = Caller::new(&cluster, "frozen");
    let leader = cluster.leader();
    let position = cluster.others(leader)[0];
    wait_until("a healthy report at the follower", || {
        cluster.client(position).ask("GET", "/v1/cluster", &[], b"").text().contains("healthy: ")
    });
    let follower = cluster.client_address(position).to_string();
    let start =
        |timeout| caller.start(&["status", "--strict", "--endpoint", &follower, "--timeout", timeout]);

    cluster.node(leader).pause();
    for status in [start("2s"), start("4m")] {
        let (code, output, errors) = status.end();
        assert!(code == Some(1) && !output.starts_with("healthy"), "{output}{errors}");
    }
    cluster.node(leader).resume();
}

/// First the token is replaced, and its file arrives only after the refusal. Then the nodes get another key.
#[cfg(feature = "tls")]
#[test]
fn running_commands_read_their_access_file_again() {
    use crate::admin::access::succeed;
    use crate::program::{keva, outcome, read, write};
    use support::cluster::ClusterOptions;

    let mut cluster = crate::node::secrets::create(
        &ClusterOptions::new(1).settings("secret_file = 'keva.secret'\n[anonymous]\n"),
    );
    cluster.start_all();
    let caller = Caller::new(&cluster, "rotation");
    succeed(&cluster, "access add web rotation/web.access --write app/");
    let options = ["--access-file", "web.access", "--timeout", "4m", "--"];
    let start = |words: &[&str], command: &[&str]| caller.start(&[words, &options, command].concat());
    let _watch = start(&["watch", "app/config"], &["sh", "-c", "{ cat; echo; } > seen"]);
    let script = "echo x > locked; until test -e go; do sleep 0.01; done";
    let lock = start(&["lock", "app/lock", "--ttl", "10m"], &["sh", "-c", script]);
    let put = |cluster: &Cluster, value: &str| {
        succeed(cluster, &format!("put app/config {value} --access-file rotation/web.access"));
        wait_until(value, || caller.file("seen").is_some_and(|seen| seen.trim() == value));
    };
    put(&cluster, "first");
    caller.wait_file("locked");

    succeed(&cluster, "access add web new.access --replace");
    write(caller.directory.join("web.access"), read(cluster.directory().join("new.access")));
    put(&cluster, "second");

    assert_eq!(outcome(keva(cluster.directory()).args(["secret", "--rotate", "keva.secret"])).0, 0);
    succeed(&cluster, "access add web rotation/web.access");
    let secret_file = cluster.directory().join("keva.secret");
    let secrets = read(&secret_file);
    write(&secret_file, secrets.trim_end().rsplit_once('\n').expect("two secrets").0);
    cluster.node(0).kill();
    cluster.start_node(0);
    put(&cluster, "third");

    write(caller.directory.join("go"), "");
    check_end(lock, 0, "", "");
}

/// The signal reaches the command, and the wrapper ends after it.
#[test]
fn no_signal_that_can_be_caught_leaves_the_command() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "rare");
    let mut names = vec!["ABRT", "TRAP", "SYS"];
    // Only Linux has real-time signals, and tells a real fault from a signal that a process has sent.
    if cfg!(not(posix_back_end)) {
        names.extend(["ILL", "FPE", "SEGV", "BUS", "40", "64"]);
    }
    for name in names {
        let script = format!(
            "trap 'echo caught; exit 0' {name}; echo x > {name}; while test -e {name}; do sleep 0.01; done"
        );
        let child =
            caller.start(&["hold", name, "x", "--ttl", "10m", "--timeout", "4m", "--", "sh", "-c", &script]);
        caller.wait_file(name);
        // A suspended wrapper would let its key expire.
        child.send(Signal::TSTP);
        let sent = Command::new("sh").args(["-c", &format!("kill -{name} {}", child.0.id())]).status();
        assert!(sent.is_ok_and(|status| status.success()));
        wait_until("the end of the wrapper", || !runs(&child.0.id().to_string()));
        assert_eq!(caller.ask("GET", &format!("/v1/storage/key/{name}"), "").0, 204, "{name}");
        check_end(child, 0, "caught\n", "");
    }
}

#[test]
fn a_killed_lock_takes_its_command_along() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "killed");
    let start = |key: &str, last: &str| {
        let script = format!("exec >&- 2>&-; sleep 600 & echo $! > {key}; {last}");
        let child =
            caller.start(&["lock", key, "--ttl", "10m", "--timeout", "4m", "--", "sh", "-c", &script]);
        (child, caller.wait_file(key))
    };

    // The wrapper passes a signal on only when it has finished starting the command.
    let (child, inner) =
        start("killed", "trap 'echo x > ready' USR1; echo x > set; while test -e set; do sleep 0.01; done");
    caller.wait_file("set");
    child.send(Signal::USR1);
    caller.wait_file("ready");
    child.send(Signal::KILL);
    wait_until("the end of the script's child", || !runs(&inner));

    let (child, daemon) = start("ended", "true");
    check_end(child, 0, "", "");
    assert!(runs(&daemon), "a command that ends by itself may leave processes");
    assert!(Command::new("sh").args(["-c", &format!("kill {daemon}")]).status().is_ok());
}
