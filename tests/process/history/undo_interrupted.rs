//! What happens between the reads of `keva undo` and its writes: other clients write, or the memory runs out.

use std::io::{self, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use serde_json::json;

use super::{assert_lines, delete_prefix, paste, read, set, start, transact};
use crate::program::{change_config, keva, outcome, read_request};
use support::cluster::Cluster;
use support::disks::put;

/// Runs `keva` through a proxy, which calls `before_write` with the number of each write before it passes the
/// write on. If that returns an answer, the write gets it instead.
pub(super) fn run_through_proxy(
    cluster: &Cluster,
    words: &[&str],
    mut before_write: impl FnMut(usize) -> Option<String>,
) -> (i32, String, String) {
    let mut writes = 0;
    run_intercepted(cluster, words, |request| {
        if request.starts_with("GET") {
            return None;
        }
        writes += 1;
        before_write(writes)
    })
}

/// The same with a function that sees every request.
pub(crate) fn run_intercepted(
    cluster: &Cluster,
    words: &[&str],
    mut before_request: impl FnMut(&str) -> Option<String>,
) -> (i32, String, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it listens");
    let mut command = keva(cluster.directory());
    command.args(words).args(["--endpoint", &address.to_string(), "--timeout", "4m"]);
    command.env("TMPDIR", cluster.directory());
    let running = thread::spawn(move || {
        let ended = outcome(&mut command);
        let mut last = TcpStream::connect(address).expect("the proxy listens");
        last.write_all(b"END\r\n\r\n").expect("the proxy reads");
        ended
    });

    loop {
        let (mut client, _) = listener.accept().expect("a client");
        let mut node = TcpStream::connect(cluster.client_address(0)).expect("the node listens");
        let mut answers = node.try_clone().expect("a descriptor");
        let mut answered = client.try_clone().expect("a descriptor");
        thread::spawn(move || io::copy(&mut answers, &mut answered));

        let mut requests = BufReader::new(client.try_clone().expect("a descriptor"));
        while let Some(request) = read_request(&mut requests) {
            if request.starts_with("END") {
                return running.join().expect("the command has ended");
            }
            if let Some(answer) = before_request(&request) {
                client.write_all(answer.as_bytes()).expect("the client reads");
                continue;
            }
            node.write_all(request.as_bytes()).expect("the node reads");
        }
        // The node may have closed it already.
        let _ = node.shutdown(Shutdown::Both);
    }
}

#[test]
fn a_write_or_a_lock_that_comes_during_an_undo_wins() {
    let (cluster, _) = start();
    let keys = ["a", "b", "c", "d", "terraform/home/state"];
    transact(&cluster, keys.map(|key| json!({"put": key, "value": "old"})));
    let mut operations = keys.map(|key| json!({"put": key, "value": "wrong"}));
    operations[2] = json!({"delete": "c"});
    let revision = transact(&cluster, operations).to_string();

    let (code, report, errors) = run_through_proxy(&cluster, &["undo", "--rev", &revision], |write| {
        if write == 1 {
            for key in ["b", "c", "terraform/home/lock"] {
                set(&cluster, key, "newer");
            }
        }
        None
    });
    let expected = [
        "undo of ...",
        "restored a ...",
        "restored d ...",
        "left alone b it was written again at revision ...",
        "left alone c it was written again at revision ...",
        "left alone terraform/home/state its lock is held...",
        "5 keys: 2 restored, 3 left alone",
        "to take this undo back: ...",
    ];
    assert_lines(&report, &expected);
    assert_eq!(code, 1, "{errors}");
    assert_eq!(keys.map(|key| read(&cluster, key).text()), ["old", "newer", "newer", "old", "wrong"]);
}

/// Deletes three keys whose values are so large that each has its own page of the history. Returns the revision.
fn delete_large_keys(cluster: &Cluster) -> String {
    for number in 0..3 {
        set(cluster, &format!("large/{number}"), &number.to_string().repeat(200_000));
    }
    delete_prefix(cluster, "large/").to_string()
}

/// Runs an undo through a proxy that takes one large value at a time, and calls `before_later` before it passes on
/// each one after the first. Those come in any order. If that returns an answer, the write gets it instead.
fn undo_key_by_key(
    cluster: &Cluster,
    revision: &str,
    mut before_later: impl FnMut() -> Option<String>,
) -> (i32, String, String) {
    run_intercepted(cluster, &["undo", "--rev", revision], |request| {
        if request.len() > 400_000 {
            Some(String::from("HTTP/1.1 413 x\r\nContent-Length: 0\r\n\r\n"))
        } else if request.len() > 200_000 && !request.contains("large/0") {
            before_later()
        } else {
            None
        }
    })
}

#[track_caller]
fn assert_large_keys_are_back(cluster: &Cluster) {
    for number in 0..3 {
        assert!(read(cluster, &format!("large/{number}")).text() == number.to_string().repeat(200_000));
    }
}

#[test]
fn an_undo_says_that_the_history_has_dropped_the_rest_between_two_pages() {
    // The history has room for one of the large values, or for none.
    for (keep, dropped) in [("300KiB", 2), ("0", 1)] {
        let (cluster, shell) = start();
        let revision = delete_large_keys(&cluster);
        let words = ["undo", "--rev", &revision, "--force"];
        let (code, report, errors) = run_intercepted(&cluster, &words, |request| {
            if request.contains("history") && request.contains("after=") {
                shell.run(&["history", "--keep", keep]);
            }
            None
        });
        assert!(report.contains("large/2") && !report.contains("large/1"), "{report}");
        assert!(code == 1 && errors.contains(&format!("it has dropped {dropped} of")), "{errors}");
    }
}

#[test]
fn an_undo_that_is_refused_halfway_continues_where_it_stopped() {
    let (cluster, _) = start();
    let revision = delete_large_keys(&cluster);
    let (code, report, errors) = undo_key_by_key(&cluster, &revision, || {
        Some(String::from("HTTP/1.1 507 x\r\nContent-Length: 17\r\n\r\n{\"detail\":\"full\"}"))
    });
    assert!(report.contains("3 keys: 1 restored, 2 not done yet\n"), "{report}");
    assert!(code == 1 && errors.contains("stopped after 1 of 3 keys were confirmed: full;"), "{errors}");

    let report = paste(&cluster, &errors, "continue with:");
    assert!(report.contains("3 keys: 2 restored, 1 already undone\n"), "{report}");
    assert_large_keys_are_back(&cluster);
}

/// The keys of another client take all the memory, so the cluster drops its history.
#[test]
fn an_undo_that_runs_out_of_memory_saves_the_values_that_it_has_read() {
    let (mut cluster, shell) = start();
    cluster.node(0).kill();
    change_config(&mut cluster, 0, "[limits]\n", "[limits]\nmemory_max = '32MiB'\n");
    cluster.start_node(0);
    let revision = delete_large_keys(&cluster);

    let (code, _, errors) = undo_key_by_key(&cluster, &revision, || {
        let mut client = cluster.client(0);
        let filler = "x".repeat(150_000);
        let is_refused = |number| put(&mut client, &format!("filler/{number}"), &filler).status == 507;
        assert!((0..250).any(is_refused));
        None
    });
    assert!(
        code == 1 && errors.contains("stopped after 1 of 3 keys") && errors.contains("memory"),
        "{errors}"
    );
    shell.fail(&["undo", "--rev", &revision], 1, "the history has no change");

    delete_prefix(&cluster, "filler/");
    assert_eq!(paste(&cluster, &errors, "The last resort is:"), "2\n");
    assert_large_keys_are_back(&cluster);
}
