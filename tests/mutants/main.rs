//! Planted bugs show that the tests find what they are meant to find. `rules.toml` names the code that each bug
//! replaces. `scripts/mutants.sh` plants them all in a copy of the source, where the environment variable `KEVA_MUTANT`
//! switches one on. The program itself has none of them. The nightly checks look for them.
//!
//! ```toml
//! [[no-key-expires-early]]          # the rule that the bug breaks; once more for each further place
//! file = 'src/kv/execute.rs'
//! after = 'if'                      # optional: what stands right before the code, where that alone is not unique
//! code = 'is_same && has_expired'       # an expression or whole statements, no `let`; line breaks and indents do not count
//! broken = 'is_same'                # what happens instead; '' is nothing
//! test = 'kv history::'             # optional: the test program and modules that find it; without, the simulator does
//! simulator = '--with Storm'        # optional: simulator options that make a rare bug appear
//! ```
//!
//! A change of the source may make an entry stale: the script says so. The entry then needs the same bug in the new code.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::Deserialize;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// What the copy is made of.
const COPIED: [&str; 4] = ["Cargo.toml", "Cargo.lock", "src", "tests"];

/// Appended to `lib.rs` in the copy.
const SWITCH: &str = r#"
extern crate self as keva;

#[cfg(not(debug_assertions))]
compile_error!("planted bugs must not get into a release build");

/// Whether this bug is planted.
pub fn planted(name: &str) -> bool {
    static SELECTED: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    SELECTED.get_or_init(|| std::env::var("KEVA_MUTANT").unwrap_or_default()) == name
}
"#;

/// One piece of code that a bug replaces, and the test that finds the bug.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Place {
    file: String,
    #[serde(default)]
    after: String,
    code: String,
    broken: String,
    #[serde(default)]
    test: String,
    #[serde(default)]
    simulator: String,
}

/// All bugs by name.
fn bugs() -> BTreeMap<String, Vec<Place>> {
    toml::from_str(include_str!("rules.toml")).unwrap_or_else(|error| panic!("rules.toml: {error}"))
}

/// All files at or below a path.
fn files(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }
    let entries = fs::read_dir(path).expect("the folder is readable");
    entries.flat_map(|entry| files(&entry.expect("the entry is readable").path())).collect()
}

/// Removes whitespace and trailing commas. Also returns each remaining byte's position in the text.
fn condense(text: &str) -> (Vec<u8>, Vec<usize>) {
    let (mut bytes, mut positions) = (Vec::new(), Vec::new());
    for (position, byte) in text.bytes().enumerate().filter(|(_, byte)| !byte.is_ascii_whitespace()) {
        if matches!(byte, b')' | b']' | b'}') && bytes.last() == Some(&b',') {
            bytes.pop();
            positions.pop();
        }
        bytes.push(byte);
        positions.push(position);
    }
    (bytes, positions)
}

/// Finds the place's code in the text of its file. If it is not unique, returns the number of matches.
fn find(text: &str, place: &Place) -> Result<Range<usize>, usize> {
    let (bytes, positions) = condense(text);
    let (before, wanted) = (condense(&place.after).0.len(), condense(&(place.after.clone() + &place.code)).0);
    let found: Vec<usize> = (0..bytes.len()).filter(|&start| bytes[start..].starts_with(&wanted)).collect();
    match found[..] {
        [start] => Ok(positions[start + before]..positions[start + wanted.len() - 1] + 1),
        _ => Err(found.len()),
    }
}

