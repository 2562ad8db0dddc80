//! A client's credentials file: its token and the nodes' pinned keys. It is a curl configuration file, which the client
//! commands read too.
//!
//! A file keeps the token out of command lines, which all users of a host can see, and out of other programs' environments.

use std::fs;
use std::path::Path;

use crate::secrets::keyring::write_private;
use crate::secrets::pin::Pin;
use crate::secrets::token::Token;
use crate::util::text::decode;

const BEARER: &str = "Authorization: Bearer ";

/// The content of a credentials file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AccessFile {
    /// Sent with each request.
    pub token: Token,
    /// The nodes' public keys. If empty, their certificates must be signed by a trusted CA.
    pub pins: Vec<Pin>,
}

impl AccessFile {
    /// Writes the file, readable only by its owner. Without `replace`, the file must not exist.
    ///
    /// # Errors
    /// A message for the user.
    pub fn write(&self, path: &Path, replace: bool) -> Result<(), String> {
        write_private(path, &self.to_text(path), replace, "name another file, or remove it first")
    }

    /// The content of the file, with a comment that says how to use it at `path`.
    #[must_use]
    pub fn to_text(&self, path: &Path) -> String {
        // After a line break, curl would read the rest of the name as an option.
        let (shown, token) = (path.to_string_lossy().replace(char::is_control, "?"), self.token.as_str());
        let mut text = format!(
            "# For curl -K {shown}, and for KEVA_ACCESS_FILE={shown}\nheader = \"{BEARER}{token}\"\n"
        );
        if !self.pins.is_empty() {
            let pins: Vec<String> = self.pins.iter().map(Pin::to_string).collect();
            // `insecure` skips the checks of names and dates. curl still checks the pinned key.
            text += &format!("pinnedpubkey = \"{}\"\ninsecure\n", pins.join(";"));
        }
        text
    }

    /// Reads the file.
    ///
    /// # Errors
    /// A message for the user.
    pub fn read(path: &Path) -> Result<AccessFile, String> {
        let shown = path.display();
        let bytes = fs::read(path).map_err(|error| {
            let is_missing = error.kind() == std::io::ErrorKind::NotFound;
            let advice = if is_missing {
                "; check the path, or create the file: keva access add NAME --secret-file FILE"
            } else {
                ""
            };
            format!("{shown}: cannot read the access file: {error}{advice}")
        })?;
        let text = decode(&bytes).map_err(|problem| format!("{shown}{problem}"))?;
        AccessFile::parse(&text).map_err(|problem| format!("{shown}: {problem}"))
    }

    /// Parses the content of the file.
    ///
    /// # Errors
    /// A message that is meant to follow the file name.
    pub fn parse(text: &str) -> Result<AccessFile, &'static str> {
        let missing = "there is no token in it; create the file with keva access add or keva token";
        let token = options(text).find_map(|(name, value)| {
            let value = value.strip_prefix(BEARER).filter(|_| ["header", "H"].contains(&name))?;
            Token::parse(value.trim())
        });
        let token = token.ok_or(missing)?;
        let pins = options(text).find(|(name, _)| *name == "pinnedpubkey");
        let pins = pins.into_iter().flat_map(|(_, pins)| pins.split(';'));
        let pins = pins.map(|pin| Pin::parse(pin).ok_or("its pinnedpubkey is not a list of public keys"));
        Ok(AccessFile { token, pins: pins.collect::<Result<_, _>>()? })
    }
}

/// The options with a value in a curl configuration. Dashes, `=`, `:` and quotes are optional.
fn options(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.lines().filter_map(|line| {
        let is_between = |character: char| character.is_whitespace() || matches!(character, '=' | ':');
        let (name, value) = line.trim().trim_start_matches('-').split_once(is_between)?;
        Some((name, value.trim_start_matches(is_between).trim_matches('"')))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::keyring::is_public;

    #[test]
    fn what_is_written_is_read() {
        let scratch = tempfile::tempdir().expect("there is space");
        let path = scratch.path().join("web.access");
        let pins = [b"old", b"new"].map(|key| Pin::of(key)).to_vec();
        for (pins, replace) in [(pins, false), (Vec::new(), true)] {
            let file = AccessFile { token: Token::random(), pins };
            file.write(&path, replace).expect("there is space");
            assert_eq!(AccessFile::read(&path), Ok(file.clone()));
            assert!(!is_public(&path).expect("it is there"));
            // Without a pinned key, curl must verify the certificate.
            let text = fs::read_to_string(&path).expect("it is there");
            assert_eq!(text.contains("\ninsecure\n"), !file.pins.is_empty(), "{text}");
            let refused = file.write(&path, false).expect_err("it is there");
            assert!(refused.contains("stays as it is"), "{refused}");
        }
    }

    #[test]
    fn the_name_of_the_file_stays_in_the_comment() {
        let file = AccessFile { token: Token::random(), pins: Vec::new() };
        assert_eq!(file.to_text(Path::new("a\ninsecure\n")).lines().count(), 2);
    }

    #[test]
    fn a_file_that_cannot_be_used_says_why() {
        let header = |token: &str| format!("  header = \"{BEARER}{token}\"\r\n");
        assert!(AccessFile::parse(&header("x")).is_ok_and(|file| file.token.as_str() == "x"));
        for token in ["", "a b", "\u{7f}", "\u{e9}"] {
            assert!(AccessFile::parse(&header(token)).is_err_and(|problem| problem.contains("no token")));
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
