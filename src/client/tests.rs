//! What calls report after a certain order of replies and delays. The time is virtual.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::client::call::{Client, ClientSetup};
use crate::client::error::{Error, ErrorKind};
use crate::client::host::{BootTime, Host, NodeIdentity, Socket};
use crate::client::keys::Put;
use crate::client::lock::{HeldKey, LockKey};
use crate::secrets::AccessFile;

const TTL: Duration = Duration::from_secs(3);
const HOUR: Duration = Duration::from_secs(3600);

const DONE: Step = Step::reply(200, "");
const BROKEN: Step = Step::reply(0, "");
const FULL: Step = Step::reply(507, "");
const TOO_OLD: Step = Step::reply(409, r#"{"code":"upgrade-needed"}"#);
const LISTED: Step = Step::reply(200, r#"{"waiters":[{"place":1,"key":"k","value":"v"}]}"#);

/// What happens on one connection.
#[derive(Clone, Copy, Debug)]
struct Step {
    /// With zero, the connection ends without a reply.
    status: u16,
    body: &'static str,
    reply_after: Duration,
    /// How long the host is suspended while it connects, and when it has sent the request.
    sleep_before: Duration,
    sleep_after: Duration,
}

impl Step {
    const fn reply(status: u16, body: &'static str) -> Step {
        let zero = Duration::ZERO;
        Step { status, body, reply_after: zero, sleep_before: zero, sleep_after: zero }
    }
}

#[derive(Debug, Default)]
struct Script {
    now: BootTime,
    random: u128,
    /// After the last one, all connections are refused.
    steps: VecDeque<Step>,
    requests: Vec<String>,
    longest_connect_timeout: Duration,
}

#[derive(Clone, Debug, Default)]
struct ScriptedHost(Arc<Mutex<Script>>);

impl ScriptedHost {
    fn script(&self) -> MutexGuard<'_, Script> {
        self.0.lock().expect("there is one thread")
    }
}

impl Host for ScriptedHost {
    fn now(&self) -> BootTime {
        self.script().now
    }

    fn random(&self) -> u128 {
        self.script().random += 1;
        self.script().random
    }

    fn name(&self) -> String {
        String::from("host")
    }

    fn process_id(&self) -> u32 {
        1
    }

    fn look_up(&self, _: &str, port: u16, _: Duration) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))])
    }

    fn connect(
        &self,
        _: SocketAddr,
        _: Option<NodeIdentity<'_>>,
        timeout: Duration,
    ) -> io::Result<Box<dyn Socket>> {
        let mut script = self.script();
        script.longest_connect_timeout = script.longest_connect_timeout.max(timeout);
        let step = script.steps.pop_front().ok_or(io::ErrorKind::ConnectionRefused)?;
        script.now = script.now + step.sleep_before;

        let mut reply = VecDeque::new();
        if step.status > 0 {
            write!(reply, "HTTP/1.1 {} x\r\nKeva-Revision: 1\r\n\r\n{}", step.status, step.body)?;
        }
        Ok(Box::new(ScriptedSocket {
            host: self.clone(),
            step,
            reply,
            reply_at: script.now + step.reply_after,
        }))
    }

    fn wait_for_input(&self, _: &[&dyn Socket], timeout: Duration) {
        self.sleep(timeout);
    }

    fn sleep(&self, time: Duration) {
        let mut script = self.script();
        script.now = script.now + time;
    }

    fn read_access_file(&self, _: &Path) -> Option<AccessFile> {
        None
    }
}

#[derive(Debug)]
struct ScriptedSocket {
    host: ScriptedHost,
    step: Step,
    reply: VecDeque<u8>,
    reply_at: BootTime,
}

impl Socket for ScriptedSocket {
    fn set_timeout(&mut self, _: Duration) -> io::Result<()> {
        Ok(())
    }
}

impl Read for ScriptedSocket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.host.now() < self.reply_at {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.reply.read(into)
    }
}

impl Write for ScriptedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.host.script().requests.push(String::from_utf8_lossy(bytes).into_owned());
        self.host.sleep(self.step.sleep_after);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn start(steps: &[Step]) -> (ScriptedHost, Client) {
    let host = ScriptedHost::default();
    host.script().steps.extend(steps);
    let setup = ClientSetup { timeout: Duration::from_secs(15), ..ClientSetup::default() };
    let client = Client::new(Arc::new(host.clone()), setup).expect("the default node");
    (host, client)
}

