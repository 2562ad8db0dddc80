//! The client commands as a shell sees them: exit codes, and what they print, byte for byte.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::thread;

use serde_json::Value;

use crate::program::write;
use support::cluster::{Cluster, wait_for, wait_until};
use support::launch;

/// Runs client commands with `KEVA_ENDPOINT` set.
pub(crate) struct Shell {
    endpoint: String,
}

/// How a command ended.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) code: i32,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

impl Shell {
    pub(crate) fn new(addresses: &[SocketAddr]) -> Shell {
        let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        Shell { endpoint: addresses.join(",") }
    }

    pub(crate) fn spawn(&self, words: &[&str]) -> Child {
        let mut command = launch::keva();
        command.args(words).env("KEVA_ENDPOINT", &self.endpoint);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("the program starts")
    }

    pub(crate) fn run_with(&self, words: &[&str], input: &[u8]) -> Outcome {
        let mut child = self.spawn(words);
        // It may end without reading.
        let _ = child.stdin.take().expect("it is piped").write_all(input);
        let output = child.wait_with_output().expect("it ends");
        let stderr = String::from_utf8(output.stderr).expect("errors are text");
        Outcome { code: output.status.code().expect("no signal ends it"), stdout: output.stdout, stderr }
    }

    /// Runs a command that must succeed, and returns its output.
    pub(crate) fn run(&self, words: &[&str]) -> String {
        self.run_on(words, b"")
    }

    fn run_on(&self, words: &[&str], input: &[u8]) -> String {
        let Outcome { code, stdout, stderr } = self.run_with(words, input);
        assert_eq!((code, stderr.as_str()), (0, ""), "{words:?}");
        String::from_utf8(stdout).expect("text")
    }

    /// Runs a command that must exit with `code` and print one error line that contains `part`. Returns its output.
    pub(crate) fn fail(&self, words: &[&str], code: i32, part: &str) -> String {
        self.fail_on(words, b"", code, part)
    }

    fn fail_on(&self, words: &[&str], input: &[u8], code: i32, part: &str) -> String {
        let outcome = self.run_with(words, input);
        let is_one_line = outcome.stderr.starts_with("keva: ") && outcome.stderr.lines().count() == 1;
        assert!(
            is_one_line && outcome.stderr.contains(part) && outcome.code == code,
            "{words:?}: {outcome:?}"
        );
        String::from_utf8(outcome.stdout).expect("text")
    }

    /// What a command shows in a terminal that has colours, unless `variables` say otherwise.
    pub(crate) fn in_terminal(&self, words: &str, variables: &[(&str, &str)]) -> String {
        let command = format!("keva {words}");
        let mut terminal = launch::command("script");
        terminal
            .args(["-qec", &command, "/dev/null"])
            .env("KEVA_ENDPOINT", &self.endpoint)
            .stdin(Stdio::null());
        terminal.env("TERM", "xterm").envs(variables.iter().copied());
        String::from_utf8(terminal.output().expect("it is there").stdout).expect("text").replace("\r\n", "\n")
    }

    /// Checks that a command fails even if its output pipe is closed.
    fn fail_unread(&self, words: &[&str], input: &[u8]) {
        let mut child = self.spawn(words);
        drop(child.stdout.take());
        child.stdin.take().expect("it is piped").write_all(input).expect("it reads");
        assert_eq!(child.wait().expect("it ends").code(), Some(1), "{words:?}");
    }
}

/// These checks share one cluster, because starting it takes longer than they do.
#[test]
fn commands_do_what_a_shell_expects() {
    let mut cluster = Cluster::start(3);
    let addresses: Vec<SocketAddr> = (0..3).map(|node| cluster.client_address(node)).collect();
    let shell = Shell::new(&addresses);
    values(&shell, cluster.directory());
    defaults(&shell);
    patterns(&shell);
    conditions(&shell);
    odd_keys(&shell, &cluster);
    many_keys(&shell);
    transactions(&shell, cluster.directory());
    a_watch_ends_with_its_reader(&shell);
    status(&mut cluster, &shell);
}

