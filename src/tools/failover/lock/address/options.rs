//! The options for floating addresses.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use clap::Args;

use crate::client::Client;
use crate::common::os::interfaces::Interface;
use crate::common::os::network::open_network;
use crate::tools::failover::lock::address::keeper::AddressKeeper;
use crate::tools::failover::lock::address::members;
use crate::tools::failover::rules::{ADDRESS_TTL_MIN, FloatingAddresses};
use crate::tools::failure::Failure;
use crate::tools::process::signals::Signals;

/// The maximum length of an interface's name on Linux.
const INTERFACE_NAME_BYTES_MAX: usize = 15;

#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(in crate::tools::failover::lock) struct AddressOptions {
    /// Give this host an IPv4 or IPv6 address while it holds the lock; may be repeated
    #[arg(id = "address", long, value_name = "ADDRESS", value_parser = floating_address)]
    #[arg(conflicts_with = "slots")]
    pub(in crate::tools::failover::lock) addresses: Vec<IpAddr>,

    /// The interface for the addresses [default: the one whose subnet contains each]
    #[arg(long, value_name = "NAME", value_parser = interface_name, requires = "address")]
    interface: Option<String>,
}

impl AddressOptions {
    pub(in crate::tools::failover::lock) fn is_given(&self) -> bool {
        !self.addresses.is_empty()
    }

    /// Finds the mistakes that [`AddressOptions::start`] would find, but removes no address.
    pub(in crate::tools::failover::lock) fn check(
        &self,
        client: &Client,
        ttl: Duration,
    ) -> Result<(), Failure> {
        if !self.is_given() {
            return Ok(());
        }
        check_ttl(ttl)?;
        self.find_interfaces(client)?;
        Ok(())
    }

    /// Finds the interface that each address would get.
    pub(super) fn find_interfaces(&self, client: &Client) -> Result<Vec<(IpAddr, Interface)>, Failure> {
        let mut network = open_network().map_err(Failure::failed)?;
        let addresses = FloatingAddresses::new(&self.addresses, self.interface.clone(), ADDRESS_TTL_MIN);
        addresses.find_interfaces(client.host(), network.as_mut()).map_err(Failure::failed)
    }

    /// Starts the thread that manages the floating addresses. Returns `None` without `--address`.
    pub(in crate::tools::failover::lock) fn start(
        &self,
        client: &Client,
        ttl: Duration,
        signals: &Signals,
    ) -> Result<Option<AddressKeeper>, Failure> {
        if !self.is_given() {
            return Ok(None);
        }
        check_ttl(ttl)?;

        let addresses = FloatingAddresses::new(&self.addresses, self.interface.clone(), ttl);
        let keeper = AddressKeeper::start(addresses, ttl, signals)?;
        members::warn_later(client, self.addresses.clone());
        Ok(Some(keeper))
    }
}

fn check_ttl(ttl: Duration) -> Result<(), Failure> {
    if ttl < ADDRESS_TTL_MIN {
        return Err(Failure::usage(format!(
            "with --address, --ttl must be at least {}ms, so that the kernel has time to remove an address",
            ADDRESS_TTL_MIN.as_millis()
        )));
    }
    Ok(())
}

fn floating_address(text: &str) -> Result<IpAddr, String> {
    if let Some((address, _)) = text.split_once('/')
        && address.parse::<IpAddr>().is_ok()
    {
        return Err(format!(
            "write {address} without a prefix length: the host's own address gives the subnet"
        ));
    }
    let Ok(address) = text.parse::<IpAddr>() else {
        return Err(String::from(
            "write one IP address, such as 192.0.2.100 or 2001:db8::100; repeat --address for more",
        ));
    };

    let address = address.to_canonical();
    let is_special = address.is_unspecified()
        || address.is_loopback()
        || address.is_multicast()
        || address == Ipv4Addr::BROADCAST;
    if is_special {
        return Err(String::from("such an address cannot move; choose an unused one of your subnet"));
    }
    Ok(address)
}

fn interface_name(text: &str) -> Result<String, String> {
    // The kernel would take the label `eth0:1` for `eth0`.
    if text.is_empty() || text.len() > INTERFACE_NAME_BYTES_MAX || text.contains([':', '/', ' ']) {
        return Err(String::from("write a name that ip link shows, such as eth0"));
    }
    Ok(text.to_owned())
}
