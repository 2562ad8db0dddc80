//! The full-text search of the manual.
//!
//! Exact matches come first: see [`Match`]. If no section has all words of the query, [`bm25`] ranks those that have some.

use std::cmp::Reverse;

use crate::common::help::section::{Section, sections};
use crate::common::help::words::{is_form_of, stem, words};
use crate::common::help::{HelpPage, PAGES, bm25, messages};

/// The maximum number of words of a query that count. It bounds the work of a search, and a message says what has
/// happened in its first words.
const QUERY_WORDS_MAX: usize = 100;
/// The maximum number of distinct words for a [`Match::AllWords`]. Each word is one more pass over the manual.
const ALL_WORDS_MAX: usize = 10;
/// The score of a word in the heading of a section. In its text, each occurrence counts 1, except in examples.
const HEADING_SCORE: usize = 8;
/// The maximum number of occurrences of a word that count towards a section's score. A long section must not win only
/// because it is long.
const OCCURRENCES_MAX: usize = 3;
/// The bonus for a section of a guide. A guide answers the usual question, and the reference the rare ones.
const GUIDE_SCORE: usize = 4;

/// How a section matches a query exactly. A later variant is better, and so is a higher number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    /// The section has all words of the query, with this score.
    AllWords(usize),
    /// The query contains a message of the program, of which the section quotes this many words.
    Message(usize),
    /// The query is the whole heading.
    Heading,
}

/// How well a section matches the query. `None` if the section lacks one of the words. If the query is an option
/// or a setting, such as `wait_time`, it is also passed as `name`, and the section must contain exactly that text.
fn score(section: &Section, name: &str, query: &[String]) -> Option<usize> {
    let text = section.searched_text();
    if !text.contains(name) || query.iter().any(|wanted| occurrences(&text, wanted) == 0) {
        return None;
    }

    let title = section.title().to_lowercase();
    let prose: String = text.split("```").step_by(2).collect();
    let mut score = if section.page.group.has_guides() { GUIDE_SCORE } else { 0 };
    for wanted in query {
        score += occurrences(&prose, wanted);
        if occurrences(&title, wanted) > 0 {
            score += HEADING_SCORE;
        }
    }
    Some(score)
}

/// How often a text in lower case has a form of the word, up to [`OCCURRENCES_MAX`]. It looks for the word's stem,
/// which is faster than splitting the text into words. Speed matters, because a node serves no requests while it
/// searches.
fn occurrences(text: &str, wanted: &str) -> usize {
    let matches = text.match_indices(stem(wanted)).filter(|(start, _)| {
        let (before, rest) = text.split_at(*start);
        let word = rest.split(|character: char| !character.is_alphanumeric()).next().unwrap_or(rest);
        !before.ends_with(char::is_alphanumeric) && is_form_of(word, wanted)
    });
    matches.take(OCCURRENCES_MAX).count()
}

/// The sections that match the query, best first. In one `page`, only exact matches count.
pub(super) fn search(query: &str, page: Option<&HelpPage>) -> Vec<Section> {
    // The parts of a name such as --if-changed or wait_time are common words.
    let is_name = !query.contains(' ') && (query.starts_with("--") || query.contains('_'));
    let name = if is_name { query.to_lowercase() } else { String::new() };
    let mut query = words(query);
    query.truncate(QUERY_WORDS_MAX);
    if query.is_empty() {
        return Vec::new();
    }

    let matches = exact_matches(&name, &query, page);
    let has_all_words = matches.iter().any(|(found, _)| !matches!(found, Match::Message(_)));
    let mut found: Vec<Section> = matches.into_iter().map(|(_, section)| section).collect();
    if has_all_words || is_name || query.len() == 1 || page.is_some() {
        return found;
    }

    let mut partial = bm25::rank(&query);
    partial.retain(|section| found.iter().all(|exact| exact.markdown != section.markdown));
    found.extend(partial);
    found
}

/// The sections of `page`, or of all pages, that have a [`Match`], best first. For `name`, see [`score`].
fn exact_matches(name: &str, query: &[String], page: Option<&HelpPage>) -> Vec<(Match, Section)> {
    // Across all pages, one word is a subject, and no heading.
    let may_be_heading = page.is_some() || query.len() > 1;
    // The anchor of a link has lost the heading's punctuation, so it may have other gaps between words.
    let heading = query.concat();

    let mut distinct = query.to_vec();
    distinct.sort();
    distinct.dedup();

    let pages = PAGES.iter().filter(|other| page.is_none_or(|page| page.name == other.name));
    let mut found = Vec::new();
    for section in pages.flat_map(sections) {
        if may_be_heading && words(&section.title()).concat() == heading {
            found.push((Match::Heading, section));
        } else if name.is_empty()
            && let Some(length) = messages::longest_quotation(&section, query)
        {
            found.push((Match::Message(length), section));
        } else if distinct.len() <= ALL_WORDS_MAX
            && let Some(score) = score(&section, name, &distinct)
        {
            found.push((Match::AllWords(score), section));
        }
    }
    found.sort_by_key(|(found, _)| Reverse(*found));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_section_is_found_by_its_page_and_title() {
        for page in &PAGES {
            let all = sections(page);
            assert_eq!(all.iter().map(|section| section.markdown).collect::<String>(), page.markdown());
            assert_eq!(all.iter().map(|section| section.cells).collect::<String>(), page.cells());
            for section in all {
                let title = section.title();
                assert!(!title.contains('\''), "a list of sections puts this into quotes: {title}");
                assert!(section.cells.lines().next().unwrap().contains(&title), "{}: {title}", page.name);
                assert!(page.html().contains(&format!(" id=\"{}\"", section.anchor())), "{title}");
                assert!(!section.excerpt(usize::MAX).contains('\x1b'), "{title}");
                assert_eq!(search(&title, Some(page))[0].markdown, section.markdown, "{title}");
            }
        }
    }

    #[test]
    fn a_word_is_found_in_any_form() {
        let best = |query| search(query, None).first().map(Section::title);
        assert_eq!(best("Replacing hosts").as_deref(), Some("Replace a host"));
        assert!(best("cas").is_some_and(|title| title.contains("compare and swap")));
        assert_eq!(best("tls certificate").as_deref(), Some("TLS certificates for HTTPS"));
        assert_eq!(best("replace host xylophone"), None);
        assert_eq!(best("--"), None);
    }
}
