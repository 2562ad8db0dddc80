//! `keva recover` makes a new cluster from one node's directory, atomically even under power cuts.

use std::collections::BTreeSet;

use keva::common::limits::levels::LEVEL;
use keva::common::limits::revisions::RECOVERY_LEAP;
use keva::common::util::rng::Rng;
use keva::common::util::time::LogicalTime;
use keva::node::kv::attribution::Attribution;
use keva::node::kv::command::Write;
use keva::node::kv::payload::Payload;
use keva::node::kv::session::WriteId;
use keva::node::kv::store::Store;
use keva::node::raft::entry::{Entry, EntryKind, encode_entry};
use keva::node::raft::members::{Configuration, configuration_entry};
use keva::node::raft::storage::{NodeStorage as _, Storage, StorageError};
use keva::node::raft::types::{ClusterId, EntryId, HardState, Incarnation, Index, NodeId, Term};
use keva::node::replica::recover::{RemainingData, last_write_time, look, read_state, recover};
use keva::node::storage::{LogStorage, open_single_node};
use keva::tools::stopped::Files;
use keva::tools::{EarlierCluster, SavedToken, StoppedNodes as _};

use crate::helpers::{cut_everywhere, leave_space};
use support::members::member;
use support::sim_disk::SimDisk;
use support::storage_fixture::{SimStorage, must_open};

const NEW: ClusterId = ClusterId(99);

/// A node of three that has two writes, of which one is known to be committed.
fn sample() -> (SimDisk, NodeId) {
    let disk = SimDisk::default();
    let mut storage = must_open(&disk, 1);
    let own = storage.node_id();
    let members = [own, NodeId(2), NodeId(3)].map(|id| member(id, 1_000)).to_vec();
    let put = |seq| {
        let command = support::commands::put(&format!("k{seq}"), "v");
        let id = WriteId { origin: own, incarnation: Incarnation(1), seq };
        let attribution = Attribution { writer: "writer".into(), time_s: 100 * seq };
        let write = Write { attribution: Some(attribution), ..command.into() };
        Payload { id, time: LogicalTime(5), write }.encode()
    };
    let entries = [
        (EntryKind::Configuration, Configuration::new(ClusterId(7), None, members).encode()),
        (EntryKind::Command, put(1)),
        (EntryKind::Command, put(2)),
    ];
    let state = HardState { term: Term(4), vote: Some(own), commit_index: Index(0) };
    storage.set_hard_state(state).unwrap();
    for (index, (kind, payload)) in (1..).zip(&entries) {
        let mut bytes = Vec::new();
        encode_entry(EntryId::new(Term(4), Index(index)), *kind, payload, &mut bytes);
        storage.append(Entry::decode(&bytes).unwrap()).unwrap();
    }
    storage.sync().unwrap();
    storage.set_hard_state(HardState { commit_index: Index(2), ..state }).unwrap();
    storage.sync().unwrap();
    drop(storage);
    (disk, own)
}

fn open(disk: &SimDisk) -> Result<SimStorage, StorageError> {
    LogStorage::open_without_repair(disk.directory(), Rng::new(3)).map(|(storage, _)| storage)
}

#[test]
fn the_last_write_has_its_time_in_the_log_and_in_a_snapshot() {
    let (disk, own) = sample();
    let mut storage = open(&disk).unwrap();
    assert_eq!(last_write_time(&storage, &Store::default()), Some(200));

    recover(&mut storage, own, NEW, Index(RECOVERY_LEAP)).unwrap();
    assert_eq!(storage.log_start().index, storage.last_index());
    assert_eq!(last_write_time(&storage, &read_state(&storage).unwrap()), Some(200));
    assert_eq!(last_write_time(&storage, &Store::default()), None);
}

