//! Clusters with a secret, and clients and nodes that do not have it.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use keva::node::server::client::clients::CLIENT_IDLE_MS_MIN;

use crate::node::metrics::metrics;
use crate::program::{change_config, read, write};
use support::cluster::{Cluster, ClusterOptions, LONG_WAIT_TIME, PATIENCE, report, wait_for, wait_until};
use support::disks::{stop, wait_said};
use support::launch;
use support::workload::Writer;

pub(crate) const SETTINGS: &str = "secret_file = 'keva.secret'\n";
/// Gives all rights to clients without a token.
const OPEN: &str = "[anonymous]\nwrite = ['']\n";

fn keva(cluster: &Cluster, words: &[&str]) -> Output {
    let mut command = launch::keva();
    command.args(words).current_dir(cluster.directory()).output().expect("start the program")
}

/// Creates the files of a cluster, and its secret with `keva secret`.
pub(crate) fn create(options: &ClusterOptions) -> Cluster {
    let cluster = Cluster::create(options);
    assert!(keva(&cluster, &["secret", "keva.secret"]).status.success());
    cluster
}

fn cluster(options: &ClusterOptions) -> Cluster {
    let mut cluster = create(options);
    cluster.start_all();
    cluster
}

/// Starts one node that asks for tokens, and creates `root.access`. Returns the token of that file as well.
fn guarded_node(settings: &str) -> (Cluster, String) {
    let cluster = cluster(&ClusterOptions::new(1).settings(&format!("{SETTINGS}{settings}")));
    let token = root_token(&cluster);
    (cluster, token)
}

/// Creates `root.access`, and returns its token.
fn root_token(cluster: &Cluster) -> String {
    assert!(keva(cluster, &["token", "--config-file", "keva.toml", "root", "root.access"]).status.success());
    let access = read(cluster.directory().join("root.access"));
    let token = access.split_once("Bearer ").and_then(|(_, rest)| rest.split('"').next()).expect("a token");
    token.to_owned()
}

#[test]
fn a_node_with_a_secret_checks_tokens_on_a_loopback_address() {
    let mut cluster = create(&ClusterOptions::new(1).settings(SETTINGS));
    cluster.node(0).start();
    wait_until("the node", || cluster.is_ready(0));
    let token = root_token(&cluster);
    let status =
        |headers: &[(&str, &str)]| cluster.client(0).ask("PUT", "/v1/storage/key/k", headers, b"v").status;
    assert_eq!(status(&[]), 401);
    assert_eq!(status(&[("Authorization", &format!("Bearer {token}"))]), 200);
}

// The secret is replaced by restarting one node after the other. Writers see no error.
#[test]
fn a_secret_is_replaced_under_load() {
    let mut cluster = cluster(&ClusterOptions::new(3).settings(&format!("{SETTINGS}{OPEN}")));
    let file = cluster.directory().join("keva.secret");
    let secret = || read(&file);
    let old = secret();
    for step in ["both", "new"] {
        if step == "both" {
            assert!(keva(&cluster, &["secret", "--rotate", "keva.secret"]).status.success());
            assert_eq!(secret().lines().nth(1), old.lines().next());
        } else {
            let new = secret().lines().next().expect("two lines").to_owned();
            write(&file, new);
        }
        for node in 0..3 {
            let others = cluster.others(node);
            let start = |other: &usize| {
                Writer::start(cluster.client_address(*other), format!("{step}/{node}/{other}"))
            };
            let writers: Vec<Writer> = others.iter().map(start).collect();
            stop(&mut cluster, node);
            cluster.start_node(node);
            cluster.wait_all_ready();
            for writer in writers {
                let seen = writer.stop();
                assert!(
                    !seen.acknowledged.is_empty() && seen.failed_writes.is_empty(),
                    "{:?}",
                    seen.failed_writes
                );
            }
        }
    }
}

