//! The events of a host whose disk hangs, or whose memory is short. `ill_host.c` causes the faults.
//!
//! The POSIX back end promises none of this, because it must start `ps` to find the processes.

#![cfg(not(posix_back_end))]

use std::fs;

use rustix::process::{Resource, Signal, getrlimit};
use rustix::thread::{CapabilitySet, capabilities};

use super::{Row, SERVER, Wrapper, rows};
use crate::failover::services::is_held;
use crate::program::write;
use crate::wrappers::family;
use crate::wrappers::signals::send;
use support::caller::{Running, runs};
use support::cluster::report;
use support::preload::build_library;

/// It ignores SIGTERM.
const DEAF_SERVER: &str = "trap '' TERM; echo $$ > pid; exec sleep 600";
const SURVIVORS: &str = "have not ended after SIGKILL: ";

impl Row {
    fn start_on_ill_host(&self, program: &str) -> Running {
        let library = build_library(&self.caller.directory, include_str!("ill_host.c"));
        let launcher = format!("env LD_PRELOAD='{}'", library.display());
        Running(self.command(&launcher, program).spawn().expect("it starts"))
    }

    fn start_with_filter(&self, fatal_call: libc::c_long) -> Running {
        let library = build_library(&self.caller.directory, include_str!("filter.c"));
        let launcher = format!("env FATAL_CALL={fatal_call} LD_PRELOAD='{}'", library.display());
        self.start(&mut self.command(&launcher, SERVER))
    }

    fn begin(&self, fault: &str) {
        write(self.caller.directory.join(fault), "");
    }

    fn end(&self, fault: &str) {
        fs::remove_file(self.caller.directory.join(fault)).expect("the fault has begun");
    }

    fn await_hang(&self) {
        self.wait_until("the hang", || self.caller.directory.join("hanging").exists());
    }

    fn await_warning(&self, text: &str) {
        self.wait_until(text, || self.errors().contains(text));
    }

    fn delete_lock(&self) {
        assert_eq!(self.caller.ask("DELETE", "/v1/storage/key/seat", "").0, 200);
    }
}

#[test]
fn a_command_whose_exec_hangs_is_stopped() {
    for row in rows() {
        row.begin("exec-hangs");
        let running = row.start_on_ill_host(SERVER);
        row.await_hang();
        // Beside keva, there are the command and a witness. A lock has a guard too.
        let count = if matches!(row.wrapper, Wrapper::Lock | Wrapper::CheckedLock) { 4 } else { 3 };
        row.wait_until("all processes", || family(&running.0.id().to_string()).len() >= count);
        let processes = family(&running.0.id().to_string());
        if row.wrapper == Wrapper::Lock {
            row.delete_lock();
        } else {
            running.send(Signal::TERM);
        }

        row.await_exit(running);
        row.wait_until("the end of all processes", || !processes.iter().any(|pid| runs(pid)));
        assert_eq!(row.caller.file("starts"), None, "{}", row.errors());
    }
}

#[test]
fn a_check_whose_exec_hangs_has_failed() {
    for (wrapper, words) in [
        (Wrapper::CheckedLock, "lock seat --ttl 10h --check true --check-timeout 1s --check-start 0s"),
        (Wrapper::Hold, "hold seat x --ttl 10h --check true --check-timeout 1s --check-interval 50ms"),
    ] {
        let row = Row::new(wrapper, words);
        let _running = if wrapper == Wrapper::Hold {
            let running = row.start_on_ill_host(SERVER);
            row.wait_until("the key", || is_held(&row.caller));
            row.begin("exec-hangs");
            running
        } else {
            row.begin("exec-hangs");
            row.start_on_ill_host(SERVER)
        };
        row.await_warning("the check did not end within");
        row.wait_until("the deletion", || !is_held(&row.caller));
    }
}

#[test]
fn a_lost_lock_stops_the_command_while_the_exec_of_a_check_hangs() {
    let row = Row::new(Wrapper::Lock, "lock seat --ttl 10h --check true --check-interval 50ms");
    let running = row.start_on_ill_host(SERVER);
    row.caller.wait_file("pid");
    row.begin("exec-hangs");
    row.await_hang();
    row.check_duties(running);
}

