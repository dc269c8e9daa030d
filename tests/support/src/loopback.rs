//! Loopback ports and addresses that no other test gets, also if tests in several processes share a network.
//!
//! A reservation is a bound UDP socket, which the kernel releases when the process exits.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;

/// Holds the reservations of ports.
const PORTS_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 254);
/// Holds the reservations of addresses.
const ADDRESSES_PORT: u16 = 21_999;

fn reserve(address: Ipv4Addr, port: u16) -> bool {
    let socket = UdpSocket::bind((address, port));
    socket.map(std::mem::forget).is_ok()
}

/// Each process starts at another number, because the children of a finished test may still be exiting.
fn find(range: Range<u16>, is_free: impl Fn(&u16) -> bool) -> u16 {
    let first = std::process::id() as usize % range.len();
    let mut numbers = range.clone().cycle().skip(first).take(range.len());
    let found = numbers.find(is_free);
    found.unwrap_or_else(|| panic!("nothing is free in {range:?}"))
}

fn port_in(range: Range<u16>) -> u16 {
    find(range, |&port| {
        reserve(PORTS_ADDRESS, port) && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
    })
}

/// A TCP port for a child process. It is below the node ports and the ephemeral ports.
pub fn free_port() -> u16 {
    port_in(22_000..30_000)
}

/// A node port, far above those that clusters allocate first.
pub fn free_node_port() -> u16 {
    port_in(32_100..32_768)
}

/// `N` of a subnet 127.0.N.0/24, whose addresses can use fixed ports.
pub fn free_subnet() -> u8 {
    let address = |subnet| Ipv4Addr::new(127, 0, subnet as u8, 254);
    find(1..256, |&subnet| reserve(address(subnet), ADDRESSES_PORT)) as u8
}

/// An address on which a port can be released and bound again.
pub fn free_address() -> Ipv4Addr {
    let address = |number: u16| Ipv4Addr::new(127, 78, (number >> 8) as u8, number as u8);
    address(find(1..u16::MAX, |&number| {
        reserve(address(number), ADDRESSES_PORT)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_reserved_twice() {
        assert_ne!(free_port(), free_port());
        assert_ne!(free_node_port(), free_node_port());
        assert_ne!(free_subnet(), free_subnet());
        assert_ne!(free_address(), free_address());
    }

    #[test]
    #[should_panic = "nothing is free"]
    fn a_port_with_a_listener_is_not_free() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        port_in(port..port + 1);
    }
}
