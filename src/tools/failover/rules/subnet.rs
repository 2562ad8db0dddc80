//! The subnets of the addresses that a host has.

use std::net::IpAddr;

use crate::common::os::interfaces::{AssignedAddress, full_length};

impl AssignedAddress {
    pub(super) fn has_as_broadcast(&self, other: IpAddr) -> bool {
        let IpAddr::V4(broadcast) = other else { return false };
        let host_bits = u32::from(full_length(other).saturating_sub(self.prefix_length));
        // A subnet of two addresses has no broadcast address: RFC 3021.
        self.has_in_subnet(other) && host_bits > 1 && broadcast.to_bits().trailing_ones() >= host_bits
    }

    pub(super) fn has_in_subnet(&self, other: IpAddr) -> bool {
        let common_bits = match (self.address, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= u32::from(self.prefix_length)
    }
}
