//! The sections of a page, which are what a search finds.

use crate::common::help::{HelpPage, terminal};

/// Longest section whose text is searched, in bytes. A longer section is the source of a program, which has all sorts
/// of words. Only its heading is searched.
const SECTION_BYTES_MAX: usize = 32 << 10;

/// A heading, and the text up to the next one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Section {
    pub(crate) page: &'static HelpPage,
    pub(crate) markdown: &'static str,
    pub(super) cells: &'static str,
}

impl Section {
    /// The title of a page, and its introduction.
    pub(crate) fn first_of(page: &'static HelpPage) -> Section {
        sections(page)[0]
    }

    /// The heading, without Markdown marks.
    pub(crate) fn title(&self) -> String {
        let heading = self.markdown.lines().next().unwrap_or_default();
        heading.trim_start_matches(['#', ' ']).replace('`', "")
    }

    /// The ID that `src/build` gives the heading in HTML.
    pub(crate) fn anchor(&self) -> String {
        let mut anchor = self.title().to_lowercase().replace(' ', "-");
        anchor.retain(|character| character.is_alphanumeric() || matches!(character, '-' | '_'));
        anchor
    }

    /// The beginning of the first paragraph, as plain text. Empty if there are only tables, lists and code.
    pub(crate) fn excerpt(&self, words_max: usize) -> String {
        let paragraph = self.cells.lines().skip(1).find(|line| line.matches('\t').count() == 1);
        let mut words: Vec<&str> = paragraph.unwrap_or_default().split_whitespace().collect();
        if words.len() > words_max {
            words.truncate(words_max);
            words.push("…");
        }
        words.join(" ")
    }

    /// The section, laid out for a terminal: see [`for_terminal`](super::for_terminal).
    pub(crate) fn for_terminal(&self, columns: usize) -> String {
        terminal::fit(self.cells, columns)
    }

    /// The part of the section that is searched, in lower case.
    pub(super) fn searched_text(&self) -> String {
        let is_source = self.markdown.len() > SECTION_BYTES_MAX;
        if is_source { self.title().to_lowercase() } else { self.markdown.to_lowercase() }
    }
}

/// Splits a page at its headings, which are the same in its Markdown and its plain text.
pub(super) fn sections(page: &'static HelpPage) -> Vec<Section> {
    let mut is_code = false;
    let markdown_parts = split_before(page.markdown(), |line| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code && line.starts_with('#')
    });
    // The head of a table is bold too, but has several cells.
    let cell_parts =
        split_before(page.cells(), |line| line.starts_with('\x1b') && line.matches('\t').count() == 1);

    let parts = markdown_parts.into_iter().zip(cell_parts);
    parts.map(|(markdown, cells)| Section { page, markdown, cells }).collect()
}

/// Splits a text before each heading but the first.
fn split_before(text: &str, mut is_heading: impl FnMut(&str) -> bool) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut end = 0;
    for line in text.split_inclusive('\n') {
        if is_heading(line) && end > 0 {
            parts.push(&text[start..end]);
            start = end;
        }
        end += line.len();
    }
    parts.push(&text[start..]);
    parts
}
