//! HTTPS on the client port: with curl, with the client commands, and with broken handshakes.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use keva::common::secrets::Secret;
use keva::common::secrets::certificate::{authority_pem, server_certificate};

use crate::program::{read, write};
use support::cluster::{Cluster, ClusterOptions};
use support::http_client::Connection;
use support::launch;

const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\n";
/// The public key pin of every node that has this secret.
const PIN: &str = "sha256//mTrmvLOw88ecjdk0RMJCkXLt9oVtN32QtD/TyG0vD8o=";
const OWN_CERTIFICATE: &str = "certificate_file = 'own.pem'\nkey_file = 'own.key'\n";
const VALUE_BYTES: usize = 1 << 20;

/// Starts a node with a secret, with these lines in `[limits]` and `[access]`, and with these extra files. Also writes
/// `ca.pem`.
fn start(limits: &str, access: &str, files: &[(&str, &str)]) -> Cluster {
    let settings = format!("secret_file = 'keva.secret'\n[anonymous]\nwrite = ['']\n[limits]\n{limits}");
    let mut cluster = Cluster::create(&ClusterOptions::new(1).settings(&settings));
    let directory = cluster.directory().to_owned();
    for (name, text) in [("keva.secret", SECRET)].iter().chain(files) {
        write(directory.join(name), text);
    }
    let file = directory.join("keva.toml");
    let text = read(&file);
    write(&file, text.replace("[access]", &format!("[access]\n{access}")));
    let authority = launch::keva().arg("ca").arg("--config-file").arg(&file).output();
    write(directory.join("ca.pem"), authority.expect("it runs").stdout);
    cluster.start_node(0);
    cluster
}

/// A curl command that trusts the certificate authority in the cluster's `ca.pem`.
fn curl(cluster: &Cluster, words: &[&str]) -> Command {
    let mut command = launch::command("curl");
    command
        .current_dir(cluster.directory())
        .args(["-sS", "--max-time", "240", "--cacert", "ca.pem"])
        .args(words);
    command
}

/// The output and the exit code of curl.
fn run(mut command: Command) -> (Vec<u8>, i32) {
    let output = command.stderr(Stdio::inherit()).output().expect("curl is there");
    (output.stdout, output.status.code().expect("no signal ends it"))
}

fn url(cluster: &Cluster, scheme: &str, path: &str) -> String {
    format!("{scheme}://{}/v1/storage/{path}", cluster.client_address(0))
}

#[test]
fn both_protocols_on_one_port() {
    let cluster = start("", "", &[]);
    let (http, https) = (url(&cluster, "http", "key/a"), url(&cluster, "https", "key/a"));
    let value: Vec<u8> = (0..VALUE_BYTES).map(|position| ((position * position) >> 7) as u8).collect();
    write(cluster.directory().join("value"), &value);
    assert_eq!(run(curl(&cluster, &["--fail", "-T", "value", &https])).1, 0);
    for words in [vec![&http[..]], vec![&https], vec!["-k", "--pinnedpubkey", PIN, &https]] {
        assert!(run(curl(&cluster, &words)) == (value.clone(), 0), "{words:?}");
    }
    // A slow reader gets the whole body, even if the connection is closed after it.
    let slow = ["--limit-rate", "700K", "-H", "Connection: close", &https];
    assert!(run(curl(&cluster, &slow)) == (value.clone(), 0));
    let other = PIN.replace("mTrm", "AAAA");
    assert_eq!(run(curl(&cluster, &["-k", "--pinnedpubkey", &other, &https])).1, 90);
    for version in ["1.2", "1.3"] {
        let minimum = format!("--tlsv{version}");
        let words = [&minimum, "--tls-max", version, "-o", "/dev/null", "-w", "%{http_code}", &https];
        assert_eq!(run(curl(&cluster, &words)), (b"200".to_vec(), 0), "TLS {version}");
    }
}

#[test]
fn one_connection_serves_many_requests() {
    let cluster = start("", "", &[]);
    let keys = url(&cluster, "https", "key/[1-100]");
    let written =
        run(curl(&cluster, &["--fail", "-d", "x", "-o", "/dev/null", "-w", "%{num_connects}", &keys]));
    assert_eq!(written, (format!("1{}", "0".repeat(99)).into_bytes(), 0));
    let mut watching = curl(&cluster, &["-N", &url(&cluster, "https", "keys?watch&prefix=w")]);
    let mut watching = watching.stdout(Stdio::piped()).spawn().expect("curl is there");
    let mut events = BufReader::new(watching.stdout.take().expect("it is piped")).lines();
    assert!(events.next().is_some_and(|line| line.expect("text").starts_with(':')), "it has begun");
    for value in ["one", "two"] {
        cluster.client(0).ask("PUT", "/v1/storage/key/w", &[], value.as_bytes());
        assert!(events.any(|line| line.expect("text").contains(value)), "{value}");
    }
    watching.kill().and_then(|()| watching.wait()).expect("it ends");
}

