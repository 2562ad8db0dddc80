//! The file with which a client shows who it is, and knows the nodes: a configuration of curl, which the client commands
//! read as well.
//!
//! So a token is in no command line, where all users of a host see it, and not in the environment of other programs.

use std::fs;
use std::path::Path;

use crate::secrets::keyring::write_private;
use crate::secrets::pin::Pin;
use crate::secrets::token::Token;
use crate::util::text::decode;

const BEARER: &str = "Authorization: Bearer ";

/// What is in the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AccessFile {
    /// Shown with each request.
    pub token: Token,
    /// The public keys of the nodes. None: an authority vouches for them.
    pub pins: Vec<Pin>,
}

impl AccessFile {
    /// Writes the file for this user only. Without `replace` it must not be there.
    ///
    /// # Errors
    /// In words for the user.
    pub fn write(&self, path: &Path, replace: bool) -> Result<(), String> {
        let (place, token) = (path.display(), self.token.as_str());
        let mut text = format!(
            "# For curl -K {place}, and for KEVA_ACCESS_FILE={place}\nheader = \"{BEARER}{token}\"\n"
        );
        if !self.pins.is_empty() {
            let pins: Vec<String> = self.pins.iter().map(Pin::to_string).collect();
            // The key is checked all the same; names and dates need not be.
            text += &format!("pinnedpubkey = \"{}\"\ninsecure\n", pins.join(";"));
        }
        write_private(path, &text, replace, "name another file, or remove it first")
    }

    /// Reads the file.
    ///
    /// # Errors
    /// In words for the user.
    pub fn read(path: &Path) -> Result<AccessFile, String> {
        let place = path.display();
        let bytes = fs::read(path);
        let bytes = bytes.map_err(|error| format!("{place}: cannot read the access file: {error}"))?;
        let text = decode(&bytes).map_err(|problem| format!("{place}{problem}"))?;
        AccessFile::parse(&text).map_err(|problem| format!("{place}: {problem}"))
    }

    /// Reads what is in the file.
    ///
    /// # Errors
    /// With what is to be put behind the file's name.
    pub fn parse(text: &str) -> Result<AccessFile, &'static str> {
        let missing = "there is no token in it; keva token makes such files";
        let token = options(text).find_map(|(name, value)| {
            let value = value.strip_prefix(BEARER).filter(|_| ["header", "H"].contains(&name))?;
            Token::parse(value.trim())
        });
        let token = token.ok_or(missing)?;
        let pins = options(text).find(|(name, _)| *name == "pinnedpubkey");
        let pins = pins.into_iter().flat_map(|(_, pins)| pins.split(';'));
        let pins = pins.map(|pin| Pin::parse(pin).ok_or("its pinnedpubkey is no list of public keys"));
        Ok(AccessFile { token, pins: pins.collect::<Result<_, _>>()? })
    }
}

/// The options of a configuration of curl that have a value. Dashes, `=`, `:` and quotes need not be there.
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
            // Without a key to look for, curl must check the certificate.
            let text = fs::read_to_string(&path).expect("it is there");
            assert_eq!(text.contains("\ninsecure\n"), !file.pins.is_empty(), "{text}");
            let refused = file.write(&path, false).expect_err("it is there");
            assert!(refused.contains("stays as it is"), "{refused}");
        }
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
