//! The frames of a tunnel link. The ID of a frame names its stream, which is one request.
//!
//! | Frame | Payload |
//! | --- | --- |
//! | `Request` | destination, flags, sender, standby, method, scheme, authority, path, fields, content |
//! | `Response` | status, fields, content |
//! | `Failure` | a code and a text |
//! | `Data` | bytes of the body |
//! | `End` | the trailer fields |
//! | `Credit` | a number of bytes |
//! | `Stop`, `Reset`, `Ping`, `GoAway` | none |
//!
//! A text is a 32-bit length and its bytes. Fields are a 32-bit count, and two texts each. Content
//! is flags, the body's length if it is known, the trailer fields if there are any, and data.

use super::outcome::Failure;
use crate::extensions::{ForHttpPort, ForStandby, HasAlternative, Sender};
use crate::framing::{self, invalid};
use crate::message::{ClientTls, RESPONSE_HEAD_BYTES_MAX};
use crate::netpolicy::Peer;
use crate::protocol::BackendProtocol;
use ahash::AHashMap;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::uri::{self, Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http::{request, response};
use std::io;
use std::net::SocketAddr;

/// The bytes of a body that may be sent before any credit, including those that share the head's frame.
pub(super) const WINDOW_INITIAL: usize = 64 << 10;
/// The longest frame.
pub(super) const FRAME_BYTES_MAX: usize = RESPONSE_HEAD_BYTES_MAX as usize + WINDOW_INITIAL;
/// The longest text of a failure.
const FAILURE_BYTES_MAX: usize = 8 << 10;
/// The pod identities that a decoder keeps parsed, and the length of the longest. A full cache is cleared.
const SENDERS_MAX: usize = 256;
const SENDER_BYTES_MAX: usize = 1 << 10;

// Kinds of frames.
const PING: u8 = 0;
const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;
const FAILURE: u8 = 3;
const DATA: u8 = 4;
const END: u8 = 5;
const CREDIT: u8 = 6;
const STOP: u8 = 7;
const RESET: u8 = 8;
const GO_AWAY: u8 = 9;

// Flags of a request.
const TLS: u8 = 1;
const HTTP1: u8 = 2;
const H2C: u8 = 4;
const FROM_ADDRESS: u8 = 8;
const FROM_POD: u8 = 16;
const FOR_STANDBY: u8 = 32;
/// Releases before 0.4.0 ignore this and the next.
const FOR_HTTP_PORT: u8 = 64;
const HAS_ALTERNATIVE: u8 = 128;

// Flags of content.
const COMPLETE: u8 = 1;
const HAS_LENGTH: u8 = 2;
const HAS_TRAILERS: u8 = 4;

/// The part of a body that shares a frame with its head.
#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    /// The length of the whole body, if its sender knows it.
    pub(super) length: Option<u64>,
    pub(super) data: Bytes,
    /// Only a complete body has them here.
    pub(super) trailers: Option<Box<HeaderMap>>,
    /// No more frames follow.
    pub(super) is_complete: bool,
}

/// A received frame.
#[derive(Debug)]
pub(super) enum Frame {
    /// Opens a stream.
    Request(SocketAddr, Request<Content>),
    Response(Response<Content>),
    /// Replaces the response.
    Failure(Failure),
    Data(BytesMut),
    /// Ends a body, with these trailers.
    End(HeaderMap),
    Control(Control),
    /// A request, a response or trailers that cannot be parsed. Their content comes from clients
    /// and guests, so this fails only the stream.
    Malformed {
        is_request: bool,
    },
}

/// A frame that is not subject to flow control.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Control {
    /// Allows this many more bytes of data.
    Credit(u32),
    /// The sender of the frame reads no more.
    Stop,
    /// The sender of the frame will not complete its message.
    Reset,
    /// A keep-alive.
    Ping,
    /// The server ignores the streams after the frame's ID.
    GoAway,
}

