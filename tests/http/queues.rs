//! Writes that wait in line: `?if_absent&wait`, `?slots`, and `?waiters`.

use keva::common::secrets::Token;
use keva::node::replica::io::{NotApplied, Outcome};
use serde_json::json;

use crate::rights::{self, bearer, rights};
use support::http::{Answer, Client, VALUE_BYTES_MAX, get, parse, put, request};
use support::pipe::Pipe;

const LOCK: &str = "lock?if_absent&wait=1m";
const WRITER: &str = "127.0.0.1";
const ONCE: &str = "Idempotency-Key: once\r\n";

fn path(target: &str) -> String {
    format!("/v1/storage/key/{target}")
}

/// A client whose key `lock` is held, at revision 2.
fn with_holder() -> Client {
    let mut client = Client::new();
    assert_eq!(client.ask(put(LOCK, "holder")).etag(), Some(2), "a free lock is written at once");
    client
}

/// Sends a write that has to wait, on a connection of its own.
#[track_caller]
fn join(client: &mut Client, target: &str, headers: &str, value: &str) -> Pipe {
    let waiter = client.open(&request("POST", &path(target), headers, value));
    assert_eq!(waiter.output(), "", "{target} does not wait");
    waiter
}

#[track_caller]
pub(crate) fn answer_of(waiter: &Pipe) -> Answer {
    let mut answers = parse(&waiter.state().output, |_| false);
    assert_eq!(answers.len(), 1, "{answers:?}");
    answers.remove(0)
}

/// Deletes the key, and returns the revision of that.
fn release(client: &mut Client, key: &str) -> u64 {
    client.tell("DELETE", &path(key), "", "").header("keva-revision").unwrap().parse().unwrap()
}

fn waiters(client: &mut Client, key: &str) -> String {
    client.ask(get(&format!("{key}?waiters"))).text().to_owned()
}

#[test]
fn a_hand_over_is_one_entry_and_one_put() {
    let mut client = with_holder();
    let names = ["a", "b", "c"];
    let line = names.map(|name| join(&mut client, LOCK, "Content-Type: text/csv\r\n", name));
    let watch = client.open(&get("lock?watch"));
    for (position, name) in names.into_iter().enumerate() {
        watch.state().output.clear();
        let before = client.revision();
        let freed_at = release(&mut client, "lock");
        assert_eq!((freed_at, client.revision()), (before + 1, before + 1));

        let granted = answer_of(&line[position]);
        assert_eq!((granted.status, granted.etag()), (200, Some(freed_at)));
        assert!(line[position + 1..].iter().all(|waiter| waiter.output().is_empty()));
        let read = client.ask(get("lock"));
        assert_eq!((read.text(), read.header("content-type")), (name, Some("text/csv")));
        let events = watch.output();
        assert_eq!((events.matches("put").count(), events.contains("delete")), (1, false), "{events}");
    }
}

#[test]
fn the_ttl_begins_at_the_grant_and_its_end_hands_over() {
    let mut client = with_holder();
    let first = join(&mut client, &format!("{LOCK}&ttl=2s"), "", "first");
    let second = join(&mut client, LOCK, "", "second");
    client.pass(3_000);
    release(&mut client, "lock");
    client.pass(2_000);
    assert_eq!((first.statuses(), second.statuses()), (vec![200], vec![]));
    client.pass(2);
    assert_eq!(second.statuses(), [200]);
}

#[test]
fn a_client_that_does_not_wait_cannot_slip_in() {
    let mut client = with_holder();
    let waiter = join(&mut client, LOCK, "", "waiter");
    client.sent.clear();
    client.feed(request("DELETE", &path("lock"), "", "") + &put("lock?if_absent", "quick"));
    assert_eq!((client.statuses(), waiter.statuses()), (vec![200, 412], vec![200]));
}

