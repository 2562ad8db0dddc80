//! Asks the cluster, with the service's own token, whether the service can work. Nothing is written.

use crate::client::Client;
use crate::common::services::{Fact, Report, address_checksum, folder_of, host_of};
use crate::common::util::shell::shell_word;
use crate::tools::deliver::prefix::FollowedKeys;
use crate::tools::deliver::rules::Rollout;
use crate::tools::failover::install::request::InstallRequest;
use crate::tools::failover::install::wrapper::Wrapper;
use crate::tools::failure::Failure;
use crate::tools::mistakes::spelling::ends_in_word;
use crate::tools::reporting::rules::reported_name;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

pub(super) fn check_cluster(request: &InstallRequest, client: &mut Client) -> Result<(), Failure> {
    check_write_rights(request, client)?;
    // The wait for the start needs a node that can answer this.
    client.call().services(&[request.name.to_string()])?;
    if let Some(source) = request.wrapper.source() {
        check_prefix(&source, client)?;
    }
    check_other_hosts(request, client)
}

fn check_write_rights(request: &InstallRequest, client: &mut Client) -> Result<(), Failure> {
    let InstallRequest { name, wrapper, .. } = request;
    let mut needed = vec![folder_of(name.as_str())];
    needed.extend(wrapper.written_key());
    if let Some(source) = wrapper.source()
        && source.has_rollout
    {
        needed.push(Rollout::new(source.prefix)?.folder());
    }

    let granted = client.call().rights()?.write;
    needed.retain(|key| !granted.iter().any(|prefix| key.starts_with(prefix)));
    if needed.is_empty() {
        return Ok(());
    }
    let mut options: Vec<String> = needed.iter().map(|key| format!("--write {}", shell_word(key))).collect();
    // `keva access` refuses a prefix without a slash.
    if needed.iter().any(|key| ends_in_word(key)) {
        options.push(String::from("--force"));
    }
    Err(Failure::denied(format!(
        "the service needs a token with {}; see keva help access",
        options.join(" ")
    )))
}

/// Fails if the token cannot read the prefix of a layer, or if that has no keys.
fn check_prefix(source: &FollowedKeys<'_>, client: &mut Client) -> Result<(), Failure> {
    for prefix in source.bases.iter().map(|base| base.0.as_str()).chain([source.prefix]) {
        if client.call().read_set(prefix)?.values.is_empty() && !source.may_be_empty {
            return Err(Failure::failed(format!(
                "no key begins with {}; write the keys first, with keva put or keva push",
                quoted(prefix)
            )));
        }
    }
    Ok(())
}

/// Refuses the installation if another host runs this service with a different `keva` command or a different lock. With
/// two locks, both hosts would be active.
///
/// Other addresses only cause a warning, because hosts are installed one at a time.
fn check_other_hosts(request: &InstallRequest, client: &mut Client) -> Result<(), Failure> {
    let folder = folder_of(request.name.as_str());
    let own_host = reported_name(client.host());
    for (key, value) in &client.call().read_set(&folder)?.values {
        let host = host_of(&key[folder.len()..]);
        if let Some(Fact::Report(report)) = Fact::parse(key, value)
            && host != own_host
        {
            compare_with_report(request, host, &report)?;
        }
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
    // Only `keva lock` reports addresses.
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
    if wrapper.written_key().as_ref() == Some(&lock.name) && lock.has_slots == wrapper.has_slots() {
        return None;
    }
    let slots = if lock.has_slots { " --slots" } else { "" };
    Some(format!("keva lock {}{slots}", shell_word(&lock.name)))
}
