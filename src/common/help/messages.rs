//! Recognizes the program's messages in a query, by the phrases that the manual quotes.
//!
//! Counting words cannot do that: most words of a pasted message are names and advice, which other sections have too.

use crate::common::help::section::Section;
use crate::common::help::words::words;

/// The pages whose tables begin each row with the messages that the row explains.
const PAGES: [&str; 2] = ["troubleshooting", "console"];
const LOG_LEVELS: [&str; 4] = ["ERROR", "WARN", "INFO", "DEBUG"];
/// What stands in a quotation for a name or a number.
const GAP: &str = "...";
/// The fewest words of a quotation that identify a message. One word, such as `failed`, is in many other queries.
const WORDS_MIN: usize = 2;

/// The message of a pasted log line, without the time, the level and the module before it. Any other text stays whole.
pub(super) fn without_log_head(line: &str) -> &str {
    for (position, _) in line.match_indices(": ") {
        let mut head = line[..position].split_whitespace().rev();
        let level = head.nth(1);
        if level.is_some_and(|level| LOG_LEVELS.contains(&level)) {
            return line[position + 1..].trim_start();
        }
    }
    line
}

/// The number of words of the longest message that the section quotes and the query contains.
pub(super) fn longest_quotation(section: &Section, query: &[String]) -> Option<usize> {
    if !PAGES.contains(&section.page.name) {
        return None;
    }
    let lengths =
        quotations(section.markdown).into_iter().filter_map(|quotation| match_length(quotation, query));
    lengths.filter(|length| *length >= WORDS_MIN).max()
}

/// The code in the first cell of each table row that begins with code.
fn quotations(markdown: &str) -> Vec<&str> {
    let mut quotations = Vec::new();
    let mut is_table_body = false;
    for line in markdown.lines() {
        if !line.starts_with('|') {
            is_table_body = false;
        } else if line.starts_with("|-") {
            is_table_body = true;
        } else if is_table_body
            && line.starts_with("| `")
            && let Some((cell, _)) = line.split_once(" | ")
        {
            quotations.extend(cell.split('`').skip(1).step_by(2));
        }
    }
    quotations
}

/// The number of words of a quotation, if the query has all its phrases in their order.
fn match_length(quotation: &str, query: &[String]) -> Option<usize> {
    let mut rest = query;
    let mut length = 0;
    for phrase in quotation.split(GAP).map(words).filter(|phrase| !phrase.is_empty()) {
        let start = rest.windows(phrase.len()).position(|window| window == phrase)?;
        rest = &rest[start + phrase.len()..];
        length += phrase.len();
    }
    Some(length)
}
