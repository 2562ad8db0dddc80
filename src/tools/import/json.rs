//! Reads the JSON that Keva, Consul and etcd print.
//!
//! ```text
//! Keva    {"key":"a","revision":7,"size":1,"value":"1"}           a line for each key; value or value_base64
//! Consul  [{"key":"a","flags":0,"value":"MQ=="}]                  the value is base64
//! etcd    {"kvs":[{"key":"YQ==","mod_revision":7,"value":"MQ=="}]}  key and value are base64
//! ```
//!
//! The fields of each object show where it comes from. So the layout does not matter: a file may have passed
//! through `jq`, or consist of several exports.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::de::value::MapAccessDeserializer;
use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::client::value_json::decode_value;
use crate::common::content_type::is_storable;
use crate::common::limits::CONTENT_TYPE_BYTES_MAX;
use crate::common::util::json_syntax::syntax_advice;
use crate::tools::import::entry::{Completeness, ENTRIES_MAX, Entry, Expiry, check_count};
use crate::tools::terminal::table::{counted, quoted};

/// The flags by which `consul lock` and Consul's client library mark a lock and a semaphore. An export does
/// not show the session itself.
const CONSUL_LOCK_FLAGS: [u64; 2] = [0x2ddc_cbc0_58a5_0c18, 0xe0f6_9a2b_aa41_4de0];

const EXPECTED: &str = "the output of keva get --prefix, consul kv export or etcdctl get -w json, or \
                        one JSON object of settings (--format json); convert INI or TOML to JSON";

/// The program that has exported a JSON object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Exporter {
    Keva,
    Consul,
    Etcd,
}

/// Any JSON object in an export of Keva, Consul or etcd, with the fields of all three. Names in upper case are those of
/// Consul's HTTP API.
#[derive(Deserialize)]
#[serde(expecting = "an object with a key and a value")]
struct ObjectJson {
    #[serde(alias = "Key")]
    key: Option<String>,
    #[serde(alias = "Value")]
    value: Option<String>,

    // A key of Keva.
    value_base64: Option<String>,
    revision: Option<IgnoredAny>,
    ttl: Option<u64>,
    content_type: Option<String>,
    // A key of Consul.
    #[serde(alias = "Flags")]
    flags: Option<serde_json::Number>,
    #[serde(rename = "Session")]
    session: Option<String>,
    // A key of etcd.
    mod_revision: Option<IgnoredAny>,
    lease: Option<serde_json::Value>,

    // A reply of etcd.
    header: Option<IgnoredAny>,
    kvs: Option<Document>,
    more: Option<bool>,
    // A page of Keva, the last line of its stream, and the first line of a backup.
    keys: Option<serde_json::Value>,
    next: Option<IgnoredAny>,
    count: Option<serde_json::Value>,
    prefix: Option<serde_json::Value>,
    keva_snapshot: Option<IgnoredAny>,
    // A line of `keva watch`.
    event: Option<IgnoredAny>,
}

/// An object, or an array of objects. Of an array that is too long, only the beginning is kept.
#[derive(Default)]
struct Document(Vec<ObjectJson>);

impl Document {
    fn into_objects(self) -> Result<Vec<ObjectJson>, String> {
        check_count(self.0.len())?;
        Ok(self.0)
    }
}

impl<'de> Deserialize<'de> for Document {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Document, D::Error> {
        deserializer.deserialize_any(DocumentVisitor).map(Document)
    }
}

struct DocumentVisitor;

