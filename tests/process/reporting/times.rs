//! What `--service` does as time passes: `pull` and `env` repeat their check, and `once` waits for its record.

use std::fs::{File, remove_file};
use std::io::Write as _;

use rustix::process::Signal;

use crate::program::write;
use support::caller::{Caller, Running, runs};
use support::cluster::{Cluster, wait_until};
use support::preload::build_library;

/// Each byte of the file `minutes` advances the clock of the main thread. The requests of other threads keep their time.
const CLOCK: &str = r#"
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    struct stat file;
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_BOOTTIME && syscall(SYS_gettid) == getpid() && stat("minutes", &file) == 0)
        time->tv_sec += 60 * file.st_size;
    return result;
}
"#;

/// A check that files steer. `timeout` leaves the check's process group.
const CHECK: &str = r#"
value=${A:-$(cat files/a)}
if [ -e hangs ] && [ "$value" = old ]; then timeout 600 sh -c 'echo $$ > pid; exec sleep 600'; fi
if [ -e dead ] && [ "$value" = old ]; then echo noise; echo noise >&2; echo >> failures; exit 7; fi
echo >> "passed-$value"
"#;

const FOLLOWERS: [&str; 2] = ["pull app/ files --watch", "env app/ --restart -- sleep 600"];

fn verdict(caller: &Caller) -> String {
    caller.ask("GET", "/v1/services?name=s&format=json", "").1
}

