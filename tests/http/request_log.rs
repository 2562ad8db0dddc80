//! The log lines about requests: refused ones, slow ones, and all of them at the level `debug`.

use std::cell::RefCell;
use std::sync::Once;
use std::sync::atomic::Ordering;
use std::time::Duration;

use keva::common::secrets::Token;
use keva::node::server::client::request_log::SLOW_REQUEST;
use log::{Level, LevelFilter, Log, Metadata, Record};

use crate::usage::{ALLOWED, FORBIDDEN, bearer, client, get, store_token};
use support::http::{Client, request};
use support::memory_node::CONNECTIONS_MAX;
use support::pipe::Pipe;

thread_local! {
    /// The lines of this thread's test, while it captures them.
    static LINES: RefCell<Option<Vec<(Level, String)>>> = const { RefCell::new(None) };
}

/// Keeps the lines about the connections of clients.
struct Capture;

impl Log for Capture {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("keva::node::server::client")
    }

    fn log(&self, record: &Record<'_>) {
        LINES.with_borrow_mut(|lines| {
            if let Some(lines) = lines
                && self.enabled(record.metadata())
            {
                lines.push((record.level(), record.args().to_string()));
            }
        });
    }

    fn flush(&self) {}
}

/// The lines of this level that `act` causes.
fn logged(level: Level, act: impl FnOnce()) -> Vec<String> {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        log::set_logger(&Capture).unwrap();
        log::set_max_level(LevelFilter::Debug);
    });

    LINES.set(Some(Vec::new()));
    act();
    let lines = LINES.take().unwrap();
    lines.into_iter().filter(|(other, _)| *other == level).map(|(_, line)| line).collect()
}

/// Advances the clock by which the node measures requests.
fn advance(client: &Client, duration: Duration) {
    client.context.responses.time.update(|time| time + duration);
}

fn set_disk_hangs(client: &Client, hangs: bool) {
    client.node.replica.raft().storage().faults.hangs.store(hangs, Ordering::Relaxed);
}

/// Starts a write that waits for the disk, and lets `duration` pass.
fn stalled_write(client: &mut Client, duration: Duration) -> Pipe {
    set_disk_hangs(client, true);
    let pipe = client.open(&request("PUT", &format!("{ALLOWED}?ttl=1h"), &bearer("web"), "value"));
    assert_eq!(pipe.output(), "");
    advance(client, duration);
    pipe
}

fn finish_write(client: &mut Client, duration: Duration) {
    let pipe = stalled_write(client, duration);
    set_disk_hangs(client, false);
    client.pass(1);
    assert_eq!(pipe.statuses(), [200]);
}

/// Sends requests of `web` that wait for ten seconds, and returns the statuses of their responses.
fn wait(client: &mut Client, requests: &[(&str, &str)]) -> Vec<u16> {
    let texts = requests
        .iter()
        .map(|(method, query)| request(method, &format!("{ALLOWED}{query}"), &bearer("web"), ""));
    let pipe = client.open(&texts.collect::<String>());
    assert_eq!(pipe.output(), "");
    advance(client, Duration::from_secs(10));
    client.pass(11_000);
    pipe.statuses()
}

