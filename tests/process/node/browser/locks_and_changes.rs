//! The views Locks and Changes.

use super::{Console, get, put, url};
use keva::common::limits::KEY_VERSIONS_MAX;
use support::cluster::Cluster;
use support::http_client::Request;

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn holders_and_waiters_are_shown_in_their_order() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "plain", "no lock");
    put(&mut client, "lock/a?ttl=5d", "<img src=x>");
    let Some(mut console) = Console::open(&format!("{}#/locks", url(&cluster, 0))) else { return };
    console.sees("lock/a <img src=x> 127.0.0.1");

    let mut waiters = Vec::new();
    for name in ["zeta", "<img>"] {
        let mut waiter = cluster.client(0);
        let target = "/v1/storage/key/lock/a?if_absent&ttl=5d&wait=5m";
        waiter.start(&Request::new("PUT", target, &[], name.as_bytes())).expect("it is sent");
        waiters.push(waiter);
        console.sees(&format!("{name} client 127.0.0.1"));
    }
    console.sees("in this order: zeta client 127.0.0.1, via node host1 <img> client");
    assert!(!console.shows("plain"));
    assert_eq!(client.ask("LOCK", "/v1/terraform/home", &[], br#"{"ID":"7"}"#).status, 200);
    console.sees(r#"terraform/home/lock {"ID":"7"}"#);
    assert!(console.shows("never") && !console.shows("lock-id"));
    console.check_view();

    assert_eq!(client.ask("DELETE", "/v1/storage/key/lock/a", &[], b"").status, 200);
    console.sees("Held by zeta client 127.0.0.1 Waiting, in this order: <img> client");
    console.fill("Search names", "other");
    console.sees("No lock matches");

    console.fill("Search names", "");
    console.click("lock/a");
    console.fill("Value", "oops");
    console.click("Save");
    console.answer("If a client holds it, that client loses it.", "Cancel");
    assert_eq!(get(&mut client, "lock/a"), "zeta");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn an_undo_brings_back_only_what_was_not_written_since() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let Some(mut console) = Console::open(&format!("{}#/changes", url(&cluster, 0))) else { return };
    console.sees("No changes yet");

    let large = vec![0xff; 900_000];
    let typed = [("Content-Type", "image/png")];
    assert_eq!(client.ask("PUT", "/v1/storage/key/a/large", &typed, &large).status, 200);
    for key in ["a/%3Cimg%3E", "a/before", "a/during"] {
        put(&mut client, key, "old");
    }
    let deletion = client.ask("DELETE", "/v1/storage/keys?prefix=a/", &[], b"");
    let undo = format!("Undo revision {}", deletion.revision().expect("a write has one"));
    put(&mut client, "a/before", "new");
    console.sees("127.0.0.1 created a/before");
    console.sees("127.0.0.1 deleted 4 keys in a/");
    console.check_view();

    console.enter(&undo);
    console.sees("Left alone: 1 key");
    put(&mut client, "a/during", "new");
    console.enter("Undo");
    console.sees("Undone for 2 of 4 keys. Left alone: 2 keys");
    assert_eq!(
        ["a/%3Cimg%3E", "a/before", "a/during"].map(|key| get(&mut client, key)),
        ["old", "new", "new"]
    );
    let restored = client.ask("GET", "/v1/storage/key/a/large", &[], b"");
    assert!(restored.body == large && restored.header("content-type") == Some("image/png"));

    // These could take a lock away from its holder, or change a state under Terraform.
    put(&mut client, "held", "old");
    put(&mut client, "service/pg/members/host1?ttl=1h", "{}");
    for (target, reason) in [
        ("terraform/x/state", "Run keva undo --rev"),
        ("held?ttl=1h", "have a time to live"),
        ("service/pg/config", "Run keva undo --rev"),
    ] {
        let answer = client.ask("PUT", &format!("/v1/storage/key/{target}"), &[], b"new");
        console.click(&format!("Undo revision {}", answer.revision().expect("a write has one")));
        console.sees(reason);
    }
    assert_eq!(
        ["held", "terraform/x/state", "service/pg/config"].map(|key| get(&mut client, key)),
        ["new"; 3]
    );

    put(&mut client, "service/web/port", "80");
    let answer = client.ask("PUT", "/v1/storage/key/service/web/port", &[], b"81");
    console.click(&format!("Undo revision {}", answer.revision().expect("a write has one")));
    console.answer("service/web/port gets its earlier value: 80", "Undo");
    console.sees("Undone for 1 key.");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn the_filters_of_the_changes_are_kept_in_the_url() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    for number in 0..=KEY_VERSIONS_MAX {
        put(&mut client, "busy", &number.to_string());
    }
    put(&mut client, "quiet", "1");
    let address = format!("{}#/changes?search=quiet&writer=127.0.0.1&since=1d", url(&cluster, 0));
    let Some(mut console) = Console::open(&address) else { return };
    console.sees("127.0.0.1 created quiet");
    console.sees("The history reaches back only to");
    console.has_value("Since", "1d");
    assert!(!console.shows("busy") && !console.shows("may be missing"));

    console.fill("Search names", "");
    console.sees("earlier ones of 1 key may be missing");
    console.check_view();
    console.fill("Writer", "<img>");
    console.sees("No recent change was made by <img> since");
    assert_eq!(console.browser.run("location.hash"), "#/changes?writer=%3Cimg%3E&since=1d");

    console.fill("Writer", "");
    for (since, text) in [
        ("10", "Since needs a time"),
        ("2020-01-01T09:00+01:00", "created quiet"),
        ("2020-02-30T08:00Z", "Since needs a time"),
        ("2999-01-01T08:00Z", "That time is in the future"),
        ("2020-01-01T08:00", "Since needs a time"),
        ("1ms", "No change matches"),
    ] {
        console.fill("Since", since);
        console.sees(text);
    }
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn pings_and_stops_of_rollouts_are_hidden_and_have_no_undo() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    for key in ["rollout/web/stop", "_services/backup/nightly", "_services/backup/retired", "bus/stop"] {
        put(&mut client, key, "25h");
        put(&mut client, key, "26h");
    }
    for key in ["rollout/web/stop", "_services/backup/retired"] {
        assert_eq!(client.ask("DELETE", &format!("/v1/storage/key/{key}"), &[], b"").status, 200);
    }
    let Some(mut console) = Console::open(&format!("{}#/changes", url(&cluster, 0))) else { return };
    let undo_count = "document.querySelectorAll('td button').length";
    console.sees("changed bus/stop");
    console.sees("deleted _services/backup/retired");
    assert!(!console.shows("web/stop") && !console.shows("nightly"));
    assert_eq!(console.browser.run(undo_count), 1);
    console.check_view();

    for (folder, row) in
        [("rollout/", "deleted rollout/web/stop"), ("_services/", "changed _services/backup/nightly")]
    {
        console.fill("Search names", "");
        console.click(folder);
        console.sees(row);
        assert_eq!(console.browser.run(undo_count), 0);
    }

    console.click("_services/backup/nightly");
    console.sees("changed it");
    assert!(!console.offers("Undo") && !console.shows("Restore"));

    console.click("backup/");
    console.click("Delete folder");
    console.sees("Undo does not bring those back");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn an_expiring_key_of_a_user_comes_back_even_below_rollout() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "rollout/percent?ttl=1d", "10");
    let deletion = client.ask("DELETE", "/v1/storage/keys?prefix=rollout/", &[], b"");
    let Some(mut console) = Console::open(&format!("{}#/changes", url(&cluster, 0))) else { return };
    console.sees("deleted rollout/percent");
    console.click(&format!("Undo revision {}", deletion.revision().expect("a write has one")));
    console.answer("rollout/percent", "Undo");
    console.sees("Undone");
    assert_eq!(get(&mut client, "rollout/percent"), "10");
}
