//! Words and their stems, as the search and the index compare them.

/// The endings that are removed from a search word, so that "backups" finds "backup", and "deleting" finds "delete".
const ENDINGS: [&str; 5] = ["ing", "ed", "es", "s", "e"];
/// Shortest stem that may remain without an ending. A shorter one would match too many words.
const STEM_BYTES_MIN: usize = 4;

/// The words of a text, in lower case.
pub(super) fn words(text: &str) -> Vec<String> {
    split_words(text).map(str::to_lowercase).collect()
}

pub(super) fn split_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric()).filter(|part| !part.is_empty())
}

/// Whether `word` is `wanted`, or another form of it.
pub(super) fn is_form_of(word: &str, wanted: &str) -> bool {
    if wanted.len() < STEM_BYTES_MIN {
        return word == wanted || word.strip_suffix('s') == Some(wanted);
    }
    word.starts_with(stem(wanted))
}

/// The word without its ending.
pub(super) fn stem(word: &str) -> &str {
    let mut stems = ENDINGS.iter().filter_map(|ending| word.strip_suffix(ending));
    stems.find(|stem| stem.len() >= STEM_BYTES_MIN).unwrap_or(word)
}