/// `timeout` bounds the steps that need a majority, not the wait.
#[test]
fn a_client_whose_time_is_up_has_left() {
    let mut client = with_holder();
    let target = "lock?if_absent&wait=8s&timeout=1s";
    let waiter = join(&mut client, target, ONCE, "late");
    client.pass(7_999);
    assert_eq!(waiter.output(), "");
    client.pass(3);
    let failed = answer_of(&waiter);
    assert_eq!((failed.problem(), failed.etag()), ((412, "precondition-failed".into()), Some(2)));

    release(&mut client, "lock");
    assert_eq!(client.tell("POST", &path(target), ONCE, "late").status, 412, "the stored outcome");
    assert_eq!(client.ask(get("lock")).status, 204);
}

#[test]
fn a_client_that_disconnects_leaves() {
    let mut client = with_holder();
    let gone = join(&mut client, LOCK, "", "gone");
    let next = join(&mut client, LOCK, "", "next");
    client.hang_up(&gone);
    assert_eq!(waiters(&mut client, "lock"), "1 lock next\n");
    release(&mut client, "lock");
    assert_eq!((gone.statuses(), next.statuses()), (vec![], vec![200]));
}

#[test]
fn the_same_idempotency_key_takes_the_place_over() {
    let mut client = with_holder();
    let first = join(&mut client, "lock?if_absent&wait=1s", ONCE, "a");
    let other = join(&mut client, LOCK, "", "b");
    let second = join(&mut client, LOCK, ONCE, "a");
    assert_eq!(answer_of(&first).problem(), (409, "taken-over".into()));
    client.hang_up(&first);
    client.pass(2_000);
    assert_eq!(waiters(&mut client, "lock"), "1 lock a\n2 lock b\n");
    for (target, value) in [(LOCK, "another value"), ("elsewhere", "a")] {
        assert_eq!(client.tell("POST", &path(target), ONCE, value).status, 422, "{target}");
    }

    let granted_at = release(&mut client, "lock");
    assert_eq!((answer_of(&second).etag(), other.statuses()), (Some(granted_at), vec![]));
    for target in [LOCK, "lock?if_absent"] {
        let repeated = client.tell("POST", &path(target), ONCE, "a");
        assert_eq!((repeated.status, repeated.etag()), (200, Some(granted_at)), "{target}");
    }
}

#[test]
fn the_same_request_without_wait_gives_the_place_up() {
    let mut client = with_holder();
    let waiter = join(&mut client, LOCK, ONCE, "a");
    assert_eq!(client.tell("POST", &path("lock?if_absent"), ONCE, "a").status, 412);
    assert_eq!(answer_of(&waiter).problem(), (409, "taken-over".into()));
    release(&mut client, "lock");
    assert_eq!(client.ask(get("lock")).status, 204);
}

#[test]
fn slots_bound_the_keys_below_a_prefix() {
    let mut client = Client::new();
    for (target, status) in [
        ("reboot0", 200),
        ("reboot/a?slots=2", 200),
        ("reboot/b?slots=2&if_absent&ttl=1h", 200),
        ("reboot/c?slots=2", 412),
        ("reboot/c?slots=2&wait=1s", 412),
        // A host that has rebooted takes its own slot again.
        ("reboot/a?slots=2", 200),
        ("reboot/a?slots=3&if_absent", 412),
        ("reboot/rack/a?slots=1", 200),
        ("reboot/c?slots=3", 412),
        ("reboot/c?slots=1000", 200),
    ] {
        assert_eq!(client.ask(put(target, "")).status, status, "{target}");
    }
}

#[test]
fn a_queue_for_slots_has_one_number_and_one_order() {
    let mut client = Client::new();
    for key in ["reboot/a", "reboot/b"] {
        client.ask(put(key, ""));
    }
    let line =
        ["z", "y", "x"].map(|host| join(&mut client, &format!("reboot/{host}?slots=2&wait=1m"), "", host));
    assert_eq!(client.ask(put("reboot/w?slots=1&wait=1m", "")).problem(), (409, "other-slots".into()));
    assert_eq!(waiters(&mut client, "reboot/"), "1 reboot/z z\n2 reboot/y y\n3 reboot/x x\n");
    assert_eq!(waiters(&mut client, "reboot/y"), "2 reboot/y y\n");

    client.tell("DELETE", "/v1/storage/keys?prefix=reboot/", "", "");
    assert_eq!(line.each_ref().map(Pipe::statuses), [vec![200], vec![200], vec![]]);
    release(&mut client, "reboot/y");
    assert_eq!(line[2].statuses(), [200]);
}

