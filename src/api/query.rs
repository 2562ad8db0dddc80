//! Query parameters. Every one must be known: a misspelled condition must not become an unconditional write.

use std::borrow::Cow;

use crate::api::target::percent_decode;
use crate::config::units;
use crate::http::problem::Problem;
use crate::limits::{REQUEST_TIMEOUT_MS_MAX, TTL_MS_MAX, WAIT_MS_MAX};
use crate::replica::io::Consistency;

/// The parameters of one request: names and values.
#[derive(Debug)]
pub struct Query<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> Query<'a> {
    /// Takes the text behind the question mark apart. `known`: the names that there are, with commas between them.
    ///
    /// # Errors
    /// A parameter is not in `known`, is given twice or is wrongly encoded.
    pub fn parse(text: &'a str, known: &str) -> Result<Query<'a>, Problem> {
        let mut query = Query(Vec::new());
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(name, "the name of a query parameter")?;
            if !known.split(", ").any(|known| known == name) {
                let name = shortened(&name);
                let detail = format!("unknown query parameter \"{name}\"; known for this request: {known}");
                return Err(Problem::bad_request("unknown-parameter", detail));
            }
            let value = decode(value, "the value of a query parameter")?;
            if query.get(&name).is_some() {
                return Err(bad_parameter(format!("the query parameter {name} is given more than once")));
            }
            query.0.push((name, value));
        }
        Ok(query)
    }

    /// The value of a parameter; empty when only the name was given. Whatever is not known here is not given.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_ref())
    }

    /// Whether a parameter without a value is there.
    ///
    /// # Errors
    /// It has a value.
    pub fn flag(&self, name: &str) -> Result<bool, Problem> {
        match self.get(name) {
            None => Ok(false),
            Some("") => Ok(true),
            Some(_) => {
                Err(bad_parameter(format!("the query parameter {name} takes no value; write just ?{name}")))
            }
        }
    }

    /// `timeout` in milliseconds, `None` when it is not given.
    ///
    /// # Errors
    /// It is not a duration or out of bounds.
    pub fn timeout_ms(&self) -> Result<Option<u64>, Problem> {
        self.patience_ms("timeout", "5s", REQUEST_TIMEOUT_MS_MAX)
    }

    /// `wait` in milliseconds, `None` when it is not given.
    ///
    /// # Errors
    /// It is not a duration or out of bounds.
    pub fn wait_ms(&self) -> Result<Option<u64>, Problem> {
        self.patience_ms("wait", "30s", WAIT_MS_MAX)
    }

    fn patience_ms(&self, name: &str, example: &str, ms_max: u64) -> Result<Option<u64>, Problem> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let millis = parse_duration_ms(text).filter(|ms| (1..=ms_max).contains(ms));
        millis.map(Some).ok_or_else(|| {
            let most = ms_max / 60_000;
            bad_parameter(format!(
                "{name} must be like 500ms, {example} or 2m, from 1ms to {most}m, not \"{text}\""
            ))
        })
    }

    /// `consistency`.
    ///
    /// # Errors
    /// It is not one that there is.
    pub fn consistency(&self) -> Result<Consistency, Problem> {
        match self.get("consistency") {
            None | Some("linearizable") => Ok(Consistency::Linearizable),
            Some("stale") => Ok(Consistency::Stale),
            Some(other) => Err(bad_parameter(format!(
                "consistency must be linearizable or stale, not \"{}\"",
                shortened(other)
            ))),
        }
    }

    /// `ttl` in milliseconds, `None` when it is not given.
    ///
    /// # Errors
    /// It is not a duration or out of bounds.
    pub fn ttl_ms(&self) -> Result<Option<u64>, Problem> {
        let Some(text) = self.get("ttl") else { return Ok(None) };
        parse_ttl_ms(text).map(Some).ok_or_else(|| bad_parameter(bad_ttl("ttl", text)))
    }
}

/// A time to live in milliseconds: 1 to [`TTL_MS_MAX`].
#[must_use]
pub fn parse_ttl_ms(text: &str) -> Option<u64> {
    parse_duration_ms(text).filter(|ms| (1..=TTL_MS_MAX).contains(ms))
}

