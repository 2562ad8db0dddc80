//! Authorization: tokens, their rights, and what responses reveal to clients without rights.

use std::collections::BTreeSet;
use std::rc::Rc;

use keva::common::config::{ROOT, Rights};
use keva::common::secrets::{AccessFile, Token};
use keva::common::util::time::Millis;
use keva::node::api::action::{Action, Submission};
use keva::node::api::auth::access::Access;
use keva::node::api::auth::client_rights::ClientRights;
use keva::node::api::request::hosts::HostNames;
use keva::node::kv::command::Command;
use keva::node::kv::version::VersionLimits;
use keva::node::raft::types::{Incarnation, NodeId};
use keva::node::replica::io::Request;
use keva::node::server::client::{Call, ClientConnection, ClientContext};

use support::http::{Client, FreshClients, request};
use support::http_connection::{BareConnection, understood};

pub(crate) fn rights(read: &[&str], write: &[&str]) -> Rights {
    let list = |keys: &[&str]| keys.iter().map(ToString::to_string).collect();
    Rights { read: list(read), write: list(write) }
}

/// A client of a node called `h` that knows these tokens.
pub(crate) fn client(tokens: &[(&Token, Rights)], anonymous: Option<Rights>) -> Client {
    let tokens = tokens.iter().map(|(token, rights)| (token.hash(), "web".to_owned(), rights.clone()));
    let access = Access::guarded(tokens, anonymous, Some("h:1".into()));
    let hosts = HostNames::new(&["h"], &[]);
    Client::with(Rc::new(ClientContext { access, hosts, ..ClientContext::default() }))
}

pub(crate) fn bearer(token: &Token) -> String {
    format!("Authorization: Bearer {}\r\n", token.as_str())
}

/// What a request needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Needs {
    Nothing,
    /// Any token.
    Token,
    /// To read, or write, `app/` and `terraform/app/`.
    Read,
    Write,
    /// To read, or write, everything.
    ReadAll,
    WriteAll,
    /// To be root. Without a secret, a token of keva.toml that may write everything counts as root.
    Root,
}

pub(crate) const TXN: &str = "/v1/storage/txn";
const STATE: &str = "/v1/terraform/{name}";
const TOKEN_BODY: &str = r#"{"sha256":"0707070707070707070707070707070707070707070707070707070707070707"}"#;