/// One entry changes a key only once, so the second grant needs an entry that no client sends.
#[test]
fn two_waiters_for_the_same_slot_both_get_it() {
    let mut client = Client::new();
    client.ask(put("reboot/a", ""));
    let line = ["1", "2"].map(|value| join(&mut client, "reboot/b?slots=1&wait=1m", "", value));
    let freed_at = release(&mut client, "reboot/a");
    assert_eq!(line.map(|waiter| answer_of(&waiter).etag()), [Some(freed_at), Some(freed_at + 1)]);
}

#[test]
fn waiters_are_listed_as_text_and_as_json() {
    let mut client = with_holder();
    assert_eq!(waiters(&mut client, "lock"), "");
    let _first = join(&mut client, LOCK, "", "host 1\n");
    let _second = join(&mut client, LOCK, "", "b");
    assert_eq!(waiters(&mut client, "lock"), "1 lock host%201%0A\n2 lock b\n");
    assert_eq!(waiters(&mut client, "loc"), "");

    let expected = json!({"revision": 4, "waiters": [
        {"place": 1, "key": "lock", "joined": 3, "node": "host1", "writer": WRITER, "value": "host 1\n"},
        {"place": 2, "key": "lock", "joined": 4, "node": "host1", "writer": WRITER, "value": "b"},
    ]});
    for target in ["lock?waiters", "lock?waiters&consistency=stale&timeout=1s"] {
        assert_eq!(client.tell("GET", &path(target), "Accept: application/json\r\n", "").json(), expected);
    }
}

#[test]
fn all_queues_below_a_prefix_are_listed_in_pages() {
    let mut client = with_holder();
    client.ask(put("builds/a", ""));
    let _waiters = [(LOCK, "1"), ("builds/z?slots=1&wait=1m", "2"), ("builds/y?slots=1&wait=1m", "3")]
        .map(|(target, value)| join(&mut client, target, "", value));
    let mut lines =
        |query: &str| client.tell("GET", &format!("/v1/storage/keys?waiters{query}"), "", "").json();

    let builds = json!({"line": "builds/", "waiters": [
        {"place": 1, "key": "builds/z", "joined": 5, "node": "host1", "writer": WRITER, "value": "2"},
        {"place": 2, "key": "builds/y", "joined": 6, "node": "host1", "writer": WRITER, "value": "3"},
    ]});
    let lock = json!({"line": "lock", "waiters": [
        {"place": 1, "key": "lock", "joined": 4, "node": "host1", "writer": WRITER, "value": "1"},
    ]});
    assert_eq!(lines(""), json!({"revision": 6, "lines": [builds, lock], "next": null}));
    assert_eq!(lines("&limit=1"), json!({"revision": 6, "lines": [builds], "next": "builds/"}));
    for query in ["&limit=1&after=builds/", "&prefix=lo&consistency=stale"] {
        assert_eq!(lines(query), json!({"revision": 6, "lines": [lock], "next": null}), "{query}");
    }
    assert_eq!(lines("&prefix=none")["lines"], json!([]));
}

#[test]
fn a_queue_with_long_values_ends_its_page_but_is_whole() {
    let mut client = with_holder();
    client.ask(put("other", ""));
    let long = "x".repeat(VALUE_BYTES_MAX);
    let _waiters = [LOCK, LOCK, "other?if_absent&wait=1m"].map(|target| join(&mut client, target, "", &long));

    let page = client.tell("GET", "/v1/storage/keys?waiters", "", "").json();
    assert_eq!(page["lines"][0]["waiters"][1]["place"], 2);
    assert_eq!((page["lines"].get(1), &page["next"]), (None, &json!("lock")));
}

