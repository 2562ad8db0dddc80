//! What a file's author probably meant where the parser only says what it expected.

use std::path::Path;

use super::check::Source;
use super::file::File;

/// Most characters of a wrong value that a message repeats, and that are compared.
const SHOWN_CHARACTERS_MAX: usize = 40;
/// The tables, and what says that something belongs there. Nothing begins the file's own settings.
const PLACES: [(&str, &str); 6] = [
    ("", "at the top of the file, before the first table"),
    ("[[node]]", "below [[node]]"),
    ("[limits]", "below [limits]"),
    ("[storage]", "below [storage]"),
    ("[access]", "below [access]"),
    ("[[token]]", "below [[token]]"),
];
const NODE_TABLE: &str = "a node's table begins with [[node]], with two brackets on each side";
/// What people and word processors put around a value, or behind it.
const QUOTES: &[char] = &[
    '\'', '"', '`', '\u{b4}', '\u{2018}', '\u{2019}', '\u{201a}', '\u{201c}', '\u{201d}', '\u{201e}', ',',
    ';',
];
/// What comes along unseen when text is copied from a web page or a chat.
const INVISIBLE: &[char] =
    &['\u{a0}', '\u{ad}', '\u{200b}', '\u{200c}', '\u{200d}', '\u{200e}', '\u{2060}', '\u{feff}'];
/// What stands around a file in a web page's source.
const FENCE: &str = "```";
/// What begins a comment in other languages.
const COMMENTS: [&str; 8] = ["//", ";", "--", "/*", "<!--", "%", "(", "REM "];

impl Source<'_> {
    /// What the parser says, on one line, or what helps more.
    pub(super) fn parse_error(&self, error: &toml::de::Error) -> String {
        let plain = error.message().replace('\n', ", ");
        let Some(span) = error.span() else { return format!("{}: {plain}", self.path.display()) };
        let number = self.line(span.clone());
        let line = self.text.lines().nth(number - 1).unwrap_or_default().trim();
        let problem = if error.message().starts_with("unknown field") {
            unknown_setting(error.message())
        } else {
            table_slip(line, error).or_else(|| self.better_line(number, line)).unwrap_or(plain)
        };
        self.error(span, problem)
    }

    /// What to write in this line, if it is one of the frequent slips, or what is still wrong with it then.
    fn better_line(&self, number: usize, line: &str) -> Option<String> {
        if let Some(hidden) = line.chars().find(|sign| INVISIBLE.contains(sign)) {
            let plain = line.replace('\u{a0}', " ").replace(INVISIBLE, "");
            return Some(format!(
                "this line has the invisible character U+{:04X}; write {plain}",
                u32::from(hidden)
            ));
        }
        if line.starts_with(FENCE) {
            return Some(format!("{line} is not a part of the file; delete this line"));
        }
        let comment = COMMENTS.iter().find_map(|mark| line.strip_prefix(mark));
        if let Some(text) = comment.or_else(|| line.strip_suffix("*/").filter(|text| !text.contains("/*"))) {
            return Some(format!("a comment begins with #; write # {}", text.trim_end_matches("*/").trim()));
        }
        if let Some(name) = line.strip_suffix('=') {
            return Some(format!("{} has no value; write one, or delete this line", name.trim_end()));
        }
        let mut problem = None;
        for better in better_lines(line) {
            match self.problem_with(number, &better) {
                None => return Some(format!("write {better}")),
                // Without quotes, the parser has not seen what the value is.
                Some(left) if better.ends_with('\'') => problem = problem.or(Some(left)),
                Some(_) => {}
            }
        }
        problem
    }

    /// What is wrong with this line if it is written in this way.
    fn problem_with(&self, number: usize, better: &str) -> Option<String> {
        let lines = self.text.lines().enumerate();
        let lines = lines.map(|(before, line)| if before + 1 == number { better } else { line });
        let text = lines.collect::<Vec<_>>().join("\n");
        let source = Source { text: &text, path: Path::new(""), node: String::new() };
        match toml::from_str::<File>(&text) {
            Ok(file) => {
                source.config(file).err()?.strip_prefix(&format!(":{number}: ")).map(ToOwned::to_owned)
            }
            Err(error) => {
                let is_here = error.span().is_none_or(|span| source.line(span) == number);
                is_here.then(|| error.message().replace('\n', ", "))
            }
        }
    }
}

