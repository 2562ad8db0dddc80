//! `keva env`.

use rustix::process::Signal;

use super::{change, expect_warning, set, start, wait_text};
use crate::program::write;
use support::caller::{Running, check_end, runs};
use support::cluster::wait_until;

#[test]
fn keys_become_variables_and_stay_text() {
    let (_cluster, caller) = start();
    let odd = " a 'b' \"c\" $(touch ran) `touch ran` ; touch ran\r\n../..\n";
    change(&caller, &[("app/db/url", Some(odd)), ("app/empty", Some("")), ("app/db/", Some(""))]);
    set(&caller, "apple/1", "no variable");
    caller.check(&["env", "app", "--", "printenv", "DB_URL", "EMPTY"], 0, &format!("{odd}\n\n"), "");
    assert!(!caller.directory.join("ran").exists());

    caller.check(&["env", "app", "--keep-case", "--", "printenv", "empty"], 0, "\n", "");

    // A service manager sees the command itself.
    let process = caller.start(&["env", "app/", "--", "sh", "-c", "echo $$; exit 7"]);
    let pid = format!("{}\n", process.0.id());
    check_end(process, 7, &pid, "");
    caller.check(&["env", "app/", "--", "./missing"], 127, "", "cannot start ./missing");
}

#[test]
fn a_key_replaces_a_variable_unless_it_is_excluded() {
    let (_cluster, caller) = start();
    change(&caller, &[("app/user", Some("shop")), ("app/n", Some("1"))]);
    let with_own_value = |options: &[&str]| {
        let mut command = caller.keva(&[&["env", "app/"], options, &["--", "printenv", "USER"]].concat());
        Running(command.env("USER", "login").spawn().expect("it starts"))
    };
    check_end(with_own_value(&[]), 0, "shop\n", "--exclude /user to keep the variable");
    check_end(with_own_value(&["--override"]), 0, "shop\n", "");
    check_end(with_own_value(&["--exclude", "/user"]), 0, "login\n", "");
}

#[test]
fn an_excluded_key_restarts_nothing_in_a_rollout() {
    let (_cluster, caller) = start();
    change(&caller, &[("app/colour", Some("red")), ("app/n", Some("1"))]);
    let options =
        ["env", "app/", "--restart", "--rollout", "--cache=cache", "--check-for=0s", "--exclude=colour"];
    let script = "echo $COLOUR $N >> log; exec sleep 600";
    let mut command = caller.keva(&[&options[..], &["--", "sh", "-c", script]].concat());
    let _env = Running(command.env("COLOUR", "own").spawn().expect("it starts"));

    for (key, value) in [("app/colour", "blue"), ("app/n", "2")] {
        set(&caller, key, value);
        let (code, _, errors) = caller.start(&["rollout", "app/", "--wait=1m"]).end();
        assert_eq!(code, Some(0), "{errors}");
    }
    wait_text(&caller, "log", "own 1\nown 2\n");
}

