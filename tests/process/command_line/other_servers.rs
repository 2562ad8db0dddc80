//! Each client command against servers that are not its cluster: a web server, and a restored copy, which has the same
//! secret and the same tokens.

use std::collections::BTreeSet;
use std::io::{self, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;

use keva::client::system::System;
use keva::client::{Client, ClientSetup};
use keva::common::secrets::AccessFile;

use crate::admin::access::{GUARDED, bearer, start, succeed};
use crate::command_line::exit_codes::client_commands;
use crate::program::{outcome, read, read_request, write};
use support::caller::Running;
use support::cluster::{Cluster, ClusterOptions, PATIENCE, node_table, wait_until};
use support::disks::stop;
use support::launch;
use support::network;
use support::node_process::NodeProcess;
use support::parallel;
use support::preload::build_library;

const FUNCTION: &str = r#"keva() { "$KEVA" --timeout "$TIMEOUT" "$@"; }"#;
const WARNING: &str = "so keva now uses the cluster";

const FILES: &str = r#"
    keva put app/a 1; keva backup saved
    mkdir in; printf 2 > in/a; echo a=2 > a.env
    echo '{"then":[{"put":"app/a","value":"2"}]}' > txn.json"#;
const REMOVAL: &str = "keva remove extra";
const IS_CHANGED: &str = r#"[ "$(keva get app/a)" = 2 ]"#;
const HAS_READ: &str = r#"[ "$(cat out)" = 1 ]"#;

/// A command that succeeds in a healthy cluster, and a script that sees its effect.
const ROWS: [(&str, &str); 35] = [
    ("keva get app/a > out", HAS_READ),
    ("keva put app/a 2", IS_CHANGED),
    ("keva delete app/a", "! keva get app/a"),
    ("keva renew new/lease --ttl 100h", r#"keva get --prefix new/ | grep -E '"ttl":3[0-9]{5}'"#),
    ("keva keys app/ --count > out", HAS_READ),
    ("keva edit app/a -- printf 2", IS_CHANGED),
    ("keva rename app/a new/b", r#"[ "$(keva get new/b)" = 1 ]"#),
    ("keva copy app/a new/b", r#"[ "$(keva get new/b)" = 1 ]"#),
    ("keva diff app/ --file a.env > out || [ $? = 1 ]", "grep differs out"),
    ("keva export app/ --format yaml > out", "grep 'a: 1' out"),
    ("keva tree app/ > out", "grep '1 key' out"),
    ("keva grep 1 app/ > out", "grep 'app/a: 1' out"),
    ("keva watch app/a --since 0 | sed /sync/q | grep app/a > out", "[ -s out ]"),
    ("keva env app/ -- sh -c 'echo $A > out'", HAS_READ),
    ("keva push in app/", IS_CHANGED),
    ("keva pull app/ out", r#"[ "$(cat out/a)" = 1 ]"#),
    ("keva rollout app/ --wait 0s || [ $? = 124 ] && echo 1 > out", HAS_READ),
    ("keva drain host1 > out", "grep -q host1 out"),
    ("keva undrain host1 > out", "grep -q host1 out"),
    ("keva services missing > out", "grep -q unknown out"),
    ("keva txn txn.json", IS_CHANGED),
    ("keva history app/a > out", "[ -s out ]"),
    ("keva undo app/a", r#"[ "$(keva get app/a)" = 0 ]"#),
    ("keva status > out", "grep host1 out"),
    ("keva whoami > out", "grep ^write: out"),
    (REMOVAL, "! keva status | grep '^extra'"),
    ("keva upgrade > out", "[ -s out ]"),
    ("keva access add new --read app/", "keva get app/a --access-file new.access"),
    ("keva backup out", "grep app/a out"),
    ("keva rm app/a $DIRECT; keva restore saved --prefix app/", r#"[ "$(keva get app/a)" = 1 ]"#),
    ("keva import a.env --prefix app/ --overwrite", IS_CHANGED),
    (r#"keva lock new/lock -- sh -c '"$KEVA" keys new/lock --count $DIRECT > out'"#, HAS_READ),
    (r#"keva hold new/held 1 -- sh -c '"$KEVA" get new/held --wait $TIMEOUT $DIRECT > out'"#, HAS_READ),
    ("keva once new/once -- sh -c 'echo 1 > out'", "keva get new/once && [ -s out ]"),
    ("keva bench --seconds 1 --connections 2 > out", "grep 'reads: [1-9]' out"),
];

/// A request counts as sent only when its reply is there. So the reply is in time, however busy the machine is.
const INSTANT_REPLIES: &str = "
    #include <poll.h>
    #include <sys/socket.h>
    ssize_t send(int socket, const void *bytes, size_t length, int flags) {
        ssize_t sent = sendto(socket, bytes, length, flags, 0, 0);
        struct sockaddr peer;
        socklen_t size = sizeof peer;
        if (sent > 0 && getpeername(socket, &peer, &size) == 0 && peer.sa_family == AF_INET) {
            struct pollfd reply = {socket, POLLIN};
            poll(&reply, 1, -1);
        }
        return sent;
    }";

/// One node, and a directory with the files of the rows.
struct Site {
    cluster: Cluster,
}

impl Site {
    fn start() -> Site {
        let site = Site { cluster: start(ClusterOptions::new(1)) };
        succeed(&site.cluster, "access add root");
        site.directly(FILES);
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.directory().join(name)
    }

    fn node(&self) -> String {
        self.cluster.client_address(0).to_string()
    }

    /// Without `KEVA_ENDPOINT`, it takes the nodes of root.access, and the cluster of the cache.
    fn shell(&self, script: &str) -> Command {
        let mut command = launch::command("sh");
        command.args(["-ec", &format!("{FUNCTION}\n{script}")]);
        command.current_dir(self.cluster.directory()).stdin(Stdio::null());
        command.env("TMPDIR", self.path(""));
        command.env("TIMEOUT", "4m").env_remove("KEVA_ENDPOINT");
        command.env("KEVA_ACCESS_FILE", "root.access").env("XDG_CACHE_HOME", self.path("cache"));
        command.env("DIRECT", format!("--endpoint {}", self.node()));
        command
    }

    #[track_caller]
    fn directly(&self, script: &str) -> String {
        let (code, output, errors) = outcome(self.shell(script).env("KEVA_ENDPOINT", self.node()));
        assert_eq!(code, 0, "{script}: {errors}");
        output
    }

    /// Runs before each row.
    fn reset(&self) {
        let token = bearer(&self.cluster, "root.access");
        let mut client = self.cluster.client(0);
        for (method, target, body) in [
            ("DELETE", "keys?prefix=new/", ""),
            ("PUT", "key/app/a", "0"),
            ("PUT", "key/app/a", "1"),
            ("PUT", "key/new/lease?ttl=1m", "1"),
        ] {
            let target = format!("/v1/storage/{target}");
            let answer = client.ask(method, &target, &[("Authorization", &token)], body.as_bytes());
            assert_eq!(answer.status, 200, "{method} {target}: {answer:?}");
        }
        self.directly("if [ -e new.access ]; then keva access remove new; fi; rm -rf out new.access");
    }

    /// Asserts that a row succeeds and has its effect at the node. Returns its standard error.
    #[track_caller]
    fn assert_done(&self, (run, effect): (&str, &str), endpoints: &str) -> String {
        self.reset();
        let _member = if run == REMOVAL { Some(self.add_member()) } else { None };
        let mut command = self.shell(run);
        if !endpoints.is_empty() {
            command.env("KEVA_ENDPOINT", endpoints);
        }
        let (code, _, errors) = outcome(&mut command);
        assert_eq!(code, 0, "{run} at {endpoints}: {errors}");
        self.directly(effect);
        errors
    }

    /// Starts the read-only node `extra`.
    fn add_member(&self) -> NodeProcess {
        let ip = self.cluster.ip();
        let keva_port = self.cluster.peer_address(0).port() + 1;
        let user_port = self.cluster.client_address(0).port() + 1;
        let table = node_table("extra", ip, keva_port, user_port) + "votes = false\n";
        write(self.path("extra.toml"), read(self.path("keva.toml")) + &table);
        self.directly("rm -rf extra");

        let mut node =
            NodeProcess::new("extra", &self.path("extra.toml"), &self.path("extra"), &self.path("extra.log"));
        node.start();
        wait_until("the new member", || self.directly("keva status").contains("\nextra"));
        node
    }

    /// Lets the cache learn the cluster, and keeps a copy of it.
    fn learn_cluster(&self) {
        assert_eq!(outcome(&mut self.shell("keva get app/a; cp -r cache learned")).0, 0);
    }

    /// Starts a command that runs on, with its output in the files NAME.out and NAME.errors.
    fn spawn(&self, name: &str, words: &str) -> Running {
        let script = format!(r#"exec "$KEVA" --timeout 4m {words} > {name}.out 2> {name}.errors"#);
        Running(self.shell(&script).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts"))
    }

    fn wait_text(&self, file: &str, part: &str) {
        wait_until(file, || std::fs::read_to_string(self.path(file)).is_ok_and(|text| text.contains(part)));
    }

    fn restore_into(&self, directory: &Path) {
        let directory = directory.display();
        self.directly(&format!(
            r#""$KEVA" restore --working-directory {directory} --node-identity host1 saved"#
        ));
    }

    /// The node is lost, and a new cluster is made from the backup at its address.
    fn restore_in_place(&mut self) {
        let directory = self.path("restored");
        self.restore_into(&directory);
        self.cluster.node(0).kill();
        self.cluster.node(0).set_working_directory(&directory);
        self.cluster.start_node(0);
    }
}

/// Serves each connection on a thread, until the test ends.
fn listen(serve: impl Fn(TcpStream) -> io::Result<()> + Copy + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it listens");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || serve(client));
        }
    });
    format!("http://{address}")
}

/// Answers every request alike, and in one piece.
fn web_server(status: u16) -> String {
    listen(move |mut client| {
        let mut requests = BufReader::new(client.try_clone()?);
        let reply = format!("HTTP/1.1 {status} x\r\nLocation: /login\r\nContent-Length: 0\r\n\r\n");
        while read_request(&mut requests).is_some() {
            client.write_all(reply.as_bytes())?;
        }
        Ok(())
    })
}

/// Passes everything on, except the response headers that begin with `Keva-`.
fn stripping_proxy(node: SocketAddr) -> String {
    listen(move |mut client| {
        let mut to_node = TcpStream::connect(node)?;
        let mut responses = BufReader::new(to_node.try_clone()?);
        let mut requests = client.try_clone()?;
        thread::spawn(move || {
            let _ = io::copy(&mut requests, &mut to_node);
            to_node.shutdown(Shutdown::Both)
        });
        // The responses have the same form as requests, because no stream is asked for.
        while let Some(response) = read_request(&mut responses) {
            client.write_all(without_keva_headers(&response).as_bytes())?;
        }
        Ok(())
    })
}

fn without_keva_headers(response: &str) -> String {
    response.split_inclusive("\r\n").filter(|line| !line.starts_with("Keva-")).collect()
}

/// Passes on the paths with this prefix. It answers all others itself, with `status`.
fn narrow_proxy(node: SocketAddr, prefix: &'static str, status: u16) -> String {
    listen(move |mut client| {
        let mut requests = BufReader::new(client.try_clone()?);
        while let Some(request) = read_request(&mut requests) {
            if request.split(' ').nth(1).is_some_and(|target| target.starts_with(prefix)) {
                let mut to_node = TcpStream::connect(node)?;
                to_node.write_all(request.as_bytes())?;
                let response = read_request(&mut BufReader::new(to_node)).unwrap_or_default();
                client.write_all(response.as_bytes())?;
            } else {
                write!(client, "HTTP/1.1 {status} x\r\nContent-Length: 0\r\n\r\n")?;
            }
        }
        Ok(())
    })
}

#[test]
fn every_client_command_has_a_row() {
    let commands = client_commands();
    let mut tried = BTreeSet::new();
    for (run, _) in ROWS {
        let last_call = run.rsplit("; ").next().expect("it has a part");
        tried.extend(last_call.split(' ').find(|word| commands.contains(*word)).map(String::from));
    }
    assert_eq!(tried, commands);
}

#[test]
fn a_web_server_completes_no_command_and_hides_no_node() {
    parallel::for_each(&[200, 302, 404, 500, 503], |&status| {
        let site = Site::start();
        let instant_replies = build_library(site.cluster.directory(), INSTANT_REPLIES);
        let server = web_server(status);
        for row in ROWS {
            site.assert_done(row, &format!("{server},{}", site.node()));

            site.reset();
            let (run, _) = row;
            let mut alone = site.shell(&run.replace("keva rm app/a $DIRECT; ", ""));
            // A refusal ends a command at once, and the benchmark ends by itself. All else is retried until the timeout.
            if status != 404 && !run.starts_with("keva bench") {
                alone.env("TIMEOUT", "1ms").env("LD_PRELOAD", &instant_replies);
            }
            let (code, output, errors) = outcome(alone.env("KEVA_ENDPOINT", &server));
            let result = std::fs::read(site.path("out")).unwrap_or_default();
            assert!(code != 0 && output.is_empty() && result.is_empty(), "{run}, {status}: {code} {errors}");
            assert!(errors.contains(&format!("status {status}")), "{run}, {status}: {errors}");
        }
    });
}

/// Its errors have two of Keva's fields. As the reply to `/v1/cluster`, such an error proves nothing.
#[test]
fn the_errors_of_a_web_server_are_not_kevas() {
    let site = Site::start();
    for status in [200, 400, 412] {
        let server = listen(move |mut client| {
            let body = r#"{"code":"error","detail":"Not for you."}"#;
            let mut requests = BufReader::new(client.try_clone()?);
            while let Some(request) = read_request(&mut requests) {
                let status = if request.starts_with("GET /v1/cluster") { 404 } else { status };
                write!(client, "HTTP/1.1 {status} x\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
            }
            Ok(())
        });
        site.assert_done(("keva put app/a 2", IS_CHANGED), &format!("{server},{}", site.node()));
    }
}

#[test]
fn a_web_server_does_not_say_that_a_key_is_taken() {
    let site = Site::start();
    let server = web_server(412);
    for run in ["keva once job -- true", "keva lock job -- true"] {
        let (code, _, errors) = outcome(site.shell(run).env("KEVA_ENDPOINT", &server));
        assert!(code == 125 && errors.contains("is not Keva"), "{run}: {code} {errors}");
    }
}

/// Keva is behind this address, but only for the path that would prove it.
#[test]
fn a_proxy_without_a_route_for_keys_grants_nothing() {
    let site = Site::start();
    let node = site.cluster.client_address(0);
    let proxy = listen(move |mut client| {
        let mut requests = BufReader::new(client.try_clone()?);
        while let Some(request) = read_request(&mut requests) {
            if request.starts_with("GET /v1/cluster") {
                let mut to_node = TcpStream::connect(node)?;
                to_node.write_all(request.as_bytes())?;
                client
                    .write_all(read_request(&mut BufReader::new(to_node)).unwrap_or_default().as_bytes())?;
            } else {
                client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")?;
            }
        }
        Ok(())
    });
    site.assert_done(("keva put app/a 2", IS_CHANGED), &format!("{proxy},{}", site.node()));
}

#[test]
fn a_proxy_that_removes_the_headers_is_named_and_hides_no_node() {
    let site = Site::start();
    let proxy = stripping_proxy(site.cluster.client_address(0));
    wait_until("the advice", || {
        let (code, output, errors) =
            outcome(site.shell("keva get app/a").env("TIMEOUT", "1s").env("KEVA_ENDPOINT", &proxy));
        assert!(code == 1 && output.is_empty(), "{output}");
        errors.contains("the Keva- headers")
    });
    site.assert_done(("keva put app/a 2", IS_CHANGED), &format!("{proxy},{}", site.node()));
}

#[test]
fn a_proxy_may_pass_only_the_paths_of_keys() {
    let site = Site::start();
    for status in [404, 403, 302, 200] {
        let proxy = narrow_proxy(site.cluster.client_address(0), "/v1/storage/", status);
        for command in ["keva get ", "keva put ", "keva delete ", "keva txn ", "keva lock "] {
            let row = ROWS.into_iter().find(|(run, _)| run.starts_with(command));
            site.assert_done(row.expect("each command has a row"), &proxy);
        }
    }
}

/// A node's answer for one path must not make the web server's page the value of another key.
#[test]
fn a_narrow_proxy_grants_nothing_to_its_web_server() {
    let site = Site::start();
    let proxy = narrow_proxy(site.cluster.client_address(0), "/v1/storage/key/app", 200);
    let setup = ClientSetup {
        endpoints: vec![proxy, site.node()],
        access: AccessFile::read(&site.path("root.access")).ok(),
        access_path: None,
        timeout: PATIENCE,
    };
    let mut client = Client::new(Arc::new(System::default()), setup).expect("valid endpoints");
    assert!(client.call().get("app/a").expect("it passes the proxy").is_some());
    assert!(client.call().get("missing").expect("the node answers").is_none());
}

#[test]
fn a_restored_copy_before_the_cluster_gets_no_request() {
    if !network::avoid_default_node() {
        return;
    }
    let site = Site::start();
    let mut copy = Cluster::create(&ClusterOptions::new(1).settings(GUARDED));
    std::fs::copy(site.path("keva.secret"), copy.directory().join("keva.secret")).expect("a secret");
    site.restore_into(copy.node(0).working_directory());

    let at_copy = copy.client_address(0);
    let file = site.path("root.access");
    write(&file, read(&file).replace("# keva-nodes: ", &format!("# keva-nodes: {at_copy},")));
    site.learn_cluster();
    copy.start_all();

    let copy_state = format!("keva backup - --endpoint {at_copy} | grep -v keva_snapshot | grep -v crc32c");
    let before = site.directly(&copy_state);
    for row in ROWS {
        let errors = site.assert_done(row, "");
        assert!(
            !errors.contains(WARNING) && errors.contains("is in another cluster than"),
            "{row:?}: {errors}"
        );
    }
    assert_eq!(site.directly(&copy_state), before);
}

#[test]
fn a_restored_cluster_is_taken_with_one_warning() {
    if !network::avoid_default_node() {
        return;
    }
    let mut site = Site::start();
    site.learn_cluster();
    site.restore_in_place();
    for row in ROWS {
        site.directly("rm -r cache; cp -r learned cache");
        let errors = site.assert_done(row, "");
        assert_eq!(errors.matches(WARNING).count(), 1, "{row:?}: {errors}");
    }
    assert_eq!(site.assert_done(ROWS[0], ""), "", "the cache has the new cluster");
}

/// The lock is valid for an hour, so only the other cluster can end it.
#[test]
fn after_a_restore_the_holder_stops_and_all_others_follow() {
    if !network::avoid_default_node() {
        return;
    }
    let mut site = Site::start();
    let holder = site.spawn("holder", "lock job --ttl 1h -- sh -c 'echo held; exec sleep 1000'");
    site.wait_text("holder.out", "held");
    let standby = site.spawn("standby", "lock job --ttl 1h -- echo held");
    let _pull = site.spawn("pull", "pull app/ pulled --watch");
    let _watch = site.spawn("watch", "watch app/a --since 0");
    site.directly("keva put app/a before");
    site.wait_text("pulled/a", "before");
    site.wait_text("watch.out", "before");
    wait_until("the standby", || is_queued(&site));

    site.restore_in_place();
    assert_eq!(holder.end().0, Some(125));
    assert!(read(site.path("holder.errors")).contains("another cluster"));
    assert_eq!(standby.end().0, Some(0));

    site.directly("keva put app/a after");
    site.wait_text("pulled/a", "after");
    site.wait_text("watch.out", "after");
    assert_eq!(read(site.path("watch.out")).matches("reset").count(), 2);
    for name in ["standby", "pull", "watch"] {
        let errors = read(site.path(&format!("{name}.errors")));
        assert_eq!(errors.matches(WARNING).count(), 1, "{name}: {errors}");
    }
}

fn is_queued(site: &Site) -> bool {
    let token = bearer(&site.cluster, "root.access");
    let headers = [("Authorization", token.as_str()), ("Accept", "application/json")];
    let line = site.cluster.client(0).ask("GET", "/v1/storage/key/job?waiters", &headers, b"");
    line.json()["waiters"].as_array().is_some_and(|waiters| !waiters.is_empty())
}

#[test]
fn a_recovered_cluster_is_the_same_one() {
    if !network::avoid_default_node() {
        return;
    }
    let mut site = Site { cluster: start(ClusterOptions::new(3)) };
    succeed(&site.cluster, "access add root");
    site.directly("keva put app/a 1");
    site.learn_cluster();
    let mut holder = site.spawn("holder", "lock job --ttl 1h -- sh -c 'echo held; exec sleep 1000'");
    let _pull = site.spawn("pull", "pull app/ pulled --watch");
    site.wait_text("holder.out", "held");
    site.wait_text("pulled/a", "1");
    // The survivor has the lock.
    site.directly("keva get job");

    stop(&mut site.cluster, 0);
    site.cluster.kill_at_once(&[1, 2]);
    site.directly(r#""$KEVA" recover --working-directory workdir1 --yes"#);
    site.cluster.start_node(0);

    let (code, _, errors) = outcome(&mut site.shell("keva put app/a after"));
    assert_eq!((code, errors.as_str()), (0, ""));
    site.wait_text("pulled/a", "after");
    assert!(!read(site.path("pull.errors")).contains(WARNING));
    assert!(holder.is_running());
}

/// As on macOS, a connection that was refused takes no option.
const REFUSED_OPTIONS: &str = "
    #include <errno.h>
    #include <poll.h>
    #include <sys/socket.h>
    int setsockopt(int socket, int level, int name, const void *value, socklen_t length) {
        struct pollfd refusal = {socket, POLLOUT};
        poll(&refusal, 1, -1);
        errno = EINVAL;
        return -1;
    }";

#[test]
fn a_refused_option_does_not_hide_a_refused_connection() {
    let mut site = Site::start();
    site.cluster.node(0).kill();
    let mut command = site.shell("keva get app/a $DIRECT");
    command.env("LD_PRELOAD", build_library(site.cluster.directory(), REFUSED_OPTIONS));
    let (_, _, errors) = outcome(command.env("TIMEOUT", "1ms"));
    assert!(errors.contains("Connection refused"), "{errors}");
}
