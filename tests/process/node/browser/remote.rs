//! The main paths of the console, over HTTPS from another network namespace.

use std::net::Ipv4Addr;

use keva::common::secrets::{Secret, Token};

use super::Console;
use crate::program::write;
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::network::{self, Host};

const BRIDGE: &str = "ip link add nodes address 02:00:00:00:01:fe up type bridge
    ip address add 10.99.0.254/24 dev nodes";

/// A node on the other host, and root's token.
fn start_on(host: &Host) -> (Cluster, Token) {
    let mut options = ClusterOptions::new(1).settings("secret_file = 'keva.secret'\n");
    options.ips = vec![Ipv4Addr::new(10, 99, 0, 1)];
    let mut cluster = Cluster::create(&options);
    let secret = Secret::random();
    write(cluster.directory().join("keva.secret"), secret.to_text());
    cluster.node(0).set_launcher(host.launcher());
    cluster.init();
    cluster.node(0).start();
    wait_until("the node", || cluster.is_ready(0));
    (cluster, Token::root(&secret))
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn keys_are_edited_copied_compared_and_renamed_over_https_from_another_host() {
    if !network::isolate_test(&[BRIDGE]) {
        return;
    }
    Host::local().run(BRIDGE);
    let host = Host::start("host1");
    host.connect("eth0", "nodes", "cable0");
    host.run("ip link set eth0 up; ip address add 10.99.0.1/24 dev eth0");
    let (cluster, root) = start_on(&host);
    // The password has spaces around it, as a token that is pasted from a terminal may.
    let address = format!("https://keva:%20{}%20@{}/", root.as_str(), cluster.client_address(0));
    let Some(mut console) = Console::open(&address) else { return };

    console.click("New key");
    console.fill("Key", "staging/a");
    console.fill("Value", "one");
    console.click("Save");
    console.sees("root created it");
    console.click("staging/");
    console.sees("a one");
    console.click("Copy");
    console.fill("Target", "prod/");
    console.click("Copy");
    console.answer("create prod/a", "Change 1 key");
    console.sees("Keys prod/");

    console.click("a");
    console.fill("Value", "two");
    console.click("Save");
    console.sees("Undo - one + two");
    console.go("compare?from=staging/&to=prod/");
    console.sees("a differs");
    console.go("rename?from=prod/&to=live/");
    console.click("Rename");
    console.answer("move prod/a", "Rename 1 key");
    console.sees("a two");
    console.check_view();

    console.click("Cluster");
    assert!(console.download("Download a backup").starts_with(b"{\"keva_snapshot\""));
}
