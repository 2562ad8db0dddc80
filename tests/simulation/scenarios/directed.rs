//! Situations of the corpus that seeds reach too rarely. These tests set them up directly, on the simulated disk and
//! network. `checks/allowances` does the same for bugs of the checks.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use fastrand::Rng;
use keva::common::secrets::Keyring;
use keva::common::util::time::Millis;
use keva::node::peer::Peers;
use keva::node::peer::greeting::Identity;
use keva::node::raft::members::Member;
use keva::node::raft::storage::Storage as _;
use keva::node::raft::types::{EntryId, Index, NodeId, RoleName, Term};
use keva::node::storage::{Directory as _, DiskChange};

use crate::cluster::network::{Network, Status};
use crate::cluster::sockets::HostNetwork;
use crate::runner::plan::{Overrides, Plan};
use crate::runner::suite::{NamedTest, named};
use crate::scenarios::incidents::a_clone_of_a_restarted_node_stops;
use support::lone_node::LoneNode;
use support::members::member;
use support::raft_cluster::disks::disk_of_terms;
use support::sim_disk::{Faults, SimDisk};
use support::sim_region::SimDirectory;
use support::storage_fixture::{append_synced, must_open, open, set_term, take_snapshot};

pub(crate) const TESTS: &[NamedTest] = named![
    an_overtaken_candidate_asks_for_no_votes,
    almost_empty_files_fill_the_margin,
    an_interrupted_install_ends_on_a_full_disk,
    forgetting_a_member_closes_links_to_contacts,
    a_disk_with_waiting_work_is_freed,
    a_clone_of_a_restarted_node_stops,
];

/// A run may end while a disk has work. If that disk stayed in memory, thousands of seeds would need gigabytes.
fn a_disk_with_waiting_work_is_freed() {
    let bytes = Arc::new(vec![1]);
    {
        let mut directory = SimDisk::default().directory();
        let file = directory.create("file", 1).expect("the disk has space");
        let mut helper = directory.helper(Arc::new(|| {})).expect("the helper starts");
        helper.begin(vec![DiskChange::Write(SimDirectory::writer(&file), 0, Arc::clone(&bytes))]);
    }
    assert_eq!(Arc::strong_count(&bytes), 1);
}

fn an_overtaken_candidate_asks_for_no_votes() {
    let mut node = LoneNode::new(3, disk_of_terms(&[1, 1]));
    node.pre_campaign();
    node.turn();
    node.step("n3@1 -> n1 PreVoteResponse term=2 granted");
    assert_eq!(node.raft.role(), RoleName::Candidate);

    node.step("n2@2 -> n1 AppendEntries prev=1@1 [2@2] commit=0");
    let sent = node.turn();
    assert_eq!(node.raft.storage().term(Index(2)), Some(Term(2)));
    assert!(sent.iter().all(|message| !message.contains("RequestVote")), "{sent:?}");
}

fn almost_empty_files_fill_the_margin() {
    let disk = SimDisk::default();
    let segments = || disk.names().iter().filter(|name| name.starts_with("seg-")).count();
    let mut storage = must_open(&disk, 1);
    for term in 1..=10 {
        set_term(&mut storage, term);
        append_synced(&mut storage, term, &[b"kept", b"truncated"]);
        storage.truncate_suffix(Index(term)).expect("the disk works");
    }
    append_synced(&mut storage, 10, &[b"last"]);
    assert_eq!(segments(), 11);

    take_snapshot(&mut storage, EntryId::new(Term(10), Index(11)), b"state", false).expect("the disk works");
    assert_eq!(segments(), 2, "one file is larger than the margin");
}

fn an_interrupted_install_ends_on_a_full_disk() {
    let mut finished_at_start = 0;
    for operations in 0.. {
        let disk = SimDisk::default();
        let mut storage = must_open(&disk, 1);
        set_term(&mut storage, 1);
        disk.set_faults(Faults { crash_at: Some(disk.operations() + operations), ..Faults::default() });
        let result = take_snapshot(&mut storage, EntryId::new(Term(1), Index(9)), b"state", true);
        if !disk.is_dead() {
            result.expect("the disk works");
            break;
        }

        for seed in 0..32 {
            let disk = disk.fork();
            let mut rng = Rng::with_seed(seed);
            disk.crash(&mut |outcomes| rng.usize(..outcomes));
            disk.set_faults(Faults { free_bytes: Some(0), ..Faults::default() });
            let (_, report) =
                open(&disk, 2).unwrap_or_else(|error| panic!("operation {operations}, seed {seed}: {error}"));
            finished_at_start += u32::from(report.started_over.is_some());
        }
    }
    assert!(finished_at_start > 0, "no crash came between the snapshot and its log");
}

/// An earlier process of the member could still answer on such a link.
fn forgetting_a_member_closes_links_to_contacts() {
    let plan = Plan::new(1, &Overrides { nodes: Some(2), ..Overrides::default() });
    let network = Rc::new(RefCell::new(Network::new(&plan)));
    let own = member(NodeId(1), 1000);
    let other = Member { address: network.borrow().address_of(1).to_string(), ..member(NodeId(2), 1000) };
    let contact = Member { id: NodeId(3), name: "somewhere:1".into(), ..other.clone() };
    let identity = Identity {
        own: own.clone(),
        membership: None,
        cluster_name: None,
        digest: 0,
        claim: None,
        has_lost_data: false,
        secrets: Keyring::default(),
    };
    let host = HostNetwork { network: Rc::clone(&network), host: 0 };
    let mut peers = Peers::new(identity, &[contact], Box::new(host), 50, 1);
    let now = Millis(0);
    peers.handle_deadline(now);
    let link_to_contact = 0;

    peers.set_members(now, &[own.clone(), other]);
    peers.handle_deadline(now);
    peers.set_members(now, &[own]);
    assert_eq!(network.borrow().status(link_to_contact), Status::Connecting);
    peers.handle_deadline(now);
    assert_eq!(network.borrow().status(link_to_contact), Status::Closed);
}
