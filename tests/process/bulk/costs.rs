//! Work grows with what the user has asked for, and needs no round trip or sync for each key.

use std::fs::{self, File};
use std::sync::atomic::Ordering;

use crate::bulk::proxy::Proxy;
use crate::bulk::{put, put_many, start, succeed};
use crate::program::{outcome, read, write};
use support::caller::Caller;
use support::cluster::wait_until;
use support::launch;

const KEYS: usize = 1000;
const REQUESTS_MAX: usize = 30;

/// Runs a command that may send only a few requests, and returns its output.
#[track_caller]
fn with_few_requests(caller: &Caller, line: &str) -> String {
    let (counted, proxy) = Proxy::start(caller, |_, _| None);
    let output = succeed(&counted, line);
    let requests = proxy.requests.load(Ordering::SeqCst);
    assert!(requests <= REQUESTS_MAX, "{line}: {requests} requests");
    output
}

/// Writes all keys below `p/` in one transaction, and returns its revision.
fn put_all(caller: &Caller, value: &str) -> String {
    put_many(caller, "p/", KEYS, value);
    newest_revision(caller)
}

fn newest_revision(caller: &Caller) -> String {
    let newest = succeed(caller, "history --limit 1 --json");
    serde_json::from_str::<serde_json::Value>(&newest).expect("JSON")["revision"].to_string()
}

/// Runs a command under `strace` with these options, and returns the trace.
fn trace(caller: &Caller, options: &str, line: &str) -> String {
    let mut command = launch::command("sh");
    command.args(["-c", &format!("strace -o trace {options} \"$KEVA\" {line}")]);
    command.current_dir(&caller.directory).env("KEVA_ENDPOINT", &caller.endpoints);
    let (code, _, errors) = outcome(&mut command);
    assert_eq!(code, 0, "{errors}");
    read(caller.directory.join("trace"))
}

#[test]
fn the_diffs_of_a_folder_take_few_requests() {
    let (_cluster, caller) = start(&[]);
    put_all(&caller, "one");
    put_all(&caller, "two");
    let diffs = with_few_requests(&caller, "history --prefix p/ --diff");
    assert_eq!((diffs.matches("\n-one\n+two\n").count(), diffs.matches("@@\n+one\n").count()), (KEYS, KEYS));
}

#[test]
fn the_diffs_of_an_overwritten_revision_take_few_requests() {
    let (_cluster, caller) = start(&[]);
    put_all(&caller, "one");
    let revision = put_all(&caller, "two");
    put_many(&caller, "p/", KEYS / 2, "six");
    let diffs = with_few_requests(&caller, &format!("history --rev {revision} --diff"));
    assert_eq!(diffs.matches("\n-one\n+two\n").count(), KEYS);
}

#[test]
fn an_undo_compares_values_of_equal_size_in_few_requests() {
    let (_cluster, caller) = start(&[]);
    let revision = put_all(&caller, "one");
    put_all(&caller, "two");
    put_many(&caller, "p/", 400, "one");
    with_few_requests(&caller, &format!("undo --prefix p/ --to-rev {revision}"));
    let undo = newest_revision(&caller);
    assert_eq!(succeed(&caller, &format!("history --rev {undo} --json")).lines().count(), KEYS - 400);
}

#[test]
fn a_repeated_undo_takes_few_requests() {
    let (_cluster, caller) = start(&[]);
    put_all(&caller, "one");
    let undo = format!("undo --rev {}", put_all(&caller, "two"));
    with_few_requests(&caller, &undo);
    let newest = newest_revision(&caller);
    with_few_requests(&caller, &undo);
    assert_eq!(newest_revision(&caller), newest);
}

#[test]
fn an_undo_does_not_read_the_keys_that_begin_with_its_key() {
    let (_cluster, caller) = start(&[("m", "1"), ("m", "22")]);
    put_many(&caller, "m/", 10_000, "1");
    let (counted, proxy) = Proxy::start(&caller, |_, _| None);
    succeed(&counted, "undo m");
    let bytes = proxy.reply_bytes.load(Ordering::SeqCst);
    assert!(bytes < 100_000, "{bytes} bytes");
}

