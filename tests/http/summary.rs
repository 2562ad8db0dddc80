//! The summary of a cluster: whether it works, what the next failure would do, and which problems need
//! attention.

use keva::common::secrets::Validity;
use keva::common::util::time::Millis;
use keva::node::api::status::health::render_ready;
use keva::node::api::status::view::{Member, NodeView};
use keva::node::api::status::{cluster, metrics};
use keva::node::peer::PeerLinkStatus;
use keva::node::raft::members;
use keva::node::raft::message::{JoinError, Trouble};
use keva::node::raft::types::{Index, NodeId};
use keva::node::replica::io::{MemberStatus, NotApplied, Outcome, ReplicaStatus, Reply, RoleName, Ticket};

use crate::pages::{LINK, json, status, text, view_of};
use support::http::{node, view};

/// A node that is out of space accepts no writes. A node is never advised to create a cluster beside one that
/// refuses it.
#[test]
fn what_is_wrong_is_in_the_summary() {
    let nodes = [node(1, "a"), node(2, "b"), node(3, "c")];
    let healthy = ReplicaStatus { peers: Vec::new(), ..status() };
    let leaderless = ReplicaStatus { leader: None, ..healthy.clone() };
    let new = ReplicaStatus {
        member_status: MemberStatus::New,
        configuration_index: Index(0),
        ..leaderless.clone()
    };
    let waiting = ReplicaStatus { awaits: vec!["c".into()], ..leaderless.clone() };
    let refused = ReplicaStatus { join_error: Some(JoinError::NameInUse), ..new.clone() };
    for (status, summary, works, problem) in [
        (healthy.clone(), "would survive the loss of 1 more node", true, None),
        (ReplicaStatus { is_full: true, ..healthy }, "writes do not", false, Some("disk of a")),
        (leaderless, "no leader", false, None),
        (waiting, "waits for c", false, None),
        (refused, "this node has no cluster yet", false, Some("another node of this name is alive")),
        (
            ReplicaStatus { founding_obstacle: Some("waiting for c".into()), ..new },
            "no cluster yet; waiting for c",
            false,
            None,
        ),
    ] {
        let member = |node| Member::new(Millis(1_000), &status, &nodes, node, Some(LINK));
        let members = nodes.iter().map(member).collect();
        let json = json(&cluster::describe(&view(status.clone(), members)));
        assert!(json["summary"].as_str().is_some_and(|text| text.contains(summary)), "{json}");
        assert_eq!(json["works"], works, "{json}");
        let first = json["problems"][0].as_str();
        assert_eq!(first.is_some(), problem.is_some(), "{json}");
        assert!(problem.is_none_or(|part| first.is_some_and(|text| text.contains(part))), "{json}");
    }
}

/// Links between new nodes close after the greeting. Only the host that was never reached counts as down.
#[test]
fn at_the_first_start_only_missing_hosts_are_down() {
    let nodes = [node(1, "a"), node(2, "b"), node(3, "c")];
    let status = ReplicaStatus { leader: None, awaits: vec!["c".into()], peers: Vec::new(), ..status() };
    let link = PeerLinkStatus { is_connected: false, ..LINK };
    let json = json(&cluster::describe(&view_of(&status, &nodes, link)));
    let down = "c is down, or cut off, since before this node started";
    assert_eq!(json["problems"], serde_json::json!([down]));
}

