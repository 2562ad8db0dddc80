//! One line of a curl configuration file, as far as it concerns tokens and pinned keys. See `--config` in
//! curl(1).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::secrets::token::Token;

/// What a line means to Keva.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum CurlLine {
    Token(TokenOption, Token),
    /// The value of `pinnedpubkey`.
    Pins(String),
    Insecure,
    /// A comment, or an option that only curl needs.
    Other,
}

/// The options that make curl send a token. If a file has several, curl uses the one that comes first here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TokenOption {
    Header,
    Bearer,
    /// The token is the password.
    User,
}

impl CurlLine {
    /// Parses one line. Dashes, `=`, `:` and quotes are optional.
    pub(super) fn parse(line: &str) -> CurlLine {
        let is_separator = |character: char| character.is_whitespace() || matches!(character, '=' | ':');
        let line = line.trim();
        let (name, rest) = line.split_once(is_separator).unwrap_or((line, ""));
        let value = parse_value(rest.trim_start_matches(is_separator));

        match long_name(name) {
            Some("header") => CurlLine::of_token(TokenOption::Header, token_of_header(&value)),
            Some("oauth2-bearer") => CurlLine::of_token(TokenOption::Bearer, Token::parse(&value)),
            Some("user") => CurlLine::of_token(TokenOption::User, password(&value)),
            Some("pinnedpubkey") => CurlLine::Pins(value),
            Some("insecure") => CurlLine::Insecure,
            _ => CurlLine::Other,
        }
    }

    /// Classifies an option that can carry a token. If its value has none, the line concerns only curl.
    fn of_token(option: TokenOption, token: Option<Token>) -> CurlLine {
        match token {
            Some(token) => CurlLine::Token(option, token),
            None => CurlLine::Other,
        }
    }
}

/// The options that matter, each with its letter and with the shortest abbreviation that curl accepts.
const OPTIONS: [(&str, Option<char>, &str); 5] = [
    ("header", Some('H'), "heade"),
    ("oauth2-bearer", None, "oa"),
    ("user", Some('u'), "user"),
    ("pinnedpubkey", None, "pin"),
    ("insecure", Some('k'), "ins"),
];

fn long_name(name: &str) -> Option<&'static str> {
    let bare = name.trim_start_matches('-');
    let lower = bare.to_ascii_lowercase();
    for (long, _, shortest) in OPTIONS {
        if long.starts_with(&lower) && lower.starts_with(shortest) {
            return Some(long);
        }
    }

    // In a group of letters, such as -sH, the value belongs to the last one.
    let has_one_dash = name.len() == bare.len() + 1;
    let is_letters = bare.len() == 1 || has_one_dash;
    if !is_letters {
        return None;
    }
    let last = bare.chars().next_back()?;
    let (long, ..) = OPTIONS.iter().find(|(_, letter, _)| *letter == Some(last))?;
    Some(long)
}

fn parse_value(text: &str) -> String {
    match text.strip_prefix('"') {
        Some(quoted) => parse_quoted(quoted),
        None => parse_unquoted(text),
    }
}

/// Parses a value without quotes, which ends at a comment.
fn parse_unquoted(text: &str) -> String {
    let mut marks = text.match_indices('#').map(|(position, _)| position);
    let comment = marks.find(|position| text[..*position].ends_with(char::is_whitespace));
    let end = comment.unwrap_or(text.len());
    text[..end].trim_end().trim_end_matches('"').to_owned()
}

/// Parses a value in quotes. `quoted` follows the opening quote. The value ends at the closing one, and may have
/// escapes.
fn parse_quoted(quoted: &str) -> String {
    let mut value = String::new();
    let mut characters = quoted.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => break,
            '\\' => match characters.next() {
                Some(escaped) => value.push(unescape(escaped)),
                None => break,
            },
            _ => value.push(character),
        }
    }
    value
}

fn unescape(character: char) -> char {
    match character {
        't' => '\t',
        'n' => '\n',
        'r' => '\r',
        'v' => '\x0b',
        _ => character,
    }
}

/// The token in an `Authorization` header. The name of the header and the scheme are case-insensitive (RFC 9110,
/// sections 5.1 and 11.1).
fn token_of_header(header: &str) -> Option<Token> {
    let (name, value) = header.split_once(':')?;
    if !name.eq_ignore_ascii_case("authorization") {
        return None;
    }

    let (scheme, credentials) = value.trim().split_once(char::is_whitespace)?;
    if scheme.eq_ignore_ascii_case("bearer") {
        Token::parse(credentials.trim())
    } else if scheme.eq_ignore_ascii_case("basic") {
        let decoded = BASE64.decode(credentials.trim()).ok()?;
        let user_and_password = str::from_utf8(&decoded).ok()?;
        password(user_and_password)
    } else {
        None
    }
}

fn password(user_and_password: &str) -> Option<Token> {
    let (_user, password) = user_and_password.split_once(':')?;
    Token::parse(password)
}
