//! The command line of the program: flags, environment variables, exit codes and error messages.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use crate::program::{keva, outcome, write};
use support::cluster::{Cluster, ClusterOptions, wait_for};
use support::disks::put;
use support::loopback::LoopbackAddress;
use support::network;

const CONFIG: &str = "\
[[node]]
identity = 'host1'
address = 'localhost'
keva_port = 28370
user_port = 28380
[[node]]
identity = 'host2'
address = 'localhost'
keva_port = 28371
user_port = 28381
";

/// A scratch directory with a configuration in `cluster.toml`.
fn scratch() -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a scratch directory");
    write(directory.path().join("cluster.toml"), CONFIG);
    directory
}

/// Checks that the program refuses to start, with one line that has all of `parts`.
fn assert_refused(command: &mut Command, parts: &[&str]) {
    let (code, stdout, stderr) = outcome(command);
    assert_eq!(code, 2, "{stderr}");
    assert_eq!(stdout, "");
    assert!(stderr.starts_with("keva: ") && stderr.ends_with('\n'), "{stderr}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    for part in parts {
        assert!(stderr.contains(part), "{stderr}lacks {part}");
    }
}

/// A process that is killed when the test ends.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts the program and returns its first `count` lines on standard error.
fn first_lines(command: &mut Command, count: usize) -> Vec<String> {
    let mut child = Running(command.stderr(Stdio::piped()).stdout(Stdio::null()).spawn().expect("it starts"));
    let stderr = child.0.stderr.take().expect("it is piped");
    BufReader::new(stderr).lines().take(count).map(|line| line.expect("a line of text")).collect()
}

#[test]
fn help_and_version() {
    let directory = scratch();
    let (code, stdout, stderr) = outcome(keva(directory.path()).arg("--version"));
    assert_eq!((code, stderr.as_str()), (0, ""));
    assert_eq!(stdout, format!("keva {}\n", env!("KEVA_VERSION")));
    let (code, stdout, stderr) = outcome(keva(directory.path()).arg("--help"));
    assert_eq!((code, stderr.as_str()), (0, ""));
    for part in [
        "--config-file <FILE>",
        "--node-identity <IDENTITY>",
        "--working-directory <DIRECTORY>",
        "--log-level <LEVEL>",
        "[env: KEVA_CONFIG_FILE]",
        "[env: KEVA_NODE_IDENTITY]",
        "[env: KEVA_WORKING_DIRECTORY]",
        "[env: KEVA_LOG]",
        "[default: ./keva-data]",
        "curl -d hello http://127.0.0.1:8380/v1/storage/key/greeting",
        "Exit codes:",
        "check",
        "keva check --working-directory ./workdir1",
    ] {
        assert!(stdout.contains(part), "the help lacks {part}:\n{stdout}");
    }
    assert!(!stdout.contains('\u{1b}'), "no colours in a pipe");
    assert!(stdout.lines().all(|line| line.chars().count() <= 100), "{stdout}");
}

#[test]
fn manual_pages() {
    let directory = scratch();
    for (words, part) in [
        (&["manual"][..], "keva\\-put(1)\nSet the value of a key\n"),
        (&["manual", "put"], "\\-\\-if\\-absent"),
        (&["manual", "access"], "\\fBkeva access add\\fR\n"),
        (&["manual", "access"], "\\-\\-write"),
    ] {
        let (code, stdout, stderr) = outcome(keva(directory.path()).args(words));
        assert_eq!((code, stderr.as_str()), (0, ""), "{words:?}");
        assert!(stdout.contains(part), "{words:?} lacks {part}:\n{stdout}");
    }
    let (code, stdout, stderr) = outcome(keva(directory.path()).args(["manual", "nothing"]));
    assert_eq!((code, stdout.as_str()), (2, ""));
    assert_eq!(stderr, "keva: there is no command 'nothing'; see keva --help\n");
}

/// The program does not panic if the reader of the help closes the pipe.
#[test]
fn help_into_a_closed_pipe() {
    let directory = scratch();
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let (code, _, stderr) =
        outcome(keva(directory.path()).arg("--help").stdout(writer).stderr(Stdio::piped()));
    assert_eq!((code, stderr.as_str()), (0, ""));
}

