//! The comment lines of an access file that name the nodes and hold the CA. curl and older releases skip
//! them.
//!
//! ```text
//! # keva-nodes: 192.0.2.11:8380,192.0.2.12:8380,192.0.2.13:8380
//! # keva-names: 192.0.2.11:8380=host1,192.0.2.12:8380=host2
//! # keva-ca: PIN CERTIFICATE
//! # keva-endpoint: keva.example:443
//! ```
//!
//! Keva writes the first three kinds. The last is the user's, so it survives each update. The names have a line
//! of their own, because an older release would take each for a further node.

use crate::common::secrets::authority::Authority;
use crate::common::secrets::pin::Pin;

const NODES: &str = "keva-nodes";
const NAMES: &str = "keva-names";
const AUTHORITY: &str = "keva-ca";
const ENDPOINT: &str = "keva-endpoint";

/// What the comments of an access file say. A file of an older release has none of it.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct AccessNotes {
    /// The cluster's nodes when the file was last updated, in the syntax of `--endpoint`. `=NAME` follows if
    /// the host also has a name.
    pub nodes: Vec<String>,
    /// The user's own list, which is used instead of `nodes`.
    pub endpoint: Vec<String>,
    /// The CA of each secret.
    pub authorities: Vec<Authority>,
}

impl AccessNotes {
    /// Reads the notes of a file. A damaged CA counts as missing, because `keva` and curl work without it.
    pub(super) fn parse(text: &str) -> AccessNotes {
        let mut notes = AccessNotes::default();
        let mut named = Vec::new();
        for line in text.lines() {
            match label_and_value(line) {
                Some((NODES, list)) => notes.nodes = split_list(list),
                Some((NAMES, list)) => named = split_list(list),
                Some((ENDPOINT, list)) => notes.endpoint = split_list(list),
                Some((AUTHORITY, value)) => notes.authorities.extend(Authority::parse(value)),
                _ => {}
            }
        }
        for node in &mut notes.nodes {
            if let Some(with_name) = named.iter().find(|other| split_name(other).0 == node) {
                node.clone_from(with_name);
            }
        }
        notes
    }

    /// The nodes that a client uses.
    #[must_use]
    pub fn endpoints(&self) -> &[String] {
        if self.endpoint.is_empty() { &self.nodes } else { &self.endpoint }
    }

    /// [`AccessNotes::endpoints`] without the names.
    pub(crate) fn addresses(&self) -> Vec<String> {
        without_names(self.endpoints())
    }

    /// The CA of the nodes that have this key.
    #[must_use]
    pub fn authority(&self, pin: &Pin) -> Option<&Authority> {
        self.authorities.iter().find(|authority| authority.pin == *pin)
    }

    /// Merges `new` into these notes, for a file with `pins`. The old nodes stay if `new` lists none. An old CA
    /// certificate stays while its key is pinned: a regenerated one has other bytes, and would make the file look
    /// changed.
    pub(super) fn updated(&self, new: &AccessNotes, pins: &[Pin]) -> AccessNotes {
        let nodes = if new.nodes.is_empty() { &self.nodes } else { &new.nodes };
        let authorities = pins.iter().filter_map(|pin| self.authority(pin).or(new.authority(pin)));
        AccessNotes {
            nodes: nodes.clone(),
            endpoint: self.endpoint.clone(),
            authorities: authorities.cloned().collect(),
        }
    }

    /// The lines that Keva writes.
    pub(super) fn generated_lines(&self) -> String {
        let mut text = String::new();
        if !self.nodes.is_empty() {
            text += &format!("# {NODES}: {}\n", without_names(&self.nodes).join(","));
        }
        let named: Vec<&str> =
            self.nodes.iter().map(String::as_str).filter(|node| split_name(node).1.is_some()).collect();
        if !named.is_empty() {
            text += &format!("# {NAMES}: {}\n", named.join(","));
        }
        for authority in &self.authorities {
            text += &format!("# {AUTHORITY}: {authority}\n");
        }
        text
    }
}

/// Formats a node's address and its host name, if any, as an entry of [`AccessNotes::nodes`]: `ADDRESS=NAME`.
pub(crate) fn with_name(address: &str, name: Option<&str>) -> String {
    match name {
        Some(name) => format!("{address}={name}"),
        None => address.to_owned(),
    }
}

/// Splits `ADDRESS=NAME` into the address and the optional name: the reverse of [`with_name`].
pub(crate) fn split_name(node: &str) -> (&str, Option<&str>) {
    match node.split_once('=') {
        Some((address, name)) => (address, Some(name)),
        None => (node, None),
    }
}

fn without_names(nodes: &[String]) -> Vec<String> {
    nodes.iter().map(|node| split_name(node).0.to_owned()).collect()
}

/// Whether this is one of [`AccessNotes::generated_lines`].
pub(super) fn is_generated(line: &str) -> bool {
    matches!(label_and_value(line), Some((NODES | NAMES | AUTHORITY, _)))
}

fn label_and_value(line: &str) -> Option<(&str, &str)> {
    let comment = line.trim_start().strip_prefix('#')?;
    let (label, value) = comment.split_once([':', '='])?;
    Some((label.trim(), value.trim()))
}

fn split_list(list: &str) -> Vec<String> {
    list.split([',', ' ', '\t']).filter(|node| !node.is_empty()).map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_apart_from_the_line_that_older_releases_read() {
        let notes = AccessNotes { nodes: split_list("192.0.2.1:80=a,b:80"), ..AccessNotes::default() };
        let text = notes.generated_lines();
        assert_eq!(text, "# keva-nodes: 192.0.2.1:80,b:80\n# keva-names: 192.0.2.1:80=a\n");
        assert!(text.lines().all(is_generated));
        assert_eq!(AccessNotes::parse(&text), notes);
        // An older release updates only the nodes.
        assert_eq!(AccessNotes::parse(&(text + "# keva-nodes: c:80")).nodes, ["c:80"]);
    }
}
