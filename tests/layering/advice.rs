//! A message that tells the operator to empty a node's directory first names a backup.

use crate::rust_files;
use crate::tokens::without_tests;

const EMPTYING: [&str; 4] = ["empty its ", "empty the ", "empty this ", "empty their "];

/// The lines of a Rust file that break the rule. A continued string counts as one line.
fn reckless_advice(source: &str) -> Vec<String> {
    let joined: String = without_tests(source).split("\\\n").map(str::trim_start).collect();
    let mut found = Vec::new();
    for line in joined.to_lowercase().lines().filter(|line| !line.trim_start().starts_with("//")) {
        if let Some(position) = EMPTYING.iter().filter_map(|words| line.find(words)).min()
            && line[position..].contains("director")
            && !line[..position].contains("backup")
        {
            found.push(line.to_owned());
        }
    }
    found
}

#[test]
fn advice_to_empty_a_directory_begins_with_a_backup() {
    assert_eq!(reckless_advice("\"Empty \\\n  its directory, and make a backup\"").len(), 1);
    for (name, source) in rust_files("src") {
        let found = reckless_advice(&source);
        assert!(found.is_empty(), "{name}: {found:?}");
    }
}