/// Every path and method of the API's own description, with a request for it.
const ROWS: &[(&str, &str, &str, &str, Needs)] = &[
    ("GET", "/", "/", "", Needs::Nothing),
    ("GET", "/livez", "/livez", "", Needs::Nothing),
    ("GET", "/help", "/help", "", Needs::Nothing),
    ("GET", "/help/{topic}", "/help/api", "", Needs::Nothing),
    ("GET", "/readyz", "/readyz", "", Needs::Nothing),
    ("GET", "/readyz", "/readyz?verbose", "", Needs::Token),
    ("GET", "/metrics", "/metrics", "", Needs::Token),
    ("GET", "/v1/version", "/v1/version", "", Needs::Nothing),
    ("GET", "/v1/openapi.json", "/v1/openapi.json", "", Needs::Nothing),
    ("GET", "/v1/cluster", "/v1/cluster", "", Needs::Token),
    ("GET", "/v1/cluster/leader", "/v1/cluster/leader", "", Needs::Token),
    ("POST", "/v1/cluster/leader", "/v1/cluster/leader?to=host1", "", Needs::WriteAll),
    ("DELETE", "/v1/cluster/members/{name}", "/v1/cluster/members/host2", "", Needs::WriteAll),
    ("POST", "/v1/cluster/members/{name}", "/v1/cluster/members/host2?delete", "", Needs::WriteAll),
    ("POST", "/v1/cluster/upgrade", "/v1/cluster/upgrade", "", Needs::Root),
    ("POST", "/v1/cluster/history", "/v1/cluster/history?keep=1MiB", "", Needs::Root),
    ("GET", "/v1/access", "/v1/access", "", Needs::Root),
    ("GET", "/v1/access", "/v1/access?file", "", Needs::Root),
    ("GET", "/v1/access", "/v1/access?usage", "", Needs::Root),
    ("GET", "/v1/whoami", "/v1/whoami", "", Needs::Nothing),
    ("PUT", "/v1/access/{name}", "/v1/access/app", TOKEN_BODY, Needs::Root),
    ("DELETE", "/v1/access/{name}", "/v1/access/app", "", Needs::Root),
    ("GET", "/v1/services", "/v1/services", "", Needs::ReadAll),
    ("GET", "/v1/snapshot", "/v1/snapshot", "", Needs::ReadAll),
    ("GET", "/v1/storage/key/{key}", "/v1/storage/key/app/k", "", Needs::Read),
    ("GET", "/v1/storage/key/{key}", "/v1/storage/key/%61pp%2Fk", "", Needs::Read),
    ("GET", "/v1/storage/key/{key}", "/v1/storage/key//app/k", "", Needs::ReadAll),
    ("GET", "/v1/storage/key/{key}", "/v1/storage/key/app/k?wait=1s", "", Needs::Read),
    ("GET", "/v1/storage/key/{key}", "/v1/storage/key/app/k?watch", "", Needs::Read),
    ("PUT", "/v1/storage/key/{key}", "/v1/storage/key/app/k", "1", Needs::Write),
    ("POST", "/v1/storage/key/{key}", "/v1/storage/key/app/k", "1", Needs::Write),
    ("POST", "/v1/storage/key/{key}", "/v1/storage/key/app/k?append", "1", Needs::Write),
    ("POST", "/v1/storage/key/{key}", "/v1/storage/key/app/n?add=1", "", Needs::Write),
    ("POST", "/v1/storage/key/{key}", "/v1/storage/key/app/k?delete", "", Needs::Write),
    ("POST", "/v1/storage/key/{key}", "/v1/storage/key/app/k?renew&ttl=1m", "", Needs::Write),
    ("POST", "/v1/storage/key/{key}", "/v1/storage/key/app/k?if_absent&wait=1s", "1", Needs::Write),
    ("PUT", "/v1/storage/key/{key}", "/v1/storage/key/app/k?slots=2&wait=1s", "1", Needs::Write),
    ("PUT", "/v1/storage/key/{key}", "/v1/storage/key/app/k?slots=2", "1", Needs::Write),
    ("GET", "/v1/storage/key/{key}", "/v1/storage/key/app/k?waiters", "", Needs::Read),
    ("GET", "/v1/storage/key/{key}", "/v1/storage/key/app/?waiters", "", Needs::Read),
    ("DELETE", "/v1/storage/key/{key}", "/v1/storage/key/app/k", "", Needs::Write),
    ("GET", "/v1/storage/key/{key}", "/v1/storage/key/app/k?history", "", Needs::Write),
    ("GET", "/v1/storage/key/{key}", "/v1/storage/key/app/k?rev=2", "", Needs::Write),
    ("DELETE", "/v1/storage/key/{key}", "/v1/storage/key/app/k?forget", "", Needs::Write),
    ("POST", "/v1/storage/key/{key}", "/v1/storage/key/app/k?delete&forget", "", Needs::Write),
    ("GET", "/v1/storage/keys", "/v1/storage/keys", "", Needs::ReadAll),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?wait=1s&since=1", "", Needs::ReadAll),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?wait=1s&since=1&prefix=app/", "", Needs::Read),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?start=app/&end=app0", "", Needs::ReadAll),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?prefix=app", "", Needs::ReadAll),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?prefix=app/", "", Needs::Read),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?prefix=app/&count", "", Needs::Read),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?prefix=app/x&wait=1s", "", Needs::Read),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?prefix=app/&watch", "", Needs::Read),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?watch", "", Needs::ReadAll),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?folders", "", Needs::ReadAll),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?prefix=app/&folders&preview", "", Needs::Read),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?contains=app/", "", Needs::ReadAll),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?prefix=app/&contains=k&has_ttl", "", Needs::Read),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?waiters", "", Needs::ReadAll),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?prefix=app/&waiters", "", Needs::Read),
    ("POST", "/v1/storage/keys", "/v1/storage/keys?prefix=app/&renew&ttl=1m", "", Needs::Write),
    ("POST", "/v1/storage/keys", "/v1/storage/keys?prefix=app&renew&ttl=1m", "", Needs::WriteAll),
    ("DELETE", "/v1/storage/keys", "/v1/storage/keys?prefix=app/", "", Needs::Write),
    ("DELETE", "/v1/storage/keys", "/v1/storage/keys?all", "", Needs::WriteAll),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?history&prefix=app/", "", Needs::Write),
    ("GET", "/v1/storage/keys", "/v1/storage/keys?history&prefix=app", "", Needs::WriteAll),
    ("DELETE", "/v1/storage/keys", "/v1/storage/keys?prefix=app/&forget", "", Needs::Write),
    ("DELETE", "/v1/storage/keys", "/v1/storage/keys?all&forget", "", Needs::WriteAll),
    ("POST", TXN, TXN, r#"{"then":[]}"#, Needs::Token),
    ("POST", TXN, TXN, r#"{"then":[{"get":"app/k"}]}"#, Needs::Read),
    ("POST", TXN, TXN, r#"{"then":[],"else":[{"get":"db"}]}"#, Needs::ReadAll),
    ("POST", TXN, TXN, r#"{"if":[{"key":"db","absent":true}],"then":[]}"#, Needs::ReadAll),
    ("POST", TXN, TXN, r#"{"then":[{"put":"app/k","value":"1"}]}"#, Needs::Write),
    ("POST", TXN, TXN, r#"{"then":[],"else":[{"add":"app/n","by":1}]}"#, Needs::Write),
    ("POST", TXN, TXN, r#"{"then":[{"get":"app/k"},{"delete":"db"}]}"#, Needs::WriteAll),
    ("GET", STATE, "/v1/terraform/app", "", Needs::Read),
    ("GET", STATE, "/v1/terraform/app2", "", Needs::ReadAll),
    ("POST", STATE, "/v1/terraform/app", "{}", Needs::Write),
    ("PUT", STATE, "/v1/terraform/app", "{}", Needs::Write),
    ("POST", STATE, "/v1/terraform/app/lock", r#"{"ID":"a"}"#, Needs::Write),
    ("DELETE", STATE, "/v1/terraform/app", "", Needs::Write),
];

/// The requests that the description leaves out. Some need the key `app/k`.
const UNDESCRIBED: &[(&str, &str, &str, &str, Needs)] = &[
    ("LOCK", "", "/v1/terraform/app", r#"{"ID":"a"}"#, Needs::Write),
    ("UNLOCK", "", "/v1/terraform/app", "", Needs::Write),
    ("GET", "", "/v2/machines", "", Needs::Token),
    ("GET", "", "/v2/keys/app/?recursive=true", "", Needs::Read),
    ("GET", "", "/v2/keys/app/k?wait=true&waitIndex=1", "", Needs::Read),
    ("PUT", "", "/v2/keys/app/k", "value=1", Needs::Write),
    ("PUT", "", "/v2/keys/app/k", "value=1&ttl=30", Needs::Write),
    ("DELETE", "", "/v2/keys/app/k", "", Needs::Write),
    ("DELETE", "", "/v2/keys/app?recursive=true", "", Needs::Write),
];

#[test]
fn every_request_needs_its_right() {
    let token = Token::random();
    let writer = Token::random();
    let unknown = Token::random();
    let grants = [
        (rights(&[], &[]), &[Needs::Nothing, Needs::Token][..]),
        (rights(&["db/", "app/k/"], &["x"]), &[Needs::Nothing, Needs::Token]),
        (rights(&["app/", "terraform/app/"], &["db/"]), &[Needs::Nothing, Needs::Token, Needs::Read]),
        (
            rights(&["db/"], &["app/", "terraform/app/"]),
            &[Needs::Nothing, Needs::Token, Needs::Read, Needs::Write],
        ),
        (rights(&[""], &[]), &[Needs::Nothing, Needs::Token, Needs::Read, Needs::ReadAll]),
        (
            rights(&[], &[""]),
            &[Needs::Nothing, Needs::Token, Needs::Read, Needs::Write, Needs::ReadAll, Needs::WriteAll],
        ),
    ];
    let heads = ROWS.iter().filter(|row| row.0 == "GET").map(|row| ("HEAD", row.1, row.2, row.3, row.4));
    for (method, _, target, body, needs) in
        &ROWS.iter().chain(UNDESCRIBED).copied().chain(heads).collect::<Vec<_>>()
    {
        let ask = |rights: Option<&Rights>, is_anonymous: bool, headers: &str| {
            let mut tokens = vec![(&writer, Rights::all())];
            let mut client = match rights.cloned() {
                Some(rights) if !is_anonymous => {
                    tokens.push((&token, rights));
                    client(&tokens, None)
                }
                rights => {
                    tokens.push((&token, Rights::all()));
                    client(&tokens, rights)
                }
            };
            if target.starts_with("/v2/keys/") || target.contains("renew") || target.contains("?rev=") {
                client.tell("PUT", "/v1/storage/key/app/k?ttl=1m", &bearer(&writer), "1");
                client.calls.clear();
            }
            // Some of the answers are streams.
            client.feed(request(method, target, headers, body)).await_output();
            let text = String::from_utf8_lossy(&client.sent).into_owned();
            (text.split_once("\r\n\r\n").unwrap().0.to_owned(), client.calls.len())
        };
        let status = |head: &str| head[9..12].parse::<u16>().unwrap();
        let refused = |(head, calls): (String, usize), expected: u16, caller: &str| {
            assert_eq!((status(&head), calls), (expected, 0), "{method} {target} {body} by {caller}");
            let is_challenged = head.matches("WWW-Authenticate: ").count() == 2;
            assert_eq!(
                (is_challenged, head.contains("Keva-Node")),
                (expected == 401, expected != 401),
                "{head}"
            );
        };
        for (rights, allowed) in &grants {
            for is_anonymous in [false, true] {
                let headers = if is_anonymous { String::new() } else { bearer(&token) };
                let answer = ask(Some(rights), is_anonymous, &headers);
                if *needs == Needs::Root && allowed.contains(&Needs::WriteAll) && !is_anonymous {
                    assert_eq!(answer.1, 1, "{method} {target} reaches the node");
                } else if allowed.contains(needs) {
                    assert!(status(&answer.0) < 400, "{method} {target} {body} by {rights:?}: {}", answer.0);
                } else {
                    refused(answer, if is_anonymous { 401 } else { 403 }, &format!("{rights:?}"));
                }
            }
        }
        if *needs != Needs::Nothing {
            refused(ask(None, true, ""), 401, "no token");
        }
        for credentials in [
            bearer(&unknown),
            "Authorization: Bearer \r\n".into(),
            format!("Authorization: {}\r\n", token.as_str()),
            format!("Authorization: Digest {}\r\n", token.as_str()),
            "Authorization: Basic !\r\n".into(),
            "Authorization: Basic a2V2YQ==\r\n".into(),
        ] {
            refused(ask(Some(&Rights::all()), true, &credentials), 401, &credentials);
        }
        let twice = ask(None, false, &bearer(&token).repeat(2));
        assert_eq!((status(&twice.0), twice.1), (400, 0));
    }
    let description = client(&[], None).tell("GET", "/v1/openapi.json", "", "").json();
    let paths = description["paths"].as_object().unwrap();
    let described = paths.iter().flat_map(|(path, item)| {
        let methods =
            item.as_object().unwrap().keys().filter(|name| !["parameters", "head"].contains(&name.as_str()));
        methods.map(move |method| (method.to_uppercase(), path.clone()))
    });
    let shown: BTreeSet<_> = ROWS.iter().map(|row| (row.0.to_owned(), row.1.to_owned())).collect();
    assert_eq!(described.collect::<BTreeSet<_>>(), shown, "each path and method has a row");
}

/// Whether a slot is free depends on the other keys below the prefix.
#[test]
fn slots_need_the_right_to_read_their_prefix() {
    let token = Token::random();
    for (read, query, status) in [
        ("db/", "if_absent&wait=1s", 200),
        ("db/", "slots=2", 403),
        ("db/", "slots=2&wait=1s", 403),
        ("reboot/host", "slots=2", 403),
        ("reboot/", "slots=2", 200),
    ] {
        let mut client = client(&[(&token, rights(&[read], &["reboot/host1"]))], None);
        let target = format!("/v1/storage/key/reboot/host1?{query}");
        assert_eq!(client.tell("PUT", &target, &bearer(&token), "").status, status, "{query} with {read}");
    }
}

/// A token is the password of `Basic` with any name: what browsers and `curl -u` send.
#[test]
fn tokens_are_passwords_too() {
    use base64::Engine as _;
    let chosen = AccessFile::parse("header = \"Authorization: Bearer with:colon\"").unwrap().token;
    for token in [Token::random(), chosen] {
        let mut client = client(&[(&token, Rights::all())], None);
        let pair = |name: &str| {
            base64::engine::general_purpose::STANDARD.encode(format!("{name}:{}", token.as_str()))
        };
        for (credentials, status) in [
            (format!("Basic {}", pair("")), 200),
            (format!("basic  {}", pair("me")), 200),
            (format!("bearer  {}", token.as_str()), 200),
            (format!("Digest {}", pair("me")), 401),
        ] {
            let headers = format!("Authorization: {credentials}\r\n");
            assert_eq!(client.tell("PUT", "/v1/storage/key/a", &headers, "1").status, status, "{headers}");
        }
    }
}

// With a token, any host name is accepted. `Origin` is still checked, because browsers add passwords automatically.
#[test]
fn names_do_not_matter_with_a_token() {
    let token = Token::random();
    let mut client = client(&[(&token, Rights::all())], Some(Rights::all()));
    let mut ask = |headers: &str| {
        let head = "PUT /v1/storage/key/a HTTP/1.1\r\nHost: evil.example\r\nContent-Length: 1\r\n";
        client.ask(format!("{head}{headers}\r\n1")).status
    };
    assert_eq!(ask(""), 421);
    assert_eq!(ask(&bearer(&token)), 200);
    assert_eq!(ask(&format!("{}Origin: http://other.example\r\n", bearer(&token))), 403);
    // A proxy's header grants no rights.
    let mut guarded = self::client(&[], None);
    assert_eq!(guarded.tell("GET", "/v1/storage/key/a", "X-Forwarded-For: 127.0.0.1\r\n", "").status, 401);
}

// A client without the right is refused before it sends the body.
#[test]
fn strangers_need_not_send_their_bodies() {
    let mut client = client(&[], None);
    let head = "Host: h\r\nContent-Length: 1000000\r\nExpect: 100-continue\r\n\r\n";
    for target in ["storage/key/a", "storage/txn", "terraform/a"] {
        client.sent.clear();
        client.feed(format!("POST /v1/{target} HTTP/1.1\r\n{head}"));
        assert_eq!(client.statuses(), [401]);
        assert!(client.is_closing());
        client = self::client(&[], None);
    }
}

// A client that uses another client's idempotency key neither gets that client's outcome nor blocks its write.
#[test]
fn each_token_has_its_own_idempotency_keys() {
    let (one, other) = (Token::random(), Token::random());
    let grants = [(&one, "app"), (&other, "app1")];
    let tokens = grants.map(|(token, name)| (token.hash(), name.to_owned(), Rights::all()));
    let access = Access::guarded(tokens, Some(Rights::all()), None);
    let hosts = HostNames::new(&["h"], &[]);
    let mut client = Client::with(Rc::new(ClientContext { access, hosts, ..ClientContext::default() }));
    let mut add_as = |key: &str, caller: &str, by: u8| {
        let headers = format!("Idempotency-Key: {key}\r\n{caller}");
        let answer = client.tell("POST", &format!("/v1/storage/key/n?add={by}"), &headers, "");
        (answer.status, String::from_utf8(answer.body).unwrap())
    };
    let mut add = |caller: &str, by: u8| add_as("nightly", caller, by);
    assert_eq!(add(&bearer(&one), 1), (200, "1".into()));
    assert_eq!(add(&bearer(&other), 2), (200, "3".into()), "not what the first one was answered");
    assert_eq!(add("", 3), (200, "6".into()));
    assert_eq!(add(&bearer(&one), 1), (200, "1".into()), "its own first outcome");
    assert_eq!(add(&bearer(&one), 2).0, 422);
    // Token name and key give the same text when they are concatenated.
    assert_eq!(add_as("1x", &bearer(&one), 1), (200, "7".into()));
    assert_eq!(add_as("x", &bearer(&other), 1), (200, "8".into()));
}

/// Root shares its idempotency keys with clients of nodes that ask for no token, so a write can be repeated there. A token
/// that cannot write stores no outcomes, so it cannot evict those of others.
#[test]
fn not_every_idempotency_key_is_separated() {
    for (name, rights, expected) in
        [(ROOT, Rights::all(), Some("nightly")), ("reader", rights(&[""], &[]), None)]
    {
        let token = Token::random();
        let access = Access::guarded([(token.hash(), name.to_owned(), rights)], None, None);
        let context =
            ClientContext { access, hosts: HostNames::new(&["h"], &[]), ..ClientContext::default() };
        let mut connection = ClientConnection::new(Millis(0), Rc::new(context));
        let head = format!("{}Idempotency-Key: nightly\r\n", bearer(&token));
        let body = r#"{"then":[{"get":"n"}]}"#;
        connection.receive(Millis(0), request("POST", "/v1/storage/txn", &head, body).as_bytes());
        let call = connection.next_call(Millis(0)).expect("it is complete");
        let Some(Request::Write(write)) = call.action.request() else { panic!("a write") };
        assert_eq!(write.idempotency_key.as_deref(), expected, "{name}");
    }
}

/// The node may take seconds to decide, and the client may send a body of any length meanwhile.
#[test]
fn a_connection_reads_nothing_while_its_denial_is_open() {
    let access = Access::guarded([(Token::random().hash(), ROOT.to_owned(), Rights::all())], None, None);
    let context = ClientContext { access, hosts: HostNames::new(&["h"], &[]), ..ClientContext::default() };
    let mut connection = ClientConnection::new(Millis(0), Rc::new(context));
    connection
        .receive(Millis(0), request("GET", "/v1/storage/key/a", &bearer(&Token::random()), "").as_bytes());
    let Some(Call { id, action: Action::Deny(denial), .. }) = connection.next_call(Millis(0)) else {
        panic!("a denial")
    };
    assert!(!connection.wants_input());

    connection.start_shutdown(Millis(0));
    connection.respond(Millis(0), id, Err(denial.problem));
    let response = String::from_utf8_lossy(connection.output());
    assert!(response.starts_with("HTTP/1.1 401") && response.contains("Connection: close"), "{response}");
}

/// A client with a token has the rights of anonymous clients and those of its token. A read right does not allow writes.
#[test]
fn a_token_takes_no_rights_away_and_adds_its_own() {
    let token = Token::random();
    let anonymous = rights(&["news/"], &["box/"]);
    let mut client = client(&[(&token, rights(&["app/"], &["own/"]))], Some(anonymous));
    for (key, [reads, writes], [anonymous_reads, anonymous_writes]) in [
        ("news/a", [204, 403], [204, 401]),
        ("box/a", [204, 200], [204, 200]),
        ("app/a", [204, 403], [401, 401]),
        ("own/a", [204, 200], [401, 401]),
        ("db", [403, 403], [401, 401]),
    ] {
        let target = format!("/v1/storage/key/{key}");
        for (method, headers, status) in [
            ("GET", bearer(&token), reads),
            ("GET", String::new(), anonymous_reads),
            ("DELETE", bearer(&token), writes),
            ("DELETE", String::new(), anonymous_writes),
        ] {
            assert_eq!(client.tell(method, &target, &headers, "").status, status, "{method} {key} {headers}");
        }
    }
    // A browser that has sent a token is not redirected.
    let headers = format!("Accept: text/html\r\n{}", bearer(&token));
    let said = client.tell("GET", "/v1/storage/key/db", &headers, "").member("detail");
    assert!(
        said.contains("web may not read db; it may write own/, box/ and also read app/, news/"),
        "{said}"
    );
    let mut client = self::client(&[(&token, Rights::default())], None);
    let said = client.tell("GET", "/v1/storage/keys", &headers, "").member("detail");
    assert!(said.contains("may not read all keys; it can use no keys"), "{said}");
}

/// No request leads to a command that only leaders propose. If one ever does, it needs all rights.
#[test]
fn a_client_without_rights_proposes_nothing_for_the_leader() {
    for command in [
        Command::Tick,
        Command::LimitVersions(VersionLimits::default()),
        Command::Expire { keys: Vec::new(), due_by: None },
        Command::ExpireLeases { keys: Vec::new() },
        Command::Leave { seq: 1, is_client_gone: true },
        Command::DropWaiters { origin: NodeId(1), incarnation: Incarnation(1) },
    ] {
        let Action::Submit(public) = understood("GET", "/readyz", "", "") else { panic!("a barrier") };
        let action = Action::from(Submission { request: Request::Write(command.into()), ..*public });
        assert!(ClientRights::default().check(&action).is_err(), "{action:?}");
    }
}

/// When there are too many connections, those of strangers are closed first.
#[test]
fn a_stranger_is_a_client_that_has_shown_no_token() {
    let token = Token::random();
    let mut client = BareConnection::with(client(&[(&token, Rights::all())], Some(Rights::all())).context);
    client.feed(request("GET", "/v1/version", "", ""));
    assert!(client.connection.unauthenticated_since().is_some());
    client.feed(request("GET", "/v1/version", &bearer(&token), ""));
    client.feed(request("GET", "/v1/version", "", ""));
    assert_eq!(client.connection.unauthenticated_since(), None);
    assert_eq!(BareConnection::new().connection.unauthenticated_since(), None, "that node asks for no token");
}

/// Plaintext from another host can be read on the way, so no response may ask for a token. Requests that need no token work
/// as usual. Browsers are redirected to `https://`.
#[test]
fn plaintext_is_never_asked_for_a_token() {
    let token = Token::random();
    let page = "Accept: text/html,*/*;q=0.8\r\n";
    let others = ["/nowhere", "/help/nothing", "/v1/storage/key/%zz", "/metrics?bogus", "*"];
    for (headers, version, anonymous) in [
        ("", "HTTP/1.1", None),
        ("", "HTTP/1.0", Some(rights(&["app/"], &[]))),
        (page, "HTTP/1.0", None),
        (page, "HTTP/1.1", Some(rights(&["app/"], &[]))),
    ] {
        let mut clients = FreshClients::new(|| client(&[(&token, Rights::all())], anonymous.clone()));
        for (target, body) in ROWS.iter().map(|row| (row.2, row.3)).chain(others.map(|target| (target, ""))) {
            for method in ["GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "CONNECT"] {
                let bytes = request(method, target, headers, body).replace("HTTP/1.1", version);
                let [private, plaintext] = [false, true].map(|is_plaintext| {
                    let client = clients.connect();
                    client.pipe.state().is_plaintext = is_plaintext;
                    client.feed(&bytes).await_output();
                    String::from_utf8(client.sent.clone()).unwrap()
                });
                let is_page = !headers.is_empty() && matches!(method, "GET" | "HEAD");
                let expected = match &private[9..12] {
                    "401" if is_page => "307",
                    "401" => "403",
                    "200" | "404" if is_page && target.starts_with("/help") && anonymous.is_none() => "307",
                    status => status,
                };
                assert_eq!(&plaintext[9..12], expected, "{bytes}");
                let is_led = plaintext.contains(&format!("\r\nLocation: https://h:80{target}\r\n"));
                assert_eq!(is_led, expected == "307", "{bytes}{plaintext}");
                assert!(!plaintext.contains("\r\nWWW-Authenticate:"), "{bytes}{plaintext}");
            }
        }
    }
    for credentials in [bearer(&token), bearer(&Token::random()), "Authorization: Basic !\r\n".into()] {
        let mut client = client(&[(&token, Rights::all())], None);
        client.pipe.state().is_plaintext = true;
        let answer = client.tell("GET", "/", &format!("{page}{credentials}"), "");
        assert_eq!(
            (answer.problem(), answer.header("www-authenticate")),
            ((403, "https-needed".into()), None)
        );
        assert!(answer.member("detail").contains("replace it"), "a redirect would not tell that");
    }
}

/// A redirect keeps the host, port, path and query, and never goes to another host than this node.
#[test]
fn browsers_are_redirected_to_the_same_url() {
    let target = "/v1/storage/keys?prefix=a%2F&limit=2";
    let absolute = format!("http://10.0.0.1:8380{target}");
    for (target, host, place) in [
        (target, "Host: h:8380\r\n", Some("h:8380")),
        (target, "Host: H.local.:8380\r\n", Some("H.local:8380")),
        (target, "Host: localhost\r\n", Some("localhost:80")),
        (target, "Host: [fd00::7]:8380\r\n", Some("[fd00::7]:8380")),
        (target, "Host: [fd00::7]\r\n", Some("[fd00::7]:80")),
        (target, "Host: 10.0.0.1:80evil.example\r\n", Some("10.0.0.1:80")),
        (target, "Host: :99\r\n", Some("h:1")),
        (target, "Host:\r\n", Some("h:1")),
        (target, "", Some("h:1")),
        (&absolute, "Host: evil.example\r\n", Some("10.0.0.1:8380")),
        (target, "Host: evil.example:8380\r\n", None),
        (target, "Host: 10.0.0.1:80@evil.example\r\n", None),
        ("/help", "Host: evil.example:8380\r\n", None),
    ] {
        let mut client = client(&[], None);
        client.pipe.state().is_plaintext = true;
        let answer = client.ask(format!("GET {target} HTTP/1.0\r\nAccept: text/html\r\n{host}\r\n"));
        let expected = place.map(|place| format!("https://{place}/v1/storage/keys?prefix=a%2F&limit=2"));
        assert_eq!(answer.header("location"), expected.as_deref(), "{target} {host}");
        assert_eq!(answer.status == 307, expected.is_some(), "{target} {host}");
    }
}