// Access files that were created while both secrets were valid work with either. The same commands update them.
#[cfg(feature = "tls")]
#[test]
fn clients_outlive_a_secret() {
    let settings = format!("{SETTINGS}[anonymous]\n");
    let mut cluster = cluster(&ClusterOptions::new(1).settings(&settings));
    let endpoint = format!("https://{}", cluster.client_address(0));
    let make = |cluster: &Cluster, words: &[&str]| {
        let output = keva(cluster, &[&["token", "--config-file", "keva.toml"], words].concat());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };
    // As for a cluster that has no keva.toml.
    let words = ["token", "--secret-file", "keva.secret", "root", "root.access"];
    assert!(keva(&cluster, &words).status.success());
    assert!(keva(&cluster, &["ca", "--secret-file", "keva.secret"]).stdout.starts_with(b"-----BEGIN"));
    let table = make(&cluster, &["web", "web.access", "--write", "a", "--force"]);
    crate::program::append_config(&cluster, &String::from_utf8_lossy(&table));
    let put = |cluster: &Cluster, file: &str| {
        keva(cluster, &["put", "a", "1", "--endpoint", &endpoint, "--access-file", file]).status.success()
    };
    let restart = |cluster: &mut Cluster| {
        stop(cluster, 0);
        cluster.start_node(0);
        cluster.wait_all_ready();
        assert!(put(cluster, "root.access") && put(cluster, "web.access"));
    };
    restart(&mut cluster);
    assert!(keva(&cluster, &["secret", "--rotate", "keva.secret"]).status.success());
    restart(&mut cluster);
    make(&cluster, &["root", "root.access"]);
    assert_eq!(make(&cluster, &["web", "web.access"]), b"", "the nodes know the token");
    // Running `keva token` with other rights does not change the rights.
    let words = ["token", "--config-file", "keva.toml", "web", "web.access", "--write", "b"];
    let output = keva(&cluster, &words);
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("keva.toml gives web other rights"),
        "{output:?}"
    );
    assert!(put(&cluster, "root.access") && put(&cluster, "web.access"));
    let file = cluster.directory().join("keva.secret");
    let new = read(&file).lines().next().expect("two lines").to_owned();
    write(&file, new);
    restart(&mut cluster);
    make(&cluster, &["root", "root.access"]);
    let access = read(cluster.directory().join("root.access"));
    assert_eq!(access.matches("sha256//").count(), 1, "the old pin must be gone: {access}");
}

// If a node has another secret or none, both sides log that.
#[test]
fn a_wrong_secret_is_reported() {
    let mut cluster = cluster(&ClusterOptions::new(3).settings(&format!("{SETTINGS}{OPEN}")));
    assert!(keva(&cluster, &["secret", "other.secret"]).status.success());
    for (settings, word) in [("secret_file = 'other.secret'\n", "has secret"), ("", "has no secret")] {
        stop(&mut cluster, 2);
        change_config(&mut cluster, 2, &format!("{SETTINGS}{OPEN}"), settings);
        if settings.is_empty() {
            // With its old data, a node without a secret would not start.
            std::fs::remove_dir_all(cluster.node(2).working_directory()).expect("it can be deleted");
        }
        let [offset, own_offset] = [0, 2].map(|node| cluster.node(node).log_length());
        cluster.node(2).start();
        wait_said(&mut cluster, 0, offset, &["WARN", word, "copy secret_file from one node"]);
        wait_said(&mut cluster, 2, own_offset, &["WARN", "has secret", "copy secret_file from one node"]);
        wait_until("the reason in the status", || {
            let status = cluster.client(0).ask("GET", "/v1/cluster", &[], b"").text();
            status.contains("host3 is not connected: ") && status.contains("host3 has ")
        });
    }
}

