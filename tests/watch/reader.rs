//! A client that watches keys, and compares its events with what has really happened.

use keva::node::watch::Format;

use crate::world::{Record, Truth, WatchKind};
use support::watch_event::{Event, parse};

/// A reader's position: after the change of this key in this revision. With `None`, after the whole revision.
type Position = (u64, Option<String>);

/// What a reader expects.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Phase {
    /// The next change after this position.
    Live(Position),
    /// The dump after a reset, with the keys that the reader has got so far.
    Shown(std::collections::BTreeMap<String, (u64, Vec<u8>)>),
}

#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) prefix: String,
    pub(crate) is_exact: bool,
    pub(crate) format: Format,
    /// The revision after which it resumes when its connection breaks. `Some(0)` asks for all keys.
    pub(crate) resume: Option<u64>,
    phase: Phase,
    /// How many resets are justified.
    pub(crate) resets_allowed: usize,
    /// The last revision up to which the stream claimed to be complete.
    pub(crate) told: u64,
    /// The bytes of an incomplete event.
    rest: Vec<u8>,
    pub(crate) resets: usize,
}

impl Reader {
    pub(crate) fn new(prefix: &str, is_exact: bool, format: Format, resume: Option<u64>) -> Reader {
        Reader {
            prefix: prefix.into(),
            is_exact,
            format,
            resume,
            phase: Phase::Live((0, None)),
            resets_allowed: 0,
            told: 0,
            rest: Vec::new(),
            resets: 0,
        }
    }

    pub(crate) fn follows(&self, key: &str) -> bool {
        if self.is_exact { key == self.prefix } else { key.starts_with(&self.prefix) }
    }

    /// Starts a new connection, on which all changes after the revision `above` must come.
    pub(crate) fn connected(&mut self, above: u64, may_be_reset: bool) {
        self.phase = Phase::Live((above, None));
        self.resets_allowed = usize::from(may_be_reset);
        self.rest.clear();
        self.told = 0;
    }

    /// Takes bytes of the stream, cut anywhere.
    pub(crate) fn read(&mut self, bytes: &[u8], truth: &Truth) {
        self.rest.extend_from_slice(bytes);
        let end: &[u8] = if self.format == Format::JsonLines { b"\n" } else { b"\n\n" };
        while let Some(at) = self.rest.windows(end.len()).position(|window| window == end) {
            let event: Vec<u8> = self.rest.drain(..at + end.len()).collect();
            let event = parse(self.format, &event);
            self.take(event, truth);
        }
    }

    fn take(&mut self, event: Event, truth: &Truth) {
        assert!(event.revision <= truth.revision(), "{event:?} is from the future");
        match event.name.as_str() {
            "bookmark" => self.on_bookmark(event.revision, truth),
            "reset" => {
                assert!(self.resets_allowed > 0, "a reset without a reason");
                assert!(!event.is_resumable, "a reset is not resumable");
                self.resets_allowed -= 1;
                self.resets += 1;
                self.phase = Phase::Shown(std::collections::BTreeMap::new());
            }
            "sync" => self.on_sync(&event, truth),
            _ => self.on_change(event, truth),
        }
    }

    fn on_bookmark(&mut self, revision: u64, truth: &Truth) {
        let Phase::Live(position) = &self.phase else { panic!("a bookmark while keys are shown") };
        if let Some(next) = self.next_after(position, truth) {
            assert!(next.revision > revision, "{next:?} was not sent, but {revision} was said");
        }
        assert!(revision >= position.0, "a bookmark went back from {position:?} to {revision}");
        self.told = revision;
        self.phase = Phase::Live((revision, None));
    }

    fn on_sync(&mut self, event: &Event, truth: &Truth) {
        let Phase::Shown(shown) = &self.phase else { panic!("a sync without a reset") };
        let state = truth.state(event.revision);
        let expected: Vec<_> = state.iter().filter(|(key, _)| self.follows(key)).collect();
        let shown: Vec<_> = shown.iter().collect();
        assert!(shown == expected, "at {} the keys are {expected:?}, shown were {shown:?}", event.revision);
        assert!(event.is_resumable, "a sync is resumable");
        self.resume = Some(event.revision);
        self.told = event.revision;
        self.phase = Phase::Live((event.revision, None));
    }

    fn on_change(&mut self, event: Event, truth: &Truth) {
        let key = event.key.clone().expect("a change has a key");
        if let Phase::Shown(shown) = &mut self.phase {
            assert!(!event.is_resumable, "resuming at {event:?} would miss the rest of the keys");
            let known = shown.get(&key).map_or(0, |(revision, _)| *revision);
            assert!(event.revision > known, "{key:?} goes from {known} to {}", event.revision);
            truth.check(&event);
            match event.value {
                Some(value) => shown.insert(key, (event.revision, value)),
                None => shown.remove(&key),
            };
            return;
        }
        let Phase::Live(position) = &self.phase else { unreachable!("looked at above") };
        let next = self.next_after(position, truth);
        let next = next.unwrap_or_else(|| panic!("{event:?} after {position:?}, where nothing is"));
        assert_eq!((event.revision, &key), (next.revision, &next.key), "after {position:?}, not {event:?}");
        truth.check(&event);
        let is_last = self
            .next_after(&(next.revision, Some(key.clone())), truth)
            .is_none_or(|after| after.revision > next.revision);
        assert_eq!(event.is_resumable, is_last, "{event:?}");
        self.phase = Phase::Live((event.revision, Some(key)));
        if is_last {
            self.resume = Some(event.revision);
        }
    }

    fn next_after<'a>(&self, position: &Position, truth: &'a Truth) -> Option<&'a Record> {
        let is_after = |record: &Record| match &position.1 {
            _ if record.revision > position.0 => true,
            Some(key) => record.revision == position.0 && record.key > *key,
            None => false,
        };
        truth.from(position.0).find(|record| is_after(record) && self.follows(&record.key))
    }

    /// Checks that all changes have arrived, and that the stream has said so.
    pub(crate) fn check_complete(&self, truth: &Truth) {
        let Phase::Live(position) = &self.phase else { panic!("{self:?} never got a sync") };
        assert_eq!(self.next_after(position, truth), None, "missing after {position:?}");
        assert_eq!(self.told, truth.revision(), "an idle stream says how far it is");
    }
}

impl Truth {
    /// Checks that an event matches what has happened.
    fn check(&self, event: &Event) {
        let record = self.from(event.revision).find(|record| Some(&record.key) == event.key.as_ref());
        let record = record.filter(|record| record.revision == event.revision);
        let record = record.unwrap_or_else(|| panic!("{event:?} never happened"));
        let (name, value) = match &record.kind {
            WatchKind::Put(value) => ("put", Some(value)),
            WatchKind::Delete => ("delete", None),
            WatchKind::Expire => ("expire", None),
        };
        assert_eq!((event.name.as_str(), event.value.as_ref()), (name, value), "at {}", event.revision);
    }
}
