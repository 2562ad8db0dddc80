//! Turns TOML parse errors into suggestions: what the author probably meant to write.

use std::path::Path;

use super::check::Source;
use super::file::File;
use super::path::QUOTES;

/// The maximum number of characters of an invalid value that are shown or compared.
const SHOWN_CHARACTERS_MAX: usize = 40;
/// Each table header, and the words for its position in a message. The empty header is the top level.
const TABLES: [(&str, &str); 6] = [
    ("", "at the top of the file, before the first table"),
    ("[[node]]", "below [[node]]"),
    ("[limits]", "below [limits]"),
    ("[storage]", "below [storage]"),
    ("[access]", "below [access]"),
    ("[[token]]", "below [[token]]"),
];
const NODE_TABLE: &str = "a node's table begins with [[node]], with two brackets on each side";
/// Invisible characters that come with text copied from a web page or a chat.
const INVISIBLE: &[char] =
    &['\u{a0}', '\u{ad}', '\u{200b}', '\u{200c}', '\u{200d}', '\u{200e}', '\u{2060}', '\u{feff}'];
/// The values that may have several lines, and what begins and ends each.
const VALUE_MARKS: [(&str, &str, &str); 4] =
    [("list", "[", "]"), ("table", "{", "}"), ("text", "'''", "'''"), ("text", "\"\"\"", "\"\"\"")];
/// A Markdown code fence.
const FENCE: &str = "```";
/// Comment markers of other languages.
const COMMENTS: [&str; 8] = ["//", ";", "--", "/*", "<!--", "%", "(", "REM "];

impl Source<'_> {
    /// A one-line message for a parse error, with a suggestion if there is one.
    pub(super) fn parse_error(&self, error: &toml::de::Error) -> String {
        let plain = one_line(error);
        let Some(span) = error.span() else { return format!("{}: {plain}", self.path.display()) };
        let number = self.line(span.clone());
        let line = self.text.lines().nth(number - 1).unwrap_or_default().trim();

        if let Some((start, problem)) = unclosed_value(self.text, number) {
            return format!("{}:{start}: {problem}", self.path.display());
        }

        let problem = if is_unknown_setting(error) {
            unknown_setting(error.message())
        } else if let Some(mistake) = table_mistake(line, error) {
            mistake
        } else {
            self.suggest_line(number, line).unwrap_or(plain)
        };
        self.describe(&self.error(span, problem))
    }

    /// Suggests a corrected line for a common mistake, or reports the error that remains after the
    /// correction.
    fn suggest_line(&self, number: usize, line: &str) -> Option<String> {
        if let Some(hidden) = line.chars().find(|sign| INVISIBLE.contains(sign)) {
            let code = u32::from(hidden);
            let plain = line.replace('\u{a0}', " ").replace(INVISIBLE, "");
            return Some(format!("this line has the invisible character U+{code:04X}; write {plain}"));
        }
        if line.starts_with(FENCE) {
            return Some(format!("{line} is not a part of the file; delete this line"));
        }
        if let Some(text) = foreign_comment(line) {
            let comment = text.trim_end_matches("*/").trim();
            return Some(format!("a comment begins with #; write # {comment}"));
        }
        if let Some(name) = line.strip_suffix('=') {
            return Some(format!("{} has no value; write one, or delete this line", name.trim_end()));
        }

        let mut problem = None;
        for better in corrections(line) {
            let remaining = self.problem_with(number, &better);
            if remaining.is_none() {
                return Some(format!("write {better}"));
            }

            // With quotes added, the value itself could be checked, so the remaining error is more useful.
            let is_quoted = better.ends_with('\'');
            if is_quoted && problem.is_none() {
                problem = remaining;
            }
        }
        problem
    }

    /// The error in line `number` if that line is replaced with `better`.
    fn problem_with(&self, number: usize, better: &str) -> Option<String> {
        let mut lines: Vec<&str> = self.text.lines().collect();
        if let Some(line) = lines.get_mut(number - 1) {
            *line = better;
        }
        let text = lines.join("\n");
        let source = Source { text: &text, path: Path::new(""), node: String::new() };

        match toml::from_str::<File>(&text) {
            Ok(file) => {
                let mistake = source.config(file).err()?;
                if mistake.line == number { Some(mistake.problem) } else { None }
            }
            Err(error) => {
                let is_here = error.span().is_none_or(|span| source.line(span) == number);
                if is_here { Some(one_line(&error)) } else { None }
            }
        }
    }
}

