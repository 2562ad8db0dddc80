//! Tests that the client leaves a silent node soon, and stays with a slow one. The time is virtual.

use std::ops::ControlFlow;
use std::time::Duration;

use crate::client::error::Error;
use crate::client::fake_host::{A, B, C, FakeHost, HOUR, ScriptedReply, World};
use crate::client::host::{BootTime, Host as _};
use crate::client::keys::Put;
use crate::client::lock::{Deadlines, Holder, LockKey};
use crate::client::watch::Watched;

const DONE: &str = "HTTP/1.1 200 OK\r\nKeva-Revision: 1\r\n\r\n";
const TTL: Duration = Duration::from_secs(3);

const PROMPT: ScriptedReply = ScriptedReply::reply(200, "");
const OFF: ScriptedReply = ScriptedReply { connect_after: HOUR, ..PROMPT };
const FROZEN: ScriptedReply = ScriptedReply { reply_after: HOUR, check_after: HOUR, ..PROMPT };

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn cluster(nodes: [ScriptedReply; 3], reply: &str) -> FakeHost {
    let host = FakeHost::default();
    host.reply(&[A, B, C], reply);
    host.world().delays = [A, B, C].into_iter().zip(nodes).collect();
    host
}

fn requests(host: &FakeHost, start: &str) -> Vec<String> {
    host.world().requests.iter().filter(|request| request.starts_with(start)).cloned().collect()
}

fn put(host: &FakeHost, endpoints: &[&str]) {
    host.client(endpoints).call().put(Put::new("k", "v")).expect("a node works");
}

#[test]
fn silent_nodes_cost_less_than_a_quarter_second() {
    for (first, second, writes) in [(OFF, PROMPT, 1), (OFF, OFF, 1), (FROZEN, PROMPT, 2), (FROZEN, FROZEN, 2)]
    {
        let host = cluster([first, second, PROMPT], DONE);
        put(&host, &[A, B, C]);
        assert!(host.now().0 < millis(250), "{:?}", host.now());
        assert_eq!(requests(&host, "PUT").len(), writes);
    }
}

/// The first node still passes health checks, so the client tries the next node only when the first has used up its
/// share of the timeout.
#[test]
fn a_silent_node_leaves_time_for_the_next_even_with_a_short_timeout() {
    let host = cluster([ScriptedReply { reply_after: HOUR, ..PROMPT }, PROMPT, PROMPT], DONE);
    let mut client = host.client(&[A, B]);
    client.call().within(Duration::from_secs(1)).put(Put::new("k", "v")).expect("the second node works");
}

/// A name lookup that hangs must delay the failover to the next node only briefly. With multicast DNS, a host answers
/// lookups of its own name, so a lookup hangs while the host is down.
#[test]
fn a_name_that_hangs_costs_as_little() {
    let host = cluster([PROMPT; 3], DONE);
    host.world().hanging_name = "a.local";
    put(&host, &["a.local", B]);
    assert!(host.now().0 < millis(250));
}

#[test]
fn a_replaced_token_does_not_keep_the_client_at_a_silent_node() {
    let host = cluster([FROZEN, PROMPT, PROMPT], DONE);
    host.world().check_reply = Some("HTTP/1.1 401 x\r\nContent-Length: 0\r\n\r\n");
    put(&host, &[A, B, C]);
    assert!(host.now().0 < millis(250));
}

#[test]
fn a_slow_cluster_gets_each_write_once() {
    let slow_disk = ScriptedReply { reply_after: millis(2400), ..PROMPT };
    let far = ScriptedReply { connect_after: millis(300), check_after: millis(300), ..slow_disk };
    let leader = ScriptedReply { check_after: millis(300), ..slow_disk };
    let follower = ScriptedReply { check_after: millis(800), ..slow_disk };
    for nodes in [[slow_disk; 3], [far; 3], [follower, leader, follower]] {
        let host = cluster(nodes, DONE);
        put(&host, &[A, B, C]);
        assert_eq!(requests(&host, "PUT").len(), 1, "{nodes:?}");
    }
}

#[test]
fn a_far_node_gets_its_turn_after_near_ones_have_refused() {
    let host = cluster(
        [
            ScriptedReply { connect_after: millis(900), ..PROMPT },
            ScriptedReply { connect_after: millis(100), ..PROMPT },
            PROMPT,
        ],
        "HTTP/1.1 507 x\r\n\r\n",
    );
    host.world().replies.insert(A.into(), DONE.into());
    host.client(&[A, B, C]).call().single_round().put(Put::new("k", "v")).expect("A has space");
    assert_eq!(requests(&host, "PUT").len(), 3);
}

