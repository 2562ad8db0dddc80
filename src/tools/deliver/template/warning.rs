//! The warnings of a template that has succeeded. They name keys, and never quote a value.

use crate::tools::terminal::table::quoted;

/// A value that probably has not had the effect that its writer meant. A variant holds the name of the key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Warning {
    /// The test `is address` has rejected a `HOST:PORT` in this key, so the file lacks that server.
    SkippedServer(String),
    /// The key's value is not JSON, so `from_json` has used its default.
    InvalidJson(String),
    /// `from_json` has used its default for a text that matches no key: the template built it, or cut it from a value.
    InvalidJsonWithoutKey,
    /// The result would be different without the newline at the end of a one-line value.
    FinalNewline(String),
}

impl Warning {
    /// The message, for the template with this path.
    pub(super) fn message(&self, template: &str) -> String {
        match self {
            Warning::SkippedServer(key) => format!(
                "{template} leaves out the server of {}, because \"is address\" takes only IP:PORT; correct the key, \
                 or add | trim if it ends with a newline",
                quoted(key)
            ),
            Warning::InvalidJson(key) => format!(
                "{template} uses the default of from_json for {}, because its value is not JSON; correct the key, \
                 or skip it in the template",
                quoted(key)
            ),
            Warning::InvalidJsonWithoutKey => format!(
                "{template} uses the default of from_json for a text that is not JSON; check the keys from which \
                 the template makes that text"
            ),
            Warning::FinalNewline(key) => format!(
                "the value of {} ends with a newline, which changes the result of {template}; if that is not intended, \
                 add | trim, or write the key without the newline",
                quoted(key)
            ),
        }
    }
}