fn one_line(error: &toml::de::Error) -> String {
    error.message().replace('\n', ", ")
}

/// Whether the error is about an unknown setting. The parser's errors have no kind, so only their text tells them
/// apart.
fn is_unknown_setting(error: &toml::de::Error) -> bool {
    error.message().starts_with("unknown field")
}

/// Finds a value that lacks only its end. The parser reads on, and so blames a later line that is right.
/// Returns the first line of the value, and the problem.
fn unclosed_value(text: &str, error_line: usize) -> Option<(usize, String)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut number = 1;
    for statement in lines.chunk_by(|_, next| !begins_statement(next)) {
        if number > error_line {
            break;
        }
        let value = statement[0].split_once('=').map_or("", |(_, value)| value.trim_start());
        if let Some((noun, _, end)) =
            VALUE_MARKS.iter().find(|(_, beginning, _)| value.starts_with(beginning))
        {
            let closed = format!("{}\n{end}", statement.join("\n"));
            if closed.parse::<toml::Table>().is_ok() {
                // A later line of the value may only look like a statement.
                if text.parse::<toml::Table>().is_ok() {
                    return None;
                }
                let problem =
                    format!("the {noun} that begins in this line is not closed; write {end} at its end");
                return Some((number, problem));
            }
        }
        number += statement.len();
    }
    None
}

/// Whether the line is a table header, or begins a setting.
fn begins_statement(line: &str) -> bool {
    let is_name = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let line = line.trim_start();
    if line.starts_with('[') {
        return line.trim_start_matches(['[', ' ']).starts_with(char::is_alphabetic);
    }
    line.trim_start_matches(is_name).trim_start().starts_with('=')
}

/// The text of a line that is a comment in another language, or the end of one.
fn foreign_comment(line: &str) -> Option<&str> {
    if let Some(text) = COMMENTS.iter().find_map(|mark| line.strip_prefix(mark)) {
        return Some(text);
    }

    let text = line.strip_suffix("*/")?;
    if text.contains("/*") { None } else { Some(text) }
}

/// Whether the table with this header has a setting of this name.
fn has_setting(table: &str, name: &str) -> bool {
    match toml::from_str::<File>(&format!("{table}\n{name} = 1")) {
        Ok(_) => true,
        Err(error) => !is_unknown_setting(&error),
    }
}

/// Explains an unknown setting. It may belong in another table, or be a typo for one of the names in the
/// parser's message.
fn unknown_setting(message: &str) -> String {
    let mut names = message.split('`').skip(1).step_by(2);
    let name = names.next().unwrap_or_default();
    if let Some((_, position)) = TABLES.iter().find(|(table, _)| has_setting(table, name)) {
        return format!("{name} belongs {position}; move it there");
    }

    let known: Vec<&str> = names.collect();
    let advice = match nearest(name, &known) {
        Some(nearest) => format!("did you mean {nearest}?"),
        None => format!("there are {}", known.join(", ")),
    };
    format!("unknown setting {}; {advice}", quoted(name))
}

/// Explains a mistake in a table header.
fn table_mistake(line: &str, error: &toml::de::Error) -> Option<String> {
    let is_single_table = error.message() == "invalid type: map, expected a sequence";
    if is_single_table && line.starts_with("node") {
        return Some(NODE_TABLE.to_owned());
    }

    let header = line.strip_prefix('[')?;
    let name = header.trim_matches(['[', ']', ' ']);
    if name == "node" || name.starts_with("node.") {
        return Some(NODE_TABLE.to_owned());
    }
    if name == "token" {
        return Some("a client's table begins with [[token]], with two brackets on each side".to_owned());
    }
    if !matches!(name, "access" | "anonymous" | "limits" | "storage") {
        return None;
    }

    if error.message() == "duplicate key" {
        return Some(format!("there is a table [{name}] above; put all its settings into one"));
    }
    Some(format!("write [{name}], with one bracket on each side"))
}

