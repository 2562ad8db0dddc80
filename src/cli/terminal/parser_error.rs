//! Shows an error of the command line's parser.

/// Joins the message and the tips of a `clap` error into one line. `clap` offers them only as finished text.
pub(crate) fn one_line(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let mut parts = Vec::new();
    for line in text.lines().map(str::trim) {
        if line.starts_with("Usage:") {
            break;
        }
        if line.is_empty() || line.starts_with("For more information") {
            continue;
        }
        let without_label = line.strip_prefix("error: ").or(line.strip_prefix("tip: "));
        parts.push(without_label.unwrap_or(line));
    }
    parts.join("; ").replace(":; ", ": ")
}
