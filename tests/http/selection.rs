//! Listings with `folders`, `contains`, `has_ttl` and `preview`.

use serde_json::{Value, json};

use support::http::{self, Answer, Client, VALUE_BYTES_MAX, put};

const JSON: &str = "Accept: application/json\r\n";

fn filled(targets: &[&str]) -> Client {
    let mut client = Client::new();
    for target in targets {
        assert_eq!(client.ask(put(target, "value")).status, 200, "{target}");
    }
    client
}

fn list(client: &mut Client, query: &str, headers: &str) -> Answer {
    client.tell("GET", &format!("/v1/storage/keys?{query}"), headers, "")
}

fn fields(page: &Value, name: &str) -> Value {
    page["keys"].as_array().unwrap().iter().map(|key| key[name].clone()).collect()
}

#[test]
fn one_level_as_text_and_as_json() {
    let mut client =
        filled(&["app/", "app/a", "app/b%20c/1", "app/b%20c/d/2", "app/db", "app/db/", "other/1"]);
    assert_eq!(list(&mut client, "folders", "").text(), "app/\nother/\n");
    assert_eq!(
        list(&mut client, "prefix=app/&folders", "").text(),
        "app/\napp/a\napp/b%20c/\napp/db\napp/db/\n"
    );

    let page = list(&mut client, "prefix=app/&folders", JSON).json();
    assert_eq!(fields(&page, "key"), json!(["app/", "app/a", "app/db"]));
    assert_eq!(page["keys"][1], list(&mut client, "prefix=app/a", JSON).json()["keys"][0]);
    assert_eq!(
        page["folders"],
        json!([{"folder": "app/b c/", "count": 2}, {"folder": "app/db/", "count": 1}])
    );
    let none = list(&mut client, "prefix=none/&folders", JSON).json();
    assert_eq!(none, json!({"revision": 8, "keys": [], "folders": [], "next": null}));

    let first = list(&mut client, "prefix=app/&folders&limit=3", "");
    assert_eq!(first.header("keva-next"), Some("app/b%20c/"));
    let second = list(&mut client, "prefix=app/&folders&limit=3&after=app/b%20c/", "");
    assert_eq!((second.text(), second.header("keva-next")), ("app/db\napp/db/\n", None));
}

#[test]
fn filters_select_by_name_and_by_ttl() {
    let mut client = filled(&["a/Door", "b/indoor?ttl=1h", "b/x?ttl=1h", "c/%C3%84"]);
    client.tell("POST", "/v1/storage/key/b/x?renew&ttl=1h", "", "");
    for (query, expected) in [
        ("contains=dOOr", "a/Door\nb/indoor\n"),
        ("contains=B/&prefix=b/", "b/indoor\nb/x\n"),
        ("contains=%C3%84", "c/%C3%84\n"),
        ("contains=%C3%A4", "c/%C3%84\n"),
        ("contains=&end=b", "a/Door\n"),
        ("has_ttl", "b/indoor\nb/x\n"),
        ("has_ttl&contains=door", "b/indoor\n"),
    ] {
        assert_eq!(list(&mut client, query, "").text(), expected, "{query}");
    }

    let page = list(&mut client, "contains=door&values&limit=1", "").json();
    assert_eq!((fields(&page, "value"), page.get("folders")), (json!(["value"]), None));
    let next = page["next"].as_str().unwrap();
    assert_eq!(list(&mut client, &format!("contains=door&after={next}"), "").text(), "b/indoor\n");
}

#[test]
fn a_preview_is_the_beginning_of_a_text() {
    let before_cut = "x".repeat(119);
    let rows: [(Vec<u8>, Value); 8] = [
        (Vec::new(), json!("")),
        (b"<b>\"\n".to_vec(), json!("<b>\"\n")),
        (vec![b'x'; VALUE_BYTES_MAX], json!("x".repeat(120))),
        (vec![b'y'; VALUE_BYTES_MAX], json!("y".repeat(120))),
        (format!("{before_cut}\u{e4}").into(), json!(before_cut)),
        ([before_cut.as_bytes(), b"\xc3"].concat(), Value::Null),
        (vec![0xff; 200], Value::Null),
        (vec![0; 200], Value::Null),
    ];
    let mut client = Client::new();
    for (number, (value, _)) in rows.iter().enumerate() {
        let head = format!(
            "PUT /v1/storage/key/{number} HTTP/1.1\r\nHost: h\r\nContent-Length: {}\r\n\r\n",
            value.len()
        );
        assert_eq!(client.ask([head.as_bytes(), value].concat()).status, 200);
    }

    for query in ["preview", "preview&folders", "preview&contains="] {
        let page = list(&mut client, query, "").json();
        assert_eq!(
            fields(&page, "preview"),
            rows.iter().map(|row| row.1.clone()).collect::<Value>(),
            "{query}"
        );
        assert_eq!((&page["keys"][2]["size"], page["keys"][2].get("value")), (&json!(VALUE_BYTES_MAX), None));
    }
}

#[test]
fn a_level_can_be_awaited() {
    let mut client = filled(&["a/1"]);
    let waiter = client.open(&http::request("GET", "/v1/storage/keys?folders&wait=1m&since=2", "", ""));
    assert_eq!(waiter.output(), "");
    client.ask(put("b/1", ""));
    assert_eq!(crate::queues::answer_of(&waiter).text(), "a/\nb/\n");
}

#[test]
fn parameters_that_would_be_ignored_are_refused() {
    let mut queries = vec![format!("contains={}", "x".repeat(1_025))];
    for own in ["folders", "contains=a", "has_ttl", "preview"] {
        for other in ["count", "limit=all", "watch", "history", "waiters", "limit=0"] {
            queries.push(format!("{own}&{other}"));
        }
    }
    for other in ["contains=a", "has_ttl", "start=a", "end=a"] {
        queries.push(format!("folders&{other}"));
    }
    for other in ["count", "values", "limit=all", "watch", "wait=1s", "since=1", "history"] {
        queries.push(format!("waiters&{other}"));
    }
    queries.extend(["preview&values", "folders=0", "has_ttl=0", "preview=9", "waiters=0"].map(String::from));

    for query in queries {
        let answer = Client::refusal("GET", &format!("/v1/storage/keys?{query}"), "", "");
        assert_eq!(answer.problem(), (400, "bad-parameter".into()), "{query}");
    }
}

#[test]
fn a_search_ignores_the_case_of_all_letters() {
    let encoded = |text: &str| text.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat();
    for (key, wanted) in [("École", "école"), ("école", "ÉCOLE"), ("ΟΔΟΣΑ", "οδος"), ("Straße", "STRASSE")]
    {
        let mut client = filled(&[&encoded(key), "ecole"]);
        let page = list(&mut client, &format!("contains={}", encoded(wanted)), JSON).json();
        assert_eq!(fields(&page, "key"), json!([key]), "{wanted}");
    }
}
