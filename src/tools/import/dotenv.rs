//! Reads a `.env` file.
//!
//! The format has no specification. This reader follows what shells, Docker Compose and the dotenv libraries
//! agree on, and refuses a line where they do not and a guess could change a value. Unlike them, it never
//! reads the environment or runs a command. Its errors quote no value, because values are often passwords.
//!
//! Lines end as in Unix or in Windows. A name has letters, digits, `_`, `.` and `-`.
//!
//! | line | value |
//! |---|---|
//! | `A=one two # comment` | `one two` |
//! | `A= #fff` | empty: a `#` after a space begins a comment |
//! | `A=1 B=2` | `1 B=2`, unlike in a shell |
//! | `A='text'` | the exact text, which may have several lines; a single quote is written as `'\''` |
//! | `A="text"` | the text, in which `\n`, `\r`, `\t`, `\"`, `\$` and `\\` are escapes |
//! | `A=$HOME` | refused; `$HOME` with `--force` |

use crate::common::util::text::TextDefect;
use crate::tools::import::entry::{Doubt, Entry, check_count};
use crate::tools::import::expand::{Expanded, Expander, Names};

const BYTE_ORDER_MARK: char = '\u{feff}';
/// The quotes that word processors and chat programs put in.
const TYPOGRAPHIC_QUOTES: [char; 5] = ['\u{2018}', '\u{2019}', '\u{201c}', '\u{201d}', '\u{201e}'];

const NO_ASSIGNMENT: &str = "expected NAME=value, a comment with # or an empty line; for YAML or TOML, name the \
                             format with --format; convert INI or XML to JSON; run etcdctl get with -w json";
const BAD_NAME: &str = "a name consists of letters, digits, _, . and -; put # before a line to skip it";

/// Parses a `.env` file, and returns its variables in order. An error begins with the line number.
pub(super) fn read(text: &str, expands: bool) -> Result<Vec<Entry>, String> {
    let mut expander = Expander::new(expands, Names::OfShell);
    let text = text.replace("\r\n", "\n");
    let mut entries = Vec::new();
    let mut rest = text.as_str();
    loop {
        // Each of several files that were joined may have a byte-order mark.
        rest = rest
            .trim_start_matches(|character: char| character.is_whitespace() || character == BYTE_ORDER_MARK);
        if rest.is_empty() {
            return Ok(entries);
        }

        let at_line = |problem: String| {
            let before = &text[..text.len() - rest.len()];
            format!("line {}: {problem}", before.matches('\n').count() + 1)
        };
        let after = if rest.starts_with('#') {
            let (_, after) = split_line(rest);
            after
        } else {
            let (entry, after) = assignment(rest, &mut expander).map_err(at_line)?;
            entries.push(entry);
            check_count(entries.len())?;
            after
        };

        // Shells keep such a character in the value, and the dotenv libraries end the line there.
        if after.starts_with('\r') && !after.trim().is_empty() {
            let defect = TextDefect::LoneCarriageReturn;
            return Err(at_line(format!("{defect}; {}", defect.advice())));
        }
        rest = after;
    }
}

/// The first line, and the text from its end on.
fn split_line(text: &str) -> (&str, &str) {
    let end = text.find(['\n', '\r']).unwrap_or(text.len());
    text.split_at(end)
}

fn is_blank(character: char) -> bool {
    character.is_whitespace() && !matches!(character, '\n' | '\r')
}

/// Reads the assignment at the beginning of `text`. Returns it, and the text after its last line.
fn assignment<'a>(text: &'a str, expander: &mut Expander) -> Result<(Entry, &'a str), String> {
    let (line, _) = split_line(text);
    let (left, _) = line.split_once('=').ok_or(NO_ASSIGNMENT)?;
    let words: Vec<&str> = left.split_whitespace().collect();
    let (["export", name] | [name]) = words[..] else { return Err(BAD_NAME.into()) };
    let is_name =
        name.chars().all(|character| character.is_ascii_alphanumeric() || "_.-".contains(character));
    if !is_name {
        return Err(BAD_NAME.into());
    }

    let right = &text[left.len() + 1..];
    let start = right.trim_start_matches(is_blank);
    let is_exported = words.len() == 2;
    let mut value = ValueReader { expander, out: Expanded::default(), doubt: None };
    let read = if start.starts_with(['"', '\'']) {
        value.read_quoted(start)
    } else {
        value.read_bare(right, is_exported)
    };
    let rest = read.map_err(|problem| format!("the value of {name} {problem}"))?;

    let ValueReader { out, doubt, .. } = value;
    expander.define(name, &out.text);
    Ok((out.into_entry(name.to_owned(), doubt), rest))
}

