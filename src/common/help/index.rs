//! The index of the manual: the words that users type, and the sections that answer them.
//!
//! A search of the text is not enough. Users have other words than the manual, and a common word such as "size"
//! is in many sections that are about something else.

use crate::common::help::find;
use crate::common::help::section::{Section, sections};
use crate::common::help::words::{stem, words};
use crate::common::util::compressed::{CompressedText, compressed_text};

/// The text of the index. Each line has a page, the heading of one of its sections, and the terms that lead there. A
/// term with several meanings leads to several sections.
static INDEX: CompressedText = compressed_text!("index.txt");
const ARTICLES: [&str; 4] = ["a", "an", "my", "the"];

/// The sections that the index has for a term, or else for another form of it.
pub(super) fn look_up(query: &str) -> Vec<Section> {
    // An option is not a subject: --wait is no question about waiting.
    if query.starts_with('-') {
        return Vec::new();
    }

    let wanted = joined_words(query);
    let found = sections_with(|term| term == wanted);
    if !found.is_empty() {
        return found;
    }
    sections_with(|term| stem(term) == stem(&wanted) || wanted.strip_suffix('s') == Some(term))
}

/// The words of a term without gaps and articles, so that "readonly" finds "read-only", and "restore my backup" finds
/// "restore backup".
fn joined_words(term: &str) -> String {
    let mut words = words(term);
    words.retain(|word| !ARTICLES.contains(&word.as_str()));
    words.concat()
}

/// The sections that have a term which `is_wanted` accepts. `is_wanted` gets the [`joined_words`] of each term.
fn sections_with(is_wanted: impl Fn(&str) -> bool) -> Vec<Section> {
    let mut found = Vec::new();
    for [page, title, terms] in entries() {
        if terms.split(", ").any(|term| is_wanted(&joined_words(term))) {
            found.extend(section(page, title));
        }
    }
    found
}

fn entries() -> impl Iterator<Item = [&'static str; 3]> {
    let lines = INDEX.get().lines().filter(|line| !line.is_empty());
    lines.map(|line| {
        let fields: Vec<&str> = line.split(" | ").collect();
        fields.try_into().expect("a line of the index has three fields")
    })
}

fn section(page: &str, title: &str) -> Option<Section> {
    sections(find(page)?).into_iter().find(|section| section.title() == title)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The maximum number of sections for one term. A longer list is no help.
    const MEANINGS_MAX: usize = 3;

    fn titles(query: &str) -> Vec<String> {
        look_up(query).iter().map(Section::title).collect()
    }

    #[test]
    fn each_term_leads_to_its_section_and_to_few_others() {
        for [page, title, terms] in entries() {
            assert!(section(page, title).is_some(), "{page} has no section {title}");
            for term in terms.split(", ") {
                assert!(find(term).is_none(), "the page {term} hides this term");
                assert!(titles(term).iter().any(|found| found == title), "{term}");
                assert!(titles(term).len() <= MEANINGS_MAX, "{term}");
            }
        }
    }

    #[test]
    fn a_term_is_found_in_any_form() {
        for query in ["read-only", "readonly", "Read only", "permissions"] {
            assert_eq!(titles(query), ["Give an application a token"], "{query}");
        }
        assert_eq!(titles("updating"), ["Upgrade and changelog"]);
        assert_eq!(titles("logs"), ["Logs and log levels"]);
        assert_eq!(titles("https"), ["TLS certificates for HTTPS"], "it is no plural of http");
        for query in ["--wait", "wait_time", "xylophone", ""] {
            assert!(titles(query).is_empty(), "{query}");
        }
    }
}
