//! Fits plain text to the width of a terminal. See `to_cells` in `src/build` for the form of that text.

use textwrap::core::display_width;
use textwrap::{Options, WordSplitter, wrap};

/// Spaces between two columns of a table.
const GAP: usize = 2;

/// Lays text out for a terminal with this many columns: see [`for_terminal`](super::for_terminal).
pub(super) fn fit(cells: &str, columns: usize) -> String {
    let columns = if columns == 0 { 80 } else { columns.clamp(40, 100) };
    let lines = cells.trim_end_matches('\n').lines();
    let rows: Vec<Vec<&str>> = lines.map(|line| line.split('\t').collect()).collect();

    let tables = rows.chunk_by(|row, next| row.len() == next.len());
    tables.map(|table| lay_out(table, columns)).collect()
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

    #[test]
    fn the_widest_column_of_a_table_wraps() {
        let rows = [vec!["200", "done", ""], vec!["504", "the outcome is not known", ""]];
        assert_eq!(lay_out(&rows, 20), "200  done\n504  the outcome is\n     not known\n");
    }
}
