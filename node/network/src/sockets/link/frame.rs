//! The frames of a link between two nodes: a kind, a connection ID and a payload.

use crate::framing::{self, get_address, invalid, put_address};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

/// The largest payload: a datagram of maximum size with its addresses.
const BODY_BYTES_MAX: usize = (64 << 10) + 64 + SENDER_BYTES_MAX;
/// The longest encoded sender identity: a pod with its labels. A longer one is treated as a bare
/// address.
const SENDER_BYTES_MAX: usize = 16 << 10;
/// The most data in one frame, so that connections take turns.
pub(super) const DATA_BYTES_MAX: usize = 16 << 10;

/// A frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Frame {
    /// A keep-alive.
    Ping,
    /// Opens a connection to a pod. With `listeners_only`, an HTTP component is reported instead of
    /// connected: see [`OpenResult::Requests`].
    Open {
        id: u32,
        from: SocketAddr,
        to: SocketAddr,
        /// The client's identity, for policies.
        sender: String,
        listeners_only: bool,
    },
    /// The result of `Open`.
    Opened {
        id: u32,
        result: OpenResult,
    },
    /// Grants flow control credit for this many more bytes.
    Credit {
        id: u32,
        bytes: u32,
    },
    Data {
        id: u32,
        bytes: Bytes,
    },
    /// The sender has finished writing.
    Finish {
        id: u32,
    },
    /// The sender reads no more.
    Stop {
        id: u32,
    },
    /// The sender has reset the connection.
    Reset {
        id: u32,
    },
    Datagram {
        from: SocketAddr,
        to: SocketAddr,
        sender: String,
        bytes: Bytes,
    },
}

/// A node's response to `Open`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenResult {
    Connected,
    /// An HTTP component is there, which takes requests.
    Requests,
    Refused,
    TimedOut,
    Denied,
}

impl OpenResult {
    const ALL: [Self; 5] = [
        Self::Connected,
        Self::Requests,
        Self::Refused,
        Self::TimedOut,
        Self::Denied,
    ];

    pub(super) fn of(error: &io::Error) -> Self {
        match error.kind() {
            ErrorKind::Unsupported => Self::Requests,
            ErrorKind::TimedOut => Self::TimedOut,
            ErrorKind::PermissionDenied => Self::Denied,
            _ => Self::Refused,
        }
    }
}

impl Frame {
    /// Appends its wire form.
    pub(super) fn encode(&self, out: &mut BytesMut) {
        framing::put(out, |out| match self {
            Self::Ping => (0, 0),
            Self::Open {
                id,
                from,
                to,
                sender,
                listeners_only,
            } => {
                out.put_u8(u8::from(*listeners_only));
                put_address(out, *from);
                put_address(out, *to);
                put_text(out, sender);
                (1, *id)
            }
            Self::Opened { id, result } => {
                let code = OpenResult::ALL.iter().position(|known| known == result);
                out.put_u8(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(2));
                (2, *id)
            }
            Self::Credit { id, bytes } => {
                out.put_u32(*bytes);
                (3, *id)
            }
            Self::Data { id, bytes } => {
                out.put_slice(bytes);
                (4, *id)
            }
            Self::Finish { id } => (5, *id),
            Self::Stop { id } => (6, *id),
            Self::Reset { id } => (7, *id),
            Self::Datagram {
                from,
                to,
                sender,
                bytes,
            } => {
                put_address(out, *from);
                put_address(out, *to);
                put_text(out, sender);
                out.put_slice(bytes);
                (8, 0)
            }
        });
    }

