//! Host names that encode an address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Parses an address in the form of a DNS label: `10-128-0-2` or `fd00--7`.
pub(crate) fn dashed(label: &str) -> Option<IpAddr> {
    let four = label.replace('-', ".").parse::<Ipv4Addr>();
    let six = || label.replace('-', ":").parse::<Ipv6Addr>();
    four.map(IpAddr::V4).or_else(|_| six().map(IpAddr::V6)).ok()
}

/// How [`dashed`] writes an address.
pub(crate) fn to_dashed(ip: IpAddr) -> String {
    ip.to_string().replace(['.', ':'], "-")
}
