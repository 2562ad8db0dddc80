//! Answers a query, for `keva help` and for `/help`: first from the index, then from the text.

use crate::common::help::search::search;
use crate::common::help::section::Section;
use crate::common::help::{HelpPage, find, index, messages};

const QUESTIONS: [&str; 3] = ["how do i ", "how can i ", "how to "];

/// The answer to a query.
pub(crate) struct Found {
    /// The sections that the index has for the query.
    pub(crate) meanings: Vec<Section>,
    /// The other sections that match the query, best first.
    pub(crate) mentions: Vec<Section>,
}

impl Found {
    pub(crate) fn all(&self) -> Vec<Section> {
        [self.meanings.as_slice(), &self.mentions].concat()
    }
}

/// Asks the index, and searches the text.
pub(crate) fn look_up(query: &str) -> Found {
    let query = subject_of(messages::without_log_head(query));
    let meanings = index::look_up(query);
    let mut mentions = find_sections(query);
    mentions.retain(|section| meanings.iter().all(|meaning| meaning.markdown != section.markdown));
    Found { meanings, mentions }
}

/// The page of this name, or else the page to which the index leads for this word.
pub(crate) fn page_for(word: &str) -> Option<&'static HelpPage> {
    if let Some(page) = find(word) {
        return Some(page);
    }
    match index::look_up(word).as_slice() {
        [section] => Some(section.page),
        _ => None,
    }
}

fn subject_of(query: &str) -> &str {
    for question in QUESTIONS {
        if let Some((start, subject)) = query.split_at_checked(question.len())
            && start.eq_ignore_ascii_case(question)
        {
            return subject;
        }
    }
    query
}

/// Searches the text of the manual. A query that begins with the name of a page asks for a section of that page, if it
/// has one with the other words.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_finds_its_subject() {
        assert_eq!(look_up("How do I retire a host?").meanings[0].title(), "Retire a host");
    }

    #[test]
    fn a_log_line_finds_what_its_message_finds() {
        let titles = |query: &str| look_up(query).all().iter().map(Section::title).collect::<Vec<_>>();
        let message = "stopping; send a second signal to stop at once";
        assert!(!titles(message).is_empty());
        for head in
            ["2027-01-10T01:36:33.122Z INFO  server:", "Jan 10 01:36:33 host1 keva[812]: INFO  server:"]
        {
            assert_eq!(titles(&format!("{head} {message}")), titles(message), "{head}");
        }
    }
}
