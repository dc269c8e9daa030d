//! The framing that the protocols between two nodes share: a kind, an ID and a length, then the
//! payload. Numbers are big-endian.

use bytes::{Buf, BufMut, BytesMut};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};

/// The bytes before a frame's payload.
pub(crate) const HEADER_BYTES: usize = 1 + 4 + 4;

/// Appends a frame. `payload` appends the payload, and returns the frame's kind and ID.
pub(crate) fn put(out: &mut BytesMut, payload: impl FnOnce(&mut BytesMut) -> (u8, u32)) {
    let start = out.len();
    out.put_bytes(0, HEADER_BYTES);
    let (kind, id) = payload(out);
    let length = out.len() - start - HEADER_BYTES;
    let mut header = &mut out[start..start + HEADER_BYTES];
    header.put_u8(kind);
    header.put_u32(id);
    // Senders limit frames to a far smaller size.
    header.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
}

/// Sets the ID of the encoded frame at the start of `frame`.
pub(crate) fn set_id(frame: &mut [u8], id: u32) {
    frame[1..5].copy_from_slice(&id.to_be_bytes());
}

/// Removes the first frame from the buffer, and returns its kind, ID and payload; `None` if it is
/// incomplete.
///
/// # Errors
/// `InvalidData` if the payload is longer than `payload_max`.
pub(crate) fn split(
    from: &mut BytesMut,
    payload_max: usize,
) -> io::Result<Option<(u8, u32, BytesMut)>> {
    let Some(mut header) = from.get(..HEADER_BYTES) else {
        return Ok(None);
    };
    let (kind, id, length) = (header.get_u8(), header.get_u32(), header.get_u32() as usize);
    if length > payload_max {
        return Err(invalid("it is too long"));
    }
    if from.len() < HEADER_BYTES + length {
        from.reserve(HEADER_BYTES + length - from.len());
        return Ok(None);
    }
    from.advance(HEADER_BYTES);
    Ok(Some((kind, id, from.split_to(length))))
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
