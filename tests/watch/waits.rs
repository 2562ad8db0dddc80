//! Requests that wait for a change.

use keva::common::limits::{WATCH_BYTES_PER_TURN_MAX, WATCH_COMMENT_MS};
use keva::common::util::time::Millis;
use keva::node::raft::types::Index;
use keva::node::replica::io::{Consistency, KeyRange, Ticket};
use keva::node::watch::{Subscriber, Subscription, WaitFor, WaitOutcome, WatchKind};

use crate::world::{World, put};
use support::commands::delete;

impl World {
    fn wait(&mut self, range: KeyRange, wait_for: WaitFor, since: Option<u64>, until: u64) -> Ticket {
        let id = self.new_id();
        let (kind, since) = (WatchKind::Wait(wait_for), since.map(Index));
        let subscription = Subscription::new(range, kind, since, Consistency::Linearizable);
        let subscription = Subscription { until: Millis(until), ..subscription };
        self.hub.follow(Subscriber::default(), self.now, id, subscription, &self.recent_changes, &self.store);
        self.pump();
        id
    }

    /// The waits that have ended, each with the revision of its change.
    fn ended(&mut self) -> Vec<(Ticket, u64)> {
        self.pump();
        let news = |(id, fired)| match fired {
            WaitOutcome::News(change) => (id, change.revision.0),
            other => panic!("{id:?}: {other:?}"),
        };
        std::mem::take(&mut self.fired).into_iter().map(news).collect()
    }
}

#[test]
fn a_change_ends_the_waits_for_it() {
    let mut world = World::new(100_000);
    world.apply(put("a", b"x"));
    let change = world.wait(KeyRange::key("a"), WaitFor::Change, Some(1), 99_000);
    let presence = world.wait(KeyRange::key("b"), WaitFor::Presence, Some(1), 99_000);
    let absence = world.wait(KeyRange::key("a"), WaitFor::Absence, Some(1), 99_000);
    let range = world.wait(KeyRange::prefix("b"), WaitFor::Change, Some(1), 99_000);
    assert_eq!(world.ended(), []);
    world.apply(put("c", b"x"));
    world.apply(delete("b"));
    assert_eq!(world.ended(), [], "the deletion of an absent key is no change");
    world.apply(put("b", b"x"));
    assert_eq!(world.ended(), [(range, 4), (presence, 4)]);
    world.apply(put("a", b"x"));
    assert_eq!(world.ended(), [(change, 5)]);
    world.apply(delete("a"));
    assert_eq!(world.ended(), [(absence, 6)]);
    assert!(world.hub.count() == 0);
}

#[test]
fn a_renewal_ends_only_the_waits_for_any_write_of_its_key() {
    let mut world = World::new(100_000);
    world.apply(put("a", b"x"));
    let write = world.wait(KeyRange::key("a"), WaitFor::Write, Some(1), 99_000);
    let other_key = world.wait(KeyRange::key("ab"), WaitFor::Write, Some(1), 99_000);
    world.wait(KeyRange::key("a"), WaitFor::Change, Some(1), 99_000);
    world.wait(KeyRange::key("a"), WaitFor::Absence, Some(1), 99_000);
    world.hub.on_renewed("a");
    world.pump();
    assert_eq!(std::mem::take(&mut world.fired), [(write, WaitOutcome::Renewed)]);

    world.apply(put("ab", b"x"));
    assert_eq!(world.ended(), [(other_key, 2)]);
}

/// Its answer would say that the key is missing.
#[test]
fn no_wait_ends_while_the_keys_are_discarded() {
    let mut world = World::new(100_000);
    world.apply(put("a", b"x"));
    let write = world.wait(KeyRange::key("a"), WaitFor::Write, Some(1), 99_000);
    world.hub.on_renewed("a");
    let settled = world.store.clone();
    world.store.discard_keys();
    world.pump();
    assert_eq!(world.fired, []);

    world.store.replace(settled);
    world.pump();
    assert_eq!(world.fired, [(write, WaitOutcome::Renewed)]);
}

/// One change may end very many waits. Their responses are spread over several turns.
#[test]
fn a_long_value_is_not_given_to_all_in_one_turn() {
    let mut world = World::new(10_000_000);
    let all: Vec<Ticket> =
        (0..10).map(|_| world.wait(KeyRange::key("a"), WaitFor::Presence, Some(0), 99_000)).collect();
    world.apply(put("a", &vec![b'x'; WATCH_BYTES_PER_TURN_MAX / 2]));
    let mut ended = Vec::new();
    while ended.len() < all.len() {
        assert!(ended.is_empty() || world.hub.has_work(&world.recent_changes));
        let some = world.ended();
        assert!((1..=2).contains(&some.len()), "{some:?}");
        ended.extend(some.into_iter().map(|(id, _)| id));
    }
    ended.sort_unstable();
    assert_eq!(ended, all);
}

#[test]
fn many_waits_end_in_several_turns() {
    let mut world = World::new(100_000);
    (0..300).for_each(|_| _ = world.wait(KeyRange::key("a"), WaitFor::Presence, Some(0), 99_000));
    world.apply(put("a", b"x"));
    assert_eq!([world.ended().len(), world.ended().len()], [256, 44]);
}

