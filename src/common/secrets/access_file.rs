//! A client's credentials file: its token and the nodes' pinned keys. It is a curl configuration file, which
//! the client commands read too. Its comments name the nodes and hold the CA: see `access_notes`.
//!
//! A file keeps the token out of command lines, which all users of a host can see, and out of other programs'
//! environments.

use std::path::Path;

use crate::common::secrets::access_notes::{AccessNotes, is_generated};
use crate::common::secrets::curl_config::{CurlLine, TokenOption};
use crate::common::secrets::keyring::write_private;
use crate::common::secrets::pin::Pin;
use crate::common::secrets::token::Token;
use crate::common::util::credentials::{CONTENT_INSTEAD_OF_PATH, find_generated_token, is_content};
use crate::common::util::files::read_small;
use crate::common::util::text::{check_line_ends, check_zero_bytes, decode, decode_lossy};

const BEARER: &str = "Authorization: Bearer ";
/// Skips curl's checks of names and dates. curl still checks the pinned key.
const INSECURE: &str = "insecure\n";
/// The line that makes HTTPS curl's default. Without it, curl would send the token unencrypted to an address that lacks
/// `https://`.
const HTTPS_BY_DEFAULT: &str = "proto-default = https\n";
const UNSUPPORTED_LINE: &str = "keva does not read this form of a line, which could hide a token or a pinned key; give \
     each option its own line and its full name, and copy the lines header and pinnedpubkey from a file of keva access add";

/// The scheme that curl uses with an access file, for an address that has none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum DefaultScheme {
    /// The nodes are not known to have TLS, so the file leaves curl's default as it is.
    #[default]
    Http,
    Https,
}

impl DefaultScheme {
    pub(crate) fn new(has_tls: bool) -> DefaultScheme {
        if has_tls { DefaultScheme::Https } else { DefaultScheme::Http }
    }
}

/// The content of a credentials file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AccessFile {
    /// The token, which is sent with each request.
    pub token: Token,
    /// The nodes' public keys. If empty, their certificates must be signed by a trusted CA.
    pub pins: Vec<Pin>,
    /// The nodes and the CA.
    pub notes: AccessNotes,
}

impl AccessFile {
    /// Writes the file, readable only by its owner. Without `replace`, the file must not exist.
    ///
    /// # Errors
    /// A message for the user.
    pub(crate) fn write(&self, path: &Path, replace: bool, scheme: DefaultScheme) -> Result<(), String> {
        let content = self.content_for(path, scheme);
        write_private(path, &content, replace, "name another file, or remove it first")
    }

    /// The content for the file at `path`. If that is an access file already, the user's lines stay.
    pub(crate) fn content_for(&self, path: &Path, scheme: DefaultScheme) -> Vec<u8> {
        let bytes = read_small(path).unwrap_or_default();
        let Ok(old) = AccessFile::parse(&decode_lossy(&bytes)) else {
            return self.to_text(path, scheme).into_bytes();
        };
        match decode(&bytes) {
            Ok(text) => self.update(&old, text.as_bytes(), scheme),
            // The user's comments in another encoding stay as they are.
            Err(_) => self.update(&old, &bytes, scheme),
        }
    }

    /// The content of a new file, with a comment that says how to use it at `path`.
    fn to_text(&self, path: &Path, scheme: DefaultScheme) -> String {
        // After a line break, curl would read the rest of the name as an option.
        let shown = path.to_string_lossy().replace(char::is_control, "?");
        new_text(&shown, &self.token_line(), &self.pins, &self.notes, scheme)
    }

    /// The content of a new file, which is complete once a line with a token is appended.
    pub(crate) fn text_without_token(pins: &[Pin], notes: &AccessNotes, scheme: DefaultScheme) -> String {
        new_text("FILE", "", pins, notes, scheme)
    }

