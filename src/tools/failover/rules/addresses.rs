//! Floating IP addresses, which the holder of a lock has: when they are added, refreshed, announced and removed.
//!
//! Each address has a lifetime that ends by the lock's `kill_at`, so the kernel removes it if this process is killed or
//! suspended. The kernel can be seconds late. So a running process removes the addresses itself, and after a kill, the
//! next process on this host removes them.
//!
//! Each step begins with the kernel's list of addresses. An address there is Keva's if it has the form in which Keva
//! adds it. Any other is never touched: a refresh would make the host's own address expire.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use crate::client::host::{BootTime, Host};
use crate::client::lock::Deadlines;
use crate::common::os::interfaces::{AssignedAddress, Interface, Network, full_length};

/// The shortest TTL of a lock with floating IP addresses. An address must expire before its lock does. Its shortest
/// lifetime is a second, and the kernel often takes another second to remove it.
///
/// With this TTL, an election can remove the address if the nodes' disks need over 180 ms for a write. A
/// leader that loses packets can do that too: it can stay the leader, and then delays all renewals.
pub(crate) const ADDRESS_TTL_MIN: Duration = Duration::from_millis(2_500);
/// How often the state of the interfaces and their addresses are read from the kernel.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// How often the holder tells the local network that a floating IP address is on this host. The announcements never
/// end, because an earlier holder that was frozen may announce the address when it wakes, and draw the traffic away.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// How long before `kill_at` an address is last refreshed if the lock's renewal is overdue. Lifetimes are rounded down
/// to whole seconds, so this is just early enough for a lifetime of one second.
const LAST_REFRESH_AHEAD: Duration = Duration::from_millis(1_050);

/// Why this host cannot have the floating IP addresses, in words for the user.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Obstacle {
    /// A problem that may go away by itself, such as a missing carrier.
    #[error("{0}")]
    Temporary(String),
    /// A problem that the operator must fix.
    #[error("{0}")]
    Permanent(String),
}

/// A change of a floating address, for the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AddressEvent {
    Added {
        interface: String,
    },
    /// The address was added again, after it had expired or another program had removed it.
    Restored {
        interface: String,
    },
    Removed,
    /// The address was due for removal, and was gone already.
    Vanished,
    /// The address was removed, because an earlier `keva` process had left it behind.
    RemovedLeftover,
}

/// Whether a floating address is on an interface, as far as this process knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Presence {
    /// Not checked yet. An earlier `keva` process may have left the address behind.
    Unknown,
    Absent,
    /// This process has added the address. `kill_at` is the lock's deadline as it was at the last refresh.
    Added {
        interface_index: u32,
        refresh_at: BootTime,
        announce_at: BootTime,
        kill_at: BootTime,
    },
}

#[derive(Debug)]
struct FloatingAddress {
    address: IpAddr,
    presence: Presence,
}

/// The floating IP addresses of one lock. They are kept on this host's interfaces only while it holds the lock.
#[derive(Debug)]
pub struct FloatingAddresses {
    addresses: Vec<FloatingAddress>,
    /// The interface from `--interface`. Without one, each address goes to the interface whose subnet contains it.
    interface_name: Option<String>,
    ttl: Duration,
    look_at: BootTime,
}

/// The context of one pass over the floating addresses, with the kernel's list of addresses from its start.
struct AddressPass<'a> {
    host: &'a dyn Host,
    network: &'a mut dyn Network,
    report: &'a mut dyn FnMut(IpAddr, AddressEvent),
    assigned: Vec<AssignedAddress>,
    ttl: Duration,
}

impl FloatingAddresses {
    #[must_use]
    pub fn new(addresses: &[IpAddr], interface_name: Option<String>, ttl: Duration) -> FloatingAddresses {
        let mut distinct: Vec<FloatingAddress> = Vec::new();
        for &address in addresses {
            if distinct.iter().all(|other| other.address != address) {
                distinct.push(FloatingAddress { address, presence: Presence::Unknown });
            }
        }
        FloatingAddresses { addresses: distinct, interface_name, ttl, look_at: BootTime::default() }
    }

    /// Whether all addresses were added.
    #[must_use]
    pub fn are_present(&self) -> bool {
        self.addresses.iter().all(|floating| matches!(floating.presence, Presence::Added { .. }))
    }

