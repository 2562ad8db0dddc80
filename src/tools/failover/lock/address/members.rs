//! Warns if a floating address belongs to a node.
//!
//! Only the list of members counts. An endpoint may rightly be a floating address.

use std::net::IpAddr;

use crate::client::Client;
use crate::client::cluster::Member;
use crate::tools::process::worker::start_thread;
use crate::tools::terminal::output::warn;

/// Warns if one of `addresses` belongs to a node. A separate thread asks, so that a silent node does not delay the
/// lock.
pub(super) fn warn_later(client: &Client, addresses: Vec<IpAddr>) {
    let mut client = client.another();
    // The lock works without this thread.
    let _ = start_thread(move || {
        // At boot, the nodes may start much later.
        let Ok(view) = client.call().endless().cluster() else { return };
        for warning in nodes_at(&view.members, &addresses) {
            warn(&warning);
        }
    });
}

/// Describes each of the `addresses` that belongs to one of the `members`.
pub(in crate::tools) fn nodes_at(members: &[Member], addresses: &[IpAddr]) -> Vec<String> {
    let mut descriptions = Vec::new();
    for &address in addresses {
        if let Some(member) = members.iter().find(|member| is_at(member, address)) {
            descriptions.push(format!(
                "{address} is the address of the node {}, which may become unreachable; choose an unused address",
                member.identity
            ));
        }
    }
    descriptions
}

fn is_at(member: &Member, address: IpAddr) -> bool {
    member.address.parse::<IpAddr>().is_ok_and(|own| own.to_canonical() == address)
}