/// The leader and a follower report the same about a member that does not count toward the majority.
#[test]
fn troubles_are_in_the_summary() {
    let nodes = [node(1, "a"), node(2, "b"), node(3, "c")];
    let frozen = |id| Trouble { silent_ms: Some(1_000), ..Trouble::none(NodeId(id)) };
    let behind = |id| Trouble { lag: Some(4), ..Trouble::none(NodeId(id)) };
    let full = |id| Trouble { is_full: true, ..Trouble::none(NodeId(id)) };
    let refuses = |id| Trouble { refuses: true, ..full(id) };
    let follower = ReplicaStatus { id: NodeId(2), role: RoleName::Follower, peers: Vec::new(), ..status() };
    for (troubles, summary, problem) in [
        (vec![frozen(3)], "degraded: ", "c has not answered the leader for 1 second"),
        (vec![frozen(2), frozen(3)], "reads and writes do not work", "b has not"),
        (vec![behind(2)], "degraded: ", "b has to catch up on 4 entries"),
        (vec![behind(3), behind(2)], "reads work, writes wait for b and c to catch up", "b has to"),
        (vec![behind(1)], "degraded: ", "the disk of a hangs"),
        (vec![full(3), full(2)], "reads work, writes do not", "the disk of b is full"),
        (vec![full(3)], "degraded: ", "the disk of c is full"),
        (vec![refuses(3)], "degraded: ", "the disk of c is full"),
        (vec![refuses(2), refuses(3)], "reads work, writes do not", "the disk of b is full"),
    ] {
        for status in [status(), follower.clone()] {
            let member = |node| Member::new(Millis(1_000), &status, &nodes, node, Some(LINK)).with(&troubles);
            let view = view(status.clone(), nodes.iter().map(member).collect());
            let json = json(&cluster::describe(&view));
            assert!(json["summary"].as_str().is_some_and(|text| text.contains(summary)), "{json}");
            assert!(json["problems"][0].as_str().is_some_and(|text| text.contains(problem)), "{json}");
            assert_eq!(json["works"], summary.starts_with("degraded"), "{json}");
            assert_eq!(json["failures_tolerated"], 0, "{json}");
            let metrics = metrics::metrics(&view);
            let works = format!("\nkeva_works {}\n", u8::from(json["works"] == true));
            let problems = format!("\nkeva_problems {}\n", troubles.len());
            assert!(text(&metrics).contains(&works) && text(&metrics).contains(&problems), "{json}");
        }
    }
}

/// Checks that the node reports exactly one problem, with this code and node.
#[track_caller]
fn assert_problem(view: &NodeView<'_>, code: &str, node: Option<&str>) {
    let json = json(&cluster::describe(view));
    let expected = serde_json::json!([{ "code": code, "node": node, "text": json["problems"][0] }]);
    assert_eq!(json["problem_details"], expected, "{json}");
}

#[test]
fn the_troubles_of_members_have_codes() {
    let nodes = [node(1, "a"), node(2, "b"), node(3, "c")];
    let status = ReplicaStatus { peers: Vec::new(), ..status() };
    let none = Trouble::none(NodeId(2));
    for (trouble, code, name) in [
        (Trouble { silent_ms: Some(1_000), ..none }, "node-silent", "b"),
        (Trouble { lag: Some(4), ..none }, "node-behind", "b"),
        (Trouble { lag: Some(4), id: NodeId(1), ..none }, "disk-hangs", "a"),
        (Trouble { is_full: true, ..none }, "disk-full", "b"),
        (Trouble { is_out_of_memory: true, ..none }, "out-of-memory", "b"),
    ] {
        let member = |node| Member::new(Millis(1_000), &status, &nodes, node, Some(LINK)).with(&[trouble]);
        assert_problem(&view(status.clone(), nodes.iter().map(member).collect()), code, Some(name));
    }
}

#[test]
fn the_other_problems_have_codes() {
    let nodes = [node(1, "a"), node(2, "b")];
    let status = ReplicaStatus { peers: Vec::new(), ..status() };
    let healthy = view_of(&status, &nodes, LINK);

    let down = PeerLinkStatus { is_connected: false, ..LINK };
    assert_problem(&view_of(&status, &nodes, down), "node-down", Some("b"));
    let refused = PeerLinkStatus { refusal: Some("no"), ..down };
    assert_problem(&view_of(&status, &nodes, refused), "connection-refused", Some("b"));
    let named = vec![("x", Some("no"))];
    assert_problem(&NodeView { named, ..healthy.clone() }, "connection-refused", Some("x"));

    let with_learner = [node(1, "a"), members::Member { votes: false, ..node(2, "b") }];
    assert_problem(&view_of(&status, &with_learner, LINK), "no-vote-yet", Some("b"));
    let rejected = ReplicaStatus { join_error: Some(JoinError::NameInUse), ..status.clone() };
    assert_problem(&view_of(&rejected, &nodes, LINK), "cannot-join", Some("a"));

    let follower = ReplicaStatus { leader: Some(NodeId(2)), leader_is_full: true, ..status.clone() };
    assert_problem(&view_of(&follower, &nodes, LINK), "leader-disk-full", Some("b"));
    let certificate = Some(Validity { begins: 10, ends: 20 });
    assert_problem(
        &NodeView { certificate, second: 21, ..healthy.clone() },
        "certificate-invalid",
        Some("a"),
    );

    let replaced = ReplicaStatus { separated: vec![NodeId(2)], ..status.clone() };
    assert_problem(&view_of(&replaced, &nodes, down), "cluster-replaced", None);
    assert_problem(&NodeView { relatives: vec!["x"], ..healthy }, "two-clusters", None);
}

