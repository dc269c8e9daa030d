//! The stored format. Values are protobuf; tags are never reused. Times are milliseconds of the data log's time.
//!
//! A subscription has one record, named `KIND/NAMESPACE/NAME/UID`, or `deleted/QUEUE` while its files are being removed.
//! A queue is a sequence of entries, each a big-endian `u32` length and an [`Envelope`].
//! It is cut into files of [`SEGMENT_BYTES`], regardless of the entries' boundaries.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use euston_data_log::FileId;
use euston_events::Event;
use euston_events::config::SubscriptionKey;
use prost::Message;

pub(crate) const SEGMENT_BYTES: u64 = 1 << 20;
/// An earlier server would drop [`SubscriptionRecord::delays`].
pub(crate) const DELAYS_SINCE_FEATURE_LEVEL: u32 = 7;
/// An earlier leader would ignore idempotency keys.
pub(crate) const KEYS_SINCE_FEATURE_LEVEL: u32 = 8;
const LENGTH_BYTES: usize = size_of::<u32>();

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SubscriptionRecord {
    #[prost(message, required, tag = "1")]
    pub(crate) backlog: QueueRecord,
    #[prost(message, required, tag = "2")]
    pub(crate) dead_letters: QueueRecord,
    #[prost(uint64, tag = "3")]
    pub(crate) failures: u64,
    /// The highest one that was enqueued.
    #[prost(uint64, tag = "4")]
    pub(crate) sequence: u64,
    /// By their keys in [`crate::delays::Delays`].
    #[prost(btree_map = "uint64, message", tag = "5")]
    pub(crate) delays: BTreeMap<u64, QueueRecord>,
    /// Every server was last seen at [`DELAYS_SINCE_FEATURE_LEVEL`] or above. The level itself is unknown while one is down.
    #[prost(bool, tag = "6")]
    pub(crate) can_delay: bool,
    /// When the latest delivery began, for the rate limit.
    #[prost(uint64, tag = "7")]
    pub(crate) started_at: u64,
    /// Since when its subscription is missing, although no deletion was seen.
    #[prost(uint64, optional, tag = "8")]
    pub(crate) orphaned_at: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct QueueRecord {
    /// The upper half of its files' IDs. The lower half is the segment's number.
    #[prost(fixed64, tag = "1")]
    pub(crate) id: u64,
    /// The offset of the first entry that has not been taken.
    #[prost(uint64, tag = "2")]
    pub(crate) next: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) end: u64,
    /// The number of entries from `next` to `end`.
    #[prost(uint64, tag = "4")]
    pub(crate) unread: u64,
    /// None of them was stored before this time.
    #[prost(uint64, tag = "5")]
    pub(crate) unread_since: u64,
    /// The entries before `next` that are not complete.
    #[prost(message, repeated, tag = "6")]
    pub(crate) taken: Vec<Taken>,
    /// Of the segments before this one, only those in `retained` exist.
    #[prost(uint64, tag = "7")]
    pub(crate) swept: u64,
    #[prost(uint64, repeated, tag = "8")]
    pub(crate) retained: Vec<u64>,
    #[prost(message, optional, tag = "9")]
    pub(crate) ceiling: Option<Ceiling>,
}

/// The entries before the offset `end` were stored by `time`, even if a wrong clock has dated them later.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Ceiling {
    #[prost(uint64, tag = "1")]
    pub(crate) end: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) time: u64,
}

impl SubscriptionRecord {
    /// Moves the times that an earlier release has stored in the future to `now`. Returns whether it found any.
    pub(crate) fn limit_times(&mut self, now: u64) -> bool {
        let mut latest = self.started_at;
        for queue in self
            .delays
            .values_mut()
            .chain([&mut self.backlog, &mut self.dead_letters])
        {
            let first = queue.taken.first().map_or(queue.next, |taken| taken.offset);
            // Only reading tells the times of later entries.
            let new = Ceiling {
                end: queue.end,
                time: now,
            };
            queue.ceiling = queue
                .ceiling
                .into_iter()
                .chain([new])
                .find(|one| first < one.end && one.time <= now);
            latest = latest.max(queue.unread_since);
            queue.unread_since = queue.unread_since.min(now);
            for taken in &mut queue.taken {
                latest = latest.max(taken.stored_at);
                let ahead = taken.stored_at.max(self.started_at).saturating_sub(now);
                (taken.stored_at, taken.due) =
                    (taken.stored_at.min(now), taken.due.saturating_sub(ahead));
            }
        }
        latest > now
    }
}

