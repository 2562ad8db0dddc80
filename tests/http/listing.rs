//! Many keys: listings as text and as JSON, pages, counts, deletion by prefix.

use keva::common::limits::{KEY_BYTES_MAX, PAGE_KEYS_DEFAULT, PAGE_KEYS_MAX};
use keva::common::util::percent::percent_encoded as encoded;
use keva::node::api::action::Submission;
use keva::node::kv::command::Command;
use keva::node::kv::store::PAGE_BYTES_MAX;
use keva::node::replica::io::{Consistency, KeyRange, Listing, NotApplied, Outcome, Request};
use proptest::collection::btree_set;
use proptest::prelude::*;

use support::http::{Answer, Client, VALUE_BYTES_MAX};
use support::http_connection::submitted;

const KEYS: &str = "/v1/storage/keys";
const JSON: &str = "Accept: application/json\r\n";

fn put(client: &mut Client, key: &str, value: &str) {
    let target = format!("/v1/storage/key/{}", encoded(key));
    assert_eq!(client.tell("PUT", &target, "", value).status, 200, "{key:?}");
}

fn filled(keys: &[&str]) -> Client {
    let mut client = Client::new();
    for key in keys {
        put(&mut client, key, key);
    }
    client
}

fn list(client: &mut Client, query: &str, headers: &str) -> Answer {
    client.tell("GET", &format!("{KEYS}?{query}"), headers, "")
}

fn request(query: &str) -> (Request, Option<u64>) {
    let Submission { request, timeout_ms, .. } = submitted("GET", &format!("{KEYS}?{query}"), JSON, "");
    (request, timeout_ms)
}

#[test]
fn text_is_a_key_per_line() {
    let mut client = filled(&["b", "a/x y", "a+%", "\n", "\u{fc}", "a/z"]);
    let answer = list(&mut client, "", "");
    assert_eq!((answer.status, answer.text()), (200, "%0A\na%2B%25\na/x%20y\na/z\nb\n%C3%BC\n"));
    assert_eq!(answer.header("content-type"), Some("text/plain; charset=utf-8"));
    assert_eq!((answer.header("etag"), answer.header("keva-revision")), (Some("W/\"7\""), Some("7")));
    assert_eq!((answer.header("keva-next"), answer.header("vary")), (None, Some("Accept")));
    assert_eq!(answer.header("cache-control"), Some("no-store, no-transform"));
    assert_eq!(answer.header("x-content-type-options"), Some("nosniff"));
    let head = client.tell("HEAD", KEYS, "", "");
    assert_eq!((head.status, &head.headers), (200, &answer.headers));
    let none = list(&mut client, "prefix=none", "");
    assert_eq!((none.status, none.text(), none.header("content-length")), (200, "", Some("0")));
}

#[test]
fn json_has_all_fields() {
    let mut client = Client::new();
    put(&mut client, "a", "1");
    client.tell("PUT", "/v1/storage/key/b?ttl=30s", "", "\u{e4}\"");
    client.ask(b"PUT /v1/storage/key/c HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\n\xff\xfe\0");
    client.pass(1);
    let answer = list(&mut client, "", JSON);
    assert_eq!(answer.header("content-type"), Some("application/json; charset=utf-8"));
    let by = r#""writer":"127.0.0.1","written":"1970-01-01T00:00:00Z""#;
    let expected = format!(
        "{{\"revision\":4,\"keys\":[{{\"key\":\"a\",\"revision\":2,\"size\":1,{by}}},\
         {{\"key\":\"b\",\"revision\":3,\"size\":3,\"ttl\":30,{by}}},\
         {{\"key\":\"c\",\"revision\":4,\"size\":3,{by}}}],\"next\":null}}\n"
    );
    assert_eq!(answer.text(), expected);
    let expected = format!(
        "{{\"revision\":4,\"keys\":[{{\"key\":\"a\",\"revision\":2,\"size\":1,{by},\"value\":\"1\"}},\
         {{\"key\":\"b\",\"revision\":3,\"size\":3,\"ttl\":30,{by},\"value\":\"\u{e4}\\\"\"}},\
         {{\"key\":\"c\",\"revision\":4,\"size\":3,{by},\"value_base64\":\"//4A\"}}],\"next\":null}}\n"
    );
    assert_eq!(list(&mut client, "values", JSON).text(), expected);
    assert_eq!(list(&mut client, "limit=1", JSON).json()["next"], "a");
    assert_eq!(list(&mut client, "count", JSON).text(), "{\"revision\":4,\"count\":3}\n");
    assert_eq!(list(&mut client, "count&prefix=b", "").text(), "1\n");
}

