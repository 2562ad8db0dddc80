//! Ranks the sections that have only some words of a query, with Okapi BM25 (Robertson and Zaragoza, "The
//! Probabilistic Relevance Framework: BM25 and Beyond").
//!
//! The first ranking builds an inverted index of the manual. Each later one reads only the postings of its own words.

use std::collections::{BTreeSet, HashMap};
use std::sync::LazyLock;

use crate::common::help::PAGES;
use crate::common::help::section::{Section, sections};
use crate::common::help::words::{split_words, stem};

/// BM25's `k1`, with its usual value: how soon further occurrences of a word stop raising the score.
const SATURATION: f64 = 1.2;
/// BM25's `b`, with its usual value: how much a long section is held back.
const LENGTH_NORMALIZATION: f64 = 0.75;
/// The share of a query that a section must have, with each word weighted by its rarity. Without this minimum, one
/// common word would give results for any nonsense.
const COVERAGE_MIN: f64 = 0.4;
/// The stop words: they say nothing about the subject of a question. Some are rare in a manual, and would weigh much.
const STOP_WORDS: [&str; 40] = [
    "a", "am", "an", "and", "are", "at", "be", "by", "can", "could", "do", "does", "for", "has", "have",
    "how", "i", "in", "is", "it", "me", "must", "my", "of", "on", "our", "please", "possible", "should",
    "that", "the", "to", "want", "we", "what", "where", "which", "why", "with", "would",
];

static INDEX: LazyLock<InvertedIndex> = LazyLock::new(InvertedIndex::of_manual);

/// For each stem, the sections that have it.
struct InvertedIndex {
    /// Each section, and its number of words.
    sections: Vec<(Section, u32)>,
    postings: HashMap<String, Vec<Posting>>,
    average_length: f64,
}

/// The occurrences of one stem in one section.
struct Posting {
    /// The position in [`InvertedIndex::sections`].
    section: usize,
    count: u32,
}

/// How well one section matches a query.
#[derive(Clone, Copy, Default)]
struct Relevance {
    score: f64,
    /// The sum of the weights of the query's words that the section has.
    covered_weight: f64,
}

impl InvertedIndex {
    fn of_manual() -> InvertedIndex {
        let mut index = InvertedIndex { sections: Vec::new(), postings: HashMap::new(), average_length: 0.0 };
        for section in PAGES.iter().flat_map(sections) {
            index.add(section);
        }

        let word_count: u32 = index.sections.iter().map(|(_, length)| length).sum();
        index.average_length = f64::from(word_count) / index.sections.len() as f64;
        index
    }

    fn add(&mut self, section: Section) {
        let position = self.sections.len();
        let mut length = 0;
        for word in split_words(&section.searched_text()) {
            length += 1;
            let first = Posting { section: position, count: 1 };
            let Some(postings) = self.postings.get_mut(stem(word)) else {
                self.postings.insert(stem(word).to_owned(), vec![first]);
                continue;
            };
            match postings.last_mut() {
                Some(last) if last.section == position => last.count += 1,
                _ => postings.push(first),
            }
        }
        self.sections.push((section, length));
    }

    /// The inverse document frequency of a stem with these postings. It is highest for a stem that no section has.
    fn weight(&self, postings: &[Posting]) -> f64 {
        let with_stem = postings.len() as f64;
        let without_stem = self.sections.len() as f64 - with_stem;
        ((without_stem + 0.5) / (with_stem + 0.5)).ln_1p()
    }

    /// The term frequency, saturated, and normalized by the length of the section.
    fn frequency(&self, posting: &Posting) -> f64 {
        let (_, length) = self.sections[posting.section];
        let relative_length = f64::from(length) / self.average_length;
        let normalization = 1.0 - LENGTH_NORMALIZATION + LENGTH_NORMALIZATION * relative_length;
        let count = f64::from(posting.count);
        count * (SATURATION + 1.0) / (count + SATURATION * normalization)
    }
}

/// The sections that have enough of these lower-case words, best first.
pub(super) fn rank(words: &[String]) -> Vec<Section> {
    let index = &*INDEX;
    let subjects = words.iter().filter(|word| !STOP_WORDS.contains(&word.as_str()));
    let stems: BTreeSet<&str> = subjects.map(|word| stem(word)).collect();

    let mut relevances = vec![Relevance::default(); index.sections.len()];
    let mut query_weight = 0.0;
    for stem in stems {
        let postings = index.postings.get(stem).map(Vec::as_slice).unwrap_or_default();
        // A message has its own addresses, ports and host names. They would outweigh its words.
        if postings.is_empty() && stem.contains(|character: char| character.is_ascii_digit()) {
            continue;
        }
        let weight = index.weight(postings);
        query_weight += weight;
        for posting in postings {
            let relevance = &mut relevances[posting.section];
            relevance.score += weight * index.frequency(posting);
            relevance.covered_weight += weight;
        }
    }

    let mut found = Vec::new();
    for (relevance, (section, _)) in relevances.iter().zip(&index.sections) {
        if relevance.covered_weight > COVERAGE_MIN * query_weight {
            found.push((relevance.score, *section));
        }
    }
    found.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    found.into_iter().map(|(_, section)| section).collect()
}
