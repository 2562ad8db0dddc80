//! The status pages (first page, health, readiness, cluster), and requests to transfer leadership or remove a member.

use keva::common::util::time::Millis;
use keva::node::api::action::Action;
use keva::node::api::status::cluster::{no_such_node, render_remove, render_transfer};
use keva::node::api::status::health::{health_lines, render_ready};
use keva::node::api::status::view::{Member, NodeView};
use keva::node::api::status::{cluster, page};
use keva::node::http::response::Response;
use keva::node::peer::PeerLinkStatus;
use keva::node::raft::members;
use keva::node::raft::types::{EntryId, Index, NodeId, Term};
use keva::node::replica::io::{
    MemberStatus, MemoryUse, NotApplied, Outcome, PeerStatus, RemoveError, ReplicaStatus, RoleName,
    SnapshotDraft, SnapshotMeta, TransferError,
};

use support::http::{Client, node, reply, view};
use support::http_connection::understood;

const FIREFOX: &str = "Accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8\r\n";

pub(crate) const LINK: PeerLinkStatus<'_> = PeerLinkStatus {
    id: NodeId(2),
    is_connected: true,
    moved: None,
    last_contact: None,
    version: Some("0.1.0"),
    refusal: None,
};

/// The view of the first node at time 1,000. Only the second node is connected, with this link.
pub(crate) fn view_of<'a>(
    status: &ReplicaStatus,
    nodes: &'a [members::Member],
    second: PeerLinkStatus<'static>,
) -> NodeView<'a> {
    let link = |node: &members::Member| match node.id.0 {
        1 => None,
        2 => Some(second),
        id => Some(PeerLinkStatus { id: NodeId(id), is_connected: false, ..LINK }),
    };
    let member = |node| Member::new(Millis(1_000), status, nodes, node, link(node));
    view(status.clone(), nodes.iter().map(member).collect())
}

pub(crate) fn text(response: &Response) -> &str {
    std::str::from_utf8(response.body.as_slice()).unwrap()
}

pub(crate) fn json(response: &Response) -> serde_json::Value {
    serde_json::from_slice(response.body.as_slice()).unwrap()
}

pub(crate) fn status() -> ReplicaStatus {
    ReplicaStatus {
        term: Term(4),
        leader: Some(NodeId(1)),
        commit_index: Index(20),
        applied_index: Index(19),
        last_index: Index(21),
        keys: 5,
        data_bytes: 50,
        data_memory_bytes: 3 << 19,
        memory: Some(MemoryUse {
            process_bytes: 5 << 20,
            process_bytes_max: 3 << 30,
            data_bytes_max: 2 << 30,
        }),
        peers: vec![PeerStatus { id: NodeId(2), match_index: Index(17), last_contact: None }],
        ..Client::new().node.replica.status()
    }
}

#[test]
fn the_first_page_is_text_for_shells_and_html_for_browsers() {
    let mut client = Client::new();
    for accept in ["", "Accept: */*\r\n", "Accept: text/plain\r\n", "Accept: application/json\r\n"] {
        let answer = client.tell("GET", "/", accept, "");
        assert_eq!(answer.header("content-type"), Some("text/plain; charset=utf-8"), "{accept}");
        assert_eq!(answer.header("vary"), Some("Accept"));
        assert!(answer.text().starts_with("Keva "));
    }
    for accept in [FIREFOX, "Accept: text/html\r\n", "Accept: text/*, text/plain;q=0.1\r\n"] {
        let answer = client.tell("GET", "/", accept, "");
        assert_eq!(answer.header("content-type"), Some("text/html; charset=utf-8"), "{accept}");
        assert_eq!(
            (answer.header("vary"), answer.header("cache-control")),
            (Some("Accept"), Some("no-store, no-transform"))
        );
        assert_eq!(answer.header("x-content-type-options"), Some("nosniff"));
        let policy = answer.header("content-security-policy").unwrap();
        for part in ["default-src 'none'", "frame-ancestors 'none'", "base-uri 'none'", "form-action 'none'"]
        {
            assert!(policy.contains(part), "{policy}");
        }
        assert!(!policy.contains("unsafe") && policy.contains("connect-src 'self'"), "{policy}");
        assert!(answer.body.len() < 200_000, "{} bytes", answer.body.len());
        let head = client.tell("HEAD", "/", accept, "");
        assert_eq!((head.status, head.headers), (200, answer.headers));
    }
    assert_eq!(client.tell("GET", "/?verbose", FIREFOX, "").status, 400);
    assert_eq!(client.tell("POST", "/", FIREFOX, "").status, 405);
}

