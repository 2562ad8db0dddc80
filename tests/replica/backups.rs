//! Backups while keys are written, and while the node stops.

use std::sync::Arc;

use keva::common::util::time::{LogicalTime, Millis};
use keva::node::http::status::Status;
use keva::node::replica::io::{KeyRange, MemoryUse, ScanId, Ticket};
use keva::node::server::scans::Scans;
use keva::node::watch::Outlets;

use crate::cluster::Cluster;

/// A client that reads everything at once.
#[derive(Default)]
struct Client {
    pieces: Vec<Arc<[u8]>>,
    is_complete: bool,
    is_cut: bool,
}

impl Outlets for Client {
    fn unsent_bytes(&self, _id: Ticket) -> Option<usize> {
        Some(0)
    }

    fn send(&mut self, _now: Millis, _id: Ticket, piece: &Arc<[u8]>) {
        assert!(!piece.is_empty(), "an empty chunk is the last one");
        self.pieces.push(Arc::clone(piece));
    }

    fn close(&mut self, _id: Ticket) {
        self.is_cut = true;
    }

    fn end(&mut self, _now: Millis, _id: Ticket) {
        self.is_complete = true;
    }

    fn spare_bytes(&self) -> usize {
        usize::MAX
    }
}

/// A piece of the backup may be empty because all keys in its range are newer than the backup.
#[test]
fn many_new_keys_in_a_row() {
    let (mut cluster, leader) = Cluster::with_leader(1, 1);
    cluster.write(leader, "a", "old");
    cluster.write(leader, "z", "old");
    let (mut backups, mut client) = (Scans::new(1), Client::default());
    backups
        .begin_backup(Ticket(1), cluster.replica_mut(leader), false, LogicalTime(0))
        .expect("it is the first");
    for number in 0..10 {
        cluster.write(leader, &format!("m{number}"), "new");
    }
    backups.drained(Ticket(1));
    while !client.is_complete {
        assert!(backups.has_work(), "no other event would advance the backup");
        let before = client.pieces.len();
        backups.advance(cluster.now, cluster.replica_mut(leader), &mut client);
        if client.pieces.len() > before {
            backups.drained(Ticket(1));
        }
    }
    let file = String::from_utf8(client.pieces.concat()).expect("it is text");
    let keys: Vec<&str> = file.lines().filter(|line| line.starts_with("{\"put\"")).collect();
    assert_eq!(keys, ["{\"put\":\"a\",\"value\":\"old\"}", "{\"put\":\"z\",\"value\":\"old\"}"]);
}

/// The scans' share is about 1 MiB here, and the process should stay below 64 MiB.
#[test]
fn only_a_backup_gets_more_than_its_share_and_only_while_the_process_has_room() {
    const MIB: u64 = 1 << 20;
    let memory =
        |process_bytes| MemoryUse { process_bytes, process_bytes_max: 78 * MIB, data_bytes_max: 4 * MIB };
    for (id, process_bytes, survives) in [
        (ScanId::Backup, 50 * MIB, true),
        (ScanId::Backup, 70 * MIB, false),
        (ScanId::Backup, 0, false),
        (ScanId::Listing(1), 50 * MIB, false),
    ] {
        let (mut cluster, leader) = Cluster::with_leader(1, 3);
        cluster.replica_mut(leader).set_memory_use(memory(40 * MIB));
        for letter in ["a", "b"] {
            cluster.replica_mut(leader).begin_scan(id, KeyRange::default());
            for number in 0..7 {
                cluster.write(leader, &number.to_string(), &letter.repeat(MIB as usize / 2));
            }
        }

        cluster.replica_mut(leader).set_memory_use(memory(process_bytes));
        let advanced = cluster.replica_mut(leader).advance_scan(id, 1, |_, _| 1);
        assert_eq!(advanced.is_some(), survives, "{id:?} {process_bytes}");
    }
}

/// This includes a backup that was requested but has not begun: it must not look complete.
#[test]
fn a_stopping_node_refuses_backups() {
    let (mut cluster, leader) = Cluster::with_leader(1, 2);
    let (mut backups, mut client) = (Scans::new(1), Client::default());
    backups
        .begin_backup(Ticket(1), cluster.replica_mut(leader), false, LogicalTime(0))
        .expect("it is the first");
    backups.abort(cluster.replica_mut(leader), &mut client);
    assert!(client.is_cut && !client.is_complete && !backups.has_work());
    let refusal = backups
        .begin_backup(Ticket(2), cluster.replica_mut(leader), false, LogicalTime(0))
        .expect_err("it is stopping");
    assert_eq!((refusal.status, refusal.code), (Status::SERVICE_UNAVAILABLE, "stopping"));
}
