//! Decides whether a host is proved to go on with a service after the loss of another host. Only such hosts count for
//! `survives`. Each other one gets a remark with the reason.
//!
//! A proof holds for one command line, user and `/etc/machine-id`. It does not cover the program's file, so a
//! replaced program goes unnoticed.

use std::collections::BTreeSet;

use crate::common::services::facts::{Kind, Record, Report};
use crate::common::services::folder::{Cluster, Folder};
use crate::common::services::overview::{HostState, Verdict};
use crate::common::services::ranks::Rank;

/// Adds the remarks, and returns the number of hosts that count.
pub(super) fn count_able_hosts(verdict: &mut Verdict, folder: &Folder<'_>, cluster: &dyn Cluster) -> usize {
    let mut names = BTreeSet::new();
    for shown in &mut verdict.hosts {
        if !matches!(shown.state, HostState::Active | HostState::Ready | HostState::Idle) {
            continue;
        }
        let host = &folder.hosts[shown.name.as_str()];
        let mut doubts = Vec::new();
        // Without a node to spare, as in a cluster of one, knowing more nodes would not help.
        if cluster.tolerates_failure() && depends_on_other_host(&shown.name, folder) {
            doubts.push(String::from("knows only one node"));
        }
        doubts.extend(doubt_of_caller(&host.record).map(String::from));
        if shown.state == HostState::Ready
            && let Some(process) = host.processes.first()
        {
            doubts.extend(doubts_of_standby(&verdict.name, &shown.name, &host.record, &process.report));
        }

        let differs = folder.has_other_addresses(&shown.name);
        if doubts.is_empty() && !differs && shown.rank != Rank::Drained {
            names.insert(shown.name.clone());
        }
        for doubt in doubts {
            shown.add_remark(&doubt);
        }
    }
    names.len()
}

fn doubt_of_caller(record: &Record) -> Option<&'static str> {
    if !record.job.as_ref()?.was_called() {
        return Some("unproved until its first call");
    }
    if record.last_end.as_ref()?.disproves_host(Kind::Once) {
        return Some("unproved until its next run");
    }
    None
}

fn doubts_of_standby(service: &str, name: &str, record: &Record, report: &Report) -> Vec<String> {
    let mut doubts = Vec::new();
    if report.setup.has_unfenced_mount {
        doubts.push(String::from("no reservation, so a takeover would need you: see keva help groups"));
    }
    if report.kind == Kind::Lock && record.active_at.is_none() {
        if report.candidacy.has_program {
            doubts.push(format!("unproved; to prove it, run keva service move {service} {name}"));
        } else if report.lock.as_ref().is_some_and(|lock| lock.has_slots) {
            doubts.push(String::from("unproved until its first run"));
        }
    }
    doubts
}

/// Whether the loss of another host would cut this one off from the cluster. A node that two hosts take for their own
/// is on at most one of them, as behind a tunnel.
fn depends_on_other_host(name: &str, folder: &Folder<'_>) -> bool {
    let Some(own) = folder.hosts[name].record.only_node else { return false };
    let nodes = folder.hosts.values().filter_map(|host| host.record.only_node);
    !own.is_local || nodes.filter(|node| *node == own).count() > 1
}