#[test]
fn the_command_does_not_start_without_its_configuration() {
    let (_cluster, caller) = start();
    let too_long = "x".repeat(128 << 10);
    set(&caller, "twice/a.b", "1");
    for (key, value, cause) in [
        ("twice/a/b", "2", "would both set A_B"),
        ("loader/ld_preload", "/x.so", "--allow LD_PRELOAD"),
        ("zero/a", "a\0b", "the key zero/a has a zero byte"),
        ("long/a", &too_long, "the key long/a has 131072 bytes"),
        ("name/$(x)\n", "1", r#"the key "name/$(x)\n" gives no name"#),
        ("marks/only/", "", "no key begins with marks/"),
    ] {
        set(&caller, key, value);
        let (prefix, _) = key.split_once('/').expect("it has one");
        caller.check(&["env", prefix, "--", "echo", "started"], 125, "", cause);
        caller.check(&["env", prefix, "--restart", "--", "echo", "started"], 125, "", cause);
    }

    // Linux takes the longest value that keva does.
    set(&caller, "long/a", &too_long["A=".len() + 1..]);
    caller.check(&["env", "long/", "--", "true"], 0, "", "");
    set(&caller, "python/pythonpath", "lib");
    let allowed = ["env", "python/", "--allow", "PYTHONPATH", "--override", "--", "printenv", "PYTHONPATH"];
    caller.check(&allowed, 0, "lib\n", "");
}

#[test]
fn only_a_valid_change_restarts_the_command() {
    let (mut cluster, caller) = start();
    set(&caller, "app/n", "1");
    // The child ignores SIGTERM.
    let script = "trap 'echo reload >> log' HUP; (trap '' TERM; exec sleep 600) & echo $! > child
        echo start $N >> log; until [ -e exit ]; do sleep 0.01; done; kill -9 $!; exit 9";
    let options = ["env", "app/", "--restart", "--settle", "0s", "--grace", "100ms", "--timeout", "10m"];
    let mut env = caller.start(&[&options[..], &["--", "sh", "-c", script]].concat());
    wait_text(&caller, "log", "start 1\n");
    let child = caller.wait_file("child");
    env.send(Signal::HUP);
    wait_text(&caller, "log", "start 1\nreload\n");

    change(&caller, &[("app/n", None)]);
    expect_warning(&mut env, "the command keeps its variables: no key begins with app/");
    change(&caller, &[("app/n", Some("2")), ("app/ld_audit", Some("x"))]);
    expect_warning(&mut env, "LD_AUDIT");
    change(&caller, &[("app/N", Some("1")), ("app/n", None), ("app/ld_audit", None)]);
    cluster.node(0).kill();
    cluster.start_node(0);
    cluster.wait_all_ready();

    set(&caller, "app/N", "3");
    expect_warning(&mut env, "restarting the command for a change of N");
    wait_text(&caller, "log", "start 1\nreload\nstart 3\n");
    assert!(!runs(&child), "the old command is gone before the new one starts");

    write(caller.directory.join("exit"), "");
    assert_eq!(env.end().0, Some(9));
}

/// Otherwise `systemctl stop` would wait in vain for a command that has started again.
#[test]
fn a_signal_during_a_restart_is_not_lost() {
    let (_cluster, caller) = start();
    set(&caller, "app/n", "1");
    let script = "trap 'echo stopping >> log; until [ -e exit ]; do sleep 0.01; done; exit' TERM
        echo start $N >> log; while :; do sleep 0.01; done";
    let options = ["env", "app/", "--restart", "--settle", "0s", "--grace", "10m"];
    let env = caller.start(&[&options[..], &["--", "sh", "-c", script]].concat());
    wait_text(&caller, "log", "start 1\n");

    set(&caller, "app/n", "2");
    wait_text(&caller, "log", "start 1\nstopping\n");
    env.send(Signal::TERM);
    write(caller.directory.join("exit"), "");
    let (code, _, errors) = env.end();
    assert_eq!(code, None, "{errors}");
}

#[test]
fn the_command_does_not_outlive_a_killed_keva() {
    let (_cluster, caller) = start();
    set(&caller, "app/n", "1");
    let script = "trap 'echo > hup' HUP; echo $$ > pid; while :; do sleep 0.01; done";
    let env = caller.start(&["env", "app/", "--restart", "--", "sh", "-c", script]);
    let pid = caller.wait_file("pid");
    // keva passes signals on only when it has finished starting the command.
    env.send(Signal::HUP);
    caller.wait_file("hup");

    env.send(Signal::KILL);
    wait_until("the command to end", || !runs(&pid));
}

/// systemd can send SIGHUP after SIGTERM.
#[test]
fn a_command_that_was_asked_to_exit_is_neither_restarted_nor_hurried() {
    let (_cluster, caller) = start();
    set(&caller, "app/n", "1");
    let script = "trap 'echo hup >> log' HUP; trap 'echo term >> log' TERM
        echo start >> log; until [ -e exit ]; do sleep 0.01; done; exit 3";
    let options = ["env", "app/", "--restart", "--settle", "0s", "--grace", "0s"];
    let env = caller.start(&[&options[..], &["--", "sh", "-c", script]].concat());
    wait_text(&caller, "log", "start\n");
    env.send(Signal::TERM);
    wait_text(&caller, "log", "start\nterm\n");
    env.send(Signal::HUP);
    wait_text(&caller, "log", "start\nterm\nhup\n");

    // By the end of this command, the other one has seen the change too.
    set(&caller, "app/n", "2");
    caller.check(&["env", "app/", "--", "printenv", "N"], 0, "2\n", "");
    write(caller.directory.join("exit"), "");
    assert_eq!(env.end().0, Some(3));
    assert_eq!(caller.wait_file("log"), "start\nterm\nhup\n");
}
