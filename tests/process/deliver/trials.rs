//! `--validate` and `--check` on one host: a bad change goes back.

use std::fs;
use std::os::unix::net::UnixDatagram;

use rustix::process::Signal;

use super::{change, expect_warning, set, skip_to_warning, sorted_names, start, wait_text};
use crate::program::{read, write};
use support::caller::{Caller, Running};
use support::cluster::{PATIENCE, wait_until};

/// The service has what its last reload has found.
const RELOAD: [&str; 4] = ["--", "sh", "-c", "cat out/site | tee -a reloads > served"];
/// It logs its starts, and crashes on one value.
const PROGRAM: [&str; 4] =
    ["--", "sh", "-c", "echo $SITE >> starts; echo $SITE > served; [ $SITE != crash ] && exec sleep 600"];
const CHECK: [&str; 3] = ["--check=grep -v sick served", "--check-start=2s", "--check-for=0s"];

fn pull(caller: &Caller, options: &[&str]) -> Running {
    caller.start(&[&["pull", "app/", "out", "--watch", "--delete"], options].concat())
}

fn env(caller: &Caller, options: &[&str]) -> Running {
    let words = ["env", "app/", "--restart", "--cache=cache", "--fallback-after=4m"];
    caller.start(&[&words, options, &PROGRAM].concat())
}

/// Waits until the pull has kept these files.
#[track_caller]
fn wait_kept(caller: &Caller, text: &str) {
    wait_text(caller, "served", text);
    wait_until("the end of the trial", || sorted_names(caller, "out") == ["site"]);
}

#[track_caller]
fn wait_cached(caller: &Caller, value: &str) {
    wait_until("the cache", || caller.file("cache").is_some_and(|cache| cache.contains(value)));
}

#[test]
fn a_single_pull_fails_with_the_output_of_its_validation() {
    let (_cluster, caller) = start();
    let words = ["pull", "app/", "out", "--delete", "--validate", "! grep typo out/*"];
    change(&caller, &[("app/a", Some("1\n")), ("app/b", Some("1\n"))]);
    caller.check(&words, 0, "created  a\ncreated  b\n2 files: 2 created\n", "");

    change(&caller, &[("app/a", Some("typo\x1b[2J\n")), ("app/b", None), ("app/c", Some("1\n"))]);
    let (code, output, errors) = caller.start(&words).end();
    assert_eq!((code, output.as_str()), (Some(1), ""));
    assert!(errors.contains("--validate failed with exit code 1\n    out/a:typo"), "{errors}");
    assert!(errors.ends_with("the old files are back\n") && !errors.contains('\x1b'), "{errors}");
    assert_eq!(sorted_names(&caller, "out"), ["a", "b"]);
    assert_eq!(caller.wait_file("out/a"), "1\n");
}

#[test]
fn only_validated_files_are_reloaded_and_only_healthy_ones_stay() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "typo\n");
    let mut pull = pull(&caller, &[&["--validate=! grep typo out/site"], &CHECK[..], &RELOAD].concat());
    // If the process ended, systemd would repeat the trial every second.
    expect_warning(&mut pull, "--validate failed");
    set(&caller, "app/site", "good\n");
    wait_kept(&caller, "good\n");

    set(&caller, "app/site", "sick\n");
    skip_to_warning(&mut pull, "--check failed");
    wait_text(&caller, "reloads", "good\nsick\ngood\n");
    set(&caller, "app/site", "better\n");
    wait_kept(&caller, "better\n");
    assert_eq!(caller.wait_file("reloads"), "good\nsick\ngood\nbetter\n");
}

#[test]
fn a_change_is_tried_again_if_the_validation_fails_without_it() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "old\n");
    let mut pull = pull(&caller, &[&["--validate=test ! -e broken"], &RELOAD[..]].concat());
    wait_kept(&caller, "old\n");

    write(caller.directory.join("broken"), "");
    set(&caller, "app/site", "new\n");
    skip_to_warning(&mut pull, "so it is tried again");
    fs::remove_file(caller.directory.join("broken")).expect("it exists");
    wait_kept(&caller, "new\n");
    assert_eq!(caller.wait_file("reloads"), "old\nnew\n");
}

#[test]
fn the_command_may_notify_systemd_only_if_keva_does_not() {
    for (option, seen) in [("--validate=true", "none\n"), ("--delete", "notify\n")] {
        let (_cluster, caller) = start();
        set(&caller, "app/site", "good\n");
        let script = "echo ${NOTIFY_SOCKET-none} > seen";
        let mut command = caller.keva(&["pull", "app/", "out", "--watch", option, "--", "sh", "-c", script]);
        let _pull = Running(command.env("NOTIFY_SOCKET", "notify").spawn().expect("it starts"));
        assert_eq!(caller.wait_file("seen"), seen);
    }
}

