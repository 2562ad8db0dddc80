//! The rules of the source tree: which module may import which, what the deterministic core must not use, where unsafe code
//! may be, and the form of files. A planted violation of each rule tests the checker.

mod advice;
mod circles;
mod client;
mod imports;
mod leader;
mod os;
mod paths;
mod processes;
mod rules;
mod tokens;

use std::path::Path;

use rules::{Checker, Violation};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// All Rust files below a folder of the repository, with their paths from its root.
fn rust_files(folder: &str) -> Vec<(String, String)> {
    files_ending_in(".rs", folder)
}

fn files_ending_in(suffix: &str, folder: &str) -> Vec<(String, String)> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(Path::new(ROOT).join(folder)).expect("the folder is readable") {
        let entry = entry.expect("the entry is readable");
        let name = format!("{folder}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            files.extend(files_ending_in(suffix, &name));
        } else if name.ends_with(suffix) {
            files.push((name, std::fs::read_to_string(entry.path()).expect("the file is readable")));
        }
    }
    files.sort();
    files
}

/// The checker with the dependencies of Cargo.toml.
fn checker() -> Checker {
    let manifest = std::fs::read_to_string(Path::new(ROOT).join("Cargo.toml")).expect("there is a manifest");
    let manifest: toml::Table = manifest.parse().expect("the manifest is TOML");
    let dependencies = manifest["dependencies"].as_table().expect("there are dependencies");
    Checker::new(dependencies.keys().map(|name| name.replace('-', "_")))
}

fn show(violations: &[Violation]) -> String {
    violations.iter().map(|violation| format!("\n  {violation}")).collect()
}

#[test]
fn the_source_tree_keeps_the_rules() {
    let files = rust_files("src");
    assert!(files.len() > 10, "the source files were not found");
    let mut checker = checker();
    for (name, text) in &files {
        checker.learn_test_modules(name, text);
    }

    let mut violations = rules::check_names(files.iter().map(|(name, _)| name.as_str()));
    for (name, text) in &files {
        violations.extend(checker.check_source(name, text));
    }
    assert!(violations.is_empty(), "{} violations:{}", violations.len(), show(&violations));
}

#[test]
fn only_the_scripts_of_the_linux_back_end_use_its_paths() {
    let scripts = files_ending_in(".sh", "src");
    assert!(scripts.len() > 2, "the scripts were not found");
    for (name, text) in &scripts {
        assert!(os::is_script_in_place(name, text), "{name}");
    }
    assert!(!os::is_script_in_place("src/common/os/posix/guard.sh", "cd /proc || exit"));
}

#[test]
fn the_leader_is_closed() {
    let files = rust_files("src/node/replica");
    for declaration in ["struct Leader<", "struct Leadership {"] {
        assert!(files.iter().any(|(name, text)| name == leader::LEADER_FILE && text.contains(declaration)));
    }
    let violations: Vec<_> = files.iter().flat_map(|(name, text)| leader::check(name, text)).collect();
    assert!(violations.is_empty(), "{}", show(&violations));

    for planted in
        ["struct L { pub a: u8 }", "struct L { pub(super) a: u8 }", "fn f() { self.raft.propose(p) }"]
    {
        assert_eq!(leader::check(leader::LEADER_FILE, planted).len(), 1, "{planted}");
    }
}

#[test]
fn files_have_no_import_cycles() {
    let files = rust_files("src");
    let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    let circles = circles::check_circles(&files);
    assert!(circles.is_empty(), "{}", show(&circles));
}

#[test]
fn planted_imports_are_reported() {
    let planted = [
        ("node/raft/log", "node::replica", "raft must not import replica"),
        ("node/api/route", "node::storage::DataDir", "node must not import node::storage"),
        ("node/api/route", "client::Client", "node must not import client"),
        ("node/api/route", "tools::Failure", "node must not import tools"),
        ("node/api/route", "node::raft::raft::Raft", "node must not import node::raft::raft"),
        ("node/server/node", "node::kv::store::Store", "node must not import node::kv::store"),
        ("node/kv/store", "node::raft::message", "node::kv must not import node::raft"),
        ("tools/deliver/rules/keys", "common::util::systemd", "ask the Host"),
        ("client/keys", "node::http::status", "client must not import node"),
        ("client/keys", "tools::Failure", "client must not import tools"),
        ("common/config/node", "node::raft::types", "common must not import node"),
        ("common/config/node", "client::Client", "common must not import client"),
        ("common/os/linux/clock", "common::util::time", "os must not import util"),
        ("tools/keys/get", "node::kv::store", "tools must not import node"),
        ("tools/keys/get", "tools::Failure", "keys must not import Failure"),
        ("tools/keys/get", "program", "tools must not import program"),
        ("tools/deliver/follow", "tools::failover::rules", "deliver must not import failover"),
        ("tools/failover/group/stop", "tools::failover::lock", "group must not import lock"),
        ("tools/failover/rules/stop", "tools::terminal::output", "ask the Host"),
        ("node/kv/store", "common::os::files", "the core must not use common::os"),
    ];
    for (file, path, part) in planted {
        let found = broken(&format!("src/{file}.rs"), &format!("use crate::{path};"));
        assert!(found.contains(part), "not reported for {file}: {path}; found{found}");
    }
}

