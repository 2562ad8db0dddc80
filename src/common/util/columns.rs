//! Aligned columns and colours. `tabwriter` does not fit: it would take a tab or a line feed in a key for a border.

use clap::builder::styling::Style;

pub(crate) const BOLD: Style = Style::new().bold();
pub(crate) const PLAIN: Style = Style::new();

/// The number of spaces between two columns.
const GAP: usize = 2;

pub(crate) fn painted(text: &str, style: Style, has_colours: bool) -> String {
    if has_colours { format!("{style}{text}{style:#}") } else { text.to_owned() }
}

/// Aligns the rows in columns.
pub(crate) fn aligned<const N: usize>(rows: &[[String; N]]) -> String {
    align(rows, |cell| (cell, PLAIN), false)
}

/// Like [`aligned`], for cells that each have a style.
pub(crate) fn aligned_with_styles<const N: usize>(
    rows: &[[(String, Style); N]],
    has_colours: bool,
) -> String {
    align(rows, |(cell, style)| (cell, *style), has_colours)
}

fn align<Cell, const N: usize>(
    rows: &[[Cell; N]],
    text_and_style: impl Fn(&Cell) -> (&str, Style),
    has_colours: bool,
) -> String {
    let mut widths = [0; N];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            let (content, _) = text_and_style(cell);
            *width = content.chars().count().max(*width);
        }
    }

    let blanks = " ".repeat(widths.iter().max().unwrap_or(&0) + GAP);
    let mut text = String::new();
    let mut line = String::new();
    for row in rows {
        line.clear();
        for (cell, width) in row.iter().zip(widths) {
            let (content, style) = text_and_style(cell);
            if has_colours {
                line += &painted(content, style, true);
            } else {
                line += content;
            }
            line += &blanks[content.chars().count()..width + GAP];
        }
        text += line.trim_end();
        text.push('\n');
    }
    text
}