/// The first check after a reload may reach the old process.
#[test]
fn one_successful_check_is_not_enough() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "sick\n");
    let mut pull = pull(&caller, &["--check=mkdir checked", "--check-for=4m"]);
    expect_warning(&mut pull, "--check failed");
    wait_until("the old files", || sorted_names(&caller, "out").is_empty());
}

#[test]
fn a_command_that_fails_after_its_retries_goes_back() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "good\n");
    let reload = "cat out/site | tee -a reloads > served; ! grep port served >&2";
    let mut pull = pull(&caller, &["--validate=true", "--command-retries=1", "--", "sh", "-c", reload]);
    wait_kept(&caller, "good\n");

    set(&caller, "app/site", "port in use\n");
    skip_to_warning(&mut pull, "going back");
    expect_warning(&mut pull, "    port in use");
    wait_text(&caller, "reloads", "good\nport in use\nport in use\ngood\n");
}

#[test]
fn a_first_pull_that_takes_its_command_back_does_not_end_the_watch() {
    let (_cluster, caller) = start();
    set(&caller, "app/reload", "#!/bin/sh\nexit 3\n");
    let mut pull = pull(&caller, &["--validate=true", "--mode=755", "--", "out/reload"]);
    expect_warning(&mut pull, "the command exited with code 3");
    expect_warning(&mut pull, "the old files are back, but");
    assert!(pull.is_running());

    // A command that could not be started has not kept the signals for itself.
    pull.send(Signal::TERM);
    assert_eq!(pull.end().0, None);
}

#[test]
fn a_service_that_stays_sick_after_going_back_is_named() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "1\n");
    let mut pull = pull(&caller, &["--check=false", "--check-start=1ms", "--", "true"]);
    expect_warning(&mut pull, "going back");
    expect_warning(&mut pull, "the old files are back, but --check failed");
}

#[test]
fn a_mistyped_check_is_named_at_the_start() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "1\n");
    assert_eq!(caller.start(&["pull", "app/", "out"]).end().0, Some(0));
    let mut pull = pull(&caller, &["--check=no-such-program", "--check-start=1ms"]);
    expect_warning(&mut pull, "or --check is wrong: --check failed with exit code 127");
}

#[test]
fn a_check_that_hangs_has_failed() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "1\n");
    let mut pull = pull(&caller, &["--check=sleep 600", "--check-timeout=100ms", "--check-start=1ms"]);
    expect_warning(&mut pull, "--check did not end within");
}

/// Starts a trial of the value `bad`, whose check never ends.
fn begin_endless_trial(caller: &Caller) -> Running {
    set(caller, "app/site", "good\n");
    let check = "--check=grep good served || { echo > checking; sleep 600; }";
    let pull = pull(caller, &[&[check, "--check-timeout=4m", "--check-for=0s"], &RELOAD[..]].concat());
    wait_kept(caller, "good\n");
    set(caller, "app/site", "bad\n");
    caller.wait_file("checking");
    pull
}

#[test]
fn a_signal_ends_a_trial_with_the_old_files_and_a_reload() {
    let (_cluster, caller) = start();
    let pull = begin_endless_trial(&caller);
    pull.send(Signal::TERM);
    let (code, _, errors) = pull.end();
    assert!(code.is_none() && errors.ends_with("ended by SIGTERM\n"), "{errors}");
    assert_eq!(caller.wait_file("reloads"), "good\nbad\ngood\n");
    assert_eq!(sorted_names(&caller, "out"), ["site"]);
}

#[test]
fn after_a_crash_the_old_files_are_back_before_systemd_goes_on() {
    let (mut cluster, caller) = start();
    let pull = begin_endless_trial(&caller);
    pull.send(Signal::KILL);
    pull.end();
    cluster.node(0).kill();

    let systemd = UnixDatagram::bind(caller.directory.join("notify")).expect("a name that is free");
    systemd.set_read_timeout(Some(PATIENCE)).expect("a socket option");
    let mut command =
        caller.keva(&[&["pull", "app/", "out", "--watch", "--validate=true"], &RELOAD[..]].concat());
    let _pull = Running(command.env("NOTIFY_SOCKET", "notify").spawn().expect("it starts"));
    let mut message = [0; 7];
    systemd.recv(&mut message).expect("a message");
    assert_eq!((&message, read(caller.directory.join("out/site")).as_str()), (b"READY=1", "good\n"));
    // After kill -9 without a reboot, the service still has the bad files.
    wait_text(&caller, "reloads", "good\nbad\ngood\n");
}

#[test]
fn other_commands_leave_a_trial_alone() {
    let (_cluster, caller) = start();
    let first = begin_endless_trial(&caller);
    set(&caller, "other/a", "1\n");
    let mut second = caller.start(&["pull", "other/", "out"]);
    expect_warning(&mut second, "waiting for another process");

    let (_, output, errors) = caller.start(&["push", "out", "copy/"]).end();
    assert!(output.starts_with("created  copy/site\n1 key"), "{output}{errors}");
    fs::create_dir(caller.directory.join("outer")).expect("a name that is free");
    fs::rename(caller.directory.join("out"), caller.directory.join("outer/out")).expect("it exists");
    assert_eq!(caller.start(&["pull", "other/", "outer", "--delete"]).end().0, Some(0));
    assert_eq!(caller.wait_file("outer/out/.keva-pull-old/0"), "good\n");
    first.send(Signal::KILL);
}