/// The parser for the value of one variable. Each `read_` method returns the text after what it has read, or a problem
/// that follows the words "the value of NAME".
struct ValueReader<'e> {
    expander: &'e mut Expander,
    out: Expanded,
    doubt: Option<Doubt>,
}

impl ValueReader<'_> {
    /// Reads a value without quotes, which ends with its line, or at a comment. A backslash is an ordinary character.
    fn read_bare<'a>(&mut self, text: &'a str, is_exported: bool) -> Result<&'a str, &'static str> {
        let (line, rest) = split_line(text);
        let mut marks = line.match_indices('#').map(|(position, _)| position);
        let comment = marks.find(|position| line[..*position].ends_with(is_blank));
        let value = line[..comment.unwrap_or(line.len())].trim();

        if value.starts_with(TYPOGRAPHIC_QUOTES) {
            return Err("begins with a typographic quote; put plain quotes around the value");
        }
        if value.contains(|character: char| character.is_control() && character != '\t') {
            return Err("has a control character; delete it, or put quotes around the value");
        }
        if value == "\\" || value.ends_with(" \\") {
            return Err("seems to continue in the next line; put quotes around all its lines");
        }
        if is_exported && value.split_whitespace().skip(1).any(|word| word.contains('=')) {
            return Err("seems to be followed by another variable; give each a line, or use quotes");
        }

        if !is_windows_path(value) {
            if value.ends_with('\\') {
                self.doubt = Some(Doubt::ContinuedLine);
            } else if value.split('\\').skip(1).any(is_java_escape) {
                self.doubt = Some(Doubt::JavaEscape);
            }
        }
        if value.match_indices(';').any(|(position, _)| value[..position].ends_with(is_blank)) {
            self.doubt = Some(Doubt::IniComment);
        }
        self.expander.append(value, &mut self.out)?;
        Ok(rest)
    }

    /// Reads a value in quotes, as a shell would. If that fails, tries the rule of the dotenv libraries, for which `\'`
    /// inside single quotes is an escaped quote.
    fn read_quoted<'a>(&mut self, text: &'a str) -> Result<&'a str, &'static str> {
        let result = self.read_as_shell(text);
        if result.is_ok() {
            return result;
        }
        let Some(inside) = text.strip_prefix('\'') else { return result };
        let mut quotes = inside.match_indices('\'').map(|(position, _)| position);
        let Some(end) = quotes.find(|position| !inside[..*position].ends_with('\\')) else { return result };

        self.out = Expanded { text: inside[..end].replace("\\'", "'"), ..Expanded::default() };
        skip_comment(text, &inside[end + 1..]).or(result)
    }

    /// Reads a value in quotes by the rules of a shell. The value may have several lines, and several parts as in
    /// `'it'\''s'`.
    fn read_as_shell<'a>(&mut self, text: &'a str) -> Result<&'a str, &'static str> {
        let mut rest = text;
        loop {
            if let Some(inside) = rest.strip_prefix('\'') {
                let (part, after) = inside.split_once('\'').ok_or("lacks its closing quote (')")?;
                self.out.text.push_str(part);
                rest = after;
            } else if let Some(inside) = rest.strip_prefix('"') {
                rest = self.read_double_quoted(inside)?;
            } else if let Some(after) = rest.strip_prefix("\\'") {
                self.out.text.push('\'');
                rest = after;
            } else {
                break;
            }
        }

        skip_comment(text, rest)
    }

    /// Reads a part in double quotes, and resolves its escapes. `text` begins after the opening quote.
    fn read_double_quoted<'a>(&mut self, text: &'a str) -> Result<&'a str, &'static str> {
        let mut rest = text;
        while let Some(position) = rest.find(['"', '\\']) {
            self.expander.append(&rest[..position], &mut self.out)?;
            let mut characters = rest[position..].chars();
            if characters.next() == Some('"') {
                return Ok(characters.as_str());
            }

            let Some(escaped) = characters.next() else { break };
            rest = characters.as_str();
            match escaped {
                'n' | 'r' | 't' if is_windows_path(text) => {
                    return Err("is a Windows path with \\n, \\r or \\t; use single quotes, or write \\\\");
                }
                'n' => self.out.text.push('\n'),
                'r' => self.out.text.push('\r'),
                't' => self.out.text.push('\t'),
                '"' | '\\' | '$' | '`' => self.out.text.push(escaped),
                '\n' => return Err("has a backslash at the end of a line; delete it, or write \\\\"),
                _ => self.out.text.extend(['\\', escaped]),
            }
        }
        Err("lacks its closing quote (\")")
    }
}