/// Removes the quotes, backticks, accents and separators that people put around a name or a value.
fn unquote(text: &str) -> &str {
    text.trim_matches(|sign| QUOTES.contains(&sign) || "`\u{b4},;".contains(sign))
}

/// Candidate corrections of a line, the most likely first.
fn corrections(line: &str) -> Vec<String> {
    if line.starts_with('[')
        && let Some((table, _)) = line.split_once(']')
    {
        return vec![format!("{table}]"), format!("{table}]]")];
    }

    let (name, value) = split_setting(line);
    // Skip a leading word such as `export`, or a list dash.
    let last_word = name.split_whitespace().last().unwrap_or_default();
    let name = unquote(last_word);
    let bare_value = without_comment(value).trim_start_matches(['=', '>']).trim();
    let value = unquote(bare_value);
    if value.is_empty() {
        let table = name.trim_matches(|sign: char| !sign.is_alphanumeric());
        return vec![format!("[{table}]"), format!("[[{table}]]")];
    }

    let mut values = vec![value.to_owned()];
    // Suggest quotes only if the line is not valid TOML without them.
    if line.parse::<toml::Table>().is_err() {
        values.push(format!("'{value}'"));
    }
    match value.to_ascii_lowercase().as_str() {
        // As lists of prefixes, "yes" means all keys and "no" means none.
        "yes" | "on" | "true" | "1" | "all" | "*" => values.extend(["true".to_owned(), "['']".to_owned()]),
        "no" | "off" | "false" | "0" | "none" => values.extend(["false".to_owned(), "[]".to_owned()]),
        _ if value.contains(['{', '\n']) || value.contains("true") => {}
        _ => values.push(as_list(value)),
    }
    values.iter().map(|value| format!("{name} = {value}")).collect()
}

/// Splits a line into name and value: at `=` or `:`, or else at a space.
fn split_setting(line: &str) -> (&str, &str) {
    if let Some(parts) = line.split_once(['=', ':']) {
        return parts;
    }
    line.split_once(' ').unwrap_or((line, ""))
}

/// Cuts a value off at the first comment of any language.
fn without_comment(value: &str) -> &str {
    let mut end = value.find('#').unwrap_or(value.len());
    for mark in COMMENTS {
        if let Some(position) = value.find(&format!(" {mark}")) {
            end = end.min(position);
        }
    }
    &value[..end]
}

/// Writes a value with commas as a list of prefixes.
fn as_list(value: &str) -> String {
    let mut prefixes = Vec::new();
    for part in value.trim_matches(['[', ']']).split(',') {
        let prefix = unquote(part.trim()).trim_end_matches('*');
        prefixes.push(format!("'{prefix}'"));
    }
    format!("[{}]", prefixes.join(", "))
}

/// Quotes a user's value for a message: escaped, on one line, and shortened.
pub(super) fn quoted(text: &str) -> String {
    let start = start(text);
    let more = if start.len() < text.len() { "..." } else { "" };
    let escaped = start.escape_debug().to_string().replace("\\'", "'");
    format!("'{escaped}{more}'")
}

/// The closest known name, if at most a third of its characters differ. Case is ignored.
pub(super) fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let plain = |text| start(text).to_ascii_lowercase();
    known
        .iter()
        .map(|candidate| (strsim::levenshtein(&plain(name), &plain(candidate)), *candidate))
        .filter(|(distance, candidate)| distance * 3 <= candidate.chars().count())
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

fn start(text: &str) -> String {
    text.chars().take(SHOWN_CHARACTERS_MAX).collect()
}