#[test]
fn values_are_json_without_accept() {
    let mut client = filled(&["a"]);
    for query in ["values", "history&values"] {
        let expected = list(&mut client, query, JSON);
        assert_eq!(expected.status, 200);
        for headers in ["", "Accept: */*\r\n", "Accept: text/plain\r\n"] {
            assert_eq!(list(&mut client, query, headers), expected, "{query} {headers}");
        }
    }
    assert_eq!(list(&mut client, "values", "").json()["keys"][0]["value"], "a");
    assert!(client.tell("GET", "/v1/storage/key/a?history&values", "", "").json()["changes"].is_array());
}

#[test]
fn parameters() {
    let range = |prefix: &str, start: Option<&str>, end: Option<&str>, after: Option<&str>| KeyRange {
        prefix: prefix.into(),
        start: start.map(Into::into),
        end: end.map(Into::into),
        after: after.map(Into::into),
    };
    let page = |limit, with_values| Listing::Page { limit, with_values };
    let rows = [
        ("", range("", None, None, None), page(PAGE_KEYS_DEFAULT, false)),
        (
            "prefix=a%2Fb&start=%C3%BC&end=x+y&after=%0A",
            range("a/b", Some("\u{fc}"), Some("x y"), Some("\n")),
            page(PAGE_KEYS_DEFAULT, false),
        ),
        ("prefix=&start=&end=&after=", range("", None, None, None), page(PAGE_KEYS_DEFAULT, false)),
        ("limit=1&values", range("", None, None, None), page(1, true)),
        ("limit=10000", range("", None, None, None), page(PAGE_KEYS_MAX, false)),
        ("count&prefix=a&after=b", range("a", None, None, Some("b")), Listing::Count),
    ];
    for (query, range, listing) in rows {
        let consistency = Consistency::Linearizable;
        assert_eq!(request(query), (Request::List { range, listing, consistency }, None), "{query}");
    }
    let (asked, timeout_ms) = request("consistency=stale&timeout=2s");
    assert!(matches!(asked, Request::List { consistency: Consistency::Stale, .. }));
    assert_eq!(timeout_ms, Some(2_000));

    let long = "x".repeat(KEY_BYTES_MAX + 1);
    let rows = [
        ("limit=0", "bad-parameter"),
        ("limit=10001", "bad-parameter"),
        ("limit=-1", "bad-parameter"),
        ("limit=", "bad-parameter"),
        ("limit=1e3", "bad-parameter"),
        ("count&limit=5", "bad-parameter"),
        ("count&values", "bad-parameter"),
        ("count=0", "bad-parameter"),
        ("values=yes", "bad-parameter"),
        ("consistency=strong", "bad-parameter"),
        ("timeout=6m", "bad-parameter"),
        ("prefix=a&prefix=b", "bad-parameter"),
        ("prefix=%ff", "not-utf8"),
        ("prefix=%", "bad-percent-encoding"),
        ("all", "unknown-parameter"),
        ("prefx=a", "unknown-parameter"),
    ];
    let longest = [format!("prefix={long}"), format!("start={long}"), format!("after={long}")];
    let rows = rows.into_iter().chain(longest.iter().map(|query| (query.as_str(), "bad-parameter")));
    for (query, code) in rows {
        let mut client = Client::new();
        let answer = list(&mut client, query, JSON);
        assert_eq!(answer.problem(), (400, code.into()), "{query}");
        assert!(client.calls.is_empty() && !client.is_closing());
    }
}

/// Normalizes a path as clients do before they send it (RFC 3986, section 5.2.4).
fn without_dot_segments(path: &str) -> String {
    let mut output: Vec<&str> = Vec::new();
    let segments: Vec<&str> = path.split('/').collect();
    for (position, segment) in segments.iter().enumerate() {
        match *segment {
            "." | ".." => {
                if *segment == ".." && output.len() > 1 {
                    output.pop();
                }
                if position + 1 == segments.len() {
                    output.push("");
                }
            }
            other => output.push(other),
        }
    }
    output.join("/")
}

