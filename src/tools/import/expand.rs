//! `--expand`: replaces `${NAME}` with the value from an earlier line. The environment is never read, so no
//! secret of the importing host gets into a key.

use std::collections::BTreeMap;

use crate::tools::import::entry::{Doubt, Entry};

/// The most bytes that expanding `${NAME}` references may insert into one file. Without a limit, each line could
/// multiply the length of the one before.
const INSERTED_BYTES_MAX: usize = 64 << 20;
/// The maximum length of a `${...}` reference. This also bounds the depth of defaults within defaults.
const REFERENCE_BYTES_MAX: usize = 1024;

/// The syntax of the names in `${...}` references.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Names {
    /// Names as in a shell: a dash ends the name, and begins a default value.
    OfShell,
    /// Names as in Java properties, which may have dots and dashes. A dash begins a default value only after a name
    /// without lowercase letters, as in `${PORT-80}`.
    OfJava,
}

/// Replaces references such as `${NAME}` with the values that earlier lines of the file have defined.
pub(super) struct Expander {
    is_on: bool,
    names: Names,
    values: BTreeMap<String, String>,
    inserted_bytes: usize,
}

/// A value that is being built, with its references to variables replaced where possible.
#[derive(Default)]
pub(super) struct Expanded {
    pub(super) text: String,
    /// Whether the value still has something that a shell would replace.
    pub(super) has_substitution: bool,
    /// Whether the value had something like `${client-id}`, which was read as a name and a default.
    pub(super) may_have_cut_name: bool,
}

impl Expanded {
    /// Turns the value into the entry for `key`. `doubt` is a warning about the syntax of the line. A warning about a
    /// name that may have been cut at a dash replaces it, because that matters more.
    pub(super) fn into_entry(self, key: String, mut doubt: Option<Doubt>) -> Entry {
        let Expanded { text, has_substitution, may_have_cut_name } = self;
        if may_have_cut_name {
            doubt = Some(Doubt::DashInReference);
        }
        Entry { key, value: text.into_bytes(), has_substitution, doubt, ..Entry::default() }
    }
}

/// The end of an error message that begins with "the value of NAME".
type Problem = &'static str;

impl Expander {
    pub(super) fn new(is_on: bool, names: Names) -> Expander {
        Expander { is_on, names, values: BTreeMap::new(), inserted_bytes: 0 }
    }

    pub(super) fn define(&mut self, name: &str, value: &str) {
        if self.is_on {
            self.values.insert(name.to_owned(), value.to_owned());
        }
    }

    /// Appends `text` to `out`, and with `--expand` replaces its references to variables. What cannot be replaced stays
    /// as it is written.
    pub(super) fn append(&mut self, text: &str, out: &mut Expanded) -> Result<(), Problem> {
        let mut rest = text;
        while let Some(position) = rest.find(['$', '`']) {
            out.text += &rest[..position];
            rest = &rest[position..];

            // Shells escape with a backslash, and Docker Compose with a second dollar sign.
            let is_escaped = text[..text.len() - rest.len()].ends_with(['\\', '$']);
            if self.is_on
                && !is_escaped
                && let Some((reference, after)) = split_reference(rest)
            {
                let is_replaced = self.replace(reference, out)?;
                if is_replaced {
                    rest = after;
                    continue;
                }
            }
            out.has_substitution |= is_substitution(rest);
            out.text += &rest[..1];
            rest = &rest[1..];
        }
        out.text += rest;
        Ok(())
    }

    /// Appends the value of `reference` to `out`, and returns whether there was one. `reference` is `NAME`,
    /// `NAME:-default`, or `NAME-default`.
    fn replace(&mut self, reference: &str, out: &mut Expanded) -> Result<bool, Problem> {
        let (name, operator) = self.split_operator(reference);
        let default = operator.strip_prefix(":-").or(operator.strip_prefix('-'));
        if !operator.is_empty() && default.is_none() {
            return Ok(false);
        }
        if operator.starts_with('-') && (self.names == Names::OfJava || !is_variable(name)) {
            out.may_have_cut_name = true;
        }

        if let Some(value) = self.values.get(name)
            && !(value.is_empty() && operator.starts_with(':'))
        {
            self.inserted_bytes += value.len();
            if self.inserted_bytes > INSERTED_BYTES_MAX {
                return Err(
                    "grows too long when its variables are replaced; import the file without --expand",
                );
            }
            out.text += value;
            return Ok(true);
        }

        let Some(default) = default else { return Ok(false) };
        self.append(default, out)?;
        Ok(true)
    }

    /// Splits a reference such as `NAME:-default` into the name and what follows it.
    fn split_operator<'a>(&self, reference: &'a str) -> (&'a str, &'a str) {
        if self.values.contains_key(reference) {
            return (reference, "");
        }
        let (name, operator) = split_name(reference);
        if self.names == Names::OfShell || (is_variable(name) && operator.starts_with('-')) {
            return (name, operator);
        }
        reference.split_at(reference.find(':').unwrap_or(reference.len()))
    }
}

/// Splits a leading `$NAME` or `${...}` off `text`. Returns the name or the content of the braces, and the rest.
fn split_reference(text: &str) -> Option<(&str, &str)> {
    let Some(inside) = text.strip_prefix("${") else { return text.strip_prefix('$').map(split_name) };
    let mut depth = 0;
    for (position, byte) in inside.bytes().enumerate().take(REFERENCE_BYTES_MAX) {
        match byte {
            b'}' if depth == 0 => return Some((&inside[..position], &inside[position + 1..])),
            b'}' => depth -= 1,
            b'{' => depth += 1,
            _ => {}
        }
    }
    None
}

/// Whether the name looks like that of a shell variable, because it has no lowercase letters.
fn is_variable(name: &str) -> bool {
    !name.contains(|character: char| character.is_ascii_lowercase())
}

fn split_name(text: &str) -> (&str, &str) {
    let end = text.find(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// Whether a shell would replace the beginning of `text`.
fn is_substitution(text: &str) -> bool {
    match text.as_bytes() {
        [b'$', next, ..] => next.is_ascii_alphabetic() || b"_{(".contains(next),
        [b'`', ..] => true,
        _ => false,
    }
}
