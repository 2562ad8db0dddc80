//! Formats text for people: counts, and names that cannot be misread.

/// The cell for a value that is not known, or does not exist.
pub(crate) const UNKNOWN: &str = "-";
/// The maximum number of names in one message.
const NAMES_MAX: usize = 3;

/// Quotes and escapes text that could be misread in a list, or could control the terminal.
pub(crate) fn quoted(text: &str) -> String {
    let is_harmless =
        |character: char| matches!(character, '/' | '.' | '_' | '-' | ':') || character.is_alphanumeric();
    let is_plain = text != UNKNOWN && text.chars().all(is_harmless);
    if is_plain { text.to_owned() } else { format!("{text:?}") }
}

/// A number with its noun: `1 key`, `2 keys`.
pub(crate) fn counted(number: u64, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

/// Counts keys or files for a message, and keeps the names of the first few.
#[derive(Default, Debug)]
pub(crate) struct NameList {
    count: u64,
    first: Vec<String>,
}

impl NameList {
    pub(crate) fn add(&mut self, name: &str) {
        self.count += 1;
        if self.first.len() < NAMES_MAX {
            self.first.push(quoted(name));
        }
    }

    /// Formats the list, as in `5 keys (a, b, c, ...)`. Returns `None` if it is empty.
    pub(crate) fn describe(&self, noun: &str) -> Option<String> {
        if self.count == 0 {
            return None;
        }
        let more = if self.count > self.first.len() as u64 { ", ..." } else { "" };
        Some(format!("{} ({}{more})", counted(self.count, noun), self.first.join(", ")))
    }
}