/// A change before the request ends the wait, unless the client knows it already.
#[test]
fn changes_since_a_revision_count() {
    let mut world = World::new(100_000);
    for key in ["a/1", "b", "a/2", "b"] {
        world.apply(put(key, b"x"));
    }
    let old = world.wait(KeyRange::prefix("a/"), WaitFor::Change, Some(2), 99_000);
    let newest = world.wait(KeyRange::prefix("a/"), WaitFor::Change, Some(3), 99_000);
    assert_eq!(world.ended(), [(old, 3)]);
    world.apply(put("a/1", b"x"));
    assert_eq!(world.ended(), [(newest, 5)]);
}

#[test]
fn a_wait_has_an_end() {
    let mut world = World::new(100_000);
    world.apply(put("a", b"x"));
    let id = world.wait(KeyRange::key("a"), WaitFor::Change, None, 5_000);
    world.apply(put("b", b"x"));
    world.pump();
    assert_eq!(
        (world.hub.next_deadline(), world.hub.has_work(&world.recent_changes)),
        (Some(Millis(5_000)), false)
    );
    world.now = Millis(4_999);
    assert_eq!(world.ended(), []);
    world.now = Millis(5_000);
    world.pump();
    assert_eq!(std::mem::take(&mut world.fired), [(id, WaitOutcome::TimeUp { seen: Some(Index(2)) })]);
    assert_eq!(world.hub.next_deadline(), None);
    // A node that stops will see no further changes.
    let id = world.wait(KeyRange::key("a"), WaitFor::Change, None, 50_000);
    world.hub.end_waits();
    world.pump();
    assert_eq!(world.fired, [(id, WaitOutcome::Unsure)]);
}

/// Even the shortest wait sees changes that came before it.
#[test]
fn a_short_wait_sees_what_has_happened() {
    let mut world = World::new(100_000);
    world.apply(put("a", b"x"));
    world.apply(put("b", b"x"));
    let at_once = world.now.0;
    let id = world.wait(KeyRange::prefix(""), WaitFor::Change, Some(1), at_once);
    assert_eq!(world.ended(), [(id, 2)]);
    let id = world.wait(KeyRange::prefix(""), WaitFor::Change, Some(2), at_once);
    assert_eq!(std::mem::take(&mut world.fired), [(id, WaitOutcome::TimeUp { seen: Some(Index(2)) })]);
}

/// A node that is cut off cannot say that nothing has changed. A long wait ends early in that case.
#[test]
fn a_node_that_is_cut_off_ends_waits() {
    for until in [5_000, 5_000_000] {
        let mut world = World::new(100_000);
        let id = world.wait(KeyRange::key("a"), WaitFor::Change, None, until);
        world.is_cut_off = true;
        assert_eq!(world.ended(), []);
        world.now = Millis(until.min(1_000 + WATCH_COMMENT_MS));
        world.pump();
        assert_eq!(world.fired, [(id, WaitOutcome::Unsure)], "{until}");
    }
}

/// A wait ends if its change may have been in a gap of the history.
#[test]
fn a_gap_ends_the_wait() {
    let mut world = World::new(1);
    world.apply(put("a", b"x"));
    let id = world.wait(KeyRange::prefix(""), WaitFor::Change, Some(0), 50_000);
    assert_eq!(std::mem::take(&mut world.fired), [(id, WaitOutcome::Unknown)], "the history is too short");
    let mut world = World::new(100_000);
    world.apply(put("a", b"x"));
    let id = world.wait(KeyRange::key("a"), WaitFor::Change, None, 50_000);
    world.install(vec![put("b", b"x")]);
    world.pump();
    assert_eq!(world.fired, [(id, WaitOutcome::Unknown)], "a snapshot came");
    assert!(world.hub.count() == 0);
}

/// A request starts to wait again, as after a snapshot, while a read barrier is pending for it.
#[test]
fn a_restarted_wait_is_registered_once() {
    let mut world = World::new(100_000);
    world.apply(put("a", b"x"));
    let id = world.wait(KeyRange::key("a"), WaitFor::Change, None, 5_000);
    world.now = Millis(5_000);
    let World { hub, recent_changes, store, pipes, now, .. } = &mut world;
    hub.pump(*now, recent_changes, store, pipes);
    assert!(hub.take_barrier_request(*now));
    hub.remove(id);
    let kind = WatchKind::Wait(WaitFor::Change);
    let subscription = Subscription::new(KeyRange::key("a"), kind, None, Consistency::Linearizable);
    hub.follow(
        Subscriber::default(),
        *now,
        id,
        Subscription { until: Millis(7_000), ..subscription },
        recent_changes,
        store,
    );
    hub.finish_barrier(true);
    hub.pump(*now, recent_changes, store, pipes);
    hub.remove(id);
    assert_eq!(hub.next_deadline(), None, "no wait is left");
    hub.pump(Millis(900_000), recent_changes, store, pipes);
}