#[test]
fn test_files_have_a_header_and_are_short() {
    let files = rust_files("tests");
    assert!(files.len() > 3, "the tests were not found");
    let heads = files.iter().filter_map(|(name, text)| rules::check_head(name, text));
    let lengths = files.iter().filter_map(|(name, text)| rules::check_length(name, text));
    let violations: Vec<_> = heads.chain(lengths).collect();
    assert!(violations.is_empty(), "{}", show(&violations));
}

/// The rules that `source` breaks as the file `name`.
fn broken(name: &str, source: &str) -> String {
    show(&checker().check_source(name, &format!("//! Doc.\n{source}")))
}

/// Every one of these must be reported, with the words on the right.
#[test]
fn planted_violations_are_reported() {
    let planted: &[(&str, &str, &str)] = &[
        (
            "src/node/net/socket.rs",
            "use rustls::Stream;",
            "the package rustls belongs into src/common/secrets",
        ),
        ("src/node/raft/log.rs", "fn f() { super::super::net::run(); }", "raft must not import net"),
        ("src/node/raft/log.rs", "use crate as all;", "must not import the whole crate"),
        ("src/extra/new.rs", "fn f() {}", "extra has no layer"),
        ("src/node/raft/log.rs", "use std::{fmt, fs};", "the core must not use std::fs"),
        ("src/node/kv/store.rs", "use std::*;", "the core must not use std as a whole"),
        ("src/node/kv/store.rs", "fn f(now: Instant) {}", "the core must not use Instant"),
        ("src/node/kv/store.rs", "fn f() { dbg!(1); }", "the core must not use dbg!"),
        ("src/node/kv/store.rs", "use mio::Poll;", "the core must not use the package mio"),
        ("src/tools/keys/get.rs", "const PATH: &str = \"/v1/cluster\";", "must not know the URL path"),
        ("src/tools/keys/get.rs", "fn f() -> bool { status != 412 }", "must not know the status 412"),
        ("src/tools/keys/get.rs", "fn f() { match s { 204 => {} } }", "must not know the status 204"),
        ("src/tools/keys/get.rs", "fn f(reply: Reply) {}", "a command must not use Reply"),
        ("src/tools/keys/get.rs", "use crate::client::transport::*;", "must not use client::transport"),
        ("src/tools/keys/get.rs", "use std::net::TcpStream;", "a command must not use TcpStream"),
        (
            "src/tools/keys/get.rs",
            "fn f() { thread::spawn(g); }",
            "spawn belongs into src/tools/process/worker.rs",
        ),
        (
            "src/tools/keys/get.rs",
            "fn f() { c.spawn(); }",
            "spawn belongs into src/tools/process/children.rs",
        ),
        ("src/tools/keys/get.rs", "fn f(c: Command) { c.status(); }", "status belongs into"),
        ("src/program.rs", "fn f() { wait(WaitOptions::NOHANG); }", "WaitOptions belongs into"),
        ("src/client/keys.rs", "use std::time::Instant;", "Instant belongs into src/client/system.rs"),
        ("src/client/keys.rs", "use crate::common::util::entropy::entropy;", "entropy belongs into"),
        ("src/client/keys.rs", "use std::net::TcpStream;", "TcpStream belongs into"),
        ("src/client/keys.rs", "use std::{fmt, fs};", "std::fs belongs into"),
        ("src/client/keys.rs", "fn f() { std::thread::sleep(t); }", "std::thread::sleep belongs into"),
        ("src/client/keys.rs", "use std::env;", "std::env belongs into"),
        ("src/client/keys.rs", "use super::system::System;", "System belongs into"),
        ("src/client/system.rs", "fn f() { eprintln!(); }", "must not print with eprintln!"),
        ("src/client/keys.rs", "use log::warn;", "must not print with log::warn"),
        (
            "src/node/storage/log/mod.rs",
            "unsafe fn f() {}",
            "unsafe code belongs into src/node/storage/disk/region.rs",
        ),
        (
            "src/common/util/files.rs",
            "use rustix::fs::{Mode, statx};",
            "statx belongs into src/common/os/linux",
        ),
        (
            "src/common/util/files.rs",
            "use std::os::linux::fs::MetadataExt;",
            "linux belongs into src/common/os/linux",
        ),
        ("src/common/os/posix/files.rs", "fn f() { OFlags::PATH; }", "PATH belongs into src/common/os/linux"),
        (
            "src/common/os/posix/memory.rs",
            "const P: &str = \"/sys/fs\";",
            "/sys/fs\" belongs into src/common/os/linux",
        ),
        (
            "src/tools/command_line/help.rs",
            "fn f() { format!(\"/proc/{pid}\"); }",
            "belongs into src/common/os/linux",
        ),
        (
            "src/tools/command_line/help.rs",
            "#[cfg(target_os = \"macos\")] fn f() {}",
            "target_os belongs into src/common/os/",
        ),
        ("src/node/net/socket.rs", "use libc::SIGKILL;", "libc belongs into src/common/os/"),
        ("src/node/storage/open.rs", "use rustix::fs::fsync;", "fsync belongs into src/common/os/"),
        ("src/lib.rs", "#[path = \"other.rs\"] mod a;", "must be where its name says"),
        ("src/node/net/api.rs", "include!(\"other.rs\");", "must be where its name says"),
        ("src/node/net/api.rs", &"\n".repeat(550), "has 551 lines"),
    ];
    for (name, source, part) in planted {
        let found = broken(name, source);
        assert!(found.contains(part), "not reported for {name}\n  {source}\nlacks\n  {part}\nfound{found}");
    }
    assert!(rules::check_head("src/a.rs", "// A comment.\n").is_some());
}