/// Checks that at most a comment follows a quoted value in its line, and returns the text after that line. `text`
/// begins with the value, and `rest` begins after its closing quote.
fn skip_comment<'a>(text: &str, rest: &'a str) -> Result<&'a str, &'static str> {
    let written = &text[..text.len() - rest.len()];
    let has_lines = written.contains('\n');
    let (line, after) = split_line(rest);
    let surplus = line.trim_start();

    // Without a blank, the quote may be a part of the value, or open a later one, as in `COLOR="#fff"`.
    let quote = &written[written.len() - 1..];
    let is_closed = line.starts_with(is_blank) || (!has_lines && !line.contains(quote));
    if surplus.is_empty() || (surplus.starts_with('#') && is_closed) {
        return Ok(after);
    }
    if has_lines {
        return Err("ends in a later line, before other text; is its closing quote missing?");
    }
    Err("has text after its closing quote; inside double quotes, write a double quote as \\\"")
}

/// Whether `text`, which follows a backslash, begins with an escape that is typical of Java's `.properties` files.
fn is_java_escape(text: &str) -> bool {
    match text.as_bytes() {
        [b':' | b'=' | b'#' | b'!', ..] => true,
        [b'u', rest @ ..] => rest.get(..4).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)),
        _ => false,
    }
}

