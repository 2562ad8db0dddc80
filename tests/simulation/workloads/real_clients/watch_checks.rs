//! Checks the watch of a real client. Its events must look like those of one connection that never broke.

use std::collections::BTreeMap;

use serde_json::Value;

use super::pushes::is_marked;
use super::report::WatchReport;
use crate::checks::model::Model;
use crate::checks::stream::{Event, Stream, Subject};
use crate::cluster::env::Env;
use crate::runner::marks::Mark;

/// See the module documentation.
#[derive(Debug)]
pub(super) struct WatchCheck {
    stream: Stream,
    is_opened: bool,
    /// No set may be older.
    revision_min: u64,
    has_set: bool,
}

impl WatchCheck {
    pub(super) fn new(env: &Env, subject: Subject, since: Option<u64>) -> WatchCheck {
        let record = &env.checks.record;
        let mut stream = Stream::new(subject, record.anonymous);
        stream.since = since;
        WatchCheck { stream, is_opened: false, revision_min: 0, has_set: false }
    }

    /// Whether the client has delivered all changes. It holds back those of an unfinished push.
    pub(super) fn is_current(&mut self, model: &Model) -> bool {
        if let Subject::Prefix(prefix) = self.stream.subject()
            && is_marked(model, prefix, u64::MAX)
        {
            return true;
        }
        if self.has_set {
            let later = &model.changes[model.change_after(self.revision_min)..];
            return !later.iter().any(|change| self.stream.subject().contains(&change.key));
        }
        self.is_opened && self.stream.is_current(model)
    }

    pub(super) fn on_report(&mut self, env: &mut Env, report: WatchReport) {
        match report {
            WatchReport::Opened { revision } if !self.is_opened => {
                self.is_opened = true;
                self.stream.begin(&env.checks.record.model, revision);
            }
            WatchReport::Opened { .. } if self.stream.is_within_entry() => {
                env.mark(Mark::ClientWatchResumedInRevision);
            }
            WatchReport::Opened { .. } => env.mark(Mark::ClientWatchResumed),
            WatchReport::Event(data) => self.on_event(env, data),
            WatchReport::Set { revision, values } => self.on_set(env, revision, &values),
        }
    }

    fn on_event(&mut self, env: &mut Env, data: Value) {
        let record = &env.checks.record;
        let name = data["event"].as_str().expect("an event has a name").to_owned();
        let id = if data["more"] == true { None } else { data["revision"].as_u64() };
        let is_synced = self.stream.on_event(&record.model, record.len(), &Event { name, id, data });
        if is_synced {
            env.mark(Mark::ClientWatchSynced);
        }
    }

    fn on_set(&mut self, env: &mut Env, revision: u64, values: &BTreeMap<String, Vec<u8>>) {
        let record = &env.checks.record;
        let possible = self.revision_min..=record.len();
        assert!(possible.contains(&revision), "a client's set has revision {revision}, not {possible:?}");

        let Subject::Prefix(prefix) = self.stream.subject() else { unreachable!("a set has a prefix") };
        let state = record.model.range(prefix, revision);
        let state: BTreeMap<_, _> =
            state.map(|(key, content)| (key.to_string(), content.value.to_vec())).collect();
        assert!(*values == state, "a client's set is not the state at {revision}: {values:?}, not {state:?}");
        assert!(
            !is_marked(&record.model, prefix, revision),
            "a client shows {prefix} under a mark at {revision}"
        );

        if self.has_set && (self.revision_min..revision).any(|at| is_marked(&record.model, prefix, at)) {
            env.mark(Mark::ReaderSkippedLargeChange);
        }
        if self.has_set {
            env.mark(Mark::ClientSetUpdated);
        }
        self.revision_min = revision;
        self.has_set = true;
    }
}
