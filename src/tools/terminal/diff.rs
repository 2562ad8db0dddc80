//! `--diff` of `keva history`, `push` and others, and `keva diff --values`: what a change does to a value, as a unified diff.

use std::time::{Duration, Instant};

use clap::builder::styling::{AnsiColor, Style};
use similar::algorithms::{Capture, Compact, IdentifyDistinct, Replace, myers};
use similar::udiff::UnifiedHunkHeader;
use similar::{ChangeTag, DiffOp, group_diff_ops};

use crate::common::util::columns::{PLAIN, painted};
use crate::tools::terminal::table::counted;

/// How long the search for the shortest diff of two values may take. After that, the diff is still correct,
/// but longer.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(1);

/// How many unchanged lines stand before and after a change.
const CONTEXT_LINES: usize = 3;

pub(crate) const SAME_VALUE: &str = "(the value is the same)\n";

const REMOVED: Style = AnsiColor::Red.on_default();
const ADDED: Style = AnsiColor::Green.on_default();
const POSITION: Style = AnsiColor::Cyan.on_default();

/// The diff of two values, or a note of one line if they are equal or binary. A key that does not exist counts as
/// empty.
pub(crate) fn compare(old: &[u8], new: &[u8], has_colours: bool) -> String {
    if old == new {
        return String::from(if old.is_empty() { "(the value is empty)\n" } else { SAME_VALUE });
    }

    if let Some(old) = as_text(old)
        && let Some(new) = as_text(new)
    {
        return unified_diff(old, new, has_colours);
    }
    format!("(binary: {} before, {} after)\n", counted(old.len() as u64, "byte"), new.len())
}

/// The value, unless it is binary.
pub(crate) fn as_text(value: &[u8]) -> Option<&str> {
    if value.contains(&0) {
        return None;
    }
    str::from_utf8(value).ok()
}

fn unified_diff(old: &str, new: &str, has_colours: bool) -> String {
    // Most values have no line end, so its absence is worth a line only if it is a difference.
    let has_two_values = !old.is_empty() && !new.is_empty();
    let endings_differ = has_two_values && old.ends_with('\n') != new.ends_with('\n');

    let old_lines: Vec<&str> = old.split_inclusive('\n').collect();
    let new_lines: Vec<&str> = new.split_inclusive('\n').collect();

    let mut text = String::new();
    for hunk in hunks(&old_lines, &new_lines) {
        text += &painted(&UnifiedHunkHeader::new(&hunk).to_string(), POSITION, has_colours);
        text.push('\n');
        for line in hunk.iter().flat_map(|operation| operation.iter_changes(&old_lines, &new_lines)) {
            let (sign, style) = match line.tag() {
                ChangeTag::Delete => ('-', REMOVED),
                ChangeTag::Insert => ('+', ADDED),
                ChangeTag::Equal => (' ', PLAIN),
            };
            let content = line.value();
            text += &painted(&format!("{sign}{}", visible(content)), style, has_colours);
            text.push('\n');
            if endings_differ && !content.ends_with('\n') {
                text += "\\ no newline at the end\n";
            }
        }
    }
    text
}

/// Computes the hunks of a diff between two lists of lines. Calls the Myers algorithm directly, because
/// `similar::TextDiff` would compile all algorithms, each for several types.
fn hunks(old: &[&str], new: &[&str]) -> Vec<Vec<DiffOp>> {
    let deadline = Some(Instant::now() + SEARCH_TIME_MAX);
    // Numbers are quicker to compare than lines.
    let numbered = IdentifyDistinct::<u32>::new(old, 0..old.len(), new, 0..new.len());
    let old = numbered.old_lookup();
    let new = numbered.new_lookup();

    let mut found = Compact::new(Replace::new(Capture::new()), old, new);
    let Ok(()) =
        myers::diff_deadline(&mut found, old, numbered.old_range(), new, numbered.new_range(), deadline);
    group_diff_ops(found.into_inner().into_inner().into_ops(), CONTEXT_LINES)
}

/// A line without its end, and with control characters escaped. Carriage returns are among them, because they
/// may be the only difference.
pub(crate) fn visible(line: &str) -> String {
    let mut shown = String::with_capacity(line.len());
    for character in line.trim_end_matches('\n').chars() {
        if character.is_control() && character != '\t' {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_difference_is_visible() {
        for (old, new, expected) in [
            (&b"a"[..], &b"b"[..], "@@ -1 +1 @@\n-a\n+b\n"),
            (b"", b"a\n", "@@ -0,0 +1 @@\n+a\n"),
            (b"a\n", b"a", "@@ -1 +1 @@\n-a\n+a\n\\ no newline at the end\n"),
            (b"a\nb\n", b"a\nb\r\n", "@@ -1,2 +1,2 @@\n a\n-b\n+b\\r\n"),
            (b"a", "\x1b[2J\u{9b}\t".as_bytes(), "@@ -1 +1 @@\n-a\n+\\u{1b}[2J\\u{9b}\t\n"),
            (b"a", b"\xff\xfe", "(binary: 1 byte before, 2 after)\n"),
            (b"a\0", b"a", "(binary: 2 bytes before, 1 after)\n"),
            (b"a", b"a", "(the value is the same)\n"),
        ] {
            assert_eq!(compare(old, new, false), expected);
        }
    }
}
