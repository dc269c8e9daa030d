//! Events that commit with a SQL transaction. The data log keeps them in its *outbox* until the dispatcher has routed them.
//!
//! The owner of a database adds an [`Entries`] to its commit, as the extent at [`EXTENT_OFFSET`]. A server of an earlier release
//! refuses that commit, whereas it would skip an unknown field. Servers that accept events set `info` in their replies to an
//! owner; its `size` is the room in the namespace's outbox.

use std::time::Duration;

use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use prost::Message;
use serde_json::value::RawValue;

use crate::{DELAY_ATTRIBUTE, Event, InvalidEvent};

/// Beyond the end of every database.
pub const EXTENT_OFFSET: u64 = u64::MAX;
/// The Broker of a row that names none.
pub const DEFAULT_BROKER: &str = "default";
/// In a server's request to run SQL on a node: the Broker to which the user may publish, or `*` for all.
pub const BROKERS_HEADER: &str = "euston-brokers";
/// The longest retention time of a Broker.
const DELAY_MAX: Duration = Duration::from_secs(90 * 86_400);
const BROKER_BYTES_MAX: usize = 253;

/// Concatenating two encodings joins their entries. The data log stores it, so tags are never reused.
#[derive(Clone, PartialEq, Message)]
pub struct Entries {
    /// In the order of their inserts.
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<Entry>,
    /// Set by the server. Tells the namespace from a later one of its name.
    #[prost(string, tag = "2")]
    pub namespace_uid: String,
    /// Set by the server, in seconds of the data log's time.
    #[prost(uint64, tag = "3")]
    pub stored_at: u64,
}

/// An event and its destination.
#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    /// In the database's namespace.
    #[prost(string, tag = "1")]
    pub broker: String,
    /// An encoded [`Event`].
    #[prost(bytes = "bytes", tag = "2")]
    pub event: Bytes,
}

/// A row of `euston_events`, with its defaults applied.
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    /// The attribute `id`.
    pub id: &'a str,
    /// The attribute `source`.
    pub source: &'a str,
    /// The attribute `type`.
    pub type_: &'a str,
    /// See [`Entry::broker`].
    pub broker: &'a str,
    /// Further attributes, as a JSON object.
    pub attributes: Option<&'a str>,
    /// The event's data.
    pub data: &'a [u8],
    /// Whether `data` is a BLOB.
    pub is_binary: bool,
}

impl Row<'_> {
    /// An encoded [`Entries`] with the row's event, which no Broker finds invalid.
    ///
    /// # Errors
    /// The first rule that the row breaks.
    pub fn encode(&self, now: Timestamp) -> Result<Vec<u8>, InvalidEvent> {
        if self.broker.len() > BROKER_BYTES_MAX || !self.broker.split('.').all(is_label) {
            return Err(InvalidEvent(
                "broker must be the name of a Broker in the database's namespace".into(),
            ));
        }
        let entry = Entry {
            broker: self.broker.to_owned(),
            event: self.event(now)?.encode_to_vec().into(),
        };
        let entries = Entries {
            entries: vec![entry],
            ..Entries::default()
        };
        Ok(entries.encode_to_vec())
    }

    fn event(&self, now: Timestamp) -> Result<Event, InvalidEvent> {
        let mut event = Event::new(self.id, self.source, self.type_);
        if let Some(json) = self.attributes {
            event.add_attributes(json)?;
        }
        let attributes = &mut event.attributes;
        attributes
            .entry("time".into())
            .or_insert_with(|| now.to_string());
        if !self.data.is_empty() {
            attributes
                .entry("datacontenttype".into())
                .or_insert_with(|| self.content_type().into());
        }
        event.data = Bytes::copy_from_slice(self.data);
        event.validate()?;
        if event.get(DELAY_ATTRIBUTE).map(parse_delay).transpose()? > Some(DELAY_MAX) {
            return Err(InvalidEvent(format!("{DELAY_ATTRIBUTE} exceeds 90 days")));
        }
        match event.get("knativebrokerttl").map(str::parse::<i64>) {
            None | Some(Ok(1..)) => Ok(event),
            _ => Err(InvalidEvent(
                "knativebrokerttl must be a positive integer".into(),
            )),
        }
    }

    fn content_type(&self) -> &'static str {
        if self.is_binary {
            "application/octet-stream"
        } else if serde_json::from_slice::<&RawValue>(self.data).is_ok() {
            "application/json"
        } else {
            "text/plain; charset=utf-8"
        }
    }
}

fn is_label(text: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    !text.is_empty() && text.trim_matches('-') == text && text.bytes().all(is_allowed)
}

/// Reads a value of [`DELAY_ATTRIBUTE`].
///
/// # Errors
/// If it is no duration.
pub fn parse_delay(text: &str) -> Result<Duration, InvalidEvent> {
    let seconds = text.parse().map(Duration::from_secs);
    let delay = seconds.or_else(|_| text.parse::<SignedDuration>().and_then(Duration::try_from));
    delay.map_err(|_| {
        InvalidEvent(format!(
            "{DELAY_ATTRIBUTE} must be a number of seconds, or a duration such as 1h30m"
        ))
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};

    #[test]
    fn seeded_attributes_are_refused_or_can_be_delivered() {
        let names = [
            "a",
            "A",
            "",
            "id",
            "data",
            "time",
            "subject",
            "eustondelay",
            "datacontenttype",
        ];
        let values = [
            "1",
            "-1",
            "1.5",
            "null",
            "[]",
            "true",
            r#""1h""#,
            r#""a/b""#,
            r#""ü\n""#,
            "\"",
        ];
        let (mut random, mut accepted) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..2000 {
            let members = Vec::from_iter((0..random.random_range(1..3)).map(|_| {
                let (name, value) = (names.choose(&mut random), values.choose(&mut random));
                format!("{:?}:{}", name.unwrap(), value.unwrap())
            }));
            accepted += u32::from(crate::fuzz::row(
                format!("{{{}}}", members.join(",")).as_bytes(),
            ));
        }
        assert!((100..1000).contains(&accepted), "{accepted}");
    }
}
