//! Finds the one-line values whose final newline changes the result of a template.
//!
//! A value from `echo on` is not equal to `'on'`. The engine does not report its comparisons, so the template runs
//! again with trimmed values. If the result differs, a bisection finds the keys.

use std::collections::BTreeSet;

use crate::tools::deliver::prefix::Entry;
use crate::tools::deliver::template::warning::Warning;

/// The most keys that have a warning about a final newline at one time. Finding each takes several runs of the
/// template.
pub(super) const NEWLINE_WARNINGS_MAX: usize = 10;

/// Adds a warning for each key whose final newline changes the template's result. Warnings in `earlier` stay while
/// their values have the newline. `render` returns the result, or `None` if the template fails.
pub(super) fn add_newline_warnings(
    warnings: &mut BTreeSet<Warning>,
    earlier: &BTreeSet<Warning>,
    entries: &[Entry<'_>],
    render: &dyn Fn(&[Entry<'_>]) -> Option<String>,
) {
    // The keys that have a warning are trimmed in every run, so that the search finds only others.
    let mut entries = entries.to_vec();
    let mut suspects = Vec::new();
    let mut count_max = NEWLINE_WARNINGS_MAX;
    for (position, entry) in entries.iter_mut().enumerate() {
        let Some(line) = without_final_newline(entry.value) else { continue };
        let warning = Warning::FinalNewline(entry.key.to_owned());
        if earlier.contains(&warning) {
            warnings.insert(warning);
            count_max = count_max.saturating_sub(1);
            entry.value = line;
        } else if warnings.contains(&Warning::SkippedServer(entry.key.to_owned())) {
            entry.value = line;
        } else {
            suspects.push((position, line));
        }
    }

    let render_trimmed = |count: usize| {
        let mut trimmed = entries.clone();
        for &(position, line) in &suspects[..count] {
            trimmed[position].value = line;
        }
        render(&trimmed)
    };
    for suspect in find_causes(suspects.len(), count_max, &render_trimmed) {
        let (position, _) = suspects[suspect];
        warnings.insert(Warning::FinalNewline(entries[position].key.to_owned()));
    }
}

/// Strips the final newline from a one-line value. Returns `None` if the value has several lines, or no final newline.
fn without_final_newline(value: &[u8]) -> Option<&[u8]> {
    let line = value.strip_suffix(b"\n")?;
    if line.contains(&b'\n') {
        return None;
    }
    Some(line.strip_suffix(b"\r").unwrap_or(line))
}

/// Finds by bisection up to `count_max` values whose final newline changes the result, and returns their indexes.
/// `suspects` is the number of candidates, and `render_trimmed(n)` renders with the first `n` of them trimmed.
fn find_causes(
    suspects: usize,
    count_max: usize,
    render_trimmed: &dyn Fn(usize) -> Option<String>,
) -> Vec<usize> {
    let mut causes = Vec::new();
    if suspects == 0 || count_max == 0 {
        return causes;
    }

    let all_trimmed = render_trimmed(suspects);
    let mut same: usize = 0;
    while same < suspects && causes.len() < count_max {
        let result = render_trimmed(same);
        if result == all_trimmed {
            break;
        }
        let mut different = suspects;
        // Often every suspect is a cause, so the next one is tried first.
        let mut middle = same + 1;
        while same + 1 < different {
            if render_trimmed(middle) == result {
                same = middle;
            } else {
                different = middle;
            }
            middle = same.midpoint(different);
        }
        causes.push(same);
        same = different;
    }
    causes
}
