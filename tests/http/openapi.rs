//! The OpenAPI document lists exactly the paths, methods and parameters of the server. `scripts/api.sh` checks responses
//! against its schemas.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::rights;
use support::http::{self, Client, FreshClients, request};

/// The document.
struct Document(Value);

/// One operation of it.
struct Operation<'a> {
    document: &'a Document,
    /// With `{key}` for the key.
    path: &'a str,
    method: String,
    operation: &'a Value,
}

impl Document {
    fn get() -> Document {
        let answer = Client::new().tell("GET", "/v1/openapi.json", "", "");
        assert_eq!(answer.header("content-type"), Some("application/json; charset=utf-8"));
        Document(answer.json())
    }

    /// The target of a `$ref`. Any other value is returned as it is.
    fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        match value.get("$ref") {
            None => value,
            Some(reference) => {
                let pointer =
                    reference.as_str().unwrap().strip_prefix('#').expect("a reference within the document");
                self.0.pointer(pointer).unwrap_or_else(|| panic!("{pointer} is nowhere"))
            }
        }
    }

    fn operations(&self) -> Vec<Operation<'_>> {
        let paths = self.0["paths"].as_object().unwrap().iter();
        let methods = paths.flat_map(|(path, item)| {
            let methods = item.as_object().unwrap().iter().filter(|(name, _)| *name != "parameters");
            methods.map(move |(method, operation)| (path, method, operation))
        });
        methods
            .map(|(path, method, operation)| Operation {
                document: self,
                path,
                method: method.to_uppercase(),
                operation,
            })
            .collect()
    }
}

impl Operation<'_> {
    /// The names of the parameters whose `in` is `location`.
    fn parameters(&self, location: &str) -> BTreeSet<String> {
        let common = self.document.0["paths"][self.path].get("parameters");
        let lists = [common, self.operation.get("parameters")];
        let all = lists.into_iter().flatten().flat_map(|list| list.as_array().unwrap());
        all.map(|parameter| self.document.resolve(parameter))
            .filter(|parameter| parameter["in"] == location)
            .map(|parameter| parameter["name"].as_str().unwrap().to_owned())
            .collect()
    }

    fn target(&self) -> String {
        self.path.replace("{key}", "k").replace("{topic}", "api")
    }
}

#[test]
fn the_document_is_current_and_complete() {
    let document = Document::get();
    assert_eq!(document.0["openapi"], "3.1.0");
    assert_eq!(document.0["info"]["version"], env!("CARGO_PKG_VERSION"));
    fn references<'a>(value: &'a Value, found: &mut Vec<&'a Value>) {
        match value {
            Value::Object(members) => {
                if members.contains_key("$ref") {
                    found.push(value);
                }
                members.values().for_each(|member| references(member, found));
            }
            Value::Array(items) => items.iter().for_each(|item| references(item, found)),
            _ => {}
        }
    }
    let mut found = Vec::new();
    references(&document.0, &mut found);
    let used: BTreeSet<*const Value> =
        found.iter().map(|one| std::ptr::from_ref(document.resolve(one))).collect();
    for (kind, parts) in document.0["components"].as_object().unwrap() {
        for (name, part) in parts.as_object().unwrap() {
            let is_asked_for =
                document.0["security"].as_array().unwrap().iter().any(|one| one.get(name).is_some());
            let is_used = used.contains(&std::ptr::from_ref(part)) || is_asked_for;
            assert!(is_used, "{kind}/{name} is used nowhere");
        }
    }
    let ids: BTreeSet<&str> =
        document.operations().iter().map(|one| one.operation["operationId"].as_str().unwrap()).collect();
    assert_eq!(ids.len(), document.operations().len(), "every operation has its own name");
}

/// The server allows exactly the methods that the document lists for each path.
#[test]
fn paths_and_methods() {
    let document = Document::get();
    for path in document.0["paths"].as_object().unwrap().keys() {
        let target = path.replace("{key}", "k").replace("{topic}", "api");
        let known: BTreeSet<String> = document
            .operations()
            .iter()
            .filter(|one| one.path == path)
            .map(|one| one.method.clone())
            .collect();
        let refused = Client::new().tell("PATCH", &target, "", "");
        assert_eq!(refused.status, 405, "{path}");
        // OpenAPI 3.1 cannot describe LOCK and UNLOCK.
        let allowed = refused.header("allow").unwrap().split(", ").filter(|method| !method.ends_with("LOCK"));
        let allowed: BTreeSet<String> = allowed.map(String::from).collect();
        assert_eq!(known, allowed, "{path}");
    }
    let listed = Client::new().tell("GET", "/", "", "");
    for line in listed.text().lines().filter(|line| line.starts_with("  ") && line.contains(" /")) {
        let location = line.split_whitespace().find(|word| word.starts_with('/')).unwrap();
        let path = location
            .split('?')
            .next()
            .unwrap()
            .replace("KEY", "{key}")
            .replace("NODE", "{name}")
            .replace("NAME", "{name}")
            .replace("TOPIC", "{topic}");
        assert!(document.0["paths"].get(&path).is_some(), "{path} is not in the document");
    }
}