/// Sends these bytes over new connections until it is told to stop.
fn flood(address: SocketAddr, bytes: &[u8], is_over: &AtomicBool, count: &AtomicUsize) {
    while !is_over.load(Ordering::Relaxed) {
        if let Ok(mut stream) = TcpStream::connect(address) {
            let _ = stream.write_all(bytes);
            let _ = stream.set_read_timeout(Some(Duration::from_millis(1)));
            let _ = stream.read(&mut [0; 512]);
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

// A flood of connections to both ports of the leader neither deposes it nor locks its followers out.
#[test]
fn a_flood_of_strangers_does_not_disturb() {
    let mut cluster = cluster(
        &ClusterOptions::new(3).settings(&format!("{SETTINGS}{OPEN}")).wait_time(LONG_WAIT_TIME).relayed(),
    );
    let leader = cluster.leader();
    let term = term(&cluster, leader);
    let opening = [b"KEVA\x05\0\x04\0\x38\0\0\0".as_slice(), &[0; 60]].concat();
    let targets: [(SocketAddr, &[u8]); 4] = [
        (cluster.peer_address(leader), b"KEVA"),
        (cluster.peer_address(leader), &opening),
        (cluster.client_address(leader), b"GET / HTTP/1.1\r\n"),
        (cluster.client_address(leader), b"\x16\x03\x01"),
    ];
    let (is_over, count) = (AtomicBool::new(false), AtomicUsize::new(0));
    let writers = [0, 1, 2].map(|node| Writer::start(cluster.client_address(node), format!("flood/{node}")));
    std::thread::scope(|scope| {
        for (address, bytes) in targets {
            let (is_over, count) = (&is_over, &count);
            scope.spawn(move || flood(address, bytes, is_over, count));
        }
        // Links between nodes must reconnect during the flood, too.
        for _ in 0..4 {
            std::thread::sleep(Duration::from_millis(500));
            cluster.relays().break_links(leader);
        }
        let written = || writers.iter().map(Writer::acknowledged).sum::<usize>();
        let end = Instant::now() + PATIENCE;
        while (count.load(Ordering::Relaxed) <= 500 || written() <= 30) && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(10));
        }
        is_over.store(true, Ordering::Relaxed);
    });
    let mut written = 0;
    for writer in writers {
        let seen = writer.stop();
        assert!(seen.failed_writes.is_empty(), "{:?}", seen.failed_writes);
        written += seen.acknowledged.len();
    }
    let strangers = count.into_inner();
    report(&format!("{strangers} strangers, {written} writes meanwhile"));
    assert!(strangers > 500 && written > 30, "{strangers} strangers, {written} writes");
    assert_eq!(self::term(&cluster, leader), term, "the leader was deposed");
}

fn term(cluster: &Cluster, node: usize) -> u64 {
    metrics(&mut cluster.client(node)).value("keva_term") as u64
}

// Neither the secret nor a token is anywhere but in its own file.
#[test]
fn secrets_are_in_their_files_only() {
    let (mut cluster, token) = guarded_node("[anonymous]\nread = ['public/']\n");
    let secret = read(cluster.directory().join("keva.secret"));
    let endpoint = cluster.client_address(0).to_string();
    let client = |words: &[&str]| {
        let words = [words, &["--endpoint", &endpoint, "--access-file", "root.access"]].concat();
        let output = keva(&cluster, &words);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    client(&["put", "a", "1"]);
    client(&["backup", "saved"]);
    let refused = keva(&cluster, &["put", "a", "1", "--endpoint", &endpoint]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("this needs a token"));
    // A running node renames and removes files at any time.
    cluster.node(0).kill();
    let mut files = vec![cluster.directory().to_owned()];
    let mut looked = 0;
    while let Some(path) = files.pop() {
        if path.is_dir() {
            files.extend(
                std::fs::read_dir(&path).expect("a directory").map(|file| file.expect("a file").path()),
            );
            continue;
        }
        let bytes = std::fs::read(&path).expect("it can be read");
        let has = |text: &str| bytes.windows(text.len()).any(|window| window == text.as_bytes());
        let name = path.file_name().expect("a file has a name").to_string_lossy().into_owned();
        assert_eq!(has(&secret[..64]), name == "keva.secret", "{name}");
        assert_eq!(has(&token), name == "root.access", "{name}");
        if ["keva.secret", "root.access"].contains(&name.as_str()) {
            let mode = std::fs::metadata(&path).expect("it is there").permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
        looked += 1;
    }
    assert!(looked > 5, "{looked} files");
}

// A client with a token gets a connection, however many strangers start requests and do not finish them.
#[test]
fn strangers_are_closed_for_clients_with_tokens() {
    // No connection times out during the test.
    let (cluster, token) =
        guarded_node("[limits]\nclient_connections = 8\nhead_timeout = '1h'\n[anonymous]\n");
    let endpoint = cluster.client_address(0).to_string();
    let mut strangers = Vec::new();
    for _ in 0..5 {
        for _ in 0..8 {
            let mut stream = TcpStream::connect(&endpoint).expect("it listens");
            stream.write_all(b"GET / HTTP/1.1\r\n").expect("it takes this");
            strangers.push(stream);
        }
        let words = ["put", "a", "1", "--endpoint", &endpoint, "--access-file", "root.access"];
        assert!(keva(&cluster, &words).status.success());
    }
    drop(strangers);
    // Idle clients are closed before new ones that have not sent anything yet.
    let header = format!("Authorization: Bearer {token}");
    let ask = |stream: &mut TcpStream| {
        let mut answer = [0; 4096];
        stream.write_all(format!("GET / HTTP/1.1\r\nHost: h\r\n{header}\r\n\r\n").as_bytes()).is_ok()
            && stream.read(&mut answer).is_ok_and(|_| answer.starts_with(b"HTTP/1.1 200"))
    };
    let connect = || TcpStream::connect(&endpoint).expect("it listens");
    let _idle = [(); 8].map(|()| {
        wait_for("a free connection", || {
            let mut stream = connect();
            ask(&mut stream).then_some(stream)
        })
    });
    std::thread::sleep(Duration::from_millis(CLIENT_IDLE_MS_MIN));
    let mut newcomers = [(); 3].map(|()| connect());
    assert!(newcomers.iter_mut().all(ask));
}

/// What a browser shows that logs in with `credentials`. It trusts the cluster's certificate authority if `trusts` is set,
/// and no authority otherwise.
#[cfg(feature = "tls")]
fn browse(cluster: &Cluster, credentials: &str, home: &str, trusts: bool) -> String {
    // Without a password file, certutil asks for a password again and again.
    let script = r#"
        mkdir -p "$HOME/.pki/nssdb" && : > no-password
        $CERTUTIL -N -d "sql:$HOME/.pki/nssdb" -f no-password || exit
        if $TRUSTS; then
            "$KEVA" ca --config-file keva.toml > ca.pem
            $CERTUTIL -A -d "sql:$HOME/.pki/nssdb" -f no-password -t C,, -n keva -i ca.pem || exit
        fi
        timeout 60 chromium --headless --no-sandbox --disable-gpu --dump-dom "$URL""#;
    let directory = cluster.directory();
    let output = launch::command("sh")
        .args(["-c", script])
        .env("HOME", directory.join(home))
        .env("CERTUTIL", "timeout 20 certutil")
        .env("TRUSTS", trusts.to_string())
        .env("URL", format!("https://{credentials}{}/v1/storage/key/page", cluster.client_address(0)))
        .current_dir(directory)
        .output()
        .expect("there is a shell");
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[cfg(feature = "tls")]
#[test]
#[ignore = "needs a browser: apt-get install chromium libnss3-tools"]
fn a_browser_is_let_in_with_a_token() {
    let (cluster, token) = guarded_node("[anonymous]\n");
    let endpoint = cluster.client_address(0).to_string();
    let put = ["put", "page", "hello", "--access-file", "root.access", "--endpoint", &endpoint];
    assert!(keva(&cluster, &put).status.success());
    let me = format!("me:{token}@");
    let shown = browse(&cluster, &me, "knows", true);
    assert!(shown.contains(">hello<"), "{shown}");
    let shown = browse(&cluster, "", "anonymous", true);
    assert!(!shown.contains("hello"), "{shown}");
    let shown = browse(&cluster, &me, "distrustful", false);
    assert!(!shown.contains("hello") && shown.contains("ERR_CERT_AUTHORITY_INVALID"), "{shown}");
}