#[test]
fn a_403_is_logged_with_token_address_and_path() {
    let mut client = client(None);
    let lines = logged(Level::Warn, || {
        drop(client.tell("PUT", &format!("{FORBIDDEN}?ttl=1h"), &bearer("web"), "value"));
    });
    assert_eq!(
        lines,
        [r#"refused PUT "/v1/storage/key/shop/db" by the token "web" from 127.0.0.1: 403 not-allowed"#]
    );
}

#[test]
fn the_line_about_a_403_repeats_only_after_a_pause() {
    let mut client = client(None);
    get(&mut client, "web", FORBIDDEN);
    assert_eq!(logged(Level::Warn, || drop(get(&mut client, "web", FORBIDDEN))).len(), 0);
    advance(&client, Duration::from_secs(10));
    assert_eq!(logged(Level::Warn, || drop(get(&mut client, "web", FORBIDDEN))).len(), 1);
}

#[test]
fn the_refusals_of_one_token_do_not_hide_those_of_another() {
    let mut client = client(None);
    store_token(&mut client, "billing", "billing");
    get(&mut client, "web", FORBIDDEN);
    let lines = logged(Level::Warn, || drop(get(&mut client, "billing", FORBIDDEN)));
    assert!(lines.concat().contains(r#"by the token "billing""#), "{lines:?}");
}

#[test]
fn a_replaced_token_is_logged_with_its_name() {
    let mut client = client(None);
    store_token(&mut client, "web", "new");
    let lines = logged(Level::Warn, || drop(get(&mut client, "web", ALLOWED)));
    assert!(lines.concat().contains(r#"by the revoked token "web" from 127.0.0.1: 401"#), "{lines:?}");
}

#[test]
fn a_slow_write_is_logged_once() {
    let mut client = client(None);
    let lines = logged(Level::Info, || {
        finish_write(&mut client, SLOW_REQUEST);
        finish_write(&mut client, SLOW_REQUEST);
    });
    let line =
        r#"slow request: PUT "/v1/storage/key/app/a" by the token "web" from 127.0.0.1: 200 after 1000 ms"#;
    assert_eq!(lines, [line]);
}

#[test]
fn a_write_below_the_threshold_is_not_slow() {
    let mut client = client(None);
    let lines = logged(Level::Info, || finish_write(&mut client, SLOW_REQUEST - Duration::from_millis(1)));
    assert!(lines.is_empty(), "{lines:?}");
}

#[test]
fn a_slow_write_is_logged_even_if_its_client_gives_up() {
    let mut client = client(None);
    let pipe = stalled_write(&mut client, Duration::from_secs(2));
    let lines = logged(Level::Info, || pipe.reset(&mut client.node, client.now));
    assert!(lines.concat().ends_with("closed without a response after 2000 ms"), "{lines:?}");
}

#[test]
fn a_long_poll_is_not_slow() {
    let mut client = client(None);
    let lines = logged(Level::Info, || assert_eq!(wait(&mut client, &[("GET", "?wait=10s")]), [204]));
    assert!(lines.is_empty(), "{lines:?}");
}

#[test]
fn a_write_that_is_pipelined_after_a_long_poll_is_not_slow() {
    let mut client = client(None);
    let requests = [("GET", "?wait=10s"), ("PUT", "")];
    let lines = logged(Level::Info, || assert_eq!(wait(&mut client, &requests), [204, 200]));
    assert!(lines.is_empty(), "{lines:?}");
}

#[test]
fn a_wait_for_a_lock_is_not_slow() {
    let mut client = client(None);
    client.tell("PUT", ALLOWED, &bearer("root"), "holder");
    let lines =
        logged(Level::Info, || assert_eq!(wait(&mut client, &[("PUT", "?if_absent&wait=10s")]), [412]));
    assert!(lines.is_empty(), "{lines:?}");
}

#[test]
fn a_watch_has_one_line_however_long_it_lasts() {
    let mut client = client(None);
    let lines = logged(Level::Debug, || {
        let watch = client.open(&request("GET", &format!("{ALLOWED}?watch"), &bearer("web"), ""));
        advance(&client, Duration::from_secs(60));
        client.hang_up(&watch);
    });
    assert_eq!(lines, [r#"GET "/v1/storage/key/app/a" by the token "web" from 127.0.0.1: 200 after 0 ms"#]);
}

#[test]
fn debug_logs_each_request_without_query_value_or_secret() {
    let mut client = client(None);
    let lines = logged(Level::Debug, || {
        client.tell("PUT", &format!("{ALLOWED}?ttl=1h"), &bearer("secret"), "value");
        client.tell("GET", "/livez?password=1", "", "");
        get(&mut client, "guessed", "http://ann:password@h/livez");
        client.ask("password\r\n\r\n");
    });
    let expected = [
        r#"PUT "/v1/storage/key/app/a" by the token "root" from 127.0.0.1: 200 after 0 ms"#,
        r#"GET "/livez" by a client without a token from 127.0.0.1: 400 unknown-parameter after 0 ms"#,
        r#"GET "(invalid)" by an unknown token from 127.0.0.1: 401 token-unknown after 0 ms"#,
        "a request without a valid head: 400 malformed-request",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn quotes_and_invisible_characters_in_a_path_are_escaped() {
    let mut client = client(None);
    let lines = logged(Level::Warn, || drop(get(&mut client, "web", "/v1/storage/key/a\"\u{202e}%0A")));
    assert!(lines.concat().contains(r#" "/v1/storage/key/a\"\u{202e}%0A" "#), "{lines:?}");
}

#[test]
fn a_long_path_is_not_truncated_within_a_token() {
    let mut client = client(None);
    let folder = format!("/v1/storage/key/{}/", "\u{fc}".repeat(30));
    let path = format!("{folder}{}", Token::random().as_str());
    let lines = logged(Level::Warn, || drop(get(&mut client, "web", &path)));
    assert!(lines.concat().contains(&format!(" \"{folder}...\" ")), "{lines:?}");
}

#[test]
fn the_line_about_too_many_connections_names_the_largest_client() {
    let mut client = client(None);
    let watch = request("GET", &format!("{ALLOWED}?watch"), &bearer("web"), "");
    let lines = logged(Level::Warn, || {
        for _ in 0..CONNECTIONS_MAX {
            client.open(&watch);
        }
    });
    let largest = r#"the token "web" has the most: 99, of which 99 are from 127.0.0.1"#;
    assert!(lines.concat().contains(largest), "{lines:?}");
}

#[test]
fn without_tokens_the_largest_client_is_an_address() {
    let lines = logged(Level::Warn, || Client::new().exceed_connection_limit());
    assert!(lines.concat().contains("the client at 127.0.0.1 has the most: 100"), "{lines:?}");
}
