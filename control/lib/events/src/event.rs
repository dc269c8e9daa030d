//! A CloudEvent 1.0.

/// Formats an [`InvalidEvent`].
macro_rules! invalid {
    ($($text:tt)*) => { InvalidEvent(format!($($text)*)) };
}

mod http;
mod json;
#[cfg(test)]
mod tests;
mod validate;

use std::collections::BTreeMap;

use bytes::Bytes;

/// The largest event that a Broker can be configured to accept, by [`Event::size`].
pub const EVENT_BYTES_MAX: usize = 1 << 20;
/// The longest HTTP body to read for one event. It has room for Base64 and for the attributes.
pub const MESSAGE_BYTES_MAX: usize = EVENT_BYTES_MAX.div_ceil(3) * 4 + 4 * ATTRIBUTE_BYTES_MAX;
/// Of the names and percent-encoded values. A request's head in the pod network may have 64 KiB.
const ATTRIBUTE_BYTES_MAX: usize = 16 << 10;

const REQUIRED: [&str; 4] = ["specversion", "id", "source", "type"];
const OPTIONAL: [&str; 4] = [DATA_CONTENT_TYPE, "dataschema", "subject", "time"];
const TRACE_CONTEXT: [&str; 2] = ["traceparent", "tracestate"];
const DATA_CONTENT_TYPE: &str = "datacontenttype";
/// Of all event formats.
const MEDIA_TYPE_PREFIX: &str = "application/cloudevents";

/// An event. The data log stores this encoding, so tags are never reused.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Event {
    /// All context attributes as canonical strings, with `specversion`, `datacontenttype` and extensions.
    #[prost(btree_map = "string, string", tag = "1")]
    pub attributes: BTreeMap<String, String>,
    /// The data, as it is sent in binary mode.
    #[prost(bytes = "bytes", tag = "2")]
    pub data: Bytes,
}

/// Why a message is not a CloudEvent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidEvent(pub String);

impl Event {
    /// An event with the required attributes and no data.
    pub fn new(id: &str, source: &str, type_: &str) -> Self {
        let mut event = Self::default();
        for (name, value) in [
            ("specversion", "1.0"),
            ("id", id),
            ("source", source),
            ("type", type_),
        ] {
            event.set(name, value);
        }
        event
    }

    /// The value of an attribute.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.attributes.get(name).map(String::as_str)
    }

    /// Sets an attribute.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.attributes.insert(name.to_owned(), value.into());
    }

    /// The bytes of its data and attributes, which size limits count.
    pub fn size(&self) -> usize {
        let attributes = self.attributes.iter();
        let attributes = attributes.map(|(name, value)| name.len() + value.len());
        attributes.sum::<usize>() + self.data.len()
    }
}

/// A content type in lower case, without its parameters.
fn media_type(content_type: &str) -> String {
    let media_type = content_type.split(';').next().unwrap_or_default();
    media_type.trim().to_ascii_lowercase()
}
