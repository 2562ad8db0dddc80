//! `keva access`: tokens that the cluster stores, and the files that the command writes.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use keva::common::secrets::certificate::{authority_pem, server_certificate};
use keva::common::secrets::{AccessFile, Secret};
use keva::common::util::rng::Rng;
use keva::node::raft::entry::{Entry, EntryKind, encode_entry};
use keva::node::raft::storage::Storage as _;
use keva::node::raft::types::{EntryId, Index};
use keva::node::storage::{DataDir, LogStorage};

use crate::node::secrets::create;
use crate::program::{change_config, keva, outcome, read, write};
use support::cluster::{Cluster, ClusterOptions, wait_for, wait_until};
use support::disks::{empty_directory, file_names, stop};
use support::http_client::Connection;
use support::network;

/// The empty table makes nodes on a loopback address ask for tokens.
pub(crate) const GUARDED: &str = "secret_file = 'keva.secret'\n[anonymous]\n";
const KEY: &str = "/v1/storage/key/app/a";

pub(crate) fn start(options: ClusterOptions) -> Cluster {
    let mut cluster = create(&options.settings(GUARDED));
    cluster.start_all();
    cluster
}

/// `keva` with these words, for all nodes. `keva access` finds the secret in a variable.
pub(super) fn command(cluster: &Cluster, words: &str) -> Command {
    let nodes: Vec<String> =
        (0..cluster.len()).map(|node| cluster.client_address(node).to_string()).collect();
    let mut command = keva(cluster.directory());
    command
        .args(words.split(' '))
        .env("KEVA_ENDPOINT", nodes.join(","))
        .env("KEVA_SECRET_FILE", "keva.secret");
    command
}

#[track_caller]
pub(crate) fn succeed(cluster: &Cluster, words: &str) -> String {
    let (code, output, errors) = outcome(command(cluster, words).args(["--timeout", "4m"]));
    assert_eq!((code, errors.as_str()), (0, ""), "{words}");
    output
}

/// Asserts that a command fails with this code and reason, and that it leaves no new file.
#[track_caller]
pub(crate) fn assert_fails(cluster: &Cluster, words: &str, code: i32, reason: &str) {
    let before = file_names(cluster.directory());
    let result = outcome(&mut command(cluster, words));
    assert!(result.0 == code && result.1.is_empty() && result.2.contains(reason), "{words}: {result:?}");
    assert_eq!(file_names(cluster.directory()), before, "{words}");
}

/// The `Authorization` header of an access file.
pub(crate) fn bearer(cluster: &Cluster, file: &str) -> String {
    let file = AccessFile::read(&cluster.directory().join(file)).expect("an access file");
    format!("Bearer {}", file.token.as_str())
}

/// The status of a request with this token. `None` if the node does not listen.
fn status(cluster: &Cluster, node: usize, method: &str, target: &str, token: &str) -> Option<u16> {
    let answer = cluster.client(node).request(method, target, &[("Authorization", token)], b"");
    answer.ok().map(|answer| answer.status)
}

/// Waits until a node accepts a token, which it may not have applied yet.
pub(crate) fn wait_accepted(cluster: &Cluster, node: usize, token: &str) {
    wait_until("the new token", || status(cluster, node, "PUT", KEY, token) == Some(200));
}

/// Asserts that a node refuses reads and writes with a token. While it catches up, it answers 503.
pub(crate) fn assert_refused(cluster: &Cluster, node: usize, token: &str) {
    for method in ["GET", "PUT"] {
        let status =
            wait_for("an answer", || status(cluster, node, method, KEY, token).filter(|it| *it != 503));
        assert_eq!(status, 401, "{method} at host{}", node + 1);
    }
}

/// Opens a watch, and waits for its first bytes.
fn watch(cluster: &Cluster, node: usize, token: &str) -> Connection {
    let request =
        format!("GET {KEY}?watch HTTP/1.1\r\nHost: h\r\nAuthorization: {token}\r\nConnection: close\r\n\r\n");
    let mut connection = Connection::raw(cluster.client_address(node), request);
    let mut start = [0; 12];
    connection.stream.read_exact(&mut start).expect("the node answers");
    assert_eq!(&start, b"HTTP/1.1 200");
    connection
}

