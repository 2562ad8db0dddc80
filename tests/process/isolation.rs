//! The tests keep to themselves. Each test here runs an ignored one, in the surroundings that it is about.

use std::process::Command;

use crate::program::outcome;
use support::launch;
use support::network::{self, Host, NAMESPACE_VARIABLE};

/// Runs an ignored test of this file through `launcher`, and returns what the test program prints.
fn run_through(launcher: &[&str], test: &str) -> String {
    let mut command = Command::new(launcher[0]);
    command.args(&launcher[1..]).arg(std::env::current_exe().expect("a program knows its own path"));
    outcome(command.args(["--ignored", "--exact", "--nocapture", &format!("isolation::{test}")])).1
}

#[test]
fn only_the_own_network_can_be_changed() {
    if !network::isolate_test(&[]) {
        return;
    }
    for (launcher, result) in [
        (&["env"][..], "allowed: true"),
        (&["env", "-u", NAMESPACE_VARIABLE], "allowed: false"),
        // The variable is left over from another namespace.
        (&["unshare", "--net"], "allowed: false"),
    ] {
        let printed = run_through(launcher, "take_the_local_host");
        assert!(printed.contains(result), "{launcher:?}: {printed}");
    }
}

#[test]
#[ignore = "the test above runs it"]
fn take_the_local_host() {
    println!("allowed: {}", std::panic::catch_unwind(Host::local).is_ok());
}

#[test]
fn a_shell_gets_the_chosen_program_and_no_setting_of_the_user() {
    let launcher = [
        "env",
        "KEVA_BIN=/usr/bin/env",
        "KEVA_ENDPOINT=leaked",
        "KEVA_ACCESS_FILE=leaked",
        "HOME=/leaked",
        "XDG_CACHE_HOME=/leaked",
    ];
    let printed = run_through(&launcher, "print_the_variables");
    assert!(printed.contains("keva is /usr/bin/env\n") && !printed.contains("leaked"), "{printed}");
    let home = printed.lines().find_map(|line| line.strip_prefix("HOME=")).expect("it has a home");
    assert!(!std::path::Path::new(home).exists(), "{home} is left behind");
}

#[test]
#[ignore = "the test above runs it"]
fn print_the_variables() {
    let script = r#"echo "keva is $(readlink "$(command -v keva)")"; env"#;
    print!("{}", launch::output_of(launch::command("sh").args(["-c", script])));
}
