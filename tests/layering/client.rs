//! The borders of `src/client`: the commands know no HTTP, and the client asks only its host. So do the rules of the
//! commands, because the simulator runs them. Tests are exempt.

use crate::imports::is_below;
use crate::paths::{Mention, mentions};
use crate::tokens::{tokens_with_literals, without_tests};

/// The commands that need connections without retries.
const WITH_BARE_CONNECTIONS: [&str; 3] =
    ["src/tools/admin/bench.rs", "src/tools/backup/restore_revisions.rs", "src/tools/stopped/recover.rs"];
/// What the other commands may import from the transport: addresses.
const OPEN_TRANSPORT: [&str; 1] = ["client::transport::endpoint::Endpoint"];
const HTTP_WORDS: &[&str] =
    &["Request", "Reply", "ReplyHead", "Connection", "Socket", "TcpStream", "TcpListener"];
const URL_PATHS: &[&str] = &["/v1", "/readyz", "/livez", "/metrics"];

/// The only file of the client that calls the operating system.
const SYSTEM_FILE: &str = "src/client/system.rs";
/// It is compiled only for tests, but keeps the rules: a clock or a thread in it would make those tests flaky.
pub(crate) const FAKE_HOST_FILE: &str = "src/client/fake_host.rs";
/// The modules of the commands that keep the client's rules.
const RULES: [&str; 4] = [
    "tools::deliver::rules",
    "tools::failover::rules",
    "tools::process::shutdown",
    "tools::reporting::rules",
];
const SYSTEM_PATHS: &[&str] = &[
    "std::*",
    "std::env",
    "std::fs",
    "std::os",
    "std::process",
    "std::thread",
    "rustix",
    "libc",
    "mio",
    "getrandom",
    "client::system",
    "common::logging",
    "common::os",
    "common::config::host_name",
    "common::secrets::tls",
    "common::secrets::validity",
    "common::util::cache_folder",
    "common::util::entropy",
    "common::util::signals",
    "common::util::systemd",
    "common::util::files",
    "common::util::lookup",
    "common::util::uptime",
    "AccessFile::read",
    "Token::random",
];
const SYSTEM_WORDS: &[&str] = &[
    "Instant",
    "SystemTime",
    "HashMap",
    "HashSet",
    "RandomState",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "ToSocketAddrs",
    "canonicalize",
    "is_file",
    "is_dir",
    "metadata",
    "read_dir",
    "stdin",
];
const PRINTING_WORDS: &[&str] = &["print!", "println!", "eprint!", "eprintln!", "dbg!", "stdout", "stderr"];

/// The broken rules of a file, each with its line.
pub(crate) fn check(file: &str, source: &str, module: &[String]) -> Vec<(usize, String)> {
    let is_client = file.starts_with("src/client/") || is_rules(&module.join("::"));
    let is_command = file.starts_with("src/tools/") && !is_client && !WITH_BARE_CONNECTIONS.contains(&file);
    if !is_command && !is_client {
        return Vec::new();
    }

    let code = without_tests(source);
    let mut rules = if is_command { http_literals(code) } else { Vec::new() };
    for (line, mention) in mentions(code, module) {
        let name = match mention {
            Mention::Inside(path) | Mention::Other(path) => path.join("::"),
            Mention::Word(word) => word,
            Mention::Elsewhere => continue,
        };
        if is_command && is_http(&name) {
            rules.push((line, format!("a command must not use {name}; add a typed call to src/client")));
        }
        if is_client && file != SYSTEM_FILE && is_system(&name) {
            rules.push((line, format!("{name} belongs into {SYSTEM_FILE}; ask the Host")));
        }
        if is_client && (PRINTING_WORDS.contains(&name.as_str()) || name.starts_with("log::")) {
            rules.push((line, format!("the client must not print with {name}; tell the Observer")));
        }
    }
    rules
}

fn is_http(name: &str) -> bool {
    HTTP_WORDS.contains(&name) || (is_below(name, "client::transport") && !OPEN_TRANSPORT.contains(&name))
}

fn is_system(name: &str) -> bool {
    let is_system_path = SYSTEM_PATHS.iter().any(|path| is_below(name, path));
    let is_acting_tool = is_below(name, "tools") && !is_rules(name);
    // The interfaces are a trait and its types.
    SYSTEM_WORDS.contains(&name)
        || is_acting_tool
        || (is_system_path && !is_below(name, "common::os::interfaces"))
}

/// Whether a path is in a module that decides for the commands.
fn is_rules(path: &str) -> bool {
    RULES.iter().any(|module| is_below(path, module))
}

/// Strings that begin with a route, and comparisons with a number that may be a status. A message may still
/// name a route.
fn http_literals(code: &str) -> Vec<(usize, String)> {
    let mut rules = Vec::new();
    for window in tokens_with_literals(code).windows(4) {
        let [first, second, literal, next] = window else { unreachable!("the window has four tokens") };
        let text = &literal.text;
        if let Some((_, string)) = text.split_once('"')
            && URL_PATHS.iter().any(|path| string.starts_with(path))
        {
            rules.push((literal.line, format!("a command must not know the URL path {text}")));
        }

        let follows_comparison = matches!(first.text.as_str(), "=" | "!") && second.text == "=";
        let is_pattern = matches!(next.text.as_str(), "=" | "|");
        let is_status = matches!(text.parse(), Ok(200..=206 | 300..=308 | 400..=431 | 500..=511));
        if is_status && (follows_comparison || is_pattern) {
            rules.push((literal.line, format!("a command must not know the status {text}")));
        }
    }
    rules
}