impl<'de> Visitor<'de> for DocumentVisitor {
    type Value = Vec<ObjectJson>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Vec<ObjectJson>, A::Error> {
        Ok(vec![ObjectJson::deserialize(MapAccessDeserializer::new(map))?])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Vec<ObjectJson>, A::Error> {
        let mut objects = Vec::new();
        while let Some(object) = sequence.next_element()? {
            if objects.len() <= ENTRIES_MAX {
                objects.push(object);
            }
        }
        Ok(objects)
    }
}

/// Finds out whether an export is complete. An array of Consul and a reply of etcd end with a bracket. Keys in lines of
/// their own need a closing count, and so do all keys of Keva, because `jq` puts even a part of them into an array.
#[derive(Default)]
struct CompletenessCheck {
    /// The number of keys since the last closing count that need one.
    unconfirmed: u64,
    has_wrong_count: bool,
    prefixes: Vec<String>,
}

impl CompletenessCheck {
    fn add(&mut self, object: &ObjectJson, source: Option<Exporter>, is_in_array: bool) {
        if object.key.is_some() {
            if !is_in_array || source.or(object.source()) == Some(Exporter::Keva) {
                self.unconfirmed += 1;
            }
        } else if let Some(count) = object.closing_count() {
            self.has_wrong_count |= count != self.unconfirmed;
            self.unconfirmed = 0;
            self.prefixes.extend(object.prefix.as_ref().and_then(|prefix| prefix.as_str()).map(String::from));
        }
    }

    fn finish(self) -> Completeness {
        if self.unconfirmed > 0 || self.has_wrong_count {
            return Completeness::Unproven;
        }
        Completeness::Proven(self.prefixes)
    }
}

/// Parses a JSON export, and returns its keys in order, and whether they are complete. `source` is the program that
/// `--format` names, if any. An error names the line or the key.
pub(super) fn read(text: &str, source: Option<Exporter>) -> Result<(Vec<Entry>, Completeness), String> {
    if text.trim().is_empty() {
        return Ok((Vec::new(), Completeness::Unproven));
    }
    let mut entries = Vec::new();
    let mut check = CompletenessCheck::default();
    let mut documents = serde_json::Deserializer::from_str(text).into_iter::<Document>();
    loop {
        let start = documents.byte_offset();
        let Some(document) = documents.next() else { return Ok((entries, check.finish())) };
        let objects = document.map_err(|error| describe_syntax(text, &error))?.into_objects()?;

        let is_one_object = text[start..].trim_start().starts_with('{');
        for object in objects {
            check.add(&object, source, !is_one_object);
            let added = object.add_to(&mut entries, source);
            added.map_err(|problem| if is_one_object { at_line(text, start, &problem) } else { problem })?;
        }
    }
}

fn describe_syntax(text: &str, error: &serde_json::Error) -> String {
    if error.is_eof() {
        return format!("it ends in the middle of line {}; export the keys again", error.line());
    }
    match syntax_advice(text, error) {
        "" => format!("{error}; it must be {EXPECTED}"),
        advice => format!("{error}{advice}"),
    }
}

/// Prefixes `problem` with the line number of the object after the offset `start`. An object at the very beginning gets
/// none: it may hold the whole export in one line, so the number would be useless.
fn at_line(text: &str, start: usize, problem: &str) -> String {
    let before = &text[..text.len() - text[start..].trim_start().len()];
    if before.is_empty() {
        return problem.to_owned();
    }
    format!("line {}: {problem}", before.matches('\n').count() + 1)
}

impl ObjectJson {
    /// Adds the key that this object is, or the keys that it holds.
    fn add_to(mut self, entries: &mut Vec<Entry>, source: Option<Exporter>) -> Result<(), String> {
        if self.event.is_some() {
            return Err(
                "it has the changes that keva watch prints; export the keys with keva get --prefix".into()
            );
        }
        if let Some(key) = self.key.take() {
            let entry = match source.or(self.source()) {
                Some(Exporter::Keva) => self.of_keva(key),
                Some(Exporter::Consul) => self.of_consul(key),
                Some(Exporter::Etcd) => self.of_etcd(&key),
                None => Err(format!(
                    "the value of {} may be text or base64; add --format keva for text, --format consul for \
                     base64, --format etcd if the key is base64 too, or --format json for settings",
                    quoted(&key)
                )),
            };
            entries.push(entry?);
            return check_count(entries.len());
        }

        let (objects, source) = self.into_listing(entries.len())?;
        objects.into_iter().try_for_each(|object| object.add_to(entries, Some(source)))
    }

    /// The number of keys that this object confirms, if it is the last line of an export from Keva.
    fn closing_count(&self) -> Option<u64> {
        self.revision.as_ref()?;
        self.count.as_ref()?.as_u64()
    }

