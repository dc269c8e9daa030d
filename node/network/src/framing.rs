//! The framing that the protocols between two nodes share: a kind, an ID and a length, then the
//! payload. Numbers are big-endian.

use bytes::{Buf, BufMut, BytesMut};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

type Framing = euston_link::Framing<{ 1 + 4 }, { 16 << 10 }>;

/// The bytes before a frame's payload.
pub(crate) const HEADER_BYTES: usize = Framing::HEADER_BYTES;
/// The interval between pings, and the longest silence. TCP notices a lost node much later.
pub(crate) const KEEP_ALIVE: (Duration, Duration) =
    (Duration::from_secs(5), Duration::from_secs(20));

/// Appends a frame. `payload` appends the payload, and returns the frame's kind and ID.
pub(crate) fn put(out: &mut BytesMut, payload: impl FnOnce(&mut BytesMut) -> (u8, u32)) {
    Framing::put(out, |out| {
        let (kind, id) = payload(out);
        let [a, b, c, d] = id.to_be_bytes();
        [kind, a, b, c, d]
    });
}

/// Sets the ID of the encoded frame at the start of `frame`.
pub(crate) fn set_id(frame: &mut [u8], id: u32) {
    frame[1..5].copy_from_slice(&id.to_be_bytes());
}

/// As [`Framing::split`], with the tag as a kind and an ID.
pub(crate) fn split(from: &mut BytesMut, max: usize) -> io::Result<Option<(u8, u32, BytesMut)>> {
    let frame = Framing::split(from, max)?;
    Ok(frame.map(|([kind, id @ ..], payload)| (kind, u32::from_be_bytes(id), payload)))
}

/// The error for a frame that breaks the protocol.
pub(crate) fn invalid(why: &str) -> io::Error {
    let why = format!("another node sent an invalid frame: {why}");
    io::Error::new(ErrorKind::InvalidData, why)
}

/// IPv4 addresses are encoded as IPv4-mapped IPv6 addresses.
pub(crate) fn put_address(out: &mut BytesMut, address: SocketAddr) {
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    out.put_slice(&ip.octets());
    out.put_u16(address.port());
}

pub(crate) fn get_address(payload: &mut impl Buf) -> io::Result<SocketAddr> {
    let (Ok(ip), Ok(port)) = (payload.try_get_u128(), payload.try_get_u16()) else {
        return Err(invalid("it is too short"));
    };
    let ip = IpAddr::V6(ip.into()).to_canonical();
    Ok(SocketAddr::new(ip, port))
}