pub(super) fn is_windows_path(text: &str) -> bool {
    matches!(text.as_bytes(), [drive, b':', b'\\', ..] if drive.is_ascii_alphabetic())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::entry::ENTRIES_MAX;

    fn pairs(text: &str) -> Vec<(String, String)> {
        let entries = read(text, false).unwrap_or_else(|problem| panic!("{text:?}: {problem}"));
        entries.into_iter().map(|entry| (entry.key, String::from_utf8(entry.value).expect("text"))).collect()
    }

    #[test]
    fn each_way_to_write_a_value() {
        let rows = [
            ("A=", ""),
            ("A= # a comment", ""),
            ("A=''", ""),
            (r"A='Ann\'s \'b\''#c", "Ann's 'b'"),
            (r"A='b\'#c'", "b'#c"),
            ("A=\"b\"#it's c", "b"),
            ("  export\tA = b c  ", "b c"),
            ("\u{feff}A=b", "b"),
            ("A=#fff", "#fff"),
            ("A= #fff", ""),
            (r"A=pa\ ss", r"pa\ ss"),
            ("A=b#c\t# it's a comment", "b#c"),
            ("A=-Xmx1g -Db=c", "-Xmx1g -Db=c"),
            ("A=it's \"b\"", "it's \"b\""),
            (r"A=C:\new\", r"C:\new\"),
            (r#"A={"b": 1}"#, r#"{"b": 1}"#),
            ("A=$2y$10$abc", "$2y$10$abc"),
            ("A=\" b # c \" # \"d\"", " b # c "),
            (r#"A="\n\r\t\"\\\$\`\d'""#, "\n\r\t\"\\$`\\d'"),
            (r#"A="C:\\new\Users""#, r"C:\new\Users"),
            (r#"A='\n"$b\'"#, r#"\n"$b\"#),
            (r"A='it'\''s'", "it's"),
            (r#"A='it'"'"'s'"#, "it's"),
            ("A=\"b\n# c\n\nD=e\"", "b\n# c\n\nD=e"),
            ("A='\u{fc}\n'", "\u{fc}\n"),
            ("A='b\rc'", "b\rc"),
        ];
        for (line, value) in rows {
            let expected = [("A", value), ("export", "z")].map(|(key, value)| (key.into(), value.into()));
            let text = format!("# it's first\n\n{line}\n#B=c\nexport=z");
            assert_eq!(pairs(&text), expected, "{line:?}");
            assert_eq!(pairs(&text.replace('\n', "\r\n")), expected, "{line:?}");
        }
    }

    #[test]
    fn a_doubtful_line_is_refused_by_its_number_and_without_its_value() {
        let rows = [
            ("secret", "expected NAME=value"),
            ("A: secret", "expected NAME=value"),
            ("=secret", "a name consists of"),
            ("A=\"b\"#secret\"", "text after its closing quote"),
            ("set A=secret", "a name consists of"),
            ("$env:A=secret", "a name consists of"),
            ("A=\"secret", "lacks its closing quote"),
            ("A='secret", "lacks its closing quote"),
            ("A=\"secret\\", "lacks its closing quote"),
            ("A=\"secret\nB=\"c\"", "is its closing quote missing?"),
            ("A=\"secret\nB=two\nCOLOR=\"#fff\"\nD=4", "is its closing quote missing?"),
            ("A=\"b\"secret\"c\"", "text after its closing quote"),
            ("A=\"secret\\\nb\"", "backslash at the end of a line"),
            ("A=secret \\\n  b=c", "continue in the next line"),
            (r#"A="C:\secret\temp""#, "Windows path"),
            ("A=\u{201c}secret\u{201d}", "typographic quote"),
            ("A=secret\x1b", "control character"),
            ("A=secret\rB=c", "carriage return"),
            ("A='secret'\rB=c", "carriage return"),
            ("# secret\rB=c", "carriage return"),
            ("export A=secret B=c", "another variable"),
        ];
        for (line, reason) in rows {
            let problem = read(&format!("Z='1\r\n2'\r\n\r\n{line}"), false).expect_err(line);
            assert!(problem.starts_with("line 4: ") && problem.contains(reason), "{line:?}: {problem}");
            assert!(!problem.contains("secret"), "{problem}");
        }
    }

    #[test]
    fn what_a_shell_would_replace_stays_and_is_noticed() {
        let rows = [
            ("$B/c", "$B/c", true),
            ("\"${B}\"", "${B}", true),
            ("$(date)", "$(date)", true),
            ("`date`", "`date`", true),
            ("'$B'", "$B", false),
            (r#""\$B""#, "$B", false),
            ("5$ or $5", "5$ or $5", false),
        ];
        for (written, value, has_substitution) in rows {
            let entry = Entry { key: "A".into(), value: value.into(), has_substitution, ..Entry::default() };
            assert_eq!(read(&format!("A={written}"), false), Ok(vec![entry]), "{written}");
        }
    }

    #[test]
    fn variables_of_earlier_lines_are_replaced_on_request() {
        let rows = [
            ("$B/${B}c", "b/bc", false),
            (r#""$B\$B\\$B"'$B'"#, r"b$B\b$B", false),
            ("${EMPTY:-c}${EMPTY-d}${B:-e}${NONE-${NONE:-$B}}", "cbb", false),
            ("$LITERAL", "$B", false),
            ("$PATH ${LATER} $A", "$PATH ${LATER} $A", true),
            (r"$$B \$B ${B%c} ${B", r"$$B \$B ${B%c} ${B", true),
        ];
        for (written, value, has_substitution) in rows {
            let entries =
                read(&format!("B=b\nEMPTY=\nLITERAL='$B'\nA={written}\nLATER=1"), true).expect(written);
            let entry = Entry { key: "A".into(), value: value.into(), has_substitution, ..Entry::default() };
            assert_eq!(entries[3], entry, "{written}");
        }

        let doubling = format!("A=a\n{}", "A=$A$A\n".repeat(30));
        assert!(read(&doubling, true).is_err_and(|problem| problem.contains("grows too long")));
    }

    #[test]
    fn the_number_of_variables_is_limited() {
        let problem = read(&"A=\n".repeat(ENTRIES_MAX + 1), false).err();
        assert_eq!(problem.as_deref(), Some("it has more than 1000000 keys; import one prefix at a time"));
    }
}
