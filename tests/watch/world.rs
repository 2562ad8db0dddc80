//! A state machine with its history, a hub, and pipes to watchers that take as much as a test lets them.

use std::collections::BTreeMap;
use std::sync::Arc;

use keva::common::limits::WATCH_BUFFER_BYTES_MAX;
use keva::common::util::time::{LogicalTime, Millis};
use keva::node::kv::command::Command;
use keva::node::kv::payload::Payload;
use keva::node::kv::recent_changes::RecentChanges;
use keva::node::kv::session::WriteId;
use keva::node::kv::store::Store;
use keva::node::raft::types::{Incarnation, Index, NodeId};
use keva::node::replica::io::{Consistency, KeyRange, Ticket};
use keva::node::watch::{self, DrainNotice, Hub, Outlets, Subscriber, Subscription, WaitOutcome};

use crate::reader::Reader;

/// What happened to a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum WatchKind {
    Put(Vec<u8>),
    Delete,
    Expire,
}

/// A change, found by comparing the states before and after an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Record {
    pub(crate) revision: u64,
    pub(crate) key: String,
    pub(crate) kind: WatchKind,
}

type State = BTreeMap<String, (u64, Vec<u8>)>;

/// All that has happened.
#[derive(Default, Debug)]
pub(crate) struct Truth {
    states: Vec<State>,
    /// By revision, and by key within one.
    records: Vec<Record>,
}

impl Truth {
    fn note(&mut self, store: &Store, is_expiry: bool) {
        let item = |item: &keva::node::kv::item::Item| (item.revision.0, item.value.to_vec());
        let state: State = store
            .range(&keva::node::kv::range::KeyRange::default())
            .map(|(key, value)| (key.to_owned(), item(&value)))
            .collect();
        let revision = store.applied_index().0;
        let empty = State::new();
        let before = self.states.last().unwrap_or(&empty);
        let mut records = BTreeMap::new();
        for key in before.keys().filter(|key| !state.contains_key(*key)) {
            records.insert(key.clone(), if is_expiry { WatchKind::Expire } else { WatchKind::Delete });
        }
        for (key, (_, value)) in state.iter().filter(|(_, (written, _))| *written == revision) {
            records.insert(key.clone(), WatchKind::Put(value.clone()));
        }
        self.records.extend(records.into_iter().map(|(key, kind)| Record { revision, key, kind }));
        self.states.push(state);
        assert_eq!(self.states.len() as u64, revision);
    }

    pub(crate) fn revision(&self) -> u64 {
        self.states.len() as u64
    }

    pub(crate) fn state(&self, revision: u64) -> State {
        if revision == 0 { State::new() } else { self.states[revision as usize - 1].clone() }
    }

    /// Changes of this revision and above.
    pub(crate) fn from(&self, revision: u64) -> impl Iterator<Item = &Record> {
        let at = self.records.partition_point(|record| record.revision < revision);
        self.records[at..].iter()
    }
}

/// The connection between the hub and a reader.
#[derive(Default, Debug)]
pub(crate) struct Pipe {
    pub(crate) unsent: Vec<u8>,
    pub(crate) is_open: bool,
    pub(crate) drain_notice: DrainNotice,
    pub(crate) is_closed: bool,
    pub(crate) events: usize,
}

#[derive(Default, Debug)]
pub(crate) struct Pipes(pub(crate) BTreeMap<Ticket, Pipe>);

impl Outlets for Pipes {
    fn unsent_bytes(&self, id: Ticket) -> Option<usize> {
        self.0.get(&id).filter(|pipe| pipe.is_open).map(|pipe| pipe.unsent.len())
    }

    fn send(&mut self, _now: Millis, id: Ticket, event: &Arc<[u8]>) {
        let pipe = self.0.get_mut(&id).expect("events are for watchers");
        assert!(pipe.is_open, "nothing is sent to one that takes nothing");
        let before = pipe.unsent.len();
        pipe.unsent.extend_from_slice(event);
        pipe.events += 1;
        pipe.drain_notice.on_queued();
        assert!(before == 0 || pipe.unsent.len() <= WATCH_BUFFER_BYTES_MAX, "the buffer is bounded");
    }

    fn close(&mut self, id: Ticket) {
        let pipe = self.0.get_mut(&id).expect("only watchers are closed");
        pipe.is_open = false;
        pipe.is_closed = true;
    }

    fn end(&mut self, _now: Millis, id: Ticket) {
        panic!("the changes of {id:?} have no end");
    }

    fn spare_bytes(&self) -> usize {
        usize::MAX
    }
}