/// What to say about a time to live that is none; `name` is what the request calls it.
#[must_use]
pub fn bad_ttl(name: &str, text: &str) -> String {
    let most = TTL_MS_MAX / (24 * 3600 * 1000);
    format!(
        "{name} must be like 500ms, 30s, 5m, 12h or 7d, from 1ms to {most}d, not \"{}\"; leave it out for a key \
         that is to stay",
        shortened(text)
    )
}

/// A 400 about a parameter's value.
pub fn bad_parameter(detail: impl Into<Cow<'static, str>>) -> Problem {
    Problem::bad_request("bad-parameter", detail)
}

/// In a query, a plus is a space: so say forms of web pages, and with them most clients (WHATWG URL,
/// application/x-www-form-urlencoded). A plus itself is `%2B`.
fn decode<'a>(text: &'a str, what: &str) -> Result<Cow<'a, str>, Problem> {
    if !text.contains('+') {
        return percent_decode(text, what);
    }
    percent_decode(&text.replace('+', " "), what).map(|text| Cow::Owned(text.into_owned()))
}

/// The beginning of a text of the client's, for a message.
#[must_use]
pub fn shortened(text: &str) -> String {
    const CHARS_MAX: usize = 80;
    let mut result: String = text.chars().take(CHARS_MAX).collect();
    if result.len() < text.len() {
        result.push_str("...");
    }
    result
}

/// A whole number with its unit: `ms`, `s`, `m`, `h` or `d`. Unlike in files for people, nothing else is understood.
fn parse_duration_ms(text: &str) -> Option<u64> {
    let is_strict = text.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && !text.ends_with(|last: char| last.is_ascii_digit());
    units::parse_duration_ms(text).ok().filter(|_| is_strict)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        assert_eq!(parse_duration_ms("500ms"), Some(500));
        assert_eq!(parse_duration_ms("5s"), Some(5_000));
        assert_eq!(parse_duration_ms("2m"), Some(120_000));
        assert_eq!(parse_duration_ms("12h"), Some(43_200_000));
        assert_eq!(parse_duration_ms("7d"), Some(604_800_000));
        for bad in [
            "",
            "5",
            "s",
            "-5s",
            "+5s",
            "1.5s",
            "5 s",
            "5w",
            "5S",
            "5D",
            "99999999999999999999s",
            "307445734561826m",
        ] {
            assert_eq!(parse_duration_ms(bad), None, "{bad}");
        }
    }

    /// Zero, negative, too long, overflowing and malformed lives are refused.
    #[test]
    fn lives() {
        for (text, ms) in [("1ms", 1), ("30s", 30_000), ("3650d", TTL_MS_MAX), ("007s", 7_000)] {
            assert_eq!(parse_ttl_ms(text), Some(ms), "{text}");
        }
        for bad in ["", "0s", "0ms", "-1s", "3651d", "87601h", "30", "213503982335d", "1e3s", "1s "] {
            assert_eq!(parse_ttl_ms(bad), None, "{bad}");
        }
        assert!(bad_ttl("ttl", &"9".repeat(1_000)).len() < 300);
    }

    #[test]
    fn parameters_are_known_given_once_and_decoded() {
        const KNOWN: &str = "timeout, delete";
        let query = Query::parse("&&timeout=5%73&delete&", KNOWN).unwrap();
        assert_eq!(query.timeout_ms(), Ok(Some(5_000)));
        assert_eq!(query.flag("delete"), Ok(true));
        assert_eq!(Query::parse("", KNOWN).unwrap().timeout_ms(), Ok(None));
        let error = Query::parse("ttl=30s", KNOWN).unwrap_err();
        assert_eq!(error.detail, "unknown query parameter \"ttl\"; known for this request: timeout, delete");
        for bad in ["timeout=1s&timeout=1s", "t%", "timeout=%zz", "Timeout=1s", "timeout+=1s", "=", "=1"] {
            assert!(Query::parse(bad, KNOWN).is_err(), "{bad}");
        }
        for bad in ["timeout", "timeout=0s", "timeout=6m", "timeout=5"] {
            assert!(Query::parse(bad, KNOWN).unwrap().timeout_ms().is_err(), "{bad}");
        }
        assert!(Query::parse("delete=0", KNOWN).unwrap().flag("delete").is_err());
    }
}
