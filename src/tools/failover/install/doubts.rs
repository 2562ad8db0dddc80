//! The likely mistakes that `install` refuses. The installed wrapper only reports them, so that it starts at each boot.

use crate::client::Client;
use crate::common::services::{Kind, folder_of, host_of};
use crate::common::util::holder_name::is_same_host;
use crate::tools::failover::install::request::InstallRequest;
use crate::tools::failover::lock::address::members::nodes_at;
use crate::tools::failure::Failure;
use crate::tools::mistakes::delegated::delegated_service;
use crate::tools::mistakes::names::suggestion;
use crate::tools::mistakes::spelling::unfinished_key;
use crate::tools::reporting::rules::reported_name;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// Describes the mistakes that the command line alone shows.
pub(super) fn doubts_of_line(request: &InstallRequest) -> Vec<String> {
    let wrapper = &request.wrapper;
    let mut doubts = Vec::new();
    // Slots and periods have their keys in a folder.
    if matches!(wrapper.kind(), Kind::Lock | Kind::Hold) && !wrapper.has_slots() {
        doubts.extend(unfinished_key(wrapper.key()));
    }
    if wrapper.kind() == Kind::Lock && wrapper.stop_script().is_none() {
        doubts.extend(delegated_service(wrapper.command()));
    }
    doubts
}

/// Describes the mistakes that the cluster or the network shows.
pub(super) fn doubts_of_cluster(
    request: &InstallRequest,
    client: &mut Client,
) -> Result<Vec<String>, Failure> {
    let wrapper = &request.wrapper;
    let mut doubts = Vec::new();
    if let Some(hold) = wrapper.hold()
        && hold.permanent_revision(&mut client.call())?.is_some()
    {
        doubts.push(format!(
            "{} is a permanent key, which keva hold would replace and then delete; name another key",
            quoted(&hold.key)
        ));
    }
    if !wrapper.addresses().is_empty() {
        doubts.extend(nodes_at(&client.call().cluster()?.members, wrapper.addresses()));
    }
    if let Some(lock) = wrapper.lock()
        && !request.force.is_given()
    {
        doubts.extend(lock.find_used_addresses(client)?);
    }
    if let Some(lock) = wrapper.lock()
        && let Some(preferred) = lock.preferred_host()
    {
        warn_of_unknown_host(request, client, preferred)?;
    }
    Ok(doubts)
}

/// Warns if no host of the service has the name in `--prefer`. That is no error, because hosts are installed one at a time.
fn warn_of_unknown_host(
    request: &InstallRequest,
    client: &mut Client,
    preferred: &str,
) -> Result<(), Failure> {
    let folder = folder_of(request.name.as_str());
    let mut hosts = vec![reported_name(client.host())];
    for key in client.call().read_set(&folder)?.values.keys() {
        hosts.push(host_of(&key[folder.len()..]).to_owned());
    }
    if !hosts.iter().any(|host| is_same_host(host, preferred)) {
        let hint = suggestion(preferred, hosts.iter().map(String::as_str));
        warn(&format!(
            "no host named {preferred} has this service yet; install it there, or correct --prefer{hint}"
        ));
    }
    Ok(())
}
