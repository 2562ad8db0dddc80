//! The interfaces and addresses of one host. The kernel knows which program has added each address, and until when
//! the host has the lock, so it checks each change.
//!
//! Cables and other programs act just before the addresses are listed. No process could keep its hands off an address
//! that appears between its list and its change.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use fastrand::Rng;
use keva::tools::failover::rules::{AssignedAddress, Interface, Network, full_length};

use super::Flapping;
use crate::runner::marks::Mark;
use crate::runner::plan::exponential;
use crate::workloads::real_clients::host::{Shared, SimHost, micros};

pub(super) const FLOATING: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 100)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x100)),
];
/// The interface with the subnets of the floating addresses, and the one that reaches the nodes.
const FRONT: u32 = 2;
const BACK: u32 = 3;
/// The shortest lifetime. With less time until `kill_at`, a holder cannot add an address.
const SECOND_US: u64 = 1_000_000;

/// An address that Keva has added. Times are true microseconds.
#[derive(Debug)]
struct Added {
    address: IpAddr,
    /// The end of the lifetime that it was given.
    ends_at: u64,
    /// Lifetimes stand still while the host sleeps.
    slept_us: u64,
    /// The kernel notices the end this much later.
    late_us: u64,
}

impl Added {
    fn removed_at(&self) -> u64 {
        self.ends_at + self.slept_us + self.late_us
    }
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Kernel {
    rng: Rng,
    ttl_us: u64,
    own: Vec<AssignedAddress>,
    added: Vec<Added>,
    /// Another program's use of a floating address, and its end.
    foreign: Option<(AssignedAddress, u64)>,
    meddles_at: u64,
    cable: Flapping,
    has_carrier: bool,
    suspended_at: Option<u64>,
    /// That of the lock, from the grant to the release. Zero without one.
    pub(super) kill_at: u64,
    /// The process has asked for the addresses.
    pub(super) is_serving: bool,
}

fn permanent(address: IpAddr, prefix_length: u8, interface_index: u32) -> AssignedAddress {
    AssignedAddress { address, prefix_length, interface_index, is_deprecated: false, lifetime: None }
}

fn expiring(address: IpAddr, lifetime: Duration) -> AssignedAddress {
    let prefix_length = full_length(address);
    let lifetime = Some(lifetime);
    AssignedAddress { address, prefix_length, interface_index: FRONT, is_deprecated: true, lifetime }
}

impl Kernel {
    pub(super) fn new(number: usize, ttl_us: u64, mut rng: Rng) -> Kernel {
        let last = 1 + number as u8;
        let own = vec![
            permanent(Ipv4Addr::new(198, 51, 100, last).into(), 24, BACK),
            permanent(Ipv4Addr::new(192, 0, 2, last).into(), 24, FRONT),
            permanent(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, last.into()).into(), 64, FRONT),
        ];
        Kernel {
            ttl_us,
            own,
            added: Vec::new(),
            foreign: None,
            meddles_at: exponential(&mut rng, 4 * ttl_us),
            cable: Flapping::new(0, ttl_us, rng.fork()),
            has_carrier: true,
            suspended_at: None,
            kill_at: 0,
            is_serving: false,
            rng,
        }
    }

    pub(super) fn forget_lock(&mut self) {
        self.kill_at = 0;
        self.is_serving = false;
    }

    pub(super) fn suspend(&mut self, now: u64) {
        self.expire(now);
        self.suspended_at = Some(now);
    }

    pub(super) fn resume(&mut self, now: u64) {
        let Some(suspended_at) = self.suspended_at.take() else { return };
        for added in &mut self.added {
            added.slept_us += now - suspended_at;
        }
    }

    /// Whether Keva has given the address a lifetime beyond this time. A late or sleeping kernel is not Keva's fault.
    pub(super) fn has_at(&self, address: IpAddr, time: u64) -> bool {
        self.added.iter().any(|added| added.address == address && time < added.ends_at)
    }

    /// This includes addresses that the kernel removes late.
    pub(super) fn has_any(&self, now: u64) -> bool {
        self.added.iter().any(|added| now < added.removed_at())
    }

    /// A process that runs does not rely on lifetimes: it has the addresses exactly while it has the lock.
    pub(super) fn check_running_process(&mut self, now: u64) {
        self.expire(now);
        let added = &self.added;
        if self.kill_at <= now {
            assert!(added.is_empty(), "a running process without the lock leaves {added:?} at {now} us");
        }
        if self.is_serving && now + SECOND_US < self.kill_at {
            assert!(added.len() == FLOATING.len(), "a holder has only {added:?} at {now} us");
        }
    }

    fn expire(&mut self, now: u64) {
        self.added.retain(|added| now < added.removed_at());
        self.foreign.take_if(|(_, until)| *until <= now);
    }

