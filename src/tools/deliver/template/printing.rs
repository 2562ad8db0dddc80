//! Which values a template may print.

use minijinja::value::ValueKind;
use minijinja::{AutoEscape, Error, ErrorKind, Output, State, Value};

/// What a printed value may have besides ASCII letters and digits: enough for addresses, names and paths.
const PLAIN_PUNCTUATION: &str = "._:/@[]-";

/// The separators that a template may print without `safe`. A value that equals one passes too, because the engine
/// cannot tell the template's own strings from values.
pub(super) const COMMAS: [&str; 2] = [",", ", "];

/// Why a template refuses to print a value. A variant holds the value only so that the message can name its key.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unprintable {
    #[error(
        "a printed value has other characters than letters, digits and {PLAIN_PUNCTUATION}; correct the key, \
         or add | tojson in JSON and YAML, or | urlencode in a URL. For the template's own text, add | safe. With \
         a value, that means that every writer of the keys may put any text into this file"
    )]
    NotPlain(String),
    #[error("a printed value ends with a newline, as most files do; add | trim")]
    FinalLineEnd(String),
    #[error("a printed value is not UTF-8 text; correct the key, or skip it in the template")]
    NotText(String),
    #[error("a value is not JSON; correct the key, or give a default, as in from_json({{}})")]
    NotJson(String),
    #[error("a list or a map cannot be printed; print its items in a for loop, or add | tojson")]
    Collection,
    #[error("autoescape is not supported; remove it, and add | safe to the values that need it")]
    OtherEscaping,
}

impl From<Unprintable> for Error {
    fn from(reason: Unprintable) -> Error {
        Error::from(ErrorKind::InvalidOperation).with_source(reason)
    }
}

pub(super) fn print_value(
    output: &mut Output<'_>,
    state: &mut State<'_, '_>,
    value: &Value,
) -> Result<(), Error> {
    if !matches!(state.auto_escape(), AutoEscape::Custom(_)) {
        return Err(Unprintable::OtherEscaping.into());
    }

    let text = text_of(value)?;
    // This character stands for bytes that are not UTF-8. With `safe`, the file would get a damaged value.
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err(Unprintable::NotText(text).into());
    }
    if value.is_safe() || is_plain(&text) {
        return Ok(output.write_str(&text)?);
    }
    if is_plain(text.trim_end_matches(['\r', '\n'])) {
        return Err(Unprintable::FinalLineEnd(text).into());
    }
    Err(Unprintable::NotPlain(text).into())
}

/// Like [`print_value`], but also prints a text that is one of the [`COMMAS`].
pub(super) fn print_value_or_comma(
    output: &mut Output<'_>,
    state: &mut State<'_, '_>,
    value: &Value,
) -> Result<(), Error> {
    match value.as_str() {
        Some(text) if COMMAS.contains(&text) => Ok(output.write_str(text)?),
        _ => print_value(output, state, value),
    }
}

pub(super) fn text_of(value: &Value) -> Result<String, Unprintable> {
    if matches!(value.kind(), ValueKind::Seq | ValueKind::Map | ValueKind::Iterable) {
        return Err(Unprintable::Collection);
    }
    Ok(value.to_string())
}

fn is_plain(text: &str) -> bool {
    text.chars().all(|character| character.is_ascii_alphanumeric() || PLAIN_PUNCTUATION.contains(character))
}

pub(super) fn unprintable(error: &Error) -> Option<&Unprintable> {
    std::error::Error::source(error)?.downcast_ref()
}