    fn source(&self) -> Option<Exporter> {
        if self.flags.is_some() {
            Some(Exporter::Consul)
        } else if self.mod_revision.is_some() {
            Some(Exporter::Etcd)
        } else if self.revision.is_some() || self.value_base64.is_some() {
            Some(Exporter::Keva)
        } else {
            None
        }
    }

    /// Unpacks an object that is a listing and not a single key. Returns the objects of its keys, and the program that
    /// wrote it. `read_count` is the number of keys that came before it.
    fn into_listing(self, read_count: usize) -> Result<(Vec<ObjectJson>, Exporter), String> {
        if self.keva_snapshot.is_some() {
            return Err("it is a backup; use keva restore".into());
        }
        if self.more == Some(true) {
            return Err("it has only a part of etcd's keys; export them without --limit".into());
        }
        if self.next.is_some() {
            return Err("it is only one page of the keys; export them with keva get --prefix".into());
        }

        // Without keys, etcd omits the list.
        if self.kvs.is_some() || self.header.is_some() {
            return Ok((self.kvs.unwrap_or_default().into_objects()?, Exporter::Etcd));
        }
        if let Some(keys) = self.keys {
            let objects =
                serde_json::from_value(keys).map_err(|error| format!("{error}; it must be {EXPECTED}"))?;
            return Ok((objects, Exporter::Keva));
        }
        match self.count.and_then(|count| count.as_u64()) {
            Some(count) if count > read_count as u64 => Err(format!(
                "it announces {}, but has {read_count}; export them again",
                counted(count, "key")
            )),
            Some(_) if self.revision.is_some() => Ok((Vec::new(), Exporter::Keva)),
            _ => Err(format!("an object has no field \"key\"; it must be {EXPECTED}")),
        }
    }

    fn of_keva(self, key: String) -> Result<Entry, String> {
        let value = decode_value(self.value, self.value_base64).map_err(|_| not_base64(&key))?;
        let Some(value) = value else {
            let advice = "export the keys with keva get --prefix";
            return Err(format!("{} needs either value or value_base64; {advice}", quoted(&key)));
        };

        let content_type = self.content_type;
        if content_type.as_ref().is_some_and(|name| !is_storable(name.as_bytes())) {
            return Err(format!(
                "the content_type of {} must be 1 to {CONTENT_TYPE_BYTES_MAX} visible ASCII characters",
                quoted(&key)
            ));
        }

        let expiry = self.ttl.map_or(Expiry::Never, Expiry::After);
        Ok(Entry { key, value, content_type, is_from_keva: true, expiry, ..Entry::default() })
    }

    /// Decodes the base64 value of a key from Consul or etcd. Both may omit an empty value.
    fn foreign_value(&self, key: &str) -> Result<Vec<u8>, String> {
        if self.value_base64.is_some() {
            return Err(format!(
                "{} has value_base64, which only Keva writes; use --format keva",
                quoted(key)
            ));
        }
        BASE64.decode(self.value.as_deref().unwrap_or_default()).map_err(|_| not_base64(key))
    }

    fn of_consul(self, key: String) -> Result<Entry, String> {
        let value = self.foreign_value(&key)?;

        // Some versions of jq round large numbers, so the flags are compared with that precision.
        let flags = self.flags.and_then(|flags| flags.as_f64()).unwrap_or_default();
        let is_lock = CONSUL_LOCK_FLAGS.iter().any(|lock| (*lock as f64).to_bits() == flags.to_bits());
        let has_session = self.session.is_some_and(|session| !session.is_empty());
        let expiry = if is_lock || has_session { Expiry::Leased } else { Expiry::Never };
        Ok(Entry { key, value, expiry, has_flags: flags > 0.0 && !is_lock, ..Entry::default() })
    }