/// Encodes a request, with the ID 0.
pub(super) fn request(to: SocketAddr, head: &request::Parts, content: &Content) -> BytesMut {
    let sender = head.extensions.get().map(|Sender(peer)| peer);
    let standby = head.extensions.get::<ForStandby>();
    let flags = flag(TLS, head.extensions.get::<ClientTls>().is_some())
        | flag(FOR_STANDBY, standby.is_some())
        | flag(
            HAS_ALTERNATIVE,
            content.is_complete && head.extensions.get::<HasAlternative>().is_some(),
        )
        | flag(
            FOR_HTTP_PORT,
            head.extensions.get::<ForHttpPort>().is_some(),
        )
        | match head.extensions.get() {
            Some(BackendProtocol::Http1) => HTTP1,
            Some(BackendProtocol::H2c) => H2C,
            None => 0,
        }
        | match sender {
            Some(Peer::Address(_)) => FROM_ADDRESS,
            Some(Peer::Pod(_)) => FROM_POD,
            Some(Peer::Host(_)) | None => 0,
        };
    encoded(REQUEST, content.data.len(), |out| {
        framing::put_address(out, to);
        out.put_u8(flags);
        match sender {
            Some(Peer::Address(ip)) => framing::put_address(out, SocketAddr::new(*ip, 0)),
            Some(pod @ Peer::Pod(_)) => put_text(out, pod.to_wire()),
            Some(Peer::Host(_)) | None => {}
        }
        if let Some(ForStandby((namespace, name))) = standby {
            put_text(out, &**namespace);
            put_text(out, &**name);
        }
        put_text(out, head.method.as_str());
        put_text(out, head.uri.scheme_str().unwrap_or_default());
        put_text(out, head.uri.authority().map_or("", Authority::as_str));
        match head.uri.path_and_query().map_or("", PathAndQuery::as_str) {
            query if query.starts_with('?') => put_text(out, format!("/{query}")),
            path => put_text(out, path),
        }
        put_fields(out, &head.headers);
        put_content(out, content);
    })
}

/// Encodes a response, with the ID 0.
pub(super) fn response(head: &response::Parts, content: &Content) -> BytesMut {
    encoded(RESPONSE, content.data.len(), |out| {
        out.put_u16(head.status.as_u16());
        put_fields(out, &head.headers);
        put_content(out, content);
    })
}

/// Encodes a failure, with the ID 0.
pub(super) fn failure(failure: &Failure) -> BytesMut {
    let (code, why) = match failure {
        Failure::Refused | Failure::Unreachable => (0, ""),
        Failure::Denied(why) => (1, why.as_str()),
        Failure::Failed(why) | Failure::Broken(why) => (2, why.as_str()),
    };
    encoded(FAILURE, 0, |out| {
        out.put_u8(code);
        out.put_slice(&why.as_bytes()[..why.floor_char_boundary(FAILURE_BYTES_MAX)]);
    })
}

/// Encodes the end of a body, with the ID 0.
pub(super) fn end(trailers: &HeaderMap) -> BytesMut {
    encoded(END, 0, |out| put_fields(out, trailers))
}

pub(super) fn put_data(out: &mut BytesMut, id: u32, data: &[u8]) {
    framing::put(out, |out| {
        out.put_slice(data);
        (DATA, id)
    });
}

pub(super) fn put_control(out: &mut BytesMut, id: u32, control: Control) {
    framing::put(out, |out| match control {
        Control::Credit(bytes) => {
            out.put_u32(bytes);
            (CREDIT, id)
        }
        Control::Stop => (STOP, id),
        Control::Reset => (RESET, id),
        Control::Ping => (PING, id),
        Control::GoAway => (GO_AWAY, id),
    });
}

fn encoded(kind: u8, data_bytes: usize, payload: impl FnOnce(&mut BytesMut)) -> BytesMut {
    let mut out = BytesMut::with_capacity(512 + data_bytes);
    framing::put(&mut out, |out| {
        payload(out);
        (kind, 0)
    });
    out
}

