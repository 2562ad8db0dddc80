//! `--since` and `--writer` of `keva history`.
//!
//! The client selects the changes. It reads all pages even for a recent time:
//! they are in the order of revisions, and a leader's clock may have been wrong.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::Client;
use crate::client::history::{Query, Scope};
use crate::common::limits::{KEY_VERSIONS_MAX, KEY_VERSIONS_MAX_BELOW_LEVEL_6};
use crate::common::util::time_text::time_text;
use crate::tools::failure::Failure;
use crate::tools::history::changes::describe_query;
use crate::tools::history::moment::{Moment, parse_time_s};
use crate::tools::mistakes::names::suggestion;
use crate::tools::mistakes::spelling::pattern_advice;
use crate::tools::terminal::table::{counted, quoted};

/// The maximum number of writers that a message lists.
const WRITERS_SHOWN_MAX: usize = 5;

/// Selects changes by `--since` and `--writer`. It also notes signs that the history is incomplete, for later warnings.
pub(super) struct Filter<'a> {
    writer: Option<&'a str>,
    /// The time of `--since`, in seconds since 1970. That second is included.
    since_s: Option<u64>,
    has_seen_older: bool,
    /// The number of changes of each key since `since_s`, by any writer.
    counts: BTreeMap<String, usize>,
    other_writers: BTreeSet<String>,
}

impl<'a> Filter<'a> {
    pub(super) fn new(
        client: &mut Client,
        since: Option<Moment>,
        writer: Option<&'a str>,
    ) -> Result<Filter<'a>, Failure> {
        let since_s = match since {
            Some(moment) => Some(moment.start_s(client)?),
            None => None,
        };
        Ok(Filter {
            writer,
            since_s,
            has_seen_older: false,
            counts: BTreeMap::new(),
            other_writers: BTreeSet::new(),
        })
    }

    pub(super) fn is_set(&self) -> bool {
        self.writer.is_some() || self.since_s.is_some()
    }

    /// Checks a change against `--since` and `--writer`, and returns whether it matches. A change without a time or
    /// without a writer never matches the option that asks for it.
    pub(super) fn accepts(&mut self, key: &str, writer: Option<&str>, written: Option<&str>) -> bool {
        if let Some(since_s) = self.since_s {
            let Some(time_s) = written.and_then(parse_time_s) else { return false };
            if time_s < since_s {
                self.has_seen_older = true;
                return false;
            }
            *self.counts.entry(key.to_owned()).or_default() += 1;
        }

        if self.writer.is_none() || self.writer == writer {
            return true;
        }
        self.other_writers.extend(writer.map(String::from));
        false
    }

    /// The reasons why the history may lack changes after the time of `--since`, as sentences. Call it after the last
    /// page.
    pub(super) fn gaps(&self, client: &mut Client) -> Vec<String> {
        let Some(since_s) = self.since_s else { return Vec::new() };
        let mut gaps = Vec::new();
        if !self.has_seen_older {
            gaps.extend(missing_reach(client, since_s));
        }
        gaps.extend(self.busy_keys(client));
        gaps
    }

    fn busy_keys(&self, client: &mut Client) -> Option<String> {
        self.counts.values().find(|count| **count >= KEY_VERSIONS_MAX_BELOW_LEVEL_6)?;
        let has_level_6 =
            client.call().newest_change(Scope::All).is_ok_and(|newest| newest.extent.lost.is_some());
        let versions_max = if has_level_6 { KEY_VERSIONS_MAX } else { KEY_VERSIONS_MAX_BELOW_LEVEL_6 };
        let mut busy = self.counts.iter().filter(|(_, count)| **count >= versions_max);
        let (first, _) = busy.next()?;
        let others = match busy.count() {
            0 => String::new(),
            count => format!(" and {}", counted(count as u64, "other key")),
        };
        Some(format!(
            "the history keeps only the last {versions_max} changes of a key, so it may lack earlier ones \
             of {}{others}",
            quoted(first)
        ))
    }

    /// The error if no change was accepted.
    pub(super) fn nothing_found(&self, client: &mut Client, query: &Query<'_>) -> Failure {
        let mut text = format!("the history has no change{}", describe_query(query));
        if let Some(writer) = self.writer {
            text += &format!(" by {}", quoted(writer));
        }
        if let Some(since_s) = self.since_s {
            text += &format!(" since {}", time_text(since_s));
        }
        if client.access_path().is_some() {
            text += ", among the keys that this token may write";
        }
        for gap in self.gaps(client) {
            text += &format!("; {gap}");
        }
        if let Scope::Prefix(prefix) = query.scope {
            text += &pattern_advice(prefix);
        }
        Failure::no(text + &self.advice_on_writer())
    }

    fn advice_on_writer(&self) -> String {
        let Some(writer) = self.writer else { return String::new() };
        let known = self.other_writers.iter().map(String::as_str);
        let advice = suggestion(writer, known.clone());
        if !advice.is_empty() || self.other_writers.is_empty() {
            return advice;
        }

        let mut names: Vec<String> = known.take(WRITERS_SHOWN_MAX).map(quoted).collect();
        if self.other_writers.len() > WRITERS_SHOWN_MAX {
            names.push(String::from("and others"));
        }
        format!("; it has changes by {}", names.join(", "))
    }
}

/// Returns a warning unless the history is known to reach back to the time `since_s`.
fn missing_reach(client: &mut Client, since_s: u64) -> Option<String> {
    // A client without a token may be allowed to read the history, but not the status.
    let history = client.call().single_round().cluster().map(|view| view.history);
    let Ok(status) = history else {
        return Some(String::from("the history may not reach back that far"));
    };
    let Some(oldest_s) = status.oldest_written.as_deref().and_then(parse_time_s) else {
        return Some(String::from("the history is empty, or turned off: see keva status"));
    };
    if oldest_s <= since_s {
        return None;
    }
    Some(format!("the history reaches back only to {}", time_text(oldest_s)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_needs_the_writer_and_a_time_from_that_second_on() {
        let mut filter = Filter {
            writer: Some("web"),
            since_s: Some(20),
            has_seen_older: false,
            counts: BTreeMap::new(),
            other_writers: BTreeSet::new(),
        };
        assert!(!filter.accepts("a", Some("web"), None));
        assert!(!filter.accepts("a", None, Some(&time_text(30))));
        assert!(!filter.accepts("a", Some("web2"), Some(&time_text(30))));
        assert!(!filter.has_seen_older);

        // A clock that was behind dates a change before those that precede it.
        let accepted = [30, 19, 20].map(|time_s| filter.accepts("a", Some("web"), Some(&time_text(time_s))));
        assert_eq!(accepted, [true, false, true]);
        assert!(filter.has_seen_older);
    }
}