    /// Another program removes a floating address, or begins to use it.
    fn meddle(&mut self, now: u64) {
        self.meddles_at = now + exponential(&mut self.rng, 4 * self.ttl_us);
        let address = FLOATING[self.rng.usize(..FLOATING.len())];
        if self.rng.u32(..3) > 0 {
            self.added.retain(|added| added.address != address);
            return;
        }

        // Most forms differ from Keva's in one respect only.
        let like_keva = expiring(address, Duration::from_secs(1));
        let subnet_length = if address.is_ipv4() { 24 } else { 64 };
        let forms = [
            permanent(address, subnet_length, FRONT),
            AssignedAddress { prefix_length: subnet_length, ..like_keva },
            AssignedAddress { is_deprecated: false, ..like_keva },
            AssignedAddress { lifetime: None, ..like_keva },
            AssignedAddress { lifetime: Some(Duration::from_secs(3_600)), ..like_keva },
        ];
        let foreign = forms[self.rng.usize(..forms.len())];
        self.foreign = Some((foreign, now + exponential(&mut self.rng, self.ttl_us / 2)));
        if self.would_remove_foreign(address) {
            self.added.retain(|added| added.address != address);
        }
    }

    /// Only IPv4 can have one address twice, with different prefixes.
    fn would_remove_foreign(&self, address: IpAddr) -> bool {
        let Some((foreign, _)) = self.foreign else { return false };
        foreign.address == address && (address.is_ipv6() || foreign.prefix_length == full_length(address))
    }

    /// Checks a change or an announcement that draws traffic to this host.
    fn check_use(&self, now: u64, interface_index: u32, address: IpAddr) {
        let is_foreign = self.foreign.is_some_and(|(foreign, _)| foreign.address == address);
        assert!(!is_foreign, "keva uses the address of another program: {:?}", self.foreign);
        assert!(FLOATING.contains(&address), "keva uses the host's own address {address}");
        assert!(interface_index == FRONT, "{address} is on an interface with another subnet");
        assert!(self.has_carrier, "{address} is on an interface without a carrier");
        assert!(now < self.kill_at, "{address} is used without the lock");
    }

    fn assign(&mut self, now: u64, interface_index: u32, address: IpAddr, lifetime: Duration) {
        self.check_use(now, interface_index, address);
        assert!(lifetime.as_secs() > 0 && lifetime.subsec_nanos() == 0, "no kernel takes {lifetime:?}");
        let ends_at = now + micros(lifetime);
        let excess_us = ends_at.saturating_sub(self.kill_at);
        assert!(excess_us == 0, "the lifetime of {address} ends {excess_us} us after kill_at");

        let late_us = [0, 0, SECOND_US / 2, 3 * SECOND_US][self.rng.usize(..4)];
        self.added.retain(|added| added.address != address);
        self.added.push(Added { address, ends_at, slept_us: 0, late_us });
    }
}

/// The kernel, as a process sees it.
pub(super) struct SimNetwork<'a> {
    pub(super) host: &'a SimHost,
    pub(super) kernel: &'a Shared<Kernel>,
}

impl Network for SimNetwork<'_> {
    fn addresses(&mut self) -> io::Result<Vec<AssignedAddress>> {
        let now = self.host.true_time();
        let mut kernel = self.kernel.lock();
        kernel.expire(now);
        kernel.has_carrier = kernel.cable.is_up_at(now);
        if kernel.meddles_at <= now {
            kernel.meddle(now);
        }

        let mut list = kernel.own.clone();
        if let Some((foreign, _)) = kernel.foreign {
            list.push(foreign);
        }
        for added in &kernel.added {
            if added.slept_us > 0 && kernel.kill_at <= now {
                self.host.mark(Mark::AddressOutlastedSleep);
            }
            let left_us = (added.ends_at + added.slept_us).saturating_sub(now);
            list.push(expiring(added.address, Duration::from_secs(left_us.div_ceil(SECOND_US))));
        }
        Ok(list)
    }

    fn interface(&mut self, index: u32) -> io::Result<Option<Interface>> {
        Ok(Some(Interface {
            index,
            name: format!("eth{index}"),
            mac_address: Some([2, 0, 0, 0, 0, index as u8]),
            has_carrier: index == BACK || self.kernel.lock().has_carrier,
            is_router: false,
        }))
    }

    fn interface_index(&mut self, name: &str) -> io::Result<Option<u32>> {
        Ok([FRONT, BACK].into_iter().find(|index| name == format!("eth{index}")))
    }

    fn add(&mut self, interface_index: u32, address: IpAddr, lifetime: Duration) -> io::Result<()> {
        if self.kernel.lock().added.iter().any(|added| added.address == address) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.refresh(interface_index, address, lifetime)
    }

    fn refresh(&mut self, interface_index: u32, address: IpAddr, lifetime: Duration) -> io::Result<()> {
        self.kernel.lock().assign(self.host.true_time(), interface_index, address, lifetime);
        Ok(())
    }

    fn remove(&mut self, interface_index: u32, address: IpAddr) -> io::Result<()> {
        let mut kernel = self.kernel.lock();
        assert!(FLOATING.contains(&address), "keva removes the host's own address {address}");
        assert!(!kernel.would_remove_foreign(address), "keva removes {:?}", kernel.foreign);
        if interface_index == FRONT {
            kernel.added.retain(|added| added.address != address);
        }
        Ok(())
    }

    fn announce(&mut self, interface: &Interface, address: IpAddr) {
        self.kernel.lock().check_use(self.host.true_time(), interface.index, address);
    }
}