#[test]
fn only_a_client_that_may_write_the_key_sees_who_waits() {
    let writer = Token::random();
    let reader = Token::random();
    let mut client =
        rights::client(&[(&writer, rights(&[], &["lock"])), (&reader, rights(&[""], &[]))], None);
    client.tell("PUT", &path(LOCK), &bearer(&writer), "holder");
    let _waiter = join(&mut client, LOCK, &bearer(&writer), "next");

    for (token, expected) in [(&writer, Some(&json!("web"))), (&reader, None)] {
        let headers = bearer(token) + "Accept: application/json\r\n";
        let of_key = client.tell("GET", &path("lock?waiters"), &headers, "").json();
        let of_prefix = client.tell("GET", "/v1/storage/keys?prefix=lock&waiters", &headers, "").json();
        assert_eq!(of_key["waiters"][0]["value"], "next");
        assert_eq!(of_key["waiters"][0].get("writer"), expected);
        assert_eq!(of_prefix["lines"][0]["waiters"], of_key["waiters"]);
    }
}

#[test]
fn wrong_parameters_of_queues() {
    for (method, query, code) in [
        ("PUT", "a/k?wait=1s", "bad-parameter"),
        ("PUT", "a/k?if_absent&wait", "bad-parameter"),
        ("PUT", "a/k?if_absent&wait=301s", "bad-parameter"),
        ("PUT", "a/k?if_rev=2&wait=1s", "bad-parameter"),
        ("POST", "a/k?if_absent&wait=1s&append", "bad-parameter"),
        ("POST", "a/k?if_absent&wait=1s&add=1", "bad-parameter"),
        ("POST", "a/k?if_absent&wait=1s&delete", "bad-parameter"),
        ("PUT", "k?slots=2", "bad-parameter"),
        ("PUT", "a/?slots=2", "bad-parameter"),
        ("PUT", "a/k?slots", "bad-parameter"),
        ("PUT", "a/k?slots=0", "bad-parameter"),
        ("PUT", "a/k?slots=1001", "bad-parameter"),
        ("PUT", "a/k?slots=two", "bad-parameter"),
        ("PUT", "a/k?slots=2&if_rev=2", "bad-parameter"),
        ("POST", "a/k?slots=2&append", "bad-parameter"),
        ("POST", "a/k?slots=2&add=1", "bad-parameter"),
        ("POST", "a/k?slots=2&delete", "bad-parameter"),
        ("DELETE", "a/k?slots=2", "unknown-parameter"),
        ("PUT", "a/k?waiters", "unknown-parameter"),
        ("GET", "a/k?waiters=all", "bad-parameter"),
        ("GET", "a/k?waiters&watch", "bad-parameter"),
        ("GET", "a/k?waiters&wait=1s", "bad-parameter"),
    ] {
        let answer = Client::refusal(method, &path(query), "", "");
        assert_eq!(answer.problem(), (400, code.into()), "{method} {query}");
    }
}

#[test]
fn one_client_gets_seven_eighths_of_the_4_mib_for_all_queues() {
    let mut client = with_holder();
    let value = "v".repeat(VALUE_BYTES_MAX);
    let line: Vec<Pipe> =
        (0..(4 << 20) / 8 * 7 / VALUE_BYTES_MAX).map(|_| join(&mut client, LOCK, "", &value)).collect();
    assert_eq!(client.ask(put(LOCK, &value)).problem(), (409, "line-full".into()));
    client.hang_up(&line[0]);
    join(&mut client, LOCK, "", &value);
}

#[test]
fn a_lost_place_has_no_effect() {
    let answer = Client::answer_to(Outcome::NotApplied(NotApplied::LostPlace), "PUT", &path(LOCK), "");
    assert_eq!((answer.problem(), answer.member("applied")), ((503, "lost-place".into()), "no".into()));
}

