//! The values for which `from_json` has used its default. A record with a typo must not vanish without a warning.

use std::collections::BTreeSet;

use minijinja::State;

use crate::tools::deliver::prefix::Entry;
use crate::tools::deliver::template::warning::Warning;

/// The trimmed texts that `from_json` could not parse. The size of the keys and the work limit, `FUEL`, bound them.
#[derive(Default)]
struct InvalidTexts(BTreeSet<String>);

/// Records a text that is not JSON, for a warning. An empty text is ignored: it holds no data, and often stands for a
/// missing key.
pub(super) fn note_invalid_json(state: &mut State<'_, '_>, text: &str) {
    let text = text.trim();
    if !text.is_empty() {
        state.get_or_insert_extension_with(InvalidTexts::default).0.insert(text.to_owned());
    }
}

/// Returns a warning for each key whose value, or a line of it, `from_json` could not parse. One more warning covers
/// all invalid texts that match no key.
pub(super) fn json_warnings(state: &State<'_, '_>, entries: &[Entry<'_>]) -> BTreeSet<Warning> {
    let mut warnings = BTreeSet::new();
    let Some(InvalidTexts(invalid)) = state.get_extension() else { return warnings };
    let mut found = BTreeSet::new();
    for entry in entries {
        let value = String::from_utf8_lossy(entry.value);
        for part in value.lines().chain([&*value]) {
            if let Some(text) = invalid.get(part.trim()) {
                found.insert(text);
                warnings.insert(Warning::InvalidJson(entry.key.to_owned()));
            }
        }
    }
    if found.len() < invalid.len() {
        warnings.insert(Warning::InvalidJsonWithoutKey);
    }
    warnings
}
