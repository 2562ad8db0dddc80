//! Bounds on the work of one turn.

use std::sync::Arc;

use keva::common::limits::{APPLY_BYTES_PER_TURN_MAX, RECENT_CHANGES_BYTES_DEFAULT};
use keva::common::util::time::Millis;
use keva::node::kv::command::{Command, Write};
use keva::node::kv::version::VersionLimits;
use keva::node::replica::io::{
    Consistency, KeyRange, Listing, NotApplied, Outcome, Reply, Request, ScanId, Ticket,
};
use keva::node::replica::read_replies::READ_BYTES_PER_TURN_MAX;
use keva::node::replica::replica::Replica;
use keva::node::replica::submission::Caller;

use crate::cluster::{TIMEOUT_MS, attributed, not_applied, put, read_of};
use crate::limits::{payload_of, restarted_on};
use support::commands::{append, delete_prefix, op_get, when};
use support::memory_storage::MemoryStorage;

const MEBIBYTE: usize = 1 << 20;

fn stale(range: &KeyRange, listing: Listing) -> Request {
    Request::List { range: range.clone(), listing, consistency: Consistency::Stale }
}

/// One turn.
fn sync(replica: &mut Replica<MemoryStorage>) -> Vec<Reply> {
    replica.sync(Millis(0)).expect("memory works").replies
}

/// Runs turns until no work is left, and returns the replies of each.
fn turns(replica: &mut Replica<MemoryStorage>) -> Vec<Vec<Reply>> {
    let mut turns = Vec::new();
    while replica.next_deadline() == Millis(0) {
        turns.push(sync(replica));
        assert!(turns.len() < 1000, "the replica keeps asking for turns");
    }
    turns
}

fn with_six_keys() -> Replica<MemoryStorage> {
    let payloads: Vec<_> = (1..=6).map(|seq| payload_of(seq, put(&format!("k{seq}"), "v").into())).collect();
    let mut replica = restarted_on(&payloads);
    assert_eq!(turns(&mut replica).concat(), []);
    replica
}

fn submit(replica: &mut Replica<MemoryStorage>, ticket: u64, request: Request) {
    replica.submit(Caller::default(), Millis(0), Ticket(ticket), request, Millis(TIMEOUT_MS));
}

/// Large replies are spread over several turns, in the order of the requests.
#[test]
fn answers_of_one_turn_are_bounded() {
    let value = "v".repeat(MEBIBYTE);
    let mut replica = restarted_on(&[payload_of(1, put("k", &value).into())]);
    assert_eq!(turns(&mut replica).concat(), []);
    let page = Listing::Page { limit: 9, with_values: true };
    for n in 0..40 {
        let request = match n % 2 {
            0 => read_of("k", Consistency::Stale),
            _ => stale(&KeyRange::default(), page.clone()),
        };
        submit(&mut replica, n, request);
    }
    let turns = turns(&mut replica);
    let most = READ_BYTES_PER_TURN_MAX / MEBIBYTE;
    let sizes: Vec<usize> = turns.iter().map(Vec::len).collect();
    assert!(sizes.iter().all(|size| *size <= most), "{sizes:?}");
    let order: Vec<u64> = turns.concat().iter().map(|reply| reply.ticket.0).collect();
    assert_eq!(order, Vec::from_iter(0..40));
}

/// Values that a transaction reads or an append extends count towards the bound, although they are not in the entry.
#[test]
fn what_entries_touch_is_bounded() {
    let value = "v".repeat(MEBIBYTE);
    let read = when(vec![], vec![op_get("k"); 2]);
    let append = append("k", b"1", 2 * MEBIBYTE as u64);
    for (command, bytes) in [(read, 2 * MEBIBYTE), (append, MEBIBYTE)] {
        let first = payload_of(1, put("k", &value).into());
        let rest = (2..=20).map(|seq| payload_of(seq, command.clone().into()));
        let mut replica = restarted_on(&[first].into_iter().chain(rest).collect::<Vec<_>>());
        let mut applied = vec![0];
        while replica.next_deadline() == Millis(0) {
            let _ = sync(&mut replica);
            applied.push(replica.status().applied_index.0);
        }
        assert_eq!(applied.last(), Some(&20));
        // The entry that crosses the bound is still applied.
        let most = (APPLY_BYTES_PER_TURN_MAX / bytes) as u64 + 1;
        assert!(applied.windows(2).all(|pair| pair[1] - pair[0] <= most), "{applied:?}");
    }
}

