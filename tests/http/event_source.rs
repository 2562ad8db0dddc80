//! A browser's `EventSource` can lose its stream at any byte, and resume at any node.

use std::collections::{BTreeMap, BTreeSet};

use keva::node::replica::io::{NotApplied, Outcome};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde_json::{Value, json};

use support::http::Client;
use support::pipe::Pipe;

const ACCEPT: &str = "Accept: text/event-stream\r\n";
const WATCH: &str = "/v1/storage/keys?prefix=w/&watch";
const KEYS: [&str; 5] = ["w/a", "w/b", "w/c", "w/\u{e4}", "x"];
const SHORT_HISTORY_BYTES: usize = 2_000;

type Keys = BTreeMap<String, String>;
/// The changes of one transaction: a new value for each key, or `None` to delete it.
type Changes = BTreeMap<&'static str, Option<u8>>;

/// A page that keeps a copy of the keys, and the state of its `EventSource` between two connections.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Browser {
    keys: Keys,
    last_event_id: String,
}

impl Browser {
    fn headers(&self) -> String {
        if self.last_event_id.is_empty() {
            return ACCEPT.to_owned();
        }
        format!("{ACCEPT}Last-Event-ID: {}\r\n", self.last_event_id)
    }

    /// Interprets a stream as WHATWG HTML, section 9.2.6, says. Returns the states in which a cut after any byte leaves
    /// the browser.
    fn read(&mut self, stream: &str) -> BTreeSet<Browser> {
        let mut states = BTreeSet::new();
        let mut line = Vec::new();
        let mut fields = BTreeMap::new();
        for byte in stream.bytes() {
            if byte != b'\n' {
                line.push(byte);
            } else if line.is_empty() {
                self.dispatch(&mut fields);
            } else {
                let text = String::from_utf8(std::mem::take(&mut line)).unwrap();
                let (name, value) = text.split_once(": ").unwrap();
                fields.insert(name.to_owned(), value.to_owned());
            }
            if !states.contains(self) {
                states.insert(self.clone());
            }
        }
        states
    }

    /// Handles an empty line. Only the `id` stays for later events of the stream.
    fn dispatch(&mut self, fields: &mut BTreeMap<String, String>) {
        self.last_event_id = fields.get("id").cloned().unwrap_or_default();
        let name = fields.remove("event");
        let Some(data) = fields.remove("data") else { return };
        let data: Value = serde_json::from_str(&data).unwrap();
        let text = |field: &str| data[field].as_str().unwrap().to_owned();
        match name.unwrap().as_str() {
            "put" => drop(self.keys.insert(text("key"), text("value"))),
            "delete" => drop(self.keys.remove(&text("key"))),
            "reset" => self.keys.clear(),
            other => assert_eq!(other, "sync"),
        }
    }
}

/// Two nodes that apply the same log. The first has a short history, so it sends `reset` where the second does not.
struct Nodes {
    nodes: [Client; 2],
    /// The true values of the watched keys.
    keys: Keys,
}

impl Nodes {
    fn new() -> Nodes {
        Nodes { nodes: [Client::with_history(SHORT_HISTORY_BYTES), Client::new()], keys: Keys::new() }
    }

    fn run_transaction(&mut self, operations: &[Value]) {
        let body = json!({ "then": operations }).to_string();
        for node in &mut self.nodes {
            assert_eq!(node.tell("POST", "/v1/storage/txn", "", &body).status, 200);
        }
        assert_eq!(self.nodes[0].revision(), self.nodes[1].revision());
    }

    fn write(&mut self, transactions: &[Changes]) {
        for changes in transactions {
            let mut operations = Vec::new();
            for (&key, value) in changes {
                if let Some(value) = value {
                    operations.push(json!({ "put": key, "value": value.to_string() }));
                    self.keys.insert(key.to_owned(), value.to_string());
                } else {
                    operations.push(json!({ "delete": key }));
                    self.keys.remove(key);
                }
            }
            self.run_transaction(&operations);
        }
        self.keys.retain(|key, _| key.starts_with("w/"));
    }

    /// Writes more than the short history holds, to keys on both sides of the watched ones.
    fn overflow_short_history(&mut self) {
        let value = "v".repeat(SHORT_HISTORY_BYTES);
        self.run_transaction(&["a", "z"].map(|key| json!({ "put": key, "value": value })));
    }

