//! Reads a JSON object of settings: `{"db": {"port": 5432}}` gives the key `db/port`.

use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::common::limits::KEY_BYTES_MAX;
use crate::common::util::json_syntax::syntax_advice;
use crate::tools::import::entry::{DEPTH_MAX, Doubt, ENTRIES_MAX, Entry, TOO_DEEP, check_count};
use crate::tools::terminal::table::quoted;

/// The sets of fields that show that a JSON object is not a file of settings. An object with all fields of one row is
/// an export, or the error of a server that was asked for one.
const EXPORT_FIELDS: &[&[&str]] = &[
    &["key", "value"],
    &["key", "value_base64"],
    &["key", "revision"],
    &["key", "mod_revision"],
    &["key", "flags"],
    &["kvs"],
    &["keva_snapshot"],
    &["revision", "keys"],
    &["revision", "count"],
    &["revision", "event"],
    &["status", "detail"],
    &["code", "message"],
    &["errorCode", "message", "index"],
    &["error"],
    &["errors"],
];

/// The fields of a JSON object in their order, even repeated ones. The values stay text, so that `1.10` is not rounded.
struct Fields<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Fields<'de>, D::Error> {
        deserializer.deserialize_map(FieldsVisitor)
    }
}

struct FieldsVisitor;

impl<'de> Visitor<'de> for FieldsVisitor {
    type Value = Fields<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
        let mut fields = Vec::new();
        while let Some(field) = map.next_entry()? {
            if fields.len() <= ENTRIES_MAX {
                fields.push(field);
            }
        }
        Ok(Fields(fields))
    }
}

/// Whether the text begins with an object that does not look like an export.
pub(super) fn is_settings(text: &str) -> bool {
    let mut parser = serde_json::Deserializer::from_str(text);
    let Ok(Fields(fields)) = Fields::deserialize(&mut parser) else { return false };
    !has_export_fields(&Vec::from_iter(fields.iter().map(|(name, _)| name.as_str())))
}

/// Whether an object with these names is taken for an export, unless `--format` says otherwise.
pub(crate) fn has_export_fields(names: &[&str]) -> bool {
    let has = |wanted: &&str| names.iter().any(|name| name.eq_ignore_ascii_case(wanted));
    // This is all that etcd sends if it has no keys, and what is left of a page of Keva without its revision.
    let is_bare_listing = names.iter().all(|name| ["header", "count", "more", "keys", "next"].contains(name));
    is_bare_listing || EXPORT_FIELDS.iter().any(|row| row.iter().all(has))
}

/// Flattens a JSON object of settings into keys, in the order of the file.
pub(super) fn read(text: &str) -> Result<Vec<Entry>, String> {
    let mut entries = Vec::new();
    add_object(text, "", 1, &mut entries)?;
    Ok(entries)
}

fn add_object(text: &str, folder: &str, depth: usize, entries: &mut Vec<Entry>) -> Result<(), String> {
    if depth > DEPTH_MAX || folder.len() > KEY_BYTES_MAX {
        return Err(TOO_DEEP.into());
    }
    let Fields(fields) = serde_json::from_str(text)
        .map_err(|error| format!("{error}{}; it must be one JSON object", syntax_advice(text, &error)))?;
    check_count(fields.len())?;

    for (name, json) in fields {
        let json = json.get();
        let mut entry = Entry { key: format!("{folder}{name}"), ..Entry::default() };
        if json.starts_with('{') {
            add_object(json, &format!("{}/", entry.key), depth + 1, entries)?;
            continue;
        }

        if json.starts_with('"') {
            let value: String = serde_json::from_str(json).map_err(|_| {
                format!(
                    "the value of {} has an incomplete Unicode character; correct its \\u escape",
                    quoted(&entry.key)
                )
            })?;
            entry.value = value.into_bytes();
        } else if json == "null" {
            entry.doubt = Some(Doubt::Null);
        } else {
            // A list may have several lines. Inside a string, a line end is always escaped.
            entry.value = json.split(['\n', '\r']).flat_map(|line| line.trim_ascii().bytes()).collect();
        }
        entries.push(entry);
        check_count(entries.len())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_become_folders_and_other_values_stay_as_written() {
        let text =
            "{\"key\": \"a\\n\", \"header\": {\"v\": 1.10, \"on\": true}, \"list\": [\r\n 1,\n \"b c\"]}";
        assert!(is_settings(text));
        let expected = [("key", "a\n"), ("header/v", "1.10"), ("header/on", "true"), ("list", "[1,\"b c\"]")]
            .map(|(key, value)| Entry { key: key.into(), value: value.into(), ..Entry::default() });
        assert_eq!(read(text), Ok(expected.into()));

        let deep = format!("{}1{}", "{\"a\":".repeat(DEPTH_MAX + 1), "}".repeat(DEPTH_MAX + 1));
        assert!(read(&deep).is_err_and(|problem| problem.contains("too deeply")));
    }

    #[test]
    fn exports_and_errors_are_no_settings() {
        for text in
            [r#"{"header":{"revision":1}}"#, r#"{"Key":"a","Flags":0}"#, r#"{"status":401,"detail":""}"#]
        {
            assert!(!is_settings(text), "{text}");
        }
    }
}
