//! Reads the keys of the services, and applies the rules that hold for every kind of service.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::services::facts::Kind;
use crate::common::services::folder::{Cluster, Defect, Folder};
use crate::common::services::keys::{FOLDER, KEYS_MAX, folder_of, is_name, split_key};
use crate::common::services::overview::{Overview, ServiceState, Verdict};
use crate::common::services::text::quoted;
use crate::common::services::{daemons, differences, jobs, takeover};

/// Judges the services with these valid names, or all if there are no names.
#[must_use]
pub fn judge(cluster: &dyn Cluster, names: &BTreeSet<String>) -> Overview {
    let mut services = Vec::new();
    for (name, mut folder) in read_folders(cluster, names) {
        if folder.is_empty() && !names.contains(&name) {
            continue;
        }
        folder.account_for_dead_processes();
        services.push(judge_service(name, &folder, cluster));
    }
    let ok = !services.is_empty() && services.iter().all(|service| service.state >= ServiceState::Ok);
    Overview { ok, services }
}

fn read_folders<'a>(cluster: &'a dyn Cluster, names: &BTreeSet<String>) -> BTreeMap<String, Folder<'a>> {
    let mut folders = BTreeMap::new();
    let mut prefixes = Vec::new();
    for name in names {
        folders.insert(name.clone(), Folder::default());
        prefixes.push(folder_of(name));
    }
    if names.is_empty() {
        prefixes.push(FOLDER.to_owned());
    }

    let mut keys_left = KEYS_MAX;
    for prefix in prefixes {
        for key in cluster.keys(&prefix, keys_left + 1) {
            let (service, name) = split_key(key.key).expect("the key has the prefix");
            let shown = if is_name(service) { service.to_owned() } else { quoted(service) };
            let folder = folders.entry(shown).or_default();
            let added =
                if keys_left == 0 { Err(Defect::BeyondLimit) } else { folder.add(name, &key, cluster) };
            if let Err(defect) = added {
                folder.defects.push((key.key, defect));
            }
            keys_left = keys_left.saturating_sub(1);
        }
    }
    folders
}

fn judge_service(name: String, folder: &Folder<'_>, cluster: &dyn Cluster) -> Verdict {
    let mut verdict = Verdict::new(name, folder.kind());
    check_evidence(&mut verdict, folder);
    match verdict.kind {
        Some(Kind::Once) => jobs::judge_job(&mut verdict, folder, cluster.now()),
        Some(_) => daemons::judge_daemon(&mut verdict, folder, cluster),
        None => {}
    }
    differences::compare_with_holder(&mut verdict, folder);
    differences::compare_job_keys(&mut verdict, folder);

    // Hosts are counted before the pings are added, because the name of a ping need not be a host. So a
    // service that has only pings never survives.
    let has_reserve = takeover::count_able_hosts(&mut verdict, folder, cluster) > 1;
    for ping in &folder.pings {
        jobs::judge_ping(&mut verdict, ping, cluster.now());
    }

    // Old or misdated reports would give false problems and harmful advice.
    if let Some(doubt) = why_reports_are_untrusted(folder, cluster) {
        verdict.problems.clear();
        verdict.add_problem(ServiceState::Unknown, None, doubt);
    }

    // A running job would not survive the loss of its host, because no other host repeats the run.
    let is_job_running = verdict.kind == Some(Kind::Once) && folder.processes().next().is_some();
    let works = verdict.state >= ServiceState::Degraded;
    verdict.survives = works && has_reserve && !is_job_running && cluster.tolerates_failure();
    verdict.problems.sort_by_key(|problem| problem.state);
    if let Some(pause) = &folder.pause {
        verdict.state = ServiceState::Paused;
        verdict.pause = Some(pause.clone());
    }
    verdict
}

/// Why this node can trust none of the service's reports.
fn why_reports_are_untrusted(folder: &Folder<'_>, cluster: &dyn Cluster) -> Option<String> {
    if cluster.refuses_writes() {
        return Some(String::from(
            "the cluster refuses writes, so reports may be missing or old; see keva status",
        ));
    }
    if !folder.is_job_ahead(cluster.now()) {
        return None;
    }
    let node = cluster.node_name();
    Some(format!(
        "reports are dated in the future by the clock of {node}; compare it with the other nodes' clocks"
    ))
}

fn check_evidence(verdict: &mut Verdict, folder: &Folder<'_>) {
    if folder.hosts.is_empty() && folder.pings.is_empty() && folder.defects.is_empty() {
        let text = format!(
            "no host has reported this service; check its name, --service, and the right to write {}",
            folder_of(&verdict.name)
        );
        verdict.add_problem(ServiceState::Unknown, None, text);
    }
    for (key, defect) in &folder.defects {
        verdict.add_problem(ServiceState::Unknown, None, describe_defect(key, *defect));
    }

    let has_other_kind = folder.processes().any(|process| Some(process.report.kind) != verdict.kind);
    let locks = folder.processes().filter_map(|process| process.report.lock.as_ref());
    let lock_names: BTreeSet<_> = locks.map(|lock| (&lock.name, lock.has_slots)).collect();
    if has_other_kind || lock_names.len() > 1 {
        let text = "the hosts use different commands or locks; compare their units";
        verdict.add_problem(ServiceState::Unknown, None, text);
    }
}

fn describe_defect(key: &str, defect: Defect) -> String {
    let key = quoted(key);
    match defect {
        Defect::Unreadable => {
            format!(
                "the key {key} is not valid; delete it. A ping is {FOLDER}NAME/JOB, with a value such as 26h or 26h 1, \
                 and the value of a pause is a time such as 2h"
            )
        }
        Defect::BeyondLimit => {
            format!(
                "the keys from {key} on were not read, because there are more than {KEYS_MAX}; ask by name"
            )
        }
    }
}
