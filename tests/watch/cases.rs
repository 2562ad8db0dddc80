//! Promises of the hub: the format of a stream, its cost, and what watchers share.

use std::collections::BTreeMap;
use std::sync::Arc;

use keva::common::limits::{WATCH_BYTES_PER_TURN_MAX, WATCH_COMMENT_GRID_MS, WATCH_COMMENT_MS};
use keva::common::util::time::Millis;
use keva::node::kv::command::Command;
use keva::node::raft::types::Index;
use keva::node::replica::io::{Consistency, KeyRange, Ticket};
use keva::node::watch::{Format, Outlets, Subscriber, Subscription, WaitOutcome, WatchKind};

use crate::reader::Reader;
use crate::world::{Pipe, World, put};
use support::commands::{op_put, when};

impl World {
    fn stream(&mut self, range: KeyRange, format: Format, since: Option<u64>) -> Ticket {
        let mut reader = Reader::new("", false, format, since);
        self.watch(range, &mut reader)
    }

    /// What a stream sent since the last time.
    fn text(&mut self, id: Ticket) -> String {
        self.pump();
        let unsent = std::mem::take(&mut self.pipes.0.get_mut(&id).expect("a pipe").unsent);
        String::from_utf8(unsent).expect("events are text")
    }
}

/// A stream from the beginning on, as it is on the wire.
#[test]
fn a_stream_from_revision_0() {
    let mut world = World::new(100_000);
    world.apply(put("a/1", b"one\n\"two\""));
    world.apply(put("b", b"other"));
    world.apply(put("a/2", &[0xff, 0x00]));
    let id = world.stream(KeyRange::prefix("a/"), Format::ServerSentEvents, Some(0));
    assert_eq!(
        world.text(id),
        "event: reset\ndata: {\"revision\":3}\n\n\
         event: put\ndata: {\"key\":\"a/1\",\"revision\":1,\"value\":\"one\\n\\\"two\\\"\"}\n\n\
         event: put\ndata: {\"key\":\"a/2\",\"revision\":3,\"value_base64\":\"/wA=\"}\n\n\
         id: 3\nevent: sync\ndata: {\"revision\":3}\n\n"
    );
    // Only the last event of the transaction that this stream sees has an id.
    world.apply(when(vec![], ["a/1", "a/3", "b"].map(|key| op_put(key, "t")).into()));
    world.apply(Command::DeletePrefix { prefix: "a/".into() });
    assert_eq!(
        world.text(id),
        "event: put\ndata: {\"key\":\"a/1\",\"revision\":4,\"value\":\"t\"}\n\n\
         id: 4\nevent: put\ndata: {\"key\":\"a/3\",\"revision\":4,\"value\":\"t\"}\n\n\
         event: delete\ndata: {\"key\":\"a/1\",\"revision\":5}\n\n\
         event: delete\ndata: {\"key\":\"a/2\",\"revision\":5}\n\n\
         id: 5\nevent: delete\ndata: {\"key\":\"a/3\",\"revision\":5}\n\n"
    );
}

/// An idle stream reports its revision periodically. A busy one does not need to.
#[test]
fn idle_streams_tell_the_revision() {
    let mut world = World::new(100_000);
    world.apply(put("a", b""));
    let id = world.stream(KeyRange::key("a"), Format::ServerSentEvents, None);
    assert_eq!(world.text(id), ": 1\n\n");
    world.apply(put("b", b""));
    world.now = world.now.after(WATCH_COMMENT_MS - 1);
    assert_eq!(world.text(id), "");
    world.now = world.now.after(1);
    assert_eq!(world.text(id), ": 2\n\n");
    world.now = world.now.after(WATCH_COMMENT_MS / 2);
    world.apply(put("a", b""));
    assert!(world.text(id).starts_with("id: 3\n"));
    world.now = world.now.after(WATCH_COMMENT_MS - 1);
    assert_eq!(world.text(id), "", "it was told by the event");
    world.now = world.now.after(1);
    assert_eq!(world.text(id), ": 3\n\n");
}

