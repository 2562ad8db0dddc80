//! A line that a reader copies from the manual fails when its work fails.

use super::{block_with, blocks, command_with, examples, shell, texts};
use crate::program::{read, write};

/// What ends one command of a line.
const SEPARATORS: [&str; 4] = [" | ", " || ", " && ", "; "];

/// The lines of all commands in the manual, without their output. That includes code within a sentence, if it has an
/// address.
fn command_lines() -> Vec<String> {
    let mut lines = Vec::new();
    for info in ["console", "console secured", "console tutorial", "console debian", "console busybox"] {
        for example in examples(info) {
            lines.extend(example.command.lines().map(String::from));
        }
    }
    for info in ["sh", "sh clients", "text", "ini"] {
        lines.extend(blocks(info).concat().into_iter().map(String::from));
    }
    for line in texts().flat_map(str::lines) {
        for code in line.split('`').skip(1).step_by(2) {
            if code.contains("localhost") || code.contains("://") {
                lines.push(code.to_owned());
            }
        }
    }
    lines
}

/// Whether a line has a curl that neither fails after a refusal, nor prints the status.
fn ignores_refusals(line: &str) -> bool {
    for (start, _) in line.match_indices("curl ") {
        if line[..start].ends_with("apt install ") {
            continue;
        }
        let mut command = &line[start..];
        for separator in SEPARATORS {
            command = command.split(separator).next().unwrap_or_default();
        }
        let fails = command.split(' ').any(is_fail_option);
        if !fails && !command.contains("%{http_code}") {
            return true;
        }
    }
    false
}

fn is_fail_option(word: &str) -> bool {
    if word.starts_with("--") {
        return word == "--fail" || word == "--fail-with-body";
    }
    word.starts_with('-') && word.contains('f')
}

/// Only README's first session is exempt: it is the shortest way to try the store, and a person reads each answer.
#[test]
fn each_curl_fails_after_a_refusal() {
    let first_session = block_with("console", "$ curl -X POST localhost:8380/v1/storage/key/greeting");
    let mut lines = command_lines();
    lines.retain(|line| line.contains("curl "));
    assert!(lines.len() >= 80, "the manual has lost its examples, or this test no longer finds them");

    lines.retain(|line| ignores_refusals(line));
    lines.retain(|line| !first_session.iter().any(|shown| shown.strip_prefix("$ ") == Some(line.as_str())));
    assert!(lines.is_empty(), "add -f to these lines: {lines:#?}");
}

/// `export NAME=$(COMMAND)` succeeds even if the command fails, and so does a loop that ends with `break`.
#[test]
fn no_export_and_no_break_hides_a_failure() {
    let mut lines = command_lines();
    lines.retain(|line| {
        let exported = line.split_once("export ").map_or("", |(_, rest)| rest);
        exported.contains("=$(") || exported.contains("=\"$(") || line.contains("|| break")
    });
    assert!(lines.is_empty(), "these lines succeed after a failure: {lines:#?}");
}

#[test]
fn an_export_of_keys_fails_if_they_cannot_be_read() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut exports = examples("console");
    exports.retain(|example| example.command.starts_with("keva get --prefix"));
    exports.retain(|example| example.command.contains(" jq "));
    assert_eq!(exports.len(), 2, "Consul and etcd");

    for export in exports {
        let script = format!("keva() {{ return 7; }}\n{}", export.command);
        let output = shell(&["sh"], &script, scratch.path());
        assert_eq!(output.status.code(), Some(7), "{}", export.command);
    }
}

#[test]
fn the_loop_to_etcd_ends_with_its_first_failure() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    write(scratch.path().join("etcd.json"), "first\nsecond\nthird\n");
    let curl = "curl() { cat >> sent; if grep -q second sent; then return 22; fi; }";
    let script = format!("{curl}\n{}", block_with("sh", "while read -r line").join("\n"));

    let output = shell(&["sh"], &script, scratch.path());
    assert_eq!(output.status.code(), Some(22), "{output:?}");
    assert_eq!(read(scratch.path().join("sent")), "firstsecond");
}

#[test]
fn the_script_that_follows_a_key_ends_after_a_refusal() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let recipe = command_with("console", "cat > follow.sh");
    let stubs = "curl() { echo refused > value; printf '401 '; }; sleep() { exit 9; }";

    let output = shell(&["sh"], &format!("{recipe}\n{stubs}\n. ./follow.sh"), scratch.path());
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "refused\n");
}