/// The validation plays a program that writes into the directory, or deletes there.
#[test]
fn what_a_program_leaves_in_the_way_does_not_keep_the_old_files_out() {
    let (_cluster, caller) = start();
    let old = ["a", "cache/old", "folder/file"];
    change(
        &caller,
        &[("old/a", Some("old\n")), ("old/cache/old", Some("old\n")), ("old/folder/file", Some("old\n"))],
    );
    assert_eq!(caller.start(&["pull", "old/", "out"]).end().0, Some(0));

    change(&caller, &[("new/a/b", Some("new\n")), ("new/folder/file", Some("new\n"))]);
    let validate = "mkdir out/cache; touch out/cache/new out/a/new; rm -r out/folder; false";
    let (code, _, errors) = caller.start(&["pull", "new/", "out", "--delete", "--validate", validate]).end();
    assert!(code == Some(1) && errors.ends_with("the old files are back\n"), "{errors}");
    for file in old {
        assert_eq!(read(caller.directory.join("out").join(file)), "old\n");
    }
    assert_eq!(sorted_names(&caller, "out"), ["a", "cache", "folder"]);
}

#[test]
fn a_daemon_of_the_command_can_log_after_keva_has_ended() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "good\n");
    let daemon =
        "(until [ -e go ]; do sleep 0.01; done; echo log >&2; echo > alive) > /dev/null & cp out/site served";
    let mut pull = pull(&caller, &["--validate=true", "--", "sh", "-c", daemon]);
    wait_kept(&caller, "good\n");
    pull.send(Signal::TERM);
    wait_until("its end", || !pull.is_running());
    write(caller.directory.join("go"), "");
    caller.wait_file("alive");
}

#[test]
fn a_signal_during_the_first_validation_starts_no_program() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "good");
    let env = env(&caller, &["--validate=echo > validating; sleep 600"]);
    caller.wait_file("validating");
    env.send(Signal::TERM);
    let (code, _, errors) = env.end();
    assert!(code.is_none() && errors.contains("a signal has stopped keva"), "{errors}");
    assert_eq!(caller.file("starts"), None);
}

#[test]
fn a_program_goes_back_from_a_crash_and_from_sickness() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "good");
    let check = "--check=grep $SITE served | grep -v -e sick -e crash";
    let mut env =
        env(&caller, &["--validate=[ $SITE != typo ]", check, "--check-start=5s", "--check-for=0s"]);
    wait_cached(&caller, "good");

    set(&caller, "app/site", "typo");
    skip_to_warning(&mut env, "--validate failed");
    set(&caller, "app/site", "crash");
    skip_to_warning(&mut env, "the command exited with code 1");
    wait_text(&caller, "starts", "good\ncrash\ngood\n");
    set(&caller, "app/site", "sick");
    skip_to_warning(&mut env, "--check failed");
    wait_text(&caller, "starts", "good\ncrash\ngood\nsick\ngood\n");
    assert!(caller.wait_file("cache").contains("good"));

    set(&caller, "app/site", "better");
    wait_cached(&caller, "better");
    env.send(Signal::TERM);
    assert_eq!(env.end().0, None);
    assert_eq!(caller.wait_file("starts"), "good\ncrash\ngood\nsick\ngood\nbetter\n");
}

#[test]
fn a_start_with_bad_keys_uses_the_cache() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "crash");
    let (code, _, errors) = env(&caller, &["--check-for=4m"]).end();
    assert!(code == Some(125) && errors.contains("no earlier values"), "{errors}");

    set(&caller, "app/site", "good");
    caller.check(&["env", "app/", "--cache=cache", "--fallback-after=4m", "--", "true"], 0, "", "");
    for (key, starts) in [("app/site", "crash\ngood\n"), ("app/no name", "good\n")] {
        write(caller.directory.join("starts"), "");
        set(&caller, key, "crash");
        let env = env(&caller, &["--check-for=4m"]);
        wait_text(&caller, "starts", starts);
        env.send(Signal::TERM);
        assert_eq!(env.end().0, None);
    }
}

#[test]
fn a_signal_in_a_trial_ends_the_program() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "good");
    caller.check(&["env", "app/", "--cache=cache", "--fallback-after=4m", "--", "true"], 0, "", "");
    set(&caller, "app/site", "new");
    let env = env(&caller, &["--check-for=4m"]);
    wait_text(&caller, "starts", "new\n");
    env.send(Signal::TERM);
    assert_eq!(env.end().0, None);
    assert_eq!(caller.wait_file("starts"), "new\n");
    assert!(caller.wait_file("cache").contains("good"));
}
