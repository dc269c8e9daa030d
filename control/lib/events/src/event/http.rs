//! The HTTP binding: <https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/bindings/http-protocol-binding.md>.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};

use super::{DATA_CONTENT_TYPE, Event, InvalidEvent, REQUIRED, TRACE_CONTEXT, json, media_type};

const PREFIX: &str = "ce-";
/// Bytes outside ASCII are always encoded.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');
/// The limit that W3C Trace Context allows for `tracestate`.
const TRACE_FIELD_BYTES_MAX: usize = 512;

impl Event {
    /// Whether a message claims to be an event, valid or not.
    pub fn is_in(headers: &HeaderMap) -> bool {
        let mut names = headers.keys().map(HeaderName::as_str);
        event_format(headers).is_some()
            || names.any(|name| {
                name.strip_prefix(PREFIX)
                    .is_some_and(|name| REQUIRED.contains(&name))
            })
    }

    /// Reads a message in binary or structured mode.
    ///
    /// # Errors
    /// If it is not exactly one event that passes [`Self::validate`].
    pub fn from_http(headers: &HeaderMap, body: Bytes) -> Result<Self, InvalidEvent> {
        let event = match event_format(headers).as_deref() {
            None => from_binary(headers, body)?,
            Some("+json") => json::read(&body)?,
            Some(format) if format.starts_with("-batch") => {
                return Err(invalid!(
                    "batches are not supported; send one event per request"
                ));
            }
            Some(_) => {
                return Err(invalid!(
                    "the only supported event format is application/cloudevents+json"
                ));
            }
        };
        event.validate()?;
        Ok(event)
    }

    /// The message in binary mode. The trace context is also in its W3C fields.
    pub fn to_http(&self) -> (HeaderMap, Bytes) {
        // With room for the fields that senders add.
        let mut headers =
            HeaderMap::try_with_capacity(self.attributes.len() + 4).unwrap_or_default();
        // The values share one allocation, which also makes a copy of the headers cheap.
        let mut values = BytesMut::with_capacity(self.size() - self.data.len());
        let mut add = |name: Option<HeaderName>, value: &str| {
            values.extend_from_slice(value.as_bytes());
            let value = HeaderValue::from_maybe_shared(values.split().freeze());
            // Nothing fails for a valid event.
            if let (Some(name), Ok(value)) = (name, value) {
                let _ = headers.try_insert(name, value);
            }
        };
        for (name, value) in &self.attributes {
            if name == DATA_CONTENT_TYPE {
                add(Some(CONTENT_TYPE), value);
                continue;
            }
            add(field_name(name), &encode(value));
            if TRACE_CONTEXT.contains(&name.as_str()) && value.is_ascii() {
                add(name.parse().ok(), value.trim());
            }
        }
        (headers, self.data.clone())
    }

    /// Stores the trace context of the request that carried the event, unless the event belongs to another trace.
    pub fn continue_trace(&mut self, headers: &HeaderMap) {
        let field = |name: &str| {
            let value = headers.get(name)?.to_str().ok();
            value.filter(|value| value.len() <= TRACE_FIELD_BYTES_MAX && !value.contains('\t'))
        };
        let [parent, state] = TRACE_CONTEXT;
        let Some(new) = field(parent) else { return };
        let trace_id = |parent| str::split(parent, '-').nth(1);
        if self
            .get(parent)
            .is_some_and(|own| trace_id(own) != trace_id(new))
        {
            return;
        }
        self.set(parent, new);
        if let Some(value) = field(state) {
            self.set(state, value);
        }
    }
}

/// The header field of an attribute. The usual ones need no allocation.
fn field_name(attribute: &str) -> Option<HeaderName> {
    match attribute {
        "id" => Some(const { HeaderName::from_static("ce-id") }),
        "source" => Some(const { HeaderName::from_static("ce-source") }),
        "specversion" => Some(const { HeaderName::from_static("ce-specversion") }),
        "time" => Some(const { HeaderName::from_static("ce-time") }),
        "type" => Some(const { HeaderName::from_static("ce-type") }),
        _ => [PREFIX, attribute].concat().parse().ok(),
    }
}

pub(super) fn encode(value: &str) -> Cow<'_, str> {
    utf8_percent_encode(value, ENCODED).into()
}

/// What follows `application/cloudevents` in the media type.
fn event_format(headers: &HeaderMap) -> Option<String> {
    let media_type = media_type(headers.get(CONTENT_TYPE)?.to_str().ok()?);
    Some(
        media_type
            .strip_prefix(super::MEDIA_TYPE_PREFIX)?
            .to_owned(),
    )
}

fn from_binary(headers: &HeaderMap, data: Bytes) -> Result<Event, InvalidEvent> {
    let mut event = Event {
        data,
        ..Event::default()
    };
    for (field, value) in headers {
        let (name, value) = match field.as_str().strip_prefix(PREFIX) {
            Some(name) => (name, decode(value.as_bytes())),
            None if field == CONTENT_TYPE && !value.is_empty() => (
                DATA_CONTENT_TYPE,
                value.to_str().ok().map(|value| value.trim().to_owned()),
            ),
            None => continue,
        };
        let value =
            value.ok_or_else(|| invalid!("the header {:.64} is not UTF-8", field.as_str()))?;
        // Some SDKs send `ce-datacontenttype` beside `Content-Type`.
        if event.get(name).is_some_and(|other| other != value) {
            return Err(invalid!("the attribute {name:.64} has two values"));
        }
        event.set(name, value);
    }
    if !REQUIRED.iter().any(|name| event.get(name).is_some()) {
        return Err(invalid!(
            "not a CloudEvent: set the headers ce-specversion, ce-id, ce-source and ce-type, or send application/cloudevents+json"
        ));
    }
    Ok(event)
}

/// A `%` without two hexadecimal digits stays, because the JavaScript SDK encodes nothing.
fn decode(value: &[u8]) -> Option<String> {
    let value = value.trim_ascii();
    let unquoted = unquote(value);
    let decoded = percent_decode(unquoted.as_deref().unwrap_or(value));
    decoded.decode_utf8().ok().map(Cow::into_owned)
}

/// The content of a quoted string (RFC 9110, section 5.6.4); `None` for any other value.
fn unquote(value: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = value.strip_prefix(b"\"")?.strip_suffix(b"\"")?.iter();
    let mut content = Vec::new();
    while let Some(byte) = bytes.next() {
        content.push(match byte {
            b'"' => return None,
            b'\\' => *bytes.next()?,
            byte => *byte,
        });
    }
    Some(content)
}
