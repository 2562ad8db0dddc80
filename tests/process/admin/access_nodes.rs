//! A client that has only an access file: the file names the nodes, and holds the CA.

use std::fs;
use std::io::{self, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use keva::common::secrets::AccessFile;

use crate::admin::access::{GUARDED, assert_fails, bearer, start, succeed};
use crate::node::secrets::create;
use crate::program::{change_config, keva, outcome, read, read_request, write};
use support::caller::Running;
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::stop;
use support::launch;
use support::network;

/// `keva` on the application's host, which is a directory with `web.access`.
fn on_host(host: &Path, words: &str) -> Command {
    let mut command = keva(host);
    command.args(words.split(' ')).env("KEVA_ACCESS_FILE", "web.access").env_remove("KEVA_ENDPOINT");
    command
}

#[track_caller]
fn run(directory: &Path, words: &str) -> String {
    let (code, output, errors) = outcome(&mut on_host(directory, words));
    assert_eq!((code, errors.as_str()), (0, ""), "{words}");
    output
}

/// Copies a file as a deployment does: the old one is replaced in one step.
fn deliver(text: &str, host: &Path) {
    write(host.join("new"), text);
    fs::rename(host.join("new"), host.join("web.access")).expect("it was written");
}

/// Starts `keva watch`, which prints to the file `events`.
fn watch(host: &Path) -> Running {
    let events = fs::File::create(host.join("events")).expect("there is space");
    let mut command = on_host(host, "watch app/a --since 0");
    Running(command.stdout(events).stderr(Stdio::null()).spawn().expect("it starts"))
}

/// Writes a value, and waits until the watch has printed it.
fn put_and_see(host: &Path, value: &str) {
    run(host, &format!("put app/a {value} --timeout 4m"));
    wait_until("the event", || read(host.join("events")).contains(&format!("\"value\":\"{value}\"")));
}

fn all_nodes(cluster: &Cluster) -> String {
    let nodes: Vec<String> =
        (0..cluster.len()).map(|node| cluster.client_address(node).to_string()).collect();
    nodes.join(",")
}

#[test]
fn the_file_is_enough_while_a_node_is_down() {
    if !network::avoid_default_node() {
        return;
    }
    let mut cluster = start(ClusterOptions::new(3));
    let first = cluster.client_address(0).to_string();
    succeed(&cluster, &format!("access add web --write app/ --endpoint {first}"));
    let text = read(cluster.directory().join("web.access"));
    let host = tempfile::tempdir().expect("a scratch directory");
    let host = host.path();

    // The file is from the time when the cluster had only one node.
    deliver(&text.replace(&all_nodes(&cluster), &first), host);
    assert_eq!(run(host, "access show --nodes"), format!("{first}\n"));
    let _watch = watch(host);
    put_and_see(host, "before");

    cluster.node(0).kill();
    let (code, _, errors) = outcome(&mut on_host(host, "get app/a --timeout 100ms"));
    assert!(code == 1 && errors.contains("if the nodes in the access file are outdated"), "{errors}");

    deliver(&text, host);
    put_and_see(host, "after");
    assert_eq!(run(host, "get app/a --timeout 4m"), "after");

    // The option and the variable each come before the file.
    let mut with_option = on_host(host, &format!("get app/a --timeout 100ms --endpoint {first}"));
    let mut with_variable = on_host(host, "get app/a --timeout 100ms");
    for command in [&mut with_option, with_variable.env("KEVA_ENDPOINT", &first)] {
        let (code, _, errors) = outcome(command);
        assert!(code == 1 && errors.contains(&first) && !errors.contains("access file"), "{errors}");
    }
}

/// tests/system/hosts/following.sh also gives the hosts new addresses.
#[test]
fn clients_follow_a_cluster_that_leaves_the_node_of_their_file() {
    if !network::avoid_default_node() {
        return;
    }
    let mut cluster = create(&ClusterOptions::new(3).settings(GUARDED));
    let text = read(cluster.directory().join("keva.toml"));
    let second = text.match_indices("[[node]]").nth(1).expect("there are three").0;
    change_config(&mut cluster, 0, &text[second..], "");
    cluster.start_node(0);
    succeed(&cluster, "access add root");
    succeed(&cluster, "access add web --write app/");

    let host = cluster.directory().to_owned();
    let cache = host.join("cache");
    let get_with_cache = || outcome(on_host(&host, "get app/a --timeout 4m").env("XDG_CACHE_HOME", &cache));
    let _watch = watch(&host);
    put_and_see(&host, "alone");
    assert_eq!(get_with_cache(), (0, "alone".into(), String::new()));

    cluster.start_node(1);
    cluster.start_node(2);
    wait_until("three voters", || outcome(&mut on_host(&host, "status")).1.matches(" voter ").count() == 3);
    put_and_see(&host, "grown");
    assert_eq!(get_with_cache(), (0, "grown".into(), String::new()));

    // The watch has no cache, and has sent its only request to a node that was alone.
    cluster.node(0).kill();
    succeed(&cluster, "remove host1 --access-file root.access");
    succeed(&cluster, "put app/a left --access-file web.access");
    wait_until("the event", || read(host.join("events")).contains("left"));
    assert_eq!(get_with_cache(), (0, "left".into(), String::new()));
}

#[test]
fn a_node_gives_the_file_that_keva_access_writes() {
    if !network::avoid_default_node() {
        return;
    }
    let cluster = start(ClusterOptions::new(3));
    succeed(&cluster, "access add root");
    let written = AccessFile::read(&cluster.directory().join("root.access")).expect("it was written");
    let token_line = format!("header = \"Authorization: {}\"\n", bearer(&cluster, "root.access"));
    let curl = |file: &str, path: &str| {
        let mut curl = launch::command("curl");
        curl.args([
            "-q",
            "-fsS",
            "--noproxy",
            "*",
            "-K",
            file,
            &format!("{}{path}", cluster.client_address(1)),
        ]);
        let (code, output, errors) = outcome(curl.current_dir(cluster.directory()));
        assert_eq!(code, 0, "{errors}");
        output
    };

    let text = curl("root.access", "/v1/access?file");
    assert!(AccessFile::parse(&text).is_err_and(|problem| problem.contains("no token")), "{text}");
    let text = text + &token_line;
    let given = AccessFile::parse(&text).expect("now it has a token");
    assert_eq!((&given.pins, &given.notes.nodes), (&written.pins, &written.notes.nodes));
    assert!(given.notes.authority(&given.pins[0]).is_some(), "{text}");

    write(cluster.directory().join("web.access"), text);
    assert!(curl("web.access", "/v1/whoami").contains(r#""name":"root""#));
    run(cluster.directory(), "put app/a 1 --timeout 4m");
}

#[test]
fn a_running_command_needs_only_the_updated_file_for_a_new_secret() {
    if !network::avoid_default_node() {
        return;
    }
    let mut cluster = start(ClusterOptions::new(1));
    let directory = cluster.directory().to_owned();
    succeed(&cluster, "access add web --write app/");
    let host = tempfile::tempdir().expect("a scratch directory");
    let host = host.path();
    deliver(&read(directory.join("web.access")), host);
    let _watch = watch(host);
    put_and_see(host, "old");

    run(&directory, "secret --rotate keva.secret");
    run(&directory, "access add web --secret-file keva.secret --timeout 4m");
    deliver(&read(directory.join("web.access")), host);
    let authorities = run(host, "access show --ca");
    assert_eq!(authorities.matches("BEGIN CERTIFICATE").count(), 2);

    let secrets = read(directory.join("keva.secret"));
    write(directory.join("keva.secret"), secrets.lines().next().expect("two lines"));
    stop(&mut cluster, 0);
    cluster.start_node(0);
    put_and_see(host, "new");

    // The CA from before the restart verifies the node's new certificate.
    write(host.join("ca.pem"), authorities);
    let token = run(host, "access show web.access --token");
    let mut curl = launch::command("curl");
    curl.args(["-q", "-fsS", "--noproxy", "*", "--cacert", "ca.pem", "--oauth2-bearer", token.trim_end()]);
    curl.arg(format!("https://{}/v1/storage/key/app/a", cluster.client_address(0)));
    assert_eq!(outcome(curl.current_dir(host)), (0, "new".into(), String::new()));
}

#[test]
fn a_file_of_an_older_release_gets_the_nodes_and_the_ca_with_an_update() {
    if !network::avoid_default_node() {
        return;
    }
    let cluster = start(ClusterOptions::new(1));
    let directory = cluster.directory();
    let path = directory.join("web.access");
    run(directory, "token root root.access --config-file keva.toml");
    run(directory, "access add web --write app/ --access-file root.access --timeout 4m");

    let new = read(&path);
    let old: String = new.split_inclusive('\n').filter(|line| !line.starts_with("# keva-")).collect();
    write(&path, &old);
    succeed(&cluster, "put app/a 1 --access-file web.access");
    let token = AccessFile::read(&path).expect("an access file").token;
    assert_eq!(run(directory, "access show --token"), format!("{}\n", token.as_str()));
    let summary = run(directory, "access show");
    assert!(summary.starts_with("nodes: none\n") && summary.ends_with("without its CA\n"), "{summary}");
    assert_fails(&cluster, "access show web.access --ca", 1, "update it with keva access add");
    assert_fails(&cluster, "access show web.access --nodes", 1, "update it with keva access add");
    assert_fails(&cluster, "access show web.access --ca --token", 2, "--token");
    assert_fails(&cluster, "access show", 2, "name the access file");

    run(directory, "access add web --write app/ --access-file root.access --timeout 4m");
    assert_eq!(read(&path), new);
    succeed(&cluster, "access add web");
    assert_eq!(read(&path), new, "an update that has no news changes no byte");

    write(&path, new + "# keva-endpoint: host:port\n");
    let (code, _, errors) = outcome(&mut on_host(directory, "get app/a"));
    assert!(code == 2 && errors.contains("in the access file, \"host:port\" is not"), "{errors}");
    succeed(&cluster, "get app/a --access-file web.access");
}

#[test]
fn the_secret_is_not_sent_to_the_nodes_of_another_cluster() {
    if !network::avoid_default_node() {
        return;
    }
    let cluster = start(ClusterOptions::new(1));
    let directory = cluster.directory();
    succeed(&cluster, "access add web");
    // A client that takes this list stops before it connects.
    let text = read(directory.join("web.access"));
    write(directory.join("web.access"), text + "# keva-endpoint: http://other.invalid\n");
    run(directory, "secret other.secret");

    for (secret, takes_list) in [("keva.secret", true), ("other.secret", false)] {
        // The name is refused after the credentials were found, so no node is asked.
        let (code, _, errors) =
            outcome(&mut on_host(directory, &format!("access remove a/b --secret-file {secret}")));
        assert_eq!((code, errors.contains("other.invalid")), (2, takes_list), "{errors}");
    }
}

#[test]
fn an_update_names_the_proxy_that_it_drops() {
    if !network::avoid_default_node() {
        return;
    }
    let cluster = start(ClusterOptions::new(1));
    let directory = cluster.directory();
    succeed(&cluster, "access add web");
    let text = read(directory.join("web.access"));
    write(directory.join("web.access"), text.replace("# keva-nodes: ", "# keva-nodes: proxy.invalid:443,"));

    let words =
        format!("access add web --secret-file keva.secret --timeout 4m --endpoint {}", all_nodes(&cluster));
    let (code, _, errors) = outcome(&mut on_host(directory, &words));
    assert!(code == 0 && errors.ends_with("# keva-endpoint: proxy.invalid:443\n"), "{errors}");
    assert_eq!(read(directory.join("web.access")), text);
}

#[test]
fn an_update_adds_no_pins_to_the_file_of_a_proxys_client() {
    let cluster = start(ClusterOptions::new(1));
    let path = cluster.directory().join("web.access");
    succeed(&cluster, "access add web");
    // With the forgotten line `insecure`, curl would send the token to any server.
    let edited: String =
        read(&path).split_inclusive('\n').filter(|line| !line.starts_with("pinnedpubkey")).collect();
    write(&path, &edited);
    succeed(&cluster, "access add web");
    assert_eq!(read(&path), edited.replace("insecure\n", ""));

    run(cluster.directory(), "secret --rotate keva.secret");
    for words in ["access add web", "access add web --replace"] {
        succeed(&cluster, words);
        let text = read(&path);
        assert!(!text.contains("pinnedpubkey") && !text.contains("insecure"), "{words}: {text}");
        let authorities = succeed(&cluster, "access show web.access --ca");
        assert_eq!(authorities.matches("BEGIN CERTIFICATE").count(), 2, "the proxy needs both");
    }
}

/// Passes the requests of a client on to the node, but refuses those for the cluster's status.
pub(super) fn hide_status(mut client: TcpStream, node: SocketAddr) -> io::Result<()> {
    let mut node = TcpStream::connect(node)?;
    let mut replies = node.try_clone()?;
    let mut to_client = client.try_clone()?;
    thread::spawn(move || io::copy(&mut replies, &mut to_client));

    let mut requests = BufReader::new(client.try_clone()?);
    while let Some(request) = read_request(&mut requests) {
        if request.starts_with("GET /v1/cluster") {
            client.write_all(b"HTTP/1.1 403 Forbidden\r\nKeva-Node: host1\r\nContent-Length: 0\r\n\r\n")?;
        } else {
            node.write_all(request.as_bytes())?;
        }
    }
    Ok(())
}

#[test]
fn a_file_that_would_lack_the_nodes_is_refused() {
    let cluster = start(ClusterOptions::new(1));
    let node = cluster.client_address(0);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let proxy = listener.local_addr().expect("it listens");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || hide_status(client, node));
        }
    });

    let words = format!("access add web --read app/ --endpoint http://{proxy} --timeout 4m");
    assert_fails(&cluster, &words, 2, "would not get the current nodes");
    assert!(!succeed(&cluster, "access list").contains("web"));
}