/// The parameters of the document are those that the server knows.
#[test]
fn parameters() {
    let document = Document::get();
    for operation in document.operations() {
        let target = format!("{}?bogus", operation.target());
        let mut client = Client::new();
        client.feed(request(&operation.method, &target, "", "x"));
        let sent = String::from_utf8(client.sent.clone()).unwrap();
        let status = if operation.method == "HEAD" { &sent[9..12] } else { "400" };
        assert_eq!(status, "400", "{target}");
        if operation.method == "HEAD" {
            continue;
        }
        let detail = client.responses()[0].member("detail");
        let known = detail.split("known for this request: ").nth(1).unwrap_or_else(|| panic!("{detail}"));
        let known: BTreeSet<String> = known.split(", ").map(String::from).collect();
        assert_eq!(operation.parameters("query"), known, "{} {target}", operation.method);
        let as_head =
            document.operations().into_iter().find(|one| one.path == operation.path && one.method == "HEAD");
        if let Some(head) = as_head.filter(|_| operation.method == "GET") {
            assert_eq!(head.parameters("query"), known, "HEAD {target}");
        }
    }
}

/// OpenAPI cannot derive one operation from another, so each `HEAD` is a copy that must follow its `GET`.
#[test]
fn head_is_described_like_get() {
    let document = Document::get();
    for (path, item) in document.0["paths"].as_object().unwrap() {
        for part in ["tags", "parameters", "security", "responses"] {
            assert_eq!(item["head"][part], item["get"][part], "{part} of {path}");
        }
    }
}

/// Every operation lists the errors that any request can get.
#[test]
fn every_operation_names_the_common_failures() {
    let document = Document::get();
    for operation in document.operations() {
        for status in
            ["200", "400", "401", "403", "408", "413", "414", "417", "421", "431", "501", "503", "505"]
        {
            let is_named = operation.operation["responses"].get(status).is_some();
            assert!(is_named, "{} {} may end with {status}", operation.method, operation.path);
        }
        // A browser on another host that uses http://.
        let mut client = rights::client(&[], None);
        client.pipe.state().is_plaintext = true;
        let answer = client.tell(&operation.method, &operation.target(), "Accept: text/html\r\n", "");
        assert!(operation.operation["responses"].get(answer.status.to_string()).is_some(), "{answer:?}");
    }
}

/// No response may be cached or transformed: neither those of routes, nor those that the connection generates itself.
#[test]
fn every_response_forbids_caching() {
    let check = |sent: &[u8], what: &str| {
        let sent = String::from_utf8_lossy(sent);
        let head = sent.split("\r\n\r\n").next().unwrap_or_default();
        let lines: Vec<&str> = head.lines().filter(|line| line.starts_with("Cache-Control:")).collect();
        assert_eq!(lines, ["Cache-Control: no-store, no-transform"], "{what}: {sent}");
    };
    let mut clients = FreshClients::new(|| {
        let mut client = Client::new();
        client.feed(http::put("k", "1"));
        client
    });
    for path in Document::get().0["paths"].as_object().unwrap().keys().map(String::as_str).chain(["/nowhere"])
    {
        for method in ["GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS"] {
            for query in
                ["", "?watch", "?wait=1s&since=1", "?count", "?missing=404", "?all", "?add=1", "?bogus"]
            {
                for headers in
                    ["", "Accept: text/html\r\n", "If-None-Match: *\r\n", "Sec-Fetch-Site: cross-site\r\n"]
                {
                    let client = clients.connect();
                    let target = format!("{}{query}", path.replace("{key}", "k").replace("{topic}", "api"));
                    client.feed(request(method, &target, headers, "")).await_output();
                    check(&client.sent, &format!("{method} {target} {headers}"));
                }
            }
        }
    }
    for bytes in [
        "GET / HTTP/2.0\r\n",
        "\x16\x03\x01",
        "GET /",
        "GET / HTTP/1.1\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: evil.example\r\nAccept: text/html\r\n\r\n",
        &"x".repeat(20_000),
    ] {
        let mut client = Client::new();
        client.feed(bytes);
        client.pass(60_000);
        check(&client.sent, bytes);
    }
    let mut client = Client::new();
    client.exceed_connection_limit();
    client.feed(http::get("k?watch"));
    assert_eq!(client.statuses(), [503]);
    check(&client.sent, "one connection too many");
}

/// OpenAPI Generator makes wrong clients from some valid schemas.
#[test]
fn no_schema_misleads_a_generator() {
    let document = Document::get();
    let mut values = vec![&document.0];
    while let Some(value) = values.pop() {
        let has = |name: &str| value.get(name).is_some();
        assert!(value["maxLength"] != 0, "PHP leaves out an empty parameter: {value}");
        assert!(!(has("oneOf") && has("default")), "Go cannot assign the default: {value}");
        assert!(!(value["format"] == "binary" && has("minLength")), "Go cannot measure a file: {value}");
        match value {
            Value::Object(members) => values.extend(members.values()),
            Value::Array(items) => values.extend(items),
            _ => {}
        }
    }
}