fn flag(bit: u8, is_set: bool) -> u8 {
    if is_set { bit } else { 0 }
}

/// A length that does not fit makes the frame too long to be sent.
fn put_length(out: &mut BytesMut, length: usize) {
    out.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
}

fn put_text(out: &mut BytesMut, text: impl AsRef<[u8]>) {
    put_length(out, text.as_ref().len());
    out.put_slice(text.as_ref());
}

fn put_fields(out: &mut BytesMut, fields: &HeaderMap) {
    put_length(out, fields.len());
    for (name, value) in fields {
        put_text(out, name);
        put_text(out, value);
    }
}

fn put_content(out: &mut BytesMut, content: &Content) {
    out.put_u8(
        flag(COMPLETE, content.is_complete)
            | flag(HAS_LENGTH, content.length.is_some())
            | flag(HAS_TRAILERS, content.trailers.is_some()),
    );
    if let Some(length) = content.length {
        out.put_u64(length);
    }
    if let Some(trailers) = &content.trailers {
        put_fields(out, trailers);
    }
    out.put_slice(&content.data);
}

/// Parses the frames of one link.
#[derive(Default)]
pub(super) struct Decoder {
    /// Pod identities by their wire form.
    senders: AHashMap<Box<[u8]>, Peer>,
}

impl Decoder {
    /// Removes the first frame from the buffer, and returns it with its ID; `None` if it is incomplete.
    ///
    /// # Errors
    /// `InvalidData` for a frame that no node sends.
    pub(super) fn decode(&mut self, from: &mut BytesMut) -> io::Result<Option<(u32, Frame)>> {
        let Some((kind, id, mut payload)) = framing::split(from, FRAME_BYTES_MAX)? else {
            return Ok(None);
        };
        // A message may live long, and must not keep the link's read buffer alive.
        let copy = || Reader(Bytes::copy_from_slice(&payload));
        let is_request = kind == REQUEST;
        let malformed = || Frame::Malformed { is_request };
        let frame = match kind {
            REQUEST => self.request(copy()).unwrap_or_else(malformed),
            RESPONSE => copy().response().unwrap_or_else(malformed),
            END => copy().fields().map_or_else(malformed, Frame::End),
            FAILURE => {
                let text = |why| String::from_utf8_lossy(why).into_owned();
                Frame::Failure(match &payload[..] {
                    [0, ..] => Failure::Refused,
                    [1, why @ ..] => Failure::Denied(text(why)),
                    [2, why @ ..] => Failure::Failed(text(why)),
                    _ => return Err(invalid("unknown failure code")),
                })
            }
            DATA => Frame::Data(payload),
            CREDIT => {
                let bytes = payload
                    .try_get_u32()
                    .map_err(|_| invalid("it is too short"))?;
                Frame::Control(Control::Credit(bytes))
            }
            STOP => Frame::Control(Control::Stop),
            RESET => Frame::Control(Control::Reset),
            PING => Frame::Control(Control::Ping),
            GO_AWAY => Frame::Control(Control::GoAway),
            _ => return Err(invalid("unknown frame type")),
        };
        Ok(Some((id, frame)))
    }

