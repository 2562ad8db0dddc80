//! When forgotten values leave the files of a node, and what that costs. The node is the only voter, on a simulated disk.

use keva::common::limits::{IDEMPOTENCY_MS_MIN, MAINTENANCE_PAUSE_MS, SNAPSHOT_CHUNK_BYTES};
use keva::common::util::time::Millis;
use keva::node::kv::command::{Command, Write};
use keva::node::raft::members::Member;
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::storage::{NodeStorage, Storage};
use keva::node::replica::io::{Outcome, Request, Ticket};
use keva::node::replica::replica::{Replica, ReplicaConfig};
use keva::node::replica::submission::Caller;

use crate::cluster::{ELECTION_TIMEOUT_MS, attributed, config_among, node};
use support::commands::{forget, op_get, put, when};
use support::members::voters;
use support::memory_storage::MemoryStorage;
use support::sim_disk::SimDisk;
use support::storage_fixture::{SMALL_SEGMENT_BYTES, SimStorage, must_open};

const SECRET: &str = "leaked-password";
const TURNS_PER_ROUND: usize = 8;

struct Host {
    disk: SimDisk,
    replica: Replica<SimStorage>,
    now: Millis,
    snapshot_log_bytes: u64,
    /// The messages that the node has sent, until a test takes them.
    sent: Vec<Envelope>,
}

impl Host {
    fn start(disk: SimDisk, snapshot_log_bytes: u64) -> Host {
        Host::start_beside(Vec::new(), disk, snapshot_log_bytes)
    }

    fn start_beside(others: Vec<Member>, disk: SimDisk, snapshot_log_bytes: u64) -> Host {
        let mut storage = must_open(&disk, disk.operations());
        storage.start_helper(std::sync::Arc::new(|| {})).expect("the disk is sound");
        let founders = voters(1, ELECTION_TIMEOUT_MS);
        let own = Member { process_id: storage.process_id(), ..founders.members()[0].clone() };
        let founders = founders.with_members([vec![own], others].concat());
        let config = ReplicaConfig { snapshot_log_bytes, ..config_among(node(1), founders) };
        let replica = Replica::new(config, storage, Millis(0)).expect("the disk is sound");
        let mut host = Host { disk, replica, now: Millis(0), snapshot_log_bytes, sent: Vec::new() };
        host.run_seconds(2);
        host
    }

    fn with_secret(snapshot_log_bytes: u64) -> Host {
        let mut host = Host::start(SimDisk::default(), snapshot_log_bytes);
        host.write(attributed(put("app/db", SECRET)));
        assert!(host.has_secret());
        host
    }

    fn cut_power(self) -> Host {
        let Host { disk, replica, snapshot_log_bytes, .. } = self;
        drop(replica);
        disk.crash_losing_all();
        Host::start(disk, snapshot_log_bytes)
    }

    /// Returns the outcome of the request that ended in this turn.
    fn turn(&mut self) -> Option<Outcome> {
        self.replica.handle_deadline(self.now).expect("the disk is sound");
        self.replica.drain_immediate(self.now, &mut self.sent).expect("the disk is sound");
        let mut output = self.replica.sync(self.now).expect("the disk is sound");
        self.sent.append(&mut output.messages);
        self.replica.prepare(1 << 20).expect("the disk is sound");
        while let Some((number, _)) = self.disk.waiting_work().pop() {
            self.disk.work(number);
        }
        output.replies.pop().map(|reply| reply.outcome)
    }

    fn run_seconds(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = self.now.after(MAINTENANCE_PAUSE_MS);
            self.replica.maintain().expect("the disk is sound");
            for _ in 0..TURNS_PER_ROUND {
                self.turn();
            }
        }
    }

    fn write(&mut self, write: Write) {
        self.replica.submit(
            Caller::default(),
            self.now,
            Ticket(1),
            Request::Write(write),
            self.now.after(1_000),
        );
        let outcome = (0..100).find_map(|_| self.turn());
        assert!(matches!(outcome, Some(Outcome::Applied(_))), "{outcome:?}");
    }

    fn has_secret(&self) -> bool {
        !self.disk.files_with(SECRET.as_bytes()).is_empty()
    }

    fn snapshot_index(&self) -> u64 {
        self.replica.raft().storage().snapshot().unwrap_or_default().last.index.0
    }
}

#[test]
fn a_forgotten_value_leaves_within_a_minute_and_no_turn_waits() {
    let mut host = Host::with_secret(u64::MAX);
    let waits = host.disk.waits();
    // The second one comes at every moment of the erasure of the first, and of the pause after it.
    for seconds_between in 0..30 {
        host.write(attributed(forget("other")));
        host.run_seconds(seconds_between);
        host.write(attributed(put("app/db", SECRET)));
        host.write(attributed(forget("app/db")));
        host.run_seconds(60);
        assert!(!host.has_secret(), "{seconds_between} s after another one");
    }
    assert_eq!(host.disk.waits(), waits);

    let written = host.disk.bytes_written();
    host.run_seconds(600);
    assert_eq!(host.disk.bytes_written(), written, "an idle node writes nothing");
    assert!(!host.replica.raft().storage().is_erasure_due());
}

