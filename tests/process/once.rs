//! `keva once` and the wall clock.

use std::io::{BufReader, Write as _};
use std::net::TcpListener;
use std::thread;

use crate::program::{outcome, read_request};
use crate::signals::at_a_terminal;
use support::caller::Caller;
use support::cluster::{Cluster, wait_until};

#[test]
fn each_period_has_one_run_while_earlier_keys_still_exist() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    let mut periods = Vec::new();
    // These zones never have the same date.
    for zone in ["WEST12", "WEST12", "WEST12", "EAST-14", "EAST-14"] {
        let mut once = caller.keva(&["once", "job", "--every", "1d", "--", "printenv", "KEVA_PERIOD"]);
        let (code, output, errors) = outcome(once.env("TZ", zone));
        assert_eq!((code, errors.as_str()), (0, ""));
        periods.extend(output.lines().map(|period| format!("job/{period}\n")));
    }
    assert!(periods.len() >= 2, "{periods:?}");
    caller.check(&["keys"], 0, &periods.concat(), "");

    caller.check(&["once", "job", "--every", "9s", "--", "true"], 125, "", "from 10s to 366d");
    caller.check(&["once", "job", "--every", "1d", "--ttl", "1h", "--", "true"], 125, "", "--ttl");
    caller.check(&["once", "", "--every", "1d", "--", "true"], 125, "", "the key is empty");
}

/// Returns its address.
fn node_in_1994() -> String {
    let node = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = node.local_addr().expect("it listens").to_string();
    thread::spawn(move || {
        for stream in node.incoming().flatten() {
            let mut stream = BufReader::new(stream);
            if read_request(&mut stream).is_some_and(|request| request.starts_with("GET /livez")) {
                let reply =
                    b"HTTP/1.1 200 OK\r\nKeva-Node: host1\r\nDate: Sun, 06 Nov 1994 08:49:37 GMT\r\nContent-Length: 0\r\n\r\n";
                let _ = stream.get_mut().write_all(reply);
            }
        }
    });
    address
}

#[test]
fn a_host_does_not_run_the_job_if_most_nodes_have_another_time() {
    let cluster = Cluster::start(1);
    let mut caller = Caller::new(&cluster, "caller");
    caller.endpoints += &format!(",{}", node_in_1994());
    caller.check(&["once", "a", "--every", "1d", "--", "echo", "ran"], 0, "ran\n", "");
    caller.endpoints += &format!(",{}", node_in_1994());
    caller.check(&["once", "b", "--every", "1d", "--", "echo", "ran"], 125, "", "of the nodes differ by");
}

#[test]
fn a_key_that_is_older_than_the_ttl_causes_a_warning() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    caller.check(&["once", "job", "--", "true"], 0, "", "");
    wait_until("the key to be too old", || {
        let (code, _, errors) = outcome(&mut caller.keva(&["once", "job", "--ttl", "1ms", "--", "false"]));
        assert_eq!(code, 0);
        errors.contains("which is more than --ttl")
    });
    caller.check(&["once", "job", "--", "false"], 0, "", "");
}

#[test]
fn only_a_terminal_is_told_of_a_skipped_run() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "client");
    caller.check(&["once", "my job", "--ttl", "10h", "--", "false"], 1, "", "");
    caller.check(&["once", "my job", "--ttl", "10h", "--", "false"], 0, "", "");

    let (code, output, _) = at_a_terminal(&caller, "keva once 'my job' --ttl 10h -- false").end();
    assert!(
        code == Some(0) && output.contains("was not run") && output.contains("keva delete 'my job'"),
        "{output}"
    );
}
