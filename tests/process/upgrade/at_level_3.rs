//! Today's nodes beside those of a release of format level 3, and the way from there to level 4.

use serde_json::json;

use super::from_level_3::{levels, pass_lock, write_and_forget};
use super::{SETTINGS, older_program, start, start_older_nodes, switch};
use crate::stored::unpack_sample;
use support::caller::Caller;
use support::cluster::{ClusterOptions, wait_until};
use support::disks::{SMALL_FILES, get, stop, wait_said};
use support::failover::make_leader;
use support::launch;
use support::states::take_snapshots;

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn all_nodes_can_go_back_until_the_upgrade() {
    let older = older_program();
    let today = launch::program();
    let mut cluster = start_older_nodes(&format!("{SETTINGS}{SMALL_FILES}"));
    start(&cluster, &today, "token", 0, "keva token --secret-file ../keva.secret root root.access")
        .finish(&cluster);
    let caller = Caller::new(&cluster, "operator");
    let upgrade = ["upgrade", "--access-file", "../token/root.access", "--timeout", "4m"];

    switch(&mut cluster, &[0, 1], &today);
    make_leader(&cluster, 0);
    let (code, _, errors) = caller.start(&upgrade).end();
    assert!(code == Some(0) && errors.contains("run keva upgrade again"), "{errors}");

    switch(&mut cluster, &[2], &today);
    write_and_forget(&mut cluster.client(0), "snapshot/");
    let _first_waiter = pass_lock(&cluster, 0, "first");
    take_snapshots(&mut cluster);
    write_and_forget(&mut cluster.client(1), "log/");
    let _second_waiter = pass_lock(&cluster, 1, "second");
    switch(&mut cluster, &[0, 1, 2], &older);
    assert_eq!(levels(&cluster), [3; 3]);
    for node in 0..3 {
        for key in ["snapshot/count", "log/count"] {
            assert_eq!(get(&mut cluster.client(node), &format!("/v1/storage/key/{key}")).text(), "2");
        }
    }

    switch(&mut cluster, &[0, 1, 2], &today);
    wait_until("the note", || caller.start(&["status"]).end().1.contains("keva upgrade"));
    let (code, _, errors) = caller.start(&upgrade).end();
    assert!(code == Some(0) && !errors.contains("run keva upgrade again"), "{errors}");
    assert_eq!(levels(&cluster), [4; 3]);

    stop(&mut cluster, 0);
    let offset = cluster.node(0).log_length();
    cluster.node(0).set_program(&older);
    cluster.node(0).start();
    assert_eq!(cluster.node(0).wait_exit().code(), Some(2));
    wait_said(&mut cluster, 0, offset, &["format 4", "Upgrade this node"]);
    cluster.node(0).set_program(&today);
    cluster.start_node(0);
}

/// Either program leads, and the other one receives the request.
#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn a_mixed_cluster_of_level_2_reaches_level_3() {
    for older_node in [0, 1] {
        let mut cluster = crate::secrets::create(&ClusterOptions::new(3).settings(SETTINGS));
        let directory = cluster.directory().join("old");
        unpack_sample("ecee644", &directory);
        cluster.node(0).set_working_directory(&directory);
        cluster.node(older_node).set_program(&older_program());
        (0..3).for_each(|node| cluster.start_node(node));
        assert_eq!(levels(&cluster), [2; 3]);

        let root = [("Authorization", "Bearer keva_root")];
        let answer = cluster.client(1).ask("POST", "/v1/cluster/upgrade", &root, b"");
        assert_eq!(answer.json(), json!({"level": 3}));
        assert_eq!(levels(&cluster), [3; 3]);
    }
}
