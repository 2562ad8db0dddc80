//! Commands that run for long, while nodes are slow or down, access files change, and rare signals arrive.

use std::io::{BufRead as _, BufReader};
use std::process::Command;

use rustix::process::Signal;

use support::cluster::{Cluster, wait_until};
use support::loopback::LoopbackAddress;
use support::place::{Place, Running, check_end, runs};
use support::relay::Relays;

fn next_error_line(child: &mut Running) -> String {
    let mut line = String::new();
    let errors = child.0.stderr.as_mut().expect("it is piped");
    // Without a buffer, so that no later line is lost.
    BufReader::with_capacity(1, errors).read_line(&mut line).expect("text");
    line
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
    let place = Place { endpoints: vec![slow.to_string(); 9].join(","), ..Place::new(&cluster, "slow") };

    let start = |words: &[&str]| place.start(&[&words[..1], &["--timeout", "4m"], &words[1..]].concat());
    let hold = start(&[
        "hold",
        "held",
        "x",
        "--ttl",
        "3s",
        "--",
        "sh",
        "-c",
        "until test -e go; do sleep 0.01; done",
    ]);
    let others =
        [start(&["lock", "lock", "--ttl", "10m", "--", "true"]), start(&["once", "job", "--", "true"])];
    let status = start(&["status"]);
    for child in others {
        check_end(child, 0, "", "");
    }
    assert_eq!(place.ask("GET", "/v1/storage/key/lock", "").0, 204, "it was released");
    let (code, output, errors) = status.end();
    assert!(code == Some(0) && output.starts_with("healthy"), "{output}{errors}");

    let mut revisions = Vec::new();
    wait_until("two renewals", || {
        revisions.extend(cluster.client(0).ask("GET", "/v1/storage/key/held", &[], b"").etag());
        revisions.dedup();
        revisions.len() > 2
    });
    crate::program::write(place.directory.join("go"), "");
    assert_eq!(hold.end().0, Some(0));
}

#[test]
fn a_waiting_lock_outlasts_an_outage() {
    let mut cluster = Cluster::start(1);
    let place = Place::new(&cluster, "outage");
    assert_eq!(place.ask("PUT", "/v1/storage/key/busy", "me").0, 200);
    let mut waiter = place.start(&["lock", "busy", "--timeout", "3s", "--", "echo", "mine"]);
    wait_until("its wait", || place.ask("GET", "/metrics", "").1.contains("\nkeva_watchers 1\n"));

    cluster.node(0).kill();
    let line = next_error_line(&mut waiter);
    assert!(line.contains("no node answers") && line.contains("still trying"), "{line}");
    cluster.start_node(0);
    assert_eq!(place.ask("DELETE", "/v1/storage/key/busy", "").0, 200);
    check_end(waiter, 0, "mine\n", "a node answers again");
}

/// First the token is replaced, and its file arrives only after the refusal. Then the nodes get another key.
#[cfg(feature = "tls")]
#[test]
fn running_commands_read_their_access_file_again() {
    use crate::access::succeed;
    use crate::program::{keva, outcome, read, write};
    use support::cluster::ClusterOptions;

    let mut cluster = crate::secrets::create(
        &ClusterOptions::new(1).settings("secret_file = 'keva.secret'\n[anonymous]\n"),
    );
    cluster.start_all();
    let place = Place::new(&cluster, "rotation");
    succeed(&cluster, "access add web rotation/web.access --write app/");
    let options = ["--access-file", "web.access", "--timeout", "4m", "--"];
    let start = |words: &[&str], command: &[&str]| place.start(&[words, &options, command].concat());
    let _watch = start(&["watch", "app/config"], &["sh", "-c", "{ cat; echo; } > seen"]);
    let script = "echo x > locked; until test -e go; do sleep 0.01; done";
    let lock = start(&["lock", "app/lock", "--ttl", "10m"], &["sh", "-c", script]);
    let put = |cluster: &Cluster, value: &str| {
        succeed(cluster, &format!("put app/config {value} --access-file rotation/web.access"));
        wait_until(value, || place.file("seen").is_some_and(|seen| seen.trim() == value));
    };
    put(&cluster, "first");
    place.wait_file("locked");

    succeed(&cluster, "access add web new.access --replace");
    write(place.directory.join("web.access"), read(cluster.directory().join("new.access")));
    put(&cluster, "second");

    assert_eq!(outcome(keva(cluster.directory()).args(["secret", "--rotate", "keva.secret"])).0, 0);
    succeed(&cluster, "access add web rotation/web.access");
    let secret_file = cluster.directory().join("keva.secret");
    let secrets = read(&secret_file);
    write(&secret_file, secrets.trim_end().rsplit_once('\n').expect("two secrets").0);
    cluster.node(0).kill();
    cluster.start_node(0);
    put(&cluster, "third");

    write(place.directory.join("go"), "");
    check_end(lock, 0, "", "");
}

/// The signal reaches the command, and the wrapper ends after it.
#[test]
fn no_signal_that_can_be_caught_leaves_the_command() {
    let cluster = Cluster::start(1);
    let place = Place::new(&cluster, "rare");
    for name in ["ABRT", "TRAP", "SYS", "ILL", "FPE", "SEGV", "BUS", "40", "64"] {
        let script = format!(
            "trap 'echo caught; exit 0' {name}; echo x > {name}; while test -e {name}; do sleep 0.01; done"
        );
        let child = place.start(&["hold", name, "x", "--ttl", "10m", "--", "sh", "-c", &script]);
        place.wait_file(name);
        // A suspended wrapper would let its key expire.
        child.send(Signal::TSTP);
        let sent = Command::new("sh").args(["-c", &format!("kill -{name} {}", child.0.id())]).status();
        assert!(sent.is_ok_and(|status| status.success()));
        wait_until("the end of the wrapper", || !runs(&child.0.id().to_string()));
        assert_eq!(place.ask("GET", &format!("/v1/storage/key/{name}"), "").0, 204, "{name}");
        check_end(child, 0, "caught\n", "");
    }
}

#[test]
fn a_killed_lock_takes_its_command_along() {
    let cluster = Cluster::start(1);
    let place = Place::new(&cluster, "killed");
    let start = |key: &str, last: &str| {
        let script = format!("exec >&- 2>&-; sleep 600 & echo $! > {key}; {last}");
        let child = place.start(&["lock", key, "--ttl", "10m", "--", "sh", "-c", &script]);
        (child, place.wait_file(key))
    };

    // The wrapper passes a signal on only when it has finished starting the command.
    let (child, inner) =
        start("killed", "trap 'echo x > ready' USR1; echo x > set; while test -e set; do sleep 0.01; done");
    place.wait_file("set");
    child.send(Signal::USR1);
    place.wait_file("ready");
    child.send(Signal::KILL);
    wait_until("the end of the script's child", || !runs(&inner));

    let (child, daemon) = start("ended", "true");
    check_end(child, 0, "", "");
    assert!(runs(&daemon), "a command that ends by itself may leave processes");
    assert!(Command::new("sh").args(["-c", &format!("kill {daemon}")]).status().is_ok());
}
