//! Checks a watch across all its connections. It must deliver every change of its keys in order and exactly once, keep
//! the changes of one entry together, and report nothing false.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;

use super::model::{Change, Kind, Model};
use super::writers::{Caller, Shown};

/// The keys that a watch follows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Subject {
    Key(String),
    Prefix(String),
}

/// An event of a watch.
#[derive(Clone)]
pub(crate) struct Event {
    pub(crate) name: String,
    /// The revision to resume from.
    pub(crate) id: Option<u64>,
    pub(crate) data: Value,
}

impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, id {:?}: {:.200}", self.name, self.id, self.data.to_string())
    }
}

/// See the module documentation.
pub(crate) struct Stream {
    subject: Subject,
    caller: Caller,
    /// What its node had applied when the connection began.
    begun_at: u64,
    /// The position of the first change in the model that the watch has not passed yet.
    next: usize,
    /// After a reset: keys with their revisions and values.
    shown: Option<BTreeMap<String, (u64, String)>>,
    /// The revision of the last event, if that had no ID. The next event must have the same revision.
    open: Option<u64>,
    /// The revision that a new connection resumes from.
    pub(crate) since: Option<u64>,
}

impl Subject {
    pub(crate) fn contains(&self, key: &str) -> bool {
        match self {
            Subject::Key(own) => own == key,
            Subject::Prefix(prefix) => key.starts_with(prefix.as_str()),
        }
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stream { subject, next, shown, open, since, .. } = self;
        let shown = shown.as_ref().map(|shown| shown.keys().collect::<Vec<_>>());
        write!(f, "stream of {subject:?} at change {next} (shown {shown:?}, open {open:?}, since {since:?})")
    }
}

impl Stream {
    pub(crate) fn new(subject: Subject, caller: Caller) -> Stream {
        Stream { subject, caller, begun_at: 0, next: 0, shown: None, open: None, since: None }
    }

    pub(crate) fn subject(&self) -> &Subject {
        &self.subject
    }

    /// A new connection resumes from `self.since`. Its response head says that the node has applied `applied`.
    pub(crate) fn begin(&mut self, model: &Model, applied: u64) {
        let from = self.since.unwrap_or(applied);
        assert!(from <= applied, "a stream from {from} on begins on a node that has {applied}");
        self.next = model.change_after(from);
        (self.shown, self.open) = (None, None);
        self.since = Some(from);
        self.begun_at = applied;
    }

    /// Whether the watch resumes before a value that was forgotten when the connection began.
    pub(crate) fn has_forgotten_ahead(&self, model: &Model) -> bool {
        model.changes[self.next..].iter().any(|change| {
            change.value.is_some()
                && self.subject.contains(&change.key)
                && model.versions.is_forgotten(&change.key, change.revision, self.begun_at)
        })
    }

    /// The event of a put or a deletion names its true writer, and has no value that was forgotten.
    fn check_attribution(&self, model: &Model, event: &Event, revision: u64) {
        let key = event.data["key"].as_str().unwrap_or_default();
        let attribution = model.change_of(key, revision).and_then(|change| change.attribution.as_deref());
        assert_eq!(Shown::in_json(&event.data), self.caller.view(key, attribution), "{event:?}");

        let is_forgotten = event.name == "put" && model.versions.is_forgotten(key, revision, self.begun_at);
        assert!(!is_forgotten, "{event:?} was forgotten before the watch began at {}", self.begun_at);
    }

