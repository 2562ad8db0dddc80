//! The rules themselves.

use std::collections::BTreeSet;
use std::fmt;

use crate::imports::is_below;
use crate::paths::{Mention, mentions};
use crate::tokens::test_module_names;
use crate::{client, imports, os, processes};

/// The maximum number of lines in a source file, without the tests at its end.
const LINES_MAX: usize = 550;
/// The only places with unsafe code: one maps files, and one calls the C library.
const UNSAFE_PLACES: [&str; 2] = ["src/node/storage/disk/region.rs", "src/common/os/"];
/// Modules that must give the same results for the same calls.
const CORE: &[&str] = &["node::raft", "node::kv", "node::replica"];
/// The shared modules that the core may use.
const CORE_COMMON: &[&str] = &["common::limits", "common::util"];
/// Packages that the core may use: they compute, and do nothing else.
const CORE_PACKAGES: &[&str] =
    &["serde", "serde_bytes", "rmp_serde", "thiserror", "crc32c", "arrayvec", "log"];
/// Packages that are not dependencies yet, and that the core must not use if they are added.
const FOREIGN_PACKAGES: &[&str] = &["rand", "getrandom", "libc", "tokio"];
/// Parts of the standard library that read clocks, ask the system, or iterate in random order.
const CORE_STD_BANNED: &[&[&str]] = &[
    &["time"],
    &["thread"],
    &["fs"],
    &["net"],
    &["env"],
    &["process"],
    &["os"],
    &["collections", "*"],
    &["collections", "hash_map"],
    &["collections", "hash_set"],
];
/// Names that the core must not mention, wherever they come from.
const CORE_WORDS_BANNED: &[&str] = &[
    "Instant",
    "SystemTime",
    "HashMap",
    "HashSet",
    "RandomState",
    "println!",
    "print!",
    "eprintln!",
    "eprint!",
    "dbg!",
    "env!",
    "option_env!",
    "thread_local!",
    "entropy",
];
/// Packages for keys and certificates: one module decides how they are used.
const SECRETS_PACKAGES: &[&str] = &["hkdf", "sha2", "rustls", "rcgen", "p256", "der", "webpki"];
/// Names that fit any file, and so say nothing about one.
const VAGUE_NAMES: &[&str] = &["util", "utils", "helper", "helpers", "common", "misc", "manager", "stuff"];

/// A broken rule.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Violation {
    file: String,
    line: usize,
    rule: String,
}

impl Violation {
    pub(crate) fn new(file: &str, line: usize, rule: String) -> Violation {
        Violation { file: file.to_owned(), line, rule }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.rule)
    }
}

/// Checks source files.
pub(crate) struct Checker {
    /// Packages that the core must not use.
    banned_packages: BTreeSet<String>,
    /// The paths of the modules that are compiled only for tests.
    test_modules: Vec<Vec<String>>,
}

impl Checker {
    /// A checker for a crate with these dependencies. A new one is banned from the core until it is listed here.
    pub(crate) fn new(dependencies: impl Iterator<Item = String>) -> Checker {
        let foreign = FOREIGN_PACKAGES.iter().map(|name| (*name).to_owned());
        let banned = dependencies.chain(foreign).filter(|name| !CORE_PACKAGES.contains(&name.as_str()));
        Checker { banned_packages: banned.collect(), test_modules: Vec::new() }
    }

    /// Learns which modules a file below `src` declares only for tests.
    pub(crate) fn learn_test_modules(&mut self, file: &str, source: &str) {
        for name in test_module_names(source) {
            let mut module = module_path(file);
            module.push(name.to_owned());
            self.test_modules.push(module);
        }
    }

    /// All broken rules of one file below `src`.
    pub(crate) fn check_source(&self, file: &str, source: &str) -> Vec<Violation> {
        let mut rules: Vec<(usize, String)> = Vec::new();
        let module = module_path(file);
        let name = module.join("::");
        let is_core = CORE.iter().any(|core| is_below(&name, core));
        rules.extend(imports::check_place(&name).map(|rule| (1, rule)));
        for (line, mention) in mentions(source, &module) {
            let mut rule = self.everywhere(file, &name, &mention);
            if rule.is_none() && is_core {
                rule = self.core_rule(&mention);
            }
            rules.extend(rule.map(|rule| (line, rule)));
        }
        let is_for_tests = self.test_modules.iter().any(|test_module| module.starts_with(test_module));
        if !is_for_tests || file == client::FAKE_HOST_FILE {
            rules.extend(client::check(file, source, &module));
        }
        rules.extend(os::check(file, source));
        rules.extend(processes::check(file, source));
        let form = check_head(file, source).into_iter().chain(check_length(file, source));
        let violation = |(line, rule)| Violation::new(file, line, rule);
        form.chain(rules.into_iter().map(violation)).collect()
    }

