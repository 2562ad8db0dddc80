//! The time limits of `keva lock` and `keva once` begin when the key is granted. Each case first waits longer than its
//! limit, and then needs a moment of that limit.

use std::thread;
use std::time::Duration;

use rustix::process::Signal;

use crate::failover::queues::waiters;
use support::caller::{Caller, Running, runs};
use support::cluster::{Cluster, wait_until};

/// It is longer than the limits of 15 seconds below, which leave room for a stall of the machine.
const WAIT: Duration = Duration::from_secs(16);

/// A command that asks its `keva` to stop, and then needs a second to exit.
const SLOW_STOP: &str = "trap 'sleep 1; echo done; exit 0' TERM; kill $PPID; while :; do sleep 0.1; done";
/// A command that ends when its check has passed.
const AWAIT_CHECK: &str = "until test -e $KEVA_LOCK_KEY; do sleep 0.1; done; echo done";

/// The options and the command of each case. Its key is its position.
const LOCKS: [(&[&str], &str); 6] = [
    (&["--ttl=15s"], "sleep 1; echo done"),
    (&["--ttl=10h", "--check-start=15s", "--check=test -e failed && touch 1 || ! touch failed"], AWAIT_CHECK),
    (&["--ttl=10h", "--check-timeout=15s", "--check-start=0s", "--check=sleep 1; touch 2"], AWAIT_CHECK),
    (&["--ttl=10h", "--grace=15s"], SLOW_STOP),
    (&["--ttl=10h", "--timeout=15s"], "echo done"),
    // The stop command has a third of the TTL.
    (&["--ttl=45s", "--stop=sleep 1"], "echo done"),
];

fn start() -> (Cluster, Caller) {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    (cluster, caller)
}

fn start_script(caller: &Caller, words: &[&str], options: &[&str], script: &str) -> Running {
    caller.start(&[words, options, &["--", "sh", "-c", script]].concat())
}

/// Starts a client that waits for a lock which another one holds.
fn start_waiter(caller: &Caller, key: &str, options: &[&str], script: &str) -> Running {
    assert_eq!(caller.ask("PUT", &format!("/v1/storage/key/{key}?ttl=10h"), "another").0, 200);
    let waiter = start_script(caller, &["lock", key], options, script);
    wait_until("the wait", || !waiters(caller, key).is_empty());
    waiter
}

fn exists(caller: &Caller, key: &str) -> bool {
    caller.ask("GET", &format!("/v1/storage/key/{key}"), "").0 == 200
}

#[test]
fn a_lock_has_its_whole_limits_after_a_long_wait() {
    let (_cluster, caller) = start();
    let mut cases = Vec::new();
    for (position, (options, script)) in LOCKS.into_iter().enumerate() {
        cases.push((
            position.to_string(),
            options,
            start_waiter(&caller, &position.to_string(), options, script),
        ));
    }
    thread::sleep(WAIT);

    assert_eq!(caller.ask("DELETE", "/v1/storage/keys?all", "").0, 200);
    for (key, options, holder) in cases {
        let (code, output, errors) = holder.end();
        assert_eq!((code, output.as_str()), (Some(0), "done\n"), "{options:?}: {errors}");
        assert!(!errors.contains("stop command") && !exists(&caller, &key), "{options:?}: {errors}");
    }
}

#[test]
fn a_lock_has_its_whole_release_timeout_after_a_long_wait() {
    let (mut cluster, caller) = start();
    let holder = start_waiter(
        &caller,
        "seat",
        &["--ttl=15s", "--release-timeout=15s"],
        "echo $$ > pid; exec sleep 600",
    );
    thread::sleep(WAIT);
    assert_eq!(caller.ask("DELETE", "/v1/storage/key/seat", "").0, 200);
    let pid = caller.wait_file("pid");

    // The same value keeps the lock, which then ends only by a release.
    holder.send(Signal::STOP);
    let value = caller.ask("GET", "/v1/storage/key/seat", "").1;
    assert_eq!(caller.ask("PUT", "/v1/storage/key/seat?ttl=10h", &value).0, 200);
    cluster.node(0).kill();
    holder.send(Signal::CONT);
    wait_until("the stop", || !runs(&pid));

    cluster.start_node(0);
    assert_eq!(holder.end().0, Some(125));
    assert!(!exists(&caller, "seat"));
}

/// `keva once` waits only for its node.
#[test]
fn a_job_has_its_whole_limits_after_a_long_wait() {
    let (mut cluster, caller) = start();
    cluster.node(0).kill();
    let start_job = |key, options: &[&str], script| {
        start_script(&caller, &["once", key, "--timeout=4m"], options, script)
    };
    let jobs = [
        (start_job("ttl", &["--ttl=15s"], "keva get ttl > /dev/null && echo done"), 0),
        (start_job("grace", &["--grace=15s"], SLOW_STOP), 143),
        (start_job("late", &["--every=366d", "--service=late", "--late-after=15s"], "echo done"), 0),
    ];
    thread::sleep(WAIT);

    cluster.start_node(0);
    for (job, expected_code) in jobs {
        let (code, output, errors) = job.end();
        assert_eq!((code, output.as_str()), (Some(expected_code), "done\n"), "{errors}");
    }
    let (status, verdict) = caller.ask("GET", "/v1/services?strict&name=late", "");
    assert_eq!(status, 200, "{verdict}");
}

/// No job can wait longer than `--timeout`, but it can run longer.
#[test]
fn a_failed_job_has_its_whole_timeout_after_a_long_run() {
    let (_cluster, caller) = start();
    let script = format!("sleep {}; exit 3", WAIT.as_secs());
    let job = start_script(&caller, &["once", "job"], &["--timeout=15s", "--until-success"], &script);
    assert_eq!(job.end().0, Some(3));
    assert!(!exists(&caller, "job"));
}