#[test]
fn a_node_whose_disk_hangs_is_not_ready() {
    let nodes = [node(1, "a")];
    let reply = Reply { ticket: Ticket(1), revision: Index(1), outcome: Outcome::Reached };
    for (is_disk_stalled, code) in [(false, 200), (true, 503)] {
        let view = NodeView { is_disk_stalled, ..view_of(&status(), &nodes, LINK) };
        assert_eq!(render_ready(false, &reply, &view).status.code, code);
    }
}

#[test]
fn a_node_without_a_leader_names_the_silent_nodes() {
    let nodes = [node(1, "a"), node(2, "b"), node(3, "c")];
    let status = ReplicaStatus { leader: None, peers: Vec::new(), ..status() };
    let troubles = [2, 3].map(|id| Trouble { silent_ms: Some(4_000), ..Trouble::none(NodeId(id)) });
    let member = |node| Member::new(Millis(9_000), &status, &nodes, node, Some(LINK)).with(&troubles);
    let json = json(&cluster::describe(&view(status.clone(), nodes.iter().map(member).collect())));

    assert_eq!(json["summary"], "reads and writes do not work: 1 of 3 voters answer, and a majority needs 2");
    for (position, name) in ["b", "c"].into_iter().enumerate() {
        let text = format!("{name} has not answered this node for 4 seconds");
        let expected = serde_json::json!({ "code": "node-silent", "node": name, "text": text });
        assert_eq!(json["problem_details"][position], expected);
        assert_eq!(json["members"][position + 1]["silent_ms"], 4_000);
    }
}

#[test]
fn two_voters_are_advised_to_add_a_third() {
    let nodes = [node(1, "a"), node(2, "b")];
    let json = json(&cluster::describe(&view_of(&status(), &nodes, LINK)));
    assert!(json["notes"][0].as_str().is_some_and(|note| note.contains("add a third node")), "{json}");
}

/// A fourth vote would make the next failure worse.
#[test]
fn a_spare_is_no_problem() {
    let spare = members::Member { votes: false, ..node(4, "d") };
    let nodes = [node(1, "a"), node(2, "b"), node(3, "c"), spare];
    let status = status();
    for (absent, problems, notes) in [
        ("", 0, vec!["d is a spare: it gets a vote when a voter is removed or a second spare joins"]),
        ("c", 1, vec!["d is a spare; `keva remove c` gives it c's vote"]),
        ("d", 1, vec![]),
    ] {
        let link = |name| PeerLinkStatus { is_connected: name != absent, ..LINK };
        let member = |node| Member::new(Millis(1_000), &status, &nodes, node, Some(link(node.name.as_str())));
        let view = view(status.clone(), nodes.iter().map(member).collect());
        let json = json(&cluster::describe(&view));
        assert_eq!(json["notes"], serde_json::json!(notes), "{json}");
        assert_eq!(json["problems"].as_array().map(Vec::len), Some(problems), "{json}");
        assert_eq!(json["members"][3]["state"], "copy");
    }
}

#[test]
fn an_expired_certificate_is_a_problem() {
    let nodes = [node(1, "a")];
    for (second, problem) in [(9, "is not valid yet"), (10, ""), (20, ""), (21, "has expired")] {
        let certificate = Some(Validity { begins: 10, ends: 20 });
        let view = NodeView { certificate, second, ..view_of(&status(), &nodes, LINK) };
        let json = json(&cluster::describe(&view));
        let said = json["problems"][0].as_str().unwrap_or_default();
        assert!(said.contains(problem) && said.is_empty() == problem.is_empty(), "{second}: {said}");
        let metrics = metrics::metrics(&view);
        assert!(text(&metrics).contains("\nkeva_certificate_expiry_timestamp_seconds 20\n"));
    }
}

