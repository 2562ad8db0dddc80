//! The three nodes of each release start with today's program, on the directories that they had when they were killed.
//!
//! `stored/RELEASE-cluster` has those directories, each with a backup, in the form of `stored.rs`. It also has the
//! cluster's secret, the access files, and the file of `keva env --cache`, as far as the release had them. The release
//! itself wrote each. The key `password` was deleted before the snapshot, and `pin` after it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use keva::common::limits::levels::LEVEL_MIN;

use crate::program::outcome;
use crate::releases::stored::{Sample, assert_same_keys, samples, state_hash};
use support::cluster::{Cluster, ClusterOptions};
use support::disks::{get, put};
use support::launch;

/// Each release, its format level, and the hash that 0.9.0 computes for the state of its directories.
const RELEASES: [(&str, u16, u64); 10] = [
    ("c0db91e", 1, 0xa14f_94bf_7eb5_343d),
    ("ecee644", 2, 0xe671_f9a9_b6e8_44b2),
    ("0d3dfb8", 3, 0x9fae_e53a_f9c7_e1be),
    ("ebea0d0", 4, 0x56c2_9c2d_4a01_295f),
    ("ae888d8", 4, 0x1243_8221_f5ea_30ea),
    ("1115469", 4, 0x1330_17d7_2cc8_51b6),
    ("995fbc9", 4, 0x8c01_0c19_03b9_365c),
    ("c7b09d3", 4, 0x5ba7_dcd1_f4a4_706a),
    ("bd80092", 4, 0x098f_25c8_74aa_d428),
    ("93f56a7", 5, 0x05f9_4872_16fe_0379),
];

/// Clients without a token may read all keys, and write none.
const READABLE: &str = "secret_file = 'keva.secret'\n[anonymous]\nread = ['']\n";

fn copy_private(release: &str, name: &str, directory: &Path) {
    let copy = directory.join(name);
    fs::copy(samples().join(format!("{release}-cluster/{name}")), &copy).expect("the release had this file");
    fs::set_permissions(copy, fs::Permissions::from_mode(0o600)).expect("it was just created");
}

fn sample_of(release: &str, node: usize) -> Sample {
    Sample::read(&format!("{release}-cluster/host{}", node + 1))
}

/// A cluster with the directories and the secret of a release. No node runs yet.
pub(crate) fn unpack_cluster(release: &str, settings: &str) -> Cluster {
    let mut cluster = Cluster::create(&ClusterOptions::new(3).settings(settings));
    copy_private(release, "keva.secret", cluster.directory());
    for node in 0..3 {
        let directory = cluster.directory().join(format!("old{node}"));
        sample_of(release, node).unpack(&directory);
        cluster.node(node).set_working_directory(&directory);
    }
    cluster
}

/// The level that a node has after a linearizable read.
pub(crate) fn level_of(cluster: &Cluster, node: usize) -> u64 {
    let mut client = cluster.client(node);
    get(&mut client, "/v1/storage/key/blob");
    get(&mut client, "/v1/cluster").json()["level"].as_u64().expect("a number")
}

/// Asserts that the history has the two values that the release has deleted, and one that is deleted now, or none.
pub(crate) fn assert_deleted_values_kept(cluster: &Cluster, are_kept: bool) {
    let mut client = cluster.client(0);
    assert_eq!(put(&mut client, "code", "deleted today").status, 200);
    assert_eq!(client.ask("DELETE", "/v1/storage/key/code", &[], b"").status, 200);

    for (key, value) in [
        ("password", "deleted before the snapshot"),
        ("pin", "deleted after the snapshot"),
        ("code", "deleted today"),
    ] {
        let target = format!("/v1/storage/keys?history&values&prefix={key}");
        let history = client.ask("GET", &target, &[("Accept", "application/json")], b"");
        assert_eq!(history.status, 200, "{history:?}");
        assert_eq!(history.text().contains(value), are_kept, "{value}: {}", history.text());
    }
}

#[test]
fn each_directory_gives_the_state_that_its_release_had() {
    for (release, _, hash) in RELEASES {
        for node in 0..3 {
            assert_eq!(state_hash(&sample_of(release, node)), hash, "{release}, host{}", node + 1);
        }
    }
}

