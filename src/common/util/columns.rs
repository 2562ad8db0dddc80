//! Aligned columns and colours. `tabwriter` does not fit: it would take a tab or a line feed in a key for a border.

use clap::builder::styling::Style;

pub(crate) const BOLD: Style = Style::new().bold();
pub(crate) const PLAIN: Style = Style::new();

pub(crate) fn painted(text: &str, style: Style, has_colours: bool) -> String {
    if has_colours { format!("{style}{text}{style:#}") } else { text.to_owned() }
}

/// Aligns the rows in columns.
pub(crate) fn aligned<const N: usize>(rows: &[[String; N]]) -> String {
    let styled: Vec<_> = rows.iter().map(|row| row.clone().map(|cell| (cell, PLAIN))).collect();
    aligned_with_styles(&styled, false)
}

/// Like [`aligned`], for cells that each have a style.
pub(crate) fn aligned_with_styles<const N: usize>(
    rows: &[[(String, Style); N]],
    has_colours: bool,
) -> String {
    let mut widths = [0; N];
    for row in rows {
        for (width, (cell, _)) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }

    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for ((cell, style), width) in row.iter().zip(widths) {
            let padding = width + 2 - cell.chars().count();
            line += &painted(cell, *style, has_colours);
            line += &" ".repeat(padding);
        }
        text += line.trim_end();
        text.push('\n');
    }
    text
}