/// A full pipe whose reader never reads.
fn full_pipe() -> (std::io::PipeReader, std::io::PipeWriter) {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    let flags = rustix::fs::fcntl_getfl(&writer).expect("the pipe's flags");
    rustix::fs::fcntl_setfl(&writer, flags | rustix::fs::OFlags::NONBLOCK).expect("the flag is set");
    while rustix::io::write(&writer, b"x").is_ok() {}
    rustix::fs::fcntl_setfl(&writer, flags).expect("the flag is taken back");
    (reader, writer)
}

/// A failed process must exit even if it cannot print the reason. Otherwise it would never be restarted.
#[test]
fn a_failure_ends_the_program_although_standard_error_is_full() {
    let directory = scratch();
    for arguments in [&["--bogus"][..], &["--log-level", "loud"], &["--config-file", "cluster.toml"]] {
        let (_reader, writer) = full_pipe();
        let mut child =
            Running(keva(directory.path()).args(arguments).stderr(writer).spawn().expect("it starts"));
        let status = wait_for("the end of the program", || child.0.try_wait().expect("it is a child"));
        assert_eq!(status.code(), Some(2), "{arguments:?}");
    }
}

/// A node serves requests and stops cleanly even if it cannot write its log.
#[test]
fn a_node_works_although_standard_error_is_full() {
    let cluster = Cluster::create(&ClusterOptions::new(1).wait_time("0.1"));
    let (_reader, writer) = full_pipe();
    let mut command = keva(cluster.directory());
    // At this level, every turn logs a line.
    command.args(["--config-file", "keva.toml", "--node-identity", "host1", "--log-level", "trace"]);
    let mut child = Running(command.stderr(writer).spawn().expect("it starts"));
    let mut client = cluster.client(0);
    wait_for("the node to live", || client.request("GET", "/livez", &[], b"").ok());
    for number in 0..50 {
        assert_eq!(put(&mut client, &format!("k{number}"), "x").text(), r#"{"done":"true"}"#);
    }
    let pid = rustix::process::Pid::from_child(&child.0);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("it runs");
    assert_eq!(child.0.wait().expect("it is a child").code(), Some(0));
}

#[test]
fn wrong_usage_is_one_line_and_exit_code_2() {
    let directory = scratch();
    let path = directory.path();
    assert_refused(
        keva(path).arg("--confg-file=x"),
        &["unexpected argument '--confg-file'", "'--config-file'", "see keva --help"],
    );
    assert_refused(keva(path).arg("--config-file"), &["a value is required for '--config-file <FILE>'"]);
    assert_refused(keva(path).arg("surplus"), &["unrecognized subcommand 'surplus'", "see keva --help"]);
    assert_refused(keva(path).args(["--log-level", "loud"]), &["log level \"loud\"", "use off, error, warn"]);
    assert_refused(keva(path).env("KEVA_LOG", "raft=loud"), &["log level \"raft=loud\""]);
    // If these printed the help, a script would take its exit code 0 for success.
    for words in [&["put", "k", "-hello"][..], &["edit", "-hourly", "--", "ls", "-h"], &["delete", "-h2"]] {
        assert_refused(keva(path).args(words), &["put -- before keys and values that begin with a dash"]);
    }
}

/// A node identity makes sense only together with a configuration file.
#[test]
fn an_identity_without_a_file_is_refused() {
    let directory = scratch();
    let path = directory.path();
    let parts = ["the node 'host2' needs a cluster", "--config-file", "KEVA_NODE_IDENTITY"];
    assert_refused(keva(path).args(["--node-identity", "host2"]), &parts);
    assert_refused(keva(path).env("KEVA_NODE_IDENTITY", "host2"), &parts);
    assert!(!path.join("keva-data").exists(), "nothing is made");
}

/// Users bring command names and flag positions from other tools.
#[test]
fn habits_from_other_tools_get_hints() {
    let directory = scratch();
    let path = directory.path();
    for (word, meant) in [
        ("write", "did you mean keva put?"),
        ("del", "did you mean keva delete?"),
        ("list", "did you mean keva keys?"),
        ("start", "did you mean keva without a command, for a node?"),
        ("gett", "'get'"),
    ] {
        assert_refused(keva(path).args([word, "a", "b"]), &[word, meant, "keva --help"]);
    }
    let gone = "127.0.0.1:1";
    for words in [
        &["--endpoint", gone, "--timeout", "50ms", "get", "a"][..],
        &["--timeout=50ms", "--endpoint=127.0.0.1:1", "get", "a"],
        &["get", "--endpoint", gone, "--timeout", "50ms", "a"],
    ] {
        let (code, _, stderr) = outcome(keva(path).args(words));
        assert!(code == 1 && stderr.contains("Connection refused"), "{words:?}: {code} {stderr}");
    }
    for words in [&["--endpoint", gone][..], &["--endpoint", gone, "--json", "status"], &["--timeout=1s"]] {
        let name = &words[0][..9];
        let (_, _, stderr) = outcome(keva(path).args(words));
        assert!(!stderr.contains("identity"), "it is not what was meant: {stderr}");
        assert_refused(keva(path).args(words), &["unexpected argument", name, "it needs a command"]);
    }
    for (command, surplus) in [("lock", "echo"), ("once", "echo"), ("lock", "--bogus")] {
        let (code, _, stderr) = outcome(keva(path).args([command, "seat", surplus, "hi"]));
        assert_eq!(code, 125, "{stderr}");
        let is_command = stderr.contains("put -- before the command to run");
        assert!(is_command == (surplus == "echo") && stderr.contains(surplus), "{stderr}");
    }
}

/// `keva check` has its own flags, and refuses those of a node.
#[test]
fn check_has_its_own_usage() {
    let directory = scratch();
    let path = directory.path();
    let (code, stdout, stderr) = outcome(keva(path).args(["check", "--help"]));
    assert_eq!((code, stderr.as_str()), (0, ""));
    for part in ["--working-directory <DIRECTORY>", "--verbose", "[env: KEVA_WORKING_DIRECTORY]"] {
        assert!(stdout.contains(part), "the help lacks {part}:\n{stdout}");
    }
    assert_refused(keva(path).args(["check", "--bogus"]), &["unexpected argument '--bogus'"]);
    assert_refused(keva(path).args(["--log-level", "info", "check"]), &["check", "--log-level"]);
    assert_refused(keva(path).args(["check", "--working-directory", "missing"]), &["missing"]);
    assert!(!path.join("missing").exists(), "nothing is made");
    std::fs::create_dir(path.join("empty")).expect("made");
    assert_refused(keva(path).args(["check", "--working-directory", "empty"]), &["empty"]);
    assert_refused(keva(path).arg("check").env("KEVA_WORKING_DIRECTORY", "elsewhere"), &["elsewhere"]);
    // Variables that are meant for a node in the same shell are ignored.
    let variables = [("KEVA_CONFIG_FILE", "x"), ("KEVA_LOG", "info")];
    assert_refused(keva(path).args(["check", "--working-directory", "empty"]).envs(variables), &["empty"]);
}

#[test]
fn check_reports_damage_only_on_standard_output() {
    let directory = scratch();
    let path = directory.path();
    assert_eq!(outcome(keva(path).args(["init", "--working-directory", "node"])).0, 0);
    std::fs::remove_file(path.join("node/hard-state")).expect("it exists");
    let (code, stdout, stderr) = outcome(keva(path).args(["check", "--working-directory", "node"]));
    assert_eq!((code, stderr.as_str()), (1, ""));
    assert!(stdout.contains("hard-state"), "{stdout}");
}

#[test]
fn wrong_configuration_is_one_line_and_exit_code_2() {
    let directory = scratch();
    let path = directory.path();
    write(path.join("bad.toml"), CONFIG.replace("28381", "0"));
    write(path.join("long.toml"), "#".repeat((1 << 20) + 1));
    write(path.join("binary.toml"), [0xff, 0xd8]);
    for (file, parts) in [
        ("missing.toml", &["missing.toml: cannot read", "No such file", "check --config-file"][..]),
        (".", &["cannot read", "directory"]),
        ("bad.toml", &["bad.toml:10: node host2: user_port '0' is out of range; use 1 to 65535"]),
        ("long.toml", &["longer than 1048576 bytes"]),
        ("binary.toml", &["cannot read", "UTF-8"]),
    ] {
        assert_refused(keva(path).args(["--config-file", file]), parts);
    }
}

#[test]
fn unknown_identity_lists_the_known_ones() {
    let directory = scratch();
    let config = ["--config-file", "cluster.toml"];
    assert_refused(
        keva(directory.path()).args(config).args(["--node-identity", "host7"]),
        &["cluster.toml: there is no node 'host7'", "choose one of host1, host2", "--node-identity"],
    );
    // This assumes that the test machine is not called host1 or host2.
    assert_refused(
        keva(directory.path()).args(config),
        &["(the name of this host)", "choose one of host1, host2", "KEVA_NODE_IDENTITY"],
    );
    // A flag overrides its variable.
    assert_refused(
        keva(directory.path()).args(config).args(["--node-identity", "x"]).env("KEVA_NODE_IDENTITY", "host1"),
        &["there is no node 'x'"],
    );
}

#[test]
fn flags_and_variables_choose_the_node() {
    let directory = scratch();
    let address = LoopbackAddress::take();
    write(directory.path().join("cluster.toml"), CONFIG.replace("localhost", &address.ip().to_string()));
    let lines = first_lines(
        keva(directory.path())
            .env("KEVA_CONFIG_FILE", "cluster.toml")
            .env("KEVA_NODE_IDENTITY", "host2")
            .env("KEVA_WORKING_DIRECTORY", "data2"),
        // The second line says that the directory was created.
        2,
    );
    for part in
        [" INFO  keva: ", "node host2,", &format!("clients on {}:28381", address.ip()), "data in data2"]
    {
        assert!(lines[0].contains(part), "{lines:?} lacks {part}");
    }
    // An empty variable counts as unset, even if the command does not use it.
    for name in ["KEVA_ACCESS_FILE", "KEVA_CONFIG_FILE", "KEVA_WORKING_DIRECTORY"] {
        let words = ["get", "a", "--endpoint", "127.0.0.1:1", "--timeout", "1s"];
        let (code, _, stderr) = outcome(keva(directory.path()).args(words).env(name, ""));
        assert!(code == 1 && stderr.contains("Connection refused"), "{name}: {stderr}");
    }
    // The identity in the working directory overrides the host name.
    let words = ["--config-file", "cluster.toml", "--working-directory", "data2"];
    let lines = first_lines(keva(directory.path()).args(words), 1);
    assert!(lines[0].contains("node host2,"), "{lines:?}");
}

#[test]
fn without_a_file_one_node_starts_and_a_file_nearby_is_pointed_out() {
    // The node takes the default ports.
    if !network::avoid_default_node() {
        return;
    }
    let directory = scratch();
    let lines = first_lines(&mut keva(directory.path()), 1);
    for part in ["node host1,", "clients on 127.0.0.1:8380", "data in ./keva-data"] {
        assert!(lines[0].contains(part), "{lines:?} lacks {part}");
    }
    write(directory.path().join("keva.toml"), CONFIG);
    let lines = first_lines(&mut keva(directory.path()), 2);
    assert!(lines[1].contains("WARN"), "{lines:?}");
    assert!(lines[1].contains("./keva.toml is not used: give --config-file keva.toml"), "{lines:?}");
}

#[test]
fn a_loopback_address_among_others_is_pointed_out() {
    let directory = scratch();
    let address = LoopbackAddress::take();
    let mixed = CONFIG.replacen("localhost", "192.0.2.1", 1).replace("localhost", &address.ip().to_string());
    write(directory.path().join("mixed.toml"), mixed);
    let arguments = ["--config-file", "mixed.toml", "--node-identity", "host2"];
    let lines = first_lines(keva(directory.path()).args(arguments), 2);
    assert!(lines[1].contains("host2 has a loopback address, which other hosts cannot reach"), "{lines:?}");
}