#[test]
fn the_log_has_each_change_of_a_token_once_and_the_address_of_a_refused_client() {
    let mut cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add web --write app/");
    let token = bearer(&cluster, "web.access");
    for words in ["access change web --write=", "access add web --write= --replace", "access remove web"] {
        assert_eq!(outcome(&mut command(&cluster, words)).0, 0, "{words}");
    }
    stop(&mut cluster, 0);
    cluster.start_node(0);
    assert_refused(&cluster, 0, &token);
    stop(&mut cluster, 0);

    let log = cluster.node(0).log_since(0);
    for action in ["added", "changed the rights of", "replaced", "removed"] {
        assert_eq!(log.matches(&format!("root has {action} the token \"web\"")).count(), 1, "{log}");
    }
    assert!(log.contains("token from 127.") && !log.contains(&token["Bearer ".len()..]), "{log}");
}

#[test]
fn tokens_come_and_go_while_nodes_are_killed() {
    let mut cluster = start(ClusterOptions::new(3));
    // Each node is killed once, so the leader is among them.
    for victim in 0..3 {
        cluster.node(victim).kill();
        succeed(&cluster, &format!("access add web{victim} --write app/"));
        let token = bearer(&cluster, &format!("web{victim}.access"));
        cluster.start_node(victim);
        (0..3).for_each(|node| wait_accepted(&cluster, node, &token));
        let watches: Vec<_> =
            cluster.others(victim).iter().map(|node| watch(&cluster, *node, &token)).collect();
        cluster.node(victim).kill();
        succeed(&cluster, &format!("access remove web{victim}"));
        for watch in watches {
            watch.rest();
        }
        // The victim still has the token on its disk. These requests reach it before it hears of the removal.
        cluster.others(victim).iter().for_each(|node| cluster.node(*node).pause());
        cluster.node(victim).start();
        wait_until("the port", || status(&cluster, victim, "GET", "/livez", &token).is_some());
        let early = ["GET", "PUT"].map(|method| {
            let head = format!("Host: h\r\nAuthorization: {token}\r\nContent-Length: 0");
            Connection::raw(
                cluster.client_address(victim),
                format!("{method} {KEY} HTTP/1.1\r\n{head}\r\n\r\n"),
            )
        });
        cluster.others(victim).iter().for_each(|node| cluster.node(*node).resume());
        let early = early.map(|mut connection| connection.answer().status);
        assert!(early.iter().all(|status| [401, 503].contains(status)), "{early:?}");
        (0..3).for_each(|node| assert_refused(&cluster, node, &token));
    }
}

#[test]
fn a_node_without_a_majority_serves_only_stale_reads_to_a_removed_token() {
    let cluster = start(ClusterOptions::new(3).relayed());
    succeed(&cluster, "access add web --write app/");
    let (token, stale) = (bearer(&cluster, "web.access"), format!("{KEY}?consistency=stale"));
    wait_accepted(&cluster, 2, &token);
    let watch = watch(&cluster, 2, &token);
    cluster.relays().isolate(2);
    succeed(&cluster, "access remove web");
    wait_until("a stale read", || status(&cluster, 2, "GET", &stale, &token) == Some(200));
    for method in ["GET", "DELETE"] {
        let status = status(&cluster, 2, method, &format!("{KEY}?timeout=1s"), &token);
        assert!(matches!(status, Some(503 | 504)), "{method}: {status:?}");
    }
    let alone = format!("access add other --timeout 1s --endpoint {}", cluster.client_address(2));
    assert_fails(&cluster, &alone, 1, "no node completed the request in time");
    cluster.relays().heal();
    watch.rest();
    wait_until("the refusal", || status(&cluster, 2, "GET", &stale, &token) == Some(401));
    succeed(&cluster, "access add root");
    succeed(&cluster, "get app/a --access-file root.access");
}