#[test]
fn the_first_page_lists_the_main_paths() {
    let page = Client::new().tell("GET", "/", "", "");
    for path in [
        "/v1/storage/key/KEY",
        "/v1/storage/keys",
        "/v1/storage/txn",
        "/v1/cluster",
        "/v1/cluster/leader",
        "/v1/version",
        "/v1/openapi.json",
        "/livez",
        "/readyz",
    ] {
        assert!(page.text().contains(path), "{path}");
    }
}

#[test]
fn the_version_page_has_the_version_of_the_program() {
    let answer = Client::new().tell("GET", "/v1/version", "", "");
    let page: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
    assert_eq!(page["version"], env!("KEVA_VERSION"));
}

#[test]
fn the_html_page_says_how_the_cluster_is_without_its_script() {
    let nodes = [node(1, "a<b"), node(2, "b"), node(3, "<script>\"'&")];
    let html = |status: &ReplicaStatus| text(&page::console(&view_of(status, &nodes, LINK))).to_owned();
    let page = html(&status());
    for part in [
        "<!DOCTYPE html>",
        "<title>Keva: a&lt;b</title>",
        "<p id=\"health\" class=\"warn\"",
        ">degraded: reads and writes work, but losing 1 more node stops them</a>",
        "<li>&lt;script&gt;&quot;&#39;&amp; is down, or cut off, since before this node started</li>",
        "<li><a href=\"/help/cluster\" title=",
    ] {
        assert!(page.contains(part), "{part} is not in {page}");
    }
    assert_eq!(page.matches("<script").count(), 1, "the page's own");
    for banned in ["javascript:", "<iframe", "<img", "<link", "innerHTML", " onclick", " onerror", " onload"]
    {
        assert!(!page.contains(banned), "{banned}");
    }

    let leaderless = html(&ReplicaStatus { leader: None, ..status() });
    assert!(leaderless.contains("<p id=\"health\" class=\"bad\""), "{leaderless}");
    assert!(leaderless.contains(">reads and writes do not work"), "{leaderless}");
}

