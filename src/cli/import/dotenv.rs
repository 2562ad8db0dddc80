//! Reads a `.env` file.
//!
//! The format has no specification. This reader follows what shells, Docker Compose and the dotenv libraries
//! agree on, and refuses a line where they do not and a guess could change a value. Unlike them, it never
//! replaces a variable or runs a command. Its errors quote no value, because values are often passwords.

use crate::cli::import::entry::{Entry, check_count};

const BYTE_ORDER_MARK: char = '\u{feff}';
/// The quotes that word processors and chat programs put in.
const TYPOGRAPHIC_QUOTES: [char; 5] = ['\u{2018}', '\u{2019}', '\u{201c}', '\u{201d}', '\u{201e}'];

const NO_ASSIGNMENT: &str = "expected NAME=value, a comment or an empty line; if the file is from \
                             etcdctl get, run that with -w json";
const BAD_NAME: &str = "a name consists of letters, digits, _, . and -; put # before a line to skip it";

/// The variables in the order of the file. An error begins with the line.
pub(super) fn read(text: &str) -> Result<Vec<Entry>, String> {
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
        if rest.starts_with('#') {
            (_, rest) = split_line(rest);
            continue;
        }

        let (entry, after) = assignment(rest).map_err(|problem| {
            let before = &text[..text.len() - rest.len()];
            format!("line {}: {problem}", before.matches('\n').count() + 1)
        })?;
        entries.push(entry);
        check_count(entries.len())?;
        rest = after;
    }
}

/// The first line without its end, and the text after it.
fn split_line(text: &str) -> (&str, &str) {
    text.split_once(['\n', '\r']).unwrap_or((text, ""))
}

fn is_blank(character: char) -> bool {
    character.is_whitespace() && !matches!(character, '\n' | '\r')
}

/// Reads the assignment at the beginning of `text`. Returns it, and the text after its last line.
fn assignment(text: &str) -> Result<(Entry, &str), String> {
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
    let mut value = Value::default();
    let read = if start.starts_with(['"', '\'']) {
        value.read_quoted(start)
    } else {
        value.read_bare(right, is_exported)
    };
    let rest = read.map_err(|problem| format!("the value of {name} {problem}"))?;

    let Value { text, has_substitution } = value;
    Ok((Entry { key: name.to_owned(), value: text.into_bytes(), has_substitution, ..Entry::default() }, rest))
}

/// A value while it is read. Each `read_` method returns the text after what it has read, or a problem that
/// follows the words "the value of NAME".
#[derive(Default)]
struct Value {
    text: String,
    has_substitution: bool,
}

impl Value {
    /// A value without quotes ends with its line, or at a comment. A backslash is an ordinary character.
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

        self.has_substitution = value.char_indices().any(|(position, _)| is_substitution(&value[position..]));
        value.clone_into(&mut self.text);
        Ok(rest)
    }

    /// A value in quotes may have several lines, and several parts as in `'it'\''s'`.
    fn read_quoted<'a>(&mut self, text: &'a str) -> Result<&'a str, &'static str> {
        let mut rest = text;
        loop {
            if let Some(inside) = rest.strip_prefix('\'') {
                let (part, after) = inside.split_once('\'').ok_or("lacks its closing quote (')")?;
                self.text.push_str(part);
                rest = after;
            } else if let Some(inside) = rest.strip_prefix('"') {
                rest = self.read_double_quoted(inside)?;
            } else if let Some(after) = rest.strip_prefix("\\'") {
                self.text.push('\'');
                rest = after;
            } else {
                break;
            }
        }

        let (line, after) = split_line(rest);
        let surplus = line.trim_start();
        // Without the blank, this may be the opening quote of a later value, as in `COLOR="#fff"`.
        let is_comment = surplus.starts_with('#') && line.starts_with(is_blank);
        if surplus.is_empty() || is_comment {
            return Ok(after);
        }
        if self.text.contains('\n') {
            return Err("ends in a later line, before other text; is its closing quote missing?");
        }
        Err("has text after its closing quote; inside double quotes, write a double quote as \\\"")
    }

    /// `text` follows the opening quote.
    fn read_double_quoted<'a>(&mut self, text: &'a str) -> Result<&'a str, &'static str> {
        let mut characters = text.char_indices();
        while let Some((position, character)) = characters.next() {
            if character == '"' {
                return Ok(&text[position + 1..]);
            }
            if character != '\\' {
                self.has_substitution |= is_substitution(&text[position..]);
                self.text.push(character);
                continue;
            }

            let Some((_, escaped)) = characters.next() else { break };
            match escaped {
                'n' | 'r' | 't' if is_windows_path(text) => {
                    return Err("is a Windows path with \\n, \\r or \\t; use single quotes, or write \\\\");
                }
                'n' => self.text.push('\n'),
                'r' => self.text.push('\r'),
                't' => self.text.push('\t'),
                '"' | '\\' | '$' | '`' => self.text.push(escaped),
                '\n' => return Err("has a backslash at the end of a line; delete it, or write \\\\"),
                _ => self.text.extend(['\\', escaped]),
            }
        }
        Err("lacks its closing quote (\")")
    }
}

/// Whether a shell would replace the beginning of `text`.
fn is_substitution(text: &str) -> bool {
    match text.as_bytes() {
        [b'$', next, ..] => next.is_ascii_alphabetic() || b"_{(".contains(next),
        [b'`', ..] => true,
        _ => false,
    }
}

fn is_windows_path(text: &str) -> bool {
    matches!(text.as_bytes(), [drive, b':', b'\\', ..] if drive.is_ascii_alphabetic())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::import::entry::ENTRIES_MAX;

    fn pairs(text: &str) -> Vec<(String, String)> {
        let entries = read(text).unwrap_or_else(|problem| panic!("{text:?}: {problem}"));
        entries.into_iter().map(|entry| (entry.key, String::from_utf8(entry.value).expect("text"))).collect()
    }

    #[test]
    fn each_way_to_write_a_value() {
        let rows = [
            ("A=", ""),
            ("A= # a comment", ""),
            ("A=''", ""),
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
            ("A=secret\0", "control character"),
            ("export A=secret B=c", "another variable"),
        ];
        for (line, reason) in rows {
            let problem = read(&format!("Z='1\r\n2'\r\n\r\n{line}")).expect_err(line);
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
            assert_eq!(read(&format!("A={written}")), Ok(vec![entry]), "{written}");
        }
    }

    #[test]
    fn the_number_of_variables_is_limited() {
        let problem = read(&"A=\n".repeat(ENTRIES_MAX + 1)).err();
        assert_eq!(problem.as_deref(), Some("it has more than 1000000 keys; import one prefix at a time"));
    }
}