#[test]
fn root_is_replaced_with_its_own_file_or_with_the_secret() {
    let mut cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add root");
    for words in ["access add root --replace --access-file root.access", "access add root --replace"] {
        let old = bearer(&cluster, "root.access");
        assert!(succeed(&cluster, words).starts_with("replaced the token root"));
        cluster.node(0).kill();
        cluster.start_node(0);
        assert_refused(&cluster, 0, &old);
        succeed(&cluster, "access list --access-file root.access");
    }
    assert_fails(&cluster, "access add root copy.access", 1, "add --replace");
    assert_fails(&cluster, "token root root.access", 1, "keva access add");
    assert_eq!(outcome(&mut command(&cluster, "token root derived.access")).0, 0);
    assert_fails(&cluster, "get a --access-file derived.access", 1, "add root --replace");
    // The node does not know the newest secret yet.
    assert_eq!(outcome(&mut command(&cluster, "secret --rotate keva.secret")).0, 0);
    assert!(succeed(&cluster, "access add root").starts_with("kept the token root"));
    // An option counts more than a variable.
    assert_fails(&cluster, "access list --access-file derived.access", 1, "replaced");
    assert_eq!(outcome(command(&cluster, "access list").env("KEVA_ACCESS_FILE", "derived.access")).0, 0);
}

#[test]
fn a_restore_names_the_tokens_of_the_backup_and_brings_them_back_on_request() {
    let mut cluster = start(ClusterOptions::new(1));
    for words in [
        "access add root --replace",
        "access add web --write app/",
        "backup saved --access-file root.access",
        "access remove web",
    ] {
        succeed(&cluster, words);
    }
    let web = bearer(&cluster, "web.access");
    let restore = |cluster: &Cluster, options: &str, report: &str| {
        let (code, _, errors) = outcome(&mut command(cluster, &format!("restore saved {options}")));
        assert!(code == 0 && errors.contains(&format!("{report}: root, web.")), "{options}: {errors}");
        assert_eq!(errors.contains("add root --replace"), report == "were not restored", "{errors}");
    };
    restore(&cluster, "--timeout 4m --access-file root.access", "were not restored");
    assert_refused(&cluster, 0, &web);
    restore(&cluster, "--timeout 4m --access-file root.access --merge --tokens", "as in the backup");
    assert_eq!(status(&cluster, 0, "PUT", KEY, &web), Some(200));
    stop(&mut cluster, 0);
    empty_directory(&cluster.directory().join("workdir1"));
    restore(&cluster, "--working-directory workdir1 --node-identity host1", "as in the backup");
    cluster.start_node(0);
    wait_accepted(&cluster, 0, &web);
    succeed(&cluster, "access list --access-file root.access");
}

#[test]
fn only_a_whole_restore_into_another_cluster_advises_to_restore_the_tokens() {
    let own = start(ClusterOptions::new(1));
    let other = start(ClusterOptions::new(1));
    succeed(&own, "access add root --replace");
    succeed(&other, "access add root");
    for cluster in [&own, &other] {
        succeed(cluster, "put app/a 1 --access-file root.access");
    }
    succeed(&own, "backup saved --access-file root.access");
    write(other.directory().join("saved"), read(own.directory().join("saved")));

    for (cluster, options, is_advised) in [
        (&own, "--merge", false),
        (&own, "--merge --prefix app/", false),
        (&other, "--merge --prefix app/", false),
        (&other, "--merge", true),
    ] {
        let words = format!("restore saved --timeout 4m --access-file root.access {options}");
        let (code, _, errors) = outcome(&mut command(cluster, &words));
        assert_eq!((code, errors.contains("token")), (0, is_advised), "{options}: {errors}");
    }
}

#[test]
fn a_recovery_names_the_tokens_that_it_may_bring_back() {
    let mut cluster = start(ClusterOptions::new(3));
    succeed(&cluster, "access add stolen --write app/");
    wait_accepted(&cluster, 2, &bearer(&cluster, "stolen.access"));
    stop(&mut cluster, 2);
    succeed(&cluster, "access remove stolen");
    cluster.kill_at_once(&[0, 1]);

    for words in ["recover --working-directory workdir3", "recover --working-directory workdir3 --yes"] {
        let (code, _, errors) = outcome(keva(cluster.directory()).args(words.split(' ')));
        assert!(code == 0 && errors.contains("has them: stolen."), "{words}: {errors}");
        assert!(errors.contains("add root --replace"), "{words}: {errors}");
    }
}