#[test]
fn only_its_declaration_makes_a_module_a_test() {
    let rows = [
        ("#[cfg(test)]\npub(crate) mod tests;", true),
        ("#[cfg(all(test, feature = \"tls\"))]\nmod tests;", true),
        ("#[cfg(any(test, feature = \"tls\"))]\nmod tests;", false),
        ("#[cfg(test)]\nmod other;\nmod tests;", false),
        ("#[cfg(test)]\n// mod tests;", false),
    ];
    for (declaration, is_exempt) in rows {
        let mut checker = checker();
        checker.learn_test_modules("src/client/mod.rs", declaration);
        let violations = checker.check_source("src/client/tests.rs", "//! Doc.\nuse std::net::TcpStream;");
        assert_eq!(violations.is_empty(), is_exempt, "{declaration}");
    }
}

#[test]
fn the_fake_host_keeps_the_rules_of_the_client() {
    let mut checker = checker();
    checker.learn_test_modules("src/client/mod.rs", "#[cfg(test)]\npub(crate) mod fake_host;");
    let violations = checker.check_source("src/client/fake_host.rs", "//! Doc.\nuse std::time::Instant;");
    assert!(show(&violations).contains("ask the Host"), "{}", show(&violations));
}

/// The circles of a tree with these files, `a.rs` and so on.
fn circles(sources: &[&str]) -> String {
    let names = ["src/node/raft/a.rs", "src/node/raft/b.rs", "src/node/raft/c.rs", "src/node/raft/mod.rs"];
    let files: Vec<(&str, &str)> = names.into_iter().zip(sources.iter().copied()).collect();
    show(&circles::check_circles(&files))
}

#[test]
fn planted_circles_are_reported() {
    let long = circles(&["use super::b;", "use super::{c::C};", "use crate::{node::raft::a::A};"]);
    assert!(
        long.contains(
            "src/node/raft/b.rs:1 uses node::raft::c::C, and src/node/raft/c.rs:1 uses node::raft::a::A"
        ),
        "{long}"
    );
    assert_eq!(long.lines().count(), 2, "once: {long}");
}

#[test]
fn planted_file_names_are_reported() {
    for (names, part) in [
        (&["src/node/api/mod.rs"][..], "is alone in its folder: make it src/node/api.rs"),
        (&["src/node/net/utils.rs"], "says nothing"),
        (&["src/RaftLog.rs"], "is not in snake_case"),
        (&["src/node/raft.rs", "src/node/raft/log.rs"], "move it to src/node/raft/mod.rs"),
    ] {
        assert!(show(&rules::check_names(names.iter().copied())).contains(part), "{names:?}");
    }
}
