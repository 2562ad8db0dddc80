//! A rolling upgrade of a cluster that began at an old format level, while the last release leads at first.

use std::path::Path;

use super::{SETTINGS, older_program, start};
use crate::releases::stored_clusters::{assert_deleted_values_kept, level_of, unpack_cluster};
use support::cluster::{Cluster, wait_until};
use support::disks::stop;
use support::failover::make_leader;
use support::launch;
use support::workload::{Acknowledged, Writer, assert_all_there};

fn wait_for_progress(writer: &Writer) {
    let before = writer.acknowledged();
    wait_until("more writes", || writer.acknowledged() > before + 10);
}

/// Restarts a node with `program`, while clients write through the others. They never retry, and none may fail.
/// Adds the acknowledged writes to `promises`.
fn switch_under_load(cluster: &mut Cluster, node: usize, program: &Path, promises: &mut Vec<Acknowledged>) {
    let mut writers = Vec::new();
    for other in cluster.others(node) {
        writers
            .push(Writer::start(cluster.client_address(other), format!("load/{}/{other}", promises.len())));
    }
    writers.iter().for_each(wait_for_progress);

    stop(cluster, node);
    cluster.node(node).set_program(program);
    cluster.start_node(node);

    for writer in writers {
        wait_for_progress(&writer);
        let seen = writer.stop();
        assert!(seen.failed_writes.is_empty(), "host{}: {:?}", node + 1, seen.failed_writes);
        promises.extend(seen.acknowledged);
    }
}

fn upgrade_and_go_back(release: &str, level: u64) {
    let older = older_program();
    let today = launch::program();
    let mut cluster = unpack_cluster(release, SETTINGS);
    (0..3).for_each(|node| cluster.node(node).set_program(&older));
    cluster.start_all();
    make_leader(&cluster, 0);

    let mut promises = Vec::new();
    switch_under_load(&mut cluster, 2, &today, &mut promises);
    assert_eq!(level_of(&cluster, 2), level.max(4), "only a leader of today raises the level to 5");
    switch_under_load(&mut cluster, 1, &today, &mut promises);
    switch_under_load(&mut cluster, 0, &today, &mut promises);

    for (name, program) in [("today", &today), ("older", &older)] {
        // A leader that restarts passes the leadership on, so each program leads.
        for node in 0..3 {
            switch_under_load(&mut cluster, node, program, &mut promises);
            assert_eq!(level_of(&cluster, node), 5);
            assert_all_there(&mut cluster.client(node), &promises);
        }
        assert_deleted_values_kept(&cluster, level >= 3);
        start(&cluster, program, name, 0, "keva lock pool --slots 2 -- true").finish(&cluster);
    }
}

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn a_cluster_of_level_1_is_upgraded_under_load_and_goes_back() {
    upgrade_and_go_back("c0db91e", 1);
}

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn a_cluster_of_level_4_is_upgraded_under_load_and_goes_back() {
    upgrade_and_go_back("bd80092", 4);
}

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn a_cluster_of_level_5_is_upgraded_under_load_and_goes_back() {
    upgrade_and_go_back("93f56a7", 5);
}

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn at_level_4_a_command_that_needs_level_5_writes_nothing_and_names_the_step() {
    let script = r#"
    refused() { if keva "$@" 2> said; then exit 1; fi; grep 'nothing was changed.*run keva upgrade' said; }
    mkdir in
    printf new > in/name
    before=$(keva get --prefix app/)
    refused push in app/ --delete
    refused rename app/ shop/
    refused put app/name new --keep-ttl
    expect "$before" "$(keva get --prefix app/)"

    keva token --secret-file ../keva.secret root root.access
    if keva upgrade --access-file root.access 2> said; then exit 1; fi
    grep 'not all members are known to support format level 6' said
    keva push in app/ --delete
    expect app/name "$(keva keys app/)"
    "#;
    let mut cluster = unpack_cluster("bd80092", SETTINGS);
    (0..3).for_each(|node| cluster.node(node).set_program(&older_program()));
    cluster.start_all();
    start(&cluster, &launch::program(), "level-4", 0, script).finish(&cluster);
}