#[test]
fn a_recovery_claims_nothing_about_tokens_that_it_cannot_read() {
    let mut cluster = start(ClusterOptions::new(3));
    succeed(&cluster, "access add web --write app/");
    wait_accepted(&cluster, 0, &bearer(&cluster, "web.access"));
    cluster.kill_at_once(&[0, 1, 2]);

    let directory = DataDir::open(&cluster.directory().join("workdir1")).expect("the node has ended");
    let (mut storage, _) = LogStorage::open_without_repair(directory, Rng::new(1)).expect("it is intact");
    let id = EntryId::new(storage.hard_state().term, Index(storage.last_index().0 + 1));
    let mut bytes = Vec::new();
    encode_entry(id, EntryKind::Command, b"\xff", &mut bytes);
    storage.append(Entry::decode(&bytes).expect("an entry")).expect("there is space");
    storage.close().expect("there is space");

    let (code, _, errors) =
        outcome(keva(cluster.directory()).args(["recover", "--working-directory", "workdir1"]));
    assert!(code == 0 && errors.contains("cannot be read") && !errors.contains("root token"), "{errors}");
}

#[test]
fn a_refusal_changes_no_file() {
    let cluster = start(ClusterOptions::new(1));
    for words in
        ["access add web --write app/", "access add all --write=", "access add gone", "access rm gone"]
    {
        succeed(&cluster, words);
    }
    let files = || ["web.access", "gone.access", "keva.secret"].map(|it| read(cluster.directory().join(it)));
    let (before, tokens) = (files(), succeed(&cluster, "access list --json --no-usage"));
    let too_long = format!("access add web --replace --force --read {}", "x".repeat(10_000));
    for (words, code, reason) in [
        ("access add web other.access", 1, "has a token web, but the file other.access is missing"),
        ("access add gone", 1, "does not know as gone"),
        ("access add new web.access --replace", 1, "has the token web"),
        ("access add new keva.secret --replace", 1, "cannot be read as an access file"),
        ("access add new missing/new.access", 1, "cannot write missing/new.access: "),
        ("access list --access-file missing.access", 2, "keva access add NAME"),
        ("--join localhost, localhost", 2, "without spaces"),
        ("access add new workdir1", 2, "not a regular file"),
        ("access add ../new", 2, "the token's name"),
        ("access add .new", 2, "would be hidden"),
        ("access add root --read a", 2, "root has all rights"),
        ("access add new --access-file all.access", 1, "root"),
        (&too_long, 2, "prefix"),
        ("access remove gone", 1, "gone"),
        ("access remove root", 1, "replace"),
        ("access remove web?x", 2, "the token's name"),
        // The invalid name makes sure that nothing is sent.
        ("access remove web?x --endpoint http://host.invalid", 2, "unencrypted"),
        ("access", 2, "add, list"),
    ] {
        assert_fails(&cluster, words, code, reason);
    }
    let (code, _, errors) = outcome(command(&cluster, "access list").env_remove("KEVA_SECRET_FILE"));
    assert!(code == 1 && errors.contains("add --secret-file"), "{errors}");
    assert_eq!((files(), succeed(&cluster, "access list --json --no-usage")), (before, tokens));
}

#[test]
fn rights_that_would_be_lost_are_named() {
    let cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add web --read app/ --read shop/a/ --write logs/");
    let (code, _, errors) = outcome(&mut command(&cluster, "access add web --read logs/ --write shop/"));
    assert!(code == 2 && errors.contains("would lose its right to read app/ and write logs/;"), "{errors}");
}

/// How a run of `keva access add` ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Interruption {
    KilledBeforeTheChange,
    KilledAfterTheChange,
    ReplyLost,
}

