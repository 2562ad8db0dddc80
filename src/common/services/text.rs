//! Verdicts in words, as a table, and for Prometheus.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::common::config::units::rough_duration;
use crate::common::services::facts::{Reason, Record, is_ahead};
use crate::common::services::keys::folder_of;
use crate::common::services::overview::{
    HostState, HostVerdict, Overview, ServicePause, ServiceState, ShownEnd,
};
use crate::common::services::ranks::Rank;
use crate::common::services::reasons::describe;
use crate::common::util::columns::aligned;
use crate::common::util::time_text::time_text;

const COLUMNS: [&str; 7] = ["SERVICE", "STATE", "SURVIVES", "KIND", "HOST", "NOW", "LAST END"];
const NO_SERVICES: &str =
    "no service has reported; add --service NAME to a unit or job, and --write _services/NAME/ to its token";
/// The maximum number of characters of a key that a message shows.
const SHOWN_LEN_MAX: usize = 200;

impl Overview {
    /// Formats the verdicts as the table of `keva services`. Without services, the text is empty.
    #[must_use]
    pub fn table(&self) -> String {
        if self.services.is_empty() {
            return String::new();
        }

        let mut rows = vec![COLUMNS.map(String::from)];
        for service in &self.services {
            let survives = if service.survives { "yes" } else { "no" };
            let kind = match service.kind {
                Some(kind) => word(kind),
                None if service.hosts.is_empty() => String::new(),
                None => String::from("ping"),
            };
            let mut first_cells =
                Some([service.name.clone(), word(service.state), survives.to_owned(), kind]);
            let mut add_row = |[host, now, summary]: [String; 3]| {
                let [name, state, survives, kind] = first_cells.take().unwrap_or_default();
                rows.push([name, state, survives, kind, host, now, summary]);
            };
            if let Some(pause) = &service.pause {
                add_row([String::new(), String::new(), pause.to_string()]);
            } else if service.hosts.is_empty() {
                add_row(Default::default());
            }
            for host in &service.hosts {
                let mut now = word(host.state);
                if !host.rank.is_ordinary() {
                    now += &format!(" ({})", word(host.rank));
                }
                add_row([host.name.clone(), now, host.summary.clone()]);
            }
        }
        aligned(&rows)
    }

    /// Lists the reasons why the overview is not `ok`. Services that are `unknown` for the same cause share one line.
    #[must_use]
    pub fn problem_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.services.is_empty() {
            lines.push(NO_SERVICES.to_owned());
        }
        let mut unknown_by_cause: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        let mut others = Vec::new();
        for service in self.services.iter().filter(|service| service.pause.is_none()) {
            for problem in &service.problems {
                if problem.state == ServiceState::Unknown {
                    unknown_by_cause.entry(&problem.text).or_default().push(&service.name);
                } else {
                    others.push(format!("{}: {}", service.name, problem.text));
                }
            }
        }
        for (cause, names) in unknown_by_cause {
            lines.push(format!("{}: {cause}", names.join(", ")));
        }
        lines.extend(others);
        lines
    }

    /// Formats the verdicts as Prometheus metrics. Each state, including `ok`, has its own series. So an alert on the
    /// `ok` series keeps firing when a service goes from one bad state to another.
    #[must_use]
    pub fn metrics(&self) -> String {
        let count = gauge_head("keva_services", "Services in this answer.");
        let mut states = gauge_head("keva_service_state", "1 for the state that the service is in.");
        let mut survivals =
            gauge_head("keva_service_survives", "1 if the service would survive the loss of its host.");
        for service in &self.services {
            let name = service.name.replace('\\', "\\\\").replace('"', "\\\"");
            for state in ServiceState::ALL {
                let value = u8::from(state == service.state);
                states +=
                    &format!("keva_service_state{{service=\"{name}\",state=\"{}\"}} {value}\n", word(state));
            }
            survivals +=
                &format!("keva_service_survives{{service=\"{name}\"}} {}\n", u8::from(service.survives));
        }
        format!("{count}keva_services {}\n{states}{survivals}", self.services.len())
    }
}

impl fmt::Display for ServicePause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "paused by {} until {}", self.by, self.until)
    }
}

fn gauge_head(name: &str, help: &str) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} gauge\n")
}

/// The name of a state, as JSON has it.
fn word(state: impl Serialize) -> String {
    serde_json::json!(state).as_str().expect("a state has no fields").to_owned()
}

impl HostVerdict {
    pub(super) fn new(name: &str, state: HostState, since: Option<u64>) -> HostVerdict {
        HostVerdict {
            name: name.to_owned(),
            state,
            since: since.map(time_text),
            last_end: None,
            summary: String::new(),
            limit_seconds: None,
            rank: Rank::Ordinary,
            drained_since: None,
        }
    }

    pub(super) fn with_past(mut self, record: &Record, now: u64) -> HostVerdict {
        self.rank = Rank::of(&record.marks, None, false);
        self.drained_since = record.marks.drained_at.map(time_text);
        if let Some(end) = &record.last_end {
            if let Some(began_at) = end.began_at
                && !is_ahead(began_at, now)
            {
                self.summary = format!("in the last {}: ", rough_time(now.saturating_sub(began_at)));
            }
            self = self.with_end(end.reason, end.at, end.ran_s, now);
        }
        if record.job.as_ref().is_some_and(|job| !job.is_restored) && self.state == HostState::Gone {
            self.add_remark("has missed a call");
        }
        if record.lacks_program() {
            self.add_remark("no program at its last call");
        }
        self
    }

    pub(super) fn add_remark(&mut self, remark: &str) {
        if !self.summary.is_empty() {
            self.summary += "; ";
        }
        self.summary += remark;
    }

    pub(super) fn with_end(
        mut self,
        reason: Reason,
        at: Option<u64>,
        ran_s: Option<u64>,
        now: u64,
    ) -> HostVerdict {
        if let Some(at) = at
            && !is_ahead(at, now)
        {
            self.summary = format!("{} ago: ", rough_time(now.saturating_sub(at)));
        }
        self.summary += &describe(reason);
        if let (Reason::Exited { .. }, Some(ran_s)) = (reason, ran_s) {
            self.summary += &format!(", after {}", rough_time(ran_s));
        }
        self.last_end = Some(ShownEnd { reason, time: at.map(time_text), seconds: ran_s });
        self
    }
}

pub(super) fn retirement_advice(service: &str, host: &str) -> String {
    format!("if it is retired: keva rm {}{host}", folder_of(service))
}

/// Formats a duration roughly, with one unit, as in `90m` or `3d`.
pub(super) fn rough_time(seconds: u64) -> String {
    let (number, unit) = rough_duration(seconds);
    format!("{number}{}", &unit[..1])
}

/// Replaces each character that is not printable ASCII.
pub(super) fn printable(text: &str) -> String {
    text.replace(|character| !matches!(character, ' '..='~'), "?")
}

/// Escapes a text to printable ASCII, truncates it, and puts it in quotes.
pub(super) fn quoted(text: &str) -> String {
    let shown: String = text.escape_default().take(SHOWN_LEN_MAX).collect();
    format!("\"{shown}\"")
}
