//! Real nodes on disks that are damaged, rolled back or emptied. No acknowledged write is lost, and the log or the
//! status tells the operator. The simulator covers the variants.

use std::time::{Duration, Instant};

use crate::program::save_directory;
use support::caller::Caller;
use support::cluster::{Cluster, ClusterOptions, report, wait_for, wait_until};
use support::disks::{
    SMALL_FILES, check, copy_directory, empty_directory, file_names, flip_bit, get, put, stop, wait_said,
    write_some,
};
use support::workload::assert_all_there;

/// The other nodes detect the old copy. The node logs why it starts from scratch, and gets its data and its vote back.
#[test]
fn an_old_copy_of_a_disk_is_detected() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("0.5").settings(SMALL_FILES));
    let leader = cluster.leader();
    let victim = cluster.others(leader)[0];
    let mut kept = Vec::new();
    write_some(&mut cluster.client(victim), "old", 20, &mut kept);
    let roll_back = save_directory(&mut cluster, victim);
    write_some(&mut cluster.client(victim), "new", 20, &mut kept);
    stop(&mut cluster, victim);
    let offsets = [0, 1, 2].map(|node| cluster.node(node).log_length());
    roll_back();
    cluster.start_node(victim);
    // The node that connects first reports it. The other one may meet only the repaired node.
    let others = cluster.others(victim);
    wait_until("another node to notice", || {
        let has_noticed = |node: &usize| {
            let said = cluster.node(*node).log_since(offsets[*node]);
            said.lines().any(|line| line.contains("ERROR") && line.contains("went back in time"))
        };
        others.iter().any(has_noticed)
    });
    let own_offset = offsets[victim];
    wait_said(&mut cluster, victim, own_offset, &["ERROR", "an older copy of the working directory"]);
    assert_all_there(&mut cluster.client(victim), &kept);
    wait_said(&mut cluster, victim, own_offset, &["this node is now a voter"]);
}

// Damage to durable entries is found at the start, logged with file and offset, and repaired from the other nodes.
#[test]
fn a_damaged_log_is_repaired() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("0.5"));
    let mut kept = Vec::new();
    write_some(&mut cluster.client(0), "before", 50, &mut kept);
    let needle = "a-needle-in-the-log".repeat(20);
    assert_eq!(put(&mut cluster.client(0), "needle", &needle).status, 200);
    write_some(&mut cluster.client(0), "after", 50, &mut kept);
    for node in 0..3 {
        assert_all_there(&mut cluster.client(node), &kept[..1]);
    }
    for node in 0..3 {
        stop(&mut cluster, node);
    }
    let directory = cluster.node(0).working_directory().to_owned();
    let (code, text) = check(&directory);
    assert_eq!(code, Some(0), "{text}");
    let (file, position) = flip_bit(&directory, &needle);
    let (code, text) = check(&directory);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains(&file), "{text}");

    // The node waits for the others, because it cannot know which votes and entries it has lost.
    let offset = cluster.node(0).log_length();
    cluster.node(0).start();
    let said = wait_said(&mut cluster, 0, offset, &["ERROR", &file, "is damaged at byte"]);
    report(&format!("damage at byte {position}: {said}"));
    let offset_said = said.split("is damaged at byte ").nth(1).and_then(|rest| rest.split(':').next());
    let record: usize = offset_said.and_then(|text| text.parse().ok()).expect("an offset in the file");
    assert!(record <= position && position - record < 4096, "the record that holds byte {position}: {said}");
    for part in ["set aside", "the other nodes"] {
        assert!(said.contains(part), "{said}");
    }
    let names = file_names(&directory);
    let is_kept = |name: &String| name.starts_with("damaged-") && name.ends_with(&file);
    assert!(names.iter().any(is_kept), "{names:?}");
    let mut client = cluster.client(0).with_timeout(Duration::from_secs(5));
    wait_for("the node to say what it waits for", || {
        let answer = client.request("GET", "/readyz?verbose&timeout=100ms", &[], b"").ok()?;
        (answer.status == 503 && answer.text().contains("waits for the other nodes")).then_some(())
    });
    let stale = get(&mut client, "/v1/storage/key/before/0?consistency=stale");
    assert_eq!(
        stale.status,
        503,
        "it has nothing, and must not say that the key is missing: {}",
        stale.text()
    );

    for node in 1..3 {
        cluster.node(node).start();
    }
    cluster.wait_all_ready();
    for node in 0..3 {
        assert_all_there(&mut cluster.client(node), &kept);
    }
    assert_eq!(get(&mut cluster.client(0), "/v1/storage/key/needle").text(), needle);
    stop(&mut cluster, 0);
    let (code, text) = check(&directory);
    assert_eq!(code, Some(0), "{text}");
}