/// A count of many keys takes several turns. Other reads do not wait for it, and a cancelled count is dropped.
#[test]
fn counts_take_turns() {
    let mut replica = with_six_keys();
    let range = KeyRange::prefix("k");
    for ticket in [1, 2, 3] {
        submit(&mut replica, ticket, stale(&range, Listing::Count));
    }
    submit(&mut replica, 4, read_of("k1", Consistency::Stale));
    let first: Vec<u64> = sync(&mut replica).iter().map(|reply| reply.ticket.0).collect();
    assert_eq!(first, [4]);
    assert!(replica.next_deadline() == Millis(0));
    let _ = sync(&mut replica);
    replica.cancel(Ticket(1));
    let rest = turns(&mut replica);
    assert_eq!(rest.len(), 2 * 6 + 1, "a key a turn");
    let counts: Vec<_> = rest.concat().into_iter().map(|reply| (reply.ticket.0, reply.outcome)).collect();
    assert_eq!(counts, [(2, Outcome::Count(6)), (3, Outcome::Count(6))]);
    assert_eq!(replica.in_flight().reads, 0);
}

/// Values that were kept for a backup are freed over several turns when the backup ends.
#[test]
fn a_backup_is_forgotten_in_turns() {
    // Only long values are shared, which shows who still holds them.
    let value = "v".repeat(200);
    let mut writes: Vec<Write> = (1..=6).map(|number| put(&format!("k{number}"), &value).into()).collect();
    // This value uses up the first turn. It also pushes the other values out of the history of changes.
    writes.push(put("long", &"v".repeat(RECENT_CHANGES_BYTES_DEFAULT - 200)).into());
    writes.push(Command::DeletePrefix { prefix: "k".into() }.into());
    let payloads: Vec<_> = writes.into_iter().zip(1..).map(|(write, seq)| payload_of(seq, write)).collect();
    let mut replica = restarted_on(&payloads);
    assert_eq!(sync(&mut replica), []);
    let item = |number| replica.store().get(&format!("k{number}")).expect("it is there");
    let values: Vec<_> = (1..=6).map(|number| item(number).value.clone()).collect();
    let kept = || values.iter().filter(|value| Arc::strong_count(value) > 1).count();
    replica.begin_scan(ScanId::Backup, KeyRange::default());
    assert_eq!(turns(&mut replica).concat(), []);
    assert_eq!((kept(), replica.status().keys), (6, 1));
    replica.end_scan(ScanId::Backup);
    for left in (0..6).rev() {
        assert!(replica.next_deadline() == Millis(0));
        let _ = sync(&mut replica);
        assert_eq!(kept(), left);
    }
    assert!(replica.next_deadline() > Millis(0));
}

/// The number of keys, of versions, and of values in versions.
fn sizes(replica: &Replica<MemoryStorage>) -> [usize; 3] {
    let versions = replica.store().versions();
    let values = versions.iter().filter(|version| version.kept().is_some()).count();
    [replica.store().key_count() as usize, versions.count(), values]
}

/// Each of 50 keys was created and overwritten. A turn of this replica may handle one key or version.
#[test]
fn versions_are_made_and_dropped_in_turns() {
    let no_memory = VersionLimits { memory_bytes: Some(0), disk_bytes: None };
    for (last, expected) in [
        (attributed(delete_prefix("k")), [0, 150, 100]),
        (attributed(Command::ForgetPrefix { prefix: "k".into() }), [0, 150, 0]),
        (attributed(Command::KeepVersions { bytes: 0 }), [50, 0, 0]),
        (Command::LimitVersions(no_memory).into(), [50, 0, 0]),
    ] {
        let write = |seq: u64| payload_of(seq, attributed(put(&format!("k{}", seq % 50), "v")));
        let mut payloads: Vec<_> = (1..=100).map(write).collect();
        let seq = if last.command.is_internal() { 0 } else { 101 };
        payloads.push(payload_of(seq, last.clone()));

        let mut replica = restarted_on(&payloads);
        let mut before: [usize; 3] = [50, 100, 50];
        while replica.status().applied_index.0 < 101 {
            assert_eq!(replica.next_deadline(), Millis(0), "{last:?} is left unfinished");
            assert_eq!(sync(&mut replica), []);
            let after = sizes(&replica);
            let is_bounded = before.into_iter().zip(after).all(|(before, after)| before.abs_diff(after) <= 1);
            assert!(is_bounded, "{last:?} goes from {before:?} to {after:?} in one turn");
            before = after;
        }
        assert_eq!(before, expected, "{last:?}");
    }
}

#[test]
fn a_count_is_answered_at_its_deadline() {
    let mut replica = with_six_keys();
    submit(&mut replica, 1, stale(&KeyRange::prefix("k"), Listing::Count));
    assert_eq!(sync(&mut replica), []);
    let late = replica.sync(Millis(TIMEOUT_MS)).expect("memory works").replies;
    assert_eq!(late.len(), 1);
    assert_eq!(late[0].outcome, not_applied(NotApplied::Overloaded));
    assert_eq!(replica.in_flight().reads, 0);
    submit(&mut replica, 2, stale(&KeyRange::prefix("k"), Listing::Count));
    let counts: Vec<_> = turns(&mut replica).concat().into_iter().map(|reply| reply.outcome).collect();
    assert_eq!(counts, [Outcome::Count(6)]);
}