/// The parser lists the settings that it knows in the table. The one that it does not know may belong into another.
fn unknown_setting(message: &str) -> String {
    let mut names = message.split('`').skip(1).step_by(2);
    let name = names.next().unwrap_or_default();
    let is_known = |table: &str| {
        let error = toml::from_str::<File>(&format!("{table}\n{name} = 1")).err();
        error.is_none_or(|error| !error.message().starts_with("unknown field"))
    };
    if let Some((_, place)) = PLACES.iter().find(|(table, _)| is_known(table)) {
        return format!("{name} belongs {place}; move it there");
    }
    let known: Vec<&str> = names.collect();
    let advice = match nearest(name, &known) {
        Some(nearest) => format!("did you mean {nearest}?"),
        None => format!("there are {}", known.join(", ")),
    };
    format!("unknown setting {}; {advice}", shown(name))
}

/// What is wrong with the line that begins a table.
fn table_slip(line: &str, error: &toml::de::Error) -> Option<String> {
    let Some(name) = line.strip_prefix('[') else {
        let is_table =
            error.message() == "invalid type: map, expected a sequence" && line.starts_with("node");
        return is_table.then(|| NODE_TABLE.to_owned());
    };
    let name = name.trim_matches(['[', ']', ' ']);
    match name {
        _ if name == "node" || name.starts_with("node.") => Some(NODE_TABLE.to_owned()),
        "token" => Some("a client's table begins with [[token]], with two brackets on each side".to_owned()),
        "access" | "anonymous" | "limits" | "storage" if error.message() == "duplicate key" => {
            Some(format!("there is a table [{name}] above; put all its settings into one"))
        }
        "access" | "anonymous" | "limits" | "storage" => {
            Some(format!("write [{name}], with one bracket on each side"))
        }
        _ => None,
    }
}

/// What a line may have been meant to be, the most likely first.
fn better_lines(line: &str) -> Vec<String> {
    if let Some((table, _)) = line.split_once(']').filter(|_| line.starts_with('[')) {
        return vec![format!("{table}]"), format!("{table}]]")];
    }
    let (name, value) = line.split_once(['=', ':']).or_else(|| line.split_once(' ')).unwrap_or((line, ""));
    // Before the name, shells and lists have a word or a dash.
    let name = name.split_whitespace().last().unwrap_or_default().trim_matches(QUOTES);
    let comments = COMMENTS.iter().filter_map(|mark| value.find(&format!(" {mark}"))).chain(value.find('#'));
    let value = value[..comments.min().unwrap_or(value.len())].trim_start_matches(['=', '>']).trim();
    let value = value.trim_matches(QUOTES);
    if value.is_empty() {
        let table = name.trim_matches(|sign: char| !sign.is_alphanumeric());
        return vec![format!("[{table}]"), format!("[[{table}]]")];
    }
    let mut values = vec![value.to_owned()];
    // A number or a word in quotes is not what was meant where it is right without them.
    if line.parse::<toml::Table>().is_err() {
        values.push(format!("'{value}'"));
    }
    match value.to_ascii_lowercase().as_str() {
        // Lists of prefixes: everything, and nothing.
        "yes" | "on" | "true" | "1" | "all" | "*" => values.extend(["true".to_owned(), "['']".to_owned()]),
        "no" | "off" | "false" | "0" | "none" => values.extend(["false".to_owned(), "[]".to_owned()]),
        _ if value.contains(['{', '\n']) || value.contains("true") => {}
        _ => {
            let parts = value.trim_matches(['[', ']']).split(',');
            let parts =
                parts.map(|part| format!("'{}'", part.trim().trim_matches(QUOTES).trim_end_matches('*')));
            values.push(format!("[{}]", parts.collect::<Vec<_>>().join(", ")));
        }
    }
    values.iter().map(|value| format!("{name} = {value}")).collect()
}

/// A value from outside in quotes, on one line and not too long.
pub(super) fn shown(text: &str) -> String {
    let start = start(text);
    let more = if start.len() < text.len() { "..." } else { "" };
    format!("'{}{more}'", start.escape_debug().to_string().replace("\\'", "'"))
}

/// The known name that was probably meant: at most a third of its characters differ. Upper and lower case are the same.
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
