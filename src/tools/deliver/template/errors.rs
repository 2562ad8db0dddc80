//! The messages for a template that fails. They quote its expressions, but no value and none of its other text.

use minijinja::{Error, ErrorKind};

use crate::common::util::text::for_terminal;
use crate::tools::deliver::prefix::Entry;
use crate::tools::deliver::template::printing::{Unprintable, unprintable};
use crate::tools::terminal::table::quoted;

/// The longest template tag that an error message quotes.
const TAG_BYTES_MAX: usize = 200;
const UNDEFINED_ADVICE: &str =
    "write keys.NAME or keys['NAME'] without the prefix, and create that key or add | default(...)";

/// The message for an error during rendering: that of [`describe`], with the failed tag and the key, if they are known.
pub(super) fn describe_rendering(shown: &str, source: &str, error: &Error, entries: &[Entry<'_>]) -> String {
    let mut message = describe(shown, error);
    if let Some(key) = refused_key(error, entries) {
        message += &format!(" (the key is {})", quoted(key));
    }
    if let Some(tag) = failed_tag(source, error) {
        let words: Vec<&str> = tag.split_whitespace().collect();
        message += &format!("; in {}", for_terminal(&words.join(" ")));
    }
    message
}

/// The `{{ }}` or `{% %}` around the error.
fn failed_tag<'a>(source: &'a str, error: &Error) -> Option<&'a str> {
    let range = error.range()?;
    let before = source.get(..range.start)?;
    let start = before.rfind("{{").max(before.rfind("{%"))?;
    // The range of a statement may include its body, so this takes the first end.
    let after = &source[range.start..];
    let end = range.start + [after.find("}}"), after.find("%}")].into_iter().flatten().min()? + "}}".len();
    if end - start <= TAG_BYTES_MAX { Some(&source[start..end]) } else { None }
}

/// Finds the key whose value the template has refused to print or parse. Returns `None` if the template had changed the
/// value, or its JSON field, before that.
fn refused_key<'a>(error: &Error, entries: &[Entry<'a>]) -> Option<&'a str> {
    let (Unprintable::NotPlain(text)
    | Unprintable::FinalLineEnd(text)
    | Unprintable::NotText(text)
    | Unprintable::NotJson(text)) = unprintable(error)?
    else {
        return None;
    };
    let find = |wanted: &dyn Fn(&str) -> bool| {
        entries.iter().find(|entry| wanted(&String::from_utf8_lossy(entry.value)))
    };
    let as_json = serde_json::to_string(text).expect("text is JSON");
    let entry = find(&|value| value == text).or_else(|| find(&|value| value.contains(&as_json)))?;
    Some(entry.key)
}

/// The message for an error of the template engine. It begins with the template's path, `shown`, and the line.
pub(super) fn describe(shown: &str, error: &Error) -> String {
    let problem = for_terminal(&describe_problem(error));
    match error.line() {
        Some(line) => format!("{shown}:{line}: {problem}"),
        None => format!("{shown}: {problem}"),
    }
}

fn describe_problem(error: &Error) -> String {
    if let Some(reason) = unprintable(error) {
        return reason.to_string();
    }

    let kind = error.kind();
    let Some(detail) = error.detail() else { return describe_kind(kind) };
    match kind {
        ErrorKind::UndefinedError => {
            format!("a name or a key is undefined ({detail}); {UNDEFINED_ADVICE}")
        }
        ErrorKind::OutOfFuel => describe_kind(kind),
        ErrorKind::SyntaxError if detail.starts_with("unknown statement") => {
            format!(
                "{detail}; use for, if, set, with, filter or raw: a template has no macros and reads no files"
            )
        }
        ErrorKind::UnknownMethod => format!("{detail}; use a filter, such as keys | items"),
        // The engine quotes the numbers, which may come from values.
        _ if detail.starts_with("unable to calculate") => {
            String::from("a calculation overflows or divides by zero; correct the template or the keys")
        }
        _ => format!("{kind}: {detail}; correct the template or the keys: see keva help apps 'Templates'"),
    }
}

fn describe_kind(kind: ErrorKind) -> String {
    match kind {
        ErrorKind::UndefinedError => format!("a name or a key is undefined; {UNDEFINED_ADVICE}"),
        ErrorKind::OutOfFuel => String::from(
            "the template takes too many steps or too much memory; shorten its loops, or use a prefix with \
             fewer keys",
        ),
        _ => format!("{kind}; correct the template"),
    }
}