    /// Whether all addresses are removed, so that the lock may be released.
    #[must_use]
    pub fn are_absent(&self) -> bool {
        self.addresses.iter().all(|floating| floating.presence == Presence::Absent)
    }

    /// When `advance` must be called next. It must also be called whenever the lock's deadlines change.
    #[must_use]
    pub fn due_at(&self) -> BootTime {
        self.look_at
    }

    /// Finds the interface of each address. Fails unless this host could add the addresses now. Changes nothing.
    pub(crate) fn find_interfaces(
        &self,
        host: &dyn Host,
        network: &mut dyn Network,
    ) -> Result<Vec<(IpAddr, Interface)>, Obstacle> {
        let assigned = network.addresses().map_err(|error| failed("list the addresses", &error))?;
        // A running process may have the addresses with a longer TTL.
        let mut step = AddressPass { host, network, report: &mut |_, _| {}, assigned, ttl: Duration::MAX };
        let mut found = Vec::new();
        for floating in &self.addresses {
            found.push((floating.address, step.find_interface(floating, self.interface_name.as_deref())?));
        }
        Ok(found)
    }

    /// Adds, refreshes, announces or removes the addresses, as far as that is due. `deadlines` is `None` unless this
    /// host holds the lock, and wants the addresses.
    pub fn advance(
        &mut self,
        host: &dyn Host,
        network: &mut dyn Network,
        deadlines: Option<Deadlines>,
        report: &mut dyn FnMut(IpAddr, AddressEvent),
    ) -> Result<(), Obstacle> {
        let begun = host.now();
        self.look_at = begun + LOOK_INTERVAL;
        let assigned = network.addresses().map_err(|error| failed("list the addresses", &error))?;
        let mut step = AddressPass { host, network, report, assigned, ttl: self.ttl };

        // One address with an obstacle must not keep the others from their removal or their refresh.
        let mut result = Ok(());
        let deadlines = deadlines.filter(|deadlines| !host.has_passed(deadlines.kill_at));
        if let Some(deadlines) = deadlines {
            self.look_at = self.look_at.min(deadlines.kill_at);
        } else {
            for floating in &mut self.addresses {
                result = worse(result, step.remove(floating));
            }
        }
        for floating in &mut self.addresses {
            let kept = match (step.find_interface(floating, self.interface_name.as_deref()), deadlines) {
                (Ok(interface), Some(deadlines)) => step.keep(floating, &interface, deadlines),
                (found, _) => found.map(drop),
            };
            result = worse(result, kept);

            if let Presence::Added { refresh_at, announce_at, .. } = floating.presence {
                let times = [refresh_at, announce_at].into_iter().filter(|time| begun < *time);
                self.look_at = times.fold(self.look_at, BootTime::min);
            }
        }
        result
    }
}