    /// The next expected change of the watched keys.
    fn skip_others<'a>(&mut self, model: &'a Model) -> Option<&'a Change> {
        while let Some(change) = model.changes.get(self.next) {
            if self.subject.contains(&change.key) {
                return Some(change);
            }
            self.next += 1;
        }
        None
    }

    /// Whether the watch has received all changes.
    pub(crate) fn is_current(&mut self, model: &Model) -> bool {
        self.shown.is_none() && self.skip_others(model).is_none()
    }

    /// Whether more changes of the same entry must follow.
    pub(crate) fn is_within_entry(&self) -> bool {
        self.open.is_some()
    }

    /// The node claims to have sent everything up to `revision`.
    pub(crate) fn on_bookmark(&mut self, model: &Model, committed: u64, revision: u64) {
        assert!(revision <= committed, "{self:?} is told of {revision}, and {committed} are committed");
        assert!(self.shown.is_none(), "{self:?} is told of {revision} while keys are shown");
        assert_eq!(self.open, None, "{self:?} is told of {revision} within an entry");
        let missing = self.skip_others(model).filter(|change| change.revision <= revision);
        assert!(missing.is_none(), "{self:?} is told of {revision} and has not got {missing:?}");
        let since = self.since.expect("it has begun");
        assert!(revision >= since, "{self:?} is told of {revision} after {since}");
        self.since = Some(revision);
    }

    /// Checks an event. Returns whether it ends the listing that follows a reset.
    pub(crate) fn on_event(&mut self, model: &Model, committed: u64, event: &Event) -> bool {
        let revision = event.data["revision"].as_u64().unwrap_or_else(|| panic!("no revision: {event:?}"));
        assert!(revision <= committed, "{event:?} is not committed");
        assert!(event.id.is_none_or(|id| id == revision), "{event:?}");
        match event.name.as_str() {
            "reset" => {
                // A reset may come at any point, because the node may have installed a snapshot.
                assert!(event.id.is_none(), "{event:?} on {self:?}");
                self.open = None;
                self.shown = Some(BTreeMap::new());
                false
            }
            "sync" => self.on_sync(model, event, revision),
            _ if self.shown.is_some() => {
                self.on_shown(model, event, revision);
                false
            }
            _ => {
                self.on_change(model, event, revision);
                false
            }
        }
    }

    /// The listing after a reset is complete. It must equal the state at the event's revision.
    fn on_sync(&mut self, model: &Model, event: &Event, revision: u64) -> bool {
        let shown = self.shown.take().unwrap_or_else(|| panic!("{event:?} without a reset on {self:?}"));
        assert_eq!(event.id, Some(revision), "{event:?}");
        let prefix = match &self.subject {
            Subject::Key(prefix) | Subject::Prefix(prefix) => prefix.clone(),
        };
        let state = model.range(&prefix, revision).filter(|(key, _)| self.subject.contains(key));
        let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        let state: BTreeMap<String, (u64, String)> =
            state.map(|(key, content)| (key.to_string(), (content.revision, text(&content.value)))).collect();
        assert_eq!(shown, state, "what was shown is not the state at {revision}: {:?}", self.subject);
        let since = self.since.expect("it has begun");
        assert!(revision >= since, "{event:?} goes back before {since}");
        self.next = model.change_after(revision);
        self.since = Some(revision);
        true
    }

    fn on_shown(&mut self, model: &Model, event: &Event, revision: u64) {
        assert_eq!(event.id, None, "{event:?} while keys are shown on {self:?}");
        let key = event.data["key"].as_str().unwrap_or_default().to_owned();
        assert!(self.subject.contains(&key), "{event:?} on {self:?}");
        if event.name == "put" {
            self.check_attribution(model, event, revision);
        }
        let shown = self.shown.as_mut().expect("the caller has checked");
        if event.name != "put" {
            shown.remove(&key).unwrap_or_else(|| panic!("{event:?} of a key that was not shown"));
            return;
        }
        let content = model.at(&key, revision).filter(|content| content.revision == revision);
        let value = event.data["value"].as_str().unwrap_or_default();
        let is_right = content.is_some_and(|content| *content.value == *value.as_bytes());
        assert!(is_right, "{event:?} shows a value that never existed");
        let before = shown.insert(key, (revision, value.to_owned()));
        assert!(before.is_none_or(|(before, _)| before < revision), "{event:?} again, or older than before");
    }

    fn on_change(&mut self, model: &Model, event: &Event, revision: u64) {
        let expected = self.skip_others(model).cloned();
        let Some(expected) = expected else { panic!("{event:?} again, or never happened: {self:?}") };
        let kind = match event.name.as_str() {
            "put" => Kind::Put,
            "delete" => Kind::Delete,
            "expire" => Kind::Expire,
            other => panic!("no such event as {other}"),
        };
        let is_same = expected.revision == revision
            && expected.kind == kind
            && event.data["key"] == *expected.key
            && event.data.get("value").and_then(Value::as_str).map(str::as_bytes)
                == expected.value.as_deref();
        assert!(is_same, "{event:?} instead of {expected:?} on {self:?}");
        self.check_attribution(model, event, revision);
        self.next += 1;
        let is_last = self.skip_others(model).is_none_or(|next| next.revision > revision);
        assert_eq!(event.id.is_some(), is_last, "{event:?} is the last of its entry or is not: {self:?}");
        self.open = (!is_last).then_some(revision);
        if is_last {
            self.since = Some(revision);
        }
    }
}