#[test]
fn each_cluster_starts_in_place_and_raises_its_level() {
    for (release, level, _) in RELEASES {
        let mut cluster = unpack_cluster(release, "secret_file = 'keva.secret'\n[anonymous]\nwrite = ['']\n");
        cluster.start_all();
        for node in 0..3 {
            assert_eq!(level_of(&cluster, node), u64::from(LEVEL_MIN), "{release}");
            let backup = get(&mut cluster.client(node), "/v1/snapshot").text();
            assert_same_keys(&sample_of(release, node).saved, &backup);
        }
        assert_deleted_values_kept(&cluster, level >= 3);
    }
}

#[cfg(feature = "tls")]
#[test]
fn each_history_is_whole_after_an_upgrade_and_a_restart() {
    for (release, ..) in RELEASES.into_iter().filter(|(_, level, _)| *level >= 3) {
        let mut cluster = unpack_cluster(release, "secret_file = 'keva.secret'\n[anonymous]\nwrite = ['']\n");
        cluster.start_all();
        let history = |cluster: &Cluster| {
            let target = "/v1/storage/keys?history&values";
            cluster.client(1).ask("GET", target, &[("Accept", "application/json")], b"").json()["changes"]
                .take()
        };
        let before = history(&cluster);
        assert!(before.to_string().contains("deleted before the snapshot"), "{release}: {before}");

        copy_private(release, "root.access", cluster.directory());
        let endpoint = cluster.client_address(0).to_string();
        let words = ["upgrade", "--access-file", "root.access", "--endpoint", &endpoint, "--timeout", "4m"];
        launch::output_of(launch::keva().args(words).current_dir(cluster.directory()));
        support::disks::stop(&mut cluster, 1);
        cluster.start_node(1);
        assert_eq!(level_of(&cluster, 1), u64::from(keva::common::limits::levels::LEVEL), "{release}");
        assert_eq!(history(&cluster), before, "{release}");
    }
}

#[test]
fn each_backup_is_restored() {
    for (release, ..) in RELEASES {
        let saved = sample_of(release, 0).saved;
        let mut cluster = crate::node::secrets::create(&ClusterOptions::new(1).settings(READABLE));
        fs::write(cluster.directory().join("saved"), &saved).expect("there is space");
        let restore = ["restore", "--working-directory", "new", "--node-identity", "host1", "saved"];
        launch::output_of(launch::keva().args(restore).current_dir(cluster.directory()));

        let directory = cluster.directory().join("new");
        cluster.node(0).set_working_directory(&directory);
        cluster.start_node(0);
        assert_same_keys(&saved, &get(&mut cluster.client(0), "/v1/snapshot").text());
    }
}

#[cfg(feature = "tls")]
#[test]
fn each_access_file_has_its_rights() {
    for (release, level, _) in RELEASES {
        let mut cluster = unpack_cluster(release, READABLE);
        cluster.start_all();
        let put_with = |file: &str, key: &str| {
            copy_private(release, file, cluster.directory());
            let endpoint = cluster.client_address(0).to_string();
            let words = ["put", key, "v", "--access-file", file, "--endpoint", &endpoint, "--timeout", "4m"];
            outcome(launch::keva().args(words).current_dir(cluster.directory()))
        };

        assert_eq!(put_with("root.access", "other").0, 0, "{release}");
        if level >= keva::common::limits::levels::TOKENS_LEVEL {
            assert_eq!(put_with("web.access", "app/name").0, 0, "{release}");
            let (code, _, errors) = put_with("web.access", "other");
            assert!(code != 0 && errors.contains("may not write"), "{release}: {errors}");
        }
    }
}

#[test]
fn each_cache_starts_a_program_during_an_outage() {
    // The releases before level 4 had no cache.
    for (release, ..) in RELEASES.into_iter().filter(|(_, level, _)| *level >= 4) {
        let cluster = Cluster::create(&ClusterOptions::new(1));
        copy_private(release, "cache", cluster.directory());
        let mut command = launch::keva();
        command.current_dir(cluster.directory()).env("KEVA_ENDPOINT", cluster.client_address(0).to_string());
        command.args([
            "env",
            "app/",
            "--cache",
            "cache",
            "--timeout",
            "1ms",
            "--",
            "printenv",
            "NAME",
            "DB_URL",
        ]);

        let (code, output, errors) = outcome(&mut command);
        assert_eq!((code, output.as_str()), (0, "two\npostgres://db/größe\n"), "{release}: {errors}");
    }
}
