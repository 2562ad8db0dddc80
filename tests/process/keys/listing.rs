//! `keva keys` and `keva get --prefix` print the same from a stream and from pages.

use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpListener;

use crate::keys::commands::Shell;
use crate::program::read_request;
use support::caller::Caller;
use support::cluster::Cluster;
use support::disks::put;
use support::http_client::Connection;

/// Runs a command through a proxy that lets only the first half of the stream through. Returns its output.
fn run_with_cut_stream(cluster: &Cluster, words: &[&str]) -> Vec<u8> {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    let command = Shell::new(&[proxy.local_addr().expect("it listens")]).spawn(words);

    for is_stream in [true, false] {
        let mut client = BufReader::new(proxy.accept().expect("it connects").0);
        let request = read_request(&mut client).expect("a request");
        assert_eq!((request.contains("limit=all"), request.contains("after=")), (is_stream, !is_stream));

        let answer = Connection::raw(cluster.client_address(0), request).answer();
        let length = if is_stream { answer.body.len() / 2 } else { answer.body.len() };
        let head =
            format!("HTTP/1.1 200 OK\r\nKeva-Revision: {}\r\n\r\n", answer.revision().expect("it has one"));
        client.get_mut().write_all(&[head.as_bytes(), &answer.body[..length]].concat()).expect("it waits");
    }

    let output = command.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

#[test]
fn pages_complete_a_stream_that_was_cut() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    for key in ["k/a", "k/b%22%7F", "k/c", "k/d%C2%9B", "k/e%5C", "k/f", "other"] {
        assert_eq!(put(&mut client, key, "\u{e4}\n").status, 200);
    }
    assert_eq!(client.ask("PUT", "/v1/storage/key/k/g", &[], b"\xff").status, 200);

    let direct = Shell::new(&[cluster.client_address(0)]);
    for line in ["keys k/", "keys k/ --long", "keys k/ --json", "get --prefix k/"] {
        let words: Vec<&str> = line.split(' ').chain(["--timeout", "4m"]).collect();
        let whole = direct.run(&words);
        assert_eq!(whole.matches("k/").count(), 7, "{line}");
        assert_eq!(String::from_utf8_lossy(&run_with_cut_stream(&cluster, &words)), whole, "{line}");
    }
}

/// Exports `k/`, which is larger than all buffers. In the middle, `change` runs, and the node restarts. Returns the exit
/// code and the last line.
fn export_across_restart(change: &[&str]) -> (Option<i32>, String) {
    let mut cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    let value = "v".repeat(256 << 10);
    for number in 0..100 {
        assert_eq!(put(&mut cluster.client(0), &format!("k/m{number}"), &value).status, 200);
    }
    assert_eq!(put(&mut cluster.client(0), "k/z", "last").status, 200);

    let mut export = caller.start(&["get", "--prefix", "k/", "--with-count", "--timeout=4m"]);
    export.0.stdout.as_mut().expect("it is piped").read_exact(&mut [0]).expect("the export begins");
    assert_eq!(caller.start(change).end().0, Some(0));
    cluster.node(0).kill();
    cluster.start_node(0);
    let mut output = String::new();
    export.0.stdout.as_mut().expect("it is piped").read_to_string(&mut output).expect("it is text");
    (export.end().0, output.lines().last().expect("a line").chars().take(40).collect())
}

#[test]
fn an_export_fails_if_its_keys_change_while_its_stream_is_broken() {
    for change in [&["rename", "k/z", "k/a"][..], &["put", "k/m0", "new"], &["rm", "k/m0"]] {
        let (code, last_line) = export_across_restart(change);
        assert!(code == Some(1) && last_line.starts_with(r#"{"key":"#), "{change:?}: {code:?} {last_line}");
    }
}

#[test]
fn an_export_outlasts_a_broken_stream_and_changes_of_other_keys() {
    let (code, last_line) = export_across_restart(&["put", "other", "1"]);
    assert!(code == Some(0) && last_line.starts_with(r#"{"count":101,"#), "{code:?} {last_line}");
}

#[test]
fn a_closing_count_follows_the_same_lines() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    for key in ["k/a", "k/b", "other"] {
        assert_eq!(put(&mut client, key, "1").status, 200);
    }
    let revision = client.ask("GET", "/v1/storage/keys", &[], b"").revision().expect("a revision");

    let shell = Shell::new(&[cluster.client_address(0)]);
    let lines = shell.run(&["get", "--prefix", "k/"]);
    let counted = shell.run(&["get", "--prefix", "k/", "--with-count"]);
    assert_eq!(counted, format!("{lines}{{\"count\":2,\"prefix\":\"k/\",\"revision\":{revision}}}\n"));
}