    fn of_etcd(self, encoded_key: &str) -> Result<Entry, String> {
        let Ok(bytes) = BASE64.decode(encoded_key) else {
            return Err(format!("the key {} is not base64, as etcd writes it", quoted(encoded_key)));
        };
        let key = String::from_utf8(bytes).map_err(|error| {
            format!(
                "the key \"{}\" is not UTF-8, which Keva's keys are; rename it, or delete the object with \
                 \"key\":\"{encoded_key}\" from the file",
                error.as_bytes().escape_ascii()
            )
        })?;

        let value = self.foreign_value(&key)?;
        // The lease 0 means none. etcd's HTTP gateway writes numbers as text.
        let has_lease = self.lease.is_some_and(|lease| lease != 0 && lease != "0");
        let expiry = if has_lease { Expiry::Leased } else { Expiry::Never };
        Ok(Entry { key, value, expiry, ..Entry::default() })
    }
}

fn not_base64(key: &str) -> String {
    format!("the value of {} is not valid base64; export the keys again", quoted(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys of a file, without the mark of their source.
    fn read(text: &str, source: Option<Exporter>) -> Result<Vec<Entry>, String> {
        let (entries, _) = super::read(text, source)?;
        Ok(entries.into_iter().map(|entry| Entry { is_from_keva: false, ..entry }).collect())
    }

    fn entry(key: &str, value: &[u8]) -> Entry {
        Entry { key: key.into(), value: value.into(), ..Entry::default() }
    }

    #[test]
    fn each_program_and_each_layout_gives_the_same_keys() {
        let keva = [r#"{"key":"a/","revision":2,"value":""}"#, r#"{"key":"b","value_base64":"/wA="}"#];
        let consul = [r#"{"key":"a/","flags":0,"value":""}"#, r#"{"key":"b","flags":0,"value":"/wA="}"#];
        let api = [r#"{"Key":"a/","Flags":0,"Value":null}"#, r#"{"Key":"b","Flags":0,"Value":"/wA="}"#];
        let etcd =
            [r#"{"key":"YS8=","mod_revision":2}"#, r#"{"key":"Yg==","mod_revision":"3","value":"/wA="}"#];

        let mut texts = vec![
            format!("{}\n{{\"revision\":3,\"count\":2}}\n", keva.join("\n")),
            format!(r#"{{"revision":3,"keys":[{}],"next":null}}"#, keva.join(",")),
            format!(r#"{{"header":{{}},"kvs":[{}],"count":2}} {{"header":{{}}}}"#, etcd.join(",")),
        ];
        for [first, second] in [keva, consul, api, etcd] {
            texts.extend([format!("{first}\r\n\n{second}"), format!("[\n\t{first},\n\t{second}\n]\n")]);
            texts.push(format!("[{first}]\n[]\n[{second}]"));
        }
        for text in texts {
            assert_eq!(read(&text, None), Ok(vec![entry("a/", b""), entry("b", b"\xff\0")]), "{text}");
        }
    }

    #[test]
    fn only_a_closing_count_or_a_bracket_proves_that_an_export_is_complete() {
        let keva = r#"{"key":"a/b","revision":1,"value":"1"}"#;
        let count = r#"{"count":1,"prefix":"a/","revision":3}"#;
        let consul = r#"{"key":"a","flags":0,"value":""}"#;
        let rows = [
            (format!("{keva}{count}"), Completeness::Proven(vec!["a/".into()])),
            (format!("[{consul}]"), Completeness::Proven(Vec::new())),
            (r#"{"header":{},"kvs":[{"key":"YQ=="}],"count":1}"#.into(), Completeness::Proven(Vec::new())),
            (String::new(), Completeness::Unproven),
            (keva.into(), Completeness::Unproven),
            (consul.into(), Completeness::Unproven),
            (format!("[{keva}]"), Completeness::Unproven),
            (format!("{keva}{count}{keva}"), Completeness::Unproven),
            (format!("{keva}{keva}{count}"), Completeness::Unproven),
            (format!("{keva}{count}{count}"), Completeness::Unproven),
        ];
        for (text, expected) in rows {
            assert_eq!(super::read(&text, None).expect("an export").1, expected, "{text}");
        }
    }

    #[test]
    fn an_object_without_a_sign_of_its_source_is_not_guessed() {
        let text = r#"[{"key":"YWJj","value":"YWJj"}]"#;
        assert!(read(text, None).is_err_and(|problem| problem.contains("YWJj may be text or base64")));
        assert_eq!(read(text, Some(Exporter::Keva)), Ok(vec![entry("YWJj", b"YWJj")]));
        assert_eq!(read(text, Some(Exporter::Consul)), Ok(vec![entry("YWJj", b"abc")]));
        assert_eq!(read(text, Some(Exporter::Etcd)), Ok(vec![entry("abc", b"abc")]));
    }

    #[test]
    fn leases_sessions_and_flags_are_noticed() {
        let rows = [
            (r#""revision":1,"ttl":9"#, Expiry::After(9), false),
            (r#""mod_revision":1,"lease":7587818290816322434"#, Expiry::Leased, false),
            (r#""mod_revision":"1","lease":"7""#, Expiry::Leased, false),
            (r#""mod_revision":1,"lease":0"#, Expiry::Never, false),
            (r#""mod_revision":"1","lease":"0""#, Expiry::Never, false),
            (r#""Flags":0,"Session":"""#, Expiry::Never, false),
            (r#""flags":42"#, Expiry::Never, true),
            (r#""flags":3304740253564472344"#, Expiry::Leased, false),
            (r#""flags":3304740253564472300"#, Expiry::Leased, false),
            (r#""flags":16210313421097356768"#, Expiry::Leased, false),
            (r#""Flags":0,"Session":"id""#, Expiry::Leased, false),
        ];
        for (fields, expiry, has_flags) in rows {
            let entries = read(&format!(r#"{{"key":"YQ==","value":"",{fields}}}"#), None).expect("a key");
            assert_eq!((entries[0].expiry, entries[0].has_flags), (expiry, has_flags), "{fields}");
        }
    }

    #[test]
    fn a_bad_file_is_refused_with_the_line_or_the_key() {
        let good = r#"{"key":"a","revision":1,"value":"1"}"#;
        let rows = [
            (r#"{"key":"b","revision":1,"size":1}"#, "line 3: b needs either value or value_base64"),
            (r#"{"key":"b","value_base64":"*"}"#, "line 3: the value of b is not valid base64"),
            (r#"{"key":"b","value_base64":"","content_type":""}"#, "line 3: the content_type of b must be"),
            (r#"[{"key":"b","flags":0,"value":"text!"}]"#, "the value of b is not valid base64"),
            (r#"{"key":"b","revision":1,"val"#, "it ends in the middle of line 3"),
            (r#"{"key":"b","value":5}"#, "expected a string at line 3"),
            ("Error: no leader", "at line 3"),
            (r#"{"b":"c"}"#, "line 3: an object has no field \"key\""),
            (r#"{"revision":3,"count":2}"#, "it announces 2 keys, but has 1"),
            (r#"{"revision":3,"keys":[],"next":"b"}"#, "only one page"),
            (r#"{"keva_snapshot":1,"revision":3,"keys":0}"#, "use keva restore"),
            (r#"{"event":"put","key":"b","revision":3,"value":""}"#, "keva watch"),
            (r#"{"kvs":[],"more":true}"#, "without --limit"),
            (r#"{"kvs":[{"key":"Yf8="}]}"#, r#"the key "a\xff" is not UTF-8"#),
            (r#"{"kvs":[{"key":"a/b"}]}"#, "the key a/b is not base64"),
        ];
        for (bad, reason) in rows {
            let problem = read(&format!("{good}\n\n{bad}"), None).expect_err(bad);
            assert!(problem.contains(reason), "{bad}: {problem}");
        }
    }

    #[test]
    fn a_binary_value_of_keva_is_not_emptied_by_another_format() {
        for source in [Exporter::Consul, Exporter::Etcd] {
            let result = read(r#"{"key":"YQ==","value_base64":"/wA="}"#, Some(source));
            assert!(result.is_err_and(|problem| problem.contains("use --format keva")), "{source:?}");
        }
    }

    #[test]
    fn the_number_of_keys_is_limited() {
        let is_too_many = |problem: String| problem.contains("more than 1000000 keys");
        let array = format!("[{}{{}}]", "{},".repeat(ENTRIES_MAX));
        assert!(read(&array, None).is_err_and(is_too_many));

        let line: ObjectJson = serde_json::from_str(r#"{"key":"a","flags":0}"#).expect("a key");
        assert!(line.add_to(&mut vec![Entry::default(); ENTRIES_MAX], None).is_err_and(is_too_many));
    }
}