impl QueueRecord {
    /// Makes the taken entries unread, for a queue whose entries are completed in order.
    pub(crate) fn rewound(mut self) -> Self {
        if let Some(first) = self.taken.first() {
            (self.next, self.unread_since) = (first.offset, first.stored_at);
            self.swept = self.swept.min(first.offset / SEGMENT_BYTES);
            self.retained.retain(|segment| *segment < self.swept);
        }
        self.unread += std::mem::take(&mut self.taken).len() as u64;
        self
    }
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Taken {
    #[prost(uint64, tag = "1")]
    pub(crate) offset: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) length: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) stored_at: u64,
    /// Failed attempts.
    #[prost(uint32, tag = "4")]
    pub(crate) attempts: u32,
    /// The time of the next attempt.
    #[prost(uint64, tag = "5")]
    pub(crate) due: u64,
    /// Responses with status 429, which are not in `attempts`.
    #[prost(uint32, tag = "6")]
    pub(crate) refusals: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Envelope {
    #[prost(uint64, tag = "1")]
    pub(crate) stored_at: u64,
    /// `knativebrokerttl`, which subscribers do not see.
    #[prost(uint32, tag = "2")]
    pub(crate) ttl: u32,
    #[prost(message, required, tag = "3")]
    pub(crate) event: Event,
    /// In a delay queue: when it returns to the backlog.
    #[prost(uint64, tag = "4")]
    pub(crate) due: u64,
    /// When its retention time began, if that was before it entered this queue at `stored_at`.
    #[prost(uint64, optional, tag = "5")]
    pub(crate) since: Option<u64>,
    /// As in [`Taken`], before it entered this queue.
    #[prost(uint32, tag = "6")]
    pub(crate) attempts: u32,
    #[prost(uint32, tag = "7")]
    pub(crate) refusals: u32,
    /// For a reply.
    #[prost(message, optional, tag = "8")]
    pub(crate) lineage: Option<Lineage>,
}

/// The place of a reply among all that descend from one delivery of a published event.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Lineage {
    #[prost(fixed64, tag = "1")]
    pub(crate) root: u64,
    /// The replies up to this one.
    #[prost(uint32, tag = "2")]
    pub(crate) count: u32,
}

/// Some idempotency keys of one namespace. It is named `NAMESPACE/ID`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct KeysRecord {
    /// When the first was stored.
    #[prost(uint64, tag = "1")]
    pub(crate) opened_at: u64,
    /// The first 16 bytes of the SHA-256 of each `NAMESPACE/BROKER`, source and key, joined by NUL.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) digests: Vec<u8>,
}

/// The part of an [`Envelope`] that is cheap to decode.
#[derive(Clone, Copy, PartialEq, Message)]
struct Timestamp {
    #[prost(uint64, tag = "1")]
    stored_at: u64,
}

/// An encoded [`Envelope`] with its length.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) bytes: Bytes,
    pub(crate) stored_at: u64,
}

/// Why bytes do not begin with an entry.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NoEntry {
    /// At least this many are needed.
    Incomplete(u64),
    Invalid,
}

impl Entry {
    pub(crate) fn new(envelope: &Envelope) -> Self {
        let length = envelope.encoded_len();
        let mut bytes = Vec::with_capacity(LENGTH_BYTES + length);
        bytes.put_u32(length as u32);
        // It fails only without room, and a vector grows.
        let _ = envelope.encode(&mut bytes);
        Self {
            bytes: bytes.into(),
            stored_at: envelope.stored_at,
        }
    }

    /// Removes the first entry from `bytes`.
    pub(crate) fn split_off(bytes: &mut Bytes) -> Result<Self, NoEntry> {
        let Some(length) = bytes.first_chunk() else {
            return Err(NoEntry::Incomplete(LENGTH_BYTES as u64));
        };
        let length = LENGTH_BYTES + u32::from_be_bytes(*length) as usize;
        let envelope = bytes.get(LENGTH_BYTES..length);
        let envelope = envelope.ok_or(NoEntry::Incomplete(length as u64))?;
        let time = Timestamp::decode(envelope).map_err(|_| NoEntry::Invalid)?;
        Ok(Self {
            bytes: bytes.split_to(length),
            stored_at: time.stored_at,
        })
    }

    pub(crate) fn length(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// If a [`Ceiling`] has lowered `stored_at`, the other times follow.
    pub(crate) fn open(&self) -> Result<Envelope, prost::DecodeError> {
        let mut envelope = Envelope::decode(self.bytes.slice(LENGTH_BYTES..))?;
        let ahead = envelope.stored_at.saturating_sub(self.stored_at);
        (envelope.stored_at, envelope.due) = (self.stored_at, envelope.due.saturating_sub(ahead));
        envelope.since = envelope.since.map(|since| since.min(self.stored_at));
        Ok(envelope)
    }
}

pub(crate) fn name(key: &SubscriptionKey, uid: &str) -> String {
    format!("{}/{}/{uid}", key.kind.as_str(), key.name)
}

/// The namespace in a result of [`name`]; empty for a deleted subscription.
pub(crate) fn namespace(name: &str) -> &str {
    name.rsplit('/').nth(2).unwrap_or_default()
}

pub(crate) fn deleted_name(queue: u64) -> String {
    format!("deleted/{queue:016x}")
}

pub(crate) fn file(queue: u64, segment: u64) -> FileId {
    FileId(u128::from(queue) << 64 | u128::from(segment))
}

/// A file, an offset in it and a length.
pub(crate) type Part = (FileId, u64, usize);

/// Where `length` bytes at `offset` of a queue are.
pub(crate) fn parts(queue: u64, mut offset: u64, length: u64) -> Vec<Part> {
    let (end, mut parts) = (offset + length, Vec::new());
    while offset < end {
        let within = offset % SEGMENT_BYTES;
        let length = (SEGMENT_BYTES - within).min(end - offset);
        parts.push((file(queue, offset / SEGMENT_BYTES), within, length as usize));
        offset += length;
    }
    parts
}