#[test]
fn a_power_cut_leaves_one_cluster_or_the_other() {
    let (disk, own) = sample();
    let names =
        |remains: &RemainingData| remains.members.iter().map(|it| it.id).collect::<BTreeSet<NodeId>>();
    let members = look(&open(&disk).unwrap()).unwrap().members;
    let old = RemainingData { last: EntryId::new(Term(4), Index(3)), commit_index: Index(2), members };
    assert_eq!(names(&old), BTreeSet::from([own, NodeId(2), NodeId(3)]));
    let mut outcomes = [0, 0];
    cut_everywhere(
        &disk,
        |disk| {
            let mut storage = open(disk)?;
            recover(&mut storage, own, NEW, Index(RECOVERY_LEAP))?;
            storage.close()
        },
        |disk, done, what| {
            let found = look(&must_open(disk, 4)).unwrap();
            let is_new = found.last.index == Index(RECOVERY_LEAP);
            outcomes[usize::from(is_new)] += 1;
            assert!(is_new || done.is_none(), "{what}: it was said to be done");
            if is_new {
                assert_eq!(
                    (found.commit_index, names(&found)),
                    (found.last.index, BTreeSet::from([own])),
                    "{what}"
                );
                let storage = open(disk).unwrap();
                let members = configuration_entry(&storage, storage.last_index()).unwrap().unwrap();
                assert_eq!(Configuration::decode(members.payload()).unwrap().cluster, NEW, "{what}");
            } else {
                assert_eq!(found, old, "{what}");
            }
        },
    );
    assert!(outcomes[0] > 0 && outcomes[1] > 0, "{outcomes:?}");
}

/// A node remembers its removal over restarts, until its data is recovered as a new cluster.
#[test]
fn a_removal_is_remembered() {
    let (disk, own) = sample();
    let mut storage = must_open(&disk, 2);
    storage.set_removed(true).unwrap();
    drop(storage);
    disk.crash_losing_all();
    let mut storage = must_open(&disk, 3);
    assert!(storage.is_removed());
    recover(&mut storage, own, NEW, Index(RECOVERY_LEAP)).unwrap();
    assert!(!storage.is_removed());
}

/// It is a new cluster, and the level keeps nodes that do not know its tokens out of it.
#[test]
fn a_cluster_from_a_backup_has_the_newest_level() {
    for count in [0, 2] {
        let token = |number: u8| SavedToken {
            name: format!("token{number}"),
            sha256: format!("{number:064}"),
            read: Vec::new(),
            write: Vec::new(),
            quota: None,
            expires: None,
        };
        let tokens: Vec<SavedToken> = (0..count).map(token).collect();
        let directory = tempfile::tempdir().unwrap();
        let earlier = EarlierCluster { revision: 1, tokens, ..EarlierCluster::default() };
        Files.found(directory.path(), Some("host1"), &earlier, &mut std::iter::empty()).unwrap();

        let storage = open_single_node(directory.path()).unwrap();
        let entry = configuration_entry(&storage, storage.last_index()).unwrap().unwrap();
        assert_eq!(Configuration::decode(entry.payload()).unwrap().level, LEVEL, "{count} tokens");
    }
}

#[test]
fn a_node_that_is_no_member_recovers_nothing() {
    let (disk, _) = sample();
    let before = look(&open(&disk).unwrap()).unwrap();
    let error = recover(&mut open(&disk).unwrap(), NodeId(4), NEW, Index(RECOVERY_LEAP)).err();
    assert!(matches!(error, Some(StorageError::Refused(_))), "{error:?}");
    assert_eq!(look(&open(&disk).unwrap()).unwrap(), before);
}

#[test]
fn a_full_disk_leaves_the_old_cluster() {
    let (disk, own) = sample();
    let mut storage = open(&disk).unwrap();
    let before = look(&storage).unwrap();
    leave_space(&disk, 0);
    let error = recover(&mut storage, own, NEW, Index(RECOVERY_LEAP)).expect_err("nothing fits");
    assert!(error.to_string().contains("no space for a snapshot"), "{error}");

    drop(storage);
    leave_space(&disk, 1 << 30);
    assert_eq!(look(&open(&disk).unwrap()).unwrap(), before);
}