impl AddressPass<'_> {
    /// Whether an address looks like one that Keva has added: a full-length prefix, deprecated, and a lifetime below
    /// the TTL.
    fn is_floating(&self, assigned: &AssignedAddress) -> bool {
        assigned.prefix_length == full_length(assigned.address)
            && assigned.is_deprecated
            && assigned.lifetime.is_some_and(|lifetime| lifetime < self.ttl)
    }

    /// The interfaces on which Keva has added the address.
    fn floats_on(&self, address: IpAddr) -> Vec<u32> {
        let own = self.assigned.iter().filter(|other| other.address == address && self.is_floating(other));
        own.map(|own| own.interface_index).collect()
    }

    /// Whether the host has this IP address in a form that differs from the one in which Keva adds addresses.
    fn is_foreign(&self, address: IpAddr) -> bool {
        self.assigned.iter().any(|other| other.address == address && !self.is_floating(other))
    }

    fn remove(&mut self, floating: &mut FloatingAddress) -> Result<(), Obstacle> {
        let address = floating.address;
        let indexes = self.floats_on(address);
        let event = match floating.presence {
            Presence::Absent => return Ok(()),
            _ if indexes.is_empty() && self.is_foreign(address) => None,
            Presence::Unknown if indexes.is_empty() => None,
            Presence::Unknown => Some(AddressEvent::RemovedLeftover),
            Presence::Added { .. } if indexes.is_empty() => Some(AddressEvent::Vanished),
            Presence::Added { .. } => Some(AddressEvent::Removed),
        };
        for index in indexes {
            self.network
                .remove(index, address)
                .map_err(|error| failed(&format!("remove {address}"), &error))?;
        }

        floating.presence = Presence::Absent;
        if let Some(event) = event {
            (self.report)(address, event);
        }
        Ok(())
    }

    fn check_unused(&self, address: IpAddr) -> Result<(), Obstacle> {
        if self.is_foreign(address) {
            return Err(Obstacle::Permanent(format!(
                "this host has the address {address} already, and keva has not added it; choose an unused address, \
                 or stop the program that has added it"
            )));
        }
        if self.assigned.iter().any(|other| other.has_as_broadcast(address)) {
            return Err(Obstacle::Permanent(format!(
                "{address} is the broadcast address of its subnet; choose an unused address"
            )));
        }
        Ok(())
    }

    /// Whether the interface would have only floating IPv4 addresses. That is refused, because the kernel removes an
    /// interface's routes with its last IPv4 address.
    fn is_last_address(&self, address: IpAddr, interface: &Interface) -> bool {
        let mut others = self.assigned.iter().filter(|other| other.interface_index == interface.index);
        address.is_ipv4() && !others.any(|other| other.address.is_ipv4() && !self.is_floating(other))
    }

    /// Chooses the interface for an address. Fails if no interface can take it now, or if the choice is ambiguous.
    fn find_interface(
        &mut self,
        floating: &FloatingAddress,
        name: Option<&str>,
    ) -> Result<Interface, Obstacle> {
        let address = floating.address;
        self.check_unused(address)?;
        let mut candidates =
            self.candidates(address, name).map_err(|error| failed("read the interfaces", &error))?;
        if let Presence::Added { interface_index, .. } = floating.presence {
            candidates.retain(|interface| interface.index == interface_index);
        }
        if candidates.iter().any(|interface| interface.has_carrier) {
            candidates.retain(|interface| interface.has_carrier);
        }
        match (&candidates[..], name) {
            ([interface, ..], _) if !interface.has_carrier => {
                Err(Obstacle::Temporary(format!("{} has no carrier", interface.name)))
            }
            ([interface], _) if self.is_last_address(address, interface) => {
                Err(Obstacle::Temporary(format!("{} needs an IPv4 address of its own", interface.name)))
            }
            ([interface], _) => Ok(interface.clone()),
            ([], Some(name)) => Err(Obstacle::Temporary(format!("there is no interface {name:?}"))),
            ([], None) => Err(Obstacle::Temporary(format!(
                "no Ethernet interface has a subnet with {address} (for another subnet, give --interface)"
            ))),
            // A guess could choose Wi-Fi.
            ([first, second, ..], _) => Err(Obstacle::Permanent(format!(
                "both {} and {} have a subnet with {address}; choose one with --interface",
                first.name, second.name
            ))),
        }
    }

    /// The named interface, or else those whose subnet contains the address.
    fn candidates(&mut self, address: IpAddr, name: Option<&str>) -> io::Result<Vec<Interface>> {
        if let Some(name) = name {
            let Some(index) = self.network.interface_index(name)? else { return Ok(Vec::new()) };
            return Ok(Vec::from_iter(self.network.interface(index)?));
        }

        let mut candidates: Vec<Interface> = Vec::new();
        for other in &self.assigned {
            let is_known = candidates.iter().any(|interface| interface.index == other.interface_index);
            if other.address != address
                && other.has_in_subnet(address)
                && !is_known
                && let Some(interface) = self.network.interface(other.interface_index)?
                && interface.mac_address.is_some()
            {
                candidates.push(interface);
            }
        }
        Ok(candidates)
    }

    /// Adds, repairs or refreshes the address, and announces it.
    fn keep(
        &mut self,
        floating: &mut FloatingAddress,
        interface: &Interface,
        deadlines: Deadlines,
    ) -> Result<(), Obstacle> {
        let is_there = self.floats_on(floating.address).contains(&interface.index);
        let is_due = match floating.presence {
            Presence::Added { refresh_at, kill_at, .. } if is_there => {
                kill_at != deadlines.kill_at || self.host.has_passed(refresh_at)
            }
            _ => !self.host.has_passed(deadlines.give_up_at),
        };
        let is_assigned = is_due && self.assign(floating, interface, deadlines.kill_at, is_there)?;

        if (is_there || is_assigned)
            && let Presence::Added { announce_at, .. } = &mut floating.presence
            && self.host.has_passed(*announce_at)
            && !self.host.has_passed(deadlines.give_up_at)
        {
            self.network.announce(interface, floating.address);
            *announce_at = self.host.now() + ANNOUNCE_INTERVAL;
        }
        Ok(())
    }

    /// Adds the address to the interface, or refreshes it, with a lifetime that ends by `kill_at`. Returns `false` if
    /// less than a second is left for that lifetime.
    fn assign(
        &mut self,
        floating: &mut FloatingAddress,
        interface: &Interface,
        kill_at: BootTime,
        is_there: bool,
    ) -> Result<bool, Obstacle> {
        let address = floating.address;
        let now = self.host.now();
        let lifetime = Duration::from_secs(kill_at.since(now).min(self.ttl / 2).as_secs());
        if lifetime.is_zero() {
            return Ok(false);
        }

        let assigned = if is_there {
            self.network.refresh(interface.index, address, lifetime)
        } else {
            self.network.add(interface.index, address, lifetime)
        };
        assigned.map_err(|error| failed(&format!("add {address} to {}", interface.name), &error))?;

        let mut next_announcement = now;
        match floating.presence {
            Presence::Added { announce_at, .. } if is_there => next_announcement = announce_at,
            Presence::Added { .. } => {
                (self.report)(address, AddressEvent::Restored { interface: interface.name.clone() });
            }
            _ => (self.report)(address, AddressEvent::Added { interface: interface.name.clone() }),
        }
        floating.presence = Presence::Added {
            interface_index: interface.index,
            refresh_at: next_refresh(now, lifetime, kill_at),
            announce_at: next_announcement,
            kill_at,
        };
        Ok(true)
    }
}

