//! Encodes events as server-sent events (WHATWG HTML, section 9.2) or as JSON lines.
//!
//! ```text
//! id: 8421
//! event: put
//! data: {"key":"app/x","revision":8421,"value":"text"}
//!
//! {"event":"put","key":"app/x","revision":8421,"value":"text"}
//! ```
//!
//! An event has its revision as `id` only if everything up to it was sent. As a JSON line, any other event has
//! `"more":true`. JSON escapes newlines in strings, so the data of an event is always one line. Events have no
//! content types, so the put of a [mark](crate::common::mark) has `"mark":true`.

use std::io::Write as _;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::common::mark::is_mark;
use crate::node::http::json::{write_attribution, write_string, write_value};
use crate::node::raft::types::Index;
use crate::node::replica::io::{Attribution, Change, ChangeKind, Item};

/// The maximum number of bytes of encoded events that are cached for other lagging watchers.
pub(crate) const WATCH_SHARED_BYTES_MAX: usize = 1 << 20;

/// How events are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Format {
    /// `text/event-stream`.
    ServerSentEvents,
    /// `application/x-ndjson`.
    JsonLines,
}

/// Whether a client can resume the stream from an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub(super) enum Resume {
    /// Everything up to the event's revision was sent.
    Here,
    /// More events of this revision, or of the dump, follow.
    Later,
}

/// Whether a client may see who has changed a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub(super) enum WriterVisibility {
    Shown,
    Hidden,
}

/// What an event says about a key.
#[derive(Clone, Copy)]
struct KeyFields<'a> {
    key: &'a str,
    attribution: Option<&'a Attribution>,
    visibility: WriterVisibility,
    /// The key's new item, if the event is a put.
    item: Option<&'a Item>,
}

const WRITE_TO_MEMORY: &str = "writing to a Vec cannot fail";

impl Format {
    /// The media type.
    #[must_use]
    pub fn content_type(self) -> &'static str {
        match self {
            Format::ServerSentEvents => "text/event-stream; charset=utf-8",
            Format::JsonLines => "application/x-ndjson; charset=utf-8",
        }
    }

    /// The event for a change.
    pub(super) fn change(self, change: &Change, visibility: WriterVisibility, resume: Resume) -> Arc<[u8]> {
        let (name, item) = match &change.kind {
            ChangeKind::Put(item) => ("put", Some(item)),
            ChangeKind::Delete => ("delete", None),
            ChangeKind::Expire => ("expire", None),
            ChangeKind::Forgotten | ChangeKind::Erased => unreachable!("no watcher gets a freed change"),
        };
        let fields =
            KeyFields { key: &change.key, attribution: change.attribution.as_ref(), visibility, item };
        self.event(name, Some(fields), change.revision, resume)
    }

    /// The event for one existing key in a dump, which sends a watcher all current keys.
    pub(super) fn item(
        self,
        key: &str,
        item: &Item,
        visibility: WriterVisibility,
        resume: Resume,
    ) -> Arc<[u8]> {
        let fields = KeyFields { key, attribution: item.attribution.as_ref(), visibility, item: Some(item) };
        self.event("put", Some(fields), item.revision, resume)
    }

    /// Tells the client to discard its keys. A dump of all keys follows.
    pub(super) fn reset(self, revision: Index) -> Arc<[u8]> {
        self.event("reset", None, revision, Resume::Later)
    }

    /// Marks the end of a dump.
    pub(super) fn sync(self, revision: Index) -> Arc<[u8]> {
        self.event("sync", None, revision, Resume::Here)
    }

    /// Tells the client that everything up to `revision` was sent.
    pub(super) fn bookmark(self, revision: Index) -> Arc<[u8]> {
        match self {
            Format::ServerSentEvents => format!(": {revision}\n\n").into_bytes().into(),
            Format::JsonLines => self.event("bookmark", None, revision, Resume::Here),
        }
    }

    fn event(self, name: &str, fields: Option<KeyFields<'_>>, revision: Index, resume: Resume) -> Arc<[u8]> {
        let key = fields.map(|fields| fields.key);
        let item = fields.and_then(|fields| fields.item);
        let value = item.map(|item| &*item.value);
        let key_len = key.map_or(0, str::len);
        let value_len = value.map_or(0, <[u8]>::len);
        let mut out = Vec::with_capacity(160 + key_len + value_len + value_len / 2);

        match self {
            Format::ServerSentEvents => {
                if resume == Resume::Here {
                    writeln!(out, "id: {revision}").expect(WRITE_TO_MEMORY);
                }
                write!(out, "event: {name}\ndata: {{").expect(WRITE_TO_MEMORY);
            }
            Format::JsonLines => write!(out, "{{\"event\":\"{name}\",").expect(WRITE_TO_MEMORY),
        }

        if let Some(key) = key {
            out.extend_from_slice(b"\"key\":");
            write_string(key, &mut out);
            out.push(b',');
        }
        write!(out, "\"revision\":{revision}").expect(WRITE_TO_MEMORY);
        if let Some(KeyFields { attribution: Some(attribution), visibility, .. }) = fields {
            let name = if visibility == WriterVisibility::Shown { Some(&*attribution.writer) } else { None };
            write_attribution(name, attribution.time_s, &mut out);
        }
        if key.zip(item).is_some_and(|(key, item)| is_mark(key, item.content_type.as_deref())) {
            out.extend_from_slice(b",\"mark\":true");
        }
        if let Some(value) = value {
            write_value(value, &mut out);
        }

        if self == Format::JsonLines && resume == Resume::Later {
            out.extend_from_slice(b",\"more\":true");
        }
        match self {
            Format::ServerSentEvents => out.extend_from_slice(b"}\n\n"),
            Format::JsonLines => out.extend_from_slice(b"}\n"),
        }
        out.into()
    }
}

