//! The recipe for BusyBox reads a key from a node that has a secret, over TLS and with a token.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread;

use keva::common::secrets::{Secret, Token};

use super::{block_with, has_busybox, shell};
use crate::program::{append_config, write};
use support::cluster::{Cluster, ClusterOptions, report};

/// Passes one connection on to `node`. Returns its port at `localhost`, which is a name in each node's certificate.
fn forward_once(node: SocketAddr) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("it listens").port();
    thread::spawn(move || {
        let (client, _) = listener.accept().expect("a client");
        let server = TcpStream::connect(node).expect("the node listens");
        thread::scope(|scope| {
            scope.spawn(|| copy(&client, &server));
            copy(&server, &client);
        });
    });
    port
}

fn copy(mut from: &TcpStream, mut to: &TcpStream) {
    // Either side may reset its connection at the end.
    let _ = io::copy(&mut from, &mut to);
    let _ = to.shutdown(Shutdown::Write);
}

#[test]
fn busybox_reads_a_key_over_tls_with_a_token() {
    let has_openssl = Command::new("openssl").arg("version").output().is_ok();
    if !has_busybox() || !has_openssl {
        return report("SKIPPED: BusyBox or openssl is missing, so their recipe was NOT tried; install both");
    }
    let secret = Secret::random();
    let mut cluster = Cluster::create(&ClusterOptions::new(1).settings("secret_file = 'keva.secret'\n"));
    write(cluster.directory().join("keva.secret"), secret.to_text());
    append_config(&cluster, "[anonymous]\n");
    cluster.start_all();

    let root = Token::root(&secret);
    write(cluster.directory().join("web.token"), root.as_str());
    let bearer = format!("Bearer {}", root.as_str());
    let headers = [("Authorization", bearer.as_str())];
    assert_eq!(cluster.client(0).ask("PUT", "/v1/storage/key/app/colour", &headers, b"blue").status, 200);

    let address = format!("localhost:{}", forward_once(cluster.client_address(0)));
    let recipe = block_with("sh", "SSL_CERT_FILE=").join("\n").replace("host1:8380", &address);
    let preamble = "keva ca --secret-file keva.secret > ca.pem; wget() { busybox wget \"$@\"; }";
    let output = shell(&["sh"], &format!("{preamble}\n{recipe}"), cluster.directory());
    assert_eq!(String::from_utf8_lossy(&output.stdout), "blue", "{output:?}");
}