#[test]
fn cluster_status() {
    let nodes = [node(1, "a"), node(2, "b"), node(3, "c")];
    let link = PeerLinkStatus { last_contact: Some(Millis(950)), ..LINK };
    let mut status = ReplicaStatus {
        log_start: EntryId::new(Term(2), Index(9)),
        snapshot: Some(SnapshotMeta { last: EntryId::new(Term(3), Index(12)), bytes: 777, crc: 1 }),
        leader_is_full: true,
        peers: vec![
            PeerStatus { id: NodeId(2), match_index: Index(20), last_contact: Some(Millis(990)) },
            PeerStatus { id: NodeId(3), match_index: Index(0), last_contact: None },
        ],
        ..status()
    };
    let page = |status: &ReplicaStatus| json(&cluster::describe(&view_of(status, &nodes, link)));
    let json = page(&status);
    assert_eq!(json["node"], "a");
    assert_eq!(json["leader"], "a");
    assert_eq!((&json["quorum"], &json["failures_tolerated"]), (&2.into(), &0.into()));
    assert_eq!((&json["term"], &json["commit"], &json["applied"]), (&4.into(), &20.into(), &19.into()));
    assert_eq!((&json["log_first"], &json["last"]), (&10.into(), &21.into()));
    assert_eq!(json["snapshot"], serde_json::json!({ "index": 12, "bytes": 777 }));
    assert_eq!((&json["standing"], &json["disk_full"]), (&"voter".into(), &false.into()));
    assert_eq!(json["leader_disk_full"], true);
    let b = &json["members"][1];
    assert_eq!((&b["role"], &b["match"], &b["lag"]), (&"follower".into(), &20.into(), &1.into()));
    assert_eq!((&b["last_contact_ms"], &b["connected"]), (&10.into(), &true.into()));
    let c = &json["members"][2];
    assert!(c["role"].is_null(), "its role is unknown");
    assert_eq!((&c["match"], &c["lag"], c["last_contact_ms"].is_null()), (&0.into(), &21.into(), true));

    // The node still has the `[[node]]` table of the host that it replaced. A loopback address is of no use to others.
    for (there, shown) in [("192.0.2.9", "192.0.2.9"), ("127.0.0.1", &nodes[1].address)] {
        let link = PeerLinkStatus { moved: Some(["10.0.0.1", there]), ..link };
        let page = self::json(&cluster::describe(&view_of(&status, &nodes, link)));
        assert_eq!(page["members"][1]["address"], shown);
    }

    let leader = cluster::leader(&view_of(&status, &nodes, link));
    assert_eq!((leader.status.code, leader.body.as_slice()), (200, &b"a\n"[..]));

    (status.member_status, status.is_full, status.snapshot) = (MemberStatus::Learner, true, None);
    let json = page(&status);
    assert_eq!((&json["standing"], &json["disk_full"]), (&"copy".into(), &true.into()));
    assert!(json["snapshot"].is_null());

    status.leader = None;
    status.role = RoleName::PreCandidate;
    status.peers.clear();
    let json = page(&status);
    assert!(
        json["leader"].is_null()
            && json["members"][1]["role"].is_null()
            && json["members"][1]["match"].is_null()
    );
    assert_eq!(json["members"][0]["role"], "pre-candidate");
    let contacts: Vec<Option<u64>> = (0..3).map(|n| json["members"][n]["last_contact_ms"].as_u64()).collect();
    assert_eq!(contacts, [Some(0), Some(50), None], "without a leader's knowledge, what the links know");
    let leader = cluster::leader(&view_of(&status, &nodes, link));
    assert_eq!(leader.status.code, 503);
}

/// What an operator sees of the vote, the disk and the snapshot.
fn health_text(status: &ReplicaStatus) -> String {
    let nodes = [node(1, "a")];
    health_lines(&view_of(status, &nodes, LINK)).join("\n") + "\n"
}

#[test]
fn health_is_reported() {
    let healthy = ReplicaStatus {
        snapshot: Some(SnapshotMeta { last: EntryId::new(Term(3), Index(90)), bytes: 4_096, crc: 1 }),
        log_start: EntryId::new(Term(3), Index(80)),
        last_index: Index(99),
        ..status()
    };
    assert_eq!(
        health_text(&healthy),
        "votes: yes\ndisk: has space\nsnapshot: up to entry 90, 4096 bytes\nlog: entries 81 to 99\n"
    );
    let ill = ReplicaStatus {
        member_status: MemberStatus::Learner,
        is_full: true,
        snapshot_draft: Some(SnapshotDraft { last: EntryId::default(), written: 10, bytes: 20 }),
        log_start: EntryId::new(Term(3), Index(90)),
        last_index: Index(90),
        leader: None,
        ..healthy.clone()
    };
    for part in [
        "votes: not yet, it is getting its data",
        "disk: full; make space",
        "next snapshot: 10 of 20 bytes",
        "log: empty, the next entry is 91",
    ] {
        assert!(health_text(&ill).contains(part), "{}", health_text(&ill));
    }
    let behind_a_full_leader = health_text(&ReplicaStatus { leader_is_full: true, ..healthy.clone() });
    assert!(behind_a_full_leader.contains("refused with 507"), "{behind_a_full_leader}");
    let new = health_text(&ReplicaStatus { member_status: MemberStatus::New, ..healthy.clone() });
    assert!(new.contains("it is new, or lost its data"), "{new}");

    let copy = health_text(&ReplicaStatus { member_status: MemberStatus::ReadOnly, ..healthy });
    assert!(copy.contains("votes: no, its configuration says"), "{copy}");

    let nodes = [node(1, "a")];
    let view = view_of(&ill, &nodes, LINK);
    let response = render_ready(true, &reply(0, Outcome::NotApplied(NotApplied::NotReady)), &view);
    let json = json(&response);
    let detail = json["detail"].as_str().unwrap();
    assert_eq!(response.status.code, 503);
    for part in ["no leader is known", "this node is new, or lost its data", "votes: not yet", "disk: full"] {
        assert!(detail.contains(part), "{detail}");
    }
    assert!(!detail.contains('\n'), "{detail}");
    // `/readyz` never responds with 507.
    let full = render_ready(false, &reply(0, Outcome::NotApplied(NotApplied::DiskFull)), &view);
    assert_eq!(full.status.code, 503);
}