/// Takes a lock by waiting at node A, whose queue lists the waiter as connected to `listed_node`. Any other node grants
/// the lock at once.
fn wait_at_a(endpoints: &[&str], listed_node: &str, prepare: impl FnOnce(&mut World)) -> FakeHost {
    let queue =
        format!(r#"{DONE}{{"waiters":[{{"place":1,"key":"k","node":"{listed_node}","value":"v"}}]}}"#);
    let host = cluster([ScriptedReply { reply_after: millis(60_000), ..PROMPT }, PROMPT, PROMPT], &queue);
    prepare(&mut host.world());
    let mut lock = LockKey::new(&host, "k", HOUR);
    lock.value = String::from("v");
    assert_eq!(lock.take(&mut host.client(endpoints).call(), None, &mut |_| {}), Ok(true));
    host
}

/// A client that is queued for a lock must quickly move to another node when its own goes silent. After three seconds,
/// the leader removes that node's clients from the queue.
#[test]
fn a_waiter_leaves_a_silent_node_in_time() {
    for at in (1..12_000).step_by(170).map(millis) {
        let host = wait_at_a(&[A, B, C], "checked", |world| world.power_cut = Some((A, BootTime(at))));
        assert!(host.now().0 < at + millis(1600), "{at:?}: {:?}", host.now());
    }
}

#[test]
fn a_waiter_sends_the_heartbeats_that_it_has_promised() {
    for endpoints in [&[A][..], &[A, B, C]] {
        let host = wait_at_a(endpoints, "checked", |_| {});
        let [write] = &requests(&host, "PUT")[..] else { panic!("the write was retried") };
        let header = write.lines().find_map(|line| line.strip_suffix(" 3600000ms")).expect("a promise");
        let heartbeats = requests(&host, "GET /readyz").iter().filter(|check| check.contains(header)).count();
        assert!((45..50).contains(&heartbeats), "{heartbeats}");
    }
}

#[test]
fn a_waiter_whose_heartbeats_miss_its_node_takes_its_promise_back() {
    for (node, check_reply) in
        [("another", None), ("checked", Some("HTTP/1.1 404 x\r\nContent-Length: 0\r\n\r\n"))]
    {
        let host = wait_at_a(&[A], node, |world| world.check_reply = check_reply);
        let promises: Vec<bool> =
            requests(&host, "PUT").iter().map(|write| write.contains("Keva-Waiter")).collect();
        assert_eq!(promises, [true, false]);
    }
}

#[test]
fn a_heartbeat_without_a_reply_does_not_delay_the_next() {
    let host = cluster([ScriptedReply { reply_after: millis(2900), ..FROZEN }; 3], DONE);
    let taken = LockKey::new(&host, "k", HOUR).take(&mut host.client(&[A]).call(), None, &mut |_| {});
    assert_eq!((taken, requests(&host, "GET /readyz").len()), (Ok(true), 2));
}

#[test]
fn a_node_that_has_failed_once_can_take_over() {
    let host = cluster([PROMPT, FROZEN, FROZEN], "HTTP/1.1 504 x\r\n\r\n");
    let is_late = || host.now().0 > millis(250);
    assert!(host.client(&[A, B, C]).call().unless(&is_late).get("k").is_err());
    assert_eq!(requests(&host, "GET /v1").iter().filter(|read| read.contains(A)).count(), 2);
}

/// A lock holder that runs for ten seconds. When A has lost power, the next renewal at another node waits for a slow
/// election.
struct Command(FakeHost);

impl Holder for Command {
    fn pause(&mut self, time: Duration) -> Option<Duration> {
        self.0.sleep(time);
        if self.0.now().0 < millis(10_000) { None } else { Some(TTL) }
    }

    fn on_renewed(&mut self, deadlines: Deadlines) {
        assert_eq!(deadlines.kill_at.since(deadlines.give_up_at), TTL / 6);
        if self.0.world().asked.iter().any(|node| node == B) {
            self.0.world().delays.clear();
        }
    }
}

#[test]
fn a_lock_of_three_seconds_outlasts_an_election() {
    let electing = ScriptedReply { reply_after: millis(1200), check_after: millis(1200), ..PROMPT };
    let host = cluster([PROMPT, electing, electing], DONE);
    host.world().power_cut = Some((A, BootTime(millis(2001))));
    let mut client = host.client(&[A, B, C]);
    let mut lock = LockKey::new(&host, "k", TTL);
    assert_eq!(lock.try_take(&mut client.call()), Ok(true));
    let kept = lock.keep_while_needed(&mut client, &mut Command(host));
    let timeout = kept.expect("it is renewed").expect("it is still held");
    assert_eq!(lock.release(&mut client.call().within(timeout)), Ok(true));
}

/// How long a watch needs for the change that only C sends. The streams of A and B go silent after `sent`.
fn time_of_watch(header: &str, sent: &str) -> u64 {
    let head = format!("HTTP/1.1 200 OK\r\n{header}Keva-Revision: 1\r\n\r\n");
    let host = cluster([ScriptedReply { close_after: HOUR, ..PROMPT }; 3], &format!("{head}{sent}"));
    host.world().replies.insert(C.into(), head + "{\"event\":\"put\",\"revision\":2}\n");
    let watched = host
        .client(&[A, B, C])
        .call()
        .watch::<Error>(Watched::Key("k"), None, |_| Ok(ControlFlow::Break(())));
    assert_eq!(watched, Ok(()));
    host.now().0.as_secs()
}

#[test]
fn a_watch_expects_only_the_heartbeats_that_its_node_has_promised() {
    assert_eq!(time_of_watch("Keva-Heartbeat: ?1\r\n", ""), 2 + 2);
    assert_eq!(time_of_watch("Keva-Heartbeat: ?1\r\n", "{\"event\""), 2 + 4);
    assert_eq!(time_of_watch("", ""), 20 + 20);
}