#[test]
fn the_guard_works_while_the_exec_of_a_check_hangs() {
    let row = Row::new(Wrapper::Lock, "lock seat --ttl 10h --check true --check-interval 50ms");
    let running = row.start_on_ill_host(SERVER);
    let pid = row.caller.wait_file("pid");
    row.begin("check-hangs");
    row.await_hang();
    running.send(Signal::KILL);
    row.wait_until("the end of the command", || !runs(&pid));
}

/// With these options, a trial passes as soon as the command runs.
#[test]
fn env_keeps_no_values_before_its_command_has_loaded() {
    let row = Row::new(Wrapper::Env, "env app/ --restart --cache cache --validate true --check-for 0s");
    let running = row.start_on_ill_host(SERVER);
    let cached = || fs::read_to_string(row.caller.directory.join("cache")).unwrap_or_default();
    row.wait_until("the cache", || cached().contains("red"));
    row.caller.wait_file("pid");
    row.begin("command-hangs");
    row.set_colour("blue");
    row.await_hang();
    row.check_end_by(running, Signal::TERM);
    assert!(!cached().contains("blue"), "{}", cached());
}

#[test]
fn checks_that_outlive_sigkill_do_not_pile_up() {
    let words = "hold seat x --ttl 10h --check-interval 1ms --check-failures 1000000 \
                 --check 'test ! -e sick || { while test -e sick; do sleep 1; done & false; }'";
    let row = Row::new(Wrapper::Hold, words);
    let running = row.start_on_ill_host(SERVER);
    row.wait_until("the key", || is_held(&row.caller));
    row.begin("kill-hangs");
    row.begin("sick");
    row.await_warning("failure 17 of");
    assert!(row.errors().contains("16 earlier runs have not ended"), "{}", row.errors());
    row.end("sick");
    row.check_end_by(running, Signal::TERM);
}

#[test]
fn all_duties_go_on_while_the_commands_memory_cannot_be_read() {
    for row in rows() {
        row.begin("swap-hangs");
        row.check_duties(row.start_on_ill_host(SERVER));
    }
}

#[test]
fn a_command_is_stopped_while_the_log_file_hangs() {
    for row in rows().filter(|row| matches!(row.wrapper, Wrapper::CheckedLock | Wrapper::Env)) {
        let running = row.start_on_ill_host(SERVER);
        let pid = row.caller.wait_file("pid");
        row.begin("log-hangs");
        row.begin("sick");
        row.set_colour("blue");
        row.await_hang();
        row.wait_until("the stop", || !runs(&pid) && !is_held(&row.caller));

        running.send(Signal::TERM);
        row.end("log-hangs");
        row.await_exit(running);
        let warning = if row.wrapper == Wrapper::Env { "restarting the command" } else { "the check failed" };
        assert!(row.errors().contains(warning), "{}", row.errors());
    }
}

#[test]
fn a_process_that_outlives_sigkill_is_named_and_awaited() {
    for (wrapper, words) in [
        (Wrapper::Lock, "lock seat --ttl 10h --grace 0s"),
        (Wrapper::Hold, "hold seat x --ttl 10h --grace 0s"),
        (Wrapper::Once, "once seat --ttl 10h --until-success --grace 0s"),
        (Wrapper::Env, "env app/ --restart --grace 0s"),
    ] {
        let row = Row::new(wrapper, words);
        row.begin("kill-hangs");
        let running = row.start_on_ill_host(DEAF_SERVER);
        let pid = row.caller.wait_file("pid");
        if wrapper == Wrapper::Env {
            row.set_colour("blue");
        } else {
            running.send(Signal::TERM);
        }
        row.await_warning(&format!("{SURVIVORS}{};", pid.trim()));
        assert_eq!(is_held(&row.caller), wrapper != Wrapper::Env);

        row.end("kill-hangs");
        if wrapper == Wrapper::Env {
            row.wait_until("the restart", || row.caller.wait_file("pid") != pid);
            // The new command ignores SIGTERM too, and would outlive the test.
            send(&row.caller.wait_file("pid"), Signal::KILL);
        }
        row.await_exit(running);
        assert!(!runs(&pid), "{}", row.errors());
    }
}