fn kind_of<T>(result: Result<T, Error>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind)
}

fn put_in_line(steps: &[Step]) -> Option<ErrorKind> {
    let (_, mut client) = start(steps);
    let put = Put { if_absent: true, ttl: Some(TTL), ..Put::new("k", "v") };
    kind_of(client.call().put_in_line(&put, TTL))
}

fn take_lock(client: &mut Client, slots: Option<u32>) -> Result<bool, Error> {
    let mut lock = LockKey::new(client.host(), "k", TTL);
    lock.slots = slots;
    lock.take(&mut client.call(), Some(Duration::ZERO), &mut |_| {})
}

/// The cluster has forgotten the idempotency key, and would apply the write again.
#[test]
fn a_write_is_not_repeated_after_a_long_suspend() {
    for first in [BROKEN, Step { reply_after: HOUR, ..BROKEN }] {
        let (host, mut client) = start(&[first, Step { sleep_before: HOUR, ..DONE }]);
        assert_eq!(kind_of(client.call().put(Put::new("k", "v"))), Some(ErrorKind::Unknown));
        assert_eq!(host.script().requests.len(), 1);
    }
}

#[test]
fn a_list_from_before_a_long_suspend_allows_no_repetition() {
    let (host, mut client) = start(&[Step { reply_after: TTL, ..BROKEN }, LISTED, DONE]);
    // The host falls asleep between the read of the line and its reply.
    let has_slept = Cell::new(false);
    let sleep_once = || {
        if host.script().requests.len() == 2 && !has_slept.replace(true) {
            host.sleep(HOUR);
        }
        false
    };
    let result = client.call().unless(&sleep_once).put_in_line(&Put::new("k", "v"), 2 * HOUR);
    assert_eq!(kind_of(result), Some(ErrorKind::Unknown));
}

#[test]
fn a_suspend_does_not_lengthen_later_attempts() {
    let timeout = Duration::from_millis(400);
    let (host, mut client) = start(&[Step { sleep_before: HOUR, reply_after: HOUR, ..DONE }, DONE]);
    assert_eq!(kind_of(client.call().within(timeout).endless().get("k")), None);
    assert!(host.script().longest_connect_timeout <= 2 * timeout);
}

#[test]
fn a_repeated_long_poll_waits_only_for_the_rest() {
    let (host, mut client) = start(&[Step { reply_after: Duration::from_millis(5900), ..BROKEN }, DONE]);
    assert_eq!(kind_of(client.call().wait_for("k", Duration::from_secs(10))), None);
    let requests = &host.script().requests;
    assert!(requests[0].contains("?wait=10000ms&") && requests[1].contains("?wait=4000ms&"), "{requests:?}");
}

#[test]
fn a_put_whose_grant_cannot_be_confirmed_is_not_denied() {
    let late_grant = Step { sleep_after: TTL / 2, ..DONE };
    assert_eq!(put_in_line(&[late_grant]), Some(ErrorKind::Unknown));
    assert_eq!(put_in_line(&[late_grant, FULL]), Some(ErrorKind::Unknown));
    assert_eq!(put_in_line(&[late_grant, TOO_OLD]), None);
}

#[test]
fn a_lock_whose_grant_cannot_be_confirmed_or_released_is_not_denied() {
    let (_, mut client) = start(&[Step { sleep_after: TTL / 2, ..DONE }]);
    assert_eq!(kind_of(take_lock(&mut client, None)), Some(ErrorKind::Unknown));
}

/// That node may be behind, or the earlier attempt may arrive after an upgrade.
#[test]
fn a_missing_upgrade_settles_no_doubt() {
    let (_, mut client) = start(&[BROKEN, TOO_OLD]);
    let result = client.call().put(Put { slots: Some(1), ..Put::new("k/", "v") });
    assert_eq!(kind_of(result), Some(ErrorKind::Unknown));
}

#[test]
fn a_refusal_settles_no_doubt_of_a_put_in_line() {
    assert_eq!(put_in_line(&[BROKEN, FULL, FULL]), Some(ErrorKind::Unknown));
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
        host.script().steps.push_back(step);
        assert_eq!(kind_of(key.keep(&mut client, &|| false)), Some(ErrorKind::Unknown), "{step:?}");
    }
}

