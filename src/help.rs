//! The help pages in `help/`, shown by `keva help` and at `/help` on every node. The tests execute their
//! examples.
//!
//! `build.rs` renders each page as HTML and as plain text. Only the line breaks for a terminal are computed
//! at run time.

use textwrap::core::display_width;
use textwrap::{Options, WordSplitter, wrap};

use crate::util::compressed::{CompressedText, compressed_text};

/// Spaces between two columns of a table.
const GAP: usize = 2;

/// One help page.
#[derive(Debug)]
#[non_exhaustive]
pub struct Topic {
    /// The word after `keva help` and `/help/`.
    pub name: &'static str,
    /// What the page covers, in a few words.
    pub about: &'static str,
    /// The source text.
    pub markdown: &'static str,
}

/// One help page in all its forms, as the program has it.
#[derive(Debug)]
pub(crate) struct HelpPage {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    markdown: CompressedText,
    /// An HTML `article`.
    html: CompressedText,
    /// Plain text: see `to_cells` in `build.rs`.
    cells: CompressedText,
}

const TOPIC_COUNT: usize = 13;

macro_rules! topics {
    ($($name:literal: $about:literal,)+) => {
        /// All topics, in reading order. The program does not use this list, whose texts are not compressed.
        pub static TOPICS: [Topic; TOPIC_COUNT] = [$(Topic {
            name: $name,
            about: $about,
            markdown: include_str!(concat!("help/", $name, ".md")),
        }),+];

        /// All pages, in reading order.
        pub(crate) static PAGES: [HelpPage; TOPIC_COUNT] = [$(HelpPage {
            name: $name,
            about: $about,
            markdown: compressed_text!($name, ".md"),
            html: compressed_text!($name, ".html"),
            cells: compressed_text!($name, ".txt"),
        }),+];
    };
}

topics! {
    "install": "packages, containers, Kubernetes, starting and stopping, upgrades",
    "api": "the HTTP API: requests, status codes and limits",
    "recipes": "locks, counters and watches with curl or BusyBox",
    "clients": "a client for Python and one for Node.js",
    "commands": "using keva in a shell",
    "programs": "keys as variables, files and lists of servers for your programs",
    "services": "systemd units: a floating address, one active service, a nightly job",
    "members": "adding and removing nodes; a router as tiebreaker; a lost majority",
    "disks": "slow, full, damaged or lost disks; backups",
    "security": "secrets, tokens and certificates",
    "tools": "using Keva with Terraform, OpenTofu, Prometheus and Caddy",
    "patroni": "PostgreSQL that survives the loss of a host",
    "figures": "measured speed, pauses and memory use",
}

fn find(name: &str) -> Option<&'static HelpPage> {
    PAGES.iter().find(|page| page.name == name)
}

/// A topic as Markdown.
#[must_use]
pub fn text(topic: &str) -> Option<&'static str> {
    Some(find(topic)?.markdown.get())
}

/// A topic as an HTML `article`.
#[must_use]
pub fn html(topic: &str) -> Option<&'static str> {
    Some(find(topic)?.html.get())
}

/// The topics with their descriptions, one per line.
#[must_use]
pub fn list() -> String {
    PAGES.iter().map(|HelpPage { name, about, .. }| format!("  {name:<10}{about}\n")).collect()
}

/// A topic for a terminal with this many columns (0 if unknown), using 40 to 100 of them. Lines of code are
/// left for the terminal to wrap, so that a copied command is still one line.
#[must_use]
pub fn for_terminal(topic: &str, columns: usize) -> Option<String> {
    let text = find(topic)?.cells.get();
    let columns = if columns == 0 { 80 } else { columns.clamp(40, 100) };
    let lines = text.trim_end_matches('\n').lines();
    let rows: Vec<Vec<&str>> = lines.map(|line| line.split('\t').collect()).collect();

    let tables = rows.chunk_by(|row, next| row.len() == next.len());
    Some(tables.map(|table| lay_out(table, columns)).collect())
}

/// Aligns rows in columns, two spaces apart, and wraps their cells. The last part of a row, after its last
/// tab, is not a cell and is copied as it is.
fn lay_out(rows: &[Vec<&str>], columns: usize) -> String {
    let widths = column_widths(rows, columns);
    let mut out = String::new();
    for row in rows {
        write_row(row, &widths, &mut out);
    }
    out
}

/// The width of each column of a table. The widest columns are narrowed until the table fits the terminal.
fn column_widths(rows: &[Vec<&str>], columns: usize) -> Vec<usize> {
    let widest = |column: usize| rows.iter().map(|row| display_width(row[column])).fold(1, usize::max);
    let cell_count = rows[0].len() - 1;
    let mut widths: Vec<usize> = (0..cell_count).map(widest).collect();

    let gaps = GAP * cell_count.saturating_sub(1);
    while widths.iter().sum::<usize>() + gaps > columns {
        let largest = widths.iter_mut().max().expect("the sum is not 0");
        *largest -= 1;
    }
    widths
}

