//! Protection against web pages of other sites: the checks of `Host`, `Origin` and `Sec-Fetch-Site`.

use std::rc::Rc;

use keva::node::api::request::hosts::HostNames;
use keva::node::server::client::ClientContext;

use support::http::{self, Client, FreshClients};

const K: &str = "/v1/storage/key/k";

/// A client of a node that has names of all kinds.
fn client() -> Client {
    let hosts =
        HostNames::new(&["h", "host1", "10.0.0.1", "db.example.org"], &["keva.lan".into(), "fd00::7".into()]);
    Client::with(Rc::new(ClientContext { hosts, ..ClientContext::default() }))
}

fn ask(client: &mut Client, method: &str, target: &str, host: &str) -> http::Answer {
    client.ask(format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 1\r\n\r\nx"))
}

/// An attacker who points a name at this node must not get access through the browser of a user (DNS rebinding).
#[test]
fn names_that_are_known() {
    for host in [
        "127.0.0.1:8380",
        "10.9.8.7",
        "127.1",
        "[::1]:8380",
        "[fe80::1%25eth0]:1",
        "LOCALHOST:9000",
        "localhost.",
        "host1:8380",
        "Host1.local:8380",
        "db.example.org.:80",
        "db",
        "db.local",
        "keva.lan:443",
        "KEVA.LAN.",
        "",
        ":80",
    ] {
        assert_eq!(ask(&mut client(), "PUT", K, host).status, 200, "{host}");
    }
    for host in [
        "evil.example:8380",
        "evil",
        "host1.evil.example",
        "evil.example.local",
        "localhost.evil.example",
        "127.0.0.1.evil.example",
        "evil-host1",
        "host1..",
        "[evil.example]",
        "keva.lan.evil.example",
        "x.keva.lan",
        "example.org",
        "local",
        "evil.example%00.keva.lan",
        "1.2.3.4.evil.example.",
    ] {
        let mut client = client();
        let answer = ask(&mut client, "PUT", K, host);
        assert_eq!(answer.problem(), (421, "unknown-host".into()), "{host}");
        assert!(answer.member("detail").starts_with(&format!("{host} is not one of this node's names")));
        assert!(client.calls.is_empty() && !client.is_closing());
    }
    let mut client = client();
    for (request, status) in [
        ("GET /v1/storage/key/k HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", 204),
        ("GET /v1/storage/key/k HTTP/1.0\r\nConnection: keep-alive\r\nHost: evil.example\r\n\r\n", 421),
        // The host of an absolute target overrides the header.
        ("GET http://evil.example/v1/storage/key/k HTTP/1.1\r\nHost: localhost\r\n\r\n", 421),
        ("GET http://host1:8380/v1/storage/key/k HTTP/1.1\r\nHost: evil.example\r\n\r\n", 204),
    ] {
        assert_eq!(client.ask(request).status, status, "{request}");
    }
}

/// Tries every route and method with an unknown host name.
#[test]
fn an_unknown_host_gets_only_probes() {
    let document = Client::new().tell("GET", "/v1/openapi.json", "", "").json();
    let targets = document["paths"].as_object().unwrap().keys().flat_map(|path| {
        let path = path.replace("{key}", "k").replace("{topic}", "api");
        ["", "?watch", "?wait=1s", "?consistency=stale", "?verbose", "?if_absent", "?all", "?bogus"]
            .map(|query| format!("{path}{query}"))
    });
    let probes = ["/livez", "/readyz", "/v1/version", "/v1/openapi.json", "/help", "/help/api", "/"];
    let mut clients = FreshClients::new(client);
    for target in targets.chain(["/nowhere".into(), format!("http://evil.example{K}")]) {
        for method in ["GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS"] {
            for headers in
                ["", "Accept: text/html\r\n", "Origin: http://evil.example\r\n", "Expect: 100-continue\r\n"]
            {
                let is_probe = probes.contains(&target.as_str())
                    && matches!(method, "GET" | "HEAD")
                    && !(target == "/" && headers.contains("html"));
                let client = clients.connect();
                client.feed(format!("{method} {target} HTTP/1.1\r\nHost: evil.example\r\n{headers}\r\n"));
                let status = String::from_utf8_lossy(&client.sent[9..12]).into_owned();
                let expected = if is_probe { "200" } else { "421" };
                assert_eq!(
                    status, expected,
                    "{method} {target} {headers}: only the routes in `probes` need no right"
                );
                assert!(is_probe || client.calls.is_empty(), "{method} {target} {headers}");
            }
        }
    }
}

/// Each request of a connection is checked separately, before the node asks for its body.
#[test]
fn the_host_is_checked_for_each_request() {
    let mut client = client();
    let put = |host: &str, headers: &str, body: &str| {
        format!("PUT {K} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 1\r\n{headers}\r\n{body}")
    };
    client.feed(put("localhost", "", "1") + &put("evil.example", "", "2") + &put("localhost", "", "3"));
    assert_eq!(client.statuses(), [200, 421, 200]);
    client.sent.clear();
    client.feed(put("evil.example", "Expect: 100-continue\r\n", ""));
    assert_eq!((client.statuses(), client.calls.len()), (vec![421], 2), "no 100 Continue");
}

/// A page of another site can make a browser send requests, even inside a trusted network.
#[test]
fn pages_of_other_origins_cannot_write() {
    let rows = [
        ("", 200),
        ("Sec-Fetch-Site: cross-site\r\n", 403),
        ("Sec-Fetch-Site: same-site\r\n", 403),
        ("Sec-Fetch-Site: none\r\nSec-Fetch-Site: cross-site\r\n", 403),
        ("Sec-Fetch-Site: same-origin\r\nOrigin: http://behind.a.proxy\r\n", 200),
        ("Sec-Fetch-Site: none\r\n", 200),
        // Without TLS, browsers send no `Sec-Fetch-Site` to other machines.
        ("Origin: http://evil.example\r\n", 403),
        ("Origin: null\r\n", 403),
        ("Origin: http://h:8380\r\n", 403),
        ("Origin: http://H\r\n", 200),
        ("Origin: https://h\r\n", 200),
        // A proxy has replaced `Host`. The operator lists the names of the allowed origins.
        ("Origin: http://keva.lan\r\n", 200),
        ("Origin: http://Keva.lan:8080\r\n", 200),
        ("Origin: http://[fd00::7]:8080\r\n", 200),
        ("Origin: http://keva.lan.evil.example\r\n", 403),
        ("Origin: http://host1\r\n", 403),
        ("Origin: http://127.0.0.1:3000\r\n", 403),
        ("Sec-Fetch-Site: cross-site\r\nOrigin: http://keva.lan\r\n", 403),
    ];
    for (headers, status) in rows {
        for (method, target, body) in [
            ("POST", K, "v"),
            ("PUT", K, "v"),
            ("DELETE", K, ""),
            ("POST", "/v1/storage/key/k?add=0", ""),
            ("POST", "/v1/storage/txn", "{\"then\":[]}"),
            ("DELETE", "/v1/storage/keys?all", ""),
            ("POST", "/v1/cluster/leader?to=host1", ""),
        ] {
            let mut client = client();
            let answer = client.tell(method, target, headers, body);
            assert_eq!(answer.status, status, "{method} {target} {headers}");
            if status == 403 {
                assert_eq!((answer.problem(), client.calls.len()), ((403, "cross-site".into()), 0));
                assert_eq!(answer.member("applied"), "no");
            }
        }
        let read = client().tell("GET", K, headers, "");
        assert_eq!(read.status, 204, "what a page reads there, browsers do not show it");
    }
}
