//! Tests the client against servers that are not its cluster.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::time::Duration;

use crate::client::call::Client;
use crate::client::error::{Error, ErrorKind, Refusal};
use crate::client::fake_host::{A, B, C, FakeHost, HOUR};
use crate::client::host::{BootTime, Host as _};
use crate::client::keys::Put;
use crate::client::transport::endpoint::ENDPOINT_DEFAULT;
use crate::client::watch::Watched;
use crate::common::limits::revisions::RECOVERY_LEAP;
use crate::common::secrets::Pin;

const HALF_TIMEOUT: Duration = Duration::from_millis(7_500);

/// The address of a node, its cluster, and the members that it lists.
type Running<'a> = (&'static str, u64, &'a str);

impl FakeHost {
    /// Runs only these nodes. Each replies with its own address as the body. Only the cluster 8 was restored.
    fn run_clusters(&self, nodes: &[Running<'_>]) {
        let mut world = self.world();
        world.replies.clear();
        world.clusters.clear();
        for (node, cluster, members) in nodes {
            let revision = if *cluster == 8 { RECOVERY_LEAP } else { 1 };
            let headers =
                format!("Keva-Cluster: {cluster:016x}\r\nKeva-Members: {cluster} {revision} {members}\r\n");
            world.replies.insert(node.to_string(), format!("HTTP/1.1 200 OK\r\n{headers}\r\n{node}"));
            world.clusters.insert(node, (*cluster, format!("{headers}Keva-Revision: {revision}\r\n")));
        }
    }

    /// Creates a host whose cache lists cluster 7, with the members A and B.
    fn in_cluster_7() -> FakeHost {
        let host = FakeHost::default();
        host.world().file = format!("pinnedpubkey = \"{}\"\n# keva-nodes: {A},{B}\n", Pin::of(b"key"));
        host.run_clusters(&[(A, 7, &format!("{A},{B}"))]);
        host.client(&[]).call().get("k").expect("A answers");
        host
    }

    /// The node that answers a read, and whether half of the timeout has passed by then.
    fn served_by(&self, client: &mut Client) -> Result<(String, bool), ErrorKind> {
        let begun = self.now();
        let item = client.call().get("k").map_err(|error| error.kind)?.expect("it exists");
        Ok((String::from_utf8_lossy(&item.value).into_owned(), self.now().since(begun) >= HALF_TIMEOUT))
    }
}

#[test]
fn another_cluster_is_only_a_last_resort() {
    let members = &format!("{A},{B}");
    let rows: [(&[Running<'_>], _, u32); 7] = [
        (&[(A, 8, A), (B, 7, members)], Ok((B, false)), 0),
        (&[(A, 8, members), (B, 8, members)], Ok((A, false)), 1),
        // B may be back in a moment.
        (&[(A, 8, A)], Ok((A, true)), 1),
        (&[(ENDPOINT_DEFAULT, 8, C), (B, 7, members)], Ok((B, false)), 0),
        (&[(ENDPOINT_DEFAULT, 8, C)], Err(ErrorKind::NotApplied), 0),
        // The default address is a tunnel to the members.
        (&[(ENDPOINT_DEFAULT, 7, members)], Ok((ENDPOINT_DEFAULT, false)), 0),
        (&[(ENDPOINT_DEFAULT, 8, members)], Ok((ENDPOINT_DEFAULT, true)), 1),
    ];
    for (nodes, expected, switches) in rows {
        let host = FakeHost::in_cluster_7();
        host.run_clusters(nodes);
        let mut client = host.client(&[]);
        let served = host.served_by(&mut client);
        assert_eq!(served, expected.map(|(node, is_late)| (node.to_owned(), is_late)), "{nodes:?}");
        assert_eq!(client.cluster_switches(), switches, "{nodes:?}");

        if served.is_ok() {
            let mut later = host.client(&[]);
            assert_eq!(host.served_by(&mut later).map(|(_, is_late)| is_late), Ok(false), "{nodes:?}");
            assert_eq!(later.cluster_switches(), 0, "the cache knows the cluster: {nodes:?}");
        }
    }
}

#[test]
fn an_empty_cluster_counts_as_an_outage() {
    let members = &format!("{A},{B}");
    let rows: [(&[Running<'_>], _); 4] = [
        (&[(A, 9, members), (B, 9, members)], Err(ErrorKind::NotApplied)),
        (&[(A, 9, A)], Err(ErrorKind::NotApplied)),
        (&[(A, 9, A), (B, 7, members)], Ok((B, false))),
        (&[(A, 9, A), (B, 8, B)], Ok((B, true))),
    ];
    for (nodes, expected) in rows {
        let host = FakeHost::in_cluster_7();
        host.run_clusters(nodes);
        let served = host.served_by(&mut host.client(&[]));
        assert_eq!(served, expected.map(|(node, is_late)| (node.to_owned(), is_late)), "{nodes:?}");
    }
}

/// The client has long been willing to switch when the first node starts.
#[test]
fn an_empty_cluster_that_starts_late_in_an_outage_gets_no_request() {
    let host = FakeHost::in_cluster_7();
    host.run_clusters(&[]);
    let begun = host.now();
    let start_late = || {
        if host.now().since(begun) > HALF_TIMEOUT + Duration::from_secs(1) {
            host.run_clusters(&[(A, 9, A)]);
        }
        false
    };
    let read = host.client(&[]).call().unless(&start_late).get("k");
    assert_eq!(read.map_err(|error| error.kind).err(), Some(ErrorKind::NotApplied));
}

#[test]
fn a_client_returns_from_a_copy_to_its_first_cluster() {
    let members = &format!("{A},{B}");
    let host = FakeHost::in_cluster_7();
    let mut running = host.client(&[]);
    for (cluster, is_served) in [(8, true), (9, false), (7, true)] {
        host.run_clusters(&[(A, cluster, members), (B, cluster, members)]);
        assert_eq!(host.served_by(&mut host.client(&[])).is_ok(), is_served, "a new client, {cluster}");
        assert_eq!(host.served_by(&mut running).is_ok(), is_served, "a running client, {cluster}");
    }
}

#[test]
fn a_command_that_may_use_any_cluster_does_not_move_the_later_ones() {
    let members = &format!("{A},{B}");
    let host = FakeHost::in_cluster_7();
    host.run_clusters(&[(A, 9, members), (B, 9, members)]);
    host.served_by(&mut host.client(&[]).accepting_any_cluster()).expect("it switches");
    assert_eq!(host.served_by(&mut host.client(&[])), Err(ErrorKind::NotApplied));
}

/// A short timeout, as monitoring checks and `keva hold` use, must not make the client switch to another cluster
/// sooner.
#[test]
fn short_calls_take_another_cluster_no_sooner_than_long_ones() {
    let host = FakeHost::in_cluster_7();
    host.run_clusters(&[(A, 8, A)]);
    let mut client = host.client(&[]);
    let mut read = || client.call().within(Duration::from_secs(1)).get("k");
    for _ in 0..3 {
        read().expect_err("each outage is too short");
        host.sleep(2 * HALF_TIMEOUT);
    }

    let begun = host.now();
    assert!((0..20).any(|_| read().is_ok()));
    assert!(host.now().since(begun) >= HALF_TIMEOUT);
}

/// Short commands add up their outages through the cache, as `keva env --cache` does in a cron job. Each step runs one
/// command with the given timeout, while node B is off or sends the given reply.
#[test]
fn short_commands_take_another_cluster_together() {
    let unwell = "HTTP/1.1 503 x\r\nKeva-Node: b\r\nKeva-Cluster: 0000000000000007\r\n\r\n";
    let host = FakeHost::in_cluster_7();
    let succeeds = |seconds: u64, reply_of_b: Option<&str>| {
        host.run_clusters(&[(A, 8, A)]);
        host.world().replies.extend(reply_of_b.map(|reply| (B.to_owned(), reply.to_owned())));
        host.sleep(HOUR);
        host.client(&[]).call().within(Duration::from_secs(seconds)).get("k").is_ok()
    };
    assert!(!succeeds(3, None));
    let writes = host.world().cache_writes;
    assert!(!succeeds(1, None), "this may be an election");
    assert!(!succeeds(3, Some(unwell)), "the own cluster lives");
    assert!(!succeeds(3, None), "its reply has cleared the mark");
    assert_eq!(host.world().cache_writes, writes + 2);

    host.world().now = BootTime::default();
    assert!(!succeeds(3, None), "the mark was in the future");
    assert!(succeeds(3, None));
}

/// One client records an outage in the cache, and another clears it, as the first read and the watch of
/// `keva env --restart --cache` do.
#[test]
fn each_client_of_a_command_clears_the_mark_of_the_others() {
    let host = FakeHost::in_cluster_7();
    for _ in 0..2 {
        let mut watcher = host.client(&[]);
        host.run_clusters(&[(A, 8, A)]);
        watcher
            .another()
            .call()
            .within(Duration::from_secs(3))
            .get("k")
            .expect_err("the outage is too short");
        host.run_clusters(&[(A, 7, &format!("{A},{B}"))]);
        watcher.call().get("k").expect("A answers");
        host.sleep(HOUR);
    }
}

#[test]
fn a_copy_that_may_be_in_use_causes_one_warning() {
    thread_local!(static WARNINGS: Cell<u32> = const { Cell::new(0) });
    let members = &format!("{A},{B}");
    for (copy, has_cache, expected) in
        [(A, true, 1), (ENDPOINT_DEFAULT, true, 0), (ENDPOINT_DEFAULT, false, 1)]
    {
        let host = FakeHost::in_cluster_7();
        if !has_cache {
            host.world().cache.clear();
        }
        host.run_clusters(&[(copy, 8, C), (B, 7, members)]);
        let mut client = host.client(&[]);
        client.warn = |_| WARNINGS.set(WARNINGS.get() + 1);
        for mut client in [client.another(), client] {
            client.call().get("k").expect("a node answers");
        }
        assert_eq!(WARNINGS.take(), expected, "{copy} {has_cache}");
    }
}

#[test]
fn a_refusal_by_the_own_cluster_does_not_lead_to_a_copy() {
    let host = FakeHost::in_cluster_7();
    host.run_clusters(&[(A, 8, A)]);
    host.world().replies.insert(B.into(), "HTTP/1.1 403 x\r\nKeva-Node: b\r\n\r\n".into());
    assert_eq!(host.served_by(&mut host.client(&[])), Err(ErrorKind::Refused(Refusal::Forbidden)));
}

#[test]
fn the_clients_of_a_command_share_one_decision() {
    let host = FakeHost::in_cluster_7();
    host.run_clusters(&[(A, 8, A), (B, 8, A)]);
    let mut client = host.client(&[]);
    let mut single = client.for_each_node().remove(0);
    assert_eq!(host.served_by(&mut single), Err(ErrorKind::Refused(Refusal::OtherCluster)));

    client.another().call().single_round().get("k").expect("it switches");
    host.served_by(&mut single).expect("it follows");
    host.served_by(&mut client).expect("it follows");
    assert_eq!(client.cluster_switches(), 1);
}

#[test]
fn a_holder_never_takes_another_cluster() {
    let members = &format!("{A},{B}");
    let rows: [(&[Running<'_>], _); 4] = [
        // A has served last.
        (&[(A, 8, A), (B, 7, members)], (ErrorKind::Refused(Refusal::OtherCluster), false)),
        (&[(B, 8, B)], (ErrorKind::Refused(Refusal::OtherCluster), true)),
        (&[(ENDPOINT_DEFAULT, 8, C)], (ErrorKind::NotApplied, true)),
        (&[], (ErrorKind::NotApplied, true)),
    ];
    for (nodes, expected) in rows {
        let host = FakeHost::in_cluster_7();
        let mut holder = host.client(&[]);
        holder.call().get("k").expect("A answers");
        host.run_clusters(nodes);
        let begun = host.now();
        let renewal = holder.call().in_same_cluster().renew("k", Duration::from_secs(60), None);
        let kind = renewal.expect_err("its cluster does not answer").kind;
        assert_eq!((kind, host.now().since(begun) >= HALF_TIMEOUT), expected, "{nodes:?}");
    }
}

#[test]
fn a_holder_does_not_follow_the_other_clients_of_its_command() {
    let host = FakeHost::in_cluster_7();
    let mut holder = host.client(&[]);
    host.run_clusters(&[(A, 8, A), (B, 8, A)]);
    holder.another().call().get("k").expect("it switches");
    let read = holder.call().in_same_cluster().get("k");
    assert!(read.is_err_and(|error| error.is_refused(Refusal::OtherCluster)));
}

#[test]
fn a_watch_does_not_resume_at_the_revision_of_another_cluster() {
    let host = FakeHost::in_cluster_7();
    host.run_clusters(&[(A, 8, A), (B, 8, A)]);
    for reply in host.world().replies.values_mut() {
        let (head, _) = reply.split_once("\r\n\r\n").expect("a head");
        *reply = format!("{head}\r\nKeva-Revision: 9\r\n\r\n{{\"event\":\"reset\",\"revision\":9}}\n");
    }
    let watched =
        host.client(&[]).call().watch::<Error>(Watched::Key("k"), Some(5), |_| Ok(ControlFlow::Break(())));
    assert_eq!(watched, Ok(()));
    let last = host.world().requests.pop().expect("it has asked");
    assert!(last.contains("&since=0&"), "{last}");
}

#[test]
fn a_foreign_reply_is_no_success_and_keeps_the_meaning_of_a_refusal() {
    let rows = [
        (200, ErrorKind::Unknown),
        (204, ErrorKind::Unknown),
        (302, ErrorKind::Unknown),
        (503, ErrorKind::Unknown),
        (404, ErrorKind::NotApplied),
        (409, ErrorKind::NotApplied),
        (400, ErrorKind::Refused(Refusal::Invalid)),
        (401, ErrorKind::Refused(Refusal::Unauthorized)),
        (403, ErrorKind::Refused(Refusal::Forbidden)),
        (412, ErrorKind::NotApplied),
    ];
    for (status, expected) in rows {
        let host = FakeHost::default();
        host.reply(
            &[A],
            &format!("HTTP/1.1 {status} x\r\n\r\n{{\"code\":\"line-full\",\"detail\":\"any\"}}"),
        );
        let put =
            |nodes: &[&str]| host.client(nodes).call().put(Put::new("k", "v")).map_err(|error| error.kind);
        assert_eq!(put(&[A]).err(), Some(expected), "{status}");

        host.world().replies.insert(B.into(), "HTTP/1.1 200 OK\r\nKeva-Revision: 7\r\n\r\n".into());
        assert_eq!(put(&[A, B]).map(|written| written.revision), Ok(7), "{status}");
    }
}

#[test]
fn a_foreign_400_is_not_final_while_a_node_may_return() {
    let host = FakeHost::default();
    host.reply(&[A], "HTTP/1.1 400 x\r\n\r\n");
    let start_node_late = || {
        if host.now().0 >= HALF_TIMEOUT {
            let done = "HTTP/1.1 200 OK\r\nKeva-Revision: 7\r\n\r\n";
            host.world().replies.insert(ENDPOINT_DEFAULT.into(), done.into());
        }
        false
    };
    let written = host.client(&[A, ENDPOINT_DEFAULT]).call().unless(&start_node_late).put(Put::new("k", "v"));
    assert_eq!(written.map(|written| written.revision), Ok(7));
}
