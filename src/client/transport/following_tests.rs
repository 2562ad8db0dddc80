//! Tests that the client follows changes of its cluster's members, on a host whose nodes, names and cache the test
//! controls.

use std::ops::ControlFlow;
use std::time::Duration;

use crate::client::call::Client;
use crate::client::error::{Error, Refusal};
use crate::client::fake_host::{A, B, C, FakeHost};
use crate::client::watch::Watched;
use crate::common::secrets::Pin;

const DEFAULT: &str = "127.0.0.1:8380";

fn named(address: &str, name: &str) -> String {
    format!("{address}={name}")
}

fn pinned(keys: &[&str], nodes: &str) -> String {
    let pins: Vec<String> = keys.iter().map(|key| Pin::of(key.as_bytes()).to_string()).collect();
    format!("pinnedpubkey = \"{}\"\n# keva-nodes: {nodes}\n", pins.join(";"))
}

impl FakeHost {
    fn with_file(file: String) -> FakeHost {
        let host = FakeHost::default();
        host.world().file = file;
        host
    }

    fn listing(nodes: &[&str]) -> FakeHost {
        FakeHost::with_file(pinned(&["key"], &nodes.join(",")))
    }

    fn run(&self, running: &[&str], revision: u64, members: &[&str]) {
        let members = members.join(",");
        self.reply(running, &format!("HTTP/1.1 200 OK\r\nKeva-Members: 7 {revision} {members}\r\n\r\n"));
    }

    /// Reads a key with a new client. Returns the names that it looked up and the addresses that it dialled.
    #[track_caller]
    fn get(&self) -> Vec<String> {
        self.world().asked.clear();
        self.client(&[]).call().get("k").expect("a node answers");
        self.world().asked.clone()
    }

    fn order(&self) -> Vec<String> {
        self.client(&[]).nodes.endpoints().iter().map(ToString::to_string).collect()
    }
}

#[test]
fn later_commands_go_straight_to_the_members_and_write_only_changes() {
    let host = FakeHost::listing(&[A]);
    host.run(&[A], 1, &[A]);
    assert_eq!(host.get(), [A]);
    assert_eq!(host.world().cache_writes, 1);

    host.run(&[A, B, C], 2, &[B, A, C]);
    assert_eq!(host.get(), [A]);
    host.run(&[B, C], 3, &[B, C]);
    assert_eq!(host.get(), [A, B]);
    host.run(&[B, C], 4, &[B, C]);
    assert_eq!(host.get(), [B]);
    assert_eq!(host.world().cache_writes, 3);
}

#[test]
fn a_former_member_is_asked_only_when_the_members_fail() {
    for member_refusal in
        [None, Some((503, "no-leader")), Some((401, "token-unknown")), Some((421, "other-cluster"))]
    {
        let host = FakeHost::listing(&[A, B]);
        host.run(&[A], 1, &[A, B]);
        host.get();
        host.run(&[A], 1, &[A]);
        host.get();
        host.reply(&[A], "HTTP/1.1 507 x\r\n\r\n");
        assert!(host.client(&[]).call().get("k").is_err_and(|error| error.is_refused(Refusal::Full)));
        assert_eq!(host.world().asked, [A, A]);

        host.run(&[B], 2, &[B]);
        if let Some((status, code)) = member_refusal {
            let body = format!("{{\"code\":\"{code}\",\"detail\":\"why\",\"applied\":\"no\"}}");
            host.world().replies.insert(A.into(), format!("HTTP/1.1 {status} x\r\n\r\n{body}"));
        }
        host.get();
        assert_eq!(host.get(), [B]);
    }
}

#[test]
fn a_running_client_learns_without_the_cache_or_from_it() {
    let host = FakeHost::listing(&[A]);
    let mut asking = host.client(&[]);
    let mut idle = host.client(&[]);
    host.run(&[A], 1, &[A, B]);
    asking.call().get("k").expect("A answers");

    host.run(&[B], 2, &[B]);
    idle.call().get("k").expect("the cache has B");
    host.world().cache.clear();
    asking.call().get("k").expect("it knows B");
}

#[test]
fn a_running_client_takes_the_nodes_of_a_new_file() {
    let host = FakeHost::listing(&[A]);
    let mut client = host.client(&[]);
    host.run(&[A], 1, &[A, B]);
    client.call().get("k").expect("A answers");

    host.run(&[B, C], 1, &[C]);
    host.world().file = pinned(&["key"], C);
    client.call().get("k").expect("C answers");
    let requests = &host.world().requests;
    assert!(requests.len() == 2 && requests[1].contains(C), "{requests:?}");
}