    fn request(&mut self, mut payload: Reader) -> Option<Frame> {
        let to = framing::get_address(&mut payload.0).ok()?;
        let flags = payload.0.try_get_u8().ok()?;
        let (mut head, ()) = Request::new(()).into_parts();
        if flags & FROM_ADDRESS != 0 {
            let from = framing::get_address(&mut payload.0).ok()?;
            head.extensions.insert(Sender(Peer::Address(from.ip())));
        } else if flags & FROM_POD != 0 {
            head.extensions
                .insert(Sender(payload.parse(|text| self.sender(text))?));
        }
        if flags & FOR_STANDBY != 0 {
            let mut name = || payload.parse(|text| Some(str::from_utf8(text).ok()?.into()));
            head.extensions.insert(ForStandby((name()?, name()?)));
        }
        if flags & FOR_HTTP_PORT != 0 {
            head.extensions.insert(ForHttpPort);
        }
        if flags & HAS_ALTERNATIVE != 0 {
            head.extensions.insert(HasAlternative);
        }
        if flags & TLS != 0 {
            head.extensions.insert(ClientTls);
        }
        if flags & HTTP1 != 0 {
            head.extensions.insert(BackendProtocol::Http1);
        } else if flags & H2C != 0 {
            head.extensions.insert(BackendProtocol::H2c);
        }
        head.method = payload.parse(|text| Method::from_bytes(text).ok())?;
        head.uri = payload.uri()?;
        head.headers = payload.fields()?;
        Some(Frame::Request(
            to,
            Request::from_parts(head, payload.content()?),
        ))
    }

    fn sender(&mut self, text: &[u8]) -> Option<Peer> {
        if let Some(known) = self.senders.get(text) {
            return Some(known.clone());
        }
        let peer = Peer::from_wire(str::from_utf8(text).ok()?)?;
        if text.len() <= SENDER_BYTES_MAX {
            if self.senders.len() >= SENDERS_MAX {
                self.senders.clear();
            }
            self.senders.insert(text.into(), peer.clone());
        }
        Some(peer)
    }
}

/// The unread part of a payload.
struct Reader(Bytes);

impl Reader {
    fn length(&mut self) -> Option<usize> {
        let length = self.0.try_get_u32().ok()? as usize;
        (length <= self.0.len()).then_some(length)
    }

    /// A text that shares the payload's memory.
    fn text(&mut self) -> Option<Bytes> {
        let length = self.length()?;
        Some(self.0.split_to(length))
    }

    fn parse<T>(&mut self, parse: impl FnOnce(&[u8]) -> Option<T>) -> Option<T> {
        let length = self.length()?;
        let parsed = parse(&self.0[..length]);
        self.0.advance(length);
        parsed
    }

    fn uri(&mut self) -> Option<Uri> {
        let mut parts = uri::Parts::default();
        parts.scheme = self.parse(|text| match text {
            [] => Some(None),
            text => Scheme::try_from(text).ok().map(Some),
        })?;
        parts.authority = Some(Authority::from_maybe_shared(self.text()?).ok()?);
        let path = self.text()?;
        if !path.is_empty() {
            parts.path_and_query = Some(PathAndQuery::from_maybe_shared(path).ok()?);
        }
        Uri::from_parts(parts).ok()
    }

    fn fields(&mut self) -> Option<HeaderMap> {
        let count = self.length()?;
        let mut fields = HeaderMap::with_capacity(count.min(128));
        for _ in 0..count {
            let name = self.parse(|text| HeaderName::from_lowercase(text).ok())?;
            let value = HeaderValue::from_maybe_shared(self.text()?).ok()?;
            fields.try_append(name, value).ok()?;
        }
        Some(fields)
    }

    fn content(mut self) -> Option<Content> {
        let flags = self.0.try_get_u8().ok()?;
        let mut content = Content {
            is_complete: flags & COMPLETE != 0,
            ..Content::default()
        };
        if flags & HAS_LENGTH != 0 {
            content.length = Some(self.0.try_get_u64().ok()?);
        }
        if flags & HAS_TRAILERS != 0 {
            content.trailers = Some(Box::new(self.fields()?));
        }
        content.data = self.0;
        let is_valid = content.data.len() <= WINDOW_INITIAL
            && (content.is_complete || content.trailers.is_none());
        is_valid.then_some(content)
    }

    fn response(mut self) -> Option<Frame> {
        let (mut head, ()) = Response::new(()).into_parts();
        head.status = StatusCode::from_u16(self.0.try_get_u16().ok()?).ok()?;
        head.headers = self.fields()?;
        Some(Frame::Response(Response::from_parts(head, self.content()?)))
    }
}
