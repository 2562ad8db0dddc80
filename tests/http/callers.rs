//! Named clients of a node that has a wall clock, for the tests of writers and versions.

use std::rc::Rc;

use keva::common::config::{ROOT, Rights};
use keva::common::secrets::TokenHash;
use keva::node::api::auth::access::Access;
use keva::node::api::request::hosts::HostNames;
use keva::node::server::client::ClientContext;
use serde_json::Value;

use crate::rights::rights;
use support::http::{Answer, Client, request};
use support::pipe::Pipe;

/// The time at which a client of this module starts.
pub(crate) const EIGHT: &str = "2026-12-26T08:00:00Z";
pub(crate) const NINE: &str = "2026-12-26T09:00:00Z";
pub(crate) const EIGHT_S: u64 = 1_798_272_000;
pub(crate) const NINE_S: u64 = EIGHT_S + 3_600;

/// Sends no token.
pub(crate) const ANONYMOUS: Caller = Caller("");
pub(crate) const ADMIN: Caller = Caller(ROOT);
/// May write `app/` and `terraform/`.
pub(crate) const WEB: Caller = Caller("web");
/// May write `db/`.
pub(crate) const DBA: Caller = Caller("dba");
/// May write `app/` and `db/`.
pub(crate) const OPS: Caller = Caller("ops");
/// May read all keys.
pub(crate) const READER: Caller = Caller("reader");
/// May read all keys, and write `app/`.
pub(crate) const AUDITOR: Caller = Caller("auditor");

/// A client of a node that asks for no token.
pub(crate) fn unguarded() -> Client {
    let client = Client::new();
    client.context.set_date(EIGHT_S);
    client
}

/// A client of a node that knows the callers of this module.
pub(crate) fn guarded(anonymous: Option<Rights>) -> Client {
    let tokens = [
        (ADMIN, Rights::all()),
        (WEB, rights(&[], &["app/", "terraform/"])),
        (DBA, rights(&[], &["db/"])),
        (OPS, rights(&[], &["app/", "db/"])),
        (READER, rights(&[""], &[])),
        (AUDITOR, rights(&[""], &["app/"])),
    ];
    let client = Client::with(context_with(tokens, anonymous));
    client.context.set_date(EIGHT_S);
    client
}

/// The context of a node whose keva.toml has these tokens.
pub(crate) fn context_with<const N: usize>(
    tokens: [(Caller, Rights); N],
    anonymous: Option<Rights>,
) -> Rc<ClientContext> {
    let tokens = tokens.map(|(caller, rights)| (caller.hash(), caller.0.to_owned(), rights));
    let access = Access::guarded(tokens, anonymous, None);
    let hosts = HostNames::new(&["h"], &[]);
    Rc::new(ClientContext { access, hosts, ..ClientContext::default() })
}

/// The name of a token. A target that does not start with a slash is below `/v1/storage/`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller(pub(crate) &'static str);

impl Caller {
    pub(crate) fn hash(self) -> TokenHash {
        TokenHash::of(format!("token-of-{}", self.0).as_bytes())
    }

    /// `line` is a method and a target.
    pub(crate) fn request(self, line: &str, headers: &str, body: &str) -> String {
        let (method, target) = line.split_once(' ').unwrap();
        let base = if target.starts_with('/') { "" } else { "/v1/storage/" };
        let mut headers = headers.to_owned();
        if !self.0.is_empty() {
            headers += &format!("Authorization: Bearer token-of-{}\r\n", self.0);
        }
        request(method, &format!("{base}{target}"), &headers, body)
    }

    pub(crate) fn ask(self, client: &mut Client, line: &str, headers: &str, body: &str) -> Answer {
        client.ask(self.request(line, headers, body))
    }

    pub(crate) fn get(self, client: &mut Client, target: &str) -> Answer {
        self.ask(client, &format!("GET {target}"), "", "")
    }

    /// Reads JSON.
    #[track_caller]
    pub(crate) fn json(self, client: &mut Client, target: &str) -> Value {
        let answer = self.ask(client, &format!("GET {target}"), "Accept: application/json\r\n", "");
        assert_eq!(answer.status, 200, "{target}: {}", answer.text());
        answer.json()
    }

    /// Sends a write that succeeds, and returns its revision.
    #[track_caller]
    pub(crate) fn write(self, client: &mut Client, line: &str, body: &str) -> u64 {
        let answer = self.ask(client, line, "", body);
        assert_eq!(answer.status, 200, "{line}: {}", answer.text());
        client.revision()
    }

    /// Sends a request on a connection of its own.
    pub(crate) fn open(self, client: &mut Client, line: &str, headers: &str, body: &str) -> Pipe {
        client.open(&self.request(line, headers, body))
    }

    /// Starts a watch that sends JSON lines.
    #[track_caller]
    pub(crate) fn watch(self, client: &mut Client, target: &str) -> Pipe {
        let watch = self.open(client, &format!("GET {target}"), "Accept: application/x-ndjson\r\n", "");
        assert_eq!(watch.statuses(), [200], "{target}");
        watch
    }
}

/// The events that a watch has sent, without bookmarks.
pub(crate) fn events(watch: &Pipe) -> Vec<Value> {
    let output = watch.output();
    let lines = output.lines().filter(|line| line.starts_with("{\"event\""));
    let events = lines.map(|line| serde_json::from_str::<Value>(line).unwrap());
    events.filter(|event| event["event"] != "bookmark").collect()
}

/// These fields of each object, as a table. A missing field is `null`.
pub(crate) fn columns(objects: &Value, names: &[&str]) -> Value {
    let row = |object: &Value| Value::from_iter(names.iter().map(|name| object[name].clone()));
    Value::from_iter(objects.as_array().unwrap().iter().map(row))
}

/// The same for the events of a watch.
pub(crate) fn event_columns(watch: &Pipe, names: &[&str]) -> Value {
    columns(&Value::from(events(watch)), names)
}

/// The writer and the time in the headers.
pub(crate) fn attribution(answer: &Answer) -> (Option<&str>, Option<&str>) {
    (answer.header("keva-writer"), answer.header("keva-written"))
}