#[test]
fn a_watch_learns_the_members_from_its_stream() {
    let host = FakeHost::listing(&[A]);
    let head = "HTTP/1.1 200 OK\r\nKeva-Revision: 1\r\n\r\n";
    let put = |revision: u64| format!("{{\"event\":\"put\",\"revision\":{revision}}}\n");
    host.reply(&[A], &format!("{head}{{\"event\":\"members\",\"members\":\"7 2 {A},{B}\"}}\n{}", put(3)));

    let mut revisions = Vec::new();
    let watched = host.client(&[]).call().watch::<Error>(Watched::Key("k"), None, |event| {
        revisions.push(event.decode()?.revision);
        host.reply(&[B], &format!("{head}{}", put(4)));
        Ok(if revisions.len() < 2 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    });
    assert_eq!((watched, revisions), (Ok(()), vec![3, 4]));
}

#[test]
fn a_name_is_looked_up_only_when_its_address_fails() {
    let host = FakeHost::listing(&[&named(A, "a"), &named(B, "b")]);
    host.world().names = [("a", A), ("b", B)].into();
    host.run(&[A, B], 1, &[A, B]);
    assert_eq!(host.get(), [A]);
    host.run(&[B], 1, &[A, B]);
    assert_eq!(host.get(), [A, B], "another node has answered first");
    host.world().stranger = A;
    assert_eq!(host.get(), [A, "a", B], "the name leads to the host that has just failed");
    host.world().stranger = "";

    host.world().names.insert("a", C);
    host.run(&[C], 2, &[&named(C, "a")]);
    assert_eq!(host.get(), [A, B, "a", "a", C]);
    assert_eq!(host.get(), [C]);
}

/// A node's host name that does not resolve must not count as a further node that is down. If it did, the client would
/// not report a full cluster, but wait for that node, which might have free space.
#[test]
fn a_name_that_does_not_resolve_is_no_node() {
    let host = FakeHost::listing(&[&named(A, "a")]);
    host.reply(&[A], "HTTP/1.1 507 x\r\n\r\n");
    assert!(host.client(&[]).call().get("k").is_err_and(|error| error.is_refused(Refusal::Full)));
}

#[test]
fn a_node_that_is_behind_takes_no_member_away() {
    let host = FakeHost::listing(&[A]);
    let mut earlier = host.client(&[]);
    host.run(&[A], 9, &[A, B]);
    let mut later = host.client(&[]);
    later.call().get("k").expect("A answers");

    host.run(&[A], 8, &[A, C]);
    earlier.call().get("k").expect("A answers");
    later.call().get("k").expect("A answers");
    assert_eq!(host.order(), [A, B]);
    host.world().cache.clear();
    host.run(&[B], 9, &[A, B]);
    later.call().get("k").expect("it still knows B");
}

#[test]
fn a_restored_cluster_may_have_lower_revisions() {
    let host = FakeHost::listing(&[A]);
    host.run(&[A], 2_000_000_000_000, &[A, B]);
    host.get();
    host.reply(&[A], &format!("HTTP/1.1 200 OK\r\nKeva-Members: 8 1000000000000 {A},{C}\r\n\r\n"));
    host.get();
    assert_eq!(host.order(), [A, C]);
}

#[test]
fn a_proxy_stays_first_and_loopback_members_of_another_host_are_ignored() {
    let host = FakeHost::listing(&[C, A]);
    host.run(&[C], 1, &["127.0.0.2:80", A, B]);
    host.get();
    assert_eq!(host.order(), [C, A, B]);

    host.run(&[A], 2, &[A, B]);
    host.get();
    assert_eq!(host.order(), [C, A, B], "it was down only for a moment");
}

#[test]
fn nothing_is_learned_without_a_key_or_against_the_users_list() {
    let rows: [(String, &[&str]); 4] = [
        (pinned(&["key"], A), &[A]),
        (pinned(&["key"], A) + &format!("# keva-endpoint: {A}"), &[]),
        (pinned(&["key"], &format!("http://{A}")), &[]),
        (format!("# keva-nodes: {A}"), &[]),
    ];
    for (file, endpoints) in rows {
        let host = FakeHost::listing(&[A]);
        host.run(&[A], 1, &[A, B]);
        host.get();

        host.world().file.clone_from(&file);
        let mut client = host.client(endpoints);
        client.call().get("k").expect("A answers");
        host.run(&[B], 2, &[B]);
        assert!(client.call().get("k").is_err(), "{file}");
        assert!(host.world().asked.iter().all(|node| node == A), "{file}");
    }
}

#[test]
fn a_learned_node_must_prove_the_pin_or_the_ca() {
    let authority = format!("# keva-nodes: {A}\n# keva-ca: {}= AAAA", "A".repeat(43));
    for file in [pinned(&["key"], A), authority] {
        let host = FakeHost::with_file(file);
        host.world().stranger = B;
        host.run(&[A], 1, &[A, B, C]);
        host.get();
        host.run(&[B, C], 1, &[A, B, C]);
        assert_eq!(host.get(), [A, B, C]);
    }
}

#[test]
fn the_cache_outlasts_a_rotation_but_not_a_new_list() {
    let host = FakeHost::listing(&[A]);
    host.run(&[A], 1, &[A, B]);
    host.get();
    for keys in [&["new", "key"][..], &["new"]] {
        host.world().file = pinned(keys, A);
        assert_eq!(host.order(), [A, B]);
    }
    for (key, node) in [("new", C), ("other", A)] {
        host.world().file = pinned(&[key], node);
        assert_eq!(host.order(), [node]);
    }
}

#[test]
fn a_damaged_cache_counts_as_none() {
    let host = FakeHost::listing(&[A]);
    host.run(&[A], 1, &[A, B]);
    let too_long = format!("7 1 {}\n\n", [B; 100].join(","));
    for text in ["", "\0\0\n", "7 1 192.0.2.2:8", "7 1 http://192.0.2.2:80\n\n", "7 1 ,\n\n", &too_long] {
        host.get();
        assert_eq!(host.order(), [A, B]);
        host.world().cache.values_mut().for_each(|cached| *cached = text.to_owned());
        assert_eq!(host.order(), [A], "{text}");
    }
}

#[test]
fn a_listener_on_the_default_port_is_always_tried() {
    let local = "127.0.0.1:9480";
    let rows: [(&[&str], &[&str]); 3] = [
        (&[A, B], &[DEFAULT, A, B]),
        (&[local, A], &[local, A, DEFAULT]),
        (&[A, "http://127.0.0.1:8380"], &[A, DEFAULT]),
    ];
    for (listed, expected) in rows {
        let host = FakeHost::listing(listed);
        assert_eq!(host.order().len(), listed.len());
        host.run(&[DEFAULT], 1, &[A]);
        assert_eq!(host.order(), expected);
        host.world().file += &format!("# keva-endpoint: {}", listed.join(","));
        assert_eq!(host.order().len(), listed.len());
    }
}

#[test]
fn another_cluster_with_the_same_secret_does_not_keep_the_client() {
    for (stranger, its_member) in [(DEFAULT, C), (B, B)] {
        let host = FakeHost::listing(&[A, B]);
        host.run(&[A], 1, &[A, B]);
        host.get();
        host.reply(
            &[stranger],
            &format!("HTTP/1.1 200 OK\r\nKeva-Members: 8 1000000000000 {its_member}\r\n\r\n"),
        );
        host.get();
        host.get();
        host.run(&[A], 1, &[A]);
        assert_eq!(host.order(), [A, B]);
    }
}

#[test]
fn a_moved_node_is_found_within_a_short_timeout_even_if_it_lists_its_old_address() {
    let host = FakeHost::listing(&[&named(A, "a")]);
    host.world().names.insert("a", B);
    host.run(&[B], 1, &[&named(A, "a")]);
    host.client(&[]).call().within(Duration::from_secs(1)).get("k").expect("the name works");
    assert_eq!(host.get(), ["a", B]);
    assert_eq!(host.get(), ["a", B]);
}

#[test]
fn a_restored_copy_on_a_former_member_is_a_last_resort_and_teaches_nothing() {
    let host = FakeHost::listing(&[A]);
    for members in [A, B] {
        host.run(&[A], 1, &[members]);
        host.get();
    }
    host.reply(&[A], &format!("HTTP/1.1 200 OK\r\nKeva-Members: 8 1000000000000 {A}\r\n\r\n"));
    assert_eq!(host.get(), [B, B, B, B, A]);
    assert_eq!(host.order(), [B, A]);
}

#[test]
fn a_file_with_only_a_proxy_learns_no_member() {
    let host = FakeHost::listing(&[C]);
    host.run(&[C], 1, &[A, B]);
    host.get();
    assert_eq!(host.order(), [C]);
}

#[test]
fn a_damaged_name_counts_as_none() {
    assert_eq!(FakeHost::listing(&[&named(A, "")]).order(), [A]);
}

#[test]
fn a_certificate_may_name_only_the_remote_hosts_of_the_file() {
    let host = FakeHost::with_file(String::from("# keva-nodes: one:8380,two:8380,localhost:9\n"));
    host.run(&[DEFAULT], 1, &[A]);
    let names_at = |client: &Client, address: &str| {
        let found = client.nodes.endpoints().iter().find(|endpoint| endpoint.to_string() == address);
        found.expect("it is an endpoint").other_names.join(",")
    };
    let mut client = host.client(&[]);
    assert_eq!(names_at(&client, DEFAULT), "");

    client.accept_local_names(&[String::from("own")]);
    assert_eq!(names_at(&client, DEFAULT), "own");
    assert_eq!(names_at(&client, "one:8380"), "one,two");
}
