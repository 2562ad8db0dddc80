//! Query parameters. Unknown ones are refused: a misspelled condition must not make a write unconditional.

use std::borrow::Cow;

use crate::common::config::units;
use crate::common::limits::{
    PAGE_KEYS_DEFAULT, PAGE_KEYS_MAX, REQUEST_TIMEOUT_MS_MAX, TTL_MS_MAX, WAIT_MS_MAX,
};
use crate::node::api::request::target::{percent_decode, shortened};
use crate::node::http::problem::Problem;
use crate::node::kv::command::Ttl;
use crate::node::replica::io::Consistency;

/// The parameters of one request: names and values.
#[derive(Debug)]
pub(crate) struct Query<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> Query<'a> {
    /// Parses the text after the question mark. `known` lists the allowed names.
    ///
    /// # Errors
    /// A parameter is not in `known`, is given twice or is wrongly encoded.
    #[inline]
    pub(crate) fn parse(text: &'a str, known: &[&str]) -> Result<Query<'a>, Problem> {
        if text.is_empty() { Ok(Query(Vec::new())) } else { Query::parse_pairs(text, known) }
    }

    fn parse_pairs(text: &'a str, known: &[&str]) -> Result<Query<'a>, Problem> {
        let mut query = Query(Vec::new());
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(name, "the name of a query parameter")?;
            if !known.contains(&name.as_ref()) {
                let known = known.join(", ");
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

    /// The value of a parameter. It is empty if only the name was given.
    #[must_use]
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_ref())
    }

    /// Whether the client asks for one page of a listing, and so expects that more may follow. An empty `after` counts,
    /// because a loop sends that for its first page.
    pub(crate) fn is_paged(&self) -> bool {
        self.get("limit").is_some() || self.get("after").is_some()
    }

    /// Whether a flag is given: without a value, or as `true` or `1`, because some clients leave out an empty parameter.
    ///
    /// # Errors
    /// The flag has another value.
    #[inline]
    pub(crate) fn flag(&self, name: &str) -> Result<bool, Problem> {
        match self.get(name) {
            None => Ok(false),
            Some("" | "true" | "1") => Ok(true),
            Some(_) => Err(bad_flag(name)),
        }
    }

    /// Refuses the parameters `others`, which mean nothing together with the parameter `name`.
    ///
    /// # Errors
    /// One of them is given.
    pub(crate) fn refuse_with(&self, name: &str, others: &[&str]) -> Result<(), Problem> {
        match others.iter().find(|other| self.get(other).is_some()) {
            Some(other) => {
                Err(bad_parameter(format!("{other} cannot be used with {name}; leave one of them out")))
            }
            None => Ok(()),
        }
    }

    /// Refuses the parameters `others`, which mean something only with the parameter `name`.
    ///
    /// # Errors
    /// One of them is given.
    pub(crate) fn refuse_without(&self, name: &str, others: &[&str]) -> Result<(), Problem> {
        match others.iter().find(|other| self.get(other).is_some()) {
            Some(other) => {
                let detail =
                    format!("unknown query parameter \"{other}\" for this request; it needs ?{name}");
                Err(Problem::bad_request("unknown-parameter", detail))
            }
            None => Ok(()),
        }
    }

    /// `timeout` in milliseconds, `None` when it is not given.
    ///
    /// # Errors
    /// It is not a duration or out of bounds.
    pub(crate) fn timeout_ms(&self) -> Result<Option<u64>, Problem> {
        self.duration_ms("timeout", "5s", REQUEST_TIMEOUT_MS_MAX)
    }

    /// `wait` in milliseconds, `None` when it is not given.
    ///
    /// # Errors
    /// It is not a duration or out of bounds.
    pub(crate) fn wait_ms(&self) -> Result<Option<u64>, Problem> {
        self.duration_ms("wait", "30s", WAIT_MS_MAX)
    }

    #[inline]
    fn duration_ms(&self, name: &str, example: &str, ms_max: u64) -> Result<Option<u64>, Problem> {
        let Some(text) = self.get(name) else { return Ok(None) };
        bounded_duration_ms(text, name, example, ms_max).map(Some)
    }

    /// `limit`: the most items on a page.
    ///
    /// # Errors
    /// It is not a number or out of bounds.
    pub(crate) fn limit(&self) -> Result<usize, Problem> {
        let Some(text) = self.get("limit") else { return Ok(PAGE_KEYS_DEFAULT) };
        if let Ok(limit) = text.parse::<usize>()
            && (1..=PAGE_KEYS_MAX).contains(&limit)
        {
            return Ok(limit);
        }

        let text = shortened(text);
        Err(bad_parameter(format!(
            "limit must be a number from 1 to {PAGE_KEYS_MAX}, not \"{text}\"; get the next page with after, \
             or all keys of a listing with limit=all"
        )))
    }

    /// The value of the parameter `consistency`.
    ///
    /// # Errors
    /// The value is neither `linearizable` nor `stale`.
    pub(crate) fn consistency(&self) -> Result<Consistency, Problem> {
        match self.get("consistency") {
            None | Some("linearizable") => Ok(Consistency::Linearizable),
            Some("stale") => Ok(Consistency::Stale),
            Some(other) => {
                let other = shortened(other);
                Err(bad_parameter(format!("consistency must be linearizable or stale, not \"{other}\"")))
            }
        }
    }

    /// `ttl` in milliseconds, `None` when it is not given.
    ///
    /// # Errors
    /// It is not a duration or out of bounds.
    pub(crate) fn ttl_ms(&self) -> Result<Option<u64>, Problem> {
        let Some(text) = self.get("ttl") else { return Ok(None) };
        match parse_ttl_ms(text) {
            Some(ttl_ms) => Ok(Some(ttl_ms)),
            None if text == KEEP_TTL => Err(bad_parameter(
                "a renewal, a lock that waits and a slot cannot keep a time to live; give one, like ttl=30s",
            )),
            None => Err(bad_parameter(bad_ttl("ttl", text))),
        }
    }

    /// `ttl` of a put, an add or an append, which may also be `keep`.
    ///
    /// # Errors
    /// As [`Query::ttl_ms`].
    pub(crate) fn ttl(&self) -> Result<Ttl, Problem> {
        if self.get("ttl") == Some(KEEP_TTL) {
            return Ok(Ttl::Keep);
        }
        self.ttl_ms().map(Ttl::from)
    }
}

/// The value `text` of the parameter `name`, from 1 to `ms_max`.
fn bounded_duration_ms(text: &str, name: &str, example: &str, ms_max: u64) -> Result<u64, Problem> {
    if let Some(duration_ms) = parse_duration_ms(text)
        && (1..=ms_max).contains(&duration_ms)
    {
        return Ok(duration_ms);
    }

    let max = ms_max / 60_000;
    Err(bad_parameter(format!(
        "{name} must be like 500ms, {example} or 2m, from 1ms to {max}m, not \"{text}\""
    )))
}

#[cold]
fn bad_flag(name: &str) -> Problem {
    bad_parameter(format!(
        "the query parameter {name} is a flag; write ?{name} or ?{name}=true, or leave it out"
    ))
}

/// The word in place of a time to live with which a write keeps the one that its key has.
pub(crate) const KEEP_TTL: &str = "keep";

/// A time to live in milliseconds: 1 to [`TTL_MS_MAX`].
#[must_use]
pub(crate) fn parse_ttl_ms(text: &str) -> Option<u64> {
    parse_duration_ms(text).filter(|ms| (1..=TTL_MS_MAX).contains(ms))
}

/// The error message for an invalid time to live. `name` is the parameter or field that had it.
#[must_use]
pub(crate) fn bad_ttl(name: &str, text: &str) -> String {
    let max = TTL_MS_MAX / (24 * 3600 * 1000);
    let text = shortened(text);
    format!(
        "{name} must be like 500ms, 30s, 5m, 12h or 7d, from 1ms to {max}d, not \"{text}\"; omit it for a \
         permanent key"
    )
}

/// A 400 about a parameter's value.
pub(crate) fn bad_parameter(detail: impl Into<Cow<'static, str>>) -> Problem {
    Problem::bad_request("bad-parameter", detail)
}

/// Decodes a query component. A plus is a space, as in web forms and most clients (WHATWG URL,
/// application/x-www-form-urlencoded). A literal plus is `%2B`.
fn decode<'a>(text: &'a str, what: &str) -> Result<Cow<'a, str>, Problem> {
    if !text.contains('+') {
        return percent_decode(text, what);
    }
    let with_spaces = text.replace('+', " ");
    let decoded = percent_decode(&with_spaces, what)?;
    Ok(Cow::Owned(decoded.into_owned()))
}

/// Parses a duration. Unlike in keva.toml, it needs a unit and may have no spaces.
fn parse_duration_ms(text: &str) -> Option<u64> {
    let is_one_word = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'.');
    let lacks_unit = text.ends_with(|last: char| last.is_ascii_digit());
    if !is_one_word || lacks_unit {
        return None;
    }
    units::parse_duration_ms(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_one_word_with_a_unit() {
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
            "1m30",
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

    #[test]
    fn invalid_ttls_are_refused() {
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
        const KNOWN: &[&str] = &["timeout", "delete"];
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