/// The text of a file with bugs planted in it. Pieces may contain each other.
fn plant(text: &str, bugs: &[(&str, &Place)]) -> String {
    let mut insertions = Vec::new();
    for (name, place) in bugs {
        let Range { start, end } = find(text, place).expect("stale entries were reported before");
        let is_statement = place.code.trim_end().ends_with([';', '}']);
        let (open, close) = if is_statement { ("", "") } else { ("(", ")") };
        let switch = format!("{open}if ::keva::planted({name:?}) {{ {} }} else {{ ", place.broken);
        // At one position the shorter piece ends first, and the longer one begins first.
        insertions.push((end, end - start, format!(" }}{close}")));
        insertions.push((start, usize::MAX - (end - start), switch));
    }
    insertions.sort_by_key(|(position, rank, _)| (*position, *rank));
    let (mut planted, mut copied) = (String::new(), 0);
    for (position, _, insertion) in insertions {
        planted.push_str(&text[copied..position]);
        planted.push_str(&insertion);
        copied = position;
    }
    planted + &text[copied..]
}

/// Entries that no longer fit the source.
fn stale(bugs: &BTreeMap<String, Vec<Place>>) -> String {
    let mut stale = String::new();
    for (name, place) in bugs.iter().flat_map(|(name, places)| places.iter().map(move |place| (name, place)))
    {
        let text = fs::read_to_string(Path::new(ROOT).join(&place.file)).unwrap_or_default();
        if let Err(count) = find(&text, place) {
            stale += &format!("\n{name}: {} has {count} times: {} {}", place.file, place.after, place.code);
        }
        let mut words = place.test.split_whitespace();
        let Some(program) = words.next() else { continue };
        for module in std::iter::once("main").chain(words) {
            let file = format!("tests/{program}/{}.rs", module.trim_end_matches("::"));
            if !Path::new(ROOT).join(&file).exists() {
                stale += &format!("\n{name}: there is no {file}");
            }
        }
    }
    stale
}

/// Writes only the files that have changed, to limit recompilation. Also writes a list next to the copy, with a line
/// for each bug: its name, the test that finds it, and options for the simulator.
#[test]
#[ignore = "scripts/mutants.sh runs it"]
fn write_planted_copy() {
    let (bugs, copy) = (bugs(), Path::new(env!("CARGO_TARGET_TMPDIR")).join("planted"));
    let stale = stale(&bugs);
    assert!(
        stale.is_empty(),
        "planted bugs no longer fit the source. Give their entries in tests/mutants/rules.toml the code that the source has \
         now, exactly once, and the same bug in it:{stale}"
    );
    let mut left: BTreeSet<PathBuf> =
        if copy.exists() { files(&copy).into_iter().collect() } else { BTreeSet::new() };
    for path in COPIED.iter().flat_map(|path| files(&Path::new(ROOT).join(path))) {
        let name = path.strip_prefix(ROOT).expect("it is below the root");
        let mut content = fs::read(&path).expect("the file is readable");
        let all = bugs.iter().flat_map(|(bug, places)| places.iter().map(move |place| (bug.as_str(), place)));
        let here: Vec<_> = all.filter(|(_, place)| Path::new(&place.file) == name).collect();
        if !here.is_empty() {
            content = plant(&String::from_utf8(content).expect("source is text"), &here).into_bytes();
        }
        if name == Path::new("src/lib.rs") {
            content = [b"#![allow(warnings)] ", &content[..], SWITCH.as_bytes()].concat();
        } else if name == Path::new("tests/model/model.rs") {
            content = [b"#![allow(warnings)] ", &content[..]].concat();
        }
        let target = copy.join(name);
        left.remove(&target);
        if fs::read(&target).ok().as_ref() != Some(&content) {
            fs::create_dir_all(target.parent().expect("it is below the copy"))
                .expect("the folder can be made");
            fs::write(&target, content).expect("the file can be written");
        }
    }
    for path in left {
        fs::remove_file(path).expect("the file can be removed");
    }
    let line = |(name, places): (&String, &Vec<Place>)| {
        let Place { test, simulator, .. } = &places[0];
        format!("{name}|{test}|{simulator}\n")
    };
    fs::write(copy.with_extension("list"), bugs.iter().map(line).collect::<String>())
        .expect("it can be written");
}