#[test]
fn a_pull_syncs_each_file_in_one_of_many_threads() {
    let (_cluster, caller) = start(&[]);
    put_many(&caller, "p/", 300, "1");
    let calls = trace(&caller, "-f --seccomp-bpf -e trace=fsync,clone,clone3", "pull p out");
    assert!(calls.matches("fsync(").count() > 300, "{calls}");
    assert!(calls.matches("CLONE_THREAD").count() >= 30, "{calls}");
}

/// Creates and replaces many files under this option of `ulimit`. The syncs are slow, so that all threads wait together.
fn pull_with_limit(limit: &str) {
    let (_cluster, caller) = start(&[]);
    for value in ["1", "2"] {
        put_many(&caller, "p/folder/", 300, value);
        let slow_syncs = "-f --seccomp-bpf -e trace=fsync -e inject=fsync:delay_exit=5ms";
        trace(&caller, &format!("{slow_syncs} sh -c 'ulimit {limit}; exec \"$@\"' -"), "pull p out");
        assert_eq!(read(caller.directory.join("out/folder/00299")), value);
    }
}

#[test]
fn a_large_pull_needs_few_open_files() {
    pull_with_limit("-n 48");
}

#[test]
fn a_large_pull_needs_little_memory() {
    pull_with_limit("-d 12000");
}

#[test]
#[cfg_attr(posix_back_end, ignore = "that back end lists all processes")]
fn a_lock_does_not_list_the_processes_of_the_host() {
    let (_cluster, caller) = start(&[]);
    let calls = trace(&caller, "-e trace=openat,open", "lock l -- true");
    assert!(calls.contains("/children\"") && !calls.contains("\"/proc\","), "{calls}");
}

/// How many bytes a process has read from files.
fn bytes_read(pid: u32) -> usize {
    let counters = read(format!("/proc/{pid}/io"));
    let count = counters.lines().find_map(|line| line.strip_prefix("rchar: ")).expect("Linux counts them");
    count.parse().expect("a number")
}

/// Changes one key, and waits until `pull --watch` has written its file.
fn pull_change(caller: &Caller, value: &str) {
    let line = format!("{value}\n");
    put(caller.node, "p/changing", &line);
    wait_until("the change", || caller.file("out/changing").as_ref() == Some(&line));
}

#[test]
fn a_watching_pull_does_not_read_unchanged_files_again() {
    let (_cluster, caller) = start(&[]);
    put_many(&caller, "p/", 100, &"x".repeat(5000));
    let pull = caller.start(&["pull", "p", "out", "--watch", "--settle", "1ms"]);

    // A file counts as known only after the clock of its file system has moved on.
    let mut changes = 0..;
    wait_until("a change that reads no other file", || {
        let before = bytes_read(pull.0.id());
        for number in changes.by_ref().take(2) {
            pull_change(&caller, &number.to_string());
        }
        bytes_read(pull.0.id()) - before < 5000
    });
}

#[test]
fn a_watching_pull_repairs_an_edit_that_keeps_size_and_time() {
    let (_cluster, caller) = start(&[("p/edited", "right")]);
    let _pull = caller.start(&["pull", "p", "out", "--watch", "--settle", "1ms"]);
    let path = caller.directory.join("out/edited");
    for round in 0..20 {
        // Some edits follow the pull's own write at once, and others hit a file that is known.
        for change in 0..=round % 4 {
            pull_change(&caller, &format!("{round}.{change}"));
        }
        let modified = fs::metadata(&path).and_then(|file| file.modified()).expect("it exists");
        write(&path, "wrong");
        File::open(&path).and_then(|file| file.set_modified(modified)).expect("it is ours");

        pull_change(&caller, &format!("{round} repairs"));
        wait_until("the repair", || read(&path) == "right");
    }
}
