//! Tests what calls report after a certain order of replies and delays. The time is virtual.

use std::cell::Cell;
use std::time::Duration;

use crate::client::call::Client;
use crate::client::error::{Error, ErrorKind};
use crate::client::fake_host::{A, B, FakeHost, HOUR, ScriptedReply};
use crate::client::host::Host as _;
use crate::client::keys::Put;
use crate::client::lock::{HeldKey, LockKey, WaitPhase};
use crate::common::limits::IDEMPOTENCY_MS_MIN;

const TTL: Duration = Duration::from_secs(3);
/// How long the cluster remembers an idempotency key.
const REMEMBERED: Duration = Duration::from_millis(IDEMPOTENCY_MS_MIN);

const DONE: ScriptedReply = ScriptedReply::reply(200, "");
const BROKEN: ScriptedReply = ScriptedReply::reply(0, "");
const FULL: ScriptedReply = ScriptedReply::reply(507, "");
const TOO_OLD: ScriptedReply = ScriptedReply::reply(409, r#"{"code":"upgrade-needed"}"#);
const ANSWER_GONE: ScriptedReply = ScriptedReply::reply(504, r#"{"code":"answer-gone"}"#);
const LISTED: ScriptedReply = ScriptedReply::reply(200, r#"{"waiters":[{"place":1,"key":"k","value":"v"}]}"#);

fn start(steps: &[ScriptedReply]) -> (FakeHost, Client) {
    let host = FakeHost::default();
    host.world().steps.extend(steps);
    let client = host.client(&[]);
    (host, client)
}

fn kind_of<T>(result: Result<T, Error>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind)
}

fn put_queued(steps: &[ScriptedReply]) -> Option<ErrorKind> {
    let (_, mut client) = start(steps);
    let put = Put { if_absent: true, ttl: Some(TTL), ..Put::new("k", "v") };
    kind_of(client.call().put_queued(&put, TTL))
}

fn take_lock(client: &mut Client, slots: Option<u32>) -> Result<bool, Error> {
    let mut lock = LockKey::new(client.host(), "k", TTL);
    lock.slots = slots;
    lock.take(&mut client.call(), Some(Duration::ZERO), &mut |_| {})
}

/// A write whose reply was lost must not be retried after the client's host was suspended for an hour. The cluster has
/// forgotten the idempotency key by then, so it would apply a retry as a new write.
#[test]
fn a_write_is_not_retried_after_a_long_suspend() {
    for first in [BROKEN, ScriptedReply { reply_after: HOUR, ..BROKEN }] {
        let (host, mut client) = start(&[first, ScriptedReply { sleep_before: HOUR, ..DONE }]);
        assert_eq!(kind_of(client.call().put(Put::new("k", "v"))), Some(ErrorKind::Unknown));
        assert_eq!(host.world().requests.len(), 1);
    }
}

#[test]
fn a_list_from_before_a_long_suspend_allows_no_repetition() {
    let (host, mut client) = start(&[ScriptedReply { reply_after: TTL, ..BROKEN }, LISTED, DONE]);
    // The host is suspended between the read of the queue and its reply.
    let has_slept = Cell::new(false);
    let sleep_once = || {
        if host.world().requests.len() == 2 && !has_slept.replace(true) {
            host.sleep(HOUR);
        }
        false
    };
    let result = client.call().unless(&sleep_once).put_queued(&Put::new("k", "v"), 2 * HOUR);
    assert_eq!(kind_of(result), Some(ErrorKind::Unknown));
}

#[test]
fn a_suspend_does_not_lengthen_later_attempts() {
    let timeout = Duration::from_millis(400);
    let (host, mut client) = start(&[
        ScriptedReply { sleep_before: HOUR, reply_after: HOUR, ..DONE },
        ScriptedReply { connect_after: HOUR, ..DONE },
        DONE,
    ]);
    assert_eq!(kind_of(client.call().within(timeout).endless().get("k")), None);
    assert!(host.now().0 <= HOUR + 4 * timeout);
}

#[test]
fn a_retried_long_poll_waits_only_for_the_rest() {
    let (host, mut client) =
        start(&[ScriptedReply { reply_after: Duration::from_millis(5900), ..BROKEN }, DONE]);
    assert_eq!(kind_of(client.call().wait_for("k", Duration::from_secs(10))), None);
    let requests = &host.world().requests;
    assert!(requests[0].contains("?wait=10000ms&") && requests[1].contains("?wait=4000ms&"), "{requests:?}");
}

#[test]
fn a_put_whose_grant_cannot_be_confirmed_is_not_denied() {
    let late_grant = ScriptedReply { sleep_after: TTL / 2, ..DONE };
    assert_eq!(put_queued(&[late_grant]), Some(ErrorKind::Unknown));
    assert_eq!(put_queued(&[late_grant, FULL]), Some(ErrorKind::Unknown));
}

#[test]
fn a_lock_whose_grant_cannot_be_confirmed_or_released_is_not_denied() {
    let (_, mut client) = start(&[ScriptedReply { sleep_after: TTL / 2, ..DONE }]);
    assert_eq!(kind_of(take_lock(&mut client, None)), Some(ErrorKind::Unknown));
}

/// If one of two nodes refuses the token and the other has no leader, the client must keep trying. The second node may
/// accept the token as soon as it has a leader.
#[test]
fn half_of_the_nodes_cannot_refuse_a_token() {
    let host = FakeHost::default();
    for (node, status) in [(A, 401), (B, 503)] {
        host.world().replies.insert(node.into(), format!("HTTP/1.1 {status} x\r\nKeva-Node: a\r\n\r\n"));
    }
    assert!(host.client(&[A, B]).call().get("k").is_err());
    assert!(host.now().0 > Duration::from_secs(10), "it asks until its timeout");
}

/// If an attempt of a write got no reply, its outcome stays unknown even when a retry is refused because the cluster
/// needs an upgrade. The refusing node may lag behind, or the first attempt may arrive after an upgrade.
#[test]
fn a_missing_upgrade_settles_no_doubt() {
    let (_, mut client) = start(&[BROKEN, TOO_OLD]);
    let result = client.call().put(Put { slots: Some(1), ..Put::new("k/", "v") });
    assert_eq!(kind_of(result), Some(ErrorKind::Unknown));
}

#[test]
fn a_refusal_settles_no_doubt_of_a_put_in_the_queue() {
    assert_eq!(put_queued(&[BROKEN, FULL, FULL]), Some(ErrorKind::Unknown));
}

#[test]
fn a_refusal_settles_no_doubt_of_a_lock() {
    for slots in [None, Some(1)] {
        let (_, mut client) = start(&[BROKEN, FULL, FULL]);
        assert_eq!(kind_of(take_lock(&mut client, slots)), Some(ErrorKind::Unknown), "{slots:?}");
    }
}

#[test]
fn a_refusal_settles_no_doubt_of_a_held_key() {
    let (host, mut client) = start(&[]);
    let mut key = HeldKey::new("k", "v", TTL);
    for step in [BROKEN, FULL] {
        host.world().steps.push_back(step);
        assert_eq!(kind_of(key.keep(&mut client, &|| false)), Some(ErrorKind::Unknown), "{step:?}");
    }
}

/// The outcome stays unknown although a retry was seen in the queue, because the first attempt may still arrive.
#[test]
fn a_place_in_the_queue_settles_no_doubt() {
    let lost_place =
        ScriptedReply { reply_after: TTL / 3, ..ScriptedReply::reply(503, r#"{"code":"lost-place"}"#) };
    assert_eq!(put_queued(&[BROKEN, lost_place, LISTED]), Some(ErrorKind::Unknown));
}

/// When a client cannot queue for a lock and tries to take it directly, it must reuse the idempotency key of its write
/// whose outcome is unknown. With a new key, a delayed first attempt could take the lock again after its release.
#[test]
fn a_race_retries_the_write_that_is_in_doubt() {
    let (host, mut client) = start(&[BROKEN, FULL, FULL, ScriptedReply::reply(204, ""), DONE]);
    assert_eq!(take_lock(&mut client, None), Ok(true));
    let requests = &host.world().requests;
    let key_of = |number: usize| requests[number].lines().find(|line| line.starts_with("Idempotency-Key"));
    assert_eq!(key_of(0), key_of(4));
}

#[test]
fn a_free_key_needs_one_connection_on_a_slow_link() {
    let round_trip = Duration::from_millis(300);
    let grant = ScriptedReply { sleep_before: round_trip, reply_after: round_trip * 11 / 10, ..DONE };
    let (host, mut client) = start(&[grant, LISTED]);
    assert_eq!(kind_of(client.call().put_queued(&Put::new("k", "v"), TTL)), None);
    assert_eq!(host.world().requests.len(), 1);
}

/// Sets up a held key whose write has an unknown outcome. The first write of the key has no reply, and the host is
/// suspended while it connects for the repetition.
fn lose_track_of_held_key() -> (FakeHost, Client, HeldKey) {
    let (host, mut client) = start(&[]);
    let mut key = HeldKey::new("k", "v", TTL);
    for step in [BROKEN, ScriptedReply { sleep_before: HOUR, ..DONE }] {
        host.world().steps.push_back(step);
        assert_eq!(kind_of(key.keep(&mut client, &|| false)), Some(ErrorKind::Unknown));
    }
    (host, client, key)
}

#[test]
fn a_held_key_does_not_replace_a_newer_holder_after_a_long_suspend() {
    let (host, mut client, mut key) = lose_track_of_held_key();
    host.world().steps.push_back(DONE);
    assert_eq!(key.keep(&mut client, &|| false), Ok(()));
    assert!(host.world().requests[1].starts_with("GET") && !key.is_held());
}

#[test]
fn a_held_key_that_may_remain_is_not_reported_as_deleted() {
    let (host, mut client, mut key) = lose_track_of_held_key();
    host.world().steps.extend([ScriptedReply::reply(200, "v"), ScriptedReply::reply(200, "another")]);
    assert_eq!(kind_of(key.delete(&mut client.call())), Some(ErrorKind::Unknown));
    assert_eq!(key.delete(&mut client.call()), Ok(()));
}

#[test]
fn a_false_condition_settles_the_doubt_of_a_put_in_the_queue() {
    assert_eq!(put_queued(&[BROKEN, TOO_OLD, ScriptedReply::reply(412, "")]), Some(ErrorKind::NeedsUpgrade));
}

#[test]
fn only_the_503_of_a_node_says_that_nothing_was_applied() {
    for (header, kind) in [("Keva-Node: a\r\n", ErrorKind::NotApplied), ("", ErrorKind::Unknown)] {
        let host = FakeHost::default();
        host.reply(&[A], &format!("HTTP/1.1 503 x\r\n{header}\r\nupstream reset"));
        let mut client = host.client(&[A]);
        assert_eq!(kind_of(client.call().put(Put::new("k", "v"))), Some(kind));
        assert_eq!(client.writes.may_have_written(), kind == ErrorKind::Unknown);
    }
}

/// When `keva hold` finds its key gone, it must write it again only with `if_absent`. Another client may have written
/// the key in the meantime.
#[test]
fn a_held_key_that_was_lost_is_written_again_only_if_absent() {
    // The first reply has no `ETag`, so the client does not know the key as its own.
    let (host, mut client) = start(&[DONE, ScriptedReply::reply(204, ""), DONE]);
    let mut key = HeldKey::new("k", "v", TTL);
    for _ in 0..2 {
        assert_eq!(key.keep(&mut client, &|| false), Ok(()));
    }
    let requests = &host.world().requests;
    assert!(!requests[0].contains("if_absent") && requests[2].contains("if_absent"), "{requests:?}");
}

/// The time limit for retrying a write must count from the first attempt that got no reply. The cluster may have
/// applied that attempt, and forgets the idempotency key a fixed time later.
#[test]
fn further_lost_replies_do_not_extend_the_retries_of_a_write() {
    let (host, mut client) = start(&vec![ScriptedReply { reply_after: TTL, ..BROKEN }; 2_000]);
    assert_eq!(kind_of(client.call().within(HOUR).put(Put::new("k", "v"))), Some(ErrorKind::Unknown));
    assert!(host.world().requests.len() > 2, "the write is retried");
    assert!(host.now().0 < REMEMBERED, "the write was retried for {:?}", host.now().0);
}

#[test]
fn further_calls_do_not_extend_the_retries_of_a_held_key() {
    let (host, mut client) = start(&[]);
    let mut key = HeldKey::new("k", "v", TTL);
    let count_puts = || host.world().requests.iter().filter(|request| request.starts_with("PUT")).count();
    let mut lose_replies_until = |end: Duration| {
        while host.now().0 < end {
            host.world().steps.push_back(BROKEN);
            assert!(key.keep(&mut client, &|| false).is_err());
            host.sleep(TTL);
        }
    };

    lose_replies_until(REMEMBERED * 9 / 10);
    let puts = count_puts();
    assert!(puts > 2, "later calls repeat the write");
    lose_replies_until(2 * REMEMBERED);
    assert_eq!(count_puts(), puts, "the cluster may have forgotten the write");
}

#[test]
fn a_lock_leaves_slow_disks_alone_after_two_grants_have_expired() {
    let expired = [
        ScriptedReply { sleep_after: 2 * TTL, ..DONE },
        ScriptedReply::reply(412, ""),
        ScriptedReply::reply(412, ""),
    ];
    for (count, pause) in [(1, Duration::ZERO), (2, TTL)] {
        let (host, mut client) = start(&[expired.repeat(count), vec![DONE]].concat());
        let mut lock = LockKey::new(client.host(), "k", TTL);
        let mut expired_at = host.now();
        let taken = lock.take(&mut client.call(), Some(HOUR), &mut |phase| {
            if phase == WaitPhase::GrantExpired {
                expired_at = host.now();
            }
        });
        assert_eq!(taken, Ok(true));
        assert_eq!(host.now().since(expired_at), pause, "after {count}");
    }
}

#[test]
fn a_write_whose_answer_is_gone_ends_at_once() {
    let (host, mut client) = start(&[BROKEN, ANSWER_GONE, DONE]);
    let error = client.call().put(Put::new("k", "v")).expect_err("no attempt follows");
    assert_eq!(error.kind, ErrorKind::Unknown);
    assert!(error.reason.contains("no longer has its answer"), "{error}");
    assert!(host.now().0 < Duration::from_secs(1), "{:?}", host.now());
}

#[test]
fn a_harmless_write_whose_answer_is_gone_gets_a_new_idempotency_key() {
    let (host, mut client) = start(&[BROKEN, ANSWER_GONE, DONE]);
    assert_eq!(kind_of(client.call().execute(Put::new("k", "v").into_request().harmless_twice())), None);
    let requests = &host.world().requests;
    let name = |at: usize| requests[at].lines().find(|line| line.starts_with("Idempotency-Key"));
    assert!(name(0) == name(1) && name(1) != name(2), "{requests:?}");
}

#[test]
fn a_held_key_whose_answer_is_gone_is_known_by_its_value() {
    for (value, is_own) in [("v", true), ("other", false)] {
        let (_, mut client) = start(&[BROKEN, ANSWER_GONE, ScriptedReply::reply(200, value)]);
        let mut key = HeldKey::new("k", "v", TTL);
        assert_eq!(key.keep(&mut client, &|| false), Ok(()));
        assert_eq!(key.is_held(), is_own);
    }
}

#[test]
fn a_lock_that_is_refused_after_a_lost_reply_is_known_by_its_value() {
    let false_condition = ScriptedReply::reply(412, "");
    for (comparison, is_own) in [(DONE, true), (false_condition, false)] {
        let (_, mut client) = start(&[BROKEN, false_condition, comparison]);
        assert_eq!(take_lock(&mut client, None), Ok(is_own));
    }
}

#[test]
fn a_lock_leaves_the_queue_only_behind_its_own_key() {
    let late_grant = ScriptedReply { reply_after: TTL, ..DONE };
    for (holder, writes) in [("v", 4), ("other", 2)] {
        let read = ScriptedReply::reply(200, holder);
        let (host, mut client) =
            start(&[BROKEN, late_grant, LISTED, read, ScriptedReply::reply(412, ""), DONE]);
        let mut lock = LockKey::new(client.host(), "k", HOUR);
        lock.value = String::from("v");
        assert_eq!(lock.take(&mut client.call(), None, &mut |_| {}), Ok(true));
        let requests = &host.world().requests;
        let count = requests.iter().filter(|request| !request.starts_with("GET")).count();
        assert_eq!(count, writes, "{requests:?}");
    }
}

#[test]
fn a_gone_answer_is_a_success_only_after_an_attempt_in_doubt() {
    let silent = ScriptedReply { reply_after: HOUR, ..DONE };
    for (first, kind) in
        [(BROKEN, None), (silent, None), (ScriptedReply::reply(503, ""), Some(ErrorKind::Unknown))]
    {
        let (host, mut client) = start(&[first, ANSWER_GONE, DONE]);
        assert_eq!(kind_of(client.call().store(Put::new("k", "v"))), kind, "{first:?}");
        assert_eq!(host.world().requests.len(), 2, "it is not executed again");
    }
}

#[test]
fn a_transaction_whose_answer_is_gone_stays_in_doubt_if_it_needs_the_answer() {
    for (json, kind) in [
        (r#"{"if":[{"key":"a","rev":1}],"then":[{"put":"a","value":""},{"delete":"b"}]}"#, None),
        (r#"{"then":[{"delete":"a"}],"else":[{"delete":"b"}]}"#, Some(ErrorKind::Unknown)),
        (r#"{"then":[{"delete":"a"},{"get":"b"}]}"#, Some(ErrorKind::Unknown)),
        (r#"{"then":[{"add":"a","by":1}]}"#, Some(ErrorKind::Unknown)),
    ] {
        let (_, mut client) = start(&[BROKEN, ANSWER_GONE, DONE]);
        assert_eq!(kind_of(client.call().transact(json.into())), kind, "{json}");
    }
}

#[test]
fn a_release_whose_answer_is_gone_has_found_the_lock_held() {
    let (host, mut client) = start(&[BROKEN, ANSWER_GONE]);
    assert_eq!(LockKey::new(&host, "k", TTL).release(&mut client.call()), Ok(true));
}

#[test]
fn a_held_key_whose_answer_is_gone_is_tracked_again() {
    let (host, mut client, mut key) = lose_track_of_held_key();
    let own_value = ScriptedReply::reply(200, "v");
    host.world().steps.extend([own_value, BROKEN, ANSWER_GONE, own_value]);
    assert_eq!(kind_of(key.delete(&mut client.call())), Some(ErrorKind::Unknown));
    assert_eq!(key.keep(&mut client, &|| false), Ok(()));

    // After the deletion, another holder writes the same value.
    host.world().steps.extend([DONE, own_value]);
    assert_eq!(key.delete(&mut client.call()), Ok(()));
}