/// No command passes a control character of a key or a value on to a terminal. JSON keeps its meaning.
fn control_characters(shell: &Shell, cluster: &Cluster) {
    let text = "\u{9b}2J\u{7f}\x1b[1m";
    shell.run(&["put", "control", text]);
    let transaction = cluster.directory().join("control.json");
    std::fs::write(&transaction, r#"{"then":[{"get":"control"}]}"#).expect("there is space");

    for (words, pointer) in [
        ("get --prefix control", Some("/value")),
        (&format!("txn {}", transaction.display()), Some("/results/0/value")),
        ("watch control --since 0 | sed -n '/\"put\"/{p;q}'", Some("/value")),
        ("get control", None),
        ("get \"$(printf 'missing\\033[2J')\"", None),
    ] {
        let shown = shell.in_terminal(words, &[]);
        assert!(shown.contains("2J") && !shown.trim_end().contains(char::is_control), "{words}: {shown:?}");
        if let Some(pointer) = pointer {
            let json: Value = serde_json::from_str(&shown).expect("JSON");
            assert_eq!(json.pointer(pointer), Some(&text.into()), "{words}");
        }
    }
    assert_eq!(shell.run(&["get", "control"]), text);
    shell.run(&["delete", "control"]);
}

fn values(shell: &Shell, directory: &std::path::Path) {
    let long: Vec<u8> =
        (0..1 << 20).map(|number: u32| (number.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    for value in [&b""[..], b"without a line end", b"\n", b"\xff\0\r\n\x1b[1m\n\n", &long] {
        assert_eq!(shell.run_on(&["put", "value", "--allow-empty"], value), "");
        let outcome = shell.run_with(&["get", "value"], b"");
        assert!(
            outcome.code == 0 && outcome.stderr.is_empty() && outcome.stdout == value,
            "{} bytes",
            value.len()
        );
    }
    // If the command before the pipe fails, the value must not be lost.
    shell.fail(&["put", "value"], 2, "\"value\" was not changed; use --allow-empty");
    shell.fail(&["put", "value", "--file", "/dev/null"], 2, "--allow-empty");
    shell.run(&["put", "value", "--append"]);
    assert_eq!(shell.run_with(&["get", "value"], b"").stdout, long);
    shell.run(&["put", "value", ""]);
    assert_eq!(shell.run(&["get", "value"]), "");
    shell.run(&["put", "value", "as an argument"]);
    assert_eq!(shell.run(&["get", "value"]), "as an argument");
    assert_eq!(shell.run(&["get", "--stale", "value", "--timeout", "5s"]), "as an argument");
    let file = directory.join("value");
    write(&file, "from a file\n");
    let file = file.to_str().expect("a plain name");
    shell.run(&["put", "value", "--file", file]);
    assert_eq!(shell.run(&["get", "value"]), "from a file\n");
    shell.fail(&["put", "value", "--file", "missing"], 2, "cannot read missing: ");
    // The node responds before it has read the whole body.
    shell.fail_on(&["put", "value"], &long.repeat(4), 1, "1048576 bytes");
    assert_eq!(shell.run(&["delete", "value"]), "");
    assert_eq!(shell.run(&["delete", "value"]), "");
    assert_eq!(shell.fail(&["get", "value"], 1, "there is no key \"value\""), "");
    assert_eq!(shell.fail(&["get", "value", "--wait", "50ms"], 1, "there is no key \"value\""), "");
    let waiting = shell.spawn(&["get", "value", "--wait", "1m"]);
    shell.run(&["put", "value", "at last"]);
    assert_eq!(waiting.wait_with_output().expect("it ends").stdout, b"at last");
    for words in
        [&["get"][..], &["get", "a", "b"], &["delete"], &["delete", "a", "--prefix", "b"], &["watch"]]
    {
        shell.fail(words, 2, &format!("see keva {} --help", words[0]));
    }
    shell.fail(&["get", "a", "--timeout", "soon"], 2, "write 500ms, 30s");
    shell.fail(&["get", &"k".repeat(1025)], 2, "at most 1024");
    shell.fail(&["get", &"k".repeat(14_000)], 2, "longer than");
    // The nodes have no secret, so they have no certificate.
    let encrypted = format!("https://{}", shell.endpoint.split(',').next().expect("there is a node"));
    let (code, reason) =
        if cfg!(feature = "tls") { (1, "may speak http:// only") } else { (2, "without TLS") };
    shell.fail(&["get", "a", "--timeout", "1s", "--endpoint", &encrypted], code, reason);
    let dead = "127.0.0.1:1";
    let first_is_dead = format!("{dead},{}", shell.endpoint);
    assert_eq!(shell.run(&["get", "value", "--endpoint", &first_is_dead]), "at last");
    shell.fail(&["put", "a", "b", "--endpoint", dead, "--timeout", "50ms"], 1, "nothing was changed");
    shell.fail(&["watch", "a", "--endpoint", dead, "--timeout", "50ms"], 1, "Connection refused");
}

/// The default is printed only when the cluster has no such key.
fn defaults(shell: &Shell) {
    shell.run(&["put", "there", ""]);
    assert_eq!(shell.run(&["get", "there", "--default", "other"]), "");
    assert_eq!(shell.run(&["get", "absent", "--default", "-1"]), "-1");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let stranger = listener.local_addr().expect("it listens").to_string();
    thread::spawn(move || {
        let (mut client, _) = listener.accept().expect("a client");
        read_head(&mut client);
        client.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").expect("it reads");
    });
    for (endpoint, reason) in [("127.0.0.1:1", "Connection refused"), (&stranger, "is not Keva")] {
        let words = ["get", "absent", "--default", "x", "--timeout", "1s", "--endpoint", endpoint];
        assert_eq!(shell.fail(&words, 1, reason), "");
    }
}

/// A prefix is not a pattern, because keys can contain any character.
fn patterns(shell: &Shell) {
    shell.run(&["put", "app/a", "1"]);
    for words in [&["keys", "app/*"][..], &["get", "--prefix", "app/*"], &["delete", "--prefix", "app/*"]] {
        shell.fail(words, 2, "write 'app/' for all keys that begin with it");
    }
    assert_eq!(shell.run(&["keys", "app/"]), "app/a\n");
}

fn conditions(shell: &Shell) {
    shell.run(&["put", "lock", "anna", "--if-absent"]);
    shell.fail(&["put", "lock", "bert", "--if-absent"], 1, "lock");
    let revision = shell.run(&["get", "lock", "--revision"]);
    let revision = revision.strip_suffix('\n').expect("a line");
    shell.run(&["put", "lock", "carl", "--if-rev", revision]);
    shell.fail(&["put", "lock", "dora", "--if-rev", revision], 1, revision);
    shell.fail(&["delete", "lock", "--if-rev", revision], 1, revision);
    assert_eq!(shell.run(&["get", "lock"]), "carl");
    assert_eq!(shell.run(&["put", "count", "--add", "5"]), "5\n");
    assert_eq!(shell.run(&["put", "count", "--add", "-7"]), "-2\n");
    shell.fail(&["put", "lock", "--add", "1"], 1, "lock");
    shell.run(&["put", "lock", " and", "--append"]);
    shell.run_on(&["put", "lock", "--append"], b" dora");
    assert_eq!(shell.run(&["get", "lock"]), "carl and dora");
    shell.run(&["put", "degrees", "-5"]);
    assert_eq!(shell.run(&["get", "degrees"]), "-5");
    // All commands accept the same notation for durations.
    for command in ["lock", "once"] {
        shell.run(&[command, "expiring", "--ttl", "1.5d", "--", "true"]);
    }
    shell.run(&["put", "expiring", "x", "--ttl", "1.5d"]);
    assert!(shell.run(&["keys", "expiring", "--long"]).contains("\t129600\t"));
    shell.fail(&["put", "expiring", "x", "--ttl", "3651d"], 2, "at most 3650d");
    shell.run(&["put", "short", "x", "--ttl", "50ms"]);
    wait_until("the end of a key", || shell.run_with(&["get", "short"], b"").code == 1);
}

fn read_head(stream: &mut TcpStream) -> Vec<u8> {
    let (mut bytes, mut buffer) = (Vec::new(), [0; 4096]);
    while !bytes.ends_with(b"\r\n\r\n") {
        let count = stream.read(&mut buffer).expect("a request");
        assert_ne!(count, 0, "a whole request");
        bytes.extend_from_slice(&buffer[..count]);
    }
    bytes
}

/// Every listed key can be read again, and no key looks like two.
fn odd_keys(shell: &Shell, cluster: &Cluster) {
    let mut keys = [
        "odd/",
        "odd/ a  b ",
        "odd/%2F?x#y&z=1+1",
        "odd//../.",
        "odd/\"'$x`\\",
        "odd/tab\t",
        "odd/ü\u{1F980}",
    ];
    keys.sort_unstable();
    for key in keys {
        if key.ends_with('/') {
            shell.run(&["put", key, key, "--force"]);
        } else {
            shell.run(&["put", key, key]);
        }
    }
    let lines = |keys: &[&str]| keys.iter().map(|key| format!("{key}\n")).collect::<String>();
    assert_eq!(shell.run(&["keys", "odd/"]), lines(&keys));
    for key in keys {
        assert_eq!(shell.run(&["get", key]), key);
    }
    shell.run(&["put", "odd/line\nodd/", "x", "--ttl", "1h", "--force"]);
    assert_eq!(shell.fail(&["keys", "odd/"], 1, "left out 1 keys that have a newline"), lines(&keys));
    let listed = shell.run(&["keys", "-0", "odd/l"]);
    assert_eq!(listed, "odd/line\nodd/\0");
    let long = shell.run(&["keys", "-0", "--long", "odd/l"]);
    let columns: Vec<&str> = long.splitn(4, '\t').collect();
    let revision = shell.run(&["get", "--revision", "odd/line\nodd/"]);
    assert_eq!((columns[0], columns[1], columns[3]), (revision.trim_end(), "1", "odd/line\nodd/\0"));
    assert!(columns[2].parse().is_ok_and(|seconds: u64| (1..=3600).contains(&seconds)), "{columns:?}");
    assert!(shell.run(&["keys", "--long", "odd/ "]).ends_with("\t10\t-\todd/ a  b \n"));
    let answer = cluster.client(0).ask("PUT", "/v1/storage/key/odd/%00", &[], b"x");
    assert_eq!(answer.status, 200);
    assert!(shell.fail(&["keys", "-0", "odd/"], 1, "left out 1 keys that have a NUL byte").ends_with("\0"));
    // A key cannot send control sequences to a terminal.
    shell.run(&["put", "escape/\x1b[2J", "x"]);
    assert_eq!(shell.in_terminal("keys escape/", &[]), "escape/?[2J\n");
    shell.run(&["put", "escape/\u{9b}2J", "x"]);
    assert!(shell.in_terminal("keys --json escape/", &[]).contains(r#""escape/\u009b2J""#));
    control_characters(shell, cluster);
    // The time to live may pass between two listings.
    shell.run(&["put", "odd/line\nodd/", "x", "--force"]);
    let json: Value = serde_json::from_str(&shell.run(&["keys", "--json", "odd/"])).expect("JSON");
    let listing =
        cluster.client(0).ask("GET", "/v1/storage/keys?prefix=odd/", &[("Accept", "application/json")], b"");
    assert_eq!(json["keys"], listing.json()["keys"]);
}

fn many_keys(shell: &Shell) {
    let name = |number: usize| format!("many/{number:04}");
    for first in [0, 900, 1800] {
        let puts: Vec<Value> = (first..first + 900)
            .map(|number| serde_json::json!({"put": name(number), "value": ""}))
            .collect();
        shell.run_on(&["txn"], serde_json::json!({ "then": puts }).to_string().as_bytes());
    }
    let expected: String = (0..2700).map(|number| name(number) + "\n").collect();
    assert!(shell.run(&["keys", "many/"]) == expected, "every key once and in order");
    assert_eq!(shell.run(&["keys", "many/", "--count"]), "2700\n");
    let json: Value = serde_json::from_str(&shell.run(&["keys", "--json", "many/"])).expect("JSON");
    let keys = json["keys"].as_array().expect("a list").iter().map(|key| key["key"].as_str().expect("text"));
    assert!(keys.eq(expected.lines()), "every key once and in order");
    assert!(shell.run(&["keys", "--json", "absent/"]).ends_with(",\"keys\":[],\"next\":null}\n"));
    assert_eq!(shell.run(&["keys", "absent/"]), "");
    assert_eq!(shell.run(&["keys", "--count", "absent/"]), "0\n");
    assert_eq!(shell.run(&["delete", "--prefix", "many/"]), "2700\n");
    assert_eq!(shell.run(&["keys", "many/"]), "");
    shell.fail(&["delete", "--prefix", ""], 2, "prefix");
}

fn transactions(shell: &Shell, directory: &std::path::Path) {
    let file = directory.join("transaction");
    let transaction = br#"{"if":[{"key":"t","absent":true}],"then":[{"put":"t","value":"1"},{"get":"t"}]}"#;
    write(&file, transaction);
    let file = file.to_str().expect("a plain name");
    let results: Value = serde_json::from_str(&shell.run(&["txn", file])).expect("JSON");
    assert_eq!((&results["succeeded"], &results["results"][1]["value"]), (&true.into(), &"1".into()));
    assert_eq!(shell.fail(&["txn", file], 1, "\"t\""), "");
    let otherwise = br#"{"if":[{"key":"t","absent":true}],"then":[],"else":[{"get":"t"}]}"#;
    let results = shell.fail_on(&["txn"], otherwise, 1, "\"else\" was done");
    let results: Value = serde_json::from_str(&results).expect("JSON");
    assert_eq!((&results["succeeded"], &results["results"][0]["value"]), (&false.into(), &"1".into()));
    shell.fail_unread(&["txn"], otherwise);
    shell.fail_on(&["txn"], b"{", 2, "not a valid transaction");
}

/// `keva watch | head -1` exits even if no further change comes.
fn a_watch_ends_with_its_reader(shell: &Shell) {
    let mut child = shell.spawn(&["watch", "t", "--since", "0"]);
    child.stdout.take().expect("it is piped").read_exact(&mut [0]).expect("it has begun");
    let code = wait_for("the end of a watch without a reader", || child.try_wait().expect("it is a child"));
    assert_eq!(code.code(), Some(0));
}

/// The nodes are killed one after the other, the leader first.
fn status(cluster: &mut Cluster, shell: &Shell) {
    let dead = cluster.leader();
    let [one, two] = cluster.others(dead)[..] else { panic!("three nodes") };
    cluster.node(dead).kill();
    let leader = cluster.wait_leader(&[one, two]);
    shell.run(&["put", "after", "the election"]);
    let text = shell.run(&["status"]);
    let row = |text: &str, node: usize| -> Vec<String> {
        let name = format!("host{} ", node + 1);
        let line = text.lines().rfind(|line| line.starts_with(&name)).expect("a line for each node");
        line.split_whitespace().map(String::from).collect()
    };
    assert!(text.contains(&format!("leader: host{}\n", leader + 1)), "{text}");
    let problem = format!("host{} is down, or cut off, for ", dead + 1);
    let health = format!("degraded: reads and writes work, but losing 1 more node stops them\n{problem}");
    assert!(text.starts_with(&health) && !text.contains('\x1b'), "{text}");
    for (variable, has_colours) in
        [(("NO_COLOR", ""), true), (("NO_COLOR", "1"), false), (("TERM", "dumb"), false)]
    {
        let shown = shell.in_terminal("status", &[variable]);
        let parts = ["\x1b", "\x1b[33mdegraded: ", "\x1b[31mdown\x1b[0m  "];
        assert_eq!(parts.map(|part| shown.contains(part)), [has_colours; 3], "{variable:?}: {shown}");
    }
    assert_eq!(shell.fail(&["status", "--strict"], 1, &problem).lines().count(), text.lines().count());
    shell.fail_unread(&["status", "--strict"], b"");
    let json: Value = serde_json::from_str(&shell.run(&["status", "--json"])).expect("JSON");
    assert_eq!(
        (&json["members"][dead]["role"], &json["members"][dead]["connected"]),
        (&Value::Null, &false.into())
    );
    let address = cluster.client_address(leader);
    let (ip, port) = (address.ip().to_string(), address.port().to_string());
    let columns = row(&text, leader);
    assert_eq!(
        (&*columns[1], &columns[3], &columns[5], &*columns[6]),
        ("leader", &ip, &port, "up"),
        "{text}"
    );
    let follower = if leader == one { two } else { one };
    let columns = row(&text, follower);
    assert!(columns[1] == "follower" && columns[6] == "up" && columns[7] != "-", "the leader knows: {text}");
    assert_eq!(row(&text, dead)[6], "down", "{text}");
    cluster.node(leader).kill();
    let advice = "1 of 3 nodes are connected, and the cluster needs 2 to work: start the others, or check why they \
                  cannot reach each other. Until then, keva get --stale can read. If they are lost, see keva help recovery";
    let text = shell.fail(&["status"], 1, advice);
    assert_eq!((&*row(&text, leader)[6], &*row(&text, follower)[6]), ("down", "up"), "{text}");
    cluster.node(follower).kill();
    assert_eq!(shell.fail(&["status", "--timeout", "100ms"], 1, "refused"), "");
}

/// Wherever a stream is cut, the next one starts after the last complete revision, and no event is printed twice.
#[test]
fn a_broken_watch_resumes_at_its_position() {
    let (first, second, third) = (
        "{\"event\":\"put\",\"key\":\"a\",\"revision\":8,\"value\":\"1\",\"more\":true}\n",
        "{\"event\":\"put\",\"key\":\"b\",\"revision\":8,\"value\":\"1\"}\n",
        "{\"event\":\"delete\",\"key\":\"a\",\"revision\":9}\n",
    );
    let bookmark = "{\"event\":\"bookmark\",\"revision\":12}\n";
    let ok = "HTTP/1.1 200 OK\r\nKeva-Revision: 7\r\n\r\n";
    let refusal = "HTTP/1.1 400 x\r\nContent-Length: 19\r\n\r\n{\"detail\":\"enough\"}";
    let script = [
        ("", ok.into()),
        ("&since=7", format!("{ok}{first}")),
        ("&since=7", format!("{ok}{first}{second}{}", &third[..20])),
        ("&since=8", format!("{ok}{third}{bookmark}")),
        ("&since=12", refusal.into()),
    ];
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let shell = Shell::new(&[listener.local_addr().expect("it listens")]);
    let node = thread::spawn(move || {
        for (since, answer) in script {
            let (mut client, _) = listener.accept().expect("a client");
            let head = String::from_utf8(read_head(&mut client)).expect("text");
            let target = format!("GET /v1/storage/keys?prefix=&watch{since}&timeout=");
            assert!(head.starts_with(&target), "{head} is not {target}");
            client.write_all(answer.as_bytes()).expect("the client reads");
        }
    });
    let printed = shell.fail(&["watch", "--prefix", ""], 2, "enough");
    assert_eq!(printed, format!("{first}{second}{third}"));
    node.join().expect("it was asked for what was missing");
}