/// When to extend the lifetime of an address next, unless a renewal of the lock extends it earlier.
fn next_refresh(now: BootTime, lifetime: Duration, kill_at: BootTime) -> BootTime {
    let until_last = kill_at.since(now).saturating_sub(LAST_REFRESH_AHEAD);
    if until_last.is_zero() { BootTime::NEVER } else { now + until_last.min(lifetime / 2) }
}

/// Converts the kernel's refusal of `action` into an obstacle that the operator must fix. If the obstacle were
/// temporary, this host would queue for the lock again, and might take it only to be refused again.
fn failed(action: &str, error: &io::Error) -> Obstacle {
    Obstacle::Permanent(format!("cannot {action}: {error}"))
}

/// The first permanent obstacle, or else the first temporary one.
fn worse(first: Result<(), Obstacle>, second: Result<(), Obstacle>) -> Result<(), Obstacle> {
    match (&first, &second) {
        (Ok(()), _) | (Err(Obstacle::Temporary(_)), Err(Obstacle::Permanent(_))) => second,
        _ => first,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::client::fake_host::FakeHost;

    const TTL: Duration = Duration::from_secs(6);
    const FLOATING: AssignedAddress = AssignedAddress {
        address: IpAddr::V4(Ipv4Addr::new(192, 0, 2, 9)),
        prefix_length: 32,
        interface_index: 2,
        is_deprecated: true,
        lifetime: Some(Duration::from_secs(1)),
    };

    /// A kernel with one interface. It lists `found` beside the host's own address, and only records the changes.
    struct Kernel {
        found: Option<AssignedAddress>,
        calls: Vec<String>,
    }

    impl Network for Kernel {
        fn addresses(&mut self) -> io::Result<Vec<AssignedAddress>> {
            let own = AssignedAddress { address: [192, 0, 2, 1].into(), prefix_length: 24, ..FLOATING };
            Ok([own].into_iter().chain(self.found).collect())
        }

        fn interface(&mut self, index: u32) -> io::Result<Option<Interface>> {
            let name = String::from("eth0");
            Ok(Some(Interface {
                index,
                name,
                mac_address: Some([2; 6]),
                has_carrier: true,
                is_router: false,
            }))
        }

        fn interface_index(&mut self, _: &str) -> io::Result<Option<u32>> {
            Ok(None)
        }

        fn add(&mut self, _: u32, _: IpAddr, lifetime: Duration) -> io::Result<()> {
            self.calls.push(format!("add {lifetime:?}"));
            Ok(())
        }

        fn refresh(&mut self, _: u32, _: IpAddr, lifetime: Duration) -> io::Result<()> {
            self.calls.push(format!("refresh {lifetime:?}"));
            Ok(())
        }

        fn remove(&mut self, _: u32, _: IpAddr) -> io::Result<()> {
            self.calls.push(String::from("remove"));
            Ok(())
        }

        fn announce(&mut self, _: &Interface, _: IpAddr) {
            self.calls.push(String::from("announce"));
        }
    }

    fn at(millis: u64) -> BootTime {
        BootTime(Duration::from_millis(millis))
    }

    /// Makes one step. Returns its calls of the kernel, its events and its obstacle.
    fn step(
        addresses: &mut FloatingAddresses,
        now: u64,
        renewed_at: Option<u64>,
        found: Option<AssignedAddress>,
    ) -> String {
        let host = FakeHost::default();
        host.world().now = at(now);
        let deadlines = renewed_at.map(|since| Deadlines {
            give_up_at: at(since + 4_000),
            kill_at: at(since + 5_000),
            expires_at: at(since) + TTL,
        });
        let mut kernel = Kernel { found, calls: Vec::new() };
        let mut events = Vec::new();
        let mut report =
            |_, event| events.push(format!("{event:?}").replace(r#" { interface: "eth0" }"#, ""));
        if addresses.advance(&host, &mut kernel, deadlines, &mut report).is_err() {
            events.push(String::from("Obstacle"));
        }
        [kernel.calls, events].concat().join(", ")
    }

    #[test]
    fn no_lifetime_reaches_beyond_the_lock() {
        let mut addresses = FloatingAddresses::new(&[FLOATING.address], None, TTL);
        for (now, renewed_at, found, expected, is_present, due_at) in [
            (0, None, None, "", false, 500),
            (0, Some(0), None, "add 3s, announce, Added", true, 500),
            (700, Some(0), Some(FLOATING), "", true, 1_000),
            (1_200, Some(0), Some(FLOATING), "announce", true, 1_500),
            (1_500, Some(0), Some(FLOATING), "refresh 3s", true, 2_000),
            (1_600, Some(1_000), Some(FLOATING), "refresh 3s", true, 2_100),
            (1_700, Some(1_000), None, "add 3s, announce, Restored", true, 2_200),
            (4_900, Some(1_000), Some(FLOATING), "refresh 1s, announce", true, 4_950),
            (5_900, Some(1_000), Some(FLOATING), "", true, 6_000),
            (6_000, Some(1_000), Some(FLOATING), "remove, Removed", false, 6_500),
            (7_000, Some(3_000), None, "", false, 7_500),
            (7_000, Some(7_000), None, "add 3s, announce, Added", true, 7_500),
            (7_100, None, None, "Vanished", false, 7_600),
        ] {
            assert_eq!(step(&mut addresses, now, renewed_at, found), expected, "at {now}");
            assert_eq!(
                (addresses.are_present(), addresses.are_absent()),
                (is_present, !is_present),
                "at {now}"
            );
            assert_eq!(addresses.due_at(), at(due_at), "at {now}");
        }
    }

    #[test]
    fn an_address_that_another_program_has_added_is_not_removed() {
        for (found, at_start, at_end) in [
            (FLOATING, "remove, RemovedLeftover", "remove, Removed"),
            (AssignedAddress { prefix_length: 24, ..FLOATING }, "Obstacle", "Obstacle"),
            (AssignedAddress { is_deprecated: false, ..FLOATING }, "Obstacle", "Obstacle"),
            (AssignedAddress { lifetime: Some(TTL), ..FLOATING }, "Obstacle", "Obstacle"),
        ] {
            let mut addresses = FloatingAddresses::new(&[FLOATING.address], None, TTL);
            assert_eq!(step(&mut addresses, 0, None, Some(found)), at_start, "{found:?}");
            step(&mut addresses, 0, Some(0), None);
            assert_eq!(step(&mut addresses, 0, None, Some(found)), at_end, "{found:?}");
        }
    }
}
