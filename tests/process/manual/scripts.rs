//! The scripts, with the real program. `tests/scripts.sh` tests those that call cargo.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::program::{read, write};
use support::launch;
use support::loopback::LoopbackAddress;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn script(name: &str) -> Command {
    let mut command = launch::command("bash");
    command.arg(format!("{ROOT}/scripts/{name}")).stdin(Stdio::null());
    command.env("KEVA_BIN", launch::program());
    command
}

fn cluster(directory: &Path) -> Command {
    let mut command = script("cluster.sh");
    command.arg("--dir").arg(directory);
    command
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Checks that a command ends with this code and that standard error has `part`.
fn assert_fails(command: &mut Command, code: i32, part: &str) {
    let output = command.output().expect("bash starts");
    assert_eq!(output.status.code(), Some(code), "{}", stderr(&output));
    assert!(stderr(&output).contains(part), "{}lacks {part}", stderr(&output));
}

#[test]
fn every_script_explains_itself() {
    let mut count = 0;
    for entry in std::fs::read_dir(format!("{ROOT}/scripts")).expect("there are scripts") {
        let name = entry.expect("readable").file_name().into_string().expect("a plain name");
        if !name.ends_with(".sh") {
            continue;
        }
        let output = script(&name).arg("--help").output().expect("bash starts");
        assert!(output.status.success(), "{name}: {}", stderr(&output));
        assert!(String::from_utf8_lossy(&output.stdout).starts_with("Usage: scripts/"), "{name}");
        let output = script(&name).arg("--nonsense").output().expect("bash starts");
        assert_eq!(output.status.code(), Some(2), "{name} takes any option");
        count += 1;
    }
    assert!(count >= 2, "cluster.sh and check.sh at least");
}

#[test]
fn cluster_refuses_wrong_usage() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let directory = scratch.path().join("cluster");
    assert_fails(&mut cluster(&directory), 2, "a command is missing");
    assert_fails(cluster(&directory).arg("frobnicate"), 2, "there is no command 'frobnicate'");
    assert_fails(cluster(&directory).args(["up", "10"]), 2, "up takes 1 to 9 nodes");
    assert_fails(cluster(&directory).args(["demo", "2"]), 2, "demo takes 3 to 9 nodes");
    assert_fails(cluster(&directory).args(["up", "3", "4"]), 2, "too many words");
    assert_fails(cluster(&directory).args(["--base-port", "80", "up"]), 2, "takes 1024 to 65500");
    assert_fails(cluster(&directory).args(["--address", "10.0.0.1", "up"]), 2, "takes a loopback address");
    assert_fails(cluster(&directory).args(["--wait-time", "soon", "up"]), 2, "takes seconds");
    for command in ["down", "status", "leader", "kill", "pause", "resume", "restart", "logs"] {
        assert_fails(cluster(&directory).arg(command), 1, "no cluster in");
    }
    assert!(!directory.exists(), "nothing was made");
}

#[test]
fn the_demo_takes_a_number_of_nodes() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let address = LoopbackAddress::take();
    let mut demo = cluster(&scratch.path().join("cluster"));
    demo.args(["--address", &address.ip().to_string(), "demo", "5"]);

    let output = demo.output().expect("bash starts");
    assert!(output.status.success(), "{}", stderr(&output));
    assert!(String::from_utf8_lossy(&output.stdout).contains("\nhost5  http://"));
}

/// A program that is built for this machine cannot go into a package for another architecture.
#[test]
fn packages_are_for_the_machine_that_they_name() {
    assert_fails(script("package.sh").args(["--architecture", "other"]), 2, "cannot build for other");
    assert_fails(script("package.sh").args(["--program", "missing"]), 2, "there is no file missing");
}

#[test]
fn cluster_leaves_other_directories_alone() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let file = scratch.path().join("precious");
    write(&file, "mine");
    let address = LoopbackAddress::take();
    let up = ["--address", &address.ip().to_string(), "up"];
    assert_fails(cluster(scratch.path()).args(up), 1, "is not empty and has no cluster");
    assert_fails(cluster(scratch.path()).arg("down"), 1, "no cluster in");
    assert!(file.exists());
}