#[test]
fn readiness() {
    let mut client = Client::new();
    assert_eq!(client.tell("GET", "/livez", "", "").text(), "ok\n");
    assert_eq!(client.tell("GET", "/readyz", "", "").text(), "ok\n");
    let verbose = client.tell("GET", "/readyz?verbose", "", "");
    assert!(
        verbose
            .text()
            .starts_with("ok\nleader: host1\nlinearizable read: works\nvotes: yes\ndisk: has space\n")
    );
    let nodes = [node(1, "a")];
    let leaderless = view_of(&ReplicaStatus { leader: None, ..status() }, &nodes, LINK);
    for (verbose, start) in [
        (false, "not ready; GET /readyz?verbose says why"),
        (
            true,
            "not ready: no leader is known; a linearizable read was not confirmed by a leader in time; votes: yes;",
        ),
    ] {
        let failed = reply(0, Outcome::NotApplied(NotApplied::NoLeader));
        let response = render_ready(verbose, &failed, &leaderless);
        let json = json(&response);
        let detail = json["detail"].as_str().unwrap();
        assert!(response.status.code == 503 && detail.starts_with(start), "{detail}");
    }
    let new = ReplicaStatus { leader: None, founding_obstacle: Some("waiting for c".into()), ..status() };
    let failed = reply(0, Outcome::NotApplied(NotApplied::NotReady));
    let response = render_ready(true, &failed, &view_of(&new, &nodes, LINK));
    assert_eq!(json(&response)["detail"], "not ready: waiting for c");
}

#[test]
fn requests_to_transfer_leadership() {
    let target = "/v1/cluster/leader?to=h%C3%B6st&timeout=9s";
    let Action::Submit(transfer) = understood("POST", target, "", "") else { panic!("{target}") };
    assert_eq!(transfer.timeout_ms, Some(9_000));
    let unknown = Client::new().tell("POST", target, "", "");
    assert_eq!(unknown.member("detail"), "no node is called \"h\u{f6}st\"; the nodes are host1, host2");
    for (query, subject) in
        [("?to=host2", "host2 cannot"), ("", "no other node can"), ("?to=", "no other node can")]
    {
        let answer = Client::new().tell("POST", &format!("/v1/cluster/leader{query}"), "", "");
        assert_eq!(answer.problem(), (503, "no-successor".into()), "{query}");
        assert!(answer.member("detail").starts_with(subject), "{query}: {}", answer.text());
    }

    let mut client = Client::new();
    for (method, query, status) in [
        ("POST", "?to=a&to=b", 400),
        ("POST", "?from=a", 400),
        ("POST", "?timeout=0s", 400),
        ("GET", "?to=host1", 400),
        ("POST", "?to=host9", 400),
        // Curl sends `-X POST` without a length.
        ("POST", "?to=host1", 200),
    ] {
        let answer = client.ask(format!("{method} /v1/cluster/leader{query} HTTP/1.1\r\nHost: h\r\n\r\n"));
        assert_eq!(answer.status, status, "{method} {query}");
    }
}