/// A node that is cut off must not claim that nothing has changed. The stream ends when its next comment is due, unless the
/// client accepts stale data.
#[test]
fn a_node_that_is_cut_off_says_nothing() {
    let mut world = World::new(100_000);
    let id = world.stream(KeyRange::prefix(""), Format::ServerSentEvents, None);
    let content = world.add(KeyRange::prefix(""), Format::ServerSentEvents);
    world.pipes.0.insert(content, Pipe { is_open: true, ..Pipe::default() });
    assert_eq!(world.text(id), ": 0\n\n");
    world.text(content);
    world.is_cut_off = true;
    world.now = world.now.after(WATCH_COMMENT_MS - 1);
    assert_eq!((world.text(id), world.fired.len()), (String::new(), 0));
    world.now = world.now.after(1);
    assert_eq!((world.text(id), world.text(content)), (String::new(), ": 0\n\n".to_owned()));
    assert_eq!((world.fired.as_slice(), world.hub.count()), (&[(id, WaitOutcome::Unsure)][..], 1));
}

/// Watchers that are due at about the same time share one read barrier. Those that become due while it is pending share its
/// failure.
#[test]
fn read_barriers_are_shared() {
    let mut world = World::new(100_000);
    let mut recorder = Recorder::default();
    for _ in 0..WATCH_COMMENT_MS {
        world.stream(KeyRange::prefix(""), Format::ServerSentEvents, None);
        world.now = world.now.after(1);
    }
    let mut questions = 0;
    for _ in 0..WATCH_COMMENT_MS {
        world.now = world.now.after(1);
        world.pump_to(&mut recorder);
        if world.hub.take_barrier_request(world.now) {
            questions += 1;
            world.hub.finish_barrier(true);
        }
    }
    assert!(questions <= WATCH_COMMENT_MS / WATCH_COMMENT_GRID_MS + 1, "{questions}");
    assert!(!world.hub.take_barrier_request(world.now));
    world.now = world.now.after(WATCH_COMMENT_MS / 2);
    world.pump_to(&mut recorder);
    assert!(world.hub.take_barrier_request(world.now));
    world.now = world.now.after(WATCH_COMMENT_MS);
    world.pump_to(&mut recorder);
    assert!(!world.hub.take_barrier_request(world.now), "one is open");
    world.hub.finish_barrier(false);
    assert!(world.hub.count() == 0, "all were due meanwhile");
}

/// Records the events that the hub sends.
#[derive(Default)]
struct Recorder {
    events: BTreeMap<Ticket, Vec<Arc<[u8]>>>,
    bytes: usize,
    asked: std::cell::Cell<usize>,
}

impl Outlets for Recorder {
    fn unsent_bytes(&self, _id: Ticket) -> Option<usize> {
        self.asked.set(self.asked.get() + 1);
        Some(0)
    }

    fn send(&mut self, _now: Millis, id: Ticket, event: &Arc<[u8]>) {
        self.bytes += event.len();
        self.events.entry(id).or_default().push(Arc::clone(event));
    }

    fn close(&mut self, id: Ticket) {
        panic!("{id:?} was quick");
    }

    fn end(&mut self, _now: Millis, id: Ticket) {
        panic!("the changes of {id:?} have no end");
    }

    fn spare_bytes(&self) -> usize {
        usize::MAX
    }
}

impl World {
    fn pump_to(&mut self, recorder: &mut Recorder) {
        self.hub.pump(self.now, &self.recent_changes, &self.store, recorder);
    }

    fn add(&mut self, range: KeyRange, format: Format) -> Ticket {
        let id = self.new_id();
        let subscription = Subscription::new(range, WatchKind::Stream(format), None, Consistency::Stale);
        self.hub.follow(Subscriber::default(), self.now, id, subscription, &self.recent_changes, &self.store);
        id
    }
}

