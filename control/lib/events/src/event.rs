//! A CloudEvent 1.0.

use std::collections::BTreeMap;

use bytes::Bytes;

/// The largest event that a Broker can be configured to accept, by [`Event::size`].
pub const EVENT_BYTES_MAX: usize = 1 << 20;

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
