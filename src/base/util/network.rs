//! Grouping of IP addresses by network, for limits per client.

use std::net::{IpAddr, Ipv6Addr};

/// Returns the address that limits apply to: an IPv4 address, or the /64 network of an IPv6
/// address, because a single client usually controls a whole /64.
pub fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => {
            Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into()
        }
    }
}