    /// Puts this token, these pins and these notes into `bytes`, which were parsed as `old`. The other lines
    /// are the user's.
    fn update(&self, old: &AccessFile, bytes: &[u8], scheme: DefaultScheme) -> Vec<u8> {
        let had_pins = !old.pins.is_empty();
        let has_pins = !self.pins.is_empty() && !old.is_for_proxy();
        let must_verify = (had_pins && !has_pins) || old.is_for_proxy();
        let keys = if old.is_for_proxy() { self.node_keys() } else { self.pins.clone() };
        let notes = old.notes.updated(&self.notes, &keys);
        let has_new_notes = notes != old.notes;

        let mut updated = Vec::new();
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let text = String::from_utf8_lossy(line);
            let replacement = match CurlLine::parse(&text) {
                CurlLine::Token(_, token) if token == self.token || token != old.token => None,
                CurlLine::Token(..) => {
                    Some(substitute(&text, old.token.as_str(), self.token.as_str(), self.token_line()))
                }
                // Without a pinned key, curl must verify the certificate.
                CurlLine::Pins(_) | CurlLine::Insecure if must_verify => Some(String::new()),
                CurlLine::Pins(pins) => {
                    Some(substitute(&text, &pins, &pins_value(&self.pins), pins_line(&self.pins)))
                }
                CurlLine::Other if has_new_notes && is_generated(&text) => Some(String::new()),
                CurlLine::Insecure | CurlLine::Unsupported | CurlLine::Other => None,
            };
            match replacement {
                Some(replacement) => updated.extend(replacement.bytes()),
                None => updated.extend(line),
            }
        }

        let mut added = String::new();
        if has_pins && !had_pins {
            added.extend([&pins_line(&self.pins), INSECURE]);
        }
        // The old token may have been replaced because curl had sent it unencrypted.
        // And with the operator's certificate, earlier releases never wrote this line.
        let needs_scheme = self.token != old.token || self.pins.is_empty();
        if needs_scheme && scheme == DefaultScheme::Https && !has_default_protocol(bytes) {
            added.push_str(HTTPS_BY_DEFAULT);
        }
        if has_new_notes {
            added += &notes.generated_lines();
        }

        if !added.is_empty() && !updated.ends_with(b"\n") {
            updated.push(b'\n');
        }
        updated.extend(added.bytes());
        updated
    }

    /// Whether the user has deleted the pinned keys from the file, which is needed to connect through a TLS proxy. A CA
    /// without any pin shows that, because Keva always writes the two together.
    fn is_for_proxy(&self) -> bool {
        self.pins.is_empty() && !self.notes.authorities.is_empty()
    }

    /// The keys that only this cluster's nodes have: the pinned ones, or else those that its CAs certify.
    pub(crate) fn node_keys(&self) -> Vec<Pin> {
        if !self.pins.is_empty() {
            return self.pins.clone();
        }
        self.notes.authorities.iter().map(|authority| authority.pin).collect()
    }

    fn token_line(&self) -> String {
        format!("header = \"{BEARER}{}\"\n", self.token.as_str())
    }

    /// Reads the file.
    ///
    /// # Errors
    /// A message for the user.
    pub fn read(path: &Path) -> Result<AccessFile, String> {
        let shown = path.display();
        let bytes = read_small(path).map_err(|error| {
            if is_content(path) {
                return format!("--access-file or KEVA_ACCESS_FILE {CONTENT_INSTEAD_OF_PATH}");
            }
            let is_missing = error.kind() == std::io::ErrorKind::NotFound;
            let advice = if is_missing {
                "; check the path, or create the file: keva access add NAME --secret-file FILE"
            } else {
                ""
            };
            format!("{shown}: cannot read the access file: {error}{advice}")
        })?;

        AccessFile::parse(&decode_lossy(&bytes)).map_err(|problem| format!("{shown}{problem}"))
    }

    /// Parses the content of the file.
    ///
    /// # Errors
    /// A message that is meant to follow the file name.
    pub fn parse(text: &str) -> Result<AccessFile, String> {
        check_zero_bytes(text).map_err(|error| error.to_string())?;
        check_line_ends(text).map_err(|error| error.to_string())?;

        let mut header = None;
        let mut bearer = None;
        let mut password = None;
        let mut pins = None;
        // In curl, a repeated option replaces the earlier one. Only headers add up.
        for (number, line) in (1..).zip(text.lines()) {
            match CurlLine::parse(line) {
                CurlLine::Unsupported => return Err(format!(":{number}: {UNSUPPORTED_LINE}")),
                CurlLine::Token(TokenOption::Header, token) if header.is_none() => header = Some(token),
                CurlLine::Token(TokenOption::Bearer, token) => bearer = Some(token),
                CurlLine::Token(TokenOption::User, token) => password = Some(token),
                CurlLine::Pins(value) => pins = Some((number, value)),
                CurlLine::Token(TokenOption::Header, _) | CurlLine::Insecure | CurlLine::Other => {}
            }
        }

        let missing = ": there is no token in it; create the file with keva access add or keva token";
        let token = header.or(bearer).or(password).ok_or(missing)?;
        let notes = AccessNotes::parse(text);
        let Some((number, pins)) = pins else { return Ok(AccessFile { token, pins: Vec::new(), notes }) };

        let pins: Option<Vec<Pin>> = pins.split(';').map(Pin::parse).collect();
        let pins = pins.ok_or_else(|| format!(":{number}: its pinnedpubkey is not a list of public keys"))?;
        Ok(AccessFile { token, pins, notes })
    }

    /// The token that curl could take from this text. Unlike [`AccessFile::parse`], this accepts a file with
    /// mistakes, whose token must stay secret too.
    pub(crate) fn find_token(text: &str) -> Option<Token> {
        if let Ok(file) = AccessFile::parse(text) {
            return Some(file.token);
        }
        text.split(['\n', '\r']).find_map(|line| match CurlLine::parse(line) {
            CurlLine::Token(_, token) => Some(token),
            CurlLine::Unsupported => Token::parse(find_generated_token(line)?),
            CurlLine::Pins(_) | CurlLine::Insecure | CurlLine::Other => None,
        })
    }
}