// A single node has no source for a repair, so it refuses to start and changes nothing.
#[test]
fn a_damaged_log_without_other_nodes_is_refused() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(1).wait_time("0.5"));
    let mut kept = Vec::new();
    write_some(&mut cluster.client(0), "before", 10, &mut kept);
    let needle = "a-needle-in-the-log".repeat(20);
    assert_eq!(put(&mut cluster.client(0), "needle", &needle).status, 200);
    write_some(&mut cluster.client(0), "after", 10, &mut kept);
    stop(&mut cluster, 0);
    let directory = cluster.node(0).working_directory().to_owned();
    let (file, _) = flip_bit(&directory, &needle);
    let before = file_names(&directory).len();
    let offset = cluster.node(0).log_length();
    cluster.node(0).start();
    let status = cluster.node(0).wait_exit();
    assert_eq!(status.code(), Some(2), "{status}");
    let said = cluster.node(0).log_since(offset);
    let last = said.lines().last().expect("it says why");
    assert!(last.contains(&file) && last.contains("is damaged at byte"), "{said}");
    assert_eq!(file_names(&directory).len(), before, "nothing was moved");
}

pub(crate) fn await_status(cluster: &Cluster, node: usize, part: &str) {
    wait_until("the node to listen", || std::net::TcpStream::connect(cluster.client_address(node)).is_ok());
    wait_until(part, || get(&mut cluster.client(node), "/v1/cluster").text().contains(part));
}

#[test]
fn nodes_without_files_say_so_and_serve_a_backup() {
    let mut cluster = Cluster::start(3);
    let caller = Caller::new(&cluster, "operator");
    let mut kept = Vec::new();
    for victim in 0..3 {
        if victim < 2 {
            write_some(&mut cluster.client(2), &format!("before{victim}"), 5, &mut kept);
        }
        cluster.node(victim).delete_files();
        for node in 0..3 {
            await_status(&cluster, node, &format!("files of host{} were deleted", victim + 1));
        }
        assert_eq!(get(&mut cluster.client(2), "/readyz?strict").status, 503);
    }
    assert_eq!(put(&mut cluster.client(0), "new", "value").status, 507);

    let (code, backup, errors) = caller.start(&["backup", "-"]).end();
    assert_eq!(code, Some(0), "{errors}");
    assert!(kept.iter().all(|write| backup.contains(&write.key)), "{backup}");
    for node in 0..3 {
        stop(&mut cluster, node);
        cluster.start_node(node);
    }
    assert_all_there(&mut cluster.client(0), &kept);
}

#[test]
fn a_node_in_conflict_waits_for_its_operator() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("0.5"));
    let images = [0, 1].map(|node| cluster.directory().join(format!("image{node}")));
    for (node, image) in images.iter().enumerate() {
        let node = cluster.node(node);
        node.while_paused(|| copy_directory(node.working_directory(), image));
    }
    write_some(&mut cluster.client(2), "newer", 5, &mut Vec::new());
    stop(&mut cluster, 2);
    cluster.kill_at_once(&[0, 1]);
    for (node, image) in images.iter().enumerate() {
        cluster.node(node).set_working_directory(image);
        cluster.node(node).start();
    }
    cluster.wait_ready(0);
    write_some(&mut cluster.client(0), "other", 10, &mut Vec::new());

    for code in [2, 3, 3] {
        let offset = cluster.node(2).log_length();
        cluster.node(2).start();
        assert_eq!(cluster.node(2).wait_exit().code(), Some(code));
        let log = cluster.node(2).log_since(offset);
        assert!(log.contains("keva recover") && log.contains("empty this node's directory"), "{log}");
        assert_eq!(log.lines().last().map(|advice| advice.matches("keva backup").count()), Some(2), "{log}");
    }
    let directory = cluster.node(2).working_directory().to_string_lossy().into_owned();
    let caller = Caller::new(&cluster, "operator");
    caller.check(&["recover", "--working-directory", &directory], 2, "", "run keva backup");
    let (code, backup, errors) = caller.start(&["backup", "--working-directory", &directory, "-"]).end();
    assert!(code == Some(0) && backup.contains("newer"), "{errors}");

    empty_directory(directory.as_ref());
    cluster.start_node(2);
}

#[test]
fn a_running_node_without_data_is_not_called_down() {
    let mut cluster = Cluster::start(3);
    cluster.kill_at_once(&[0, 1]);
    empty_directory(cluster.node(0).working_directory());
    cluster.node(0).start();
    await_status(&cluster, 2, "host1 runs, but has lost its data");
    await_status(&cluster, 2, "host2 is down");
}

/// Followers exchange no messages.
#[test]
fn downtime_counts_from_the_loss_of_the_link() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let [survivor, victim] = cluster.others(leader)[..] else { unreachable!("there are two") };
    let mut client = cluster.client(survivor);
    wait_until("the followers have long been silent", || {
        get(&mut client, "/v1/cluster").json()["members"][victim]["last_contact_ms"].as_u64() > Some(3_000)
    });

    let killed_at = Instant::now();
    cluster.node(victim).kill();
    let seconds: u64 = wait_for("a downtime in seconds", || {
        let status = get(&mut client, "/v1/cluster").text();
        status.split_once("or cut off, for ")?.1.split_once(" second")?.0.parse().ok()
    });
    assert!(seconds <= killed_at.elapsed().as_secs() + 1, "down for {seconds} seconds");
}
