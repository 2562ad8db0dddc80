//! Access files as curl and `keva` read them, after their user has edited them.

use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use keva::common::secrets::{AccessFile, AccessNotes};

use crate::admin::access::{assert_fails, succeed};
use crate::node::secrets::create;
use crate::program::{keva, outcome, read, read_request, write};
use support::cluster::{Cluster, ClusterOptions};
use support::launch;

const TLS_HANDSHAKE: u8 = 22;

/// A node that asks for tokens, and `web.access`.
fn start() -> Cluster {
    let mut cluster = create(&ClusterOptions::new(1).settings("secret_file = 'keva.secret'\n[anonymous]\n"));
    cluster.start_all();
    succeed(&cluster, "access add web --write app/");
    cluster
}

fn curl(cluster: &Cluster, url: &str) -> Command {
    let mut command = launch::command("curl");
    command.args(["-q", "-fsS", "--noproxy", "*", "-K", "web.access", url]).current_dir(cluster.directory());
    command
}

#[test]
fn curl_uses_tls_for_an_address_without_a_scheme() {
    let cluster = start();
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = server.local_addr().expect("it listens").to_string();
    let mut curl = curl(&cluster, &address).stderr(Stdio::null()).spawn().expect("curl is installed");

    let mut first = [0];
    server.accept().expect("curl connects").0.read_exact(&mut first).expect("curl sends");
    curl.wait().expect("it ends");
    assert_eq!(first, [TLS_HANDSHAKE]);
}

#[test]
fn an_edited_file_is_read_as_curl_reads_it_and_keeps_its_lines() {
    let cluster = start();
    let path = cluster.directory().join("web.access");
    let url = format!("https://{}/v1/storage/key/app/a", cluster.client_address(0));
    let other_pin = "sha256//mTrmvLOw88ecjdk0RMJCkXLt9oVtN32QtD/TyG0vD8o=";

    for line in [
        "header = \"Authorization: Bearer TOKEN\" # for the shop",
        "-H \"authorization:bearer  TOKEN\"",
        "--oauth2-bearer TOKEN",
        "user: \"web:TOKEN\"",
    ] {
        let old = AccessFile::read(&path).expect("keva wrote it");
        let content = |file: &AccessFile| {
            let line = line.replace("TOKEN", file.token.as_str());
            // The comment is in Latin-1.
            [b"# M\xfcller\nretry = 2\n", format!("{line}\npinnedpubkey {}\n-k\n", file.pins[0]).as_bytes()]
                .concat()
        };
        write(&path, [format!("pinnedpubkey = {other_pin}\n").as_bytes(), &content(&old)].concat());
        assert_eq!(outcome(&mut curl(&cluster, &url)), (0, String::new(), String::new()), "{line}");
        let without_notes = AccessFile { notes: AccessNotes::default(), ..old.clone() };
        assert_eq!(AccessFile::read(&path), Ok(without_notes), "{line}");

        write(&path, content(&old));
        succeed(&cluster, "access add web");
        succeed(&cluster, "access add web --replace");
        let new = AccessFile::read(&path).expect("keva wrote it");
        assert_ne!(new.token, old.token);
        let notes =
            format!("# keva-nodes: {}\n# keva-ca: {}\n", cluster.client_address(0), new.notes.authorities[0]);
        let expected = [&content(&new)[..], notes.as_bytes(), b"proto-default = https\n"].concat();
        assert_eq!(std::fs::read(&path).expect("it exists"), expected, "{line}");
    }
}

#[test]
fn hold_with_a_check_needs_the_right_to_write_before_it_starts() {
    let cluster = start();
    succeed(&cluster, "access add viewer --read app/");
    assert_fails(&cluster, "hold app/a x --check false --access-file viewer.access -- true", 125, "write");
    succeed(&cluster, "hold app/a x --check false --access-file web.access -- true");
}

#[test]
fn a_huge_file_is_refused_by_its_size() {
    let cluster = create(&ClusterOptions::new(1).settings("secret_file = 'keva.secret'\n"));
    let directory = cluster.directory();
    write(directory.join("huge"), read(directory.join("keva.secret")) + &"\n".repeat(2 << 20));
    let own_certificate = "[access]\ncertificate_file = 'huge'\nkey_file = 'huge'";
    write(directory.join("own.toml"), read(directory.join("keva.toml")).replace("[access]", own_certificate));

    for line in [
        "get a --access-file huge",
        "ca --secret-file huge",
        "ca --config-file huge",
        "check-config --config-file own.toml --node-identity host1",
    ] {
        let (code, _, errors) = outcome(keva(directory).args(line.split(' ')));
        assert!(code == 2 && errors.contains("huge: ") && errors.contains("longer than"), "{line}: {errors}");
    }
}

/// The test plays a node whose founding ends only after the client has seen it going on.
#[test]
fn keva_access_waits_while_a_founding_goes_on() {
    let node = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = format!("http://{}", node.local_addr().expect("it listens"));
    std::thread::spawn(move || {
        let mut looks = 0;
        for stream in node.incoming() {
            let mut stream = BufReader::new(stream.expect("a client"));
            let Some(request) = read_request(&mut stream) else { continue };
            let is_status = request.starts_with("GET /v1/cluster");
            let (status, body) = match (is_status, looks < 2) {
                (true, true) => (200, r#"{"summary":"no cluster yet","cluster":null}"#),
                (true, false) => (200, r#"{"summary":"healthy","cluster":"1"}"#),
                (false, true) => (503, r#"{"detail":"this node is new"}"#),
                (false, false) => (200, r#"{"tokens":[]}"#),
            };
            looks += u32::from(is_status);
            let head = format!(
                "HTTP/1.1 {status} x\r\nKeva-Node: host1\r\nConnection: close\r\nContent-Length: {}",
                body.len()
            );
            let _ = write!(stream.get_mut(), "{head}\r\n\r\n{body}");
        }
    });

    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (code, output, errors) =
        outcome(keva(scratch.path()).args(["access", "list", "--timeout", "5s", "--endpoint", &endpoint]));
    assert!(code == 0 && output.starts_with("NAME"), "{errors}");
}

#[test]
fn an_update_without_the_secret_says_that_it_adds_no_new_key() {
    let cluster = start();
    succeed(&cluster, "access add root");
    assert_eq!(outcome(keva(cluster.directory()).args(["secret", "--rotate", "keva.secret"])).0, 0);
    let pins =
        || AccessFile::read(&cluster.directory().join("web.access")).expect("keva wrote it").pins.len();

    let mut command = keva(cluster.directory());
    command.args(["access", "add", "web", "--timeout", "4m"]).env("KEVA_ACCESS_FILE", "root.access");
    let (code, _, errors) = outcome(command.env("KEVA_ENDPOINT", cluster.client_address(0).to_string()));
    assert!(code == 0 && errors.contains("add --secret-file keva.secret"), "{errors}");
    assert_eq!(pins(), 1);

    let (code, _, errors) = outcome(command.args(["--secret-file", "keva.secret"]));
    assert_eq!((code, errors.as_str(), pins()), (0, "", 2));
}
