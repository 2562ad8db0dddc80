//! One line of a curl configuration file, as far as it concerns tokens and pinned keys. See `--config` in
//! curl(1).
//!
//! This reads the forms that the packages for Python and Node.js read too. curl has more forms. Those are reported,
//! because a client that skips a pinned key would trust servers that curl refuses.

use crate::common::secrets::token::Token;

/// The options of curl that name a token, a pinned key, or a file with more options. `insecure` is among them, because
/// it must be removed together with the pinned keys.
const SENSITIVE_NAMES: [&str; 6] = ["header", "oauth2-bearer", "user", "pinnedpubkey", "insecure", "config"];
/// The short forms of [`SENSITIVE_NAMES`].
const SENSITIVE_LETTERS: [char; 4] = ['H', 'u', 'k', 'K'];

/// What a line means to Keva.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum CurlLine {
    Token(TokenOption, Token),
    /// The value of `pinnedpubkey`.
    Pins(String),
    Insecure,
    /// A line that may name a token or a pinned key, in a form that Keva does not read.
    Unsupported,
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
        let line = line.trim_start_matches('\u{feff}').trim();
        if line.is_empty() || line.starts_with(['#', '/', '*']) {
            return CurlLine::Other;
        }
        let is_separator = |character: char| character.is_whitespace() || matches!(character, '=' | ':');
        let (name, rest) = line.split_once(is_separator).unwrap_or((line, ""));
        let value = parse_value(rest.trim_start_matches(is_separator));

        let parsed = match name.trim_start_matches('-') {
            "header" | "H" => value.and_then(parse_header),
            "oauth2-bearer" => value.and_then(|token| token_line(TokenOption::Bearer, token)),
            "user" | "u" => value.and_then(parse_user),
            "pinnedpubkey" => value.map(|pins| CurlLine::Pins(pins.to_owned())),
            "insecure" | "k" => Some(CurlLine::Insecure),
            "proxy-pinnedpubkey" => Some(CurlLine::Other),
            _ if may_be_sensitive(name) || line.contains("sha256//") => None,
            _ => Some(CurlLine::Other),
        };
        parsed.unwrap_or(CurlLine::Unsupported)
    }
}

/// Whether curl may take this name for a sensitive option. curl accepts abbreviations, any case, and joined letters.
fn may_be_sensitive(name: &str) -> bool {
    let bare = name.trim_start_matches('-');
    let has_one_dash = name.len() == bare.len() + 1;
    if has_one_dash {
        return bare.contains(SENSITIVE_LETTERS);
    }

    let lowercase = bare.to_ascii_lowercase();
    let beginning = lowercase.trim_start_matches("expand-");
    !beginning.is_empty() && SENSITIVE_NAMES.iter().any(|sensitive| sensitive.starts_with(beginning))
}

/// The text between quotes, or else the text before a comment. `None` if a quote has no partner.
fn parse_value(text: &str) -> Option<&str> {
    if let Some(quoted) = text.strip_prefix('"') {
        let (value, _) = quoted.split_once('"')?;
        return Some(value);
    }

    let mut marks = text.match_indices('#').map(|(position, _)| position);
    let comment = marks.find(|position| text[..*position].ends_with(char::is_whitespace));
    let value = text[..comment.unwrap_or(text.len())].trim_end();
    if value.contains('"') { None } else { Some(value) }
}

/// Parses the value of `header`. The name of a header and its scheme are case-insensitive (RFC 9110, sections 5.1 and
/// 11.1).
fn parse_header(header: &str) -> Option<CurlLine> {
    // With @, curl reads the headers from another file.
    if header.starts_with('@') {
        return None;
    }
    let (name, value) = header.split_once(':').unwrap_or((header, ""));
    if !name.eq_ignore_ascii_case("authorization") {
        return Some(CurlLine::Other);
    }

    let (scheme, token) = value.trim().split_once(char::is_whitespace)?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return None;
    }
    token_line(TokenOption::Header, token.trim())
}

fn parse_user(user_and_password: &str) -> Option<CurlLine> {
    let (_user, password) = user_and_password.split_once(':')?;
    token_line(TokenOption::User, password)
}

fn token_line(option: TokenOption, token: &str) -> Option<CurlLine> {
    // To curl, a backslash may begin an escape.
    if token.contains('\\') {
        return None;
    }
    Some(CurlLine::Token(option, Token::parse(token)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_of_the_packages_give_the_token() {
        let token = Token::parse("keva_a").expect("a token");
        for (line, option) in [
            ("header = \"Authorization: Bearer keva_a\" # \"web\"", TokenOption::Header),
            (" -H authorization:bearer  keva_a\r", TokenOption::Header),
            ("--oauth2-bearer keva_a # web", TokenOption::Bearer),
            ("\u{feff}user: \"web:keva_a\"", TokenOption::User),
            ("-u \":keva_a\"", TokenOption::User),
        ] {
            assert_eq!(CurlLine::parse(line), CurlLine::Token(option, token.clone()), "{line}");
        }
    }

    #[test]
    fn other_forms_of_tokens_and_pins_are_reported() {
        for line in [
            "heade = \"Authorization: Bearer keva_a\"",
            "Header = \"Authorization: Bearer keva_a\"",
            "-sH \"Authorization: Bearer keva_a\"",
            "header = \"Authorization:\\tBearer keva_a\"",
            "header = \"Authorization: Basic d2ViOmtldmFfYQ==\"",
            "header = \"Authorization: Bearer keva_a",
            "header = @headers.txt",
            "oa = keva_a",
            "oauth2-bearer = \"keva\\_a\"",
            "-uweb:keva_a",
            "user = web",
            "--pin key.pem",
            "expand-pinnedpubkey = {{pin}}",
            "pinedpubkey = sha256//a",
            "-sk",
            "config = other.access",
            "-K other.access",
        ] {
            assert_eq!(CurlLine::parse(line), CurlLine::Unsupported, "{line}");
        }
    }

    #[test]
    fn comments_and_other_options_concern_only_curl() {
        for line in [
            "",
            "# pinnedpubkey = sha256//a",
            "header = \"Accept: application/json\"",
            "user-agent = keva_shop",
            "connect-timeout = 3",
            "proxy-pinnedpubkey = sha256//a",
            "-fsS",
            "-m 5",
        ] {
            assert_eq!(CurlLine::parse(line), CurlLine::Other, "{line}");
        }
    }
}
