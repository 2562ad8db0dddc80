//! Asks the cluster, with the service's own token, whether the service can work. Nothing is written.

use crate::cli::failure::Failure;
use crate::cli::services::install::request::InstallRequest;
use crate::cli::services::install::wrapper::Wrapper;
use crate::cli::terminal::output::warn;
use crate::cli::terminal::table::{quoted, shell_word};
use crate::client::Client;
use crate::client::rollout::Rollout;
use crate::client::services::reported_name;
use crate::services::{Fact, Kind, Report, address_checksum, folder_of, host_of};
use crate::util::holder_name::is_same_host;

pub(super) fn check_cluster(request: &InstallRequest, client: &mut Client) -> Result<(), Failure> {
    check_write_rights(request, client)?;
    // The wait for the start needs a node that can answer this.
    client.call().services(&[request.name.to_string()])?;
    if matches!(request.wrapper.kind(), Kind::Pull | Kind::Env) {
        check_prefix(&request.wrapper, client)?;
    }
    check_other_hosts(request, client)
}

/// The wrapper's key as a prefix that ends with a slash.
fn key_folder(wrapper: &Wrapper) -> String {
    let key = wrapper.key();
    if key.ends_with('/') { key.to_owned() } else { format!("{key}/") }
}

/// The key or the prefix that `lock`, `hold` or `once` writes.
fn written_key(wrapper: &Wrapper) -> String {
    if wrapper.has("slots") || wrapper.has("every") { key_folder(wrapper) } else { wrapper.key().to_owned() }
}

fn check_write_rights(request: &InstallRequest, client: &mut Client) -> Result<(), Failure> {
    let InstallRequest { name, wrapper, .. } = request;
    let mut needed = vec![folder_of(name.as_str())];
    if matches!(wrapper.kind(), Kind::Lock | Kind::Hold | Kind::Once) {
        needed.push(written_key(wrapper));
    }
    if wrapper.has("rollout") {
        needed.push(Rollout::new(&key_folder(wrapper))?.folder());
    }

    let granted = client.call().writable_prefixes()?;
    needed.retain(|key| !granted.iter().any(|prefix| key.starts_with(prefix)));
    if needed.is_empty() {
        return Ok(());
    }
    let options: Vec<String> = needed.iter().map(|key| format!("--write {}", shell_word(key))).collect();
    Err(Failure::denied(format!(
        "the service needs a token with {}; see keva help access",
        options.join(" ")
    )))
}

/// Fails if the token cannot read the prefix, or if that has no keys.
fn check_prefix(wrapper: &Wrapper, client: &mut Client) -> Result<(), Failure> {
    let prefix = key_folder(wrapper);
    if client.call().read_set(&prefix)?.values.is_empty() && !wrapper.has("allow_empty") {
        return Err(Failure::failed(format!(
            "no key begins with {}; write the keys first, with keva put or keva push",
            quoted(&prefix)
        )));
    }
    Ok(())
}

/// Refuses the installation if another host runs this service with a different `keva` command or a different lock. With
/// two locks, both hosts would be active.
///
/// Other addresses, or an unknown preferred host, only cause a warning, because hosts are installed one at a time.
fn check_other_hosts(request: &InstallRequest, client: &mut Client) -> Result<(), Failure> {
    let InstallRequest { name, wrapper, .. } = request;
    let folder = folder_of(name.as_str());
    let own_host = reported_name(client.host());
    let mut hosts = vec![own_host.clone()];
    for (key, value) in &client.call().read_set(&folder)?.values {
        let host = host_of(&key[folder.len()..]);
        hosts.push(host.to_owned());
        if let Some(Fact::Report(report)) = Fact::parse(key, value)
            && host != own_host
        {
            compare_with_report(request, host, &report)?;
        }
    }

    if let Some(preferred) = wrapper.texts("prefer").next()
        && !hosts.iter().any(|host| is_same_host(host, preferred))
    {
        warn(&format!(
            "no host named {preferred} has this service yet; install it there, or correct --prefer"
        ));
    }
    Ok(())
}

fn compare_with_report(request: &InstallRequest, host: &str, report: &Report) -> Result<(), Failure> {
    let InstallRequest { name, wrapper, .. } = request;
    if let Some(difference) = describe_difference(report, wrapper) {
        return Err(Failure::failed(format!(
            "{host} runs the service {name} with {difference}; use the same on all hosts, or stop the service there \
             first"
        )));
    }
    // An older wrapper reports no addresses.
    if report.candidacy.yields && report.address_checksum != address_checksum(wrapper.addresses()) {
        warn(&format!(
            "{host} runs the service {name} with other addresses; use the same --address on all hosts"
        ));
    }
    Ok(())
}

fn describe_difference(report: &Report, wrapper: &Wrapper) -> Option<String> {
    if report.kind != wrapper.kind() {
        return Some(format!("keva {:?}", report.kind).to_lowercase());
    }
    let lock = report.lock.as_ref()?;
    if lock.name == written_key(wrapper) && lock.has_slots == wrapper.has("slots") {
        return None;
    }
    let slots = if lock.has_slots { " --slots" } else { "" };
    Some(format!("keva lock {}{slots}", shell_word(&lock.name)))
}
