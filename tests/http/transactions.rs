//! Transactions: what their JSON means, what is wrong with it, and what the answers look like.

use std::rc::Rc;

use keva::common::limits::{KEY_BYTES_MAX, TRANSACTION_BODY_BYTES, TRANSACTION_OPERATIONS_MAX, TTL_MS_MAX};
use keva::node::api::action::Submission;
use keva::node::api::keys::transaction_json::parse_transaction;
use keva::node::http::status::Status;
use keva::node::kv::command::{Command, Operation, Requirement, Transaction, Ttl};
use keva::node::raft::types::Index;
use keva::node::replica::io::Request;

use support::http::{Answer, Client, VALUE_BYTES_MAX, context};
use support::http_connection::submitted;

const TXN: &str = "/v1/storage/txn";

fn tell(client: &mut Client, body: &str) -> Answer {
    client.tell("POST", TXN, "", body)
}

fn parse(body: &str) -> Transaction {
    parse_transaction(body.as_bytes(), VALUE_BYTES_MAX)
        .unwrap_or_else(|problem| panic!("{body}: {problem:?}"))
}

/// The message of a 400.
fn refusal(body: impl AsRef<[u8]>) -> String {
    let problem = parse_transaction(body.as_ref(), VALUE_BYTES_MAX).expect_err("it is no transaction");
    assert_eq!((problem.status, problem.code), (Status::BAD_REQUEST, "bad-transaction"));
    problem.detail.into_owned()
}

#[test]
fn every_condition_and_operation_is_parsed() {
    let transaction = parse(
        r#" {"if":[{"key":"a","rev":12},{"key":"b","absent":true},{"value":"x","key":"c"},{"key":"d","exists":true},
            {"key":"e","value_base64":"//4="}],
            "then":[{"put":"a","value":"x","ttl":"30s","content_type":"a/b"},{"add":"n","by":-1,"ttl":"3650d"},
            {"delete":"b"},{"get":"c"},{"put":"\u0000/\ud83d\ude00","value_base64":""}],
            "else":[{"get":"a"}]} "#,
    );
    let requirement = |key: &str, requirement| (key.to_owned(), requirement);
    let conditions = vec![
        requirement("a", Requirement::Revision(Index(12))),
        requirement("b", Requirement::Absent),
        requirement("c", Requirement::Value(b"x".to_vec())),
        requirement("d", Requirement::Exists),
        requirement("e", Requirement::Value(b"\xff\xfe".to_vec())),
    ];
    let then = vec![
        Operation::Put {
            key: "a".into(),
            value: b"x".to_vec(),
            content_type: Some("a/b".into()),
            ttl: Ttl::Ms(30_000),
        },
        Operation::Add { key: "n".into(), by: -1, ttl: Ttl::Ms(TTL_MS_MAX) },
        Operation::Delete { key: "b".into() },
        Operation::Get { key: "c".into() },
        Operation::Put { key: "\0/\u{1f600}".into(), value: vec![], content_type: None, ttl: Ttl::Unset },
    ];
    let otherwise = Some(vec![Operation::Get { key: "a".into() }]);
    assert_eq!(transaction, Transaction { conditions, then, otherwise });
    assert_eq!(parse("{\"then\":[]}"), Transaction::default());
    assert_eq!(parse("{\"then\":[],\"else\":[],\"if\":[]}").otherwise, Some(vec![]));
}