#[test]
fn outcomes_of_a_leadership_transfer() {
    let nodes = [node(1, "host1"), node(2, "host2")];
    let view = view_of(&status(), &nodes, LINK);
    let (any, host2) = (
        |error| Outcome::NotTransferred(None, error),
        |error| Outcome::NotTransferred(Some(NodeId(2)), error),
    );
    let rows = [
        (any(TransferError::Busy), 503, "hand-over-busy", "no", "to another node already"),
        (host2(TransferError::NoSuccessor), 503, "no-successor", "no", "host2 cannot take over"),
        (any(TransferError::NoSuccessor), 503, "no-successor", "no", "no other node can"),
        (host2(TransferError::GivenUp), 504, "hand-over-failed", "unknown", "host2 did not take over"),
        (any(TransferError::GivenUp), 504, "hand-over-failed", "unknown", "the other node did not"),
        (Outcome::NotApplied(NotApplied::NoLeader), 503, "no-leader", "no", "no leader could be reached"),
        (Outcome::OutcomeUnknown, 504, "outcome-unknown", "unknown", "check /v1/cluster/leader"),
    ];
    for (end, status, code, applied, part) in rows {
        let response = render_transfer(end.clone(), &view);
        let json = json(&response);
        assert_eq!((response.status.code, json["code"].as_str()), (status, Some(code)), "{end:?}");
        assert_eq!(json["applied"].as_str(), Some(applied), "{end:?}");
        assert!(json["detail"].as_str().unwrap().contains(part), "{json}");
    }
    let done = render_transfer(Outcome::Transferred(NodeId(2)), &view);
    assert_eq!((done.status.code, done.body.as_slice()), (200, &b"host2\n"[..]));
    let unknown = no_such_node("x", &view);
    assert_eq!(unknown.detail, "no node is called \"x\"; the nodes are host1, host2");
    assert_eq!(unknown.status.code, 400);
}

#[test]
fn requests_to_remove_a_member() {
    for (method, target, status) in [
        ("DELETE", "/v1/cluster/members/host2", 200),
        ("DELETE", "/v1/cluster/members/host2?timeout=9s", 200),
        ("POST", "/v1/cluster/members/host2?delete", 200),
        ("POST", "/v1/cluster/members/host2", 400),
        ("GET", "/v1/cluster/members/host2", 405),
        ("DELETE", "/v1/cluster/members/host2?to=host1", 400),
    ] {
        let answer = Client::new().ask(format!("{method} {target} HTTP/1.1\r\nHost: h\r\n\r\n"));
        assert_eq!(answer.status, status, "{method} {target}");
    }
}

/// Only a completed removal gets 200. A refusal gives its reason.
#[test]
fn outcomes_of_a_removal() {
    let nodes = [node(1, "host1"), node(2, "host2"), node(3, "host3")];
    let view = view_of(&status(), &nodes, LINK);
    let rows = [
        (Outcome::Removed, 200, "\"done\":\"true\""),
        (Outcome::NotRemoved(RemoveError::NotFound), 404, "no node is called \\\"host2\\\""),
        (Outcome::NotRemoved(RemoveError::VotesAlone), 409, "host2 is the only node that votes: add nodes"),
        (Outcome::NotRemoved(RemoveError::IsNeeded), 409, "host2 is needed as long as host3 does not answer"),
        (Outcome::NotApplied(NotApplied::NoLeader), 503, "no-leader"),
        (Outcome::OutcomeUnknown, 504, "\"applied\":\"unknown\""),
    ];
    for (outcome, status, part) in rows {
        let response = render_remove("host2", outcome, &view);
        assert!(response.status.code == status && text(&response).contains(part), "{}", text(&response));
    }
}