/// Writes one row, in as many lines as its tallest cell needs.
fn write_row(row: &[&str], widths: &[usize], out: &mut String) {
    let mut cells = Vec::new();
    for (cell, width) in row.iter().zip(widths) {
        let options = Options::new(*width).word_splitter(WordSplitter::NoHyphenation);
        cells.push(wrap(cell, options));
    }
    let height = cells.iter().map(Vec::len).fold(1, usize::max);
    let rest = row[widths.len()];

    for number in 0..height {
        let mut line = String::new();
        for (cell, width) in cells.iter().zip(widths) {
            let part = cell.get(number).map_or("", |part| part);
            let padding = width + GAP - display_width(part);
            line += part;
            line += &" ".repeat(padding);
        }

        out.push_str(line.trim_end());
        out.push_str(rest);
        out.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a line of the terminal text is a line of code in the Markdown.
    fn is_code(line: &str, markdown: &str) -> bool {
        let mut code = markdown.split("```").skip(1).step_by(2).flat_map(|block| block.lines().skip(1));
        code.any(|code_line| code_line.split_whitespace().eq(line.split_whitespace()))
    }

    /// The texts between each `start` and the next `end`.
    fn between<'a>(text: &'a str, start: &'a str, end: char) -> impl Iterator<Item = &'a str> {
        text.split(start).skip(1).map(move |rest| rest.split(end).next().unwrap())
    }

    #[test]
    fn compression_keeps_each_page() {
        for Topic { name, markdown, .. } in &TOPICS {
            assert_eq!(text(name), Some(*markdown), "{name}");
        }
    }

    #[test]
    fn terminal_text_fits_and_has_no_markdown_marks() {
        for Topic { name, markdown, .. } in &TOPICS {
            for (columns, width) in [(0, 80), (1, 40), (60, 60), (100, 100), (250, 100)] {
                let text = for_terminal(name, columns).unwrap();
                assert_eq!(text.matches("\x1b[1m").count(), text.matches("\x1b[0m").count(), "{name}");
                for line in text.lines().filter(|line| !is_code(line, markdown)) {
                    assert!(display_width(line) <= width, "{name}, {columns} columns: {line}");
                    let has_mark =
                        ["`", "**", "](", "|--", "## ", "\t"].iter().any(|mark| line.contains(mark));
                    assert!(!has_mark, "{name}: {line}");
                }
            }
        }

        assert_eq!(for_terminal("other", 80), None);
        assert_eq!(html("other"), None);
    }

    #[test]
    fn terminal_text_has_every_word_and_every_line_of_code() {
        for Topic { name, markdown, .. } in &TOPICS {
            let text = for_terminal(name, 100).unwrap();
            let words = markdown.lines().filter(|line| !line.contains("```")).flat_map(str::split_whitespace);
            for word in words.filter(|word| word.chars().all(char::is_alphabetic)) {
                assert!(text.contains(word), "{name}: {word}");
            }
            for line in markdown.lines().filter(|line| line.starts_with("$ ") && !line.contains('\t')) {
                assert!(text.contains(&format!("  {line}\n")), "{name}: {line}");
            }
        }
    }

    #[test]
    fn the_widest_column_of_a_table_wraps() {
        let rows = [vec!["200", "done", ""], vec!["504", "the outcome is not known", ""]];
        assert_eq!(lay_out(&rows, 20), "200  done\n504  the outcome is\n     not known\n");
    }

    #[test]
    fn every_link_and_every_entry_of_the_contents_has_a_target() {
        for Topic { name, .. } in &TOPICS {
            let page = html(name).unwrap();
            assert_eq!(page.matches("<li><a href=\"#").count() > 0, page.contains("<h2"), "{name}");
            for link in between(page, "href=\"", '"').filter(|link| !link.starts_with("https://")) {
                let (path, anchor) = link.split_once('#').unwrap_or((link, "help"));
                let target =
                    if path.is_empty() { Some(page) } else { path.strip_prefix("/help/").and_then(html) };
                let count = target.map(|page| page.matches(&format!(" id=\"{anchor}\"")).count());
                assert_eq!(count, Some(1), "{name}: {link}");
            }
        }
    }

    #[test]
    fn text_does_not_become_markup() {
        let tags = "article nav h1 h2 h3 h4 p a ul ol li pre code em strong table thead tbody tr th td";
        for Topic { name, about, markdown, .. } in &TOPICS {
            assert!(!about.contains(['<', '&']), "{name}: descriptions are put into HTML as they are");
            let page = html(name).unwrap();
            for tag in between(page, "<", '>') {
                let tag = tag.trim_start_matches('/').split(' ').next().unwrap();
                assert!(tags.split(' ').any(|known| known == tag), "{name}: <{tag}>");
            }
            assert_eq!(page.matches("&lt;").count(), markdown.matches('<').count(), "{name}");
        }
    }
}