    fn everywhere(&self, file: &str, module: &str, mention: &Mention) -> Option<String> {
        match mention {
            Mention::Word(word)
                if word == "unsafe" && !UNSAFE_PLACES.iter().any(|place| file.starts_with(place)) =>
            {
                Some(format!("unsafe code belongs into {}", UNSAFE_PLACES.join(" or ")))
            }
            Mention::Word(word) if word == "include!" => Some("code must be where its name says".to_owned()),
            Mention::Other(path)
                if !is_below(module, "common::secrets") && SECRETS_PACKAGES.contains(&path[0].as_str()) =>
            {
                Some(format!("the package {} belongs into src/common/secrets", path[0]))
            }
            Mention::Inside(path) => imports::check(module, &path.join("::")),
            Mention::Elsewhere => Some("a module must be where its name says".to_owned()),
            _ => None,
        }
    }

    fn core_rule(&self, mention: &Mention) -> Option<String> {
        let what = match mention {
            Mention::Word(word) if CORE_WORDS_BANNED.contains(&word.as_str()) => word.clone(),
            Mention::Other(path) => self.core_path(path)?,
            Mention::Inside(path) => {
                let path = path.join("::");
                if !is_below(&path, "common") || CORE_COMMON.iter().any(|module| is_below(&path, module)) {
                    return None;
                }
                path
            }
            _ => return None,
        };
        Some(format!("the core must not use {what}"))
    }

    /// What is banned about a path, if anything.
    fn core_path(&self, path: &[String]) -> Option<String> {
        let first = path[0].as_str();
        if self.banned_packages.contains(first) {
            return Some(format!("the package {first}"));
        }
        if first != "std" && first != "core" {
            return None;
        }
        let rest: Vec<&str> = path[1..].iter().map(String::as_str).collect();
        if matches!(rest.first(), None | Some(&"*")) {
            return Some(format!("{first} as a whole"));
        }
        let banned = CORE_STD_BANNED.iter().find(|banned| rest.starts_with(banned))?;
        Some(format!("{first}::{}", banned.join("::")))
    }
}

/// Limits the length of a file, so that readers can find things in it.
pub(crate) fn check_length(file: &str, source: &str) -> Option<Violation> {
    let lines = source.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or(source).lines().count();
    let rule = || format!("the file has {lines} lines; split it, {LINES_MAX} are allowed");
    (lines > LINES_MAX).then(|| Violation::new(file, lines, rule()))
}

/// Every file begins with a sentence about what it is.
pub(crate) fn check_head(file: &str, source: &str) -> Option<Violation> {
    let head = source.lines().next().unwrap_or_default();
    let has_sentence = head.strip_prefix("//! ").is_some_and(|sentence| !sentence.trim().is_empty());
    let rule = "the file must begin with //! and say what it is".to_owned();
    (!has_sentence).then(|| Violation::new(file, 1, rule))
}

/// Broken rules about the names of all files below `src`.
pub(crate) fn check_names<'a>(files: impl Iterator<Item = &'a str>) -> Vec<Violation> {
    let files: Vec<&str> = files.collect();
    let mut violations = Vec::new();
    for file in &files {
        let mut report = |rule: String| violations.push(Violation::new(file, 1, rule));
        let path = file.trim_end_matches(".rs");
        let siblings =
            |folder: &str| files.iter().filter(|other| other.starts_with(&format!("{folder}/"))).count();
        if let Some(folder) = path.strip_suffix("/mod") {
            if siblings(folder) == 1 {
                report(format!("it is alone in its folder: make it {folder}.rs"));
            }
        } else if siblings(path) > 0 {
            report(format!("its folder exists: move it to {path}/mod.rs"));
        }
        // The two exceptions: what all parts share, and within that the helpers that know nothing of Keva.
        let own_path =
            path.trim_start_matches("src/").trim_start_matches("common/").trim_start_matches("util/");
        for name in own_path.split('/') {
            let is_vague = VAGUE_NAMES.contains(&name);
            if is_vague {
                report(format!("the name {name} says nothing; name what is inside"));
            }
            if name.contains(|c: char| !(c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')) {
                report(format!("{name} is not in snake_case"));
            }
        }
    }
    violations
}

/// The path of a file's module in the crate, from its root; empty for the two roots.
pub(crate) fn module_path(file: &str) -> Vec<String> {
    let path = file.trim_start_matches("src/").trim_end_matches(".rs");
    if path == "lib" || path == "main" {
        return Vec::new();
    }
    let path = path.strip_suffix("/mod").unwrap_or(path);
    path.split('/').map(str::to_owned).collect()
}