/// Many users export CDPATH. Then `cd` prefers other directories, and prints them.
#[test]
fn scripts_ignore_cdpath() {
    let (scratch, decoy) =
        (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    for directory in [&scratch, &decoy] {
        std::fs::create_dir(directory.path().join("mine")).expect("it is made");
    }
    let mut command = cluster(Path::new("mine"));
    command.current_dir(&scratch).env("CDPATH", decoy.path()).arg("status");
    let expected = scratch.path().canonicalize().expect("it is there").join("mine");
    assert_fails(&mut command, 1, &format!("no cluster in {};", expected.display()));
    for name in ["scripts/bench.sh", "scripts/chaos.sh", "scripts/check.sh", ".ci/run"] {
        let text = read(format!("{ROOT}/{name}"));
        assert!(text.contains("\nunset CDPATH\n"), "{name} goes to the root of the repository");
    }
}

#[test]
fn cluster_names_a_taken_port() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let directory = scratch.path().join("cluster");
    let address = LoopbackAddress::take();
    let ip = address.ip().to_string();
    for port in [8370, 8380] {
        let listener = TcpListener::bind((address.ip(), port)).expect("the address is ours");
        let part = format!("port {port} for host1 is taken; choose another --base-port");
        assert_fails(cluster(&directory).args(["--address", &ip, "up", "1"]), 1, &part);
        drop(listener);
    }
    assert!(!directory.exists(), "nothing was made");
}

#[test]
fn cluster_tells_when_a_node_ends_at_once() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let directory = scratch.path().join("cluster");
    let address = LoopbackAddress::take();
    let mut up = cluster(&directory);
    up.args(["--address", &address.ip().to_string(), "up", "1"]).env("KEVA_BIN", "/bin/false");
    assert_fails(&mut up, 1, "host1 has ended; its log is");
    let output = cluster(&directory).arg("down").output().expect("bash starts");
    assert!(output.status.success(), "{}", stderr(&output));
    assert!(!directory.exists(), "down deletes what up made");
}

#[test]
fn cluster_sets_wait_time_only_if_asked_to() {
    for (options, expected) in [(&[][..], None), (&["--wait-time", "1"], Some("wait_time = '1'"))] {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let address = LoopbackAddress::take();
        let mut up = cluster(scratch.path());
        up.args(options)
            .args(["--address", &address.ip().to_string(), "up", "1"])
            .env("KEVA_BIN", "/bin/false");
        assert_fails(&mut up, 1, "host1 has ended");

        let file = std::fs::read_to_string(scratch.path().join("keva.toml")).expect("up has written it");
        assert_eq!(file.lines().find(|line| line.starts_with("wait_time")), expected);
        let output = cluster(scratch.path()).args(options).arg("down").output().expect("bash starts");
        assert!(output.status.success(), "{}", stderr(&output));
    }
}

/// A process id in an old file may belong to any process by now.
#[test]
fn cluster_never_signals_a_process_that_is_not_its_own() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let directory = scratch.path().join("cluster");
    std::fs::create_dir_all(directory.join("host1")).expect("made");
    write(directory.join("cluster"), "1 127.0.0.1 28370 1\n");
    let mut bystander = Command::new("sleep").arg("600").spawn().expect("sleep starts");
    write(directory.join("host1/pid"), format!("{}\n", bystander.id()));
    for command in ["kill", "pause"] {
        assert_fails(cluster(&directory).args([command, "1"]), 1, "host1 is not running");
    }
    let output = cluster(&directory).arg("down").output().expect("bash starts");
    assert!(output.status.success(), "{}", stderr(&output));
    assert!(bystander.try_wait().expect("it is our child").is_none(), "the bystander was ended");
    bystander.kill().expect("it is our child");
    bystander.wait().expect("it is our child");
}
