//! Answers a query, for `keva help` and for `/help`: first from the index, then from the text.

use crate::help::search::{Section, search};
use crate::help::{find, index};

/// The answer to a query.
pub(crate) struct Found {
    /// The sections that the index has for it.
    pub(crate) meanings: Vec<Section>,
    /// The other sections with its words, best first.
    pub(crate) mentions: Vec<Section>,
}

impl Found {
    pub(crate) fn all(&self) -> Vec<Section> {
        [self.meanings.as_slice(), &self.mentions].concat()
    }
}

/// Asks the index, and searches the text.
pub(crate) fn look_up(query: &str) -> Found {
    let meanings = index::look_up(query);
    let mut mentions = find_sections(query);
    mentions.retain(|section| meanings.iter().all(|meaning| meaning.markdown != section.markdown));
    Found { meanings, mentions }
}

/// A query that begins with the name of a page asks for a section of that page, if it has one with the other
/// words.
fn find_sections(query: &str) -> Vec<Section> {
    if let Some((name, rest)) = query.split_once(' ')
        && let Some(page) = find(name)
    {
        let sections = search(rest, Some(page));
        if !sections.is_empty() {
            return sections;
        }
    }
    search(query, None)
}