/// The first line of the status, its problems and notes, and the reason of `/readyz`.
fn all_that_is_said(view: &NodeView<'_>, outcome: Outcome) -> (String, String) {
    let cluster = json(&cluster::describe(view));
    let reply = Reply { ticket: Ticket(1), revision: Index(1), outcome };
    let ready = json(&render_ready(true, &reply, view));
    (
        format!("{} {} {}", cluster["summary"], cluster["problems"], cluster["notes"]),
        ready["detail"].to_string(),
    )
}

#[test]
fn a_replaced_host_says_how_long_it_waits() {
    let successor = members::Member { votes: false, address: "elsewhere".into(), ..node(4, "c") };
    let nodes = [node(1, "a"), node(2, "b"), node(3, "c"), successor];
    let status = ReplicaStatus {
        id: NodeId(4),
        role: RoleName::Follower,
        member_status: MemberStatus::Learner,
        ..status()
    };
    let troubles = [Trouble { silent_ms: Some(18_000), ..Trouble::none(NodeId(3)) }];
    let member = |node| Member::new(Millis(1_000), &status, &nodes, node, Some(LINK)).with(&troubles);

    let view = view(status.clone(), nodes.iter().map(member).collect());
    let (cluster, ready) = all_that_is_said(&view, Outcome::Reached);
    assert!(cluster.contains("for 30 s; 12 s are left"), "{cluster}");
    assert!(ready.contains("for 30 s; 12 s are left") && !ready.contains("disk hangs"), "{ready}");
}

#[test]
fn a_third_node_is_advised_only_while_it_is_missing() {
    let learner = |id, name| members::Member { votes: false, ..node(id, name) };
    let nodes = [node(1, "a"), learner(2, "b"), learner(3, "c")];
    let status = status();
    for count in [2, 3] {
        let nodes = &nodes[..count];
        let member = |node| Member::new(Millis(1_000), &status, nodes, node, Some(LINK));
        let view = view(status.clone(), nodes.iter().map(member).collect());
        let cluster = json(&cluster::describe(&view)).to_string();
        assert_eq!(cluster.contains("start a third node"), count == 2, "{cluster}");
    }
}

/// A removal needs a majority.
#[test]
fn without_a_majority_no_removal_is_advised() {
    let nodes = [node(1, "a"), node(2, "b"), node(3, "c"), members::Member { votes: false, ..node(4, "d") }];
    let status = ReplicaStatus { leader: None, role: RoleName::Follower, peers: Vec::new(), ..status() };
    let link = |name| PeerLinkStatus { is_connected: name == "d", ..LINK };
    let member = |node| Member::new(Millis(1_000), &status, &nodes, node, Some(link(node.name.as_str())));

    let view = view(status.clone(), nodes.iter().map(member).collect());
    let (cluster, ready) = all_that_is_said(&view, Outcome::NotApplied(NotApplied::NoLeader));
    assert!(cluster.contains("d cannot get a vote until") && !cluster.contains("keva remove"), "{cluster}");
    assert!(ready.contains("no majority answers: start b, c"), "{ready}");
}

#[test]
fn a_stuck_founding_names_the_host_that_cannot_be_reached() {
    let nodes = [node(1, "a"), node(2, "b"), node(3, "c")];
    let founding_obstacle = Some(String::from("the first leader needs all votes"));
    let status = ReplicaStatus { leader: None, configuration_index: Index(0), founding_obstacle, ..status() };
    let link = |name| PeerLinkStatus { is_connected: name != "c", ..LINK };
    let member = |node| Member::new(Millis(1_000), &status, &nodes, node, Some(link(node.name.as_str())));

    let view = view(status.clone(), nodes.iter().map(member).collect());
    let (cluster, ready) = all_that_is_said(&view, Outcome::NotApplied(NotApplied::NoLeader));
    for text in [cluster, ready] {
        assert!(text.contains("this node cannot reach c; the first leader needs all votes"), "{text}");
    }
}