    /// Resumes from each state at both nodes. Those streams are cut at every byte too, until no new state appears.
    fn check_resumption(&mut self, target: &str, mut states: BTreeSet<Browser>) {
        let mut checked = BTreeSet::new();
        while let Some(state) = states.pop_first() {
            if !checked.insert(state.clone()) {
                continue;
            }
            for node in &mut self.nodes {
                let pipe = open(node, target, &state.headers());
                let stream = body(&pipe);
                node.hang_up(&pipe);
                let mut browser = state.clone();
                states.extend(browser.read(&stream));
                assert_eq!(browser.keys, self.keys, "{state:?} resumed with {stream:?}");
            }
        }
    }
}

/// Starts a watch with HTTP/1.0, so that its body has no chunks.
fn open(node: &mut Client, target: &str, headers: &str) -> Pipe {
    node.open(&format!("GET {target} HTTP/1.0\r\nHost: h\r\n{headers}\r\n"))
}

fn body(pipe: &Pipe) -> String {
    assert_eq!(pipe.statuses(), [200]);
    pipe.output().split_once("\r\n\r\n").unwrap().1.to_owned()
}

fn transactions() -> impl Strategy<Value = Vec<Changes>> {
    vec(btree_map(proptest::sample::select(&KEYS[..]), any::<Option<u8>>(), 1..4), 0..3)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_stream_of_all_keys_can_be_cut_at_every_byte(
        [before, early, late, after] in [transactions(), transactions(), transactions(), transactions()],
        overflows: bool,
    ) {
        let target = format!("{WATCH}&since=0");
        let mut nodes = Nodes::new();
        nodes.write(&before);
        let pipe = open(&mut nodes.nodes[0], &target, ACCEPT);
        nodes.write(&early);
        if overflows {
            nodes.overflow_short_history();
        }
        nodes.write(&late);
        let states = Browser::default().read(&body(&pipe));

        nodes.write(&after);
        nodes.check_resumption(&target, states);
    }

    #[test]
    fn a_stream_of_later_changes_can_be_cut_after_its_first_empty_line(
        [during, after] in [transactions(), transactions()],
    ) {
        let mut nodes = Nodes::new();
        let pipe = open(&mut nodes.nodes[0], WATCH, ACCEPT);
        nodes.write(&during);
        let stream = body(&pipe);
        let mut states = Browser::default().read(&stream);
        states.remove(&Browser::default());
        let mut earliest = Browser::default();
        earliest.read(stream.split_inclusive("\n\n").next().unwrap());
        states.insert(earliest);

        nodes.write(&after);
        nodes.check_resumption(WATCH, states);
    }
}

/// After a cluster was created again, its revisions can reach the browser's old ID while the browser is away.
#[test]
fn a_reset_replaces_an_id_of_another_cluster() {
    let mut nodes = Nodes::new();
    nodes.write(&[Changes::from([("w/a", Some(1))])]);
    let stream = body(&open(&mut nodes.nodes[1], WATCH, &format!("{ACCEPT}Last-Event-ID: 3\r\n")));
    assert!(stream.starts_with("id: 0\nevent: reset\n"), "{stream}");
}

#[test]
fn a_node_that_cannot_serve_leaves_the_last_id() {
    let mut browser = Browser { last_event_id: String::from("1"), ..Browser::default() };
    let mut node = Client::new();
    node.forged_outcome = Some(Outcome::NotApplied(NotApplied::Behind));
    let answer = node.tell("GET", WATCH, &browser.headers(), "");
    assert_eq!((answer.status, answer.text().trim_end()), (200, "retry: 1000"));
    browser.read(answer.text());
    assert_eq!(browser.last_event_id, "1");
}

#[test]
fn only_a_client_that_names_the_format_gets_further_ids() {
    let dump = "event: reset\ndata: {\"revision\":1}\n\nid: 1\nevent: sync\ndata: {\"revision\":1}\n\n";
    let mut node = Client::new();
    let mut stream = |query: &str, headers: &str| body(&open(&mut node, &format!("{WATCH}{query}"), headers));
    for headers in ["", "Accept: */*\r\n", "Accept: text/*\r\n"] {
        assert_eq!(stream("", headers), ": 1\n\n");
        assert_eq!(stream("&since=0", headers), dump);
    }
    let prefers_json = "Accept: text/event-stream;q=0.5, application/x-ndjson\r\n";
    assert_eq!(stream("", prefers_json), "{\"event\":\"bookmark\",\"revision\":1}\n");

    assert_eq!(stream("", ACCEPT), "id: 1\n\nid: 1\n: 1\n\n");
    assert_eq!(stream("&since=0", ACCEPT), format!("id: 0\n{dump}"));
}
