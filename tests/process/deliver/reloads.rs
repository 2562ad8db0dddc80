//! The command of `keva pull --watch` fails or hangs.

use super::{expect_warning, set, start, wait_text};
use crate::program::write;
use support::caller::runs;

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
