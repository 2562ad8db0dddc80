//! Adds to the errors of the TOML parser what it cannot know: which setting was meant, and where it belongs.

use super::check::ConfigText;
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
/// The rules of TOML that keva.toml needs. The parser's message often names only what it has tried.
const SYNTAX: &str = "write NAME = VALUE, with quotes around text such as an address, each name once below its \
                      [header], and # before a comment";
/// Invisible characters that come with text copied from a web page or a chat.
const INVISIBLE: &[char] =
    &['\u{a0}', '\u{ad}', '\u{200b}', '\u{200c}', '\u{200d}', '\u{200e}', '\u{2060}', '\u{feff}'];

impl ConfigText<'_> {
    /// A one-line message for a parse error, with the file's name and the line.
    pub(super) fn parse_error(&self, error: &toml::de::Error) -> String {
        let message = error.message().replace('\n', ", ");
        let Some(span) = error.span() else { return format!("{}: {message}", self.path.display()) };
        let number = self.line(span.clone());
        let line = self.text.lines().nth(number - 1).unwrap_or_default();

        let problem = if is_unknown_setting(error) {
            unknown_setting(error.message())
        } else if let Some(advice) = advice_for_line(line) {
            format!("{message}; {advice}")
        } else if self.text.parse::<toml::Table>().is_err() {
            format!("{message}; {SYNTAX}")
        } else {
            message
        };
        self.describe(&self.error(span, problem))
    }
}

/// Names a mistake that is hard to see in a line that the parser has refused.
fn advice_for_line(line: &str) -> Option<String> {
    if let Some(hidden) = line.chars().find(|character| INVISIBLE.contains(character)) {
        let code = u32::from(hidden);
        return Some(format!("this line has the invisible character U+{code:04X}, so type it again"));
    }
    if let Some(quote) = line.chars().find(|character| QUOTES.contains(character) && !character.is_ascii()) {
        return Some(format!("this line has the typographic quote {quote}, so use ' instead"));
    }

    let (name, _) = line.trim_start().strip_prefix('[')?.split_once(']')?;
    let name = name.trim_matches(['[', ' ']);
    if matches!(name, "node" | "token") {
        return Some(format!("each {name} begins with [[{name}]], with two brackets on each side"));
    }
    None
}

/// Whether the error is about an unknown setting. The parser's errors have no kind, so only their text tells them
/// apart.
fn is_unknown_setting(error: &toml::de::Error) -> bool {
    error.message().starts_with("unknown field")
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