/// A key with characters and segments that clients and proxies may rewrite.
fn odd_key() -> impl Strategy<Value = String> {
    let parts = [
        "/", "/", ".", "..", "a", "b", " ", "+", "%", "%2F", "%2e", "?", "#", "&", "=", ":", "\\", "\n",
        "\u{fc}",
    ];
    proptest::collection::vec(proptest::sample::select(parts.to_vec()), 1..7).prop_map(|parts| parts.concat())
}

proptest! {
    /// A listed key can be used in a URL as it is, with every client and in every kind of parameter.
    #[test]
    fn every_line_can_stand_in_a_url(keys in btree_set(odd_key(), 1..12)) {
        let mut client = Client::new();
        for key in &keys {
            let target: String = key.bytes().map(|byte| format!("%{byte:02x}")).collect();
            prop_assert_eq!(client.tell("PUT", &format!("/v1/storage/key/{target}"), "", key).status, 200);
        }
        let (mut next, mut found) = (String::new(), Vec::new());
        loop {
            let page = list(&mut client, &format!("limit=1&after={next}"), "");
            found.extend(page.text().lines().map(String::from));
            let Some(key) = page.header("keva-next") else { break };
            next = key.to_owned();
        }
        prop_assert_eq!(found.len(), keys.len());
        for (line, key) in found.iter().zip(&keys) {
            let path = without_dot_segments(&format!("/v1/storage/key/{line}"));
            let answer = client.tell("GET", &path, "", "");
            prop_assert_eq!(answer.text(), key);
            // A proxy that merges slashes does not change it.
            prop_assert!(!path.contains("//"), "{}", path);
            // Browsers treat %2E as a dot, too. The response is then an error, and never another key.
            let path = without_dot_segments(&path.replace("%2E", "."));
            let answer = client.tell("GET", &path, "", "");
            prop_assert!(answer.status >= 400 || answer.text() == key, "{}", path);
            // Forms encode a space as a plus.
            let form = line.replace("%20", "+");
            let answer = list(&mut client, &format!("start={form}&limit=1"), "");
            prop_assert_eq!(answer.text().trim_end(), line);
        }
    }
}

/// W3C forms, and with them most clients, write a space as a plus.
#[test]
fn a_plus_in_a_query_is_a_space() {
    let mut client = filled(&["my app/1", "my+app/1", "my+app/2"]);
    assert_eq!(client.tell("DELETE", &format!("{KEYS}?prefix=my+app/"), "", "").text(), "{\"deleted\":1}");
    assert_eq!(list(&mut client, "prefix=my%2Bapp/", "").text(), "my%2Bapp/1\nmy%2Bapp/2\n");
    assert_eq!(
        client.tell("GET", "/v1/storage/key/my+app/2", "", "").text(),
        "my+app/2",
        "a path has no forms"
    );
    assert_eq!(client.tell("POST", "/v1/storage/key/n?add=+5", "", "").text(), "5");
}

/// Every page can be requested, however long its bounds are.
#[test]
fn the_longest_bounds_fit_in_a_request() {
    let key = "%C3%BC".repeat(KEY_BYTES_MAX / 2);
    let query = format!("limit=1&prefix={key}&start={key}&end={key}&after={key}");
    assert_eq!(list(&mut Client::new(), &query, JSON).status, 200);
}

/// The size of a page is bounded, however large the values are.
#[test]
fn large_values_make_short_pages() {
    let mut client = Client::new();
    let value = "v".repeat(VALUE_BYTES_MAX);
    for number in 0..20 {
        put(&mut client, &format!("{number:02}"), &value);
    }
    let answer = list(&mut client, "values", JSON);
    let json = answer.json();
    let count = json["keys"].as_array().unwrap().len();
    assert!((1..20).contains(&count) && !json["next"].is_null(), "{count}");
    assert!(answer.body.len() < PAGE_BYTES_MAX + VALUE_BYTES_MAX + 4096);
    assert_eq!(list(&mut client, "", JSON).json()["keys"].as_array().unwrap().len(), 20);
}

#[test]
fn conditions_of_listings() {
    let mut client = filled(&["a", "b"]);
    for (headers, status) in [
        ("If-None-Match: \"3\"\r\n", 304),
        ("If-None-Match: \"2\"\r\n", 200),
        ("If-None-Match: *\r\n", 304),
        ("If-Match: \"3\"\r\n", 200),
        ("If-Match: \"2\"\r\n", 412),
        ("If-None-Match: 2\r\n", 400),
    ] {
        for query in ["", "count"] {
            let answer = list(&mut client, query, headers);
            assert_eq!(answer.status, status, "{headers} {query}");
            assert_eq!(answer.header("etag"), (status != 400).then_some("W/\"3\""), "{headers}");
        }
    }
    let failed = Client::answer_to(Outcome::NotApplied(NotApplied::NoLeader), "GET", KEYS, "");
    assert_eq!((failed.status, failed.header("etag")), (503, None));
}

