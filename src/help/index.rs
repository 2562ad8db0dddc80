//! The index of the manual: the words that users type, and the sections that answer them.
//!
//! A search of the text is not enough. Users have other words than the manual, and a common word such as "size"
//! is in many sections that are about something else.

use crate::help::find;
use crate::help::search::{Section, sections, stem, words};

/// A page, the heading of one of its sections, and the terms that lead there. A term with several meanings leads
/// to several sections.
const INDEX: &[(&str, &str, &str)] = &[
    // Start
    (
        "concepts",
        "Nodes and the majority",
        "majority, quorum, raft, consensus, replication, high availability, ha, odd, how many",
    ),
    (
        "concepts",
        "Keys and values",
        "key, value, prefix, folder, directory, namespace, consistency, consistent, linearizable, \
         guarantee",
    ),
    ("concepts", "Revisions and the history", "revision"),
    (
        "install",
        "Supported systems",
        "requirements, hardware, platform, os, linux, windows, mac, macos, arm, raspberry, pi",
    ),
    ("install", "Debian package", "apt, deb, package, download"),
    (
        "install",
        "Try it on one host",
        "test, local, localhost, development, dev, demo, try, sandbox, single, standalone",
    ),
    ("install", "Uninstall", "uninstall, purge"),
    ("install", "Manual pages and shell completions", "completion, autocomplete, tab, bash, zsh, fish, man"),
    ("tutorial", "Start three nodes", "start, quickstart, getting started, begin, example"),
    ("tutorial", "Read and write with curl", "curl"),
    // Use
    ("scripting", "Choose the nodes", "endpoint, connect, remote, client, url, server, failover"),
    (
        "scripting",
        "Read, write, list and delete keys",
        "get, put, set, read, write, store, save, list, ls, keys, delete, rm, prefix, recursive, \
         incr, increment, decrement, counter, file, binary, stdin, upload",
    ),
    ("scripting-details", "Copy or rename a key", "copy, cp, rename, move, mv"),
    (
        "scripting",
        "Let a key expire",
        "ttl, expire, expiry, expiration, lease, temporary, refresh, extend, keepalive",
    ),
    ("scripting", "Tell a missing key from an outage", "exists, missing, absent, not found"),
    (
        "scripting",
        "Write only if nothing has changed",
        "cas, compare, compare and swap, conditional, race, conflict, concurrent, overwrite, optimistic",
    ),
    ("scripting", "Change several keys in one transaction", "transaction, atomic, batch, multiple, bulk"),
    ("scripting", "Watch for changes", "notify, subscribe, trigger, hook, webhook, event, poll"),
    ("scripting-details", "JSON output", "json, jq, output, format"),
    ("scripting-details", "Nodes, retries and timeouts", "retry, retries, timeout, failover"),
    ("scripting-details", "Exit codes", "exit, exit code, return code, error"),
    ("scripting-details", "Wait for a key or a slot", "wait, block"),
    ("scripting-details", "List keys", "search, find, count"),
    ("apps", "Environment variables", "environment, variable, config, configuration, dotenv"),
    ("apps", "Configuration files", "config, configuration, template, confd, render, sync, file"),
    ("apps", "Reload a service when its files change", "reload"),
    ("apps", "Start during an outage", "cache, offline"),
    ("locks", "Run a command on one host at a time", "lock, mutex, exclusive, singleton"),
    ("locks", "If the holder of a lock crashes", "unlock, stuck, deadlock, crash"),
    ("locks", "Let a few commands run at a time", "semaphore"),
    ("locks", "Run a cron job on only one host", "lock, cron, crontab, schedule, job"),
    ("locks", "Register a running service", "discovery, registry, register, service"),
    ("history", "See who changed a key", "audit, who, blame, diff, previous, old, version"),
    ("history", "Undo a change", "undelete, recover, revert, rollback, mistake, accident, deleted"),
    ("history", "Erase a leaked password", "erase, forget, password, leak, purge"),
    ("import", "Import from a .env file, etcd or Consul", "etcd, consul, migrate, migration, dotenv, bulk"),
    ("import", "Export keys", "export, dump"),
    ("console", "The console", "web, ui, web ui, gui, browser, dashboard, login, interface"),
    // Operate
    ("cluster", "Ports and the firewall", "port, firewall, network"),
    ("cluster", "Start one node", "single, standalone"),
    ("cluster", "Start three nodes", "start, setup, bootstrap, deploy, production"),
    ("cluster", "Run it as a systemd service", "boot, autostart, startup, daemon, systemd, service, unit"),
    ("cluster", "Where the data is", "data, directory, storage, path, location, persistence"),
    ("cluster", "Add hosts", "add, join, grow, scale, expand, node, host, member"),
    (
        "cluster",
        "Replace a host",
        "replace, dead, broken, reinstall, rebuild, rejoin, sd card, node, host, member",
    ),
    ("cluster", "Remove a host", "remove, retire, decommission, shrink, leave, node, host, member"),
    ("cluster", "Restart or reboot hosts", "restart, reboot, maintenance, drain, patch"),
    (
        "access",
        "Give an application a token",
        "auth, authentication, authorization, acl, permission, rights, role, rbac, user, read-only, \
         restrict, credentials, tokens, token",
    ),
    ("access", "Create the access file for root", "admin, root"),
    ("access", "List and revoke tokens", "revoke"),
    (
        "access",
        "If a token is lost or stolen",
        "lost, stolen, leak, compromised, forgot, password, admin, root, rotate, reset",
    ),
    ("backup", "Make a backup", "backups, snapshot, dump"),
    ("backup", "Restore after the loss of all hosts", "disaster, lost"),
    ("monitoring", "Check the cluster", "health, healthy, state, health check, status, leader, alive"),
    ("monitoring", "Get mail when a node fails", "alert, alarm, mail, email, monitor, notification"),
    ("monitoring", "One URL for an uptime monitor", "uptime, probe, nagios"),
    ("monitoring", "Prometheus and Grafana", "prometheus, grafana, metrics, dashboard, scrape, statistics"),
    ("monitoring", "Logs and log levels", "log, logging, debug, verbose, journal"),
    ("rotation", "Rotate the secret", "rotate"),
    ("recovery", "Recover from a lost majority", "quorum, majority, disaster, lost"),
    ("containers", "Docker, Podman and Compose", "container, docker, podman, compose, image"),
    ("containers", "Kubernetes", "kubernetes, k8s, helm"),
    // Copy and adapt
    ("recipes", "9. Leader election for scripts", "election, leader"),
    ("recipes", "10. Retry without writing twice", "retry, retries, idempotent, idempotency"),
    ("clients", "Clients for Python and Node.js", "library, sdk, python, javascript, client"),
    ("integrations", "Terraform and OpenTofu", "terraform, state, unlock"),
    // Look up
    ("troubleshooting", "A client cannot connect", "refused, unreachable, error"),
    ("troubleshooting", "A request is refused", "denied, forbidden, unauthorized, refused, error"),
    ("troubleshooting", "Requests are slow", "slow, latency, lag, tuning"),
    ("upgrade", "Upgrade", "update, version"),
    ("upgrade", "Go back to an earlier release", "downgrade, rollback"),
    ("api", "Write, read and delete", "http, rest"),
    ("api", "Stale reads", "stale"),
    ("api", "Proxies and load balancers", "proxy, load balancer, balancer, haproxy"),
    ("limits", "Maximum sizes and counts", "limit, size, max, maximum, large, big, capacity, quota, length"),
    ("limits", "Memory", "memory, ram, oom, sizing"),
    (
        "members",
        "When nodes fail",
        "fail, failure, down, outage, crash, power, power cut, blackout, partition, split, split brain, \
         durability, failover",
    ),
    ("members", "Kinds of members", "learner, observer, replica, voter, spare"),
    ("members", "Leader election", "election, heartbeat"),
    ("members", "Two servers and a tiebreaker", "two, witness, arbiter"),
    ("members", "Change the address of a host", "ip, address, dhcp, dns, move"),
    ("members", "Change a setting", "config, configuration, setting, toml"),
    ("members", "Stop a node", "stop, shutdown"),
    ("members", "Start from scratch", "reset, wipe, clear"),
    ("disks", "Disk space", "disk, space, compact, compaction, defrag, snapshot, storage"),
    ("disks", "Full disk", "full, disk"),
    ("disks", "Slow disk", "sd, sd card, wear, fsync"),
    ("disks", "Damaged file", "corrupt, corruption"),
    ("security", "Encryption", "encrypt, encryption, secrets, password, vault"),
    ("security", "TLS certificates for HTTPS", "tls, ssl, https, certificate, cert"),
    ("history-details", "What is kept", "retention"),
    ("figures", "The production set-up", "performance, speed, fast, throughput, benchmark"),
];