/// Runs `keva access add` through a proxy that passes on its reads, but not the reply to the change.
fn interrupt(cluster: &Cluster, words: &str, interruption: Interruption) {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = format!("http://{}", proxy.local_addr().expect("it listens"));
    let mut add = command(cluster, words);
    add.args(["--timeout", if interruption == Interruption::ReplyLost { "6s" } else { "4m" }]);
    let mut add = add.args(["--endpoint", &endpoint]).stderr(Stdio::piped()).spawn().expect("it starts");
    let (mut stream, mut request) = (proxy.accept().expect("it connects").0, [0; 4096]);
    let mut length = stream.read(&mut request).expect("a request");
    while request.starts_with(b"GET ") {
        let body = Connection::raw(cluster.client_address(0), &request[..length]).answer().text();
        write!(stream, "HTTP/1.1 200 OK\r\nKeva-Node: host1\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .expect("it waits");
        length = stream.read(&mut request).expect("a request");
    }
    if interruption != Interruption::KilledBeforeTheChange {
        assert_eq!(Connection::raw(cluster.client_address(0), &request[..length]).answer().status, 200);
    }
    if interruption != Interruption::ReplyLost {
        assert_fails(cluster, words, 1, "another keva access add");
        add.kill().expect("it runs");
    }
    drop((proxy, stream));
    let errors = String::from_utf8(add.wait_with_output().expect("it ends").stderr).expect("text");
    assert_eq!(
        errors.contains("run the same command again"),
        interruption == Interruption::ReplyLost,
        "{errors}"
    );
}

#[test]
fn an_interrupted_command_is_finished_by_the_next_run() {
    let cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add root");
    let ends =
        [Interruption::KilledBeforeTheChange, Interruption::KilledAfterTheChange, Interruption::ReplyLost];
    for (number, interruption) in ends.into_iter().enumerate() {
        let web = format!("web{number}");
        for (name, options) in [(&*web, "--write app/"), (&web, "--replace"), ("root", "--replace")] {
            let (file, pending) = (format!("{name}.access"), format!("{name}.access.pending"));
            let words = format!("access add {name} {options} --access-file root.access");
            let content = || fs::read(cluster.directory().join(&file)).ok();
            let before = content();
            interrupt(&cluster, &words, interruption);
            assert_eq!(content(), before, "{words}, {interruption:?}");
            let token = bearer(&cluster, &pending);
            let mode =
                fs::metadata(cluster.directory().join(&pending)).expect("it exists").permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
            succeed(&cluster, &words);
            assert_eq!(bearer(&cluster, &file), token, "{words}, {interruption:?}");
            assert_eq!(status(&cluster, 0, "PUT", KEY, &token), Some(200), "{words}, {interruption:?}");
            assert!(!cluster.directory().join(&pending).exists());
        }
    }
}

#[test]
fn a_file_for_an_own_certificate_has_no_pins() {
    let mut cluster = create(&ClusterOptions::new(1).settings(GUARDED));
    let authority = Secret::random();
    let (certificate, key) = server_certificate(&authority, vec![cluster.ip().to_string()]);
    for (name, text) in [("own.pem", certificate), ("own.key", key), ("ca.pem", authority_pem(&authority))] {
        write(cluster.directory().join(name), text);
    }
    change_config(
        &mut cluster,
        0,
        "[access]",
        "[access]\ncertificate_file = 'own.pem'\nkey_file = 'own.key'",
    );
    cluster.start_node(0);
    for words in
        ["access add web --write a --force --config-file changed0.toml", "put a 1 --access-file web.access"]
    {
        let (code, _, errors) = outcome(command(&cluster, words).env("SSL_CERT_FILE", "ca.pem"));
        assert_eq!(code, 0, "{words}: {errors}");
    }
}

#[test]
fn a_cluster_without_a_secret_is_managed_with_a_token_from_its_file() {
    if !network::avoid_default_node() {
        return;
    }
    let mut cluster = Cluster::start_with(&ClusterOptions::new(1).settings("trusted_network = true\n"));
    let run = |cluster: &Cluster, words: &str| {
        let endpoint = format!("http://{}", cluster.client_address(0));
        outcome(command(cluster, words).env_remove("KEVA_SECRET_FILE").env("KEVA_ENDPOINT", endpoint))
    };
    let (code, _, errors) = run(&cluster, "access add web");
    assert!(code == 1 && errors.contains("no tokens"), "{errors}");
    // For `keva token`, add is a name like any other.
    let (_, table, _) = run(&cluster, "token add admin --write= --config-file keva.toml");
    crate::program::append_config(&cluster, &format!("{table}[anonymous]\n"));
    stop(&mut cluster, 0);
    cluster.start_node(0);
    for words in [
        "access add web --write a --force --config-file keva.toml --access-file admin",
        "put a 1 --access-file web.access",
    ] {
        let (code, _, errors) = run(&cluster, words);
        assert_eq!(code, 0, "{words}: {errors}");
    }

    // Both files name the node with http://, because it has no certificate.
    for file in ["admin", "web.access"] {
        let mut get = keva(cluster.directory());
        get.args(["get", "a", "--access-file", file]).env_remove("KEVA_ENDPOINT");
        let (_, value, errors) = outcome(&mut get);
        assert_eq!(value, "1", "{file}: {errors}");
    }
}

#[test]
fn root_changes_rights_without_the_clients_file() {
    let cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add web --write other/");
    let token = bearer(&cluster, "web.access");
    fs::remove_file(cluster.directory().join("web.access")).expect("it was written");
    assert_eq!(status(&cluster, 0, "PUT", KEY, &token), Some(403));

    let change = "access change web --write other/ --write app/";
    assert_eq!(succeed(&cluster, change), "changed the token web, which may write other/, app/\n");
    assert_eq!(status(&cluster, 0, "PUT", KEY, &token), Some(200));
    assert!(succeed(&cluster, change).starts_with("kept the token web"));

    assert_fails(&cluster, "access change wbe --read app/", 1, "there is no token wbe; did you mean web?");
    assert_fails(&cluster, "access change root --read app/", 2, "root always has all rights");
    succeed(&cluster, "access change web --no-keys");
    assert_eq!(status(&cluster, 0, "GET", KEY, &token), Some(403));
    assert_eq!(status(&cluster, 0, "GET", "/metrics", &token), Some(200));
}

#[test]
fn one_url_without_a_token_fails_while_any_node_is_down_or_frozen() {
    let mut cluster = start(ClusterOptions::new(3).wait_time("0.5"));
    succeed(&cluster, "access add monitor");
    let monitor = bearer(&cluster, "monitor.access");
    let wait_status = |cluster: &Cluster, nodes: &[usize], expected: u16| {
        for node in nodes {
            let ask = || cluster.client(*node).ask("GET", "/readyz?strict", &[], b"");
            let answer = wait_for("the cluster's health", || Some(ask()).filter(|it| it.status == expected));
            assert!(!answer.text().contains("host"), "{}", answer.text());
        }
    };
    wait_status(&cluster, &[0, 1, 2], 200);

    cluster.node(2).pause();
    for node in [0, 1] {
        wait_until("the name of the frozen node", || {
            let headers = [("Authorization", monitor.as_str())];
            let answer = cluster.client(node).ask("GET", "/readyz?strict&verbose", &headers, b"");
            answer.text().contains("not-healthy") && answer.text().contains("host3")
        });
    }
    wait_status(&cluster, &[0, 1], 503);
    cluster.node(2).resume();
    wait_status(&cluster, &[0, 1, 2], 200);

    cluster.node(0).kill();
    cluster.wait_ready(1);
    wait_status(&cluster, &[1, 2], 503);
}

#[test]
fn a_browser_without_a_valid_token_learns_how_to_log_in() {
    let cluster = start(ClusterOptions::new(1));
    let headers = [("Accept", "text/html"), ("Authorization", "Basic YTpi")];
    let answer = cluster.client(0).ask("GET", "/", &headers, b"");
    assert_eq!((answer.status, answer.header("content-type")), (401, Some("text/html; charset=utf-8")));
    assert!(answer.text().contains("does not know that token") && !answer.text().contains("host1"));
    assert!(answer.text().contains("keva access show root.access --token"));

    let answer = cluster.client(0).ask("GET", KEY, &headers, b"");
    assert_eq!((answer.status, answer.header("content-type")), (401, Some("application/problem+json")));
}
