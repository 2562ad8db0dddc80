//! No cycles: a file uses nothing from a file that uses it. So a reader needs only the files below the one at hand.
//!
//! A type's `impl` blocks may be spread over several files. Each of them names the type, and the type's file may use their
//! methods, so that mention is ignored. Inline tests are ignored, too.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::paths::{Mention, mentions};
use crate::rules::{Violation, module_path};
use crate::tokens::{Token, tokens, without_tests};

/// One file mentions an item of another file.
struct Use<'a> {
    from: &'a str,
    line: usize,
    to: &'a str,
    path: String,
}

/// For every use that is part of a cycle, the shortest such cycle, each once. `files` are names with their sources.
pub(crate) fn check_circles(files: &[(&str, &str)]) -> Vec<Violation> {
    let uses = without_dead_ends(uses(files));
    let mut known = BTreeSet::new();
    let mut violations = Vec::new();
    for first in &uses {
        let Some(way_back) = way(&uses, first.to, first.from) else { continue };
        let circle: BTreeSet<&str> = way_back.iter().map(|other| other.from).chain([first.from]).collect();
        if !known.insert(circle) {
            continue;
        }
        let show = |other: &&Use| format!("{}:{} uses {}", other.from, other.line, other.path);
        let back: Vec<String> = way_back.iter().map(show).collect();
        let rule = format!("a circle: it uses {}, and {}", first.path, back.join(", and "));
        violations.push(Violation::new(first.from, first.line, rule));
    }
    violations
}

/// Removes the uses of files that use nothing themselves, again and again. Without a cycle, no use is left.
fn without_dead_ends(mut uses: Vec<Use<'_>>) -> Vec<Use<'_>> {
    loop {
        let users: BTreeSet<&str> = uses.iter().map(|one| one.from).collect();
        let count = uses.len();
        uses.retain(|one| users.contains(one.to));
        if uses.len() == count {
            return uses;
        }
    }
}

/// All mentions of items of other files.
fn uses<'a>(files: &[(&'a str, &str)]) -> Vec<Use<'a>> {
    // No file imports the two crate roots, and they import all modules.
    let is_module = |name: &str| !module_path(name).is_empty();
    let modules: BTreeMap<Vec<String>, &str> = files
        .iter()
        .filter(|(name, _)| is_module(name))
        .map(|(name, _)| (module_path(name), *name))
        .collect();
    let mut uses = Vec::new();
    for (module, name) in &modules {
        let (_, source) = files.iter().find(|(other, _)| other == name).expect("it was made of them");
        let code = without_tests(source);
        let own = implemented(&tokens(code));
        for (line, mention) in mentions(code, module) {
            let path = match mention {
                Mention::Inside(path) => path,
                Mention::Other(path) => [module.as_slice(), &path].concat(),
                Mention::Word(_) | Mention::Elsewhere => continue,
            };
            let above = (1..=path.len()).rev().find_map(|length| modules.get_key_value(&path[..length]));
            let Some((above, to)) = above.filter(|(_, to)| *to != name) else { continue };
            if !path.get(above.len()).is_some_and(|word| own.contains(word)) {
                uses.push(Use { from: name, line, to, path: path.join("::") });
            }
        }
    }
    uses
}

/// The types that have `impl` blocks in these tokens.
fn implemented(tokens: &[Token]) -> BTreeSet<String> {
    let mut types = BTreeSet::new();
    for (at, token) in tokens.iter().enumerate() {
        // In any other position, this is `impl Trait`.
        let before = at.checked_sub(1).map_or("}", |before| tokens[before].text.as_str());
        if token.text != "impl" || !matches!(before, "}" | "]" | ";") {
            continue;
        }
        // The type is the last word outside of angle brackets, before `where` or the body.
        let (mut depth, mut name) = (0, "");
        for token in &tokens[at + 1..] {
            match token.text.as_str() {
                "<" => depth += 1,
                ">" => depth -= 1,
                "{" | "where" => break,
                word if depth == 0 && word.starts_with(char::is_alphabetic) => name = word,
                _ => {}
            }
        }
        types.insert(name.to_owned());
    }
    types
}

/// The shortest chain of uses from one file to another.
fn way<'a, 'b>(uses: &'b [Use<'a>], from: &str, to: &str) -> Option<Vec<&'b Use<'a>>> {
    let mut reached = BTreeSet::from([from]);
    let mut ways = VecDeque::from([(from, Vec::new())]);
    while let Some((end, way)) = ways.pop_front() {
        if end == to {
            return Some(way);
        }
        for next in uses.iter().filter(|next| next.from == end) {
            if reached.insert(next.to) {
                ways.push_back((next.to, [way.as_slice(), &[next]].concat()));
            }
        }
    }
    None
}