#[test]
fn a_peer_that_has_died_amid_a_snapshot_delays_no_erasure() {
    let reader =
        Member { votes: false, may_vote: false, ..voters(2, ELECTION_TIMEOUT_MS).members()[1].clone() };
    let mut host = Host::start_beside(vec![reader.clone()], SimDisk::default(), u64::MAX);
    host.write(attributed(put("app/db", SECRET)));
    for number in 0..2 * SNAPSHOT_CHUNK_BYTES / 1_000 {
        host.write(attributed(put(&format!("key{number}"), &"v".repeat(1_000))));
    }
    // This erasure replaces the log with a snapshot.
    host.write(attributed(forget("key0")));
    host.run_seconds(60);

    let config = config_among(reader.id, host.replica.raft().configuration().clone());
    let mut peer = Replica::new(config, MemoryStorage::default(), host.now).expect("memory works");
    host.replica.handle_peer_connected(host.now, reader.id, reader.process_id);
    for _ in 0..ELECTION_TIMEOUT_MS {
        host.now = host.now.after(1);
        host.turn();
        for envelope in host.sent.drain(..) {
            if !matches!(envelope.message, Message::InstallSnapshot { offset: 1.., .. }) {
                peer.handle_envelope(host.now, envelope).expect("memory works");
            }
        }
        let mut answers = peer.sync(host.now).expect("memory works").messages;
        peer.drain_immediate(host.now, &mut answers).expect("memory works");
        for envelope in answers {
            host.replica.handle_envelope(host.now, envelope).expect("the disk is sound");
        }
    }
    assert!(host.replica.raft().is_sending_snapshot(), "the peer has its first chunk");

    host.write(attributed(forget("app/db")));
    host.run_seconds(60);
    assert!(!host.has_secret());
}

/// The next process does not apply the entry again, because a snapshot covers it.
#[test]
fn a_power_cut_does_not_end_an_erasure() {
    let mut host = Host::with_secret(1);
    host.write(attributed(forget("app/db")));
    let forgotten = host.replica.store().applied_index().0;
    while host.snapshot_index() < forgotten {
        host.write(attributed(put("other", "1")));
    }

    assert!(host.has_secret());
    host.snapshot_log_bytes = u64::MAX;
    let mut host = host.cut_power();
    host.run_seconds(60);
    assert!(!host.has_secret());
}

#[test]
fn stored_outcomes_lose_the_value_at_once() {
    let mut host = Host::with_secret(u64::MAX);
    let read = attributed(when(vec![], vec![op_get("app/db")]));
    host.write(Write { idempotency_key: Some("once".into()), ..read });
    host.write(attributed(Command::ForgetPrefix { prefix: "app/".into() }));
    host.run_seconds(60);
    assert!(!host.has_secret());

    let mut host = host.cut_power();
    host.run_seconds(IDEMPOTENCY_MS_MIN / 1_000 + 1);
    host.write(attributed(put("other", "1")));
    host.run_seconds(60);
    assert_eq!(host.disk.files_with(b"once"), [""; 0], "the checksum of a write leaves with its outcome");
}

#[test]
fn without_space_an_erasure_waits_and_writes_go_on() {
    let mut host = Host::with_secret(u64::MAX);
    host.disk.update_faults(|faults| faults.free_bytes = Some(0));
    host.write(attributed(forget("app/db")));
    host.run_seconds(100);
    assert!(host.has_secret() && !host.replica.raft().storage().is_full());
    host.write(attributed(put("other", "1")));

    // There is space for a snapshot, but not for a segment.
    host.disk.update_faults(|faults| faults.free_bytes = Some(SMALL_SEGMENT_BYTES - 1));
    for _ in 0..10 {
        host.write(attributed(put("other", "1")));
        host.run_seconds(3);
    }
    assert_eq!(host.snapshot_index(), 0, "it would be in vain while entries arrive");
    host.run_seconds(10);
    assert!(!host.has_secret());
}

/// The budget for much data has its test beside the code.
#[test]
fn many_forgets_share_an_erasure() {
    let mut host = Host::with_secret(u64::MAX);
    let mut snapshots = 0;
    for _ in 0..500 {
        let before = host.snapshot_index();
        host.write(attributed(forget("app/db")));
        host.run_seconds(1);
        if host.snapshot_index() > before {
            snapshots += 1;
        }
    }
    assert_eq!(snapshots, 20);
}

/// An erasure keeps the log files that begin after its last entry.
#[test]
fn a_shared_erasure_reaches_a_forget_in_a_later_log_file() {
    let mut host = Host::start(SimDisk::default(), u64::MAX);
    // The next two forgets come during the pause after this erasure.
    host.write(attributed(forget("other")));
    host.run_seconds(8);
    let erased = host.snapshot_index();
    assert!(erased > 0);

    host.write(attributed(forget("other")));
    let filler = "x".repeat(SMALL_SEGMENT_BYTES / 2);
    for _ in 0..10 {
        host.write(attributed(put("filler", &filler)));
        host.run_seconds(1);
    }
    host.write(attributed(put("app/db", SECRET)));
    host.write(attributed(forget("app/db")));
    assert!(host.has_secret());
    assert_eq!(host.snapshot_index(), erased, "both forgets still wait");

    host.run_seconds(60);
    assert!(!host.has_secret());
}
