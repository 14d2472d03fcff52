//! Defines one client wherever clients are counted by address: connection caps and limits `per: ip`. The client's
//! address, and which proxies to trust about it, are determined elsewhere.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Every IPv6 customer has at least a /64 (RFC 6177), so all addresses in one count as one client.
pub const IPV6_PREFIX_BITS: u8 = 64;

/// The address that stands for a client: an IPv4 address itself, or the first address of an IPv6 /64. Otherwise one
/// client with a /64 could count as 2^64 clients.
pub fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => match translated(address) {
            Some(address) => IpAddr::V4(address),
            None => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX))),
        },
    }
}

/// The IPv4 address embedded in an address of 64:ff9b::/96 (RFC 6052). A translator in front of IPv6-only servers maps
/// all IPv4 clients into that prefix. Treated as one /64, they would share one count.
pub const fn translated(address: Ipv6Addr) -> Option<Ipv4Addr> {
    match address.segments() {
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] => Some(Ipv4Addr::from_bits((high as u32) << 16 | low as u32)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_an_ipv6_64_prefix_or_an_ipv4_address() {
        for (address, network) in [
            ("192.0.2.1", "192.0.2.1"),
            ("::ffff:192.0.2.1", "192.0.2.1"),
            ("64:ff9b::192.0.2.1", "192.0.2.1"),
            ("2001:db8:1:2::1", "2001:db8:1:2::"),
            ("2001:db8:1:2:ffff:ffff:ffff:ffff", "2001:db8:1:2::"),
            ("2001:db8:1:3::1", "2001:db8:1:3::"),
            ("::1", "::"),
        ] {
            assert_eq!(client_network(address.parse().unwrap()), network.parse::<IpAddr>().unwrap(), "{address}");
        }
    }
}