/// A waiter with an idempotency key keeps its place, so that its client can take it over at another node.
#[test]
fn a_stopping_node_sends_its_waiters_on() {
    let mut client = with_holder();
    let plain = join(&mut client, LOCK, "", "plain");
    let named = join(&mut client, LOCK, ONCE, "named");
    client.node.ask_to_stop();
    client.pass(1);
    assert_eq!(answer_of(&plain).problem(), (503, "stopping".into()));
    assert_eq!(named.statuses(), [504]);
    let left: Vec<_> = client.store().waiters("lock").iter().map(|waiter| waiter.value.to_vec()).collect();
    assert_eq!(left, [b"named"]);
}

#[test]
fn requests_after_a_waiting_write_wait_for_it() {
    let mut client = Client::new();
    let requests = [put("lock", "holder"), put(LOCK, "mine"), put("work", "done"), get("lock")];
    let pipeline = client.open(&requests.concat());
    assert_eq!((pipeline.statuses(), client.store().get("work")), (vec![200], None));

    release(&mut client, "lock");
    assert_eq!(pipeline.statuses(), [200; 4]);
    assert!(pipeline.output().ends_with("mine"));
}

#[test]
fn queues_and_their_results_are_counted() {
    let mut client = with_holder();
    client.ask(put("other", ""));
    let _granted = join(&mut client, "other?if_absent&wait=1m", "", "");
    let _late = [(); 2].map(|()| join(&mut client, "lock?if_absent&wait=1s", "", ""));
    let gone = [(); 3].map(|()| join(&mut client, LOCK, "", ""));
    assert_eq!(["keva_lines", "keva_waiters"].map(|name| client.metric(name)), [2.0, 6.0]);
    let results =
        ["granted", "timeout", "abandoned"].map(|result| format!("keva_waits_total{{result=\"{result}\"}}"));
    let granted_before = client.metric(&results[0]);

    release(&mut client, "other");
    client.pass(1_100);
    for waiter in &gone {
        client.hang_up(waiter);
    }
    assert_eq!(["keva_lines", "keva_waiters"].map(|name| client.metric(name)), [0.0, 0.0]);
    assert_eq!(results.map(|name| client.metric(&name)), [granted_before + 1.0, 2.0, 3.0]);
}

#[test]
fn only_a_waiter_that_has_promised_heartbeats_loses_its_place_by_silence() {
    let mut client = with_holder();
    let promising = ["frozen", "asleep", "alive"]
        .map(|name| join(&mut client, LOCK, &format!("Keva-Waiter: {name} 3s\r\n"), name));
    let _plain = join(&mut client, LOCK, "", "curl");
    for (pause_ms, count) in [(2_990, 4), (20, 2), (2_990, 2), (2_990, 2)] {
        client.pass(pause_ms);
        assert_eq!(waiters(&mut client, "lock").lines().count(), count);
        assert_eq!(client.tell("GET", "/readyz", "Keva-Waiter: alive\r\n", "").status, 200);
    }

    // The promise ends with the grant.
    release(&mut client, "lock");
    client.pass(4_000);
    assert_eq!(promising[2].statuses(), [200]);
    assert_eq!(client.ask(get("lock")).text(), "alive");
    assert_eq!(waiters(&mut client, "lock"), "1 lock curl\n");
}

#[test]
fn a_node_that_stood_still_does_not_blame_its_waiters() {
    let mut client = with_holder();
    let _waiter = join(&mut client, LOCK, "Keva-Waiter: w 3s\r\n", "w");
    client.now = client.now.after(20_000);
    client.pass(1_000);
    assert_eq!(waiters(&mut client, "lock"), "1 lock w\n");
    client.pass(10_000);
    assert_eq!(waiters(&mut client, "lock"), "");
}

#[test]
fn a_malformed_promise_is_refused() {
    for value in ["", "w soon", "w 0s", &"w".repeat(129)] {
        let answer = with_holder().tell("POST", &path(LOCK), &format!("Keva-Waiter: {value}\r\n"), "");
        assert_eq!(answer.problem(), (400, "bad-waiter".into()), "{value}");
    }
}
