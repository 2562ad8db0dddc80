//! The field `seen` of a member: what its report and the leader's heartbeats say together.

use keva::common::util::time::Millis;
use keva::node::api::status::cluster;
use keva::node::api::status::view::Member;
use keva::node::raft::message::{Report, Trouble};
use keva::node::raft::types::{NodeId, RoleName};
use serde_json::{Value, json};

use crate::pages::{LINK, status, text};
use support::http::{node, view};

/// What is shown of `b`, which reaches the nodes with these IDs. `a` leads, and may have a report.
fn seen(reaches: Option<&[u64]>, trouble: Trouble, has_leader_report: bool) -> Value {
    let nodes = [node(1, "a"), node(2, "b"), node(3, "c")];
    let report = reaches.map(|ids| Report {
        id: NodeId(2),
        role: RoleName::Follower,
        is_full: true,
        reaches: ids.iter().copied().map(NodeId).collect(),
    });
    let leader = Report { id: NodeId(1), role: RoleName::Leader, is_full: false, reaches: Vec::new() };
    let leader = if has_leader_report { Some(&leader) } else { None };

    let member = Member::new(Millis(1_000), &status(), &nodes, &nodes[1], Some(LINK)).with(&[trouble]);
    let member = member.with_report(report.as_ref(), leader, &nodes);
    let response = cluster::describe(&view(status(), vec![member]));
    serde_json::from_str::<Value>(text(&response)).unwrap()["members"][0]["seen"].take()
}

#[test]
fn only_what_is_known_is_shown() {
    let healthy = Trouble::none(NodeId(2));
    let silent = Trouble { silent_ms: Some(5_000), ..healthy };
    let follower = |behind: Option<u64>, reaches: &[&str]| json!({"role": "follower", "behind": behind, "disk_full": true, "reaches": reaches});
    let unknown = json!({"role": null, "behind": null, "disk_full": null, "reaches": null});

    assert_eq!(seen(Some(&[3, 9, 1]), healthy, true), follower(Some(0), &["a", "c"]));
    assert_eq!(seen(Some(&[1]), Trouble { lag: Some(7), ..healthy }, true), follower(Some(7), &["a"]));
    assert_eq!(seen(Some(&[1]), healthy, false), follower(None, &["a"]), "no leader, or an older one");
    assert_eq!(seen(Some(&[3]), silent, true), follower(None, &["c"]), "cut off from the leader");
    assert_eq!(seen(Some(&[1, 3]), silent, true), unknown, "frozen");
    assert_eq!(seen(None, healthy, true), unknown, "down, or of an older release");
}