pub(crate) struct World {
    pub(crate) store: Store,
    pub(crate) recent_changes: RecentChanges,
    pub(crate) hub: Hub,
    pub(crate) pipes: Pipes,
    pub(crate) truth: Truth,
    pub(crate) now: Millis,
    pub(crate) fired: Vec<(Ticket, WaitOutcome)>,
    /// The node is cut off from the majority.
    pub(crate) is_cut_off: bool,
    next_id: u64,
}

impl World {
    pub(crate) fn new(recent_changes_bytes: usize) -> World {
        let (mut store, recent_changes) =
            (Store::default(), RecentChanges::new(Index(0), recent_changes_bytes));
        store.set_changes_max(recent_changes_bytes);
        let hub = Hub::new(&recent_changes, &store);
        World {
            store,
            recent_changes,
            hub,
            pipes: Pipes::default(),
            truth: Truth::default(),
            now: Millis(1_000),
            fired: Vec::new(),
            is_cut_off: false,
            next_id: 1,
        }
    }

    fn apply_one(&mut self, command: Command) {
        let index = self.store.applied_index().next();
        let is_expiry = matches!(command, Command::Expire { .. });
        let seq = if command.is_internal() { 0 } else { index.0 };
        let id = WriteId { origin: NodeId(1), incarnation: Incarnation(1), seq };
        let _ = self.store.apply(index, Payload { id, time: LogicalTime(self.now.0), write: command.into() });
        self.truth.note(&self.store, is_expiry);
    }

    pub(crate) fn apply(&mut self, command: Command) {
        self.apply_one(command);
        match self.store.take_changes().map(Vec::from_iter) {
            Some(changes) => self.recent_changes.push(changes),
            None => self.recent_changes.clear(self.store.applied_index()),
        }
    }

    /// An entry without a command.
    pub(crate) fn pass(&mut self) {
        self.store.apply_empty(self.store.applied_index().next());
        assert_eq!(self.store.take_changes().map(Vec::from_iter), Some(Vec::new()));
        self.truth.note(&self.store, false);
    }

    /// Applies commands as if they had come in a snapshot from the leader.
    pub(crate) fn install(&mut self, commands: Vec<Command>) {
        for command in commands {
            self.apply_one(command);
        }
        let _ = self.store.take_changes();
        self.recent_changes.clear(self.store.applied_index());
    }

    /// Removes the keys whose TTL is over.
    pub(crate) fn expire(&mut self) {
        let keys = self.store.expired(LogicalTime(self.now.0), 100);
        if !keys.is_empty() {
            self.apply(Command::Expire { keys, due_by: None });
        }
    }

    pub(crate) fn new_id(&mut self) -> Ticket {
        self.next_id += 1;
        Ticket(self.next_id)
    }

    /// Whether the history lacks changes that the hub has not seen.
    pub(crate) fn has_gap(&self) -> bool {
        self.recent_changes.floor() > self.hub.revision
    }

    pub(crate) fn watch(&mut self, range: KeyRange, reader: &mut Reader) -> Ticket {
        let id = self.new_id();
        self.pipes.0.insert(id, Pipe { is_open: true, ..Pipe::default() });
        let applied = self.store.applied_index();
        let since = reader.resume.map(Index);
        let is_kept =
            since.is_none_or(|since| since.0 > 0 && self.recent_changes.number_after(since).is_some());
        let kind = watch::WatchKind::Stream(reader.format);
        let subscription = Subscription::new(range, kind, since, Consistency::Linearizable);
        self.hub.follow(Subscriber::default(), self.now, id, subscription, &self.recent_changes, &self.store);
        reader.connected(since.unwrap_or(applied).0, !is_kept);
        id
    }

    /// Runs a turn, and a second one if the hub needed a read barrier.
    pub(crate) fn pump(&mut self) {
        self.hub.pump(self.now, &self.recent_changes, &self.store, &mut self.pipes);
        if self.hub.take_barrier_request(self.now) {
            self.hub.finish_barrier(!self.is_cut_off);
            self.hub.pump(self.now, &self.recent_changes, &self.store, &mut self.pipes);
        }
        self.fired.extend(self.hub.take_wait_outcomes(&self.store));
    }

    /// Lets a reader take up to `count` bytes.
    pub(crate) fn read(&mut self, id: Ticket, count: usize, reader: &mut Reader) {
        let pipe = self.pipes.0.get_mut(&id).expect("a pipe");
        let count = count.min(pipe.unsent.len());
        let bytes: Vec<u8> = pipe.unsent.drain(..count).collect();
        if pipe.is_open && pipe.drain_notice.take(pipe.unsent.len()) {
            self.hub.drained(id);
        }
        reader.read(&bytes, &self.truth);
    }
}

pub(crate) fn put(key: &str, value: &[u8]) -> Command {
    support::commands::typed(key, value, None)
}
