//! The command of `keva pull --watch` or `keva watch` fails or hangs.

use super::{change, expect_warning, set, skip_to_warning, start, wait_text};
use crate::program::write;
use support::caller::runs;
use support::caller::{Caller, Running};

#[test]
fn each_change_has_its_retries() {
    let (_cluster, caller) = start();
    set(&caller, "app/n", "1\n");
    let script = "cat out/n >> log; [ $(wc -l < log) = 4 ]";
    let mut pull =
        caller.start(&["pull", "app/", "out", "--watch", "--command-retries=1", "--", "sh", "-c", script]);
    expect_warning(&mut pull, "(1); trying again in 1 second");
    expect_warning(&mut pull, "(1); continuing");

    set(&caller, "app/n", "2\n");
    expect_warning(&mut pull, "trying again in 1 second");
    expect_warning(&mut pull, "has now succeeded");
    assert_eq!(caller.wait_file("log"), "1\n1\n2\n2\n");
}

/// A command that fails twice, and writes a line for each run.
const FAILS_TWICE: [&str; 4] = ["--", "sh", "-c", "echo run >> log; [ $(wc -l < log) = 3 ]"];

#[track_caller]
fn assert_repeats(words: &[&str]) {
    let (_cluster, caller) = start();
    set(&caller, "app/n", "1");
    let mut wrapper = caller.start(&[words, &FAILS_TWICE].concat());
    expect_warning(&mut wrapper, "trying again in 1 second, and until it succeeds");
    expect_warning(&mut wrapper, "trying again in 2 seconds");
    expect_warning(&mut wrapper, "has now succeeded");
    assert_eq!(caller.wait_file("log"), "run\nrun\nrun\n");
}

#[test]
fn a_pull_repeats_its_command_until_it_succeeds() {
    assert_repeats(&["pull", "app/", "out", "--watch"]);
}

#[test]
fn a_watch_of_a_key_repeats_its_command_until_it_succeeds() {
    assert_repeats(&["watch", "app/n"]);
}

#[test]
fn a_watch_of_all_keys_repeats_its_command_until_it_succeeds() {
    assert_repeats(&["watch", "--prefix", "app/", "--all"]);
}

#[test]
fn a_new_value_ends_the_retries_of_the_old_one() {
    let (_cluster, caller) = start();
    set(&caller, "app/n", "bad\n");
    let mut watch = caller.start(&["watch", "app/n", "--", "sh", "-c", "grep good > loaded"]);
    expect_warning(&mut watch, "trying again");
    set(&caller, "app/n", "good\n");
    wait_text(&caller, "loaded", "good\n");
}

/// A watch of `app/` that has handled `app/a`. Its command fails for the value `bad`, until the file `well` exists.
fn watch_prefix(caller: &Caller, options: &[&str]) -> Running {
    set(caller, "app/a", "1\n");
    let script = "cat > value; [ ! -e well ] && grep -q bad value && exit 1; cat value >> handled";
    let watch =
        caller.start(&[&["watch", "--prefix", "app/"], options, &["--", "sh", "-c", script]].concat());
    wait_text(caller, "handled", "1\n");
    set(caller, "app/b", "bad\n");
    set(caller, "app/c", "3\n");
    watch
}

#[test]
fn a_failed_change_of_a_prefix_is_repeated_before_the_next_one() {
    let (_cluster, caller) = start();
    let mut watch = watch_prefix(&caller, &[]);
    expect_warning(&mut watch, "trying again");
    write(caller.directory.join("well"), "");
    wait_text(&caller, "handled", "1\nbad\n3\n");
}

#[test]
fn a_command_that_fails_for_the_reset_still_gets_the_keys() {
    let (_cluster, caller) = start();
    set(&caller, "app/a", "1\n");
    let mut watch =
        caller.start(&["watch", "--prefix", "app/", "--", "sh", "-c", "cat > ./${KEVA_KEY#app/}"]);
    skip_to_warning(&mut watch, "failed for the event reset");
    wait_text(&caller, "a", "1\n");
}

#[test]
fn a_newer_change_of_its_key_ends_the_retries_of_a_prefix() {
    for (value, handled) in [(Some("good\n"), "1\n3\ngood\n"), (None, "1\n3\n")] {
        let (_cluster, caller) = start();
        let mut watch = watch_prefix(&caller, &[]);
        expect_warning(&mut watch, "trying again");
        change(&caller, &[("app/b", value)]);
        wait_text(&caller, "handled", handled);
    }
}

#[test]
fn a_prefix_goes_on_when_the_retries_are_used_up() {
    let (_cluster, caller) = start();
    let mut watch = watch_prefix(&caller, &["--command-retries=0"]);
    expect_warning(&mut watch, "(1); continuing");
    wait_text(&caller, "handled", "1\n3\n");
}

#[test]
fn a_command_that_hangs_is_reported_and_stopped_with_its_children() {
    let (_cluster, caller) = start();
    set(&caller, "app/n", "1\n");
    let script = "[ -e well ] && exit; trap 'exit 0' TERM; sleep 600 & echo $! > child; wait";
    let mut pull =
        caller.start(&["pull", "app/", "out", "--watch", "--command-timeout=11s", "--", "sh", "-c", script]);
    let child = caller.wait_file("child");
    write(caller.directory.join("well"), "");
    set(&caller, "app/n", "2\n");

    expect_warning(&mut pull, "the command still runs after 10 seconds");
    expect_warning(&mut pull, "stopped after --command-timeout");
    assert!(!runs(&child));
    wait_text(&caller, "out/n", "2\n");
}