/// Every message names the position and what is wrong there.
#[test]
fn what_is_wrong_is_named() {
    let long = "k".repeat(KEY_BYTES_MAX + 1);
    let long_key = format!(r#"{{"then":[{{"get":"a"}},{{"delete":"{long}"}}]}}"#);
    let long_type = format!(r#"{{"then":[{{"put":"a","value":"","content_type":"{}"}}]}}"#, "t".repeat(257));
    let many = format!(r#"{{"then":[{}{{}}]}}"#, r#"{"get":"a"},"#.repeat(TRANSACTION_OPERATIONS_MAX));
    let half = vec![r#"{"get":"a"}"#; TRANSACTION_OPERATIONS_MAX / 2 + 1].join(",");
    let both = format!(r#"{{"then":[{half}],"else":[{half}]}}"#);
    let rows: &[(&str, &str)] = &[
        ("", "EOF while parsing"),
        ("{}", "missing field `then`"),
        ("[]", "invalid type: sequence, expected an object"),
        ("null", "invalid type: null, expected an object"),
        ("{\"then\":[]} x", "trailing characters at line 1 column 13"),
        ("{\"then\":[],}", "trailing comma"),
        ("{'then':[]}", "key must be a string"),
        ("then=x", "expected ident"),
        (r#"{"then":[],"then":[]}"#, "duplicate field `then`"),
        (r#"{"then":[],"than":[]}"#, "unknown field `than`, expected one of `if`, `then`, `else`"),
        (r#"{"then":{}}"#, "expected an array for \"then\""),
        (r#"{"then":null}"#, "expected an array for \"then\""),
        (r#"{"then":[],"else":null}"#, "expected an array for \"else\""),
        (r#"{"then":[],"if":null}"#, "expected an array for \"if\""),
        (r#"{"then":[],"if":{"key":"a"}}"#, "expected an array for \"if\""),
        (r#"{"then":[["get","a"]]}"#, "then[0]: invalid type: sequence, expected an object"),
        (r#"{"then":["get"]}"#, "then[0]: invalid type: string"),
        (&long_key, "then[1]: the key has 1025 bytes; at most 1024 are allowed"),
        (&long_type, "then[0]: \"content_type\" must be 1 to 256"),
        (r#"{"then":[],"else":[{}]}"#, "else[0]: an operation has exactly one of"),
        ("{\"then\":[{\"get\":\"a\0b\"}]}", "line 1: it has a zero byte"),
        ("{\"then\":[{\"get\":\"a\nb\"}]}", "then[0]: control character"),
        (&many, "\"then\" has more than 1000 elements"),
    ];
    let operations = [
        (r#"{"get":"a"},{}"#, "then[1]: an operation has exactly one of"),
        (r#"{"get":"a","put":"b"}"#, "then[0]: an operation has exactly one of"),
        (r#"{"get":"a","get":"b"}"#, "then[0]: duplicate field `get`"),
        (r#"{"get":null}"#, "then[0]: invalid type: null, expected a string"),
        (r#"{"get":1}"#, "then[0]: invalid type: integer `1`, expected a string"),
        (r#"{"fetch":"a"}"#, "then[0]: unknown field `fetch`, expected one of `put`"),
        (r#"{"get":""}"#, "then[0]: the key is empty"),
        (r#"{"put":"a"}"#, "then[0]: \"put\" needs a \"value\" or a \"value_base64\""),
        (r#"{"put":"a","value":1}"#, "then[0]: invalid type: integer `1`, expected a string"),
        (r#"{"put":"a","value":{"b":1}}"#, "then[0]: invalid type: map, expected a string"),
        (
            r#"{"put":"a","value":"","value_base64":""}"#,
            "then[0]: \"value\" and \"value_base64\" cannot be combined",
        ),
        (r#"{"put":"a","value_base64":"=="}"#, "then[0]: \"value_base64\" is not standard base64"),
        (r#"{"put":"a","value_base64":"YQ"}"#, "is not standard base64: Invalid padding"),
        (r#"{"put":"a","value_base64":"_-8="}"#, "is not standard base64"),
        (r#"{"put":"a","value_base64":"YR=="}"#, "is not standard base64"),
        (r#"{"put":"a","value":"","ttl":"0s"}"#, "then[0]: \"ttl\" must be like 500ms"),
        (r#"{"put":"a","value":"","ttl":30}"#, "then[0]: invalid type: integer `30`"),
        (r#"{"put":"a","value":"","by":1}"#, "then[0]: \"put\" takes no \"by\""),
        (r#"{"put":"a","value":"","content_type":""}"#, "then[0]: \"content_type\" must be 1 to 256"),
        (r#"{"put":"a","value":"","content_type":"a\r\nb: c"}"#, "\"content_type\" must be"),
        (r#"{"add":"a"}"#, "then[0]: \"add\" needs \"by\""),
        (r#"{"add":"a","by":"1"}"#, "then[0]: invalid type: string \"1\", expected i64"),
        (r#"{"add":"a","by":1.5}"#, "then[0]: invalid type: floating point `1.5`, expected i64"),
        (r#"{"add":"a","by":9223372036854775808}"#, "then[0]: invalid value: integer `9223372036854775808`"),
        (r#"{"add":"a","by":1e999}"#, "then[0]: number out of range"),
        (r#"{"add":"a","by":1,"value":"x"}"#, "then[0]: \"add\" takes no \"value\""),
        (r#"{"add":"a","by":1,"content_type":"x"}"#, "then[0]: \"add\" takes no \"content_type\""),
        (r#"{"delete":"a","ttl":"1s"}"#, "then[0]: \"delete\" takes no \"ttl\""),
        (r#"{"get":"a","value_base64":"x"}"#, "then[0]: \"get\" takes no \"value\""),
        (r#"{"get":"\ud800"}"#, "then[0]: unexpected end of hex escape"),
        (r#"{"get":"\ud800x"}"#, "then[0]:"),
        (r#"{"get":"\udc00"}"#, "then[0]: lone leading surrogate"),
    ];
    let conditions = [
        (r#"{"rev":1}"#, "if[0]: a condition has exactly one of \"key\" and \"prefix\""),
        (r#"{"key":"a"}"#, "if[0]: a condition has exactly one of"),
        (r#"{"key":"a","rev":1,"exists":true}"#, "if[0]: a condition has exactly one of"),
        (r#"{"key":"a","rev":0}"#, "if[0]: rev is a revision, from 1"),
        (r#"{"key":"a","rev":-1}"#, "if[0]: invalid value: integer `-1`, expected u64"),
        (r#"{"key":"a","rev":99999999999999999999}"#, "if[0]: invalid type: floating point"),
        (r#"{"key":"a","rev":null}"#, "if[0]: invalid type: null, expected u64"),
        (r#"{"key":"a","absent":false}"#, "if[0]: for a key that must exist write \"exists\":true"),
        (r#"{"key":"a","exists":false}"#, "if[0]: for a key that must not exist"),
        (r#"{"key":"a","absent":"true"}"#, "if[0]: invalid type: string \"true\""),
    ];
    let bodies = rows.iter().map(|(body, part)| (body.to_string(), *part));
    let operations = operations.map(|(json, part)| (format!(r#"{{"then":[{json}]}}"#), part));
    let conditions = conditions.map(|(json, part)| (format!(r#"{{"then":[],"if":[{json}]}}"#), part));
    for (body, part) in bodies.chain(operations).chain(conditions) {
        let detail = refusal(&body);
        assert!(detail.contains(part), "{body}\n  says {detail}\n  and not {part}");
        assert!(detail.len() < 600, "{}", detail.len());
    }
    let mut client = Client::new();
    let answer = tell(&mut client, &both);
    assert_eq!(answer.problem(), (400, "bad-transaction".into()));
    assert!(answer.member("detail").contains("at most 1000 conditions and as many operations"));
    assert!(client.calls.is_empty() && !client.is_closing(), "the connection goes on");
    let latin = refusal(b"{\"then\":[{\"get\":\"\xff\"}]}");
    assert!(latin.contains("line 1: it is not UTF-8; save the text as UTF-8"), "{latin}");
    for (body, hint) in [
        ("// all\n{\"then\":[]}", "line 1 column 1; JSON has no comments"),
        ("{\"then\":[]\n# all\n}", "line 2 column 1; JSON has no comments"),
        ("{'then':[]}", "line 1 column 2; JSON strings and names need \"double quotes\""),
        ("{\"then\":[{\"get\":'a'}]}", "column 17; JSON strings"),
    ] {
        assert!(refusal(body).contains(hint), "{}", refusal(body));
    }
}

/// Deeply nested, long or repeated errors are refused with a short message.
#[test]
fn hostile_json() {
    let deep = "[".repeat(400_000);
    let nested = format!("{{\"then\":{deep}");
    let objects = "{\"then\":".repeat(100_000);
    let in_value = format!("{{\"then\":[{{\"put\":\"a\",\"value\":{deep}");
    let digits = format!("{{\"then\":[{{\"add\":\"a\",\"by\":{}}}]}}", "9".repeat(500_000));
    let name = format!("{{\"{}\":1}}", "n".repeat(500_000));
    let text = format!("{{\"then\":\"{}\"}}", "\u{e9}".repeat(250_000));
    let empty = format!("{{\"then\":[{}{{}}]}}", "{},".repeat(300_000));
    let spaces = " ".repeat(900_000);
    for body in [deep, nested, objects, in_value, digits, name, text, empty, spaces] {
        let detail = refusal(&body);
        assert!(detail.chars().count() < 400, "{}: {detail}", detail.len());
    }
}

/// Parsing takes at most a small multiple of the size of the body.
#[test]
fn memory_is_bounded() {
    let empty = format!("{{\"then\":[{}{{}}]}}", "{},".repeat(300_000));
    let info = allocation_counter::measure(|| drop(parse_transaction(empty.as_bytes(), VALUE_BYTES_MAX)));
    assert!(info.bytes_max < 1 << 20, "{}", info.bytes_max);
    let value = "v".repeat(VALUE_BYTES_MAX);
    let long = format!("{{\"then\":[{{\"put\":\"a\",\"value\":\"{value}\"}}]}}");
    let info = allocation_counter::measure(|| drop(parse_transaction(long.as_bytes(), VALUE_BYTES_MAX)));
    assert!(info.bytes_max < 4 * long.len() as u64, "{}", info.bytes_max);
}

#[test]
fn a_value_has_the_bound_of_a_written_one() {
    let mut client = Client::new();
    let value = "v".repeat(VALUE_BYTES_MAX + 1);
    let rows = [
        format!(r#"{{"then":[{{"put":"a","value":"{value}"}}]}}"#),
        format!(r#"{{"then":[],"else":[{{"put":"a","value":"{value}"}}]}}"#),
        format!(r#"{{"then":[],"if":[{{"key":"a","value":"{value}"}}]}}"#),
    ];
    for body in rows {
        let answer = tell(&mut client, &body);
        assert_eq!(answer.problem(), (413, "value-too-large".into()));
        assert!(answer.member("detail").contains(": the value has 200001 bytes; at most 200000 are allowed"));
    }
    assert!(client.calls.is_empty() && !client.is_closing());
    // A body with several valid values may be longer than the longest value.
    let value = "v".repeat(VALUE_BYTES_MAX);
    let puts: Vec<String> = (0..5).map(|key| format!(r#"{{"put":"{key}","value":"{value}"}}"#)).collect();
    let body = format!(r#"{{"then":[{}]}}"#, puts.join(","));
    assert!(body.len() > VALUE_BYTES_MAX && body.len() < TRANSACTION_BODY_BYTES);
    assert_eq!(tell(&mut client, &body).status, 200);
    let mut client = Client::new();
    let length = TRANSACTION_BODY_BYTES + 1;
    client.feed(format!("POST {TXN} HTTP/1.1\r\nHost: h\r\nContent-Length: {length}\r\n\r\n"));
    assert_eq!(client.responses()[0].problem(), (413, "value-too-large".into()));
}

#[test]
fn answers() {
    let mut client = Client::new();
    let body = r#"{"if":[{"key":"a","absent":true}],
        "then":[{"get":"a"},{"put":"a","value":"x\"","ttl":"30s"},{"add":"n","by":5},{"get":"a"},{"delete":"zz"},{"delete":"a"},{"put":"b","value_base64":"/w=="},{"get":"b"}]}"#;
    let answer = tell(&mut client, body);
    let expected = "{\"succeeded\":true,\"revision\":2,\"results\":[{\"get\":\"a\",\"missing\":true},\
        {\"put\":\"a\",\"revision\":2},{\"add\":\"n\",\"value\":5},{\"get\":\"a\",\"revision\":2,\"value\":\"x\\\"\"},\
        {\"delete\":\"zz\",\"existed\":false},{\"delete\":\"a\",\"existed\":true},{\"put\":\"b\",\"revision\":2},\
        {\"get\":\"b\",\"revision\":2,\"value_base64\":\"/w==\"}]}\n";
    assert_eq!((answer.status, answer.text()), (200, expected));
    assert_eq!((answer.header("keva-revision"), answer.header("etag")), (Some("2"), None));
    assert_eq!(answer.header("content-type"), Some("application/json; charset=utf-8"));
    assert_eq!(client.tell("GET", "/v1/storage/key/n", "", "").text(), "5");

    let branch = r#"{"if":[{"key":"n","rev":99}],"then":[{"delete":"n"}],"else":[{"get":"n"}]}"#;
    let expected =
        "{\"succeeded\":false,\"revision\":3,\"results\":[{\"get\":\"n\",\"revision\":2,\"value\":\"5\"}]}\n";
    assert_eq!(tell(&mut client, branch).text(), expected);

    let key = "Idempotency-Key: t\r\n";
    let first = client.tell("POST", TXN, key, r#"{"then":[{"add":"n","by":1}]}"#);
    let again = client.tell("POST", TXN, key, r#"{ "then": [ {"by":1, "add":"n"} ] }"#);
    assert_eq!(
        (first.json()["results"][0]["value"].as_i64(), &again),
        (Some(6), &first),
        "spaces are no difference"
    );
    assert_eq!(client.tell("POST", TXN, key, r#"{"then":[{"add":"n","by":2}]}"#).status, 422);
}

#[test]
fn the_first_condition_that_failed_is_named() {
    let mut client = Client::new();
    client.tell("PUT", "/v1/storage/key/a", "", "x");
    for (condition, detail) in [
        (r#""key":"a","rev":7"#, "key \"a\" is at revision 2, not 7"),
        (r#""key":"b","rev":7"#, "key \"b\" does not exist, so it is not at revision 7"),
        (r#""key":"a","absent":true"#, "key \"a\" exists, at revision 2"),
        (r#""key":"b","exists":true"#, "key \"b\" does not exist"),
        (r#""key":"a","value":"y"#, "key \"a\" has another value, at revision 2"),
        (r#""key":"b","value":"x"#, "key \"b\" does not exist"),
    ] {
        let quote = if condition.contains("value") { "\"" } else { "" };
        let body = format!(
            r#"{{"if":[{{"key":"a","exists":true}},{{{condition}{quote}}},{{"key":"c","exists":true}}],"then":[{{"delete":"a"}}]}}"#
        );
        let answer = tell(&mut client, &body);
        assert_eq!(answer.problem(), (412, "precondition-failed".into()), "{condition}");
        assert_eq!(answer.member("detail"), format!("if[1] did not hold, so nothing was changed: {detail}"));
        assert_eq!((answer.member("applied").as_str(), answer.header("etag")), ("no", None));
    }
    assert_eq!(client.tell("GET", "/v1/storage/key/a", "", "").text(), "x");
}

#[test]
fn heads_of_transactions() {
    let body = "{\"then\":[]}";
    match submitted("POST", &format!("{TXN}?timeout=2s"), "Content-Type: text/plain\r\n", body) {
        Submission { request: Request::Write(write), timeout_ms: Some(2_000), .. } => {
            assert_eq!(write.command, Command::Transaction(Transaction::default()));
        }
        other => panic!("{other:?}"),
    }
    for (target, headers, code) in [
        (TXN.to_owned(), "If-Match: \"1\"\r\n", "bad-condition"),
        (TXN.to_owned(), "If-None-Match: *\r\n", "bad-condition"),
        (TXN.to_owned(), "Content-Range: bytes 0-1/2\r\n", "partial-write-not-supported"),
        (format!("{TXN}?if_absent"), "", "unknown-parameter"),
        (format!("{TXN}?ttl=5s"), "", "unknown-parameter"),
        (format!("{TXN}?timeout=0s"), "", "bad-parameter"),
    ] {
        let mut client = Client::new();
        let answer = client.tell("POST", &target, headers, body);
        assert_eq!(answer.problem(), (400, code.into()), "{target} {headers}");
    }
    let mut client = Client::new();
    let answer = client.tell("POST", TXN, "Content-Encoding: gzip\r\n", body);
    assert_eq!(answer.problem(), (415, "content-encoding-not-supported".into()));
    client.sent.clear();
    client.feed(format!("POST {TXN} HTTP/1.1\r\nHost: h\r\n\r\n"));
    assert_eq!(client.responses()[0].problem(), (411, "length-required".into()));
}

#[test]
fn a_node_with_little_memory_takes_smaller_transactions() {
    let body = format!(r#"{{"then":[{{"get":"a"}}]{}}}"#, " ".repeat(1 << 20));
    for (memory_bytes, status) in [(63 << 20, 413), (64 << 20, 200)] {
        let mut context = context();
        Rc::get_mut(&mut context).expect("it is new").limits.memory_bytes_max = Some(memory_bytes);
        assert_eq!(tell(&mut Client::with(context), &body).status, status);
    }
}
