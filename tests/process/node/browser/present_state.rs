//! The page shows what is true now.

use serde_json::json;

use super::access::start;
use super::other_users::{READ_FIELD, access, log_in};
use super::{Console, put, url};
use support::cluster::Cluster;
use support::http_client::Request;
use support::network;

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_token_that_is_refused_after_whoami_loses_its_name_and_rights() {
    let (cluster, root) = start("");
    let Some(mut console) = log_in(&cluster, root.as_str()) else { return };
    console.sees("New key");

    console.browser.run("refuse('/v1/cluster', 401, 'token-unknown')");
    console.sees("This node no longer knows your token");
    assert!(console.offers("Log in") && !console.offers("root") && !console.offers("New key"));
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn the_file_of_a_replaced_token_is_no_longer_offered() {
    if !network::avoid_default_node() {
        return;
    }
    let (cluster, root) = start("");
    let Some(mut console) = log_in(&cluster, root.as_str()) else { return };
    console.click("root");
    console.fill("Name", "rep");
    console.fill(READ_FIELD, "app/");
    console.click("Add token");
    console.sees("rep app/ cluster");
    console.sees("The token rep is ready");

    access(&cluster, "add rep --replace");
    console.loses("The token rep is ready");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn the_help_appears_when_the_node_is_back() {
    let mut cluster = Cluster::start(1);
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };
    cluster.node(0).kill();
    console.click("Help");
    console.sees("There is no help here");

    cluster.start_node(0);
    console.sees("Hidden values");
    assert!(!console.shows("There is no help here"));
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_queue_shows_its_holder_even_if_the_list_lacks_it() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let puts = (0..250).map(|number| json!({ "put": format!("a/{number}"), "value": "", "ttl": "1d" }));
    let body = json!({ "then": Vec::from_iter(puts) }).to_string();
    assert_eq!(client.ask("POST", "/v1/storage/txn", &[], body.as_bytes()).status, 200);
    put(&mut client, "late?ttl=1d", "alice");
    put(&mut client, "permanent", "bob");

    let mut waiters = [("late", cluster.client(0)), ("permanent", cluster.client(0))];
    for (lock, waiter) in &mut waiters {
        let target = format!("/v1/storage/key/{lock}?if_absent&ttl=1d&wait=5m");
        waiter.start(&Request::new("PUT", &target, &[], b"carol")).expect("it is sent");
    }
    let Some(mut console) = Console::open(&format!("{}#/locks", url(&cluster, 0))) else { return };
    console.sees("late Held by alice");
    console.sees("permanent Held by bob");
}