/// The sections that the index has for a term, or else for another form of it.
pub(crate) fn look_up(query: &str) -> Vec<Section> {
    // An option is not a subject: --wait is no question about waiting.
    if query.starts_with('-') {
        return Vec::new();
    }

    let wanted = words(query).concat();
    let found = sections_with(|term| term == wanted);
    if !found.is_empty() {
        return found;
    }
    sections_with(|term| stem(term) == stem(&wanted) || wanted.strip_suffix('s') == Some(term))
}

/// `is_wanted` gets each term without spaces and hyphens, so that "readonly" finds "read-only".
fn sections_with(is_wanted: impl Fn(&str) -> bool) -> Vec<Section> {
    let mut found = Vec::new();
    for (page, title, terms) in INDEX {
        if terms.split(", ").any(|term| is_wanted(&words(term).concat())) {
            found.extend(section(page, title));
        }
    }
    found
}

fn section(page: &str, title: &str) -> Option<Section> {
    sections(find(page)?).into_iter().find(|section| section.title() == title)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A longer list is no help.
    const MEANINGS_MAX: usize = 3;

    fn titles(query: &str) -> Vec<String> {
        look_up(query).iter().map(Section::title).collect()
    }

    #[test]
    fn each_term_leads_to_its_section_and_to_few_others() {
        for (page, title, terms) in INDEX {
            assert!(section(page, title).is_some(), "{page} has no section {title}");
            for term in terms.split(", ") {
                assert!(find(term).is_none(), "the page {term} hides this term");
                assert!(titles(term).iter().any(|found| found == title), "{term}");
                assert!(titles(term).len() <= MEANINGS_MAX, "{term}");
            }
        }
    }

    #[test]
    fn a_term_is_found_in_any_form() {
        for query in ["read-only", "readonly", "Read only", "permissions"] {
            assert_eq!(titles(query), ["Give an application a token"], "{query}");
        }
        assert_eq!(titles("updating"), ["Upgrade"]);
        assert_eq!(titles("logs"), ["Logs and log levels"]);
        assert_eq!(titles("https"), ["TLS certificates for HTTPS"], "it is no plural of http");
        for query in ["--wait", "wait_time", "xylophone", ""] {
            assert!(titles(query).is_empty(), "{query}");
        }
    }
}