/// A wait that times out gets the same response as an unchanged listing.
#[test]
fn a_wait_ends_like_a_plain_listing() {
    let mut client = filled(&["a", "b"]);
    for (headers, status) in [
        ("If-None-Match: \"3\"\r\n", 304),
        ("If-None-Match: W/\"3\"\r\n", 304),
        ("If-None-Match: \"3\"\r\nIf-Match: \"3\"\r\n", 304),
        ("If-None-Match: \"3\"\r\nIf-Match: \"2\"\r\n", 412),
    ] {
        let (plain, wait) = (list(&mut client, "", headers), list(&mut client, "wait=1s", headers));
        assert_eq!((plain.status, wait.status), (status, status), "{headers}");
        let but_names = |answer: &Answer| -> Vec<(String, String)> {
            answer.headers.iter().filter(|(name, _)| !name.starts_with("Keva-")).cloned().collect()
        };
        assert_eq!(but_names(&wait), but_names(&plain), "{headers}");
        assert_eq!(wait.header("keva-revision"), plain.header("keva-revision"), "{headers}");
    }
}

#[test]
fn values_mean_nothing_with_watch() {
    for headers in ["", JSON] {
        let answer = list(&mut filled(&["a"]), "watch&values", headers);
        assert_eq!(answer.status, 400);
        assert_eq!(answer.member("detail"), "values cannot be used with watch; leave one of them out");
    }
}

#[test]
fn deletion_by_prefix() {
    let mut client = filled(&["a", "a/1", "a/2", "b"]);
    let answer = client.tell("DELETE", &format!("{KEYS}?prefix=a%2F"), "", "");
    assert_eq!((answer.status, answer.text()), (200, "{\"deleted\":2}"));
    assert_eq!((answer.header("keva-revision"), answer.header("etag")), (Some("6"), None));
    assert_eq!(list(&mut client, "", "").text(), "a\nb\n");
    assert_eq!(client.tell("DELETE", &format!("{KEYS}?prefix=none"), "", "").text(), "{\"deleted\":0}");
    let key = "Idempotency-Key: d\r\n";
    for _ in 0..2 {
        assert_eq!(client.tell("DELETE", &format!("{KEYS}?all"), key, "").text(), "{\"deleted\":2}");
    }
    assert_eq!(list(&mut client, "count", "").text(), "0\n");

    let long = format!("prefix={}", "x".repeat(KEY_BYTES_MAX + 1));
    for (query, headers, code, part) in [
        ("", "", "bad-parameter", "keys?all"),
        ("prefix=", "", "bad-parameter", "the prefix is missing or empty"),
        ("prefix", "", "bad-parameter", "the prefix is missing or empty"),
        ("all&prefix=a", "", "bad-parameter", "cannot be combined"),
        ("all&prefix=", "", "bad-parameter", "cannot be combined"),
        ("all=false", "", "bad-parameter", "is a flag"),
        (long.as_str(), "", "bad-parameter", "no key has more than 1024"),
        ("prefix=a&if_rev=1", "", "unknown-parameter", "if_rev"),
        ("prefix=a&if_absent", "", "unknown-parameter", "if_absent"),
        ("prefix=a&limit=1", "", "unknown-parameter", "limit"),
        ("prefix=a", "If-Match: \"2\"\r\n", "bad-condition", "/v1/storage/txn"),
        ("all", "If-None-Match: *\r\n", "bad-condition", "/v1/storage/txn"),
    ] {
        let answer = Client::refusal("DELETE", &format!("{KEYS}?{query}"), headers, "");
        assert_eq!(answer.problem(), (400, code.into()), "{query} {headers}");
        assert!(answer.member("detail").contains(part), "{}", answer.member("detail"));
    }
    match submitted("DELETE", &format!("{KEYS}?all&timeout=1s"), "", "") {
        Submission { request: Request::Write(write), timeout_ms: Some(1_000), .. } => {
            assert_eq!(write.command, Command::DeletePrefix { prefix: String::new() });
        }
        other => panic!("{other:?}"),
    }
}