/// A server-sent event with an `id` before its lines. An event without data only sets the client's last ID.
pub(super) fn prepend_id(revision: Index, event: &[u8]) -> Arc<[u8]> {
    [format!("id: {revision}\n").as_bytes(), event].concat().into()
}

/// A cache of encoded events by change number: after a burst, many lagging watchers read the same changes. Even an
/// event above the cache's size limit is cached, as the only one, because a copy for each watcher would cost far more
/// memory.
#[derive(Default, Debug)]
pub(super) struct SharedEvents {
    events: FxHashMap<(u64, Format, WriterVisibility, Resume), Arc<[u8]>>,
    bytes: usize,
}

impl SharedEvents {
    /// The event for a change, from the cache if possible.
    pub(super) fn get(
        &mut self,
        number: u64,
        change: &Change,
        format: Format,
        visibility: WriterVisibility,
        resume: Resume,
    ) -> Arc<[u8]> {
        if let Some(event) = self.events.get(&(number, format, visibility, resume)) {
            return Arc::clone(event);
        }

        let event = format.change(change, visibility, resume);
        if self.bytes + event.len() > WATCH_SHARED_BYTES_MAX {
            self.clear();
        }
        self.bytes += event.len();
        self.events.insert((number, format, visibility, resume), Arc::clone(&event));
        event
    }

    /// Empties the cache and frees its memory.
    pub(super) fn clear(&mut self) {
        self.events = FxHashMap::default();
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, revision: u64, value: &[u8]) -> Change {
        let item = Item {
            value: value.into(),
            content_type: None,
            revision: Index(revision),
            expires_at: None,
            lease: None,
            attribution: None,
        };
        Change {
            revision: Index(revision),
            key: key.into(),
            kind: ChangeKind::Put(item),
            attribution: None,
            is_last: true,
        }
    }

    fn text(bytes: &[u8]) -> &str {
        std::str::from_utf8(bytes).expect("events are text")
    }

    #[test]
    fn server_sent_events() {
        let format = Format::ServerSentEvents;
        let change = put("app/x", 8421, b"text");
        let data = "event: put\ndata: {\"key\":\"app/x\",\"revision\":8421,\"value\":\"text\"}\n\n";
        assert_eq!(text(&format.change(&change, WriterVisibility::Shown, Resume::Later)), data);
        assert_eq!(
            text(&format.change(&change, WriterVisibility::Shown, Resume::Here)),
            format!("id: 8421\n{data}")
        );

        let deleted = Change { kind: ChangeKind::Delete, ..change.clone() };
        let data = "{\"key\":\"app/x\",\"revision\":8421}\n\n";
        assert_eq!(
            text(&format.change(&deleted, WriterVisibility::Shown, Resume::Later)),
            format!("event: delete\ndata: {data}")
        );
        let expired = Change { kind: ChangeKind::Expire, ..change };
        assert_eq!(
            text(&format.change(&expired, WriterVisibility::Shown, Resume::Later)),
            format!("event: expire\ndata: {data}")
        );

        assert_eq!(text(&format.reset(Index(7))), "event: reset\ndata: {\"revision\":7}\n\n");
        assert_eq!(text(&format.sync(Index(7))), "id: 7\nevent: sync\ndata: {\"revision\":7}\n\n");
        assert_eq!(text(&format.bookmark(Index(7))), ": 7\n\n");
    }

    #[test]
    fn lines_of_json() {
        let format = Format::JsonLines;
        let change = put("app/x", 8421, b"text");
        let line = "{\"event\":\"put\",\"key\":\"app/x\",\"revision\":8421,\"value\":\"text\"";
        assert_eq!(
            text(&format.change(&change, WriterVisibility::Shown, Resume::Here)),
            format!("{line}}}\n")
        );
        assert_eq!(
            text(&format.change(&change, WriterVisibility::Shown, Resume::Later)),
            format!("{line},\"more\":true}}\n")
        );
        assert_eq!(text(&format.reset(Index(7))), "{\"event\":\"reset\",\"revision\":7,\"more\":true}\n");
        assert_eq!(text(&format.sync(Index(7))), "{\"event\":\"sync\",\"revision\":7}\n");
        assert_eq!(text(&format.bookmark(Index(7))), "{\"event\":\"bookmark\",\"revision\":7}\n");
    }

    /// No byte of a key or a value can end an event or inject a field.
    #[test]
    fn every_event_is_one_line_of_data() {
        let values: [&[u8]; 5] =
            [b"a\nid: 9\n\nb\r\nc\rd", b"\"\\\x00\x1f\x7f", b"\xff\n\n", b"", "\u{2028}".as_bytes()];
        for value in values {
            let key = "k\n\"\r\n: 1\n\nid: 3";
            let change = put(key, 5, value);
            let event = Format::ServerSentEvents.change(&change, WriterVisibility::Shown, Resume::Here);
            let lines: Vec<&str> = text(&event).split(['\n', '\r']).collect();
            assert_eq!((lines.len(), lines[0], lines[1]), (5, "id: 5", "event: put"), "{lines:?}");

            let data = lines[2].strip_prefix("data: ").expect("a line of data");
            let line = Format::JsonLines.change(&change, WriterVisibility::Shown, Resume::Here);
            for json in [data, text(&line)] {
                let json: serde_json::Value = serde_json::from_str(json).expect("JSON");
                assert_eq!(json["key"], key);
                match std::str::from_utf8(value) {
                    Ok(value) => assert_eq!(json["value"], value),
                    Err(_) => assert_eq!(json["value_base64"], "/woK"),
                }
            }
        }
    }
}