/// A change is encoded once for all watchers with the same format. Watchers of other keys are not visited.
#[test]
fn events_are_shared_and_others_left_alone() {
    let mut world = World::new(100_000);
    for number in 0..1_000 {
        world.add(KeyRange::key(&format!("other/{number}")), Format::ServerSentEvents);
    }
    let one = world.add(KeyRange::key("a/1"), Format::ServerSentEvents);
    let two = world.add(KeyRange::prefix("a/"), Format::ServerSentEvents);
    let three = world.add(KeyRange::prefix(""), Format::ServerSentEvents);
    let mut recorder = Recorder::default();
    world.pump_to(&mut recorder);
    recorder = Recorder::default();
    world.apply(put("a/1", &[b'x'; 100]));
    world.pump_to(&mut recorder);
    assert_eq!(recorder.asked.get(), 3);
    let event = |id| &recorder.events[&id][0];
    assert!(Arc::ptr_eq(event(one), event(two)) && Arc::ptr_eq(event(two), event(three)));
    assert!(!world.hub.has_work(&world.recent_changes));
}

/// A turn sends a bounded number of bytes, every watcher gets a share, and no event is lost.
#[test]
fn turns_are_bounded_and_fair() {
    let mut world = World::new(64 << 20);
    let watchers: Vec<Ticket> =
        (0..50).map(|_| world.add(KeyRange::prefix("k/"), Format::ServerSentEvents)).collect();
    let mut recorder = Recorder::default();
    world.pump_to(&mut recorder);
    recorder = Recorder::default();
    for _ in 0..20 {
        world.apply(put("k/1", &[b'x'; 20_000]));
    }
    let mut turns = 0;
    while world.hub.has_work(&world.recent_changes) {
        let before = recorder.bytes;
        world.pump_to(&mut recorder);
        turns += 1;
        assert!(
            recorder.bytes - before <= WATCH_BYTES_PER_TURN_MAX + 40_000,
            "{} bytes",
            recorder.bytes - before
        );
        let counts: Vec<usize> =
            watchers.iter().map(|id| recorder.events.get(id).map_or(0, Vec::len)).collect();
        let (least, most) = (counts.iter().min().unwrap(), counts.iter().max().unwrap());
        assert!(turns < 3 || *least > 0, "some get nothing: {least} to {most}");
        assert!(turns < 100, "it comes to an end");
    }
    assert!(turns >= 4, "{turns}");
    for id in watchers {
        assert_eq!(recorder.events[&id].len(), 20);
    }
}

/// Watchers that wait for their turn do not lose their position because of writes in the meantime.
#[test]
fn one_change_for_very_many_takes_several_turns() {
    let mut world = World::new(400_000);
    (0..10_000).for_each(|_| _ = world.add(KeyRange::key("k"), Format::ServerSentEvents));
    while world.hub.has_work(&world.recent_changes) {
        world.pump_to(&mut Recorder::default());
    }
    world.apply(put("k", b"v"));
    let served = [(); 4].map(|()| {
        let mut recorder = Recorder::default();
        (0..1_000).for_each(|_| world.apply(put("other", b"")));
        world.pump_to(&mut recorder);
        recorder.events.len()
    });
    assert!(served.iter().all(|count| *count <= 4_096), "{served:?}");
    assert_eq!(served.iter().sum::<usize>(), 10_000);
    assert!(!world.hub.has_work(&world.recent_changes));
}

/// The memory that an idle watcher takes in the hub.
#[test]
fn idle_watchers_are_small() {
    const COUNT: usize = 10_000;
    let mut world = World::new(100_000);
    let mut recorder = Recorder::default();
    let info = allocation_counter::measure(|| {
        for number in 0..COUNT {
            world.add(KeyRange::key(&format!("application/service/{number}")), Format::ServerSentEvents);
        }
        while world.hub.has_work(&world.recent_changes) {
            world.pump_to(&mut recorder);
        }
        recorder = Recorder::default();
    });
    let bytes = info.bytes_current / COUNT as i64;
    println!("{bytes} bytes in the hub for each watcher");
    assert!(bytes <= 700, "{bytes}");
    // An idle watcher costs nothing in a turn.
    world.apply(put("something", b""));
    let info = allocation_counter::measure(|| world.pump_to(&mut recorder));
    assert_eq!((recorder.asked.get(), info.bytes_total), (0, 0));
    assert_eq!(world.hub.revision, Index(1));
}
