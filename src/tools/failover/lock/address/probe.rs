//! Finds out whether another machine uses a floating address, before the installation of its service.

use crate::client::Client;
use crate::client::listing::Listing;
use crate::common::os::network::probe_address;
use crate::tools::failover::lock::Lock;
use crate::tools::failure::Failure;
use crate::tools::mistakes::lookup::look_before;

impl Lock {
    /// Describes each floating address for which a machine answers, although no host has the lock.
    pub(in crate::tools) fn find_used_addresses(&self, client: &mut Client) -> Result<Vec<String>, Failure> {
        if !self.floating.is_given() || is_held(&self.key, client)? {
            return Ok(Vec::new());
        }

        let mut descriptions = Vec::new();
        for (address, interface) in self.floating.find_interfaces(client)? {
            let answer = probe_address(&interface, address).map_err(|error| {
                Failure::failed(format!(
                    "cannot test whether {address} is in use: {error}; to skip that, add --force"
                ))
            })?;
            let Some(mac_address) = answer else { continue };
            // Installations run in parallel, so the answer may come from a host that has just taken the lock.
            if is_held(&self.key, client)? {
                return Ok(Vec::new());
            }
            descriptions.push(format!(
                "the machine {} on {} already answers for {address}; choose an unused address, or remove it there. \
                 With proxy ARP, a router answers even for unused addresses",
                mac_address.map(|byte| format!("{byte:02x}")).join(":"),
                interface.name
            ));
        }
        Ok(descriptions)
    }
}

fn is_held(key: &str, client: &mut Client) -> Result<bool, Failure> {
    let listed = look_before(&mut client.call(), Listing::limited(key, 1))?;
    Ok(listed.iter().any(|listed| listed.key == key))
}
