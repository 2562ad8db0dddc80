//! `/v1/whoami`, and the access file of `/v1/access?file`.

use keva::common::config::Rights;
use keva::common::secrets::Token;
use serde_json::json;

use crate::rights::{bearer, client, rights};
use support::http::Client;

const WHOAMI: &str = "/v1/whoami";
const LOGIN: &str = "/v1/whoami?login";

#[test]
fn without_checks_everyone_writes_and_no_one_logs_in() {
    let expected = json!({"name": null, "read": [], "write": [""], "root": false, "checks_tokens": false});
    for target in [WHOAMI, LOGIN] {
        assert_eq!(Client::new().tell("GET", target, "", "").json(), expected);
    }
}

#[test]
fn a_token_has_its_own_rights_and_those_of_everyone() {
    let narrow = Token::random();
    let root = Token::random();
    let tokens = [(&narrow, rights(&["b/", "public/"], &["a/"])), (&root, Rights::all())];
    let mut client = client(&tokens, Some(rights(&["public/"], &[])));

    let anonymous =
        json!({"name": null, "read": ["public/"], "write": [], "root": false, "checks_tokens": true});
    assert_eq!(client.tell("GET", WHOAMI, "", "").json(), anonymous);
    let web = json!({"name": "web", "read": ["b/", "public/"], "write": ["a/"], "root": false, "checks_tokens": true});
    assert_eq!(client.tell("GET", LOGIN, &bearer(&narrow), "").json(), web);
    assert_eq!(client.tell("GET", WHOAMI, &bearer(&root), "").json()["root"], true);

    assert_eq!(client.tell("GET", WHOAMI, &bearer(&Token::random()), "").status, 401);
    assert_eq!(client.ask("GET /v1/whoami HTTP/1.1\r\nHost: other.example\r\n\r\n").status, 421);
}

#[test]
fn login_makes_a_browser_ask_but_never_in_plaintext() {
    for anonymous in [None, Some(Rights::all())] {
        let answer = client(&[], anonymous.clone()).tell("GET", LOGIN, "", "");
        assert_eq!(answer.problem(), (401, "token-needed".into()));
        assert!(answer.headers.iter().any(|(_, value)| value.starts_with("Basic ")), "{answer:?}");

        let mut remote = client(&[], anonymous);
        remote.pipe.state().is_plaintext = true;
        assert_eq!(remote.tell("GET", LOGIN, "", "").problem(), (403, "https-needed".into()));
    }

    let nobody = json!({"name": null, "read": [], "write": [], "root": false, "checks_tokens": true});
    assert_eq!(client(&[], None).tell("GET", WHOAMI, "", "").json(), nobody);
}

/// tests/process compares the pins and the CA with those of `keva access add`.
#[test]
fn the_access_file_begins_with_the_address_that_was_asked() {
    let root = Token::random();
    let mut client = client(&[(&root, Rights::all())], None);
    let mut nodes = |host: &str| {
        let answer =
            client.ask(format!("GET /v1/access?file HTTP/1.1\r\nHost: {host}\r\n{}\r\n", bearer(&root)));
        let line = answer.text().lines().find_map(|line| line.strip_prefix("# keva-nodes: "));
        line.unwrap_or_else(|| panic!("{answer:?}")).to_owned()
    };

    let members = nodes("localhost:1");
    assert!(members.starts_with("http://"), "this node has no TLS: {members}");
    assert_eq!(nodes("proxy.example:8443"), format!("http://proxy.example:8443,{members}"));
    let first = members.split(',').next().unwrap().strip_prefix("http://").unwrap();
    assert_eq!(nodes(first), members);
    assert_eq!(nodes("h;$(x):1"), members, "it is no address");
}

#[test]
fn only_a_client_with_a_token_that_asks_gets_the_members() {
    let token = Token::random();
    let mut client = client(&[(&token, Rights::all())], Some(Rights::all()));
    let mut members = |headers: &str| {
        let answer = client.ask(format!("GET /v1/storage/key/a HTTP/1.1\r\nHost: h\r\n{headers}\r\n"));
        answer.header("keva-members").map(String::from)
    };

    let asking = "Keva-Members: ?1\r\n";
    let list = members(&(bearer(&token) + asking)).expect("it has asked");
    assert_eq!(list.split(' ').count(), 3, "{list}");
    for headers in [bearer(&token), asking.to_owned(), bearer(&Token::random()) + asking] {
        assert_eq!(members(&headers), None, "{headers}");
    }
}

#[test]
fn a_client_that_expects_another_cluster_is_refused() {
    let token = Token::random();
    let mut client = client(&[(&token, Rights::all())], None);
    let mut ask = |cluster: &str| {
        client.ask(format!(
            "DELETE /v1/storage/key/a HTTP/1.1\r\nHost: h\r\nKeva-Members: {cluster}\r\n{}\r\n",
            bearer(&token)
        ))
    };

    let first = ask("?1");
    let own: u64 = first.header("keva-members").unwrap().split(' ').next().unwrap().parse().unwrap();
    assert_eq!(ask(&own.to_string()).status, first.status);
    assert_eq!(ask(&(own ^ 1).to_string()).status, 421);
}

#[test]
fn a_request_for_another_cluster_has_no_effect_even_without_tokens() {
    let mut client = support::http::Client::new();
    let mut put = |header: &str| {
        let answer = client.tell("PUT", "/v1/storage/key/a", header, "1");
        (answer.status, answer.header("keva-cluster").map(String::from), client.revision())
    };

    let own = Some(String::from("0000000000000007"));
    assert_eq!(put(""), (200, None, 2));
    assert_eq!(put("Keva-Cluster: ?1\r\n"), (200, own.clone(), 3));
    assert_eq!(put("Keva-Cluster: 0000000000000007\r\n"), (200, own.clone(), 4));
    assert_eq!(put("Keva-Cluster: 0000000000000008\r\n"), (421, own, 4));
    assert_eq!(put("Keva-Cluster: mine\r\n"), (400, None, 4));
}

#[test]
fn the_refusal_of_another_cluster_tells_whether_this_one_began_empty() {
    let mut client = support::http::Client::new();
    let refusal = client.tell("GET", "/v1/storage/key/a", "Keva-Cluster: 0000000000000008\r\n", "");
    assert_eq!(refusal.header("keva-revision"), Some("1"));
    assert!(refusal.member("detail").contains("neither restored nor recovered"), "{refusal:?}");
}
