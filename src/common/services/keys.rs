//! The names below `_services/`, and the parser of their values.

use crate::common::config::units::parse_duration_ms;
use crate::common::services::facts::{Kind, Ping, Record, Report};
use crate::common::util::holder_name::{is_holder_name, is_plain};
use crate::common::util::text::decode;

pub const FOLDER: &str = crate::common::util::status_keys::SERVICES_FOLDER;
/// The name of the key that pauses its service. Its value is the length of the pause, in the form of a ping.
const PAUSE_NAME: &str = ".paused";
/// The maximum number of keys that one request for verdicts reads.
pub(crate) const KEYS_MAX: usize = 1000;
const VALUE_BYTES_MAX: usize = 1024;
pub(crate) const JUDGED_BYTES_MAX: usize = KEYS_MAX * VALUE_BYTES_MAX;
/// The maximum length of the name of a service or a host.
pub(crate) const NAME_LEN_MAX: usize = 64;
pub(crate) const NAME_RULE: &str =
    "the name of a service has 1 to 64 letters, digits, dots, dashes and underscores";

/// The value of a key in the folder of a service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fact {
    Record(Box<Record>),
    Report(Report),
    Ping(Ping),
    Pause { length_s: u64 },
}

#[must_use]
pub(crate) fn is_name(name: &str) -> bool {
    (1..=NAME_LEN_MAX).contains(&name.len()) && name.chars().all(is_plain)
}

#[must_use]
pub fn folder_of(service: &str) -> String {
    format!("{FOLDER}{service}/")
}

pub(crate) fn pause_key(service: &str) -> String {
    folder_of(service) + PAUSE_NAME
}

/// Splits `_services/SERVICE/NAME` into the service and the name. Neither is validated.
#[must_use]
pub(crate) fn split_key(key: &str) -> Option<(&str, &str)> {
    let rest = key.strip_prefix(FOLDER)?;
    Some(rest.split_once('/').unwrap_or((rest, "")))
}

/// Extracts the host from the name of a record (`HOST`) or of a report (`HOST:PID:RANDOM`).
pub(crate) fn host_of(name: &str) -> &str {
    name.split_once(':').map_or(name, |(host, _)| host)
}

impl Fact {
    /// Parses a key and its value. Returns `None` unless they are a valid record, report, ping or pause.
    #[must_use]
    pub fn parse(key: &str, value: &[u8]) -> Option<Fact> {
        let (service, name) = split_key(key)?;
        if value.len() > VALUE_BYTES_MAX || !is_name(service) || !is_name(host_of(name)) {
            return None;
        }

        if is_holder_name(name) {
            parse_report(value).map(Fact::Report)
        } else if !is_name(name) {
            None
        } else if name == PAUSE_NAME {
            parse_ping(value).map(|ping| Fact::Pause { length_s: ping.limit_s })
        } else if value.starts_with(b"{") {
            parse_record(value).map(Fact::Record)
        } else {
            parse_ping(value).map(Fact::Ping)
        }
    }
}

fn parse_report(value: &[u8]) -> Option<Report> {
    let report: Report = serde_json::from_slice(value).ok()?;
    // The node compares this value with a key that the writer may have no right to read. Only the form of a lock value
    // is accepted, so that reports cannot be used to guess a password.
    if report.lock.as_ref().is_some_and(|lock| !is_holder_name(&lock.value)) {
        return None;
    }
    Some(report)
}

fn parse_record(value: &[u8]) -> Option<Box<Record>> {
    let record: Box<Record> = serde_json::from_slice(value).ok()?;
    if record.job.is_some() != (record.kind == Kind::Once) {
        return None;
    }
    Some(record)
}

fn parse_ping(value: &[u8]) -> Option<Ping> {
    let text = decode(value).ok()?;
    let mut words = text.split_whitespace();
    let limit = words.next()?;
    let code = words.next().unwrap_or("0").parse().ok()?;

    // A bare number is more likely an exit code without its limit.
    if words.next().is_some() || !limit.ends_with(char::is_alphabetic) {
        return None;
    }
    Some(Ping { limit_s: parse_duration_ms(limit).ok()? / 1000, code })
}