/// Both locks fall sick together. The one that must wait has had its SIGKILL first.
#[test]
fn after_failed_checks_the_lock_expires_only_if_sigkill_has_reached_all() {
    let words =
        "lock seat --ttl 10h --grace 0s --check 'test ! -e sick' --check-interval 50ms --check-start 0s";
    let refused = Row::new(Wrapper::CheckedLock, words);
    refused.begin("kill-hangs");
    let program = format!("trap '' TERM; sleep 600 & : > kill-is-refused-$!; {DEAF_SERVER}");
    let mut waiting = refused.start_on_ill_host(&program);
    refused.caller.wait_file("pid");
    refused.begin("sick");
    refused.await_warning("belongs to another user");

    let stuck = Row::new(Wrapper::CheckedLock, words);
    stuck.begin("kill-hangs");
    let mut leaving = stuck.start_on_ill_host(DEAF_SERVER);
    let pid = stuck.caller.wait_file("pid");
    stuck.begin("sick");
    stuck.wait_until("the exit", || !leaving.is_running());
    send(&pid, Signal::KILL);
    assert_eq!(leaving.0.wait().expect("it has ended").code(), Some(125));
    assert!(stuck.errors().contains(&format!("{SURVIVORS}{};", pid.trim())), "{}", stuck.errors());
    assert!(is_held(&stuck.caller) && stuck.errors().contains("will expire"), "{}", stuck.errors());

    assert!(waiting.is_running() && !refused.errors().contains(SURVIVORS), "{}", refused.errors());
    refused.end("kill-hangs");
    refused.await_warning("could not kill, and so waited for");
}

#[test]
fn lock_stays_in_memory_as_far_as_it_may() {
    if getrlimit(Resource::Memlock).current == Some(0) {
        return report("\n!!!! SKIPPED locked memory: ulimit -l is 0 !!!!\n");
    }
    // In a user namespace, even root must keep to the limit.
    let launcher = "prlimit --memlock=0 $(unshare --user true 2> /dev/null && echo unshare --user)";
    let limited = Row::new(Wrapper::Lock, "lock seat --ttl 10h");
    let without_right = limited.start(&mut limited.command(launcher, SERVER));

    let row = Row::new(Wrapper::Lock, "lock seat --ttl 10h");
    let running = row.start(&mut row.command("", SERVER));
    row.wait_until("locked memory", || has_locked_memory(&running.0.id().to_string()));
    if can_lock_whole_program() {
        row.wait_until("locked code", || has_locked_code(running.0.id()));
    }
    assert!(!has_locked_memory(row.caller.wait_file("pid").trim()));
    row.check_duties(running);

    assert_eq!(limited.caller.file("errors"), None);
    limited.check_duties(without_right);
}

#[test]
fn lock_stays_in_memory_under_a_filter_unless_that_would_kill_it() {
    if getrlimit(Resource::Memlock).current == Some(0) {
        return report("\n!!!! SKIPPED locked memory: ulimit -l is 0 !!!!\n");
    }
    let hardened = Row::new(Wrapper::Lock, "lock seat --ttl 10h");
    let spared = hardened.start_with_filter(libc::SYS_mlock2);

    // This process starts later, so the first one has had its turn when this one has locked its memory.
    let row = Row::new(Wrapper::Lock, "lock seat --ttl 10h");
    let running = row.start_with_filter(libc::SYS_reboot);
    row.wait_until("locked memory", || has_locked_memory(&running.0.id().to_string()));
    row.check_duties(running);

    assert_eq!(hardened.caller.file("errors"), None);
    hardened.check_duties(spared);
}

fn has_locked_memory(pid: &str) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
    status.lines().any(|line| line.starts_with("VmLck:") && !line.ends_with(" 0 kB"))
}

/// A program with debug information exceeds the usual limit. In a user namespace, the capability does not count.
fn can_lock_whole_program() -> bool {
    let has_capability =
        capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::IPC_LOCK));
    let has_all_users = fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| map.contains("4294967295"));
    getrlimit(Resource::Memlock).current.is_none() || (has_capability && has_all_users)
}

/// Whether the first executable mapping, which is the program's, is locked as a whole: see `VmFlags` in proc(5).
fn has_locked_code(pid: u32) -> bool {
    let smaps = fs::read_to_string(format!("/proc/{pid}/smaps")).expect("the process runs");
    let flags = smaps.lines().find(|line| line.starts_with("VmFlags:") && line.contains(" ex "));
    flags.is_some_and(|flags| flags.contains(" lo ") && !flags.contains(" lf "))
}