    /// Removes the first frame from the buffer; `None` if it is incomplete.
    ///
    /// # Errors
    /// `InvalidData` for a frame that no node of this version sends.
    pub(super) fn decode(from: &mut BytesMut) -> io::Result<Option<Self>> {
        let Some((kind, id, body)) = framing::split(from, BODY_BYTES_MAX)? else {
            return Ok(None);
        };
        let mut body = body.freeze();
        Ok(Some(match kind {
            0 => Self::Ping,
            1 => Self::Open {
                listeners_only: body.try_get_u8().map_err(|_| invalid("it is too short"))? != 0,
                id,
                from: get_address(&mut body)?,
                to: get_address(&mut body)?,
                sender: get_text(&mut body)?,
            },
            2 => {
                let code = body.try_get_u8().map_err(|_| invalid("it is too short"))?;
                let result = OpenResult::ALL.get(usize::from(code)).copied();
                let result = result.ok_or_else(|| invalid("unknown response code"))?;
                Self::Opened { id, result }
            }
            3 => Self::Credit {
                id,
                bytes: body.try_get_u32().map_err(|_| invalid("it is too short"))?,
            },
            4 => Self::Data { id, bytes: body },
            5 => Self::Finish { id },
            6 => Self::Stop { id },
            7 => Self::Reset { id },
            8 => Self::Datagram {
                from: get_address(&mut body)?,
                to: get_address(&mut body)?,
                sender: get_text(&mut body)?,
                bytes: body,
            },
            _ => return Err(invalid("unknown frame type")),
        }))
    }
}

fn put_text(out: &mut BytesMut, text: &str) {
    let text = match text.len() <= SENDER_BYTES_MAX {
        true => text,
        false => "",
    };
    // The length is far below `u16::MAX`.
    out.put_u16(u16::try_from(text.len()).unwrap_or(0));
    out.put_slice(text.as_bytes());
}

fn get_text(body: &mut Bytes) -> io::Result<String> {
    let length = body.try_get_u16().map_err(|_| invalid("it is too short"))?;
    let length = usize::from(length);
    if body.len() < length {
        return Err(invalid("it is too short"));
    }
    String::from_utf8(body.split_to(length).into()).map_err(|_| invalid("it is not UTF-8 text"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames() -> Vec<Frame> {
        let from = "10.128.0.2:40000".parse().unwrap();
        let to = "[fd00::7]:80".parse().unwrap();
        let bytes = Bytes::from_static(b"abc");
        vec![
            Frame::Ping,
            Frame::Open {
                id: 7,
                from,
                to,
                sender: "10.128.0.2 shop/web app=web".into(),
                listeners_only: true,
            },
            Frame::Opened {
                id: 7,
                result: OpenResult::Denied,
            },
            Frame::Credit { id: 7, bytes: 9 },
            Frame::Data {
                id: u32::MAX,
                bytes: bytes.clone(),
            },
            Frame::Finish { id: 1 },
            Frame::Stop { id: 2 },
            Frame::Reset { id: 3 },
            Frame::Datagram {
                from,
                to,
                sender: String::new(),
                bytes,
            },
        ]
    }

    #[test]
    fn frames_have_the_released_bytes() {
        let (mut wire, bytes) = (BytesMut::new(), Bytes::from("ab"));
        Frame::Data { id: 0x102, bytes }.encode(&mut wire);
        assert_eq!(*wire, [4, 0, 0, 1, 2, 0, 0, 0, 2, b'a', b'b']);
    }

    #[test]
    fn frames_come_out_as_they_went_in_wherever_the_wire_cuts_them() {
        let mut wire = BytesMut::new();
        for frame in frames() {
            frame.encode(&mut wire);
        }
        for step in 1..wire.len() {
            let mut buffer = BytesMut::new();
            let mut got = Vec::new();
            for piece in wire.chunks(step) {
                buffer.extend_from_slice(piece);
                while let Some(frame) = Frame::decode(&mut buffer).unwrap() {
                    got.push(frame);
                }
            }
            assert_eq!(got, frames(), "in pieces of {step}");
        }
    }

    #[test]
    fn broken_frames_are_refused_and_never_panic() {
        let mut wire = BytesMut::new();
        for frame in frames() {
            frame.encode(&mut wire);
        }
        for at in 0..wire.len() {
            for value in [0, 1, 9, 0x7f, 0xff] {
                let mut broken = wire.clone();
                broken[at] = value;
                while let Ok(Some(_)) = Frame::decode(&mut broken) {}
            }
        }
        let long = [4, 0, 0, 0, 1, 0xff, 0, 0, 0];
        assert!(Frame::decode(&mut BytesMut::from(&long[..])).is_err());
    }
}