/// The content of a new access file. `name` is what the first comment calls the file.
fn new_text(
    name: &str,
    token_line: &str,
    pins: &[Pin],
    notes: &AccessNotes,
    scheme: DefaultScheme,
) -> String {
    let mut text = format!("# For curl -K {name}, and for KEVA_ACCESS_FILE={name}\n{token_line}");
    if !pins.is_empty() {
        text.extend([&pins_line(pins), INSECURE]);
    }
    if scheme == DefaultScheme::Https {
        text.push_str(HTTPS_BY_DEFAULT);
    }
    text + &AccessNotes::default().updated(notes, pins).generated_lines()
}

fn pins_line(pins: &[Pin]) -> String {
    format!("pinnedpubkey = \"{}\"\n", pins_value(pins))
}

fn pins_value(pins: &[Pin]) -> String {
    pins.iter().map(Pin::to_string).collect::<Vec<String>>().join(";")
}

/// Whether the file tells curl which protocol to use for an address without a scheme.
fn has_default_protocol(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    text.lines().any(|line| line.trim_start().trim_start_matches('-').starts_with("proto-default"))
}

/// Replaces `old` with `new` in the line. Returns `fallback` unless `old` occurs exactly once.
fn substitute(line: &str, old: &str, new: &str, fallback: String) -> String {
    if line.matches(old).count() == 1 { line.replace(old, new) } else { fallback }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::common::secrets::authority::Authority;
    use crate::common::secrets::keyring::is_public;

    #[test]
    fn what_is_written_is_read() {
        let scratch = tempfile::tempdir().expect("there is space");
        let path = scratch.path().join("web.access");
        let pins = [b"old", b"new"].map(|key| Pin::of(key)).to_vec();
        for (pins, replace) in [(pins, false), (Vec::new(), true)] {
            let file = AccessFile { token: Token::random(), pins, notes: AccessNotes::default() };
            let scheme = DefaultScheme::new(!file.pins.is_empty());
            file.write(&path, replace, scheme).expect("there is space");
            assert_eq!(AccessFile::read(&path), Ok(file.clone()));
            assert!(!is_public(&path).expect("it is there"));
            // Without a pinned key, curl must verify the certificate.
            let text = fs::read_to_string(&path).expect("it is there");
            assert_eq!(text.contains("\ninsecure\n"), !file.pins.is_empty(), "{text}");
            let refused = file.write(&path, false, scheme).expect_err("it is there");
            assert!(refused.contains("stays as it is"), "{refused}");
        }
    }

    #[test]
    fn the_token_of_a_file_in_utf_16_is_replaced() {
        let scratch = tempfile::tempdir().expect("there is space");
        let path = scratch.path().join("web.access");
        let scheme = DefaultScheme::new(false);
        let new_file =
            || AccessFile { token: Token::random(), pins: Vec::new(), notes: AccessNotes::default() };
        let marked = format!("\u{feff}{}", new_file().to_text(&path, scheme));
        let bytes: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&path, bytes).expect("there is space");

        let file = new_file();
        fs::write(&path, file.content_for(&path, scheme)).expect("there is space");
        assert_eq!(AccessFile::read(&path), Ok(file));
    }

    #[test]
    fn only_the_token_and_the_pins_of_an_edited_file_change() {
        let old_pin = Pin::of(b"old");
        let new_pin = Pin::of(b"new");
        let edited = |token: &str, pin: Pin| {
            format!(
                "# mine\r\nretry = 3\r\n--oauth2-bearer {token} # web\r\n\
                 pinnedpubkey: \"{pin}\"\r\n-k\r\nsilent"
            )
        };
        let text = edited("keva_old", old_pin);
        let old = AccessFile::parse(&text).expect("curl reads it");
        let update = |new: &AccessFile, old: &AccessFile, text: &str| {
            String::from_utf8(new.update(old, text.as_bytes(), DefaultScheme::Https)).expect("it is text")
        };
        assert_eq!(update(&old, &old, &text), text);

        let new = AccessFile { token: Token::random(), pins: vec![new_pin], ..old.clone() };
        let replaced = update(&new, &old, &text);
        assert_eq!(replaced, edited(new.token.as_str(), new_pin) + "\nproto-default = https\n");
        assert_eq!(update(&old, &new, &replaced), format!("{text}\nproto-default = https\n"));

        let unpinned = AccessFile { pins: Vec::new(), ..old.clone() };
        let without_pins = update(&unpinned, &old, &text);
        assert_eq!(
            without_pins,
            "# mine\r\nretry = 3\r\n--oauth2-bearer keva_old # web\r\nsilent\nproto-default = https\n"
        );
        let pinned_again = format!("{without_pins}pinnedpubkey = \"{old_pin}\"\ninsecure\n");
        assert_eq!(update(&old, &unpinned, &without_pins), pinned_again);
    }

    /// A file with these nodes, and with a pin and a CA for each key. Each CA has the bytes `certificate`.
    fn with_notes(nodes: &[&str], keys: &[&[u8]], certificate: &[u8]) -> AccessFile {
        let pins: Vec<Pin> = keys.iter().map(|key| Pin::of(key)).collect();
        let authority = |pin: &Pin| Authority { pin: *pin, certificate: certificate.to_vec() };
        let notes = AccessNotes {
            nodes: nodes.iter().map(ToString::to_string).collect(),
            endpoint: Vec::new(),
            authorities: pins.iter().map(authority).collect(),
        };
        AccessFile { token: Token::parse("keva_web").expect("a token"), pins, notes }
    }

    fn updated(text: &str, new: &AccessFile) -> String {
        let old = AccessFile::parse(text).expect("an access file");
        String::from_utf8(new.update(&old, text.as_bytes(), DefaultScheme::Https)).expect("it is text")
    }

    #[test]
    fn an_update_keeps_the_notes_that_are_still_true() {
        let first = with_notes(&["a:1", "[::1]:2"], &[b"old"], b"first");
        let text = first.to_text(Path::new("web.access"), DefaultScheme::Https) + "retry = 3\n";
        assert_eq!(AccessFile::parse(&text), Ok(first));
        assert_eq!(updated(&text, &with_notes(&[], &[b"old"], b"second")), text);

        let rotating = updated(&text, &with_notes(&["b:1"], &[b"new", b"old"], b"second"));
        let notes = AccessFile::parse(&rotating).expect("an access file").notes;
        let certificates: Vec<&[u8]> = notes.authorities.iter().map(|ca| &ca.certificate[..]).collect();
        assert_eq!(certificates, [&b"second"[..], b"first"]);
        assert!(notes.nodes == ["b:1"] && !rotating.contains("a:1"), "{rotating}");

        let rotated = updated(&rotating, &with_notes(&["b:1"], &[b"new"], b"third"));
        assert_eq!(AccessFile::parse(&rotated), Ok(with_notes(&["b:1"], &[b"new"], b"second")));
    }

    #[test]
    fn the_users_list_of_nodes_comes_first_and_stays() {
        let text = with_notes(&["a:1"], &[], b"").to_text(Path::new("web.access"), DefaultScheme::Https);
        for line in ["# keva-endpoint: p:1,q:2\n", " #keva-endpoint = p:1, q:2 \r\n"] {
            let new = updated(&format!("{line}{text}"), &with_notes(&["b:1"], &[], b""));
            assert!(new.starts_with(line), "{new}");
            assert_eq!(AccessFile::parse(&new).expect("an access file").notes.endpoints(), ["p:1", "q:2"]);
        }
    }

    #[test]
    fn the_name_of_the_file_stays_in_the_comment() {
        let file = AccessFile { token: Token::random(), pins: Vec::new(), notes: AccessNotes::default() };
        assert_eq!(file.to_text(Path::new("a\ninsecure\n"), DefaultScheme::Http).lines().count(), 2);
    }

    #[test]
    fn a_pin_is_not_hidden_by_the_encoding_or_the_line_ends() {
        let pin = Pin::of(b"key");
        for (separator, cause) in [("\r", "carriage return"), ("\n\0", "zero byte")] {
            let text = format!("oauth2-bearer = \"x\"{separator}pinnedpubkey = {pin}\n");
            assert!(AccessFile::parse(&text).is_err_and(|problem| problem.contains(cause)), "{text:?}");
        }
    }

    #[test]
    fn the_token_of_a_refused_file_is_found() {
        let token = Token::random();
        for form in ["-sH \"Authorization: Bearer TOKEN\"", "-uweb:TOKEN", "# mine\roauth2-bearer TOKEN\r-sk"]
        {
            let text = form.replace("TOKEN", token.as_str());
            assert!(AccessFile::parse(&text).is_err(), "{form}");
            assert_eq!(AccessFile::find_token(&text).as_ref(), Some(&token), "{form}");
        }
        assert_eq!(AccessFile::find_token("user = keva_shop"), None);
    }

    #[test]
    fn a_file_that_cannot_be_used_says_why() {
        let header = |token: &str| format!("  header = \"{BEARER}{token}\"\r\n");
        assert!(AccessFile::parse(&header("x")).is_ok_and(|file| file.token.as_str() == "x"));
        for token in ["", "a b", "\u{7f}", "\u{e9}"] {
            assert!(AccessFile::parse(&header(token)).is_err_and(|problem| problem.starts_with(":1: ")));
        }
        assert!(AccessFile::parse(&format!("proxy-header = \"{BEARER}x\"")).is_err(), "it is not for nodes");
        let pin = Pin::of(b"key").to_string();
        for pins in ["", &pin[8..], &pin[..40], &format!("{pin};"), &format!("{pin};md5//{}", &pin[8..])] {
            // A typing error must not make the client trust other keys.
            let text = format!("{}pinnedpubkey = \"{pins}\"\n", header("x"));
            assert!(
                AccessFile::parse(&text).is_err_and(|problem| problem.contains("pinnedpubkey")),
                "{pins}"
            );
        }
    }
}