fn wait_active(caller: &Caller) {
    wait_until("the host is active", || verdict(caller).contains(r#""state":"active""#));
}

/// One of the [`FOLLOWERS`], with [`CHECK`] and [`CLOCK`].
struct Follower {
    running: Running,
    caller: Caller,
    _cluster: Cluster,
}

impl Follower {
    fn start(line: &str, check_timeout: &str) -> Follower {
        let cluster = Cluster::start(1);
        let caller = Caller::new(&cluster, "caller");
        caller.check(&["put", "app/a", "old"], 0, "", "");
        let mut words: Vec<&str> = line.split(' ').collect();
        words.splice(
            1..1,
            ["--service=s", "--check", CHECK, "--check-for=0s", "--check-timeout", check_timeout],
        );
        let library = build_library(&caller.directory, CLOCK);
        let running = Running(caller.keva(&words).env("LD_PRELOAD", library).spawn().expect("it starts"));
        caller.wait_file("passed-old");
        wait_active(&caller);
        let follower = Follower { running, caller, _cluster: cluster };
        // The checks of the start are over then.
        follower.pass_minutes_until_lines("passed-old", 3);
        follower
    }

    fn pass_minutes_until(&self, what: &str, is_done: impl Fn() -> bool) {
        let path = self.caller.directory.join("minutes");
        let mut minutes = File::options().create(true).append(true).open(path).expect("a scratch file");
        wait_until(what, || {
            minutes.write_all(b".").expect("there is space");
            // This signal only makes the process look at its clock.
            self.running.send(Signal::CHILD);
            is_done()
        });
    }

    fn pass_minutes_until_lines(&self, name: &str, count: usize) {
        self.pass_minutes_until(name, || {
            self.caller.file(name).is_some_and(|text| text.lines().count() >= count)
        });
    }

    /// Creates the file `cause` for [`CHECK`], and waits for the verdict.
    fn sicken(&self, cause: &str) {
        write(self.caller.directory.join(cause), "");
        self.pass_minutes_until("sick", || verdict(&self.caller).contains("is sick: --check failed"));
    }

    /// Returns the ID of a process of the check that hangs.
    fn hang(&self) -> String {
        write(self.caller.directory.join("hangs"), "");
        self.pass_minutes_until_lines("pid", 1);
        self.caller.wait_file("pid")
    }

    /// Returns the log.
    fn stop(self, signal: Signal) -> String {
        self.running.send(signal);
        let (code, output, errors) = self.running.end();
        assert_eq!(code, None, "{errors}");
        output + &errors
    }
}

#[test]
fn a_dead_server_is_sick_until_a_check_or_a_trial_passes() {
    for line in FOLLOWERS {
        let follower = Follower::start(line, "300d");
        let caller = &follower.caller;
        follower.sicken("dead");
        follower.pass_minutes_until_lines("failures", 5);
        remove_file(caller.directory.join("dead")).expect("it exists");
        follower.pass_minutes_until("well", || !verdict(caller).contains("is sick"));

        follower.sicken("dead");
        caller.check(&["put", "app/a", "new"], 0, "", "");
        wait_active(caller);
        let (_, keys) = caller.ask("GET", "/v1/storage/keys?prefix=_services/&values", "");
        assert!(keys.contains("open_run") && !keys.contains("check-failed"), "no run has ended: {keys}");

        let log = follower.stop(Signal::TERM);
        let counts = ["exit code 7", "succeeds again", "noise"].map(|part| log.matches(part).count());
        assert_eq!(counts, [2, 2, 0], "{log}");
    }
}

#[test]
fn a_restart_beside_a_dead_server_is_never_active() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    caller.check(&["put", "app/a", "old"], 0, "", "");
    assert_eq!(caller.start(&["pull", "app/", "files"]).end().0, Some(0));
    let words = ["pull", "app/", "files", "--watch", "--service=s", "--check=false", "--check-start=100ms"];
    let _running = caller.start(&words);
    wait_until("sick", || verdict(&caller).contains("is sick"));
    let (_, facts, _) = caller.start(&["get", "--prefix", "_services/s/"]).end();
    assert!(facts.contains(r#"active_at\":null"#), "{facts}");
}

#[test]
fn a_repeated_check_has_its_timeout() {
    let follower = Follower::start(FOLLOWERS[0], "1h");
    follower.sicken("hangs");
    let log = follower.stop(Signal::TERM);
    assert!(log.contains("--check did not end within"), "{log}");
}

#[test]
fn a_change_kills_a_repeated_check() {
    for line in FOLLOWERS {
        let follower = Follower::start(line, "300d");
        let pid = follower.hang();
        follower.caller.check(&["put", "app/a", "new"], 0, "", "");
        follower.caller.wait_file("passed-new");
        wait_until("the check is killed", || !runs(&pid));
        // Its clock goes back when the directory is deleted, so it must have ended by then.
        follower.stop(Signal::TERM);
    }
}

#[test]
fn a_signal_kills_a_repeated_check() {
    let [pull, env] = FOLLOWERS;
    for (line, signal) in [(pull, Signal::TERM), (pull, Signal::USR1), (env, Signal::TERM)] {
        let follower = Follower::start(line, "300d");
        let pid = follower.hang();
        let log = follower.stop(signal);
        assert!(!log.contains("continuing"), "{log}");
        wait_until("the check is killed", || !runs(&pid));
    }
}

/// Starts a job that succeeds when the file `end` exists.
fn start_job(caller: &Caller, name: &str, timeout: &str) -> Running {
    let script = format!("echo $$ > {name}; until [ -e end ]; do sleep 0.1; done");
    let job = caller.start(&[
        "once",
        name,
        "--every=366d",
        "--service",
        name,
        "--timeout",
        timeout,
        "--",
        "sh",
        "-c",
        &script,
    ]);
    caller.wait_file(name);
    job
}

#[test]
fn a_job_waits_for_its_record_until_its_timeout_or_a_signal() {
    let mut cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    let recorded = start_job(&caller, "s", "1h");
    let interrupted = start_job(&caller, "interrupted", "1h");
    let timed_out = start_job(&caller, "timed-out", "8s");
    wait_active(&caller);

    cluster.node(0).pause();
    write(caller.directory.join("end"), "");
    assert_eq!(timed_out.end().0, Some(0));
    interrupted.send(Signal::TERM);
    assert_eq!(interrupted.end().0, Some(0));

    cluster.node(0).resume();
    assert_eq!(recorded.end().0, Some(0));
    let text = verdict(&caller);
    assert!(text.contains(r#""state":"ok""#) && text.contains(r#""state":"idle""#), "{text}");
}
