//! Backups while keys are written, and while the node stops.

use std::sync::Arc;

use keva::http::status::Status;
use keva::replica::io::Ticket;
use keva::server::scans::Scans;
use keva::util::time::{LogicalTime, Millis};
use keva::watch::Outlets;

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
}

/// A piece of the backup may be empty because all keys in its range are newer than the backup.
#[test]
fn many_new_keys_in_a_row() {
    let (mut cluster, leader) = Cluster::with_leader(1, 1);
    cluster.write(leader, "a", "old");
    cluster.write(leader, "z", "old");
    let (mut backups, mut client) = (Scans::new(1), Client::default());
    backups.begin_backup(Ticket(1), cluster.replica_mut(leader), LogicalTime(0)).expect("it is the first");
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

/// This includes a backup that was requested but has not begun: it must not look complete.
#[test]
fn a_stopping_node_refuses_backups() {
    let (mut cluster, leader) = Cluster::with_leader(1, 2);
    let (mut backups, mut client) = (Scans::new(1), Client::default());
    backups.begin_backup(Ticket(1), cluster.replica_mut(leader), LogicalTime(0)).expect("it is the first");
    backups.abort(cluster.replica_mut(leader), &mut client);
    assert!(client.is_cut && !client.is_complete && !backups.has_work());
    let refusal = backups
        .begin_backup(Ticket(2), cluster.replica_mut(leader), LogicalTime(0))
        .expect_err("it is stopping");
    assert_eq!((refusal.status, refusal.code), (Status::SERVICE_UNAVAILABLE, "stopping"));
}