#[test]
fn client_commands_verify_the_certificate() {
    let cluster = start("", "", &[]);
    cluster.client(0).ask("PUT", "/v1/storage/key/a", &[], b"hello");
    let endpoint = format!("https://{}", cluster.client_address(0));
    let get = |authorities: &Path| {
        let mut command = launch::keva();
        command.args(["get", "a", "--timeout", "5s", "--endpoint", &endpoint]);
        command.env("SSL_CERT_FILE", authorities).output().expect("it runs")
    };
    let output = get(&cluster.directory().join("ca.pem"));
    assert_eq!((output.stdout.as_slice(), output.status.code()), (&b"hello"[..], Some(0)));
    let output = get(Path::new("/dev/null"));
    let reason = String::from_utf8_lossy(&output.stderr);
    assert!(reason.contains("SSL_CERT_FILE") && reason.contains("keva ca"), "{reason}");
}

/// Any program could listen at the address of a node, even on this host.
#[test]
fn a_token_goes_only_to_the_node() {
    let cluster = start("", "", &[]);
    let keva = |words: &[&str]| {
        let mut command = launch::keva();
        command.current_dir(cluster.directory()).args(words).env("SSL_CERT_FILE", "ca.pem");
        command.output().expect("it runs")
    };
    assert!(keva(&["token", "--config-file", "keva.toml", "root", "root.access"]).status.success());
    // If the operator supplies the certificate, the access file has no pinned key.
    let access = read(cluster.directory().join("root.access"));
    let lines = access.lines().filter(|line| !line.starts_with("pinnedpubkey"));
    let unpinned = lines.map(|line| format!("{line}\n")).collect::<String>();
    assert_ne!(unpinned, access);
    write(cluster.directory().join("unpinned.access"), unpinned);
    for file in ["root.access", "unpinned.access"] {
        let other = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = other.local_addr().expect("it has one").to_string();
        let heard = std::thread::spawn(move || {
            let mut first = [0];
            other
                .accept()
                .and_then(|(mut stream, _)| stream.read_exact(&mut first))
                .expect("the client connects");
            first
        });
        keva(&["get", "a", "--timeout", "5s", "--access-file", file, "--endpoint", &endpoint]);
        assert_eq!(heard.join().expect("it listens"), [0x16], "a handshake of TLS");
    }
}

#[test]
fn strangers_are_cut_off() {
    let mut cluster = start("head_timeout = '1s'\n", "", &[]);

    let alert = [0x15, 3, 3, 0, 2, 2];
    // Handshakes that are invalid, that are too long, or that stop in the middle.
    for (bytes, answer, at_least_ms) in [
        (vec![0x16, 3, 1, 0, 8, 1, 0, 0, 4, 0xff, 0xff, 0xff, 0xff], &alert[..], 0),
        ([&[0x16][..], &[0xff; 100_000]].concat(), &[], 0),
        ([&[0x16, 3, 1, 0x40, 0, 1, 0, 0xff, 0xff][..], &[0; 0x3fff]].concat(), &[], 0),
        (vec![0x16, 3, 1, 0, 100, 1], &[], 900),
    ] {
        let start = Instant::now();
        let received = Connection::raw(cluster.client_address(0), bytes).rest();
        assert!(received.starts_with(answer) && received.len() < 10, "{received:?}");
        assert!(start.elapsed() >= Duration::from_millis(at_least_ms), "{:?}", start.elapsed());
    }
    cluster.node(0).assert_running();
    assert!(cluster.is_ready(0));
}

#[test]
fn own_certificates_are_served() {
    let secret = Secret::random();
    let (certificate, key) = server_certificate(&secret, vec!["own.example".into()]);
    let cluster = start("", OWN_CERTIFICATE, &[("own.pem", &certificate), ("own.key", &key)]);
    write(cluster.directory().join("ca.pem"), authority_pem(&secret));
    let address = cluster.client_address(0);
    let (to, url) = (format!("::{address}"), "https://own.example/livez");
    assert_eq!(run(curl(&cluster, &["--fail", "-o", "/dev/null", "--connect-to", &to, url])).1, 0);
    assert_eq!(run(curl(&cluster, &[&format!("https://{address}/livez")])).1, 60, "it has no such name");
}

/// Clients just refuse the certificate. The log, the summary and the metrics of the node give the reason.
#[test]
fn a_node_says_that_its_certificate_has_expired() {
    let pem = |label: &str, der: &[u8]| {
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64.encode(der))
    };
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut certificate = rcgen::CertificateParams::default();
    certificate.not_after = rcgen::date_time_ymd(2000, 1, 1);
    let certificate = pem("CERTIFICATE", certificate.self_signed(&key).expect("the key can sign").der());
    let key = pem("PRIVATE KEY", &key.serialize_der());
    let mut cluster = start("", OWN_CERTIFICATE, &[("own.pem", &certificate), ("own.key", &key)]);
    let log = cluster.node(0).log_since(0);
    assert!(log.contains("own.pem has expired"), "{log}");
    for (path, part) in [
        ("/v1/cluster", "the certificate of host1 has expired"),
        ("/metrics", "keva_certificate_expiry_timestamp_seconds 946684800"),
    ] {
        let page = cluster.client(0).ask("GET", path, &[], b"");
        assert!(page.text().contains(part), "{}", page.text());
    }
}