/// The first attempt may still be on its way.
#[test]
fn a_place_in_line_settles_no_doubt() {
    let lost_place = Step { reply_after: TTL / 3, ..Step::reply(503, r#"{"code":"lost-place"}"#) };
    assert_eq!(put_in_line(&[BROKEN, lost_place, LISTED]), Some(ErrorKind::Unknown));
}

/// With another idempotency key, a late copy of the first attempt could take the lock again after its release.
#[test]
fn a_race_repeats_the_write_that_is_in_doubt() {
    let (host, mut client) = start(&[BROKEN, FULL, FULL, Step::reply(204, ""), DONE]);
    assert_eq!(take_lock(&mut client, None), Ok(true));
    let requests = &host.script().requests;
    let key_of = |number: usize| requests[number].lines().find(|line| line.starts_with("Idempotency-Key"));
    assert_eq!(key_of(0), key_of(4));
}

#[test]
fn a_free_key_needs_one_connection_on_a_slow_link() {
    let round_trip = Duration::from_millis(300);
    let grant = Step { sleep_before: round_trip, reply_after: round_trip * 11 / 10, ..DONE };
    let (host, mut client) = start(&[grant, LISTED]);
    assert_eq!(kind_of(client.call().put_in_line(&Put::new("k", "v"), TTL)), None);
    assert_eq!(host.script().requests.len(), 1);
}

/// The first write of the key has no reply, and the host is suspended while it connects for the repetition.
fn lose_track_of_held_key() -> (ScriptedHost, Client, HeldKey) {
    let (host, mut client) = start(&[]);
    let mut key = HeldKey::new("k", "v", TTL);
    for step in [BROKEN, Step { sleep_before: HOUR, ..DONE }] {
        host.script().steps.push_back(step);
        assert_eq!(kind_of(key.keep(&mut client, &|| false)), Some(ErrorKind::Unknown));
    }
    (host, client, key)
}

#[test]
fn a_held_key_does_not_replace_a_newer_holder_after_a_long_suspend() {
    let (host, mut client, mut key) = lose_track_of_held_key();
    host.script().steps.push_back(DONE);
    assert_eq!(key.keep(&mut client, &|| false), Ok(()));
    assert!(host.script().requests[1].starts_with("GET") && !key.is_held());
}

#[test]
fn a_held_key_that_may_remain_is_not_reported_as_deleted() {
    let (host, mut client, mut key) = lose_track_of_held_key();
    host.script().steps.extend([Step::reply(200, "v"), Step::reply(200, "another")]);
    assert_eq!(kind_of(key.delete(&mut client.call())), Some(ErrorKind::Unknown));
    assert_eq!(key.delete(&mut client.call()), Ok(()));
}

#[test]
fn a_false_condition_settles_the_doubt_of_a_put_in_line() {
    assert_eq!(put_in_line(&[BROKEN, TOO_OLD, Step::reply(412, "")]), Some(ErrorKind::NeedsUpgrade));
}

#[test]
fn only_the_503_of_a_node_says_that_nothing_was_applied() {
    for (body, kind) in
        [(r#"{"code":"no-leader"}"#, ErrorKind::NotApplied), ("upstream reset", ErrorKind::Unknown)]
    {
        let (_, mut client) = start(&[Step::reply(503, body)]);
        assert_eq!(kind_of(client.call().put(Put::new("k", "v"))), Some(kind));
        assert_eq!(client.writes.may_have_written(), kind == ErrorKind::Unknown);
    }
}

/// A newer holder may write the key between the read and the write.
#[test]
fn a_held_key_that_was_lost_is_written_again_only_if_absent() {
    // The first reply has no `ETag`, so the client does not know the key as its own.
    let (host, mut client) = start(&[DONE, Step::reply(204, ""), DONE]);
    let mut key = HeldKey::new("k", "v", TTL);
    for _ in 0..2 {
        assert_eq!(key.keep(&mut client, &|| false), Ok(()));
    }
    let requests = &host.script().requests;
    assert!(!requests[0].contains("if_absent") && requests[2].contains("if_absent"), "{requests:?}");
}
